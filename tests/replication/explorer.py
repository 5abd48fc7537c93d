"""Every state that the members of a group can come to, within bounds: breadth first, over the rules that ship.

`bin/fuzz replication/explorer` visits each scope, and hunts the mutants.

The explorers of Raft and Paxos show that the log is one sequence, and a leader changes the members only when it has the
latest configuration. So the log is that configuration here, and any member may lead at any step. A change that is lost
with its leader is a step that was not taken. A leader may do any part of its plan: Raft adds all nodes at once, Paxos
only those that have caught up, and both put off a removal that would cost the quorum.

Each peer has its own topology. A peer that pauses keeps that topology for any number of steps, may lead with it, and
then gets any later one. A topology's *age* is its place in the history, which the rules do not see.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import chain, combinations
from typing import NamedTuple

from tests.support.mutants import Mutant
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.replication.members import membership
from zactor.replication.members.membership import KeptOut, MembershipPlan

NODES = ("kv/0", "kv/1", "kv/2", "kv/3")
STATES_MAX = 2_000_000
RULES = "zactor/replication/members/membership.py"
STAMPS = "zactor/kernel/actors/topology_stamp.py"

MUTANTS = (
    Mutant("a leader with an older topology follows its links", RULES, "stamp.number < kept_out.number", "False"),
    Mutant("a removal keeps nobody out", RULES, "(still_out | going)", "still_out"),
    Mutant("an older leader keeps nobody out", RULES, "kept_out.plus(going).minus(coming)", "kept_out.minus(coming)"),
    Mutant("an older leader lets nobody in", RULES, "kept_out.plus(going).minus(coming)", "kept_out.plus(going)"),
    Mutant("an operator lets nobody in", RULES, "& linked) - coming", "& linked)"),
    Mutant("a node stays out when it has left", RULES, "((still_out | going) & linked)", "(still_out | going)"),
    Mutant("a node stays out that has left unseen", RULES, "if not _has_returned(node, kept_out, stamp)", "if True"),
    Mutant("a node returns with the topology that it came by", RULES, "(node, 0) > number", "(node, 0) >= number"),
    Mutant("the log keeps the first number", RULES, "stamp.series, stamp.number)", "stamp.series, kept_out.number)"),
    Mutant("numbers of two series are compared", RULES, "(stamp.series == kept_out.series and stamp.n", "(stamp.n"),
    Mutant("a second removal is not written", RULES, "self != before and", "self.nodes != before.nodes and"),
    Mutant("a launcher forgets when a node came", STAMPS, "self.entered.get(name, 0) if", "0 if"),
)


class Scope(NamedTuple):
    """How many replicas the group begins with, and how often the topology, the operator and the launcher may act."""

    name: str
    replicas: int
    changes: int
    commands: int
    launches: int = 0


SCOPES = (
    Scope("two changes, a command", 3, 2, 1),
    Scope("two changes, two commands, a new launcher", 3, 2, 2, 1),
    Scope("three changes, two commands", 2, 3, 2),
    Scope("four changes, two commands, a new launcher", 3, 4, 2, 1),
)


class Violation(AssertionError):
    """A state that must not be, and the steps to it."""

    def __init__(self, what: str, steps: list[str]) -> None:
        super().__init__("\n".join([what, *steps]))
        self.what, self.steps = what, steps


History = tuple[tuple[int, tuple[str, ...]], ...]
"""The series and the nodes of each topology, by age."""


class State(NamedTuple):
    """The configuration in the log, the age of each running peer's topology, and what only the judge knows."""

    history: History
    ages: tuple[tuple[str, int], ...]
    members: frozenset[str]
    kept_out: KeptOut
    logged_age: int  # of the latest topology under which a leader has written a configuration
    removed: frozenset[tuple[str, int]]  # each node that the operator wants out, with the `logged_age` of its removal
    left: Scope


@cache
def _stamp(history: History) -> TopologyStamp:
    series, nodes = history[-1]
    if len(history) == 1 or history[-2][0] != series:
        return TopologyStamp(series)
    return _stamp(history[:-1]).after({"kv": {"peers": history[-2][1]}}, {"kv": {"peers": nodes}})


def _subsets(nodes: frozenset[str]) -> Iterator[frozenset[str]]:
    return map(frozenset, chain.from_iterable(combinations(sorted(nodes), size) for size in range(len(nodes) + 1)))


def _has_left(state: State, node: str, age: int) -> bool:
    return any(node not in nodes for _, nodes in state.history[age:])


def _plan(state: State, age: int, going: Iterable[str] = (), coming: Iterable[str] = ()) -> MembershipPlan:
    _, linked = state.history[age]
    stamp = _stamp(state.history[: age + 1])
    return membership.plan(state.members, state.kept_out, {*linked}, stamp, going={*going}, coming={*coming})


def _written(state: State, age: int, members: frozenset[str], kept_out: KeptOut) -> State:
    """Return the state after a leader's entry, as `Regrouping` writes it: only if it says something new."""
    kept_out = kept_out.minus(members)
    if members == state.members and not kept_out.needs_entry(state.kept_out):
        return state
    return state._replace(members=members, kept_out=kept_out, logged_age=max(age, state.logged_age))


class Explorer:
    """Breadth first over the states of a scope. `count`: how many there were."""

    def __init__(self, scope: Scope) -> None:
        _stamp.cache_clear()  # a mutant may have made them
        first = NODES[: scope.replicas]
        ages = tuple((node, 0) for node in first)
        state = State(((1, first),), ages, frozenset(first), KeptOut(), 0, frozenset(), scope)
        self._parents: dict[State, tuple[State, str] | None] = {state: None}
        self._todo = deque([state])
        self.count = 0

    def run(self, states_max: int = STATES_MAX) -> bool:
        """Look at states until there are no others, or so many. Return whether there are no others."""
        while self._todo and self.count < states_max:
            state = self._todo.popleft()
            self.count += 1
            try:
                _check_end(state)
                for step, after in chain(_steps_of_the_world(state), _steps_of_leaders(state)):
                    if after not in self._parents:
                        self._parents[after] = state, step
                        self._todo.append(after)
            except AssertionError as error:
                raise Violation(str(error).partition("\n")[0], self._story(state)) from None
        return not self._todo

    def _story(self, state: State) -> list[str]:
        steps = []
        while (parent := self._parents[state]) is not None:
            state, step = parent
            steps.append(step)
        return steps[::-1]


def _steps_of_the_world(state: State) -> Iterator[tuple[str, State]]:
    series, present = state.history[-1]
    ages = dict(state.ages)
    now = len(state.history)
    left = state.left
    for nodes in (NODES[:count] for count in range(2, len(NODES) + 1)):
        if left.changes and nodes != present:  # a new peer starts with this topology, and the others get it later
            after = state._replace(
                history=(*state.history, (series, nodes)), left=left._replace(changes=left.changes - 1)
            )
            yield (
                f"the topology has {len(nodes)} replicas",
                after._replace(ages=tuple((n, ages.get(n, now)) for n in nodes)),
            )
    if left.launches:
        after = state._replace(history=(*state.history, (series + 1, present)), left=left._replace(launches=0))
        yield "a new launcher starts all peers", after._replace(ages=tuple((node, now) for node in present))
    for node, age in state.ages:
        for later in range(age + 1, now):
            yield f"{node} gets topology {later}", state._replace(ages=tuple((ages | {node: later}).items()))


def _steps_of_leaders(state: State) -> Iterator[tuple[str, State]]:
    for age in sorted({age for node, age in state.ages if node in state.members}):
        leader = f"a leader with topology {age}"
        planned = _plan(state, age)
        _check_plan(state, planned)
        for adding in _subsets(planned.adding):
            for removing in (frozenset(), planned.removing):
                if members := (state.members | adding) - removing:
                    yield f"{leader} makes {sorted(members)}", _written(state, age, members, planned.kept_out)
        if state.left.commands:
            spent = state._replace(left=state.left._replace(commands=state.left.commands - 1))
            for node in state.history[age][1]:
                others = frozenset(each for each in state.removed if each[0] != node)
                if members := state.members - {node}:
                    after = _written(spent, age, members, _plan(state, age, going=[node]).kept_out)
                    yield (
                        f"{leader} removes {node}",
                        after._replace(removed=others | {(node, max(age, after.logged_age))}),
                    )
                if node in state.kept_out.nodes:  # Paxos adds the node only later
                    after = _written(spent, age, state.members, _plan(state, age, coming=[node]).kept_out)
                    yield f"{leader} lets {node} in", after._replace(removed=others)


def _check_plan(state: State, planned: MembershipPlan) -> None:
    """Check what a leader does without an operator."""
    for node, age in state.removed:
        assert node not in planned.adding or _has_left(state, node, age), f"the removal of {node} is undone"
    for node in planned.removing:
        assert _has_left(state, node, state.logged_age), f"{node} is removed for a topology that is out of date"


def _check_end(state: State) -> None:
    """Check that one entry of a leader with the present topology would make the group what it should be."""
    series, present = state.history[-1]
    planned = _plan(state, len(state.history) - 1)
    members = (state.members | planned.adding) - planned.removing
    assert members <= {*present}, f"{sorted(members)} stay members of the topology {present}"
    assert {*planned.kept_out.nodes} == {*present} - members, "the log does not say who is out"
    removed = dict(state.removed)
    for node in {*present} - members:
        assert node in removed, f"{node} stays out, and nobody wants that"
        # A launcher cannot know of an absence before its own start.
        known = [nodes for each, nodes in state.history[removed[node] :] if each == series]
        assert all(node in nodes for nodes in known), f"{node} stays out, although it has left and returned"


def scope_for(mutant: Mutant) -> Scope:
    """Return the scope in which a mutant is found."""
    return SCOPES[-1] if "forgets" in mutant.name else SCOPES[1]
