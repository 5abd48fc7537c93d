"""A very small HTTP server for monitors and probes: it answers GET with a text, and closes the connection."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from http import HTTPStatus

from zactor.live.net.acceptor import Acceptor
from zactor.system.own_users import Gate, no_gate

HEALTH = "/health"
READY = "/ready"
METRICS = "/metrics"

TEXT = "text/plain; version=0.0.4; charset=utf-8"

REQUEST_SIZE_MAX = 16 << 10
REQUEST_S = 5.0
"""Seconds for receiving a request and making its answer. A silent client is disconnected after this time."""

CONNECTIONS_MAX = 8
"""Most connections at a time. A further connection closes the oldest, so silent clients cannot make a probe fail."""

Reply = tuple[HTTPStatus, str]
Answer = Callable[[str, str], Awaitable[Reply]]
"""Makes the reply to a request from its path and its bearer token."""


def verdict(problem: str) -> Reply:
    """Return the answer to a probe: 200 without a problem, else 503."""
    return (HTTPStatus.SERVICE_UNAVAILABLE, f"{problem}\n") if problem else (HTTPStatus.OK, "ok\n")


def listening(address: str, port: int) -> socket.socket:
    """Return a socket that listens at a numeric address. Raises OSError."""
    return socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)


@contextlib.asynccontextmanager
async def serving(bound: socket.socket, answer: Answer, gate: Gate = no_gate) -> AsyncIterator[None]:
    """Answer HTTP GET requests at a listening socket while the block runs. `gate` judges those without a token."""
    tasks: dict[asyncio.Task[None], None] = {}

    def on_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(tasks) >= CONNECTIONS_MAX:
            oldest = next(iter(tasks))
            del tasks[oldest]
            oldest.cancel()
        task = asyncio.create_task(_serve(answer, gate, reader, writer))
        tasks[task] = None
        task.add_done_callback(lambda _task: tasks.pop(task, None))
        task.add_done_callback(lambda _task: writer.close())

    def new_protocol() -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(REQUEST_SIZE_MAX), on_connection)

    server = Acceptor(bound, new_protocol, CONNECTIONS_MAX)
    try:
        yield
    finally:
        server.close()
        for task in tasks:
            task.cancel()


async def _serve(answer: Answer, gate: Gate, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        async with asyncio.timeout(REQUEST_S):
            request = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
            status, text = await _reply(answer, request, partial(gate, writer.get_extra_info("socket")))
            body = text.encode()
            head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: {TEXT}\r\n"
            writer.write(f"{head}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n".encode() + body)
            await writer.drain()
    except (TimeoutError, asyncio.IncompleteReadError, asyncio.LimitOverrunError, ConnectionError):
        return  # monitors and probes ask again


async def _reply(answer: Answer, request: str, refusal: Callable[[], str]) -> Reply:
    first, *headers = request.split("\r\n")
    method, _, rest = first.partition(" ")
    if method != "GET":
        return HTTPStatus.METHOD_NOT_ALLOWED, "only GET is answered\n"
    token = next((line.split()[-1] for line in headers if line.lower().startswith("authorization:")), "")
    if not token and (because := refusal()):
        return HTTPStatus.FORBIDDEN, f"{because}\n"
    return await answer(rest.partition(" ")[0].partition("?")[0], token)
