"""Values of the manual's types, and of random classes made of them, come back on every way that a value can take."""

from __future__ import annotations

import itertools
import random
from pathlib import Path
from typing import Any

import pytest

from tests.stateful.durable.harness import Ground
from tests.values.samples import Row, changeable, module, picture, table
from zactor import ActorFailed, Ref
from zactor.debug.replays.replay import Replay
from zactor.message import detached
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.recording.values import decode_entries, freeze, thaw
from zactor.sim.virtual import Virtual
from zactor.stateful.durable.export import read_copy, write_copy
from zactor.values.storing import stored
from zactor.values.wire import codec
from zactor.values.wire.copying import copied

pytestmark = pytest.mark.platform

ROWS = table()
LEAVES = [row for row in ROWS if row.travels == "yes" and row.is_kept]

MORE = {
    "int": ["0", "True", "2**63", "2**64"],
    "float": ["-0.0", "float('nan')", "0.1"],
    "str": ["''", "'5'", "'2026-03-02'"],
    "bytes": ["b''", "b'text'"],
    "Decimal": ["Decimal('1E+3')", "Decimal('-0')"],
    "date": ["datetime(2026, 3, 2, 1)"],
    "time": ["time(1, 2)", "time(1, tzinfo=UTC)"],
    "datetime": [
        *("datetime(2026, 3, 2)", "datetime(2026, 3, 2, tzinfo=UTC)", "datetime(1, 1, 1, fold=1)"),
        *(f"datetime(2026, 3, 2, tzinfo=timezone(timedelta(seconds={each})))" for each in (19800, -61)),
    ],
    "timedelta": ["timedelta(0)", "timedelta(seconds=-1)"],
    "dict[int, str]": ["{}", "{10**30: 'a'}", "OrderedDict({1: 'a'})"],
    "Sequence[int]": ["[1]"],
    "str | Decimal | bytes": ["'1.0'", "b'1.0'"],
}
"""Further values for the manual's types."""

ACTORS = """
class Put(Message[{type}]):
    value: {type}

class Get(Message[{type}]):
    pass

class Echo(Actor):
    seen = []

    @on
    def put(self, message: Put) -> {type}:
        self.seen.append(message.value)
        return message.value

class Parent(Actor):
    @on
    async def put(self, message: Put) -> {type}:
        return await self.ask(self.spawn(Child, setting=(message.value,)), Get())

class Child(Actor):
    setting: tuple[{type}]

    @on
    def get(self, message: Get) -> {type}:
        return self.setting[0]
"""

KEEPER = """
class Keep(Message[None]):
    pass

class Keeper(Actor, durable=True):
    rows: Table

    @on
    def keep(self, message: Keep) -> None:
        self.attribute = make()
        if not isinstance(self.attribute, Table):
            self.rows["row"] = make()
"""


FILLED = {
    "dict": ("dict[str, {}]", "with_item({name}, dict, {value})"),
    "OrderedDict": ("dict[str, {}]", "with_item({name}, OrderedDict, {value})"),
    "defaultdict": ("dict[str, {}]", "with_item({name}, defaultdict, {value})"),
    "Counter": ("dict[str, int]", "with_item({name}, dict, 3)"),
    "list": ("list[{}]", "with_items({name}, list, [{value}])"),
    "deque": ("Any", "with_items({name}, deque, [{value}], 5)"),
    "set": ("set[int]", "with_items({name}, set, [1, 2])"),
    "frozenset": ("frozenset[int]", "frozenset.__new__({name}, [1, 2])"),
    "tuple": ("Any", "tuple.__new__({name}, [{value}])"),
}
"""For each container: a type that takes its subclasses, and how to fill a subclass without the subclass's methods."""

CHANGING_METHODS = """
    def __init__(self, *given): self.is_constructed = True
    def __setitem__(self, key, item): super().__setitem__(key, [item])
    def __getitem__(self, key): return [super().__getitem__(key)]
    def __iter__(self): return iter(())
    def __getattr__(self, name):
        assert name[0] == "_" or name in ("maxlen", "default_factory"), f"{name} would become a key of a tree"
        raise AttributeError(name)
    def update(self, *more): pass
    extend = append = add = update
"""


class Classes:
    """Writes the source of random classes. Types and values are source, too."""

    def __init__(self, seed: int) -> None:
        self.rng, self.source, self._numbers = random.Random(seed), "T = TypeVar('T')\n", itertools.count()

    def any(self, depth: int) -> tuple[str, str]:
        """A type, and a value of it."""
        rng = self.rng
        if depth == 0 or rng.random() < 0.15:
            row = rng.choice(LEAVES)
            return row.type, rng.choice([row.example, *MORE.get(row.type, ())])
        return rng.choice([self._container, self._subclass, self._enum, *[self._class] * 4])(depth - 1)

    def _container(self, depth: int) -> tuple[str, str]:
        kind, value = self.any(depth)
        forms = [
            (f"list[{kind}]", f"[{value}, {value}]"),
            (f"tuple[{kind}, ...]", f"({value},)"),
            (f"tuple[int, {kind}]", f"(1, {value})"),
            (f"dict[str, {kind}]", f"{{'a': {value}}}"),
            (f"dict[Money, {kind}]", f"{{Money(1): {value}}}"),
            (f"dict[datetime, {kind}]", f"{{datetime(2026, 3, 2, tzinfo=ZoneInfo('Asia/Tokyo')): {value}}}"),
            (f"list[{kind}] | None", f"[{value}]"),
            (f"list[{kind}] | Money | Box", f"[{value}]"),
            ("Any", value),
        ]
        return self.rng.choice(forms)

    def _subclass(self, depth: int) -> tuple[str, str]:
        kind, value = self.any(depth)
        return self.subclass_of(self.rng.choice(list(FILLED)), kind, value)

    def subclass_of(self, base: str, kind: str, value: str) -> tuple[str, str]:
        """A subclass of a container, whose own methods change what goes in and what comes out."""
        name = f"S{self.rng.getrandbits(32)}"  # the subclasses of earlier seeds still exist
        declared, fill = FILLED[base]
        self.source += f"class {name}({base}):{CHANGING_METHODS}"
        made = fill.format(name=name, value=value)
        return self.rng.choice([name, "Any", declared.format(kind)]), made if "__new__" in fill else f"beside({made})"

    def _enum(self, _depth: int) -> tuple[str, str]:
        name = f"E{next(self._numbers)}"
        base, one, other = self.rng.choice(
            [("enum.Enum", (1, 2), "b"), ("str, enum.Enum", "a", "b"), ("enum.IntEnum", 1, 2), ("enum.Flag", 1, 2)]
        )
        self.source += f"class {name}({base}):\n    A = {one!r}\n    B = {other!r}\n"
        return name, f"{name}.A | {name}.B" if "Flag" in base else f"{name}.{self.rng.choice('AB')}"

    def _class(self, depth: int) -> tuple[str, str]:
        rng = self.rng
        fields = [self.any(depth) for _ in range(rng.randrange(1, 4))]
        name, sort = f"C{next(self._numbers)}", rng.choice(["dataclass", "struct", "model", "model"])
        is_frozen, is_generic, changes = (rng.random() < 0.3 for _ in range(3))
        kinds = ["T" if is_generic and not place else kind for place, (kind, _) in enumerate(fields)]
        body = "".join(f"    f{place}: {kind}\n" for place, kind in enumerate(kinds)) + "    n: int = 1\n"
        generic, whole = (", Generic[T]", f"{name}[{fields[0][0]}]") if is_generic else ("", name)
        given = ", ".join(f"f{place}={value}" for place, (_, value) in enumerate(fields))
        decorator = ""
        if sort == "model":
            self._model(name, generic, body, is_frozen, changes)
            return whole, f"complete({whole}.model_construct({given}))"
        setter = "object.__setattr__" if sort == "dataclass" else "msgspec.structs.force_setattr"
        body += f"    def __post_init__(self):\n        {setter}(self, 'n', self.n * 100)\n" * changes
        has_slots = rng.random() < 0.3
        if sort == "dataclass":
            decorator = f"@dataclasses.dataclass(frozen={is_frozen}, slots={has_slots}, kw_only=True)\n"
            self.source += f"{decorator}class {name}({generic[2:]}):\n{body}"
        else:
            options = rng.choice(["", ", array_like=True", ", tag=True", ", rename='upper'", ", omit_defaults=True"])
            self.source += f"class {name}(msgspec.Struct{generic}, frozen={is_frozen}, kw_only=True{options}):\n{body}"
        if not is_generic and rng.random() < 0.25:
            self.source += f"{decorator}class Sub{name}({name}):\n    more: str = 'more'\n"
            return name, f"Sub{name}({given})"
        is_beside = sort == "dataclass" and not has_slots and not is_frozen and rng.random() < 0.3
        return whole, f"beside({name}({given}))" if is_beside else f"{name}({given})"

    def _model(self, name: str, generic: str, body: str, is_frozen: bool, changes: bool) -> None:
        features = [
            "    cents: int = Field(0, alias='amountCents')\n",
            "    hidden: int = Field(0, exclude=True)\n",
            "    _tries: list[int] = PrivateAttr(default_factory=list)\n",
            "    @pydantic.computed_field\n    def twice(self) -> int:\n        return 2 * self.n\n",
            "    @pydantic.field_serializer('n')\n    def shown(self, n):\n        return n + 1\n",
        ]
        body += "".join(each for each in features if self.rng.random() < 0.3)
        body += "    @pydantic.field_validator('n')\n    def times(cls, n):\n        return n * 100\n" * changes
        options = f"frozen={is_frozen}, extra={self.rng.choice(['ignore', 'forbid', 'allow'])!r}"
        self.source += f"class {name}(BaseModel{generic}, {options}, arbitrary_types_allowed=True):\n{body}"


COMPLETE = """
def complete(model):
    vars(model).update({name: 250 for name in ("cents", "hidden") if name in type(model).model_fields})
    if hasattr(model, "_tries"):
        model._tries.append(3)
    if model.__pydantic_extra__ is not None:
        model.__pydantic_extra__["extra"] = Decimal("1.10")
    return model

def with_item(kind, base, item):
    value = base.__new__(kind)
    base.__setitem__(value, "a", item)
    return value

def with_items(kind, base, *arguments):
    value = base.__new__(kind)
    base.__init__(value, *arguments)
    return value

def beside(value):
    value.beside = [1]
    return value
"""


def generated(seed: int, more: str = "", base: str = "") -> Any:
    classes = Classes(seed)
    kind, value = classes.subclass_of(base, *classes.any(1)) if base else classes.any(3)
    source = f"{COMPLETE}{classes.source}def make():\n    return {value}\n{(ACTORS + more).format(type=kind)}"
    print(source)  # shown if the test fails
    return module(source)


def of_row(row: Row, actors: str) -> Any:
    return module(f"def make():\n    return {row.example}\n{actors.format(type=row.type)}")


def check(came: Any, sent: Any) -> None:
    assert picture(came) == picture(sent)
    assert not changeable(came).keys() & changeable(sent).keys()


def travel(made: Any, folder: Path, process: str) -> None:
    """Send a value as a message, an answer and a setting, and replay the receiver."""
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("echo", made.Echo, {})
    kernel.life.add("parent", made.Parent, {})
    Recorder(kernel, Mapped(folder / f"{process}.rec", 0, 1 << 20))
    virtual.start()
    outside, value, seen = virtual.outside(process), made.make(), made.Echo.seen
    seen.clear()
    waits = [outside.ask(outside.to(name), made.Put(value=value)) for name in ("echo", "echo", "echo", "parent")]
    for answer in map(virtual.result, waits):
        check(answer, value)
        check(answer, seen[0])
    check(seen[2], value)
    seen.clear()
    outcome = Replay(read(folder / f"{process}.rec"), "echo", made.Echo).run()
    assert (outcome.difference, outcome.unkept) == (None, "")
    assert picture(seen[2], has_secrets=False) == picture(value, has_secrets=False)


def keep(made: Any) -> None:
    """Keep a value in an attribute and in a row, restart, save and restore."""
    ground = Ground(p={"a": made.Keeper})
    ground.ask(made.Keep())
    ground.restart()
    for _ in range(2):
        cell = ground.cell("a")
        for came in (cell.actor.attribute, *cell.actor.rows.values()):
            assert picture(came) == picture(made.make())
        cell.durable.restore(read_copy(write_copy(cell.durable.entries)))


@pytest.mark.costly
@pytest.mark.parametrize("row", ROWS, ids=[row.type for row in ROWS])
def test_the_manual_says_whether_a_type_travels_and_is_kept(row: Row, tmp_path: Path) -> None:
    if row.travels == "equal":
        made = of_row(row, ACTORS)
        body = codec.encoded(codec.packed(made.Put(value=made.make()), made.Put))
        came = codec.read(codec.decoder(made.Put), made.Put, body).value
        assert (came, type(came).__name__) == (made.make(), row.type.partition("[")[0])
    elif row.travels == "yes":
        made = of_row(row, ACTORS)
        travel(made, tmp_path, "p")
        travel(made, tmp_path, "q")
    else:
        with pytest.raises(TypeError, match=r"Put\.value.*: (make|use) "):
            travel(of_row(row, ACTORS), tmp_path, "q")
    if row.is_kept:
        keep(of_row(row, KEEPER))
    else:
        with pytest.raises(ActorFailed, match=r"Keeper\.rows: .*: use "):
            keep(of_row(row, KEEPER))


@pytest.mark.parametrize("seed", range(8))
def test_a_value_of_random_classes_comes_back_on_every_way(seed: int, tmp_path: Path) -> None:
    every_way(generated(seed, KEEPER), tmp_path, has_actors=seed % 4 == 0)


@pytest.mark.parametrize(("seed", "base"), list(enumerate(FILLED)))
def test_no_way_runs_the_methods_of_a_subclass_of_a_container(seed: int, base: str, tmp_path: Path) -> None:
    every_way(generated(seed, KEEPER, base), tmp_path, has_actors=True)


def every_way(made: Any, tmp_path: Path, *, has_actors: bool) -> None:
    value, kind = made.make(), made.Put
    message = kind(value=value)

    check(codec.read(codec.decoder(kind), kind, codec.encoded(codec.packed(message, kind))).value, value)
    check(detached(message).value, value)
    check(copied(value, shares_handles=True), value)
    check(stored.loads(stored.dumps(value)), value)
    check(thaw(decode_entries(codec.encode([freeze(value, may_share=True)]))[0]), value)
    if has_actors:
        travel(made, tmp_path, "p")
        travel(made, tmp_path, "q")
        keep(made)


def test_a_struct_that_checks_itself_may_hold_a_container_with_a_constructor_of_its_own(tmp_path: Path) -> None:
    source = """
class Recent(OrderedDict):
    def __init__(self, limit):
        self.limit = limit

class Cache(msgspec.Struct):
    levels: list[dict[str, int]]

    def __post_init__(self):
        assert self.levels[0].limit == 3

def make():
    return Cache([Recent(3)])
"""
    every_way(module(source + (ACTORS + KEEPER).format(type="Cache")), tmp_path, has_actors=True)


@pytest.mark.parametrize("spellings", [["int | str"], ["typing.Union[int, str]"], ["int | str", "str | int"]])
def test_a_generic_model_comes_back_as_its_own_class_however_its_union_is_written(spellings: list[str]) -> None:
    pages = ", ".join(f"Page[{each}](item=1)" for each in spellings)
    made = module(
        f"import typing\nT = TypeVar('T')\nclass Page(BaseModel, Generic[T]):\n    item: T\npages = [{pages}]\n"
    )

    assert [type(stored.loads(stored.dumps(page))) for page in made.pages] == list(map(type, made.pages))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("deque[int]", "deque([1], maxlen=3)"),
        ("defaultdict[str, int]", "defaultdict(float, a=1)"),
        ("defaultdict[str, int]", "defaultdict(None, a=1)"),
    ],
)
def test_a_collection_in_a_model_keeps_its_maxlen_and_its_factory(kind: str, value: str, tmp_path: Path) -> None:
    source = (
        f"class Model(BaseModel):\n    items: {kind}\ndef make():\n    return Model.model_construct(items={value})\n"
    )

    travel(module(source + ACTORS.format(type="Model")), tmp_path, "q")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("date", "datetime(2026, 3, 2, 1)"),
        ("date | None", "datetime(2026, 3, 2, 1)"),
        ("tuple[date, ...]", "(datetime(2026, 3, 2, 1),)"),
        ("tuple[int, ...]", "(True,)"),
        ("tuple[dict[int, str], ...]", "(OrderedDict({1: 'a'}),)"),
        ("Sequence[int]", "(1, 2)"),
        ("Sequence[int] | None", "(1, 2)"),
    ],
)
def test_an_object_of_a_subclass_keeps_its_class_in_a_generic_field(kind: str, value: str, tmp_path: Path) -> None:
    source = "T = TypeVar('T')\n@dataclasses.dataclass\nclass Page(Generic[T]):\n    item: T\n"
    source += f"def make():\n    return Page({value})\n"

    travel(module(source + ACTORS.format(type=f"Page[{kind}]")), tmp_path, "q")


def test_the_picture_of_a_value_shows_what_equality_overlooks() -> None:
    made = module("pairs = (1, True), (Decimal('1.0'), Decimal('1')), (Email('a'), 'a'), ([(1,)], [(1.0,)])")

    assert all(one == other and picture(one) != picture(other) for one, other in made.pairs)
    assert len(changeable(([], {1: Ref("a")}))) == 2
