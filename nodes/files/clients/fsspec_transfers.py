"""fsspec's `copy`, `mv`, `put`, `get` and `rm` of several names.

A call is planned as a whole (`plans`), and raises before it changes anything if a step is refused. It then takes the
steps one by one, up to the first failure. `mv` renames each file, so it never removes what it has not moved; between
two topologies it removes only the version that it has copied.
"""

from __future__ import annotations

import errno
import os
import secrets
import shutil
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from ..messages import IsAFolder, NotEmpty, NotFound
from ..operations import Compose, Denied, Part, Remove, Stat
from ..paths import join
from . import trees
from .connect import Files
from .fsspec_file import as_os_error
from .fsspec_pairs import PairFinder, Paths, StrictLocalFileSystem, TransferCall, is_pattern, missing
from .localfiles import PIECE_SIZE, LocalSide, link_locally
from .metadata import refusal
from .plans import StoredSide, TransferPair, TransferPlanner, TransferSide, TransferStep

if TYPE_CHECKING:
    from .fsspec_fs import ZactorFileSystem

T = TypeVar("T")
StepT = TypeVar("StepT", TransferStep, TransferPair)


def copy(fs: ZactorFileSystem, call: TransferCall) -> None:
    """Copy within the file system, or between two topologies."""
    is_into = _is_into(fs, call.targets)
    if single := _single_file(fs, fs, call, is_into=is_into):
        copy_file(fs, single.source, single.target)
        return
    side = _NamedSide(fs)
    for step in _steps(side, side, PairFinder(fs, fs, call).pairs(is_into=is_into), "copy"):
        if step.found.kind == "file":
            copy_file(fs, step.source, step.target)
        else:
            _make(fs, step)


def copy_file(fs: ZactorFileSystem, source: str, target: str) -> int:
    """Copy one file at once, also in a transaction. Return the version that went to another topology, or 0."""
    with fs.locate(source) as (files, path, _):
        other, to = fs.find_files(fs._strip_protocol(target))
        if other is files:
            fs.make_room(files, to)
            files.copy(path, to)
            return 0
    with fs.open(source, "rb") as reader, fs.open(target, "wb", autocommit=True) as writer:
        shutil.copyfileobj(reader, writer, PIECE_SIZE)
        return int(reader.details["ino"])


def move(fs: ZactorFileSystem, call: TransferCall) -> None:
    """Move names. A single one within a topology is renamed in one step, also a folder."""
    source, target, side = call.sources, call.targets, _NamedSide(fs)
    if isinstance(source, str) and isinstance(target, str) and not is_pattern(fs, source):
        name, to = fs._strip_protocol(source), fs._strip_protocol(target)
        if name == to:
            if not fs.lexists(name):
                raise missing(name)
            return
        if call.maxdepth is None and fs.find_files(name)[0] is fs.find_files(to)[0]:
            _rename(fs, name, to, has_slash=target.endswith("/"))
            return
    steps = _steps(side, side, PairFinder(fs, fs, call).pairs(is_into=_is_into(fs, target)), "move")
    for step in steps:
        if step.found.kind == "folder":
            _make(fs, step)
        else:
            _move_one(fs, step)
    targets = {step.target for step in steps}
    folders = {step.source for step in steps if step.found.kind == "folder"}
    _remove_empty(fs, folders - targets)


def _rename(fs: ZactorFileSystem, name: str, to: str, *, has_slash: bool) -> None:
    there = fs.kind(to, follow=True)
    if there == "folder" or has_slash:
        to = join(to, name.rpartition("/")[2])
    with fs.locate(name) as (files, source, _):
        target = fs.find_files(to)[1]
        if there is None:
            fs.make_room(files, target)
        elif files.stat(source, follow=False).kind == "link":  # it must not replace the file that it leads to
            side = _NamedSide(fs)
            _steps(side, side, [TransferPair(name, to)], "rename")
        files.rename(source, target)


def _move_one(fs: ZactorFileSystem, step: TransferStep) -> None:
    with fs.locate(step.source) as (files, source, _):
        other, target = fs.find_files(step.target)
        fs.make_room(other, target)
        if other is files:
            files.rename(source, target)
        elif step.found.kind == "link":
            other.run(lambda client: trees.link(client, target, step.found.target, replaces_file=True))
            files.remove(source)
        else:
            if fs.lexists(step.target) and other.stat(target, follow=False).kind == "link":
                other.remove(target)  # the copy would go through it
            _remove_version(files, source, copy_file(fs, step.source, step.target))


def _remove_version(files: Files, path: str, inode: int) -> None:
    """Remove a file unless it was replaced. `Compose` checks the version, which `Remove` cannot."""
    beside = f"/.{secrets.token_hex(8)}.moved"
    outcome, _ = files.change((Compose(beside, (Part(path, inode),)), Remove(beside)))
    if isinstance(outcome, Denied):
        raise refusal(outcome)


def put(fs: ZactorFileSystem, call: TransferCall, callback: Any, options: dict[str, Any]) -> None:
    """Store local files and folders."""
    is_into = isinstance(call.targets, str) and fs.isdir(call.targets) and not fs.deferred.removes(call.targets)
    local = StrictLocalFileSystem()
    if single := _single_file(local, fs, call, is_into=is_into):
        for pair, child in _with_callbacks([single], callback):
            fs.put_file(pair.source, pair.target, callback=child, **options)
        return
    pairs = PairFinder(local, fs, call).pairs(is_into=is_into)
    steps = _steps(LocalSide(may_block=True), _NamedSide(fs), pairs, "copy")
    for step in steps:
        if step.found.kind == "other" and step.level:
            raise OSError(errno.EINVAL, "neither a file nor a folder nor a link", step.source)
    for step, child in _with_callbacks(steps, callback):
        if step.found.kind == "link":
            fs.deferred.run(partial(_make, fs, step), writes=step.target)
        else:
            fs.put_file(step.source, step.target, callback=child, **options)


def get(fs: ZactorFileSystem, call: TransferCall, callback: Any, options: dict[str, Any]) -> None:
    """Fetch files and folders."""
    local = StrictLocalFileSystem()
    is_into = isinstance(call.targets, str) and os.path.isdir(local._strip_protocol(call.targets))
    if single := _single_file(fs, local, call, is_into=is_into):
        for pair, child in _with_callbacks([single], callback):
            fs.get_file(pair.source, pair.target, callback=child, **options)
        return
    pairs = PairFinder(fs, local, call).pairs(is_into=is_into)
    for step, child in _with_callbacks(_steps(_NamedSide(fs), LocalSide(may_block=True), pairs, "copy"), callback):
        if step.found.kind == "link":
            os.makedirs(os.path.dirname(step.target), exist_ok=True)
            with suppress(FileNotFoundError, NotADirectoryError):  # the plan allows an empty folder
                os.rmdir(step.target)
            link_locally(step.target, step.found.target)
        else:
            fs.get_file(step.source, step.target, callback=child, **options)


def remove(fs: ZactorFileSystem, paths: Paths, *, recursive: bool, maxdepth: int | None) -> None:
    """Remove names, and no name behind a link. A folder with names beyond `maxdepth` stays, as does the root."""
    depths: dict[str, int | None] = {}  # the levels to remove below each name
    for path in [paths] if isinstance(paths, str) else paths:
        if not is_pattern(fs, path):
            depths[fs._strip_protocol(path)] = maxdepth
            continue
        matches = fs.glob(path, maxdepth=maxdepth)
        if not matches:
            raise missing(path)
        for name in matches:
            depths.setdefault(name, None if maxdepth is None else maxdepth - 1)
    places, side = {}, _NamedSide(fs)
    for name, depth in depths.items():
        with fs.locate(name) as (files, there, _):
            if files.stat(there, follow=False).kind == "folder" and not recursive:
                raise IsAFolder(f"{name} is a folder; pass recursive=True to remove it with all that is in it")
            places[_finish(side.place(name, False)) if len(depths) > 1 else name] = depth
    for name in sorted(places, reverse=True):
        with fs.locate(name) as (files, there, _), suppress(NotFound):  # an implied folder goes with its last entry
            _remove_levels(files, there, places[name]) if recursive else files.remove(there)


def _remove_levels(files: Files, path: str, depth: int | None) -> None:
    if depth is None and path != "/":
        files.remove_tree(path)
        return
    if depth != 0 and files.stat(path, follow=False).kind == "folder":
        for item in list(files.list(path)):
            with suppress(NotFound):
                _remove_levels(files, join(path, item.name), None if depth is None else depth - 1)
    if path != "/":
        with suppress(NotEmpty):
            files.remove(path)


def _remove_empty(fs: ZactorFileSystem, folders: set[str]) -> None:
    """Remove the folders that a move has emptied."""
    for folder in sorted(folders, reverse=True):
        with fs.locate(folder) as (files, there, _), suppress(NotFound, NotEmpty):
            if there != "/" and files.stat(there, follow=False).kind == "folder":
                files.remove(there)


def _single_file(sources: Any, targets: Any, call: TransferCall, *, is_into: bool) -> TransferPair | None:
    """Return the pair of a call that copies one file. It meets no other one, so it saves the queries of a plan."""
    if not isinstance(call.sources, str) or not isinstance(call.targets, str) or not sources.isfile(call.sources):
        return None
    source, target = sources._strip_protocol(call.sources), targets._strip_protocol(call.targets)
    goes_into = is_into or call.targets.endswith("/")
    return TransferPair(source, join(target, source.rpartition("/")[2]) if goes_into else target)


def _is_into(fs: ZactorFileSystem, target: Paths) -> bool:
    return isinstance(target, str) and fs.isdir(target)


def _make(fs: ZactorFileSystem, step: TransferStep) -> None:
    """Make the folder or the link of a step."""
    with fs.locate(step.target) as (files, there, _):
        if step.found.kind == "folder":
            files.mkdir(there, parents=True, mode=step.found.mode)
            return
        fs.make_room(files, there)
        if fs.kind(step.target, follow=False) == "folder":  # the plan allows an empty one, and no other one goes
            files.remove(there)
            fs.make_room(files, there)
        files.run(lambda client: trees.link(client, there, step.found.target))


def _with_callbacks(steps: list[StepT], callback: Any) -> Iterator[tuple[StepT, Any]]:
    callback.set_size(len(steps))
    for step in callback.wrap(steps):
        with callback.branched(step.source, step.target) as child:
            yield step, child


def _steps(
    sources: TransferSide, targets: TransferSide, pairs: list[TransferPair], verb: Literal["copy", "move", "rename"]
) -> list[TransferStep]:
    """Return the steps of a call. Raises the first refusal as an OSError."""
    planner = TransferPlanner(sources, targets, verb, follows_files=verb == "copy", is_in_order=True)
    for pair in pairs:
        with as_os_error(pair.source):
            _finish(planner.add(pair))
    steps: list[TransferStep] = []
    for plan in planner.finish():
        for refused in plan.refused:
            with as_os_error(refused.source):
                raise refused.error
        # With a depth, fsspec's specification makes no folder on the last level.
        is_cut = bool(plan.pair.depth)
        steps += [each for each in plan.steps if not (is_cut and each.level == plan.pair.depth and _is_folder(each))]
    return steps


def _is_folder(step: TransferStep) -> bool:
    return step.found.kind == "folder"


def _finish(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine of a planner whose sides block, so that it never waits for an event loop."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a side that blocks has awaited something")


class _BlockingNames:
    """The queries of a blocking client, as `plans.NameQueries`."""

    def __init__(self, files: Files) -> None:
        self._files = files

    async def stat(self, path: str, follow: bool) -> Stat:
        return self._files.stat(path, follow)

    async def list(self, path: str) -> AsyncIterator[Stat]:
        for item in self._files.list(path):
            yield item


class _NamedSide:
    """The names of an fsspec file system, as a `TransferSide`. Those of another topology are URLs."""

    def __init__(self, fs: ZactorFileSystem) -> None:
        self._fs = fs
        self._sides: dict[Files, StoredSide] = {}

    async def stat(self, path: str, follow: bool) -> Stat:
        side, there = self._side_of(path)
        return await side.stat(there, follow)

    async def entries(self, folder: str) -> dict[str, Stat]:
        side, there = self._side_of(folder)
        return await side.entries(there)

    async def place(self, path: str, follow: bool) -> str:
        side, there = self._side_of(path)
        return path.removesuffix(there) + await side.place(there, follow)

    def _side_of(self, name: str) -> tuple[StoredSide, str]:
        files, there = self._fs.find_files(name)
        if files not in self._sides:
            self._sides[files] = StoredSide(_BlockingNames(files))
        return self._sides[files], there
