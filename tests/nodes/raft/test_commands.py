"""`zactor raft`: what the commands ask, print and exit with, for each answer of the peers."""

from __future__ import annotations

import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
import typer

from nodes.raft import cli
from nodes.raft.admin import RaftAdmin
from nodes.raft.members import NOT_NOW, Members
from nodes.raft.messages import AddPeer, Progressed, RaftStatus, RemovePeer, Status, TakeSnapshotNow, Transfer
from nodes.raft.transfers import CANNOT_LEAD
from tests.nodes.raft.disks import Done, run
from zactor.errors import ActorStopped, Failure, Refused, UserError
from zactor.message import Message, Ref
from zactor.replication.clients.admin import AWAY_S
from zactor.replication.messages import Survived, Unavailable
from zactor.topology.model import READ_LOG, Instance, NodeSpec

A, B, C = NODES = ("kv/0", "kv/1", "kv/2")
THREE = Members(NODES)
KV = NodeSpec("kv", cli.KIND, 3, {}, {}, None, handles=(READ_LOG, Status.wire))
DOWN = ActorStopped("it is down")


def peer(name: str, role: str = "follower", term: int = 2, leader: str = B, **more: Any) -> RaftStatus:
    return RaftStatus(name, role, term, leader, 7, 9, 3, 5, 0, **{"members": THREE, **more})


class ScriptedClient:
    """The client of a topology whose peers give `statuses`, and to each other request the next of `answers`.

    The last answer is repeated. `successor` leads after an accepted transfer. Only a sleep takes time.
    """

    def __init__(self) -> None:
        self.statuses: dict[str, Any] = {A: peer(A), B: peer(B, "leader"), C: peer(C)}
        self.answers: list[Any] = []
        self.successor = ""
        self.asked: list[tuple[str, Message[Any]]] = []
        self.kinds = {"kv": cli.KIND, "meta": cli.FILES}
        self.candidates: tuple[list[str], str | None] = ([], None)
        self.slept_s = 0.0
        self.topology = SimpleNamespace(nodes={"kv": KV}, instances=[SimpleNamespace(name=C, links={})])

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Done:
        if isinstance(message, Status):
            answer = self.statuses[target.name]
        else:
            self.asked.append((target.name, message))
            answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
            if self.successor and not isinstance(answer, Failure):
                self.statuses[self.successor] = peer(self.successor, "leader", 3)
        return Done(answer, answer if isinstance(answer, Failure) else None)

    async def sleep(self, seconds: float) -> None:
        self.slept_s += seconds

    def now_ns(self) -> int:
        return int(self.slept_s * 1e9)

    def nodes(self, kind: str) -> list[str]:
        return [node for node in self.kinds if self.kinds[node] == kind]

    def replicas(self, what: str, mark: str, is_one: Callable[[Instance], bool], node: str | None) -> list[Ref[Any]]:
        instances = [Instance(name, name, kind, "", {}, {}, None) for name, kind in self.kinds.items()]
        self.candidates = ([each.name for each in instances if is_one(each)], node)
        return [Ref(name) for name in self.statuses]

    async def reach(self, names: object) -> None:
        pass

    def answer_s(self, seconds: float) -> float:
        return seconds

    ref = staticmethod(Ref)


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> ScriptedClient:
    scripted = ScriptedClient()
    monkeypatch.setattr("zactor.cli.client.with_client", lambda work, *_where: run(work(scripted)))
    return scripted


@pytest.fixture
def call(capsys: pytest.CaptureFixture[str]) -> Callable[..., tuple[int, list[str], str]]:
    """Return a function that calls a command. It returns the exit code, the lines of the output, and the errors."""

    def called(command: Callable[..., None], *words: Any, **flags: Any) -> tuple[int, list[str], str]:
        with pytest.raises(typer.Exit) as ended:
            command(*words, **flags)
        out, errors = capsys.readouterr()
        return ended.value.exit_code, [" ".join(line.split()) for line in out.splitlines()], errors

    return called


def test_the_status_shows_the_members_as_the_latest_leader_knows_them(client, call):
    members = Members((B,), (f"{C}~new",), ("kv/3",))
    client.statuses = {
        A: peer(A, "leader", 9, A),
        B: peer(B, "leader", members=members, lineage=(1,)),
        C: peer(f"{C}~new", "learner", leader="old/1", nodes={"old/1": B}),
        "kv/3": peer("kv/3", leader=f"{B}~new"),
        "kv/4": peer("kv/4", "candidate", 10, "", lineage=(1,)),
        "kv/5": DOWN,
    }

    assert call(cli.status) == (
        0,
        [
            "PEER ROLE TERM LEADER COMMIT LOG COMMANDS MEMBER",
            "kv/0 leader 9 kv/0 7 3..9 5 no",
            "kv/1 leader 2 kv/1 7 3..9 5 voter",
            "kv/2 learner 2 kv/1 7 3..9 5 learner",
            "kv/3 follower 2 kv/1 7 3..9 5 voter",
            "kv/4 candidate 10 - 7 3..9 5 no",
            "kv/5 unknown - - - - - it is down",
        ],
        "",
    )


def test_the_status_as_json_names_all_fields(client, call):
    client.statuses = {B: peer(B, "leader", peers=(Progressed(A, "probe", 4, 6),))}

    [found] = map(json.loads, call(cli.status, json=True)[1])

    assert (found["node"], found["commit_index"]) == (B, 7)
    assert found["members"] == {"voters": list(NODES), "learners": [], "outgoing": []}
    assert found["peers"] == [{"name": A, "state": "probe", "match_index": 4, "silent_ns": 6}]


@pytest.mark.parametrize(
    ("other", "because"),
    [
        (peer(B), "all peers answer, and none has won"),
        (Refused("has no group yet"), "all peers answer, and none has won"),
        (DOWN, f"either too few peers are reachable for a majority (no answer from {B}), or"),
    ],
)
def test_without_a_leader_the_status_fails_and_says_why(client, call, other, because):
    client.statuses[B] = other

    code, lines, errors = call(cli.status)

    assert (code, lines[1]) == (1, "kv/0 follower 2 kv/1 7 3..9 5 voter")
    assert f"nobody leads: {because}" in errors


@pytest.mark.parametrize(
    ("node", "has_peers", "candidates"), [(None, True, ["kv"]), ("meta", True, ["kv", "meta"]), (None, False, ["meta"])]
)
def test_metadata_servers_are_meant_if_they_are_named_or_the_only_group(client, call, node, has_peers, candidates):
    if not has_peers:
        del client.kinds["kv"]

    call(cli.status, node=node)

    assert client.candidates == (candidates, node)


@pytest.mark.parametrize(
    ("to", "answers", "line", "asked"),
    [
        (B, [], f"{B} leads already", []),
        (C, [C], f"{C} is to lead", [C]),
        ("", [C], f"{C} is to lead", [""]),
        (C, [Refused(CANNOT_LEAD), C], f"{C} is to lead", [C, C]),
    ],
)
def test_a_transfer_asks_the_leader_and_ends_when_the_successor_leads(client, call, to, answers, line, asked):
    client.answers = answers
    client.successor = C
    client.statuses[A] = DOWN

    assert call(cli.transfer, to) == (0, [line], "")
    assert client.asked == [(B, Transfer(to=each)) for each in asked]


@pytest.mark.parametrize(
    ("answer", "error", "patience_s"),
    [(Refused("no voter"), Refused, 0), (Refused(CANNOT_LEAD), Refused, AWAY_S), (C, Unavailable, 10)],
)
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_transfer_gives_up_as_soon_as_there_is_no_hope(client, answer, error, patience_s, role):
    client.answers = [answer]
    client.statuses[B] = peer(B, role)

    with pytest.raises(error):
        cli.transfer()

    assert patience_s - 1 < client.slept_s <= patience_s
    assert client.asked[-1][1] == Transfer(to=C if answer == C else "")


@pytest.mark.parametrize(
    ("command", "request_", "after", "line"),
    [
        (cli.add, AddPeer(node=C), Members((A, B), (C,)), f"voters: {A}, {B}; learners: {C}"),
        (cli.remove, RemovePeer(node=C), Members((A, B)), f"voters: {A}, {B}; learners: -"),
    ],
)
def test_a_change_of_members_waits_for_its_turn_and_for_nothing_else(client, call, command, request_, after, line):
    client.answers = [Refused(NOT_NOW), after, Refused("no such node")]

    assert call(command, C) == (0, [line], "")
    with pytest.raises(Refused, match="no such node"):
        command(C)

    assert client.asked == [(B, request_)] * 3
    assert client.slept_s > 0


@pytest.mark.parametrize(("peers", "listed"), [(None, []), ([A, C], [A, C])])
def test_the_log_is_listed_for_the_named_peers(call, monkeypatch, peers, listed):
    queries = []
    monkeypatch.setattr("zactor.cli.output.log_listing.list_log", lambda _raft, query: queries.append(query) or 3)

    assert call(cli.log, peers)[0] == 3
    assert [list(query.peers) for query in queries] == [listed]


@pytest.mark.parametrize(("word", "peers"), [(C, [C]), ("kv", NODES)])
def test_a_snapshot_is_asked_of_the_named_peers_in_any_group(client, call, word, peers):
    client.answers = [7]
    client.replicas = None  # no group is looked up

    assert call(cli.snapshot, word) == (0, [f"{each}: a snapshot up to index 7" for each in peers], "")
    assert client.asked == [(each, TakeSnapshotNow()) for each in peers]


def test_no_snapshot_is_asked_of_another_kind(client):
    client.topology.nodes["web"] = NodeSpec("web", "hello.greeter", None, {}, {}, None)

    with pytest.raises(UserError, match="no peer of a raft group"):
        cli.snapshot("web")


@pytest.mark.parametrize("command", [cli.add, cli.snapshot, cli.recover])
def test_nothing_is_asked_for_a_peer_that_does_not_answer(client, command):
    client.statuses[C] = DOWN

    with pytest.raises(Unavailable, match=f"{C} does not answer"):
        command(C)


@pytest.mark.parametrize(("is_confirmed", "code"), [(True, 0), (False, 1)])
@pytest.mark.parametrize(
    ("command", "node", "group"), [(cli.recover, None, "kv"), (cli.repair, None, "kv"), (cli.repair, "x", "x")]
)
def test_a_recovery_or_repair_that_is_not_confirmed_fails(
    client, call, monkeypatch, is_confirmed, code, command, node, group
):
    async def repaired(_operator: RaftAdmin, _node: str) -> str:
        return B

    monkeypatch.setattr(RaftAdmin, "repair", repaired)
    monkeypatch.setattr(typer, "confirm", lambda *_text, **_options: is_confirmed)
    client.answers = [Survived(9, 0)]

    assert call(command, C, node=node)[0] == code
    assert (call(command, C, yes=True, node=node)[0], client.candidates[1]) == (0, group)
