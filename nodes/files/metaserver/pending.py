"""The repair planner's unfinished work: copies and drops in flight, and the heals that wait for a slot.

A *heal* is a copy to a server that the namespace lists for a chunk, but that lacks the chunk or has a damaged copy.

Requests to a file server can overtake each other. A drop that crosses a copy of the same chunk on the same server could
delete the new copy, which the namespace then counts. So at most one of the two is in flight for each server and chunk.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping
from typing import TypeAlias

from ..messages import PAGE_SIZE_MAX, SMALL_SIZE_MAX
from .actions import Action, Copy, Drop, PutAside, RepairEvent
from .sweeps import RETRY_NS

CopyKey: TypeAlias = tuple[str, int]
"""The name of a server, and the id of a chunk."""

SLOT_SIZE = 1 << 20
SMALL_PER_SLOT = 128
"""A large chunk takes a whole slot for copies. Small chunks share one, up to so many bytes and so many chunks."""


class PendingWork:
    """Remembers the planner's requests to file servers until they end, and the heals that have not begun."""

    def __init__(self) -> None:
        self._copying: dict[CopyKey, Copy] = {}  # from the request until the namespace knows of the copy
        self.copying: Mapping[CopyKey, Copy] = self._copying  # the same dictionary, for other classes to read
        self.load = 0  # of those copies, where `SLOT_SIZE` is one slot
        self.coming: Counter[str] = Counter()  # by server: the bytes that those copies bring, less those they replace
        self._dropping: set[CopyKey] = set()  # drops and quarantines, from the request until its end
        self.heals: OrderedDict[CopyKey, None] = OrderedDict()  # these wait only for a slot
        self._postponed: OrderedDict[CopyKey, int] = OrderedDict()  # heals that could not be done, and when to retry

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self._dropping.isdisjoint(self._copying), "no server copies and drops the same chunk at once"
        assert self.heals.keys().isdisjoint(self._postponed), "a heal waits either for a slot or for its time"

    def is_in_flight(self, name: str, chunk: int) -> bool:
        """Return whether a chunk is being copied to this server, or is being dropped or quarantined there."""
        return (name, chunk) in self.copying or (name, chunk) in self._dropping

    def is_awaited(self, name: str, chunk: int) -> bool:
        """Return whether a server waits for a copy of a chunk: a heal is planned, or a copy is in flight."""
        key = (name, chunk)
        return key in self.heals or key in self._postponed or key in self.copying

    # --- copies
    def begin_copy(self, copy: Copy) -> None:
        """Note a copy as in flight, which protects it from drops. The caller has checked `is_in_flight`."""
        self._copying[copy.server, copy.chunk.chunk] = copy
        self._count(copy, 1)

    def end_copy(self, name: str, chunk: int) -> None:
        """Note that a copy has failed, is not needed, or is known to the namespace now."""
        if (name, chunk) in self._copying:
            self._count(self._copying.pop((name, chunk)), -1)

    def _count(self, copy: Copy, sign: int) -> None:
        size = copy.chunk.size
        self.load += sign * (SLOT_SIZE if size > SMALL_SIZE_MAX else max(size, SLOT_SIZE // SMALL_PER_SLOT))
        self.coming[copy.server] += sign * size
        self.coming[copy.instead] -= sign * size

    # --- heals
    def heal(self, name: str, chunk: int) -> bool:
        """Plan a copy of a chunk to a server that lacks the chunk. Return False if such a copy is awaited already."""
        if self.is_awaited(name, chunk):
            return False
        self.heals[name, chunk] = None
        return True

    def next_heal(self) -> CopyKey:
        """Remove the oldest waiting heal, and return it."""
        key, _ = self.heals.popitem(last=False)
        return key

    def heal_later(self, name: str, chunk: int, now_ns: int) -> None:
        """Postpone a heal by `RETRY_NS`."""
        self.heals.pop((name, chunk), None)
        self._postponed[name, chunk] = now_ns + RETRY_NS

    def cancel_heal(self, name: str, chunk: int) -> None:
        """Forget a heal that is waiting or postponed, if there is one."""
        self.heals.pop((name, chunk), None)
        self._postponed.pop((name, chunk), None)

    def tick(self, now_ns: int) -> None:
        """Queue the postponed heals again whose time has come."""
        while self._postponed and next(iter(self._postponed.values())) <= now_ns:
            key, _ = self._postponed.popitem(last=False)
            self.heals[key] = None

    # --- drops
    def drop(self, name: str, chunks: Iterable[int], because: str) -> list[Action]:
        """Mark chunks as being deleted on a server, and return the actions that delete them and log `because`.

        A chunk with a request in flight is left out. The usual reason, "freed", is not logged.
        """
        dropped = self._begin_drop(name, chunks)
        actions: list[Action] = []
        for start in range(0, len(dropped), PAGE_SIZE_MAX):
            actions.append(Drop(name, tuple(dropped[start : start + PAGE_SIZE_MAX])))
        if dropped and because != "freed":
            fields = {"server": name, "count": len(dropped), "because": because}
            actions.append(RepairEvent("info", "chunks_dropped", fields))
        return actions

    def quarantine(self, name: str, chunks: Iterable[int], event: str, because: str) -> list[Action]:
        """Mark chunks as being removed on a server. Return the actions that quarantine them and log the error `event`.

        A chunk with a request in flight is left out.
        """
        moved = self._begin_drop(name, chunks)
        if not moved:
            return []
        fields = {"server": name, "chunk": f"{moved[0]:016x}", "count": len(moved), "because": because}
        return [PutAside(name, tuple(moved)), RepairEvent("error", event, fields)]

    def _begin_drop(self, name: str, chunks: Iterable[int]) -> list[int]:
        """Mark chunks as being dropped, and return them. Chunks with a request in flight are left out.

        A copy that the namespace does not know of yet looks like garbage, but must stay (rule 1 in `repair.py`).
        """
        idle = [chunk for chunk in chunks if not self.is_in_flight(name, chunk)]
        self._dropping.update([(name, chunk) for chunk in idle])
        return idle

    def end_drop(self, name: str, chunks: Iterable[int]) -> None:
        """Note that a drop or a quarantine has ended. A heal that had to wait for that may begin at once."""
        for chunk in chunks:
            key = (name, chunk)
            self._dropping.discard(key)
            if self._postponed.pop(key, None) is not None:
                self.heals[key] = None
