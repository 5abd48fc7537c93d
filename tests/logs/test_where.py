"""Conditions find values as people write them, and masks hide secrets as libraries write them."""

from __future__ import annotations

import datetime as dt
import operator
import random
import uuid
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from zactor.errors import UserError
from zactor.logs.reading.where import WhereCondition, check_fields, paths_in
from zactor.values.secrets import masking


@pytest.mark.parametrize(
    ("text", "fitting", "other"),
    [
        ("17", [17, 17.0, "17", Decimal("17.00"), [1, 17]], [170, "017", True, None, {"a": 17}]),
        ("1", [1], [True]),
        ("0.1", [0.1, Decimal("0.10")], [0.11]),
        ("True", [True, "True"], [1, False]),
        ("null", [None], [0, ""]),
        ("", [""], [None, 0]),
        ('"a b"', ["a b"], ["a"]),
        ("a=b", ["a=b", b"a=b"], ["a"]),
        ("[1,2]", [[1, 2]], [[2, 1]]),
        ("nan", ["nan"], [0, 1.5]),
        (str(2**70), [2**70], [2**70 + 1]),
        ("2026-01-02T03:04:05Z", [dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)], [dt.date(2026, 1, 2)]),
        (str(uuid.UUID(int=5)), [uuid.UUID(int=5)], [uuid.UUID(int=6)]),
    ],
)
def test_a_value_is_found_as_people_write_it(text: str, fitting: list[Any], other: list[Any]) -> None:
    condition = WhereCondition(f"x={text}")

    assert [value for value in (*fitting, *other) if condition.holds({"x": value})] == fitting
    assert not condition.holds({"y": fitting[0]})


@pytest.mark.parametrize(
    ("written", "value"), [("delay_ns=5ms", 5_000_000), ("delay_s=5ms", 0.005), ("size_bytes=2KiB", 2048)]
)
def test_an_amount_with_a_unit_equals_its_number_and_its_text(written: str, value: float) -> None:
    condition = WhereCondition(written)
    field, _, text = written.partition("=")

    assert [condition.holds({field: each}) for each in (value, text, value * 2)] == [True, True, False]
    assert condition.written_words() == [field]


def test_a_dot_leads_into_a_field_or_is_a_part_of_its_name() -> None:
    fields = {"http.status": 200, "items": [{"sku": "a"}, {"sku": "b", "size": {"cm": 3}}]}

    assert all(WhereCondition(each).holds(fields) for each in ("http.status=200", "items.sku=b", "items.size.cm=3"))
    assert not WhereCondition("items.sku=c").holds(fields)
    with pytest.raises(
        UserError, match=r"--where items.sk=a: no event has a field 'items.sk'. Did you mean 'items.sku'"
    ):
        check_fields([WhereCondition("items.sk=a")], set(paths_in(fields)), "no event has a")


@pytest.mark.parametrize("text", ["order", "=17", ">17", "order==17"])
def test_another_form_is_refused(text: str) -> None:
    with pytest.raises(UserError, match="--where takes FIELD=VALUE"):
        WhereCondition(text)


def test_any_text_is_a_condition_or_refused() -> None:
    chance = random.Random(1)
    for _ in range(2000):
        text = "".join(chance.choices(['"', "=", ".", "1", "e", "[", "]", "-", "sNaN", "x", "\udcff", "9" * 30], k=4))
        condition = WhereCondition(f"x=0{text}")
        assert condition.holds({"x": f"0{text}"})
        assert condition.holds({"x": [1, 1.5, None, Decimal(2), {"y": b"\xff"}]}) in (True, False)


@pytest.fixture
def masks(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("_of_settings", {}), ("_revealed", {}), ("forms", masking.known.forms[:1])):
        monkeypatch.setattr(masking.known, name, value)


@pytest.mark.usefixtures("masks")
def test_a_secret_is_masked_also_quoted_and_the_event_stays_json() -> None:
    for secret in ('a"b/c d', "info", "1234", "ab"):
        masking.hide(secret)
    event = {"level": "info", "hlc": 1234, "event": "ab", "urls": ["?k=a%22b%2Fc+d", 'say a"b/c d']}

    masked = msgspec.json.decode(masking.masked_line(msgspec.json.encode(event)))

    assert masked == event | {"urls": ["?k=***", "say ***"]}


@pytest.mark.usefixtures("masks")
def test_the_secrets_of_settings_stay_masked_however_many_are_revealed() -> None:
    from pydantic import SecretStr

    masking.hide_settings({"keys": [SecretStr("of a setting")]})
    for number in range(masking.REVEALED_MAX + 1):
        masking.hide(f"<{number:04}>")

    assert masking.masked_text("of a setting <0000> <0001>") == "*** <0000> ***"


@pytest.mark.parametrize(
    ("fits", "misses"),
    [("t_s>=100ms", "t_s>100ms"), ("n_bytes < 1KiB", "n_bytes<1000"), ("ids!=3", "ids!=2"), ("a<b=x", "other!=1")],
)
def test_values_are_compared_in_the_unit_of_their_field(fits: str, misses: str) -> None:
    fields = {"t_s": 0.1, "n_bytes": 1000, "ids": [1, 2], "a<b": "x"}
    assert WhereCondition(fits).holds(fields)
    assert not WhereCondition(misses).holds(fields)


def test_drawn_comparisons_agree_with_pythons() -> None:
    rng = random.Random(1)
    signs = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge, "!=": operator.ne}
    for _ in range(300):
        found_ms, wanted_ms = rng.randint(1, 4), rng.randint(1, 4)
        sign = rng.choice(list(signs))
        written = rng.choice((f"{wanted_ms}ms", f"{wanted_ms}000us", f"{wanted_ms}000000"))
        condition = WhereCondition(rng.choice(("", " ")).join(("delay_ns", sign, written)))

        assert condition.holds({"delay_ns": found_ms * 10**6}) == signs[sign](found_ms, wanted_ms), condition
