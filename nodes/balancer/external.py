"""The backend of the gateway: external workers, which speak Majordomo or plain ZeroMQ.

A worker joins by `READY`. The worker is gone when its connection ends, which the port reports within a millisecond. A
Majordomo worker is also gone when its heartbeats stop, as in the Paranoid Pirate pattern (the ZeroMQ guide, chapter 4).

In the guide, a worker gets the client's address with each request, and returns the address with the answer. Here the
worker gets a *tag* in that place, which names the attempt. ZeroMQ reconnects without telling the worker, so an answer
may belong to a request from before the balancer's restart. Therefore a tag has three parts: the balancer's address, its
start time, and a number. An old answer is then taken neither for a client's request nor for the answer to a new tag.

`ExternalWorkers` is the owner of the `ExternalWorker` records. `returning.py` keeps the file of plain workers.
"""

from __future__ import annotations

import contextlib
import zlib
from collections import deque
from typing import TYPE_CHECKING

import msgspec

from zactor.context import Later
from zactor.errors import ActorFailed
from zactor.message import Message, Opaque
from zactor.values.arrays.nested_arrays import inlined
from zactor.values.wire.notes import without_notes

from .core import Balancer
from .dialects import BARE, ERROR, MMI, REFUSALS, REQ, Address, Frames, WorkerCommand, WorkerDialect, learn, split
from .drains import Drains
from .gateway_port import GatewayPort
from .messages import NoService, lost
from .returning import KnownWorker, ReturningWorkers
from .services import Answer, BrokerServices
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from zactor.actor import Actor

BEAT_S = 2.5
"""The time between two heartbeats, in both directions between the balancer and a Majordomo worker (RFC 7/MDP)."""

BEATS_MISSED_MAX = 4
"""The number of missed heartbeats after which an idle worker is gone. A busy worker may be silent until it is done."""


class Beat(Message[None]):
    """A timer message: heartbeats are due."""


class ExternalWorker:
    """The gateway's record of a connected worker. `service` and `worker` are set only while the worker is in a pool."""

    def __init__(self, address: Address, dialect: WorkerDialect) -> None:
        self.address = address
        self.dialect = dialect
        self.service: Balancer | None = None
        self.worker: PoolWorker | None = None
        self.free: deque[Address] = deque()  # an address for each free place: a REQ socket may change its envelope
        self.missed = 0  # heartbeats
        self.attempts: dict[bytes, Request] = {}  # the requests that it holds, by tag
        self.parts: dict[bytes, list[bytes]] = {}  # the frames of partial answers that could not be passed on, by tag
        # For a restart of the balancer
        self.can_return = False  # a plain worker with its own routing id, which is stored for a restart
        self.expected: KnownWorker | None = None  # the stored record, until the worker sends a message
        self.has_old_places = False  # the credit is from that record, so an old answer frees no further place
        self.has_answered = False  # since the last check for idle workers


class AnswerForm(msgspec.Struct):
    """The frames of a worker's last answer with a body of one frame. A message of the same form needs no parsing."""

    external: ExternalWorker
    address: Address
    head: Frames  # the frames before the tag, from the routing id on
    tag_index: int
    frame_count: int


class ExternalWorkers:
    """The external workers of one gateway, and the requests that these workers hold."""

    def __init__(self, actor: Actor, services: BrokerServices, drains: Drains, port: GatewayPort) -> None:
        self._actor = actor
        self._services = services
        self._drains = drains
        self._port = port
        # With keys, the owner of a routing id is unknown until the connection has sent a message.
        self._returning = ReturningWorkers(actor, services.listen, is_enabled=not port.has_keys)
        self._answers: list[Answer] = []  # until `pass_answers`
        self.forms: dict[bytes, AnswerForm] = {}  # by routing id
        self.plain: dict[bytes, ExternalWorker] = {}  # by routing id: a plain worker has its own connection
        self._majordomo: dict[bytes, dict[Address, ExternalWorker]] = {}  # by routing id, and by return address
        self.tag_prefix = b"job-%08x-" % zlib.crc32(self._services.listen.encode())  # of all starts at this address
        self.current_tag_prefix = b"%b%x-" % (self.tag_prefix, self._actor.wall_ns() >> 16)  # of this start
        self._tag_format = self.current_tag_prefix + b"%x"
        self._is_beating = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        connected = {*self.plain.values(), *(each for some in self._majordomo.values() for each in some.values())}
        for external in connected:
            held = {} if external.worker is None else external.worker.held
            assert (external.service is None) == (external.worker is None), "a worker in a pool has a service"
            assert {each.number for each in external.attempts.values()} == held.keys(), "each held request has a tag"
            assert external.parts.keys() <= external.attempts.keys(), "partial answers end with their requests"
        assert not self._answers, "the answers of a batch are passed on in its turn"

    def on_message(self, dialect: WorkerDialect, address: Address, content: Frames) -> None:
        """Handle a worker's message. `content` is the frames behind the envelope."""
        routing_id = address[0]
        if dialect is REQ and len(content) > 1 and content[1]:
            content = [content[0], b"", *content[1:]]  # the worker has left out the empty frame behind the tag
        parsed = dialect.told(content)
        external = self.plain.get(routing_id) or self._majordomo.get(routing_id, {}).get(address)
        if parsed is None:
            self._port.drop_malformed(routing_id, content, None if external is None else external.worker)
            return
        command, tag, body = parsed
        is_new = external is None
        if external is None:
            external = self._register(dialect, address)
        external.missed = 0
        if command is WorkerCommand.READY:
            self._on_ready(external, address, body[0].decode(errors="replace") or self._services.plain)
        elif command is WorkerCommand.GOODBYE:
            self.remove(external, "it said goodbye")
        elif dialect.wants is None and (is_new or self.is_old_tag(tag)):
            # A plain worker answers a request from before the restart. The request is lost, but the place is free.
            if not external.has_old_places:
                self._on_ready(external, address, self._services.plain)
        elif is_new:
            self._dismiss(external, "it knows us from before we were started, or was silent for long")
        elif command is WorkerCommand.ANSWER:
            if len(body) == 1:
                head = [*address, *content[: len(dialect.before_tag)]]
                frame_count = len(address) + len(content)
                self.forms[routing_id] = AnswerForm(external, address, head, len(head), frame_count)
            self.on_answer(external, address, tag, body)
        elif command is WorkerCommand.PART:
            self._on_part(external, tag, body)

    def is_old_tag(self, tag: bytes) -> bool:
        """Return whether a tag, the id that a worker returns with an answer, is from before this balancer's start."""
        return not tag.startswith(self.current_tag_prefix) and tag.startswith(self.tag_prefix)

    # --- workers join
    def _register(self, dialect: WorkerDialect, address: Address) -> ExternalWorker:
        routing_id = address[0]
        if dialect.heartbeat:  # only Majordomo has heartbeats
            external = ExternalWorker(address, dialect)
            self._majordomo.setdefault(routing_id, {})[address] = external
        else:
            external = ExternalWorker((routing_id,), dialect)
            is_generated = routing_id.startswith(b"\0")  # by ZeroMQ, for this connection alone
            external.can_return = self._returning.is_enabled and not is_generated
            self.plain[routing_id] = external
        return external

    def _on_ready(self, external: ExternalWorker, address: Address, service: str) -> None:
        """Add a worker to the pool of a service. A further `READY` of a plain worker adds a place.

        A second `READY` of a Majordomo worker, or a service that is not allowed, gets the worker dismissed.
        """
        if external.worker is not None and external.service is not None:
            if external.dialect.wants is None:  # a plain worker: each `READY` is one place
                external.free.append(address)
                external.service.wants_more(external.worker)
                self._store(external)
            else:  # RFC 7/MDP: a valid but unexpected command is answered with DISCONNECT.
                self._dismiss(external, "it said READY twice")
            return
        if service.startswith(MMI):
            self._dismiss(external, f"{service} is a service of the balancer's own")
            return
        try:
            name = self._join(external, service, address, external.dialect.wants or 1)
        except NoService as error:
            self._dismiss(external, str(error))
            return
        self._actor.log.info("worker_came", worker=name, service=service)
        self._store(external)
        if external.dialect.heartbeat:
            self._keep_beating()

    def _join(self, external: ExternalWorker, service: str, address: Address, places: int) -> str:
        """Add an external worker to the queue of its service, and return the worker's name.

        Raises `NoService` if there are too many services.
        """
        name = f"{service}:{self._port.address_text(external.address)}"
        external.service = self._services.service(service)
        external.free = deque([address] * places)
        external.worker = external.service.join(name, self._services.weight(service), places, external)
        if name in self._drains.all:
            external.service.drain(name, is_draining=True)
        return name

    # --- requests and answers
    def ask(self, request: Request, worker: PoolWorker) -> None:
        """Put a request for an external worker into the outbox, with a new tag by which its answer is recognised."""
        external: ExternalWorker = worker.host
        dialect = external.dialect
        tag = self._tag_format % next(self._port.numbers)
        external.attempts[tag] = request
        if external.can_return and dialect is REQ:
            self._returning.remove(external.address[0])  # a busy REQ socket would discard a further request
        message = request.message
        body = frames_of(message) if message.__class__ is Opaque else message
        self._port.outbox.append([*external.free.popleft(), *dialect.before_tag, tag, *dialect.after_tag, *body])

    def on_answer(self, external: ExternalWorker, address: Address, tag: bytes, body: Frames) -> None:
        """Keep an answer for `pass_answers`, or report its error to the core. Drop an answer with an unknown tag."""
        external.missed = 0
        request = external.attempts.pop(tag, None)
        service = external.service
        worker = external.worker
        if request is None or service is None or worker is None:
            # An answer with a real tag is only late: another worker has got the request meanwhile.
            if not tag.startswith(self.tag_prefix):
                self._port.drop_malformed(address[0], [tag, *body], worker)
            return
        external.free.append(address)
        if external.can_return and external.dialect is REQ and not external.has_answered:
            external.has_answered = True
            self._returning.check_soon()
        parts = external.parts.pop(tag, None) if external.parts else None
        if body[0] == ERROR:
            self.pass_answers()  # else errors with answers between them would count as errors in a row
            text = b": ".join(body[1:]).decode(errors="replace")
            error = ActorFailed(f"{worker.name}: {text}")
            is_refusal = len(body) > 1 and body[1] in REFUSALS
            service.failed(request, worker, self._actor.now_ns(), error, is_begun=True, is_refusal=is_refusal)
        else:
            self._answers.append((service, request, worker, body if parts is None else [*parts, *body]))

    def pass_answers(self) -> None:
        """Give the balancer the answers that were collected. Call this before any other change of a worker."""
        if self._answers:
            answers = self._answers
            self._answers = []
            self._services._have_answered(answers)

    def _on_part(self, external: ExternalWorker, tag: bytes, body: Frames) -> None:
        """Pass a partial answer (RFC 18/MDP) on to the client, or keep it to be sent with the final answer.

        A request is never repeated once its client has got a part.
        """
        request = external.attempts.get(tag)
        if request is None or request.has_ended:
            return
        asker = request.asker
        frames = None if asker.__class__ is Later else asker.dialect.part(asker.service, body)
        # The parts of a hedged request are kept, too: the other worker may answer first.
        if frames is None or request.holders > 1 or tag in external.parts:
            external.parts.setdefault(tag, []).extend(body)
        else:
            request.is_idempotent = False  # another worker would repeat the parts that the client has got
            self._port.outbox.append([*asker.address, *frames])

    # --- workers leave
    def on_disconnected(self, routing_id: bytes) -> None:
        """Remove all workers of a connection that has ended."""
        self.forms.pop(routing_id, None)
        gone = list(self._majordomo.pop(routing_id, {}).values())
        if routing_id in self.plain:
            gone.append(self.plain.pop(routing_id))
        for external in gone:
            self.remove(external, "its connection has ended")

    def remove(self, external: ExternalWorker, because: str) -> None:
        """Remove a worker from its pool. Its requests count as begun, so only idempotent requests are retried."""
        service = external.service
        worker = external.worker
        if service is None or worker is None:
            return
        external.service = None  # the record stays in `plain` or `_majordomo`, so a later `READY` finds it
        external.worker = None
        external.attempts.clear()  # its late answers are dropped
        external.parts.clear()
        for request, _ in service.gone(worker.name):
            service.failed(request, worker, self._actor.now_ns(), lost(worker.name, because), is_begun=True)
        self._actor.log.info("worker_gone", worker=worker.name, because=because)
        self._drains.end(worker.name, because)
        if external.can_return:
            self._returning.forget(external.address[0])

    def _dismiss(self, external: ExternalWorker, because: str) -> None:
        """Remove a worker, and send DISCONNECT if its dialect has that command. No command may follow (RFC 7/MDP)."""
        self.remove(external, because)
        if external.dialect.goodbye:
            self._port.outbox.append([*external.address, *external.dialect.goodbye])
            self._keep_beating()  # `beat` deletes the record when the worker stays silent
        name = self._port.address_text(external.address)
        self._actor.log.info("worker_dismissed", worker=name, because=because)

    # --- heartbeats
    def beat(self) -> None:
        """Queue a heartbeat for each Majordomo worker, and remove the idle workers that were silent for too long."""
        self._is_beating = False
        for external in [each for of_connection in self._majordomo.values() for each in of_connection.values()]:
            is_idle = external.worker is None or not external.worker.held
            if is_idle and external.missed == BEATS_MISSED_MAX:
                self.remove(external, f"it missed {BEATS_MISSED_MAX} heartbeats")
                routing_id = external.address[0]
                del self._majordomo[routing_id][external.address]
                continue
            external.missed = external.missed + 1 if is_idle else 0
            self._keep_beating()
            if external.worker is not None:
                self._port.outbox.append([*external.address, *external.dialect.heartbeat])

    def _keep_beating(self) -> None:
        if not self._is_beating:
            self._is_beating = True
            self._actor.after(BEAT_S, Beat())

    # --- plain workers that return after a restart of the balancer
    async def load(self) -> None:
        """Read the plain workers that the balancer had before its restart."""
        await self._returning.load()

    def expect_all(self) -> None:
        """Let all stored workers join. Call this when the gateway listens."""
        for known in self._returning.expect_all():
            self._actor.log.info("worker_expected", worker=self._expect(known))

    def save(self) -> None:
        """Write the file of plain workers, if it has changed."""
        if self._returning.is_changed:
            self._returning.write(can_any_return=any(each.can_return for each in self.plain.values()))

    def check_plain(self) -> None:
        """Store the plain workers that were idle since the last check, and try the unreached workers once more."""
        unreached = self._returning.on_timer()
        for external in self.plain.values():
            if external.has_answered:
                external.has_answered = False
                self._returning.check_soon()
            elif external.expected is None:
                self._store(external)
        for known in unreached:
            if known.routing_id not in self.plain:
                with contextlib.suppress(NoService):  # too many services: the log has `no_worker` if requests wait
                    self._expect(known)

    def _store(self, external: ExternalWorker) -> None:
        """Remember a plain worker for a restart of the balancer, if it can reconnect and is no busy REQ socket."""
        worker = external.worker
        if external.can_return and worker is not None and (external.dialect is BARE or not worker.held):
            address = external.free[-1] if external.free else external.address
            self._returning.add(KnownWorker(address, worker.credit))

    def _expect(self, known: KnownWorker) -> str:
        """Let a stored worker join, as if it had sent `READY`. Return the worker's name."""
        has_envelope = len(known.address) > 1
        external = ExternalWorker((known.routing_id,), REQ if has_envelope else BARE)
        external.can_return = True
        external.has_old_places = True
        external.expected = known
        name = self._join(external, self._services.plain, known.address, known.places)
        self.plain[known.routing_id] = external
        self._returning.add(known)
        return name

    def confirm(self, external: ExternalWorker, frames: Frames) -> ExternalWorker | None:
        """Check the first message of a worker that was restored from the file.

        Return the worker if the stored record still holds. Otherwise remove the worker, and return None. The caller
        then treats the message as from a new connection.
        """
        worker = external.worker
        service = external.service
        assert worker is not None, "it has joined when it was expected"
        assert service is not None
        external.expected = None
        envelope, content = split(frames, self.tag_prefix)
        if learn(content, has_envelope=bool(envelope), tag_start=self.tag_prefix) is external.dialect:
            if content[0].startswith(self.current_tag_prefix):  # the answer to a new request
                return external
            if external.dialect is BARE and self.is_old_tag(content[0]):  # an answer from before the restart
                return external
            if external.dialect is BARE or not worker.held:  # the worker announces its places again
                external.has_old_places = False
                external.free.clear()
                service.pool.set_credit(worker, 0)
                return external
        del self.plain[external.address[0]]
        self.remove(external, "another program has its routing id, or it was restarted")
        return None

    def on_not_connected(self, routing_id: bytes) -> None:
        """Take back the requests of a worker that was restored from the file, but has not reconnected."""
        external = self.plain.get(routing_id)
        if external is None or external.expected is None or external.worker is None or external.service is None:
            return
        worker = external.worker
        del self.plain[routing_id]
        for request, _ in external.service.gone(worker.name):
            external.service.given_back(request, worker, self._actor.now_ns())
        if not self._returning.try_again(external.expected):
            because = "it has not reconnected since the balancer started"
            self._actor.log.info("worker_gone", worker=worker.name, because=because)


def frames_of(message: Opaque) -> Frames:
    """Return a message or an answer for an external program: the body with all nested arrays, and then the bulk."""
    body, blobs = inlined(message.body, message.blobs)
    return [without_notes(bytes(body)), *map(bytes, blobs)]
