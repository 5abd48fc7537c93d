"""`Journal.open` and `Journal.save`: a record is whole or missing, after a crash, a full disk and a cancellation."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from tests.nodes.raft.disks import Crash, StepDisk, run
from zactor import Actor, Corrupt, DiskFull, Failure, Journal, TooLarge, method
from zactor.sim.disk import MemoryDisk
from zactor.storage.journal import RECORD_SIZE_MAX, origin_of, scan
from zactor.testing import Simulated, Stage
from zactor.world import Write

FILE = "amounts"


class Counter(Actor):
    """The counter of the guide."""

    async def on_start(self) -> None:
        self.journal = Journal(self.disk, FILE)
        self.total = sum(map(int, await self.journal.open()))

    @method(shield=True)
    async def add(self, amount: int) -> int:
        await self.journal.save(str(amount).encode())
        self.total += amount
        return self.total


class Notes(Actor):
    ahead: int = 0

    async def on_start(self) -> None:
        self.journal = Journal(self.disk, FILE, ahead=self.ahead)
        self.notes = await self.journal.open()

    @method(interleave=True, shield=True)
    async def add(self, note: bytes) -> None:
        await self.journal.save(note)
        self.notes.append(note)

    @method(interleave=True)
    async def add_unshielded(self, note: bytes) -> None:
        await self.add(note)


def opened(disk: StepDisk, ahead: int = 0) -> Journal:
    journal = Journal(disk, FILE, ahead=ahead)
    run(journal.open())
    return journal


def records_after_power_failure(disk: StepDisk) -> list[bytes]:
    disk.steps = None
    disk.machine.lose_power()
    return run(Journal(disk, FILE).open())


# --- the two calls
@pytest.mark.parametrize("seed", range(8))
def test_open_gives_only_records_that_are_durable(seed: int) -> None:
    disk = StepDisk(seed)
    opened(disk).append(b"not synced")

    assert run(Journal(disk, FILE).open()) == [b"not synced"]
    assert records_after_power_failure(disk) == [b"not synced"]


def test_open_notices_a_lost_end() -> None:
    with pytest.raises(Corrupt, match="has lost its end"):
        run(Journal(StepDisk(), FILE).open(known_size=10))


def test_save_writes_the_bytes_that_append_writes() -> None:
    disks = StepDisk(), StepDisk()
    saving, appending = map(opened, disks)

    for payload in (b"one", b"two"):
        run(saving.save(payload))
        appending.append(payload)

    assert disks[0].content(FILE) == disks[1].content(FILE)


@pytest.mark.parametrize("ahead", [0, 400])
@pytest.mark.parametrize("earlier", [[], [b"first"]])
def test_a_write_that_ends_at_any_byte_leaves_the_journal_as_it_was(ahead: int, earlier: list[bytes]) -> None:
    for free_bytes in itertools.count(0, 7):
        disk = StepDisk(free_bytes)
        for payload in earlier:
            run(opened(disk).save(payload))
        journal = opened(disk, ahead)
        size = journal.size
        disk.machine.limit(free_bytes)
        with suppress(DiskFull):
            run(journal.save(b"refused"))
            break

        assert (journal.size, len(disk.content(FILE))) == (size, size)
        assert records_after_power_failure(disk) == earlier
        disk.machine.limit(None)
        run(opened(disk, ahead).save(b"next"))
        assert records_after_power_failure(disk) == [*earlier, b"next"]
    assert free_bytes > 14


@pytest.mark.parametrize(
    ("payload", "error", "words"),
    [
        ("7", TypeError, "a record must be bytes, not str"),
        (b"", ValueError, "cannot be empty"),
        (None, TooLarge, "at most"),
    ],
)
def test_a_wrong_payload_changes_nothing(payload: Any, error: type[Exception], words: str) -> None:
    disk = StepDisk()
    journal = opened(disk)

    with pytest.raises(error, match=words):
        run(journal.save(bytes(RECORD_SIZE_MAX + 1) if payload is None else payload))

    run(journal.save(b"next"))
    assert records_after_power_failure(disk) == [b"next"]


def test_a_journal_that_is_not_open_overwrites_nothing() -> None:
    disk = StepDisk()
    run(opened(disk).save(b"old"))
    journal = Journal(disk, FILE)

    with pytest.raises(RuntimeError, match="amounts is not open"):
        run(journal.save(b"new"))

    assert run(journal.salvage()) == [b"old"]
    run(journal.save(b"new"))
    disk.flip(FILE, 100)
    with pytest.raises(Corrupt):
        run(journal.open())
    with pytest.raises(RuntimeError, match="amounts is not open"):
        run(journal.save(b"newer"))


@pytest.mark.parametrize("seed", range(5))
def test_a_crash_after_each_operation_of_the_disk_loses_no_saved_record(seed: int) -> None:
    payloads = [b"one", b"two", b"three"]
    for steps in itertools.count():
        disk = StepDisk(seed)
        disk.steps = steps
        saved = []
        with suppress(Crash):
            journal = opened(disk)
            for payload in payloads:
                run(journal.save(payload))
                saved.append(payload)
            break

        assert records_after_power_failure(disk) in (saved, payloads[: len(saved) + 1])
    assert steps > 2 * len(payloads)


# --- in an actor
def disk_of(stage: Stage) -> MemoryDisk:
    backend: Any = stage._backend
    disk: MemoryDisk = backend.heap.disk
    return disk


def stored(stage: Stage) -> list[bytes]:
    """Return the notes in the file, after checking that nothing else is there."""
    content = bytes(disk_of(stage).files["notes", FILE])
    assert not content[scan(content, origin_of(FILE)).size :].strip(b"\0")
    return Journal(StepDisk(), FILE).records_in(content, is_closed=False)


def has_succeeded(answer: Any) -> bool:
    try:
        answer.result()
    except Failure:
        return False
    return True


@pytest.mark.parametrize("apart_ns", [0, 8_000, 15_000])
@pytest.mark.parametrize("sizes", list(itertools.permutations([1, 2, 500, 600])))
def test_a_full_disk_beside_interleaved_handlers(virtual: Stage, sizes: list[int], apart_ns: int) -> None:
    notes = virtual.add("notes", Notes)
    virtual.ask(notes, Notes.add(note=b"first"))
    disk = disk_of(virtual)
    disk.capacity_bytes = sum(map(len, disk.files.values())) + 100
    answers = {}
    for number, size in enumerate([*sizes, 3, 4]):
        note = b"%d" % number * size
        answers[note] = virtual.start_ask(notes, Notes.add(note=note))
        virtual.run(apart_ns / 1e9)

    answered = [note for note, answer in answers.items() if has_succeeded(answer)]
    virtual.ask(notes, Notes.add(note=b"last"))

    assert stored(virtual) == virtual.actor(notes).notes == [b"first", *answered, b"last"]


def test_a_record_behind_a_failed_write_is_refused_although_its_own_write_succeeds(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A file system that copies on write may have no space to overwrite the zeros ahead."""
    notes = virtual.add("notes", Notes, ahead=4096)
    virtual.ask(notes, Notes.add(note=b"first"))
    write = disk_of(virtual)._write

    def write_or_fail(operation: Write) -> None:
        if operation.data.endswith(b"fails"):
            raise DiskFull("no free space")
        write(operation)

    monkeypatch.setattr(disk_of(virtual), "_write", write_or_fail)
    answers = [virtual.start_ask(notes, Notes.add(note=note)) for note in (b"fails", b"follows")]

    assert list(map(has_succeeded, answers)) == [False, False]
    assert stored(virtual) == [b"first"]


def test_interleaved_handlers_share_a_sync(virtual: Stage) -> None:
    notes = virtual.add("notes", Notes)
    virtual.settle()
    began_ns = virtual.now_ns
    payloads = [b"%d" % number for number in range(50)]

    assert all(map(has_succeeded, [virtual.start_ask(notes, Notes.add(note=note)) for note in payloads]))
    assert stored(virtual) == virtual.actor(notes).notes == payloads
    assert virtual.now_ns - began_ns < 2_000_000  # ten syncs of the virtual world


@pytest.mark.parametrize("is_full", [False, True])
def test_a_handler_that_is_cancelled_during_its_write_leaves_the_journal_usable(virtual: Stage, is_full: bool) -> None:
    notes = virtual.add("notes", Notes)
    virtual.ask(notes, Notes.add(note=b"first"))
    disk = disk_of(virtual)
    if is_full:
        disk.capacity_bytes = sum(map(len, disk.files.values())) + 100
    kernel = virtual.kernel("notes")
    virtual.start_ask(notes, Notes.add_unshielded(note=bytes(200)))
    virtual.until(lambda: bool(kernel.serving))

    kernel.direct(kernel.cells["notes"], "cancel", *kernel.serving)
    virtual.settle()

    virtual.ask(notes, Notes.add(note=b"last"))
    assert virtual.actor(notes).notes == [b"first", b"last"]
    assert stored(virtual) == [b"first", *([] if is_full else [bytes(200)]), b"last"]


def fill_disk(stage: Simulated) -> None:
    stage.sim.machines["counter"].limit(0)


FAULTS: dict[str, Callable[[Simulated], None]] = {
    "kill": lambda stage: stage.kill("counter"),
    "power": lambda stage: stage.power("counter"),
    "full": fill_disk,
}


@pytest.mark.costly
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("seed", [1, 2])
def test_a_fault_after_each_event_of_the_counter_loses_no_answered_change(fault: str, seed: int) -> None:
    amounts = [1, 10, 100]
    for events in itertools.count():
        with Simulated(seed) as stage:
            counter = stage.add("counter", Counter)
            stage.settle()
            answers = [stage.start_ask(counter, Counter.add(amount=amount)) for amount in amounts]
            end = stage.sim.events + events
            stage.until(lambda: stage.sim.events >= end or all(each.done for each in answers))  # noqa: B023
            if all(each.done for each in answers):
                break

            FAULTS[fault](stage)
            answered = sum(amount for amount, each in zip(amounts, answers, strict=True) if has_succeeded(each))
            stage.sim.machines["counter"].limit(None)
            stage.settle()
            in_memory = stage.actor(counter).total
            stage.power(counter)
            stage.settle()

            assert stage.actor(counter).total == in_memory
            assert in_memory in ([answered] if fault == "full" else [0, 1, 11, 111])
            assert in_memory >= answered
    assert events > 4 * len(amounts)
