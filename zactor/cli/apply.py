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
from typing import NamedTuple

import msgspec

from zactor.cli.checks import check_messages, check_states, checked_at_a_start
from zactor.cli.common import DEADLINE, FAILED, OK, say
from zactor.cli.deploys.partial import for_changes, without_code
from zactor.cli.deploys.releasing import ReleaseCommand, warn_after_return
from zactor.cli.deploys.wanted import WantedRelease
from zactor.cli.time_limit import if_late
from zactor.errors import UserError
from zactor.home.folders import Home, LockFile, Unreachable, command_name
from zactor.launchers.changes import NodeChange, chosen, is_named, listing, new
from zactor.launchers.control import Apply, ChangePlan, FaultRequest, Heal, Nodes, ReleaseHold, ask_launcher
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.releases.process_code import with_code
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.live.commandline import hide_overrides
from zactor.plugins import kept_code
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.topology.resizes import predecessors, resizes
from zactor.topology.staying import staying
from zactor.upgrades.new_code import CodeSurvey, new_code, survey_code
from zactor.values.text import harmless

DONE_WORDS = {"+": "{} started", "-": "{} stopped", "~": "{} restarted", "=": "{} relinked"}


class _UpPlan(NamedTuple):
    """What a plain `up` does: it applies `topology`, and then restarts the workflows with new code, the `reloads`."""

    topology: Topology
    plan: ChangePlan
    reloads: list[NodeChange]
    note: str

    @property
    def changes(self) -> tuple[NodeChange, ...]:
        """The nodes that start, stop or restart."""
        return self.plan.changes + _beside(self.reloads, self.plan.changes)


def change_running(
    wanted: WantedRelease,
    home: Home,
    lock: LockFile,
    timeout_s: float,
    *,
    consent: Consent = NO_CONSENT,
    may_erase: bool = False,
) -> int:
    """Change a running topology as a plain `up` does, print the changes, and return the exit code.

    With `may_erase`, a lower `retention` may erase runs.
    """
    hide_overrides()
    started_s = time.monotonic()
    command = ReleaseCommand(home, lock, "up", timeout_s)
    planned: list[NodeChange] = []
    outcome = RequestOutcome()
    with command.alone(), kept_code.viewing(wanted.present and wanted.present.code):
        up = _plan_up(command, wanted, consent)
        _check_up(command, wanted, up, consent, may_erase=may_erase)
        code = wanted.present.id if wanted.present is not None and command.has_releases else None
        reloaded = {each.node for each in up.reloads}
        homes = [each.name for each in up.topology.processes if any(one.name in reloaded for one in each.instances)]
        after = msgspec.structs.replace(
            wanted, topology=up.topology if code is None else with_code(up.topology, code, homes)
        )
        names = [each.node for each in (*up.changes, *up.plan.following)]
        with command.recorded(after, names, is_whole=False) if names else contextlib.nullcontext(outcome) as recorded:
            outcome = _carry_out(command, up, consent, code, planned)
            recorded.failed = outcome.failed
            recorded.cut_short = outcome.cut_short
        if code is not None and not names:
            command.store.note_file(wanted.file_checksum)
    for node, because in (outcome.failed | outcome.unfinished()).items():
        say(f"{node}: {because}")
    if planned or outcome.failed:
        done = [change for change in planned if change.node not in outcome.failed]
        what = counted(done, DONE_WORDS, f"{len(outcome.failed)} failed" if outcome.failed else "")
        print_line(f"changed: {what} in {time.monotonic() - started_s:.2f} s")
    else:
        _say_no_change(home, lock)
    return exit_code(outcome)


def _carry_out(
    command: ReleaseCommand, up: _UpPlan, consent: Consent, code: str | None, planned: list[NodeChange]
) -> RequestOutcome:
    """Apply the topology, and restart the workflows with `code`. Add the changes to `planned` as they are made."""
    home = command.home
    lock = command.lock

    def on_plan(plan: ChangePlan) -> None:
        planned.extend((*plan.changes, *plan.following))
        _show(plan)

    reloads = up.reloads
    note = up.note
    request = request_for(up.topology, False, command.timeout_s, consent)
    outcome = ask_launcher_of(home, lock, request, on_plan, after=[each.node for each in reloads])
    if planned and (reloads or note):  # the processes that have just restarted already run the new code
        reloads, note = new_code(home, up.topology)
    if reloads and not outcome.failed:
        on_plan(ChangePlan(tuple(reloads)))
        restart = Nodes("restart", tuple(each.node for each in reloads), command.timeout_s, code=code)
        outcome = outcome.and_then(ask_launcher_of(home, lock, restart))
    if note:
        print_line(harmless(note))
    return outcome


def show_changes(
    wanted: WantedRelease,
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
        topology = staying(wanted.topology, custodian.memory.last)
        started = tuple(new(process, each.name) for process in topology.processes for each in process.instances)
        _show(ChangePlan(started, notes=tuple(custodian.plan_launch(topology, consent, {}).state.notes)))
        say_dry(started)
        return OK
    command = ReleaseCommand(home, lock, "up", timeout_s)
    with kept_code.viewing(wanted.present and wanted.present.code):
        up = _plan_up(command, wanted, consent)
        notes = (*up.plan.notes, up.note) if up.note else up.plan.notes
        _show(msgspec.structs.replace(up.plan, changes=up.changes, notes=notes))
        _check_up(command, wanted, up, consent, may_erase=may_erase)
    if changes := (*up.changes, *up.plan.following):
        say_dry(changes)
    else:
        _say_no_change(home, lock)
    return OK


def say_dry(changes: Sequence[NodeChange]) -> None:
    """Print the last line of `--dry-run`."""
    words = {"+": "{} to start", "-": "{} to stop", "~": "{} to restart", "=": "{} to relink"}
    print_line(f"nothing was done: {counted(changes, words) or 'no node has to restart'}")


def _plan_up(command: ReleaseCommand, wanted: WantedRelease, consent: Consent) -> _UpPlan:
    home = command.home
    topology = wanted.topology if command.has_releases else without_code(wanted.topology)
    plan = preview(topology, home, command.lock, command.timeout_s, consent)
    running = command.running()
    if running is not None and command.has_releases:
        survey = survey_code(home) if plan.changes else CodeSurvey({}, {}, set())
        topology = for_changes(staying(topology, running), running, plan.changes, survey)
        if any(each.reload for each in topology.processes):
            plan = preview(topology, home, command.lock, command.timeout_s, consent)
    return _UpPlan(topology, plan, *new_code(home, topology))


def _check_up(
    command: ReleaseCommand, wanted: WantedRelease, up: _UpPlan, consent: Consent, *, may_erase: bool
) -> None:
    """Raise `Refused` if the nodes that start would lose messages, or cannot load their stored state."""
    if not up.changes:
        return
    home = command.home
    warn_after_return(command.store, wanted)
    codes = {process.code for process in wanted.topology.processes}
    staying_old = {
        one.name for each in up.topology.processes if each.code and each.code not in codes for one in each.instances
    }
    starting = {each.node for each in up.plan.changes if each.sign != "-" and each.node not in staying_old}
    check_messages(
        home, up.topology, starting | {each.node for each in up.reloads}, survey_code(home), command.running()
    )
    names = with_state(up.topology, home, up.changes, consent)
    check_states(home, up.topology, names, command.timeout_s, may_erase=may_erase)


def _beside(reloads: Sequence[NodeChange], changes: Sequence[NodeChange]) -> tuple[NodeChange, ...]:
    """Return the `reloads`, which are restarts for new code, of the nodes that `changes` does not have."""
    changed = {each.node for each in changes}
    return tuple(each for each in reloads if each.node not in changed)


def request_for(topology: Topology, only_show: bool, timeout_s: float, consent: Consent) -> Apply:
    """Return the request that has a launcher apply a topology, or only plan that."""
    return Apply(topology, only_show, timeout_s, msgspec.UNSET if consent == NO_CONSENT else consent)


def preview(topology: Topology, home: Home, lock: LockFile, timeout_s: float, consent: Consent) -> ChangePlan:
    """Return the launcher's plan for a change. Raises `UserError` if an older launcher would lose state."""
    plans: list[ChangePlan] = []
    try:
        ask_launcher_of(home, lock, request_for(topology, True, timeout_s, consent), plans.append)
    except UserError as problem:
        if "unknown field `consent`" not in str(problem):
            raise
        raise too_old(home, "--discard-state and --adopt-state") from None
    plan = plans[-1]
    if not plan.knows_shards and (sharded := [name for name, node in topology.nodes.items() if node.sharding]):
        raise too_old(home, f"the keys or copies of {listing(sharded)}")
    if not plan.keeps_state:
        stopped = {change.node for change in plan.changes if change.sign == "-"}
        going = (name for resize in resizes(home.read_run(lock.run), topology).values() for name in resize.going)
        if at_risk := [*going, *(former for former, _ in predecessors(topology) if former in stopped)]:
            raise too_old(home, f"keeping the state of {listing(at_risk)}")
    return plan


def too_old(home: Home, purpose: str) -> UserError:
    """Return the error for a launcher that lacks a feature."""
    hint = f"bring it down first: {command_name()} down -t {home.name}"
    return UserError(f"nothing was changed: the launcher of {home.name} is too old for {purpose}; {hint}")


def with_state(
    topology: Topology, home: Home, changes: Sequence[NodeChange], consent: Consent, *, is_all: bool = False
) -> set[str]:
    """Return the instances whose stored state has to be checked before these changes.

    Without `is_all`, a durable actor that starts is left to check its state itself. States that `consent` gives up are
    not checked.
    """
    restarted = {change.node for change in changes if change.sign == "~"}
    started = {change.node for change in changes if change.sign == "+"}
    if not is_all:
        started = set(checked_at_a_start(home, topology, started))
    for name, node in topology.nodes.items():
        if is_named(topology, name, consent.adopt):
            started -= set(node.instances())
            if node.keyed:
                restarted -= set(node.instances())
    restarted |= started
    for word in consent.discard:
        with contextlib.suppress(UserError):  # the word names a node that is not restarted
            restarted -= set(chosen([word], restarted))
    return restarted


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
        print_line(f"{node}: {word}")
    for node, because in (outcome.unfinished() | outcome.failed).items():
        say(f"{node}: {because}")


def exit_code(outcome: RequestOutcome) -> int:
    """Return the exit code for the outcome of a request to the launcher."""
    if not outcome.failed:
        return OK
    return DEADLINE if outcome.late else FAILED


def _show(plan: ChangePlan) -> None:
    for line in (*plan.changes, *plan.following, *plan.notes):
        print_line(harmless(str(line)))


def print_line(line: str) -> None:
    """Print a line at once."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()  # the next step may take a while


def _say_no_change(home: Home, lock: LockFile) -> None:
    print_line(f"nothing to change: {home.name} runs as the file says (pid {lock.pid}, run {lock.run})")


def counted(changes: Sequence[NodeChange], words: Mapping[str, str], more: str = "") -> str:
    """Return a text such as "2 started, 1 stopped": the count of nodes for each sign of a change, in `words`."""
    nodes: Counter[str] = Counter({(change.node, change.sign == "="): change.sign for change in changes}.values())
    parts = [word.format(nodes[sign]) for sign, word in words.items() if nodes[sign]]
    return ", ".join([*parts, more] if more else parts)
