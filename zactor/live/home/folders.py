"""The home of a topology: its folder, and the lock that says whether the topology runs.

`.zactor/NAME/` beside the topology's file has `state/` (kept from run to run), `runs/ID/`, `sockets/` and `lock`. The
lock names the launcher and the folder of sockets, so a command that knows the file finds the running topology in any
environment. Other commands find the home through a *note* in the user's runtime folder.

A topology with hosts has a home on each host. There the agent holds `hand.lock`, which protects the state while the
launcher is on another host, or has died.

A user may remove the home while the topology runs. So the launcher has a second lock and a second socket beside the
note. With these, `down` still ends the topology, and `up` does not start it twice.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import re
import secrets
import shlex
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import UserError, ZactorError
from zactor.live.home.locks import FileLock, content_if_held
from zactor.live.home.scratch import remove_abandoned
from zactor.live.state.statenote import cluster_of, read_note
from zactor.storage.atomic import make_folders, sync, write_whole
from zactor.storage.statefolder import REHEARSAL
from zactor.system.files import allocate
from zactor.system.sockets import trouble_with_sockets
from zactor.topology.model import Instance, Topology
from zactor.topology.plugins.registry import did_you_mean

if TYPE_CHECKING:
    from zactor.live.home.address_books import Books

RUNS_KEPT = 10

FREE_BYTES_MIN = 1 << 20
"""A disk with less free space counts as full. Each node needs some space for its first files."""

SOCKETS = "sockets"
LOCK = "lock"
HAND_LOCK = "hand.lock"  # of an agent
KEY = "key"  # the secret CURVE key of the topology
NOTE = "home"
NOTE_OF_A_REHEARSAL = "rehearsal"  # another name, so that no client finds a rehearsal

CLUSTER = "@cluster"
"""The file in the state that has the topology's id."""

UNFINISHED = "@unfinished"
"""A marker file that is in the state while the state is being replaced."""

REMOVED = "@removed"
"""A marker file in a run's folder, which says that the folder was removed during the run and created again."""

KEY_SUFFIX = ".key"
"""The suffix of a client's key file, which can replace a topology's file in commands."""

FILE_SUFFIXES = (".yaml", ".yml", ".py")
"""The suffixes that tell a topology's file from a topology's name."""

FIRST_FOLDER = ".format"
"""A folder in the state that holds only a note with the format. The file of the id then has a second line."""

_CLUSTER = re.compile(r"[0-9a-f]{16}")


class LockFile(msgspec.Struct, frozen=True):
    """The content of a topology's lock file: which process runs which run of which file.

    - `sockets`: the folder of the sockets, relative to the home.
    - `is_program`: the launcher is part of a program, which goes on when the topology is stopped.
    - `is_hand`: the holder is an agent, and `launcher` is the last launcher that the agent obeyed.
    - `doing`: the topology does not run, and cannot be started for this reason, such as a save.
    """

    pid: int
    run: str
    name: str
    file: str
    is_program: bool = False
    sockets: str = ""
    is_hand: bool = False
    launcher: str = ""
    doing: str = ""
    inode: int = 0
    """Only in the second lock: the inode of the first lock, by which a removed home is noticed."""
    is_rehearsal: bool = False


class AlreadyRunning(UserError):
    """The topology is already running: another process holds its lock file.

    The attribute `lock` identifies that process. It is None if the lock file cannot be read yet.
    """

    def __init__(self, name: str, lock: LockFile | None, hint: str = "") -> None:
        if lock is not None and lock.doing:
            super().__init__(f"{name} is {lock.doing} (pid {lock.pid}); try again when that is done")
        else:
            who = "" if lock is None else f" (pid {lock.pid}, run {lock.run})"
            super().__init__(f"{name} is running already{who}{hint}")
        self.name = name
        self.lock = lock


class Unreachable(ZactorError):
    """The launcher of a running topology does not answer."""


class FolderRemoved(Unreachable):
    """The home of a running topology was removed."""

    def __init__(self, folder: Path, lock: LockFile) -> None:
        super().__init__(
            f"{folder} was removed or moved while {lock.name} runs (pid {lock.pid}), so the data that its nodes store "
            f"is lost; stop it with: {command_name()} down -t {lock.name}"
        )


class Late(ZactorError):
    """A timeout has passed before the launcher could carry out a request."""


class Busy(ZactorError):
    """A run refuses a change, because another change is still in progress."""


class NotRunning(UserError):
    """The named topology does not run, or no topology runs at all."""


class Home:
    """The folder of one topology, with its state, its runs and its locks."""

    _lock_name = LOCK
    _sockets_name = SOCKETS

    def __init__(self, folder: Path, name: str) -> None:
        self.folder = folder.resolve()
        self.name = name
        self.patience_s: float | None = None
        """Seconds for which a client waits for the processes of a topology that is being started; None: no limit."""
        self._lock: FileLock | None = None
        self._second_lock: FileLock | None = None  # beside the note
        self._is_program = False
        self._runs_rehearsal = False
        self._sockets = ""
        self._notes: set[Path] = set()

    @property
    def state(self) -> Path:
        """The folder of the nodes' state, which is kept from run to run."""
        return self.folder / "state"

    @property
    def partly_restored(self) -> Path:
        """The folder in which `restore` writes a state, which becomes `restored` when it is complete."""
        return self.folder / "restored.part"

    @property
    def restored(self) -> Path:
        """The folder in which a complete restored state waits, until `settle` moves it to `state`."""
        return self.folder / "restored"

    @property
    def is_rehearsal(self) -> bool:
        """Whether `restore --rehearsal` has made the state."""
        return ((self.restored if self.restored.exists() else self.state) / REHEARSAL).exists()

    @property
    def rehearsal_flag(self) -> str:
        """The end of a suggested command that would otherwise reach the real topology, and not this rehearsal."""
        return f" --dir {shlex.quote(str(self.folder.parent))}" if self.is_rehearsal else ""

    @property
    def sockets(self) -> Path:
        """The folder of this topology's sockets."""
        if self._sockets:  # this process has made the folder
            return self.folder / self._sockets
        lock = self.running()
        if lock is None:
            return self.folder / self._sockets_name
        return self.folder / (lock.sockets or self.note_folder)  # a lock may name no folder

    @property
    def note_folder(self) -> Path:
        """This topology's folder in the user's runtime folder: a note with the home's path, and a second lock file."""
        known = str(self.folder if self._lock_name == LOCK else self.folder / self._lock_name)
        return runtime_folder().absolute() / hashlib.blake2b(known.encode(), digest_size=4).hexdigest()

    def run_folder(self, run: str) -> Path:
        """Return the folder of a run, which has the run's logs and address book."""
        return self.folder / "runs" / run

    def make(self) -> None:
        """Create the home and its state folder, private to the user. Raises `UserError` if that is not possible."""
        self.check_not_removed()
        make_folder(self.folder)
        make_folder(self.state)
        if self.folder.parent.name != ".zactor":  # a folder that the user has named may hold other things
            hide_from_git(self.folder)
        if (self.state / UNFINISHED).exists():
            raise UserError(
                f"{self.folder}: the state is incomplete, because the last restore was completed on only some hosts "
                f"of {self.name}; run `restore` again"
            )

    def has_free_space(self) -> bool:
        """Return whether the home's disk has `FREE_BYTES_MIN` free, by allocating a temporary file."""
        try:
            with tempfile.TemporaryFile(dir=self.folder) as file:
                allocate(file.fileno(), 0, FREE_BYTES_MIN)
        except OSError as problem:
            return problem.errno not in (errno.ENOSPC, errno.EDQUOT)
        return True

    def running(self) -> LockFile | None:
        """Return the content of the lock file that this topology's launcher, or else its agent here, holds; or None."""
        launcher = _holder(self.folder / LOCK)
        if launcher is not None:
            return launcher
        agent = _holder(self.folder / HAND_LOCK)
        return agent if agent is not None and agent.run else None  # an agent without a run is idle

    def orphan(self) -> LockFile | None:
        """Return the content of the lock file in the runtime folder if the topology runs without its home, or None."""
        try:
            lock = _holder(self.note_folder / LOCK)
        except (UserError, OSError):  # there is no runtime folder
            return None
        if lock is None:
            return None
        try:
            return None if (self.folder / LOCK).stat().st_ino == lock.inode else lock
        except (FileNotFoundError, NotADirectoryError):
            return lock

    def check_not_removed(self) -> None:
        """Raise `FolderRemoved` if a launcher runs this topology although the home was removed."""
        if (lock := self.orphan()) is not None:
            raise FolderRemoved(self.folder, lock)

    def check_patience(self, waited_s: float) -> None:
        """Raise `Late` if a client has waited longer than `patience_s` for the first address book."""
        if self.patience_s is not None and waited_s > self.patience_s:
            late = f"{self.name} is still being started after {self.patience_s:g} s, or its launcher process is paused"
            raise Late(f"{late}; nothing was sent")

    def books(self) -> Books:
        """Return a source of the address books of this topology's runs, for a client."""
        from zactor.live.home.address_books import BookFile  # slow to import

        return BookFile(self)

    def acquire(self, run: str, file: str, *, is_program: bool = False) -> None:
        """Lock the home for a run, create its folder of sockets, and note where it is. Raises `AlreadyRunning`."""
        self._lock = self._take_lock(self._lock_name)
        self._release_second()
        self._is_program = is_program
        self._runs_rehearsal = self.is_rehearsal
        self._sockets = self._make_sockets()
        self.note(run, file)
        self.announce()
        if self._lock_name == LOCK:
            self._second_lock = FileLock(self.note_folder / LOCK)
            self._second_lock.acquire()
            self.note(run, file)

    def _take_lock(self, name: str) -> FileLock:
        """Lock and empty a lock file, finish an interrupted restore, and return the lock. Raises `AlreadyRunning`."""
        lock = FileLock(self.folder / name)
        try:
            if not lock.acquire():
                raise AlreadyRunning(self.name, _parse_lock(lock.read()))
            lock.clear()
            self.settle()
            shutil.rmtree(self.partly_restored, ignore_errors=True)  # of a restore that was killed
            remove_abandoned(self.folder)
        except BaseException:
            lock.close()
            raise
        return lock

    def settle(self) -> None:
        """Replace the state by the `restored` state, if there is such a folder. The caller must hold the lock."""
        if self.restored.exists():
            if self.state.exists():
                shutil.rmtree(self.state)
            self.restored.rename(self.state)
            sync(self.folder)

    @contextlib.contextmanager
    def at_rest(self, doing: str, *, allows_agent: bool = False) -> Iterator[None]:
        """Hold the locks of launcher and agent against any start, for the reason `doing`. Raises `AlreadyRunning`.

        With `allows_agent`, only the launcher's lock is held, so that the caller can ask the agent of this computer.
        """
        self.check_not_removed()
        locks: list[FileLock] = []
        try:
            for name in (LOCK,) if allows_agent else (LOCK, HAND_LOCK):
                lock = self._take_lock(name)
                locks.append(lock)
                lock.write(msgspec.json.encode(LockFile(os.getpid(), "", self.name, "", doing=doing)))
            yield
        finally:
            for lock in locks:
                lock.clear()
                lock.close()

    def _make_sockets(self) -> str:
        """Create an empty folder for sockets: in the home if sockets work there, and else in the runtime folder."""
        for place in (self.folder / self._sockets_name, self.note_folder):
            shutil.rmtree(place, ignore_errors=True)  # from a launcher that was killed
            with contextlib.suppress(OSError):
                place.mkdir(mode=0o700)
                if not trouble_with_sockets(place):
                    break
        return self._sockets_name if place.parent == self.folder else str(place)

    def announce(self) -> None:
        """Write the note by which commands find this home. The system may remove the note, so launchers repeat this."""
        place = self.note_folder
        place.mkdir(mode=0o700, exist_ok=True)
        self._notes.add(place)
        name = NOTE_OF_A_REHEARSAL if self._runs_rehearsal else NOTE
        write_whole(place / name, str(self.folder).encode(), durable=False)

    def note(self, run: str, file: str, launcher: str = "") -> None:
        """Write the run and the topology's file into the lock that this process holds. An agent adds its `launcher`."""
        assert self._lock is not None, "`acquire` comes first"
        content = LockFile(
            pid=os.getpid(),
            run=run,
            name=self.name,
            file=file,
            is_program=self._is_program,
            sockets=self._sockets,
            is_hand=self._lock_name == HAND_LOCK,
            launcher=launcher,
            is_rehearsal=self._runs_rehearsal,
        )
        self._lock.write(msgspec.json.encode(content))
        if self._second_lock is not None:
            self._second_lock.write(msgspec.json.encode(msgspec.structs.replace(content, inode=self._lock.inode)))

    def release(self) -> None:
        """Release the locks, and remove the sockets and the notes by which commands find this home."""
        self._release_second()
        if self._lock is not None:
            for folder in (self.sockets, *self._notes):
                shutil.rmtree(folder, ignore_errors=True)
            self._sockets = ""
            self._lock.clear()
            self._lock.release()
            self._lock = None

    def _release_second(self) -> None:
        if self._second_lock is not None:
            self._second_lock.release()
            self._second_lock = None

    def new_run(self) -> str:
        """Create the folder for a new run, remove runs beyond `RUNS_KEPT`, and return the new run's id."""
        run = run_id_after(max(self.runs(), default=""))
        self.make_run(run)
        return run

    def make_run(self, run: str) -> None:
        """Create the folder of a run if it is missing, and remove the oldest runs beyond `RUNS_KEPT`."""
        folder = self.run_folder(run)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        others = [each for each in self.runs() if each != run]  # after a clock was set back, this run seems the oldest
        for old in others[: max(0, len(others) - (RUNS_KEPT - 1))]:
            shutil.rmtree(self.run_folder(old), ignore_errors=True)

    def runs(self) -> list[str]:
        """Return the ids of the runs that are kept, the oldest first."""
        folder = self.folder / "runs"
        return sorted(path.name for path in folder.iterdir() if path.is_dir()) if folder.is_dir() else []

    def known_cluster(self) -> str:
        """Return the topology's id, which marks its state folders, or "". If its file is lost, a node's note has it."""
        known, _, format_line = _cluster_text(self.state).partition("\n")
        if format_line:
            read_note(self.state / FIRST_FOLDER)  # raises for the state of a later version
        return known if _CLUSTER.fullmatch(known) else cluster_of(self.state) or ""

    def has_curve(self) -> bool:
        """Return whether the topology has a CURVE key in this folder."""
        return (self.folder / KEY).exists()

    def curve(self, given: str = "") -> str:
        """Return the topology's secret CURVE key, which is created at the first call. A `given` key replaces it."""
        path = self.folder / KEY
        if not path.exists() or given:
            from zactor.live.net.curve import new_secret

            write_whole(path, (given or new_secret()).encode(), mode=0o600)
        return path.read_text()

    def cluster(self, given: str = "") -> str:
        """Return the topology's id, and store the id if needed. A new topology gets the `given` id, or a random id."""
        known = self.known_cluster() or given or secrets.token_hex(8)
        if _cluster_text(self.state).partition("\n")[0] != known:
            write_whole(self.state / CLUSTER, known.encode())
        return known

    def read_run(self, run: str) -> Topology:
        """Return the topology as the launcher of a run has written it to `run.json`."""
        return msgspec.json.decode((self.run_folder(run) / "run.json").read_bytes(), type=Topology)

    def topology_of(self, lock: LockFile) -> Topology | None:
        """Return the topology that a launcher runs, or None if that has only just started."""
        try:
            return self.read_run(lock.run)
        except FileNotFoundError:
            return None

    def replicas(
        self, run: str, what: str, mark: str, is_one: Callable[[Instance], bool], node: str | None
    ) -> list[str]:
        """Return the names of a node's replicas in a run, among the instances for which `is_one` is true.

        `node` may be None if only one node matches. Raises `UserError` if no node or several nodes match. In the error,
        `what` names the sort of node, and `mark` says how such a node is recognized.
        """
        known: dict[str, list[str]] = {}
        for instance in filter(is_one, self.read_run(run).instances):
            known.setdefault(instance.node, []).append(instance.name)
        if not known:
            raise UserError(f"{self.name} has no {what}: no node {mark}")
        names = ", ".join(known)
        chosen = next(iter(known)) if node is None else node
        if node is None and len(known) > 1:
            raise UserError(
                f"{self.name} has more than one {what}: {names}; "
                f"choose one with -n {chosen} (command line) or node={chosen!r} (Python)"
            )
        if chosen not in known:
            raise UserError(f"no {what} is called {chosen!r}.{did_you_mean(chosen, known)} There are: {names}")
        return known[chosen]


class RemovedHome(Home):
    """The home of a topology that runs although its folder was removed. Such a topology can only be stopped."""

    @property
    def sockets(self) -> Path:
        """The folder of the socket that the launcher keeps outside of the home, in the user's runtime folder."""
        return self.note_folder

    def running(self) -> LockFile | None:
        """Return the content of the lock file in the user's runtime folder while the launcher holds it, or None."""
        return _holder(self.note_folder / LOCK)


class AgentHome(Home):
    """The home of a topology on an agent's host, with the agent's own lock and sockets."""

    _lock_name = HAND_LOCK
    _sockets_name = "hand"

    def running(self) -> LockFile | None:
        """Return the content of the agent's lock file while an agent runs on this host and holds it, and else None."""
        return _holder(self.folder / HAND_LOCK)

    def has_launcher(self) -> bool:
        """Return whether the launcher runs on this host, too, and uses the same home."""
        return _holder(self.folder / LOCK) is not None


def is_held(path: Path) -> bool:
    """Return whether a launcher or an agent holds the lock file at this path."""
    return _holder(path) is not None


def _holder(path: Path) -> LockFile | None:
    """Return the content of a lock file that a launcher or an agent holds. None if it is free, or held by `at_rest`."""
    content = content_if_held(path)
    lock = None if content is None else _parse_lock(content)
    return None if lock is None or lock.doing else lock


def _parse_lock(content: bytes) -> LockFile | None:
    try:
        return msgspec.json.decode(content, type=LockFile)
    except msgspec.MsgspecError:
        return None  # the lock is just being written or released


def _cluster_text(state: Path) -> str:
    path = state / CLUSTER
    return path.read_text(errors="replace").strip() if path.exists() else ""


def run_id_after(last: str) -> str:
    """Return an id for a run that begins now. The id sorts after `last`, even within the same second."""
    second = time.strftime("%Y%m%d-%H%M%S-", time.gmtime())
    first = int(last[len(second) :], 16) + 1 if last.startswith(second) else 0
    return f"{second}{first + secrets.randbelow(0x1000):04x}"


def home_of(topology: Topology, folder: Path | None) -> Home:
    """Return a topology's home: below `folder`, `ZACTOR_DIR`, or `.zactor` beside its file."""
    return Home((chosen_folder(folder) or Path(topology.folder) / ".zactor") / topology.name, topology.name)


def chosen_folder(folder: Path | None) -> Path | None:
    """Return the folder for homes that the user has chosen: `folder`, or else `ZACTOR_DIR`, or None."""
    return folder or (Path(os.environ["ZACTOR_DIR"]) if os.environ.get("ZACTOR_DIR") else None)


def command_name() -> str:
    """Return the name by which the user calls this program: `zactor`, or `bin/zactor` in a checkout."""
    return os.environ.get("ZACTOR_COMMAND", "zactor")


def file_of(topology: Topology) -> str:
    """Return the absolute path of a topology's file."""
    return str((Path(topology.folder) / Path(topology.file).name).resolve())


def is_private(path: Path) -> bool:
    """Return whether a folder belongs to this user, and is closed to all others."""
    try:
        status = path.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid() and not status.st_mode & 0o077


def runtime_folder() -> Path:
    """Return the user's folder for the notes of running topologies. Raises `UserError` unless it is private."""
    base = os.environ.get("XDG_RUNTIME_DIR")
    if base and Path(base).is_dir():
        path = Path(base) / "zactor"
    else:
        path = Path(tempfile.gettempdir()) / f"zactor-{os.getuid()}"
    try:
        path.mkdir(mode=0o700, exist_ok=True)
    except OSError as error:
        raise UserError(f"{path}: {error.strerror}; set XDG_RUNTIME_DIR to a folder of yours") from None
    if not is_private(path):
        raise UserError(
            f"{path} must be a folder that only you can access (mode 0700); remove it, or set XDG_RUNTIME_DIR"
        )
    return path


def make_folder(path: Path) -> None:
    """Create a folder of a topology, private to the user. Raises `UserError` when that is not possible."""
    try:
        make_folders(path)
    except OSError as error:
        raise UserError(f"{path}: {error.strerror}; name another folder with --dir or ZACTOR_DIR") from None
    for folder in (path, *path.parents[:2]):
        if folder.name == ".zactor":
            hide_from_git(folder)


def hide_from_git(folder: Path) -> None:
    """Give a folder a `.gitignore` that hides everything, unless it has one. State and runs may hold secrets."""
    with contextlib.suppress(OSError):
        if not (folder / ".gitignore").exists():
            write_whole(folder / ".gitignore", b"*\n", durable=False)
