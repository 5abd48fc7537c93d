"""The account of one run collects the records of all its processes, and leaves out what the trial allows."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator

from msgspec.structs import replace

from zactor.account.troubles import Trouble, merged, node_of
from zactor.account.witness import Deadlock, Life, Misaddressed, Record, Unexplained

ENTRIES_MAX = 10_000
"""The most pairs of a kind and an actor that are kept apart. A run may have any number of entities."""


class RunAccount:
    """The troubles of one run. `on_trouble` is called at once with each trouble that is certain and not allowed.

    `used` has the entries of `allow` that have allowed something. `created` has the names of all actors so far.
    """

    def __init__(self, allow: Collection[str] = (), on_trouble: Callable[[Trouble], None] | None = None) -> None:
        self._allow = frozenset(allow)
        self._on_trouble = on_trouble
        self._troubles: dict[tuple[str, str], Trouble] = {}  # by kind and actor
        self._misaddressed: dict[tuple[str, str], Trouble] = {}  # by kind and target
        self._deadlocks: dict[str, Trouble] = {}  # by run
        self._unread: list[tuple[Trouble, Callable[[], bool]]] = []
        self.created: set[str] = set()
        self._quitters: set[str] = set()
        self.used: set[str] = set()
        self.remarks: list[Trouble] = []

    def note(self, record: Record) -> None:
        """Take the record of a witness."""
        match record:
            case Unexplained(trouble):
                self.add(trouble)
            case Misaddressed(target, trouble):
                if target not in self.created or target in self._quitters:
                    _count(self._misaddressed, trouble)
            case Deadlock(trouble) if len(self._deadlocks) < ENTRIES_MAX:
                self._deadlocks[trouble.actor] = trouble
            case Life(actor, is_run=True):
                self._deadlocks.pop(actor, None)
            case Life(actor, has_quit=True):
                self._quitters.add(actor)
            case Life(actor):
                self.created.add(actor)
                self._quitters.discard(actor)

    def note_unread(self, trouble: Trouble, is_read: Callable[[], bool]) -> None:
        """Take an exception that counts unless its actor has read it by the end of the run."""
        if len(self._unread) >= ENTRIES_MAX:
            self._unread = [each for each in self._unread if not each[1]()][: ENTRIES_MAX // 2]
        self._unread.append((trouble, is_read))

    def add(self, trouble: Trouble) -> None:
        """Add a trouble, unless it is allowed."""
        if names := self._allow.intersection(trouble.allow):
            self.used |= names
            return
        if trouble.sort == "remark":
            self.remarks.append(trouble)
            return
        _count(self._troubles, trouble)
        if self._on_trouble is not None:
            self._on_trouble(trouble)

    def close(self) -> None:
        """Add what the end shows: unread errors, deadlocks, and dead letters for actors that never were or quit."""
        for trouble in self._deadlocks.values():
            self.add(trouble)
        self._deadlocks = {}
        unread = self._unread
        self._unread = []
        for trouble, is_read in unread:
            if not is_read():
                self.add(trouble)
        nodes = set(map(node_of, self.created))
        misaddressed = self._misaddressed
        self._misaddressed = {}
        for trouble in misaddressed.values():
            target = trouble.actor
            node = node_of(target)
            is_routed = not target.startswith(f"{node}/")  # the address of an entity, a shard or a node with copies
            if target in self._quitters:
                self.add(replace(trouble, detail=f"{target} has stopped by itself"))
            elif target not in self.created and not (is_routed and node in nodes):
                self.add(replace(trouble, detail=f"there is no actor {target} in this run"))

    def clear(self) -> None:
        """Forget the troubles so far."""
        self._troubles = {}

    def __iter__(self) -> Iterator[Trouble]:
        """Yield the troubles of each kind and each actor, in the order of their first examples."""
        return iter(self._troubles.values())

    def troubles(self) -> tuple[Trouble, ...]:
        """Return one trouble for each kind."""
        return merged(self)


def _count(troubles: dict[tuple[str, str], Trouble], trouble: Trouble) -> None:
    key = trouble.kind, trouble.actor
    if key not in troubles and len(troubles) >= ENTRIES_MAX:
        key = trouble.kind, ""
    first = troubles.get(key)
    if first is not None:
        troubles[key] = replace(first, count=first.count + trouble.count)
    elif len(troubles) < 2 * ENTRIES_MAX:
        troubles[key] = trouble
