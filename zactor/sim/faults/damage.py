"""Damages the files of replicas for an operator's procedure, within what their kind promises to survive."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from zactor.kernel.cell import Cell
from zactor.replication.log.snapshots import JOURNAL, SNAPSHOT, numbers
from zactor.seams import Seam
from zactor.sim.disk import Files, Key, Machine
from zactor.sim.heap import IntegerRng
from zactor.storage.journal import HEADER, scan

FIRST_RECORDS = 2
"""A cut leaves the head and the first state. Without these records, a peer stops and waits for an operator."""

CUT_RECORDS_MAX = 20
"""The most records that a cut removes. The newest records matter most, since the fewest replicas have them."""


def cut_journals(files: Files, rng: IntegerRng) -> bool:
    """Remove the end of the newest journal in each folder. Return whether any journal was long enough to be cut.

    The cut falls between two records or within a record. Sometimes the end is replaced by zeros instead.
    """
    is_cut = False
    for folder in sorted({folder for folder, _ in files}):
        journals = numbers([file for each, file in files if each == folder], JOURNAL)
        key = folder, f"{JOURNAL}{max(journals, default=0)}"
        content = files.get(key, b"")
        sizes = [HEADER.size + len(payload) for payload in scan(content).records]
        if len(sizes) <= FIRST_RECORDS:
            continue
        kept = rng.between(max(FIRST_RECORDS, len(sizes) - CUT_RECORDS_MAX), len(sizes) - 1)
        size = sum(sizes[:kept]) + rng.pick((0, rng.below(HEADER.size + 1)))
        files[key] = content[:size] if rng.percent(70) else content[:size].ljust(len(content), b"\0")
        is_cut = True
    return is_cut


def flip_log(files: Files, rng: IntegerRng) -> bool:
    """Flip a bit in a record of one journal or snapshot. Return whether there was such a file."""
    sizes = {
        (folder, file): scan(content).size
        for (folder, file), content in sorted(files.items())
        if file.startswith((JOURNAL, SNAPSHOT))
    }
    with_records = [key for key, size in sizes.items() if size]
    if not with_records:
        return False
    key = rng.pick(with_records)
    flipped = bytearray(files[key])
    flipped[rng.below(sizes[key])] ^= 1 << rng.below(8)
    files[key] = bytes(flipped)
    return True


class ShardFaults(msgspec.Struct, frozen=True):
    """The functions by which the platform lets a simulation flip bits in shards and find their leaders.

    A cell is one process of a node with keys or copies.
    """

    flip_blocks: Callable[[list[tuple[Machine, Cell]], IntegerRng], list[tuple[Machine, Key]]]
    """Flips a bit in each copy of each shard, and returns the files. Each row stays whole in some copy."""
    serves_a_shard: Callable[[Cell], bool]
    """Returns whether a process leads any shard."""


SHARD_FAULTS: Seam[ShardFaults] = Seam("shard_faults")


def shard_faults() -> ShardFaults:
    """Return the platform's functions for faults of shards. Raises `UserError` without the platform."""
    return SHARD_FAULTS.get("a fault of a node with keys or copies")
