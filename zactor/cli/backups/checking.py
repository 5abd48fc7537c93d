"""`restore --check`: checks a save without a running topology, and changes nothing."""

from __future__ import annotations

from collections import deque
from pathlib import Path

import typer

from zactor.cli.common import DEFAULT_FILE, FAILED, say
from zactor.deploys.checks.state_checks import SaveVerdict, state_checks
from zactor.deploys.releases.dropped import with_consents
from zactor.deploys.rollout.changes import listing
from zactor.errors import UserError
from zactor.launchers.backup.archive import STATE, SavedFile, SaveHead, content_of, counted, read_save
from zactor.launchers.backup.forms import check_kinds, given_save, has_shards, sharded_saves
from zactor.launchers.backup.losses import doubt_of_older_save, say_origin, uncovered, with_known_state
from zactor.launchers.backup.purges import purges_in_later_save
from zactor.launchers.backup.verifying import StateVerifier
from zactor.launchers.state.files import StateSurvey, states_in
from zactor.topology.model import Topology, node_name


def check_save(folder: Path, wanted: Topology | None, later_save: str | None = None) -> None:
    """Check the checksums of a save, and that the code of `wanted` opens its state. Exit with 1 if that code does not.

    The same goes for a save that has failed. Raises `UserError` for a save that is damaged or unfinished, and for a
    `later_save` that `--purges` would refuse.
    """
    head, files = read_save(folder)
    verifier = StateVerifier(head)
    for file in files:
        deque(verifier.verified(file.path, content_of(folder, file)), 0)
    saved = states_in(folder / STATE)
    faults = [f"this backup has failed: {each}" for each in head.faults or ()]
    damage = [] if faults else _damage(folder, head, saved) or verifier.faults()
    faults += [f"the state was damaged before it was saved: {each}" for each in damage]
    for fault in faults:
        say(fault)
    if faults:
        raise typer.Exit(FAILED)
    if later_save is not None:
        purges_in_later_save(later_save, head, None, say)
    doubt = doubt_of_older_save(head, saved, wanted)
    size = counted(len(files), sum(each.size for each in files))
    typer.echo(f"{head.topology}: the save of {head.time} is {'undamaged' if doubt else 'whole'}: {size}")
    if doubt:
        say(doubt)
    if wanted is None:
        say(
            f"the backup was not checked against any code, since there is no {DEFAULT_FILE}; name the topology with "
            "-t FILE"
        )
        return
    say_origin(head, wanted.name, "", say)
    if empty := uncovered(with_known_state(wanted), saved, wanted):
        say(f"the backup has no state of {listing(empty)}, which would be empty")
    verdict = _try_code(folder, head, files, saved, wanted)
    for text in (*verdict.warnings, *verdict.objections):
        say(text)
    if verdict.objections:
        raise typer.Exit(FAILED)
    if verdict.tried:
        typer.echo(f"the code of {wanted.file} opens the state of {listing(verdict.tried)}")
    tried = {node_name(name) for name in verdict.tried}
    others = {node_name(name) for name in (*saved.plain, *saved.durable)} - tried
    if plain := sorted(others & wanted.nodes.keys()):
        typer.echo(f"only the checksums in the files of {listing(plain)} were checked; only a start would open them")
    if idle := sorted(others - wanted.nodes.keys()):
        say(
            f"the saved state of {listing(idle)} was not checked against any code, since {wanted.file} has no such node"
        )


def _damage(folder: Path, head: SaveHead, saved: StateSurvey) -> list[str]:
    """Describe the shards that have only damaged copies, or else those without a majority."""
    if not has_shards(saved):
        return []
    absent = [name for name in head.nodes if name not in saved.plain]
    damaged = list(sharded_saves().damaged_shards(folder / STATE, saved))
    return damaged or list(sharded_saves().shards_without_majority(folder / STATE, saved, absent))


def _try_code(
    folder: Path, head: SaveHead, files: list[SavedFile], saved: StateSurvey, wanted: Topology
) -> SaveVerdict:
    try:
        given_save(folder, head, files, wanted)
        check_kinds(head, folder / STATE, wanted)
    except UserError as problem:
        return SaveVerdict(objections=[str(problem)])
    if not wanted.has_durable_state:
        return SaveVerdict()
    return state_checks().try_save(folder / STATE, saved, with_consents(wanted, head.dropped_fields))
