"""Requests at the leader: each waits once, in order and within bounds, and only silence ends a session."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.nodes.raft.ledger import Ledger
from zactor.errors import Overloaded
from zactor.replication.messages import EndSession, NotLeader, Renew, SessionExpired, Submit
from zactor.replication.requests import replica
from zactor.replication.requests.batches import Proposed
from zactor.replication.requests.replica import BATCH_SIZE, CallbackAnswer, PendingChange, RequestHandler
from zactor.replication.requests.sessions import Sessions

LEASE_NS = 800
BEAT_NS = LEASE_NS // 8


class Leader:
    """The actor around a `RequestHandler`, with one session. `answers` has all answers and failures, in order."""

    log = SimpleNamespace(info=lambda *_event, **_fields: None)

    def __init__(self) -> None:
        self.time_ns = 0
        self.answers: list[Any] = []
        self.ledger = Ledger()
        self.requests = RequestHandler(self, Sessions(self.ledger), lease_ns=LEASE_NS)
        self._index = 1
        self.requests.open_session()
        self.commit()
        self.session = self.answers.pop()

    def now_ns(self) -> int:
        return self.time_ns

    def later(self) -> CallbackAnswer:
        return CallbackAnswer(self.answers.append)

    def after(self, _seconds: float, _message: object) -> None:
        pass

    def submit(self, sequence: int, body: bytes = b"x") -> None:
        self.requests.submit(Submit(session=self.session, sequence=sequence, acknowledged_below=1, bodies=(body,)))

    def commit(self) -> None:
        changes = self.requests.take()
        answers, self._index = self.requests.sessions.apply(self._index, 0, [each.record for each in changes])
        self.requests.settle(changes, answers)

    def beats_until_the_end(self) -> int:
        """Return the number of punctual beats until the end of a session is proposed."""
        for number in range(1, 100):
            self.time_ns += BEAT_NS
            self.requests.beat()
            if self.requests.waiting:
                return number
        return 0


def test_a_repeated_submit_waits_once_and_each_attempt_gets_the_answer() -> None:
    leader = Leader()

    for _ in range(3):
        leader.submit(1)
    assert leader.requests.waiting == 1
    leader.commit()
    leader.submit(1)

    assert (leader.answers, leader.requests.waiting) == ([(b"1",)] * 4, 0)


def test_a_refused_submit_fails_each_attempt_and_is_new_when_it_comes_again() -> None:
    leader = Leader()
    error = NotLeader("it does not lead", "")
    leader.submit(1)
    leader.submit(1)

    leader.requests.refuse(leader.requests.take(), error)
    leader.submit(1)
    leader.commit()

    assert leader.answers == [error, error, (b"1",)]


def test_a_full_queue_refuses_only_new_submits_and_takes_them_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica, "WAITING_SIZE_MAX", 50)
    leader = Leader()
    leader.submit(1, bytes(50))
    leader.requests.put_back(leader.requests.take())

    leader.submit(1, bytes(50))
    leader.submit(2)
    assert [type(answer) for answer in leader.answers] == [Overloaded]
    leader.commit()
    leader.submit(2)
    leader.commit()

    assert leader.answers[1:] == [(b"1",), (b"1",), (b"2",)]


@pytest.mark.parametrize(("beyond", "waiting"), [(-1, 2), (0, 2), (1, 1)])
def test_a_queue_is_full_only_beyond_its_bound(monkeypatch: pytest.MonkeyPatch, beyond: int, waiting: int) -> None:
    monkeypatch.setattr(replica, "WAITING_SIZE_MAX", 50)
    leader = Leader()
    leader.requests.put_back([PendingChange(bytes(50 + beyond), leader.later())])

    leader.submit(1)

    assert leader.requests.waiting == waiting


def test_changes_that_were_put_back_stay_ahead_of_later_ones() -> None:
    leader = Leader()
    leader.submit(1, b"first")
    taken = leader.requests.take()
    leader.submit(2, b"second")

    leader.requests.put_back(taken)
    leader.commit()

    assert leader.ledger.items == [b"first", b"second"]


def test_a_batch_has_the_changes_that_fit_and_at_least_one() -> None:
    leader = Leader()
    sizes = [BATCH_SIZE + 1, BATCH_SIZE // 2, BATCH_SIZE // 2, 1, 1, BATCH_SIZE - 1]
    changes = [PendingChange(bytes(size), leader.later()) for size in sizes]
    leader.requests.put_back(changes)

    assert [leader.requests.take() for _ in range(5)] == [changes[:1], changes[1:3], changes[3:5], changes[5:], []]


def test_sessions_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica, "SESSIONS_MAX", 2)
    leader = Leader()

    for _ in range(2):
        leader.requests.open_session()
        leader.commit()

    assert [type(answer) for answer in leader.answers] == [int, Overloaded]


@pytest.mark.parametrize("sign_of_life", ["nothing", "renew", "submit", "new leader"])
def test_a_session_ends_one_lease_after_its_last_sign_of_life(sign_of_life: str) -> None:
    leader = Leader()
    leader.time_ns = BEAT_NS
    leader.requests.beat()

    if sign_of_life == "renew":
        leader.requests.renew(Renew(session=leader.session))
    elif sign_of_life == "submit":
        leader.submit(1)
        leader.commit()
    elif sign_of_life == "new leader":
        leader.requests.begin()

    assert leader.beats_until_the_end() == (7 if sign_of_life == "nothing" else 8)
    with pytest.raises(SessionExpired):
        leader.requests.renew(Renew(session=leader.session))
    with pytest.raises(SessionExpired):
        leader.submit(2)


@pytest.mark.parametrize(("late_ns", "beats"), [(BEAT_NS, 6), (BEAT_NS + 1, 7), (10 * LEASE_NS, 7)])
def test_a_pause_of_the_leader_for_over_a_beat_is_no_silence_of_its_clients(late_ns: int, beats: int) -> None:
    leader = Leader()

    leader.time_ns = BEAT_NS + late_ns
    leader.requests.beat()

    assert leader.beats_until_the_end() == beats


def test_a_follower_ends_no_session() -> None:
    follower = Leader()

    for _ in range(20):
        follower.time_ns += BEAT_NS
        follower.requests.beat(ends=False)

    assert not follower.requests.waiting


def test_a_session_whose_end_was_refused_ends_by_its_lease() -> None:
    leader = Leader()
    error = NotLeader("it does not lead", "")
    leader.requests.end_session(EndSession(session=leader.session))

    leader.requests.refuse(leader.requests.take(), error)

    assert (leader.answers, leader.beats_until_the_end()) == ([error], 8)


def test_only_the_entry_with_the_index_and_mark_of_a_batch_answers_its_clients() -> None:
    first, second, third = (PendingChange(b"", CallbackAnswer(print)) for _ in range(3))
    proposed = Proposed()
    proposed.add(5, 2, [first, second])
    proposed.add(6, 2, [third])

    for index, term in ((4, 2), (6, 2), (5, 1), (5, 3)):
        assert (proposed.take(index, term), proposed.count) == (None, 3)
    assert (proposed.take(5, 2), proposed.count) == ([first, second], 1)
    assert (proposed.give_up(), proposed.count, proposed.take(6, 2)) == ([third], 0, None)
