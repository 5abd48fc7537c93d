"""What is said arrives once and in order, wherever a connection breaks."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zactor.launchers.remote.stream import Garbled, ReliableStream


def test_a_line_is_kept_until_it_was_heard() -> None:
    one, other = ReliableStream(), ReliableStream()
    line = one.say(b"first")

    assert one.repeat(0) == [line]
    assert other.hear(line) == b"first"
    assert one.hear(other.confirm()) is None
    assert not one.is_waiting
    assert one.repeat(other.heard) == []


def test_a_line_that_comes_again_is_not_heard_again() -> None:
    one, other = ReliableStream(), ReliableStream()
    line = one.say(b"first")
    other.hear(line)

    assert other.hear(line) is None


@pytest.mark.parametrize("line", [b"", b"1", b"a b c", b"2 0 too far", b"1 7 never said"])
def test_what_no_session_says_is_garbled(line: bytes) -> None:
    with pytest.raises(Garbled):
        ReliableStream().hear(line)


@given(st.binary(max_size=40))
def test_whatever_comes_is_heard_or_garbled(line: bytes) -> None:
    session = ReliableStream()
    try:
        session.hear(line)
    except Garbled:
        assert session.heard == 0


@given(st.lists(st.tuples(st.sampled_from(["say", "answer", "break", "beat"]), st.integers(0, 4)), max_size=60))
def test_all_arrives_once_and_in_order_wherever_connections_break(story: list[tuple[str, int]]) -> None:
    ends = [ReliableStream(), ReliableStream()]
    said: list[list[bytes]] = [[], []]
    heard: list[list[bytes]] = [[], []]
    wires: list[list[bytes]] = [[], []]  # from each end, what has not arrived

    def deliver(end: int, count: int) -> None:
        lines, wires[end] = wires[end][:count], wires[end][count:]
        for line in lines:
            body = ends[1 - end].hear(line)
            if body is not None:
                heard[end].append(body)

    def connect_again() -> None:
        for end in (0, 1):
            wires[end] = ends[end].repeat(ends[1 - end].heard)

    for act, number in story:
        end = number % 2
        if act == "say":
            said[end].append(b"%d" % len(said[end]))
            wires[end].append(ends[end].say(said[end][-1]))
        elif act == "beat":
            wires[end].append(ends[end].confirm())
        elif act == "answer":
            deliver(end, number)
        else:
            connect_again()
    connect_again()
    deliver(0, 1000)
    deliver(1, 1000)

    assert heard == said
