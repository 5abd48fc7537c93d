"""Tools for finding a bug in a run: recordings, replay, traces and logs."""
