"""Which operating system this is, and the errors for unsupported systems. Even Windows can import this module."""

from __future__ import annotations

import sys

from zactor.errors import UserError

IS_LINUX = sys.platform == "linux"

CAN_FORK = IS_LINUX
"""Whether Python may go on after a fork. On macOS, system frameworks crash then, even in a lookup of the proxy."""

CONTAINER = 'docker run --rm -it --init -v "$PWD:/src:ro" python:3.11 bash'
"""A command that starts a Linux container with Python, as advice in error messages."""

SYSTEM_NAME = {"linux": "Linux", "darwin": "macOS", "win32": "Windows", "cygwin": "Windows"}.get(
    sys.platform, sys.platform
)


def require_unix() -> None:
    """Raise `UserError` on Windows, which cannot even import the modules of commands, clients and launchers."""
    if SYSTEM_NAME == "Windows":
        raise UserError("on Windows, install and run zactor inside WSL, which `wsl --install` sets up")


def require_linux_or_macos() -> None:
    """Raise `UserError` unless this is Linux or macOS, the systems on which topologies run."""
    require_unix()
    if SYSTEM_NAME not in ("Linux", "macOS"):
        raise UserError(f"topologies run only on Linux and macOS, not on {SYSTEM_NAME}; use a container: {CONTAINER}")


def require_linux(feature: str = "this", instead: str = "use a container") -> None:
    """Raise `UserError` unless this is Linux. `instead` says what the user can do."""
    if not IS_LINUX:
        raise UserError(needs_linux(feature, instead))


def require_hosts() -> None:
    """Raise `UserError` unless this is Linux, which a topology with `hosts` needs."""
    require_linux("a topology with `hosts`", "remove `hosts`, or use `up --inline` or `sim`")


def needs_linux(feature: str, instead: str) -> str:
    """Return the error text for a feature that needs Linux. `instead` says what the user can do."""
    return f"{feature} needs Linux, and this is {SYSTEM_NAME}: {instead}"
