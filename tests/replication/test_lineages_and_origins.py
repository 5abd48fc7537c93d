"""A member keeps the messages and requests of another lineage or origin away from its log."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.raft import messages as raft
from tests.replication.lone_member import (
    CANDIDACY,
    EMPTY_CHUNK,
    HEARTBEAT,
    faulty_show_of,  # noqa: F401 - a fixture
    show_of,  # noqa: F401 - a fixture
)
from tests.replication.puppets import PEER, entries, slow_down
from zactor.replication import LogFiles, NotLeader, OpenSession, OtherGroup, Query, Watch
from zactor.replication.members.lineage import Superseded
from zactor.replication.members.origin import origin_of
from zactor.replication.messages import FindTermStart, Recover, Unavailable
from zactor.replication.requests.batches import decode_batch
from zactor.replication.requests.session_records import encode_founding

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("news", [replace(HEARTBEAT, lineage=(5,)), Superseded(lineage=(5,))], ids=["rpc", "told"])
def test_news_of_a_later_lineage_reach_no_core_and_make_the_member_ask_its_peers(show_of, news) -> None:
    show = show_of().formed()
    show.hears(show.first, Superseded(lineage=()))
    assert show.first.heard == []

    show.hears(show.first, news)

    assert (show.first.heard, show.second.heard, show.peer.core.term) == ([raft.Hello()], [raft.Hello()], 0)


def test_a_recovered_member_stamps_its_messages_and_tells_only_linked_peers_of_the_former_lineage(show_of) -> None:
    show = show_of().formed()
    stranger = show.stage.probe("stranger")
    show.ask(Recover())
    show.stage.until(lambda: bool(show.first.got(raft.Heartbeat)), 2.0)
    lineage = show.peer.lineage
    show.second.heard.clear()

    stranger.tell(PEER, CANDIDACY)
    show.hears(show.first, CANDIDACY)
    for message in (raft.ReadIndex(), EMPTY_CHUNK, raft.Join(identity="kv/1~1")):
        with pytest.raises(NotLeader, match="not in the same group"):
            show.asked_by(show.first, message).result()

    assert lineage
    assert {each.lineage for each in show.first.got(raft.Heartbeat)} == {lineage}
    assert show.first.got(Superseded) == [Superseded(lineage=lineage)] * 3
    assert (show.peer.is_serving, show.second.got(raft.Hello)) == (True, [])
    stranger.expect_nothing(0.01)


@pytest.mark.parametrize("work", ["save", "snapshot"])
def test_a_replaced_member_is_silent_and_gives_up_its_log_when_the_disk_is_idle(faulty_show_of, monkeypatch, work):
    show = faulty_show_of().following(b"x")
    read = show.begin(Query(body=b"", level="session", at_least=9))
    if work == "save":
        show.stage.do("stall_disk", PEER, for_s=1.0)
        show.hears(show.first, entries(b"x", b"y"))
    else:
        slow_down(monkeypatch, show, LogFiles, "write_snapshot", 1.0)
        show.begin(raft.TakeSnapshotNow())
    show.first.identity = replace(show.ask(raft.Hello()), lineage=(5,))
    show.hears(show.first, Superseded(lineage=(5,)))
    show.second.heard.clear()

    show.hears(show.second, CANDIDACY)
    show.stage.run(0.8)
    assert (show.second.heard, show.stage.logged("log_given_up"), show.peer.core.leader) == ([], [], "")
    show.stage.until(lambda: read.done, 1.0)

    with pytest.raises(Unavailable):
        read.result()
    assert (show.peer.has_group, show.peer.applied, show.peer.hosted.items) == (False, 0, [])


def test_a_request_for_another_origin_is_refused_before_and_after_the_first_command(show_of) -> None:
    show = show_of(is_alone=True).leading()
    origin = origin_of(show.ask(raft.Hello()).genesis)

    for applied in range(2):
        for wrong in (0, origin + 1):
            queries = [Query(body=b"", level=level, origin=wrong) for level in ("linearizable", "eventual")]
            waiting = [Query(body=b"", level="session", at_least=9, origin=wrong), Watch(body=b"0", origin=wrong)]
            for message in (*queries, *waiting, OpenSession(origin=wrong), FindTermStart(within_ns=1, origin=wrong)):
                with pytest.raises(OtherGroup) as raised:
                    show.ask(message)
                assert (raised.value.origin, raised.value.index) == (origin, applied)
        assert show.ask(Query(body=b"", origin=origin)) == show.ask(Query(body=b"", level="eventual", at_least=9))
        assert show.ask(OpenSession(origin=origin)) == origin + applied + 1

    batches = [decode_batch(show.peer.core.log.entry(index).body) for index in (2, 3)]
    assert [encode_founding(origin) in batch.records for batch in batches] == [True, False]


def test_the_log_decides_the_origin_from_its_first_command_on(show_of) -> None:
    show = show_of().following(b"x")

    with pytest.raises(OtherGroup) as raised:
        show.ask(Watch(body=b"0", origin=origin_of(show.ask(raft.Hello()).genesis)))

    assert raised.value.origin == 0
