"""Checks manifests against a cluster and the image before anything is created. Each problem gets a text."""

from __future__ import annotations

import importlib.metadata
import math
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence

import msgspec

from zactor.kubernetes.inside import Speaks
from zactor.kubernetes.kubectl import Declined, Kubectl, is_ready
from zactor.kubernetes.layout import LAUNCHER, name_of, sets_of
from zactor.kubernetes.manifests import SPEAKS, Manifests, Object
from zactor.launchers.backup.places import packages_for
from zactor.launchers.remote.sources import gathered_in
from zactor.live.home.folders import command_name
from zactor.telemetry.variables import asking_variable
from zactor.topology.model import Topology, node_name
from zactor.topology.plugins.libraries import LIBRARIES
from zactor.units import format_size
from zactor.values.texts.phrases import plural

DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"
OLDER_DEFAULT_CLASS = "storageclass.beta.kubernetes.io/is-default-class"

_FACTORS = {"": 1, "m": 1e-3, "k": 1e3} | {
    letter + suffix: base**power
    for power, letter in enumerate("KMGTPE", 1)
    for suffix, base in (("", 1000), ("i", 1024))
}

EXTRAS = ("http", "s3")
"""The extras of zactor that the image of `configs/Containerfile` has. It gets other packages only by `PACKAGES`."""


def problems(made: Manifests, text: str, kubectl: Kubectl, say: Callable[[str], None]) -> Iterator[str]:
    """Yield each reason why the cluster cannot run the manifests in `text`, by a dry run and further checks.

    `say` gets the checks that the user lacks the rights for.
    """
    try:
        kubectl.run("apply", "--dry-run=server", "--validate=strict", "--filename=-", given=text)
    except Declined as problem:
        # one role fixes all forbidden objects
        reasons = str(problem).splitlines()[: 1 if problem.is_forbidden else None]
        yield from (f"the cluster would refuse the manifests: {each}{_hint(Declined(each))}" for each in reasons)
        if problem.is_forbidden:
            return
    yield from of_version(kubectl.get("deployment", made.name(LAUNCHER)))

    def of_storage() -> Iterator[str]:
        classes = kubectl.get("storageclasses")
        if any(of_volumes(made, classes)):
            yield from of_volumes(made, classes, kubectl.get("persistentvolumes"))

    for what, check in (("storageclasses", of_storage), ("nodes", lambda: of_nodes(made, kubectl.get("nodes")))):
        try:
            yield from check()
        except Declined as problem:
            if not problem.is_forbidden:
                raise
            say(f"the cluster's {what} were not checked: you may not list them")


def _hint(problem: Declined) -> str:
    if "updates to statefulset spec" in str(problem):
        return "; a volume keeps its size and class: write the old size as resources: {disk: SIZE}"
    return "; ask for the role `edit` there, or name another --namespace" if problem.is_forbidden else ""


def of_version(launchers: list[Object]) -> Iterator[str]:
    """Yield a problem if this zactor, which the image should have, cannot talk to the version in the cluster."""
    for launcher in launchers:
        said = launcher["metadata"].get("annotations", {}).get(SPEAKS)
        if said and (misfit := Speaks().misfit(msgspec.json.decode(said, type=Speaks))):
            yield misfit


def of_volumes(made: Manifests, classes: list[Object], volumes: Sequence[Object] = ()) -> Iterator[str]:
    """Yield a problem if claims would get no volumes: neither from a storage class, nor volumes made by hand."""
    marks = {each["metadata"]["name"]: each["metadata"].get("annotations", {}) for each in classes}
    defaults = [each.get(mark) for each in marks.values() for mark in (DEFAULT_CLASS, OLDER_DEFAULT_CLASS)]
    wanted = made.options.storage_class
    # "" is a volume without a claim. The others are the names that Kubernetes gives the claims of our pods.
    ours = ("", *(f"state-{each.name}-{index}" for each in made.sets for index in range(len(each.processes))))
    by_hand = any(
        each["spec"].get("storageClassName", "") == wanted and each["spec"].get("claimRef", {}).get("name", "") in ours
        for each in volumes
    )
    if not by_hand and not (wanted in marks if wanted else "true" in defaults):
        missing = f"storage class {wanted!r}" if wanted else "default storage class"
        hint = f"choose with --storage-class: {', '.join(marks)}" if marks else "install a provisioner of volumes"
        yield f"the cluster has no {missing}, so no pod would get a volume; {hint}"


def of_quorums(made: Manifests, wanted: list[Object], applied: list[Object], pods: list[Object]) -> Iterator[str]:
    """Yield a problem for each quorum that would be changed while one of its pods is down.

    An update replaces the highest pod of a set without looking at the other pods, and ignores disruption budgets. An
    update is safe where an earlier update is stuck at the highest pods, since those pods are replaced first.
    """
    sets = _by_name(each for each in wanted if each["kind"] == "StatefulSet")
    live = _by_name(each for each in applied if each["kind"] == "StatefulSet")
    by_name = _by_name(pods)

    def is_changed(name: str) -> bool:
        new, old = sets[name]["spec"], live[name]["spec"]
        return not all(_is_part(new[key], old.get(key)) for key in ("replicas", "template"))

    for quorum in made.quorums:
        names = [name for name in map(made.name, quorum.components) if name in live]
        changed = list(filter(is_changed, names))
        down = [pod for name in names for pod in _down(live[name], by_name, is_replaced=changed == [name])]
        if changed and down:
            yield (
                f"{', '.join(down)} {plural(len(down), 'is', 'are')} not ready, and this change would stop one more "
                f"of the {quorum.who}: losing that pod {quorum.otherwise}; wait until all are ready, or accept it "
                "with --yes"
            )


def _by_name(objects: Iterable[Object]) -> dict[str, Object]:
    return {each["metadata"]["name"]: each for each in objects}


def _down(applied: Object, pods: dict[str, Object], *, is_replaced: bool) -> list[str]:
    """Return the pods of a StatefulSet that are not ready. With `is_replaced`, skip those where an update is stuck."""
    names = [f"{applied['metadata']['name']}-{index}" for index in range(applied["spec"]["replicas"])]
    down = [name for name in names if name not in pods or not is_ready(pods[name])]
    old, new = (applied.get("status", {}).get(key) for key in ("currentRevision", "updateRevision"))
    # An update goes down from the highest pod. It is stuck at those that have the new revision and are not ready.
    while is_replaced and old != new and down and down[-1] == names.pop() and down[-1] in pods:
        if pods[down[-1]]["metadata"].get("labels", {}).get("controller-revision-hash") != new:
            break
        down.pop()
    return down


def _is_part(wanted: object, applied: object) -> bool:
    """Return whether an applied value equals the wanted value, apart from defaults that the cluster has added."""
    if isinstance(wanted, dict) and isinstance(applied, dict):
        return all(_is_part(value, applied.get(key)) for key, value in wanted.items())
    if isinstance(wanted, list) and isinstance(applied, list):
        return len(wanted) == len(applied) and all(map(_is_part, wanted, applied))
    return wanted == applied


def of_nodes(made: Manifests, nodes: list[Object]) -> Iterator[str]:
    """Yield a problem for each pod that fits on no computer, and each quorum that one computer's loss would stop."""
    sizes = [
        (_number(node["status"]["allocatable"]["cpu"]), _number(node["status"]["allocatable"]["memory"]))
        for node in nodes
        if not any(map(_keeps_away, node["spec"].get("taints", ())))
    ]
    fitting: dict[str, int] = {}
    for pods in made.sets:
        asked = made.requests(pods)
        cores = asked.millicores / 1000
        fitting[pods.component] = sum(cpu >= cores and memory >= asked.memory_bytes for cpu, memory in sizes)
        if not fitting[pods.component]:
            cpu, memory = max(sizes, default=(0, 0))
            yield (
                f"{pods.component} asks for {cores:g} cores and {format_size(asked.memory_bytes)}, but the largest "
                f"computer of the cluster has {cpu:g} cores and {format_size(int(memory))}; lower its resources"
            )
    for quorum in () if made.options.together else made.quorums:
        count = max(fitting[component] for component in quorum.components)
        if not count:  # reported above
            continue
        if quorum.copies:
            most = math.ceil(quorum.copies / count)
            if quorum.copies > 2 and 2 * most >= quorum.copies:
                yield (
                    f"{quorum.components[0]}: one computer would hold {most} of the {quorum.copies} copies of a "
                    f"shard, since the cluster has only {count} suitable {plural(count, 'computer')}. Losing that "
                    "computer stops the shard; add computers, or accept the risk with --together"
                )
        elif 0 < quorum.spare < (most := math.ceil(quorum.pods / count)):
            yield (
                f"{', '.join(quorum.components)}: one computer would hold {most} of {quorum.pods} {quorum.who}, since "
                f"the cluster has only {count} suitable {plural(count, 'computer')}. Losing that computer "
                f"{quorum.otherwise}; add computers, or accept the risk with --together"
            )


def _keeps_away(taint: Object) -> bool:
    """Return whether a taint keeps pods away for good. A computer that is drained or down comes back."""
    return taint["effect"] != "PreferNoSchedule" and not taint["key"].startswith("node.kubernetes.io/")


def _number(quantity: str) -> float:
    suffix = re.sub(r".*[0-9.]", "", quantity)
    return float(quantity.removesuffix(suffix)) * _FACTORS[suffix]


def going_instances(topology: Topology, kubectl: Kubectl) -> list[str]:
    """Return the instances of sharded nodes that the cluster has and the topology lacks. Raises `Declined`."""
    nodes = {}  # by the name of their StatefulSet
    for pods in sets_of(topology):
        node = topology.nodes.get(node_name(pods.processes[0].name))
        if node is not None and node.sharding and node.replicas:
            nodes[pods.name] = node
    going = []
    for applied in kubectl.get("statefulsets", *nodes) if nodes else ():
        node = nodes[applied["metadata"]["name"]]
        going += [f"{node.name}/{number}" for number in range(len(node.instances()), applied["spec"]["replicas"])]
    return going


def why_not_drained(topology: Topology, kubectl: Kubectl, names: list[str], namespace: str) -> str:
    """Return why the pods of these instances must stay; "" if they were drained. Kubernetes itself asks nobody."""
    launcher = f"deployment/{name_of(topology.name, LAUNCHER)}"
    try:
        kubectl.run("exec", launcher, "--container=zactor", "--", "zactor", "state", "drain", "--check", *names)
    except Declined:
        target = f"kubernetes:{f'{namespace}/' if namespace else ''}{topology.name}"
        return (
            f"{', '.join(names)} would be removed while still holding copies of shards; drain first: {command_name()} "
            f"state drain {' '.join(names)} -t {target}"
        )
    return ""


def advice_on_image(topology: Topology, save_url: str) -> list[str]:
    """Return a line that names the packages which the image needs; none if it needs none. `save_url` may be ""."""
    needs: dict[str, list[str]] = {}
    if variable := next(filter(None, (asking_variable(each.environment) for each in topology.processes)), ""):
        needs[f"the extra otel for {variable}"] = [each.name for each in LIBRARIES if "otel" in each.extras]
    if imported := _imported_packages(topology):
        needs["what your code imports"] = imported
    if save_url:
        needs["the file system of --save-to"] = packages_for(save_url)
    if not needs:
        return []
    packages = " ".join(dict.fromkeys(each for some in needs.values() for each in some))
    return [f"the image needs {', and '.join(needs)}: build it with --build-arg PACKAGES={shlex.quote(packages)}"]


def _imported_packages(topology: Topology) -> list[str]:
    given = {each.module.partition(".")[0] for each in LIBRARIES if not each.extras or set(EXTRAS) & set(each.extras)}
    modules = gathered_in(topology).installed - given
    known = importlib.metadata.packages_distributions() if modules else {}
    return sorted({name for module in modules for name in known.get(module, ())})
