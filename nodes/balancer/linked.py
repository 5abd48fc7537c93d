"""The workers of a balancer that are actors: when each one joins and leaves, and how it is asked.

A worker joins when its kernel has reported that it is ready, and how many requests each handler takes at a time. Each
such parallel handler gets a queue of its own, so a full one holds up no other. All other messages share one queue.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec import Raw

from zactor.actor import Down
from zactor.backoff import Backoff
from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Failure, NotBegun, Overloaded, Refused, Unhandled
from zactor.kernel.actors.left_threads import ThreadsLeft as ThreadsLeft
from zactor.kernel.connections.rights import FOR_OPERATORS
from zactor.kernel.delivery.deferring import ReadersBehind as ReadersBehind
from zactor.kernel.queries.capacity import Capacity, EndIfStuck, GetCapacity
from zactor.message import BUILT_IN, Message, Opaque, Ref
from zactor.units import format_duration

from .core import Balancer, Places
from .dialects import Frames
from .messages import lost
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from .actor import Broker

QUERY_S = 5.0
"""The time for a worker's kernel to report its capacity."""

PAUSES_S = Backoff(0.002, 0.05)
"""The first and the longest pause between two queries to a worker that is starting."""

_NOTHING = Opaque(name="", body=Raw(b"\xc0"))

GIVEN_UP = re.compile(r"^(failed: |stopped by itself$)|; (\d+ restarts in \S+ s|its policy .*|it ended by itself)$")
"""The reasons of a final `Down` by which supervision has given an actor up. An operator's `stop` has none of them: that
worker is expected back."""


class QueryAgain(Message[None]):
    """A timer message: a worker that was not ready is asked again."""

    worker: str
    epoch: int
    pause_s: float


class StuckTooLong(Message[None]):
    """A timer message: a worker that is still stuck is restarted. `epoch` is that of `LinkedWorker.stuck_epoch`."""

    worker: str
    epoch: int


class LinkedWorker:
    """A worker that is an actor. `asks`: requests that it has not answered yet, by their numbers.

    `capacity`: None until it has joined. `epoch` changes when it goes down or comes up, so that older queries do not
    count. `given_up`: the reason why it does not come back, or "". `threads`: the last notice of its left threads.
    `stuck_epoch`: a new number each time that it gets stuck, and 0 while it is not. `let_go_epoch`: its `epoch` when
    `up` or `restart` drained it, or 0.
    """

    __slots__ = (
        "asks",
        "blocking",
        "capacity",
        "epoch",
        "given_up",
        "incarnation",
        "is_down",
        "is_draining",
        "let_go_epoch",
        "ref",
        "stuck_epoch",
        "threads",
    )

    def __init__(self, ref: Ref[Opaque]) -> None:
        self.ref = ref
        self.asks: dict[int, Any] = {}
        self.capacity: Capacity | None = None
        self.epoch = self.incarnation = self.let_go_epoch = 0
        self.is_down = self.is_draining = False
        self.given_up = ""
        self.threads: ThreadsLeft | None = None
        self.stuck_epoch = 0
        self.blocking: tuple[str, ...] | None = None  # as its last capacity says


class LinkedWorkers:
    """The linked workers of one balancer, by name in `all`, and their queues.

    `routes` has the queues of parallel handlers, by the wire names of their messages. `rest` is for all other messages.
    """

    def __init__(self, broker: Broker, rest: Balancer) -> None:
        self._broker = broker
        self._drains = broker._drains
        self.all: dict[str, LinkedWorker] = {}
        self.rest = rest
        self.routes: dict[str, Balancer] = {}
        self.queues: dict[tuple[str, ...], Balancer] = {(Opaque.wire,): rest}
        self.unhandled: set[str] = set()  # messages that a worker had no handler for
        self._epochs = 0

    # --- workers come and go
    def follow(self, refs: Iterable[Ref[Opaque]]) -> None:
        """Use these workers from now on. One that is no longer among them may finish the requests that it holds."""
        before, self.all = self.all, {}
        for ref in refs:
            linked = self.all[ref.name] = before.pop(ref.name) if ref.name in before else LinkedWorker(ref)
            if not linked.epoch:
                self._broker.watch(ref)
                self._query(linked, self._next_epoch(linked), PAUSES_S.first)
        for name, linked in before.items():
            self._broker.unwatch(linked.ref)
            self._leave(linked)
            self._broker.log.info("worker_removed", worker=name)
        for name, drain in list(self._drains.all.items()):
            if name not in self.all and not drain.is_outside:
                self._drains.end(name, "the link no longer has it")
        self._check_hope()

    def down(self, notice: Down) -> None:
        """Remove a worker that has ended or restarts. The requests that it has begun end with their asks."""
        linked = self.all.get(notice.ref.name)
        if linked is None:
            return
        linked.is_down = True
        linked.is_draining = linked.is_draining and not notice.final
        linked.given_up = notice.reason if notice.final and GIVEN_UP.search(notice.reason) else ""
        self._leave(linked)
        self._check_hope()
        self._broker.log.info("worker_gone", worker=notice.ref.name, because=notice.reason)
        if notice.final:
            self._drains.end(notice.ref.name, "it has stopped")

    def up(self, name: str) -> None:
        """Ask a worker that is back for its capacity: it may run new code."""
        linked = self.all.get(name)
        if linked is not None and linked.is_down:
            linked.is_down, linked.given_up = False, ""
            self._query(linked, self._next_epoch(linked), PAUSES_S.first)
            self._check_hope()
            self._broker.log.info("worker_back", worker=name)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Stop sending requests to a worker, or resume. A drain ends when the worker has stopped or its process has."""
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
        """End the drain of `up` or `restart`. That of an operator goes on, unless the worker was restarted."""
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
            self._broker.log.info("worker_drained" if is_draining else "worker_undrained", worker=name)

    def held_by(self, name: str) -> int:
        """Return how many requests a worker holds, also one that the link no longer has."""
        return sum([queue.held_by(name) for queue in self.queues.values()])

    def _next_epoch(self, linked: LinkedWorker) -> int:
        self._epochs = linked.epoch = self._epochs + 1
        return linked.epoch

    def _leave(self, linked: LinkedWorker) -> None:
        """Send a worker nothing more, and take back what it has not begun: its mailbox outlives a restart."""
        self._next_epoch(linked)
        linked.capacity = None
        linked.threads = None
        for queue in self.queues.values():
            queue.gone(linked.ref.name)
        for ask in linked.asks.values():
            self._broker.take_back(ask)

    def _check_hope(self) -> None:
        weight = self._broker.weight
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
        ask = self._broker.ask(linked.ref, GetCapacity(), QUERY_S)
        self._broker.then(ask, partial(self._reported, linked, epoch, pause_s))

    def _reported(
        self, linked: LinkedWorker, epoch: int, pause_s: float, capacity: Capacity | None, error: Exception | None
    ) -> None:
        if epoch != linked.epoch:
            return
        if capacity is not None:
            self._join(linked, capacity)
        elif isinstance(error, Unhandled):  # its zactor is older, so the worker counts as serial
            self._join(linked, Capacity(incarnation=-epoch))
        else:
            self._broker.after(pause_s, QueryAgain(worker=linked.ref.name, epoch=epoch, pause_s=pause_s))

    def _join(self, linked: LinkedWorker, capacity: Capacity) -> None:
        if linked.incarnation and linked.incarnation != capacity.incarnation:
            linked.is_draining = False
        self._drains.reported(linked.ref.name, capacity.run, capacity.incarnation)
        if linked.ref.name in self._drains.all:
            linked.is_draining = True
        if not capacity.is_stuck:  # else the time runs on: a restart of the actor alone frees no thread
            linked.stuck_epoch = 0
        for handler in capacity.handlers:
            self._route(handler.messages)
        linked.capacity, linked.incarnation = capacity, capacity.incarnation
        linked.blocking = capacity.blocking
        for messages, queue in self.queues.items():
            self._enter(linked, messages, queue)
        if linked.threads is not None:
            self._count_left(linked, linked.threads)

    def _enter(self, linked: LinkedWorker, messages: tuple[str, ...], queue: Balancer) -> None:
        """Add a worker to a queue, with the places that it has for the messages there."""
        assert linked.capacity is not None
        broker, name = self._broker, linked.ref.name
        handler = next((each for each in linked.capacity.handlers if messages[0] in each.messages), None)
        places = None if handler is None else Places(handler.places, handler.batch, handler.waits)
        wants = broker.concurrency
        if wants > 1 or (wants and places):
            places = (places or Places(wants))._replace(total=wants)
        queue.join(name, broker.weight(name), wants, linked, places)
        if linked.is_draining or queue.workers.all[name].is_draining:
            queue.drain(name, is_draining=linked.is_draining)

    def _route(self, messages: tuple[str, ...]) -> None:
        """Give the messages of a parallel handler a queue of their own, with those that wait already."""
        queue = self.queues.get(messages)
        if queue is None:
            queue = self.queues[messages] = self._broker.new_queue(expiry_ns=0)
            for linked in self.all.values():
                if linked.capacity is not None:
                    self._enter(linked, messages, queue)
        for name in messages:
            before = self.routes.get(name, self.rest)
            if before is not queue and name != Opaque.wire:
                self.routes[name] = queue
                for request in reversed(before.take_waiting(partial(_is_for, name))):
                    request.service = queue
                    queue.put_back(request)

    # --- threads that outlive their requests
    def threads_left(self, notice: ThreadsLeft) -> None:
        """Count the left threads of a worker as taken places. Begin to measure the time when they take all."""
        linked = self.all.get(notice.worker)
        if linked is None or linked.is_down:
            return
        broker = self._broker
        linked.threads = notice if notice.requests or notice.stuck else None
        self._count_left(linked, notice)
        if notice.stuck and not linked.stuck_epoch:
            self._epochs += 1
            linked.stuck_epoch = self._epochs
            because = f"threads that outlive their requests keep all its places for {', '.join(notice.stuck)}"
            broker.log.warning("worker_stuck", worker=notice.worker, because=because)
            if broker.stuck_timeout:
                broker.after(broker.stuck_timeout / 1e9, StuckTooLong(worker=notice.worker, epoch=linked.stuck_epoch))
        elif linked.stuck_epoch and not notice.stuck:
            linked.stuck_epoch = 0
            broker.log.info("worker_well", worker=notice.worker, because="a thread has returned")

    def _count_left(self, linked: LinkedWorker, notice: ThreadsLeft) -> None:
        if linked.capacity is None:
            return
        in_flight = {ask.id for ask in linked.asks.values()}  # a cancelled request is held until its thread returns
        left = [self.routes.get(each.message, self.rest) for each in notice.requests if each.id not in in_flight]
        stuck = [self.routes.get(name, self.rest) for name in notice.stuck]
        for queue in self.queues.values():
            queue.set_left(notice.worker, left.count(queue), is_stuck=queue in stuck)

    def stuck_too_long(self, timer: StuckTooLong) -> None:
        """Have the process of a worker restarted, if the worker was stuck all the time."""
        linked = self.all.get(timer.worker)
        if linked is None or linked.stuck_epoch != timer.epoch:
            return
        broker = self._broker
        if linked.capacity is None:  # its next report tells whether it is still stuck
            broker.after(QUERY_S, timer)
            return
        because = f"it was stuck for {format_duration(broker.stuck_timeout)}, the stuck_timeout of {broker.ref.name}"
        broker.log.warning("worker_restarted", worker=timer.worker, because=because)
        broker.then(broker.ask(linked.ref, EndIfStuck(), QUERY_S), lambda _capacity, _error: None)
        broker.after(broker.stuck_timeout / 1e9, timer)  # in case that the query is lost

    # --- requests
    def is_for_operators(self, service: str) -> bool:
        """Return whether a service is a message of zactor's own, which reads or changes what a worker keeps."""
        return service.startswith((BUILT_IN, "$")) or service.partition("#")[0] in FOR_OPERATORS

    def ask(self, request: Request, worker: PoolWorker) -> None:
        """Send a request to a worker."""
        broker, linked, message, later = self._broker, worker.host, request.message, request.asker
        if later.__class__ is not Later:
            message, later = opaque(later.service, message, is_idempotent=request.is_idempotent), None
        try:
            linked.asks[request.number] = broker.forward(later, linked.ref, message, self._done, (request, worker))
        except (ValueError, Failure) as problem:  # the body of a plain client is no msgpack, or is too large
            self._refused(request, worker, problem if isinstance(problem, Failure) else Unhandled(str(problem)))

    def take_back(self, request: Request, worker: PoolWorker) -> None:
        """Ask a worker to give back a request that it has not begun. One that has ended is cancelled in any case."""
        ask = worker.host.asks.get(request.number)
        if ask is not None and request.has_ended:
            self._broker.cancel(ask)
        elif ask is not None:
            self._broker.take_back(ask)

    def _done(self, sent: tuple[Request, PoolWorker], answer: Opaque | None, error: Exception | None) -> None:
        """Take the answer of a worker, or the error of asking it."""
        request, worker = sent
        del worker.host.asks[request.number]
        if worker.host.threads is not None:
            self._count_left(worker.host, worker.host.threads)
        broker, queue = self._broker, request.service
        if answer is not None:
            broker.has_answered(queue, request, worker, answer)
            return
        assert isinstance(error, Failure), error
        if isinstance(error, Refused | Unhandled):
            if isinstance(error, Unhandled) and len(self.unhandled) < broker.queue:
                self.unhandled.add(name_of(request))
            if isinstance(error, Unhandled) and request.is_job:  # it is a dead letter at the worker, and only there
                broker.has_answered(queue, request, worker, _NOTHING)
            else:
                self._refused(request, worker, error)
        elif isinstance(error, AskTimeout):  # the client has given up, too
            if queue.withdraw(request):
                broker.fail_request(request, error)
            queue.given_back(request, worker, broker.now_ns())
        elif isinstance(error, NotBegun) or request.has_ended:
            queue.given_back(request, worker, broker.now_ns())
        else:
            self._failed(request, worker, error)

    def _refused(self, request: Request, worker: PoolWorker, error: Failure) -> None:
        if request.service.answered(request, worker, self._broker.now_ns()):
            self._broker.fail_request(request, error)

    def _failed(self, request: Request, worker: PoolWorker, error: Failure) -> None:
        is_begun = not isinstance(error, Overloaded)
        if isinstance(error, ConnectionLost | ActorStopped):
            is_begun = not (isinstance(error, ConnectionLost) and not error.sent)
            blocking = worker.host.blocking
            error = lost(worker.name, error, is_blocking=None if blocking is None else name_of(request) in blocking)
        if request.is_stream and request.asker.has_parts:  # another worker would repeat the items
            request.is_idempotent, is_begun = False, True
        request.service.failed(request, worker, self._broker.now_ns(), error, is_begun=is_begun)


def opaque(name: str, frames: Frames, *, is_idempotent: bool = False) -> Opaque:
    """Make a message or an answer for actors from its frames: the first is its body, the others its bulk."""
    return Opaque(name=name, body=Raw(frames[0]), blobs=tuple(frames[1:]), is_idempotent=is_idempotent)


def name_of(request: Request) -> str:
    """Return the wire name of a request's message, or the service that a plain client has asked for."""
    name: str = request.message.name if request.asker.__class__ is Later else request.asker.service
    return name


def _is_for(name: str, request: Request) -> bool:
    return name_of(request) == name
