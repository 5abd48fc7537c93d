"""A stage in the simulator, on which a test or its seed causes faults, and a test scripts the order of messages."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, TypeVar, cast, overload

import msgspec

from zactor.kernel.caller import filter_timers
from zactor.kernel.cell import Cell
from zactor.kernel.scheduler import Kernel
from zactor.message import Message
from zactor.sim.faults import swarm
from zactor.sim.guards.effects import EffectGuard, effects_refused
from zactor.sim.guards.escapes import check_libraries, guarded, noted_escape
from zactor.sim.guards.held_open import held_open
from zactor.sim.heap import SECOND_NS, Heap
from zactor.sim.holding import Holding, MessageSelection, WaitingLetter, means
from zactor.sim.launcher import SimLauncher
from zactor.sim.world import Knobs, ProcessWorld, Simulation
from zactor.testing import library_setting
from zactor.testing.held import HeldMessage, held_message
from zactor.testing.probe import WITHIN_S, Probe, also_named, name_of
from zactor.testing.stage import OUTSIDE, PATIENCE_S, Stage
from zactor.testing.stateful_nodes import RUN_CRASHES
from zactor.testing.story import shown
from zactor.testing.timers import TimerHolding, TimerSelection
from zactor.testing.worlds import SimulatedBackend
from zactor.topology.model import PEER_TIMEOUT_NS, Instance, Process
from zactor.topology.plugins.registry import did_you_mean, find
from zactor.topology.trials import FAULTS, ON_REQUEST, Fault, fault_without_time
from zactor.units import TimeSpan, to_ns, to_seconds

FOR_EVER_NS = 1 << 60
"""The duration of a fault that lasts until `heal`."""

REACTION_S = 1.0
"""The most virtual seconds for which a step of a script waits until its process is idle. A flooded process never is."""

M = TypeVar("M", bound=Message[Any])


class Simulated(Stage):
    """Runs actors in virtual time like `Stage`, and can also inject faults. Get it from the fixture `simulated`.

    The seed determines the network's latency, the behaviour of disks, the start-up of processes, and the values of
    `rng`.

        simulated.kill("counter")
        assert simulated.ask("counter", Add(amount=3)) == 5

    A fault always affects a whole process. If you give no duration, the fault lasts until you call `heal`. As the
    target of a fault, you can name:

    - A process, or a node that runs in the process.
    - An entity (the actor for one key, such as `carts:ada`), or a node that is replicated with the option `copies`.
      The fault then affects the process that currently serves that entity or node.

    You can also script an exact order of events. The method `hold` stops messages on their way, and `deliver`, `lose`
    and `release` decide what happens to them. To choose which timer fires next, call `hold_timers`, and then
    `until_timer`.

    Args:
        knobs: Fixed values for the simulation's parameters, such as latency. By default they are chosen at random from
            the seed.
    """

    _backend: SimulatedBackend

    def __init__(
        self, seed: int, peer_timeout_s: TimeSpan = PEER_TIMEOUT_NS / SECOND_NS, knobs: Knobs | None = None
    ) -> None:
        self.seed = seed
        self._real_folders: list[Path | str] = [*library_setting.temporary_folders()]
        self._effects = EffectGuard(self._real_folders, "with simulated.real_folders.append(...)", self._runs_actors)
        self._unsearched: list[Instance] = []  # their modules may hold something open
        self._holding: Holding | None = None  # made by the first `hold`, so that other tests do not pay for it
        self.__timers = TimerHolding(self.__is_up)
        self._holds_timers = False
        knobs = knobs or swarm.draw_knobs(Heap(seed).stream("knobs"))
        timeout_ns = to_ns(peer_timeout_s)
        super().__init__(
            lambda stage, story: SimulatedBackend(Simulation(seed, knobs, timeout_ns), stage.fill, story.heard)
        )
        self._backend.nemesis.did = self._did
        self._backend.nemesis.struck = self._struck
        self._drawn: list[Fault] | None = None
        self._happened: list[Fault] = []
        self._held: dict[str, str] = {}  # the process that an entity meant when it was killed or paused
        self._rng = self._backend.heap.stream("test")

    @property
    def rng(self) -> random.Random:
        """A random generator for the test itself. It depends on the seed, and is not shared with any actor."""
        return self._rng

    @property
    def real_folders(self) -> list[Path | str]:
        """The folders whose real files the actors may use. The list begins with pytest's folder for `tmp_path`."""
        return self._real_folders

    @property
    def sim(self) -> Simulation:
        """The underlying `Simulation`, in which the processes of this test run."""
        return self._backend.sim

    @property
    def launcher(self) -> SimLauncher:
        """The simulated launcher, which starts and restarts processes."""
        return self._backend.launcher

    @property
    def faults(self) -> Counter[str]:
        """How often each kind of fault has happened so far.

        A fault that is only scheduled is not counted yet. For example, a fault that is set to happen during the next
        write to disk is counted when that write happens.
        """
        return Counter(fault.do for fault in self._happened)

    def tally(self) -> tuple[int, int] | None:
        """Count how many of the random faults have happened so far.

        This counts the faults that you have scheduled with the method `trouble`. The result is the pair of numbers
        `(happened, not_happened)`, or None if you have not called `trouble`.
        """
        if self._drawn is None:
            return None
        happened = len({*map(id, self._drawn)} & {*map(id, self._happened)})
        return happened, len(self._drawn) - happened

    @property
    def trace(self) -> str:
        """A hash of all events of the simulation so far. The same seed and the same code always give the same hash."""
        return self.sim.trace.hexdigest()

    @contextmanager
    def guard(self) -> Iterator[list[str]]:
        """Return a context manager that detects where actors reach the real world, as by `time.time()` or a file.

        Inside the `with` block, such a call raises `SimulationEscape`.
        """
        check_libraries(library_setting.names, "the option zactor_libraries")
        clocks = guarded(self._runs_actors, lambda: self.now_ns, self.seed or 0, libraries=library_setting.names)
        with effects_refused(self._effects), clocks as escapes:
            try:
                yield escapes
            finally:
                self.sim.end_handlers()

    def _after_test(self) -> AbstractContextManager[object]:
        return nullcontext()  # the stage's own guard is still on

    def _place(self, instance: Instance, process: str) -> None:
        super()._place(instance, process)
        self._unsearched.append(instance)

    @contextmanager
    def _running(self) -> Iterator[None]:
        if self._unsearched:
            kinds = (
                self._kinds[each.name][0] if each.name in self._kinds else find(each.kind, Path(each.folder))
                for each in self._unsearched
            )
            if held := held_open(self._effects, kinds):
                raise noted_escape(held)
            self._unsearched.clear()
        with super()._running():
            yield

    def _runs_actors(self) -> bool:
        """Return whether actors' code runs now. An app is no actor, and may use threads and files."""
        return self._is_running and not (self._clients is not None and self._clients.loop.is_running())

    # --- faults
    def kill(self, node: Any, *, stay: bool = False) -> None:
        """Kill a process, as `kill -9` does.

        By default the process restarts automatically. With `stay=True`, it stays down until you call `start`.
        """
        node = self._remembered(node)
        self.do("kill", node)
        if stay:
            self.launcher.hold(self._home(node))

    def power(self, node: Any) -> None:
        """Simulate a power failure for a node's process. Writes that were not synced are lost or only partly stored."""
        self.do("power", node)

    @also_named(run="node")
    def start(
        self,
        node: Any,
        message: Message[Any] | None = None,
        timeout_s: TimeSpan = 5.0,
        *,
        again: bool = False,
        idempotency_key: str | None = None,
    ) -> Any:
        """Restart a process that was stopped by `kill(node, stay=True)`, or start a workflow run.

        This method has two separate uses:

        - `start("counter")` restarts the process of the node `counter`.
        - `start("orders:17", message)` starts the run `17` of the workflow `orders`, as `Client.start` does.
        """
        if message is not None:
            return super().start(node, message, timeout_s, again=again, idempotency_key=idempotency_key)
        return self.launcher.let(self._held.pop(name_of(node), "") or self._home(node))

    def crash_at_every_await(self, node: Any) -> None:
        """Test that the workflow `node` survives a crash at each `await`.

        Call this method before you start a run of the workflow. The workflow's process then crashes whenever a run
        stores its progress: at each `await`, and at the end of the run. The process restarts at once, and the run
        recovers from its stored progress.

        Because of these crashes, each step of the workflow is executed twice. So your test can check that the steps are
        safe to repeat.
        """
        self.begin()
        if name_of(node) not in self._sharded:
            raise ValueError(f"there is no workflow {name_of(node)!r}.{did_you_mean(name_of(node), self._sharded)}")
        names = {each.name for each in self._sharded[name_of(node)]}
        self._logs_debug |= names
        crash_after_turns = RUN_CRASHES.get("crash_at_every_await")
        crash_after_turns(self.sim, self.launcher, names, self._struck)

    def pause(self, node: Any, for_s: TimeSpan | None = None) -> None:
        """Pause a process, as SIGSTOP does: for `for_s` seconds, or until `resume` or `heal`."""
        self.do("pause", self._remembered(node), for_s=for_s)

    def resume(self, node: Any) -> None:
        """Let a paused process go on, as SIGCONT does."""
        world = self.sim.processes[self._held.pop(name_of(node), "") or self._home(node)]
        if world.missed is not None:
            with self._running():
                world.resume()
            self._raise_if_broken()

    def partition(self, node: Any, *others: Any, for_s: TimeSpan | None = None, one_way: bool = False) -> None:
        """Cut the network between a node and others.

        Messages across the cut are delayed at first, and are lost if the connection times out.

        Args:
            others: The nodes on the other side. The default is all other nodes, and the test.
            for_s: The duration. By default the cut lasts until `heal`.
            one_way: Cut only the direction from `node` to the others.
        """
        self.do("partition", node, others=others or ("*",), for_s=for_s, one_way=one_way)

    def do(
        self, kind: str, *nodes: Any, others: tuple[Any, ...] = (), for_s: TimeSpan | None = None, **more: Any
    ) -> None:
        """Inject a fault now, given its name: `simulated.do("pause", "store/0", for_s=2)`.

        `kind` is the name of the fault. The names are the same as under the key `nemesis` in a topology file.

        Args:
            others: For a network fault such as a partition, the nodes on the other side.
            for_s: The duration. By default the fault lasts until `heal`.
            more: Further fields of the fault, such as `one_way`.

        Raises:
            ValueError: `kind` is unknown, or the fault would have no effect, for example on a process that is down.
        """
        self.begin()
        fault = self._with_apps(self._fault(kind, nodes, others, for_s, more))
        news: list[str] = []
        self._backend.nemesis.did = lambda _fault, what: news.append(what)
        try:
            self._backend.nemesis.schedule([fault])
            self._advance(0.0, lambda: bool(news))
        finally:
            self._backend.nemesis.did = self._did
        self._did(fault, news[0])
        if news[0] != "done":
            text = (
                "Possible causes: the target is not running, the target would exceed its restart limit, "
                "or the target has nothing that this fault could affect"
            )
            raise ValueError(
                f"cannot inject the fault `{kind}` into {', '.join(fault.nodes)} now, so nothing was done. {text}"
            )

    def trouble(self, seconds: TimeSpan, *kinds: str) -> None:
        """Schedule random faults for the next `seconds` of virtual time, and return immediately.

        Call `run` afterwards so that the faults happen, and then `heal` to end them.

        Args:
            kinds: The faults to choose from, such as `"kill"`. The default is all faults that destroy no durable data.
        """
        self.begin()
        for kind in kinds:
            _fault_kind(kind)
        spared = {"refuse", "rot", "misdirect", "stop", *ON_REQUEST}
        chosen = list(kinds) or [kind for kind in FAULTS if kind not in spared]
        nodes = [each.name for process in self._processes for each in process.instances]
        stream = self.sim.stream(f"trouble/{self.now_ns}")
        drawn = list(map(self._with_apps, swarm.draw_faults(stream, nodes, [OUTSIDE], to_ns(seconds), chosen)))
        self._drawn = [*(self._drawn or ()), *drawn]
        self._backend.nemesis.schedule(drawn)

    def heal(self) -> None:
        """End all temporary faults, such as partitions and pauses, and cancel the faults that are still scheduled.

        This also ends the effect of `hold` and `hold_timers`, and restarts the processes that were stopped by the fault
        named `"stop"`.

        These effects of faults remain:

        - A process that you killed with `kill(node, stay=True)` stays down until you call `start`.
        - Damaged data stays damaged.
        - A clock that has jumped or is drifting stays wrong.
        """
        if self._holding is not None:
            self.release()
        if self._holds_timers:
            self.release_timers()
        with self._running():
            self._backend.nemesis.disarm()
            self._backend.nemesis.heal()
            self._backend.nemesis.bring_back()
        self._raise_if_broken()

    # --- scripts
    def hold(self, source: Any = "*", target: Any = "*", *kinds: Callable[..., object]) -> None:
        """Hold back messages from `source` to `target` instead of delivering them, until you call `release` or `heal`.

            simulated.hold("peer/1", "peer/0", Vote)

        The hold applies to messages that arrive after this call.

        Holding one message can also delay later messages between the same two processes, because they wait behind it in
        a queue. There are three separate queues: one for small answers, one for large messages, and one for all other
        messages.

        If a connection breaks, for example because one of its processes ends, its held messages are lost. Heartbeats
        are not held, so the connection still looks healthy to both processes.

        Args:
            source: An actor, a node with all its replicas, a process, or a list of them. `*` means all actors and the
                test.
            target: The receivers, written in the same way as `source`. Messages within one process cannot be held.
            kinds: The message classes to hold. Their subclasses, and the answers to these messages, are held too. By
                default, all messages are held. A command or a query of your state machine, such as `Tally.add`, means
                the clients' messages that carry it to a peer.

        Raises:
            ValueError: There is no such node, or both ends are in one process.
        """
        selection = self._selection(source, target, kinds)
        if self._holding is None:
            self._holding = Holding()
            for world in self.sim.processes.values():
                self._holding.attach(world)
        self._holding.hold(selection)
        self._story.mark(self.now_ns, "script", f"hold each {selection}")

    def release(self, source: Any = "*", target: Any = "*", *kinds: Callable[..., object]) -> None:
        """Stop holding back messages. The arguments select the messages in the same way as in `hold`.

        The released messages arrive when the test next advances virtual time.

        If several calls of `hold` and `release` match a message, the last call decides. So you can hold all messages,
        and then release only those from one actor to another.
        """
        selection = self._selection(source, target, kinds)
        self._story.mark(self.now_ns, "script", f"release each {selection}")
        if self._holding is not None:
            self._holding.release(selection)

    def held(self, source: Any = "*", target: Any = "*", *kinds: Callable[..., object]) -> list[HeldMessage]:
        """Return the messages that `hold` is holding back, oldest first.

        The arguments select the messages in the same way as in `hold`. This call does not advance virtual time.
        """
        return [held_message(letter) for letter in self._waiting_letters(self._selection(source, target, kinds))]

    def deliver(
        self, source: Any = "*", target: Any = "*", *kinds: Callable[..., object], within: TimeSpan = WITHIN_S
    ) -> HeldMessage:
        """Deliver the next held message, and return it. The arguments select the message as in `hold`.

            assert simulated.deliver("peer/1", "peer/0", Vote).message.granted

        Any messages that are queued ahead of this message are delivered first. Virtual time then advances until the
        receiver has handled the message and synced its disk. If the receiver has sent messages meanwhile, the call also
        waits until each of them has arrived or is held.

        Raises:
            AssertionError: No such message was held in `within` virtual seconds.
            ValueError: The receiver is paused.
        """
        __tracebackhide__ = True
        holding, letter = self._next_letter(self._selection(source, target, kinds), within)
        if self._backend.is_paused(letter.lane.world.process):
            raise ValueError(f"{letter.lane.world.process} is paused, so it cannot receive messages: resume it first")
        message = held_message(letter)
        holding.deliver(letter)
        self._let_react(letter.lane.world)
        return message

    def lose(
        self, source: Any = "*", target: Any = "*", *kinds: Callable[..., object], within: TimeSpan = WITHIN_S
    ) -> list[HeldMessage]:
        """Drop the next held message (see `hold`). The arguments are the same as for `deliver`.

        ZeroMQ loses messages only when a connection breaks, so this call breaks the connection between the two
        processes. All other messages in transit between them are lost too, and unanswered requests fail with
        `ConnectionLost`. The processes reconnect at once, and `hold` remains in effect.

        Returns:
            All held messages that were lost, oldest first.

        Raises:
            AssertionError: No such message was held in `within` virtual seconds.
        """
        __tracebackhide__ = True
        holding, letter = self._next_letter(self._selection(source, target, kinds), within)
        sender = letter.lane.link.process
        receiver = letter.lane.world.process
        lost = [held_message(each) for each in holding.cut(sender, receiver)]
        for each in lost:
            what = f"the answer to {shown(each.message)}" if each.is_answer else shown(each.message)
            self._story.add(self.now_ns, each.target, f"never gets {what} from {each.source}")
        self._story.mark(self.now_ns, "script", f"break the connection of {sender} and {receiver}")
        self.sim.network.cut(sender, receiver)
        self.sim.network.cut(receiver, sender)
        self.run(0.0)  # both processes notice the end
        return lost

    def hold_timers(self, node: Any = "*", *kinds: Callable[..., Message[Any]]) -> None:
        """Prevent timers from firing. This applies to timers that were set with `Actor.after` or `Actor.every`.

            simulated.hold_timers("peer", ElectionTimeout)
            simulated.until_timer("peer/2", ElectionTimeout)  # only this peer times out

        To let one held timer fire, call `until_timer`. To let all timers fire normally again, call `release_timers` or
        `heal`. If a periodic timer was due several times during the hold, it fires only once to catch up.

        During the hold, the actors still handle messages and other timers, and can cancel a held timer. Sleeps and the
        timeouts of `ask` are not affected.

        Args:
            node: An actor, a node with all its replicas, or a list of them. `*` means all supported nodes. A node is
                not supported if it has one actor per key or uses the option `copies`.
            kinds: The classes of the timers' messages; by default all.

        Raises:
            ValueError: There is no such node, or the node is not supported.
        """
        selection = self._timer_selection(node, kinds)
        self._holds_timers = True
        for process, kernel in self._backend.kernels().items():
            if process[:1] != "@":
                filter_timers(kernel, self.__timers.holds)
        self.__timers.hold(selection)
        self._story.mark(self.now_ns, "script", f"hold each {selection}")

    def release_timers(self, node: Any = "*", *kinds: Callable[..., Message[Any]]) -> None:
        """Stop holding back timers. The arguments select the timers in the same way as in `hold_timers`.

        Overdue timers fire when the test next advances virtual time.
        """
        selection = self._timer_selection(node, kinds)
        self._story.mark(self.now_ns, "script", f"release each {selection}")
        self.__timers.release(selection)

    @overload
    def until_timer(self, node: Any, kind: Callable[..., M], within: TimeSpan = PATIENCE_S) -> M: ...

    @overload
    def until_timer(self, node: Any, kind: None = None, within: TimeSpan = PATIENCE_S) -> Any: ...

    def until_timer(
        self, node: Any, kind: Callable[..., Message[Any]] | None = None, within: TimeSpan = PATIENCE_S
    ) -> Any:
        """Advance virtual time until an actor has handled its next timer, and return the timer's message.

            simulated.until_timer("peer/0", ElectionTimeout)

        This applies to timers that were set with `Actor.after` or `Actor.every`. The timer fires at its normal time, so
        other timers may fire before it.

        To let only this timer fire, first block the timers with `hold_timers`. `until_timer` then unblocks the one
        timer that it waits for, and the others stay blocked.

        After the timer has fired, the call waits until the actor has synced its disk. It also waits until each message
        from the actor has either arrived or been stopped by `hold`.

        Args:
            node: An actor or a node. For a node, wait for the first timer of any of its replicas.
            kind: The class of the timer's message. The default is any class.

        Raises:
            AssertionError: No such timer fired in `within` virtual seconds.
        """
        __tracebackhide__ = True
        name = name_of(node)
        self._processes_meant(name)
        if self.is_sharded(name):
            raise ValueError(
                f"cannot wait for a timer of {name}: until_timer() does not support nodes that have one actor per key "
                "or use the option `copies`; use until(condition) instead"
            )
        fired: list[tuple[str, Any]] = []
        wanted = cast("type[Message[Any]] | None", kind)

        def note(actor: str, message: Any) -> None:
            if means(name, actor) and (wanted is None or isinstance(message, wanted)):
                fired.append((actor, message))

        before = self._story.on_timer
        self._story.on_timer = note
        self.__timers.let_one_pass(TimerSelection((name,), () if wanted is None else (wanted,)))
        try:
            self.until(lambda: bool(fired), within, f"{name} has no timer{f' {kind.__name__}' if kind else ''}")
        finally:
            self._story.on_timer = before
            self.__timers.let_one_pass(None)
        actor, message = fired[0]
        for process in self._processes_meant(actor):
            self._let_react(self.sim.processes[process])
        return message

    def fill(self, kernel: Kernel, process: Process) -> None:
        """Create the actors of `process`. zactor calls this method whenever a process starts or restarts.

        The new actors are added to the argument `kernel`, which is the object that runs the actors of one process.
        """
        super().fill(kernel, process)
        if self._holds_timers:
            filter_timers(kernel, self.__timers.holds)
        if self._holding is not None:
            self._holding.attach(self.sim.processes[process.name])

    def client(self, name: str) -> Probe:
        """Add a `Probe` (an actor that the test controls) that acts as a client.

        `name` must begin with `@`. If you pass `"*"` (all nodes) to a fault or to `hold`, this probe is affected too.
        """
        probe = super().client(name)
        if self._holding is not None:
            self._holding.attach(self.sim.processes[name])
        return probe

    def _selection(self, source: Any, target: Any, kinds: tuple[Any, ...]) -> MessageSelection:
        """Check the arguments of `hold`. Raises TypeError and ValueError.

        The calls declare `kinds` as callables, since a type checker takes the message of a `@method` for a function.
        """
        for kind in kinds:
            if not (isinstance(kind, type) and issubclass(kind, msgspec.Struct)):
                raise TypeError(
                    "cannot select the messages: the arguments after the sender and the receiver must be message "
                    f"classes; found {kind!r}. For example, write hold('sender', 'receiver', Vote)"
                )
        selection = MessageSelection(_names(source), _names(target), kinds)
        names = (*selection.sources, *selection.targets)
        processes = {process for name in names for process in self._processes_meant(name)}
        if len(processes) == 1 and "*" not in names:
            raise ValueError(
                f"cannot hold back a {selection}, since sender and receiver share a process. "
                "Only messages between processes can be held back, so give each actor its own process"
            )
        return selection

    def _timer_selection(self, node: Any, kinds: tuple[Any, ...]) -> TimerSelection:
        """Check the arguments of `hold_timers`. Raises TypeError and ValueError."""
        if isinstance(node, type) or not all(isinstance(kind, type) and issubclass(kind, Message) for kind in kinds):
            raise TypeError(
                "wrong arguments for selecting timers: expected a node or '*', and then message classes; found "
                f"{(node, *kinds)!r}"
            )
        selection = TimerSelection(_names(node), kinds)
        for name in selection.nodes:
            if self.is_sharded(name):
                raise ValueError(
                    f"the timers of {name} cannot be held: hold_timers() does not support keyed or replicated nodes "
                    "(nodes that have one actor per key or use the option `copies`)"
                )
            self._processes_meant(name)
        return selection

    def __is_up(self, cell: Cell) -> bool:
        return self._backend.kernels().get(cell.kernel.process) is cell.kernel

    def _processes_meant(self, name: str) -> set[str]:
        """Return the processes of the actors that a name in a script means. Raises ValueError if there is none.

        This starts no actor, so that a hold also gets the messages of `on_start`.
        """
        placed = {process.name: process.instances for process in self._processes} | self._waiting
        homes = {each.name: process for process, instances in placed.items() for each in instances}
        homes |= {process: process for process in (*placed, *self.sim.processes)}
        if ":" in name:
            raise ValueError(f"cannot select the single entity {name}: select its whole node, {name.partition(':')[0]}")
        found = {process for actor, process in homes.items() if means(name, actor) or means(actor, name)}
        if not found:
            raise ValueError(f"there is no node {name!r}.{did_you_mean(name, homes)}")
        return found

    def _waiting_letters(self, selection: MessageSelection) -> list[WaitingLetter]:
        return [] if self._holding is None else self._holding.waiting(selection)

    def _next_letter(self, selection: MessageSelection, within: TimeSpan) -> tuple[Holding, WaitingLetter]:
        """Let time pass until a selected message waits, and return the oldest. Raises AssertionError."""
        __tracebackhide__ = True
        holding = self._holding
        if holding is None:
            raise AssertionError(
                f"cannot deliver or lose a {selection}: the test is not holding back any messages; call hold(...) "
                "before the message is sent"
            )
        self.run(within, until=lambda: bool(holding.waiting(selection)))
        letters = holding.waiting(selection)
        if not letters:
            others = Counter(
                f"{type(each.message).__name__} from {each.source} to {each.target}" for each in self.held()
            )
            listed = ", ".join(f"{count} {what}" for what, count in others.items()) or "nothing"
            raise AssertionError(
                f"waited {to_seconds(within):g} s, but hold(...) caught no {selection}; currently held: {listed}"
            )
        return holding, letters[0]

    def _let_react(self, world: ProcessWorld) -> None:
        """Let time pass until a process is idle, and the frames that it has sent have arrived."""
        __tracebackhide__ = True
        self._advance(REACTION_S, partial(self._backend.is_idle, world))
        self.run(max(0, self._backend.last_arrival_ns(world) - self.now_ns + 1) / SECOND_NS)

    def _fault(
        self, kind: str, nodes: tuple[Any, ...], others: tuple[Any, ...], for_s: TimeSpan | None, more: dict[str, Any]
    ) -> Fault:
        about = _fault_kind(kind)
        if (about.aim == "between") != bool(others):
            hint = "pass the nodes on the other side as others=(...)" if not others else "leave out `others`"
            raise ValueError(
                f"the fault `{kind}` applies {'between nodes' if not others else 'to individual nodes'}: {hint}"
            )
        for_ns = FOR_EVER_NS if for_s is None else to_ns(for_s)
        return Fault(
            at_ns=0,
            do=kind,
            nodes=tuple(map(self._node, nodes)),
            others=tuple(map(self._node, others)),
            for_ns=for_ns if "for" in about.needs else 0,
            **more,
        )

    def _with_apps(self, fault: Fault) -> Fault:
        """Extend a network fault to the clients of apps. Such a client is on the side of its app's node."""
        if not fault.others:
            return fault
        nodes = (*fault.nodes, *self._clients_of_apps(fault.nodes))
        others = (*fault.others, *self._clients_of_apps(fault.others))
        return msgspec.structs.replace(fault, nodes=nodes, others=others)

    def _clients_of_apps(self, nodes: Iterable[str]) -> tuple[str, ...]:
        apps = {} if self._clients is None else self._clients.apps
        return tuple(apps[node].client_name for node in nodes if node in apps)

    def _node(self, node: Any) -> str:
        """Return the name by which the nemesis knows the process of a node: the name of its first instance."""
        name = name_of(node)
        if name[:1] in ("*", "@"):
            return name
        home = self._home(name)
        return next(each.instances[0].name for each in self._processes if each.name == home)

    def _remembered(self, node: Any) -> Any:
        """Return the process of an entity, and remember it, since its shard may move. Any other name stays."""
        self.begin()
        if not self._is_entity(name_of(node)):
            return node
        home = self._held[name_of(node)] = self._home(node)
        return home

    def _home(self, node: Any) -> str:
        """Return the name of the process that is called so, runs that node, or serves that entity."""
        self.begin()
        name = name_of(node)
        if self._is_entity(name):
            name = self._leader(name).name
        homes = {each.name: process.name for process in self._processes for each in process.instances}
        homes |= {process.name: process.name for process in self._processes}
        if name not in homes:
            raise ValueError(f"there is no node {name!r}.{did_you_mean(name, homes)}")
        return homes[name]

    def _did(self, fault: Fault, what: str) -> None:
        if what == "done" and not fault.writing:
            self._struck(fault)

    def _struck(self, fault: Fault) -> None:
        self._happened.append(fault)
        self._story.mark(self.now_ns, "nemesis", fault_without_time(str(fault)))


def _names(given: Any) -> tuple[str, ...]:
    """Return the names for one end of a path: an actor, or several."""
    if isinstance(given, type):
        raise TypeError(
            f"cannot select the messages: expected a source and a target before the class {given.__name__}, for "
            f"example hold('sender', 'receiver', {given.__name__}); write '*' for any sender or any receiver"
        )
    if isinstance(given, set | frozenset):
        return tuple(sorted(map(name_of, given)))
    return tuple(map(name_of, given)) if isinstance(given, list | tuple) else (name_of(given),)


def _fault_kind(kind: str) -> Any:
    if kind not in FAULTS:
        raise ValueError(f"there is no fault {kind!r}.{did_you_mean(kind, FAULTS)} The faults are: {', '.join(FAULTS)}")
    return FAULTS[kind]
