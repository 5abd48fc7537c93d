"""Refuses processes of releases before 0.9.0 that speak the same protocol as 0.9.0.

Their greetings are equal byte for byte, so the kernel asks each process with `UNCHECKED_PROTOCOL` for its version, by
`$inspect`. Until the answer has come, only the control lane sends, and incoming mail waits. Incoming bulk cannot wait,
since a long answer takes that lane itself.

An old node loses its session, and its next HELLO gets the reason. An old client would not greet again before its call
has failed. So it keeps its session, and each of its asks gets the reason as an error.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from zactor.errors import ConnectionLost
from zactor.kernel.cell import RemoteAsk
from zactor.kernel.connections.lane import Lane, greeting
from zactor.kernel.connections.link import WITHHELD_BYTES_MAX, PeerLink
from zactor.kernel.formats.wire import CONTROL, MAIL, Frame, unfolded
from zactor.message import UNDECODABLE, decoder
from zactor.version import is_too_old, too_old_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from zactor.kernel.scheduler import Kernel

QUESTION_ID = 0
"""The id of the question. No ask has it."""


class _Inspection(msgspec.Struct):
    version: str


_inspection = decoder(_Inspection)


def ask_version(kernel: Kernel, link: PeerLink) -> None:
    """Ask the process at the other end of a link that has just opened."""
    kernel.mailroom.post_control(link, "$inspect", "", "", (), QUESTION_ID)


def take_version(kernel: Kernel, link: PeerLink, body: msgspec.Raw) -> None:
    """Admit or refuse a process by its answer, and handle the mail that has waited."""
    try:
        version = _inspection(body).version
    except UNDECODABLE:
        version = ""
    if is_too_old(version):
        link.refusal = too_old_text("this client" if link.is_client else link.process, version)
        kernel.peers.note_rejection(link.name, "wrong version", f"runs zactor {version}")
        if not link.is_client:
            kernel.peers.send_greeting(link.process, greeting(0, "$forgotten", None))  # so that it greets again
            kernel.peers.lose(link, link.refusal, final=True)
            return
    else:
        link.is_checked = True
        link.is_unchecked = False
    waiting = link.waiting_frames
    link.waiting_frames = []
    for source, data, blobs in waiting:
        kernel.peers.receive(source, data, blobs)
    kernel.peers.touch(link)


def intercept(
    kernel: Kernel, link: PeerLink, lane: Lane, frame: Frame, received: tuple[str, bytes, Sequence[bytes]]
) -> bool:
    """Keep or refuse a frame of a process that is not admitted. Return False if the frame may be delivered."""
    if lane.number == CONTROL or not frame.sequence:
        return False
    if link.refusal:
        _refuse(kernel, link, lane, frame)
        return True
    if lane.number != MAIL:
        return False
    link.waiting_frames.append(received)
    if sum(len(data) + sum(map(len, blobs)) for _, data, blobs in link.waiting_frames) > WITHHELD_BYTES_MAX:
        kernel.peers.lose(link, f"{link.process} goes on sending without telling its version")
    return True


def _refuse(kernel: Kernel, link: PeerLink, lane: Lane, frame: Frame) -> None:
    if link.take(lane, frame, 0, kernel.world.now_ns(), has_capacity=True) is not None:
        return
    kernel.peers.note_rejection(link.name, "wrong version", link.refusal)
    kernel.peers.touch(link)
    try:
        asks = [letter.id for letter in unfolded(frame.letters) if letter.ask is not None]
    except UNDECODABLE:
        return
    for number in asks:
        error = ConnectionLost(link.refusal, "not sent")
        kernel.mailroom.answer(None, RemoteAsk(link.process, number, 0, ()), None, error)
