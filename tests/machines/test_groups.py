"""A typed machine in the simulator: on Raft, on Paxos, and on Paxos with separate roles."""

import sys
from pathlib import Path

import pytest

from nodes.raft.messages import TakeSnapshotNow
from tests.machines.stores import Item, StoreV1, StoreV2
from zactor import (
    Actor,
    ActorStopped,
    Client,
    Failure,
    Machine,
    MachineClient,
    OutcomeUnknown,
    Refused,
    Replicated,
    launch,
    method,
    query,
)
from zactor.cli.main import run as zactor
from zactor.judges import History
from zactor.judges.judge import judge_named, model_named
from zactor.kernel.queries.inspection import early_warnings
from zactor.replication import LogFiles
from zactor.replication.guards.machine_guard import MachineBug
from zactor.replication.guards.witness import CodeIsChecked
from zactor.replication.log.snapshot_transfer import Snapshots
from zactor.storage.disk import Disk
from zactor.testing.faults import Simulated
from zactor.topology.plugins.machines import code_of

PROTOCOLS = ["raft", "paxos", "roles"]
each_protocol = pytest.mark.parametrize("protocol", PROTOCOLS)


class Clerk(Actor):
    """Calls the store, and notes each operation in the history."""

    store: Replicated

    def on_start(self):
        self.client = MachineClient(self, self.store, 3.0)
        self.history = None

    @method(interleave=True)
    async def work(self, until_ns: int) -> None:
        for number in range(10**6):
            if self.now_ns() > until_ns:
                return
            key = self.rng.choice("ab")
            value = f"{self.ref.name}.{number};"
            is_read = self.rng.random() < 0.5
            function, *arguments = ["get"] if is_read else ["append", value]
            operation = self.history.invoke(f"{self.ref.name}.{number}", function, *arguments, key=key)
            try:
                answer = await self.client.ask(StoreV1.get(key) if is_read else StoreV1.append(key, value))
            except OutcomeUnknown:
                self.history.unknown(operation)
            except Failure:
                self.history.fail(operation)
            else:
                self.history.complete(operation, answer)
            await self.sleep(self.rng.random() * 0.2)

    @method
    async def write_and_read(self, level: str) -> list[str | None]:
        await self.client.ask(StoreV1.append("own", "x"))
        return [await self.client.ask(StoreV1.get("own"), level) for _ in self.store]

    @method
    async def misuse(self, how: str) -> str:
        calls = {
            "type": lambda: self.client.ask(StoreV1.append("a", 5)),
            "level": lambda: self.client.ask(StoreV1.append("a", "b"), "eventual"),
            "actor": lambda: self.client.ask(Clerk.work(0)),
            "plain": lambda: self.ask(self.store[0], StoreV1.get("a")),
        }
        with pytest.raises(TypeError) as refusal:
            await calls[how]()
        return str(refusal.value)


class Group:
    """Three replicas. One that starts takes the class that `code` has for it."""

    def __init__(self, stage, patch, protocol, kind=StoreV1):
        self.stage = stage
        self.names = [f"store/{index}" for index in range(3)]
        self.code = dict.fromkeys(self.names, kind)
        acceptors = [f"acceptor/{index}" for index in range(3)] if protocol == "roles" else []
        settings = {"machine": "store", "heartbeat": "100ms", "election_timeout": "400ms", "snapshot_bytes": "4KiB"}
        module = "raft" if protocol == "raft" else "paxos"
        patch.setattr(f"nodes.{module}.actor.machine", lambda _name: self.code[self._starting()])
        for name in acceptors:
            others = [each for each in acceptors if each != name]
            stage.add(name, "paxos.acceptor", acceptors=others, peers=self.names, election_timeout="400ms")
        for name in self.names:
            links = {"peers": [each for each in self.names if each != name]}
            if acceptors:
                role = "learner" if name == "store/2" else "proposer"
                stage.add(name, f"paxos.{role}", acceptors=acceptors, **links, **settings)
            else:
                stage.add(name, f"{module}.peer", **links, **settings)

    def _starting(self):
        return sys._getframe(2).f_locals["self"].ref.name

    def ask(self, call):
        return self.stage.ask("store", call, 20.0)

    def machines(self):
        return [self.stage.actor(name).hosted.machine for name in self.names]

    def deploy(self, name, kind):
        for each in self.names:
            self.stage.ask(each, CodeIsChecked(source=code_of(kind).source))
        self.code[name] = kind
        self.stage.kill(name)
        self.stage.run(3.0)

    def warnings(self, name):
        return early_warnings(self.stage.actor(name)._cell)


@pytest.fixture
def simulated():
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def group_of(simulated, monkeypatch):
    return lambda *arguments: Group(simulated, monkeypatch, *arguments)


@each_protocol
def test_an_upgrade_waits_for_the_last_peer_and_runs_at_one_index(simulated, group_of, protocol):
    group = group_of(protocol)
    group.ask(StoreV1.append("a", "1"))

    for name in group.names:
        with pytest.raises(Refused, match="version 1 of the machine has no command 'drop'"):
            group.ask(StoreV2.drop("b"))
        group.deploy(name, StoreV2)
        group.ask(StoreV1.append("a", "2"))

    assert group.ask(StoreV2.drop("b")) is False
    simulated.run(1.0)
    assert len({machine.upgraded_at for machine in group.machines()}) == 1
    assert [machine.values for machine in group.machines()] == [{"a": Item("1222", 1)}] * 3
    assert all(simulated.logged("snapshot_taken", name) for name in group.names)


@pytest.mark.parametrize(("other_code", "count"), [(StoreV1, 2), (StoreV2, 1)])
def test_a_stop_takes_a_snapshot_unless_the_peers_run_different_code(simulated, group_of, other_code, count):
    group = group_of("raft")
    group.ask(StoreV1.append("a", "1"))
    group.deploy("store/1", other_code)

    cell = simulated.actor("store/0")._cell
    cell.kernel.life.stop_now(cell, "the test wants that")
    simulated.run(1.0)

    assert len(simulated.logged("snapshot_taken", "store/0")) == count  # the first one has the first definition


@pytest.mark.parametrize(
    ("owner", "step", "calls"),
    [
        (Disk, "sync_folder", 3),  # the journal's name is synced anew, and then the snapshot's
        (Snapshots, "_freeze", 2),
        (LogFiles, "_carry", 2),
    ],
)
def test_a_stop_repeats_the_step_of_a_snapshot_that_it_interrupts(simulated, group_of, monkeypatch, owner, step, calls):
    group = group_of("raft")
    group.ask(StoreV1.append("a", "1"))
    simulated.run(1.0)
    peer = simulated.actor("store/0")
    original = getattr(owner, step)
    results = []

    async def stall_once(*values):
        results.append(await original(*values))
        if len(results) == 1:
            await peer.sleep(1.0)
        return results[-1]

    monkeypatch.setattr(owner, step, stall_once)
    answer = simulated.start_ask("store/0", TakeSnapshotNow())
    simulated.until(lambda: bool(results))

    peer._cell.kernel.life.stop_now(peer._cell, "the test wants that")
    with pytest.raises(ActorStopped):
        answer.result()
    simulated.run(1.0)

    assert len(results) == calls
    assert len(simulated.logged("snapshot_taken", "store/0")) == 2  # the first one has the first definition


@each_protocol
def test_a_new_version_after_a_crash_of_all_peers_leaves_the_former_one_a_way_on(simulated, group_of, protocol):
    simulated.allow_failures(MachineBug)
    group = group_of(protocol)
    group.ask(StoreV1.append("a", "1"))

    for kind, warnings in ((StoreV2, ["machine_halted"]), (StoreV1, [])):
        group.code = dict.fromkeys(group.names, kind)
        for name in group.names:
            simulated.kill(name)
        simulated.run(5.0)
        assert [list(group.warnings(name)) for name in group.names] == [warnings] * 3

    assert group.ask(StoreV1.get("a")) == "1"


class Meter(Machine):
    count = 0

    @method
    def add(self, amount: int) -> None:
        self.count += amount


class SameMeter(Meter):
    pass


class TenfoldMeter(Meter):
    @method
    def add(self, amount: int) -> None:
        self.count += 10 * amount


@each_protocol
@pytest.mark.parametrize("edited", [SameMeter, TenfoldMeter])
def test_a_command_that_only_the_leaders_last_snapshot_has_keeps_its_effect(simulated, monkeypatch, protocol, edited):
    simulated.allow_failures(MachineBug)
    group = Group(simulated, monkeypatch, protocol, Meter)
    group.ask(Meter.add(3))
    assert sorted(machine.count for machine in group.machines()) == [0, 0, 3]

    for name in group.names:
        cell = simulated.actor(name)._cell
        cell.kernel.life.stop_now(cell, "the test wants that")
    simulated.run(1.0)
    group.code = dict.fromkeys(group.names, edited)
    for name in group.names:
        simulated.kill(name)
    simulated.run(5.0)

    serving = [simulated.actor(name).hosted.machine for name in group.names if not group.warnings(name)]
    assert {machine.count for machine in serving} <= {3}
    assert (len(serving) == 3) == (edited is SameMeter)


def test_a_peer_says_when_its_code_has_waited_for_long(simulated, group_of):
    group = group_of("raft")
    group.ask(StoreV1.append("a", "1"))

    group.deploy("store/0", StoreV2)
    assert "upgrade_waits" not in group.warnings("store/0")
    simulated.run(35.0)

    assert ["upgrade_waits" in group.warnings(name) for name in group.names] == [True, False, False]


@each_protocol
def test_a_session_reads_its_own_writes_at_each_peer(simulated, group_of, protocol):
    group = group_of(protocol)
    simulated.add("clerk", Clerk, store=group.names)

    assert simulated.ask("clerk", Clerk.write_and_read("session"), 20.0) == ["x"] * 3


@pytest.mark.parametrize(
    ("how", "error"),
    [
        ("type", "append.value: Expected str, got int"),
        ("level", "a command has no level"),
        ("actor", "Clerk.work is no method of a Machine"),
        ("plain", "StoreV1.get is a method of a machine, which no actor handles; ask a MachineClient"),
    ],
)
def test_a_wrong_call_is_refused_before_it_is_sent(simulated, group_of, how, error):
    simulated.add("clerk", Clerk, store=group_of("raft").names)

    assert error in simulated.ask("clerk", Clerk.misuse(how))


class Buggy(StoreV1):
    @method
    def divide(self, by: int) -> float:
        return 1 / by

    @query
    def share(self, by: int) -> float:
        return 1 / by


def test_a_bug_in_a_query_fails_its_caller_and_one_in_a_command_names_its_line(monkeypatch):
    with Simulated(1) as stage:
        group = Group(stage, monkeypatch, "raft", Buggy)
        with pytest.raises(Refused, match="ZeroDivisionError"):
            group.ask(Buggy.share(0))
        assert group.ask(Buggy.divide(2)) == 0.5

        with pytest.raises(OutcomeUnknown):
            stage.ask("store", Buggy.divide(0), 3.0)

        line = vars(Buggy)["divide"].function.__code__.co_firstlineno + 2
        assert f"(in divide at test_groups.py:{line})" in stage.logged("machine_halted")[0]["because"]


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("place", [0, 450, 999])
def test_a_difference_in_a_long_dict_is_found_within_ten_seconds_and_stays_found(monkeypatch, is_busy, place):
    with Simulated(1) as stage:
        stage.allow_failures("state_differs")
        group = Group(stage, monkeypatch, "raft")
        group.ask(StoreV1.append("first", ""))
        stage.run(1.0)
        for machine in group.machines():
            machine.values = {str(number): "" for number in range(1_000)}
        group.machines()[1].values[str(place)] = "planted"

        for second in range(20):
            if is_busy or not second:
                group.ask(StoreV1.append("0", "x"))
            stage.run(1.0)
            if second >= 9:
                assert ["state_differs" in group.warnings(name) for name in group.names] == [False, True, False]

        assert not stage.logged("state_differs_no_more")


def upgrade_under_faults(patch, protocol, seed):
    with Simulated(seed) as stage:
        group = Group(stage, patch, protocol)
        history = History(lambda: stage.now_ns, "kv")
        clerks = [stage.add(f"clerk/{index}", Clerk, store=group.names).name for index in range(4)]
        group.ask(StoreV1.append("warm", ""))
        for name in clerks:
            stage.actor(name).history = history
            stage.tell(name, Clerk.work(stage.actor(name).now_ns() + 40 * 10**9))
        for name in group.names:
            stage.ask(name, CodeIsChecked(source=code_of(StoreV2).source))
        stage.trouble(20.0, "pause", "partition", "cut", "slow", "slow_disk", "step")
        for name in stage.rng.sample(group.names, 3) + stage.rng.sample(group.names, 3):
            stage.run(1.0 + stage.rng.random() * 3)
            if group.code[name] is StoreV1:  # a deploy stops a peer in order, unless that takes too long
                cell = stage.actor(name)._cell
                cell.kernel.life.stop_now(cell, "the test wants that")
                stage.run(1.0)
            group.code[name] = StoreV2
            stage.rng.choice([stage.kill, stage.power])(name)
        stage.run(2.0)
        stage.heal()
        stage.run(30.0)

        operations = history.operations()
        assert sum(each.outcome == "ok" for each in operations) >= 200
        assert judge_named("linearizable")(operations, model_named("kv", None)).word == "ok"
        assert [type(machine) for machine in group.machines()] == [StoreV2] * 3
        assert vars(group.machines()[0]) == vars(group.machines()[1]) == vars(group.machines()[2])
        assert not stage.logged("state_differs") + stage.logged("machine_halted")
        return group.machines()[0].values["a"].revision


@pytest.mark.costly
@each_protocol
def test_an_upgrade_under_faults_stays_linearizable(monkeypatch, protocol):
    assert sum(upgrade_under_faults(monkeypatch, protocol, seed) for seed in range(2)) > 0  # writes after the upgrade


@pytest.mark.extra
@each_protocol
@pytest.mark.parametrize("seed", range(2, 42))
def test_an_upgrade_stays_linearizable_in_many_seeds(monkeypatch, protocol, seed):
    upgrade_under_faults(monkeypatch, protocol, seed)


class Sessions(Machine):
    ended = 0

    @method
    def begin(self) -> None: ...

    @query
    def count(self) -> int:
        return self.ended

    def end_session(self, session: int) -> None:
        self.ended += 1


@pytest.mark.live
def test_a_program_and_the_command_end_their_sessions(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    group = f"{{kind: raft.peer, replicas: 2, settings: {{machine: '{__file__}:Sessions'}}}}"
    Path("group.yaml").write_text(f"name: sessions\nnodes:\n  group: {group}")
    with launch("group.yaml", folder=tmp_path / ".zactor") as client:
        with Client("group.yaml") as other:
            other.ask("group", Sessions.begin(), 60)
        assert zactor(["ask", "-t", "group.yaml", "group", "begin", "--timeout", "60s"]) == 0
        assert zactor(["ask", "-t", "group.yaml", "group/1", "count", "--timeout", "60s"]) == 0
        assert capsys.readouterr().out.split() == ["null", "2"]
        assert client.ask("group", Sessions.count(), 60) == 2
