"""The headers of W3C Trace Context, by the sections of the standard."""

from __future__ import annotations

import random

import pytest

from zactor.telemetry import w3c

IDS = "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7"
PARENT = f"00-{IDS}-01".encode()


def state_of(written: str) -> str:
    return w3c.parse(PARENT, written.encode())[w3c.STATE_AT :].decode()


@pytest.mark.parametrize(
    ("header", "flags"), [(f"00-{IDS}-01", 1), (f" \t00-{IDS}-00 ", 0), (f"cc-{IDS}-03-more", 3), (f"00-{IDS}-f9", 1)]
)
def test_section_3_2_a_traceparent_gives_its_ids_and_the_known_flags(header, flags):
    trace = w3c.parse(header.encode())

    assert "-".join(w3c.log_fields(trace).values()) == IDS
    assert trace[w3c.FLAGS_AT :] == bytes([flags])


@pytest.mark.parametrize(
    "header",
    [
        *("", f"ff-{IDS}-01", f"00-{IDS}-01-more", f"cc-{IDS}-01.more", f"00-{IDS.upper()}-01", f"00-{IDS}-1"),
        *(f"00-{'0' * 32}-{'1' * 16}-01", f"00-{'1' * 32}-{'0' * 16}-01", f"00-{IDS}-01\n"),
    ],
)
def test_section_3_2_a_malformed_traceparent_gives_no_context(header):
    assert w3c.parse(header.encode(), b"a=1") is None


def test_two_traceparents_give_no_context_and_two_tracestates_are_one_list():
    states = [(b"tracestate", b"a=1"), (b"tracestate", b"b=2")]

    assert w3c.in_headers([(b"traceparent", PARENT)] * 2) is None
    assert w3c.in_headers([(b"traceparent", PARENT), *states]).endswith(b"a=1,b=2")


@pytest.mark.parametrize(
    ("written", "kept"),
    [
        (" a=1 ,,\tb@c@d= 2", "a=1,b@c@d= 2"),
        ("a=1,a=2", "a=1"),
        *((f"a=1,{bad}", "") for bad in ("B=2", "b=", "b=2=3", "@b=2", "b=ä", "b" * 257 + "=1")),
        (",".join(f"k{n}=1" for n in range(33)), ""),
    ],
)
def test_section_3_3_a_tracestate_is_kept_or_dropped_whole(written, kept):
    assert state_of(written) == kept


def test_section_3_3_an_oversized_tracestate_loses_long_members_first_and_then_the_last_ones():
    short = [f"k{n}={'v' * 97}" for n in range(6)]

    assert state_of(",".join([f"long={'v' * 200}", *short[:4]])) == ",".join(short[:4])
    assert state_of(",".join(short)) == ",".join(short[:5])


def test_any_headers_give_none_or_a_context_that_parses_to_itself():
    rng = random.Random(1)
    pieces = [b"a", b"k1", b"=", b"=v", b",", b" ", b"@", b"\xff", b"v" * 120, b",m=1", b",n=" + b"w" * 250]
    lengths = set()
    for _ in range(2000):
        parent = bytearray(PARENT)
        if rng.random() < 0.3:
            parent[rng.randrange(len(parent))] = rng.randrange(256)
        trace = w3c.parse(bytes(parent), b"a=1" + b"".join(rng.choices(pieces, k=rng.randrange(6))))
        if trace is not None:
            assert len(trace) <= w3c.TRACE_SIZE_MAX
            assert w3c.parse(bytes(parent), trace[w3c.STATE_AT :]) == trace
            lengths.add(len(trace))
    assert len(lengths) > 20


def test_a_user_names_a_trace_by_its_id_or_by_a_traceparent():
    assert w3c.trace_id_in(IDS[:32].upper()) == w3c.trace_id_in(PARENT.decode()) == IDS[:32]
    assert w3c.trace_id_in("4.1.17") is None


def members(*lengths: int) -> list[str]:
    return [f"k{number}=".ljust(length, "v") for number, length in enumerate(lengths)]


@pytest.mark.parametrize(
    ("written", "gone"),
    [
        (members(*[5] * 32), []),
        (["k" * 256 + "=1"], []),
        (["k=" + "v" * 256], []),
        (["k=" + "v" * 257], [0]),
        (members(128, 128, 128, 125), []),
        (members(128, 128, 128, 126), [3]),
        (members(128, 129, 128, 125), [1]),
        (members(200, 200, 100, 100), [1]),
    ],
)
def test_section_3_3_a_tracestate_is_kept_up_to_each_limit(written, gone):
    assert state_of(",".join(written)) == ",".join(each for place, each in enumerate(written) if place not in gone)
