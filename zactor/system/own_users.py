"""Keeps other users of this computer from a port on loopback that has no keys. Only our own user and root get in."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from typing import Any, TypeAlias

from zactor.system.owners import names_owners, owner_of_peer

Gate: TypeAlias = Callable[[socket.socket], str]
"""Returns why a new connection is refused, or "" to serve it."""


def no_gate(_connection: socket.socket) -> str:
    """Refuse nobody."""
    return ""


class OwnUsers:
    """Judges the connections of one port, and logs each refused user once. `ways` says how to let others in."""

    def __init__(self, ways: str, log: Callable[[str, str, dict[str, Any]], None]) -> None:
        self._ways = ways
        self._log = log
        self._logged: set[int | None] = set()
        if not names_owners():
            self._refuse(None)  # at once, since nobody will be served

    def refusal(self, connection: socket.socket) -> str:
        """Return why a connection is refused, or "". This is a `Gate`."""
        user = owner_of_peer(connection)
        return "" if user in (0, os.geteuid()) else self._refuse(user)

    def _refuse(self, user: int | None) -> str:
        if user is not None:
            found = f"this caller is the user {user}"
        elif names_owners():
            found = "this caller has closed its connection, which hides its user"
        else:
            found = "this system does not tell the user of a caller"
        because = f"without keys, this port serves only its own user and root, but {found}; {self._ways}"
        if user not in self._logged:
            self._logged.add(user)
            self._log("warning", "caller_refused", {"because": because})
        return because
