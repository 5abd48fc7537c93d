"""The parts of a value that have changed are found, whatever the value is, and looking leaves the value as it is."""

from __future__ import annotations

import copy
import cProfile
import enum
import gc
import itertools
import random
import threading
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pydantic
import pytest

from zactor import Later, Ref, Secret, Table, UserError
from zactor.debug.changes import changes, differing
from zactor.debug.changes.attributes import StopCondition, nearest_paths, parse_path, value_at
from zactor.debug.changes.changes import ChangeFinder
from zactor.debug.changes.snapshot_texts import path_text, value_text
from zactor.debug.changes.snapshots import MISSING, Restorer
from zactor.kernel.cell import Mail
from zactor.recording.objects import Placeholder
from zactor.recording.values import ElidedBytes
from zactor.table import is_touched, table_of
from zactor.values.secrets.secret import MARK, marked
from zactor.values.storing.stored import dumps


@dataclass
class Entry:
    term: int
    tags: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Ballot:
    number: int
    node: str


@dataclass(frozen=True)
class Lease:
    holder: str
    until: int = field(compare=False)


class Point(NamedTuple):
    x: int
    y: Any


class Order(msgspec.Struct):
    items: list[str]


class Customer(pydantic.BaseModel):
    name: str
    password: pydantic.SecretStr | None = None


class Slotted:
    __slots__ = ("count", "unset")

    def __init__(self, count):
        self.count = count


@dataclass
class Counted:
    count: int


class Room:
    def __init__(self, name):
        self.name = name
        self.guests = []

    def is_full(self):
        return len(self.guests) > 1


class Role(enum.Enum):
    FOLLOWER = 1
    LEADER = 2


@pytest.fixture(params=["C", "Python"])
def _either_language(request, monkeypatch):
    if request.param == "C":
        assert changes.differing_items is not differing.items_in_python, "python -m zactor.recording.compile"
    else:
        monkeypatch.setattr(changes, "differing_items", differing.items_in_python)
        monkeypatch.setattr(changes, "differing_keys", differing.keys_in_python)


def texts(finder, **live):
    found = finder.look(live)
    return [f"{path_text(each.path)}: {value_text(each.old, 200)} -> {value_text(each.new, 200)}" for each in found]


def changes_by(value, statement):
    """Return the changes that a statement makes to `x`, and check that a second look finds none."""
    finder = ChangeFinder()
    finder.look({"x": value})
    names = globals() | {"x": value}
    exec(statement, names)
    found = texts(finder, x=names["x"])
    assert texts(finder, x=names["x"]) == []
    return found


def stored(**rows):
    return table_of((number, dumps(key), dumps(value)) for number, (key, value) in enumerate(rows.items(), 1))


@pytest.mark.parametrize(
    ("value", "statement", "expected"),
    [
        (1, "x = 2", ["x: 1 -> 2"]),
        (None, "x = [1]", ["x: None -> [1]"]),
        (float("nan"), "x = float('nan')", []),
        (Role.FOLLOWER, "x = Role.LEADER", ["x: <Role.FOLLOWER: 1> -> <Role.LEADER: 2>"]),
        (Ref("a"), "x = Ref('a')", []),
        ((1, 2), "x = (1, 3)", ["x: (1, 2) -> (1, 3)"]),
        (tuple(range(20)), "x = (*x[:19], 0)", ["x[19]: 19 -> 0"]),
        ((1, [2]), "x[1].append(3)", ["x[1][1]: nothing -> 3"]),
        ([Entry(2) for _ in range(500)], "x[17].term = 3", ["x[17].term: 2 -> 3"]),
        ([Ballot(1, "a")] * 500, "x[17] = Ballot(2, 'a')", ["x[17].number: 1 -> 2"]),
        ([1], "x += [2, 3]", ["x[1:3]: nothing -> [2, 3]"]),
        ([1, 2, 3], "del x[1:]", ["x[1:3]: [2, 3] -> nothing"]),
        ([1, 2, 3], "x[1:] = [5]", ["x[1]: 2 -> 5", "x[2]: 3 -> nothing"]),
        (list(range(500)), "x.pop(0)", ["x[0]: 0 -> nothing"]),
        (list(range(500)), "x.insert(7, -1)", ["x[7]: nothing -> -1"]),
        (deque(range(50), 50), "x.append(50)", ["x[0]: 0 -> nothing", "x[49]: nothing -> 50"]),
        ({"a": 1, "b": 2}, "del x['a']; x['c'] = 1", ["x['a']: 1 -> nothing", "x['c']: nothing -> 1"]),
        ({"a": 1}, "x['b'] = x.pop('a')", ["x['a']: 1 -> nothing", "x['b']: nothing -> 1"]),
        ({Ballot(1, "a"): 1}, "x[Ballot(1, 'a')] = 2", ["x[Ballot(number=1, node='a')]: 1 -> 2"]),
        (defaultdict(list), "x['a'].append(1)", ["x['a']: nothing -> [1]"]),
        (Counter(a=1), "x['a'] += 1", ["x['a']: 1 -> 2"]),
        (OrderedDict(a=1, b=2), "x.move_to_end('a')", ["x.keys()[0:2]: ['a', 'b'] -> ['b', 'a']"]),
        (dict.fromkeys("abc"), "x['b'] = x.pop('b')", ["x.keys()[1:3]: ['b', 'c'] -> ['c', 'b']"]),
        ({1: "a"}, "x = {True: 'a'}", ["x.keys()[0:1]: [1] -> [True]"]),
        ({1000: [1.5, 1000]}, "x = eval(repr(x))", []),
        (1, "x = True", ["x: 1 -> True"]),
        ([0.0, (1, 2)], "x[:] = -0.0, (1.0, 2)", ["x[0]: 0.0 -> -0.0", "x[1]: (1, 2) -> (1.0, 2)"]),
        (np.float32("nan"), "x = x + x", []),
        (Lease("a", 1), "x = Lease('a', 2)", ["x.until: 1 -> 2"]),
        ((1, 2), "x = Point(1, 2)", ["x: (1, 2) -> Point(x=1, y=2)"]),
        (ValueError("a"), "x = ValueError('b')", ["x.args: ('a',) -> ('b',)"]),
        (deque([1], 2), "x = deque(x, 3)", ["x.maxlen: 2 -> 3"]),
        ({"a": [0] * 500, "b": {}}, "x['b'][1] = 2", ["x['b'][1]: nothing -> 2"]),
        ({"a"}, "x.add('b')", ["x: {'a'} -> {'a', 'b'}"]),
        (set(range(500)), "x ^= {3, 700}", ["x: {..., 3} -> {..., 700}"]),
        ("a" * 500, "x += 'b'", ["x[500:]: '' -> 'b'"]),
        (bytearray(b"ab"), "x[0] = 98", ["x: b'ab' -> b'bb'"]),
        (Point(1, []), "x.y.append(2)", ["x.y[0]: nothing -> 2"]),
        (Order(["a"]), "x.items[0] = 'b'", ["x.items[0]: 'a' -> 'b'"]),
        (Customer(name="a"), "x.name = 'b'", ["x.name: 'a' -> 'b'"]),
        (Slotted(1), "x.count = 2; x.unset = 0", ["x.count: 1 -> 2", "x.unset: nothing -> 0"]),
        (SimpleNamespace(a=1), "del x.a", ["x.a: 1 -> nothing"]),
        (Room("a"), "x = Room('a')", []),
        ([SimpleNamespace(count=1)], "x[0] = Counted(1)", ["x[0]: SimpleNamespace(count=1) -> Counted(count=1)"]),
        (
            [Later(None, Mail(None, 1, 0, 0, 0, None))],
            "x[0].mail.id = 2",
            ["x[0]: <Later of 0.0.1> -> <Later of 0.0.2>"],
        ),
        (Room("a"), "x = Entry(1)", ["x: Room(name='a', guests=[]) -> Entry(term=1, tags=[])"]),
        (
            stored(ada=[1], bob=[2]),
            "x['ada'].append(5); del x['bob']",
            ["x['ada'][1]: nothing -> 5", "x['bob']: [2] -> nothing"],
        ),
        (len, "x = Room.is_full", ["x: <builtin_function_or_method> -> <Room.is_full>"]),
        (
            ElidedBytes.of(9, 1),
            "x = ElidedBytes.of(9, 2)",
            ["x: <9 bytes with the checksum 00000001> -> <9 bytes with the checksum 00000002>"],
        ),
        (np.zeros((30, 30)), "x[3, 4] = 1.5", ["x[3, 4]: 0.0 -> 1.5"]),
        ([np.array([np.nan, 1.0])], "x[0] = x[0].copy()", []),
        ({"w": np.zeros(1)}, "x['w'] += 2", ["x['w'][0]: 0.0 -> 2.0"]),
        (np.zeros(2), "x = np.zeros(2, int)", ["x: array([0., 0.]) -> array([0, 0])"]),
        (np.zeros(2), "x = x.reshape(1, 2)", ["x: array([0., 0.]) -> array([[0., 0.]])"]),
        (0, "x = np.zeros(2)", ["x: 0 -> array([0., 0.])"]),
        (np.int64(1), "x = x + 1", [f"x: {np.int64(1)!r} -> {np.int64(2)!r}"]),
        (np.array(1), "x += 1", ["x: 1 -> 2"]),
    ],
)
def test_the_part_that_has_changed_is_named(value, statement, expected):
    assert changes_by(value, statement) == expected


def test_of_an_array_that_changes_everywhere_the_first_items_are_named_and_the_rest_counted():
    finder = ChangeFinder()
    weights = np.zeros(1000)
    finder.look({"w": weights})
    weights += 1

    found = finder.look({"w": weights})

    assert (len(found), found[-1].more) == (8, 992)


def test_objects_that_hold_each_other_are_followed_once():
    hall = Room("hall")
    attic = Room("attic")
    hall.guests.append(attic)
    attic.guests.append(hall)
    finder = ChangeFinder()
    finder.look({"rooms": [hall], "attic": attic})

    attic.name = "loft"
    assert texts(finder, rooms=[hall], attic=attic) == ["attic.name: 'attic' -> 'loft'"]
    assert Restorer(finder.snapshot).restored(finder.snapshot["rooms"])[0].guests[0].guests[0].name == "hall"
    assert texts(finder, rooms=[hall], attic=None)[0].startswith("attic: Room(")
    attic.name = "roof"
    assert texts(finder, rooms=[hall], attic=None) == ["rooms[0].guests[0].name: 'loft' -> 'roof'"]


def test_an_object_that_holds_itself_can_lose_the_place_at_which_it_was_followed():
    room = Room("a")
    room.guests += [room, room]
    finder = ChangeFinder()
    finder.look({"first": room, "rooms": [room]})

    assert texts(finder, first=None, rooms=[room])[1:] == []
    assert not finder.unfollowed
    room.name = "b"
    assert texts(finder, first=None, rooms=[room]) == ["rooms[0].name: 'a' -> 'b'"]


def test_an_object_that_a_list_holds_twice_stays_followed_when_the_list_moves():
    room = Room("a")
    finder = ChangeFinder()
    for rooms in ([0, room, room], [room, room], [5, room]):
        finder.look({"rooms": rooms})

    room.name = "b"

    assert texts(finder, rooms=rooms) == ["rooms[1].name: 'a' -> 'b'"]


def random_value(rng, depth):
    makers = [lambda: rng.randrange(4), lambda: rng.choice("ab"), lambda: Ballot(rng.randrange(2), "a")]
    makers.append(lambda: rng.choice([True, float("1"), (1, float("nan"))]))
    if depth:
        makers += 2 * [
            lambda: [random_value(rng, depth - 1) for _ in range(rng.randrange(6))],
            lambda: {rng.randrange(6): random_value(rng, depth - 1) for _ in range(rng.randrange(6))},
            lambda: Entry(random_value(rng, depth - 1)),
        ]
    return rng.choice(makers)()


def change_a_part(rng, value):
    if isinstance(value, Entry):
        value.term = change_a_part(rng, value.term)
    elif isinstance(value, list) and value and rng.random() < 0.5:
        index = rng.randrange(len(value))
        value[index] = change_a_part(rng, value[index])
    elif isinstance(value, list):
        start = rng.randint(0, len(value))
        value[start : start + rng.randrange(3)] = [random_value(rng, 1) for _ in range(rng.randrange(3))]
    elif isinstance(value, dict) and rng.random() < 0.3:
        value.pop(rng.randrange(6), None)
    elif isinstance(value, dict):
        key = rng.randrange(6)
        value[key] = change_a_part(rng, value.get(key))
    else:
        return random_value(rng, 2)
    return value


@pytest.mark.usefixtures("_either_language")
@pytest.mark.parametrize(("seed", "items_max"), [(0, 0), (1, 2), (2, 256)])
def test_a_change_is_found_exactly_if_the_value_has_another_repr(monkeypatch, seed, items_max):
    monkeypatch.setattr(changes, "ITEMS_MAX", items_max)
    rng = random.Random(seed)
    value = [random_value(rng, 3) for _ in range(4)]
    finder = ChangeFinder()
    finder.look({"x": value})
    for _ in range(150):
        earlier = repr(value)
        snapshot = finder.snapshot
        for _ in range(rng.randint(1, 2)):
            value = change_a_part(rng, value)

        assert bool(finder.look({"x": value})) == (repr(value) != earlier)
        assert repr(Restorer(snapshot).restored(snapshot["x"])) == earlier
        assert repr(Restorer(finder.snapshot).restored(finder.snapshot["x"])) == repr(value)


def test_a_long_list_grows_without_copies_and_its_earlier_snapshots_stay():
    finder = ChangeFinder()
    log = list(range(1000))
    snapshots = []
    for _ in range(3):
        log.append(-1)
        finder.look({"x": log})
        snapshots.append(finder.snapshot)

    assert snapshots[1]["x"].items is snapshots[2]["x"].items
    assert [len(Restorer(each).restored(each["x"])) for each in snapshots] == [1001, 1002, 1003]
    assert value_at(snapshots[1], parse_path("x[1002]")) is MISSING
    assert texts(finder, x=None)[0].startswith("x: [0, 1, 2, ")


@pytest.mark.parametrize("make", [int, lambda number: (number, "a"), lambda number: {"a": [number]}])
def test_python_works_only_on_the_changes(make):
    def calls_with(count):
        finder = ChangeFinder()
        live = {"x": {number: make(number) for number in range(count)}, "log": [make(each) for each in range(count)]}
        finder.look(live)
        live["log"].append(make(0))
        live["x"][count] = make(0)
        profile = cProfile.Profile()
        profile.runcall(finder.look, live)
        return sum(each.callcount for each in profile.getstats())

    assert calls_with(10_000) < 3 * calls_with(1000) < 500


# --- values that are not followed
class Owner:
    def __del__(self):
        pass


@pytest.mark.parametrize(
    ("value", "because"),
    [
        (threading.Lock(), "its type lock cannot be copied"),
        (itertools.count(), "its type count cannot be copied"),
        (random.Random(1), "its type Random cannot be copied"),
        (Owner(), "its type Owner cannot be copied"),
        (Placeholder("a connection"), "its type Placeholder cannot be copied"),
        (np.array([[], 1], object), "its type ndarray cannot be copied"),
        (np.zeros((8 << 20) + 1, np.uint8), "it is larger than 8 MiB"),
        (range(100_001), "the attribute holds more values in total than the limit of 100,000"),
        (lambda: 0, "a replay does not look inside <<lambda>>"),
        ({Room("a")}, "it is a dict with mutable keys, or a set with mutable members"),
    ],
)
def test_a_value_that_cannot_be_followed_is_named_and_its_neighbours_are_followed(value, because):
    finder = ChangeFinder()
    holder = SimpleNamespace(odd={"a": list(value) if isinstance(value, range) else value}, count=0)
    finder.look({"x": holder})
    holder.count = 1

    assert texts(finder, x=holder) == ["x.count: 0 -> 1"]
    assert finder.unfollowed == {"x.odd[...]": because}


def test_a_value_without_a_bottom_is_named():
    endless = []
    endless.append(endless)
    finder = ChangeFinder()
    finder.look({"x": endless})

    assert "it is nested too deeply" in finder.unfollowed.values()


@pytest.mark.parametrize("kind", [list, dict, set, deque, Table])
def test_a_value_that_grows_beyond_the_limit_is_named(monkeypatch, kind):
    monkeypatch.setattr(changes, "VALUES_MAX", 5)
    finder = ChangeFinder()
    for count in range(1, 7):
        assert not finder.unfollowed
        finder.look({"x": kind(dict.fromkeys(range(count)))})

    assert list(finder.unfollowed) == ["x"]


# --- looking changes nothing
def test_a_snapshot_keeps_no_object_alive():
    room = Room("a")
    held = [room, Owner(), room.is_full, ValueError(room), {room}]
    references = [weakref.ref(room), weakref.ref(held[1])]
    finder = ChangeFinder()
    finder.look({"x": held})

    del held, room
    gc.collect(0)

    assert [each() for each in references] == [None, None]


def test_no_secret_is_shown_or_counts_as_used():
    used = Secret.blanks_used
    blank = Secret(f"{MARK}{'*' * 64}.")
    finder = ChangeFinder()
    finder.look({"x": [blank]})
    added = [Secret("hunter2"), Customer(name="a", password="hunter2"), marked(Secret("hunter2"))]

    (text,) = texts(finder, x=[copy.copy(blank), *added])

    assert text == "x[1:4]: nothing -> [***, Customer(name='a', password=***), '***']"
    assert finder.unfollowed["x[...]"] == "secrets are never recorded"
    assert Secret.blanks_used == used


def test_a_path_adds_no_key_and_opens_no_row():
    attributes = {"lists": defaultdict(list), "table": stored(ada=[1]), "log": deque([Entry(2)])}

    assert value_at(attributes, parse_path("lists['a']")) is MISSING
    assert value_at(attributes, parse_path("self.table[ada][0]")) == 1
    assert value_at(attributes, parse_path("log[-1].term")) == 2
    assert not attributes["lists"]
    assert not is_touched(attributes["table"])


@pytest.mark.parametrize(
    ("value", "expression"),
    [
        ([1], "self.x.pop() == 1"),
        (defaultdict(int), "self.x['a'] == 0"),
        (Room("a"), "self.x.guests.extend('ab') or self.x.is_full()"),
        (np.zeros(2), "self.x.fill(1) or self.x.sum() == 2"),
        (stored(ada=[1]), "self.x.pop('ada') == [1]"),
        (Point(1, Order(["a"])), "self.x.y.items.pop() == 'a'"),
        (Customer(name="a"), "self.x.model_dump()['name'] == 'a' and self.x == old.x"),
        (deque([1], 1), "self.x.append(2) or list(self.x) == [2]"),
        (OSError(2, "gone"), "isinstance(self.x, FileNotFoundError) and self.x.args[0] == 2"),
        (OrderedDict(a=1), "self.x.popitem(last=False) == ('a', 1)"),
    ],
)
def test_an_expression_works_on_copies(value, expression):
    finder = ChangeFinder()
    finder.look({"x": value})
    condition = StopCondition(expression)
    condition.holds_after({"x": value})

    assert condition.holds_after({"x": value}), condition.objection({})
    assert finder.look({"x": value}) == []


# --- bad input
@pytest.mark.parametrize(
    ("path", "hint"),
    [
        ("acounts", " Did you mean accounts?"),
        ("accounts['adda']", " Did you mean accounts['ada']?"),
        ("accounts['ada'].tern", " Did you mean accounts['ada'].term or accounts['ada'].tags?"),
        ("zzz", " There are: accounts"),
    ],
)
def test_a_misspelt_path_gets_the_nearest_ones(path, hint):
    assert nearest_paths({"accounts": {"ada": Entry(1)}}, parse_path(path)) == hint


def test_a_text_that_does_not_parse_gets_the_place():
    with pytest.raises(UserError, match=r"--stop-when: invalid syntax at column 10:\n  self.a < < 1\n {11}\^"):
        StopCondition("self.a < < 1")
    with pytest.raises(UserError, match="takes a name or a path"):
        parse_path("len(log)")
