"""After a failed sync, only the error reaches an actor. No handler of the process begins any more, in any world."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path
from typing import Any

import pytest

from tests.live.lone_process import as_before, reports_of  # noqa: F401 - a fixture
from tests.live.running import PATIENCE_S
from zactor.actor import Actor, on
from zactor.debug.replays.replay import Replay
from zactor.errors import DiskFailed
from zactor.kernel.scheduler import Kernel
from zactor.live.book import Book, BookEntry
from zactor.live.process import NodeProcess
from zactor.message import Message, Ref
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.heap import SECOND_NS
from zactor.sim.instant import InstantSimulation
from zactor.sim.light.world import LightSimulation
from zactor.sim.world import Knobs, Simulation
from zactor.supervision import Supervision

SEEN: list[str] = []


class Put(Message[None]):
    number: int


class Tick(Message[None]):
    pass


class Writer(Actor):
    """Has a second record in its mailbox and a timer due when the sync of the first record fails."""

    supervision = Supervision(directives=((Exception, "stop"),))

    def on_start(self) -> None:
        SEEN.clear()
        self.tell(self.ref, Put(number=1))
        self.tell(self.ref, Put(number=2))

    @on
    async def put(self, message: Put) -> None:
        SEEN.append(f"put {message.number}")
        self.disk.append("log", b"x")
        try:
            await self.disk.synced()
        except DiskFailed:
            self.heard()
            raise

    def heard(self) -> None:
        SEEN.append("error")
        self.after(0, Tick())
        self.tell(Ref("neighbour"), Tick())

    @on
    def tick(self, message: Tick) -> None:
        SEEN.append("timer")

    def on_turn_end(self) -> None:
        self.log.info("turn_ended")
        if "error" in SEEN:
            SEEN.append("on_turn_end")

    def on_stop(self) -> None:
        SEEN.append("on_stop")


class Repeater(Writer):
    """Catches the error, and writes the record again."""

    def heard(self) -> None:
        super().heard()
        self.disk.append("log", b"x")


class Wrapper(Writer):
    """Raises another error, for which its policy would stop it."""

    def heard(self) -> None:
        super().heard()
        raise RuntimeError("cannot save")


class Pooled(Writer):
    """The second record waits for the place of the first."""

    @on(concurrency=1)
    async def put(self, message: Put) -> None:
        await super().put(message)


class Committer(Writer):
    """Awaits no sync, and has a handler that waits for something else."""

    @on
    async def put(self, message: Put) -> None:
        SEEN.append(f"put {message.number}")
        self.disk.append("log", b"x")
        self.disk.commit(1)
        await self.ask(Ref("neighbour"), Put(number=0))
        SEEN.append("resumed")

    def on_disk_failed(self, error: Exception) -> None:
        self.heard()


class Reporter(Writer):
    """Has synced by means of a library, and reports that failure itself."""

    @on
    def put(self, message: Put) -> None:
        SEEN.append(f"put {message.number}")
        self.disk.append("log", b"x")
        self.heard()
        raise DiskFailed("the library's sync failed")


class Child(Actor):
    def on_start(self) -> None:
        SEEN.append("child")


class Parent(Writer):
    """Answers the error with a child."""

    def heard(self) -> None:
        super().heard()
        self.spawn(Child)


class CalledBack(Writer):
    """Gets the error in a callback, while a second callback waits."""

    def on_start(self) -> None:
        SEEN[:] = ["put 1"]
        self.disk.append("log", b"x")
        self.then(self.disk.synced(), self.saved)

    def saved(self, _value: object, _error: Exception | None) -> None:
        self.heard()
        self.then(self.sleep(0), lambda *_: SEEN.append("callback"))


class TimedReporter(Reporter):
    """Has two timers that are due together."""

    def on_start(self) -> None:
        SEEN.clear()
        self.after(0.01, Put(number=1))
        self.after(0.01, Put(number=2))


class WokenReporter(Reporter):
    """Has two handlers that wake together."""

    @on(interleave=True)
    async def put(self, message: Put) -> None:
        await self.sleep(0.01)
        super().put(message)


class BatchReporter(Reporter):
    """Has a second batch in its mailbox."""

    @on(batch=1)
    def put(self, messages: list[Put]) -> None:
        super().put(messages[0])


class CallbackReporter(Reporter):
    """Has two callbacks that are due together."""

    def on_start(self) -> None:
        SEEN.clear()
        self.then(self.sleep(0.01), lambda *_: self.put(Put(number=1)))
        self.then(self.sleep(0.01), lambda *_: self.put(Put(number=2)))


class Neighbour(Actor):
    @on(interleave=True)
    async def put(self, message: Put) -> None:
        while "error" not in SEEN:
            await self.sleep(0.001)

    @on
    def tick(self, message: Tick) -> None:
        SEEN.append("neighbour")


KINDS = [Writer, Repeater, Wrapper, Pooled, Committer, Parent, CalledBack]
KINDS += [Reporter, TimedReporter, WokenReporter, BatchReporter, CallbackReporter]


def begin(kernel: Kernel, kind: type[Actor]) -> None:
    kernel.life.add("writer", kind)
    kernel.life.add("neighbour", Neighbour)
    kernel.life.start()


def failing(world: type[Simulation]) -> tuple[Simulation, Kernel]:
    """Return a simulation without a launcher, so that nobody ends its failed process."""
    sim: Any = world(1, Knobs() if world is Simulation else Knobs(sync_ns=0), 0)
    sim.wakings_max = 10_000
    kernel = sim.boot("p", 1, 1).kernel
    sim.machines["p"].failing_syncs = 1
    return sim, kernel


@pytest.fixture
def broken_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_handle: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr("zactor.live.state.disk.sync_data", fail)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("world", [Simulation, InstantSimulation, LightSimulation])
def test_no_handler_begins_after_a_failed_sync_in_a_simulation(world: type[Simulation], kind: type[Actor]) -> None:
    sim, kernel = failing(world)

    begin(kernel, kind)
    sim.run_until(sim.now_ns + SECOND_NS)

    assert SEEN == ["put 1", "error"]
    assert "sync failed" in (kernel.fatal or "")


@pytest.mark.live
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("broken_disk")
def test_no_handler_begins_while_a_live_process_ends_for_a_failed_sync(tmp_path: Path, kind: type[Actor]) -> None:
    async def scenario(process: NodeProcess) -> None:
        begin(process.world.kernel, kind)
        await asyncio.wait_for(process.ended(), PATIENCE_S)
        await process.stop()

    reports_of(tmp_path, scenario)

    assert SEEN == ["put 1", "error"]
    assert [each.read_bytes() for each in tmp_path.rglob("log")] == [b"x"]


@pytest.mark.live
@pytest.mark.usefixtures("broken_disk")
def test_a_sync_that_fails_during_a_stop_ends_that_stop(tmp_path: Path) -> None:
    class Saver(Actor):
        async def on_stop(self) -> None:
            await self.disk.replace("note", b"x")

    class Slow(Actor):
        async def on_stop(self) -> None:
            await self.sleep(3600)

    async def scenario(process: NodeProcess) -> None:
        process.world.kernel.cells["a"].kind = Saver
        process.world.kernel.cells["b"].kind = Slow
        process.use_book(Book(1, "run", {"a": "p", "b": "p"}, {"p": BookEntry(1, 1, None)}))
        await asyncio.wait_for(process.stop(), PATIENCE_S)
        assert "Input/output error" in (process.failure or "")

    reports_of(tmp_path, scenario, "a", "b")


@pytest.mark.parametrize("kind", KINDS)
def test_the_last_turn_is_replayed_as_it_was(tmp_path: Path, kind: type[Actor]) -> None:
    sim, kernel = failing(Simulation)
    recorder = Recorder(kernel, Mapped(tmp_path / "p.rec", 0, 0))
    begin(kernel, kind)
    sim.run_until(sim.now_ns + SECOND_NS)
    recorder.close()

    outcome = Replay(read(tmp_path / "p.rec"), "writer", kind).run()

    assert outcome.difference is None
    assert SEEN == ["put 1", "error"]
