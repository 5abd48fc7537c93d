"""What a process concludes from the reports of all: who leads, who counts, and what it answers to `up`. Pure."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.entities import troubles, verdicts
from nodes.entities.census import EMPTYING_NS, Census
from nodes.entities.intake import CHUNK_NS, SnapshotIntake
from nodes.entities.reports import number_of
from nodes.entities.verdicts import REFUSAL_NS, RefusalPatience
from tests.nodes.entities.censuses import REPAIR_NS, VOTERS, A, B, C, D, census_with, copy, leading, led, report
from zactor.replication.members.resizing import ResizeVerdict


@pytest.mark.parametrize(
    ("start", "serial", "is_taken"), [(1, 4, False), (1, 5, False), (1, 6, True), (2, 1, True), (2, 5, True)]
)
def test_only_a_later_report_or_one_of_another_start_is_taken(start: int, serial: int, is_taken: bool) -> None:
    census = census_with(None, report(1, serial=5))

    census.hear(report(1, copy(B), start=start, serial=serial))

    assert (1 in census.copies_of(0)) == is_taken


def test_a_process_counts_neither_while_it_is_down_nor_as_a_stranger_nor_outside_the_topology() -> None:
    census = led(down=(1,))

    census.hear(report(1, copy(B), serial=2))
    census.on_stranger(2, "its folder is of another node", 0)
    census.hear(report(3, copy(D)))

    assert (list(census.copies_of(0)), census.has_majority(0)) == ([0], False)


@pytest.mark.parametrize(
    ("other", "leader"),
    [
        (copy(B, leader=leading(term=1)), A),
        (copy(B, leader=leading(term=3)), B),
        (copy(B, leader=leading(term=1), lineage=(7,)), B),
        (copy(B, lineage=(7,)), None),
        (report(1, copy(B, leader=leading(term=3)), genesis=2), A),
    ],
)
def test_the_leader_has_the_highest_term_in_the_latest_lineage(other: Any, leader: str | None) -> None:
    found = census_with(copy(A, leader=leading(term=2)), other).leader_of(0)

    assert (found and found.copy.identity) == leader


@pytest.mark.parametrize(
    ("fields", "voters"),
    [
        ({"progress": (1, 4)}, VOTERS),
        ({"progress": (2, 1)}, (B,)),
        ({"progress": (1, 1), "lineage": (7,)}, (B,)),
        ({"progress": (2, 1), "voters": ()}, VOTERS),
    ],
)
def test_without_a_leader_the_most_advanced_copy_names_the_voters_even_if_it_is_down(
    fields: dict[str, Any], voters: tuple[str, ...]
) -> None:
    census = census_with(copy(A), copy(B, **{"voters": (B,)} | fields), down=(1,))

    assert census.voters_of(0) == voters


@pytest.mark.parametrize("has_leader", [False, True])
@pytest.mark.parametrize(
    ("other", "state", "counts"),
    [
        (copy(B), "", "always"),
        (copy(B, flaw="damaged"), "", "always"),
        (copy(B, loss="journal.1 has lost entries"), "", "under a leader"),
        (copy(B, flaw="older", takes_part=False), "older", "never"),
        (copy("1~ff"), "lost", "never"),
        (copy(B, takes_part=False), "lost", "never"),
        (None, "lost", "never"),
        (report(1, copy(B), genesis=2), "lost", "never"),
    ],
)
def test_a_majority_needs_the_very_copies_that_vote(other: Any, state: str, counts: str, has_leader: bool) -> None:
    census = census_with(copy(A, leader=leading() if has_leader else None), other, copy(C), down=(2,))

    assert (census.state_of(0, B), census.state_of(0, C)) == (state, "down")
    assert census.has_majority(0) == (counts == "always" or (has_leader and counts == "under a leader"))
    assert not census.has_majority(0, lacking=[1])


def test_half_of_the_voters_are_no_majority() -> None:
    assert not census_with(copy(A, voters=(A, B)), None).has_majority(0)


def test_a_process_is_given_up_after_repair_after_or_when_another_has_given_it_up() -> None:
    census = led(None, down=(1,))
    census.on_down(1, 5)

    assert (census.give_up(REPAIR_NS - 1), census.give_up(REPAIR_NS)) == ((), (1,))
    assert (census.next_repair_ns(EMPTYING_NS), census.next_repair_ns(REPAIR_NS)) == (REPAIR_NS, None)
    census.hear(report(0, serial=2, given_up=(1,)))
    assert census.give_up(7) == ()
    census.hear(report(2, serial=2, given_up=(1, 3)))
    assert census.give_up(7) == (1,)


@pytest.mark.parametrize(("leaving", "patience_ns"), [(set(), REPAIR_NS), ({4}, EMPTYING_NS)])
def test_the_copies_of_a_silent_process_move_after_their_patience(leaving: set[int], patience_ns: int) -> None:
    census = led(None, None)
    silent = census.wanted[0][0]
    census.me = min({0, 1} - {silent})
    census.on_down(silent, 0)
    census.leaving = leaving

    census.lay_out(patience_ns - 1)
    assert silent in census.wanted[0][1:]
    census.lay_out(patience_ns)
    assert silent not in census.wanted[0]


def test_the_higher_number_of_copies_holds_and_a_process_that_goes_or_steps_aside_does_not_lead() -> None:
    census = census_with(report(0, copies=1, is_aside=True), report(1, is_leaving=True), report(2, copies=1))
    assert census.wanted == ((2, 0),)

    census = census_with(report(0, drained=(2, 9)), None, None)
    assert (census.going, sorted(census.wanted[0])) == ({2}, [0, 1])
    assert census_with(report(0, is_leaving=True)).wanted == ((0,),)  # the copies have no other place


@pytest.mark.parametrize(
    ("census", "going", "coming", "word"),
    [
        (led(None), {2}, set(), "yes"),
        (led(), {0, 1, 2}, set(), "no"),
        (led(), {0, 1, 2}, {3}, "yes"),
        (led(by=""), {2}, set(), "wait"),
        (led(down=(1, 2)), {2}, set(), "wait"),
        (led(down=(2,)), {2}, set(), "yes"),
        (led(None, down=(1,)), {2}, set(), "wait"),
        (led(None, None, down=(1,)), {2}, set(), "yes"),
        (census_with(report(0, copy(A, leader=leading()), is_open=False), copy(B), copy(C)), {2}, set(), "wait"),
    ],
)
def test_processes_may_go_when_all_shards_serve_and_their_copies_have_a_place(
    census: Census, going: set[int], coming: set[int], word: str
) -> None:
    verdict = verdicts.may_go(census, going, coming)
    assert (verdict.word, "is left with" in verdict.text) == (word, word == "yes" and len(census.names) == 3)


@pytest.mark.parametrize(
    ("census", "word"),
    [
        (led(None), "yes"),
        (led(None, by=""), "wait"),
        (led(None, members=(*VOTERS, D)), "wait"),
        (led(None, wanted=(0, 1, 3)), "wait"),
        (led(copy(D)), "wait"),
    ],
    ids=["gone", "no leader", "a member", "wanted", "files"],
)
def test_a_process_is_let_go_when_nothing_of_a_shard_is_left_there(census: Census, word: str) -> None:
    assert verdicts.let_go(census, {3}).word == word


@pytest.mark.parametrize(
    ("census", "word"),
    [
        (led(), "yes"),
        (led(is_settled=False), "wait"),
        (led(behind=(C,)), "wait"),
        (led(wanted=(0, 1)), "wait"),
        (led(down=(2,)), "wait"),
        (led(down=(1,)), "yes"),
        (led(down=(1,), behind=(C,)), "wait"),
        (census_with(copy(A, leader=leading()), copy(B), report(2, copy(C), is_leaving=True)), "wait"),
    ],
)
def test_a_process_is_welcome_when_its_copies_vote_and_have_caught_up(census: Census, word: str) -> None:
    assert verdicts.welcome(census, {2}).word == word


@pytest.mark.parametrize(
    ("census", "word"),
    [
        (led(by=B), "yes"),
        (led(by=A), "wait"),
        (led(by=""), "wait"),
        (led(by=B, behind=(C,)), "wait"),
        (led(by=B, down=(2,)), "no"),
        (led(by=B, behind=(A, C)), "yes"),
        (led(by=A, down=(1, 2)), "yes"),
        (census_with(copy(A), copy(B, voters=(A, B), leader=leading())), "wait"),
    ],
    ids=["follows", "leads", "no leader", "one lags", "one is down", "lags itself", "stopped already", "half"],
)
def test_a_process_steps_aside_only_if_the_others_go_on_at_once(census: Census, word: str) -> None:
    assert verdicts.step_aside(census).word == word


@pytest.mark.parametrize(("disk", "is_stuck"), [("", False), ("slow", False), ("stalled", True), ("full", True)])
def test_a_shard_cannot_write_when_the_disks_of_a_majority_cannot(disk: str, is_stuck: bool) -> None:
    census = census_with(copy(A), copy(B, disk="full"), copy(C, disk=disk))

    assert bool(troubles.disk_trouble(census, 0)) == is_stuck


def test_a_command_is_refused_only_for_an_obstacle_that_it_has_met_all_the_time() -> None:
    patience = RefusalPatience()

    def answer(word: Any, asker: str, now_ns: int) -> str:
        return patience.answer(ResizeVerdict(word), "no", asker, now_ns).word

    assert [answer("no", asker, 0) for asker in ("steady", "away", "relieved")] == ["wait"] * 3
    assert (answer("yes", "relieved", 1), answer("no", "steady", REFUSAL_NS - 1)) == ("yes", "wait")
    assert [answer("no", asker, REFUSAL_NS) for asker in ("steady", "away", "relieved")] == ["no", "wait", "wait"]


def test_a_shard_receives_its_snapshot_alone_until_the_end_or_a_silence() -> None:
    intake = SnapshotIntake()
    assert intake.take_turn(0, 0)
    assert intake.take_turn(0, 5)

    intake.note_chunk(0, 1, is_done=False)
    intake.note_chunk(1, 1, is_done=True)
    assert not intake.take_turn(1, CHUNK_NS + 4)
    assert intake.take_turn(1, CHUNK_NS + 5)
    intake.note_chunk(1, 1, is_done=True)
    assert intake.take_turn(0, CHUNK_NS + 5)


def test_a_layout_waits_for_the_zone_of_each_process_that_is_not_given_up() -> None:
    census = Census("carts", 0, 1, REPAIR_NS)
    census.set_instances(["carts/0", "carts/1", "carts/3"], 0)
    census.hear(report(0, copies=2, zones={0: "a", 2: "removed", 3: "an old one"}))
    census.hear(report(3, copies=2, wanted=((0, 3),), zones={0: "an old one", 3: "b"}))

    census.lay_out(REPAIR_NS - 1)
    assert (census.zones, census.wanted) == ({0: "a", 3: "b"}, None)
    assert (census.agrees(1, 0), census.agrees(3, 0)) == (False, False)
    census.lay_out(REPAIR_NS)
    assert census.wanted == ((0, 3),)


def with_copies(*voters: str, by: str) -> Census:
    """Return a settled node of three processes with as many copies as these voters."""
    leader = leading(members=voters, wanted=tuple(map(number_of, voters)))
    held = {name: copy(name, voters=voters, leader=leader if name == by else None) for name in voters}
    return census_with(*[report(number_of(name), held.get(name), copies=len(voters)) for name in VOTERS])


@pytest.mark.parametrize(
    ("census", "word"),
    [
        (with_copies(A, by=A), "yes"),
        (with_copies(A, by=""), "yes"),
        (with_copies(A, B, by=A), "wait"),
        (with_copies(A, B, by=B), "yes"),
        (with_copies(B, C, by=""), "yes"),
    ],
)
def test_with_fewer_than_three_copies_only_a_handover_is_awaited_and_no_risk_is_named(
    census: Census, word: str
) -> None:
    assert verdicts.step_aside(census).word == word
    assert "quorum_at_risk" not in troubles.warnings_of(census, ())


def test_a_process_that_answers_again_with_its_old_report_counts_again() -> None:
    census = led(by=B, down=(1,))
    census.down.clear()
    assert census.leader_of(0) is None

    census.hear(census.reports[1])

    assert census.leader_of(0).copy.identity == B
