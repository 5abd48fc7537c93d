"""The pages of a log, from memory and from the folder of a stopped peer, and the part that the command shows."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import msgspec
import pytest

from nodes.paxos import listing as paxos_listing
from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA, Config, encode_quorums
from nodes.paxos.messages import PValue
from nodes.paxos.quorums import flexible
from nodes.paxos.storage import PaxosHead, PaxosJournalHead, PaxosRecord
from nodes.raft.listing import raft_page
from nodes.raft.log import RaftLog
from nodes.raft.members import Members
from nodes.raft.messages import TakeSnapshotNow
from tests.nodes.raft.group import entry
from tests.replication.test_log_listing import ALGORITHMS, PEERS, Write, begin, both, folder_of, shown
from zactor import Refused
from zactor.cli.output.log_listing import LogQuery, PeerLog, list_log, log_in_folder
from zactor.debug.display.commands import NO_MACHINE
from zactor.errors import UserError
from zactor.live.home.folders import home_of
from zactor.message import encode
from zactor.replication.log.log_pages import PAGE_ENTRIES_MAX, LogOutline, LogPage, QuorumRule, ReadLog, StoredLog
from zactor.replication.members.identity import PeerMemory, new_identity
from zactor.replication.members.identity_file import IDENTITY
from zactor.topology import read

RAFT = ALGORITHMS["raft.peer"]._replace(kinds=("raft.peer",))
BALLOT = Ballot(1, "a")
OLD = flexible("abcde", 4, 2)
NEW = flexible("xyz")


@pytest.mark.parametrize(
    ("first", "count", "indices"), [(1, 2, []), (1, 3, [3]), (4, 1, [4]), (4, 9, [4, 5]), (6, 9, []), (3, 0, [])]
)
def test_a_page_has_the_asked_entries_between_the_snapshot_and_the_end(first, count, indices):
    log = RaftLog(Members(("a",)), 2, 1, [entry(1, b"%d" % index) for index in (3, 4, 5)])

    page = raft_page(log, "a", 1, 2, ReadLog(first=first, count=count))

    assert [(each.index, int(each.body)) for each in page.entries] == [(index, index) for index in indices]


def test_the_outline_of_raft_asks_for_both_joint_majorities_and_for_no_learner():
    log = RaftLog(Members(tuple("abcd"), ("learner",), tuple("abe")), 2, 1, [entry(3, b"")])
    rules = (QuorumRule(tuple("abcd"), 3), QuorumRule(tuple("abe"), 2))

    assert raft_page(log, "a", 4, 2, ReadLog()).outline == LogOutline("a", 3, 3, 2, rules, 3, term=4, last_term=3)


def stored_slots(records: list[PaxosRecord], head: PaxosHead | None = None) -> LogPage:
    """Return slots 2 to 4 of a stopped acceptor, whose group began as `a` alone."""
    journal = [encode(PaxosJournalHead(1, 1, "", (0, 0))), *map(encode, records)]
    stored = StoredLog(PeerMemory(7, "a", {"a": 7}), b"" if head is None else encode(head), [journal])
    _, read_page = paxos_listing.stored_reader(stored)
    return read_page(ReadLog(first=2, count=3))


def test_a_stopped_acceptor_shows_the_last_value_of_each_slot_and_its_first_acceptors():
    first = PaxosRecord(BALLOT, 1, tuple(PValue(slot, BALLOT, b"old") for slot in (1, 2, 4, 5)))
    page = stored_slots([first, PaxosRecord(BALLOT, 0, (PValue(4, Ballot(2, "b"), b"new"),))])

    assert [(each.index, each.term, each.proposer, each.body) for each in page.entries] == [
        (2, 1, "a", b"old"),
        (4, 2, "b", b"new"),
    ]
    assert page.outline == LogOutline("a", 1, 5, 1, (QuorumRule((new_identity("a", 7),), 1),), 1 + ALPHA)


@pytest.mark.parametrize(
    ("chosen", "quorums", "until"),
    [(2, OLD, 2 + ALPHA), (3, OLD, 2 + ALPHA), (1 + ALPHA, OLD, 2 + ALPHA), (2 + ALPHA, NEW, 2 + 2 * ALPHA)],
)
def test_a_change_of_acceptors_counts_alpha_slots_after_it_was_chosen(chosen, quorums, until):
    change = PaxosRecord(BALLOT, chosen, (PValue(3, BALLOT, encode_quorums(NEW)),))

    outline = stored_slots([change], PaxosHead(1, "", 2, configs=(Config(1, OLD),))).outline

    assert (outline.first_index, outline.quorums_until) == (3, until)
    assert outline.quorums == (QuorumRule(quorums.acceptors, quorums.phase2),)


def log_with(name: str, terms: list[int], committed: int = 0) -> PeerLog:
    log = RaftLog(Members(("a", "b")), entries=[entry(term, b"") for term in terms])

    async def read_page(asked: ReadLog) -> LogPage:
        assert asked.count <= PAGE_ENTRIES_MAX
        return raft_page(log, name, log.last_term, committed, asked)

    return PeerLog(raft_page(log, name, log.last_term, committed, ReadLog()).outline, NO_MACHINE, read_page)


def test_a_window_goes_on_behind_a_page_without_entries():
    whole = log_with("a", [1] * (PAGE_ENTRIES_MAX + 2))

    async def with_gap(asked: ReadLog) -> LogPage:
        page = await whole.read(asked)
        return page if asked.first > 1 else LogPage(page.outline, ())

    window = asyncio.run(whole._replace(read=with_gap).window(range(1, 2 * PAGE_ENTRIES_MAX)))

    assert list(window.entries) == [PAGE_ENTRIES_MAX + 1, PAGE_ENTRIES_MAX + 2]


@pytest.mark.parametrize(
    ("first", "indices", "note"),
    [
        (None, [4, 5], ""),
        (3, [3, 4], "the log goes on to 5; see more with --from 5"),
        (5, [5], ""),
        (6, [], "the log ends at index 5"),
    ],
)
def test_the_command_shows_the_last_entries_or_says_where_the_log_goes_on(first, indices, note, capsys):
    out, err = shown("raft.peer", {"a": log_with("a", [1] * 5)}, capsys, first=first, limit=2, as_json=True)

    assert [json.loads(line)["index"] for line in out.splitlines()] == indices
    assert (note in err, bool(err)) == (True, bool(note))


@pytest.mark.parametrize("same", [3, PAGE_ENTRIES_MAX + 2, PAGE_ENTRIES_MAX + 3])
def test_a_difference_is_found_at_the_first_entry_that_is_not_committed_everywhere_and_at_the_last(same, capsys):
    logs = {"a": log_with("a", [1] * same + [3], same + 1), "b": log_with("b", [1] * same + [2], 3)}

    assert f"differ from index {same + 1} on" in shown("raft.peer", logs, capsys).err


def test_a_peer_that_is_not_shown_still_proves_what_is_committed(capsys):
    logs = {"a": log_with("a", [1, 1]), "b": log_with("b", [1, 2])}

    out, err = shown("raft.peer", logs, capsys, peers=["a"], as_json=True)

    rows = [json.loads(line) for line in out.splitlines()]
    assert [(each["term"], each["committed"], each["peers"]) for each in rows] == [(1, True, ["a"]), (1, False, ["a"])]
    assert err == ""


@both
def test_a_peer_without_a_group_refuses_to_list(virtual, kind):
    virtual.add("kv/0", kind, machine="kv.store", peers=[virtual.probe("silent")])

    with pytest.raises(Refused, match="kv/0 "):
        virtual.ask("kv/0", ReadLog())


def test_a_folder_is_read_beside_a_torn_journal_and_refused_without_its_beginning(virtual, tmp_path, capsys):
    leader, *_ = begin(virtual, "raft.peer", "a")
    virtual.ask(leader, TakeSnapshotNow())
    virtual.ask("writer", Write(keys="b"))
    folder = folder_of(virtual, leader, tmp_path)
    outline = log_in_folder(folder, RAFT.stored_reader, "Raft").outline
    (snapshot,) = folder.glob("snapshot.*")
    number = int(snapshot.suffix[1:])

    snapshot = snapshot.rename(folder / f"snapshot.{number + 1}")
    (folder / f"journal.{number + 1}").write_bytes(b"torn")

    assert log_in_folder(folder, RAFT.stored_reader, "Raft").outline == outline
    assert capsys.readouterr().err == ""
    identity = folder / IDENTITY
    for file, content, because in (
        (snapshot, b"torn", "the beginning of snapshot"),
        (snapshot, identity.read_bytes(), "the beginning of snapshot"),
        (identity, b"", "the log folder is incomplete"),
    ):
        whole = file.read_bytes()
        file.write_bytes(content)
        with pytest.raises(UserError, match=f"cannot be read: {because}"):
            log_in_folder(folder, RAFT.stored_reader, "Raft")
        file.write_bytes(whole)


def test_a_topology_that_is_down_is_listed_from_its_folders_and_a_missing_one_is_a_failure(
    virtual, tmp_path, monkeypatch, capsys
):
    def listed(*peers: str) -> tuple[int, list[str]]:
        code = list_log(RAFT, LogQuery(peers, None, 1, True, None, str(file), tmp_path))
        lines = capsys.readouterr().out.splitlines()
        return code, json.loads(lines[0])["peers"] if lines else []

    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    file = Path(__file__).parents[2] / "configs/raft-kv.yaml"
    topology = read.load(file)
    home = home_of(topology, tmp_path)
    with pytest.raises(UserError, match="has not run yet"):
        listed()
    (home.run_folder(home.new_run()) / "run.json").write_bytes(msgspec.json.encode(topology))
    begin(virtual, "raft.peer", "a")
    first, _ = (str(folder_of(virtual, name, home.state)) for name in PEERS[:2])

    assert listed() == listed("kv") == (1, PEERS[:2])
    assert listed("kv/1") == (0, ["kv/1"])
    assert listed("kv/2") == (1, [])
    assert listed(first) == (0, [first])
    with pytest.raises(UserError, match="kv/7 is not a peer of this group"):
        listed("kv/0", "kv/7")
    with pytest.raises(UserError, match="give either only log folders or only names of peers"):
        listed(first, "kv/1")
