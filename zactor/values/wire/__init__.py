"""Values in messages: packed as msgpack, read again by their declared types, or copied within a process."""
