"""Guards of a turn that only rare moments reach: a deadline to the nanosecond, and failures of the disk."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Raw

from tests.kernel.balance import assert_all_balanced
from zactor.actor import Actor, on
from zactor.errors import DiskFailed
from zactor.message import Message, Opaque
from zactor.sim.disk import MemoryDisk
from zactor.sim.virtual import Virtual
from zactor.supervision import Supervision
from zactor.world import Append, Sync


class Work(Message[None]):
    pass


class Plain(Actor):
    def on_start(self) -> None:
        self.done = 0

    @on
    def work(self, message: Work) -> None:
        self.done += 1


class Pooled(Plain):
    @on(concurrency=2)
    async def work(self, message: Work) -> None:
        self.done += 1


class Batched(Plain):
    @on(batch=2)
    def work(self, messages: list[Work]) -> None:
        self.done += len(messages)


def started(kind: type[Actor], disk: MemoryDisk | None = None) -> tuple[Virtual, Any, Any]:
    virtual = Virtual()
    virtual.disk = disk or virtual.disk
    kernel = virtual.add("p")
    kernel.life.add("actor", kind)
    virtual.start()
    outside = virtual.outside("p")
    virtual.run()
    return virtual, kernel, outside


@pytest.mark.parametrize("kind", [Plain, Pooled, Batched])
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("left_ns", [0, 1])
@pytest.mark.parametrize("message", [Work(), Opaque(name=Work.wire, body=Raw(b"\x90"))])
def test_an_ask_is_begun_only_before_its_deadline(message, kind: type[Actor], count: int, left_ns: int) -> None:
    virtual, kernel, outside = started(kind)
    for _ in range(count):
        outside.ask(outside.to("actor"), message, 1.0)

    virtual.now_ns += 10**9 - left_ns  # the process was held up
    kernel.run()

    done = kernel.cells["actor"].actor.done
    assert (done, kernel.dead["expired"]) == ((count, 0) if left_ns else (0, count))
    assert_all_balanced(virtual)


class Careless(Actor):
    """Wants to go on after any error."""

    supervision = Supervision(directives=((Exception, "resume"),))

    @on
    async def work(self, message: Work) -> None:
        try:
            await self.disk.append("log", b"x")
            await self.disk.synced()
        except DiskFailed:
            self.log.info("caught")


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


def test_an_on_start_that_fails_is_never_resumed() -> None:
    starts = []

    class Unready(Plain):
        supervision = Careless.supervision

        def on_start(self) -> None:
            starts.append(self)
            assert len(starts) > 1
            super().on_start()

    virtual, _, outside = started(Unready)

    virtual.result(outside.ask(outside.to("actor"), Work()))

    assert [getattr(actor, "done", None) for actor in starts] == [None, 1]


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
