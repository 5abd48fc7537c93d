"""The description of a type has order, members and the types behind all wrappers."""

import dataclasses
import enum
from collections import Counter, deque
from typing import Annotated, Any, Final, Generic, Literal, NamedTuple, NewType, NotRequired, TypeVar

import msgspec
import pytest
from pydantic import BaseModel
from typing_extensions import TypeAliasType, TypedDict

from zactor import field
from zactor.values.types.type_descriptions import TYPES_MAX, describe_type
from zactor.values.wire.copying import may_change

T = TypeVar("T")
Verdict = enum.Enum("Verdict", {"APPROVED": 1, "DENIED": 2, "REFUSED": 2})


@dataclasses.dataclass
class Page(Generic[T]):
    first: T
    rest: "Page[T] | None" = None


class Box(msgspec.Struct, Generic[T], rename="upper"):
    first: T
    rest: list[int] = field(was="more", default_factory=list)


class Row(NamedTuple, Generic[T]):
    first: T
    rest: int = 0


class Keys(TypedDict, Generic[T]):
    first: T
    rest: NotRequired[int]


class Model(BaseModel):
    first: "Later"
    rest: int = 0


Later = Verdict
CLASSES = [Page[Verdict], Box[Verdict], Row[Verdict], Keys[Verdict], Model]
WRAPPED = [
    NewType("Own", Verdict), TypeAliasType("Many", list[T], type_params=(T,))[Verdict], Annotated[Verdict, []],
    Final[Verdict], deque[Verdict], Counter[Verdict], tuple[int, Verdict], dict[str, Verdict | None],
]  # fmt: skip


@pytest.mark.parametrize("annotation", CLASSES + WRAPPED)
def test_an_enum_is_found_behind_each_wrapper(annotation) -> None:
    (found,) = {each.own: each for each in describe_type(annotation).walk() if each.sort == "enum"}.values()
    assert list(found.members) == ["APPROVED", "DENIED", "REFUSED"]


@pytest.mark.parametrize("kind", CLASSES)
def test_each_sort_of_class_has_its_fields_in_order(kind) -> None:
    found = [(each.attribute, each.is_required) for each in describe_type(kind).fields]
    assert found == [("first", True), ("rest", False)]


def test_a_field_has_its_key_its_former_name_and_its_factory() -> None:
    _, rest = describe_type(Box).fields
    assert (rest.name, rest.was, rest.factory, rest.default) == ("REST", "more", list, msgspec.NODEFAULT)


def test_equal_unions_keep_their_own_order() -> None:
    nested = TypeAliasType("Either", str | int) | Literal[1]
    found = [[arm.own for arm in describe_type(each).arms] for each in (int | str, str | int, nested)]
    assert found == [[int, str], [str, int], [str, int, Literal]]


def test_a_type_that_only_type_checkers_know_is_any() -> None:
    kind = msgspec.defstruct("Partly", [("known", int), ("unknown", "Missing")])
    assert [each.type.kind for each in describe_type(kind).fields] == [int, Any]


def test_a_list_deep_within_a_very_large_schema_is_found() -> None:
    def frozen(*kinds: Any) -> Any:
        return msgspec.defstruct("Part", [(f"field_{index}", kind) for index, kind in enumerate(kinds)], frozen=True)

    others = [frozen(int) for _ in range(TYPES_MAX)]

    assert not may_change(frozen(*others, frozen(frozen(int))))
    assert may_change(frozen(*others, frozen(frozen(list[int]))))
