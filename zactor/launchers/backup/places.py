"""The places of a save that are no folder: standard output and input, a tar file, and any URL of fsspec.

Each holds one tar (`tarstream.py`). The file systems of fsspec raise errors of any class, whose texts may repeat the
URL. So each call of fsspec stands in `_reaching`, which makes one `Refused` with masked secrets of them.

zactor replaces and deletes no save. It removes only the upload that it has begun itself and could not finish.
"""

from __future__ import annotations

import importlib
import math
import os
import posixpath
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any, TypeAlias, cast

from zactor.errors import Refused, UserError, ZactorError
from zactor.launchers.backup.archive import ABOUT, STATE, read_save, write_all
from zactor.launchers.backup.tarstream import unpack, write_new
from zactor.live.home.folders import make_folder
from zactor.live.home.scratch import remove_abandoned, scratch_folder
from zactor.live.state.cow_snapshot import PIECE_SIZE
from zactor.storage.atomic import make_folders, new_file
from zactor.topology.plugins.libraries import installer, require_libraries
from zactor.values.secrets.urls import is_url, masked

STANDARD = "-"

PART_SIZE = 16 << 20
"""The least bytes in one request to an object store. s3fs holds about three parts in memory."""

PARTS_PLANNED = 5000
"""The most parts that the expected bytes fill. S3 takes 10,000, and some stores want all but the last of one size."""

SILENCE_S_MAX = 300
"""Seconds for which a web server may send nothing. By default, aiohttp ends each download after this time."""

NAMED_MAX = 3
"""The most saves that an error lists."""

_LOCAL = ("file://", "local://")

_S3 = ("s3://", "s3a://")

_SFTP = ("sftp://", "ssh://")

_WITH_FOLDERS = (*_SFTP, "ftp://", "smb://")
"""The protocols in which a file needs its folder."""

_OBJECT_STORES = (*_S3, "gs://", "gcs://", "az://", "abfs://")
"""The protocols in which an upload has no name until it is committed."""

_PACKAGES = {"s3": "s3fs", "s3a": "s3fs", "gs": "gcsfs", "gcs": "gcsfs", "sftp": "paramiko", "ssh": "paramiko"}
_PACKAGES |= dict.fromkeys(("az", "abfs", "adl"), "adlfs") | dict.fromkeys(("http", "https"), "aiohttp requests")

Write: TypeAlias = Callable[[bytes], None]
Warn: TypeAlias = Callable[[str], None]


def _warn(text: str) -> None:
    print(text, file=sys.stderr)


def named(target: str, topology: str) -> str:
    """Return the URL of a new save. A URL that ends with a slash gets the topology's name and the time."""
    if is_url(target) and target.endswith("/"):
        return f"{target}{topology}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}.tar"
    return target


def local_path(url: str) -> Path | None:
    """Return the path of a `file://` URL, as fsspec reads it; None for any other URL. RFC 8089 adds `localhost`."""
    if not url.startswith(_LOCAL):
        return None
    path = url.partition("://")[2]
    return Path(path.removeprefix("localhost") if path.startswith("localhost/") else path).expanduser()


def title_of(place: str) -> str:
    """Return the name of a place for people."""
    return "standard input" if place == STANDARD else masked(place)


# --- writing
@contextmanager
def writing(target: str, expected_size: Callable[[], int] = lambda: 0, warn: Warn = _warn) -> Iterator[Write]:
    """Yield a function that writes to `-` or to a URL. The bytes count when the block has ended without an error.

    An upload calls `expected_size` at its first write, to choose the size of its parts.
    Raises `UserError` for a target that cannot hold a new save, and `Refused` if the target is full or unreachable.
    """
    path = local_path(target)
    if target == STANDARD:
        if sys.stdout.isatty():
            raise UserError(
                "a backup cannot be written to a terminal: pipe it into a program, or name a folder or a URL"
            )
        yield _write_out
    elif path is not None:
        yield from _writing_file(path, target)
    else:
        yield from _uploading(target, expected_size, warn)


def _write_out(content: bytes) -> None:
    rest = memoryview(content)
    with _reaching("the backup to standard output failed", ""):
        while rest:
            rest = rest[os.write(sys.stdout.fileno(), rest) :]


def _writing_file(path: Path, url: str) -> Iterator[Write]:
    """Write a local file without fsspec, which would neither sync it nor keep it private."""
    reaching = partial(_reaching, f"the backup to {url} failed", url)
    if path.exists():
        raise _taken(url)
    with ExitStack() as opened:
        with reaching():
            make_folders(path.parent)
            file = opened.enter_context(new_file(path))
        yield reaching()(partial(write_all, file))
        with reaching():
            try:
                opened.close()
            except FileExistsError:
                raise _taken(url) from None


def _uploading(url: str, expected_size: Callable[[], int], warn: Warn) -> Iterator[Write]:
    reaching = partial(_reaching, f"the backup to {masked(url)} failed", url)
    system, path = _file_system(url, reaching, warn)

    def check_free() -> None:
        system.invalidate_cache()
        if _size_of(system, path) is not None:
            raise _taken(url)

    with reaching():
        check_free()
        if url.startswith(_WITH_FOLDERS):
            with suppress(OSError):  # an account that may only write sees no folder; `open` names any other cause
                system.makedirs(posixpath.dirname(path), exist_ok=True)
        is_s3 = url.startswith(_S3)
        file = system.open(path, "xb" if is_s3 else "wb", block_size=PART_SIZE, autocommit=not is_s3)
    size = 0
    part_size = 0

    def write(content: bytes) -> None:
        """Fill each part exactly: a file of fsspec sends all that it has, when it has a part or more."""
        nonlocal size, part_size
        if not part_size:
            part_size = PART_SIZE * max(1, math.ceil(expected_size() / (PARTS_PLANNED * PART_SIZE)))
            if hasattr(file, "blocksize"):
                file.blocksize = part_size
        while content:
            room = part_size - size % part_size
            with reaching():
                file.write(content[:room])
            size += min(room, len(content))
            content = content[room:]

    try:
        yield write
        with reaching():
            if url.startswith(_OBJECT_STORES):
                check_free()  # another save may have ended meanwhile
            file.close()
            if is_s3:
                _commit_new(file, check_free)
    except BaseException:
        _give_up(system, path, file)
        raise
    with reaching(), suppress(PermissionError):
        system.invalidate_cache()
        if (found := system.size(path)) not in (None, size):
            raise OSError(f"the uploaded file has {found:,} bytes, but {size:,} were sent")


def _commit_new(file: Any, check_free: Callable[[], None]) -> None:
    """Commit an upload of s3fs unless its name is taken, which the store decides by `If-None-Match`."""
    try:
        file.commit()
    except Exception as problem:
        check_free()
        if isinstance(problem, FileExistsError):  # an account that may only write does not see the other save
            raise
        file.mode = "wb"  # some stores refuse the condition
        file.commit()


def _size_of(system: Any, path: str) -> int | None:
    """Return the size of a file, or None if there is none. An account for backups may only have the right to write."""
    try:
        return int(system.info(path).get("size") or 0)
    except (FileNotFoundError, PermissionError):
        return None


def _give_up(system: Any, path: str, file: Any) -> None:
    """End an unfinished upload. The caller reports the first error, and what stays of the upload is no save."""
    with suppress(Exception):
        if hasattr(file, "blocksize"):  # a buffered file of fsspec, which `close` would commit
            file.closed = True
            file.discard()
        else:
            file.close()
            system.rm_file(path)


def _taken(url: str) -> UserError:
    return UserError(
        f"{masked(url)} exists; name a new file, or end the URL with / so that zactor generates a file name with a "
        "timestamp"
    )


# --- reading
@contextmanager
def as_folder(source: str, scratch: Path | None, warn: Warn = _warn) -> Iterator[Path]:
    """Yield the folder of a save, which a stream, a tar file or a URL first gets below `scratch` or in `TMPDIR`.

    Raises `UserError` if the source is no save, `Refused` if it cannot be reached, and OSError.
    """
    if scratch is not None:
        remove_abandoned(scratch)
    path = local_path(source) if is_url(source) else Path(source)
    if source != STANDARD and path is not None and (path.is_dir() or not path.exists()):
        yield path
        return
    with _temporary(scratch) as temporary:
        if source == STANDARD:
            if sys.stdin.isatty():
                raise UserError("a backup cannot be read from a terminal: pipe it in, or name a folder or a URL")
            folder = unpack(sys.stdin.buffer, title_of(source), temporary)
        elif path is not None:
            with path.open("rb") as file:
                folder = unpack(file, source, temporary)
        else:
            folder = _download(source, temporary, warn)
        try:
            yield folder
        except UserError as problem:  # the temporary folder means nothing to the user
            if str(folder) not in str(problem):
                raise
            raise UserError(str(problem).replace(str(folder), title_of(source))) from None


@contextmanager
def _temporary(scratch: Path | None) -> Iterator[Path]:
    """Yield a new, private folder. A `scratch` that is made for this folder, and gets nothing else, goes with it."""
    with ExitStack() as opened:
        if scratch is not None:
            if not scratch.exists():
                opened.callback(_remove_if_empty, scratch)
            make_folder(scratch)
        yield opened.enter_context(scratch_folder(scratch))


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()


def _download(url: str, folder: Path, warn: Warn) -> Path:
    """Fetch a tar, or the files of a save's folder that another program has uploaded. Return the save's folder."""
    reaching = partial(_reaching, f"{masked(url)} cannot be read", url)
    system, path = _file_system(url, reaching, warn)

    @contextmanager
    def opened(name: str) -> Iterator[IO[bytes]]:
        with reaching():
            # Without blocks, a web server gets one request, and need not know ranges.
            file = system.open(name, "rb", block_size=0 if _is_http(system) else PART_SIZE)
        with file:  # errors of reading become `Refused`, so that they differ from those of the local disk
            yield cast("IO[bytes]", SimpleNamespace(read=reaching()(file.read)))

    def fetch(name: str) -> None:
        with opened(f"{path.rstrip('/')}/{name}") as file:
            write_new(folder / name, iter(partial(file.read, PIECE_SIZE), b""))

    with reaching():
        try:
            is_folder = system.info(path)["type"] == "directory"
        except FileNotFoundError as problem:
            if problem.__cause__ is not None and url.startswith("http"):  # any failure of a request looks like this
                raise OSError(str(problem.__cause__)) from None
            raise UserError(f"{masked(url)} is not a backup: there is no such file") from None
        names = sorted(each.rstrip("/").rpartition("/")[2] for each in system.ls(path, False)) if is_folder else []
    if not is_folder:
        with opened(path) as file:
            return unpack(file, masked(url), folder)
    if ABOUT not in names:
        raise UserError(f"{masked(url)} is a folder; name a backup in it, such as: {', '.join(names[-NAMED_MAX:])}")
    fetch(ABOUT)
    for each in read_save(folder)[1]:
        fetch(f"{STATE}/{each.path}")
    return folder


# --- fsspec
def packages_for(url: str) -> list[str]:
    """Return the packages that a URL needs, as far as its protocols are known here."""
    return [
        "fsspec",
        *(name for link in url.split("::") for name in _PACKAGES.get(link.partition("://")[0], "").split()),
    ]


def check_packages(url: str) -> None:
    """Raise `UserError` if a package for a URL is missing, or if the URL is in memory. Nothing is reached."""
    if local_path(url) is not None:
        return
    if url.rpartition("::")[2].startswith("memory://"):
        raise UserError(
            f"a backup at {masked(url)} would exist only in memory, and would be lost when this command ends; name a "
            "folder, or the URL of permanent storage"
        )
    require_libraries(masked(url), "fsspec")
    import fsspec

    for protocol in (link.partition("://")[0] for link in url.split("::") if link.partition("://")[0].isalnum()):
        try:
            fsspec.get_filesystem_class(protocol)
        except ImportError as problem:
            if package := _PACKAGES.get(protocol):
                install = f"{installer(sys.executable)} {package}"
                raise UserError(
                    f"{masked(url)} needs the package {package}, which cannot be imported. Install it with: {install}"
                ) from None
            raise UserError(
                f"{masked(url)} needs a package that cannot be imported. The fsspec library reports: {problem}"
            ) from None
        except ValueError:
            if f"{protocol}://" in url:
                raise UserError(
                    f"fsspec does not know the protocol {protocol}://; correct the URL, or install its package"
                ) from None


def _file_system(url: str, reaching: Callable[[], Any], warn: Warn) -> tuple[Any, str]:
    """Return the file system of a URL, and the path there. Raises `UserError` for a missing package."""
    check_packages(url)
    import fsspec

    if any(link.startswith(_SFTP) for link in url.split("::")):
        from zactor.launchers.backup import sftp

        sftp.register(warn)
    with reaching():
        system, path = fsspec.core.url_to_fs(url)
    if _is_http(system):
        aiohttp = importlib.import_module("aiohttp")
        timeout = aiohttp.ClientTimeout(total=None, connect=SILENCE_S_MAX, sock_read=SILENCE_S_MAX)
        system.client_kwargs = {"timeout": timeout} | system.client_kwargs
    return system, path


def _is_http(system: Any) -> bool:
    return "http" in system.protocol


@contextmanager
def _reaching(what: str, url: str) -> Iterator[None]:
    """Turn each error of the block into a `Refused` that begins with `what`, and lacks the secrets of `url`."""
    try:
        yield
    except ZactorError as problem:
        if isinstance(problem, UserError) and masked(url) in str(problem):  # of this module
            raise
        raise Refused(f"{what}: {masked(str(problem), url)}") from None
    except NotImplementedError:
        raise Refused(
            f"{what}: this kind of storage does not support streaming, which zactor needs to transfer a backup; give "
            "`-` instead of the URL, and pipe the backup to or from a program that can access this storage"
        ) from None
    except Exception as problem:
        reason = getattr(problem, "strerror", None) or f"{type(problem).__name__}: {problem}"
        raise Refused(f"{what}: {masked(str(reason), url)}") from None
