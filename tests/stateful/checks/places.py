"""An application that stores one value in each place that zactor has, and can be deployed again with other code."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import pytest

from tests.stateful.checks.class_changes import Source
from tests.stateful.entities.memory import memory_placement
from tests.values.samples import module
from zactor import Failure, GetResult
from zactor.sim.heap import WALL_NS
from zactor.stateful.checks import kept_messages
from zactor.stateful.checks.waiting_runs import runs_in_rows
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.durable.stored_errors import error_from
from zactor.stateful.entities import runtime as host
from zactor.stateful.entities.messages import Activate
from zactor.stateful.entities.rows import OWN
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.feeds.messages import ReadFeed
from zactor.stateful.workflows.checking import RunCheck
from zactor.stateful.workflows.history import HISTORY, last_turn
from zactor.testing.stage import Stage, in_virtual_time

APP = """
import things
from zactor import Attempt, Keyed, Refused, Session, Workflow, new_arguments

is_up = False
seen = {}

class Store(Message[None]):
    place: str

class Fetch(Message[things.Carry.__annotations__["held"]]):
    pass

class Fail(Message[None]):
    pass

class Look(Message[str]):
    pass

class Go(Message[None]):
    pass

class Echo(Message[None]):
    place: str
    result: str = ""

def outside(value):
    if not is_up:
        raise ConnectionError
    return things.shown(value)

def nothing():
    if not is_up:
        raise ConnectionError

def fetch():
    return things.made()

def report(attempt: Attempt):
    attempt.emit(things.made())

def fail():
    problem = things.Problem("no")
    problem.held = things.made()
    raise problem

def carry(place):
    return things.Carry(held=things.made(), tag=place)

class Keeper(Actor, durable=True, keyed=True):
    rows: Table

    @on
    def store(self, message: Store) -> None:
        place = message.place
        if place == "attribute":
            self.value = things.made()
        elif place == "row":
            self.rows[1] = things.made()
        elif place == "feed":
            self.emit(things.made())
        elif place == "timer":
            self.after(5, carry(place))
        elif place == "outbox":
            self.tell(Ref("receiver:1"), carry(place))
        elif place == "parked message":
            self.after(0, carry(place))
        elif place == "message of a step":
            self.step(nothing, then=carry(place), retries=1, pause_s=5)
        else:
            self.step(outside, things.made(), then=Echo(place=place), retries=int(place == "argument"), pause_s=5)

    @on
    def take(self, message: things.Carry) -> None:
        if not is_up:
            raise ConnectionError
        seen[message.tag] = things.shown(message.held)

    @on
    def echo(self, message: Echo) -> None:
        seen[message.place] = message.result

    @on
    def fetch(self, message: Fetch) -> Fetch.answer:
        assert not is_up, "the answer was kept"
        return things.made()

    @on
    def fail(self, message: Fail) -> None:
        assert not is_up, "the answer was kept"
        fail()

    @on
    def look(self, message: Look) -> str:
        return things.shown(self.rows[1] if self.rows else self.value)

class Caller(Actor):
    @on
    async def ask_once(self, message: Store) -> None:
        try:
            asked = Fetch() if message.place == "kept answer" else Fail()
            answer = await Session(self).ask(Ref(f"{message.place.replace(' ', '-')}:1"), asked, idempotency_key="k")
            seen[message.place] = things.shown(answer)
        except things.Problem:
            seen[message.place] = things.shown(things.made())

class Begun(Workflow):
    async def run(self, message: things.Carry) -> None:
        await self.receive(Go)
        seen[message.tag] = things.shown(message.held)

class Run(Workflow):
    async def run(self, message: Store) -> Any:
        place = message.place
        if place == "feed of a run":
            return await self.step(report)
        if place == "result of a run":
            return things.made()
        if place == "error of a run":
            fail()
        if place == "ask in an outbox":
            return await self.ask(Ref("receiver:2"), new_arguments(carry(place)))
        if place == "waiting signal":
            await self.receive(Go)
        if "signal" in place:
            value = (await self.receive(things.Carry)).held
        elif place == "error of a step":
            try:
                await self.step(fail)
            except things.Problem as problem:
                value = problem.held
        elif place == "result of a step":
            value = await self.step(fetch)
        elif place == "answer":
            value = await self.ask(Ref("giver:1"), Fetch())
        elif place == "failure for a parked run":
            coming = self.ask(Ref("giver:1"), Fail())
            await self.receive(Go)
            assert is_up, "it is parked here"
            try:
                await coming
            except things.Problem as problem:
                value = problem.held
        else:
            coming = self.ask(Ref("giver:1"), Fetch()) if "answer" in place else self.step(outside_late)
            await self.receive(Go)
            assert is_up, "it is parked here"
            value = await coming
        if place != "waiting signal" and "parked" not in place:
            await self.receive(Go)
        seen[place] = things.shown(value)

def outside_late():
    assert not is_up, "the result has come"
    return things.made()
"""

VALUE, MESSAGE, ERROR = {"value"}, {"value", "message"}, {"value", "error"}


class Place(NamedTuple):
    """`check` says what refuses new code: the "entity" as it opens, or the check of "runs" or of "kept" values.

    Parked messages "never" hold up new code. They are refused when they are given back.
    """

    kind: str
    check: str
    subjects: set[str]


PLACES = {
    "attribute": Place("Keeper", "entity", VALUE),
    "row": Place("Keeper", "entity", VALUE),
    "feed": Place("Keeper", "entity", VALUE),
    "feed of a run": Place("Run", "entity", VALUE),
    "timer": Place("Keeper", "entity", MESSAGE),
    "argument": Place("Keeper", "entity", VALUE),
    "message of a step": Place("Keeper", "entity", MESSAGE),
    "outbox": Place("Keeper", "kept", MESSAGE),
    "kept answer": Place("Keeper", "kept", VALUE),
    "kept failure": Place("Keeper", "kept", {"error"}),
    "parked message": Place("Keeper", "never", MESSAGE),
    "parked step": Place("Keeper", "never", VALUE),
    "first message": Place("Begun", "runs", MESSAGE),
    "waiting signal": Place("Run", "runs", MESSAGE),
    "received signal": Place("Run", "runs", MESSAGE),
    "result of a step": Place("Run", "runs", VALUE),
    "error of a step": Place("Run", "runs", ERROR),
    "answer": Place("Run", "runs", VALUE),
    "ask in an outbox": Place("Run", "kept", MESSAGE),
    "result for a parked run": Place("Run", "runs", VALUE),
    "answer for a parked run": Place("Run", "runs", VALUE),
    "failure for a parked run": Place("Run", "runs", ERROR),
    "result of a run": Place("Run", "runs", VALUE),
    "error of a run": Place("Run", "runs", ERROR),
}


def node_of(place: str) -> str:
    return place.replace(" ", "-")


FAILING_NODES = {
    **dict.fromkeys(map(node_of, ("argument", "message of a step", "parked message", "parked step")), ConnectionError),
    **{node_of(place): AssertionError for place in PLACES if "parked run" in place},
}
"""These places hold their value because their code raises this exception."""


def load(source: Source) -> Any:
    """Import the modules of an application in the place of those before, as a new process would."""
    Failure.by_wire = {wire: kind for wire, kind in Failure.by_wire.items() if kind.__module__ not in MODULES}
    module(source.elsewhere, "elsewhere")
    module(source.things, "things")
    return module(source.app)


MODULES = ("things", "elsewhere", "generated")


def finished(coroutine: Any) -> Any:
    """Return the result of a coroutine that never has to wait."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("it waits")


class Deployment:
    """Nodes whose rows outlive their stage. `monkeypatch` gives their shards a store in memory."""

    def __init__(self, monkeypatch: Any) -> None:
        self.placement = memory_placement()
        self.failures: dict[str, Any] = dict(FAILING_NODES)  # for `allow_failures` on each stage, by node
        self._starts = 0
        monkeypatch.setattr(host, "placement_kind", lambda: self.placement)
        monkeypatch.setattr(Failure, "by_wire", dict(Failure.by_wire))
        for name in MODULES:
            monkeypatch.setitem(sys.modules, name, None)

    @contextmanager
    def started(self, nodes: dict[str, Any], **settings: Any) -> Iterator[Stage]:
        self._starts += 1
        with in_virtual_time() as stage:
            stage.run(self._starts / 64)  # else its client would have the session of the one before
            for name, kind in nodes.items():
                if name in self.failures:
                    stage.allow_failures(self.failures[name], name)
                given = {"shards": 1} if kind._durability else {}
                stage.add(name, kind, process="all", **given, **settings)
            yield stage

    def objection_to_kept_rows(self, node: str) -> str:
        """Try the code on the outboxes and answers in the rows of a node, as `up` does with its folders."""
        kept = kept_messages.KeptRows(node)
        list(kept.passed(sorted(self.placement.rows[node, 0].items(), key=lambda row: not row[0].startswith(OWN))))
        return kept.objection(WALL_NS)

    def check_of_runs(self, node: str, kind: Any, **settings: Any) -> RunCheck:
        """Try a class on the stored runs of a node, as `up` does."""
        entity = kind.__new__(kind)
        vars(entity).update(_cell=None, **settings)
        check = RunCheck(node, entity)
        rows = self.placement.rows[node, 0].items()
        for run in runs_in_rows(sorted(rows, key=lambda row: row[0].startswith(ENTITY))):
            check.add(run)
        return check


def nodes_of(app: Any, wanted: Callable[[Place], bool] = bool) -> dict[str, Any]:
    return {node_of(name): getattr(app, place.kind) for name, place in PLACES.items() if wanted(place)}


def store_everywhere(stage: Stage, app: Any) -> None:
    """Put the value into each place. Nobody has the node `receiver` yet."""
    for name, place in PLACES.items():
        address = f"{node_of(name)}:1"
        if "parked run" in name:  # first, so that the run is parked before its result comes
            stage.ask(address, app.Go())
        if name.startswith("kept"):
            stage.ask("caller", app.Store(place=name))
        else:
            stage.tell(address, app.carry(name) if place.kind == "Begun" else app.Store(place=name))
        if "signal" in name:
            stage.tell(address, app.carry(name))
    stage.run(0.5)


def refusals(deployment: Deployment, running: Stage, app: Any) -> dict[str, str]:
    """Return for each place why new code is refused there, or "". `running` still has the old code."""

    async def ask(address: str, message: Any) -> Any:
        return running.ask(address, message)

    found = {}
    for name, place in PLACES.items():
        if place.check == "runs":
            found[name] = deployment.check_of_runs(node_of(name), getattr(app, place.kind)).objection()
        elif place.check == "kept":
            found[name] = finished(kept_messages.objection(ask, node_of(name), has_shards=True))
            assert deployment.objection_to_kept_rows(node_of(name)) == found[name], "as for a node that is down"
    nodes = nodes_of(app, lambda place: place.check in ("entity", "never"))
    stores = dict(deployment.placement.stores)
    saved = dict(deployment.placement.rows)
    deployment.placement.rows.update(copy.deepcopy({(node, 0): saved[node, 0] for node in nodes}))
    app.is_up = True
    with deployment.started(nodes) as trial:
        for name, place in PLACES.items():
            try:
                if place.check == "entity":
                    trial.ask(f"{node_of(name)}:1", Activate())
                elif place.check == "never":
                    give_back(trial, node_of(name))
            except Failure as failure:
                found[name] = str(failure)
            found.setdefault(name, "")
    deployment.placement.rows.update(saved)
    deployment.placement.stores.update(stores)
    return found


def give_back(stage: Stage, node: str) -> None:
    (parked,) = stage.ask(f"{node}#0", ListAside())
    stage.ask(parked.id, GiveBack(number=int(parked.id.partition("#")[2])))


def read_everywhere(stage: Stage, app: Any, names: Collection[str] = PLACES) -> dict[str, str]:
    """Let each place give up its value, and return what the code has seen."""
    things = sys.modules["elsewhere" if hasattr(app, "elsewhere") else "things"]
    app.is_up = True
    for name in names:
        place = PLACES[name]
        address = f"{node_of(name)}:1"
        if "parked" in name:
            give_back(stage, node_of(name))
        elif name in ("attribute", "row"):
            app.seen[name] = stage.ask(address, app.Look())
        elif name.startswith("kept"):
            stage.ask("caller", app.Store(place=name))
        elif name.startswith("feed"):
            (item,) = stage.ask(address, ReadFeed()).items
            app.seen[name] = things.shown(item.value())
        elif name == "result of a run":
            app.seen[name] = things.shown(stage.ask(address, GetResult()))
        elif name == "error of a run":
            app.seen[name] = _error_of_a_run(stage, address, things)
        elif place.check == "runs":
            stage.ask(address, app.Go())
    stage.run(7, lambda: len(app.seen) == len(names))
    return dict(app.seen)


def _error_of_a_run(stage: Stage, address: str, things: Any) -> str:
    """Return the value in the stored exception of a run. Its caller gets only the class and the text."""
    with pytest.raises(Failure) as caught:
        stage.ask(address, GetResult())
    assert type(caught.value).__name__ in ("Problem", "Trouble")
    outcome = last_turn(vars(stage.actor(address))[HISTORY]).outcome
    return str(things.shown(error_from(outcome).held))
