"""The pure parts of a limit: rates, the ledger, and the clock of a holder."""

from __future__ import annotations

import cProfile
import itertools
import random

import pytest

from zactor import UserError
from zactor.stateful.limits.holder import LimitClock
from zactor.stateful.limits.ledger import PermitLedger
from zactor.stateful.limits.lines import PLACES_MAX, PermitWaiter, WaitingLines
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import ExchangePermits, HolderOrigin, PermitTicket
from zactor.stateful.limits.order import LimitNumbers
from zactor.stateful.limits.rates import interval_ns
from zactor.stateful.limits.rows import read_row

SECOND_NS = 10**9
MS_NS = 10**6
OTHER_COMPUTER = 3600 * SECOND_NS


def exchange(holder, number, places=256, **changes):
    origin = HolderOrigin(holder, "run", holder, 1)
    return ExchangePermits(
        holder=holder,
        origin=origin,
        session="1",
        number=number,
        places=places,
        waiting=0,
        is_first=number == 1,
        **changes,
    )


def tickets(*ids, key=""):
    return tuple(PermitTicket(each, key, 0, each) for each in ids)


@pytest.mark.parametrize(
    ("rate", "expected_ms"),
    [
        ("10/s", 100),
        ("10r/s", 100),
        ("600/min", 100),
        ("5 / 10s", 2000),
        ("0.5/s", 2000),
        ("60 per 2 hours", 120_000),
        ("1/50ms", 50),
    ],
)
def test_rates_as_people_write_them(rate, expected_ms):
    assert interval_ns(rate) == expected_ms * MS_NS


def test_any_text_is_a_rate_or_is_refused_with_an_example():
    rng = random.Random(1)
    parts = ["0", "1", "10", "9" * 12, ".", "/", "/", " ", "s", "ms", "d", "month", "-", "e9", "per ", "٣", "\n"]
    accepted = 0
    for written in (10, 0.5, True, [], *("".join(rng.choices(parts, k=rng.randrange(6))) for _ in range(5000))):
        try:
            assert 0 < interval_ns(written) < 1 << 55
            accepted += 1
        except UserError as problem:
            assert "10/s" in str(problem)  # noqa: PT017
    assert accepted


def test_an_unused_start_is_given_again():
    ledger = PermitLedger(LimitNumbers(0, 3600 * SECOND_NS), LimitNumbers(0, 7200 * SECOND_NS))

    assert ledger.exchange(exchange("a", 1, added=tickets(1, 2, 3)), 0, 0).grants.starts_ns == {1: 0}
    assert ledger.exchange(exchange("a", 2, unused=(1,)), 0, 5).grants.starts_ns == {2: 5}
    assert ledger.exchange(exchange("a", 3, ended=(2,)), 0, 9).grants.starts_ns == {}


def test_a_void_permit_does_not_cost_its_key_the_turn():
    ledger = PermitLedger(LimitNumbers(1), LimitNumbers())
    ledger.exchange(exchange("a", 1, added=tickets(1, key="x") + tickets(2, key="y")), 0, 0)
    again = PermitTicket(3, "x", 0, 1, has_turn=True)

    assert list(ledger.exchange(exchange("a", 2, added=(again,), unused=(1,)), 0, 0).grants.starts_ns) == [3]


def test_a_limit_that_has_lost_its_state_waits_for_the_attempts_that_run():
    ledger = PermitLedger(LimitNumbers(1), LimitNumbers())

    assert not ledger.exchange(exchange("a", 7), 0, 0).grants.is_session_known
    assert ledger.exchange(exchange("a", 1, added=tickets(1)), 0, 1).grants.starts_ns == {}
    ledger.exchange(exchange("b", 1, running=tickets(1)), 0, SECOND_NS)
    assert ledger.exchange(exchange("a", 1), 0, 3 * SECOND_NS).grants.starts_ns == {}
    assert ledger.exchange(exchange("b", 2, ended=(1,)), 0, 4 * SECOND_NS).actors_to_call == ["a"]


@pytest.mark.parametrize("seed", range(6))
def test_a_ledger_that_is_read_from_its_rows_decides_the_same(seed):
    rng = random.Random(seed)
    numbers = LimitNumbers(rng.choice((0, 4)), seed % 2 * 50 * MS_NS), LimitNumbers(2, seed % 3 * 150 * MS_NS)
    ledger = PermitLedger(*numbers)
    rows = {}
    ids = itertools.count(1)
    counts = dict.fromkeys("abc", 0)
    held = {name: [] for name in counts}
    now_ns = 0
    for _ in range(150):
        now_ns += rng.choice((0, 10, 100, 100, 1500)) * MS_NS
        name = rng.choice("aabc")
        counts[name] += 1
        added = (PermitTicket(next(ids), rng.choice("wxyz"), rng.randrange(2), now_ns),)
        back = {rng.choice(("ended", "ended", "unused")): tuple(held[name][:2])}
        del held[name][:2]
        message = exchange(name, counts[name], 3, added=added, **back)
        other_rows = dict(rows)
        other = PermitLedger(*numbers, map(read_row, rows.values()))

        outcome = ledger.exchange(message, 0, now_ns)
        assert other.exchange(message, 0, now_ns) == outcome
        ledger.changes.write(rows)
        other.changes.write(other_rows)
        assert list(other_rows.items()) == list(rows.items())
        held[name] += outcome.grants.starts_ns


def calls_for_permits(waiting):
    """Each waiter has a key of its own, which is the most that a limit has to remember."""
    ledger = PermitLedger(LimitNumbers(1), LimitNumbers(1))
    added = tuple(PermitTicket(each, str(each), 0, each) for each in range(1, waiting))
    ledger.exchange(exchange("a", 1, added=added), 0, 0)
    with cProfile.Profile() as profile:
        for each in range(1, 101):
            assert list(ledger.exchange(exchange("a", each + 1, ended=(each,)), 0, 0).grants.starts_ns) == [each + 1]
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("waiting", [10_000, pytest.param(100_000, marks=pytest.mark.extra)])
def test_a_permit_costs_the_same_however_many_wait(waiting):
    assert calls_for_permits(waiting) < 1.02 * calls_for_permits(1000)


def test_a_late_answer_does_not_move_the_clock_and_is_not_trusted_alone():
    clock = LimitClock()
    clock.observe(OTHER_COMPUTER, 0, 500, 3 * SECOND_NS)
    assert not clock.is_known_within(20 * MS_NS)

    clock.observe(OTHER_COMPUTER, 3 * SECOND_NS, 3 * SECOND_NS + 500, 3 * SECOND_NS + MS_NS)
    clock.observe(OTHER_COMPUTER, 4 * SECOND_NS, 4 * SECOND_NS + 500, 6 * SECOND_NS)
    assert clock.is_known_within(20 * MS_NS)
    assert 0 < clock.offset_ns < 2 * MS_NS


def test_a_slow_disk_moves_no_start_on_the_computer_of_the_limit():
    clock = LimitClock()
    ahead_ns = 3600 * SECOND_NS

    for second, sync_ms in enumerate((450, 320, 320, 225, 29)):
        asked_ns = second * SECOND_NS
        clock.observe(ahead_ns, asked_ns, asked_ns + MS_NS + ahead_ns, asked_ns + sync_ms * MS_NS)
        assert clock.offset_ns == -ahead_ns
        assert clock.is_known_within(0)


def test_a_change_wakes_all_sleepers_and_none_sleeps_while_a_permit_is_not_fetched():
    ledger = PermitLedger(LimitNumbers(1), LimitNumbers())
    for ticket, name in enumerate("abc", 1):
        ledger.exchange(exchange(name, 1, added=tickets(ticket)), 0, 0)

    def heartbeat(name, second):
        return ledger.exchange(exchange(name, 1, may_sleep=True), 0, second * SECOND_NS).grants

    assert [heartbeat(name, 0).again_ns // SECOND_NS for name in "abc"] == [1, 10, 10]
    assert ledger.exchange(exchange("a", 2, ended=(1,)), 0, 0).actors_to_call == ["b", "c"]
    assert heartbeat("c", 1).again_ns == SECOND_NS
    assert list(heartbeat("c", 3).starts_ns) == [3]


@pytest.mark.parametrize("order", ["oldest first", "youngest first", "random"])
def test_the_limit_hears_only_of_the_front_of_a_backlog_that_comes_after_a_young_step(order):
    lines = WaitingLines()
    times = sorted(range(1000), reverse=order == "youngest first")
    if order == "random":
        random.Random(1).shuffle(times)
    lines.add(PermitWaiter("a", "young", StepLimit("crm"), 1000, is_async=False))
    offered = {each.since_ns: each for each in lines.offer(1)}
    for since_ns in times:
        lines.add(PermitWaiter("a", str(since_ns), StepLimit("crm"), since_ns, is_async=False))

    for oldest_ns in range(1001):
        offered |= {each.since_ns: each for each in lines.offer(2000)}
        assert set(offered) == {*range(oldest_ns, min(oldest_ns + PLACES_MAX, 1000)), 1000}
        lines.remove(offered.pop(oldest_ns))
