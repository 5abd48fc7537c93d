"""Which context a message gets from the running code, and the spans of code that is replayed. Without a stage."""

from __future__ import annotations

from contextvars import copy_context

import pytest
from opentelemetry import trace as api
from opentelemetry.sdk.trace import TracerProvider

from tests.telemetry.traced import OTHER, SAMPLED, UNSAMPLED, current
from zactor.telemetry.current import caller_trace, make_current, outgoing, span_context_of, trace_of
from zactor.telemetry.replayed import ReplayedCode, replayed_code
from zactor.telemetry.spans import SpanMaker
from zactor.telemetry.w3c import FLAGS_AT

OWN = SAMPLED[:16] + b"own span" + SAMPLED[FLAGS_AT:]


@pytest.mark.parametrize(
    ("entered", "cause", "wanted"),
    [(SAMPLED, SAMPLED, OWN), (SAMPLED, OTHER, OTHER), (UNSAMPLED, UNSAMPLED, UNSAMPLED)],
    ids=["own message", "another message", "not sampled"],
)
def test_an_open_span_is_the_parent_only_for_the_sampled_message_of_its_handler(entered, cause, wanted):
    def handler():
        make_current(entered, api.NonRecordingSpan(span_context_of(entered)))
        with api.use_span(api.NonRecordingSpan(span_context_of(OWN))):
            return outgoing(cause)

    assert copy_context().run(handler) == wanted


def test_an_open_span_is_the_parent_also_for_a_second_message_of_the_same_context():
    def handler(trace):
        make_current(trace)
        with api.use_span(api.NonRecordingSpan(span_context_of(OWN))):
            return outgoing(trace)

    decoded = [bytes(bytearray(SAMPLED)) for _ in range(2)]  # each frame brings an object of its own

    assert [copy_context().run(handler, trace) for trace in decoded] == [OWN, OWN]


def test_an_invalid_span_hides_no_context_and_none_ends_a_context():
    def program():
        make_current(SAMPLED, api.INVALID_SPAN)
        assert caller_trace() == SAMPLED
        make_current(OTHER)
        make_current(None)
        assert (caller_trace(), current()) == (None, "")

    copy_context().run(program)


def test_only_the_flags_of_the_standard_are_passed_on():
    span = api.NonRecordingSpan(api.SpanContext(1, 2, False, api.TraceFlags(0xFF)))

    assert trace_of(span) == (1).to_bytes(16) + (2).to_bytes(8) + b"\x03"


class Run:
    def __init__(self, *, is_live: bool) -> None:
        self.is_live = is_live
        self.now_ns = 7


def test_a_replay_opens_the_same_spans_again_and_only_a_new_turn_ends_them_after_its_commit():
    provider = TracerProvider(shutdown_on_exit=False)
    SpanMaker(provider)

    def execute(run: Run, seed: str):
        code = ReplayedCode(run, seed)
        replayed_code.set(code)
        spans = [provider.get_tracer("user").start_span(name) for name in "ab"]
        spans[0].end()
        assert spans[0].end_time is None
        for end in code.ends:
            end()
        return spans

    first, replayed, other = (
        copy_context().run(execute, Run(is_live=is_live), seed)
        for is_live, seed in ((True, "run:1"), (False, "run:1"), (True, "run:2"))
    )

    assert [each.context.span_id for each in first] == [each.context.span_id for each in replayed]
    assert len({each.context.span_id for each in (*first, *other)}) == 4
    assert (first[0].start_time > 7, first[0].end_time is not None) == (True, True)
    assert (replayed[0].start_time, replayed[0].end_time) == (7, None)
