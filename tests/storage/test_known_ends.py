"""A journal is held against the length that it had at a sync, on each way to read it. The length file keeps that."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from crc32c import crc32c

from zactor.actor import Actor, on
from zactor.errors import Corrupt
from zactor.message import Message
from zactor.sim.virtual import Virtual
from zactor.storage.disk import Disk
from zactor.storage.journal import HEADER, SIGNED, DamagedRecord, Journal, LostEnd, origin_of, record, scan
from zactor.storage.length import LENGTH, READS, EndDoubt, JournalLength, LengthFile, length_in, parse_length

FILE = "journal"
ONE = record(b"one", origin_of(FILE))
TWO = ONE + record(b"two", origin_of(FILE) + len(ONE))
TORN = b"\x40\0\0\0torn"
FLIPPED = TWO[: HEADER.size] + b"O" + TWO[HEADER.size + 1 :]
KNOWN = JournalLength(3, 500, (4, 5, 6, 7))


class Go(Message[None]):
    pass


def on_disk(scenario: Callable[[Disk], Awaitable[Any]], **files: bytes) -> tuple[Any, dict[str, bytes]]:
    """Run a scenario in an actor whose folder has these files. Return its result or `Corrupt`, and the files."""
    results = []

    class Owner(Actor):
        @on
        async def go(self, message: Go) -> None:
            try:
                results.append(await scenario(self.disk))
            except Corrupt as error:
                results.append(type(error))

    virtual = Virtual()
    virtual.add("p").life.add("owner", Owner)
    virtual.start()
    for name, content in files.items():
        virtual.disk.files["owner", name] = bytearray(content)
    outside = virtual.outside("p")
    virtual.result(outside.ask(outside.to("owner"), Go()))
    return results[0], {name: bytes(content) for (_, name), content in virtual.disk.files.items()}


ENDS = {
    "as long as known": (TWO, len(TWO), [b"one", b"two"]),
    "longer than known": (TWO, len(ONE), [b"one", b"two"]),
    "torn beyond the known end": (TWO + TORN, len(TWO), [b"one", b"two"]),
    "a byte short": (TWO, len(TWO) + 1, LostEnd),
    "a record short": (ONE, len(TWO), LostEnd),
    "torn before the known end": (TWO[:-1], len(TWO), LostEnd),
    "empty": (b"", 1, LostEnd),
}


@pytest.mark.parametrize("way", ["recover", "salvage", "records_in"])
@pytest.mark.parametrize("case", ENDS)
def test_a_journal_that_is_shorter_than_at_a_sync_is_refused_and_not_cut(case: str, way: str) -> None:
    content, known_size, expected = ENDS[case]

    async def scenario(disk: Disk) -> Any:
        journal = Journal(disk, FILE)
        if way == "records_in":
            return journal.records_in(content, is_closed=False, known_size=known_size)
        return await getattr(journal, way)(known_size)

    result, files = on_disk(scenario, journal=content)

    assert result == expected
    assert files[FILE] == (content if expected is LostEnd or way == "records_in" else TWO)


@pytest.mark.parametrize(
    ("content", "is_closed", "expected"),
    [
        (TWO, True, [b"one", b"two"]),
        (TWO + TORN, False, [b"one", b"two"]),
        (TWO + b"\0", True, DamagedRecord),
        (FLIPPED, False, DamagedRecord),
    ],
)
def test_only_a_journal_that_is_still_written_may_have_a_torn_end(content: bytes, is_closed: bool, expected) -> None:
    async def scenario(disk: Disk) -> Any:
        return Journal(disk, FILE).records_in(content, is_closed=is_closed)

    assert on_disk(scenario)[0] == expected


def test_damage_before_a_whole_record_is_no_lost_end() -> None:
    result, files = on_disk(lambda disk: Journal(disk, FILE).recover(len(TWO)), journal=FLIPPED)

    assert (result, files[FILE]) == (DamagedRecord, FLIPPED)


@pytest.mark.parametrize(("content", "first"), [(TWO, b"one"), (FLIPPED, b""), (record(b"of another file"), b"")])
def test_the_first_record_is_read_only_if_it_is_whole_and_in_its_place(content: bytes, first: bytes) -> None:
    assert on_disk(lambda disk: Journal(disk, FILE).first(), journal=content)[0] == first


@pytest.mark.parametrize("ahead", [0, 200])
def test_appends_cuts_and_restarts_in_any_order_leave_the_records_of_a_model(ahead: int) -> None:
    rng = random.Random(ahead)

    def payload() -> bytes:
        return rng.choice([b"", b"", SIGNED]) + rng.randbytes(rng.choice([1, 5, 20, 70]))

    async def scenario(disk: Disk) -> None:
        journal = Journal(disk, FILE, ahead=ahead)
        await journal.recover()
        model: list[tuple[int, list[bytes]]] = []  # each write with the size before it
        for _ in range(150):
            size = journal.size
            payloads = [payload() for _ in range(rng.choice([1, 1, 3]))]
            step = rng.choice(["append", "append", "in room", "in room", "cut", "restart"])
            if step == "append":
                await journal.append(*payloads)
                model.append((size, payloads))
            elif step == "in room" and (whole := journal.in_room(payloads[0])) is not None:
                assert size + len(whole) <= await disk.size(FILE)
                await disk.write(FILE, size, whole)
                journal.size += len(whole)
                model.append((size, payloads[:1]))
            elif step == "cut" and model:
                await journal.cut(model.pop()[0])
            elif step == "restart":
                journal = Journal(disk, FILE, ahead=ahead)
                await journal.recover(size)
                assert (journal.size, journal.torn_size) == (size, 0)
            reader = Journal(disk, FILE)
            found = reader.records_in(await disk.read(FILE), is_closed=not ahead)
            assert found == [each for _, written in model for each in written]
            assert (reader.writer is not None) == bool(model)

    result, files = on_disk(scenario)

    assert result is None
    assert len(scan(files[FILE]).records) > 10


# --- the length file
def length_file(doubt: EndDoubt = EndDoubt.NONE) -> bytes:
    async def scenario(disk: Disk) -> None:
        file = LengthFile(disk)
        await file.read()
        file.doubt = doubt
        await file.write(JournalLength(3, 20))
        file.note(KNOWN)

    return on_disk(scenario)[1][LENGTH]


async def read_length(disk: Any) -> tuple[JournalLength, EndDoubt]:
    file = LengthFile(disk)
    await file.read()
    return file.known, file.doubt


@pytest.mark.parametrize("doubt", EndDoubt)
def test_the_next_start_finds_the_last_noted_length_and_the_doubt(doubt: EndDoubt) -> None:
    content = length_file(doubt)

    assert on_disk(read_length, length=content) == ((KNOWN, doubt), {LENGTH: content})


def test_a_length_with_any_changed_byte_counts_as_nothing_and_is_removed() -> None:
    content = length_file()
    changed = [content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :] for at in range(len(content))]

    assert {length_in(each) for each in changed} == {JournalLength()}
    assert on_disk(read_length, length=changed[9]) == ((JournalLength(), EndDoubt.NONE), {})


def test_a_later_version_may_add_fields_and_its_unknown_doubt_counts_as_a_loss() -> None:
    fields = b"\x09" + length_file()[1:-4] + b"more"

    assert parse_length(fields + crc32c(fields).to_bytes(4, "little")) == (KNOWN, EndDoubt.LOST)


def test_a_length_that_lacks_a_byte_is_damaged_even_with_a_right_checksum() -> None:
    fields = length_file()[:-5]

    assert parse_length(fields + crc32c(fields).to_bytes(4, "little")) is None


def test_a_length_that_is_misread_is_read_again() -> None:
    class Misreading(Disk):
        wrong = READS - 1

        async def read(self, file: str, offset: int = 0, size: int = -1) -> bytes:
            content = await super().read(file, offset, size)
            self.wrong -= 1
            return content if self.wrong < 0 else content[::-1]

    result, files = on_disk(lambda disk: read_length(Misreading(disk._cell)), length=length_file())

    assert result == (KNOWN, EndDoubt.NONE)
    assert LENGTH in files


@pytest.mark.parametrize(("size", "expected"), [(100, [b"one", b"two"]), (101, DamagedRecord)])
def test_an_invalid_end_that_is_longer_than_any_write_is_damage(monkeypatch, size: int, expected) -> None:
    monkeypatch.setattr("zactor.storage.journal.TORN_SIZE_MAX", 100)
    monkeypatch.setattr("zactor.storage.journal.READ_SIZE", 10)
    content = TWO + b"\xff" * size

    result, files = on_disk(lambda disk: Journal(disk, FILE).recover(), journal=content)

    assert (result, files[FILE]) == (expected, content if expected is DamagedRecord else TWO)
