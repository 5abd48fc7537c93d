"""Reads the log of a run: merges the files of its processes, selects events by their fields, and formats them."""
