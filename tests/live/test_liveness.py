"""Which TCP connections count as dead: the rules with made-up counters, and real sockets behind a slow relay."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import warnings
from collections.abc import AsyncIterator

import pytest

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from tests.system.counters import has_counters as has_counters
from zactor import Actor, Bulk, Message, Ref, on
from zactor.errors import ConnectionLost
from zactor.kernel.cell import Wait
from zactor.kernel.connections.slow_links import IDLE_BYTES_MAX
from zactor.live.net import addresses, transport
from zactor.live.net.book_client import Inquiry
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.net.tcp_liveness import UNFINISHED_BYTES_MAX, Liveness, WatchedConnection
from zactor.live.world import Book, BookEntry, LiveWorld

PING = 42
CONTROL, MAIL, OTHER = "a#1#control#t", "a#1#mail#t", "a#1#mail#other"


class Wires:
    """Connections whose descriptors are their places in `sources`. `ended` has the look and the reason of each end."""

    def __init__(self, *sources: str, silence_ms: int = 5000, is_own: bool = False) -> None:
        self.sessions = set(sources)
        self.ended: dict[str, tuple[int, str]] = {}
        self._sources = sources
        self._counters = dict.fromkeys(sources, 0)
        self._looks = 0
        self.liveness = Liveness(silence_ms, lambda place: self._counters[sources[place]], self.sessions.__contains__)
        for place, source in enumerate(sources):
            self.liveness.add(WatchedConnection(source, place, is_own=is_own))

    def run(self, looks: int, *busy: str, came: int = PING, are_whole: bool = False) -> None:
        for _ in range(looks):
            self._looks += 1
            for source in busy:
                self._counters[source] += came
                if are_whole:
                    self.liveness.connections[source].has_message = True
            for connection, rejection in self.liveness.look().items():
                assert connection.source not in self.ended
                self.ended[connection.source] = self._looks, "" if rejection is None else rejection[0]


@pytest.mark.parametrize("is_own", [False, True])
@pytest.mark.parametrize(("silence_ms", "looks"), [(100, 5), (5000, 5), (60_000, 60)])
def test_the_lanes_of_a_session_end_together_after_the_silence(silence_ms: int, looks: int, is_own: bool) -> None:
    wires = Wires(CONTROL, MAIL, OTHER, silence_ms=silence_ms, is_own=is_own)
    wires.run(2, CONTROL, MAIL, OTHER)
    wires.sessions.clear()
    wires.run(1, CONTROL, MAIL, OTHER, are_whole=True)

    wires.run(looks + 2, OTHER, are_whole=True)

    assert wires.ended == {CONTROL: (3 + looks, ""), MAIL: (3 + looks, "")}


def test_a_lane_that_starves_beside_a_busy_one_has_a_further_minute() -> None:
    wires = Wires(CONTROL, MAIL)

    wires.run(100, MAIL, came=20_000)

    assert wires.ended == {CONTROL: (65, "")}


@pytest.mark.parametrize("is_own", [False, True])
def test_only_the_accepting_side_judges_the_connections_of_a_session(is_own: bool) -> None:
    wires = Wires(MAIL, is_own=is_own)

    wires.run(200)

    assert wires.ended == ({} if is_own else {MAIL: (5, "")})


@pytest.mark.parametrize(("silence_ms", "timeouts_ms"), [(5000, [5000, 5000, 69_000]), (0, [0, 0, 0])])
def test_without_counters_only_libzmq_judges_a_silence(silence_ms: int, timeouts_ms: list[int]) -> None:
    liveness = Liveness(silence_ms, lambda _descriptor: 0, lambda _source: True, has_counters=False)
    liveness.add(WatchedConnection(CONTROL, 0, is_own=False))

    assert not any(liveness.look() for _ in range(100))
    assert [liveness.ping_timeout_ms(lane) for lane in range(3)] == timeouts_ms
    assert Wires().liveness.ping_timeout_ms(0) == 0


def test_without_a_silence_a_session_keeps_its_silent_connection() -> None:
    wires = Wires(CONTROL, silence_ms=0)
    wires.run(200)
    assert wires.ended == {}


@pytest.mark.parametrize("came", [0, 1, 100_000])
def test_a_connection_without_a_session_needs_a_whole_message_each_minute(came: int) -> None:
    wires = Wires(CONTROL)
    wires.sessions.clear()
    wires.run(100, CONTROL, are_whole=True)

    wires.run(100, CONTROL, came=came)

    assert wires.ended == {CONTROL: (165, "no session")}


def test_an_endless_message_ends_its_connection_and_neither_whole_ones_nor_pings_do() -> None:
    wires = Wires(MAIL)
    wires.run(3, MAIL, came=UNFINISHED_BYTES_MAX, are_whole=True)
    wires.run(1, MAIL, came=UNFINISHED_BYTES_MAX)
    wires.run(1, MAIL, are_whole=True)
    wires.run(1, MAIL, came=UNFINISHED_BYTES_MAX)
    wires.run(3, MAIL, came=IDLE_BYTES_MAX)

    wires.run(1, MAIL, came=IDLE_BYTES_MAX + 1)

    assert wires.ended == {MAIL: (10, "too much")}


# --- real sockets
SILENCE_S = 1.0
PIECE_BYTES = 4096
PAUSE_S = 0.02
SIZE = 600_000
"""A frame of this size takes three times `SILENCE_S` in a `Relay`, or longer."""


class Render(Message[bytes]):
    size: int = 0
    source: bytes = b""


class Store(Message[bytes]):
    content: Bulk


class Far(Actor):
    @on
    def render(self, message: Render) -> bytes:
        return bytes(message.size + len(message.source) // SIZE)

    @on
    def store(self, message: Store) -> bytes:
        return bytes(len(message.content) // SIZE)


@pytest.fixture(autouse=True)
def _collect_late_connections():
    """libzmq connects again and again, so a relay may accept a connection just as its loop ends, and not close it."""
    yield
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        gc.collect()


class Relay:
    """Passes the connections to the two addresses of an endpoint on slowly, and nothing while it `is_cut`."""

    def __init__(self) -> None:
        self.is_cut = False
        self.writers: list[list[asyncio.StreamWriter]] = []  # the two of each connection
        self._servers: list[asyncio.Server] = []
        self._tasks: list[asyncio.Task] = []  # keeps the collector from ending one that waits for ever

    async def before(self, endpoint: str) -> str:
        return "|".join([await self._serve(address) for address in endpoint.split("|")])

    async def _serve(self, address: str) -> str:
        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._tasks.append(asyncio.current_task())
            with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.ExitStack() as stack:
                stack.callback(writer.transport.abort)
                far_reader, far_writer = await asyncio.open_connection(*addresses.split(address))
                stack.callback(far_writer.transport.abort)
                self.writers.append([writer, far_writer])
                await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

        self._servers.append(await asyncio.start_server(connect, "127.0.0.1", 0, limit=PIECE_BYTES))
        return addresses.join(*self._servers[-1].sockets[0].getsockname())

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while piece := await reader.read(PIECE_BYTES):
            if not self.is_cut:
                writer.write(piece)
            await asyncio.sleep(PAUSE_S)
        if self.is_cut:
            await asyncio.Future()  # the other side learns of no end either
        writer.close()

    async def aclose(self) -> None:
        # asyncio fails to set up a connection that it has accepted just before its server is closed.
        for server in self._servers:
            asyncio.get_running_loop().remove_reader(server.sockets[0])
        await asyncio.sleep(PAUSE_S)
        for server in self._servers:
            server.close()


class Pair:
    """A process or client `near`, which reaches the process `far` through a relay, and is answered through one."""

    def __init__(self, name: str, curve: str) -> None:
        self.relay = Relay()
        about = {"run": "r", "curve": curve, "peer_timeout_ns": int(SILENCE_S * 1e9)}
        self.near = LiveWorld(name, number=1, incarnation=1, **about)
        self.far = LiveWorld("far", number=2, incarnation=1, **about)
        self.far.kernel.life.add("far", Far)

    async def begin(self) -> None:
        entries = {"far": BookEntry(2, 1, await self.relay.before(self.far.bind("tcp://127.0.0.1:*")))}
        if self.near.kernel.process == "near":
            entries["near"] = BookEntry(1, 1, await self.relay.before(self.near.bind("tcp://127.0.0.1:*")))
        for world in (self.near, self.far):
            world.use_book(Book(1, "r", {"far": "far"}, entries))
            world.kernel.life.start()
        self.cell = self.near.kernel.life.spawn(Actor, f"{self.near.kernel.process}/asker").cell

    def post(self, message: Message[bytes]) -> Wait:
        self.near.kernel.now_ns = self.near.now_ns()
        return self.near.kernel.ask(self.cell, Ref("far"), message, 100 * 10**9)

    async def ask(self, message: Message[bytes]) -> int | BaseException:
        wait = self.post(message)
        await eventually_in_loop(lambda: wait.done)
        return wait.error or len(wait.value)


@contextlib.asynccontextmanager
async def pair_of(name: str, curve: str = "") -> AsyncIterator[Pair]:
    pair = Pair(name, curve)
    try:
        await pair.begin()
        yield pair
    finally:
        await pair.near.close()
        await pair.far.close()
        await pair.relay.aclose()


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize(("name", "has_keys"), [("near", True), ("@near", False)])
@in_loop
async def test_frames_that_take_longer_than_the_silence_arrive_on_each_lane_and_as_its_first(
    name: str, has_keys: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "INTRODUCED_S", 2 * SILENCE_S)
    async with pair_of(name, new_secret() if has_keys else "") as pair:
        large = [Render(source=bytes(SIZE)), Store(content=bytes(SIZE)), Render(size=SIZE)]
        small = [Render(size=SIZE // 10)] * 10  # their answers fill the frames that have the heartbeats

        answers = await asyncio.gather(*map(pair.ask, small + large))

        assert answers == [SIZE // 10] * 10 + [1, 1, SIZE]
        assert not pair.far.kernel.peers.rejections + pair.near.kernel.peers.rejections


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize("name", ["near", "@near", "@gateway-near"])
@in_loop
async def test_a_peer_that_is_cut_off_within_a_frame_loses_its_session_and_its_connections(name: str) -> None:
    async with pair_of(name) as pair:
        assert await pair.ask(Render()) == 0
        asked = asyncio.create_task(pair.ask(Render(source=bytes(SIZE))))
        await asyncio.sleep(SILENCE_S / 2)

        pair.relay.is_cut = True

        assert isinstance(await asked, ConnectionLost)
        await eventually_in_loop(lambda: not pair.far.kernel.peers.sources and not pair.far.sockets._callers)


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.usefixtures("has_counters")
@in_loop
async def test_a_healthy_link_outlasts_the_silence_and_a_cut_one_is_lost_and_made_again() -> None:
    async with pair_of("near") as pair:
        assert await pair.ask(Render()) == 0
        connections = set(pair.far.sockets._tcp.liveness.connections.values())

        await asyncio.sleep(2 * SILENCE_S)

        assert connections <= set(pair.far.sockets._tcp.liveness.connections.values())
        count = len(pair.relay.writers)
        pair.relay.is_cut = True
        assert isinstance(await pair.ask(Render()), ConnectionLost)
        await eventually_in_loop(lambda: not pair.far.kernel.peers.sources and len(pair.relay.writers) > count)


@pytest.mark.live
@pytest.mark.extra
@in_loop
async def test_a_connection_that_dies_before_its_session_is_made_again() -> None:
    async with pair_of("near") as pair:
        pair.far.sockets.receive = lambda *_: True
        asked = asyncio.create_task(pair.ask(Render()))
        await eventually_in_loop(lambda: pair.near.sockets.arrived_bytes("far#1#control#"))
        pair.relay.is_cut = True

        await eventually_in_loop(lambda: len(pair.relay.writers) > 1)

        pair.relay.is_cut = False
        pair.far.sockets.receive = pair.far.kernel.receive
        assert await asked == 0


@pytest.mark.live
@pytest.mark.costly
@in_loop
async def test_frames_that_are_lost_with_a_lane_that_nobody_has_read_end_the_session() -> None:
    async with pair_of("near") as pair:
        assert await pair.ask(Render()) == 0
        receive = pair.far.sockets.receive
        unread = []
        pair.far.sockets.receive = lambda source, *rest: (
            unread.append(source) if "#bulk#" in source else receive(source, *rest)
        )
        asked = asyncio.create_task(pair.ask(Store(content=b"x")))
        await eventually_in_loop(lambda: len(unread) == 2)

        for writer in pair.relay.writers[-1]:
            writer.close()

        assert "a connection to far has ended" in str(await asked)


@pytest.mark.live
@pytest.mark.extra
@in_loop
async def test_a_client_waits_for_a_book_whose_bytes_arrive() -> None:
    secret = new_secret()
    keys = KeyPair.of(secret)
    async with pair_of("@near", secret) as pair:
        assert pair.near.book is not None
        address = str(pair.near.book.processes["far"].endpoint).partition("|")[0]
        told = []

        def tell_book(source: str) -> bool:
            told.append(source)
            return pair.far.send(source, 0, bytes(2 * SIZE) if len(told) == 1 else b"", [])

        pair.far.hooks.tell_book = tell_book
        with contextlib.closing(Inquiry([address], keys, keys.public.decode())) as inquiry:
            while inquiry.look() is None and not inquiry.problems:
                await inquiry.wait()

            assert inquiry.problems == {}
