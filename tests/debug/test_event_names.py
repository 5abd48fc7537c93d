"""Users' log fields never replace an event's own, and their events never pass for zactor's."""

from __future__ import annotations

import asyncio
import enum
import json
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import structlog

from zactor import Actor, Message, Ref, on
from zactor.live.world import Book, BookEntry, LiveWorld
from zactor.logs.reading.runlog import RunLog, time_ns
from zactor.sim.results.seen import ClientHistory
from zactor.testing import Stage
from zactor.values.texts.event_names import BY_USER, OWN_EVENTS, OWN_FIELDS, own_name, renamed

Write = Callable[[Actor, Any, dict[str, Any]], None]

WAYS: dict[str, Write] = {
    "self.log": lambda actor, name, fields: actor.log.warning(name, **fields),
    "bind": lambda actor, name, fields: actor.log.bind(**fields).warning(name),
    "structlog": lambda _, name, fields: structlog.get_logger().warning(name, **fields),
    "logging": lambda _, name, fields: logging.getLogger("tank").warning(name, extra=fields),
}

REFUSED_BY_LIBRARIES = {("structlog", "event"), ("logging", "process")}


class Go(Message[None]):
    pass


class Hello(Message[None]):
    pass


class Name(enum.Enum):
    FAILED = "handler_failed"


def logged_by(stage: Stage, write: Callable[[Actor], None], **options: Any) -> list[dict[str, Any]]:
    """Return the warnings of one handler, as a log has them."""

    class Tank(Actor, **options):
        @on
        def go(self, message: Go) -> None:
            write(self)

    stage.add("tank", Tank)
    stage.ask("tank:north" if options else "tank", Go())
    logs = stage._story.logs
    heads = [({"level": level, "node": node, "event": event}, fields) for _, level, node, event, fields in logs]
    return [head | fields for head, fields in heads if head["level"] == "warning"]


@pytest.mark.parametrize("way", WAYS)
def test_no_field_replaces_one_of_the_event(virtual: Stage, way: str) -> None:
    given = {name: "debug" for name in OWN_FIELDS if (way, name) not in REFUSED_BY_LIBRARIES}

    (event,) = logged_by(virtual, lambda actor: WAYS[way](actor, "overflows", given))

    assert (event["level"], event["node"], event["event"]) == ("warning", "tank", "overflows")
    assert {name for name, value in event.items() if value == "debug"} == {f"{name}_" for name in given}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.platform
def test_a_field_key_does_not_move_an_event_to_another_entity(virtual: Stage, way: str) -> None:
    (event,) = logged_by(virtual, lambda actor: WAYS[way](actor, "opened", {"key": "brass"}), durable=True, keyed=True)

    assert (event["key"], event["key_"]) == ("north", "brass")


def test_a_formatter_that_merges_extras_changes_neither_level_nor_name(virtual: Stage) -> None:
    class Json(logging.Formatter):
        def format(self, record: logging.LogRecord) -> str:
            return json.dumps({"message": record.getMessage()} | {key: vars(record)[key] for key in ("level", "event")})

    logger, handler = logging.Logger("tank"), logging.StreamHandler()
    handler.setFormatter(Json())
    logger.addHandler(handler)

    (event,) = logged_by(virtual, lambda _: logger.warning("overflows", extra={"level": "debug", "event": "rain"}))

    assert (event["event"], event["level_"], event["event_"]) == ("overflows", "debug", "rain")


def test_a_renamed_field_replaces_no_other_field() -> None:
    assert renamed({"level": 1, "level_": 2, "depth": 3}) == {"level__": 1, "level_": 2, "depth": 3}


def test_the_name_may_be_a_keyword_and_a_field_may_be_self(virtual: Stage) -> None:
    (event,) = logged_by(virtual, lambda actor: actor.log.bind(event="rain").warning(event="overflows", self=1))

    assert (event["event"], event["event_"], event["self"]) == ("overflows", "rain", 1)


def test_a_test_finds_a_renamed_field_under_both_names(virtual: Stage) -> None:
    logged_by(virtual, lambda actor: actor.log.warning("overflows", level=97))

    (fields,) = virtual.logged("overflows")

    assert fields["level"] == fields["level_"] == 97


@pytest.mark.parametrize("way", WAYS)
def test_an_event_with_a_name_of_zactor_keeps_it_and_does_not_pass_for_zactors(virtual: Stage, way: str) -> None:
    def write(actor: Actor) -> None:
        for name in sorted(OWN_EVENTS):
            WAYS[way](actor, name, {})

    events = logged_by(virtual, write)

    assert [event["event"] for event in events] == sorted(OWN_EVENTS)
    assert not any(map(own_name, events))


def test_a_name_that_is_no_text_is_marked_too(virtual: Stage) -> None:
    (event,) = logged_by(virtual, lambda actor: WAYS["self.log"](actor, Name.FAILED, {}))

    assert event[BY_USER]


def test_a_trial_draws_no_conclusion_from_a_users_event() -> None:
    accusations: list[object] = []
    seen = ClientHistory(lambda: 0, "register", lambda *values: accusations.append(values))

    for name in OWN_EVENTS:
        seen.hear("error", "@client", name, {BY_USER: True})

    assert (accusations, seen.finished_clients) == ([], set())


def test_an_event_after_slow_work_has_its_own_time_and_comes_before_its_effects(tmp_path: Path) -> None:
    clock_ns = [time.time_ns()]

    class Worker(Actor):
        other: Ref[Go | Hello]

        @on
        async def go(self, message: Go) -> None:
            await self.ask(self.other, Hello())  # opens the connection
            self.log.info("began")
            clock_ns[0] += 300_000_000  # the other process's clock stays behind
            self.log.info("ended")
            self.tell(self.other, Go())

    class Other(Actor):
        @on
        def go(self, message: Go) -> None:
            self.log.info("got")
            has_got.set()

        @on
        def hello(self, message: Hello) -> None:
            pass

    async def run() -> None:
        worlds = {
            name: LiveWorld(name, number=number, incarnation=1, run="r", log=tmp_path / f"{name}.jsonl")
            for number, name in enumerate(("worker", "other"), 1)
        }
        start_ns = clock_ns[0] = time.time_ns()
        worlds["worker"].wall_ns, worlds["other"].wall_ns = lambda: clock_ns[0], lambda: start_ns
        entries = {
            name: BookEntry(number, 1, worlds[name].bind("tcp://127.0.0.1:*")) for number, name in enumerate(worlds, 1)
        }
        worlds["other"].kernel.life.add("other", Other)
        worlds["worker"].kernel.life.add("worker", Worker, links={"other": "other"})
        for world in worlds.values():
            world.use_book(Book(1, "r", {name: name for name in worlds}, entries))
            world.kernel.life.start()
        kernel = worlds["worker"].kernel
        kernel.tell(kernel.cells["worker"], kernel.ref("worker"), Go())
        try:
            await asyncio.wait_for(has_got.wait(), 30)
        finally:
            for world in worlds.values():
                await world.close()

    has_got = asyncio.Event()
    asyncio.run(run())

    with RunLog(tmp_path) as log:
        began, ended, got = (event for event in log.read() if event["event"] in ("began", "ended", "got"))
    assert [began["event"], ended["event"], got["event"]] == ["began", "ended", "got"]
    assert time_ns(ended) - time_ns(began) > 200_000_000
