"""Rebalancing: moves copies off leaving servers, into zones without a copy, and from full to emptier servers (GFS 4.3).

A move is a copy to the new server, followed by a `Relocate`, which frees the old copy. So a move never lowers the
number of copies. Two sweeps find the moves. `misplaced` serves drains and zones, at full speed. `unequal` evens out
the servers, and is limited to `balance_rate`, so that clients keep most of the bandwidth.

A server reports its used space only every few seconds. Moves that trusted those numbers would overshoot. So `Balance`
adds the bytes that have moved since the report, and the bytes in flight.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import partial

from ..messages import SMALL_SIZE_MAX
from ..operations import Chunk
from .actions import Action, RepairSettings
from .known_servers import KnownServers
from .namespace import Namespace
from .pending import PendingWork
from .placement import UNEQUAL, Move, Site, Sites, footprint
from .rereplication import Rereplicator
from .sweeps import Sweep

REST_NS = 15 * 10**9
"""How long a server is no target of moves after a copy to that server has failed."""

AGAIN_NS = 600 * 10**9
"""The pause before the next attempt to even out the servers, after an attempt that could move nothing due to zones."""


class Rebalancer:
    """Scans all chunks, and moves copies: off leaving servers and into other zones, or from full to emptier servers."""

    def __init__(
        self,
        namespace: Namespace,
        servers: KnownServers,
        pending: PendingWork,
        rereplicator: Rereplicator,
        settings: RepairSettings,
    ) -> None:
        self._namespace = namespace
        self._servers = servers
        self._pending = pending
        self._rereplicator = rereplicator
        self._settings = settings
        self.balance = Balance(namespace)
        self.misplaced = Sweep(self.better, self._move, self._begin_misplaced, lambda _now_ns: [])
        self.unequal = Sweep(
            partial(self.better, is_even=False), self._even_out, self._begin_unequal, self._end_unequal
        )
        self._has_evened = False  # the running sweep of `unequal` has begun a move

    def tick(self, now_ns: int) -> None:
        """Plan a scan for copies to move if the servers have changed, or were unequally full for `repair_after`."""
        self.misplaced.tick(now_ns)
        self.refresh(now_ns)
        if self.balance.note_layout():
            self.misplaced.is_due = True
        if self.balance.note_together():
            self.misplaced.again(now_ns)
        is_unequal = self.balance.note_inequality(self._settings.repair_after_ns, now_ns)
        if is_unequal and self._settings.balance_rate:
            self.unequal.is_due = self.unequal.cursor is None

    def refresh(self, now_ns: int) -> None:
        """Update `balance` with the servers that are up, and with the bytes of the copies in flight."""
        self.balance.refresh({*self._servers.up()}, self._pending.coming, now_ns)

    def better(self, chunk: Chunk, *, is_even: bool = True) -> Move | None:
        """Return the best move for a copy of a chunk, or None. With `is_even`, the fullness of servers is no reason."""
        if self._rereplicator.has_wrong_count(chunk):
            return None  # the right number of copies comes first
        return self.balance.better(self._servers.staying(chunk), chunk.size, is_even=is_even)

    def _move(self, found: Chunk, now_ns: int, *, is_even: bool = True) -> list[Action]:
        """Begin the best move for a chunk, if a move is still useful and all present copies are good."""
        self.refresh(now_ns)
        chunk = self._namespace.inodes.find_chunk(found.chunk)  # the chunk may have changed since the sweep's step
        move = None if chunk is None else self.better(chunk, is_even=is_even)
        if chunk is None or move is None:
            return []
        if not self._rereplicator.is_settled(chunk, chunk.servers):
            self.misplaced.again(now_ns)
            return []
        return self._rereplicator.copy(move.target, chunk, now_ns, move.source, move.because)

    def _begin_misplaced(self, now_ns: int) -> None:
        if self.balance.is_unfinished():
            self.misplaced.again(now_ns)

    # --- evening out
    def _begin_unequal(self, _now_ns: int) -> None:
        self._has_evened = False

    def _even_out(self, found: Chunk, now_ns: int) -> list[Action]:
        """Move a chunk to an emptier server, and delay the next such move so that moves keep to `balance_rate`."""
        actions = self._move(found, now_ns, is_even=False)
        if actions:
            size = max(found.size, SMALL_SIZE_MAX)  # even a tiny chunk costs a sync
            cost_ns = size * 10**9 // self._settings.balance_rate
            # Ticks may be `survey_every` apart. The unused budget of that interval may be spent now.
            self.unequal.pause_ns = max(self.unequal.pause_ns, now_ns - self._settings.survey_every_ns) + cost_ns
            self._has_evened = True
        return actions

    def _end_unequal(self, now_ns: int) -> list[Action]:
        self.unequal.is_due = False  # the next `tick` sees whether the servers are still unequally full
        self.balance.on_tried(has_moved=self._has_evened, now_ns=now_ns)
        return []


class Balance:
    """An estimate of how full each file server is, and of when to scan for copies to move. Call `refresh` first."""

    def __init__(self, namespace: Namespace) -> None:
        self.going: set[str] = set()
        """The servers that `zactor up` removes. While leaving, they give up a copy even to a zone that has another."""
        self._namespace = namespace
        self._sites = Sites()
        self._up: Collection[str] = ()
        self._moved: Counter[str] = Counter()  # by server: the bytes that came since its report, minus those that went
        self._rests_until_ns: dict[str, int] = {}
        self._layout: list[tuple[str, bool, bool]] = []  # zone, `is_up` and `is_leaving` of each server
        self._taking: set[tuple[str, int]] = set()  # servers with space for a tiny chunk, and for a full chunk
        self._together_count = namespace.servers.together_count
        self._unequal_ns: int | None = None  # since when the servers are unequal; a future time postpones the sweep

    def refresh(self, up: Collection[str], coming: Mapping[str, int], now_ns: int) -> None:
        """Estimate each server's space. `coming` has the bytes in flight to a server, negative if they leave."""
        servers = self._namespace.servers
        self._up = up
        sites = []
        for number, server in enumerate(servers.table):
            name = server.name
            more = coming.get(name, 0)
            is_open = server.is_up and name in up and self._rests_until_ns.get(name, 0) <= now_ns
            used = server.used + self._moved[name] + more
            free = servers.free(number) - max(0, more) if is_open else 0
            is_going = name in self.going
            sites.append(Site(name, server.zone, server.capacity, used, free, server.is_leaving, is_going))
        self._sites = Sites(sites)

    # --- what to move, and when
    def better(self, servers: Sequence[str], size: int, *, is_even: bool = True) -> Move | None:
        """Return the best move for a chunk of `size` bytes on these servers, or None. `Sites.better` has the rules."""
        return self._sites.better(servers, size, is_even=is_even)

    def is_leaving(self, name: str) -> bool:
        """Return whether a server was being drained at the last `refresh`."""
        return name in self._sites.named and self._sites.named[name].is_leaving

    def note_layout(self) -> bool:
        """Remember the servers. Return whether new moves for zones or drains may be possible since the last call.

        That is so if a server has come, gone, begun to leave, or got free space again, and there are several zones or
        a leaving server.
        """
        table = self._namespace.servers.table
        old_layout = self._layout
        old_taking = self._taking
        sizes = (1, footprint(self._namespace.superblock.chunk_size))
        self._taking = {(name, size) for name, site in self._sites.named.items() for size in sizes if site.free >= size}
        self._layout = [(server.zone, server.is_up, server.is_leaving) for server in table]
        if self._layout != old_layout:
            self._unequal_ns = None
        elif self._taking <= old_taking:
            return False
        return len({server.zone for server in table}) > 1 or any(server.is_leaving for server in table)

    def note_together(self) -> bool:
        """Count the commits with two copies in a zone, and none in another. Return whether there are new ones."""
        before = self._together_count
        self._together_count = self._namespace.servers.together_count
        return before != self._together_count

    def is_unfinished(self) -> bool:
        """Return whether to scan for moves again: an open put has a misplaced chunk, or a leaving server has chunks."""
        servers = self._namespace.servers
        chains = {place.servers for put in self._namespace.writes.puts.values() for place in put.places.values()}
        if any(self.better(servers.names(chain), 0) for chain in chains):
            return True
        return any(server.is_leaving and load.chunks for server, load in zip(servers.table, servers.loads, strict=True))

    def note_inequality(self, for_ns: int, now_ns: int) -> bool:
        """Return whether the servers' used shares have differed by `UNEQUAL` or more for `for_ns`.

        The time counts from the first call that finds the difference, and begins again when a call finds none.
        """
        if self._sites.inequality(self._up) < UNEQUAL:
            self._unequal_ns = None
            return False
        if self._unequal_ns is None:
            self._unequal_ns = now_ns
        return now_ns - self._unequal_ns >= for_ns

    # --- what has happened
    def on_reported(self, name: str) -> None:
        """Note that the namespace has a new report of a server's used space, which includes the earlier moves."""
        self._moved[name] = 0

    def on_relocated(self, size: int, was: Collection[str], servers: Collection[str]) -> None:
        """Note that a chunk of `size` bytes has moved from the servers `was` to `servers`."""
        for name in {*was} ^ {*servers}:
            self._moved[name] += size if name in servers else -size

    def on_failed(self, name: str, now_ns: int) -> None:
        """Note that a copy to a server has failed, so that the server is no target for `REST_NS`."""
        self._rests_until_ns[name] = now_ns + REST_NS

    def on_tried(self, *, has_moved: bool, now_ns: int) -> None:
        """Note the end of a scan that moves chunks to emptier servers.

        If nothing moved, and no server is left out after a failure, wait `AGAIN_NS` longer.
        """
        can_be_soon = has_moved or any(until_ns > now_ns for until_ns in self._rests_until_ns.values())
        self._unequal_ns = None if can_be_soon else now_ns + AGAIN_NS
