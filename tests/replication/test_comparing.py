"""Replicas that differ are noticed and can be repaired, and equal replicas raise no alarm."""

from __future__ import annotations

import importlib
import itertools
import sys
import threading
from collections import deque
from contextlib import nullcontext
from decimal import Decimal

import pytest

from nodes.paxos.admin import PaxosAdmin
from nodes.paxos.messages import Resign
from nodes.raft.admin import RaftAdmin
from nodes.raft.messages import Transfer
from tests.nodes.raft.peers import Peers
from tests.replication import groups
from tests.replication.machines import Group, Repair, Repairer, Tally, both
from zactor import Refused
from zactor.context import ClusterClock
from zactor.deploys.code import loaded_code
from zactor.kernel.queries.inspection import degrading_warnings
from zactor.replication.clients.admin import CHANGE_S
from zactor.replication.guards.comparing import TIE_NS, Comparison, Difference, DigestReport, StateDigest
from zactor.replication.guards.fingerprints import fingerprint
from zactor.replication.messages import OpenSession, Query, Unavailable
from zactor.testing.faults import Simulated
from zactor.topology.plugins.machines import code_of

pytestmark = pytest.mark.costly


@pytest.fixture
def stage():
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def group_of(stage, monkeypatch):
    return lambda kind, machine, **settings: Group(stage, monkeypatch, kind, machine, **settings)


def lucky_tally():
    """Return a machine whose command `lucky` adds another number each time."""
    luck = itertools.count(100)
    return type(
        "Lucky", (Tally,), {"add": lambda self, body: Tally.add(self, next(luck) if body == b"lucky" else body)}
    )


# --- the verdict
def judged(own, *others, now_ns=0, comparison=None):
    """Judge by one digest at the entries 10, 20, ... for each letter. A blank stands for none."""

    def digests(letters):
        return tuple(StateDigest(at, 10 * at, ord(each)) for at, each in enumerate(letters, 1) if each != " ")

    comparison = comparison or Comparison("me", 1)
    comparison.own = DigestReport("me", 1, digests(own))
    comparison.hear([DigestReport(f"p{number}", 1, digests(each)) for number, each in enumerate(others)])
    comparison.judge([f"p{number}" for number in range(len(others))], now_ns)
    return comparison


def test_the_minority_differs_and_knows_since_when():
    assert judged("abXY", "abcd", "abcd").difference == Difference(21, 30, ("p0", "p1"), is_tie=False)
    assert judged("abcd", "abXY", "abcd").difference is None


def test_a_tie_waits_for_the_third_peer_and_then_counts_against_all():
    comparison = judged("ab", "aX", "a")
    assert comparison.difference is None

    assert judged("ab", "aX", "a", now_ns=TIE_NS, comparison=comparison).difference == Difference(11, 20, ("p0",), True)
    assert judged("ab", "aX", "ab", now_ns=TIE_NS, comparison=comparison).difference is None


def test_a_difference_ends_when_the_states_are_equal_again():
    comparison = judged("aX", "ab", "ab")

    assert judged("aXc", "abc", "abc", comparison=comparison).difference is None
    assert judged("aXc", "abc", "abc", comparison=comparison).difference is None


@pytest.mark.parametrize(
    ("others", "at_once", "at_last"),
    [
        (["X"], None, (("p0",), True)),
        (["X", "Y"], None, (("p0", "p1"), True)),
        (["X", "X", "a"], None, (("p0", "p1"), True)),
        (["X", "X", " "], None, (("p0", "p1"), False)),
        (["X", "X", "X", "a"], (("p0", "p1", "p2"), False), (("p0", "p1", "p2"), False)),
        (["X", "Y", "Z", "a"], None, (("p0", "p1", "p2"), True)),
        ([" ", " "], None, None),
    ],
)
def test_only_a_majority_of_all_peers_gives_a_verdict_before_the_wait_is_over(others, at_once, at_last):
    comparison = Comparison("me", 1)

    for now_ns, verdict in ((5, at_once), (TIE_NS + 4, at_once), (TIE_NS + 5, at_last)):
        judged("a", *others, now_ns=now_ns, comparison=comparison)
        assert comparison.difference == (verdict and Difference(1, 10, *verdict))


def test_a_difference_ends_neither_by_an_earlier_agreement_nor_by_one_of_a_minority():
    comparison = judged("aX", "ab", "ab", "ab", "ab")
    known = comparison.difference

    assert judged("aX", "a", "a", "a", "a", comparison=comparison).difference == known
    assert judged("aXc", "  c", "", "", "", comparison=comparison).difference == known
    assert judged("aXc", "  c", "  c", "", "", comparison=comparison).difference is None


def test_a_peer_does_not_count_its_own_report_or_those_of_former_peers():
    comparison = judged("X", "a", "a")
    comparison.hear([comparison.own])

    comparison.judge(["me", "p0", "p1"], 0)
    assert (sorted(comparison.others), comparison.difference.is_tie) == (["p0", "p1"], False)
    comparison.judge(["me"], 0)
    assert comparison.difference is None


@pytest.mark.parametrize(("own", "other", "is_unstable"), [(7, 7, True), (7, 8, False), (None, None, False)])
def test_only_equal_fingerprints_show_that_a_digest_is_unstable(own, other, is_unstable):
    comparison = Comparison("me", 1)
    comparison.add(StateDigest(1, 10, 1, own))
    comparison.hear([DigestReport(node, 1, (StateDigest(1, 10, 2, other),)) for node in "ab"])

    comparison.judge(["a", "b"], 0)

    assert (comparison.is_unstable, comparison.difference is None) == (is_unstable, is_unstable)


# --- groups
@both
@pytest.mark.parametrize("is_busy", [False, True], ids=["quiet", "busy"])
def test_a_peer_that_differs_answers_nothing_and_still_counts_in_quorums(group_of, kind, is_busy):
    group = group_of(kind, Tally)
    group.do(b"1")
    group.stage.run(3.0)
    odd = group.followers()[0]
    agreed = group.peers.peer(odd).applied_index
    group.hosted(odd).sum += 1

    for number in range(25):
        if is_busy or not number:
            group.do(b"1")
        group.stage.run(0.2)

    assert group.degraded() == [odd]
    [event] = group.stage.logged("state_differs")
    assert [each.what for each in group.stage._account._account] == [f"{odd} logged state_differs"]
    assert event["first_index"] == agreed + 1 <= event["last_index"] <= agreed + 7
    assert f"repair {odd}" in group.status(odd).trouble
    for level in ("linearizable", "eventual"):
        with pytest.raises(Unavailable, match="its state differs"):
            group.stage.ask(odd, Query(body=b"", level=level))
    group.stage.kill(group.followers()[1], stay=True)
    for _ in range(10):
        assert group.do(b"0"), "the absence of the third peer makes no tie"
        group.stage.run(1.0)
    assert not group.peers.peer(odd).is_serving


def differing_for_good(group: Group) -> str:
    """Return a follower that differs, and whose snapshot has the wrong state."""
    group.stage.allow_failures("state_differs")
    odd = group.followers()[0]
    group.hosted(odd).sum += 1000
    group.do(b"5")
    group.stage.run(3.0)
    group.snapshot(odd)
    assert group.degraded() == [odd]
    return odd


@both
def test_a_peer_that_differs_answers_nothing_after_a_restart_until_it_is_repaired(group_of, kind):
    group = group_of(kind, Tally)
    odd = differing_for_good(group)
    others = [name for name in group.names if name != odd]
    for name in others:
        group.stage.kill(name, stay=True)

    group.restart(odd)

    with pytest.raises(Unavailable, match="its state differs"):
        group.stage.ask(odd, Query(body=b"", level="eventual"))
    for name in others:
        group.stage.start(name)
    group.stage.run(3.0)
    group.repair(odd)
    group.restart(odd)
    assert (group.sums(), group.degraded()) == ([5] * 3, [])


@both
def test_a_difference_that_a_restart_has_cured_is_forgotten(group_of, kind):
    group = group_of(kind, Tally)
    group.stage.allow_failures("state_differs")
    odd = group.followers()[0]
    group.hosted(odd).sum += 1000
    group.do(b"5")
    group.stage.run(3.0)
    assert group.degraded() == [odd]

    group.restart(odd)
    assert (group.sums(), group.degraded()) == ([5] * 3, [])
    for name in group.names:
        group.stage.kill(name, stay=name != odd)
    group.stage.run(3.0)

    assert group.stage.ask(odd, Query(body=b"", level="eventual"))


@both
def test_the_last_peer_is_recovered_with_a_state_that_differs_only_after_a_restart(group_of, kind):
    group = group_of(kind, Tally)
    odd = differing_for_good(group)
    for name in set(group.names) - {odd}:
        group.stage.kill(name, stay=True)
    request = (RaftAdmin if kind is Peers else PaxosAdmin).recovery
    with pytest.raises(Refused, match="restart it first"):
        group.stage.ask(odd, request)

    group.restart(odd)
    group.stage.ask(odd, request)
    group.stage.run(3.0)

    assert group.stage.ask(odd, Query(body=b"")) == b"1005"


@both
def test_peers_that_all_differ_are_repaired_for_good(group_of, kind):
    group = group_of(kind, lucky_tally())
    group.stage.allow_failures("state_differs")
    group.do(b"lucky")
    group.stage.run(7.0)
    assert group.degraded() == group.names
    leader = group.peers.leader()
    for request in (Query(body=b""), OpenSession()):
        with pytest.raises(Unavailable, match="no state has a majority"):
            group.stage.ask(leader, request)
    former = leader
    group.stage.ask(leader, Transfer() if kind is Peers else Resign())
    group.stage.run(2.0)
    leader = group.peers.leader()
    assert leader != former
    kept = group.hosted(leader).sum

    for name in group.followers():
        assert group.repair(name) == leader
    group.stage.run(3.0)

    assert (group.sums(), group.degraded()) == ([kept] * 3, [])
    group.restart()
    assert group.sums() == [kept] * 3
    group.stage.kill(leader, stay=True)
    assert group.do(b"1") == b"%d" % (kept + 1)


@both
def test_a_leader_that_differs_steps_down_and_is_repaired(group_of, kind):
    group = group_of(kind, Tally)
    group.stage.allow_failures("state_differs")
    group.do(b"1")
    leader = group.peers.leader()
    group.hosted(leader).sum += 7
    group.do(b"1")
    group.stage.run(4.0)

    assert (group.peers.leader() != leader, group.query(b"")) == (True, b"2")
    with pytest.raises(Refused, match="needs no repair"):
        group.repair(group.peers.leader())
    assert group.repair(leader) != leader
    assert (group.sums(), group.degraded()) == ([2] * 3, [])


@both
@pytest.mark.parametrize("is_long", [False, True])
def test_a_repair_waits_for_room_on_the_disk_of_the_peer(group_of, kind, is_long):
    group = group_of(kind, Tally)
    group.stage.allow_failures("state_differs")
    group.do(b"1")
    odd = group.followers()[0]
    group.stage.run(1.0)
    group.hosted(odd).sum += 5
    group.do(b"1")
    group.stage.run(4.0)
    group.stage.do("full_disk", odd, for_s=None if is_long else CHANGE_S + 3)

    with pytest.raises(Unavailable, match="once its disk has free space") if is_long else nullcontext():
        group.repair(odd)

    group.stage.heal()
    group.stage.run(3.0)
    assert (group.sums(), group.degraded()) == ([2] * 3, [])


@both
def test_a_repair_that_would_end_the_quorum_is_refused(group_of, kind):
    group = group_of(kind, lucky_tally(), count=2)
    group.stage.allow_failures("state_differs")
    group.do(b"lucky")
    group.stage.run(7.0)

    with pytest.raises(Refused, match="there is no quorum"):
        group.repair(group.followers()[0])


@pytest.mark.parametrize("kind", ["raft", "paxos", "metadata"])
def test_the_store_and_the_namespace_are_compared_and_repaired(stage, tmp_path, kind):
    address = groups.group(stage, kind, tmp_path)
    stage.add("repairer", Repairer, peers=groups.NAMES, is_raft=kind != "paxos")
    odd = next(name for name in groups.NAMES if name != groups.leader_of(stage, kind))
    stage.allow_failures("state_differs", odd)
    stage.ask(address, groups.Add(count=1))
    stage.run(1.0)
    machine = stage.actor(odd).hosted
    if kind == "metadata":
        machine.tables.changing(max(machine.tables.folders)).mode = 0o700
    else:
        machine._write(b"stray", b"", 0, None)

    def degraded():
        stage.ask(address, groups.Add(count=1))
        stage.run(4.0)
        return [name for name in groups.NAMES if degrading_warnings(stage.actor(name)._cell)]

    assert degraded() == [odd]
    stage.ask("repairer", Repair(node=odd), 60.0)
    assert degraded() == []


def test_a_proposer_beside_separate_acceptors_is_repaired(stage, tmp_path):
    links = "links: {acceptors: acceptor, peers: box}"
    times = "heartbeat: 200ms, election_timeout: 600ms"
    acceptor = f"{{kind: paxos.acceptor, replicas: 3, {links}, settings: {{{times}}}}}"
    box = f"{{kind: paxos.proposer, replicas: 3, {links}, settings: {{machine: kv.store, {times}}}}}"
    (tmp_path / "box.yaml").write_text(f"name: box\nnodes:\n  acceptor: {acceptor}\n  box: {box}\n")
    stage.add_topology(tmp_path / "box.yaml")
    stage.add("user", groups.Counting, store=groups.NAMES)
    stage.add(
        "repairer", Repairer, peers=[*(f"acceptor/{number}" for number in range(3)), *groups.NAMES], is_raft=False
    )
    stage.ask("user", groups.Add(count=1), 30.0)
    odd = next(name for name in groups.NAMES if not stage.actor(name).is_serving)
    stage.allow_failures("state_differs", odd)
    stage.actor(odd).hosted._write(b"stray", b"", 0, None)
    stage.ask("user", groups.Add(count=1))
    stage.run(4.0)

    stage.ask("repairer", Repair(node=odd), 60.0)

    assert stage.logged("snapshot_installed", odd)
    assert list(stage.actor(odd).hosted.items.by_key) == [b"count"]


# --- no false alarms
@both
def test_an_unstable_digest_is_no_difference_and_no_failed_restore(group_of, kind):
    group = group_of(kind, type("Unstable", (Tally,), {"digest": lambda self: self.sum + id(self)}))
    group.do(b"1")
    group.stage.run(6.0)
    assert group.stage.logged("digest_unstable")
    group.snapshot("kv/0")

    group.restart("kv/0")
    group.stage.run(5.0)

    assert (group.do(b"1"), group.degraded(), group.stage.logged("state_differs")) == (b"2", [], [])


def holding(value):
    machine = Tally()
    machine.sum = value
    return fingerprint(machine)


def test_a_fingerprint_ignores_the_order_of_sets_and_dicts_and_nothing_else():
    assert list({0, 8}) != list({8, 0})
    assert holding([{0, 8}, {"a": [1], "b": {(0,), (8,)}}]) == holding([{8, 0}, {"b": {(8,), (0,)}, "a": [1]}])
    values = [[1, 2], [2, 1], {1: 2}, {2: 1}, {1, 2}, deque([1, 2]), Decimal(1), Decimal(2), "1", b"1", 1, Tally()]
    assert len({holding(value) for value in values} - {None}) == len(values)
    assert holding(threading.Lock()) is holding(list(range(10**6))) is None


def test_the_mark_of_code_follows_imports(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(loaded_code, "checksums", {})
    (tmp_path / "marked.py").write_text("class Machine:\n    def apply(self):\n        from marked_rates import RATE\n")
    marks = []
    for name, text in (("marked_rates", "RATE = 1"), ("marked_other", "x = 1"), ("marked_rates", "RATE = 2")):
        (tmp_path / f"{name}.py").write_text(text)
        importlib.invalidate_caches()
        marks.append(code_of(importlib.import_module("marked").Machine))
        del sys.modules["marked"]

    assert marks[0] == marks[1] != marks[2]


# --- the cost
def costly_tally(monkeypatch, cost_ns):
    """Return a machine whose digests take so long by the members' raw clock, and the list of their instances."""
    calls = []
    monkeypatch.setattr(ClusterClock, "raw_ns", lambda _clock: len(calls) * cost_ns)
    return type("Costly", (Tally,), {"digest": lambda self: calls.append(self) or self.sum}), calls


def test_digests_take_at_most_a_hundredth_of_the_time(group_of, monkeypatch):
    machine, calls = costly_tally(monkeypatch, 30 * 10**6)
    group = group_of(Peers, machine, snapshot_bytes=300, heartbeat="300ms", election_timeout="900ms")
    group.stage.allow_failures("state_differs")
    group.do(b"1")
    odd = group.followers()[0]
    group.hosted(odd).sum += 1

    for _ in range(40):
        group.do(b"1")
        group.stage.run(1.2)

    at_first = 4  # at the start, and the first of each occasion
    assert (calls.count(group.hosted(odd)) - at_first) * 0.030 <= 0.01 * 48
    assert group.degraded() == [odd]


def test_a_digest_that_could_begin_an_election_is_not_called_again(group_of, monkeypatch):
    machine, calls = costly_tally(monkeypatch, 10**9)
    group = group_of(Peers, machine)
    group.do(b"1")
    group.stage.run(3.0)
    group.snapshot("kv/0")

    assert group.status("kv/0").digest == 0
    assert len(calls) == 3, "once at each start"
    assert "Costly.digest took 1s" in group.warnings("kv/0")["digest_too_slow"]
