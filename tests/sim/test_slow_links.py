"""A connection on which bytes arrive is alive: messages that take longer on a narrow path than `peer_timeout`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import pytest

from zactor import Actor, Bulk, Down, Message, Ref, Stream, Topic, on
from zactor.errors import AskTimeout, ConnectionLost
from zactor.kernel.connections.progress import RATE_MIN
from zactor.kernel.connections.slow_links import IDLE_BYTES_MAX, SlowArrival
from zactor.live.net.transport import INTRODUCED_S
from zactor.sim.heap import SECOND_NS
from zactor.sim.network import INTRODUCED_NS
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

MB = 1_000_000
SLOWEST = 8 * RATE_MIN


class Render(Message[bytes]):
    size: int = 0
    source: bytes = b""


class Store(Message[bytes]):
    content: Bulk


class Fetch(Message[Bulk]):
    size: int


class Items(Stream[bytes]):
    size: int


class Publish(Message[None]):
    size: int


class News(Message[None]):
    content: bytes


class Try(Message[int]):
    """Has `Near` move `size` bytes in some way."""

    how: str
    size: int
    seconds: float = 3000


class Far(Actor):
    news: Topic[News]

    @on
    def render(self, message: Render) -> bytes:
        return bytes(message.size)

    @on
    def store(self, message: Store) -> bytes:
        return b""

    @on
    def fetch(self, message: Fetch) -> Bulk:
        return bytes(message.size)

    @on(interleave=True)
    async def items(self, message: Items) -> AsyncIterator[bytes]:
        yield bytes(message.size)

    @on
    def announce(self, message: Publish) -> None:
        self.publish(self.news, News(content=bytes(message.size)))


class Near(Actor):
    def on_start(self) -> None:
        self.watch(Ref("far"))
        self.down_ns: list[int] = []
        self.news_bytes = 0

    @on
    def down(self, message: Down) -> None:
        self.down_ns.append(self.now_ns())

    @on
    def news(self, message: News) -> None:
        self.news_bytes += len(message.content)

    @on(interleave=True)
    async def attempt(self, message: Try) -> int:
        far = Ref("far")
        size = message.size
        try:
            match message.how:
                case "ask":
                    return size + len(await self.ask(far, Render(source=bytes(size)), message.seconds))
                case "bulk":
                    return size + len(await self.ask(far, Store(content=bytes(size)), message.seconds))
                case "answer":
                    return len(await self.ask(far, Render(size=size), message.seconds))
                case "bulk answer":
                    return len(await self.ask(far, Fetch(size=size), message.seconds))
                case "small answers":  # they fill the frames of the lane that has the heartbeats
                    asks = [self.ask(far, Render(size=50_000), message.seconds) for _ in range(size // 50_000)]
                    return sum([len(await each) for each in asks])
                case "stream":
                    return sum([len(each) async for each in self.stream(far, Items(size=size), message.seconds)])
                case _:
                    self.tell(far, Publish(size=size))
                    while not (self.news_bytes or self.down_ns):
                        await self.sleep(0.1)
                    return self.news_bytes
        except ConnectionLost:
            return -1
        except AskTimeout:
            return -2


@contextmanager
def narrow(bits_per_s: int, how: str = "") -> Iterator[Simulated]:
    with Simulated(1, knobs=Knobs()) as stage:
        stage.add("far", Far)
        stage.add("near", Near)
        if how == "topic":
            stage.subscribe("near", "far")
        stage.do("narrow", "far", others=("*",), bits_per_s=bits_per_s)
        stage.run(1)
        yield stage


def carried_bytes(stage: Simulated) -> int:
    return stage.sim.network.way("far", "near").bottlenecks[0].passed_bytes


def test_the_simulator_gives_a_first_frame_the_time_that_an_inbox_does() -> None:
    assert INTRODUCED_NS == INTRODUCED_S * SECOND_NS


@pytest.mark.parametrize("how", ["ask", "bulk", "answer", "bulk answer", "small answers", "stream", "topic"])
def test_a_megabyte_passes_the_slowest_link_in_its_time_on_the_wire(how: str) -> None:
    with narrow(SLOWEST, how) as stage:
        began_ns = stage.now_ns

        assert stage.ask("near", Try(how=how, size=MB), 3000) == MB

        assert (stage.now_ns - began_ns) / SECOND_NS < 1.05 * MB / RATE_MIN
        assert stage.actor("near").down_ns == []


@pytest.mark.parametrize("how", ["ask", "bulk", "answer", "stream", "topic"])
def test_without_its_introduction_a_lane_is_ended_during_its_first_frame(
    how: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.sim.network.introduction", lambda *_: None)
    with narrow(SLOWEST, how) as stage:
        assert stage.ask("near", Try(how=how, size=MB), 100) < MB


def test_a_kernel_that_counts_only_whole_frames_loses_a_live_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.kernel.delivery.peers.arrived_bytes", lambda *_: None)
    with narrow(SLOWEST) as stage:
        assert stage.ask("near", Try(how="small answers", size=MB), 100) == -1


def test_heartbeats_go_on_while_their_acknowledgements_wait_behind_minutes_of_answers() -> None:
    with narrow(SLOWEST) as stage:
        assert stage.ask("near", Try(how="small answers", size=2 * MB), 3000) == 2 * MB


def test_a_process_that_trickles_is_lost_when_it_is_a_minute_behind() -> None:
    with narrow(SLOWEST // 10) as stage:
        began_ns = stage.now_ns

        assert stage.ask("near", Try(how="small answers", size=MB), 3000) == -1

        assert 60 < (stage.now_ns - began_ns) / SECOND_NS < 80


@pytest.mark.parametrize("how", ["answer", "small answers"])
@pytest.mark.parametrize("after_s", [0.3, 7.5, 12.9])
def test_a_process_that_is_cut_off_within_a_frame_is_lost_as_soon_as_any(how: str, after_s: float) -> None:
    with narrow(SLOWEST) as stage:
        stage.tell("near", Try(how=how, size=MB))
        stage.run(after_s)
        stage.partition("far", one_way=True)
        stage.sim.network.cut = lambda *_: False  # only the kernel may notice
        cut_ns = stage.actor("near").now_ns()

        stage.run(10)

        assert 4 <= (stage.actor("near").down_ns[0] - cut_ns) / SECOND_NS <= 6


def test_a_goodbye_that_overtakes_a_long_frame_does_not_end_the_session_before_it() -> None:
    with narrow(SLOWEST) as stage:
        stage.tell("near", Try(how="ask", size=MB))
        stage.run(0.1)
        near = stage.sim.processes["near"].kernel
        far = stage.sim.processes["far"].kernel
        received_bytes = far.bytes_received

        near.peers.leave()
        stage.run(70)

        assert near.peers.left()
        assert far.bytes_received - received_bytes > MB


def test_the_pings_of_a_process_that_hangs_are_no_sign_of_life() -> None:
    slow = SlowArrival(1, 10, 5000)

    slow.look(20, 5000 + IDLE_BYTES_MAX)
    assert slow.heard_ns == 1
    slow.look(30, 5001 + 2 * IDLE_BYTES_MAX)
    assert slow.heard_ns == 25


@pytest.mark.extra
def test_fragments_that_take_over_a_minute_each_arrive() -> None:
    with narrow(SLOWEST * 3 // 4) as stage:
        assert stage.ask("near", Try(how="bulk", size=9 * MB), 3000) == 9 * MB


def test_answers_that_wait_for_a_caller_who_has_given_up_are_not_sent() -> None:
    with narrow(SLOWEST * 10) as stage:
        for _ in range(4):
            assert stage.ask("near", Try(how="answer", size=MB, seconds=1), 10) == -2

        assert stage.ask("near", Try(how="answer", size=MB), 100) == MB
        assert 2 * MB < carried_bytes(stage) < 2.1 * MB


def test_the_rest_of_a_large_answer_is_not_sent_to_a_caller_who_has_given_up() -> None:
    with narrow(SLOWEST * 10) as stage:
        assert stage.ask("near", Try(how="bulk answer", size=20 * MB, seconds=1), 10) == -2

        assert stage.ask("near", Try(how="answer", size=MB), 100) == MB
        assert carried_bytes(stage) < 3.2 * MB
        assert not stage.sim.processes["near"].kernel.arrivals._transfers
        assert stage.actor("near").down_ns == []


@pytest.mark.parametrize("seconds", [1, 30])
def test_an_answer_that_shares_its_frame_or_has_time_left_is_sent(seconds: float) -> None:
    with narrow(SLOWEST * 10) as stage:
        stage.tell("near", Try(how="answer", size=MB))
        stage.run(0.1)
        stage.tell("near", Try(how="answer", size=MB, seconds=seconds))
        stage.run(0.1)
        stage.tell("near", Try(how="answer", size=100_000))
        stage.run(0.1)
        stage.tell("near", Try(how="answer", size=MB, seconds=1))

        stage.run(30)

        assert carried_bytes(stage) // 100_000 == (31 if seconds == 30 else 21)
