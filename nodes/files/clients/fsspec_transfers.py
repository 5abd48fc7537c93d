"""The work of fsspec's `copy`, `mv`, `put`, `get` and `rm`, which take lists, patterns and folders.

Each call is planned as a whole (`plans`). If any step is refused, the call raises before it changes anything. Otherwise
it takes the steps one by one, up to the first failure. `mv` renames each file, so it never removes a file that it has
not moved. Between two topologies, `mv` copies a file, and then removes only the version that it has copied.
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
from ..operations import Compose, Part, Remove, Stat
from ..paths import join
from . import trees
from .connect import Files
from .fsspec_pairs import PairFinder, Paths, StrictLocalFileSystem, TransferCall, is_pattern, missing
from .localfiles import PIECE_SIZE, LocalSide, link_locally
from .metadata import raise_if_denied
from .os_errors import as_os_error
from .plans import StoredSide, TransferPair, TransferPlanner, TransferSide, TransferStep

if TYPE_CHECKING:
    from .fsspec_fs import ZactorFileSystem

T = TypeVar("T")
StepT = TypeVar("StepT", TransferStep, TransferPair)


def copy(fs: ZactorFileSystem, call: TransferCall) -> None:
    """Copy files and folders within one topology, or between two topologies."""
    is_into = _is_into(fs, call.targets)
    if single := _single_file(fs, fs, call, is_into=is_into):
        copy_file(fs, single.source, single.target)
        return
    side = _FsspecSide(fs)  # one object for both ends: only then does the planner protect the sources
    for step in _plan_steps(side, side, PairFinder(fs, fs, call).pairs(is_into=is_into), "copy"):
        if step.found.kind == "file":
            copy_file(fs, step.source, step.target)
        else:
            _make_folder_or_link(fs, step)


def copy_file(fs: ZactorFileSystem, source: str, target: str) -> int:
    """Copy one file now, even in a transaction. Return the source's inode if the topologies differ, or else 0."""
    with fs.locate(source) as (files, path, _):
        other, to = fs.find_files(fs._strip_protocol(target))
        if other is files:  # `fsspec_fs._connected` keeps one client for each `topology` and `dir`
            fs.make_room(files, to)
            files.copy(path, to)
            return 0
    with fs.open(source, "rb") as reader, fs.open(target, "wb", autocommit=True) as writer:
        shutil.copyfileobj(reader, writer, PIECE_SIZE)
        inode = int(reader.details["ino"])
    with fs.locate(source) as (files, path, _):
        if xattrs := files.stat(path).xattrs:
            other.set_xattrs(to, dict(xattrs))
    return inode


def move(fs: ZactorFileSystem, call: TransferCall) -> None:
    """Move files and folders. A single file or folder within one topology is renamed in one step."""
    source = call.sources
    target = call.targets
    if isinstance(source, str) and isinstance(target, str) and not is_pattern(fs, source):
        name = fs._strip_protocol(source)
        to = fs._strip_protocol(target)
        if name == to:
            if not fs.lexists(name):
                raise missing(name)
            return
        if call.maxdepth is None and _are_in_one_topology(fs, name, to):
            _rename(fs, name, to, has_slash=target.endswith("/"))
            return
    side = _FsspecSide(fs)
    steps = _plan_steps(side, side, PairFinder(fs, fs, call).pairs(is_into=_is_into(fs, target)), "move")
    for step in steps:
        if step.found.kind == "folder":
            _make_folder_or_link(fs, step)
        else:
            _move_one(fs, step)
    targets = {step.target for step in steps}
    folders = {step.source for step in steps if step.found.kind == "folder"}
    _remove_empty(fs, folders - targets)


def _are_in_one_topology(fs: ZactorFileSystem, source: str, target: str) -> bool:
    source_files, _ = fs.find_files(source)
    target_files, _ = fs.find_files(target)
    return source_files is target_files


def _rename(fs: ZactorFileSystem, name: str, to: str, *, has_slash: bool) -> None:
    """Rename `name` to `to`. If `to` is a folder, or was written with a slash at its end, move `name` into it."""
    target_kind = fs.kind(to, follow=True)
    if target_kind == "folder" or has_slash:
        to = join(to, name.rpartition("/")[2])
    with fs.locate(name) as (files, source, _):
        _, target = fs.find_files(to)
        if target_kind is None:
            fs.make_room(files, target)
        elif files.stat(source, follow=False).kind == "link":
            # The plan is only a check: it refuses a link that would replace its own target.
            side = _FsspecSide(fs)
            _plan_steps(side, side, [TransferPair(name, to)], "rename")
        files.rename(source, target)


def _move_one(fs: ZactorFileSystem, step: TransferStep) -> None:
    """Move one file or link: by a rename within a topology, and by a copy and a removal between topologies."""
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
                other.remove(target)  # the copy would follow the link
            _remove_version(files, source, copy_file(fs, step.source, step.target))


def _remove_version(files: Files, path: str, inode: int) -> None:
    """Remove a file, but raise `OtherVersion` if the path no longer has this inode.

    `Remove` cannot check the inode, so `Compose` first renames the file.
    """
    beside = f"/.{secrets.token_hex(8)}.moved"
    outcome, _ = files.change((Compose(beside, (Part(path, inode),)), Remove(beside)))
    raise_if_denied((outcome,))


def put(fs: ZactorFileSystem, call: TransferCall, callback: Any, options: dict[str, Any]) -> None:
    """Store local files and folders in the file system."""
    is_into = isinstance(call.targets, str) and fs.isdir(call.targets) and not fs.deferred.removes(call.targets)
    local = StrictLocalFileSystem()
    if single := _single_file(local, fs, call, is_into=is_into):
        for pair, child in _with_callbacks([single], callback):
            fs.put_file(pair.source, pair.target, callback=child, **options)
        return
    pairs = PairFinder(local, fs, call).pairs(is_into=is_into)
    steps = _plan_steps(LocalSide(may_block=True), _FsspecSide(fs), pairs, "copy")
    for step in steps:
        if step.found.kind == "other" and step.level:
            raise OSError(errno.EINVAL, "the source is not a file, a folder or a link", step.source)
    for step, child in _with_callbacks(steps, callback):
        if step.found.kind == "link":
            fs.deferred.run(partial(_make_folder_or_link, fs, step), writes=step.target)
        else:
            fs.put_file(step.source, step.target, callback=child, **options)


def get(fs: ZactorFileSystem, call: TransferCall, callback: Any, options: dict[str, Any]) -> None:
    """Fetch files and folders to this computer."""
    local = StrictLocalFileSystem()
    is_into = isinstance(call.targets, str) and os.path.isdir(local._strip_protocol(call.targets))
    if single := _single_file(fs, local, call, is_into=is_into):
        for pair, child in _with_callbacks([single], callback):
            fs.get_file(pair.source, pair.target, callback=child, **options)
        return
    pairs = PairFinder(fs, local, call).pairs(is_into=is_into)
    for step, child in _with_callbacks(
        _plan_steps(_FsspecSide(fs), LocalSide(may_block=True), pairs, "copy"), callback
    ):
        if step.found.kind == "link":
            os.makedirs(os.path.dirname(step.target), exist_ok=True)
            with suppress(FileNotFoundError, NotADirectoryError):  # a link may replace an empty folder
                os.rmdir(step.target)
            link_locally(step.target, step.found.target)
        else:
            fs.get_file(step.source, step.target, callback=child, **options)


def remove(fs: ZactorFileSystem, paths: Paths, *, recursive: bool, maxdepth: int | None) -> None:
    """Remove files and folders, and never follow a link. The root stays, and so does a folder beyond `maxdepth`."""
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
    side = _FsspecSide(fs)
    places: dict[str, int | None] = {}
    for name, depth in depths.items():
        with fs.locate(name) as (files, stored_path, _):
            if files.stat(stored_path, follow=False).kind == "folder" and not recursive:
                raise IsAFolder(f"{name} is a folder; pass recursive=True to remove it with its contents")
            # Links are resolved first, since another name of this call may be a link on the way to this name.
            place = _run_without_loop(side.place(name, False)) if len(depths) > 1 else name
            places[place] = depth
    for name in sorted(places, reverse=True):  # the content of a folder before the folder
        # `NotFound` is no error here: an implied folder disappears with its last entry.
        with fs.locate(name) as (files, stored_path, _), suppress(NotFound):
            if recursive:
                _remove_levels(files, stored_path, places[name])
            else:
                files.remove(stored_path)


def _remove_levels(files: Files, path: str, depth: int | None) -> None:
    """Remove a path, and `depth` levels below it, or all levels for None. Folders that are not empty then stay."""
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
        with fs.locate(folder) as (files, stored_path, _), suppress(NotFound, NotEmpty):
            if stored_path != "/" and files.stat(stored_path, follow=False).kind == "folder":
                files.remove(stored_path)


def _single_file(sources: Any, targets: Any, call: TransferCall, *, is_into: bool) -> TransferPair | None:
    """Return source and target if an fsspec call copies a single file, or else None. One file needs no plan."""
    if not isinstance(call.sources, str) or not isinstance(call.targets, str) or not sources.isfile(call.sources):
        return None
    source = sources._strip_protocol(call.sources)
    target = targets._strip_protocol(call.targets)
    goes_into = is_into or call.targets.endswith("/")
    return TransferPair(source, join(target, source.rpartition("/")[2]) if goes_into else target)


def _is_into(fs: ZactorFileSystem, target: Paths) -> bool:
    return isinstance(target, str) and fs.isdir(target)


def _make_folder_or_link(fs: ZactorFileSystem, step: TransferStep) -> None:
    with fs.locate(step.target) as (files, stored_path, _):
        if step.found.kind == "folder":
            files.run(lambda client: trees.make_folder(client, stored_path, step.found))
            return
        fs.make_room(files, stored_path)
        if fs.kind(step.target, follow=False) == "folder":  # a link may replace an empty folder
            files.remove(stored_path)
            fs.make_room(files, stored_path)  # an implied folder above has disappeared with its last entry
        files.run(lambda client: trees.link(client, stored_path, step.found.target))


def _with_callbacks(steps: list[StepT], callback: Any) -> Iterator[tuple[StepT, Any]]:
    """Yield each step with its own progress callback, a branch of fsspec's `callback` for the whole call."""
    callback.set_size(len(steps))
    for step in callback.wrap(steps):
        with callback.branched(step.source, step.target) as child:
            yield step, child


def _plan_steps(
    sources: TransferSide, targets: TransferSide, pairs: list[TransferPair], verb: Literal["copy", "move", "rename"]
) -> list[TransferStep]:
    """Plan all pairs of a call, and return the steps in order. Raises the first refusal as an OSError."""
    planner = TransferPlanner(sources, targets, verb, follows_files=verb == "copy", is_in_order=True)
    for pair in pairs:
        with as_os_error(pair.source):
            _run_without_loop(planner.add(pair))
    steps: list[TransferStep] = []
    for plan in planner.finish():
        for refused in plan.refused:
            with as_os_error(refused.source):
                raise refused.error
        for step in plan.steps:
            # With `maxdepth`, fsspec's specification makes no folder on the last level.
            is_on_last_level = bool(plan.pair.depth) and step.level == plan.pair.depth
            if not (is_on_last_level and step.found.kind == "folder"):
                steps.append(step)
    return steps


def _run_without_loop(work: Coroutine[Any, Any, T]) -> T:
    """Run a planner's coroutine to its end, without an event loop. Its sides block, so it never suspends."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("bug in zactor: a file transfer tried to await something, but it runs without an event loop")


class _BlockingNames:
    """Gives a blocking client the async interface `plans.NameQueries`. The methods still block."""

    def __init__(self, files: Files) -> None:
        self._files = files

    async def stat(self, path: str, follow: bool) -> Stat:
        return self._files.stat(path, follow)

    async def list(self, path: str) -> AsyncIterator[Stat]:
        for item in self._files.list(path):
            yield item


class _FsspecSide:
    """Lets `TransferPlanner` examine a `ZactorFileSystem` as source or target. A path in another topology is a URL."""

    def __init__(self, fs: ZactorFileSystem) -> None:
        self._fs = fs
        self._sides: dict[Files, StoredSide] = {}

    async def stat(self, path: str, follow: bool) -> Stat:
        side, stored_path = self._side_of(path)
        return await side.stat(stored_path, follow)

    async def entries(self, folder: str) -> dict[str, Stat]:
        side, stored_path = self._side_of(folder)
        return await side.entries(stored_path)

    async def place(self, path: str, follow: bool) -> str:
        side, stored_path = self._side_of(path)
        # The part before `stored_path` is the URL of another topology, or "".
        return path.removesuffix(stored_path) + await side.place(stored_path, follow)

    def _side_of(self, name: str) -> tuple[StoredSide, str]:
        files, stored_path = self._fs.find_files(name)
        if files not in self._sides:
            self._sides[files] = StoredSide(_BlockingNames(files))
        return self._sides[files], stored_path
