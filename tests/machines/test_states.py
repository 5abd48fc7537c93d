"""Any state comes back from its snapshot as it was, and each change of it shows in a part of its digest."""

import datetime
import decimal
import enum
import random
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest

from tests.machines.stores import Driven, StoreV1
from zactor.replication.guards.machine_guard import PART_SIZE_MAX
from zactor.replication.machines import snapshots
from zactor.replication.statemachine import Adapter
from zactor.values.types.comparing import same


class Colour(enum.Enum):
    RED = 1


@dataclass
class Box:
    content: Any


class Crate(msgspec.Struct):
    content: Any


class Pair(NamedTuple):
    left: Any
    right: Any


class Model(pydantic.BaseModel):
    content: Any


LEAVES = [
    None, True, 1.5, 2**70, "é", b"x", Colour.RED, decimal.Decimal("1.10"), datetime.date(2020, 1, 2),
    frozenset({frozenset("ab"), frozenset("cd"), 3}), Counter("aab"),
]  # fmt: skip
HOLDERS = [
    list, tuple, deque, Box, Crate, lambda items: Pair(items, 0), lambda items: Model(content=items),
    lambda items: dict(enumerate(items)), lambda items: {str(place): each for place, each in enumerate(items)},
    lambda items: defaultdict(list, enumerate(items)),
]  # fmt: skip


def drawn(rng, room, cells):
    """Return a value of about `room` leaves. `cells` gets lists within it, which a test can change."""
    if room <= 1:
        if rng.random() < 0.5:
            return rng.choice(LEAVES)
        cells.append([rng.randrange(100)])
        return cells[-1]
    count = min(room, rng.choice([1, 3, 40, 700, 2_500]))
    return rng.choice(HOLDERS)([drawn(rng, room // max(count, 2), cells) for _ in range(count)])


def peer_with(values):
    peer = Driven(StoreV1)
    peer.machine.values = values
    return peer


def parts_of(peer):
    return [peer.adapter.digest_of(part) for part in range(Adapter.DIGEST_PARTS)]


@pytest.mark.parametrize("seed", range(25))
def test_a_drawn_state_comes_back_with_its_digests_and_a_change_shows(seed):
    rng = random.Random(seed)
    cells = [[0]]
    peer = peer_with([cells[0], drawn(rng, 3_000, cells)])

    restored = Driven(StoreV1, peer.snapshot())

    assert same(restored.machine.values, peer.machine.values)
    assert (restored.adapter.digest(), parts_of(restored)) == (peer.adapter.digest(), parts_of(peer))

    rng.choice(cells)[0] += 1
    assert restored.adapter.digest() != peer.adapter.digest()
    assert parts_of(restored) != parts_of(peer)


def test_a_long_container_is_read_once_for_all_parts_and_is_written_in_small_slices():
    shards = {shard: Box({f"key {number}": "value" for number in range(5_000)}) for shard in range(3)}
    peer = peer_with(shards)
    before = parts_of(peer)

    shards[1].content["key 2500"] = "other"

    assert sum(map(int.__ne__, before, parts_of(peer))) == 1
    slices, _ = snapshots.records_in(peer.snapshot())
    assert max(map(len, slices)) < 20 * snapshots.SLICE_ITEMS


@pytest.mark.parametrize("seed", range(10))
def test_objects_that_were_shared_are_shared_after_a_restore(seed):
    rng = random.Random(seed)
    shared = [[], {}, set(), list(range(1_100))]
    for _ in range(8):
        shared.append(rng.choice([Box, Crate, list, lambda items: dict(enumerate(items))])(rng.sample(shared, 2)))
    places = [rng.choice(shared) for _ in range(1_500)]

    restored = Driven(StoreV1, peer_with((shared, places)).snapshot()).machine.values

    def pattern(shared, places):
        inner = [each.content if hasattr(each, "content") else each for each in shared[4:]]
        held = [item for each in inner for item in (each.values() if isinstance(each, dict) else each)]
        return [list(map(id, shared)).index(id(each)) for each in places + held]

    assert pattern(*restored) == pattern(shared, places)
    assert restored[0][:4] == shared[:4]


def test_a_value_that_contains_itself_is_refused():
    box = Box([])
    box.content.append(box)

    with pytest.raises(TypeError):
        peer_with(box).snapshot()


def test_a_value_may_be_larger_than_a_part():
    content = random.Random(1).randbytes(PART_SIZE_MAX + 1)

    parts = peer_with(content).snapshot()

    assert max(map(len, parts)) <= PART_SIZE_MAX
    assert Driven(StoreV1, parts).machine.values == content


def test_the_order_of_a_set_does_not_count():
    one, other = set(range(0, 24, 8)), set(range(16, -8, -8))
    assert list(one) != list(other)

    assert parts_of(peer_with(one)) == parts_of(peer_with(other)) != parts_of(peer_with({8, 0}))
