"""Inspection of a kernel: where time goes, which handlers are slow, and the status texts of actors."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.basics import one_node
from tests.kernel.pools import Peek, Pool
from tests.kernel.scripted import RunAlone, Scripted, start_script
from zactor.actor import Actor, on
from zactor.kernel.connections.rights import Rights
from zactor.kernel.queries.inspection import SLOW_EVERY_NS, SLOW_NS, STATUS_LENGTH_MAX, STATUS_LINES_MAX, WITHOUT_SOURCE
from zactor.kernel.scheduler import Kernel
from zactor.message import Bulk, Message, Ref
from zactor.sim.virtual import Virtual

MS = 1_000_000
ONLY_READS = (
    "its status failed: RuntimeError: status() may only read the attributes of the actor; "
    "it cannot use methods such as self.tell"
)


class Work(Message[None]):
    """Takes so long."""

    takes_ns: int


class Rest(Message[None]):
    pass


class Load(Message[None]):
    content: Bulk


class Worker(Actor):
    """Takes time as a handler that computes would: the clock of the virtual world goes on meanwhile."""

    virtual: Any = None
    starts_ns: int = 0
    line: Any = ""
    _done: int = 0

    def on_start(self) -> None:
        if self.starts_ns:
            self.virtual.now_ns += self.starts_ns

    def on_stop(self) -> None:
        self.virtual.now_ns += self.starts_ns

    @on
    def work(self, message: Work) -> None:
        self.virtual.now_ns += message.takes_ns
        self._done += 1

    @on
    def rest(self, message: Rest) -> None:
        self._done += 1

    @on
    def load(self, message: Load) -> None:
        self._done += len(message.content)

    def status(self) -> str:
        if callable(self.line):
            return str(self.line(self))
        return str(self.line)


def started(kind: type[Worker] = Worker, **given: Any) -> tuple[Virtual, Kernel, Any]:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("worker", kind, {"virtual": virtual, **given})
    virtual.start()
    virtual.run()
    return virtual, kernel, virtual.outside("p")


def slow(virtual: Virtual) -> list[dict[str, Any]]:
    """The log events of slow handlers."""
    return [fields for _, _, event, fields in virtual.logs if event == "slow_handler"]


def about(kernel: Kernel) -> dict[str, Any]:
    """The state of the worker, as the kernel shows it."""
    actors: list[dict[str, Any]] = kernel.inspect()["actors"]
    return next(each for each in actors if each["name"] == "worker")


# --- time
def test_the_time_that_turns_take_is_counted_for_their_actor_and_for_the_process() -> None:
    virtual, kernel, outside = started()

    for takes_ms in (3, 4):
        outside.say("worker", Work(takes_ns=takes_ms * MS))
    outside.say("worker", Rest())
    virtual.run(seconds=100.0)  # idle time does not count

    assert about(kernel)["busy_ns"] == kernel.inspect()["busy_ns"] == 7 * MS
    assert kernel.cells[outside._cell.name].busy_ns == 0


def test_the_turn_of_an_actor_with_batches_ends_after_its_time() -> None:
    class Batching(Worker):
        @on(batch=2)
        def rest(self, messages: list[Rest]) -> None:
            pass

    _, kernel, outside = started(Batching)
    for _ in range(5):
        outside.say("worker", Work(takes_ns=MS))
    kernel.run()

    assert about(kernel)["handled"] == 3


# --- slow handlers
def test_a_handler_that_takes_over_50_ms_is_logged_with_actor_message_and_time() -> None:
    virtual, _, outside = started()

    outside.say("worker", Work(takes_ns=SLOW_NS))
    virtual.run()
    assert slow(virtual) == []
    outside.say("worker", Work(takes_ns=80 * MS))
    virtual.run()

    assert [log[:3] for log in virtual.logs if log[2] == "slow_handler"] == [("warning", "worker", "slow_handler")]
    (fields,) = slow(virtual)
    assert fields.pop("message_id")
    assert fields == {"message": "Work", "busy_ms": 80.0, "handled": 1}


def test_a_slow_handler_is_logged_once_a_minute() -> None:
    virtual, _, outside = started()

    for _ in range(5):
        outside.say("worker", Work(takes_ns=80 * MS))
        virtual.run(seconds=1.0)
    assert len(slow(virtual)) == 1
    virtual.now_ns += SLOW_EVERY_NS
    outside.say("worker", Work(takes_ns=90 * MS))
    virtual.run(seconds=1.0)

    assert [fields["busy_ms"] for fields in slow(virtual)] == [80.0, 90.0]


def test_among_many_messages_the_slow_one_is_known_from_the_second_time_on() -> None:
    virtual, kernel, outside = started()
    for _ in range(2):
        for takes_ms in (0, 0, 60):
            outside.say("worker", Work(takes_ns=takes_ms * MS))
        for _ in range(5):
            outside.say("worker", Rest())
        virtual.run(seconds=1.0)

    first, second = slow(virtual)
    assert (first["message"], first["handled"]) == ("Rest", 8)  # it says of how many it is the last
    assert (second["message"], second["handled"]) == ("Work", 3)
    assert kernel.books()["handled"] == 16

    # In the long run nobody pays for one bad moment.
    virtual.run(seconds=SLOW_EVERY_NS / 1e9)
    for takes_ms in (0, 60, 0):
        outside.say("worker", Work(takes_ns=takes_ms * MS))
    virtual.run(seconds=1.0)
    assert slow(virtual)[-1]["handled"] == 3


def test_a_slow_start_or_stop_is_logged_as_such() -> None:
    virtual, kernel, _ = started(starts_ns=70 * MS)
    kernel.life.stop("worker")
    virtual.run()

    assert slow(virtual) == [{"message": hook, "busy_ms": 70.0, "handled": 0} for hook in ("on_start", "on_stop")]


def test_a_slow_async_stop_is_logged_as_such() -> None:
    virtual, kernel, _ = started()

    class Child(Actor):
        async def on_stop(self) -> None:
            await self.sleep(0.1)
            virtual.now_ns += 70 * MS

    child = kernel.cells["worker"].actor.spawn(Child)
    virtual.run()
    kernel.life.stop(child.name)
    virtual.run(seconds=1.0)

    assert [fields["message"] for fields in slow(virtual)] == ["on_stop"]


# --- status
def test_a_status_is_what_the_kind_says_and_nothing_without_one() -> None:
    assert about(started(line=lambda worker: f"{worker._done} done")[1])["status"] == "0 done"
    assert about(one_node("worker", Actor)[1])["status"] == ""


@pytest.mark.parametrize(
    ("line", "said"),
    [
        (lambda _: int("x"), "its status failed: ValueError: invalid literal for int() with base 10: 'x'"),
        (lambda worker: worker.now_ns(), ONLY_READS),
        (lambda worker: worker.tell(worker.ref, Rest()), ONLY_READS),
        ("two\nlines\tand  tabs", "two\nlines and tabs"),
        ("line\n" * 1000, "line\n" * (STATUS_LINES_MAX - 1) + "line"),
        ("x" * 10_000_000, "x" * (STATUS_LENGTH_MAX - 3) + "..."),
    ],
    ids=["raises", "reads the clock", "sends", "tabs", "lines", "long"],
)
def test_a_bad_status_harms_nobody(line: Any, said: str) -> None:
    virtual, kernel, outside = started(line=line)
    before = kernel.books()

    assert about(kernel)["status"] == said
    virtual.run()
    assert kernel.books() == before
    outside.say("worker", Rest())
    virtual.run()
    assert about(kernel)["handled"] == 1


def test_a_handler_that_is_called_status_is_none() -> None:
    class Parcel(Actor):
        @on
        def status(self, message: Rest) -> None:  # type: ignore[override]
            pass

    assert about(one_node("worker", Parcel)[1])["status"] == ""


def test_an_actor_that_is_not_ready_is_not_asked() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("worker", Worker, {"line": "here"})

    assert about(kernel)["status"] == ""
    virtual.start()
    assert (about(kernel)["state"], about(kernel)["status"]) == ("starting", "")


# --- bytes
def test_bytes_are_those_of_the_frames_that_came_with_letters() -> None:
    virtual, _, outside = started()
    there = virtual.add("q")
    there.life.add("worker2", Worker, {"virtual": virtual})
    virtual.start()
    virtual.run(seconds=1.0)
    before = there.inspect()["bytes_received"]

    outside.say("worker2", Load(content=b"x" * 10_000))
    virtual.run(seconds=1.0)

    assert 10_000 < there.inspect()["bytes_received"] - before < 10_500
    assert len(there.inspect()["peers"]) == 1


@pytest.mark.parametrize(
    ("script", "awaits", "waits_for"),
    [
        (lambda me: me.sleep(1), "a timer", "itself"),
        (lambda me: me.disk.commit(1) or me.sleep(1), "a timer", "itself"),
        (lambda me: me.disk.synced(), "its disk", "itself"),
        (lambda me: me.disk.append("log", b"x"), "its disk", "itself"),
        (lambda me: me.in_thread(int), "a thread", "itself"),
        (lambda me: me.call(int), "a library", "itself"),
        (lambda me: anext(me.iterate([1])), "a library", "itself"),
        (lambda me: anext(me.map(Ref("relay"), [Peek()])), None, "itself"),
        (lambda me: me.ask(Ref("relay"), Peek()), None, "relay"),
    ],
)
def test_a_report_says_what_a_handler_awaits_and_names_only_actors_of_a_clients_key(script, awaits, waits_for) -> None:
    pool = Pool(kind=Scripted)
    kernel = pool.kernel("worker")
    kernel.world.begin = lambda _token, _operation: None  # no operation ends
    pool.virtual.pause("relay")

    start_script(pool, script, RunAlone)

    assert (about(kernel)["awaits"], about(kernel)["waits_for"]) == (awaits, waits_for)
    for node, shown in (("*", waits_for), ("worker", waits_for.replace("relay", "another"))):
        assert [each["waits_for"] for each in kernel.inspect(Rights("k", nodes=(node,)))["actors"]] == [shown]


@pytest.mark.parametrize(("name", "state"), [(WITHOUT_SOURCE, "degraded"), ("disk_low", "ready")])
def test_a_lasting_warning_is_shown_but_no_loss_of_state_that_is_over(name: str, state: str) -> None:
    _, kernel, _ = started()
    kernel.hooks.warnings_of = lambda _node: {name: "now", "state_lost": "earlier"}

    assert (about(kernel)["state"], about(kernel)["warnings"]) == (state, {name: "now"})


def test_a_report_has_nodes_before_children_and_no_hidden_actor() -> None:
    _, kernel = one_node("worker", Actor)
    kernel.cells["worker"].actor.spawn(Actor, "child")
    for name in ("@hidden", "zoo/0"):
        kernel.life.spawn(Actor, name)

    assert [each["name"] for each in kernel.inspect()["actors"]] == ["worker", "zoo/0", "worker/child"]
    assert kernel.inspect(Rights("k", nodes=("*",)))["actors_in_all"] == 3
