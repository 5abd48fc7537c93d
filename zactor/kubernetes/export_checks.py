"""Checks an export against the cluster: for shards that would be removed, and for state that the code cannot read."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from zactor.deploys.checks.state_checks import state_checks
from zactor.deploys.rollout.changes import is_named
from zactor.errors import UserError
from zactor.kubernetes.checks import going_instances, why_not_drained
from zactor.kubernetes.kubectl import Kubectl
from zactor.kubernetes.layout import LAUNCHER, name_of
from zactor.topology.instances import workflows_in
from zactor.topology.model import Topology


def going_with_shards(
    topology: Topology, kubectl: Kubectl | None, namespace: str, discard: Collection[str]
) -> tuple[list[str], list[str]]:
    """Return the instances of sharded nodes that an export removes, and a problem if they still have shards."""
    if kubectl is None:
        return [], []
    try:
        going = going_instances(topology, kubectl)
    except UserError:  # the later checks name a bad name, or a cluster that does not answer
        return [], []
    kept = [name for name in going if name not in discard]
    problem = why_not_drained(topology, kubectl, kept, namespace) if kept else ""
    return going, [problem] if problem else []


def reasons_of_state(
    topology: Topology, kubectl: Kubectl, given_up: Collection[str], notes: list[str], *, yes: bool
) -> list[str]:
    """Try the new code on the cluster's attributes and waiting runs, and return the reasons to refuse the export.

    Runs that a lower retention would erase are a reason only without `yes`. Warnings are added to `notes`.
    """
    launcher = f"deployment/{name_of(topology.name, LAUNCHER)}"

    def output_of(*words: str) -> bytes:
        return kubectl.run("exec", launcher, "--container=zactor", "--", "zactor", *words).encode()

    durable = [name for name, node in topology.nodes.items() if node.has_durable_state]
    if not (durable := [name for name in durable if not is_named(topology, name, given_up)]):
        return []
    try:
        objections = state_checks().try_tables(
            topology, durable, output_of("state", "query", "--json", "--timeout=55s")
        )
    except UserError as problem:
        objections = dict.fromkeys(durable, f"zactor cannot check the code against the cluster's state: {problem}")
    losses: list[str] = []
    if nodes := [node for node in workflows_in(topology) if node in durable and node not in objections]:
        export = partial(output_of, "workflow", "export")
        warnings, of_runs, losses = state_checks().try_exported_runs(
            topology, nodes, export, "the answer of the launcher"
        )
        notes.extend(warnings)
        objections |= of_runs
    found = [f"{objection}; or go on anyway: --adopt-state {node}" for node, objection in objections.items()]
    if yes:
        notes.extend(losses)
        return found
    return found + [f"{loss}; put the old retention back, or accept it with --yes" for loss in losses]
