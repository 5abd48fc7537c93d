"""The value of a union in a stored message keeps its type when the class around it changes."""

import enum
import itertools
import sys
import types
from dataclasses import dataclass
from datetime import date
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

from zactor.values.storing.changes import Migration, ShapeMismatch, classes_named_in, shapes_of
from zactor.values.storing.sent_changes import classes_in_type, read_changed
from zactor.values.wire.codec import encoded, packed

pytestmark = pytest.mark.costly


@dataclass
class Money:
    units: int


class Weight(pydantic.BaseModel):
    grams: int


class Parcel(pydantic.BaseModel):
    grams: int
    address: str


class Point(NamedTuple):
    x: int
    y: int


class Box(NamedTuple):
    width: int
    height: int
    depth: int


class Offer(TypedDict):
    cents: int


class Shade(enum.Enum):
    RED = "red"


class Right(enum.Flag):
    READ = 1
    WRITE = 2


VALUES = {
    Money: Money(5),
    Weight: Weight(grams=5),
    Point: Point(1, 2),
    Box: Box(1, 2, 3),
    Offer: {"cents": 5},
    Shade: Shade.RED,
    Right: Right.READ | Right.WRITE,
    list[int]: [5],
    tuple[int, int]: (1, 2),
    dict[str, int]: {"x": 1, "y": 2},
    int: 5,
    str: "tea",
    date: date(2026, 3, 2),
}


def model(**fields):
    return pydantic.create_model("Holder", __module__=__name__, **fields)


def struct(held, **more):
    return msgspec.defstruct("Holder", [("held", held), *((name, *it) for name, it in more.items())], module=__name__)


@pytest.mark.parametrize("holder", [model, struct])
def test_each_value_of_each_two_types_stays_as_it_is(holder, monkeypatch):
    wrong = {}
    for first, second in itertools.permutations(VALUES, 2):
        old = holder(held=first | second)
        monkeypatch.setitem(globals(), "Holder", old)
        shapes = shapes_of(classes_in_type(old))
        stored = [old(held=VALUES[each]) for each in (first, second)]
        bodies = [encoded(packed(each, old)) for each in stored]
        new = holder(held=first | second, visits=(int, 0))
        monkeypatch.setitem(globals(), "Holder", new)

        for before, body in zip(stored, bodies, strict=True):
            try:
                after = read_changed(new, body, shapes, Migration(shapes, "", is_upgrade=False)).held
            except ValueError as problem:
                after = problem
            if repr(after) != repr(before.held):
                wrong[f"{before.held!r} of {first.__name__} | {second.__name__}"] = after

    assert not wrong, "\n".join(f"{name}: {found!r}" for name, found in wrong.items())


@pytest.mark.parametrize("holder", [model, struct])
@pytest.mark.parametrize("lost", [Point, Box, list[int]])
@pytest.mark.parametrize("rest", [Money, Money | None])
def test_the_value_of_a_removed_type_is_refused(holder, lost, rest, monkeypatch):
    old = holder(held=rest | lost)
    monkeypatch.setitem(globals(), "Holder", old)
    shapes = shapes_of(classes_in_type(old))
    money, other = (encoded(packed(old(held=VALUES[each]), old)) for each in (Money, lost))
    new = holder(held=rest)
    monkeypatch.setitem(globals(), "Holder", new)

    assert read_changed(new, money, shapes, Migration(shapes, "", is_upgrade=False)).held == Money(5)
    with pytest.raises(ShapeMismatch, match=r"Holder\.held"):
        read_changed(new, other, shapes, Migration(shapes, "", is_upgrade=False))


@pytest.fixture
def define(monkeypatch):
    def defined(name, fields=(("cents", int),), **options):
        kind = msgspec.defstruct(name, fields, module=__name__, **options)
        monkeypatch.setitem(globals(), name, kind)
        return kind

    return defined


@pytest.fixture(params=["field", "list in a field", "answer"])
def store(request, define):
    """Store a value with its type, and return a function that reads it with another type."""

    def placed(kind):
        if request.param == "answer":
            return kind
        return define("Holder", [("held", kind if request.param == "field" else list[kind])])

    def stored(value, kind):
        old = placed(kind)
        if request.param != "answer":
            value = old(value if request.param == "field" else [value])
        body = encoded(packed(value, old))
        shapes = shapes_of(classes_in_type(old) | classes_named_in(body))

        def read(kind):
            found = read_changed(placed(kind), body, shapes, Migration(shapes, "", is_upgrade=False))
            if request.param == "answer":
                return found
            return found.held if request.param == "field" else found.held[0]

        return read

    return stored


@pytest.mark.parametrize("array_like", [False, True])
@pytest.mark.parametrize("tag", [True, str.lower, ["Charge", "Refund"].index])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_refund_never_becomes_the_charge_that_stays(array_like, tag, is_deleted, define, store, monkeypatch):
    charge, refund = (define(name, tag=tag, array_like=array_like) for name in ("Charge", "Refund"))
    read_charge, read_refund = (store(each(500), charge | refund) for each in (charge, refund))
    if is_deleted:
        monkeypatch.delitem(globals(), "Refund")

    assert read_charge(charge) == charge(500)
    with pytest.raises(ShapeMismatch, match="Refund" if is_deleted else "Charge"):
        read_refund(charge)


@pytest.mark.parametrize("tag", [True, str.lower])
def test_a_class_that_stays_may_get_a_new_name_and_tag(tag, define, store, monkeypatch):
    charge, refund = (define(name, tag=tag) for name in ("Charge", "Refund"))
    read = store(charge(500), charge | refund)
    payment = define("Payment", tag=tag)
    monkeypatch.setitem(globals(), "Charge", payment)

    assert read(payment) == payment(500)


@pytest.mark.parametrize("lost", [int, str, date, Shade, Right, Weight, list[int], dict[str, int]])
@pytest.mark.parametrize("was_array", [False, True])
def test_a_class_that_stays_may_change_its_form(lost, was_array, define, store):
    old = define("Charge", array_like=was_array)
    read = store(old(500), old | lost)
    new = define("Charge", array_like=not was_array)

    assert read(new) == new(500)


def test_an_array_of_a_removed_class_is_no_map_of_another(store):
    with pytest.raises(ShapeMismatch, match="Money"):
        store(Point(1, 2), Money | Point)(Money)


def test_a_tag_tells_the_class_that_the_answer_still_has_elsewhere(define):
    charge, refund = (define(name, tag=True) for name in ("Charge", "Refund"))
    shapes = shapes_of([charge, refund])
    body = encoded(packed((refund(1), refund(2)), tuple[charge | refund, refund]))

    with pytest.raises(ShapeMismatch, match="is not a Charge"):
        read_changed(tuple[charge, refund], body, shapes, Migration(shapes, "", is_upgrade=False))


@pytest.mark.parametrize("is_optional", [False, True])
def test_an_object_that_names_its_removed_class_is_refused(is_optional, define, store):
    paid = define("Paid", [("cents", int, 0)])
    declined = define("Declined", [("reason", str)])
    rest = paid | None if is_optional else paid

    assert store(paid(5), rest | declined)(rest) == paid(5)
    with pytest.raises(ShapeMismatch, match="Declined"):
        store(declined("no funds"), rest | declined)(rest)


def test_the_dump_of_a_removed_model_does_not_lose_its_further_field(monkeypatch):
    old = model(held=Weight | Parcel)
    monkeypatch.setitem(globals(), "Holder", old)
    shapes = shapes_of(classes_in_type(old))
    weight, parcel = (encoded(packed(old(held=each), old)) for each in (Weight(grams=5), Parcel(grams=5, address="a")))
    new = model(held=Weight)
    monkeypatch.setitem(globals(), "Holder", new)

    assert read_changed(new, weight, shapes, Migration(shapes, "", is_upgrade=False)).held == Weight(grams=5)
    with pytest.raises(ShapeMismatch, match=r"Holder\.held"):
        read_changed(new, parcel, shapes, Migration(shapes, "", is_upgrade=False))


@pytest.mark.parametrize(("old_type", "new_type", "value"), [(Any, Any, Money(1)), (int | Money, int, 1)])
def test_a_class_in_a_field_does_not_keep_its_holder_from_changing_its_form(old_type, new_type, value, define, store):
    old = define("Charge", [("amount", old_type)], array_like=True)
    read = store(old(value), old)
    new = define("Charge", [("amount", new_type)])

    assert read(new) == new(value)


def shop(monkeypatch, source):
    """Run a version of a user's module."""
    module = types.ModuleType("kept_shop")
    vars(module).update(globals(), __name__=module.__name__)
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(source, vars(module))
    return module


SORTS = {
    "dataclass": "@dataclass\nclass {}:",
    "struct": "class {}(msgspec.Struct):",
    "array": "class {}(msgspec.Struct, array_like=True):",
    "named tuple": "class {}(NamedTuple):",
    "model": "class {}(pydantic.BaseModel):",
    "typed dict": "class {}(TypedDict):",
}


def item(sort, name="Item"):
    return f"{SORTS[sort].format(name)}\n    grams: int\n    note: str\nItem = {name}\n"


@pytest.fixture
def deploy(monkeypatch):
    """Store a value with one version of a module, and return what the next one reads and what it should read."""

    def deployed(before, after, value):
        old = shop(monkeypatch, before)
        body = encoded(packed(eval(value, vars(old)), old.Cart))
        shapes = shapes_of(classes_in_type(old.Cart) | classes_named_in(body))
        new = shop(monkeypatch, after)
        found = read_changed(new.Cart, body, shapes, Migration(shapes, "", is_upgrade=False))
        return repr(found), repr(eval(value, vars(new)))

    return deployed


@pytest.mark.parametrize(
    ("holder", "sort"),
    [*itertools.product(["struct"], SORTS), *itertools.product(["model"], sorted(SORTS.keys() - {"struct", "array"}))],
)
@pytest.mark.parametrize("other", ["Shade", "Weight", "Money", "list[str]"])
def test_a_renamed_class_keeps_its_place_in_a_union(sort, holder, other, deploy):
    cart = f"{SORTS[holder].format('Cart')}\n    lines: list[Item | {other}]\n"

    found, wanted = deploy(item(sort) + cart, item(sort, "Product") + cart, "Cart(lines=[Item(grams=5, note='n')])")

    assert found == wanted


def test_a_renamed_model_does_not_become_the_dict_beside_it(deploy):
    cart = "class Cart(pydantic.BaseModel):\n    lines: list[Item | dict[str, Any]]\n"

    found, _ = deploy(item("model") + cart, item("model", "Product") + cart, "Cart(lines=[Item(grams=5, note='n')])")

    assert found == "Cart(lines=[Product(grams=5, note='n')])"


@pytest.mark.parametrize("other", ["struct", "array"])
@pytest.mark.parametrize("name", ["Item", "Product"])
def test_a_named_tuple_that_becomes_a_dataclass_is_no_shorter_class_with_a_tag(other, name, deploy):
    cart = f"{SORTS[other].format('Gap')}\n    reason: str\nclass Cart(msgspec.Struct):\n    lines: list[{{}}]\n"
    before, after = item("named tuple") + cart.format("Item | Gap"), item("dataclass", name) + cart.format("Gap | Item")

    found, wanted = deploy(before, after, "Cart([Item(5, 'n')])")

    assert found == wanted


def test_a_private_attribute_does_not_make_a_model_look_like_the_removed_one(deploy):
    classes = item("model", "Old") + item("model").replace("note: str", "note: str\n    _seen: int = 0")
    cart = "class Cart(pydantic.BaseModel):\n    line: {}\n"
    before, after = classes + cart.format("Item | Old"), classes + cart.format("Item")

    found, wanted = deploy(before, after, "Cart(line=Item(grams=5, note='n'))")

    assert found == wanted


@pytest.mark.parametrize("array_like", [False, True])
def test_a_class_may_give_up_the_tag_that_a_class_within_it_has_too(array_like, define, store):
    line = define("Line", tag="v1", array_like=array_like)
    fields = [("line", line), ("count", int)]
    old = define("Order", fields, tag="v1", array_like=array_like)
    read = store(old(line(5), 2), old)
    new = define("Order", fields, tag="v2", array_like=array_like)

    assert read(new) == new(line(5), 2)


def test_a_class_in_no_union_may_give_up_the_tag_of_a_class_with_the_same_fields(define):
    refund, old = (define(name, tag="v1") for name in ("Refund", "Charge"))
    holder = define("Holder", [("charge", old), ("refund", refund)])
    shapes, body = shapes_of(classes_in_type(holder)), encoded(packed(holder(old(5), refund(2)), holder))
    new = define("Charge", tag="v2")
    holder = define("Holder", [("charge", new), ("refund", refund)])

    assert read_changed(holder, body, shapes, Migration(shapes, "", is_upgrade=False)) == holder(new(5), refund(2))


def test_a_tagged_struct_is_not_taken_for_the_named_tuple_that_has_become_a_dataclass(deploy):
    cart = "class Gap(msgspec.Struct, tag=True):\n    reason: str\nclass Cart(msgspec.Struct):\n    line: Item | Gap\n"

    found, wanted = deploy(item("named tuple") + cart, item("dataclass") + cart, "Cart(Gap('sold out'))")

    assert found == wanted


def test_a_map_with_fields_that_the_removed_class_lacks_is_of_the_class_that_stays(define, store):
    old = define("Charge")
    read = store(old(500), old | Point)
    new = define("Charge", array_like=True)

    assert read(new) == new(500)


def test_a_removed_list_is_no_array_of_a_class_whose_tag_it_lacks(define):
    charge = define("Charge", tag=True, array_like=True)
    old = define("Holder", [("held", charge | list[int])])
    shapes, body = shapes_of(classes_in_type(old)), encoded(packed(old([500]), old))

    with pytest.raises(ShapeMismatch, match=r"Holder\.held"):
        read_changed(define("Holder", [("held", charge)]), body, shapes, Migration(shapes, "", is_upgrade=False))


@pytest.mark.parametrize("array_like", [False, True])
def test_a_short_list_is_no_object_of_a_class_with_a_tag(array_like, define, store):
    charge = define("Charge", [("cents", int), ("note", str, "")], tag=True, array_like=array_like)

    with pytest.raises(ShapeMismatch, match="Charge"):
        store([500], charge | list[int])(charge)
