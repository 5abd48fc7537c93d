"""What operators do to a group of Raft or Paxos: it loses nothing that was answered, unless a command says so."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from nodes.paxos import leader as paxos_leader
from nodes.paxos.configs import encode_quorums
from nodes.paxos.messages import Reconfigure, Resign
from nodes.paxos.messages import TakeSnapshotNow as PaxosSnapshot
from nodes.raft import leader as raft_leader
from nodes.raft.log import members_entry
from nodes.raft.messages import TakeSnapshotNow as RaftSnapshot
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from zactor.errors import Refused
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.kernel.queries.inspection import early_warnings
from zactor.replication.members.identity import renamed
from zactor.replication.members.lineage import FLOOR_MAX, floor_above, next_lineage
from zactor.replication.members.regrouping import LEAVING_NS, FollowNodes, Regrouping
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome, decide
from zactor.replication.messages import Recover
from zactor.replication.requests.session_records import SKIPPED
from zactor.sim.disk import Files
from zactor.sim.heap import WALL_NS
from zactor.storage.setbacks import Setback, marking
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

SLOW = {"heartbeat": 100_000_000, "election_timeout": 300_000_000}


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        yield stage


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def peers(stage: Simulated, request: pytest.FixtureRequest) -> Peers:
    found = request.param(stage, **SLOW)
    found.do(b"a")
    found.until_equal()
    relink(found, found.names)
    return found


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def five(stage: Simulated, request: pytest.FixtureRequest) -> Peers:
    found = request.param(stage, 5, **SLOW)
    found.do(b"a")
    found.until_equal()
    relink(found, found.names)
    return found


def stop(peers: Peers, *names: str) -> None:
    for name in names:
        peers.stage.launcher.stop(name)
    peers.stage.run(0.05)


def start(peers: Peers, *names: str) -> None:
    for name in names:
        peers.stage.start(name)
    peers.stage.until(lambda: all(name in peers.stage.launcher.members[name].ready for name in names))
    for name in names:  # its links are those of the first topology
        peers.stage.kernel(name).following.use_stamp(Peers.stamp, {})
    peers.stage.run(0.11)  # clients read the book ten times a second


def copy(peers: Peers, name: str) -> Files:
    return peers.stage.sim.machines[name].copy(name)


def put_back(peers: Peers, name: str, files: Files, cause: str = "") -> None:
    machine = peers.stage.sim.machines[name]
    machine.put_back(files, name)
    for operation in marking(name, Setback(cause, WALL_NS + peers.stage.now_ns)) if cause else ():
        machine.do(operation)


def followers(peers: Peers) -> list[str]:
    return [name for name in peers.names if name != peers.leader()]


def warnings(peers: Peers, name: str) -> dict[str, str]:
    return early_warnings(peers.stage.kernel(name).cells[name])


def until_whole(peers: Peers) -> None:
    def is_whole() -> bool:
        return bool(peers.leaders()) and all(
            peers.peer(name).has_group
            and peers.peer(name).regrouping.voters == {*peers.names}
            and not warnings(peers, name)
            for name in peers.names
        )

    for _ in range(3):  # a leader that has just begun knows of nothing that is wrong
        peers.stage.until(is_whole)
        peers.stage.run(0.3)


def agree(peers: Peers, message: MayGo | LetGo | Welcome) -> ResizeVerdict:
    for _ in range(100):
        verdict = decide({name: peers.stage.ask(name, message) for name in peers.here()})
        if verdict.word in ("yes", "no"):
            return verdict
        peers.stage.run(0.1)
    raise AssertionError(verdict)


def relink(peers: Peers, names: list[str], unaware: str = "") -> None:
    """Change the topology, and tell all peers but the one that is `unaware`."""
    peers.stamp = peers.stamp.after({"kv": {"peers": peers.names}}, {"kv": {"peers": names}})
    peers.names = names
    for name in names:
        if name != unaware:
            link_to(peers, name, names, peers.stamp)


def drop(peers: Peers, name: str, unaware: str = "") -> None:
    """Take a peer out of the topology as Kubernetes does, and wait until the group has followed."""
    stop(peers, name)
    relink(peers, [each for each in peers.names if each != name], unaware)
    peers.stage.until(lambda: name not in peers.peer(peers.leader()).regrouping.voters)
    peers.stage.run(1.0)


def link_to(peers: Peers, name: str, names: list[str], stamp: TopologyStamp) -> None:
    following = peers.stage.kernel(name).following
    following.use_stamp(stamp, {"kv": {"peers": names}})
    following.change(name, "peers", [other for other in names if other != name])


def remove(peers: Peers, name: str) -> None:
    """Take a peer out, as `raft remove` or `paxos reconfigure` does."""
    if isinstance(peers, PaxosPeers):
        leader = peers.peer(peers.leader())
        peers.stage.ask(leader.own_name, Reconfigure(acceptors=tuple(sorted(leader.regrouping.voters - {name}))))
    else:
        peers.operate("remove", name)


def members(peers: Peers) -> set[str]:
    """Let the group come to rest, and return its members."""
    peers.stage.run(3.0)
    return peers.peer(peers.leader()).regrouping.members


def make_leader(peers: Peers, name: str) -> None:
    peers.stage.run(1.0)  # it catches up
    for _ in range(40):
        if peers.leader() == name:
            return
        if isinstance(peers, PaxosPeers):
            peers.stage.ask(peers.leader(), Resign())
        else:
            peers.operate("transfer", name)
        peers.stage.run(0.2)
    raise AssertionError(f"{name} never leads")


def recover_without_the_others(peers: Peers) -> tuple[str, list[str]]:
    survivor, others = peers.leader(), followers(peers)
    stop(peers, survivor)
    peers.do(b"lost")
    stop(peers, *others)
    start(peers, survivor)
    peers.stage.ask(survivor, Recover(), 10.0)
    peers.do(b"new")
    return survivor, others


# --- recover
def test_peers_that_were_given_up_set_their_logs_aside_and_get_everything(peers: Peers) -> None:
    survivor, others = recover_without_the_others(peers)

    start(peers, *others)
    until_whole(peers)

    assert peers.until_equal() == [b"a", b"new"]
    for name in others:
        (said,) = peers.stage.logged("log_given_up", name)
        assert b"lost" in copy(peers, name)[name, f"{said['kept_in']}/journal.1"]
    stop(peers, survivor)
    assert peers.look() == (b"a", b"new")


@pytest.mark.extra
def test_a_peer_that_loses_power_while_it_gives_up_its_log_never_takes_part_with_it(peers: Peers) -> None:
    stage = peers.stage
    survivor, (name, _) = recover_without_the_others(peers)
    old, machine = copy(peers, name), stage.sim.machines[name]
    alone = copy(peers, survivor)
    for steps in range(100):  # one more operation of the disk each time
        put_back(peers, name, old)
        stop(peers, survivor)
        put_back(peers, survivor, alone)  # it may have made the peer a voter, and one of two cannot lose its folder
        start(peers, survivor)
        times = len(stage.logged("log_given_up", name))
        stage.start(name)
        stage.until(lambda: len(stage.logged("log_given_up", name)) > times)  # noqa: B023
        seen = [copy(peers, name)]
        while len(seen) <= steps and not peers.peer(name).has_group:
            stage.until(lambda: copy(peers, name) != seen[-1] or peers.peer(name).has_group)  # noqa: B023
            seen.append(copy(peers, name))
        is_last = peers.peer(name).has_group
        stage.launcher.stop(name)
        machine.lose_power()
        stage.run(0.05)
        start(peers, name)
        stage.until(lambda: peers.items(name) == [b"a", b"new"])
        assert any(b"lost" in data for (_, file), data in copy(peers, name).items() if file.startswith("given-up."))
        if is_last:
            break
        stop(peers, name)
    assert 5 < steps < 99


def test_recover_is_refused_while_another_peer_has_its_log(peers: Peers) -> None:
    one, other = followers(peers)
    stop(peers, peers.leader())

    with pytest.raises(
        Refused, match=f"{one} cannot go on alone.*: (it is the leader|{other} also has a copy of the log)"
    ):
        peers.stage.ask(one, Recover(), 10.0)


# --- removal, and other replicas
def test_a_removal_that_leaves_no_live_majority_is_refused(peers: Peers) -> None:
    down, healthy = followers(peers)
    stop(peers, down)

    verdicts = [agree(peers, kind(going=(healthy,))) for kind in (MayGo, LetGo)]

    assert [verdict.word for verdict in verdicts] == ["no", "no"]
    assert f"start or remove {down} first" in verdicts[0].text
    assert agree(peers, LetGo(going=(down,))).word == "yes"
    peers.do(b"b")


def test_raft_refuses_to_remove_the_wrong_peer_or_one_that_is_no_node(stage: Simulated) -> None:
    peers = Peers(stage, **SLOW)
    down, healthy = followers(peers)
    stop(peers, down)

    with pytest.raises(Refused, match=f"without {healthy} no majority"):
        peers.operate("remove", healthy)
    with pytest.raises(Refused, match="kv1 is not a peer of this group"):
        peers.operate("remove", "kv1")
    peers.do(b"b")


def test_a_group_shrinks_to_one_peer_and_grows_again_with_the_old_folders(peers: Peers) -> None:
    names, staying = peers.names, followers(peers)[0]
    going = tuple(name for name in names if name != staying)

    assert agree(peers, LetGo(going=going)).word == "yes"
    stop(peers, *going)
    relink(peers, [staying])
    peers.do(b"b")
    peers.stage.run(1.0)
    start(peers, *going)
    relink(peers, names)  # nobody says `Welcome`

    until_whole(peers)
    stop(peers, staying)
    assert peers.look() == (b"a", b"b")


def test_replicas_join_again_though_the_disk_was_full_while_they_were_away(peers: Peers) -> None:
    names, staying, going = peers.names, peers.leader(), tuple(followers(peers))
    assert agree(peers, LetGo(going=going)).word == "yes"
    machine = peers.stage.sim.machines[staying]
    machine.limit(0)

    relink(peers, [staying])
    peers.stage.run(1.0)
    relink(peers, names)
    machine.limit(None)

    until_whole(peers)


def test_a_peer_that_an_operator_has_removed_stays_out_when_it_starts_again(peers: Peers) -> None:
    name = followers(peers)[0]
    agree(peers, LetGo(going=(name,)))

    stop(peers, name)
    start(peers, name)
    peers.stage.run(12.0)

    assert name not in peers.peer(peers.leader()).regrouping.voters


@pytest.mark.parametrize("is_down", [True, False], ids=["down", "links-unchanged"])
def test_a_leader_that_never_saw_a_peer_leave_the_topology_adds_it_when_it_returns(five: Peers, is_down: bool) -> None:
    names, (unaware, returning, *_) = five.names, followers(five)
    if is_down:
        stop(five, unaware)
    drop(five, returning, unaware)
    if is_down:
        start(five, unaware)
    make_leader(five, unaware)

    start(five, returning)
    relink(five, names)  # nobody says `Welcome`
    five.stage.run(3.0)

    assert (five.leader(), five.peer(unaware).regrouping.voters) == (unaware, {*names})


def test_a_paxos_peer_that_returns_and_leads_at_once_becomes_an_acceptor_again(stage: Simulated) -> None:
    peers = PaxosPeers(stage, **SLOW)
    names, returning = peers.names, followers(peers)[0]
    drop(peers, returning)

    start(peers, returning)
    for name in peers.names:  # they neither add the returning peer, nor run for leader
        peers.peer(name).regrouping._change = peers.peer(name).core._stand = lambda *args, **named: None
    relink(peers, names)
    stage.run(1.0)
    stage.ask(peers.leader(), Resign())
    stage.run(3.0)

    assert (peers.leader(), peers.peer(returning).regrouping.voters) == (returning, {*names})


def test_a_leader_that_never_saw_a_peer_join_does_not_undo_its_removal_by_an_operator(five: Peers) -> None:
    names, (unaware, removed, *_) = five.names, followers(five)
    drop(five, removed)
    stop(five, unaware)
    start(five, removed)
    relink(five, names, unaware)
    five.stage.until(lambda: removed in five.peer(five.leader()).regrouping.voters)
    five.stage.run(1.0)
    assert agree(five, LetGo(going=(removed,))).word == "yes"
    five.stage.run(LEAVING_NS / 1e9 + 1)

    start(five, unaware)
    assert removed not in members(five)
    make_leader(five, unaware)
    five.stage.run(2.0)

    assert removed not in five.peer(unaware).regrouping.members


def test_a_peer_that_returns_to_the_topology_during_its_removal_is_added_again(peers: Peers) -> None:
    names, leader, (returning, _) = peers.names, peers.peer(peers.leader()), followers(peers)
    peers.stage.run(1.0)
    relink(peers, [each for each in names if each != returning])
    peers.stage.until(lambda: not leader.regrouping._is_settled)

    relink(peers, names)
    peers.stage.run(3.0)

    assert peers.peer(peers.leader()).regrouping.voters == {*names}


def test_a_leader_that_was_paused_during_a_growth_and_a_removal_changes_nothing(five: Peers) -> None:
    names, (paused, _, new, removed) = five.names, followers(five)
    drop(five, new)
    drop(five, removed)
    five.stage.pause(paused, for_s=4.0)
    start(five, new, removed)
    relink(five, names, unaware=paused)
    five.stage.until(
        lambda: any(five.peer(each).regrouping.voters == {*names} for each in five.leaders() if each != paused)
    )
    five.stage.run(4.0)
    remove(five, removed)

    make_leader(five, paused)
    assert members(five) == {*names} - {removed}, "its links lack both nodes"
    relink(five, names)
    assert members(five) == {*names} - {removed}


def test_a_leader_with_an_older_topology_does_not_add_a_peer_that_has_left(five: Peers) -> None:
    lagging, gone, *_ = followers(five)
    drop(five, gone, lagging)
    start(five, gone)

    make_leader(five, lagging)

    assert members(five) == {*five.names}


@pytest.mark.parametrize("is_seen", [True, False], ids=["seen", "unseen"])
def test_a_removed_peer_is_added_when_it_has_left_the_topology_and_returns(peers: Peers, is_seen: bool) -> None:
    names, (_, removed) = peers.names, followers(peers)
    remove(peers, removed)

    relink(peers, [each for each in names if each != removed], unaware="" if is_seen else peers.leader())
    peers.stage.run(1.0)
    assert peers.peer(peers.leader()).regrouping.kept_out == (set() if is_seen else {removed})
    relink(peers, names)

    assert members(peers) == {*names}


def test_a_peer_that_an_operator_removes_just_after_it_has_joined_stays_out(peers: Peers) -> None:
    names, leader, (_, new) = peers.names, peers.peer(peers.leader()), followers(peers)
    drop(peers, new)
    start(peers, new)
    relink(peers, names)
    peers.stage.until(lambda: new in leader.regrouping.members and leader.regrouping._is_settled and leader.is_serving)

    remove(peers, new)

    assert new not in members(peers)


def test_a_peer_that_an_operator_removes_before_it_has_joined_stays_out(stage: Simulated) -> None:
    peers = PaxosPeers(stage, **SLOW)
    names, (_, new) = peers.names, followers(peers)
    drop(peers, new)
    relink(peers, names, unaware=new)

    remove(peers, new)
    start(peers, new)

    assert new not in members(peers)


def test_a_removal_outlives_snapshots_restarts_and_a_lost_folder_without_any_list_of_a_peer(five: Peers) -> None:
    leader, (removed, emptied, *_) = five.leader(), followers(five)
    remove(five, removed)
    five.do(b"b")
    five.stage.run(1.0)
    for name in five.names:
        five.peer(name).keep_bytes = 0
        five.stage.ask(name, PaxosSnapshot() if isinstance(five, PaxosPeers) else RaftSnapshot())
    stop(five, *five.names)
    put_back(five, emptied, {})
    start(five, *five.names)
    five.stage.until(lambda: five.peer(emptied).applied > 0)

    assert members(five) == {*five.names} - {removed}
    assert [five.peer(name).regrouping.kept_out for name in (leader, emptied)] == [{removed}] * 2


def test_older_peers_hear_from_each_member_who_is_kept_out_and_who_has_left(five: Peers) -> None:
    leader, (follower, removed, gone, _) = five.leader(), followers(five)
    remove(five, removed)
    drop(five, gone)
    five.stage.run(1.0)

    for name in (leader, follower):
        answer = five.peer(name)._member_parts.founding.here
        assert (answer.followed, answer.followed_since[gone] > 0) == (tuple(five.names), True)


@pytest.mark.parametrize("has_left", [False, True], ids=["removed", "left and returned"])
def test_a_leader_finds_out_why_an_older_leader_has_taken_a_peer_out(five: Peers, has_left: bool) -> None:
    names, (unaware, other, *_) = five.names, followers(five)
    with written_as_by_0_6_0():
        if not has_left:
            drop(five, other)
        stop(five, unaware)
        if has_left:
            drop(five, other, unaware)
            older = five.peer(five.leader())
            older.after(0.0, FollowNodes(nodes=tuple(five.names), since={other: older.regrouping._logged_index}))
        else:
            start(five, other)
            relink(five, names, unaware)
            assert other in members(five)
            while other in five.peer(five.leader()).regrouping.members:
                five.stage.ask(five.leader(), LetGo(going=(other,)))
                five.stage.run(0.1)
        for name in five.here():  # they never conclude anything
            five.peer(name).regrouping._follow = lambda planned: None
    five.stage.run(1.0)
    start(five, unaware, *([other] if has_left else []))
    relink(five, names)

    make_leader(five, unaware)

    assert (other in members(five), five.peer(unaware).regrouping.kept_out) == (
        has_left,
        set() if has_left else {other},
    )


@contextmanager
def written_as_by_0_6_0() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(raft_leader, "members_entry", lambda term, members, _kept_out: members_entry(term, members))
        patch.setattr(paxos_leader, "encode_quorums", lambda quorums, _kept_out: encode_quorums(quorums))
        patch.setattr(Regrouping, "is_news", lambda _self, _kept_out: False)
        yield


def test_no_peer_gives_up_its_log_for_a_removed_peer_that_leads_a_group_of_its_own(stage: Simulated) -> None:
    peers = Peers(stage, **SLOW)
    name = followers(peers)[0]
    assert agree(peers, LetGo(going=(name,))).word == "yes"
    stop(peers, name)
    put_back(peers, name, {})
    stage.start(name)
    stage.until(lambda: name in peers.here())
    link_to(peers, name, [], peers.stamp)

    stage.run(LEAVING_NS / 1e9 + 15)

    assert len(peers.leaders()) == 2
    assert not peers.stage.logged("log_given_up")


def test_a_member_that_leaves_the_links_unasked_is_removed(peers: Peers) -> None:
    name = followers(peers)[0]

    stop(peers, name)
    relink(peers, [each for each in peers.names if each != name])

    until_whole(peers)


# --- folders
def test_a_lost_folder_is_repaired_and_counts_again(peers: Peers) -> None:
    name = followers(peers)[0]
    stop(peers, name)
    put_back(peers, name, {}, "lost")
    start(peers, name)

    until_whole(peers)
    stop(peers, next(each for each in peers.names if each != name))

    assert peers.look() == (b"a",)


def test_two_lost_folders_of_three_are_said_and_recover_goes_on(peers: Peers) -> None:
    survivor, others = peers.leader(), followers(peers)
    stop(peers, *others)
    for name in others:
        put_back(peers, name, {}, "lost")
    start(peers, *others)
    peers.stage.run(5.0)

    assert [[*warnings(peers, name)] for name in (survivor, *others)] == [["no_leader"], ["state_lost"], ["state_lost"]]
    peers.stage.ask(survivor, Recover(), 10.0)
    until_whole(peers)
    assert peers.until_equal() == [b"a"]


@pytest.mark.parametrize("is_busy", [False, True])
def test_an_older_copy_catches_up_under_the_same_leader(peers: Peers, is_busy: bool) -> None:
    leader, name = peers.leader(), followers(peers)[0]
    term, old = peers.term(leader), copy(peers, name)
    peers.do(b"b")
    peers.until_equal()
    stop(peers, name)
    put_back(peers, name, old)
    if is_busy:
        peers.do(b"c")
    start(peers, name)

    assert peers.until_equal() == [b"a", b"b", b"c"][: 2 + is_busy]
    assert (peers.leader(), peers.term(leader)) == (leader, term)


@pytest.mark.parametrize("cause", ["", "older"])
def test_an_older_copy_does_not_help_a_peer_to_lead_that_lacks_an_answered_change(peers: Peers, cause: str) -> None:
    stage, whole, (late, older) = peers.stage, peers.leader(), followers(peers)
    old = copy(peers, older)
    stop(peers, late)
    peers.do(b"b")
    stop(peers, whole, older)
    put_back(peers, older, old, cause)

    start(peers, whole)
    stage.pause(whole, for_s=5.0 if cause else 0.9)  # the others are first to miss a leader
    start(peers, late, older)

    assert peers.look() == (b"a", b"b")


def test_older_copies_of_a_majority_elect_nobody_and_say_why(peers: Peers) -> None:
    older = followers(peers)
    old = {name: copy(peers, name) for name in older}
    stop(peers, *peers.names)
    for name in older:
        put_back(peers, name, old[name], "older")
    start(peers, *peers.names)
    peers.stage.run(4.0)

    assert not peers.leaders()
    assert "are out of date or empty" in warnings(peers, older[0])["state_outdated"]


def test_the_folder_of_another_group_is_set_aside(peers: Peers) -> None:
    with Simulated(2) as elsewhere:
        strangers = type(peers)(elsewhere, **SLOW)
        strangers.do(b"strange")
        strangers.until_equal()
        folders = {name: copy(strangers, name) for name in strangers.names}
    name = followers(peers)[0]
    stop(peers, name)
    put_back(peers, name, folders[name])
    start(peers, name)

    peers.stage.until(lambda: bool(peers.stage.logged("log_given_up", name)))
    until_whole(peers)
    assert peers.until_equal() == [b"a"]


# --- numbers and names
def test_a_floor_is_above_all_that_was_given_whatever_the_clock_says() -> None:
    assert floor_above(5, 7_000_999) == 7_000
    assert floor_above(9_000, 7_000_000) == 9_000 + SKIPPED
    assert floor_above(5, 1 << 70) == FLOOR_MAX < 1 << 53


def test_a_restore_keeps_the_order_of_the_lineages_in_its_save() -> None:
    recovered = next_lineage((), 5_000)

    assert next_lineage(recovered, 9_000) > next_lineage((), 9_000) > recovered > ()


@pytest.mark.parametrize(
    ("node", "first", "now", "expected"),
    [
        ("kv/1", ["kv/0", "kv/1"], ["db/0", "db/1"], "db/1"),
        ("kv", ["kv"], ["kv/0", "kv/1"], "kv/0"),
        ("kv/0", ["kv/0"], ["db"], "db"),
        ("kv/0", ["kv/0"], ["db", "db/0"], "db/0"),
        ("kv/4", ["kv/0"], ["kv/0"], "kv/4"),
        ("b", ["a", "b"], ["a"], "b"),
    ],
)
def test_members_keep_their_numbers_when_their_node_is_renamed(
    node: str, first: list[str], now: list[str], expected: str
) -> None:
    assert renamed(node, first, now) == expected
