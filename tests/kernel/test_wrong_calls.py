"""A handler that uses the methods of `Actor` in a wrong way gets an error that names the mistake."""

import asyncio
import re
from unittest.mock import MagicMock

import pytest
from msgspec import Raw

from tests.kernel import basics
from tests.kernel.pools import Peek, Pool, Serial
from tests.kernel.scripted import Scripted, start_script
from tests.kernel.test_asks import Foreign
from tests.kernel.test_cancelling import Kept
from zactor import Actor, Opaque, Ref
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


def opaque(kind, **fields):
    return Opaque(name=kind.wire, body=Raw(b"\x90"), **fields)


def unrun(*_values):
    yield


def fail(error):
    raise error


@pytest.mark.parametrize(
    ("script", "pattern"),
    [
        (lambda me: me.cancel(me.sleep(1)), "cancel takes a timer"),
        (lambda me: me.cancel(me.foreign), "cancel takes a timer"),
        (lambda me: me.call(asyncio.sleep(0), 1), "got a coroutine and arguments"),
        (lambda me: me.in_thread(asyncio.sleep(0), a=1), "got a coroutine and arguments"),
        (lambda me: me.cancel(Foreign(None)), "cancel takes a timer"),
        (lambda me: me.forward(later := me.later(), me.ref, opaque(Peek), unrun, later) and later, "self.forward"),
        (lambda me: me.ask(Ref("other"), opaque(Peek), 0.001), r"Peek \S+ to other: no answer in time$"),
        (lambda _: fail(ValueError("x" * 20_000)), "x$"),
        (lambda _: fail(ValueError("x" * 20_001)), r"\(20,001 characters\)$"),
        (lambda me: me.call(), "takes a function or a coroutine, but got a NoneType"),
        (lambda me: me.iterate(5), "takes a function or an iterable, but got a int"),
        (lambda me: me.iterate([], 1), "but got a list"),
        (lambda me: me.iterate([], a=1), "but got a list"),
        (lambda me: me.map(me.ref, [], window=1.5), "window=1.5; expected a whole number"),
        (lambda me: me.map(me.ref, [], timeout_s=0), "expected a time above 0"),
        (lambda me: me.map(me.ref, 5), "not iterable"),
        (lambda me: me.spawn(Actor, "x" * 249), "256 characters"),
        (lambda me: me.ask(me.spawn(Actor, "x" * 248), Peek()), "handles nothing, not Peek"),
        (lambda me: me.ask(me.ref, basics.Slow(seconds=1)), r"tests.kernel.basics.* tests.kernel.pools"),
        (lambda me: me.stream(me.ref, opaque(Peek)), "Peek is not a Stream"),
        (lambda me: me.tell(Ref("far"), opaque(Peek, is_stream=True)), "Peek is a Stream"),
        (lambda me: anext(me.stream(me.ref, opaque(Peek, is_stream=True))), "not Opaque"),
        (lambda me: me.forward(None, Ref("far"), opaque(Peek, is_stream=True), print, 0), "Peek is a Stream"),
        pytest.param(lambda me: me.spawn(Kept), "Kept is durable", marks=pytest.mark.platform),
        (lambda me: setattr(me, "on_synced", task_after) or me.disk.commit(1) or me.sleep(0.005), "on_synced"),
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
        (lambda me: me.take_back(me.sleep(1)), None),
        (lambda me: me.cancel(me.sleep(1).id), False),
        (lambda me: me.then(me.ask_soon(lambda: 1 / 0), lambda *_: None) or me.sleep(1), None),
        (lambda me: (answers := me.map(me.ref, [Peek()])).close() or anext(answers, "ended"), "ended"),
        (lambda me: anext(me.iterate(MagicMock(return_value=[1]))), 1),  # both callable and iterable
        (lambda me: me.unwatch(me.ref), None),
    ],
)
def test_an_unusual_call_that_has_a_meaning_works(script, value: object) -> None:
    pool = Pool("near", Scripted)

    assert pool.outcomes([start_script(pool, script)]) == [value]
