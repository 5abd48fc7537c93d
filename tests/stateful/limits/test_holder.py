"""A holder alone, whose limit is played by the test."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor.stateful.limits.holder import ANSWER_NS, PermitHolder
from zactor.stateful.limits.lines import PermitWaiter
from zactor.stateful.limits.link import StepLimit
from zactor.stateful.limits.messages import RECALLED_NS, UNUSED_NS, PermitGrants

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
