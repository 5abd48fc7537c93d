"""Tables of the pages: what they say of types, errors, defaults, counters and dead letters is so."""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import pathlib
import re
import typing
import uuid

import pytest
from ruamel.yaml import YAML

import zactor
from tests.docs.pages import DOCS, page_of
from zactor.errors import Failure, Refused
from zactor.kernel.asking.jobs import FAILED
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.launchers.prometheus import exposition
from zactor.supervision import SECOND_NS, Supervision
from zactor.values.input.words import typed

KERNEL = DOCS.parent / "kernel"


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass(frozen=True)
class Money:
    units: int


NAMES = {
    name: getattr(module, name)
    for module, names in {
        datetime: ("date", "datetime", "timedelta"),
        decimal: ("Decimal",),
        pathlib: ("Path",),
        typing: ("Literal",),
        uuid: ("UUID",),
        zactor: ("ByteSize", "Duration"),
    }.items()
    for name in names
} | {"Colour": Colour, "Money": Money}


def rows(page: str, part: str) -> list[list[str]]:
    """The cells of the table in a part of a page, without its head."""
    found = re.search(rf"<!-- {part} -->\n(.*?)<!-- end -->", page_of(page).read_text(), re.DOTALL)
    assert found is not None
    lines = found[1].splitlines()[2:]
    return [[cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines]


def first_code(cell: str) -> str:
    """What stands first in backticks."""
    return cell.split("`")[1]


@pytest.mark.parametrize("row", rows("actor-rules", "types"), ids=lambda row: first_code(row[0]))
def test_a_setting_of_a_type_has_the_value_that_the_table_shows(row: list[str]) -> None:
    annotation, written, value = map(first_code, row)

    found = typed(YAML(typ="safe").load(written), eval(annotation, NAMES))

    expected = eval(value, NAMES)
    assert (found, type(found)) == (expected, type(expected))


def test_every_failure_of_an_ask_is_in_the_table() -> None:
    shown = {first_code(row[0]) for page in ("asks", "differences") for row in rows(page, "failures")}
    known = {name: getattr(zactor, name) for name in zactor.__all__}
    failures = {name: each for name, each in known.items() if isinstance(each, type) and issubclass(each, Failure)}

    assert {name for name, each in failures.items() if not issubclass(each, Refused)} == shown - {"Refused"} | {
        "Failure"
    }


def test_the_fields_of_a_policy_and_their_defaults_are_in_the_table() -> None:
    table = "".join(" ".join(row[:2]) for row in rows("supervision", "supervision"))
    policy = Supervision()

    assert set(re.findall(r"`(\w+)`", table)) == {*Supervision.__struct_fields__}
    for shown in (
        f'"{policy.when}"',
        f"{policy.backoff_min_ns / SECOND_NS:g} s, {policy.backoff_max_ns / SECOND_NS:g} s",
        f"{policy.limit_count} in {policy.limit_window_ns / SECOND_NS:g} s",
    ):
        assert shown in table


def test_every_counter_is_in_the_table() -> None:
    table = [*rows("monitoring", "metrics"), *rows("running", "metrics")]
    shown = {name for row in table for name in re.findall("`(.+?)`", row[0])}

    assert shown == set(re.findall("^# TYPE (\\w+)", exposition("t", [], []), re.MULTILINE))


def test_every_reason_of_a_dead_letter_is_in_the_table() -> None:
    text = "".join(path.read_text() for path in KERNEL.rglob("*.py"))
    reasons = set(re.findall(r'dead_letter\(\s*"([a-z ]+)"', text)) | {TAKEN_BACK, FAILED}

    assert {first_code(row[0]) for row in rows("diagnosis", "reasons")} == reasons
