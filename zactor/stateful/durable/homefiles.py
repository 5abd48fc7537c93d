"""Reads and writes the homes of durable actors as local files, for commands that move, rename and discard states.

Here a *home* is a folder below `DURABLE` in the state folder, in which one process stores its durable actors. It is
unrelated to `zactor.live.home`. A home has journals with the actors' entries, and the file `NODES`, which lists each
actor with a number, its *generation*. If several homes list an actor, the highest generation has the valid state.

An existing home is never changed (`migration.py`). Each change is a new home that belongs to no process. The new home
lists its actors with a higher generation, and appears by one atomic rename. The actor's process then takes the state
from there, as from the home of another process. An actor that has left is listed with an empty state.
"""

from __future__ import annotations

import functools
import os
import shutil
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, cast

import msgspec

from zactor.errors import Corrupt
from zactor.message import encode
from zactor.stateful.durable.entries import NODE, NUMBER, OUTGOING, PARKED, RECEIVED
from zactor.stateful.durable.journals import JOURNAL, PART_SIZE_MAX, Batch, States, journals_in, parts_of, read_journals
from zactor.stateful.durable.migration import ATTEMPTS, NODES, generations_in
from zactor.stateful.durable.parked import ParkedEntry
from zactor.storage.atomic import make_folders, sync, write_whole
from zactor.storage.disk import Disk
from zactor.storage.journal import OURS, Journal, origin_of, record
from zactor.storage.length import LENGTH, length_in
from zactor.storage.statefolder import DURABLE

MOVED = "moved.x"
"""The prefix of the name of a home without a process. The name of a process has a number after the dot, or no dot."""

LEFT = "left.json"
"""The file, in a home without a process, that names the actors that have left."""

EMPTY: dict[str, Any] = {NODE: True}


class Listed(NamedTuple):
    """The home of an actor, as a state folder, with the actor's generation there."""

    generation: int
    folder: str
    has_left: bool = False


def listed(state: Path) -> dict[str, Listed]:
    """Return the home of each durable actor below a state folder. A home that cannot be read lists nobody."""
    found: dict[str, Listed] = {}
    for folder in _homes(state):
        path = state / folder / LEFT
        left = set(msgspec.json.decode(path.read_bytes(), type=list[str])) if path.exists() else set()
        for name, generation in (_generations(state / folder) or {}).items():
            if name not in found or generation > found[name].generation:
                found[name] = Listed(generation, folder, name in left)
    return found


def is_listed(state: Path, folder: str, name: str) -> bool:
    """Return whether the home `folder`, or any other home, lists an actor.

    A damaged list counts as True, so that the store opens the home and reports the damage.
    """
    generations = _generations(state / folder)
    return generations is None or name in generations or name in listed(state)


def is_damaged(state: Path, folder: str) -> bool:
    """Return whether the list of a home cannot be read."""
    return _generations(state / folder) is None


def read_home(folder: Path) -> States:
    """Return the entries of all actors of a home, whose process may be running. Raises `Corrupt`."""
    problem = Corrupt(f"cannot read the journals in {folder}: they changed during each attempt")
    for _ in range(ATTEMPTS):
        states: States = {}
        known = length_in((folder / LENGTH).read_bytes() if (folder / LENGTH).exists() else b"")
        files = journals_in(os.listdir(folder))
        try:
            read_journals({file: (folder / file).read_bytes() for file in files}, known, states)
        except (Corrupt, FileNotFoundError) as found:
            problem = Corrupt(f"{folder}: {found}")
            continue
        if files == journals_in(os.listdir(folder)):
            return states
    raise problem


def read_states(state: Path, homes: Mapping[str, Listed]) -> States:
    """Return the entries of these actors. Raises `Corrupt`."""
    read = functools.cache(lambda folder: read_home(state / folder))
    for name, home in homes.items():
        if name not in read(home.folder):
            raise Corrupt(f"the stored state of {name} is missing in the journals in {state / home.folder}")
    return {name: read(home.folder)[name] for name, home in homes.items()}


def write_home(state: Path, states: States, left: tuple[str, ...] = (), *, above: int = 0, generation: int = 0) -> str:
    """Write a new home with `states`, and with empty states for the actors in `left`. Return the home's state folder.

    The default generation is the present time, so that the new home also wins when a save joins the homes of several
    hosts. Raises OSError.
    """
    before = listed(state)
    names = [*states, *left]
    above = max([above, *(before[name].generation for name in names if name in before)])
    generation = generation or max(time.time_ns(), above + 1)
    part = state / DURABLE / "@moved.part"
    folder = f"{DURABLE}/{MOVED}{generation:x}{os.urandom(2).hex()}"
    shutil.rmtree(part, ignore_errors=True)
    make_folders(part)
    batch: Batch = [*states.items(), *((name, EMPTY) for name in left)]
    _write_journal(part / f"{JOURNAL}1", list(parts_of(batch, PART_SIZE_MAX)))
    _write_journal(part / NODES, [encode(dict.fromkeys(names, generation))])
    if left:
        write_whole(part / LEFT, msgspec.json.encode(left), mode=0o600)
    part.rename(state / folder)
    sync(state / DURABLE)
    _remove_unused(state)
    return folder


def renamed(entries: dict[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    """Return the entries of an actor with new names of senders and receivers, so that each message counts once.

    `names` maps old names of actors to new ones. Three sorts of keys end in such a name (see `entries.py`):

    - `hshop` (`RECEIVED`) has the epoch of the sender `shop`, and the number of its last message.
    - `noshop` (`NUMBER + OUTGOING`) has the number of the last message to `shop`.
    - `o17 shop` (`OUTGOING`) has message 17 to `shop`, which is not acknowledged yet.

    `start` is the part of the key before the name. A `PARKED` entry has the names in its value instead. A renamed entry
    replaces an entry that already had the new key.
    """
    changed = {}
    for key, value in entries.items():
        start = next((each for each in (RECEIVED, NUMBER + OUTGOING) if key.startswith(each)), "")
        if key[0] == OUTGOING:
            start = key.partition(" ")[0] + " "
        if start and key[len(start) :] in names:
            name = names[key[len(start) :]]
            changed[start + name] = _readdressed(value, name) if key[0] == OUTGOING else value
        elif key[0] == PARKED:
            parked = ParkedEntry(*value)
            sender = names.get(parked.sender, parked.sender)
            changed[key] = list(parked._replace(sender=sender, target=names.get(parked.target, parked.target)))
        else:
            changed.setdefault(key, value)
    return changed


def _readdressed(outgoing: list[Any], name: str) -> list[Any]:
    """Return an `OUTGOING` entry for a renamed receiver. An entry with a trace context has the address, too."""
    kind, body, *optional = outgoing
    if not optional:
        return outgoing
    _old_address, *trace = optional
    return [kind, body, name, *trace]


def _remove_unused(state: Path) -> None:
    """Remove the homes without a process whose actors have all moved on."""
    used = {home.folder for home in listed(state).values()}
    unused = [each for each in _homes(state) if each.startswith(f"{DURABLE}/{MOVED}") and each not in used]
    for folder in used if unused else ():
        sync(state / folder / NODES)  # else a power failure could undo a move
    for folder in unused:
        if not is_damaged(state, folder):
            (state / folder / NODES).unlink(missing_ok=True)
            shutil.rmtree(state / folder)


def _homes(state: Path) -> list[str]:
    try:
        return sorted(f"{DURABLE}/{name}" for name in os.listdir(state / DURABLE) if name[0] not in "@.")
    except FileNotFoundError:
        return []


def _generations(folder: Path) -> dict[str, int] | None:
    """Return the generation of each actor that a home lists, or None if the list is damaged."""
    try:
        status = (folder / NODES).stat()
    except (FileNotFoundError, NotADirectoryError):
        return {}
    return _read_generations(folder / NODES, status.st_ino, status.st_size, status.st_ctime_ns)


@functools.lru_cache(maxsize=4)  # each actor of a process asks for the same file
def _read_generations(path: Path, *_version: int) -> dict[str, int] | None:
    try:
        return generations_in(Journal(cast("Disk", None), NODES).records_in(path.read_bytes(), is_closed=False))
    except Corrupt:
        return None


def _write_journal(path: Path, payloads: list[bytes]) -> None:
    content = bytearray()
    for payload in [OURS + payloads[0], *payloads[1:]]:
        content += record(payload, origin_of(path.name) + len(content))
    write_whole(path, bytes(content), mode=0o600)
