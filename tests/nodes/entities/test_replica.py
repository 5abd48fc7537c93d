"""A copy of a shard in the simulator: what it commits stays, through merges, crashes and changes of the leader."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest

from nodes.entities import merging, records
from nodes.entities.storage import ShardStorage
from nodes.raft import actions as raft_actions
from nodes.raft.core import RaftSettings
from nodes.raft.messages import TakeSnapshotNow
from tests.nodes.entities.replicas import Keep, KeepMany, Replicas, Scan
from zactor.errors import Corrupt, Refused
from zactor.replication.log.snapshot_transfer import CHUNK_S
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


def draw_changes(rng: Random) -> dict[bytes, bytes | None]:
    keys = [b"%c%02d" % (rng.choice(b"aeeet"), rng.randrange(40)) for _ in range(rng.randint(1, 5))]
    return {key: None if rng.random() < 0.3 else rng.randbytes(rng.randrange(60)) for key in keys}


def changed(rows, changes):
    return {key: value for key, value in (rows | changes).items() if value is not None}


@pytest.mark.parametrize(("count", "seed"), [(1, 1), (1, 2), (3, 3)])
def test_committed_rows_outlive_power_failures_and_full_disks(count, seed):
    with Simulated(seed) as stage:
        group, rng, rows = Replicas(stage, count), Random(seed), {}
        group.leader()
        stage.trouble(12.0, "power", "kill", "full_disk", "partition")
        for step in range(120):
            changes = draw_changes(rng)
            group.keep(changes)
            rows = changed(rows, changes)
            stage.run(0.1)
            if step % 10 == 0:
                assert group.rows() == rows
        stage.heal()
        assert group.rows() == rows
        stage.run(10.0)
        assert [group.rows_at(name) for name in group.names] == [rows] * count
        assert stage.logged("snapshot_taken")
        assert not stage.logged("handler_failed")


def test_scans_take_both_ways_in_the_simulator(simulated):
    group = Replicas(simulated)
    rows = {b"e%03d" % number: bytes(40) for number in range(100)}
    group.keep(rows)
    simulated.until(lambda: bool(simulated.logged("snapshot_taken")))
    for key in list(rows)[::3]:
        assert group.rows(key, key + b"\0") == {key: bytes(40)}
    runtime = simulated.actor("rows/0").runtime
    assert 0 < runtime.misses < runtime.hits


@pytest.mark.parametrize("seed", range(4))
def test_a_record_of_several_entries_is_whole_or_absent_after_the_leader_fails(seed, monkeypatch):
    monkeypatch.setattr(records, "PART_SIZE", 200)
    monkeypatch.setattr(raft_actions, "RaftSettings", partial(RaftSettings, uncommitted_size_max=500))
    with Simulated(seed) as stage:
        group, outcomes = Replicas(stage, 3), set()
        for step, mark in enumerate(b"abcd"):
            leader = group.leader()
            copy = stage.actor(leader)
            answer = stage.start_ask(leader, KeepMany(marks=bytes([mark]), count=20, size=100))
            if step % 2:
                answer.result()
            else:
                stage.until(lambda copy=copy: bool(copy.records.joiner.first_index))
            stage.power(leader)
            outcomes.add(len(group.rows(b"e%c" % mark, b"e%c" % (mark + 1))))
        assert outcomes == {0, 20}
        rows = group.rows()
        stage.run(10.0)
        assert [group.rows_at(name) for name in group.names] == [rows] * 3


def test_point_1_a_record_that_the_log_refuses_holds_back_those_after_it(simulated):
    group = Replicas(simulated, 3)
    leader = group.leader()
    copy, away = simulated.actor(leader), next(name for name in group.names if name != leader)
    simulated.kill(away, stay=True)
    assert not copy.core.transfer(away)  # nothing is proposed until the transfer is given up
    first = simulated.start_ask(leader, Keep(changes={b"e1": b"first", b"e2": b"first"}))
    simulated.run(0.5)
    second = simulated.start_ask(leader, Keep(changes={b"e2": b"second"}))
    simulated.run(0.2)
    assert not first.done
    assert not second.done
    second.result()
    assert first.done
    assert group.rows() == {b"e1": b"first", b"e2": b"second"}


def test_point_2_a_leader_that_is_cut_off_confirms_no_read_and_commits_nothing(simulated):
    group = Replicas(simulated, 3)
    group.keep({b"e": b"old"})
    leader = group.leader()
    simulated.partition(leader, *(name for name in group.names if name != leader))
    answers = [simulated.start_ask(leader, message) for message in (Scan(), Keep(changes={b"e": b"lost"}))]
    simulated.until(lambda: group.leaders() not in ([], [leader]))
    group.keep({b"e": b"new"})
    for answer in answers:
        with pytest.raises(Refused, match="does not lead"):
            answer.result()
    simulated.heal()
    simulated.until(lambda: group.rows_at(leader) == {b"e": b"new"})


def test_records_wait_for_a_full_disk_and_the_store_says_so(simulated):
    group = Replicas(simulated)
    store = simulated.actor(group.leader()).runtime.store
    simulated.do("full_disk", "rows/0")
    answers = [simulated.start_ask("rows/0", Keep(changes={b"e": bytes([mark]) * 30_000}), 60.0) for mark in b"abc"]
    simulated.run(5.0)
    assert not answers[-1].done
    assert store.trouble == "its disk is full; it goes on when there is free space"
    simulated.heal()
    answers[-1].result()
    assert (store.is_open, store.trouble, group.rows()) == (True, "", {b"e": b"c" * 30_000})


def test_a_shard_that_hands_over_ends_and_its_store_does_nothing_more(simulated):
    group = Replicas(simulated)
    runtime = simulated.actor(group.leader()).runtime
    store = runtime.store
    store.hand_over("its code does not fit")
    simulated.until(lambda: runtime.store not in (None, store))
    store.keep({b"e": b"stale"}, pytest.fail)
    store.confirm(pytest.fail)
    assert (runtime.ends, group.rows()) == (["its code does not fit"], {})
    assert runtime.store.term > store.term


def fill(group: Replicas) -> dict[bytes, bytes]:
    rows = {b"e%03d" % number: bytes(40) for number in range(60)}
    for key, value in rows.items():
        group.keep({key: value})
    group.stage.run(1.0)
    return rows


def test_a_copy_alone_names_a_damaged_block_and_goes_on(simulated):
    group = Replicas(simulated)
    rows, copy = fill(group), simulated.actor("rows/0")
    block = copy.table.blocks[2]
    group.file("rows/0")[block.offset + 9] ^= 1
    for _ in range(2):
        with pytest.raises(Corrupt, match=f"with the rows from '{block.first.decode()}' to"):
            group.rows(block.first, block.last)
        assert group.rows(b"", block.first) == {key: value for key, value in rows.items() if key < block.first}
        assert "is damaged; its keys fail" in copy.early_warnings(frozenset())["state_damaged"]
        simulated.ask("rows/0", TakeSnapshotNow())
    assert copy.runtime.ends == []


def test_a_leader_with_a_damaged_block_lets_another_copy_answer(simulated):
    group = Replicas(simulated, 3)
    rows, leader = fill(group), group.leader()
    copy = simulated.actor(leader)
    group.file(leader)[copy.table.blocks[2].offset + 9] ^= 1
    assert group.rows() == rows
    assert "is damaged" in copy.runtime.ends[0]
    with pytest.raises(Corrupt):  # the next file would have the damage, and could be sent
        simulated.ask(leader, TakeSnapshotNow())
    assert not any(block.is_lost for block in copy.table.blocks)


@pytest.mark.extra
def test_a_file_that_arrives_damaged_is_refused_and_its_sender_finds_the_damage(simulated):
    group = Replicas(simulated, 3)
    leader = group.leader()
    away = next(name for name in group.names if name != leader)
    simulated.kill(away, stay=True)
    rows = fill(group)
    group.file(leader)[simulated.actor(leader).table.blocks[2].offset + 9] ^= 1
    simulated.start(away)
    simulated.until(lambda: bool(simulated.logged("snapshot_installed", away)))
    simulated.run(2.0)
    assert simulated.logged("block_damaged", leader)
    assert group.rows_at(away) == rows


@pytest.mark.extra
def test_a_file_that_takes_longer_to_check_than_its_sender_waits_is_installed_once(simulated, monkeypatch):
    check_taken = ShardStorage.check_taken

    async def slowly(storage):
        await storage._disk._cell.actor.sleep(CHUNK_S + 1)
        return await check_taken(storage)

    monkeypatch.setattr(ShardStorage, "check_taken", slowly)
    group = Replicas(simulated, 3)
    away = next(name for name in group.names if name != group.leader())
    simulated.kill(away, stay=True)
    rows = fill(group)
    simulated.start(away)
    simulated.until(lambda: bool(simulated.logged("snapshot_installed", away)))
    simulated.run(1.0)
    assert group.rows_at(away) == rows
    assert len(simulated.logged("snapshot_sent")) == 1


def test_many_small_records_are_merged_before_the_journal_has_its_size(virtual, monkeypatch):
    monkeypatch.setattr(merging, "ENTRIES_MAX", 10)
    group = Replicas(virtual, merge_bytes=1 << 20)
    for number in range(25):
        group.keep({b"e%d" % number: b""})
    virtual.run(0.1)
    assert len(virtual.logged("snapshot_taken")) == 2
