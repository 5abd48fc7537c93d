"""The commands of `zactor paxos`, and how an operator waits for a successor, in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from nodes.paxos.admin import PaxosAdmin, why_nobody_leads
from nodes.paxos.ballots import Ballot
from nodes.paxos.cli import app
from nodes.paxos.messages import PaxosStatus, Resign, Status
from tests.nodes.raft.ledger import Ledger
from zactor import Actor, on
from zactor.errors import Failure, Refused, UserError
from zactor.message import Ref
from zactor.replication.messages import OpenSession
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage
from zactor.topology.read import load

TOPOLOGY = """name: groups
nodes:
  acceptor: {kind: paxos.acceptor, links: {acceptors: acceptor, peers: proposer}}
  proposer: {kind: paxos.proposer, links: {acceptors: acceptor, peers: proposer}, settings: {machine: kv.store}}
  kv: {kind: paxos.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store, heartbeat: 60ms}}
"""
NOT_REPLACED = "b has resigned, and no other proposer has taken over; see: zactor paxos status"


class Connection:
    """The client of a stage, with what a command asks about its topology."""

    def __init__(self, client: Any, instances: list[Any]) -> None:
        self._client = client
        self._instances = instances
        self.topology = SimpleNamespace(nodes={}, instances=instances)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def nodes(self, *kinds: str) -> list[str]:
        return [each.name for each in self._instances if each.kind in kinds]

    def replicas(self, what: str, mark: str, is_one: Any, node: str | None) -> list[Ref[Any]]:
        if found := [Ref(each.name) for each in self._instances if each.node == node and is_one(each)]:
            return found
        raise UserError(f"no {what} {mark}")

    async def reach(self, nodes: object) -> None:
        pass

    def answer_s(self, near_s: float) -> float:
        return near_s


@pytest.fixture
def paxos(simulated: Simulated, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Result]:
    """Return a function that runs a command in the topology, whose members have just started. It confirms nothing."""
    file = tmp_path / "t.yaml"
    file.write_text(TOPOLOGY)
    simulated.add_topology(file)
    instances = [each for process in load(file).processes for each in process.instances]

    def with_client(work: Any, topology: str | None, _folder: object) -> Any:
        async def joined(client: Any) -> Any:
            return await work(Connection(client, [] if topology == "empty" else instances))

        return simulated.run(joined)

    monkeypatch.setattr("zactor.cli.client.with_client", with_client)
    monkeypatch.setattr("nodes.paxos.actor.machine", lambda name: Ledger)
    simulated.until(lambda: len(simulated.logged("log_recovered")) == 5)
    return lambda words: CliRunner().invoke(app, words.split(), input="n\n")


def table(done: Result) -> tuple[int, list[str]]:
    return done.exit_code, [" ".join(line.split()) for line in done.stdout.splitlines()[1:]]


def test_each_command_reaches_the_group_that_its_flags_name(paxos: Callable, simulated: Simulated) -> None:
    rows = [f"kv/{number} proposer, acceptor, learner 0 of nobody - 0 1..0 0" for number in range(3)]
    assert table(paxos("status -n kv")) == (1, rows)
    simulated.run(1.5)

    assert len(table(paxos("status"))[1]) == 5
    assert table(paxos("status -n acceptor")) == (0, ["acceptor acceptor 1 of proposer proposer 0 1..0 0"])
    assert paxos("reconfigure kv/1 kv/0 -n kv").stdout == "acceptors: kv/0, kv/1\n"
    assert str(paxos("repair kv/0 -n proposer").exception).endswith("The members are proposer")
    assert str(paxos("repair kv/9").exception).endswith("are acceptor, proposer, kv/0, kv/1, kv/2")
    kinds = "paxos.peer or paxos.acceptor or paxos.proposer or paxos.learner"
    assert str(paxos("status -t empty").exception) == f"no group of kind {kinds}"


def test_a_repair_and_a_recovery_succeed_only_when_they_are_confirmed(paxos, simulated, monkeypatch) -> None:
    left: list[str] = []
    monkeypatch.setattr("zactor.cli.client.leave_behind", lambda _client, actors: left.extend(actors))
    simulated.run(1.5)
    leader, odd, other = sorted(("kv/0", "kv/1", "kv/2"), key=lambda name: not simulated.actor(name).is_serving)
    simulated.actor(odd).hosted.items.append(b"its own")
    simulated.ask(leader, OpenSession())
    simulated.until(lambda: bool(simulated.logged("state_differs", odd)))

    assert [paxos(f"repair {odd} {flag}").exit_code for flag in ("", "--yes")] == [1, 0]
    for name in (leader, odd):
        simulated.kill(name, stay=True)
    assert [paxos(f"recover {other} {flag}").exit_code for flag in ("", "--yes")] == [1, 0]
    assert left == sorted((leader, odd))


@pytest.mark.parametrize("peers", [(), ("kv/1", "kv/2")])
def test_the_log_is_listed_for_the_peers_that_are_named(monkeypatch: pytest.MonkeyPatch, peers: tuple) -> None:
    monkeypatch.setattr(
        "zactor.cli.output.log_listing.list_log", lambda _algorithm, query: print(*query[0], *query[1:3])
    )

    assert CliRunner().invoke(app, ["log", *peers, "--from", "3"]).stdout.split() == [*peers, "3", "20"]


class Reporter(Actor):
    """Says that it leads while it has a `ballot`. It passes the lead to its `heir` at the `asked`-th `Resign`."""

    ballot: int = 0
    heir: str = ""
    asked: int = 1

    def on_start(self) -> None:
        self.resigns = 0

    @on
    def report(self, message: Status) -> PaxosStatus:
        role = "leader" if self.ballot else "acceptor"
        return PaxosStatus(self.ref.name, role, Ballot(self.ballot, ""), "", 0, 1, 0, 0, 0)

    @on
    def resign(self, message: Resign) -> None:
        self.resigns += 1
        if not self.ballot:
            self.ballot = 9
        elif self.resigns == self.asked:
            self.ballot = 0
            if self.heir:
                self.tell(Ref(self.heir), message)


@pytest.mark.parametrize(
    ("a", "b", "proposers", "says", "resigns"),
    [
        ({}, {"ballot": 2, "heir": "a"}, "ab", "a", 1),
        ({"ballot": 1}, {"ballot": 2, "asked": 2}, "ab", "a", 2),
        ({}, {"ballot": 2}, "ab", NOT_REPLACED, 1),
        ({}, {"ballot": 2, "asked": 9}, "ab", NOT_REPLACED, 2),
        ({}, {}, "ab", "no leader answers; see: zactor paxos status", 0),
        ({}, {}, "c", "no leader answers; see: zactor paxos status", 0),
        ({}, {"ballot": 2}, "bcd", "b remains the leader, since no other proposer answers: start one of c, d", 0),
        (
            {},
            {"ballot": 2},
            "b",
            "b remains the leader, since no other proposer answers: the group has no other proposer",
            0,
        ),
    ],
)
def test_the_leader_of_the_highest_ballot_is_asked_to_resign_until_another_leads(
    virtual: Stage, a: dict, b: dict, proposers: str, says: str, resigns: int
) -> None:
    refs = [virtual.add("a", Reporter, **a), virtual.add("b", Reporter, **b)]

    async def hand_over(client: Any) -> str:
        try:
            return await PaxosAdmin(client, refs, give_up_s=3.5).hand_over(list(proposers))
        except Failure as error:
            return str(error)

    assert (virtual.run(hand_over), virtual.actor("b").resigns) == (says, resigns)


@pytest.mark.parametrize(
    ("asked", "silent", "says"),
    [
        ("ab", "a", "no proposer was asked; leave out -n to see the whole group"),
        ("abp", "ap", "no proposer answers; start one of p"),
        (
            "abpq",
            "aq",
            "either too few acceptors are reachable for a quorum (no answer from a), or an election is in progress",
        ),
        ("abpq", "q", "no proposer has the promises of a quorum of the acceptors yet"),
    ],
)
def test_a_missing_leader_is_blamed_on_the_silent_members_only(asked: str, silent: str, says: str) -> None:
    status = PaxosStatus("b", "acceptor", Ballot(0, ""), "", 0, 1, 0, 0, 0)
    answers = {"b": status} | dict.fromkeys(silent, Failure("stopped"))
    found = [(name, answers.get(name, Refused("it has no group yet"))) for name in asked]

    assert why_nobody_leads(found, "pq", "ab") == says
