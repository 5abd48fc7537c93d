"""The pure parts of a limit at their boundaries: no permit too many, none too early, and none lost."""

from __future__ import annotations

import itertools
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.stateful.limits.test_ledger import MS_NS, OTHER_COMPUTER, SECOND_NS, exchange, tickets
from zactor.stateful.limits.holder import SAMPLES_ENOUGH, LimitClock
from zactor.stateful.limits.ledger import QUIET_NS, PermitLedger
from zactor.stateful.limits.lines import PermitWaiter, WaitingLines
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import UNUSED_NS, PermitTicket
from zactor.stateful.limits.order import LimitNumbers
from zactor.stateful.limits.rates import interval_ns
from zactor.stateful.limits.rows import read_row
from zactor.stateful.limits.threads import StepThreads, ThreadShare

NONE = LimitNumbers()
ONE_AT_ONCE = LimitNumbers(1)
TEN_A_SECOND = LimitNumbers(0, 100 * MS_NS)


def starts_ms(ledger, message, now_ns=0):
    return {ticket: ns // MS_NS for ticket, ns in ledger.exchange(message, 0, now_ns).grants.starts_ns.items()}


def restarted(ledger, *numbers):
    rows = {}
    ledger.changes.write(rows)
    return PermitLedger(*numbers, map(read_row, rows.values()))


@pytest.mark.parametrize("seed", range(4))
def test_used_permits_keep_all_numbers_whatever_is_repeated_or_given_back_and_each_ticket_gets_one(seed):
    rng = Random(seed)
    total = LimitNumbers(3, seed % 2 * 30 * MS_NS)
    each_key = LimitNumbers(2, seed // 2 * 110 * MS_NS)
    ledger = PermitLedger(total, each_key)
    numbers = dict.fromkeys("ab", 0)
    held = {name: {} for name in numbers}
    keys = {}
    used = []
    answered = set()

    for step in range(250):
        now_ns = step * 40 * MS_NS
        name = rng.choice("ab")
        back = {"ended": (), "unused": ()}
        for ticket, start_ns in list(held[name].items()):
            if rng.random() < 0.15:
                back["unused"] += (ticket,)
            elif start_ns <= now_ns and rng.random() < 0.7:
                back["ended"] += (ticket,)
                used.append((start_ns, keys[ticket]))
        held[name] = {each: ns for each, ns in held[name].items() if each not in back["ended"] + back["unused"]}
        added = ()
        if step < 60:
            keys[step] = rng.choice("xxyz")
            added = (PermitTicket(step, keys[step], rng.randrange(2), now_ns),)
        if added or any(back.values()):
            numbers[name] += 1
        message = exchange(name, numbers[name], 2, added=added, **back)
        for _ in range(rng.choice((1, 1, 2))):  # the first answer may be lost
            grants = ledger.exchange(message, 0, now_ns).grants
        held[name] |= grants.starts_ns
        answered |= set(grants.starts_ns)

        running = [keys[ticket] for own in held.values() for ticket in own]
        assert len(running) <= 3
        assert len(held[name]) <= 2
        assert all(running.count(key) <= 2 for key in running)

    assert answered == set(keys)
    for chosen, least_ns in (("xyz", total.interval_ns), *((key, each_key.interval_ns) for key in "xyz")):
        starts_ns = sorted(start_ns for start_ns, key in used if key in chosen)
        assert all(later - earlier >= least_ns for earlier, later in itertools.pairwise(starts_ns))


def test_a_repeated_exchange_gets_the_same_permits_and_adds_its_tickets_once():
    ledger = PermitLedger(ONE_AT_ONCE, NONE)
    first = exchange("a", 1, added=tickets(1, 2))
    second = exchange("a", 2, ended=(1,))

    assert [starts_ms(ledger, each) for each in (first, first, second, second)] == [{1: 0}, {1: 0}, {2: 0}, {2: 0}]
    assert (ledger.permit_count, ledger.waiting_count) == (1, 0)


@pytest.mark.parametrize(
    "message",
    [
        exchange("a", 3),
        exchange("a", 4, ended=(1,)),
        exchange("a", 1, added=tickets(1)),
        replace(exchange("a", 3, ended=(1,)), session="2"),
    ],
    ids=["a change is missing", "a number is left out", "late", "another session"],
)
def test_an_exchange_that_does_not_follow_the_last_one_frees_no_permit(message):
    ledger = PermitLedger(ONE_AT_ONCE, NONE)
    ledger.exchange(exchange("a", 1, added=tickets(1)), 0, 0)
    ledger.exchange(exchange("a", 2, added=tickets(2)), 0, 0)

    assert not ledger.exchange(message, 0, 0).grants.is_session_known
    assert (ledger.permit_count, ledger.waiting_count) == (1, 1)


def test_a_new_session_holds_just_the_permits_of_the_attempts_that_it_names():
    ledger = PermitLedger(LimitNumbers(2), NONE)
    ledger.exchange(exchange("a", 1, added=tickets(1, 2, 3)), 0, 0)

    assert starts_ms(
        ledger, replace(exchange("a", 1, running=tickets(2), added=tickets(4, 5)), session="2")
    ).keys() >= {4}
    assert (ledger.permit_count, ledger.waiting_count) == (2, 1)


def test_the_quiet_time_after_an_unknown_holder_outlives_a_restart():
    ledger = PermitLedger(ONE_AT_ONCE, NONE)
    ledger.exchange(exchange("a", 7), 0, 0)
    ledger = restarted(ledger, ONE_AT_ONCE, NONE)
    message = exchange("b", 1, added=tickets(1))

    assert [list(starts_ms(ledger, message, now_ns)) for now_ns in (QUIET_NS - 1, QUIET_NS)] == [[], [1]]


def test_only_a_permit_that_no_answer_has_carried_is_taken_back_and_its_waiter_keeps_its_place():
    ledger = PermitLedger(ONE_AT_ONCE, NONE)
    for ticket, name in enumerate("abc", 1):
        ledger.exchange(exchange(name, 1, added=tickets(ticket)), 0, 0)
    late_ns = 100 * SECOND_NS
    assert starts_ms(ledger, exchange("c", 1), late_ns) == {}

    ledger.exchange(exchange("a", 2, ended=(1,)), 0, late_ns)

    assert starts_ms(ledger, exchange("c", 1), late_ns + UNUSED_NS) == {}
    assert list(starts_ms(ledger, exchange("c", 1), late_ns + UNUSED_NS + 1)) == [3]
    assert starts_ms(ledger, exchange("b", 1), 2 * late_ns) == {}
    ledger.exchange(exchange("c", 2, ended=(3,)), 0, 2 * late_ns)
    assert list(starts_ms(ledger, exchange("b", 1), 2 * late_ns)) == [2]


@pytest.mark.parametrize("numbers", [(TEN_A_SECOND, NONE), (NONE, TEN_A_SECOND)], ids=["total", "each key"])
@pytest.mark.parametrize("lead_ms", [0, 50])
def test_permits_are_granted_a_little_ahead_and_the_holder_asks_again_before_the_next_start(numbers, lead_ms):
    ledger = PermitLedger(*numbers)

    grants = ledger.exchange(exchange("a", 1, added=tickets(1, 2, 3, 4), lead_ns=lead_ms * MS_NS), 0, 0).grants

    assert grants.starts_ns == {ticket: (lead_ms + ms) * MS_NS for ticket, ms in ((1, 0), (2, 100), (3, 200))}
    assert (grants.again_ns, grants.tolerance_ns) == (200 * MS_NS, 25 * MS_NS)


@pytest.mark.parametrize("numbers", [(TEN_A_SECOND, NONE), (NONE, TEN_A_SECOND)], ids=["total", "each key"])
@pytest.mark.parametrize(("unused", "expected"), [((2,), {}), ((3,), {4: 200}), ((2, 3), {4: 100, 5: 200})])
def test_an_unused_start_is_given_again_only_if_no_later_one_stays(numbers, unused, expected):
    ledger = PermitLedger(*numbers)
    ledger.exchange(exchange("a", 1, added=tickets(1, 2, 3, 4, 5)), 0, 0)

    assert starts_ms(ledger, exchange("a", 2, unused=unused)) == expected


def test_a_key_without_tickets_keeps_its_rate_until_its_interval_is_over():
    ledger = PermitLedger(NONE, TEN_A_SECOND)
    ledger.exchange(exchange("a", 1, added=tickets(1, key="x")), 0, 0)
    ledger.exchange(exchange("a", 2, ended=(1,)), 0, 10 * MS_NS)
    ledger.exchange(exchange("a", 3, added=tickets(2, 3, key="y")), 0, 20 * MS_NS)  # this looks beyond the rest of x

    assert starts_ms(ledger, exchange("a", 4, added=tickets(4, key="x")), 30 * MS_NS) == {4: 100}


def test_an_interval_is_rounded_up():
    assert interval_ns("3/s") == 333_333_334


def test_a_start_is_never_early_while_the_clocks_drift_apart_or_one_of_them_jumps():
    rng = Random(1)
    clock = LimitClock()

    for step in range(1, 200):
        now_ns = step * SECOND_NS
        offset_ns = now_ns // 10_000 + step // 50 * 60 * SECOND_NS
        before_ns, after_ns = (rng.choice((1000, 5 * MS_NS)) for _ in range(2))
        clock.observe(OTHER_COMPUTER, now_ns - before_ns, now_ns - offset_ns, now_ns + after_ns)

        assert offset_ns <= clock.offset_ns <= offset_ns + after_ns


def test_a_wide_bound_is_accepted_after_enough_exchanges_with_the_same_computer():
    clock = LimitClock()
    known = []

    for second, computer in enumerate([OTHER_COMPUTER] * SAMPLES_ENOUGH + [2 * OTHER_COMPUTER]):
        clock.observe(computer, second * SECOND_NS, second * SECOND_NS, second * SECOND_NS + 100 * MS_NS)
        known.append(clock.is_known_within(20 * MS_NS))

    assert known == [False] * (SAMPLES_ENOUGH - 1) + [True, False]


def test_a_holder_offers_the_urgent_then_the_old_waiters_and_all_again_in_a_new_session():
    lines = WaitingLines()
    waiters = [
        PermitWaiter("a", name, StepLimit("crm", priority=priority), since_ns, is_async=False)
        for name, priority, since_ns in (("young", 0, 3), ("gone", 0, 0), ("old", 0, 1), ("urgent", 5, 9))
    ]
    for waiter in waiters:
        lines.add(waiter)
    lines.remove(waiters[1])

    assert [each.step_key for each in lines.offer(2)] == ["urgent", "old"]
    assert (lines.unoffered_count, lines.urgent_count) == (1, 1)
    lines.offer_again()
    assert [each.step_key for each in lines.offer(9)] == ["urgent", "old", "young"]
    lines.remove(waiters[3])
    assert (lines.unoffered_count, lines.urgent_count) == (0, 0)


def test_a_freed_thread_goes_to_the_first_in_line_and_none_is_given_above_a_lowered_size():
    soon = []
    threads = StepThreads(SimpleNamespace(soon=soon.append), 2)
    served = []
    assert [threads.take() for _ in range(3)] == [True, True, False]
    for name in ("first", "second"):
        threads.wait(lambda name=name: served.append(name))
    threads.resize(1)

    for expected in ([], ["first"], ["first", "second"]):
        threads.release()
        assert not threads.take()
        while soon:
            soon.pop()()
        assert served == expected


def test_a_spare_thread_is_used_or_given_back_once():
    threads = StepThreads(SimpleNamespace(soon=lambda function: function()), 1)
    share = ThreadShare(threads, lambda: None)
    threads.take()

    for _ in range(2):
        share.want_spare(is_urgent=False)
    threads.release()
    assert [share.free_count, threads.take(), share.take(), share.take()] == [1, False, True, False]

    share.want_spare(is_urgent=False)
    threads.release()
    for _ in range(2):
        share.drop_spare()
    assert threads.free_count == 1
