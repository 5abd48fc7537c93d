"""Damaged files under a real runtime and placement: keys fail by name without copies, and nothing does with them."""

from __future__ import annotations

import asyncio

import pytest

from nodes.entities import condition
from nodes.entities.blocks import LOCATOR_SIZE
from nodes.raft.messages import TakeSnapshotNow
from tests.launchers.shardkeepers import Add, Cart, Later, Ledger, Pass
from zactor.errors import Corrupt, Failure
from zactor.kernel.addresses import shard_of, slot_of
from zactor.stateful.entities import client as entities
from zactor.stateful.entities.rows import head_of

pytestmark = pytest.mark.costly

KEYS = [f"k{number:02}" for number in range(30)]


def filled(stage, **keys) -> None:
    stage.add("carts", Cart, shards=1, active=2, **keys)
    for _ in range(2):
        for key in KEYS:
            stage.ask(f"carts:{key}", Add(), 30.0)
    stage.run(1.0)


def copy_in(stage, process: str):
    return stage.kernel(process).cells[f"{process}/shards/0"].actor


def files_of(stage, process: str) -> dict[str, bytearray]:
    files = stage.sim.machines[process].files
    return {name: content for (folder, name), content in files.items() if folder == f"{process}/@shards/@0"}


def flip(stage, name: str, key: str = "", keys=KEYS) -> list[str]:
    """Damage the block of a key in one copy, or else its second block of entities. Return all keys of the block."""
    table = copy_in(stage, name).table
    blocks = [each for each in table.blocks if not each.twin]
    block = next(each for each in blocks if each.first <= head_of(key) <= each.last) if key else blocks[1]
    files_of(stage, name)[table.file][block.offset + 3] ^= 1
    return [each for each in keys if block.first <= head_of(each) <= block.last]


def totals(stage, keys=KEYS, count=1, timeout_s=60.0) -> dict[str, int | str]:
    found = {}
    for key in keys:
        try:
            found[key] = stage.ask(f"carts:{key}", Add(count=count), timeout_s)
        except Corrupt as error:
            found[key] = str(error)
    return found


def test_without_copies_a_damaged_block_fails_its_keys_by_name_and_no_others(simulated):
    filled(simulated)
    table = copy_in(simulated, "carts").table
    for block in (block for block in table.blocks if block.twin):
        files_of(simulated, "carts")[table.file][block.offset + 3] ^= 1
    keys = flip(simulated, "carts")
    assert 0 < len(keys) < 10
    for total in (3, 4):
        found = totals(simulated)
        for key in keys:
            assert found.pop(key).startswith(f"carts:{key} cannot be read: snapshot.")
        assert set(found.values()) == {total}
        assert "its keys fail" in copy_in(simulated, "carts").early_warnings(frozenset())["state_damaged"]
        simulated.kill("carts")
    assert len(simulated.logged("block_damaged")) <= 2


@pytest.mark.parametrize("page", [2, 1000])
def test_a_listing_goes_on_behind_a_damaged_block_and_then_names_its_keys(simulated, monkeypatch, page):
    monkeypatch.setattr(entities, "PAGE", page)
    filled(simulated)
    keys, listed = flip(simulated, "carts"), []
    simulated.kill("carts")

    async def ask(address, message):
        return simulated.ask(address, message, 60.0)

    async def list_all():
        async for batch in entities.key_batches(ask, "carts", "", ""):
            listed.extend(batch)

    with pytest.raises(Corrupt, match=f"missing in this list: .* keys from '{keys[0]}' to '{keys[-1]}', is damaged; r"):
        asyncio.run(list_all())
    assert not asyncio.run(entities.is_absent(ask, f"carts:{keys[0]}"))
    assert listed == sorted(set(KEYS) - set(keys))


@pytest.mark.extra
def test_the_timers_and_messages_of_a_damaged_key_hold_up_no_others(simulated):
    simulated.add("one", Ledger, next="carts:k10")
    simulated.add("two", Ledger, next="carts:k25")
    filled(simulated)
    for key in ("k10", "k25", *KEYS[:4]):
        simulated.ask(f"carts:{key}", Later(seconds=20.0))
    simulated.ask("carts/shards/0", TakeSnapshotNow())
    flip(simulated, "carts", "k10")
    simulated.kill("carts")
    for sender in ("one", "two"):
        simulated.ask(sender, Pass())
    simulated.run(40.0)
    assert simulated.ask("carts:k25", Add(count=0)) == 103
    with pytest.raises(Corrupt, match="carts:k10 cannot be read"):
        simulated.ask("carts:k10", Add())
    assert not simulated.logged("handler_failed")


@pytest.mark.extra
@pytest.mark.parametrize("is_merged", [False, True])
def test_a_shard_that_has_lost_both_copies_of_its_timers_stops_alone_and_says_why(simulated, is_merged):
    simulated.add("carts", Cart, shards=2, active=2)
    for key in KEYS:
        simulated.ask(f"carts:{key}", Later(seconds=1000.0), 30.0)
    simulated.run(1.0)
    simulated.ask("carts/shards/0", TakeSnapshotNow())
    copy = copy_in(simulated, "carts")
    for offset in copy.table.blocks[-1].offsets:
        files_of(simulated, "carts")[copy.table.file][offset + 3] ^= 1
    if is_merged:
        simulated.ask("carts/shards/0", TakeSnapshotNow())
    else:
        simulated.kill("carts")
    simulated.run(5.0)
    stopped, running = ([key for key in KEYS if shard_of(slot_of(key), 2) == shard] for shard in (0, 1))
    with pytest.raises(Failure, match=r"shard 0 .* with the rows from .t.* is damaged"):
        simulated.ask(f"carts:{stopped[0]}", Add())
    assert simulated.ask(f"carts:{running[0]}", Add()) == 1
    assert not simulated.logged("handler_failed")


def test_a_shard_above_its_limit_goes_on_with_a_warning(virtual, monkeypatch):
    virtual.add("carts", Cart, shards=1)
    virtual.ask("carts:ada", Add())
    assert copy_in(virtual, "carts").condition.oversize == ""
    monkeypatch.setattr(condition, "SHARD_SIZE_MAX", 100)
    assert "over more shards" in copy_in(virtual, "carts").condition.oversize  # by its journal alone
    virtual.ask("carts/shards/0", TakeSnapshotNow())
    assert "over more shards" in virtual._leader("carts:ada").durable.warnings()["shard_too_large"]
    assert virtual.ask("carts:ada", Add()) == 2


@pytest.mark.parametrize("damage", ["empty", "cut"])
def test_with_copies_a_damaged_file_costs_no_call_and_its_copy_rejoins(simulated, damage):
    filled(simulated, replicas=3, copies=3)
    leader = simulated.leader("carts:k00")
    copy = copy_in(simulated, leader)
    file = files_of(simulated, leader)[copy.table.file]
    del file[LOCATOR_SIZE * (damage == "cut") :]
    simulated.kill(leader)
    simulated.until(lambda: len(simulated.logged("copy_created")) == 4)
    assert any(name.startswith("replaced.journal") for name in files_of(simulated, leader))
    assert set(totals(simulated).values()) == {3}

    def has_rejoined() -> bool:
        raft = getattr(copy_in(simulated, leader), "_core", None)
        return len(simulated.logged("copy_created")) == 4 and raft is not None and raft.me in raft.members.voters

    simulated.until(has_rejoined)
    simulated.run(1.0)
    assert not any(name.startswith("replaced.") for name in files_of(simulated, leader))
    simulated.kill(next(name for name in ("carts/0", "carts/1") if name != leader), stay=True)
    assert set(totals(simulated).values()) == {4}


def test_a_copy_alone_whose_index_is_gone_says_so_and_keeps_its_files(simulated):
    filled(simulated)
    files = files_of(simulated, "carts")
    del files[copy_in(simulated, "carts").table.file][LOCATOR_SIZE:]
    simulated.kill("carts")
    with pytest.raises(Failure, match=r"shard 0 .*damaged"):
        simulated.ask("carts:k01", Add(), 20.0)
    assert files_of(simulated, "carts").keys() == files.keys()
    assert "zactor restore" in simulated.logged("copy_damaged")[0]["because"]
