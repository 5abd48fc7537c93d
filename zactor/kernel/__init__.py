"""The kernel, which runs the actors of one process. Begin with `scheduler.py`."""

from zactor import moved

moved.keep_former_names(__name__)
