"""Hides this process's arguments from imported files. Each command imports this, also on a system that is refused."""

from __future__ import annotations

import sys

taken_arguments: list[str] = []
"""The arguments that `take_arguments` has taken."""


def take_arguments() -> list[str]:
    """Remove the arguments from `sys.argv`, and return them. A user's file would take them for its own."""
    taken_arguments[:] = sys.argv[1:]
    del sys.argv[1:]
    return list(taken_arguments)
