"""An actor with copies takes each published message once, in whatever order its processes bring them."""

from __future__ import annotations

from collections import Counter
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from zactor import Message
from zactor.kernel.cell import Published
from zactor.message import INCARNATION_BITS, SEQUENCE_BITS
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.published import Publications
from zactor.stateful.entities import remembered
from zactor.stateful.entities.published_progress import PublishedProgress
from zactor.stateful.entities.remembered import RememberedMessages


class Reading(Message[None]):
    pass


class Ledger:
    """Counts the messages that a process holds, and those that it reports as lost."""

    def __init__(self) -> None:
        self.held = 0
        self.lost: Counter[str] = Counter()

    def remember(self, _cell: Any, count: int) -> None:
        self.held += count

    def refuse(self, reason: str, *_about: Any) -> None:
        self.lost[reason] += 1

    def refuse_many(self, reason: str, *about: Any) -> None:
        self.lost[reason] += about[-1]

    def flush(self) -> None:
        pass


def cell_in(topology_run: str) -> Any:
    peers = SimpleNamespace(us=SimpleNamespace(topology_run=topology_run))
    kernel = SimpleNamespace(peers=peers, subscribing=SimpleNamespace(feeds={}), hlc=0, ledger=Ledger())
    return SimpleNamespace(name="display/0", kernel=kernel, capacity=3)


def progress_of(entries: Entries, topology_run: str = "run") -> PublishedProgress:
    return PublishedProgress(entries, Publications(cell_in(topology_run), entries), topology_run)


def life(process: int, incarnation: int, sequences: list[int], hlc: int) -> list[tuple[Published, int]]:
    """Return the messages of one life of the publisher, each with the id of the one before."""
    ids = [((process << INCARNATION_BITS) + incarnation << SEQUENCE_BITS) + each for each in sequences]
    mails = [Published(Reading(), each, 0, 0, hlc + index, "sensor", size=10) for index, each in enumerate(ids)]
    return list(zip(mails, [0, *ids], strict=False))


LIVES = {
    "restarted": (1, 5, 2, 200),
    "moved up": (1, 6, 1, 200),
    "moved down": (1, 4, 1, 200),
    "restarted with its clock set back": (1, 5, 2, 50),
    "restarted for the 4096th time": (4095, 5, 0, 200),
}


@pytest.mark.parametrize("lives", LIVES.values(), ids=LIVES)
def test_a_message_is_open_until_it_is_taken_also_across_a_restart_of_its_publisher(lives) -> None:
    before, process, incarnation, hlc = lives
    first, *others = life(5, before, [1, 2, 3, 7, 8], 100) + life(process, incarnation, [1, 2, 5, 6], hlc)
    rng = Random(1)

    for _ in range(10):
        rng.shuffle(others)
        order = [first, *others]
        progress = progress_of(Entries({}))
        for count, (mail, previous) in enumerate(order, 1):
            progress.take("sensor", mail, rng.choice((0, previous)))

            assert [each for each in order if progress.is_open("sensor", *each)] == order[count:]
            low, high = progress.taken_span("sensor")
            assert [each for each, _ in order[count:] if low <= each.id <= high] == []


def test_a_message_before_the_first_taken_one_is_open_and_late() -> None:
    early, late = life(5, 1, [1, 2], 100)
    progress = progress_of(Entries({}))

    assert not progress.take("sensor", *late)
    assert progress.is_open("sensor", *early)
    assert progress.take("sensor", *early)


def test_a_publisher_that_restarts_with_an_earlier_clock_is_heard() -> None:
    progress = progress_of(Entries({}))

    for each in life(5, 1, [1, 2], 100) + life(5, 2, [1, 2], 50):
        assert progress.is_open("sensor", *each)
        progress.take("sensor", *each)
        assert not progress.is_open("sensor", *each)


def test_marks_and_gaps_end_with_their_topology_run() -> None:
    first, second = life(5, 1, [1, 2], 100)
    entries = Entries({})
    progress_of(entries).take("sensor", *second)
    progress = progress_of(entries, "next run")

    for each in (first, second):
        assert progress.is_open("sensor", *each)
        assert not progress.take("sensor", *each)


@pytest.mark.parametrize("size_max", [20, 1000])
def test_a_stop_reports_just_the_messages_that_no_leader_has_taken(monkeypatch, size_max: int) -> None:
    monkeypatch.setattr(remembered, "REMEMBERED_SIZE_MAX", size_max)
    rng = Random(1)
    messages = life(5, 1, [1, 2, 3, 6, 7, 8, 9], 100)
    kept = messages[-2:] if size_max == 20 else messages[-3:]

    for _ in range(30):
        cell = cell_in("run")
        memory = RememberedMessages(cell)
        progress = progress_of(Entries({}))
        for mail, _previous in messages:
            memory.add(mail, None)
        taken = [each for each in messages if rng.random() < 0.5]
        for each in taken:
            progress.take("sensor", *each)

        memory.drop_taken(progress)

        left = [each for each in kept if each not in taken]
        assert [(each.mail, each.previous) for each in memory.messages] == left
        ledger = cell.kernel.ledger
        assert ledger.held == len(messages) - len(taken)
        memory.lose_all()
        assert (ledger.held, ledger.lost["stopped"], ledger.lost.total()) == (0, len(left), len(messages) - len(taken))


def test_messages_follow_each_other_only_within_a_life_and_go_when_another_process_has_them(monkeypatch) -> None:
    monkeypatch.setattr(remembered, "FORGOTTEN_MAX", 1)
    old, first, second = life(5, 1, [1, 3, 5], 0)
    messages = [old, first, (first[0], 0), (old[0], 0), second, *life(6, 1, [1], 10), *life(4, 1, [1, 2, 3], 20)]
    memory = RememberedMessages(cell_in("run"))

    assert [(mail, memory.add(mail, None).previous) for mail, _ in messages] == messages
    assert [run.count for run in memory.forgotten] == [2, 1, 2, 1]
    for (shared, _), left in ((messages[-1], 8), (messages[-4], 2)):
        memory.drop_shared({("sensor", shared.id)})
        assert memory.count == left
