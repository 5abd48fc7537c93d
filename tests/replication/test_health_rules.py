"""What a member tells operators about its group, its disk and its machine, and when it takes digests."""

from __future__ import annotations

import threading
from itertools import count, pairwise

import pytest
from msgspec.structs import replace

from nodes.raft import messages as raft
from tests.replication.machines import Tally
from tests.replication.played import ME, TIMEOUT_S, played_groups
from zactor.context import ClusterClock
from zactor.errors import Refused
from zactor.plugins.machines import code_of
from zactor.replication import health
from zactor.replication.comparing import DigestReport
from zactor.replication.fingerprints import MachineCode
from zactor.replication.messages import Query, Recover
from zactor.replication.regrouping import SILENT_TIMEOUTS
from zactor.replication.saving import FULL_S, Full

pytestmark = pytest.mark.costly

MS = 10**6

group_of = pytest.fixture(played_groups)


def tally(**methods) -> type:
    return type("Mine", (Tally,), methods)


def broken(*_values):
    raise RuntimeError("broken")


# --- the group
def test_a_member_warns_when_one_more_failure_would_end_the_quorum_and_when_it_has_ended(group_of):
    group = group_of(count=5)
    group.form()

    assert [group.warnings(*down) for down in (["kv/1", "other"], ["kv/2", "kv/1"], ["kv/1", "kv/2", "kv/3"])] == [
        {},
        {"quorum_at_risk": "without kv/1, kv/2, one more failure ends the quorum"},
        {"quorum_lost": "without kv/1, kv/2, kv/3 there is no quorum"},
    ]


def test_a_member_that_has_been_without_a_leader_for_long_says_why(group_of):
    group = group_of(count=2)
    group.lead()
    group.run(2.0)
    assert group.warnings() == {}
    group.played[0].follows = False
    group.until(lambda: not group.me.is_serving)

    group.run((SILENT_TIMEOUTS - 2) * TIMEOUT_S)
    assert group.warnings() == {}
    group.run(6 * TIMEOUT_S)
    late = f"answers within election_timeout ({TIMEOUT_S * 1000:g}ms)"
    why = f"it has no leader: no majority of kv/0, kv/1 has its log and {late}, or it was removed"
    assert (group.warnings(), group.ask(ME, raft.Status()).trouble) == ({"no_leader": why}, why)
    assert group.warnings("kv/1") == {"quorum_lost": "without kv/1 there is no quorum"}

    group.kernel(ME).following.change(ME, "peers", ["db"])
    group.run(0.8)
    assert "the topology lacks the members kv/1; put them back" in group.me.status()
    assert group.warnings() == {"quorum_lost": "without kv/1 there is no quorum"}


def test_a_member_without_a_leader_names_its_full_disk(group_of, monkeypatch):
    monkeypatch.setattr("zactor.replication.logfiles.LogFiles.ahead", 0)
    monkeypatch.setattr(health, "SILENT_TIMEOUTS", 1)
    group = group_of()
    group.form()
    group.sim.machines[ME].limit(0)

    group.say(1, raft.RequestVote(term=9, last_index=9, last_term=8))
    group.run(2.5)

    assert group.warnings()["no_leader"].startswith("it has no leader, and its disk is full")


def test_a_leader_warns_of_a_peer_that_answers_and_stays_behind_but_not_of_a_silent_one(group_of):
    group = group_of(count=5)
    group.lead()
    group.played[0].saves = False
    group.played[1].follows = False
    group.kill("kv/2", stay=True)

    group.change(b"1", wait_s=3.5)

    assert group.warnings() == {"member_behind": "kv/1 has the log up to entry 1 of 3"}
    group.kernel(ME).times_handlers = True  # as for metrics
    assert group.inspect(ME)["actors"][0]["lags"] == {"kv/1": 2, "kv/2": 2, "kv/3": 0, "kv/4": 0}
    group.say(3, raft.Heartbeat(term=9, commit_index=0, round=1))
    assert group.inspect(ME)["actors"][0]["lags"] == {}


# --- disks
@pytest.mark.parametrize("are_faster", [True, False])
def test_a_leader_whose_disk_stalls_hands_over_only_to_peers_that_are_faster(group_of, are_faster):
    group = group_of()
    group.lead()
    group.change(b"1")
    for peer in group.played:
        peer.saves = are_faster

    group.do("stall_disk", ME)
    group.change(b"1", wait_s=2.4)
    group.say(1, raft.Heartbeat(term=9, commit_index=0, round=1))
    group.run(2.5)

    said = [each["because"] for each in group.logged("leader_too_slow")]
    assert said == [f"its disk is {word}, but other peers' disks are not" for word in ("slow", "stalled") if are_faster]
    assert any(peer.all(raft.TimeoutNow) for peer in group.played) == are_faster


def test_a_follower_with_a_slow_disk_runs_for_leader_in_time_and_then_waits_for_the_disks_of_its_voters(group_of):
    group = group_of()
    group.form()
    group.do("stall_disk", ME, for_s=1.5)
    for _ in range(8):
        group.say(1, raft.Heartbeat(term=1, commit_index=0, round=1))
        group.run(0.3)

    group.run(2 * TIMEOUT_S)
    assert len(group.played[0].all(raft.RequestVote)) == 1
    group.run(1.5)
    assert len(group.played[0].all(raft.RequestVote)) == 1


def test_a_voter_whose_vote_was_slow_gives_the_other_voters_twice_that_time(group_of):
    group = group_of()
    group.form()
    group.do("stall_disk", ME, for_s=1.0)
    group.say(1, raft.RequestVote(term=9, last_index=9, last_term=8))

    group.run(2.9)
    assert (len(group.played[0].all(raft.Vote)), group.played[0].all(raft.RequestVote)) == (1, [])
    group.run(0.4)
    assert group.played[0].all(raft.RequestVote)


def test_a_leader_tells_its_peers_of_its_full_disk_and_hands_over_when_the_retry_fails(group_of, monkeypatch):
    monkeypatch.setattr("zactor.replication.logfiles.LogFiles.ahead", 0)
    group = group_of()
    group.lead()
    group.change(b"1")
    group.sim.machines[ME].limit(0)

    group.change(b"1")
    assert (len(group.played[1].all(Full)), group.played[0].all(raft.TimeoutNow)) == (1, [])
    group.run(FULL_S)

    assert any(peer.all(raft.TimeoutNow) for peer in group.played)


# --- the timer
@pytest.mark.parametrize("peers", [1, 2], ids=["has rested", "never rests"])
def test_a_leader_that_had_no_sessions_for_long_ends_a_silent_one(group_of, peers):
    group = group_of(count=peers, lease="1s")
    group.lead()
    group.run(2.0 if peers == 2 else 100.0)
    if peers == 1:
        group.kernel(ME).following.change(ME, "peers", ["kv/1"])
        group.run(0.01)

    group.change(b"1", wait_s=2.5)

    assert (len(group.logged("lease_ended")), len(group.logged("became_leader"))) == (1, 1)


def test_a_member_that_halts_while_it_rests_looks_after_its_log_and_does_not_lead_again(group_of, monkeypatch):
    monkeypatch.setattr(health, "JOURNAL_SIZE_MAX", 1)
    group = group_of(count=1)
    group.lead()
    group.run(5.0)
    assert not group.logged("log_closed")

    group.change(b"x", wait_s=1.0)

    assert (len(group.logged("log_closed")), len(group.logged("became_leader"))) == (1, 1)


# --- bugs of the machine
@pytest.mark.parametrize(
    ("methods", "bodies", "commands", "does", "has_trace"),
    [
        ({}, [b"x"], "command 3", "answers with a refusal, and does not raise", True),
        ({}, [b"1", b"x"], "commands 3 to 4", "answers with a refusal, and does not raise", True),
        (
            {"add": lambda self, body: body if body != b"x" else None},
            [b"x"],
            "command 3",
            "answers each entry with bytes, if only with a refusal",
            False,
        ),
    ],
)
def test_a_halted_member_names_the_entry_and_the_way_on_and_never_leads(
    group_of, methods, bodies, commands, does, has_trace
):
    group = group_of(tally(**methods))
    group.lead()
    group.change(b"1")
    at = f"entry {group.me.applied_index + 1} ({commands})"

    group.change(*bodies, wait_s=2.0)

    fix = f"correct the code so that apply {does}; then call: zactor restart kv"
    [event] = group.logged("machine_halted")
    assert (event["at"], event["fix"], "traceback" in event) == (at, fix, has_trace)
    status = group.ask(ME, raft.Status())
    assert (status.role, status.machine_state, status.digest) == ("follower", "halted", 0)
    assert status.trouble == f"it has halted at {at}: {event['because']}. No entry is skipped: {fix}"
    warning = f"it has halted at {at}; correct the code, and restart the peers: {event['because']}"
    assert (group.warnings(), group.logged("machine_failed")) == ({"machine_halted": warning}, [])
    with pytest.raises(Refused, match="cannot go on alone as a group of one: it has halted"):
        group.ask(ME, Recover())


def test_a_halted_member_forgets_a_silent_leader_and_closes_a_log_that_is_too_long(group_of, monkeypatch):
    monkeypatch.setattr(health, "SILENT_TIMEOUTS", 1)
    calls = []
    group = group_of(tally(digest=lambda self: calls.append(self) or 1))
    group.lead()
    group.change(b"x")
    calls.clear()
    heartbeat = raft.Heartbeat(term=9, commit_index=0, round=1)

    group.say(1, heartbeat)
    group.run(1.9 * TIMEOUT_S)
    assert group.me.core.leader == "kv/1"
    group.run(3 * TIMEOUT_S)
    assert (group.me.core.leader, [*group.warnings()], group.logged("log_closed")) == ("", ["machine_halted"], [])
    assert group.ask(ME, raft.Status()).trouble.startswith("it has halted")

    monkeypatch.setattr(health, "JOURNAL_SIZE_MAX", 1)
    group.run(1.5)
    group.say(1, heartbeat)
    assert (group.me.core.leader, len(group.logged("log_closed")), calls) == ("", 1, [])


def test_bugs_are_all_counted_and_logged_once_in_a_while_for_each_method(group_of):
    group = group_of(tally(digest=broken), count=1)
    group.lead()

    for wait_s in (0.0, 9.9, 0.2, 9.0):
        group.run(wait_s)
        with pytest.raises(Refused, match="ZeroDivisionError"):
            group.ask(ME, Query(body=b"0"))
    assert group.ask(ME, raft.Status()).digest == 0

    assert [each["method"] for each in group.logged("machine_failed")] == ["query", "query", "digest"]
    assert group.warnings() == {"machine_failed": "Mine.digest raised RuntimeError: broken"}
    assert group.inspect(ME)["actors"][0]["measures"]["counts"] == {"machine_failures": 5}


# --- digests
def reports(group) -> list[tuple[DigestReport, ...]]:
    return [each.digests for each in group.played[0].all(raft.Heartbeat) if each.digests]


def digested(group) -> list[tuple[int, int]]:
    """Return the count of commands and the index for each digest in the last report of the leader."""
    return [(each.applied, each.index) for each in reports(group)[-1][0].digests]


def report_like_leader(group, *shifts: int) -> None:
    """Let the played peers report the last digest of the leader, plus these numbers."""
    own = reports(group)[-1][0]
    last = own.digests[-1]
    for peer, shift in zip(group.played, shifts, strict=True):
        digest = replace(last, digest=last.digest + shift, fingerprint=last.fingerprint + shift)
        peer.reports = (DigestReport(peer.ref.name, own.code, (digest,)),)
    group.run(1.0)


def test_a_leader_digests_each_state_at_most_once_and_repeats_its_reports_only_now_and_then(group_of):
    group = group_of()
    group.lead()
    group.run(1.5)
    assert reports(group)[-1] == (DigestReport(ME, code_of(Tally).mark),)
    group.change(b"1", wait_s=1.5)
    group.change(b"1", b"1", wait_s=1.5)
    assert digested(group) == [(2, 3), (4, 4)]
    report_like_leader(group, 0, 0)
    assert sorted(each.node for each in reports(group)[-1]) == [ME, "kv/1", "kv/2"]

    group.played[0].got.clear()
    group.run(5.0)

    assert 1 <= len(reports(group)) <= 2


def test_a_busy_leader_takes_one_digest_for_each_period_of_the_log(group_of):
    group = group_of()
    group.lead()

    for _ in range(16):
        group.change(b"1", wait_s=(1 << 28) / 1e9 - 0.01)

    counts = [applied for applied, _ in digested(group)]
    assert {after - before for before, after in pairwise(counts)} == {4}
    assert all(index == applied + 1 for applied, index in digested(group))


@pytest.mark.parametrize(("shifts", "tie"), [((1, 1), ""), ((1, 2), " (no state has a majority)")])
def test_a_difference_is_logged_when_it_begins_and_when_it_ends(group_of, monkeypatch, shifts, tie):
    monkeypatch.setattr("zactor.replication.comparing.TIE_NS", 0)
    group = group_of()
    group.lead()
    group.change(b"1", wait_s=1.5)

    report_like_leader(group, *shifts)
    group.run(1.0)
    text = (
        f"its state differs from that of kv/1, kv/2{tie}; that began between entries 1 and 3; "
        "take the leader's by: zactor raft repair kv/0"
    )
    assert (group.warnings(), group.ask(ME, raft.Status()).machine_state) == ({"state_differs": text}, "differs")
    assert not group.logged("state_differs_no_more")
    report_like_leader(group, 0, 0)
    group.run(1.0)

    [event] = group.logged("state_differs")
    assert [event[name] for name in ("first_index", "last_index", "others", "because")] == [
        1,
        3,
        ("kv/1", "kv/2"),
        text,
    ]
    assert (len(group.logged("state_differs_no_more")), group.warnings()) == (1, {})
    assert digested(group) == [(2, 3)], "equal digests with equal fingerprints are not unstable"


def test_a_digest_that_is_found_unstable_is_said_once_and_taken_no_more(group_of):
    group = group_of()
    group.lead()
    group.change(b"1", wait_s=1.5)
    own = reports(group)[-1][0]
    assert not group.logged("digest_unstable")

    group.played[0].reports = (DigestReport("kv/1", own.code, (replace(own.digests[-1], digest=99),)),)
    group.run(1.0)
    group.change(b"1", wait_s=1.5)

    assert (len(group.logged("digest_unstable")), digested(group), group.warnings()) == (1, [], {})


@pytest.mark.parametrize(
    ("costs_ms", "took"),
    [
        ([300, 0, 600, 150, 150, 151, 0], ""),
        ([300.000001], "300ms"),
        ([151, 152], "152ms"),
        ([0, 600.000001], "600ms"),
        ([0, 151, 152], "152ms"),
    ],
)
def test_a_digest_is_too_slow_at_the_start_twice_in_a_row_or_for_a_whole_timeout(group_of, monkeypatch, costs_ms, took):
    calls = []
    monkeypatch.setattr(ClusterClock, "raw_ns", lambda _clock: round(sum(costs_ms[: len(calls)]) * MS))
    group = group_of(tally(digest=lambda self: calls.append(self) or 1), count=1)
    group.lead()

    for _ in range(6):
        group.change(b"1")
        group.ask(ME, raft.TakeSnapshotNow())

    assert len(calls) == len(costs_ms)
    said = [each["because"] for each in group.logged("digest_too_slow")]
    assert [each.partition(",")[0] for each in said] == ([f"Mine.digest took {took}"] if took else [])
    assert [*group.warnings().values()] == said
    assert (group.ask(ME, raft.Status()).digest == 0) == bool(took)


def test_snapshots_that_nobody_asked_for_pause_their_digests_for_400_times_the_cost(group_of, monkeypatch):
    calls = []
    monkeypatch.setattr(ClusterClock, "raw_ns", lambda _clock: len(calls) * 10 * MS)
    group = group_of(tally(digest=lambda self: calls.append(self) or 1), count=1, snapshot_bytes=1)
    group.lead()
    group.run(5.0)
    before = len(calls)

    for wait_s, digests in ((3.8, 1), (0.4, 1), (0.1, 2)):
        snapshots = len(group.logged("snapshot_taken"))
        group.change(b"1".rjust(1_000), wait_s=wait_s)
        assert (len(group.logged("snapshot_taken")) > snapshots, len(calls) - before) == (True, digests)


def with_lock(self) -> None:
    """Give a machine an attribute that no fingerprint can look into."""
    self.sum = 0
    self.lock = threading.Lock()


def with_lock_and_set(self) -> None:
    with_lock(self)
    self.names = set()


def with_set(self) -> None:
    self.sum = 0
    self.names = set()


def restore_one_more(self, parts) -> None:
    self.sum = int(b"".join(parts)) + 1


def growing(size: int) -> dict[str, object]:
    """Return the methods of a machine with a set, whose snapshot of 16 bytes is `size` bytes longer after a restore."""
    return {
        "__init__": with_lock_and_set,
        "restore": restore_one_more,
        "snapshot": lambda self: [(b"%d" % self.sum).rjust(16 + size * (self.sum - 5))],
    }


FORGETFUL = {"snapshot": lambda self: [b"0"]}
UNSTABLE = {"digest": lambda self: self.sum + id(self)}
EVENTS = ("machine_halted", "snapshot_incomplete", "snapshot_unchecked", "digest_unstable")


@pytest.mark.parametrize(
    ("methods", "event"),
    [
        ({}, None),
        ({"digest": broken}, None),
        ({"digest": lambda self: 1 // self.sum, **FORGETFUL}, None),
        ({"digest": lambda self: 1 // (5 - self.sum), **FORGETFUL}, None),
        (UNSTABLE, "digest_unstable"),
        (FORGETFUL, "snapshot_incomplete"),
        ({"__init__": with_lock, **FORGETFUL}, "snapshot_unchecked"),
        ({"add": lambda self, body: with_lock(self) or Tally.add(self, body), **FORGETFUL}, "snapshot_unchecked"),
        ({"restore": lambda self, parts: with_lock(self), **FORGETFUL}, "snapshot_unchecked"),
        ({"restore": restore_one_more}, "machine_halted"),
        ({"restore": restore_one_more, "__init__": with_set}, "machine_halted"),
        ({"restore": restore_one_more, "__init__": with_lock}, "machine_halted"),
        ({"restore": restore_one_more, "__init__": with_lock_and_set}, "snapshot_unchecked"),
        (growing(2), "snapshot_unchecked"),
        (growing(3), "machine_halted"),
        ({"restore": lambda self, parts: None, "snapshot": lambda self: [b"%d" % (1 // self.sum)]}, "machine_halted"),
    ],
)
def test_a_restored_state_with_another_digest_halts_only_if_restore_is_surely_wrong(group_of, methods, event):
    group = group_of(tally(**methods), count=1)
    group.lead()
    group.change(b"5")
    group.ask(ME, raft.TakeSnapshotNow())
    before = group.me.hosted  # keeps its address from the next machine

    group.start_again()

    assert group.me.hosted is not before
    assert [name for name in EVENTS if group.logged(name)] == ([event] if event else [])
    status = group.ask(ME, raft.Status())
    assert status.machine_state == {"machine_halted": "halted", "snapshot_incomplete": "differs"}.get(event, "")
    if event == "machine_halted":
        assert group.logged(event)[0]["at"] == "a snapshot"
        assert status.trouble.startswith("it has halted at the snapshot up to entry 3: Mine.restore did not bring back")
        assert "so that restore brings back all that snapshot has written" in status.trouble


@pytest.mark.parametrize(("mark", "warnings"), [(4, []), (5, ["machine_halted"]), (6, [])])
def test_a_restored_state_is_held_only_against_a_digest_of_the_same_code(group_of, monkeypatch, mark, warnings):
    monkeypatch.setattr("nodes.raft.actor.code_of", lambda _kind: MachineCode(5, is_shipped=False))
    group = group_of(tally(restore=restore_one_more), count=1)
    group.lead()
    group.change(b"5")
    group.ask(ME, raft.TakeSnapshotNow())
    monkeypatch.setattr("nodes.raft.actor.code_of", lambda _kind: MachineCode(mark, is_shipped=False))

    group.start_again()

    assert [*group.warnings()] == warnings


def test_a_shipped_machine_is_never_too_slow_and_halts_at_any_restored_state_with_another_digest(group_of, monkeypatch):
    monkeypatch.setattr("nodes.raft.actor.code_of", lambda _kind: MachineCode(1, is_shipped=True))
    times = count(0, 10**9)
    monkeypatch.setattr(ClusterClock, "raw_ns", lambda _clock: next(times))
    group = group_of(tally(**UNSTABLE), count=1, snapshot_bytes=1)
    group.lead()
    for _ in range(3):
        group.change(b"1", wait_s=0.1)
    before = group.me.hosted

    group.start_again()

    assert (group.me.hosted is before, [*group.warnings()]) == (False, ["machine_halted"])
