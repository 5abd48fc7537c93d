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
    """One command that a state machine has to apply.

    `body` has the bytes that the client has sent. `index` is the number of the command, counted from 1. `time_ns` is
    the command's timestamp, in nanoseconds since 1970. The leader sets it, so it is the same at all replicas. `session`
    is the id of the client's session, or 0 if the leader itself made the command.
    """

    index: int
    time_ns: int
    session: int
    body: bytes


class WatchAnswer(msgspec.Struct, frozen=True):
    """The answer to a client that waits for a change. A state machine returns it from `events`.

    `token` identifies the client's request. Use the `token` that zactor passed to the machine's method `watch`.
    """

    token: int
    answer: bytes


class StateMachine(Protocol):
    """A deterministic state machine, which applies the entries of a log.

    You may declare the types of the machine's messages in the class attributes `command_type`, `query_type` and
    `answer_type`, as in `command_type = Add | Reset`. This works for messages that are encoded as msgpack or JSON. The
    types are used only to show the names of classes and fields in traces and in `zactor raft log`.
    """

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Apply the entries to the state in order, and return a list with one answer for each entry.

        To reject a command, return an answer that says so. Do not raise an exception: it halts this replica, because
        the state may be half changed.

        All entries of one call have the same `time_ns`. The leader may add an entry with session 0 and an empty body,
        whose only purpose is to tell the machine the time. Return an answer for that entry, too.
        """
        ...

    def end_session(self, session: int) -> None:
        """Release everything that a client's session holds, such as its locks, because the session has ended.

        zactor calls this method at every replica, at the same position in the log.
        """
        ...

    def query(self, body: bytes) -> bytes:
        """Return the answer to a query, without changing the state. Raise `Refused` to reject the query."""
        ...

    def events(self) -> list[Any]:
        """Return the events that `apply` has produced since the last call, such as a `WatchAnswer`.

        zactor may call `apply` many times before it calls this method, so collect the events until then. Events are not
        part of the replicated state.
        """
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Return or yield the whole state as a series of `bytes`, each smaller than 16 MiB.

        New commands wait until zactor has read the whole snapshot. To avoid this wait, decorate the method with
        `frozen_snapshot`.

        zactor reads only one snapshot at a time. If it abandons a snapshot, it closes the iterator.
        """
        ...

    def restore(self, parts: Iterable[bytes]) -> None:
        """Replace the whole state with the `parts` of a snapshot. Raise `Corrupt` if they are invalid.

        After any exception the peer answers nothing, since the state may be half replaced.
        """
        ...

    def digest(self) -> int:
        """Return a hash of the state. Equal states must give the same number.

        The replicas compare their hashes about once a second, so this method should be fast.
        """
        ...


def frozen_snapshot(snapshot: F) -> F:
    """Decorate a state machine's `snapshot` method, so that the machine keeps applying commands during a snapshot.

    Use this for a large state: commands need not wait, and the parts of the snapshot need not all be in memory. Your
    method must do two things:

    1. Copy or freeze the state, so that later commands cannot change the snapshot.
    2. Return an iterator that produces the parts from that copy.

    If you want to use `yield`, put it in a helper function. The decorator has no effect if `snapshot` itself contains
    `yield`, because step 1 would then run too late.
    """
    snapshot.is_frozen_snapshot = True  # type: ignore[attr-defined]
    return snapshot


@runtime_checkable
class Timed(Protocol):
    """A state machine that has deadlines, such as the expiry of a lease.

    Return your next deadline from the property `due_ns`. When it is reached, zactor calls your `apply` with an empty
    log entry. A state machine has no clock, so read the time from `entry.time_ns`.

    After a restart, the machine's time continues from the last log entry, so a deadline can be reached late. To keep
    this delay short, set `takes_early_entries = True` in your class. zactor then adds an empty entry every second while
    a deadline is pending. These entries come before the deadline, so compare `entry.time_ns` with the deadline before
    you act.
    """

    @property
    def due_ns(self) -> int:
        """The state machine's next deadline, in nanoseconds since 1970, or 0 if it has none.

        When the deadline is reached, zactor calls the machine's `apply` with an empty entry that carries the current
        time. The machine can then act on the deadline, for example by ending a lease.
        """
        ...


@runtime_checkable
class Watched(Protocol):
    """A state machine that lets clients wait for changes.

    Such a waiting request is called a watch. Only the replica that received a watch knows about it. So leave watches
    out of your snapshots, and discard all waiting watches in your `restore` method.
    """

    def watch(self, token: int, body: bytes) -> bytes | None:
        """Handle a client's request to wait for a change (a watch). Return the answer, or None to answer later.

        If you return None, store the `token`, which identifies the request. When the change happens later, your method
        `events` must return a `WatchAnswer` with this token. Raise `Refused` to reject the watch.
        """
        ...

    def unwatch(self, token: int) -> None:
        """Discard the waiting request (the watch) with this `token`. Do nothing if it was already answered."""
        ...


@runtime_checkable
class Numbering(Protocol):
    """A state machine that gives out ids, such as the ids of leases, which must never be used twice.

    Do not use `entry.index` alone as an id. After `zactor down --delete-state`, indices start at 1 again, while a
    client may still hold an old id.

    Each new group of replicas gets a random number, called its origin. zactor passes this number to your method
    `take_origin`. Use `origin + entry.index` as an id.
    """

    def take_origin(self, origin: int) -> None:
        """Receive `origin`, a random number below 2^47 that identifies this group of replicas.

        zactor calls this method at every replica before the first entry, and again after each `restore`. So your
        methods `snapshot` and `digest` need not include the origin.

        zactor never calls this method in a group that has no origin: see `zactor help upgrading`.
        """
        ...


@runtime_checkable
class Rewindable(Protocol):
    """A state machine that is notified when its state is rolled back, by a recovery or by restoring a backup."""

    def rewound(self, index: int) -> None:
        """Implement this method to adjust your state after an operator has rolled it back to an older version.

        A rollback happens when the operator restores a backup, or runs the command `recover`. Clients may then remember
        changes that are lost. Your method should make that harmless:

        - Release resources such as locks. The rollback may have brought back a lock that its client has already
          released.
        - If you number your changes, continue counting from the argument `index`, so that no number is used twice. This
          argument is higher than the index of any lost command, and lower than the index of any future command.

        zactor calls this method at every replica, at the same position in the log.
        """
        ...


class Adapter:
    """The base of the state machine that runs a typed `Machine` of the class `kind`: see `zactor/replication/machines`.

    Its version and settings come from the log (`defining.py`), and its digest has `DIGEST_PARTS` parts (`digests.py`).
    """

    DIGEST_PARTS = 7
    """An odd number, so that a peer whose period is a power of two still comes to each part."""

    kind: type
    machine: Any

    def definition_marks(self) -> tuple[int, int]:
        """Return the marks of the definition in force, which is 0 before the first, and of this peer's wanted one."""
        raise NotImplementedError

    def definition_entry(self) -> bytes:
        """Return the command that puts the wanted definition in force."""
        raise NotImplementedError

    def digest_of(self, part: int) -> int:
        """Return the digest of one part of the state."""
        raise NotImplementedError
