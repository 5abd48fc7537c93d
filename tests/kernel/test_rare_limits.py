"""Bounds that a kernel seldom reaches, and stops that go wrong: nothing is lost without a word."""

from __future__ import annotations

import random

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.test_sessions import Hold, Item, Load, peer, received, two
from tests.kernel.test_stopping import Closing, Worker, World
from zactor.errors import NotBegun
from zactor.kernel.actors.stopping import KILLED, UNFINISHED
from zactor.kernel.asking.cancelling import SEARCH_MAX
from zactor.kernel.delivery.ledger import OTHERS, SUMS_MAX
from zactor.kernel.formats.wire import BULK
from zactor.sim.virtual import Virtual
from zactor.supervision import Supervision


@pytest.mark.parametrize("process", ["front", "back"])
def test_cancelling_asks_in_a_long_mailbox_leaves_the_others_in_their_order(process: str) -> None:
    virtual, _, back, _ = two()
    outside = virtual.outside(process)
    outside.say("far", Hold())
    asks = [outside.ask(outside.to("far"), Item(number=number), 60) for number in range(2 * SEARCH_MAX)]
    cancelled = random.Random(1).sample(range(len(asks)), SEARCH_MAX)
    virtual.run(seconds=0.1)

    for number in cancelled:
        outside.cancel(asks[number])
    virtual.run(seconds=0.1)
    outside.say("far", Item(number=len(asks)))
    virtual.run()

    assert received(back) == [number for number in range(len(asks) + 1) if number not in cancelled]
    assert all(isinstance(asks[number].error, NotBegun) for number in cancelled)
    assert_all_balanced(virtual)


def test_a_process_with_too_many_waiting_bytes_acknowledges_again_when_they_are_handled(monkeypatch) -> None:
    for module in ("zactor.kernel.delivery.peers", "zactor.kernel.scheduler"):
        monkeypatch.setattr(f"{module}.PROCESS_BYTES", 1500)
    virtual, _, back, outside = two()
    outside.say("far", Hold())
    lane = peer(back).lanes[BULK]
    for number in range(4):
        virtual.run(seconds=0.1)
        outside.say("far", Load(number=number, body=bytes(1000)))
    virtual.run(seconds=0.1)
    assert lane.received - lane.granted == 2

    virtual.run()

    assert (lane.granted, received(back)) == (lane.received, [0, 1, 2, 3])


def test_dead_letters_for_more_targets_than_sums_are_all_in_the_log() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.hooks.on_losses = lambda _dead, _lost: None
    for number in range(SUMS_MAX + 5):
        kernel.ledger.add("full", "Note", "sender", f"target-{number}", number, count=2)

    kernel.ledger.flush()

    sums = [fields for _, _, event, fields in virtual.logs if event == "dead_letters"]
    assert [each["more"] for each in sums] == [2] * SUMS_MAX + [10]
    assert (sums[-1]["target"], sums[-1]["count"]) == (OTHERS, kernel.dead["full"])


class RaisingAtOnce(Worker):
    def on_stop(self) -> None:
        raise ValueError("it cannot close")


class RaisingLater(Worker):
    async def on_stop(self) -> None:
        await self.sleep(0.1)
        raise ValueError("it cannot close")


class Escalating(Worker):
    supervision = Supervision(limit_count=0)


class Unready(Worker):
    supervision = Supervision(backoff_min_ns=10**10)


@pytest.mark.parametrize(
    ("node", "fails", "because"),
    [
        ((Worker,), False, "a test"),
        ((RaisingAtOnce,), False, f"{UNFINISHED}its on_stop raised"),
        ((RaisingLater,), False, f"{UNFINISHED}its on_stop raised"),
        ((Closing, {"takes_s": 100.0}), False, f"{KILLED}its on_stop was cut off"),
        ((Escalating,), True, f"{UNFINISHED}it failed during its stop"),
        ((Unready,), True, f"{UNFINISHED}it was not ready, and 1 message was left"),
    ],
)
def test_a_stop_that_leaves_work_undone_says_so_and_does_not_fail_the_process(node, fails: bool, because: str) -> None:
    world = World(timeout_s=2, node=node)
    world.send("node", 2, fails=fails)

    world.kernel.stopping.stop_node("node", "a test")
    world.virtual.run(seconds=5)

    [reason] = [why for name, state, why in world.virtual.lives if (name, state) == ("node", "stopped")]
    assert reason.startswith(because)
    assert world.kernel.fatal is None
