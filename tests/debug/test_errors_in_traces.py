"""Which errors a trace marks as failures, and how a W3C trace id finds its requests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from zactor import Actor, Refused, method
from zactor.debug.display.formatting import decoded, error_in
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import MessageFacts, verdict_of
from zactor.errors import ActorFailed, AskTimeout
from zactor.kernel.addresses import NotServed, NotYet
from zactor.kernel.caller import Caller
from zactor.message import encode, format_id
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.recording.values import freeze
from zactor.sim.virtual import Virtual
from zactor.topology.model import Instance

OURS = b"o" * 16
OTHER = b"x" * 16


@pytest.mark.parametrize(
    ("error", "fate"),
    [
        ("replication.NotLeader", "answered"),
        ("replication.SessionExpired", "answered"),
        (NotServed.wire, "answered"),
        (NotYet.wire, "answered"),
        (Refused.wire, "refused"),
        (ActorFailed.wire, "failed"),
        (AskTimeout.wire, "failed"),
        ("", "failed"),
    ],
)
def test_an_error_is_routine_or_a_refusal_or_a_failure(error: str, fate: str) -> None:
    assert verdict_of(MessageFacts("answered", is_ask=True, error=error, failure="why")).fate == fate


def test_an_error_is_read_from_a_frame_and_from_a_recorded_result() -> None:
    assert error_in([Refused.wire, "no", "detail"]) == (Refused.wire, "no")
    assert error_in(decoded(encode(freeze(NotYet("wait"))))) == (NotYet.wire, "wait")
    assert error_in(decoded(encode(freeze(ValueError("bad"))))) == ("ValueError", "bad")
    assert [error_in(damaged) for damaged in ([], ["a", "b"], "text", None)] == [None] * 4


class Shelf(Actor):
    @method
    def put(self, content: bytes) -> None:
        pass


def test_a_trace_id_finds_each_of_its_requests_once_and_the_oldest_first(tmp_path: Path) -> None:
    virtual = Virtual(1)
    kernel = virtual.add("p")
    about = {"instances": [Instance("shelf", "shelf", "", "", {}, {}, None)]}
    recorder = Recorder(kernel, Mapped(tmp_path / "p.1.rec", 0, 0), about.copy)
    kernel.life.add("shelf", Shelf)
    virtual.add("outside")
    virtual.start()
    virtual.run()
    outside = virtual.outside("outside")
    caller = Caller(outside._cell)
    asks = [
        caller.in_trace(trace and trace + b"parent:1\x01", outside.ask, outside.to("shelf"), Shelf.put(content))
        for trace, content in ((OURS, b"first"), (OTHER, OURS), (None, OURS), (OURS, b"last"))
    ]
    virtual.result(asks[-1])
    recorder.close()
    first, *_, last = (each.id for each in asks)
    local = last + 100  # a request that never left its process
    events = [
        {"hlc": 1, "root_id": format_id(local), "trace_id": OURS.hex()},
        {"hlc": 2, "trace_id": OURS.hex()},
        {"hlc": 3, "root_id": format_id(local + 1), "trace_id": OTHER.hex()},
        {"hlc": 1 << 62, "root_id": format_id(first), "trace_id": OURS.hex()},
    ]
    lines = (json.dumps({"event": "put", **each}, separators=(",", ":")) for each in events)
    (tmp_path / "p.jsonl").write_text("".join(f"{line}\n" for line in lines))
    traces = Traces([tmp_path / "p.1.rec"])

    assert traces.roots_in_trace(OURS.hex()) == [local, first, last]
    assert "b'last'" in traces.text_of(last)
    assert traces.text_of(local) is None
