"""A query waits for a confirmation that began after it came, and each wait is bounded and ends with an answer."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import items_of
from zactor.errors import AskTimeout, Overloaded
from zactor.replication.guards.machine_guard import MachineGuard
from zactor.replication.messages import NotLeader, Query, Unavailable, Watch
from zactor.replication.requests import reads
from zactor.replication.requests.reads import NEVER_NS, WAIT_NS, Reads
from zactor.replication.requests.replica import CallbackAnswer
from zactor.replication.statemachine import Entry

LINEARIZABLE = Query(body=b"")


class Member:
    """The member around its reads. `answers` has the count of items in each answer, or the class of its failure."""

    has_group = True
    origin = 0
    watch = None
    election_timeout = 10**9
    ref = SimpleNamespace(name="kv/0")

    def __init__(self, *, is_serving: bool = False) -> None:
        self.is_serving = is_serving
        self.time_ns = 0
        self.applied = 0
        self.applied_index = 0
        self.answers: dict[int, Any] = {}
        self.rounds: list[int] = []
        self.fetches = 0
        self.committed: Any = None
        self.core = SimpleNamespace(leader="kv/1", read_barrier=self._begin_round)
        self.floor = 0
        roster = SimpleNamespace(ref_of=str, node_of=str, stamped=str)
        self.sessions = self
        self._requests = 0
        self.ledger = Ledger()
        self.guard = MachineGuard(self.ledger)
        self.reads = Reads(self, self, roster)

    @property
    def is_before_jump(self) -> bool:
        return self.applied < self.floor

    def _begin_round(self, token: int) -> bool:
        self.rounds.append(token)
        return self.is_serving

    def now_ns(self) -> int:
        return self.time_ns

    def not_leader(self) -> NotLeader:
        return NotLeader("it follows", "")

    def check_origin(self, _origin: int | None) -> None:
        pass

    def index_question(self) -> None:
        pass

    def after(self, _seconds: float, _message: object) -> None:
        self.fetches += 1

    async def ask(self, *_question: object) -> int:
        return self.committed()

    def later(self) -> CallbackAnswer:
        number = self._requests
        self._requests += 1

        def note(answer: Any) -> None:
            assert number not in self.answers
            if isinstance(answer, bytes):
                self.answers[number] = answer and len(items_of(answer))
            else:
                self.answers[number] = answer if isinstance(answer, int) else type(answer)

        return CallbackAnswer(note)

    def fetch(self, committed: Any) -> None:
        self.committed = committed
        asyncio.run(self.reads.fetch())

    def apply(self) -> None:
        """Apply an entry with ten commands, of which one adds an item."""
        self.applied += 10
        self.applied_index += 1
        self.ledger.apply([Entry(self.applied, 0, 0, b"x")])
        self.reads.on_events(self.ledger.events())
        self.reads.on_applied()


def test_a_leader_answers_a_query_only_by_the_round_that_began_after_it() -> None:
    leader = Member(is_serving=True)
    leader.reads.query(LINEARIZABLE)
    leader.reads.read_index()
    leader.reads.ask()
    for _ in range(2):
        leader.reads.query(Query(body=b"", level="bounded", bound_ns=10**9))
        leader.reads.ask()
    leader.reads.ask()
    first, second, _ = leader.rounds
    leader.apply()
    assert leader.answers == {}

    leader.reads.answer([(first, 7)])
    leader.reads.refuse([second])
    leader.reads.query(LINEARIZABLE)
    leader.is_serving = False
    leader.reads.ask()

    assert leader.answers == {0: 1, 1: 7, 2: NotLeader, 4: NotLeader}
    with pytest.raises(NotLeader):
        leader.reads.read_index()


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_query_that_comes_during_a_question_to_the_leader_gets_the_next_question(is_answered: bool) -> None:
    follower = Member()

    def meanwhile() -> int:
        follower.reads.query(LINEARIZABLE)
        assert follower.fetches == 1
        if not is_answered:
            raise AskTimeout("no answer")
        return 0

    follower.reads.query(LINEARIZABLE)
    follower.fetch(meanwhile)
    assert (follower.answers, follower.fetches) == ({0: 0 if is_answered else Unavailable}, 2)
    follower.fetch(lambda: 2)
    follower.apply()
    assert 1 not in follower.answers
    follower.apply()
    assert follower.answers[1] == 2


@pytest.mark.parametrize(
    ("level", "age_ns", "index", "is_answered"),
    [("bounded", 5, 0, True), ("bounded", 6, 0, False), ("bounded", 0, 1, False), ("linearizable", 0, 0, False)],
)
def test_only_a_bounded_query_uses_an_earlier_index_within_its_bound(level, age_ns, index, is_answered) -> None:
    follower = Member()
    follower.fetch(lambda: index)
    follower.time_ns = age_ns

    follower.reads.query(Query(body=b"", level=level, bound_ns=5))

    assert bool(follower.answers) == is_answered


def test_queries_that_outlast_others_are_answered_in_the_order_of_what_they_await() -> None:
    follower = Member()
    for time_ns, at_least in ((0, 10), (1, 40), (1, 20), (1, 30)):
        follower.time_ns = time_ns
        follower.reads.query(Query(body=b"", level="session", at_least=at_least))

    follower.reads.expire(WAIT_NS - 1, NEVER_NS)
    assert (follower.answers, follower.reads.due_ns) == ({}, WAIT_NS)
    follower.reads.expire(WAIT_NS, 0)
    assert follower.reads.due_ns == WAIT_NS + 1
    for _ in range(4):
        follower.apply()

    assert follower.answers == {0: Unavailable, 1: 4, 2: 2, 3: 3}


def test_a_query_ends_in_time_if_the_committed_entries_never_come() -> None:
    follower = Member()
    follower.reads.query(LINEARIZABLE)
    follower.reads.beat(hears_leader=True)
    follower.fetch(lambda: 1)
    follower.time_ns = follower.reads.due_ns

    follower.reads.beat(hears_leader=True)

    assert (follower.answers, follower.time_ns, follower.reads.due_ns) == ({0: Unavailable}, WAIT_NS, NEVER_NS)


@pytest.mark.parametrize("cause", ["time", "no leader", "snapshot"])
def test_a_watch_ends_once_and_sends_its_client_on(cause: str) -> None:
    follower = Member()
    follower.reads.watch(Watch(body=b"0", wait_ns=9))
    follower.reads.watch(Watch(body=b"0", wait_ns=9, at_least=10))
    follower.reads.query(Query(body=b"", level="session", at_least=10))
    follower.time_ns = 8
    follower.reads.beat(hears_leader=True)
    assert follower.answers == {}

    follower.time_ns += cause == "time"
    if cause == "snapshot":
        follower.ledger.restore([])
        follower.reads.restart()
    follower.reads.beat(hears_leader=cause != "no leader")
    follower.ledger.apply([Entry(1, 0, 0, b"x")])
    assert follower.ledger.events() == []
    follower.apply()
    follower.reads.restart()

    assert follower.answers == {0: b"", 1: 2 if cause == "snapshot" else Unavailable, 2: 2}


@pytest.mark.parametrize("floor", [11, 20])
def test_a_restored_member_shows_its_state_only_to_eventual_queries_until_it_is_at_its_floor(floor: int) -> None:
    member = Member(is_serving=True)
    member.apply()
    member.floor = floor

    for level in ("linearizable", "bounded", "session"):
        with pytest.raises(Unavailable):
            member.reads.query(Query(body=b"", level=level))
    member.reads.query(Query(body=b"", level="eventual"))
    member.reads.watch(Watch(body=b"0", wait_ns=9))
    assert member.answers == {0: 1}
    member.apply()
    member.reads.query(Query(body=b"", level="session"))

    assert member.answers == {0: 1, 1: 2, 2: 2}


def test_all_kinds_of_waiting_requests_count_towards_the_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reads, "WAITING_MAX", 4)
    member = Member()
    member.reads.query(LINEARIZABLE)
    member.fetch(lambda: 1)
    member.reads.query(LINEARIZABLE)
    member.reads.query(Query(body=b"", level="session", at_least=1))
    member.is_serving = True

    for _ in range(2):
        member.reads.query(LINEARIZABLE)
    for _ in range(4):
        member.reads.watch(Watch(body=b"0", wait_ns=9))
    member.reads.query(Query(body=b"", level="eventual"))

    assert member.answers == {4: Overloaded, 8: Overloaded, 9: 0}
