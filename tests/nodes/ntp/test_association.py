"""One server as its client knows it: RFC 5905, 8, 10 and 13, and RFC 9769."""

from __future__ import annotations

import random
from typing import Any

import pytest

from nodes.ntp.association import BURST_COUNTS, MISSED_MAX, UDP_TRIES_MAX, Association
from nodes.ntp.clockfilter import ClockFilter
from nodes.ntp.messages import Request, Response
from nodes.ntp.packet import code, from_ns, identity
from nodes.ntp.system import SystemProcess
from zactor.clocks.bounds import Exchange

SECOND_NS = 1_000_000_000
TIME_NS = 1_700_000_000 * SECOND_NS


class Wire:
    """A server that is `TIME_NS` ahead, 1 ms away in both directions."""

    def __init__(self, **given: Any) -> None:
        options: dict[str, Any] = {"is_near": False, "udp": "x:1"} | given
        self.source = Association("time", random.Random(1).getrandbits, (0, 3), **options)
        self.now_ns = 0

    def respond(self, request: Request, **fields: Any) -> Response:
        there_ns = self.now_ns + 1_000_000 + TIME_NS
        given = {"origin": request.transmit, "receive": from_ns(there_ns), "transmit": from_ns(there_ns + 1_000)}
        return Response(**{"stratum": 1, **given, **fields})

    def poll(self, **fields: Any) -> Request | str:
        """Ask, and be answered."""
        request = self.source.ask(self.now_ns)
        response = self.respond(request, **fields)
        result = self.source.on_response(response, self.now_ns + 2_001_000, TIME_NS)
        self.now_ns += SECOND_NS
        return result


def test_an_exchange_tells_how_far_the_other_clock_is_ahead() -> None:
    wire = Wire()

    assert [wire.poll() for _ in range(4)] == ["acquired", "", "", ""]

    assert abs(wire.source.estimator.offset_at(wire.now_ns) - TIME_NS) < 1_000
    assert (wire.source.reach, wire.source.filter.delay_ns) == (0b1111, 2_000_000)
    assert wire.source.is_fit


def test_section_8_an_answer_that_nobody_asked_for_is_dropped() -> None:
    wire = Wire()
    request = wire.source.ask(0)
    response = wire.respond(request)

    assert wire.source.on_response(wire.respond(request, origin=request.transmit ^ 2), 5, TIME_NS) == "bogus"
    assert wire.source.on_response(response, 2_001_000, TIME_NS) == "acquired"
    assert wire.source.on_response(response, 2_001_000, TIME_NS) == "duplicate"
    assert wire.source.refused == {"bogus": 1, "duplicate": 1}


@pytest.mark.parametrize(
    ("fields", "because"),
    [
        ({"leap": 3}, "unsynchronized"),
        ({"stratum": 16}, "unsynchronized"),
        ({"receive": 0}, "header"),
        ({"transmit": 0}, "header"),
        ({"reference": from_ns(TIME_NS + SECOND_NS)}, "header"),
        ({"root_delay_ns": -SECOND_NS}, "header"),
        ({"root_dispersion_ns": 2 * SECOND_NS}, "distance"),
        ({"root_delay_ns": 4 * SECOND_NS}, "distance"),
        ({"transmit": from_ns(TIME_NS + 2 * SECOND_NS)}, "delay"),
        ({"stratum": 0, "reference_id": code("XYZW")}, "kiss"),
    ],
)
def test_section_8_an_answer_that_makes_no_sense_is_refused(fields: dict[str, Any], because: str) -> None:
    wire = Wire()

    assert wire.poll(**fields) == because
    assert not wire.source.reach


def test_section_7_4_kisses_of_death_are_obeyed() -> None:
    wire = Wire()
    assert wire.poll(stratum=0, reference_id=code("RATE")) == "kiss RATE"
    assert wire.source.poll == 1
    assert not wire.source.is_denied

    assert wire.poll(stratum=0, reference_id=code("DENY")) == "kiss DENY"
    assert wire.source.is_denied


def test_section_7_4_a_server_without_the_time_says_no_more_than_that() -> None:
    wire = Wire()

    assert wire.poll(stratum=0, leap=3, reference_id=code("INIT")) == "unsynchronized"
    assert wire.poll(stratum=0, leap=3) == "unsynchronized"
    assert wire.source.status(wire.now_ns, 0).state == "unsynchronized"
    for _ in range(2):
        wire.source.ask(wire.now_ns)
    assert wire.source.status(wire.now_ns, 0).state == "unreachable"


def test_appendix_a_who_has_the_time_from_us_is_no_server() -> None:
    wire = Wire(own=identity("client"))

    assert wire.poll(stratum=2, reference_id=identity("client")) == "loop"
    assert wire.poll(stratum=2, reference_id=identity("other")) == "acquired"


def test_a_server_that_has_the_time_from_us_contradicts_nobody() -> None:
    wire = Wire(own=identity("client"))
    wire.source.contradicts = ("other",)
    wire.poll(stratum=2, reference_id=identity("client"))

    SystemProcess(0).update(wire.now_ns, [wire.source])

    found = wire.source.status(wire.now_ns, 0)
    assert (found.state, found.contradicts) == ("loop", ())


def test_appendix_a_a_server_of_others_is_asked_less_often_the_longer_it_is_silent() -> None:
    wire = Wire()
    assert wire.poll() == "acquired"
    polls = []
    for _ in range(12):
        wire.source.ask(wire.now_ns)
        polls.append(wire.source.poll)

    assert polls == [0] * 8 + [1, 2, 3, 3]
    wire.poll()
    assert wire.source.poll == 0


def test_section_13_who_does_not_answer_eight_times_is_unreachable() -> None:
    wire = Wire()
    for _ in range(5):
        wire.poll()
    for _ in range(7):
        wire.source.ask(wire.now_ns)

    assert wire.source.is_fit
    wire.source.ask(wire.now_ns)
    assert not wire.source.is_fit


def test_section_13_while_all_is_steady_it_is_asked_less_often_and_after_a_jump_at_once_more() -> None:
    wire = Wire()
    for _ in range(60):
        wire.poll()
    assert wire.source.poll == 3

    results = [
        wire.poll(receive=from_ns(wire.now_ns + 2 * TIME_NS), transmit=from_ns(wire.now_ns + 2 * TIME_NS))
        for _ in range(4)
    ]

    assert results == ["", "", "", "jumped"]
    assert wire.source.poll == 0


def test_rfc9769_each_answer_of_a_near_server_says_when_the_one_before_had_left() -> None:
    wire = Wire(is_near=True)
    request: Any = wire.source.ask(0)
    before = None
    for number in range(BURST_COUNTS["kernel"]):
        wire.source.left(request, 10_000)
        if before is None:
            assert (request.origin, request.receive) == (0, 0)
            before = wire.respond(request)
        else:
            assert request.origin == before.receive
            left_ns = 1_000_000 + TIME_NS + 10_500
            before = wire.respond(request, origin=request.receive, transmit=from_ns(left_ns))
        request = wire.source.on_response(before, 2_011_000 if number == 1 else 9_000_000, TIME_NS)

    assert request == ""
    # From when it had left, there and back: the answers themselves say that they left earlier, after 1,000 ns.
    assert wire.source.filter.delay_ns == 2_011_000 - 10_000 - 10_500


def test_the_shortest_way_there_counts_and_the_shortest_way_back() -> None:
    wire = Wire(is_near=True, udp="")
    request: Any = wire.source.ask(0)
    for there_ns, here_ns in [(900, 900), (100, 800), (700, 200), (500, 500), (600, 600)]:
        wire.source.left(request, 0)
        arrived = from_ns(TIME_NS + there_ns)
        answer = wire.respond(request, receive=arrived, transmit=arrived)
        request = wire.source.on_response(answer, there_ns + here_ns, TIME_NS)

    assert request == ""
    assert abs(wire.source.filter.delay_ns - 300) <= 1


def test_a_near_server_whose_datagrams_are_lost_is_asked_as_an_actor_again() -> None:
    wire = Wire(is_near=True)
    for _ in range(MISSED_MAX):
        wire.source.ask(0)
    assert wire.source.udp

    wire.source.ask(0)

    assert not wire.source.udp


def test_section_10_the_shortest_of_eight_is_the_truest_and_tells_the_jitter() -> None:
    stages = ClockFilter()
    stages.add(Exchange(0, 150, 150, 100), 10)
    stages.add(Exchange(1_000, 1_600, 1_600, 2_000), 10)

    assert stages.delay_ns == 100
    assert stages.jitter_ns == 0 + abs((150 + 50) // 2 - (600 - 400) // 2) or stages.jitter_ns == 10
    for number in range(8):
        stages.add(Exchange(2_000 + number, 2_400, 2_400, 2_400 + number), 10)
    assert stages.delay_ns == 400


def test_a_silent_udp_address_is_given_up_until_the_server_names_another_one() -> None:
    source = Wire(is_near=True, udp="").source

    def tries(address: str) -> bool:
        source.udp = ""  # as after `MISSED_MAX` polls
        source.try_udp(address)
        return source.udp == address

    for address in ("x:1", "x:2"):
        assert [tries(address) for _ in range(UDP_TRIES_MAX + 1)] == [True] * UDP_TRIES_MAX + [False]


@pytest.mark.parametrize("is_interleaved", [True, False])
@pytest.mark.parametrize("wrong_count", [1, 2])
@pytest.mark.parametrize("wrong_ns", [SECOND_NS, -SECOND_NS, 3_000_000, -3_000_000])
def test_the_bounds_hold_if_a_server_corrects_its_time_during_a_burst(
    wrong_ns: int, wrong_count: int, is_interleaved: bool
) -> None:
    wire = Wire(is_near=True)

    def burst(errors_ns: list[int]) -> None:
        """Answer each request with a time that is wrong by the next error, and admit that error."""
        request: Request | str = wire.source.ask(wire.now_ns)
        previous = 0
        for error_ns in errors_ns:
            assert isinstance(request, Request)
            there = from_ns(wire.now_ns + 1_000_000 + TIME_NS + error_ns)
            fields = {"receive": there, "transmit": there, "root_dispersion_ns": abs(error_ns)}
            if is_interleaved and previous:
                fields |= {"origin": request.receive, "transmit": previous}
            previous = there
            wire.now_ns += 2_000_000
            request = wire.source.on_response(wire.respond(request, **fields), wire.now_ns, TIME_NS)

    for _ in range(4):
        burst([wrong_ns] * 3)
    burst([wrong_ns] * wrong_count + [0] * (3 - wrong_count))
    during = wire.source.candidate(wire.now_ns)
    for _ in range(4):
        burst([0] * 3)
    after = wire.source.candidate(wire.now_ns)

    assert during.lowest_ns <= TIME_NS <= during.highest_ns
    assert after.lowest_ns <= TIME_NS <= after.highest_ns < after.lowest_ns + 2_100_000


@pytest.mark.parametrize("wrong_count", [2, 6])
def test_a_step_within_the_error_that_a_server_has_admitted_is_not_taken_for_drift(wrong_count: int) -> None:
    wire = Wire()
    for _ in range(wrong_count):
        there = from_ns(wire.now_ns + 1_000_000 + TIME_NS + SECOND_NS)
        wire.poll(receive=there, transmit=there, root_dispersion_ns=SECOND_NS)

    for _ in range(8):
        wire.poll()

    assert abs(wire.source.estimator.frequency) < 1e-6
    assert abs(wire.source.estimator.offset_at(wire.now_ns) - TIME_NS) < 10_000
