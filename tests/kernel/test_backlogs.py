"""A burst of large answers is no fault: handlers wait for their reader, other callers do not, and nothing is lost.

The limits are divided by 16 here, so that an answer of 128 KiB weighs as much as one of 2 MiB.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from nodes.balancer import Broker
from tests.kernel.balance import assert_balanced
from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, ConnectionLost, Message, Ref, Stream, on
from zactor.debug.replays.replay import Replay
from zactor.kernel.cell import NOTHING, Mail
from zactor.kernel.connections.lane import EMPTY, ClosedFrame
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.progress import PATIENCE_NS, RATE_MIN, SECOND_NS, ReaderProgress
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery import backlogs
from zactor.kernel.delivery.deferring import EVERYBODY, DeferredWork
from zactor.kernel.formats.wire import BULK, CONTROL, INDEPENDENT
from zactor.kernel.observers import put_tap
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual

pytestmark = pytest.mark.costly

SIZE = 128 << 10
COUNT = 120
FOREVER_S = 1e6


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    for name in (
        "BEHIND_BYTES",
        "PROCESS_BEHIND_BYTES",
        "SHARE_BYTES",
        "FULL_BYTES",
        "PASSING_BYTES_MAX",
        "UNCOUNTED_BYTES",
    ):
        monkeypatch.setattr(backlogs, name, getattr(backlogs, name) // 16)


class Plain(Message[bytes]):
    number: int
    size: int = SIZE


class Waiting(Plain):
    pass


class Limited(Plain):
    pass


class Interleaved(Plain):
    pass


class Batched(Plain):
    pass


class Streamed(Stream[bytes]):
    number: int
    size: int = SIZE


class Tokens(Stream[int]):
    pass


class Note(Message[int]):
    number: int


KINDS = (Plain, Waiting, Limited, Interleaved, Batched)


class Renderer(Actor):
    def on_start(self) -> None:
        self.answered: list[int] = []

    def render(self, message: Any) -> bytes:
        self.answered.append(message.number)
        return bytes(message.size)

    @on
    def plain(self, message: Plain) -> bytes:
        return self.render(message)

    @on
    async def waiting(self, message: Waiting) -> bytes:
        await self.sleep(0.001)
        return self.render(message)

    @on(concurrency=4)
    async def limited(self, message: Limited) -> bytes:
        await self.sleep(0.001)
        return self.render(message)

    @on(interleave=True)
    async def interleaved(self, message: Interleaved) -> bytes:
        await self.sleep(0.001)
        return self.render(message)

    @on(batch=8)
    def batched(self, messages: list[Batched]) -> list[bytes]:
        return [self.render(each) for each in messages]

    @on(interleave=True)
    async def streamed(self, message: Streamed) -> AsyncIterator[bytes]:
        yield self.render(message)

    @on(interleave=True)
    async def tokens(self, message: Tokens) -> AsyncIterator[int]:
        for number in range(100):
            yield number

    @on
    def note(self, message: Note) -> int:
        self.answered.append(message.number)
        return message.number


class Serial(Actor):
    """Has no dispatcher."""

    on_start, render, plain, note = Renderer.on_start, Renderer.render, Renderer.plain, Renderer.note


class Burst:
    """A worker, perhaps behind a balancer, and clients whose bulk lanes can be shut or made slow."""

    def __init__(self, *, is_pool: bool = False, kind: type[Actor] = Renderer, clients: int = 2) -> None:
        self.virtual = Virtual()
        self.sinks = {name: MemoryRecording() for name in ("worker", "pool")}
        self.kernels = {name: self.virtual.add(name) for name in self.sinks}
        for name, sink in self.sinks.items():
            Recorder(self.kernels[name], sink)
        self.kernels["worker"].life.add("worker", kind)
        self.kernels["pool"].life.add("pool", Broker, links={"workers": ("worker",)})
        self.target = "pool" if is_pool else "worker"
        kernels = [self.virtual.add(f"@client{number}") for number in range(clients)]
        self.virtual.start()
        self.clients = [each.life.spawn(Actor, each.process).cell for each in kernels]
        self.virtual.run(0.1)
        for number in range(clients):
            assert self.result(self.ask(Note(number=-1), number)) == -1
            link = kernels[number].peers.links[self.target]
            link.acknowledge(kernels[number].world.send, BULK)
        self.answered().clear()

    def ask(self, message: Any, client: int = 0, flags: int = 0) -> Any:
        cell = self.clients[client]
        wait = cell.kernel.ask(cell, cell.kernel.ref(self.target), message, int(FOREVER_S * 1e9), None, flags)
        wait.notify = lambda _wait: None
        return wait

    def result(self, wait: Any) -> Any:
        self.virtual.run(100, until=lambda: wait.done)
        assert wait.done
        if wait.error is not None:
            raise wait.error
        return wait.value

    def stall(self, client: int = 0, *, is_stalled: bool = True) -> None:
        self.clients[client].kernel.backlogs.pause(is_stalled)

    def answered(self) -> list[int]:
        return self.kernels["worker"].cells["worker"].actor.answered

    def logged(self, event: str) -> list[dict[str, Any]]:
        return [fields for _, _, name, fields in self.virtual.logs if name == event]

    def end(self) -> None:
        self.virtual.run(2)
        assert_balanced(*self.kernels.values())
        for name, kernel in self.kernels.items():
            assert (kernel.cells[name].deferred, kernel.cells[name].waiting_count(), kernel.held_bytes) == (None, 0, 0)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr("zactor.recording.extract.PART_BYTES", 0)  # a deferred message returns in a later part
                assert Replay(self.sinks[name].read(), name).run().difference is None


@pytest.mark.parametrize("is_pool", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_handlers_wait_for_a_reader_that_is_behind_and_other_callers_do_not(kind, is_pool):
    burst = Burst(is_pool=is_pool)
    burst.stall()
    asks = [burst.ask(kind(number=number)) for number in range(COUNT)]
    burst.virtual.run(3)

    assert 8 < len(burst.answered()) <= (80 if kind is Interleaved else 48)
    assert len(burst.result(burst.ask(kind(number=-2), client=1))) == SIZE

    burst.stall(is_stalled=False)
    assert {len(burst.result(each)) for each in asks} == {SIZE}
    assert sorted(burst.answered()) == [-2, *range(COUNT)]
    burst.end()


@pytest.mark.parametrize("kind", [Renderer, Serial])
def test_deferred_messages_keep_their_order_with_later_ones(kind):
    burst = Burst(kind=kind)
    burst.stall()
    asks = [burst.ask((Plain if number % 3 else Note)(number=number)) for number in range(COUNT)]
    burst.virtual.run(1)
    asks += [burst.ask(Note(number=number)) for number in range(COUNT, COUNT + 5)]
    burst.virtual.run(1)
    burst.stall(is_stalled=False)
    burst.result(asks[-1])

    assert burst.answered() == list(range(COUNT + 5))
    burst.end()


def test_a_message_does_not_overtake_deferred_ones_that_are_still_to_return():
    burst = Burst()
    burst.kernels["worker"].cells["worker"].turn_messages = 8  # so many return at a time
    burst.stall()
    for number in range(2 * COUNT):
        burst.ask(Plain(number=number) if number < COUNT else Waiting(number=number, size=1))
    burst.virtual.run(1)
    burst.stall(is_stalled=False)
    burst.virtual.run(100, until=lambda: len(burst.answered()) > COUNT + COUNT // 2)

    burst.result(burst.ask(Note(number=2 * COUNT)))

    assert burst.answered() == list(range(2 * COUNT + 1))


@pytest.mark.parametrize("is_pool", [False, True])
def test_a_small_request_of_another_caller_of_a_gateway_passes(is_pool):
    burst = Burst(is_pool=is_pool)
    burst.stall()
    asks = [burst.ask(Plain(number=number), flags=INDEPENDENT) for number in range(COUNT)]
    burst.virtual.run(1)

    assert burst.result(burst.ask(Note(number=-2), flags=INDEPENDENT)) == -2

    burst.stall(is_stalled=False)
    assert {len(burst.result(each)) for each in asks} == {SIZE}
    burst.end()


def test_the_first_items_of_many_streams_wait_too():
    burst = Burst()
    burst.stall()
    cell = burst.clients[0]
    target = cell.kernel.ref("worker")
    inflows = [cell.kernel.streams.open(cell, target, Streamed(number=n), 10**12) for n in range(COUNT)]
    burst.virtual.run(1)
    assert len(burst.answered()) < 32

    burst.stall(is_stalled=False)
    burst.virtual.run(5)

    assert {len(each.take()) for each in inflows} == {1}
    burst.end()


@pytest.mark.parametrize("kind", [Plain, Limited])
def test_many_readers_that_are_not_behind_together_fill_a_process(kind):
    burst = Burst(clients=20)
    for client in range(20):
        burst.stall(client)
    asks = [burst.ask(kind(number=number), client) for number in range(8) for client in range(20)]
    burst.virtual.run(0.2)
    assert len(burst.answered()) < 110

    for client in range(20):
        burst.stall(client, is_stalled=False)

    assert {len(burst.result(each)) for each in asks} == {SIZE}
    burst.end()


@pytest.mark.parametrize("kind", [Plain, Limited, Interleaved])
def test_deferred_asks_can_be_cancelled(kind):
    burst = Burst()
    burst.stall()
    asks = [burst.ask(kind(number=number)) for number in range(COUNT)]
    burst.virtual.run(1)
    for ask in asks[-20:]:
        burst.clients[0].kernel.cancel_ask(ask)
    burst.virtual.run(1)
    burst.stall(is_stalled=False)
    burst.virtual.run(5)

    assert sorted(burst.answered()) == list(range(COUNT - 20))
    burst.end()


@pytest.mark.parametrize("kind", [Renderer, Serial])
def test_a_stop_makes_dead_letters_of_deferred_messages(kind):
    burst = Burst(kind=kind)
    burst.stall()
    asks = [burst.ask(Plain(number=number)) for number in range(COUNT)]
    burst.virtual.run(1)
    answered = len(burst.answered())
    burst.kernels["worker"].life.stop("worker")
    burst.stall(is_stalled=False)
    burst.virtual.run(1)

    assert burst.kernels["worker"].dead == {"stopped": COUNT - answered}
    assert all(each.done for each in asks)
    assert_balanced(*burst.kernels.values())


@pytest.mark.parametrize(("rate", "is_cut"), [(0, True), (RATE_MIN // 4, True), (RATE_MIN, False)])
def test_only_a_client_below_the_lowest_rate_loses_its_link(rate, is_cut):
    burst = Burst()
    burst.stall()
    asks = [burst.ask(Plain(number=number)) for number in range(COUNT // 2)]
    client = burst.clients[0].kernel
    link = client.peers.links["worker"]
    while not asks[-1].done:
        burst.virtual.run(2 * SIZE / rate if rate else 100)  # a frame has two answers
        if rate and link.lanes[BULK].granted < link.lanes[BULK].received:
            link.lanes[BULK].granted += 1
        link.acknowledge(client.world.send)
        if burst.logged("reader_too_slow"):
            burst.ask(Note(number=-3))  # by which the client learns of it

    assert isinstance(asks[-1].error, ConnectionLost) == is_cut
    assert ["16 KiB/s" in each["because"] for each in burst.logged("reader_too_slow")] == [True] * is_cut
    assert burst.result(burst.ask(Note(number=-2), client=1)) == -2


def test_a_reader_cannot_save_up_more_than_the_patience():
    reader = ReaderProgress(0)

    assert not reader.is_too_slow(SECOND_NS, 1 << 30)
    assert not reader.is_too_slow(SECOND_NS + PATIENCE_NS, 1 << 30)
    assert reader.is_too_slow(SECOND_NS + PATIENCE_NS + 1, 1 << 30)
    assert not reader.is_too_slow(SECOND_NS + PATIENCE_NS + 1, 1 << 30, unseen_bytes=RATE_MIN)


def test_a_stream_of_small_items_goes_on_while_large_answers_wait_for_the_same_gateway():
    burst = Burst()
    burst.stall()
    for number in range(2 * COUNT):
        burst.ask(Interleaved(number=number), flags=INDEPENDENT)
    burst.virtual.run(1)
    cell = burst.clients[0]
    cell.ask_flags = INDEPENDENT

    inflow = cell.kernel.streams.open(cell, cell.kernel.ref("worker"), Tokens(), 10**12)
    burst.virtual.run(1)

    assert (inflow.has_ended, sum(part.count for part in inflow.take())) == (True, 100)


class Stored(Actor, durable=HAS_PLATFORM):
    def on_start(self) -> None:
        self.last = -1

    @on
    def plain(self, message: Plain) -> bytes:
        assert message.number == self.last + 1
        self.last = message.number
        return bytes(message.size)


class Keyed(Stored, **KEYED):
    pass


class Asker(Actor):
    target: str = ""

    @on(interleave=True)
    async def note(self, message: Note) -> int:
        asks = []
        for number in range(message.number):
            asks.append(self.ask(Ref(self.target), Plain(number=number), 100))
            await self.sleep(0.001)  # answers count from their commit on, and a virtual sync takes no time
        return sum([len(await each) for each in asks])


@pytest.mark.parametrize(("kind", "target"), [(Stored, "store"), (Keyed, "store:a")])
@pytest.mark.platform
def test_a_durable_actor_and_an_entity_wait_for_their_reader_too(virtual, kind, target):
    virtual.add("store", kind, process="there")
    virtual.add("asker", Asker, process="here", target=target)
    virtual.run(2)
    virtual.kernel("here").backlogs.pause(True)
    total = virtual.start_ask("asker", Note(number=80), 100)
    virtual.run(1)
    assert virtual.actor(target).last < 50

    virtual.kernel("here").backlogs.pause(False)

    assert total.result() == 80 * SIZE


def tell_notes(burst: Burst, numbers: range, client: int = 0) -> None:
    cell = burst.clients[client]
    worker = cell.kernel.ref("worker")
    cause = Mail(None, 1, 0, 1, 0, None)  # with one ref and one root, the tells share a letter
    for number in numbers:
        cell.kernel.run_for(cause, cell.actor.tell, worker, Note(number=number))


def behind(kind: type[Actor] = Renderer, capacity: int = 0) -> tuple[Burst, list[Any]]:
    """Return a burst whose worker has answered some of 40 asks, and defers the others."""
    burst = Burst(kind=kind)
    if capacity:
        cell = burst.kernels["worker"].cells["worker"]
        cell.capacity = cell.limit = capacity
    burst.stall()
    asks = [burst.ask(Plain(number=number)) for number in range(40)]
    tell_notes(burst, range(40, 45))
    burst.virtual.run(0.1)
    assert len(burst.answered()) < 40
    return burst, asks


@pytest.mark.parametrize("kind", [Renderer, Serial])
def test_tells_wait_behind_deferred_asks_and_those_of_others_do_not(kind):
    burst, _ = behind(kind)

    tell_notes(burst, range(45, 50))
    tell_notes(burst, range(-3, 0), client=1)
    burst.virtual.run(0.1)
    assert burst.answered()[-3:] == [-3, -2, -1]

    burst.stall(is_stalled=False)
    burst.end()
    assert [number for number in burst.answered() if number >= 0] == list(range(50))


def test_deferred_messages_are_handled_when_their_reader_is_lost():
    burst, _ = behind()
    peers = burst.kernels["worker"].peers

    peers.lose(peers.links["@client0"], "the cable broke")

    burst.end()
    assert burst.answered() == list(range(45))


def test_deferred_asks_are_bounded_as_in_a_mailbox_and_tells_are_kept():
    burst, asks = behind(capacity=50)
    room = 50 - burst.kernels["worker"].cells["worker"].waiting_count()

    asks = [burst.ask(Note(number=number)) for number in range(45, 45 + room + 2)]
    tell_notes(burst, range(200, 203))
    burst.virtual.run(0.1)
    assert [type(each.error).__name__ for each in asks if each.done] == ["Overloaded"] * 2
    assert "worker" in burst.clients[0].kernel.peers.links["worker"].paused

    burst.stall(is_stalled=False)
    burst.end()
    assert burst.answered() == [*range(45 + room), 200, 201, 202]
    assert burst.result(burst.ask(Note(number=7))) == 7


def test_a_heavy_request_of_another_caller_of_a_gateway_waits_too():
    burst, _ = behind()

    burst.ask(Plain(number=-2), flags=INDEPENDENT)
    burst.virtual.run(0.1)

    assert -2 not in burst.answered()


@pytest.mark.invariants_of("DeferredWork", "LargeArrivals", "Backlogs", "HeldMessages", "Cycles", "Watching")
def test_the_bound_of_held_messages_has_the_deferred_ones():
    burst = Burst(kind=Serial)
    burst.kernels["worker"].hooks.can_be_killed = True
    burst.stall()
    for number in range(40):
        burst.ask(Plain(number=number))
    tell_notes(burst, range(40, 45))

    burst.virtual.run(3)

    assert burst.logged("messages_held")[-1]["at_most"] == 45 - len(burst.answered()) > 5


def test_an_orderly_stop_waits_for_deferred_messages():
    burst, _ = behind()
    worker = burst.kernels["worker"]
    answered = burst.answered()

    worker.stopping.stop_node("worker", "stopped")
    burst.virtual.run(0.2)
    burst.stall(is_stalled=False)
    burst.virtual.run(1)

    assert (answered, "worker" in worker.cells) == (list(range(45)), False)


@pytest.mark.parametrize(
    ("answers", "deferred", "logged"),
    [
        ([("@a", BULK, 1024), ("b", BULK, 3072)], [], []),
        ([("@a", BULK, 1025), ("b", BULK, 3073)], ["@a", "b"], ["@a", "b"]),
        ([("@a", BULK, 1025), ("@a", BULK, 1)], ["@a"], ["@a"]),
        ([("@a", BULK, 1024), ("@a", BULK, 32)], ["@a"], ["@a"]),
        ([("@a", CONTROL, 1025)], ["@a"], ["@a"]),
        ([("@a", BULK, 1024), ("@a", CONTROL, 512)], [], ["@a"]),
        ([("b", BULK, 3072), ("c", BULK, 3072), ("d", BULK, 3072)], [], []),
        ([("b", BULK, 2048), ("c", BULK, 2048), ("d", BULK, 2048), ("e", BULK, 1)], ["@a", "b"], []),
        ([("@a", BULK, 8192), ("b", BULK, 64)], ["@a"], ["@a"]),
        ([("@a", BULK, 8193)], ["@a", "bulk"], ["@a"]),
    ],
)
def test_the_kib_of_unread_answers_decide_who_waits_until_their_sessions_end(answers, deferred, logged):
    burst = Burst(clients=0)
    kernel = burst.kernels["worker"]
    cell, links = kernel.cells["worker"], {name: PeerLink(kernel.peers.us, name, 1) for name, _, _ in answers}
    for _ in range(2):
        for name, lane, size_kib in answers:
            links[name].lanes[lane].keep(ClosedFrame(EMPTY, [], 0, size_kib << 10, 0, 0))
            kernel.backlogs.answered(cell, links[name], size_kib << 10 if lane == BULK else 0, Plain)
        burst.virtual.run(0.02)

        waiting = [name for name in ("@a", "b") if cell.deferred and cell.deferred.takes(name, NOTHING)]
        assert waiting + ["bulk"] * (not kernel.backlogs.takes_bulk) == deferred
        for link in links.values():
            link.close("the cable broke")
            kernel.backlogs.forget(link)
        burst.virtual.run(0.02)
        assert (cell.deferred, kernel.backlogs.takes_bulk) == (None, True)
    assert [each["reader"] for each in burst.logged("reader_behind")] == logged * 2


def deferring(burst: Burst, process: str, *heavy: type) -> DeferredWork:
    """Have the worker defer a process, as if answers to these classes had piled up."""
    cell = burst.kernels["worker"].cells["worker"]
    cell.deferred = cell.deferred or DeferredWork(cell.kernel, cell)
    for kind in heavy:
        cell.deferred.defer(process, kind)
    return cell.deferred


@pytest.mark.parametrize("kind", [Waiting, Limited, Interleaved])
@pytest.mark.parametrize(("process", "how"), [("pool", "ask"), ("pool", "tell"), ("worker", "ask")])
def test_of_the_running_handlers_only_an_interleaved_one_for_a_far_asker_is_put_off(kind, process, how):
    burst = Burst(clients=0)
    getattr(burst.virtual.outside(process), how)(Ref("worker"), kind(number=1, size=1))
    burst.virtual.run(0.0005)

    work = deferring(burst, EVERYBODY, Plain, kind)
    actor = burst.kernels["worker"].cells["worker"].actor
    actor.disk.commit(1)  # a result that no handler awaits
    burst.virtual.run(0.1)

    assert burst.answered() == ([] if (kind, process, how) == (Interleaved, "pool", "ask") else [1])
    actor._cell.kernel.settle(other := actor.sleep(9), None, None)
    work.resume(EVERYBODY)
    burst.virtual.run(0.1)
    assert (burst.answered(), other.done) == ([1], True)


@pytest.mark.parametrize("kind", [Waiting, Limited])
def test_waiting_messages_of_each_deferred_process_step_aside_until_that_process_is_resumed(kind):
    burst = Burst()
    kernel, near = burst.kernels["worker"], burst.virtual.outside("worker")
    put_tap(kernel, None)
    for _ in range(5):
        near.say("worker", kind(number=0, size=1))
    for number, client, flags in ((1, 0, INDEPENDENT), (2, 1, 0), (3, 0, 0)):
        burst.ask(kind(number=number, size=1), client, flags)
    burst.virtual.run(0.0005)
    for process in (EVERYBODY, "@client0", "@client1"):
        work = deferring(burst, process, Plain)

    for process, answered in ((EVERYBODY, [1]), ("@client1", [1]), ("@client0", [1, 2]), ("", [1, 2, 3])):
        burst.virtual.run(0.1)
        assert burst.answered() == [0] * 5 + answered
        work.resume(process)


@pytest.mark.parametrize(("is_pool", "kind"), [(False, Plain), (True, Plain), (False, Streamed)])
def test_small_answers_that_pile_up_put_their_reader_behind_too(is_pool, kind):
    burst = Burst(is_pool=is_pool, clients=1)
    world, cell = burst.kernels[burst.target].world, burst.clients[0]
    send = world.send
    world.send = lambda process, *frame: process != cell.name and send(process, *frame)
    ask = cell.kernel.streams.open if kind is Streamed else cell.kernel.ask

    for number in range(220):
        ask(cell, Ref(burst.target), kind(number=number, size=55_000), 10**12)
    burst.virtual.run(0.5)

    assert [each["reader"] for each in burst.logged("reader_behind")] == [cell.name]


def test_a_client_that_reads_nothing_is_named_by_its_key_and_a_gateway_is_not_judged():
    burst = Burst(clients=0)
    kernel = burst.kernels["worker"]
    for name, rights in (("@a", Rights("ada")), ("@gateway-1", None)):
        link = PeerLink(kernel.peers.us, name, 1, rights=rights)
        link.lanes[BULK].keep(ClosedFrame(EMPTY, [], 0, 2 << 20, 0, 0))
        kernel.backlogs.answered(None, link, 2 << 20, Plain)
        kernel.backlogs.flushed(link)
    burst.virtual.run(2 * PATIENCE_NS / SECOND_NS)

    assert [each["client"] for each in burst.logged("reader_too_slow")] == ["key ada"]


@pytest.mark.parametrize(("kind", "answered"), [(Plain, [1]), (Limited, [])])
def test_a_deferred_ask_of_an_asker_that_has_gone_is_dropped_only_if_it_is_pooled(kind, answered):
    burst = Burst(clients=1)
    work = deferring(burst, EVERYBODY, Plain)
    ask = burst.ask(kind(number=1))
    burst.virtual.run(0.1)

    ask.cell.kernel.cancel_ask(ask, withdraws=False)
    burst.virtual.run(0.1)
    work.resume(EVERYBODY)

    burst.end()
    assert burst.answered() == answered
