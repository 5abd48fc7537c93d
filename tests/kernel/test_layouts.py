"""Two versions of a message: the fields of the one are found in the other by their names, or it is refused."""

from __future__ import annotations

import dataclasses
import random
import types
from collections import Counter
from decimal import Decimal
from typing import Annotated, Any, AnyStr

import msgspec
import pytest

from zactor.kernel.formats.layouts import Layout, LayoutMismatch, answer_layout, layout_of, misfit, reading, signed
from zactor.kernel.versions import read_body
from zactor.message import Bulk, Message, Opaque, Ref, encode, field
from zactor.values.wire.bulk import split


def version(_name: str = "Count", /, **fields: Any) -> Any:
    """A class of a message. A field is its type, or its type and default."""
    hints = {key: value[0] if isinstance(value, tuple) else value for key, value in fields.items()}
    defaults = {key: value[1] for key, value in fields.items() if isinstance(value, tuple)}
    namespace = {"__annotations__": hints, "__module__": __name__, **defaults}
    return types.new_class(_name, (Message[None],), {"wire": "test.Count"}, lambda body: body.update(namespace))


def read(message: Any, kind: Any) -> Any:
    """Read a message as a process with another version of its class does."""
    body = msgspec.Raw(encode(split(message)[0]))
    return read_body(kind, Opaque(name=kind.wire, body=body, layout=layout_of(message.__class__)))


def test_fields_that_changed_places_keep_their_values() -> None:
    before, after = version(source=int, target=int), version(target=int, source=int)
    assert read(before(source=1, target=2), after) == after(source=1, target=2)
    assert signed(before) != signed(after)


def test_a_new_field_has_its_default_and_one_that_is_gone_is_left_out() -> None:
    old, new = version(minute=int), version(total=(int, 7), minute=int)
    assert read(old(minute=3), new) == new(total=7, minute=3)
    assert read(new(total=1, minute=3), old) == old(minute=3)


def test_a_field_without_a_default_is_missed_by_name() -> None:
    with pytest.raises(
        LayoutMismatch, match=r"Count\(minute\) was sent without the field total, .* Count\(.*\) requires"
    ):
        reading(version(minute=int, total=(int, field(was=""))), layout_of(version(minute=int)).text)


def test_a_field_that_may_be_another_under_a_new_name_is_refused_in_both_directions() -> None:
    old, new = version(cents=int), version(amount=(int, 0))
    for written, kind in ((old, new), (new, old)):
        with pytest.raises(LayoutMismatch, match=r"say which of them was which: \w+ = field\(was=\"\w+\"\)"):
            reading(kind, layout_of(written).text)


def test_a_field_that_says_how_it_was_called_is_understood_in_both_directions() -> None:
    old, new = version(cents=int), version(amount=(int, field(was="cents")))
    assert read(old(cents=5), new) == new(amount=5)
    assert read(new(amount=5), old) == old(cents=5)


def test_a_new_field_in_the_place_of_one_that_is_gone_says_so() -> None:
    old, new = version(cents=(int, 9)), version(name=(str, field(was="", default="none")))
    assert read(old(cents=5), new) == new(name="none")
    assert read(new(name="x"), old) == old(cents=9)


class Money(msgspec.Struct, frozen=True, array_like=True):
    currency: str
    units: int


class Coins(msgspec.Struct, frozen=True, array_like=True):
    units: int
    currency: str = "EUR"


@dataclasses.dataclass(frozen=True)
class Place:
    street: str


class Address(msgspec.Struct, frozen=True, omit_defaults=True):
    floor: int = 0
    street: str = ""


class Tree(msgspec.Struct, frozen=True, array_like=True):
    low: int
    high: int
    left: Tree | dict[str, Tree] | None = None
    more: tuple[Tree, ...] = ()


class Mirrored(msgspec.Struct, frozen=True, array_like=True):
    high: int
    low: int
    left: Mirrored | dict[str, Mirrored] | None = None
    more: tuple[Mirrored, ...] = ()


Floor = msgspec.defstruct("Floor", [("floor", int, 0)], frozen=True)
MONEY, COINS = Money("CHF", 3), Coins(3, "CHF")


@pytest.mark.parametrize(
    ("before", "after", "value", "expected"),
    [
        (Money, Coins, Money("CHF", 3), Coins(3, "CHF")),
        (Money | None, Coins | None, Money("CHF", 3), Coins(3, "CHF")),
        (Money | None, Coins | None, None, None),
        (tuple[Money, ...], tuple[Coins, ...], (Money("CHF", 3),), (Coins(3, "CHF"),)),
        (tuple[int, Money], tuple[int, Coins], (1, Money("CHF", 3)), (1, Coins(3, "CHF"))),
        (frozenset[Money], frozenset[Coins], frozenset([Money("CHF", 3)]), frozenset([Coins(3, "CHF")])),
        (Money, Coins | None, Money("CHF", 3), Coins(3, "CHF")),
        (Money | None, Annotated[Coins, "a note"], MONEY, COINS),
        (Money, Money | None, MONEY, MONEY),
        (Money | Place, Coins | None, MONEY, COINS),
        (Money, Coins | Place, MONEY, COINS),
        (Money, Any, MONEY, ["CHF", 3]),
        (Money | int, int | None, 1, 1),
        (int | None, Money | int, 1, 1),
        (Money | Place, Money | Place | None, MONEY, MONEY),
        (Money | dict[str, int], Coins | dict[str, int], {"units": 1}, {"units": 1}),
        (Place | list[str], Address | list[str], ["Main"], ["Main"]),
        (Place | list[str], Address | list[str], Place("Main"), Address(0, "Main")),
        (Address, Floor, Address(0, "Main"), Floor(0)),
        (dict[str, Money], dict[str, Coins] | None, {"a": MONEY}, {"a": COINS}),
        (dict[Money, int], dict[Coins, int], {MONEY: 1}, {COINS: 1}),
        (dict[str, int], dict[str, float], {"a": 1}, {"a": 1.0}),
        (tuple[Money, Money], tuple[Coins, ...], (MONEY, MONEY), (COINS, COINS)),
        (list[int], list[float], [1], [1.0]),
        (tuple[list[int], dict[str, int]], tuple[Any, Any], ([1], {"a": 1}), ([1], {"a": 1})),
        (Tree, Mirrored, Tree(1, 2, Tree(3, 4), (Tree(5, 6),)), Mirrored(2, 1, Mirrored(4, 3), (Mirrored(6, 5),))),
        (Tree, Mirrored, Tree(1, 2, {"a": Tree(3, 4)}), Mirrored(2, 1, {"a": Mirrored(4, 3)})),
        (int, float, 1, 1.0),
        (tuple[int, int], Any, (1, 2), [1, 2]),
        (list[Money] | None, list[Coins] | None, [MONEY], [COINS]),
        (Place, Place, Place("Main"), Place("Main")),
        (Ref[Any], Ref[Any], Ref("a"), Ref("a")),
    ],
)
def test_values_within_values_are_mapped_too(before: Any, after: Any, value: Any, expected: Any) -> None:
    old, new = version(place=int, value=before), version(value=after, place=int)
    assert read(old(place=1, value=value), new) == new(place=1, value=expected)
    assert misfit(layout_of(old), layout_of(new)) == ""


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        (Money, Place, "Money was written as an array"),
        (version(a=int), version(a=(int, 0), b=int), "was sent without the field b"),
        (Place, msgspec.defstruct("Tagged", [("floor", int)], tag=True), "Place has a tag"),
        (version(a=bytes), version(a=Bulk), "Count.a is Bulk on only one side"),
    ],
)
def test_a_change_that_names_cannot_resolve_is_refused(before: Any, after: Any, text: str) -> None:
    with pytest.raises(LayoutMismatch, match=text):
        reading(after, layout_of(before).text)


def test_a_key_that_names_its_fields_may_change_in_spite_of_a_tag() -> None:
    old, new = (msgspec.defstruct("Key", list(names), tag=True, frozen=True) for names in ("ab", "ba"))
    assert reading(dict[new, int], layout_of(dict[old, int]).text).map is None


@pytest.mark.parametrize("tag", [None, "key"])
def test_a_key_or_a_former_tuple_whose_names_do_not_match_goes_by_position(tag: str | None) -> None:
    old, new = (msgspec.defstruct("Key", [(name, int)], tag=tag, frozen=True, array_like=True) for name in "ab")
    sent = version(keys=dict[old, int], pair=tuple[old, old])(keys={old(1): 2}, pair=(old(3), old(4)))
    got = read(sent, version(keys=dict[new, int], pair=list[new]))
    assert (got.keys, got.pair) == ({new(1): 2}, [new(3), new(4)])


def test_a_misfit_is_found_deep_within_a_message() -> None:
    old, new = (layout_of(version(value=dict[str, tuple[int, each | None]])) for each in (Floor, Place))
    assert misfit(old, new).startswith("Floor(floor) was sent, but the receiver's class is Place(street)")


def test_answers_are_mapped_as_well() -> None:
    how = reading(tuple[Coins, ...], layout_of(tuple[Money, ...]).text)
    assert how.map is not None
    assert how.map([["CHF", 3]]) == ((3, "CHF"),)
    assert answer_layout(version(x=int)) is None


def test_bulk_goes_to_the_field_of_its_name() -> None:
    old = version(head=Bulk, body=Bulk)
    new = version(body=Bulk, extra=(Bulk, b""), head=Bulk)
    assert reading(new, layout_of(old).text).blobs == (1, None, 0)


def test_a_struct_within_itself_has_a_layout() -> None:
    assert [str(layout_of(kind)) for kind in (Tree, int)] == ["Tree(low, high, left, more)", "int"]


def test_former_names_and_names_of_classes_make_no_difference_to_the_fingerprint() -> None:
    renamed = version("Other", amount=(int, field(was="cents")))
    assert layout_of(version(amount=int)).mark == layout_of(renamed).mark


@pytest.mark.parametrize("seed", range(20))
def test_a_layout_of_a_stranger_is_refused_whatever_it_holds(seed: int) -> None:
    chance, kind = random.Random(seed), version(a=int, b=(str, ""))
    whole = layout_of(version(b=str, a=int)).text
    for _ in range(200):
        bad = bytearray(whole)
        for _ in range(chance.randrange(1, 4)):
            bad[chance.randrange(len(bad))] = chance.randrange(256)
        try:
            how = reading(kind, bytes(bad[: chance.randrange(len(bad) + 1)]))
            if how.map is not None:
                how.map([1, "x"])
        except (LayoutMismatch, TypeError, IndexError, KeyError, ValueError):
            continue
    assert str(Layout("#", b"\xc1")) == "an unknown version"


def test_types_have_the_names_that_other_releases_and_stored_layouts_know() -> None:
    kind = tuple[Annotated[int, ""], AnyStr, Any, Ref, Ref[Any], Bulk, tuple[str, ...], dict[str, int], Place]
    compound = [["many", "str"], ["dict", "str", "int"], ["object", "Place", [["street", "str", None, True]]]]

    assert layout_of(kind).text == encode(["tuple", ["int", "Any", "Any", "Ref", "Ref", "Bulk", *compound]])


@pytest.mark.parametrize(
    ("before", "after", "value", "expected"),
    [
        (Coins, version(currency=(str, "EUR"), units=int), [3], ("EUR", 3)),
        (list[Money], list[Coins], [["CHF", 3]], ((3, "CHF"),)),
        (tuple[Money], tuple[Coins], [["CHF", 3]], ((3, "CHF"),)),
        (Counter[Money], Counter[Coins], {("CHF", 3): 1}, {(3, "CHF"): 1}),
    ],
)
def test_a_plain_value_is_mapped_and_one_in_the_stored_form_is_left_as_it_is(before, after, value, expected) -> None:
    mapped, stored = reading(after, layout_of(before).text).map, msgspec.msgpack.Ext(1, b"")
    assert (mapped(value), mapped(stored)) == (expected, stored)


@pytest.mark.parametrize("after", [tuple[Coins], dict[Coins, Coins]])
def test_a_tuple_that_has_another_length_or_sort_now_is_left_to_the_decoder(after: Any) -> None:
    assert reading(after, layout_of(tuple[Money, Money]).text).map is None


@pytest.mark.parametrize("new_field", [(str | Decimal, Decimal(1)), (Any, (1, 2)), (int, 2**70)])
def test_the_default_of_a_new_field_keeps_its_class(new_field) -> None:
    old, new = version(minute=int), version(total=new_field, minute=int)
    assert read(old(minute=3), new) == new(minute=3)


def test_a_new_field_of_a_nested_struct_stays_unset() -> None:
    old = msgspec.defstruct("Patch", [("id", int)])
    new = msgspec.defstruct("Patch", [("id", int), ("name", str | msgspec.UnsetType, msgspec.UNSET)])
    assert read(version(patch=old)(patch=old(1)), version(patch=new)).patch == new(1)


@pytest.mark.parametrize("appended", [(Any, (1, 2)), (int, 2**70), (int | msgspec.UnsetType, msgspec.UNSET)])
def test_a_field_that_is_appended_to_a_key_or_to_the_item_of_a_former_tuple_gets_any_default(appended) -> None:
    old = msgspec.defstruct("Key", [("id", int)], frozen=True, array_like=True)
    new = msgspec.defstruct("Key", [("id", int), ("more", *appended)], frozen=True, array_like=True)
    before = version(counts=dict[old | None, int], pair=tuple[old, old])
    after = version(counts=dict[new | None, int], pair=list[new])

    found = read(before(counts={old(1): 2}, pair=(old(3), old(4))), after)

    assert found == after(counts={new(1): 2}, pair=[new(3), new(4)])


@dataclasses.dataclass
class Loose:
    rest: Loose | Any = None


@dataclasses.dataclass
class Looser:
    rest: Looser | Any = None
    depth: int = 7


def test_a_dict_in_a_union_with_any_is_not_taken_for_the_enclosing_struct() -> None:
    assert read(version(top=Loose)(top=Loose({"k": 1})), version(top=Looser)).top == Looser({"k": 1})
