"""The command line of this process, as `ps` shows it to every user of the computer."""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
from pathlib import Path

_OVERRIDE = re.compile(rb"(\0--set[\0=][^\0=]*=)(?:[^\0@]|@@)[^\0]*")
"""An override with its value. One with a single `@` only names a file."""


def show_command_line(*arguments: str) -> None:
    """Make `ps` and `pgrep` show these arguments. They are cut to the length of the real ones."""
    with contextlib.suppress(OSError):
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[45:47])  # arg_start and arg_end of proc(5)
        size = end - start - 1
        ctypes.memmove(start, os.fsencode("\0".join(arguments))[:size].ljust(size), size)


def hide_overrides() -> None:
    """Show `*` for the value of each `--set`. Which of them are secrets is known only when the kinds are loaded."""
    with contextlib.suppress(OSError):
        hidden, count = _OVERRIDE.subn(rb"\1*", Path("/proc/self/cmdline").read_bytes().removesuffix(b"\0"))
        if count:
            show_command_line(os.fsdecode(hidden))
