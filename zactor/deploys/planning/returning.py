"""The checks of a return to earlier code: which values would be lost, what forbids the return, and what it leaves."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from zactor.deploys.checks.state_checks import ReturnVerdict, state_checks
from zactor.deploys.planning.wanted import WantedRelease, known_instances
from zactor.deploys.releases.kept_topology import left_out
from zactor.deploys.releases.store import DONE, ReleaseStore
from zactor.deploys.rollout.changes import is_named
from zactor.errors import Refused, UserError
from zactor.launchers.state.memory import Consent, StateMemory, read_memory
from zactor.launchers.state.plan import named, superseded
from zactor.live.home.folders import Home, command_name
from zactor.topology.model import node_name
from zactor.topology.resizes import placed, predecessors
from zactor.values.storing.droppable_fields import owner_in
from zactor.values.texts.text import Say

_FIELD = re.compile(r"\w+\.\w+")


def check_field_names(fields: Collection[str]) -> None:
    """Raise `UserError` for a value of `--drop-field` that names no field."""
    for field in fields:
        if not _FIELD.fullmatch(field):
            raise UserError(f"--drop-field takes a class and its field, such as Paid.currency, not {field!r}")


def is_return(store: ReleaseStore, wanted: WantedRelease, dropped: Collection[str]) -> bool:
    """Return whether the nodes go back to classes with which they have run, also after a revert of the user's files.

    Only then is a missing field known to be new, and not renamed.
    Without releases, as after a restore on a new disk, only the operator can know.
    """
    if wanted.present is None:
        return wanted.restores is not None or bool(dropped)
    done = [release for release in store.releases() if release.outcome == DONE]
    codes = [{each.code for each in release.topology.processes} for release in done]
    if not codes:
        return bool(dropped)
    code = wanted.present.id
    # The first release in which each code has run.
    first = {each: index for index in reversed(range(len(codes))) for each in codes[index]}
    found = bool(code) and code in first
    if found and code in codes[-1]:  # only some processes have this code, so it may also be the newest
        found = any(first[each] > first[code] for each in codes[-1])
    latest = store.latest()
    # The files from which an operator has gone back have run, too. To load them again is a step forward.
    return found and latest is not None and not latest.has_returned


def check_leftovers(home: Home, wanted: WantedRelease, consent: Consent, say: Say) -> None:
    """Name what `up --back` cannot undo. Raise `Refused` if a node would go on with the state of another node."""
    if wanted.restores is None:
        return
    topology = wanted.topology
    later = [each for each in ReleaseStore(home, say).releases() if each.number > wanted.restores.number]
    known = {node_name(name) for name in known_instances(home, None)}
    nodes = dict(topology.nodes)
    for name, node in topology.nodes.items():
        if node.was != name and node.was in nodes:
            if node.was in known and not is_named(topology, node.was, (*consent.adopt, *consent.discard)):
                text = (
                    f"a later release moved the state of the node {name} to the node {node.was}, but the release that "
                    "you are rolling back to has both nodes"
                )
                hint = (
                    f"Either restore a backup from before that move, or let {node.was} keep the state: "
                    f"{command_name()} up --back --adopt-state {node.was}"
                )
                raise Refused(f"nothing was changed: {text}. {hint}")
            node = nodes[name] = replace(node, was="")
        if node.has_durable_state and known and known.isdisjoint((name, node.was)):
            say(f"{name} has no state any more, and starts empty")
    wanted.topology = replace(topology, nodes=nodes)
    # Not each change is noticed: a source may change while no node uses it.
    if names := ", ".join(left_out(wanted.restores.topology)):
        say(f"secrets and the values of env_files are not kept, so this rollback uses the present values of {names}")
    for release in later:
        if release.unkept:
            say(f"release {release.number} has changed {', '.join(release.unkept)}; a rollback cannot put them back")
        if release.discarded:
            what = f"release {release.number} was allowed to discard the state of {', '.join(release.discarded)}"
            say(f"{what}; only a backup can bring a discarded state back")


def as_stored(
    home: Home, wanted: WantedRelease, names: Collection[str], consent: Consent
) -> tuple[WantedRelease, set[str]]:
    """Give each durable actor of a release the name of the state that it takes over, for the checks of that state.

    Returns this release, and the instances to check: `names`, and the renamed ones unless their state is discarded.
    """
    topology = wanted.topology
    there = placed(topology)
    pairs = [(old, new) for old, new in predecessors(topology) if old not in there and there[new].instance.durable]
    memory = (read_memory(home) if pairs else None) or StateMemory()
    discarded = []
    for word in consent.discard:
        with suppress(UserError):  # the word means a node without a state
            discarded += named([word], memory, ())
    kept = {name: record for name, record in memory.records.items() if name not in discarded}
    offered = kept.keys() - superseded(kept)
    former = {new: old for old, new in reversed(pairs) if old in offered and new not in kept}
    if not former:
        return wanted, set(names)
    renamed = topology.with_instances(lambda each: replace(each, name=former.get(each.name, each.name)))
    checked = {*names, *former.values()} - former.keys()
    return replace(wanted, topology=renamed), checked


def check_return(
    home: Home,
    wanted: WantedRelease,
    names: Collection[str],
    timeout_s: float,
    answering: Collection[str] | None,
    dropped: Collection[str],
    say: Say,
    *,
    may_erase: bool,
) -> None:
    """Raise `Refused` if the earlier code cannot take the state of these instances, or would lose other fields.

    `answering` are the instances that must show their state, or None if the topology is down.
    """
    verdict = ReturnVerdict()
    consents: set[tuple[str, str]] = set()
    for part in wanted.by_code(names):
        own = [each for each in part.instances if each.name in names]
        consents.update((field, node_name(each.name)) for each in own for field in each.dropped_fields or ())
        if stored := [each.name for each in own if each.has_durable_state]:
            verdict.add(state_checks().try_return(home, part, stored, timeout_s, answering))
    for line in verdict.warnings:
        say(line)
    up = f"{command_name()} {wanted.command}"
    problems = list(verdict.objections)
    if verdict.is_upgraded:
        steps = f"{command_name()} down; {command_name()} restore SAVE; {up}"
        problems.append(
            f"an `upgrade` has rewritten state, so you can only roll back by restoring an earlier backup: {steps}"
        )
    if verdict.erased and not may_erase:
        problems += [*verdict.erased, "to erase them, add --yes"]
    losses = {field: f"{field} is stored in {', '.join(places)}" for field, places in sorted(verdict.losses.items())}
    needed = {(field, node_name(owner_in(place))) for field in losses for place in verdict.losses[field]}
    unasked = {field for field, _ in needed - consents}
    if lost := sorted(unasked.difference(dropped)):
        problems += [f"the field {losses[field]}, but the earlier code has no such field" for field in lost]
        flags = shlex.join(word for field in (*dropped, *lost) for word in ("--drop-field", field))
        problems.append(f"to discard these values: {up} {flags}")
    if problems:
        raise Refused("nothing was changed: " + "\n".join(problems))
    for line in verdict.erased:
        say(line)
    for field in dropped:
        if field in losses:
            say(f"{losses[field]}: these values are dropped")
        elif verdict.warnings:  # some state may not have been read
            say(f"no value of {field} was found; any that are stored are dropped")
        else:
            say(f"no value of {field} is stored now")
