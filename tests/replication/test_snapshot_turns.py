"""Taking, sending and installing snapshots exclude each other, and a log is cut only behind a durable snapshot."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any

import pytest

from tests.nodes.raft.ledger import Ledger
from zactor.errors import AskTimeout, DiskFull, Refused
from zactor.replication.log import snapshot_transfer
from zactor.replication.log.snapshot_transfer import JOURNAL_SIZE_MAX, SHARE, SendSnapshot, Snapshots, TakeSnapshot
from zactor.replication.requests.sessions import Sessions

FILE = b"0123456789"
LAST_CHUNK = SimpleNamespace(number=1, offset=0, size=len(FILE), data=FILE)


def ignore(*_values: object, **_fields: object) -> None:
    pass


class Member:
    """The member, its files and its log around `Snapshots`. `during` has what happens within a step."""

    has_group = True
    snapshot_bytes = 100
    keep_bytes = 50
    snapshot_number = 1
    rule = ""
    ref = SimpleNamespace(name="kv/0")
    log = SimpleNamespace(info=ignore, warning=ignore)
    now_ns = staticmethod(int)

    def __init__(self) -> None:
        self.grown = 0
        self.snapshot_size = len(FILE)
        self.steps: list[str] = []
        self.during: dict[str, Callable[[], object]] = {}
        self.timers: list[object] = []
        self.wanted: list[int] = []
        self.chunks: list[Any] = []
        self.outcomes: list[bool] = []
        self.leads = True
        self.sessions = Sessions(Ledger())
        self.saving = SimpleNamespace(is_full=False, hold=self._hold)
        self.laggards = SimpleNamespace(behind={})
        self.cell = SimpleNamespace(kernel=None)
        roster = SimpleNamespace(stamped=tuple)
        self.snapshots = Snapshots(self, self.cell, self, self, roster, SimpleNamespace(seal=ignore), self.laggards)

    def _step(self, name: str) -> None:
        self.steps.append(name)
        self.during.pop(name, ignore)()

    @asynccontextmanager
    async def _hold(self) -> AsyncIterator[None]:
        self._step("hold")
        yield
        self._step("go on")

    def after(self, _seconds: float, message: object) -> None:
        self.timers.append(message)

    async def ask(self, _target: str, chunk: object, timeout_s: float) -> int:
        self._step("ask")
        self.chunks.append(chunk)
        return self.wanted.pop(0)

    async def prepare(self) -> None:
        self._step("prepare")

    def head(self) -> Any:
        self._step("head")
        return SimpleNamespace(index=7)

    async def switch(self, _head: object) -> None:
        self._step("switch")

    async def write_snapshot(self, _head: object, _parts: object) -> None:
        self._step("write")

    def compact(self, index: int) -> None:
        self._step(f"compact {index}, keep {self.snapshots.keep_bytes}")

    async def give_up_snapshot(self) -> None:
        self._step("give up")

    async def read_chunk(self, _number: int, offset: int, _size: int) -> bytes:
        return FILE[offset : offset + 4] if self.snapshot_number == 1 else b""

    def chunk(self, _number: int, offset: int, _size: int, data: bytes) -> Any:
        return (offset, data) if self.leads else None

    def target(self, name: str) -> str:
        return name

    def ended(self, _name: str, *, is_sent: bool) -> None:
        self.outcomes.append(is_sent)

    async def take_chunk(self, source: object, offset: int, chunk: bytes) -> int:
        self._step("store")
        self.chunks.append(source)
        return offset + len(chunk)

    async def install(self, _source: str) -> None:
        self._step("install")

    def begins_at(self, grown: int) -> bool:
        """Return whether a snapshot begins when the journal has that size."""
        self.grown = grown
        self.timers.clear()
        self.snapshots.look()
        return self.timers == [TakeSnapshot()]


def raising(error: Exception) -> Callable[[], None]:
    def fail() -> None:
        raise error

    return fail


@pytest.fixture
def member(monkeypatch: pytest.MonkeyPatch) -> Member:
    monkeypatch.setattr(snapshot_transfer, "finish_anyway", ignore)
    monkeypatch.setattr(snapshot_transfer, "ClusterClock", lambda _cell: SimpleNamespace(raw_ns=int))
    return Member()


@pytest.mark.parametrize(("size", "due"), [(0, 100), (500 * SHARE, 500), (10 * JOURNAL_SIZE_MAX, JOURNAL_SIZE_MAX)])
def test_one_snapshot_begins_when_the_journal_is_long_for_the_state(member: Member, size: int, due: int) -> None:
    member.snapshot_size = size

    assert [member.begins_at(grown) for grown in (due, due + 1, due + 2)] == [False, True, False]


def test_the_head_is_taken_in_the_hold_and_the_log_is_cut_after_the_write(member: Member) -> None:
    assert asyncio.run(member.snapshots.take_now(keeps_entries=False)) == 7

    assert member.steps == ["prepare", "hold", "head", "switch", "go on", "write", "compact 7, keep 0"]
    assert (member.snapshots.keep_bytes, member.snapshots.is_active) == (50, False)


@pytest.mark.parametrize("step", ["prepare", "hold", "switch", "write"])
def test_a_snapshot_without_room_cuts_nothing_and_waits_for_more_journal_once(member: Member, step: str) -> None:
    member.during[step] = raising(DiskFull("no room"))
    assert member.begins_at(150)

    asyncio.run(member.snapshots.take())

    assert member.steps[-2:] == [step, "give up"]
    assert [member.begins_at(grown) for grown in (250, 251)] == [False, True]
    asyncio.run(member.snapshots.take())
    assert member.begins_at(101)


@pytest.mark.parametrize("work", ["taking", "sending", "installing", "full disk"])
def test_no_snapshot_begins_beside_other_work_on_the_files(member: Member, work: str) -> None:
    if work == "taking":
        member.begins_at(101)
    elif work == "sending":
        member.snapshots.send("kv/1")
    member.snapshots.is_installing = work == "installing"
    member.saving.is_full = work == "full disk"

    assert not member.begins_at(101)
    assert member.snapshots.is_active == (work != "full disk")
    with pytest.raises(Refused, match="is full" if work == "full disk" else "already taking"):
        asyncio.run(member.snapshots.take_now())
    if work in ("taking", "installing"):
        with pytest.raises(Refused):
            member.snapshots.check()


def test_chunks_follow_the_offset_that_the_receiver_wants(member: Member) -> None:
    member.wanted = [2, 4, 0, 9, 10]

    member.snapshots.send("kv/1")
    asyncio.run(member.snapshots.send_to("kv/1"))

    assert member.chunks == [(0, b""), (2, b"2345"), (4, b"4567"), (0, b"0123"), (9, b"9")]
    assert (member.outcomes, member.snapshots.is_active) == ([True], False)


@pytest.mark.parametrize("trouble", ["timeout", "deposed", "newer snapshot", "asked again", "long log"])
def test_a_transfer_with_trouble_does_not_count_as_sent_and_can_begin_again(member: Member, trouble: str) -> None:
    member.wanted = [4, 10]
    member.during["ask"] = {
        "timeout": raising(AskTimeout("no answer")),
        "deposed": lambda: setattr(member, "leads", False),
        "newer snapshot": lambda: setattr(member, "snapshot_number", 2),
        "long log": lambda: setattr(member, "grown", 2 * snapshot_transfer.JOURNAL_SIZE_MAX + 1),
        "asked again": lambda: member.snapshots.send("kv/1"),
    }[trouble]

    member.snapshots.send("kv/1")
    asyncio.run(member.snapshots.send_to("kv/1"))
    assert (member.outcomes, len(member.timers)) == ([False], 1)
    member.snapshots.send("kv/1")

    assert member.timers == [SendSnapshot(peer="kv/1")] * 2


@pytest.mark.parametrize("meanwhile", ["taking", "installing"])
def test_the_last_chunk_installs_nothing_if_other_work_began_while_it_was_stored(member: Member, meanwhile) -> None:
    member.during["store"] = {
        "taking": lambda: member.begins_at(101),
        "installing": lambda: setattr(member.snapshots, "is_installing", True),
    }[meanwhile]

    asyncio.run(member.snapshots.take_chunk(LAST_CHUNK, "kv/1"))

    assert member.steps == ["store"]


@pytest.mark.parametrize("step", ["store", "install"])
def test_a_receiver_is_busy_within_each_step_and_free_after_its_failure(member: Member, step: str) -> None:
    def fail() -> None:
        assert (member.snapshots.is_active, member.snapshots.is_installing) == (True, step == "install")
        raise DiskFull("no room")

    member.during[step] = fail

    with suppress(DiskFull):
        asyncio.run(member.snapshots.take_chunk(LAST_CHUNK, "kv/1"))

    assert (member.steps[-1], member.snapshots.is_active) == (step, False)


def test_chunks_of_other_senders_and_snapshots_are_stored_apart(member: Member) -> None:
    for source, number, size in (("kv/1", 1, 2), ("kv/2", 1, 2), ("kv/1", 2, 2), ("kv/1", 1, 3)):
        chunk = SimpleNamespace(number=number, offset=0, size=size, data=b"x")
        asyncio.run(member.snapshots.take_chunk(chunk, source))

    assert (len(set(member.chunks)), member.steps) == (4, ["store"] * 4)
