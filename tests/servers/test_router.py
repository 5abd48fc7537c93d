"""The router of libzmq keeps the order of replies, and ends only a client beyond a limit. On loopback."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from types import SimpleNamespace

import pytest
import zmq

from tests.live.running import eventually_in_loop
from zactor.servers.router import FRAMES_MAX, UNSENT_BYTES, RouterServer

pytestmark = pytest.mark.live


class Routing:
    """A router, and what it has reported."""

    def __init__(self, stack):
        self._stack = stack
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._context = stack.enter_context(zmq.Context())
        self.messages, self.reasons, self.ended, self.with_room = [], [], [], []
        self.router = RouterServer(self._listener, "", lambda reason, _host: self.reasons.append(reason))
        self.router.on_message = lambda client, frames: self.messages.append((client, frames))
        self.router.on_end = self.ended.append
        self.router.on_room = self.with_room.append
        self.router.on_full = id
        stack.callback(self.router.close)

    async def speak(self, *frames):
        """Connect and send a message. Return the socket, and the router's record of the last client that spoke."""
        count = len(self.messages) + len(self.reasons)
        dealer = self._stack.enter_context(self._context.socket(zmq.DEALER))
        dealer.linger = 0
        dealer.reconnect_ivl = -1
        dealer.connect(f"tcp://127.0.0.1:{self._listener.getsockname()[1]}")
        dealer.send_multipart(frames)
        await eventually_in_loop(lambda: len(self.messages) + len(self.reasons) > count and self.messages)
        return dealer, self.messages[-1][0]


async def received(dealer):
    await eventually_in_loop(lambda: dealer.poll(0))
    return dealer.recv_multipart()


def routing(story):
    async def main():
        with contextlib.ExitStack() as stack:
            await story(Routing(stack))

    asyncio.run(main())


def test_with_the_cffi_backend_a_router_starts_with_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(zmq.backend, "Frame", object)

    routing(lambda _running: asyncio.sleep(0))

    assert "answers no program: this pyzmq uses its cffi backend" in caplog.text


def test_a_message_with_one_frame_too_many_ends_its_connection():
    async def story(running):
        _, client = await running.speak(*[b"a"] * FRAMES_MAX)
        await running.speak(*[b"a"] * (FRAMES_MAX + 1))

        assert (running.reasons, running.messages) == (["too many frames"], [(client, [b"a"] * FRAMES_MAX)])
        assert running.router.clients == [client]

    routing(story)


def test_a_reply_does_not_overtake_a_backlog_although_its_connection_has_room_again(monkeypatch):
    counters = SimpleNamespace(delivered_bytes=0, received_bytes=0)
    monkeypatch.setattr("zactor.servers.router.tcp_counters", lambda _descriptor: counters)

    async def story(running):
        dealer, client = await running.speak(b"request")
        for number in (b"1", b"2"):
            running.router.send(client, [number, bytes(UNSENT_BYTES)])
        assert len(client.backlog) == 1

        counters.delivered_bytes = 10 * UNSENT_BYTES
        running.router.send(client, [b"3", bytes(UNSENT_BYTES)])

        assert (await received(dealer))[0] == b"1"
        assert (await received(dealer))[0] == b"2"
        counters.delivered_bytes *= 2
        assert (await received(dealer))[0] == b"3"
        assert (running.with_room, client.backlog_bytes) == ([client], 0)

    routing(story)


@pytest.mark.invariants_of("RouterServer")
def test_an_idle_connection_makes_way_but_no_busy_one(monkeypatch):
    monkeypatch.setattr("zactor.servers.router.CONNECTIONS_MAX", 3)

    async def story(running):
        (_, busy), (dealer, active), (_, idle) = [await running.speak(b"first") for _ in range(3)]
        busy.work["request"] = None
        dealer.send(b"second")
        await eventually_in_loop(lambda: len(running.messages) == 4)

        await running.speak(b"first")

        assert (running.ended, busy.is_open, active.is_open) == ([idle], True, True)

    routing(story)
