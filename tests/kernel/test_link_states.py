"""Links by their states, and two of them face to face: frames are lost, doubled and late, and processes crash.

There is no kernel here: `End` does what a kernel does for a link, and no more.
"""

from __future__ import annotations

import random
from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import Any

import msgspec
import pytest

from tests.kernel.raw import WELCOME
from zactor.kernel.connections.link import (
    CLOSED,
    GAP,
    GONE,
    GREETING,
    LEAVING,
    LOST,
    NEW,
    OPEN,
    OURS,
    PARTING,
    REFUSED,
    THEIRS,
    WELCOMED,
    ControlFrame,
    Event,
    LocalIdentity,
    PeerLink,
    SessionBegun,
    SessionLost,
)
from zactor.kernel.connections.window import WINDOW_FRAMES
from zactor.kernel.formats.wire import CONTROL, ConnectionRoute, Frame, Welcome, decode_frame, unfolded

SECOND_NS = 1_000_000_000
TIMEOUT_NS = 5 * SECOND_NS


# --- the tables
def test_every_state_can_be_reached_and_left() -> None:
    for first, table in ((CLOSED, OURS), (NEW, THEIRS)):
        reached, todo = {first}, [first]
        while todo:
            for state in table[todo.pop()].values():
                if state not in reached:
                    reached.add(state)
                    todo.append(state)
        assert reached == set(table)
        assert all(table.values())


def link(process: str = "b", us: str = "a") -> PeerLink:
    return PeerLink(LocalIdentity("run", "key", us, 1), process, 1)


def welcomed() -> PeerLink:
    made = link()
    made.greet(0)
    made.hear_answer("b#1#control#x", "$welcome", 1, WELCOME, "", 0)
    return made


STEPS: list[Any] = [
    (lambda it: it.greet(0), (GREETING, NEW)),
    (lambda it: it.hear_hello("b#1#control#x", 1, 0), (GREETING, WELCOMED)),
    (
        lambda it: it.hear_answer("b#1#control#x", "$welcome", 1, WELCOME, "", 0),
        (OPEN, WELCOMED),
    ),
    (lambda it: it.hear_bye((0, 0)), (OPEN, LEAVING)),
    (lambda it: it.say_bye(0), (PARTING, LEAVING)),
    (lambda it: it.close("it has stopped"), (GONE, LOST)),
    (lambda it: it.read_book(None, is_reachable=True), (CLOSED, LOST)),
    (lambda it: it.greet(0), (GREETING, LOST)),
    (lambda it: it.hear_answer("b#1#control#", "$goaway", 2, None, "no", 0), (REFUSED, LOST)),
    (lambda it: it.replace(2), (REFUSED, NEW)),
    (lambda it: it.read_book("it was given up", is_reachable=False), (GONE, NEW)),
]


def test_a_link_goes_through_its_states_in_this_order() -> None:
    made = link()
    for step, expected in STEPS:
        step(made)
        assert (made.ours, made.theirs) == expected


def test_a_process_that_cannot_be_reached_is_not_greeted() -> None:
    made = link()
    made.read_book(None, is_reachable=False)
    assert made.greet(0) is None
    assert made.ours == CLOSED


def test_mail_for_a_process_that_never_greeted_stays_and_all_other_mail_is_lost_with_the_session() -> None:
    for made, stays in ((link(), True), (welcomed(), False)):
        made.post(made.mail, "k", "t", "s", (1, 0, 0, 0), b"")
        lost = made.lose("the cable broke")
        assert lost is not None
        assert (lost.stays, lost.waiting, made.outbox_messages) == (stays, int(not stays), int(stays))


def test_nothing_is_lost_where_nothing_was_said() -> None:
    assert link().lose("the cable broke") is None


def test_what_a_client_lost_it_greets_again_and_who_refused_a_process_waits_for_a_book() -> None:
    for us, expected in (("@client", CLOSED), ("a", REFUSED)):
        made = link(us=us)
        made.greet(0)
        events = made.hear_answer("b#1#control#", "$goaway", 1, None, "full", 0)
        assert [type(event) for event in events or ()] == [SessionLost]
        assert made.ours == expected


@pytest.mark.parametrize("kind", ["$welcome", "$goaway", "$forgotten", "", "$hello"])
def test_an_answer_that_nobody_awaits_changes_nothing(kind: str) -> None:
    made = link()
    welcome = WELCOME if kind == "$welcome" else None
    assert made.hear_answer("b#1#control#x", kind, 1, welcome, "", 0) is None
    assert (made.ours, made.theirs, made.session) == (CLOSED, NEW, 1)


def test_a_welcome_by_another_connection_than_the_hello_ends_the_session() -> None:
    made = link()
    made.hear_hello("b#1#control#old", 4, 0)

    events = made.hear_answer("b#1#control#new", "$welcome", 4, WELCOME, "", 0)

    assert [type(event) for event in events or ()] == [SessionLost]
    assert (made.ours, made.theirs, made.session) == (CLOSED, LOST, 5)


# --- two face to face
class Way:
    """The frames from one end to the other: in order on each lane, unless a test disturbs them."""

    def __init__(self, chance: random.Random) -> None:
        self.frames: list[deque[tuple[str, bytes]]] = [deque(), deque(), deque()]
        self._chance = chance

    def disturb(self) -> None:
        """Lose a frame, or bring one twice or late."""
        frames = self.frames[self._chance.randrange(3)]
        if frames:
            kind, at = self._chance.randrange(3), self._chance.randrange(len(frames))
            if kind == 0:
                del frames[at]
            elif kind == 1:
                frames.insert(at, frames[at])
            else:
                late = frames[at]
                del frames[at]
                frames.append(late)


class End:
    """One process: a link, and what its kernel would do for it."""

    def __init__(self, name: str, other: str, out: Way, incarnation: int = 1, other_incarnation: int = 1) -> None:
        self.us = LocalIdentity("run", "key", name, incarnation, may_reach_successor=True)
        self.link = PeerLink(self.us, other, other_incarnation)
        self.out = out
        self.token = 0
        self.now_ns = 0
        self.told = 0
        self.took: list[int] = []  # numbers of the other's messages
        self.arrived: Counter[tuple[str, int]] = Counter()  # how many there were, by process and incarnation
        self.lost = 0  # at most so many of ours
        self.since = 0  # what the other had told before was for an incarnation of ours that had greeted it

    # --- out
    def tell(self) -> None:
        """Send a message with the next number."""
        self.told += 1
        numbers = (self.told, 0, 0, 0)
        self.link.post(self.link.mail, "note", "them", "us", numbers, self.us.incarnation * 1_000_000 + self.told)

    def send(self, process: str, lane: int, frame: bytes, _blobs: list[bytes]) -> bool:
        """A frame leaves by the connection of today."""
        assert process == self.link.process
        source = ConnectionRoute(self.us.process, self.us.incarnation, lane, f"t{self.token}")
        self.out.frames[lane].append((str(source), frame))
        return True

    def flush(self) -> None:
        """Send all that a pass has posted."""
        hello = self.link.greet(self.now_ns)
        if hello is not None:
            self.send(self.link.process, CONTROL, hello, [])
        self.link.flush(self.send)

    def beat(self) -> None:
        """Time for a heartbeat, and to look who is silent."""
        hello = self.link.beat(0, 0)
        if hello is not None:
            self.send(self.link.process, CONTROL, hello, [])
        if self.link.silent_ns(self.now_ns) > TIMEOUT_NS and self.link.is_welcome:
            self.lose("it was silent")
        self.flush()

    # --- in
    def take(self, lane: int, source: str, data: bytes) -> None:
        """A frame came."""
        frame, route = decode_frame(data), ConnectionRoute.parse(source)
        assert route is not None
        if route.incarnation != self.link.incarnation:
            return
        if frame.sequence == 0 and frame.letters:
            self._greeted(source, frame)
            return
        if str(route._replace(lane=CONTROL)) not in self.link.sources:
            return
        problem = self.link.take(self.link.lanes[lane], frame, len(data), self.now_ns, has_capacity=True)
        if problem == GAP:
            self.lose("frames were lost on the way")
        if problem is None:
            self._deliver(frame)

    def _deliver(self, frame: Frame) -> None:
        for letter in unfolded(frame.letters):
            if frame.names[letter.kind] == "note":
                self.took.append(msgspec.msgpack.decode(letter.body))
                self.arrived[self.link.process, self.link.incarnation] += 1

    def _greeted(self, source: str, frame: Frame) -> None:
        letter = frame.letters[0]
        kind, body = frame.names[letter.kind], msgspec.msgpack.decode(letter.body)
        if kind == "$hello":
            events = self.link.hear_hello(source, frame.session, self.now_ns)
        else:
            welcome = Welcome(*body) if kind == "$welcome" else None
            events = self.link.hear_answer(source, kind, frame.session, welcome, "", self.now_ns)
        for event in events or ():
            self._follow(event)

    def _follow(self, event: Event) -> None:
        if isinstance(event, ControlFrame):
            self.send(self.link.process, CONTROL, event.frame, [])
        elif isinstance(event, SessionLost):
            self._count(event)
        else:
            assert isinstance(event, SessionBegun)

    def lose(self, because: str) -> bool:
        """The connection is gone. Returns whether the mail for the other stays."""
        lost = self.link.lose(because)
        if lost is not None:
            self._count(lost)
        return lost is not None and lost.stays

    def _count(self, lost: SessionLost) -> None:
        self.lost += lost.waiting + lost.in_flight
        self.token += 1


class Pair:
    """Two ends, one of which may crash."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.ways = Way(self.chance), Way(self.chance)
        self.ends = [End("a", "b", self.ways[0]), End("b", "a", self.ways[1])]
        self.ends[1].arrived = self.ends[0].arrived

    def carry(self, number: int, most: int = 1) -> None:
        """Bring some frames to an end."""
        frames = self.ways[1 - number].frames
        for _ in range(most):
            lanes = [lane for lane in range(3) if frames[lane]]
            if not lanes:
                return
            lane = self.chance.choice(lanes)
            self.ends[number].take(lane, *frames[lane].popleft())

    def crash(self, number: int) -> None:
        """A process is killed, and its next incarnation runs. What it had sent may still come."""
        old, other = self.ends[number], self.ends[1 - number]
        again = old.us.incarnation + 1
        self.ends[number] = new = End(old.us.process, other.us.process, old.out, again, other.us.incarnation)
        new.arrived = old.arrived
        new.since = old.since if other.lose("it was replaced") else other.told
        other.link.replace(again)
        other.link.read_book(None, is_reachable=True)
        self.check(other)
        other.took, other.since = [], 0  # the next one begins with 1 again

    def go(self, steps: int) -> None:
        """Do so many things by lot."""
        for _ in range(steps):
            number = self.chance.randrange(2)
            end, what = self.ends[number], self.chance.random()
            for each in self.ends:
                each.now_ns += self.chance.randrange(SECOND_NS // 20)
            if what < 0.3:
                end.tell()
            elif what < 0.5:
                end.flush()
            elif what < 0.9:
                self.carry(number, self.chance.randrange(1, 6))
            elif what < 0.94:
                self.ways[number].disturb()
            elif what < 0.96:
                end.lose("its connection has ended")
            elif what < 0.98:
                end.beat()
            elif what < 0.985:
                self.crash(number)

    def settle(self) -> None:
        """Nothing goes wrong any more: heartbeats come, and all that is said arrives."""
        for _ in range(40):
            for end in self.ends:
                end.now_ns += SECOND_NS
                end.beat()
            for _ in range(3):
                for number, end in enumerate(self.ends):
                    self.carry(number, 10_000)
                    end.flush()

    def check(self, end: End) -> None:
        """Assert that all messages an end took came from one incarnation of the other, in order and once."""
        assert end.took == sorted(set(end.took))
        assert len({number // 1_000_000 for number in end.took}) <= 1
        assert all(number % 1_000_000 > end.since for number in end.took)


def run(seed: int) -> None:
    """Two links, whatever goes wrong between them."""
    pair = Pair(seed)
    pair.go(400)
    pair.settle()
    for end in pair.ends:  # a frame that is missing is noticed by the next one
        end.tell()
    pair.settle()
    for end, other in (pair.ends, pair.ends[::-1]):
        pair.check(end)
        assert (end.link.ours, end.link.theirs) == (OPEN, WELCOMED)
        assert end.link.session == other.link.session
        assert end.link.outbox_messages == 0
        assert end.told - end.arrived[end.us.process, end.us.incarnation] <= end.lost, "what was lost is counted"
        before = len(other.took)
        for _ in range(2 * WINDOW_FRAMES):
            end.tell()
            end.flush()
        pair.settle()
        assert len(other.took) == before + 2 * WINDOW_FRAMES


def run_all(seeds: Iterable[int]) -> None:
    for seed in seeds:
        run(seed)


@pytest.mark.extra(but_every=5)
@pytest.mark.parametrize("seed", range(2))
def test_two_links_agree_and_deliver_in_order_and_once_whatever_goes_wrong(seed: int) -> None:
    run_all(range(20 * seed, 20 * seed + 20))


@pytest.mark.parametrize("seed", [7865205836, 2964125940])
def test_frames_for_a_predecessor_do_not_make_later_ones_pass_for_repeats(seed: int) -> None:
    run(seed)


def test_a_restarted_process_takes_no_mail_of_its_predecessor_and_hides_no_loss() -> None:
    pair = Pair(1)
    sender = pair.ends[0]
    sender.tell()
    sender.flush()
    sender.beat()  # the second HELLO is still on its way when the other process dies
    pair.carry(1)
    pair.carry(0, 2)
    sender.flush()
    pair.crash(1)
    for lane, frames in enumerate(sender.out.frames):
        while frames:
            pair.ends[1].take(lane, *frames.popleft())
    sender.tell()

    pair.settle()

    assert (pair.ends[1].took, sender.lost) == ([1_000_002], 1)
    assert [end.link.about(0)["session"] for end in pair.ends] == [1, 1]


@pytest.mark.parametrize("older", [0, 1])
def test_a_link_opens_after_a_restart_with_a_version_that_always_begins_with_session_1(older: int) -> None:
    pair = Pair(1)
    pair.crash(1)
    pair.ends[older].link.session = 1
    for end in pair.ends:
        end.tell()

    pair.settle()

    assert [end.took for end in pair.ends] == [[2_000_001], [1_000_001]]


def test_greetings_that_were_lost_on_both_ways_are_said_again() -> None:
    pair = Pair(1)
    for end in pair.ends:
        end.flush()
        end.out.frames[CONTROL].clear()
    pair.settle()
    assert [end.link.ours for end in pair.ends] == [OPEN, OPEN]


# --- that it can fail
Mutant = Callable[[pytest.MonkeyPatch], None]


def a_frame_is_taken_twice(patch: pytest.MonkeyPatch) -> None:
    deliver = End._deliver

    def mutated(self: End, frame: Frame) -> None:
        deliver(self, frame)
        if self.link.mail.received == frame.sequence == 3:
            deliver(self, frame)

    patch.setattr(End, "_deliver", mutated)


def taking(because: str) -> Mutant:
    """A frame is delivered though there is that against it."""

    def mutant(patch: pytest.MonkeyPatch) -> None:
        take = PeerLink.take

        def mutated(self: PeerLink, *values: Any, **options: Any) -> str | None:
            problem = take(self, *values, **options)
            return None if problem == because else problem

        patch.setattr(PeerLink, "take", mutated)

    return mutant


def what_is_lost_is_not_counted(patch: pytest.MonkeyPatch) -> None:
    end = PeerLink._end
    patch.setattr(PeerLink, "_end", lambda *values, **options: end(*values, **options)._replace(waiting=0, in_flight=0))


def the_next_incarnation_gets_the_mail_of_the_last(patch: pytest.MonkeyPatch) -> None:
    end = PeerLink._end

    def mutated(self: PeerLink, *values: Any, **options: Any) -> SessionLost:
        batch = self.mail.batch
        lost = end(self, *values, **options)
        self.mail.batch = batch
        return lost

    patch.setattr(PeerLink, "_end", mutated)


def a_lost_session_is_not_counted_up(patch: pytest.MonkeyPatch) -> None:
    end = PeerLink._end

    def mutated(self: PeerLink, *values: Any, **options: Any) -> SessionLost:
        lost = end(self, *values, **options)
        self.session -= 1
        return lost

    patch.setattr(PeerLink, "_end", mutated)


def an_acknowledgement_is_never_said(patch: pytest.MonkeyPatch) -> None:
    take = PeerLink.take
    patch.setattr(PeerLink, "take", lambda self, *values, **_options: take(self, *values, has_capacity=False))


MUTANTS: dict[str, Mutant] = {
    "a frame is taken twice": a_frame_is_taken_twice,
    "a frame that was taken before is taken again": taking("repeated"),
    "what follows a gap is delivered": taking(GAP),
    "what is lost is not counted": what_is_lost_is_not_counted,
    "the next incarnation gets the mail of the last": the_next_incarnation_gets_the_mail_of_the_last,
    "a lost session is not counted up": a_lost_session_is_not_counted_up,
    "nothing is acknowledged": an_acknowledgement_is_never_said,
}


@pytest.mark.costly
@pytest.mark.parametrize("name", MUTANTS)
def test_mistakes_are_found(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    MUTANTS[name](monkeypatch)
    with pytest.raises(AssertionError):
        run_all(range(100))
