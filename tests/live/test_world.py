"""The live world keeps the promises of every world: alarms, operations that complete later, and a log."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, ClassVar, TypeVar
from unittest.mock import Mock

import pytest

from tests.live.loops import in_loop, in_virtual_time, run_checked
from tests.live.running import eventually_in_loop
from zactor.actor import Actor, on
from zactor.errors import Refused
from zactor.live.output.logs import Lines
from zactor.live.world import Book, BookEntry, CallCancelled, LiveWorld, own_generators
from zactor.message import Message
from zactor.topology.plugins import shipped

pytestmark = pytest.mark.live

T = TypeVar("T")


class Tick(Message[None]):
    number: int


class Clock(Actor):
    _ticks: ClassVar[list[tuple[int, int]]] = []

    @on
    def tick(self, message: Tick) -> None:
        Clock._ticks.append((message.number, time.monotonic_ns()))


class Outside(Actor):
    pass


class Opposed(Refused):
    pass


async def double(number: int) -> int:
    await asyncio.sleep(0)
    return 2 * number


async def oppose() -> None:
    raise Opposed("no")


async def cancel_itself() -> None:
    raise asyncio.CancelledError


def thread_name() -> str:
    return threading.current_thread().name


def refuse() -> None:
    raise Opposed("not in a thread either")


@pytest.fixture
@asynccontextmanager
async def world() -> AsyncIterator[LiveWorld]:
    async with AsyncExitStack() as stack:
        made = LiveWorld("p", number=1, incarnation=1, run="r")
        stack.push_async_callback(made.close)
        yield made


def actor_in(world: LiveWorld) -> Actor:
    return world.kernel.life.spawn(Outside, "outside").cell.actor


def in_world(work: Callable[[LiveWorld, Actor], Awaitable[T]], **given: Any) -> T:
    """Run with a world and an actor in it."""

    async def main() -> T:
        world = LiveWorld("p", number=1, incarnation=1, run="r", **given)
        try:
            return await work(world, actor_in(world))
        finally:
            await world.close()

    return run_checked(main())


class Lists(Actor):
    """Is within an async generator of its own that waits."""

    async def on_start(self) -> None:
        async for _ in self._all():
            pass

    async def _all(self) -> AsyncIterator[int]:
        while True:
            await self.sleep(3600.0)
            yield 1


async def outcome(wait: Any) -> Any:
    """The value of what an actor would await, or its error."""
    wait.notify = lambda _wait: None
    await eventually_in_loop(lambda: wait.done)
    return wait.value if wait.error is None else wait.error


def test_a_quick_sync_completes_before_the_loop_goes_on(tmp_path: Path) -> None:
    async def work(world: LiveWorld, actor: Actor) -> None:
        await outcome(actor.disk.append("file", b"1"))
        world.disk._wary_until_s = 0.0
        synced = actor.disk.synced()
        synced.notify = lambda _wait: None

        await asyncio.sleep(0)

        assert synced.done

    in_world(work, state=tmp_path)


@in_loop
async def test_an_alarm_never_comes_early(world: LiveWorld) -> None:
    spans_ns = [0, 1, 1_000, 300_000, 1_000_000, 1_500_001, 7_000_000]
    Clock._ticks.clear()
    clock = world.kernel.life.spawn(Clock, "clock").cell.actor
    began_ns = time.monotonic_ns()
    for number, span_ns in enumerate(spans_ns):
        clock.after(span_ns / 1e9, Tick(number=number))
    await eventually_in_loop(lambda: len(Clock._ticks) == len(spans_ns))

    assert [number for number, _ in Clock._ticks] == list(range(len(spans_ns)))
    assert all(at_ns >= began_ns + spans_ns[number] for number, at_ns in Clock._ticks)


@in_loop
async def test_a_coroutine_of_a_library_gives_its_result_or_its_error(world: LiveWorld) -> None:
    actor = actor_in(world)
    calls: tuple[tuple[Any, ...], ...] = ((double, 21), (oppose,), (int, "7"), (Mock(side_effect=RuntimeError),))
    value, error, plain, failure = [await outcome(actor.call(*call)) for call in calls]

    assert (value, plain, type(failure)) == (42, 7, RuntimeError)
    assert isinstance(error, Opposed)
    assert isinstance(await outcome(actor.call(cancel_itself)), CallCancelled), "our error, and not asyncio's"


@in_loop
async def test_a_function_that_blocks_runs_in_a_thread(world: LiveWorld) -> None:
    actor = actor_in(world)
    name, error = [await outcome(actor.in_thread(function)) for function in (thread_name, refuse)]

    assert name != threading.main_thread().name
    assert isinstance(error, Opposed)


@in_loop
async def test_what_an_actor_waits_for_is_cancelled_when_it_stops(world: LiveWorld) -> None:
    ended: list[str] = []

    async def for_ever() -> None:
        try:
            await asyncio.sleep(3600)
        except asyncio.CancelledError:
            ended.append("cancelled")
            raise

    actor_in(world).call(for_ever)
    await eventually_in_loop(lambda: world._calls._futures)
    await asyncio.sleep(0)
    world.kernel.life.stop("outside")
    await eventually_in_loop(lambda: ended)

    assert ended == ["cancelled"]


@in_loop
async def test_a_generator_that_an_actor_is_in_is_none_of_asyncio(world: LiveWorld) -> None:
    own_generators()
    cell = world.kernel.life.spawn(Lists, "lists").cell
    await eventually_in_loop(lambda: bool(cell.tasks))


@in_loop
async def test_an_older_book_is_not_taken(world: LiveWorld) -> None:
    for version, name in ((2, "new"), (1, "old"), (2, "other")):
        world.use_book(Book(version, "r", {name: name}, {name: BookEntry(2, 1)}))
    assert list(world.kernel.peers.entries) == ["new"]
    assert world.send("new", 0, b"dropped, since it has no endpoint", [])
    assert not world.is_cut_off_from("new")


@in_loop
async def test_each_purpose_has_a_stream_of_chance_of_its_own(world: LiveWorld) -> None:
    assert len({world.random(purpose).getrandbits(64) for purpose in ("a", "b", "a")}) == 3


# --- the log
def test_log_events_are_lines_of_json_with_stamp_node_and_process(tmp_path: Path) -> None:
    async def work(_world: LiveWorld, actor: Actor) -> None:
        actor.log.info("became_leader", term=4, because="quorum_of_votes", odd={1, 2}, content=b"\xff")
        actor.log.debug("not_kept")

    for _ in range(2):
        in_world(work, log=tmp_path / "log.jsonl")

    line, appended = (tmp_path / "log.jsonl").read_text().splitlines()
    assert "became_leader" in appended, "the next incarnation appends to the log"
    event = json.loads(line)
    assert line.startswith(" "), "the mark of a user's event"
    assert event["event"] == "became_leader"
    assert event["level"] == "info"
    assert (event["node"], event["process"], event["term"]) == ("outside", "p", 4)
    assert event["hlc"] > 0


def test_a_log_that_cannot_be_written_counts_what_it_loses(tmp_path: Path) -> None:
    lines = Lines(Path("/dev/full"))
    for _ in range(3):
        lines.add({"event": "lost"})

    lines.flush()
    lines.close()

    assert lines.lost == 3


def test_the_log_says_what_it_lost_when_it_can_be_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "log.jsonl"
    lines = Lines(path)
    write = os.write
    room = iter([5])

    def full(handle: int, data: bytes) -> int:
        size = next(room, None)
        if size is None:
            raise OSError(errno.ENOSPC, "no space")
        return write(handle, data[:size])

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", full)
        for _ in range(2):  # the first is torn after five bytes
            lines.add({"event": "lost"})
        lines.flush()
        lines.add({"event": "lost"})
        lines.flush()
    lines.add({"event": "kept"})
    lines.close()

    torn, *whole = path.read_bytes().splitlines()
    assert len(torn) == 5
    assert [json.loads(line) for line in whole] == [
        {"level": "error", "hlc": 0, "event": "lines_lost", "count": 3},
        {"event": "kept"},
    ]


@pytest.mark.parametrize(
    ("in_flight", "kib", "slow_s", "waited_s"),
    [(0, [1], 30, 1), (1, [3, 2, 1, 0], 30, 19), (1, [3, 2, 1, 0], 4, 4), (1, [3, 2], 30, 16)],
)
@in_virtual_time
async def test_a_goodbye_waits_for_a_slow_link_while_its_bytes_move(monkeypatch, in_flight, kib, slow_s, waited_s):
    """`kib` has the bytes in TCP at every sixth second of virtual time, which begins at 1."""
    monkeypatch.setattr("zactor.live.world.LARGE_LOOK_S", 0.25)
    world = LiveWorld("@a", number=1, incarnation=1, run="run")
    link = Mock(process="b", counted_lanes=Mock(return_value=[Mock(unacknowledged=in_flight)] * 3))
    world.kernel = Mock(run=bool, peers=Mock(links={"b": link}, left=bool))
    world.sockets.undelivered_bytes = lambda busy: 1024 * len(busy) * kib[: int(world.loop.time() + 5) // 6][-1]
    await world.leave(1, slow_s)
    assert int(world.loop.time()) - 1 == waited_s


@pytest.mark.parametrize("author", ["user", "shipped", "both"])
def test_an_event_between_passes_is_written_at_once_and_marked_if_a_user_wrote_it(tmp_path, monkeypatch, author):
    async def work(world: LiveWorld, _actor: Actor) -> None:
        await eventually_in_loop(lambda: not world.kernel.armed)
        world.kernel.log_debug = True
        for file in (__file__, f"{shipped.FOLDER}/system.py"):
            exec(compile("log('debug', 'a', 'here', {}, object)", file, "exec"), {"log": world.log})
        marks = [line[0] == " " for line in (tmp_path / "log").read_text().splitlines()]
        assert marks == [author != "shipped", author == "user"]

    monkeypatch.setattr("zactor.live.world.author_of", lambda _kind: author)
    in_world(work, log=tmp_path / "log")


@in_loop
async def test_a_world_without_a_disk_takes_no_short_way_to_it(world: LiveWorld) -> None:
    world.overwrite("n", "file", b"ignored")
    assert (world.write_synced(Mock()), world.read_cached(Mock())) == (False, None)
