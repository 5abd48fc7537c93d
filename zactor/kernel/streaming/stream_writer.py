"""The writing side of a stream: drives the generator of a handler, and sends the items as parts.

A generator has to pause when the reader's credit is used up, and when other actors have waited long enough. But credit
and time are in no recording: a handler that looked at either would pause at other items in a replay.

So the handler decides only by *grants*. A grant has the totals of items and bytes up to which the handler may go, and
the length of a *burst*: the items to yield without a pause. The kernel computes a grant from credit and time
(`_grant`), and delivers the grant as the result of a `Wait`, which is recorded. To the scheduler, the writer is an
ordinary interleaved handler.
"""

from __future__ import annotations

import contextlib
import types
from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING, Any

from msgspec import Raw

from zactor.errors import Cancelled, Refused, TooLarge
from zactor.kernel.cell import Cell, Mail, Wait
from zactor.kernel.formats.layouts import answer_layout
from zactor.kernel.formats.timeline import READER
from zactor.kernel.formats.wire import split_answer
from zactor.kernel.streaming.stream_iterate import IterationHandle
from zactor.kernel.streaming.stream_parts import (
    ARRAY_BYTES,
    ITEM_BYTES_MAX,
    PART_BYTES,
    WINDOW_BYTES,
    WINDOW_ITEMS,
    StreamCredit,
    StreamPart,
    item_kind,
    joined,
)
from zactor.kernel.tap import digest_of
from zactor.values.wire.codec import SCALARS, encoded

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

BURST_NS = 1_000_000
"""The time that a burst should take. The items of a generator that never awaits leave only between bursts."""

_END = object()


class StreamWriter:
    """Runs one handler that yields. `run` is the coroutine that the kernel sees."""

    def __init__(self, cell: Cell, mail: Mail, generator: AsyncGenerator[object, None]) -> None:
        self._kernel: Kernel = cell.kernel
        self._cell = cell
        self._mail = mail
        self.generator = generator
        self._item_kind = item_kind(mail.message.__class__)
        self._layout = answer_layout(self._item_kind)
        self.iterations: list[IterationHandle] = []  # those of `self.iterate`, which end with the handler
        # The handler's own state.
        self._bodies: list[bytes] = []  # of the next part
        self._part_bytes = ARRAY_BYTES
        self._parts = 0  # sent so far, as are the next two
        self._items = 0
        self._bytes = 0
        self._large_parts = 0  # the count of parts up to the last large one
        self._items_max = WINDOW_ITEMS  # the last grant, with the next two
        self._bytes_max = WINDOW_BYTES
        self._burst_max = 1
        self._burst = 0  # items since the handler last waited
        self._stop: BaseException | None = None  # `Cancelled` or `GeneratorExit`, once it was thrown
        # The kernel's state, which a replay does not have.
        self._credit = StreamCredit()
        self._waiting: Wait | None = None
        self._is_ending = False
        self._burst_began_ns = self._kernel.world.now_ns()
        self._next_burst_max = 1

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self._part_bytes == ARRAY_BYTES + sum(map(len, self._bodies)), "the size of the next part is counted"
        assert self._stop is not None or not self._bodies, "all items leave before the handler waits"
        assert self._large_parts <= self._parts <= self._items, "each part has an item"
        assert self._credit.items <= self._items, "credit counts only for items that were sent"
        assert self._items <= self._items_max, "the handler yields no more items than its grant allows"
        assert self._burst <= self._burst_max, "the handler pauses after each burst"
        assert self._large_parts or not self._is_ending, "the end waits only for large parts"

    async def run(self) -> int:
        """Send all items of the generator, and return their count."""
        ask = self._mail.ask
        streams = self._kernel.streams
        if ask is None:
            raise Refused(
                f"{type(self._mail.message).__name__} is a Stream, but it was sent without a reader for its items; "
                "use stream(...) to send the message and read the items"
            )
        streams.sources[ask.process, ask.id] = self
        try:
            await self._pump()
        except GeneratorExit:  # the actor ends, and waits for nothing
            for iteration in self.iterations:
                iteration.abandon()
            raise
        except BaseException:
            with contextlib.suppress(Cancelled):  # the error of the handler is still to be reported
                await self._finish()
            raise
        else:
            await self._finish()
        finally:
            streams.sources.pop((ask.process, ask.id), None)
        return self._items

    @types.coroutine
    def _pump(self) -> Generator[Wait, None, None]:
        """Take items until the generator ends. An error of the kernel is raised at the generator's `yield`.

        `async for` would hide the generator's awaits, and the items before an await have to leave at once.
        """
        generator: Any = self.generator
        advance = generator.asend(None)
        while True:
            try:
                wait = advance.send(None)
            except StopIteration as ready:
                item = ready.value
            except StopAsyncIteration:
                break
            else:
                item = yield from self._suspended(advance, wait)
            if item is _END:
                break
            if self._stop is not None:  # the generator has caught it, and yields again
                yield from self._close()
                break
            try:
                self._add(item)
                item = None  # a thousand writers that wait must not each keep their last item
                if self._is_spent():
                    yield from self._pause()
            except BaseException as thrown:
                self._note(thrown)
                advance = generator.athrow(thrown)
            else:
                advance = generator.asend(None)
        if self._stop is not None:  # a generator that returns after that has not given all its items
            raise self._stop

    def _suspended(self, advance: Any, wait: Wait) -> Generator[Wait, None, object]:
        """Pass the generator's waits to the kernel until the next `yield`. Return the item, or `_END`."""
        while True:
            self._send_part()
            error = None
            try:
                yield wait
            except BaseException as thrown:
                error = thrown
                self._note(thrown)
            self._burst = 0
            self._burst_began_ns = self._kernel.now_ns
            try:
                wait = advance.send(None) if error is None else advance.throw(error)
            except StopIteration as ready:
                return ready.value
            except StopAsyncIteration:
                return _END
            finally:
                del error  # its traceback has this frame

    def _close(self) -> Generator[Wait, None, None]:
        advance: Any = self.generator.aclose()
        try:
            wait = advance.send(None)
        except StopIteration:
            return
        yield from self._suspended(advance, wait)

    def _note(self, thrown: BaseException) -> None:
        if isinstance(thrown, Cancelled | GeneratorExit):
            self._stop = type(thrown)()

    async def _finish(self) -> None:
        """Send the last part. Wait until no thread works for the handler, and no part can be overtaken by the end."""
        self._send_part()
        for iteration in self.iterations:
            await iteration.finish()
        if self._large_parts and self._stop is None:
            self._is_ending = True
            await self._granted()

    # --- items and parts
    def _add(self, item: object) -> None:
        """Add an item to the next part. Raises `TooLarge`, and TypeError for a value that cannot be sent."""
        blobs: tuple[bytes, ...] = ()
        if item.__class__ not in SCALARS:
            item, blobs = split_answer(item, self._item_kind)
        body = encoded(item)
        size = len(body)
        if blobs or self._part_bytes + size > PART_BYTES:
            whole = size + sum(map(len, blobs))
            if whole > ITEM_BYTES_MAX:
                raise TooLarge(f"an item has {whole} bytes, but the limit is {ITEM_BYTES_MAX}: yield it in pieces")
            self._send_part()
        self._bodies.append(body)
        self._part_bytes += size
        self._burst += 1
        if blobs:
            self._send_part(blobs)

    def _is_spent(self) -> bool:
        """Return whether the last grant allows no further item."""
        return (
            self._burst >= self._burst_max
            or self._items + len(self._bodies) >= self._items_max
            or self._bytes + self._part_bytes >= self._bytes_max
        )

    def _send_part(self, blobs: tuple[bytes, ...] = ()) -> None:
        if not self._bodies:
            return
        kernel = self._kernel
        part = StreamPart(self._parts, len(self._bodies), joined(self._bodies), blobs, self._layout)
        self._bodies = []
        self._part_bytes = ARRAY_BYTES
        self._parts += 1
        self._items += part.count
        self._bytes += part.size
        if part.is_large:
            self._large_parts = self._parts
        if kernel.tap is not None:
            kernel.output(self._cell, "items", (Raw(part.items), *map(digest_of, blobs)))
        kernel.streams.send_part(self._cell, self._mail, part)

    # --- grants
    def _pause(self) -> Generator[Wait, None, None]:
        """Give up the turn, and wait for the next grant."""
        self._send_part()
        self._items_max, self._bytes_max, self._burst_max = yield from self._granted()
        self._burst = 0
        self._burst_began_ns = self._kernel.world.now_ns()

    @types.coroutine
    def _granted(self) -> Generator[Wait, None, Any]:
        """Wait for `_grant`. The speed of a full burst decides the length of the next burst."""
        kernel = self._kernel
        if self._burst >= self._burst_max:
            fitting = self._burst * BURST_NS // max(1, kernel.world.now_ns() - self._burst_began_ns)
            self._next_burst_max = max(1, min(fitting, 8 * self._burst, self._cell.turn_messages))
        wait = kernel.waits.wait(self._cell)
        kernel.observers.waiting(wait, READER)
        self._waiting = wait
        kernel.ask_soon(self._cell, self._on_turn_end, 0)  # a grant before that would be handled in the same turn
        try:
            return (yield from wait.__await__())
        except Cancelled:
            kernel.surroundings.settle_stream(wait, None, None)  # no credit will come
            raise

    def _on_turn_end(self) -> None:
        """Let the parts leave now: the next item may keep the process busy for long."""
        self._kernel.streams.flush(self._cell, self._mail)
        self._grant()

    def on_credit(self, credit: StreamCredit) -> None:
        """Take the reader's totals, cut to the items and bytes that were sent."""
        self._credit = StreamCredit(min(credit.items, self._items), min(credit.size, self._bytes), credit.parts)
        self._grant()

    def _grant(self) -> None:
        """Let a waiting handler go on, if the credit and the outbox allow more items."""
        kernel = self._kernel
        wait = self._waiting
        credit = self._credit
        if wait is None or wait.id not in kernel.pending:
            return
        items_max = credit.items + WINDOW_ITEMS
        bytes_max = credit.size + WINDOW_BYTES
        if self._is_ending:
            if credit.parts >= self._large_parts:
                kernel.surroundings.settle_stream(wait, None, None)
        elif self._items < items_max and self._bytes < bytes_max:
            is_large = self._large_parts > 0
            if kernel.streams.has_capacity(self._mail, is_large=is_large):
                kernel.surroundings.settle_stream(wait, [items_max, bytes_max, self._next_burst_max], None)
            else:
                kernel.streams.await_capacity(self._mail, self._grant, is_large=is_large)
