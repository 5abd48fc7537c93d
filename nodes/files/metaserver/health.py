"""The health of a file system: which servers are lost, which servers lack chunks, and how many chunks cannot be read.

The namespace knows only where chunks should be. Where the chunks really are is known to the leader's repair planner
alone. So only the leader answers `ASK_HEALTH`, and the answer does not come from the log.

A server that returns after a loss may have an empty or an older folder. So the server counts as *checked* only when
each bucket has had the right digest, or was compared, since that return (`ServerAudit`).
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal

import msgspec

from zactor.message import decoder, encode

from ..messages import BUCKETS, bucket_of
from .namespace import Namespace

ASK_HEALTH = encode(("health",))
"""The body of the `Query` whose answer is `Health`."""

NEARLY_USED = 0.9
"""The used fraction of a server's capacity from which on the server warns."""

EXAMINED_MAX = 1_000
"""The most lacking chunks of a server whose other copies `health_of` counts, in a few milliseconds."""

NAMED_MAX = 4
"""The most servers that a warning names."""

State = Literal["up", "checking", "incomplete", "away", "lost"]
"""The state of a file server for clients and operators.

`up`: the server is checked, and lacks nothing. `checking`: not all buckets are checked yet. `incomplete`: the server
lacks chunks. `away`: the server does not answer, but may be back soon. `lost`: the server is stopped, refused or no
longer linked, or has been away for long.
"""


class ServerHealth(msgspec.Struct, frozen=True):
    """The state of a file server. `because` says why a server is down. `lacking` counts its known missing chunks."""

    server: str
    state: State
    because: str = ""
    lacking: int = 0
    is_linked: bool = True

    @property
    def is_up(self) -> bool:
        """Whether the server is in service, even if it is unchecked or lacks chunks."""
        return self.state not in ("away", "lost")


class Health(msgspec.Struct, frozen=True):
    """The states of the file servers, and lower bounds for the chunks that lack copies.

    `out_of_reach` counts the chunks without any readable copy, and `short` the other chunks with fewer than `copies`.
    """

    servers: tuple[ServerHealth, ...]
    out_of_reach: int
    short: int
    copies: int

    def warnings(self) -> dict[str, str]:
        """Return a text for each problem, the worst first, keyed by the name of the early warning."""
        found = {}
        if self.out_of_reach:
            found["data_out_of_reach"] = (
                f"{_chunks(self.out_of_reach)} no copy that can be read: "
                "start their servers, with the folders that they had; zactor fs fsck names the files"
            )
        if self.short:
            found["copies_missing"] = f"{_chunks(self.short)} fewer than {self.copies} copies"
        down = [f"{each.server} ({each.because or 'no answer yet'})" for each in self.servers if not each.is_up]
        if down:
            found["servers_lost"] = f"out of service: {_some(down)}"
        unchecked = [each.server for each in self.servers if each.state == "checking"]
        if unchecked:
            found["servers_unchecked"] = f"not yet compared with what they should have: {_some(unchecked)}"
        linked = len([each for each in self.servers if each.is_linked])
        if linked < self.copies:
            found["too_few_servers"] = (
                f"nothing can be put: {self.copies} copies need as many file servers, and there are {linked}; "
                "add some, or lower `copies`"
            )
        return found


decode_health = decoder(Health)


class ServerAudit:
    """The knowledge of which chunks a file server lacks, and of which buckets are checked since the server's return."""

    def __init__(self) -> None:
        self._unchecked = set(range(BUCKETS))
        self._lacking: dict[int, dict[int, None]] = {}  # the ids of chunks, by bucket
        self._puts: set[int] = set()  # see `is_waiting`

    def begin(self, puts: Iterable[int]) -> None:
        """Begin to check anew which chunks the server lacks: mark all buckets as unchecked.

        If the server's folder was lost or is older, `puts` has the inodes of the open puts that may have written there.
        """
        self._unchecked = set(range(BUCKETS))
        self._puts = set(puts)

    @property
    def is_checked(self) -> bool:
        """Whether all buckets are checked, so that every chunk that the server lacks is known."""
        return not self._unchecked

    @property
    def count(self) -> int:
        """The number of chunks that the server is known to lack."""
        return sum(map(len, self._lacking.values()))

    def lacks(self, chunk: int) -> bool:
        """Return whether the server is known to lack a chunk."""
        return chunk in self._lacking.get(bucket_of(chunk), ())

    def has(self, chunk: int) -> bool:
        """Return whether the server surely has a chunk for which the namespace lists the server."""
        return bucket_of(chunk) not in self._unchecked and not self.lacks(chunk)

    def lacking(self) -> Iterator[int]:
        """Yield the ids of the chunks that the server is known to lack."""
        return itertools.chain.from_iterable(self._lacking.values())

    def on_digests(self, held: Sequence[int], expected: Sequence[int], puts: Mapping[int, object]) -> list[int]:
        """Compare a server's digests with the expected digests, and mark the equal buckets as checked.

        The chunks of those buckets no longer count as lacking: return their ids. `puts` are all open puts, by inode.
        """
        # Once a put is committed, the expected digests include its chunks, and so reveal a loss.
        self._puts = {inode for inode in self._puts if inode in puts}
        right = [bucket for bucket in {*self._unchecked, *self._lacking} if held[bucket] == expected[bucket]]
        self.on_compared(right)
        return [chunk for bucket in right for chunk in self._lacking.pop(bucket, ())]

    @property
    def is_waiting(self) -> bool:
        """Whether puts are open whose chunks the server may have lost. Until those end, no bucket becomes checked."""
        return bool(self._puts)

    def on_compared(self, buckets: Iterable[int]) -> None:
        """Mark buckets as checked: all chunks that the server lacks there are known. Not while `is_waiting`."""
        if not self._puts:
            self._unchecked.difference_update(buckets)

    def add(self, chunk: int) -> None:
        """Note that the server lacks a chunk."""
        self._lacking.setdefault(bucket_of(chunk), {})[chunk] = None

    def discard(self, chunk: int) -> None:
        """Note that the server has a chunk again, or no longer needs the chunk."""
        if self._lacking:
            self._lacking.get(bucket_of(chunk), {}).pop(chunk, None)


def health_of(namespace: Namespace, servers: Sequence[ServerHealth], audits: Mapping[str, ServerAudit]) -> Health:
    """Count the chunks that have too few readable copies on these servers, and return the `Health`.

    The cost does not grow with the files, since all chunks with the same servers are counted together.
    """
    up = {each.server for each in servers if each.is_up}
    counts: Counter[int] = Counter()  # of chunks, by their number of readable copies
    for numbers, count in namespace.servers.placements.items():
        counts[len(up.intersection(namespace.servers.names(numbers)))] += count
    # So far each server that is up counts as a copy. Correct that for the chunks that such a server lacks.
    examined = {chunk for name in up for chunk in itertools.islice(audits[name].lacking(), EXAMINED_MAX)}
    for chunk in filter(None, map(namespace.inodes.find_chunk, examined)):
        assumed = up.intersection(chunk.servers)
        readable = [name for name in assumed if not audits[name].lacks(chunk.chunk)]
        counts[len(assumed)] -= 1
        counts[len(readable)] += 1
    copies = namespace.superblock.copies
    short = sum(counts[number] for number in range(1, copies))
    return Health(tuple(servers), out_of_reach=counts[0], short=short, copies=copies)


def _chunks(number: int) -> str:
    """Return the beginning of a warning, such as "3 chunks have". A count that may be cut off says "at least"."""
    if number == 1:
        return "1 chunk has"
    return f"at least {number} chunks have" if number >= EXAMINED_MAX else f"{number} chunks have"


def _some(names: Sequence[str]) -> str:
    """Join up to `NAMED_MAX` names with commas, and count the rest."""
    more = [f"{len(names) - NAMED_MAX} more"] if len(names) > NAMED_MAX else []
    return ", ".join([*names[:NAMED_MAX], *more])
