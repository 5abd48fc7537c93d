"""An attribute that is renamed without an `upgrade` is refused, and its value stays stored."""

from __future__ import annotations

import pytest

from tests.deploys.project import until
from tests.hosts.lab import lab, missing
from tests.nodes.gateway.serving import served
from zactor import Actor, Table
from zactor.stateful.checks.stored_state import why_renamed
from zactor.stateful.entities.rows import head_of


class Renamed(Actor, durable=True):
    def on_start(self):
        self.hits = 0

    def add(self, message):
        self.hits += message.total


class RenamedTable(Actor, durable=True):
    hits: Table[str, int]


class Removed(Actor, durable=True):
    pass


class Added(Renamed):
    def shares(self):
        return (self.total / count for count in (1, 2))


class Dynamic(Renamed):
    def put(self, name):
        setattr(self, name, 1)


def audit(account):
    return account.key


def old_sum(account):
    return account.total


class HandsOn(Renamed):
    def check(self, message):
        return audit(self) + message.total


class UsedByOthers(Renamed):
    def check(self):
        return old_sum(self)


class InProperty(Renamed):
    @property
    def doubled(self):
        return 2 * self.total


class Upgraded(Renamed, durable=True, version=2):
    pass


class RenamedSetting(Actor, durable=True):
    hits: int = 0

    def add(self):
        self.hits += 1


class Converted(Upgraded):
    def upgrade(self, version):
        del self.total


REFUSED = [Renamed, RenamedTable, RenamedSetting, Upgraded, HandsOn]


@pytest.mark.parametrize("kind", [*REFUSED, Removed, Added, Dynamic, UsedByOthers, InProperty, Converted])
def test_only_an_unused_value_beside_a_new_default_is_refused(kind):
    assert bool(why_renamed(kind, ["total"], ["total"], ())) == (kind in REFUSED)


COUNTERS = """
from zactor import Actor, Message, on

class Add(Message[int]):
    pass

class Counter(Actor, durable=True, version=1):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total
    # upgrade

class Counters(Counter, durable=True, keyed=True, version=1):
    pass
"""
UPGRADE = "def upgrade(self, version): self.hits += self.total; del self.total"


@pytest.mark.extra
@pytest.mark.live
def test_restart_start_and_up_refuse_the_rename_and_the_advice_keeps_the_value(tmp_path):
    (tmp_path / "counters.py").write_text(COUNTERS)
    nodes = {"one": {"kind": "./counters.py:Counter"}, "many": {"kind": "./counters.py:Counters", "shards": 1}}
    asks = [f"ask {address} Add --timeout 60s" for address in ("one", "many:a")]
    with served(nodes, tmp_path / "counters.py") as running:
        file = running.place.folder / "counters.py"
        assert [running.zactor(each) for each in asks] == ["1", "1"]
        file.write_text(COUNTERS.replace("total", "hits"))

        refused = [running.place.run(f"zactor restart {node}") for node in nodes]
        running.zactor("stop one many")
        refused += [running.place.run(f"zactor start {node}") for node in nodes]
        running.zactor("down")
        refused += [running.place.run(f"zactor up served.yaml -d --adopt-state {node}") for node in nodes]
        for done in refused:
            assert (done.code, "no longer uses the stored self.total, and self.hits" in done.err) == (1, True), done

        file.write_text(file.read_text().replace("version=1", "version=2").replace("# upgrade", UPGRADE))
        running.up(nodes)
        assert [running.zactor(each) for each in asks] == ["2", "2"]


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize(("node", "address"), [("one", "one"), ("many", "many:a")])
def test_a_node_that_does_not_answer_is_restarted_only_with_code_that_fits(tmp_path, node, address):
    (tmp_path / "counters.py").write_text(COUNTERS)
    nodes = {"one": {"kind": "./counters.py:Counter"}, "many": {"kind": "./counters.py:Counters", "shards": 1}}
    with served({node: nodes[node]}, tmp_path / "counters.py") as running:
        file = running.place.folder / "counters.py"
        running.zactor(f"ask {address} Add --timeout 60s")
        running.zactor(f"fault pause {node} --for 10m")

        file.write_text(COUNTERS.replace("total", "hits"))
        done = running.place.run(f"zactor restart {node}")
        assert (done.code, "no longer uses the stored self.total" in done.err) == (1, True), done

        file.write_text(f"{COUNTERS}# repaired\n")
        running.place.run(f"zactor restart {node}")
        assert running.zactor(f"ask {address} Add --timeout 60s") == "2"


@pytest.mark.extra
@pytest.mark.skipif(missing() != "", reason=missing())
@pytest.mark.parametrize("command", ["restart", "start"])
@pytest.mark.parametrize(("node", "address"), [("one", "one"), ("many", "many:a")])
def test_a_node_whose_state_cannot_be_read_gets_no_new_code(tmp_path, node, address, command):
    topology = """name: counted
hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}}
nodes:
  one: {kind: ./counters.py:Counter, host: b}
  many: {kind: ./counters.py:Counters, shards: 1, host: b}
"""
    with lab(tmp_path, "a", "b") as hosts:
        file = hosts.home("a") / "counters.py"
        file.write_text(COUNTERS)
        file.with_name("topology.yaml").write_text(topology)
        hosts.zactor("a", "up", "-d")
        hosts.zactor("a", "ask", address, "Add", "--timeout", "60s")
        if command == "start":
            hosts.zactor("a", "stop", node)
        hosts.power_off("b")

        file.write_text(COUNTERS.replace("total", "hits"))
        done = hosts.zactor("a", command, node, check=False)
        assert (done.returncode, f"the code of {node} cannot be checked" in done.stderr) == (1, True), done

        if command == "start":
            return
        hosts.power_on("b")
        until(lambda: '"away"' not in hosts.zactor("a", "ps", "--json", check=False).stdout)
        assert hosts.zactor("a", "ask", address, "Add", "--timeout", "60s").stdout == "2\n"


@pytest.mark.extra
@pytest.mark.live
def test_no_start_gives_a_restored_state_to_the_later_code_that_has_renamed_its_attribute(tmp_path):
    (tmp_path / "counters.py").write_text(COUNTERS)
    nodes = {"one": {"kind": "./counters.py:Counter"}, "many": {"kind": "./counters.py:Counters", "shards": 1}}
    with served(nodes, tmp_path / "counters.py") as running:
        for line in ("ask one Add --timeout 60s", "ask many:a Add --timeout 60s", "save monday", "down"):
            running.zactor(line)
        (running.place.folder / "counters.py").write_text(COUNTERS.replace("total", "hits"))
        running.zactor("up served.yaml -d --adopt-state one --adopt-state many")
        for line in ("down", "up served.yaml -d", "down", "restore monday -t served.yaml --yes"):
            running.zactor(line)

        for flags in ("--adopt-state one", "--accepted --adopt-state many"):
            done = running.place.run(f"zactor up served.yaml -d {flags}")
            assert (done.code, "no longer uses the stored self.total" in done.err) == (1, True), done


COUPONS = """
from zactor import Actor, Keyed, Message, on

class Visit(Message[None]):
    pass

class Customer(Actor, durable=True, keyed=True):
    @on
    def visit(self, message: Visit) -> None:
        self.has_come = True
        if self.key == "SPECIAL":
            self.coupon = 50

class Crowd(Actor):
    customers: Keyed[Visit]

    @on
    async def visit(self, message: Visit) -> None:
        for key in range(1500):
            await self.ask(self.customers[str(key)], message)
"""


@pytest.mark.extra
@pytest.mark.live
def test_the_rename_of_an_attribute_of_one_entity_among_many_is_refused(tmp_path):
    last = max(map(str, range(1500)), key=head_of)  # so no sample has it
    source = COUPONS.replace("SPECIAL", last)
    (tmp_path / "coupons.py").write_text(source)
    nodes = {
        "crowd": {"kind": "./coupons.py:Crowd", "links": {"customers": "customers"}},
        "customers": {"kind": "./coupons.py:Customer", "shards": 1},
    }
    with served(nodes, tmp_path / "coupons.py") as running:
        running.zactor("ask crowd Visit --timeout 60s")
        (running.place.folder / "coupons.py").write_text(source.replace("coupon", "voucher"))

        refused = [running.place.run("zactor up served.yaml --code")]
        running.zactor("down")
        refused.append(running.place.run("zactor up served.yaml -d"))

        for done in refused:
            assert (done.code, f"customers:{last}: Customer no longer uses" in done.err) == (1, True), done
