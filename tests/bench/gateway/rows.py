"""Gateways beside FastAPI on uvicorn without any actor: the CPU time of all servers for a request or an event.

The callers run in this process, whose CPU time counts only in the row of the fast stream. Recording is on.
The groups `increment`, `burst` and `feed` have files of their own, and `--only NAME` measures one group.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import msgpack
import zmq

from nodes.gateway.actor import Endpoint
from tests.bench import costs
from tests.bench.gateway import bursts, feeds, gateway_apps, increments
from tests.bench.gateway.gateway_apps import Greet, Tokens
from tests.bench.harness import Bench, Peer, Row, Scale
from zactor import AsyncClient, launch
from zactor.live.ports.listeners import listen

CONNECTIONS, IN_FLIGHT, EVENTS_PER_S = 64, 128, 50
HELLO = "Hello, world!"


async def _calls(port: int, message: str, fields: object, end: bytes, count: int) -> bytes:
    """Post a message several times on one connection. Return the last answer."""
    body = json.dumps(fields).encode()
    head = f"POST /v1/greeter/{message} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
    request = head.encode() + b"content-length: %d\r\n\r\n%b" % (len(body), body)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for _ in range(count):
        writer.write(request)
        answer = await reader.readuntil(end)
        assert answer.startswith(b"HTTP/1.1 200"), answer
    writer.close()
    return answer


async def _requests(port: int, connections: int, each: int) -> int:
    calls = (_calls(port, "Greet", {"name": "world"}, f'"{HELLO}"'.encode(), each) for _ in range(connections))
    await asyncio.gather(*calls)
    return connections * each


async def _events(port: int, each: int) -> int:
    async def stream(number: int) -> int:
        await asyncio.sleep(number / CONNECTIONS / EVENTS_PER_S)  # the streams of real callers are not in step
        answer = await _calls(port, "Tokens", {"count": each, "pause": 1 / EVENTS_PER_S}, b"\r\n0\r\n\r\n", 1)
        return answer.count(b'data: "token"')

    count = sum(await asyncio.gather(*map(stream, range(CONNECTIONS))))
    assert count == CONNECTIONS * each
    return count


def _by_zeromq(address: str, count: int) -> int:
    request = msgpack.packb(["greeter", "Greet", {"name": "world"}])
    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.linger, socket.rcvtimeo = 0, 60_000
        socket.connect(address)
        for number in range(count + IN_FLIGHT):
            if number >= IN_FLIGHT:
                assert msgpack.unpackb(socket.recv_multipart()[-1])["answer"] == HELLO
            if number < count:
                socket.send_multipart([b"%d" % number, request])
    return count


async def _items(client: AsyncClient, count: int) -> int:
    async with client.stream("greeter", Tokens(count=count, pause=0.0), 60) as items:
        assert sum([item == "token" async for item in items]) == count
    return count


async def _pipelined(client: AsyncClient, count: int) -> int:
    for _ in range(count // 1000):
        for answer in [client.ask("greeter", Greet(name="world"), 60) for _ in range(1000)]:
            assert await answer == HELLO
    return count


async def _cpu_us(pids: list[int], work: Callable[[], Awaitable[int]], *, with_caller: bool = False) -> float:
    def spent_s() -> float:
        return costs.cpu_s(*pids) + with_caller * time.process_time()

    before_s = spent_s()
    count = await work()
    return (spent_s() - before_s) / count * 1e6


async def _actor(stack: AsyncExitStack, size: int) -> list[Row]:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    nodes = {"greeter": {"kind": f"{gateway_apps.__file__}:Greeter"}}
    for name, address in (("http", "127.0.0.1:0"), ("zeromq", "tcp://127.0.0.1:*")):
        settings = {"listen": address, "expose": ["greeter.*"]}
        nodes[name] = {"kind": f"gateway.{name}", "links": {"nodes": "greeter"}, "settings": settings}
    (folder / "bench.yaml").write_text(json.dumps({"name": "bench-gateway", "nodes": nodes}))
    client = await stack.enter_async_context(launch(folder / "bench.yaml", folder=folder))
    url, address = [await client.ask(name, Endpoint(), 60) for name in ("http", "zeromq")]
    port, book = int(url.rpartition(":")[2]), client.book
    actor, http, zeromq = (book.processes[book.nodes[name]].pid for name in nodes)

    missing, listener = not increments.has_fastapi_with(), stack.enter_context(listen("127.0.0.1", 0))
    theirs, pids = listener.getsockname()[1], []
    if not missing:
        words = [sys.executable, "-m", gateway_apps.__name__, str(listener.fileno())]
        server = stack.enter_context(subprocess.Popen(words, pass_fds=[listener.fileno()]))  # noqa: ASYNC220
        stack.callback(server.kill)
        pids.append(server.pid)
        await _requests(theirs, 4, 50)
    await _requests(port, 4, 50)

    def row(case: str, work: Callable[..., Awaitable[int]], *sizes: int) -> Row:
        peer = partial(_cpu_us, pids, partial(work, theirs, *sizes))
        ours = partial(_cpu_us, [actor, http], partial(work, port, *sizes))
        return Row(f"actor: {case}", "us", ours, Peer("FastAPI, uvloop", peer, missing, "pip install fastapi uvloop"))

    many = row(f"HTTP, {CONNECTIONS} connections", _requests, CONNECTIONS, 100 * size)
    items = partial(_cpu_us, [actor], partial(_items, client, 50_000 * size), with_caller=True)
    asks = partial(_cpu_us, [actor], partial(_pipelined, client, 20_000 * size), with_caller=True)
    by_zeromq = partial(_cpu_us, [actor, zeromq], partial(asyncio.to_thread, _by_zeromq, address, 10_000 * size))
    return [
        many,
        row("HTTP, one connection", _requests, 1, 2000 * size),
        row(f"an event, {CONNECTIONS} streams of {EVENTS_PER_S} a second", _events, 75 * size),
        Row("actor: an item of a fast stream", "us", items, Peer("a pipelined ask", asks)),
        Row(f"actor: ZeroMQ, {IN_FLIGHT} in flight", "us", by_zeromq, Peer(many.case, many.measure)),
    ]


GROUPS = {"actor": _actor, "increment": increments.rows, "burst": bursts.rows, "feed": feeds.rows}


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    async with AsyncExitStack() as stack:
        yield await GROUPS[scale.group](stack, 1 if scale.quick else 3)


BENCH = Bench(_open, rounds_quick=1, wants_quiet=True, groups=tuple(GROUPS))
