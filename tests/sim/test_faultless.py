"""The run without faults fails a system that does not come to rest, and work that always ends badly."""

from __future__ import annotations

import json
from itertools import count

import pytest
from msgspec.structs import replace

from tests.support.core_alone import HAS_PLATFORM
from zactor.cli.main import run as zactor
from zactor.sim import runner
from zactor.sim.faultless.course import ClientLoad, load_after
from zactor.sim.search.seed import search
from zactor.topology.read import load
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly

SOURCE = '''
import asyncio
from collections.abc import AsyncIterator

from zactor import Actor, Failure, Keyed, Message, Ref, Refused, Stream, Topic, Workload, method, on


class Serve(Message[None]):
    number: int


class Sale(Message[None]):
    key: str


class Prices(Stream[int]):
    pass


class Approve(Message[None]):
    pass


def broken_library():
    raise ConnectionError("no route")


class Back(Actor):
    @method(interleave=True)
    async def work(self, span_s: float) -> None:
        await self.sleep(span_s)

    @method
    async def slow(self) -> None:
        await self.sleep(1)

    @method
    def refuse(self, does: bool) -> None:
        if does:
            raise Refused("never")

    @on(interleave=True)
    async def prices(self, message: Prices) -> AsyncIterator[int]:
        while True:
            yield 1
            await self.sleep(5)

    @method
    def forget(self) -> None:
        self.laters = [*getattr(self, "laters", ()), self.later()]
        return self.laters[-1]

    @on
    def sold(self, message: Sale) -> None:
        pass


class Front(Actor):
    """Does `each` for each request. The texts keep a bug and its correct twin side by side."""

    each: str = "None"
    back: Ref[Back]
    sales: Topic[Sale]
    served = 0

    def on_start(self) -> None:
        self.kept = []

    @on(interleave=True)
    async def serve(self, message: Serve) -> None:
        self.served += 1
        try:
            result = eval(self.each, globals(), {"self": self, "n": self.served, "back": self.back})
            if hasattr(result, "__await__"):
                await result
        except (Failure, ConnectionError):
            pass

    @method
    def tick(self) -> None:
        pass

    @method(interleave=True)
    async def loop(self) -> None:
        while True:
            await self.sleep(1)

    @method(interleave=True)
    async def read_all(self) -> None:
        async for _ in self.stream(self.back, Prices(), timeout_s=3600):
            pass

    async def read_one(self, keeps: bool) -> None:
        prices = self.stream(self.back, Prices(), timeout_s=3600)
        self.kept += [prices] if keeps else []
        await anext(prices)

    async def hedge(self) -> None:
        self.cancel(self.ask(self.back, Back.work(span_s=1)))

    @method
    def echo(self) -> None:
        for _ in range(self.served):
            self.tell(self.back, Back.work(span_s=0))
        self.after(0.5, Front.echo())

    def child(self):
        self.kept = self.kept or [self.spawn(Back)]
        return self.kept[0]

    @method
    async def push(self) -> None:
        try:
            await self.ask(self.back, Back.work(span_s=0), timeout_s=0.1)
        except Failure:
            return
        self.kept.clear()
        self.after(0.2, Front.push())

    def begin_late(self, refusals: int) -> None:
        self.tell(self.back, Back.work(span_s=20))  # the rest lasts as long
        self.after(18, Front.retry(refusals=refusals))

    @method
    async def retry(self, refusals: int) -> None:
        try:
            await self.ask(self.back, Back.refuse(does=refusals > 0))
        except Refused:
            self.after(0.1, Front.retry(refusals=refusals - 1))

    async def tell_stopped(self) -> None:
        child = self.spawn(Back)
        self.stop(child)
        await self.sleep(0.01)
        self.tell(child, Back.slow())


class Guest(Workload):
    front: Ref[Serve]

    async def run(self) -> None:
        while True:
            operation = self.invoke("serve")
            try:
                self.answered(operation, await self.ask(self.target(), Serve(number=self.rng.randrange(10))))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.2)

    def target(self):
        return self.front


class Reader(Guest):
    async def run(self) -> None:
        self.subscribe(self.front, "sales")
        await super().run()

    @on
    def sold(self, message: Sale) -> None:
        pass


class Shopper(Guest):
    front: Keyed[Serve]

    def target(self):
        return self.front[str(self.rng.randrange(5))]
'''

DURABLE = """

from zactor import Workflow


class Keeper(Actor, durable=True):
    each: str = "None"

    @on
    def serve(self, message: Serve) -> None:
        eval(self.each)

    @method
    def tick(self) -> None:
        pass


class Cart(Actor, durable=True, keyed=True):
    each: str = "None"

    @on
    def serve(self, message: Serve) -> None:
        eval(self.each)


class Claim(Workflow):
    waits: str = ""

    async def run(self, message: Serve) -> None:
        await (eval(self.waits) if self.waits else self.receive(Approve))


class Office(Actor, durable=True):
    approves: str = ""
    claims: Keyed[Serve | Approve]
    served = 0

    @on
    def serve(self, message: Serve) -> None:
        self.served += 1
        self.tell(self.claims[str(self.served)], message)
        if self.approves:
            self.tell(self.claims[self.approves.replace("N", str(self.served))], Approve())
"""

_numbers = count()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("faultless")
    (folder / "resting.py").write_text(SOURCE + DURABLE if HAS_PLATFORM else SOURCE)
    return folder


def written(folder, nodes, sim="", workload="Guest"):
    file = folder / f"trial{next(_numbers)}.yaml"
    nodes = {name: each | {"kind": f"./resting.py:{each['kind']}"} for name, each in nodes.items()}
    file.write_text(
        f"name: t\nnodes: {json.dumps(nodes)}\n"
        f"sim: {{workload: ./resting.py:{workload}, links: {{front: front}}, clients: 2, {sim}}}\n"
    )
    return file


def plain(each):
    front = {"kind": "Front", "settings": {"each": each}, "links": {"back": "back"}}
    return {"front": front, "back": {"kind": "Back", "subscribe": {"front.sales": "shop.*"}}}


def office(waits, approves=""):
    front = {"kind": "Office", "settings": {"approves": approves}, "links": {"claims": "claims"}}
    return {"front": front, "claims": {"kind": "Claim", "shards": 1, "settings": {"waits": waits}}}


def faultless(file, halvings=3):
    topology = load(file)
    return runner.run(topology, replace(runner.plan_of(topology, 1), faults=(), load=ClientLoad(5000, halvings)))


BUGS = {
    "a mailbox fills": ("self.tell(back, Back.slow())", "the mailbox of back has not emptied", "slow"),
    "a handler hangs": ("n == 3 and self.tell(back, Back.work(span_s=1e6))", "a handler of work in back has", "work"),
    "a stream stays open": ("n == 3 and self.read_one(keeps=True)", "a stream of Prices in back has", "Prices"),
    "timers repeat": ("self.every(5, Front.tick())", "the timers tick of front grew", "tick"),
    "timers stay": ("self.after(3600, Front.tick())", "the timers tick of front grew", "tick"),
    "children stay": ("self.spawn(Back)", "the children Back of front grew", "Back"),
    "loops multiply": ("self.tell(self.ref, Front.loop())", "the handlers loop of front grew", "loop"),
    "messages multiply": ("n == 1 and self.echo()", "the messages work to back have multiplied", "work"),
    "asks stay open": (
        "self.ask(back, Back.forget() if n % 2 else Back.work(span_s=0), 0.1)",
        "unanswered asks",
        "forget",
    ),
    "an address is stale": (
        "self.stop(self.child()) if n == 3 else self.tell(self.child(), Back.refuse(does=False))",
        "which has gone",
        "refuse",
    ),
    "asks time out": ("self.ask(back, Back.work(span_s=0.2), timeout_s=0.1)", "no ask of work from front", "work"),
    "asks begin to time out": ("self.ask(back, Back.work(span_s=n / 100), timeout_s=0.1)", "succeeded after", "work"),
    "asks are refused": ("self.ask(back, Back.refuse(does=True))", "no ask of refuse from front", "refuse"),
    "tells are refused": ("self.tell(back, Back.refuse(does=True))", "no refuse was handled by back", "refuse"),
    "tells are lost": ("self.tell_stopped()", "no slow reached front", "slow"),
    "a thread raises": ("self.in_thread(broken_library)", "no call of broken_library()", "broken_library()"),
    "errors are logged": ("self.log.error('failed')", "no Serve was handled by front without an error", "Serve"),
    "nobody subscribes": ("self.publish(self.sales, Sale(key='shop/1'))", "reached a subscriber", "Sale"),
}

TWINS = {
    "a mailbox empties": "n % 10 == 0 and self.tell(back, Back.slow())",
    "a handler takes long": "self.tell(back, Back.work(span_s=25))",
    "a stream is closed": "self.read_one(keeps=False)",
    "a loop reads a stream": "n == 3 and self.tell(self.ref, Front.read_all())",
    "a request starts one loop": "n == 3 and self.tell(self.ref, Front.loop())",
    "a loop begins late": "n == 120 and self.every(0.1, Front.tick())",
    "timers run out": "self.after(40, Front.tick())",
    "children have a bound": "(name := f'c{self.rng.randrange(40)}') in self.kept "
    "or self.kept.append(self.spawn(Back, name) and name)",
    "some asks time out": "self.ask(back, Back.work(span_s=0.2 * self.rng.random()), timeout_s=0.1)",
    "asks begin to succeed late": "n % 8 == 1 and self.ask(back, Back.work(span_s=0 if n > 150 else 1), timeout_s=0.1)",
    "asks are withdrawn": "self.hedge()",
    "the stock runs out": "self.ask(back, Back.refuse(does=n > 5))",
    "some errors are logged": "n % 3 and self.log.error('failed')",
    "some keys have a subscriber": "self.publish(self.sales, Sale(key='shop.1' if n % 4 else 'other'))",
}


@pytest.mark.parametrize(("each", "text", "name"), BUGS.values(), ids=BUGS)
def test_a_bug_fails_and_its_report_names_the_entry_that_allows_it(folder, each, text, name):
    result = faultless(written(folder, plain(each)), 0 if "echo" in each else 3)  # that grows slowly at first

    assert (result.verdict, result.is_faultless) == ("violation", True)
    assert any(text in trouble.sentence() for trouble in result.unexplained), result.unexplained
    assert {trouble.allow[0] for trouble in result.unexplained} == {name}


def test_a_system_may_need_seconds_and_many_events_until_it_serves(folder):
    topology = load(written(folder, plain("self.ask(back, Back.work(span_s=int(n < 100)), timeout_s=0.1)")))
    plan = replace(runner.plan_of(topology, 2), faults=(), load=ClientLoad(200, 3))

    assert runner.run(topology, plan).unexplained == ()


@pytest.mark.parametrize(("refusals", "names"), [(80, []), (10**6, ["refuse"])])
def test_work_that_begins_after_the_clients_has_time_to_succeed(folder, refusals, names):
    topology = load(written(folder, plain(f"n == 1 and self.begin_late({refusals})")))
    plan = replace(runner.plan_of(topology, 2), faults=(), load=ClientLoad(200, 3))

    assert [trouble.allow[0] for trouble in runner.run(topology, plan).unexplained] == names


def test_a_client_counts_as_a_subscriber_although_it_is_stopped(folder):
    file = written(folder, plain("self.publish(self.sales, Sale(key='other'))"), workload="Reader")

    assert faultless(file).unexplained == ()


def test_an_allowed_trouble_fails_nothing(folder):
    assert faultless(written(folder, plain("self.spawn(Back)"), "allow: [Back]")).verdict == "ok"


@pytest.mark.parametrize("halvings", [0, pytest.param(3, marks=pytest.mark.extra)])
@pytest.mark.parametrize("each", TWINS.values(), ids=TWINS)
def test_a_correct_twin_passes(folder, each, halvings):
    result = faultless(written(folder, plain(each)), halvings)

    assert (result.verdict, result.unexplained) == ("ok", ())


@pytest.mark.platform
@pytest.mark.parametrize(
    ("kind", "each", "verdict"),
    [
        ("Keeper", "self.every(5, Keeper.tick())", "violation"),
        ("Keeper", "self.after(86400, Keeper.tick())", "ok"),
        ("Keeper", "self.log.error('failed')", "violation"),
        ("Cart", "self.log.error('failed')", "violation"),
        ("Cart", "message.number < 8 and self.log.error('failed')", "ok"),
    ],
)
def test_durable_actors_and_entities_have_the_same_rules(folder, kind, each, verdict):
    front = {"kind": kind, "settings": {"each": each}} | ({"shards": 1} if kind == "Cart" else {})

    result = faultless(written(folder, {"front": front}, workload="Shopper" if kind == "Cart" else "Guest"), 0)

    assert result.verdict == verdict, result.because


@pytest.mark.platform
@pytest.mark.parametrize(
    ("waits", "approves", "text"),
    [
        ("asyncio.Event().wait()", "", "began to await nothing that could come"),
        ("", "other-N", "no run of claims got the signal Approve that it awaits"),
        ("", "N", ""),
        ("self.receive(Approve, timeout_s=86400)", "", ""),
        ("asyncio.wait_for(asyncio.Event().wait(), 86400)", "", ""),
        ("self.sleep(86400)", "", ""),
    ],
)
def test_a_workflow_must_await_something_that_comes(folder, waits, approves, text):
    result = faultless(written(folder, office(waits, approves)))

    assert (result.verdict, text in result.because) == ("violation" if text else "ok", True), result.because


def test_the_clients_of_a_healthy_system_stop_early_and_those_of_every_tenth_seed_do_not(folder):
    file = written(folder, plain("None"))

    assert 6 * faultless(file).operations < faultless(file, 0).operations
    assert [seed for seed in range(1, 25) if not load_after(seed, 1).halvings] == [1, 11, 21]


def test_the_run_changes_no_other_run_of_its_seed(folder, monkeypatch):
    topology = load(written(folder, plain("None")))
    plan = runner.plan_of(topology, 3)
    long_run = runner.run(topology, plan)
    plans = []
    run = runner.run
    monkeypatch.setattr(runner, "run", lambda _, tried, **named: plans.append(tried) or run(topology, tried, **named))

    result = search(topology, plan, long_run).result

    assert [each.load is not None for each in plans][-2:] == [False, True]
    assert (result.trace, result.operations) == (long_run.trace, long_run.operations)


def test_a_failure_has_a_bundle_that_knows_the_fix(folder, tmp_path, capsys):
    file = written(folder, plain("self.spawn(Back)"))
    words = ["--record", "off", "--dir", str(tmp_path)]

    assert zactor(["sim", str(file), "--seed", "2", *words]) == 3
    assert "in the run without faults" in capsys.readouterr().out
    [bundle] = tmp_path.rglob("seed-2.json")
    assert zactor(["sim", str(bundle), "--story", *words]) == 3
    bundle.write_text(bundle.read_text().replace("self.spawn(Back)", "None"))
    assert zactor(["sim", str(bundle), *words]) == 0


def test_what_may_be_meant_stands_under_a_heading_also_for_one_seed(folder, tmp_path, capsys):
    file = written(folder, plain("self.kept.append(n) or (n == 2 and self.tell(back, Back.slow()))"))

    assert zactor(["sim", str(file), "--seed", "2", "--dir", str(tmp_path)]) == 0

    heading, grown, silent = capsys.readouterr().out.splitlines()[-3:]
    assert heading == "perhaps meant:"
    assert grown.startswith("  front.kept grew from 0 to ")
    assert silent.startswith("  back got no slow after ")


def test_what_only_a_fault_leaves_behind_is_named_with_that_fault(folder):
    topology = load(written(folder, plain("self.kept.append(n) or (n == 1 and self.tell(self.ref, Front.push()))")))
    passed = runner.SeedResult(seed=1, verdict="ok", events=1, operations=1000)

    result = search(topology, runner.plan_of(topology, 1), passed).result

    assert result.verdict == "ok"
    assert any(each.what.startswith("after a kill of back, front.kept grew") for each in result.remarks)
    assert all(each.what.startswith("after ") for each in result.remarks)


@pytest.mark.platform
def test_misdirected_reads_do_not_use_up_the_restarts_of_a_durable_node(folder):
    topology = load(written(folder, {"front": {"kind": "Keeper"}}))
    misreads = Fault(at_ns=10**9, do="misdirect", nodes=("front",), times=30)
    kill = Fault(at_ns=2 * 10**9, do="kill", nodes=("front",))

    result = runner.run(topology, replace(runner.plan_of(topology, 1), faults=(misreads, kill)))

    assert (result.has_failed, result.acted["misdirect"] > 1) == (False, True), result.because
