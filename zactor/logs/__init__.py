"""The log of a run: `capture/` takes the events of libraries, and `reading/` merges, selects and shows events."""
