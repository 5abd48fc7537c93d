"""The health of a file system: which servers are lost, which lack chunks, and which chunks no server can give.

The namespace knows where chunks should be. Only the repair planner of the leader knows where they are, so `Health` is
its answer, and no query of the log. A server counts as checked when each of its buckets has had the right digest, or
was compared, since it was last found: until then its folder may be an empty or an older one.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal

import msgspec

from zactor.message import decoder, encode

from ..chunkserver.inventory import bucket_of
from ..messages import BUCKETS
from .namespace import Namespace

ASK_HEALTH = encode(("health",))
"""The body of the `Query` that is answered with `Health`. An older metadata server refuses it."""

NEARLY_USED = 0.9
"""The share of a capacity from which on there is a warning."""

EXAMINED_MAX = 1_000
"""Lacking chunks of one server whose other copies are counted: a few milliseconds."""

NAMED_MAX = 4

State = Literal["up", "checking", "incomplete", "away", "lost"]
"""`away`: it does not answer, and may be back soon. `lost`: it was stopped or is refused, or was away for long."""


class ServerHealth(msgspec.Struct, frozen=True):
    """A file server that is linked, or should have chunks. `lacking`: those that it is known not to have."""

    server: str
    state: State
    because: str = ""
    lacking: int = 0
    is_linked: bool = True

    @property
    def is_up(self) -> bool:
        """Whether it answers."""
        return self.state not in ("away", "lost")


class Health(msgspec.Struct, frozen=True):
    """Numbers of chunks: `out_of_reach` have no copy that can be read, `short` have too few. Both are lower bounds."""

    servers: tuple[ServerHealth, ...]
    out_of_reach: int
    short: int
    copies: int

    def warnings(self) -> dict[str, str]:
        """Return what is wrong, the worst first, by the names of early warnings."""
        found = {}
        if self.out_of_reach:
            found["data_out_of_reach"] = (
                f"{_chunks(self.out_of_reach)} no copy that can be read: "
                "start their servers, with the folders that they had; zactor fs fsck names the files"
            )
        if self.short:
            found["copies_missing"] = f"{_chunks(self.short)} fewer than {self.copies} copies"
        if down := [f"{each.server} ({each.because or 'no answer yet'})" for each in self.servers if not each.is_up]:
            found["servers_lost"] = f"out of service: {_some(down)}"
        if unchecked := [each.server for each in self.servers if each.state == "checking"]:
            found["servers_unchecked"] = f"not yet compared with what they should have: {_some(unchecked)}"
        if (linked := sum(each.is_linked for each in self.servers)) < self.copies:
            found["too_few_servers"] = (
                f"nothing can be put: {self.copies} copies need as many file servers, and there are {linked}; "
                "add some, or lower `copies`"
            )
        return found


decode_health = decoder(Health)


class Audit:
    """The findings about one server since it was last found."""

    def __init__(self) -> None:
        self._unchecked = set(range(BUCKETS))
        self._lacking: dict[int, dict[int, None]] = {}  # by bucket
        self._puts: set[int] = set()

    def begin(self, puts: Iterable[int]) -> None:
        """Doubt all buckets. `puts`: for a folder that is behind, the inodes of puts that may have written to it."""
        self._unchecked, self._puts = set(range(BUCKETS)), set(puts)

    @property
    def is_checked(self) -> bool:
        """Whether all that the server lacks is known."""
        return not self._unchecked

    @property
    def count(self) -> int:
        """The number of chunks that it is known to lack."""
        return sum(map(len, self._lacking.values()))

    def lacks(self, chunk: int) -> bool:
        """Return whether it is known to lack a chunk."""
        return chunk in self._lacking.get(bucket_of(chunk), ())

    def has(self, chunk: int) -> bool:
        """Return whether it is known to have a chunk that it should have."""
        return bucket_of(chunk) not in self._unchecked and not self.lacks(chunk)

    def lacking(self) -> Iterator[int]:
        """Yield the chunks that it is known to lack."""
        return itertools.chain.from_iterable(self._lacking.values())

    def on_digests(self, held: Sequence[int], expected: Sequence[int], puts: Mapping[int, object]) -> list[int]:
        """Note the digests of a survey. Return the chunks that turn out to be there after all."""
        self._puts = {inode for inode in self._puts if inode in puts}  # their chunks are missed after the commit
        right = [bucket for bucket in {*self._unchecked, *self._lacking} if held[bucket] == expected[bucket]]
        self.on_compared(right)
        return [chunk for bucket in right for chunk in self._lacking.pop(bucket, ())]

    @property
    def is_waiting(self) -> bool:
        """Whether puts are in flight whose chunks the server may have lost."""
        return bool(self._puts)

    def on_compared(self, buckets: Iterable[int]) -> None:
        """Note that all that these buckets lack is known."""
        if not self._puts:
            self._unchecked.difference_update(buckets)

    def add(self, chunk: int) -> None:
        """Note that the server lacks a chunk."""
        self._lacking.setdefault(bucket_of(chunk), {})[chunk] = None

    def discard(self, chunk: int) -> None:
        """Note that the server has a chunk, or need not have it."""
        if self._lacking:
            self._lacking.get(bucket_of(chunk), {}).pop(chunk, None)


def health_of(namespace: Namespace, servers: Sequence[ServerHealth], audits: Mapping[str, Audit]) -> Health:
    """Count the chunks that these servers cannot give. The cost does not grow with the number of files."""
    table, up = namespace.servers, {each.server for each in servers if each.is_up}
    counts = [0, 0]  # out of reach, short

    def note(readable: int, chunks: int) -> None:
        if readable < namespace.copies:
            counts[readable > 0] += chunks

    for numbers, chunks in table.placements.items():
        note(len(up.intersection(table.names(numbers))), chunks)
    examined = {chunk for name in up for chunk in itertools.islice(audits[name].lacking(), EXAMINED_MAX)}
    for chunk in filter(None, map(namespace.find_chunk, examined)):
        there = up.intersection(chunk.servers)
        note(len(there), -1)
        note(sum(not audits[name].lacks(chunk.chunk) for name in there), 1)
    return Health(tuple(servers), counts[0], counts[1], namespace.copies)


def _chunks(number: int) -> str:
    return "1 chunk has" if number == 1 else f"{'at least ' * (number >= EXAMINED_MAX)}{number} chunks have"


def _some(names: Sequence[str]) -> str:
    return ", ".join([*names[:NAMED_MAX], *([f"{len(names) - NAMED_MAX} more"] if names[NAMED_MAX:] else [])])
