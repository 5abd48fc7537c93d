"""When a member takes a digest of its state, and what follows from a slow, unstable or different one."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import threading
from itertools import count, pairwise

import pytest
from msgspec.structs import replace

from nodes.raft import messages as raft
from tests.replication.machines import Tally
from tests.replication.played import ME
from tests.replication.watched_groups import (
    broken,
    group_of,  # noqa: F401 - a fixture
    tally,
)
from zactor.context import ClusterClock
from zactor.replication.guards.comparing import DigestReport
from zactor.replication.guards.fingerprints import MachineCode
from zactor.topology.plugins.machines import code_of

pytestmark = pytest.mark.costly

MS = 10**6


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
        if not group.me.is_serving:  # it sends no heartbeats that the peer could answer
            group.me._member_parts.digests.comparison.hear(peer.reports)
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
    monkeypatch.setattr("zactor.replication.guards.comparing.TIE_NS", 0)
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


def restore_one_more(self, parts) -> None:
    self.sum = int(b"".join(parts)) + 1


FORGETFUL = {"snapshot": lambda self: [b"0"]}
UNSTABLE = {"digest": lambda self: self.sum + id(self)}
EVENTS = ("machine_halted", "digest_unstable")


@pytest.mark.parametrize(
    ("methods", "event"),
    [
        ({}, None),
        ({"digest": broken}, None),
        ({"digest": lambda self: 1 // self.sum, **FORGETFUL}, None),
        ({"digest": lambda self: 1 // (5 - self.sum), **FORGETFUL}, None),
        (UNSTABLE, "digest_unstable"),
        (FORGETFUL, "machine_halted"),
        ({"__init__": with_lock, **FORGETFUL}, "machine_halted"),
        ({"add": lambda self, body: with_lock(self) or Tally.add(self, body), **FORGETFUL}, "machine_halted"),
        ({"restore": lambda self, parts: with_lock(self), **FORGETFUL}, "machine_halted"),
        ({"restore": restore_one_more}, "machine_halted"),
        ({"restore": restore_one_more, "__init__": with_lock}, "machine_halted"),
        ({"restore": lambda self, parts: None, "snapshot": lambda self: [b"%d" % (1 // self.sum)]}, "machine_halted"),
    ],
)
def test_a_restored_state_with_another_digest_halts_unless_its_attributes_are_the_saved_ones(group_of, methods, event):
    group = group_of(tally(**methods), count=1)
    group.allow_failures((RuntimeError, ZeroDivisionError))  # of the digests that fail
    group.lead()
    group.change(b"5")
    group.ask(ME, raft.TakeSnapshotNow())
    before = group.me.hosted  # keeps its address from the next machine

    group.start_again()

    assert group.me.hosted is not before
    assert [name for name in EVENTS if group.logged(name)] == ([event] if event else [])
    status = group.ask(ME, raft.Status())
    assert status.machine_state == ("halted" if event == "machine_halted" else "")
    if event == "machine_halted":
        assert group.logged(event)[0]["at"] == "a snapshot"
        assert status.trouble.startswith("it has halted at the snapshot up to entry 3: Mine.restore did not bring back")
        assert "so that restore brings back all that snapshot has written" in status.trouble


@pytest.mark.parametrize(("mark", "warnings"), [(4, []), (5, ["machine_halted"]), (6, [])])
def test_a_restored_state_is_held_only_against_a_digest_of_the_same_code(group_of, monkeypatch, mark, warnings):
    monkeypatch.setattr("nodes.raft.actor.code_of", lambda _kind: MachineCode(5, is_shipped=False))
    group = group_of(tally(restore=restore_one_more), count=1)
    group.allow_failures("did not bring back")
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
    group.allow_failures("did not bring back")
    group.lead()
    for _ in range(3):
        group.change(b"1", wait_s=0.1)
    before = group.me.hosted

    group.start_again()

    assert (group.me.hosted is before, [*group.warnings()]) == (False, ["machine_halted"])
