"""Hides this process's arguments from imported files, and its secrets from `ps`, which shows them to every user."""

from __future__ import annotations

import contextlib
import os
import re
import sys

from zactor.system.own_process import show_command_line, shown_command_line
from zactor.values.urls import masked

_OVERRIDE = re.compile(rb"(\0--set[\0=][^\0=]*=)(?:[^\0@]|@@)[^\0]*")
"""Matches a `--set` with its value. A value that begins with a single `@` only names a file, and may be seen."""

arguments: list[str] = []
"""The arguments that `take_arguments` has taken."""


def take_arguments() -> list[str]:
    """Remove the arguments from `sys.argv`, and return them. A user's file would take them for its own."""
    arguments[:] = sys.argv[1:]
    del sys.argv[1:]
    return list(arguments)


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
