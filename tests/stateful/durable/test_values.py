"""What a state can hold, tables, and the readers of what is stored."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import decimal
import enum
import random
from collections import Counter, OrderedDict, defaultdict, deque
from typing import Any, NamedTuple

import pytest
from crc32c import crc32c

from tests.stateful.durable.harness import Do, Ground
from zactor import Corrupt, Ref, Refused, Table
from zactor.stateful.durable.export import FIRST_LINE, attributes_of, read_copy, write_copy
from zactor.stateful.durable.journals import parts_of, read_parts
from zactor.table import changed_rows, rows_of, settle, table_of, undo
from zactor.values.storing.stored import Unkeepable, dumps, loads

pytestmark = pytest.mark.costly


@dataclasses.dataclass
class Old:
    name: str
    gone: int


@dataclasses.dataclass
class New:
    name: str
    tags: list[str] = dataclasses.field(default_factory=list)


class Colour(enum.IntEnum):
    RED = 1


class Point(NamedTuple):
    x: int


VALUES: list[Any] = [
    *(None, True, 1.5, -(10**40), "ä", b"\0", bytearray(b"x"), [], {}, (1, [2, (3,)]), {1, 2}, frozenset([(1,)])),
    *({(1, 2): {None: [1]}}, {10**30: 1}, Counter("aab"), OrderedDict(a=1), defaultdict(list, a=[1]), deque([1], 3)),
    *(datetime.datetime(2026, 1, 2, tzinfo=datetime.UTC), datetime.timedelta(1), decimal.Decimal("1.10")),
    *(Ref("a"), Old("x", 1), Colour.RED, Point(1), Do(code="x"), {Point(1): Colour.RED}),
]


def test_values_come_back_with_their_types() -> None:
    assert repr(loads(dumps(VALUES))) == repr(VALUES)
    assert dumps({0, 8}) == dumps({8, 0})


def test_what_would_not_come_back_is_refused() -> None:
    ring: list[Any] = []
    ring.append(ring)
    for value in (ring, print, object(), defaultdict(lambda: 1), "\udc80", Table[int, int](), random.Random()):
        with pytest.raises(Unkeepable):
            dumps([value])


def test_fields_are_found_by_name_and_only_classes_of_values_are_made() -> None:
    assert loads(dumps(Old("x", 1)).replace(b"Old", b"New")) == New("x")
    with pytest.raises(ValueError, match="Old was kept without gone"):
        loads(dumps(New("x")).replace(b"New", b"Old"))
    with pytest.raises(ValueError, match="no class Odd"):
        loads(dumps(New("x")).replace(b"New", b"Odd"))
    with pytest.raises(ValueError, match="cannot be kept here"):
        loads(dumps(New("x")).replace(b"New", b"Ref"))


def test_a_table_is_a_dict_whatever_is_settled_and_undone() -> None:
    rng, table = random.Random(1), Table[int, list[int]]()
    model: dict[int, list[int]] = {}
    kept = dumps(model)
    for step in range(4000):
        key, what = rng.randrange(8), rng.randrange(7)
        for each in (table, model):
            if what == 0:
                each[key] = [step]
            elif what in (1, 2):
                each.setdefault(key, []).append(step)
            elif what == 3:
                each.pop(key, None)
            elif what == 4 and each:
                each.popitem()
        if what == 5:
            settle(table, changed_rows(table))
            kept, table = dumps(model), table_of(rows_of(table)) if key else table
        elif what == 6:
            undo(table)
            model = loads(kept)
        assert list(table) == list(model)
        assert table.get(key) == model.get(key)


def changed(content: bytes, rng: random.Random) -> bytes:
    at = rng.randrange(len(content))
    return content[:at] + rng.randbytes(rng.choice((0, 1, 1, 1, 4))) + content[at + 1 :]


def test_readers_refuse_changed_bytes_by_their_own_errors() -> None:
    rng, ground = random.Random(1), Ground()
    ground.ask("self.table[1] = {2}; self.after(99, see(1))")
    shell = ground.cell("a").durable
    copy, values = write_copy(shell.entries), dumps(VALUES)
    part = next(parts_of([("a", shell.entries.values), ("b", None)], 1 << 20))
    for _ in range(2000):
        with contextlib.suppress(ValueError):
            loads(changed(values, rng))
        with contextlib.suppress(Corrupt):
            read_parts({}, [changed(part, rng)], "journal")
        body = changed(copy[len(FIRST_LINE) + 4 :], rng)
        with contextlib.suppress(Refused):
            shell.restore(read_copy(FIRST_LINE + crc32c(body).to_bytes(4, "little") + body))
            attributes_of(shell.entries)
    with pytest.raises(Corrupt, match="cut off"):
        read_copy(copy[:-1])
