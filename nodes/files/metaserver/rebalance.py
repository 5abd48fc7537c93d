"""File servers as places for copies: how full each is, and whether a copy would lie better on another one.

The repair planner uses this, and notes here what it moves. A server reports every few seconds how much it holds; what
came and went since then is counted here, so that nothing is moved twice for the same reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from .namespace import Namespace
from .placement import UNEQUAL, Move, Site, Sites, footprint

REST_NS = 15 * 10**9
"""How long no copy is moved to a server where one could not be made."""

AGAIN_NS = 600 * 10**9
"""The time between two attempts to fill servers equally when nothing could be moved: zones may prevent it."""


class Balance:
    """Finds better places for copies. Call `refresh` before the other methods."""

    def __init__(self, namespace: Namespace) -> None:
        self.going: set[str] = set()
        """Servers that `up` takes away: while they are leaving, their zone is no reason to stay."""
        self._namespace = namespace
        self._sites = Sites()
        self._up: Collection[str] = ()
        self._moved: Counter[str] = Counter()  # bytes that came to a server since it reported, less those that went
        self._rests_until_ns: dict[str, int] = {}
        self._layout: list[tuple[str, bool, bool]] = []
        self._taking: set[tuple[str, int]] = set()  # servers, and the sizes of chunks that they take
        self._together_count = namespace.servers.together_count
        self._unequal_ns: int | None = None  # since when servers are; in the future: try no sooner

    def refresh(self, up: Collection[str], coming: Mapping[str, int], now_ns: int) -> None:
        """Note which servers are there, and how full each will be with the bytes in flight to it."""
        servers, self._up = self._namespace.servers, up
        sites = []
        for number, server in enumerate(servers.table):
            name, more = server.name, coming.get(server.name, 0)
            is_open = server.is_up and name in up and self._rests_until_ns.get(name, 0) <= now_ns
            used = server.used + self._moved[name] + more
            free = servers.free(number) - max(0, more) if is_open else 0
            is_going = server.is_leaving and name in self.going
            sites.append(Site(name, server.zone, server.capacity, used, free, server.is_leaving, is_going))
        self._sites = Sites(sites)

    # --- what to do
    def better(self, servers: Sequence[str], size: int, *, is_even: bool = True) -> Move | None:
        """The best move of a copy of a chunk that is on these servers; see `Sites.better`."""
        return self._sites.better(servers, size, is_even=is_even)

    def is_leaving(self, name: str) -> bool:
        """Return whether a server gets nothing new."""
        return name in self._sites.named and self._sites.named[name].is_leaving

    def is_changed(self) -> bool:
        """Whether copies may have better places than at the last call: servers came, went, leave, or take again."""
        before, took = self._layout, self._taking
        sizes = (1, footprint(self._namespace.chunk_size))
        self._taking = {(name, size) for name, site in self._sites.named.items() for size in sizes if site.free >= size}
        self._layout = [(server.zone, server.is_up, server.is_leaving) for server in self._namespace.servers.table]
        if self._layout != before:
            self._unequal_ns = None
        elif self._taking <= took:
            return False
        return len({zone for zone, _, _ in self._layout}) > 1 or any(is_leaving for _, _, is_leaving in self._layout)

    def has_new_together(self) -> bool:
        """Whether copies were put into one zone since the last call: a client may have failed to reach another."""
        before, self._together_count = self._together_count, self._namespace.servers.together_count
        return before != self._together_count

    def is_unfinished(self) -> bool:
        """Whether copies will be in the wrong place that no file has yet, or a server that is leaving has any."""
        servers = self._namespace.servers
        places = {place.servers for put in self._namespace.writes.puts.values() for place in put.places.values()}
        return any(self.better(servers.names(place), 0) for place in places) or any(
            server.is_leaving and load.chunks for server, load in zip(servers.table, servers.loads, strict=True)
        )

    def is_unequal(self, for_ns: int, now_ns: int) -> bool:
        """Whether some servers are clearly fuller than others, and were for so long: puts and removals pass."""
        if self._sites.inequality(self._up) < UNEQUAL:
            self._unequal_ns = None
            return False
        self._unequal_ns = now_ns if self._unequal_ns is None else self._unequal_ns
        return now_ns - self._unequal_ns >= for_ns

    # --- what was done
    def on_reported(self, name: str) -> None:
        """Note that a server has reported how much it holds."""
        self._moved[name] = 0

    def on_relocated(self, size: int, was: Collection[str], servers: Collection[str]) -> None:
        """Note that a chunk is on other servers now."""
        for name in {*was} ^ {*servers}:
            self._moved[name] += size if name in servers else -size

    def on_failed(self, name: str, now_ns: int) -> None:
        """Note that a copy could not be made on a server."""
        self._rests_until_ns[name] = now_ns + REST_NS

    def on_tried(self, *, has_moved: bool, now_ns: int) -> None:
        """Note that all copies on full servers were checked."""
        can_be_soon = has_moved or any(until_ns > now_ns for until_ns in self._rests_until_ns.values())
        self._unequal_ns = None if can_be_soon else now_ns + AGAIN_NS
