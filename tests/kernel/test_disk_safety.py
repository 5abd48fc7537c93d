"""A sync covers each changed file, and a failed disk ends the process."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.working import Careless, Work, started
from zactor.actor import Actor, on
from zactor.errors import DiskFailed
from zactor.sim.disk import MemoryDisk
from zactor.world import Append, Sync


class Raising(Careless):
    @on
    def work(self, message: Work) -> None:
        raise DiskFailed("a library has met a failed disk")


@pytest.mark.parametrize(("kind", "failing"), [(Careless, Append), (Careless, Sync), (Raising, ())])
def test_a_failed_disk_ends_the_process_whatever_the_actor_does_about_it(kind: type[Actor], failing: Any) -> None:
    class Failing(MemoryDisk):
        def perform(self, operation: Any) -> Any:
            if isinstance(operation, failing):
                raise DiskFailed("input/output error")
            return super().perform(operation)

    virtual, kernel, outside = started(kind, Failing())

    outside.say("actor", Work())
    virtual.run()

    assert "failed" in (kernel.fatal or "")


def test_a_sync_covers_each_changed_file_although_its_folder_was_synced() -> None:
    synced = []

    class Noting(MemoryDisk):
        def perform(self, operation: Any) -> Any:
            if isinstance(operation, Sync):
                synced.append(set(operation.files))
            return super().perform(operation)

    class Changing(Actor):
        @on
        async def work(self, message: Work) -> None:
            disk = self.disk
            disk.write("written", 0, b"x")
            disk.truncate("cut", 0)
            disk.append("removed", b"x")
            disk.remove("removed")
            disk.append("new", b"x")
            disk.rename("new", "renamed")
            disk.sync_folder()
            await disk.synced()
            disk.rename("written", "sub/moved")
            disk.sync_folder()
            await disk.synced()

    virtual, _, outside = started(Changing, Noting())

    virtual.result(outside.ask(outside.to("actor"), Work()))

    assert synced == [{"written", "cut", "renamed"}, {"sub/moved"}]
