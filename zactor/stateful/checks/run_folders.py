"""The code of workflows has to replay the runs that wait. This module reads those of nodes that do not run."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from msgspec.structs import replace

from zactor.deploys.rollout.changes import is_named
from zactor.errors import Corrupt, Refused, UserError
from zactor.launchers.state.custodian import last_run
from zactor.launchers.state.memory import Consent, StateMemory, StatePlace, place_of, read_memory
from zactor.live.home.folders import Home, command_name
from zactor.stateful.checks.runs_verdict import RunsVerdict, refusal_of_losses
from zactor.topology.instances import kinds_in, workflows_in
from zactor.topology.model import Instance, Topology, node_name
from zactor.topology.plugins.apart import apart, within
from zactor.topology.statekinds import state_kind, stored_shards


def environment_of(topology: Topology, instance: Instance) -> dict[str, str]:
    """Return the variables of an instance's process."""
    return next(each.environment for each in topology.processes if instance in each.instances)


def has_new_code(home: Home, topology: Topology, instance: Instance) -> bool:
    """Return whether an instance's code may not have run on its state yet.

    That is so for another class or other files than in the last run, and for a state that a restore has brought.
    """
    memory = read_memory(home) or StateMemory()
    records = [each for name, each in memory.records.items() if node_name(name) == instance.node]
    if records and not any(map(memory.stamp_of, records)):  # only a node that runs makes a stamp
        return True

    def code_in(run: Topology | None) -> tuple[str, str] | None:
        for process in () if run is None else run.processes_with([instance.name]):
            kind = next(each.kind for each in process.instances if each.name == instance.name)
            return (process.code, kind) if process.code else None
        return None

    code = code_in(topology)
    return code is None or code != code_in(last_run(home))


def check_stored_runs(
    home: Home, topology: Topology, consent: Consent, say: Callable[[str], None], *, may_erase: bool, is_accepted: bool
) -> None:
    """Raise `Refused` if a run of a topology that is down would go another way. `say` gets the warnings.

    Without `may_erase`, also refuse a lower `retention` that erases runs. A release that `is_accepted` starts in spite
    of runs that differ, as after a reboot: these runs are parked, and the other runs and nodes are needed.
    """
    losses = []
    for node, instance in workflows_in(topology).items():
        if is_named(topology, node, (*consent.adopt, *consent.discard)):
            continue
        verdict = verdict_of_folders(home, topology, instance)
        hint = f"{command_name()} up --adopt-state {node}"
        if verdict.warning:
            say(verdict.warning)
        if verdict.loss and (verdict.objection or may_erase):
            say(verdict.loss)  # beside an objection, too: `--adopt-state` would accept both
        if verdict.loss and not may_erase:
            losses.append(verdict.loss)
        if verdict.unread and not is_accepted and has_new_code(home, topology, instance):
            raise Refused(f"nothing was started: {verdict.note}; to start without that check: {hint}")
        if verdict.unread:
            say(verdict.note)
        elif verdict.objection and verdict.only_parked:  # they do nothing until somebody retries them
            say(f"these runs are parked, and cannot go on with this code: {verdict.objection}")
        elif verdict.objection and is_accepted:
            say(f"these runs will be parked: {verdict.objection}")
        elif verdict.objection:
            raise Refused(f"nothing was started: {verdict.objection}; or let them be parked: {hint}")
    if losses:
        raise Refused(f"nothing was started: {refusal_of_losses(losses, 'up')}")


def verdict_of_folders(home: Home, topology: Topology, instance: Instance) -> RunsVerdict:
    """Replay the runs in the folders of a workflow's processes. Those on other hosts are copied here meanwhile."""
    troubles: list[str] = []
    with tempfile.TemporaryDirectory(prefix="zactor-runs-") as copies:
        found = stored_folders(home, topology, instance.node, Path(copies), troubles)
        folders = [folder for kind, folder in found if kind == state_kind(instance)]
        verdict = apart(_verdict, topology, instance, folders) if folders else RunsVerdict(instance.node)
    if troubles and (verdict.unread or not folders):  # else the other hosts have a majority of each shard
        return RunsVerdict(instance.node, unread=troubles[0])
    return verdict


def stored_folders(
    home: Home, topology: Topology, node: str, copies: Path, troubles: list[str]
) -> Iterator[tuple[str, Path]]:
    """Yield the kind and the folder of each state of a node with shards. Add to `troubles` why one cannot be read."""
    from zactor.launchers.backup.transfer import files_at  # slow to import
    from zactor.launchers.state.files import StateJob

    memory = read_memory(home)
    records = {} if memory is None else memory.records
    known = {name: each.place for name, each in records.items() if name.partition("/")[0] == node}
    processes = (each for each in topology.processes if any(one.node == node for one in each.instances))
    own = (place_of(each, topology) for each in processes)
    places: dict[str, StatePlace] = {each.key: each for each in (*known.values(), *own)}
    in_pods = {key for key, place in places.items() if place.host and place.host.pod}
    reached = {key: files_at(place, home) for key, place in places.items() if key not in in_pods}
    with ThreadPoolExecutor(max(1, len(reached))) as threads:  # each host takes a while to connect
        surveys = {key: threads.submit(files.do, StateJob("survey")) for key, files in reached.items()}
    for key, place in places.items():
        try:
            if key in in_pods:
                raise UserError("the state files cannot be read from here: they are in the volumes of Kubernetes pods")
            survey = surveys[key].result().survey
            for name, found in survey.plain.items() if survey else ():
                is_current = name not in known or known[name].key == key  # else the state has moved elsewhere
                if name.partition("/")[0] != node or not stored_shards(found.kind) or not is_current:
                    continue
                if place.host is None:
                    yield found.kind, home.state / name
                else:
                    yield found.kind, _copy_folder(reached[key].export(StateJob("export", (name,))), place, copies)
        except (UserError, Corrupt, OSError) as problem:
            if any(each.key == key for each in known.values()):  # else the node has never had a state there
                troubles.append(str(problem))


def _copy_folder(files: Iterable[tuple[str, Iterable[bytes]]], place: StatePlace, copies: Path) -> Path:
    """Write the files that another host sends into a new folder below `copies`, and return that folder."""
    folder = Path(tempfile.mkdtemp(dir=copies))
    for path, pieces in files:
        target = folder / path
        if not target.resolve().is_relative_to(folder.resolve()):
            raise UserError(f"{place} sent a file whose path is outside of the state folder: {path!r}")
        target.parent.mkdir(parents=True, exist_ok=True)
        with target.open("wb") as file:
            file.writelines(pieces)
    return folder


def _verdict(topology: Topology, instance: Instance, folders: list[Path]) -> RunsVerdict:
    kinds_in(topology.processes, [instance.name])  # first: from here on this is a throwaway process
    with within(environment_of(topology, instance)):
        return verdict_in_folders(instance, folders)


def verdict_in_folders(instance: Instance, folders: list[Path]) -> RunsVerdict:
    """Replay the runs in the folders of a workflow's processes, with the code that this process has imported."""
    from zactor.stateful.checks.kept_messages import KeptRows
    from zactor.stateful.checks.waiting_runs import runs_in_rows, verdict_of  # it brings the simulator along
    from zactor.stateful.entities.shard_files import shard_files

    assert instance.sharding, "a workflow is keyed"
    try:
        damage: list[str] = []
        # `KeptRows` needs the shard's own rows first. `rows` is lazy, so `kept` and `damage` fill during `verdict_of`.
        rows = shard_files().read_rows(folders, instance.sharding.shards, is_keyed=True, own_first=True, damage=damage)
        kept = KeptRows(instance.node)
        verdict = verdict_of(instance, runs_in_rows(kept.passed(rows))).with_damage(damage)
        if because := kept.objection(time.time_ns()):
            return replace(verdict, objection=f"{because}\n{verdict.objection}".strip(), only_parked=False)
        return verdict
    except (Corrupt, OSError) as problem:
        return RunsVerdict(instance.node, unread=str(problem))
