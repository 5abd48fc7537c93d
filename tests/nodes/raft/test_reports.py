"""What a peer tells operators: its start, its status, its warnings, and the events of its log."""

from __future__ import annotations

import pytest

from nodes.raft.core import HardState
from nodes.raft.log import members_entry
from nodes.raft.members import Members
from nodes.raft.messages import (
    AppendEntries,
    BulkEntries,
    EntryType,
    Heartbeat,
    HeartbeatReply,
    LogEntry,
    RequestVote,
    StandAlone,
    TimeoutNow,
    Vote,
)
from tests.nodes.raft.scripted import MACHINE, NODES, THREE, TOKEN, PreparedPeer, Scene, empty, folder, submit
from zactor.message import encode
from zactor.replication.members.identity import PeerMemory
from zactor.replication.messages import OpenSession, Submit, Survived
from zactor.replication.requests.batches import BULK_SIZE, CommandBatch

A, B, C, D, E = NODES


def append(previous: tuple[int, int], *entries: LogEntry, term: int, committed: int = 0) -> AppendEntries:
    return AppendEntries(
        term=term, previous_term=previous[0], previous_index=previous[1], commit_index=committed, entries=entries
    )


@pytest.mark.parametrize(
    ("node", "voters", "name", "after", "term"),
    [
        ("kv", ("kv",), "kv", ("kv",), 1),
        ("kv/0", ("kv",), "kv/0", ("kv/0",), 2),
        ("kv/0", ("kv/0",), "kv/0", ("kv/0",), 1),
        ("store/0", ("kv/0",), "kv/0", ("kv/0",), 1),
    ],
    ids=["as before", "with replicas", "again with replicas", "renamed since"],
)
def test_a_node_that_gets_replicas_puts_its_new_name_into_the_log_once(virtual, node, voters, name, after, term):
    files = folder(PeerMemory(TOKEN, "kv", {"kv": TOKEN}), Members(voters), (), HardState())
    virtual.add(node, PreparedPeer, machine=MACHINE, files=files)

    virtual.run(0.05)

    core = virtual.actor(node).core
    assert (core.me, core.members, core.role, core.term) == (name, Members(after), "leader", term)


@pytest.mark.parametrize("flaw", ["", "torn", "lost"])
def test_a_start_logs_a_torn_end_and_warns_of_a_lost_one(virtual, flaw):
    files = folder(PeerMemory(TOKEN, A, dict.fromkeys(NODES[:3], TOKEN)), THREE, empty(1, 1), HardState(1))
    whole = files["journal.1"]
    shorter = folder(PeerMemory(TOKEN), THREE, (), HardState())["journal.1"]
    files["journal.1"] = {"": whole, "torn": whole + b"abc", "lost": shorter}[flaw]

    group = Scene(virtual, files=files).following()

    assert group.logged("journal_cut", "bytes") == ([(3,)] if flaw == "torn" else [])
    damaged = [text.partition(":")[0] for (text,) in group.logged("journal_damaged", "because")]
    assert damaged == (["journal.1 has lost its end"] if flaw == "lost" else [])
    recovered = group.logged("log_recovered", "peer", "term", "first_index", "last_index", "commands")
    assert recovered == [(A, 1, 1, 0 if flaw == "lost" else 2, 0)]
    assert list(group.peer.early_warnings(frozenset())) == (["state_outdated"] if flaw == "lost" else [])


@pytest.mark.parametrize(("count", "remedy"), [(3, "and waits for a leader to bring them"), (1, "and no other peer")])
def test_a_peer_that_owes_entries_names_the_remedy(virtual, count, remedy):
    group = Scene(virtual, Members(NODES[:count]), count=count, state=HardState(1, "", 1, 5)).following()

    assert group.peer.early_warnings(frozenset())["state_outdated"].startswith(f"its log has lost entries, {remedy}")


def test_the_status_of_a_leader_has_each_follower_and_that_of_a_follower_its_leader(virtual):
    members = Members((A, B, f"{C}~new"))
    group = Scene(virtual, members, empty(1))
    group[2].answers = False
    group.elected()
    submit(virtual, A, b"x")

    status = group.status
    assert (status.name, status.role, status.term, status.leader, status.members) == (A, "leader", 2, A, members)
    assert (status.first_index, status.commit_index, status.last_index, status.applied) == (1, 4, 4, 2)
    assert [(each.name, each.state, each.match_index, each.silent_ns // 10**7) for each in status.peers] == [
        (B, "replicate", 4, 0),
        (f"{C}~new", "probe", 0, 1),
    ]
    assert group.peer.status() == "leader of term 2, commit 4, 2 commands"

    group.says(2, append((2, 4), members_entry(3, Members((A, B))), term=3))
    status = group.status
    assert (status.role, status.leader, status.commit_index, status.last_index) == ("follower", f"{C}~new", 4, 5)
    assert (status.peers, status.nodes) == ((), {A: A, B: B, f"{C}~new": C})
    group.says(1, Vote(term=4, is_granted=False))
    assert (group.status.leader, group.status.nodes) == ("", {A: A, B: B})


@pytest.mark.parametrize("explains", [False, True])
def test_a_follower_logs_its_votes_its_cuts_and_new_members_and_never_serves(virtual, explains):
    group = Scene(virtual, explain=explains).following()

    for number in (1, 2):
        group.says(number, RequestVote(term=1, last_index=0, last_term=0))
    group.says(1, append((0, 0), *empty(1, 1), term=1))
    group.says(1, append((1, 2), *empty(1), term=1))
    group.says(2, append((1, 2), *empty(2), members_entry(2, Members((A, B, C), (D,))), term=2))
    group.says(2, append((2, 4), members_entry(2, THREE), term=2, committed=4))

    assert group.logged("vote_granted", "to", "term", "pre_vote") == [(B, 1, False)]
    assert group.logged("vote_refused", "to", "because") == [(C, f"it has voted for {B} in this term")]
    assert group.logged("became_follower", "term", "leader") == [(0, ""), (1, ""), (1, B), (2, C)]
    assert group.logged("log_cut", "first", "last") == [(3, 3)]
    assert group.logged("members_changed", "index", "voters", "learners") == [(4, (A, B, C), (D,))]
    assert (group.logged("serving"), group.peer.is_serving) == ([], False)
    assert group.logged("applied", "first", "last") == ([(1, 4)] if explains else [])
    assert group.logged("entries_durable", "to", "index") == ([(B, 2), (B, 3), (C, 4), (C, 5)] if explains else [])


def test_a_leader_serves_from_its_own_entry_on_and_explains_only_messages_that_leave(virtual):
    group = Scene(virtual, Members((A, B, E)), empty(1, 1), count=2, explain=True).elected()

    assert group.logged("serving", "term", "commands") == [(2, 0)]
    assert group.logged("entries_sent", "to", "first", "last") == [(B, 3, 3)]
    assert (group.peer.progress, group.logged("log_cut")) == ((2, 3), [])


@pytest.mark.parametrize("trouble", ["", "halted", "full"])
def test_a_peer_with_a_halted_machine_or_a_full_disk_answers_heartbeats_and_does_not_take_over(simulated, trouble):
    group = Scene(simulated).elected()
    session = group.ask(OpenSession())
    if trouble == "full":
        simulated.do("full_disk", A)
    if trouble == "halted":
        simulated.allow_failures(ValueError, A)
    body = b"due:never" if trouble == "halted" else bytes(1 << 19)
    group.begin(Submit(session=session, sequence=1, acknowledged_below=1, bodies=(body,)))
    group.run(0.05)

    for message in (Heartbeat(term=2, commit_index=0, round=1), TimeoutNow(term=2)):
        group.says(1, message)
    group.run(0.05)

    assert (group.status.term, len(group.got(1, HeartbeatReply))) == (2 if trouble else 3, 1)


def test_only_large_entries_take_the_bulk_lane(virtual):
    group = Scene(virtual).elected()
    submit(virtual, A, b"small")
    assert group.got(2, BulkEntries) == []
    group[2].stores = 0

    submit(virtual, A, bytes(BULK_SIZE))
    group[2].stores = 4
    group.run(0.1)

    assert [each.previous_index for each in group.got(2, BulkEntries)][:2] == [4, 5]  # the entry, and a reminder
    assert {type(each) for each in group[2].received[-4:]} == {BulkEntries, Heartbeat}


@pytest.mark.parametrize(("times_ns", "time_ns"), [((), 0), ((100, 200), 207)])
def test_a_recovery_names_the_last_entry_and_the_time_of_the_last_command(virtual, times_ns, time_ns):
    commands = [LogEntry(1, EntryType.COMMAND, encode(CommandBatch(each, (), 7))) for each in times_ns]
    group = Scene(virtual, THREE, [*commands, *empty(1)])
    group.following().all_others(answers=False)

    assert group.ask(StandAlone()) == Survived(len(commands) + 1, time_ns)
