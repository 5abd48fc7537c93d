"""The folder on which a file system is mounted: what Linux needs for that, and what it knows of the folder."""

from __future__ import annotations

import asyncio
import errno
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from zactor.errors import UserError
from zactor.system.mounts import MOUNTS, has_open_to_write
from zactor.system.support import require_linux

from .filesystem import MountOptions

SUBTYPE = "zactor"
DEVICE = Path("/dev/fuse")
UNMOUNTER = "fusermount3"
"""The program that mounts and unmounts for a user who is not root."""

INSTALLERS = {
    "apt-get": "apt-get install fuse3",
    "dnf": "dnf install fuse3",
    "zypper": "zypper install fuse3",
    "pacman": "pacman -S fuse3",
    "apk": "apk add fuse3",
}
"""The command that installs FUSE, by the system's installer. The first one is the default."""

SEARCH_S = 1.0
"""Seconds for the search of `still_writes`. Linux may hide a process during an `exec`, which waits for the `close`."""


class _MountEntry(NamedTuple):
    number: int
    device: bytes
    kind: str
    folder: str
    source: str
    options: list[str]


def require_fuse() -> None:
    """Raise `UserError` with the command that installs what a mount needs, if something is missing."""
    require_linux("zactor fs mount", "use `zactor fs s3` with `rclone mount`")
    if shutil.which(UNMOUNTER) is None:
        command = next((each for name, each in INSTALLERS.items() if shutil.which(name)), INSTALLERS["apt-get"])
        raise UserError(f"zactor fs mount needs FUSE 3, which is not installed; install it with: sudo {command}")
    if not DEVICE.exists():
        fix = f"sudo modprobe fuse (in a container, start the container with --device {DEVICE} --cap-add SYS_ADMIN)"
        raise UserError(f"zactor fs mount needs {DEVICE}, which is missing; run: {fix}")
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        raise UserError(f"zactor fs mount needs {DEVICE}, which this user may not open; ask your administrator")


class MountPoint:
    """The folder of one mount.

    The process must never look into its own mount, since it would wait for its own answer. But the folder may be on
    `PATH` or `PYTHONPATH`. So programs are searched before it is mounted, and modules are never searched in it.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = os.path.realpath(folder)
        self._entry: _MountEntry | None = None
        self._program = os.path.abspath(shutil.which(UNMOUNTER) or UNMOUNTER)

    def remove_dead_mount(self) -> bool:
        """Unmount what a killed `zactor fs mount` has left on the folder. Return whether there was something."""
        entry = self._top_entry()
        if entry is None or entry.kind != f"fuse.{SUBTYPE}":
            return False
        if _is_dead(self.folder):
            self._unmount()
            return True
        raise UserError(f"{self.folder} is mounted already; unmount it with: {UNMOUNTER} -u {self.folder}")

    def check(self) -> None:
        """Raise `UserError` unless the folder exists and is empty."""
        try:
            names = os.listdir(self.folder)
        except FileNotFoundError:
            raise UserError(f"there is no folder {self.folder}; make it with: mkdir -p {self.folder}") from None
        except OSError as error:
            raise UserError(f"{self.folder}: {error.strerror}; a mount needs an empty folder") from None
        if names:
            raise UserError(f"{self.folder} is not empty, and a mount would hide its files; give an empty folder")

    def mount(self, name: str, wanted: MountOptions) -> int:
        """Mount the folder, and return the descriptor on which the kernel sends its requests. Raises `UserError`.

        `name` is the topology's name, a colon, and the id of the file system.
        """
        source = re.sub(r"[,\\\s]", "_", name)
        options = f"nosuid,nodev,fsname={source},subtype={SUBTYPE}"
        if wanted.is_read_only:  # else a write would fail only at `close`, whose error a shell ignores
            options += ",ro"
        if wanted.allows_others:
            options += ",allow_other,default_permissions"
        sys.path[:] = [each for each in sys.path if not Path(each).resolve().is_relative_to(self.folder)]
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                done = subprocess.run(  # noqa: S603
                    [self._program, "-o", options, "--", self.folder],
                    env={**os.environ, "_FUSE_COMMFD": str(theirs.fileno())},
                    pass_fds=[theirs.fileno()],
                    stdin=subprocess.DEVNULL,
                    capture_output=True,
                    text=True,
                )
            _, descriptors, _, _ = socket.recv_fds(ours, 1, 1)
        if not descriptors:
            raise UserError(f"the system has refused to mount {self.folder}: {done.stderr.strip()}")
        os.set_inheritable(descriptors[0], False)
        self.note_mounted()
        # Only now: of two commands that start together, neither would see the other before.
        if not wanted.allows_twice and (twin := self._earlier_twin(allows_others=wanted.allows_others)):
            os.close(descriptors[0])
            self._unmount()
            raise UserError(
                f"{twin} has these files already, and `mv` between two mounts would delete a file; to have "
                f"them in both places, run: sudo mount --bind {twin} {self.folder}"
            )
        return descriptors[0]

    def _earlier_twin(self, *, allows_others: bool) -> str:
        """Return the folder of a live, earlier mount of our file system that some user sees beside ours, or ""."""
        ours = self._entry
        for each in _entries():
            if ours is None or each.device == ours.device:
                break
            is_same = each.kind == ours.kind and f"{ours.source}:".startswith(f"{each.source}:")
            is_shared = allows_others or not {"allow_other", f"user_id={os.getuid()}"}.isdisjoint(each.options)
            if is_same and is_shared and not _is_dead(each.folder):
                return each.folder
        return ""

    def note_mounted(self) -> None:
        """Remember which mount is ours, so that `unmount` ends no later one."""
        self._entry = self._top_entry()

    @property
    def is_mounted(self) -> bool:
        """Whether our mount is on the folder."""
        return self._entry is not None and self._entry == self._top_entry()

    def unmount(self) -> None:
        """Take our mount off the folder, also if it is in use. Raises `UserError`."""
        if self.is_mounted:
            self._unmount()

    async def still_writes(self, thread: int, lasting_id: int, name: str) -> bool:
        """Return whether the process of a thread has a file of the mount open for writing. In doubt it has not."""
        if self._entry is None:
            return False
        try:
            search = asyncio.to_thread(has_open_to_write, thread, self._entry.device, lasting_id, name)
            return await asyncio.wait_for(search, SEARCH_S)
        except (OSError, TimeoutError):
            return False

    def _unmount(self) -> None:
        command = [self._program, "-u", "-z", self.folder]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)  # noqa: S603
        if done.returncode:
            raise UserError(f"{self.folder} cannot be unmounted: {done.stderr.strip()}")

    def _top_entry(self) -> _MountEntry | None:
        """Return the latest mount on the folder."""
        return next((each for each in reversed(_entries()) if each.folder == self.folder), None)


def _entries() -> list[_MountEntry]:
    """Return all mounts, the oldest first. The columns are those of proc_pid_mountinfo(5)."""
    entries = []
    for line in MOUNTS.read_bytes().split(b"\n")[:-1]:
        columns = line.split(b" ")
        folder = re.sub(rb"\\([0-7]{3})", lambda found: bytes([int(found[1], 8)]), columns[4])
        kind, source, options = map(os.fsdecode, columns[columns.index(b"-") + 1 :][:3])
        entries.append(_MountEntry(int(columns[0]), columns[2], kind, os.fsdecode(folder), source, options.split(",")))
    return entries


def _is_dead(folder: str) -> bool:
    """Return whether the process of the mount on a folder has ended."""
    try:
        os.statvfs(folder)
    except OSError as error:
        return error.errno in (errno.ENOTCONN, errno.ECONNABORTED)
    return False
