"""The link with one other process: a pure state machine.

Its inputs are received frames and the time. Its outputs are frames to send, and events for its owner: the link is open,
or its session is lost. It uses no actor, no kernel and no socket. Three lanes carry letters in each direction
(`lane.py`).

A **session** is one connection. Both sides increase its number when they lose the other. Frames of an older session, or
with a gap before them, are never delivered. HELLO names the sender and the expected receiver. WELCOME says that the
mailboxes exist, GOAWAY why not, and BYE that no more messages follow.

`OURS` and `THEIRS` have all states of a link, and the events that lead from one to the next. Only `PeerLink._step`
changes the state.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

import msgspec

from zactor.errors import TooLarge
from zactor.kernel.connections.lane import EMPTY, LETTERS_FIRST, OWED_FRAME, OWED_MAX, Lane, frame, greeting
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.layouts import LAYOUT_BYTES_MAX, MARK, Layout, signed_and_packer
from zactor.kernel.formats.wire import (
    BULK,
    CONTROL,
    FRAME_BYTES,
    KEY_FORMAT,
    LANES,
    LETTER_BYTES,
    MAIL,
    PROTOCOL_VERSION,
    PROTOCOLS,
    Asking,
    Frame,
    Hello,
    Welcome,
)
from zactor.message import MESSAGE_SIZE_MAX, UNSIGNED, Load, Message, encode
from zactor.values.packing import without_objects

CLOSED, GREETING, OPEN, PARTING, REFUSED, GONE = "closed", "greeting", "open", "parting", "refused", "gone"
"""States of our side: nothing was sent, HELLO was sent, WELCOME came, BYE was sent, GOAWAY came, the process is gone.
Letters are sent only in `open` and `parting`."""

NEW, WELCOMED, LEAVING, LOST = "new", "welcomed", "leaving", "lost"
"""States of the other side: it never greeted, it did, it said BYE, or the session in which it greeted is lost."""

OURS: dict[str, dict[str, str]] = {
    CLOSED: {"we say HELLO": GREETING, "a client says HELLO": OPEN, "over": GONE},
    GREETING: {"it says WELCOME": OPEN, "it says GOAWAY": REFUSED, "lost": CLOSED, "over": GONE},
    OPEN: {"we say BYE": PARTING, "lost": CLOSED, "over": GONE},
    PARTING: {"lost": CLOSED, "over": GONE},
    REFUSED: {"a new book": CLOSED, "lost": CLOSED, "over": GONE},
    GONE: {"a new book": CLOSED, "a client says HELLO": OPEN},
}
"""The next state, by state and event. An event that is not listed changes nothing."""

THEIRS: dict[str, dict[str, str]] = {
    NEW: {"it says HELLO": WELCOMED, "a client says HELLO": WELCOMED, "it says WELCOME": WELCOMED},
    WELCOMED: {"it says BYE": LEAVING, "it says GOAWAY": LOST, "lost": LOST, "over": LOST, "replaced": NEW},
    LEAVING: {"it says GOAWAY": LOST, "lost": LOST, "over": LOST, "replaced": NEW},
    LOST: {"it says HELLO": WELCOMED, "a client says HELLO": WELCOMED, "it says WELCOME": WELCOMED, "replaced": NEW},
}

OLD, REPEATED, GAP = "old session", "repeated", "gap"
"""Reasons for not delivering the letters of a frame."""

LAYOUTS_MAX = 4096
"""Most kinds of another process whose fields are remembered."""

ENVELOPE_BYTES = 16 << 10
"""More bytes than any letter has besides its body. A message near the limit is measured in its own letter."""

Send = Callable[[str, int, bytes, "list[bytes]"], bool]
"""`World.send`: process, lane, frame, blobs."""


class LocalIdentity(msgspec.Struct):
    """This process, as its HELLO describes it. Only members of the run know the `key`."""

    run: str
    key: str
    process: str
    incarnation: int
    protocols: tuple[int, int] = PROTOCOLS


class ControlFrame(NamedTuple):
    """A frame to send at once on control, before all waiting ones. `to`: a source; "" is the process itself."""

    frame: bytes
    to: str = ""


class SessionBegun(NamedTuple):
    """Tells from which connection of the other side frames may come. `is_open`: letters can be sent, too."""

    is_open: bool


class SessionLost(NamedTuple):
    """A session is over.

    `stays`: the process never greeted, so nothing was sent, and its messages are still here. `lanes` show which asks
    had been sent. `waiters` are senders that waited for room. `waiting` counts messages that were not sent, and
    `in_flight` those that may have arrived or not.
    """

    because: str
    stays: bool
    lanes: tuple[Lane, ...]
    sources: set[str]
    waiters: list[Any]
    waiting: int
    in_flight: int


Event: TypeAlias = ControlFrame | SessionBegun | SessionLost


class PeerLink:
    """The link with one other process, seen from this one."""

    __slots__ = (
        "_acknowledged",
        "_bye_due",
        "_is_shut",
        "because",
        "has_moved",
        "heard_ns",
        "incarnation",
        "is_client",
        "is_reachable",
        "key_format",
        "lanes",
        "late_ns",
        "layouts",
        "life",
        "mail",
        "ours",
        "owed",
        "paused",
        "process",
        "protocol",
        "reads_objects",
        "rights",
        "session",
        "sources",
        "stirs",
        "theirs",
        "us",
    )

    def __init__(
        self,
        us: LocalIdentity,
        process: str,
        incarnation: int,
        session: int = 1,
        life: int = 0,
        rights: Rights | None = None,
    ) -> None:
        self.us = us
        self.process = process
        self.is_client = process[:1] == "@"
        self.incarnation = incarnation
        self.session = session
        self.protocol = us.protocols[1]  # the version that both speak
        self.reads_objects = True  # until its greeting says otherwise
        self.key_format = KEY_FORMAT  # the same
        self.rights = rights  # of a client with its own key; None: it may do all that members may
        self.life = life  # the number of the client's life in this session, chosen by the side that answers
        self.is_reachable = True  # by the book
        self.ours = CLOSED
        self.theirs = NEW
        self.because = ""  # why it was refused, or is gone
        self.has_moved = False  # a node has left the process: refs are looked up for each message
        self.paused: dict[str, deque[Any]] = {}  # by full actor there: the senders that wait for room
        self.heard_ns = 0
        self.late_ns = 0  # the delay of its loop, as it reported
        self.layouts: dict[str, Layout] = {}  # the layouts of messages that it sends
        self._begin()

    def _begin(self) -> None:
        """Begin a session without any frames."""
        self.lanes = (Lane(CONTROL), Lane(MAIL), Lane(BULK))
        self.mail = self.lanes[MAIL]
        self.sources: set[str] = set()  # the connections from it, one a lane
        self.owed = 0  # bytes that were received and not acknowledged: see OWED_FRAME
        self.stirs = False  # whether `flush` has something to send that was not posted
        self._acknowledged = (0, 0, 0)  # the last frame of each lane that the other side has received
        self._is_shut = False  # whether a frame waits for acknowledgements
        self._bye_due = (0, 0)  # the frames of mail and bulk that it had sent before its BYE

    def _step(self, event: str) -> None:
        """Go to the states that an event leads to."""
        self.ours = OURS[self.ours].get(event, self.ours)
        self.theirs = THEIRS[self.theirs].get(event, self.theirs)

    @property
    def is_open(self) -> bool:
        """Whether letters can be sent."""
        return self.ours in (OPEN, PARTING)

    @property
    def is_welcome(self) -> bool:
        """Whether letters from it are accepted."""
        return self.theirs in (WELCOMED, LEAVING)

    @property
    def has_greeted(self) -> bool:
        """Whether this incarnation ever greeted. Before that, no letter is sent to it."""
        return self.theirs != NEW

    @property
    def is_leaving(self) -> bool:
        """Whether it has said BYE."""
        return self.theirs == LEAVING

    @property
    def has_said_bye(self) -> bool:
        """Whether this side has said BYE."""
        return self.ours == PARTING

    @property
    def name(self) -> str:
        """The name of the process and its incarnation, for the log."""
        return f"{self.process}#{self.incarnation}"

    @property
    def is_over(self) -> bool:
        """Whether the process accepts nothing any more: `because` says why."""
        return self.ours in (REFUSED, GONE)

    # --- greetings
    def greet(self, now_ns: int) -> bytes | None:
        """Return the HELLO to send, if nothing was said yet and the process can be reached."""
        if self.ours != CLOSED or not self.is_reachable:
            return None
        self._step("we say HELLO")
        self.heard_ns = now_ns  # its silence is measured from here
        return self.hello()

    def hello(self) -> bytes:
        """Return a HELLO. Sending it twice does no harm."""
        us = self.us
        hello = Hello(us.run, us.key, us.process, us.incarnation, self.process, us.protocols, True, KEY_FORMAT, True)
        return greeting(self.session, "$hello", hello)

    def hear_hello(
        self, source: str, session: int, now_ns: int, protocol: int = PROTOCOL_VERSION, reads_objects: bool = True
    ) -> list[Event] | None:
        """Agree on a session and welcome the other side. Return None if another connection is used instead."""
        if session < self.session and not self.is_client:  # this side has the newer session
            hello = self.greet(now_ns) if self.ours in (CLOSED, GONE) else self.hello()
            return [] if hello is None else [ControlFrame(hello)]
        events: list[Event] = []
        if session > self.session:
            if self.is_welcome or self.is_open:
                events.append(self._end("lost", f"{self.process} opened a new connection"))
            elif self.ours == GREETING:  # to a HELLO of the last session: it is repeated
                self._step("lost")
            self.session = session
        elif self.is_welcome and source not in self.sources:
            return None
        self._step("a client says HELLO" if self.is_client else "it says HELLO")
        self.protocol = protocol
        self.reads_objects = reads_objects
        self.heard_ns = now_ns
        self.sources.add(source)
        key = self.us.key if self.rights is None else ""
        welcome = greeting(self.session, "$welcome", Welcome(key, self.life, protocol, reads_objects))
        events += [SessionBegun(self.is_client), ControlFrame(welcome, source if self.is_client else "")]
        hello = self.greet(now_ns)  # acknowledgements will be sent back, at least
        return events if hello is None else [*events, ControlFrame(hello)]

    def hear_answer(
        self, source: str, kind: str, session: int, welcome: Welcome | None, because: str, now_ns: int
    ) -> list[Event] | None:
        """Handle a WELCOME that shows our key, a GOAWAY, or news that this client was forgotten. None: it was not
        awaited.
        """
        is_answer = session == self.session and self.ours == GREETING
        is_own = source[-1:] == "#"  # by a connection that this side opened
        if kind == "$forgotten" and self.is_open and (is_own or source in self.sources):
            return [self._end("lost", f"{self.process} lost its connection to us")]
        if kind == "$goaway" and is_own:
            if is_answer:  # a client may find room when it tries again later
                event = "lost" if self.us.process[:1] == "@" else "it says GOAWAY"
                lost = self._end(event, f"{self.process} refused us: {because}")
                self.because = f"refused: {because}"
                return [lost]
            return [] if session < self.session else None
        if welcome is None:
            return None
        if is_answer:
            self.life = welcome.life
            self.protocol = welcome.protocol
            self.reads_objects = welcome.reads_objects
            self._step("it says WELCOME")
            self.heard_ns = now_ns
            self.sources.add(source)
            return [SessionBegun(is_open=True)]
        if source in self.sources:  # the answer to the second of two HELLOs
            if welcome.life != self.life and self.is_open:
                return [self._end("lost", f"{self.process} had lost its connection to us")]
            return []
        return [] if session < self.session else None

    # --- the end of a session
    def _end(self, event: str, because: str, *, stays: bool | None = None) -> SessionLost:
        """End the session by that event. Messages for a process that never greeted stay, unless `stays` is False."""
        stays = self.theirs == NEW if stays is None else stays
        lanes = self.counted_lanes()
        sources = self.sources
        waiters = []
        waiting = in_flight = 0
        if not stays:
            waiting = self.outbox_messages
            in_flight = sum(lane.in_flight for lane in lanes)
            if self.ours == PARTING and self.theirs == LEAVING:
                in_flight = 0  # all messages have arrived; only the last acknowledgements are missing
            waiters = self.turn_away()
            self._begin()
        self.session += 1
        self.because = because
        self._step(event)
        return SessionLost(because, stays, lanes, sources, waiters, waiting, in_flight)

    def lose(self, because: str) -> SessionLost | None:
        """Handle the loss of the connection. The next greeting begins a new session. None: nothing was lost."""
        if self.ours in (CLOSED, GONE) and not (self.is_welcome or self.outbox_messages):
            return None
        return self._end("over" if self.is_client else "lost", because)

    def close(self, because: str, *, is_over: bool = True) -> SessionLost:
        """Drop all that waits for the process, until it greets again, or for good."""
        return self._end("over" if is_over else "lost", because, stays=False)

    def pause(self, actor: str) -> None:
        """Hold the messages for an actor there whose mailbox is full."""
        self.paused.setdefault(actor, deque())
        self.hold()

    def turn_away(self) -> list[Any]:
        """Remove and return the senders that wait for room: there will be none."""
        queues = [*self.paused.values(), *(lane.waiters for lane in self.lanes)]
        self.paused = {}
        waiters = [entry for queue in queues for entry in queue]
        for queue in queues:
            queue.clear()
        return waiters

    def replace(self, incarnation: int) -> None:
        """Begin again with another incarnation of the process."""
        self.incarnation = incarnation
        self.session = 1
        self._step("replaced")

    def read_book(self, gone: str | None, *, is_reachable: bool) -> None:
        """Use the book's entry of the process: whether it runs, or why it never will again."""
        self.is_reachable = is_reachable
        self.hold()
        if gone is None:
            self._step("a new book")
        else:
            self.because = gone
            self._step("over")

    # --- goodbye
    def say_bye(self, stamp: int) -> bool:
        """Say BYE if all messages were sent. Return whether it was said now."""
        control, mail, bulk = self.lanes
        if self.ours != OPEN or not (mail.empty() and bulk.empty()):
            return False
        self._step("we say BYE")
        control.post("$bye", "", "", (0, 0, 0, stamp), (mail.sequence, bulk.sequence))
        return True

    def hear_bye(self, sent: tuple[int, int]) -> None:
        """Handle the BYE of the other side, which has the numbers of its frames of mail and of bulk."""
        self._bye_due = sent
        self._step("it says BYE")
        self.hold()

    def has_parted(self) -> bool:
        """Return whether both sides have said goodbye, and all frames have arrived, in both directions."""
        if self.ours != PARTING or self.theirs != LEAVING:
            return False
        # A client's goodbye is answered, and it needs nothing more.
        if not self.is_client and any(lane.unacknowledged or not lane.empty() for lane in self.counted_lanes()):
            return False
        _, mail, bulk = self.lanes
        return self._bye_due[0] <= mail.received and self._bye_due[1] <= bulk.received

    # --- heartbeats
    def beat(self, late_ns: int, stamp: int) -> bytes | None:
        """Send a heartbeat, with this loop's delay. Return the HELLO to repeat, if it was not answered."""
        if self.ours == GREETING:
            return self.hello()
        if self.ours == OPEN:
            self.control("$beat", "", "", stamp, late_ns)
        return None

    def silent_ns(self, now_ns: int) -> int:
        """Return how long the process has been silent, if it should not be."""
        return now_ns - self.heard_ns if self.is_welcome or self.ours == GREETING else 0

    # --- letters out
    @property
    def outbox_messages(self) -> int:
        """Messages that were not sent yet."""
        return sum(lane.messages for lane in self.lanes)

    def control(self, kind: str, target: str, sender: str, stamp: int, body: Any, number: int = 0) -> None:
        """Post a letter between kernels, unless this side has said goodbye."""
        if self.ours != PARTING:
            self.lanes[CONTROL].post(kind, target, sender, (number, 0, 0, stamp), body)

    def answer(
        self,
        kind: str,
        sender: str,
        numbers: tuple[int, int, int, int],
        body: Any,
        blobs: tuple[bytes, ...] = (),
        load: Load | None = None,
        layout: Layout | None = None,
    ) -> int:
        """Post an answer. It travels on control, ahead of all messages; a large one uses the bulk lane.

        Returns the bytes of a large answer, and 0 for any other.
        """
        if self.is_over:
            return 0
        control, _, bulk = self.lanes
        if layout is not None:
            kind += layout.mark
        if not blobs:
            if layout is not None:
                self.explain(control, kind, layout)
            try:
                control.post(kind, "", sender, numbers, body, size_max=LETTER_BYTES, load=load)
                return 0
            except TooLarge:
                pass
        if layout is not None:
            self.explain(bulk, kind, layout)
        return bulk.post(kind, "", sender, numbers, body, None, blobs, load=load)

    def explain(self, lane: Lane, kind: str, layout: Layout) -> None:
        """Send the fields of a kind, before its first message on a lane."""
        if kind not in lane.kinds and len(layout.text) <= LAYOUT_BYTES_MAX:
            lane.post("$layout", "", "", (0, 0, 0, 0), (kind, layout.text))
        lane.kinds.add(kind)

    def learn(self, kind: str, text: bytes) -> None:
        """Note the fields of a kind, as the other side has sent them."""
        if len(self.layouts) < LAYOUTS_MAX and len(text) <= LAYOUT_BYTES_MAX:
            self.layouts[kind] = Layout(kind[kind.rfind(MARK) :], text)

    def post(self, lane: Lane, *letter: Any) -> None:
        """Add a message's letter to a lane; see `Lane.post`."""
        lane.post(*letter, is_message=True)
        if lane is self.mail and not lane.quota and lane.batch.letters and not self._is_held() and lane.has_capacity():
            lane.quota = lane.letters_max - 1

    def hold(self) -> None:
        """Close the fast path of `tell`: from here on it has to check before it adds a message."""
        for lane in self.lanes:
            lane.quota = 0

    def _is_held(self) -> bool:
        return bool(
            self.is_over
            or self.theirs == LEAVING
            or self.has_moved
            or self.paused
            or any(lane.waiters for lane in self.lanes)
        )

    def _reopen(self) -> None:
        """Let `tell` begin the next frame, if all letters were sent."""
        mail = self.mail
        if not (mail.quota or mail.batch.letters or mail.frames or self.ours == PARTING or self._is_held()):
            mail.quota = LETTERS_FIRST - 1

    def tell(
        self,
        message: Message[Any],
        target: str,
        sender: str,
        id: int,  # noqa: A002 - the envelope's own word
        cause: int,
        root: int,
        hlc: int,
        ask: Asking | None = None,
    ) -> int:
        """Add a message to the open batch, if no further checks are needed. Returns the number of letters in it.

        0: use `post` instead, as for the last letter of a frame, the first of its kind, and all while there is no room.
        After the first letter of a batch the link must be flushed. This is the main cost of a message to another
        process for its sender, so the code is written out for speed.
        """
        lane = self.mail
        batch = lane.batch
        count = batch.count
        if count >= lane.quota:
            return 0
        names = batch.names
        wire = message.signed
        if id == batch.next and (hlc, cause, root, wire, target, sender, ask) == batch.like:
            return self._tell_alike(message, id, ask is not None)
        known = len(names)
        if sender not in names or target not in names or wire not in names:
            if wire not in lane.kinds:
                like = (hlc, cause, root, wire, target, sender, ask)
                return self._tell_packed(message, id, like) if wire is UNSIGNED else 0  # it may need another lane
            for name in (wire, target, sender):
                names.setdefault(name, len(names))
        try:
            letter = encode((names[wire], names[target], names[sender], id, cause, root, hlc, message, ask))
            size = len(letter)
            if size > MESSAGE_SIZE_MAX:
                raise TooLarge
        except Exception:  # `post` raises it again with the reason
            batch.forget_names(known)
            return 0
        if batch.bodies:
            batch.fold()
        batch.letters.append(letter)
        batch.count = count + 1
        batch.next = id + 1
        batch.like = (hlc, cause, root, wire, target, sender, ask)
        batch.size = size = batch.size + size
        if ask is not None:
            lane.last_ask = id
        if size >= FRAME_BYTES:
            lane.close()
        return count + 1

    def _tell_packed(self, message: Message[Any], id: int, like: tuple[Any, ...]) -> int:  # noqa: A002
        """Do a `tell` for a class whose messages are prepared for the encoder."""
        lane = self.mail
        (wire, pack) = signed_and_packer(message.__class__)
        if pack is None or wire not in lane.kinds:
            return 0
        hlc, cause, root, _, target, sender, ask = like
        batch = lane.batch
        like = (hlc, cause, root, wire, target, sender, ask)
        count = batch.count + 1
        try:
            if id == batch.next and like == batch.like:
                return self._tell_alike(pack(message), id, ask is not None)
            lane.post(wire, target, sender, (id, cause, root, hlc), pack(message), ask, is_message=True)
        except Exception:  # `post` raises it again with the reason
            return 0
        if batch.letters:
            batch.next = id + 1
            batch.like = like
        return count

    def _tell_alike(self, message: Any, id: int, is_ask: bool) -> int:  # noqa: A002
        """Add a message to the letter before it, from which only its id and body differ."""
        lane = self.mail
        batch = lane.batch
        try:
            body = encode(message)
        except Exception:  # `post` raises it again with the reason
            return 0
        size = len(body)
        if size > MESSAGE_SIZE_MAX - ENVELOPE_BYTES:
            return 0
        batch.bodies.append(body)
        batch.count = count = batch.count + 1
        batch.next = id + 1
        batch.size = size = batch.size + size
        if is_ask:
            lane.last_ask = id
        if size >= FRAME_BYTES:
            lane.close()
        return count

    # --- frames out
    def flush(self, send: Send, now_ns: int = 0, *, whole_frames: bool = False) -> int:
        """Send all that the windows allow; with `whole_frames` only closed frames. Return how many were sent."""
        self.stirs = False
        if self.ours != OPEN and self.ours != PARTING:
            return 0
        shipped = 0
        lanes = control, mail, bulk = self.lanes
        granted = (control.granted, mail.granted, bulk.granted)
        for lane in lanes:
            while lane.batch.letters or lane.frames:
                leaving = lane.next(self._acknowledged[lane.number], whole_frames)
                if leaving is None:
                    self._is_shut = True
                    break
                rest, blobs, messages, size, last_ask = leaving
                sequence = lane.sequence + 1
                if not self.reads_objects:  # names and letters are two values, and so an array of two
                    rest = without_objects(b"\x92" + rest)[1:]
                if not send(
                    self.process, lane.number, frame(self.session, sequence, granted, rest, self.protocol), blobs
                ):
                    lane.keep(leaving)
                    break
                lane.sequence = sequence
                lane.asked = last_ask
                lane.unacknowledged.append((sequence, size, messages, last_ask))
                lane.unacknowledged_bytes += size
                lane.sent_bytes += size
                if lane is bulk:
                    bulk.acknowledge(self._acknowledged[BULK])
                    bulk.window.sent(sequence, bulk.unacknowledged_bytes, now_ns)
                shipped += messages
                self.owed = 0
        if not (mail.quota or whole_frames):
            self._reopen()
        if self.owed and (self.owed >= OWED_MAX or self.ours == PARTING or self.theirs == LEAVING):
            self.acknowledge(send)
        return shipped

    def acknowledge(self, send: Send, lane: int = CONTROL) -> None:
        """Acknowledge the received frames, in a frame of its own."""
        control, mail, bulk = self.lanes
        granted = (control.granted, mail.granted, bulk.granted)
        if self.is_open and send(self.process, lane, frame(self.session, 0, granted, EMPTY, self.protocol), []):
            self.owed = 0

    def grant(self) -> bool:
        """Acknowledge all received frames, since there is room again. Return whether any were held back."""
        if all(lane.granted == lane.received for lane in self.lanes):
            return False
        for lane in self.lanes:
            lane.granted = lane.received
        self.owed = max(self.owed, OWED_MAX)
        return True

    # --- frames in
    def take(self, lane: Lane, frame: Frame, size: int, now_ns: int, *, has_capacity: bool) -> str | None:
        """Receive a frame of `size` bytes on a lane. Returns why its letters must not be delivered, or None.

        Without room it is accepted, but acknowledged only at the next `grant`: this slows down the other side.
        """
        theirs = self.theirs
        if frame.session != self.session or (theirs != WELCOMED and theirs != LEAVING):
            return OLD
        self.heard_ns = now_ns
        # The numbers in each frame grow with the time of sending, so the greater ones are the later ones.
        if frame.acknowledged > self._acknowledged:
            self._acknowledged = frame.acknowledged
            bulk = self.lanes[BULK]
            if bulk.unacknowledged:
                bulk.window.acknowledged(frame.acknowledged[BULK], now_ns)
            if self._is_shut:
                self._is_shut = False
                self.stirs = True
        if theirs == LEAVING or self.ours == PARTING:
            self.stirs = True
        sequence = frame.sequence
        if not sequence:
            return None
        if sequence != lane.received + 1:
            return REPEATED if sequence <= lane.received else GAP
        lane.received = sequence
        if has_capacity or lane.number == CONTROL:
            lane.granted = sequence
        size *= lane.weight
        self.owed += size if size > OWED_FRAME else OWED_FRAME
        if self.owed >= OWED_MAX:
            self.stirs = True
        return None

    def counted_lanes(self) -> tuple[Lane, ...]:
        """Return the lanes, after removing acknowledged frames from their windows."""
        for lane in self.lanes:
            lane.acknowledge(self._acknowledged[lane.number])
        return self.lanes

    def about(self, now_ns: int) -> dict[str, Any]:
        """Return the state of the link, for `ps --json`."""
        shown = {PARTING: OPEN, GONE: CLOSED}  # `ps --json` has no names of their own for these
        return {
            "process": self.process,
            "state": shown.get(self.ours, self.ours),
            "session": self.session,
            "protocol": self.protocol,
            "lanes": {
                name: {"outbox": lane.messages, "under_way": len(lane.unacknowledged), "received": lane.received}
                for name, lane in zip(LANES, self.counted_lanes(), strict=True)
            },
            "paused": sorted(self.paused),
            "silent_ms": (now_ns - self.heard_ns) // 1_000_000 if self.is_welcome else None,
            "late_ms": self.late_ns / 1e6,
        }
