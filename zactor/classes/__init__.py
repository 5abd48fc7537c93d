"""Reads the class of an actor as Python does: through decorators, bases, fields and `__init__`."""
