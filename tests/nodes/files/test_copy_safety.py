"""The repair planner gives up no copy of a chunk before another one is surely there."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.messages import PAGE_SIZE_MAX, HeldChunk, HeldPage, bucket_of
from nodes.files.metaserver.actions import Copy, Drop, ProposeChange
from nodes.files.metaserver.pending import PendingWork
from nodes.files.metaserver.sweeps import RETRY_NS
from tests.nodes.files.machine import MIB
from tests.nodes.files.planner_parts import Parts


def kinds(actions: list[Any]) -> list[type]:
    return [type(each) for each in actions if isinstance(each, Copy | Drop | ProposeChange)]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("up", "gone", [Drop]),
        ("lacking", "up", [Drop]),
        ("away", "away", []),
        ("unchecked", "gone", []),
        ("lacking", "away", []),
        ("gone", "gone", [Copy]),
        ("lacking", "gone", [Copy]),
        ("lacking", "lacking", [Copy]),
    ],
)
def test_an_unlisted_copy_is_dropped_beside_a_sure_one_kept_in_doubt_and_adopted_as_the_last(
    first: str, second: str, expected: list[type]
) -> None:
    parts = Parts()
    parts.become(parts.first, first)
    parts.become(parts.second, second)
    comparer = parts.comparing(parts.spare, parts.chunk)
    page = HeldPage((HeldChunk(parts.number, parts.chunk.size, parts.chunk.crc, True),), False)

    assert kinds(comparer.on_page(bucket_of(parts.number), page)) == expected


def test_an_unlisted_copy_with_other_bytes_is_never_adopted() -> None:
    parts = Parts()
    for name in parts.chunk.servers:
        parts.become(name, "gone")
    comparer = parts.comparing(parts.spare, parts.chunk)
    page = HeldPage((HeldChunk(parts.number, parts.chunk.size, parts.chunk.crc + 1, True),), False)

    assert Copy not in kinds(comparer.on_page(bucket_of(parts.number), page))


@pytest.mark.parametrize("was_copied", [False, True])
def test_a_chunk_that_a_list_lacks_is_healed_and_counts_as_missing_unless_it_came_meanwhile(was_copied: bool) -> None:
    parts = Parts()
    parts.become(parts.first, "unchecked")
    comparer = parts.comparing(parts.first)
    comparer.on_page(bucket_of(parts.number), HeldPage((), False))
    if was_copied:
        comparer.on_copied(parts.number)

    while comparer.is_busy:
        comparer.find_missing(0)

    audit = parts.servers.by_name[parts.first].audit
    assert list(parts.pending.heals) == [(parts.first, parts.number)]
    assert (audit.is_checked, audit.has(parts.number)) == (True, was_copied)


@pytest.mark.parametrize("doubt", ["", "unchecked", "away", "healing", "postponed", "copying"])
def test_a_surplus_copy_goes_only_when_no_copy_is_in_doubt(doubt: str) -> None:
    parts = Parts()
    parts.machine.do(op.Configure(1, MIB), 0)
    if doubt == "healing":
        parts.pending.heal(parts.second, parts.number)
    elif doubt == "postponed":
        parts.pending.heal_later(parts.second, parts.number, 0)
    elif doubt == "copying":
        parts.copier.copy(parts.spare, parts.chunk, 0)
    else:
        parts.become(parts.second, doubt)

    actions = parts.copier.sweep.fix(parts.chunk, 0)

    assert (kinds(actions), parts.copier.sweep.retry_ns) == (([], RETRY_NS) if doubt else ([ProposeChange], 0))


@pytest.mark.parametrize("leaving", [0, 1])
def test_the_surplus_copy_is_that_of_a_leaving_server(leaving: int) -> None:
    parts = Parts()
    parts.machine.all(op.Configure(1, MIB), op.Drain(parts.chunk.servers[leaving]), session=0)

    [action] = parts.copier.sweep.fix(parts.chunk, 0)

    assert action.change.servers == (parts.chunk.servers[1 - leaving],)


def test_a_gone_server_stays_listed_until_the_chunk_has_enough_other_copies() -> None:
    parts = Parts()

    def after_copy(instead: str = "") -> tuple[str, ...]:
        return parts.copier.servers_with(parts.chunk, parts.spare, instead)

    assert after_copy() == ()
    assert after_copy(parts.first) == (parts.spare, parts.second)
    parts.become(parts.second, "gone")
    assert after_copy() == after_copy(parts.first) == (parts.first, parts.spare)
    parts.become(parts.first, "gone")
    assert after_copy() == (parts.spare, parts.first)


def test_a_copy_comes_only_from_other_servers_that_are_up_and_not_being_replaced() -> None:
    parts = Parts(copies=3)
    parts.become(parts.spare, "away")
    parts.pending.heal(parts.second, parts.number)

    [moved] = parts.copier.copy(parts.other, parts.chunk, 0, instead=parts.second)
    [healed] = parts.copier.copy(parts.second, parts.chunk, 0)

    assert moved.sources == healed.sources == (parts.first,)
    assert not parts.pending.heals


def test_a_chunk_is_never_copied_to_a_server_and_dropped_there_at_once() -> None:
    parts = Parts()
    pending = parts.pending
    pending.drop(parts.first, [parts.number], "freed")
    parts.copier.copy(parts.spare, parts.chunk, 0)

    assert parts.copier.copy(parts.first, parts.chunk, 0) == []
    assert pending.drop(parts.spare, [parts.number], "freed") == []
    assert pending.quarantine(parts.spare, [parts.number], "event", "why") == []
    assert not pending.heal(parts.spare, parts.number)
    pending.end_drop(parts.first, [parts.number])
    assert pending.next_heal() == (parts.first, parts.number)
    assert kinds(parts.copier.copy(parts.first, parts.chunk, 0)) == [Copy]


def test_postponed_heals_come_back_in_time_and_in_order() -> None:
    pending = PendingWork()
    for chunk in (1, 2, 3, 4):
        pending.heal_later("s0", chunk, now_ns=chunk)
    pending.cancel_heal("s0", 2)

    pending.tick(RETRY_NS + 3)

    assert [pending.next_heal(), pending.next_heal(), *pending.heals] == [("s0", 1), ("s0", 3)]


def test_many_chunks_are_dropped_in_pages_that_leave_none_out() -> None:
    chunks = range(PAGE_SIZE_MAX + 1)

    assert PendingWork().drop("s0", chunks, "freed") == [Drop("s0", tuple(chunks[:-1])), Drop("s0", (chunks[-1],))]
