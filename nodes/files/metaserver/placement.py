"""Chooses the file servers for a new chunk (`choose`), and finds a better server for an existing copy (`Sites`).

The copies of a chunk should not fail together, and servers should fill evenly (GFS 4.2, 4.3). So a new chunk goes to
different zones first, and within that rule to random servers, in proportion to their free space.

Every replica of the namespace must choose the same servers. So the randomness comes from the chunk's id (`lot_of`), and
`choose` computes with integers alone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import msgspec

from ..chunks import CHECKSUM_SIZE, block_count
from ..messages import SMALL_SIZE_MAX, inode_of

TAIL_SIZE = 64
"""The most bytes that a chunk needs on a disk beside content and checksums: a footer's tail, or a record's head."""

NEIGHBOURS = 64
"""How many consecutive inodes send their small chunks to the same servers."""

UNEQUAL = 0.10
"""Rebalancing begins when the used shares of two servers' capacities differ by this much."""

EQUAL = 0.05
"""Rebalancing moves nothing between servers whose used shares differ by less than this.

The gap to `UNEQUAL` keeps everyday puts and removals from starting moves again and again.
"""


class ServerCandidate(msgspec.Struct, frozen=True):
    """A file server that may be chosen for a chunk: its number, its zone, and its free bytes."""

    number: int
    zone: str
    free: int


def footprint(size: int) -> int:
    """Return the most bytes that a chunk of `size` bytes takes on a disk, with checksums and footer."""
    return size + CHECKSUM_SIZE * block_count(size) + TAIL_SIZE


def lot_of(chunk: int, room: int) -> int:
    """Return the seed for the random choice of a chunk's servers. `room` is the chunk's `footprint`.

    Small chunks of neighbouring inodes share a seed. So small files that are put together share servers, and a sync.
    """
    return chunk if room > footprint(SMALL_SIZE_MAX) else inode_of(chunk) // NEIGHBOURS


def choose(
    candidates: Sequence[ServerCandidate], count: int, lot: int, used_zones: Sequence[str] = ()
) -> tuple[int, ...]:
    """Return the numbers of `count` different candidates, or of all if there are fewer. `lot` seeds the choice.

    Each is drawn from the zones with the fewest copies so far. `used_zones` has the zone of each existing copy.
    """
    copies = {candidate.zone: 0 for candidate in candidates}
    for zone in used_zones:
        copies[zone] = copies.get(zone, 0) + 1
    left = list(candidates)
    chosen: list[int] = []
    while left and len(chosen) < count:
        fewest = min(copies[candidate.zone] for candidate in left)
        fitting = [candidate for candidate in left if copies[candidate.zone] == fewest]
        taken = _draw(fitting, _mixed(lot, len(used_zones) + len(chosen)))
        copies[taken.zone] += 1
        left.remove(taken)
        chosen.append(taken.number)
    return tuple(chosen)


class Site(msgspec.Struct, frozen=True):
    """A file server as a source or target of moves, at one moment. `free` is 0 if the server takes no copies."""

    name: str
    zone: str
    capacity: int
    used: int
    free: int
    is_leaving: bool = False  # the server is being drained
    is_going: bool = False  # `up` removes the server, so a drain moves its copies even into a zone with another copy

    def share(self, more: int = 0) -> float:
        """Return the used fraction of the server's capacity, if the server had `more` bytes in addition."""
        return (self.used + more) / max(1, self.capacity)


class Move(msgspec.Struct, frozen=True):
    """A proposal to move a copy from the server `source` to `target`. `because` is the reason for the log."""

    source: str
    target: str
    because: str


class _Option(msgspec.Struct, frozen=True):
    """A possible move of a copy, and its gains."""

    source: Site
    target: Site
    more_zones: int  # how the number of zones with a copy changes: -1, 0 or 1
    relief: float  # how much fuller the source still is than the target after the move

    def rank(self) -> tuple[bool, int, float]:
        """Return a key by which the best move is the greatest."""
        return self.source.is_leaving, self.more_zones, self.relief


class Sites:
    """All file servers at one moment, prepared for finding a better server for any copy."""

    def __init__(self, sites: Iterable[Site] = ()) -> None:
        self.named = {site.name: site for site in sites}
        self._open: dict[str, list[Site]] = {}  # the servers that take copies, by zone, the emptiest first
        for site in sorted(self.named.values(), key=Site.share):
            if site.free:
                self._open.setdefault(site.zone, []).append(site)
        self._least = min((sites[0].share() for sites in self._open.values()), default=1.0)

    def better(self, names: Collection[str], size: int, *, is_even: bool = True) -> Move | None:
        """Return the best move for a chunk that is on the servers `names`, or None if no move is useful and possible.

        A move off a leaving server comes first, and then a move to a zone without a copy. A move from a full server to
        an emptier server comes last, and only if `is_even` is False. No move puts two copies into the same zone, unless
        the source `is_going` and there is no other place.
        """
        copies = [self.named[name] for name in names]
        if not self._is_amiss(copies) and (is_even or max(map(Site.share, copies)) - self._least < EQUAL):
            return None  # the usual case, which needs no search
        targets = self._targets(names, footprint(size))
        options = []
        for source in copies:
            zones = {other.zone for other in copies if other is not source}
            for target in targets:
                more_zones = len(zones | {target.zone}) - len(zones | {source.zone})
                if more_zones >= 0 or source.is_going:
                    options.append(_Option(source, target, more_zones, source.share(-size) - target.share(size)))
        if not options:
            return None
        best = max(options, key=_Option.rank)
        if best.source.is_leaving:
            return Move(best.source.name, best.target.name, "server_is_leaving")
        if best.more_zones:
            return Move(best.source.name, best.target.name, "copies_lay_together")
        if is_even or best.relief < 0 or best.source.share() - best.target.share() < EQUAL:
            return None
        return Move(best.source.name, best.target.name, "server_was_fuller")

    def _targets(self, names: Collection[str], room: int) -> list[Site]:
        """Return, for each zone, the emptiest server that has `room` free bytes and is not among `names`."""
        targets = []
        for sites in self._open.values():
            for site in sites:
                if site.free >= room and site.name not in names:
                    targets.append(site)
                    break
        return targets

    def _is_amiss(self, copies: Sequence[Site]) -> bool:
        """Return whether a copy is on a leaving server, or two copies share a zone while an open zone has none."""
        zones = {copy.zone for copy in copies}
        return any(copy.is_leaving for copy in copies) or (len(zones) < len(copies) and not self._open.keys() <= zones)

    def inequality(self, names: Collection[str]) -> float:
        """Return the used share of the fullest of these servers minus that of the emptiest, without leaving servers."""
        shares = [site.share() for site in self.named.values() if site.name in names and not site.is_leaving]
        return max(shares, default=0.0) - min(shares, default=0.0)


def fits(free: Sequence[int], size: int, copies: int) -> bool:
    """Return whether `copies` copies of `size` bytes fit on servers with these amounts of free space.

    No server takes two copies of a byte, so a server's space beyond `size` does not help.
    """
    return len(free) >= copies and sum(min(room, size) for room in free) >= copies * size


def _draw(candidates: Sequence[ServerCandidate], lot: int) -> ServerCandidate:
    """Draw a candidate in proportion to its free space, by 64 random bits. Small changes of space rarely matter."""
    lot = lot * sum(candidate.free + 1 for candidate in candidates) >> 64
    for candidate in candidates:
        lot -= candidate.free + 1
        if lot < 0:
            return candidate
    raise AssertionError("the random number must be below the sum of the weights")


def _mixed(lot: int, turn: int) -> int:
    """Return 64 pseudo-random bits for draw number `turn` of a seed: the finalizer of splitmix64."""
    mixed = (lot + (turn + 1) * 0x9E3779B97F4A7C15) & 0xFFFFFFFFFFFFFFFF
    mixed = ((mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9) & 0xFFFFFFFFFFFFFFFF
    mixed = ((mixed ^ mixed >> 27) * 0x94D049BB133111EB) & 0xFFFFFFFFFFFFFFFF
    return mixed ^ mixed >> 31
