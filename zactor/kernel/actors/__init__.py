"""The life of an actor, and the handlers that wait. Begin with `tasks.py` and `life.py`."""

__wire__ = "kernel"
