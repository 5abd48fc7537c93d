"""Light runs equal the ordinary runs of their plans, keep to their trial, and find ordinary failures."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.protocols.bugs import Case
from zactor.cli.main import run as zactor
from zactor.sim import runner
from zactor.sim.heap import START_NS
from zactor.sim.light.world import LightNetwork
from zactor.sim.results.shrink import shrink
from zactor.sim.search.light_runs import LightRuns
from zactor.sim.search.seed import search
from zactor.sim.search.tactics import WATCHING, draw_tactics
from zactor.topology.read import load

pytestmark = pytest.mark.costly

TRIALS = Path(__file__).parents[2] / "configs" / "trials"

SOURCE = '''
from zactor import Actor, Bulk, Down, Failure, Message, Ref, Refs, Up, Workload, link, on


class Put(Message[int]):
    items: list[int]


class Store(Message[Bulk]):
    data: Bulk


class Dawdle(Message[None]):
    pass


class Copy(Message[None]):
    value: int


class Tick(Message[None]):
    pass


class Keeper(Actor):
    """Uses much that a kernel offers, and logs all that it sees."""

    peers: Refs[Copy | Dawdle] = link(own=True, overflow="drop")

    def on_start(self) -> None:
        for peer in self.peers:
            self.watch(peer)
        self.every(0.21, Tick())

    @on
    def down(self, message: Down) -> None:
        self.log.info("down", who=message.ref.name)

    @on
    def up(self, message: Up) -> None:
        self.log.info("up", who=message.ref.name)

    @on
    def put(self, message: Put) -> int:
        message.items.clear()
        for peer in self.peers:
            self.tell(peer, Copy(value=self.rng.randrange(1000)))
        return 0

    @on
    def copy(self, message: Copy) -> None:
        self.log.info("copied", value=message.value)

    @on
    def store(self, message: Store) -> Bulk:
        self.log.info("stored", size=len(message.data))
        return message.data

    @on(interleave=True)
    async def dawdle(self, message: Dawdle) -> None:
        try:
            await self.sleep(0.15)
        finally:
            self.log.info("dawdled")

    @on(interleave=True)
    async def tick(self, message: Tick) -> None:
        asked = self.ask(self.rng.choice(self.peers), Dawdle())
        await self.sleep(0.05)
        self.cancel(asked)
        try:
            await asked
        except Failure as failure:
            self.log.info("cancelled", sort=type(failure).__name__)


class Sender(Workload):
    keepers: Refs[Put | Store]

    async def run(self) -> None:
        while True:
            message = self.rng.choice([Put(items=[1, 2]), Store(data=b"x" * 100)])
            operation = self.invoke("put")
            try:
                await self.ask(self.rng.choice(self.keepers), message, timeout_s=0.4)
                self.answered(operation)
            except Failure as failure:
                self.unknown(operation, type(failure).__name__)
            assert getattr(message, "items", True), "the receiver has changed the sender's message"
            await self.sleep(0.07)


class Writer(Keeper):
    """Uses its disk in each way: awaited, by a callback, and without looking at the result."""

    @on
    async def copy(self, message: Copy) -> None:
        self.disk.append("first", b"x")
        self.then(self.disk.size("first"), lambda size, _: self.log.info("sized", size=size, dice=self.rng.random()))
        self.log.info("began", dice=self.rng.random())
        await self.disk.synced()
        offset = await self.disk.append("second", b"x")
        await self.disk.synced()
        self.log.info("wrote", offset=offset, timer=self.after(60, Tick()))


class Set(Message[None]):
    pass


class Mirror(Actor):
    """Sends its stamp once, so only a later request repairs a loss."""

    peers: Refs[Copy] = link(own=True, overflow="drop")
    stamp = 0

    def on_start(self) -> None:
        self.every(0.05, Tick())

    @on
    def tick(self, message: Tick) -> None:
        """Makes the wait for `settles` longer than a light run usually is."""

    @on
    def set(self, message: Set) -> None:
        self.stamp = self.now_ns()
        for peer in self.peers:
            self.tell(peer, Copy(value=self.stamp))

    @on
    def copy(self, message: Copy) -> None:
        self.stamp = max(self.stamp, message.value)


class Setter(Workload):
    mirrors: Refs[Set]
    rest_s: float = 0.2

    async def run(self) -> None:
        while True:
            operation = self.invoke("set")
            try:
                self.answered(operation, await self.ask(self.rng.choice(self.mirrors), Set(), timeout_s=0.4))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(self.rest_s)


class Mover(Mirror):
    """After three seconds it saves a mark, and only then the data for which the mark stands."""

    async def on_start(self) -> None:
        assert await self.disk.read("data") or not await self.disk.read("mark"), "the mark has no data"
        self.after(3, Tick())

    @on
    async def tick(self, message: Tick) -> None:
        await self.disk.replace("mark", b"x")
        await self.disk.replace("data", b"x")


def agree(actors: dict[str, Actor]) -> str | None:
    return None if len({each.stamp for each in actors.values()}) == 1 else "the stamps differ"
'''

MIRRORS = (
    "workload: ./light_kinds.py:Setter, settles: [./light_kinds.py:agree], without: [kill, power, blink, step, drift]"
)

KERNELS_OWN = {"peer_lost", "dead_letter", "dead_letters", "frame_refused"}
"""The log events that tell of frames and outboxes. No actor sees them."""


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    folder = tmp_path_factory.mktemp("light")
    (folder / "light_kinds.py").write_text(SOURCE)

    def write(kind="Keeper", sim="workload: ./light_kinds.py:Sender"):
        file = folder / "light.yaml"
        file.write_text(
            f"name: light\nnodes:\n  node: {{kind: ./light_kinds.py:{kind}, replicas: 3}}\nsim: {{{sim}}}\n"
        )
        return file

    return write


def calmed(topology):
    return replace(topology, sim=replace(topology.sim, strict=False))


def light_runs(topology, count):
    """Return light runs, each with its log events."""
    runs = LightRuns(topology, runner.plan_of(topology, 1), 1500)
    logs = [[] for _ in range(count)]
    return [(runs.run(number, listen=log.append), log) for number, log in enumerate(logs, 1)]


def seen_by_actors(log, until_ns):
    stamps = ("hlc", "message_id", "cause", "root_id", "because", "error")
    return sorted(
        (at_ns, node, event, str({name: value for name, value in fields.items() if name not in stamps}))
        for at_ns, _, node, event, fields in log
        if at_ns < until_ns and node != "nemesis" and event not in KERNELS_OWN
    )


def differing(topology, runs):
    """Return the numbers of the light runs whose plans give another ordinary run."""
    numbers = []
    for short, log in runs:
        again = []
        runner.run(topology, short.plan, again.append, limit_s=short.result.simulated_s)
        until_ns = log[-1][0] if log else 0
        if any(fault.do == "slow" for fault in short.plan.faults):  # after the healing, heartbeats hold up answers
            until_ns = min(until_ns, START_NS + short.plan.for_ns)
        if seen_by_actors(log, until_ns) != seen_by_actors(again, until_ns):
            numbers.append(short.plan.short_run)
    return numbers


@pytest.mark.extra(but_every=3)
@pytest.mark.parametrize("protocol", ["raft", "paxos", "abd"])
def test_the_ordinary_run_of_a_plan_equals_its_light_run(protocol, tmp_path):
    topology = load(Case(protocol, "none").write(tmp_path))
    runs = light_runs(topology, 12)

    assert differing(topology, runs) == []
    assert {"partition", "cut"} <= {fault.do for short, _ in runs for fault in short.plan.faults}
    assert [short.result.because for short, _ in runs if short.result.verdict == "violation"] == []


@pytest.mark.extra
def test_light_runs_have_down_up_lost_connections_cancelled_asks_bulk_and_copies(written):
    topology = load(written())
    runs = light_runs(topology, 20)

    events = Counter(fields.get("because") or event for _, log in runs for _, _, _, event, fields in log)

    assert {"down", "up", "stored", "cancelled", "dawdled", "ConnectionLost", "AskTimeout"} <= events.keys()
    assert [short.result.because for short, _ in runs if short.result.verdict == "violation"] == []
    assert len(differing(topology, runs)) <= 2  # a frame and a letter of one pass arrive in two parcels


@pytest.mark.invariants_of("Simulation", "ProcessWorld", "Nemesis", "TrialRun", "LightAdversary")
def test_disk_operations_that_do_not_suspend_their_handler_change_nothing(written):
    topology = load(written("Writer"))
    runs = light_runs(topology, 5)

    assert {"sized", "wrote"} <= {event for short, log in runs if not short.plan.knobs.sync_ns for *_, event, _ in log}
    assert differing(topology, runs) == []


@pytest.mark.extra
@pytest.mark.parametrize("name", ["raft-trial", "paxos-kv-trial", "paxos-trial"])
def test_the_shipped_protocols_have_light_runs(name):
    topology = load(TRIALS / f"{name}.yaml")
    runs = light_runs(topology, 10)

    assert sum(short.result.operations for short, _ in runs) > 0
    assert len(differing(topology, runs)) <= 3


@pytest.mark.extra
def test_a_light_run_keeps_to_without_spare_and_steady(written):
    sim = "workload: ./light_kinds.py:Setter, without: [power, cut, slow], spare: node/0, steady: node/1"

    faults = [fault for short, _ in light_runs(load(written("Mirror", sim)), 60) for fault in short.plan.faults]

    assert {"partition", "kill", "step"} <= {fault.do for fault in faults}
    assert [fault for fault in faults if fault.do in ("power", "cut", "slow", "rot", "stop") or fault.then_cut] == []
    assert [fault for fault in faults if not fault.others and "node/0" in fault.nodes] == []
    assert {fault.nodes for fault in faults if fault.do in ("step", "drift")} == {("node/2",)}


@pytest.mark.parametrize(("protocol", "has_changes"), [("raft", True), ("abd", False), ("paxos", False)])
def test_only_a_protocol_with_changes_gets_mostly_splits(protocol, has_changes, tmp_path, monkeypatch):
    drawn = []

    def draw(rng, **facts):
        drawn.append(facts["has_changes"])
        return draw_tactics(rng, has_changes=False)

    monkeypatch.setattr("zactor.sim.search.light_runs.draw_tactics", draw)

    light_runs(load(Case(protocol, "none").write(tmp_path)), 4)

    assert drawn == [has_changes] * 3


@pytest.mark.extra
def test_a_calm_start_has_all_clients_and_no_fault(written):
    plans = [short.plan for short, _ in light_runs(calmed(load(written())), 12)]

    assert {(len(plan.clients) >= 3, bool(plan.joins_ns)) for plan in plans} == {(True, False)}
    assert min(fault.at_ns for plan in plans for fault in plan.faults) >= 500_000_000


@pytest.mark.extra
def test_a_busy_calm_start_leaves_events_for_the_faults(written):
    topology = load(written("Mirror", "workload: ./light_kinds.py:Setter, settings: {rest_s: 0}"))

    runs = light_runs(calmed(topology), 6)

    assert min(short.result.simulated_s for short, _ in runs) > 0.6


def first_find(topology, **fields):
    plan = replace(runner.plan_of(topology, 1), faults=(), for_ns=10**9, **fields)
    return search(topology, plan, replace(runner.run(topology, plan), events=100_000))


def test_a_crash_falls_between_two_syncs_of_a_late_handler_that_sends_nothing(written):
    found = first_find(load(written("Mover", "workload: ./light_kinds.py:Setter, settings: {rest_s: 2}")))

    assert "the mark has no data" in found.result.because


@pytest.mark.extra
def test_a_find_has_the_tiny_bounds_of_its_seed_but_not_those_of_the_kernel(written):
    journal = {"zactor.storage.journal.READ_SIZE": 4096}
    topology = load(written("Mirror", f"{MIRRORS}, settles_at_rest: true, heal: 2s"))

    found = first_find(topology, bounds=journal | {"zactor.kernel.scheduler.RUN_TURNS": 1})

    assert (found.result.verdict, found.plan.bounds) == ("violation", journal)
    assert runner.run(topology, found.plan).trace == found.result.trace


@pytest.mark.extra
def test_a_find_shrinks_mostly_by_light_runs(tmp_path, monkeypatch):
    topology = load(Case("paxos", "counts_old_promise").write(tmp_path))
    plan, result, *_ = first_find(topology)
    ordinary = []
    monkeypatch.setattr("zactor.sim.results.shrink.run", lambda *a, **k: ordinary.append(a) or runner.run(*a, **k))

    found = shrink(topology, plan, result, 60)

    assert (plan.knobs.is_instant, runner.run(topology, found.plan)) == (True, found.result)
    assert len(found.plan.faults) < len(plan.faults)
    assert len(ordinary) < found.runs / 2


def test_a_violation_that_no_ordinary_run_shows_is_not_reported(tmp_path, monkeypatch):
    topology = load(Case("abd", "none").write(tmp_path))
    monkeypatch.setattr(LightNetwork, "cut", lambda *_: 1 / 0)
    plan = replace(runner.plan_of(topology, 1), faults=(), for_ns=10**9)

    outcome = search(topology, plan, replace(runner.run(topology, plan), events=10_000), light_depth=4)

    assert (outcome.result.verdict, outcome.lack) == ("idle", "ordinary runs did not repeat their violations")


@pytest.mark.extra
def test_a_protocol_that_needs_later_requests_passes_unless_it_must_settle_at_rest(written, tmp_path):
    code = zactor(["sim", str(written("Mirror", MIRRORS)), "--seeds", "1..2", "--dir", str(tmp_path)])

    assert (code, list(tmp_path.rglob("seed-*"))) == (0, [])


@pytest.mark.extra
def test_a_protocol_that_must_settle_at_rest_fails_with_a_file_a_story_and_a_recording(written, tmp_path, capsys):
    file = written("Mirror", f"{MIRRORS}, settles_at_rest: true")

    code = zactor(["sim", str(file), "--seeds", "1..2", "--json", "--dir", str(tmp_path)])
    found = next(each for each in map(json.loads, capsys.readouterr().out.splitlines()) if each["short_run"])
    [bundle] = tmp_path.rglob(f"seed-{found['seed']}.json")
    again = zactor(["sim", str(bundle), "--story", "--dir", str(tmp_path)])
    printed = capsys.readouterr()

    assert (code, again, "still happens" in printed.err, "differs" in printed.err) == (3, 3, True, False)
    assert "Copy(value=" in printed.out
    assert zactor(["replay", "node/0", "-r", str(bundle.with_suffix(""))]) == 0


def test_the_summary_counts_the_schedules_and_says_why_there_are_no_light_runs(written, tmp_path, capsys):
    file = written(
        "Mirror", "workload: ./light_kinds.py:Setter, for: 5s, paths: [{between: [node/0, node/1], delay: 5ms}]"
    )

    zactor(["sim", str(file), "--seeds", "1..2", "--dir", str(tmp_path)])

    [line] = [each for each in capsys.readouterr().out.splitlines() if each.startswith("schedules tried: ")]
    assert line.endswith("; light runs would try more, but the trial has `paths`")


def test_a_broadcast_may_reach_only_a_bare_majority(tmp_path, monkeypatch):
    def draw(rng, **facts):
        assert facts["has_broadcasts"]
        return WATCHING._replace(reaches=("majority",), lose_chance=100, events=100)

    monkeypatch.setattr("zactor.sim.search.light_runs.draw_tactics", draw)

    _, (short, _) = light_runs(load(Case("paxos", "none").write(tmp_path)), 2)

    assert {(fault.do, fault.others[0].partition("/")[0]) for fault in short.plan.faults} == {("cut", "legislator")}
    assert set(Counter(fault.at_ns for fault in short.plan.faults).values()) == {1}
