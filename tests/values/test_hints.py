"""Users' files mean the same in each version of Python: with lazy annotations from 3.14 on, and lazy imports from 3.15.

Under an older Python the same files get `from __future__ import annotations`, and plain imports.
"""

from __future__ import annotations

import importlib
import re
import sys
from pathlib import Path

import pytest

from tests.support import user_modules
from zactor import GetResult
from zactor.actor import describe
from zactor.stateful.durable.attempt_hooks import hook_objection
from zactor.stateful.introspection.step_functions import RealCall
from zactor.stateful.workflows.result_types import result_type_of
from zactor.values.types.hints import known_type, type_hints, written_annotations

pytestmark = [pytest.mark.costly, pytest.mark.platform]

ROOT = Path(__file__).parents[2]

HEAD = """
import dataclasses, functools
from datetime import date
from typing import TYPE_CHECKING, ClassVar, Optional
from zactor import Actor, Attempt, Message, Table, Workflow, on

if TYPE_CHECKING:
    from sqlite3 import Connection
    from zactor import Envelope

class Place(Message[object]):
    cents: int = 5
"""


@pytest.fixture
def load(tmp_path):
    def written(source, **others):
        future = "from __future__ import annotations\n" if sys.version_info < (3, 14) else ""
        for name, text in {"users_file": HEAD + source, **others}.items():
            path = tmp_path / f"{name.replace('__', '/')}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(future + (text if sys.version_info >= (3, 15) else re.sub(r"(?m)^lazy ", "", text)))
        sys.path.insert(0, str(tmp_path))
        return importlib.import_module("users_file")

    with user_modules.forgotten_afterwards():
        yield written


STEPS = """
def save(cents: int, attempt: Attempt, database: Connection | None = None) -> list[Connection | int]:
    return [cents, attempt.number]

class Saver:
    def __call__(self, cents: int, attempt: Optional[Attempt] = None, database: Connection = None) -> Connection:
        return save(cents, attempt)
    method = __call__

@functools.wraps(save)
def wrapped(*values, **named):
    return save(*values, **named)

class Order(Workflow):
    _database: Connection | None = None

    async def run(self: Connection, place: Place) -> Connection:
        def inner(cents: int, attempt: Attempt, database: Connection = None) -> Connection:
            return save(place.cents, attempt)
        return await self.step(FUNCTION, place.cents)
"""


@pytest.mark.parametrize(
    "function", ["save", "wrapped", "Saver()", "Saver().method", "functools.partial(save)", "inner"]
)
def test_a_step_may_name_a_class_that_only_type_checkers_import(load, virtual, function):
    app = load(STEPS.replace("FUNCTION", function))
    virtual.add("orders", app.Order)
    virtual.start("orders:1", app.Place())

    assert virtual.ask("orders:1", GetResult()) == [5, 1]


def test_the_known_part_of_a_result_counts(load):
    app = load(STEPS + "def plain() -> list[Connection | int]: ...")

    assert result_type_of(app.plain).annotation == known_type("list[Missing | int]", {})


@pytest.mark.parametrize("options", ["", ", durable=True"])
def test_an_actor_needs_only_the_annotations_of_settings_and_messages(load, virtual, options):
    app = load(f"""
class Till(Actor{options}):
    first: int = 1
    shared: ClassVar[Connection | None] = None
    _database: Connection | None = None

    def __init__(self, unused: Connection | None = None) -> None: ...

    @classmethod
    def check_config(cls, placed: Connection) -> Connection:
        return ()

    @staticmethod
    def before_attempt() -> Connection: ...

    @on
    def place(self, message: Place, envelope: Envelope) -> object:
        return self.first + message.cents
""")

    assert list(describe(app.Till).settings) == ["first"]
    assert hook_objection(app.Till, "before_attempt") == ""
    assert virtual.ask(virtual.add("till", app.Till), app.Place()) == 6


@pytest.mark.parametrize(
    "member", ["database: Connection", "@on\n    def take(self, message: Connection) -> None: ..."]
)
def test_an_annotation_that_is_needed_must_exist(load, member):
    with pytest.raises(NameError, match="Connection"):
        describe(load(f"class Till(Actor):\n    {member}").Till)


def test_a_member_does_not_hide_the_type_of_its_name(load, virtual):
    app = load("""
class List(Message[list[str]]): ...
class Bytes(Message[bytes]): ...

@dataclasses.dataclass(slots=True)
class Day:
    date: date

class Shelf(Actor):
    names: list[str] = ["a"]

    @on
    def list(self, message: List) -> list[str]:
        return self.names

    @on
    def bytes(self, message: Bytes) -> bytes:
        return b"b"
""")
    shelf = virtual.add("shelf", app.Shelf)

    assert (virtual.ask(shelf, app.List()), virtual.ask(shelf, app.Bytes())) == (["a"], b"b")
    assert type_hints(app.Day) == {"date": app.date}
    assert list(written_annotations(app.Shelf)) == ["names"]


def test_a_field_may_have_the_name_of_its_type(load, virtual):
    app = load("""
class Book(Message[date]):
    date: date

class Diary(Actor):
    @on
    def book(self, message: Book) -> date:
        return message.date
""")

    assert virtual.ask(virtual.add("diary", app.Diary), app.Book(date=app.date.min)) == app.date.min


@pytest.mark.parametrize(
    ("line", "call"),
    [
        ("from shop.bank import charge", "charge"),
        ("from shop import bank", "bank.charge"),
        ("import shop.bank", "shop.bank.charge"),
        ("import front", "front.charge"),
    ],
)
def test_a_step_is_the_same_before_and_after_a_lazy_import_is_used(load, line, call):
    others = {"shop__bank": "def charge(cents): return cents", "front": "lazy from shop.bank import charge"}
    app = load(f"lazy {line}\nstep = lambda: {call}(5)", **others)

    before = RealCall(app.step, (), {})
    app.step()
    after = RealCall(app.step, (), {})

    assert (before.path, before.captured) == (after.path, after.captured) == ("shop.bank.charge", [[5]])


def test_a_signal_may_be_imported_lazily(load, virtual):
    others = {"signals": "from zactor import Message\nclass Confirm(Message[None]): ..."}
    source = """
lazy from signals import Confirm

class Order(Workflow):
    async def run(self, place: Place) -> str:
        return type(await self.receive(Confirm)).__name__
"""
    app = load(source, **others)
    virtual.add("orders", app.Order)
    virtual.ask("orders:1", importlib.import_module("signals").Confirm())
    virtual.start("orders:1", app.Place())

    assert virtual.ask("orders:1", GetResult()) == "Confirm"


def test_one_module_reads_the_annotations_of_users():
    """The others read those of zactor's own functions, which are texts."""
    reads = re.compile(r"__annotations__|get_type_hints|get_annotations|inspect\.signature|annotationlib")
    files = [path for package in ("zactor", "nodes") for path in (ROOT / package).rglob("*.py")]

    assert {str(path.relative_to(ROOT / "zactor")) for path in files if reads.search(path.read_text())} == {
        "cli/parsing/typer_internals.py",  # it reads those of commands, as typer has just done
        "values/types/hints.py",
        "classes/method_messages.py",  # it only writes those of a new class
        "classes/class_line.py",  # it reads only the names of parameters
        "classes/allocation.py",  # it only shows a constructor to `inspect`
        "sim/guards/shared_variables.py",  # it reads only the names that zactor's own classes declare
        "values/types/class_options.py",
        "cli/parsing/flags.py",
        "topology/plugins/apart.py",
        "stateful/workflows/agents/steps.py",
    }
