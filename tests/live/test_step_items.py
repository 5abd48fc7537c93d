"""The order and the pauses in which a live process delivers the items of its steps."""

from __future__ import annotations

import asyncio

import pytest

from zactor.live.calls import PAUSE_S, ROUND_DELIVERIES, ROUND_S_MAX, ItemBatches


class Steps:
    """Steps that emit, and their loop, which has one callback at a time."""

    def __init__(self):
        self.batches = ItemBatches(self)
        self.planned = []
        self._delivered = []
        self._deliver = {}

    def call_soon_threadsafe(self, function, context):
        self.planned.append((0, function))

    def call_later(self, pause_s, function):
        self.planned.append((pause_s, function))

    def emit(self, store, step, item=b""):
        deliver = self._deliver.setdefault((store, step), lambda items: self._delivered.append((store, step, items)))
        self.batches.report(deliver, item, store)

    def delivered(self):
        found, self._delivered = self._delivered, []
        return found

    def go_on(self):
        """Return the pause until the loop's callback, and the deliveries of that callback."""
        [(pause_s, function)] = self.planned
        self.planned.clear()
        function()
        return pause_s, self.delivered()


def test_the_stores_take_turns_and_the_longest_waiting_one_is_first():
    steps = Steps()
    for store, step, item in [("a", 1, b"1"), ("b", 1, b"2"), ("a", 2, b"3"), ("a", 1, b"4")]:
        steps.emit(store, step, item)
    assert steps.go_on() == (0, [("a", 1, [b"1", b"4"]), ("a", 2, [b"3"])])
    steps.emit("a", 1, b"5")
    steps.emit("b", 1, b"6")
    assert steps.go_on() == (PAUSE_S, [("b", 1, [b"2", b"6"])])
    assert steps.go_on() == (PAUSE_S, [("a", 1, [b"5"])])
    assert steps.go_on() == (PAUSE_S, [])
    assert not steps.planned
    steps.emit("b", 1, b"7")
    assert steps.go_on() == (0, [("b", 1, [b"7"])])


def test_one_store_with_many_steps_takes_longer_pauses():
    steps = Steps()
    for step in range(64):
        steps.emit("a", step)
    steps.go_on()
    assert steps.go_on() == (ROUND_S_MAX, [])


def test_a_round_of_many_busy_stores_has_a_bound():
    steps = Steps()
    served = set()
    for _ in range(ROUND_DELIVERIES):
        for store in range(200):
            steps.emit(store, 1)
        _, deliveries = steps.go_on()
        served |= {store for store, _, _ in deliveries}
    assert len(served) == 200


def test_the_end_of_a_call_finds_no_item_left():
    steps = Steps()
    steps.emit("a", 1, b"1")
    steps.emit("b", 1, b"2")
    steps.go_on()
    steps.emit("b", 1, b"3")
    steps.emit("c", 1, b"4")
    steps.batches.deliver_all()
    assert steps.delivered() == [("b", 1, [b"2", b"3"]), ("c", 1, [b"4"])]


@pytest.mark.parametrize(
    ("stores", "count", "served", "pause_s"),
    [
        (1, 2, 1, 2 * PAUSE_S),
        (2, 64, 1, ROUND_S_MAX / 2),
        (ROUND_DELIVERIES - 1, 64, 1, PAUSE_S),
        (ROUND_DELIVERIES, 1, 2, PAUSE_S),
    ],
)
def test_the_stores_share_the_time_of_a_round_and_only_many_share_a_delivery(stores, count, served, pause_s):
    steps = Steps()
    for store in range(stores):
        for step in range(count):
            steps.emit(store, step)

    assert len(steps.go_on()[1]) == served * count
    assert steps.go_on()[0] == pytest.approx(pause_s)


def test_an_item_after_the_end_of_the_loop_does_not_fail_its_step():
    loop = asyncio.new_event_loop()
    loop.close()
    delivered = []

    ItemBatches(loop).report(delivered.append, b"late")

    assert delivered == []
