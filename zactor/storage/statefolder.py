"""The note in a node's state folder, and a safe way to replace a file there, both as operations of a disk.

The live world, the simulated one and actors use the same operations; nothing here touches a file. The note says whose
the folder is, so that no node takes the state of another for its own. Whoever starts the node knows all that the note
says: so a note that is missing or damaged is no reason to refuse a state, and is written again. So is one of another
version of zactor: the note says which one opened the folder last, for all files in it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.version import VERSION
from zactor.world import DiskOperation, Read, Rename, Sync, SyncFolder, Truncate, Write

STATE_FORMAT = 2
"""The newest format of state folders; a newer one is refused. Format 2 has the records of durable actors, entities and
runs that zactor 0.2.0 would misread."""

PLAIN_FORMAT = 1
"""The format of a folder whose files the node writes itself. Every version of zactor may open such a folder."""

STATE_NOTE = "@node.json"

DURABLE = "@durable"
"""The state folder with the journals of durable actors. Each process has a folder in it."""


def durable_folder(process: str) -> str:
    """Return the state folder for the durable actors of a process."""
    return f"{DURABLE}/{process.replace('/', '.')}"


class StateNote(msgspec.Struct, frozen=True):
    """The owner of a state folder: a node, its kind, and its topology as `cluster`; and the zactor that opened it."""

    format: int
    node: str
    kind: str
    cluster: str
    zactor: str = VERSION


def note_for(node: str, kind: str, cluster: str) -> StateNote:
    """Return the note for a node's folder. The kinds of the states that zactor writes for a node begin with `@`."""
    return StateNote(STATE_FORMAT if kind.startswith("@") else PLAIN_FORMAT, node, kind, cluster)


def replacing(folder: str, file: str, data: bytes, unfinished: str) -> Iterator[DiskOperation]:
    """Give a file new content, each operation when the one before has ended: a crash leaves the old one or the new one.

    A rename alone survives the end of a process. When the power fails, a file system may have kept the new name and not
    the bytes, or neither (fsync(2)).
    """
    yield Truncate(folder, unfinished, 0)  # a crash may have left one
    yield Write(folder, unfinished, 0, data)
    yield Sync(folder, (unfinished,))
    yield Rename(folder, unfinished, file)
    yield SyncFolder(folder, file.rpartition("/")[0])


def noting(folder: str, note: StateNote) -> Generator[DiskOperation, Any, None]:
    """Write the note of a state folder, unless it is there. Raises UserError as `read_note` does."""
    if parse_note((yield Read(folder, STATE_NOTE, 0, -1)), STATE_NOTE) != note:
        yield from replacing(folder, STATE_NOTE, msgspec.json.encode(note), f"{STATE_NOTE}.part")


def carry_out(steps: Generator[DiskOperation, Any, None], perform: Callable[[DiskOperation], Any]) -> None:
    """Do one operation after the other. Raises what `perform` does."""
    done = None
    while True:
        try:
            operation = steps.send(done)
        except StopIteration:
            return
        done = perform(operation)


def parse_note(content: bytes, where: object) -> StateNote | None:
    """Decode a note; None when it is not whole. Raises UserError for one of a newer zactor."""
    try:
        about = msgspec.json.decode(content)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    if not isinstance(about, dict):
        return None
    about.setdefault("zactor", "")  # notes did not always say it
    known = about.get("format")
    if isinstance(known, int) and known > STATE_FORMAT:
        hint = f"use the zactor that wrote it: {about['zactor'] or 'a newer one'}"
        raise UserError(f"{where}: the state has format {known}, this zactor reads {STATE_FORMAT}; {hint}")
    try:
        return msgspec.convert(about, StateNote)
    except msgspec.ValidationError:
        return None
