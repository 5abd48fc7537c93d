"""Published messages, from publishers to subscribers. Begin with `publishing.py`."""

__wire__ = "kernel"
