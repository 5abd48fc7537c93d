"""The folder `releases/` in the home of a topology.

- `code/ID.zip` is kept code (`zactor.deploys.code.kept_code`). Each process of a topology names its code by the id.
  `code/ID.written` lists the modules that its processes have generated.
- `N.json` is a `Release`: what a command set out to run, and how that ended. The command writes it.
- `accepted.json` is what has really started, also halfway through a deploy. The launcher writes it.
- `consents.json` has the fields that each node may drop (`dropped.py`), also for state that has no accepted node: one
  that was removed, or restored from a save. The launcher and `restore` write it.
- `lock` is held by the one command that makes a release.

Code is on the disk before any file names it, and is removed only when no file does. No file has a secret.

A command calls `locked`, `keep`, `begin` and `end`, in this order. If it dies before `end`, its file stays
`in progress`. Readers then work out the outcome (`_settle`), and the next `begin` writes that down.

Each release names the target of `up --back` in `before`, so a return needs no search. `_way_back` has the rule.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from zactor.deploys.code.kept_code import DamagedCode, KeptCode
from zactor.deploys.releases.dropped import Consents, consents_after, consents_of, with_consents, without_consents
from zactor.deploys.releases.kept_topology import without_secrets
from zactor.deploys.rollout.changes import differences
from zactor.errors import UserError
from zactor.live.home.folders import Home, Late, command_name
from zactor.live.home.locks import FileLock, content_if_held
from zactor.storage.atomic import make_folders, write_whole
from zactor.topology.model import Process, Topology, node_name
from zactor.values.input.words import encode
from zactor.version import VERSION

RELEASES_KEPT = 20
"""The latest releases that stay. An older one stays only while `up --back` leads to it."""

FOLDER = "releases"
ACCEPTED = "accepted.json"
CONSENTS = "consents.json"
LOCK = "lock"

DONE = "done"
FAILED = "failed"
HALFWAY = "stopped halfway"
IN_PROGRESS = "in progress"
"""The outcomes of a release."""

INTERRUPTED = "its command was interrupted"
"""The reason (`because`) that is stored when the launcher finishes a rollback by itself."""

HOST_AWAY = "a host was away, and has kept its code"
"""The reason that is stored when a release is done only on the hosts that answer."""

GIT_S = 2.0
"""Seconds for git to name the commit."""


class KeptTopology(msgspec.Struct, kw_only=True):
    """A topology without its secrets. `home` is where the home was, by which a moved project is noticed."""

    topology: Topology
    home: str
    zactor: str = VERSION


class Release(KeptTopology, kw_only=True):
    """One change of the code or the topology. `nodes` are the nodes that it starts, restarts or stops.

    `before` is the release to which `up --back` leads from here, or 0. A return has the release that it `restores`.
    `has_returned` stays set until all nodes have been given the user's files again.
    """

    number: int
    began_ns: int
    command: str
    nodes: tuple[str, ...]
    commit: str = ""
    outcome: str = IN_PROGRESS
    because: str = ""
    before: int = 0
    restores: int = 0
    has_returned: bool = False
    file_checksum: int | None = None
    lacks_code: bool = False
    """The project was too large to be kept."""
    unkept: tuple[str, ...] = ()
    """The names of the secrets and the variables of `env_file`s that this release has changed."""
    discarded: tuple[str, ...] = ()
    """The values of `--discard-state`, in this release or while it ran."""


class _KeptConsents(msgspec.Struct):
    dropped_fields: dict[str, tuple[str, ...]]
    zactor: str = VERSION


class ReleaseStore:
    """Reads and writes the releases of a topology. `warn` gets a text for each file that is damaged."""

    def __init__(self, home: Home, warn: Callable[[str], None]) -> None:
        self._home = home
        self._warn = warn
        self._folder = home.folder / FOLDER
        self._is_locked = False

    # --- code
    def code_file(self, code: str) -> Path:
        """Return the path of the kept code with an id."""
        return self._folder / "code" / f"{code}.zip"

    def code_of(self, process: Process) -> KeptCode | None:
        """Return the code of a process, or None if it has none. Raises `DamagedCode`."""
        if not process.code:
            return None
        file = self.code_file(process.code)
        project = process.instances[0].folder if process.instances else self._folder
        code = KeptCode.read_from(file, project)
        if code.id != process.code:
            raise DamagedCode(f"the release's copy of the code, {file}, is damaged")
        return code

    def keep(self, code: KeptCode) -> None:
        """Write code durably, unless it is there. A damaged file is named and replaced. Raises OSError."""
        file = self.code_file(code.id)
        with contextlib.suppress(FileNotFoundError):
            if file.read_bytes() == code.archive:
                return
            self._warn(f"the saved copy of the code, {file}, was damaged, and is written again")
        make_folders(file.parent)
        write_whole(file, code.archive, mode=0o600)

    # --- what runs
    def accepted(self) -> Topology | None:
        """Return the topology that has last started, without its secrets; or None. Raises `UserError` for damage."""
        file = self._folder / ACCEPTED
        try:
            return self._moved_here(msgspec.json.decode(file.read_bytes(), type=KeptTopology))
        except (FileNotFoundError, NotADirectoryError):
            return None
        except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
            raise UserError(f"{file} is damaged: {problem}") from None

    def accepted_if_whole(self) -> Topology | None:
        """Return what `accepted` does. For a damaged file, warn and return None."""
        try:
            return self.accepted()
        except UserError as problem:
            self._warn(str(problem))
            return None

    def accept(self, topology: Topology) -> None:
        """Note durably that a topology without secrets has started. Raises OSError."""
        self.keep_consents(consents_after(topology, self.consents()))
        self._write(ACCEPTED, KeptTopology(topology=topology, home=str(self._home.folder)))

    def end_consents(self, topology: Topology) -> None:
        """Note durably the consents of a topology that has started, and is not to be accepted. Raises OSError."""
        accepted = self.accepted_if_whole()
        before = consents_of(accepted, self.consents())
        after = consents_after(topology, before)
        if after == before:
            return
        self.keep_consents(after)
        if accepted is not None:  # it would bring its own consents back
            accepted = with_consents(without_consents(accepted), after)
            self._write(ACCEPTED, KeptTopology(topology=accepted, home=str(self._home.folder)))

    def consents(self) -> Consents:
        """Return the fields that each node may drop. Without this file, only the accepted topology has them."""
        file = self._folder / CONSENTS
        try:
            return msgspec.json.decode(file.read_bytes(), type=_KeptConsents).dropped_fields
        except (FileNotFoundError, NotADirectoryError):
            return {}
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as problem:
            self._warn(
                f"{file} is damaged, so you may have to repeat `--drop-field` for fields that you have dropped before: "
                f"{problem}"
            )
            return {}

    def keep_consents(self, consents: Consents) -> None:
        """Note durably which fields each node may drop. Raises OSError."""
        if consents or (self._folder / CONSENTS).exists():
            self._write_if_changed(CONSENTS, _KeptConsents(dict(consents)))

    # --- the list
    def releases(self) -> list[Release]:
        """Return the releases, the latest last. One whose command has died gets the outcome that it has reached."""
        found = list(filter(None, map(self._read, self._numbers())))
        for release in found[:-1]:  # a later command has had the lock, so theirs have ended
            if release.outcome == IN_PROGRESS:
                release.outcome = HALFWAY
        if found:
            self._settle(found[-1])
        return found

    def latest(self) -> Release | None:
        """Return the latest release, as `releases` has it; or None."""
        for number in reversed(self._numbers()):
            if (release := self._read(number)) is not None:
                self._settle(release)
                return release
        return None

    def begin(
        self,
        topology: Topology,
        command: str,
        nodes: Collection[str],
        *,
        restores: Release | None = None,
        is_whole: bool = True,
        file_checksum: int | None = None,
        lacks_code: bool = False,
        unkept: Collection[str] = (),
        discarded: Collection[str] = (),
    ) -> Release | None:
        """Note durably that a command is about to run a topology, whose code must be kept already. Raises OSError.

        Returns None if that topology is the latest release. `is_whole` says that all nodes get the user's files.
        `file_checksum` is None if the command has not read the topology's file. `Release` describes the rest.
        """
        known = self.releases()
        last = known[-1] if known else None
        release = Release(
            topology=without_secrets(topology),
            home=str(self._home.folder),
            number=max(self._numbers(), default=0) + 1,  # a damaged file keeps its number
            began_ns=time.time_ns(),
            command=command,
            lacks_code=lacks_code,
            nodes=tuple(dict.fromkeys(map(node_name, nodes))),
            unkept=tuple(unkept),
            discarded=tuple(discarded),
            file_checksum=file_checksum,
        )
        if last is not None:
            release.has_returned = last.has_returned and not is_whole
            if file_checksum is None:
                release.file_checksum = last.file_checksum
        if restores is not None:
            _make_return(release, restores)
        elif last is not None and last.outcome == DONE and _repeats(release, last):
            self._merge(release, into=last)
            return None
        else:
            release.before = _way_back(release, known)
            release.commit = _commit_of(topology.folder)
        if last is not None:  # once it is not the latest, its outcome can no longer be worked out
            self._write_if_changed(_file_name(last.number), last)
        self._write(_file_name(release.number), release)
        return release

    def _merge(self, repetition: Release, into: Release) -> None:
        """Note in the latest release what a command has changed that makes no release of its own."""
        into.discarded = tuple(dict.fromkeys((*into.discarded, *repetition.discarded)))
        into.has_returned = repetition.has_returned
        into.file_checksum = repetition.file_checksum
        self._write_if_changed(_file_name(into.number), into)

    def end(self, release: Release | None, outcome: str, because: str = "") -> None:
        """Note the outcome of a release, and remove the oldest releases with their code."""
        if release is None:
            return
        release.outcome = outcome
        release.because = because
        try:
            self._write(_file_name(release.number), release)
            self._prune()
        except (OSError, UserError) as problem:
            self._warn(f"the outcome of release {release.number} could not be recorded: {problem}")

    def note_file(self, checksum: int | None) -> None:
        """Note that the topology's file with this checksum says what runs, as after a new comment. Raises OSError."""
        last = self.latest()
        if last is not None and last.outcome == DONE and last.file_checksum != checksum:
            last.file_checksum = checksum
            self._write(_file_name(last.number), last)

    def withdraw(self, release: Release | None) -> None:
        """Remove a release that has changed nothing."""
        if release is not None:
            (self._folder / _file_name(release.number)).unlink(missing_ok=True)

    @contextlib.contextmanager
    def locked(self, command: str, timeout_s: float) -> Iterator[None]:
        """Be the only command that makes a release, after waiting for another. Raises `Late` and OSError."""
        make_folders(self._folder)
        lock = FileLock(self._folder / LOCK)
        try:
            self._wait_for(lock, timeout_s)
            lock.write(f"`{command}` (pid {os.getpid()})".encode())
            self._is_locked = True
            yield
        finally:
            self._is_locked = False
            lock.release()

    def _wait_for(self, lock: FileLock, timeout_s: float) -> None:
        """Take the lock, and say once who has it meanwhile. Raises `Late`."""
        deadline_s = time.monotonic() + timeout_s
        has_said = False
        while not lock.acquire():  # each try waits for a moment
            other = lock.read().decode(errors="replace").strip() or "another command"
            if time.monotonic() > deadline_s:
                raise Late(
                    f"nothing was changed: {other} is still changing {self._home.name}; try again when that command "
                    "has finished"
                )
            if not has_said:
                self._warn(f"waiting for {other}, which is changing {self._home.name}")
                has_said = True

    def _numbers(self) -> list[int]:
        names = (each.stem for each in self._folder.glob("*.json"))
        return sorted(int(name) for name in names if name.isascii() and name.isdecimal())

    def _read(self, number: int) -> Release | None:
        file = self._folder / _file_name(number)
        try:
            release = msgspec.json.decode(file.read_bytes(), type=Release)
        except FileNotFoundError:  # another command has just removed it
            return None
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as problem:
            self._warn(f"{file} is damaged, so release {number} is left out: {problem}")
            return None
        release.topology = self._moved_here(release)
        release.home = str(self._home.folder)
        return release

    def _settle(self, latest: Release) -> None:
        """Give the latest release the outcome that it has reached, if its command has noted none."""
        if latest.outcome != IN_PROGRESS:
            return
        if not self._is_locked and content_if_held(self._folder / LOCK) is not None:  # its command still works
            return
        latest.outcome = HALFWAY
        with contextlib.suppress(UserError):  # a damaged file proves nothing
            accepted = self.accepted()
            if accepted is not None and is_same(accepted, latest.topology):
                latest.outcome = DONE  # the launcher has finished the last step alone
        if latest.outcome == DONE and latest.restores:
            latest.because = INTERRUPTED

    def _write(self, name: str, value: msgspec.Struct) -> None:
        make_folders(self._folder)
        write_whole(self._folder / name, encode(value), mode=0o600)

    def _write_if_changed(self, name: str, value: msgspec.Struct) -> None:
        """Write a file, but spare the sync if the file has that content."""
        file = self._folder / name
        if not file.exists() or file.read_bytes() != encode(value):
            self._write(name, value)

    def _prune(self) -> None:
        """Remove the oldest releases, and then the code that neither a release nor the accepted topology names."""
        if len(self._numbers()) <= RELEASES_KEPT:
            return
        known = self.releases()
        last = known[-1]
        needed = {each.number for each in known[-RELEASES_KEPT:]} | {last.before, last.restores}
        for number in set(self._numbers()) - needed:
            (self._folder / _file_name(number)).unlink()
        topologies = [each.topology for each in known if each.number in needed]
        if (accepted := self.accepted()) is not None:
            topologies.append(accepted)
        codes = {process.code for topology in topologies for process in topology.processes}
        for file in (self._folder / "code").glob("*"):
            if file.stem not in codes:
                file.unlink()

    def _moved_here(self, kept: KeptTopology) -> Topology:
        """Return a kept topology with the folder that it has now, if the project was moved with its home."""
        topology = kept.topology
        is_in_project = self._home.folder.parent.name == ".zactor"  # as in PROJECT/.zactor/NAME, and not by --dir
        if kept.home == str(self._home.folder) or not is_in_project:
            return topology
        folder = str(self._home.folder.parents[1])
        return replace(topology.with_instances(lambda each: replace(each, folder=folder)), folder=folder)


def _file_name(number: int) -> str:
    return f"{number}.json"


def _make_return(release: Release, restores: Release) -> None:
    """Let a release stand for the one that it restores, so that a second `up --back` leads further back."""
    release.restores = restores.number
    release.has_returned = True
    release.before = restores.before
    release.commit = restores.commit
    release.file_checksum = restores.file_checksum


def _repeats(release: Release, earlier: Release) -> bool:
    """Return whether a new release runs what an earlier one does. Changed secrets show only in `unkept`."""
    return not release.unkept and is_same(earlier.topology, release.topology)


def _way_back(release: Release, known: list[Release]) -> int:
    """Return the `before` of a new release: the latest release that is done, or 0.

    If the new release only repeats that one after failures, a return to it would change nothing. It then leads where
    that one does.
    """
    done = next((each for each in reversed(known) if each.outcome == DONE), None)
    if done is None:
        return 0
    have_secrets_changed = any(each.unkept for each in known if each.number > done.number)
    if _repeats(release, done) and not have_secrets_changed:
        return done.before
    return done.number


def is_same(one: Topology, other: Topology) -> bool:
    """Return whether two topologies without secrets run the same nodes in the same way, with the same code."""
    return _code_and_env(one) == _code_and_env(other) and not differences(one, other, {})


def _code_and_env(topology: Topology) -> dict[str, object]:
    return {process.name: (process.code, process.env) for process in topology.processes}


def release_before(releases: list[Release]) -> int:
    """Return the number of the release to which `up --back` leads, or 0. An unfinished return is finished.

    A return that is done counts as unfinished if its command was interrupted, or if a host was away. The operator was
    told to repeat that command, and must not get a still earlier release for it.
    """
    if not releases:
        return 0
    last = releases[-1]
    is_finished = last.outcome == DONE and not last.because
    if last.restores and not is_finished:
        return last.restores
    return last.before


def way_on(release: Release) -> str:
    """Return the commands that finish an unfinished release, or take it back."""
    up = f"{command_name()} up"
    if release.restores:
        return f"finish it with `{up} --back`, or go forward with `{up} --code`"
    if release.before:
        return f"finish it with `{up} --code`, or roll back with `{up} --back`"
    return f"finish it with `{up} --code`"


def _commit_of(folder: str) -> str:
    """Return the commit of git that a folder has, with `+` if tracked files differ from it; or ""."""
    if not any(os.path.exists(each / ".git") for each in (Path(folder), *Path(folder).parents)):
        return ""
    import subprocess

    words = ["git", "--no-optional-locks", "status", "--porcelain=v2", "--branch", "--untracked-files=no", "--", "."]
    try:
        done = subprocess.run(  # noqa: S603 - fixed words
            words, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_S, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    lines = done.stdout.decode(errors="replace").splitlines()
    commit = next((line.split()[-1] for line in lines if line.startswith("# branch.oid ")), "")
    if not commit.isalnum():  # there is no commit yet
        return ""
    has_changes = any(not line.startswith("#") for line in lines)  # each such line names a file
    return f"{commit[:12]}+" if has_changes else commit[:12]
