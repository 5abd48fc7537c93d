"""A process reports a purge as done only when its copies and recordings are clean, and makes up for a missed one."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from nodes.entities.copyfolder import GIVEN_UP, REPLACED
from nodes.entities.purges import PURGED, ProcessPurges
from nodes.entities.residue import CopyResidue
from nodes.entities.table import RowTable
from tests.nodes.entities.test_copy_folder import FolderDisk
from tests.nodes.raft.disks import run
from zactor.replication.log.logfiles import TAKEN
from zactor.stateful.entities.store import MERGE_REQUESTS, Residue
from zactor.stateful.erasing.messages import CheckPurge, PurgeProgress, PurgeRecordings

INDEX = 7


class Process:
    """A placement with its recordings, and with a copy of shard 0 that has applied a purge at `INDEX`."""

    def __init__(self, disk: FolderDisk | None = None) -> None:
        self.disk = disk or FolderDisk()
        self.timers, self.files, self.removals = [], [], 0
        self.failures = {"begin_anew": [], "remove_all": []}
        self.log = SimpleNamespace(info=lambda *_, **__: None, error=lambda *_, **__: None)
        self.memory, self.setback = SimpleNamespace(genesis=1, is_lost=False), None
        kernel = SimpleNamespace(waits=self, world=SimpleNamespace(recordings=self))
        self._cell = SimpleNamespace(kernel=kernel, folder="carts")
        self.copy = SimpleNamespace(has_group=True, applied_index=INDEX, saving=SimpleNamespace(is_full=False))
        self._cell.actor = self.copy
        self.storage = SimpleNamespace(table=RowTable(lambda *_place: None), snapshot_index=INDEX - 1)
        self.storage.table.apply({MERGE_REQUESTS[Residue.PURGED]: None})
        self.snapshots = SimpleNamespace(is_installing=False)
        self.condition = SimpleNamespace(has_copy=False)
        reserve, planner = SimpleNamespace(take_back=id, borrower=None), SimpleNamespace(on_merged=list)
        self.residue = CopyResidue(
            self.copy, self._cell, 0, 0, self.storage, None, self.snapshots, None, self.condition, reserve, planner
        )
        reclaimer = SimpleNamespace(residue_of={0: self.residue}.get)
        self.purges = ProcessPurges(self, self._cell, "carts", self, self, reclaimer)
        run(self.purges.open())

    def after(self, _seconds, message) -> None:
        self.timers.append(message)

    def note_change(self) -> None:
        pass

    async def operate(self, *_listing) -> list[str]:
        return self.files

    async def in_thread(self, function, *values):
        return function(*values)

    def begin_anew(self) -> list[str]:
        return self.failures["begin_anew"]

    def remove_all(self) -> list[str]:
        self.removals += 1
        return self.failures["remove_all"]

    def states_aside(self, _node) -> list[str]:
        return []

    def purge(self, stamp: int) -> PurgeProgress:
        return run(self.purges.serve(PurgeRecordings(stamp=stamp)))

    def check(self, shard: int = 0) -> PurgeProgress:
        return run(self.purges.serve(CheckPurge(indexes={shard: INDEX})))

    def waits(self) -> str:
        return "".join(self.check().waits).removeprefix("its copy of shard 0 ")

    def merge(self) -> None:
        self.storage.table.begin_merge()
        self.storage.table.end_merge("snapshot.2", [])
        self.storage.snapshot_index = INDEX
        self.residue.after_merge("")


@pytest.fixture
def process() -> Process:
    return Process()


def test_a_purge_is_awaited_until_its_merge_has_removed_the_older_files(process):
    assert process.waits() == "is being rewritten"
    process.residue.after_merge("no space")
    assert process.waits() == "cannot be rewritten: no space"

    process.residue.is_merging = True
    process.storage.table.begin_merge()
    process.storage.table.end_merge("snapshot.2", [])
    process.storage.snapshot_index = INDEX
    assert process.waits()

    process.residue.after_merge("")
    assert process.check() == PurgeProgress()
    process.storage.table.patches["a damaged block"] = None
    assert process.check().elsewhere == ("the damaged blocks in state/carts, which cannot be rewritten",)


@pytest.mark.parametrize(("applied", "is_installing"), [(INDEX - 1, False), (INDEX, True)])
def test_a_copy_that_has_not_seen_the_purge_is_awaited(process, applied, is_installing):
    process.storage.table = RowTable(lambda *_place: None)
    assert process.waits() == ""
    process.files = [TAKEN]
    process.copy.applied_index = applied
    process.snapshots.is_installing = is_installing

    assert process.waits() == "has not caught up"
    process.copy.saving.is_full = True
    assert process.waits() == "has a full disk"


def test_a_copy_that_starts_or_is_outside_of_its_group_is_awaited_and_an_empty_folder_is_not(process):
    process.copy.has_group = False
    assert process.waits() == ""

    process.condition.has_copy = True

    assert "waits to be replaced" in process.waits()
    assert process.check(1).waits == ("its copy of shard 1 starts",)


@pytest.mark.parametrize(
    ("file", "counts"),
    [("snapshot.2", (0, 0)), (f"{REPLACED}journal.1", (1, 0)), (TAKEN, (1, 0)), (f"{GIVEN_UP}5", (0, 1))],
)
def test_other_files_with_rows_hold_up_the_purge_of_a_merged_copy(process, file, counts):
    process.merge()
    process.files = ["copy", file]

    progress = process.check()

    assert (len(progress.waits), len(progress.blocked)) == counts


def test_each_purge_has_a_higher_stamp_whatever_the_clock_says_also_after_a_power_failure(process):
    process.purge(100)
    process.disk.machine.lose_power()
    process = Process(process.disk)

    process.purge(50)

    assert (process.purges.stamp, process.removals) == (101, 1)
    process.disk.flip(PURGED, 3)
    assert Process(process.disk).purges.stamp == 0


@pytest.mark.parametrize("part", ["begin_anew", "remove_all"])
def test_a_purge_that_leaves_a_recording_says_so_and_does_not_count(process, part):
    process.failures[part] = ["it is read-only"]

    assert process.purge(100).blocked == ("it is read-only",)
    assert process.purges.stamp == Process(process.disk).purges.stamp == 0


@pytest.mark.parametrize(
    ("genesis", "is_lost", "setback", "removals"),
    [(0, False, None, 0), (1, False, None, 1), (0, True, None, 1), (0, False, "restored", 1)],
)
def test_each_process_but_a_new_one_makes_up_for_a_missed_purge_once(process, genesis, is_lost, setback, removals):
    process.memory, process.setback = SimpleNamespace(genesis=genesis, is_lost=is_lost), setback
    for stamp in (0, 100, 100, 99):
        process.purges.hear(stamp)

    (timer,) = process.timers
    for _ in range(2):
        run(process.purges.catch_up(timer))

    assert (process.removals, process.purges.stamp) == (removals, 100)
