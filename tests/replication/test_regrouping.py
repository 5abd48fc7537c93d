"""Which nodes a leader counts as alive, and when it lets nodes go: on a real Raft core. And how verdicts combine."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from nodes.raft.members import Members
from nodes.raft.messages import Appended, HeartbeatReply, TimeoutNow
from nodes.raft.regrouping import RaftRegrouping
from tests.nodes.raft.alone import SETTINGS, Alone
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.replication.members.identity import PeerMemory
from zactor.replication.members.idle_settings import wrong_settings
from zactor.replication.members.membership import KeptOut
from zactor.replication.members.regrouping import LEAVING_NS, SILENT_TIMEOUTS
from zactor.replication.members.resizing import ResizeVerdict, decide

TIMEOUT_NS = SETTINGS.election_timeout_ns
STAMP = TopologyStamp(series=5, number=2)


class Leader:
    """The member p0 around its regrouping. The nodes `answering` have its first entry."""

    own_name = "p0"
    has_group = True
    is_proposer = True
    is_serving = True
    election_timeout = TIMEOUT_NS

    def __init__(self, count: int = 3, answering: tuple[str, ...] = ("p1", "p2")) -> None:
        self.alone = Alone(count=count)
        self.alone.leads()
        self.core = self.alone.core
        self.acknowledge(*answering)
        self.nodes = set(self.core.members.all)
        self.full_nodes: list[str] = []
        self.followed: list[tuple[str, ...]] = []
        self._member_parts = SimpleNamespace(
            roster=SimpleNamespace(nodes=self.nodes, eligible=self.nodes, refs=(), node_of=str, topology_stamp=STAMP),
            disk_space=self,
            identity_file=SimpleNamespace(known=PeerMemory(1, followed=self.core.members.all)),
        )
        self.regrouping = RaftRegrouping(self, min)

    def now_ns(self) -> int:
        return self.alone.now_ns

    def after(self, _seconds: float, message: Any) -> None:
        self.followed.append(message.nodes)

    def acknowledge(self, *names: str) -> None:
        self.alone.says()
        for name in names:
            self.alone.hears(name, Appended(term=1, index=self.core.log.last_index))

    def wait(self, time_ns: int, *answering: str) -> None:
        self.alone.now_ns += time_ns
        for name in answering:
            self.alone.hears(name, HeartbeatReply(term=1, round=1))


@pytest.mark.parametrize(
    ("silent_ns", "word"),
    [
        (TIMEOUT_NS - 1, "yes"),
        (TIMEOUT_NS, "wait"),
        (SILENT_TIMEOUTS * TIMEOUT_NS - 1, "wait"),
        (SILENT_TIMEOUTS * TIMEOUT_NS, "no"),
    ],
)
def test_a_voter_may_go_only_while_a_majority_of_the_rest_answers(silent_ns: int, word: str) -> None:
    leader = Leader()

    leader.wait(silent_ns, "p2")

    assert leader.regrouping.may_go(["p2"], []).word == word
    assert leader.regrouping.may_go(["p1"], []).word == "yes"
    assert leader.regrouping.may_go(["p2"], ["p1/1"]).word == "yes"
    assert leader.regrouping.may_go(["p2"], ["other/1"]).word == word


def test_a_node_is_not_alive_if_it_never_answered_or_has_ended_or_has_a_full_disk() -> None:
    leader = Leader(5, ("p1", "p2", "p3"))
    leader.regrouping.on_down("p2")
    leader.full_nodes.append("p3")

    assert (leader.regrouping.alive(), leader.regrouping.alive(2)) == ({"p0", "p1"}, {"p0", "p1", "p4"})
    leader.wait(1, "p2")
    assert leader.regrouping.alive() == {"p0", "p1", "p2"}
    assert leader.regrouping.may_go(list(leader.nodes), []).word == "no"


def test_a_node_is_let_go_when_its_removal_is_committed_and_not_added_again_meanwhile() -> None:
    leader = Leader()

    assert [leader.regrouping.let_go(["p2"]).word for _ in range(2)] == ["wait", "wait"]
    leader.acknowledge("p1")
    assert leader.regrouping.let_go(["p2"]).word == "yes"

    leader.wait(LEAVING_NS - 1, "p1")
    leader.regrouping.look()
    assert (leader.core.members, leader.regrouping.leaving) == (Members(("p0", "p1")), {"p2"})
    leader.wait(1, "p1")
    leader.regrouping.look()
    assert (leader.core.members, leader.regrouping.leaving) == (Members(("p0", "p1")), set())
    assert leader.core.log.kept_out == KeptOut(("p2",), 5, 2)


def test_a_leader_that_is_to_go_hands_over_and_does_not_remove_itself() -> None:
    leader = Leader()

    assert leader.regrouping.let_go(["p0"]).word == "wait"

    assert (leader.core.members.voters, leader.alone.says()) == (("p0", "p1", "p2"), [("p1", TimeoutNow(term=1))])


@pytest.mark.parametrize(("answering", "voters"), [(("p1",), ("p0", "p1")), ((), ("p0", "p1", "p2"))])
def test_a_node_that_left_the_topology_is_removed_only_if_a_live_majority_stays(
    answering: tuple[str, ...], voters: tuple[str, ...]
) -> None:
    leader = Leader()
    leader.wait(TIMEOUT_NS, *answering)
    leader.nodes.remove("p2")

    for _ in range(2):
        leader.regrouping.look()

    assert leader.core.members.voters == voters


def test_a_new_node_is_written_down_when_it_is_a_committed_learner_and_welcome_only_as_a_voter() -> None:
    leader = Leader()
    leader.nodes.add("p3")

    for _ in range(2):
        assert leader.regrouping.welcome(["p3"]).word == "wait"
    assert (leader.core.members.learners, leader.followed) == (("p3",), [])
    leader.acknowledge("p1", "p3")
    assert leader.regrouping.welcome(["p3"]).word == "wait"
    leader.regrouping.look()
    assert leader.followed == [("p0", "p1", "p2", "p3")]

    leader.core.change_members(("p0", "p1", "p2", "p3"), ())
    assert leader.regrouping.welcome(["p3"]).word == "wait"
    leader.acknowledge("p1", "p3")
    assert leader.regrouping.welcome(["p3"]).word == "yes"


def test_founders_must_be_more_than_half_of_the_nodes() -> None:
    regrouping = Leader(4).regrouping

    assert not regrouping.may_found(["p0", "p1", "other"])
    assert regrouping.may_found(["p0", "p1", "p2"])


@pytest.mark.parametrize(
    ("words", "word"),
    [
        ({"a/0": "yes", "a/1": "pass"}, "yes"),
        ({"a/0": "yes", "b/0": "pass"}, "pass"),
        ({"a/0": "yes", "a/1": "wait", "b/0": "pass"}, "wait"),
        ({"a/0": "yes", "a/1": "wait", "a/2": "no"}, "no"),
    ],
)
def test_a_change_needs_a_yes_of_each_node_and_no_objection(words: dict[str, Any], word: str) -> None:
    assert decide({name: ResizeVerdict(each) for name, each in words.items()}).word == word


def test_the_least_settings_are_taken_and_smaller_ones_are_named() -> None:
    least = {"heartbeat": 10**6, "election_timeout": 3 * 10**6, "snapshot_bytes": 1, "lease": 1}
    assert list(wrong_settings(least.get)) == []

    for name, value in least.items():
        assert [setting for setting, _ in wrong_settings((least | {name: value - 1}).get)] == [name]


def test_a_member_that_does_not_serve_passes_and_changes_nothing() -> None:
    member = Leader()
    member.is_serving = False
    trouble = "it was just elected"
    member.nodes.add("p3")
    regrouping = member.regrouping

    verdicts = [
        regrouping.may_go(["p2"], [], trouble),
        regrouping.let_go(["p2"], trouble),
        regrouping.welcome(["p3"], trouble),
    ]

    assert ([each.word for each in verdicts], member.core.log.last_index) == (["pass"] * 3, 1)
