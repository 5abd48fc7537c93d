"""The protocols of a replicated state machine.

Replicas do not exchange their states. They agree on a log, and each applies the same entries in the same order. That
works only if the machine is deterministic: a look at a clock, a random number or a file would make the replicas differ.
So the machine knows only its entries. Each entry has a time, which never goes back. `machine_guard.py` says what a bug
in each method leads to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Protocol, TypeVar, runtime_checkable

import msgspec

F = TypeVar("F", bound=Callable[..., Iterable[bytes]])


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
    """A deterministic state machine, which applies the entries of a log.

    If its bodies are msgpack or JSON, the class may name their types: `command_type = Add | Reset`, `query_type` and
    `answer_type`. Traces and `zactor raft log` then show the names of classes and fields. Nothing else uses the types.
    """

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Apply the entries in order, and return an answer for each. Report a refusal as an answer, and do not raise.

        All entries of one call have the same time. An empty body from session 0 only tells the machine that time.
        An exception halts the peer, since the state may be half changed.
        """
        ...

    def end_session(self, session: int) -> None:
        """Free all that a session holds. Every replica calls this at the same place of the log."""
        ...

    def query(self, body: bytes) -> bytes:
        """Answer a query from the state as it is. Changes nothing. Raises `Refused`."""
        ...

    def events(self) -> list[Any]:
        """Return the events that followed from the entries since the last call. Events are no part of the state.

        A replica that catches up calls `apply` many times before it calls this, so keep all events until then.
        """
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Return or yield the state in parts, each below 16 MiB. Nothing is applied until all parts are read.

        `frozen_snapshot` avoids that pause. Only one snapshot is open at a time, and is closed if it is given up.
        """
        ...

    def restore(self, parts: Iterable[bytes]) -> None:
        """Replace the state by the parts of a snapshot. Raises `Corrupt`."""
        ...

    def digest(self) -> int:
        """Return a number that is equal for equal states. Peers compare it about once a second, so keep it quick."""
        ...


def frozen_snapshot(snapshot: F) -> F:
    """Mark a machine's `snapshot` whose parts stay as they were at the call. `apply` goes on while they are read.

    For large states: changes need not wait, and the parts are not all in memory. The method must copy or freeze the
    state before it returns its iterator. So the mark has no effect on a method that has a `yield` itself.
    """
    snapshot.is_frozen_snapshot = True  # type: ignore[attr-defined]
    return snapshot


@runtime_checkable
class Timed(Protocol):
    """A state machine in which things expire, such as leases. A lease expires with the first entry after its end.

    A peer that restarts knows only the time of the last entry, so a quiet log expires things late. To avoid that, set
    `takes_early_entries = True` in the class: while `due_ns` is not 0, the machine then gets an empty entry each
    second, and must compare the entry's time with its own limits.
    """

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
class Numbering(Protocol):
    """A machine that gives its clients numbers for things, such as leases.

    A client may outlive `down --delete-state`, after which indices begin at 1 again. So an index alone is no name for a
    thing. The origin plus an index is a number that no earlier group has given.
    """

    def take_origin(self, origin: int) -> None:
        """Note the origin of the group, a random number below 2^47. `snapshot` and `digest` need not include it.

        Every replica calls this before the first entry, and after each `restore`. A group that was begun by 0.4.0 or
        before has no origin, and never calls this.
        """
        ...


@runtime_checkable
class Rewindable(Protocol):
    """A machine that has to know when its state went back in time, by `recover` or `restore`."""

    def rewound(self, index: int) -> None:
        """Note that clients may have seen changes that are lost. `index` is above the indices of all those changes.

        Every replica calls this at the same place of the log, and later entries have higher indices.
        """
        ...
