"""The classes that the manual's table of types names, that table, and what it means for a value to come back."""

from __future__ import annotations

import collections
import dataclasses
import datetime
import enum
import re
import sys
import types
from typing import Any, Generic, NamedTuple, TypeVar

import msgspec
import numpy
import pydantic
from typing_extensions import TypedDict

from tests.docs.pages import page_of
from zactor import Ref, Secret, Table

T = TypeVar("T")

IMPORTS = """
import dataclasses, enum, functools, msgspec, numpy, pydantic
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from http import HTTPMethod, HTTPStatus
from pathlib import Path, PurePath, PureWindowsPath
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo
from pydantic import BaseModel, Field, PrivateAttr, SecretBytes, SecretStr
from zactor import Actor, Message, Ref, Secret, Table, Topic, field, on
from tests.values.samples import Box, Celsius, Colour, Connection, Email, Money, Options, Page, Point, Tip
"""


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass(frozen=True)
class Money:
    units: int


@dataclasses.dataclass(frozen=True)
class Tip(Money):
    note: str


class Box(msgspec.Struct):
    items: list[int]


class Point(NamedTuple):
    x: int
    y: int


class Options(TypedDict):
    since: datetime.date


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]
    next: pydantic.AnyUrl | None = None


class Email(str):
    pass


class Celsius(float):
    pass


class Connection:
    def __init__(self) -> None:
        self.is_open = True


class Row(NamedTuple):
    type: str
    example: str
    travels: str
    is_kept: bool


def table() -> list[Row]:
    """The rows of the manual: its tables of the values that travel, and of the further ones that are kept."""
    kept = _rows("stored-values", "kept")
    return [
        *(Row(*each, "yes", True) for each in _rows("values", "types")),
        *(Row(*each, "equal", True) for each in _rows("values", "equal")),
        *(Row(*each, "no", True) for each in kept),
        *(Row(*each, "no", False) for each in _rows("values", "refused") if each not in kept),
    ]


def _rows(page: str, mark: str) -> list[tuple[str, str]]:
    """The type and the example of each row of a marked table."""
    text = page_of(page).read_text().partition(f"<!-- {mark} -->")[2].partition("<!-- end -->")[0]
    rows = [re.split(r" \| ", line[2:-2]) for line in text.strip().splitlines()[2:]]
    assert rows
    return [(kind.split("`")[1].replace("\\|", "|"), example.strip("`")) for kind, example in rows]


def module(source: str, name: str = "generated") -> Any:
    """A module with that source, in the place of the one that had this name."""
    made = sys.modules[name] = types.ModuleType(name)
    exec(compile(IMPORTS + source, f"{name}.py", "exec", dont_inherit=True), vars(made))
    return made


def parts_of(value: Any) -> list[tuple[Any, Any]]:
    """The parts of a value by their names, found without zactor."""
    found: list[tuple[Any, Any]] = []
    if isinstance(value, enum.Enum | Ref | Secret) or type(value).__module__.startswith(("pathlib", "uuid")):
        return found
    bases = (collections.OrderedDict, dict, collections.deque, list, tuple, set, frozenset)
    base: Any = next((each for each in bases if isinstance(value, each)), Table)  # a subclass may show other items
    if isinstance(value, dict | Table):
        found += enumerate(part for pair in base.items(value) for part in pair)
    elif isinstance(value, set | frozenset):
        found += enumerate(sorted(base.__iter__(value), key=lambda each: repr(picture(each))))
    elif isinstance(value, list | tuple | collections.deque):
        found += enumerate(base.__iter__(value))
    elif isinstance(value, pydantic.BaseModel):
        found += sorted({**(value.__pydantic_private__ or {}), **(value.__pydantic_extra__ or {})}.items())
    slots = [each.name for each in dataclasses.fields(value)] if dataclasses.is_dataclass(value) else ()
    named = {name: getattr(value, name) for name in getattr(value, "__struct_fields__", slots)}
    return found + sorted((named | getattr(value, "__dict__", {})).items(), key=lambda each: each[0])


def picture(value: Any, *, has_secrets: bool = True) -> Any:
    """All that can be seen of a value, with the types of all its parts."""
    if isinstance(value, Secret | pydantic.SecretStr | pydantic.SecretBytes):
        content = value.reveal() if isinstance(value, Secret) else value.get_secret_value()
        return type(value), content if has_secrets else None
    if isinstance(value, datetime.datetime | datetime.time):
        return type(value), value.isoformat(), value.fold, getattr(value.tzinfo, "key", None)
    parts = [(name, picture(part, has_secrets=has_secrets)) for name, part in parts_of(value)]
    more = getattr(value, "maxlen", None), getattr(value, "default_factory", None)
    more += (sorted(value.model_fields_set),) if isinstance(value, pydantic.BaseModel) else ()
    return type(value), more, parts or repr(value), str(value) if isinstance(value, str) else None


def changeable(value: Any) -> dict[int, Any]:
    """The parts of a value that can be changed, by identity."""
    found = {key: each for _, part in parts_of(value) for key, each in changeable(part).items()}
    if isinstance(value, numpy.ndarray):  # one that has arrived cannot change
        return {id(value): value} if value.flags.writeable else {}
    return found | {id(value): value} if type(value).__hash__ is None and not isinstance(value, Ref) else found
