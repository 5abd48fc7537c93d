"""The links of a light run, which hand a letter to the other kernel as an object, and open without a greeting.

The sender still encodes each message and the receiver decodes it, so a receiver has its own copy. All that is rare
keeps its ordinary way, in a frame: `Bulk`, streams, topics, the kernels' own letters, and mail for a process that is
away. The end of a session is the kernel's own code, so asks fail and watchers get `Down` as in every world.

This file belongs to the kernel's own design, and uses members that `kernel/interface.py` does not declare.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec import Raw
from msgspec.structs import astuple

from zactor.clocks.hlc import merge
from zactor.debug.display.commands import STEP_WIRES, command_names
from zactor.debug.display.packet_texts import NAMED_PACKETS
from zactor.kernel.cell import Mail, Wait, asking
from zactor.kernel.connections.lane import Lane
from zactor.kernel.connections.link import CLOSED, GREETING, OPEN, WELCOMED, PeerLink, Send, SessionBegun
from zactor.kernel.delivery.peers import Peers
from zactor.kernel.delivery.surroundings import RealSurroundings
from zactor.kernel.formats.layouts import Layout, layout_of, signed_and_packer
from zactor.kernel.formats.wire import CHAIN_LENGTH_MAX, LETTER_BYTES, Asked, Asking, Letter
from zactor.kernel.scheduler import Kernel
from zactor.message import Load, Message, Opaque, Ref, bulk_fields, encode
from zactor.values.wire.bulk import packed_alone

if TYPE_CHECKING:
    from zactor.sim.light.world import LightNetwork, LightPath, LightWorld

LightCue = tuple[str, str, bool, tuple[bool, ...]]
"""The class of the message that caused a letter; the letter's class; whether it goes back to the sender of its cause;
and which of its fields are not empty. The name that a user has given to a packet stands for its class."""

LightLetter = tuple[Any, Letter, LightCue]
"""A letter with the names of its kind, its target and its sender, and with its cue."""


class LightLink(PeerLink):
    """One side of a link in a light run. While the link is open, `_far` is the other side."""

    __slots__ = ("_answers", "_far", "_kernel", "_letters", "_network", "_path", "world")

    def __init__(self, network: LightNetwork, world: LightWorld, process: str, incarnation: int) -> None:
        super().__init__(world.kernel.peers.us, process, incarnation)
        self.world = world
        self._kernel = world.kernel
        self._network = network
        self._path: LightPath = network.way(world.process, process)
        self._far: tuple[LightLink, tuple[Lane, ...]]  # its lanes stand for its session
        self._letters: list[LightLetter] = []
        self._answers: list[LightLetter] = []

    # --- sessions
    def greet(self, now_ns: int) -> None:  # noqa: ARG002 - as in `PeerLink`
        if self.ours == CLOSED and self.is_reachable:
            self.ours = GREETING
            self._network.connect_soon(self)

    def connect(self, far_world: LightWorld) -> None:
        """Open this link and the link of the other process, if this link still waits for that."""
        if self.ours != GREETING or far_world.incarnation != self.incarnation:
            return
        peers = far_world.kernel.peers
        far = peers.link_with(self.world.process)
        if far is None:
            far = LightLink(self._network, far_world, self.world.process, self.world.incarnation)
            peers.add_client(far)
        assert isinstance(far, LightLink)
        self.session = far.session = max(self.session, far.session)
        far._open(self)
        self._open(far)

    def _open(self, far: LightLink) -> None:
        kernel = self._kernel
        self.ours = OPEN
        self.theirs = WELCOMED
        self._far = (far, far.lanes)
        far.layouts = self.layouts
        if self.has_frames() or kernel.watching._far or kernel.subscribing.feeds:
            kernel.peers.carry_out(self.process, self, [SessionBegun(is_open=True)], again=False)

    def end_session(self, lanes: tuple[Lane, ...]) -> None:
        """Handle the loss of the connection, unless the session with these lanes is over already."""
        if lanes is self.lanes:
            self._kernel.peers.lose(self, "its connection has ended")

    # --- letters out
    def tell(
        self,
        message: Any,
        target: str,
        sender: str,
        id: int,  # noqa: A002 - as in `PeerLink`
        cause: int,
        root: int,
        hlc: int,
        ask: Asking | None = None,
        trace: bytes | None = None,
    ) -> int:
        lane = self.mail
        form = _form_of(message.__class__)
        if form is None or self.ours != OPEN or self.paused or lane.batch.letters or lane.frames:
            return 0
        kind, name, layout, pack = form
        try:
            packed = message if pack is None else packed_alone(pack, message)
            body = encode(packed)
            shape = tuple(map(bool, astuple(message))) if pack is None else ()
        except Exception:  # the ordinary way raises it again with the reason
            return 0
        if packed is None or len(body) > LETTER_BYTES:
            return 0
        self.layouts[kind] = layout
        letter = Letter(0, 1, 2, id, cause, root, hlc, Raw(body))
        letter.trace = trace
        if ask is not None:
            letter.ask = Asked(*ask)
            lane.last_ask = lane.asked = id
        current = self._kernel.current
        cause_name = current.message.__class__.__name__
        if name in NAMED_PACKETS:
            name = message.name or name
            if getattr(current.message, "wire", "") in NAMED_PACKETS:
                cause_name = current.message.name or cause_name
        elif name in STEP_WIRES:
            name = next(iter(command_names(self.world.sim.cell_in(self.process, target), message)), name)
        cue = (cause_name, name, current.sender == target, shape)
        self._letters.append(((kind, target, sender), letter, cue))
        return len(self._letters)

    def answer(
        self,
        kind: str,
        sender: str,
        numbers: tuple[int, int, int, int],
        body: object,
        blobs: tuple[bytes, ...] = (),
        load: Load | None = None,
        layout: Layout | None = None,
    ) -> int:
        control = self.lanes[0]
        try:
            encoded = b"" if blobs or self.ours != OPEN or control.batch.letters or control.frames else encode(body)
        except Exception:  # the ordinary way raises it again with the reason
            encoded = b""
        if not 0 < len(encoded) < LETTER_BYTES:
            return super().answer(kind, sender, numbers, body, blobs, load, layout)
        cue = (self._kernel.current.message.__class__.__name__, kind, True, ())
        if layout is not None:
            kind += layout.mark
            self.layouts[kind] = layout
        self._answers.append(((kind, "", sender), Letter(0, 1, 2, *numbers, Raw(encoded), None, 0, load), cue))
        return 0

    def flush(self, send: Send, now_ns: int = 0, *, whole_frames: bool = False) -> int:
        shipped = self.post_letters()
        if self.needs_flush or self.has_frames():
            shipped += super().flush(send, now_ns, whole_frames=whole_frames)
        return shipped

    def post_letters(self) -> int:
        """Send the letters of this pass, and return how many of them are messages."""
        shipped = len(self._letters)
        if self._answers:
            self._network.post(self._path, self._far, self._answers)
            self._answers = []
        if shipped:
            self._network.post(self._path, self._far, self._letters)
            self._letters = []
        return shipped

    def has_frames(self) -> bool:
        """Return whether any letter waits that has taken the ordinary way."""
        control, mail, bulk = self.lanes
        has_letters = control.batch.letters or mail.batch.letters or bulk.batch.letters
        return bool(has_letters or control.frames or mail.frames or bulk.frames)

    def send_frame(self, lane: int, frame: bytes, blobs: list[bytes]) -> None:
        """Send a frame with the letters that have taken the ordinary way."""
        self._network.post(self._path, self._far, (lane, frame, blobs))

    # --- letters in
    def take_letters(self, letters: list[LightLetter]) -> None:
        """Give the kernel the letters that the other side has sent in one pass."""
        kernel = self._kernel
        self.heard_ns = kernel.world.now_ns()
        for names, letter, _ in letters:
            if letter.hlc > kernel.hlc:
                kernel.hlc = merge(kernel.hlc, letter.hlc, kernel.world.wall_ns())
            kernel.incoming._take_letter(self, names, letter, len(letter.body), ())

    def take_frame(self, lane: int, frame: bytes, blobs: list[bytes]) -> None:
        """Give the kernel a frame of the other side."""
        self._kernel.peers.sources[self.process] = (self, self.lanes[lane])
        self._kernel.receive(self.process, frame, blobs)


@functools.lru_cache(maxsize=4096)
def _form_of(kind: type) -> tuple[str, str, Layout, Callable[[Any], Any] | None] | None:
    """Return a class's wire name with its mark and without, its layout and its packer; None if it needs a frame."""
    if not issubclass(kind, Message) or kind is Opaque or kind.wire[:1] == "$" or kind._is_stream or bulk_fields(kind):
        return None
    wire, pack = signed_and_packer(kind)
    return wire, kind.wire, layout_of(kind), pack


def shorten_sends(kernel: Kernel) -> None:
    """Let a new ref take the short way of its link, too. Each `envelope.sender` is such a ref.

    And let the end of a pass skip all care for outboxes and windows, while no link has a frame.
    """
    peers = kernel.peers
    ordinary = kernel.mailroom.deliver

    def deliver(target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        link = peers.links.get(peers.nodes.get(target.name, ""))
        if link is not None and target.peer is None and (wait is None or wait.depth <= CHAIN_LENGTH_MAX):
            asked = None if wait is None else asking(wait, kernel.world.now_ns())
            numbers = (mail.id, mail.cause, mail.root, mail.hlc)
            if link.tell(mail.message, target.name, mail.sender.name, *numbers, asked, mail.trace):
                target.peer = link
                peers.touch(link)
                return None
        return ordinary(target, mail, wait)

    def flush() -> None:
        links: Any = peers.due
        for link in links:
            if link.needs_flush or link.ours != OPEN or link.has_frames():
                Peers.flush(peers)
                return
        peers.due = {}
        for link in links:
            kernel.shipped += link.post_letters()

    peers.flush = flush  # type: ignore[method-assign]
    assert isinstance(kernel.surroundings, RealSurroundings)
    kernel.surroundings.deliver = deliver
