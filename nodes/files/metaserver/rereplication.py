"""Re-replication: brings each chunk back to `copies` servers after servers have gone or `copies` has changed (GFS 4.3).

A sweep finds the chunks whose number of copies is wrong. A chunk with too few gets one more copy at a time, and the
namespace learns of each copy only when the new server has confirmed it. A chunk with too many loses the surplus, but
only while all of its copies are known to be good.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from ..operations import Chunk
from .actions import Action, Copy, RepairEvent, relocation
from .known_servers import KnownServers
from .namespace import Namespace
from .pending import PendingWork
from .sweeps import Sweep


class Rereplicator:
    """Corrects each chunk's number of copies, and begins the copies for heals and moves, too."""

    def __init__(self, namespace: Namespace, servers: KnownServers, pending: PendingWork) -> None:
        self._namespace = namespace
        self._servers = servers
        self._pending = pending
        self.sweep = Sweep(self.has_wrong_count, self._correct_count, self._begin_sweep, self._end_sweep)
        self._stuck_count = 0  # the copies that had no source or no target, since the sweep began
        self._logged: tuple[int, list[str]] | None = None  # that count and the gone servers in the last warning

    def has_wrong_count(self, chunk: Chunk) -> bool:
        """Return whether a chunk has more or fewer than `copies` servers that are not gone."""
        return len(self._servers.staying(chunk)) != self._namespace.superblock.copies

    def is_settled(self, chunk: Chunk, names: Sequence[str]) -> bool:
        """Return whether these servers are up and not known to lack the chunk, and the chunk is not being copied."""
        if any((name, chunk.chunk) in self._pending.copying for name in self._servers.by_name):
            return False
        return all(self._servers.is_up(name) and not self._pending.is_awaited(name, chunk.chunk) for name in names)

    # --- making a copy
    def copy(self, name: str, chunk: Chunk, now_ns: int, instead: str = "", because: str = "") -> list[Action]:
        """Note a copy of a chunk to the server `name` as in flight, and return its `Copy` action.

        Without a source, or while another request for that copy is in flight, plan another try and return []. `instead`
        is the server that the new copy is to replace, if any. `because` is the reason for the log.
        """
        pending = self._pending
        lacking = {name, instead} if pending.is_awaited(instead, chunk.chunk) else {name}
        sources = tuple([each for each in chunk.servers if each not in lacking and self._servers.is_up(each)])
        is_possible = sources or self._has_damaged_last_copy(name, chunk)
        if is_possible and not pending.is_in_flight(name, chunk.chunk):
            if not because:
                because = "it_should_be_there" if name in chunk.servers else "too_few_copies"
            copy = Copy(name, chunk, sources, instead, because)
            pending.begin_copy(copy)
            pending.cancel_heal(name, chunk.chunk)
            return [copy]
        if not sources:
            self._stuck_count += 1
        self.sweep.again(now_ns)
        if name in chunk.servers:
            pending.heal_later(name, chunk.chunk, now_ns)
        return []

    def _has_damaged_last_copy(self, name: str, chunk: Chunk) -> bool:
        """Return whether this server has the chunk's last copy, as damaged. A `Copy` lets the server read it again."""
        known = self._servers.by_name
        left = [each for each in chunk.servers if each in known and not known[each].is_gone]
        return left == [name] and chunk.chunk in known[name].damaged

    def servers_with(self, chunk: Chunk, name: str, instead: str, *, is_last: bool = False) -> tuple[str, ...]:
        """Return a chunk's new list of servers after a copy to `name`, or () if the chunk no longer needs that copy.

        If the new copy replaces that of the server `instead`, a planned heal of that server is cancelled. With
        `is_last` no listed server had the chunk, so the copy is needed even if the list is too long already.
        """
        pending = self._pending
        staying = self._servers.staying(chunk)
        still_missing = self._namespace.superblock.copies - len(staying) - 1
        is_replacing = still_missing < 0 if is_last else not self.has_wrong_count(chunk)
        if instead in chunk.servers and (pending.is_awaited(instead, chunk.chunk) or is_replacing):
            pending.cancel_heal(instead, chunk.chunk)
            return tuple([name if each == instead else each for each in chunk.servers])
        if still_missing < 0:
            return ()
        # A gone server may return. So the server stays in the list until the chunk has enough other copies.
        gone = [each for each in chunk.servers if each not in staying]
        return (*staying, name, *gone[:still_missing])

    # --- the sweep
    def _begin_sweep(self, _now_ns: int) -> None:
        self._stuck_count = 0

    def _correct_count(self, found: Chunk, now_ns: int) -> list[Action]:
        """Add a copy to a chunk that has too few, or remove the surplus of a chunk that has too many."""
        chunk = self._namespace.inodes.find_chunk(found.chunk)  # the chunk may have changed since the sweep's step
        if chunk is None or not self.has_wrong_count(chunk):
            return []
        staying = self._servers.staying(chunk)
        if len(staying) > self._namespace.superblock.copies:
            return self._trim(chunk, staying, now_ns)
        name = self._namespace.servers.place_copy(chunk.chunk, chunk.size, chunk.servers)
        if name is None or not self._servers.is_up(name):
            self._stuck_count += 1
            self.sweep.again(now_ns)
            return []
        return self.copy(name, chunk, now_ns)

    def _trim(self, chunk: Chunk, staying: list[str], now_ns: int) -> list[Action]:
        """Return the action that cuts a chunk with too many copies down to `copies` servers.

        Servers that are not leaving are preferred, then different zones, then the emptiest. While any copy is in doubt,
        plan another scan and return [].
        """
        # An unchecked server may have an empty folder. As the emptiest, it would displace a server that has the chunk.
        are_checked = all(self._servers.by_name[name].audit.is_checked for name in staying)
        if not are_checked or not self.is_settled(chunk, staying):
            self.sweep.again(now_ns)
            return []
        servers = self._namespace.servers
        left = [servers.table[servers.numbers[name]] for name in staying]
        kept: list[str] = []
        copies_by_zone: Counter[str] = Counter()
        while len(kept) < self._namespace.superblock.copies:
            best = min(left, key=lambda each: (each.is_leaving, copies_by_zone[each.zone], -each.room, each.name))
            left.remove(best)
            copies_by_zone[best.zone] += 1
            kept.append(best.name)
        return [relocation(chunk, tuple(name for name in chunk.servers if name in kept))]

    def _end_sweep(self, now_ns: int) -> list[Action]:
        """End a scan for wrong numbers of copies.

        If some chunks could not be copied, plan another scan, and warn unless the last warning said the same.
        """
        if not self._stuck_count:
            self._logged = None
            return []
        self.sweep.again(now_ns)
        gone = self._servers.gone()
        if self._logged == (self._stuck_count, gone):
            return []
        self._logged = (self._stuck_count, gone)
        fields = {
            "chunks": self._stuck_count,
            "lost": gone,
            "because": "there is no other server with free space, or no copy up",
        }
        return [RepairEvent("warning", "copies_missing", fields)]
