"""`Cron`: its times beside croniter's, and its timers in plain actors, durable actors and entities."""

from __future__ import annotations

import itertools
import random
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from croniter import croniter

from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, ActorFailed, Cron, Message, on
from zactor.cron import SECOND_NS, check_due_field, last_time_ns, next_time_ns

if HAS_PLATFORM:
    from zactor.stateful.entities.entity import EntityTimers

ZONES = ("Europe/Berlin", "America/New_York", "Australia/Lord_Howe")
LINES = (
    "0 6 * * *",
    "15 2 * * *",
    "45 1 * * *",
    "0 3 * * 0",
    "0 0 L * *",
    "30 9 13 * 5",
    "10 */3 * * 0",
    "*/20 * * * 0",
)
YEAR_S = 366 * 86_400


class Report(Message[None]):
    due: datetime | None = None


class Vague(Message[None]):
    due: str = ""


class Begin(Message[int]):
    line: str = ""
    is_vague: bool = False


class End(Message[bool]):
    timer: int


class Reporter(Actor):
    schedule: Cron | None = None

    def on_start(self):
        if self.schedule is not None:
            self.every(self.schedule, Report())

    @on
    def begin(self, message: Begin) -> int:
        self.has_begun = True
        return self.every(Cron(message.line), Vague() if message.is_vague else Report()) if message.line else 0

    @on
    def end(self, message: End) -> bool:
        return self.cancel(message.timer)

    @on
    def report(self, message: Report | Vague) -> None:
        self.log.info("report", due=message.due.isoformat(), late_s=self.wall_ns() / 1e9 - message.due.timestamp())


class DurableReporter(Reporter, durable=HAS_PLATFORM):
    pass


class KeyedReporter(Reporter, **KEYED):
    pass


OF_THE_PLATFORM = [pytest.param(shape, marks=pytest.mark.platform) for shape in ("durable", "entity")]
SHAPES = {
    "plain": (Reporter, {}),
    "durable": (DurableReporter, {}),
    "entity": (KeyedReporter, {"shards": 1}),
    "copies": (DurableReporter, {"copies": 3}),
}


def add(stage, shape, schedule=None):
    kind, keys = SHAPES[shape]
    stage.add("reports", kind, schedule=schedule, **keys)
    address = "reports:1" if shape == "entity" else "reports"
    stage.ask(address, Begin(), 30)
    return address


def reported(stage):
    return [datetime.fromisoformat(each["due"]) for each in stage.logged("report")]


def gaps_s(stage):
    times = reported(stage)
    return [(later - earlier).total_seconds() for earlier, later in itertools.pairwise(times)]


def compare_with_croniter(cron, ours):
    """The two agree, except that croniter fires twice for a time that the zone has twice."""
    zone = ZoneInfo(cron.zone)
    moments = {each.timestamp() for each in ours}
    theirs = {min(moments)}
    times = croniter(cron.line, ours[0].astimezone(zone))
    while (moment := times.get_next(float)) <= max(moments):
        theirs.add(moment)
    assert moments <= theirs
    for moment in theirs - moments:
        again = datetime.fromtimestamp(moment, zone)
        assert again.fold == 1
        assert again.replace(fold=0).timestamp() in moments


@pytest.mark.costly
@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("line", LINES)
def test_a_year_agrees_with_croniter(line, zone):
    cron = Cron(line, zone)
    times = [cron.next_after(datetime(2027, 1, 1, tzinfo=UTC))]
    while times[-1].year == 2027:
        times.append(cron.next_after(times[-1]))

    compare_with_croniter(cron, times)


@pytest.mark.extra
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("shape", ["plain", "durable"])
def test_a_virtual_year_has_one_report_a_day_on_time(virtual, shape, zone):
    add(virtual, shape, Cron("15 2 * * *", zone))
    virtual.run(YEAR_S)

    assert len({each.date() for each in reported(virtual)}) == len(reported(virtual)) == 366
    assert all(abs(each["late_s"]) < 0.01 for each in virtual.logged("report"))
    compare_with_croniter(Cron("15 2 * * *", zone), reported(virtual))


@pytest.mark.parametrize(
    ("line", "zone", "after", "expected"),
    [
        ("30 2 * * *", "Europe/Berlin", "2027-03-28T00:00+01:00", "2027-03-28T03:00+02:00"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-31T02:30+02:00", "2027-11-01T02:30+01:00"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-31T02:10+01:00", "2027-11-01T02:30+01:00"),
        ("30 * * * *", "Europe/Berlin", "2027-10-31T02:30+02:00", "2027-10-31T02:30+01:00"),
        ("15 2 * * *", "Australia/Lord_Howe", "2027-10-03T00:00+10:30", "2027-10-03T02:30+11:00"),
        ("0 */3 * * *", "Australia/Lord_Howe", "2027-10-03T00:00+10:30", "2027-10-03T03:00+11:00"),
        ("@monthly", "UTC", "2027-01-01T00:00+00:00", "2027-02-01T00:00+00:00"),
    ],
)
def test_a_skipped_time_fires_after_the_gap_and_a_doubled_time_once(line, zone, after, expected):
    assert Cron(line, zone).next_after(datetime.fromisoformat(after)).isoformat(timespec="minutes") == expected


def test_the_last_missed_time_is_that_of_a_walk_through_all():
    rng = random.Random(1)
    for _ in range(40):
        cron = Cron(rng.choice(LINES), rng.choice(ZONES))
        first_ns = last_ns = next_time_ns(cron, rng.randrange(18 * 10**17, 19 * 10**17))
        now_ns = first_ns + rng.randrange(10 * 86_400) * SECOND_NS
        while next_time_ns(cron, last_ns) <= now_ns:
            last_ns = next_time_ns(cron, last_ns)
        assert last_time_ns(cron, first_ns, now_ns) == last_ns


@pytest.mark.parametrize("shape", ["plain", *OF_THE_PLATFORM])
def test_a_handler_sets_a_schedule_and_cancels_it(simulated, shape):
    address = add(simulated, shape)
    timer = simulated.ask(address, Begin(line="*/2 * * * * *"))
    simulated.run(6)

    assert simulated.ask(address, End(timer=timer))
    simulated.run(5)
    assert gaps_s(simulated) == [2, 2]
    with pytest.raises(ActorFailed, match=r"declare it as `due: datetime \| None = None`"):
        simulated.ask(address, Begin(line="@daily", is_vague=True))


@pytest.mark.parametrize("shape", ["durable", "entity"])
@pytest.mark.platform
def test_missed_times_count_as_one_which_is_the_last(simulated, shape):
    add(simulated, shape, Cron("*/4 * * * * *", "Asia/Kathmandu"))
    simulated.until(lambda: bool(reported(simulated)))
    simulated.run(0.5)
    simulated.kill("reports", stay=True)
    simulated.run(12)
    simulated.start("reports")
    simulated.run(5)

    assert gaps_s(simulated) == [12, 4]
    assert reported(simulated)[0].utcoffset() == timedelta(hours=5, minutes=45)


@pytest.mark.platform
def test_with_copies_each_time_fires_once(simulated):
    add(simulated, "copies", Cron("*/4 * * * * *"))
    for count in (1, 2):
        simulated.until(lambda count=count: len(reported(simulated)) == count)
        simulated.run(3.99 if count == 1 else 0.5)
        simulated.kill(simulated.leader("reports"))
    simulated.run(5)

    assert gaps_s(simulated) == [4, 4]


@pytest.mark.parametrize("shape", ["plain", *OF_THE_PLATFORM])
def test_a_clock_that_is_set_back_repeats_no_time(simulated, shape):
    add(simulated, shape, Cron("*/2 * * * * *"))
    simulated.run(3)
    simulated.do("step", "reports", by_ns=-5 * SECOND_NS)
    simulated.run(10)

    assert set(gaps_s(simulated)) == {2}
    assert 3 <= len(reported(simulated)) <= 5


@pytest.mark.parametrize(
    ("line", "zone", "text"),
    [
        ("0 6 * *", "UTC", "wrong number of fields"),
        ("0 25 * * *", "UTC", "bad hour"),
        ("0 0 * * 5#1/2", "UTC", "bad"),
        ("*/90 * * * *", "UTC", "/90 for the minute.*timedelta"),
        ("0 0 1,*/36 * * *", "UTC", "/36 for the hour"),
        ("0 6 */45 * *", "UTC", "/45 for the day of the month"),
        ("0 6 * * sat-sun", "UTC", "write sat,sun for sat-sun"),
        ("0 6 * * FRI-MON", "UTC", "write fri-sat,sun-mon for fri-mon"),
        ("0 6 * * 6-0", "UTC", "write sat,sun for 6-0"),
        ("0 22-02 * * *", "UTC", "write 22-23,0-2 for 22-02"),
        ("0 22-4/2 * * *", "UTC", "write 22,0,2,4 for 22-4/2"),
        ("0 0 6 1 nov-feb *", "UTC", "write nov-dec,jan-feb for nov-feb"),
        ("0 6 30 2 *", "UTC", "never fires"),
        ("0 6 */31 2 MON#5", "UTC", "never fires"),
        ("0 6 * * *", "Berlin", "Did you mean 'Europe/Berlin'"),
        ("0 6 * * *", "../x", "no time zone"),
    ],
)
def test_a_wrong_line_or_zone_is_refused_with_an_example(line, zone, text):
    with pytest.raises(ValueError, match=text) as raised:
        Cron(line, zone)
    assert 'Cron("0 6 * * *", "Europe/Berlin")' in str(raised.value)
    assert str(raised.value).startswith("test_cron.py:")


@pytest.mark.parametrize("first", range(1, 7))
def test_the_fix_for_a_backward_range_has_the_days_that_were_meant(first):
    for last in range(first):
        with pytest.raises(ValueError, match="so write") as raised:
            Cron(f"0 6 * * {first}-{last}")
        cron = Cron(f"0 6 * * {str(raised.value).partition('so write ')[2].split()[0]}")
        days = {cron.next_after(datetime(2027, 1, day, tzinfo=UTC)).isoweekday() % 7 for day in range(1, 9)}
        assert days == {*range(first, 7), *range(last + 1)}


def test_a_due_time_of_the_user_is_not_replaced():
    with pytest.raises(ValueError, match="which Cron would overwrite"):
        check_due_field(Report(due=datetime(2027, 1, 1, tzinfo=UTC)), Cron("@daily"))


@pytest.mark.parametrize("shape", ["plain", *OF_THE_PLATFORM])
def test_the_clock_of_a_handler_is_never_before_the_time_that_was_due(simulated, shape):
    add(simulated, shape, Cron("* * * * * *"))
    simulated.run(20)

    assert set(gaps_s(simulated)) == {1}
    assert min(each["late_s"] for each in simulated.logged("report")) >= 0


@pytest.mark.platform
def test_a_long_turn_gives_no_entity_a_time_after_its_clock(virtual, monkeypatch):
    add(virtual, "entity", Cron("* * * * * *"))
    virtual.ask("reports:2", Begin())
    world = virtual.kernel("reports").world
    take = EntityTimers.take

    def take_late(timers, number):
        with monkeypatch.context() as during:
            late_ns = world.wall_ns() + 1_300_000_000
            during.setattr(type(world), "wall_ns", lambda _world: late_ns)
            return take(timers, number)

    monkeypatch.setattr(EntityTimers, "take", take_late)
    virtual.run(5)

    assert len(set(reported(virtual))) == 5
    assert min(each["late_s"] for each in virtual.logged("report")) >= 0
