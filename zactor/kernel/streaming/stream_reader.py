"""The reading side of a stream.

Credit for each part that arrives would let a fast writer fill the memory of a slow reader. So `StreamInflow` returns
credit only for items that the reader has consumed. The inflow also sorts the parts, and compares their items with the
count in the writer's answer: a stream with a gap must not end as if complete.

Actors, clients and tests all read from an inflow. An actor gets each batch of parts as the result of a `Wait`, which is
recorded, so a replay needs no inflow.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

import msgspec

from zactor.errors import ActorStopped, AskTimeout, Cancelled, Failure, Unhandled
from zactor.kernel.asking.asks import note_wrong_answer
from zactor.kernel.cell import Wait
from zactor.kernel.connections.progress import reading_time_ns
from zactor.kernel.formats.layouts import Layout
from zactor.kernel.formats.timeline import ITEMS
from zactor.kernel.streaming.stream_parts import (
    ITEM_BYTES_MAX,
    PART_BYTES,
    WINDOW_BYTES,
    WINDOW_ITEMS,
    StreamCredit,
    StreamPart,
    read_items,
)
from zactor.message import Opaque, format_id
from zactor.units import format_duration

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

A = TypeVar("A")

HELD_BYTES_MAX = WINDOW_BYTES + PART_BYTES + ITEM_BYTES_MAX
"""A writer that is further ahead than this has ignored the credit."""


def _nothing() -> None:
    """Ignore news."""


class StreamInflow:
    """The parts of one stream that the reader has not taken. `on_news` is called when `take` has a new result."""

    def __init__(self, kernel: Kernel, wait: Wait, timeout_ns: int) -> None:
        self._kernel = kernel
        self.wait = wait
        self._timeout_ns = timeout_ns
        self.on_news: Callable[[], None] = _nothing
        self.wanted_token = 0  # of an actor's last `Wait` for parts
        self.unread: deque[Any] = deque()  # decoded items; the reader makes progress while these become fewer
        self._ready: deque[StreamPart] = deque()
        self._early: dict[int, StreamPart] = {}  # parts that have overtaken a large one
        # The totals of the parts that have arrived without a gap.
        self._parts = 0
        self._items = 0
        # An item is *held* from its arrival, *taken* by `take`, and *consumed* by the `take` after that.
        self._held_items = 0
        self._held_bytes = 0
        self._taken_items = 0
        self._taken_bytes = 0
        self._consumed_items = 0
        self._consumed_bytes = 0
        self._told = StreamCredit()  # the last credit that was sent
        self._seen_unread = 0  # the length of `unread` at the last check of progress
        self.deadline_ns = kernel.world.now_ns() + timeout_ns
        self.judges_reader = True  # whether a slow reader fails the stream; a gateway judges its callers itself
        self.has_ended = False
        self._error: BaseException | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self.has_ended or self._error is None, "an error ends the stream"
        assert self._told.items <= self._consumed_items, "credit is given only for consumed items"
        assert self._consumed_items - self._told.items < WINDOW_ITEMS // 2, "half a window of items earns credit"
        assert self._consumed_bytes - self._told.size < WINDOW_BYTES // 2, "half a window of bytes earns credit"
        assert all(number > self._parts for number in self._early), "a part is early only behind a gap"
        for number, part in enumerate(self._ready, self._parts - len(self._ready)):
            assert part.number == number, "the reader gets the parts in their order"
        if self.wait.is_pending:  # else parts may have been dropped
            ready = sum(part.count for part in self._ready)
            early = sum(part.count for part in self._early.values())
            assert self._items == self._consumed_items + self._taken_items + ready, "no item is lost or read twice"
            assert self._held_items == self._taken_items + ready + early, "an item is held until it is consumed"
            assert self._held_items <= WINDOW_ITEMS, "a writer that ignores the credit is stopped"

    @property
    def name(self) -> str:
        """The name, id and target of the stream's message, for errors."""
        message: Any = self.wait.message
        wire = message.name if message.__class__ is Opaque else message.wire
        return f"{wire} {format_id(self.wait.id)} to {self.wait.target and self.wait.target.name}"

    @property
    def has_got_items(self) -> bool:
        """Whether any item has arrived."""
        return self._items > 0

    def note_wrong_item(self, problem: Exception) -> None:
        """Tell the witness of the process, if any, that the reader cannot read an item."""
        if self.wait.target is not None:
            note_wrong_answer(self._kernel, self.wait.target.name, self.wait.message.__class__, problem)

    def on_part(self, part: StreamPart) -> None:
        """Take a part that has arrived."""
        self._held_items += part.count
        self._held_bytes += part.size
        if self._held_items > WINDOW_ITEMS or self._held_bytes > HELD_BYTES_MAX:
            self.stop(Unhandled(f"{self.name}: the writer sent more items than the reader had allowed"))
            return
        if part.number < self._parts or part.number in self._early:
            self.stop(Unhandled(f"{self.name}: part {part.number} of the stream has arrived twice"))
            return
        self.deadline_ns = self._kernel.world.now_ns() + self._timeout_ns
        if part.number == self._parts and not (self._early or part.is_large):  # a shortcut for the usual case
            self._ready.append(part)
            self._parts += 1
            self._items += part.count
            self.on_news()
            return
        self._early[part.number] = part
        has_large = False
        while (part_in_order := self._early.pop(self._parts, None)) is not None:
            self._ready.append(part_in_order)
            self._parts += 1
            self._items += part_in_order.count
            has_large = has_large or part_in_order.is_large
        if has_large:  # the writer ends the stream only after each large part is confirmed
            self._send_credit()
        if self._ready:
            self.on_news()

    def on_answer(self, wait: Wait) -> None:
        """Take the end of the stream: the count of items, or a failure."""
        self._kernel.streams.inflows.pop(wait.id, None)
        wait.reader = None
        wait.notify = None
        if self.has_ended:
            return
        self.has_ended = True
        self._error = wait.error
        if wait.error is None and ((count := _count_in(wait.value)) != self._items or self._early):
            self._error = Unhandled(
                f"{self.name}: the stream ended after {count} items; {self._items} arrived in order"
            )
        self.on_news()

    def has_news(self) -> bool:
        """Return whether `take` has parts, the end or a failure."""
        return self.has_ended or bool(self._ready)

    def take(self) -> list[StreamPart] | None:
        """Return the next parts: [] at the end, and None if there is nothing yet. Raises the stream's failure.

        Calling again means that the earlier parts are consumed. One call takes about half a window, so that the writer
        can fill the other half meanwhile.
        """
        if self._taken_items:
            self._consume()
        if not self._ready:
            if self._error is not None:
                raise self._error
            return [] if self.has_ended else None
        parts = []
        while self._ready and self._taken_items < WINDOW_ITEMS // 2 and self._taken_bytes < WINDOW_BYTES // 2:
            parts.append(part := self._ready.popleft())
            self._taken_items += part.count
            self._taken_bytes += part.size
        self._seen_unread = self._taken_items
        return parts

    def _consume(self) -> None:
        self._held_items -= self._taken_items
        self._held_bytes -= self._taken_bytes
        self._consumed_items += self._taken_items
        self._consumed_bytes += self._taken_bytes
        self._taken_items = 0
        self._taken_bytes = 0
        self._seen_unread = 0
        self.deadline_ns = self._kernel.world.now_ns() + self._timeout_ns
        items = self._consumed_items - self._told.items
        size = self._consumed_bytes - self._told.size
        if items >= WINDOW_ITEMS // 2 or size >= WINDOW_BYTES // 2:
            self._send_credit()

    def _send_credit(self) -> None:
        self._told = StreamCredit(self._consumed_items, self._consumed_bytes, self._parts)
        self._kernel.streams.send_credit(self.wait, self._told)

    def check_progress(self, now_ns: int) -> None:
        """Fail the stream at the deadline, unless the reader has taken single items since the last check.

        Such items extend the deadline by at least the time that the rule of progress allows for their bytes.
        """
        waits_for_reader = bool(self._taken_items or self._ready)
        if self._seen_unread != len(self.unread):
            size = self._taken_bytes * (self._seen_unread - len(self.unread)) // max(1, self._taken_items)
            self._seen_unread = len(self.unread)
            self.deadline_ns = now_ns + max(self._timeout_ns, reading_time_ns(size))
            return
        if waits_for_reader and not self.judges_reader:
            self.deadline_ns = now_ns + self._timeout_ns
            return
        what = "its reader took no item" if waits_for_reader else "no item came"
        self.stop(AskTimeout(f"{self.name}: {what} within {format_duration(self._timeout_ns)}"))

    def stop(self, error: Failure) -> None:
        """Cancel the handler. The reader gets the parts that have arrived, and then the error."""
        self._kernel.surroundings.cancel_stream(self.wait, error)

    def close(self, error: Failure) -> None:
        """Cancel the handler, and drop all parts. A reader that has not had all items gets the error."""
        if self._ready or self.unread or not self.has_ended:
            self.has_ended = True
            self._error = error
        self._ready.clear()
        self._early.clear()
        self.unread.clear()
        self.stop(error)
        self.on_news()


def _count_in(answer: Any) -> object:
    if answer.__class__ is not Opaque:
        return answer
    try:
        return msgspec.msgpack.decode(answer.body, type=int)
    except msgspec.MsgspecError:
        return "an unknown number of"


class StreamItems(Generic[A]):
    """The decoded items of one stream: the base of the readers for actors, clients and tests."""

    def __init__(self, inflow: StreamInflow) -> None:
        self._inflow = inflow
        self._unread = inflow.unread  # the same deque: `check_progress` and `close` of the inflow use it
        self._kind = inflow.wait.message.__class__
        self._failure: Failure | None = None  # the reader's own: a bad item, or `close`

    @property
    def id(self) -> int:
        """The id of the request that opened this stream. Pass it to `zactor trace`."""
        return self._inflow.wait.id

    def _decode(self, parts: list[StreamPart]) -> None:
        """Add the items of parts to the unread items. A bad item ends the stream."""
        try:
            for part in parts:
                read_items(self._kind, part, self._unread.extend)
        except Exception as problem:  # an item may check itself, with its own code and errors
            self._failure = Unhandled(f"an item of {self._inflow.name}: {problem}")
            self._inflow.note_wrong_item(problem)
            self._inflow.stop(self._failure)

    def _fill(self) -> bool | None:
        """Make sure that there are unread items. Return False at the end, and None if there are none yet."""
        while not self._unread:
            if self._failure is not None:
                raise self._failure
            parts = self._inflow.take()
            if not parts:
                return None if parts is None else False
            self._decode(parts)
        return True

    def _closed(self) -> Failure:
        return ActorStopped(f"{self._inflow.name}: its reader has closed the stream")


class ActorStream(StreamItems[A]):
    """An async iterator over the items of `Actor.stream`.

    To stop reading early, call `close` or leave the `async with` block. Either cancels the handler that produces the
    items.
    """

    def __init__(self, inflow: StreamInflow) -> None:
        super().__init__(inflow)
        self._batches = _Batches(inflow)
        inflow.on_news = self._batches  # the inflow must not keep this object alive
        self._has_ended = False
        self._is_in_block = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> A:
        while not self._unread:
            if self._failure is not None:
                raise self._failure
            if self._has_ended:
                raise StopAsyncIteration
            await self._next_batch()
        item: A = self._unread.popleft()
        return item

    async def _next_batch(self) -> None:
        wait = self._batches.wanted()
        wait.cell.kernel.observers.waiting(wait, ITEMS, self.id)
        try:
            rows = await wait
        except Failure as failure:
            self._failure = self._failure or failure
            return
        except Cancelled:
            if not self._is_in_block:  # else `__aexit__` closes the stream
                self.close()
            raise
        if self._batches.wait is wait and self._failure is None:  # else another handler has taken the same batch
            self._batches.wait = None
            self._has_ended = not rows
            self._decode([_part_in(row) for row in rows])

    def close(self) -> None:
        """Stop reading, and cancel the handler that produces the items. A further read raises `ActorStopped`."""
        if not self._has_ended:
            self._failure = self._failure or self._closed()
            self._inflow.close(self._failure)

    async def __aenter__(self) -> Self:
        self._is_in_block = True
        return self

    async def __aexit__(self, *_error: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()


class _Batches:
    """Settles an actor's `Wait` for the next parts as soon as the inflow has any."""

    def __init__(self, inflow: StreamInflow) -> None:
        self._inflow = inflow
        self._cell = inflow.wait.cell
        self.wait: Wait | None = None

    def wanted(self) -> Wait:
        """Return the `Wait` for the next parts."""
        if self.wait is None:
            self.wait = self._cell.kernel.waits.wait(self._cell)
            self._inflow.wanted_token = self.wait.id
            self()
        return self.wait

    def __call__(self) -> None:
        kernel = self._cell.kernel
        wait = self.wait
        if wait is None or wait.id not in kernel.pending:
            return
        try:
            parts = self._inflow.take()
        except Failure as failure:
            kernel.surroundings.settle_stream(wait, None, failure)
        else:
            if parts is not None:
                kernel.surroundings.settle_stream(wait, [_row_of(part) for part in parts], None)


def _row_of(part: StreamPart) -> list[bytes]:
    """Return a part as a list of bytes, which a recording keeps at little cost."""
    mark, text = part.layout or ("", b"")
    return [part.count.to_bytes(2, "big"), part.items, mark.encode(), text, *part.blobs]


def _part_in(row: list[bytes]) -> StreamPart:
    count, items, mark, text, *blobs = row  # recordings have such rows, so the order must stay
    return StreamPart(
        0, int.from_bytes(count, "big"), items, tuple(blobs), Layout(mark.decode(), text) if mark else None
    )
