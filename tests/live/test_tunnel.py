"""Tunnels on loopback: streams are whole or end, and strangers get none."""

from __future__ import annotations

import asyncio
import os
import random
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, aclosing, asynccontextmanager, closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.live.loops import in_loop, in_virtual_time
from tests.live.running import eventually_in_loop
from tests.live.test_liveness import Relay, _collect_late_connections  # noqa: F401 - a fixture
from zactor.live.net import tunnel as tunnels
from zactor.live.net.curve import new_secret
from zactor.live.net.tunnel import PIECE_BYTES, PIECES_MAX, Tunnel, TunnelCaller, TunnelExchange
from zactor.system.sockets import TcpCounters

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

    def call(self, secret: str, card: bytes, address: str = "") -> TunnelCaller:
        return self.stack.enter_context(
            closing(TunnelCaller(address or self.exchange.address, secret, lambda: card, self._provide))
        )

    def _greet(self, tunnel: Tunnel, card: bytes) -> bytes:
        self.tunnels[card] = tunnel
        return b""

    def _provide(self, purpose: bytes) -> socket.socket:
        given, kept = socket.socketpair()
        kept.setblocking(False)
        self.far[purpose] = self.stack.enter_context(kept)
        return given

    async def stream(self, purpose: bytes, card: bytes = b"own") -> tuple[socket.socket, socket.socket]:
        await eventually_in_loop(lambda: card in self.tunnels)
        self.tunnels[card].open(purpose, self._provide(b"near"))
        await eventually_in_loop(lambda: purpose in self.far)
        return self.far[b"near"], self.far[purpose]


@pytest.fixture
@asynccontextmanager
async def ends() -> AsyncIterator[Ends]:
    async with asyncio.timeout(60):
        with ExitStack() as stack:
            yield Ends(stack)


async def send(end: socket.socket, content: bytes) -> None:
    await asyncio.get_running_loop().sock_sendall(end, content)
    end.shutdown(socket.SHUT_WR)


async def all_of(end: socket.socket) -> bytes:
    found = bytearray()
    while part := await asyncio.get_running_loop().sock_recv(end, 1 << 20):
        found += part
    return bytes(found)


@in_loop
async def test_a_stream_that_nobody_reads_holds_up_its_sender_and_no_other_stream(ends: Ends) -> None:
    content = random.Random(1).randbytes(4 * PIECES_MAX * PIECE_BYTES)
    slow, quick = await ends.stream(b"slow"), await ends.stream(b"quick")
    held = asyncio.create_task(send(slow[1], content))

    for source, sink in (quick, quick[::-1]):  # the second direction goes on after the first has ended
        assert (await asyncio.gather(send(source, content), all_of(sink)))[1] == content

    assert not held.done()
    assert await all_of(slow[0]) == content


@in_loop
async def test_streams_end_with_their_exchange_and_the_next_one_is_called(ends: Ends) -> None:
    old = await ends.stream(b"old")
    ends.exchange.close()
    ends.listen(ends.exchange.address)

    assert [await all_of(end) for end in old] == [b"", b""]
    near, far = await ends.stream(b"new")
    await send(near, b"again")
    assert await all_of(far) == b"again"


@pytest.mark.extra
@pytest.mark.parametrize("direction", [1, -1], ids=["to the pod", "from the pod"])
@in_loop
async def test_a_piece_may_take_longer_than_the_silence_and_a_cut_still_ends_the_streams(ends, direction, monkeypatch):
    monkeypatch.setattr(tunnels, "FIRST_BYTES", 0)
    monkeypatch.setattr("tests.live.test_liveness.PIECE_BYTES", 1000)
    monkeypatch.setattr("tests.live.test_liveness.PAUSE_S", 0.05)  # so the content takes 5 s
    async with aclosing(Relay()) as relay:
        ends.call(ends.secret, b"slow", await relay.before(ends.exchange.address))
        source, sink = (await ends.stream(b"large", b"slow"))[::direction]
        content = random.Random(1).randbytes(100_000)

        assert (await asyncio.gather(send(source, content), all_of(sink)))[1] == content

        idle = await ends.stream(b"idle", b"slow")
        relay.is_cut = True
        assert [await all_of(end) for end in idle] == [b"", b""]


@pytest.mark.parametrize(("event", "looks"), [("trickle", 77), ("silence", 4), ("another connection", 4)])
def test_bytes_are_signs_of_life_only_for_a_while_and_on_the_same_connection(event: str, looks: int, monkeypatch):
    now_s = 0
    monkeypatch.setattr(tunnels, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(tunnels, "tcp_counters", lambda _: TcpCounters(0, 0 if event == "silence" else now_s))
    with socket.socket() as own, socket.socket() as other:
        signs = Tunnel(b"", print, own.fileno()).signs
        if event == "another connection":
            os.dup2(other.fileno(), own.fileno())
        while not signs.is_gone() and now_s < 100:
            now_s += 1

    assert now_s == looks


@in_loop
async def test_a_caller_with_another_key_is_not_heard(ends: Ends) -> None:
    stranger, member = ends.call(new_secret(), b"stranger"), ends.call(ends.secret, b"member")
    await eventually_in_loop(lambda: member.answer is not None)
    await ends.stream(b"later")

    assert (stranger.answer, set(ends.tunnels)) == (None, {b"own", b"member"})


@in_virtual_time
async def test_a_goodbye_or_a_silence_ends_a_tunnel_and_its_caller_calls_again(monkeypatch) -> None:
    monkeypatch.setattr(tunnels, "time", SimpleNamespace(monotonic=asyncio.get_running_loop().time))
    for name in ("zmq", "Admission", "_Socket"):
        monkeypatch.setattr(tunnels, name, Mock())
    sockets, parted = tunnels._Socket, []
    exchange = TunnelExchange("", new_secret(), print, parted.append, print)
    for frames in ([b"a", tunnels.BEAT, b"", b""], [b"b", tunnels.BYE, b"", b""], [b"too short"]):
        sockets.call_args.args[2](frames, -1)
    caller = TunnelCaller("", new_secret(), bytes, print)
    sockets.call_args.args[2]([b"too short"], -1)
    counts = [(len(await asyncio.sleep(seconds, parted)), sockets.call_count) for seconds in (3.1, 0.25)]
    assert counts == [(1, 2), (2, 3)]
    sent = [each.args[1] for each in sockets().send.mock_calls if each.args[0] == b"a"]
    assert sent == [tunnels.BEAT, *[tunnels.TAKEN] * 11]
    caller.close()
    exchange.close()


@pytest.mark.parametrize(("count", "last", "arrived"), [(8, b"bytes", 8), (9, b"bytes", 0), (1, b"reset", 0)])
@in_virtual_time
async def test_a_reset_or_a_piece_without_a_credit_ends_a_stream(count: int, last: bytes, arrived: int) -> None:
    given, kept = socket.socketpair()
    with kept, closing(Tunnel(b"", print)) as tunnel:
        kept.setblocking(False)
        tunnel.attach(b"s", given)
        for kind, content in [(b"bytes", b"x")] * count + [(last, b"")]:
            tunnel.hear(kind, b"s", content)
        assert await all_of(kept) == b"x" * arrived
