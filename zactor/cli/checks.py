"""Runs the checks of stored state before `up`, `start` and `restart` load new code, and prints the results."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from zactor.cli.common import say
from zactor.errors import Refused
from zactor.home.folders import Home
from zactor.launchers.changes import NodeChange
from zactor.launchers.state.memory import Consent
from zactor.topology.instances import workflows_in
from zactor.topology.model import Topology, node_name
from zactor.upgrades.state_checks import state_checks


def warn_of_runs(home: Home, topology: Topology, changes: Iterable[NodeChange] | None, consent: Consent) -> None:
    """Say which runs `up --take --yes` parks or erases by these changes, or by a start if there are None.

    Nothing is refused, since systemd starts a launcher this way.
    """
    nodes = set(workflows_in(topology))
    if changes is not None:
        nodes &= {node_name(change.node) for change in changes}
    if nodes:
        state_checks().warn_of_runs(home, topology, nodes, consent, say)


def checked_at_a_start(home: Home, topology: Topology, names: Collection[str]) -> list[str]:
    """Return the instances whose stored state is checked before a start: those with shards or unfinished steps."""
    instances = [each for each in topology.instances if each.name in names]
    checked = [each.name for each in instances if each.sharding]
    if plain := [each.name for each in instances if each.durable]:
        checked += state_checks().with_unfinished_steps(home, topology, plain)
    return checked


def check_states(
    home: Home,
    topology: Topology,
    nodes: Collection[str],
    timeout_s: float,
    *,
    is_strict: bool = False,
    may_erase: bool = False,
    command: str = "up",
) -> None:
    """Raise `Refused` if the present source of any of these nodes cannot load its state. See `StateChecks`."""
    found = {each.name for each in topology.instances if each.has_durable_state} & set(nodes)
    if not found:
        return
    notes, refusal = state_checks().try_states(
        home, topology, found, timeout_s, is_strict=is_strict, may_erase=may_erase, command=command
    )
    for note in notes:
        say(note)
    if refusal:
        raise Refused(refusal)
