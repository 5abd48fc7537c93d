"""The folders of a topology, and the lock of its launcher.

`.zactor/NAME/` beside the topology's file has `state/` (kept from run to run), `runs/ID/`, `sockets/` and `lock`, which
names the launcher and the folder of sockets. So a command that knows the file finds the running topology in any
environment. For other commands, a note in the user's runtime folder leads to it.

A topology with hosts has such a folder on each of them. There its agent has a lock of its own, `hand.lock`, which holds
when the launcher is on another host, or has died.

A user may remove the folder while the topology runs. So the launcher has a second lock and a second socket beside its
note: by them `down` still ends it, and `up` does not start it twice.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import hashlib
import os
import re
import secrets
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import UserError, ZactorError
from zactor.live.net.unixpath import trouble_with_sockets
from zactor.live.statenote import cluster_of, prepare_folder, read_note
from zactor.plugins.registry import did_you_mean
from zactor.storage.atomic import make_folders, sync, write_whole
from zactor.storage.statefolder import STATE_FORMAT
from zactor.system.files import allocate
from zactor.topology.model import Instance, Topology

if TYPE_CHECKING:
    from zactor.home.address_books import Books

RUNS_KEPT = 10

FREE_BYTES_MIN = 1 << 20
"""The free space below which a disk counts as full. Each node needs some for its first files."""

SOCKETS = "sockets"
LOCK, HAND_LOCK = "lock", "hand.lock"
NOTE = "home"
CLUSTER, UNFINISHED = "@cluster", "@unfinished"
"""Names of marker files. `@cluster` is in a topology's folder, in its own runtime folder, and in its state.
`@unfinished` is in the state while that is being replaced."""

REMOVED = "@removed"
"""The name of a marker file in the folder of a run that was removed while it ran, and was made again."""

KEY_SUFFIX = ".key"
"""The suffix of a client's key file, which can replace a topology's file in commands."""

FILE_SUFFIXES = (".yaml", ".yml")
"""The suffixes by which a topology's file is told from a name."""

ATTEMPTS, ATTEMPT_S = 10, 0.01

FIRST_FOLDER = ".format"
"""A folder in the state that has only a note. Its name sorts before those of all nodes."""

_CLUSTER = re.compile(r"[0-9a-f]{16}")


class LockFile(msgspec.Struct, frozen=True):
    """The content of a running topology's lock file. `sockets` is their folder, relative to that of the topology.

    `is_program`: it was launched by a program that has other work, and goes on when the topology is stopped. `is_hand`:
    it is the lock of an agent, and `launcher` is the last one that it obeyed, perhaps on another host. `doing`: the
    topology does not run and cannot be started now, for instance because it is being saved.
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
    """Only in the second lock, beside the note: the inode of the first one."""


class AlreadyRunning(UserError):
    """The topology runs already. `lock` names its launcher, unless that cannot be read yet; `hint` ends the message."""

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
    """The folder of a topology was removed while it runs."""

    def __init__(self, folder: Path, lock: LockFile) -> None:
        super().__init__(
            f"{folder} was removed or moved while {lock.name} runs (pid {lock.pid}), so what its nodes store is lost; "
            f"stop it with: {command_name()} down -t {lock.name}"
        )


class Late(ZactorError):
    """The time was over before a launcher could do the request."""


class Busy(ZactorError):
    """Another change of a run is still in progress."""


class NotRunning(UserError):
    """No topology of that name runs, or none at all."""


class Home:
    """The folder of one topology, and its locks."""

    _lock_name = LOCK
    _sockets_name = SOCKETS

    def __init__(self, folder: Path, name: str) -> None:
        self.folder = folder.resolve()
        self.name = name
        self.patience_s: float | None = None
        """Seconds for which a client waits for the processes of a topology that is being started; None: no limit."""
        self._handle: int | None = None
        self._second_handle: int | None = None  # of the lock beside the note
        self._is_program = False
        self._sockets = ""
        self._notes: set[Path] = set()

    @property
    def state(self) -> Path:
        """The folder of the nodes' state, which is kept from run to run."""
        return self.folder / "state"

    @property
    def restored(self) -> Path:
        """The folder of a complete restored state. `settle` moves it to `state`."""
        return self.folder / "restored"

    @property
    def sockets(self) -> Path:
        """The folder of this topology's sockets."""
        lock = None if self._sockets else self.running()
        said = self._sockets or (self._sockets_name if lock is None else lock.sockets)
        return self.folder / (said or self._note())  # an older launcher does not name it

    @property
    def note_folder(self) -> Path:
        """The folder of this topology in the user's runtime folder."""
        return self._note()

    def run_folder(self, run: str) -> Path:
        """Return the folder of a run, with its logs and its book."""
        return self.folder / "runs" / run

    def make(self) -> None:
        """Create the folder, private to the user. Raises `UserError` when that is not possible."""
        self.check_not_removed()
        make_folder(self.folder)
        make_folder(self.state)
        if self.folder.parent.name != ".zactor":  # a folder that the user has named may hold other things
            hide_from_git(self.folder)
        if (self.state / UNFINISHED).exists():
            raise UserError(f"{self.folder}: only some hosts of {self.name} have what was restored; restore it again")

    def has_free_space(self) -> bool:
        """Return whether the disk has free space for another file."""
        try:
            with tempfile.TemporaryFile(dir=self.folder) as file:
                allocate(file.fileno(), 0, FREE_BYTES_MIN)
        except OSError as problem:
            return problem.errno not in (errno.ENOSPC, errno.EDQUOT)
        return True

    def running(self) -> LockFile | None:
        """Return the lock of the launcher that runs this topology, or else of its agent on this host; or None."""
        launcher = _holder(self.folder / LOCK)
        if launcher is not None:
            return launcher
        hand = _holder(self.folder / HAND_LOCK)
        return hand if hand is not None and hand.run else None  # else the agent is idle

    def orphan(self) -> LockFile | None:
        """Return the lock of a launcher that runs this topology although its folder was removed, or None."""
        try:
            lock = _holder(self._note() / LOCK)
        except (UserError, OSError):  # there is no runtime folder
            return None
        if lock is None:
            return None
        try:
            return None if (self.folder / LOCK).stat().st_ino == lock.inode else lock
        except (FileNotFoundError, NotADirectoryError):
            return lock

    def check_not_removed(self) -> None:
        """Raise `FolderRemoved` if a launcher runs this topology without its folder."""
        if (lock := self.orphan()) is not None:
            raise FolderRemoved(self.folder, lock)

    def check_patience(self, waited_s: float) -> None:
        """Raise `Late` if a client has waited for the first book for longer than `patience_s`."""
        if self.patience_s is not None and waited_s > self.patience_s:
            late = f"{self.name} is still being started after {self.patience_s:g} s, or its launcher is stopped"
            raise Late(f"{late}; nothing was sent")

    def books(self) -> Books:
        """Return the books of the current runs, for a client."""
        from zactor.home.address_books import BookFile  # slow to import

        return BookFile(self)

    def acquire(self, run: str, file: str, *, is_program: bool = False) -> None:
        """Take the lock, to run the topology. Raises `AlreadyRunning`."""
        self._handle = self._locked(self._lock_name)
        self._release_second()
        self._is_program = is_program
        self._sockets = self._make_sockets()
        self.note(run, file)
        self.announce()
        if self._lock_name == LOCK:
            self._second_handle = os.open(self._note() / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            _lock(self._second_handle)
            self.note(run, file)

    def _locked(self, name: str) -> int:
        """Take a lock file, and leave it empty. Raises `AlreadyRunning`."""
        handle = os.open(self.folder / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        if not _lock(handle):
            other = _read_lock(handle)
            os.close(handle)
            raise AlreadyRunning(self.name, other)
        try:
            os.ftruncate(handle, 0)
            self.settle()
        except BaseException:
            os.close(handle)
            raise
        return handle

    def settle(self) -> None:
        """Replace the state by a restored one, if there is one. The caller must have the lock."""
        if self.restored.exists():
            if self.state.exists():
                shutil.rmtree(self.state)
            self.restored.rename(self.state)
            sync(self.folder)

    @contextlib.contextmanager
    def at_rest(self, doing: str) -> Iterator[None]:
        """Prevent others from running the topology meanwhile, with `doing` as the reason. Raises `AlreadyRunning`."""
        self.check_not_removed()
        handles: list[int] = []
        try:
            for name in (LOCK, HAND_LOCK):
                handles.append(self._locked(name))
                os.pwrite(handles[-1], msgspec.json.encode(LockFile(os.getpid(), "", self.name, "", doing=doing)), 0)
            yield
        finally:
            for handle in handles:
                os.ftruncate(handle, 0)
                os.close(handle)

    def _make_sockets(self) -> str:
        """Create an empty folder for sockets: in the runtime folder, if the path beside the lock is too long."""
        for place in (self.folder / self._sockets_name, self._note()):
            shutil.rmtree(place, ignore_errors=True)  # from a launcher that was killed
            with contextlib.suppress(OSError):
                place.mkdir(mode=0o700)
                if not trouble_with_sockets(place):
                    break
        return self._sockets_name if place.parent == self.folder else str(place)

    def _note(self) -> Path:
        """Return the folder of its note."""
        known = str(self.folder if self._lock_name == LOCK else self.folder / self._lock_name)
        return runtime_folder().absolute() / hashlib.blake2b(known.encode(), digest_size=4).hexdigest()

    def announce(self) -> None:
        """Write the note by which `running` finds the topology. The system may remove it, so this is repeated."""
        place = self._note()
        place.mkdir(mode=0o700, exist_ok=True)
        self._notes.add(place)
        write_whole(place / NOTE, str(self.folder).encode(), durable=False)

    def note(self, run: str, file: str, launcher: str = "") -> None:
        """Write the run into the lock, which must be ours. An agent adds its launcher."""
        assert self._handle is not None, "only who has acquired it says so"
        is_hand = self._lock_name == HAND_LOCK
        about = (self._is_program, self._sockets, is_hand, launcher)
        lock = LockFile(os.getpid(), run, self.name, file, *about)
        line = msgspec.json.encode(lock)
        # A single write, padded with blanks to the old length: a reader finds the old text or the new one.
        os.pwrite(self._handle, line.ljust(os.fstat(self._handle).st_size), 0)
        if self._second_handle is not None:
            line = msgspec.json.encode(msgspec.structs.replace(lock, inode=os.fstat(self._handle).st_ino))
            os.pwrite(self._second_handle, line.ljust(os.fstat(self._second_handle).st_size), 0)

    def release(self) -> None:
        """Release the lock."""
        self._release_second()
        if self._handle is not None:
            for left in (self.sockets, *self._notes):
                shutil.rmtree(left, ignore_errors=True)
            self._sockets = ""
            os.ftruncate(self._handle, 0)
            # Closing is not enough: a forked process that goes on has the handle, too.
            fcntl.flock(self._handle, fcntl.LOCK_UN)
            os.close(self._handle)
            self._handle = None

    def _release_second(self) -> None:
        if self._second_handle is not None:
            fcntl.flock(self._second_handle, fcntl.LOCK_UN)
            os.close(self._second_handle)
            self._second_handle = None

    def new_run(self) -> str:
        """Create a folder for a run, and remove the oldest ones when there are more than `RUNS_KEPT`. Return its id."""
        run = run_id_after(max(self.runs(), default=""))
        self.make_run(run)
        return run

    def make_run(self, run: str) -> None:
        """Create the folder of a run if it is missing, and remove the oldest of the others."""
        folder = self.run_folder(run)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for old in sorted(path for path in folder.parent.iterdir() if path.is_dir())[:-RUNS_KEPT]:
            shutil.rmtree(old, ignore_errors=True)

    def runs(self) -> list[str]:
        """Return the ids of the runs that are kept, the oldest first."""
        folder = self.folder / "runs"
        return sorted(path.name for path in folder.iterdir() if path.is_dir()) if folder.is_dir() else []

    def known_cluster(self) -> str:
        """Return the id in this topology's state folders, or "". If its file was lost, the state folders have it."""
        known, _, format_line = self._cluster_text().partition("\n")
        if format_line:
            read_note(self.state / FIRST_FOLDER)  # it refuses the state of a later version
        return known if _CLUSTER.fullmatch(known) else cluster_of(self.state) or ""

    def _cluster_text(self) -> str:
        path = self.state / CLUSTER
        return path.read_text(errors="replace").strip() if path.exists() else ""

    def bar_older_versions(self) -> None:
        """Make zactor 0.1.0 and 0.2.0 refuse all state here, whichever nodes their topology has. Raises OSError.

        A note in a node's folder is not enough: after a migration, an older version looks for the node in another
        folder, and starts it empty. But every version reads the id of the topology first. If the file of the id has a
        second line, an older version takes the id from the first note instead, and stops at the format of that note.
        """
        cluster = self.known_cluster()
        text = f"{cluster}\nformat {STATE_FORMAT}"
        if cluster and (self._cluster_text() != text or read_note(self.state / FIRST_FOLDER) is None):
            prepare_folder(self.state / FIRST_FOLDER, FIRST_FOLDER, "@format", cluster)
            write_whole(self.state / CLUSTER, text.encode())

    def curve(self, given: str = "") -> str:
        """Return the secret key that encrypts connections between hosts: the given one, or one that is created once."""
        path = self.folder / "key"
        if not path.exists() or given:
            from zactor.live.net.curve import new_secret

            write_whole(path, (given or new_secret()).encode(), mode=0o600)
        return path.read_text()

    def cluster(self, given: str = "") -> str:
        """Return the id for this topology's state folders. A new topology gets the given one, or a new one."""
        known = self.known_cluster() or given or secrets.token_hex(8)
        if self._cluster_text().partition("\n")[0] != known:
            write_whole(self.state / CLUSTER, known.encode())
        return known

    def read_run(self, run: str) -> Topology:
        """Return the topology of a run."""
        return msgspec.json.decode((self.run_folder(run) / "run.json").read_bytes(), type=Topology)

    def replicas(
        self, run: str, what: str, mark: str, is_one: Callable[[Instance], bool], node: str | None
    ) -> list[str]:
        """Return the replicas of `node`, or of the only node of a run for which `is_one` is true. Errors call it a
        `what` with a `mark`.

        Raises `UserError` when there is none, and when there are several.
        """
        known: dict[str, list[str]] = {}
        for process in self.read_run(run).processes:
            for instance in process.instances:
                if is_one(instance):
                    known.setdefault(instance.node, []).append(instance.name)
        if not known:
            raise UserError(f"{self.name} has no {what}: no node {mark}")
        names, chosen = ", ".join(known), next(iter(known)) if node is None else node
        if node is None and len(known) > 1:
            raise UserError(
                f"{self.name} has more than one {what}: {names}; say which: -n {chosen}, or node={chosen!r}"
            )
        if chosen not in known:
            raise UserError(f"no {what} is called {chosen!r}.{did_you_mean(chosen, known)} There are: {names}")
        return known[chosen]


class RemovedHome(Home):
    """A topology that runs although its folder was removed. It can only be stopped."""

    @property
    def sockets(self) -> Path:
        """The folder of the launcher's second socket."""
        return self._note()

    def running(self) -> LockFile | None:
        """Return the launcher's second lock."""
        return _holder(self._note() / LOCK)


class AgentHome(Home):
    """The folder of a topology on the host of an agent."""

    _lock_name = HAND_LOCK
    _sockets_name = "hand"

    def running(self) -> LockFile | None:
        """Return the lock of the agent."""
        return _holder(self.folder / HAND_LOCK)

    def has_launcher(self) -> bool:
        """Return whether the launcher is on this host, too, with the same folder."""
        return _holder(self.folder / LOCK) is not None


def is_held(path: Path) -> bool:
    """Return whether a launcher has the lock at this path."""
    return _holder(path) is not None


def _holder(path: Path) -> LockFile | None:
    """Return the content of a lock that is held, or None."""
    try:
        handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        lock = _read_lock(handle)
        return None if lock is None or lock.doing else lock
    finally:
        os.close(handle)
    return None


def run_id_after(last: str) -> str:
    """Return an id for a run that begins now. It sorts after the last one, even within the same second."""
    second = time.strftime("%Y%m%d-%H%M%S-", time.gmtime())
    first = int(last[len(second) :], 16) + 1 if last.startswith(second) else 0
    return f"{second}{first + secrets.randbelow(0x1000):04x}"


def home_of(topology: Topology, folder: Path | None) -> Home:
    """Return a topology's home: below `folder`, `ZACTOR_DIR`, or `.zactor` beside its file."""
    return Home((chosen_folder(folder) or Path(topology.folder) / ".zactor") / topology.name, topology.name)


def chosen_folder(folder: Path | None) -> Path | None:
    """Return the folder that the caller or the environment names."""
    return folder or (Path(os.environ["ZACTOR_DIR"]) if os.environ.get("ZACTOR_DIR") else None)


def command_name() -> str:
    """Return the name by which the user calls this program: `zactor`, or `bin/zactor` in a checkout."""
    return os.environ.get("ZACTOR_COMMAND", "zactor")


def file_of(topology: Topology) -> str:
    """Return the path of a topology's file, the same from every folder."""
    return str((Path(topology.folder) / Path(topology.file).name).resolve())


def is_private(path: Path) -> bool:
    """Return whether a folder belongs to this user, and is closed to all others."""
    try:
        status = path.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid() and not status.st_mode & 0o077


def runtime_folder() -> Path:
    """Return the user's folder for notes of running topologies. Raises `UserError` when it has another owner."""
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
        raise UserError(f"{path} must be a folder of yours alone (mode 0700); remove it, or set XDG_RUNTIME_DIR")
    return path


def make_folder(path: Path) -> None:
    """Create a folder of a topology, private to the user. Raises `UserError` when that is not possible."""
    try:
        make_folders(path)
    except OSError as error:
        raise UserError(f"{path}: {error.strerror}; name another folder with --dir, or by ZACTOR_DIR") from None
    for folder in (path, *path.parents[:2]):
        if folder.name == ".zactor":
            hide_from_git(folder)


def hide_from_git(folder: Path) -> None:
    """Give a folder a `.gitignore` for all that is in it, unless it has one: state and runs may hold secrets."""
    with contextlib.suppress(OSError):
        if not (folder / ".gitignore").exists():
            write_whole(folder / ".gitignore", b"*\n", durable=False)


def _lock(handle: int) -> bool:
    """Take a lock. Retry for a moment, since `running` holds it for some microseconds when it checks."""
    for _ in range(ATTEMPTS):
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(ATTEMPT_S)
        else:
            return True
    return False


def _read_lock(handle: int) -> LockFile | None:
    try:
        return msgspec.json.decode(os.pread(handle, 1 << 16, 0), type=LockFile)
    except msgspec.MsgspecError:
        return None  # it is being written, or was just released
