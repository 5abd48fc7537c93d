"""The spans of handlers, with the SDK of OpenTelemetry and an exporter in memory."""

from __future__ import annotations

import pytest
from opentelemetry.sdk.trace import sampling
from opentelemetry.trace import SpanKind, StatusCode

from nodes.balancer.actor import Broker
from nodes.hello.actor import Greet, Greeter
from tests.telemetry.traced import OTHER, OURS, SAMPLED, UNSAMPLED, Back, Crowd, Do, Front, Look, Source, Traced, seen
from zactor import Actor, ActorFailed, Refused, method
from zactor.kernel.cell import Mail
from zactor.kernel.tracing import enter


@pytest.fixture
def traced(virtual):
    found = Traced(virtual, spans=True)
    virtual.add("back", Source)
    virtual.add("pool", Broker, workers=["back"])
    virtual.add("front", Front, back="pool")
    return found


def test_each_handler_of_a_user_has_a_span_below_its_sender_and_a_balancer_has_none(traced):
    traced.ask("front", Do(what="ask"))
    traced.ask("front", Do(what="stream"))

    below = ["process front/Do > process back/Look"] * 2 + ["process front/Do > process back/Looks"]
    assert traced.tree() == ["process front/Do"] * 2 + below
    assert len(traced.spans) == 5
    assert [each.name for each in traced.spans][2] == "process front/Do", "an async handler ends after its asks"


def test_a_span_follows_the_conventions_and_has_no_value_of_the_message(traced):
    traced.ask("back", Look(where="a value"))

    [span] = traced.spans
    assert (span.kind, span.status.status_code) == (SpanKind.CONSUMER, StatusCode.UNSET)
    assert dict(span.attributes) == {
        "messaging.system": "zactor",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "back",
        "messaging.destination.template": "back/Look",
        "messaging.message.id": traced.stage.logged("looked")[0]["message_id"],
        "zactor.node": "back",
        "zactor.message.type": "Look",
    }
    assert traced.stage.logged("looked")[0]["span_id"] == f"{span.context.span_id:016x}"


def test_a_method_has_a_span_also_among_other_messages_of_its_turn(virtual):
    traced = Traced(virtual, spans=True)
    virtual.add("counter", Counter)
    for _ in range(2):
        traced.tell("counter", Counter.add(1), None)
    virtual.settle()

    assert [each.name.lower() for each in traced.spans] == ["process counter/add"] * 2


class Counter(Actor):
    @method
    def add(self, amount: int) -> int:
        return amount


def test_a_span_that_the_handler_opens_is_the_parent_of_its_messages_and_events(traced):
    traced.ask("front", Do(what="own span"))
    traced.stage.settle()

    assert traced.tree()[2:] == ["process front/Do > own > process back/Look"] * 2
    assert traced.stage.logged("within")[0]["span_id"] == f"{traced.named('own')[0].context.span_id:016x}"


def test_a_failure_marks_the_span_and_a_refusal_does_not(traced):
    with pytest.raises(Refused):
        traced.ask("back", Look(where="forbidden"))
    with pytest.raises(ActorFailed):
        traced.ask("back", Look(where="nowhere"))

    refused, failed = traced.spans
    assert (refused.status.status_code, refused.attributes["zactor.refused"]) == (StatusCode.UNSET, "Refused")
    assert (failed.status.status_code, failed.attributes["error.type"]) == (StatusCode.ERROR, "LookupError")
    assert failed.events[0].attributes["exception.message"] == "no such place"


def test_each_time_of_every_begins_a_trace(traced):
    traced.ask("front", Do(what="every"))
    traced.stage.run(5)

    ticks = traced.named("process front/Look")
    assert [each.parent for each in ticks] == [None, None]
    assert len({each.context.trace_id for each in traced.spans}) == 3


def test_a_batch_of_several_traces_begins_one_with_a_link_to_each(traced):
    traced.tell("back", Crowd(), OTHER)
    traced.ask("back", Crowd())

    [span] = traced.spans
    assert (span.parent, span.attributes["messaging.batch.message_count"]) == (None, 2)
    assert [each.context.trace_id.to_bytes(16) for each in span.links] == [OTHER[:16], SAMPLED[:16]]


@pytest.mark.parametrize(("sampler", "count"), [(None, 0), (sampling.ALWAYS_ON, 1)])
def test_the_sampler_decides_about_a_context_that_is_not_sampled(virtual, sampler, count):
    traced = Traced(virtual, spans=True, sampler=sampler)
    virtual.add("back", Back)

    assert traced.ask("back", Look(), UNSAMPLED).startswith(OURS[:32])
    assert len(traced.spans) == count


def test_a_trace_that_the_sampler_drops_at_its_root_goes_on_without_spans(virtual):
    traced = Traced(virtual, spans=True, sampler=sampling.DEFAULT_OFF)
    virtual.add("back", Back)
    virtual.add("front", Front, back="back")
    traced.ask("front", Do(what="ask"), None)

    assert not traced.spans
    assert len({found for _, found in seen} - {""}) == 1


def test_a_context_ends_at_a_shipped_handler(virtual):
    traced = Traced(virtual, spans=True)
    virtual.add("greeter", Greeter)
    traced.ask("greeter", Greet(name="ada"))
    cell = virtual.kernel("greeter").cells["greeter"]
    mail = Mail(Greet(name="ada"), 1, 0, 1, 0, None, trace=SAMPLED)

    enter(cell, cell.handlers[Greet].function, mail, cell.variables.copy())

    assert (mail.trace, traced.spans) == (None, [])
