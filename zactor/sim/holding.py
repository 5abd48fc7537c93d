"""Holds messages between simulated processes, so that a test decides when each one arrives.

A frame has several messages, and the kernel's heartbeats. To hold frames in the network would hold all of these, and
end the session after `peer_timeout`. So a message waits one step later: the receiver has accepted its frame, and has
not put the message into a mailbox. To the actors that is a slow lane.

Two rules keep a schedule one that ZeroMQ could have:

- No letter overtakes another on its lane. All that follows a held message waits behind that message.
- A held message ends with its session, and no later letter of that session arrives.

Begin with `Holding.arrive`.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from zactor.debug.display.commands import command_names, encoded_command_names
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.delivery.incoming import REPLY, IncomingMail
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.machine_calls import level_of
from zactor.kernel.formats.wire import BULK, PART, ConnectionRoute, Frame, Letter, targets_of, unfolded
from zactor.message import Message, Opaque
from zactor.sim.world import ProcessWorld

WAITING_MAX = 100_000
"""The most letters that wait on one lane. A real sender would have got `Overloaded` long before."""

ERROR = "$error"
"""The kind of a letter with the failure of an ask."""

_HEARTBEAT = "$beat"


class LetterAddress(NamedTuple):
    """The facts by which a letter is selected. Each end has the names of its actors, and last that of its process.

    `commands` names the commands for a user's state machine that the message carries.
    """

    sources: tuple[str, ...]
    targets: tuple[str, ...]
    wire: str
    commands: Sequence[str]


class MessageSelection(NamedTuple):
    """The messages from some actors to some others. Without `kinds`, all classes are meant."""

    sources: tuple[str, ...]
    targets: tuple[str, ...]
    kinds: tuple[type, ...] = ()

    def has(self, address: LetterAddress) -> bool:
        """Return whether a letter belongs to the selection."""
        if self.kinds and not any(_is_meant(kind, address) for kind in self.kinds):
            return False
        return _means_any(self.sources, address.sources) and _means_any(self.targets, address.targets)

    def __str__(self) -> str:
        kinds = " or ".join(kind.__name__ for kind in self.kinds) or "message"
        return f"{kinds} from {', '.join(self.sources)} to {', '.join(self.targets)}"


def means(name: str, actor: str) -> bool:
    """Return whether a name means an actor: the actor itself, its node or its parent, or `*`."""
    return name in ("*", actor) or actor.startswith((f"{name}/", f"{name}:", f"{name}#"))


def _is_meant(kind: type, address: LetterAddress) -> bool:
    """Return whether a letter has a message of this class, or a machine's command of this class."""
    if issubclass(kind, Message) and _has_wire(kind, address.wire):
        return True
    is_of_actor = getattr(kind, "_is_of_method", False) and level_of(kind) is None  # it may have a command's name
    return kind.__name__ in address.commands and not is_of_actor


def _has_wire(kind: type[Message[Any]], wire: str) -> bool:
    """Return whether a class, or one of its subclasses, has this wire name."""
    return kind.wire == wire or any(_has_wire(each, wire) for each in kind.__subclasses__())


def _means_any(names: tuple[str, ...], actors: tuple[str, ...]) -> bool:
    return any(means(name, actor) for name in names for actor in actors)


@dataclass(eq=False)
class WaitingLetter:
    """A letter in a `HeldLane`. A letter of the kernels has no `address`, and waits only to keep its place."""

    lane: HeldLane
    number: int  # in the order of arrival, among all lanes
    frame: Frame  # with this letter alone
    size: int
    blobs: Sequence[bytes]
    address: LetterAddress | None
    asked: Any  # for an answer: the message of its ask
    is_free: bool  # it goes on as soon as it is the first of its lane


@dataclass(eq=False)
class HeldLane:
    """The letters that wait on one lane of one session, at the process `world`."""

    world: ProcessWorld
    link: PeerLink
    number: int
    session: object  # a link gets new lanes with each session
    letters: deque[WaitingLetter] = field(default_factory=deque)
    is_cut: bool = False  # letters were lost, so no later one may arrive

    @property
    def is_over(self) -> bool:
        """Whether the session has ended, and with it all its letters."""
        return not self.world.up or self.link.lanes is not self.session


class Holding:
    """The held messages of a simulation, and the rules that say which messages to hold."""

    def __init__(self) -> None:
        self._rules: dict[MessageSelection, bool] = {}  # whether to hold; the last rule that has a letter decides
        self._lanes: list[HeldLane] = []
        self._numbers = itertools.count()

    def attach(self, world: ProcessWorld) -> None:
        """Let all letters for an incarnation of a process pass `arrive`."""
        gate = _Gate(world, self.arrive)
        world.kernel.incoming = gate
        world.kernel.receive = gate.receive

    def hold(self, selection: MessageSelection) -> None:
        """Hold the selected messages that arrive from now on."""
        self._rules.pop(selection, None)
        self._rules[selection] = True

    def release(self, selection: MessageSelection) -> None:
        """Let the selected messages go on, now and later, unless they wait behind another held message."""
        self._rules.pop(selection, None)
        self._rules[selection] = False
        for letter in self.waiting(selection):
            letter.is_free = True
        for lane in list(self._lanes):
            self._drain(lane)

    def waiting(self, selection: MessageSelection) -> list[WaitingLetter]:
        """Return the selected letters that wait, in the order of their arrival."""
        letters = [letter for lane in self._open_lanes() for letter in lane.letters]
        selected = [letter for letter in letters if letter.address is not None and selection.has(letter.address)]
        return sorted(selected, key=lambda letter: letter.number)

    def deliver(self, last: WaitingLetter) -> None:
        """Let a letter go on, after all that are before it on its lane."""
        for letter in last.lane.letters:
            letter.is_free |= letter.number <= last.number
        self._drain(last.lane)

    def cut(self, process: str, other: str) -> list[WaitingLetter]:
        """Drop all letters between two processes, whose connections the caller ends. Return the lost messages."""
        lanes = [lane for lane in self._open_lanes() if {lane.world.process, lane.link.process} == {process, other}]
        lost = [letter for lane in lanes for letter in lane.letters if letter.address is not None]
        for lane in lanes:
            lane.letters.clear()
            lane.is_cut = True
        return sorted(lost, key=lambda letter: letter.number)

    def arrive(
        self, world: ProcessWorld, link: PeerLink, number: int, frame: Frame, size: int, blobs: Sequence[bytes]
    ) -> bool:
        """Keep the letters of a frame on the lane `number`, if any has to wait. Return whether they were kept."""
        lane = next((each for each in self._open_lanes() if each.link is link and each.number == number), None)
        if lane is not None and lane.is_cut:
            return True
        lane = lane or HeldLane(world, link, number, link.lanes)
        letters = self._split(lane, frame, size, blobs)
        if not lane.letters and all(letter.is_free for letter in letters):
            return False
        if lane not in self._lanes:
            self._lanes.append(lane)
        lane.letters += letters
        if len(lane.letters) > WAITING_MAX:
            path = f"from {link.process} to {world.process}"
            raise AssertionError(
                f"the test holds back too many messages: more than {WAITING_MAX} messages are held {path}; call "
                "release() to deliver them, or lose() to drop them"
            )
        self._drain(lane)
        return True

    def _open_lanes(self) -> list[HeldLane]:
        self._lanes = [lane for lane in self._lanes if not lane.is_over]
        return self._lanes

    def _split(self, lane: HeldLane, frame: Frame, size: int, blobs: Sequence[bytes]) -> list[WaitingLetter]:
        """Return each letter of a frame alone. Heartbeats are left out: the link has counted them as signs of life."""
        letters = [letter for letter in unfolded(frame.letters) if frame.names[letter.kind] != _HEARTBEAT]
        split = []
        first = 0
        for letter in letters:
            address, asked = _address_of(lane, frame.names, letter)
            alone = msgspec.structs.replace(frame, letters=[letter])
            pieces = blobs[first : first + letter.blobs]
            first += letter.blobs
            is_free = address is None or not self._holds(address)
            share = size // len(letters)
            split.append(WaitingLetter(lane, next(self._numbers), alone, share, pieces, address, asked, is_free))
        return split

    def _holds(self, address: LetterAddress) -> bool:
        return next((holds for rule, holds in reversed(self._rules.items()) if rule.has(address)), False)

    def _drain(self, lane: HeldLane) -> None:
        """Pass on the free letters at the head of a lane. A paused process gets them when it goes on."""
        if not (lane.letters and lane.letters[0].is_free) or lane.world.defer_if_away(self._drain, lane):
            return
        kernel = lane.world.kernel
        while lane.letters and lane.letters[0].is_free and not lane.is_over:
            letter = lane.letters.popleft()
            lane.link.heard_ns = lane.world.now_ns()  # the time of an ask runs from its arrival
            IncomingMail.take(kernel.incoming, lane.link, letter.frame, letter.size, letter.blobs)


def _address_of(lane: HeldLane, names: list[str], letter: Letter) -> tuple[LetterAddress | None, Any]:
    """Return the address of a letter, and for an answer the message that was asked.

    A letter of the kernels has no address, and neither has an answer for which nobody waits.
    """
    kind = names[letter.kind]
    sources = (names[letter.sender], lane.link.process)
    if kind[:1] != "$":
        targets = (*targets_of(names[letter.target]), lane.world.process)
        wire = kind.partition(MARK)[0]
        commands = encoded_command_names(lane.world.kernel.cells.get(targets[0]), wire, letter.body)
        return LetterAddress(sources, targets, wire, commands), None
    wait = lane.world.kernel.pending.get(letter.id)
    if not kind.startswith((REPLY, ERROR, PART)) or wait is None or wait.target is None or wait.message is None:
        return None, None
    asked = wait.message
    wire = asked.name if isinstance(asked, Opaque) else asked.wire
    commands = command_names(lane.world.sim.cell_in(lane.link.process, wait.target.name), asked)
    return LetterAddress((wait.target.name, *sources), (wait.cell.name, lane.world.process), wire, commands), asked


_Arrive = Callable[[ProcessWorld, PeerLink, int, Frame, int, Sequence[bytes]], bool]


class _Gate(IncomingMail):
    """The way in of one kernel, which offers each accepted frame to `arrive` first."""

    def __init__(self, world: ProcessWorld, arrive: _Arrive) -> None:
        super().__init__(world.kernel)
        self._world = world
        self._arrive = arrive
        self._lane = BULK

    def receive(self, source: str, data: bytes, blobs: Sequence[bytes] = ()) -> bool:
        """Do `Peers.receive`, and note the lane of the frame for `take`."""
        route = ConnectionRoute.parse(source)
        assert route is not None
        self._lane = route.lane
        return self._world.kernel.peers.receive(source, data, blobs)

    def take(self, link: PeerLink, frame: Frame, size: int, blobs: Sequence[bytes]) -> None:
        if not self._arrive(self._world, link, self._lane, frame, size, blobs):
            super().take(link, frame, size, blobs)
