"""The sequential model of a key-value store, which a linearizable history must fit.

A `key` of the history is a *group* of store keys that change together. A *name* is a store key within its group.

A general checker has to try many orders of concurrent operations. But here each answer begins with its revision, and
revisions are the order of the log. So the model accepts only orders in which the revisions grow. This rule is stricter
than linearizability, and keeps the search short.

| function | arguments | answer |
| --- | --- | --- |
| `get` | name | revision, value or None, revision of its last change |
| `list` | | revision, ((name, value), ...) sorted |
| `put` | name, value | revision |
| `delete` | name | revision, the count of deleted keys |
| `cas` | name, expected, value | revision, whether it was done |
| `txn` | ((name, expected), ...), ((name, value or None), ...) | revision, whether all conditions held |
| `guard` | token, value | whether the resource accepted the token |

All other operations in a history (reads of weaker levels, watches, locks, counters, leases) always fit this
model. `judges.py` and `leasejudge.py` check them.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, NamedTuple

from zactor.judges.history import Call

WEAK = ("get_bounded", "get_session", "get_eventual")
"""Reads that may show an older state. `get_bounded` has the bound in milliseconds as its second argument."""

LEASES = ("grant", "attach", "keep", "look", "revoke")
"""The operations on leases. `grant` takes a TTL in milliseconds, and returns the revision and the lease. The other
operations take the lease, and return the revision and whether the lease existed. `look` reads the lease's key. If the
lease did not exist, the revision may be 0."""

LOCKS = ("acquire", "release")
"""The operations on locks. `acquire` takes the lease's TTL in milliseconds. It returns the token, and the milliseconds
for which the lock is surely held. `release` takes the token."""

WATCHES = ("watch", "watch_now")
"""The answers of watches: a revision, and its changes as (revision, name, value). `watch` takes the first revision.
`watch_now` is a new watch from now, up to its first changes. `changed` takes a revision, and returns a boolean."""

GOES_ON = "goes on"
"""The second argument of a `watch` that starts right behind an earlier `watch` or `list` of its client."""

ELSEWHERE = frozenset({*WEAK, *LEASES, *LOCKS, *WATCHES, "changed", "count"})
"""The operations that this model ignores, and that the judges check."""


class ModelState(NamedTuple):
    """The judge's model of a group of keys: the highest revision of an answered change, and the names with values."""

    revision: int = 0
    items: tuple[tuple[str, Any], ...] = ()


class ItemsModel:
    """The sequential model `kv.items`, for groups of keys and for resources with fencing tokens."""

    reads = frozenset({"get", "list"}) | ELSEWHERE
    writes = frozenset({"put", "delete", "cas", "txn", "guard"})
    initial = ModelState()

    def partition(self, call: Call) -> Hashable:
        """Return the group or the resource of an operation. All ignored operations share a partition."""
        return "elsewhere" if call.function in ELSEWHERE else call.key

    def step(self, state: ModelState, call: Call) -> tuple[bool, ModelState]:
        """Return whether an operation's answer fits `state`, and the state after the operation."""
        if call.function in ELSEWHERE:
            return True, state
        if call.function == "guard":
            return _guard(state, call)
        names = dict(state.items)
        if call.function in ("get", "list"):
            expected = state.items if call.function == "list" else names.get(call.arguments[0])
            revision, found = call.result[:2]
            return found == expected and revision >= state.revision, state
        answer, changes = _change(names, call)
        revision = call.result[0] if call.known else state.revision
        least = state.revision + 1 if changes else state.revision
        if call.known and (call.result[1:] != answer or revision < least):
            return False, state
        if not changes:
            return True, state
        for name, value in changes:
            names[name] = value
            if value is None:
                del names[name]
        return True, ModelState(revision, tuple(sorted(names.items())))


def _guard(state: ModelState, call: Call) -> tuple[bool, ModelState]:
    """Model a write to a fenced resource. The state's `revision` is the highest token that was accepted."""
    token = call.arguments[0]
    is_accepted = token >= state.revision
    return call.answered(is_accepted), ModelState(token) if is_accepted else state


def _change(names: dict[str, Any], call: Call) -> tuple[tuple[Any, ...], list[tuple[str, Any]]]:
    """Return the right answer to a write, without its revision, and the changed names with their values or None."""
    match call.function:
        case "put":
            return (), [(call.arguments[0], call.arguments[1])]
        case "delete":
            name = call.arguments[0]
            if name not in names:
                return (0,), []
            return (1,), [(name, None)]
        case "cas":
            name, expected, value = call.arguments
            if names.get(name) != expected:
                return (False,), []
            return (True,), [(name, value)]
    conditions, puts = call.arguments
    if any(names.get(name) != expected for name, expected in conditions):
        return (False,), []
    return (True,), [(name, value) for name, value in puts if value is not None or name in names]
