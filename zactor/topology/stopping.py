"""The order in which processes stop, and the time that this may take.

A node that works off its mail may still send. So a process stops only after the processes that link or publish to it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from zactor.kernel.actors.stopping import waves
from zactor.topology.model import Instance, Process

ENDING_S = 2.5
"""Seconds for a process to end after the `stop_timeout` of its nodes: for its goodbyes, files and exit functions."""


def waves_of(processes: Iterable[Process]) -> list[list[Process]]:
    """Group processes into waves that stop one after the other, senders before their receivers."""
    known = {process.name: process for process in processes}
    homes = _homes((each, name) for name, process in known.items() for each in process.instances)
    receivers = {name: _among(process.instances, homes) - {name} for name, process in known.items()}
    return [[known[name] for name in wave] for wave in waves(receivers)]


def stop_seconds(processes: Iterable[Process]) -> float:
    """Return the longest time that an orderly stop of these processes can take, before the last process is killed."""
    return sum(max(map(_seconds, wave), default=0.0) for wave in waves_of(processes))


def _seconds(process: Process) -> float:
    """Return the longest stop of one process, whose nodes stop in waves, too."""
    known = {each.name: each for each in process.instances}
    names = _homes((each, name) for name, each in known.items())
    receivers = {name: _among([each], names) for name, each in known.items()}
    timeouts_ns = (max((known[name].stop_timeout_ns for name in wave), default=0) for wave in waves(receivers))
    return ENDING_S + sum(timeouts_ns) / 1e9


def _homes(instances: Iterable[tuple[Instance, str]]) -> dict[str, set[str]]:
    """Map each target that a link may name, an instance or a sharded node, to where its instances run."""
    homes: dict[str, set[str]] = {}
    for instance, home in instances:
        for name in (instance.name, instance.node) if instance.sharding else (instance.name,):
            homes.setdefault(name, set()).add(home)
    return homes


def _among(senders: Iterable[Instance], homes: Mapping[str, set[str]]) -> set[str]:
    """Return where the receivers of these instances run. `homes` has those places by the name of each receiver."""
    return {home for each in senders for name in _receivers(each) for home in homes.get(name, ())}


def _receivers(instance: Instance) -> Iterator[str]:
    for targets in instance.links.values():
        yield from targets
    yield from instance.topics.subscribers
    if instance.sharding:  # its processes need each other
        yield instance.node


def change_seconds(processes: Sequence[Process]) -> float:
    """Return the seconds that the stops and the handovers of a restart of these processes may take."""
    # One process after the other hands over its shards and takes them back. Each handover waits for running steps.
    copied = [each for each in processes if any(one.sharding and one.sharding.copies > 1 for one in each.instances)]
    return stop_seconds(processes) + sum(2 * each.stop_timeout_ns / 1e9 for each in copied)
