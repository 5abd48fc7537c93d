"""Leap seconds of NTP and PTP: the guess follows a majority at the end of a month, and the bounds cover each flag."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from nodes.ntp.client import NtpClient
from nodes.ntp.server import NtpServer
from nodes.ptp.actor import PtpClock
from nodes.ptp.messages import Announce, Sync
from tests.clocks.trials.outside import FIRST, MIDDLE, MIDNIGHT_NS, Calendar, OutsideMaster, OutsideServer, Unplugged
from tests.support.trials import verdict_of
from zactor.clocks.leaps import DAY_NS, DELETE, INSERT, LeapSecond, agreed_leap, end_of_day, ends_month
from zactor.clocks.status import Status
from zactor.sansio.effects import Send
from zactor.sim.heap import SECOND_NS, WALL_NS
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

PTP = {"interface": "lan", "announce": -1, "sync": -2}


def pass_midnight(stage: Simulated, calendar: Calendar, *names: str, until_s: int = 8) -> None:
    """Run from before midnight until after it. Fail if a clock's interval ever excludes the true time."""
    stage.run(max(0, (MIDNIGHT_NS - stage.now_ns) / 1e9 - 3))
    last = dict.fromkeys(names, 0)
    while stage.now_ns < MIDNIGHT_NS + until_s * SECOND_NS:
        stage.run(0.05)
        for name in names:
            clock = stage.kernel(name).clock
            assert clock.now().status != "unsynced"
            assert clock.now().off_ns(calendar.utc_ns(WALL_NS + stage.now_ns)) == 0, name
            assert calendar.by_s or clock.time_ns() > last[name], name
            last[name] = clock.time_ns()


def leaps(stage: Simulated, name: str) -> list[Any]:
    """Return the seconds of each leap second that a clock has logged, and "disputed" for each that was in doubt."""
    made = [each["seconds"] for each in stage.logged("leap_second", name)]
    return made + ["disputed" for _ in stage.logged("leap_disputed", name)]


def is_exact(stage: Simulated, name: str) -> bool:
    status = stage.ask(name, Status())
    return status.status == "synced" and status.bound_ns < SECOND_NS // 10


@pytest.mark.parametrize(
    ("flags", "count", "flag", "disputed"),
    [([1], 1, 1, 0), ([1], 2, 0, 1), ([1, 1], 3, 1, 0), ([2, 2], 4, 0, 2), ([1, 1, 2], 3, 1, 2), ([1, 2], 2, 0, 3)],
)
def test_a_leap_second_needs_more_than_half_of_the_sources(
    flags: list[int], count: int, flag: int, disputed: int
) -> None:
    assert agreed_leap([LeapSecond(DAY_NS, each) for each in flags], count) == (DAY_NS, flag, disputed)


def test_flags_for_different_days_do_not_add_up() -> None:
    assert agreed_leap([LeapSecond(2 * DAY_NS, INSERT), LeapSecond(DAY_NS, INSERT)], 3) == (DAY_NS, 0, INSERT)


@pytest.mark.parametrize(("day", "is_end"), [(FIRST, True), ("29 February 2028", False), ("1 March 2028", True)])
def test_a_month_ends_with_the_midnight_before_a_first_day(day: str, is_end: bool) -> None:
    assert ends_month(end_of_day(Calendar(day, 0).utc_ns(WALL_NS))) == is_end


@pytest.mark.parametrize(
    ("day", "by_s", "flags", "logged"),
    [
        (MIDDLE, 0, (1, 0, 0), []),
        (MIDDLE, 0, (1, 1, 1), []),
        (FIRST, 0, (1, 0, 0), ["disputed"]),
        (FIRST, 0, (2, 1, 0), ["disputed"]),
        (FIRST, 0, (1, 1, 0, 0, 0), ["disputed"]),
        (FIRST, -1, (0, 0, 1), ["disputed"]),
        (FIRST, 1, (2, 0), ["disputed"]),
        (FIRST, -1, (0, 1, 1), [-1]),
        (FIRST, 1, (1, 2, 2), [1]),
    ],
)
def test_an_ntp_client_and_its_own_client_follow_the_majority_at_the_end_of_a_month(
    simulated: Simulated, day: str, by_s: int, flags: tuple[int, ...], logged: list[Any]
) -> None:
    hosts = [f"127.0.0.1:{100 + number}" for number in range(len(flags))]
    for number, flag in enumerate(flags):
        settings = {"day": day, "by_s": by_s, "flag": flag, "stratum": 2 if number else 1}
        simulated.add(f"s{number}", OutsideServer, listen=f"udp://{hosts[number]}", **settings)
    simulated.add("clock", NtpClient, hosts=hosts, poll="1s", poll_max="1s", steers=True)
    simulated.add("leaf", NtpClient, servers=["clock"], poll_max="1s", steers=True)

    pass_midnight(simulated, Calendar(day, by_s), "clock", "leaf")

    assert leaps(simulated, "clock") == leaps(simulated, "leaf") == logged
    assert is_exact(simulated, "clock")
    assert is_exact(simulated, "leaf")


either_leap = pytest.mark.parametrize(("by_s", "flag"), [(-1, INSERT), (1, DELETE)], ids=["inserted", "deleted"])


def interrupt_the_start(stage: Simulated, by_s: int, has_measured: Callable[[], Any]) -> None:
    """Pause the clock `leaf` after its first measurement, until just after midnight. Then check its bounds."""
    clock = stage.kernel("leaf").clock
    stage.until(has_measured)
    assert clock.steering is None
    stage.pause("leaf", for_s=(MIDNIGHT_NS - stage.now_ns) / 1e9 + 0.1)
    stage.until(lambda: clock.steering is not None)
    pass_midnight(stage, Calendar(FIRST, by_s), "leaf")


@either_leap
@pytest.mark.parametrize("is_agreed", [False, True], ids=["disputed", "agreed"])
def test_an_ntp_client_that_starts_at_a_leap_second_drops_what_it_measured_before(
    simulated: Simulated, by_s: int, flag: int, is_agreed: bool
) -> None:
    simulated.add("s0", OutsideServer, by_s=by_s, flag=flag if is_agreed else 0)
    simulated.add("s1", OutsideServer, by_s=by_s, flag=flag)
    simulated.add("clock", NtpClient, servers=["s0", "s1"], poll_max="1s", steers=True)
    simulated.run(9.0)
    simulated.add("leaf", NtpClient, servers=["clock"], poll_max="1s", steers=True)

    interrupt_the_start(simulated, by_s, lambda: any(each.reach for each in simulated.actor("leaf")._sources.values()))

    assert is_exact(simulated, "leaf")


def test_a_falseticker_has_no_vote_on_a_leap_second(simulated: Simulated) -> None:
    simulated.add("liar", OutsideServer, day="1 August 2027", flag=INSERT)
    simulated.add("a", OutsideServer)
    simulated.add("b", OutsideServer, flag=INSERT)
    simulated.add("clock", NtpClient, servers=["liar", "a", "b"], poll_max="1s", steers=True)

    pass_midnight(simulated, Calendar(FIRST, 0), "clock")

    assert leaps(simulated, "clock") == ["disputed"]


@pytest.mark.parametrize(
    "source", [{"servers": ["time"]}, {"hosts": ["127.0.0.1"], "poll": "1s"}], ids=["link", "host"]
)
def test_the_setting_leap_orders_a_leap_second_on_any_day(simulated: Simulated, source: dict[str, Any]) -> None:
    offset_ns = Calendar(MIDDLE, 0).utc_ns(WALL_NS) - WALL_NS
    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123", leap="insert", offset=offset_ns)
    simulated.add("clock", NtpClient, steers=True, **source)
    simulated.add("leaf", NtpClient, servers=["clock"], steers=True)

    simulated.run(MIDNIGHT_NS / 1e9 + 1)

    assert leaps(simulated, "clock") == leaps(simulated, "leaf") == [-1]


@pytest.mark.parametrize(
    ("day", "by_s", "master", "logged"),
    [
        (FIRST, -1, {"flag": INSERT}, [-1]),
        (FIRST, -1, {"flag": INSERT, "late": "900ms"}, [-1]),
        (FIRST, -1, {"flag": INSERT, "late": -900_000_000, "sync": -4}, [-1]),
        (FIRST, -1, {"flag": INSERT, "late": "1h"}, [-1]),
        (FIRST, -1, {"flag": INSERT, "has_tai": False}, [-1]),
        (FIRST, 1, {"flag": DELETE, "late": "1h"}, [1]),
        (FIRST, 0, {"flag": INSERT | DELETE}, ["disputed"]),
        (MIDDLE, 0, {"flag": INSERT, "late": "1h"}, ["disputed"]),
        (MIDDLE, -1, {"flag": INSERT}, ["disputed"]),
    ],
    ids=str,
)
def test_a_ptp_clock_honours_the_flags_of_its_master(
    simulated: Simulated, day: str, by_s: int, master: dict[str, Any], logged: list[Any]
) -> None:
    simulated.add("master", OutsideMaster, day=day, by_s=by_s, **PTP | master)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, **PTP)

    pass_midnight(simulated, Calendar(day, by_s), "clock")

    assert leaps(simulated, "clock") == logged
    assert is_exact(simulated, "clock")
    assert logged == ["disputed"] or not simulated.logged("clock_stepped", "clock")


def test_a_ptp_clock_that_takes_over_before_a_leap_second_passes_it_on(simulated: Simulated) -> None:
    simulated.add(
        "master", OutsideMaster, by_s=-1, flag=INSERT, priority1=1, peers=["next", "clock"], announce=-2, sync=-2
    )
    simulated.add("next", PtpClock, steers=True, peers=["clock"], announce=-2, sync=-2)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, peers=["next"], announce=-2, sync=-2)
    simulated.run(5.0)
    simulated.kill("master", stay=True)

    pass_midnight(simulated, Calendar(FIRST, -1), "next", "clock")

    assert simulated.ask("clock", Status()).source == "next"
    assert leaps(simulated, "next") == leaps(simulated, "clock") == [-1]


@pytest.mark.parametrize("has_stand_in", [False, True])
def test_a_ptp_clock_without_its_master_at_midnight_corrects_the_old_offset_later(
    simulated: Simulated, has_stand_in: bool
) -> None:
    class AbsentMaster(OutsideMaster, Unplugged):
        pass

    simulated.add("master", AbsentMaster, by_s=-1, flag=INSERT, late="1h", priority1=1, gaps=((7, 18),), **PTP)
    if has_stand_in:
        simulated.add("next", PtpClock, steers=True, **PTP)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, **PTP)

    pass_midnight(simulated, Calendar(FIRST, -1), "clock", until_s=13)

    assert leaps(simulated, "clock") == [-1]
    assert is_exact(simulated, "clock")


def test_a_ptp_clock_that_starts_just_after_a_leap_second_knows_that_the_offset_is_old(simulated: Simulated) -> None:
    simulated.add("master", OutsideMaster, by_s=-1, flag=INSERT, late="3900ms", interface="lan", announce=1, sync=-3)
    simulated.until(lambda: simulated.now_ns >= MIDNIGHT_NS - 2 * SECOND_NS, within=20.0)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, interface="lan", announce=1, sync=-3)
    simulated.until(lambda: simulated.kernel("clock").clock.steering is not None)

    pass_midnight(simulated, Calendar(FIRST, -1), "clock", until_s=14)

    assert leaps(simulated, "clock") == [-1]


class StuckMaster(OutsideMaster):
    """Has the right UTC offset, and its flag from `since_s` on for ever."""

    since_s: int = 0

    def _flagged(self, send: Send) -> Send:
        send = super()._flagged(send)
        if not isinstance(send.message, Announce):
            return send
        is_set = self.clock.machine()[1] - WALL_NS >= self.since_s * SECOND_NS
        return Send(send.target, msgspec.structs.replace(send.message, leap=self.flag if is_set else 0))


@pytest.mark.parametrize(("by_s", "flag"), [(-1, INSERT), (1, DELETE), (0, INSERT)])
@pytest.mark.parametrize(("master", "late"), [(OutsideMaster, "12s"), (StuckMaster, "0s")])
def test_a_ptp_clock_that_starts_under_an_old_flag_holds_both_times_until_it_is_cleared(
    simulated: Simulated, by_s: int, flag: int, master: type[OutsideMaster], late: str
) -> None:
    calendar = Calendar(FIRST, by_s)
    simulated.add("master", master, by_s=by_s, flag=flag, late=late, **PTP)
    simulated.run(MIDNIGHT_NS / 1e9 + 3)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, **PTP)
    clock = simulated.kernel("clock").clock
    simulated.until(lambda: clock.steering is not None)
    assert not by_s or abs(clock.time_ns() - calendar.utc_ns(WALL_NS + simulated.now_ns)) < SECOND_NS // 10

    pass_midnight(simulated, calendar, "clock", until_s=17)

    assert leaps(simulated, "clock") == ["disputed"]
    assert is_exact(simulated, "clock") == (master is OutsideMaster)


@pytest.mark.parametrize(("by_s", "since_s", "logged"), [(-1, 0, [-1]), (0, 16, [])], ids=["left over", "too early"])
def test_a_ptp_clock_that_knows_the_offset_of_the_day_stays_exact_under_a_flag(
    simulated: Simulated, by_s: int, since_s: int, logged: list[Any]
) -> None:
    simulated.add("master", StuckMaster, by_s=by_s, flag=INSERT, since_s=since_s, **PTP)
    simulated.add("clock", PtpClock, slave_only=True, steers=True, **PTP)

    pass_midnight(simulated, Calendar(FIRST, by_s), "clock")

    assert leaps(simulated, "clock") == logged
    assert is_exact(simulated, "clock")


@pytest.mark.parametrize("lost_from_s", [0.5, 0.9])
def test_the_flag_of_an_old_announce_is_for_the_day_on_which_it_came(simulated: Simulated, lost_from_s: float) -> None:
    class LossyMaster(OutsideMaster):
        def _do(self, effects: list[Any]) -> None:
            after_s = (self.clock.machine()[1] - WALL_NS - MIDNIGHT_NS) / 1e9
            is_lost = {Sync: after_s < 1.0, Announce: lost_from_s < after_s < 1.5}
            super()._do([each for each in effects if not is_lost.get(type(getattr(each, "message", None)))])

    simulated.add("master", LossyMaster, by_s=-1, flag=INSERT, late="900ms", **PTP | {"sync": -4})
    simulated.add("clock", PtpClock, slave_only=True, steers=True, **PTP | {"sync": -4})
    simulated.until(lambda: simulated.kernel("clock").clock.steering is not None, within=20.0)

    pass_midnight(simulated, Calendar(FIRST, -1), "clock")

    assert leaps(simulated, "clock") == [-1]
    assert is_exact(simulated, "clock")


@either_leap
def test_a_ptp_clock_that_starts_at_a_leap_second_drops_what_it_measured_before(
    simulated: Simulated, by_s: int, flag: int
) -> None:
    rates = {"announce": -2, "sync": -2}
    simulated.add("master", OutsideMaster, by_s=by_s, flag=flag, priority1=1, peers=["next"], **rates)
    simulated.add("next", PtpClock, steers=True, peers=["leaf"], **rates)
    simulated.add("leaf", PtpClock, slave_only=True, steers=True, peers=["next"], **rates)
    simulated.kill("leaf", stay=True)
    simulated.run(5.0)
    simulated.kill("master", stay=True)
    simulated.run(3.0)
    simulated.start("leaf")
    simulated.run(1.0)

    interrupt_the_start(simulated, by_s, lambda: simulated.actor("leaf")._round_trip_ns)

    assert simulated.ask("leaf", Status()).source == "next"


@pytest.mark.extra
def test_a_seed_finds_nothing_wrong() -> None:
    assert verdict_of("tests/clocks/trials/leaps.yaml") == ("ok", "")
