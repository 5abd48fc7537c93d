"""An actor is an ordinary Python class: each form of `forms.txt` works as a reader expects, or is refused."""

from __future__ import annotations

import abc
import contextlib
import dataclasses
import functools
import re
import sys
import types
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any, Generic, NamedTuple, TypeVar
from unittest import mock

import attrs
import msgspec
import pytest
import tenacity

import zactor
from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Failure, Message, Stream, on
from zactor.actor import NodeConfig, describe
from zactor.testing import Stage
from zactor.topology.facts import idle_settings


class Quote(Message[int]):
    cents: int


class Other(Message[int]):
    cents: int


class Begin(Message[None]):
    pass


def wrapping(function: Any) -> Any:
    return functools.wraps(function)(bare(function))


def bare(function: Any) -> Any:
    def wrapper(*values: Any, **named: Any) -> Any:
        return function(*values, **named) + 1

    return wrapper


def passing(function: Any) -> Any:
    return functools.wraps(function)(lambda *values: function(*values))


def waiting(function: Any) -> Any:
    @functools.wraps(function)
    async def wrapper(self: Any, message: Any) -> Any:
        await self.sleep(1)
        return function(self, message)

    return wrapper


class Counted:
    def __init__(self, function: Any) -> None:
        self.function = function

    def __get__(self, actor: Any, kind: Any) -> Any:
        return self if actor is None else functools.partial(self, actor)

    def __call__(self, *values: Any) -> Any:
        return self.function(*values) + 1


NAMES = {
    **{name: getattr(zactor, name) for name in ("Actor", "Later", "Message", "Ref", "Refs", "Table", "Topic", "link")},
    **{each.__name__: each for each in (abc, attrs, contextlib, dataclasses, functools, msgspec, Generic)},
    "Workflow": zactor.Workflow if HAS_PLATFORM else None,
    **{each.__name__: each for each in (Quote, Other, Begin, Counted, wrapping, bare, passing, waiting, describe, on)},
    "dataclass": dataclasses.dataclass,
    "field": dataclasses.field,
    "tenacity": tenacity,
    "T": TypeVar("T"),
}

BASES = {
    "plain": "class Base(Actor): ...",
    "durable": "class Base(Actor, durable=True): ...",
    "keyed": "class Base(Actor, durable=True, keyed=True): ...",
    "workflow": "class Base(Workflow):\n    async def run(self, message: Begin) -> None:\n        await self.sleep(60)",
}

HEAD = """
class Shop(Base):
    @on
    def quote(self, message: Quote) -> int:
        return message.cents
class Rate(Base):
    rate: int = 1
    @on
    def quote(self, message: Quote) -> int:
        return self.rate
"""


class Form(NamedTuple):
    shape: str
    settings: str
    outcome: str
    source: str


def forms() -> Iterator[Any]:
    for part in Path(__file__).with_name("forms.txt").read_text().split("\n== ")[1:]:
        line, _, source = part.partition("\n")
        title, _, outcomes = line.partition(" -> ")
        usual, *others = outcomes.split(" | ")
        special = dict(each.split(": ", 1) for each in others)
        settings = re.search(r", with (\w+=.*)", title)
        for shape in BASES if HAS_PLATFORM else ["plain"]:
            outcome = special.get("durable" if shape == "keyed" else shape, usual)
            if outcome != "-":
                yield pytest.param(Form(shape, settings[1] if settings else "", outcome, source), id=f"{title}-{shape}")


@pytest.fixture
def define(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[Form], Any]:
    def define(form: Form) -> Any:
        file = tmp_path / "form.py"
        file.write_text(BASES[form.shape] + HEAD + form.source)
        module = types.ModuleType("form")
        vars(module).update(NAMES, __file__=str(file))
        monkeypatch.setitem(sys.modules, "form", module)
        exec(compile(file.read_text(), file, "exec", dont_inherit=True), vars(module))
        return module.Kind

    return define


def answers(stage: Stage, kind: Any, form: Form) -> list[int]:
    settings = eval(f"dict({form.settings})", {"PROBE": stage.probe()})
    stage.add("node", kind, **settings)
    address = "node:a" if form.shape in ("keyed", "workflow") else "node"
    if form.shape == "workflow":
        stage.ask(address, Begin())
    return [stage.ask(address, Quote(cents=100)) for _ in range(2)]


@pytest.mark.costly
@pytest.mark.parametrize("form", list(forms()))
def test_a_form_works_or_is_refused(virtual: Stage, define: Callable[[Form], Any], form: Form) -> None:
    sort, _, text = form.outcome.partition(" ")
    if sort == "refused":
        with pytest.raises(TypeError, match=rf"form\.py:\d+: .*{re.escape(text)}"):
            describe(define(form))
    elif sort == "warns":
        value, _, text = text.partition(" ")
        with pytest.warns(UserWarning, match=rf"form\.py:\d+: .*{re.escape(text)}"):
            kind = define(form)
        assert answers(virtual, kind, form) == [int(value)] * 2
        assert text in "".join(idle_settings(kind, NodeConfig("node", {}, {}, {})))
    elif sort == "fails":
        virtual.allow_failures("has not become ready", "node")  # if the form fails at its start
        kind = define(form)
        raised = ""
        try:
            answers(virtual, kind, form)
        except (Failure, TypeError, AssertionError) as error:
            raised = repr(error)
        assert text in raised + "".join(each["error"] for each in virtual.logged("handler_failed"))
    else:
        assert answers(virtual, define(form), form) == [int(form.outcome)] * 2


class Note(Message[None]):
    pass


class Count(Stream[int]):
    pass


@pytest.mark.parametrize("count", [1, 3])
def test_a_told_handler_under_a_decorator_runs_or_fails(virtual: Stage, count: int) -> None:
    notes = []

    async def note(message: Note) -> None:
        notes.append(message)

    class Kind(Actor):
        @on
        def note(self, message: Note) -> None:
            return note(message)

        @on
        @passing
        def begin(self, message: Begin) -> None:
            yield

    node = virtual.add("node", Kind)
    for message in [Note()] * count + [Begin()]:
        virtual.tell(node, message)
    virtual.run(seconds=1)

    assert len(notes) == count
    assert ["has `yield`" in each["error"] for each in virtual.logged("handler_failed")] == [True]


def test_a_stream_may_be_decorated_and_overridden(virtual: Stage) -> None:
    class Counter(Actor):
        @on(interleave=True)
        @passing
        async def count(self, message: Count) -> AsyncIterator[int]:
            yield 1

    class Doubler(Counter):
        async def count(self, message):
            async for each in super().count(message):
                yield 2 * each

    streams = [virtual.stream(virtual.add(kind.__name__.lower(), kind), Count()) for kind in (Counter, Doubler)]

    assert [list(each) for each in streams] == [[1], [2]]


def test_handlers_under_one_decorator_have_their_own_places(virtual: Stage) -> None:
    def hidden(function: Any) -> Any:
        return lambda *values: function(*values)

    class Kind(Actor):
        @on(concurrency=1)
        @hidden
        async def slow(self, message: Other) -> int:
            await self.sleep(60)
            return 0

        @on(concurrency=1)
        @hidden
        async def quote(self, message: Quote) -> int:
            return 1

    node = virtual.add("node", Kind)
    virtual.tell(node, Other(cents=1))

    assert virtual.ask(node, Quote(cents=1)) == 1


def test_a_mock_replaces_a_handler_for_the_actors_that_start_meanwhile(virtual: Stage) -> None:
    class Kind(Actor):
        @on
        def quote(self, message: Quote) -> int:
            return message.cents

    def answer(name: str) -> int:
        return virtual.ask(virtual.add(name, Kind), Quote(cents=100))

    assert answer("before") == 100
    with mock.patch.object(Kind, "quote", return_value=1) as quote:
        assert answer("during") == 1
    assert answer("after") == 100
    quote.assert_called_once_with(Quote(cents=100))


def test_a_checkpoint_has_the_slots() -> None:
    class Kind(Actor):
        __slots__ = ("total", "unset")

    old, new = Kind(), Kind()
    old.total = 1
    old.other = 2
    new.from_checkpoint(old.checkpoint())

    assert (new.total, vars(new)) == (1, {"other": 2})
