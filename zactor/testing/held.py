"""`HeldMessage` shows a test a letter that `zactor.sim.holding` keeps, with its message decoded."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec

from zactor.debug.display.shown import kind_of, unpacked
from zactor.kernel.delivery.incoming import REPLY
from zactor.kernel.formats.wire import PART
from zactor.kernel.versions import read_answer, read_message
from zactor.message import Opaque
from zactor.sim.holding import ERROR, WaitingLetter
from zactor.values.secrets.error_texts import failure_of


@dataclass(frozen=True)
class HeldMessage:
    """A message, or the answer to a message, that `Simulated.hold` has stopped on its way.

    Attributes:
        source: The name of the actor that has sent it.
        target: The name of the actor that it is for. For a published message: the names of all subscribers in one
            process, separated by commas.
        message: The held message. If an answer is held, this is the request that it answers.
        is_answer: True if an answer or a part of a stream is held.
        answer: The value or the `Failure` of a held answer. It is None if an ordinary message or a part of a stream is
            held.
    """

    source: str
    target: str
    message: Any
    is_answer: bool = False
    answer: Any = None


def held_message(waiting: WaitingLetter) -> HeldMessage:
    """Decode a waiting letter that has an address. A body that does not fit its class stays an `Opaque`."""
    address = waiting.address
    assert address is not None
    source = address.sources[0]
    target = ",".join(address.targets[:-1])
    letter = waiting.frame.letters[0]
    kind = waiting.frame.names[letter.kind]
    body = Opaque(
        name=address.wire if waiting.asked is None else "",
        body=letter.body,
        blobs=tuple(waiting.blobs),
        layout=waiting.lane.link.layouts.get(kind),
        is_stream=letter.ask is not None and letter.ask.is_stream,
    )
    if waiting.asked is None:
        return HeldMessage(source, target, _message(waiting, address.targets[0], body))
    return HeldMessage(source, target, waiting.asked, is_answer=True, answer=_answer(waiting.asked, kind, body))


def _message(waiting: WaitingLetter, target: str, body: Opaque) -> Any:
    """Decode a message as its receiver will. For a probe or a balancer, look for the class by its name."""
    cell = waiting.lane.world.kernel.cells.get(target)
    try:
        if cell is not None and body.name in cell.wires:
            return read_message(cell, body)
        kind = kind_of(body)
        return body if kind is None else unpacked(body, kind)
    except Exception:  # the receiver will count it as a dead letter, with the reason
        return body


def _answer(asked: Any, kind: str, body: Opaque) -> Any:
    if kind == ERROR:
        return failure_of(*msgspec.msgpack.decode(body.body))
    if kind.startswith(PART):
        return None
    if isinstance(asked, Opaque):
        return body
    try:
        return read_answer(type(asked), body.body, body.blobs, kind.removeprefix(REPLY), body.layout)
    except Exception:  # the asker will get `Unhandled`, with the reason
        return body
