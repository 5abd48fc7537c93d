"""Converts the folder of an old metadata server, which was no Raft peer, into the folder of a Raft group of one.

The old files are `snapshot.N`, and `journal.N` with the batches of changes after that snapshot. The conversion replays
these files, and writes the result as the snapshot of a Raft peer. The new snapshot skips a number, so that no old file
looks like its predecessor. No old file is removed or changed before the new snapshot has its name, so an interrupted
conversion simply begins again.
"""

from __future__ import annotations

from random import Random

import msgspec

from nodes.raft.storage import found_alone
from zactor.context import Log
from zactor.errors import Corrupt
from zactor.message import UNDECODABLE, decoder
from zactor.replication.log.snapshots import JOURNAL, SNAPSHOT, numbers, read_snapshot
from zactor.replication.requests.sessions import Sessions
from zactor.storage.disk import Disk
from zactor.storage.journal import Journal

from .namespace import Namespace


class FormerHead(msgspec.Struct, frozen=True, array_like=True):
    """The first record of an old journal or snapshot. In a snapshot, `index` and `time_ns` are of the last change."""

    format: int
    number: int
    index: int = 0
    time_ns: int = 0


class FormerBatch(msgspec.Struct, frozen=True, array_like=True):
    """A record of an old journal: `count` changes with consecutive indices from `index` on, all with the same time."""

    index: int
    count: int
    time_ns: int
    records: tuple[bytes, ...]


_decode_head = decoder(FormerHead)
_decode_batch = decoder(FormerBatch)


async def bring_over(disk: Disk, machine: str, node: str, rng: Random, log: Log) -> None:
    """Convert an old metadata server's files, if the folder has any, into a Raft group whose only member is `node`.

    Raises `Corrupt`, and `DiskFull` if the old and the new files do not fit together.
    """
    names = await disk.list()
    journals = [number for number in numbers(names, JOURNAL) if await _is_former(disk, number)]
    snapshots = numbers(names, SNAPSHOT)
    if not journals or (snapshots and snapshots[-1] > journals[-1]):
        return
    sessions = Sessions(Namespace())
    index, time_ns = await _restore(disk, snapshots, journals, sessions)
    state = sessions.snapshot()
    number = journals[-1] + 2
    await found_alone(disk, machine, node, rng.getrandbits(52) + 1, state, index, time_ns, number)
    log.info("state_brought_over", index=index, because="the state was written by a metadata server without replicas")


async def _is_former(disk: Disk, number: int) -> bool:
    """Return whether `journal.NUMBER` has the old format. An empty journal does not count."""
    try:
        head: FormerHead = _decode_head(await Journal(disk, f"{JOURNAL}{number}").first())
    except UNDECODABLE:
        return False
    return head.number == number


async def _restore(disk: Disk, snapshots: list[int], journals: list[int], sessions: Sessions) -> tuple[int, int]:
    """Load the newest undamaged old snapshot and the later journals into `sessions`. Return the last index and time."""
    index = 0
    time_ns = 0
    base = 0  # the number of the snapshot that was loaded
    damaged: list[str] = []
    for number in reversed(snapshots):
        try:
            snapshot = await read_snapshot(disk, f"{SNAPSHOT}{number}")
        except Corrupt as error:
            damaged.append(str(error))
            continue
        head = _decode_head(snapshot.head)
        sessions.restore(snapshot.hand_over())
        base = number
        index = head.index
        time_ns = head.time_ns
        break
    else:
        if damaged:
            raise Corrupt(
                f"all snapshots are damaged: {'; '.join(damaged)}. Restore the metadata server's state folder "
                "from an undamaged backup"
            )
    expected = base or 1
    for number in [number for number in journals if number >= base]:
        if number != expected:
            raise Corrupt(
                f"the file {JOURNAL}{expected} is missing. Restore the metadata server's state folder from an "
                "undamaged backup"
            )
        expected += 1
        for payload in (await Journal(disk, f"{JOURNAL}{number}").recover())[1:]:
            batch = _decode_batch(payload)
            if batch.index != index + 1:
                raise Corrupt(
                    f"changes are missing from the file {JOURNAL}{number}: change {batch.index} comes directly after "
                    f"change {index}. Restore the metadata server's state folder from an undamaged backup"
                )
            sessions.apply(batch.index, batch.time_ns, batch.records)
            index += batch.count
            time_ns = batch.time_ns
    return index, time_ns
