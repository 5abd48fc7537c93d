"""The other processes of a run: the book, and the link with each process.

The **book** says which process an actor lives in and which incarnation of it is current; the launcher keeps it. Clients
are in no book: a HELLO makes them known, until they say goodbye or are lost.

This module carries out the decisions of a link (`link.py`). Frames are received by `receive` and sent by `flush`, and
asks to a lost process fail at once. Nothing from other processes is trusted: a frame that cannot be decoded, or is not
allowed here, is counted with its source and dropped.

The failure detector is here, too. The end of a connection shows that a process was killed. Heartbeats are for processes
that keep their connection but do nothing: they are paused, in an endless loop, or behind a broken cable.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.clocks.hlc import merge
from zactor.errors import ActorStopped, ConnectionLost
from zactor.kernel.actors.left_threads import name_of
from zactor.kernel.cell import GATEWAY, Mail, Wait
from zactor.kernel.connections.lane import Lane, greeting
from zactor.kernel.connections.link import (
    CLOSED,
    GAP,
    GREETING,
    OLD,
    ControlFrame,
    Event,
    LocalIdentity,
    PeerLink,
    SessionLost,
)
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery.between_copies import joins_only_copies
from zactor.kernel.delivery.busy import BUSY, BusyPeers, BusySign
from zactor.kernel.delivery.ledger import reason_of, sent_again
from zactor.kernel.delivery.mailroom import PROCESS_BYTES
from zactor.kernel.formats.wire import (
    BOOK,
    BULK,
    CONTROL,
    FRAME_SIZE_MAX,
    LANES,
    MAIL,
    STREAMS_PROTOCOL,
    ConnectionRoute,
    Frame,
    Hello,
    Letter,
    Welcome,
    decode_frame,
    lane_of,
)
from zactor.message import UNDECODABLE, Opaque, decoder
from zactor.world import InThread

if TYPE_CHECKING:
    from zactor.kernel.actors.following import FollowedLinks
    from zactor.kernel.scheduler import Kernel

CLIENTS_MAX = 1_100
"""Most clients at a time: a thousand clients, and some people who watch them."""

EARLY_MAX = 1000
"""HELLOs that are kept until the next book comes, which others may have got first: as many as a book has processes."""

GREETING_SIZE_MAX = 4096

LOUD_REJECTIONS = 10
"""Refused frames of one kind that are logged one by one; after that, each time their number doubles."""

PROGRAM = "a program"
"""The name under which the losses with all clients are summed: there is no end to their own names."""

BEATS = 5
"""The number of heartbeats in the time after which silence counts as loss."""

GIL_ADVICE = (
    "the process stood still while this function ran in a thread; unless the process was paused, a call has kept the "
    "GIL: run it in a subprocess, or raise peer_timeout"
)

_hello = decoder(Hello)
_welcome = decoder(Welcome)
_goaway = decoder(tuple[str, bool])
_bye = decoder(tuple[int, int])
_late_ns = decoder(int)
_busy_sign = decoder(BusySign)


class ProcessEntry(msgspec.Struct, frozen=True):
    """A process in the book. `reachable` is False while it is being restarted; `gone` says why it never comes back."""

    incarnation: int
    reachable: bool
    gone: str | None = None


class Peers:
    """The other processes and the clients of one kernel.

    `timeout_ns` is how long a process may be silent (`peer_timeout` of a topology); 0 switches heartbeats off, for the
    virtual world.
    """

    def __init__(self, kernel: Kernel, us: LocalIdentity, timeout_ns: int) -> None:
        self._kernel = kernel
        self.us = us
        self.nodes: dict[str, str] = {}  # the process of each node
        self._entries: dict[str, ProcessEntry] = {}
        self._early: dict[str, tuple[str, Frame]] = {}  # HELLOs of incarnations that the present book does not have
        self._lives = 0  # of clients: one that was forgotten and greets again begins another life in its old session
        self.links: dict[str, PeerLink] = {}
        self.sources: dict[str, tuple[PeerLink, Lane]] = {}  # the connections from which frames are accepted
        self.due: dict[PeerLink, None] = {}  # links with something to send at the end of this pass
        self.leaving = False
        self.crowded: Callable[[], str] = str  # returns why the world has no room for another client, or ""
        self.rights_of: Callable[[str], Rights | None] = lambda _source: None  # of a client with its own key
        self.tell_book: Callable[[str], bool] = lambda _source: False  # answers a client that asks for the book
        self.lost_messages: Counter[str] = Counter()  # the most that may be lost, by process
        self.warned_of: set[str] = set()
        """The processes whose loss was logged as a warning, and that have not come back since."""
        self.rejections: Counter[str] = Counter()  # refused frames, by reason
        self.stamps_ahead: Counter[str] = Counter()  # processes whose clock is too far ahead to follow
        self.busy = BusyPeers(kernel)
        self._timeout_ns = timeout_ns
        self._interval_ns = timeout_ns // BEATS
        self._beat_ns = 0  # the time of the next heartbeat
        self._late_ns = 0  # how late the last one was
        self._busy_ns = 0  # the time of all turns until then

    # --- the book
    def on_book(
        self, nodes: dict[str, str], entries: dict[str, ProcessEntry], links: FollowedLinks | None = None
    ) -> None:
        """Use the launcher's book: the process of each node, the state of each process, and the links that follow."""
        for process in [name for name in self.links if name not in entries and not name.startswith("@")]:
            self.lose(self.links[process], f"{process} is no part of the topology any more", final=True)
            self.links.pop(process).has_moved = True  # refs may keep the link, and the process may come back
        before = self._entries
        self._entries = entries
        for name, process in self.nodes.items():
            if nodes.get(name) != process and process in self.links:
                self.links[process].has_moved = True
        self.nodes = nodes
        self._begin_heartbeats()
        for process, entry in entries.items():
            if process != self.us.process:
                self._read_entry(process, entry, before.get(process))
            elif entry.incarnation > self.us.incarnation:
                because = f"incarnation {entry.incarnation} of {process} runs; this is {self.us.incarnation}"
                self._kernel.life.end(None, because)
        self._kernel.publishing.on_book()
        self._kernel.subscribing.renew()
        self._kernel.watching.on_book()
        for function in list(self._kernel.routing.on_book.values()):
            function()
        if links:
            self._kernel.following.on_book(links)
        early = self._early
        self._early = {}
        for source, hello in early.values():
            self._on_hello(source, hello, is_late=True)

    def _read_entry(self, process: str, entry: ProcessEntry, was: ProcessEntry | None) -> None:
        link = self.links.get(process)
        if link is None:
            link = self.links[process] = PeerLink(self.us, process, entry.incarnation)
        elif link.incarnation != entry.incarnation:
            if link.has_greeted or was is None or was.reachable:
                self.lose(link, f"{process} was replaced", again=False)
            link.replace(entry.incarnation)
        elif not entry.reachable:
            final = entry.gone is not None and (was is None or was.gone is None)
            if final or was is None or was.reachable:
                self.lose(link, entry.gone or f"{process} has ended", final=final, again=False)
        link.read_book(entry.gone, is_reachable=entry.reachable)
        if self._kernel.watching.looks_at(process) or not all(lane.empty() for lane in link.lanes):
            self.greet(process)

    def process_of(self, name: str) -> str:
        """Return the process in which an actor runs, or "" if the book has none."""
        if name in self._kernel.cells:
            return self.us.process
        if name.startswith("@"):
            return name.partition("/")[0]
        while name not in self.nodes:
            name, _, _ = name.rpartition("/")
            if not name:
                return ""
        return self.nodes[name]

    def gone(self, process: str) -> str | None:
        """Return why a process never comes back, by the book."""
        entry = self._entries.get(process)
        return None if entry is None else entry.gone

    def runs(self, process: str) -> bool:
        """Return whether a process has begun and has not ended, by the book."""
        entry = self._entries.get(process)
        return entry is not None and entry.reachable

    def link_to(self, name: str) -> PeerLink | None:
        """Return the link with the process in which an actor runs."""
        return self.links.get(self.process_of(name))

    # --- frames in
    def receive(self, source: str, data: bytes, blobs: Sequence[bytes] = ()) -> bool:
        """Receive a frame. Return False if its sender is unknown, or speaks another version of the protocol."""
        size = len(data)
        if blobs:
            size += sum(map(len, blobs))
        entry = self.sources.get(source)
        if size > FRAME_SIZE_MAX:
            self.note_rejection(source, "too large", f"{size} bytes; a frame has at most {FRAME_SIZE_MAX}")
            return entry is not None
        try:
            frame = decode_frame(data)
        except UNDECODABLE as error:
            self.note_rejection(source, "undecodable frame", str(error))
            return entry is not None
        if frame.sequence == 0 and frame.letters:
            return self._on_greeting(source, frame, size)
        entry = entry or self._further_lane(source)
        if entry is None:  # a client that was forgotten still speaks the version that it has agreed on
            is_spoken = self.us.protocols[0] <= frame.version <= self.us.protocols[1]
        else:
            is_spoken = frame.version == entry[0].protocol
        if not is_spoken:
            self.note_rejection(source, "wrong version", f"speaks version {frame.version} of the protocol")
            return False
        if entry is None:
            if frame.letters or frame.sequence:  # else it is an acknowledgement that crossed a goodbye
                self.note_rejection(source, "not introduced", "there was no HELLO")
                if source[:1] == "@":  # a client that was lost for a while, and forgotten, must greet again
                    self._say(source, greeting(0, "$forgotten", None))
            return False
        link, lane = entry
        kernel = self._kernel
        has_capacity = kernel.held_bytes < PROCESS_BYTES and (kernel.backlogs.takes_bulk or lane.number != BULK)
        problem = link.take(lane, frame, size, kernel.world.now_ns(), has_capacity=has_capacity)
        if link.stirs:
            self.touch(link)
        if problem is not None:
            self._not_taken(link, lane, frame, problem)
        elif frame.sequence:
            kernel.bytes_received += size
            if kernel.tap is not None:
                kernel.tap.received(link.process, link.heard_ns, data, blobs)
            letters = frame.letters
            stamp = letters[0].hlc if len(letters) == 1 else max([letter.hlc for letter in letters], default=0)
            if stamp > kernel.hlc:
                merged = merge(kernel.hlc, stamp, kernel.world.wall_ns())
                if merged != stamp:
                    self.stamps_ahead[link.process] += 1
                kernel.hlc = merged
            if link.rights is None:
                kernel.mailroom.take(link, frame, size, blobs)
            else:
                kernel.mailroom.take_allowed(link, link.rights, frame, size, blobs)
        return True

    def _not_taken(self, link: PeerLink, lane: Lane, frame: Frame, problem: str) -> None:
        if problem == OLD:
            if frame.letters:
                self.note_rejection(link.name, problem, f"session {frame.session}, this is {link.session}")
            return
        known = f"frame {frame.sequence} on {LANES[lane.number]} does not follow {lane.received}"
        self.note_rejection(link.name, "frame out of place", known)
        if problem == GAP:
            self.lose(link, f"frames from {link.process} were lost on the way")

    def note_rejection(self, source: str, reason: str, detail: str) -> None:
        """Count a refused frame. Log it with its source, unless there are too many."""
        self.rejections[reason] += 1
        count = self.rejections[reason]
        if count <= LOUD_REJECTIONS or count & (count - 1) == 0:
            fields = {"source": source[:100], "reason": reason, "detail": detail[:200], "count": count}
            self._kernel.world.log("warning", "", "frame_refused", fields)

    # --- frames out
    def touch(self, link: PeerLink) -> None:
        """Have a link's letters sent at the end of this pass."""
        if link.ours == CLOSED:
            self.greet(link.process)
        if link not in self.due:
            self.due[link] = None
            if not self._kernel.armed:
                self._kernel.arm()

    def flush(self) -> None:
        """Send all letters that were posted in this pass."""
        kernel = self._kernel
        send = kernel.world.send if kernel.tap is None else kernel.ship
        due = self.due
        self.due = {}
        for link in due:
            kernel.shipped += link.flush(send, kernel.now_ns)
            if kernel.backlogs.readers:
                kernel.backlogs.flushed(link)
            if self.leaving or not link.mail.quota:  # else the fast path is open: no sender waits or stops
                kernel.mailroom.let_in(link)
                if self.leaving or link.is_leaving:
                    self._part(link)

    def writable(self, process: str) -> None:
        """Send by a connection that has room again, or is new."""
        link = self.links.get(process)
        if link is not None and link.is_open:
            self.touch(link)

    def relieved(self) -> None:
        """Acknowledge the frames that were held back while the mailboxes, or the answers that wait, were too many."""
        for link in self.links.values():
            if link.grant():
                self.touch(link)

    def outbox_messages(self) -> int:
        """Return the number of messages that were not sent yet, those of senders that wait for room included."""
        return sum(
            link.outbox_messages + sum(len(lane.waiters) for lane in link.lanes) + sum(map(len, link.paused.values()))
            for link in self.links.values()
        )

    def _say(self, to: str, frame: bytes) -> None:
        """Send a greeting at once, before all waiting frames. `to` is a process, or a source for an answer."""
        self._kernel.world.send(to, CONTROL, frame, [])

    # --- greetings
    def greet(self, process: str) -> None:
        """Send a HELLO if none was sent yet, and the process can be reached."""
        link = self.links.get(process)
        hello = None if link is None else link.greet(self._kernel.world.now_ns())
        if hello is not None:
            self._say(process, hello)

    def _on_greeting(self, source: str, frame: Frame, size: int) -> bool:
        """Handle a frame that greets, welcomes or refuses. Return whether its sender is allowed."""
        letter = frame.letters[0]
        if len(frame.letters) > 1 or size > GREETING_SIZE_MAX:
            self.note_rejection(source, "bad HELLO", f"{len(frame.letters)} letters in {size} bytes")
            return False
        kind = frame.names[letter.kind] if letter.kind < len(frame.names) else ""
        if kind == "$hello":
            return self._on_hello(source, frame)
        route = ConnectionRoute.parse(source)
        if kind == BOOK and route is not None and route.process not in self.links and self.tell_book(source):
            return True
        link = None if route is None else self.links.get(route.process)
        if kind == BUSY and route is not None and link is not None and self.rights_of(source) is None:
            return self._on_busy(source, link, route, letter)
        events = None
        if route is not None and link is not None and (CONTROL, link.incarnation) == (route.lane, route.incarnation):
            welcome = self._welcome_in(letter) if kind == "$welcome" else None
            because, superseded = _refusal(letter) if kind == "$goaway" else ("", False)
            events = link.hear_answer(source, kind, frame.session, welcome, because, self._kernel.world.now_ns())
            if superseded and events:
                self._kernel.life.end(None, f"{link.process} says: {because}; this is {self.us.incarnation}")
        if events is None or link is None:
            self.note_rejection(source, "frame out of place", f"{kind}, which nobody awaits")
            return False
        self._follow(source, link, events, again=kind != "$goaway")
        return True

    def _on_busy(self, source: str, link: PeerLink, route: ConnectionRoute, letter: Letter) -> bool:
        """Handle the sign of a process whose loop is busy. It comes by a connection of its own."""
        try:
            sign: BusySign | None = _busy_sign(letter.body)
        except UNDECODABLE:
            sign = None
        if sign is None or sign.key != self.us.key:
            self.note_rejection(source, "not introduced", "a sign of life without the key of this run")
            return False
        if route.incarnation == link.incarnation:
            self.busy.take(link.process, sign)
            if sign.keeps_shards:
                link.heard_ns = self._kernel.world.now_ns()
        return True

    def _welcome_in(self, letter: Letter) -> Welcome | None:
        """Return a WELCOME, or None if it does not show our key."""
        try:
            welcome: Welcome = _welcome(letter.body)
        except UNDECODABLE:
            return None
        return welcome if welcome.key == self.us.key else None

    def _on_hello(self, source: str, frame: Frame, *, is_late: bool = False) -> bool:
        try:
            hello: Hello = _hello(frame.letters[0].body)
        except UNDECODABLE as problem:
            self.note_rejection(source, "bad HELLO", str(problem))
            return False
        process = hello.process
        incarnation = hello.incarnation
        expected = hello.expected
        route = ConnectionRoute.parse(source)
        if route is None or (process, incarnation, CONTROL) != route[:3] or not route.token:
            self.note_rejection(source, "false name", f"calls itself {process!r} {incarnation}")
            return False
        us = self.us
        link = self.links.get(process)
        rights = self.rights_of(source)
        if rights is not None and (process[:1] != "@" or (link is not None and link.rights != rights)):
            self.note_rejection(source, "false name", f"key {rights.name} calls itself {process!r}")
            return False
        if self.leaving and (link is None or not _remains(link)):
            self._refuse(source, frame, f"{us.process} stops")
            return False
        key = us.key if rights is None else ""  # a client has its own key, and not that of the run
        if (hello.run, hello.key, expected) != (us.run, key, us.process):
            self.note_rejection(source, "wrong HELLO", f"{process!r} looks for {expected!r} of run {hello.run!r}")
            is_key = hello.run == us.run and expected == us.process
            what = "another key than" if is_key else f"{expected!r} of run {hello.run!r}, not"
            self._refuse(source, frame, f"this is {us.process} of run {us.run}; the HELLO was for {what} it")
            return False
        protocol = self._protocol_with(source, frame, hello)
        if not protocol:
            return False
        if link is None and process.startswith("@"):
            link = self._new_client(source, frame, process, incarnation, rights)
            if link is None:
                return False
        if link is None or link.incarnation < incarnation:
            if process in self._entries or (not is_late and len(self._early) < EARLY_MAX):
                self._early[process] = (source, frame)  # it was (re)started or added, and the new book has not come yet
                return True
            self.note_rejection(source, "unknown process", repr(process))
            self._refuse(source, frame, f"{process} is not in the book of {us.process}")
            return False
        if link.incarnation != incarnation:
            self.note_rejection(source, "old incarnation", f"{process!r} {incarnation}")
            self._refuse(source, frame, f"incarnation {link.incarnation} of {process} runs", superseded=True)
            return False
        events = link.hear_hello(source, frame.session, self._kernel.world.now_ns(), protocol, hello.reads_objects)
        if events is None:
            self.note_rejection(source, "false name", f"{process!r} has another connection")
            self._refuse(source, frame, f"{process} has another connection")
            return False
        link.key_format = hello.key_format
        if not link.is_client:
            self.busy.readers[process] = hello.reads_busy
        self._follow(source, link, events, again=False)
        return True

    def _protocol_with(self, source: str, frame: Frame, hello: Hello) -> int:
        """Return the highest protocol that both sides speak, or 0 if there is none: then the greeting was refused."""
        (low, high), (its_low, its_high) = self.us.protocols, hello.protocols
        protocol = min(high, its_high)
        if protocol >= max(low, its_low):
            return protocol
        theirs = f"{its_low} to {its_high}"
        self.note_rejection(source, "wrong version", f"{hello.process!r} speaks {theirs}")
        known = f"{self.us.process} speaks versions {low} to {high} of zactor's protocol, and {hello.process} {theirs}"
        self._refuse(source, frame, f"{known}: upgrade the older one")
        return 0

    def _new_client(
        self, source: str, frame: Frame, process: str, incarnation: int, rights: Rights | None
    ) -> PeerLink | None:
        because = self.crowded()
        clients = len(self.links) - len(self._entries) + 1  # the book also has this process
        if not because and clients >= CLIENTS_MAX:
            because = f"it has {CLIENTS_MAX:,} clients"
        if because:
            self.note_rejection(source, "no room for a client", because)
            self._refuse(source, frame, f"it takes no more clients now: {because}")
            return None
        self._lives += 1
        link = self.links[process] = PeerLink(self.us, process, incarnation, frame.session, self._lives, rights)
        return link

    def _refuse(self, source: str, hello: Frame, because: str, *, superseded: bool = False) -> None:
        """Send GOAWAY to the sender of that HELLO, by the connection from which it came."""
        self._say(source, greeting(hello.session, "$goaway", (because, superseded), hello.version))

    def _follow(self, source: str, link: PeerLink, events: list[Event], *, again: bool) -> None:
        """Carry out the events of a greeting. `again`: greet again after a loss."""
        for event in events:
            if isinstance(event, ControlFrame):
                self._say(event.to or link.process, event.frame)
            elif isinstance(event, SessionLost):
                self._lost(link, event, again=again)
            else:
                self.links[link.process] = link  # a lost client is back
                self._introduce(source, link, CONTROL)
                if event.is_open:
                    self._opened(link)

    def _opened(self, link: PeerLink) -> None:
        """Begin to send messages by a link that has opened."""
        kernel = self._kernel
        self.warned_of.discard(link.process)
        if link.protocol < STREAMS_PROTOCOL:
            kernel.streams.refuse_unsent(link, self._asks_of(link))
        self.renew(link)
        if self.us.process.startswith("@"):  # a client is answered by the connections that it opens
            link.acknowledge(kernel.world.send, MAIL)
            link.acknowledge(kernel.world.send, BULK)
        kernel.watching.opened(link)
        kernel.subscribing.renew()
        self.touch(link)

    def _further_lane(self, source: str) -> tuple[PeerLink, Lane] | None:
        """Return the link and lane of a new connection: a further lane of a welcomed process, or None."""
        route = ConnectionRoute.parse(source)
        link = None if route is None else self.links.get(route.process)
        if route is None or link is None or str(route._replace(lane=CONTROL)) not in link.sources:
            return None
        return self._introduce(source, link, route.lane)

    def _introduce(self, source: str, link: PeerLink, lane: int) -> tuple[PeerLink, Lane]:
        link.sources.add(source)
        entry = self.sources[source] = (link, link.lanes[lane])
        if link.is_open:
            self.touch(link)
        return entry

    # --- loss
    def disconnected(self, source: str, because: str) -> None:
        """Handle the end of a connection by which frames came."""
        entry = self.sources.pop(source, None)
        if entry is not None and source in entry[0].sources:
            self.lose(entry[0], because)

    def mend(self, process: str, because: str) -> None:
        """Begin a new session with a process that refuses connections, or after frames were lost."""
        link = self.links.get(process)
        if link is not None:  # in a new session the other side greets at once, too
            self.lose(link, because)

    def lose(self, link: PeerLink, because: str, *, final: bool = False, again: bool = True) -> None:
        """Handle the loss of a connection, for ever if `final`. All waits for it fail now, and a new session begins."""
        is_parting = self.leaving or link.is_leaving
        lost = link.close(because) if final else link.lose(because)
        if lost is not None:
            self._lost(link, lost, final=final, again=again and not final, is_parting=is_parting)

    def _lost(
        self, link: PeerLink, lost: SessionLost, *, again: bool, final: bool = False, is_parting: bool = False
    ) -> None:
        kernel = self._kernel
        process = link.process
        because = lost.because
        asks = self._asks_of(link)
        if not lost.stays:
            # One death ends several sessions: the connection breaks, the book says that the process has ended, and
            # then that it was replaced. Only the first end is a warning, which also stands for the dead letters.
            is_usual = link.is_client or (is_parting and not lost.waiting)  # clients come and go; a goodbye may cross
            is_repeated = process in self.warned_of
            if not is_usual:
                self.warned_of.add(process)
            unsure = self._forget(link, lost, "peer lost", ConnectionLost(because, "not sent"))
            in_flight = 0 if joins_only_copies(kernel, process) else lost.in_flight
            at_most = max(0, in_flight - sent_again(asks, lost.lanes)) + sum(unsure.values())
            peer = PROGRAM if link.is_client else process
            if at_most:
                self.lost_messages[peer] += at_most
            if not is_usual or (at_most and (kernel.ledger.is_on or not link.is_client)):
                fields = {"peer": peer, "because": because, "outbox": lost.waiting, "lost_at_most": at_most}
                level = "warning"
                if is_repeated:
                    level = "info" if lost.waiting or at_most else "debug"
                kernel.world.log(level, "", "peer_lost", fields | ({"subscribers": unsure} if unsure else {}))
                kernel.ledger.flush()
        for wait in asks:
            assert wait.target is not None
            sent = "sent" if wait.id <= lost.lanes[lane_of(wait.message)].asked else "not sent"
            kernel.settle(wait, None, ConnectionLost(f"{wait.target.name}: {because}", sent))
        if lost.stays:
            self.renew(link, "peer lost")
        else:
            kernel.process_gone(process)
        kernel.watching.lost(process, because, final=final)
        kernel.world.disconnect(process)
        if again:
            self.greet(process)

    def _forget(
        self, link: PeerLink, lost: SessionLost, reason: str, error: ActorStopped | ConnectionLost
    ) -> dict[str, int]:
        """Drop the content of a session: messages become dead letters, and senders that wait for room fail.

        Returns how many published messages each subscriber there may not have handled.
        """
        if link.is_client:
            self.links.pop(link.process, None)
        for source in lost.sources:
            self.sources.pop(source, None)
        self._kernel.backlogs.forget(link)
        self._kernel.watching.forget(link.process)
        self._turn_away(lost.waiters, reason, error)
        if lost.waiting:
            self._kernel.ledger.add_outbox(reason, lost.lanes, lost.waiting)
        self._kernel.subscribing.forget(link.process, is_orderly=reason == "stopped")
        return self._kernel.publishing.forget(link.process)

    def _turn_away(self, waiters: Iterable[Any], reason: str, error: ActorStopped | ConnectionLost) -> None:
        """Fail the senders that wait for room: there will be none."""
        for wait, target, mail in waiters:
            self._kernel.dead_letter(reason, mail, target.name)
            self._kernel.settle(wait, None, error)

    def renew(self, link: PeerLink, reason: str = "expired") -> None:
        """Update the remaining time of asks that were not sent. Those that nobody waits for become dead letters."""
        kernel = self._kernel
        now_ns = kernel.world.now_ns()

        def left_ns(number: int) -> int:
            wait = kernel.pending.get(number)
            return 0 if wait is None else wait.deadline_ns - now_ns

        for lane in link.lanes:
            lane.renewed_ns = now_ns
            if lane.last_ask <= lane.asked:
                continue
            for kind, target, sender, letter in lane.renew(left_ns):
                message = Opaque(name=kind, body=letter.body)
                mail = Mail(message, letter.id, letter.cause, letter.root, 0, sender)
                kernel.dead_letter(reason_of(reason, kind, letter), mail, target)

    def _asks_of(self, link: PeerLink) -> list[Wait]:
        """Return the asks that wait for an answer from that process."""
        pending = self._kernel.pending.values()
        return [wait for wait in pending if wait.target is not None and wait.target.peer is link]

    # --- goodbye
    def leave(self) -> None:
        """Say BYE to all processes, after all messages to them were sent. `left` tells when that is done."""
        self.leaving = True
        self._kernel.publishing.tell_of_losses(is_last=True)
        for link in list(self.links.values()):
            link.hold()
            if link.is_open:
                self.touch(link)
            elif not _remains(link):
                self._let_go(link, f"{self.us.process} stops")

    def give_up(self) -> None:
        """Stop waiting for processes that have not answered our HELLO. Messages for them become dead letters."""
        for link in list(self.links.values()):
            if not link.is_open:
                self._let_go(link, f"{self.us.process} stops")

    def _let_go(self, link: PeerLink, because: str, *, is_over: bool = False) -> None:
        self._forget(link, link.close(because, is_over=is_over), "stopped", ActorStopped(because))

    def left(self) -> bool:
        """Return whether no frame is in flight in either direction any more."""
        return not any(map(_remains, self.links.values()))

    def _part(self, link: PeerLink) -> None:
        """End a link when one side stops: say BYE in time, and close it when all frames have arrived."""
        kernel = self._kernel
        if link.say_bye(kernel.hlc):
            kernel.shipped += link.flush(kernel.ship, kernel.now_ns)
        if link.has_parted():
            stops = f"{link.process} has stopped"
            for wait in self._asks_of(link):
                kernel.settle(wait, None, ActorStopped(stops))
            self._let_go(link, stops, is_over=True)  # until the next book: a HELLO would get no answer
            kernel.process_gone(link.process)
            kernel.watching.lost(link.process, stops, final=False)

    def on_bye(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        """Handle a BYE of the other side."""
        link.hear_bye(_bye(letter.body))
        self._turn_away(link.turn_away(), "stopped", ActorStopped(f"{link.process} stops"))
        self.touch(link)

    # --- heartbeats
    @property
    def has_heartbeats(self) -> bool:
        """Whether this kernel has timers even at rest, as in every world but the virtual one."""
        return bool(self._timeout_ns)

    def _begin_heartbeats(self) -> None:
        if self._timeout_ns and not self._beat_ns:
            self._next_beat(self._kernel.world.now_ns())

    def _next_beat(self, now_ns: int) -> None:
        self._beat_ns = now_ns + self._interval_ns
        self._kernel.waits.at(self._beat_ns, self._beat)

    def late_ns(self) -> int:
        """Return how late this loop was for its last heartbeat, or is for the next."""
        return max(self._late_ns, self._kernel.world.now_ns() - self._beat_ns if self._beat_ns else 0)

    def _beat(self) -> None:
        kernel = self._kernel
        now_ns = kernel.world.now_ns()
        self._late_ns = max(0, now_ns - self._beat_ns)
        if self._late_ns > self._timeout_ns // 2:
            self._blame_threads()
        self._busy_ns = kernel.busy_ns
        for link in list(self.links.values()):
            if self._late_ns > self._interval_ns:
                link.heard_ns = now_ns  # this process was late itself: frames from the others are still to be read
            hello = link.beat(self._late_ns, kernel.hlc)
            if hello is not None:
                self._say(link.process, hello)
            elif link.is_open:
                self.touch(link)
            silent_ns = link.silent_ns(now_ns)
            # A route of an app may block the loop of its gateway. The end of the connection shows a gateway's death.
            is_gateway = link.is_welcome and link.process.startswith(GATEWAY)
            if silent_ns > self._timeout_ns and not is_gateway:
                because = f"{link.process} was silent for {silent_ns / 1e9:.1f} s"
                if link.is_welcome:
                    self.lose(link, because)
                else:  # Messages and asks wait for it. Log it each time: actors may watch it since the last one.
                    kernel.watching.lost(link.process, because, final=False)
        self._next_beat(now_ns)

    def _blame_threads(self) -> None:
        """Name the functions in threads after the loop has stood still, unless a handler has kept it that long."""
        kernel = self._kernel
        if kernel.busy_ns - self._busy_ns > self._late_ns // 2:  # `slow_handler` names that one
            return
        waits = [*kernel.pending.values(), *(entry[0] for cell in kernel.queue for entry in cell.inputs or ())]
        for wait in waits:
            if wait is not None and isinstance(wait.operation, InThread):
                fields = {"function": name_of(wait.operation.function), "late_ms": round(self._late_ns / 1e6)}
                kernel.world.log("warning", wait.cell.name, "interpreter_blocked", fields | {"because": GIL_ADVICE})
                return

    def on_beat(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        """Handle a heartbeat."""
        link.late_ns = _late_ns(letter.body)


def _refusal(letter: Letter) -> tuple[str, bool]:
    """Return the reason of a GOAWAY, and whether a newer incarnation of this process runs."""
    try:
        because, superseded = _goaway(letter.body)
    except UNDECODABLE:
        return "no reason was given", False
    return because, superseded


def _remains(link: PeerLink) -> bool:
    """Return whether a goodbye is needed: the process was greeted, and there is or was something to send."""
    return link.is_open or (link.ours == GREETING and not all(lane.empty() for lane in link.lanes))
