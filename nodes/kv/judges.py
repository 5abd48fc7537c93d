"""Judges of the guarantees of a key-value store besides linearizability. Each is a function over a history.

`models.py` describes the operations of a history. A history has no view of the store's log. But each answer has its
revision, and each value is written only once, so a value identifies its write. From these answers `KnownChanges`
rebuilds a part of the log, against which reads and watches are checked.

| judge | checks |
| --- | --- |
| `kv.session` | A `session` read is not older than anything that its client has read or written before. |
| `kv.bounded` | A `bounded` read is not older than anything that any client had seen, the bound before the request. |
| `kv.eventual` | Each read, of any level, shows the value that the key had at the read's revision. |
| `kv.watches` | A watch shows all changes of one store, each once and in order, from where it should begin. |
| `kv.locks` | Each holder has a higher token than all earlier holders, and no two are sure of a lock at once. |
| `kv.once` | Each put is applied once: the version of a client's private key counts the client's puts. |
| `kv.leases` | A lease lives for its TTL at least, and leases expire in order: `leasejudge.py`. |
| `kv.lease_ids` | No lease has the id of another, even of a store that was discarded: `revisions.py`. |
| `kv.revisions` | No revision or token is given twice, even after `recover` and `restore`: `revisions.py`. |
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from zactor.judges.history import Operation
from zactor.judges.verdict import Verdict

from .models import GOES_ON, WATCHES, WEAK

DRIFT = 1_001, 1_000
"""The ratio by which a node's clock may run slower than the history's clock, as numerator and denominator."""

REVISED = frozenset({"get", "list", "put", "delete", "cas", "txn", *WATCHES, *WEAK})
"""The operations whose answer begins with a revision."""

Name = tuple[str, str]
"""A key of the store: its group, and its name within the group."""


class ValueChange(NamedTuple):
    """A known change of a key: its revision and the new value, which is None for a deletion."""

    revision: int
    value: Any
    operation: Operation  # whose answer has reported the change


class Wrong(Exception):
    """Raised by a check that finds a violation. `verdict` has the description, and the operations that prove it."""

    def __init__(self, because: str, *operations: Operation) -> None:
        super().__init__(because)
        self.verdict = Verdict("violation", because, tuple(sorted(set(operations), key=lambda each: each.invoked)))


def judge_session(operations: Sequence[Operation]) -> Verdict:
    """Judge whether each `session` read is at least as new as all that its client has seen before."""
    return _verdict(operations, "get_session", _not_older_than_own)


def judge_bounded(operations: Sequence[Operation]) -> Verdict:
    """Judge whether each `bounded` read is at least as new as all answers that are older than its bound."""
    return _verdict(operations, "get_bounded", _not_older_than_bound)


def judge_eventual(operations: Sequence[Operation]) -> Verdict:
    """Judge whether reads of all levels show values that existed at their revisions."""
    return _verdict(operations, "get_eventual", lambda operations: KnownChanges(operations).check_reads(operations))


def judge_watches(operations: Sequence[Operation]) -> Verdict:
    """Judge whether watches show each change once and in order, and begin at the right place."""
    return _verdict(operations, "watch", _check_watches)


def judge_locks(operations: Sequence[Operation]) -> Verdict:
    """Judge the fencing tokens of locks, and whether two clients were sure of the same lock at once."""
    return _verdict(operations, "acquire", _check_locks)


def judge_once(operations: Sequence[Operation]) -> Verdict:
    """Judge whether each put was applied exactly once, by the versions of keys that a single client writes."""
    return _verdict(operations, "count", _counted_once)


def _verdict(operations: Sequence[Operation], function: str, check: Callable[[Sequence[Operation]], None]) -> Verdict:
    try:
        check(operations)
    except Wrong as wrong:
        return wrong.verdict
    count = len(_answered(operations, function))
    return Verdict("ok", f"{count} times {function}: nothing is wrong")


def _answered(operations: Sequence[Operation], *functions: str) -> list[Operation]:
    return [each for each in operations if each.call.function in functions and each.completed is not None]


# --- the freshness of reads
def _not_older_than_own(operations: Sequence[Operation]) -> None:
    newest: dict[str, Operation] = {}
    for _, operation, begins in _events(operations):
        client = operation.client
        if not begins:
            if client not in newest or revision_of(operation) > revision_of(newest[client]):
                newest[client] = operation
        elif operation.call.function == "get_session" and operation.completed is not None and client in newest:
            _check_not_older(operation, newest[client])


def _not_older_than_bound(operations: Sequence[Operation]) -> None:
    answers = [operation for _, operation, begins in _events(operations) if not begins]
    times = [operation.ended_ns or 0 for operation in answers]
    newest = answers[:1]  # for each answer: the answer with the highest revision up to there
    for each in answers[1:]:
        newest.append(max(newest[-1], each, key=revision_of))
    slow, exact = DRIFT
    for read in _answered(operations, "get_bounded"):
        _name, bound_ms = read.call.arguments
        bound_ns = bound_ms * 1_000_000 * slow // exact
        count = bisect_right(times, read.invoked_ns - bound_ns)
        if count:
            _check_not_older(read, newest[count - 1])


def _check_not_older(read: Operation, seen: Operation) -> None:
    if revision_of(read) < revision_of(seen):
        raise Wrong(
            f"stale read: a read saw revision {revision_of(read)}, but should have seen at least {revision_of(seen)}",
            read,
            seen,
        )


def revision_of(operation: Operation) -> int:
    """Return the revision with which an operation's answer begins. For `acquire`, the revision is the token."""
    revision: int = operation.call.result[0]
    return revision


def _events(operations: Sequence[Operation]) -> list[tuple[int, Operation, bool]]:
    """Return the invocations and answers of the operations that report a revision, in the history's order.

    Each is its position, the operation, and whether it begins.
    """
    revised = [each for each in operations if each.call.function in REVISED]
    events = [(each.invoked, each, True) for each in revised]
    events += [(each.completed, each, False) for each in revised if each.completed is not None]
    return sorted(events, key=lambda event: event[0])


# --- the values at each revision
class KnownChanges:
    """The changes of each key that a history's answers reveal, by revision. Raises `Wrong` if two answers disagree."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._writers: dict[tuple[Name, Any], Operation] = {}  # the request that has written each value
        # The deletions that are missing in `changes`: without an answer, or in a transaction.
        self._deleters: defaultdict[Name, list[Operation]] = defaultdict(list)
        found: defaultdict[Name, dict[int, ValueChange]] = defaultdict(dict)
        for operation in operations:
            if operation.outcome != "failed":
                self._note(operation)
            if operation.completed is None:
                continue
            for name, change in _changes(operation):
                other = found[name].setdefault(change.revision, change)
                if other.value != change.value:
                    group, member = name
                    what = f"{group}/{member} became {other.value!r} and {change.value!r} at one revision"
                    raise Wrong(f"{what}, {change.revision}", other.operation, operation)
        self.changes = {name: sorted(by.values(), key=lambda each: each.revision) for name, by in found.items()}

    def _note(self, operation: Operation) -> None:
        for name, value in _asked(operation):
            if value is not None:
                self._writers[name, value] = operation
            elif operation.completed is None or operation.call.function == "txn":
                self._deleters[name].append(operation)

    def check_reads(self, operations: Sequence[Operation]) -> None:
        """Check that each read shows the value that the name had at its revision."""
        for read in _answered(operations, "get", *WEAK):
            self._check_read(read)

    def _check_read(self, read: Operation) -> None:
        revision, value, modified = read.call.result
        name = (read.call.key, read.call.arguments[0])
        changes = self.changes.get(name, [])
        count = bisect_right(changes, revision, key=lambda each: each.revision)
        latest = changes[count - 1] if count else None
        if value is not None:
            self._check_writer(name, value, read)
            if modified > revision:
                raise Wrong(f"a read at revision {revision} returned a value from the later revision {modified}", read)
        if latest is None:  # the answers reveal only some changes, so the read may be right
            return
        if value is None:
            if latest.value is not None and not self._may_be_gone(name, read, latest.revision):
                because = f"a key was missing at revision {revision}, although nobody had deleted it"
                raise Wrong(because, read, latest.operation)
        elif latest.revision > modified or (latest.revision == modified and latest.value != value):
            because = (
                f"a read at revision {revision} returned {value!r} (written at {modified}), but should have returned "
                f"{latest.value!r} (written at {latest.revision})"
            )
            raise Wrong(because, read, latest.operation)

    def _check_writer(self, name: Name, value: Any, reader: Operation) -> None:
        """Raise `Wrong` unless a client had asked to write the value before the answer that shows the value."""
        writer = self._writers.get((name, value))
        assert reader.completed is not None, reader
        if writer is None or writer.invoked > reader.completed:
            raise Wrong(
                f"a read returned {value!r} before any client had tried to write that value",
                reader,
                *([writer] if writer else []),
            )

    def _may_be_gone(self, name: Name, read: Operation, since: int) -> bool:
        """Return whether a deletion that `changes` lacks may have hit a key between revision `since` and `read`."""
        for each in self._deleters.get(name, ()):
            if each.completed is None and each.invoked < (read.completed or 0):
                return True
            if each.completed is not None and _has_changed(each) and since < revision_of(each) <= revision_of(read):
                return True
        return False

    def check_watches(self, operations: Sequence[Operation]) -> None:
        """Check that each answer to a watch has exactly the changes of its revisions, in order."""
        for watch in _answered(operations, *WATCHES):
            last, events = watch.call.result
            start = watch.call.arguments[0] if watch.call.arguments else last
            revisions = [revision for revision, _, _ in events]
            shown = {(revision, name) for revision, name, _ in events}
            if revisions != sorted(revisions) or len(shown) < len(events):
                raise Wrong("a watch got changes out of order, or twice", watch)
            if revisions and not (start <= revisions[0] and revisions[-1] <= last):
                raise Wrong(f"a watch got changes outside of the revisions {start} to {last}", watch)
            for _, name, value in events:
                if value is not None:
                    self._check_writer((watch.call.key, name), value, watch)
            self._check_complete(watch, start, last, shown)

    def _check_complete(self, watch: Operation, start: int, last: int, shown: set[tuple[int, str]]) -> None:
        for (group, name), changes in self.changes.items():
            if group != watch.call.key:
                continue
            for change in changes:
                if start <= change.revision <= last and (change.revision, name) not in shown:
                    raise Wrong(
                        f"the change of {name} at revision {change.revision} is missing from the results of a watch "
                        "that covers this revision",
                        watch,
                        change.operation,
                    )


def _asked(operation: Operation) -> Iterator[tuple[Name, Any]]:
    """Yield each key that an operation asks to change, with the new value, which is None for a deletion."""
    group = operation.call.key
    arguments = operation.call.arguments
    match operation.call.function:
        case "put":
            name, value = arguments
            yield (group, name), value
        case "delete":
            (name,) = arguments
            yield (group, name), None
        case "cas":
            name, _expected, value = arguments
            yield (group, name), value
        case "txn":
            _expected, values = arguments
            for name, value in values:
                yield (group, name), value


def _changes(operation: Operation) -> Iterator[tuple[Name, ValueChange]]:
    """Yield the changes that an operation's answer proves."""
    function = operation.call.function
    if function in WATCHES:
        _, events = operation.call.result
        for revision, name, value in events:
            yield (operation.call.key, name), ValueChange(revision, value, operation)
    elif function == "put" or (function in ("delete", "cas", "txn") and _has_changed(operation)):
        for name, value in _asked(operation):
            if value is not None or function != "txn":  # a transaction does not say whether the deleted key existed
                yield name, ValueChange(revision_of(operation), value, operation)


def _has_changed(operation: Operation) -> bool:
    """Return whether the answer to a `delete`, `cas` or `txn` says that the operation took effect."""
    return bool(operation.call.result[1])


# --- the places of watches
def _check_watches(operations: Sequence[Operation]) -> None:
    KnownChanges(operations).check_watches(operations)
    _check_places(operations)
    own: defaultdict[tuple[str, str], list[Operation]] = defaultdict(list)  # the changes, by client and group
    for each in _answered(operations, "put", "delete", "cas", "txn"):
        if next(_changes(each), None) is not None:
            own[each.client, each.call.key].append(each)
    _check_beginnings(operations, own)
    for asked in _answered(operations, "changed"):
        if asked.call.result:
            continue  # only the answer "nothing has changed" can be wrong
        (start,) = asked.call.arguments
        for change in own[asked.client, asked.call.key]:
            if (change.completed or 0) < asked.invoked and revision_of(change) >= start:
                raise Wrong(
                    "`KvClient.changed` has missed a change: it returned False, although the same client had changed "
                    f"the key at revision {revision_of(change)}",
                    asked,
                    change,
                )


def _check_places(operations: Sequence[Operation]) -> None:
    """Check that a watch goes on only from a place of this store. A timeline has no answers of a discarded store."""
    places: set[tuple[str, str, int]] = set()
    # A timeline hides the answer of a `list` that a restore has overlapped. The watch after it may have any place.
    hidden = (each for each in operations if each.call.function == "list" and each.outcome == "unknown")
    after_hidden = {(each.client, each.call.key, each.ended_ns) for each in hidden}
    for each in _answered(operations, "list", "watch"):
        watcher = each.client, each.call.key
        is_checked = GOES_ON in each.call.arguments and (*watcher, each.invoked_ns) not in after_hidden
        if is_checked and (*watcher, each.call.arguments[0]) not in places:
            raise Wrong("a watch was resumed from a revision that this store never returned to the client", each)
        places.add((*watcher, revision_of(each) + 1))  # the next watch begins after this answer


def _check_beginnings(operations: Sequence[Operation], own: Mapping[tuple[str, str], list[Operation]]) -> None:
    """Check that a watch from now has no change that was answered before, and each later change of its client."""
    newest: Operation | None = None
    for _, each, begins in _events(operations):
        if not begins and (newest is None or revision_of(each) > revision_of(newest)):
            newest = each
        if not begins or each.call.function != "watch_now" or each.completed is None:
            continue
        first = revision_of(each)  # a `watch_now` ends at its first changes, so this is their revision
        if newest is not None and first <= revision_of(newest):
            raise Wrong(
                f"a watch that asked only for future changes got an old change: revision {first} was acknowledged "
                "before the watch began",
                each,
                newest,
            )
        for change in own.get((each.client, each.call.key), ()):
            if change.invoked > each.invoked and revision_of(change) < first:
                raise Wrong(
                    f"a watch for new changes missed revision {revision_of(change)}, although the watching client "
                    "itself wrote that revision after it had started the watch",
                    each,
                    change,
                )


# --- locks and counters
def _check_locks(operations: Sequence[Operation]) -> None:
    held: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in _answered(operations, "acquire"):
        held[operation.call.key].append(operation)
    # By lock and token. The history is read backwards, so that the first release of a token counts.
    released = {
        (each.call.key, each.call.arguments[0]): each.invoked_ns
        for each in reversed(operations)
        if each.call.function == "release"
    }
    for key, holds in held.items():
        holds.sort(key=lambda each: each.completed or 0)
        _tokens_grow(holds)
        _one_is_sure(holds, {token: at_ns for (of, token), at_ns in released.items() if of == key})


def _tokens_grow(holds: Sequence[Operation]) -> None:
    """Check that no token is used twice, and that each token is above all tokens answered before its request."""
    highest: list[Operation] = []  # for each hold: the hold with the highest token up to there
    by_token: dict[int, Operation] = {}
    for hold in holds:
        if (first := by_token.setdefault(_token(hold), hold)) is not hold:
            raise Wrong(f"two clients hold the lock with token {_token(hold)}", hold, first)
        highest.append(max(highest[-1] if highest else hold, hold, key=_token))
    ends = [hold.completed or 0 for hold in holds]
    for hold in holds:
        count = bisect_right(ends, hold.invoked)
        if count and _token(highest[count - 1]) >= _token(hold):
            raise Wrong(
                f"a lock's fencing tokens must increase, but token {_token(hold)} is not higher than that of an "
                "earlier holder",
                hold,
                highest[count - 1],
            )


def _one_is_sure(holds: Sequence[Operation], released: Mapping[int, int]) -> None:
    """Check that no two holders are sure of a lock at once. `released` has the time of each release, by token.

    A holder is sure from the answer to its `acquire` until its lease may have expired, or until its release.
    """
    slow, exact = DRIFT
    last: Operation | None = None  # of the earlier holders, the holder that is sure for longest
    last_end_ns = 0
    for hold in holds:
        (ttl_ms,) = hold.call.arguments
        token, left_ms = hold.call.result
        drift_ns = ttl_ms * 1_000_000 * (slow - exact) // slow
        begin_ns = hold.ended_ns or 0
        expiry_ns = begin_ns + left_ms * 1_000_000 - drift_ns
        end_ns = min(expiry_ns, released.get(token, expiry_ns))
        if last is not None and begin_ns < min(last_end_ns, end_ns):
            raise Wrong("two clients are sure that they hold the lock at the same time", last, hold)
        if end_ns > last_end_ns:
            last = hold
            last_end_ns = end_ns


def _token(hold: Operation) -> int:
    return revision_of(hold)


def _counted_once(operations: Sequence[Operation]) -> None:
    """Check that each put raises the version of a client's private key by 1. An unanswered put may add 1 more."""
    last: dict[str, Operation] = {}
    doubtful: defaultdict[str, int] = defaultdict(int)  # by client: the unanswered puts that may yet be applied
    for count in operations:
        if count.call.function != "count" or count.outcome == "failed":
            continue
        if count.completed is None:
            doubtful[count.client] += 1
            continue
        before = last.get(count.client)
        _, version_before = (0, 0) if before is None else before.call.result
        _, version = count.call.result
        least = version_before + 1
        if not least <= version <= least + doubtful[count.client]:
            because = f"a key that only {count.client} changes has version {version}; expected {least}"
            if doubtful[count.client]:
                because += f", or up to {doubtful[count.client]} more"
            raise Wrong(because, count, *([before] if before else []))
        last[count.client] = count
        doubtful[count.client] -= version - least  # so many of the unanswered puts were applied
