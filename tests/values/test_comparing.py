"""`same` overlooks no difference between two values, and `fits` no part of a value that has another type."""

from __future__ import annotations

import copy
import datetime as dt
import decimal
from collections import deque
from typing import Any, Literal, TypedDict

import msgspec
import numpy as np
import pytest

from zactor.values.secrets.secret import (
    STEP_BYTES,
    Secret,
    blanked,
    has_secret,
    hidden,
    hidden_in_bytes,
    marked,
    texts_of_secrets,
)
from zactor.values.types.comparing import fits, same


class Point(msgspec.Struct):
    x: float


class Row(TypedDict):
    count: int


def test_a_value_is_the_same_only_as_its_own_copy() -> None:
    noon = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)
    values = [
        *(1, 2, 1.0, True, 0.0, -0.0, float("nan"), "1", b"1", b"2", decimal.Decimal("1.0"), decimal.Decimal("1.00")),
        *(noon, noon.replace(fold=1), noon.astimezone(dt.timezone(dt.timedelta(hours=1))), noon.replace(hour=1)),
        *([1], [1.0], [1, 1], (1,), deque([1]), {1}, {1.0}, {1, 2}, frozenset({1}), Point(1), Point(1.0)),
        *({"a": 1, "b": 1}, {"b": 1, "a": 1}, {"a": 1, "b": 1.0}, {"a": 1}),
        *(np.zeros(2), np.ones(2), np.zeros((1, 2)), np.zeros(2, np.int64)),
    ]

    for one in values:
        assert [other is one for other in values] == [same(copy.deepcopy(one), other) for other in values], one


@pytest.mark.parametrize(
    ("annotation", "right", "wrong"),
    [
        (float, 1, "1"),
        (int | None, None, 1.5),
        (Literal[1, "a"], "a", True),
        (list[int], (1, 2), [1, "2"]),
        (tuple[int, str], (1, "a"), (1, "a", "b")),
        (dict[str, int], {"a": 1}, {1: 1}),
        (dict[str, int], {}, {"a": 1, "b": "1"}),
        (Point, Point(1), Point("1")),
        (Row, {"count": 1}, {"count": "1"}),
        (Row, {"count": 1}, ["count"]),
    ],
    ids=str,
)
def test_a_value_fits_a_type_only_in_all_its_parts(annotation: Any, right: Any, wrong: Any) -> None:
    assert (fits(annotation, right), fits(annotation, wrong)) == (True, False)


@pytest.mark.parametrize("size", [0, 3, 4, STEP_BYTES - 1, STEP_BYTES])
def test_a_blanked_secret_tells_only_its_size_in_steps(size: int) -> None:
    secret = Secret("x" * size)
    sent = marked(secret).encode()

    assert (secret.reveal(), bool(secret), secret == Secret("x" * (size + 1))) == ("x" * size, size > 0, False)
    assert (blanked(sent) == blanked(marked(Secret("other")).encode())) == (size < STEP_BYTES)
    assert (has_secret(sent), has_secret(blanked(sent * 2)), len(blanked(sent))) == (True, False, len(sent))
    assert texts_of_secrets(sent) == (["x" * size] if size >= 4 else [])


def test_each_secret_is_hidden_from_people_also_as_a_key_or_when_it_is_cut_off() -> None:
    text = marked(Secret("sesame"))

    assert hidden({text: [{"a": f"{text} and {text}"}, 1]}) == {"***": [{"a": "*** and ***"}, 1]}
    assert hidden_in_bytes(f"a {text} b {text[:-9]}".encode()) == b"a *** b ***"
    assert Secret(text).reveal() == "sesame"
