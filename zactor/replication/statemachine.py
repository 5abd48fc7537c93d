"""The protocols of a replicated state machine.

Replicas do not exchange their states. They agree on a log, and each applies the same entries in the same order. That
works only if the machine is deterministic: a look at a clock, a random number or a file would make the replicas differ
without any error. So the machine knows only its entries. Each entry has a time, which never goes back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Protocol, runtime_checkable

import msgspec


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """One command for a state machine. `index` counts from 1, and `time_ns` is the log's time since 1970.

    `session` is the session of the client that gets the answer; 0 stands for the leader itself.
    """

    index: int
    time_ns: int
    session: int
    body: bytes


class WatchAnswer(msgspec.Struct, frozen=True):
    """An event that answers the watch with this `token`."""

    token: int
    answer: bytes


class StateMachine(Protocol):
    """A deterministic state machine, which applies the entries of a log."""

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Apply the entries in order, and return an answer for each. Report a refusal as an answer, and do not raise.

        All entries of one call have the same time. An empty body from session 0 only tells the machine that time.
        """
        ...

    def end_session(self, session: int) -> None:
        """Free all that a session holds. Every replica calls this at the same place of the log."""
        ...

    def query(self, body: bytes) -> bytes:
        """Answer a query from the state as it is. Changes nothing. Raises `Refused`."""
        ...

    def events(self) -> list[Any]:
        """Return the events that followed from the entries since the last call. Events are no part of the state."""
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call, in parts. `apply` goes on while the parts are read.

        Only one snapshot is open at a time. The iterator is closed if the snapshot is given up.
        """
        ...

    def restore(self, parts: Iterable[bytes]) -> None:
        """Replace the state by the parts of a snapshot. Raises `Corrupt`."""
        ...

    def digest(self) -> int:
        """Return 64 bits that are equal for equal states."""
        ...


@runtime_checkable
class Timed(Protocol):
    """A state machine in which things expire, such as leases. A lease expires with the first entry after its end."""

    @property
    def due_ns(self) -> int:
        """The time of the next expiry, or 0. The leader then proposes an entry, if only an empty one."""
        ...


@runtime_checkable
class Watched(Protocol):
    """A state machine whose changes clients can watch. Watches are no part of the state, and `restore` ends them."""

    def watch(self, token: int, body: bytes) -> bytes | None:
        """Return the answer now, or return None and put a `WatchAnswer` into `events` later. Raises `Refused`."""
        ...

    def unwatch(self, token: int) -> None:
        """Forget the watch with this `token`. Do nothing if the watch was answered."""
        ...


@runtime_checkable
class Rewindable(Protocol):
    """A machine that has to know when its state went back in time, by `recover` or `restore`."""

    def rewound(self, index: int) -> None:
        """Note that clients may have seen changes that are lost. `index` is above the indices of all those changes.

        Every replica calls this at the same place of the log, and later entries have higher indices.
        """
        ...
