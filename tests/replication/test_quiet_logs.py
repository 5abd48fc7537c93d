"""Repeated elections and the ordinary events of a copy do not flood the log."""

from __future__ import annotations

import pytest

from zactor import Actor, method
from zactor.replication.consensus.election_log import LOUD_ATTEMPTS, ElectionLog
from zactor.replication.consensus.routine_log import RoutineLog
from zactor.sim.virtual import Virtual


class Candidate(Actor):
    def on_start(self) -> None:
        self.elections = ElectionLog(self)

    @method
    def note(self, events: list[str], leader: str = "") -> None:
        for event in events:
            self.elections.note(event, {"leader": leader})

    @method
    def vote(self, to: str, terms: list[int]) -> None:
        for term in terms:
            self.elections.note("vote_granted", {"to": to, "term": term})


@pytest.mark.parametrize("begins", ["became_pre_candidate", "became_scout"])
@pytest.mark.parametrize(("ends", "leader"), [("became_leader", ""), ("became_follower", "b")])
def test_attempts_and_votes_are_logged_ever_more_rarely_until_there_is_a_leader(virtual, begins, ends, leader):
    virtual.add("peer", Candidate)
    virtual.run(0)
    virtual.kernel("peer").log_debug = False
    attempt = [begins, "became_candidate", "preempted", "became_follower"]

    virtual.ask("peer", Candidate.note(attempt * (2 * LOUD_ATTEMPTS + 1)))
    virtual.ask("peer", Candidate.note(["slots_recovered", "preempted"], "b"))
    virtual.ask("peer", Candidate.vote("b~0a", [1, 1, *range(2, LOUD_ATTEMPTS + 2)]))
    virtual.ask("peer", Candidate.note([ends], leader))
    virtual.ask("peer", Candidate.note([begins]))
    virtual.ask("peer", Candidate.vote("b", [99]))

    loud = [None] * LOUD_ATTEMPTS + [2 * LOUD_ATTEMPTS]
    assert [each.get("attempts") for each in virtual.logged(begins)] == [*loud, None]
    assert [each.get("attempts") for each in virtual.logged("preempted")] == loud
    assert [each.get("attempts") for each in virtual.logged("slots_recovered")] == [None]
    votes = [(each["to"], each["term"]) for each in virtual.logged("vote_granted")]
    assert votes == [("b", term) for term in (*range(1, LOUD_ATTEMPTS + 1), 99)]


def test_only_notable_events_of_a_copy_stay_at_the_level_info() -> None:
    world = Virtual()
    kernel = world.add("process")
    world.start()
    world.outside("process")
    world.run()
    log = RoutineLog(next(reversed(kernel.cells.values())))

    log.info("became_leader")
    log.info("copy_removed")

    assert [(level, event) for level, _, event, _ in world.logs[-2:]] == [
        ("debug", "became_leader"),
        ("info", "copy_removed"),
    ]
