"""Periodic timers, and times of each type in timers and timeouts."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple, TypedDict

import msgspec
import pytest

from zactor import Actor, AskTimeout, Duration, Message, Ref, Supervision, on
from zactor.actor import assemble
from zactor.debug.replays.replay import Replay
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.units import Nanoseconds, to_ns

SECOND = 10**9


class Tick(Message[None]):
    marks: list[int] = []  # noqa: RUF012


class Do(Message[Any]):
    code: str


class Ticker(Actor):
    supervision = Supervision(directives=((ZeroDivisionError, "resume"),))
    interval: Duration = SECOND
    takes_s: float = 0

    def on_start(self) -> None:
        self.began_ns, self.ticks = self.now_ns(), []
        self.timer = self.every(self.interval, Tick())

    @on
    async def tick(self, message: Tick) -> None:
        assert not message.marks
        message.marks.append(1)
        self.ticks.append(round((self.now_ns() - self.began_ns) / SECOND, 2))
        self.log.info("tick")
        await self.sleep(self.takes_s)
        assert 1 / (len(self.ticks) - 2)

    @on(interleave=True)
    async def do(self, message: Do) -> Any:
        value = eval(message.code, globals() | {"self": self})
        return await value if hasattr(value, "__await__") else value


def started(recording: Any = None, **given: Any) -> tuple[Virtual, Any, Any]:
    virtual = Virtual()
    kernel = virtual.add("p")
    cell = kernel.life.add("t", Ticker, given).cell
    recorder = recording and Recorder(kernel, Mapped(recording, 0))
    virtual.start()
    return virtual, cell.actor, recorder


def test_it_does_not_drift_outlives_a_failure_and_replays(tmp_path):
    virtual, actor, recorder = started(tmp_path / "p.rec", takes_s=0.3)

    virtual.run(seconds=4.5)

    assert actor.ticks == [1, 2, 3, 4]
    recorder.close()
    outcome = Replay(read(tmp_path / "p.rec"), "t").run()
    assert outcome.difference is None
    assert outcome.outputs >= 5


@pytest.mark.parametrize("others", [[], [0]])
def test_one_message_waits_for_a_slow_actor_and_cancel_takes_it_away(others):
    virtual, actor, _ = started(takes_s=3.2)

    for mark in others:
        actor.after(4.5, Do(code=f"self.ticks.append({mark})"))  # waits ahead of the next tick
    virtual.run(seconds=7)
    assert actor.cancel(actor.timer)
    assert not actor.cancel(actor.timer)
    virtual.run()

    assert actor.ticks == [1, 4.2, *others]


@pytest.mark.parametrize("interval", [0, -1, timedelta(0)])
def test_an_interval_of_nothing_is_refused(interval):
    with pytest.raises(ValueError, match="above 0"):
        started()[1].every(interval, Tick())


@pytest.mark.parametrize(
    "time", ["2", "2.0", "timedelta(seconds=2)", "self.interval * 2", "self.interval + self.interval"]
)
def test_a_time_counts_by_its_type(time):
    virtual, _, _ = started()
    outside, began_ns = virtual.outside("p"), virtual.now_ns

    virtual.result(outside.ask(Ref("t"), Do(code=f"self.sleep({time})"), timedelta(seconds=3)))
    assert round((virtual.now_ns - began_ns) / SECOND) == 2
    with pytest.raises(AskTimeout):
        virtual.result(outside.ask(Ref("t"), Do(code="self.sleep(9)"), Nanoseconds(SECOND)))
    assert round((virtual.now_ns - began_ns) / SECOND) == 3


def test_the_size_of_a_time_does_not_choose_its_unit():
    assert [to_ns(Nanoseconds(5)), to_ns(SECOND // 100), to_ns(Nanoseconds(SECOND) // SECOND)] == [
        5,
        SECOND**2 // 100,
        SECOND,
    ]
    assert to_ns(timedelta(days=40_000, microseconds=1)) == 40_000 * 86_400 * SECOND + 1000
    assert f"{Nanoseconds(5)} {Nanoseconds(5)!r}" == "5 5"
    with pytest.raises(TypeError, match=r"expected seconds.*'5s'"):
        to_ns("5s")


@dataclass(frozen=True)
class Retry:
    pause: Duration = 3
    count: int = 4


class Limits(msgspec.Struct, frozen=True):
    longest: Duration | None = 5


class Options(TypedDict):
    pause: Duration


class Pair(NamedTuple):
    pause: Duration
    count: int


def test_durations_have_their_type_at_any_depth():
    class Deep(Actor):
        optional: Duration | None = None
        steps: tuple[Duration, ...] = (1, 2)
        by_name: dict[str, list[Duration]]
        retry: Retry = Retry()
        limits: Limits = Limits()
        options: Options = Options(pause=9)
        pair: Pair = Pair(6, 7)

    given = {"optional": timedelta(seconds=1), "by_name": {"a": [8]}}
    actor = assemble(Deep, None, given)

    found = [
        actor.optional,
        *actor.steps,
        actor.retry.pause,
        actor.limits.longest,
        actor.pair.pause,
        *actor.by_name["a"],
    ]
    assert [(type(each), each) for each in found] == [(Nanoseconds, each) for each in (SECOND, 1, 2, 3, 5, 6, 8)]
    assert type(actor.options["pause"]) is Nanoseconds
    assert (type(actor.retry.count), type(actor.pair.count)) == (int, int)


def test_a_setting_that_an_actor_has_changed_is_fresh_after_a_failure():
    class Listing(Ticker):
        names: list[list[str]]

    virtual = Virtual()
    cell = virtual.add("p").life.add("t", Listing, {"names": [["x"]]}).cell
    virtual.start()
    for _ in range(2):
        virtual.outside("p").say("t", Do(code="self.names[0].append('y') or [][0]"))
        virtual.run(seconds=0.4)

    assert (cell.generation, cell.actor.names) == (2, [["x"]])


def test_every_yields_to_a_setting_of_its_name():
    class Old(Actor):
        every: int

    assert assemble(Old, None, {"every": 5}).every == 5
    with pytest.raises(TypeError, match="needs 'every'"):
        assemble(Old, None, {})
