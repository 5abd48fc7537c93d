"""Each handler has its own context variables, which begin as `on_start` has left them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextvars import Context, ContextVar, copy_context
from typing import Any

import pytest
import structlog

from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, AskTimeout, Down, Later, Message, Ref, Stream, Topic, on
from zactor.kernel.queries import inspection
from zactor.testing import Stage

pytestmark = pytest.mark.costly

user = ContextVar("user", default="nobody")
seen: list[str] = []


class Visit(Message[str]):
    name: str = "ada"


class Linger(Message[str]):
    name: str
    seconds: float = 1.0


class Lingers(Stream[str]):
    name: str


class Crowd(Message[str]):
    pass


class Do(Message[Any]):
    what: str


def swap(name: str) -> str:
    """Set the variable, and return and note the value that it had."""
    seen.append(user.get())
    user.set(name)
    return seen[-1]


@pytest.fixture(autouse=True)
def nothing_seen() -> Iterator[None]:
    seen.clear()
    yield
    assert user.get() == "nobody"


class Desk(Actor):
    def on_start(self) -> None:
        user.set("desk")

    @on
    def visit(self, message: Visit) -> str:
        return swap(message.name)


class DurableDesk(Desk, durable=HAS_PLATFORM):
    pass


class KeyedDesk(Desk, **KEYED):
    pass


class PooledDesk(Desk):
    @on(batch=2)
    def crowd(self, messages: list[Crowd]) -> list[str]:
        return [swap("crowd")] * len(messages)


def add(stage: Stage, kind: Any) -> Any:
    ref = stage.add("desk", kind)
    return "desk:a" if getattr(kind._durability, "is_keyed", False) else ref


@pytest.fixture(params=["virtual", "simulated"])
def stage(request: pytest.FixtureRequest) -> Stage:
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize("kind", [Desk, DurableDesk, KeyedDesk, PooledDesk])
def test_asks_and_tells_begin_with_what_on_start_has_left(stage: Stage, kind: Any) -> None:
    desk = add(stage, kind)
    for _ in range(3):
        stage.tell(desk, Visit())

    assert [stage.ask(desk, Visit()) for _ in range(2)] == ["desk"] * 2
    assert seen == ["desk"] * 5


def test_the_messages_of_one_turn_share_nothing_if_on_start_has_left_nothing(virtual: Stage) -> None:
    class Bare(Actor):
        @on
        def visit(self, message: Visit) -> str:
            return swap(message.name) if message.name else ""

    def program() -> None:
        desk = add(virtual, Bare)
        for name in ("", "ada", "", "bob", "cyd"):
            virtual.tell(desk, Visit(name=name))
        virtual.run(seconds=1)

    Context().run(program)

    assert seen == ["nobody"] * 3


@pytest.mark.parametrize("base", [Desk, DurableDesk, KeyedDesk])
def test_timers_and_the_end_of_a_turn_have_their_own(virtual: Stage, base: Any) -> None:
    class Timed(base):
        @on
        def do(self, message: Do) -> Any:
            user.set("bob")
            self.after(1, Visit())
            self.after(1, Visit())

        def on_turn_end(self) -> None:
            swap("end")

    virtual.ask(add(virtual, Timed), Do(what=""))
    virtual.run(seconds=3)

    assert len(seen) >= 4
    assert set(seen) == {"desk"}


@pytest.mark.platform
def test_each_entity_has_what_its_own_on_start_has_left(virtual: Stage) -> None:
    class Named(KeyedDesk):
        def on_start(self) -> None:
            swap(self.key)

    virtual.add("desk", Named)

    assert [virtual.ask(f"desk:{key}", Visit()) for key in "abab"] == list("abab")
    assert seen[:4] == ["nobody", "a", "nobody", "b"]


def items_of_a_library() -> Iterator[str]:
    yield swap("library")
    yield user.get()


class Slow(PooledDesk):
    news: Topic[Visit]

    async def on_start(self) -> None:
        await self.sleep(0.1)
        self.token = user.set("desk")

    async def on_stop(self) -> None:
        await self.sleep(0.1)
        user.reset(self.token)
        swap("stop")

    @on(concurrency=2)
    async def linger(self, message: Linger) -> str:
        token = user.set(message.name)
        try:
            await self.sleep(message.seconds)
            return f"{user.get()} {await self.in_thread(swap, 'thread')} {await self.call(swap, 'call')} {user.get()}"
        finally:
            seen.append(user.get())
            user.reset(token)

    @on(interleave=True)
    async def lingers(self, message: Lingers) -> AsyncIterator[str]:
        with structlog.contextvars.bound_contextvars(user=message.name):
            for _ in range(2):
                await self.sleep(1)
                yield structlog.contextvars.get_contextvars()["user"]

    @on
    async def do(self, message: Do) -> Any:
        user.set("bob")
        match message.what:
            case "then":
                self.then(self.sleep(1), lambda *_: swap("then"))
            case "soon":
                self.ask_soon(lambda: swap("soon") and None)
            case "child":
                child = self.spawn(Child)
                self.watch(child)
                await self.ask(child, Visit())
                self.stop(child)
            case "iterate":
                seen.extend([each async for each in self.iterate(items_of_a_library)])
            case "publish":
                self.publish(self.news, Visit())
            case "sync":
                self.disk.append("file", b"x")
                self.disk.commit(1)
        return user.get()

    @on
    def down(self, message: Down) -> None:
        swap("down")

    def on_synced(self, write_id: int) -> None:
        swap("synced")

    def status(self) -> str:
        return swap("status")


class Child(Actor):
    def __init__(self) -> None:
        swap("child")

    @on
    def visit(self, message: Visit) -> str:
        return swap(message.name)


def test_handlers_that_wait_together_keep_their_own_and_give_copies_to_threads(stage: Stage) -> None:
    desk = add(stage, Slow)
    names = ("ada", "bob", "cyd")
    asks = [stage.start_ask(desk, Linger(name=name)) for name in names]

    assert [each.result() for each in asks] == [" ".join([name] * 4) for name in names]


def test_streams_and_batches_keep_their_own(stage: Stage) -> None:
    desk = add(stage, Slow)
    streams = [stage.stream(desk, Lingers(name=name)) for name in ("ada", "bob")]
    asks = [stage.start_ask(desk, Crowd()) for _ in range(5)]

    assert [list(each) for each in streams] == [["ada"] * 2, ["bob"] * 2]
    assert [each.result() for each in asks] == ["desk"] * 5


@pytest.mark.parametrize(
    ("what", "expected"),
    [
        ("then", ["bob"]),
        ("soon", ["bob"]),
        ("child", ["nobody", "child", "desk"]),
        ("iterate", ["bob", "bob", "library"]),
        ("publish", ["desk"]),
        ("sync", ["desk"]),
    ],
)
def test_callbacks_get_the_handlers_and_all_else_those_of_its_actor(stage: Stage, what: str, expected: Any) -> None:
    desk = add(stage, Slow)
    other = stage.add("other", Desk)
    stage.subscribe(other, "desk.news")

    assert stage.ask(desk, Do(what=what)) == "bob"
    stage.run(seconds=2)

    assert seen == expected
    assert stage.ask(desk, Visit()) == "desk"


def test_a_handler_that_is_cancelled_or_closed_cleans_up_in_its_own(virtual: Stage) -> None:
    desk = add(virtual, Slow)
    virtual.tell(desk, Linger(name="closed", seconds=1e6))
    with pytest.raises(AskTimeout):
        virtual.ask(desk, Linger(name="cancelled", seconds=60), timeout_s=1)

    virtual.run(seconds=1)
    virtual.kernel("desk").life.stop("desk")
    virtual.run(seconds=2)

    assert seen == ["cancelled", "closed", "nobody"]
    assert not virtual.logged("close_failed") + virtual.logged("on_stop_failed")


def test_status_and_on_given_up_have_their_own(virtual: Stage) -> None:
    class Keeper(Slow):
        @on
        def visit(self, message: Visit) -> Later[str]:
            self.kept = self.later()
            return self.kept

        def on_given_up(self, message_id: int) -> None:
            swap("given up")

    class Asker(Actor):
        keeper: Ref[Visit]

        @on
        async def do(self, message: Do) -> Any:
            ask = self.ask(self.keeper, Visit())
            await self.sleep(1)
            self.cancel(ask)
            await self.sleep(1)

    virtual.ask(virtual.add("asker", Asker, keeper=add(virtual, Keeper)), Do(what=""))
    cell = virtual.kernel("desk").cells["desk"]

    assert [inspection.status(cell) for _ in range(2)] == ["desk"] * 2
    assert seen == ["desk"] * 3


def test_an_actor_begins_with_the_variables_of_the_program_also_after_a_restart(virtual: Stage) -> None:
    class Failing(Actor):
        def on_start(self) -> None:
            swap("started")

        @on
        def do(self, message: Do) -> Any:
            user.set("bob")
            raise ValueError

    def program() -> None:
        user.set("program")
        virtual.tell(add(virtual, Failing), Do(what=""))
        virtual.run(seconds=5)

    copy_context().run(program)

    assert seen == ["program"] * 2
    assert len(virtual.logged("handler_failed")) == 1


def outside() -> str:
    return swap("step")


class Stepped(Message[None]):
    result: str = ""


@pytest.mark.parametrize("base", [DurableDesk, KeyedDesk])
@pytest.mark.platform
def test_a_step_begins_as_a_handler_does_so_each_attempt_sees_the_same(stage: Stage, base: Any) -> None:
    class Stepping(base):
        @on
        def do(self, message: Do) -> Any:
            user.set("bob")
            self.step(outside, then=Stepped)
            self.step(outside, then=Stepped)

        @on
        def stepped(self, message: Stepped) -> None:
            swap("stepped")

    stage.ask(add(stage, Stepping), Do(what=""))
    stage.run(seconds=2)

    assert seen == ["desk"] * 4


if HAS_PLATFORM:
    from zactor import Workflow

    class Run(Workflow):
        async def run(self, message: Linger) -> str:
            before = user.get()
            user.set(message.name)
            await self.sleep(message.seconds)
            in_task = await asyncio.create_task(self.look())
            return f"{before} {await self.step(outside)} {in_task} {user.get()}"

        async def look(self) -> str:
            return swap("task")

        @on
        def visit(self, message: Visit) -> str:
            return swap(message.name)


@pytest.mark.platform
def test_each_run_task_query_and_step_of_a_workflow_has_its_own(stage: Stage) -> None:
    stage.add("runs", Run)
    asks = [stage.start_ask(f"runs:{name}", Linger(name=name, seconds=10), timeout_s=60) for name in ("ada", "bob")]
    stage.run(seconds=5)

    assert [stage.ask("runs:ada", Visit()) for _ in range(2)] == ["nobody"] * 2
    assert [each.result() for each in asks] == ["nobody nobody ada ada", "nobody nobody bob bob"]
