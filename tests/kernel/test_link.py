"""One link, from one end, without a kernel: its lanes, windows and acknowledgements."""

from __future__ import annotations

import random
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.kernel.raw import WELCOME
from zactor.errors import TooLarge
from zactor.kernel.connections import lane as lanes
from zactor.kernel.connections import link as links
from zactor.kernel.connections.lane import LETTERS_FIRST, OUTBOX_BYTES, OUTBOX_MESSAGES, OWED_MAX, WINDOW_BYTES
from zactor.kernel.connections.link import GAP, REPEATED, LocalIdentity, PeerLink, SessionLost, large_unsent_bytes
from zactor.kernel.connections.loans import SharedPieces
from zactor.kernel.connections.slow_links import has_session, introduction
from zactor.kernel.connections.window import WINDOW_FRAMES
from zactor.kernel.formats.layouts import LAYOUT_BYTES_MAX, Layout, layout_of, signed
from zactor.kernel.formats.wire import (
    BULK,
    CONTROL,
    FRAME_BYTES,
    FRAME_LETTERS,
    MAIL,
    NAMES_KEPT,
    NAMES_MAX,
    PROTOCOL_VERSION,
    Frame,
    decode_frame,
    unfolded,
)
from zactor.message import MESSAGE_SIZE_MAX, Message


class Note(Message[None]):
    body: bytes = b""


class Other(Message[None]):
    pass


class Wire:
    """Where frames go; a lane of it can be full."""

    def __init__(self) -> None:
        self.frames: list[Frame] = []
        self.lanes: list[int] = []
        self.blobs: list[list[bytes]] = []
        self.to: list[str] = []
        self.full: set[int] = set()

    def send(self, process: str, lane: int, frame: bytes, blobs: list[bytes]) -> bool:
        if lane in self.full:
            return False
        self.frames.append(decode_frame(frame))
        self.lanes.append(lane)
        self.blobs.append(blobs)
        self.to.append(process)
        return True


US = LocalIdentity("run", "key", "a", 1)


def greeted() -> PeerLink:
    link = PeerLink(US, "b", 1)
    link.greet(0)
    assert link.hear_answer("b#1#control#x", "$welcome", 1, WELCOME, "", 0)
    return link


@pytest.fixture
def link() -> PeerLink:
    return greeted()


@pytest.fixture
def wire() -> Wire:
    return Wire()


def take(
    link: PeerLink,
    lane: int = MAIL,
    sequence: int = 0,
    size: int = 10,
    *,
    acknowledged: tuple[int, int, int] = (0, 0, 0),
    has_capacity: bool = True,
) -> str | None:
    """A frame came; without a number it only acknowledges."""
    came = Frame(PROTOCOL_VERSION, link.session, sequence, acknowledged, [], [])
    return link.take(link.lanes[lane], came, size, 0, has_capacity=has_capacity)


def post(link: PeerLink, count: int = 1, body: bytes = b"", lane: int = MAIL, blobs: tuple[bytes, ...] = ()) -> None:
    for number in range(count):
        link.post(link.lanes[lane], "k", "t", "s", (number + 1, 0, 0, 0), body, None, blobs)


def test_letters_of_one_pass_leave_as_one_frame_and_names_are_written_once(link, wire) -> None:
    post(link, 3)

    shipped = link.flush(wire.send)

    assert shipped == 3
    assert len(wire.frames) == 1
    assert wire.frames[0].names == ["k", "t", "s"]
    assert [letter.id for letter in wire.frames[0].letters] == [1, 2, 3]


def test_a_lane_keeps_few_names_for_its_next_frame_and_begins_anew_when_they_are_many(link, wire) -> None:
    for sender in "abcdefgh":
        link.post(link.mail, "k", "t", sender, (1, 0, 0, 0), b"")
        link.flush(wire.send)

    kept = [len(frame.names) for frame in wire.frames]
    assert kept == [3, 4, 5, 6, 7, NAMES_KEPT, NAMES_KEPT + 1, 3]
    assert [frame.names[frame.letters[0].sender] for frame in wire.frames] == [*"abcdefgh"]


def test_a_frame_of_letters_that_share_no_name_is_taken_after_one_that_left_names(link, wire) -> None:
    for number in range(NAMES_KEPT - 2):
        link.post(link.mail, "k", "t", f"{number}", (1, 0, 0, 0), b"")
    link.flush(wire.send)
    link.mail.letters_max = FRAME_LETTERS

    for number in range(FRAME_LETTERS):
        link.post(link.mail, f"k{number}", f"t{number}", f"s{number}", (1, 0, 0, 0), b"")
    link.flush(wire.send)

    assert len(wire.frames[1].letters) == FRAME_LETTERS
    assert len(wire.frames[1].names) == NAMES_MAX - 1  # a bundle has one more


def test_a_frame_is_closed_when_it_is_full_and_the_first_of_a_pass_are_smaller(link, wire) -> None:
    post(link, LETTERS_FIRST + 2 * LETTERS_FIRST + 2 * FRAME_LETTERS + 1)

    link.flush(wire.send)

    letters = [len(frame.letters) for frame in wire.frames]
    assert letters == [LETTERS_FIRST, 2 * LETTERS_FIRST, FRAME_LETTERS, FRAME_LETTERS, 1]
    assert [frame.sequence for frame in wire.frames] == [1, 2, 3, 4, 5]


def test_nothing_leaves_before_welcome() -> None:
    link, wire = PeerLink(US, "b", 1), Wire()
    post(link)

    link.beat(0, 0)
    assert (link.lanes[CONTROL].empty(), take(link, MAIL, 1)) == (True, links.OLD)
    assert link.flush(wire.send) == 0
    link.acknowledge(wire.send)

    assert wire.frames == []
    assert link.outbox_messages == 1


def test_a_window_of_frames_is_under_way_and_an_acknowledgement_opens_it(link, wire) -> None:
    post(link, 3 * LETTERS_FIRST + FRAME_LETTERS * WINDOW_FRAMES)

    link.flush(wire.send)
    assert len(wire.frames) == WINDOW_FRAMES
    assert link.outbox_messages == 2 * FRAME_LETTERS

    take(link, acknowledged=(0, 1, 0))
    assert link.needs_flush
    link.flush(wire.send)
    assert len(wire.frames) == WINDOW_FRAMES + 1
    assert [frame.sequence for frame in wire.frames] == list(range(1, WINDOW_FRAMES + 2))


def test_bytes_under_way_are_bounded_too(link, wire) -> None:
    post(link, 20, bytes(1 << 20))

    link.flush(wire.send)

    assert len(wire.frames) == WINDOW_BYTES >> 20
    assert link.outbox_messages == 12


def test_a_connection_that_is_full_keeps_its_frames_and_their_order(link, wire) -> None:
    wire.full = {MAIL}
    post(link, LETTERS_FIRST * 3)

    assert link.flush(wire.send) == 0
    wire.full = set()
    assert link.flush(wire.send) == LETTERS_FIRST * 3

    assert [frame.sequence for frame in wire.frames] == [1, 2]


@pytest.mark.parametrize("lane", [CONTROL, MAIL, BULK])
def test_letters_keep_their_order_wherever_a_connection_is_full(link, wire, lane: int) -> None:
    numbers = range(1, 20 * LETTERS_FIRST)

    for number in numbers:
        link.lanes[lane].post("Note", "target", "sender", (number, 0, 0, 0), None, is_message=True)
        if number % 150 == 0:
            wire.full = set() if number == 300 else {lane}
            link.flush(wire.send)
    wire.full = set()
    link.flush(wire.send)

    assert [letter.id for frame in wire.frames for letter in unfolded(frame.letters)] == list(numbers)


def test_an_outbox_is_full_at_its_bound_but_takes_answers_and_system_letters() -> None:
    link = PeerLink(US, "b", 1)
    for lane in link.lanes:
        post(link, OUTBOX_MESSAGES, lane=lane.number)

        assert lane.full()
        lane.post("$reply", "", "s", (1, 0, 0, 0), None)
        assert lane.messages == OUTBOX_MESSAGES
    assert link.outbox_messages == 3 * OUTBOX_MESSAGES


def test_an_outbox_is_full_by_its_bytes_too() -> None:
    link = PeerLink(US, "b", 1)
    post(link, 15, bytes(1 << 20))
    assert not link.lanes[MAIL].full()

    post(link, 1, bytes(1 << 20))

    assert link.lanes[MAIL].full()
    assert link.lanes[MAIL].size >= OUTBOX_BYTES
    assert not link.lanes[BULK].full()


def test_a_message_that_is_too_large_is_refused_and_leaves_the_others_alone(link, wire) -> None:
    post(link)

    with pytest.raises(TooLarge, match="k to t has"):
        post(link, 1, bytes(MESSAGE_SIZE_MAX))
    with pytest.raises(TypeError, match="a object cannot be sent"):
        link.post(link.mail, "k", "t", "s", (9, 0, 0, 0), object())

    assert link.flush(wire.send) == 1


def test_a_repeated_frame_is_not_taken(link) -> None:
    assert [take(link, MAIL, sequence) for sequence in (1, 1, 2, 1)] == [None, REPEATED, None, REPEATED]
    assert link.mail.received == 2


@pytest.mark.parametrize("ahead", [2, WINDOW_FRAMES, WINDOW_FRAMES + 1, 1 << 40])
def test_a_frame_after_a_gap_is_not_taken(link, ahead: int) -> None:
    assert take(link, MAIL, ahead) == GAP
    assert (link.mail.received, link.owed) == (0, 0)
    assert take(link, MAIL, 1) is None


def test_an_acknowledgement_leaves_by_itself_after_a_quarter_of_the_window(link, wire) -> None:
    for sequence in range(1, WINDOW_FRAMES // 4 + 1):
        assert link.owed < OWED_MAX
        take(link, MAIL, sequence)
    link.flush(wire.send)

    assert [(frame.sequence, frame.acknowledged) for frame in wire.frames] == [(0, (0, WINDOW_FRAMES // 4, 0))]
    assert wire.lanes == [CONTROL]
    assert link.owed < OWED_MAX


def test_an_acknowledgement_leaves_by_itself_after_a_quarter_of_the_windows_bytes(link, wire) -> None:
    take(link, BULK, 1, WINDOW_BYTES // 4)
    link.flush(wire.send)

    assert [(frame.sequence, frame.acknowledged) for frame in wire.frames] == [(0, (0, 0, 1))]
    assert link.owed < OWED_MAX


def test_an_acknowledgement_that_finds_no_room_is_still_owed(link, wire) -> None:
    wire.full = {CONTROL}
    take(link, BULK, 1, WINDOW_BYTES // 4)

    link.flush(wire.send)

    assert wire.frames == []
    assert link.owed >= OWED_MAX


def test_what_was_taken_but_not_granted_is_not_acknowledged(link, wire) -> None:
    take(link, MAIL, 1, has_capacity=False)
    post(link)

    link.flush(wire.send)

    assert wire.frames[0].acknowledged == (0, 0, 0)


def test_acknowledgements_ride_on_frames_that_go_anyway(link, wire) -> None:
    take(link, MAIL, 1)
    take(link, BULK, 1)
    post(link)

    link.flush(wire.send)

    assert [(frame.sequence, frame.acknowledged) for frame in wire.frames] == [(1, (0, 1, 1))]


def test_a_session_that_is_lost_forgets_the_connection_and_says_how_much_waited_and_was_under_way(link, wire) -> None:
    post(link, 3)
    post(link, 1, lane=BULK)
    link.flush(wire.send)
    post(link, 5)
    link.lanes[CONTROL].post("$beat", "", "", (0, 0, 0, 0), 0)
    take(link, MAIL, 1)

    assert lost(link) == (5, 4)

    assert link.outbox_messages == 0
    assert all(lane.empty() for lane in link.lanes)
    assert [(lane.received, lane.granted, lane.sequence, lane.in_flight) for lane in link.lanes] == [(0, 0, 0, 0)] * 3
    assert [*link.sources, link.owed] == [0]


def lost(link: PeerLink) -> tuple[int, int]:
    """Lose a link. Returns how many messages waited, and how many were in flight."""
    ended = link.lose("the cable broke")
    assert isinstance(ended, SessionLost)
    return ended.waiting, ended.in_flight


def test_what_was_acknowledged_is_not_under_way(link, wire) -> None:
    post(link, 3)
    link.flush(wire.send)

    take(link, acknowledged=(0, 1, 0))

    assert lost(link) == (0, 0)


def test_of_two_acknowledgements_the_later_one_holds_whichever_lane_came_first(link, wire) -> None:
    for _ in range(3):
        post(link)
        link.flush(wire.send)

    take(link, acknowledged=(0, 2, 0))
    take(link, acknowledged=(0, 1, 0))

    assert lost(link) == (0, 1)


def test_each_lane_is_numbered_and_held_by_a_window_of_its_own(link, wire) -> None:
    post(link, 1000, bytes(1 << 14), MAIL)
    link.flush(wire.send)
    assert link.lanes[MAIL].messages > 0
    sent = len(wire.frames)

    post(link, 1, b"", BULK, (b"bulk",))
    link.lanes[CONTROL].post("$beat", "", "", (0, 0, 0, 0), 0)
    link.flush(wire.send)

    assert list(zip(wire.lanes[sent:], [frame.sequence for frame in wire.frames[sent:]], strict=True)) == [
        (CONTROL, 1),
        (BULK, 1),
    ]
    assert wire.blobs[-1] == [b"bulk"]


def test_a_lane_that_is_full_does_not_hold_up_the_others_and_control_goes_first(link, wire) -> None:
    wire.full = {MAIL}
    for lane in (BULK, MAIL):
        post(link, 1, lane=lane)
    link.lanes[CONTROL].post("$beat", "", "", (0, 0, 0, 0), 0)

    assert link.flush(wire.send) == 1

    assert wire.lanes == [CONTROL, BULK]
    assert link.outbox_messages == 1


def test_what_is_an_ask_is_known_to_have_left_when_its_frame_has(link, wire) -> None:
    link.post(link.mail, "k", "t", "s", (7, 0, 0, 0), b"", (1, ()))
    assert link.mail.asked == 0

    link.flush(wire.send)
    link.post(link.mail, "k", "t", "s", (8, 0, 0, 0), b"")
    link.post(link.mail, "k", "t", "s", (9, 0, 0, 0), b"", (1, ()))

    assert link.mail.asked == 7


def test_both_have_parted_when_each_said_goodbye_and_all_of_it_has_come(link) -> None:
    assert not link.has_parted()
    assert link.say_bye(0)
    link.flush(Wire().send)
    take(link, acknowledged=(1, 0, 0))
    assert not link.has_parted()
    link.hear_bye((2, 1))
    take(link, MAIL, 1)
    take(link, MAIL, 2)
    assert not link.has_parted()
    take(link, BULK, 1)
    assert link.has_parted()


def test_nothing_goes_the_short_way_to_one_that_closes(link) -> None:
    link.hear_bye((0, 0))
    post_note(link, 1)

    assert not tell(link, 2)
    take(link)
    assert (link.needs_flush, link.has_parted()) == (True, False)


def tell(link: PeerLink, number: int, message: Message[None] | None = None, target: str = "t") -> bool:
    return bool(link.tell(message or Note(), target, "s", number, 0, 0, 0))


def post_note(link: PeerLink, number: int) -> None:
    link.post(link.mail, signed(Note), "t", "s", (number, 0, 0, 0), Note())


def test_the_short_way_is_open_but_for_the_first_letter_of_a_kind_and_the_last_of_a_frame(link, wire) -> None:
    assert not tell(link, 1)
    post_note(link, 1)
    assert all(tell(link, number) for number in range(2, LETTERS_FIRST))
    assert not tell(link, LETTERS_FIRST)
    post_note(link, LETTERS_FIRST)

    assert link.flush(wire.send) == LETTERS_FIRST
    assert [letter.id for letter in unfolded(wire.frames[0].letters)] == list(range(1, LETTERS_FIRST + 1))
    assert tell(link, LETTERS_FIRST + 1)
    assert not tell(link, LETTERS_FIRST + 2, Other())


def test_names_that_are_new_to_a_frame_go_the_short_way(link, wire) -> None:
    post_note(link, 1)

    assert tell(link, 2, target="another")
    link.flush(wire.send)
    frame = wire.frames[0]
    assert [frame.names[letter.target] for letter in frame.letters] == ["t", "another"]


def test_one_that_went_silent_takes_nothing_the_short_way_when_all_has_left(link, wire) -> None:
    post_note(link, 1)
    link.pause("t")
    link.flush(wire.send)

    assert not tell(link, 2)


def test_a_frame_that_found_no_room_leaves_first_the_next_time(link, wire) -> None:
    post_note(link, 1)
    assert link.flush(lambda *_frame: False) == 0
    assert (link.outbox_messages, link.mail.size > 0) == (1, True)
    post_note(link, 2)

    assert link.flush(wire.send) == 2
    assert [letter.id for frame in wire.frames for letter in frame.letters] == [1, 2]
    assert (link.outbox_messages, link.mail.size) == (0, 0)


def test_the_long_way_stays_the_only_one_while_somebody_waits_for_room(link) -> None:
    link.mail.waiters.append(None)
    post_note(link, 1)
    assert not tell(link, 2)

    link.mail.waiters.clear()
    post_note(link, 2)
    assert tell(link, 3)


def test_the_short_way_never_brings_the_outbox_beyond_its_bound(link) -> None:
    for number in range(OUTBOX_MESSAGES):
        if not tell(link, number):
            assert not link.mail.full()
            post_note(link, number)

    assert link.outbox_messages == OUTBOX_MESSAGES
    assert link.mail.full()
    assert not tell(link, OUTBOX_MESSAGES)


def test_the_short_way_takes_no_more_bytes_into_a_frame_than_the_long_one(link, wire) -> None:
    post_note(link, 1)

    assert tell(link, 2, Note(body=bytes(FRAME_BYTES)))
    assert not tell(link, 3)
    post_note(link, 3)
    link.flush(wire.send)

    assert [[letter.id for letter in frame.letters] for frame in wire.frames] == [[1, 2], [3]]


def test_what_is_too_large_is_left_to_the_way_that_says_so(link) -> None:
    post_note(link, 1)

    assert not tell(link, 2, Note(body=bytes(MESSAGE_SIZE_MAX)))
    assert tell(link, 2)
    assert not tell(link, 3, Note(body=bytes(MESSAGE_SIZE_MAX)))
    assert link.outbox_messages == 2


@pytest.mark.parametrize("lacking", [None, "mail", "bulk", "acknowledgement", "answer"])
def test_a_goodbye_is_not_over_while_any_one_thing_is_lacking(link, lacking: str | None) -> None:
    link.say_bye(0)
    link.flush(Wire().send)
    link.hear_bye((int(lacking == "mail"), int(lacking == "bulk")))
    take(link, acknowledged=(int(lacking != "acknowledgement"), 0, 0))
    if lacking == "answer":
        link.answer("$reply", "s", (1, 0, 0, 0), None)

    assert link.has_parted() == (lacking is None)


@pytest.mark.parametrize("lane", [MAIL, BULK])
def test_a_goodbye_waits_for_the_messages_of_each_lane_and_names_their_last_frames(link, wire, lane: int) -> None:
    post(link, lane=lane)
    assert not link.say_bye(0)
    link.flush(wire.send)

    assert [link.say_bye(0), link.say_bye(0)] == [True, False]
    link.control("$beat", "", "", 0, 0)
    link.flush(wire.send)

    [bye] = wire.frames[-1].letters
    assert msgspec.msgpack.decode(bye.body) == [lane == MAIL, lane == BULK]


@pytest.mark.parametrize(("we", "they"), [(True, False), (False, True), (True, True)])
def test_messages_in_flight_are_known_to_have_arrived_only_after_both_goodbyes(link, we: bool, they: bool) -> None:
    post(link, 3)
    link.flush(Wire().send)
    if we:
        link.say_bye(0)
    if they:
        link.hear_bye((0, 0))

    assert lost(link) == (0, 0 if we and they else 3)


def test_a_full_process_acknowledges_control_at_once_and_the_rest_when_it_has_room(link, wire) -> None:
    for lane in (CONTROL, MAIL, BULK):
        take(link, lane, 1, has_capacity=False)
    link.acknowledge(wire.send)

    assert [link.grant(with_bulk=each) for each in (False, False, True, True)] == [True, False, True, False]
    link.flush(wire.send)

    assert [frame.acknowledged for frame in wire.frames] == [(1, 0, 0), (1, 1, 1)]


def test_renewing_an_outbox_drops_only_asks_without_time_and_keeps_order_and_bulk(link, wire) -> None:
    lane, left_ns = link.lanes[BULK], {1: 0, 2: 1, 4: -1, 5: 9}
    for number in range(1, 6):
        ask = (100, ()) if number in left_ns else None
        link.post(lane, "k", "t", "s", (number, 0, 0, 0), b"", ask, (b"%d" % number,))
    lane.post("$cancel", "t", "s", (6, 0, 0, 0), True)

    expired = lane.renew(left_ns.__getitem__)

    assert [letter.id for *_, letter in expired] == [1, 4]
    assert [letter.id for *_, letter in lane.abandon()] == [2, 3, 5]
    assert link.flush(wire.send) == 3
    sent = [(letter.id, letter.ask and letter.ask.left_ns) for letter in wire.frames[0].letters]
    assert (sent, wire.blobs) == ([(2, 1), (3, None), (5, 9), (6, None)], [[b"2", b"3", b"5"]])


@pytest.mark.parametrize("target", ["t", "another"])
def test_an_ask_on_the_short_way_is_known_to_have_left_and_to_have_arrived(link, target: str) -> None:
    post_note(link, 1)
    assert link.tell(Note(), "t", "s", 2, 0, 0, 0, (100, ()))
    assert link.tell(Note(), target, "s", 3, 0, 0, 0, (100, ()))
    link.flush(Wire().send)
    assert (link.mail.asked, link.counted_lanes()[MAIL].arrived) == (3, 0)

    take(link, acknowledged=(0, 1, 0))

    assert link.counted_lanes()[MAIL].arrived == 3


def test_renewing_an_outbox_lets_no_message_in_shared_memory_overtake() -> None:
    link, wire, shared = greeted(), Wire(), SharedPieces([b"array"])
    shared.block, shared.checksums = SimpleNamespace(id=b"block"), [0]
    lane = link.lanes[BULK]
    for number, blobs in enumerate([(b"small",), shared, (b"small",)], 1):
        link.post(lane, "k", "t", "s", (number, 0, 0, 0), b"", (100, ()), blobs)

    lane.renew(lambda _number: 50)
    lane.post_empty_block(shared.block)
    link.flush(wire.send)

    assert [frame.names[0] for frame in wire.frames] == ["k", "$shared", "k", "$shared"]
    assert [sent.last_ask for sent in lane.unacknowledged] == [1, 2, 3, 3]


class Beat(Note, repeated=True):
    pass


class Packed(Message[None]):
    body: Any


def test_the_short_way_makes_the_same_frames_and_counts_as_the_long_one(monkeypatch) -> None:
    for module in ("lane", "link"):
        monkeypatch.setattr(f"zactor.kernel.connections.{module}.FRAME_BYTES", 2000)

    def sent(*, is_short: bool) -> Any:
        link, wire, rng = greeted(), Wire(), random.Random(1)
        for number in range(1, 600):
            if number % 3 == 1:
                kind, target, ask = map(rng.choice, ([Note, Beat, Packed], "tu", [None, (100, ())]))
            message = kind(body=bytes(2000 if number % 23 == 0 else 1))
            if not (is_short and link.tell(message, target, "s", number, 0, 0, 0, ask)):
                link.explain(link.mail, signed(kind), layout_of(kind))
                link.post(link.mail, signed(kind), target, "s", (number, 0, 0, 0), message, ask)
        link.flush(wire.send)
        counts = [(each.messages, each.last_ask) for each in link.mail.unacknowledged]
        return counts, [(frame.names, *unfolded(frame.letters)) for frame in wire.frames]

    assert sent(is_short=True) == sent(is_short=False)


def drained(link: PeerLink, now_ns: int = 0) -> list[str]:
    """Send and acknowledge all bulk. Return the first kind of each frame but the fragments."""
    wire, lane = Wire(), link.lanes[BULK]
    while not lane.empty():
        take(link, acknowledged=(0, 0, lane.sequence))
        link.flush(wire.send, now_ns)
    return [frame.names[0] for frame in wire.frames if frame.names[0] != "$fragment"]


@pytest.mark.parametrize(("expired", "at_once", "later"), [([], [], 2), ([1], ["$abandon"], 2), ([2], [], 1)])
def test_a_large_ask_that_has_begun_to_leave_is_abandoned_past_a_full_window(link, wire, expired, at_once, later):
    lane = link.lanes[BULK]
    for number, ask in enumerate([(100, ()), (100, ()), None], 1):
        link.post(lane, "k", "t", "s", (number, 0, 0, 0), b"", ask, (bytes(9 << 20),))
    link.flush(wire.send)
    assert large_unsent_bytes([link]) >> 20 == 25

    for expected in (expired, []):
        assert [letter.id for *_, letter in lane.renew(lambda number: int(number not in (*expired, 3)))] == expected
    link.flush(wire.send)

    assert [frame.names[0] for frame in wire.frames] == ["$large", "$fragment", "$fragment", *at_once]
    assert drained(link) == ["$large"] * later


@pytest.mark.parametrize(
    ("sizes", "now_ns", "kinds"),
    [
        ([1], 6, ["$reply"]),
        ([FRAME_BYTES], 5, ["$reply"]),
        ([FRAME_BYTES], 6, []),
        ([1, FRAME_BYTES], 6, ["$reply"]),
        ([9 << 20], 6, []),
    ],
)
def test_a_late_answer_is_dropped_only_if_it_has_a_frame_of_its_own(link, sizes, now_ns, kinds) -> None:
    for size in sizes:
        link.lanes[BULK].expire_answer(link.answer("$reply", "s", (1, 0, 0, 0), None, (bytes(size),)), 5)

    assert drained(link, now_ns) == kinds


@pytest.mark.parametrize("blobs", [(), (b"bulk",)])
@pytest.mark.parametrize(("size", "fits"), [(LAYOUT_BYTES_MAX, True), (LAYOUT_BYTES_MAX + 1, False)])
def test_a_layout_travels_once_before_its_answers_and_both_sides_bound_it(monkeypatch, blobs, size, fits) -> None:
    monkeypatch.setattr("zactor.kernel.connections.link.LAYOUTS_MAX", 1)
    link, wire = greeted(), Wire()
    for kind in ("a#1", "b#1"):
        link.answer("$reply", "s", (1, 0, 0, 0), None, blobs, layout=Layout("#1", bytes(size)))
        link.learn(kind, bytes(size))
    link.flush(wire.send)

    [frame] = wire.frames
    assert [frame.names[letter.kind] for letter in frame.letters] == ["$layout"] * fits + ["$reply#1"] * 2
    assert [*link.layouts] == ["a#1"] * fits


def test_a_bundle_keeps_the_messages_before_it_and_closes_a_full_frame(link, wire) -> None:
    post_note(link, 1)
    assert all(tell(link, number) for number in (2, 3))
    for number, size in ((4, FRAME_BYTES), (5, 1), (6, 1)):
        link.mail.post_answers("s", 0, [("$reply", number, 0, msgspec.Raw(msgspec.msgpack.encode(bytes(size))))])
    link.flush(wire.send)

    assert [[letter.id for letter in unfolded(frame.letters)] for frame in wire.frames] == [[1, 2, 3, 4], [5, 6]]


@pytest.mark.parametrize("kind", ["$goaway", "$welcome"])
def test_an_answer_to_an_earlier_greeting_is_ignored_and_any_other_is_out_of_place(link, kind: str) -> None:
    assert [link.hear_answer("b#1#control#", kind, session, WELCOME, "", 0) for session in (0, 1, 2)] == [
        [],
        None,
        None,
    ]


def test_only_the_connections_of_an_open_link_have_a_session() -> None:
    links = {"b": greeted(), "c": PeerLink(US, "c", 1)}
    sources = ["b#1#control#x", "b#1#mail#", "b#1#control#y", "c#1#mail#", "d#1#mail#", "no route"]

    assert [each for each in sources if has_session(links, each)] == sources[:2]
    assert [introduction(links, each) is None for each in "bcd"] == [False, True, True]
    assert [link.about(5_000_000)["silent_ms"] for link in links.values()] == [5, None]


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_the_bounds_of_outbox_and_window_are_exact(link, wire, excess: int) -> None:
    def holding(messages: int, size: int) -> PeerLink:
        link = greeted()
        link.mail.keep(lanes.ClosedFrame(lanes.EMPTY, [], messages, size, 0, 0))
        return link

    assert holding(0, OUTBOX_BYTES + excess).mail.full() == (excess >= 0)
    assert holding(OUTBOX_MESSAGES - FRAME_LETTERS + excess, 0).mail.has_capacity() == (excess <= 0)
    assert holding(0, OUTBOX_BYTES - FRAME_BYTES - MESSAGE_SIZE_MAX + excess).mail.has_capacity() == (excess <= 0)
    assert (take(link, MAIL, 1, links.WITHHELD_BYTES_MAX + excess, has_capacity=False) is None) == (excess <= 0)
    link = holding(0, WINDOW_BYTES + excess)
    post(link)
    assert link.flush(wire.send) == (excess < 0)


@pytest.mark.parametrize(
    ("process", "runs", "state"), [("b", True, "greeting"), ("b", False, "closed"), ("@b", True, "open")]
)
def test_a_hello_of_an_older_session_is_greeted_back_but_a_client_is_welcomed(process, runs, state) -> None:
    link = PeerLink(US, process, 1, session=2)
    link.read_book(None, is_reachable=runs)

    assert (bool(link.hear_hello("source", 1, 0)), link.ours) == (runs, state)
    link.hear_hello("source", 2, 0)
    assert (lost(link), link.is_over) == ((0, 0), link.is_client)


@pytest.mark.parametrize("is_over", [False, True])
def test_a_closed_link_takes_letters_only_if_it_may_open_again(link, is_over) -> None:
    link.close("it stops", is_over=is_over)
    link.answer("$reply", "s", (1, 0, 0, 0), None, (bytes(9 << 20),))
    post_note(link, 1)

    assert link.lanes[BULK].has_large() == tell(link, 2) == (not is_over)
    assert (large_unsent_bytes([link]), links.objection_to_large(link)) == (0, "")


def test_answers_to_greetings_count_on_the_connections_of_both_sides() -> None:
    link = PeerLink(US, "b", 1)
    link.hear_hello("b#1#control#x", 1, 0)

    assert link.hear_answer("b#1#control#x", "$welcome", 0, msgspec.structs.replace(WELCOME, life=7), "", 0) == []
    assert link.hear_answer("b#1#control#", "$welcome", 1, WELCOME, "", 0) == [links.SessionBegun(is_open=True)]
    assert link.hear_answer("b#1#control#x", "$forgotten", 0, None, "", 0)[0].because == (
        "b lost its connection to this process"
    )


@pytest.mark.parametrize(
    ("us", "process", "may_reach_successor", "first", "after_restart"),
    [
        pytest.param("a", "b", True, (3 << 20) + 1, (4 << 20) + 1, id="processes raise it for each restart"),
        pytest.param("@c", "b", True, 1, 2, id="a client counts on"),
        pytest.param("a", "@c", True, 1, 2, id="a process does not raise it for a client"),
        pytest.param("a", "b", False, 1, 1, id="simulated processes begin again"),
    ],
)
def test_the_session_number_before_and_after_a_restart(us, process, may_reach_successor, first, after_restart) -> None:
    link = PeerLink(LocalIdentity("run", "key", us, 2, may_reach_successor=may_reach_successor), process, 3)
    assert link.session == first

    link.greet(0)
    link.close("it was replaced", is_over=False)
    link.replace(4)

    assert link.session == after_restart
