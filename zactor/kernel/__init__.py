"""The kernel, which runs the actors of one process. Begin with `scheduler.py`."""

from zactor import moved
from zactor.kernel.scheduler import Kernel

__all__ = ["Kernel"]

moved.keep_former_names(__name__)
