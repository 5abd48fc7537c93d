"""The one model of a recorded run: its messages with their fates, on one axis of time. Begin with `join.py`."""
