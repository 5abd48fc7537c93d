"""The bytes between two kernels: frames, letters, and the layouts of messages. Begin with `wire.py`."""

__wire__ = "kernel"
