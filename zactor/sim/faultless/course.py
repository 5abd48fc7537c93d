"""The course of a run without faults: the clients work and are stopped, and the system must come to rest.

A kill erases the evidence of a leak, and a fault explains any timeout. So only this run can show a system that falls
behind, or work that always fails. `rest.py` and `outcomes.py` have these two rules.

Most systems are healthy, and for them the run must be cheap. So the clients' time is doubled only while something looks
wrong, and a trouble is reported only after the whole time.

A fault may also leave a system in a state that no client notices. So the same course follows single faults, and what
it finds only then is a remark.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterator

import msgspec
from msgspec.structs import replace

from zactor.account.troubles import Trouble, node_of
from zactor.kernel.scheduler import Kernel
from zactor.sim.faultless.outcomes import OutcomeWitness
from zactor.sim.faultless.rest import (
    PACE_PERCENT_MIN,
    Inventory,
    endless_traffic,
    files_of,
    growing,
    holdings_of,
    quickening,
    unfinished_in,
)
from zactor.sim.faults.targets import FaultTargets
from zactor.sim.heap import SECOND_NS
from zactor.sim.results.seen import ClientHistory
from zactor.sim.world import Simulation
from zactor.topology.trials import Fault

FIRST_LOOK_NS = SECOND_NS // 10
LOOK_NS_MAX = 2 * SECOND_NS
"""The time between two looks at a system that comes to rest is doubled, from the first of these times to the second."""

EVENTS_MIN = 5000
"""The clients may work for as many events as the long run has had, and at least for so many."""

HALVINGS = 3

WHOLE_EVERY = 10
"""In one of so many seeds the clients work for the whole time in any case, which shows slow leaks and rare work."""

REST_EVENTS_MAX = 100_000
"""Messages that keep their pace for so many events count as endless, also before `heal` is over."""

FAULT_NS = SECOND_NS
RECOVERED_NS = 4 * SECOND_NS
"""A single fault comes after the first of these times, and lasts as long. The course begins after the second."""

KILLS_MAX = 3

GoOn = Callable[[int, Callable[[], bool] | None], None]
"""Lets so many nanoseconds pass, or fewer once the function returns True."""


class ClientLoad(msgspec.Struct, frozen=True):
    """How long the clients work without faults: for so many events, or for the plan's `for_ns` if that ends earlier.

    If nothing looks wrong, they stop after a part of that, which is halved `halvings` times. While some work has only
    failed, they go on beyond these events.
    """

    events: int
    halvings: int = 0


def load_after(seed: int, long_events: int) -> ClientLoad:
    """Return the load of the seed whose long run has had so many events."""
    return ClientLoad(max(long_events, EVENTS_MIN), 0 if seed % WHOLE_EVERY == 1 else HALVINGS)


def single_faults(targets: FaultTargets) -> Iterator[tuple[str, tuple[Fault, ...]]]:
    """Yield the name and the faults of each run that shows what a fault leaves behind.

    A kill also erases what an earlier one has left, so each has a run of its own.
    """
    victims = {node_of(name): name for name in reversed(targets.nodes)}
    for name in list(victims.values())[:KILLS_MAX] if "kill" in targets.kinds else ():
        yield f"a kill of {name}", (Fault(at_ns=FAULT_NS, do="kill", nodes=(name,)),)
    nodes = tuple(targets.nodes)
    full = Fault(at_ns=FAULT_NS, do="full_disk", nodes=nodes, for_ns=FAULT_NS)
    split = (replace(full, do="partition", nodes=(name,), others=nodes, then_cut=True) for name in nodes[:KILLS_MAX])
    if faults := tuple(each for each in (full, *split) if each.do in targets.kinds and nodes):
        yield "a partition and full disks", faults


class FaultlessCourse:
    """Drives one run without faults. Call `work`, end the clients, and then call `rest`."""

    def __init__(self, sim: Simulation, history: ClientHistory, witness: OutcomeWitness, go_on: GoOn) -> None:
        self._sim = sim
        self._history = history
        self._witness = witness
        self._go_on = go_on
        self._first = self._inventory()
        self._half = self._first
        self._began_s = self._now_s()
        self._half_s = self._began_s
        self._ended_s = self._began_s
        self._is_whole = False
        self._quickening: dict[tuple[str, str], int] = {}  # by node and class: the count of the second half

    def work(self, load: ClientLoad, for_ns: int, has_ended: Callable[[], bool]) -> None:
        """Let the clients work for two equal spans of time. `has_ended` says whether all of them have returned."""
        sim = self._sim
        began_ns = sim.now_ns
        began_events = sim.inputs()
        events_max = began_events + (load.events >> load.halvings + 1)
        self._go_on(for_ns >> load.halvings + 1, lambda: sim.inputs() >= events_max or has_ended())
        last = self._inventory()
        for doubling in itertools.count():
            self._half = last
            self._half_s = self._now_s()
            quarter_ns = (sim.now_ns - began_ns) // 2
            self._go_on(quarter_ns, has_ended)
            late = self._witness.message_counts()
            self._go_on(quarter_ns, has_ended)
            last = self._inventory()
            is_unsure = self._witness.awaits_more_attempts()
            sorts = {each.sort for each in self._findings(last)} - {"remark"}
            events = sim.inputs() - began_events
            has_time = 0 < sim.now_ns - began_ns < for_ns * 3 // 4 and events < REST_EVENTS_MAX and not has_ended()
            if has_time and (is_unsure or "failing_work" in sorts):
                continue  # a system may need seconds until it serves, whatever the number of its events
            if not (is_unsure or sorts) or doubling >= load.halvings or 2 * events > load.events:
                break
        if not load.halvings:  # the traffic of many protocols rises in their first seconds
            self._quickening = quickening(self._first, self._half, late, last)
        self._ended_s = self._now_s()
        self._is_whole = not load.halvings

    def rest(self, heal_ns: int, allow: Collection[str]) -> Iterator[Trouble]:
        """Wait at most `heal_ns` for the system's rest, and yield the troubles and the remarks.

        Work that only now turns out to fail has that time to succeed: one election may cost a client ten attempts.
        """
        failing = self._failing_kinds(allow)
        sim = self._sim
        end_ns = sim.now_ns + heal_ns
        look_ns = FIRST_LOOK_NS
        since_ns = dict.fromkeys(unfinished_in(self._kernels()), sim.now_ns)
        endless = self._endless_traffic(end_ns)
        while True:
            self._go_on(max(0, min(look_ns, end_ns - sim.now_ns)), None)
            look_ns = min(2 * look_ns, LOOK_NS_MAX)
            unfinished = unfinished_in(self._kernels())
            has_stayed = not since_ns.keys().isdisjoint(unfinished)
            since_ns = {each: since_ns.get(each, sim.now_ns) for each in unfinished}
            grown = list(growing(self._first, self._half, self._inventory()))
            is_unsure = any(each.sort != "remark" for each in grown) or self._witness.awaits_more_attempts()
            if endless or sim.now_ns >= end_ns or not (has_stayed or is_unsure or self._failing_kinds(allow) - failing):
                break
        late = f" {self._now_s() - self._ended_s:.0f} s after the clients stopped"
        old = {each.kind: each for key, each in unfinished.items() if sim.now_ns - since_ns[key] >= heal_ns // 2}
        yield from (replace(each, what=each.what + late) for each in (*old.values(), *endless))
        yield from (each for each in grown if sim.now_ns >= end_ns or each.sort == "remark")
        yield from self._witness.failing_work(self._half_s, is_whole=self._is_whole)
        yield from self._witness.silent_paths(self._began_s, self._half_s, self._ended_s)

    def remarks(self) -> Iterator[Trouble]:
        """Yield what looks wrong while the clients work, for a run that has begun with a fault. That needs no rest."""
        grown = (each for each in growing(self._first, self._half, self._inventory()) if each.sort == "remark")
        silent = self._witness.silent_paths(0.0, self._half_s, self._ended_s)
        for each in (*grown, *self._witness.failing_work(self._half_s, is_whole=True), *silent):
            yield replace(each, sort="remark")

    def _endless_traffic(self, end_ns: int) -> list[Trouble]:
        """Wait while some quickening messages keep their last pace, and return those that do so to the end."""
        span_s = self._ended_s - self._half_s
        going = self._quickening
        events_max = self._sim.inputs() + REST_EVENTS_MAX
        while going and span_s and self._sim.now_ns < end_ns and self._sim.inputs() < events_max:
            before = self._witness.message_counts()
            self._go_on(round(span_s * SECOND_NS), None)
            came = self._witness.message_counts() - before
            going = {key: came[key] for key in going if 100 * came[key] >= PACE_PERCENT_MIN * self._quickening[key]}
        return [endless_traffic(*key, count, span_s) for key, count in going.items()]

    def _failing_kinds(self, allow: Collection[str]) -> set[str]:
        """Return the kinds of failing work that would fail the run if it ended now."""
        found = (each for each in self._witness.failing_work(self._half_s) if each.sort == "failing_work")
        return {each.kind for each in found if set(each.allow).isdisjoint(allow)}

    def _findings(self, last: Inventory) -> Iterator[Trouble]:
        yield from growing(self._first, self._half, last)
        yield from self._witness.failing_work(self._half_s)

    def _inventory(self) -> Inventory:
        files = {key for machine in self._sim.machines.values() for key in machine.files}
        counts = holdings_of(self._kernels()) + files_of(self._kernels(), files)
        return Inventory(self._history.calls.total(), counts, self._witness.message_counts())

    def _kernels(self) -> list[Kernel]:
        return [world.kernel for name, world in self._sim.processes.items() if world.up and name[0] != "@"]

    def _now_s(self) -> float:
        return self._sim.now_ns / SECOND_NS
