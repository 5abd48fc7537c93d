"""Both routers of the ZeroMQ gateway end a client by the rule of progress, and never for the size of its backlog."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from types import SimpleNamespace

import pytest

from tests.live.running import PATIENCE_S, eventually_in_loop
from tests.system.counters import has_counters as has_counters
from zactor.kernel.connections import progress
from zactor.live.net import zmtp
from zactor.servers import replies
from zactor.servers.plain_router import PlainRouterServer
from zactor.servers.router import RouterServer

pytestmark = pytest.mark.live

REPLY = bytes(1 << 20)


@pytest.mark.parametrize("has_libzmq", [False, True])
@pytest.mark.usefixtures("has_counters")
def test_a_client_that_reads_nothing_ends_alone_and_the_gateway_hears_of_the_memory(monkeypatch, has_libzmq):
    monkeypatch.setattr(replies, "JUDGE_S", 0.01)
    monkeypatch.setattr(replies, "FULL_BYTES", 8 << 20)
    monkeypatch.setattr(progress, "reading_time_ns", int)  # else a mark would earn a further minute
    events = []

    async def main(listener, stalled):
        def refused(*reason):
            events.append(reason)

        router = RouterServer(listener, "", refused) if has_libzmq else PlainRouterServer(listener, refused)
        router.on_message = lambda client, _frames: [router.send(client, [REPLY]) for _ in range(40)]
        router.on_room = router.on_end = lambda _client: None
        router.on_full = events.append
        router.on_slow = lambda host, because: events.append((host, because.partition(" and ")[0]))
        monkeypatch.setattr(progress, "PATIENCE_NS", 50_000_000)
        stalled.sendall(zmtp.opening(zmtp.DEALER))
        await eventually_in_loop(lambda: has_greeted(stalled))
        stalled.sendall(b"".join(zmtp.message([b"request"])))
        await eventually_in_loop(lambda: len(events) == 3)
        router.close()

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as stalled,
    ):
        asyncio.run(main(listener, stalled))

    assert events == [True, False, ("127.0.0.1", "it reads less than 16 KiB/s")]


def has_greeted(connection):
    try:
        return b"READY" in connection.recv(1000, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False


@pytest.mark.costly
@pytest.mark.usefixtures("has_counters")
@pytest.mark.parametrize("has_libzmq", [False, True])
@pytest.mark.parametrize(("count", "size"), [(2400, 10_000), (3, 8_000_000)])
def test_a_steady_reader_gets_a_backlog_that_takes_minutes(monkeypatch, has_libzmq, count, size):
    read_bytes = 0
    monkeypatch.setattr(replies, "JUDGE_S", 0.001)
    monkeypatch.setattr(replies, "time", SimpleNamespace(monotonic_ns=lambda: read_bytes * 10_000))  # 100 kB/s

    async def main(listener, steady):
        nonlocal read_bytes
        router = RouterServer(listener, "", print) if has_libzmq else PlainRouterServer(listener, print)
        router.on_message = lambda client, _frames: [router.send(client, [bytes(size)]) for _ in range(count)]
        router.on_room = router.on_end = router.on_full = router.on_slow = print
        with contextlib.closing(router):
            steady.sendall(zmtp.opening(zmtp.DEALER))
            await eventually_in_loop(lambda: has_greeted(steady))
            steady.sendall(b"".join(zmtp.message([b"request"])))
            steady.setblocking(False)
            while read_bytes < count * size:
                piece = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(steady, 1 << 18), PATIENCE_S)
                assert piece
                read_bytes += len(piece)
                await asyncio.sleep(0.001)

    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as steady:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
        steady.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        steady.connect(listener.getsockname())
        asyncio.run(main(listener, steady))
