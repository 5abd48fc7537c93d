"""Judges of the session guarantees, which hold for a client even if it reads from several replicas (Terry et al. 1994).

- *Read your writes*: a read sees every write that its client has completed before.
- *Monotonic reads*: a read sees every write that an earlier read of its client has seen.
- *Monotonic writes*: a read that sees a write also sees the writer's earlier writes, in their order.
- *Writes follow reads*: a read that sees a write also sees the writes that the writer had seen before, in that order.

All four together are causal consistency (Brzezinski et al. 2004). The writes to one key are assumed to have the same
order everywhere (Burckhardt 2014, arbitration). No order between keys is required.

If each write to a key has its own value, the answer of a read names the read's *source*. The read has seen that write
and all writes on which that write depends, and no later write to the key. So each read gives facts of the form "write A
came before write B", and a cycle of such facts is a violation. A read violates all four guarantees if no write has its
value, or only a write that was invoked after the read had ended.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from zactor.judges.counterexample import reduced
from zactor.judges.history import Operation, WrongOperation
from zactor.judges.models import SESSION_FORMS, check_forms
from zactor.judges.verdict import Verdict

READ_YOUR_WRITES = "read-your-writes"
MONOTONIC_READS = "monotonic-reads"
MONOTONIC_WRITES = "monotonic-writes"
WRITES_FOLLOW_READS = "writes-follow-reads"
GUARANTEES = (READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES, WRITES_FOLLOW_READS)

_READS = frozenset({"read", "get"})
_WRITES = frozenset({"write", "put", "delete"})

_INITIAL = -1
"""The source of a read that found the initial value."""


def judge_sessions(operations: Sequence[Operation], guarantees: Collection[str], initial: object = None) -> Verdict:
    """Judge whether reads and writes keep the named session guarantees. Raises `UserError` for any other function.

    The verdict is `unknown` if there is no violation, but a read has several possible sources. `initial` is the value
    of each key before its first write.
    """
    judged = [operation for operation in operations if operation.outcome != "failed"]
    for operation in judged:
        if operation.call.function not in _READS | _WRITES:
            known = ", ".join(sorted(_READS | _WRITES))
            raise WrongOperation(
                operation, f"is '{operation.call}', but the session checker supports only the operations {known}"
            )
    check_forms(judged, SESSION_FORMS)
    sources: dict[int, int] = {}  # by the id of a read
    doubtful = 0
    for read in judged:
        if read.call.function in _READS and read.completed is not None:
            found = _sources(read, judged, initial)
            if not found:
                return Verdict("violation", "this operation read a value that no client had tried to write", (read,))
            if len(found) == 1:
                sources[read.id] = found[0]
            else:
                doubtful += 1
    if _contradicts(judged, sources, guarantees):
        evidence = reduced(judged, lambda some: _contradicts(some, sources, guarantees))
        which = reduced(list(guarantees), lambda some: _contradicts(evidence, sources, some))
        return Verdict("violation", f"these {len(evidence)} operations break {_listed(which)}", tuple(evidence))
    if doubtful:
        because = f"{doubtful} reads do not show which write they saw: give every write to a key a value of its own"
        return Verdict("unknown", because)
    return Verdict("ok", f"{len(operations)} operations keep {_listed(guarantees)}")


def _sources(read: Operation, operations: Sequence[Operation], initial: object) -> list[int]:
    """Return the ids of the writes whose value a read may have returned, with `_INITIAL` for the initial value."""
    assert read.completed is not None, read
    found = [_INITIAL] if read.call.answered(initial) else []
    for write in operations:
        writes_the_key = write.call.function in _WRITES and write.call.key == read.call.key
        if writes_the_key and write.invoked < read.completed and read.call.answered(_written(write)):
            found.append(write.id)
    return found


def _written(write: Operation) -> object:
    return None if write.call.function == "delete" else write.call.arguments[0]


def _contradicts(operations: Sequence[Operation], sources: Mapping[int, int], guarantees: Collection[str]) -> bool:
    """Return whether the operations break the guarantees. `sources` has the write that each read has returned."""
    order = _WriteOrder(guarantees)
    events = [(operation.invoked, operation, True) for operation in operations]
    events += [(each.completed, each, False) for each in operations if each.completed is not None]
    for _, operation, begins in sorted(events, key=lambda event: event[0]):
        is_write = operation.call.function in _WRITES
        if is_write and begins:
            order.write_begins(operation)
        elif is_write:
            order.write_ends(operation)
        elif begins:
            order.read_begins(operation)
        else:
            order.read_ends(operation, sources.get(operation.id))
    return order.has_missed_write or order.has_cycle()


class _WriteOrder:
    """Collects which write must come before which, from the events of a history in their order.

    A set of writes is an integer with one bit for each write.
    """

    def __init__(self, guarantees: Collection[str]) -> None:
        self._guarantees = guarantees
        self._bits: dict[int, int] = {}  # by the id of a write
        self._of_key: dict[str, int] = {}  # by key: all writes to the key
        self._own: dict[str, int] = {}  # by client: the completed writes, with their dependencies
        self._seen: dict[str, int] = {}  # by client: the writes that the reads have seen, with their dependencies
        self._dependencies: dict[int, int] = {}  # by the bit of a write: the writes that a reader must see with it
        self._before: dict[int, int] = {}  # by the bit of a write: the writes to the same key that come before it
        self._must_see: dict[int, int] = {}  # by the id of a read in progress
        self.has_missed_write = False  # a read found the initial value, but had to see a write to its key

    def write_begins(self, write: Operation) -> None:
        bit = 1 << len(self._bits)
        self._bits[write.id] = bit
        key = write.call.key
        dependencies = self._required(self._own, write, MONOTONIC_WRITES)
        dependencies |= self._required(self._seen, write, WRITES_FOLLOW_READS)
        self._dependencies[bit] = dependencies
        self._before[bit] = dependencies & self._of_key.get(key, 0)
        self._of_key[key] = self._of_key.get(key, 0) | bit

    def write_ends(self, write: Operation) -> None:
        bit = self._bits[write.id]
        self._own[write.client] = self._own.get(write.client, 0) | bit | self._dependencies[bit]

    def read_begins(self, read: Operation) -> None:
        own = self._required(self._own, read, READ_YOUR_WRITES)
        self._must_see[read.id] = own | self._required(self._seen, read, MONOTONIC_READS)

    def read_ends(self, read: Operation, source: int | None) -> None:
        """Order the read's source after all other writes to the key that the read had to see."""
        sees = self._must_see.pop(read.id)
        bit = 0 if source is None or source == _INITIAL else self._bits.get(source, 0)
        if bit:
            sees |= bit | self._dependencies[bit]
            self._before[bit] |= sees & self._of_key[read.call.key] & ~bit
        elif source == _INITIAL and sees & self._of_key.get(read.call.key, 0):
            self.has_missed_write = True
        self._seen[read.client] = self._seen.get(read.client, 0) | sees

    def has_cycle(self) -> bool:
        """Return whether a write would have to come before itself."""
        left = dict(self._before)
        while left:
            all_left = sum(left)
            first = [bit for bit, before in left.items() if not before & all_left]
            if not first:
                return True
            for bit in first:
                del left[bit]
        return False

    def _required(self, writes: Mapping[str, int], operation: Operation, guarantee: str) -> int:
        """Return the set of writes that `writes` has for the operation's client; empty if `guarantee` is not judged."""
        return writes.get(operation.client, 0) if guarantee in self._guarantees else 0


def _listed(guarantees: Collection[str]) -> str:
    *others, last = [guarantee for guarantee in GUARANTEES if guarantee in guarantees]
    return f"{', '.join(others)} and {last}" if others else last
