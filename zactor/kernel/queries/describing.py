"""Queries about the messages of a node, for clients that do not have the classes.

A command could import the user's files, but these may be on another host, slow to import, or newer than the running
code. So the node's own process converts: `Describe` lists the messages, `Write` encodes a message from arguments, and
`Show` converts the answer to JSON. The client sends the encoded message as an ordinary `Opaque`.

Gateways have three similar queries: see `zactor.kernel.contracts`. The kernel answers at once, and no actor notices.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.actor import Actor
from zactor.errors import ActorFailed, ActorStopped, Failure, Forbidden, Refused, UserError
from zactor.kernel.cell import Cell, RemoteAsk
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.envelopes import enclosed
from zactor.kernel.events import user_code
from zactor.kernel.formats.layouts import Layout, layout_of
from zactor.kernel.formats.machine_calls import codec_of, level_of, machine_of
from zactor.kernel.formats.wire import Letter
from zactor.kernel.queries.descriptions import (
    FieldArgument,
    KindDescription,
    ShownAnswer,
    built,
    description_of,
    messages_of,
    output_of,
    passes_on,
    shown,
)
from zactor.kernel.versions import read_answer
from zactor.message import Message, Opaque, decoder
from zactor.values.texts.text import readable
from zactor.values.wire.codec import encoded

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class Encoded(msgspec.Struct, frozen=True, omit_defaults=True):
    """An encoded message or answer: the body, the pieces of bulk, and the layout of the class."""

    body: bytes
    blobs: tuple[bytes, ...]
    layout: Layout | None


class Describe(Message[KindDescription], wire="$describe"):
    """Asks for the description of a node's messages."""

    node: str

    def answered(self, kind: type[Actor], machine: object = None) -> KindDescription:
        """Return the answer for a node of this kind."""
        return description_of(kind, machine)


class Write(Message[Encoded], wire="$write"):
    """Asks to encode a message for a node, without delivering the message. Wrong arguments are `Refused`."""

    node: str
    message: str
    words: tuple[FieldArgument, ...]

    def answered(self, kind: type[Actor], machine: object = None) -> Encoded:
        """Return the answer for a node of this kind. Raises `UserError`."""
        message = built(_message(kind, self.message, machine), self.words)
        if level_of(type(message)) is not None:
            return Encoded(codec_of(type(message)).encode(message), (), None)
        body, blobs = enclosed(message)
        return Encoded(body, blobs, layout_of(type(message)))


class Show(Message[ShownAnswer], wire="$show"):
    """Asks to convert an encoded answer into text for people."""

    node: str
    message: str
    result: Encoded
    is_exact: bool = False

    def answered(self, kind: type[Actor], machine: object = None) -> ShownAnswer:
        """Return the answer for a node of this kind."""
        result = self.result
        answer = _decoded(output_of(_message(kind, self.message, machine)), result.body, result.blobs, result.layout)
        return shown(answer, is_exact=self.is_exact)


Question = Describe | Write | Show


def _message(kind: type[Actor], name: str, machine: object = None) -> type[Message[object]]:
    found = messages_of(kind, machine).get(name)
    if found is None or found is Opaque:
        raise UserError(f"{kind.__name__} has no handler for {name!r}")
    return found


def controls(kernel: Kernel) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
    """Return the handlers of these queries, by their wire names."""
    of_commands = {kind.wire: partial(_on_command, kernel, kind) for kind in (Describe, Write, Show)}
    return of_commands | {wire: partial(_on_gateway, kernel, wire) for wire in ("$contract", "$accept", "$render")}


def _on_command(
    kernel: Kernel, kind: type[Question], link: PeerLink, _target: str, _sender: str, letter: Letter
) -> None:
    query: Question = decoder(kind)(letter.body)
    cell = kernel.cells.get(query.node)
    value = None
    error: Failure | None = None
    if link.rights is not None and not link.rights.concern(query.node):
        error = Forbidden(f"client key {link.rights.name} is not for {query.node}; it is for: {link.rights}")
    elif cell is None:
        error = ActorStopped(f"there is no actor {query.node}")
    else:
        try:
            value = query.answered(cell.kind, machine_of(cell.kind, cell.given))
        except UserError as problem:
            error = Refused(str(problem))
        except (Exception, SystemExit) as problem:  # a validator or a default of a user has failed
            error = Refused(f"a message of {query.node} cannot be converted: {type(problem).__name__}: {problem}")
    kernel.mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), value, error)


def _on_gateway(kernel: Kernel, wire: str, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
    """Answer a query of a gateway. A client with a client key may not send these queries."""
    from zactor.kernel.contracts.model import QUERIES  # only a process behind a gateway loads them

    query = decoder(QUERIES[wire])(letter.body)
    cell = kernel.cells.get(query.node)
    value = None
    error: Failure | None = None
    if cell is None:
        error = ActorStopped(f"there is no actor {query.node}")
    else:
        with user_code(cell, "a conversion") as call:  # validators, defaults and serializers
            value = _for_gateway(cell, query)
        if isinstance(problem := call.error, Refused):
            error = problem
        elif problem is not None:
            error = ActorFailed(f"a message of {query.node} cannot be converted: {type(problem).__name__}: {problem}")
    kernel.mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), value, error)


def _for_gateway(cell: Cell, query: Any) -> object:
    from zactor.kernel.contracts import describe as contracts
    from zactor.kernel.contracts.inputs import WrongField, accepted
    from zactor.kernel.contracts.model import Acceptance, AcceptFields, GetContract, WireValue
    from zactor.kernel.contracts.outputs import rendered

    kind: Any = cell.kind
    if isinstance(query, GetContract):
        targets: list[Any] = []
        for role in passes_on(kind):
            link = cell.given.get(role) or ()
            targets += link if isinstance(link, tuple) else [link]
        behind = tuple(ref.name for ref in targets)
        contract = contracts.contract_of(kind, layout_of)
        return msgspec.structs.replace(contract, behind=behind, failures=contracts.known_failures())
    if isinstance(query, AcceptFields):
        content = query.content if query.secret is None else query.secret.reveal().encode("latin-1")
        try:
            message = accepted(_message(kind, query.message), content, query.format)
        except WrongField as wrong:
            return Acceptance(None, wrong.path, readable(str(wrong)))
        body, blobs = enclosed(message)
        return Acceptance(WireValue(body, blobs, layout_of(message.__class__)))
    if query.is_published:
        output: Any = contracts.published_by(kind)[query.message]
    else:
        output = output_of(_message(kind, query.message))
    body, blobs, layout = msgspec.structs.astuple(query.output)
    return encoded(rendered(_decoded(output, body, blobs, layout and Layout(*layout)), output))


def _decoded(output: Any, body: bytes, blobs: tuple[bytes, ...], layout: Layout | None) -> Any:
    """Decode an answer, an item or a published message of that type."""
    return read_answer(_answered_by(output), msgspec.Raw(body), blobs, layout.mark if layout else "", layout)


@cache
def _answered_by(output: object) -> Any:
    # `read_answer` takes a class of messages, and reads only this attribute.
    return type("Output", (), {"answer": output})
