"""The copies, links, appends and snapshots of a simulated user, for trials. `workload.py` calls them.

All users append numbered records to a few shared logs. Each record must be whole, and must be there once if its append
has succeeded, and never if its append has failed. Each user also lives through a private story in which files share
content, and lose their names in turn.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from zactor.errors import Failure
from zactor.replication.clients.client import OutcomeUnknown

from ..messages import AlreadyExists, NotEmpty, NotFound, ReadOnly
from ..operations import SNAPSHOTS, Remove, TakeSnapshot
from .client import FilesClient
from .metadata import raise_if_denied

if TYPE_CHECKING:
    from zactor.judges.workload import Workload

LOGS = 3
"""The number of shared logs. With so many, a log is often quiet for long enough to be merged."""

RECORD_HEAD = struct.Struct("<HII")
"""The beginning of a record: the number of the user, the user's count of appends, and the size of the rest."""

LARGE_SIZE = 70_000
"""The size of the rare records that go down a chain."""

STORY_APPENDS = 4
"""The appends of a story: enough for a merge."""

XATTRS = ((b"user.story", b"\0\xff"),)
"""The extended attributes of a story's first file."""

WAITS = 8
WAIT_S = 0.2
"""A story waits up to `WAITS` times this long: for its snapshot, and with an open file for a merge."""

PERMANENT_MAX = 3
"""How often a user makes a copy, an append, a link and a snapshot that nobody touches again."""


class SharingUser:
    """The operations on shared content of one workload. `new_content` returns bytes that no other put has."""

    def __init__(self, workload: Workload, files: FilesClient, new_content: Callable[[], bytes]) -> None:
        self._workload = workload
        self._files = files
        self._new_content = new_content
        self._origin = files.origin  # of the file system that has the records in `_ends`
        self._count = 0  # of this user's operations; makes records and paths unique
        self._ends: dict[str, dict[int, int]] = {}  # by log and count: the offset at which each appended record ends
        self._refused: set[int] = set()  # the counts of the appends that have surely failed

    async def do_one(self) -> None:
        """Append to a shared log, read one, or sometimes live through a story."""
        dice = self._workload.rng.getrandbits(4)
        log = f"/log-{self._workload.rng.getrandbits(16) % LOGS}"
        self._count += 1
        if self._origin != self._files.origin:
            self._origin = self._files.origin
            self._ends.clear()
        try:
            if dice < 10:
                await self._append(log)
            elif dice < 14:
                await self._read_log(log)
            else:
                await self._story(f"story-{self._workload.number}-{self._count}")
        except (AlreadyExists, NotEmpty, NotFound, ReadOnly) as error:
            if self._origin == self._files.origin:
                self._workload.bad_answer(f"nobody else changes these files, and yet {type(error).__name__}: {error}")
        except Failure as error:
            self._workload.log.info("sharing_left", because=str(error))

    async def keep_for_good(self) -> None:
        """Make files that share content and are never removed, so that they must survive all that operators do."""
        self._count += 1
        if self._count > PERMANENT_MAX:
            return
        name = f"shared-{self._workload.number}-{self._count}"
        try:
            await self._files.put(self._new_content(), f"/{name}/a", parents=True)
            await self._files.copy(f"/{name}/a", f"/{name}/b")
            await self._files.append(self._new_content(), f"/{name}/b")
            await self._files.hard_link(f"/{name}/b", f"/{name}/c")
            await self._files.snapshot(f"/{name}", name)
        except Failure as error:
            self._workload.log.info("sharing_left", because=str(error))

    # --- the shared logs
    async def _append(self, log: str) -> None:
        rng = self._workload.rng
        size = rng.getrandbits(8) if rng.getrandbits(5) else LARGE_SIZE
        try:
            stat = await self._files.append(_record(self._workload.number, self._count, size), log)
        except OutcomeUnknown:
            raise
        except Failure:
            self._refused.add(self._count)
            raise
        self._ends.setdefault(log, {})[self._count] = stat.size

    async def _read_log(self, log: str) -> None:
        """Read a log, and report a broken or repeated record, or an own record that is missing or should be."""
        ends = self._ends.get(log)
        if not ends:
            return
        content = await self._files.read(log)
        if self._origin != self._files.origin:
            return
        found: dict[tuple[int, int], int] = {}
        for user, count, end in _records(content):
            if (user, count) in found:
                self._workload.bad_answer(f"{log} has append {count} of user {user} twice")
            found[user, count] = end
        if max(found.values(), default=0) != len(content):
            self._workload.bad_answer(f"{log} has bytes that nobody appended, after {len(found)} records")
        own = {count: end for (user, count), end in found.items() if user == self._workload.number}
        if not ends.items() <= own.items() or not self._refused.isdisjoint(own):
            self._workload.bad_answer(f"{log} has the appends {own}; {ends} have succeeded, {self._refused} failed")

    # --- a private story
    async def _story(self, name: str) -> None:
        """Share a file's content by a copy, a link, appends and a snapshot. Each must outlive all the others."""
        files = self._files
        top = f"/{name}"
        first = self._new_content()
        grown = first
        await files.mkdir(top)
        original = await files.put(first, f"{top}/a")
        await files.set_xattrs(f"{top}/a", dict(XATTRS))
        await files.hard_link(f"{top}/a", f"{top}/c")
        await files.copy(f"{top}/a", f"{top}/b")
        for index in range(STORY_APPENDS):
            record = _record(self._workload.number, index, 100)
            await files.append(record, f"{top}/b")
            grown += record
        # In one request, so that the removal comes before the snapshot has copied anything.
        raise_if_denied(await files.change((TakeSnapshot(top, name), Remove(f"{top}/a"))))
        async with await files.open(f"{top}/b") as reader:
            for _ in range(WAITS):  # the file is merged meanwhile
                await self._workload.sleep(WAIT_S)
                await files.renew()
            self._expect(f"{top}/b", await reader.read(0, len(grown)), grown)
        await files.remove(f"{top}/b")
        await files.remove(f"{top}/c")
        if await self._is_complete(name):
            await files.copy(f"{SNAPSHOTS}/{name}/b", f"{top}/b")
            self._expect(f"{SNAPSHOTS}/{name}/a", await files.read(f"{SNAPSHOTS}/{name}/a"), first)
            if (await files.stat(f"{SNAPSHOTS}/{name}/a")).id == original.id != 0:
                self._workload.bad_answer(f"{SNAPSHOTS}/{name}/a has the id of {top}/a")
            await self._check_facts(f"{SNAPSHOTS}/{name}")
            with suppress(ReadOnly):
                await files.remove(f"{SNAPSHOTS}/{name}/a")
                self._workload.bad_answer(f"{SNAPSHOTS}/{name}/a was removed")
            await files.remove_snapshot(name)
            self._expect(f"{top}/b", await files.read(f"{top}/b"), grown)
            await files.remove(f"{top}/b")
            self._workload.log.info("snapshot_brought_back")
        else:
            await files.remove_snapshot(name)
        await files.remove(top)

    async def _check_facts(self, snapshot: str) -> None:
        """Report a story's snapshot unless `a` and `c` are one file, `b` another, and all have the `XATTRS`."""
        found = [stat async for stat in self._files.list(snapshot)]
        shown = [(stat.name, stat.links, stat.xattrs) for stat in found]
        if shown != [("a", 2, XATTRS), ("b", 1, XATTRS), ("c", 2, XATTRS)]:
            self._workload.bad_answer(f"{snapshot} has these names, counts and extended attributes: {shown}")
        elif len({stat.id for stat in found}) != 2:
            self._workload.bad_answer(f"{snapshot} has the ids {[stat.id for stat in found]}")

    async def _is_complete(self, name: str) -> bool:
        return any(each.name == name and each.is_complete for each in await self._files.snapshots())

    def _expect(self, path: str, found: bytes, expected: bytes) -> None:
        if found != expected:
            self._workload.bad_answer(f"{path}: {len(found)} bytes that are not the {len(expected)} that were written")


def _record(user: int, count: int, size: int) -> bytes:
    """Return a record of a log, whose bytes all follow from its head."""
    head = RECORD_HEAD.pack(user, count, size)
    return head + (head * (size // len(head) + 1))[:size]


def _records(content: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the user, the count and the end of each record of a log, up to the first record that is not whole."""
    start = 0
    while start + RECORD_HEAD.size <= len(content):
        user, count, size = RECORD_HEAD.unpack_from(content, start)
        end = start + RECORD_HEAD.size + size
        # The first test keeps a damaged size from building a huge record.
        if end > len(content) or content[start:end] != _record(user, count, size):
            return
        yield user, count, end
        start = end
