"""Sends remembered messages from a process to a leader that lacks these messages. See `subscriber.py`.

An offer changes nothing in the sender's memory: the sender sees in its own copy when the messages are committed. So an
offer may safely be lost or repeated.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import TooLarge, Unhandled
from zactor.kernel.addresses import WhoLeads
from zactor.kernel.cell import NOTHING, Cell, Published, Wait
from zactor.kernel.formats.layouts import Layout, layout_of
from zactor.kernel.runtime import class_of
from zactor.kernel.versions import find_handler, read_message
from zactor.message import Message, Opaque, Ref
from zactor.stateful.entities.messages import OfferedMessage, OfferPublished
from zactor.stateful.entities.remembered import Publication, RememberedMessages
from zactor.values.bulk import split
from zactor.values.codec import encoded

if TYPE_CHECKING:
    from zactor.stateful.entities.runtime import EntityRuntime

OFFER_MAX = 1000
OFFER_SIZE = 1 << 20
"""The most messages in one offer, and the size in bytes beyond which an offer takes no further message."""

ANSWER_NS = 1_000_000_000
"""The time for which a process waits for the answer of another process of the node."""


def running_others(runtime: EntityRuntime) -> list[str]:
    """Return the other instances of a node whose processes run."""
    peers = runtime.cell.kernel.peers
    return [name for name in runtime.instances() if name != runtime.name and peers.runs(peers.process_of(name))]


def ask_instance(cell: Cell, name: str, message: Message[object]) -> Wait:
    """Ask another process of the node. The ask is not caused by the message that is being handled."""
    kernel = cell.kernel
    asked: Wait = kernel.run_for(NOTHING, kernel.ask, cell, Ref(name), message, ANSWER_NS)
    return asked


class PublishedOffers:
    """Offers the remembered messages of one process to the leader of the node."""

    def __init__(self, runtime: EntityRuntime, memory: RememberedMessages) -> None:
        self._runtime = runtime
        self._cell = runtime.cell
        self._memory = memory
        self._older_term = 0  # the last term whose leader has not understood an offer

    def send(self) -> None:
        """Find the leader, and offer it the oldest messages."""
        for name in running_others(self._runtime):
            ask_instance(self._cell, name, WhoLeads()).notify = partial(self._send_to, name)

    def _send_to(self, name: str, leaders: Wait) -> None:
        term = leaders.value.terms.get(0, 0) if leaders.error is None else 0
        if not term or term == self._older_term or not self._memory.messages:
            return

        def on_answer(asked: Wait) -> None:
            if isinstance(asked.error, Unhandled):
                self._older_term = term

        try:
            ask_instance(self._cell, name, _offer_of(self._memory.messages)).notify = on_answer
        except TooLarge:  # a message of 8 MiB or more; it stays here, until this process leads or stops
            self._older_term = term


def _offer_of(publications: Iterable[Publication]) -> OfferPublished:
    messages: list[OfferedMessage] = []
    size = 0
    for each in islice(publications, OFFER_MAX):
        offered = _packed(each)
        size += len(offered.body) + sum(map(len, offered.blobs))
        if size > OFFER_SIZE and messages:
            break
        messages.append(offered)
    return OfferPublished(messages=tuple(messages))


def _packed(publication: Publication) -> OfferedMessage:
    mail = publication.mail
    message = mail.message
    if isinstance(message, Opaque):
        wire = message.name
        body = bytes(message.body)
        blobs = message.blobs
        layout = message.layout
    else:
        value, blobs = split(message)
        wire = message.wire
        body = encoded(value)
        layout = layout_of(message.__class__)
    numbers = mail.id, mail.cause, mail.root, mail.hlc, publication.previous
    return OfferedMessage(publication.publisher, *numbers, wire, body, tuple(map(bytes, blobs)), *(layout or ()))


def unpacked(cell: Cell, offered: OfferedMessage) -> Publication | None:
    """Decode an offered message. Return None if the code of this process cannot read it."""
    layout = Layout(offered.mark, offered.layout) if offered.mark else None
    message: Message[object]
    message = opaque = Opaque(name=offered.wire, body=msgspec.Raw(offered.body), blobs=offered.blobs, layout=layout)
    kind = offered.wire + offered.mark
    try:
        if cell.wires.get(kind) or find_handler(cell, kind, layout):
            message = read_message(cell, opaque)
    except Exception:  # a message may check itself, with its own code and errors
        return None
    handler = class_of(cell.kind).handlers.get(message.__class__)
    mail = Published(message, offered.id, offered.cause, offered.root, offered.hlc, offered.publisher)
    return None if handler is None else Publication(mail, handler, offered.publisher, offered.previous)
