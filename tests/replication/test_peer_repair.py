"""An operator's repair asks the right peers in the right order, and ends only when the peer counts again."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.raft.admin import RaftAdmin
from nodes.raft.members import Members
from nodes.raft.messages import RaftStatus, Status
from tests.replication.scripted import HELD, ScriptedCaller
from zactor.errors import AskTimeout, ConnectionLost, Refused, UserError
from zactor.message import Ref
from zactor.replication.clients import admin
from zactor.replication.clients.admin import AWAY_S, CHANGE_S, STATUS_S, is_silence
from zactor.replication.members.resizing import ResizeVerdict, Welcome
from zactor.replication.messages import RECOVER_S, GiveUpState, PrepareRepair, RepairPrepared, Unavailable

WHOLE = RaftStatus("", "follower", 1, "", 0, 0, 0, applied=5, digest=0, members=Members(()))
BEHIND = replace(WHOLE, applied=4)
DOWN = ConnectionLost("it is down", "not sent")
JOINING = Refused("it has no group")


class Repair:
    """The repair of `b`, while `c` leads. `status` is that of `b` once it has given up its log."""

    def __init__(self, status: object, words: str = "pass pass yes", *, is_voter: bool = True) -> None:
        self.status = status
        self.words = dict(zip("abc", words.split(), strict=True))
        self._is_voter = is_voter
        self.caller = ScriptedCaller()
        self.caller.rule = self._answer
        self.task = self.caller.start(RaftAdmin(self.caller, [Ref(name) for name in "abc"]).repair("b"))

    def _answer(self, ask):
        match ask.message:
            case Status() if ask.target == "b":
                return self.status if self.caller.sent(GiveUpState) else replace(WHOLE, machine_state="differs")
            case Status():
                return replace(WHOLE, role="leader") if ask.target == "c" else WHOLE
            case PrepareRepair():
                return RepairPrepared("c", 5, self._is_voter)
            case Welcome(coming=("b",)):
                return DOWN if self.words[ask.target] == "down" else ResizeVerdict(self.words[ask.target])
        return None


@pytest.fixture(autouse=True)
def _short_patience(monkeypatch):
    monkeypatch.setattr(admin, "JOIN_S", 1.0)
    monkeypatch.setattr(admin, "RECOVER_S", RECOVER_S / 200)


@pytest.mark.parametrize(
    ("words", "is_voter"), [("pass pass yes", True), ("down pass yes", True), ("pass pass wait", False)]
)
def test_the_leader_prepares_a_repair_before_the_peer_gives_up_its_state(words, is_voter):
    repair = Repair(WHOLE, words, is_voter=is_voter)

    assert repair.task.result() == "c"
    changes = [each for each in repair.caller.asked if not isinstance(each.message, Status | Welcome)]
    assert [(each.target, each.message, each.timeout_s) for each in changes] == [
        ("c", PrepareRepair(node="b"), 3.0),
        ("b", GiveUpState(), CHANGE_S),
    ]


@pytest.mark.parametrize(
    ("status", "words", "patience_s", "lack"),
    [
        (JOINING, "pass pass yes", 1.0, "has not joined again; it will do so by itself"),
        (DOWN, "pass pass yes", 3.0, "is not back: it is down"),
        (BEHIND, "pass pass yes", 3.0, "has not caught up"),
        (WHOLE, "pass pass wait", 3.0, "does not count in quorums yet"),
        (WHOLE, "pass pass pass", 3.0, "does not count in quorums yet"),
        (WHOLE, "wait pass yes", 3.0, "does not count in quorums yet"),
    ],
)
def test_a_repair_that_does_not_end_says_what_the_peer_lacks(status, words, patience_s, lack):
    repair = Repair(status, words)

    repair.caller.run(patience_s - 0.5)
    assert not repair.task.done()
    repair.caller.run(0.5)

    with pytest.raises(Unavailable, match=f"^the repair is not finished: b has discarded its log, and {lack}"):
        repair.task.result()


def test_a_peer_that_starts_again_while_it_catches_up_has_the_whole_time_to_join():
    repair = Repair(BEHIND)
    repair.caller.run(2.0)

    repair.status = JOINING
    repair.caller.run(0.5)
    repair.status = WHOLE
    repair.caller.run(0.5)

    assert repair.task.result() == "c"


def test_a_repair_ends_at_once_if_the_machine_halts_again():
    repair = Repair(replace(WHOLE, machine_state="halted", trouble="it has halted at entry 4"))

    with pytest.raises(Refused, match=r"^b: it has halted at entry 4$"):
        repair.task.result()


@pytest.mark.parametrize(
    ("node", "answer", "error", "text"),
    [
        ("kv/1", WHOLE, Refused, "kv/1 needs no repair"),
        ("kv/1", JOINING, Refused, "^it has no group"),
        ("kv/1", HELD, Unavailable, "kv/1 does not answer, so nothing was done.*Cause: no answer"),
        ("kv1", WHOLE, UserError, r"there is no member 'kv1'. Did you mean 'kv/1'\? The members are kv/0, kv/1"),
    ],
)
def test_a_repair_changes_nothing_at_a_peer_that_is_sound_silent_or_unknown(node, answer, error, text):
    caller = ScriptedCaller()
    caller.rule = lambda _ask: answer

    with pytest.raises(error, match=text):
        caller.finish(RaftAdmin(caller, [Ref("kv/0"), Ref("kv/1")]).repair(node))

    assert caller.asked == caller.sent(Status)
    assert caller.now_ns() == (AWAY_S * 1e9 if answer is HELD else 0)


def test_all_peers_are_asked_at_once_and_without_a_leader_a_change_asks_the_first():
    caller = ScriptedCaller()
    operator = RaftAdmin(caller, [Ref(name) for name in "abc"])
    caller.answer(HELD, HELD, WHOLE, "b")

    caller.finish(operator.find_leader())

    assert (caller.finish(operator.transfer()), caller.asked[-1].target, caller.now_ns()) == ("b", "a", STATUS_S * 1e9)


def test_only_an_ask_that_may_have_arrived_and_has_no_answer_is_silence():
    answers = [AskTimeout(), ConnectionLost("it was cut"), DOWN, JOINING, WHOLE]

    assert [is_silence(each) for each in answers] == [True, True, False, False, False]
