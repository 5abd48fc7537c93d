"""Questions to a kernel about the messages of its nodes, for programs that do not have their classes.

`Describe` returns the messages of a node. `Write` encodes one from words; the asker then sends it as an `Opaque`, like
any other message. `Show` converts the answer to JSON. A kernel answers at once, and no actor notices these questions.
Kernels before version 0.2 do not answer them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import ActorStopped, Failure, Forbidden, Refused, UserError
from zactor.kernel.cell import RemoteAsk
from zactor.kernel.descriptions import FieldArgument, KindDescription, ShownAnswer, built, description_of, shown
from zactor.kernel.layouts import Layout, layout_of
from zactor.kernel.link import PeerLink
from zactor.kernel.versions import read_answer
from zactor.kernel.wire import Letter, split
from zactor.message import Message, Opaque, decoder
from zactor.values.codec import encoded

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class Encoded(msgspec.Struct, frozen=True):
    """A message or an answer as it travels: its body, its pieces of bulk, and the layout of its class."""

    body: bytes
    blobs: tuple[bytes, ...]
    layout: Layout | None


class Describe(Message[KindDescription], wire="$describe"):
    """Asks for the description of a node's messages."""

    node: str

    def answered(self, kind: type[Actor]) -> KindDescription:
        """Return the answer for a node of this kind."""
        return description_of(kind)


class Write(Message[Encoded], wire="$write"):
    """Asks for a message of a node, made from words. The node does not get it. Wrong words are `Refused`."""

    node: str
    message: str
    words: tuple[FieldArgument, ...]

    def answered(self, kind: type[Actor]) -> Encoded:
        """Return the answer for a node of this kind. Raises `UserError`."""
        message = built(_message(kind, self.message), self.words)
        body, blobs = split(message)
        return Encoded(encoded(body), blobs, layout_of(type(message)))


class Show(Message[ShownAnswer], wire="$show"):
    """Asks for the answer to a message of a node, as people see it."""

    node: str
    message: str
    result: Encoded

    def answered(self, kind: type[Actor]) -> ShownAnswer:
        """Return the answer for a node of this kind."""
        body, blobs, layout = msgspec.structs.astuple(self.result)
        mark = "" if layout is None else layout.mark
        return shown(read_answer(_message(kind, self.message), msgspec.Raw(body), blobs, mark, layout))


Question = Describe | Write | Show


def _message(kind: type[Actor], name: str) -> type[Message[Any]]:
    found = describe(kind).messages.get(name)
    if found is None or found is Opaque:
        raise UserError(f"{kind.__name__} handles no {name!r}")
    return found


def controls(kernel: Kernel) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
    """Return the handlers of these questions, by their wire names."""
    return {kind.wire: partial(_on_question, kernel, kind) for kind in (Describe, Write, Show)}


def _on_question(
    kernel: Kernel, kind: type[Question], link: PeerLink, _target: str, _sender: str, letter: Letter
) -> None:
    question: Question = decoder(kind)(letter.body)
    cell = kernel.cells.get(question.node)
    value = None
    error: Failure | None = None
    if link.rights is not None and not link.rights.concern(question.node):
        error = Forbidden(f"key {link.rights.name} is not for {question.node}; it is for: {link.rights}")
    elif cell is None:
        error = ActorStopped(f"there is no actor {question.node}")
    else:
        try:
            value = question.answered(cell.kind)
        except UserError as problem:
            error = Refused(str(problem))
        except (Exception, SystemExit) as problem:  # a validator or a default of a user has failed
            error = Refused(f"a message of {question.node} cannot be converted: {type(problem).__name__}: {problem}")
    kernel.mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), value, error)
