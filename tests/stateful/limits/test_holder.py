"""A holder alone, whose limit is played by the test."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor.stateful.limits import lines
from zactor.stateful.limits.holder import ANSWER_NS, PermitHolder
from zactor.stateful.limits.lines import PermitWaiter
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import HEARTBEAT_NS, RECALLED_NS, UNUSED_NS, PermitGrants

MS_NS = 1_000_000


class Played:
    """The background, the kernel and the world of a holder. `began` has the names of the attempts that have begun."""

    def __init__(self):
        self.time_ns = 0
        self.began = []
        self.asked = []
        world = SimpleNamespace(now_ns=lambda: self.time_ns, wall_ns=lambda: 0)
        peers = SimpleNamespace(us=SimpleNamespace(topology_run="run"))
        waits = SimpleNamespace(at=lambda *_: None)
        self.kernel = SimpleNamespace(world=world, peers=peers, waits=waits, process="a", incarnation=1)
        self.holder = PermitHolder(self, "a", "crm", None)

    def soon(self, _function): ...

    def is_down(self, _node):
        return False

    def ask(self, _target, message, _timeout_ns, then):
        self.asked.append(message)
        self._then = then

    def add(self, names):
        for since_ns, name in enumerate(names):
            waiter = PermitWaiter(name, name, StepLimit("crm"), since_ns, is_async=True)
            waiter.start = lambda _release, name=name: self.began.append(name)
            self.holder.add(waiter)
        self.at(0)

    def at(self, time_ms):
        self.time_ns = time_ms * MS_NS
        self.holder._go_on()

    def answer(self, starts_ms, tolerance_ms=0, **fields):
        starts_ns = {ticket: ms if ms == RECALLED_NS else ms * MS_NS for ticket, ms in starts_ms.items()}
        grants = PermitGrants(starts_ns=starts_ns, now_ns=self.time_ns, tolerance_ns=tolerance_ms * MS_NS, **fields)
        self._then(SimpleNamespace(error=None, value=grants))


@pytest.fixture
def played():
    return Played()


def test_a_waiter_that_misses_its_start_takes_the_next_permit_of_its_line(played):
    played.add("abc")
    played.answer({1: 100, 2: 200, 3: 300}, 20)
    for time_ms in (150, 200, 300):
        played.at(time_ms)

    assert played.began == ["a", "b"]


def test_a_waiter_that_is_back_in_line_takes_a_permit_that_was_on_its_way(played):
    played.add("ab")
    played.answer({1: 100}, 20)
    played.at(150)
    played.answer({2: 200}, 20)
    played.at(200)

    assert played.began == ["a"]


def test_a_recalled_permit_is_reported_as_running_or_as_unused(played):
    played.add("ab")
    played.answer({1: 0, 2: 100}, 20)
    played.holder.ask_soon()
    played.at(50)
    played.answer({1: RECALLED_NS, 2: RECALLED_NS}, 20)
    played.at(100)

    assert played.began == ["a"]
    assert ([each.id for each in played.asked[-1].running], played.asked[-1].unused) == ([1], (2,))


def test_an_answer_that_has_lain_in_a_stopped_process_starts_nothing(played):
    played.add("a")
    played.time_ns = ANSWER_NS + UNUSED_NS + 1
    played.answer({1: 0})

    assert played.began == []


def test_a_hold_voids_the_permits_here_and_on_their_way_and_reaches_a_limit_that_has_forgotten_the_session(played):
    played.add("ab")
    played.answer({1: 100}, 20)
    played.holder.ask_soon()
    played.at(50)
    played.holder.hold_key("", 7)
    played.answer({2: 100}, 20)
    played.at(100)
    played.answer({}, is_session_known=False)

    assert played.began == []
    assert (played.asked[-1].is_first, played.asked[-1].holds) == (True, (("", 7),))


def add_two(played, limit_of_b=("",), since_of_b=2, state_of_a="committed"):
    """Add the waiters `a` and `b`, which get the tickets 1 and 2. A queued `a` notes that it is woken."""
    first = PermitWaiter("a", "a", StepLimit("crm"), 1, is_async=True)
    if state_of_a == "committed":
        first.start = lambda _release: played.began.append("a")
    elif state_of_a == "queued":
        first.wake = lambda: played.began.append("a is woken")
    second = PermitWaiter("b", "b", StepLimit("crm", *limit_of_b), since_of_b, is_async=True)
    second.start = lambda _release: played.began.append("b")
    played.holder.add(first)
    played.holder.add(second)
    played.at(0)


@pytest.mark.parametrize("starts_ms", [{1: 100, 2: 200}, {2: 200}], ids=["missed", "in line"])
@pytest.mark.parametrize(
    ("case", "began"),
    [
        ({}, "a"),
        ({"limit_of_b": ("other",)}, "b"),
        ({"limit_of_b": ("", 1)}, "b"),
        ({"since_of_b": 1}, "b"),
        ({"state_of_a": "uncommitted"}, "b"),
    ],
)
def test_a_permit_goes_only_to_a_ready_and_older_waiter_of_the_same_key_and_priority(played, starts_ms, case, began):
    add_two(played, **case)
    played.answer(starts_ms, 20)
    played.at(150)
    played.at(200)

    assert played.began == [began]


def test_a_waiter_that_has_passed_its_permit_on_waits_again_and_the_spare_ticket_goes_back(played):
    add_two(played, state_of_a="queued")
    played.answer({2: 100}, 20)

    assert played.began == ["a is woken"]
    assert (played.asked[-1].unused, [each.since_ns for each in played.asked[-1].added]) == ((1,), [2])


def test_without_a_rate_a_permit_stays_with_its_waiter(played):
    add_two(played)
    played.answer({2: 0})

    assert played.began == ["b"]


@pytest.mark.parametrize("is_on_its_way", [False, True])
def test_a_hold_spares_other_keys_and_the_limit_hears_once_of_the_longest(played, is_on_its_way):
    add_two(played, ("other",))
    if not is_on_its_way:
        played.answer({1: 100, 2: 100}, 20)
    for span_ns in (7, 9, 8):
        played.holder.hold_key("", span_ns)
    if is_on_its_way:
        played.answer({1: 100, 2: 100}, 20)
    played.at(100)
    played.answer({}, 20)
    played.holder.ask_soon()
    played.at(101)

    assert played.began == ["b"]
    assert [(each.holds, each.unused) for each in played.asked[1:]] == [((("", 9),), (1,)), ((), ())]


def test_a_hold_and_a_recall_that_came_too_late_do_not_wait_for_the_heartbeat(played):
    played.add("a")
    played.answer({1: 0}, again_ns=HEARTBEAT_NS)
    played.holder.hold_key("", 7)
    played.at(1)
    played.answer({1: RECALLED_NS}, again_ns=HEARTBEAT_NS)
    played.answer({}, again_ns=HEARTBEAT_NS)

    told = [(each.number, each.holds, [ticket.id for ticket in each.running]) for each in played.asked[1:]]
    assert told == [(1, (("", 7),), []), (2, (), [1])]


def test_the_waiters_without_a_ticket_are_counted_by_key_over_all_priorities(played, monkeypatch):
    monkeypatch.setattr(lines, "PLACES_MAX", 1)
    for key, priority, count in (("x", 0, 3), ("x", 1, 2), ("y", 0, 5), ("z", 0, 1)):
        for since_ns in range(count):
            played.holder.add(PermitWaiter("a", "a", StepLimit("crm", key, priority), since_ns, is_async=True))
    played.at(0)

    assert dict(played.asked[-1].behind) == {"x": 3, "y": 4}
