"""What a trial says of itself, by `strict` and `down`, decides which faults come and which failures count."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from zactor.cli.main import run as zactor
from zactor.errors import UserError
from zactor.sim import runner
from zactor.sim.heap import SECOND_NS
from zactor.sim.search.outages import draw_outage
from zactor.sim.search.seed import search
from zactor.topology.read import load
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly

SOURCE = '''
from zactor import Actor, Failure, Message, Refs, Refused, Workload, on
from zactor.judges import Verdict


class Knock(Message[None]):
    number: int


class Recovered(Message[None]):
    pass


class Door(Actor):
    def on_start(self) -> None:
        self.is_recovering = True
        self.after(1, Recovered())
        self.knocked_ns = self.now_ns()

    @on
    def recovered(self, message: Recovered) -> None:
        self.is_recovering = False

    @on
    async def knock(self, message: Knock) -> None:
        await self.open(message.number)

    async def open(self, number: int) -> None:
        pass


class Jamming(Door):
    """Refuses all if it starts between its first two writes."""

    async def on_start(self) -> None:
        self.is_jammed = await self.disk.read("state") == b"half"

    async def open(self, number: int) -> None:
        if self.is_jammed:
            raise Refused("jammed")
        if not await self.disk.read("state"):
            await self.disk.replace("state", b"half")
            await self.disk.replace("state", b"whole")


class Impatient(Door):
    async def open(self, number: int) -> None:
        assert self.now_ns() - self.knocked_ns < 13e9, "nobody has come for long"
        self.knocked_ns = self.now_ns()


class Timing(Door):
    reading: str = "self.now_ns()"
    reads: bool = False

    async def open(self, number: int) -> None:
        began = eval(self.reading)
        await (self.disk.read("state") if self.reads else self.disk.replace("state", b"x"))
        assert eval(self.reading) > began


class Punctual(Door):
    """Has a bug behind a deadline that its timer meets to the nanosecond."""

    test: str

    async def open(self, number: int) -> None:
        first_ns = self.now_ns()
        await self.disk.read("state")
        second_ns = self.now_ns()
        await self.sleep(0.1)
        assert not eval(self.test)


class Guest(Workload):
    doors: Refs[Knock]

    async def run(self) -> None:
        for number in range(10**6):
            operation = self.invoke("knock", number)
            try:
                self.answered(operation, await self.ask(self.rng.choice(self.doors), Knock(number=number), 0.5))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.5)


def first_knocks_succeed(operations) -> Verdict | None:
    is_lost = any(each.call.arguments == (0,) and each.outcome != "ok" for each in operations)
    return Verdict("violation", "a first knock failed") if is_lost else None
'''


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    folder = tmp_path_factory.mktemp("doors")
    (folder / "doors.py").write_text(SOURCE)

    def write(node, sim, workload="Guest"):
        file = folder / "doors.yaml"
        file.write_text(
            f"name: doors\nnodes: {{door: {{kind: ./doors.py:{node}}}}}\n"
            f"sim: {{workload: ./doors.py:{workload}, clients: 2, heal: 5s, {sim}}}\n"
        )
        return file

    return write


def searched(file, seed=1, events=4000):
    """Search after a long run without faults."""
    topology = load(file)
    plan = replace(runner.plan_of(topology, seed), faults=(), for_ns=SECOND_NS)
    return search(topology, plan, replace(runner.run(topology, plan), events=events, operations=1000))


@pytest.mark.parametrize(
    ("node", "sim", "seed", "events", "rule", "calm_rule"),
    [
        ("Door", "judges: [./doors.py:first_knocks_succeed]", 1, 1500, "./doors.py:first_knocks_succeed", ""),
        ("Impatient", "without: [partition]", 3, 1, "unexplained", "unexplained"),
    ],
    ids=["an early fault", "a long fault"],
)
def test_each_failure_counts_and_strict_false_only_calms_the_start(written, node, sim, seed, events, rule, calm_rule):
    strict = searched(written(node, sim), seed, events).result
    calm = searched(written(node, f"{sim}, strict: false"), seed, events).result

    assert (strict.verdict, strict.rule, calm.rule) == ("violation", rule, calm_rule)


def test_a_short_run_that_is_stuck_fails_its_seed_and_its_plan_repeats_that(written):
    file = written("Jamming", "")

    plan, result, *_ = searched(file, events=100_000)

    assert (result.verdict, result.rule, plan.knobs.is_instant) == ("stuck", "progress", True)
    assert runner.run(load(file), plan).trace == result.trace


def test_a_check_that_fails_after_early_faults_gets_the_key_that_calms_the_start(written, tmp_path, capsys):
    file = written("Door", "judges: [./doors.py:first_knocks_succeed]")

    code = zactor(["sim", str(file), "--seeds", "1..3", "--record", "off", "--dir", str(tmp_path)])

    assert code == 3
    assert "if your check relies on a calm start, write `strict: false`" in capsys.readouterr().err


def test_an_outage_follows_for_and_keeps_to_spare_and_without(written):
    topology = load(written("Door, replicas: 3", "for: 100s, spare: door/0, without: [slow]"))
    faults = [each for run in range(1, 20) for each in draw_outage(topology, runner.plan_of(topology, 1), run).faults]
    calm = load(written("Door", "without: [partition, pause]"))

    assert {fault.do for fault in faults} == {"partition", "pause"}
    assert {fault.nodes for fault in faults} == {("door/1",), ("door/2",)}
    assert all(70 * SECOND_NS < fault.for_ns <= 100 * SECOND_NS - fault.at_ns for fault in faults)
    assert draw_outage(calm, runner.plan_of(calm, 1), 1) is None


READINGS = ("now_ns() // 1000", "wall_ns() / 1e9", "clock.raw_ns()", "clock.time_ns()", "clock.machine()")


@pytest.mark.parametrize("settings", ["{}", "{reads: true}", *(f"{{reading: 'self.{each}'}}" for each in READINGS)])
def test_an_actor_may_rely_on_the_time_that_its_disk_takes(written, settings):
    outcome = searched(written(f"Timing, settings: {settings}", "without: [step]"), events=500)

    assert (outcome.result.rule, outcome.lack) == ("", "an actor needs time to pass between two of its turns")


@pytest.mark.parametrize("test", ["self.now_ns() >= second_ns + 10**8", "self.now_ns() <= first_ns + 10**8"])
def test_a_failure_at_an_exact_deadline_counts(written, test):
    topology = load(written(f"Punctual, settings: {{test: '{test}'}}", ""))
    passed = runner.SeedResult(seed=1, verdict="ok", events=500, operations=1000)

    outcome = search(topology, runner.plan_of(topology, 1), passed)

    assert (outcome.result.rule, outcome.lack) == ("unexplained", "")


def crashes(file, *faults):
    topology = load(file)
    schedule = tuple(Fault(at_ns=int(at_s * SECOND_NS), do=do, nodes=(node,)) for at_s, do, node in faults)
    acted = runner.run(topology, replace(runner.plan_of(topology, 1), faults=schedule, for_ns=5 * SECOND_NS)).acted
    return sum(acted.get(kind, 0) for kind in ("kill", "blink", "stop"))


RECOVERING = "{at_most: 1, recovering: is_recovering}"


@pytest.mark.parametrize(
    ("limit", "faults", "count"),
    [
        ("0", [(2, "blink", "door")], 0),
        ("2", [(2, "blink", "door")], 2),
        ("1", [(2, "kill", "door/0"), (2.05, "stop", "door/1")], 1),
        ("1", [(2, "fail_sync", "door/0"), (3, "kill", "door/1")], 0),
        ("1", [(2, "kill", "door/0"), (2.9, "kill", "door/1")], 2),
        (RECOVERING, [(2, "kill", "door/0"), (2.9, "kill", "door/1")], 1),
        (RECOVERING, [(2, "kill", "door/0"), (2.9, "kill", "door/0")], 2),
        (RECOVERING, [(0.5, "kill", "door")], 0),
        (RECOVERING, [(2, "kill", "door/0"), (4, "kill", "door/1")], 2),
    ],
)
def test_a_crash_beyond_down_is_skipped(written, limit, faults, count):
    assert crashes(written("Door, replicas: 3", f"down: {{door: {limit}}}"), *faults) == count


@pytest.mark.parametrize(
    ("down", "text"),
    [
        ("{dor: 1}", "Did you mean"),
        ("{door: many}", "sim.down.door"),
        ("{door: {recovering: is_recovering}}", "at_most"),
        ("{door: {at_most: 1, recovering: recovers}}", "cannot read 'recovers' of door/0"),
    ],
)
def test_a_wrong_down_is_an_error(written, down, text):
    with pytest.raises(UserError, match=text):
        crashes(written("Door, replicas: 3", f"down: {down}"), (2, "kill", "door/0"))
