"""A random program gives the same answers and the same state in all shapes, and those of a model without crashes.

Its statements are asks, tells between two durable actors, timers, tables, deletions, failures and crashes.
`bin/fuzz durable/programs` runs many.
"""

from __future__ import annotations

import copy
import random
from typing import Any, NamedTuple

import pytest

from tests.stateful.durable.harness import Asker, Ground, ref
from tests.stateful.durable.shapes import SHAPES
from zactor import Actor, ActorFailed, Failure, Message, Refused, Table, on
from zactor.stateful.durable.messages import ListAside

pytestmark = pytest.mark.costly

LINES = 20
NODES = ("a", "b")
NAMES = ("x", "y", "z")

STEP_S = 8.0
"""Virtual seconds for each line: enough for an election, so timers are due between the same lines in all shapes."""


class Run(Message[Any]):
    """Statements for one transaction. The answer is the whole state."""

    statements: list[list[Any]]


class AskLine(Message[Any]):
    node: str
    statements: list[list[Any]]


def change(state: Any, what: str, name: Any, value: Any) -> None:
    """Carry out a statement that concerns only attributes, in the actor or in the model."""
    if what == "set":
        setattr(state, name, value)
    elif what == "add":
        setattr(state, name, getattr(state, name, -1) + value)
    elif what == "delete":
        vars(state).pop(name, None)
    elif what == "row":
        state.rows.setdefault(name, []).append(value)
    elif what == "pop":
        state.rows.pop(name, None)
    elif what == "refuse":
        raise Refused(str(value))
    elif what == "fail":
        raise ValueError(str(value))


def shown(state: Any) -> Any:
    return [[getattr(state, name, None) for name in NAMES], [[key, list(row)] for key, row in state.rows.items()]]


class Machine(Actor, durable=True):
    def on_start(self) -> None:
        self.x = 1
        self.y = 2
        self.rows: Table[int, list[int]] = Table()
        self.timers: dict[int, int] = {}

    @on
    def run(self, message: Run) -> Any:
        for what, name, value in message.statements:
            if what == "tell":
                self.tell(ref(name), Run(statements=value))
            elif what == "after":
                self.timers[name] = self.after(value[0], Run(statements=value[1]))
            elif what == "cancel":
                self.cancel(self.timers.get(name, 0))
            else:
                change(self, what, name, value)
        return shown(self)


class Line(NamedTuple):
    """An ask of a node. `crash` says when its process ends: "", "before", or after so many operations of the disk."""

    node: str
    statements: list[list[Any]]
    crash: Any
    keeps_power: bool


def program(seed: int) -> list[Line]:
    rng = random.Random(seed)
    # A crash delays a handler, and so its timers, by up to an election. So each gap between two lines has one timer.
    gaps: set[int] = set()

    def statements(node: str, line: int, depth: int) -> list[list[Any]]:
        found: list[list[Any]] = []
        for _ in range(rng.randint(0, 4)):
            sorts = ["set", "add", "add", "delete", "row", "row", "pop", "cancel"] * 3 + ["fail", "refuse"] * 2
            what = rng.choice(sorts + ["tell", "after"] * 5 * (depth < 2))
            if what == "tell":
                other = NODES[node == NODES[0]]
                found.append([what, other, statements(other, line, 2)])
            elif what == "after" and not depth and (gap := line + rng.randrange(4)) not in gaps:
                gaps.add(gap)
                found.append([what, rng.randrange(3), [STEP_S * (gap - line + 0.5), statements(node, line, 1)]])
            elif what != "after":
                name = rng.randrange(3) if what in ("row", "pop", "cancel") else rng.choice(NAMES)
                found.append([what, name, rng.randrange(100)])
        return found

    nodes = [rng.choice(NODES) for _ in range(LINES)]
    crashes = ["", "", "", "", "before", 0, 1, 2]
    lines = [
        Line(node, statements(node, n, 0), rng.choice(crashes), rng.random() < 0.5) for n, node in enumerate(nodes)
    ]
    lines.append(Line(NODES[0], [["add", "x", 1]], 0, False))  # the drawn crashes may all miss the writes
    return lines + [Line(node, [], "before", False) for node in NODES * 3]


class ModelState:
    def __init__(self) -> None:
        self.x = 1
        self.y = 2
        self.rows: dict[int, list[int]] = {}
        self.timers: dict[int, int] = {}
        self.due: dict[int, tuple[float, Any]] = {}


class Model:
    """The meaning of a program, with dictionaries in memory."""

    def __init__(self) -> None:
        self.states = {node: ModelState() for node in NODES}
        self.parked = dict.fromkeys(NODES, 0)
        self._timers = 0

    def run(self, node: str, statements: list[list[Any]], now_s: float, *, is_asked: bool) -> Any:
        state, told = copy.deepcopy(self.states[node]), []
        try:
            for what, name, value in statements:
                if what == "tell":
                    told.append((name, value))
                elif what == "after":
                    self._timers = state.timers[name] = self._timers + 1
                    state.due[self._timers] = now_s + value[0], value[1]
                elif what == "cancel":
                    state.due.pop(state.timers.get(name, 0), None)
                else:
                    change(state, what, name, value)
            outcome = shown(state)
        except Refused:
            outcome = Refused
        except ValueError:
            self.parked[node] += not is_asked
            return ActorFailed
        self.states[node] = state
        for other, inner in told:
            self.run(other, inner, now_s, is_asked=False)
        return outcome

    def pass_until(self, time_s: float) -> None:
        due = [(at_s, node, number) for node in NODES for number, (at_s, _) in self.states[node].due.items()]
        for at_s, node, number in sorted(due):
            if at_s < time_s:
                self.run(node, self.states[node].due.pop(number)[1], at_s, is_asked=False)


def meaning_of(lines: list[Line]) -> list[Any]:
    model, outcomes = Model(), []
    for number, line in enumerate(lines):
        outcomes.append(model.run(line.node, line.statements, number * STEP_S, is_asked=True))
        model.pass_until((number + 1) * STEP_S)
    return [*outcomes, model.parked]


class LineAsker(Asker):
    """Asks as a client does: it repeats an ask that a crash has cut off."""

    @on(interleave=True)
    async def line(self, message: AskLine) -> Any:
        try:
            return await self.session.ask(ref(message.node), Run(statements=message.statements), 9)
        except Failure as error:
            return type(error).__name__


def outcomes_of(lines: list[Line], seed: int) -> tuple[list[Any], int]:
    ground = Ground(seed, p=dict.fromkeys(NODES, Machine), asker={"asker": LineAsker})
    outcomes: list[Any] = []
    for number, line in enumerate(lines):
        ground.keeps_power = line.keeps_power
        ground.run_until(STEP_S * (number + 1))
        if line.crash == "before":
            ground.restart(waits=False)
        ground.disk.left = line.crash if isinstance(line.crash, int) else -1
        outcomes.append(ground.ask(AskLine(node=line.node, statements=line.statements), "asker"))
        ground.run_until(STEP_S * (number + 1.4))
        ground.disk.left = -1
    return [*outcomes, {node: len(ground.ask(ListAside(), node)) for node in NODES}], ground.deaths


@pytest.mark.extra(but_every=12)
@pytest.mark.parametrize("seed", [1])
def test_a_program_means_the_same_in_each_shape(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = program(seed)
    meaning = [each.__name__ if isinstance(each, type) else each for each in meaning_of(lines)]

    for shape in SHAPES:
        monkeypatch.setattr(Ground, "shape", shape)
        outcomes, deaths = outcomes_of(lines, seed)

        assert outcomes == meaning, shape.name
        assert deaths
