"""Whom a member helps to lead after its start, and when its group was replaced. Pure."""

from __future__ import annotations

from typing import Any

import pytest

from zactor.replication.members.doubts import ElectionDoubt, doubt_of, successor
from zactor.replication.members.identity import PeerIdentity
from zactor.storage.length import EndDoubt

GENESIS = {"a": 1, "b": 2, "c": 3}
OTHER = {"a": 4, "b": 5, "c": 6}
EMPTY = PeerIdentity(9, {})


def member(index: int = 5, genesis: dict[str, int] = GENESIS, **fields: Any) -> PeerIdentity:
    return PeerIdentity(1, genesis, progress=(1, index), **fields)


def doubt(me: PeerIdentity, end: EndDoubt = EndDoubt.NONE, **heard: PeerIdentity | None) -> ElectionDoubt:
    """Return the doubt of `a` in a group whose voters are a, b and c."""
    return doubt_of("a", me, heard, GENESIS.keys(), lambda away: len(GENESIS.keys() - away) >= 2, end)


@pytest.mark.parametrize(
    ("me", "peer", "is_replaced"),
    [
        (member(), member(leads=True), False),
        (member(), member(lineage=(7,)), True),
        (member(lineage=(7,)), member(lineage=(7,)), False),
        (member(lineage=(8,)), member(lineage=(7,), leads=True), False),
        (member(), member(genesis={"a": 1, "d": 4}, leads=True), False),
        (member(), member(genesis=OTHER, leads=True), True),
        (member(), member(genesis=OTHER, lineage=(7,)), False),
        (member(leads=True), member(genesis=OTHER, leads=True), False),
        (member(), PeerIdentity(9, {}, (7,), leads=True), False),
    ],
)
def test_a_log_is_given_up_only_for_a_later_lineage_or_another_group_that_leads(
    me: PeerIdentity, peer: PeerIdentity, is_replaced: bool
) -> None:
    assert successor(me, {"b": None, "c": peer}) == (("c", peer) if is_replaced else None)


@pytest.mark.parametrize(
    ("heard", "favoured", "progress"),
    [
        ({"b": member(7), "c": member(6)}, "b", (1, 7)),
        ({"b": member(7), "c": member(7)}, "bc", (1, 7)),
        ({"b": member(7), "c": member(6, leads=True)}, "c", (1, 6)),
        ({"b": member(7, lineage=(3,)), "c": member(6)}, "c", (1, 6)),
        ({"b": None, "c": member(6), "learner": member(9, OTHER)}, "c", (1, 6)),
        ({"b": None, "c": EMPTY}, "", ()),
    ],
)
def test_a_member_favours_the_leader_or_else_the_most_advanced_peers_of_its_group(
    heard: dict[str, Any], favoured: str, progress: tuple[int, ...]
) -> None:
    assert doubt(member(), **heard) == ElectionDoubt(frozenset(favoured), progress)


def test_a_voter_of_another_group_stops_all_help() -> None:
    found = doubt(member(), b=member(9, OTHER), c=member(leads=True))

    assert (found.favoured, found.progress) == (frozenset(), None)
    assert "different groups" in found.because


@pytest.mark.parametrize(
    ("me", "end"),
    [(member(is_older=True), EndDoubt.NONE), (member(), EndDoubt.TORN), (member(), EndDoubt.LOST)],
    ids=["older", "torn", "lost"],
)
def test_a_member_that_may_lack_entries_waits_for_a_leader_or_all_voters(me: PeerIdentity, end: EndDoubt) -> None:
    waiting = doubt(me, end, b=None, c=member(7))

    assert (waiting.favoured, waiting.progress, "waits for b" in waiting.because) == (frozenset(), None, True)
    assert doubt(me, end, b=None, c=member(7, leads=True)).favoured == {"c"}
    assert doubt(me, end, b=member(6), c=member(7), learner=None).favoured == {"c"}


@pytest.mark.parametrize("unsure", [EMPTY, member(is_older=True), member(lineage=(3,))], ids=["empty", "older", "left"])
def test_an_older_folder_helps_only_when_the_sound_folders_are_a_quorum_or_have_a_leader(unsure: PeerIdentity) -> None:
    me = member(is_older=True)

    assert doubt(me, b=unsure, c=member(7)).progress is None
    led = doubt(me, b=unsure, c=member(7, leads=True))
    assert (led.favoured, led.progress, bool(led.because)) == ({"c"}, (1, 7), True)
