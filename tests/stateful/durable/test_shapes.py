"""The topology chooses the store of a durable actor, and never its behaviour: hooks, watchers, topics, clocks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.stateful.durable.harness import Doer, Ground, see
from tests.stateful.durable.shapes import KEYED, THREE_COPIES, WITHOUT_KEYS, Shape, only_in
from tests.stateful.durable.test_timers import Ticking
from zactor import Actor, Down, LinkChanged, Message, Ref, Refs, Topic, Up, link, on
from zactor.kernel.queries import inspection
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

HOUR_NS = 3600 * 10**9


class Add(Message[int]):
    amount: int = 1


class Total(Message[None]):
    total: int


class Counter(Actor, durable=True):
    totals: Topic[Total]

    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += message.amount
        self.publish(self.totals, Total(total=self.total))
        return self.total

    def status(self) -> str:
        return f"total {self.total}"

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:
        return {"overdrawn": str(self.total)} if self.total < 0 else {}


class Watcher(Actor):
    counter: Ref[Add]

    def on_start(self) -> None:
        self.heard: list[str] = []
        self.watch(self.counter)

    @on
    def down(self, notice: Down) -> None:
        self.heard.append("gone" if notice.final else "down")

    @on
    def up(self, notice: Up) -> None:
        self.heard.append("up")


class Source(Actor):
    amounts: Topic[Add]

    @on
    def add(self, message: Add) -> int:
        self.publish(self.amounts, message)
        return 0


@pytest.fixture
def stage(shape: Shape) -> Iterator[Simulated]:
    with Simulated(1) as stage:
        stage.add("counter", Counter, **shape.keys)
        yield stage


def leader(stage: Simulated, shape: Shape) -> str:
    return stage.leader("counter") if shape.copies else "counter"


# --- hooks, watchers and topics
@only_in(*WITHOUT_KEYS)
def test_the_process_that_runs_it_shows_its_status_and_its_warnings(stage: Simulated, shape: Shape) -> None:
    stage.ask("counter", Add(amount=-5))

    for _ in range(2):
        name = leader(stage, shape)
        cells = {each: stage.kernel(each).cells[each] for each in shape.instances("counter")}
        warned = {each: inspection.early_warnings(cell).get("overdrawn") for each, cell in cells.items()}
        assert inspection.status(cells[name]).splitlines()[0] == "total -5"
        assert warned == {each: "-5" if each == name else None for each in cells}
        stage.kill(name)
        stage.run(4)


@only_in(*WITHOUT_KEYS)
def test_a_watcher_hears_nothing_while_it_runs_and_hears_of_each_end_and_return(stage: Simulated, shape: Shape) -> None:
    stage.add("watcher", Watcher, counter="counter")
    stage.run(5)
    heard = stage.actor("watcher").heard
    assert heard == []

    stage.kill(leader(stage, shape))
    stage.run(5)
    assert heard in (["down", "up"], ["down", "up"] * 2)  # a process that is back may lead again

    for name in shape.instances("counter"):
        stage.launcher.stop(name)
    stage.run(5)
    assert heard[-1] == "gone"

    for name in shape.instances("counter"):
        stage.start(name)
    stage.run(5)
    assert heard[-2:] == ["gone", "up"]


@only_in(THREE_COPIES)
def test_a_watcher_ignores_a_follower_and_hears_of_a_leader_without_a_majority(stage: Simulated, shape: Shape) -> None:
    stage.add("watcher", Watcher, counter="counter")
    stage.run(1)
    first, second = (each for each in shape.instances("counter") if each != leader(stage, shape))

    stage.launcher.stop(first)
    stage.run(4)
    assert stage.actor("watcher").heard == []

    stage.launcher.stop(second)
    stage.run(4)
    assert stage.actor("watcher").heard == ["down"]


@only_in(*WITHOUT_KEYS)
def test_it_subscribes_and_is_subscribed_to(stage: Simulated, shape: Shape) -> None:
    stage.add("source", Source)
    probe = stage.probe()
    stage.subscribe("counter", "source")
    stage.subscribe(probe, "counter")

    for total in (1, 2):
        stage.ask("source", Add())
        assert probe.expect(Total).total == total
        stage.kill(leader(stage, shape))
        stage.run(4)

    assert stage.ask("counter", Add(amount=0)) == 2


@pytest.mark.extra(but_every=2)
@only_in(THREE_COPIES)
@pytest.mark.parametrize("seed", range(1, 4))
def test_failovers_neither_lose_nor_repeat_a_published_message(shape: Shape, seed: int) -> None:
    with Simulated(seed) as stage:
        stage.add("counter", Counter, **shape.keys)
        stage.add("source", Source)
        stage.subscribe("counter", "source")
        for number in range(90):
            stage.ask("source", Add())
            if number % 30 == 10:
                stage.kill(stage.leader("counter"))
            if number == 25:  # its next process has other ids, whose marks replace the earlier ones
                stage.run(0.1)
                stage.kill("source")
                stage.run(3)
            stage.run(0.1 if number % 2 else 0)
        stage.run(3)

        assert (stage.ask("counter", Add(amount=0)), stage.logged("published_missed")) == (90, [])


@only_in(THREE_COPIES)
@pytest.mark.parametrize(("survivor", "can_lead"), [(0, True), (1, True), (2, True), (2, False)])
def test_messages_that_came_without_a_majority_are_handled(
    stage: Simulated, shape: Shape, survivor: int, can_lead: bool
) -> None:
    stage.add("source", Source)
    stage.subscribe("counter", "source")
    stage.ask("source", Add())
    stage.run(1)
    others = [name for name in shape.instances("counter") if name != f"counter/{survivor}"]
    for name in others:
        stage.kill(name, stay=True)
    stage.run(3)
    for _ in range(5):
        stage.ask("source", Add())
    if not can_lead:
        stage.actor(f"counter/{survivor}/shards/0").core.campaign = lambda **_how: None
        stage.actor(f"counter/{survivor}/shards/0").condition.unfit_until_ns = 1 << 62

    for name in others:
        stage.start(name)
    stage.run(6)
    stage.ask("source", Add())
    stage.run(1)

    awaited = {each["because"][:10] for each in stage.logged("published_awaited")}
    assert (stage.ask("counter", Add(amount=0)), awaited) == (7, set() if can_lead else {"at least 5"})


def with_small_mailboxes(stage: Simulated, shape: Shape) -> None:
    """Subscribe the counter to a source, and let each of its processes hold ten messages."""
    stage.add("source", Source)
    stage.subscribe("counter", "source")
    stage.ask("counter", Add(amount=0))
    for name in shape.instances("counter"):
        stage.kernel(name).cells[name].capacity = 10
        stage.kernel(name).cells[name].limit = 0


@only_in(THREE_COPIES)
@pytest.mark.parametrize(("count", "missed"), [(10, []), (13, ["source"])])
def test_a_new_leader_says_if_more_was_published_than_it_remembers(
    stage: Simulated, shape: Shape, count: int, missed: list[str]
) -> None:
    with_small_mailboxes(stage, shape)
    for _ in range(15):  # these are forgotten, too, but they were taken
        stage.ask("source", Add(amount=100))
        stage.run(0.05)

    stage.pause(stage.leader("counter"))  # the others notice that later than a crash
    for _ in range(count):
        stage.ask("source", Add())
    stage.run(4)

    assert stage.ask("counter", Add(amount=0)) == 1510
    assert [each["publisher"] for each in stage.logged("published_missed")] == missed


@only_in(THREE_COPIES)
def test_a_leader_with_a_full_backlog_counts_each_message_that_it_drops(
    stage: Simulated, shape: Shape, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.stateful.entities.shard.RECORDS_MAX", 1)  # it takes no message while a commit waits
    with_small_mailboxes(stage, shape)
    stage.run(1)
    first = stage.leader("counter")
    stage.partition(first, *(each for each in shape.instances("counter") if each != first), for_s=0.4)
    for _ in range(30):
        stage.ask("source", Add())
    stage.run(2)

    dropped = stage.kernel(first).dead["full"]
    assert (stage.leader("counter"), dropped > 0) == (first, True)
    assert stage.ask("counter", Add(amount=0)) == 30 - dropped

    stage.ask("source", Add())
    stage.run(0.1)
    stage.kill(first)
    stage.run(4)
    assert (stage.ask("counter", Add(amount=0)), stage.logged("published_missed")) == (31 - dropped, [])


class Follower(Actor, durable=True):
    workers: Refs[Add] = link(follow=True)

    @on
    def changed(self, notice: LinkChanged) -> None:
        self.log.info("changed", workers=[each.name for each in self.workers])


@only_in(*WITHOUT_KEYS)
def test_it_is_told_once_when_a_link_changes(shape: Shape) -> None:
    with Simulated(1) as stage:
        stage.add("follower", Follower, workers=[stage.add("one", Source)], **shape.keys)
        stage.add("two", Source)
        stage.run(1)

        for name in shape.instances("follower"):
            stage.kernel(name).following.change(name, "workers", ["one", "two"])
        stage.run(1)

        assert [each["workers"] for each in stage.logged("changed")] == [["one", "two"]]
        assert stage.logged("dead_letter") == []


# --- deleted attributes
NAMES = "[name for name in ('seen', 'table', 'names') if name in vars(self)]"


@pytest.mark.parametrize("name", ["seen", "table", "names"], ids=["on_start", "class body", "setting"])
def test_a_deleted_default_stays_deleted_until_it_is_set_again(ground, name: str) -> None:
    ground.ask(f"del self.{name};")
    rest = [each for each in ("seen", "table", "names") if each != name]
    ground.fails(f"self.{name} = []; 1 / 0", "ZeroDivisionError")
    assert ground.ask(NAMES) == rest

    ground.restart()
    assert ground.ask(NAMES) == rest

    ground.ask(f"self.{name} = [7];")
    ground.restart()
    assert ground.ask(f"self.{name}") == [7]


def test_an_export_has_its_own_deletions(ground) -> None:
    exports = []
    for code in ("self.x = 1;", "del self.seen;"):
        ground.ask(code)
        exports.append(ground.export())

    for export, has_seen in zip(exports, (True, False), strict=True):
        ground.restore(export)
        ground.restart()
        assert ground.ask("hasattr(self, 'seen')") == has_seen


def test_new_code_gives_a_new_attribute_its_default_and_no_deleted_one(ground) -> None:
    ground.ask("del self.seen;")

    ground.deploy(type(Doer)("Doer", (Ticking,), {"__module__": __name__}))

    assert ground.ask("self.timers, hasattr(self, 'seen')") == ([], False)


# --- a wall clock that is stepped
@pytest.mark.parametrize("step_ns", [HOUR_NS, -HOUR_NS], ids=["ahead", "behind"])
def test_timers_keep_their_times_before_during_and_after_a_clock_error(shape: Shape, error_ns, step_ns: int) -> None:
    ground = Ground()
    began_s = ground.virtual.now_ns / 1e9
    ground.ask("self.after(4.5, see('before')); self.every(2, see('tick'));")
    ground.run(0.2)
    error_ns[0] = step_ns
    ground.ask("self.after(0.5, see('within')); self.after(3, see('during'));")
    ground.run_until(began_s + 1.5)
    assert ground.ask("self.seen") == ["within"]
    error_ns[0] = 0
    ground.ask("self.after(1, see('after'));")

    times: dict[Any, float] = {}
    while (now_s := ground.virtual.now_ns / 1e9 - began_s) < 5:
        for number, each in enumerate(ground.context()._actor.seen):
            times.setdefault((number, each), now_s)
        ground.run(0.25)

    once = {each: time_s for (_, each), time_s in times.items() if each not in ("tick", "within")}
    assert once == pytest.approx({"after": 2.6, "during": 3.3, "before": 4.6}, abs=0.2)
    ticks = [time_s for (_, each), time_s in times.items() if each == "tick"]
    assert ticks[0] == pytest.approx(2.1, abs=0.2)
    assert ticks[-1] - ticks[-2] == pytest.approx(2, abs=0.3)


@only_in(KEYED)
def test_entities_on_disk_keep_their_times_after_a_clock_error(shape: Shape, error_ns, monkeypatch) -> None:
    monkeypatch.setattr("zactor.stateful.entities.timers.PAGE", 3)
    ground = Ground()
    error_ns[0] = HOUR_NS
    for key in range(20):
        ground.ask(f"self.after({10 + key % 2 * 10}, see({key}));", f"a:{key}")
    ground.kill("p")
    error_ns[0] = 0
    ground.restart()

    ground.run(12)
    assert [ground.ask("len(self.seen)", f"a:{key}") for key in range(20)] == [1, 0] * 10
    ground.run(10)
    assert [ground.ask("self.seen", f"a:{key}") for key in range(20)] == [[key] for key in range(20)]


@only_in(*WITHOUT_KEYS)
def test_after_a_reboot_a_timer_waits_at_most_its_span(shape: Shape, error_ns) -> None:
    class Rebooting(Ground):
        boot = 0

        def _fill(self, kernel: Any) -> None:
            kernel.world.boot = self.boot
            super()._fill(kernel)

    error_ns[0] = HOUR_NS
    ground = Rebooting()
    ground.ask("self.after(10, see('due'));")
    ground.run(5)
    error_ns[0], ground.boot = 0, 1
    ground.restart()

    ground.run(9)
    assert ground.ask(see("not yet")) is None
    ground.run(2)
    assert ground.ask("self.seen") == ["not yet", "due"]
