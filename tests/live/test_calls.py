"""Each call and each step of a generator completes exactly once, also around a cancellation or a close."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextvars import copy_context
from typing import Any
from unittest.mock import Mock

import pytest

from tests.live.loops import in_loop
from tests.live.running import PATIENCE_S
from zactor.live.calls import LibraryCalls
from zactor.world import Call, Given, InThread, Iterate, Iteration, Threads


class Calls(LibraryCalls):
    def __init__(self) -> None:
        self.outcomes: asyncio.Queue[tuple[int, Any]] = asyncio.Queue()
        self._iteration = Iteration(None)
        super().__init__(lambda token, value, error: self.outcomes.put_nowait((token, _shown(value, error))))

    def step(self, token: int, function: Callable[[], Any], *, is_last: bool = False) -> None:
        self.begin(token, Iterate(function, (), {}, self._iteration, is_last), copy_context())


def _shown(value: Any, error: BaseException | None) -> Any:
    return value if error is None else type(error).__name__


@pytest.fixture
@contextlib.asynccontextmanager
async def calls() -> AsyncIterator[Calls]:
    with contextlib.closing(Calls()) as calls:
        async with asyncio.timeout(PATIENCE_S):
            yield calls
        assert calls.outcomes.empty()


@in_loop
async def test_an_interrupted_call_completes_and_a_cancelled_one_does_not(calls: Calls) -> None:
    for token in (1, 2):
        calls.begin(token, Call(asyncio.Event().wait, ()), copy_context())
    await asyncio.sleep(0)

    calls.cancel(1)
    calls.interrupt(2)

    assert await calls.outcomes.get() == (2, "CallCancelled")


@pytest.mark.parametrize(("call", "outcome"), [((int, ("7",)), 7), ((asyncio.sleep, (0, 7)), "CallCancelled")])
@in_loop
async def test_an_interrupt_spares_a_thread_but_reaches_the_coroutine_that_it_returns(calls, call, outcome) -> None:
    calls.begin(1, InThread(*call, threads=Threads("worker", 1, shares_loop=True)), copy_context())
    calls.interrupt(1)
    calls.cancel(2)
    assert await calls.outcomes.get() == (1, outcome)


@pytest.mark.invariants_of("LibraryCalls")
@pytest.mark.parametrize("is_interrupted", [False, True])
@in_loop
async def test_a_shared_thread_is_abandoned_from_its_cancellation_until_it_returns(calls, is_interrupted) -> None:
    has_begun, may_end, is_freed = threading.Event(), threading.Event(), asyncio.Event()

    def work() -> None:
        has_begun.set()
        may_end.wait(PATIENCE_S)

    calls.on_thread_freed = is_freed.set
    calls.begin(1, InThread(work, ()), copy_context())
    has_begun.wait(PATIENCE_S)
    assert calls.abandoned() == []

    if is_interrupted:
        calls.interrupt(1)
    calls.cancel(1)
    assert calls.abandoned() == [work]

    may_end.set()
    await is_freed.wait()
    assert calls.abandoned() == []


def blocking_with_bad_end() -> Iterator[int]:
    try:
        yield 7
    finally:
        raise KeyError


async def async_with_bad_end() -> AsyncIterator[int]:
    try:
        yield 7
    finally:
        raise KeyError


@pytest.mark.invariants_of("LiveIteration")
@pytest.mark.parametrize("generator", [blocking_with_bad_end, async_with_bad_end])
@pytest.mark.parametrize("is_closed_early", [False, True])
@in_loop
async def test_the_error_at_the_end_of_a_generator_is_reported_and_later_operations_end(
    calls, generator, is_closed_early
):
    outcomes = []
    for token, is_last in enumerate((False, is_closed_early, False, True), 1):
        calls.step(token, generator, is_last=is_last)
        outcomes.append(await calls.outcomes.get())

    assert outcomes == [
        (1, [7]),
        (2, "KeyError"),
        (3, "RuntimeError"),
        (4, "KeyError" if is_closed_early else None),
    ]


@in_loop
async def test_a_close_fails_the_step_that_waits_and_a_second_close_does_not_cut_the_cleanup_short(calls) -> None:
    waits, cleans, may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()
    cleaned = []

    async def silent() -> AsyncIterator[object]:
        try:
            waits.set()
            yield await asyncio.Event().wait()
        finally:
            cleans.set()
            cleaned.append(await may_end.wait())

    calls.step(1, silent)
    await waits.wait()
    calls.step(2, silent, is_last=True)
    await cleans.wait()
    calls.step(3, silent, is_last=True)
    may_end.set()

    assert [await calls.outcomes.get() for _ in range(3)] == [(1, "RuntimeError"), (2, None), (3, None)]
    assert cleaned


@pytest.mark.parametrize(
    ("is_async", "how", "threads", "expected"),
    [
        (False, "called", None, ["iterate"] * 3),
        (False, "called", Threads("a", 1), ["in_thread of a"] * 3),
        (False, "given", None, ["MainThread", "iterate"]),
        (True, "called", None, ["iterate", "MainThread", "MainThread"]),
        (True, "given", None, ["MainThread"] * 2),
        (True, "given, and awaitable", None, ["MainThread"] * 2),
        (True, "awaited", None, ["MainThread"] * 3),
    ],
)
@in_loop
async def test_a_source_is_made_read_and_closed_in_its_thread_and_a_given_one_stays_open(
    calls, is_async, how, threads, expected
):
    places = []

    def note(result: Any = None) -> Any:
        places.append(threading.current_thread().name.removesuffix("_0"))
        return result

    async def rows(_cursor: object) -> AsyncIterator[int]:
        yield note(7)

    methods = {"__aiter__": rows} if is_async else {"__iter__": lambda _: iter([note(7)])}
    if "awaitable" in how:
        methods["__await__"] = lambda _: iter(())
    source = type("Cursor", (), {"__init__": lambda _: note(), "close": lambda _: note(), **methods})
    if how != "called":
        source = Given(source() if "given" in how else asyncio.sleep(0, source()))
    calls._iteration = Iteration(threads)
    for token, items in ((1, [7]), (2, [])):
        calls.step(token, source)
        assert await calls.outcomes.get() == (token, items)
    calls.begin(3, InThread(asyncio.sleep, (0, "usable"), threads=threads), copy_context())
    assert (await calls.outcomes.get(), places) == ((3, "usable"), expected)


@in_loop
async def test_a_source_that_fails_to_close_fails_its_last_step_and_closed_calls_begin_nothing(calls: Calls) -> None:
    source = Mock(return_value=Mock(__iter__=lambda _: iter(()), close=Mock(side_effect=KeyError)))
    calls.step(1, source)
    assert await calls.outcomes.get() == (1, "KeyError")
    calls.close()
    calls.step(2, source)
    await asyncio.sleep(0)
