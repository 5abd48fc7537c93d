"""The pure queues of a durable actor: effects and told messages leave after their commit, in order, and once."""

from __future__ import annotations

from itertools import permutations
from random import Random
from typing import Any

import pytest

from zactor.stateful.durable.commits import CommitQueue
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.outbox import Outbox, Outgoing
from zactor.stateful.durable.receiving import Inbox


def turn(queue: Any, *effects: str, has_record: bool = True) -> Any:
    queue.held += effects
    return queue.close_turn(has_record=has_record)


@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_effects_leave_in_order_when_their_turn_and_all_before_it_are_committed(order: tuple[int, ...]) -> None:
    queue: Any = CommitQueue()
    turns = [turn(queue, "a", "b"), turn(queue, "c", "d", has_record=False), turn(queue, "e")]
    queue.held.append("f")
    assert queue.join_last_turn() == []
    left = []

    for index in order:
        turns[index].is_committed = True
        left += queue.take_committed()

        count = next((count for count, each in enumerate(turns) if not each.is_committed), 3)
        assert left == list("abcdef"[: 2 * count])


def test_a_stop_gets_all_effects_that_wait_in_order_and_none_leaves_afterwards() -> None:
    queue: Any = CommitQueue()
    turns = [turn(queue, "a", "b"), turn(queue, "c")]
    queue.held.append("d")

    assert queue.take_all() == list("abcd")
    turns[0].is_committed = True
    assert queue.take_committed() == queue.join_last_turn() == []


class PagedLog:
    """An `OutboxLog` that lets three messages stay in memory, as that of a shard does with a page."""

    slot = 0
    target = "receiver"
    needs_proof = False

    def __init__(self) -> None:
        self.last = 0
        self.stored: dict[int, Outgoing] = {}

    def append(self, message: Outgoing, count: int, _size: int) -> bool:
        self.last += 1
        message.number = self.last
        self.stored[self.last] = message
        return count < 3

    def read(self, first: int, last: int, _mean_size: int) -> list[Outgoing]:
        assert first <= last, "a store is asked only for committed messages"
        return [self.stored[number] for number in range(first, last + 1)][:3]

    def remove(self, number: int) -> None:
        del self.stored[number]


@pytest.mark.parametrize("seed", range(5))
def test_an_outbox_sends_committed_messages_in_order_until_they_are_acknowledged(seed: int) -> None:
    rng = Random(seed)
    log: Any = PagedLog()
    outbox = Outbox(log)
    cause: Any = None
    acknowledged = 0
    sent = 0

    for step in range(600):
        match rng.choice(["add", "add", "commit", "send", "acknowledge", "fail"] if step < 400 else ["commit", "all"]):
            case "add":
                outbox.add(Outgoing(("Note", b"body"), "receiver", None, cause))
            case "commit":
                outbox.synced = rng.randint(outbox.synced, log.last)
            case "send" | "all" as action:
                outbox.load()
                numbers = [each.number for each in outbox.take_due()]
                assert numbers == list(range(sent + 1, sent + 1 + len(numbers)))
                sent += len(numbers)
                assert sent <= outbox.synced
                if action == "all":
                    acknowledged = sent
                    outbox.remove(acknowledged)
            case "acknowledge":
                acknowledged = rng.randint(acknowledged, sent)
                outbox.remove(acknowledged)
            case "fail":
                outbox.go_back()
                sent = acknowledged
        assert list(log.stored) == list(range(acknowledged + 1, log.last + 1))
        assert len(outbox) == len(log.stored)
        assert not outbox.is_stalled or sent == acknowledged < outbox.synced

    assert acknowledged == log.last > 100


def test_an_inbox_takes_the_messages_of_each_sender_and_each_of_its_states_once_and_in_order() -> None:
    inbox = Inbox(Entries({}))
    inbox.received("ada", "first state", 5)

    assert [inbox.told("ada", "first state", number, 1) for number in (5, 6, 7)] == ["done", "new", "unknown"]
    assert [inbox.told("ada", "next state", number, 1) for number in (1, 2)] == ["new", "unknown"]
    assert [inbox.told("bob", "first state", number, 1) for number in (1, 2)] == ["new", "unknown"]
    assert inbox.told("ada", "first state", 8, 8) == "new"  # the sender has parked 6 and 7
