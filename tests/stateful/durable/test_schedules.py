"""A schedule of `on_start` is that of the defaults. If the state has other values, a warning says so."""

from __future__ import annotations

import inspect
from typing import Any

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground
from tests.stateful.durable.shapes import JOURNAL, only_in
from zactor import Cron, Message, Table, on
from zactor.stateful.introspection.schedule_inputs import schedule_inputs

pytestmark = [pytest.mark.usefixtures("shape"), pytest.mark.costly]


class Digest(Message[None]):
    count: int = 0


class Tenant(Doer):
    hour: int = 6
    is_on: bool = False
    jobs: Table[str, int]

    def on_start(self) -> None:
        self.users, self.minutes = 0, [5]
        self.timer = self.every(Cron(f"0 {self.hour} * * *"), Digest(count=self.users))
        if self.is_on:
            self.every(60, Digest())
        for minute in self.minutes:
            self.every(minute * 60, Digest())
        for seconds in self.jobs.values():
            self.every(seconds, Digest())

    @on
    def digest(self, message: Digest) -> None:
        pass


class Indirect(Tenant):
    zone: str = "UTC"
    pause_s: int = 60
    is_off: bool = False

    def __init__(self) -> None:
        self.unrelated = self.limit

    def on_start(self) -> None:
        self.log.info("starting", names=self.names)
        if self.is_off:
            return
        twice = 2 * self.pause_s
        self._plan(twice)
        self.every(message=Digest(), interval=self.schedule)

    @property
    def schedule(self) -> Cron:
        return Cron("@daily", self.zone)

    def _plan(self, seconds: int) -> None:
        self.every(seconds, Digest())

    def _only_for_handlers(self) -> None:
        self.every(self.limit, Digest())


def warnings_of(ground: Ground) -> list[dict[str, Any]]:
    return [fields for *_, event, fields in ground.virtual.logs if event == "schedule_ignores_state"]


@only_in(JOURNAL)  # no node runs
def test_the_inputs_are_followed_through_variables_conditions_methods_and_properties():
    own = {"hour", "is_on", "minutes", "jobs"}

    assert {each.attribute for each in schedule_inputs(Tenant)} == own
    assert {each.attribute for each in schedule_inputs(Indirect)} - own == {"is_off", "pause_s", "zone"}
    assert schedule_inputs(Doer) == ()


@pytest.mark.parametrize(
    ("code", "attribute", "line"),
    [
        ("self.hour = 9", "hour", "self.hour"),
        ("self.is_on = True", "is_on", "every(60,"),
        ("self.minutes.append(7)", "minutes", "minute * 60"),
        ("self.jobs['a'] = 5", "jobs", "every(seconds"),
    ],
)
def test_a_changed_input_is_named_at_once_and_after_a_restart(code, attribute, line):
    ground = Ground(p={"a": Tenant})
    ground.ask("self.users += 1;")
    assert warnings_of(ground) == []

    ground.ask(f"{code};")
    ground.ask("self.users += 1;")
    (warning,) = warnings_of(ground)
    lines, first = inspect.getsourcelines(Tenant)
    number = first + next(index for index, text in enumerate(lines) if line in text)
    assert (warning["attribute"], warning["place"]) == (attribute, f"test_schedules.py:{number}")

    ground.restart()
    ground.ask(Do(code="self.users"))
    assert warnings_of(ground) == [warning, warning]


@pytest.mark.parametrize(
    "code",
    [
        "self.users = 6;",
        "self.hour = 9; self.cancel(self.timer);",
        "self.is_on = True; self.every(60, self.digest_message());",
    ],
)
def test_a_handler_that_follows_the_state_gets_no_warning_and_neither_does_the_topology(code, monkeypatch):
    monkeypatch.setattr(Tenant, "digest_message", Digest, raising=False)
    ground = Ground(p={"a": Tenant})
    ground.ask("self.users += 1;")
    ground.ask(code)
    ground.given = {"hour": 7}
    ground.restart()
    ground.ask("self.users += 1;")

    assert warnings_of(ground) == []
