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

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from zactor.judges.counterexample import reduced
from zactor.judges.history import Operation, WrongOperation, told_apart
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

_SPARE_BITS = 256
"""The fewest writes that begin between two searches for writes to forget."""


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
    writes = _writes_by_value(judged)
    for read in judged:
        if read.call.function in _READS and read.completed is not None:
            found = _sources(read, writes, initial)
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


def _writes_by_value(operations: Sequence[Operation]) -> dict[tuple[str, object], list[Operation]]:
    """Return the writes by their key and value, in the order in which they were invoked."""
    writes: dict[tuple[str, object], list[Operation]] = {}
    for write in sorted(operations, key=lambda operation: operation.invoked):
        if write.call.function in _WRITES:
            writes.setdefault((write.call.key, told_apart(_written(write))), []).append(write)
    return writes


def _sources(read: Operation, writes: Mapping[tuple[str, object], list[Operation]], initial: object) -> list[int]:
    """Return the ids of the first two writes whose value a read may have returned, and `_INITIAL` if that fits."""
    assert read.completed is not None, read
    found = [_INITIAL] if read.call.answered(initial) else []
    first = writes.get((read.call.key, told_apart(read.call.result)), [])[:2]
    return found + [write.id for write in first if write.invoked < read.completed]


def _written(write: Operation) -> object:
    return None if write.call.function == "delete" else write.call.arguments[0]


def _contradicts(operations: Sequence[Operation], sources: Mapping[int, int], guarantees: Collection[str]) -> bool:
    """Return whether the operations break the guarantees. `sources` has the write that each read has returned."""
    uses = Counter((each.call.key, sources.get(each.id, each.id)) for each in operations if each.completed is not None)
    order = _WriteOrder(guarantees, uses)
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
        if order.is_broken:
            return True
    order.forget_settled()
    return order.is_broken


class _WriteOrder:
    """Collects which write must come before which, from the events of a history in their order.

    A set of writes is an integer with one bit for each write. A write is *settled* once no later event uses it, and all
    writes before it are settled. Such a write cannot become part of a cycle. So the sets forget it, and a new write
    gets its bit: the sets do not grow with the history.

    `uses` counts the events to come that need a write, by its key and id: its own end, and the ends of its reads.
    """

    def __init__(self, guarantees: Collection[str], uses: Counter[tuple[str, int]]) -> None:
        self._guarantees = guarantees
        self._uses = uses
        self._writes: dict[int, Operation] = {}  # by the index of its bit
        self._indices: dict[int, int] = {}  # by the id of a write: the index of its bit
        self._free: list[int] = []  # the indices that no write has
        self._of_key: dict[str, int] = {}  # by key: all writes to the key
        self._own: dict[str, int] = {}  # by client: the completed writes, with their dependencies
        self._seen: dict[str, int] = {}  # by client: the writes that the reads have seen, with their dependencies
        self._dependencies: dict[int, int] = {}  # by the id of a write: the writes that a reader must see with it
        self._before: dict[int, int] = {}  # by the id of a write: the writes to the same key that come before it
        self._must_see: dict[int, int] = {}  # by the id of a read in progress
        self.is_broken = False  # there is a cycle, or a read found the initial value but had to see a write to its key

    def write_begins(self, write: Operation) -> None:
        if not self._free:
            self.forget_settled()
        index = self._free.pop()
        self._indices[write.id] = index
        self._writes[index] = write
        key = write.call.key
        dependencies = self._required(self._own, write, MONOTONIC_WRITES)
        dependencies |= self._required(self._seen, write, WRITES_FOLLOW_READS)
        self._dependencies[write.id] = dependencies
        self._before[write.id] = dependencies & self._of_key.get(key, 0)
        self._of_key[key] = self._of_key.get(key, 0) | 1 << index

    def write_ends(self, write: Operation) -> None:
        self._uses[write.call.key, write.id] -= 1
        bit = 1 << self._indices[write.id]
        self._own[write.client] = self._own.get(write.client, 0) | bit | self._dependencies[write.id]

    def read_begins(self, read: Operation) -> None:
        own = self._required(self._own, read, READ_YOUR_WRITES)
        self._must_see[read.id] = own | self._required(self._seen, read, MONOTONIC_READS)

    def read_ends(self, read: Operation, source: int | None) -> None:
        """Order the read's source after all other writes to the key that the read had to see."""
        sees = self._must_see.pop(read.id)
        if source is not None:
            self._uses[read.call.key, source] -= 1
        if source in self._indices:
            bit = 1 << self._indices[source]
            sees |= bit | self._dependencies[source]
            self._before[source] |= sees & self._of_key[read.call.key] & ~bit
        elif source == _INITIAL and sees & self._of_key.get(read.call.key, 0):
            self.is_broken = True
        self._seen[read.client] = self._seen.get(read.client, 0) | sees

    def forget_settled(self) -> None:
        """Look for a cycle, and free the bits of the settled writes."""
        kept = self._unsettled()
        self._writes = {index: write for index, write in self._writes.items() if kept >> index & 1}
        self._indices = {write.id: index for index, write in self._writes.items()}
        self._dependencies = {number: self._dependencies[number] & kept for number in self._indices}
        self._before = {number: self._before[number] & kept for number in self._indices}
        self._must_see = {number: writes & kept for number, writes in self._must_see.items()}
        self._of_key, self._own, self._seen = (
            {name: writes & kept for name, writes in sets.items() if writes & kept}
            for sets in (self._of_key, self._own, self._seen)
        )
        # The next call comes only after as many writes as there are sets, so each write pays for one set.
        width = _SPARE_BITS + 2 * len(self._writes) + len(self._own) + len(self._seen) + len(self._must_see)
        self._free = [index for index in reversed(range(width)) if index not in self._writes]

    def _unsettled(self) -> int:
        """Return the writes that are not settled, by a depth-first search. A cycle sets `is_broken`."""
        unvisited = sum(1 << index for index in self._writes)
        unsettled = 0
        path: list[int] = []  # each write comes before the write that precedes it here
        finished = 0
        while unvisited or path:
            earlier = unvisited & self._before[self._writes[path[-1]].id] if path else unvisited
            if earlier:
                path.append(earlier.bit_length() - 1)
                unvisited ^= 1 << path[-1]
                continue
            index = path.pop()
            write = self._writes[index]
            key = write.call.key
            if self._before[write.id] & ~finished:  # such a write is still on the path
                self.is_broken = True
            if self._uses[key, write.id] or self._uses[key, _INITIAL] or self._before[write.id] & unsettled:
                unsettled |= 1 << index
            finished |= 1 << index
        return unsettled

    def _required(self, writes: Mapping[str, int], operation: Operation, guarantee: str) -> int:
        """Return the set of writes that `writes` has for the operation's client; empty if `guarantee` is not judged."""
        return writes.get(operation.client, 0) if guarantee in self._guarantees else 0


def _listed(guarantees: Collection[str]) -> str:
    *others, last = [guarantee for guarantee in GUARANTEES if guarantee in guarantees]
    return f"{', '.join(others)} and {last}" if others else last
