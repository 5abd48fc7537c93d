"""Finds the states that a save lacks, and whether it has failed for that."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from zactor.deploys.rollout.changes import listing
from zactor.errors import UserError
from zactor.launchers.backup.forms import has_shards, sharded_saves
from zactor.launchers.backup.minorities import needed
from zactor.launchers.backup.verifying import StateVerifier
from zactor.launchers.control import IsThere
from zactor.launchers.state.files import states_in
from zactor.topology.model import Topology

LOST_S = 1.0
"""Seconds to wait, after a file of the image is missing, for the launcher to report that the image is lost."""


class _SaveGaps(NamedTuple):
    """The `faults` that fail a save, the nodes whose states it is `missing`, and `notes` on harmless gaps."""

    faults: list[str]
    missing: list[str]
    notes: list[str]


def gaps_of(state: Path, topology: Topology, known: list[str], verifier: StateVerifier, *, has_rows: bool) -> _SaveGaps:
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
def unless_lost(is_there: IsThere) -> Iterator[None]:
    """End the block without its error if the snapshot of the state is lost: the launcher says why."""
    try:
        yield
    except (FileNotFoundError, UserError):
        if is_there(LOST_S):
            raise
