"""How a feed ends: with its run, by a new run, or by an erasure."""

from __future__ import annotations

import asyncio
from typing import ClassVar

import pytest

from tests.stateful.feeds.kinds import (
    Begin,
    End,
    KeyedSpeaker,
    Rude,
    Say,
    Speak,
    Speech,
    Token,
    read,
    shown,
    speak_async,
)
from zactor import Attempt, CancelRun, NoSuchEntity, RunCancelled, RunParked, Workflow, WrongOffset
from zactor.stateful.durable.export import pieces_of
from zactor.stateful.durable.messages import GetCopy
from zactor.stateful.entities import shard
from zactor.stateful.feeds.messages import ReadFeed
from zactor.testing import Stage

pytestmark = pytest.mark.costly

RUN = "talks:1"


@pytest.fixture
def stage(virtual: Stage) -> Stage:
    virtual.add("talks", Speech, shards=1, retention="1m")
    virtual.start(RUN, Begin())
    virtual.ask(RUN, Say(items=["first"]))
    return virtual


def test_a_feed_goes_on_through_replays_and_new_histories_and_ends_with_its_run(stage):
    for message in (Say(items=["second"]), End(how="anew"), Say(items=["third"]), End()):
        stage.ask(RUN, message)

    assert [item for _, item in stage.follow(RUN)] == ["first", "second", "third"]
    stage.run(61)
    with pytest.raises(NoSuchEntity, match="retention"):
        next(stage.follow(RUN))


@pytest.mark.parametrize(
    ("message", "error"),
    [(End(how="refused"), Rude), (CancelRun(), RunCancelled), (Say(items=[], fails=True), RunParked)],
)
def test_after_the_last_item_a_reader_gets_the_error_of_result(stage, message, error):
    (offset,) = read(stage, RUN)
    waiting = stage.start_ask(RUN, ReadFeed(after=offset, waits=True))
    stage.ask(RUN, message)
    late = stage.follow(RUN)

    assert next(late) == (offset, "first")
    texts = set()
    for wait in (waiting.result, late.__next__, lambda: stage.result(RUN)):
        with pytest.raises(error) as raised:
            wait()
        texts.add(str(raised.value))
    assert len(texts) == 1


@pytest.mark.parametrize("message", [CancelRun(), End(), End(how="anew")])
def test_the_items_of_a_step_that_the_run_leaves_stay(stage, message):
    stage.ask(RUN, Speak(text="abcdef"))
    stage.run(0.15)

    stage.ask(RUN, message)
    stage.run(2)

    items = [(each.offset, each.value()) for each in stage.ask(RUN, ReadFeed()).items]
    assert [item for _, item in items if isinstance(item, Token)] == [Token("a"), Token("b")]
    assert shown(items) == "ab"


def test_no_reader_of_a_run_gets_the_items_of_the_next_run(stage):
    reader = stage.follow(RUN)
    offset, _ = next(reader)
    stage.ask(RUN, End())

    stage.start(RUN, Begin(), again=True)
    stage.ask(RUN, Say(items=["new"]))

    with pytest.raises(NoSuchEntity, match="a new run"):
        next(reader)
    with pytest.raises(WrongOffset, match="a new run"):
        read(stage, RUN, offset)
    ((new_offset, item),) = read(stage, RUN, 0).items()
    assert (item, new_offset > offset) == ("new", True)


def test_an_erasure_ends_readers_and_steps_and_offsets_grow_even_ahead_of_the_clock(virtual):
    virtual.add("talks", KeyedSpeaker, shards=1)
    virtual.ask(RUN, Speak(text="abc", pause_s=1))
    virtual.ask(RUN, Say(items=[0] * 20_000))
    offset = virtual.ask(RUN, ReadFeed()).after
    waiting = virtual.start_ask(RUN, ReadFeed(after=offset, waits=True))

    virtual.erase(RUN)

    with pytest.raises(NoSuchEntity, match="erased"):
        waiting.result()
    assert virtual.keys("talks") == []
    virtual.ask(RUN, Say(items=["new"]))
    ((new_offset, item),) = read(virtual, RUN).items()
    assert (item, new_offset > offset) == ("new", True)


def test_a_reader_that_waits_for_long_stores_no_entity(virtual):
    virtual.add("talks", KeyedSpeaker, shards=1)

    assert read(virtual, RUN, timeout_s=700) == {}
    assert virtual.keys("talks") == []


class Unguarded(Workflow):
    async def run(self, order: Speak) -> None:
        await self.step(speak_async, order)


def test_the_attempt_whose_error_parks_a_run_is_taken_back_once(virtual):
    virtual.allow_failures(ConnectionError, "talks")
    virtual.add("talks", Unguarded, shards=1)
    virtual.start(RUN, Speak(text="abc", failures=9))
    for count in (1, 2):
        virtual.run(5)

        assert virtual.status(RUN).status == "parked"
        assert [each.sort for each in virtual.ask(RUN, ReadFeed()).items] == ["item", "item", "reset"] * count
        virtual.retry(RUN)


class Hesitant(Workflow):
    is_broken: ClassVar[bool] = True

    async def run(self, _message: Begin) -> None:
        step = self.step(stubborn)
        await self.first(step, self.sleep(0.1))
        await self.receive(End)
        assert not self.is_broken
        await step


async def stubborn(attempt: Attempt) -> None:
    for letter in "ab":
        await attempt.emit(Token(letter))
        await asyncio.sleep(0.3)


def test_the_items_stay_of_a_result_that_came_while_the_run_was_parked(virtual, monkeypatch):
    virtual.allow_failures(AssertionError, "talks")
    virtual.add("talks", Hesitant, shards=1)
    virtual.start(RUN, Begin())
    virtual.ask(RUN, End())
    virtual.run(1)

    monkeypatch.setattr(Hesitant, "is_broken", False)
    virtual.retry(RUN)

    assert [item for _, item in virtual.follow(RUN)] == [Token("a"), Token("b")]


@pytest.mark.no_invariants  # the shard is made busy although no commit waits
def test_a_result_that_waits_behind_a_restore_does_not_count_without_its_items(stage, monkeypatch):
    stage.ask(RUN, Speak(text="abcd"))
    stage.run(0.15)
    export, _ = stage.ask(RUN, GetCopy(offset=0))

    with monkeypatch.context() as busy:
        busy.setattr(shard, "RECORDS_MAX", 0)
        stage.start_ask(RUN, next(pieces_of(export)))
        stage.run(0.5)

    assert shown(read(stage, RUN).items()) == "abcd"
