"""The short runs of a seed: what they find, what they leave alone, and that a failure repeats without its storm."""

from __future__ import annotations

import json
from collections import Counter

import pytest
from msgspec.structs import replace

from tests.protocols.bugs import CORRECT, Case
from zactor.account.troubles import Trouble
from zactor.cli.main import run as zactor
from zactor.errors import UserError
from zactor.sim import runner
from zactor.sim.results.shrink import shrink
from zactor.sim.search.light_runs import LightRuns
from zactor.sim.search.novelty import Novelty
from zactor.sim.search.seed import search
from zactor.sim.search.short_runs import run_short
from zactor.topology.read import load
from zactor.trials.campaigns.summary import summary
from zactor.trials.chaos import schedule_of

pytestmark = pytest.mark.costly

SOURCE = '''
from zactor import Actor, Envelope, Failure, Message, Ref, Workload, on
from zactor.judges import Verdict


class Add(Message[int]):
    amount: int


class Open(Message[None]):
    pass


class Reset(Message[None]):
    pass


class Total(Actor):
    total: int = 0
    opened = frozenset()
    unopened = ""

    @on
    def add(self, message: Add, envelope: Envelope) -> int:
        if envelope.sender.name not in self.opened:
            self.unopened = f"{envelope.sender.name} adds, and has opened no account"
        self.total += message.amount
        return self.total

    @on
    def open(self, message: Open, envelope: Envelope) -> None:
        self.opened |= {envelope.sender.name}

    @on
    def reset(self, message: Reset) -> None:
        self.total = 0


class Founded(Message[None]):
    pass


class Tickets(Total):
    """Gives numbers that are unique by its count of starts, which it saves too late at its very first start."""

    async def on_start(self) -> None:
        self.total = 10**6 * len(await self.disk.read("starts"))
        if self.total:
            await self.count_start(Founded())
        else:
            self.after(0.2, Founded())

    @on
    async def count_start(self, message: Founded) -> None:
        await self.disk.replace("starts", bytes(self.total // 10**6 + 1))


class Idle(Actor):
    pass


class Adder(Workload):
    model = "counter"
    total: Ref[Add | Open | Reset]

    async def run(self) -> None:
        while True:
            await self.add()
            await self.sleep(0.1)

    async def add(self) -> bool:
        operation = self.invoke("add", 1)
        try:
            self.answered(operation, await self.ask(self.total, Add(amount=1), timeout_s=0.5))
        except Failure as failure:
            self.unknown(operation, failure)
            return False
        return True


class Resetter(Adder):
    async def run(self) -> None:
        await self.ask(self.total, Reset())
        await self.sleep(0.3)
        await super().run()


class Depositor(Adder):
    async def run(self) -> None:
        assert await self.add(), "the first deposit has failed"
        await super().run()


class Complainer(Adder):
    """Notices by itself that a crash has lost the sum."""

    async def run(self) -> None:
        highest = 0
        while True:
            operation = self.invoke("add", 1)
            try:
                total = await self.ask(self.total, Add(amount=1), timeout_s=0.5)
            except Failure as failure:
                self.unknown(operation, failure)
            else:
                self.answered(operation, total)
                if total < highest:
                    self.bad_answer("the sum has shrunk")
                highest = total
            await self.sleep(0.1)


class Opener(Adder):
    """Marks its first operation, for a judge that counts on it."""

    async def run(self) -> None:
        await self.open()
        await super().run()

    async def open(self) -> None:
        operation = self.invoke("add", 1, key="open")
        try:
            self.answered(operation, await self.ask(self.total, Open(), timeout_s=0.4))
        except Failure as failure:
            self.unknown(operation, failure)


class Registrar(Adder):
    """Repeats its first operation until that succeeds, and counts on its second one."""

    async def run(self) -> None:
        while not await self.add():
            await self.sleep(0.01)
        await Opener.open(self)
        await super().run()


class Careless(Adder):
    async def run(self) -> None:
        operation = self.invoke("add", 1)
        self.answered(operation, await self.ask(self.total, Add(amount=1), timeout_s=0.2))
        await super().run()


class Once(Adder):
    async def run(self) -> None:
        while not await self.add():
            await self.sleep(0.1)


class GivesUp(Adder):
    async def run(self) -> None:
        self.unknown(self.invoke("add", 1), "it has not even tried")


def opened(operations) -> Verdict | None:
    is_closed = any(each.call.key == "open" and each.outcome == "unknown" for each in operations)
    return Verdict("violation", "an account was not opened") if is_closed else None


def is_open(actors: dict[str, Actor]) -> str | None:
    return getattr(actors.get("total"), "unopened", "") or None


def together(operations) -> Verdict | None:
    times_ns = [each.invoked_ns for each in operations if each.call.key == "open"]
    return Verdict("violation", "a client was late") if times_ns and times_ns[-1] > times_ns[0] + 10**8 else None


def answered(operations) -> Verdict | None:
    return None if any(each.outcome == "ok" for each in operations) else Verdict("violation", "no answer at all")


def grows(operations) -> Verdict | None:
    sums = [each.call.result for each in operations if each.outcome == "ok"]
    return Verdict("violation", "a sum came twice") if len(set(sums)) < len(sums) else None


def fragile(operations) -> Verdict | None:
    assert len(operations) >= 200
'''

NO_CRASHES = "without: [kill, power, blink]"


@pytest.fixture(scope="module")
def trial(tmp_path_factory):
    folder = tmp_path_factory.mktemp("totals")
    (folder / "totals.py").write_text(SOURCE)

    def make(workload="Adder", judges="linearizable", sim=NO_CRASHES, more="", kind="Total"):
        file = folder / "totals.yaml"
        file.write_text(
            f"name: totals\nnodes:\n  total: {{kind: ./totals.py:{kind}}}\n  other: {{kind: ./totals.py:Idle}}\n"
            f"sim: {{workload: ./totals.py:{workload}, judges: [{judges}], {sim}}}\n{more}"
        )
        return load(file)

    return make


def outcome_of(topology, seed=1, depth=1):
    plan = runner.plan_of(topology, seed)
    return search(topology, plan, runner.run(topology, plan), depth)


def short_runs(topology, count):
    return [run_short(topology, 1, number, 10_000) for number in range(1, count + 1)]


@pytest.mark.extra
def test_the_faults_of_a_storm_give_the_same_run_without_the_storm(tmp_path):
    topology = load(Case("raft", "none").write(tmp_path))
    runs = short_runs(topology, 10)

    for short in runs:
        again = runner.run(topology, short.plan)
        assert (again.events, again.operations, again.acted) == (
            short.result.events,
            short.result.operations,
            short.result.acted,
        )
    faults = [fault for short in runs for fault in short.plan.faults]
    assert all(any(getattr(fault, mark) for fault in faults) for mark in ("in_flight", "then_cut", "at_once"))


@pytest.mark.parametrize(
    "case",
    [
        Case("paxos", "counts_old_promise"),
        *(
            pytest.param(Case(*names), marks=pytest.mark.extra)
            for names in (("raft", "commits_old_term"), ("raft", "forgets_vote"), ("paxos", "forgets_promise"))
        ),
    ],
    ids=str,
)
def test_short_runs_find_a_bug_that_needs_aimed_faults(case, tmp_path):
    topology = load(case.write(tmp_path))

    assert any(run_short(topology, 1, number, 10_000).result.verdict == "violation" for number in range(1, 3000))


@pytest.mark.extra(but_every=3)
@pytest.mark.parametrize("case", CORRECT, ids=str)
def test_short_runs_find_nothing_in_a_correct_protocol(case, tmp_path):
    assert {short.result.verdict for short in short_runs(load(case.write(tmp_path)), 4)} == {"idle"}


@pytest.mark.extra
def test_a_seed_keeps_the_result_of_its_long_run_and_to_its_budget(trial):
    topology = trial()
    long_run = runner.run(topology, runner.plan_of(topology, 1))

    usual = outcome_of(topology).result
    runs = LightRuns(topology, runner.plan_of(topology, 1), 10_000)
    spent = sum(runs.run(number).cost for number in range(1, usual.short_runs))

    assert replace(usual, short_runs=0).public() == long_run.public()
    assert 0 < spent < long_run.events
    assert outcome_of(topology, depth=3).result.short_runs > usual.short_runs


def test_a_nemesis_is_all_that_its_topology_gets(trial):
    assert outcome_of(trial(more="nemesis: [{at: 1s, do: pause, node: total, for: 1s}]")).result.short_runs == 0


@pytest.mark.extra
def test_a_storm_causes_no_fault_that_the_trial_leaves_out(trial):
    runs = short_runs(trial(sim="without: [power, cut, slow]"), 60)
    faults = [fault for short in runs for fault in short.plan.faults]

    assert {"partition", "kill"} <= {fault.do for fault in faults}
    assert [fault for fault in faults if fault.do in ("power", "cut", "slow", "rot") or fault.then_cut] == []


@pytest.mark.invariants_of("Storm")
def test_a_node_that_asks_for_a_pause_before_its_restart_gets_it(tmp_path):
    file = Case("abd", "none").write(tmp_path)
    file.write_text(file.read_text() + "nodes: {replica: {restart: {backoff: 1s..2s}}}\n")

    faults = [fault for short in short_runs(load(file), 6) for fault in short.plan.faults]

    assert {fault.at_once for fault in faults if fault.do in ("kill", "power")} == {False}


@pytest.mark.extra
def test_no_fault_of_any_run_is_aimed_at_a_spared_node(trial):
    topology = trial(sim="spare: total")  # a crash would lose its sum
    plans = [*(runner.plan_of(topology, seed) for seed in range(20)), *(each.plan for each in short_runs(topology, 20))]

    aimed = Counter(name for plan in plans for fault in plan.faults for name in fault.nodes)

    assert (aimed["total"], aimed["other"] > 0) == (0, True)
    assert outcome_of(topology).result.verdict == "ok"


def test_the_faults_of_real_processes_keep_to_spare_and_without(trial):
    faults = schedule_of(trial(sim="spare: total, without: [pause], for: 60s"))

    assert {fault.nodes for fault in faults} == {("other",)}
    assert {fault.do for fault in faults} == {"kill", "partition", "slow"}


def test_a_trial_that_spares_every_node_is_refused(trial):
    with pytest.raises(UserError, match=r"sim\.spare: no node is left to inject faults into"):
        runner.check(trial(sim="spare: [total, other]"))


PATHS = ", paths: [{between: [total, other], delay: 1ms}]"
LIGHT_OR_NOT = pytest.mark.parametrize("paths", ["", PATHS], ids=bool)


@pytest.mark.extra(but_every=3)
@LIGHT_OR_NOT
@pytest.mark.parametrize(
    ("workload", "judge"),
    [
        ("Depositor", ""),
        ("Opener", "opened"),
        ("Opener", "together"),
        ("Opener", "is_open"),
        ("Registrar", "opened"),
    ],
)
def test_a_check_that_counts_on_a_calm_start_passes_with_strict_false(trial, workload, judge, paths):
    topology = trial(workload, judge and f"./totals.py:{judge}", f"strict: false, {NO_CRASHES}{paths}")

    outcome = outcome_of(topology, depth=6)

    assert (outcome.result.verdict, bool(outcome.lack)) == ("ok", bool(paths))


@pytest.mark.extra
def test_a_failure_that_a_client_has_not_caught_fails_its_seed(trial):
    assert outcome_of(trial("Careless"), depth=5).result.rule == "mistake"


@pytest.mark.extra
def test_a_judge_that_needs_the_end_of_a_history_raises_no_alarm(trial):
    outcome = outcome_of(trial(judges="./totals.py:answered"), depth=5)

    assert (outcome.result.verdict, outcome.lack) == ("ok", "")


@pytest.mark.extra
@LIGHT_OR_NOT
def test_a_users_judge_convicts_also_after_a_calm_start(trial, paths):
    topology = trial(judges="./totals.py:grows", sim=f"clients: 3, strict: false{paths}")
    plan = replace(runner.plan_of(topology, 1), faults=())

    found = search(topology, plan, runner.run(topology, plan), 20)

    assert (found.result.verdict, found.plan.joins_ns) == ("violation", {})
    assert min(fault.at_ns for fault in found.plan.faults) >= 500_000_000


@pytest.mark.parametrize("paths", ["", pytest.param(PATHS, marks=pytest.mark.extra)], ids=bool)
def test_a_users_judge_convicts_a_bug_that_needs_a_fault_in_the_first_moments(trial, paths):
    topology = trial(judges="./totals.py:grows", sim=f"clients: 2{paths}", kind="Tickets")
    plan = replace(runner.plan_of(topology, 1), faults=())

    found = search(topology, plan, runner.run(topology, plan), 60)

    assert found.result.rule == "./totals.py:grows"
    assert min(fault.at_ns for fault in found.plan.faults if not fault.others) < 500_000_000


@pytest.mark.extra
def test_with_strict_false_the_clients_of_a_storm_begin_together_and_without_faults(trial, monkeypatch):
    runs = []

    def noted(*values, **options):
        runs.append(run_short(*values, **options))
        return runs[-1]

    monkeypatch.setattr("zactor.sim.search.seed.run_short", noted)

    outcome_of(trial("Resetter", sim=f"strict: false, {NO_CRASHES}{PATHS}"), depth=12)

    assert {(short.result.verdict, bool(short.plan.joins_ns)) for short in runs} == {("idle", False)}
    assert min(fault.at_ns for short in runs for fault in short.plan.faults) >= 300_000_000
    assert "slow" in {fault.do for short in runs for fault in short.plan.faults}


@pytest.mark.extra
def test_a_client_that_complains_of_a_later_fault_is_heard(trial):
    topology = trial("Complainer", judges="", sim="")
    plan = replace(runner.plan_of(topology, 1), faults=())

    result = search(topology, plan, runner.run(topology, plan), 20).result

    assert (result.rule, result.short_run > 0) == ("answer", True)


def raising(actor, kind, place):
    if actor[0] == "@":
        because = f"{actor}: {kind}: 7 (in handler Work(), /a/{place})"
        return runner.SeedResult(seed=1, verdict="violation", rule="mistake", because=because)
    trouble = Trouble(sort="exception", kind=f"{kind} in add()", what="", allow=(kind,), actor=actor, place=place)
    return runner.SeedResult(seed=1, verdict="violation", rule="unexplained", unexplained=(trouble,))


@pytest.mark.parametrize("actor", ["total", "@client-0"])
@pytest.mark.parametrize(
    ("kind", "place", "is_same"),
    [("TypeError", "totals.py:22", False), ("KeyError", "totals.py:24", False), ("KeyError", "totals.py:22", True)],
)
def test_shrinking_does_not_trade_an_exception_for_another(trial, monkeypatch, actor, kind, place, is_same):
    topology = trial()
    plan = runner.plan_of(topology, 1)
    first = raising(actor, "KeyError", "totals.py:22")
    other = raising(f"{actor}1", kind, place)
    monkeypatch.setattr(
        "zactor.sim.results.shrink.run", lambda _topology, tried, *_, **__: first if tried.faults else other
    )

    found = shrink(topology, plan, first)

    assert (len(found.plan.faults), found.result) == ((0, other) if is_same else (1, first))


def test_a_judge_that_raises_in_a_short_run_fails_the_seed_unless_that_is_allowed(trial):
    failed = outcome_of(trial(judges="./totals.py:fragile"), depth=4)
    allowed = outcome_of(trial(judges="./totals.py:fragile", sim=f"{NO_CRASHES}, allow: [fragile()]"), depth=4)

    assert (failed.result.rule, allowed.result.verdict) == ("unexplained", "ok")
    assert "seed 1 skips its remaining short runs after an error in short run" in allowed.warning


def test_a_protocol_that_decides_once_counts_by_all_its_runs(trial):
    result = outcome_of(trial("Once")).result

    assert (result.verdict, result.operations < 10, result.short_runs > 30) == ("ok", True, True)


def test_a_client_that_gives_up_is_stuck(trial):
    assert outcome_of(trial("GivesUp")).result.verdict == "stuck"


def test_the_bundle_of_a_short_run_repeats_it(trial, tmp_path, capsys):
    topology = trial("Once", sim="")  # a crash loses the sum, and the long run has none before the clients are done
    words = ["--json", "--dir", str(tmp_path / "home")]

    code = zactor(["sim", topology.file, "--seed", "1", *words])
    found = json.loads(capsys.readouterr().out)
    zactor(["sim", str(next((tmp_path / "home").rglob("seed-1.json"))), *words])
    again = json.loads(capsys.readouterr().out)

    assert (code, found["verdict"], found["short_run"] > 0) == (3, "violation", True)
    assert again == found | {"short_runs": 0}


@pytest.mark.extra
def test_the_summary_has_the_figures_of_the_long_runs_also_if_a_short_run_fails(trial, tmp_path, capsys):
    topology = trial("Once", sim="")
    long_runs = [runner.run(topology, runner.plan_of(topology, seed)) for seed in (1, 2)]

    zactor(["sim", topology.file, "--seeds", "1..2", "--record", "off", "--dir", str(tmp_path / "home")])
    printed = capsys.readouterr().out

    assert "in short run" in printed
    assert set(list(summary(long_runs))[1:6]) <= set(printed.splitlines())


def test_novelty_counts_what_the_last_quarter_of_the_seeds_has_added():
    first, second, third = ((("", name), ("", name)) for name in "abc")
    novelty = Novelty()
    for reached in [[first]] * 5 + [[second], [first, third], [second]]:
        novelty.add(reached)

    assert (novelty.count, novelty.lately()) == (3, (2, 1))
