"""A trace context is current in each handler and thread that follows from its message, and in no other."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from nodes.balancer.actor import Broker
from tests.telemetry.traced import (
    OTHER,
    OURS,
    PARENT_ID,
    SAMPLED,
    TRACE_ID,
    UNSAMPLED,
    Back,
    Crowd,
    Do,
    Front,
    Look,
    Source,
    Traced,
    seen,
)
from zactor import Actor, on
from zactor.kernel.connections.lane import FrameBuilder, Lane, frame
from zactor.kernel.formats.wire import MAIL, Letter, decode_frame
from zactor.testing import Stage

COUNTS = {"ask": 3, "asks": 40, "tell": 40, "send": 1, "publish": 3, "stream": 2, "map": 5, "after": 1}


def front_and_back(stage: Stage, where: str) -> None:
    process = "one" if where == "one process" else ""
    stage.add("back", Source, process=process)
    if where == "a pool":
        stage.add("pool", Broker, workers=["back"])
    stage.add("front", Front, process=process, back="pool" if where == "a pool" else "back")
    stage.subscribe("back", "front")


@pytest.mark.parametrize("where", ["one process", "two processes", "a pool"])
def test_the_context_goes_over_each_way_to_send_and_stays_with_its_message(virtual, where):
    traced = Traced(virtual)
    front_and_back(virtual, where)
    for what, count in COUNTS.items():
        for trace, wanted in ((SAMPLED, OURS), (None, ""), (UNSAMPLED, OURS)):
            seen.clear()
            traced.ask("front", Do(what=what), trace)
            virtual.run(3)
            assert [found for _, found in seen] == [wanted] * count, what


def test_a_thread_has_the_context_of_its_handler(virtual):
    traced = Traced(virtual)
    front_and_back(virtual, "one process")

    assert traced.ask("front", Do(what="thread")) == OURS


def test_the_messages_of_one_turn_each_have_their_own_context(virtual):
    traced = Traced(virtual)
    virtual.add("back", Back)
    for trace in (SAMPLED, SAMPLED, None, OTHER, OTHER, None):
        traced.tell("back", Look(), trace)
    virtual.settle()

    assert [found for _, found in seen] == [OURS, OURS, "", "ab" * 16, "ab" * 16, ""]


def test_every_leaves_the_trace(virtual):
    traced = Traced(virtual)
    front_and_back(virtual, "one process")
    traced.ask("front", Do(what="every"))
    virtual.run(5)

    assert seen == [("timer", "")] * 2


@pytest.mark.parametrize(("second", "wanted"), [(SAMPLED, OURS), (OTHER, ""), (None, "")])
def test_a_batch_is_in_a_trace_only_if_all_its_messages_are(virtual, second, wanted):
    traced = Traced(virtual)
    virtual.add("back", Source)
    traced.tell("back", Crowd())

    assert traced.ask("back", Crowd(), second) == wanted


def test_log_events_have_the_ids_unless_the_user_sets_them(virtual):
    class Own(Actor):
        @on
        def look(self, message: Look) -> str:
            self.log.info("own", trace_id="mine")
            return ""

    traced = Traced(virtual)
    virtual.add("back", Back)
    virtual.add("own", Own)
    traced.ask("back", Look())
    traced.ask("back", Look(), None)
    traced.ask("own", Look())

    with_context, without = virtual.logged("looked")
    assert (with_context["trace_id"], with_context["span_id"]) == (TRACE_ID, PARENT_ID)
    assert not {"trace_id", "span_id"} & without.keys()
    assert virtual.logged("own")[0]["trace_id"] == "mine"


def test_a_letter_without_a_context_has_no_more_bytes_and_an_older_process_skips_a_context():
    older = msgspec.defstruct("Older", [(name, Any, None) for name in Letter.__struct_fields__[:13]], array_like=True)
    batch = FrameBuilder()
    for trace in (None, SAMPLED):
        batch.add("kind", "to", "from", 1, 2, 3, 4, "body", trace=trace)
    plain, with_context = batch.letters

    assert plain == msgspec.msgpack.encode((0, 1, 2, 1, 2, 3, 4, "body", None))
    assert msgspec.msgpack.decode(with_context, type=older).body == "body"


def test_a_letter_that_is_encoded_again_keeps_its_context():
    lane = Lane(MAIL)
    lane.post("kind", "to", "from", (1, 2, 3, 4), "body", (10, ()), (), SAMPLED, is_message=True)
    lane.renew(lambda _number: 5)

    [letter] = decode_frame(frame(1, 1, (0, 0, 0), lane.batch.close())).letters
    assert (letter.trace, letter.ask.left_ns) == (SAMPLED, 5)


@pytest.mark.parametrize("trace", [b"short", bytes(600)])
def test_a_context_of_a_wrong_size_is_no_frame(trace):
    batch = FrameBuilder()
    batch.add("kind", "to", "from", 1, 2, 3, 4, "body", trace=trace)

    with pytest.raises(msgspec.ValidationError):
        decode_frame(frame(1, 1, (0, 0, 0), batch.close()))


def test_a_context_with_a_damaged_state_loses_only_the_state(virtual):
    traced = Traced(virtual)
    virtual.add("back", Back)

    assert traced.ask("back", Look(), SAMPLED + b",\xff") == TRACE_ID
