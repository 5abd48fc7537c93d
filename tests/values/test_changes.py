"""A class changes between writing and reading: its stored values mean the same, or the code is refused."""

from __future__ import annotations

import copy
import dataclasses
import itertools
import random
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.stateful.durable.harness import Ground
from tests.values.samples import module
from zactor import Refused
from zactor.stateful.durable.export import read_copy, write_copy
from zactor.values.storing import changes, droppable_fields, stored

pytestmark = pytest.mark.platform

SHOP = """
class Do(Message[Any]):
    code: str

class Shop(Actor, durable=True{options}):
    rows: Table

    @on
    def do(self, message: Do) -> Any:
        lines, _, last = message.code.rpartition(";")
        names = globals() | {{"self": self}}
        exec(lines, names)
        return eval(last.strip() or "None", names)
"""

HEADS = {
    "dataclass": "@dataclasses.dataclass(kw_only=True)\nclass {}:",
    "slots": "@dataclasses.dataclass(kw_only=True, slots=True, frozen=True)\nclass {}:",
    "struct": "class {}(msgspec.Struct, kw_only=True, frozen=True):",
    "model": "class {}(BaseModel):",
}


class Shop:
    """A durable node whose code is replaced."""

    def __init__(self, classes: str, methods: str = "") -> None:
        self.methods = methods
        self.code = module(classes + SHOP.format(options="") + methods)
        self.ground = Ground(p={"a": self.code.Shop})

    def ask(self, code: str) -> Any:
        return self.ground.ask(self.code.Do(code=code))

    def change(self, classes: str, upgrade: str = "") -> str:
        """Start with other classes. Return why that fails; the old ones are then started again."""
        source = classes + SHOP.format(options=", version=2" if upgrade else "") + self.methods
        before, code = (
            self.code,
            module(source + f"    def upgrade(self, version):\n        {upgrade}\n" * bool(upgrade)),
        )
        self._start(code)
        cell = self.ground.virtual.processes["p"].kernel.cells.get("a")
        if cell is not None and cell.state == "ready":
            return ""
        because = next(each[-1]["error"] for each in reversed(self.logged) if "error" in each[-1])
        self._start(before)
        return str(because)

    def _start(self, code: Any) -> None:
        self.code = sys.modules["generated"] = code
        self.ground.processes["p"] = {"a": code.Shop}
        self.ground.restart(waits=False)
        self.logged: list[Any] = []
        self.ground.virtual.processes["p"].log = lambda *event: self.logged.append(event)
        self.ground.run(0.05)


@dataclasses.dataclass
class Classes:
    """An enum and a class with fields. Members and fields have numbers, which say what they mean."""

    sort: str
    name: str = "Order"
    aliases: tuple[str, ...] = ()
    fields: dict[int, tuple[str, str, str]] = dataclasses.field(default_factory=dict)  # name, type, default
    members: dict[int, tuple[str, ...]] = dataclasses.field(default_factory=dict)  # the name, then older ones

    def source(self) -> str:
        lines = ["class Status(enum.Enum):"]
        for names in self.members.values():
            lines += [f"    {names[0]} = enum.auto()", *(f"    {old} = {names[0]}" for old in names[1:])]
        lines += [HEADS[self.sort].format(self.name), "    status: Status"]
        lines += [f"    {name}: {kind}{default}" for name, kind, default in self.fields.values()]
        return "\n".join([*lines, *(f"{old} = {self.name}" for old in self.aliases), ""])

    def changed(self, rng: random.Random, number: int) -> tuple[Classes, bool]:
        """Return other classes, and whether they must be accepted. Member 1 and fields 1 to 3 are stored."""
        new = copy.deepcopy(self)
        field, member = rng.choice(list(self.fields)), rng.choice(list(self.members))
        (name, kind, _), says = self.fields[field], rng.random() < 0.6
        match rng.randrange(10):
            case 0 | 1:
                new.fields[field] = f"f{number}", kind, f" = field(was={name!r}, default=0)" if says else " = 0"
                return new, says
            case 2:
                new.fields[number] = f"f{number}", "int", " = 0" * says
                return new, says
            case 3 if len(self.fields) > 1:
                del new.fields[field]
                return new, False
            case 4:
                new.fields[field] = name, "int | None" if says else "str", " = 0"
                return new, says
            case 5:
                items = [*self.members.items(), (number, (f"M{number}",))]
                new.members = dict(rng.sample(items, len(items)))
            case 6:
                new.members[member] = f"M{number}", *self.members[member][: 1 * says]
                return new, says or member != 1
            case 7:
                new.name, new.aliases = f"Order{number}", (self.name,) * says
                return new, says
            case 8:
                new.sort = rng.choice(list(HEADS))
            case 9 if len(self.fields) > 1:  # two fields exchange their names
                other = rng.choice([each for each in self.fields if each != field])
                other_name, other_kind, _ = self.fields[other]
                if "was" in self.fields[field][2] + self.fields[other][2]:
                    return new, True
                new.fields[field] = other_name, kind, f" = field(was={name!r}, default=0)"
                new.fields[other] = name, other_kind, f" = field(was={other_name!r}, default=0)"
        return new, True


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(10))
def test_random_changes_keep_the_meaning_of_stored_values_or_are_refused(seed: int) -> None:
    rng, numbers = random.Random(seed), itertools.count(10)
    fields = {number: (f"f{number}", "int", " = 0") for number in (1, 2, 3)}
    classes = Classes(rng.choice(list(HEADS)), fields=fields, members={0: ("NEW",), 1: ("PAID",), 2: ("SENT",)})
    shop, order = Shop(classes.source()), "Order(status=Status.PAID, f1=1, f2=2, f3=3)"
    shop.ask(f"self.own = [{order}]; self.rows[Status.PAID] = {order}; self.rows['unread'] = {order};")
    for step in range(4):
        new, is_fine = classes.changed(rng, next(numbers))
        print(new.source())  # shown if the test fails
        because = shop.change(new.source())
        if because:
            assert not is_fine, because
            assert "Order" in because or "Status" in because
            assert "version=2 and an `upgrade`" in because
        else:
            classes = new
        paid = f"Status.{classes.members[1][0]}"
        assert {1, 2, 3} <= classes.fields.keys()
        for place in ("self.own[0]", f"self.rows[{paid}]", *["self.rows['unread']"] * (step == 3)):
            values = ", ".join(f"{place}.{classes.fields[number][0]}" for number in (1, 2, 3))
            assert shop.ask(f"{place}.status is {paid}, {values}") == (True, 1, 2, 3)
            assert all(classes.fields[number][1] != "str" for number in (1, 2, 3))


def order(sort: str, *fields: str) -> str:
    return "\n    ".join([HEADS[sort].format("Order"), *fields]) + "\n"


@pytest.mark.parametrize("sort", HEADS)
def test_an_upgrade_reads_the_old_fields_and_has_to_set_the_new_ones(sort: str) -> None:
    shop, new = Shop(order(sort, "cents: int")), order(sort, "price: Decimal")
    shop.ask("self.own = Order(cents=5); self.rows['tea'] = Order(cents=250);")
    converted = "Order(price=Decimal({}.cents) / 100)".format

    assert 'Order.cents is stored, and the class has no such field any more: if price is its new name, write price = field(was="cents"); or give Shop version=2' in shop.change(new)  # fmt: skip  # noqa: E501
    assert "Order was kept without price" in shop.change(new, f"self.own = {converted('self.own')}")
    assert not shop.change(new, f"self.own, self.rows['tea'] = map(lambda old: {converted('old')}, (self.own, self.rows['tea']))")  # fmt: skip  # noqa: E501
    shop.ground.restart()
    assert shop.ask("str(self.own.price), str(self.rows['tea'].price), hasattr(self.own, 'cents')") == (
        "0.05",
        "2.5",
        False,
    )


@pytest.mark.parametrize("way", ["del", "flag"])
def test_an_upgrade_drops_a_field_only_if_the_user_says_so(monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    shop = Shop(order("dataclass", "cents: int", "note: str"))
    shop.ask("self.rows[1] = Order(cents=5, note='a');")
    renamed = order("dataclass", "cents: int", "remark: str = ''")

    assert 'remark = field(was="note"' in shop.change(renamed, "pass")
    assert shop.ask("self.rows[1].note") == "a"

    monkeypatch.setattr(droppable_fields, "accepted", {"Order.note"} if way == "flag" else set())
    assert not shop.change(renamed, "pass" if way == "flag" else "del self.rows[1].note")
    assert b"note" not in write_copy(shop.ground.cell("a").durable.entries)


def test_a_new_version_drops_no_field_of_a_timer() -> None:
    ring = "class Ring(Message[None]):\n    {}: str = ''\n"
    handler = "    @on\n    def ring(self, message: Ring) -> None: ...\n"
    shop = Shop(ring.format("note"), handler)
    shop.ask("self.after(100, Ring(note='a'));")

    assert 'remark = field(was="note"' in shop.change(ring.format("remark"), "pass")


def test_an_upgrade_replaces_classes_and_members_that_are_gone() -> None:
    shop, status = (
        Shop(order("struct", "cents: int") + "S = enum.Enum('S', 'OLD NEW')\n"),
        "S = enum.Enum('S', 'NEW')\n",
    )
    shop.ask("self.rows[S.OLD] = Order(cents=5);")
    replace = "self.rows = Table({(key.name, key.value): row.cents for key, row in self.rows.items()})"

    assert "S.OLD is stored" in shop.change(status, "self.rows.update({key: 1 for key in self.rows})")
    assert not shop.change(status, replace)
    assert shop.ask("dict(self.rows)") == {("OLD", 1): 5}


def test_flags_keep_their_names_and_a_field_may_take_the_place_of_another() -> None:
    shop = Shop(order("model", "may: Any", "old: int = 1") + "F = enum.Flag('F', 'READ WRITE RUN')\n")
    shop.ask("self.rows[1] = Order(may=F.READ | F.RUN);")

    new = order("model", "may: Any", "note: str = field(was='', default='new')")
    assert not shop.change(new + "F = enum.Flag('F', 'RUN OWN WRITE READ')\n")
    assert shop.ask("self.rows[1].may == F.READ | F.RUN, self.rows[1].note") == (True, "new")


def test_a_timer_of_the_version_before_keeps_the_meaning_of_its_enum(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.kernel.formats.layouts.TABLE_BYTES_MAX", 0)  # that version wrote no type tables

    def source(members: str) -> str:
        return f"S = enum.Enum('S', {members!r})\nclass Tick(Message[None]):\n    status: S\n"

    handler = "    @on\n    def tick(self, message: Tick) -> None: ...\n"
    ground = Ground(p={"a": (made := module(source("A B") + SHOP.format(options="") + handler)).Shop})
    ground.ask(made.Do(code="self.after(1e6, Tick(status=S.B))"))
    entries = ground.cell("a").durable.entries
    del entries.values[next(name for name in entries.values if name.startswith("l~"))]  # it had only those of enums
    content = write_copy(entries)

    for members, is_fine in (("A B C", True), ("B A", False)):
        ground = Ground(p={"a": module(source(members) + SHOP.format(options="") + handler).Shop})
        ground.run(0.1)
        if is_fine:
            ground.cell("a").durable.restore(read_copy(content))
        else:
            with pytest.raises(Refused, match=r"a timer has S\.B, whose value now means A"):
                ground.cell("a").durable.restore(read_copy(content))


def test_a_start_with_the_same_classes_reads_no_row(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop(order("dataclass", "cents: int"))
    shop.ask("self.rows[1] = Order(cents=5);")
    monkeypatch.setattr(changes.Migration, "read", None)

    assert not shop.change(order("dataclass", "cents: int"))


def test_a_class_is_imported_when_a_value_needs_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "latecomer.py").write_text("import enum\nclass Late(enum.Enum):\n    A = 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    content = stored.dumps(__import__("latecomer").Late.A)
    del sys.modules["latecomer"]

    assert stored.loads(content) is sys.modules.pop("latecomer").Late.A


def test_a_class_of_zactor_is_found_under_its_old_name() -> None:
    from zactor.kernel.formats.wire import ConnectionRoute

    content = stored.dumps(ConnectionRoute("p", 1, 0, "x")).replace(
        b"\xbazactor.kernel.formats.wire", b"\xabzactor.wire"
    )

    assert b"kernel" not in content
    assert stored.loads(content) == ConnectionRoute("p", 1, 0, "x")
