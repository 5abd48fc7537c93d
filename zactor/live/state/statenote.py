"""Reads and writes the note that names the owner of a state folder. `zactor.storage.statefolder` has the format."""

from __future__ import annotations

from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.storage.atomic import make_folders, sync, write_whole
from zactor.storage.setbacks import SETBACK, Setback
from zactor.storage.statefolder import (
    DURABLE,
    STATE_NOTE,
    StateNote,
    carry_out,
    is_same_kind,
    note_for,
    noting,
    parse_note,
)


def read_note(folder: Path) -> StateNote | None:
    """Read the note that names a state folder's owner; None without a complete one. Raises `UserError` if too new."""
    path = folder / STATE_NOTE
    try:
        return parse_note(path.read_bytes(), path)
    except FileNotFoundError:
        return None
    except OSError as problem:
        raise UserError(f"{path}: cannot be read: {problem.strerror}") from None


def check_note(folder: Path, node: str, kind: str, cluster: str) -> None:
    """Raise `UserError` when a state folder belongs to another node or topology."""
    note = read_note(folder)
    if note is not None and not ((note.node, note.cluster) == (node, cluster) and is_same_kind(note.kind, kind)):
        owner = f"{note.node} ({note.kind})" + (" of another topology" if note.cluster != cluster else "")
        hint = "move it away" + ("" if kind == DURABLE else f", or remove it with: zactor up --discard-state {node}")
        raise UserError(
            f"cannot use a state folder: according to {folder / STATE_NOTE}, the state belongs to the node {owner}; "
            f"{hint}"
        )


MOVING = "@moving"
"""The temporary name of a first replica's folder, while its node's state is moved there."""


def inherit(state: Path, node: str, kind: str, cluster: str) -> None:
    """Give the first replica of a node the state that the node had without replicas, if there is any.

    An interrupted move is continued. Raises OSError, and `UserError` for a state of a newer zactor.
    """
    name, _, number = node.rpartition("/")
    former = state / name
    folder = state / node
    if number != "0" or not former.is_dir() or folder.exists():
        return
    moving = former / MOVING
    note = read_note(former)
    if not moving.exists() and (note is None or (note.node, note.kind, note.cluster) != (name, kind, cluster)):
        return
    make_folders(moving)
    # The note shows that there is something to move, so it goes last. Folders of other replicas stay.
    entries = [each for each in former.iterdir() if each != moving and not _is_of_a_replica(each)]
    for entry in sorted(entries, key=lambda entry: entry.name == STATE_NOTE):
        entry.rename(moving / entry.name)
    sync(moving)
    sync(former)
    (moving / STATE_NOTE).unlink(missing_ok=True)  # it is written again, with the new name
    sync(moving)
    moving.rename(folder)
    sync(former)


def _is_of_a_replica(path: Path) -> bool:
    """Return whether a path is another replica's state folder: it has a number as its name, or a `StateNote`."""
    return (path.name.isdecimal() and path.is_dir()) or (path / STATE_NOTE).exists()


def prepare_folder(folder: Path, node: str, kind: str, cluster: str) -> None:
    """Create a node's state folder, and write the `StateNote` that names its owner. Raises OSError.

    Call this before anything else is written there.
    """
    make_folders(folder)
    from zactor.live.state.disk import LiveFolder  # only now: each command imports this module

    files = LiveFolder(folder, lambda: None)
    try:
        carry_out(noting(node, note_for(node, kind, cluster)), files.perform)
    finally:
        files.close()


def leave_setback(folder: Path, setback: Setback) -> None:
    """Write into a node's folder that its state was lost or is older. The actor reads this at its start. Raises
    OSError.
    """
    write_whole(folder / SETBACK, msgspec.json.encode(setback), mode=0o600)


def cluster_of(state: Path) -> str | None:
    """Return the id of the topology that owns the folders below `state`, from the first complete note; or None."""
    for path in sorted(state.rglob(STATE_NOTE)):
        if (note := read_note(path.parent)) is not None:
            return note.cluster
    return None
