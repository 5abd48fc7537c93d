"""The subscriptions of an actor with `copies`.

If only the leader subscribed, the messages during an election would be lost. So each process of the node subscribes,
and remembers the last messages. The leader handles each message, and marks the message as taken
(`zactor.durability.published`). A new leader handles the messages without a committed mark, so a failover neither loses
nor repeats a message.

A process misses messages while being down. Suppose two of three processes were down, and one of the two is elected.
That leader's first mark would cover messages that only the third process has. So such a leader first asks the others,
and hands the shard over, once, if messages are missing. A leader that still lacks messages logs how many.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from zactor.actor import Handler
from zactor.durability.state_store import DurableRequest
from zactor.entities.messages import ListPublished
from zactor.kernel.asking.numbered import Numbering
from zactor.kernel.cell import NOTHING, Mail, Wait, sender_name
from zactor.message import Ref, detached

if TYPE_CHECKING:
    from zactor.entities.runtime import EntityRuntime
    from zactor.entities.shard import Shard

REMEMBERED_SIZE_MAX = 16 << 20
"""The most bytes of remembered messages. The capacity of the actor's mailbox limits the count."""


ANSWER_NS = 1_000_000_000
"""The time for which a new leader waits for the lists of the other processes."""

ARRIVAL_NS = 250_000_000
"""The time for which a new leader waits for a message that another process has got already."""


class _Publication(NamedTuple):
    mail: Mail
    handler: Handler


class CopiedSubscriber:
    """The published messages that one process of a node has got."""

    def __init__(self, runtime: EntityRuntime) -> None:
        self._runtime = runtime
        self._remembered: deque[_Publication] = deque()
        self._size = 0
        self._forgotten: dict[str, Mail] = {}  # by publisher: the last message that is no longer remembered
        self._handling: Shard | None = None  # the shard that has been given the remembered messages
        self._has_handed_over = False

    def receive(self, mail: Mail, handler: Handler) -> None:
        """Remember a message, and handle it if this process leads."""
        publication = _Publication(mail, handler)
        self._remembered.append(publication)
        self._size += mail.size
        while len(self._remembered) > self._runtime.cell.capacity or self._size > REMEMBERED_SIZE_MAX:
            oldest = self._remembered.popleft().mail
            self._size -= oldest.size
            self._forgotten[sender_name(oldest) or ""] = oldest
        shard = self._runtime.shards.get(0)
        if shard is None or shard is not self._handling:
            return
        if shard.backlog < self._runtime.cell.capacity:
            self._runtime.give(shard, _request(publication))
        else:  # as for any subscriber whose mailbox is full
            kernel = self._runtime.cell.kernel
            kernel.ledger.refuse("full", mail, self._runtime.node)

    def take_over(self, shard: Shard) -> None:
        """Give a new leader the messages that no earlier leader has committed."""
        taken = shard.shell.receiving.publications.last_taken()
        peers = self._runtime.cell.kernel.peers
        others = [name for name in self._runtime.instances() if name != self._runtime.name]
        running = [name for name in others if peers.runs(peers.process_of(name))]
        if running and self._may_lack_messages(taken):
            self._ask_next(shard, ListPublished(taken=taken), running, set())
        else:
            self._begin(shard)

    def listed(self, taken: Mapping[str, int]) -> tuple[tuple[str, int], ...]:
        """Return publisher and id of the messages after `taken`. Only a publisher's last forgotten message is known."""
        mails = [*self._forgotten.values(), *(each.mail for each in self._remembered)]
        named = ((sender_name(mail) or "", mail.id) for mail in mails)
        return tuple((publisher, number) for publisher, number in named if number > taken.get(publisher, 0))

    def _may_lack_messages(self, taken: Mapping[str, int]) -> bool:
        """Return whether this process may have subscribed only after the last message that was taken."""
        kernel = self._runtime.cell.kernel
        if not any(subscriber == self._runtime.name for _, subscriber in kernel.subscribing.feeds):
            return False
        if not taken:
            return kernel.incarnation > 1
        return len(self._lacking(taken.items())) == len(taken)

    def _lacking(self, messages: Iterable[tuple[str, int]]) -> list[str]:
        """Return the publisher of each of these messages that this process has never got."""
        own = set(self.listed({}))
        forgotten = {publisher: mail.id for publisher, mail in self._forgotten.items()}
        return [name for name, number in messages if (name, number) not in own and number > forgotten.get(name, 0)]

    def _ask_next(self, shard: Shard, question: ListPublished, others: list[str], theirs: set[tuple[str, int]]) -> None:
        """Collect the lists of the other processes in `theirs`, one after the other, and then decide."""
        cell = self._runtime.cell
        kernel = cell.kernel

        def on_answer(asked: Wait) -> None:
            theirs.update(asked.value if asked.error is None else ())
            self._ask_next(shard, question, others, theirs)

        if others:
            kernel.run_for(NOTHING, kernel.ask, cell, Ref(others.pop()), question, ANSWER_NS).notify = on_answer
        elif self._lacking(theirs):
            kernel.waits.sleep(cell, ARRIVAL_NS).notify = lambda _pause: self._decide(shard, theirs)
        else:
            self._decide(shard, theirs)

    def _decide(self, shard: Shard, theirs: set[tuple[str, int]]) -> None:
        if not shard.is_running:
            return
        cell = self._runtime.cell
        lacking = Counter(self._lacking(sorted(theirs)))
        if lacking and not self._has_handed_over:
            self._has_handed_over = True
            shard.store.hand_over("another copy has messages that were published while this process was down")
            return
        for publisher, count in lacking.items():
            because = (
                f"at least {count:,} came while {self._runtime.name} was down, and no copy that has them could lead"
            )
            cell.kernel.log("error", cell, "published_missed", {"publisher": publisher, "because": because})
        self._begin(shard)

    def _begin(self, shard: Shard) -> None:
        self._handling = shard
        publications = shard.shell.receiving.publications
        cell = self._runtime.cell
        for publisher, mail in self._forgotten.items():
            if publications.is_new(mail):
                amount = f"{cell.capacity:,} messages or {REMEMBERED_SIZE_MAX >> 20} MiB"
                because = f"more than {amount} came that no leader of {self._runtime.node} has handled"
                cell.kernel.log("error", cell, "published_missed", {"publisher": publisher, "because": because})
        self._forgotten = {}
        shard.take_again(_request(each) for each in self._remembered if publications.is_new(each.mail))


def _request(publication: _Publication) -> DurableRequest:
    mail = publication.mail
    publisher = sender_name(mail) or ""
    # The message has the same id in all processes, so they can count its strikes together.
    numbering = Numbering("", publisher, mail.id, 0, publisher)
    return DurableRequest(mail, detached(mail.message), publication.handler, numbering)
