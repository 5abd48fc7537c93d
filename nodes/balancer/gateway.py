"""The entrance of a balancer for clients and workers that speak Majordomo or plain ZeroMQ.

Each message has an envelope, the return address of its answer, and a dialect (`dialects`); bodies are forwarded
unchanged. So one connection may carry several clients and workers, as that of a `zmq.proxy` does. A worker is gone when
its connection ends, which the balancer notices within a millisecond, or when its heartbeats stop.

A tag names the balancer's address, its start, and a number. So the answer to a job from before a restart is neither
taken for a request, nor for the answer to a new job.

With keys, a connection needs the right `ask` for a request, and the right `work` for any message of a worker.
"""

from __future__ import annotations

import contextlib
import zlib
from collections import deque
from collections.abc import Sequence
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from zactor.errors import ActorFailed, ActorStopped, AskTimeout, Failure, Forbidden, Overloaded, TooLarge
from zactor.message import MESSAGE_SIZE_MAX, Message, Opaque
from zactor.world import CONNECTION_REFUSED, KEY_SHOWN, NOT_CONNECTED, PORT_NOTICE, READER_TOO_SLOW, READERS_FULL

from .core import Balancer
from .dialects import BARE, ERROR, REQ, ClientDialect, Frames, Said, WorkerDialect, envelope_size, learn
from .dialects import MMI as MMI
from .known_workers import EXPECTED_NS, IDLE_S, KnownWorker, KnownWorkers
from .messages import NoService, WorkerLost, WorkerStatus, lost
from .status import status_of
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from .actor import Broker

BEAT_S = 2.5
"""Time between two heartbeats to Majordomo's workers, and between two of theirs (7/MDP)."""

BEATS_MISSED_MAX = 4
"""The number of heartbeats after which an idle worker counts as gone. A busy one may be silent until it is done."""

LOUD = 10
"""The number of events of a kind that are logged one by one. After that, one is logged whenever their number has
doubled."""

READY_AGAIN = "a plain worker that was idle when the balancer restarted must send READY again"
BY_ROUTING_ID = ", or have a routing id"
NO_ANSWER = "its request stays open: an answer has the tag that came with the request, and then a body"

OWN_ERRORS = (ActorStopped, AskTimeout, NoService, Overloaded, TooLarge, WorkerLost)
"""The balancer's own refusals. A client of Majordomo would take one for its answer; without it, it asks again."""

Address = tuple[bytes, ...]
"""A return address: a connection, and the envelope that leads on from there."""


class Beat(Message[None]):
    """A timer message: heartbeats are due."""


class CheckPlainWorkers(Message[None]):
    """A timer message: plain workers may have become idle, or have reconnected."""


class Asker(NamedTuple):
    """A client that waits for an answer: its return address, its dialect, and the service that it asked for."""

    address: Address
    dialect: ClientDialect
    service: str


class ExternalWorker:
    """A worker that is connected to the gateway. `worker`: None after a goodbye, from either side.

    `free`: addresses at which it takes requests, one at each; a REQ socket has a new envelope each time.

    `is_kept`: it is a plain worker that can be kept through a restart. `expected`: its record from before the restart,
    until it has spoken. `has_old_places`: its places are those of that record, so its old answers free no further one.
    `has_answered`: since the last check for idle workers.
    """

    __slots__ = (
        "address",
        "dialect",
        "expected",
        "free",
        "has_answered",
        "has_old_places",
        "is_kept",
        "missed",
        "service",
        "worker",
    )

    def __init__(self, address: Address, dialect: WorkerDialect) -> None:
        self.address = address
        self.dialect = dialect
        self.free: deque[Address] = deque()
        self.missed = 0
        self.is_kept = self.has_answered = self.has_old_places = False
        self.expected: KnownWorker | None = None
        self.service: Balancer | None = None
        self.worker: PoolWorker | None = None


class BalancerGateway:
    """The gateway of one balancer. `strangers`: messages not understood; `untold`: errors that no client was told.

    `hint`: what plain workers have to do after a restart.
    """

    def __init__(self, broker: Broker, *, has_keys: bool = False) -> None:
        self._broker = broker
        self.strangers = self.untold = 0
        self._clients: dict[bytes, set[int]] = {}  # the numbers of the requests that have not ended, by connection
        self._plain: dict[bytes, ExternalWorker] = {}  # plain workers by connection: each has its own
        self._hired: dict[bytes, dict[Address, ExternalWorker]] = {}  # Majordomo's workers, by connection
        self._tags: dict[bytes, tuple[ExternalWorker, Request, PoolWorker]] = {}
        self._parts: dict[bytes, list[bytes]] = {}  # parts of answers, by tag, for clients that take answers only whole
        self._numbers = count(1)
        self._tag_start = b"job-%08x-" % zlib.crc32(broker.listen.encode())
        self._tag_own = b"%b%x-" % (self._tag_start, broker.wall_ns() >> 16)
        self._said: list[Frames] = []
        self._is_beating = False
        self._behind: frozenset[bytes] = frozenset()  # connections whose answers pile up
        self._is_full = False  # the answers for all connections together do
        self._deferrals = 0
        self._has_keys = has_keys
        self._rights: dict[bytes, Frames] = {}  # by connection
        self._forbidden = 0
        # With keys, nobody knows whose routing id a connection has before it has spoken.
        self._keeps_workers = not self._has_keys and not broker._has_former_rules
        self._known = KnownWorkers(broker)
        self._unreached: list[KnownWorker] = []  # expected workers that were not connected at the last try
        self._is_checking = False
        self._expected_until_ns = 0
        self.hint = ""
        if not broker._has_former_rules:
            self.hint = READY_AGAIN if self._has_keys else READY_AGAIN + BY_ROUTING_ID

    async def open(self) -> None:
        """Listen, and expect the plain workers of the last start. Raises `Refused`."""
        broker = self._broker
        if self._keeps_workers:
            await self._known.load()
        listen = broker.zeromq._listen_with_keys if self._has_keys else broker.zeromq.listen
        address = await listen(broker.listen)
        fields = {} if broker._has_former_rules else {"keys": self._has_keys, "note": self.hint}
        broker.log.info("listening", address=address, **fields)
        if self._known.all:
            self._expected_until_ns = broker.now_ns() + EXPECTED_NS
        for known in list(self._known.all.values()):
            broker.log.info("worker_expected", worker=self._expect(known))

    # --- in
    def heard(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Handle messages that came by the port. A message of one frame reports the end of that connection."""
        now_ns = self._broker.now_ns()
        for message in messages:
            if message[0] == PORT_NOTICE:
                self._on_notice(*message[1:])
            elif len(message) > 1:
                self._on_message(message[0], message[1:], now_ns)
            else:
                self._ended(message[0])

    def _on_notice(self, kind: bytes, *frames: bytes) -> None:
        """Handle what the port has found out about its connections."""
        broker = self._broker
        if kind == READER_TOO_SLOW:
            name, because = frames
            broker.log.warning("reader_too_slow", client=self._shown((name,)), because=because.decode())
        elif kind == KEY_SHOWN:
            self._rights[frames[0]] = frames[1:]
        elif kind == CONNECTION_REFUSED:
            host, because, times = frames
            broker.log.warning("connection_refused", client=host.decode(), because=because.decode(), count=int(times))
        elif kind == NOT_CONNECTED:
            self._on_not_connected(frames[0])
        else:
            self._on_readers(frames, is_full=kind == READERS_FULL)

    def _on_readers(self, frames: Frames, *, is_full: bool) -> None:
        broker = self._broker
        self._is_full = is_full
        self._behind = frozenset(frames)
        if self.has_readers_behind:
            self._deferrals += 1
            if is_loud(self._deferrals):
                readers = ", ".join(self._shown((name,)) for name in frames) or "all"
                broker.log.info("reader_behind", reader=readers, count=self._deferrals)
        broker.defer_requests()

    @property
    def has_readers_behind(self) -> bool:
        """Whether the requests of any client have to wait until answers were read."""
        return self._is_full or bool(self._behind)

    def is_behind(self, asker: Asker) -> bool:
        """Return whether the requests of a client have to wait until answers were read."""
        return self._is_full or asker.address[0] in self._behind

    def _on_message(self, name: bytes, frames: Frames, now_ns: int) -> None:
        plain = self._plain.get(name)
        if plain is not None and plain.expected is not None:
            plain = self._confirm(plain, frames)
        is_bare = frames[0].startswith(self._tag_start) if plain is None else plain.dialect is BARE
        size = 0 if is_bare else envelope_size(frames)
        address, said = (name, *frames[:size]), frames[size:]
        dialect = learn(said, has_envelope=size > 0, tag_start=self._tag_start) if plain is None else plain.dialect
        if isinstance(dialect, ClientDialect):
            self._on_client(dialect, address, said, now_ns)
        elif self._has_keys and b"work" not in self._rights.get(name, ()):
            # It gets no error: a plain worker would take that for a request.
            self._forbid(name, "work for")
        else:
            self._on_worker(dialect, address, said)

    def _forbid(self, name: bytes, what: str) -> Forbidden:
        """Log that a key lacks a right, and return the error."""
        broker, key = self._broker, name.partition(b"/")[0].decode()
        node = broker.ref.name.partition("/")[0]
        fix = f"zactor key new NAME --may {what.partition(' ')[0]} --node {node}"
        error = Forbidden(f"key {key} does not let you {what} {node}; make one that does: {fix}")
        self._forbidden += 1
        if is_loud(self._forbidden):
            broker.log.warning("forbidden", key=key, because=str(error), count=self._forbidden)
        return error

    def _ended(self, name: bytes) -> None:
        """Handle the end of a connection: its workers are gone, and its clients no longer wait."""
        self._rights.pop(name, None)
        gone = [*self._hired.pop(name, {}).values()]
        if name in self._plain:
            gone.append(self._plain.pop(name))
        for hired in gone:
            self._left(hired, "its connection has ended")
        for number in sorted(self._clients.pop(name, ())):
            self._broker.on_given_up(number)

    def _stranger(self, name: bytes, frames: Frames, hired: ExternalWorker | None = None) -> None:
        """Count and log a message that is dropped. If its worker holds a request, it may have been the answer."""
        self.strangers += 1
        if not is_loud(self.strangers):
            return
        shown = b" ".join(frames[:4])[:100].decode("ascii", "backslashreplace")
        worker = None if hired is None or self._broker._has_former_rules else hired.worker
        fields = {"worker": worker.name, "because": NO_ANSWER} if worker is not None and worker.held else {}
        self._broker.log.warning("not_understood", source=name.hex(), message=shown, count=self.strangers, **fields)

    # --- clients
    def _on_client(self, dialect: ClientDialect, address: Address, said: Frames, now_ns: int) -> None:
        asked = dialect.request(said)
        if asked is None:
            self._stranger(address[0], said)
            return
        broker = self._broker
        service, body = asked[0] or broker.plain, asked[1]
        asker = Asker(address, dialect, service)
        size = len(body[0]) if len(body) == 1 else sum(map(len, body))
        if self._has_keys and b"ask" not in self._rights.get(address[0], ()):
            self.fail(asker, self._forbid(address[0], "ask"))
        elif self._has_keys and broker.linked_workers.is_for_operators(service):
            self.fail(asker, Forbidden(f"no key lets you ask for {service[:100]}; do it where `up` was called"))
        elif size > MESSAGE_SIZE_MAX:
            self.fail(asker, TooLarge(f"{size} bytes; a request has at most {MESSAGE_SIZE_MAX}"))
        elif service[: len(MMI)] == MMI:
            self.reply(asker, [self._manage(service, body)])
        else:
            request = Request(next(self._numbers), now_ns, 0, size, asker=asker, message=body)
            request.is_patient = not dialect.has_errors
            self._clients.setdefault(address[0], set()).add(request.number)
            broker.admit(service, request)

    def _manage(self, service: str, body: Frames) -> bytes:
        if service != "mmi.service":
            return b"501"
        return b"200" if self._broker.offers(body[0].decode(errors="replace")) else b"404"

    def ended(self, request: Request) -> None:
        """Forget a client's request that gets its answer or error now."""
        numbers = self._clients.get(request.asker.address[0])
        if numbers is not None:
            numbers.discard(request.number)

    def reply(self, asker: Asker, answer: Opaque | Frames) -> None:
        """Answer a client."""
        body = [bytes(answer.body), *answer.blobs] if isinstance(answer, Opaque) else answer
        self._said.append([*asker.address, *asker.dialect.answer(asker.service, body)])

    def fail(self, asker: Asker, error: Failure) -> None:
        """Tell a client why there is no answer. One of Majordomo gets only what a worker has answered or raised."""
        if asker.dialect.has_errors or not isinstance(error, OWN_ERRORS):
            self.reply(asker, [ERROR, error.wire.encode(), str(error).encode()])
            return
        self.untold += 1
        if is_loud(self.untold):
            self._broker.log.warning("not_answered", service=asker.service, because=str(error), count=self.untold)

    # --- workers
    def _on_worker(self, dialect: WorkerDialect, address: Address, said: Frames) -> None:
        if dialect is REQ and said[1:] and said[1] and not self._broker._has_former_rules:
            said = [said[0], b"", *said[1:]]  # it has left out the empty frame behind the tag
        told = dialect.told(said)
        hired = self._plain.get(address[0]) or self._hired.get(address[0], {}).get(address)
        if told is None:
            self._stranger(address[0], said, hired)
            return
        what, tag, body = told
        is_new = hired is None
        if hired is None:
            hired = self._meet(dialect, address)
        hired.missed = 0
        if what is Said.READY:
            self._on_ready(hired, address, body[0].decode(errors="replace") or self._broker.plain)
        elif what is Said.GOODBYE:
            self._left(hired, "it said goodbye")
        elif dialect.wants is None and (is_new or self._is_former(tag)):  # its job is lost, and its place is free
            if not hired.has_old_places:
                self._on_ready(hired, address, self._broker.plain)
        elif is_new:
            self._dismiss(hired, "it knows us from before we were started, or was silent for long")
        elif what is Said.ANSWER:
            self._on_answer(hired, address, tag, body)
        elif what is Said.PART:
            self._on_part(hired, tag, body)

    def _is_former(self, tag: bytes) -> bool:
        return not tag.startswith(self._tag_own) and tag.startswith(self._tag_start)

    def _meet(self, dialect: WorkerDialect, address: Address) -> ExternalWorker:
        if dialect.heartbeat:
            hired = self._hired.setdefault(address[0], {})[address] = ExternalWorker(address, dialect)
        else:
            hired = self._plain[address[0]] = ExternalWorker(address[:1], dialect)
            hired.is_kept = self._keeps_workers and address[0][0] != 0
        return hired

    def _on_ready(self, hired: ExternalWorker, address: Address, service: str) -> None:
        broker = self._broker
        if hired.worker is not None and hired.service is not None:
            if hired.dialect.wants is None:
                hired.free.append(address)
                hired.service.wants_more(hired.worker)
                self._keep(hired)
            else:  # 7/MDP: a valid command that is not expected
                self._dismiss(hired, "it said READY twice")
            return
        if service[: len(MMI)] == MMI:
            self._dismiss(hired, f"{service} is a service of the balancer's own")
            return
        try:
            hired.service = broker.service(service)
        except NoService as error:
            self._dismiss(hired, str(error))
            return
        name = self._join(hired, service, address, hired.dialect.wants or 1)
        broker.log.info("worker_came", worker=name, service=service)
        self._keep(hired)
        if hired.dialect.heartbeat:
            self._keep_beating()

    def _join(self, hired: ExternalWorker, service: str, address: Address, places: int) -> str:
        """Add a worker to the queue of its service. Return its name."""
        assert hired.service is not None
        broker = self._broker
        name = f"{service}:{self._shown(hired.address)}"
        hired.free = deque([address] * places)
        hired.worker = hired.service.join(name, broker.weight(service), places, hired)
        if name in broker._drains.all:
            hired.service.drain(name, is_draining=True)
        return name

    def ask(self, service: Balancer, request: Request, worker: PoolWorker) -> None:  # noqa: ARG002 - as in 0.1.0
        """Send a request to a worker."""
        tag = b"%b%x" % (self._tag_own, next(self._numbers))
        hired: ExternalWorker = worker.host
        self._tags[tag] = hired, request, worker
        if hired.is_kept and hired.dialect is REQ and hired.address[0] in self._known.all:
            self._known.remove(hired.address[0])
        message = request.message
        body = [bytes(message.body), *message.blobs] if message.__class__ is Opaque else message
        self._said.append([*hired.free.popleft(), *hired.dialect.request(tag, body)])

    def _on_answer(self, hired: ExternalWorker, address: Address, tag: bytes, body: Frames) -> None:
        found = self._tags.get(tag)
        if found is None or found[0] is not hired or hired.service is None:
            # With a tag of this balancer, another worker has the request already.
            if not tag.startswith(self._tag_start) and not self._broker._has_former_rules:
                self._stranger(address[0], [tag, *body], hired)
            return
        del self._tags[tag]
        hired.free.append(address)
        if hired.is_kept and hired.dialect is REQ and not hired.has_answered:
            hired.has_answered = True
            self._check_soon()
        _, request, worker = found
        before = self._parts.pop(tag, None)
        if body[0] == ERROR:
            text = b": ".join(body[1:]).decode(errors="replace")
            failed = ActorFailed(f"{worker.name}: {text}")
            hired.service.failed(request, worker, self._broker.now_ns(), failed, is_begun=True)
            return
        self._broker.has_answered(hired.service, request, worker, body if before is None else [*before, *body])

    def _on_part(self, hired: ExternalWorker, tag: bytes, body: Frames) -> None:
        found = self._tags.get(tag)
        if found is None or found[0] is not hired or found[1].has_ended:
            return
        asker = found[1].asker
        said = asker.dialect.part(asker.service, body) if isinstance(asker, Asker) else None
        if said is None or found[1].holders > 1 or tag in self._parts:  # the other worker may answer first
            self._parts.setdefault(tag, []).extend(body)
        else:
            found[1].is_idempotent = False  # another worker would repeat the parts that were passed on
            self._said.append([*asker.address, *said])

    def _left(self, hired: ExternalWorker, because: str) -> None:
        """Remove a worker that has left. Others do its requests, if those may be done twice."""
        service, worker = hired.service, hired.worker
        hired.service = hired.worker = None
        if service is None or worker is None:
            return
        broker = self._broker
        self._forget_tags(hired)
        for request, _ in service.gone(worker.name):
            service.failed(request, worker, broker.now_ns(), lost(worker.name, because), is_begun=True)
        broker.log.info("worker_gone", worker=worker.name, because=because)
        broker._drains.end(worker.name, because)
        if hired.is_kept:
            self._known.remove(hired.address[0])
            self._known.is_changed = True

    def _forget_tags(self, hired: ExternalWorker) -> None:
        for tag in [tag for tag, found in self._tags.items() if found[0] is hired]:
            del self._tags[tag]
            self._parts.pop(tag, None)

    def _dismiss(self, hired: ExternalWorker, because: str) -> None:
        """Tell a worker to connect again. After that nothing more is sent to it by this connection (7/MDP)."""
        self._left(hired, because)
        if hired.dialect.goodbye:
            self._said.append([*hired.address, *hired.dialect.goodbye])
            self._keep_beating()
        self._broker.log.info("worker_dismissed", worker=self._shown(hired.address), because=because)

    # --- plain workers through a restart
    def _keep(self, hired: ExternalWorker) -> None:
        """Note a worker for the next start, unless it is a REQ socket that works."""
        worker = hired.worker
        if hired.is_kept and worker is not None and (hired.dialect is BARE or not worker.held):
            self._known.add(KnownWorker(hired.free[-1] if hired.free else hired.address, worker.credit))

    def _expect(self, known: KnownWorker) -> str:
        """Add a worker of the last start, as if it had sent `READY`. Return its name."""
        routing_id, service = known.address[0], self._broker.plain
        hired = ExternalWorker((routing_id,), REQ if known.address[1:] else BARE)
        hired.is_kept = hired.has_old_places = True
        hired.expected = known
        hired.service = self._broker.service(service)
        self._plain[routing_id] = hired
        self._known.add(known)
        return self._join(hired, service, known.address, known.places)

    def _confirm(self, hired: ExternalWorker, frames: Frames) -> ExternalWorker | None:
        """Handle the first message under an expected routing id. Return the worker, if it is the same as before."""
        worker = hired.worker
        assert worker is not None, "it has joined when it was expected"
        hired.expected = None
        size = 0 if frames[0].startswith(self._tag_start) else envelope_size(frames)
        said = frames[size:]
        is_same = learn(said, has_envelope=size > 0, tag_start=self._tag_start) is hired.dialect
        if is_same and said[0].startswith(self._tag_own):
            return hired
        if is_same and hired.dialect is BARE and self._is_former(said[0]):
            return hired
        if is_same and (hired.dialect is BARE or not worker.held):  # it announces its places again
            hired.has_old_places = False
            worker.credit = 0
            hired.free.clear()
            return hired
        self._left(self._plain.pop(hired.address[0]), "another program has its routing id, or it was restarted")
        return None

    def _on_not_connected(self, routing_id: bytes) -> None:
        """Take back the request of an expected worker that has not reconnected, and try it again later."""
        hired = self._plain.get(routing_id)
        if hired is None or hired.expected is None or hired.worker is None or hired.service is None:
            return
        broker, worker, known = self._broker, hired.worker, hired.expected
        del self._plain[routing_id]
        self._forget_tags(hired)
        for request, _ in hired.service.gone(worker.name):
            hired.service.given_back(request, worker, broker.now_ns())
        if broker.now_ns() < self._expected_until_ns:
            self._unreached.append(known)
            self._check_soon()
            return
        self._known.remove(routing_id)
        self._known.is_changed = True
        broker.log.info("worker_gone", worker=worker.name, because="it has not reconnected since the balancer started")

    def _check_soon(self) -> None:
        if not self._is_checking:
            self._is_checking = True
            self._broker.after(IDLE_S, CheckPlainWorkers())

    def check_plain_workers(self) -> None:
        """Note the workers that have been idle since the last check, and expect those again that were not reached."""
        self._is_checking = False
        for hired in self._plain.values():
            if hired.has_answered:
                hired.has_answered = False
                self._check_soon()
            elif hired.expected is None:
                self._keep(hired)
        unreached, self._unreached = self._unreached, []
        for known in unreached:
            if known.address[0] not in self._plain:
                with contextlib.suppress(NoService):  # too many services: the log says `no_worker` if it is needed
                    self._expect(known)

    def _write_known(self) -> None:
        if self._known.is_changed:
            self._known.write(has_workers=bool(self._known.all) or any(each.is_kept for each in self._plain.values()))

    def status_of(self, worker: PoolWorker, service: str) -> WorkerStatus:
        """Return the state of a worker outside."""
        status = status_of([worker], service)
        is_expected = worker.host.expected is not None and status.state == "well"
        return replace(status, state="expected") if is_expected else status

    def _shown(self, address: Address) -> str:
        """Format an address for people."""
        return _shown((*address[0].split(b"/", 1), *address[1:]) if self._has_keys else address)

    # --- out
    def _keep_beating(self) -> None:
        if not self._is_beating:
            self._is_beating = True
            self._broker.after(BEAT_S, Beat())

    def beat(self) -> None:
        """Send heartbeats to Majordomo's workers, and remove idle ones that were silent for too long."""
        self._is_beating = False
        for hired in [each for here in self._hired.values() for each in here.values()]:
            is_idle = hired.worker is None or not hired.worker.held
            if is_idle and hired.missed == BEATS_MISSED_MAX:
                self._left(hired, f"it missed {BEATS_MISSED_MAX} heartbeats")
                del self._hired[hired.address[0]][hired.address]
                continue
            hired.missed = hired.missed + 1 if is_idle else 0
            self._keep_beating()
            if hired.worker is not None:
                self._said.append([*hired.address, *hired.dialect.heartbeat])

    def flush(self) -> None:
        """Send all messages of this turn."""
        if self._known.is_changed:  # first: a worker that gets a request must not be in the file
            self._write_known()
        if self._said:
            said, self._said = self._said, []
            self._broker.zeromq.send(said)


def is_loud(count: int) -> bool:
    """Return whether to log an event that has happened so many times."""
    return count <= LOUD or not count & (count - 1)


def _shown(address: Address) -> str:
    """Format an address for people."""
    texts = [(part, part.decode("ascii", "replace")) for part in address if part]
    return "/".join([text if text.isprintable() and text.isascii() else part.hex() for part, text in texts])
