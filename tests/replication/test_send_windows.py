"""How entries are packed into batches and pages, and how many of them may be in flight."""

from __future__ import annotations

import pytest

from zactor.errors import Corrupt
from zactor.message import encode
from zactor.replication.consensus import inflight
from zactor.replication.consensus.inflight import FIRST_SIZE, INFLIGHT_MAX, LATE_NS, SIZE_MIN, SOON_NS, SendWindow
from zactor.replication.log import log_pages
from zactor.replication.log.log_pages import ListedEntry, LogOutline, page_of
from zactor.replication.requests.batches import BEHIND_NS_MIN, BULK_SIZE, CommandBatch, decode_batch, encode_batch


@pytest.mark.parametrize("sign", [1, -1])
def test_a_batch_leaves_out_by_how_much_its_time_is_behind_if_that_is_below_a_millisecond(sign):
    assert encode_batch(5, [], sign * (BEHIND_NS_MIN - 1)) == encode((5, ()))
    assert decode_batch(encode_batch(5, [], sign * BEHIND_NS_MIN)) == CommandBatch(5, (), sign * BEHIND_NS_MIN)
    with pytest.raises(Corrupt, match="no batch of changes"):
        decode_batch(encode("text"))


@pytest.mark.parametrize(("size", "count"), [(9, 2), (10, 1)])
def test_a_page_takes_entries_until_it_is_full(monkeypatch, size, count):
    monkeypatch.setattr(log_pages, "PAGE_SIZE", 10)
    entries = [ListedEntry(index, 1, bytes(size)) for index in (1, 2, 3)]

    assert page_of(LogOutline("a", 1, 3, 3, (), 3), entries).entries == tuple(entries[:count])


@pytest.mark.parametrize("sizes", [[1] * INFLIGHT_MAX, [FIRST_SIZE - 1, 1]], ids=["count", "size"])
def test_a_full_window_opens_by_an_acknowledgement_of_its_first_message(sizes):
    window = SendWindow()
    for index, size in enumerate(sizes, 1):
        assert window.is_open
        window.add(2 * index, size, 0)

    window.acknowledged(1, SOON_NS)
    assert not window.is_open
    window.acknowledged(2, SOON_NS)
    assert (window.is_open, window.size) == (True, sum(sizes[1:]))


def test_the_lane_changes_only_while_nothing_is_in_flight():
    window = SendWindow()

    assert [window.add(1, size, 0) for size in (BULK_SIZE - 2, 1, 1)] == [True, True, False]
    assert (window.is_bulk, window.size) == (False, BULK_SIZE - 1)
    window.acknowledged(1, 0)
    assert (window.add(2, BULK_SIZE, 0), window.add(3, 1, 0), window.is_bulk) == (True, True, True)
    window.size_max = SIZE_MIN
    window.clear()
    assert (window.is_bulk, window.size, window.size_max) == (True, 0, FIRST_SIZE)
    assert (window.add(2, BULK_SIZE - 1, 0), window.is_bulk) == (True, False)


@pytest.mark.parametrize(
    ("size", "took_ns", "size_max"),
    [
        (FIRST_SIZE // 4 - 1, 0, FIRST_SIZE),
        (FIRST_SIZE // 4, SOON_NS - 1, FIRST_SIZE + FIRST_SIZE // 4),
        (FIRST_SIZE // 4, SOON_NS, FIRST_SIZE),
        (FIRST_SIZE // 4, LATE_NS, FIRST_SIZE),
        (FIRST_SIZE // 4, LATE_NS + 1, FIRST_SIZE - FIRST_SIZE // 8),
        (inflight.INFLIGHT_SIZE_MAX, 0, inflight.INFLIGHT_SIZE_MAX),
        (inflight.INFLIGHT_SIZE_MAX, LATE_NS + 1, SIZE_MIN),
    ],
)
def test_a_window_that_is_used_grows_and_shrinks_within_its_bounds(size, took_ns, size_max):
    window = SendWindow()
    window.add(1, size, LATE_NS)

    window.acknowledged(1, LATE_NS + took_ns)

    assert window.size_max == size_max


@pytest.mark.parametrize(("size", "may"), [(1, [True] * 5), (BULK_SIZE, [True, False, True, False, True])])
def test_the_bulk_lane_gets_one_reminder_for_each_heartbeat(size, may):
    window = SendWindow()
    window.add(1, size, 0)

    assert [window.may_remind(now_ns, 10) for now_ns in (15, 24, 25, 34, 35)] == may
