"""The work of `zactor fs put`, `get`, `cp`, `mv` and `rm`. Each of these functions returns the exit code.

A command first plans all its sources together (`plans`), so that no source replaces another. Then the command carries
the plans out, one by one. A source that is refused or fails is named on standard error, and does not stop the others.
"""

from __future__ import annotations

import errno
import io
import os
import stat
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from zactor.cli.common import FAILED, USAGE, say
from zactor.errors import Refused, UserError, ZactorError

from ..cli_paths import Destination, path_there, stat_itself
from ..messages import IsAFolder
from ..paths import join
from . import trees
from .client import FilesClient
from .localfiles import LocalSide, progress_bar, read_pieces
from .plans import StoredSide, TransferPair, TransferPlan, TransferPlanner, TransferStep, plain_path

T = TypeVar("T")


class CopyOptions(msgspec.Struct, frozen=True):
    """The flags `-r`, `--resume` and `-q` of the commands `put`, `get` and `cp`."""

    recursive: bool = False
    resume: bool = False
    quiet: bool = False


async def put(files: FilesClient, sources: Sequence[str], to: str, options: CopyOptions) -> int:
    """Run `zactor fs put`: store local files and folders, or standard input, at or in the path `to`."""
    destination = await Destination.of(files, to, len(sources))
    local = LocalSide()
    planner = TransferPlanner(local, StoredSide(files))

    async def plan(source: str) -> None:
        if source == "-":
            await _put_file(files, source, destination.of_local(source, is_folder=False), options)
            return
        found = await local.stat(source, not options.recursive)
        await planner.add(destination.pair(source, destination.of_local(source, is_folder=found.kind == "folder")))

    async def store(plan: TransferPlan) -> list[str]:
        step = _single_file(plan)
        if step is not None and not options.resume:
            await _put_file(files, plan.pair.source, step.target, options)
            return []
        with progress_bar(plan.pair.target, None, quiet=options.quiet) as progress:
            report = await trees.put_planned(files, plan, resume=options.resume, progress=_tree_progress(progress))
        return _problem_lines(plan, report)

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), store))


async def append(files: FilesClient, sources: Sequence[str], to: str, options: CopyOptions) -> int:
    """Run `zactor fs put --append`: add each local file, or standard input, to the file `to` or to a file in `to`."""
    destination = await Destination.of(files, to, 1)  # unlike copies, several sources may have one target

    async def add(source: str) -> None:
        await _put_file(files, source, destination.of_local(source, is_folder=False), options, appends=True)

    return await for_each(sources, add)


async def _put_file(files: FilesClient, local: str, path: str, options: CopyOptions, *, appends: bool = False) -> None:
    """Store one local file, pipe or standard input, or add it to the end of the file at `path`.

    Raises OSError if the local file was overwritten meanwhile. The stored file, which may be mixed, stays.
    """
    with opened(local) as source:
        status = os.fstat(source.fileno())
        is_regular = stat.S_ISREG(status.st_mode)  # a pipe has neither a size nor permissions
        size = status.st_size if is_regular else None
        mode = stat.S_IMODE(status.st_mode) if is_regular and await trees.mode_of(files, path) is None else None
        with progress_bar(path, size, quiet=options.quiet) as progress:
            store = files.append if appends else files.put
            await store(read_pieces(source), path, size=size, mode=mode, progress=progress)
        if local == "-" or not trees.was_written(source, status):
            return
        if not appends:
            await trees.check_unmixed(files, Path(local), path)
        elif os.fstat(source.fileno()).st_size <= status.st_size:  # a file that has grown is taken for a log
            raise OSError(
                errno.EBUSY,
                f"the source changed while it was read, so the data that was appended to {path} may be a mix of the "
                "source's old and new bytes",
                local,
            )


async def get(files: FilesClient, sources: Sequence[str], to: str, options: CopyOptions) -> int:
    """Run `zactor fs get`: fetch files and folders to or into the local path `to`."""
    planner = TransferPlanner(StoredSide(files), LocalSide())

    async def plan(each: str) -> None:
        source = await path_there(files, each)
        is_folder = (await files.stat(source, follow=not options.recursive)).kind == "folder"
        target = _local_target(to, each, is_folder=is_folder)
        if is_folder and not options.recursive:
            raise IsAFolder(f"{each} is a folder; add -r to fetch it with its contents")
        await planner.add(TransferPair(source, os.fspath(target), follows="files", is_named=target == Path(to)))

    async def fetch(plan: TransferPlan) -> list[str]:
        step = _single_file(plan)
        size = None if step is None else step.found.size
        with progress_bar(plan.pair.source, size, quiet=options.quiet) as progress:
            if step is not None and not options.resume:
                await trees.get_file(files, step.source, Path(plan.pair.target), step.found.mode, progress=progress)
                return []
            report = await trees.get_planned(files, plan, resume=options.resume, progress=_tree_progress(progress))
        return _problem_lines(plan, report)

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), fetch))


def _local_target(local: str, path: str, *, is_folder: bool) -> Path:
    """Return the local name for the stored `path`: in the folder `local` if that exists, or else `local` itself.

    Raises `UserError` if `local` ends with a slash, but is no folder and will not become one.
    """
    target = Path(local)
    if target.is_dir():
        return target / plain_path(path).rpartition("/")[2]
    if local.endswith("/") and (target.exists() or not is_folder):
        raise UserError(f"{local} is not a folder")
    return target


async def copy(files: FilesClient, sources: Sequence[str], to: str, options: CopyOptions) -> int:
    """Run `zactor fs cp`: copy files and folders within the file system."""
    destination = await Destination.of(files, to, len(sources))
    side = StoredSide(files)
    planner = TransferPlanner(side, side)

    async def plan(each: str) -> None:
        source = await path_there(files, each)
        is_folder = (await files.stat(source, follow=not options.recursive)).kind == "folder"
        if is_folder and not options.recursive:
            raise IsAFolder(f"{each} is a folder; add -r to copy it with its contents")
        await planner.add(destination.pair(source, destination.of_path(each, is_folder=is_folder)))

    async def carry_out(plan: TransferPlan) -> list[str]:
        return _problem_lines(plan, await trees.copy_planned(files, plan))

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), carry_out))


async def move(files: FilesClient, sources: Sequence[str], to: str) -> int:
    """Run `zactor fs mv`: rename files and folders, each in one step."""
    destination = await Destination.of(files, to, len(sources))
    side = StoredSide(files)
    planner = TransferPlanner(side, side, "rename")

    async def plan(each: str) -> None:
        found = await stat_itself(files, each)
        await planner.add(TransferPair(plain_path(each), destination.of_path(each, is_folder=found.kind == "folder")))

    async def rename(plan: TransferPlan) -> list[str]:
        for step in plan.steps:
            await files.rename(step.source, step.target)
        return [str(refused.error) for refused in plan.refused]

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), rename))


async def remove(files: FilesClient, paths: Sequence[str], *, recursive: bool) -> int:
    """Run `zactor fs rm`: remove files, and with `recursive` folders. The root is emptied, but stays."""

    async def remove_one(each: str) -> None:
        found = await stat_itself(files, each)
        if found.kind == "folder" and not recursive:
            raise IsAFolder(f"{each} is a folder; add -r to remove it with its contents")
        is_root = found.name == ""
        names = [join("/", item.name) async for item in files.list("/")] if is_root else [plain_path(each)]
        for name in names:
            await trees.remove_tree(files, name)

    return await for_each(paths, remove_one)


async def for_each(sources: Iterable[T], work: Callable[[T], Awaitable[Sequence[str] | None]]) -> int:
    """Call `work` for each source, and print the problems that it returns or raises.

    Returns the exit code of the first problem, or 0 without problems.
    """
    code = 0
    for source in sources:
        problem_code = FAILED
        try:
            problems = await work(source) or ()
        except Refused as refusal:
            problems = [str(refusal)]
        except BrokenPipeError:
            raise  # the reader of the output has ended, as in `zactor fs cat /log | head`
        except OSError as error:
            problems = [text_of(error)]
            problem_code = USAGE
        for problem in problems:
            say(problem)
            code = code or problem_code
    return code


@contextmanager
def opened(local: str) -> Iterator[io.RawIOBase]:
    """Open a local file for reading, or standard input for `-`. The file is unbuffered, as `read_pieces` needs it."""
    if local == "-":
        standard_input: Any = sys.stdin.buffer  # its declared type lacks `raw`
        yield standard_input.raw
        return
    with open(local, "rb", buffering=0) as file:
        yield file


def text_of(error: OSError) -> str:
    """Format a local error for the user as `FILE: reason`."""
    where = f"{error.filename}: " if error.filename else ""
    return f"{where}{error.strerror or error}"


def _single_file(plan: TransferPlan) -> TransferStep | None:
    """Return the only step of a plan whose source is a file, a pipe or a device. Return None for any other plan."""
    if not plan.steps:
        return None
    first = plan.steps[0]  # a folder that is named twice has steps only for the entries that have come meanwhile
    return first if first.level == 0 and first.found.kind in ("file", "other") else None


def _problem_lines(plan: TransferPlan, report: trees.TreeReport) -> list[str]:
    """Return a line for each failure in a report. A line begins with the path, unless the error names the path."""
    named = {id(refused.error) for refused in plan.refused}
    lines = []
    for problem in report.problems:
        error = problem.error
        if isinstance(error, OSError) and error.filename:
            lines.append(text_of(error))
        elif id(error) in named:
            lines.append(str(error))
        else:
            kind = "" if isinstance(error, ZactorError | OSError) else f"{type(error).__name__}: "
            lines.append(f"{problem.path}: {kind}{error}")
    return lines


def _tree_progress(progress: Callable[[int], None] | None) -> trees.TreeProgress | None:
    """Adapt a progress bar to the callback of a tree, so that the bar shows the bytes of all files together."""
    return None if progress is None else lambda _files, size: progress(size)
