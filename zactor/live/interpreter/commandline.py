"""Hides secrets in the command line of this process, which `ps` shows to every user of the computer."""

from __future__ import annotations

import contextlib
import os
import re

from zactor.system.own_process import show_command_line, shown_command_line
from zactor.values.secrets.urls import masked

_OVERRIDE = re.compile(rb"(\0--set[\0=][^\0=]*=)(?:[^\0@]|@@)[^\0]*")
"""Matches a `--set` with its value. A value that begins with a single `@` only names a file, and may be seen."""


def hide_overrides() -> None:
    """Replace the value of every `--set` by `*` in this process's command line, as the system's `ps` shows it.

    Only the loaded kinds could tell which values are secrets.
    """
    with contextlib.suppress(OSError):
        hidden, count = _OVERRIDE.subn(rb"\1*", shown_command_line())
        if count:
            show_command_line(os.fsdecode(hidden))


def hide_secrets_of_urls() -> None:
    """Mask the passwords and signatures of URLs in this process's command line, as the system's `ps` shows it."""
    with contextlib.suppress(OSError):
        words = os.fsdecode(shown_command_line()).split("\0")
        # The line cannot grow, and a mask may be longer than its secret.
        if (hidden := [masked(word).replace("***", "*") for word in words]) != words:
            show_command_line("\0".join(hidden))
