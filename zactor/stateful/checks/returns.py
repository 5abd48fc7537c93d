"""Tries earlier code on the present state, before a return.

These are the checks of a deploy, with three differences. A field that the earlier class lacks is counted, and not
refused (`zactor.values.dropped_fields`). A timer must have its handler. And all nodes are tried, so that the operator
learns everything at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator

from zactor.clients.node_states import states
from zactor.clients.topology_client import TopologyClient
from zactor.errors import Corrupt
from zactor.home.folders import Home
from zactor.plugins.apart import apart, within
from zactor.stateful.checks.entity_folders import objection_in_folders
from zactor.stateful.checks.run_folders import environment_of, verdict_of_folders
from zactor.stateful.checks.saves import objection_to_journal
from zactor.stateful.checks.trial import SHARD_S, StateTrial, instances_named
from zactor.stateful.durable import homefiles
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance, Topology
from zactor.upgrades.state_checks import ReturnVerdict
from zactor.values import dropped_fields
from zactor.values.phrases import counted

NEWER_STATE = "the state has version "
"""Stands in the refusal of a state that a higher `version` has written."""

_SINGULARS = {"entities": "entity", "runs": "run", "kept messages": "kept message"}


def try_return(
    home: Home, topology: Topology, names: Collection[str], timeout_s: float, answering: Collection[str] | None
) -> ReturnVerdict:
    """Try the code in view on the state of these instances, in a throwaway process. See `StateChecks`."""
    return apart(_tried, home, topology, names, timeout_s, answering)


def _tried(
    home: Home, topology: Topology, names: Collection[str], timeout_s: float, answering: Collection[str] | None
) -> ReturnVerdict:
    kinds_in(topology.processes, names)
    by_state = {}  # the instances of a node with shards have one state together
    for each in instances_named(topology, names):
        by_state[each.node if each.sharding else each.name] = each
    instances = list(by_state.values())
    verdict = ReturnVerdict()
    with dropped_fields.counting() as counts:
        if answering is None:
            objections = [each for one in instances for each in _in_folders(home, topology, one, verdict)]
        else:
            objections = asyncio.run(_of_running(home, topology, instances, timeout_s, answering, verdict))
    verdict.objections = list(filter(None, objections))
    verdict.is_upgraded = any(NEWER_STATE in each for each in verdict.objections)
    for (field, place), keys in sorted(counts.items()):
        verdict.losses.setdefault(field, []).append(_counted(place, len(keys)))
    return verdict


async def _of_running(
    home: Home,
    topology: Topology,
    instances: list[Instance],
    timeout_s: float,
    answering: Collection[str],
    verdict: ReturnVerdict,
) -> list[str]:
    objections: list[str] = []
    async with TopologyClient(home) as client:
        rows, _ = await states(client)
        idle = {row["node"] for row in rows if row["state"] in ("gone", "stopped", "restarting")}
        for instance in instances:
            is_local_journal = not instance.sharding and not _is_remote(topology, instance)
            is_down = instance.name in idle or instance.name not in client.book.nodes
            if is_local_journal and is_down:
                objections += _in_folders(home, topology, instance, verdict)
                continue
            is_strict = instance.name in answering
            patience_s = timeout_s if is_strict else min(timeout_s, SHARD_S)
            trial = StateTrial(client, home, topology, rows, patience_s, patience_s)
            objections.append(await trial.run([instance.name]))
            if is_strict:
                objections += trial.untried
            else:
                verdict.warnings += trial.untried
            verdict.warnings += trial.notes
            verdict.erased += trial.losses
    return objections


def _is_remote(topology: Topology, instance: Instance) -> bool:
    """Return whether an instance's state lies on a host."""
    return any(each.host for each in topology.processes if instance in each.instances)


def _in_folders(home: Home, topology: Topology, instance: Instance, verdict: ReturnVerdict) -> Iterator[str]:
    """Yield the objections to the stored state of an instance that does not run."""
    if topology.nodes[instance.node].is_workflow:
        runs = verdict_of_folders(home, topology, instance)
        verdict.warnings += filter(None, (runs.warning, runs.unread and runs.note))
        verdict.erased += filter(None, [runs.loss])
        yield runs.objection
    if _is_remote(topology, instance):
        if not topology.nodes[instance.node].is_workflow:
            verdict.warnings.append(f"{instance.node} does not run, so its state on the hosts was not tried")
    elif instance.sharding:
        yield objection_in_folders(home, topology, instance, verdict.warnings)
    else:
        try:
            if instance.name in homefiles.listed(home.state):
                with within(environment_of(topology, instance)):
                    yield objection_to_journal(home.state, instance.name, topology, instance, verdict.warnings)
        except (Corrupt, OSError) as problem:  # the launcher checks the folders next, and names the choices
            verdict.warnings.append(f"the state of {instance.name} cannot be read, so it was not tried: {problem}")


def _counted(place: str, count: int) -> str:
    """Return a text such as "3 entities of orders"."""
    what, _, node = place.rpartition(" of ")
    if what not in _SINGULARS:
        return place
    return f"{counted(count, _SINGULARS[what], what)} of {node}"
