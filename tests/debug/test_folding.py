"""A trace shows the message that was asked for, however much led to it."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from zactor import Actor, Message, on
from zactor.debug.request import tree
from zactor.debug.request.folding import CAUSES_SHOWN, folded, unfolded
from zactor.debug.request.model import TracedRequest
from zactor.debug.request.reading import read_request
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.trace import Traces
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Tick(Message[None]):
    left: int


class Alarm(Message[None]):
    pass


class Clock(Actor):
    def on_start(self) -> None:
        self.after(1, Tick(left=2676))

    @on
    def tick(self, message: Tick | Alarm) -> None:
        if isinstance(message, Tick):
            self.after(1, Tick(left=message.left - 1) if message.left else Alarm())


@pytest.mark.parametrize("limit", [100, tree.MESSAGES_MAX])
def test_a_timer_that_arms_itself_is_one_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    monkeypatch.setattr(tree, "MESSAGES_MAX", limit)
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("clock", Clock)
    recorder = Recorder(kernel, Mapped(tmp_path / "p.1.rec", 0), lambda: {"instances": []})
    virtual.start()
    virtual.run(seconds=3000)
    recorder.close()
    traces = Traces([tmp_path / "p.1.rec"])
    number = traces.last_of("Alarm") or 0

    rows = unfolded(read_request(traces, traces.root_of(number) or 0, number)).rows

    assert [(row.message.wire, row.times) for row in rows] == [(Tick.wire, 2677), (Alarm.wire, 1)]


def chain(count: int, asked: int, *, is_timer: bool) -> TracedRequest:
    messages = [
        RunMessage(number, number - 1, 0, "Ping", "a", "a", "handled", is_timer=is_timer, depth=number)
        for number in range(count)
    ]
    return TracedRequest(messages, messages[asked], asked, 0, 0, [], [], [])


def test_of_thousands_of_other_causes_the_first_and_the_last_are_shown() -> None:
    rows, folds = msgspec.structs.astuple(unfolded(chain(3000, 2999, is_timer=False)))

    assert [row.message.id for row in rows] == [0, *range(2999 - CAUSES_SHOWN, 3000)]
    assert folds == {"causes": 3000 - len(rows)}


def test_folding_hides_neither_the_asked_tick_nor_a_loss() -> None:
    request = chain(100, 30, is_timer=True)
    request.messages.insert(61, RunMessage(500, 60, 0, "Note", "a", "b", "lost", depth=61))

    assert [(row.message.id, row.times) for row in folded(request).rows] == [
        (29, 30),
        (30, 1),
        (60, 30),
        (500, 1),
        (99, 39),
    ]
