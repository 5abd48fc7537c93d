"""Lets a test write into a read-only array, as C code can."""

from __future__ import annotations

from types import SimpleNamespace

import numpy as np


def unguarded(array: np.ndarray) -> np.ndarray:
    """Return a writable array over the memory of `array`. No function of numpy ignores the flag in all its versions."""
    interface = array.__array_interface__ | {"data": (array.ctypes.data, False)}
    return np.asarray(SimpleNamespace(__array_interface__=interface, owner=array))
