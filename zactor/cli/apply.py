"""`up` on a running topology: shows how the file differs, and asks the launcher to apply the changes.

Each change is a line with a sign: `+` the node starts, `-` it stops and keeps its state, `~` it restarts, `=` it keeps
running with a changed link. Lines without a sign say what happens to state.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

import msgspec

from zactor.cli.checks import check_states, checked_at_a_start, warn
from zactor.cli.common import DEADLINE, FAILED, OK, say
from zactor.cli.time_limit import if_late
from zactor.errors import UserError
from zactor.home.folders import Home, LockFile, Unreachable, command_name
from zactor.launchers.changes import NodeChange, chosen, is_named, listing, new
from zactor.launchers.control import Apply, ChangePlan, FaultRequest, Heal, Nodes, ReleaseHold, ask_launcher
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.live.commandline import hide_overrides
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.topology.resizes import predecessors, resizes
from zactor.topology.staying import staying
from zactor.upgrades.new_code import new_code
from zactor.values.text import harmless


def change_running(
    topology: Topology,
    home: Home,
    lock: LockFile,
    timeout_s: float,
    *,
    consent: Consent = NO_CONSENT,
    loads_code: bool = True,
    may_erase: bool = False,
) -> int:
    """Change a running topology to `topology`, print the changes, and return the exit code.

    Without `loads_code`, workflows keep their old code, too: the caller restarts all changed nodes itself. With
    `may_erase`, a lower `retention` may erase runs.
    """
    hide_overrides()
    started_s = time.monotonic()
    planned: list[NodeChange] = []
    wanted = _preview(topology, home, lock, timeout_s, consent).changes
    reloads, note = new_code(home, topology) if loads_code else ([], "")
    wanted += _beside(reloads, wanted)
    if wanted:
        warn(home, topology, {change.node for change in wanted if change.sign != "-"})
        _check_states(topology, home, wanted, timeout_s, consent, may_erase=may_erase)

    def on_plan(plan: ChangePlan) -> None:
        planned.extend((*plan.changes, *plan.following))
        _show(plan)

    later = [each.node for each in reloads]
    outcome = ask_launcher_of(home, lock, _apply(topology, False, timeout_s, consent), on_plan, after=later)
    if planned and (reloads or note):  # the processes that have just restarted already run the new code
        reloads, note = new_code(home, topology)
    if reloads and not outcome.failed:
        on_plan(ChangePlan(tuple(reloads)))
        restart = Nodes("restart", tuple(each.node for each in reloads), timeout_s)
        outcome = outcome.and_then(ask_launcher_of(home, lock, restart))
    if note:
        _say(harmless(note))
    for node, because in (outcome.failed | outcome.unfinished()).items():
        say(f"{node}: {because}")
    if planned or outcome.failed:
        done = [change for change in planned if change.node not in outcome.failed]
        failed = f"{len(outcome.failed)} failed" if outcome.failed else ""
        what = _counted(done, {"+": "{} started", "-": "{} stopped", "~": "{} restarted", "=": "{} relinked"}, failed)
        _say(f"changed: {what} in {time.monotonic() - started_s:.2f} s")
    elif loads_code:
        _say_no_change(home, lock)
    return exit_code(outcome)


def show_changes(
    topology: Topology,
    home: Home,
    lock: LockFile | None,
    timeout_s: float,
    *,
    consent: Consent = NO_CONSENT,
    may_erase: bool = False,
) -> int:
    """Print what `up` would change, without changing it, and return the exit code. Raises if `up` would refuse."""
    if lock is None:
        from zactor.launchers.state.custodian import StateCustodian  # slow to import

        custodian = StateCustodian(home)
        topology = staying(topology, custodian.memory.last)
        started = (new(process, each.name) for process in topology.processes for each in process.instances)
        plan = ChangePlan(tuple(started), notes=tuple(custodian.plan_launch(topology, consent, {}).state.notes))
    else:
        plan = _preview(topology, home, lock, timeout_s, consent)
        reloads, note = new_code(home, topology)
        changes = plan.changes + _beside(reloads, plan.changes)
        notes = (*plan.notes, note) if note else plan.notes
        plan = msgspec.structs.replace(plan, changes=changes, notes=notes)
    _show(plan)
    if lock is not None:
        _check_states(topology, home, plan.changes, timeout_s, consent, may_erase=may_erase)
    if changes := (*plan.changes, *plan.following):
        words = {"+": "{} to start", "-": "{} to stop", "~": "{} to restart", "=": "{} to relink"}
        _say(f"nothing was done: {_counted(changes, words)}")
    elif lock is not None:
        _say_no_change(home, lock)
    return OK


def checked_changes(topology: Topology, home: Home, lock: LockFile, timeout_s: float) -> tuple[NodeChange, ...]:
    """Return the changes that `up` would make to a running topology. Raises if `up` would refuse them."""
    changes = _preview(topology, home, lock, timeout_s, NO_CONSENT).changes
    _check_states(topology, home, changes, timeout_s, NO_CONSENT)
    return changes


def _beside(reloads: Sequence[NodeChange], changes: Sequence[NodeChange]) -> tuple[NodeChange, ...]:
    """Return the `reloads`, which are restarts for new code, of the nodes that `changes` does not have."""
    changed = {each.node for each in changes}
    return tuple(each for each in reloads if each.node not in changed)


def _apply(topology: Topology, only_show: bool, timeout_s: float, consent: Consent) -> Apply:
    return Apply(topology, only_show, timeout_s, msgspec.UNSET if consent == NO_CONSENT else consent)


def _preview(topology: Topology, home: Home, lock: LockFile, timeout_s: float, consent: Consent) -> ChangePlan:
    """Return the launcher's plan for a change. Raises `UserError` if an older launcher would lose state."""
    plans: list[ChangePlan] = []
    try:
        ask_launcher_of(home, lock, _apply(topology, True, timeout_s, consent), plans.append)
    except UserError as problem:
        if "unknown field `consent`" not in str(problem):
            raise
        raise _too_old(home, "--discard-state and --adopt-state") from None
    plan = plans[-1]
    if not plan.knows_shards and (sharded := [name for name, node in topology.nodes.items() if node.sharding]):
        raise _too_old(home, f"the keys or copies of {listing(sharded)}")
    if not plan.keeps_state:
        stopped = {change.node for change in plan.changes if change.sign == "-"}
        going = (name for resize in resizes(home.read_run(lock.run), topology).values() for name in resize.going)
        if at_risk := [*going, *(former for former, _ in predecessors(topology) if former in stopped)]:
            raise _too_old(home, f"keeping the state of {listing(at_risk)}")
    return plan


def _too_old(home: Home, purpose: str) -> UserError:
    hint = f"bring it down first: {command_name()} down -t {home.name}"
    return UserError(f"nothing was changed: the launcher of {home.name} is too old for {purpose}; {hint}")


def _check_states(
    topology: Topology,
    home: Home,
    changes: Sequence[NodeChange],
    timeout_s: float,
    consent: Consent,
    *,
    may_erase: bool = False,
) -> None:
    """Raise `Refused` if the new code of a node that starts or restarts cannot load its stored state.

    States that `consent` gives up are not checked.
    """
    restarted = {change.node for change in changes if change.sign == "~"}
    started = set(checked_at_a_start(home, topology, [change.node for change in changes if change.sign == "+"]))
    for name, node in topology.nodes.items():
        if is_named(topology, name, consent.adopt):
            started -= set(node.instances())
            if node.keyed:
                restarted -= set(node.instances())
    restarted |= started
    for word in consent.discard:
        with contextlib.suppress(UserError):  # the word names a node that is not restarted
            restarted -= set(chosen([word], restarted))
    check_states(home, topology, restarted, timeout_s, may_erase=may_erase)


def ask_launcher_of(
    home: Home,
    lock: LockFile,
    request: Nodes | FaultRequest | Heal | Apply | ReleaseHold,
    on_plan: Callable[[ChangePlan], None] = lambda _plan: None,
    *,
    after: Sequence[str] = (),
) -> RequestOutcome:
    """Send a request to the launcher. Raises as `ask_launcher` does, and for a change to or from inline.

    `after` lists the nodes that a later request restarts. The error names them if the command times out before that.
    """
    try:
        inline = is_inline(home.read_run(lock.run))
    except FileNotFoundError:  # the launcher has just started
        inline = False
    hint = f"bring it down first: {command_name()} down -t {home.name}"
    if inline and isinstance(request, Apply):
        raise Unreachable(f"{home.name} runs inline (pid {lock.pid}), which cannot be changed while it runs; {hint}")
    if isinstance(request, Apply) and is_inline(request.topology):
        raise Unreachable(f"{home.name} runs (pid {lock.pid}), and cannot become inline while it runs; {hint}")
    if isinstance(request, Apply) and request.only_show:
        if_late("nothing was changed, since the launcher or the checks took that long; give a longer --timeout")
    else:
        left_out = f"; not restarted: {listing(after)}" if after else ""
        if_late(f"the launcher has the request, and may still carry it out{left_out}; see: {command_name()} ps")
    return ask_launcher(home, request, on_plan)


def print_outcome(outcome: RequestOutcome) -> None:
    """Print a line for each node of a request: successes on standard output, and failures on standard error."""
    for node, word in outcome.done.items():
        _say(f"{node}: {word}")
    for node, because in (outcome.unfinished() | outcome.failed).items():
        say(f"{node}: {because}")


def exit_code(outcome: RequestOutcome) -> int:
    """Return the exit code for the outcome of a request to the launcher."""
    if not outcome.failed:
        return OK
    return DEADLINE if outcome.late else FAILED


def _show(plan: ChangePlan) -> None:
    for line in (*plan.changes, *plan.following, *plan.notes):
        _say(harmless(str(line)))


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()  # the next step may take a while


def _say_no_change(home: Home, lock: LockFile) -> None:
    _say(f"nothing to change: {home.name} runs as the file says (pid {lock.pid}, run {lock.run})")


def _counted(changes: Sequence[NodeChange], words: Mapping[str, str], more: str = "") -> str:
    """Return a text such as "2 started, 1 stopped": the count of nodes for each sign of a change, in `words`."""
    nodes: Counter[str] = Counter({(change.node, change.sign == "="): change.sign for change in changes}.values())
    parts = [word.format(nodes[sign]) for sign, word in words.items() if nodes[sign]]
    return ", ".join([*parts, more] if more else parts)
