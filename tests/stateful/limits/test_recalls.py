"""The ledger of a limit beside pauses and holds: which permits it recalls, what it grants, and what it stores."""

from __future__ import annotations

import pytest

from tests.stateful.limits.test_ledger import MS_NS, SECOND_NS, exchange, tickets
from zactor.stateful.limits.ledger import PermitLedger
from zactor.stateful.limits.messages import RECALLED_NS
from zactor.stateful.limits.order import LimitNumbers
from zactor.stateful.limits.rows import read_row

NONE = LimitNumbers()
NINE_AT_ONCE = LimitNumbers(9)


def answer(ledger, message, now_ns=0):
    """Return the tickets that an exchange is granted, and those that are recalled."""
    grants = ledger.exchange(message, 0, now_ns).grants
    assert grants.is_session_known
    granted = {ticket for ticket, start_ns in grants.starts_ns.items() if start_ns >= 0}
    return granted, {ticket for ticket, start_ns in grants.starts_ns.items() if start_ns == RECALLED_NS}


class Stored:
    """A ledger that is read from its rows again."""

    def __init__(self):
        self.ledger = PermitLedger(NINE_AT_ONCE, NONE)
        self.rows = {}
        self.pause_rows = {}

    def again(self):
        self.ledger.changes.write(self.rows)
        self.ledger.pauses.changes.write(self.pause_rows)
        self.ledger = PermitLedger(NINE_AT_ONCE, NONE, map(read_row, (*self.rows.values(), *self.pause_rows.values())))
        return self.ledger


@pytest.mark.parametrize(("paused", "others"), [("x", set()), (None, {3})])
def test_a_permit_is_recalled_in_each_answer_until_it_is_back_or_its_attempt_runs(paused, others):
    ledger = PermitLedger(LimitNumbers(3), NONE)
    answer(ledger, exchange("a", 1, added=tickets(1, 2, key="x") + tickets(3, key="y")))
    answer(ledger, exchange("a", 2, added=tickets(4, key="x")))
    ledger.pauses.pause(paused)

    assert [answer(ledger, exchange("a", 2)) for _ in range(2)] == [(set(), {1, 2} | others)] * 2
    assert answer(ledger, exchange("a", 3, running=tickets(1, key="x"))) == (set(), {2} | others)
    assert (ledger.unrecalled("x"), ledger.permit_count) == (["a"], 3)
    assert answer(ledger, exchange("a", 4, unused=(2,))) == (set(), others)
    assert (ledger.unrecalled("x"), ledger.unrecalled(None)) == ([], ["a"])
    assert [len(ledger.permits_of(key)) for key in ("x", "", None)] == [1, 0, 2]

    ledger.pauses.resume(paused)
    assert answer(ledger, exchange("a", 4)) == ({4}, set())


def test_a_pause_stops_a_key_whose_waiter_was_next():
    ledger = PermitLedger(LimitNumbers(0, SECOND_NS), NONE)
    assert answer(ledger, exchange("a", 1, added=tickets(1, 2, key="x"))) == ({1}, set())

    ledger.pauses.pause("x")

    assert answer(ledger, exchange("a", 2, ended=(1,)), SECOND_NS) == (set(), set())


def test_a_hold_counts_from_its_first_report_and_its_holder_asks_again_at_its_end():
    ledger = PermitLedger(NINE_AT_ONCE, NONE)
    answer(ledger, exchange("a", 1, added=tickets(1, key="x")))
    holding = exchange("a", 2, ended=(1,), added=tickets(2, key="x"), holds=(("x", 500 * MS_NS),))

    again_ms = [ledger.exchange(holding, 0, now_ms * MS_NS).grants.again_ns // MS_NS for now_ms in (100, 400)]

    assert again_ms == [500, 200]
    assert answer(ledger, holding, 600 * MS_NS - 1) == (set(), set())
    assert answer(ledger, holding, 600 * MS_NS) == ({2}, set())


def test_a_hold_calls_just_the_holders_that_may_still_begin_an_attempt_of_its_key():
    ledger = PermitLedger(NINE_AT_ONCE, NONE)
    for holder, key in (("a", "x"), ("granted", "x"), ("other", "y")):
        answer(ledger, exchange(holder, 1, added=tickets(1, key=key)))
    answer(ledger, exchange("running", 1, running=tickets(1, key="x")))

    outcome = ledger.exchange(exchange("a", 2, ended=(1,), holds=(("x", 5 * SECOND_NS),)), 0, 0)

    assert outcome.actors_to_call == ["granted"]


def test_a_long_hold_does_not_slow_the_rate_of_other_keys():
    def again_ns(*held):
        ledger = PermitLedger(LimitNumbers(0, 100 * MS_NS), NONE)
        for key in held:
            ledger.pauses.hold(key, 60 * SECOND_NS)
        return ledger.exchange(exchange("a", 1, added=tickets(*range(1, 9), key="y")), 0, 0).grants.again_ns

    assert again_ns("x") == again_ns() < SECOND_NS


def test_pauses_and_holds_are_stored_and_each_ends_by_itself():
    stored = Stored()
    for key in (None, "", "all"):
        stored.again().pauses.pause(key)
    for key, until_ns in (("late", 9), ("early", 5), ("all", 7)):
        stored.again().pauses.hold(key, until_ns)
    assert stored.again().pauses.paused_keys() == ["", "all"]
    assert not stored.again().pauses.is_paused("early")

    def covered():
        return [key for key in ("", "all", "early", "late", "other") if stored.again().pauses.covers(key)]

    stored.again().pauses.resume("")
    assert len(covered()) == 5
    stored.again().pauses.resume(None)
    assert covered() == ["all", "early", "late"]
    stored.again().pauses.end_holds(7)
    assert covered() == ["all", "late"]
    stored.again().pauses.resume("all")
    stored.again().pauses.end_holds(9)
    assert (covered(), stored.pause_rows) == ([], {})


def test_the_queue_of_a_paused_key_has_all_waiters_of_the_holders_that_live():
    stored = Stored()
    stored.ledger.pauses.pause("x")
    answer(stored.again(), exchange("a", 1, added=tickets(1, 2, key="x"), behind=(("x", 10), ("y", 99))))
    answer(stored.again(), exchange("b", 1, added=tickets(1, key="x"), behind=(("x", 20),)))
    assert stored.again().waiting_count_of("x") == 33

    answer(stored.again(), exchange("a", 1))
    assert stored.again().waiting_count_of("x") == 23
    stored.ledger.drop(stored.ledger.holders["b"])
    assert stored.again().waiting_count_of("x") == 2
