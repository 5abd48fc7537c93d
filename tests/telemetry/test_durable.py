"""Trace context, spans and failure records of durable actors, entities and runs, through crashes."""

from __future__ import annotations

from typing import Any

import pytest
from opentelemetry.sdk.trace import sampling
from opentelemetry.trace import StatusCode

from tests.telemetry.traced import (
    OTHER,
    OURS,
    SAMPLED,
    TRACE_ID,
    UNSAMPLED,
    Back,
    Do,
    Look,
    Traced,
    failure_records,
    look,
    seen,
    tracers,
)
from zactor import Actor, Attempt, Message, Ref, Refused, Workflow, link, on
from zactor.stateful.durable.entries import RUN_TRACE
from zactor.stateful.durable.timers import Timer
from zactor.stateful.entities import rows
from zactor.testing import Simulated

pytestmark = [pytest.mark.costly, pytest.mark.platform]


class Charged(Message[None]):
    error: str = ""


def charge(fails: int, attempt: Attempt) -> None:
    look("step")
    if fails < 0:
        raise Refused("no")
    if attempt.number <= fails:
        raise ConnectionError("the bank is away")


class Account(Actor, durable=True):
    back: Ref[Any] = link()

    @on
    def do(self, message: Do) -> Any:
        match message.what:
            case "tell":
                self.tell(self.back, Look())
            case "after":
                self.after(20, Look(where="timer"))
            case "every":
                self.every(20, Look(where="timer"))
            case "asking step":
                self.step(ask_back, self.back, then=Charged)
            case "step" | "failing step" | "refused step":
                fails = {"step": 1, "failing step": 9, "refused step": -1}[message.what]
                self.step(charge, fails, then=Charged, retries=1, pause_s=20)
        return look("account")

    @on
    def look(self, message: Look) -> str:
        return look(message.where)

    @on
    def charged(self, message: Charged) -> None:
        look("then")


class KeyedAccount(Account, durable=True, keyed=True):
    pass


class DurableBack(Back, durable=True):
    pass


def add_account(stage: Any, kind: type) -> str:
    stage.add("back", DurableBack)
    is_keyed = kind is KeyedAccount
    stage.add("account", kind, back="back", **({"shards": 1} if is_keyed else {}))
    return "account:ada" if is_keyed else "account"


both_kinds = pytest.mark.parametrize("kind", [Account, KeyedAccount])


@both_kinds
def test_told_messages_timers_and_steps_keep_their_context_through_a_kill_and_every_has_none(simulated, kind):
    simulated.allow_failures(ConnectionError, "account")
    traced = Traced(simulated)
    account = add_account(simulated, kind)
    simulated.settle()
    simulated.kill("back", stay=True)
    for what in ("tell", "after", "step"):
        assert traced.ask(account, Do(what=what)) == OURS
    traced.ask(account, Do(what="tell"), None)
    traced.ask(account, Do(what="every"), OTHER)
    simulated.run(0.5)
    seen.clear()

    simulated.kill(account)
    simulated.start("back")
    simulated.run(25)

    assert sorted(seen) == [
        ("back", ""),
        *((each, OURS) for each in ("back", "step", "then")),
        ("timer", ""),
        ("timer", OURS),
    ]


async def ask_back(back: Ref[Any], attempt: Attempt) -> None:
    await attempt.ask_async(back, Look())


def test_the_ask_of_a_step_is_below_its_attempt(virtual):
    traced = Traced(virtual, spans=True)
    traced.ask(add_account(virtual, Account), Do(what="asking step"))
    virtual.run(1)

    assert traced.tree()[-1].endswith("attempt ask_back > process back/Look")


def test_a_timer_with_a_context_has_no_field_that_older_versions_lack():
    timer = Timer(1, 2, ("kind", b""), zone=SAMPLED.hex())

    assert Timer(*timer.entry()).trace == SAMPLED
    assert len(timer.entry()) == 8
    assert Timer(1, 2, ("kind", b""), line="0 * * * *", zone="UTC").trace is None


def test_a_shard_keeps_a_context_only_as_long_as_its_message(virtual):
    traced = Traced(virtual)
    traced.ask(add_account(virtual, KeyedAccount), Do(what="tell"))
    virtual.settle()
    [shard] = virtual._leader("account:ada").durable.shards.values()
    assert not list(shard.entries.of(rows.OUTGOING_TRACE))

    shard.entries.put(f"{rows.OUTGOING_TRACE}00back 1", SAMPLED)  # an older leader has delivered its message
    shard.outboxes.load()

    assert not list(shard.entries.of(rows.OUTGOING_TRACE))


def test_the_calls_of_one_bundle_each_have_their_own_context(virtual):
    traced = Traced(virtual)
    account = add_account(virtual, KeyedAccount)
    traced.ask(account, Look())
    answers = [traced.within(trace, virtual.start_ask, account, Look()) for trace in (SAMPLED, None, OTHER)]

    assert [each.result() for each in answers] == [OURS, "", "ab" * 16]


@both_kinds
def test_a_step_has_one_span_with_one_for_each_attempt_and_nothing_else_has_any(virtual, kind):
    virtual.allow_failures(ConnectionError, "account")
    traced = Traced(virtual, spans=True)
    traced.ask(add_account(virtual, kind), Do(what="step"))
    virtual.run(25)

    step = "process account/Do > step charge"
    assert traced.tree()[1:] == [
        "process account/Do > process account/Charged",
        step,
        *[f"{step} > attempt charge"] * 2,
    ]
    assert len(traced.spans) == 5
    attempts = [
        (each.attributes["zactor.step.attempt"], each.status.status_code) for each in traced.named("attempt charge")
    ]
    assert attempts == [(1, StatusCode.ERROR), (2, StatusCode.UNSET)]


@both_kinds
@pytest.mark.parametrize(("what", "count"), [("step", 0), ("refused step", 0), ("failing step", 1)])
def test_only_a_failed_last_attempt_is_a_record(virtual, kind, what, count):
    virtual.allow_failures(ConnectionError, "account")
    traced = Traced(virtual)
    with failure_records() as records:
        traced.ask(add_account(virtual, kind), Do(what=what))
        virtual.run(25)

    found = [(each.failure, each.node, each.step, each.attempt, each.trace_id, each.exc_info[0]) for each in records]
    assert found == [("step_failed", "account", "charge", 2, TRACE_ID, ConnectionError)] * count


# --- runs
class Start(Message[None]):
    what: str = ""


class Approve(Message[None]):
    pass


class Order(Workflow):
    back: Ref[Any] = link()

    async def run(self, start: Start) -> None:
        if start.what == "again":
            self.tell(self.back, Look(where="before"))
            self.continue_as_new(Start(what="short"))
        if start.what == "bug":
            with tracers[-1].start_as_current_span("own"):
                raise KeyError("a bug")
        if start.what:
            await self.step(charge, 9 if start.what == "failing" else 0)
            return
        with tracers[-1].start_as_current_span("first"):
            await self.step(charge, 0)
        with tracers[-1].start_as_current_span("long"):
            tracers[-1].start_span("early").end()
            await self.receive(Approve)
        await self.sleep(30)
        await self.ask(self.back, Look())
        await self.step(charge, 1, retries=1)


def add_order(stage: Any) -> None:
    stage.add("back", DurableBack)
    stage.add("orders", Order, back="back", shards=1)


def run_through_kills(traced: Traced, trace: bytes | None) -> None:
    stage = traced.stage
    add_order(stage)
    traced.tell("orders:1", Start(), trace)
    stage.run(2)
    stage.kill("orders:1")
    traced.ask("orders:1", Approve(), OTHER)
    stage.kill("orders:1")
    stage.result("orders:1")
    stage.run(0.5)


@pytest.mark.parametrize(("trace", "wanted"), [(UNSAMPLED, OURS), (None, "")])
def test_a_run_stays_in_the_trace_of_its_start_whatever_wakes_it(simulated, trace, wanted):
    simulated.allow_failures(ConnectionError, "orders")
    run_through_kills(Traced(simulated), trace)

    assert seen == [("step", wanted), ("back", wanted), ("step", wanted), ("step", wanted)]
    assert RUN_TRACE not in simulated._leader("orders:1").durable.shards[0].entity("1").entries.values


def test_a_run_is_one_trace_through_kills_and_no_span_is_exported_twice(simulated):
    simulated.allow_failures(ConnectionError, "orders")
    traced = Traced(simulated, spans=True)
    run_through_kills(traced, SAMPLED)

    below = ["first", "long", "long > early", "process back/Look", *["step charge"] * 2]
    below += ["step charge > attempt charge"] * 3
    assert traced.tree() == ["run Order", *(f"run Order > {each}" for each in below)]
    [run] = traced.named("run Order")
    [signal] = traced.named("process orders/Approve")
    assert run.attributes["zactor.run.outcome"] == "done"
    assert (signal.context.trace_id.to_bytes(16), signal.links[0].context.span_id) == (OTHER[:16], run.context.span_id)
    assert len(traced.spans) == 11


@pytest.mark.parametrize("sampler", [None, sampling.TraceIdRatioBased(1)])
def test_continue_as_new_begins_a_trace_with_a_link(virtual, sampler):
    traced = Traced(virtual, spans=True, sampler=sampler)
    add_order(virtual)
    traced.tell("orders:1", Start(what="again"))
    virtual.run(2)

    first, second = traced.named("run Order")
    assert traced.tree() == ["run Order", "run Order > process back/Look"]
    assert traced.tree(f"{second.context.trace_id:032x}")[-1] == "run Order > step charge > attempt charge"
    assert (second.parent, second.links[0].context.span_id) == (None, first.context.span_id)
    assert first.attributes["zactor.run.outcome"] == "continued"


def test_the_spans_of_a_turn_that_parks_its_run_are_not_exported(virtual):
    virtual.allow_failures(KeyError, "orders")
    traced = Traced(virtual, spans=True)
    add_order(virtual)
    traced.tell("orders:1", Start(what="bug"))
    virtual.run(2)

    assert virtual.status("orders:1").status == "parked"
    assert not traced.spans


@pytest.mark.parametrize(("what", "kind", "step"), [("bug", KeyError, None), ("failing", ConnectionError, "charge")])
def test_a_parked_run_is_one_record_also_if_a_step_has_parked_it(virtual, what, kind, step):
    virtual.allow_failures((KeyError, ConnectionError), "orders")
    traced = Traced(virtual)
    add_order(virtual)
    with failure_records() as records:
        traced.tell("orders:1", Start(what=what))
        virtual.run(2)

    [record] = records
    assert (record.failure, record.node, record.key, record.message_type) == ("run_parked", "orders", "1", "Order")
    assert (record.trace_id, record.exc_info[0], getattr(record, "step", None)) == (TRACE_ID, kind, step)


@pytest.mark.extra
def test_an_agent_with_its_own_instrumentation_is_one_trace_through_a_crash_at_each_await():
    from pydantic_ai import Agent
    from pydantic_ai.capabilities import Instrumentation
    from pydantic_ai.models.instrumented import InstrumentationSettings

    from zactor.workflows.agents import ZactorDurability

    simulated = Simulated(1)  # it is not entered: its guard would refuse the clock that these spans read
    traced = Traced(simulated, spans=True)
    spans = Instrumentation(InstrumentationSettings(tracer_provider=traced.provider))
    agents[:] = [Agent("test", name="support", capabilities=[ZactorDurability(), spans])]
    simulated.add("chats", Support, shards=1)
    simulated.crash_at_every_await("chats")
    traced.tell("chats:1", Start())
    simulated.run(60)

    tree = traced.tree()
    assert tree[0] == "run Support"
    assert not [each for each in tree if "?" in each]
    assert len([each for each in tree if each.endswith("support")]) == 1, tree
    assert len(tree) == len(traced.spans)


agents: list[Any] = []


class Support(Workflow):
    async def run(self, start: Start) -> None:
        await agents[0].run("Hello")


def test_a_new_leader_drops_the_contexts_of_delivered_messages_and_keeps_those_of_waiting_ones(virtual):
    traced = Traced(virtual)
    account = add_account(virtual, KeyedAccount)
    traced.ask(account, Do(what="tell"))
    virtual.settle()
    leader = virtual._leader(account)
    leader.kernel.is_on_hold = True
    traced.ask(account, Do(what="tell"))
    [shard] = leader.durable.shards.values()
    [(waiting, _)] = shard.entries.of(rows.OUTGOING_TRACE)

    shard.entries.put(rows.OUTGOING_TRACE + waiting.replace(" 2", " 1"), SAMPLED)
    shard.outboxes.load()

    assert [name for name, _ in shard.entries.of(rows.OUTGOING_TRACE)] == [waiting]
