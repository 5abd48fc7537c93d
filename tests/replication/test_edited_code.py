"""Code that was edited while its peers were down cannot change what earlier commands have done."""

from __future__ import annotations

import pytest

from tests.replication.machines import Group, Tally, both
from zactor import Refused, UserError
from zactor.message import encode
from zactor.replication.guards.lending import LendState
from zactor.replication.guards.machine_guard import MachineBug, Seal
from zactor.replication.guards.results import EntryResults
from zactor.replication.guards.witness import APPLIED_BY, Applied
from zactor.replication.messages import Query, Unavailable
from zactor.storage.journal import record
from zactor.topology.plugins import machines

pytestmark = pytest.mark.costly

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


def assert_refused(group, *names):
    group.stage.allow_failures(UserError)
    group.start(*names)
    group.stage.run(2.0)
    for name in names or group.names:
        assert "since this peer crashed" in group.stage.logged("handler_failed", name)[-1]["error"]
        group.stage.launcher.stop(name)


def assert_halted(group, finding):
    group.stage.allow_failures(MachineBug)
    group.start()
    for name in group.names:
        assert finding in group.status(name).trouble
        with pytest.raises(Unavailable):
            group.stage.ask(name, Query(body=b"", level="eventual"))


def assert_former_code_goes_on(group):
    group.machine = Tally
    group.start()
    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
@counts
def test_after_a_crash_only_the_former_code_starts(group_of, kind, count):
    group = group_of(kind, count)
    crash(group)
    group.machine = Tenfold

    assert_refused(group)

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

    group.stop()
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
    assert_refused(group)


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
def test_a_deploy_may_change_the_form_of_the_state_even_if_its_stop_is_a_kill(group_of, kind, count):
    group = group_of(kind, count)

    group.deploy(OtherForm)

    assert (group.do(b"1"), group.degraded()) == (b"4", [])


@both
def test_a_crashed_peer_takes_other_code_beside_its_running_peers(group_of, kind):
    group = group_of(kind)
    group.machine = Reworded

    group.restart("kv/0")

    assert (group.sums(), group.degraded()) == ([3, 3, 3], [])


@both
def test_crashed_peers_cannot_outvote_the_one_that_runs(group_of, kind):
    group = group_of(kind)
    crash(group, "kv/0", "kv/1")
    group.machine = Tenfold

    assert_refused(group, "kv/0", "kv/1")


@both
@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_start_that_applies_nothing_does_not_clear_the_way(group_of, kind, has_crashed):
    group = group_of(kind)
    crash(group) if has_crashed else group.stop()
    group.start("kv/0")
    group.stop("kv/0")
    group.machine = Tenfold

    if has_crashed:
        assert_refused(group)
    else:
        assert_halted(group, "gives other answers")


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
def test_the_leaders_snapshot_ends_the_comparison(group_of, kind):
    group = group_of(kind, snapshot_bytes=500, keep_bytes=0)
    late = group.followers()[0]
    group.stop(late)
    for _ in range(30):
        group.do(b"1")
    group.machine = Reworded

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

    applied = Applied(7, EntryResults(3, bytearray(b"abcd")), Seal(1, 2, 3))

    assert record(encode(applied)).hex() == "0e00000000000000ea89cbf493079203c4046162636493010203"
