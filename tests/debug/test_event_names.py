"""Users' log fields never replace an event's own, and their events never pass for zactor's."""

from __future__ import annotations

import enum
import json
import logging
from collections.abc import Callable
from typing import Any

import pytest
import structlog

from zactor import Actor, Message, on
from zactor.sim.seen import ClientHistory
from zactor.testing import Stage
from zactor.values.event_names import BY_USER, OWN_EVENTS, OWN_FIELDS, own_name, renamed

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
