"""A core gets its ticks in time, but not before the mail after a pause, and not while it must not run for leader."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.log.saving import FULL_NS

S = 10**9


def ignore(*_values: object, **_fields: object) -> None:
    pass


class Member:
    """The member around its timer. `timers` has the seconds of each timer that is set, by its id."""

    has_group = False  # so no leader is heard
    heartbeat = S
    own_name = "kv/0"

    def __init__(self) -> None:
        self.time_ns = 0
        self.timers: dict[int, float] = {}
        self.ticks: list[int] = []
        self.core: Any = SimpleNamespace(leadership=None, deadline_ns=5 * S, tick=self.ticks.append)
        self.excuses: list[int] = []
        self.core.excuse_silence = self.excuses.append
        self.core.leader_heard_ns = 0
        self.pace = SimpleNamespace(delays_election=ignore, should_hand_over=ignore, on_election=ignore)
        self.saving = SimpleNamespace(is_full=False, pace=self.pace)
        self.regrouping = SimpleNamespace(is_alone=False)
        self.guard = SimpleNamespace(halt=None, is_outvoted=False, distrust="")
        self.founding = SimpleNamespace(doubt=None)
        self.snapshotter = SimpleNamespace(is_installing=False)
        service = SimpleNamespace(
            sessions=SimpleNamespace(guard=self.guard), reads=SimpleNamespace(beat=ignore), keep_time=ignore
        )
        self._last_timer = 0
        self.timer = CoreTimer(self)
        self.timer.use_log(service, self.snapshotter, self.founding)

    def now_ns(self) -> int:
        return self.time_ns

    def after(self, seconds: float, _message: object) -> int:
        self._last_timer += 1
        self.timers[self._last_timer] = seconds
        return self._last_timer

    def cancel(self, timer: int) -> None:
        del self.timers[timer]

    def look_at_the_group(self, _now_ns: int) -> None:
        pass

    def can_commit_without(self, nodes: list[str]) -> bool:
        return len(nodes) < 2

    def arm(self) -> list[float]:
        self.timer.arm(self.core)
        return list(self.timers.values())

    def fire(self, time_ns: int) -> None:
        self.time_ns = time_ns
        self.timers.popitem()
        self.timer.on_tick(self.core)


def test_one_timer_is_set_and_only_an_earlier_deadline_replaces_it() -> None:
    member = Member()
    for deadline_s, timers in ((5, [5.0]), (6, [5.0]), (4, [4.0])):
        member.core.deadline_ns = deadline_s * S
        assert member.arm() == timers

    member.core.deadline_ns = 7 * S
    member.fire(4 * S)

    assert member.arm() == [3.0]


@pytest.mark.parametrize(("late_ns", "is_repeated"), [(S, False), (S + 1, True)])
def test_a_tick_that_is_over_a_heartbeat_late_lets_the_mail_in_once(late_ns: int, is_repeated: bool) -> None:
    member = Member()
    member.arm()

    member.fire(5 * S + late_ns)

    assert member.ticks == ([] if is_repeated else [6 * S])
    if is_repeated:
        assert member.arm() == [0.0]
        member.fire(9 * S)
        assert member.ticks == [9 * S]


@pytest.mark.parametrize(("leads", "excuses_s"), [(False, [10, 30]), (True, [10, 20, 30])], ids=["follower", "leader"])
def test_a_late_follower_excuses_each_silence_once_and_a_late_leader_always(leads: bool, excuses_s: list[int]) -> None:
    member = Member()
    member.core.leadership = object() if leads else None

    for time_s, heard_s in ((10, 1), (20, 1), (30, 21)):
        member.core.leader_heard_ns = heard_s * S
        member.arm()
        member.fire(time_s * S)
        member.fire(time_s * S)

    assert member.excuses == [each * S for each in excuses_s]


@pytest.mark.parametrize("leads", [False, True], ids=["follower", "leader"])
@pytest.mark.parametrize("obstacle", ["halt", "outvoted", "full disk", "doubt", "slow disk"])
def test_a_follower_that_must_not_lead_gets_no_tick_until_that_ends(obstacle: str, leads: bool) -> None:
    member = Member()
    member.core.leadership = object() if leads else None
    holder, name, value = {
        "halt": (member.guard, "halt", RuntimeError()),
        "outvoted": (member.guard, "is_outvoted", True),
        "full disk": (member.saving, "is_full", True),
        "doubt": (member.founding, "doubt", object()),
        "slow disk": (member.pace, "delays_election", lambda _now_ns: True),
    }[obstacle]
    member.arm()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(holder, name, value)
        member.fire(5 * S)
        assert member.ticks == ([5 * S] if leads else [])
        assert (member.arm() == [1.0]) != leads, "a follower looks again after a heartbeat, and does not spin"
    member.fire(6 * S)

    assert member.ticks[-1] == 6 * S


def test_a_core_gets_no_tick_while_its_state_is_replaced() -> None:
    member = Member()
    member.arm()
    member.snapshotter.is_installing = True

    member.fire(5 * S)

    assert (member.ticks, len(member.arm())) == ([], 1)


def test_a_report_of_a_full_disk_counts_with_the_own_disk_until_it_expires() -> None:
    member = Member()
    space = DiskSpace(member, SimpleNamespace(others=[]))
    for member.time_ns in (0, 5):
        space.on_peer_full("kv/1")
    assert (space.full_nodes, space.refusal) == (["kv/1"], None)

    member.saving.is_full = True
    member.time_ns = FULL_NS + 4
    assert "kv/0 and kv/1" in str(space.refusal)
    member.time_ns += 1
    assert (space.full_nodes, space.refusal) == (["kv/0"], None)
