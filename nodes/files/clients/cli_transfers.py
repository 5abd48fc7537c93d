"""The work of `zactor fs put`, `get`, `cp`, `mv` and `rm`. Each function returns the exit code.

A command first plans all of its sources together (`plans`), so that none replaces another one. It then takes
the plans in turn. A source that is refused or fails is named, and does not stop the others.
"""

from __future__ import annotations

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

from ..cli_paths import Destination, path_there, plain_path, stat_itself
from ..messages import IsAFolder
from ..paths import join
from . import trees
from .client import FilesClient
from .localfiles import LocalSide, progress_bar, read_pieces
from .plans import StoredSide, TransferPair, TransferPlan, TransferPlanner, TransferStep

T = TypeVar("T")


class CopyOptions(msgspec.Struct, frozen=True):
    """The flags of a command that copies."""

    recursive: bool = False
    resume: bool = False
    quiet: bool = False


async def put(files: FilesClient, sources: Sequence[str], to: str, how: CopyOptions) -> int:
    """Store local files and folders, or standard input."""
    destination, local = await Destination.of(files, to, len(sources)), LocalSide()
    planner = TransferPlanner(local, StoredSide(files))

    async def plan(source: str) -> None:
        if source == "-":
            await _put_file(files, source, destination.of_local(source, is_folder=False), how)
            return
        found = await local.stat(source, not how.recursive)
        await planner.add(destination.pair(source, destination.of_local(source, is_folder=found.kind == "folder")))

    async def store(plan: TransferPlan) -> list[str]:
        step = _single_file(plan)
        if step is not None and not how.resume:
            await _put_file(files, plan.pair.source, step.target, how)
            return []
        with progress_bar(plan.pair.target, None, quiet=how.quiet) as progress:
            return _problems(plan, await trees.put_planned(files, plan, resume=how.resume, progress=_bar(progress)))

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), store))


async def _put_file(files: FilesClient, local: str, path: str, how: CopyOptions) -> None:
    with opened(local) as source:
        status = os.fstat(source.fileno())
        is_plain = stat.S_ISREG(status.st_mode)  # a pipe has neither a size nor permissions
        size = status.st_size if is_plain else None
        mode = stat.S_IMODE(status.st_mode) if is_plain else None
        with progress_bar(path, size, quiet=how.quiet) as progress:
            await files.put(read_pieces(source), path, size=size, mode=mode, progress=progress)
        if local != "-" and trees.was_written(source, status):
            await trees.check_unmixed(files, Path(local), path)


async def get(files: FilesClient, sources: Sequence[str], to: str, how: CopyOptions) -> int:
    """Fetch files and folders."""
    planner = TransferPlanner(StoredSide(files), LocalSide())

    async def plan(each: str) -> None:
        source = await path_there(files, each)
        is_folder = (await files.stat(source, follow=not how.recursive)).kind == "folder"
        target = _local_target(to, each, is_folder=is_folder)
        if is_folder and not how.recursive:
            raise IsAFolder(f"{each} is a folder; add -r to fetch it with all that is in it")
        await planner.add(TransferPair(source, os.fspath(target), follows="files", is_named=target == Path(to)))

    async def fetch(plan: TransferPlan) -> list[str]:
        step = _single_file(plan)
        with progress_bar(plan.pair.source, None if step is None else step.found.size, quiet=how.quiet) as progress:
            if step is not None and not how.resume:
                await trees.get_file(files, step.source, Path(plan.pair.target), progress=progress)
                return []
            return _problems(plan, await trees.get_planned(files, plan, resume=how.resume, progress=_bar(progress)))

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), fetch))


def _local_target(local: str, path: str, *, is_folder: bool) -> Path:
    """Where what is fetched goes here. Raises UserError when a file should go into a folder that is missing."""
    target = Path(local)
    if local.endswith("/") and not target.is_dir() and (target.exists() or not is_folder):
        raise UserError(f"{local} is no folder")
    return target / (plain_path(path).rpartition("/")[2] or ".") if target.is_dir() else target


async def copy(files: FilesClient, sources: Sequence[str], to: str, how: CopyOptions) -> int:
    """Copy files and folders within the file system."""
    destination, side = await Destination.of(files, to, len(sources)), StoredSide(files)
    planner = TransferPlanner(side, side)

    async def plan(each: str) -> None:
        source = await path_there(files, each)
        is_folder = (await files.stat(source, follow=not how.recursive)).kind == "folder"
        if is_folder and not how.recursive:
            raise IsAFolder(f"{each} is a folder; add -r to copy it with all that is in it")
        await planner.add(destination.pair(source, destination.of_path(each, is_folder=is_folder)))

    async def carry_out(plan: TransferPlan) -> list[str]:
        return _problems(plan, await trees.copy_planned(files, plan))

    code = await for_each(sources, plan)
    return max(code, await for_each(planner.finish(), carry_out))


async def move(files: FilesClient, sources: Sequence[str], to: str) -> int:
    """Rename files and folders, each in one step."""
    destination, side = await Destination.of(files, to, len(sources)), StoredSide(files)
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
    """Remove files, and with `recursive` folders. The root itself stays."""

    async def remove_one(each: str) -> None:
        found = await stat_itself(files, each)
        if found.kind == "folder" and not recursive:
            raise IsAFolder(f"{each} is a folder; add -r to remove it with all that is in it")
        below = [join("/", item.name) async for item in files.list("/")] if found.name == "" else [plain_path(each)]
        for name in below:
            await trees.remove_tree(files, name)

    return await for_each(paths, remove_one)


async def for_each(sources: Iterable[T], work: Callable[[T], Awaitable[Sequence[str] | None]]) -> int:
    """Call `work` for each source, and print the problems that it returns or raises. Returns the exit code."""
    code = 0
    for source in sources:
        try:
            problems, failed = await work(source) or (), FAILED
        except Refused as refusal:
            problems, failed = [str(refusal)], FAILED
        except BrokenPipeError:
            raise  # the reader of our output has ended, as in `fs cat /log | head`
        except OSError as error:
            problems, failed = [text_of(error)], USAGE
        for problem in problems:
            say(problem)
            code = code or failed
    return code


@contextmanager
def opened(local: str) -> Iterator[io.RawIOBase]:
    """A file here, or standard input, without a buffer: see `read_pieces`."""
    if local == "-":
        standard_input: Any = sys.stdin.buffer  # of which types do not know what it reads from
        yield standard_input.raw
        return
    with open(local, "rb", buffering=0) as file:
        yield file


def text_of(error: OSError) -> str:
    """Return the line for an error of this computer."""
    where = f"{error.filename}: " if error.filename else ""
    return f"{where}{error.strerror or error}"


def _single_file(plan: TransferPlan) -> TransferStep | None:
    """Return the step of a plan whose source is a file, a pipe or a device."""
    return plan.steps[0] if plan.steps and not plan.steps[0].level and plan.steps[0].found.kind in _FILES else None


_FILES = ("file", "other")


def _problems(plan: TransferPlan, report: trees.TreeReport) -> list[str]:
    """One line for each failure in a tree. The refusals of the plan have their names already."""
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


def _bar(progress: Callable[[int], None] | None) -> trees.TreeProgress | None:
    """A bar that shows the bytes of all files."""
    return None if progress is None else lambda _files, size: progress(size)
