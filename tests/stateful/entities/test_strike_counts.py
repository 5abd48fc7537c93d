"""The processes of a node count strikes together, so that one message does not take all copies along."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.nodes.raft.disks import run
from zactor import ActorStopped
from zactor.stateful.entities.store import ELECTION_TIMEOUT_NS
from zactor.stateful.entities.strikes import DOUBT_NS, KEPT, Strikes


class Asked:
    """An ask that has its outcome. The test calls `notify`."""

    def __init__(self, value=None, error=None) -> None:
        self.value, self.error, self.notify = value, error, None

    def __await__(self):
        yield from ()
        if self.error is not None:
            raise self.error
        return self.value


class Process:
    """The runtime and the kernel of one process around its `Strikes`. Its file outlives `start`."""

    node = "mines"

    def __init__(self, name: str, group: dict[str, Process], copies: int) -> None:
        self.name, self.group, self.sharding = name, group, SimpleNamespace(copies=copies)
        self.file, self.strikes, self.now_ns, self.pending, self.wakes = None, None, 1, [], 0
        self.cell = SimpleNamespace(kernel=self, folder=name)
        self.waits, self.world = self, SimpleNamespace(now_ns=lambda: self.now_ns)

    def start(self) -> None:
        self.strikes = Strikes(self)
        run(self.strikes.start())

    def instances(self) -> list[str]:
        return list(self.group)

    def log(self, *_event) -> None:
        pass

    def wake_all(self) -> None:
        self.wakes += 1

    async def operate(self, _cell, operation, _dirty) -> bytearray:
        self.file = self.file or bytearray(operation.size)
        return self.file

    def run_for(self, _cause, function, *values):
        return function(*values)

    def ask(self, _cell, target, message, _timeout_ns) -> Asked:
        other = self.group[target.name].strikes
        self.pending.append(Asked(other.share(self.name, message)) if other else Asked(error=ActorStopped("away")))
        return self.pending[-1]

    def sleep(self, _cell, _span_ns) -> Asked:
        self.pending.append(Asked())
        return self.pending[-1]

    def deliver(self, rounds: int = 3) -> None:
        for _ in range(rounds):
            pending, self.pending = self.pending, []
            for asked in pending:
                if asked.notify is not None:
                    asked.notify(asked)

    def die_in(self, number: int) -> None:
        assert self.strikes.mark_unless_killer("client", number)
        self.strikes = None


def started(copies: int = 3) -> list[Process]:
    group: dict[str, Process] = {}
    group.update({f"mines/{number}": Process(f"mines/{number}", group, copies) for number in range(copies)})
    for process in group.values():
        process.start()
    return list(group.values())


@pytest.mark.parametrize("number", [0, 7])
def test_a_message_that_has_killed_two_processes_does_not_reach_the_third(number):
    *victims, last = started()
    for victim in victims:
        victim.die_in(number)
        victim.start()

    assert not last.strikes.mark_unless_killer("client", number)
    assert not last.strikes.hold_if_in_doubt("client", number)
    assert last.strikes.mark_unless_killer("client", 8)
    assert last.strikes.mark_unless_killer("another", number)


def test_a_death_counts_once_however_often_the_process_starts_and_beside_later_strikes():
    (process,) = started(1)
    for number in (7, *range(100, 100 + KEPT - 2), 7):
        process.die_in(number)
        process.start()
        process.start()

    assert not process.strikes.mark_unless_killer("client", 7)
    assert process.strikes.mark_unless_killer("client", 100)


@pytest.mark.parametrize("returns", [False, True])
def test_after_one_strike_a_leader_waits_a_while_for_the_process_that_is_away(returns):
    first, second, leader = started()
    first.die_in(7)
    first.start()
    second.die_in(7)
    assert not leader.strikes.hold_if_in_doubt("client", 8)
    assert leader.strikes.hold_if_in_doubt("client", 7)
    leader.deliver()
    assert leader.strikes.hold_if_in_doubt("client", 7)
    wakes = leader.wakes

    if returns:
        second.start()
    else:
        leader.now_ns += DOUBT_NS
    leader.deliver()

    assert (leader.strikes.hold_if_in_doubt("client", 7), leader.wakes) == (False, wakes + 1)
    assert leader.strikes.mark_unless_killer("client", 7) is not returns


@pytest.mark.parametrize("copies", [2, 3])
def test_a_leader_that_has_started_again_collects_the_strikes_of_the_others(copies):
    first, *_, leader = started(copies)
    first.die_in(7)
    first.start()
    leader.die_in(7)

    leader.start()

    assert not leader.strikes.mark_unless_killer("client", 7)


@pytest.mark.parametrize("way", ["mark_unless_killer", "mark_unless_suspect"])
@pytest.mark.parametrize(
    ("copies", "span_ns", "is_strike"),
    [(3, ELECTION_TIMEOUT_NS, False), (3, ELECTION_TIMEOUT_NS + 1, True), (1, 100 * ELECTION_TIMEOUT_NS, False)],
)
def test_blocking_is_a_strike_only_if_it_can_depose_a_leader(way, copies, span_ns, is_strike):
    group = started(copies)
    leader = group[0]
    for session, each_ns in (("earlier", 0), ("client", span_ns)):
        assert getattr(leader.strikes, way)(session, 7)
        leader.now_ns += each_ns
        leader.strikes.note_end()

    for process in group:
        assert process.strikes.mark_unless_suspect("earlier", 7)
        assert process.strikes.mark_unless_suspect("client", 7) is not is_strike
