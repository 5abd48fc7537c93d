"""The made-up addresses of actors. An address follows from the name alone, so a restart keeps it. Pure."""

from __future__ import annotations

import functools
import os
import re
import socket
import zlib
from collections.abc import Iterable
from typing import TypeAlias

Endpoint: TypeAlias = tuple[str, int]

ANY = "0.0.0.0"  # noqa: S104 - no socket is opened
LOOPBACK = "127.0.0.1"

_ALIASES = {"": ANY, "localhost": LOOPBACK}
_NUMBERED = re.compile(r"(.*)[/-](\d+)")
_HOSTS_MAX = 254


def address_of(actor: str) -> str:
    """Return an address in 10.0.0.0/8. The replicas of a node differ in the last number, which counts from 1."""
    found = _NUMBERED.fullmatch(actor)
    node, number = (found[1], int(found[2])) if found else (actor, 0)
    further, host = divmod(number, _HOSTS_MAX)
    network = zlib.crc32(node.encode()) + further
    return f"10.{network >> 8 & 255}.{network & 255}.{host + 1}"


def named_by(host: str, actors: Iterable[str]) -> list[str]:
    """Return the actors that a name means: an actor, or the replicas of a node in the order of their numbers."""
    found = [each for each in actors if host in (each, each.rpartition("/")[0])]
    return [host] if host in found else sorted(found, key=lambda each: (len(each), each))


@functools.lru_cache(maxsize=4096)
def literal(host: str | None) -> str | None:
    """Return the address that a text spells, or None if the text is a name. Only IPv4 is simulated."""
    host = _ALIASES.get((host or "").lower(), host or "")
    try:
        return socket.inet_ntoa(socket.inet_aton(host))
    except (OSError, ValueError):
        return None


def is_local(address: str) -> bool:
    """Return whether an address means the actor that uses it."""
    return address == ANY or address.startswith("127.")


def text_of(endpoint: Endpoint) -> str:
    """Return an endpoint as a packet has it."""
    return f"{endpoint[0]}:{endpoint[1]}"


def endpoint_of(text: str) -> Endpoint:
    """Undo `text_of`."""
    address, _, port = text.rpartition(":")
    return address, int(port)


def os_error(number: int, detail: str = "") -> OSError:
    """Return the error that the system has for a number, such as `ConnectionResetError`."""
    return OSError(number, ": ".join(filter(None, (os.strerror(number), detail))))
