"""The differences between a topology that runs and one that is wanted, node by node, in words for people.

A node that already runs as wanted has no change. Processes are compared by name. A process in both topologies keeps its
number, and no number is used twice in a run, since the ids of messages contain it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Literal

import msgspec

from zactor import registry
from zactor.debug.code import secret_settings
from zactor.errors import UserError
from zactor.message import CLIENT_NUMBER
from zactor.supervision import Supervision
from zactor.topology.model import Instance, Process, Restart, Topology
from zactor.units import format_duration

VALUE_LENGTH_MAX = 60
"""Most characters of a value in the text of a change."""


class Change(msgspec.Struct, frozen=True):
    """A change to a node: it is started (`+`), stopped (`-`) or restarted (`~`). `text` says why."""

    sign: Literal["+", "-", "~"]
    node: str
    text: str = ""

    def __str__(self) -> str:
        return f"{self.sign} {self.node}" + (f": {self.text}" if self.text else "")


def differences(running: Topology, wanted: Topology, idle: Mapping[str, str]) -> list[Change]:
    """Return the changes from one topology to another. `idle` nodes should run but do not: they are started."""
    before, after = _placed(running), _placed(wanted)
    changes = [Change("-", name) for name in before if name not in after]
    reloaded = {  # only a new process has new code
        process.name: [f"its process loads the new code of {name}"]
        for name, (process, instance) in after.items()
        if name in before and before[name][1].durable != instance.durable
    }
    for name, (process, instance) in after.items():
        if name not in before:
            changes.append(new(process, name))
            continue
        texts = [*_of_process(before[name][0], process), *_of_host(before[name][0], process, running, wanted)]
        texts += _of_instance(before[name][1], instance)
        texts = texts or [*_of_recording(before[name][0], process)] or reloaded.get(process.name, [])
        if running.peer_timeout_ns != wanted.peer_timeout_ns:
            ends = (format_duration(each.peer_timeout_ns) for each in (running, wanted))
            texts.append(f"peer_timeout {' -> '.join(ends)}")
        changes += [Change("~", name, text) for text in texts]
        if not texts and name in idle:
            changes.append(Change("+", name, idle[name]))
    return changes


def check_moves(running: Topology, wanted: Topology, keeping: Collection[str]) -> None:
    """Raise `UserError` for nodes that would move to another host and lose their state: `keeping` have state.

    If a node gets replicas, its first replica inherits the state.
    """
    if bool(running.hosts) != bool(wanted.hosts):
        raise UserError(f"{running.name} runs {'on' if running.hosts else 'without'} hosts; bring it down first")
    before, after = _placed(running), _placed(wanted)
    moves = {
        name: f"{name} ({before[name][0].host} -> {process.host})"
        for after_name, (process, _) in after.items()
        for name in (after_name, after_name.removesuffix("/0"))
        if name in before and name in keeping and _is_elsewhere(before[name][0], process, running, wanted)
    }
    if moves:
        raise UserError(
            f"what a node keeps does not move with it: {', '.join(moves.values())}; leave it where it is, or bring "
            f"{running.name} down and move its state folder first"
        )


def _is_elsewhere(before: Process, after: Process, running: Topology, wanted: Topology) -> bool:
    """Return whether a process would find another state folder. A host may get another name, or another address."""
    if not after.host:
        return False
    old, new = running.hosts[before.host], wanted.hosts[after.host]
    return old.folder != new.folder or (before.host != after.host and old.address != new.address)


def new(process: Process, node: str) -> Change:
    """Return the start of a new node, with its host if it has one."""
    return Change("+", node, f"on {process.host}" if process.host else "")


def renumbered(topology: Topology, numbers: Mapping[str, int]) -> Topology:
    """Give the topology's processes their present numbers, and new processes unused ones. Raises `UserError`."""
    used = set(numbers.values())
    free = (number for number in range(1, CLIENT_NUMBER) if number not in used)
    processes = []
    for process in topology.processes:
        number = numbers.get(process.name) or next(free, None)
        if number is None:
            raise UserError(f"this run has had {len(used)} processes, and has no number for more: bring it down and up")
        processes.append(msgspec.structs.replace(process, number=number))
    return msgspec.structs.replace(topology, processes=tuple(processes))


def _placed(topology: Topology) -> dict[str, tuple[Process, Instance]]:
    return {instance.name: (process, instance) for process in topology.processes for instance in process.instances}


def _of_process(before: Process, after: Process) -> Iterator[str]:
    if before.name != after.name:
        yield f"process {before.name} -> {after.name}"
    if before.transport != after.transport:
        yield f"transport {before.transport} -> {after.transport}"


def _of_host(before: Process, after: Process, running: Topology, wanted: Topology) -> Iterator[str]:
    """Yield the differences in how a process is started on its host, and reached there."""
    if before.host != after.host:
        yield f"host {before.host} -> {after.host}"
    elif after.host:
        old, new = running.hosts[before.host], wanted.hosts[after.host]
        for name in ("address", "ports", "python", "folder"):
            ends = [getattr(host, name) or "default" for host in (old, new)]
            if ends[0] != ends[1]:
                yield f"{name} of host {after.host} {ends[0]} -> {ends[1]}"


def _of_recording(before: Process, after: Process) -> Iterator[str]:
    """Yield a difference in recording. A process has a single recording, so all of its nodes are restarted."""
    old, new = _recording(before), _recording(after)
    if old != new:
        yield f"the recording of {after.name} {old} -> {new}"


def _recording(process: Process) -> str:
    """Return how a process is recorded: as the node with the largest wish."""
    wanted = {instance.record for instance in process.instances}
    return next((record for record in ("full", "ring") if record in wanted), "off")


def _of_instance(before: Instance, after: Instance) -> Iterator[str]:
    if before.kind != after.kind:
        yield f"kind {before.kind} -> {after.kind}"
    elif before.kind.startswith(".") and before.folder != after.folder:
        yield f"kind {before.kind} in {before.folder} -> {after.folder}"
    if before.durable != after.durable:
        yield " -> ".join(f"durable version {each.durable}" if each.durable else "plain" for each in (before, after))
    for name in sorted(before.settings.keys() | after.settings.keys()):
        old, new = _setting(before, name), _setting(after, name)
        if old != new:
            yield f"settings.{name} {'changes' if _is_secret(name, before, after) else _difference(old, new)}"
    for role in sorted(before.links.keys() | after.links.keys()):
        targets = [", ".join(each.links.get(role, ())) or "nobody" for each in (before, after)]
        if targets[0] != targets[1]:
            yield f"links.{role} {_difference(*targets)}"
    if before.topics.subscriptions != after.topics.subscriptions:
        yield f"subscribe {_difference(_subscriptions(before), _subscriptions(after))}"
    if before.topics.keep != after.topics.keep:
        yield f"keep {_difference(str(before.topics.keep or 'nothing'), str(after.topics.keep or 'nothing'))}"
    if before.restart != after.restart:
        yield f"restart {_policy(before.restart)} -> {_policy(after.restart)}"
    if before.record != after.record:
        yield f"record {before.record} -> {after.record}"
    if before.mailbox != after.mailbox:
        yield f"mailbox {before.mailbox or 'default'} -> {after.mailbox or 'default'}"
    for target in sorted(before.overflow.keys() | after.overflow.keys()):
        ends = [each.overflow.get(target, "default") for each in (before, after)]
        if ends[0] != ends[1]:
            yield f"overflow of {target} {' -> '.join(ends)}"


def _subscriptions(instance: Instance) -> str:
    wanted = [(name, each) for name, interests in instance.topics.subscriptions.items() for each in interests]
    return ", ".join(f"{name}{each.topic and '.'}{each.topic} [{each.key}]" for name, each in wanted) or "nothing"


def _is_secret(setting: str, *instances: Instance) -> bool:
    """Return whether a setting's values must stay out of the log. They do if the file of its kind cannot be read."""
    kinds = []
    for each in instances:
        with contextlib.suppress(UserError):
            kinds.append(registry.find(each.kind, Path(each.folder)))
    return setting in secret_settings(kinds) if kinds else any(registry.is_file(each.kind) for each in instances)


def _setting(instance: Instance, name: str) -> str:
    value: Any = instance.settings.get(name, msgspec.UNSET)
    return "default" if value is msgspec.UNSET else repr(value)


def _difference(old: str, new: str) -> str:
    """Return `old -> new`. Long values are shown from just before the place where they begin to differ."""
    start = len(os.path.commonprefix([old, new])) - VALUE_LENGTH_MAX // 4  # noqa: RUF071 - these are no paths
    if max(len(old), len(new)) > VALUE_LENGTH_MAX and start > len("..."):
        old, new = f"...{old[start:]}", f"...{new[start:]}"
    return f"{_short(old)} -> {_short(new)}"


def _short(text: str) -> str:
    return text if len(text) <= VALUE_LENGTH_MAX else text[: VALUE_LENGTH_MAX - 3] + "..."


def _policy(restart: Restart | None) -> str:
    if restart is None:
        return "default"
    policy: Supervision = restart.supervision()
    backoff = f"{format_duration(policy.backoff_min_ns)}..{format_duration(policy.backoff_max_ns)}"
    return f"{policy.when} {backoff} {policy.limit_count} in {format_duration(policy.limit_window_ns)}"
