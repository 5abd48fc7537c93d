"""`save`: copies the state of a topology into a folder, a stream or a URL, and says what the save lacks."""

from __future__ import annotations

import tempfile
import time
from collections import deque
from contextlib import ExitStack
from pathlib import Path

import typer
from msgspec.structs import replace

from zactor.cli.common import FAILED, say
from zactor.deploys.releases.dropped import consents_of
from zactor.deploys.releases.store import ReleaseStore
from zactor.launchers.backup import places
from zactor.launchers.backup.archive import STATE, SaveWriter, counted, head_of, new_save, note_save
from zactor.launchers.backup.gaps import gaps_of, unless_lost
from zactor.launchers.backup.tarstream import TarSaveWriter
from zactor.launchers.backup.transfer import Source, sources
from zactor.launchers.backup.verifying import StateVerifier
from zactor.launchers.control import IsThere, with_image
from zactor.launchers.remote.takeover import free_hosts, instances_in
from zactor.launchers.state.memory import StateMemory, read_memory
from zactor.live.home.folders import CLUSTER, Home
from zactor.live.state.cow_snapshot import SizedPieces
from zactor.storage.statefolder import DURABLE
from zactor.topology.model import Topology
from zactor.values.secrets.urls import is_url, masked


def save_state(target: str, topology: Topology, home: Home, *, is_running: bool) -> None:
    """Save a topology to a new folder, to `-` or to a URL. If it lacks an answered change, mark it and exit with 1."""
    started_s = time.monotonic()
    moment_s = time.time()
    target = places.named(target, home.name)
    is_stream = target == places.STANDARD or is_url(target)
    store = ReleaseStore(home, say)
    head = replace(head_of(topology, home), dropped_fields=consents_of(store.accepted_if_whole(), store.consents()))
    known = [name for name, record in (read_memory(home) or StateMemory()).records.items() if not record.is_released]
    left_out: dict[str, str] = {}
    read: list[Source] = []
    with ExitStack() as opened:
        writer: SaveWriter | TarSaveWriter
        if is_stream:
            state = Path(opened.enter_context(tempfile.TemporaryDirectory()))
            write = opened.enter_context(
                places.writing(target, lambda: sum(each.expected_size() for each in read), say)
            )
            writer = TarSaveWriter(write, head, outline=state)
        else:
            state = Path(target, STATE)
            writer = opened.enter_context(new_save(Path(target), head))
        verifier = StateVerifier(head)
        with ExitStack() as reading:

            def copy(image: int, is_there: IsThere) -> None:
                with unless_lost(is_there):
                    read[:] = map(reading.enter_context, sources(topology, home, image, left_out, is_url(target)))
                    _copy(read, writer, verifier, instances_in(topology, left_out), is_there)

            if is_running:
                with_image(home, copy, left_out)
            else:
                left_out |= free_hosts(topology, home, say, with_state=known)
                copy(0, lambda _wait_s: True)
        if topology.hosts and head.cluster:
            writer.add(CLUSTER, SizedPieces(len(head.cluster), [head.cluster.encode()]))
        gaps = gaps_of(state, topology, known, verifier, has_rows=not is_stream)
        if gaps.faults:
            writer.mark(gaps.faults, gaps.missing)
        end = writer.finish()
    where = f", to {masked(target)}" if is_url(target) else ""
    summary = f"{home.name}: saved {counted(end.files, end.bytes)} in {time.monotonic() - started_s:.2f} s{where}"
    typer.echo(summary, err=target == places.STANDARD)
    if is_url(target):
        say("the backup is not encrypted, and has all data and secrets of the nodes: let nobody else read it")
    for process, because in left_out.items():
        say(f"{process} was left out, since {because}")
    for text in (*gaps.notes, *gaps.faults):
        say(text)
    if gaps.faults:
        raise typer.Exit(FAILED)
    try:
        note_save(home, moment_s)
    except OSError as problem:
        say(f"the backup is complete, but the metric of its age could not be updated: {problem}")


def _copy(
    read: list[Source],
    writer: SaveWriter | TarSaveWriter,
    verifier: StateVerifier,
    left_out: list[str],
    is_there: IsThere,
) -> None:
    """Copy the state from all hosts into a save, but for the instances that are `left_out`."""
    owners: dict[str, object] = {}
    skipped = tuple(f"{name}/" for name in left_out)
    for place in read:
        for path, pieces in place.files():
            if not is_there(0.0):
                return
            # After a restore each host has the journals of a process that the topology no longer has.
            folder = path.rpartition("/")[0]
            owners.setdefault(folder, place)
            is_second = path.startswith(DURABLE) and owners[folder] is not place
            if is_second or path.startswith(skipped):
                deque(pieces, 0)
            else:
                assert isinstance(pieces, SizedPieces), "a snapshot knows the sizes of its files"
                writer.add(path, SizedPieces(pieces.size, verifier.verified(path, pieces)))
