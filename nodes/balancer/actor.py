"""The actor of a load balancer: it forwards each request to one of its workers. Clients and workers need not know of
it.

Messages pass undecoded. Clients link to the balancer as they would to a worker, and any actor can be a worker. Programs
that speak plain ZeroMQ come by the `gate`. `core` decides which worker gets a request; this file sends it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

from msgspec import Raw

from zactor.actor import Actor, Down, NodeConfig, Up, on
from zactor.context import Later
from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Failure, NotBegun, Overloaded, Refused, Unhandled
from zactor.message import UNDECODABLE, Envelope, Message, Opaque, Ref, Refs, decoder
from zactor.units import ByteSize, Duration, LocalAddress

from .core import SECOND_NS, TICK_NS, Balancer, BalancerSettings
from .gateway import BalancerGateway, Beat
from .messages import BalancerReport, Drain, NoService, Status, WorkerStatus, lost
from .policies import PolicyName, policy
from .policies.consistent_hashing import hash_of
from .policies.policy import PUSHED
from .workers import Request, Worker, latency_text, state_text

FOREVER_S = 86_400.0
"""How long a worker may be busy with a request that nobody waits for."""

LINKED = ""
"""The service of linked workers. They get each message that has no service of its own."""

SERVICES_MAX = 1_000
"""Programs outside name services as they like, so their number needs a bound."""

_fields = decoder(list[Raw])


class Tick(Message[None]):
    """A timer message: time has passed, so the balancer decides again."""


class Linked:
    """A worker that is an actor. `asks`: requests that it has not answered yet, by their numbers."""

    __slots__ = ("asks", "ref")

    def __init__(self, ref: Ref[Opaque]) -> None:
        self.ref = ref
        self.asks: dict[int, Awaitable[Opaque]] = {}


class Broker(Actor):
    """Forwards each message that it has no handler for to one of `workers`, which `policy` picks.

    `weights`: how much a node can do beside others, by its name. `priorities`: which messages go first, by their names
    (`kv.Get`); others have 0. `idempotent`: services whose requests may be done twice though no message class says so.
    `queue`, `queue_bytes`: how many requests may wait, and their bytes. When requests have waited for `patience`
    without a break, those that waited for longer than `target` are dropped. `listen`: the address for programs that
    speak Majordomo or plain ZeroMQ; `plain`: the service that the latter mean; `expiry`: how long a request of theirs
    waits for a worker that offers its service.
    """

    workers: Refs[Opaque]
    policy: PolicyName = "late_binding"
    weights: dict[str, float] = {}  # noqa: RUF012 - each actor gets its own
    priorities: dict[str, int] = {}  # noqa: RUF012
    idempotent: tuple[str, ...] = ()
    queue: int = 10_000
    queue_bytes: ByteSize = 256 << 20
    target: Duration = SECOND_NS // 2
    patience: Duration = SECOND_NS
    listen: LocalAddress = ""
    plain: str = "plain"
    expiry: Duration = 60 * SECOND_NS

    @classmethod
    def misplaced(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find a balancer that has neither workers nor an address where they could come."""
        if not placed.links.get("workers") and "listen" not in placed.settings:
            yield "workers", "there is nobody to do anything: expected workers, or `listen` for those outside"

    async def on_start(self) -> None:
        """Begin with all linked workers as available. Raises `Refused` if it cannot listen."""
        self.services: dict[str, Balancer] = {}
        self.asked = self.answered = self.refused = self.given_up = 0
        self._refs = {ref.name: ref for ref in self.workers}
        self._drained: list[tuple[str, Later[None]]] = []
        self._unhandled: set[str] = set()
        self._is_ticking = False
        self._is_hearing = True
        self._gate = BalancerGateway(self)
        if self.workers:
            self.service(LINKED)
        for ref in self.workers:
            self._join(ref)
            self.watch(ref)
        if self.listen:
            address = await self.zeromq.listen(self.listen)
            self.log.info("listening", address=address)
            self._is_hearing = False

    def status(self) -> str:
        """Show how many requests there are, then each worker."""
        workers = self._report()
        waiting = sum(service.queue.count for service in self.services.values())
        held, well = sum(each.held for each in workers), sum(each.state == "well" for each in workers)
        lines = [f"{waiting} wait, {held} at workers, {well} of {len(workers)} are ok"]
        return "\n".join(lines + [shown(each) for each in workers])

    # --- services and their workers
    def service(self, name: str) -> Balancer:
        """Return the queue of a service; create it if there is none. Raises `NoService` if there are too many."""
        found = self.services.get(name)
        if found is None:
            if len(self.services) >= SERVICES_MAX:
                raise NoService(f"nobody here does {name!r}, and there are {SERVICES_MAX} services already")
            expiry_ns = 0 if name == LINKED else self.expiry
            settings = BalancerSettings(self.queue, self.queue_bytes, self.target, self.patience, expiry_ns)
            found = self.services[name] = Balancer(policy(self.policy)(), settings, self.rng, self.now_ns())
        return found

    def weight(self, name: str) -> float:
        """The weight of a worker, by its name or by its node's."""
        return self.weights.get(name, self.weights.get(name.partition("/")[0], 1.0))

    def _join(self, ref: Ref[Opaque]) -> None:
        self.services[LINKED].join(ref.name, self.weight(ref.name), host=Linked(ref))

    @on
    def down(self, message: Down) -> None:
        """Remove a worker that has ended. Its requests end with the errors of their asks."""
        self.services[LINKED].gone(message.ref.name)
        self.log.info("worker_gone", worker=message.ref.name, because=message.reason)

    @on
    def up(self, message: Up) -> None:
        """Add a worker again that is back."""
        if message.ref.name not in self.services[LINKED].workers.all:
            self._join(self._refs[message.ref.name])
            self.log.info("worker_back", worker=message.ref.name)

    def offers(self, service: str) -> bool:
        """Return whether a worker offers that service, as far as the balancer knows."""
        known = self.services.get(service)
        if known is not None:
            return bool(known.workers.all)
        return _is_message(service) and LINKED in self.services and service not in self._unhandled

    # --- requests
    @on
    def request(self, message: Opaque, envelope: Envelope) -> Later[Opaque]:
        """Forward an actor's request to a worker. A worker may refuse; other errors say why there is no answer."""
        later: Later[Opaque] = self.later()
        now_ns = self.now_ns()
        request = Request(
            number=envelope.id,
            arrived_ns=now_ns,
            deadline_ns=0 if envelope.left_ns is None else now_ns + envelope.left_ns,
            size=len(memoryview(message.body)) + sum(map(len, message.blobs)),
            is_idempotent=message.is_idempotent,
            asker=later,
            message=message,
        )
        self.admit(message.name, request)
        return later

    def admit(self, name: str, request: Request) -> None:
        """Queue a request for the service of that name, or tell its client why not."""
        self.asked += 1
        service = self.services.get(name)
        if service is None and (_is_message(name) or request.asker.__class__ is Later):
            service = self.services.get(LINKED)
        if self.priorities:
            request.priority = self.priorities.get(name, 0)
        if name in self.idempotent:
            request.is_idempotent = True
        try:
            if service is None:  # the request waits for a worker that offers it
                service = self.service(name)
            if service.has_keys:
                request.key = _key(name, request.message)
            service.admit(request, request.arrived_ns)
        except Failure as error:
            self._fail(request, error)

    def on_given_up(self, message_id: int) -> None:
        """Drop the request of an actor that no longer waits."""
        self.give_up(lambda request: request.number == message_id)

    def give_up(self, is_meant: Callable[[Request], bool]) -> None:
        """Drop requests whose clients no longer wait."""
        self.given_up += sum([service.cancel(is_meant) for service in self.services.values()])

    def _reply(self, request: Request, answer: Any) -> None:
        self.answered += 1
        if request.asker.__class__ is Later:
            request.asker.reply(answer if answer.__class__ is Opaque else opaque("", answer))
        else:
            self._gate.reply(request.asker, answer)

    def _fail(self, request: Request, error: Failure) -> None:
        self.refused += 1
        if request.asker.__class__ is Later:
            request.asker.fail(error)
        else:
            self._gate.fail(request.asker, error)

    # --- at workers that are actors
    def _ask(self, service: Balancer, request: Request, worker: Worker) -> None:
        message, asker = request.message, request.asker
        if message.__class__ is not Opaque:
            message = opaque(asker.service, message, is_idempotent=request.is_idempotent)
        later = asker if asker.__class__ is Later else None
        ask = worker.host.asks[request.number] = self.ask(worker.host.ref, message, FOREVER_S, later=later)
        self.then(ask, partial(self._done, service, request, worker))

    def _done(
        self, service: Balancer, request: Request, worker: Worker, answer: Opaque | None, error: Exception | None
    ) -> None:
        """Take the answer of a worker, or the error of asking it."""
        del worker.host.asks[request.number]
        if answer is not None:
            if answer.load is not None:
                worker.report(answer.load)
            self.has_answered(service, request, worker, answer)
        elif isinstance(error, Refused | Unhandled):
            if isinstance(error, Unhandled) and len(self._unhandled) < self.queue:
                self._unhandled.add(request.message.name if request.asker.__class__ is Later else request.asker.service)
            if service.answered(request, worker, self.now_ns()):
                self._fail(request, error)
        elif isinstance(error, AskTimeout):  # the client has given up, too
            if not request.has_ended:
                request.has_ended = True
                self._fail(request, error)
            service.given_back(request, worker, self.now_ns())
        elif isinstance(error, NotBegun):
            service.given_back(request, worker, self.now_ns())
        else:
            assert isinstance(error, Failure), error
            self._failed(service, request, worker, error)

    def _failed(self, service: Balancer, request: Request, worker: Worker, error: Failure) -> None:
        is_begun = not isinstance(error, Overloaded)
        if isinstance(error, ConnectionLost | ActorStopped):
            is_begun = not (isinstance(error, ConnectionLost) and not error.sent)
            error = lost(worker.name, error)
        service.failed(request, worker, self.now_ns(), error, is_begun=is_begun)

    def has_answered(self, service: Balancer, request: Request, worker: Worker, answer: Any) -> None:
        """Pass on a worker's answer, if it is the first one and somebody still waits."""
        if service.answered(request, worker, self.now_ns()):
            self._reply(request, answer)

    # --- what the cores decide
    def _act(self) -> None:
        now_ns = self.now_ns()
        says_why = self.log.has_debug
        for service in self.services.values():
            ready = service.ready(now_ns)
            for request in ready.sent:
                worker = request.worker
                assert worker is not None, "it was sent"
                if says_why:
                    self.log.debug("worker_chosen", worker=worker.name, because=service.why(worker, now_ns))
                if worker.host.__class__ is Linked:
                    self._ask(service, request, worker)
                else:
                    self._gate.ask(service, request, worker)
            for request, error in ready.ended:
                self._fail(request, error)
            for note in ready.noted:
                self.log.info(note.event, worker=note.worker, because=note.because)
            for request, worker in ready.wanted_back:
                if worker.host.__class__ is Linked and request.number in worker.host.asks:
                    self.take_back(worker.host.asks[request.number])
        for name in [name for name, service in self.services.items() if name != LINKED and service.is_deserted]:
            del self.services[name]

    def on_turn_end(self) -> None:
        """Carry out the decisions of the cores after this turn, send the messages of the gate, and receive more."""
        self._act()
        self._gate.flush()
        if not self._is_hearing:
            self._is_hearing = True
            self.then(self.zeromq.hear(), self._heard)
        if self._drained:
            self._look_who_is_drained()
        if not self._is_ticking and any(service.is_busy for service in self.services.values()):
            self._is_ticking = True
            self.after(TICK_NS / 1e9, Tick())

    @on
    def tick(self, message: Tick) -> None:  # noqa: ARG002 - it has no fields
        """Do nothing: `on_turn_end` follows, and looks at the time."""
        self._is_ticking = False

    # --- programs outside
    def _heard(self, messages: Any, error: Exception | None) -> None:
        if error is not None:
            raise error
        self._is_hearing = False  # `on_turn_end` receives again, when the answers to these have been sent
        self._gate.heard(messages)

    @on
    def beat(self, message: Beat) -> None:  # noqa: ARG002
        """Send heartbeats to Majordomo's workers."""
        self._gate.beat()

    # --- operators
    @on
    def report(self, message: Status) -> BalancerReport:  # noqa: ARG002
        """Show the state of the balancer and of each worker."""
        waiting = sum(service.queue.count for service in self.services.values())
        return BalancerReport(
            self.policy, waiting, self.answered, self.refused, self._gate.strangers, tuple(self._report())
        )

    def _report(self) -> list[WorkerStatus]:
        linked = self.services.get(LINKED)
        found = [] if linked is None else [_status(name, linked.workers.all.get(name)) for name in self._refs]
        for name, service in self.services.items():
            if service is not linked:
                found += [_status(worker.name, worker, name) for worker in service.workers.all.values()]
        return found

    @on
    def drain(self, message: Drain) -> Later[None]:
        """Send a worker nothing more, and answer when it holds nothing. Raises `Refused` for an unknown worker."""
        service = self._service_of(message.worker)
        if service is None:
            known = ", ".join([name for each in self.services.values() for name in each.workers.all]) or "nobody"
            raise Refused(f"{message.worker} is no worker that is there; there are: {known}")
        service.drain(message.worker, is_draining=message.is_draining)
        self.log.info("worker_drained" if message.is_draining else "worker_undrained", worker=message.worker)
        later: Later[None] = self.later()
        self._drained.append((message.worker if message.is_draining else "", later))
        return later

    def _service_of(self, worker: str) -> Balancer | None:
        return next((service for service in self.services.values() if worker in service.workers.all), None)

    def _look_who_is_drained(self) -> None:
        drained, self._drained = self._drained, []
        for name, later in drained:
            service = self._service_of(name)
            if service is None or not service.workers.all[name].held:
                later.reply(None)
            else:
                self._drained.append((name, later))


def opaque(name: str, frames: Any, *, is_idempotent: bool = False) -> Opaque:
    """Make a message or an answer for actors from its frames: the first is its body, the others its bulk."""
    return Opaque(name=name, body=Raw(frames[0]), blobs=tuple(frames[1:]), is_idempotent=is_idempotent)


def _is_message(service: str) -> bool:
    """Return whether linked workers may serve that: a service with a dot is the name of a message."""
    return "." in service


def _key(name: str, message: Any) -> int:
    """The key of a request for consistent hashing: its first field, or the message's name if it has none."""
    body = message.body if message.__class__ is Opaque else message[0]
    try:
        fields = _fields(body)
    except UNDECODABLE:
        fields = [Raw(bytes(body))]
    return hash_of(bytes(fields[0]) if fields else name.encode())


def _status(name: str, worker: Worker | None, service: str = "") -> WorkerStatus:
    if worker is None:
        return WorkerStatus(name, "gone")
    state = "well"
    if worker.is_draining:
        state = "draining"
    elif worker.ejected_until_ns:
        state = "ejected"
    elif worker.is_stalled:
        state = "stalled"
    return WorkerStatus(
        name,
        state,
        service,
        len(worker.held),
        0 if worker.credit == PUSHED else worker.credit,
        worker.answered,
        worker.errors,
        worker.rate,
        int(worker.execution_ns),
        tuple(worker.latencies),
    )


def shown(worker: WorkerStatus) -> str:
    """Describe a worker in one line."""
    slow = latency_text(worker.latencies, 0.99)
    rest = f"{worker.held} held, {worker.rate:.0f}/s, 99 % under {slow}, {worker.errors} errors"
    return f"{worker.name} {state_text(worker.state)}: {rest}"
