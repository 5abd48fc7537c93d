"""The gateway of a balancer: a ROUTER socket for *external* programs, which speak Majordomo or plain ZeroMQ.

The Majordomo broker of the ZeroMQ guide (chapter 4) uses one socket for clients and workers, and so does this gateway.
Each message has the routing id of its connection, an envelope, and a dialect (`dialects.py`). The routing id and the
envelope together are the return address. So a connection may carry several clients and workers, as the connection of a
`zmq.proxy` does. Bodies are forwarded unchanged.

This file sorts the messages, and is the frontend: it serves the clients. `external.py` is the backend, for the workers.

With keys, a connection needs the right `ask` for a request, and the right `work` for any message of a worker.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from zactor.errors import ActorStopped, AskTimeout, Failure, Forbidden, Overloaded, TooLarge
from zactor.message import MESSAGE_SIZE_MAX, Opaque
from zactor.world import CONNECTION_REFUSED, KEY_SHOWN, NOT_CONNECTED, PORT_NOTICE, READER_TOO_SLOW, READERS_FULL

from .core import Balancer
from .dialects import BARE, ERROR, Address, ClientDialect, Frames, envelope_size, learn
from .dialects import MMI as MMI
from .external import ExternalWorker, ExternalWorkers, frames_of
from .log_limit import should_log
from .messages import NoService, WorkerLost
from .returning import ReturningWorkers
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from .actor import Broker

READY_AGAIN = "a plain worker that was idle when the balancer restarted must send READY again"
BY_ROUTING_ID = ", or have a routing id"
NO_ANSWER = "its request stays open: an answer has the tag that came with the request, and then a body"

OWN_ERRORS = (ActorStopped, AskTimeout, NoService, Overloaded, TooLarge, WorkerLost)
"""The errors that come from the balancer, and not from a worker. A Majordomo client would take such an error for its
answer. So the client gets nothing, and asks again after its timeout."""


class Asker(NamedTuple):
    """An external client that waits for an answer: its return address, its dialect, and the service that it wants."""

    address: Address
    dialect: ClientDialect
    service: str


class BalancerGateway:
    """Receives the messages of external programs, serves the clients, and sends all messages at the end of the turn."""

    def __init__(self, broker: Broker, *, has_keys: bool = False) -> None:
        self._broker = broker
        self.numbers = count(1)  # for requests and for tags
        self.outbox: list[Frames] = []
        self.strangers = 0  # malformed messages
        self.untold = 0  # errors that were not sent to Majordomo clients
        # For errors and the log: how plain workers come back after a restart.
        self.hint = READY_AGAIN if has_keys else READY_AGAIN + BY_ROUTING_ID
        self._has_keys = has_keys
        self._rights: dict[bytes, Frames] = {}  # by routing id
        self._open_numbers: dict[bytes, set[int]] = {}  # the numbers of the open requests, by routing id
        self._forbidden_count = 0
        self._deferral_count = 0
        self.workers = ExternalWorkers(broker, self)
        # With keys, the owner of a routing id is unknown until the connection has sent a message.
        self.returning = ReturningWorkers(broker, self.workers, is_enabled=not has_keys)

    async def open(self) -> None:
        """Listen for external programs, and let the plain workers from before a restart join again.

        Raises `Refused` if the address is unusable.
        """
        broker = self._broker
        await self.returning.load()
        listen = broker.zeromq._listen_with_keys if self._has_keys else broker.zeromq.listen
        address = await listen(broker.listen)
        broker.log.info("listening", address=address, keys=self._has_keys, note=self.hint)
        self.returning.expect_all()

    def flush(self) -> None:
        """Send the queued messages to external programs, and write the file of known workers if it has changed."""
        if self.returning.is_changed:  # first: a REQ worker that gets a request must not be in the file
            self.returning.write()
        if self.outbox:
            messages = self.outbox
            self.outbox = []
            self._broker.zeromq.send(messages)

    # --- incoming messages
    def heard(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Handle a batch from the ROUTER socket: messages of clients and workers, and notices about connections.

        A routing id without further frames reports the end of that connection.
        """
        now_ns = self._broker.now_ns()
        for message in messages:
            if message[0] == PORT_NOTICE:
                self._on_notice(*message[1:])
            elif len(message) > 1:
                self._on_message(message[0], message[1:], now_ns)
            else:
                self._on_disconnected(message[0])

    def _on_message(self, routing_id: bytes, frames: Frames, now_ns: int) -> None:
        """Split off a ZeroMQ message's envelope, find its protocol, and handle it as a client's or a worker's."""
        tag_prefix = self.workers.tag_prefix
        plain = self.workers.plain.get(routing_id)
        if plain is not None and plain.expected is not None:
            plain = self.returning.confirm(plain, frames)
        # A DEALER worker sends no envelope, so an empty frame of its answer is part of the body.
        is_bare = frames[0].startswith(tag_prefix) if plain is None else plain.dialect is BARE
        size = 0 if is_bare else envelope_size(frames)
        address = (routing_id, *frames[:size])
        content = frames[size:]
        dialect = learn(content, has_envelope=size > 0, tag_start=tag_prefix) if plain is None else plain.dialect
        if isinstance(dialect, ClientDialect):
            self._on_request(dialect, address, content, now_ns)
        elif self._has_keys and b"work" not in self._rights.get(routing_id, ()):
            # The worker gets no error: a plain worker would take the error for a request.
            self._forbid(routing_id, "work", "work for")
        else:
            self.workers.on_message(dialect, address, content)

    def _on_notice(self, kind: bytes, *frames: bytes) -> None:
        """Handle a notice of the port about its connections. `zactor/world.py` lists the kinds."""
        log = self._broker.log
        if kind == READER_TOO_SLOW:
            routing_id, because = frames
            log.warning("reader_too_slow", client=self.address_text((routing_id,)), because=because.decode())
        elif kind == KEY_SHOWN:
            self._rights[frames[0]] = frames[1:]
        elif kind == CONNECTION_REFUSED:
            host, because, times = frames
            log.warning("connection_refused", client=host.decode(), because=because.decode(), count=int(times))
        elif kind == NOT_CONNECTED:
            self.returning.on_not_connected(frames[0])
        else:
            self._on_slow_readers(frames, is_port_full=kind == READERS_FULL)

    def _on_slow_readers(self, routing_ids: Frames, *, is_port_full: bool) -> None:
        broker = self._broker
        broker._slow_readers.set_connections(routing_ids, is_port_full=is_port_full)
        if routing_ids or is_port_full:
            self._deferral_count += 1
            if should_log(self._deferral_count):
                readers = ", ".join(self.address_text((each,)) for each in routing_ids) or "all"
                broker.log.info("reader_behind", reader=readers, count=self._deferral_count)
        broker.defer_requests()

    def _on_disconnected(self, routing_id: bytes) -> None:
        """Remove the workers of a connection that has ended, and withdraw the requests of its clients."""
        self._rights.pop(routing_id, None)
        self.workers.on_disconnected(routing_id)
        for number in sorted(self._open_numbers.pop(routing_id, ())):
            self._broker.on_given_up(number)

    def _forbid(self, routing_id: bytes, right: str, action: str) -> Forbidden:
        """Log that the key of a connection lacks the `right` for an `action`, and return the error."""
        key = routing_id.partition(b"/")[0].decode()  # the port puts the key's name before the routing id
        node = self._broker.ref.name.partition("/")[0]
        fix = f"zactor key new NAME --may {right} --node {node}"
        error = Forbidden(f"key {key} does not let you {action} {node}; make one that does: {fix}")
        self._forbidden_count += 1
        if should_log(self._forbidden_count):
            self._broker.log.warning("forbidden", key=key, because=str(error), count=self._forbidden_count)
        return error

    def drop_malformed(self, routing_id: bytes, frames: Frames, sender: ExternalWorker | None = None) -> None:
        """Count and log a malformed message. If the `sender` holds a request, the log says how to answer it."""
        self.strangers += 1
        if not should_log(self.strangers):
            return
        broker = self._broker
        text = b" ".join(frames[:4])[:100].decode("ascii", "backslashreplace")
        worker = None if sender is None else sender.worker
        fields = {"worker": worker.name, "because": NO_ANSWER} if worker is not None and worker.held else {}
        broker.log.warning("not_understood", source=routing_id.hex(), message=text, count=self.strangers, **fields)

    def address_text(self, address: Address) -> str:
        """Format a return address for names and the log. A frame that is not printable ASCII is written in hex."""
        frames = (*address[0].split(b"/", 1), *address[1:]) if self._has_keys else address
        return "/".join([_frame_text(frame) for frame in frames if frame])

    # --- clients
    def _on_request(self, dialect: ClientDialect, address: Address, content: Frames, now_ns: int) -> None:
        """Parse an external client's request, and queue it in the balancer.

        A request without the right, or one that is too large, gets an error. `mmi.` services are answered at once.
        """
        routing_id = address[0]
        parsed = dialect.request(content)
        if parsed is None:
            self.drop_malformed(routing_id, content)
            return
        broker = self._broker
        service, body = parsed
        service = service or broker.plain
        asker = Asker(address, dialect, service)
        size = len(body[0]) if len(body) == 1 else sum(map(len, body))
        if self._has_keys and b"ask" not in self._rights.get(routing_id, ()):
            self.fail(asker, self._forbid(routing_id, "ask", "ask"))
        elif self._has_keys and broker.linked_workers.is_for_operators(service):
            self.fail(asker, Forbidden(f"no key lets you ask for {service[:100]}; do it where `up` was called"))
        elif size > MESSAGE_SIZE_MAX:
            self.fail(asker, TooLarge(f"{size} bytes; a request has at most {MESSAGE_SIZE_MAX}"))
        elif service.startswith(MMI):
            self.reply(asker, [self._answer_mmi(service, body)])
        else:
            request = Request(next(self.numbers), now_ns, 0, size, asker=asker, message=body)
            request.is_patient = not dialect.has_errors  # a client that cannot be told of shedding would wait in vain
            self._open_numbers.setdefault(routing_id, set()).add(request.number)
            broker.admit(service, request)

    def _answer_mmi(self, service: str, body: Frames) -> bytes:
        """Return the status code of RFC 8/MMI: 200 if the service in `body` has workers, 404 if not, else 501."""
        if service != "mmi.service":
            return b"501"
        return b"200" if self._broker.offers(body[0].decode(errors="replace")) else b"404"

    def forget(self, request: Request) -> None:
        """Remove an ending request from the open requests of its connection."""
        numbers = self._open_numbers.get(request.asker.address[0])
        if numbers is not None:
            numbers.discard(request.number)

    def reply(self, asker: Asker, answer: Opaque | Frames) -> None:
        """Queue an answer for a client, in the client's dialect."""
        if isinstance(answer, Opaque) and answer.blobs and (size := sum(map(len, answer.blobs))) > MESSAGE_SIZE_MAX:
            self.fail(asker, TooLarge(f"{size} bytes; an answer for an external client has at most {MESSAGE_SIZE_MAX}"))
            return
        body = frames_of(answer) if isinstance(answer, Opaque) else answer
        self.outbox.append([*asker.address, *asker.dialect.answer(asker.service, body)])

    def fail(self, asker: Asker, error: Failure) -> None:
        """Queue an error for a client. For a Majordomo client, the balancer's `OWN_ERRORS` are only logged."""
        if asker.dialect.has_errors or not isinstance(error, OWN_ERRORS):
            self.reply(asker, [ERROR, error.wire.encode(), str(error).encode()])
            return
        self.untold += 1
        if should_log(self.untold):
            self._broker.log.warning("not_answered", service=asker.service, because=str(error), count=self.untold)

    # --- workers, by the released names
    def ask(self, service: Balancer, request: Request, worker: PoolWorker) -> None:  # noqa: ARG002
        """Queue a request for an external worker."""
        self.workers.ask(request, worker)

    def beat(self) -> None:
        """Queue heartbeats for the Majordomo workers, and remove the silent workers."""
        self.workers.beat()


def _frame_text(frame: bytes) -> str:
    text = frame.decode("ascii", "replace")
    return text if text.isprintable() and text.isascii() else frame.hex()
