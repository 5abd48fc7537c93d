"""Each kind of change to a class keeps a stored value's meaning or is refused, in its stored and in its sent form."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from tests.values.samples import module
from zactor.values.storing import droppable_fields, stored
from zactor.values.storing.changes import Migration, are_current, shapes_of
from zactor.values.storing.sent_changes import classes_in_type, read_changed
from zactor.values.wire.codec import encoded, packed

ROW = "from zactor import field\nclass Row(msgspec.Struct, array_like=True):\n    "
STATUS = "S = enum.Enum('S', {!r})\n" + ROW + "a: {}"
FLAGS = "S = enum.Flag('S', {!r})\n" + ROW + "a: S"
PETS = "class Cat(msgspec.Struct, tag=True): n: int\nclass Dog(msgspec.Struct, tag=True): n: int\n" + ROW
FORMS = pytest.mark.parametrize("form", ["stored", "sent"])


@pytest.fixture(autouse=True)
def _own_module(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "migrated", sys)


def migrated(form: str, old: str, value: str, new: str) -> tuple[Any, dict[str, Any], Migration]:
    """Write a value with the old classes, and read it with the new ones. Also return the names of the new module."""
    before = module(old, "migrated")
    written = eval(value, vars(before))
    shapes = shapes_of(classes_in_type(before.Row))
    content = stored.dumps(written) if form == "stored" else encoded(packed(written, before.Row))
    assert are_current(shapes)
    after = module(new, "migrated")
    migration = Migration(shapes, "", is_upgrade=False)
    if form == "sent":
        found = read_changed(after.Row, content, shapes, migration)
    else:  # as a state does
        found = stored.loads(content) if are_current(shapes) else migration.read(content)
    return found, vars(after), migration


KEPT = {
    "another order": (ROW + "a: int; b: int", "Row(1, 2)", ROW + "b: int; a: int", "Row(a=1, b=2)"),
    "a new first field": (ROW + "a: int = 0", "Row(1)", ROW + "b: int = 5; a: int = 0", "Row(a=1, b=5)"),
    "a rename": (ROW + "a: int", "Row(1)", ROW + "b: int = field(was='a')", "Row(b=1)"),
    "a rename undone": (ROW + "b: int = field(was='a')", "Row(1)", ROW + "a: int = 0", "Row(a=1)"),
    "a name taken again": (ROW + "a: int", "Row(1)", ROW + "b: int = field(was='a'); a: int = 5", "Row(b=1, a=5)"),
    "an old rename": (
        ROW + "b: int = field(was='a'); a: int",
        "Row(1, 2)",
        ROW + "b: int = field(was='a'); a: int; c: int = 5",
        "Row(1, 2, 5)",
    ),
    "a field replaced": (ROW + "a: int", "Row(1)", ROW + "b: int = field(was='', default=5)", "Row(5)"),
    "a wider type": (ROW + "a: int", "Row(1)", ROW + "a: float | int | None", "Row(1)"),
    "a narrower type that fits": (ROW + "a: int | None", "Row(1)", ROW + "a: int", "Row(1)"),
    "members moved": (
        STATUS.format("A B", "dict[S, list[S | None]]"),
        "Row({S.A: [S.B, None]})",
        STATUS.format("B C A", "dict[S, list[S | None]]"),
        "Row({S.A: [S.B, None]})",
    ),
    "an enum beside a number": (STATUS.format("A", "int"), "Row(1)", STATUS.format("A", "S | int"), "Row(1)"),
    "flags moved": (FLAGS.format("A B C"), "Row(S.A | S.B)", FLAGS.format("C D B A"), "Row(S.A | S.B)"),
    "a tag": (PETS + "a: Cat | Dog", "Row(Dog(1))", PETS + "a: Cat | Dog; b: int = 5", "Row(Dog(1), 5)"),
}
REFUSED = {
    "a field removed": (ROW + "a: int; b: int", "Row(1, 2)", ROW + "a: int"),
    "a silent rename": (ROW + "a: int", "Row(1)", ROW + "b: int = 0"),
    "two fields for one": (ROW + "a: int; b: int", "Row(1, 2)", ROW + "c: int = field(was='', default=0)"),
    "a field that was new before": (
        ROW + "a: int; b: int = field(was='', default=0)",
        "Row(1, 2)",
        ROW + "b: int = field(was='', default=0)",
    ),
    "no default": (ROW + "a: int", "Row(1)", ROW + "a: int; b: int"),
    "another type": (ROW + "a: int", "Row(1)", ROW + "a: str"),
    "a rename with another type": (ROW + "a: int", "Row(1)", ROW + "b: str = field(was='a')"),
    "no None any more": (ROW + "a: int | None", "Row(None)", ROW + "a: int"),
    "a longer tuple": (ROW + "a: tuple[int]", "Row((1,))", ROW + "a: tuple[int, int]"),
    "a member renamed": (STATUS.format("A B", "S"), "Row(S.A)", STATUS.format("C B", "S")),
    "one of two flags removed": (FLAGS.format("A B"), "Row(S.A | S.B)", FLAGS.format("A C")),
}


@FORMS
@pytest.mark.parametrize("change", KEPT)
def test_a_value_keeps_its_meaning(form: str, change: str) -> None:
    *given, expected = KEPT[change]

    found, names, _ = migrated(form, *given)

    assert repr(found) == repr(eval(expected, names))


@FORMS
@pytest.mark.parametrize("change", REFUSED)
def test_a_change_that_would_lose_a_value_is_refused(form: str, change: str) -> None:
    with pytest.raises(ValueError, match=r"is stored|in stored data|was kept without"):
        migrated(form, *REFUSED[change])


@pytest.mark.parametrize("change", ["a rename", "a rename undone", "a field replaced", "members moved", "flags moved"])
def test_a_value_that_needs_its_old_shape_is_written_again(change: str) -> None:
    *_, migration = migrated("stored", *KEPT[change][:3])

    assert migration.is_changed


@pytest.mark.parametrize(("named", "passes"), [("Row.b Row.c", True), ("Row.b", False), ("Row.b Other.c", False)])
def test_only_the_fields_that_an_operator_has_named_are_dropped(monkeypatch, named: str, passes: bool) -> None:
    monkeypatch.setattr(droppable_fields, "accepted", set(named.split()))
    change = ("stored", ROW + "a: int; b: int; c: int", "Row(1, 2, 3)", ROW + "a: int")
    with droppable_fields.counting():
        migrated(*change)

    if passes:
        found, _, migration = migrated(*change)
        assert (found.a, migration.is_changed) == (1, True)
    else:
        with pytest.raises(ValueError, match=r"Row\.c is stored"):
            migrated(*change)
