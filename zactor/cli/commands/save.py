"""`save` and `restore`: copy the state of a whole topology into a folder, and back."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Collection
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zactor.cli.backups.checking import check_save
from zactor.cli.commands.topology import confirm_removal, stopped_topology
from zactor.cli.common import DEFAULT_FILE, FAILED, DirOption, TopologyOption, find_running, home_for, say
from zactor.cli.takeover import end_all
from zactor.errors import UserError
from zactor.home.folders import CLUSTER, AlreadyRunning, Home, NotRunning, make_folder
from zactor.launchers.backup.archive import (
    STATE,
    SaveHead,
    SaveWriter,
    content_of,
    has_state,
    head_of,
    kinds_of,
    new_save,
    read_save,
)
from zactor.launchers.backup.forms import given_save, has_shards, sharded_saves
from zactor.launchers.backup.minorities import needed
from zactor.launchers.backup.restoring import check_kinds, memory_of
from zactor.launchers.backup.transfer import places_of, sources, targets
from zactor.launchers.changes import listing
from zactor.launchers.control import IsThere, with_image
from zactor.launchers.remote.engine import check_free, survey
from zactor.launchers.state.files import states_in
from zactor.launchers.state.memory import StateMemory, forget, read_memory, write_memory
from zactor.storage.atomic import write_whole
from zactor.storage.setbacks import SETBACK, Setback
from zactor.storage.statefolder import DURABLE, STATE_NOTE
from zactor.topology.model import Topology
from zactor.units import format_size

app = typer.Typer()

LOST_S = 1.0
"""Seconds to wait, after a file of the image is missing, for the launcher to report that the image is lost."""


@app.command()
def save(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="A new folder for the save.")],
    topology: TopologyOption = None,
    home_folder: DirOption = None,
) -> None:
    """Save the state of all nodes, as of one moment.

    The save has every change that was answered before it. A running topology keeps running. For a stopped topology,
    name its file: -t FILE.
    """
    _check_folder(folder)
    started_s = time.monotonic()
    try:
        home, lock = find_running(topology, home_folder)
        about = home.read_run(lock.run)
        is_running = True
    except NotRunning:
        stopped = stopped_topology(topology)
        if stopped is None:
            raise
        about = stopped
        home = home_for(stopped, home_folder)
        is_running = False
        if not (about.hosts or has_state(home)):
            raise UserError(f"{home.name} does not run, and has no state") from None
    head = head_of(about, home)
    known = [name for name, record in (read_memory(home) or StateMemory()).records.items() if not record.is_released]
    left_out: dict[str, str] = {}
    with new_save(folder, head) as writer, ExitStack() as opened:
        copy = partial(_copy, about, home, head, writer, opened, left_out)
        if is_running:
            with_image(home, copy, left_out)
        else:
            left_out |= _free_hosts(about, home, with_state=known)
            copy(0, lambda _wait_s: True)
        end = writer.finish()
    typer.echo(f"{home.name}: saved {_counted(end.files, end.bytes)} in {time.monotonic() - started_s:.2f} s")
    for process, because in left_out.items():
        say(f"{process} was left out, since {because}")
    _check_saved(folder / STATE, about, known)


def _check_saved(state: Path, topology: Topology, known: list[str]) -> None:
    """Report which of the `known` states a save lacks. Exit with 1 unless the save has every answered change."""
    saved = states_in(state)
    damaged = list(sharded_saves().damaged_shards(state, saved)) if has_shards(saved) else []
    for damage in damaged:
        say(f"the state was damaged before it was saved, so keep an earlier save: {damage}")
    absent = [name for name in known if name not in saved.plain and name not in saved.durable]
    missing = needed(topology, absent)
    spared = [name for name in absent if name not in missing]
    lacks = sharded_saves().shards_without_majority(state, saved, spared) if has_shards(saved) else ()
    for lack in lacks:
        say(f"the save may lack answered changes, so keep an earlier save: {lack}")
        missing = absent
    if spared and not missing:
        say(f"the save is whole without {listing(spared)}: the other copies are a majority")
    if missing:
        say(f"the save lacks the state of {listing(missing)}: it is missing, or on a host that the file has no more")
    if missing or damaged:
        raise typer.Exit(FAILED)


def _copy(
    topology: Topology,
    home: Home,
    head: SaveHead,
    writer: SaveWriter,
    opened: ExitStack,
    left_out: Collection[str],
    image: int,
    is_there: IsThere,
) -> None:
    """Copy the state from all hosts into a save. Stop if the state snapshot `image` is lost: the launcher says why."""
    owners: dict[str, object] = {}
    skipped = tuple(f"{name}/" for name in _instances_in(topology, left_out))
    try:
        for place in [opened.enter_context(each) for each in sources(topology, home, image, left_out)]:
            for path, pieces in place.files():
                if not is_there(0.0):
                    return
                # After a restore each host has the journals of a process that the topology no longer has.
                is_second = path.startswith(DURABLE) and owners.setdefault(path.rpartition("/")[0], place) is not place
                if is_second or path.startswith(skipped):
                    deque(pieces, 0)
                else:
                    writer.add(path, pieces)
    except (FileNotFoundError, UserError):
        if is_there(LOST_S):
            raise
    if topology.hosts and head.cluster:
        writer.add(CLUSTER, [head.cluster.encode()])


@app.command()
def restore(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="The folder of a save.")],
    topology: Annotated[
        str | None,
        typer.Option("-t", "--topology", metavar="FILE", help="The topology to restore; default: topology.yaml."),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before state is replaced.")] = False,
    home_folder: DirOption = None,
    check: Annotated[
        bool, typer.Option("--check", help="Only check the save, and that the topology's code opens its state.")
    ] = False,
) -> None:
    """Restore a save as the state of a stopped topology.

    The whole save is checked before anything is replaced.
    """
    _check_folder(folder)
    if check:
        check_save(folder, _topology_to_restore(topology) if topology else stopped_topology(None))
        return
    head, files = read_save(folder)
    wanted = _topology_to_restore(topology)
    home = home_for(wanted, home_folder)
    if (lock := home.running()) is not None:
        raise AlreadyRunning(home.name, lock)
    for file in files:  # before they are parsed
        if file.path.startswith(f"{DURABLE}/") or file.path.endswith(f"/{STATE_NOTE}"):
            deque(content_of(folder, file), 0)
    given = given_save(folder, head, files, wanted)
    check_kinds(head, folder / STATE, wanted)
    setback = msgspec.json.encode(Setback("restored", time.time_ns()))
    _free_hosts(wanted, home)
    with ExitStack() as opened:
        places = {name: opened.enter_context(each) for name, each in targets(wanted, home).items()}
        if any(place.has_state for place in places.values()):
            confirm_removal(home, yes=yes)
        opened.enter_context(given.dealt(home))
        for path, read in given.files():
            for name in places_of(path, wanted):
                places[name].add(path, read())
        memory = memory_of(given.head, given.saved, wanted)
        for path in (f"{node}/{SETBACK}" for node in given.saved.plain):
            for name in places_of(path, wanted):
                places[name].add(path, [setback])
        forget(home)  # the old memory would refuse the restored state as an older copy
        for place in places.values():
            place.commit(is_part=bool(wanted.hosts))
        if wanted.hosts and head.cluster:
            make_folder(home.state)
            write_whole(home.state / CLUSTER, head.cluster.encode())
        for place in places.values():
            place.done()
        make_folder(home.folder)
        write_memory(home, memory)
        if given.is_dealt:
            home.bar_older_versions()
    size = sum(file.size for file in files)
    typer.echo(f"{home.name}: restored {_counted(len(files), size)}, saved at {head.time}")
    for note in given.notes:
        say(note)
    if idle := sorted(given.head.nodes.keys() - kinds_of(wanted).keys()):
        say(f"{wanted.file} has no {', '.join(idle)}: their state was restored, too")


def _topology_to_restore(file: str | None) -> Topology:
    wanted = stopped_topology(file)
    if wanted is None:
        raise UserError(f"there is no file {file or DEFAULT_FILE}; name the topology to restore with -t FILE")
    return wanted


def _check_folder(folder: Path) -> None:
    if str(folder) == "-":
        raise UserError("a save is a folder, so it cannot go through a pipe; name a folder, and pack it with tar")


def _free_hosts(topology: Topology, home: Home, with_state: Collection[str] = ()) -> dict[str, str]:
    """End the idle agents of a topology. Raises `UserError` if the topology runs, or if a host does not answer.

    With `with_state`, the nodes that have state, hosts may be away if each group keeps a majority. Returns the reason
    for each process on such a host.
    """
    if not topology.hosts:
        return {}
    found = asyncio.run(survey(topology, home.folder.parent))
    away = {each.name: f"host {each.host} does not answer" for each in topology.processes if each.host in found.away}
    if with_state and not needed(topology, [name for name in _instances_in(topology, away) if name in with_state]):
        found = msgspec.structs.replace(found, away={})
    check_free(topology.name, found)
    end_all(topology, home)
    return away


def _instances_in(topology: Topology, processes: Collection[str]) -> list[str]:
    return [each.name for process in topology.processes if process.name in processes for each in process.instances]


def _counted(files: int, size: int) -> str:
    return f"{files} {'file' if files == 1 else 'files'}, {format_size(size)}"
