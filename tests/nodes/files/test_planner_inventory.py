"""The repair planner compares what each server has with the namespace, and reports the differences."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import BUCKETS, HeldPage, bucket_of, chunk_id
from nodes.files.metaserver import comparing
from nodes.files.metaserver.actions import Copy, Drop, ListHeld, ProposeChange
from tests.nodes.files.depot import (
    A,
    B,
    C,
    depot,  # noqa: F401 - a fixture
)
from zactor.errors import AskTimeout

SILENCE = AskTimeout("it is silent")


@pytest.mark.parametrize("field", ["damaged", "partials"])
def test_a_damaged_or_partial_chunk_is_dropped_only_where_no_file_and_no_put_can_need_it(depot, field) -> None:
    begun = depot.begin()
    of_put = chunk_id(begun.inodes[0], 0)
    in_chain, other = begun.places[0].servers
    (outside,) = {A, B, C} - {in_chain, other}
    of_file = depot.put_on(in_chain, other).chunk
    dead = chunk_id(depot.unused_inodes(), 0)
    for name in (in_chain, outside):
        getattr(depot.stores[name], field).update(dict.fromkeys((of_put, of_file, dead, chunk_id(1_000, 0))))
        depot.survey(name)

    dropped = [(each.server, chunk) for each in depot.todo if isinstance(each, Drop) for chunk in each.chunks]
    assert dropped == [(in_chain, dead), (outside, of_put), (outside, of_file), (outside, dead)]
    assert depot.copies() == ([(in_chain, of_file)] if field == "damaged" else [])
    assert depot.keeper.lacking(outside) == 0


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_heal_is_called_off_when_the_chunk_is_there_after_all_unless_it_is_damaged(depot, is_damaged) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(B)
    depot.damage(A, chunk)
    depot.stores[A].held[chunk.chunk] = (chunk.size, chunk.crc)
    if not is_damaged:
        depot.stores[A].damaged.clear()
    depot.survey(A)
    depot.bring_back(B)

    depot.tick(15)

    assert depot.copies() == ([(A, chunk.chunk)] if is_damaged else [])


def test_a_comparison_reads_all_pages_and_all_names_and_heals_only_what_is_missing(depot, monkeypatch) -> None:
    monkeypatch.setattr(comparing, "SCAN_NAMES", 1)
    dead = depot.unused_inodes(BUCKETS)
    depot.stores[A].held.update({chunk_id(dead, index): (1, 1) for index in range(7)})
    chunks = []
    for names in ((A, B), (B, C), (A, C)):
        chunks.append(depot.put_on(*names))
        depot.unused_inodes(BUCKETS - 1)
    held, _, missing = chunks
    del depot.stores[A].held[missing.chunk]
    depot.compare(A)

    while depot.todo:
        assert not depot.keeper.is_busy or isinstance(depot.todo[0], Drop)
        depot.do()
    while depot.keeper.is_busy:
        depot.tick()

    assert list(depot.stores[A].held) == [held.chunk]
    assert depot.todo == [Copy(A, missing, (C,), "", "it_should_be_there")]
    assert depot.keeper.lacking(A) == 1
    depot.do()
    assert (depot.keeper.lacking(A), depot.todo) == (0, [])


@pytest.mark.parametrize("step", [-1, 1])
def test_a_page_that_is_not_awaited_proves_nothing(depot, step) -> None:
    bucket = bucket_of(depot.garbage_on(A))
    depot.compare(A)

    assert depot.keeper.on_held(ListHeld(A, bucket + step, 0), HeldPage((), False), depot.now_ns) == []
    assert not depot.keeper.is_busy
    depot.do()
    assert depot.keeper.on_held(ListHeld(A, bucket, 0), HeldPage((), False), depot.now_ns) == []
    assert depot.keeper.is_busy


def test_a_large_server_is_compared_in_few_buckets_at_a_time(depot, monkeypatch) -> None:
    monkeypatch.setattr(comparing, "HELD_MAX", 1)
    for _ in range(BUCKETS // 3):
        depot.put_on(A, B)
    garbage = [depot.garbage_on(A) for _ in range(3)]
    depot.compare(A)

    while depot.todo:
        depot.do()

    assert [each in depot.stores[A].held for each in garbage] == [False, False, True]


def test_a_new_server_is_compared_and_lost_before_the_namespace_knows_it(depot) -> None:
    bucket = bucket_of(depot.garbage_on(A))
    inventory = msgspec.structs.replace(depot.stores[A].inventory(), store=77)
    depot.keeper.add("new", 0)

    depot.keeper.on_inventory("new", inventory, 0)

    assert depot.keeper.on_inventory("new", inventory, 0)[-1] == ListHeld("new", bucket, 0)
    assert [each.event for each in depot.keeper.on_lost("new", "it ended", 0)] == ["server_lost"]


@pytest.mark.parametrize(
    ("finding", "seconds"),
    [("garbage", [2, 4, 6, 8]), ("foreign", [2, 4, 6, 8]), ("wrong", [2, 4, 6, 8]), ("missing", [2, 4, 8])],
)
def test_a_bucket_is_compared_at_each_survey_as_long_as_that_finds_something_new(depot, finding, seconds) -> None:
    number = depot.put_on(A, B).chunk
    held = depot.stores[A].held
    if finding == "missing":
        del held[number]
    else:
        held[{"garbage": number + 1, "foreign": chunk_id(1_000, 0), "wrong": number}[finding]] = (1, 1)
    listed = []
    for second in range(0, 10, 2):
        depot.survey(A)
        while depot.todo or depot.keeper.is_busy:
            if not depot.todo:
                depot.tick()
            elif isinstance(depot.todo[0], ListHeld):
                listed.append(second)
                depot.do()
            else:
                depot.do(failure=SILENCE)
        depot.tick(2)

    assert listed == seconds


def test_a_chunk_that_was_put_after_its_bucket_was_listed_does_not_count_as_missing(depot) -> None:
    depot.garbage_on(A)
    depot.unused_inodes(BUCKETS - 1)
    depot.compare(A)
    depot.do()
    depot.put_on(A, B)

    depot.tick()

    assert depot.keeper.lacking(A) == 0


@pytest.mark.parametrize(("is_behind", "lacking"), [(False, 0), (True, None)])
def test_a_comparison_that_began_beside_a_put_does_not_clear_a_server_with_an_older_folder(depot, is_behind, lacking):
    depot.unused_inodes(BUCKETS)
    begun = depot.begin()
    name = begun.places[0].servers[0]
    depot.stores[name].held[chunk_id(begun.inodes[0] - BUCKETS, 0)] = (1, 1)
    depot.lose(name)
    depot.bring_back(name, is_behind=is_behind)
    depot.survey(name)
    depot.do()
    del depot.stores[name].held[depot.commit(begun).chunk]
    depot.survey(name)

    depot.tick()

    assert depot.keeper.lacking(name) == lacking


def test_what_a_server_lacks_is_told_before_all_is_checked_and_forgotten_with_the_file(depot) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(A)
    depot.damage(A, chunk)
    assert depot.keeper.lacking(A) is None

    depot.bring_back(A)
    assert depot.keeper.lacking(A) == 1
    depot.remove("/1")
    assert depot.keeper.lacking(A) is None


@pytest.mark.parametrize(("copies", "after"), [(1, (C, B)), (2, (C, B)), (3, (A, B, C))])
def test_a_last_copy_is_confirmed_once_and_entered_however_many_servers_the_chunk_lists(depot, copies, after) -> None:
    chunk = depot.put_on(A, B)
    depot.stores[C].held[chunk.chunk] = (chunk.size, chunk.crc)
    depot.change(op.Configure(copies, 64 << 20))
    for name in (A, B):
        depot.damage(name, chunk)
    depot.settle()
    depot.lose(A)
    depot.tick(16)
    depot.settle()
    for _ in range(2):
        depot.compare(C)
        depot.do(-1)
        depot.tick()
        depot.tick(4)
    assert depot.todo == [Copy(C, chunk, (), A, "it_is_the_last_copy")]

    depot.settle()

    assert C in depot.holders(chunk)
    assert depot.chunk(chunk.chunk).servers == after


def test_a_server_is_reported_only_when_the_namespace_would_learn_something(depot) -> None:
    def reports() -> list[op.Change]:
        actions = depot.keeper.on_inventory(A, depot.stores[A].inventory(), depot.now_ns)
        depot.take(actions)
        return [each.change for each in actions if isinstance(each, ProposeChange)]

    assert reports() == []
    depot.stores[A].room = 5_000
    report = op.Report(A, 1, "zone0", 1 << 30, 0, 5_000)
    assert (reports(), reports()) == ([report], [])
    depot.put_on(A, B)
    depot.remove("/1")
    depot.settle()
    assert (reports(), reports()) == ([report], [])
    depot.change(op.Lost(A))
    assert (reports(), reports()) == ([report], [])


@pytest.mark.parametrize(("has_ended", "level"), [(False, "warning"), (True, "info")])
def test_each_loss_is_entered_and_logged_once_also_that_of_a_server_that_never_answered(depot, has_ended, level):
    def lose(name: str) -> list[Any]:
        actions = depot.keeper.on_lost(name, "it is silent", depot.now_ns, has_ended=has_ended)
        depot.take(actions)
        return [each.change if isinstance(each, ProposeChange) else each.level for each in actions]

    depot.keeper.add(B, depot.now_ns)
    depot.keeper.add("new", depot.now_ns)

    assert [lose(A), lose(A), lose("new"), lose("new")] == [[op.Lost(A), level], [], [level], []]
    assert depot.keeper.up() == [B, C]


def test_a_server_that_is_no_longer_linked_is_shown_as_long_as_it_should_have_chunks(depot) -> None:
    depot.put_on(A, B)

    servers = depot.keeper.health([A], (), depot.now_ns).servers

    assert [(each.server, each.is_linked) for each in servers] == [(A, True), (B, False)]


def test_a_server_with_the_folder_of_another_is_refused(depot) -> None:
    depot.stores[C].store = depot.stores[A].store

    depot.survey(C)

    assert depot.keeper.up() == [A, B]
    assert "belongs to store/0" in depot.events("server_refused")[0]["because"]


@pytest.mark.parametrize("step", [-1, 1])
def test_nothing_is_planned_for_a_server_that_has_chunks_in_an_unknown_folder(depot, step) -> None:
    depot.put_on(A, B)
    inventory = msgspec.structs.replace(depot.stores[A].inventory(), store=depot.stores[A].store + step)

    lost, event = depot.keeper.on_inventory(A, inventory, depot.now_ns)

    assert (lost.change, event.event) == (op.Lost(A), "server_refused")
