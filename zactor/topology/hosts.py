"""The hosts of a topology: the computers that its file names, and the processes that run on each.

A node may name one host, or several hosts to which its replicas are assigned in turn. A process may name a host, too.
Otherwise actors run on the first host. All actors of a process share its host.
"""

from __future__ import annotations

import ipaddress
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from zactor.topology.diagnostics import Diagnostics, Position, join, word
from zactor.topology.model import Host, Instance, NodeSpec, Process, Topology
from zactor.topology.plugins.registry import did_you_mean
from zactor.topology.source import SourceTree
from zactor.topology.values import Values
from zactor.units import is_loopback
from zactor.values.secrets.urls import is_url, masked

HOST_KEYS = ("address", "listen", "ssh", "ports", "zone", "python", "folder")

PORTS_EACH = 2
"""Each process takes two ports: for small messages and for bulk."""

PORT_MAX = 65_535

ADDRESS_FORMS = "the address of a computer, such as 10.0.0.2, fd00::2 or b.example.org"

_LABEL = r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)"
_COMPUTER = re.compile(rf"(?=.{{1,253}}$){_LABEL}(?:\.{_LABEL})*")
_NUMBER = re.compile(r"[0-9]+|0[xX][0-9A-Fa-f]*")
_PORTS = re.compile(r"([0-9]{1,5})\.\.([0-9]{1,5})")


class HostReader:
    """Reads `hosts`, and the host names of nodes and processes."""

    def __init__(self, report: Diagnostics) -> None:
        self._report = report
        self._values = Values(report)
        self._names: Collection[str] = ()

    def hosts(self, tree: SourceTree) -> dict[str, Host]:
        """Return the hosts in the order of the file. A host with an error still counts as known."""
        hosts: dict[str, Host] = {}
        entries = self._values.mapping(tree, "hosts")
        self._names = list(entries)
        if tree.value == {}:
            self._report.add(tree.at, "hosts", "expected at least one host, found none")
        for name, entry in entries.items():
            self._values.name(name, tree, "hosts")
            hosts[name] = self._host(entry, join("hosts", name), tree, name)
        self._check_apart(hosts, tree)
        return hosts

    def _host(self, tree: SourceTree, path: str, owner: SourceTree, name: str) -> Host:
        entries = self._values.mapping(tree, path, HOST_KEYS, ["address"], owner.keys[name])
        texts = {
            key: self._values.string(entry, join(path, key)) or "" for key, entry in entries.items() if key != "ports"
        }
        address = texts.get("address", "")
        ssh = texts.get("ssh", "")
        if address and (wrong := _wrong_address(address)):
            self._report.add(entries["address"].at, join(path, "address"), wrong)
        if (listen := texts.get("listen", "")) and (wrong := _wrong_listen(listen, address)):
            self._report.add(entries["listen"].at, join(path, "listen"), wrong)
        if ssh[:1] == "-" or not ssh.isprintable() or " " in ssh:  # it becomes an argument of a command
            text = f"expected a destination for ssh, such as me@b, found {word(ssh)}"
            self._report.add(entries["ssh"].at, join(path, "ssh"), text)
        if is_url(folder := texts.get("folder", "")):
            text = f"expected a folder on that host, found the URL {word(masked(folder))}"
            self._report.add(entries["folder"].at, join(path, "folder"), text)
        ports = self._ports(entries["ports"], join(path, "ports")) if "ports" in entries else None
        return Host(**{"address": "", **texts}, ports=ports)

    def _ports(self, tree: SourceTree, path: str) -> tuple[int, int] | None:
        matched = _PORTS.fullmatch(str(tree.value))
        if matched is None or not 1 <= int(matched[1]) <= int(matched[2]) <= PORT_MAX:
            text = f"expected a range of ports from 1 to {PORT_MAX} such as 5000..5099, found {word(tree.value)}"
            self._report.add(tree.at, path, text)
            return None
        return int(matched[1]), int(matched[2])

    def _check_apart(self, hosts: dict[str, Host], tree: SourceTree) -> None:
        """Report hosts that are the same computer, use each other's ports, or cannot reach each other."""
        known = {name: _plain(host.address) for name, host in hosts.items() if host.address}
        is_spread = not all(map(is_loopback, known.values()))
        before: list[str] = []
        for name, address in known.items():
            wrong: dict[str, str] = {}
            if is_spread and is_loopback(address):
                wrong["address"] = f"{address} is a loopback address: other hosts cannot connect to it"
            for other in before:
                if address != known[other]:
                    continue
                if hosts[name].folder == hosts[other].folder:
                    wrong["address"] = (
                        f"this host is the same as host {word(other)}; give it an address or a folder of its own"
                    )
                elif _overlap(hosts[name].ports, hosts[other].ports):
                    wrong["ports"] = f"host {word(other)} has the same address, and some of these ports"
            for key, text in wrong.items():
                self._report.add(tree.place(name, key), join("hosts", name, key), text)
            before.append(name)

    # --- the hosts of nodes and processes
    def of_node(self, entries: Mapping[str, SourceTree], path: str, *, is_one: bool) -> tuple[str, ...]:
        """Read `host` or `hosts` of a node; () if neither is written. `is_one`: the node has no replicas."""
        if "hosts" not in entries:
            return self.of_process(entries, path)
        tree = entries["hosts"]
        path = join(path, "hosts")
        if "host" in entries:
            self._report.add(tree.at, path, "write host: or hosts:, not both")
        names = self._values.strings(tree, path)
        if tree.value == []:
            self._report.add(tree.at, path, "expected at least one host, found none")
        for index, name in enumerate(names):
            self._check(name, tree.place(index), join(path, index))
        if is_one and len(names) > 1:
            text = f"expected one host, since this is one actor, found {len(names)}"
            self._report.add(
                tree.at,
                path,
                text,
                "; several hosts are for a node with `replicas`, which are spread over them in turn",
            )
        return names

    def of_process(self, entries: Mapping[str, SourceTree], path: str) -> tuple[str, ...]:
        """Read `host` of a process, as a tuple of one name; () if it is not written."""
        if "host" not in entries:
            return ()
        name = self._values.string(entries["host"], join(path, "host"), "the name of a host")
        if name is None:
            return ()
        self._check(name, entries["host"].at, join(path, "host"))
        return (name,)

    def _check(self, name: str, at: Position, path: str) -> None:
        if name and name not in self._names:
            listed = f" The hosts are: {', '.join(self._names)}." if self._names else " Write it under hosts."
            self._report.add(at, path, f"there is no host {word(name)}.", did_you_mean(name, self._names) or listed)


def zone_of(name: str, host: Host) -> str:
    """Return the zone of a host. A host without a zone is a zone by itself, with the host's name."""
    return host.zone or name


def at_place(topology: Topology, place: str) -> list[Process]:
    """Return the processes on a host or in a zone, by a name such as `host:b` or `zone:rack-2`."""
    what, _, name = place.partition(":")
    in_zone = [each for each, host in topology.hosts.items() if zone_of(each, host) == name]
    hosts = topology.hosts.keys() & [name] if what == "host" else in_zone
    return [process for process in topology.processes if process.host in hosts]


def off_hosts(topology: Topology) -> Topology:
    """Return the same topology without hosts, to run on this computer."""
    processes = tuple(
        msgspec.structs.replace(each, host="", transport=topology.transport) for each in topology.processes
    )
    return msgspec.structs.replace(topology, hosts={}, processes=processes) if topology.hosts else topology


def on_hosts(
    processes: Iterable[Process], hosts: Mapping[str, Host], nodes: Mapping[str, NodeSpec], said: Mapping[str, str]
) -> tuple[Process, ...]:
    """Assign each process to its host, where it listens by TCP. `said` has the `host` written for each process.

    Settings of the type `Zone` that are not written become the zone of the host.
    """
    if not hosts:
        return tuple(processes)

    def on_host(process: Process) -> Process:
        host = next(iter(_wanted(process, nodes, said).values()), next(iter(hosts)))
        zone = zone_of(host, hosts[host])
        instances = tuple(in_zone(instance, zone, nodes) for instance in process.instances)
        return msgspec.structs.replace(process, host=host, transport="tcp", instances=instances)

    return tuple(map(on_host, processes))


def _wanted(process: Process, nodes: Mapping[str, NodeSpec], said: Mapping[str, str]) -> dict[str, str]:
    """Return the host that each instance of a process asks for, by its name. The key "" is the process itself."""
    wanted = {"": said.get(process.name, "")}
    for instance in process.instances:
        names = nodes[instance.node].hosts
        index = int(instance.name.partition("/")[2] or 0)
        wanted[instance.name] = names[index % len(names)] if names else ""
    return {name: host for name, host in wanted.items() if host}


def in_zone(instance: Instance, zone: str, nodes: Mapping[str, NodeSpec]) -> Instance:
    """Return an instance with `zone` in its sharding, and in its settings of the type `Zone` that are not written."""
    if instance.sharding:
        instance = msgspec.structs.replace(instance, sharding=msgspec.structs.replace(instance.sharding, zone=zone))
    zoned = nodes[instance.node].zoned if instance.node in nodes else ()  # a process's clock is no node
    missing = [name for name in zoned if name not in instance.settings]
    if not missing:
        return instance
    return msgspec.structs.replace(instance, settings=instance.settings | dict.fromkeys(missing, zone))


def check_hosts(
    processes: Sequence[Process],
    hosts: Mapping[str, Host],
    nodes: Mapping[str, NodeSpec],
    said: Mapping[str, str],
    tree: SourceTree,
    report: Diagnostics,
) -> None:
    """Report processes that would be on several hosts, or by ipc, and hosts with too few ports for their processes."""
    for process in processes:
        path = ("processes", process.name)
        wanted = _wanted(process, nodes, said)
        other = next((name for name in wanted if wanted[name] != process.host), None)
        if other is not None:
            first = next(iter(wanted)) or "it"
            text = (
                f"a process runs on one host, but {first} is assigned to {process.host}, and {other} to {wanted[other]}"
            )
            report.add(tree.place(*path, "nodes"), join(*path, "nodes"), text)
        transport = tree.follow(*path, "transport")
        if transport is not None and transport.value == "ipc":
            report.add(transport.at, join(*path, "transport"), "ipc does not work between hosts; leave it out")
    counts = Counter(process.host for process in processes)
    for name, host in hosts.items():
        available = host.ports[1] - host.ports[0] + 1 if host.ports else PORT_MAX
        needed = PORTS_EACH * counts[name]
        if needed > available:
            text = (
                f"{counts[name]} processes on this host need {needed} ports ({PORTS_EACH} each), but the range "
                f"has only {available}"
            )
            report.add(tree.place("hosts", name, "ports"), join("hosts", name, "ports"), text)


def _overlap(ports: tuple[int, int] | None, others: tuple[int, int] | None) -> bool:
    return ports is not None and others is not None and ports[0] <= others[1] and others[0] <= ports[1]


# --- addresses
def _plain(address: str) -> str:
    """Normalize an address, so that equal addresses compare equal."""
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address.lower()


def _wrong_listen(text: str, address: str) -> str:
    """Return why a host that is reached at `address` cannot listen at this address, or ""."""
    if _wrong_address(text) or (is_loopback(text) and not is_loopback(address)):
        return f"expected the address that `ip address` shows on this host, such as 10.0.0.2, found {word(text)}"
    return ""


def _wrong_address(text: str) -> str:
    """Return why other computers cannot reach this address, or ""."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        # A name that ends in a number is taken for an address by some and refused by others (WHATWG URL, 3.5).
        is_name = _COMPUTER.fullmatch(text) is not None and _NUMBER.fullmatch(text.rpartition(".")[2]) is None
        return "" if is_name else f"expected {ADDRESS_FORMS}, found {word(text)}"
    if address.is_unspecified:
        return f"{word(text)} is a wildcard address, to which other hosts cannot connect; expected {ADDRESS_FORMS}"
    if address.is_multicast or text == "255.255.255.255":
        return f"{word(text)} is a multicast or broadcast address; expected {ADDRESS_FORMS}"
    if address.version == 6 and address.is_link_local:
        return (
            f"{word(text)} is a link-local address, which means something else on each computer; expected "
            f"{ADDRESS_FORMS}"
        )
    return ""
