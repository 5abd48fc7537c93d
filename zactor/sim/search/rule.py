"""The rule against false alarms: a violation counts unless its check relies on something that each long run has.

A trial with `strict` has no such check, and needs none of this.

A user's judge, or a check in a workload, was written and tried with long runs. There all clients begin together, the
first half second has no faults, and the faults last for the trial's `for`. Such code may rely on that, as on a first
deposit. So its violation in a short run is run again with all of that, and that run is reported.

A violation may vanish there because its bug needs early faults, as one in the first election does. So it still counts
if its check is seen not to rely on the start: if the check passes when nothing goes wrong there but that clients are
late, or that one of their first requests is late, is lost, or has no answer.

A schedule that is moved seldom keeps its outcome, and the deepest bugs are found by invariants and by zactor's own
judges. So these count at once, unless they fail when all clients have a bad start. The same holds for `settles` in a
run whose clients stop at the healing, since the further requests of a longer run would repair what it has found.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from zactor.judges.workload import INVOKED
from zactor.plugins import registry
from zactor.sim import runner, swarm
from zactor.sim.heap import SECOND_NS
from zactor.sim.nemesis import Nemesis
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.seen import complaining_client, is_uncaught_failure
from zactor.sim.shrink import is_same_failure
from zactor.sim.world import Log, Simulation
from zactor.topology.model import Topology
from zactor.topology.trials import Fault

Failed = tuple[SeedPlan, SeedResult]
"""A plan whose ordinary run ends in a violation, and the result of that run."""

FIRST_OPERATIONS_MAX = 8
"""So many of the first operations of a client are spoiled, one in each run, to see whether a check relies on them."""


def is_find(result: SeedResult) -> bool:
    """Return whether a run ends in a violation, other than that a client has not caught the failure of a request."""
    return result.verdict == "violation" and not is_uncaught_failure(result.rule, result.because)


def _users_judges(topology: Topology) -> list[str]:
    """Return the judges of a trial that are not zactor's own."""
    names = runner.trial_of(topology).judges
    invariants = runner.invariants_of(topology, names)
    return [name for name in names if name not in invariants and (registry.is_file(name) or name in registry.judges())]


def counting_run(
    topology: Topology, failed: Failed, run: Callable[[SeedPlan], SeedResult], *, has_calm_start: bool = True
) -> Failed | None:
    """Return the run that is reported for the violation of a short run, or None if a long run may be free of it.

    Without `has_calm_start`, the protocol decides once, in its first moments. So faults may come there, too.
    """
    plan, result = failed
    trial = runner.trial_of(topology)
    is_of_clients = complaining_client(result.rule, result.because) is not None
    settles = () if plan.stops_clients else trial.settles
    may_rely = is_of_clients or result.rule in (*_users_judges(topology), *settles)
    if not may_rely and runner.workload_kind(topology).last_client:  # its requests may need the work of the others
        may_rely = is_same_failure(run(replace(plan, faults=(), for_ns=0)), result)
    if not (may_rely or any(run(each).rule == result.rule for each in _with_only_a_bad_start(plan))):
        return failed
    for calm in _with_calm_start(plan) if has_calm_start else (plan,):
        if calm == plan or is_find(run(calm)):  # this run is cheap, and often enough
            whole = _at_full_length(topology, calm, run)
            if whole is not None:
                return whole
    whole = _at_full_length(topology, plan, run) if may_rely and has_calm_start else None
    return None if whole is None or _relies_on_start(topology, plan, run) else whole


def _at_full_length(topology: Topology, plan: SeedPlan, run: Callable[[SeedPlan], SeedResult]) -> Failed | None:
    """Run a plan for the time of a long run, and return that run if it has a violation.

    A long run goes on until it has enough operations, and a check of the whole history may rely on their number.
    """
    trial = runner.trial_of(topology)
    for_ns = max(plan.for_ns, trial.for_ns)
    longest_ns = runner.LONGEST * trial.for_ns if trial.for_ns >= runner.ENOUGH_S * SECOND_NS else for_ns
    while is_find(found := run(whole := replace(plan, for_ns=for_ns))):
        is_after_healing = found.simulated_s * SECOND_NS >= for_ns
        has_too_few = found.operations < runner.ENOUGH_OPERATIONS and not found.has_ended
        if for_ns >= longest_ns or not (is_after_healing and has_too_few):
            return whole, found
        for_ns = min(2 * for_ns, longest_ns)
    return None


def _relies_on_start(topology: Topology, plan: SeedPlan, run: Callable[[SeedPlan], SeedResult]) -> bool:
    """Return whether a check also fails if the early faults of a plan are replaced by faults of the clients alone."""
    calm = replace(next(_with_calm_start(plan)), for_ns=plan.for_ns + 2 * swarm.FIRST_NS)
    if is_find(run(calm)):  # the check needs a longer history
        calm = replace(calm, for_ns=max(calm.for_ns, runner.trial_of(topology).for_ns))
    if any(is_find(run(replace(each, for_ns=calm.for_ns))) for each in _with_only_a_bad_start(plan)):
        return True
    watcher = _FirstOperations()
    runner.run(topology, calm, adversary=watcher)
    return any(is_find(run(replace(calm, faults=(*faults, *calm.faults)))) for faults in watcher.spoiling_faults())


class _FirstOperations:
    """An adversary without faults. It notes when the clients begin operations, until a long run may have faults."""

    def __init__(self) -> None:
        self.events_max = sys.maxsize
        self._began_ns = 0
        self._times_ns: dict[str, list[int]] = {}  # by client

    def begin(self, sim: Simulation, nemesis: Nemesis) -> None:  # noqa: ARG002 - as in `Adversary`
        self._began_ns = sim.now_ns
        sim.listen.append(self._on_log)

    def _on_log(self, log: Log) -> None:
        now_ns, _, node, event, _ = log
        if now_ns >= self._began_ns + swarm.FIRST_NS:
            self.events_max = 0
        elif event == INVOKED:
            self._times_ns.setdefault(node, []).append(now_ns - self._began_ns)

    def spoiling_faults(self) -> Iterator[tuple[Fault, ...]]:
        """Yield the faults of each run that spoils the first operation, the second, and so on.

        That happens to each client alone, and to all together: a check may only need that any client succeeds.
        """
        for index in range(FIRST_OPERATIONS_MAX):
            ways = [_spoiling(client, each[index]) for client, each in self._times_ns.items() if index < len(each)]
            for faults in zip(*ways, strict=True):
                yield faults
                if len(faults) > 1:
                    yield from ((fault,) for fault in faults)


def _spoiling(client: str, at_ns: int) -> tuple[Fault, Fault, Fault]:
    """Return three faults for an operation: its request is late, its request is lost, its answer is lost."""
    late = Fault(at_ns=at_ns + 1, do="partition", nodes=(client,), others=("*",), for_ns=swarm.FIRST_NS)
    late = replace(late, one_way=True, in_flight=True)
    return late, replace(late, then_cut=True), replace(late, nodes=("*",), others=(client,), then_cut=True)


def _with_only_a_bad_start(plan: SeedPlan) -> Iterator[SeedPlan]:
    """Yield plans without faults of the nodes, for each way in which a plan's clients fare worse than usual."""
    if plan.joins_ns or plan.stops_clients:
        yield replace(plan, faults=())
    if any(fault.at_ns < swarm.FIRST_NS for fault in plan.faults):
        clients = tuple(f"@client-{number}" for number in plan.clients)
        lost = Fault(at_ns=0, do="partition", nodes=clients, others=("*",), for_ns=swarm.FIRST_NS, then_cut=True)
        yield replace(plan, joins_ns={}, faults=(lost,), for_ns=plan.for_ns + 2 * swarm.FIRST_NS)


def _with_calm_start(plan: SeedPlan) -> Iterator[SeedPlan]:
    """Yield plans whose clients begin together: without the faults of the first moments, and with all faults later."""
    first_ns = swarm.FIRST_NS
    early = [fault for fault in plan.faults if fault.at_ns < first_ns and not _is_of_start(fault)]
    rest = [fault for fault in plan.faults if fault not in early]
    ends = [replace(each, at_ns=first_ns, for_ns=each.at_ns + each.for_ns - first_ns) for each in early]
    yield replace(plan, joins_ns={}, faults=(*(each for each in ends if each.for_ns > 0), *rest))
    if early:
        later = tuple(
            each if _is_of_start(each) else replace(each, at_ns=each.at_ns + first_ns) for each in plan.faults
        )
        yield replace(plan, joins_ns={}, faults=later, for_ns=plan.for_ns + first_ns)


def _is_of_start(fault: Fault) -> bool:
    """Return whether a fault sets a clock at the start, as each run of a trial with `steady` does."""
    return fault.at_ns == 0 and fault.do in ("step", "drift")
