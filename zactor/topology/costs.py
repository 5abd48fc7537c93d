"""The warnings of `zactor check`: losses that would stop a node, and settings that have no effect.

A kind says how many of its actors must run (`Actor.needs`). A host or a zone gets a warning if too few actors are left
without it. A topology with one host has no choice, so it gets no such warning. A node with copies also gets a line
about the loss of processes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from zactor.actor import Need
from zactor.topology.hosts import zone_of
from zactor.topology.model import Host, Topology
from zactor.values.texts.phrases import plural


def costs(topology: Topology) -> list[str]:
    """Return a warning for each loss that would stop a node: of a host, of a zone, or of processes with copies."""
    copied = [f"{name}: {line}" for name in topology.nodes for line in _of_copies(topology, name)]
    if len(topology.hosts) < 2:
        return copied
    hosts = {each.name: process.host for process in topology.processes for each in process.instances}
    needs = [(name, need) for name, need in needs_of(topology) if not topology.nodes[name].sharding]
    return [*(f"{name}: {line}" for name, need in needs for line in _lost(need, hosts, topology.hosts)), *copied]


def differences(topology: Topology) -> Iterator[str]:
    """Yield warnings: a keyed node has a hook that is never called, or a blocking handler makes another copy lead."""
    for name, node in topology.nodes.items():
        for hook in node.idle_hooks or ():
            yield f"{name}: it is keyed, so its {hook} is never called; log an event or count a metric in the handler"
        if node.sharding and node.sharding.copies > 1:
            yield (
                f"{name}: with {node.sharding.copies} copies, another copy takes over when a handler blocks for "
                "longer than hung_after; if the same message blocks again, it is parked"
            )


def without_effect(topology: Topology) -> Iterator[str]:
    """Yield a warning for each setting that has no effect, and for each limit to which no link leads."""
    linked = {name for node in topology.nodes.values() for name in node.linked_nodes}
    for name, node in topology.nodes.items():
        yield from (f"warning: {name}: {line}" for line in node.idle_settings or ())
        if node.kind == "entities.limit" and name not in linked:
            yield f"warning: {name}: no link leads to this limit, so it has no effect"


def _of_copies(topology: Topology, name: str) -> Iterator[str]:
    """Yield the losses that would stop a node with copies, or one of its shards."""
    sharding = topology.nodes[name].sharding
    if not sharding or sharding.copies == 1:
        return
    copies = sharding.copies
    fatal = (sharding.copies + 1) // 2  # the fewest losses that leave no majority
    stops = "stops some of its shards" if topology.nodes[name].keyed else "stops it"
    if fatal == 1:
        yield f"2 copies need each other: the loss of one process {stops}; write `copies: 3`"
        return
    yield f"{copies} copies: the loss of {fatal} of its processes {stops}"
    if len(topology.hosts) < 2:
        return
    on_host = Counter(each.host for each in topology.processes for one in each.instances if one.node == name)
    zones = {host: zone_of(host, topology.hosts[host]) for host in on_host}
    in_zone = Counter(zone for host, zone in zones.items() for _ in range(on_host[host]))
    # The copies of a shard are spread over the zones as evenly as their processes allow.
    most = next(most for most in range(1, copies + 1) if sum(min(each, most) for each in in_zone.values()) >= copies)
    for zone, count in in_zone.items():
        hosts = [host for host in on_host if zones[host] == zone and min(on_host[host], most) >= fatal]
        places = {f"on {host}": on_host[host] for host in hosts}
        if not places and len(in_zone) > 1:  # no single host is fatal, but the zone may be
            places = {f"in {zone}": count}
        for place, held in places.items():
            if min(held, most) >= fatal:
                yield f"up to {min(held, most)} of {copies} copies are {place}: its loss {stops}"


def needs_of(topology: Topology) -> Iterator[tuple[str, Need]]:
    """Yield each distinct `Need` of a topology, with the name of the first node that has it."""
    seen: set[frozenset[str]] = set()
    for name, node in topology.nodes.items():
        for need in node.needs:
            if frozenset(need.actors) not in seen:
                seen.add(frozenset(need.actors))
                yield name, need


def _lost(need: Need, places: Mapping[str, str], hosts: Mapping[str, Host]) -> Iterator[str]:
    """Yield a warning for each host whose loss leaves too few actors, and for each such zone without such a host."""
    zones: dict[str, list[str]] = {}
    for name, host in hosts.items():
        zones.setdefault(zone_of(name, host), []).append(name)
    for zone, names in zones.items():
        lines = [line for name in names if (line := _line(need, places, [name], f"on {name}"))]
        yield from lines
        if not lines and len(zones) > 1 and (line := _line(need, places, names, f"in {zone}")):
            yield line


def _line(need: Need, places: Mapping[str, str], hosts: Sequence[str], where: str) -> str:
    """Return the warning for the loss of these hosts, or "". A single actor gets no warning: it must run somewhere."""
    count = len(need.actors)
    lost = sum(places[name] in hosts for name in need.actors)
    if count == 1 or not lost or count - lost >= need.least:
        return ""
    return f"{lost} of {count} {need.who} {plural(lost, 'is', 'are')} {where}: its loss {need.otherwise}"
