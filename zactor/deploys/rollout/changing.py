"""One change of a running topology, from asking the kinds to the last step.

A change that removes no actor from a kind is a single step. Otherwise the new actors start and join first, so that they
can take over. Then the kinds let the old actors go, and only the last step stops anything
(`zactor.replication.members.resizing`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, NamedTuple, Self

from zactor.deploys.rollout.changes import NodeChange
from zactor.deploys.rollout.group_turns import GroupTurns
from zactor.deploys.rollout.resizer import STOPPED, Resizer
from zactor.deploys.rollout.rolling import Turns, holding_back, not_restarted, sharded, to_empty
from zactor.errors import UserError
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.state.memory import Consent
from zactor.launchers.state.plan import StatePlan, Wish
from zactor.live.home.folders import command_name
from zactor.topology.model import Topology, node_name
from zactor.topology.placement import staying
from zactor.topology.resizes import Resize, placed, predecessors, resizes, widened

if TYPE_CHECKING:
    from zactor.launchers.run import Run


class ChangeStep(NamedTuple):
    """One step from the running topology to `topology`. The nodes `stops` must not run while `state` moves states."""

    topology: Topology
    changes: list[NodeChange]
    state: StatePlan
    stops: dict[str, str]


class Changing:
    """Changes a run to the topology `wanted`. Use it with `async with`, and call `prepare` and then `carry_out`.

    `note` gets progress. The actors in `forced` are removed even if their kinds refuse.
    """

    def __init__(
        self,
        run: Run,
        wanted: Topology,
        consent: Consent,
        timeout_s: float,
        note: Callable[[str], None],
        forced: Collection[str] = (),
    ) -> None:
        self._run = run
        self._wanted = staying(wanted, run.topology)
        self._timeout_s = timeout_s
        self._discard: set[str] = set()
        self._adopt: set[str] = set()
        self._up = f"{command_name()} up"
        if run.custodian is not None:
            self._discard = run.custodian.named(consent.discard, wanted, run.topology)
            self._adopt = run.custodian.named(consent.adopt, wanted)
            self._up = run.custodian.command(wanted)
        self._asking = Resizer(lambda: run.book, self._replicas, note, timeout_s, {*forced, *self._discard})
        self._resizes: Mapping[str, Resize] = {}
        self._going: list[str] = []

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self._asking.close()

    async def prepare(self, known: Mapping[str, Resize] | None = None) -> ChangeStep:
        """Plan the change and ask the kinds, without changing anything. Raises `UserError` if state would be lost.

        `known` has the actors that come and go, if all of these actors already run.
        """
        run = self._run
        leaving = () if run.custodian is None else run.custodian.memory.leaving
        self._resizes = resizes(run.topology, self._wanted, leaving) if known is None else known
        self._going = list(dict.fromkeys(name for resize in self._resizes.values() for name in resize.going))
        step = await self._step(self._wanted, run.plan(self._wanted))
        await self._asking.may_go(self._resizes, self._up)
        await self._check_turns(step)
        return step

    async def carry_out(self, step: ChangeStep) -> RequestOutcome:
        """Make the change that `prepare` has returned, and return its outcome.

        If actors leave, the new actors are started first, and the nodes are asked to let the leaving ones go.
        """
        coming = {node: resize.coming for node, resize in self._resizes.items()}
        if self._going:
            outcome = await self._retry_successors()
            if not outcome.failed:
                outcome = await self._bring_in(coming)
            self._run.halts.note(self._run.down & outcome.failed.keys(), self._going)
            if not outcome.failed:
                outcome = await self._let_go()
            if outcome.failed:
                stay = dict.fromkeys(
                    self._going, "it keeps running, since the actors that should replace it are not ready"
                )
                return RequestOutcome(failed=stay | outcome.failed, late=outcome.late)
            step = await self._step(self._wanted, self._run.plan(self._wanted))  # `_bring_in` may have changed the run
        groups = GroupTurns(self._asking, self._run.topology, lambda: self._run.ready)
        launched = [change.node for change in step.changes if change.sign in "+~"]
        outcome = await self._take_in_turns(step, groups)
        self._note_leaving(self._going, are_leaving=False)
        for name in sharded(step.state.relocations, self._wanted):  # the instance's folder has stayed behind
            node = node_name(name)
            coming[node] = (*coming.get(node, ()), name)
        started = {node: [name for name in names if name not in outcome.failed] for node, names in coming.items()}
        outcome = outcome.and_then(await self._welcome(started))
        return (await groups.await_peers([name for name in launched if name not in outcome.failed])).and_then(outcome)

    def _turns(self, step: ChangeStep) -> Turns:
        """Return the processes that a `ChangeStep` restarts one at a time, with their nodes."""
        if step.state.renames:
            return {}  # nodes that know each other by their names change together
        restarted = [change.node for change in self._run.plan(step.topology) if change.sign == "~"]
        turns = self._run.turns(restarted, step.topology)
        return {name: turn for name, turn in turns.items() if (self._discard | self._adopt).isdisjoint(turn)}

    async def _check_turns(self, step: ChangeStep) -> None:
        """Raise `UserError` if a restart would cost a shard its majority, and no other change could repair that."""
        held = [name for turn in self._turns(step).values() for name in turn]
        helped = {node_name(change.node) for change in step.changes if change.node not in held}
        asked = [name for name in sharded(held, self._run.topology) if node_name(name) not in helped]
        for name, because in (await self._asking.step_aside(asked, only_asks=True)).failed.items():
            raise UserError(
                f"nothing was changed: the node {name} has to be restarted for this change, but cannot safely be "
                "stopped now\n  "
                f"{because.partition(': ')[2]}"
            )

    async def _take_in_turns(self, step: ChangeStep, groups: GroupTurns) -> RequestOutcome:
        """Apply the last `ChangeStep`: at once to most processes, then by a rolling restart to those of `_turns`."""
        run = self._run
        turns = await groups.ordered(self._turns(step))
        if not turns:
            return await run.take_step(step, self._timeout_s, self._going)
        changes = run.plan(step.topology)
        held = {name for turn in turns.values() for name in turn}
        first = [change for change in changes if change.node not in held]
        between = holding_back(run.topology, step.topology, turns)
        down = run.down
        outcome = await run.take_step(await self._step(between, first), self._timeout_s, self._going)
        # A replica whose start has outlasted an earlier command has no change now, but has not proved the new code.
        unproved = run.halts.related(run.down - run.excused - held - outcome.failed.keys(), held)
        outcome = outcome.and_then(await run.await_starts(unproved, self._timeout_s))
        if causes := run.halts.judge(outcome.with_down_before(down), held, run.excused):
            return not_restarted(turns, outcome, causes[0])

        async def take_turn(process: str) -> RequestOutcome:
            own = [change for change in changes if change.node in turns[process]]
            between = holding_back(run.topology, step.topology, turns.keys() - {process})
            return await self._take_turn(turns[process], between, own)

        return outcome.and_then(await run.take_turns(turns, self._asking, groups, take_turn))

    async def _take_turn(self, names: list[str], topology: Topology, changes: list[NodeChange]) -> RequestOutcome:
        """Restart one process after it has handed its shards over. With too few copies, its shards first move away."""
        emptied = to_empty(names, self._run.topology, topology)
        nodes = {node_name(name): (name,) for name in emptied}
        self._note_leaving(emptied, are_leaving=True)
        outcome = await self._asking.let_go({node: Resize(going, ()) for node, going in nodes.items()})
        if not outcome.failed:
            outcome = await self._asking.step_aside(sharded(names, topology))
        if not outcome.failed:
            # The empty set gives no consent: `_turns` leaves out the nodes that discard or adopt a state.
            outcome = await self._run.take_step(await self._step(topology, changes, set()), self._timeout_s)
        return outcome.and_then(await self._welcome(nodes))

    async def _retry_successors(self) -> RequestOutcome:
        """Start the actors whose failure has kept the leaving actors running in an earlier change, as wanted now."""
        run = self._run
        causes = sorted(run.down.intersection(run.halts.causes_for(self._going)))
        places = [(each.name, each.host, each.instance_names) for each in run.topology.processes_with(causes)]
        homes = self._wanted.processes_with(causes)
        retried = {each.name: each for each in homes if (each.name, each.host, each.instance_names) in places}
        if not retried:
            return RequestOutcome()
        names = {name for each in retried.values() for name in each.instance_names}
        between = run.topology.with_processes(retried.get(each.name, each) for each in run.topology.processes)
        between = widened(between, self._wanted, (), self._resizes.keys() & between.nodes.keys())  # for their links
        changes = [each for each in run.plan(between) if each.node in names]
        outcome = await run.take_step(await self._step(between, changes, names), self._timeout_s)
        self._discard -= names  # the consent is used up, as in `_bring_in`
        self._adopt -= names
        if not outcome.not_done():
            outcome = await run.await_starts(names, self._timeout_s)
        if outcome.failed:
            return outcome
        linked = {each.node: each.targets for each in between.instances if each.node in self._resizes}
        return await self._welcome({node: sorted(set(causes).intersection(linked[node])) for node in linked})

    async def _bring_in(self, coming: dict[str, tuple[str, ...]]) -> RequestOutcome:
        """Start new actors while the leaving ones still run, ask their nodes to take them in, and update `coming`."""
        run = self._run
        wanted = self._wanted
        running = placed(run.topology)
        there = placed(wanted)
        renamed = running.keys() - there.keys() - set(self._going)
        heirs = {there[name].instance.node for former, name in predecessors(wanted) if former in renamed}
        guests = {name for name, (_, instance) in there.items() if name not in running and instance.node not in heirs}
        # A renamed node starts only in the last step, when its former actors have stopped.
        present = running.keys() | guests
        early = {node: [each for each in names if each in present] for node, names in coming.items()}
        if not any(early.values()):
            return RequestOutcome()
        between = widened(run.topology, wanted, guests, self._resizes.keys() & run.topology.nodes.keys())
        changes = [each for each in run.plan(between) if each.sign != "+" or each.node in guests]
        if changes:
            outcome = await run.take_step(await self._step(between, changes, guests), self._timeout_s)
            self._discard -= guests  # the consent is used up: a later step must not discard what they have written
            self._adopt -= guests
            if outcome.failed:
                return outcome
        coming |= {node: tuple(each for each in coming[node] if each not in early[node]) for node in early}
        return await self._welcome(early)

    async def _let_go(self) -> RequestOutcome:
        """Ask the nodes to release their leaving actors. If any node refuses, all nodes take their actors back."""
        self._note_leaving(self._going, are_leaving=True)  # first on disk, so that `up` knows of them after a crash
        outcome = await self._asking.let_go(self._resizes)
        if outcome.failed:
            await self._welcome({node: resize.going for node, resize in self._resizes.items()})
        return outcome

    async def _welcome(self, coming: Mapping[str, Collection[str]]) -> RequestOutcome:
        outcome = await self._asking.welcome(coming)
        taken = {name for names in coming.values() for name in names if name not in outcome.failed}
        self._note_leaving(taken, are_leaving=False)
        return outcome

    def _note_leaving(self, names: Collection[str], *, are_leaving: bool) -> None:
        if self._run.custodian is not None:
            self._run.custodian.let_go(names, are_leaving=are_leaving)

    async def _step(self, topology: Topology, changes: list[NodeChange], only: set[str] | None = None) -> ChangeStep:
        """Return a `ChangeStep` with the plan for the state, and with the further restarts that this plan needs.

        `only` limits the operator's `Consent` to these nodes.
        """
        run = self._run
        custodian = run.custodian
        if custodian is None:
            return ChangeStep(topology, changes, StatePlan(), {})
        known = custodian.memory.records.keys() if only is None else custodian.memory.records.keys() & only
        adopt = self._adopt if only is None else self._adopt & only
        consent = Consent(tuple(sorted(self._discard & known)), tuple(sorted(adopt)))
        starting = {change.node for change in changes if change.sign in "+~"}
        new = topology.nodes.keys() - run.topology.nodes.keys() - set(map(node_name, self._discard))
        state = await custodian.plan(topology, Wish(consent, self._up, starting, self._going, new), run.away)
        stops = state.stops(custodian.memory)
        running = placed(run.topology)
        there = placed(topology)
        # Only the end of a process proves that all writes of a plain node have reached its folder.
        plain = [name for name in stops if name in running and not running[name].instance.durable]
        ending = {running[name].process.name: name for name in plain}
        changes = list(changes)
        for name, node in run.nodes.items() if stops else ():
            process = running[name].process.name
            if name in there and node.runs and name not in starting:
                if name in stops:
                    changes.append(NodeChange("~", name, stops[name]))
                elif process in ending:
                    changes.append(
                        NodeChange("~", name, f"its process must stop for a change to the state of {ending[process]}")
                    )
        return ChangeStep(topology, changes, state, stops)

    def _replicas(self, node: str) -> dict[str, str]:
        """Return the replicas of a node, each with the reason why it cannot be asked, or ""."""
        found = {}
        book = self._run.book
        for name, state in self._run.nodes.items():
            if state.instance.node == node:
                entry = book.processes.get(book.nodes.get(name, ""))
                if not state.wanted or (entry is not None and entry.gone):
                    found[name] = STOPPED
                elif entry is not None and entry.host in book.away:
                    found[name] = f"host {entry.host} does not answer"
                else:
                    found[name] = "" if state.state == "ready" else "it is not ready"
        return found
