"""The metrics of the platform for alerts: durations and failures of durable code, runs, waiting steps and lags."""

from __future__ import annotations

import pytest

from nodes.entities.limit.actor import StepLimiter
from tests.stateful.limits.kinds import Enrich, Job, Worker, Workers
from tests.support.scrape import scrape, time_all
from zactor import Actor, ActorFailed, Keyed, Message, Refused, Workflow, on

pytestmark = pytest.mark.costly

FAILURES = "zactor_handler_failures_total"
WAIT = "zactor_oldest_waiting_step_seconds"


class Divide(Message[int]):
    by: int


class Divider(Actor, durable=True):
    def on_start(self):
        self.count = 0

    @on
    def divide(self, message: Divide) -> int:
        self.count += 1
        return 6 // message.by


class Dividers(Divider, keyed=True):
    pass


class Begin(Message[int]):
    by: int


class Division(Workflow):
    dividers: Keyed[Divide]

    async def run(self, begin: Begin) -> int:
        if begin.by < 0:
            raise Refused("negative")
        return await self.ask(self.dividers["secret-key"], Divide(by=begin.by))


@pytest.mark.parametrize(("kind", "address"), [(Divider, "node"), (Dividers, "node:secret-key")])
def test_durable_handlers_are_counted_once_and_without_their_keys(virtual, kind, address):
    virtual.add("node", kind)
    time_all(virtual)
    virtual.ask(address, Divide(by=1))
    with pytest.raises(ActorFailed):
        virtual.ask(address, Divide(by=0))
    found = scrape(virtual)

    assert found.by("message", "zactor_handler_duration_seconds_count") == {"Divide": 2}
    assert found.by("message", FAILURES) == {"Divide": 1}
    assert "secret-key" not in found.text


def test_runs_are_counted_by_outcome(virtual):
    virtual.allow_failures(ActorFailed, "runs")
    virtual.allow_failures(ZeroDivisionError, "dividers")
    virtual.allow_failures = True
    virtual.add("dividers", Dividers, shards=1)
    virtual.add("runs", Division, dividers="dividers", shards=1)
    time_all(virtual)
    before = scrape(virtual).by("outcome", "zactor_runs_total")
    for key, by in enumerate((1, 2, -1, 0)):
        virtual.start(f"runs:{key}", Begin(by=by))
    virtual.run(1)
    found = scrape(virtual)

    assert before == {"done": 0, "refused": 0, "cancelled": 0, "parked": 0}
    assert found.by("outcome", "zactor_runs_total") == {"done": 2, "refused": 1, "cancelled": 0, "parked": 1}
    assert found.by("message", FAILURES, node="dividers") == {"Divide": 1}  # and not the envelope of the ask


@pytest.mark.parametrize("is_limited", [True, False], ids=["permit", "thread"])
@pytest.mark.parametrize("kind", [Worker, Workers, Enrich])
def test_the_oldest_waiting_step_has_an_age(simulated, kind, is_limited):
    simulated.add("crm", StepLimiter, at_once=1)
    simulated.add("a", kind, crm="crm", thread_pool_size=1, **({} if kind is Worker else {"shards": 1}))
    time_all(simulated)
    for name in "xy":
        job = Job(name=name, takes_s=4, is_limited=is_limited)
        (simulated.start if kind is Enrich else simulated.ask)("a" if kind is Worker else f"a:{name}", job)

    simulated.run(3)
    waiting = scrape(simulated).by("node", WAIT, node="a")
    simulated.run(2)

    assert waiting == {"a": pytest.approx(3, abs=0.2)}
    assert scrape(simulated).by("node", WAIT, node="a") == {"a": 0}  # a step that runs does not wait


def test_a_copy_that_is_away_falls_behind(simulated):
    simulated.add("node", Dividers, replicas=3, copies=3, shards=1)
    time_all(simulated)
    simulated.ask("node:a", Divide(by=1))
    simulated.run(0.2)
    away, other = scrape(simulated).by("copy", "zactor_copy_behind_entries")

    simulated.kill(away, stay=True)
    for _ in range(3):
        simulated.ask("node:a", Divide(by=1))
    simulated.run(0.2)

    assert {away, other} < {"node/0", "node/1", "node/2"}
    assert scrape(simulated).by("copy", "zactor_copy_behind_entries") == {away: 3, other: 0}


@pytest.mark.parametrize("is_limited", [True, False], ids=["permit", "thread"])
def test_later_steps_of_any_shard_do_not_hide_the_oldest(simulated, is_limited):
    simulated.add("crm", StepLimiter, at_once=1)
    simulated.add("a", Enrich, crm="crm", thread_pool_size=1, shards=2)
    time_all(simulated)
    for names in ("xy", "abcd"):
        for name in names:
            simulated.start(f"a:{name}", Job(name=name, takes_s=9, is_limited=is_limited))
        simulated.run(2)

    assert scrape(simulated).by("node", WAIT, node="a") == {"a": pytest.approx(4, abs=0.5)}
