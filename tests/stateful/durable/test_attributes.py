"""Whatever a handler does to its attributes, the records have just that after a commit, and nothing after an undo."""

from __future__ import annotations

from contextlib import nullcontext
from random import Random

import msgspec
import pytest

from tests.stateful.durable.harness import see
from zactor import Actor, Table, UserError
from zactor.stateful.durable.attributes import Attributes
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, DELETED, ROW, SHAPES, Entries, apply
from zactor.values.storing.stored import Unkeepable

GIVEN = {"size": 1, "names": ["a"]}
NAMES = ("size", "names", "start", "x", "y")


class Spot(msgspec.Struct, frozen=True):
    x: int


class Holder(Actor, durable=True):
    pass


def started(stored: dict, given: dict = GIVEN) -> tuple[Holder, Attributes]:
    """Return an object with the default `start`, as a start makes it from these entries."""
    actor, entries = object.__new__(Holder), Entries(dict(stored))
    attributes = Attributes(actor, given, entries)
    attributes.reset({"start": 0})
    attributes.note_defaults()
    if ATTRIBUTES in stored:
        attributes.load(entries)
    attributes.commit()
    return actor, attributes


def shown(actor: Holder) -> dict[str, str]:
    return {
        name: f"table {sorted(value.items())}" if isinstance(value, Table) else repr(value)
        for name, value in vars(actor).items()
    }


def change(own: dict, rng: Random) -> None:
    name, number = rng.choice(NAMES), rng.randrange(2, 5)
    value, draw = own.get(name), rng.random()
    if isinstance(value, Table) and draw < 0.8:
        if draw < 0.25:
            value.pop(number, None)
        elif draw < 0.5 and number in value:
            value[number].append(number)
        else:
            value[number] = [number]
    elif isinstance(value, list) and draw < 0.6:
        value.append(number)
    elif draw > 0.9:
        own.pop(name, None)
    else:
        own[name] = rng.choice([number, float(number), str(number), [number], Table(), Table({number: []})])


@pytest.mark.parametrize("seed", range(8))
def test_a_restart_finds_each_committed_change_and_no_undone_one(seed):
    rng, disk = Random(seed), {CLASS: ("Holder", 1)}
    actor, attributes = started(disk)
    apply(disk, attributes.entries.record())
    for _ in range(120):
        before = shown(actor)
        for _ in range(rng.randrange(3)):
            change(vars(actor), rng)
        if rng.random() < 0.25:
            attributes.undo()
            assert shown(actor) == before
        wanted = shown(actor)

        assert attributes.commit() or wanted == before
        apply(disk, attributes.entries.record())

        again = started(disk)
        assert shown(again[0]) == wanted
        rows = sum(len(value) for value in vars(actor).values() if isinstance(value, Table))
        assert sum(name[0] == ROW for name in disk) == rows
        if rng.random() < 0.15:
            actor, attributes = again
    assert GIVEN["names"] == ["a"]


@pytest.mark.parametrize(
    ("code", "is_short"),
    [
        ("self.start = 5", True),
        ("self.start = [5]", True),
        ("self.start = Table({1: 2})", False),
        ("self.start = 'x' * 65_526", True),  # 64 KiB with its name
        ("self.start = 'x' * 65_527", False),
        ("self.start = object()", False),
        ("self.new = 5", False),
        ("self.size = 2", False),
        ("del self.start", False),
    ],
)
def test_the_short_way_of_a_commit_is_only_for_a_change_of_one_entry(code, is_short):
    actor, attributes = started({CLASS: ("Holder", 1)}, {"size": 1})
    attributes.entries.record()
    exec(code, {"self": actor, "Table": Table})

    content = attributes.only_entry()

    assert (content is not None) is is_short
    if is_short:
        attributes.commit()
        assert attributes.entries.record() == {ATTRIBUTES: content}


def test_a_link_follows_the_topology_until_the_actor_changes_it_even_if_it_changes_it_back():
    actor, attributes = started({CLASS: ("Holder", 1)})
    attributes.give("size", 2)
    assert (actor.size, attributes.commit()) == (2, False)

    for actor.size in (3, 2):
        assert attributes.commit()
    attributes.give("size", 4)

    assert actor.size == started(attributes.entries.values)[0].size == 2


@pytest.mark.parametrize("place", ["attribute", "row", "row key", "later row"])
def test_the_record_of_a_first_object_has_the_shape_of_its_class(place):
    actor, attributes = started({CLASS: ("Holder", 1)}, {})
    if place == "later row":
        actor.start = Table()
        attributes.commit()
    attributes.entries.record()

    if place == "later row":
        actor.start[1] = Spot(1)
    else:
        actor.start = {"row": Table({1: Spot(1)}), "row key": Table({Spot(1): 1})}.get(place, Spot(1))
    assert attributes.only_entry() is None
    attributes.commit()

    assert b"Spot" in attributes.entries.record()[SHAPES]
    attributes.entries.timer_message(see(1))
    attributes.commit()
    attributes.entries.add_shapes([Place])
    assert {name.partition(":")[2] for name in attributes.entries.shapes()} == {"Spot", "Do", "Place"}


def test_a_record_has_only_what_has_changed_and_a_deleted_link_stays_deleted_until_it_is_set():
    actor, attributes = started({CLASS: ("Holder", 1)})
    attributes.entries.record()
    for code, names in [
        ("self.start = Table({1: 1, 2: 2})", {"a", "r1.1", "r1.2"}),
        ("self.start[2] = 3", {"r1.2"}),
        ("del self.size", {DELETED}),
        ("attributes.give('size', 2)", set()),
        ("self.size = 2", {DELETED}),
    ]:
        exec(code, {"self": actor, "Table": Table, "attributes": attributes})
        assert (attributes.commit(), set(attributes.entries.record())) == (bool(names), names), code
    assert DELETED not in attributes.entries.values


class Place(msgspec.Struct, frozen=True):
    x: int


def test_row_keys_get_the_new_name_of_their_class_in_each_table_and_never_fall_together(monkeypatch):
    actor, attributes = started({CLASS: ("Holder", 1)}, {})
    actor.start = [Table({Spot(1): 1}), Table({Place(1): 2}), Spot(3)]
    attributes.commit()
    apart = dict(attributes.entries.values)
    actor.start[0][Place(1)] = 3
    attributes.commit()
    monkeypatch.setitem(globals(), "Spot", Place)

    actor, renamed = started(apart, {})
    assert [dict(each) for each in actor.start[:2]] == [{Place(1): 1}, {Place(1): 2}]
    assert "Spot" not in repr([value for name, value in renamed.entries.values.items() if name != SHAPES])
    with pytest.raises(UserError, match="the same row key"):
        started(attributes.entries.values, {})


@pytest.mark.parametrize(
    ("kept", "is_refused"),
    [
        (lambda rows: rows["ada"], True),
        (lambda rows: {"last": (rows["ada"]["items"],)}, True),
        (lambda rows: rows.setdefault("bob", []), True),
        (lambda rows: rows.setdefault("bob", {"items": []})["items"], True),
        (lambda rows: list(rows["ada"]["items"]), False),
        (lambda rows: rows["ada"]["spot"], False),
        (lambda rows: rows.pop("ada"), False),
    ],
)
def test_an_attribute_shares_nothing_mutable_with_a_row(kept, is_refused) -> None:
    actor, attributes = started({CLASS: ("Holder", 1)})
    actor.rows = Table({"ada": {"items": ["tea"], "spot": Spot(1)}})
    attributes.commit()

    actor.current = kept(actor.rows)

    with pytest.raises(Unkeepable, match=r"Holder\.current shares a value") if is_refused else nullcontext():
        attributes.commit()
