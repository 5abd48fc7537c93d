"""`why` puts a cause before its victims, and blames nobody without evidence."""

import pytest

from zactor.debug.diagnosis.causes import diagnose
from zactor.debug.diagnosis.facts import NodeNow, TopologyFacts
from zactor.debug.diagnosis.findings import leader_lines
from zactor.debug.diagnosis.screen import finding_lines
from zactor.kernel.formats.work import ActorWork, FailedAsk, MailShare, OpenHandlers

SECOND = 10**9


def waiting(target="", *, is_holding=True, **more):
    handler = OpenHandlers("work()", "1.1.1", 5 * SECOND, "a thread", target, ["app.py:1 in work"], is_holding)
    return ActorWork([handler], **more)


def found(**work):
    facts = TopologyFacts({name: name for name in work}, 1000 * SECOND, work=work)
    return [(each.sort, each.nodes, list(each.victims)) for each in diagnose(facts)]


def test_only_the_end_of_a_chain_is_blamed():
    assert found(a=waiting("b"), b=waiting("c"), c=waiting()) == [("hang", ["c"], ["b", "a"])]


def test_a_circle_is_one_deadlock():
    assert found(a=waiting("b"), b=waiting("c", waiting=1), c=waiting("b")) == [("deadlock", ["b", "c"], ["a"])]


@pytest.mark.parametrize(("age_s", "victims"), [(1, ["a"]), (60, [])])
def test_a_hang_explains_no_ask_that_failed_before_it(age_s, victims):
    asker = ActorWork(failed_asks=[FailedAsk("b", "work", "AskTimeout", age_s * SECOND)])
    assert found(a=asker, b=waiting()) == [("hang", ["b"], victims)]


def test_the_senders_of_a_hanging_actor_are_no_flood():
    assert found(a=waiting(waiting=500, senders=[MailShare("b", "work", 500)])) == [("hang", ["a"], [])]


def test_a_loop_in_the_background_is_no_trouble():
    assert found(a=waiting(is_holding=False)) == []


@pytest.mark.parametrize(("end_s", "is_named"), [(21, True), (15, False), (40, False)])
def test_only_a_pause_during_an_election_stands_beside_it(end_s, is_named):
    facts = TopologyFacts({})
    old = {"event": "became_leader", "node": "kv/0", "process": "kv/0", "hlc": SECOND}
    stall = {"event": "process_stood_still", "hlc": end_s * SECOND, "still_ms": 2500, "because": "paused"}
    facts.read([old, old | {"node": "kv/1", "hlc": 20 * SECOND}, old | stall])
    assert ("stood still for 2.5 s" in str(leader_lines(facts, "kv/2"))) == is_named


def test_many_troubles_fit_a_screen():
    facts = TopologyFacts({}, work={f"{'long' * 20}{number}": waiting() for number in range(50)})
    lines = finding_lines(diagnose(facts), 32, "zactor trace {}")
    assert len(lines) <= 32
    assert max(map(len, lines)) <= 100
    assert "more" in lines[-1]


def test_a_crash_stands_before_the_restarts_that_failed_after_it():
    facts = TopologyFacts({"a": "a"}, 30 * SECOND)
    facts.nodes["a"] = NodeNow("gone")
    event = {"node": "a", "process": "a", "level": "error", "because": "", "incarnation": 1}
    crash = event | {"event": "process_crashed", "hlc": 10 * SECOND, "signal": "SIGBUS", "running": "a thread"}
    facts.read([crash, event | {"event": "handler_failed", "hlc": 11 * SECOND, "where": "on_start", "error": "a: X"}])

    assert [each.sort for each in diagnose(facts)] == ["crash", "failure", "down"]
