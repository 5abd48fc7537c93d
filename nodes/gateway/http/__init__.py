"""The kind `gateway.http`: messages as JSON, streams and topics as server-sent events."""
