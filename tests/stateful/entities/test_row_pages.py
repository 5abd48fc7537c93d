"""The pages in which commands read, list and rewrite the entities of a shard, also around a damaged block."""

import pytest

from tests.stateful.entities.test_shards import Add, Cart, Fill, Later, in_turns, world  # noqa: F401
from zactor.errors import Corrupt
from zactor.stateful.entities import operating, rows
from zactor.stateful.entities.head_walk import HeadWalk
from zactor.stateful.entities.messages import (
    CountShard,
    EraseEntity,
    ListKeys,
    ListShared,
    ReadEntities,
    RewriteEntities,
    RewrittenPage,
)
from zactor.stateful.entities.rows import head_of
from zactor.stateful.entities.store import DamagedRows


@pytest.fixture
def damage(virtual, world):  # noqa: F811
    """Store the entities `a` to `e`, of which `c` has a table. Return a function that damages a range of rows."""
    virtual.add("carts", Cart, shards=1)
    for key in "abcde":
        virtual.ask(f"carts:{key}", Fill(rows=3, size=300) if key == "c" else Add(item="tea"))
    store, blocks = world.kind.stores["carts", 0], []

    def scan(start, end, limit):
        found = [(row, value) for row, value in store.rows.items() if start <= row < end][:limit]
        for first, last in blocks:
            if start <= last and (first <= found[-1][0] if len(found) == limit else max(start, first) < end):
                raise DamagedRows("!", first, last)
        return found

    store.scan = scan
    return lambda *block: blocks.append(block)


def pages(virtual, **fields):
    found = [virtual.ask("carts#0", ReadEntities(**fields))]
    while found[-1].start and len(found) < 9:
        found.append(virtual.ask("carts#0", ReadEntities(start=found[-1].start, **fields)))
    return ["".join(rows.key_in(row) for row, _ in page.rows) + page.large.upper() + page.damage for page in found]


@pytest.mark.parametrize(("bound", "value"), [("PAGE_ROWS", 4), ("PAGE_SIZE", 500)])
def test_a_page_has_whole_entities_or_names_one_that_is_too_large(virtual, damage, monkeypatch, bound, value):
    monkeypatch.setattr(operating, bound, value)
    assert pages(virtual) == ["ab", "C", "de"]


def test_a_page_can_be_narrowed_to_the_entities_with_some_layouts(virtual, damage):
    virtual.ask("carts:c", Later(seconds=9))
    shared = virtual.ask("carts#0", ListShared())

    assert [pages(virtual, only=(name,)) for name in shared.entries] == [["abde"], ["ccccc"]]
    assert (shared.outdated, virtual.ask("carts#0", RewriteEntities()).rewritten) == ((), 0)


@pytest.mark.parametrize(
    ("first", "last", "read", "listed", "stored"),
    [
        (head_of("b"), head_of("d"), ["a", "!", "e"], "a", [4, 4, 3]),
        (head_of("b"), head_of("d")[:-1], ["a", "!", "de"], "ad", [4, 4, 3]),  # `d` was erased, and stored again
        (head_of("a") + rows.END, head_of("dd")[:-1], ["a", "!", "e"], "a", [4, 4, 4]),
    ],
)
def test_a_damaged_block_is_left_out_and_its_entities_can_be_erased(virtual, damage, first, last, read, listed, stored):
    damage(first, last)

    assert pages(virtual, skips_damage=True) == read
    assert virtual.ask("carts#0", ListKeys()).keys == tuple(listed)
    with pytest.raises(Corrupt):
        pages(virtual)
    # `d` is active; of the block, only the ends are known
    for key, count in zip(("d", "bb", "b"), stored, strict=True):
        assert virtual.ask(f"carts:{key}", EraseEntity())
        assert virtual.ask("carts#0", CountShard()).stored == count


@pytest.mark.parametrize(("first", "last", "taken"), [("c", "d", "abe"), ("a", "b", "cde"), ("e", "e", "abcd")])
def test_a_walk_leaves_out_only_the_entities_of_a_damaged_block(virtual, damage, first, last, taken):
    damage(head_of(first), head_of(last))
    shard, keys, ends = virtual._leader("carts:a").durable.shards[0], [], []

    HeadWalk(shard, lambda row, _head: keys.append(rows.key_in(row)), ends.append).go_on_soon()
    virtual.run(1)

    assert (keys, [walk.is_whole for walk in ends]) == (list(taken), [False])


def test_a_scan_has_the_uncommitted_rows_from_its_start_to_before_its_end(virtual, damage):
    shard = virtual._leader("carts:a").durable.shards[0]
    shard.store.is_held = True
    in_turns(virtual, [("carts#0", CountShard()), ("carts:x", Add(item="tea")), ("carts:y", Add(item="tea"))])

    assert list(dict(shard.scan(head_of("x"), head_of("y"), 9)[0])) == [head_of("x")]


def test_a_page_of_an_upgrade_ends_at_its_size_and_at_a_damaged_block(virtual, damage, monkeypatch):
    monkeypatch.setattr(operating, "lacks_a_default", lambda *_entity: True)
    monkeypatch.setattr(operating, "OPENED_SIZE_MAX", virtual._leader("carts:e").durable.active["e"].size)
    assert virtual.ask("carts#0", RewriteEntities()) == RewrittenPage(1, 0, {}, head_of("b"))
    damage(rows.ENTITY, head_of("b"))
    assert virtual.ask("carts#0", RewriteEntities()).failures == {"": "!"}
