"""Peers of Raft and of Paxos as actors: what clients are told holds through elections, crashes and full disks."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Await, Do, Open, Peers, Unknown
from zactor.errors import AskTimeout, Failure
from zactor.message import decoder
from zactor.replication.log.logfiles import LogFiles
from zactor.replication.log.snapshot_transfer import CHUNK_S
from zactor.replication.messages import Deposed, NoSpace, NotLeader, Query, Submit, Unavailable
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

_items = decoder(tuple[bytes, ...])


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        yield stage


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def kind(request: pytest.FixtureRequest) -> type[Peers]:
    return request.param


@pytest.fixture
def peers(stage: Simulated, kind: type[Peers]) -> Peers:
    return kind(stage)


def test_a_change_is_answered_once_a_majority_has_it_and_seen_by_all_reads_after_it(peers: Peers) -> None:
    for number in range(1, 6):
        assert peers.do(b"x") == b"%d" % number
        assert len(peers.look()) == number
    assert peers.until_equal() == [b"x"] * 5


def test_a_change_is_made_once_though_its_answer_is_lost_and_it_is_sent_again(peers: Peers) -> None:
    stage = peers.stage
    session = stage.ask("user", Open())
    leader = peers.leader()
    change = Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"x",))
    assert stage.ask(leader, change) == (b"1",)
    stage.kill(leader)
    assert stage.ask(peers.leader(), change) == (b"1",)
    assert peers.until_equal() == [b"x"]


@pytest.mark.parametrize("fault", ["kill", "power", "pause", "partition"])
def test_another_leads_when_the_leader_is_gone_and_nothing_is_lost(peers: Peers, fault: str) -> None:
    stage = peers.stage
    peers.do(b"before")
    old = peers.leader()
    if fault == "partition":
        stage.partition(old)
    else:
        stage.do(fault, old, for_s=None)
    assert peers.do(b"after") == b"2"
    assert peers.leaders()[-1] != old or fault in ("kill", "power")
    stage.heal()
    assert peers.until_equal() == [b"before", b"after"]


def test_a_snapshot_that_takes_longer_to_load_than_its_sender_waits_is_installed(
    stage: Simulated, kind: type[Peers], monkeypatch: pytest.MonkeyPatch
) -> None:
    check_taken = LogFiles.check_taken

    async def slowly(storage):
        await storage._disk._cell.actor.sleep(CHUNK_S + 1)
        return await check_taken(storage)

    monkeypatch.setattr(LogFiles, "check_taken", slowly)
    peers = kind(stage, snapshot_bytes=2000, keep_bytes=300)
    peers.do(b"x")
    away = next(name for name in peers.names if name != peers.leader())
    stage.kill(away, stay=True)
    for _ in range(10):
        peers.do(b"y" * 800)

    stage.start(away)

    stage.until(lambda: bool(stage.logged("snapshot_installed", away)), within=2 * CHUNK_S)
    assert len(peers.until_equal()) == 11
    assert len(stage.logged("snapshot_sent")) == 1


def test_a_deposed_leader_does_not_refuse_a_change_that_the_next_one_commits(peers: Peers) -> None:
    stage = peers.stage
    session = stage.ask("user", Open())
    old = peers.leader()
    for other in {*peers.names} - {old}:
        stage.sim.network.shut(other, old)

    with pytest.raises(Deposed):
        stage.ask(old, Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"x",)), 3.0)

    assert peers.look() == (b"x",)


def test_a_leader_that_was_cut_off_answers_no_linearizable_query(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"before")
    old = peers.leader()
    others = [name for name in peers.names if name != old]
    stage.do("partition", old, others=(*others, "user"))
    question = stage.start_ask(old, Query(body=b""), 3.0)
    peers.do(b"after")
    with pytest.raises((NotLeader, Unavailable, AskTimeout)):
        question.result()
    assert _items(stage.ask(old, Query(body=b"", level="eventual"))) == (b"before",)


def test_a_follower_answers_at_every_level(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"x")
    follower = next(name for name in peers.names if name != peers.leader())
    for level in ("linearizable", "bounded"):
        assert _items(stage.ask(follower, Query(body=b"", level=level))) == (b"x",)
    at_least = peers.peer(peers.leader()).applied
    assert _items(stage.ask(follower, Query(body=b"", level="session", at_least=at_least))) == (b"x",)


def test_a_bounded_query_is_answered_without_the_leader_for_so_long(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"x")
    leader = peers.leader()
    follower = next(name for name in peers.names if name != leader)
    bounded = Query(body=b"", level="bounded", bound_ns=10**9)
    stage.ask(follower, bounded)
    stage.do("partition", follower, others=tuple(name for name in peers.names if name != follower))
    assert _items(stage.ask(follower, bounded)) == (b"x",)
    stage.run(1.0)
    with pytest.raises(Unavailable, match="leader"):
        stage.ask(follower, bounded)


def test_a_query_of_a_session_waits_for_what_its_client_has_seen(peers: Peers) -> None:
    stage = peers.stage
    leader = peers.leader()
    follower = next(name for name in peers.names if name != leader)
    stage.do("partition", follower, others=tuple(name for name in peers.names if name != follower))
    peers.do(b"x")
    question = stage.start_ask(
        follower, Query(body=b"", level="session", at_least=peers.peer(peers.leader()).applied), 4.0
    )
    stage.run(1.0)
    assert not question.done
    stage.heal()
    assert _items(question.result()) == (b"x",)


def test_a_watch_is_answered_when_something_changes_and_by_nothing_when_its_time_is_up(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"a")
    assert _items(stage.ask("user", Await(first=0))) == (b"a",)
    waiting = stage.start_ask("user", Await(first=1), 20.0)
    stage.run(1.0)
    peers.do(b"b")
    assert _items(waiting.result()) == (b"b",)
    assert stage.ask("user", Await(first=2, wait_s=1.0), 20.0) == b""


def test_what_ends_by_itself_does_so_by_the_time_of_the_log(peers: Peers) -> None:
    peers.do(b"due:2000000000")
    ledger = peers.ledger(peers.leader())
    assert ledger.due_ns
    peers.stage.run(1.5)
    assert ledger.due_ns
    peers.stage.run(1.0)
    assert not ledger.due_ns


def test_a_wrong_time_of_day_of_the_next_leader_ends_nothing_early(stage: Simulated, kind: type[Peers]) -> None:
    peers = kind(stage)
    peers.do(b"x")
    leader = peers.leader()
    for name in peers.names:
        if name != leader:
            stage.do("step", name, by_ns=3600 * 10**9)
    stage.kill(leader, stay=True)
    peers.do(b"y")
    first, second = peers.ledger(peers.leader()).times
    assert 0 < second - first < 5 * 10**9


def test_a_session_ends_when_its_client_is_silent_also_under_the_next_leader(
    stage: Simulated, kind: type[Peers]
) -> None:
    peers = kind(stage, lease=3 * 10**9)
    session = stage.ask("user", Open())
    stage.kill(peers.leader())
    stage.until(lambda: b"end %d" % session in peers.items(peers.leader()), within=10.0)
    assert peers.until_equal() == [b"end %d" % session]


def test_without_a_majority_a_client_is_told_in_time_and_a_change_that_was_sent_may_be_made(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"x")
    for name in [name for name in peers.names if name != peers.leader()]:
        stage.kill(name, stay=True)
    with pytest.raises((Unknown, Unavailable, NotLeader)):
        peers.do(b"y")
    assert peers.look("eventual") == (b"x",)


@pytest.mark.parametrize("has_room", [False, True])
def test_full_disks_refuse_changes_and_answer_queries(peers: Peers, has_room: bool) -> None:
    """`has_room`: the disk of who leads."""
    stage = peers.stage
    peers.do(b"x")
    full = [name for name in peers.names if not has_room or name != peers.leader()]
    for name in full:
        stage.do("full_disk", name, for_s=None)
    under_way = peers.begin(b"y" * 300_000)
    stage.until(lambda: all(stage.logged("log_full", name) for name in full))
    with pytest.raises(Unknown, match=f"{full[-2]} and {full[-1]}: .* free some"):
        under_way.result()
    with pytest.raises(NoSpace, match="free some"):
        peers.do(b"z")
    assert peers.look() == (b"x",)
    assert [len(stage.logged("log_full", name)) for name in full] == [1] * len(full)
    stage.heal()
    stage.run(2.0)
    assert peers.do(b"z") == b"3"
    peers.until_equal()


def test_a_leader_whose_disk_is_full_hands_over_to_one_that_has_room(peers: Peers) -> None:
    stage = peers.stage
    peers.do(b"x")
    old = peers.leader()
    stage.do("full_disk", old, for_s=None)
    peers.do(b"y" * 300_000)
    stage.until(lambda: peers.leader() != old, within=5.0)
    assert peers.do(b"z") == b"3"
    stage.heal()
    peers.until_equal()


@pytest.mark.extra(but_every=12)
@pytest.mark.parametrize("seed", [1])
def test_whatever_goes_wrong_what_was_answered_is_there_once(seed: int, kind: type[Peers]) -> None:
    with Simulated(seed) as stage:
        peers = kind(stage, snapshot_bytes=3000, keep_bytes=300)
        stage.trouble(20.0)
        asked = []
        for number in range(60):
            asked.append((number, stage.start_ask("user", Do(body=b"%d" % number), 60.0)))
            stage.run(0.3)
        stage.heal()
        stage.run(3.0)
        answered = []
        for number, answer in asked:
            try:
                answer.result()
            except Failure:
                continue
            answered.append(b"%d" % number)
        peers.do(b"last")
        items = [item for item in peers.until_equal() if not item.startswith(b"end")]
        assert len(set(items)) == len(items)
        assert set(answered) <= set(items)
