"""How a peer comes into a group and leaves it: the answers of a leader, and the requests of a newcomer."""

from __future__ import annotations

import pytest

from nodes.raft.log import members_entry
from nodes.raft.members import NOT_NOW, Members
from nodes.raft.messages import AddPeer, AppendEntries, Heartbeat, Join, Joined, NotInvited, RemovePeer, TimeoutNow
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.scripted import (
    EVERYTHING,
    NODES,
    THREE,
    TIMEOUT_S,
    TOKEN,
    PreparedPeer,
    Scene,
    empty,
    files_of,
)
from zactor.actor import LinkChanged
from zactor.errors import Refused
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerMemory, new_identity
from zactor.replication.members.identity_file import write_down
from zactor.replication.members.resizing import LetGo, ResizeVerdict, Welcome
from zactor.replication.messages import Deposed, NotLeader

A, B, C, D, E = NODES
WITH_LEARNER = Members((A, B, C), (D,))


class OpenPeer(PreparedPeer):
    takes_in_all = True


# --- requests to a leader
@pytest.mark.parametrize(
    ("request_", "after"),
    [
        (Join(identity=f"{C}~new"), Members((A, B), (f"{C}~new",))),
        (AddPeer(node=D), WITH_LEARNER),
        (RemovePeer(node=C), Members((A, B))),
    ],
    ids=["join", "add", "remove"],
)
def test_a_repeated_change_is_made_once_and_answered_when_it_is_committed(virtual, request_, after):
    group = Scene(virtual, count=4 if isinstance(request_, AddPeer) else 3).elected()
    group.all_others(stores=0)

    answers = [group.begin(request_) for _ in range(2)]
    assert [answer.done for answer in answers] == [False, False]
    group[1].stores = EVERYTHING

    is_join = isinstance(request_, Join)
    assert [answer.result() for answer in answers] == [Joined(1, after) if is_join else after] * 2
    assert group.logged("members_changed", "index", "voters", "learners") == [(2, after.voters, after.learners)]
    assert group.logged("peer_replaced", "identity") == ([(f"{C}~new",)] if is_join else [])


@pytest.mark.parametrize(
    ("options", "is_invited"),
    [({}, False), ({"followed": (A, B, C)}, True), ({"kind": OpenPeer}, True)],
    ids=["removed by an operator", "new in the topology", "a kind that takes in all"],
)
def test_a_node_that_is_no_member_joins_only_if_it_is_awaited(virtual, options, is_invited):
    group = Scene(virtual, count=4, **options).elected()
    if "kind" not in options:  # its log does not say why the node is out
        with pytest.raises(Refused, match=f"{NOT_NOW}: the leader must first learn from its peers"):
            group.ask(Join(identity=f"{D}~new"))
        group.run(0.2)

    if is_invited:
        assert group.ask(Join(identity=f"{D}~new")) == Joined(1, Members((A, B, C), (f"{D}~new",)))
    else:
        with pytest.raises(NotInvited, match=f"add it with: zactor raft add {D}$"):
            group.ask(Join(identity=f"{D}~new"))
    assert group.peer.regrouping.kept_out == (set() if is_invited else {D})


def test_while_a_change_is_open_others_are_refused_and_a_deposed_leader_fails_it(virtual):
    group = Scene(virtual, count=4).elected()
    group.all_others(stores=0)
    adding = group.begin(AddPeer(node=D))

    for request in (RemovePeer(node=C), Join(identity=f"{C}~new")):
        with pytest.raises(Refused, match=f"{NOT_NOW}: another change"):
            group.ask(request)
    assert group.ask(LetGo(going=(C,))) == ResizeVerdict("wait", f"the group is removing {C}")
    with pytest.raises(NotInvited):
        group.ask(Join(identity=f"{C}~new"))
    again = group.begin(AddPeer(node=C))
    with pytest.raises(Refused, match=NOT_NOW):  # the operator's wish has ended the leaving
        group.ask(Join(identity=f"{C}~new"))

    group.says(1, Heartbeat(term=2, commit_index=0, round=1))
    for answer in (adding, again, *map(group.begin, (AddPeer(node=D), RemovePeer(node=D), Join(identity=D)))):
        with pytest.raises(NotLeader, match=f"{B} does") as refusal:
            answer.result()
        assert isinstance(refusal.value, Deposed) == (answer is adding or answer is again), "these are in the log"


def test_a_voter_is_not_removed_or_replaced_while_the_rest_has_no_live_majority(virtual):
    group = Scene(virtual).elected()
    group[1].answers = False

    for timeouts, refusal in ((1.5, f"^{NOT_NOW}: it is not known yet"), (10, f"^without {C} no majority")):
        group.run(timeouts * TIMEOUT_S)
        for request in (RemovePeer(node=C), Join(identity=f"{C}~new")):
            with pytest.raises(Refused, match=refusal):
                group.ask(request)
    for request in (AddPeer(node=E), RemovePeer(node=E)):
        with pytest.raises(Refused, match=f"{E} is not a peer of this group"):
            group.ask(request)

    assert group.status.last_index == 1


def test_two_voters_leave_jointly_and_nobody_is_answered_before_the_second_step_is_committed(virtual):
    group = Scene(virtual, Members(NODES), count=5).elected()
    group.all_others(stores=1)
    assert group.ask(LetGo(going=(D, E))) == ResizeVerdict("wait", f"the group is removing {D}, {E}")
    assert group.status.members == Members((A, B, C), (), NODES)
    settled = group.begin(AddPeer(node=B))

    group.all_others(stores=2)
    group.run(0.1)
    assert group.ask(LetGo(going=(D, E))) == ResizeVerdict("wait", "the removal is not committed yet")
    assert not settled.done
    group.all_others(stores=3)

    assert settled.result() == THREE
    assert (group.ask(LetGo(going=(D, E))), group.status.last_index) == (ResizeVerdict("yes"), 3)


def test_a_voter_that_left_the_topology_costs_no_entry_while_the_rest_is_no_quorum(virtual):
    group = Scene(virtual).elected()
    group.says(1, Full())
    staying, gone = group.peer.peers
    group.peer.peers = (staying,)
    virtual.tell(A, LinkChanged(link="peers", targets=(staying,), added=(), removed=(gone,)))

    group.ask(Welcome(coming=()))

    assert (group.status.members, group.status.last_index) == (THREE, 1)


def test_a_leader_that_is_to_go_hands_over_only_after_the_open_change(virtual):
    group = Scene(virtual, Members(NODES[:4]), count=5).elected()
    group[2].stores = group[3].stores = group[4].stores = 0
    group.begin(AddPeer(node=E))

    for is_settled in (False, True):
        group.ask(LetGo(going=(A,)))
        group.run()
        assert bool(group.got(1, TimeoutNow)) == is_settled
        group[2].stores = EVERYTHING
        group.run(0.05)


# --- learners
@pytest.mark.parametrize(("stores", "is_promoted"), [(0, False), (1, False), (2, True)])
def test_a_learner_is_promoted_when_it_is_close_behind(virtual, monkeypatch, stores, is_promoted):
    monkeypatch.setattr("nodes.raft.membership.BEHIND_MAX", 2 if stores else 9)
    group = Scene(virtual, Members((A, B, C), (D, E)), empty(1, 1, 1), count=5)
    group[3].stores = 0
    group[4].stores = stores

    group.elected()

    assert group.status.members == (Members((A, B, C, E), (D,)) if is_promoted else Members((A, B, C), (D, E)))
    assert group.logged("peer_promoted", "peer") == ([(E,)] if is_promoted else [])


@pytest.mark.parametrize("obstacle", ["silent", "leaving", "another change"])
def test_a_learner_that_has_everything_waits_for_its_vote(virtual, obstacle):
    group = Scene(virtual, WITH_LEARNER, count=5)
    group.all_others(stores=0)
    group[3].stores = 0 if obstacle == "another change" else EVERYTHING
    group.elected()
    if obstacle == "silent":
        group[3].answers = False
        group.run(TIMEOUT_S)
    elif obstacle == "leaving":
        group.ask(LetGo(going=(D,)))
    group[1].stores = 1
    group.run(0.05)
    if obstacle == "another change":
        group.begin(AddPeer(node=E))
        group[3].stores = EVERYTHING
        group.run(0.05)
    assert (group.status.members.voters, group.logged("peer_promoted")) == ((A, B, C), [])

    group[1].stores = EVERYTHING
    group[3].answers = True
    group.ask(Welcome(coming=(D,)))
    group.run(0.1)

    assert (group.status.members.voters, group.logged("peer_promoted", "peer")) == ((A, B, C, D), [(D,)])


@pytest.mark.parametrize(
    ("node", "changes", "behind_max", "is_behind"),
    [
        (C, {"stores": 0}, 3, True),
        (C, {"stores": 0}, 4, False),
        (C, {"stores": 1}, 1, False),  # its entries are on their way
        (C, {"answers": False}, 3, False),  # an absent voter has another warning
        (D, {"answers": False}, 9, True),
        (D, {"stores": 0}, 9, True),
    ],
)
def test_a_leader_names_learners_and_voters_that_are_far_behind(
    virtual, monkeypatch, node, changes, behind_max, is_behind
):
    monkeypatch.setattr("nodes.raft.regrouping.BEHIND_MAX", behind_max)
    group = Scene(virtual, WITH_LEARNER if node == D else THREE, empty(1, 1, 1), count=4)
    for name, value in changes.items():
        setattr(group[NODES.index(node)], name, value)

    group.elected()

    lack = f"{node} has the log up to entry 0 of 4"
    assert group.peer.early_warnings(frozenset()) == ({"member_behind": lack} if is_behind else {})
    assert group.ask(Welcome(coming=(A, node))) == (ResizeVerdict("wait", lack) if is_behind else ResizeVerdict("yes"))


# --- a newcomer
def only_identity(token: int) -> dict[str, bytes]:
    disk = StepDisk()
    run(write_down(disk, PeerMemory(token)))
    return files_of(disk)


@pytest.mark.parametrize("answers", [False, True])
def test_a_newcomer_asks_each_peer_of_the_group_and_logs_a_refusal_once(virtual, answers):
    group = Scene(virtual, count=5, files=only_identity(TOKEN + 1))
    group[1].genesis = {}
    group[1].answers = answers
    group[2].replies = [NotLeader("elsewhere", "")] * 9
    group[3].replies = [Refused("first"), Refused("first"), Refused("second"), Joined(7, THREE)]
    group[4].replies = [NotLeader("elsewhere", "")] * 9

    virtual.until(lambda: bool(group.logged("taken_in")))

    identity = new_identity(A, TOKEN + 1)
    assert [len(group.got(number, Join)) for number in (1, 2, 3, 4)] == [0, 4, 4, 3]
    assert group.logged("not_taken_in", "by", "because") == [(D, "first"), (D, "second")]
    assert group.logged("taken_in", "by", "identity", "term") == [(D, identity, 7)]
    status = group.status
    assert (status.name, status.role, status.term, status.members) == (identity, "learner", 7, Members(()))


@pytest.mark.parametrize(
    ("committed", "entry_term", "identity", "voters", "claims"),
    [
        (1, 2, f"{A}~new", (A, B, C), True),
        (0, 2, f"{A}~new", (A, B, C), False),  # the configuration may be overwritten
        (1, 1, f"{A}~new", (A, B, C), False),  # later configurations may follow
        (1, 2, A, (A, B, C), False),
        (1, 2, f"{A}~new", (B, C), False),  # removed
    ],
)
def test_a_peer_claims_the_name_of_its_folder_if_the_group_surely_has_another_for_its_node(
    virtual, committed, entry_term, identity, voters, claims
):
    group = Scene(virtual, identity=identity).following()
    group[1].replies = [Refused("not yet")]
    entries = (members_entry(entry_term, Members(voters)),)

    group.says(1, AppendEntries(term=2, previous_index=0, previous_term=0, commit_index=committed, entries=entries))
    for _ in range(14):
        group.says(1, Heartbeat(term=2, commit_index=0, round=1))
        group.run(0.15)

    # The second claim gets no answer, and no third one is sent meanwhile.
    assert group.got(1, Join) == ([Join(identity=identity)] * 2 if claims else [])
    assert group.logged("not_taken_in", "by", "because") == ([(B, "not yet")] if claims else [])


def test_a_misnamed_peer_claims_nothing_while_it_knows_no_leader(virtual):
    group = Scene(virtual, THREE, empty(1), identity=f"{A}~new").following()

    group.run(2.0)

    assert group.logged("not_taken_in") == []


@pytest.mark.parametrize(("lineage", "is_founder"), [((), True), ((5,), False)])
def test_a_late_founder_takes_its_place_unless_the_group_has_gone_back_since(virtual, lineage, is_founder):
    group = Scene(virtual, files=only_identity(TOKEN), lineage=lineage)
    group[1].replies = [Joined(7, THREE)]

    virtual.until(lambda: group.peer.has_group)

    identity = A if is_founder else new_identity(A, TOKEN)
    assert (group.status.name, group.status.members) == (identity, THREE if is_founder else Members(()))
    assert group.got(1, Join) == ([] if is_founder else [Join(identity=identity, lineage=lineage)])


def test_a_learner_is_let_go_at_once(virtual):
    group = Scene(virtual, Members((A, B, C), (D, E)), count=5)
    group[3].stores = group[4].stores = 0
    group.elected()

    group.ask(LetGo(going=(E,)))

    assert group.status.members == WITH_LEARNER
