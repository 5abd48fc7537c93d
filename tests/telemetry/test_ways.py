"""The context on the rarer ways of a message: from clients, in packed and large values, in jobs and in batches."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any

import pytest
from opentelemetry.sdk.trace import sampling
from opentelemetry.trace import StatusCode

from nodes.balancer.actor import Broker
from tests.telemetry.traced import (
    OTHER,
    OURS,
    SAMPLED,
    TRACE_ID,
    UNSAMPLED,
    Back,
    Crowd,
    Look,
    Looks,
    Source,
    Traced,
    failure_records,
    look,
    seen,
    tracers,
)
from zactor import Actor, ActorFailed, AskTimeout, AsyncClient, Bulk, Later, Message, Ref, Topic, method, on
from zactor.telemetry.current import make_current
from zactor.telemetry.w3c import SPAN_ID_AT, STATE_AT
from zactor.values.wire.codec import packer


def test_each_call_of_a_client_has_the_context_of_its_task_and_leaves_none_behind(virtual):
    async def calls(client: AsyncClient, trace: bytes | None) -> None:
        make_current(trace)
        await client.ask("back", Look())
        await client.send("back", Look())
        await client.ask_soon(lambda: (client.ref("back"), Look()))
        assert len([each async for each in client.stream("back", Looks())]) == 2
        assert len([each async for each in client.map("back", [Look()] * 3, window=1)]) == 3
        with pytest.raises(TypeError, match="idempotent"):
            client.ask("back", Look(), retry=True)

    async def program(client: AsyncClient) -> None:
        for trace in (SAMPLED, None):
            await asyncio.create_task(calls(client, trace))

    Traced(virtual)
    virtual.add("back", Source)
    virtual.run(program)

    assert [found for _, found in seen] == [OURS] * 8 + [""] * 8


@dataclass
class Part:
    size: int


class Packed(Message[None]):
    part: Part
    anything: Any = None


class Large(Message[None]):
    content: Bulk


class Number(Message[None]):
    value: int


class Sink(Actor):
    @on
    def take(self, _message: Packed | Large | Number) -> None:
        look("sink")


@pytest.mark.parametrize(
    "message", [Packed(part=Part(1)), Large(content=bytes(100_000)), Number(value=1 << 70)], ids=lambda each: each.wire
)
def test_packed_values_bulk_and_long_numbers_keep_the_context_of_each_message(virtual, message):
    traced = Traced(virtual)
    virtual.add("sink", Sink)
    for trace in (SAMPLED, SAMPLED, SAMPLED, OTHER, None, SAMPLED):
        traced.tell("sink", message, trace)
    virtual.settle()

    assert packer(Packed) is not None
    assert [found for _, found in seen] == [OURS, OURS, OURS, "ab" * 16, "", OURS]


class Sender(Actor):
    back: Ref[Look]
    news: Topic[Look]

    @on
    def look(self, _message: Look) -> str:
        return ""

    @method
    async def burst(self, how: str) -> None:
        """Send before, within and after a span of the handler's own."""
        for name in ("", "", "own", ""):
            if not name:
                await self._send(how)
                continue
            with tracers[-1].start_as_current_span(name):
                await self._send(how)
                await self._send(how)

    async def _send(self, how: str) -> None:
        if how == "send":
            await self.send(self.back, Look())
        elif how == "publish":
            self.publish(self.news, Look())
        elif how == "after":
            self.after(1, Look())
        else:
            self.tell(self.back, Look())


@pytest.mark.parametrize("process", ["", "one"], ids=["two processes", "one process"])
def test_alike_messages_of_one_handler_each_have_the_span_in_which_they_were_sent(virtual, process):
    traced = Traced(virtual, spans=True)
    virtual.add("back", Back, process=process)
    virtual.add("sender", Sender, process=process, back="back")
    virtual.subscribe("back", "sender")
    for how in ("tell", "send", "publish", "after"):
        before = len(traced.spans)
        traced.ask("sender", Sender.burst(how))
        virtual.run(2)
        spans = traced.spans[before:]
        names = {each.context.span_id: each.name for each in spans}

        parents = [names[each.parent.span_id] for each in spans if each.name.endswith("/Look")]
        assert [name == "own" for name in parents] == [False, False, True, True, False], how


def test_a_job_that_waits_in_a_balancer_keeps_its_own_context(virtual):
    class Slow(Actor):
        @on
        async def look(self, _message: Look) -> str:
            await self.sleep(1)
            return look("job")

    traced = Traced(virtual)
    virtual.add("back", Slow)
    virtual.add("pool", Broker, workers=["back"])
    for trace in (SAMPLED, None, OTHER) * 2:
        traced.tell("pool", Look(), trace)
    virtual.run(10)

    assert [found for _, found in seen] == [OURS, "", "ab" * 16] * 2


class Gatherer(Actor):
    back: Ref[Look]

    @on(batch=2, wait_s=1)
    def crowd(self, _messages: list[Crowd], laters: list[Later[str]]) -> None:
        self.tell(self.back, Look())
        for later in laters:
            later.reply(look("batch"))

    @on(batch=2, wait_s=1)
    def numbers(self, _messages: list[Number], laters: list[Later[None]]) -> None:
        raise LookupError


@pytest.mark.parametrize(("second", "wanted"), [(UNSAMPLED, OURS), (OTHER, ""), (None, "")], ids=range(3))
def test_the_messages_and_the_failure_of_a_batch_are_in_a_trace_only_if_the_whole_batch_is(virtual, second, wanted):
    traced = Traced(virtual)
    virtual.add("back", Back)
    virtual.add("gatherer", Gatherer, back="back")
    traced.tell("gatherer", Crowd())
    traced.ask("gatherer", Crowd(), second)
    virtual.settle()
    with failure_records() as records:
        traced.tell("gatherer", Number(value=1))
        with pytest.raises(ActorFailed):
            traced.ask("gatherer", Number(value=2), second)

    assert {found for _, found in seen} == {wanted}
    assert seen[-1][0] == "back"
    assert [getattr(each, "trace_id", "") for each in records] == [wanted and TRACE_ID]


@pytest.mark.parametrize(
    ("traces", "links"),
    [
        ((UNSAMPLED, UNSAMPLED), None),
        ((UNSAMPLED, None), 1),
        ((UNSAMPLED, OTHER), 2),
        ((SAMPLED, SAMPLED), 1),
        ((None, None), 0),
    ],
    ids=range(5),
)
def test_a_batch_has_no_span_only_if_none_of_its_messages_would(virtual, traces, links):
    traced = Traced(virtual, spans=True)
    virtual.add("back", Source)
    for trace in traces:
        traced.tell("back", Crowd(), trace)
    virtual.run(2)

    assert [len(each.links) for each in traced.spans] == ([] if links is None else [links])


class Sleeper(Actor):
    @method(interleave=True)
    async def fail_after(self, seconds: int) -> None:
        await self.sleep(seconds)
        raise LookupError


def test_the_span_of_an_async_handler_ends_with_its_failure_and_a_cancellation_is_none(virtual):
    traced = Traced(virtual, spans=True)
    virtual.add("sleeper", Sleeper)
    with pytest.raises(AskTimeout):
        traced.ask("sleeper", Sleeper.fail_after(1000))
    virtual.run(1)
    with pytest.raises(ActorFailed):
        traced.ask("sleeper", Sleeper.fail_after(1))

    cancelled, failed = traced.spans
    assert (cancelled.status.status_code, cancelled.attributes["zactor.cancelled"]) == (StatusCode.UNSET, True)
    assert (failed.status.status_code, failed.attributes["error.type"]) == (StatusCode.ERROR, "LookupError")


@pytest.mark.parametrize(
    ("sampler", "parent", "is_sampled"),
    [
        (None, SAMPLED, True),
        (None, UNSAMPLED, False),
        (sampling.ALWAYS_ON, UNSAMPLED, True),
        (sampling.ParentBased(sampling.ALWAYS_ON, remote_parent_not_sampled=sampling.ALWAYS_ON), UNSAMPLED, True),
        (sampling.ParentBased(sampling.ALWAYS_ON, remote_parent_sampled=sampling.ALWAYS_OFF), SAMPLED, False),
    ],
    ids=range(5),
)
def test_a_reserved_span_has_the_trace_of_its_parent_and_the_decision_of_the_sampler(
    virtual, sampler, parent, is_sampled
):
    traced = Traced(virtual, spans=True, sampler=sampler)
    maker = virtual.hooks_of_tracing["spans"]

    own = maker.reserve("run", parent, OTHER)
    maker.resume("run", own, parent, {}, 1).end()

    assert own[:STATE_AT] == parent[:SPAN_ID_AT] + OTHER[SPAN_ID_AT : STATE_AT - 1] + bytes([is_sampled])
    assert [each.context.span_id for each in traced.spans] == [int("cd" * 8, 16)] * is_sampled
    assert maker.start("next", "INTERNAL", None, {}).trace[:SPAN_ID_AT] != parent[:SPAN_ID_AT]
