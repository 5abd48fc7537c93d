"""Answers that come as a stream of items. Begin with `streams.py`."""

__wire__ = "kernel"
