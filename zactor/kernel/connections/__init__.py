"""The connection with one other process, as pure state machines. Begin with `link.py`."""

__wire__ = "kernel"
