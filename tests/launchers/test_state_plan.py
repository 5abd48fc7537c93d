"""The plan of `up` for a state that moves, is lost or is older, by what the surveys of two hosts say. Pure."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.launchers.state.memory import Consent, Record, StateMemory, StatePlace
from zactor.launchers.state.plan import StatePlan, StateRefused, Wish, founders_of, plan_state
from zactor.topology.model import Host, Instance, NodeSpec, Process, Topology

HOSTS = {"a": Host("127.0.0.1"), "b": Host("127.0.0.2")}
A, B = (StatePlace(*each) for each in HOSTS.items())
STAMP = 5
AWAY = "the host is away"


def survey(stamp: int = 0, *names: str, **more: Any) -> StateSurvey:
    """Return what a host has: with a stamp, the state of `docs` or of the `names`."""
    stamps = dict.fromkeys(names or ["docs"], stamp) if stamp else {}
    return StateSurvey("/state", plain={name: FoundState(name, order=stamp) for name in stamps}, stamps=stamps, **more)


def plan(host: str, at_a: Any, at_b: Any = None, *, peers: int = 0, **wish: Any) -> StatePlan:
    """Plan for `docs`, or for so many replicas of it that repair each other. They were on host a."""
    node = NodeSpec("docs", "hello.greeter", peers or None, {}, {}, None, asked=bool(peers), repairs=bool(peers))
    instances = tuple(Instance(name, "docs", node.kind, "/t", {}, {}, None) for name in node.instances())
    wanted = Topology("t", "t.yaml", "/t", {"docs": node}, (Process("p", 1, "tcp", instances, host),), (), hosts=HOSTS)
    records = {name: Record(A, name, "") for name in node.instances()}
    memory = StateMemory(records=records, stamps={each.key: STAMP for each in records.values()})
    consent = Consent(discard=wish.pop("discard", ()), adopt=wish.pop("adopt", ()))
    return plan_state(memory, wanted, Wish(consent, "up", **wish), lambda place: at_a if place == A else at_b)


@pytest.mark.parametrize(
    ("at_a", "at_b", "refusal"),
    [
        (survey(STAMP, runs=True), survey(), "t still runs on host a"),
        (survey(STAMP, cluster="ours"), survey(cluster="theirs"), "holds the state of another topology"),
        (survey(STAMP), AWAY, "cannot be moved there"),
        (AWAY, survey(), "is out of reach"),
        (AWAY, survey(STAMP - 1), "is out of reach"),
        (survey(), survey(), "--discard-state docs"),
        (survey(STAMP - 1), survey(), "--adopt-state docs"),
    ],
    ids=["in use", "foreign target", "no target", "no source", "no source, older target", "lost", "older"],
)
def test_a_state_moves_only_if_it_is_whole_at_rest_and_welcome(at_a: Any, at_b: Any, refusal: str) -> None:
    with pytest.raises(StateRefused, match=refusal):
        plan("b", at_a, at_b)


@pytest.mark.parametrize(
    ("at_a", "at_b", "is_copied"),
    [
        (survey(STAMP), survey(), True),
        (survey(STAMP), survey(STAMP - 1), True),
        (survey(STAMP + 1), survey(STAMP), True),
        (survey(STAMP), survey(STAMP + 1), False),
        (survey(STAMP, identity="one"), survey(STAMP, identity="one"), False),
        (AWAY, survey(STAMP), False),
    ],
    ids=["empty target", "outdated target", "newer source", "newer target", "one folder", "moved by hand"],
)
def test_of_two_states_the_newer_one_goes_on(at_a: Any, at_b: Any, is_copied: bool) -> None:
    found = plan("b", at_a, at_b)

    assert (found.moves, found.relocations) == (({"docs": B}, {}) if is_copied else ({}, {"docs": B}))


def test_a_change_of_a_running_topology_stops_a_node_while_its_state_moves() -> None:
    found = plan("b", survey(STAMP, runs=True), survey(), starting=["docs"])

    assert (found.moves, list(found.stops(StateMemory()))) == ({"docs": B}, ["docs"])


def test_only_an_older_state_can_be_adopted_and_a_discard_reaches_both_places() -> None:
    assert plan("a", survey(STAMP)) == StatePlan()
    assert plan("a", survey(STAMP - 1), adopt=("docs",)).adopts == ["docs"]
    assert plan("b", survey(), survey(STAMP), discard=("docs",)).discards == {"docs": (A, B)}
    for at_a, adopt in ((survey(STAMP - 1), ()), (survey(), ()), (survey(), ("docs",))):
        with pytest.raises(StateRefused):
            plan("a", at_a, adopt=adopt)


def test_peers_repair_themselves_only_while_one_of_them_has_its_state() -> None:
    assert not any("not a majority" in note for note in plan("a", survey(STAMP, "docs/0", "docs/1"), peers=3).notes)
    assert any("not a majority" in note for note in plan("a", survey(STAMP, "docs/0"), peers=3).notes)
    for at_a in (survey(), survey(STAMP - 1, "docs/0", "docs/1", "docs/2")):
        with pytest.raises(StateRefused):
            plan("a", at_a, peers=3)


@pytest.mark.parametrize(
    ("remembered", "away", "founders"),
    [
        ((), [B.key], [["kv/0"]]),
        (("other/0",), [B.key], [["kv/0"]]),
        (("kv/7",), [B.key], []),
        (("former/0",), [B.key], []),
        ((), [], []),
        ((), [A.key, B.key], []),
    ],
)
def test_a_group_begins_without_a_host_only_if_no_peer_has_ever_had_a_state(
    remembered: tuple[str, ...], away: list[str], founders: list[list[str]]
) -> None:
    node = NodeSpec("kv", "raft.peer", 2, {}, {}, None, was="former", asked=True, repairs=True)
    processes = tuple(
        Process(name, 1, "tcp", (Instance(name, "kv", node.kind, "/t", {}, {}, None),), host)
        for name, host in zip(node.instances(), HOSTS, strict=True)
    )
    wanted = Topology("t", "t.yaml", "/t", {"kv": node}, processes, (), hosts=HOSTS)

    assert [list(each) for each in founders_of(wanted, remembered, away)] == founders


@pytest.mark.parametrize(
    ("stored", "is_refused"), [("", False), ("__main__:Store", False), ("__main__:Other", True), ("shop:Store", True)]
)
def test_a_state_of_another_kind_is_refused_but_not_that_of_the_same_class_in_a_script(stored, is_refused) -> None:
    node = NodeSpec("docs", "kiosk:Store", None, {}, {}, None)
    process = Process("p", 1, "tcp", (Instance("docs", "docs", node.kind, "/t", {}, {}, None),), "a")
    wanted = Topology("t", "t.yaml", "/t", {"docs": node}, (process,), (), hosts=HOSTS)
    memory = StateMemory(records={"docs": Record(A, "docs", stored)})

    with pytest.raises(StateRefused, match="belongs to the kind") if is_refused else contextlib.nullcontext():
        plan_state(memory, wanted, Wish(Consent(), "up"), lambda _place: survey(STAMP))
