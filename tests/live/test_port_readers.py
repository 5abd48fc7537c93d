"""Which connection of a port has a name, and which readers are behind. No socket is opened."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor.kernel.connections.progress import PATIENCE_NS, RATE_MIN, reading_time_ns
from zactor.kernel.delivery.backlogs import BEHIND_BYTES, FULL_BYTES, SHARE_BYTES
from zactor.live.ports.port_connections import PortConnections
from zactor.live.ports.port_readers import PortReaders


def connected(*descriptors: int) -> PortConnections:
    connections = PortConnections()
    for descriptor in descriptors:
        connections.accepted(descriptor)
    return connections


def test_a_name_belongs_to_its_latest_connection_and_outlives_the_older_one() -> None:
    connections = connected(7, 8)

    arrivals = [connections.meet(b"w", descriptor, is_unique=False) for descriptor in (7, 7, 8, 8)]

    assert arrivals == ["new", "known", "replacing", "known"]
    assert b"w" not in connections.settled
    assert [*connections.silent()] == [7]
    assert (connections.disconnected(7), connections.is_open(b"w")) == ([], True)
    assert (connections.disconnected(8), connections.is_open(b"w")) == ([b"w"], False)
    assert [connections.take_ended() for _ in range(2)] == [[b"w"], []]


@pytest.mark.parametrize(
    ("is_reused", "is_unique", "arrival"), [(False, False, "known"), (True, True, "known"), (True, False, "replacing")]
)
def test_a_message_after_an_end_is_a_late_one_unless_a_new_connection_can_have_sent_it(is_reused, is_unique, arrival):
    connections = connected(7)
    connections.meet(b"w", 7, is_unique=is_unique)
    connections.disconnected(7)
    if is_reused:
        assert connections.meet(b"w", 7, is_unique=is_unique) == "known"  # its last message
        connections.accepted(7)

    assert connections.meet(b"w", 7, is_unique=is_unique) == arrival
    assert connections.take_ended() == ([b"w"] if arrival == "known" else [])


def test_a_connection_that_ends_before_its_first_message_is_read_is_reported_as_ended() -> None:
    connections = connected(7)
    connections.disconnected(7)

    assert connections.meet(b"\0made", 7, is_unique=True) == "new"
    assert (connections.settled, connections.take_ended()) == (set(), [b"\0made"])


def marked(readers: PortReaders, name: bytes, *sizes: int) -> list[SimpleNamespace]:
    flags = [SimpleNamespace(done=False) for _ in sizes]
    for flag, size in zip(flags, sizes, strict=True):
        readers.mark(name, flag, size, 0)
    return flags


def test_a_reader_is_behind_above_its_bound_and_until_half_of_it() -> None:
    readers = PortReaders()
    flags = marked(readers, b"slow", BEHIND_BYTES // 2, 1, BEHIND_BYTES // 2)
    marked(readers, b"at the bound", BEHIND_BYTES)

    for flag in flags[:2]:
        readers.look(0)
        assert readers.behind == {b"slow"}
        flag.done = True
    readers.look(0)

    assert readers.behind == set()


def test_each_reader_fills_a_port_only_by_its_share_and_a_full_port_needs_room_to_open() -> None:
    readers = PortReaders()
    for number in range(FULL_BYTES // SHARE_BYTES - 1):
        marked(readers, b"%d" % number, 2 * SHARE_BYTES)
    flags = marked(readers, b"half", SHARE_BYTES // 2, SHARE_BYTES // 2)
    readers.look(0)
    assert not readers.is_full

    for flag in [*marked(readers, b"last", 1), flags[0]]:
        readers.look(0)
        assert readers.is_full
        flag.done = True
    readers.look(0)

    assert not readers.is_full


@pytest.mark.parametrize(("rate", "expected"), [(RATE_MIN, []), (RATE_MIN // 4, [b"far"])])
def test_a_reader_is_kept_while_tcp_delivers_a_mark_that_libzmq_has_reported_early(
    rate: int, expected: list[bytes]
) -> None:
    now_s = 0
    readers = PortReaders(lambda _name: now_s * rate)
    encrypted, _ = marked(readers, b"far", 8 << 20, 1 << 18)
    encrypted.done = True

    given_up = []
    while now_s < 500:
        now_s += 1
        given_up += readers.look(now_s * 10**9)

    assert given_up == expected


def test_a_reader_is_given_up_once_and_only_after_the_time_for_its_oldest_mark() -> None:
    readers = PortReaders()
    marked(readers, b"slow", 1 << 20, 1 << 22)
    due_ns = PATIENCE_NS + reading_time_ns(1 << 20)

    assert [[*readers.look(now_ns)] for now_ns in (due_ns, due_ns + 1, due_ns + 2)] == [[], [b"slow"], []]
    assert readers.waiting_bytes == 0
