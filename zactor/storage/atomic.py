"""Atomic writes of files, for code outside actors: a file that has its final name is complete, even after a crash.

A rename alone survives the end of a process. After a power failure, however, a file system may have kept the new name
without the bytes, or neither (fsync(2)). So the bytes are synced first, then the file is renamed, and then its folder
is synced.
"""

from __future__ import annotations

import io
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from zactor.system.files import give_name, is_descriptor, open_unnamed, sync_file


def write_whole(path: Path, data: bytes, *, durable: bool = True, mode: int = 0o666) -> None:
    """Replace a file atomically, so that readers see the old content or the new content. Raises OSError.

    With `durable`, the call also waits until the file would survive a power failure.
    """
    part = path.with_name(path.name + ".part")
    part.touch(mode)
    part.write_bytes(data)
    if durable:
        put_in_place(part, path)
    else:
        part.replace(path)


def write_output(path: Path, pieces: Iterable[bytes], *, mode: int = 0o600) -> None:
    """Write a command's output file completely or not at all, even if several processes write the same path.

    A pipe or a device is written directly, and a link is followed. Where the system allows, the file has no name until
    it is complete, so not even `kill -9` leaves a partial file. Raises OSError.
    """
    if is_no_file(path):
        with path.open("wb") as place:
            place.writelines(pieces)
        return
    path = Path(os.path.realpath(path))
    part = path.parent / f".{os.urandom(8).hex()}.part"
    unnamed = open_unnamed(path.parent, mode)
    handle = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode) if unnamed is None else unnamed
    try:
        with open(handle, "wb") as file:
            file.writelines(pieces)
            file.flush()
            sync_file(handle)
            if unnamed is not None:
                give_name(handle, part)  # a link cannot replace a file
            part.replace(path)
        sync(path.parent)
    finally:
        part.unlink(missing_ok=True)


@contextmanager
def new_file(path: Path) -> Iterator[io.FileIO]:
    """Yield a private file without a buffer, which gets the name `path` when the block has ended without an error.

    Where the system allows, not even `kill -9` leaves a partial file. Raises OSError; `FileExistsError` if the name is
    taken by then.
    """
    part = path.parent / f".{os.urandom(8).hex()}.part"
    unnamed = open_unnamed(path.parent, 0o600)
    handle = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600) if unnamed is None else unnamed
    try:
        with open(handle, "wb", buffering=0) as file:
            yield file
            sync_file(handle)
            if unnamed is None:
                _rename_to_new(part, path)
            else:
                give_name(handle, path)
        sync(path.parent)
    finally:
        part.unlink(missing_ok=True)


def _rename_to_new(part: Path, path: Path) -> None:
    try:
        os.link(part, path)
    except OSError:  # the name is taken, or the file system has no hard links, as FAT
        path.touch(0o600, exist_ok=False)
        part.replace(path)


def put_in_place(part: Path, path: Path) -> None:
    """Rename the complete file `part` to `path` durably, and replace any file of that name. Raises OSError."""
    sync(part)
    part.replace(path)
    sync(path.parent)


def is_no_file(path: Path) -> bool:
    """Return whether a path leads to a pipe, a device, or a descriptor such as /dev/stdout.

    Such a path must be written in place: a rename would replace it for all its other users.
    """
    try:
        mode = path.stat().st_mode
    except OSError:
        return False
    if stat.S_ISREG(mode):
        return is_descriptor(path)
    return not stat.S_ISDIR(mode)


def make_folders(path: Path) -> None:
    """Create a private folder (mode 0700) and its missing parents, durably. Raises OSError."""
    missing = []
    for each in (path, *path.parents):
        if each.exists():
            break
        missing.append(each)
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for each in missing:
        sync(each.parent)


def sync(path: Path) -> None:
    """Wait until a file, or the names in a folder, are on the disk. Raises OSError."""
    handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(handle)
    finally:
        os.close(handle)
