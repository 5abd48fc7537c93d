"""The subscriptions of an actor with `copies`.

If only the leader subscribed, the messages during an election would be lost. So each process of the node subscribes,
and remembers each message (`remembered.py`) until its own copy shows that a leader has taken it
(`published_progress.py`). A new leader handles the open messages, so a failover neither loses nor repeats a message.

A process misses messages while being down. Suppose two of three processes were down, and one of the two is elected.
That leader lacks messages that only the third process has. So it first asks the others, and hands the shard over, once,
if messages are missing. That keeps their order. If the third process is silent, or cannot lead, it offers its messages
later.

Read `receive`, `handle`, then `_look`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

import msgspec

from zactor.actor import Handler
from zactor.errors import Corrupt, TooLarge, Unhandled
from zactor.kernel.addresses import WhoLeads
from zactor.kernel.asking.numbered import Numbering
from zactor.kernel.cell import NOTHING, Cell, Mail, Published, Wait
from zactor.kernel.envelopes import enclosed
from zactor.kernel.events import user_code
from zactor.kernel.formats.layouts import Layout, layout_of
from zactor.kernel.runtime import class_of
from zactor.kernel.versions import find_handler, read_message
from zactor.message import Message, Opaque, Ref, detached
from zactor.stateful.durable.entries import PUBLISHED, Entries
from zactor.stateful.durable.published import Publications
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import ListPublished, OfferedMessage, OfferPublished
from zactor.stateful.entities.published_progress import IdSpan, PublishedProgress, is_same_life
from zactor.stateful.entities.remembered import REMEMBERED_SIZE_MAX, ForgottenRun, Publication, RememberedMessages
from zactor.stateful.entities.store import HEARTBEAT_NS, CommittedRows, NotCached

if TYPE_CHECKING:
    from zactor.stateful.entities.runtime import EntityRuntime
    from zactor.stateful.entities.shard import Shard

ARRIVAL_NS = 250_000_000
"""The time for which a new leader waits for a message that another process has got already."""

LOOK_NS = 250_000_000
"""The time between two looks at the committed marks, while messages are remembered."""

STOP_LOOK_NS = 20_000_000
"""The time between two looks at the committed marks, while the node stops."""

STALL_NS = 1_000_000_000
"""A process offers its messages to the leader when the same message has stayed the oldest for this time."""

LINGER_NS = HEARTBEAT_NS * 5 // 4
"""A stopping leader stays for this time after its last mark, since only a heartbeat tells the others of the commit."""

OFFER_MAX = 1000
OFFER_SIZE = 1 << 20
"""The most messages in one offer, and the size in bytes beyond which an offer takes no further message."""

ANSWER_NS = 1_000_000_000
"""The time for which a process waits for the answer of another process of the node."""


class PublishedRequest(DurableRequest):
    """A published message for the shard. Without a handler, the message is a dead letter, and only moves the mark."""

    previous: int = 0
    is_offered: bool = False


class CopiedSubscriber:
    """Remembers the published messages that one process of a node gets, and handles them while the process leads."""

    def __init__(self, runtime: EntityRuntime, before: CopiedSubscriber | None) -> None:
        self._runtime = runtime
        self._cell = runtime.cell
        self._kernel = runtime.cell.kernel
        self._memory: RememberedMessages = RememberedMessages(runtime.cell) if before is None else before._memory
        self._committed: CommittedRows | None = None
        self._progress = self._progress_in(Entries({}))  # by the committed rows
        self._judged: object = None  # the rows and the count at the last look
        self._has_timer = False
        self._oldest: Publication | None = None
        self._offer_ns = 0  # when `_oldest` is offered
        self._older_term = 0  # the last term whose leader has not understood an offer
        self._progressed_ns: int | None = None  # when a look last found newly committed messages
        self._stop_look_ns: int | None = None
        self._has_handed_over = False
        # The term of a leader:
        self._handling: Shard | None = None  # the shard that has been given the remembered messages
        self._last_taken: dict[str, int] = {}  # by publisher
        self._dropped: dict[tuple[str, str], PublishedRequest] = {}  # the newest requests, by publisher and class
        self._offered_count = 0  # the offered messages in the shard's queue

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not self._runtime.is_serving:
            return
        if self._memory.count and self._committed is not None:
            assert self._has_timer, "a process looks at the committed marks while it remembers messages"
        shard = self._handling
        if shard is not None and shard.is_running:
            assert shard.is_loaded, "a leader reads the marks before it handles published messages"
            queued_count = self._offered_count + len(self._dropped)
            assert 0 <= self._offered_count <= queued_count <= shard.backlog, "offered and dropped messages are queued"

    # --- messages
    def receive(self, mail: Mail, handler: Handler) -> None:
        """Remember a message, and handle it if this process leads."""
        publication = self._memory.add(mail, handler)
        if not self._has_timer:
            self._plan_look()
        shard = self._runtime.shards.get(0)
        if shard is None or shard is not self._handling:
            return
        if shard.backlog < self._cell.capacity:
            self._dropped.clear()
            self._runtime.give(shard, _request(publication, handler))
            return
        self._kernel.ledger.refuse("full", mail, self._runtime.node)  # as for any subscriber whose mailbox is full
        sort = publication.publisher, mail.message.wire
        dropped = self._dropped.get(sort)
        if dropped is not None and publication.previous:
            dropped.mail = mail  # the queued request now moves the mark past this message, too
        else:
            self._dropped[sort] = _request(publication, None)
            self._runtime.give(shard, self._dropped[sort])

    def take_offer(self, offer: OfferPublished) -> None:
        """Queue the offered messages that this leader lacks. If the leader is not ready, the sender offers again."""
        shard = self._handling
        if shard is None or not shard.is_running or self._offered_count:
            return
        own = {(each.publisher, each.mail.id) for each in self._memory.messages}
        requests = []
        for offered in offer.messages:
            if (offered.publisher, offered.id) in own:
                continue
            if (publication := _unpacked(self._cell, offered)) is None:
                self._runtime.note("published_unreadable", publisher=offered.publisher, message=offered.wire)
                break
            requests.append(_request(publication, publication.handler, is_offered=True))
        self._offered_count = len(requests)
        self._dropped.clear()
        shard.take_again(requests)

    def handle(self, shard: Shard, request: PublishedRequest) -> None:
        """Handle a message unless it was taken before. Raises `NotCached` before anything has changed."""
        mail = request.mail
        numbering = request.numbering
        assert numbering is not None, "see `_request`"
        publisher = numbering.source
        receiving = shard.shell.receiving
        if "" not in self._runtime.active:
            # Load the entity first: a `NotCached` must come before the mark moves.
            with suppress(Corrupt):  # the transaction reports that
                shard.activate("")
        if request.is_offered:
            self._offered_count -= 1
        if request.handler is None:
            self._dropped.clear()  # this request has left the queue, so `receive` must not extend it
        if request.previous and request.previous == self._last_taken.get(publisher):
            receiving.publications.take(mail)
            self._last_taken[publisher] = mail.id
        elif not self._took_out_of_line(shard, publisher, request):
            return
        if request.handler is not None:
            receiving.transact(request, publisher, mail.id, is_asked=False)

    def _took_out_of_line(self, shard: Shard, publisher: str, request: PublishedRequest) -> bool:
        """Take a message that is not known to follow the last one. Return False if it was taken before."""
        progress = self._progress_of(shard)
        if not progress.is_open(publisher, request.mail, request.previous):
            shard.note("published_again")
            return False
        if progress.take(publisher, request.mail, request.previous) and request.handler is not None:
            self._runtime.note("published_late", publisher=publisher)
        shard.shell.must_write = True
        self._last_taken[publisher] = progress.last_mark(publisher).id
        return True

    # --- the committed marks
    def use(self, committed: CommittedRows) -> None:
        """Read the committed marks from the rows `committed` from now on."""
        self._committed = committed
        self._plan_look()

    def _plan_look(self) -> None:
        """Look at the committed marks soon, if messages are remembered."""
        if self._memory.count and not self._has_timer:
            self._has_timer = True
            self._kernel.waits.sleep(self._cell, LOOK_NS).notify = self._on_timer

    def _on_timer(self, _wait: Wait) -> None:
        self._has_timer = False
        self._look()
        self._offer_if_stalled()
        self._plan_look()

    def _look(self) -> None:
        """Drop the messages that are committed, and count the forgotten ones that a leader has passed over."""
        committed = self._committed
        memory = self._memory
        if committed is None or not committed.is_open or not memory.count:
            return
        starts = [rows.OWN + letter.encode() for letter in (PUBLISHED, rows.PUBLISHED_GAPS)]
        try:
            found = [row for start in starts for row in committed.scan(start, start + rows.END, rows.NO_LIMIT)]
        except NotCached as miss:
            committed.fetch(miss, self._look)
            return
        except Corrupt:  # the copy is repaired or replaced; its messages stay open until then
            return
        if (found, memory.count) == self._judged:
            return
        count = memory.count
        progress = self._progress_in(Entries(rows.own_entries(found)))
        memory.drop_taken(progress)
        if memory.count < count:
            self._progressed_ns = self._kernel.now_ns
        if self._handling is None or not self._handling.is_running:  # a leader has them in its queue
            self._lose(run for run in memory.forgotten if progress.gap_count(run.publisher, run.span))
        self._progress = progress
        self._judged = found, memory.count

    def _offer_if_stalled(self) -> None:
        now_ns = self._kernel.now_ns
        oldest = next(iter(self._memory.messages), None)
        if oldest is None or 0 in self._runtime.shards:
            return
        if oldest is not self._oldest:
            self._oldest = oldest
            is_in_gap = self._progress.gap_count(oldest.publisher, IdSpan(oldest.mail.id, oldest.mail.id))
            self._offer_ns = now_ns if is_in_gap else now_ns + STALL_NS
        if now_ns >= self._offer_ns:
            self._offer_ns = now_ns + STALL_NS
            self._offer()

    def _offer(self) -> None:
        """Find the leader, and offer it the oldest remembered messages.

        An offer changes nothing in the sender's memory: the sender sees in its own copy when the messages are
        committed. So an offer may safely be lost or repeated.
        """
        for name in self._running_others():
            self._ask(name, WhoLeads()).notify = partial(self._offer_to, name)

    def _offer_to(self, name: str, leaders: Wait) -> None:
        term = leaders.value.terms.get(0, 0) if leaders.error is None else 0
        if not term or term == self._older_term or not self._memory.messages:
            return

        def on_answer(asked: Wait) -> None:
            if isinstance(asked.error, Unhandled):
                self._older_term = term

        try:
            self._ask(name, _offer_of(self._memory.messages)).notify = on_answer
        except TooLarge:  # a message of 8 MiB or more; it stays here, until this process leads or stops
            self._older_term = term

    def _running_others(self) -> list[str]:
        """Return the other instances of the node whose processes run."""
        runtime = self._runtime
        peers = self._kernel.peers
        return [name for name in runtime.instances() if name != runtime.name and peers.runs(peers.process_of(name))]

    def _ask(self, name: str, message: Message[object]) -> Wait:
        """Ask another process of the node. The ask is not caused by the message that is being handled."""
        asked: Wait = self._kernel.run_for(NOTHING, self._kernel.ask, self._cell, Ref(name), message, ANSWER_NS)
        return asked

    def _lose(self, runs: Iterable[ForgottenRun]) -> None:
        for publisher, count in self._memory.lose_forgotten(runs).items():
            amount = f"{self._cell.capacity:,} messages or {REMEMBERED_SIZE_MAX >> 20} MiB"
            because = f"more than {amount} came that no leader of {self._runtime.node} has handled"
            fields = {"publisher": publisher, "count": count, "because": because}
            self._kernel.log("error", self._cell, "published_missed", fields)

    def _progress_in(self, entries: Entries) -> PublishedProgress:
        return PublishedProgress(entries, Publications(self._cell, entries), self._kernel.peers.us.topology_run)

    def _progress_of(self, shard: Shard) -> PublishedProgress:
        return PublishedProgress(shard.entries, shard.shell.receiving.publications, self._kernel.peers.us.topology_run)

    # --- an orderly stop
    def delays_stop(self) -> bool:
        """Return whether a stop should wait: the remembered messages may yet be committed, or found elsewhere.

        The node takes no mail any more. So of two processes that stop together, neither relies on the other.
        """
        now_ns = self._kernel.world.now_ns()
        if self._stop_look_ns is None and self._memory.count:
            for name in self._running_others():
                self._ask(name, ListPublished(taken={})).notify = self._on_list_of_other
            self._offer()
        if self._stop_look_ns is None or now_ns >= self._stop_look_ns:
            self._stop_look_ns = now_ns + STOP_LOOK_NS
            self._look()
        has_news = self._progressed_ns is not None and now_ns < self._progressed_ns + LINGER_NS
        return bool(self._memory.count) or (has_news and 0 in self._runtime.shards)

    def _on_list_of_other(self, asked: Wait) -> None:
        self._look()  # a leader has to notice its last commit
        if asked.error is None:
            self._memory.drop_shared(set(asked.value))

    def stop(self) -> None:
        """Make dead letters of the messages that end with this process."""
        self._look()
        self._memory.lose_all()

    # --- a new leader
    def take_over(self, shard: Shard) -> None:
        """Give a new leader the messages that no earlier leader has committed."""
        taken = shard.shell.receiving.publications.last_taken()
        running = self._running_others()
        if running and self._may_lack_messages(taken):
            self._ask_next(shard, ListPublished(taken=taken), running, set())
        else:
            self._begin(shard)

    def listed(self, taken: Mapping[str, int]) -> tuple[tuple[str, int], ...]:
        """Return publisher and id of the messages after `taken`. Of dropped messages, only the last is listed."""
        return tuple(sorted((name, number) for name, number in self._memory.ids() if number > taken.get(name, 0)))

    def _may_lack_messages(self, taken: Mapping[str, int]) -> bool:
        """Return whether this process may have subscribed only after the last message that was taken."""
        if not any(subscriber == self._runtime.name for _, subscriber in self._kernel.subscribing.feeds):
            return False
        if not taken:
            return self._kernel.incarnation > 1
        return len(self._lacking(taken.items())) == len(taken)

    def _lacking(self, messages: Iterable[tuple[str, int]]) -> list[str]:
        """Return the publisher of each of these messages that this process has never got."""
        own = self._memory.ids()
        gone = self._memory.last_gone
        return [name for name, number in messages if (name, number) not in own and number > gone.get(name, 0)]

    def _ask_next(self, shard: Shard, question: ListPublished, others: list[str], theirs: set[tuple[str, int]]) -> None:
        """Collect the lists of the other processes in `theirs`, one after the other, and then decide."""

        def on_answer(asked: Wait) -> None:
            theirs.update(asked.value if asked.error is None else ())
            self._ask_next(shard, question, others, theirs)

        if others:
            self._ask(others.pop(), question).notify = on_answer
        elif self._lacking(theirs):
            self._kernel.waits.sleep(self._cell, ARRIVAL_NS).notify = lambda _pause: self._decide(shard, theirs)
        else:
            self._decide(shard, theirs)

    def _decide(self, shard: Shard, theirs: set[tuple[str, int]]) -> None:
        """Hand the shard over, at most once, if other processes have messages that this leader lacks. Else begin."""
        if not shard.is_running:
            return
        lacking = Counter(self._lacking(sorted(theirs)))
        if lacking and not self._has_handed_over:
            self._has_handed_over = True
            shard.store.hand_over("another copy has messages that were published while this process was down")
            return
        for publisher, count in lacking.items():
            because = (
                f"at least {count:,} came while {self._runtime.name} was down, and no copy that has them could lead;"
                " they come late"
            )
            self._kernel.log("warning", self._cell, "published_awaited", {"publisher": publisher, "because": because})
        self._begin(shard)

    def _begin(self, shard: Shard) -> None:
        """Begin to handle messages as the leader: queue all remembered messages that are not committed."""
        memory = self._memory
        self._handling = shard
        self._last_taken = shard.shell.receiving.publications.last_taken()
        self._dropped.clear()
        self._offered_count = 0
        memory.drop_taken(self._progress_of(shard))  # the shard has just read its rows, so all of them are committed
        passed: dict[str, PublishedRequest] = {}  # these move the marks, so that no other process counts them again
        for run in memory.forgotten:
            last = memory.last_forgotten[run.publisher]
            if run.publisher not in passed and is_same_life(run.first, last.mail.id):
                passed[run.publisher] = _request(last, None)
                passed[run.publisher].previous = run.previous or run.first - 1
        self._lose(memory.forgotten)
        shard.take_again([*passed.values(), *(_request(each, each.handler) for each in memory.messages)])


def _request(publication: Publication, handler: Handler | None, *, is_offered: bool = False) -> PublishedRequest:
    mail = publication.mail
    # The message has the same id in all processes, so they can count its strikes together.
    numbering = Numbering("", publication.publisher, mail.id, 0, publication.publisher)
    return PublishedRequest(mail, detached(mail.message), handler, numbering, "", 0, publication.previous, is_offered)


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
        body, blobs = enclosed(message)
        wire = message.wire
        layout = layout_of(message.__class__)
    numbers = mail.id, mail.cause, mail.root, mail.hlc, publication.previous
    return OfferedMessage(publication.publisher, *numbers, wire, body, tuple(map(bytes, blobs)), *(layout or ()))


def _unpacked(cell: Cell, offered: OfferedMessage) -> Publication | None:
    """Decode an offered message. Return None if the code of this process cannot read it."""
    layout = Layout(offered.mark, offered.layout) if offered.mark else None
    message: Message[object]
    message = opaque = Opaque(name=offered.wire, body=msgspec.Raw(offered.body), blobs=offered.blobs, layout=layout)
    kind = offered.wire + offered.mark
    with user_code(cell, "a check of a message") as call:
        if cell.wires.get(kind) or find_handler(cell, kind, layout):
            message = read_message(cell, opaque)
    if call.error is not None:
        return None
    handler = class_of(cell.kind).handlers.get(message.__class__)
    mail = Published(message, offered.id, offered.cause, offered.root, offered.hlc, offered.publisher)
    return None if handler is None else Publication(mail, handler, offered.publisher, offered.previous)
