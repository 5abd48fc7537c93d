"""Searches the disks of the file system for the name and the content of a deleted file, as `erasing.md` lists them."""

from __future__ import annotations

import pytest

from nodes.files.chunkserver import segmentstore
from nodes.files.messages import SMALL_SIZE_MAX
from nodes.files.operations import Remove, Rename
from nodes.raft.messages import TakeSnapshotNow
from tests.nodes.files.conftest import DoClose, System

NAME = "lovelace"
TEXT = b"Quokkaweg"


def nodes_with(system: System, text: bytes) -> list[str]:
    """Return the nodes that have a text in any file, or in the name of one."""
    files = system.disk.files.items()
    return sorted({folder for (folder, name), content in files if text in content or text in name.encode()})


@pytest.mark.parametrize("changes", [[Remove(f"/{NAME}")], [Rename(f"/{NAME}", "/nobody")]])
def test_a_former_name_leaves_with_the_next_snapshot_after_the_session(changes) -> None:
    system = System(servers=2, replicas=3)
    system.put(f"/{NAME}", TEXT)
    system.change(*changes)
    system.ask(DoClose())
    system.run(0.5)
    assert nodes_with(system, NAME.encode()) == list(system.metadata)

    for name in system.metadata:
        system.ask(TakeSnapshotNow(), name)

    assert nodes_with(system, NAME.encode()) == []


def test_a_large_chunk_leaves_after_the_next_survey() -> None:
    system = System(servers=2, chunk_size=2 * SMALL_SIZE_MAX)
    system.put("/a", TEXT.ljust(SMALL_SIZE_MAX + 1))
    assert nodes_with(system, TEXT) == list(system.servers)

    system.change(Remove("/a"))
    system.run(5)

    assert nodes_with(system, TEXT) == []


def test_a_small_chunk_leaves_a_quiet_server_within_a_day(monkeypatch) -> None:
    monkeypatch.setattr(segmentstore, "ERASE_EVERY_NS", 10 * 10**9)
    system = System(servers=2)
    system.put("/a", TEXT)
    system.put("/b", bytes(1_000))
    system.change(Remove("/a"))
    system.run(5)
    assert nodes_with(system, TEXT) == list(system.servers)

    system.run(10)

    assert (nodes_with(system, TEXT), system.get("/b")) == ([], bytes(1_000))


def test_a_small_chunk_stays_until_its_segment_is_full_and_half_deleted() -> None:
    system = System(servers=2, capacity=16 << 20)  # a segment has 256 KiB
    system.put("/a", TEXT)
    system.change(Remove("/a"))
    system.run(30)
    assert nodes_with(system, TEXT) == list(system.servers)
    for number in range(6):
        system.put(f"/{number}", bytes(50_000))
    system.run(5)
    assert nodes_with(system, TEXT) == list(system.servers)

    system.change(*(Remove(f"/{number}") for number in range(3)))
    system.run(5)

    assert nodes_with(system, TEXT) == []
