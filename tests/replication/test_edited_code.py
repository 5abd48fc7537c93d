"""Code that was edited while its peers were down cannot change what earlier commands have done."""

from __future__ import annotations

import pytest

from tests.replication.machines import Group, Tally, both
from zactor import Refused
from zactor.message import encode
from zactor.replication.guards.lending import LendState
from zactor.replication.guards.machine_guard import MachineBug, Seal
from zactor.replication.guards.results import EntryResults
from zactor.replication.guards.witness import APPLIED_BY, Applied, CodeIsChecked
from zactor.replication.messages import Query, Unavailable
from zactor.topology.plugins import machines

pytestmark = pytest.mark.costly

CRASHED = "since the peers crashed"

counts = pytest.mark.parametrize("count", [1, 3])


class Reworded(Tally):
    """Does the same."""


class Tenfold(Tally):
    def add(self, body):
        return super().add(body + b"0")


class Hiding(Tally):
    """Gives the same answers to one command, and has another state."""

    def add(self, body):
        answer = super().add(body)
        self.sum *= 10
        return answer


class OnlyTwoTenfold(Tally):
    def add(self, body):
        return super().add(b"20" if body == b"2" else body)


class WithoutDigest(Hiding):
    def digest(self):
        raise KeyError


class OtherForm(Tally):
    def __init__(self):
        super().__init__()
        self.form = 2

    def digest(self):
        return -self.sum


@pytest.fixture
def group_of(simulated, monkeypatch):
    def with_one_command(kind, count=3, **settings):
        group = Group(simulated, monkeypatch, kind, Tally, count=count, **settings)
        group.do(b"3")
        simulated.run(0.5)
        return group

    return with_one_command


def crash(group, *names):
    for name in names or group.names:
        group.stage.kill(name, stay=True)


def assert_halted(group, finding, *names):
    """Start peers. All of them halt, and at least one names the finding."""
    group.stage.allow_failures(MachineBug)
    group.start(*names)
    assert set(group.degraded()) >= set(names or group.names)
    assert any(finding in group.status(name).trouble for name in group.names)
    for name in names or group.names:
        with pytest.raises(Unavailable):
            group.stage.ask(name, Query(body=b"", level="eventual"))


def assert_former_code_goes_on(group, total=b"4"):
    group.stop()
    group.machine = Tally
    group.start()
    assert (group.do(b"1"), group.degraded()) == (total, [])


@both
@counts
def test_after_a_crash_only_the_former_code_starts(group_of, kind, count):
    group = group_of(kind, count)
    crash(group)
    group.machine = Tenfold

    assert_halted(group, CRASHED)

    assert_former_code_goes_on(group)


@both
@counts
@pytest.mark.parametrize(("machine", "finding"), [(Tenfold, "gives other answers"), (Hiding, "reaches another state")])
def test_after_a_stop_code_halts_that_makes_something_else_of_the_log(group_of, kind, count, machine, finding):
    group = group_of(kind, count)
    group.stop()
    group.machine = machine

    assert_halted(group, finding)
    group.stop()
    assert_halted(group, finding)

    assert_former_code_goes_on(group)


@both
@counts
def test_after_a_stop_code_that_does_the_same_takes_the_log_over(group_of, kind, count):
    group = group_of(kind, count)
    group.stop()
    group.machine = Reworded

    group.start()

    assert (group.do(b"1"), group.degraded()) == (b"4", [])
    crash(group)
    group.machine = Tally
    assert_halted(group, CRASHED)


@both
def test_after_a_snapshot_and_a_stop_a_command_may_change(group_of, kind):
    group = group_of(kind)
    for name in group.names:
        group.snapshot(name)
    group.stop()
    group.machine = Tenfold

    group.start()

    assert (group.do(b"1"), group.degraded()) == (b"13", [])


@both
@counts
def test_a_deploy_may_change_the_form_of_the_state(group_of, kind, count):
    group = group_of(kind, count)

    group.deploy(OtherForm)

    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
def test_a_crashed_peer_takes_other_code_only_if_its_running_peers_vouch_for_it(group_of, kind):
    group = group_of(kind)
    group.machine = Reworded

    group.restart("kv/0")
    group.stage.run(3.0)
    assert "cannot be proven" in group.warnings("kv/0")["state_differs"]
    group.announce(Reworded)

    assert (group.sums(), group.degraded()) == ([3, 3, 3], [])


@both
def test_crashed_peers_cannot_outvote_the_one_that_runs(group_of, kind):
    group = group_of(kind)
    crash(group, "kv/0", "kv/1")
    group.machine = Tenfold

    group.start("kv/0", "kv/1")
    group.stage.run(5.0)

    assert group.degraded() == ["kv/0", "kv/1"]
    assert_former_code_goes_on(group)


@both
@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_start_that_applies_nothing_does_not_clear_the_way(group_of, kind, has_crashed):
    group = group_of(kind)
    crash(group) if has_crashed else group.stop()
    group.start("kv/0")
    group.stop("kv/0")
    group.machine = Tenfold

    assert_halted(group, CRASHED if has_crashed else "gives other answers")


@both
def test_after_a_crash_a_follower_that_has_caught_up_can_testify(group_of, kind):
    group = group_of(kind)
    group.restart()
    group.stop()
    group.machine = Reworded

    group.start()

    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
def test_a_peer_lends_no_state_for_a_check_before_it_has_caught_up(group_of, kind):
    group = group_of(kind)
    crash(group)
    group.stage.start("kv/0")
    group.stage.run(0.3)

    with pytest.raises(Refused, match="has not caught up"):
        group.stage.ask("kv/0", LendState())

    group.start("kv/1", "kv/2")
    assert group.stage.ask("kv/0", LendState()).entry_count


@both
def test_unproven_code_answers_nobody_and_writes_no_snapshot(group_of, kind):
    group = group_of(kind)
    group.stop()
    group.machine = Tenfold

    group.stage.allow_failures(MachineBug)
    group.start("kv/0")

    with pytest.raises(Refused, match="no snapshot was taken"):
        group.snapshot("kv/0")
    with pytest.raises(Unavailable):
        group.stage.ask("kv/0", Query(body=b"", level="eventual"))


@both
@pytest.mark.parametrize("machine", [Tenfold, Hiding])
def test_a_peer_that_stopped_before_the_commands_does_not_serve_what_the_others_refute(group_of, kind, machine):
    group = group_of(kind)
    for name in group.names:
        group.snapshot(name)
    early, *others = [*group.followers(), group.peers.leader()]
    group.stop(early)
    group.do(b"2")
    group.stage.run(0.5)
    group.stop(*others)
    group.machine = machine

    assert_halted(group, "than the former code did")

    assert_former_code_goes_on(group, b"6")


@both
@pytest.mark.parametrize(("machine", "is_in_a_snapshot"), [(Tenfold, False), (Hiding, False), (Tenfold, True)])
def test_a_command_that_only_the_leader_has_applied_keeps_its_effect(group_of, kind, machine, is_in_a_snapshot):
    group = group_of(kind)
    for name in group.names:
        group.snapshot(name)
    leader, followers = group.peers.leader(), group.followers()
    group.peers.begin(b"2")
    group.stage.until(lambda: group.hosted(leader).sum == 5)
    group.stage.partition(leader, *followers)
    if is_in_a_snapshot:  # as a typed machine has it after its stop
        group.snapshot(leader)
    assert [group.hosted(name).sum for name in followers] == [3, 3]
    group.stop()
    group.stage.heal()
    group.machine = machine
    group.stage.allow_failures(MachineBug)

    group.start()

    assert set(group.degraded()) >= set(followers)
    assert_former_code_goes_on(group, b"6")


@both
def test_a_stopped_peer_takes_the_other_form_of_a_deploy(group_of, kind):
    group = group_of(kind)
    late, *others = [*group.followers(), group.peers.leader()]
    group.stop(late)
    group.announce(OtherForm, *others)
    group.machine = OtherForm

    group.start(late)

    assert (group.degraded(), group.stage.ask(late, Query(body=b"", level="eventual"))) == ([], b"3")


@both
@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_deploy_that_was_given_up_admits_no_other_code(group_of, kind, has_crashed):
    group = group_of(kind)
    group.announce(OtherForm)
    crash(group) if has_crashed else group.stop()
    group.machine = Hiding

    assert_halted(group, CRASHED if has_crashed else "reaches another state")


@both
def test_a_deploy_that_keeps_the_form_must_reach_the_state_of_commands_after_its_check(group_of, kind):
    group = group_of(kind, 1)
    group.stage.ask("kv/0", CodeIsChecked(source=machines.code_of(Hiding).source, keeps_form=True))
    group.stop()
    group.machine = Hiding

    assert_halted(group, "reaches another state")


@both
def test_peers_whose_code_is_refuted_do_not_hinder_its_correction(group_of, kind):
    group = group_of(kind)
    group.stop()
    group.machine = Tenfold
    assert_halted(group, "gives other answers")
    group.machine = Reworded

    for name in group.names:
        group.restart(name)

    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
def test_a_crashed_and_a_stopped_peer_take_code_that_does_the_same(group_of, kind):
    group = group_of(kind, 2)
    crash(group, "kv/0")
    group.stop("kv/1")
    group.machine = Reworded

    group.start()

    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
def test_an_absent_peer_is_not_waited_for_if_the_others_have_the_results_of_the_whole_log(group_of, kind):
    group = group_of(kind)
    group.stop()
    group.machine = Reworded

    group.start("kv/0", "kv/1")

    assert group.stage.ask("kv/0", Query(body=b"", level="eventual")) == b"3"


@both
@pytest.mark.parametrize("is_absent", [False, True])
def test_code_waits_if_only_a_crashed_or_absent_leader_has_applied_the_last_command(group_of, kind, is_absent):
    group = group_of(kind)
    leader, followers = group.peers.leader(), group.followers()
    group.peers.begin(b"2")
    group.stage.until(lambda: group.hosted(leader).sum == 5)
    crash(group, leader)
    group.stop(*followers)
    group.machine = OnlyTwoTenfold

    group.start(*followers, *([] if is_absent else [leader]))
    group.stage.run(5.0)

    for name in followers:
        assert "cannot be proven" in group.warnings(name)["state_differs"]
    if is_absent:
        group.start(leader)
    assert_former_code_goes_on(group, b"6")


@both
def test_code_that_has_answered_differently_in_a_deploy_is_not_proven_by_a_restart(group_of, kind):
    group = group_of(kind)
    first = group.followers()[0]
    group.stage.allow_failures("state_differs")
    group.deploy(OnlyTwoTenfold, first)
    group.do(b"2")
    group.stage.run(2.0)
    group.stop()

    group.stage.allow_failures(MachineBug)
    group.start()
    group.stage.run(5.0)

    assert group.degraded() == group.names
    assert_former_code_goes_on(group, b"6")


@both
def test_code_that_one_peer_has_refuted_is_refuted_by_the_others_too(group_of, kind):
    group = group_of(kind)
    group.stop("kv/0")
    group.machine = Hiding
    assert_halted(group, "reaches another state", "kv/0")

    group.stop()

    assert_halted(group, "reaches another state")


@both
def test_code_without_a_digest_is_not_taken_for_the_same(group_of, kind):
    group = group_of(kind, 1)
    group.stop()
    group.machine = WithoutDigest
    group.stage.allow_failures(KeyError)

    assert_halted(group, "reaches another state")


@both
def test_the_leaders_snapshot_ends_the_comparison(group_of, kind):
    group = group_of(kind, snapshot_bytes=500, keep_bytes=0)
    late = group.followers()[0]
    group.stop(late)
    for _ in range(30):
        group.do(b"1")
    group.machine = Reworded
    group.announce(Reworded, *(name for name in group.names if name != late))

    group.start(late)

    assert (group.sums(), group.degraded()) == ([33] * 3, [])


@both
def test_without_the_file_any_code_applies_the_log(group_of, kind):
    group = group_of(kind, 1)
    group.peers.peer("kv/0").disk.remove(APPLIED_BY)
    group.stage.run(0.5)
    group.machine = Tenfold

    group.restart()

    assert group.sums() == [30]


def test_an_upgrade_of_zactor_leaves_the_mark_of_the_source(monkeypatch):
    before = machines.code_of.__wrapped__(Tally)
    monkeypatch.setattr(machines, "VERSION", "99.0.0")
    after = machines.code_of.__wrapped__(Tally)

    assert (after.source, after.mark != before.mark) == (before.source, True)


def test_the_file_keeps_its_form():

    applied = Applied(7, EntryResults(3, bytearray(b"abcd")), Seal(1, 2, 3), 8, keeps_form=True)

    assert encode(applied).hex() == "95079203c404616263649301020308c3"
