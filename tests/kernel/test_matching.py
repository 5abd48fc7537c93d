"""Members and the fields of all sorts of classes are matched by name, and the check foresees each refusal."""

from __future__ import annotations

import dataclasses
import enum
import random
import zlib
from collections import deque
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NewType

import msgspec
import pydantic
import pytest
from msgspec.msgpack import Ext
from typing_extensions import TypeAliasType, TypedDict

from tests.kernel.test_layouts import read, version
from zactor import Bulk, Secret, field
from zactor.debug.display.shown import same_value
from zactor.kernel.formats.layouts import (
    LayoutMismatch,
    basic_mark,
    layout_of,
    misfit,
    possible_misfits,
    reading,
    renamed_members,
)
from zactor.values.storing.renames import matched_names
from zactor.values.storing.stored import TAG
from zactor.values.wire.codec import encode
from zactor.values.wire.reading import LOOSE


def members(names: Any, base: Any = enum.Enum) -> Any:
    return base("Verdict", names, module=__name__)


def spot(names: str) -> Any:
    return NamedTuple("Spot", [(name, int) for name in names.split()])


def model(name: str = "Case", /, **fields: Any) -> Any:
    return pydantic.create_model(name, __module__=__name__, **fields)


def sent(value: Any, before: Any, after: Any) -> Any:
    return read(version(it=before)(it=value), version(it=after)).it


def foreseen(before: Any, after: Any) -> str:
    return " ".join(possible_misfits(layout_of(version(it=before)), layout_of(version(it=after))))


@pytest.mark.parametrize("holder", [list, deque], ids=["plain form", "stored form"])
@pytest.mark.parametrize(
    ("after", "expected"),
    [
        ("X A B", "B"),
        ("B A", "B"),
        ("A C", None),
        ("A C D", None),
        ({"X": 1, "A": 2, "C": 3, "B": 3}, "C"),
        ("X A", None),
    ],
)
def test_a_member_goes_only_by_its_name(holder, after, expected) -> None:
    old, new = members("A B"), members(after)
    assert bool(foreseen(holder[old], holder[new])) == (expected is None)
    assert sent(holder([old.A]), holder[old], holder[new])[0] is new.A
    if expected is None:
        with pytest.raises((LayoutMismatch, ValueError), match=r"Verdict\.B was sent.* for [AC]; .* B = NEW_NAME"):
            sent(holder([old.B]), holder[old], holder[new])
    else:
        assert sent(holder([old.B]), holder[old], holder[new])[0] is new[expected]


@pytest.mark.parametrize("holder", [list, deque])
@pytest.mark.parametrize("count", [3, 60])
def test_each_flag_of_a_combination_goes_by_its_name(holder, count: int) -> None:
    names = [f"F{number}" for number in range(count)]
    old, new = members(names, enum.IntFlag), members(["NEW", *names], enum.IntFlag)
    found = sent(holder([old.F0 | old[names[-1]], old(0)]), holder[old], holder[new])
    assert list(found) == [new.F0 | new[names[-1]], new(0)]


def test_a_class_with_a_fallback_still_gets_an_unknown_value() -> None:
    class Tolerant(enum.Enum):
        A = 1

        @classmethod
        def _missing_(cls, _value: object) -> Any:
            return cls.A

    old = members("A B")
    assert sent(old.B, old, Tolerant) is Tolerant.A


@pytest.mark.parametrize(("after", "expected"), [("b a", (2, 1)), ("a c", (1, 2)), ("c d", (1, 2)), ("b", (2,))])
def test_a_named_tuple_may_move_its_fields_or_rename_them_in_place(after: str, expected) -> None:
    old, new = spot("a b"), spot(after)
    assert (sent(old(1, 2), old, new), foreseen(old, new)) == (expected, "")


OFFER = TypedDict("OFFER", {"cents": int}, total=False)  # noqa: UP013
PRICED = TypedDict("PRICED", {"price": int}, total=False)  # noqa: UP013
SPOT, MOVED = spot("a b"), spot("c a")


@pytest.mark.parametrize(
    ("before", "after", "value", "text"),
    [
        (int, str, 17, "Count.it may be sent as int, but the receiver expects str; let the receiver take int | str"),
        (NewType("Id", int), NewType("Id", str), 17, "Count.it may be sent as int"),
        (list[float], list[int], [1.5], "Count.it may be sent as float"),
        (int | str, int, "a", "Count.it may be sent as str"),
        (date, datetime, date.min, "Count.it may be sent as date"),
        (list[int], dict[str, int], [], "Count.it may be sent as list[int]"),
        (Literal["a", "b"], Literal["a"], "b", "Count.it may be sent as 'b'"),
        (OFFER, PRICED, {"cents": 1}, "declare both cents and price as `NotRequired`"),
        (SPOT, MOVED, SPOT(1, 2), "rename fields in one upgrade"),
    ],
)
def test_a_refusal_is_foreseen_and_concerns_only_its_values(before, after, value, text: str) -> None:
    with pytest.raises(LayoutMismatch) as refused:
        sent(value, before, after)
    assert text in str(refused.value)
    assert text in foreseen(before, after)
    assert misfit(layout_of(version(it=before)), layout_of(version(it=after))) == "", "it only warns"
    assert sent(None, before | None, after | None) is None


def test_what_an_unused_key_or_a_wrong_annotation_has_let_pass_still_passes() -> None:
    assert (sent({}, OFFER, PRICED), sent("17", int, str)) == ({}, "17")


def test_a_model_may_read_an_old_field_by_its_own_alias() -> None:
    old, new = model(cents=(int, ...)), model(price=(int, pydantic.Field(validation_alias="cents")))
    assert sent(old(cents=5), old, new).price == 5


@dataclasses.dataclass
class Part:
    cents: int


@dataclasses.dataclass
class Whole:
    note: str = ""


@pytest.mark.parametrize(
    ("value", "rival"), [(Part(5), Whole), (Decimal(1), str), (members("A").A, int), ("1", Decimal)]
)
def test_a_new_arm_of_a_union_takes_no_value_of_an_old_arm(value, rival) -> None:
    assert (sent(value, type(value), rival | type(value)), foreseen(type(value), rival | type(value))) == (value, "")


def test_the_arms_of_a_union_are_told_apart_by_their_tags_and_literals() -> None:
    def classes(verdict: Any) -> Any:
        kinds = {"Cat": verdict, "Dog": int}
        structs = [msgspec.defstruct(name, [("it", kind)], tag=True) for name, kind in kinds.items()]
        models = [model(name, it=(kind, ...), sort=(Literal[name], name)) for name, kind in kinds.items()]
        outer = model(pets=(list[models[0] | models[1]], ...))
        pets = [models[0](it=verdict.B, sort="Cat"), models[1](it=2, sort="Dog")]  # all set, so they travel as dumps
        value = [structs[0](it=verdict.B), structs[1](it=2)], outer(pets=pets)
        return tuple[list[structs[0] | structs[1]], outer], value

    (before, value), (after, expected) = classes(members("A B")), classes(members("B A"))
    assert sent(value, before, after) == expected


def test_a_member_is_found_in_a_root_model_in_its_keys_and_behind_an_alias() -> None:
    old, new = members("A B", enum.IntEnum), members("B A", enum.IntEnum)
    before, after = (pydantic.RootModel[dict[each, Literal[each.A, each.B]]] for each in (old, new))
    assert sent(before({old.A: old.B}), before, after).root == {new.A: new.B}
    assert sent(old.A, TypeAliasType("Own", old), TypeAliasType("Own", new)) is new.A


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"price": None}, {"net": "price", "price": ""}, {"net": "price"}),
        ({"a": None, "b": None}, {"b": "a", "c": "b"}, {"b": "a", "c": "b"}),
        ({"net": "price", "price": ""}, {"net": None, "price": None}, {"net": "net", "price": "price"}),
    ],
)
def test_a_name_that_is_used_again_means_another_field(old, new, expected) -> None:
    assert matched_names(old, new) == expected
    assert matched_names(new, old) == {source: name for name, source in expected.items()}


def test_an_old_field_that_stays_beside_its_new_name_is_filled_too() -> None:
    new = version(net=(int, field(was="price")), price=int)
    assert read(version(price=int)(price=5), new) == new(net=5, price=5)


def test_a_change_is_found_at_the_end_of_a_long_chain_of_classes() -> None:
    chains = [members("A B"), members("A")]
    for _ in range(400):
        chains = [TypedDict("Link", {"next": each | None}) for each in chains]
    assert "Link.next may be sent as B" in possible_misfits(*map(layout_of, chains))[0]


def test_a_replay_compares_values_without_their_labels_and_layouts() -> None:
    def wrapped(fields: dict[str, Any], mark: str, layout: bytes) -> bytes:
        member = encode([Ext(TAG, b"object"), "shop", "Verdict", fields, {"member": True}])
        return encode([["shop.Put", encode([Ext(LOOSE, member)]), mark, layout], "key"])

    recorded = wrapped({"value": 1}, "", b"")
    found = [same_value(wrapped({"value": each, "label": b"x"}, "#1+2", b"x"), recorded, Any) for each in (1, 2)]
    assert found == [True, False]


def test_a_generic_named_tuple_of_an_older_release_has_its_argument_matched() -> None:
    old, new = (msgspec.defstruct("Money", list(names), array_like=True) for names in ("ab", "ba"))
    pair = NamedTuple("Pair", [("first", new), ("other", spot("b a"))])  # noqa: UP014
    assert reading(pair, layout_of(list[old]).text).map([[1, 2], [3, 4]]) == ((2, 1), [3, 4])


def test_a_model_that_becomes_a_struct_names_the_field_that_only_a_model_reads() -> None:
    old = model(counts=(dict[int, int], ...))
    new = msgspec.defstruct("Case", [("counts", dict[int, int])], array_like=True)
    with pytest.raises(LayoutMismatch, match=r"Case\.counts is sent as JSON"):
        sent(old(counts={1: 2}), old, new)


def test_the_bulk_of_an_answer_goes_to_the_field_of_its_name() -> None:
    old, new = (msgspec.defstruct("File", [(name, Bulk) for name in names]) for names in ("ab", "ba"))
    assert reading(new, layout_of(old).text).blobs == (1, 0)


def test_the_type_table_stands_beside_the_basic_layout_and_has_no_secret() -> None:
    one, other = (layout_of(version(it=members(names))) for names in ("A B", "B A"))
    assert one.mark != other.mark
    assert basic_mark(one.mark) == basic_mark(other.mark)
    assert msgspec.msgpack.decode(one.text)[:3] == ["array", "Count", [["it", "Verdict", None, True]]]
    login = msgspec.defstruct("Login", [("key", Secret, Secret("x")), ("port", int, 1)], omit_defaults=True)
    assert b"secret:" not in zlib.decompress(msgspec.msgpack.decode(layout_of(login).text)[3])


@pytest.mark.parametrize("seed", range(5))
def test_a_damaged_type_table_is_refused_or_planned(seed: int) -> None:
    chance, kind = random.Random(seed), version(it=list[members("B A") | None], spot=MOVED)
    *basic, table = msgspec.msgpack.decode(layout_of(version(it=list[members("A B") | None], spot=SPOT)).text)
    refused = 0
    for _ in range(50):
        bad = bytearray(zlib.decompress(table))
        bad[chance.randrange(len(bad))] = chance.choice([0, 1, 2, chance.randrange(256)])
        try:
            reading(kind, encode([*basic, zlib.compress(bad)]))
        except LayoutMismatch:
            refused += 1
    assert 0 < refused < 50


@pytest.mark.parametrize("holder", [list, deque])
def test_a_flag_may_be_renamed_while_a_combination_grows(holder):
    before = members({"R": 1, "W": 2, "ALL": 3}, enum.Flag)
    after = members({"READ": 1, "R": 1, "W": 2, "X": 4, "ALL": 7}, enum.Flag)
    assert sent(holder([before.R]), holder[before], holder[after]) == holder([after.READ])


@pytest.mark.parametrize("name", [None, "OTHER"])
def test_a_member_from_missing_keeps_its_value(name):
    class Open(int, enum.Enum):
        @classmethod
        def _missing_(cls, value):
            member = int.__new__(cls, value)
            vars(member).update({"_value_": value} | ({"_name_": name} if name else {}))
            return member

    before, after = members("OTHER", Open), members("OTHER NEW", Open)
    assert sent(deque([before(7)]), deque[before], deque[after]) == deque([7])


def test_an_optional_enum_may_become_a_number():
    rate = members({"FULL": "0.19"})
    assert sent(rate.FULL, rate | None, Decimal | None) == Decimal("0.19")


def test_a_class_of_a_union_may_take_over_the_fields_of_another():
    bank = model("Bank", iban=str)
    before = model(way=model("Card", number=int) | bank)
    after = model(way=model("Card", number=(int, 0), iban=(str, "")))
    assert sent(before(way=bank(iban="DE")), before, after).way.iban == "DE"


def test_a_typed_dict_may_be_split_into_a_union():
    before = model(way=TypedDict("Card", {"number": int, "iban": str}, total=False))
    after = model(way=TypedDict("Card", {"number": int}) | TypedDict("Bank", {"iban": str}))
    for way in ({"iban": "DE"}, {"number": 1}):
        assert sent(before(way=way), before, after).way == way


def test_a_validator_of_a_model_may_convert_an_older_class_within():
    before = model(price=TypedDict("Price", {"euros": int}))
    convert = pydantic.BeforeValidator(lambda old: {"cents": 100 * old["euros"]})
    after = model(price=Annotated[TypedDict("Price", {"cents": int}), convert])
    assert sent(before(price={"euros": 2}), before, after).price == {"cents": 200}


def test_a_computed_field_may_replace_its_source():
    class Case(pydantic.BaseModel):
        euros: int

        @pydantic.computed_field(return_type=int)
        def cents(self):
            return 100 * self.euros

    assert sent(Case(euros=2), Case, model(cents=int)).cents == 200


def address(name: str, kind: Any, **default: Any) -> Any:
    """Return a typed dict with a dataclass, whose fields the basic layout does not have."""
    own = dataclasses.make_dataclass("Address", [("street", str), (name, kind, dataclasses.field(**default))])
    return own, TypedDict("Customer", {"address": own})


@pytest.mark.parametrize(
    ("kind", "value", "new_kind", "default", "passes"),
    [
        (str, "", str, {"default": ""}, True),
        (str | None, None, str | None, {"default": None}, True),
        (int, 3, int, {"default": 3}, True),
        (list[str], [], list[int], {"default_factory": list}, True),
        (str, "", int | None, {"default": None}, True),
        (str, "", int, {"default": 5}, False),
        (bool, False, str, {"default": "on"}, False),
        (float | None, None, float, {"default": 30.0}, False),
        (int, 0, str | None, {"default": None}, False),
        (str | None, None, str, {"default": ""}, True),
        (str, "555", str, {"default": ""}, False),
        (str, "555", int, {"default": 0}, False),
        (int, 0, int, {"default": 100}, False),
        (int, 0, int | None, {"default": None}, False),
        (str, "", int, {}, False),
        (str, "", str, {"default_factory": str.__call__}, False),
    ],
)
def test_a_swapped_field_passes_only_if_a_rename_would_give_the_same(kind, value, new_kind, default, passes) -> None:
    old, before = address("fax", kind)
    new, after = address("email", new_kind, **default)
    customer = {"address": old("Mill Lane", value)}

    if passes:
        assert sent(customer, before, after) == {"address": new("Mill Lane")}
    else:
        with pytest.raises(LayoutMismatch, match=r'field\(was="fax"\), or was="" for a new one'):
            sent(customer, before, after)


@pytest.mark.parametrize(
    ("after", "is_renamed"),
    [("A X C", True), ({"A": 1, "X": 2, "B": 2, "C": 3}, False), ("A C", False), ({"A": 1, "C": 3, "X": 4}, False)],
)
def test_a_deploy_is_told_of_a_rename_without_an_alias(after, is_renamed: bool) -> None:
    old, new = (layout_of(version(it=list[members(each)])) for each in ("A B C", after))

    assert ["keep the old name as B = X" in each for each in renamed_members(old, new)] == [True] * is_renamed
