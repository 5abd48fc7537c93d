"""Streams in virtual time: within a process, between two, and through a balancer."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from datetime import date
from typing import Any

import pytest

from nodes.balancer.actor import Broker
from tests.kernel.balance import assert_balanced
from zactor.actor import Actor, on
from zactor.errors import ActorFailed, ActorStopped, AskTimeout, Cancelled, Failure, Refused, Unhandled
from zactor.kernel.streaming.stream_parts import WINDOW_BYTES, WINDOW_ITEMS
from zactor.message import MESSAGE_SIZE_MAX, Bulk, Message, Ref, Stream
from zactor.sim.guards.escapes import SimulationEscape
from zactor.testing import Stage


class Count(Stream[int]):
    count: int = 1 << 60
    pause_s: float = 0.0
    then: str = ""


class Blocks(Stream[bytes]):
    sizes: tuple[int, ...]
    refuses: bool = False


class Page(Message[None]):
    day: date
    words: list[str]
    scan: Bulk = b""


class Pages(Stream[Page]):
    pass


class Words(Stream[str]):
    text: str
    how: str = "blocking"


class Ping(Message[str]):
    pass


CLOSED: list[str] = []


def words_of(text: str) -> Iterator[str]:
    try:
        for word in text.split():
            if word == "boom":
                raise ValueError("no such word")
            yield word
    finally:
        CLOSED.append(text)


async def words_from_afar(text: str) -> AsyncIterator[str]:
    yield text


class Source(Actor):
    def on_start(self) -> None:
        self.yielded = self.running = 0
        self.events: list[str] = []

    @on(interleave=True)
    async def numbers(self, message: Count) -> AsyncIterator[int]:
        self.running += 1
        try:
            for number in range(message.count):
                if message.pause_s:
                    await self.sleep(message.pause_s)
                self.yielded += 1
                yield number
            if message.then == "refuse":
                raise Refused("that is all")
            if message.then == "fail":
                raise ValueError("a bug")
            if message.then == "text":
                yield "no number"
            if message.then == "object":
                yield object()
        except Cancelled:
            self.events.append("cancelled")
            if message.then == "yield again":
                yield -1
            if message.then != "return":
                raise
        finally:
            if message.then == "clean up":
                await self.sleep(1)
            self.running -= 1
            self.events.append("finally")

    @on(concurrency=200)
    async def blocks(self, message: Blocks) -> AsyncIterator[bytes]:
        for index, size in enumerate(message.sizes):
            self.yielded += 1
            yield bytes([index % 256]) * size
        if message.refuses:
            raise Refused("that is all")

    @on(interleave=True)
    async def pages(self, message: Pages) -> AsyncIterator[Page]:
        words = ["a"]
        yield Page(day=date(2026, 1, 2), words=words)
        words.append("b")
        yield Page(day=date(2026, 1, 3), words=words, scan=b"x" * 100_000)

    @on(interleave=True)
    async def words(self, message: Words) -> AsyncIterator[str]:
        function = words_from_afar if message.how == "async" else words_of
        words = self.iterate(function(message.text)) if message.how == "given" else self.iterate(function, message.text)
        self.kept = words
        async for word in words:
            yield word

    @on
    def ping(self, message: Ping) -> str:
        return "pong"


class Read(Message[list[Any]]):
    count: int = 1 << 60
    wanted: int = -1
    then: str = ""
    how: str = "with"
    pause_s: float = 0.0


class Reader(Actor):
    source: Ref[Count]

    @on(interleave=True)
    async def read(self, message: Read) -> list[Any]:
        got: list[Any] = []
        order = Count(count=message.count, then=message.then, pause_s=message.pause_s)
        try:
            if message.how == "ask":
                await self.ask(self.source, order)
            elif message.how == "tell":
                self.tell(self.source, order)
            elif message.how == "plain":
                self.stream(self.source, Ping())
            elif message.how == "with":
                async with self.stream(self.source, order) as numbers:
                    async for number in numbers:
                        got.append(number)
                        if len(got) == message.wanted:
                            break
            else:
                async for number in self.stream(self.source, order):
                    got.append(number)
                    if len(got) == message.wanted:
                        break
        except (Failure, TypeError) as error:
            got.append(f"{type(error).__name__}: {error}")
        return got


PLACES = {
    "apart": {},
    "together": {"source": "one", "reader": "one"},
    "by a balancer": {"pool": "pool"},
    "by a balancer beside its worker": {"source": "one", "pool": "one"},
    "by a balancer beside both": {"source": "one", "pool": "one", "reader": "one"},
}


@pytest.fixture(params=[pytest.param(name, marks=[pytest.mark.extra] * ("beside" in name)) for name in PLACES])
def target(request: pytest.FixtureRequest, virtual: Stage) -> Iterator[str]:
    """The node to ask for streams. Afterwards no kernel has anything left of any stream."""
    places = PLACES[request.param]
    virtual.add("source", Source, process=places.get("source", ""))
    name = "pool" if "pool" in places else "source"
    if name == "pool":
        virtual.add("pool", Broker, process=places["pool"], workers=["source"])
    virtual.add("reader", Reader, process=places.get("reader", ""), source=name)
    yield name
    virtual.run(2)
    for kernel in virtual._backend.kernels().values():
        assert (kernel.pending, kernel.serving, kernel.streams.inflows) == ({}, {}, {})
        assert_balanced(kernel)


def outcome(items: Iterator[Any]) -> tuple[list[Any], Failure | None]:
    got = []
    try:
        for item in items:
            got.append(item)
    except Failure as failure:
        return got, failure
    return got, None


# --- items, and the end
def test_items_come_once_and_in_order(virtual: Stage, target: str) -> None:
    for count in (0, 1, 2, WINDOW_ITEMS, WINDOW_ITEMS + 1, 1000):
        assert list(virtual.stream(target, Count(count=count))) == list(range(count))
        assert virtual.ask("reader", Read(count=count)) == list(range(count))


def test_an_item_leaves_when_its_handler_waits(virtual: Stage, target: str) -> None:
    numbers = virtual.stream(target, Count(count=3, pause_s=1))
    began_ns = virtual.now_ns

    assert [(virtual.now_ns - began_ns) // 10**8 for _ in numbers] == [10, 20, 30]


def test_an_item_is_a_copy_with_its_types_and_its_bulk(virtual: Stage, target: str) -> None:
    assert list(virtual.stream(target, Pages())) == [
        Page(day=date(2026, 1, 2), words=["a"]),
        Page(day=date(2026, 1, 3), words=["a", "b"], scan=b"x" * 100_000),
    ]


@pytest.mark.parametrize("refuses", [False, True])
def test_small_items_and_the_end_wait_for_large_ones(virtual: Stage, target: str, refuses: bool) -> None:
    sizes = (10, 62_000, 5, 2 << 20, 0, 70_000, 1)

    got, failure = outcome(virtual.stream(target, Blocks(sizes=sizes, refuses=refuses)))

    assert got == [bytes([index]) * size for index, size in enumerate(sizes)]
    assert type(failure) is (Refused if refuses else type(None))


@pytest.mark.parametrize(
    ("then", "kind", "text"),
    [
        ("refuse", Refused, "that is all"),
        ("fail", ActorFailed, "ValueError: a bug"),
        ("text", Unhandled, "Expected `int`, got `str`"),
        ("object", ActorFailed, "object"),
    ],
)
def test_a_failure_comes_after_the_items_before_it(
    virtual: Stage, target: str, then: str, kind: type, text: str
) -> None:
    got, failure = outcome(virtual.stream(target, Count(count=300, then=then)))

    assert (got, type(failure)) == (list(range(300)), kind)
    assert text in str(failure)


def test_an_actor_gets_the_failure_after_the_items(virtual: Stage, target: str) -> None:
    assert virtual.ask("reader", Read(count=2, then="refuse")) == [0, 1, "Refused: that is all"]


def test_an_item_above_8_mib_fails_the_stream(virtual: Stage, target: str) -> None:
    got, failure = outcome(virtual.stream(target, Blocks(sizes=(3, MESSAGE_SIZE_MAX, 3))))

    assert (len(got), type(failure)) == (1, ActorFailed)
    assert "yield it in pieces" in str(failure)


# --- credit
def test_a_slow_reader_slows_its_handler_and_nobody_else(virtual: Stage, target: str) -> None:
    with virtual.stream(target, Count()) as numbers:
        for taken in range(1, 1000):
            next(numbers)
            if taken % 50 == 1:
                virtual.run(0.1)
                assert taken < virtual.actor("source").yielded <= taken + WINDOW_ITEMS
        assert virtual.ask(target, Ping()) == "pong"
        assert list(virtual.stream(target, Count(count=500))) == list(range(500))


def test_a_handler_is_at_most_a_mebibyte_and_one_item_ahead(virtual: Stage, target: str) -> None:
    with virtual.stream(target, Blocks(sizes=(100_000,) * 50)) as blocks:
        virtual.run(1)
        assert virtual.actor("source").yielded == WINDOW_BYTES // 100_000 + 1
        assert len(list(blocks)) == 50


@pytest.mark.extra
def test_more_full_streams_than_an_outbox_holds_lose_no_client(virtual: Stage, target: str) -> None:
    streams = [virtual.stream(target, Blocks(sizes=(900_000, 900_000))) for _ in range(40)]

    assert [len(list(each)) for each in streams] == [2] * 40


# --- a reader that leaves
@pytest.mark.parametrize("pause_s", [0, 0.1], ids=["at its yield", "at its await"])
def test_a_reader_that_leaves_cancels_the_handler(virtual: Stage, target: str, pause_s: float) -> None:
    with virtual.stream(target, Count(pause_s=pause_s)) as numbers:
        next(numbers)
    virtual.run(0.05)

    assert virtual.actor("source").events == ["cancelled", "finally"]
    with pytest.raises(ActorStopped, match="its reader has closed the stream"):
        next(numbers)


@pytest.mark.parametrize("how", ["with", "for"])
def test_an_actor_that_leaves_its_loop_cancels_the_handler(virtual: Stage, target: str, how: str) -> None:
    assert virtual.ask("reader", Read(wanted=3, how=how)) == [0, 1, 2]
    virtual.settle()

    assert virtual.actor("source").events == ["cancelled", "finally"]


def test_a_stream_that_is_closed_at_once_leaves_no_handler(virtual: Stage, target: str) -> None:
    virtual.stream(target, Count(pause_s=100)).close()
    virtual.run(1)

    assert virtual.actor("source").running == 0


@pytest.mark.parametrize("then", ["yield again", "return", "clean up"])
def test_a_cancelled_handler_ends_whatever_it_does(virtual: Stage, target: str, then: str) -> None:
    with virtual.stream(target, Count(then=then)) as numbers:
        next(numbers)
    virtual.run(1.5)

    assert virtual.actor("source").events == ["cancelled", "finally"]
    assert virtual.logged("handler_failed") == []


# --- time
def test_the_timeout_is_for_each_item_and_not_for_the_stream(virtual: Stage, target: str) -> None:
    assert len(list(virtual.stream(target, Count(count=30, pause_s=4), timeout_s=5))) == 30

    began_ns = virtual.now_ns
    with pytest.raises(AskTimeout, match="no item came within 5s"):
        next(virtual.stream(target, Count(pause_s=6), timeout_s=5))
    assert (virtual.now_ns - began_ns) // 10**8 == 50


def test_a_reader_that_takes_single_items_makes_progress(virtual: Stage, target: str) -> None:
    got = []
    for number in virtual.stream(target, Count(count=400), timeout_s=1):
        got.append(number)
        virtual.run(0.9 if number in range(130, 140) else 0)

    assert got == list(range(400))


def test_a_reader_that_takes_nothing_loses_the_stream(virtual: Stage, target: str) -> None:
    numbers = virtual.stream(target, Count(), timeout_s=1)
    virtual.run(3)

    assert virtual.actor("source").running == 0
    got, failure = outcome(numbers)
    assert (got, type(failure)) == (list(range(WINDOW_ITEMS)), AskTimeout)
    assert "its reader took no item within 1s" in str(failure)


def test_a_stream_that_has_arrived_whole_waits_for_its_reader(virtual: Stage, target: str) -> None:
    numbers = virtual.stream(target, Count(count=5), timeout_s=1)
    virtual.run(10)

    assert list(numbers) == list(range(5))


# --- a library's generator
@pytest.fixture
def source(virtual: Stage) -> Stage:
    virtual.add("source", Source)
    virtual.add("reader", Reader, source="source")
    CLOSED.clear()
    return virtual


@pytest.mark.parametrize("how", ["blocking", "given"])
def test_iterate_gives_the_items_and_the_error_of_a_generator(source: Stage, how: str) -> None:
    assert list(source.stream("source", Words(text="a b c", how=how))) == ["a", "b", "c"]

    got, failure = outcome(source.stream("source", Words(text="a boom", how=how)))
    assert got == ["a"]
    assert "ValueError: no such word" in str(failure)


def test_the_end_of_a_stream_closes_a_generator_that_the_actor_still_holds(source: Stage) -> None:
    with source.stream("source", Words(text="a " * 1000)) as words:
        next(words)
    source.settle()

    assert len(CLOSED) == 1


def test_an_async_generator_needs_a_stand_in(source: Stage) -> None:
    _, failure = outcome(source.stream("source", Words(text="a b", how="async")))
    assert f"{SimulationEscape.__name__}: self.iterate(words_from_afar) needs a stand-in" in str(failure)

    source.stand_ins[words_from_afar] = str.split
    assert list(source.stream("source", Words(text="a b", how="async"))) == ["a", "b"]


# --- errors of authors
@pytest.mark.parametrize("how", ["ask", "tell"])
def test_a_stream_is_neither_asked_nor_told(virtual: Stage, target: str, how: str) -> None:
    virtual.ask("reader", Read(count=1))  # the fast paths know the class now

    assert virtual.ask("reader", Read(count=1, how=how)) == [
        "TypeError: Count is a Stream: read its items with stream(...), since it has no single answer"
    ]


def test_a_plain_message_is_not_streamed(source: Stage) -> None:
    assert source.ask("reader", Read(how="plain")) == [
        "TypeError: Ping is not a Stream: use ask(...) instead of stream(...)"
    ]


def test_a_class_that_is_a_stream_on_one_side_only_is_refused(virtual: Stage, target: str) -> None:
    class OldCount(Message[int], wire=Count.wire):
        count: int = 0

    class NewPing(Stream[str], wire=Ping.wire):
        pass

    with pytest.raises(Unhandled):
        virtual.ask(target, OldCount())
    with pytest.raises(Unhandled):
        list(virtual.stream(target, NewPing()))
    assert virtual.actor("source").events == []


async def yields(self: Actor, message: Count) -> AsyncIterator[int]:
    yield 1


async def yields_text(self: Actor, message: Count) -> AsyncIterator[str]:
    yield ""


def blocks(self: Actor, message: Count) -> Iterator[int]:
    yield 1


async def returns(self: Actor, message: Count) -> int:
    return 1


async def yields_for_one(self: Actor, message: Ping) -> AsyncIterator[str]:
    yield ""


async def yields_for_many(self: Actor, messages: list[Count]) -> AsyncIterator[int]:
    yield 1


@pytest.mark.parametrize(
    ("function", "options", "durable", "text"),
    [
        (yields, {}, False, r"write @on\(interleave=True\) or @on\(concurrency=8\)"),
        (
            yields_text,
            {"interleave": True},
            False,
            r"returns .*AsyncIterator\[str\], but Count .* AsyncIterator\[int\]",
        ),
        (blocks, {}, False, "write `async def` with `yield`.*self.iterate"),
        (returns, {"interleave": True}, False, "write `async def` with `yield`"),
        (yields_for_one, {"interleave": True}, False, r"class Ping\(Stream\[str\]\)"),
        (yields_for_many, {"batch": 2}, False, "a batch handler cannot stream"),
        (yields, {"interleave": True}, True, "a durable actor"),
    ],
)
def test_a_wrong_handler_is_refused_with_its_fix(
    function: Callable[..., Any], options: dict[str, Any], durable: bool, text: str
) -> None:
    with pytest.raises(TypeError, match=f"Wrong.{function.__name__}.*{text}"):
        type("Wrong", (Actor,), {"__module__": __name__, "handle": on(**options)(function)}, durable=durable)
