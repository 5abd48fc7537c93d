"""The hosts of a topology: what may be written of them, and who runs where."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor import Node
from zactor import Topology as Made
from zactor.topology import build, graph, read
from zactor.topology.diagnostics import TopologyError
from zactor.topology.hosts import HOST_KEYS
from zactor.topology.model import Host, Topology
from zactor.topology.placement import with_replicas

HOSTS = """\
hosts:
  a: {address: 10.0.0.1}
  b: {ssh: me@b, address: 10.0.0.2, ports: 5000..5099, zone: rack-2, python: /opt/bin/python, folder: /var/zactor}
"""
NODES = """\
nodes:
  store: {kind: files.server, replicas: 3, hosts: [a, b, b]}
  greeter: {kind: hello.greeter, host: b}
  caller: {kind: hello.caller, links: {greeter: greeter}}
"""


def load(folder: Path, text: str, *, inline: bool = False) -> Topology:
    (folder / "t.yaml").write_text(f"name: t\n{text}")
    return read.load(Path("t.yaml"), inline=inline)


def refusal(folder: Path, text: str) -> list[str]:
    with pytest.raises(TopologyError) as raised:
        load(folder, text)
    return [str(diagnostic).splitlines()[0] for diagnostic in raised.value.diagnostics]


def placed(topology: Topology) -> dict[str, str]:
    return {process.name: process.host for process in topology.processes}


def test_replicas_lie_on_their_hosts_in_turn_and_who_says_nothing_is_on_the_first(folder: Path) -> None:
    topology = load(folder, HOSTS + NODES)

    assert placed(topology) == {"store/0": "a", "store/1": "b", "store/2": "b", "greeter": "b", "caller": "a"}
    assert {process.transport for process in topology.processes} == {"tcp"}
    assert topology.hosts == {
        "a": Host("10.0.0.1"),
        "b": Host("10.0.0.2", "me@b", (5000, 5099), "rack-2", "/opt/bin/python", "/var/zactor"),
    }


def test_further_replicas_go_on_with_the_turn(folder: Path) -> None:
    more = with_replicas(load(folder, HOSTS + NODES), {"store": 5})

    assert [placed(more)[f"store/{index}"] for index in range(5)] == ["a", "b", "b", "a", "b"]
    assert [process.instances[0].settings for process in more.processes if process.name == "store/4"] == [
        {"zone": "rack-2"}
    ]


def test_all_that_share_a_process_share_its_host(folder: Path) -> None:
    by_a_node = load(folder, HOSTS + NODES + "processes: {pair: {nodes: [caller, greeter]}}")
    by_itself = load(folder, HOSTS + NODES + "processes: {one: {nodes: [caller], host: b}}")

    assert placed(by_a_node)["pair"] == "b"
    assert placed(by_itself)["one"] == "b"


def test_inline_knows_no_hosts(folder: Path) -> None:
    topology = load(folder, HOSTS + NODES, inline=True)

    assert topology.hosts == {}
    assert [(process.host, process.transport) for process in topology.processes] == [("", "ipc")]


def test_a_setting_that_is_a_zone_is_that_of_the_host_unless_it_is_written(folder: Path) -> None:
    nodes = "nodes:\n  s: {kind: files.server, replicas: 2, hosts: [a, b]}\n"
    nodes += "  own: {kind: files.server, host: b, settings: {zone: mine}}\n  g: {kind: hello.greeter}\n"
    processes = load(folder, HOSTS + nodes).processes

    assert [process.instances[0].settings for process in processes] == [
        {"zone": "a"},
        {"zone": "rack-2"},
        {"zone": "mine"},
        {},
    ]
    without = load(folder, "nodes: {s: {kind: files.server}}")
    assert without.processes[0].instances[0].settings == {}


def test_hosts_may_stand_in_another_file_and_have_variables(folder: Path) -> None:
    (folder / "hosts.yaml").write_text(HOSTS.replace("10.0.0.2", "'${b}'"))
    topology = load(folder, "include: hosts.yaml\nvars: {b: 'fd00::2'}\nhosts: {a: {zone: rack-1}}\n" + NODES)

    assert [(host.address, host.zone) for host in topology.hosts.values()] == [
        ("10.0.0.1", "rack-1"),
        ("fd00::2", "rack-2"),
    ]


def test_a_topology_made_in_python_has_hosts_too(folder: Path) -> None:
    nodes = {
        "store": Node("files.server", replicas=3, hosts=("a", "b", "b")),
        "greeter": Node("hello.greeter", host="b"),
        "caller": Node("hello.caller", links={"greeter": "greeter"}),
    }
    hosts = {
        "a": {"address": "10.0.0.1"},
        "b": {"ssh": "me@b", "address": "10.0.0.2", "ports": "5000..5099", "zone": "rack-2"}
        | {"python": "/opt/bin/python", "folder": "/var/zactor"},
    }

    made, read_ = build.load(Made(name="t", hosts=hosts, nodes=nodes)), load(folder, HOSTS + NODES)

    assert (made.hosts, made.processes) == (read_.hosts, read_.processes)


def test_a_graph_says_where_nodes_run(folder: Path) -> None:
    topology = load(folder, HOSTS + NODES)

    assert graph.as_text(topology).splitlines()[0] == "store x3  files.server on a, b"
    assert "hello.greeter on b" in graph.as_mermaid(topology)
    assert "hello.greeter on b" in graph.as_svg(topology)


@pytest.mark.parametrize("address", ["10.0.0.1", "fd00::2", "b", "b.example.org", "B-2.my_lan", "127.0.0.1"])
def test_an_address_is_of_ipv4_of_ipv6_or_a_name(folder: Path, address: str) -> None:
    assert (
        load(folder, f"hosts: {{a: {{address: '{address}'}}}}\n{NODES.replace('b', 'a')}").hosts["a"].address == address
    )


FORMS = "expected the address of a computer, such as 10.0.0.2, fd00::2 or b.example.org"


@pytest.mark.parametrize(
    ("address", "says"),
    [
        ("0.0.0.0", f"'0.0.0.0' is a wildcard address, to which other hosts cannot connect; {FORMS}"),
        ("::", f"'::' is a wildcard address, to which other hosts cannot connect; {FORMS}"),
        ("224.0.1.129", f"'224.0.1.129' is a multicast or broadcast address; {FORMS}"),
        ("255.255.255.255", f"'255.255.255.255' is a multicast or broadcast address; {FORMS}"),
        ("fe80::1", f"'fe80::1' is a link-local address, which means something else on each computer; {FORMS}"),
        ("*", f"{FORMS}, found '*'"),
        ("0", f"{FORMS}, found '0'"),
        ("0x0", f"{FORMS}, found '0x0'"),
        ("10.0.0.300", f"{FORMS}, found '10.0.0.300'"),
        ("10.0.0.1:5000", f"{FORMS}, found '10.0.0.1:5000'"),
        ("[fd00::2]", f"{FORMS}, found '[fd00::2]'"),
        ("tcp://b", f"{FORMS}, found 'tcp://b'"),
        ("a b", f"{FORMS}, found 'a b'"),
        ("-b", f"{FORMS}, found '-b'"),
        ("", "expected a string, found ''"),
    ],
)
def test_what_is_no_address_of_one_computer_is_refused(folder: Path, address: str, says: str) -> None:
    text = f"hosts: {{a: {{address: '{address}'}}}}\nnodes: {{g: {{kind: hello.greeter}}}}"

    assert refusal(folder, text) == [f"t.yaml:2:22: hosts.a.address: {says}"]


@pytest.mark.parametrize("listen", ["0.0.0.0", "127.0.0.1", "10.0.0.5:5000"])
def test_a_host_listens_at_one_address_to_which_nat_can_lead(folder: Path, listen: str) -> None:
    text = f"hosts: {{a: {{listen: '{listen}', address: 203.0.113.7}}}}\nnodes: {{g: {{kind: hello.greeter}}}}"
    expected = "expected the address that `ip address` shows on this host, such as 10.0.0.2"

    assert refusal(folder, text) == [f"t.yaml:2:21: hosts.a.listen: {expected}, found '{listen}'"]
    assert load(folder, text.replace(listen, "172.31.0.5")).hosts["a"].listen == "172.31.0.5"


@pytest.mark.parametrize(
    ("entry", "says"),
    [
        ("{}", "t.yaml:4:3: hosts.b.address: missing: this key is required"),
        ("b", "t.yaml:4:6: hosts.b: expected a mapping, found 'b'"),
        (
            "{address: 10.0.0.1}",
            (
                "t.yaml:4:16: hosts.b.address: this host is the same as host 'a'; give it an address or a folder of "
                "its own"
            ),
        ),
        (
            "{address: localhost}",
            ("t.yaml:4:16: hosts.b.address: localhost is a loopback address: other hosts cannot connect to it"),
        ),
        (
            "{address: 10.0.0.1, folder: x, ports: 4000..5000}",
            "t.yaml:4:44: hosts.b.ports: host 'a' has the same address, and some of these ports",
        ),
        (
            "{address: b, ports: 5000}",
            "t.yaml:4:26: hosts.b.ports: expected a range of ports from 1 to 65535 such as 5000..5099, found 5000",
        ),
        (
            "{address: b, ports: 6000..5000}",
            (
                "t.yaml:4:26: hosts.b.ports: expected a range of ports from 1 to 65535 such as 5000..5099, "
                "found '6000..5000'"
            ),
        ),
        (
            "{address: b, ports: 1..65536}",
            (
                "t.yaml:4:26: hosts.b.ports: expected a range of ports from 1 to 65535 such as 5000..5099, "
                "found '1..65536'"
            ),
        ),
        (
            "{address: b, ports: 5000..5004}",
            "t.yaml:4:26: hosts.b.ports: 3 processes on this host need 6 ports (2 each), but the range has only 5",
        ),
        (
            "{address: b, ssh: -oProxyCommand=x}",
            "t.yaml:4:24: hosts.b.ssh: expected a destination for ssh, such as me@b, found '-oProxyCommand=x'",
        ),
        (
            "{address: b, folder: 's3://a'}",
            "t.yaml:4:27: hosts.b.folder: expected a folder on that host, found the URL 's3://a'",
        ),
        ("{address: b, port: 5000..5004}", "t.yaml:4:19: hosts.b.port: there is no key 'port'. Did you mean 'ports'?"),
        (
            "{address: b, cpus: 4}",
            f"t.yaml:4:19: hosts.b.cpus: there is no key 'cpus'. The keys here are: {', '.join(HOST_KEYS)}.",
        ),
    ],
)
def test_a_host_that_is_wrong_is_one_error(folder: Path, entry: str, says: str) -> None:
    text = f"hosts:\n  a: {{address: 10.0.0.1, ports: 5000..5099}}\n  b: {entry}\n"

    assert refusal(folder, text + NODES) == [says]


@pytest.mark.parametrize(
    ("rest", "says"),
    [
        ("host: c", "t.yaml:5:40: nodes.n.host: there is no host 'c'. The hosts are: a, b."),
        ("host: 5", "t.yaml:5:40: nodes.n.host: expected the name of a host, found 5; quote it if it is text"),
        ("hosts: b", "t.yaml:5:41: nodes.n.hosts: expected a list of strings, found 'b'"),
        ("hosts: []", "t.yaml:5:41: nodes.n.hosts: expected at least one host, found none"),
        ("replicas: 2, hosts: [a, c]", "t.yaml:5:58: nodes.n.hosts[1]: there is no host 'c'. The hosts are: a, b."),
        ("hosts: [a], host: a", "t.yaml:5:41: nodes.n.hosts: write host: or hosts:, not both"),
        (
            "hosts: [a, b]",
            (
                "t.yaml:5:41: nodes.n.hosts: expected one host, since this is one actor, found 2; "
                "several hosts are for a node with `replicas`, which are spread over them in turn"
            ),
        ),
    ],
)
def test_a_node_on_no_host_is_refused(folder: Path, rest: str, says: str) -> None:
    assert refusal(folder, f"{HOSTS}nodes: {{n: {{kind: hello.greeter, {rest}}}}}") == [says]


@pytest.mark.parametrize(
    ("process", "says"),
    [
        (
            "{nodes: [store]}",
            (
                "t.yaml:9:24: processes.p.nodes: a process runs on one host, but store/0 is assigned to a, and "
                "store/1 to b"
            ),
        ),
        (
            "{nodes: [greeter], host: a}",
            "t.yaml:9:24: processes.p.nodes: a process runs on one host, but it is assigned to a, and greeter to b",
        ),
        ("{nodes: [caller], host: c}", "t.yaml:9:40: processes.p.host: there is no host 'c'. The hosts are: a, b."),
        (
            "{nodes: [caller], transport: ipc}",
            "t.yaml:9:45: processes.p.transport: ipc does not work between hosts; leave it out",
        ),
    ],
)
def test_a_process_on_several_hosts_or_on_ipc_is_refused(folder: Path, process: str, says: str) -> None:
    assert refusal(folder, f"{HOSTS}{NODES}processes: {{p: {process}}}") == [says]


def test_without_hosts_nobody_runs_on_one(folder: Path) -> None:
    assert refusal(folder, "nodes: {n: {kind: hello.greeter, host: a}}") == [
        "t.yaml:2:40: nodes.n.host: there is no host 'a'. Write it under hosts."
    ]
    assert refusal(folder, "hosts: {}\nnodes: {n: {kind: hello.greeter}}") == [
        "t.yaml:2:8: hosts: expected at least one host, found none"
    ]


# --- faults of places
@pytest.mark.parametrize(
    ("fault", "nodes", "others"),
    [
        ("do: power, host: b", ("host:b",), ()),
        ("do: power, zone: rack-2", ("zone:rack-2",), ()),
        ("do: power, zone: a", ("zone:a",), ()),  # a host without a zone is one
        ("do: partition, for: 1s, host: b", ("host:b",), ("*",)),
        ("do: partition, for: 1s, between: [host: a, [greeter, caller]]", ("host:a",), ("greeter", "caller")),
        ("do: partition, for: 1s, between: [zone: rack-2, '*']", ("zone:rack-2",), ("*",)),
    ],
)
def test_a_fault_may_be_done_to_a_host_or_a_zone(
    folder: Path, fault: str, nodes: tuple[str, ...], others: tuple[str, ...]
) -> None:
    (found,) = load(folder, f"{HOSTS}{NODES}nemesis: [{{at: 5s, {fault}}}]").nemesis

    assert (found.nodes, found.others) == (nodes, others)


@pytest.mark.parametrize(
    ("fault", "says"),
    [
        ("do: power, host: c", "t.yaml:9:37: nemesis[0].host: there is no host 'c'. There are: a, b."),
        ("do: power, zone: rack", "t.yaml:9:37: nemesis[0].zone: there is no zone 'rack'. Did you mean 'rack-2'?"),
        (
            "do: cut, between: [zone: b, '*']",
            "t.yaml:9:45: nemesis[0].between[0].zone: there is no zone 'b'. There are: a, rack-2.",
        ),
        ("do: power", "t.yaml:9:11: nemesis[0].node: missing: this key is required"),
        (
            "do: power, node: greeter, host: b",
            "t.yaml:9:31: nemesis[0].node: there is no key 'node'. The keys here are: at, do, host, writing.",
        ),
    ],
)
def test_a_fault_of_no_place_is_refused(folder: Path, fault: str, says: str) -> None:
    assert refusal(folder, f"{HOSTS}{NODES}nemesis: [{{at: 5s, {fault}}}]") == [says]


def test_without_hosts_there_is_no_place_for_a_fault(folder: Path) -> None:
    assert refusal(folder, "nodes: {g: {kind: hello.greeter}}\nnemesis: [{at: 5s, do: power, host: b}]") == [
        "t.yaml:3:37: nemesis[0].host: there is no host 'b'. Write hosts: into the topology."
    ]
