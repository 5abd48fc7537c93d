"""The answers of a server (RFC 5905, 14), also in interleaved mode (RFC 9769), and the requests that get none."""

from __future__ import annotations

from nodes.ntp.messages import Request, Response
from nodes.ntp.packet import code, from_ns
from nodes.ntp.responder import BURST, CLIENTS_MAX, Reference, Responder

SECOND_NS = 1_000_000_000
KNOWN = Reference(2, 5_000, 7_000, code("GPS"), 90)


def answer(responder: Responder, request: Request, source: str = "a", at_ns: int = 0) -> Response | None:
    return responder.answer(source, request, at_ns + 100, lambda: at_ns + 200, KNOWN)


def test_a_request_gets_its_own_timestamp_back_and_two_of_the_server() -> None:
    response = answer(Responder(10), Request(transmit=77, poll=6, version=3))

    assert response == Response(
        origin=77,
        receive=from_ns(100),
        transmit=from_ns(200),
        stratum=2,
        poll=6,
        root_delay_ns=5_000,
        root_dispersion_ns=7_000,
        reference_id=code("GPS"),
        reference=from_ns(90),
        version=3,
    )


def test_who_does_not_know_the_time_says_that_nobody_shall_believe_him() -> None:
    response = Responder(10).answer("a", Request(transmit=77), 100, lambda: 200, None)

    assert response is not None
    assert (response.leap, response.stratum) == (3, 16)


def test_rfc9769_the_next_response_says_when_this_one_had_really_left() -> None:
    responder = Responder(10)
    first = answer(responder, Request(transmit=1))
    assert first is not None
    responder.left("a", first, 250)

    second = answer(responder, Request(transmit=2, origin=first.receive, receive=3))

    assert second is not None
    assert (second.origin, second.transmit) == (3, from_ns(250))


def test_rfc9769_without_a_stamp_or_of_somebody_else_it_is_answered_as_usual() -> None:
    responder = Responder(10)
    first = answer(responder, Request(transmit=1))
    assert first is not None

    for source in ("a", "b"):
        second = answer(responder, Request(transmit=2, origin=first.receive, receive=3), source)
        assert second is not None
        assert (second.origin, second.transmit) == (2, from_ns(200))


def test_section_7_4_who_asks_too_often_is_told_once() -> None:
    responder = Responder(10)
    for _ in range(BURST):
        assert (answer(responder, Request(transmit=1)) or KNOWN).stratum == 2

    kiss = answer(responder, Request(transmit=5))

    assert kiss is not None
    assert (kiss.stratum, kiss.reference_id, kiss.origin) == (0, code("RATE"), 5)
    assert (kiss.receive, kiss.transmit) == (5, 5)  # ntpd ignores one without times
    assert answer(responder, Request(transmit=1)) is None
    assert answer(responder, Request(transmit=1), "b") is not None
    assert (answer(responder, Request(transmit=1), at_ns=SECOND_NS) or KNOWN).stratum == 2
    assert responder.counts == {"answered": BURST + 2, "too often": 2}


def test_strangers_cost_a_bounded_memory() -> None:
    responder = Responder(10)
    for number in range(CLIENTS_MAX + 100):
        answer(responder, Request(transmit=1), str(number))

    assert len(responder._clients) == CLIENTS_MAX


def test_a_pause_earns_requests_at_the_rate_and_never_more_than_a_burst() -> None:
    responder = Responder(10)

    def answered(at_ns: int) -> int:
        responses = [answer(responder, Request(transmit=1), at_ns=at_ns) for _ in range(BURST + 5)]
        assert [each.stratum for each in responses if each is not None].count(0) == 1
        return sum(each is not None and each.stratum == 2 for each in responses)

    assert [answered(at_ns) for at_ns in (0, SECOND_NS // 2, 100 * SECOND_NS)] == [BURST, 5, BURST]


def test_a_client_follows_its_server_for_eight_of_its_poll_intervals() -> None:
    responder = Responder(10)

    responder.answer("a", Request(transmit=1, poll=2), 0, int, KNOWN)

    assert [responder.is_asked_by("a", now_ns) for now_ns in (32 * SECOND_NS - 1, 32 * SECOND_NS)] == [True, False]


def test_rfc9769_only_the_stamp_of_the_named_response_is_reported() -> None:
    responder = Responder(10)
    first = answer(responder, Request(transmit=1))
    second = answer(responder, Request(transmit=2), at_ns=1_000)

    responder.left("a", first, 250)
    third = answer(responder, Request(transmit=3, origin=second.receive, receive=9), at_ns=2_000)
    responder.left("a", third, 2_250)
    fourth = answer(responder, Request(transmit=4, origin=second.receive, receive=9), at_ns=3_000)

    assert (third.origin, fourth.origin) == (3, 4)


def test_a_client_that_asks_from_new_ports_is_limited_and_clocks_with_their_own_ports_are_not() -> None:
    responder = Responder(1)
    answer(responder, Request(transmit=1), "127.0.0.1:123")

    answers = [answer(responder, Request(transmit=1), f"127.0.0.1:{port}") for port in range(1_000, 1_500)]

    assert [each.stratum for each in answers if each is not None] == [2] * (BURST - 1) + [0]
    for other in ("127.0.0.1:123", "127.0.0.2:1000"):
        assert getattr(answer(responder, Request(transmit=1), other), "stratum", 0) == 2


def test_rfc9769_the_interleaved_mode_follows_a_client_to_its_next_port() -> None:
    responder = Responder(10)
    first = answer(responder, Request(transmit=1), "127.0.0.1:1000")
    assert first is not None
    responder.left("127.0.0.1:1000", first, 250)

    second = answer(responder, Request(transmit=2, origin=first.receive, receive=3), "127.0.0.1:1001")

    assert second is not None
    assert (second.origin, second.transmit) == (3, from_ns(250))
