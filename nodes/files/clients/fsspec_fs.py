"""The fsspec adapter: pandas, dask and other libraries read and write `zactor://TOPOLOGY/path`.

`fsspec.AbstractFileSystem` is the specification, and explains the methods that have no docstring here. fsspec leaves
some choices open, and this adapter makes them so:

- An open file is one version, even if the file is replaced meanwhile.
- A written file appears whole when it is closed or collected. It does not appear if its `with` block fails.
- Missing folders above a file are made (`auto_mkdir`), as in fsspec's other stores.
- A name that exists is taken literally, even if it contains `*`, `?` or `[`.

All file systems of a program that name the same topology share one client, which is closed when the program ends. A
path with the URL of another topology goes to that topology, so a list may mix topologies.
"""

from __future__ import annotations

import atexit
import io
import os
import re
import stat
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from fsspec import AbstractFileSystem
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.mapping import FSMap
from fsspec.utils import isfilelike, stringify_path

from zactor.errors import Failure, UserError
from zactor.live.home.discovery import find_running
from zactor.live.home.folders import FILE_SUFFIXES
from zactor.storage.atomic import is_no_file

from ..messages import IsAFolder, NotAFolder
from ..operations import Stat
from . import fsspec_transfers as transfers
from .connect import Files
from .fsspec_deferred import DeferredCalls, ZactorTransaction, already_open
from .fsspec_file import CompressedFile, TextFile, ZactorFile, close_collected, close_writers
from .fsspec_pairs import MAGIC, MISSING, TransferCall, check_depth, is_pattern, missing, paths_of, removed_paths_of
from .localfiles import PIECE_SIZE, make_local_folder, read_pieces, whole_file
from .os_errors import as_os_error
from .trees import check_unmixed, join, was_written

PROTOCOL = "zactor"
URL = f"{PROTOCOL}://"

_SLASHES = re.compile("/{2,}")
_TYPES = {"file": ("file", stat.S_IFREG), "folder": ("directory", stat.S_IFDIR), "link": ("link", stat.S_IFLNK)}

_OPEN_MODES = {"overwrite": "wb", "create": "xb"}
"""The modes of `pipe_file` and `put_file`, as modes of `open`. fsspec's own methods use `wb` also for "create"."""


class StrippedPath(str):
    """A path without `zactor://TOPOLOGY`. The attribute `topology` remembers the topology that the URL named."""

    topology = ""


class ZactorFileSystem(AbstractFileSystem):
    """The file system of a running topology, for fsspec.

    Args:
        topology: The name or the file of the topology. None: the only topology that runs.
        dir: The folder in which topologies keep their state, like `--dir` on the command line.
        auto_mkdir: Whether missing folders above a new file are made.

    Raises:
        OSError: From any method, with the errno that a local file system would give.
        UserError: From any method, if the topology does not run or has no file system.
    """

    protocol = PROTOCOL
    root_marker = "/"
    transaction_type = ZactorTransaction

    def __init__(
        self,
        topology: str | None = None,
        dir: str | None = None,  # noqa: A002 - the name of the flag `--dir`
        auto_mkdir: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(topology=topology, dir=dir, auto_mkdir=auto_mkdir, **options)
        self.auto_mkdir = auto_mkdir
        self._key = _TopologyKey(topology, None if dir is None else os.fspath(dir))
        # fsspec calls `_strip_protocol` on the class before it has an instance, and later on the instance. Only the
        # instance can tell its own topology from others.
        self._strip_protocol = self._name  # type: ignore[method-assign]

    @property
    def files(self) -> Files:
        """The blocking client of this file system's topology. The first use connects."""
        return _connected(self._key)

    @property
    def deferred(self) -> DeferredCalls:
        """An object that postpones copies, moves and removals to the end of a transaction, if one is open."""
        return DeferredCalls(self)

    def start_transaction(self) -> Any:
        """Begin a transaction without a `with` block. Raises OSError within another transaction."""
        if self._intrans:
            raise already_open()
        return super().start_transaction()

    @property
    def fsid(self) -> str:
        return f"{PROTOCOL}_{self._key.topology or ''}"

    # --- names
    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(each) for each in path]
        if isinstance(path, StrippedPath):
            return path  # a second pass would lose `topology`
        written = stringify_path(path)
        topology = ""
        if written.startswith(URL):
            topology, _, written = written.removeprefix(URL).partition("/")
        written = written.removeprefix(f"{PROTOCOL}::")
        stripped = StrippedPath(_SLASHES.sub("/", f"/{written}").rstrip("/") or "/")
        stripped.topology = topology
        return stripped

    @classmethod
    def _parent(cls, path: Any) -> str:
        stripped = cls._strip_protocol(path)
        parent = StrippedPath(stripped.rpartition("/")[0] or "/")
        parent.topology = stripped.topology
        return parent

    def _name(self, path: Any) -> Any:
        """Return the normal form of a path: absolute within this topology, and a URL for another topology."""
        if isinstance(path, list):
            return [self._name(each) for each in path]
        stripped = type(self)._strip_protocol(path)
        if stripped.topology in ("", self._key.topology) or stripped.topology == self.files.topology:
            return str(stripped)
        return f"{URL}{stripped.topology}{stripped}"

    def find_files(self, name: str) -> tuple[Files, str]:
        """Return the `Files` client for the topology of a path or URL, and the path there. Connects if needed."""
        stripped = type(self)._strip_protocol(name)
        key = self._key._replace(topology=stripped.topology) if name.startswith(URL) else self._key
        return _connected(key), str(stripped)

    @contextmanager
    def locate(self, path: Any) -> Iterator[tuple[Files, str, str]]:
        """Give the block a path's client, its path in that topology, and its normal form. Failures become OSErrors."""
        name = self._name(path)
        with as_os_error(name):
            yield *self.find_files(name), name

    def unstrip_protocol(self, name: str) -> str:
        path: str = self._name(name)
        if path.startswith(URL):
            return path
        topology = self._key.topology
        # The URL gets the topology's name. A URL cannot hold a file, and without a name it may mean another topology
        # tomorrow.
        is_name = topology and "/" not in topology and Path(topology).suffix not in FILE_SUFFIXES
        return f"{URL}{topology if is_name else self.files.topology}{path}"

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, Any]:
        if not path.startswith(URL):
            return {}
        topology = path.removeprefix(URL).partition("/")[0]
        return {"topology": topology} if topology else {}

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        """Return the names that match a pattern. A part of the pattern that exists as a name is taken literally."""
        name = self._name(path)
        if not MAGIC.search(name):
            return super().glob(path, maxdepth=maxdepth, **options)
        if self.lexists(name):
            return {name: self.info(name)} if options.get("detail") else [name]
        names = name.split("/")
        for depth, part in enumerate(names):
            if MAGIC.search(part) and self.lexists("/".join(name.split("/")[: depth + 1])):
                names[depth] = MAGIC.sub(r"[\g<0>]", part)
        end = "/" if path.endswith("/") else ""
        return super().glob("/".join(names) + end, maxdepth=maxdepth, **options)

    def get_mapper(
        self, root: str = "", check: bool = False, create: bool = False, missing_exceptions: Any = None
    ) -> LiteralMapper:
        """Return the files below `root` as a dict of bytes. No key is a pattern."""
        return LiteralMapper(root, self, check, create, missing_exceptions)

    # --- reading names
    def info(self, path: str, **_options: Any) -> dict[str, Any]:
        with self.locate(path) as (files, stored_path, name):
            found = files.stat(stored_path, follow=False)
            return self.details_of(name, found, files.stat(stored_path) if found.kind == "link" else found)

    def ls(self, path: str, detail: bool = True, **_options: Any) -> list[Any]:
        with self.locate(path) as (files, stored_path, name):
            own = files.stat(stored_path)
            if own.kind != "folder":
                found = [self.details_of(name, own, own)]
            else:
                found = [self._entry_details(files, stored_path, name, item) for item in files.list(stored_path)]
        return found if detail else [each["name"] for each in found]

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **options: Any
    ) -> Iterator[Any]:
        """Walk a tree as fsspec does, but raise if an existing folder cannot be listed. `find` and `glob` use this."""
        yield from super().walk(path, maxdepth, topdown, on_error or _raise_unless_missing, **options)

    def isdir(self, path: str) -> bool:
        return self.kind(path, follow=True) == "folder"

    def isfile(self, path: str) -> bool:
        return self.kind(path, follow=True) == "file"

    def exists(self, path: str, **_options: Any) -> bool:
        return self.kind(path, follow=True) is not None

    def lexists(self, path: str, **_options: Any) -> bool:
        return self.kind(path, follow=False) is not None

    def kind(self, path: str, *, follow: bool) -> str | None:
        """Return `file`, `folder` or `link` for a path, or None if it is missing. Other failures raise OSError."""
        try:
            with self.locate(path) as (files, stored_path, _):
                return files.stat(stored_path, follow).kind
        except OSError as error:
            _raise_unless_missing(error)
        return None

    def created(self, path: str) -> datetime:
        """Return the time of the last change. For a file that is also its creation, since each put makes a new file."""
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    modified = created

    def checksum(self, path: str) -> int:
        found = self.info(path)
        return int(found["ino"]) << 32 | int(found["checksum"])

    def _entry_details(self, files: Files, folder: str, name: str, item: Stat) -> dict[str, Any]:
        """Return fsspec's details for an entry of a folder. A link to a folder stays a link, so no walk can loop."""
        path = join(name, item.name)
        if item.kind != "link":
            return self.details_of(path, item, item)
        try:
            target = files.stat(join(folder, item.name))
        except Failure:
            return self.details_of(path, item, item)
        return self.details_of(path, item, item if target.kind == "folder" else target)

    def details_of(self, path: str, own: Stat, target: Stat) -> dict[str, Any]:
        """Return fsspec's dict of details. `own` describes the name itself, and `target` the file behind a link."""
        kind, file_type = _TYPES[target.kind]
        details = {
            "name": path,
            "size": target.size,
            "type": kind,
            "created": target.mtime_ns / 1e9,
            "mtime": target.mtime_ns / 1e9,
            "ino": target.inode,
            "mode": file_type | target.mode,
            "checksum": target.checksum,
            "islink": own.kind == "link",
        }
        return details | {"destination": own.target} if own.kind == "link" else details

    # --- changing names
    def mkdir(self, path: str, create_parents: bool = True, **_options: Any) -> None:
        if self.deferred.removes(path):  # the folder still exists, so it is made again after the removal
            self.makedirs(path, exist_ok=True)
            return
        with self.locate(path) as (files, stored_path, _):
            if create_parents:
                _make_parents(files, stored_path)
            files.mkdir(stored_path)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not exist_ok:
            self.mkdir(path)
            return
        with self.locate(path) as (files, stored_path, _):
            if self.deferred.removes(path):
                self.deferred.run(lambda: files.mkdir(stored_path, parents=True), writes=path)
            elif stored_path != "/":
                files.mkdir(stored_path, parents=True)

    def rmdir(self, path: str) -> None:
        self.deferred.run(lambda: self._remove(path, is_folder=True), removes=paths_of(path))

    def rm_file(self, path: str) -> None:
        self.deferred.run(lambda: self._remove(path, is_folder=False), removes=paths_of(path))

    _rm = rm_file

    def _remove(self, path: str, *, is_folder: bool) -> None:
        with self.locate(path) as (files, stored_path, name):
            if (files.stat(stored_path, follow=False).kind == "folder") != is_folder:
                raise NotAFolder(f"{name} is not a folder") if is_folder else IsAFolder(f"{name} is a folder")
            files.remove(stored_path)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        check_depth(maxdepth)
        paths = removed_paths_of(path)
        if _is_called_by_mapper():
            _remove_keys(self, [paths] if isinstance(paths, str) else paths, recursive=recursive)
            return
        self.deferred.run(lambda: transfers.remove(self, paths, recursive=recursive, maxdepth=maxdepth), removes=paths)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_options: Any) -> None:
        """Move files and folders. A single name is renamed in one step, and several names are moved one by one."""
        call = TransferCall(removed_paths_of(path1), paths_of(path2), recursive, maxdepth, moves=True)
        self.deferred.run(lambda: transfers.move(self, call), writes=call.targets, removes=call.sources)

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **_options: Any,
    ) -> None:
        """Copy files and folders. A missing source raises `FileNotFoundError`, unless `on_error` is "ignore"."""
        skips = on_error == "ignore"
        call = TransferCall(paths_of(path1), paths_of(path2), recursive, maxdepth, skips_missing=skips)
        self.deferred.run(
            lambda: transfers.copy(self, call), reads=None if skips else call.sources, writes=call.targets
        )

    def cp_file(self, path1: str, path2: str, **_options: Any) -> None:
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
            return
        source = self._name(path1)
        target = self._name(path2)
        self.deferred.run(lambda: transfers.copy_file(self, source, target), reads=source, writes=target)

    def touch(self, path: str, truncate: bool = True, **_options: Any) -> None:
        if not truncate and self.exists(path):
            raise NotImplementedError(
                "touch(truncate=False) is not supported for an existing file; truncate=True works, but erases the "
                "file's content"
            )
        if self._intrans:
            self.open(path, "wb").close()
            return
        with self.locate(path) as (files, stored_path, _):
            self.make_room(files, stored_path)
            files.create(stored_path, replace=True)

    def make_room(self, files: Files, path: str) -> None:
        """Make the missing folders above a path in the topology of `files`, unless `auto_mkdir` is off."""
        if self.auto_mkdir:
            _make_parents(files, path)

    def make_parents(self, path: str) -> None:
        """Make the missing folders above a path or URL, unless `auto_mkdir` is off."""
        with self.locate(path) as (files, stored_path, _):
            self.make_room(files, stored_path)

    # --- content
    def _open(
        self,
        path: str,
        mode: str = "rb",
        block_size: Any = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **options: Any,
    ) -> ZactorFile:
        return ZactorFile(self, path, mode, block_size, autocommit, cache_options=cache_options, **options)

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: Any = None,
        cache_options: dict[str, Any] | None = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        """Open a file as fsspec does. A text or compressed file is discarded, too, if its `with` block fails."""
        text = {name: options.pop(name) for name in ("encoding", "errors", "newline") if name in options}
        is_text = "b" not in mode
        inner = super().open(
            path, mode.replace("t", "") + "b" if is_text else mode, block_size, cache_options, **options
        )
        if compression is not None:
            inner = CompressedFile(inner, self._name(path), compression)
        return TextFile(inner, **text) if is_text else inner

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **options: Any) -> Any:
        if not _is_called_by_mapper():
            return super().cat(path, recursive, on_error, **options)
        if isinstance(path, str):
            return self.cat_file(path)
        found: dict[str, bytes | OSError] = {}
        for each in path:
            try:
                found[each] = self.cat_file(each)
            except OSError as error:
                if on_error == "raise":
                    raise
                found[each] = error
        return found

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **_options: Any) -> bytes:
        with self.locate(path) as (files, stored_path, _):
            if start is None and end is None:
                return files.read(stored_path)
            with files.open(stored_path) as reader:
                first, last, _ = slice(start, end).indices(reader.stat.size)
                return reader.read(first, max(0, last - first))

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        _check_mode(mode)
        if self._intrans:  # the file must wait for the end of the transaction
            with self.open(path, _OPEN_MODES[mode], **options) as file:
                file.write(value)
            return
        with self.locate(path) as (files, stored_path, _):
            self.make_room(files, stored_path)
            files.put(io.BytesIO(value), stored_path, size=memoryview(value).nbytes, replace=mode != "create")

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        transfers.put(self, TransferCall(paths_of(lpath), paths_of(rpath), recursive, maxdepth), callback, options)

    def put_file(
        self, lpath: str, rpath: str, callback: Any = DEFAULT_CALLBACK, mode: str = "overwrite", **options: Any
    ) -> None:
        _check_mode(mode)
        if os.path.isdir(lpath):
            self.makedirs(rpath, exist_ok=True)
            return
        if self._intrans:
            with open(lpath, "rb") as source:
                callback.set_size(os.fstat(source.fileno()).st_size)
                with self.open(rpath, _OPEN_MODES[mode], **options) as target:
                    while piece := source.read(PIECE_SIZE):
                        callback.relative_update(target.write(piece))
            return
        with open(lpath, "rb", buffering=0) as file, self.locate(rpath) as (files, stored_path, _):
            before = os.fstat(file.fileno())
            size = before.st_size
            callback.set_size(size)
            self.make_room(files, stored_path)
            files.put(
                read_pieces(file), stored_path, size=size, replace=mode != "create", progress=callback.absolute_update
            )
            if was_written(file, before):
                files.run(lambda client: check_unmixed(client, Path(lpath), stored_path))

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        transfers.get(self, TransferCall(paths_of(rpath), paths_of(lpath), recursive, maxdepth), callback, options)

    def get_file(
        self, rpath: str, lpath: Any, callback: Any = DEFAULT_CALLBACK, outfile: Any = None, **_options: Any
    ) -> None:
        if outfile is None and isfilelike(lpath):
            outfile = lpath
        with self.locate(rpath) as (files, stored_path, _):
            if outfile is not None:
                _write_into(outfile, files, stored_path, callback)
                return
            found = files.stat(stored_path)
            target = Path(lpath)
            if found.kind == "folder":
                make_local_folder(lpath, found.mode)
            elif is_no_file(target):
                with target.open("wb") as pipe_or_device:
                    _write_into(pipe_or_device, files, stored_path, callback)
            else:
                callback.set_size(found.size)
                target.parent.mkdir(parents=True, exist_ok=True)
                with whole_file(target, found.mode) as file:
                    files.get(stored_path, file, progress=callback.absolute_update)


class LiteralMapper(FSMap):
    """The files below a folder as a dict of bytes, in which a key is never a pattern.

    fsspec's `FSMap` reads by `cat` and deletes by `rm`, and both take a missing name with `*`, `?` or `[` for a
    pattern. So `del mapper["a*"]` would delete other keys. `ZactorFileSystem.get_mapper` returns this class. But
    `fsspec.get_mapper(url)` makes an `FSMap` without asking the file system: see `_is_called_by_mapper`.
    """

    def __getitem__(self, key: str, default: bytes | None = None) -> Any:
        try:
            return self.fs.cat_file(self._key_to_str(key))
        except self.missing_exceptions as error:
            if default is not None:
                return default
            raise KeyError(key) from error

    def getitems(self, keys: Iterable[str], on_error: str = "raise") -> dict[str, Any]:
        """Read several keys. `on_error` says what to do with the error of a key: `raise`, `return` or `omit`."""
        found: dict[str, Any] = {}
        for key in keys:
            try:
                found[key] = self[key]
            except (KeyError, OSError) as error:
                if on_error == "raise":
                    raise
                if on_error == "return":
                    found[key] = error
        return found

    def __delitem__(self, key: str) -> None:
        try:
            self.delitems([key])
        except self.missing_exceptions as error:
            raise KeyError(key) from error

    def delitems(self, keys: Iterable[str]) -> None:
        """Delete several keys. Raises `FileNotFoundError` for a missing key, before anything is deleted."""
        _remove_keys(self.fs, list(map(self._key_to_str, keys)), recursive=False)

    def clear(self) -> None:
        """Delete all keys. A missing root has no keys, even if its name would match other folders."""
        if not is_pattern(self.fs, self.root):
            super().clear()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.root, self.fs, False, False, self.missing_exceptions)


def _is_called_by_mapper() -> bool:
    """Return whether fsspec's `FSMap` has called the present method, whose paths then are keys, and never patterns.

    `FSMap` passes plain texts to `cat` and `rm`, so only the caller tells a key from a pattern.
    """
    # Frame 2 is the caller of `cat` or `rm`. A wrapper around those methods would hide it.
    return sys._getframe(2).f_globals.get("__name__") == "fsspec.mapping"


def _remove_keys(fs: ZactorFileSystem, paths: list[str], *, recursive: bool) -> None:
    """Remove the files of a mapper's keys, or its root. Raises `FileNotFoundError` before anything is removed."""
    paths = list(dict.fromkeys(paths))
    if recursive:
        fs.rm([path for path in paths if not is_pattern(fs, path)], recursive=True)
        return
    like_patterns = [path for path in paths if MAGIC.search(path)]
    for path in like_patterns:
        if not fs.isfile(path):
            raise missing(path)
    fs.rm([path for path in paths if not MAGIC.search(path)])
    for path in like_patterns:
        fs.rm_file(path)  # not `rm`: if another client deletes the key first, `rm` would see a pattern


def _write_into(outfile: Any, files: Files, path: str, callback: Any) -> None:
    """Write a stored file to `outfile` in the calling thread. `outfile` may itself need the client's thread."""
    with files.open(path) as reader:
        callback.set_size(reader.stat.size)
        for offset in range(0, reader.stat.size, PIECE_SIZE):
            outfile.write(reader.read(offset, PIECE_SIZE))
            callback.absolute_update(min(offset + PIECE_SIZE, reader.stat.size))


def _make_parents(files: Files, path: str) -> None:
    parent = path.rpartition("/")[0]
    if parent:
        files.mkdir(parent, parents=True)


def _raise_unless_missing(error: OSError) -> None:
    if error.errno not in MISSING:
        raise error


# --- one client for each topology
class _TopologyKey(NamedTuple):
    """The arguments `topology` and `dir` of a file system. File systems with equal arguments share a client."""

    topology: str | None
    folder: str | None


_connections: dict[tuple[int, _TopologyKey], Files] = {}
_connecting = threading.Lock()


def _connected(key: _TopologyKey) -> Files:
    """Return this process's client for a topology, and connect if needed. Raises `UserError` if that fails.

    Each call also closes the files that the garbage collector has found unclosed.
    """
    close_collected()
    process_key = (os.getpid(), key)  # a forked child must not use its parent's client
    with _connecting:
        if process_key not in _connections:
            _connections[process_key] = _connect(key)
        return _connections[process_key]


def _connect(key: _TopologyKey) -> Files:
    if key.folder is None:
        return Files(key.topology, may_block=True)
    return Files(find_running(key.topology, Path(key.folder), "topology=NAME or topology=FILE")[0], may_block=True)


def disconnect() -> None:
    """Close all clients that fsspec has opened in this process. A file system that is used later connects again."""
    with _connecting:
        for (process, _), files in list(_connections.items()):
            if process == os.getpid():
                with suppress(Failure, UserError, OSError):
                    files.close()
        _connections.clear()


atexit.register(disconnect)
atexit.register(close_writers)  # the last function runs first


def _check_mode(mode: str) -> None:
    """Refuse an unknown mode of `pipe_file` or `put_file`. fsspec would replace the file, also for "append"."""
    if mode not in _OPEN_MODES:
        raise ValueError(f"mode must be 'overwrite' or 'create', not {mode!r}; to append, open the file with mode 'ab'")
