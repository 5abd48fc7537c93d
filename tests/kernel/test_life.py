"""Lives: start, failure, restart, escalation, children, stop; and that nothing is left behind."""

from __future__ import annotations

import gc
import weakref
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.basics import Add, Postponed, front_and_back, one_node
from zactor.actor import Actor, Down, on
from zactor.context import Later
from zactor.errors import ActorFailed, ActorStopped, Overloaded
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.scheduler import Kernel
from zactor.message import NAME_LENGTH_MAX, Message, Ref
from zactor.sim.virtual import Virtual
from zactor.supervision import Supervision

SECOND_NS = 1_000_000_000


class Break(Message[None]):
    text: str = "broken"


class Wait1(Message[None]):
    """Suspend the handler."""


class Sleep(Message[str]):
    seconds: float


class Tick(Message[None]):
    pass


class Spawn(Message[str]):
    name: str | None = None


class Send(Message[None]):
    target: Ref[Any]


class StopIt(Message[None]):
    child: Ref[Any] | None = None
    then_fail: bool = False


class Sum(Actor):
    """Has state that a restart loses."""

    first: int = 0

    def on_start(self) -> None:
        self.total = self.first
        self.ticks = 0
        self.stopped = False
        self.cleaned: list[str] = []

    def on_stop(self) -> None:
        self.stopped = True

    @on
    def add(self, message: Add) -> int:
        self.total += message.number
        return self.total

    @on
    def breaks(self, message: Break) -> None:
        self.total += 1000
        raise ValueError(message.text)

    @on
    async def sleeping(self, message: Sleep) -> str:
        try:
            await self.sleep(message.seconds)
        finally:
            self.cleaned.append("closed")
        return "slept"

    @on(interleave=True)
    async def overtaken(self, message: Wait1) -> None:
        await self.sleep(60.0)

    @on
    def tick(self, message: Tick) -> None:
        self.ticks += 1

    @on
    def postponed(self, message: Postponed) -> Later[int]:
        self.later_kept = self.later()
        return self.later_kept

    @on
    def spawning(self, message: Spawn) -> str:
        return self.spawn(Sum, message.name).name

    @on
    def stopping(self, message: StopIt) -> None:
        self.stop(message.child)
        if message.then_fail:
            raise ValueError("and it fails")

    @on
    def down(self, message: Down) -> None: ...


class Resuming(Sum):
    supervision = Supervision(directives=((ValueError, "resume"),))


class Stopping(Sum):
    supervision = Supervision(when="never")


class Escalating(Sum):
    supervision = Supervision(directives=((ValueError, "escalate"),))


class Parent(Actor):
    """A parent of one child, whose kind is a setting."""

    def on_start(self) -> None:
        self.child = self.spawn(Escalating, "child")


class Stubborn(Actor):
    """Fails in `on_start` as often as it is told to."""

    failures: int = 1
    how: str = "sync"
    starts: list[int] = []  # noqa: RUF012

    def on_start(self) -> Any:
        self._cell.given.setdefault("starts", []).append(self.now_ns())
        if self.how == "async":
            return self._start()
        if len(self._cell.given["starts"]) <= self.failures:
            raise ValueError("not yet")
        return None

    async def _start(self) -> None:
        await self.sleep(0.01)
        if len(self._cell.given["starts"]) <= self.failures:
            raise ValueError("not yet")

    @on
    def add(self, message: Add) -> int:
        return message.number


def one(kind: type[Actor], policy: Supervision | None = None, **given: Any) -> tuple[Virtual, Kernel, Any]:
    virtual, kernel = one_node("it", kind, given, policy=policy)
    virtual.run(seconds=0.001)
    return virtual, kernel, virtual.outside("p")


def actor_of(kernel: Kernel, name: str = "it") -> Any:
    return kernel.cells[name].actor


# --- resume, restart, stop, escalate
@pytest.mark.parametrize("policy", [None, Supervision(when="never")])
def test_resume_keeps_the_object_and_its_state_whatever_a_topology_says_of_restarts(policy) -> None:
    virtual, kernel, outside = one(Resuming, policy)
    before = actor_of(kernel)
    virtual.result(outside.ask(outside.to("it"), Add(number=1)))

    with pytest.raises(ActorFailed, match="ValueError: broken"):
        virtual.result(outside.ask(outside.to("it"), Break()))

    assert virtual.result(outside.ask(outside.to("it"), Add(number=1))) == 1002
    assert actor_of(kernel) is before
    assert_all_balanced(virtual)


def test_restart_makes_a_new_object_under_the_same_ref_and_keeps_the_mailbox() -> None:
    virtual, kernel, outside = one(Sum, first=5)
    before, ref = actor_of(kernel), outside.to("it")
    outside.tell(ref, Add(number=100))
    outside.tell(ref, Break())
    waits = [outside.ask(ref, Add(number=1)) for _ in range(3)]

    assert [virtual.result(wait) for wait in waits] == [6, 7, 8]

    assert actor_of(kernel) is not before
    assert before._cell is None
    assert ref == kernel.cells["it"].ref()
    assert_all_balanced(virtual)


def test_a_restart_waits_and_the_log_says_why() -> None:
    virtual, kernel, outside = one(Sum)
    failed_ns = virtual.now_ns
    outside.say("it", Break())

    virtual.result(outside.ask(outside.to("it"), Add(number=1)))

    assert SECOND_NS // 10 <= virtual.now_ns - failed_ns <= SECOND_NS // 8 + SECOND_NS // 1000
    assert ("it", "restarting", "ValueError: broken") in virtual.lives
    assert ("it", "ready", "restart 1") in virtual.lives
    events = {event: fields for _, node, event, fields in virtual.logs if node == "it"}
    assert "raise ValueError(message.text)" in events["handler_failed"]["traceback"]
    assert events["supervised"]["directive"] == "restart"
    assert kernel.fatal is None
    about = kernel.inspect()["actors"][0]
    assert (about["restarts"], about["last_error"]) == (1, "it: ValueError: broken")


def test_a_restart_ends_timers_children_suspended_handlers_and_pending_asks() -> None:
    virtual, kernel, outside = one(Sum)
    ref = outside.to("it")
    virtual.result(outside.ask(ref, Spawn(name="child")))
    actor_of(kernel).after(0.5, Tick())
    suspended = outside.ask(ref, Wait1())
    later = outside.ask(ref, Postponed())
    virtual.run(seconds=0.01)
    assert "it/child" in kernel.cells

    outside.say("it", Break())

    for wait in (suspended, later):
        with pytest.raises(ActorFailed, match="it: ValueError: broken"):
            virtual.result(wait)
    virtual.run(seconds=2.0)
    assert "it/child" not in kernel.cells
    assert actor_of(kernel).ticks == 0
    assert kernel.cells["it"].tasks is None
    assert kernel.waits.timers == {}
    assert kernel.pending == {}
    assert_all_balanced(virtual)


@pytest.mark.parametrize(
    ("kind", "given", "breaks", "because"),
    [
        (Sum, {}, 6, "5 restarts in 60 s; the last error: broken"),
        (Stubborn, {"failures": 100}, 0, "5 restarts in 60 s; the last error: not yet"),
        (Escalating, {}, 1, "its policy for ValueError; the last error: broken"),
    ],
)
def test_an_escalation_at_the_top_ends_the_process_and_says_why(kind, given, breaks, because) -> None:
    virtual, kernel, outside = one(kind, **given)

    for _ in range(breaks):
        outside.say("it", Break())
    virtual.run(seconds=30.0)

    assert kernel.fatal == f"it failed: {because}"
    assert virtual.lives[-1] == ("it", "failed", kernel.fatal)
    kernel.life.end(None, "a later reason")
    assert because in kernel.fatal


def test_failures_that_are_rare_never_escalate() -> None:
    virtual, kernel, outside = one(Sum)

    for _ in range(12):
        outside.say("it", Break())
        virtual.run(seconds=20.0)

    assert kernel.fatal is None
    assert kernel.cells["it"].generation == 12


def test_a_policy_of_never_stops_the_actor() -> None:
    virtual, kernel, outside = one(Stopping)
    first = outside.ask(outside.to("it"), Break())
    second = outside.ask(outside.to("it"), Add(number=1))

    with pytest.raises(ActorFailed):
        virtual.result(first)
    with pytest.raises(ActorStopped, match="it: failed: broken"):
        virtual.result(second)

    assert "it" not in kernel.cells
    assert kernel.fatal is None
    assert_all_balanced(virtual)


def test_a_child_that_escalates_is_stopped_and_its_parent_supervised() -> None:
    virtual, kernel, outside = one(Parent)
    before = actor_of(kernel)

    with pytest.raises(ActorFailed):
        virtual.result(outside.ask(outside.to("it/child"), Break()))
    virtual.run(seconds=1.0)

    assert actor_of(kernel) is not before
    assert kernel.cells["it"].generation == 1
    assert kernel.cells["it/child"].generation == 0
    assert "its child it/child failed: broken" in str(kernel.cells["it"].last_error)
    assert_all_balanced(virtual)


def test_an_error_without_a_text_is_named_by_its_class() -> None:
    class Hungry(Stopping):
        @on
        def eat(self, message: Break) -> None:
            raise MemoryError

    virtual, _, outside = one(Hungry)
    outside.say("it", Break())

    with pytest.raises(ActorStopped, match="it: failed: MemoryError"):
        virtual.result(outside.ask(outside.to("it"), Add(number=1)))


@pytest.mark.parametrize("how", ["sync", "async"])
def test_a_failing_on_start_is_tried_again_and_mail_waits_for_it(how: str) -> None:
    virtual, kernel, outside = one(Stubborn, failures=2, how=how)

    answer = virtual.result(outside.ask(outside.to("it"), Add(number=3)))

    assert answer == 3
    assert kernel.cells["it"].generation == 2


class Moody(Actor):
    """An actor whose `__init__` raises in its second life."""

    def __init__(self) -> None:
        if self._cell.generation == 1:
            raise OSError("bad mood")

    @on
    def breaks(self, message: Break) -> None:
        raise ValueError(message.text)

    @on
    def add(self, message: Add) -> int:
        return message.number


def test_an_init_that_raises_in_a_restart_is_a_failure_like_any_other(caplog) -> None:
    virtual, kernel, outside = one(Moody)
    kernel.hooks.reports_failures = True
    caplog.set_level("ERROR", "zactor.failures")
    outside.say("it", Break())

    assert virtual.result(outside.ask(outside.to("it"), Add(number=3))) == 3

    assert kernel.cells["it"].generation == 2
    assert "OSError: bad mood" in str(kernel.cells["it"].last_error)
    records = [(each.message_type, hasattr(each, "message_id")) for each in caplog.records]
    assert records == [("Break", True), ("on_start", False)]


class Unmade(Actor):
    def __init__(self) -> None:
        raise OSError("no")


def test_an_init_that_raises_in_a_spawn_leaves_nothing_behind() -> None:
    virtual, kernel, _ = one(Sum)

    with pytest.raises(OSError, match="no"):
        actor_of(kernel).spawn(Unmade, "unmade")

    assert "it/unmade" not in kernel.cells
    assert kernel.cells["it"].children == {}
    assert kernel.books()["sent"] == 0
    virtual.run()


# --- children and stop
class Family(Actor):
    """Has a child, which has a child, and so on; each says when it stops."""

    generations: int

    def on_start(self) -> None:
        if self.generations:
            self.spawn(Family, "child", generations=self.generations - 1)

    def on_stop(self) -> None:
        self.log.info("goes")


def test_children_stop_before_their_parent() -> None:
    virtual, kernel, _ = one(Family, generations=2)

    kernel.life.stop("it")
    virtual.run()

    assert [node for _, node, _, _ in virtual.logs] == ["it/child/child", "it/child", "it"]
    assert list(kernel.cells) == ["outside-3"]


def test_children_have_names_of_their_own_or_are_numbered_and_numbers_are_not_used_twice() -> None:
    virtual, kernel, outside = one(Sum)
    ref = outside.to("it")

    names = [virtual.result(outside.ask(ref, Spawn(name=name))) for name in ("one", None, None)]
    outside.say("it", StopIt(child=Ref("it/sum-0")))
    names.append(virtual.result(outside.ask(ref, Spawn())))

    assert names == ["it/one", "it/sum-0", "it/sum-1", "it/sum-2"]
    with pytest.raises(ValueError, match="an actor named it/one already"):
        actor_of(kernel).spawn(Sum, "one")


@pytest.mark.parametrize("name", ["", "a/b", "..", "UPPER", "a b", "ä", "a\0", "-a", "a" * NAME_LENGTH_MAX])
def test_a_name_that_is_none_is_refused(name: str) -> None:
    virtual, kernel, _ = one(Sum)

    with pytest.raises(ValueError):
        actor_of(kernel).spawn(Sum, name)

    assert list(kernel.cells) == ["it", "outside-1"]
    virtual.run()


class Named(Actor):
    name: str = "nobody"
    kind: str = "none"


def test_settings_of_a_child_may_be_called_as_the_parameters_of_spawn() -> None:
    _, kernel, _ = one(Sum)
    parent = actor_of(kernel)

    refs = [
        parent.spawn(Named, "a", name="Ada", kind="guest"),
        parent.spawn(Named, None, name="Bob"),
        parent.spawn(Named, name="c"),
        parent.spawn(kind=Named, name="d"),
    ]

    children = [kernel.cells[ref.name].actor for ref in refs]
    assert [ref.name for ref in refs] == ["it/a", "it/named-0", "it/c", "it/d"]
    assert [(child.name, child.kind) for child in children if isinstance(child, Named)] == [
        ("Ada", "guest"),
        ("Bob", "none"),
        ("nobody", "none"),
        ("nobody", "none"),
    ]


def test_an_actor_that_stops_itself_handles_nothing_more() -> None:
    virtual, kernel, outside = one(Sum)
    ref = outside.to("it")
    before = actor_of(kernel)
    outside.tell(ref, Add(number=1))
    outside.tell(ref, StopIt())
    waits = [outside.ask(ref, Add(number=1)) for _ in range(5)]

    for wait in waits:
        with pytest.raises(ActorStopped, match="it: stopped by itself"):
            virtual.result(wait)

    assert before.total == 1
    assert before.stopped
    assert kernel.dead["stopped"] == 5
    assert_all_balanced(virtual)


class Brief(Sum):
    def on_start(self) -> None:
        super().on_start()
        self.stop()


def test_an_actor_that_stops_itself_in_on_start_never_handles_anything() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("it", Brief)
    outside = virtual.outside("p")
    wait = outside.ask(outside.to("it"), Add(number=1))
    virtual.start()

    with pytest.raises(ActorStopped):
        virtual.result(wait)

    assert "it" not in kernel.cells
    assert_all_balanced(virtual)


def test_an_actor_that_stops_itself_and_then_fails_is_not_restarted() -> None:
    virtual, kernel, outside = one(Sum)

    with pytest.raises(ActorFailed, match="and it fails"):
        virtual.result(outside.ask(outside.to("it"), StopIt(then_fail=True)))
    virtual.run(seconds=1.0)

    assert "it" not in kernel.cells


def test_a_stop_that_comes_while_an_actor_waits_for_its_restart_stops_it() -> None:
    virtual, kernel, outside = one(Sum)
    outside.say("it", Break())
    virtual.run(seconds=0.01)
    assert kernel.cells["it"].state == "restarting"

    kernel.life.stop("it")
    virtual.run(seconds=1.0)

    assert "it" not in kernel.cells
    assert_all_balanced(virtual)


def test_a_stop_is_not_lost_when_a_child_fails_first() -> None:
    virtual, kernel, outside = one(Parent)
    outside.say("it/child", Break())
    kernel.life.stop("it")

    virtual.run(seconds=1.0)

    assert "it" not in kernel.cells
    assert kernel.dead == {}
    assert_all_balanced(virtual)


def test_only_a_parent_stops_a_child() -> None:
    virtual, kernel, outside = one(Sum)
    virtual.result(outside.ask(outside.to("it"), Spawn(name="a")))
    virtual.result(outside.ask(outside.to("it"), Spawn(name="b")))

    with pytest.raises(ActorFailed, match="it/a can stop only itself and its children, so it cannot stop it/b"):
        virtual.result(outside.ask(outside.to("it/a"), StopIt(child=Ref("it/b"))))

    assert "it/b" in kernel.cells


def test_a_stop_closes_suspended_handlers_and_their_askers_hear_why() -> None:
    virtual, kernel, outside = one(Sum)
    before = actor_of(kernel)
    wait = outside.ask(outside.to("it"), Sleep(seconds=9.0))
    virtual.run(seconds=0.01)

    kernel.life.stop("it", "enough")

    with pytest.raises(ActorStopped, match="it: enough"):
        virtual.result(wait)
    assert before.cleaned == ["closed"]
    assert_all_balanced(virtual)


class Fussy(Actor):
    """Cannot be stopped in peace."""

    def on_stop(self) -> None:
        raise ValueError("not in peace")

    @on
    async def sleeping(self, message: Sleep) -> str:
        try:
            await self.sleep(message.seconds)
        finally:
            await self.sleep(1.0)
        return ""


def test_what_fails_while_an_actor_stops_is_logged_and_it_stops() -> None:
    virtual, kernel, outside = one(Fussy)
    wait = outside.ask(outside.to("it"), Sleep(seconds=9.0))
    virtual.run(seconds=0.01)

    kernel.life.stop("it")
    with pytest.raises(ActorStopped):
        virtual.result(wait)

    assert "it" not in kernel.cells
    events = [event for _, node, event, _ in virtual.logs if node == "it"]
    assert events == ["on_stop_failed", "close_failed"]


# --- start
class Asking(Actor):
    server: Ref[Add]

    async def on_start(self) -> None:
        self.answer = await self.ask(self.server, Add(number=7))

    @on
    def add(self, message: Add) -> int:
        return self.answer + message.number


def test_on_start_may_ask_across_processes_in_any_order_of_start_and_no_first_message_is_lost() -> None:
    virtual, front, back = front_and_back()
    front.life.add("asking", Asking, links={"server": "sum"})
    back.life.add("sum", Sum)
    back.life.add("back-asking", Asking, links={"server": "asking"})
    virtual.start()
    outside = virtual.outside("back")

    answer = virtual.result(outside.ask(outside.to("back-asking"), Add(number=1)))

    assert answer == 7 + 7 + 1
    assert_all_balanced(virtual)


def test_an_on_start_that_asks_waits_until_the_process_that_it_asks_is_there() -> None:
    virtual, front, back = front_and_back()
    front.life.add("asking", Asking, links={"server": "sum"})
    back.life.add("sum", Sum)
    virtual.processes["back"].up = False
    virtual.start()
    virtual.run(seconds=1.0)
    assert front.cells["asking"].state == "starting"

    virtual.processes["back"].up = True
    virtual.publish()
    back.life.start()
    virtual.run(seconds=1.0)

    assert front.cells["asking"].state == "ready"


# --- nothing is left behind
class Worker(Sum):
    def on_start(self) -> None:
        super().on_start()
        self.after(3600.0, Tick())


@pytest.mark.extra
def test_a_thousand_actors_spawned_told_and_stopped_leave_no_garbage() -> None:
    virtual, kernel, outside = one(Sum)
    host = actor_of(kernel)
    gc.collect()
    gc.disable()
    try:
        for index in range(1000):
            ref = host.spawn(Worker, f"w{index}")
            outside.tell(ref, Add(number=1))
            outside.tell(ref, Sleep(seconds=9.0))
            del ref
        virtual.run(seconds=0.01)
        for name in list(kernel.cells):
            if name.startswith("it/"):
                kernel.life.stop(name)
        virtual.run(seconds=0.01)
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        ours: list[Any] = [each for each in gc.garbage if isinstance(each, Worker)]
        ours += [each for each in gc.garbage if isinstance(each, Cell) and each.kernel is kernel]
        ours += [each for each in gc.garbage if isinstance(each, Wait) and each.cell.kernel is kernel]
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()

    assert len(kernel.cells) == 2
    assert len(ours) == 0
    assert len(kernel.waits.heap) < 200
    assert kernel.waits.timers == {}
    assert_all_balanced(virtual)


def test_mail_to_an_actor_that_has_stopped_is_a_dead_letter_and_its_ref_finds_a_new_one() -> None:
    virtual, kernel, outside = one(Sum)
    virtual.result(outside.ask(outside.to("it"), Spawn(name="a")))
    ref = outside.to("it/a")
    virtual.result(outside.ask(ref, Add(number=1)))
    kernel.life.stop("it/a")
    virtual.run(seconds=0.01)

    with pytest.raises(ActorStopped):
        virtual.result(outside.ask(ref, Add(number=1)))
    virtual.result(outside.ask(outside.to("it"), Spawn(name="a")))

    assert virtual.result(outside.ask(ref, Add(number=1))) == 1
    assert kernel.dead == {"unknown": 1}
    assert_all_balanced(virtual)


class Small(Sum):
    mailbox_size = 1


def test_a_send_that_waits_for_room_in_an_actor_that_stops_hears_of_it() -> None:
    virtual, kernel, outside = one(Small)
    ref = outside.to("it")
    outside.tell(ref, Sleep(seconds=9.0))
    virtual.run(seconds=0.01)
    outside.tell(ref, Add(number=1))
    with pytest.raises(Overloaded):
        outside.tell(ref, Add(number=1))
    wait = outside.send(ref, Add(number=1))

    kernel.life.stop("it")

    with pytest.raises(ActorStopped):
        virtual.result(wait)
    assert_all_balanced(virtual)


@pytest.mark.extra
def test_an_actor_that_has_stopped_and_a_world_with_timers_under_way_leave_no_memory_behind() -> None:
    virtual, kernel, outside = one(Sum)
    virtual.result(outside.ask(outside.to("it"), Spawn(name="child")))
    actor = kernel.cells["it/child"].actor
    assert actor is not None
    assert actor.clock.now().status == "unsynced"
    child = weakref.ref(actor)
    del actor
    kernel.life.stop("it/child")
    virtual.run(seconds=0.01)

    gc.collect()

    assert child() is None
    actor_of(kernel).after(0.5, Tick())
    world = weakref.ref(virtual)
    del virtual, kernel, outside
    gc.collect()
    assert world() is None


@pytest.mark.platform
def test_a_state_that_does_not_fit_its_class_is_tried_once() -> None:
    def kind(version: int) -> type[Actor]:
        return type("Kept", (Actor,), {"__module__": __name__}, durable=True, version=version)

    virtual = Virtual()
    for kernel, version in ((virtual.add, 2), (virtual.restart, 1)):
        kernel("a").life.add("kept", kind(version))
        virtual.start()
        virtual.run(30.0)
        virtual.kill("a")

    assert [event for _, _, event, _ in virtual.logs].count("handler_failed") == 1
    assert "run the newer code" in virtual.lives[-1][2]
