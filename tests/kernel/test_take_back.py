"""Asks that are taken back: whoever has not begun never will, and whoever has goes on."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.basics import Work
from zactor.actor import Actor, on
from zactor.debug.replays.replay import Replay
from zactor.errors import Failure
from zactor.message import Message, Ref
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Both(Message[tuple[str, ...]]):
    """Ask for two things, and take this one back."""

    taken_back: int


class Worker(Actor):
    """Takes a while."""

    def on_start(self) -> None:
        self.begun: list[str] = []

    @on
    async def work(self, message: Work) -> str:
        self.begun.append(message.name)
        await self.sleep(1.0)
        return f"did {message.name}"


class Asker(Actor):
    worker: Ref[Work]

    @on
    async def both(self, message: Both) -> tuple[str, ...]:
        asked: list[Awaitable[str]] = [self.ask(self.worker, Work(name=name)) for name in ("first", "second")]
        await self.sleep(0.5)
        self.take_back(asked[message.taken_back])
        self.cancel(self.after(1.0, message))  # outputs, before which a replay wants this one
        return tuple([await outcome(each) for each in asked])


async def outcome(ask: Awaitable[str]) -> str:
    try:
        return await ask
    except Failure as error:
        return type(error).__name__


@pytest.mark.parametrize("worker_at", ["a", "b"])
@pytest.mark.parametrize(
    ("taken_back", "answers", "begun"),
    [(0, ("did first", "did second"), ["first", "second"]), (1, ("did first", "NotBegun"), ["first"])],
)
def test_only_what_nobody_has_begun_is_taken_back(
    worker_at: str, taken_back: int, answers: tuple[str, ...], begun: list[str]
) -> None:
    virtual = Virtual()
    for process in sorted({"a", worker_at}):
        virtual.add(process)
    kernel, back = virtual.processes["a"].kernel, virtual.processes[worker_at].kernel
    sink = MemoryRecording()
    Recorder(kernel, sink)
    kernel.life.add("asker", Asker, links={"worker": "worker"})
    back.life.add("worker", Worker)
    virtual.start()
    outside = virtual.outside("a")

    assert virtual.result(outside.ask(outside.to("asker"), Both(taken_back=taken_back))) == answers

    actor: Any = back.cells["worker"].actor
    assert actor.begun == begun
    virtual.run()
    assert_all_balanced(virtual)
    assert Replay(sink.read(), "asker").run().difference is None
