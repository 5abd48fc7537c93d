"""The refusal to start processes on another system than Linux, whose calls launchers and live processes use."""

from __future__ import annotations

import sys

from zactor.errors import UserError

CONTAINER = 'docker run --rm -it --init -v "$PWD:/src:ro" python:3.11 bash'
"""A command that gives a Linux with Python. `bin/.setup` prints one like it for a checkout."""


def require_linux() -> None:
    """Raise `UserError` with a container command, unless this is Linux."""
    if not sys.platform.startswith("linux"):
        raise UserError(
            f"topologies run only on Linux, and this is {sys.platform}: install zactor in a container, "
            f"where this folder is /src:\n  {CONTAINER}"
        )
