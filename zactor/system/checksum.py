"""CRC-32C, from the compiled part of the package `crc32c`.

That package's `__init__` reads the metadata of all installed packages and loads a command line, which costs each
command of zactor a twentieth of its time. So its compiled module is loaded alone, where it has the known name.
"""

from __future__ import annotations

import importlib
import importlib.machinery
import importlib.util
from collections.abc import Callable
from typing import Any


def _module() -> Any:
    package = importlib.util.find_spec("crc32c")
    folders = list(package.submodule_search_locations or ()) if package is not None else []
    compiled = importlib.machinery.PathFinder.find_spec("crc32c._crc32c", folders)
    if compiled is None or compiled.loader is None:
        return importlib.import_module("crc32c")
    module = importlib.util.module_from_spec(compiled)
    compiled.loader.exec_module(module)
    return module


crc32c: Callable[..., int] = _module().crc32c
"""`crc32c(data, value=0)` returns the checksum of some bytes, continued from `value`."""
