"""An ordinary clock (IEEE 1588-2019): its states, which masters count, and what it ignores."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.ptp.announce import DefaultDataSet
from nodes.ptp.delay import DelayMeasurement
from nodes.ptp.messages import Announce, DelayReq, DelayResp, FollowUp, PortIdentity, Sync
from nodes.ptp.ordinary_clock import DELAY, RECEIPT, OrdinaryClock
from nodes.ptp.port import TABLE, Event, State, next_state
from zactor.clocks.bounds import DRIFT_PPM
from zactor.sansio.effects import CancelTimer, Effect, Note, Send, SetTimer

SECOND_NS = 1_000_000_000
ME, BETTER, WORSE = PortIdentity(50), PortIdentity(10), PortIdentity(90)


def announce(source: PortIdentity, sequence: int = 1, **given: int) -> Announce:
    return Announce(source=source, sequence=sequence, grandmaster=source.clock, **given)


def clock(**given: Any) -> OrdinaryClock:
    found = OrdinaryClock(DefaultDataSet(ME, **given), ["other"], lambda: 0.5)
    found.start()
    return found


def slave(**given: Any) -> OrdinaryClock:
    """A clock that follows `BETTER`."""
    found = clock(**given)
    found.on_announce(announce(BETTER, 1), "a", 0)
    found.on_announce(announce(BETTER, 2), "a", SECOND_NS)
    assert found.state == "UNCALIBRATED"
    return found


def asked(clock: OrdinaryClock, left_ns: int) -> int:
    """The number of the request that a clock sends when it is time, and it leaves then."""
    (sent,) = clock.on_timer(DELAY, 0)
    assert isinstance(sent, Send)
    assert isinstance(sent.message, DelayReq)
    clock.on_left(sent.message, left_ns)
    return sent.message.sequence


def states(effects: list[Effect]) -> list[object]:
    return [effect.fields["state"] for effect in effects if isinstance(effect, Note)]


@pytest.mark.parametrize(
    ("state", "event", "after"),
    [
        ("INITIALIZING", "INITIALIZED", "LISTENING"),
        ("LISTENING", "ANNOUNCE_RECEIPT_TIMEOUT_EXPIRES", "MASTER"),
        ("LISTENING", "BMC_MASTER", "PRE_MASTER"),
        ("LISTENING", "BMC_SLAVE", "UNCALIBRATED"),
        ("LISTENING", "BMC_PASSIVE", "PASSIVE"),
        ("PRE_MASTER", "QUALIFICATION_TIMEOUT_EXPIRES", "MASTER"),
        ("PRE_MASTER", "BMC_SLAVE", "UNCALIBRATED"),
        ("MASTER", "BMC_SLAVE", "UNCALIBRATED"),
        ("MASTER", "BMC_MASTER", "MASTER"),
        ("MASTER", "ANNOUNCE_RECEIPT_TIMEOUT_EXPIRES", "MASTER"),
        ("PASSIVE", "ANNOUNCE_RECEIPT_TIMEOUT_EXPIRES", "MASTER"),
        ("UNCALIBRATED", "MASTER_CLOCK_SELECTED", "SLAVE"),
        ("SLAVE", "SYNCHRONIZATION_FAULT", "UNCALIBRATED"),
        ("SLAVE", "BMC_SLAVE", "SLAVE"),
        ("SLAVE", "BMC_PASSIVE", "PASSIVE"),
        ("SLAVE", "FAULT_DETECTED", "FAULTY"),
        ("FAULTY", "FAULT_CLEARED", "INITIALIZING"),
        ("FAULTY", "BMC_SLAVE", "FAULTY"),
        ("SLAVE", "DESIGNATED_DISABLED", "DISABLED"),
        ("DISABLED", "DESIGNATED_ENABLED", "INITIALIZING"),
        ("DISABLED", "POWERUP", "INITIALIZING"),
    ],
)
def test_table_29_what_follows_a_state(state: State, event: Event, after: State) -> None:
    assert next_state(state, event) == after


def test_table_29_no_state_is_left_without_a_way_out() -> None:
    assert {state for state, _ in TABLE} == {*TABLE.values()}


def test_9_2_6_12_a_clock_that_hears_nobody_becomes_master() -> None:
    alone = clock()

    effects = alone.on_timer(RECEIPT, 3 * SECOND_NS)

    assert states(effects) == ["MASTER"]
    assert SetTimer("announce", 0) in effects


def test_9_2_6_12_a_master_is_waited_for_by_each_up_to_an_interval_longer() -> None:
    patience = []
    for chance in (0.0, 0.25, 0.75):
        found = OrdinaryClock(DefaultDataSet(ME), ["other"], lambda chance=chance: chance)  # type: ignore[misc]
        patience += [each.delay_ns for each in found.start() if isinstance(each, SetTimer)]

    assert patience == [3 * SECOND_NS, 3.25 * SECOND_NS, 3.75 * SECOND_NS]


def run(clock: OrdinaryClock, heard: list[tuple[float, Announce]], until_s: float) -> list[tuple[float, object]]:
    """Let a clock hear these announcements, and its timers be due. Returns its states, each with its time."""
    timers: dict[str, float] = {RECEIPT: 3.5}
    seen: list[tuple[float, object]] = []
    now_s = 0.0
    while True:
        name = min(timers, key=timers.__getitem__, default="")
        now_s = min(timers.get(name, until_s), heard[0][0] if heard else until_s)
        if now_s >= until_s:
            return seen
        if heard and heard[0][0] == now_s:
            message = heard.pop(0)[1]
            effects = clock.on_announce(message, f"{message.source.clock}", int(now_s * SECOND_NS))
        else:
            del timers[name]
            effects = clock.on_timer(name, int(now_s * SECOND_NS))
        for effect in effects:
            if isinstance(effect, SetTimer):
                timers[effect.name] = now_s + effect.delay_ns / SECOND_NS
            elif isinstance(effect, CancelTimer):
                timers.pop(effect.name, None)
        seen += [(now_s, state) for state in states(effects)]


@pytest.mark.parametrize("others", [(), (PortIdentity(90),)], ids=["alone", "beside a worse one"])
def test_9_2_6_12_the_second_of_two_primary_clocks_leads_when_the_first_is_gone(
    others: tuple[PortIdentity, ...],
) -> None:
    second = clock(clock_class=7)
    heard = [(float(second_), announce(BETTER, second_, clock_class=6)) for second_ in range(1, 11)]
    heard += [(second_ + 0.5, announce(worse, second_)) for worse in others for second_ in range(11, 30)]

    seen = run(second, heard, 30.0)

    assert seen[0] == (2.0, "PASSIVE")
    assert seen[-1][1] == "MASTER"
    assert seen[-1][0] <= 16.0


def test_of_three_primary_clocks_the_third_waits_for_the_second() -> None:
    third = clock(clock_class=8)
    heard = [(float(second), announce(BETTER, second, clock_class=6)) for second in range(1, 11)]
    heard += [(second + 0.5, announce(PortIdentity(20), second, clock_class=7)) for second in range(11, 30)]

    assert run(third, sorted(heard, key=lambda each: each[0]), 40.0) == [(2.0, "PASSIVE"), (33.0, "MASTER")]


def test_an_announce_that_was_overtaken_is_an_older_one() -> None:
    found = slave()
    found.on_announce(announce(BETTER, 4, priority1=5), "a", 2 * SECOND_NS)

    found.on_announce(announce(BETTER, 3, priority1=7), "a", 3 * SECOND_NS)

    assert found.parent == announce(BETTER, 4, priority1=5)
    found.on_announce(announce(BETTER, 60_000, priority1=9), "a", 4 * SECOND_NS)  # it was started again
    assert found.parent == announce(BETTER, 60_000, priority1=9)


def test_9_3_2_who_has_announced_himself_once_is_no_master_yet() -> None:
    listening = clock()

    assert listening.on_announce(announce(BETTER, 1, interval=1), "a", 0) == [SetTimer(RECEIPT, 7 * SECOND_NS)]
    assert listening.on_announce(announce(BETTER, 2), "a", 5 * SECOND_NS) == []  # not within four intervals
    assert states(listening.on_announce(announce(BETTER, 3), "a", 6 * SECOND_NS)) == ["UNCALIBRATED"]


def test_9_3_2_5_nobody_follows_a_master_that_is_too_far_away() -> None:
    listening = clock()
    for number in range(5):
        listening.on_announce(announce(BETTER, number, steps_removed=255), "a", number * SECOND_NS)

    assert listening.state == "LISTENING"


def test_a_worse_master_makes_one_master_oneself_and_a_better_one_its_slave() -> None:
    listening = clock()
    for number in range(2):
        listening.on_announce(announce(WORSE, number), "c", number * SECOND_NS)
    seen = [listening.state]
    listening.on_timer("qualification", 2 * SECOND_NS)
    seen.append(listening.state)

    for number in range(2):
        listening.on_announce(announce(BETTER, number), "a", (3 + number) * SECOND_NS)

    assert [*seen, listening.state] == ["PRE_MASTER", "MASTER", "UNCALIBRATED"]


def test_one_that_is_only_a_slave_never_leads() -> None:
    only = clock(is_slave_only=True)

    only.on_timer(RECEIPT, 3 * SECOND_NS)
    for number in range(2):
        only.on_announce(announce(WORSE, number), "c", (4 + number) * SECOND_NS)

    assert only.state == "UNCALIBRATED"


def test_11_3_an_exchange_has_four_times() -> None:
    found = slave()
    found.on_sync(Sync(source=BETTER, sequence=7), "a", came_ns=1_100)
    found.on_follow_up(FollowUp(source=BETTER, sequence=7, origin_ns=5_000, correction_ns=10), "a")
    number = asked(found, 1_300)

    measured = found.on_delay_resp(
        DelayResp(source=BETTER, sequence=number, requester=ME, received_ns=5_320, correction_ns=20), "a", 0
    )

    assert isinstance(measured, DelayMeasurement)
    assert measured.exchange == (1_300, 5_300, 5_010, 1_100)


@pytest.mark.parametrize(("left_ns", "drifts"), [(2 * SECOND_NS, 2), (0, 3)], ids=["actor", "packet"])
def test_the_error_of_an_exchange_grows_with_the_age_of_its_sync(left_ns: int, drifts: int) -> None:
    """The master's clock drifts, and so does its estimate of that drift. With packets the slave's clock counts, too."""
    found = slave()
    found.on_sync(Sync(source=BETTER, sequence=7), "a", came_ns=SECOND_NS)
    found.on_follow_up(FollowUp(source=BETTER, sequence=7, origin_ns=SECOND_NS), "a")
    number = asked(found, SECOND_NS)
    answer = DelayResp(source=BETTER, sequence=number, requester=ME, received_ns=SECOND_NS, left_ns=left_ns)

    measured = found.on_delay_resp(answer, "a", 2 * SECOND_NS)

    assert isinstance(measured, DelayMeasurement)
    assert measured.bound_ns == pytest.approx(drifts * DRIFT_PPM * 1000, abs=10)


def test_9_5_5_a_follow_up_may_overtake_its_sync() -> None:
    found = slave()

    assert found.on_follow_up(FollowUp(source=BETTER, sequence=7, origin_ns=5_000), "a") == []
    (soon,) = found.on_sync(Sync(source=BETTER, sequence=7), "a", came_ns=1_100)

    assert isinstance(soon, SetTimer)
    assert soon.name == DELAY


def test_what_is_not_for_us_is_ignored_and_counted() -> None:
    found = slave()
    found.on_announce(announce(BETTER, domain=3), "a", 0)
    found.on_announce(announce(ME), "me", 0)
    found.on_sync(Sync(source=WORSE, sequence=1), "c", 0)
    for number in (9, 10):
        found.on_follow_up(FollowUp(source=BETTER, sequence=number, origin_ns=0), "a")
    found.on_delay_resp(DelayResp(source=BETTER, sequence=1, requester=WORSE, received_ns=0), "a", 0)
    found.on_delay_req(DelayReq(source=WORSE, sequence=1), "c", 0)

    assert found.refused == {
        "another domain (7.1)": 1,
        "its own identity (9.3.2.5)": 1,
        "not of its master (9.5.4)": 1,
        "a Follow_Up without its Sync (9.5.5)": 1,
        "a Delay_Resp for somebody else (9.5.7)": 1,
    }
    assert found.state == "UNCALIBRATED"


def test_an_actor_is_asked_some_times_and_the_shortest_ways_count() -> None:
    found = slave()
    found.on_sync(Sync(source=BETTER, sequence=7), "a", came_ns=100)
    found.on_follow_up(FollowUp(source=BETTER, sequence=7, origin_ns=1), "a")
    number = asked(found, 1_000)
    for there_ns, back_ns in ((90, 30), (20, 80), (50, 50), (70, 10), (40, 40)):
        answer = DelayResp(source=BETTER, sequence=number, requester=ME, received_ns=1_000 + there_ns, left_ns=2_000)
        done = found.on_delay_resp(answer, "a", 2_000 + back_ns)
        for sent in done if isinstance(done, list) else ():
            assert isinstance(sent, Send)
            assert isinstance(sent.message, DelayReq)
            found.on_left(sent.message, 1_000)
            number = sent.message.sequence

    assert isinstance(done, DelayMeasurement)
    assert done.exchange.delay_ns == pytest.approx(20 + 10, abs=1)
    assert done.exchange.offset_ns == pytest.approx(5, abs=1)


def test_7_5_2_of_two_masters_of_one_identity_the_first_is_heard() -> None:
    found = slave()

    found.on_announce(announce(BETTER, 3), "impostor", 2 * SECOND_NS)
    found.on_sync(Sync(source=BETTER, sequence=3), "impostor", 0)

    assert found.master == "a"
    assert found.refused == {"two masters of one identity (7.5.2)": 1, "not of its master (9.5.4)": 1}


def test_when_a_master_is_gone_the_next_one_is_known_by_name() -> None:
    found = slave()
    for number in range(3):
        found.on_announce(announce(PortIdentity(20), number), "b", (2 + number) * SECOND_NS)

    found.on_timer(RECEIPT, 5 * SECOND_NS)

    assert found.parent is not None
    assert (found.parent.source.clock, found.master) == (20, "b")


def test_9_3_2_5_a_clock_that_flaps_is_no_master() -> None:
    listening = clock()

    for number in range(5):
        listening.on_announce(announce(BETTER, number), "a", 5 * number * SECOND_NS)

    assert listening.state == "LISTENING"
    assert listening.refused == {"a master that announces too rarely (9.3.2.5)": 4}


def test_a_clock_that_leads_speaks_as_often_as_it_says_itself() -> None:
    found = slave()
    found.on_sync(Sync(source=BETTER, sequence=7, interval=3), "a", came_ns=0)
    assert found.sync_interval == 3

    found.on_timer(RECEIPT, 20 * SECOND_NS)

    assert (found.state, found.sync_interval) == ("MASTER", 0)


def test_7_4_2_one_way_that_takes_longer_can_be_told() -> None:
    """The master is 1000 ahead, 300 there and 100 back: without a word that looks like 900."""
    found = slave(asymmetry_ns=100)
    found.on_sync(Sync(source=BETTER, sequence=7, correction_ns=50), "a", came_ns=350)
    found.on_follow_up(FollowUp(source=BETTER, sequence=7, origin_ns=1_000), "a")
    number = asked(found, 400)

    measured = found.on_delay_resp(DelayResp(source=BETTER, sequence=number, requester=ME, received_ns=1_500), "a", 0)

    assert isinstance(measured, DelayMeasurement)
    assert measured.exchange.offset_ns == 1_000


def test_7_7_2_4_a_master_says_how_often_it_may_be_asked() -> None:
    found = slave()
    seen = []
    for number in range(8):
        now_ns = (number + 1) * SECOND_NS // 4
        found.on_sync(Sync(source=BETTER, sequence=number), "a", came_ns=now_ns)
        found.on_follow_up(FollowUp(source=BETTER, sequence=number, origin_ns=now_ns), "a")
        for sent in found.on_timer(DELAY, now_ns):
            assert isinstance(sent, Send)
            assert isinstance(sent.message, DelayReq)
            seen.append(number)
            found.on_left(sent.message, now_ns)
            sequence = sent.message.sequence
            answer = DelayResp(source=BETTER, sequence=sequence, requester=ME, received_ns=now_ns, interval=-1)
            found.on_delay_resp(answer, "a", now_ns)

    assert seen == [0, 2, 4, 6]


def test_a_master_tells_each_slave_when_it_was_heard() -> None:
    master = clock()
    master.on_timer(RECEIPT, 0)

    (answer,) = master.on_delay_req(DelayReq(source=WORSE, sequence=4), "c", 99)

    assert answer == Send("c", DelayResp(source=ME, sequence=4, requester=WORSE, received_ns=99, interval=0))


@pytest.mark.parametrize(
    ("of_sync", "of_response", "accuracy", "because"),
    [
        (0, 0, 0xFE, ""),
        (20_000_000, 0, 0xFE, "negative round trip"),
        (0, 20_000_000, 0xFE, "negative round trip"),
        (20_000_000, 0, 0x30, "negative round trip"),
        (0, 0, 0x31, "wrong by more than 10 s"),
    ],
)
def test_an_exchange_that_gives_no_bound_is_refused(
    of_sync: int, of_response: int, accuracy: int, because: str
) -> None:
    found = slave()
    found.on_announce(announce(BETTER, 3, accuracy=accuracy), "a", SECOND_NS)
    found.on_sync(Sync(source=BETTER, sequence=1), "a", 1_300)
    found.on_follow_up(FollowUp(source=BETTER, sequence=1, origin_ns=1_000, correction_ns=of_sync), "a")
    sequence = asked(found, 2_000)
    response = DelayResp(source=BETTER, sequence=sequence, requester=ME, received_ns=2_300, correction_ns=of_response)

    result = found.on_delay_resp(response, "a", 2_600)

    assert isinstance(result, DelayMeasurement) == (not because)
    assert [because in each for each in found.refused] == ([True] if because else [])
