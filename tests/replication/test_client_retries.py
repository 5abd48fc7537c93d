"""After a failed attempt a client knows whether its change may be made, which session is over, and whom to ask."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any

import pytest

from tests.replication.test_client import Fault, Host, once, run
from zactor.errors import ActorFailed, ActorStopped, AskTimeout, ConnectionLost, Failure, Overloaded, TooLarge
from zactor.message import Message, Ref
from zactor.replication.clients.client import (
    GATHERED_SIZE,
    GIVE_UP_S,
    PAUSE_S,
    OutcomeUnknown,
    RetryBudget,
    SessionClient,
)
from zactor.replication.clients.route import FIRST_ATTEMPT_S
from zactor.replication.messages import (
    WINDOW,
    Deposed,
    NoSpace,
    NotLeader,
    OpenSession,
    Query,
    Renew,
    SessionExpired,
    Submit,
    Unavailable,
    Watch,
)

REPLICAS = [Ref[Any](name) for name in "abc"]


def in_turn(kind: type[Message[Any]], *errors: Failure) -> Fault:
    left = list(errors)
    return lambda message: left.pop(0) if isinstance(message, kind) and left else None


class Replicas(Host):
    """Notes the target and timeout of each attempt. An attempt at a replica that is `hung` takes its whole timeout."""

    def __init__(self, hung: str = "") -> None:
        super().__init__()
        self.hung = hung
        self.attempts: list[tuple[str, float]] = []

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Awaitable[Any]:
        self.attempts.append((target.name, timeout_s))
        if target.name in self.hung:
            return asyncio.ensure_future(self._time_out(timeout_s))
        if isinstance(message, Watch):
            return asyncio.ensure_future(asyncio.sleep(0, target.name.encode()))
        return super().ask(target, message, timeout_s)

    async def _time_out(self, timeout_s: float) -> None:
        await self.sleep(timeout_s)
        raise AskTimeout("no answer")


@pytest.mark.parametrize("last", [SessionExpired("it is over"), NoSpace("full")], ids=["expired", "refused"])
@pytest.mark.parametrize(
    ("first", "may_be_made"),
    [
        (Deposed("it led", ""), True),
        (AskTimeout("no answer"), True),
        (ActorFailed("it raised"), True),
        (ActorStopped("it stopped"), True),
        (Unavailable("it halted"), True),
        (ConnectionLost("it died"), True),
        (ConnectionLost("no connection", "not sent"), False),
        (NotLeader("it follows", ""), False),
        (Overloaded("full"), False),
    ],
    ids=str,
)
def test_one_attempt_that_may_have_arrived_makes_the_outcome_unknown_whatever_follows(
    first: Failure, may_be_made: bool, last: Failure
) -> None:
    host = Host()
    host.fault = in_turn(Submit, first, NotLeader("it follows", ""), last)

    async def work(client: SessionClient) -> list[Any]:
        await client.open()
        return await asyncio.gather(client.submit(b"a"), client.submit(b"b"), return_exceptions=True)

    surely = NoSpace if isinstance(last, NoSpace) else bytes
    assert [type(each) for each in run(host, work)] == [OutcomeUnknown if may_be_made else surely] * 2


def test_a_late_refusal_of_the_last_session_does_not_end_the_next_one() -> None:
    host = Host()

    async def work(client: SessionClient) -> bytes:
        await client.open()
        host.end_sessions()
        late = client.submit(b"late")
        await client.submit(b"a")
        return await late

    assert run(host, work) == b"late!"
    assert (host.made, host.count(OpenSession)) == ([b"a", b"late"], 2)


def test_a_session_that_could_not_be_opened_is_opened_by_a_change_that_waited_for_it() -> None:
    host = Host()
    host.fault = once(OpenSession, NoSpace("full"))

    async def work(client: SessionClient) -> list[Any]:
        both = asyncio.gather(client.submit(b"a"), client.submit(b"b"), return_exceptions=True)
        return await asyncio.wait_for(both, 30.0)

    assert [type(each) for each in run(host, work)] == [NoSpace, bytes]


def test_a_change_does_not_join_a_submit_that_is_being_repeated() -> None:
    host = Host()
    host.lose = once(Submit, ConnectionLost("it died"))

    async def work(client: SessionClient) -> list[bytes]:
        await client.open()
        first = asyncio.ensure_future(client.submit(b"0"))
        later = []
        while not first.done():
            await asyncio.sleep(0)
            later.append(asyncio.ensure_future(client.submit(b"%d" % (len(later) + 1))))
        return await asyncio.gather(first, *later)

    answers = run(host, work)

    assert answers == [b"%d!" % number for number in range(len(host.made))]


@pytest.mark.parametrize(("last_size", "counts"), [(1, [3]), (2, [2, 1])])
def test_changes_travel_together_up_to_the_sum_of_their_sizes(last_size: int, counts: list[int]) -> None:
    host = Host()

    async def work(client: SessionClient) -> None:
        await client.open()
        await asyncio.gather(*(client.submit(bytes(size)) for size in (GATHERED_SIZE - 2, 1, last_size)))

    run(host, work)

    assert [len(message.bodies) for message in host.asked if isinstance(message, Submit)] == counts


def test_an_answer_that_a_snapshot_left_out_says_that_the_change_was_made() -> None:
    host = Host()
    host.cut = 0

    async def work(client: SessionClient) -> None:
        with pytest.raises(TooLarge, match="the change was made"):
            await client.submit(b"a")
        host.fault = once(Submit, TooLarge("the request is too large"))
        with pytest.raises(TooLarge, match="the request is too large"):
            await client.submit(b"b")

    run(host, work)


def test_a_change_waits_for_room_beyond_its_patience_while_the_window_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.replication.clients.client.CHANGES_MAX", 1)
    host = Host()

    async def work(client: SessionClient) -> bytes:
        await client.open()
        kept = [client.submit(b"kept") for _ in range(WINDOW)]
        waiting = asyncio.ensure_future(client.submit(b"last"))
        for _ in range(3):
            await host.sleep(0.6 * GIVE_UP_S)
            await asyncio.gather(*(asyncio.sleep(0) for _ in range(2)))
            kept.pop(0).cancel()  # type: ignore[attr-defined]
            kept.append(client.submit(b"takes the room"))
            await asyncio.sleep(0)
        for change in kept:
            await change
        return await waiting

    assert run(host, work) == b"last!"


def test_only_an_answer_in_the_session_counts_as_hearing_the_leader() -> None:
    host = Host()

    async def work(client: SessionClient) -> None:
        await host.sleep(5)
        await client.open()
        assert client.silent_s == 0
        await host.sleep(5)
        await client.query(b"")
        host.fault = once(Renew, NoSpace("full"))
        with pytest.raises(NoSpace):
            await client.renew()
        assert client.silent_s == 5
        await client.submit(b"a")
        assert client.silent_s == 0

    run(host, work)


def test_a_repeated_query_keeps_its_level_and_only_a_linearizable_one_needs_the_leader() -> None:
    host = Replicas()
    client = SessionClient(host, REPLICAS)

    async def work() -> None:
        for level in ["linearizable"] * 3 + ["eventual"] * 3:
            await client.query(b"", level)  # type: ignore[arg-type]
        host.fault = once(Query, Unavailable("it lags"))
        await client.query(b"who", "bounded", at_least=7, bound_s=0.5)

    asyncio.run(work())

    assert "".join(name for name, _ in host.attempts[:6]) == "aaabca"
    assert host.asked[6:] == [Query(body=b"who", level="bounded", at_least=7, bound_ns=500_000_000, origin=0)] * 2


@pytest.mark.parametrize("kind", [Submit, Renew])
def test_timeouts_double_but_not_while_followers_miss_the_leader_that_hangs(kind: type[Message[Any]]) -> None:
    host = Replicas()
    client = SessionClient(host, REPLICAS)
    names_none = NotLeader("its leader is silent", "")
    host.fault = in_turn(kind, AskTimeout("no answer"), names_none, names_none, AskTimeout("no answer"))

    async def work() -> None:
        await client.open()
        await (client.submit(b"x") if kind is Submit else client.renew())

    asyncio.run(work())

    factors = [(name, round(timeout_s / FIRST_ATTEMPT_S)) for name, timeout_s in host.attempts[1:]]
    assert factors == [("a", 1), ("b", 2), ("c", 2), ("b", 2), ("c", 4)]


def test_a_long_watch_tries_each_replica_before_its_patience_begins() -> None:
    host = Replicas(hung="bc")
    client = SessionClient(host, REPLICAS, give_up_s=1.0)

    assert asyncio.run(client.watch(b"", wait_s=5.0)) == b"a"
    assert [timeout_s > 5.0 for _, timeout_s in host.attempts] == [True] * 3

    host.hung = "abc"
    with pytest.raises(Unavailable, match="the last said: AskTimeout"):
        asyncio.run(client.watch(b"", wait_s=5.0))


def test_progress_gives_back_the_shortest_pause_and_all_of_the_time() -> None:
    host = Host()
    budget = RetryBudget(host, give_up_s=1.0)

    async def pause_s() -> float:
        before_ns = host.time_ns
        await budget.pause(Overloaded("full"))
        return (host.time_ns - before_ns) / 1e9

    async def work() -> None:
        assert [await pause_s() for _ in range(5)] == pytest.approx([PAUSE_S * 2**each for each in range(5)])
        with pytest.raises(Overloaded):
            await pause_s()
        budget.progress()
        assert (budget.left_s, await pause_s()) == (1.0, PAUSE_S)

    asyncio.run(work())


class LateLeader(Replicas):
    """`a` leads, and the others say so."""

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Awaitable[Any]:
        if target.name == "a":
            return super().ask(target, message, timeout_s)
        self.attempts.append((target.name, timeout_s))
        return asyncio.ensure_future(self._name_leader())

    async def _name_leader(self) -> None:
        raise NotLeader("it follows", "a")


@pytest.mark.parametrize("request_of", [SessionClient.submit, SessionClient.query])
def test_requests_that_have_timed_out_together_search_for_the_leader_once(request_of: Any) -> None:
    host = LateLeader()

    async def work(_: SessionClient) -> None:
        client = SessionClient(host, REPLICAS)
        await client.open()
        host.hung = "a"
        begun = []
        for _ in range(10):
            begun.append(request_of(client, b"x"))
            await asyncio.sleep(0)  # each change is a request of its own
        await asyncio.sleep(0)
        host.hung = ""
        for each in begun:
            await each

    run(host, work)

    targets = [name for name, _ in host.attempts]
    assert (targets.count("a"), len(targets)) == (21, 22)


def test_a_large_change_does_not_spend_its_time_at_a_hung_leader_once_a_follower_has_answered_quickly() -> None:
    host = Replicas()
    host.fault = in_turn(Submit, NotLeader("it follows", "a"))

    async def work(client: SessionClient) -> bytes:
        client.follow(REPLICAS)
        await client.open()
        host.hung = "ab"
        host.attempts.clear()
        return await client.submit(bytes(10**6))

    assert run(host, work) == bytes(10**6) + b"!"
    assert [name for name, _ in host.attempts[:4]] == ["a", "b", "c", "a"]
    assert host.attempts[2][1] > GIVE_UP_S / 2
    assert host.attempts[3][1] == 4 * FIRST_ATTEMPT_S
