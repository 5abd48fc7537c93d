"""A handler that uses the methods of `Actor` in a wrong way gets an error that names the mistake."""

import asyncio
import re

import pytest

from tests.kernel.pools import Peek, Pool, Serial
from tests.kernel.scripted import Scripted, start_script
from zactor.errors import Refused

ADVICE = r"a handler cannot await asyncio directly; it goes through self.call. In {}.py:\d+ write: [^;]*$"


async def second(first, then):
    await first
    await then


async def task_after(awaitable):
    await awaitable
    yield Peek()


async def library_with_its_own_error(_actor):
    try:
        await asyncio.sleep(0)
    except TypeError as error:
        found = error
    raise OSError("lost") from ExceptionGroup("tasks", [found])


def fail(error):
    raise error


@pytest.mark.parametrize(
    ("script", "pattern"),
    [
        (lambda me: me.cancel(me.sleep(1)), "cancel takes a timer"),
        (lambda me: me.cancel(me.foreign), "cancel takes a timer"),
        (lambda me: me.call(asyncio.sleep(0), 1), "got a coroutine and arguments"),
        (lambda me: me.in_thread(asyncio.sleep(0), a=1), "got a coroutine and arguments"),
        (lambda me: me.call(), "takes a function or a coroutine, but got a NoneType"),
        (lambda me: me.iterate(5), "takes a function or an iterable, but got a int"),
        (lambda me: me.iterate([], 1), "but got a list"),
        (lambda me: me.iterate([], a=1), "but got a list"),
        (lambda me: me.map(me.ref, [], window=1.5), "window=1.5; expected a whole number"),
        (lambda me: me.map(me.ref, [], timeout_s=0), "expected a time above 0"),
        (lambda me: me.foreign, "worker awaited what outside-2 waits for"),
        (lambda me: second(me.sleep(0), me.foreign), "worker awaited what"),
        (lambda me: anext(me.map(me.ref, task_after(me.foreign))), "worker awaited what"),
        (lambda me: anext(me.map(me.ref, task_after(asyncio.sleep(0)))), "cannot await asyncio directly"),
        (lambda _: asyncio.sleep(0), "DirectAwait: " + ADVICE.format("scripted")),
        (library_with_its_own_error, "OSError: lost; " + ADVICE.format("test_wrong_calls")),
        (lambda _: asyncio.ensure_future(5), "is required; " + ADVICE.format("test_wrong_calls")),
        (lambda _: asyncio.Semaphore(-1), "must be >= 0$"),
        (lambda _: fail(RuntimeError("no running event loop")), "loop; " + ADVICE.format("test_wrong_calls")),
        (lambda _: fail(ValueError("no running event loop")), "loop$"),
        (lambda _: fail(RuntimeError("a bug")), "a bug$"),
        (lambda me: me.in_thread(fail, RuntimeError("no running event loop")), "loop$"),
        (lambda me: me.ask_soon(lambda: fail(Refused("no message"))), "^no message$"),
        (lambda me: second(me.sleep(1), me.ask_soon(lambda: 1 / 0)), "ZeroDivisionError"),
    ],
)
def test_the_asker_reads_what_was_wrong(script, pattern: str) -> None:
    pool = Pool("near", Scripted)
    other = pool.kernel("worker").life.spawn(Scripted, "other")
    pool.actor().foreign = pool.caller.ask(other, Serial(n=1))

    assert re.search(pattern, str(start_script(pool, script).error))


@pytest.mark.parametrize(
    ("script", "value"),
    [
        (lambda me: me.call(me.ask(me.ref, Peek())), 0),
        (lambda me: me.call(function=dict, a=1), {"a": 1}),
        (lambda me: me.call(dict, function=1), {"function": 1}),
        (lambda me: me.unwatch(me.ref), None),
    ],
)
def test_an_unusual_call_that_has_a_meaning_works(script, value: object) -> None:
    pool = Pool("near", Scripted)

    assert pool.outcomes([start_script(pool, script)]) == [value]
