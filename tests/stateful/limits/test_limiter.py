"""The actor of a limit, asked as holders ask it: its clock after a move, and the end of holders."""

from __future__ import annotations

import pytest

from nodes.entities.limit.actor import SILENT_TICKS_MAX, SKEW_NS, TICK_S, EachKey, StepLimiter
from zactor.stateful.limits.messages import ExchangePermits, HolderOrigin, PermitGrants, PermitTicket
from zactor.stateful.limits.process import LimitProcess

SECOND_NS = 10**9


def exchange(stage, holder: str, *, is_first: bool = True, run: str = "") -> PermitGrants:
    """Ask as a holder in the process of the limit. Its first exchange asks for a permit; others are heartbeats."""
    us = stage.kernel("crm").peers.us
    origin = HolderOrigin("crm", run or us.topology_run, "crm", us.incarnation)
    first = {"is_first": True, "added": (PermitTicket(1, "", 0, 1),)} if is_first else {}
    message = ExchangePermits(holder=holder, origin=origin, session=holder, number=1, places=9, waiting=0, **first)
    return stage.ask("crm", message)


@pytest.mark.parametrize(("wall_s", "passed_s"), [(-3600, 0), (3, 0), (60, 60 - SKEW_NS / SECOND_NS)])
def test_on_another_computer_the_time_of_a_limit_neither_goes_back_nor_runs_ahead(
    virtual, monkeypatch, wall_s, passed_s
):
    virtual.add("crm", StepLimiter, rate="1/h")
    virtual.run(1)
    before = exchange(virtual, "a")
    wall_ns, now_ns = StepLimiter.wall_ns, StepLimiter.now_ns
    monkeypatch.setattr(LimitProcess, "clock", lambda _process: 77)
    monkeypatch.setattr(StepLimiter, "now_ns", lambda actor: now_ns(actor) + 10**6 * SECOND_NS)
    monkeypatch.setattr(StepLimiter, "wall_ns", lambda actor: wall_ns(actor) + wall_s * SECOND_NS)

    after = exchange(virtual, "b")

    assert (after.now_ns - before.now_ns) / SECOND_NS == pytest.approx(passed_s, abs=0.1)
    assert after.starts_ns == {}


def test_a_steady_clock_that_begins_again_does_not_take_the_time_of_a_limit_back(virtual, monkeypatch):
    virtual.add("crm", StepLimiter, rate="1/h")
    virtual.run(100)
    before = exchange(virtual, "a")
    monkeypatch.setattr(StepLimiter, "now_ns", lambda _actor: 1)

    assert exchange(virtual, "b").now_ns == before.now_ns


def test_a_holder_keeps_its_permit_while_it_asks_and_for_30_s_of_silence(virtual):
    virtual.add("crm", StepLimiter, at_once=1)
    assert exchange(virtual, "a").starts_ns
    assert not exchange(virtual, "silent without a permit").starts_ns
    for _ in range(3):
        virtual.run(TICK_S * SILENT_TICKS_MAX - 1)
        assert exchange(virtual, "a", is_first=False).is_session_known
    virtual.run(TICK_S * SILENT_TICKS_MAX - 1)
    assert not exchange(virtual, "b").starts_ns

    virtual.run(2 * TICK_S)

    assert exchange(virtual, "b", is_first=False).starts_ns
    assert [each["holder"] for each in virtual.logged("permits_expired")] == ["a"]


@pytest.mark.parametrize("numbers", [{"at_once": 1}, {"each_key": EachKey(at_once=1)}])
def test_the_permits_of_an_earlier_topology_run_are_free_at_once(virtual, numbers):
    virtual.add("crm", StepLimiter, **numbers)
    virtual.run(1)
    assert exchange(virtual, "a", run="earlier").starts_ns

    assert exchange(virtual, "b").starts_ns
    assert not exchange(virtual, "c").starts_ns
