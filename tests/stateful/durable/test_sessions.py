"""Sessions and idempotency keys at both ends: an ask runs once, and its error says if it may have run. Pure."""

from __future__ import annotations

from random import Random
from unittest.mock import Mock

import pytest

from zactor import ActorFailed, Forbidden, Overloaded, Refused, Unhandled
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, OutcomeUnknown
from zactor.kernel.addresses import REPEATED, SENT, OutOfOrder
from zactor.kernel.asking.numbered import Numbering
from zactor.kernel.formats.wire import AGAIN, FIRST
from zactor.stateful.durable import client_sessions, idempotent_answers, ordered_sessions
from zactor.stateful.durable.client_sessions import ClientSessions, answer_size
from zactor.stateful.durable.entries import Entries, apply
from zactor.stateful.durable.idempotency import AnswerErased, IdempotencyKey, session_name
from zactor.stateful.durable.idempotent_answers import LIFETIME_NS, IdempotentAnswers
from zactor.stateful.durable.messages import AdoptState
from zactor.stateful.durable.ordered_sessions import OrderedSessions
from zactor.stateful.durable.receiving import DurableRequest, Receiving
from zactor.stateful.durable.session import NumberedAsk, NumberedAsks

A, B, C = (f"${number:027x}" for number in (1, 2, 3))
ANSWER = ("", b"private")
SECOND_NS = 10**9


def restarted(entries: Entries, disk: dict[str, object]) -> Entries:
    """Write the record of some entries, and return the entries that the next start reads."""
    apply(disk, entries.record())
    return Entries(dict(disk))


@pytest.mark.parametrize("seed", range(4))
def test_a_client_gets_each_answer_again_until_it_has_confirmed_it_and_nothing_runs_twice(seed: int) -> None:
    rng = Random(seed)
    entries, disk = Entries({}), {}
    sessions = ClientSessions(entries)
    done: set[int] = set()
    confirmed = 1

    for _ in range(300):
        lowest = max(1, confirmed + rng.choice((-2, 0, 0, 0, 0, 0, 1, 2, 20)))  # some attempts are late
        number = lowest + rng.randrange(5)
        confirmed = max(confirmed, lowest)

        verdict = sessions.asked(A, number, lowest, is_first=rng.random() < 0.5)

        assert verdict == ("unknown" if number < confirmed else "done" if number in done else "new")
        if verdict == "new":
            done.add(number)
            sessions.answered(A, number, ("", b"%d" % number))
        kept = sorted(each for each in done if each >= confirmed)
        assert [sessions.answer(A, each) for each in kept] == [("", b"%d" % each) for each in kept]
        assert len(entries.values) == 1 + len(kept)
        if rng.random() < 0.2:
            entries = restarted(entries, disk)
            sessions = ClientSessions(entries)


ROOM_FOR_TWO = [("SESSIONS_MAX", 2), ("ANSWERS_SIZE_MAX", 2 * answer_size(ANSWER))]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("bound", ROOM_FOR_TWO, ids=str)
def test_the_client_that_was_silent_for_longest_loses_its_session(monkeypatch, bound, restarts: bool) -> None:
    monkeypatch.setattr(client_sessions, *bound)
    entries, disk = Entries({}), {}
    sessions = ClientSessions(entries)

    for name, number in ((A, 1), (B, 1), (A, 2), (A, 3), (C, 1)):
        assert sessions.asked(name, number, number, is_first=True) == "new"
        sessions.answered(name, number, ANSWER)
        if restarts:
            entries = restarted(entries, disk)
            sessions = ClientSessions(entries)

    again = [sessions.asked(name, number, number, is_first=False) for name, number in ((A, 3), (B, 1), (C, 1))]
    assert again == ["done", "unknown", "done"]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("bound", ROOM_FOR_TWO, ids=str)
def test_the_router_that_was_silent_for_longest_loses_its_session(monkeypatch, bound, restarts: bool) -> None:
    monkeypatch.setattr(ordered_sessions, *bound)
    entries, disk = Entries({}), {}
    sessions = OrderedSessions(entries)

    for name, number in ((B, 1), (A, 1), (B, 2), (A, 2), (B, 3), (C, 1)):
        sessions.take(name, number, number, ANSWER)
        if restarts:
            sessions.write()
            entries = restarted(entries, disk)
            sessions = OrderedSessions(entries)
    sessions.write()

    for each in (sessions, OrderedSessions(restarted(entries, disk))):
        assert [each.judge(name, 1, 0) for name in (A, B, C)] == ["dropped", "done", "done"]
    assert [name for name in disk if A in name] == []


@pytest.mark.parametrize("name", ["$8" + "0" * 26, "$1", A + "0", "~"])
def test_a_session_whose_id_could_outrank_all_later_ones_is_refused(name: str) -> None:
    assert OrderedSessions(Entries({})).judge(name, 1, 0) == "dropped"


@pytest.mark.parametrize("seed", range(4))
def test_a_new_leader_has_each_answer_for_which_a_router_waits(seed: int) -> None:
    rng = Random(seed)
    entries, disk = Entries({}), {}
    sessions = OrderedSessions(entries)
    answers = {}
    lowest = 1

    for number in range(1, 150):
        lowest = rng.choice((lowest, lowest, rng.randint(lowest, number)))
        answers[number] = rng.choice((None, ("", b"%d" % number)))
        sessions.take(A, number, lowest, answers[number])
        if rng.random() < 0.4:
            sessions.write()
            read = restarted(entries, disk)
            leader = OrderedSessions(read)
            waited_for = range(lowest, number + 1)
            assert [leader.answer(A, each) for each in waited_for] == [answers[each] for each in waited_for]
            assert [leader.judge(A, number, 0), leader.judge(A, number + 1, number)] == ["done", "new"]
            assert len(disk) <= 1 + len(waited_for)
            if rng.random() < 0.5:
                entries = read
                sessions = leader


def test_a_sweep_erases_answers_up_to_its_number_also_forgotten_ones_and_no_later_one() -> None:
    entries = Entries({})
    sessions = OrderedSessions(entries)
    later = ("", b"later")
    for number, answer in enumerate((ANSWER, ANSWER, later), 1):
        sessions.take(A, number, 1, answer)
    sessions.write()
    sessions.take(A, 4, 2, None)
    sessions.take(B, 1, 1, later)

    sessions.erase_answers({A: 2})
    sessions.write()

    disk: dict[str, object] = {}
    for each in (sessions, OrderedSessions(restarted(entries, disk))):
        assert (each.answer(A, 2)[0], each.answer(A, 3), each.answer(B, 1)) == (OutcomeUnknown.wire, later, later)
    assert "private" not in repr(disk)


def lost(*, sent: bool) -> ConnectionLost:
    error = ConnectionLost("lost")
    error.sent = sent
    return error


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ([lost(sent=False), lost(sent=False)], ConnectionLost),
        ([lost(sent=False), Overloaded("full")], Overloaded),
        ([lost(sent=True)], OutcomeUnknown),
        ([AskTimeout("late")], OutcomeUnknown),
        ([ActorStopped("gone")], OutcomeUnknown),
        ([lost(sent=True), lost(sent=False)], OutcomeUnknown),
        ([lost(sent=True), Overloaded("full")], OutcomeUnknown),
        ([lost(sent=True), Unhandled("other code")], OutcomeUnknown),
        ([lost(sent=True), Forbidden("revoked")], OutcomeUnknown),
        ([lost(sent=True), Refused("no")], Refused),
        ([lost(sent=True), ActorFailed("its handler", "a traceback")], ActorFailed),
    ],
    ids=repr,
)
def test_the_error_at_the_deadline_says_whether_any_attempt_may_have_taken_effect(errors, expected) -> None:
    call = NumberedAsk(NumberedAsks("a", 0, 0), SECOND_NS)
    *earlier, last = errors

    assert all(isinstance(call.failed(each, 0), int) for each in earlier)
    assert type(call.failed(last, SECOND_NS)) is expected


def test_a_client_confirms_no_answer_for_which_it_waits_and_marks_each_repetition() -> None:
    calls = NumberedAsks("a", 0, 0)
    first, second, third, fourth = (NumberedAsk(calls, SECOND_NS) for _ in range(4))
    seen = []

    for ended in (second, first, third):
        ended.end()
        seen.append(fourth.numbers())
        fourth.failed(lost(sent=False), 0)

    assert seen == [((calls.name, 4), each) for each in ((FIRST, 1), (AGAIN, 3), (AGAIN, 4))]


def test_equal_idempotency_keys_of_other_owners_and_scopes_are_other_keys() -> None:
    keys = ["k", "l", IdempotencyKey("k", "app")]

    assert len({session_name(key, "Pay", owner) for key in keys for owner in ("", "ada", "bob")}) == 9


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("hides_name", [None, False, True], ids=["kept", "erased", "hidden"])
def test_an_idempotency_key_holds_its_room_and_its_answer_until_it_expires(monkeypatch, hides_name, restarts) -> None:
    monkeypatch.setattr(idempotent_answers, "KEYS_MAX", 2)
    entries = Entries({})
    answers = IdempotentAnswers(entries)
    answers.add("00 young bob", 5, "hash", "", ANSWER)
    answers.add("00 old ada", 0, "hash", "", ANSWER)  # the clock was set back
    if hides_name is not None:
        answers.erase("00 old ada", hides_name=hides_name)
    if restarts:
        entries = restarted(entries, {})
        answers = IdempotentAnswers(entries)

    kind, *_ = answers.find("00 old ada", LIFETIME_NS - 1).answer
    assert kind == ("" if hides_name is None else AnswerErased.wire)
    assert answers.names_of("ada") == ([] if hides_name else ["00 old ada"])
    assert answers.objection(LIFETIME_NS - 1)

    assert (answers.find("00 old ada", LIFETIME_NS), answers.expiry_of("00 old ada")) == (None, 0)
    assert (answers.objection(LIFETIME_NS), answers.entities(), len(entries.values)) == ("", ["bob"], 1)
    assert answers.find("00 young bob", LIFETIME_NS).answer == ANSWER


def test_an_entity_that_gets_an_idempotency_key_after_an_erasure_is_found_by_the_next_one() -> None:
    answers = IdempotentAnswers(Entries({}))
    assert answers.names_of("ada lovelace") == []

    answers.add("00 key ada lovelace", 0, "hash", "", ANSWER)

    assert answers.names_of("ada lovelace") == ["00 key ada lovelace"]


def test_a_shell_counts_each_repeated_call_and_says_why_it_has_no_answer() -> None:
    shell = Mock(entries=Entries({}), **{"store.serve.return_value": None})
    receiving = Receiving(shell)
    calls = [  # the id and the size of its mail, its sort and its number; the events and the error
        (1, 1, SENT, 1, [], None),
        (2, 1, SENT, 1, ["told_again"], None),
        (3, 1, REPEATED, 2, [], None),
        (4, 1, REPEATED, 2, ["answered_again"], None),
        (5, 0, REPEATED, 2, ["answered_again"], None),
        (6, 1, REPEATED, 2, ["bundle_repeated", "answered_again"], None),
        (7, 1, REPEATED, 3, ["bundle_split"], None),
        (8, 1, REPEATED, 2, ["answered_again"], OutcomeUnknown),
        (9, 1, REPEATED, 9, [], OutOfOrder),
    ]
    for mail_id, size, sort, number, events, error in calls:
        shell.store.note = (noted := []).append
        numbering = Numbering(sort, A, number, number, "@router", "place", number - 1)
        receiving.handle(DurableRequest(Mock(id=mail_id, size=size), AdoptState(), None, numbering))
        *_, failure = shell.hold.call_args.args
        assert (noted, failure and type(failure), shell.must_write is True) == (events, error, sort == REPEATED)
