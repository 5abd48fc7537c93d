"""Rates as people write them: `10/s`, `600/min`, `5/10s`. Pure."""

from __future__ import annotations

import math
import re
from fractions import Fraction
from typing import Annotated, TypeAlias

from zactor.errors import UserError
from zactor.units import DURATION_NS, Unit

RATE_FORMS = "a rate above 0 such as 10/s, 600/m, 1000/h, 50/d or 5/10s"

INTERVAL_NS_MAX = 366 * DURATION_NS["d"]

_WORDS = {"sec": "s", "second": "s", "min": "m", "minute": "m", "hour": "h", "day": "d"}
_NUMBER = r"[0-9]{1,12}(?:\.[0-9]{1,9})?"
_RATE = re.compile(rf"(?P<count>{_NUMBER}) *(?:r?/|per ) *(?P<times>{_NUMBER})? *(?P<unit>[a-z]+)")
_GROUPED = re.compile(r"\s*(?P<count>[1-9][0-9]{0,2}\.[0-9]{3})(?![0-9])")


def interval_ns(rate: object) -> int:
    """Return the time between two starts, rounded up; 0 for None. Raises `UserError`."""
    if rate is None:
        return 0
    wrong = UserError(f"expected {RATE_FORMS}, found {rate!r:.60}")
    matched = _RATE.fullmatch(rate.strip()) if isinstance(rate, str) else None
    if matched is None:
        raise wrong
    unit = _WORDS.get(matched["unit"].removesuffix("s"), matched["unit"])
    span_ns = Fraction(matched["times"] or 1) * DURATION_NS.get(unit, 0)
    count = Fraction(matched["count"])
    if not count or not span_ns:
        raise wrong
    if span_ns / count > INTERVAL_NS_MAX:
        raise UserError(f"{rate!r} is less than once a year; expected {RATE_FORMS}")
    return math.ceil(span_ns / count)


def doubt_about(rate: str) -> str:
    """Return a warning for a rate such as `1.125/h`, where many languages read a thousands separator; or ""."""
    grouped = _GROUPED.match(rate)
    if grouped is None:
        return ""
    count = grouped["count"]
    fraction = count.rstrip("0").removesuffix(".") if count.endswith("0") else f"{count}0"
    whole = count.replace(".", "")
    return f"the point in {rate!r} is a decimal point: write {whole} if you mean thousands, or else {fraction}"


def _checked(written: object) -> str:
    interval_ns(written)
    return str(written)


Rate: TypeAlias = Annotated[str, Unit(RATE_FORMS, _checked, str)]
"""A setting with a rate, as it was written."""
