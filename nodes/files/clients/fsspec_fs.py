"""The file system as one of fsspec: pandas, dask and others read and write `zactor://TOPOLOGY/path`.

fsspec leaves some choices to a file system. Here a file that is opened is one version, however often it is replaced
meanwhile; one that is written appears whole when it is closed, and not at all when its `with` ends by an exception or
nobody closes it. Folders above a file are made (`auto_mkdir`), as in fsspec's other stores. A name that exists
is that name, also when it has `*`, `?` or `[` in it. The specification is `fsspec.AbstractFileSystem`; the names below
that have no text of their own are explained there.

All file systems of a program that mean the same topology share one client, which goes when the program ends. A path
that comes by the URL of another topology leads there: a list may have paths of several.
"""

from __future__ import annotations

import atexit
import io
import os
import re
import stat
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from fsspec import AbstractFileSystem
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.utils import isfilelike, stringify_path

from zactor.errors import Failure, UserError
from zactor.home.discovery import find_running
from zactor.home.folders import FILE_SUFFIXES
from zactor.storage.atomic import is_no_file

from ..messages import IsAFolder, NotAFolder
from ..operations import Stat
from . import fsspec_transfers as transfers
from .connect import Files
from .fsspec_deferred import DeferredCalls, ZactorTransaction
from .fsspec_file import Compressed, Text, ZactorFile, as_os_error, forgotten
from .fsspec_pairs import MAGIC, MISSING, TransferCall, check_depth, paths_of, removed_paths_of
from .localfiles import PIECE_SIZE, read_pieces, whole_file
from .trees import check_unmixed, join, was_written

PROTOCOL = "zactor"
URL = f"{PROTOCOL}://"

_SLASHES = re.compile("/{2,}")


class Plain(str):
    """A path without its protocol and topology. It still knows the topology, if a URL had one."""

    topology = ""


class ZactorFileSystem(AbstractFileSystem):
    """The files of a running topology. `topology` is its name or its file, None for the only one that runs.

    `dir` is where topologies keep their state, as `--dir` of the command line. Raises OSError, with the numbers that
    a file system of this computer would give, and UserError when there is nothing to talk to.
    """

    protocol = PROTOCOL
    root_marker = "/"
    transaction_type = ZactorTransaction

    def __init__(
        self,
        topology: str | None = None,
        dir: str | None = None,  # noqa: A002 - as it is called everywhere
        auto_mkdir: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(topology=topology, dir=dir, auto_mkdir=auto_mkdir, **options)
        self.auto_mkdir = auto_mkdir
        self._meant = _Meant(topology, None if dir is None else os.fspath(dir))
        # fsspec asks the class for a path when it has no file system yet, and else the file system.
        self._strip_protocol = self._name  # type: ignore[method-assign]

    @property
    def files(self) -> Files:
        """The client, as `nodes.files.clients.connect` has it."""
        return _connected(self._meant)

    @property
    def deferred(self) -> DeferredCalls:
        """The calls that wait for the end of the transaction."""
        return DeferredCalls(self)

    @property
    def fsid(self) -> str:
        return f"{PROTOCOL}_{self._meant.topology or ''}"

    # --- names
    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(each) for each in path]
        if isinstance(path, Plain):
            return path
        written, topology = stringify_path(path), ""
        if written.startswith(URL):
            topology, _, written = written.removeprefix(URL).partition("/")
        plain = Plain(_SLASHES.sub("/", f"/{written.removeprefix(f'{PROTOCOL}::')}").rstrip("/") or "/")
        plain.topology = topology
        return plain

    @classmethod
    def _parent(cls, path: Any) -> str:
        plain = cls._strip_protocol(path)
        parent = Plain(plain.rpartition("/")[0] or "/")
        parent.topology = plain.topology
        return parent

    def _name(self, path: Any) -> Any:
        """Name a path as this file system does: one of another topology by its URL."""
        if isinstance(path, list):
            return [self._name(each) for each in path]
        plain = type(self)._strip_protocol(path)
        if plain.topology in ("", self._meant.topology) or plain.topology == self.files.topology:
            return str(plain)
        return f"{URL}{plain.topology}{plain}"

    def find_files(self, name: str) -> tuple[Files, str]:
        """The client for a name, and the path there."""
        plain = type(self)._strip_protocol(name)
        meant = self._meant._replace(topology=plain.topology) if name.startswith(URL) else self._meant
        return _connected(meant), str(plain)

    @contextmanager
    def locate(self, path: Any) -> Iterator[tuple[Files, str, str]]:
        """Give the client for a path, the path there, and its name here. In the block failures become OSErrors."""
        name = self._name(path)
        with as_os_error(name):
            yield *self.find_files(name), name

    def unstrip_protocol(self, name: str) -> str:
        path: str = self._name(name)
        if path.startswith(URL):
            return path
        said = self._meant.topology
        # A URL has no place for a topology's file; and without a topology it may mean another one tomorrow.
        is_name = said and "/" not in said and Path(said).suffix not in FILE_SUFFIXES
        return f"{URL}{said if is_name else self.files.topology}{path}"

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, Any]:
        if not path.startswith(URL):
            return {}
        topology = path.removeprefix(URL).partition("/")[0]
        return {"topology": topology} if topology else {}

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        """Find the names that match a pattern. A part of it that exists as a name is taken literally."""
        name = self._name(path)
        if not MAGIC.search(name):
            return super().glob(path, maxdepth=maxdepth, **options)
        if self.lexists(name):
            return {name: self.info(name)} if options.get("detail") else [name]
        names = name.split("/")
        for depth, part in enumerate(names):
            if MAGIC.search(part) and self.lexists("/".join(name.split("/")[: depth + 1])):
                names[depth] = MAGIC.sub(r"[\g<0>]", part)
        return super().glob("/".join(names) + "/" * path.endswith("/"), maxdepth=maxdepth, **options)

    # --- reading names
    def info(self, path: str, **_options: Any) -> dict[str, Any]:
        with self.locate(path) as (files, there, name):
            found = files.stat(there, follow=False)
            return self.details_of(name, found, files.stat(there) if found.kind == "link" else found)

    def ls(self, path: str, detail: bool = True, **_options: Any) -> list[Any]:
        with self.locate(path) as (files, there, name):
            own = files.stat(there)
            if own.kind != "folder":
                found = [self.details_of(name, own, own)]
            else:
                found = [self._details_in(files, there, name, item) for item in files.list(there)]
        return found if detail else [each["name"] for each in found]

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **options: Any
    ) -> Iterator[Any]:
        """Walk as fsspec does. But a folder that is there and cannot be listed raises, also in `find` and `glob`."""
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
        """Return the kind of a name; None if it is missing. Raises OSError if that cannot be learned."""
        try:
            with self.locate(path) as (files, there, _):
                return files.stat(there, follow).kind
        except OSError as error:
            _raise_unless_missing(error)
        return None

    def created(self, path: str) -> datetime:
        """The time of the last change. For a file it is also when it was created: each put makes a new one."""
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    modified = created

    def checksum(self, path: str) -> int:
        found = self.info(path)
        return int(found["ino"]) << 32 | int(found["checksum"])

    def _details_in(self, files: Files, folder: str, name: str, item: Stat) -> dict[str, Any]:
        """Details of an item in a listing. A link to a folder is shown as a link, so that no walk goes in circles."""
        path = join(name, item.name)
        if item.kind != "link":
            return self.details_of(path, item, item)
        try:
            target = files.stat(join(folder, item.name))
        except Failure:
            return self.details_of(path, item, item)
        return self.details_of(path, item, item if target.kind == "folder" else target)

    def details_of(self, path: str, own: Stat, target: Stat) -> dict[str, Any]:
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
        if self.deferred.removes(path):
            self.makedirs(path, exist_ok=True)
            return
        with self.locate(path) as (files, there, _):
            if create_parents:
                _make_parents(files, there)
            files.mkdir(there)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not exist_ok:
            self.mkdir(path)
            return
        with self.locate(path) as (files, there, _):
            if self.deferred.removes(path):
                self.deferred.run(lambda: files.mkdir(there, parents=True), writes=path)
            elif there != "/":
                files.mkdir(there, parents=True)

    def rmdir(self, path: str) -> None:
        self.deferred.run(lambda: self._remove(path, is_folder=True), removes=paths_of(path))

    def rm_file(self, path: str) -> None:
        self.deferred.run(lambda: self._remove(path, is_folder=False), removes=paths_of(path))

    _rm = rm_file

    def _remove(self, path: str, *, is_folder: bool) -> None:
        with self.locate(path) as (files, there, name):
            if (files.stat(there, follow=False).kind == "folder") != is_folder:
                raise NotAFolder(f"{name} is no folder") if is_folder else IsAFolder(f"{name} is a folder")
            files.remove(there)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        check_depth(maxdepth)
        paths = removed_paths_of(path)
        self.deferred.run(lambda: transfers.remove(self, paths, recursive=recursive, maxdepth=maxdepth), removes=paths)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_options: Any) -> None:
        """Rename a single name in one step, and several names one by one."""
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
        """Copy names. A missing source raises, unless `on_error` is "ignore"."""
        skips = on_error == "ignore"
        call = TransferCall(paths_of(path1), paths_of(path2), recursive, maxdepth, skips_missing=skips)
        self.deferred.run(
            lambda: transfers.copy(self, call), reads=None if skips else call.sources, writes=call.targets
        )

    def cp_file(self, path1: str, path2: str, **_options: Any) -> None:
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
            return
        source, target = self._name(path1), self._name(path2)
        self.deferred.run(lambda: transfers.copy_file(self, source, target), reads=source, writes=target)

    def touch(self, path: str, truncate: bool = True, **_options: Any) -> None:
        if not truncate and self.exists(path):
            raise NotImplementedError("the time of a file is that of its content; touch(truncate=True) makes it empty")
        if self._intrans:
            self.open(path, "wb").close()
            return
        with self.locate(path) as (files, there, _):
            self.make_room(files, there)
            files.create(there, replace=True)

    def make_room(self, files: Files, path: str) -> None:
        """Make the folders above a file, unless `auto_mkdir` is off."""
        if self.auto_mkdir:
            _make_parents(files, path)

    def make_parents(self, path: str) -> None:
        """Make the folders above a path, unless `auto_mkdir` is off."""
        with self.locate(path) as (files, there, _):
            self.make_room(files, there)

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
        """Open a file as fsspec does. Text and compressed files, too, leave nothing when their `with` fails."""
        text = {name: options.pop(name) for name in ("encoding", "errors", "newline") if name in options}
        is_text = "b" not in mode
        inner = super().open(
            path, mode.replace("t", "") + "b" if is_text else mode, block_size, cache_options, **options
        )
        if compression is not None:
            inner = Compressed(inner, self._name(path), compression)
        return Text(inner, **text) if is_text else inner

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **_options: Any) -> bytes:
        with self.locate(path) as (files, there, _):
            if start is None and end is None:
                return files.read(there)
            with files.open(there) as reader:
                first, last, _ = slice(start, end).indices(reader.stat.size)
                return reader.read(first, max(0, last - first))

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        if self._intrans:  # the file appears with the others of the transaction
            super().pipe_file(path, value, mode=mode, **options)
            return
        with self.locate(path) as (files, there, _):
            self.make_room(files, there)
            files.put(io.BytesIO(value), there, size=memoryview(value).nbytes, replace=mode != "create")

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
        if os.path.isdir(lpath):
            self.makedirs(rpath, exist_ok=True)
            return
        if self._intrans:
            super().put_file(lpath, rpath, callback=callback, mode=mode, **options)
            return
        with open(lpath, "rb", buffering=0) as file, self.locate(rpath) as (files, there, _):
            before = os.fstat(file.fileno())
            size = before.st_size
            callback.set_size(size)
            self.make_room(files, there)
            files.put(read_pieces(file), there, size=size, replace=mode != "create", progress=callback.absolute_update)
            if was_written(file, before):
                files.run(lambda client: check_unmixed(client, Path(lpath), there))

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
        with self.locate(rpath) as (files, there, _):
            if outfile is None:
                found, target = files.stat(there), Path(lpath)
                if found.kind == "folder":
                    os.makedirs(target, exist_ok=True)
                    return
                if is_no_file(target):
                    with target.open("wb") as outfile:
                        self.get_file(rpath, lpath, callback, outfile)
                    return
                callback.set_size(found.size)
                target.parent.mkdir(parents=True, exist_ok=True)
                with whole_file(target) as file:
                    files.get(there, file, progress=callback.absolute_update)
                return
            # Written to here, and not by the client's thread: it may be a file of this very file system.
            with files.open(there) as reader:
                callback.set_size(reader.stat.size)
                for offset in range(0, reader.stat.size, PIECE_SIZE):
                    outfile.write(reader.read(offset, PIECE_SIZE))
                    callback.absolute_update(min(offset + PIECE_SIZE, reader.stat.size))


_TYPES = {"file": ("file", stat.S_IFREG), "folder": ("directory", stat.S_IFDIR), "link": ("link", stat.S_IFLNK)}


def _make_parents(files: Files, path: str) -> None:
    parent = path.rpartition("/")[0]
    if parent:
        files.mkdir(parent, parents=True)


def _raise_unless_missing(error: OSError) -> None:
    if error.errno not in MISSING:
        raise error


# --- one client for each topology
class _Meant(NamedTuple):
    topology: str | None
    folder: str | None


_connections: dict[tuple[int, _Meant], Files] = {}
_connecting = threading.Lock()


def _connected(meant: _Meant) -> Files:
    """The client for a topology; another one after a fork. Raises UserError when there is nothing to talk to."""
    while forgotten:
        with suppress(Failure, IndexError, RuntimeError):  # its client may be closed, or of the process before a fork
            forgotten.popleft().close()
    key = (os.getpid(), meant)
    with _connecting:
        if key not in _connections:
            _connections[key] = _connect(meant)
        return _connections[key]


def _connect(meant: _Meant) -> Files:
    if meant.folder is None:
        return Files(meant.topology, may_block=True)
    return Files(find_running(meant.topology, Path(meant.folder), "topology=NAME or topology=FILE")[0], may_block=True)


def disconnect() -> None:
    """Close the clients of this program; file systems that are used later reconnect."""
    with _connecting:
        for (process, _), files in list(_connections.items()):
            if process == os.getpid():
                with suppress(Failure, UserError, OSError):
                    files.close()
        _connections.clear()


atexit.register(disconnect)
