"""Which tasks of a `map` are sent again, how often, and in which groups. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Overloaded,
    Refused,
    Unhandled,
    WorkerLost,
)
from zactor.kernel.asking.mapping import UNSENT_MAX, MapOptions, TaskWindow
from zactor.kernel.asking.retries import PAUSE_NS_MIN
from zactor.kernel.formats.wire import PATIENT, REPEATED
from zactor.message import Message

OUTCOMES = (None, WorkerLost("gone"), ConnectionLost("gone"), Overloaded("full"))


class Read(Message[int], idempotent=True):
    number: int


class Change(Message[int]):
    number: int


class Node:
    """The transport of a map. The test ends each attempt, and the pauses pass after that."""

    def __init__(self, *tasks: Message[int], retries: int = 2, timeout_s: float = 60) -> None:
        self.at_ns = 0
        self.in_flight: dict[int, Callable[[Any], None]] = {}
        self.deadlines_ns: list[int] = []  # of each attempt
        self.flags: list[int] = []
        self.cancelled: list[int] = []
        self.pauses: list[tuple[int, Callable[[], None]]] = []
        self.window = TaskWindow(self, MapOptions(100, True, retries, True, timeout_s))
        for task in tasks:
            self.window.add(task)

    def now_ns(self) -> int:
        return self.at_ns

    def ask(self, message: Any, timeout_ns: int, flags: int, ended: Callable[[Any], None]) -> int:
        assert message.number not in self.in_flight
        self.in_flight[message.number] = ended
        self.deadlines_ns.append(self.at_ns + timeout_ns)
        self.flags.append(flags)
        return message.number

    def cancel(self, ask: int) -> None:
        self.cancelled.append(ask)

    def after(self, pause_ns: int, function: Callable[[], None]) -> None:
        self.pauses.append((pause_ns, function))

    def wake(self) -> None:
        pass

    def end(self, number: int, error: Exception | None = None) -> None:
        self.end_together([number], error)

    def end_together(self, numbers: Iterable[int], error: Exception | None = None) -> None:
        for number in list(numbers):
            self.in_flight.pop(number)(SimpleNamespace(value=number, error=error))
        while self.pauses:
            pause_ns, function = self.pauses.pop(0)
            self.at_ns += pause_ns
            function()


@pytest.mark.parametrize(
    ("error", "reads", "changes"),
    [
        (WorkerLost("gone"), 3, 1),
        (ConnectionLost("gone", "sent"), 3, 1),
        (ActorStopped("gone"), 3, 1),
        (ActorFailed("by another message"), 3, 1),
        (ConnectionLost("gone", "not sent"), UNSENT_MAX + 3, UNSENT_MAX + 1),
        (ActorFailed("by this message", "a traceback"), 1, 1),
        (Refused("no"), 1, 1),
        (AskTimeout("late"), 1, 1),
    ],
)
def test_a_task_is_repeated_only_if_that_is_harmless_and_keeps_its_deadline(error, reads: int, changes: int) -> None:
    for task, attempts in ((Read(number=0), reads), (Change(number=0), changes)):
        node = Node(task)

        for _ in range(attempts):
            node.end(0, error)

        assert node.deadlines_ns == [60 * 10**9] * attempts
        assert [each.error for each in node.window.done] == [error]


@pytest.mark.parametrize(("left_ns", "is_repeated"), [(PAUSE_NS_MIN + 1, True), (PAUSE_NS_MIN, False)])
def test_a_task_that_found_no_room_needs_no_retry_but_time(left_ns: int, is_repeated: bool) -> None:
    node = Node(Change(number=0), retries=0, timeout_s=1)
    node.at_ns = 10**9 - left_ns

    node.end(0, Overloaded("full"))

    assert (bool(node.in_flight), bool(node.window.done)) == (is_repeated, not is_repeated)


def rounds_of(node: Node, killer: int | None = None) -> list[list[int]]:
    """Return the tasks that are in flight together, round by round. All that share a round with `killer` are lost."""
    rounds = []
    while node.in_flight:
        rounds.append(list(node.in_flight))
        node.end_together(rounds[-1], WorkerLost("gone") if killer in rounds[-1] else None)
    return rounds


@pytest.mark.parametrize(
    ("error", "retries", "killer", "rounds"),
    [
        (WorkerLost("gone"), 2, None, [[0, 1, 2], [3, 4]]),
        (WorkerLost("gone"), 2, 1, [[0, 1, 2], [3, 4], [0], [1], [2]]),
        (WorkerLost("gone"), 4, 1, [[0, 1, 2], [3, 4], [0], [1], [1], [1], [2]]),
        (WorkerLost("gone"), 1, 1, [[0], [1], [2], [3], [4]]),
        (ConnectionLost("gone"), 2, None, [[0, 1, 2, 3, 4]]),
        (ConnectionLost("gone"), 1, None, [[0], [1], [2], [3], [4]]),
    ],
)
def test_suspects_go_in_halves_and_last_attempts_alone(error, retries: int, killer: int | None, rounds) -> None:
    node = Node(*(Read(number=number) for number in range(5)), retries=retries)

    node.end_together(range(5), error)

    assert rounds_of(node, killer) == rounds
    assert [task.error is None for task in node.window.done] == [number != killer for number in range(5)]


def test_a_task_that_was_lost_with_its_half_has_its_last_attempt_without_any_other_task() -> None:
    node = Node(*(Read(number=number) for number in range(5)))
    node.end_together(range(4), WorkerLost("gone"))
    node.end_together([0, 1], WorkerLost("gone"))
    node.end_together([2, 3])

    node.window.add(Read(number=5))

    assert rounds_of(node) == [[4], [0], [1], [5]]
    assert node.deadlines_ns[-1] == node.at_ns + 60 * 10**9, "the time of the new task begins when it is sent"


def test_after_the_loss_of_a_half_the_suspects_of_later_deaths_go_one_at_a_time() -> None:
    node = Node(*(Read(number=number) for number in range(4)))
    node.end_together(range(4), WorkerLost("gone"))
    node.end_together([0, 1], WorkerLost("gone"))
    rounds_of(node)
    for number in range(4, 8):
        node.window.add(Read(number=number))

    node.end_together(range(4, 8), WorkerLost("gone"))

    assert rounds_of(node, killer=5) == [[4], [5], [5], [6], [7]]


def test_of_the_halves_that_wait_at_the_loss_of_a_half_only_the_next_stays_together() -> None:
    node = Node(*(Read(number=number) for number in range(8)))
    node.end_together(range(4), WorkerLost("gone"))
    node.end_together(range(4, 8), WorkerLost("gone"))
    node.end_together([0, 1])

    assert rounds_of(node, killer=2) == [[2, 3], [4, 5], [6], [7], [2], [3]]


def test_deaths_that_no_task_causes_are_each_followed_by_halves() -> None:
    node = Node(*(Read(number=number) for number in range(8)))
    node.end_together(range(4), WorkerLost("gone"))
    node.end_together([0, 1])
    node.end_together([2, 3])

    node.end_together(range(4, 8), WorkerLost("gone"))

    assert rounds_of(node) == [[4, 5], [6, 7]]


def test_the_wait_for_a_task_that_hangs_takes_no_time_from_the_suspects() -> None:
    node = Node(*(Read(number=number) for number in range(5)))
    node.end_together(range(4), WorkerLost("gone"))
    node.end_together([0, 1], WorkerLost("gone"))
    node.end_together([2, 3])
    left_ns = 60 * 10**9 - node.at_ns

    node.at_ns = 60 * 10**9
    node.end(4, AskTimeout("late"))

    assert rounds_of(node) == [[0], [1]]
    assert node.deadlines_ns[-2:] == [node.at_ns + left_ns] * 2


def test_a_task_that_was_lost_by_itself_holds_up_no_other_task() -> None:
    node = Node(Read(number=0), Read(number=1))
    node.end(0, WorkerLost("gone"))
    node.end(0, WorkerLost("gone"))

    node.window.add(Read(number=2))

    assert [*node.in_flight] == [1, 0, 2]


@given(st.integers(0, 4), st.lists(st.tuples(st.sets(st.integers(0, 11)), st.sampled_from(OUTCOMES)), max_size=30))
def test_each_task_ends_within_its_retries_whatever_is_lost(retries: int, steps) -> None:
    node = Node(*(Read(number=number) for number in range(8)), retries=retries)
    count = 8
    for numbers, error in steps:
        node.end_together([number for number in node.in_flight if number in numbers], error)
        if count < 12:
            node.window.add(Read(number=count))
            count += 1

    rounds_of(node)

    assert [task.message.number for task in node.window.done] == list(range(count))
    assert max(task.attempts for task in node.window.done) <= retries


def test_closing_cancels_the_newest_task_first_and_repeats_nothing() -> None:
    node = Node(*(Read(number=number) for number in range(4)))
    node.in_flight.pop(3)(SimpleNamespace(value=None, error=Overloaded("full")))  # its pause still runs

    node.window.close()
    node.end(0, Overloaded("full"))

    assert (node.cancelled, len(node.deadlines_ns), node.window.wants_task) == ([2, 1, 0], 4, False)


def test_a_task_is_flagged_as_repeated_only_after_a_worker_may_have_begun_it() -> None:
    node = Node(Read(number=0))
    node.end(0, Overloaded("full"))
    node.end(0, WorkerLost("gone"))

    assert node.flags == [PATIENT, PATIENT, PATIENT | REPEATED]


@pytest.mark.parametrize("is_yielded", [False, True])
@pytest.mark.parametrize("error", [UnicodeEncodeError("utf-8", "", 0, 1, "bad"), ValueError("a bug")])
def test_a_task_that_cannot_be_sent_again_wakes_the_loop_and_only_bad_text_is_yielded(error, is_yielded: bool) -> None:
    node = Node(Read(number=0))
    options = node.window.options = node.window.options._replace(return_exceptions=is_yielded)
    node.ask, node.wake = Mock(side_effect=error), Mock()

    node.end(0, Overloaded("full"))

    node.wake.assert_called_once()
    if is_yielded and isinstance(error, UnicodeError):
        assert isinstance(node.window.done[0].result(options), Unhandled)
    else:
        with pytest.raises(type(error)):
            node.window.done[0].result(options)


@pytest.mark.parametrize("denial", [ConnectionLost("away", "not sent"), Overloaded("full")], ids=repr)
def test_a_later_attempt_does_not_deny_what_a_lost_worker_may_have_done(denial):
    node = Node(Read(number=0), timeout_s=3)
    lost = WorkerLost("it died")
    node.end(0, lost)

    while node.in_flight:
        node.end(0, denial)

    assert node.window.done[0].error is lost
