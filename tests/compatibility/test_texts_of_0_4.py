"""A text in a union keeps the type that 0.5.0 gives it, with a warning if 0.4.0 gave it another."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar

import pytest
from pydantic import PositiveFloat, PositiveInt

from zactor import Actor, ByteSize, Duration
from zactor.values.words import typed

SECOND = 10**9
T = TypeVar("T")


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
