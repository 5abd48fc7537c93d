"""The one plan for a change of a running topology: its checks, and the order of its steps.

`up`, `start`, `restart`, `up --code`, `up --back` and `up --watch` differ in which nodes get which code. Each says that
in a `PlannedChange`, and all checks run for all of them. Each finding refuses each command.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from zactor.deploys.checks import code_check
from zactor.deploys.checks.code_check import NewCode
from zactor.deploys.checks.deploy_steps import DeployStep, UnknownMessage, steps_of
from zactor.deploys.checks.late_modules import late_syntax_errors, removed_modules
from zactor.deploys.checks.new_code import CodeSurvey, changed_paths, remove_bytecode, syntax_errors
from zactor.deploys.checks.state_checks import state_checks
from zactor.deploys.planning.releasing import ReleaseCommand
from zactor.deploys.planning.returning import as_stored, check_return, is_return
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.rollout.changes import NodeChange, chosen, is_named, listing
from zactor.errors import Refused, UserError
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.live.home.folders import Home, command_name
from zactor.topology.facts import KindInterface
from zactor.topology.groups import groups_of
from zactor.topology.model import Topology, node_name
from zactor.values.texts.text import Say

if TYPE_CHECKING:
    from zactor.replication.guards.witness import CodeIsChecked


class CommandPart(NamedTuple):
    """The part of the plan that a command takes.

    `advice` describes a message without a handler, and `way_on` is the command to try if nodes do not fit each other.
    Without `is_ordered`, the change is one step. `is_whole` says that all nodes get the code: each state must then be
    tried, and a handler goes only when no outbox has its message.
    """

    advice: Callable[[UnknownMessage, Collection[str]], str]
    way_on: str
    is_ordered: bool = False
    is_whole: bool = False


_TOGETHER = "apply the topology and the code together: {zactor} up --code"
_ALL_AT_ONCE = "give all nodes the new code: {zactor} restart --changed"
_WITH_A_BREAK = "or let old and new code never meet: {zactor} down, and then {zactor} up"

START = CommandPart(code_check.advice_for_restart, _ALL_AT_ONCE)
UP = CommandPart(code_check.advice_for_up, _TOGETHER)
RESTART = START._replace(is_ordered=True)
RESTART_CHANGED = RESTART._replace(way_on=_WITH_A_BREAK, is_whole=True)
DEPLOY = RESTART_CHANGED._replace(advice=code_check.advice_for_deploy)


@dataclass
class PlannedChange:
    """A change from the `running` topology to the `wanted` release. Call `check`, and then `carry_out`.

    `loading` are the instances that get a new process, and with it the code of the release. `dropped` are the fields of
    `--drop-field`. With `may_erase`, a lower `retention` may erase runs.
    """

    part: CommandPart
    command: ReleaseCommand
    running: Topology
    wanted: WantedRelease
    survey: CodeSurvey
    changes: Sequence[NodeChange]
    loading: Collection[str]
    consent: Consent = NO_CONSENT
    dropped: Collection[str] = ()
    may_erase: bool = False
    _old: dict[str, KindInterface] = field(default_factory=dict)
    _new: NewCode = field(default_factory=lambda: NewCode({}, {}))
    _steps: list[DeployStep] = field(default_factory=list)
    _passed_peers: dict[str, CodeIsChecked] = field(default_factory=dict)

    def check(self) -> None:
        """Check the code, its messages and the stored state, and find the steps. Raises `Refused`."""
        self._import_code()
        _refuse([*self._removed_modules(), *self._broken_modules()])
        self._check_messages()
        self._check_state()
        self._check_machines()
        if self.part.is_whole:
            self.wanted.check_unchanged()

    def announce(self) -> None:
        """Tell the peers of groups that their next code has passed the check. `carry_out` begins with this."""
        if self._passed_peers:
            from zactor.deploys.checks.machine_check import announce  # slow to import

            asyncio.run(announce(self.command.home, self._passed_peers))

    def carry_out(
        self,
        take: Callable[[DeployStep], RequestOutcome],
        outcome: RequestOutcome,
        show: Callable[[RequestOutcome], None],
    ) -> None:
        """Take one step after the other until one halts the change. Show each outcome, and add it to `outcome`."""
        self.announce()
        running = self.running
        for step in self._steps:
            taken = self._wait_for_outboxes(running, step)
            left = [*step.nodes, *step.later]
            if not taken.failed:
                self.command.halts.let_pass(step.nodes, step.later)
                taken = take(step)
                left = step.later
                # Each step starts all nodes that are down, but a later step brings the code that may repair these.
                taken = taken.without(left)
            show(taken.without(outcome.not_done()))
            outcome.failed |= taken.failed
            outcome.cut_short |= taken.cut_short
            outcome.late |= taken.late
            if self.command.halts.judge(taken, left):
                if left:
                    self.command.say(f"not changed, since an earlier step has failed: {listing(left)}")
                return
            running = step.topology

    # --- the code
    def _import_code(self) -> None:
        for topology in self.wanted.by_code(self.loading):
            remove_bytecode(changed_paths(self.survey, topology, self.loading))
            try:
                self._new.update(code_check.new_code_of(topology, self.loading))
            except UserError as problem:
                raise Refused(f"nothing was changed: {problem}") from None

    def _removed_modules(self) -> list[str]:
        """Return a line for each import of a module that is gone."""
        if self.wanted.present is None or not (self.loading or self.part.is_whole):
            return []
        return removed_modules(self.command.store, self.running, self.wanted.present.code, self.survey)

    def _broken_modules(self) -> list[str]:
        """Return a line for each fault in the modules that only a handler imports."""
        lines = []
        if self.wanted.present is not None and (self.loading or self.part.is_whole):
            lines += late_syntax_errors(self.command.store, self.running, self.wanted.present.code)
        for topology in self.wanted.by_code(self.loading):
            lines += syntax_errors(changed_paths(self.survey, topology, self.loading))
        return lines

    def _check_messages(self) -> None:
        """Find an order in which each message has its handler, and refuse messages that would be lost."""
        topology = self.wanted.topology
        self._old = code_check.running_interfaces(self.running, self.survey)
        is_one_step = not self.part.is_ordered or self.consent != NO_CONSENT
        order = steps_of(self.running, topology, self.changes, self._old, self._new.interfaces, is_one_step=is_one_step)
        self._steps = order.steps
        layouts = code_check.compare_layouts(self.command.home, topology, self.loading, self.survey, self._new)
        unhandled = [self.part.advice(each, self.loading) for each in order.lasting]
        misfits = [*layouts.misfits, *map(code_check.advice_for_turns, order.passing), *layouts.in_turns]
        way_on = self.part.way_on if misfits or self.part is UP else ""
        _refuse([*unhandled, *misfits], way_on.format(zactor=command_name()))
        for line in layouts.warnings:
            self.command.say(line)

    # --- the state
    def _check_state(self) -> None:
        """Try the code on the stored state."""
        command = self.command
        goes_back = self.part.is_whole and is_return(command.store, self.wanted, self.dropped)
        names = with_state(self.wanted.topology, command.home, self.changes, self.consent, is_all=goes_back)
        silent = names - self._answering(names)
        names -= {name for name in silent if is_named(self.wanted.topology, node_name(name), self.consent.adopt)}
        wanted, names = as_stored(command.home, self.wanted, names, self.consent)
        answering = self._answering(names) if self.part.is_whole else set()
        if goes_back:
            check_return(
                command.home,
                wanted,
                names,
                command.timeout_s,
                answering,
                self.dropped,
                command.say,
                may_erase=self.may_erase,
            )
            return
        for topology in wanted.by_code(names):
            for tried, is_strict in ((answering, True), (names - answering, False)):
                check_states(
                    command.home,
                    topology,
                    tried,
                    command.timeout_s,
                    command.say,
                    is_strict=is_strict,
                    may_erase=self.may_erase,
                    command=wanted.command if self.part is DEPLOY else command.words,
                )

    def _check_machines(self) -> None:
        """Try the code of the state machines on the states of their groups, unless these states are given up."""
        wanted = self.wanted.topology
        peers = {name for group in groups_of(wanted) for name in group if name in self.loading}
        names = [name for name in peers if not is_named(wanted, node_name(name), self.consent.discard)]
        if not names:
            return
        from zactor.deploys.checks.machine_check import check_machines  # slow to import

        command = self.command
        stopped = self.survey.stopped
        for topology in self.wanted.by_code(names):
            own = sorted(topology.homes().keys() & names)
            passed, warnings = check_machines(command.home, self.running, topology, own, stopped, command.timeout_s)
            self._passed_peers |= passed
            for line in warnings:
                command.say(line)

    def _answering(self, names: set[str]) -> set[str]:
        """Return the instances that must show their state, since all processes of their node answer."""
        processes = (*self.running.processes, *self.wanted.topology.processes)
        silent = {each.node for one in processes if one.name in self.survey.unknown for each in one.instances}
        return {name for name in names if node_name(name) not in silent}

    def _wait_for_outboxes(self, running: Topology, step: DeployStep) -> RequestOutcome:
        """Wait until durable senders have delivered the messages that a step's nodes will no longer take."""
        if not self.part.is_whole or not running.has_durable_state:
            return RequestOutcome()
        heirs = {node.was for node in step.topology.nodes.values()}
        lost: dict[str, set[str]] = {}
        for name in self._old.keys() & set(step.nodes):
            node = node_name(name)
            if node not in step.topology.nodes and node not in heirs:
                lost[node] = set(self._old[name].handles)
            elif name in self._new.interfaces:
                lost[node] = set(self._old[name].handles).difference(self._new.interfaces[name].handles)
        lost = {node: wires for node, wires in lost.items() if wires}
        if not lost:
            return RequestOutcome()
        waiting = state_checks().undelivered(self.command.home, lost, self.command.timeout_s)
        return RequestOutcome(failed=waiting, late=bool(waiting))


def _refuse(findings: list[str], way_on: str = "") -> None:
    if findings:
        raise Refused("nothing was changed: " + "\n".join(filter(None, dict.fromkeys([*findings, way_on]))))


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


def checked_at_a_start(home: Home, topology: Topology, names: Collection[str]) -> list[str]:
    """Return the instances whose stored state is checked before a start: those with shards, new code or steps."""
    instances = [each for each in topology.instances if each.name in names]
    checked = [each.name for each in instances if each.sharding]
    if plain := [each.name for each in instances if each.durable]:
        checked += state_checks().tried_at_a_start(home, topology, plain)
    return checked


def check_states(
    home: Home,
    topology: Topology,
    nodes: Collection[str],
    timeout_s: float,
    say: Say,
    *,
    is_strict: bool = False,
    may_erase: bool = False,
    command: str = "up",
) -> None:
    """Raise `Refused` if the present source of any of these nodes cannot load its state. See `StateChecks`."""
    found = {each.name for each in topology.instances if each.has_durable_state} & set(nodes)
    if not found:
        return
    notes, refusal = state_checks().try_states(
        home, topology, found, timeout_s, is_strict=is_strict, may_erase=may_erase, command=command
    )
    for note in notes:
        say(note)
    if refusal:
        raise Refused(refusal)
