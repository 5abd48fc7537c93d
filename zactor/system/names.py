"""Looks up the addresses of a host's name. Actors do that by `self.in_thread`, so a recording has the result."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Any

ADDRESSES_MAX = 16
"""The most addresses of one name that are used. A pool of time servers gives four."""


def addresses_of(host: str, getaddrinfo: Callable[..., Any] | None = None) -> tuple[list[str], str]:
    """Return the IP addresses of a name, the best first; or none, and the reason. This blocks.

    A simulation passes a `getaddrinfo` of its own, so that it never asks a name server.
    """
    try:
        found = (getaddrinfo or socket.getaddrinfo)(host, None, type=socket.SOCK_DGRAM)
    except (OSError, UnicodeError) as problem:
        return [], getattr(problem, "strerror", None) or str(problem)
    addresses = list(dict.fromkeys(str(each[4][0]) for each in found))
    # Local servers often listen at 127.0.0.1 alone, as those of zactor do.
    addresses.sort(key=lambda address: not address.startswith("127."))
    return addresses[:ADDRESSES_MAX], "" if addresses else "it has no address"


def only_localhost(host: str, *_values: object, **_named: object) -> list[tuple[Any, ...]]:
    """The `socket.getaddrinfo` of a simulation, in which no other name exists."""
    if host != "localhost":
        raise socket.gaierror(socket.EAI_NONAME, "a simulation knows only the name localhost")
    return [(socket.AF_INET, socket.SOCK_DGRAM, 0, "", ("127.0.0.1", 0))]
