"""Operations on whole folders, for programs with asyncio: walk, remove, copy, put and get.

`plans` decides which source goes where, and this module carries the plan out. Files of up to 64 KiB go first, in
batches. Of the others, 16 go at a time, or 2 large files, which fill the network. The failure of one file goes into the
report, and does not stop the other files. With `resume`, files that have the same content already are skipped.
"""

from __future__ import annotations

import asyncio
import errno
import io
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import IO, Self, TypeAlias

import msgspec

from zactor.errors import Failure, OutcomeUnknown, Refused
from zactor.storage.atomic import is_no_file

from ..chunks import block_checksums, seal_crc
from ..escaping import spell
from ..messages import READ_SIZE, SMALL_SIZE_MAX, AlreadyExists, BadPath, NotAFolder, NotFound, NotUpgraded
from ..operations import Denied, MakeLink, Remove, Rename, Stat
from ..paths import PATH_SIZE_MAX
from ..paths import join as join
from .batch_puts import put_batch
from .batches import BatchReader, in_batches
from .client import FilesClient, IdClient
from .localfiles import LocalSide, link_locally, make_local_folder, part_of, whole_file
from .metadata import NOT_APPLIED, MetadataClient, raise_if_denied, refusal
from .plans import (
    LocalStat,
    RefusedStep,
    StoredSide,
    TransferPair,
    TransferPlan,
    TransferPlanner,
    TransferSide,
    TransferStep,
    plain_path,
)
from .reader import CheckedSpan
from .upload import Progress

BATCH_SIZE = 4 << 20
"""The most bytes of the files in a batch, which are all in memory."""

SMALL_AT_ONCE = 16
LARGE_AT_ONCE = 2
LARGE_SIZE = 1 << 20
"""The size from which a file counts as large: sending its bytes takes longer than its round trips."""

PIPE_POLL_S = 0.05
"""Seconds between two attempts to open a named pipe that has no reader yet."""

REMOVED_AT_ONCE = 256
"""The most names that one request removes."""

TreeProgress: TypeAlias = Callable[[int, int], None]
"""A callback that gets the number of finished files, and the bytes so far, including those of files in flight."""


class PathProblem(msgspec.Struct, frozen=True):
    """A path in a tree that could not be transferred, and the error that prevented it."""

    path: str
    error: Exception


class TreeReport(msgspec.Struct):
    """The result of copying, putting or getting a tree. `skipped` counts the files that `resume` found complete."""

    files: int = 0
    bytes: int = 0
    skipped: int = 0
    problems: list[PathProblem] = msgspec.field(default_factory=list)


# --- within the file system
async def walk(files: FilesClient, path: str) -> AsyncIterator[tuple[str, Stat]]:
    """Yield `path` and all paths below it, each with its `Stat`, a folder first. Links are not followed."""
    stack = [(path, await files.stat(path, follow=False))]
    while stack:
        current, found = stack.pop()
        yield current, found
        if found.kind == "folder":
            with suppress(NotFound):  # another client has removed the folder meanwhile
                entries = [(join(current, item.name), item) async for item in files.list(current)]
                stack += reversed(entries)


async def remove_tree(files: FilesClient, path: str) -> int:
    """Remove a file, or a folder with its whole content. Return the number of names.

    Raises `NotEmpty` if another client has added a name to one of the folders meanwhile, and `OutcomeUnknown` if the
    metadata servers fail halfway.
    """
    names = [name async for name, _ in walk(files, path)]
    for name in names:
        if len(spell(name).encode()) > PATH_SIZE_MAX:  # a rename of a folder has made the path so long
            raise BadPath(
                f"nothing was removed, since {name} has more than {PATH_SIZE_MAX} bytes; move one of its folders to a "
                "shorter path first"
            )
    names.reverse()  # the entries of a folder go before the folder
    for start in range(0, len(names), REMOVED_AT_ONCE):
        try:
            outcomes = await files.change([Remove(name) for name in names[start : start + REMOVED_AT_ONCE]])
        except NOT_APPLIED as error:
            if not start:
                raise
            raise OutcomeUnknown(f"only a part of {path} is removed; remove it again: {error}") from error
        for outcome in outcomes:
            if isinstance(outcome, Denied) and outcome.error != NotFound.wire:  # somebody else was faster
                raise refusal(outcome)
    return len(names)


async def copy(files: FilesClient, source: str, to: str, *, progress: Progress | None = None) -> Stat:
    """Copy one file with its attributes. A replaced file keeps its mode, and a new one gets the source's.

    The copy appears whole or not at all, and shares the content. Until the metadata servers have enabled that, the
    bytes are copied through the client.
    """
    return await _copy(files, source, to, await mode_of(files, to), progress)


async def mode_of(files: FilesClient, path: str) -> int | None:
    """Return the mode of the file at `path`, or None if there is no file."""
    try:
        found = await files.stat(path)
    except (NotFound, NotAFolder):
        return None
    return found.mode if found.kind == "file" else None


async def _copy(files: FilesClient, source: str, to: str, mode: int | None, progress: Progress | None) -> Stat:
    try:
        stat = await files.copy(source, to, mode=mode)
    except NotUpgraded:
        return await _copy_bytes(files, source, to, mode, progress)
    if progress is not None:
        progress(stat.size)
    return stat


async def _copy_bytes(files: FilesClient, source: str, to: str, mode: int | None, progress: Progress | None) -> Stat:
    async with await files.open(source) as reader:

        async def pieces() -> AsyncIterator[bytes]:
            for offset in range(0, reader.stat.size, READ_SIZE):
                yield await reader.read(offset, READ_SIZE)

        found = reader.stat
        attributes = dict(found.attributes)
        mode = found.mode if mode is None else mode
        return await files.put(pieces(), to, size=found.size, mode=mode, attributes=attributes, progress=progress)


async def copy_tree(files: FilesClient, source: str, to: str, *, progress: TreeProgress | None = None) -> TreeReport:
    """Copy a file, or a folder with its whole content, to the name `to`. Links are copied as links.

    Raises `BadPath` if you try to copy a folder into itself.
    """
    side = StoredSide(files)
    return await copy_planned(files, await _plan(side, side, plain_path(source), plain_path(to)), progress=progress)


async def copy_planned(files: FilesClient, plan: TransferPlan, *, progress: TreeProgress | None = None) -> TreeReport:
    """Carry out the plan of a copy within the file system. The report includes the plan's refusals."""
    async with _TransferPool(progress) as pool:
        for refused in plan.refused:
            pool.note_failure(refused.target, refused.error)
        for step in plan.steps:
            if step.found.kind == "file":
                await pool.start(step.target, step.found.size, partial(_copy_step, files, step, pool))
            else:
                await pool.run_now(step.target, _make_folder_or_link(files, step))
        return await pool.finish()


# --- between this computer and the file system
async def put_tree(
    files: FilesClient, local: Path, path: str, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Store a local file or folder as `path`, with links. A new name gets the local mode, and others keep theirs.

    `resume` skips files that are stored already with the same size and checksum.
    """
    plan = await _plan(LocalSide(), StoredSide(files), os.fspath(local), plain_path(path))
    return await put_planned(files, plan, resume=resume, progress=progress)


async def put_planned(
    files: FilesClient, plan: TransferPlan, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Carry out the plan of a copy from this computer to the file system. The report includes the plan's refusals."""
    async with _TransferPool(progress) as pool:
        for refused in plan.refused:
            pool.note_failure(refused.target, refused.error)
        batched = [step for step in plan.steps if step.found.kind == "folder" or (_is_small(step) and not resume)]
        ended = await pool.run_batches(batched, partial(put_batch, IdClient(files).metadata), attrgetter("target"))
        for step in plan.steps:
            if step.number in ended:
                continue
            if step.found.kind == "file":
                await pool.start(step.target, step.found.size, partial(_put_step, files, step, pool, resume=resume))
            elif step.found.kind == "other":
                pool.note_failure(
                    step.target, OSError(f"the source {step.source} is not a regular file, a folder or a link")
                )
            else:
                await pool.run_now(step.target, _make_folder_or_link(files, step))
        return await pool.finish()


async def get_tree(
    files: FilesClient, path: str, local: Path, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Fetch a file or folder to the local name `local`, with links. As with cp(1), a new name gets the stored mode less
    the umask, and an existing one keeps its mode.

    `resume` skips local files that have the same size and checksum. It also continues a file that an earlier `resume`
    began, behind the last chunk that is right.
    """
    plan = await _plan(StoredSide(files), LocalSide(), path, os.fspath(local))
    return await get_planned(files, plan, resume=resume, progress=progress)


async def get_planned(
    files: FilesClient, plan: TransferPlan, *, resume: bool = False, progress: TreeProgress | None = None
) -> TreeReport:
    """Carry out the plan of a copy from the file system to this computer. The report includes the plan's refusals."""
    made: list[TransferStep] = []

    def make_folder(step: TransferStep) -> None:
        if make_local_folder(step.target, step.found.mode) and step.found.mode & 0o700 != 0o700:
            made.append(step)

    def close_folder(step: TransferStep) -> None:
        os.chmod(step.target, os.stat(step.target).st_mode & (step.found.mode | 0o7077))

    async with _TransferPool(progress) as pool:
        for refused in plan.refused:
            pool.note_failure(refused.source, refused.error)
        for step in plan.steps:
            if step.found.kind == "folder":
                await pool.run_now(step.source, asyncio.to_thread(make_folder, step))
            elif step.found.kind == "link":
                await pool.run_now(step.source, asyncio.to_thread(link_locally, step.target, step.found.target))
        metadata = IdClient(files).metadata
        batched = [] if resume else filter(_is_small, plan.steps)
        fetch = partial(_get_batch, metadata, BatchReader(metadata.transfers))
        ended = await pool.run_batches(batched, fetch, attrgetter("source"))
        for step in plan.steps:
            if step.found.kind == "file" and step.number not in ended:
                await pool.start(step.source, step.found.size, partial(_get_step, files, step, pool, resume=resume))
        report = await pool.finish()
        for step in reversed(made):  # the owner's rights go last, since a read-only folder would take no files
            await pool.run_now(step.target, asyncio.to_thread(close_folder, step))
        return report


def _is_small(step: TransferStep) -> bool:
    return step.found.kind == "file" and step.found.size <= SMALL_SIZE_MAX


async def _plan(sources: TransferSide, targets: TransferSide, source: str, target: str) -> TransferPlan:
    """Plan the copy of one tree. A missing source and a copy into itself raise; other refusals go into the plan."""
    await sources.stat(source, False)
    planner = TransferPlanner(sources, targets)
    pair = TransferPair(source, target)
    try:
        await planner.add(pair)
    except (Refused, OSError) as error:
        if isinstance(error, BadPath) and sources is targets:
            raise
        return TransferPlan(pair, refused=[RefusedStep(source, target, error)])
    return planner.finish()[0]


async def get_file(
    files: FilesClient, path: str, local: Path, mode: int = 0o600, *, progress: Progress | None = None
) -> None:
    """Fetch a file that has `mode`. A local file appears whole or not at all; a pipe or device is written directly."""
    if is_no_file(local):
        handle = await _open_pipe_or_device(local)
        with open(handle, "wb", buffering=0) as sink:
            await pour(files, path, sink)
        return
    with whole_file(local, mode) as whole:
        await files.get(path, whole, progress=progress)


async def pour(files: FilesClient, path: str, sink: IO[bytes]) -> None:
    """Write the content of a stored file to `sink`. A thread does the writes, since `sink` may block."""

    async def take(piece: bytes) -> None:
        rest = memoryview(piece)
        while rest:
            written = await asyncio.to_thread(sink.write, rest)
            rest = rest[written:]

    if (await files.stat(path)).size <= READ_SIZE:  # `read` needs no pin for a small file, and so no change
        await take(await files.read(path))
    else:
        async with await files.open(path) as reader:
            await reader.stream(0, reader.stat.size, take)
    await asyncio.to_thread(sink.flush)


async def _open_pipe_or_device(local: Path) -> int:
    """Return a file descriptor for writing. Wait for the reader of a named pipe, without blocking the event loop."""
    while True:
        handle = _open_if_has_reader(local)
        if handle is not None:
            return handle
        await asyncio.sleep(PIPE_POLL_S)


def _open_if_has_reader(local: Path) -> int | None:
    try:
        handle = os.open(local, os.O_WRONLY | os.O_TRUNC | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError as error:
        if error.errno == errno.ENXIO and local.is_fifo():
            return None
        raise
    os.set_blocking(handle, True)
    return handle


class _TransferPool:
    """Runs the transfers of one tree concurrently, within the limits for small and large files, and keeps the report.

    Use `async with`: if the block fails, the transfers in flight are cancelled.
    """

    def __init__(self, progress: TreeProgress | None) -> None:
        self._report = TreeReport()
        self._progress = progress
        self._small_slots = asyncio.Semaphore(SMALL_AT_ONCE)
        self._large_slots = asyncio.Semaphore(LARGE_AT_ONCE)
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        for task in self._tasks:
            task.cancel()
        await self.finish()

    async def start(self, path: str, size: int, transfer: Callable[[], Awaitable[bool]]) -> None:
        """Wait for a free slot, and start the transfer of a file. `transfer` returns False if it skips the file."""
        slots = self._large_slots if size >= LARGE_SIZE else self._small_slots
        await slots.acquire()
        task = asyncio.get_running_loop().create_task(self._run(path, transfer, slots))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def run_now(self, path: str, work: Awaitable[object]) -> None:
        """Await a step that later steps may need, such as making a folder. Its failure goes into the report."""
        try:
            await work
        except Exception as error:  # any error belongs to this path, and must not stop the others
            self.note_failure(path, error)

    async def run_batches(
        self,
        steps: Iterable[TransferStep],
        transfer: Callable[[list[TransferStep]], Awaitable[dict[int, int]]],
        path_of: Callable[[TransferStep], str],
    ) -> set[int]:
        """Transfer steps in batches (`batches.py`). Return the numbers of the steps that are done, or have failed."""
        ended: set[int] = set()
        for batch in in_batches(steps, attrgetter("found.size"), BATCH_SIZE):
            try:
                sizes = await transfer(batch)
            except Exception as error:  # the metadata server has failed, and another attempt may repeat a change
                self._report.problems += [PathProblem(path_of(step), error) for step in batch]
                ended.update(step.number for step in batch)
                continue
            ended.update(sizes)
            self._report.files += sum(1 for step in batch if step.number in sizes and step.found.kind == "file")
            self._report.bytes += sum(sizes.values())
            self._show_progress()
        return ended

    async def finish(self) -> TreeReport:
        """Wait for all transfers in flight, and return the report."""
        if self._tasks:
            await asyncio.wait(self._tasks)
        return self._report

    def note_failure(self, path: str, error: Exception) -> None:
        """Add the failure of a path to the report."""
        self._report.problems.append(PathProblem(path, error))

    def file_progress(self) -> Progress:
        """Return a progress callback for one file, which adds the file's bytes to the total of the tree."""
        counted = 0

        def count(done: int) -> None:
            nonlocal counted
            self._report.bytes += done - counted
            counted = done
            self._show_progress()

        return count

    def _show_progress(self) -> None:
        if self._progress is not None:
            self._progress(self._report.files, self._report.bytes)

    async def _run(self, path: str, transfer: Callable[[], Awaitable[bool]], slots: asyncio.Semaphore) -> None:
        try:
            if await transfer():
                self._report.files += 1
                self._show_progress()
            else:
                self._report.skipped += 1
        except Exception as error:  # nobody awaits the task's result, so the error would be lost
            self.note_failure(path, error)
        finally:
            slots.release()


# --- single steps of a plan. Those for files return False if they skip the file.
async def _copy_step(files: FilesClient, step: TransferStep, pool: _TransferPool) -> bool:
    mode = await mode_of(files, step.target) if step.replaces else None
    await _copy(files, step.source, step.target, mode, pool.file_progress())
    return True


async def _put_step(files: FilesClient, step: TransferStep, pool: _TransferPool, *, resume: bool) -> bool:
    local = Path(step.source)
    if resume and await _is_stored(files, local, step.target):
        return False
    with local.open("rb") as source:
        before = os.fstat(source.fileno())
        mode = None if step.replaces else step.found.mode
        await files.put(source, step.target, size=before.st_size, mode=mode, progress=pool.file_progress())
        if was_written(source, before):
            await check_unmixed(files, local, step.target)
    return True


async def _is_stored(files: FilesClient, local: Path, path: str) -> bool:
    """Return whether the file system has the content of a local file at `path` already."""
    try:
        stat, spans = await _stored_checksums(files, path)
    except Failure:
        return False
    return await asyncio.to_thread(_has_content, local, stat.size, spans)


async def _get_batch(metadata: MetadataClient, reader: BatchReader, steps: Sequence[TransferStep]) -> dict[int, int]:
    """Fetch small files in the versions that the plan has found. Return the sizes of those fetched, by step."""
    stats = [step.found for step in steps if isinstance(step.found, Stat)]
    chunks = await metadata.small_chunks(stats)
    contents = await reader.read(chunks.values())
    sizes = {}
    for step, stat in zip(steps, stats, strict=True):
        content = contents.get(chunks[stat.inode].chunk, b"") if stat.inode in chunks else b""
        if len(content) == stat.size and not (step.replaces and is_no_file(Path(step.target))):
            with suppress(OSError):
                with whole_file(step.target, stat.mode) as file:
                    file.write(content)
                sizes[step.number] = stat.size
    return sizes


async def _get_step(files: FilesClient, step: TransferStep, pool: _TransferPool, *, resume: bool) -> bool:
    local = Path(step.target)
    if resume:
        stat, spans = await _stored_checksums(files, step.source)
        if await asyncio.to_thread(_has_content, local, stat.size, spans):
            return False
        # Somebody may have stored the part that an earlier get left behind. That name then is a target of this get.
        if not is_no_file(local) and not await _has_sibling(files, step.source, part_of(local).name):
            kept_size = await asyncio.to_thread(_matching_size, part_of(local), spans)
            await _resume_get(files, step.source, stat, local, kept_size, pool)
            return True
    await get_file(files, step.source, local, step.found.mode, progress=pool.file_progress())
    return True


async def _has_sibling(files: FilesClient, path: str, name: str) -> bool:
    """Return whether the stored folder that contains `path` has an entry `name`."""
    try:
        await files.stat(join(path.rpartition("/")[0], name), follow=False)
    except NotFound:
        return False
    return True


async def _resume_get(
    files: FilesClient, path: str, stat: Stat, local: Path, kept_size: int, pool: _TransferPool
) -> None:
    """Continue an interrupted get: keep the right bytes of its temporary file, fetch the rest, and rename it."""
    with whole_file(local, stat.mode, keep_part=True) as sink:
        sink.truncate(kept_size)
        found = await files.get(path, sink, offset=kept_size, progress=pool.file_progress())
        if found.inode != stat.inode:  # the file was replaced, so the kept bytes are of the old version
            sink.truncate(0)
            await files.get(path, sink, progress=pool.file_progress())


async def _make_folder_or_link(files: FilesClient, step: TransferStep) -> None:
    if step.found.kind == "folder":
        await make_folder(files, step.target, step.found)
    else:
        await link(files, step.target, step.found.target)


async def make_folder(files: FilesClient, path: str, original: Stat | LocalStat) -> None:
    """Make the copy of a folder, without its entries. The copy of a stored folder gets its extended attributes."""
    await files.mkdir(path, parents=True, mode=original.mode)
    if isinstance(original, Stat) and original.xattrs:
        await files.set_xattrs(path, dict(original.xattrs))


async def link(files: FilesClient, path: str, target: str, *, replaces_file: bool = False) -> None:
    """Make a symbolic link. An existing link is replaced in one step, and with `replaces_file` a file is, too."""
    try:
        await files.symlink(path, target)
        return
    except AlreadyExists:
        found = await files.stat(path, follow=False)
        if found.kind != "link" and not replaces_file:
            raise
    if found.target == target:
        return
    # The link is made under a temporary name, and renamed, in one request: no client sees the temporary name.
    # To remove the old name first would also remove an implied folder whose last entry it is.
    beside = join(path.rpartition("/")[0], f".{secrets.token_hex(8)}.part")
    made, renamed, _ = await files.change((MakeLink(beside, target), Rename(beside, path), Remove(beside)))
    raise_if_denied((made, renamed))


# --- a source that changes
def was_written(source: IO[bytes] | io.RawIOBase, before: os.stat_result) -> bool:
    """Return whether an open local file's modification time differs from that in the status `before`.

    Always False for a file of up to `SMALL_SIZE_MAX` bytes, which is read at once.
    """
    return before.st_size > SMALL_SIZE_MAX and os.fstat(source.fileno()).st_mtime_ns != before.st_mtime_ns


async def check_unmixed(files: FilesClient, local: Path, path: str) -> None:
    """Raise OSError unless the local file still begins with the content stored at `path`. A log that grew passes."""
    try:
        stat, spans = await _stored_checksums(files, path)
    except Failure as error:  # its class may say that nothing was changed
        text = f"{path} is stored, but may mix old and new parts: the local file has changed, and the check has failed"
        raise OSError(errno.EIO, f"{text}: {error}", os.fspath(local)) from error
    if await asyncio.to_thread(_matching_size, local, spans) != stat.size:
        text = (
            f"the local file has changed while it was read, so {path} may mix old and new parts; upload the file again"
        )
        raise OSError(errno.EBUSY, text, os.fspath(local))


# --- comparing a local file with a stored file
async def _stored_checksums(files: FilesClient, path: str) -> tuple[Stat, list[CheckedSpan]]:
    """Return the `Stat` and the checksums of one version of a stored file."""
    reader = await files.open(path, pin=False)
    if reader.ranges:  # some of its bytes must be read
        reader = await files.open(path)
    async with reader:
        return reader.stat, await reader.checksums()


def _has_content(local: Path, size: int, spans: Sequence[CheckedSpan]) -> bool:
    """Return whether a local file has the size and the checksums of a stored file."""
    try:
        return local.is_file() and local.stat().st_size == size and _matching_size(local, spans) == size
    except OSError:
        return False


def _matching_size(local: Path, spans: Sequence[CheckedSpan]) -> int:
    """Return how many bytes at the start of a local file match a stored file, counted in whole spans."""
    done = 0
    with suppress(FileNotFoundError), local.open("rb") as file:
        for span in spans:
            checksums: list[int] = []
            left = span.size
            while piece := file.read(min(READ_SIZE, left)):
                checksums += block_checksums(piece)
                left -= len(piece)
            if left or seal_crc(checksums) != span.crc:
                break
            done += span.size
    return done
