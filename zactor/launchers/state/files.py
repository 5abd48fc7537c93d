"""Surveys, discards, renames, exports and imports the states of single nodes in a topology's folder on this computer.

The nodes do not run meanwhile. Each operation can be interrupted and done again. A state that is in the way is never
overwritten, but goes to `aside/`. The folder of a node without replicas may hold the folders of former replicas, which
are not part of the node's state. Durable actors have no folders of their own: `zactor.storage.durable_states` handles
their states.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Literal

import msgspec

from zactor.errors import UserError
from zactor.launchers.state.memory import is_process_clock
from zactor.live.home.folders import AgentHome, Home
from zactor.live.home.runfiles import folder_identity
from zactor.live.state.cow_snapshot import IMAGES, PIECE_SIZE
from zactor.live.state.stamps import STAMP, entries_of, has_content, read_stamp
from zactor.live.state.statenote import leave_setback, prepare_folder, read_note
from zactor.storage.atomic import make_folders, sync, write_whole
from zactor.storage.durable_states import durable_states, homes_in
from zactor.storage.setbacks import Setback
from zactor.storage.statefolder import DURABLE, STATE_NOTE, StateNote
from zactor.storage.statefolder import note_for as note_for
from zactor.system.files import FINDER_FILE, sync_tree

# Temporary folders for the files of a node that is renamed, comes from another place, or is removed.
MOVING = "@renaming"
ARRIVING = "@arriving"
LEAVING = "@leaving"

ASIDE = "aside"


Files = Iterator[tuple[str, Iterable[bytes]]]


class FoundState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of one node as a survey finds it.

    `order` is higher for a later state of the same node. `is_empty` means that the folder has only zactor's own files.
    """

    folder: str
    kind: str = ""
    order: int = 0
    is_empty: bool = False


class StateSurvey(msgspec.Struct, frozen=True, omit_defaults=True):
    """The states in one place by node, and the stamps by folder. No other place has the same `identity`.

    `runs` says that an agent has processes there. `damaged` are the homes of durable actors whose lists cannot be read.
    """

    path: str
    identity: str = ""
    cluster: str = ""
    runs: bool = False
    plain: dict[str, FoundState] = {}
    durable: dict[str, FoundState] = {}
    stamps: dict[str, int] = {}
    damaged: tuple[str, ...] = ()


def states_in(state: Path) -> StateSurvey:
    """Return the states below a state folder. Raises `UserError` for a state of a newer zactor."""
    plain = {}
    for top in _folders(state):
        for folder in (top, *(each for each in _folders(top) if _is_a_replica(each))):
            if has_content(folder) and not _has_only_clocks(folder):
                name = str(folder.relative_to(state))
                note = read_note(folder)
                is_empty = not any(map(_is_of_an_actor, _own(folder, name)))
                plain[name] = FoundState(name, "" if note is None else note.kind, read_stamp(folder), is_empty)
    homes = [f"{DURABLE}/{each.name}" for each in _folders(state / DURABLE)]
    return StateSurvey(
        str(state),
        plain=plain,
        durable={name: FoundState(home.folder, order=home.generation) for name, home in homes_in(state).items()},
        stamps={folder: read_stamp(state / folder) for folder in (*plain, *homes)},
        damaged=tuple(folder for folder in homes if durable_states().is_damaged(state, folder)),
    )


class StateJob(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operation on the states of the nodes `names` in one place. `do` selects a method of `StateFiles`."""

    do: Literal[
        "survey",
        "erase",
        "discard",
        "leave",
        "rename",
        "rename_durable",
        "import",
        "mark",
        "found",
        "export",
        "receive",
    ]
    names: tuple[str, ...] = ()
    note: StateNote | None = None
    renames: dict[str, str] = {}
    generation: int = 0
    is_durable: bool = False
    setback: Setback | None = None


class StateJobResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a `StateJob`: a survey, or the states that the job has written."""

    survey: StateSurvey | None = None
    written: dict[str, FoundState] = {}


class StateFiles:
    """Does `StateJob`s in a topology's folder on this computer. Methods raise `OSError`, `Corrupt` and `UserError`."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._state = home.state

    def do(self, job: StateJob, files: Files | None = None) -> StateJobResult:
        """Do any `StateJob` but `export`, by the method that it names. `files` are for the job `receive`."""
        match job:
            case StateJob(do="survey"):
                return StateJobResult(self.survey())
            case StateJob(do="erase") if self._state.exists():
                with self._home.at_rest("being removed"):
                    shutil.rmtree(self._state)
            case StateJob(do="erase"):
                pass
            case StateJob(do="discard"):
                self.discard(job.names)
            case StateJob(do="leave"):
                self.leave(job.names, job.generation)
            case StateJob(do="rename", note=StateNote() as note):
                self.rename(job.names[0], note)
            case StateJob(do="rename_durable"):
                return StateJobResult(written=self.rename_durable(job.renames, job.names))
            case StateJob(do="import", note=StateNote() as note):
                self.import_durable(job.names[0], note)
            case StateJob(do="mark", setback=Setback() as setback):
                self.mark(job.names, setback)
            case StateJob(do="found", note=StateNote() as note, setback=Setback() as setback):
                self.found(note, setback)
            case StateJob(do="receive", note=StateNote() as note) if files is not None:
                return StateJobResult(written=self.receive(note, files))
            case _:
                raise UserError(
                    f"cannot run the operation '{job.do}' on state files: this zactor does not know the operation, or "
                    "the request lacks an argument"
                )
        return StateJobResult()

    def survey(self) -> StateSurvey:
        """Return the stored states of nodes in this topology's folder, and the stamps of their folders."""
        hand = AgentHome(self._home.folder, self._home.name).running()
        about = {"identity": folder_identity(self._home.folder), "runs": hand is not None and bool(hand.run)}
        return msgspec.structs.replace(states_in(self._state), cluster=self._home.known_cluster(), **about)

    def discard(self, names: Sequence[str]) -> None:
        """Remove the states of these nodes."""
        homes = homes_in(self._state)
        if durable := tuple(name for name in names if name in homes):
            durable_states().remove(self._state, durable)
        for name in names:
            self._delete(name)

    def leave(self, names: tuple[str, ...], generation: int) -> None:
        """Remove states that have moved to another place: durable states before `generation`, or with 0 a folder."""
        if generation:
            durable_states().remove(self._state, names, generation - 1)
        else:
            self._delete(*names)

    def rename(self, old: str, note: StateNote) -> None:
        """Rename the state folder of the node `old` for the node in `note`, which may be the same with another kind."""
        part = self._state / f"{MOVING}.{note.node.replace('/', '.')}"
        if old != note.node:
            self._take(old, part)
            if part.exists() and not os.listdir(part):  # an interrupted rename has given all files already
                part.rmdir()
            elif part.exists():
                self._give(part, note, has_begun=_is_partly_given(part, self._state / note.node, note.node))
        elif has_content(self._state / old):
            write_whole(self._state / old / STATE_NOTE, msgspec.json.encode(note), mode=0o600)

    def rename_durable(self, names: Mapping[str, str], actors: Sequence[str]) -> dict[str, FoundState]:
        """Rename durable actors by `names`, also within the states of `actors`. Return the new homes by old name."""
        durable_states().rename(self._state, names, actors, self._aside)
        homes = homes_in(self._state)
        return {name: FoundState(homes[names[name]].folder) for name in actors if names.get(name) in homes}

    def import_durable(self, name: str, note: StateNote) -> None:
        """Turn the state of a durable actor into its first copy. After an interruption, all steps are done again."""
        if name not in homes_in(self._state):
            if not has_content(self._state / note.node):
                raise UserError(f"the state of the node {name} is missing in {self._state / DURABLE}")
            return
        part = self._state / ARRIVING
        _remove(part)
        make_folders(part)
        durable_states().write_first_copy(self._state, name, part)
        sync_tree(part)
        self._give(part, note)
        durable_states().remove(self._state, (name,))

    def mark(self, names: Sequence[str], setback: Setback) -> None:
        """Write a `Setback` into the folders of these nodes, which tells them why their state is not the latest."""
        for name in names:
            leave_setback(self._state / name, setback)

    def found(self, note: StateNote, setback: Setback) -> None:
        """Create the missing state folder of a peer that may begin a new group, with a setback that says so."""
        self._home.make()
        self._home.cluster(note.cluster)
        if not has_content(self._state / note.node):
            prepare_folder(self._state / note.node, note.node, note.kind, note.cluster)
            leave_setback(self._state / note.node, setback)

    def export(self, job: StateJob) -> Files:
        """Yield the files of a node's state, or one file with the states of durable nodes."""
        if job.is_durable:
            homes = homes_in(self._state)
            for name in job.names:
                if name not in homes:
                    raise UserError(f"the state of the node {name} is missing in {self._state / DURABLE}")
            content = durable_states().export(self._state, job.names)
            yield DURABLE, (content[at : at + PIECE_SIZE] for at in range(0, len(content), PIECE_SIZE))
            return
        (name,) = job.names
        folder = self._state / name
        waiting = _own(folder, name)
        while waiting:
            path = waiting.pop()
            if not path.is_dir():
                with path.open("rb", buffering=0) as file:
                    yield str(path.relative_to(folder)), iter(partial(file.read, PIECE_SIZE), b"")
            elif path.name != IMAGES:
                waiting += path.iterdir()

    def receive(self, note: StateNote, files: Files) -> dict[str, FoundState]:
        """Store the files of `export` as the state of the node in `note`. The state appears when all are on disk."""
        self._home.make()
        self._home.cluster(note.cluster)
        part = self._state / ARRIVING
        _remove(part)
        make_folders(part)
        durable = b""
        for path, pieces in files:
            if path == DURABLE:
                durable = b"".join(pieces)
                continue
            if not (part / path).resolve().is_relative_to(part.resolve()):
                raise UserError(
                    f"cannot write a received file: its path {path!r} points outside the state folder of {note.node}"
                )
            (part / path).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with open(part / path, "wb", opener=partial(os.open, mode=0o600)) as file:
                file.writelines(pieces)
        if durable:
            part.rmdir()
            homes = durable_states().receive(self._state, durable, self._aside)
            return {name: FoundState(home.folder, order=home.generation) for name, home in homes.items()}
        sync_tree(part)
        self._give(part, note)
        return {note.node: FoundState(note.node)}

    def _delete(self, name: str) -> None:
        """Remove the files of a node. A folder on another disk stays in its place, empty."""
        folder = self._state / name
        part = self._state / LEAVING
        _remove(part)
        if folder.is_symlink() or folder.is_mount():
            for entry in _own(folder, name):
                _remove(entry)
        else:
            self._take(name, part)
            _remove(part)

    def _take(self, name: str, part: Path) -> None:
        """Move a node's state files into the temporary folder `part`. The note that names their owner goes last."""
        folder = self._state / name
        if not has_content(folder):
            return
        entries = _own(folder, name)
        if len(entries) == len(os.listdir(folder)) and not part.exists() and not folder.is_mount():
            folder.rename(part)
        else:
            _move(entries, part)
        sync(folder.parent)
        sync(self._state)

    def _give(self, part: Path, note: StateNote, *, has_begun: bool = False) -> None:
        """Move the files of the temporary folder `part` to the node in `note`. A state in the way goes aside.

        With `has_begun`, the files that the node has are the first files of `part`, and stay.
        """
        folder = self._state / note.node
        if has_content(folder) and not has_begun:
            self._take(note.node, self._aside(note.node))
        write_whole(part / STATE_NOTE, msgspec.json.encode(note), mode=0o600)
        if folder.exists():
            _move(list(part.iterdir()), folder)
            _remove(part)
        else:
            make_folders(folder.parent)
            part.rename(folder)
        sync(folder.parent)
        sync(self._state)

    def _aside(self, name: str) -> Path:
        """Return a new path for a state of this node that is in the way."""
        make_folders(self._home.folder / ASIDE)
        return self._home.folder / ASIDE / f"{name.replace('/', '.')}.{time.time_ns()}"


def _folders(parent: Path) -> list[Path]:
    try:
        return sorted(each for each in entries_of(parent) if each.name[0] not in "@." and each.is_dir())
    except FileNotFoundError:
        return []


def _is_a_replica(path: Path) -> bool:
    """Return whether a path is the folder of a replica, and not a numbered folder that a node has created."""
    if not (path.name.isdecimal() and path.is_dir()):
        return False
    return (path / STATE_NOTE).exists() or (path / STAMP).exists() or not has_content(path.parent)


def _is_partly_given(part: Path, folder: Path, node: str) -> bool:
    """Return whether a rename was interrupted while it moved the files of `part` into the folder of their new node.

    The note in `part` gets the new name when nothing is in the way any more, and the note moves last.
    """
    note = read_note(part)
    return note is not None and note.node == node and not (folder / STATE_NOTE).exists()


def _has_only_clocks(folder: Path) -> bool:
    """Return whether a folder has the folders of the processes' clocks, and nothing of a node."""
    return all(each.is_dir() and is_process_clock(f"{folder.name}/{each.name}") for each in entries_of(folder))


def _is_of_an_actor(path: Path) -> bool:
    """Return whether a node or any of its children has written this entry. A child's folder begins with `@`, too."""
    if path.name[0] != "@":
        return path.name != FINDER_FILE
    return path.name != IMAGES and path.is_dir() and any(map(_is_of_an_actor, path.iterdir()))


def _own(folder: Path, name: str) -> list[Path]:
    """Return the entries of a node's folder, without the folders of replicas."""
    return [each for each in entries_of(folder) if "/" in name or not _is_a_replica(each)]


def _move(entries: list[Path], folder: Path) -> None:
    make_folders(folder)
    for entry in entries:
        if (folder / entry.name).exists():
            raise UserError(
                f"{entry} cannot be moved to {folder}, because {folder / entry.name} already exists; move the "
                "existing file or folder elsewhere"
            )
    notes = [entry for entry in entries if entry.name == STATE_NOTE]
    for group in ([entry for entry in entries if entry.name != STATE_NOTE], notes):
        for entry in group:
            shutil.move(entry, folder / entry.name)
        sync(folder)


def _remove(path: Path) -> None:
    """Remove a file or a folder if it exists. For a link to a folder, remove only the link."""
    if path.is_symlink() or path.is_file():
        path.unlink()
    elif path.exists():
        shutil.rmtree(path)
