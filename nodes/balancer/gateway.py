"""The gateway of a balancer: a ROUTER socket for *external* programs, which speak Majordomo or plain ZeroMQ.

The Majordomo broker of the ZeroMQ guide (chapter 4) uses one socket for clients and workers, and so does this gateway.
Each message has the routing id of its connection, an envelope, and a dialect (`dialects.py`). The routing id and the
envelope together are the return address. So a connection may carry several clients and workers, as the connection of a
`zmq.proxy` does. Bodies are forwarded unchanged.

This file sorts the messages, and is the frontend: it serves the clients. `external.py` is the backend, for the workers.

Most messages of a connection differ only in tag and body. So the gateway remembers the form of each connection's last
request and last answer, in any dialect, and parses only a message of another form. Both then take the same path.

With keys, a connection needs the right `ask` for a request, and the right `work` for any message of a worker.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import ActorStopped, AskTimeout, Failure, Forbidden, Overloaded, TooLarge
from zactor.message import MESSAGE_SIZE_MAX, Opaque
from zactor.world import CONNECTION_REFUSED, KEY_SHOWN, NOT_CONNECTED, PORT_NOTICE, READER_TOO_SLOW, READERS_FULL

from .core import Balancer
from .dialects import ERROR, FAMILY, MMI, READY, Address, ClientDialect, Frames, learn, split
from .drains import Drains
from .external import ExternalWorkers, frames_of
from .gateway_port import GatewayPort
from .log_limit import should_log
from .messages import NoService, WorkerLost
from .readers import SlowReaders
from .services import BrokerServices
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from zactor.actor import Actor

READY_AGAIN = "a plain worker that was idle when the balancer restarted must send READY again"
BY_ROUTING_ID = ", or have a routing id"

OWN_ERRORS = (ActorStopped, AskTimeout, NoService, Overloaded, TooLarge, WorkerLost)
"""The errors that come from the balancer, and not from a worker. A Majordomo client would take such an error for its
answer. So the client gets nothing, and asks again after its timeout."""


class Asker(msgspec.Struct):
    """An external client that waits for an answer: its return address, its dialect, and the service that it wants."""

    address: Address
    dialect: ClientDialect
    service: str
    request_head: Frames = ()  # the frames before the body of its request, from the routing id on
    answer_head: Frames = ()  # the same for its answer
    open_numbers: set[int] = set()  # the open requests of its connection

    def __post_init__(self) -> None:
        self.answer_head = [*self.address, *self.dialect.answer(self.service, ())]


class BalancerGateway:
    """Receives the messages of external programs, serves the clients, and sends all messages at the end of the turn."""

    def __init__(
        self, actor: Actor, services: BrokerServices, drains: Drains, slow_readers: SlowReaders, *, has_keys: bool
    ) -> None:
        self._actor = actor
        self._services = services
        self._slow_readers = slow_readers
        self.port = GatewayPort(actor, has_keys=has_keys)
        self.workers = ExternalWorkers(actor, services, drains, self.port)
        self.untold = 0  # errors that were not sent to Majordomo clients
        # For errors and the log: how plain workers come back after a restart.
        self.hint = READY_AGAIN if has_keys else READY_AGAIN + BY_ROUTING_ID
        self._rights: dict[bytes, Frames] = {}  # by routing id
        self._askers: dict[bytes, Asker] = {}  # the client of each connection's last request, by routing id
        self._run: list[Request] = []  # requests for one service, which are admitted together
        self._run_service = ""
        self._keywords = (FAMILY, READY, self.workers.tag_prefix)  # a frame that begins so may choose a dialect
        self._forbidden_count = 0
        self._deferral_count = 0

    async def open(self, *, all_users: bool) -> None:
        """Listen for external programs, and let the plain workers from before a restart join again.

        Raises `Refused` if the address is unusable.
        """
        zeromq = self._actor.zeromq
        await self.workers.load()
        listen = zeromq._listen_with_keys if self.port.has_keys else partial(zeromq.listen, all_users=all_users)
        address = await listen(self._services.listen)
        self._actor.log.info("listening", address=address, keys=self.port.has_keys, note=self.hint)
        self.workers.expect_all()

    def flush(self) -> None:
        """Send the queued messages to external programs, and write the file of known workers if it has changed."""
        self.workers.save()  # first: a REQ worker that gets a request must not be in the file
        self.port.flush()

    # --- incoming messages
    def heard(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Handle a batch from the ROUTER socket: messages of clients and workers, and notices about connections.

        A routing id without further frames reports the end of that connection.
        """
        now_ns = self._actor.now_ns()
        workers = self.workers
        forms = workers.forms
        askers = self._askers
        # This loop stays flat: it sees two messages for each request, and parsing both would double a request's cost.
        for message in messages:
            routing_id = message[0]
            form = forms.get(routing_id)
            if form is not None and len(message) == form.frame_count:
                tag = message[form.tag_index]
                is_delimited = message[-2] is tag or not message[-2]
                if tag in form.external.attempts and is_delimited and message[: form.tag_index] == form.head:
                    workers.on_answer(form.external, form.address, tag, [message[-1]])
                    continue
            asker = askers.get(routing_id)
            if asker is not None and message[:-1] == asker.request_head and routing_id not in workers.plain:
                body = message[-1]
                size = len(body)
                if size <= MESSAGE_SIZE_MAX and not body.startswith(self._keywords):
                    self._add_request(asker, [body], size, now_ns)
                    continue
            self._hand_over()  # any other message may depend on the earlier messages
            if routing_id == PORT_NOTICE:
                self._on_notice(*message[1:])
            elif len(message) > 1:
                self._on_message(routing_id, message[1:], now_ns)
            else:
                self._on_disconnected(routing_id)
        self._hand_over()

    def _hand_over(self) -> None:
        """Give the balancer the answers and the requests that were collected."""
        self.workers.pass_answers()
        if self._run:
            run = self._run
            self._run = []
            self._services._admit_run(self._run_service, run)

    def _on_message(self, routing_id: bytes, frames: Frames, now_ns: int) -> None:
        """Split off a ZeroMQ message's envelope, find its protocol, and handle it as a client's or a worker's."""
        tag_prefix = self.workers.tag_prefix
        plain = self.workers.plain.get(routing_id)
        if plain is not None and plain.expected is not None:
            plain = self.workers.confirm(plain, frames)
        known = None if plain is None else plain.dialect
        envelope, content = split(frames, tag_prefix, known)
        address = (routing_id, *envelope)
        dialect = known or learn(content, has_envelope=bool(envelope), tag_start=tag_prefix)
        if isinstance(dialect, ClientDialect):
            self._on_request(dialect, address, content, now_ns)
        elif self.port.has_keys and b"work" not in self._rights.get(routing_id, ()):
            # The worker gets no error: a plain worker would take the error for a request.
            self._forbid(routing_id, "work", "work for")
        else:
            self.workers.on_message(dialect, address, content)

    def _on_notice(self, kind: bytes, *frames: bytes) -> None:
        """Handle a notice of the port about its connections. `zactor/world.py` lists the kinds."""
        log = self._actor.log
        if kind == READER_TOO_SLOW:
            routing_id, because = frames
            log.warning("reader_too_slow", client=self.port.address_text((routing_id,)), because=because.decode())
        elif kind == KEY_SHOWN:
            self._rights[frames[0]] = frames[1:]
        elif kind == CONNECTION_REFUSED:
            host, because, times = frames
            log.warning("connection_refused", client=host.decode(), because=because.decode(), count=int(times))
        elif kind == NOT_CONNECTED:
            self.workers.on_not_connected(frames[0])
        else:
            self._on_slow_readers(frames, is_port_full=kind == READERS_FULL)

    def _on_slow_readers(self, routing_ids: Frames, *, is_port_full: bool) -> None:
        self._slow_readers.set_connections(routing_ids, is_port_full=is_port_full)
        if routing_ids or is_port_full:
            self._deferral_count += 1
            if should_log(self._deferral_count):
                readers = ", ".join(self.port.address_text((each,)) for each in routing_ids) or "all"
                self._actor.log.info("reader_behind", reader=readers, count=self._deferral_count)
        self._services.defer_requests()

    def _on_disconnected(self, routing_id: bytes) -> None:
        """Remove the workers of a connection that has ended, and withdraw the requests of its clients."""
        self._rights.pop(routing_id, None)
        self.workers.on_disconnected(routing_id)
        asker = self._askers.pop(routing_id, None)
        for number in () if asker is None else sorted(asker.open_numbers):
            self._services.on_given_up(number)

    def _forbid(self, routing_id: bytes, right: str, action: str) -> Forbidden:
        """Log that the key of a connection lacks the `right` for an `action`, and return the error."""
        key = routing_id.partition(b"/")[0].decode()  # the port puts the key's name before the routing id
        node = self._actor.ref.name.partition("/")[0]
        fix = f"zactor key new NAME --may {right} --node {node}"
        error = Forbidden(f"key {key} does not let you {action} {node}; make one that does: {fix}")
        self._forbidden_count += 1
        if should_log(self._forbidden_count):
            self._actor.log.warning("forbidden", key=key, because=str(error), count=self._forbidden_count)
        return error

    # --- clients
    def _on_request(self, dialect: ClientDialect, address: Address, content: Frames, now_ns: int) -> None:
        """Parse an external client's request, and queue it in the balancer.

        A request without the right, or one that is too large, gets an error. `mmi.` services are answered at once.
        """
        routing_id = address[0]
        parsed = dialect.request(content)
        if parsed is None:
            self.port.drop_malformed(routing_id, content)
            return
        service, body = parsed
        service = service or self._services.plain
        request_head = [*address, *content[: -len(body)]]
        asker = Asker(address, dialect, service, request_head)
        size = len(body[0]) if len(body) == 1 else sum(map(len, body))
        if self.port.has_keys and b"ask" not in self._rights.get(routing_id, ()):
            self.fail(asker, self._forbid(routing_id, "ask", "ask"))
        elif self.port.has_keys and self._services._is_for_operators(service):
            self.fail(asker, Forbidden(f"no key lets you ask for {service[:100]}; do it where `up` was called"))
        elif size > MESSAGE_SIZE_MAX:
            self.fail(asker, TooLarge(f"{size} bytes; a request has at most {MESSAGE_SIZE_MAX}"))
        elif service.startswith(MMI):
            self.reply(asker, [self._answer_mmi(service, body)])
        else:
            if routing_id in self._askers:
                asker.open_numbers = self._askers[routing_id].open_numbers
            self._askers[routing_id] = asker
            self._add_request(asker, body, size, now_ns)

    def _add_request(self, asker: Asker, body: Frames, size: int, now_ns: int) -> None:
        if asker.service != self._run_service:
            self._hand_over()
            self._run_service = asker.service
        number = next(self.port.numbers)
        request = Request(number, now_ns, 0, size)
        request.asker = asker
        request.message = body
        if not asker.dialect.has_errors:  # a client that cannot be told of shedding would wait in vain
            request.is_patient = True
        asker.open_numbers.add(number)
        self._run.append(request)

    def _answer_mmi(self, service: str, body: Frames) -> bytes:
        """Return the status code of RFC 8/MMI: 200 if the service in `body` has workers, 404 if not, else 501."""
        if service != "mmi.service":
            return b"501"
        return b"200" if self._services.offers(body[0].decode(errors="replace")) else b"404"

    def forget(self, request: Request) -> None:
        """Remove an ending request from the open requests of its connection."""
        request.asker.open_numbers.discard(request.number)

    def answer(self, request: Request, answer: Opaque | Frames) -> None:
        """Queue a worker's answer for the client of a request, and forget the request."""
        asker: Asker = request.asker
        asker.open_numbers.discard(request.number)
        if isinstance(answer, list):
            self.port.outbox.append([*asker.answer_head, *answer])
        else:
            self.reply(asker, answer)

    def reply(self, asker: Asker, answer: Opaque | Frames) -> None:
        """Queue an answer for a client, in the client's dialect."""
        if isinstance(answer, Opaque):
            if answer.blobs and (size := sum(map(len, answer.blobs))) > MESSAGE_SIZE_MAX:
                because = f"{size} bytes; an answer for an external client has at most {MESSAGE_SIZE_MAX}"
                self.fail(asker, TooLarge(because))
                return
            answer = frames_of(answer)
        self.port.outbox.append([*asker.answer_head, *answer])

    def fail(self, asker: Asker, error: Failure) -> None:
        """Queue an error for a client. For a Majordomo client, the balancer's `OWN_ERRORS` are only logged."""
        if asker.dialect.has_errors or not isinstance(error, OWN_ERRORS):
            self.reply(asker, [ERROR, error.wire.encode(), str(error).encode()])
            return
        self.untold += 1
        if should_log(self.untold):
            self._actor.log.warning("not_answered", service=asker.service, because=str(error), count=self.untold)

    # --- workers, by the released names
    def ask(self, service: Balancer, request: Request, worker: PoolWorker) -> None:  # noqa: ARG002
        """Queue a request for an external worker."""
        self.workers.ask(request, worker)

    def beat(self) -> None:
        """Queue heartbeats for the Majordomo workers, and remove the silent workers."""
        self.workers.beat()
