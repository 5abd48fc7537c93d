"""The clock of a process: an interval with the truth in it, that never goes back, and a lease without any clock."""

from __future__ import annotations

import msgspec
import pytest

from zactor.clocks.clock import FOREVER_NS, SLEW_PPM, UNSYNCED, Clock, Interval, Lease, Steering
from zactor.recording.values import extension, thaw
from zactor.values.storing import stored

SECOND_NS = 1_000_000_000


class Machine:
    """A raw clock that a test moves."""

    def __init__(self) -> None:
        self.raw_ns = 1_000
        self.slept_ns = 0

    def clock(self) -> Clock:
        return Clock(lambda: self.raw_ns, lambda: (self.raw_ns, self.raw_ns + 77, self.raw_ns + self.slept_ns))


def steering(raw_ns: int, time_ns: int, error_ns: int = 100) -> Steering:
    return Steering(raw_ns, time_ns, time_ns - error_ns, time_ns + error_ns, 0, 10 * SECOND_NS)


def test_without_a_source_the_interval_is_endless_and_nothing_is_raised() -> None:
    clock = Machine().clock()

    assert clock.now() == UNSYNCED == Interval(-FOREVER_NS, FOREVER_NS, "unsynced")
    assert clock.time_ns() == 1_077


def test_the_interval_grows_with_age_and_is_held_over() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, 5_000))

    assert clock.now() == Interval(4_899, 5_101, "synced")
    machine.raw_ns += 20 * SECOND_NS
    assert clock.now() == Interval(4_900 + 20 * SECOND_NS - 1_000_001, 5_100 + 20 * SECOND_NS + 1_000_001, "holdover")


def test_neither_end_goes_back_when_more_is_known() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, 10_000, error_ns=1_000))
    before = clock.now()

    clock.steer(steering(machine.raw_ns, 9_500, error_ns=100))
    after = clock.now()
    machine.raw_ns += 2_000
    later = clock.now()

    assert after.earliest >= before.earliest
    assert after.latest == before.latest
    assert later.latest == 9_500 + 2_000 + 100 + 1


def test_a_step_may_go_back() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, 10 * SECOND_NS))
    clock.now()

    clock.steer(steering(machine.raw_ns, SECOND_NS), is_step=True)

    assert clock.now().earliest == SECOND_NS - 101


def test_one_number_comes_nearer_to_the_guess_without_a_leap() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, SECOND_NS, error_ns=10_000_000))
    first = clock.time_ns()

    clock.steer(steering(machine.raw_ns, SECOND_NS - 1_000_000, error_ns=10_000_000))
    machine.raw_ns += SECOND_NS
    second = clock.time_ns()
    machine.raw_ns += 10 * SECOND_NS
    third = clock.time_ns()

    assert second - first == SECOND_NS - SECOND_NS * SLEW_PPM // 1_000_000
    assert third == SECOND_NS - 1_000_000 + 11 * SECOND_NS


def test_one_number_stands_still_rather_than_go_back() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, 20_000))
    first = clock.time_ns()

    clock.steer(steering(machine.raw_ns, 10_000))
    machine.raw_ns += 5_000

    assert clock.time_ns() == first


def test_after_a_sleep_nothing_is_known() -> None:
    machine = Machine()
    clock = machine.clock()
    clock.steer(steering(machine.raw_ns, 10_000))
    machine.slept_ns = 7 * SECOND_NS  # long ago
    assert clock.has_slept(SECOND_NS) == 0
    assert clock.has_slept(9 * SECOND_NS) == 0  # somebody has set the wall clock

    machine.slept_ns += 3 * SECOND_NS

    assert clock.has_slept(9 * SECOND_NS) == 0
    assert clock.has_slept(12 * SECOND_NS) == 3 * SECOND_NS
    assert clock.now() == UNSYNCED


def test_a_lease_ends_earlier_for_its_holder_than_any_clock_says() -> None:
    lease = Lease(begun_ns=1_000, ttl_ns=10 * SECOND_NS)

    assert lease.left_ns(1_000) == 10 * SECOND_NS - 1_000_001
    assert lease.left_ns(1_000 + 10 * SECOND_NS - 1_000_001) == 0
    assert lease.left_ns(1_000 + 20 * SECOND_NS) == 0


def test_an_interval_does_not_end_before_it_begins() -> None:
    assert Interval(5, 5, "synced").off_ns(5) == 0
    with pytest.raises(AssertionError, match="does not end before"):
        Interval(5, 4, "synced")
    with pytest.raises(AssertionError, match="does not end before"):
        Steering(0, 5, 5, 4, 0, 0)


def test_an_inverted_interval_that_0_9_0_has_stored_opens_and_bounds_nothing() -> None:
    in_message = b"\x93\x05\x04\xa6synced"
    in_state = (
        b"\x93\xd6\x06dict\x91\xa1a\x91\x94\xc7\x05\x06class\xb3zactor.clocks.clock\xa8Interval"
        b"\x83\xa8earliest\x05\xa6latest\x04\xa6status\xa6synced"
    )
    in_recording = b"\xc7/\x01\x94\xa6struct\xb3zactor.clocks.clock\xa8Interval\x93\x05\x04\xa6synced"

    assert msgspec.msgpack.decode(in_message, type=Interval) == UNSYNCED
    assert stored.loads(in_state) == {"a": UNSYNCED}
    assert thaw(msgspec.msgpack.decode(in_recording, ext_hook=extension)) == UNSYNCED
    assert stored.loads(stored.dumps(Interval(4, 5, "holdover"))) == Interval(4, 5, "holdover")
