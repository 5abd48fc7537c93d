"""`zactor raft log` and `zactor paxos log`, and the reasons of votes and promises."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from nodes.kv import KvClient
from nodes.paxos import listing as paxos_listing
from nodes.paxos.ballots import Ballot
from nodes.paxos.messages import Heartbeat as PaxosHeartbeat
from nodes.paxos.messages import PrepareSlots
from nodes.paxos.messages import TakeSnapshotNow as PaxosSnapshot
from nodes.raft import listing as raft_listing
from nodes.raft.messages import Heartbeat, RequestVote, TakeSnapshotNow
from tests.cli.transcript import Place
from tests.nodes.paxos.test_counting import HIGH, LOW, NOW_NS, peer
from tests.nodes.raft.alone import Alone
from zactor import Actor, Message, Replicated, Secret, on
from zactor.cli.output.log_listing import LogAlgorithm, LogQuery, PeerLog, group_of, log_in_folder, show_logs
from zactor.debug.display.commands import NO_MACHINE, paxos_commands, raft_commands
from zactor.errors import UserError
from zactor.message import encode
from zactor.replication.consensus.election_log import LOUD_ANSWERS, ElectionLog
from zactor.replication.log.log_comparison import COMMITTED, STORED, LogWindow, compared
from zactor.replication.log.log_pages import PAGE_SIZE, ListedEntry, LogOutline, QuorumRule, ReadLog, page_of
from zactor.topology.model import Instance

pytestmark = pytest.mark.costly

PEERS = ["kv/0", "kv/1", "kv/2"]

ALGORITHMS = {
    "raft.peer": LogAlgorithm(
        "Raft", (), (), {}, raft_listing.stored_reader, lambda each, types: raft_commands(each.kind, each.body, types)
    ),
    "paxos.peer": LogAlgorithm(
        "Paxos", (), (), {}, paxos_listing.stored_reader, lambda each, types: paxos_commands(each.body, types)
    ),
}

both = pytest.mark.parametrize("kind", ALGORITHMS)


class Write(Message[None]):
    keys: str


class Writer(Actor):
    store: Replicated

    def on_start(self) -> None:
        self.client = KvClient(self, self.store)

    @on
    async def write(self, message: Write) -> None:
        for key in message.keys:
            await self.client.put(key.encode(), encode(Secret("hunter2")))


def begin(stage, kind, keys="ab"):
    for name in PEERS:
        stage.add(name, kind, machine="kv.store", peers=[each for each in PEERS if each != name], keep_bytes=0)
    stage.add("writer", Writer, store=PEERS)
    stage.ask("writer", Write(keys=keys))
    stage.run(0.1)
    return sorted(PEERS, key=lambda name: not stage.actor(name).is_serving)


def running(stage, name):
    async def read(asked):
        return stage.ask(name, asked)

    page = stage.ask(name, ReadLog())
    return PeerLog(page.outline, page.machine, read)


def folder_of(stage, name, tmp_path) -> Path:
    folder = tmp_path / name
    folder.mkdir(parents=True, exist_ok=True)
    for (owner, file), content in stage.kernel(name).world.virtual.disk.files.items():
        if owner == name:
            (folder / file).write_bytes(content)
    return folder


def stopped(stage, kind, name, tmp_path):
    return log_in_folder(folder_of(stage, name, tmp_path), ALGORITHMS[kind].stored_reader, kind)


def shown(kind, logs, capsys, *, peers=(), first=None, limit=20, as_json=False):
    query = LogQuery(peers or list(logs), first, limit, as_json, None, None, None)
    asyncio.run(show_logs(ALGORITHMS[kind], logs, query))
    return capsys.readouterr()


@both
def test_running_and_stopped_peers_list_the_same_committed_commands(virtual, kind, tmp_path, capsys):
    begin(virtual, kind)
    live = shown(kind, {name: running(virtual, name) for name in PEERS}, capsys)
    logs = {name: stopped(virtual, kind, name, tmp_path) for name in PEERS}
    *_, last = live.out.splitlines()

    assert shown(kind, logs, capsys) == live
    assert live.err == ""
    assert last.count("committed") == 3
    assert "Put(key=b'b', value=b'\\xd9L***'" in last
    assert "stored" not in live.out
    *_, alone = shown(kind, {"kv/1": logs["kv/1"]}, capsys, as_json=True).out.splitlines()
    assert not json.loads(alone)["committed"]  # one folder cannot prove it
    assert "68756e74" not in live.out + repr(virtual.ask("kv/0", ReadLog(first=1, count=9)))


@both
def test_logs_that_differ_are_shown_from_there_on(virtual, kind, tmp_path, capsys):
    leader, _, behind = begin(virtual, kind)
    old = stopped(virtual, kind, behind, tmp_path)
    virtual.ask("writer", Write(keys="cdefgh"))

    out, err = shown(kind, {leader: running(virtual, leader), behind: old}, capsys, limit=4)

    assert f"differ from index {old.outline.last_index + 1} on" in err
    assert f"see more with --from {old.outline.last_index + 3}" in err
    assert [(line.count("committed"), line.split("key=b")[1][1]) for line in out.splitlines()[1:]] == [
        (2, "a"),
        (2, "b"),
        (1, "c"),
        (1, "d"),
    ]


@both
def test_a_folder_is_read_after_a_snapshot_and_up_to_damage(virtual, kind, tmp_path, capsys):
    leader, *_ = begin(virtual, kind)
    index = virtual.ask(leader, TakeSnapshotNow() if kind == "raft.peer" else PaxosSnapshot())
    virtual.ask("writer", Write(keys="cde"))
    logs = {leader: stopped(virtual, kind, leader, tmp_path)}
    out, err = shown(kind, logs, capsys)
    beyond = shown(kind, logs, capsys, first=900)
    journal = max((tmp_path / leader).glob("journal.*"), key=lambda path: b"\xc4\x01d" in path.read_bytes())
    journal.write_bytes(journal.read_bytes().replace(b"\xc4\x01d", b"\xc4\x01x"))
    damaged = shown(kind, {leader: log_in_folder(tmp_path / leader, ALGORITHMS[kind].stored_reader, kind)}, capsys)
    (other,) = ALGORITHMS.keys() - {kind}

    assert f"a snapshot has replaced all entries up to index {index}" in err
    assert [line.split("key=b")[1][1] for line in out.splitlines()[1:]] == ["c", "d", "e"]
    assert "the log ends at" in beyond.err
    assert "is damaged at offset" in damaged.err
    assert damaged.out.count("Put(") == 1
    with pytest.raises(UserError, match="has no log of"):
        log_in_folder(tmp_path / leader, ALGORITHMS[other].stored_reader, other)


def test_a_long_log_is_read_in_bounded_pages():
    outline = LogOutline("a", 1, 5, 5, (), 5)
    entries = [ListedEntry(index, 1, bytes(PAGE_SIZE // 2)) for index in range(1, 6)]
    sizes = []

    async def read(asked):
        page = page_of(outline, entries[asked.first - 1 :][: asked.count])
        sizes.append(len(page.entries))
        return page

    window = asyncio.run(PeerLog(outline, NO_MACHINE, read).window(range(1, 100)))

    assert (list(window.entries), sizes) == ([1, 2, 3, 4, 5], [2, 2, 1])


def states_of(logs: dict[str, tuple[int, list[int]]]) -> dict[tuple[int, int], str]:
    """The state of each entry, by index and term. A stopped peer of five has its term and the terms of its entries."""
    rule = QuorumRule(tuple("abcde"), 3)
    windows = {
        name: LogWindow(
            LogOutline(name, 1, len(terms), 0, (rule,), len(terms), term, terms[-1]),
            {index: ListedEntry(index, each, b"") for index, each in enumerate(terms, 1)},
        )
        for name, (term, terms) in logs.items()
    }
    return {
        (each.entry.index, each.entry.term): COMMITTED if COMMITTED in each.states.values() else STORED
        for each in compared(windows)
    }


def test_figure_8_an_entry_that_a_majority_has_may_still_be_overwritten():
    part_c = {"a": (4, [1, 2, 4]), "b": (4, [1, 2]), "c": (4, [1, 2]), "d": (3, [1]), "e": (3, [1, 3])}
    part_e = part_c | {"b": (4, [1, 2, 4]), "c": (4, [1, 2, 4])}

    assert states_of(part_c) == {(1, 1): COMMITTED, (2, 2): STORED, (2, 3): STORED, (3, 4): STORED}
    assert states_of({name: part_c[name] for name in "abcd"})[2, 2] == STORED  # `e` may have anything
    assert states_of(part_e) == {(1, 1): COMMITTED, (2, 2): COMMITTED, (2, 3): STORED, (3, 4): COMMITTED}
    assert states_of({name: part_e[name] for name in "abc"})[2, 2] == COMMITTED
    assert states_of({name: (5, [1]) for name in "abcde"}) == {(1, 1): COMMITTED}  # elections came after it


@pytest.mark.parametrize(("ballots", "state"), [((1, 2), STORED), ((2, 2), COMMITTED)])
def test_a_value_is_chosen_only_by_a_quorum_in_one_ballot(ballots, state):
    rule = QuorumRule(tuple("abc"), 2)
    windows = {
        name: LogWindow(LogOutline(name, 1, 1, 0, (rule,), 16), {1: ListedEntry(1, ballot, b"x", 0, "a")})
        for name, ballot in zip("ab", ballots, strict=True)
    }

    assert {found for each in compared(windows) for found in each.states.values()} - {"-"} == {state}


def test_a_group_is_found_by_its_links():
    links = {"a/0": ("a/1",), "a/1": (), "learner": ("a/0",), "b": ()}
    instances = [Instance(name, name.split("/")[0], "k", "", {}, {"peers": to}, None) for name, to in links.items()]

    assert group_of(instances, ["k"], "a") == group_of(instances, ["k"], "learner") == ["a/0", "a/1", "learner"]
    with pytest.raises(UserError, match=r"several groups of peers.*; choose one with -n: a, b, learner"):
        group_of(instances, ["k"], None)
    with pytest.raises(UserError, match=r"lerner is neither the name of a peer.*'learner'"):
        group_of(instances, ["k"], "lerner")


# --- votes and promises
@pytest.mark.parametrize(
    ("voted_for", "term", "last_index", "is_granted", "because"),
    [
        ("", 2, 2, True, "its vote is free"),
        ("p2", 2, 2, False, "it has voted for p2"),
        ("", 2, 1, False, "the candidate's log ends at index 1 of term 1, its own at 2 of term 1"),
        ("", 1, 2, False, "it is in term 2 already"),
        ("leader", 3, 2, False, "its leader p2 is alive"),
    ],
)
def test_each_vote_has_its_reason(voted_for, term, last_index, is_granted, because):
    voter = Alone([1, 1], term=2, voted_for=voted_for.removesuffix("leader"))
    if voted_for == "leader":
        voter.hears("p2", Heartbeat(term=2, commit_index=0, round=1))

    voter.hears("p1", RequestVote(term=term, last_index=last_index, last_term=1))

    ((candidate, _, reason),) = voter.core.votes
    assert (candidate, reason.is_granted) == ("p1", is_granted)
    assert reason.because.startswith(because)


@pytest.mark.parametrize(
    ("ballot", "trouble", "event", "because"),
    [
        (Ballot(9, "p0"), "", "promise_given", "it has promised no higher ballot"),
        (LOW, "", "promise_refused", f"it has promised ballot {HIGH}"),
        (Ballot(9, "p0"), "leader", "promise_refused", "its leader p1 is alive"),
        (Ballot(9, "p0"), "snapshot", "promise_refused", "the proposer asks from slot 1 on, and a snapshot"),
    ],
)
def test_each_promise_has_its_reason(ballot, trouble, event, because):
    acceptor = peer("p2", [b"x"])
    if trouble == "leader":
        acceptor.receive("p1", PaxosHeartbeat(ballot=HIGH, round=1, chosen=0), NOW_NS)
    if trouble == "snapshot":
        acceptor.slots.install(1)

    acceptor.receive("p0", PrepareSlots(ballot=ballot, first_slot=1), NOW_NS)

    (fields,) = (fields for name, fields in acceptor.notes if name == event)
    assert fields["because"].startswith(because)


@pytest.mark.parametrize(("kind", "event"), [("raft.peer", "vote_granted"), ("paxos.peer", "promise_given")])
def test_the_log_has_the_answers_that_have_made_a_leader(virtual, kind, event):
    leader, *_ = begin(virtual, kind, keys="a")

    assert any(each["to"] == leader and each["because"] and not each.get("pre_vote") for each in virtual.logged(event))


def test_endless_candidacies_do_not_flood_the_log_of_a_voter(virtual):
    class Voter(Actor):
        @on
        def write(self, _message: Write) -> None:
            log = ElectionLog(self)
            for term in range(4 * LOUD_ANSWERS):
                log.note("vote_refused", {"to": "a~1f", "term": term})
                log.note("vote_refused", {"to": "a~1f", "term": term})
            log.note("became_follower", {"leader": "a"})
            log.note("vote_granted", {"to": "a~1f", "term": 0})

    virtual.add("voter", Voter)
    virtual.run(0)
    virtual.kernel("voter").log_debug = False
    virtual.ask("voter", Write(keys=""))

    assert len(virtual.logged("vote_refused")) == LOUD_ANSWERS + 2
    assert [each["to"] for each in virtual.logged("vote_granted")] == ["a"]


# --- the commands
@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize(("verb", "mark", "event"), [("raft", "committed", "vote"), ("paxos", "chosen", "promise")])
def test_the_command_reads_peers_that_run_are_stopped_and_are_down(verb, mark, event):
    place = Place()
    try:
        file = f"{Path(__file__).parents[2]}/configs/{verb}-kv.yaml"
        (place.folder / "topology.yaml").write_text(Path(file).read_text())
        place.shell("zactor up -d topology.yaml && zactor kv put a 1 && zactor stop kv/2 && zactor kv put b 2")
        live = place.shell(f"zactor {verb} log")
        votes = place.shell(f"zactor logs --event '{event}_*'")
        wrong = place.shell(f"zactor {verb} log kv/7")
        place.shell("zactor down")
        down = place.shell(f"zactor {verb} log kv/0 --json")
        folder = place.shell(f"zactor {verb} log .zactor/*/state/kv/2")
    finally:
        place.close()

    assert "kv/2 is read from its folder" in live.err
    assert "the logs differ from" in live.err
    assert [line.count(mark) for line in live.out.splitlines() if "Put(" in line] == [3, 2]
    assert "because=" in votes.out
    assert (wrong.code, "kv/7 is neither the name of a peer" in wrong.err) == (2, True)
    assert all(json.loads(line)[mark] for line in down.out.splitlines() if '"Put"' in line)
    assert (down.out.count('"Put"'), folder.out.count("Put(")) == (2, 1)
