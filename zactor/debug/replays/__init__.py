"""Runs one actor again, alone, from its recording. Begin with `replay.py`."""
