"""The actor of a load balancer: it forwards each request to one of its workers. Clients and workers need not know of
it.

Messages pass undecoded. Clients link to the balancer as they would to a worker, and any actor can be a worker: see
`linked`. Clients and workers that speak plain ZeroMQ come by the `gateway`. `core` decides which worker gets a request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Annotated, Any

from msgspec import Meta, Raw
from msgspec.structs import replace

from zactor.actor import Actor, Down, LinkChanged, NodeConfig, Up, link, on
from zactor.context import Later
from zactor.declarations import describe
from zactor.errors import ActorFailed, Failure, Overloaded, Refused
from zactor.message import UNDECODABLE, Envelope, Message, Opaque, Refs, decoder
from zactor.replication.former_rules import replays_rules_of_0_3
from zactor.replication.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.supervision import Supervision
from zactor.units import ByteSize, Duration

from .core import LARGE_BYTES, SECOND_NS, TICK_NS, Balancer, BalancerSettings, WorkerEvent
from .drains import Drains, StoredDrain
from .gateway import BalancerGateway, Beat, CheckPlainWorkers, is_loud
from .linked import LinkedWorker, LinkedWorkers, QueryAgain, ReadersBehind, StuckTooLong, ThreadsLeft
from .linked import opaque as opaque
from .messages import BalancerReport, Drain, NoService, Status, WorkerStatus
from .policies import BY_NAME, PolicyName, policy
from .policies.checked import CheckedPolicy
from .policies.consistent_hashing import hash_of
from .settings import FOR_LINKED, FOR_OUTSIDE, ListenAddress, errors, is_open, weight_of, without_effect
from .status import shown as shown
from .status import status_of
from .workers import PoolWorker, Request

LINKED = ""
"""The service of linked workers. They get each message that has no service of its own."""

SERVICES_MAX = 1_000
"""Clients outside name services as they like, so their number needs a bound."""

RUN_MAX = 128
"""The most requests that are admitted by one call of the handler: those of one frame."""

POLICY_WARNED_NS = 60 * SECOND_NS
"""The time for which a bug of the policy stays among the early warnings."""

_fields = decoder(list[Raw])


class Tick(Message[None]):
    """A timer message: time has passed, so the balancer decides again."""


class PolicyBugIsOld(Message[None]):
    """A timer message: the early warning of a policy's bug may end."""


class Broker(Actor):
    """Forwards each message that it has no handler for to one of `workers`, which `policy` picks.

    `concurrency`: how many requests of one handler a linked worker holds; 0: as the handler declares. `weights`: how
    much a node can do beside others, by its name; with 0 it gets no requests. `priorities`: which messages go first, by
    their names (`kv.Get`); others have 0.
    `idempotent`: services whose requests may be done twice though no message class says so. `queue`,
    `queue_bytes`: how many requests may wait, and their bytes. When requests have waited for `patience` without a
    break, those that waited for longer than `target` are dropped. `listen`: the address for clients and workers that
    speak Majordomo or plain ZeroMQ; `plain`: the service that the latter mean; `expiry`: how long a request of theirs
    waits for a worker that offers its service. `stuck_timeout`: how long threads that outlive their requests may keep
    all places of a worker before its process is restarted; 0: for ever. `keys`: whether programs at `listen` need
    CURVE and a key; beyond loopback they always do.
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
    listen: ListenAddress = ""
    plain: str = "plain"
    expiry: Duration = 60 * SECOND_NS
    stuck_timeout: Duration = 60 * SECOND_NS
    keys: bool | None = None

    turn_messages = 2 * RUN_MAX
    supervision = Supervision(directives=((Exception, "restart"),))  # batch handlers would resume, with half a change
    only_drains = True  # so a pod that stops asks by `LetGo` first
    inherits_state = True  # its drains

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse settings with which a balancer cannot work."""
        yield from errors(cls._own_settings(placed))

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        defaults = describe(cls).settings
        names = [name for name in (*FOR_OUTSIDE, *FOR_LINKED) if name in defaults]
        whole = replace(placed, settings=cls._own_settings(placed))
        return without_effect(whole, {name: defaults[name].default for name in names} | {"keys": None})

    @classmethod
    def _own_settings(cls, placed: NodeConfig) -> dict[str, Any]:
        """Return the settings of a node. A subclass may have a `keys` of its own, which means something else."""
        is_ours = placed.settings.get("keys").__class__ is bool
        return placed.settings | {"keys": placed.settings["keys"] if is_ours else None}

    async def on_start(self) -> None:
        """Ask the linked workers for their capacity. Raises `Refused` if the balancer cannot listen."""
        self.services: dict[str, Balancer] = {}
        self.all_queues: list[Balancer] = []  # those of all services, and of parallel handlers
        self.open_requests: dict[int, Request] = {}  # all that have not ended
        self.asked = self.answered = self.refused = self.given_up = 0
        self.jobs_accepted = 0
        self.jobs_done = 0  # those that a worker has answered or refused
        self._drained: list[tuple[Drain, Later[None]]] = []
        self._is_ticking = False
        self._is_receiving = True
        self._senders_behind: frozenset[str] = frozenset()
        self._heavy_messages: tuple[str, ...] = ()  # those whose answers pile up
        self._has_former_rules = replays_rules_of_0_3(self.disk)
        self._event_counts: Counter[str] = Counter()
        self._policy_bug = ("", 0)  # the last one, and its time
        self._drains = Drains(self, is_stored=not self._has_former_rules)
        await self._drains.load()
        has_keys = self.keys is True or is_open(self.listen)
        self._gate = BalancerGateway(self, has_keys=has_keys)
        self.linked_workers = LinkedWorkers(self, self.new_queue(expiry_ns=0))
        self._follow()
        if self.listen:
            await self._gate.open()
            self._is_receiving = False

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Name requests that wait without a worker, a recent bug of the policy, and drains that are not saved."""
        found = {
            "no_worker": next((each.unattended for each in self.all_queues if each.unattended and each.waiting), ""),
            "policy_failed": self._policy_bug[0],
            "drains_not_saved": self._drains.error,
        }
        return {name: text for name, text in found.items() if text}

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
            if name == self.plain:
                found.hint = self._gate.hint
        return found

    def new_queue(self, expiry_ns: int) -> Balancer:
        """Create a queue with this balancer's settings. `expiry_ns`: how long requests wait without any worker."""
        settings = BalancerSettings(self.queue, self.queue_bytes, self.target, self.patience, expiry_ns)
        chosen = policy(self.policy)()
        if self.policy not in BY_NAME and not self._has_former_rules:
            chosen = CheckedPolicy(chosen, self._on_policy_bug)
        self.all_queues.append(Balancer(chosen, settings, self.rng, self.now_ns()))
        return self.all_queues[-1]

    def _on_policy_bug(self, method: str, error: ActorFailed) -> None:
        if not self._policy_bug[0]:
            self.after(POLICY_WARNED_NS / 1e9, PolicyBugIsOld())
        self._policy_bug = str(error), self.now_ns()
        self._event_counts[method] += 1
        count = self._event_counts[method]
        if is_loud(count):
            self.log.error("policy_failed", because=str(error), traceback=error.detail, count=count)

    @on
    def _policy_bug_is_old(self, message: PolicyBugIsOld) -> None:  # noqa: ARG002
        """End the early warning of a policy that has not failed for a while."""
        left_ns = self._policy_bug[1] + POLICY_WARNED_NS - self.now_ns()
        if left_ns > 0:
            self.after(left_ns / 1e9, PolicyBugIsOld())
        else:
            self._policy_bug = ("", 0)

    def weight(self, name: str) -> float:
        """Return the weight of a worker, by its name or by its node's."""
        return weight_of(self.weights, name)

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
            self._log_note(service, note)
        for request, worker in ready.wanted_back:
            if worker.host.__class__ is LinkedWorker:
                self.linked_workers.take_back(request, worker)

    def _log_note(self, service: Balancer, note: WorkerEvent) -> None:
        if note.worker:
            self.log.info(note.event, worker=note.worker, because=note.because)
            return
        self._event_counts[note.event] += 1
        count = self._event_counts[note.event]
        if is_loud(count) and not self._has_former_rules:
            name = next((name for name, each in self.services.items() if each is service), LINKED)
            self.log.warning(note.event, service=name or "linked workers", because=note.because, count=count)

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

    @on
    def _check_plain_workers(self, message: CheckPlainWorkers) -> None:  # noqa: ARG002
        """Note the plain workers that are idle, and try those again that have not reconnected."""
        self._gate.check_plain_workers()

    # --- changes of replicas
    @on
    def may_go(self, message: MayGo) -> ResizeVerdict:  # noqa: ARG002
        """Agree that workers go: a balancer keeps nothing at them."""
        return ResizeVerdict("yes")

    @on
    def let_go(self, message: LetGo) -> ResizeVerdict:
        """Drain workers. They can be stopped when they hold no request and no stream."""
        for name in message.going:
            self.linked_workers.let_go(name)
        busy = [f"{name} holds {count}" for name in message.going if (count := self.linked_workers.held_by(name))]
        if busy:
            return ResizeVerdict("wait", f"requests and streams have to end first: {', '.join(busy)}")
        return ResizeVerdict("yes")

    @on
    def welcome(self, message: Welcome) -> ResizeVerdict:
        """End the drain of workers that stay after all. New workers come with the link."""
        for name in message.coming:
            self.linked_workers.welcome(name)
        return ResizeVerdict("yes")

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
                found += [self._gate.status_of(worker, name) for worker in service.workers.all.values()]
        names = {each.name for each in found}
        return found + [WorkerStatus(name, "gone") for name in self._drains.all if name not in names]

    @on
    def drain(self, message: Drain) -> Later[None]:
        """Send a worker nothing more, and answer when it holds nothing. Raises `Refused` if it is unknown or away."""
        name, is_draining = message.worker, message.is_draining
        states = {each.name: each.state for each in self._report()}
        if states.get(name, "gone") == "gone" and (is_draining or name not in self._drains.all):
            there = [each for each, state in states.items() if state != "gone"]
            away = ": it is away, and nothing was changed" if name in states and not self._has_former_rules else ""
            raise Refused(f"{name} is no worker that is there{away}; there are: {', '.join(there) or 'nobody'}")
        linked = self.linked_workers.all.get(name)
        if linked is not None:
            self.linked_workers.drain(name, is_draining=is_draining)
        for service in self.all_queues if linked is None else ():
            if name in service.workers.all:
                service.drain(name, is_draining=is_draining)
        if not is_draining:
            self._drains.remove(name)
        elif linked is None or linked.capacity is None:
            self._drains.add(name, StoredDrain(is_outside=linked is None))
        else:
            self._drains.add(name, StoredDrain(linked.capacity.run, max(0, linked.incarnation)))
        self.log.info("worker_drained" if is_draining else "worker_undrained", worker=name)
        later: Later[None] = self.later()
        self._drained.append((message, later))
        return later

    def _answer_drains(self) -> None:
        if self._drains.is_saving:
            return
        drained, self._drained = self._drained, []
        for message, later in drained:
            if not self._has_former_rules and (because := self._why_drain_failed(message)):
                later.fail(Refused(f"{message.worker} {because}"))
            elif message.is_draining and any(service.held_by(message.worker) for service in self.all_queues):
                self._drained.append((message, later))
            else:
                later.reply(None)

    def _why_drain_failed(self, message: Drain) -> str:
        if self._drains.error:
            done = "drained" if message.is_draining else "undrained"
            return f"is {done} only until the balancer restarts: {self._drains.error}; fix that, and repeat the command"
        if not message.is_draining:
            return ""
        linked = self.linked_workers.all.get(message.worker)
        if message.worker not in self._drains.all:
            return "is not drained: it has stopped, or was restarted or undrained, before it had answered all requests"
        if linked is not None and linked.is_down:
            return "went away before it had answered all requests; its drain ends if its process is restarted"
        return ""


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
