"""Which messages count as lost, among those that are sent again and those that are published."""

from __future__ import annotations

import pytest

from zactor.kernel.addresses import ROUTED
from zactor.kernel.asking.cancelling import TAKEN_BACK
from zactor.kernel.asking.numbered import Numbering, direct_numbering, routed_numbering
from zactor.kernel.cell import RemoteAsk
from zactor.kernel.connections.progress import PATIENCE_NS, RATE_MIN, SECOND_NS, ReaderProgress
from zactor.kernel.delivery.ledger import reason_of
from zactor.kernel.formats.wire import AGAIN, FIRST, TOLD, Chain, IsDurable
from zactor.kernel.topics.missed import MissedCount, PublishedSoFar

AWAY = {"peer lost", "stopped", "unknown"}
PASSING = {*AWAY, "full", "expired"}
REASONS = {*PASSING, "unhandled", "undecodable", "forbidden", "cycle"}
SESSION = ("$session", 7)
PLACE = (":ada", 6)


def ask_after(chain: Chain) -> RemoteAsk:
    return RemoteAsk("front", 1, 0, (*chain, ("sender", 1)))


def harmless(wire: str, ask: RemoteAsk | None, *, repeated: bool = False) -> set[str]:
    counted = {reason: reason_of(reason, wire, ask, repeated=repeated) for reason in REASONS}
    assert all(counted[reason] in (reason, TAKEN_BACK) for reason in REASONS)
    return {reason for reason in REASONS if counted[reason] == TAKEN_BACK}


@pytest.mark.parametrize(
    ("chain", "reasons"),
    [
        ((), set()),
        ((("outer", 1), ("inner", 2)), set()),
        ((("outer", 1), ("middle", 2), ("inner", 3)), set()),
        ((SESSION, (FIRST, 5)), AWAY),
        ((SESSION, (AGAIN, 5)), AWAY),
        ((SESSION, (FIRST, 5), ("durable", 2)), set()),
        ((SESSION, (TOLD, 5)), PASSING),
        *(((SESSION, (sort, 5), PLACE), PASSING) for sort in (TOLD, *ROUTED)),
    ],
)
def test_an_ask_is_no_loss_only_for_the_reasons_after_which_it_comes_again(chain: Chain, reasons: set[str]) -> None:
    assert harmless("shop.Buy", ask_after(chain)) == reasons


def test_a_tell_is_a_loss_unless_its_protocol_repeats_it_and_a_question_of_the_kernel_never_is() -> None:
    assert harmless("shop.Buy", None) == set()
    assert harmless("raft.Append", None, repeated=True) == PASSING
    assert harmless(IsDurable.wire, ask_after(())) == REASONS


@pytest.mark.parametrize(
    ("chain", "direct", "routed"),
    [
        ((), None, None),
        ((("outer", 1), ("inner", 2)), None, None),
        ((SESSION, (FIRST, 5), ("durable", 2)), None, None),
        *(((SESSION, (sort, 5)), Numbering(sort, *SESSION, 5, "sender"), None) for sort in (FIRST, AGAIN, TOLD)),
        ((SESSION, (TOLD, 5), PLACE), None, Numbering(TOLD, *SESSION, 5, "sender", *PLACE)),
        ((SESSION, ("$asked", 5), PLACE, ("$-k", 0)), None, Numbering("$asked", *SESSION, 5, "sender", *PLACE, "$-k")),
    ],
)
def test_only_the_numbered_ask_itself_has_numbers_and_none_that_is_made_for_it(chain: Chain, direct, routed) -> None:
    assert (direct_numbering(ask_after(chain)), routed_numbering(ask_after(chain))) == (direct, routed)


@pytest.mark.parametrize(
    ("was_exact", "is_orderly", "published", "incarnation", "expected"),
    [
        (True, False, PublishedSoFar(1, 20, True), 1, (7, 0)),
        (True, False, PublishedSoFar(1, 12, True), 1, (2, 0)),
        (True, False, PublishedSoFar(1, 20, False), 1, (2, 1)),
        (False, False, PublishedSoFar(1, 20, True), 1, (2, 1)),
        (True, True, PublishedSoFar(2, 4, True), 2, (6, 0)),
        (True, True, PublishedSoFar(2, 4, False), 2, (6, 1)),
        (True, False, PublishedSoFar(2, 4, True), 2, (6, 1)),
    ],
)
def test_missed_messages_are_counted_or_their_gap_is(was_exact, is_orderly, published, incarnation, expected) -> None:
    missed = MissedCount()
    missed.begin_session(PublishedSoFar(1, 10, was_exact), incarnation=1)
    missed.dropped(2)
    missed.end_session(3, is_orderly=is_orderly)
    assert missed.is_exact == is_orderly

    missed.begin_session(published, incarnation)

    assert (missed.count, missed.uncounted_gaps) == expected
    assert missed.is_exact == (missed.uncounted_gaps == 0)


@pytest.mark.parametrize("came", [0, 1])
@pytest.mark.parametrize("has_next_session", [False, True])
def test_a_session_that_is_lost_before_its_total_came_is_a_gap_if_it_had_messages(came, has_next_session) -> None:
    missed = MissedCount()
    missed.end_session(came, is_orderly=False)
    missed.end_session(0, is_orderly=True)

    if has_next_session:
        missed.begin_session(PublishedSoFar(1, 10, True))
    missed.end()
    missed.end()

    assert (missed.count, missed.uncounted_gaps) == (0, came)


@pytest.mark.parametrize(("taken_s", "unseen_s"), [(0, 0), (3, 0), (0, 2), (3, 2)])
def test_a_reader_gains_exactly_the_time_of_what_it_took_or_may_have_taken(taken_s: int, unseen_s: int) -> None:
    progress = ReaderProgress(0, taken_bytes=100)
    counters = (100 + taken_s * RATE_MIN, unseen_s * RATE_MIN)
    due_ns = PATIENCE_NS + (taken_s + unseen_s) * SECOND_NS

    assert [progress.is_too_slow(now_ns, *counters) for now_ns in (due_ns, due_ns + 1)] == [False, True]


def test_a_continued_subscription_has_skipped_no_publisher_before_its_first_session() -> None:
    missed = MissedCount(is_continued=True)
    missed.begin_session(PublishedSoFar(1, 4, True), incarnation=3)

    assert (missed.count, missed.is_exact) == (4, True)
