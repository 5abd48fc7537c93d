"""The differences between the running topology and a wanted topology, node by node, as text for people.

A node that already runs as wanted has no change. Processes are compared by name. A process in both topologies keeps its
number, and no number is used twice in a run, since the ids of messages contain the number.
"""

from __future__ import annotations

import contextlib
import fnmatch
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Literal

import msgspec

from zactor.errors import UserError
from zactor.message import CLIENT_NUMBER
from zactor.supervision import Supervision
from zactor.topology.model import Instance, Process, Restart, Topology, node_name
from zactor.topology.plugins.registry import did_you_mean
from zactor.topology.resizes import placed
from zactor.units import format_duration
from zactor.values.texts.phrases import first_few, shortened
from zactor.values.texts.text import common_length

VALUE_LENGTH_MAX = 60
"""Most characters of a value in the text of a change."""

NAMES_MAX = 8
"""Most names in one line, and most lines of one sort."""


class NodeChange(msgspec.Struct, frozen=True):
    """A change to a node, which is started (`+`), stopped (`-`), restarted (`~`), or goes on (`=`). `text` says why."""

    sign: Literal["+", "-", "~", "="]
    node: str
    text: str = ""

    def __str__(self) -> str:
        return f"{self.sign} {self.node}" + (f": {self.text}" if self.text else "")


def differences(running: Topology, wanted: Topology, idle: Mapping[str, str]) -> list[NodeChange]:
    """Return the changes from one topology to another. The `idle` nodes should run but do not, and are started."""
    before = placed(running)
    after = placed(wanted)
    changes = [NodeChange("-", name) for name in before if name not in after]
    of_classes = _of_classes(running, wanted)
    orders = _new_reloads(running, wanted)
    of_processes: dict[tuple[str, str], tuple[list[str], list[str]]] = {}  # computed once for all nodes of a process
    following: dict[NodeChange, None] = {}
    for name, (process, instance) in after.items():
        if name not in before:
            changes.append(new(process, name))
            continue
        old_process, old = before[name]
        pair = (old_process.name, process.name)
        if pair not in of_processes:
            of_processes[pair] = _of_processes(old_process, process, running, wanted)
        common, recording = of_processes[pair]
        texts = [*orders.get(process.name, ()), *common]
        if old != instance:
            texts += _of_instance(old, instance, _secrets(instance.node, running, wanted))
        if not texts:  # these restart all nodes of a process, and are named only where a node has no other cause
            texts += recording or of_classes.get(process.name, ())
        if running.peer_timeout_ns != wanted.peer_timeout_ns:
            ends = (format_duration(each.peer_timeout_ns) for each in (running, wanted))
            texts.append(f"peer_timeout {' -> '.join(ends)}")
        # The texts also decide: a node restarts exactly if it has a text. `releases.store.is_same` relies on them, too.
        changes += [NodeChange("~", name, text) for text in texts]
        if not texts and name in idle:
            changes.append(NodeChange("+", name, f"starts again ({idle[name]})"))
        elif not texts and old.links != instance.links:  # without a text, only links that follow can differ
            following |= dict.fromkeys(NodeChange("=", instance.node, text) for text in _followed(old, instance))
    return [*changes, *following]


def _of_classes(running: Topology, wanted: Topology) -> dict[str, list[str]]:
    """Return the cause for each process in which a node's class has changed. Only a new process has new code."""
    before = {each.name: each for each in running.instances}
    found = {}
    for name, (process, instance) in placed(wanted).items():
        old = before.get(name)
        if old is not None and old.kind == instance.kind and _code(running, old) != _code(wanted, instance):
            found[process.name] = [f"its process loads the new code of {name}"]
    return found


def _new_reloads(running: Topology, wanted: Topology) -> dict[str, list[str]]:
    """Return the cause for each process with an order to restart that it has not obeyed yet."""
    done = {process.name: process.reload for process in running.processes}
    new = (each for each in wanted.processes if each.reload != done.get(each.name))
    return {each.name: [each.reload.because] for each in new if each.reload}


def _secrets(node: str, *topologies: Topology) -> set[str]:
    return {setting for each in topologies if node in each.nodes for setting in each.nodes[node].secrets}


def chosen(wanted: Collection[str], known: Collection[str]) -> list[str]:
    """Return the `known` instances that match `wanted`, each once. Raises `UserError` if a word matches none.

    A word is an instance such as `store/0`, a node with all its replicas, or a glob pattern.
    """
    found: dict[str, None] = {}
    meanings: dict[str, list[str]] = {}
    for name in known if wanted else ():
        for word in {name, node_name(name)}:
            meanings.setdefault(word, []).append(name)
    for word in wanted:
        fitting = meanings.get(word) or [name for name in known if fnmatch.fnmatchcase(name, word)]
        if not fitting:
            listed = f" The nodes are {', '.join(sorted(known))}."
            raise UserError(f"there is no node {word!r}.{did_you_mean(word, sorted(meanings)) or listed}")
        found |= dict.fromkeys(fitting)
    return list(found)


def is_named(topology: Topology, node: str, words: Collection[str]) -> bool:
    """Return whether any of these names and patterns matches a node."""
    for word in words:
        with contextlib.suppress(UserError):  # the word means another node
            return bool(chosen([word], topology.nodes[node].instances()))
    return False


def listing(names: Collection[str]) -> str:
    """Join names with commas. After `NAMES_MAX` names, only count the rest."""
    return first_few(list(names), NAMES_MAX)


def check_hosts(running: Topology, wanted: Topology) -> None:
    """Raise `UserError` if a running topology would get its first hosts, or lose all its hosts."""
    if bool(running.hosts) != bool(wanted.hosts):
        hint = "to change that, first run `zactor down`. The next `up` then moves the state of the nodes"
        raise UserError(f"{running.name} runs {'on' if running.hosts else 'without'} hosts; {hint}")


def check_moves(running: Topology, wanted: Topology, keeping: Collection[str]) -> None:
    """Raise `UserError` if a node in `keeping`, the nodes with state, would move to another host and lose that state.

    This check is for a run without a custodian, which cannot move state. If a node gets replicas, the first replica
    inherits the state.
    """
    check_hosts(running, wanted)
    before = placed(running)
    keeping = set(keeping)
    moves = {
        name: f"{name} ({before[name].process.host} -> {process.host})"
        for after_name, (process, _) in placed(wanted).items()
        for name in (after_name, after_name.removesuffix("/0"))
        if name in before and name in keeping and _is_elsewhere(before[name].process, process, running, wanted)
    }
    if moves:
        raise UserError(
            "a node cannot be moved to another host or folder, since its state would stay behind: "
            f"{', '.join(moves.values())}. Leave the node where it is, or first stop the topology {running.name} and "
            "move the node's state folder yourself"
        )


def _is_elsewhere(before: Process, after: Process, running: Topology, wanted: Topology) -> bool:
    """Return whether a process would find another state folder. A host may change its name or its address, not both."""
    if not after.host:
        return False
    old = running.hosts[before.host]
    new = wanted.hosts[after.host]
    return old.folder != new.folder or (before.host != after.host and old.address != new.address)


def new(process: Process, node: str) -> NodeChange:
    """Return the change that starts a new node, naming the node's host if there is one."""
    return NodeChange("+", node, f"on {process.host}" if process.host else "")


def renumbered(topology: Topology, numbers: Mapping[str, int]) -> Topology:
    """Give known processes their present `numbers`, and new processes unused numbers. Raises `UserError`."""
    used = set(numbers.values())
    free = (number for number in range(1, CLIENT_NUMBER) if number not in used)
    processes = []
    for process in topology.processes:
        number = numbers.get(process.name) or next(free, None)
        if number is None:
            raise UserError(
                f"cannot add a process: the topology has reached its limit of {len(used)} processes. Processes that "
                "you have removed still count until the topology is restarted, so bring the topology down and up"
            )
        processes.append(msgspec.structs.replace(process, number=number))
    return topology.with_processes(processes)


def _code(topology: Topology, instance: Instance) -> tuple[object, ...]:
    """Return what shows a change of an instance's class: its version, followed links, and being keyed or a workflow."""
    is_workflow = instance.node in topology.nodes and topology.nodes[instance.node].is_workflow
    return instance.durable or instance.version, instance.follows, bool(instance.keyed), is_workflow


def _of_processes(before: Process, after: Process, running: Topology, wanted: Topology) -> tuple[list[str], list[str]]:
    """Return two lists of differences between a node's old and new process: the general ones, and the recording's."""
    common = [*_of_process(before, after), *_of_host(before, after, running, wanted)]
    return common, list(_of_recording(before, after))


def _of_process(before: Process, after: Process) -> Iterator[str]:
    if before.name != after.name:
        yield f"process {before.name} -> {after.name}"
    if before.transport != after.transport:
        yield f"transport {before.transport} -> {after.transport}"
    old = before.environment
    new = after.environment
    for name in sorted(old.keys() | new.keys()):  # no values are shown, since any value may be a secret
        if name not in old:
            yield f"env.{name} is set"
        elif name not in new:
            yield f"env.{name} is unset"
        elif old[name] != new[name]:
            yield f"env.{name} changes"


def _of_host(before: Process, after: Process, running: Topology, wanted: Topology) -> Iterator[str]:
    """Yield the differences in how a process is started on its host, and reached there."""
    if before.host != after.host:
        yield f"host {before.host} -> {after.host}"
    elif after.host:
        for name in ("address", "listen", "ports", "python", "folder"):
            old = getattr(running.hosts[before.host], name) or "default"
            new = getattr(wanted.hosts[after.host], name) or "default"
            if old != new:
                yield f"{name} of host {after.host} {old} -> {new}"


def _of_recording(before: Process, after: Process) -> Iterator[str]:
    """Yield a difference in recording. A process has a single recording, so all of its nodes are restarted."""
    old = _recording(before)
    new = _recording(after)
    if old != new:
        yield f"the recording of {after.name} {old} -> {new}"


def _recording(process: Process) -> str:
    """Return how a process is recorded: by the most detailed `record` among its nodes."""
    wanted = {instance.record for instance in process.instances}
    return next((record for record in ("full", "ring") if record in wanted), "off")


def _of_instance(before: Instance, after: Instance, secrets: Collection[str]) -> Iterator[str]:
    # A new field of `Instance` needs a text here. Otherwise a change of the field restarts no node.
    if before.kind != after.kind:
        yield f"kind {before.kind} -> {after.kind}"
    elif before.kind.startswith(".") and before.folder != after.folder:
        yield f"kind {before.kind} in {before.folder} -> {after.folder}"
    if _sort(before) != _sort(after):
        yield f"{_sort(before)} -> {_sort(after)}"
    yield from _of_sharding(before, after)
    for name in sorted(before.settings.keys() | after.settings.keys()):
        old = _setting(before, name)
        new = _setting(after, name)
        if old != new:
            yield f"settings.{name} {'changes' if name in secrets else _difference(old, new)}"
    for role in sorted(before.links.keys() | after.links.keys()):
        targets = [", ".join(each.links.get(role, ())) or "nobody" for each in (before, after)]
        if targets[0] != targets[1] and not _follows(role, before, after):
            yield f"links.{role} {_difference(*targets)}"
    if before.topics.subscriptions != after.topics.subscriptions:
        yield f"subscribe {_difference(_subscriptions(before), _subscriptions(after))}"
    if before.topics.keep != after.topics.keep:
        yield f"keep {_difference(str(before.topics.keep or 'nothing'), str(after.topics.keep or 'nothing'))}"
    if before.restart != after.restart:
        yield f"restart {_policy(before.restart)} -> {_policy(after.restart)}"
    if before.stop_timeout_ns != after.stop_timeout_ns:
        yield f"stop_timeout {' -> '.join(format_duration(each.stop_timeout_ns) for each in (before, after))}"
    if before.record != after.record:
        yield f"record {before.record} -> {after.record}"
    if before.mailbox != after.mailbox:
        yield f"mailbox {before.mailbox or 'default'} -> {after.mailbox or 'default'}"
    yield from _of_overflow(before, after)


def _sort(instance: Instance) -> str:
    version = instance.durable or instance.version
    return f"{'keyed' if instance.keyed else 'durable'} version {version}" if version else "plain"


def _of_sharding(before: Instance, after: Instance) -> Iterator[str]:
    old = before.sharding
    new = after.sharding
    if old and new:
        for name in ("copies", "shards", "active", "zone"):
            if getattr(old, name) != getattr(new, name):
                yield f"{name} {getattr(old, name) or 'none'} -> {getattr(new, name) or 'none'}"
        for name in ("repair_after", "hung_after", "erase_within"):
            spans_ns = getattr(old, f"{name}_ns"), getattr(new, f"{name}_ns")
            if spans_ns[0] != spans_ns[1]:
                yield f"{name} {' -> '.join(map(format_duration, spans_ns))}"
    elif (old or new) and before.keyed is not True and after.keyed is not True:
        yield f"copies {old.copies if old else 'none'} -> {new.copies if new else 'none'}"


def _of_overflow(before: Instance, after: Instance) -> Iterator[str]:
    """Yield the differences of `overflow`. A new replica is compared with the other replicas of its node."""
    old = set(before.targets)
    new = set(after.targets)
    known = {node_name(target): said for target, said in before.overflow.items()}
    for target in sorted((before.overflow.keys() | after.overflow.keys()) - (old - new)):
        had = before.overflow.get(target) if target in old else known.get(node_name(target))
        if had != after.overflow.get(target):
            yield f"overflow of {target} {had or 'default'} -> {after.overflow.get(target, 'default')}"


def _follows(role: str, before: Instance, after: Instance) -> bool:
    return all(role in (each.follows or ()) for each in (before, after))


def _followed(before: Instance, after: Instance) -> Iterator[str]:
    """Yield a text for each link of an instance that gets or loses targets, or has them in another order."""
    for role in sorted(before.links.keys() | after.links.keys()):
        old, new = (dict.fromkeys(each.links.get(role, ())) for each in (before, after))
        ends = {"gets": [each for each in new if each not in old], "loses": [each for each in old if each not in new]}
        if list(old) != list(new):
            said = " and ".join(f"{verb} {_short(', '.join(names))}" for verb, names in ends.items() if names)
            yield f"links.{role} {said or 'has another order'}"


def _subscriptions(instance: Instance) -> str:
    wanted = [(name, each) for name, interests in instance.topics.subscriptions.items() for each in interests]
    return ", ".join(f"{name}{each.topic and '.'}{each.topic} [{each.key}]" for name, each in wanted) or "nothing"


def _setting(instance: Instance, name: str) -> str:
    value: Any = instance.settings.get(name, msgspec.UNSET)
    return "default" if value is msgspec.UNSET else repr(value)


def _difference(old: str, new: str) -> str:
    """Return `old -> new`. Long values are shown from just before their first difference."""
    start = common_length(old, new) - VALUE_LENGTH_MAX // 4
    if max(len(old), len(new)) > VALUE_LENGTH_MAX and start > len("..."):
        old = f"...{old[start:]}"
        new = f"...{new[start:]}"
    return f"{_short(old)} -> {_short(new)}"


def _short(text: str) -> str:
    return shortened(text, VALUE_LENGTH_MAX)


def _policy(restart: Restart | None) -> str:
    if restart is None:
        return "default"
    policy: Supervision = restart.supervision()
    backoff = f"{format_duration(policy.backoff_min_ns)}..{format_duration(policy.backoff_max_ns)}"
    return f"{policy.when} {backoff} {policy.limit_count} in {format_duration(policy.limit_window_ns)}"
