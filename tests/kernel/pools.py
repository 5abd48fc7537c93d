"""Workers with `concurrency` and `batch`, a relay that forwards to them, and a world in which all are recorded."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from tests.kernel.balance import assert_all_balanced
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.debug.replays.replay import Replay
from zactor.errors import Cancelled, Failure, Refused
from zactor.kernel.scheduler import Kernel
from zactor.message import Message, Opaque, Ref
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Limited(Message[int]):
    n: int
    seconds: float = 1.0


class Serial(Message[int]):
    n: int
    seconds: float = 1.0


class Double(Message[int]):
    n: int


class Slow(Message[int]):
    n: int


class Parse(Message[int], idempotent=True):
    text: str


class Peek(Message[int]):
    pass


class Worker(Actor):
    def on_start(self) -> None:
        self.running = self.most = 0
        self.begun: list[int] = []
        self.cancelled: list[int] = []
        self.batches: list[list[int]] = []

    async def nap(self, numbers: list[int], seconds: float) -> None:
        self.begun += numbers
        try:
            await self.sleep(seconds)
        except Cancelled:
            self.cancelled += numbers
            raise

    @on(concurrency=3)
    async def limited(self, message: Limited) -> int:
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await self.nap([message.n], message.seconds)
        finally:
            self.running -= 1
        return 100 // message.n

    @on(shield=False)
    async def serial(self, message: Serial) -> int:
        await self.nap([message.n], message.seconds)
        return message.n

    @on(batch=100)
    def double(self, messages: list[Double]) -> list[int | Refused]:
        numbers = [each.n for each in messages]
        self.batches.append(numbers)
        if 666 in numbers:
            raise ValueError("bad input")
        return [Refused("negative") if n < 0 else 2 * n for n in numbers if n != 777]

    @on(batch=4)
    async def slow(self, messages: list[Slow]) -> list[int]:
        numbers = [each.n for each in messages]
        self.batches.append(numbers)
        await self.nap(numbers, 1.0)
        return numbers

    @on
    def parse(self, message: Parse) -> int:
        return int(message.text)

    @on
    def peek(self, message: Peek) -> int:
        return self.running


class Relay(Actor):
    """Forwards requests and their cancellations, as a balancer with one worker does."""

    worker: Ref[Opaque]

    def on_start(self) -> None:
        self.asks: dict[int, Awaitable[Opaque]] = {}
        self.runs: list[int] = []
        self.patient = 0

    @on(batch=64)
    def request(self, messages: list[Opaque], laters: list[Later[Opaque]]) -> None:
        self.runs.append(len(messages))
        for message, later in zip(messages, laters, strict=True):
            self.patient += later.is_patient
            self.asks[later.id] = self.forward(later, self.worker, message, self.done, later)

    def done(self, later: Later[Opaque], answer: Opaque | None, error: Exception | None) -> None:
        del self.asks[later.id]
        if answer is None:
            assert isinstance(error, Failure)
            later.fail(error)
        else:
            later.reply(answer)

    def on_given_up(self, message_id: int) -> None:
        self.cancel(self.asks[message_id])


PLACES = ("near", "far", "relayed", "relayed near")


class Pool:
    """A caller and a worker: in one process or in several, with or without a relay between them."""

    def __init__(self, place: str = "far", kind: type[Actor] = Worker, **options: Any) -> None:
        self.virtual = Virtual()
        self.homes = {name: "one" if "near" in place else name for name in ("caller", "relay", "worker")}
        self.is_recorded = "unrecorded" not in place
        self.sinks = {process: MemoryRecording() for process in self.homes.values()}
        for process, sink in self.sinks.items():
            kernel = self.virtual.add(process)
            if self.is_recorded:
                Recorder(kernel, sink)
        self.kernel("worker").life.add("worker", kind, **options)
        self.kernel("relay").life.add("relay", Relay, links={"worker": "worker"})
        self.virtual.start()
        self.virtual.run(0.01)
        self.caller = self.virtual.outside(self.homes["caller"])
        self.target = self.caller.to("relay" if "relayed" in place else "worker")

    def kernel(self, name: str) -> Kernel:
        return self.virtual.processes[self.homes[name]].kernel

    def actor(self, name: str = "worker") -> Any:
        return self.kernel(name).cells[name].actor

    def waiting(self) -> int:
        return self.kernel("worker").cells["worker"].waiting_count()

    def start(self, *messages: Message[Any], timeout_s: float = 1000.0) -> list[Any]:
        return [self.caller.ask(self.target, message, timeout_s) for message in messages]

    def cancel(self, *asks: Any) -> None:
        for ask in asks:
            self.caller.cancel(ask)

    def run(self, seconds: float = 0.01) -> None:
        self.virtual.run(seconds)

    def outcomes(self, asks: list[Any]) -> list[Any]:
        """The answer to each ask, or the name of its error."""
        for ask in asks:
            self.virtual.run(until=lambda ask=ask: ask.done)
        return [ask.value if ask.error is None else type(ask.error).__name__ for ask in asks]

    def ask(self, message: Message[Any]) -> Any:
        return self.virtual.result(self.start(message)[0])

    def logged(self, event: str) -> list[dict[str, Any]]:
        return [fields for _, _, name, fields in self.virtual.logs if name == event]

    def end(self, *others: str) -> None:
        """No message is lost, nothing is left behind, and the actors replay as they were recorded."""
        self.run(100.0)
        assert_all_balanced(self.virtual)
        for name in ("relay", "worker", *others):
            kernel = self.kernel(name)
            cell = kernel.cells[name]
            assert not any((kernel.serving, kernel.held_bytes, cell.tasks, cell.laters, cell.waiting_count()))
            assert cell.dispatcher is None or not cell.dispatcher.batches
            assert not self.is_recorded or Replay(self.sinks[self.homes[name]].read(), name).run().difference is None
