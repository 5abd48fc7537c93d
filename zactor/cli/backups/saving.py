"""`save`: copies the state of a topology into a folder, a stream or a URL, and says what the save lacks."""

from __future__ import annotations

import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import typer
from msgspec.structs import replace

from zactor.cli.common import FAILED, say
from zactor.deploys.releases.dropped import consents_of
from zactor.deploys.releases.store import ReleaseStore
from zactor.deploys.rollout.changes import listing
from zactor.errors import UserError
from zactor.launchers.backup import places
from zactor.launchers.backup.archive import STATE, SaveWriter, counted, head_of, new_save, note_save
from zactor.launchers.backup.forms import has_shards, sharded_saves
from zactor.launchers.backup.minorities import needed
from zactor.launchers.backup.tarstream import TarSaveWriter
from zactor.launchers.backup.transfer import Source, sources
from zactor.launchers.backup.verifying import StateVerifier
from zactor.launchers.control import IsThere, with_image
from zactor.launchers.remote.takeover import free_hosts, instances_in
from zactor.launchers.state.files import states_in
from zactor.launchers.state.memory import StateMemory, read_memory
from zactor.live.home.folders import CLUSTER, Home
from zactor.live.state.cow_snapshot import SizedPieces
from zactor.storage.statefolder import DURABLE
from zactor.topology.model import Topology
from zactor.values.secrets.urls import is_url, masked

LOST_S = 1.0
"""Seconds to wait, after a file of the image is missing, for the launcher to report that the image is lost."""


class _SaveGaps(NamedTuple):
    """The `faults` that fail a save, the nodes whose states it is `missing`, and `notes` on harmless gaps."""

    faults: list[str]
    missing: list[str]
    notes: list[str]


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
                with _unless_lost(is_there):
                    read[:] = map(reading.enter_context, sources(topology, home, image, left_out, is_url(target)))
                    _copy(read, writer, verifier, instances_in(topology, left_out), is_there)

            if is_running:
                with_image(home, copy, left_out)
            else:
                left_out |= free_hosts(topology, home, say, with_state=known)
                copy(0, lambda _wait_s: True)
        if topology.hosts and head.cluster:
            writer.add(CLUSTER, SizedPieces(len(head.cluster), [head.cluster.encode()]))
        gaps = _gaps_of(state, topology, known, verifier, has_rows=not is_stream)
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


def _gaps_of(
    state: Path, topology: Topology, known: list[str], verifier: StateVerifier, *, has_rows: bool
) -> _SaveGaps:
    """Find out which of the `known` states a save lacks, and whether it has every answered change.

    Without `has_rows`, `state` is only the outline of a stream, so the rows of shards cannot be read.
    """
    saved = states_in(state)
    reads_rows = has_rows and has_shards(saved)
    absent = [name for name in known if name not in saved.plain and name not in saved.durable]
    damaged = verifier.faults(absent, is_stream=not has_rows)
    if reads_rows and not damaged:
        damaged = list(sharded_saves().damaged_shards(state, saved))
    faults = [f"the state was damaged before it was saved, so keep an earlier backup: {each}" for each in damaged]
    missing = needed(topology, absent)
    spared = [name for name in absent if name not in missing]
    for lack in sharded_saves().shards_without_majority(state, saved, spared) if reads_rows else ():
        faults.append(f"the backup may lack acknowledged changes, so keep an earlier backup: {lack}")
        missing = absent
    notes = []
    if missing:
        because = "that state is missing, or is on a host that is no longer in the topology file"
        faults.append(f"the backup lacks the state of {listing(missing)}: {because}")
    elif spared:
        notes.append(f"the backup is complete without {listing(spared)}: the other copies are a majority")
    return _SaveGaps(faults, missing, notes)


@contextmanager
def _unless_lost(is_there: IsThere) -> Iterator[None]:
    """End the block without its error if the snapshot of the state is lost: the launcher says why."""
    try:
        yield
    except (FileNotFoundError, UserError):
        if is_there(LOST_S):
            raise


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
