"""Two kernels and their sockets: the first message is never lost, in whatever order the two come to know each other."""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar

import pytest
import zmq
from msgspec.structs import replace

from tests.live.loops import in_loop, run_checked
from tests.live.running import eventually_in_loop
from tests.live.test_unauthenticated import connect
from zactor.actor import Actor, on
from zactor.clients.connection import CLIENT_NUMBER
from zactor.kernel.delivery.peers import Peers
from zactor.kernel.formats.wire import CONTROL, MAIL
from zactor.live.net import addresses, sockets, tcp, tcp_monitor, zmtp
from zactor.live.net.curve import new_secret
from zactor.live.net.sockets import Sockets
from zactor.live.world import Book, BookEntry, LiveWorld
from zactor.message import Message, Ref

pytestmark = [pytest.mark.live, pytest.mark.costly]

PAIRS = 250


class Item(Message[None]):
    number: int


class Sink(Actor):
    came: ClassVar[asyncio.Future[int]]

    @on
    def item(self, message: Item) -> None:
        Sink.came.set_result(message.number)


class Source(Actor):
    sink: Ref[Item]

    number: int

    def on_start(self) -> None:
        self.tell(self.sink, Item(number=self.number))


WAYS = ("ipc", "tcp", "tcp with keys", "tcp6 with keys")


def endpoint(folder: Path, way: str, name: str) -> str:
    if way == "ipc":
        return f"ipc://{folder / name}"
    return "tcp://[::1]:*" if way.startswith("tcp6") else "tcp://127.0.0.1:*"


class Pair:
    """Two fresh kernels: `a` holds a source that tells once when it is linked, `b` the sink."""

    def __init__(self, folder: Path, transport: str, number: int, incarnation_of_b: int = 1) -> None:
        Sink.came = asyncio.get_running_loop().create_future()
        curve = new_secret() if "keys" in transport else ""
        self.a = LiveWorld("a", number=1, incarnation=1, run="r", curve=curve)
        self.b = LiveWorld("b", number=2, incarnation=incarnation_of_b, run="r", curve=curve)
        at_a = self.a.bind(endpoint(folder, transport, f"a{number}"))
        at_b = self.b.bind(endpoint(folder, transport, f"b{number}"))
        entries = {"a": BookEntry(1, 1, at_a), "b": BookEntry(2, incarnation_of_b, at_b)}
        self.book = Book(1, "r", {"source": "a", "sink": "b"}, entries)
        self.a.kernel.life.add("source", Source, {"number": number}, {"sink": "sink"})
        self.b.kernel.life.add("sink", Sink)

    def begin(self, world: LiveWorld) -> None:
        world.use_book(self.book)
        world.kernel.life.start()

    async def close(self) -> None:
        await asyncio.gather(self.a.leave(), self.b.leave())
        await self.a.close()
        await self.b.close()


@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize("transport", WAYS)
def test_what_two_fresh_kernels_tell_once_arrives_without_a_retry(runtime: Path, transport: str) -> None:
    async def tell_once(number: int) -> int:
        pair = Pair(runtime, transport, number)
        # The one that sends knows the other first, last, or at the same moment.
        first, second = (pair.a, pair.b) if number % 2 else (pair.b, pair.a)
        pair.begin(first)
        if number % 3:
            await asyncio.sleep(0)
        pair.begin(second)
        came = await asyncio.wait_for(Sink.came, 20)
        await pair.close()
        return came

    async def main() -> list[int]:
        return [await tell_once(number) for number in range(pairs)]

    pairs = PAIRS if "keys" not in transport else PAIRS // 5
    assert run_checked(main()) == list(range(pairs))


@pytest.mark.parametrize("transport", WAYS)
@in_loop
async def test_a_hello_that_comes_before_the_first_book_is_answered_when_the_book_comes(runtime, transport) -> None:
    pair = Pair(runtime, transport, 7)
    pair.begin(pair.a)
    greeting = pair.a.kernel.peers.link_with("b")
    await eventually_in_loop(lambda: pair.b.kernel.peers.greetings._early)
    assert greeting.ours == "greeting"
    pair.begin(pair.b)
    came = await asyncio.wait_for(Sink.came, 20)
    assert not pair.b.kernel.peers.rejections
    await pair.close()
    assert came == 7


@in_loop
async def test_a_restarted_process_does_not_welcome_a_hello_for_its_predecessor(runtime: Path) -> None:
    pair = Pair(runtime, "tcp", 7, incarnation_of_b=2)
    entries = pair.book.processes
    pair.begin(pair.b)
    pair.a.use_book(replace(pair.book, processes=entries | {"b": replace(entries["b"], incarnation=1)}))
    pair.a.kernel.life.start()
    await eventually_in_loop(lambda: pair.a.kernel.peers.greetings._early)
    was_welcome = pair.b.kernel.peers.link_with("a").is_welcome

    pair.a.use_book(replace(pair.book, version=2))

    came = await asyncio.wait_for(Sink.came, 20)
    await pair.close()
    assert (was_welcome, came) == (False, 7)


@pytest.mark.parametrize("transport", ["ipc", "tcp"])
@in_loop
async def test_a_client_that_learns_late_of_a_restart_is_welcome_again(runtime, monkeypatch, transport) -> None:
    monkeypatch.setattr(Peers, "disconnected", lambda *_: None)  # the new HELLO overtakes the old connection's end
    pair = Pair(runtime, transport, 7, incarnation_of_b=2)
    entries = pair.book.processes
    pair.begin(pair.b)
    client = LiveWorld("@c", number=CLIENT_NUMBER, incarnation=5, run="r")
    came = []

    for number in (1, 2):  # the first book still names the predecessor, at the same address
        Sink.came = asyncio.get_running_loop().create_future()
        processes = entries | {"b": replace(entries["b"], incarnation=number)}
        client.use_book(replace(pair.book, version=number, processes=processes))
        client.kernel.life.spawn(Source, f"@c/{number}", number=number, sink=Ref("sink"))
        came.append(await asyncio.wait_for(Sink.came, 20))

    await client.leave()
    await client.close()
    await pair.close()
    assert came == [1, 2]


@pytest.mark.parametrize("before", ["closed", "killed"])
@in_loop
async def test_an_ipc_socket_replaces_a_stale_file_and_is_removed_with_its_world(runtime: Path, before: str) -> None:
    folder = runtime / before
    folder.mkdir()
    if before == "killed":
        (folder / "gone").write_text("")
    world = LiveWorld("a", number=1, incarnation=1, run="r")
    world.bind(f"ipc://{folder / 'gone'}")
    assert sorted(os.listdir(folder)) == ["gone"]
    await world.close()

    assert not list(folder.iterdir())


class Bare(Sockets):
    """The sockets of a process without a kernel: `heard` has each frame with its source, `shut` why somebody was."""

    def __init__(self, process: str, silence_ms: int = 5000, curve: str = "", server: str = "") -> None:
        self.heard: list[tuple[str, bytes]] = []
        self.shut: list[str] = []

        def receive(source: str, frame: bytes, _blobs: object) -> bool:
            self.heard.append((source, frame))
            return True

        def ignore(*_: object) -> None:
            """Do nothing: these tests do not look at it."""

        def take_in(deed: Callable[..., None], *values: object) -> None:
            deed(*values)

        def shut(_source: str, reason: str, _detail: str) -> None:
            self.shut.append(reason)

        super().__init__(process, 1, receive, ignore, shut, ignore, take_in, silence_ms, curve, server)


def dealer_of(bare: Bare, lane: int) -> tcp.Socket:
    outlet = bare._dealers["b", lane]
    assert isinstance(outlet, tcp._Outlet)
    return outlet.socket


@in_loop
async def test_a_refusal_that_came_just_before_something_was_sent_is_heard() -> None:
    a, b = Bare("a"), Bare("b")
    a.bind("tcp://127.0.0.1:*")
    a.connect("b", 1, b.bind("tcp://127.0.0.1:*"))
    a.send("b", CONTROL, b"HELLO", [])
    await eventually_in_loop(lambda: b.heard)
    await asyncio.sleep(0)  # the first look at the new socket is over
    descriptor = int(dealer_of(a, CONTROL).get(zmq.FD))
    b.send(b.heard[0][0], CONTROL, b"GOAWAY", [])
    select.select([descriptor], [], [])  # a handler is busy until it has come, and for some sends
    while select.select([descriptor], [], [], 0)[0]:
        a.send("b", CONTROL, b"HELLO", [])
    await eventually_in_loop(lambda: a.heard)
    assert a.heard == [("b#1#control#", b"GOAWAY")]
    a.close()
    b.close()


@in_loop
async def test_whoever_came_and_went_while_nobody_looked_does_not_keep_the_sockets_open() -> None:
    sockets = Bare("a")
    host, port = addresses.split(sockets.bind("tcp://127.0.0.1:*").partition("|")[0])

    def visit() -> None:
        for _ in range(3000):
            socket.create_connection((host, int(port))).close()

    visits = threading.Thread(target=visit, daemon=True)
    visits.start()
    visits.join()  # a handler is busy meanwhile
    sockets.close()


@pytest.mark.parametrize("way", ["ipc", "tcp"])
@in_loop
async def test_those_who_came_at_once_are_heard_before_anybody_is_shut_out_for_his_silence(runtime, way, monkeypatch):
    monkeypatch.setattr("zactor.live.net.transport.UNAUTHENTICATED_MAX", 10)
    count = 100
    sockets = Bare("a")
    where = sockets.bind(endpoint(runtime, way, "a")).partition("|")[0]
    with contextlib.ExitStack() as clients:
        for number in range(count):  # a handler is busy meanwhile
            client = clients.enter_context(connect(where))
            client.sendall(zmtp.opening(zmtp.DEALER, f"@{number}#1#control#t".encode()))
            while way == "tcp" and b"READY" not in client.recv(4096):
                pass
            client.sendall(b"\0\x05HELLO")
        await eventually_in_loop(lambda: len(sockets.heard) == count)
        assert not sockets.shut
    sockets.close()


@in_loop
async def test_a_connection_that_nobody_answers_is_begun_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    """The system alone would wait for two minutes, also when the way is there again."""
    monkeypatch.setattr(tcp, "CONNECT_MS", 20)
    with socket.create_server(("127.0.0.1", 0), backlog=0) as deaf, socket.socket() as first:
        first.connect(deaf.getsockname())  # now its queue is full, and whoever comes is not answered
        where = addresses.join(*deaf.getsockname())
        a, again = Bare("a"), []
        monkeypatch.setattr(
            tcp,
            "Monitor",
            lambda dealer, *_: tcp_monitor.Monitor(dealer, zmq.EVENT_CONNECT_RETRIED, lambda *_: again.append(1)),
        )
        a.connect("b", 1, f"{where}|{where}")
        a.send("b", MAIL, b"mail", [])
        await eventually_in_loop(lambda: len(again) >= 3)
        a.close()


@pytest.mark.parametrize("way", ["ipc", "tcp"])
@in_loop
async def test_two_strangers_whose_names_read_alike_come_and_go(runtime: Path, way: str) -> None:
    here = Bare("here")
    address = here.bind(endpoint(runtime, way, "here")).split(sockets.BESIDE)[0]
    with zmq.Context() as context, contextlib.ExitStack() as stack:
        for name in (b"@x#1#control#", b"@x#1#control#?"):  # an empty token is shown as ?
            dealer = stack.enter_context(context.socket(zmq.DEALER))
            dealer.routing_id, dealer.linger = name, 0
            dealer.connect(address)
            dealer.send(b"hello")
        await eventually_in_loop(lambda: len(here.heard) == 2)
        assert len({source for source, _ in here.heard}) == 2
    await eventually_in_loop(lambda: not here._callers)
    here.close()
