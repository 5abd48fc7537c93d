"""A stage whose shards keep their rows in memory, so that a test can crash them at any moment and at no cost."""

from __future__ import annotations

import pytest

from tests.stateful.entities.memory import memory_placement
from tests.stateful.workflows import kinds
from zactor import GetResult, GetStatus
from zactor.stateful.durable.context import NoRoom
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.durable.timers import timers_in
from zactor.stateful.entities import runtime
from zactor.stateful.workflows.driver import RunDriver


class Runs:
    def __init__(self, stage, placement):
        self.stage, self.placement = stage, placement

    def crash(self, node="runs"):
        """Begin a new term of the shard: its memory and all that it has not committed are lost."""
        store = self.placement.stores[node, 0]
        store._actor.lead(0)

    def script(self, function):
        kinds.script[:] = [function]
        return function

    def begin(self, function, key="1", number=0, *, failures=(), then_s=0):
        """Start a run whose first attempts of `charge` raise the `failures`. Then let some more seconds pass."""
        kinds.failures.extend(failures)
        self.script(function)
        self.stage.tell(f"runs:{key}", kinds.Go(number=number))
        self.stage.run(0.2 + then_s)

    def result(self, key="1", within=5.0):
        return self.stage.ask(f"runs:{key}", GetResult(), within)

    def finish(self, function, within=5.0, **options):
        self.begin(function, **options)
        return self.result(within=within)

    def expect_error(self, kind, match=None, within=5.0):
        with pytest.raises(kind, match=match):
            self.result(within=within)

    def status(self, key="1"):
        return self.stage.ask(f"runs:{key}", GetStatus())

    def tell(self, message, key="1", *, after_crash=False):
        if after_crash:
            self.crash()
        self.stage.tell(f"runs:{key}", message)
        self.stage.run(0.2)

    def parked(self):
        return self.stage.ask("runs#0", ListAside())

    def retry(self, corrected=None):
        if corrected is not None:
            self.script(corrected)
        for each in self.parked():
            self.stage.ask(each.id, GiveBack(number=int(each.id.partition("#")[2])))

    def left(self, item="tea"):
        return self.stage.ask(f"stock:{item}", kinds.Left())


@pytest.fixture(autouse=True)
def _no_calls():
    kinds.calls.clear()
    kinds.failures.clear()


def assert_nothing_is_left_over(run):
    header, queued = run.header, run.attributes.get("_queued", {})
    known = timers_in(run.context.entries) | run.context.timers.changes
    timers = {number for number, timer in known.items() if timer is not None}
    assert timers <= {header.alarm, *(int(row.split()[0]) for row in queued.values())}, "a run knows all its timers"
    assert bool(header.alarm) == bool(header.alarm_ns)
    if header.status == "parked":
        assert not [*timers, *queued, *run.attributes.get("_losses", ())]
    elif header.ended_ns:
        assert run.attributes.keys().isdisjoint({"_queued", "_arrivals", "_failing", "_forced", "_cause"})
    elif run.execution is not None and not header.alarm:
        assert {each.key for each in run.execution.in_flight} <= set(queued), "all other calls have the watchdog"


@pytest.fixture
def shards(virtual, monkeypatch):
    def take_and_check(driver, *values, take=RunDriver.take, **named):
        try:
            take(driver, *values, **named)
            assert_nothing_is_left_over(driver.run)
        except Exception as error:  # the shard would only undo the transaction
            faults.append(error)
            raise

    faults = []
    monkeypatch.setattr(RunDriver, "take", take_and_check)
    placement = memory_placement()
    monkeypatch.setattr(runtime, "placement_kind", lambda: placement)
    yield Runs(virtual, placement)
    assert not [each for each in faults if not isinstance(each, NoRoom)]


@pytest.fixture
def runs(virtual, shards):
    virtual.add("stock", kinds.Stock, shards=1, active=2)
    virtual.add("runs", kinds.Scripted, stock="stock", other="other", shards=1, active=2)
    return shards
