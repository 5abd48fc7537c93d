"""A text or a number in a union keeps the type that 0.5.0 gives it, with a warning if 0.4.0 gave it another."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar

import msgspec
import pytest
from pydantic import PositiveFloat, PositiveInt

from zactor import Actor, ByteSize, Duration
from zactor.contracts.inputs import WrongField, accepted
from zactor.values.words import typed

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


def converted(plain, annotation):
    tolerated = []
    return typed(plain, annotation, tolerated=tolerated), [each.path for each in tolerated]


@pytest.mark.parametrize(
    ("annotation", "plain", "value", "path"),
    [
        (
            Mapping[str, float | str],
            {"a": "inf", "b": 0.5, "c": "info"},
            {"a": math.inf, "b": 0.5, "c": "info"},
            ("a",),
        ),
        (Sequence[Duration | str], ["never", "5s"], ["never", 5 * SECOND], (1,)),
        (Sequence[ByteSize | str | None], ["1KiB", None], [1024, None], (0,)),
        (Sequence[float | Literal["inf"]], ["inf"], [math.inf], (0,)),
        (list[Mapping[str, float | str]], [{"a": "inf"}], [{"a": math.inf}], (0, "a")),
        (Sequence[list[Duration | str]] | int, [["5s"]], [[5 * SECOND]], (0, 0)),
        (NewType("Waits", list[Duration | str]), ["5s"], [5 * SECOND], (0,)),
        (Options, {"wait": "5s"}, {"wait": 5 * SECOND}, ("wait",)),
        (Box[Duration | str], {"content": "5s"}, Box(5 * SECOND), ("content",)),
        (list[PositiveFloat | str], ["inf"], ["inf"], (0,)),
        (Pair, ["inf"], Pair(math.inf), (0,)),
        (Sequence[Rule], [{"wait": "5s"}], [Rule(5 * SECOND)], (0, "wait")),
        (Rules, {"first": "1s", "others": ["5s"]}, Rules(SECOND, [5 * SECOND]), ("others", 0)),
    ],
)
def test_a_text_that_is_read_anew_keeps_its_new_value_and_is_named(annotation, plain, value, path):
    assert converted(plain, annotation) == (value, [path])


@pytest.mark.parametrize(
    ("annotation", "plain", "value"),
    [
        (Duration | str, "5s", 5 * SECOND),
        (list[Duration | str], ["5s"], [5 * SECOND]),
        (dict[str, float | str], {"a": "inf"}, {"a": math.inf}),
        (Rule, {"wait": "5s"}, Rule(5 * SECOND)),
        (PositiveInt | float | str, "2", "2"),
        (Sequence[str | float], ["inf"], ["inf"]),
        (Sequence[Duration | None], ["5s"], [5 * SECOND]),
        (Sequence[Duration | bool], ["5s"], [5 * SECOND]),
    ],
)
def test_input_on_which_the_releases_agree_or_that_0_4_refused_gets_no_warning(annotation, plain, value):
    assert converted(plain, annotation) == (value, [])


class Form(Actor):
    waits: Sequence[Duration | str] = ()


def test_the_warning_of_a_setting_names_the_place_the_change_and_the_fix(virtual):
    with pytest.warns(UserWarning, match=r"waits\[0\]: '5s' is now read as .* 0.4.0 read it as str; .* its type first"):
        virtual.add("form", Form, waits=["5s"])


@pytest.mark.parametrize(
    ("annotation", "plain", "value", "paths"),
    [
        (Decimal | int | float, Decimal("12.10"), Decimal("12.10"), []),
        (Sequence[Decimal | float], [Decimal("12.10")], [Decimal("12.10")], [(0,)]),
        (Decimal | float, 5, Decimal(5), [()]),
        (dict[str, Decimal | PositiveFloat], {"a": 0.5}, {"a": Decimal("0.5")}, [("a",)]),
        (Decimal | float, 0.5, 0.5, []),
        (float | int, 5, 5, []),
        (Decimal | None, 5, Decimal(5), []),
    ],
)
def test_a_number_of_a_setting_is_named_if_0_4_gave_it_another_type(annotation, plain, value, paths):
    assert repr(converted(plain, annotation)) == repr((value, paths))


def at_gateway(annotation, text: str):
    return accepted(msgspec.defstruct("Order", [("price", annotation)]), b'{"price": %b}' % text.encode(), "json").price


def test_a_gateway_warns_of_a_number_that_0_4_gave_another_type():
    with pytest.warns(UserWarning, match="Order.price: a number is now read as float, .* 0.4.0 read it as Decimal"):
        assert repr(at_gateway(Decimal | float, "0.5")) == "0.5"


@pytest.mark.filterwarnings("error")
def test_that_warning_refuses_no_request_where_warnings_are_errors():
    assert repr(at_gateway(Decimal | int, "5")) == "5"


@pytest.mark.parametrize(
    ("annotation", "text", "value"),
    [
        (Wait, "5.0", 5),
        (Sequence[Size], "[5.0]", [5]),
        (Wait | None, "5.0", 5),
        (Wait | str, "5.0", 5),
        (Wait | Decimal, "5.0", Decimal("5.0")),
        (float | Decimal, "0.5", 0.5),
    ],
)
def test_a_gateway_takes_a_whole_float_for_a_named_quantity_if_nothing_else_fits(annotation, text, value, recwarn):
    assert repr(at_gateway(annotation, text)) == repr(value)
    assert not recwarn


@pytest.mark.parametrize(("annotation", "text"), [(Wait, "5.5"), (Wait | str, "5.5"), (Duration, "5.0")])
def test_a_gateway_refuses_the_floats_that_each_release_has_refused(annotation, text):
    with pytest.raises(WrongField):
        at_gateway(annotation, text)
