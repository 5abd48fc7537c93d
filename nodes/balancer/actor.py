"""The actor of a load balancer: it forwards each request to one of its workers. Clients and workers need not know of
it.

Messages pass undecoded. Clients link to the balancer as they would to a worker, and any actor can be a worker: see
`linked`. Clients and workers that speak plain ZeroMQ come by the `gateway`. `core` decides which worker gets a request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Annotated, Any

from msgspec import Meta, Raw

from zactor.actor import Actor, Down, LinkChanged, NodeConfig, Up, link, on
from zactor.context import Later
from zactor.errors import Failure, Overloaded, Refused
from zactor.message import UNDECODABLE, Envelope, Message, Opaque, Refs, decoder
from zactor.replication.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.supervision import Supervision
from zactor.units import ByteSize, Duration, LocalAddress

from .core import LARGE_BYTES, SECOND_NS, TICK_NS, Balancer, BalancerSettings
from .gateway import BalancerGateway, Beat
from .linked import LinkedWorker, LinkedWorkers, QueryAgain, ReadersBehind, StuckTooLong, ThreadsLeft
from .linked import opaque as opaque
from .messages import BalancerReport, Drain, NoService, Status, WorkerStatus
from .policies import PolicyName, policy
from .policies.consistent_hashing import hash_of
from .status import shown as shown
from .status import status_of
from .workers import PoolWorker, Request

LINKED = ""
"""The service of linked workers. They get each message that has no service of its own."""

SERVICES_MAX = 1_000
"""Clients outside name services as they like, so their number needs a bound."""

RUN_MAX = 128
"""The most requests that are admitted by one call of the handler: those of one frame."""

_fields = decoder(list[Raw])


class Tick(Message[None]):
    """A timer message: time has passed, so the balancer decides again."""


class Broker(Actor):
    """Forwards each message that it has no handler for to one of `workers`, which `policy` picks.

    `concurrency`: how many requests of one handler a linked worker holds; 0: as the handler declares. `weights`: how
    much a node can do beside others, by its name. `priorities`: which messages go first, by their names (`kv.Get`);
    others have 0. `idempotent`: services whose requests may be done twice though no message class says so. `queue`,
    `queue_bytes`: how many requests may wait, and their bytes. When requests have waited for `patience` without a
    break, those that waited for longer than `target` are dropped. `listen`: the address for clients and workers that
    speak Majordomo or plain ZeroMQ; `plain`: the service that the latter mean; `expiry`: how long a request of theirs
    waits for a worker that offers its service. `stuck_timeout`: how long threads that outlive their requests may keep
    all places of a worker before its process is restarted; 0: for ever.
    """

    workers: Refs[Opaque] = link(follow=True)
    policy: PolicyName = "late_binding"
    concurrency: Annotated[int, Meta(ge=0)] = 0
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
    stuck_timeout: Duration = 60 * SECOND_NS

    turn_messages = 2 * RUN_MAX
    supervision = Supervision(directives=((Exception, "restart"),))  # batch handlers would resume, with half a change
    only_drains = True  # so a pod that stops asks by `LetGo` first

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Find a balancer that has neither workers nor an address where they could come."""
        if not placed.links.get("workers") and "listen" not in placed.settings:
            yield "workers", "there is nobody to do anything: expected workers, or `listen` for those outside"

    async def on_start(self) -> None:
        """Ask the linked workers for their capacity. Raises `Refused` if the balancer cannot listen."""
        self.services: dict[str, Balancer] = {}
        self.all_queues: list[Balancer] = []  # those of all services, and of parallel handlers
        self.open_requests: dict[int, Request] = {}  # all that have not ended
        self.asked = self.answered = self.refused = self.given_up = 0
        self.jobs_accepted = 0
        self.jobs_done = 0  # those that a worker has answered or refused
        self._drained: list[tuple[str, Later[None]]] = []
        self._is_ticking = False
        self._is_receiving = True
        self._senders_behind: frozenset[str] = frozenset()
        self._heavy_messages: tuple[str, ...] = ()  # those whose answers pile up
        self._gate = BalancerGateway(self)
        self.linked_workers = LinkedWorkers(self, self.new_queue(expiry_ns=0))
        self._follow()
        if self.listen:
            address = await self.zeromq.listen(self.listen)
            self.log.info("listening", address=address)
            self._is_receiving = False

    def status(self) -> str:
        """Show how many requests there are, then each worker."""
        workers = self._report()
        held, well = sum(each.held for each in workers), sum(each.state == "well" for each in workers)
        lines = [f"{self._waiting()} wait, {held} at workers, {well} of {len(workers)} are ok"]
        return "\n".join(lines + [shown(each) for each in workers])

    # --- services and their workers
    def service(self, name: str) -> Balancer:
        """Return the queue of a service; create it if there is none. Raises `NoService` if there are too many."""
        found = self.services.get(name)
        if found is None:
            if len(self.services) >= SERVICES_MAX:
                raise NoService(f"nobody here does {name!r}, and there are {SERVICES_MAX} services already")
            found = self.services[name] = self.new_queue(self.expiry)
        return found

    def new_queue(self, expiry_ns: int) -> Balancer:
        """Create a queue with this balancer's settings. `expiry_ns`: how long requests wait without any worker."""
        settings = BalancerSettings(self.queue, self.queue_bytes, self.target, self.patience, expiry_ns)
        self.all_queues.append(Balancer(policy(self.policy)(), settings, self.rng, self.now_ns()))
        return self.all_queues[-1]

    def weight(self, name: str) -> float:
        """Return the weight of a worker, by its name or by its node's."""
        return self.weights.get(name, self.weights.get(name.partition("/")[0], 1.0))

    def offers(self, service: str) -> bool:
        """Return whether a worker offers that service, as far as the balancer knows."""
        known = self.services.get(service)
        if known is not None:
            return bool(known.workers.all)
        return _is_message(service) and LINKED in self.services and service not in self.linked_workers.unhandled

    def _follow(self) -> None:
        if self.workers:
            self.services[LINKED] = self.linked_workers.rest
        self.linked_workers.follow(self.workers)

    @on
    def link_changed(self, message: LinkChanged) -> None:  # noqa: ARG002 - the attribute is new already
        """Use the workers that the link has now."""
        self._follow()

    @on
    def down(self, message: Down) -> None:
        """Remove a worker that has ended."""
        self.linked_workers.down(message)

    @on
    def up(self, message: Up) -> None:
        """Add a worker again that is back."""
        self.linked_workers.up(message.ref.name)

    @on
    def query_again(self, message: QueryAgain) -> None:
        """Check again whether a worker is ready."""
        self.linked_workers.query_again(message)

    @on
    def threads_left(self, message: ThreadsLeft) -> None:
        """Count the threads of a worker that outlive their requests."""
        self.linked_workers.threads_left(message)

    @on
    def stuck_too_long(self, message: StuckTooLong) -> None:
        """Restart the process of a worker that is still stuck."""
        self.linked_workers.stuck_too_long(message)

    @on
    def readers_behind(self, message: ReadersBehind) -> None:
        """Keep back the requests of the callers whose answers pile up here, until they have read them."""
        self._senders_behind = frozenset(message.senders)
        self._heavy_messages = message.messages
        if message.senders:
            self.log.info("requests_deferred", senders=len(self._senders_behind), first=message.senders[0])
        self.defer_requests()

    def defer_requests(self) -> None:
        """Sort the requests again, after a reader has fallen behind or has caught up."""
        is_anybody_behind = self._senders_behind or self._gate.has_readers_behind
        for service in self.all_queues:
            service.defer(self._waits_for_reader if is_anybody_behind else None)

    def _waits_for_reader(self, request: Request) -> bool:
        if request.asker.__class__ is not Later:
            return self._gate.is_behind(request.asker)
        is_heavy = request.message.name in self._heavy_messages
        return is_heavy and not request.is_job and request.asker.sender in self._senders_behind

    # --- requests
    @on(batch=RUN_MAX)
    def request_run(self, messages: list[Opaque], laters: list[Later[Opaque]]) -> None:
        """Forward requests of actors to workers. A worker may refuse; other errors say why there is no answer."""
        now_ns, admit = self.now_ns(), self.admit
        for message, later in zip(messages, laters, strict=True):
            size = len(message.body) + sum(map(len, message.blobs)) if message.blobs else len(message.body)
            request = Request(later.id, now_ns, later.deadline_ns, size)
            request.asker, request.message = later, message
            request.is_idempotent, request.is_stream = message.is_idempotent, message.is_stream
            if not request.deadline_ns or later.is_patient:
                request.is_patient = True
                if later.is_job:
                    self._admit_job(message.name, request, later)
                    continue
                request.is_task = True
            admit(message.name, request)

    def _admit_job(self, name: str, request: Request, later: Later[Opaque]) -> None:
        """Accept a request that nobody waits for, if there is room. It then waits for a worker as long as it takes."""
        request.deadline_ns = 0
        self.admit(name, request)
        if request.number not in self.open_requests:
            return
        try:
            if request.service.hopeless:
                raise Overloaded(f"no worker can come back: {request.service.hopeless}")
            is_ours = later.accept()
        except Overloaded as error:
            request.service.withdraw(request)
            self.fail_request(request, error)
        else:
            if is_ours:
                request.is_job = True
                self.jobs_accepted += 1

    def request(self, message: Opaque, envelope: Envelope) -> Later[Opaque]:  # noqa: ARG002 - the `Later` has it
        """Forward the current message. A subclass with its own handler for `Opaque` calls this."""
        later: Later[Opaque] = self.later()
        self.request_run([message], [later])
        return later

    def admit(self, name: str, request: Request) -> None:
        """Queue a request for the service of that name, or tell its client why not."""
        self.asked += 1
        self.open_requests[request.number] = request
        service = None if request.is_stream else self.services.get(name)
        if service is None and (request.asker.__class__ is Later or _is_message(name)):
            service = self.linked_workers.routes.get(name) or self.services.get(LINKED)
        if self.priorities:
            request.priority = self.priorities.get(name, 0)
        if name in self.idempotent:
            request.is_idempotent = True
        try:
            if service is None and request.is_stream:
                raise NoService(f"{name} is a stream, and only linked workers can answer streams")
            if service is None:  # the request waits for a worker that offers it
                service = self.service(name)
            if service.has_keys:
                request.key = _key(name, request.message)
            request.service = service
            if request.asker.__class__ is not Later and self._gate.is_behind(request.asker):
                service.admit_deferred(request)  # for other askers the kernel keeps new requests back
            else:
                service.admit(request, request.arrived_ns)
        except Failure as error:
            self.fail_request(request, error)

    def on_given_up(self, message_id: int) -> None:
        """Drop the request of a client that no longer waits, and cancel it at its worker."""
        if type(self).give_up is not Broker.give_up:  # a subclass counts on the call
            self.give_up(lambda request: request.number == message_id)
        elif (request := self.open_requests.get(message_id)) is not None:
            self._withdraw(request)

    def give_up(self, is_meant: Callable[[Request], bool]) -> None:
        """Search for requests whose clients no longer wait, and drop them."""
        for request in list(filter(is_meant, self.open_requests.values())):
            self._withdraw(request)

    def _withdraw(self, request: Request) -> None:
        if request.service.withdraw(request):
            del self.open_requests[request.number]
            self.given_up += 1

    def has_answered(self, service: Balancer, request: Request, worker: PoolWorker, answer: Any) -> None:
        """Pass on a worker's answer, if it is the first one and somebody still waits.

        The answer is an `Opaque`, or the frames of a worker outside.
        """
        is_opaque = answer.__class__ is Opaque
        now_ns = self.now_ns()
        if not service.answered(request, worker, now_ns, answer.load if is_opaque else None):
            return
        self.answered += 1
        del self.open_requests[request.number]
        if request.is_job:
            self.jobs_done += 1
        if is_opaque and (answer.blobs or len(answer.body) >= LARGE_BYTES):
            service.excuse(len(answer.body) + sum(map(len, answer.blobs)), now_ns)
        elif not is_opaque and (size := sum(map(len, answer))) >= LARGE_BYTES:
            service.excuse(size, now_ns)
        if request.asker.__class__ is Later:
            request.asker.reply(answer if is_opaque else opaque("", answer))
        else:
            self._gate.ended(request)
            self._gate.reply(request.asker, answer)

    def fail_request(self, request: Request, error: Failure) -> None:
        """End a request with an error."""
        self.refused += 1
        if request.is_job and isinstance(error, Refused):
            self.jobs_done += 1
        del self.open_requests[request.number]
        if request.asker.__class__ is Later:
            request.asker.fail(error)
        else:
            self._gate.ended(request)
            self._gate.fail(request.asker, error)

    # --- what the cores decide
    def _act(self, service: Balancer, now_ns: int) -> None:
        ready = service.ready(now_ns)
        says_why = ready.sent and self.log.has_debug
        for request in ready.sent:
            worker = request.worker
            assert worker is not None, "it was sent"
            if says_why:
                self.log.debug("worker_chosen", worker=worker.name, because=service.why(worker, now_ns))
            if worker.host.__class__ is LinkedWorker:
                self.linked_workers.ask(request, worker)
            else:
                self._gate.ask(service, request, worker)
        for request, error in ready.ended:
            self.fail_request(request, error)
        for note in ready.noted:
            self.log.info(note.event, worker=note.worker, because=note.because)
        for request, worker in ready.wanted_back:
            if worker.host.__class__ is LinkedWorker:
                self.linked_workers.take_back(request, worker)

    def on_turn_end(self) -> None:
        """Carry out the decisions of the cores, send the messages of the gateway, and receive more."""
        now_ns = self.now_ns()
        for service in self.all_queues:
            self._act(service, now_ns)
        for name in [name for name, service in self.services.items() if name != LINKED and service.is_deserted]:
            self.all_queues.remove(self.services.pop(name))
        self._gate.flush()
        if not self._is_receiving:
            self._is_receiving = True
            self.then(self.zeromq.recv(), self._received)
        if self._drained:
            self._answer_drains()
        if not self._is_ticking and any(service.is_busy for service in self.all_queues):
            self._is_ticking = True
            self.after(TICK_NS / 1e9, Tick())

    @on
    def tick(self, message: Tick) -> None:  # noqa: ARG002 - it has no fields
        """Do nothing: `on_turn_end` follows, and checks the time."""
        self._is_ticking = False

    # --- clients and workers outside
    def _received(self, messages: Any, error: Exception | None) -> None:
        if error is not None:
            raise error
        self._is_receiving = False  # `on_turn_end` receives again, when the answers to these have been sent
        self._gate.heard(messages)

    @on
    def beat(self, message: Beat) -> None:  # noqa: ARG002
        """Send heartbeats to Majordomo's workers."""
        self._gate.beat()

    # --- changes of replicas
    @on
    def may_go(self, message: MayGo) -> ResizeVerdict:  # noqa: ARG002
        """Agree that workers go: a balancer keeps nothing at them."""
        return ResizeVerdict("yes")

    @on
    def let_go(self, message: LetGo) -> ResizeVerdict:
        """Drain workers. They can be stopped when they hold no request and no stream."""
        self._set_draining(message.going, is_draining=True)
        busy = [f"{name} holds {count}" for name in message.going if (count := self.linked_workers.held_by(name))]
        if busy:
            return ResizeVerdict("wait", f"requests and streams have to end first: {', '.join(busy)}")
        return ResizeVerdict("yes")

    @on
    def welcome(self, message: Welcome) -> ResizeVerdict:
        """End the drain of workers that stay after all. New workers come with the link."""
        self._set_draining(message.coming, is_draining=False)
        return ResizeVerdict("yes")

    def _set_draining(self, names: tuple[str, ...], *, is_draining: bool) -> None:
        for name in names:
            if name in self.linked_workers.all and self.linked_workers.all[name].is_draining != is_draining:
                self.linked_workers.drain(name, is_draining=is_draining)
                self.log.info("worker_drained" if is_draining else "worker_undrained", worker=name)

    # --- operators
    @on
    def report(self, message: Status) -> BalancerReport:  # noqa: ARG002
        """Show the state of the balancer and of each worker."""
        workers = tuple(self._report())
        return BalancerReport(self.policy, self._waiting(), self.answered, self.refused, self._gate.strangers, workers)

    def _waiting(self) -> int:
        return sum(service.waiting + service.deferred for service in self.all_queues)

    def _report(self) -> list[WorkerStatus]:
        found = [
            WorkerStatus(name, "gone" if linked.is_down else "starting")
            if linked.capacity is None
            else status_of([queue.workers.all[name] for queue in self.linked_workers.queues.values()])
            for name, linked in self.linked_workers.all.items()
        ]
        for name, service in self.services.items():
            if name != LINKED:
                found += [status_of([worker], name) for worker in service.workers.all.values()]
        return found

    @on
    def drain(self, message: Drain) -> Later[None]:
        """Send a worker nothing more, and answer when it holds nothing. Raises `Refused` for an unknown worker."""
        name, is_draining = message.worker, message.is_draining
        there = [each.name for each in self._report() if each.state != "gone"]
        if name not in there:
            raise Refused(f"{name} is no worker that is there; there are: {', '.join(there) or 'nobody'}")
        if name in self.linked_workers.all:
            self.linked_workers.drain(name, is_draining=is_draining)
        else:
            next(each for each in self.all_queues if name in each.workers.all).drain(name, is_draining=is_draining)
        self.log.info("worker_drained" if is_draining else "worker_undrained", worker=name)
        later: Later[None] = self.later()
        self._drained.append((name if is_draining else "", later))
        return later

    def _answer_drains(self) -> None:
        drained, self._drained = self._drained, []
        for name, later in drained:
            if any(service.held_by(name) for service in self.all_queues):
                self._drained.append((name, later))
            else:
                later.reply(None)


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
