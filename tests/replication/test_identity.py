"""The file `identity` outlives a power failure at any step, and only the same founders form a group."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any

import pytest

from tests.nodes.raft.disks import Crash, StepDisk, run
from zactor.errors import Corrupt
from zactor.replication.members.identity import PeerIdentity, PeerMemory, are_void, co_founders, genesis
from zactor.replication.members.identity_file import (
    IDENTITY,
    begin_setting_aside,
    finish_setting_aside,
    recall,
    write_down,
)
from zactor.storage.journal import record

OLD = PeerMemory(1, "a", {"a": 1})
LOG = ["journal.2", "length", "snapshot.2"]
SEEDS = 4
"""A power failure keeps a drawn part of what was not synced."""


def member_disk(seed: int = 0) -> StepDisk:
    disk = StepDisk(seed)

    async def fill() -> None:
        for name in LOG:
            await disk.append(name, name.encode())
        await write_down(disk, OLD)

    run(fill())
    return disk


def after_each_step(work: Callable[[StepDisk], Awaitable[None]]) -> Iterator[tuple[StepDisk, bool]]:
    """Yield disks that lost their power before each step of `work` and after its end, and whether `work` was done."""
    for seed in range(SEEDS):
        for steps in count():
            disk = member_disk(seed)
            disk.steps = disk.done + steps
            is_done = False
            with suppress(Crash):
                run(work(disk))
                is_done = True
            disk.steps = None
            disk.machine.lose_power()
            yield disk, is_done
            if is_done:
                break


def content(disk: StepDisk, file: str) -> bytes:
    async def read() -> bytes:
        return await disk.read(file)

    return run(read())


def test_a_power_failure_leaves_the_old_identity_or_the_new_one() -> None:
    new = PeerMemory(1, "a", {"a": 1}, lineage=(7,))

    for disk, is_done in after_each_step(lambda disk: write_down(disk, new)):
        assert run(recall(disk, Random(0), has_log=True)) in ([new] if is_done else [OLD, new])


def test_a_log_is_set_aside_whole_or_not_at_all() -> None:
    async def give_up(disk: StepDisk) -> None:
        await begin_setting_aside(disk, OLD, PeerMemory(2, aside="given-up"))
        await finish_setting_aside(disk)

    for disk, is_done in after_each_step(give_up):
        run(finish_setting_aside(disk))

        has_log = bool(content(disk, LOG[0]))
        assert not (is_done and has_log)
        assert run(recall(disk, Random(0), has_log=has_log)) == (OLD if has_log else PeerMemory(2))
        assert [content(disk, name if has_log else f"given-up/{name}").decode() for name in LOG] == LOG


def test_an_empty_folder_keeps_the_token_that_it_has_drawn() -> None:
    disk = StepDisk()

    assert run(recall(disk, Random(1), has_log=False)) == run(recall(disk, Random(2), has_log=False))


def test_a_folder_with_only_half_of_a_member_is_refused() -> None:
    with pytest.raises(Corrupt, match="identity is missing"):
        run(recall(StepDisk(), Random(0), has_log=True))
    with pytest.raises(Corrupt, match="journal is missing"):
        run(recall(member_disk(), Random(0), has_log=False))


@pytest.mark.parametrize("damage", ["a changed bit", "a second record"])
def test_a_damaged_identity_is_not_taken_for_an_empty_folder(damage: str) -> None:
    disk = member_disk()
    if damage == "a changed bit":
        disk.flip(IDENTITY, 8 * len(disk.content(IDENTITY)) - 1)
    else:
        disk.append(IDENTITY, record(b"more"))

    with pytest.raises(Corrupt, match="damaged"):
        run(recall(disk, Random(0), has_log=False))


def test_a_whole_record_of_another_file_is_a_damaged_identity() -> None:
    """A misdirected read returns such a record."""
    disk = StepDisk(0)
    disk.append(IDENTITY, record(b"\xc1 of a journal"))

    with pytest.raises(Corrupt, match="another file"):
        run(recall(disk, Random(0), has_log=False))


def test_a_folder_is_among_the_first_members_only_with_the_listed_token() -> None:
    tokens = {"a": 5, "b": 2}

    assert [genesis("a", token, {"b": PeerIdentity(2, tokens)}) for token in (4, 5, 6)] == [None, tokens, None]


TOLD = PeerIdentity(2, {}, founders=("a", "b"))
UNTOLD = PeerIdentity(3, {})


@pytest.mark.parametrize(
    ("founders", "heard", "counted", "is_void"),
    [
        (("a", "b"), {"b": TOLD, "c": None}, {"b": TOLD}, False),
        (("a", "b"), {"b": TOLD, "c": UNTOLD}, {"b": TOLD}, False),
        (("a", "b"), {"b": UNTOLD, "c": None}, {"b": None}, False),
        (("a", "b"), {"b": UNTOLD, "c": UNTOLD}, {"b": None}, True),
        ((), {"b": TOLD, "c": UNTOLD}, {"b": None, "c": UNTOLD}, False),
    ],
)
def test_only_tokens_of_the_same_founders_count_and_all_peers_must_answer_to_void_them(
    founders: tuple[str, ...], heard: dict[str, Any], counted: dict[str, Any], is_void: bool
) -> None:
    assert (co_founders(founders, heard), are_void(founders, heard)) == (counted, is_void)
