"""The subscriptions of an actor with `copies`.

Each process of the node subscribes, so each gets all messages. The leader handles them, and its shell marks them as
taken (`zactor.durability.published`). All processes remember the last messages. A new leader handles those that have no
committed mark, so a failover neither loses a message nor repeats one.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from zactor.actor import Handler
from zactor.durability.state_store import DurableRequest
from zactor.kernel.asking.numbered import Numbering
from zactor.kernel.cell import Mail, sender_name
from zactor.message import detached

if TYPE_CHECKING:
    from zactor.entities.host import EntityHost
    from zactor.entities.shard import Shard

REMEMBERED_SIZE_MAX = 16 << 20
"""Bytes of the messages that a process remembers. Their number is limited by the size of the actor's mailbox."""


class _Publication(NamedTuple):
    mail: Mail
    handler: Handler


class CopiedSubscriber:
    """The published messages that one process of a node has got."""

    def __init__(self, host: EntityHost) -> None:
        self._host = host
        self._remembered: deque[_Publication] = deque()
        self._size = 0
        self._forgotten: dict[str, Mail] = {}  # by publisher: the last message that is no longer remembered

    def receive(self, mail: Mail, handler: Handler) -> None:
        """Remember a message, and handle it if this process leads."""
        publication = _Publication(mail, handler)
        self._remembered.append(publication)
        self._size += mail.size
        while len(self._remembered) > self._host.cell.capacity or self._size > REMEMBERED_SIZE_MAX:
            oldest = self._remembered.popleft().mail
            self._size -= oldest.size
            self._forgotten[sender_name(oldest) or ""] = oldest
        shard = self._host.shards.get(0)
        if shard is None or not shard.is_loaded:
            return
        if shard.backlog < self._host.cell.capacity:
            self._host.give(shard, _request(publication))
        else:  # as for any subscriber whose mailbox is full
            kernel = self._host.cell.kernel
            kernel.handled -= 1
            kernel.dead_letter("full", mail, self._host.node)

    def take_over(self, shard: Shard) -> None:
        """Give a new leader the messages that no leader before it has committed."""
        publications = shard.shell.receiving.publications
        cell = self._host.cell
        for publisher, mail in self._forgotten.items():
            if publications.is_new(mail):
                amount = f"{cell.capacity:,} messages or {REMEMBERED_SIZE_MAX >> 20} MiB"
                because = f"more than {amount} came that no leader of {self._host.node} has handled"
                cell.kernel.log("error", cell, "published_missed", {"publisher": publisher, "because": because})
        self._forgotten = {}
        shard.take_again(_request(each) for each in self._remembered if publications.is_new(each.mail))


def _request(publication: _Publication) -> DurableRequest:
    mail = publication.mail
    publisher = sender_name(mail) or ""
    # The message has the same id in all processes, so they can count its strikes together.
    numbering = Numbering("", publisher, mail.id, 0, publisher)
    return DurableRequest(mail, detached(mail.message), publication.handler, numbering)
