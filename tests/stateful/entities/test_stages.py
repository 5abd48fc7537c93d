"""`virtual` and `simulated` with keyed classes and copies."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.stateful.entities.carts import KEYS, Add, Added, Cart, Front, Items, Ledger, Order, Remind
from tests.stateful.entities.counters import CountUp, Total
from zactor import Down, NoSuchEntity, Unhandled
from zactor.testing import Simulated, Stage

pytestmark = pytest.mark.costly


def test_a_keyed_class_is_addressed_listed_and_looked_at(virtual: Stage) -> None:
    carts = virtual.add("carts", Cart, active=1, shards=3)

    assert [virtual.ask(carts[key], Add(item=key)) for key in KEYS] == [1] * len(KEYS)

    assert virtual.ask("carts:ada", Items()) == ["ada"]
    assert virtual.keys(carts) == sorted(KEYS)
    assert virtual.keys("carts", prefix="a") == ["a:b/c d", "a?b#c", "ada"]
    assert [virtual.actor(carts[key]).items for key in KEYS] == [[key] for key in KEYS]
    with pytest.raises(NoSuchEntity):
        virtual.actor("carts:nobody")
    with pytest.raises(Unhandled, match="carts is keyed: write carts:KEY"):
        virtual.ask("carts", Items())


def test_settle_waits_for_tells_through_links_and_not_for_timers(virtual: Stage) -> None:
    ledger = virtual.add("ledger", Ledger, copies=3)
    carts = virtual.add("carts", Cart, replicas=2, shards=2, ledger=ledger)
    front = virtual.add("front", Front, carts=carts)

    virtual.tell(front, Order(key="ada", item="tea"))
    virtual.tell("carts:ada", Remind(seconds=5))
    virtual.settle()

    assert virtual.actor("ledger").items == virtual.actor("carts:ada").items == ["tea"]
    virtual.run(6)
    assert virtual.keys(carts) == []


class Clock(Total):
    def on_start(self) -> None:
        super().on_start()
        self.every(1, CountUp())


def test_a_durable_actor_with_copies_starts_without_a_message(virtual: Stage) -> None:
    virtual.add("copied", Clock, copies=3)

    virtual.run(3.5)

    assert virtual.actor("copied").number == 3


def test_the_story_of_a_failure_names_entities_and_has_no_heartbeats(virtual: Stage) -> None:
    virtual.add("carts", Cart, copies=3, shards=2)
    virtual.ask("carts:ada", Add(item="tea"))

    virtual.run(5)

    assert re.search(r"carts:ada +<- Add\(item='tea'\) from @test", virtual.story())


def test_a_watch_of_an_entity_names_the_processes_to_watch(virtual: Stage) -> None:
    carts, probe = virtual.add("carts", Cart, replicas=2, shards=2), virtual.probe()

    probe.watch(carts["ada"])

    assert probe.expect(Down).reason == "carts:ada cannot be watched; watch the processes: carts/0, carts/1"


def test_a_probe_subscribes_to_all_processes_of_a_keyed_node(virtual: Stage) -> None:
    carts, probe = virtual.add("carts", Cart, replicas=2, shards=2), virtual.probe()
    virtual.subscribe(probe, carts)
    virtual.settle()

    for key in KEYS:
        virtual.ask(carts[key], Add(item="tea"))
        assert probe.expect(Added).key == key
    assert {virtual.leader(carts[key]) for key in KEYS} == {"carts/0", "carts/1"}


def test_a_fault_of_an_entity_strikes_the_process_that_serves_it(simulated: Simulated) -> None:
    carts = simulated.add("carts", Cart, copies=3, shards=2)
    simulated.ask(carts["ada"], Add(item="tea"))
    first = simulated.leader("carts:ada")

    simulated.kill("carts:ada", stay=True)

    assert simulated.ask(carts["ada"], Add(item="jam")) == 2
    assert simulated.leader("carts:ada") != first
    simulated.start("carts:ada")
    simulated.pause("carts:ada")
    assert simulated.ask(carts["ada"], Items(), 30) == ["tea", "jam"]


def test_a_topology_with_entities_keeps_them_through_a_power_failure(simulated: Simulated, tmp_path: Path) -> None:
    kinds = Path(__file__).with_name("carts.py")
    (tmp_path / "t.yaml").write_text(f"name: t\nnodes:\n  carts: {{kind: '{kinds}:Cart', shards: 2}}\n")
    simulated.add_topology(tmp_path / "t.yaml")
    simulated.ask("carts:ada", Add(item="tea"))

    simulated.power("carts")

    assert simulated.actor("carts:ada").items == ["tea"]


@pytest.mark.parametrize(
    ("kind", "keys", "error", "says"),
    [
        (Cart, {"copies": 3, "replicas": 2}, ValueError, "3 copies need 3 processes"),
        (Cart, {"shards": 65}, ValueError, "expected a number from 1 to 64"),
        (Cart, {"shards": 64, "active": True}, ValueError, "active=True: expected a number"),
        (Ledger, {"shards": 2}, TypeError, "no setting or link 'shards'"),
        (Front, {"copies": 3}, TypeError, "no setting or link 'copies'"),
    ],
)
def test_keys_that_do_not_fit_a_class_are_refused(virtual: Stage, kind, keys, error, says: str) -> None:
    with pytest.raises(error, match=says):
        virtual.add("node", kind, **keys)
