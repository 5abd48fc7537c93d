"""The state of a metadata server that was no Raft peer becomes that of a group of one, wherever that is cut short."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.metaserver.migrate import FormerBatch, FormerHead, bring_over
from nodes.files.metaserver.namespace import Namespace
from nodes.raft.storage import RaftDiskState, RaftStorage
from tests.nodes.raft.disks import Crash, StepDisk, run
from zactor.errors import Corrupt, DiskFull
from zactor.message import encode
from zactor.replication.log.snapshots import write_snapshot
from zactor.replication.messages import Submit
from zactor.replication.requests.session_records import encode_change, encode_open, encode_own
from zactor.replication.requests.sessions import Sessions
from zactor.storage.journal import Journal

pytestmark = pytest.mark.costly

MACHINE, NODE = "files.namespace", "metadata"
LOG: Any = SimpleNamespace(info=lambda _event, **_fields: None)
STEPS_MIN = 20


class Former:
    """A former metadata server: it writes a batch for each change."""

    def __init__(self) -> None:
        self.disk = StepDisk()
        self.sessions = Sessions(Namespace())
        self.index = self.number = 0
        self.journal = Journal(self.disk, "")
        run(self.begin(1))

    async def begin(self, number: int) -> None:
        self.number, self.journal = number, Journal(self.disk, f"journal.{number}")
        await self.journal.append(encode(FormerHead(2, number)))

    async def log(self, record: bytes, count: int = 1) -> Any:
        batch = FormerBatch(self.index + 1, count, self.index * 1_000, (record,))
        await self.journal.append(encode(batch))
        (answer,), _ = self.sessions.apply(batch.index, batch.time_ns, batch.records)
        self.index += count
        return answer

    async def snapshot(self) -> None:
        await self.begin(self.number + 1)
        head = FormerHead(2, self.number, self.index, (self.index - 1) * 1_000)
        await write_snapshot(self.disk, self.number, encode(head), self.sessions.snapshot())

    async def live(self, *, with_snapshot: bool) -> None:
        """A file is there, a put is in progress, and answers wait for their client."""
        await self.log(
            encode_own(encode((op.Format(7), op.Configure(1, 1 << 20), op.Report("s0", 3, "", 99, 0, 99_999))))
        )
        session = await self.log(encode_open())
        await self.log(self.change(session, 1, op.MakeFolder("/a"), op.Create("/a/b")))
        if with_snapshot:
            await self.snapshot()
        await self.log(self.change(session, 2, op.Begin((1_000,))))
        await self.disk.synced()
        await self.disk.sync_folder()

    @staticmethod
    def change(session: int, sequence: int, *operations: op.Operation) -> bytes:
        bodies = (encode(operations),)
        return encode_change(Submit(session=session, sequence=sequence, acknowledged_below=1, bodies=bodies))


def recovered(disk: StepDisk) -> tuple[Sessions, RaftDiskState]:
    """What a Raft peer finds."""
    sessions = Sessions(Namespace())

    def restore(parts: Iterable[bytes]) -> None:
        sessions.restore(parts)

    found = run(RaftStorage(disk, MACHINE).recover(restore))
    assert found is not None
    return sessions, found


@pytest.mark.parametrize("with_snapshot", [False, True])
@pytest.mark.parametrize("is_power_lost", [False, True])
def test_a_crash_at_any_step_loses_nothing(with_snapshot: bool, is_power_lost: bool) -> None:
    steps, is_done = 0, False
    while not is_done:
        former = Former()
        run(former.live(with_snapshot=with_snapshot))
        disk = former.disk
        disk.steps, disk.done = steps, 0
        try:
            run(bring_over(disk, MACHINE, NODE, Random(steps), LOG))
            is_done = True
        except Crash:
            if is_power_lost:
                disk.machine.lose_power()
        disk.steps = None
        run(bring_over(disk, MACHINE, NODE, Random(steps), LOG))

        sessions, found = recovered(disk)
        assert sessions.digest() == former.sessions.digest()
        assert found.head.members.voters == (NODE,)
        assert (found.head.applied, found.head.time_ns) == (former.index, (former.index - 1) * 1_000)
        steps += 1
    assert steps > STEPS_MIN


def test_a_disk_without_room_for_both_leaves_the_former_state() -> None:
    former = Former()
    run(former.live(with_snapshot=False))
    former.disk.machine.limit(300)
    with pytest.raises(DiskFull):
        run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))
    former.disk.machine.limit(None)

    run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))

    assert recovered(former.disk)[0].digest() == former.sessions.digest()


def test_damage_is_named_and_nothing_is_brought_over() -> None:
    former = Former()
    run(former.live(with_snapshot=True))
    former.disk.flip("snapshot.2", 400)
    names = former.disk.names

    with pytest.raises(Corrupt, match=r"all snapshots are damaged: snapshot\.2"):
        run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))

    assert former.disk.names == names


def test_the_state_of_a_raft_peer_and_an_empty_folder_are_left_alone() -> None:
    former = Former()
    run(former.live(with_snapshot=False))
    run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))
    for disk in (former.disk, StepDisk()):
        files = {key: bytes(content) for key, content in disk.machine.files.items()}

        run(bring_over(disk, MACHINE, NODE, Random(2), LOG))

        assert {key: bytes(content) for key, content in disk.machine.files.items()} == files
