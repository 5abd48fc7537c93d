"""Reads from /proc what `zactor fs mount` must know of mounts, and of other processes and their open files."""

from __future__ import annotations

import os
import re
import stat
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

MOUNTS = Path("/proc/self/mountinfo")

O_DIRECT: int = getattr(os, "O_DIRECT", 0)
"""The flag of open(2), which macOS lacks."""

DESCRIPTORS_MAX = 1_024
"""The most descriptors of a process that are searched at a `close`. With more, each `close` stores the file."""

WAKE_TRIES_MAX = 100
"""How often, a millisecond apart, a thread is looked at that has called a mount and has not gone to sleep yet."""


def has_open_to_write(thread: int, device: bytes, inode: int, name: str) -> bool:
    """Return whether a process has a file open for writing. `device` is its file system's `major:minor` in `MOUNTS`.

    Paths say nothing, since a bind mount or a container gives the file another. Nothing here calls a file system.
    The link of such a descriptor in /proc is writable. Linux shows the number from 5.14 on; before, `name` decides.
    """
    folder = f"/proc/{thread}/fd"
    for descriptor in os.listdir(folder)[:DESCRIPTORS_MAX]:
        with suppress(FileNotFoundError):  # it was closed meanwhile
            target = os.readlink(f"{folder}/{descriptor}")
            if not target.startswith("/") or not os.lstat(f"{folder}/{descriptor}").st_mode & stat.S_IWUSR:
                continue
            info = Path(f"{folder}info/{descriptor}").read_bytes()
            shown = _field(info, b"ino")
            has_name = os.path.basename(target) == name
            is_alike = int(shown) == inode if shown else has_name
            if is_alike:
                found = _device_of(_field(info, b"mnt_id"), thread)
                if found == device or (found is None and has_name):
                    return True
    return False


def _device_of(mount: bytes, thread: int) -> bytes | None:
    """Return the device of a mount that this process or a thread sees. A descriptor may be of a third namespace."""
    for table in (MOUNTS, Path(f"/proc/{thread}/mountinfo")):
        found = re.search(rb"^%s \d+ (\S+)" % mount, table.read_bytes(), re.MULTILINE)
        if found:
            return found[1]
    return None


def process_of(thread: int) -> int | None:
    """Return the id of the process that a thread belongs to. None if the thread has ended, or cannot be seen."""
    found = _status_field(thread, b"Tgid")
    return int(found) if found else None


def parent_of(thread: int) -> int | None:
    """Return the id of the process that has started the process of a thread, if that can be seen."""
    found = _status_field(thread, b"PPid")
    return int(found) if found else None


def has_mapped(threads: Iterable[int], inode: int, *, to_write: bool = False) -> bool:
    """Return whether the process of one of the threads has mapped a file with this inode number. In doubt it has.

    Only file systems without a device count, such as FUSE: their major number is 0. With `to_write`, only a shared
    mapping that may be written counts.
    """
    line = re.compile(rb"^\S+ %s \S+ 00:\S+ %d " % (b".w.s" if to_write else b"....", inode), re.MULTILINE)
    try:
        return any(line.search(Path(f"/proc/{thread}/maps").read_bytes()) for thread in threads)
    except OSError:
        return True


def may_read_into_mapping(thread: int, size: int, inodes: Collection[int]) -> bool:
    """Return whether a thread may wait in a read of `size` bytes or more into a writable mapping of these files.

    A process whose mappings are hidden has none. If the buffer is hidden, or one of several, it may be in any mapping.
    """
    try:
        maps = Path(f"/proc/{thread}/maps").read_bytes()
    except OSError:
        return False
    shared = re.findall(rb"^(\w+)-(\w+) .w.s \S+ 00:\S+ (\d+) ", maps, re.MULTILINE)
    spans = [(int(start, 16), int(end, 16)) for start, end, inode in shared if int(inode) in inodes]
    arguments = [int(word, 16) for word in _system_call_of(thread)[2:4]] if spans else []
    if len(arguments) < 2 or arguments[1] < size:  # the third argument of readv(2) counts its buffers
        return bool(spans)
    buffer, count = arguments
    return any(start < buffer + count and buffer < end for start, end in spans)


def is_writing(thread: int, size: int) -> bool:
    """Return whether a thread waits in a write(2) or pwrite(2) of just `size` bytes. In doubt it does not.

    Only those who may trace the thread are told. The numbers of system calls differ between architectures, so only
    the third argument is compared: in all other calls that write, it is an address or a small number.
    """
    return _system_call_of(thread)[3:4] == [hex(size)]


def _system_call_of(thread: int) -> list[str]:
    """Return the number and the arguments of the system call in which a thread waits; nothing if that is hidden."""
    for _ in range(WAKE_TRIES_MAX):
        try:
            words = Path(f"/proc/{thread}/syscall").read_text().split()
        except OSError:
            return []
        if words != ["running"]:
            return words
        time.sleep(0.001)
    return []


def groups_of(thread: int) -> list[int]:
    """Return the supplementary groups of a thread. None are found if the thread has ended, or cannot be seen."""
    return [int(group) for group in _status_field(thread, b"Groups").split()]


def _status_field(thread: int, name: bytes) -> bytes:
    try:
        return _field(Path(f"/proc/{thread}/status").read_bytes(), name)
    except OSError:
        return b""


def _field(text: bytes, name: bytes) -> bytes:
    """Return the value in a line `name: value` of a file in /proc, or b"" if there is no such line."""
    found = re.search(rb"^%s:[ \t]*(.*)" % name, text, re.MULTILINE)
    return found[1] if found else b""
