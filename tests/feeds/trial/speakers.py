"""The writers, the readers and the invariant of feeds-trial.yaml.

Each call of a step's function notes in `calls` what it really emits, and returns its place there. Its owner then emits
a `Verdict` with that result. So a reader's words can be compared with those of the one attempt that has counted.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from zactor import (
    Actor,
    Attempt,
    Failure,
    Keyed,
    Message,
    NoSuchEntity,
    Ref,
    Refused,
    Reset,
    RunParked,
    Workflow,
    Workload,
    on,
    start_of,
)
from zactor.durability.feeds.messages import FeedPage, ReadFeed
from zactor.workflows.messages import RetryRun

WORDS = 3
PARALLEL = 2

ROUND_S = 0.45
"""The time for one read, with the pause after it. Readers are then now waiting, and now behind."""


@dataclass(frozen=True)
class Word:
    step: int
    call: int
    index: int


@dataclass(frozen=True)
class Opening:
    """A step begins. The steps of a feed have numbers from 0 on."""

    step: int


@dataclass(frozen=True)
class Verdict:
    """A step has ended: by that call of its function, or with None by an error."""

    step: int
    call: int | None


class Speak(Message[None]):
    """Asks for parallel steps, of which the first fails so often. With `first`, a run goes on in a second history."""

    failures: int
    pause_s: float
    first: int = 0


class Spoke(Message[None]):
    step: int
    result: int | None = None
    error: str = ""


@dataclass
class _Call:
    fails: bool
    words: list[Word] = field(default_factory=list)

    def next_word(self, step: int, number: int) -> Word:
        if self.fails and len(self.words) == WORDS - 1:
            raise ConnectionError("the model is away")
        self.words.append(Word(step, number, len(self.words)))
        return self.words[-1]


class _Feed(NamedTuple):
    address: str
    run: int


calls: list[_Call] = []
seen: dict[_Feed, list[tuple[int, Any]]] = {}
"""The most that any reader has read of each feed."""
violations: list[str] = []


def in_thread(step: int, order: Speak, attempt: Attempt) -> int:
    number = len(calls)
    calls.append(_Call(attempt.number <= order.failures))
    for _ in range(WORDS):
        attempt.emit(calls[number].next_word(step, number))
        time.sleep(order.pause_s)
    return number


async def on_loop(step: int, order: Speak, attempt: Attempt) -> int:
    number = len(calls)
    calls.append(_Call(False))
    for _ in range(WORDS):
        await asyncio.sleep(order.pause_s * 0.7)
        await attempt.emit(calls[number].next_word(step, number))
    return number


class Talk(Workflow):
    async def run(self, order: Speak) -> None:
        await self.gather(self._speak(in_thread, order.first, order), self._speak(on_loop, order.first + 1, order))
        if not order.first:
            self.continue_as_new(Speak(failures=0, pause_s=order.pause_s, first=PARALLEL))

    async def _speak(self, function: Any, step: int, order: Speak) -> None:
        self.emit(Opening(step))
        try:
            self.emit(Verdict(step, await self.step(function, step, order, retries=1, pause_s=0.1)))
        except ConnectionError:
            self.emit(Verdict(step, None))


class Radio(Actor, durable=True):
    def on_start(self) -> None:
        self.begun = 0
        self.ended = 0

    @on
    def speak(self, order: Speak) -> None:
        for function in (in_thread, on_loop) if self.begun == self.ended else ():
            self.emit(Opening(self.begun))
            self.step(function, self.begun, order, then=Spoke(step=self.begun), retries=1, pause_s=0.1)
            self.begun += 1

    @on
    def spoke(self, message: Spoke) -> None:
        self.ended += 1
        self.emit(Verdict(message.step, message.result))


class Room(Radio, durable=True, keyed=True):
    pass


@dataclass
class _Screen:
    """The view that one reader has of one feed. `marks` are the rare cases that the reader has met."""

    after: int = 0
    run: int = 0
    floor: int = 0  # the last offset of the run before
    count: int = 0
    begun: int = 0
    is_over: bool = False
    open_steps: set[int] = field(default_factory=set)
    words: dict[int, Word] = field(default_factory=dict)
    marks: set[str] = field(default_factory=set)

    def take(self, address: str, page: FeedPage) -> None:
        known = seen.setdefault(_Feed(address, page.run), [])
        self.run = page.run
        for each in page.items:
            item = each.value()
            if self.count == len(known):
                known.append((each.offset, item))
            _expect(known[self.count] == (each.offset, item), f"{address}: {item} was {known[self.count]} before")
            _expect(each.offset > max(self.after, self.floor), f"{address}: the offset of {item} has not grown")
            if 0 < self.after < each.offset - 1:
                self.marks.add("offsets_jumped")
            self.count += 1
            self.after = each.offset
            self._show(address, item)
        self.is_over = page.is_end
        if page.is_end:
            _expect(self.begun == 2 * PARALLEL and not self.open_steps, f"{address} has ended before its last item")
            self.marks.add("run_ended")

    def _show(self, address: str, item: Opening | Word | Verdict | Reset) -> None:
        if isinstance(item, Opening):
            _expect(item.step == self.begun, f"{address}: {item} has come after {self.begun} steps")
            self.open_steps.add(item.step)
            self.begun += 1
        elif isinstance(item, Reset):
            self._reset(address, item)
        elif isinstance(item, Word):
            _expect(item.step in self.open_steps, f"{address}: {item} has come outside of its step")
            _expect(all(each.call == item.call for each in self._of(item.step)), f"{address}: no reset before {item}")
            self.words[self.after] = item
        else:
            emitted = [] if item.call is None else calls[item.call].words
            _expect(item.step in self.open_steps, f"{address}: {item} has come twice")
            _expect(self._of(item.step) == emitted, f"{address} shows {self._of(item.step)}, and not {emitted}")
            self.open_steps.discard(item.step)

    def _reset(self, address: str, reset: Reset) -> None:
        for offset in [each for each in self.words if reset.takes_back(each)]:
            word = self.words.pop(offset)
            _expect(word.step in self.open_steps, f"{address}: {word} was taken back after its step had succeeded")
            self.marks.add("failure_taken_back" if calls[word.call].fails else "loss_taken_back")
        if len(reset.ranges) > 1:
            self.marks.add("parallel_items_kept")

    def _of(self, step: int) -> list[Word]:
        return [word for word in self.words.values() if word.step == step]


def _expect(is_right: bool, otherwise: str) -> None:
    if not is_right:
        violations.append(otherwise)


class ReadersSeeWhatSucceeded:
    """With the resets applied, each reader has what the successful attempts emitted. No item that was read is lost."""

    def __init__(self) -> None:
        calls.clear()
        seen.clear()
        violations.clear()

    def __call__(self, _actors: Mapping[str, Actor]) -> str | None:
        return violations[0] if violations else None


class Follow(Message[None]):
    address: str


class Listener(Workload):
    """Waits at all three feeds, and gives work to a writer that has none."""

    talks: Keyed[Speak]
    rooms: Keyed[Speak]
    radio: Ref[Speak]
    last_client = "./speakers.py:LastListener"

    async def run(self) -> None:
        self.tell(self.ref, Follow(address="talks:1"))
        self.tell(self.ref, Follow(address="rooms:1"))
        await self.follow(Follow(address="radio"))

    @on(interleave=True)
    async def follow(self, message: Follow) -> None:
        address = message.address
        screen = _Screen()
        while True:
            next_ns = self.now_ns() + ROUND_S * 1e9
            with contextlib.suppress(Failure):
                if not screen.open_steps:
                    order = Speak(failures=self.rng.choice((0, 0, 1, 2)), pause_s=self.rng.choice((0.6, 1.1)))
                    await self._do(address, start_of(order, again=screen.is_over) if "talks" in address else order)
                screen = await self._read(address, screen, waits=True)
            await self.sleep(max(0, next_ns - self.now_ns()) / 1e9)

    async def _read(self, address: str, screen: _Screen, *, waits: bool) -> _Screen:
        try:
            screen.take(address, await self._do(address, ReadFeed(after=screen.after, run=screen.run, waits=waits)))
        except RunParked:  # its step was lost in many kills
            await self._do(address, RetryRun())
        except Refused as refusal:
            is_replaced = isinstance(refusal, NoSuchEntity) and "a new run" in str(refusal)
            _expect(is_replaced or not screen.after, f"an item was read before its commit, or is lost: {refusal}")
            self.log.info("run_replaced" if is_replaced else "run_missing")
            return _Screen(floor=screen.after, is_over=not is_replaced)
        for mark in sorted(screen.marks):
            self.log.info(mark)
        screen.marks.clear()
        return screen

    async def _do(self, address: str, message: Message[Any]) -> Any:
        operation = self.invoke("read" if isinstance(message, ReadFeed) else "write", key=address)
        try:
            answer = await self.ask(Ref(address), message, ROUND_S)
        except Failure as failure:
            self.unknown(operation, failure)
            raise
        self.answered(operation)
        return answer


class LastListener(Listener):
    """Reads each feed from its start, until the run is done. All that others have read must still be there."""

    async def run(self) -> None:
        for address in ("talks:1", "rooms:1", "radio"):
            screen = _Screen()
            while True:
                with contextlib.suppress(Failure):
                    screen = await self._read(address, screen, waits=False)
                    if screen.is_over or "talks" not in address:
                        break
                await self.sleep(0.5)
            _expect(screen.count == len(seen.get(_Feed(address, screen.run), ())), f"{address} has lost its last items")
        for violation in violations:  # no node may have another turn, after which the invariant would speak
            self.bad_answer(violation)
