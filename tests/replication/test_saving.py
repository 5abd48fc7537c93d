"""A vote, a promise or an acknowledgement leaves only when all saves before it are durable, and in order."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from zactor.errors import DiskFull
from zactor.replication.log.saving import Saving


def ignore(*_values: object, **_fields: object) -> None:
    pass


class Journal:
    """The numbers of the saves in the page cache. The size and the length are their count."""

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.durable = 0

    @property
    def size(self) -> int:
        return len(self.numbers)

    length = size

    def on_durable(self, length: int) -> None:
        self.durable = length

    def cut(self, size: int) -> None:
        del self.numbers[size:]


@pytest.mark.parametrize("seed", range(3))
def test_messages_wait_for_all_earlier_saves_however_syncs_and_a_full_disk_overlap(seed: int) -> None:
    rng = Random(seed)
    journal: Any = Journal()
    syncs: list[tuple[int, int]] = []  # each write id, with the size of the journal that its sync covers
    disk = SimpleNamespace(commit=lambda write_id: syncs.append((write_id, journal.size)))
    actor: Any = SimpleNamespace(disk=disk, now_ns=int, after=ignore, log=SimpleNamespace(info=ignore, error=ignore))
    messages: list[Any] = []  # each is its own position, and the number of the last save before it
    sent: list[Any] = []
    saving = Saving(actor, journal, lambda _target, message: sent.append(message), lambda: None)
    saves = 0
    synced = 0

    for _ in range(300):
        action = rng.choice(["save", "save", "send", "send", "sync", "sync", "full", "retry"])
        if action == "save":
            saves += 1
            saving.save(saves, lambda number=saves: journal.numbers.append(number))
        elif action == "send":
            messages.append((len(messages), saves))
            saving.send_after([("peer", messages[-1])])
        elif action == "sync" and syncs:
            del syncs[: rng.randrange(len(syncs))]
            write_id, synced = syncs.pop(0)
            assert saving.on_synced(write_id) == synced
        elif action == "full" and syncs:
            syncs.clear()
            saving.on_full(DiskFull("no room"))
        elif action == "retry":
            saving.retry()

        assert journal.numbers == list(range(1, journal.size + 1))
        assert journal.durable == synced <= journal.size
        assert sent == [(position, save) for position, save in messages if save <= synced]
    assert len(sent) > 20
