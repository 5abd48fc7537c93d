"""A copy for a receiver in the same process shares no part that can change, however deep that part lies."""

from __future__ import annotations

import dataclasses
from collections import OrderedDict, defaultdict, deque
from itertools import product
from typing import Any

import msgspec
import pytest

from zactor.values.wire.copying import copied, copier


@dataclasses.dataclass(frozen=True)
class Frozen:
    part: Any


@dataclasses.dataclass
class Open:
    part: int


class Sealed(msgspec.Struct, frozen=True):
    part: Any


class Base(msgspec.Struct, frozen=True):
    number: int


class Derived(Base):
    part: list[int]


HOLDERS = [
    (lambda part: [0, part], lambda whole: whole[1]),
    (lambda part: (0, part), lambda whole: whole[1]),
    (lambda part: deque([part], 3), lambda whole: whole[0]),
    (lambda part: {0: 0, 1: part}, lambda whole: whole[1]),
    (lambda part: OrderedDict(a=part), lambda whole: whole["a"]),
    (lambda part: defaultdict(list, a=part), lambda whole: whole["a"]),
    (Frozen, lambda whole: whole.part),
    (Sealed, lambda whole: whole.part),
]


@pytest.mark.parametrize("part", [[], {}, set(), bytearray(b"a"), Open(1)], ids=repr)
def test_a_part_that_can_change_is_copied_within_any_two_holders(part: Any) -> None:
    for (outer, from_outer), (inner, from_inner) in product(HOLDERS, repeat=2):
        value = outer(inner(part))

        copy = copied(value)

        assert repr(copy) == repr(value)
        assert from_inner(from_outer(copy)) is not part, value


@pytest.mark.parametrize(
    ("annotation", "value", "part_of"),
    [
        (list[list[int]], [[1]], lambda whole: whole[0]),
        (dict[str, list[int]], {"a": [1]}, lambda whole: whole["a"]),
        (list, [[1]], lambda whole: whole[0]),
        (tuple, ([1],), lambda whole: whole[0]),
        (tuple[int, Open], (1, Open(1)), lambda whole: whole[1]),
        (list[int] | None, [1], lambda whole: whole),
        (Base, Derived(1, [1]), lambda whole: whole.part),
        (list[Base], [Derived(1, [1])], lambda whole: whole[0].part),
    ],
)
def test_no_type_that_allows_a_change_goes_without_a_deep_copy(annotation: Any, value: Any, part_of: Any) -> None:
    copy = copier(annotation)

    assert copy is not None
    assert copy(value) == value
    assert part_of(copy(value)) is not part_of(value)
