"""A shard takes a message: it recognises one that comes again, and else runs the entity's handler.

Invariant: `NotCached` is raised before anything has changed, so the message can be handled again when its rows are
there. Every answer is held, so answers leave in their order, and none shows what is not committed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from zactor.actor import Handler
from zactor.clocks.hlc import WALL_MASK
from zactor.durability.context import NoRoom, Outcome, kept_failure, kept_outcome
from zactor.durability.continuity import ACKNOWLEDGED
from zactor.durability.idempotency import IdempotencyKeyReused, parts_of
from zactor.durability.idempotent_answers import IdempotentAnswers, message_hash
from zactor.durability.inbox import Inbox
from zactor.entities.operating import ShardOperating
from zactor.entities.sessions import ShardSessions
from zactor.errors import Corrupt, Failure, OutcomeUnknown, Overloaded, Refused, Unhandled
from zactor.kernel.addresses import INSPECTED, REPEATED, SENT, WAITING, NotYet, OutOfOrder, SessionDropped, channel_of
from zactor.kernel.cell import Mail, sender_name
from zactor.kernel.wire import TOLD, Chain
from zactor.message import detached
from zactor.values.plain import Unkeepable

if TYPE_CHECKING:
    from zactor.entities.shard import Shard


class ShardRequest(msgspec.Struct):
    """A message for an entity or its shard. `handler` is None for that of a tool; `chain` is empty for a posted one."""

    mail: Mail
    handler: Handler | None
    key: str
    slot: int
    chain: Chain


class Receiving:
    """The senders and sessions of one shard."""

    def __init__(self, shard: Shard) -> None:
        self._shard, self._host, self._kernel = shard, shard.host, shard.cell.kernel
        self.sessions = ShardSessions(shard.entries)
        self._inbox = Inbox(shard.entries)
        self._idempotent = IdempotentAnswers(shard.entries)
        self._operating = ShardOperating(shard)

    def handle(self, request: ShardRequest) -> bool:
        """Handle a message. Return False if it has to wait. Raises `NotCached`."""
        chain, ask = request.chain, request.mail.ask
        if ask is None:
            self._posted(request)
            return True
        (source, number), (sort, lowest) = chain[:2]
        if self._host.strikes.is_in_doubt(source, number):
            return False
        error: Failure | None
        if ask.deadline_ns <= self._kernel.now_ns:
            value, error = None, OutOfOrder("its time was over")
        elif sort == INSPECTED:
            value, _, error = self._serve(request)
        elif sort == WAITING:
            value, _, error = self._run(request, request.key, ask.id, is_asked=True)
            if isinstance(error, NotYet):
                self._shard.askers.add(request)
                return True
        elif sort == TOLD:
            value, error = self._told(request, source, number, lowest)
        else:
            value, error = self._in_session(request, source, number, lowest)
        self._shard.hold(self._host.answer, ask, value, error)
        return True

    def _posted(self, request: ShardRequest) -> None:
        shard, mail = self._shard, request.mail
        try:
            entity = shard.entity(request.key)
        except Corrupt:
            return
        self._host.feed(entity, mail.message, mail.root, mail.cause)
        if entity.open() is None and request.handler is not None:
            shard.stepped(entity).handle(request.handler, mail.message)

    def _in_session(self, request: ShardRequest, session: str, number: int, lowest: int) -> tuple[Any, Any]:
        chain = request.chain
        is_told, verdict = chain[1][0] == SENT, self.sessions.judge(session, number, chain[2][1])
        self._shard.must_write |= chain[1][0] == REPEATED  # else a later leader could take its earlier attempt for new
        if verdict == "new":
            if len(chain) > 4:
                value, kept, error = self._with_key(request, *parts_of(chain[3][0]))
            else:
                value, kept, error = self._run(request, session, number, is_asked=not is_told)
            self.sessions.take(session, number, lowest, None if is_told else kept)
            return (ACKNOWLEDGED, error if isinstance(error, Corrupt) else None) if is_told else (value, error)
        if verdict == "early":
            return None, OutOfOrder(f"{self._host.name} waits for an earlier message")
        if verdict == "dropped":
            return None, SessionDropped(f"{self._host.name} has dropped this session", self.sessions.forgotten)
        self._host.note("told_again" if is_told else "answered_again")
        kept = self.sessions.answer(session, number)
        if kept is not None:
            return kept_outcome(self._shard.entries, kept)
        return (ACKNOWLEDGED, None) if is_told else (None, OutcomeUnknown(f"{self._host.name} has forgotten this ask"))

    def _with_key(self, request: ShardRequest, key: str, fingerprint: str) -> Outcome:
        """Handle an ask with an idempotency key. Such a key belongs to one entity."""
        answers, message, node = self._idempotent, request.mail.message, self._host.node
        key, now_ns = f"{request.slot:02}{key} {request.key}", self._kernel.hlc & WALL_MASK
        first = answers.find(key, now_ns)
        try:
            is_known = first is not None and bool(fingerprint) and fingerprint == first.request
            hashed = "" if is_known else message_hash(message)
        except Unkeepable as problem:
            return _failed(Unhandled(f"{node} cannot keep an idempotency key for {type(message).__name__}: {problem}"))
        if first is not None and (is_known or hashed == first.message):
            self._host.note("answered_again")
            value, error = kept_outcome(self._shard.entries, first.answer)
            return value, first.answer, error
        if first is not None:
            return _failed(IdempotencyKeyReused(f"{node} got this idempotency key with another message: use a new key"))
        if because := answers.objection(now_ns):
            self._host.note("idempotency_keys_full")
            return _failed(Overloaded(f"a shard of {node} {because}"))
        value, kept, error = self._run(request, key, 1, is_asked=True)
        if not isinstance(error, NoRoom | Corrupt):  # nothing has happened, and the caller is to try again
            answers.add(key, now_ns, hashed, fingerprint, kept)
            self._shard.must_write = True  # also if the handler has changed nothing: its answer has to stay the same
        return value, kept, error

    def _told(self, request: ShardRequest, epoch: str, number: int, lowest: int) -> tuple[Any, Failure | None]:
        """Handle the message of a durable actor."""
        shard, name = self._shard, request.chain[-1][0]
        sender = f"{request.slot:02} {channel_of(name)}"
        value = shard.continuity.acknowledgement(sender, epoch, number)
        verdict = self._inbox.told(sender, epoch, number, lowest)
        if verdict == "unknown":
            return None, Overloaded(f"{self._host.name} waits for an earlier message")
        if verdict == "done":
            self._host.note("told_again")
            return value, None
        message, parked = request.mail.message, len(shard.parked.numbers)
        request.mail.message = detached(message)
        error = self._run(request, epoch, number, is_asked=False)[2]
        is_answer = error is None or (isinstance(error, Refused | NoRoom) and error.__class__ is not Corrupt)
        if not is_answer and len(shard.parked.numbers) == parked:  # one that kills is parked already
            error = shard.park(request.key, shard.entries.message(message), name, error)
        if isinstance(error, NoRoom):
            return None, error
        self._inbox.received(sender, epoch, number)
        shard.must_write = True
        return value, None

    def _run(self, request: ShardRequest, source: str, number: int, *, is_asked: bool) -> Outcome:
        """Run the handler of a new message. A failure has a kept form, too."""
        shard, mail = self._shard, request.mail
        if request.handler is None:
            return self._serve(request)
        try:
            entity = shard.entity(request.key)
        except Corrupt as damage:
            return _failed(damage)
        if not self._host.strikes.may_try(source, number):
            return _failed(shard.park(request.key, shard.entries.message(mail.message), sender_name(mail) or "", None))
        if (error := entity.open()) is not None:
            return _failed(error)
        entity.may_refuse = is_asked
        value, kept, error = shard.stepped(entity).handle(request.handler, mail.message, is_asked=is_asked)
        return value, kept if error is None else kept_failure(error), error

    def _serve(self, request: ShardRequest) -> Outcome:
        try:
            if request.handler is not None:
                raise Unhandled(f"{type(request.mail.message).__name__} is no message of a tool")
            value = self._operating.serve(request)
        except Failure as error:
            return _failed(error)
        message = request.mail.message
        is_kept = request.chain[1][0] != INSPECTED
        return value, self._shard.entries.answer(message.__class__, value) if is_kept else None, None


def _failed(error: Failure) -> Outcome:
    return None, kept_failure(error), error
