"""The checks of stored state for a return to earlier code: which values would be lost, and what forbids the return."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection

from zactor.cli.common import say
from zactor.cli.deploys.wanted import WantedRelease
from zactor.errors import Refused, UserError
from zactor.home.folders import Home, command_name
from zactor.launchers.releases.store import DONE, ReleaseStore
from zactor.upgrades.state_checks import ReturnVerdict, state_checks

_FIELD = re.compile(r"\w+\.\w+")


def check_field_names(fields: Collection[str]) -> None:
    """Raise `UserError` for a value of `--drop-field` that names no field."""
    for field in fields:
        if not _FIELD.fullmatch(field):
            raise UserError(f"--drop-field takes a class and its field, such as Paid.currency, not {field!r}")


def is_return(store: ReleaseStore, wanted: WantedRelease, dropped: Collection[str]) -> bool:
    """Return whether the nodes go back to classes with which they have run, also after a revert of the user's files.

    Only then is a missing field known to be new, and not renamed. Raises `UserError` for `dropped` fields otherwise.
    """
    if wanted.present is None:
        return wanted.restores is not None or bool(dropped)
    codes = [
        {each.code for each in release.topology.processes} for release in store.releases() if release.outcome == DONE
    ]
    has_run = bool(wanted.present.id) and any(wanted.present.id in each for each in codes)
    latest = store.latest()
    # The files from which an operator has gone back have run, too. To load them again is a step forward.
    found = has_run and latest is not None and not latest.has_returned and codes[-1] != {wanted.present.id}
    if dropped and not found:
        hint = "new code drops a field by an `upgrade`"
        raise UserError(f"nothing was changed: --drop-field is for a return to the code of an earlier release; {hint}")
    return found


def check_return(
    home: Home,
    wanted: WantedRelease,
    names: Collection[str],
    timeout_s: float,
    answering: Collection[str] | None,
    dropped: Collection[str],
    *,
    may_erase: bool,
) -> None:
    """Raise `Refused` if the earlier code cannot take the state of these instances, or would lose other fields.

    `answering` are the instances that must show their state, or None if the topology is down.
    """
    verdict = ReturnVerdict()
    accepted = set(dropped)
    for part in wanted.by_code(names):
        own = [each for process in part.processes for each in process.instances if each.name in names]
        accepted.update(*(each.dropped_fields or () for each in own))
        if stored := [each.name for each in own if each.durable or each.sharding]:
            verdict.add(state_checks().try_return(home, part, stored, timeout_s, answering))
    for line in verdict.warnings:
        say(line)
    up = f"{command_name()} {wanted.command}"
    problems = list(verdict.objections)
    if verdict.is_upgraded:
        steps = f"{command_name()} down; {command_name()} restore SAVE; {up}"
        problems.append(f"an `upgrade` has rewritten state, so the only way back is a save from before: {steps}")
    if verdict.erased and not may_erase:
        problems += [*verdict.erased, "to erase them, add --yes"]
    losses = {field: f"{field} is stored in {', '.join(places)}" for field, places in sorted(verdict.losses.items())}
    if lost := [field for field in losses if field not in accepted]:
        problems += [f"{losses[field]}, and the earlier code has no such field" for field in lost]
        flags = shlex.join(word for field in (*dropped, *lost) for word in ("--drop-field", field))
        problems.append(f"to lose these values: {up} {flags}")
    if problems:
        raise Refused("nothing was changed: " + "\n".join(problems))
    for line in verdict.erased:
        say(line)
    for field in dropped:
        say(f"{losses[field]}: these values are dropped" if field in losses else f"no value of {field} is stored now")
