"""`Stage` runs actors in virtual time. A test acts from outside, and decides when time passes.

Nothing happens between two calls of a test, so a test has no races. By default each actor has a process of its own, so
its messages pass the real codec. An actor starts with the first call that lets time pass, and its mail waits until it
is ready. All time passes in `Stage._advance`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeAlias, TypeVar

import msgspec

from zactor.account.dropped import watching_dropped
from zactor.account.expectations import Expectations
from zactor.account.stragglers import Straggler, still_there, stragglers_in
from zactor.account.troubles import Trouble
from zactor.actor import Actor, describe
from zactor.clients.platform_calls import QueryParameters
from zactor.clients.run_calls import RunCalls
from zactor.clients.tracebacks import attach_traceback
from zactor.errors import DiskFailed, Failure, Refused
from zactor.kernel.addresses import parse_address
from zactor.kernel.caller import give_witness, watch_received_failures, watch_unasked_failures
from zactor.kernel.cell import Cell
from zactor.kernel.formats.machine_calls import level_of
from zactor.kernel.formats.work import ActorWork
from zactor.kernel.observers import put_tap
from zactor.kernel.queries.work import work_of
from zactor.kernel.scheduler import Kernel
from zactor.live.interpreter.collector import uncollected
from zactor.logs import capture
from zactor.logs.capture.listeners import InLoggingTest, InTurns
from zactor.message import Keyed, Message, Ref, Stream
from zactor.sim.guards.effects import EffectGuard, effects_refused
from zactor.sim.guards.escapes import SimulationEscape, StandIns
from zactor.sim.heap import SECOND_NS
from zactor.sim.launcher import fill
from zactor.testing import log_setting, unexplained
from zactor.testing.account import StageAccount
from zactor.testing.invariants import StageInvariants
from zactor.testing.probe import Answer, Listener, Probe, StageStream, also_named, name_of
from zactor.testing.stateful_nodes import staged_entities
from zactor.testing.story import StageStory
from zactor.testing.unasked import FailureKind, UnaskedFailures
from zactor.testing.worlds import StageBackend, VirtualBackend, exits_raised
from zactor.topics import Interest, Interests, foreign_wildcard
from zactor.topology.model import Instance, Process
from zactor.topology.plugins.registry import MachineName, did_you_mean, find
from zactor.topology.read import load
from zactor.units import TimeSpan, to_ns, to_seconds
from zactor.values.input.words import WrongValueError, typed
from zactor.values.texts.event_names import LoggedFields
from zactor.values.texts.text import join
from zactor.values.types.comparing import fits
from zactor.values.types.rules import has_rules
from zactor.values.types.shapes import arms_of

if TYPE_CHECKING:
    import httpx

    from zactor import Erasure, IdempotencyKey, QueryResult
    from zactor.clients.blocking import AsyncClient, Client, Watch
    from zactor.testing.clients import StageClients

A = TypeVar("A")
Addressee: TypeAlias = str | Ref[Any] | Probe

PATIENCE_S = 60.0
"""Virtual seconds in which a world has to come to rest. After that the test fails."""

ELECTION_S = 10.0
"""Virtual seconds for which `settle` and `actor` wait for the leader of a shard."""

STRAGGLERS_S = 0.1
"""Virtual seconds between two looks for the handlers that hang at the end of a test."""

STORM_INPUTS = 1_000_000
STORM_NS = SECOND_NS // 10
"""More than `STORM_INPUTS` messages within this virtual time are a storm: an endless loop, which fails the test."""

LOOK_MASK = 63
"""The check for a storm is made once in every 64 events."""

OUTSIDE = "@test"
"""The name of the test, as actors see it."""


class Stage(RunCalls):
    """Runs actors in virtual time for a test. Get it from the pytest fixture `virtual`.

    Virtual time passes only while you call a method of this object.

        greeter = virtual.add("greeter", Greeter)
        assert virtual.ask(greeter, Greet(name="world")) == "Hello, world!"

    Where a method expects an actor, you can pass its name, its `Ref` or a `Probe`. The attribute `seed` is None,
    because this fixture makes no random choices.
    """

    seed: int | None = None

    def __init__(self, backend: Callable[[Stage, StageStory], StageBackend]) -> None:
        self._story = StageStory()
        # By instance: the class, settings and links that `add` has got. The nodes of a topology have no entry.
        self._kinds: dict[str, tuple[type[Actor], dict[str, Any], dict[str, Any]]] = {}
        self._waiting: dict[str, list[Instance]] = {}  # by process: added, and not started yet
        self._processes: list[Process] = []
        self._sharded: dict[str, list[Instance]] = {}  # the nodes with keys or copies
        self._environments: dict[str, dict[str, str]] = {}  # of the instances of topologies
        self._subscriptions: dict[str, dict[str, Interests]] = {}  # by subscriber, and then by publisher
        self._libraries = InLoggingTest() if log_setting.is_on else InTurns(is_simulated=True, echoes=True)
        self._is_running = False
        self._escapes: list[str] = []  # `__enter__` puts the list of `guard` here, which the guard fills
        self._logs_debug: set[str] = set()  # the nodes whose processes keep debug events
        self._clients: StageClients | None = None  # made on first use, since most tests need no event loop
        self._unasked = UnaskedFailures(() if self.seed is None else (Failure, DiskFailed))
        self._account = StageAccount(self._seconds)
        self.__has_ended = False
        self.__invariants: StageInvariants | None = None  # made on first use, so that other tests do not pay for it
        self._backend = backend(self, self._story)
        self._outside = self.client(OUTSIDE)
        watch_received_failures(self._outside._cell(), attach_traceback)

    @property
    def stand_ins(self) -> StandIns:
        """A dict that maps coroutine functions to their fakes. `Actor.call` runs the fake instead of the function.

        After `virtual.stand_ins[charge] = fake_charge`, zactor calls `fake_charge` instead of `charge`. The fake is a
        plain function that takes the same arguments as the real function.
        """
        return self._backend.stand_ins

    @property
    def now_ns(self) -> int:
        """The current virtual time of the test, in nanoseconds.

        An actor may see a different time, because the simulated clock of its process can drift or jump.
        """
        return self._backend.heap.now_ns

    # --- adding actors
    def add(self, name: str, kind: type[Actor] | str, *, process: str = "", **given: Any) -> Any:
        """Add an actor, and return its ref.

        The actor starts when the test next advances virtual time, for example by calling `ask`.

        Args:
            kind: The actor's class, or its name as in a topology file, such as `"entities.limit"`.
            process: The name of the actor's process. By default each actor gets a separate process, so its messages are
                serialized as in production.
            given: The actor's settings and links, as keyword arguments. You can write a setting as in a topology file,
                such as `"30d"`. For a link, pass names, refs or probes. A durable class also accepts the topology
                options `copies`, `repair_after` and `hung_after`. A keyed class (one actor per key) also accepts
                `replicas`, `shards`, `active` and `erase_within`.

        Returns:
            The actor's ref. For a keyed class this is a `Keyed`, so `carts["ada"]` is the entity `carts:ada`.

        Raises:
            TypeError: The class has no such setting or link, or a setting has the wrong type.
            ValueError: The name is already in use, or the process is already running.
        """
        if isinstance(kind, str):
            kind = find(kind, Path.cwd())
        about = describe(kind)
        known = about.settings.keys() | about.links.keys()
        is_durable = kind._durability is not None
        node_keys = staged_entities().node_keys(kind) if is_durable else set()
        keys = {word: given.pop(word) for word in sorted(node_keys - known) if word in given}
        for word in given.keys() - known:
            raise TypeError(f"{kind.__name__} has no setting or link {word!r}.{did_you_mean(word, known)}")
        links = {role: _names(given.pop(role)) for role in about.links.keys() & given.keys()}
        given = stage_settings(kind, given)
        plain = Instance(name, name, f"{kind.__module__}:{kind.__qualname__}", "", {}, {}, None)
        instances = staged_entities().instances_for(plain, kind, keys) if is_durable else [plain]
        for instance in instances:
            self._place(instance, process or instance.name)
            self._kinds[instance.name] = (kind, given, links)
        return Keyed(name) if instances[0].keyed else Ref(name)

    def add_topology(self, file: Path | str) -> None:
        """Add all nodes of a topology file. Each node runs in the process that the file assigns to it.

        Raises `UserError` if the file is invalid.
        """
        for process in load(Path(file)).processes:
            for instance in process.instances:
                self._place(instance, process.name)
                self._environments[instance.name] = process.environment

    def add_invariant(self, invariant: Callable[..., object] | str) -> None:
        """Register a condition that must always hold (an invariant), and fail the test as soon as it is violated.

            def one_leader(actors: Mapping[str, Peer]) -> str | None:
                leaders = [name for name, peer in actors.items() if peer.is_leader]
                return f"{leaders} all lead" if len(leaders) > 1 else None

            simulated.add_invariant(one_leader)

        The invariant is called now, and again whenever an actor has handled a batch of messages. Its argument maps
        names to actor objects, and includes all actors that are ready, except probes. It returns None if the condition
        holds, and otherwise a description of the problem.

        After a violation, every method that advances virtual time raises `BrokenInvariant`. The error shows the latest
        changes to the actors' attributes.

        Args:
            invariant: A function, a class with `__call__`, or an instance of such a class. You can also pass a name as
                in a topology's `sim.judges`, such as `"raft.is_safe"` or `"./invariants.py:one_leader"`.

        Raises:
            BrokenInvariant: The invariant is violated already.
            UserError: The argument is not an invariant. If the invariant raises an exception later, you also get a
                `UserError`, from the method that is advancing virtual time.
        """
        __tracebackhide__ = True
        self.__invariants = self.__invariants or StageInvariants(self._backend)
        self.__invariants.add(invariant)
        self._raise_if_broken()

    def probe(self, name: str = "probe") -> Probe:
        """Add a probe (a test double). Other actors can link to it, and the test reads its messages with `expect`.

        Example:
            printer = virtual.probe("printer")
            virtual.tell(virtual.add("office", Office, printer=printer), Print(text="hello"))
            assert printer.expect(Print).text == "hello"
        """
        self.add(name, Listener)
        return Probe(self, name, lambda: self._cell(name))

    def client(self, name: str) -> Probe:
        """Add a `Probe` (an actor that the test controls) that acts as a client.

        `name` must begin with `@`. With the fixture `simulated`, a fault that you aim at `"*"` (all nodes) also affects
        this probe.
        """
        if name[:1] != "@":
            raise ValueError(f"the name of a client must begin with @: write '@{name}'")
        kernel = self._backend.client(name)
        put_tap(kernel, self._story)
        give_witness(kernel, self._account.witness)
        kernel.life.spawn(Listener, name)
        return Probe(self, name, lambda: kernel.cells[name])

    @also_named(node="subscriber", kind="source")
    def subscribe(self, subscriber: Any, source: Any, key: str = "*", timeout_s: TimeSpan | None = None) -> Any:
        """Subscribe an actor, or the test itself, to the messages that a node publishes.

        To subscribe an actor or a probe, pass the subscriber and then the publisher:

            virtual.subscribe("display", "sensor")  # `display` receives what `sensor` publishes
            virtual.subscribe("display", "sensor.readings")  # only the topic `readings`

        To receive the messages in the test itself, pass the publisher and then a message class. The call returns an
        iterator over the messages, as `Client.subscribe` does:

            readings = virtual.subscribe("sensor", Reading)
        """
        if isinstance(source, type):
            return self._as_client().subscribe(name_of(subscriber), source, key, timeout_s)
        name = name_of(subscriber)
        publisher, _, topic = name_of(source).partition(".")
        self._account.note_name(name, "subscribe")
        self._account.note_name(publisher, "subscribe")
        if any(each.keyed for each in self._sharded.get(name, ())):
            raise ValueError(
                f"{name} is keyed (it has one actor per key), so it cannot subscribe; let a plain actor subscribe and "
                "forward the messages"
            )
        if problem := foreign_wildcard(key):
            raise ValueError(problem)
        for own in self._instances_of(name):
            wanted = self._subscriptions.setdefault(own, {})
            for each in self._instances_of(publisher):
                wanted[each] = (*wanted.get(each, ()), Interest(topic, key))
                for kernel in self._backend.kernels().values():
                    if own in kernel.cells:
                        kernel.subscribing.subscribe(kernel.cells[own], each, wanted[each])
        return None

    def _instances_of(self, node: str) -> list[str]:
        return [instance.name for instance in self._sharded.get(node, ())] or [node]

    def _place(self, instance: Instance, process: str) -> None:
        placed = [each.name for every in self._processes for each in every.instances]
        placed += [each.name for every in self._waiting.values() for each in every]
        if instance.name in placed:
            raise ValueError(f"an actor named {instance.name!r} already exists")
        if process in (each.name for each in self._processes):
            raise ValueError(
                f"process {process!r} is already running: add all its actors before the test advances time"
            )
        self._waiting.setdefault(process, []).append(instance)
        if instance.sharding:
            self._sharded.setdefault(instance.node, []).append(instance)

    def begin(self) -> None:
        """Start the actors that were added, and advance virtual time until their processes are running.

        You rarely need to call `begin`, because every method that advances virtual time calls it first.

        Nodes that have one actor per key, or that use the option `copies`, elect leaders before they can answer. This
        method also waits for those elections.
        """
        __tracebackhide__ = True
        if not self._waiting:
            return
        first = len(self._processes) + 1
        waiting = self._waiting
        self._waiting = {}  # before time passes, so that a nested `begin` returns at once
        added = [
            Process(name, number, "ipc", tuple(instances))
            for number, (name, instances) in enumerate(waiting.items(), first)
        ]
        self._processes += added
        if self._clients is not None:
            self._clients.publish()
        names = {process.name for process in added}
        self._advance(PATIENCE_S, partial(self._backend.begun, names), lambda: self._backend.begin(added))
        if not self._backend.begun(names):
            raise AssertionError(f"{', '.join(sorted(names))} did not come up in {PATIENCE_S:g} s")
        for node in sorted({each.node for process in added for each in process.instances if each.sharding}):
            self._advance(PATIENCE_S, partial(self._is_served, node))

    def _is_served(self, node: str) -> bool:
        return staged_entities().is_served(self._backend.kernels().values(), self._sharded[node])

    def fill(self, kernel: Kernel, process: Process) -> None:
        """Create the actors of `process`. zactor calls this method whenever a process starts or restarts.

        The new actors are added to the argument `kernel`, which is the object that runs the actors of one process.
        """
        put_tap(kernel, self._story)
        watch_unasked_failures(kernel, self._unasked.add)
        give_witness(kernel, self._account.witness)
        if self.__invariants is not None:
            self.__invariants.attach(kernel)
        for instance in process.instances:
            kernel.log_debug |= instance.name in self._logs_debug
            if instance.name in self._kinds:
                kernel.life.add(instance.name, *self._kinds[instance.name], sharding=instance.sharding or None)
            else:
                fill(kernel, msgspec.structs.replace(process, instances=(instance,)))
            name = instance.name
            subscribers = {each: wanted[name] for each, wanted in self._subscriptions.items() if name in wanted}
            kernel.life.add_topics(name, self._subscriptions.get(name, {}), subscribers, instance.topics.keep)

    # --- messages from the test
    @also_named(target="node")
    def ask(
        self,
        node: Any,
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> A:
        """Ask an actor, and advance virtual time until the answer arrives.

            assert virtual.ask("counter", Add(amount=2)) == 2

        Args:
            timeout_s: The virtual time after which the ask fails.
            retry: Ask again within `timeout_s` while the target restarts or moves. The message must be `idempotent`.
            idempotency_key: If you repeat an ask with the same key, a durable node returns the first answer again.

        Raises:
            Failure: The request has failed, for example with `Refused`, `ActorFailed` or `AskTimeout`.
        """
        __tracebackhide__ = True
        if level_of(message.__class__) is not None:  # the method of a machine goes to its group
            return self._as_client().ask(node, message, timeout_s, idempotency_key=idempotency_key)
        return self._outside.start_ask(node, message, timeout_s, retry=retry, idempotency_key=idempotency_key).result()

    @also_named(target="node")
    def start_ask(
        self,
        node: Any,
        message: Message[A],
        timeout_s: TimeSpan = 5.0,
        *,
        retry: bool = False,
        idempotency_key: str | IdempotencyKey | None = None,
    ) -> Answer[A]:
        """Ask an actor without waiting. To wait for the answer later, call `result()` on the returned `Answer`."""
        return self._outside.start_ask(node, message, timeout_s, retry=retry, idempotency_key=idempotency_key)

    @also_named(target="node")
    def stream(self, node: Any, message: Stream[A], timeout_s: TimeSpan = 60.0) -> StageStream[A]:
        """Ask an actor for a stream, and return an iterator over its items.

        For example, `list(virtual.stream("model", Generate(prompt="Hi")))` collects all items.

        Time passes while the test waits for an item. If the stream fails, the iteration raises that `Failure`.
        """
        return self._outside.stream(node, message, timeout_s)

    def tell(self, target: Any, message: Message[Any]) -> None:
        """Send a message to an actor, and return immediately.

        The actor handles the message when the test next advances virtual time, for example with `settle` or `ask`.
        """
        self._outside.tell(target, message)

    # --- the calls that go to a real client, so that code which takes a `Client` also takes a stage
    def asgi(self, node: Addressee) -> httpx.Client:
        """Start the web app of a `gateway.asgi` node, and return an httpx client that sends requests to the app.

            virtual.add_topology("topology.yaml")
            assert virtual.asgi("web").post("/carts/ada", json={"item": "tea"}).json() == 1

        Your routes reach the actors of this test through the client `state.zactor`. Errors get the same HTTP statuses
        as in production. For example, a bug in a route results in status 500, and is logged as `app_failed`. The app
        shuts down when the test or the node's process ends.

        Unlike in production, access tokens and the `Origin` header are not checked. You cannot test WebSockets, because
        httpx does not support them.

        This call sets the environment variables from the node's `env` and `env_file` for the rest of the test.
        Variables that are already set keep their values. Code that ran before this call, such as a module's import, has
        not seen the new variables.

        The app runs in virtual time:

        - asyncio's sleeps and timeouts use virtual time. So does httpx's `timeout`, which is 120 s by default.
        - If the app runs a job in a thread pool, the virtual clock stops so that the job can finish. The clock waits
          for at most 5 real seconds.
        - If the app opens sockets or starts threads itself, waiting cannot be skipped. During a request, one virtual
          second then takes one real second.

        `time.time()` and `random` are not simulated in the app. If the app's messages depend on them, the same seed may
        give different results.

        Raises:
            ValueError: The node is not a `gateway.asgi`, or another app of this stage needs different values for the
                same environment variables.
            UserError: The start of the app has failed, or httpx is not installed.
        """
        __tracebackhide__ = True
        return self._started_clients().app(name_of(node)).new_client()

    def _seconds(self) -> float:
        return self.now_ns / 1e9

    def _let_pass(self, span_s: float) -> None:
        self.run(span_s)

    def _started_clients(self) -> StageClients:
        from zactor.testing.clients import StageClients

        self.begin()
        self._clients = self._clients or StageClients(self)
        return self._clients

    def _as_client(self) -> Client:
        return self._started_clients().of_test

    def send(self, node: Addressee, message: Message[Any], timeout_s: TimeSpan = 5.0) -> None:
        """Send a message without waiting for its handler, as `Client.send` does.

        If the receiver's mailbox is full, this advances virtual time until the message fits, but for at most
        `timeout_s`. `tell` never waits.
        """
        self._as_client().send(name_of(node), message, timeout_s)

    def flush(self, timeout_s: TimeSpan = 10.0) -> None:
        """Wait until the messages that you sent to entities with `send` are handled, and their effects are stored.

        Virtual time advances during the wait. See `Client.flush` for details.
        """
        self._as_client().flush(timeout_s)

    def map(
        self,
        node: Addressee,
        messages: Iterable[Message[Any]],
        *,
        window: int = 256,
        ordered: bool = True,
        retries: int = 2,
        return_exceptions: bool = False,
        timeout_s: TimeSpan = 3600.0,
        input_in_thread: bool | None = None,
    ) -> Iterator[Any]:
        """Send many requests to a node, and yield the answers, as `Client.map` does."""
        return self._as_client().map(
            name_of(node),
            messages,
            window=window,
            ordered=ordered,
            retries=retries,
            return_exceptions=return_exceptions,
            timeout_s=timeout_s,
            input_in_thread=bool(input_in_thread),  # a thread would make the runs of a test differ
        )

    def watch(self, node: Addressee, timeout_s: TimeSpan | None = None) -> Watch:
        """Report when a node goes down (`Down`) and when it is up again (`Up`), as `Client.watch` does."""
        return self._as_client().watch(name_of(node), timeout_s)

    def follow(
        self, feed: Addressee, *, after: int | None = None, timeout_s: TimeSpan | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Read the items that an actor or a workflow run has emitted, as `Client.follow` does.

        Time passes while the test waits for an item.
        """
        return self._as_client().follow(name_of(feed), after=after, timeout_s=timeout_s)

    def erase(self, *entities: str | Ref[Any], purge: bool = False, timeout_s: TimeSpan = 30.0) -> Erasure:
        """Erase entities or workflow runs, as `Client.erase` does."""
        return self._as_client().erase(*entities, purge=purge, timeout_s=timeout_s)

    def purge_former_values(self, *entities: str | Ref[Any], timeout_s: TimeSpan = 30.0) -> Erasure:
        """Remove the entities' old, overwritten values from the disks, for example a customer's former address.

        The entities keep their current state. See `Client.purge_former_values` for details.
        """
        return self._as_client().purge_former_values(*entities, timeout_s=timeout_s)

    def query(self, sql: str, parameters: QueryParameters = (), *, timeout_s: TimeSpan = 300.0) -> QueryResult:
        """Query the durable state with SQL, as `Client.query` does."""
        return self._as_client().query(sql, parameters, timeout_s=timeout_s)

    def names(self, nodes: str | None = None) -> list[str]:
        """Return the names of all nodes, or of the nodes that match, as `Client.names` does."""
        return self._as_client().names(nodes)

    def ref(self, node: str) -> Ref[Any]:
        """Return a `Ref` (an address) for a node, a child actor or an entity, as `Client.ref` does."""
        return self._as_client().ref(node)

    def inspect(self, process: str, timeout_s: TimeSpan = 1.0) -> dict[str, Any]:
        """Return the state of a process, as `Client.inspect` does."""
        return self._as_client().inspect(process, timeout_s)

    # --- time
    @also_named(work="seconds")
    def run(
        self,
        seconds: TimeSpan | Callable[[AsyncClient], Coroutine[Any, Any, Any]],
        until: Callable[[], bool] = lambda: False,
    ) -> Any:
        """Advance virtual time by `seconds`, and run the actors and their timers. Stop early if `until()` is true.

        Instead of a duration, you can pass a coroutine function, as with `Client.run`. The function is called with an
        `AsyncClient`, and virtual time advances until the function returns.
        """
        __tracebackhide__ = True
        if callable(seconds):
            return self._as_client().run(seconds)
        self.begin()
        self._advance(seconds, until)
        return None

    def until(self, condition: Callable[[], bool], within: TimeSpan | None = PATIENCE_S, what: str = "") -> None:
        """Advance virtual time until a condition is true: `virtual.until(lambda: virtual.actor("clock").ticks == 3)`.

        Args:
            within: The longest virtual time to wait. With None, give up only when no events are left to run.
            what: A description of the condition, for the error.

        Raises:
            AssertionError: The condition did not become true.
        """
        __tracebackhide__ = True
        self.begin()
        self._advance(within, condition)
        if not condition():
            span = "the actors have nothing left to do" if within is None else f"{to_seconds(within):g} s have passed"
            raise AssertionError(f"{what or 'the condition is not true'}: {span}")

    def settle(self, within: TimeSpan = PATIENCE_S) -> None:
        """Advance virtual time until no message, answer, disk operation or restart is pending.

        This does not wait for timers and sleeps.

        Raises:
            AssertionError: The actors are still busy after `within` virtual seconds. The error names the busiest
                actors.
        """
        __tracebackhide__ = True
        self.begin()
        self._advance(within, self._is_settled)
        if self._is_settled() and self._is_searching():  # an election needs timers
            self._advance(ELECTION_S, lambda: self._is_settled() and not self._is_searching())
            self._advance(within, self._is_settled)
        if not self._is_settled():
            raise AssertionError(
                f"the actors are still busy after {to_seconds(within):g} s; busiest: {self._busiest()}"
            )

    def _is_settled(self) -> bool:
        return self._backend.heap.every((self._clients or self._backend).is_timer) and not self._is_greeting()

    def _is_searching(self) -> bool:
        """Return whether a message for an entity waits for a leader."""
        return any(kernel.routing.is_searching for kernel in self._backend.kernels().values())

    def _is_greeting(self) -> bool:
        """Return whether messages wait for a handshake with a reachable process, which only a timer repeats."""
        kernels = self._backend.kernels()
        for process, kernel in kernels.items():
            for to, link in kernel.peers.links.items():
                is_waiting = link.ours == "greeting" and link.outbox_messages
                if is_waiting and to in kernels and self._backend.can_talk(process, to):
                    return True
        return False

    def _advance(
        self, span_s: TimeSpan | None, enough: Callable[[], bool], first: Callable[[], None] = lambda: None
    ) -> None:
        """Call `first`, then run events until `enough()` is true, the span is over, or no event is left."""
        __tracebackhide__ = True
        heap = self._backend.heap
        end_ns = None if span_s is None else heap.now_ns + to_ns(span_s)
        is_storm = self._storm_check()
        invariants = self.__invariants
        with self._running():
            first()
            while (invariants is None or invariants.error is None) and not enough():
                at_ns = heap.next_ns()
                if at_ns is None or (end_ns is not None and at_ns > end_ns):
                    heap.now_ns = max(heap.now_ns, end_ns or 0)  # the rest of the span passes without an event
                    break
                heap.step()
                if not heap.events & LOOK_MASK and is_storm():
                    span = f"{STORM_NS / SECOND_NS:g} s"
                    raise AssertionError(
                        f"the test was stopped by a message storm: {STORM_INPUTS} messages in {span} of virtual time "
                        f"suggest an endless loop; busiest: {self._busiest()}"
                    )
        if self._escapes:
            self.allow_failures(SimulationEscape)  # the test gets it here
            raise SimulationEscape(self._escapes[0])
        self._raise_if_broken()

    def _raise_if_broken(self) -> None:
        __tracebackhide__ = True
        if self.__invariants is not None and self.__invariants.error is not None:
            raise self.__invariants.error

    def _storm_check(self) -> Callable[[], bool]:
        """Return a function that says whether actors handle ever more messages while time hardly passes."""
        since_ns = self.now_ns
        before = self._handled()

        def is_storm() -> bool:
            nonlocal since_ns, before
            if self.now_ns - since_ns > STORM_NS:
                since_ns = self.now_ns
                before = self._handled()
            return self._handled() - before > STORM_INPUTS

        return is_storm

    def _handled(self) -> int:
        return sum(cell.handled for cell in self._all_cells())

    @contextmanager
    def _running(self) -> Iterator[None]:
        """Note for `guard` that actors run in this block. Turn the garbage collector off: its timing would differ."""
        self._is_running = True
        try:
            with uncollected():
                yield
        finally:
            self._is_running = False

    # --- inspecting the world
    def actor(self, name: Any) -> Any:
        """Return the Python object of an actor, so that the test can read its attributes.

        If you name an entity that is not in memory, such as `carts:ada`, virtual time advances while it is loaded.

        Raises ValueError if the actor is not running, and `NoSuchEntity` if the entity has no stored state.
        """
        __tracebackhide__ = True
        self.begin()
        name = name_of(name)
        if not self._is_entity(name):
            if name in self._sharded:
                raise ValueError(f"{name} is keyed, so it has one actor per key: write {name}:KEY to choose one")
            return self._cell(name).actor
        entities = staged_entities()
        self.ask(name, entities.activate, ELECTION_S)
        return entities.entity(self._leader(name), parse_address(name)[1])

    def keys(self, node: Any, *, prefix: str = "", after: str = "", timeout_s: TimeSpan = 30.0) -> list[str]:
        """Return the keys of a node's stored entities, in sorted order.

        Raises ValueError if the node is not keyed, that is, if it does not have one actor per key.
        """
        __tracebackhide__ = True
        name = name_of(node)
        if not any(each.keyed for each in self._sharded.get(name, ())):
            raise ValueError(f"there is no keyed node {name!r}.{did_you_mean(name, self._sharded)}")
        return staged_entities().stored_keys(partial(self.ask, timeout_s=timeout_s), name, prefix, after)

    def leader(self, entity: Any) -> str:
        """Return the name of the replica that currently handles an entity's messages. That replica is its leader.

        For example, `leader("carts:ada")` may return `"carts/1"`. Instead of an entity, you can name a node that is
        replicated with the option `copies`.

        If there is no leader at the moment, virtual time advances until one is elected. Raises ValueError if none is
        elected in time.
        """
        self.begin()
        name = name_of(entity)
        if not self._is_entity(name):
            raise ValueError(
                f"{name!r} has no leader, because it is neither an entity nor a replicated node; to name an entity, "
                "write NODE:KEY"
            )
        return self._leader(name).name

    def _is_entity(self, name: str) -> bool:
        node, colon, _ = name.partition(":")
        return node in self._sharded and bool(colon) == bool(self._sharded[node][0].keyed)

    def _leader(self, address: str) -> Cell:
        instances = self._sharded[address.partition(":")[0]]

        def leader() -> Cell | None:
            return staged_entities().leader_of(self._backend.kernels().values(), instances, address)

        self._advance(ELECTION_S, lambda: leader() is not None)
        if (cell := leader()) is None:
            raise ValueError(f"{address!r} has no leader now: the replicas that store it did not elect one in time")
        return cell

    def kernel(self, process: str) -> Kernel:
        """Return the runtime (the kernel) of a process. Raises ValueError if the process is not up."""
        self.begin()
        kernels = self._backend.kernels()
        if process not in kernels:
            raise ValueError(f"there is no running process {process!r}.{did_you_mean(process, kernels)}")
        return kernels[process]

    def is_durable(self, name: Any) -> bool:
        """Return whether a node or an entity is durable."""
        name = name_of(name)
        if self.is_sharded(name):
            return True
        if name in self._kinds:
            return self._kinds[name][0]._durability is not None
        return any(each.name == name and each.durable for process in self._processes for each in process.instances)

    def is_sharded(self, name: Any) -> bool:
        """Return whether a node is keyed or replicated. Such a node stores its state in parts called shards.

        A keyed node has one actor per key. A replicated node has the option `copies`.

        Pass the name of the node, such as `carts`. The name of a replica (`carts/1`) or of an entity (`carts:ada`)
        gives the same result.
        """
        return name_of(name).partition(":")[0].partition("#")[0].partition("/")[0] in self._sharded

    def logged(self, event: str, node: Any = None) -> list[dict[str, Any]]:
        """Return the log events named `event`, oldest first. Each event is a dict of its fields.

        If `node` is given, return only the events that this node or entity has logged. A trouble that the test finds
        in this way, as in the event `handler_failed`, does not fail the test.
        """
        name = None if node is None else name_of(node)
        if name is not None and name != "nemesis":
            self._account.note_name(name, "logged")
        found = [(who, LoggedFields(fields)) for _, _, who, what, fields in self._story.logs if what == event]
        whole, _, key = (name or "").partition(":")
        if whole in self._sharded:
            names = {each.name for each in self._sharded[whole]}
            found = [(who, fields) for who, fields in found if who in names and (not key or fields.get("key") == key)]
        else:
            found = [(who, fields) for who, fields in found if name in (None, who)]
        for who, fields in found:
            text = " ".join(map(str, (who, event, *fields.values())))
            self._unasked.note_seen(text)
            self._account.note_seen(text, is_error=False)
        return [fields for _, fields in found]

    def _note_error(self, error: BaseException) -> None:
        """Note that the test has got an error. The trouble behind that error then fails nothing."""
        self._unasked.note_seen(str(error))
        # A refusal stands only for a trouble that its text tells of, as that of a parked run does.
        self._account.note_seen(f"{type(error).__name__}: {error}", is_error=not isinstance(error, Refused))

    def expect_failure(self, kind: FailureKind = Exception, node: Any = None, within: TimeSpan = 3.0) -> str:
        """Wait for a handler to raise an exception that no caller receives, and return the error message.

            virtual.tell(shop, Sell(item="unknown"))
            assert "unknown" in virtual.expect_failure(KeyError, shop)

        For example, no caller receives the exception if the message was sent with `tell`.

        If a matching failure has already happened, its error message is returned. Otherwise, virtual time advances
        until one happens. Each failure is returned only once.

        This method also calls `allow_failures(kind, node)`, so that matching failures do not fail the test.

        Raises:
            AssertionError: There was no such failure in `within` virtual seconds.
        """
        __tracebackhide__ = True
        name = None if node is None else name_of(node)
        self._unasked.allow(kind, name)
        self._account.allow(kind, name)
        what = f"the failure {getattr(kind, '__name__', repr(kind))} did not occur outside of an ask"
        self.until(partial(self._unasked.has_allowed, kind, name), within, what)
        return self._unasked.take(kind, name).text

    def allow_failures(self, kind: FailureKind = Exception, node: Any = None) -> None:
        """Say that an exception of an actor, or another trouble such as a dead letter, is meant.

        Otherwise the trouble fails the test, unless the test has got it as an error. Unlike `expect_failure`, this
        method does not require that a failure happens.

        Args:
            kind: The failures to allow: an exception class, a tuple of such classes, or a substring of the report,
                such as `"wrong_type"` or the name of a message.
            node: Allow only the failures of this node or entity.
        """
        name = None if node is None else name_of(node)
        self._unasked.allow(kind, name)
        self._account.allow(kind, name)

    def tally(self) -> tuple[int, int] | None:
        """Return None. The subclass `Simulated` overrides this method to count its random faults."""
        return None

    def story(self, *, whole: bool = False) -> str:
        """Return a report of the test so far: all faults, all restarts and the latest log events, one per line.

        With `whole=True`, the text includes all log events instead of only the latest.
        """
        return self._story.text(whole=whole)

    def _all_cells(self) -> list[Cell]:
        return [cell for kernel in self._backend.kernels().values() for cell in kernel.cells.values()]

    def _cell(self, name: str) -> Cell:
        cells = {cell.name: cell for cell in self._all_cells()}
        if name not in cells:
            raise ValueError(f"there is no actor {name!r} now.{did_you_mean(name, cells)}")
        return cells[name]

    def _busiest(self) -> str:
        cells = sorted(self._all_cells(), key=lambda cell: (-cell.handled, cell.name))
        return ", ".join(f"{cell.name} ({cell.handled})" for cell in cells[:3])

    # --- the end of a test
    def _end_test(self, *, has_failed: bool) -> None:
        """Report the troubles so far. Raise AssertionError for them, unless the test has failed."""
        __tracebackhide__ = True
        is_first = not self.__has_ended
        self.__has_ended = True
        failures = self._unasked.take_report()
        if failures and not has_failed:
            self._account.close(Expectations(), ())  # it has the same failures, and a test fails only once
            raise AssertionError(failures)
        if unexplained.mode == "ignore":
            return
        expectations = Expectations()
        if is_first and not has_failed:
            self._await_stragglers()
            self._unasked.take_report()  # the account judges these failures: it knows what the test has seen before
            if self._clients is not None:
                self._clients.note_failed_tasks()
            if self.__invariants is not None:
                self.__invariants.subjects.add_to(expectations, self._account.created)
        troubles = self._account.close(expectations, [*self._kinds, *self._environments, *self._sharded])
        if not has_failed:
            unexplained.report(troubles)

    def _await_stragglers(self) -> None:
        """Let time pass until each node is ready and each handler that keeps a mailbox shut has ended, or give up."""
        __tracebackhide__ = True
        if self._escapes or (self.__invariants is not None and self.__invariants.error is not None):
            return  # the test has expected an error after which no time can pass
        end_ns = self.now_ns + to_ns(PATIENCE_S)
        stragglers = self._stragglers()
        with self._after_test() if stragglers else nullcontext():
            while stragglers and self.now_ns < end_ns:
                self._advance(STRAGGLERS_S, lambda: False)
                stragglers = still_there(stragglers, self._stragglers())
        self._account.add_stragglers(stragglers)

    def _after_test(self) -> AbstractContextManager[object]:
        """Return the guard for the time after the test. Its patches have gone, so an actor might call real code."""
        self.allow_failures(SimulationEscape)
        return effects_refused(EffectGuard(is_on=lambda: self._is_running, error_for=SimulationEscape))

    def _stragglers(self) -> dict[Straggler, Trouble]:
        return stragglers_in(self._backend.unready(), self._work())

    def _work(self) -> dict[str, ActorWork]:
        """Return the unfinished work of the processes, except of those that the test has paused or damaged."""
        backend = self._backend
        kernels = [each for name, each in backend.kernels().items() if backend.is_unharmed(name)]
        return {actor: work for kernel in kernels for actor, work in work_of(kernel).items()}

    # --- as a context
    def guard(self) -> AbstractContextManager[list[str]]:
        """Return a context manager within which `os._exit` fails the calling actor, and does not end pytest.

        The subclass `Simulated` overrides this method to detect nondeterministic calls such as `time.time()`.
        """
        return exits_raised(lambda: self._is_running, self._escapes)

    def __enter__(self) -> Self:
        self._guard = ExitStack()
        self._escapes = self._guard.enter_context(self.guard())
        self._guard.enter_context(watching_dropped())
        capture.listen(self._libraries)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, place: TracebackType | None
    ) -> None:
        __tracebackhide__ = True
        try:
            if error is None:
                self._end_test(has_failed=False)
        except AssertionError as failure:
            error = failure
            raise
        finally:
            self._close(kind, error, place)

    def _close(
        self, kind: type[BaseException] | None, error: BaseException | None, place: TracebackType | None
    ) -> None:
        __tracebackhide__ = True
        self.__invariants = None  # the test has got its error already, and the clients need time to close
        try:
            if self._clients is not None:
                self._escapes.clear()  # the test has got them already
                self._clients.close()
            for kernel in self._backend.kernels().values():
                world: Any = kernel.world
                world.steps.unload()  # a step that waits in a thread would keep the whole stage in memory
            self._backend.heap.run_closers()
        finally:
            capture.leave(self._libraries)
            self._guard.__exit__(kind, error, place)
        if error is not None:  # a user without the fixture gets no report of pytest
            error.add_note(f"what happened:\n{self.story()}")
        else:
            self._end_test(has_failed=False)  # for the troubles of the closing clients


def in_virtual_time() -> Stage:
    """Return a stage without faults, for `with`. Each run of the same test is the same."""
    return Stage(lambda stage, story: VirtualBackend(stage.fill, story.heard))


def _names(given: Any) -> Any:
    """Return the name, or the tuple of names, for a link that was given as names, refs or probes."""
    return tuple(map(name_of, given)) if isinstance(given, (list, tuple)) else name_of(given)


def stage_settings(kind: type[Actor], given: dict[str, Any]) -> dict[str, Any]:
    """Convert the settings for `Stage.add` as a topology does: `"30d"` becomes a `Duration`. Raises TypeError.

    An object that no file could hold stays as it is, so a test can give a `timedelta`, a model or a fake.
    """
    settings = describe(kind).settings
    converted = dict(given)
    for name, value in given.items():
        if isinstance(value, type) and settings[name].type == MachineName:  # a peer stores the name of its machine
            converted[name] = f"{value.__module__}:{value.__qualname__}"
        if value is None or not _is_written(value):
            continue
        try:
            converted[name] = typed(value, settings[name].type, is_code=True)
        except WrongValueError as error:
            is_whole = isinstance(value, float) and value.is_integer() and fits(settings[name].type, int(value))
            is_of_type = is_whole or fits(settings[name].type, value)  # Python has written `1e9` for a whole number
            if (
                error.path
                or not is_of_type
                or any(map(has_rules, (settings[name].type, *arms_of(settings[name].type))))
            ):
                raise TypeError(f"{kind.__name__}: the setting {join(name, *error.path)}: {error}") from None
    return converted


def _is_written(value: Any) -> bool:
    """Return whether a value has only the types of YAML."""
    if value.__class__ is list:
        return all(map(_is_written, value))
    if value.__class__ is dict:
        return all(map(_is_written, (*value, *value.values())))
    return value is None or value.__class__ in (str, int, float, bool)
