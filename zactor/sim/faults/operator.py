"""The simulated operator does one procedure at a time, and watches the topology as `zactor ps` shows it.

A procedure (`procedures.py`) begins and ends with a healthy topology: every node is ready, and no actor warns. The
nemesis goes on meanwhile, unless the procedure needs calm. If faults keep the topology from getting healthy, the
nemesis must pause. A topology that does not get healthy even then is stuck.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any, TypeAlias, TypeVar, cast

from zactor.actor import Actor
from zactor.errors import Failure
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.queries.inspection import early_warnings
from zactor.message import CLIENT_NUMBER, Message, Ref
from zactor.replication.member import Member
from zactor.replication.members.resizing import ROUND_S, ResizeVerdict, decide
from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, IntegerRng
from zactor.sim.launcher import SimLauncher
from zactor.sim.trace import FAULT
from zactor.sim.virtual import Outside
from zactor.sim.world import Simulation
from zactor.topology.trials import Fault

T = TypeVar("T")

Steps: TypeAlias = Generator[int, None, T]
"""A procedure as a generator: it yields the nanoseconds to wait, and returns a `T`."""

OPERATOR = "@operator"

SLIPS = frozenset({"discard"})
"""The procedures that need no healthy topology: they may come at any moment."""

LOOK_NS = 50 * MILLISECOND_NS
HEALTHY_NS = 600 * MILLISECOND_NS
"""The time for which a topology must look healthy. Members look at their group twice a second."""

SHAKEN_NS = 3 * SECOND_NS
"""How long the operator waits under faults, before the nemesis must pause."""


class Stuck(Exception):
    """An operator's procedure gave up, because the topology did not reach the expected state in time."""


class SimOperator:
    """Runs the procedures of a schedule in simulated time, and gives procedures their means to wait, ask and stop.

    `patience_ns` limits each wait without faults. `stuck` says why the operator gave up, or is "". `added` has the
    replicas that the current procedure added: the topology is not healthy until these count in quorums.
    """

    def __init__(self, sim: Simulation, launcher: SimLauncher, nemesis: Nemesis, patience_ns: int) -> None:
        self.sim = sim
        self.launcher = launcher
        self.nemesis = nemesis
        self.rng = IntegerRng(sim.stream("operator"))
        self.stuck = ""
        self.added: set[str] = set()
        self._patience_ns = patience_ns
        self._steps: Steps[None] | None = None

    # --- the schedule
    @property
    def is_done(self) -> bool:
        """Whether the operator has finished all procedures, or has given up."""
        return self._steps is None

    def schedule(self, faults: Sequence[Fault], do: Callable[[Fault], Steps[bool]]) -> None:
        """Plan procedures at their times from now, one after another. `do` gives a procedure's steps."""
        if not faults:
            return
        kernel = self.sim.boot(OPERATOR, CLIENT_NUMBER, 1000).kernel
        kernel.life.add(OPERATOR, Outside, {}, {}, None)
        self.launcher.publish()
        self._steps = self._work(sorted(faults, key=lambda fault: fault.at_ns), do)
        self._go_on()

    def _work(self, faults: Iterable[Fault], do: Callable[[Fault], Steps[bool]]) -> Steps[None]:
        sim = self.sim
        begun_ns = sim.now_ns
        for fault in faults:
            yield max(0, begun_ns + fault.at_ns - sim.now_ns)
            try:
                self.nemesis.spare_data()
                if fault.do not in SLIPS:
                    yield from self.until_healthy()
                    self.nemesis.spare_data()
                sim.trace.value(sim.now_ns, 0, FAULT, str(fault))
                is_done = yield from do(fault)
                sim.acted[fault.do] += 1 if is_done else 0
                self.nemesis.note(fault, is_done=is_done)
                if fault.do not in SLIPS:
                    yield from self.until_healthy()
            except Stuck as error:
                raise Stuck(f"{fault}: {error}") from None
            self.added.clear()
            self.nemesis.spare_nothing()

    def _go_on(self) -> None:
        assert self._steps is not None
        try:
            self.sim.push(self.sim.now_ns + next(self._steps), self._go_on)
        except StopIteration:
            self._steps = None
        except Stuck as error:
            self._steps = None
            self.stuck = str(error)

    # --- watching
    def cells(self) -> dict[str, Cell]:
        """Return the kernel's cell of each ready node, by name, without the internal children of sharded nodes."""
        cells = {}
        for member in self.launcher.members.values():
            if member.world is None:
                continue
            below_sharded = tuple(f"{each.name}/" for each in member.process.instances if each.sharding)
            for name in sorted(member.ready):
                if not name.startswith(below_sharded):
                    cells[name] = member.world.kernel.cells[name]
        return cells

    def actor(self, name: str) -> Actor | None:
        """Return the actor of a ready node instance, or None."""
        cell = self.cells().get(name)
        return None if cell is None else cell.actor

    def until(self, lack: Callable[[], str], lasting_ns: int = 0) -> Steps[None]:
        """Wait until `lack`, which describes a missing condition, has returned "" for `lasting_ns`.

        After `SHAKEN_NS` the nemesis is calmed. Raises `Stuck` if the condition is still missing `patience_ns` later.
        """
        sim = self.sim
        begun_ns = since_ns = sim.now_ns
        while (text := lack()) or sim.now_ns < since_ns + lasting_ns:
            if text:
                since_ns = sim.now_ns
                self._check_patience(begun_ns, text)
            yield LOOK_NS

    def _check_patience(self, begun_ns: int, text: str) -> None:
        if self.sim.now_ns > begun_ns + SHAKEN_NS + self._patience_ns:
            raise Stuck(
                "the simulated operator (a script that administers the system during the run) is stuck, although no "
                f"fault was injected for {self._patience_ns // SECOND_NS} s. It is waiting because of this: {text}"
            )
        if self.sim.now_ns > begun_ns + SHAKEN_NS:
            self.nemesis.calm()

    def until_healthy(self) -> Steps[None]:
        """Start the processes that faults have stopped, and wait until the topology is healthy. Raises `Stuck`.

        Healthy means that all nodes are ready, no node warns, and all replicas have caught up with their leaders.
        """
        self.nemesis.bring_back()
        members = [cell.actor for cell in self.cells().values() if isinstance(cell.actor, Member)]
        applied = {each.own_name.partition("/")[0]: each.applied for each in members if each.is_serving}
        yield from self.until(lambda: self._sickness(applied), HEALTHY_NS)

    def _sickness(self, applied: dict[str, int]) -> str:
        if missing := self.launcher.missing():
            return f"not ready: {', '.join(missing)}"
        for name, cell in self.cells().items():
            for warning, text in early_warnings(cell).items():
                return f"{name} warns of {warning}: {text}"
            actor = cell.actor
            if isinstance(actor, Member) and not (actor.has_group and actor.core.leader):
                return f"{name} has no leader"
            if isinstance(actor, Member) and actor.applied < applied.get(name.partition("/")[0], 0):
                return f"{name} does not catch up: {actor.status()}"
            if isinstance(actor, Member) and actor.is_serving:
                for late in sorted((self.added & actor.regrouping.eligible) - actor.regrouping.voters):
                    return f"{late} does not count in the quorums of {name}"
        return ""

    # --- acting
    def stop(self, names: Iterable[str]) -> Steps[None]:
        """Stop the processes of these nodes."""
        for process in self.nemesis.processes(list(names)):
            self.launcher.stop(process)
        yield LOOK_NS

    def start(self, names: Iterable[str]) -> None:
        """Start the processes of these nodes again."""
        for process in self.nemesis.processes(list(names)):
            self.launcher.let(process)

    def pause(self, least_ms: int, most_ms: int) -> Steps[None]:
        """Wait for a random time between `least_ms` and `most_ms`."""
        yield self.rng.between(least_ms, most_ms) * MILLISECOND_NS

    def ask(self, names: Iterable[str], message: Message[T], timeout_s: float) -> Steps[dict[str, T | BaseException]]:
        """Ask several nodes at once. Return the answer or the failure of each."""
        caller = self.sim.processes[OPERATOR].kernel.cells[OPERATOR].actor
        assert caller is not None, "it has had its book since it began"
        waits = {name: cast("Wait", caller.ask(Ref(name), message, timeout_s)) for name in names}
        for wait in waits.values():
            wait.notify = wait.notify or (lambda _wait: None)
        while not all(wait.done for wait in waits.values()):
            yield LOOK_NS // 5
        return {name: wait.error or wait.value for name, wait in waits.items()}

    def agree(self, names: Sequence[str], message: Message[ResizeVerdict], within_ns: int = 0) -> Steps[ResizeVerdict]:
        """Ask nodes a resizing message as `up` does, until the verdict is yes or no, or `within_ns` is over."""
        begun_ns = self.sim.now_ns
        while True:
            answers: dict[str, Any] = yield from self.ask(names, message, 0.5)
            verdict = decide(
                {
                    name: ResizeVerdict("pass", str(each)) if isinstance(each, Failure) else each
                    for name, each in answers.items()
                }
            )
            if verdict.word in ("yes", "no") or (within_ns and self.sim.now_ns > begun_ns + within_ns):
                return verdict
            self._check_patience(begun_ns, f"{type(message).__name__}: {verdict.text}")
            yield int(ROUND_S * SECOND_NS)
