"""Linked workers: the actors behind the balancer's link `workers`. This file lets them join and leave, and asks them.

Any actor can be a worker, so a worker sends neither `READY` nor heartbeats. Its kernel does both jobs. The worker joins
when the kernel answers `GetCapacity`, which also says how many requests each handler takes at a time. The worker leaves
with the `Down` of a watch.

A *parallel* handler has places of its own. With a single queue, a request for a full handler would block the requests
for all other handlers. So each parallel handler gets its own queue, and all other messages share the queue `rest`.

A restart of an actor keeps its mailbox. So a `Down` fails no request here: each request waits for the outcome of its
own ask, in `LinkedWorkers._on_outcome`. After a failure, `Balancer.failed` decides whether another worker gets it.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec import Raw

from zactor.actor import Actor, Down
from zactor.backoff import Backoff
from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Failure, NotBegun, Overloaded, Refused, Unhandled
from zactor.kernel.actors.left_threads import ThreadsLeft as ThreadsLeft
from zactor.kernel.connections.rights import FOR_OPERATORS
from zactor.kernel.delivery.deferring import ReadersBehind as ReadersBehind
from zactor.kernel.queries.capacity import Capacity, EndIfStuck, GetCapacity
from zactor.message import BUILT_IN, UNDECODABLE, Message, Opaque, Ref, decoder
from zactor.supervision import is_given_up
from zactor.units import format_duration
from zactor.values.wire.routing_keys import bare_key
from zactor.values.wire.unordered import ANY, UnorderedPath, sorted_within

from .core import Balancer, Places
from .dialects import Frames
from .drains import Drains
from .messages import WorkerLost, lost
from .policies.consistent_hashing import hash_of
from .services import BrokerServices
from .workers import PoolWorker, Request

QUERY_S = 5.0
"""The time for a worker's kernel to report its capacity."""

PAUSES_S = Backoff(0.002, 0.05)
"""The first and the longest pause between two queries to a worker that is starting."""

NOT_HANDLED = Opaque(name="", body=Raw(b"\xc0"))
"""The answer to a job for which a worker has no handler."""

_decode_fields = decoder(list[Raw])


class QueryAgain(Message[None]):
    """A timer message: a worker that was not ready is asked again."""

    worker: str
    epoch: int
    pause_s: float


class StuckTooLong(Message[None]):
    """A timer message: a worker that is still stuck is restarted. `epoch` is its `LinkedWorker.stuck_epoch`."""

    worker: str
    epoch: int


class LinkedWorker:
    """The balancer's record of a worker that is an actor. The worker also has a `PoolWorker` in each queue."""

    def __init__(self, ref: Ref[Opaque]) -> None:
        self.ref = ref
        self.asks: dict[int, Any] = {}  # the asks in flight, by the numbers of their requests
        self.capacity: Capacity | None = None  # None while the worker has not joined
        self.incarnation = 0  # of the worker's process, from the last capacity
        self.blocking: tuple[str, ...] | None = None  # the messages with a `def` handler, from the last capacity
        self.idempotent: tuple[str, ...] = ()  # the messages that may be repeated, from the last capacity
        self.trip_ns = 0  # the time that the last query took
        self.epoch = 0  # changes when the worker goes down or comes up, so that older queries do not count
        self.is_down = False
        self.given_up = ""  # the reason why supervision does not restart the worker
        self.is_draining = False
        self.let_go_epoch = 0  # the `epoch` at which `up` or `restart` drained the worker, or 0
        self.threads: ThreadsLeft | None = None  # the last notice, while the worker has left threads
        self.stuck_epoch = 0  # a new number each time that the worker gets stuck; 0 while it is not stuck


class LinkedWorkers:
    """The linked workers of a balancer, by name in `all`, and their queues."""

    def __init__(self, actor: Actor, services: BrokerServices, drains: Drains, rest: Balancer) -> None:
        self._actor = actor
        self._services = services
        self._drains = drains
        self.all: dict[str, LinkedWorker] = {}
        self.rest = rest  # the queue for all messages without a parallel handler
        self.routes: dict[str, Balancer] = {}  # the queues of parallel handlers, by the wire name of each message
        self.queues: dict[tuple[str, ...], Balancer] = {(Opaque.wire,): rest}  # each queue once, by all its messages
        self.unhandled: set[str] = set()  # the messages for which a worker had no handler
        self._unordered: dict[str, tuple[UnorderedPath, ...]] = {}  # from the capacities of all workers
        self._epochs = 0  # the last number given out, as an `epoch` or a `stuck_epoch`

    # --- workers come and go
    def follow(self, refs: Iterable[Ref[Opaque]]) -> None:
        """Use these workers from now on. A removed worker may finish the requests that it has begun."""
        before = self.all
        self.all = {}
        for ref in refs:
            linked = before.pop(ref.name, None) or LinkedWorker(ref)
            self.all[ref.name] = linked
            if not linked.epoch:  # only a new record has the epoch 0
                self._actor.watch(ref)
                self._query(linked, self._next_epoch(linked), PAUSES_S.first)
        for name, linked in before.items():
            self._actor.unwatch(linked.ref)
            self._leave(linked)
            self._actor.log.info("worker_removed", worker=name)
        for name, drain in list(self._drains.all.items()):
            if name not in self.all and not drain.is_outside:
                self._drains.end(name, "the link no longer has it")
        self._check_hope()

    def down(self, notice: Down) -> None:
        """Take a worker that has ended or restarts out of all queues. It stays in `all`, so that it can come back.

        Its requests stay open until `_on_outcome` gets each. A final stop also ends the worker's drain.
        """
        linked = self.all.get(notice.ref.name)
        if linked is None:
            return
        linked.is_down = True
        linked.is_draining = linked.is_draining and not notice.final
        linked.given_up = notice.reason if notice.final and is_given_up(notice.reason) else ""
        self._leave(linked)
        self._check_hope()
        self._actor.log.info("worker_gone", worker=notice.ref.name, because=notice.reason)
        if notice.final:
            self._drains.end(notice.ref.name, "it has stopped")

    def up(self, name: str) -> None:
        """Ask a worker that is back for its capacity again, since the worker may run new code."""
        linked = self.all.get(name)
        if linked is not None and linked.is_down:
            linked.is_down = False
            linked.given_up = ""
            self._query(linked, self._next_epoch(linked), PAUSES_S.first)
            self._check_hope()
            self._actor.log.info("worker_back", worker=name)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Drain or undrain a worker in all queues. A drain also ends when the worker or its process stops."""
        linked = self.all[name]
        linked.is_draining = is_draining
        if linked.capacity is not None:
            for queue in self.queues.values():
                queue.drain(name, is_draining=is_draining)

    def let_go(self, name: str) -> None:
        """Drain a worker for `up` or `restart`."""
        linked = self.all.get(name)
        if linked is not None:
            linked.let_go_epoch = linked.let_go_epoch or linked.epoch
            self._set_draining(name, is_draining=True)

    def welcome(self, name: str) -> None:
        """End the drain of `up` or `restart`. An operator's drain goes on, unless the worker was restarted."""
        linked = self.all.get(name)
        if linked is None:
            return
        if linked.let_go_epoch not in (0, linked.epoch):
            self._drains.end(name, "it was restarted")
        linked.let_go_epoch = 0
        self._set_draining(name, is_draining=name in self._drains.all)

    def _set_draining(self, name: str, *, is_draining: bool) -> None:
        if self.all[name].is_draining != is_draining:
            self.drain(name, is_draining=is_draining)
            self._actor.log.info("worker_drained" if is_draining else "worker_undrained", worker=name)

    def held_by(self, name: str) -> int:
        """Return how many requests a worker holds in all queues, even if the link no longer has the worker."""
        return sum([queue.held_by(name) for queue in self.queues.values()])

    def _next_epoch(self, linked: LinkedWorker) -> int:
        self._epochs += 1
        linked.epoch = self._epochs
        return linked.epoch

    def _leave(self, linked: LinkedWorker) -> None:
        """Remove a worker from all queues, and take back the requests that still wait in its mailbox."""
        self._next_epoch(linked)  # the answer to a query in flight must not let the worker join again
        linked.capacity = None
        linked.threads = None
        for queue in self.queues.values():
            queue.gone(linked.ref.name)
        for ask in linked.asks.values():
            self._actor.take_back(ask)

    def _check_hope(self) -> None:
        """Set or clear `hopeless` of all queues. While it is set, waiting requests fail at once.

        It is set if supervision has given up each worker that could get requests.
        """
        weight = self._services.weight
        reasons = [f"{name}: {each.given_up}" for name, each in self.all.items() if each.given_up and weight(name)]
        is_hopeless = reasons and all(each.given_up or not weight(name) for name, each in self.all.items())
        node = next(iter(self.all), "").partition("/")[0]
        for queue in self.queues.values():
            queue.hopeless = f"{reasons[-1]}; fix that, and call: zactor start {node}" if is_hopeless else ""

    # --- their capacity
    def query_again(self, timer: QueryAgain) -> None:
        """Ask a worker for its capacity again, unless it has gone down or was removed meanwhile."""
        linked = self.all.get(timer.worker)
        if linked is not None and linked.epoch == timer.epoch:
            self._query(linked, timer.epoch, PAUSES_S.after(timer.pause_s))

    def _query(self, linked: LinkedWorker, epoch: int, pause_s: float) -> None:
        ask = self._actor.ask(linked.ref, GetCapacity(), QUERY_S)
        self._actor.then(ask, partial(self._on_capacity, linked, epoch, pause_s, self._actor.now_ns()))

    def _on_capacity(
        self,
        linked: LinkedWorker,
        epoch: int,
        pause_s: float,
        asked_ns: int,
        capacity: Capacity | None,
        _error: Exception | None,
    ) -> None:
        if epoch != linked.epoch:
            return
        if capacity is not None:
            linked.trip_ns = self._actor.now_ns() - asked_ns
            self._join(linked, capacity)
        else:
            self._actor.after(pause_s, QueryAgain(worker=linked.ref.name, epoch=epoch, pause_s=pause_s))

    def _join(self, linked: LinkedWorker, capacity: Capacity) -> None:
        """Add a worker that has reported its capacity to all queues. A new process of the worker is not drained."""
        if linked.incarnation and linked.incarnation != capacity.incarnation:
            linked.is_draining = False
        self._drains.reported(linked.ref.name, capacity.run, capacity.incarnation)
        if linked.ref.name in self._drains.all:
            linked.is_draining = True
        if not capacity.is_stuck:  # else `stuck_timeout` runs on: a restart of the actor alone frees no thread
            linked.stuck_epoch = 0
        for handler in capacity.handlers:
            self._route(handler.messages)
        linked.capacity = capacity
        linked.incarnation = capacity.incarnation
        linked.blocking = capacity.blocking
        linked.idempotent = capacity.idempotent
        if self.rest.has_keys and not capacity.unordered.items() <= self._unordered.items():
            self._unordered |= capacity.unordered
            for request in [each for queue in self.queues.values() for each in queue.backlog.all()]:
                request.key = self.key_of(name_of(request), request.message)
        for messages, queue in self.queues.items():
            self._enter(linked, messages, queue)
        if linked.threads is not None:
            self._count_left(linked, linked.threads)

    def _enter(self, linked: LinkedWorker, messages: tuple[str, ...], queue: Balancer) -> None:
        """Add a worker to a queue, with the places that its handler has for the queue's `messages`."""
        assert linked.capacity is not None
        name = linked.ref.name
        handler = next((each for each in linked.capacity.handlers if messages[0] in each.messages), None)
        places = None if handler is None else Places(handler.places, handler.batch, handler.waits)
        wants = self._services.concurrency
        if wants and places is not None:  # the setting overrides the handler's declaration
            places = places._replace(total=wants)
        elif wants > 1:
            places = Places(wants)
        queue.join(name, self._services.weight(name), wants, linked, places).trip_ns = linked.trip_ns
        if linked.is_draining or queue.workers.all[name].is_draining:
            queue.drain(name, is_draining=linked.is_draining)

    def _route(self, messages: tuple[str, ...]) -> None:
        """Give the messages of a parallel handler their own queue, and move the waiting requests into that queue."""
        queue = self.queues.get(messages)
        if queue is None:
            queue = self.queues[messages] = self._services.new_queue(expiry_ns=0)
            queue.share_workers(self.rest)
            for linked in self.all.values():
                if linked.capacity is not None:
                    self._enter(linked, messages, queue)
        for name in messages:
            before = self.routes.get(name, self.rest)
            if before is not queue and name != Opaque.wire:
                self.routes[name] = queue
                # `put_back` adds at the head, so the last request goes first.
                for request in reversed(before.backlog.take_queued(partial(_is_for, name))):
                    request.service = queue  # `_on_outcome` and `Broker._withdraw` find the queue by this field
                    queue.backlog.put_back(request)

    # --- threads that outlive their requests
    def threads_left(self, notice: ThreadsLeft) -> None:
        """Count a worker's threads that outlive their requests as taken places.

        When they take all places, log `worker_stuck`, and set the timer that restarts the worker after `stuck_timeout`.
        """
        linked = self.all.get(notice.worker)
        if linked is None or linked.is_down:
            return
        linked.threads = notice if notice.requests or notice.stuck or notice.is_held else None
        self._count_left(linked, notice)
        if notice.stuck and not linked.stuck_epoch:
            self._epochs += 1
            linked.stuck_epoch = self._epochs
            because = f"threads that outlive their requests keep all its places for {', '.join(notice.stuck)}"
            self._actor.log.warning("worker_stuck", worker=notice.worker, because=because)
            if self._services.stuck_timeout:
                self._actor.after(
                    self._services.stuck_timeout / 1e9, StuckTooLong(worker=notice.worker, epoch=linked.stuck_epoch)
                )
        elif linked.stuck_epoch and not notice.stuck:
            linked.stuck_epoch = 0
            self._actor.log.info("worker_well", worker=notice.worker, because="a thread has returned")

    def _count_left(self, linked: LinkedWorker, notice: ThreadsLeft) -> None:
        """Tell each queue how many of the worker's places are kept by left threads whose asks have ended."""
        if linked.capacity is None:
            return
        in_flight = {ask.id for ask in linked.asks.values()}  # a cancelled request is held until its thread returns
        left = [self.routes.get(each.message, self.rest) for each in notice.requests if each.id not in in_flight]
        stuck = [self.routes.get(name, self.rest) for name in notice.stuck]
        for queue in self.queues.values():
            queue.set_left(notice.worker, left.count(queue), is_stuck=notice.is_held or queue in stuck)

    def stuck_too_long(self, timer: StuckTooLong) -> None:
        """Have the process of a worker restarted, if the worker has been stuck since the timer was set."""
        linked = self.all.get(timer.worker)
        if linked is None or linked.stuck_epoch != timer.epoch:
            return
        if linked.capacity is None:  # its next report tells whether it is still stuck
            self._actor.after(QUERY_S, timer)
            return
        stuck_for = format_duration(self._services.stuck_timeout)
        because = f"it was stuck for {stuck_for}, the stuck_timeout of {self._actor.ref.name}"
        self._actor.log.warning("worker_restarted", worker=timer.worker, because=because)
        self._actor.then(self._actor.ask(linked.ref, EndIfStuck(), QUERY_S), lambda _capacity, _error: None)
        self._actor.after(self._services.stuck_timeout / 1e9, timer)  # in case that the query is lost

    # --- requests
    def is_for_operators(self, service: str) -> bool:
        """Return whether a service names a message for operators, which no external client with a key may send."""
        return service.startswith((BUILT_IN, "$")) or service.partition("#")[0] in FOR_OPERATORS

    def key_of(self, name: str, message: Any) -> int:
        """Return the key for consistent hashing: the hash of the message's first field, or else of its name."""
        is_from_actor = message.__class__ is Opaque
        body = message.body if is_from_actor else message[0]
        try:
            fields = _decode_fields(body)
        except UNDECODABLE:  # the body of an external client may be any bytes
            return hash_of(bytes(body))
        if not fields:
            return hash_of(name.encode())
        has_class = is_from_actor or (self.all and "." in name)
        paths = self._unordered.get(name) if has_class else [(ANY,)]
        key = bare_key(bytes(fields[0])) if is_from_actor else bytes(fields[0])
        return hash_of(sorted_within(key, paths) if paths else key)

    def ask(self, request: Request, worker: PoolWorker) -> None:
        """Forward a request to a linked worker. `_on_outcome` gets the answer or the error."""
        linked = worker.host
        if request.asker.__class__ is Later:
            later = request.asker
            message = request.message
        else:  # an external client
            later = None
            message = opaque(request.asker.service, request.message, is_idempotent=request.is_idempotent)
        is_retry = request.deaths > 0
        try:
            ask = self._actor.forward(
                later, linked.ref, message, self._on_outcome, (request, worker), is_retry=is_retry
            )
        except (ValueError, Failure) as problem:  # the body of a plain client is no msgpack, or is too large
            self._refused(request, worker, problem if isinstance(problem, Failure) else Unhandled(str(problem)))
        else:
            linked.asks[request.number] = ask

    def take_back(self, request: Request, worker: PoolWorker) -> None:
        """Ask a worker to give back a request that it has not begun. Cancel an ended request, even if begun."""
        ask = worker.host.asks.get(request.number)
        if ask is not None and request.has_ended:
            self._actor.cancel(ask)
        elif ask is not None:
            self._actor.take_back(ask)

    def _on_outcome(self, sent: tuple[Request, PoolWorker], answer: Opaque | None, error: Exception | None) -> None:
        """Report the outcome of an ask to the core: an answer, a refusal, a request that came back, or a failure."""
        request, worker = sent
        del worker.host.asks[request.number]
        if worker.host.threads is not None:
            self._count_left(worker.host, worker.host.threads)
        queue = request.service
        if answer is not None:
            self._services.has_answered(queue, request, worker, answer)
            return
        assert isinstance(error, Failure), error
        if isinstance(error, Refused | Unhandled):
            if isinstance(error, Unhandled) and len(self.unhandled) < self._services.queue:
                self.unhandled.add(name_of(request))
            if isinstance(error, Unhandled) and request.is_job:  # the worker has made the job a dead letter already
                self._services.has_answered(queue, request, worker, NOT_HANDLED)
            elif isinstance(error, Unhandled):  # it must not hide that an earlier worker may have done the work
                self._refused(request, worker, request.error or error)
            else:
                self._refused(request, worker, error)
        elif isinstance(error, AskTimeout):  # the client has given up, too
            if queue.withdraw(request):
                self._services.fail_request(request, error)
            queue.given_back(request, worker, self._actor.now_ns())
        elif isinstance(error, NotBegun) or request.has_ended:
            queue.given_back(request, worker, self._actor.now_ns())
        else:
            self._failed(request, worker, error)

    def _refused(self, request: Request, worker: PoolWorker, error: Failure) -> None:
        """End a request with a refusal. A refusal is an answer, so it causes neither a retry nor an ejection."""
        if request.service.refused(request, worker, self._actor.now_ns()):
            self._services.fail_request(request, error)

    def _failed(self, request: Request, worker: PoolWorker, error: Failure) -> None:
        """Report a failed attempt, and whether the worker may have begun the request."""
        is_begun = not isinstance(error, Overloaded)
        is_relayed = isinstance(error, WorkerLost)
        if isinstance(error, ConnectionLost | ActorStopped):
            is_begun = not (isinstance(error, ConnectionLost) and not error.sent)
            blocking = worker.host.blocking
            is_blocking = None if blocking is None else name_of(request) in blocking
            error = lost(worker.name, error, is_blocking=is_blocking)
        if name_of(request) in worker.host.idempotent:
            request.is_idempotent = True
        if request.is_stream and request.asker.has_parts:  # another worker would repeat the items
            request.is_idempotent = False
            is_begun = True
        request.service.failed(request, worker, self._actor.now_ns(), error, is_begun=is_begun, is_relayed=is_relayed)


def opaque(name: str, frames: Frames, *, is_idempotent: bool = False) -> Opaque:
    """Convert an external program's frames into a message for actors: the first frame is the body, the rest is bulk."""
    return Opaque(name=name, body=Raw(frames[0]), blobs=tuple(frames[1:]), is_idempotent=is_idempotent)


def name_of(request: Request) -> str:
    """Return the wire name of a request's message, or the service that an external client has asked for."""
    name: str = request.message.name if request.asker.__class__ is Later else request.asker.service
    return name


def _is_for(name: str, request: Request) -> bool:
    return name_of(request) == name
