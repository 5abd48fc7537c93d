"""The command line of this process, as `ps` shows it to every user of the computer."""

from __future__ import annotations

import contextlib
import os
import re

from zactor.system.own_process import show_command_line, shown_command_line

_OVERRIDE = re.compile(rb"(\0--set[\0=][^\0=]*=)(?:[^\0@]|@@)[^\0]*")
"""An override with its value. One with a single `@` only names a file."""


def hide_overrides() -> None:
    """Show `*` for the value of each `--set`. Which of them are secrets is known only when the kinds are loaded."""
    with contextlib.suppress(OSError):
        hidden, count = _OVERRIDE.subn(rb"\1*", shown_command_line())
        if count:
            show_command_line(os.fsdecode(hidden))
