"""The rows of a shard: their order, their slots, and the clock by which timers are corrected. Pure."""

from __future__ import annotations

import itertools

import pytest

from zactor.kernel.addresses import SLOTS, slot_of
from zactor.message import encode
from zactor.stateful.durable.timers import CANCELLED, SKEW_NS, Timer
from zactor.stateful.entities import rows
from zactor.stateful.entities.rows import entities_around
from zactor.stateful.entities.store import DamagedRows
from zactor.stateful.entities.timers import TimerClock
from zactor.values.wire.codec import decode_any

KEYS = sorted("".join(each) for count in (1, 2, 3) for each in itertools.product("\0\1aé", repeat=count))


def test_the_rows_of_an_entity_lie_together_in_the_order_of_keys() -> None:
    ends = [rows.head_of(key) + name for key in KEYS for name in (b"", b"r1.1", b"t1", rows.END)]

    assert ends == sorted(set(ends))
    assert [rows.key_in(row) for row in ends[1::4]] == KEYS
    assert list(filter(rows.is_head, ends)) == ends[::4]


def test_timers_sort_by_time_and_outgoing_messages_by_number() -> None:
    timers = [(255, "z", 9), (256, "a", 255), (256, "a", 256), (1 << 62, "", 1)]

    found = sorted(rows.due_row(*each) for each in timers)

    assert list(map(rows.parse_due, found)) == timers
    assert rows.parse_outgoing(rows.channel_prefix(63, "carts#5") + (256).to_bytes(8)) == (63, "carts#5", 256)


def test_with_other_shards_each_row_follows_its_slot() -> None:
    slot = slot_of("ada")
    of_the_slot = [
        rows.head_of("ada"),
        rows.head_of("ada") + b"r1.1",
        rows.due_row(5, "ada", 1),
        rows.channel_prefix(slot, "ledger") + (1).to_bytes(8),
        f"sx{3 * SLOTS + slot}".encode(),
        *(f"s{letter}{slot:02}7".encode() for letter in "hiEWOXZGVPCK"),
    ]

    assert [rows.deal(row, b"") for row in of_the_slot] == [slot] * len(of_the_slot)
    assert {rows.deal(row, b"") for row in (b"sD0a", b"slAdd", b"sc")} == {"all"}
    assert {rows.deal(row, b"") for row in (b"sS$1", b"sQ$1 5", b"sf", b"sz")} == {"none"}
    assert {rows.deal(f"s{letter}".encode(), b"") for letter in "pwvHUYTR"} == {"none"}


@pytest.mark.parametrize(("row", "kind"), [(b"sJ07ada", "sJ"), (b"u" + bytes(8) + b"ada" + bytes(8), "u")])
def test_a_row_of_an_undeclared_kind_is_neither_dropped_nor_taken_for_a_timer(row: bytes, kind: str) -> None:
    with pytest.raises(rows.UnknownRowKind, match=f"of the kind '{kind}'"):
        rows.deal(row, b"")


@pytest.mark.parametrize("name", ["j1", "nj"])
def test_an_actor_with_an_entry_of_an_unknown_kind_gets_no_copies(name: str) -> None:
    left_behind = dict.fromkeys(["s$1", "q1 $1", "f", "k", "w", "v", "g"], 1)
    assert rows.rows_of_durable({"a": b"\x80", **left_behind}) == rows.rows_of_durable({"a": b"\x80"})

    with pytest.raises(rows.UnknownRowKind):
        rows.rows_of_durable({"a": b"\x80", name: 1})


def test_an_actor_that_gets_copies_keeps_its_rows_timers_numbers_and_messages() -> None:
    timer = Timer(5, 5, ("Tick", b""))
    values = {
        "c": ("Till", 1),
        "a": b"\x80",
        "z": (7, 2),
        "e": "$epoch",
        "r1.1": (b"key", b"value"),
        "Fi1": (0, b"item"),
        "nt": 2,
        "t1": timer.entry(),
        "t2": timer._replace(sort=CANCELLED).entry(),
        "nobook": 8,
        "o8 book": ("Note", b"8"),
        "o1 carts#5": ("Note", b"1", "carts:ada"),
        "hshop": ("$other", 4),
        "ikey": (9, "hash", "", ("", b"answer")),
        "psensor": ("run", []),
        "nx": 3,
        "x3": "parked",
    }
    head = rows.head_of("")

    found = {row: decode_any(value) for row, value in rows.rows_of_durable(values).items()}

    assert found[head][1:] == [b"\x80", {"nt": 2}]
    assert {row.removeprefix(head) for row in found if row.startswith(head)} == {b"", b"r1.1", b"Fi1", b"t1", b"t2"}
    assert [rows.parse_due(row) for row in found if row.startswith(rows.DUE)] == [(5, "", 1)]
    outgoing = {rows.parse_outgoing(row): value[2] for row, value in found.items() if row.startswith(rows.OUTBOX)}
    assert outgoing == {(0, "book", 8): "book", (0, "carts#5", 1): "carts:ada"}
    assert (found[b"sO00book"], found[b"sh00 shop"], found[b"sz"]) == (["$epoch", 8], ["$other", 4], [7, 2])
    assert {b"si00key ", b"spsensor", b"sc", b"sx%d" % (3 * SLOTS)} <= found.keys()
    assert (found[b"sX00"], found[b"sE00"]) == (4, 1)  # the next parked message gets a new number


def test_a_damaged_block_takes_along_all_rows_of_the_entities_at_its_ends() -> None:
    damage = DamagedRows("", rows.head_of("b") + b"r1.5", rows.head_of("d") + b"r1.1")

    begin, end = entities_around(damage)

    inside = [key for key in ("a", "b", "c", "d", "d\0", "da") if begin <= rows.head_of(key) + b"t1" < end]
    assert (inside, begin) == (["b", "c", "d"], rows.head_of("b"))


@pytest.mark.parametrize(
    ("offsets_ns", "setbacks", "lead_ns", "has_jumped"),
    [
        ([SKEW_NS, 0], 0, 0, False),
        ([-SKEW_NS - 1], 1, SKEW_NS + 1, True),
        ([SKEW_NS + 1], 0, 0, True),
        ([-SKEW_NS, -2 * SKEW_NS], 1, 2 * SKEW_NS, True),
        ([-2 * SKEW_NS, -2 * SKEW_NS], 1, 2 * SKEW_NS, True),
        ([9 * SKEW_NS, 0, 3 * SKEW_NS, 0], 2, 9 * SKEW_NS, True),
    ],
    ids=["jitter", "back", "ahead", "back in steps", "back once", "back twice"],
)
def test_each_jump_of_the_wall_clock_is_noticed_once(offsets_ns, setbacks, lead_ns, has_jumped) -> None:
    clock = TimerClock(0)

    for offset_ns in offsets_ns:
        clock.observe(offset_ns)

    assert (clock.setbacks, clock.lead_ns, clock.has_jumped) == (setbacks, lead_ns, has_jumped)


@pytest.mark.parametrize(("stored_ns", "setbacks"), [(-9 * SKEW_NS, 0), (SKEW_NS, 0), (SKEW_NS + 1, 1)])
def test_a_new_term_notices_that_the_clock_was_ahead_before(stored_ns: int, setbacks: int) -> None:
    clock = TimerClock(0)

    clock.recall(stored_ns)

    assert (clock.setbacks, clock.lead_ns) == (setbacks, stored_ns if setbacks else 0)


def test_a_waiting_message_keeps_its_trace_context_when_its_actor_gets_copies() -> None:
    values = {"a": b"\x80", "o7 book": ("Note", b"", "book"), "o8 book": ("Note", b"", "book", b"context")}

    found = rows.rows_of_durable(values)

    assert {row: decode_any(value) for row, value in found.items() if row[:2] == b"sK"} == {b"sK00book 8": b"context"}


def test_a_head_and_a_message_in_an_outbox_keep_the_bytes_of_the_releases():
    head = rows.encode_head("D00ff", {"a": b"\x80", "nt": 3}, ["nt"])
    message = rows.OutgoingRow(("Note", b"\x90"), "ada", "desk", 7)

    assert head == b"\x93\xc4\x02\x00\xff\xc4\x01\x80\x81\xa2nt\x03"
    assert rows.read_head(head) == rows.EntityHead(b"\x00\xff", b"\x80", {"nt": 3})
    assert encode(message) == b"\x94\x92\xa4Note\xc4\x01\x90\xa3ada\xa4desk\x07"
    assert rows.read_outgoing(encode(message)) == message


def test_entities_are_read_from_their_heads_on_and_no_other_row_is_taken_for_one():
    head = rows.encode_head("D00ff", {"a": b"\x80"}, [])
    found = [
        (rows.head_of("a") + b"r1.1", b"of an entity whose head is on the page before"),
        (rows.head_of("ab"), head),
        (rows.head_of("ab") + b"t1", b"timer"),
        (rows.head_of("b"), head),
        (rows.due_row(5, "ab", 1 << 16), b"ends as a head does"),
    ]

    assert [(each.key, each.entries) for each in rows.entities_in(found)] == [("ab", {"t1": b"timer"}), ("b", {})]
