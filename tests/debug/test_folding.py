"""A trace shows the message that was asked for, however much led to it."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor import Actor, Message, on
from zactor.debug import trace
from zactor.debug.request.reading import line_to
from zactor.debug.trace import CAUSES_SHOWN, Hop, Traces, rows_of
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


@pytest.mark.parametrize("limit", [100, trace.MESSAGES_MAX])
def test_a_timer_that_arms_itself_is_one_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    monkeypatch.setattr(trace, "MESSAGES_MAX", limit)
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("clock", Clock)
    recorder = Recorder(kernel, Mapped(tmp_path / "p.1.rec", 0), lambda: {"instances": []})
    virtual.start()
    virtual.run(seconds=3000)
    recorder.close()
    traces = Traces([tmp_path / "p.1.rec"])
    number = traces.last_of("Alarm") or 0

    rows = rows_of(line_to(traces.tree(traces.root_of(number) or 0, number), number), number)

    assert [(row.hop.wire, row.times) for row in rows] == [(Tick.wire, 2677), (Alarm.wire, 1)]


def chain(count: int, *, is_timer: bool) -> list[Hop]:
    hops = [Hop(number, number - 1, 0, "Ping", "a", "a", is_timer=is_timer) for number in range(count)]
    for hop in hops[1:]:
        hops[hop.cause].effects.append(hop)
    return hops


def test_of_thousands_of_other_causes_the_first_and_the_last_are_shown() -> None:
    rows = rows_of(chain(3000, is_timer=False)[0], 2999)

    assert [row.hop.id for row in rows] == [0, *range(2999 - CAUSES_SHOWN, 3000)]
    assert len(rows) + rows[1].skipped == 3000


def test_folding_hides_neither_the_asked_tick_nor_a_loss() -> None:
    hops = chain(100, is_timer=True)
    hops[60].effects.insert(0, Hop(500, 60, 0, "Note", "a", "b", lost="full"))

    assert [(row.hop.id, row.times) for row in rows_of(hops[0], 30)] == [
        (29, 30),
        (30, 1),
        (60, 30),
        (500, 1),
        (99, 39),
    ]
