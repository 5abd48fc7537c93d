"""A script chooses whose timer fires next: `hold_timers`, `until_timer` and `release_timers`."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Cron, Message, method, on
from zactor.testing import Simulated

PEERS = ["peer/0", "peer/1", "peer/2"]


class Timeout(Message[None]):
    pass


class Beat(Message[None]):
    pass


class Peer(Actor):
    patience_s: float = 1.0

    def on_start(self) -> None:
        self.waited_s: list[float] = []
        self.beats = 0
        self.wait()
        self.every(0.5, Beat())

    def wait(self) -> None:
        self.since_ns = self.now_ns()
        self.timer = self.after(self.patience_s, Timeout())

    @on
    def timeout(self, message: Timeout) -> None:
        self.waited_s.append((self.now_ns() - self.since_ns) / 1e9)
        self.wait()

    @on
    def beat(self, message: Beat) -> None:
        self.beats += 1

    @method
    async def hear_leader(self) -> bool:
        await self.sleep(0.01)
        was_in_time = self.cancel(self.timer)
        self.wait()
        return was_in_time


@pytest.fixture
def peers(simulated: Simulated) -> Simulated:
    for number, name in enumerate(PEERS):
        simulated.add(name, Peer, patience_s=1.0 + number)
    simulated.hold_timers("peer", Timeout)
    return simulated


def timeouts(stage: Simulated) -> list[int]:
    return [len(stage.actor(name).waited_s) for name in PEERS]


def test_only_the_chosen_timer_fires_and_never_early(peers: Simulated) -> None:
    for name, expected in [("peer/2", [0, 0, 1]), ("peer/2", [0, 0, 2]), ("peer/0", [1, 0, 2])]:
        assert peers.until_timer(name, Timeout) == Timeout()
        assert timeouts(peers) == expected

    peers.run(10.0)

    assert timeouts(peers) == [1, 0, 2]
    assert min(peers.actor("peer/2").waited_s) >= 3.0
    assert peers.actor("peer/1").beats > 30


def test_a_node_means_its_oldest_held_timer(peers: Simulated) -> None:
    peers.run(5.0)

    peers.until_timer("peer", Timeout)
    peers.run(5.0)

    assert timeouts(peers) == [1, 0, 0]


def test_a_held_timer_can_be_cancelled(peers: Simulated) -> None:
    peers.run(5.0)

    assert peers.ask("peer/0", Peer.hear_leader()) is True

    peers.until_timer("peer/0", Timeout)
    assert peers.actor("peer/0").waited_s == [pytest.approx(1.0, abs=0.01)]


def test_a_cancelled_timer_does_not_use_up_the_choice(peers: Simulated) -> None:
    peers.run(5.0)
    peers.ask("peer/0", Peer.hear_leader())

    peers.until_timer("peer", Timeout, within=0.1)

    assert timeouts(peers) == [0, 1, 0]


def test_a_held_timer_ends_with_its_process_and_the_hold_stays(peers: Simulated) -> None:
    peers.run(5.0)
    peers.kill("peer/0")
    peers.run(5.0)
    assert timeouts(peers) == [0, 0, 0]

    peers.until_timer("peer/0", Timeout, within=0.1)

    assert timeouts(peers) == [1, 0, 0]


def test_a_wait_that_fails_lets_no_later_timer_pass(peers: Simulated) -> None:
    with pytest.raises(AssertionError, match="has no timer Timeout"):
        peers.until_timer("peer/2", Timeout, within=0.1)

    peers.run(5.0)

    assert timeouts(peers) == [0, 0, 0]


def test_release_and_heal_let_the_timers_fire(peers: Simulated) -> None:
    peers.run(5.0)

    peers.release_timers(["peer/1"])
    peers.run(0.1)
    assert timeouts(peers) == [0, 1, 0]

    peers.heal()
    peers.run(0.1)
    assert timeouts(peers) == [1, 1, 1]
    assert "hold each timer Timeout of peer" in peers.story()


def test_a_repeating_timer_fires_once_for_all_missed_times(simulated: Simulated) -> None:
    peer = simulated.add("peer", Peer)
    simulated.settle()
    simulated.hold_timers()
    simulated.run(5.0)

    simulated.until_timer(peer, Beat)
    simulated.run(5.0)

    assert (simulated.actor(peer).beats, simulated.actor(peer).waited_s) == (1, [])


def test_a_timer_of_the_calendar_is_held_only_when_it_is_due(simulated: Simulated) -> None:
    class Chime(Peer):
        def on_start(self) -> None:
            self.beats = 0
            self.every(Cron("* * * * *"), Beat())

    chime = simulated.add("chime", Chime)
    simulated.hold_timers()

    simulated.until_timer(chime, within=61.0)
    simulated.run(130.0)

    assert simulated.actor(chime).beats == 1


class Reminder(Actor, durable=HAS_PLATFORM):
    fired: int = 0

    @method
    def remind(self) -> None:
        self.after(1.0, Timeout())

    @on
    def timeout(self, message: Timeout) -> None:
        self.fired += 1


@pytest.mark.platform
def test_a_durable_timer_is_held(simulated: Simulated) -> None:
    reminder = simulated.add("reminder", Reminder)
    simulated.hold_timers(reminder, Timeout)
    simulated.ask(reminder, Reminder.remind())
    simulated.run(5.0)
    assert simulated.actor(reminder).fired == 0

    simulated.until_timer(reminder, Timeout)

    assert simulated.actor(reminder).fired == 1


@pytest.mark.platform
def test_the_timers_of_a_node_with_copies_are_not_held(simulated: Simulated) -> None:
    reminder = simulated.add("reminder", Reminder, copies=3)
    simulated.hold_timers()
    simulated.ask(reminder, Reminder.remind())
    simulated.run(2.0)

    assert simulated.actor(reminder).fired == 1
    with pytest.raises(ValueError, match=r"timers of reminder cannot be held: .* keyed or replicated"):
        simulated.hold_timers(reminder)


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        (["pear"], ValueError, "there is no node 'pear'"),
        ([Timeout], TypeError, "expected a node or"),
        (["peer", Timeout()], TypeError, "and then message classes"),
    ],
)
def test_wrong_arguments_are_refused(peers: Simulated, arguments: Any, error: type[Exception], words: str) -> None:
    with pytest.raises(error, match=words):
        peers.hold_timers(*arguments)
