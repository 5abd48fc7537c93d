"""Which type of a union takes a text or a number of a setting, or of a request at a gateway."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar

import msgspec
import pytest
from pydantic import PositiveFloat, PositiveInt

from zactor import ByteSize, Duration
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.values.input.words import typed

SECOND = 10**9
T = TypeVar("T")
Wait = NewType("Wait", Duration)
Size = NewType("Size", ByteSize)


@dataclass
class Box(Generic[T]):
    content: T


class Options(TypedDict):
    wait: Duration | str


class Pair(NamedTuple):
    share: float | str


@dataclass
class Rule:
    wait: Duration | str


@dataclass
class Rules:
    first: Duration | str
    others: Sequence[Duration | str]


@pytest.mark.parametrize(
    ("annotation", "plain", "value"),
    [
        (
            Mapping[str, float | str],
            {"a": "inf", "b": 0.5, "c": "info"},
            {"a": math.inf, "b": 0.5, "c": "info"},
        ),
        (Sequence[Duration | str], ["never", "5s"], ["never", 5 * SECOND]),
        (Sequence[ByteSize | str | None], ["1KiB", None], [1024, None]),
        (Sequence[float | Literal["inf"]], ["inf"], [math.inf]),
        (list[Mapping[str, float | str]], [{"a": "inf"}], [{"a": math.inf}]),
        (Sequence[list[Duration | str]] | int, [["5s"]], [[5 * SECOND]]),
        (NewType("Waits", list[Duration | str]), ["5s"], [5 * SECOND]),
        (Options, {"wait": "5s"}, {"wait": 5 * SECOND}),
        (Box[Duration | str], {"content": "5s"}, Box(5 * SECOND)),
        (list[PositiveFloat | str], ["inf"], ["inf"]),
        (Pair, ["inf"], Pair(math.inf)),
        (Sequence[Rule], [{"wait": "5s"}], [Rule(5 * SECOND)]),
        (Rules, {"first": "1s", "others": ["5s"]}, Rules(SECOND, [5 * SECOND])),
        (Duration | str, "5s", 5 * SECOND),
        (list[Duration | str], ["5s"], [5 * SECOND]),
        (dict[str, float | str], {"a": "inf"}, {"a": math.inf}),
        (Rule, {"wait": "5s"}, Rule(5 * SECOND)),
        (PositiveInt | float | str, "2", "2"),
        (bytes | str, "abcd", "abcd"),
        (Sequence[str | float], ["inf"], ["inf"]),
        (Sequence[Duration | None], ["5s"], [5 * SECOND]),
        (Sequence[Duration | bool], ["5s"], [5 * SECOND]),
    ],
)
def test_a_text_gets_the_first_type_that_takes_it_at_any_depth(annotation, plain, value):
    assert typed(plain, annotation) == value


@pytest.mark.parametrize(
    ("annotation", "plain", "value"),
    [
        (Decimal | int | float, Decimal("12.10"), Decimal("12.10")),
        (Sequence[Decimal | float], [Decimal("12.10")], [Decimal("12.10")]),
        (Decimal | float, 5, Decimal(5)),
        (dict[str, Decimal | PositiveFloat], {"a": 0.5}, {"a": Decimal("0.5")}),
        (Decimal | float, 0.5, 0.5),
        (float | int, 5, 5),
        (Decimal | None, 5, Decimal(5)),
    ],
)
def test_a_number_of_a_setting_keeps_its_class_if_the_union_has_it(annotation, plain, value):
    assert repr(typed(plain, annotation)) == repr(value)


def at_gateway(annotation, text: str):
    return accepted(msgspec.defstruct("Order", [("price", annotation)]), b'{"price": %b}' % text.encode(), "json").price


@pytest.mark.parametrize(
    ("annotation", "text", "value"),
    [
        (Wait, "5.0", 5),
        (Sequence[Size], "[5.0]", [5]),
        (Wait | None, "5.0", 5),
        (Wait | str, "5.0", 5),
        (Wait | Decimal, "5.0", Decimal("5.0")),
        (float | Decimal, "0.5", 0.5),
        (Decimal | float, "0.5", 0.5),
        (Decimal | int, "5", 5),
    ],
)
def test_a_gateway_takes_a_whole_float_for_a_named_quantity_if_nothing_else_fits(annotation, text, value, recwarn):
    assert repr(at_gateway(annotation, text)) == repr(value)
    assert not recwarn


@pytest.mark.parametrize(("annotation", "text"), [(Wait, "5.5"), (Wait | str, "5.5"), (Duration, "5.0")])
def test_a_gateway_refuses_other_floats_for_a_quantity(annotation, text):
    with pytest.raises(WrongField):
        at_gateway(annotation, text)
