"""Drawn calls of sockets, with addresses and options, have the same results in an `AsyncioActor` as on loopback.

The calls are drawn in the simulation, and the real sockets then follow them. Ports and descriptors get names.
"""

from __future__ import annotations

import asyncio
import errno
import random
import select
import socket
import struct
import sys

import pytest

from tests.support.ports import free_port
from zactor import AsyncioActor, method
from zactor.sim.asyncio_actor.ports import OPTIONS, Port
from zactor.testing import Simulated

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the simulated sockets follow those of Linux")

STEPS = 60
ATTEMPTS = 3
ADDRESSES = ("127.0.0.1", "127.0.0.1", "127.0.0.2")

UNDRAWN = ("TCP_QUICKACK", "IP_TOS", "TCP_NODELAY", "SO_REUSEPORT")
"""Linux changes the first two by itself. The third makes it send at once, and with the last it chooses by a secret."""


class Sockets:
    """Takes steps, each of which is the index of a socket, the name of a method of this class, and its arguments."""

    def __init__(self, ports):
        self.ports = ports
        self.all = []
        self.bound = []

    def take(self, index, name, *values):
        try:
            return getattr(self, name)(self.all[index] if self.all else None, *values)
        except OSError as error:
            return errno.errorcode[error.errno]

    def named(self, endpoint):
        address, port = endpoint
        return address, self.ports.index(port) if port in self.ports else "drawn" if port else None

    def new(self, _, kind):
        self.all.append(socket.socket(type=kind))
        self.all[-1].setblocking(False)
        if kind == socket.SOCK_STREAM:
            self.all[-1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def bind(self, sock, address, port):
        sock.bind((address, [*self.ports, 0][port]))
        self.bound.append(sock)

    def connect(self, sock, address, port):
        sock.connect((address, self.ports[port]))

    def sendto(self, sock, address, port):
        return sock.sendto(b"abc", (address, self.ports[port]))

    def accept(self, sock):
        accepted, peer = sock.accept()
        accepted.setblocking(False)
        self.all.append(accepted)
        return self.named(peer)

    def recvfrom(self, sock, size, flags):
        data, source = sock.recvfrom(size, flags)
        return data, source and self.named(source)

    def set(self, sock, name, number):
        option = OPTIONS[name].level, getattr(socket, name)
        is_pair = name == "SO_LINGER"
        sock.setsockopt(*option, struct.pack("ii", number, 0) if is_pair else number)
        return sock.getsockopt(*option, 8 if is_pair else 4)

    def names(self, sock, name):
        return self.named(getattr(sock, name)())

    def plain(self, sock, name, *values):
        return getattr(sock, name)(*values)

    def readable(self):
        indexes = {each.fileno(): index for index, each in enumerate(self.all) if each.fileno() >= 0}
        poll = select.poll()
        for number in indexes:
            poll.register(number, select.POLLIN)
        return sorted(indexes[number] for number, _ in poll.poll(0))

    def close(self):
        for each in self.all:
            each.close()


def next_step(rng, sockets, kind):
    living = [index for index, each in enumerate(sockets.all) if each.fileno() >= 0]
    if len(living) < 2 or rng.random() < 0.08:
        return 0, "new", kind
    index = rng.choice(living)
    sock = sockets.all[index]
    place = rng.choice(ADDRESSES), rng.choice([0, 0, 0, 1])
    option = rng.choice([name for name in OPTIONS if name not in UNDRAWN] + ["SO_REUSEADDR"] * 3)
    steps = [
        *[("bind", *place), ("connect", *place), ("plain", "send", b"abc")] * 3,
        *[("recvfrom", rng.choice([2, 100]), rng.choice([0, 0, socket.MSG_PEEK]))] * 3,
        ("set", option, rng.choice([0, 1, 1, 100, 50_000])),
        ("names", rng.choice(["getsockname", "getpeername"])),
        ("plain", "getsockopt", socket.SOL_SOCKET, rng.choice([socket.SO_ERROR, socket.SO_ACCEPTCONN])),
        ("plain", "close"),
    ]
    stream = sock.port.stream
    is_bound = sock in sockets.bound
    if kind == socket.SOCK_DGRAM and not is_bound:  # else the real one would get a port on all addresses
        steps = [("bind", *place), ("bind", place[0], 2), ("set", "SO_REUSEADDR", 1)]
    elif kind == socket.SOCK_DGRAM:
        steps += [("sendto", *place)] * 3
    elif sock.port.backlog is not None:
        steps += [("accept",)] * 10
    else:
        steps += [("plain", "listen")] * (10 if is_bound and not stream else 0)
    if stream and stream.has_ended():  # it is an escape to use such a socket again
        steps = [each for each in steps if each[0] not in ("bind", "connect")] + [("plain", "close")] * 3
    if stream and stream.is_open:
        steps += [("plain", "shutdown", rng.choice([socket.SHUT_WR, socket.SHUT_WR, socket.SHUT_RDWR]))] * 2
    step = rng.choice(steps)
    is_to_itself = step[0] == "connect" and sockets.named(sock.getsockname())[1] == place[1]
    return next_step(rng, sockets, kind) if is_to_itself else (index, *step)


class Drawer(AsyncioActor):
    @method(interleave=True)
    async def draw(self, seed: int) -> None:
        self.notes = await self.call(draw(seed))


async def draw(seed):
    rng = random.Random(seed)
    sockets = Sockets([7, 9])
    kind = socket.SOCK_STREAM if seed % 3 else socket.SOCK_DGRAM
    notes = []
    for _ in range(STEPS):
        step = next_step(rng, sockets, kind)
        result = sockets.take(*step)
        await asyncio.sleep(0.5)  # all steps are within the 60 s of TIME_WAIT
        notes.append((step, result, sockets.readable()))
    sockets.close()
    return notes


def follow(notes):
    """Take the same steps on real sockets, and return the first difference. Loopback delivers within a call."""
    sockets = Sockets([free_port(), free_port()])
    try:
        for number, (step, *expected) in enumerate(notes):
            if (seen := [sockets.take(*step), sockets.readable()]) != expected:
                return "\n".join([*map(str, notes[: number + 1]), f"real: {seen}"])
    finally:
        sockets.close()
    return None


def difference(seed):
    with Simulated(seed) as stage:
        stage.add("a", Drawer)
        stage.ask("a", Drawer.draw(seed), 1000)
        notes = stage.actor("a").notes
    for _ in range(ATTEMPTS):
        if (found := follow(notes)) is None:
            break
    return found


@pytest.mark.parametrize("seed", range(6))
def test_drawn_calls_have_the_same_results_on_real_sockets(seed):
    assert difference(seed) is None


@pytest.mark.extra
def test_many_drawn_calls_have_the_same_results_on_real_sockets():
    for seed in range(100, 400):
        assert difference(seed) is None, seed


@pytest.mark.extra
@pytest.mark.parametrize(("name", "planted"), [("excludes", lambda *_: False), ("take_error", lambda port: port.error)])
def test_the_comparison_finds_a_planted_fault(name, planted, monkeypatch):
    monkeypatch.setattr(Port, name, planted)

    assert any(difference(seed) for seed in range(20))
