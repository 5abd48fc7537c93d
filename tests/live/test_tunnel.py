"""Tunnels on loopback: streams are whole or end, and strangers get none."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Callable, Coroutine
from contextlib import ExitStack, closing
from typing import Any

import pytest

from tests.live.running import eventually_in_loop
from zactor.live.net.curve import new_secret
from zactor.live.net.tunnel import PIECE_BYTES, PIECES_MAX, Tunnel, TunnelCaller, TunnelExchange

pytestmark = [pytest.mark.live, pytest.mark.costly]


class Ends:
    """An exchange and its caller."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack, self.secret = stack, new_secret()
        self.tunnels: dict[bytes, Tunnel] = {}
        self.far: dict[bytes, socket.socket] = {}
        self.strangers: list[str] = []
        self.listen("tcp://127.0.0.1:*")
        stack.callback(lambda: self.exchange.close())
        self.call(self.secret, b"own")

    def listen(self, address: str) -> None:
        self.exchange = TunnelExchange(
            address, self.secret, self._greet, lambda _: self.tunnels.clear(), self.strangers.append
        )

    def call(self, secret: str, card: bytes) -> TunnelCaller:
        return self.stack.enter_context(
            closing(TunnelCaller(self.exchange.address, secret, lambda: card, self._provide))
        )

    def _greet(self, tunnel: Tunnel, card: bytes) -> bytes:
        self.tunnels[card] = tunnel
        return b""

    def _provide(self, purpose: bytes) -> socket.socket:
        given, kept = socket.socketpair()
        kept.setblocking(False)
        self.far[purpose] = self.stack.enter_context(kept)
        return given

    async def stream(self, purpose: bytes) -> tuple[socket.socket, socket.socket]:
        await eventually_in_loop(lambda: b"own" in self.tunnels)
        self.tunnels[b"own"].open(purpose, self._provide(b"near"))
        await eventually_in_loop(lambda: purpose in self.far)
        return self.far[b"near"], self.far[purpose]


def run(story: Callable[[Ends], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        with ExitStack() as stack:
            await asyncio.wait_for(story(Ends(stack)), 60)

    asyncio.run(main())


async def send(end: socket.socket, content: bytes) -> None:
    await asyncio.get_running_loop().sock_sendall(end, content)
    end.shutdown(socket.SHUT_WR)


async def all_of(end: socket.socket) -> bytes:
    found = bytearray()
    while part := await asyncio.get_running_loop().sock_recv(end, 1 << 20):
        found += part
    return bytes(found)


def test_a_stream_that_nobody_reads_holds_up_its_sender_and_no_other_stream() -> None:
    async def story(ends: Ends) -> None:
        content = random.Random(1).randbytes(4 * PIECES_MAX * PIECE_BYTES)
        slow, quick = await ends.stream(b"slow"), await ends.stream(b"quick")
        held = asyncio.create_task(send(slow[1], content))

        for source, sink in (quick, quick[::-1]):  # the second direction goes on after the first has ended
            assert (await asyncio.gather(send(source, content), all_of(sink)))[1] == content

        assert not held.done()
        assert await all_of(slow[0]) == content

    run(story)


def test_streams_end_with_their_exchange_and_the_next_one_is_called() -> None:
    async def story(ends: Ends) -> None:
        old = await ends.stream(b"old")
        ends.exchange.close()
        ends.listen(ends.exchange.address)

        assert [await all_of(end) for end in old] == [b"", b""]
        near, far = await ends.stream(b"new")
        await send(near, b"again")
        assert await all_of(far) == b"again"

    run(story)


def test_a_caller_with_another_key_is_not_heard() -> None:
    async def story(ends: Ends) -> None:
        stranger, member = ends.call(new_secret(), b"stranger"), ends.call(ends.secret, b"member")
        await eventually_in_loop(lambda: member.answer is not None)
        await ends.stream(b"later")

        assert (stranger.answer, set(ends.tunnels)) == (None, {b"own", b"member"})

    run(story)
