"""Asks and their answers, with cancellation, retries and routing. Begin with `asks.py`."""

__wire__ = "kernel"
