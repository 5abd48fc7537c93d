"""Crosses each type of the manual with each sort of class, wrapper, change and place.

A *crossing* is an application and an edit of it. It has one *cell* for each place where the value rests or travels.
A cell is right if the value keeps its meaning, or if an error names what has changed. `main` sweeps the crossings.
"""

from __future__ import annotations

import itertools
import multiprocessing
import random
import re
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec
import pytest

from tests.stateful.checks import class_changes, places
from tests.stateful.checks.class_changes import COUNT, LABEL, MEMBERS, Source
from tests.values.samples import table
from zactor.kernel.formats import layouts
from zactor.kernel.versions import read_answer, read_body
from zactor.message import Opaque
from zactor.values.storing.stored import dumps_for_readers
from zactor.values.wire.codec import encoded, packed
from zactor.values.wire.reading import reader_of

TYPES = [row for row in table() if row.travels == "yes"]

HEADS = class_changes.HEADS | {
    "model": "class {}(BaseModel, arbitrary_types_allowed=True):",
    "sparse struct": "class {}(msgspec.Struct, kw_only=True, omit_defaults=True):",
    "tagged struct": "class {}(msgspec.Struct, kw_only=True, array_like=True, tag='item'):",
    "named tuple": "class {}(NamedTuple):",
}
ENUMS = ("Enum", "IntEnum", "Flag")
"""With one of these as its sort, the value is a bare member."""


class Wrapper(NamedTuple):
    """A type around `X`, a value `v` of it around `x`, the way from `v` back to `x`, and the classes that it needs."""

    type: str
    made: str = "x"
    opened: str = "v"
    classes: str = ""


def _class(head: str, field: str = "X", given: str = "Outer", opened: str = "v.it") -> Wrapper:
    return Wrapper(given, f"{given if 'BaseModel' in head else 'Outer'}(it=x)", opened, f"{head}\n    it: {field}")


_MODEL = "class Outer(BaseModel, {}arbitrary_types_allowed=True):"
WRAPPERS = {
    "none": Wrapper("X"),
    "list": Wrapper("list[X]", "[x]", "v[0]"),
    "tuple": Wrapper("tuple[int, X]", "(1, x)", "v[1]"),
    "deque": Wrapper("deque[X]", "deque([x])", "v[0]"),
    "set": Wrapper("frozenset[X]", "frozenset([x])", "min(v)"),
    "dict": Wrapper("dict[str, X]", "{'a': x}", "v['a']"),
    "key": Wrapper("dict[X, int]", "{x: 1}", "min(v)"),
    "optional": Wrapper("X | None"),
    "union": Wrapper("str | X"),
    "union of classes": Wrapper("Other | X", classes="class Other(msgspec.Struct, array_like=True, tag=True): pass"),
    "any": Wrapper("Any"),
    "new type": Wrapper("Own", classes="Own = NewType('Own', X)"),
    "alias": Wrapper("Own", classes="Own = TypeAliasType('Own', X)"),
    "generic alias": Wrapper("Own[X]", "[x]", "v[0]", "Own = TypeAliasType('Own', list[T], type_params=(T,))"),
    "annotated": Wrapper("Annotated[X, 'note']"),
    "final": _class("@dataclasses.dataclass\nclass Outer:", "Final[X]"),
    "generic": _class("@dataclasses.dataclass\nclass Outer(Generic[T]):", "T", "Outer[X]"),
    "generic tuple": _class("class Outer(NamedTuple, Generic[T]):", "T", "Outer[X]"),
    "typed dict": _class("class Outer(TypedDict):", opened="v['it']"),
    "model": _class(_MODEL.format("")),
    "generic model": _class(_MODEL.format("Generic[T], "), "T", "Outer[X]"),
    "union in a model": _class(_MODEL.format(""), "Money | X | None"),
    "deque in a model": Wrapper("Outer", "Outer(it=deque([x]))", "v.it[0]", _MODEL.format("") + "\n    it: deque[X]"),
}

THINGS = """
from typing import Final, NewType
from typing_extensions import TypeAliasType, TypedDict
from tests.values.samples import picture
from zactor import Refused

T = TypeVar("T")

class Offer(TypedDict, total=False):
    cents: int

class Shade(enum.{base}):
    RED = enum.auto()
    GREEN = enum.auto()

{head}
    count: int = 0
    colour: Shade = Shade.RED
    label: str = ""
    tax: int = 19
    offer: Offer | None = None
    sample: {type} = None

    def __hash__(self):
        return 1

{classes}

class Carry(Message[None]):
    held: {held}
    tag: str = ""

class Problem(Refused):
    pass

def made():
    x = {value}
    return {made}

def shown(v):
    x = {opened}
    if not isinstance(x, Item):
        return "same" if x is Shade.GREEN else repr(x)
    found = x.count, x.colour is Shade.GREEN, x.tax, x.offer, picture(x.sample), getattr(x, "price", 3)
    return "same" if found == (7, True, 19, {offer}, picture({example}), 3) else repr(x)
"""

MESSAGES = """
import things

class Fetch(Message[things.Carry.__annotations__["held"]]):
    pass
"""
"""All that a value needs to travel. The actors of `places.APP` take much longer to import."""


class Edit(NamedTuple):
    """A change of the source. An error must match `named`; without that, the change must pass in every place."""

    apply: Callable[[Source], Source]
    named: str = ""
    travels: bool = False  # it may be refused only where the value is stored


def _known(name: str, named: str = "", *, travels: bool = False) -> tuple[str, Edit]:
    return name, Edit(class_changes.CHANGES[name].edit, named, travels)


def _with_was(source: Source) -> Source:
    return source.renamed("count", "amount").replaced("amount: int = 0", 'amount: int = field(was="count", default=0)')


def _name_reused(source: Source) -> Source:
    source = _with_was(source).replaced(LABEL, f'{LABEL}    count: int = field(was="", default=3)\n')
    return source.replaced('"price"', '"count"')


def _other_sort(source: Source) -> Source:
    heads = [head.format("Item") for head in HEADS.values()]
    old = next(head for head in heads if head in source.things)
    return source.replaced(old, heads[heads.index(old) - 2])


def _member_replaced(source: Source) -> Source:
    return source.replaced(MEMBERS, "    LIME = enum.auto()\n    RED = enum.auto()\n").renamed("GREEN", "LIME")


OF_ENUMS = dict(
    [
        _known("nothing"),
        _known("member added"),
        _known("members reordered"),
        _known("member renamed", "Shade.(GREEN|LIME)"),
        _known("enum renamed", "Shade|Hue"),
        ("member replaced", Edit(_member_replaced, "Shade.(GREEN|LIME)")),
    ]
)
WITH_WAS = dict([_known("field replaced"), ("former name", Edit(_with_was)), ("name reused", Edit(_name_reused))])
EDITS = OF_ENUMS | WITH_WAS
EDITS |= [
    _known("field renamed", "count"),
    _known("field retyped", "count"),
    _known("field widened"),
    _known("field added"),
    _known("field added without a default", "price"),
    _known("field removed", "label", travels=True),
    _known("fields reordered"),
    _known("key added"),
    _known("key renamed", "cents"),
    _known("class renamed", "Item|Piece"),
    _known("class moved", "Item|Shade|Outer"),
    ("another sort of class", Edit(_other_sort, "Item|sample")),
    ("new default", Edit(lambda source: source.replaced("= 19", "= 21"))),
    (
        "new default and field",
        Edit(lambda it: it.replaced("= 19", "= 21").replaced(COUNT, f"{COUNT}    new: int = 1\n")),
    ),
    ("enum widened", Edit(lambda source: source.replaced("colour: Shade", "colour: int | Shade"))),
]


class Crossing(NamedTuple):
    sort: str
    wrapper: str
    edit: str
    type: int = 0  # the row in `TYPES` of one more field

    def is_possible(self) -> bool:
        if self.wrapper == "any" and self.edit in ("class renamed", "enum renamed", "class moved"):
            return False  # as the manual says, a receiver without the class gets the fields
        if self.sort in ENUMS:
            return self.edit in OF_ENUMS
        if self.wrapper == "key" and self.edit == "key renamed":
            return False  # a key holds no dict
        return self.sort != "named tuple" or self.edit not in WITH_WAS

    def source(self) -> Source:
        is_member = self.sort in ENUMS
        wrapper = Wrapper(*(re.sub(r"\bX\b", "Shade" if is_member else "Item", it) for it in WRAPPERS[self.wrapper]))
        row = TYPES[0 if self.wrapper == "key" else self.type]
        if self.edit == "another sort of class" and row.type.startswith("defaultdict"):
            row = TYPES[0]  # a model's dump has no factory, so another sort of class gets an equal dict without one
        offer = None if self.wrapper == "key" else {"cents": 1990}
        item = f'Item(count=7, colour=Shade.GREEN, label="tea", tax=19, offer={offer}, sample={row.example})'
        things = THINGS.format(
            base=self.sort if is_member else ENUMS[self.type % len(ENUMS)],
            head=HEADS["dataclass" if is_member else self.sort].format("Item"),
            value="Shade.GREEN" if is_member else item,
            held=wrapper.type,
            offer=offer,
            example=row.example,
            **wrapper._asdict() | {"type": row.type},
        )
        return Source(things, places.APP)


CROSSINGS = list(
    filter(Crossing.is_possible, itertools.starmap(Crossing, itertools.product([*HEADS, *ENUMS], WRAPPERS, EDITS)))
)


def drawn(seed: int) -> Crossing:
    chance = random.Random(seed)
    return chance.choice(CROSSINGS)._replace(type=chance.randrange(len(TYPES)))


def _loaded(source: Source) -> tuple[Any, Any]:
    return places.load(source), sys.modules["elsewhere" if source.elsewhere else "things"]


def _verdict(because: str, named: str) -> str:
    return "refused" if named and re.search(named, because) else f"a wrong error: {because}"


def travelled(crossing: Crossing) -> dict[str, str]:
    """Return the cells of a message, an answer and a feed item, to new code and back. Needs a `Deployment`."""
    edit = EDITS[crossing.edit]
    if (crossing.wrapper, crossing.edit) == ("key", "enum widened"):
        edit = edit._replace(named="Item.colour")
    old = crossing.source()._replace(app=MESSAGES)
    new = edit.apply(old)
    cells = {}
    for way, (writer, reader) in {"to new code": (old, new), "to old code": (new, old)}.items():
        if writer is new and crossing.edit in ("field retyped", "field added without a default", "key renamed"):
            continue  # these edits leave `made` as it was
        app, things = _loaded(writer)
        layout = layouts.layout_of(things.Carry)
        message = Opaque(
            name="", body=msgspec.Raw(encoded(packed(things.Carry(held=things.made()), things.Carry))), layout=layout
        )
        answer = msgspec.Raw(encoded(packed(things.made(), app.Fetch.answer)))
        of_answer = layouts.answer_layout(app.Fetch)
        item = dumps_for_readers(things.made())
        app, things = _loaded(reader)
        is_untyped_too = crossing._replace(wrapper="any").is_possible()
        for place in ("message", "answer", "feed item") if is_untyped_too else ("message", "answer"):
            try:
                if place == "message":
                    value = read_body(things.Carry, message).held
                elif place == "feed item":
                    value = reader_of(Any).loose(item)
                else:
                    value = read_answer(app.Fetch, answer, (), of_answer.mark if of_answer else "", of_answer)
            except Exception as problem:
                cells[f"{place} {way}"] = _verdict(str(problem), "" if edit.travels else edit.named)
            else:
                cells[f"{place} {way}"] = things.shown(value)
    return cells


def rested(crossing: Crossing, deployment: places.Deployment) -> dict[str, str]:
    """Return the cells of the places that store the value."""
    edit = EDITS[crossing.edit]
    new = edit.apply(crossing.source())
    app = places.load(crossing.source())
    with deployment.started(places.nodes_of(app) | {"giver": app.Keeper, "caller": app.Caller}) as running:
        places.store_everywhere(running, app)
        found = places.refusals(deployment, running, places.load(new))
    cells = {place: _verdict(because, edit.named) for place, because in found.items() if because}
    rest = [name for name, place in places.PLACES.items() if name not in cells and "value" in place.subjects]
    if not rest:
        return cells
    app = places.load(new)
    app.is_up = True
    nodes = {places.node_of(name): getattr(app, places.PLACES[name].kind) for name in rest}
    with deployment.started(nodes | {"giver": app.Keeper, "caller": app.Caller, "receiver": app.Keeper}) as stage:
        stage.allow_failures()
        seen = places.read_everywhere(stage, app, rest)
    return cells | {name: seen.get(name, "it was lost") for name in rest}


def wrong_cells(cells: dict[str, str]) -> dict[str, str]:
    return {place: found for place, found in cells.items() if found not in ("same", "refused")}


def _cells(crossing: Crossing, rests: bool) -> dict[str, str]:
    cells = {}
    with pytest.MonkeyPatch.context() as monkeypatch:
        deployment = places.Deployment(monkeypatch)
        try:
            cells |= travelled(crossing)
            cells |= rested(crossing, deployment) if rests else {}
        except Exception as problem:
            cells["the run"] = repr(problem)
    if wrong := wrong_cells(cells):
        print(tuple(crossing), list(wrong), ascii(min(wrong.values()))[:300], flush=True)
    return cells


def main(count: int = len(CROSSINGS), resting_step: int = 1) -> None:
    """Run `count` crossings, each with a drawn type. Each `resting_step`-th one also stores its value."""
    chance = random.Random(0)
    chosen = [each._replace(type=chance.randrange(len(TYPES))) for each in chance.sample(CROSSINGS, count)]
    work = [(each, number % resting_step == 0) for number, each in enumerate(chosen)]
    # The classes of earlier crossings stay in a process, and slow it down.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        found = pool.starmap(_cells, work, chunksize=100)
    wrong = sum(len(wrong_cells(each)) for each in found)
    print(f"{count} of {len(CROSSINGS)} crossings: {sum(map(len, found))} cells, {wrong} wrong")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
