"""Hosts that are cut off, lose their power and come back, each with an sshd and a file system of its own."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator

import pytest

from tests.docs.pages import page_of
from tests.hosts.lab import PATIENCE_S, ROOT, Lab, lab, missing
from tests.hosts.topologies import store_on
from tests.live.running import eventually
from zactor.replication.members.identity import node_of

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

HOSTS = {
    "a": "address: 10.0.0.1",
    "b": "address: 10.0.0.2, ports: 5000..5099",
    "c": "address: 10.0.0.3, zone: rack-2",
}
THREE = store_on("three", HOSTS, "a, b, c") + '  mine: {kind: "./mine.py:Mine", host: c}\n'

MINE = """
from zactor import Actor, Message, on

class Hi(Message[str]):
    pass

class Mine(Actor):
    @on
    def hi(self, message: Hi) -> str:
        return "hi from a file"
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Four hosts. The topology's file is on `a` and on `d`, which is none of its hosts."""
    with lab(tmp_path_factory.mktemp("lab"), "a", "b", "c", "d") as found:
        for name in ("a", "d"):
            (found.home(name) / "three.yaml").write_text(THREE)
            (found.home(name) / "mine.py").write_text(MINE)
        yield found


@pytest.fixture
def three(hosts: Lab) -> Iterator[Lab]:
    """The topology, launched on `a`."""
    hosts.zactor("a", "up", "-d", "three.yaml")
    yield hosts
    hosts.zactor("d", "up", "--take", "-d", "three.yaml", check=False)
    hosts.zactor("d", "down")


def states(hosts: Lab, host: str) -> dict[str, str]:
    """The state of each node, as `ps` has it on a host."""
    rows = map(json.loads, hosts.zactor(host, "ps", "--json").stdout.splitlines())
    return {row["node"]: row["state"] for row in rows}


def all_are_ready(hosts: Lab, host: str) -> Callable[[], bool]:
    """A condition: everything runs."""
    return lambda: set(states(hosts, host).values()) == {"ready"}


def test_commands_work_on_every_host_and_sources_travel(three: Lab) -> None:
    three.zactor("a", "kv", "put", "greeting", "hello")

    assert three.zactor("c", "kv", "get", "greeting").stdout == "hello\n"
    assert three.zactor("b", "ask", "mine", "Hi").stdout == "hi from a file\n"
    assert "5000" in (three.home("b") / ".zactor/three/runs").rglob("book.json").__next__().read_text()


def test_logs_and_recordings_of_all_hosts_are_read_as_those_of_one(three: Lab) -> None:
    three.zactor("a", "kv", "put", "greeting", "hello")

    for host in "ab":
        assert {"kv/0", "kv/1", "kv/2"} <= {line.split()[1] for line in three.zactor(host, "logs").stdout.splitlines()}
    assert "outputs as recorded" in three.zactor("a", "replay", "mine").stdout
    three.cut("c")
    assert "host c may be missing" in three.zactor("a", "logs").stderr
    three.heal("c")


def test_a_crash_on_another_host_is_reported_without_being_asked_for(three: Lab) -> None:
    three.zactor("a", "ask", "mine", "Hi")

    three.zactor("a", "kill", "mine")

    eventually(lambda: list(three.home("a").rglob("crashes/mine-*.txt")))
    (report,) = three.home("a").rglob("crashes/mine-*.txt")
    assert "Hi()" in report.read_text()
    assert report.name in three.zactor("a", "why", "mine").stdout


def test_who_cannot_reach_whom_is_said(hosts: Lab) -> None:
    hosts.cut("c", "b")

    said = hosts.zactor("a", "up", "-d", "three.yaml").stdout

    assert "c (10.0.0.3) cannot reach kv/1 at 10.0.0.2:50" in said
    hosts.heal("c")
    hosts.zactor("a", "down")


def test_a_launcher_on_another_host_goes_on_with_the_same_processes(three: Lab) -> None:
    before = three.zactor("a", "ps", "--json").stdout
    pids = [json.loads(line)["pid"] for line in before.splitlines()]
    launcher = json.loads(three.zactor("a", "ls", "--json").stdout)["pid"]
    three.run("a", "kill", "-9", str(launcher))  # a number of that host's own processes

    three.zactor("d", "up", "--take", "-d", "three.yaml")

    after = [json.loads(line) for line in three.zactor("d", "ps", "--json").stdout.splitlines()]
    assert [row["pid"] for row in after] == pids
    assert {row["process_restarts"] for row in after} == {0}
    three.zactor("d", "restart", "mine")


def test_a_host_that_is_cut_off_is_named_and_uses_up_no_restart(three: Lab) -> None:
    three.cut("c")
    eventually(lambda: states(three, "a")["mine"] == "away", PATIENCE_S)
    three.zactor("a", "kv", "put", "during", "the cut")
    assert "host c does not answer" in three.zactor("a", "ps").stdout

    three.heal("c")

    eventually(all_are_ready(three, "a"), PATIENCE_S)
    rows = map(json.loads, three.zactor("a", "ps", "--json").stdout.splitlines())
    assert {row["process_restarts"] for row in rows} == {0}
    assert three.zactor("c", "kv", "get", "during").stdout == "the cut\n"


def test_what_hosts_keep_is_saved_by_ssh_and_comes_back(three: Lab) -> None:
    three.zactor("a", "kv", "put", "greeting", "hello")
    three.zactor("a", "save", "saved")
    three.zactor("a", "kv", "put", "greeting", "good day")
    three.zactor("a", "down")

    three.zactor("a", "restore", "saved", "-t", "three.yaml", "--yes")

    three.zactor("a", "up", "-d", "three.yaml")
    assert three.zactor("b", "kv", "get", "greeting").stdout == "hello\n"


def test_a_host_whose_power_was_off_runs_its_nodes_again(three: Lab) -> None:
    three.zactor("a", "kv", "put", "before", "the night")
    three.power_off("c")
    eventually(lambda: states(three, "a")["kv/2"] == "away", PATIENCE_S)
    three.power_on("c")

    eventually(all_are_ready(three, "a"), PATIENCE_S)
    assert three.zactor("c", "kv", "get", "before").stdout == "the night\n"


def test_of_two_launchers_on_the_sides_of_a_cut_the_later_one_has_all_when_it_is_healed(three: Lab) -> None:
    three.cut("a")
    three.zactor("d", "up", "--take", "-d", "three.yaml")
    three.heal("a")

    eventually(all_are_ready(three, "d"), PATIENCE_S)
    eventually(lambda: "on d" in three.zactor("a", "stop", "mine", check=False).stderr, PATIENCE_S)
    for host in "abc":
        running = three.run(host, "ps", "-eo", "args").stdout.splitlines()
        nodes = [line.split()[1] for line in running if line.startswith("zactor.live.main")]
        assert len(nodes) == len(set(nodes)), nodes


def test_a_launcher_that_cannot_reach_a_host_leaves_its_processes_to_those_who_can(three: Lab) -> None:
    three.cut("d", "c")
    three.zactor("d", "up", "--take", "-d", "three.yaml")

    (file,) = sorted(three.home("d").glob(".zactor/*/runs/*/book.json"))[-1:]
    entry = json.loads(file.read_text())["processes"]["kv/2"]
    three.heal("d")
    eventually(all_are_ready(three, "d"), PATIENCE_S)

    assert entry["endpoint"] is not None
    assert entry == json.loads(file.read_text())["processes"]["kv/2"]


def test_down_names_a_host_that_is_away_and_nothing_runs_there_soon_after_it_is_back(hosts: Lab) -> None:
    hosts.zactor("a", "up", "-d", "three.yaml")
    hosts.cut("c")
    eventually(lambda: states(hosts, "a")["mine"] == "away", PATIENCE_S)

    down = hosts.zactor("a", "down", check=False)

    assert down.returncode == 1
    assert "host c does not answer" in down.stderr
    hosts.heal("c")
    eventually(lambda: "zactor.live" not in hosts.run("c", "ps", "-eo", "args").stdout, PATIENCE_S)


def test_another_computer_takes_the_place_of_one_whose_disk_is_lost(hosts: Lab) -> None:
    hosts.zactor("a", "up", "-d", "three.yaml")
    hosts.zactor("a", "kv", "put", "greeting", "hello")
    hosts.power_off("c")
    eventually(lambda: states(hosts, "a")["mine"] == "away", PATIENCE_S)
    file = hosts.home("a") / "three.yaml"
    file.write_text(THREE.replace("address: 10.0.0.3", "address: 10.0.0.4"))

    said = hosts.zactor("a", "up", "three.yaml").stdout

    assert "~ kv/2: address of host c 10.0.0.3 -> 10.0.0.4" in said
    eventually(all_are_ready(hosts, "a"), PATIENCE_S)
    eventually(lambda: hosts.zactor("a", "raft", "status").stdout.count("voter") == 3, PATIENCE_S)
    hosts.power_on("c")  # its agent ended with it; what a cut had spared is told to end
    assert hosts.zactor("d", "kv", "get", "greeting").stdout == "hello\n"
    hosts.zactor("a", "down")
    file.write_text(THREE)


QUICK = """
include: configs/quickstart.yaml
name: quick
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2, zone: rack-1}
  c: {address: 10.0.0.3, zone: rack-2}
nodes:
  store: {hosts: [b, c]}
  greeter: {host: c}
"""


def test_the_quickstart_runs_over_three_hosts_and_a_file_outlives_one_of_them(hosts: Lab) -> None:
    shutil.copytree(ROOT / "configs", hosts.home("a") / "configs", dirs_exist_ok=True)
    (hosts.home("a") / "quick.yaml").write_text(QUICK)
    (hosts.home("a") / "large").write_bytes(bytes(range(256)) * 20_000)
    hosts.zactor("a", "up", "-d", "quick.yaml")

    assert hosts.zactor("b", "ask", "greeter", "Greet", "name=world").stdout == "Hello, world!\n"
    hosts.zactor("a", "fs", "put", "large", "/large")
    hosts.power_off("c")
    hosts.zactor("b", "fs", "get", "/large", "copy")
    hosts.power_on("c")

    assert (hosts.home("b") / "copy").read_bytes() == (hosts.home("a") / "large").read_bytes()
    eventually(lambda: "no problem" in hosts.zactor("a", "fs", "fsck", "--verify", check=False).stdout, PATIENCE_S)
    hosts.zactor("a", "down")


def test_leaders_that_are_killed_one_after_the_other_are_replaced(three: Lab) -> None:
    for number in range(5):
        three.zactor("a", "kv", "put", "number", str(number))
        status = [json.loads(line) for line in three.zactor("a", "raft", "status", "--json").stdout.splitlines()]
        leader = next(row["leader"] for row in status if row["leader"])
        three.zactor("a", "kill", node_of(leader))  # a peer that has lost its disk in an earlier test has a new name
        assert three.zactor("b", "kv", "get", "number").stdout == f"{number}\n"


def test_the_running_topology_counts_and_not_the_file_unless_that_is_wanted(three: Lab) -> None:
    file = three.home("d") / "three.yaml"
    file.write_text(THREE.replace("{kind: hello.greeter", "{kind: hello.greeter, settings: {salutation: Hey}"))

    said = three.zactor("d", "up", "--take", "-d", "three.yaml").stdout
    assert "~ greeter: settings.salutation default -> 'Hey'" in said
    assert three.zactor("a", "ask", "greeter", "Greet", "name=you").stdout == "Hello, you!\n"
    three.zactor("a", "up", "--take", "-d", "three.yaml")
    three.zactor("d", "up", "--take", "--yes", "-d", "three.yaml")

    eventually(lambda: three.zactor("a", "ask", "greeter", "Greet", "name=you").stdout == "Hey, you!\n", PATIENCE_S)
    file.write_text(THREE)


def test_a_host_says_what_it_lacks(hosts: Lab) -> None:
    old = hosts.home("b") / "python2"
    old.write_text("#!/bin/sh\necho 'zactor needs Python 3.11 or newer; python2 is 2.7' >&2; exit 1\n")
    old.chmod(0o755)
    for python, lack in (("/usr/bin/python3", "No module named 'zactor'"), ("/none", "/none"), (str(old), "2.7")):
        file = hosts.home("a") / "lacking.yaml"
        file.write_text(THREE.replace("ports: 5000..5099", f"python: {python}").replace("three", "lacking"))
        refused = hosts.zactor("a", "up", "lacking.yaml", check=False)
        assert refused.returncode == 2
        assert "host b" in refused.stderr
        assert lack in refused.stderr


def test_the_sessions_of_the_page_say_what_they_say(hosts: Lab) -> None:
    text = page_of("hosts").read_text()
    files = dict(re.findall(r"```yaml\n# (\S+)\n(.*?)```", text, re.DOTALL))
    session = "".join(block for block in re.findall(r"```text\n(.*?)```", text, re.DOTALL) if block.startswith("a$ "))
    shutil.copytree(ROOT / "configs", hosts.home("a") / "configs", dirs_exist_ok=True)
    (hosts.home("a") / "three.yaml").write_text(files["three.yaml"])
    for host in "abc":
        shutil.rmtree(hosts.home(host) / ".zactor" / "three", ignore_errors=True)  # of the tests before

    for step in re.split(r"^(?=\w\$ )", session, flags=re.MULTILINE)[1:]:
        call, _, expected = step.partition("\n")
        host, words = call[0], call[3:].split()
        said = (hosts.zactor(host, *words[1:]) if words[0] == "zactor" else hosts.run(host, *words)).stdout
        assert said == expected or not expected, call

    hosts.zactor("a", "down")
