"""Warnings about placement: hosts and zones with more actors of a node than the node can lose.

Kinds say how many actors they need (`Actor.needs`). A topology with one host has no choice, so it gets no warnings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from zactor.actor import Need
from zactor.topology.hosts import zone_of
from zactor.topology.model import Host, Topology


def costs(topology: Topology) -> list[str]:
    """Return a warning for each host and zone whose loss would stop a node."""
    if len(topology.hosts) < 2:
        return []
    hosts = {each.name: process.host for process in topology.processes for each in process.instances}
    return [f"{name}: {line}" for name, need in needs_of(topology) for line in _lost(need, hosts, topology.hosts)]


def needs_of(topology: Topology) -> Iterator[tuple[str, Need]]:
    """Yield each group of actors of which some must run, with the first node that needs it."""
    seen: set[frozenset[str]] = set()
    for name, node in topology.nodes.items():
        for need in node.needs:
            if frozenset(need.actors) not in seen:
                seen.add(frozenset(need.actors))
                yield name, need


def _lost(need: Need, places: Mapping[str, str], hosts: Mapping[str, Host]) -> Iterator[str]:
    """Yield a warning for each host without which too few actors are left, and for each zone whose hosts have none."""
    zones: dict[str, list[str]] = {}
    for name, host in hosts.items():
        zones.setdefault(zone_of(name, host), []).append(name)
    for zone, names in zones.items():
        lines = [line for name in names if (line := _line(need, places, [name], f"on {name}"))]
        yield from lines
        if not lines and len(zones) > 1 and (line := _line(need, places, names, f"in {zone}")):
            yield line


def _line(need: Need, places: Mapping[str, str], hosts: Sequence[str], where: str) -> str:
    """Return the warning for the loss of these hosts, or "". A single actor gets none: it has to be on some host."""
    count, lost = len(need.actors), sum(places[name] in hosts for name in need.actors)
    if count == 1 or not lost or count - lost >= need.least:
        return ""
    return f"{lost} of {count} {need.who} {'is' if lost == 1 else 'are'} {where}: its loss {need.otherwise}"
