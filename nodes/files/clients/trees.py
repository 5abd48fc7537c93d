"""Whole folders: put, get, copy, walk and remove trees of files, for programs with an asyncio loop.

Small files go 16 at a time, since each waits mostly for others; of large ones, which fill the wire, 2. Whatever fails
with one file is noted with its name, and the rest goes on. `plans` decides which name goes where. What is there
already with the same content is left with `resume`.
"""

from __future__ import annotations

import asyncio
import errno
import io
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Self, TypeAlias

import msgspec

from zactor.errors import Failure, Refused
from zactor.storage.atomic import is_no_file

from ..chunks import block_checksums, file_checksum, seal_crc
from ..messages import READ_SIZE, SMALL_SIZE_MAX, AlreadyExists, BadPath, NotFound
from ..operations import Content, Denied, MakeLink, Remove, Rename, Stat
from ..paths import join as join
from .client import FilesClient
from .localfiles import LocalSide, link_locally, part_of, whole_file
from .metadata import refusal
from .plans import RefusedStep, StoredSide, TransferPair, TransferPlan, TransferPlanner, TransferSide, TransferStep

SMALL_AT_ONCE = 16
LARGE_AT_ONCE = 2
LARGE_SIZE = 1 << 20
"""From this size on a file takes longer to send than to ask for."""

LOOK_S = 0.05
"""The interval between attempts to open a pipe that nobody reads yet."""

REMOVED_AT_ONCE = 256
"""Names that one request removes."""

TreeProgress: TypeAlias = Callable[[int, int], None]
"""Called with the files and the bytes so far; of files in flight, too."""


class PathProblem(msgspec.Struct, frozen=True):
    """The failure of one name."""

    path: str
    error: Exception


class TreeReport(msgspec.Struct):
    """The result for a tree. `skipped` files were there already."""

    files: int = 0
    bytes: int = 0
    skipped: int = 0
    problems: list[PathProblem] = msgspec.field(default_factory=list)


# --- trees there
async def walk(files: FilesClient, path: str) -> AsyncIterator[tuple[str, Stat]]:
    """Yield a path and all below it, with their `Stat`. A folder comes before its content. Links are not followed."""
    top = await files.stat(path, follow=False)
    todo = [(path, top)]
    while todo:
        here, found = todo.pop()
        yield here, found
        if found.kind == "folder":
            with suppress(NotFound):  # somebody has removed it meanwhile
                below = [(join(here, item.name), item) async for item in files.list(here)]
                todo += reversed(below)


async def remove_tree(files: FilesClient, path: str) -> int:
    """Remove a folder and all that is below it, or a file. Returns how many names there were.

    Raises `NotEmpty` when names were added to a folder in the meantime.
    """
    names = [here async for here, _ in walk(files, path)]
    names.reverse()  # what is in a folder before the folder
    for start in range(0, len(names), REMOVED_AT_ONCE):
        for outcome in await files.change([Remove(name) for name in names[start : start + REMOVED_AT_ONCE]]):
            if isinstance(outcome, Denied) and outcome.error != NotFound.wire:  # somebody else was faster
                raise refusal(outcome)
    return len(names)


async def copy(files: FilesClient, source: str, to: str, *, progress: Callable[[int], None] | None = None) -> Stat:
    """Copy one file. It keeps its mode and its attributes, and appears whole or not at all."""
    async with await files.open(source) as reader:

        async def pieces() -> AsyncIterator[bytes]:
            for offset in range(0, reader.stat.size, READ_SIZE):
                yield await reader.read(offset, READ_SIZE)

        found = reader.stat
        attributes = dict(found.attributes)
        return await files.put(pieces(), to, size=found.size, mode=found.mode, attributes=attributes, progress=progress)


async def copy_tree(files: FilesClient, source: str, to: str, *, progress: TreeProgress | None = None) -> TreeReport:
    """Copy a folder and all that is below it, or a file. `to` is the name of the copy. Links are copied as they are.

    Raises `BadPath` for a copy into the source itself.
    """
    side = StoredSide(files)
    return await copy_planned(files, await _plan(side, side, _plain(source), _plain(to)), progress=progress)


async def copy_planned(files: FilesClient, plan: TransferPlan, *, progress: TreeProgress | None = None) -> TreeReport:
    """Take the steps of a copy within the file system."""
    async with _Work(progress) as work:
        for refused in plan.refused:
            work.failed(refused.target, refused.error)
        for step in plan.steps:
            if step.found.kind == "file":
                await work.add(step.target, step.found.size, _Copy(files, step.source, step.target, work).run)
            else:
                await work.now(step.target, _make(files, step))
        return await work.finish()


# --- between here and there
async def put_tree(
    files: FilesClient, local: Path, path: str, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Put a folder of this computer, or a file, under `path`, with links and modes.

    With `resume` a file that is there with the same size and checksum is left as it is.
    """
    plan = await _plan(LocalSide(), StoredSide(files), os.fspath(local), _plain(path))
    return await put_planned(files, plan, resume=resume, progress=progress)


async def put_planned(
    files: FilesClient, plan: TransferPlan, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Take the steps of a copy from this computer."""
    async with _Work(progress) as work:
        for refused in plan.refused:
            work.failed(refused.target, refused.error)
        for step in plan.steps:
            if step.found.kind == "file":
                put = _Put(files, Path(step.source), step.target, step.found.mode, resume, work)
                await work.add(step.target, step.found.size, put.run)
            elif step.found.kind == "other":
                work.failed(step.target, OSError(f"{step.source} is neither a file nor a folder nor a link"))
            else:
                await work.now(step.target, _make(files, step))
        return await work.finish()


async def get_tree(
    files: FilesClient, path: str, local: Path, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Get a folder, or a file, as `local` on this computer, with links and modes.

    With `resume` a file that is here with the same size and checksum is left as it is, and one that an earlier try with
    `resume` has begun is gone on with, behind those of its chunks that are right.
    """
    plan = await _plan(StoredSide(files), LocalSide(), path, os.fspath(local))
    return await get_planned(files, plan, resume=resume, progress=progress)


async def get_planned(
    files: FilesClient, plan: TransferPlan, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Take the steps of a copy to this computer."""
    async with _Work(progress) as work:
        for refused in plan.refused:
            work.failed(refused.source, refused.error)
        for step in plan.steps:
            if step.found.kind == "folder":
                await work.now(step.source, asyncio.to_thread(os.makedirs, step.target, exist_ok=True))
            elif step.found.kind == "link":
                await work.now(step.source, asyncio.to_thread(link_locally, step.target, step.found.target))
            else:
                get = _Get(files, step.source, Path(step.target), resume, work)
                await work.add(step.source, step.found.size, get.run)
        report = await work.finish()
        for step in reversed(plan.steps):  # at the end: a folder that may not be written would take nothing
            if step.found.kind == "folder":
                await work.now(step.target, asyncio.to_thread(os.chmod, step.target, step.found.mode))
        return report


def _plain(path: str) -> str:
    return path.rstrip("/") or path[:1]


async def _plan(sources: TransferSide, targets: TransferSide, source: str, target: str) -> TransferPlan:
    """Plan one tree. Raises for a missing source and for a copy into itself; other refusals are in the plan."""
    await sources.stat(source, False)
    planner, pair = TransferPlanner(sources, targets), TransferPair(source, target)
    try:
        await planner.add(pair)
    except (Refused, OSError) as error:
        if isinstance(error, BadPath) and sources is targets:
            raise
        return TransferPlan(pair, refused=[RefusedStep(source, target, error)])
    return planner.finish()[0]


async def get_file(
    files: FilesClient, path: str, local: Path, *, progress: Callable[[int], None] | None = None
) -> None:
    """Get one file, with its mode. It appears whole or not at all; a pipe or a device is written into."""
    if is_no_file(local):
        handle = await _opened(local)
        with open(handle, "wb", buffering=0) as sink:
            await pour(files, path, sink)
        return
    with whole_file(local) as whole:
        found = await files.get(path, whole, progress=progress)
        os.fchmod(whole.fileno(), found.mode)


async def pour(files: FilesClient, path: str, sink: IO[bytes]) -> None:
    """Write the content of a file to `sink`, by a thread, since `sink` may block."""

    async def take(piece: bytes) -> None:
        rest = memoryview(piece)
        while rest:
            rest = rest[await asyncio.to_thread(sink.write, rest) :]

    if (await files.stat(path)).size <= READ_SIZE:  # such a file is not pinned, which would be a change
        await take(await files.read(path))
    else:
        async with await files.open(path) as reader:
            await reader.stream(0, reader.stat.size, take)
    await asyncio.to_thread(sink.flush)


async def _opened(local: Path) -> int:
    """A descriptor to write to a pipe or a device. A pipe from which nobody reads yet is waited for."""
    while True:
        handle = _opened_if_read(local)
        if handle is not None:
            return handle
        await asyncio.sleep(LOOK_S)


def _opened_if_read(local: Path) -> int | None:
    try:
        handle = os.open(local, os.O_WRONLY | os.O_TRUNC | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError as error:
        if error.errno == errno.ENXIO and local.is_fifo():
            return None
        raise
    os.set_blocking(handle, True)
    return handle


class _Work:
    """Copies files at the same time, up to a limit for small and one for large ones, and notes failures.

    Use it by `async with`: when the block fails, the copies in flight are cancelled.
    """

    def __init__(self, progress: TreeProgress | None) -> None:
        self._report = TreeReport()
        self._progress = progress
        self._slots = {False: asyncio.Semaphore(SMALL_AT_ONCE), True: asyncio.Semaphore(LARGE_AT_ONCE)}
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        for task in self._tasks:
            task.cancel()
        await self.finish()

    async def add(self, path: str, size: int, run: Callable[[], Coroutine[Any, Any, bool]]) -> None:
        """Begin to copy a file when a slot is free. `run` returns False when there was nothing to do."""
        slot = self._slots[size >= LARGE_SIZE]
        await slot.acquire()
        task = asyncio.get_running_loop().create_task(self._run(path, run, slot))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def now(self, path: str, work: Awaitable[object]) -> None:
        """Make a folder or a link, or set a mode, and note its failure."""
        try:
            await work
        except Exception as error:  # whatever it is, it belongs to this name
            self.failed(path, error)

    async def finish(self) -> TreeReport:
        """Wait for all files in flight."""
        if self._tasks:
            await asyncio.wait(self._tasks)
        return self._report

    def failed(self, path: str, error: Exception) -> None:
        """Note what went wrong."""
        self._report.problems.append(PathProblem(path, error))

    def moved(self, size: int) -> None:
        """Count bytes that were copied."""
        self._report.bytes += size
        self._show()

    def _show(self) -> None:
        if self._progress is not None:
            self._progress(self._report.files, self._report.bytes)

    async def _run(self, path: str, run: Callable[[], Coroutine[Any, Any, bool]], slot: asyncio.Semaphore) -> None:
        try:
            if await run():
                self._report.files += 1
                self._show()
            else:
                self._report.skipped += 1
        except Exception as error:  # a task that ended by it would tell nobody
            self.failed(path, error)
        finally:
            slot.release()


class _Meter:
    """Turns the bytes of one file so far into those of all."""

    def __init__(self, work: _Work) -> None:
        self._work = work
        self._done = 0

    def __call__(self, done: int) -> None:
        self._work.moved(done - self._done)
        self._done = done


class _Copy(msgspec.Struct):
    files: FilesClient
    source: str
    to: str
    work: _Work

    async def run(self) -> bool:
        await copy(self.files, self.source, self.to, progress=_Meter(self.work))
        return True


class _Put(msgspec.Struct):
    files: FilesClient
    local: Path
    path: str
    mode: int
    resume: bool
    work: _Work

    async def run(self) -> bool:
        if self.resume and await self._is_there():
            return False
        with self.local.open("rb") as source:
            before = os.fstat(source.fileno())
            await self.files.put(source, self.path, size=before.st_size, mode=self.mode, progress=_Meter(self.work))
            if was_written(source, before):
                await check_unmixed(self.files, self.local, self.path)
        return True

    async def _is_there(self) -> bool:
        try:
            content = await self.files.content(self.path)
        except Failure:
            return False
        return await asyncio.to_thread(_is_same, self.local, content)


class _Get(msgspec.Struct):
    files: FilesClient
    path: str
    local: Path
    resume: bool
    work: _Work

    async def run(self) -> bool:
        if self.resume:
            content = await self.files.content(self.path)
            if await asyncio.to_thread(_is_same, self.local, content):
                return False
            if not is_no_file(self.local) and not await self._is_taken(part_of(self.local).name):
                return await self._go_on(content)
        await get_file(self.files, self.path, self.local, progress=_Meter(self.work))
        return True

    async def _is_taken(self, name: str) -> bool:
        """Whether the folder there has a file of that name: somebody may have put the part that an earlier try left."""
        try:
            await self.files.stat(join(self.path.rpartition("/")[0], name), follow=False)
        except NotFound:
            return False
        return True

    async def _go_on(self, content: Content) -> bool:
        part = part_of(self.local)
        done = await asyncio.to_thread(_right_bytes, part, content)
        with whole_file(self.local, keep_part=True) as sink:
            sink.truncate(done)
            found = await self.files.get(self.path, sink, offset=done, progress=_Meter(self.work))
            if found.inode != content.stat.inode:  # replaced in between: what was here is of the old one
                sink.truncate(0)
                found = await self.files.get(self.path, sink, progress=_Meter(self.work))
            os.fchmod(sink.fileno(), found.mode)
        return True


async def _make(files: FilesClient, step: TransferStep) -> None:
    """Make the folder or the link of a step."""
    if step.found.kind == "folder":
        await files.mkdir(step.target, parents=True, mode=step.found.mode)
    else:
        await link(files, step.target, step.found.target)


async def link(files: FilesClient, path: str, target: str, *, replaces_file: bool = False) -> None:
    """Make a link. It replaces a link in one step, and with `replaces_file` a file, too."""
    try:
        await files.symlink(path, target)
    except AlreadyExists:
        found = await files.stat(path, follow=False)
        if found.kind != "link" and not replaces_file:
            raise
        if found.target == target:
            return
        # One request, so nobody sees the other name. Removing first would take an implied folder along.
        beside = join(path.rpartition("/")[0], f".{secrets.token_hex(8)}.part")
        made, renamed, _ = await files.change((MakeLink(beside, target), Rename(beside, path), Remove(beside)))
        for outcome in (made, renamed):
            if isinstance(outcome, Denied):
                raise refusal(outcome) from None


# --- a source that changes
def was_written(source: IO[bytes] | io.RawIOBase, before: os.stat_result) -> bool:
    """Whether a file was written to since `before`. One read takes all of a small file, so that one never counts."""
    return before.st_size > SMALL_SIZE_MAX and os.fstat(source.fileno()).st_mtime_ns != before.st_mtime_ns


async def check_unmixed(files: FilesClient, local: Path, path: str) -> None:
    """Raise OSError unless a local file begins with the content that was put, as a log does that has only grown."""
    content = await files.content(path)
    if await asyncio.to_thread(_right_bytes, local, content) != content.stat.size:
        text = f"it has changed while it was read, so {path} may mix old and new parts; put it again"
        raise OSError(errno.EBUSY, text, os.fspath(local))


# --- what is here already
def _is_same(local: Path, content: Content) -> bool:
    """Whether a file here has that content."""
    try:
        if not local.is_file() or local.stat().st_size != content.stat.size:
            return False
        crcs = list(_crcs(local, content))
    except OSError:
        return False
    return crcs == [chunk.crc for chunk in content.chunks] and file_checksum(crcs) == content.stat.checksum


def _right_bytes(part: Path, content: Content) -> int:
    """The bytes of a part that are right: whole chunks, up to the first that is not."""
    done = 0
    try:
        for chunk, crc in zip(content.chunks, _crcs(part, content), strict=False):
            if crc != chunk.crc:
                break
            done += chunk.size
    except FileNotFoundError:
        return 0
    return done


def _crcs(local: Path, content: Content) -> Iterator[int]:
    """The checksums with which the chunks of a local file would be sealed. Stops at a chunk that is short."""
    with local.open("rb") as file:
        for chunk in content.chunks:
            checksums: list[int] = []
            left = chunk.size
            while left and (piece := file.read(min(READ_SIZE, left))):
                checksums += block_checksums(piece)
                left -= len(piece)
            if left:
                return
            yield seal_crc(checksums)


Problem = PathProblem  # the former name, which programs may import
Report = TreeReport  # the former name, which programs may import
