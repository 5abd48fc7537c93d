"""Tracks which connection of a ROUTER port has which name, and which ends the actor must hear of. Pure.

libzmq reports the start and the end of a connection by its descriptor, and a message by its routing id. A program may
choose its id, so a name can pass to a newer connection while the older connection still exists. The system also reuses
descriptors. The rule: a name belongs to the connection that has sent under it last. The actor hears of the older
connection's end exactly once, before the first message of the newer connection.

On some systems a message comes without its descriptor. Its name then ends when a message to it cannot be sent, or when
the port has no connection left.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple

NO_DESCRIPTOR = -1
"""Stands for the descriptor of a message where libzmq or pyzmq does not tell it."""

STALE_NAMES_MAX = 10_000
"""By how many the names without a descriptor may outnumber the connections. Then the longest silent name ends."""

Arrival = Literal["known", "new", "replacing"]
"""Whether a message comes from a known connection, a new connection, or a new connection that takes over a name."""


class KnownSender(NamedTuple):
    """A connection whose messages need no decision, as long as they come with this descriptor and this public key.

    None is not compared: no other connection can get the routing id, or the port has no keys. C reads the fields.
    """

    name: bytes
    descriptor: int | None
    user: str | None


class PortConnections:
    """Maps the routing names of one ROUTER port to its connections.

    `descriptors` has the connection of each name. `settled` has the names that no other connection can take.
    `senders` has the open connections whose messages need no `meet`, by routing id. `ended` has the names whose end is
    not reported yet.
    """

    def __init__(self) -> None:
        self.descriptors: dict[bytes, int] = {}
        self.settled: set[bytes] = set()
        self.senders: dict[bytes, KnownSender] = {}
        self._routing_ids: dict[bytes, bytes] = {}  # of the `senders`, by name
        self.ended: dict[bytes, None] = {}
        self._names: dict[int, list[bytes]] = {}  # by descriptor; a late message of an earlier connection adds a name
        self._unmet: dict[bytes, None] = {}  # names that got a message, and have not spoken
        self._unplaced: dict[bytes, None] = {}  # open names without a descriptor, the longest silent first

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        open_names = self.descriptors.keys() - self.ended.keys()
        assert self.settled == {name for name in open_names if name[0] == 0}, "an open name from libzmq is settled"
        assert {each.name for each in self.senders.values()} <= open_names, "only an open connection skips `meet`"
        assert self._unplaced.keys() <= open_names, "a name without a descriptor is forgotten at its end"

    def __len__(self) -> int:
        return len(self._names)

    def is_open(self, name: bytes) -> bool:
        """Return whether a connection has sent under this name, and has not ended."""
        return name in self.descriptors and name not in self.ended

    def silent(self) -> Iterator[int]:
        """Yield the descriptors of the connections without a name, the oldest first."""
        return (descriptor for descriptor, names in self._names.items() if not names)

    def accepted(self, descriptor: int) -> None:
        self._names[descriptor] = []

    def disconnected(self, descriptor: int) -> list[bytes]:
        """Note the end of a connection. Return the names that end with it."""
        names = self._names.pop(descriptor, None)
        if names is None:
            return []
        if not names:  # the connection never sent, so it may have any name that was only written to
            names = list(self._unmet)
            self._unmet.clear()
        if not self._names:
            names += self._unplaced
        for name in names:
            self.end(name)
        return names

    def written_to(self, name: bytes) -> None:
        """Remember a routing id that got a message before any connection has sent under it."""
        self._unmet[name] = None

    def end(self, name: bytes) -> None:
        """Mark a routing id's connection as ended. The port reports the end after reading all its messages."""
        self.ended[name] = None
        self._unsettle(name)

    def meet(self, name: bytes, descriptor: int, *, is_unique: bool) -> Arrival:
        """Assign a routing id to the connection of its latest message. Return "known", "new" or "replacing".

        `is_unique` says that libzmq made the id, and never reuses it.
        """
        if name in self._unplaced:
            del self._unplaced[name]
            self._unplaced[name] = None
            return "known"
        before = self.descriptors.get(name)
        is_unplaced = descriptor == NO_DESCRIPTOR and bool(self._names)
        is_reused = is_unplaced or self._names.get(descriptor) == []
        if before == descriptor and (name not in self.ended or is_unique or not is_reused):
            return "known"
        is_replacing = before is not None or name in self.ended
        self.forget(name)
        self.descriptors[name] = descriptor
        if is_unplaced:
            self._unplaced[name] = None
            if len(self._unplaced) > len(self._names) + STALE_NAMES_MAX:
                self.end(next(iter(self._unplaced)))
        elif descriptor in self._names:
            self._names[descriptor].append(name)
        else:  # it has ended before its first message was read
            self.end(name)
        if name[0] == 0 and self.is_open(name):
            self.settled.add(name)
        return "replacing" if is_replacing else "new"

    def add_sender(self, routing_id: bytes, name: bytes, user: str | None) -> None:
        """Let further messages of the connection that was just met pass without `meet`, unless it has ended."""
        if self.is_open(name) and name not in self._unplaced:
            is_unique = name in self.settled and user is None
            self.senders[routing_id] = KnownSender(name, None if is_unique else self.descriptors[name], user)
            self._routing_ids[name] = routing_id

    def _unsettle(self, name: bytes) -> None:
        self.settled.discard(name)
        self._unplaced.pop(name, None)
        if name in self._routing_ids:
            self.senders.pop(self._routing_ids.pop(name), None)

    def take_ended(self) -> list[bytes]:
        """Forget and return the routing ids whose connections have ended."""
        names = list(self.ended)
        for name in names:
            self.forget(name)
        return names

    def forget(self, name: bytes) -> None:
        """Forget a routing id, since the end of its connection is reported now."""
        self.ended.pop(name, None)
        self._unmet.pop(name, None)
        self._unsettle(name)
        names = self._names.get(self.descriptors.pop(name, -1), [])
        if name in names:
            names.remove(name)
