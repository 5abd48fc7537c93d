"""The obvious way to write a state machine is right, and a bug in one is named. For Raft and for Paxos."""

from __future__ import annotations

import pytest

from nodes.raft import RaftPeer
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Await, Peers, Unknown
from tests.replication.machines import Group, Tally, both
from zactor import Entry, Refused, UserError
from zactor.errors import Corrupt
from zactor.replication.guards.machine_guard import PART_SIZE_MAX, MachineBug, MachineGuard
from zactor.replication.messages import MachineFailed, Query, Submit, Unavailable
from zactor.replication.requests.session_records import encode_change, encode_open
from zactor.replication.requests.sessions import Sessions
from zactor.replication.statemachine import WatchAnswer, frozen_snapshot
from zactor.testing.faults import Simulated
from zactor.topology.read import load

pytestmark = pytest.mark.costly

ENTRIES = [Entry(1, 0, 1, b"1"), Entry(2, 0, 1, b"2")]


@pytest.fixture
def stage():
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def group_of(stage, monkeypatch):
    return lambda kind, machine, **settings: Group(stage, monkeypatch, kind, machine, **settings)


def tally_with(**methods):
    return type("Mine", (Tally,), methods)


def fail(*_):
    raise KeyError("oops")


def yielding_apply(self, entries):
    for entry in entries:
        yield self.add(entry.body)


def yielding_restore(self, parts):
    self.sum = int(b"".join(parts))
    yield


def yielding_snapshot(self):
    for place in range(8):
        yield (b"%08d" % self.sum)[place : place + 1]


async def waiting(*_):
    pass


# --- each method
@pytest.mark.parametrize("apply", [yielding_apply, lambda self, entries: (bytearray(b"1"), memoryview(b"3"))])
def test_answers_may_be_yielded_and_be_any_bytes(apply):
    answers = MachineGuard(tally_with(apply=apply)()).apply(ENTRIES)

    assert [(type(answer), answer) for answer in answers] == [(bytes, b"1"), (bytes, b"3")]


@pytest.mark.parametrize(
    ("result", "finding"),
    [
        (None, "returned None; expected a list with an answer for each entry"),
        (b"13", "returned a value of type bytes"),
        ([b"1"], "gave 1 answers to 2 entries"),
        ([b"1", "3"], "answered with a value of type str; expected bytes"),
    ],
)
def test_wrong_answers_halt_the_machine(result, finding):
    guard = MachineGuard(tally_with(apply=lambda self, entries: result)())

    with pytest.raises(MachineBug, match=f"Mine.apply {finding}"):
        guard.apply(ENTRIES)
    with pytest.raises(Unavailable, match="halted"):
        guard.query(b"")


@pytest.mark.parametrize("method", ["end_session", "rewound"])
@pytest.mark.parametrize("body", [fail, lambda self, number: waiting(), lambda self, number: (fail() for _ in "x")])
def test_a_bug_in_another_change_halts_the_machine(method, body):
    guard = MachineGuard(tally_with(**{method: body})())

    with pytest.raises(MachineBug, match=f"Mine.{method} "):
        getattr(guard, method)(1)
    assert guard.halt is not None


@pytest.mark.parametrize("snapshot", [yielding_snapshot, frozen_snapshot(lambda self: iter([b"5"])), lambda self: b"5"])
def test_a_snapshot_is_of_its_moment(snapshot):
    kind = tally_with(snapshot=snapshot, restore=yielding_restore)
    sessions, other = Sessions(kind()), Sessions(kind())
    sessions.machine.add(b"5")

    parts = sessions.snapshot()
    sessions.machine.add(b"1")
    other.restore(parts)

    assert other.machine.sum == 5


@pytest.mark.parametrize(
    ("method", "body", "call"),
    [
        ("events", lambda self: None, MachineGuard.events),
        ("events", lambda self: [WatchAnswer(1, "text")], MachineGuard.events),
        ("events", fail, MachineGuard.events),
        ("unwatch", fail, lambda guard: guard.unwatch(1)),
        ("due_ns", property(fail), lambda guard: guard.due_ns),
        ("due_ns", lambda self: 5, lambda guard: guard.due_ns),
    ],
)
def test_a_bug_that_has_no_caller_is_kept_for_operators(method, body, call):
    guard = MachineGuard(tally_with(**{method: body})())

    assert not call(guard)
    assert (list(guard.bugs), guard.halt) == ([method], None)


@pytest.mark.parametrize("error", [SystemExit(2), ValueError("no UTF-8: \udcff")])
def test_any_exception_of_a_machine_is_named_and_restarts_nothing(group_of, error):
    def raising(*_):
        raise error

    group = group_of(Peers, tally_with(add=raising, query=raising, digest=raising, snapshot=raising))
    group.stage.allow_failures(type(error))
    with pytest.raises(MachineFailed):
        group.query(b"")
    with pytest.raises(Refused, match=r"Mine\.snapshot raised"):
        group.snapshot("kv/0")
    leader = group.peers.leader()

    with pytest.raises(Unknown):
        group.do(b"1")

    assert "Mine.apply raised" in group.status(leader).trouble
    assert not group.stage.logged("supervised")


def test_answers_that_fit_into_no_part_do_not_fail_a_snapshot():
    kind = tally_with(add=lambda self, body: bytes(9 << 20))
    sessions, other = Sessions(kind()), Sessions(kind())
    submit = encode_change(Submit(session=1, sequence=1, acknowledged_below=1, bodies=(b"1", b"2")))
    sessions.apply(1, 0, [encode_open(), submit])

    parts = list(sessions.snapshot())
    other.restore(parts)

    assert max(map(len, parts)) <= PART_SIZE_MAX
    assert other.digest() == sessions.digest()
    assert other.apply(4, 0, [submit])[0] == [()], "it is not made again"


def test_a_client_learns_that_a_change_with_too_large_an_answer_was_made(group_of):
    group = group_of(Peers, tally_with(add=lambda self, body: bytes(9 << 20)), count=1)
    group.stage.allow_failures("cannot reach the asker")

    with pytest.raises(Unknown, match="TooLarge: the change was made"):
        group.do(b"1")


@pytest.mark.parametrize("digest", [-5, 1 << 200])
def test_any_int_is_a_digest(digest):
    assert 0 < MachineGuard(tally_with(digest=lambda self: digest)()).digest() < 1 << 64


@pytest.mark.parametrize("kind", ["raft", "paxos"])
def test_a_topology_whose_machine_has_an_async_method_is_refused(tmp_path, kind):
    code = "from tests.replication.machines import Tally\nclass Mine(Tally):\n    async def query(self, body): ...\n"
    (tmp_path / f"waiting_{kind}.py").write_text(code)
    node = f"{{kind: {kind}.peer, settings: {{machine: './waiting_{kind}.py:Mine'}}}}"
    (tmp_path / "mine.yaml").write_text(f"name: mine\nnodes:\n  kv: {node}\n")

    with pytest.raises(UserError, match=r"Mine\.query is async"):
        load(tmp_path / "mine.yaml")


def test_an_async_method_is_refused():
    with pytest.raises(UserError, match=r"Mine\.restore is async"):
        RaftPeer().hosting(tally_with(restore=waiting)())


# --- what changes no state
@both
def test_a_query_that_fails_fails_only_its_caller(group_of, kind):
    group = group_of(kind, Tally)
    group.do(b"6")

    for _ in range(3):
        with pytest.raises(MachineFailed, match=r"Tally\.query raised ZeroDivisionError"):
            group.query(b"0")

    assert group.query(b"2") == b"3"
    assert [each["method"] for each in group.stage.logged("machine_failed")] == ["query"]
    assert len(group.stage.logged("log_recovered")) == 3


def test_a_watch_that_fails_or_is_answered_twice_restarts_nothing(group_of):
    group = group_of(Peers, type("Mine", (Ledger,), {"watch": fail, "events": lambda self: [WatchAnswer(7, b"")]}))
    group.do(b"x")

    with pytest.raises(MachineFailed, match=r"Mine\.watch raised KeyError"):
        group.stage.ask("user", Await(first=0))

    assert {each["method"] for each in group.stage.logged("machine_failed")} == {"watch", "events"}
    assert len(group.stage.logged("log_recovered")) == 3


@both
@pytest.mark.parametrize("snapshot", [fail, lambda self: ["text"], frozen_snapshot(lambda self: map(fail, "x"))])
def test_a_snapshot_that_fails_loses_nothing(group_of, kind, snapshot):
    group = group_of(kind, tally_with(snapshot=snapshot), snapshot_bytes=500)
    group.stage.allow_failures((KeyError, MachineBug))
    for _ in range(20):
        group.do(b"1")

    assert "Mine.snapshot" in group.warnings("kv/0")["machine_failed"]
    with pytest.raises(Refused, match=r"no snapshot was taken: Mine\.snapshot"):
        group.snapshot("kv/0")
    assert (group.degraded(), len(group.stage.logged("log_recovered"))) == ([], 3)
    group.restart()
    assert group.sums() == [20] * 3


@both
@pytest.mark.parametrize("digest", [fail, lambda self: "text"])
def test_a_digest_that_fails_is_named_and_stops_nothing(group_of, kind, digest):
    group = group_of(kind, tally_with(digest=digest))
    group.stage.allow_failures((KeyError, MachineBug))
    group.do(b"5")
    group.stage.run(1.0)

    assert group.status("kv/0").digest == 0
    assert group.snapshot("kv/0")
    assert "Mine.digest" in group.warnings("kv/0")["machine_failed"]
    assert (group.do(b"1"), group.degraded()) == (b"6", [])


# --- snapshots
@both
def test_a_snapshot_with_yield_counts_no_command_twice(group_of, kind):
    group = group_of(kind, tally_with(snapshot=yielding_snapshot), snapshot_bytes=600)
    answers = []
    for _ in range(150):
        answers.append(group.peers.begin(b"1"))
        group.stage.run(0.001)
    assert group.sums() == [150] * 3
    assert group.stage.logged("snapshot_taken")

    group.restart()

    assert (group.sums(), group.degraded()) == ([150] * 3, [])


@both
def test_a_snapshot_that_is_read_for_long_begins_no_election(group_of, kind, monkeypatch):
    monkeypatch.setattr("zactor.replication.log.snapshot_transfer.SLICE_PAUSE_S", 1.0)
    group = group_of(kind, tally_with(snapshot=yielding_snapshot), snapshot_bytes=600)
    group.do(b"1")
    elections = len(group.stage.logged("became_leader"))

    while len(group.stage.logged("snapshot_taken")) < 3:
        group.do(b"1")

    assert len(group.stage.logged("became_leader")) == elections


@both
@pytest.mark.parametrize("restore", [lambda self, parts: setattr(self, "total", 5), lambda self, parts: parts[0]])
def test_a_restore_that_loses_the_state_halts_until_it_is_corrected(group_of, kind, restore):
    group = group_of(kind, tally_with(restore=restore))
    group.stage.allow_failures((TypeError, MachineBug))
    group.do(b"5")
    group.stage.run(1.0)
    index = max([group.snapshot(name) for name in group.names])

    group.restart()

    assert group.degraded() == group.names
    assert f"halted at the snapshot up to entry {index}: Mine.restore" in group.status("kv/0").trouble
    with pytest.raises(Unavailable):
        group.stage.ask("kv/0", Query(body=b"", level="eventual"))
    group.deploy(Tally)
    assert (group.do(b"1"), group.degraded()) == (b"6", [])


@both
def test_a_restore_that_does_not_replace_the_state_halts_at_the_leaders_snapshot(group_of, kind):
    machine = tally_with(restore=lambda self, parts: self.add(b"".join(parts)))
    group = group_of(kind, machine, snapshot_bytes=500, keep_bytes=0)
    group.stage.allow_failures(MachineBug)
    group.do(b"5")
    late = group.followers()[0]
    group.stage.run(0.5)
    group.snapshot(late)
    group.stage.kill(late, stay=True)
    for _ in range(30):
        group.do(b"1")
    group.stage.start(late)
    group.stage.run(4.0)

    assert group.degraded() == [late]
    assert group.do(b"1") == b"36"


def test_a_snapshot_that_leaves_something_out_is_named(group_of):
    group = group_of(Peers, tally_with(snapshot=lambda self: [b"0"]), count=1)
    group.stage.allow_failures(MachineBug)
    group.do(b"5")
    group.snapshot("kv/0")

    group.restart()

    assert "snapshot or restore leaves something out" in group.status("kv/0").trouble
    with pytest.raises(Unavailable):
        group.stage.ask("kv/0", Query(body=b"", level="eventual"))


def refuse_halfway(self, parts):
    self.sum = 7
    raise Corrupt("this format is unknown")


@both
@pytest.mark.parametrize("part", ["machine", "sessions"])
def test_a_peer_whose_snapshot_is_refused_as_corrupt_answers_nothing(group_of, monkeypatch, kind, part):
    group = group_of(kind, tally_with(restore=refuse_halfway), snapshot_bytes=500, keep_bytes=0)
    if part == "sessions":
        monkeypatch.setattr(Sessions, "restore", refuse_halfway)
    group.stage.allow_failures(Corrupt)
    group.do(b"5")
    late = group.followers()[0]
    group.stage.kill(late, stay=True)
    for _ in range(30):
        group.do(b"1")
    group.stage.start(late)
    group.stage.run(1.5)

    for level in ("linearizable", "eventual"):
        with pytest.raises(Unavailable, match="this format is unknown"):
            group.stage.ask(late, Query(body=b"", level=level))
    assert (group.degraded(), group.do(b"1")) == ([late], b"36")


def test_the_digest_of_other_code_is_not_checked(group_of):
    group = group_of(Peers, Tally, count=1)
    group.do(b"5")
    group.snapshot("kv/0")

    group.deploy(tally_with(digest=lambda self: 1, restore=lambda self, parts: self.add(b"50")))

    assert (group.do(b"1"), group.degraded()) == (b"51", [])


# --- a state that may be half changed
@both
@pytest.mark.parametrize("count", [1, 3])
def test_a_command_that_raises_halts_the_peers_until_the_code_is_corrected(group_of, kind, count):
    group = group_of(kind, Tally, count=count)
    group.do(b"6")

    group.peers.begin(b"tea")
    group.stage.run(6.0)

    assert group.degraded() == group.names
    for name in group.names:
        trouble = group.status(name).trouble
        assert "(command 3): Tally.apply raised ValueError" in trouble
        assert "answers with a refusal" in trouble
        assert group.status(name).leader == ""
        assert list(group.warnings(name)) == ["machine_halted"]
        with pytest.raises(Refused, match="no snapshot was taken"):
            group.snapshot(name)
    assert len(group.stage.logged("machine_halted")) == len(group.stage.logged("log_recovered")) == count
    corrected = tally_with(add=lambda self, body: Tally.add(self, b"100" if body == b"tea" else body))
    for name in group.names:
        group.deploy(corrected, name)
    assert (group.do(b"1"), group.degraded()) == (b"107", []), "the entry is not skipped"


def test_the_sender_of_a_command_that_raises_learns_the_cause(group_of):
    group = group_of(Peers, Tally, count=1)
    group.stage.allow_failures(ValueError)

    with pytest.raises(Unknown, match=r"Tally\.apply raised ValueError"):
        group.do(b"tea")


@both
def test_the_others_go_on_when_only_the_leader_halts(group_of, kind):
    group = group_of(kind, Tally)
    group.stage.allow_failures(KeyError)
    group.do(b"1")
    leader = group.peers.leader()
    group.hosted(leader).add = fail

    assert group.do(b"2") == b"3"
    assert group.do(b"4") == b"7"

    assert (group.degraded(), group.hosted(leader).sum) == ([leader], 1)
    group.restart(leader)
    assert (group.sums(), group.degraded()) == ([7] * 3, [])


@both
def test_the_simulator_breaks_a_restore_off_and_restarts_the_peer(group_of, kind):
    group = group_of(kind, Tally, snapshot_bytes=500, keep_bytes=0)
    group.do(b"5")
    late = group.followers()[0]
    group.stage.do("fail_restore", late)
    group.stage.kill(late, stay=True)
    for _ in range(30):
        group.do(b"1")
    group.stage.start(late)
    group.stage.until(lambda: bool(group.stage.logged("machine_halted", late)))

    with pytest.raises(Unavailable, match="fail_restore has broken the snapshot off"):
        group.stage.ask(late, Query(body=b"", level="eventual"))
    group.stage.run(3.0)
    assert (group.sums(), group.degraded()) == ([35] * 3, [])
