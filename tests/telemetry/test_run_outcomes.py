"""The spans and failure records of runs and steps that do not end well."""

from __future__ import annotations

import contextlib

import pytest

from tests.telemetry.traced import SAMPLED, UNSAMPLED, Traced, failure_records
from zactor import Attempt, Message, Refused, Workflow

pytestmark = pytest.mark.platform


class Begin(Message[None]):
    failures: int = 0
    is_refused: bool = False


def charge(failures: int, attempt: Attempt) -> object:
    if attempt.number <= failures:
        raise ConnectionError("the bank is away")
    return print if failures < 0 else None  # nobody can store a function


class Order(Workflow):
    async def run(self, begin: Begin) -> None:
        with contextlib.suppress(Exception):
            await self.step(charge, begin.failures, retries=1, pause_s=10)
        if begin.is_refused:
            raise Refused("no")


@pytest.mark.parametrize(("failures", "attempts"), [(1, []), (2, [2]), (-1, [1])])
def test_a_step_is_reported_when_no_attempt_follows_also_if_its_run_catches_the_error(virtual, failures, attempts):
    virtual.allow_failures(ConnectionError, "orders")
    virtual.allow_failures("NotStorable", "orders")
    traced = Traced(virtual)
    virtual.add("orders", Order, shards=1)
    with failure_records() as records:
        traced.tell("orders:1", Begin(failures=failures))
        virtual.run(15)

    assert [(each.failure, each.key, each.attempt) for each in records] == [("step_failed", "1", n) for n in attempts]


@pytest.mark.parametrize(("trace", "count"), [(SAMPLED, 1), (UNSAMPLED, 0)], ids=["sampled", "unsampled"])
@pytest.mark.parametrize("outcome", ["refused", "cancelled"])
def test_a_run_and_its_step_have_one_span_however_they_end_if_their_trace_is_sampled(virtual, outcome, trace, count):
    virtual.allow_failures(ConnectionError, "orders")
    traced = Traced(virtual, spans=True)
    virtual.add("orders", Order, shards=1)
    traced.tell("orders:1", Begin(failures=1, is_refused=True), trace)
    virtual.run(1)
    assert not traced.named("step charge")
    if outcome == "cancelled":
        virtual.cancel("orders:1")
    virtual.run(15)

    assert [each.attributes["zactor.run.outcome"] for each in traced.named("run Order")] == [outcome] * count
    assert len(traced.named("step charge")) == count
