"""Stamps tell the latest state folder of a node from an older copy, and from a missing folder.

A process writes a rising number into each state folder: when it opens the folder, each second in which files change,
and when it stops. The process reports the number after the sync, so the launcher never knows a higher stamp than the
disk has. The process keeps the stamp's file open: a folder that is replaced meanwhile has a file with another inode.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Literal

import msgspec

from zactor.errors import UserError
from zactor.live.state.statenote import leave_setback, prepare_folder
from zactor.storage.atomic import sync
from zactor.storage.durable_states import durable_states
from zactor.storage.setbacks import Setback
from zactor.storage.statefolder import STATE_NOTE, durable_folder
from zactor.system.files import FINDER_FILE, sync_data, sync_file
from zactor.system.threads import start_thread
from zactor.topology.model import Instance
from zactor.topology.statekinds import state_kind

STAMP = "@stamp"
DIGITS = 20
"""A stamp has a fixed length, so that a full disk can take the next one, and one sector holds it."""

LOOKS_MAX = 50
FILES_MAX = 32
"""Most folders that one check visits, and most entries of a folder whose times of change are read."""

SHARDS = "@shards"
"""The folder in which a node with keys or copies has a folder for each shard."""

CLOSE_S = 0.3
"""Seconds that a stopping process spends on its last stamps. Further folders keep their earlier stamp."""


class Expected(msgspec.Struct, frozen=True, omit_defaults=True):
    """The launcher's record of a node's state: the folder, and the lowest stamp that the folder must have.

    `inode` is the inode of the stamp's file, if the last process did not stop in order. With `repairs`, the node may
    start without its state. `hint` says what to do about a missing state where `up` cannot be called; `{}` stands for
    the node. `is_left_behind`: the state is older whatever its stamp, since its group was recovered without it.
    """

    folder: str
    stamp: int = 0
    inode: int = 0
    repairs: bool = False
    hint: str = ""
    is_left_behind: bool = False


class Stamped(msgspec.Struct, frozen=True, omit_defaults=True):
    """The report to the launcher that a state folder's new stamp is on the disk.

    `inode` is 0 if the folder is no longer in use. `setback` is "lost" or "older" if the node starts with such a state.
    """

    folder: str
    stamp: int
    inode: int = 0
    setback: str = ""


class StateMissing(UserError):
    """A node cannot start: its state is lost, or older than the launcher's record."""


class _Held(msgspec.Struct):
    handle: int
    inode: int
    changed_ns: int = 0  # the time of the folder's last change, at the last check


def read_stamp(folder: Path) -> int:
    """Return a state folder's stamp, the number that rises as the folder is used; 0 if it has no readable stamp."""
    try:
        return int((folder / STAMP).read_bytes()[:DIGITS])
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return 0


def entries_of(folder: Path) -> list[Path]:
    """Return the entries of a state folder, without `lost+found` and the file of macOS's Finder."""
    return [each for each in folder.iterdir() if each.name not in ("lost+found", FINDER_FILE)]


def has_content(folder: Path) -> bool:
    """Return whether a folder holds state. Numbered subfolders do not count, since they may belong to replicas."""
    try:
        is_noted = (folder / STATE_NOTE).exists()
        return is_noted or any(not (each.name.isdecimal() and each.is_dir()) for each in entries_of(folder))
    except (FileNotFoundError, NotADirectoryError):
        return False


def moment(stamp: int) -> str:
    """Format a stamp as a date and time in UTC."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(stamp // 10**9))


def trouble_text(cause: str, where: object, found: int, expected: int) -> str:
    """Describe a state that is `lost` or `older`, for a sentence that begins with "its state"."""
    if cause == "lost":
        return f"is missing in {where}"
    if found >= expected:
        return f"in {where} was replaced by a copy while it was in use"
    dated = f" from {moment(found)}" if found else ""
    return f"in {where} is an older copy{dated}, but the node last ran at {moment(expected)}"


def hint_text(names: Sequence[str], cause: str, up: str = "zactor up") -> str:
    """Return the advice to the user for nodes whose state is `lost` or `older`, with the commands to run."""
    adopt, discard = (up + "".join(f" --{do}-state {name}" for name in names) for do in ("adopt", "discard"))
    copy = f" To continue with this copy, run `{adopt}`." if cause == "older" else ""
    return f"put the right folder back, or restore a backup.{copy} To start with an empty state, run: {discard}"


class Stamps:
    """Checks and renews the stamps of one process's state folders: rising numbers that reveal lost or older state.

    `expected` is by node, and by folder for the process's own journals. `report` may be called in any thread.
    """

    def __init__(
        self,
        state: Path,
        process: str,
        cluster: str,
        expected: Mapping[str, Expected],
        report: Callable[[Stamped], None],
    ) -> None:
        self._state = state
        self._journals = durable_folder(process)
        self._cluster = cluster
        self._report = report
        self.forget: Callable[[str], None] = lambda _folder: None
        """Closes the open files of a folder that was replaced."""
        self.expected = dict(expected)
        self._owners = {self._journals}  # the folders that get stamps
        self._held: dict[str, _Held] = {}
        self._watched: deque[str] = deque()
        self._lock = threading.Lock()

    def admit(self, instance: Instance) -> None:
        """Check that a starting node's state is not lost or older, and stamp it. Raises `StateMissing` and OSError.

        A node that repairs its state starts anyway, and gets a `Setback` in its folder.
        """
        name = instance.name
        setback: Literal["", "lost", "older"] = ""
        folder = self._journals if instance.durable else name
        self._owners.add(folder)
        expected = self.expected.get(name)
        if instance.durable and folder not in self._held and folder in self.expected:
            self._check(name, self.expected[folder])
        if expected is not None and expected.folder not in self._held and (expected.stamp or not instance.durable):
            setback = self._check(name, expected)
            if expected.is_left_behind:
                setback = setback or "older"
        if expected is not None and instance.durable:
            self._check_listed(name, expected)
        if not instance.durable:
            self.forget(folder)  # files from before its last stop may be those of another folder
        if setback:
            prepare_folder(self._state / folder, name, state_kind(instance), self._cluster)
            leave_setback(self._state / folder, Setback(setback, time.time_ns()))
        if folder not in self._held and has_content(self._state / folder):
            self.hold(folder, setback)

    def _check(self, name: str, expected: Expected) -> Literal["", "lost", "older"]:
        path = self._state / expected.folder
        found = read_stamp(path)
        is_replaced = bool(expected.inode) and _inode(path / STAMP) != expected.inode
        if not has_content(path):
            cause: Literal["lost", "older"] = "lost"
        elif found < expected.stamp or is_replaced:
            cause = "older"
        else:
            return ""
        if not expected.repairs:
            text = trouble_text(cause, path, found, expected.stamp)
            raise StateMissing(
                f"the state of the node {name} {text}; {expected.hint.format(name) or hint_text([name], cause)}"
            )
        return cause

    def _check_listed(self, name: str, expected: Expected) -> None:
        if not durable_states().is_listed(self._state, expected.folder, name):
            where = self._state / expected.folder
            raise StateMissing(f"the state of the node {name} is missing in {where}; {hint_text([name], 'lost')}")

    def hold(self, folder: str, setback: str = "") -> None:
        """Stamp a state folder at its first use, report the stamp, and watch the folder until `release`.

        For the folder of a child, its node's folder is stamped. Any thread may call this. On a full disk the folder
        stays without a stamp.
        """
        while folder and folder not in self._owners:
            folder = folder.rpartition("/")[0]
        with self._lock, contextlib.suppress(OSError):
            if not folder or folder in self._held:
                return
            path = self._state / folder
            is_new = not (path / STAMP).exists()
            handle = os.open(path / STAMP, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            self._held[folder] = held = _Held(handle, os.fstat(handle).st_ino, _changed_ns(path))
            self._watched.append(folder)
            stamp = self._write(folder, handle)
            if is_new:
                sync(path)
            self._report(Stamped(folder, stamp, held.inode, setback))

    def _write(self, folder: str, handle: int, sync_stamp: Callable[[int], None] = sync_file) -> int:
        before = os.pread(handle, DIGITS, 0)
        known = self.expected.get(folder, Expected(folder)).stamp
        stamp = max(time.time_ns(), known + 1, int(before) + 1 if before.isdigit() else 0)
        os.pwrite(handle, b"%0*d\n" % (DIGITS, stamp), 0)
        sync_stamp(handle)
        return stamp

    def release(self, folder: str) -> None:
        """Write a state folder's last stamp, and close the stamp's file. Any copy of the folder is then out of date."""
        with self._lock:
            held = self._held.pop(folder, None)
            if held is None:
                return
            self._watched.remove(folder)
            with contextlib.suppress(OSError):
                self._report(Stamped(folder, self._write(folder, held.handle)))
            os.close(held.handle)

    def look(self) -> str:
        """Renew the stamps of changed folders in a thread. Return why the process must end, or "".

        The process must end if a folder in use was removed or replaced.
        """
        if not self._lock.acquire(blocking=False):  # the disk is slow
            return ""
        try:
            changed = []
            for _ in range(min(LOOKS_MAX, len(self._watched))):
                folder = self._watched[0]
                self._watched.rotate(-1)
                held = self._held[folder]
                path = self._state / folder
                if _inode(path / STAMP) != held.inode:
                    return f"the state in {path} was removed or replaced while it was in use"
                before_ns = held.changed_ns
                held.changed_ns = _changed_ns(path)
                if before_ns != held.changed_ns:
                    changed.append(folder)
        finally:
            self._lock.release()
        if changed:
            start_thread(partial(self._renew, changed), "stamps")
        return ""

    def _renew(self, folders: list[str]) -> None:
        for folder in folders:
            with self._lock, contextlib.suppress(OSError):
                if (held := self._held.get(folder)) is not None:
                    self._report(Stamped(folder, self._write(folder, held.handle, sync_data), held.inode))

    def close(self) -> None:
        """Write a last stamp into each state folder, after the last write, so that earlier copies are out of date."""
        deadline_s = time.monotonic() + CLOSE_S
        while self._watched and time.monotonic() < deadline_s:
            self.release(self._watched[0])
        with self._lock:
            while self._held:
                _folder, held = self._held.popitem()
                os.close(held.handle)
            self._watched.clear()


def _changed_ns(folder: Path) -> int:
    """Return the time of the last change among the first `FILES_MAX` entries of a folder, and of its shards.

    The entries of zactor itself, which begin with `@`, do not count.
    """
    try:
        shards = os.path.join(folder, SHARDS)
        names = os.listdir(shards) if os.path.isdir(shards) else []
    except OSError:  # the folder was removed meanwhile
        return 0
    return max(map(_files_changed_ns, [str(folder), *(f"{shards}/{name}" for name in names if name[1:].isdecimal())]))


def _files_changed_ns(folder: str) -> int:
    try:
        with os.scandir(folder) as entries:
            own = [each.stat().st_mtime_ns for each in islice(entries, FILES_MAX) if each.name[0] != "@"]
    except OSError:  # an entry was removed meanwhile
        return 0
    return max(own, default=0)


def _inode(path: Path) -> int:
    try:
        return path.stat().st_ino
    except OSError:
        return 0
