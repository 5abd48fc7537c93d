"""`Actor.iterate`: the items of a library's generator.

A generator that ran within the handler could block the process, and would run again in a replay. So the world runs the
generator, and each item is the recorded result of an operation. The world closes the generator when the actor drops the
iterator, or when the streaming handler ends.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Iterable
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from zactor.errors import Cancelled
from zactor.kernel.cell import Cell, Wait
from zactor.world import Given, Iterate, Iteration

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

A = TypeVar("A")


class IterationHandle:
    """The kernel's side of one generator in the world. Raises TypeError for a source that cannot give items."""

    def __init__(self, cell: Cell, source: object, values: tuple[object, ...], named: dict[str, object]) -> None:
        if isinstance(source, Iterable | AsyncIterable) and not callable(source) and not (values or named):
            source = Given(source)
        elif not callable(source):
            hint = "write self.iterate(function, arguments)"
            raise TypeError(f"self.iterate takes a function or an iterable, but got a {type(source).__name__}: {hint}")
        self._kernel: Kernel = cell.kernel
        self._cell = cell
        iteration = Iteration(self._kernel.waits.threads_of(cell))
        self._first: Iterate | None = Iterate(source, values, named, iteration)
        self._next = Iterate(source, (), {}, iteration)
        self._last = Iterate(source, (), {}, iteration, is_last=True)
        self.has_ended = False

    def take_next(self) -> Wait:
        """Begin to take the next item. The result is a list with the item, or an empty list at the end."""
        operation = self._first or self._next
        self._first = None
        return self._kernel.waits.operate(self._cell, operation, None)

    async def finish(self) -> None:
        """Close the generator, and wait until that is done. Raises the error of the generator's `finally`."""
        if not self.has_ended and self._first is None:
            self.has_ended = True
            await self._kernel.waits.operate(self._cell, self._last, None)

    def abandon(self) -> None:
        """Close the generator without waiting. The actor cannot observe that, so the tap is not told."""
        if not self.has_ended and self._first is None:
            self._kernel.world.begin(0, self._last)


class LibraryItems(Generic[A]):
    """The items of `Actor.iterate`, for `async for`. With `async with`, the end of the block closes the generator."""

    def __init__(self, handle: IterationHandle) -> None:
        self._handle = handle
        self._is_running = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> A:
        handle = self._handle
        if handle.has_ended:
            raise StopAsyncIteration
        if self._is_running:
            raise RuntimeError(
                "two handlers cannot read from the same self.iterate(...) at once: "
                "another handler is already waiting for the next item"
            )
        self._is_running = True
        try:
            items: list[A] = await handle.take_next()
        except (Cancelled, GeneratorExit):
            handle.abandon()
            raise
        except BaseException:
            handle.has_ended = True
            raise
        finally:
            self._is_running = False
        if not items:
            handle.has_ended = True
            raise StopAsyncIteration
        return items[0]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        if kind is GeneratorExit:  # the actor ends, and waits for nothing
            self._handle.abandon()
        else:
            await self._handle.finish()

    def __del__(self) -> None:
        self._handle.abandon()
