"""Whoever has another key than the run, or none, is refused, and both sides say why."""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
import zmq

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from tests.live.test_sockets import Bare
from zactor.actor import Actor, on
from zactor.errors import ConnectionLost
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.wire import CONTROL, MAIL
from zactor.live.net import addresses, curve, sockets
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.world import Book, BookEntry, LiveWorld
from zactor.message import Message, Ref

pytestmark = [pytest.mark.live, pytest.mark.costly]

OURS, ANOTHER = new_secret(), new_secret()


@contextmanager
def dialling(*, from_key: str, to_key: str, server: str = "") -> Iterator[tuple[Bare, Bare]]:
    """Two processes, of which `a` has said something to `b`."""
    a, b = Bare("a", curve=from_key, server=server), Bare("b", curve=to_key)
    a.connect("b", 1, b.bind("tcp://127.0.0.1:*"))
    a.send("b", CONTROL, b"HELLO", [])
    yield a, b
    a.close()
    b.close()


@pytest.mark.parametrize(
    ("from_key", "to_key", "said_by_a", "said_by_b"),
    [
        (OURS, ANOTHER, "refused", "wrong key"),
        ("", ANOTHER, "needless key", "no key"),
        (OURS, "", "no key", "needless key"),
    ],
    ids=["another key", "no key", "a key against none"],
)
@in_loop
async def test_another_key_or_none_is_named_on_both_sides(from_key, to_key, said_by_a, said_by_b) -> None:
    with dialling(from_key=from_key, to_key=to_key) as (a, b):

        def is_named() -> bool:
            a.send("b", CONTROL, b"HELLO", [])  # again and again, as a kernel does: whoever reads first is precise
            return said_by_a in a.shut and said_by_b in b.shut

        await eventually_in_loop(is_named)
        assert not b.heard


@in_loop
async def test_a_program_s_key_is_let_in_while_it_has_rights_and_named_on_both_sides_otherwise() -> None:
    """The rights go with each of its connections, which are shut when there are none any more."""
    program, rights = KeyPair.of(ANOTHER).public.decode(), Rights("report", ("ask",))
    with dialling(from_key=ANOTHER, to_key=OURS, server=KeyPair.of(OURS).public.decode()) as (a, b):
        await eventually_in_loop(lambda: "unknown key" in a.shut and "unknown key" in b.shut)
        assert not b.heard
        b.admit({program: rights})
        a._barred.clear()
        a.send("b", CONTROL, b"HELLO", [])
        await eventually_in_loop(lambda: b.heard)
        assert b.rights_of(b.heard[0][0]) == rights

        b.admit({program: Rights("report", ())})
        assert b.shut[-1] == "revoked key"
        assert not b._callers
        a.shut.clear()
        await eventually_in_loop(lambda: "unknown key" in a.shut)
        assert len(b.heard) == 1


@in_loop
async def test_who_is_refused_stops_to_dial_and_is_let_in_when_the_right_one_is_there(monkeypatch) -> None:
    with dialling(from_key=OURS, to_key=ANOTHER) as (a, b):
        await eventually_in_loop(lambda: a.shut)
        for lane in (CONTROL, MAIL):
            a.send("b", lane, b"HELLO", [])
        assert not a._dealers  # else it would be dialled every 15 ms

        where = a._endpoints["b"][1].split("|")[0]
        b.close()
        right = Bare("b", curve=OURS)
        with monkeypatch.context() as patch:
            patch.setattr(addresses, "beside", lambda _address: "tcp://127.0.0.1:*")
            right.bind(where)
        a._barred.clear()  # as it is after a while
        a.send("b", CONTROL, b"HELLO", [])
        await eventually_in_loop(lambda: right.heard)
        right.close()


GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"CURVE".ljust(20, b"\0") + b"\x01" + bytes(31)
HELLO_BYTES = 202
STRANGERS = 1000

_retransmitted = struct.Struct("100xI")  # linux/tcp.h: tcpi_total_retrans


def half_a_handshake() -> bytes:
    """What a member says before it is answered with a key."""
    with socket.create_server(("127.0.0.1", 0)) as server, zmq.Context() as context:
        dealer = context.socket(zmq.DEALER)
        dealer.linger = 0
        curve.secure(dealer, KeyPair.of(OURS), is_bound=False)
        dealer.connect(f"tcp://127.0.0.1:{server.getsockname()[1]}")
        connection, _ = server.accept()
        with connection:
            connection.sendall(GREETING)
            said = connection.recv(len(GREETING), socket.MSG_WAITALL) + connection.recv(HELLO_BYTES, socket.MSG_WAITALL)
        dealer.close()
    return said


@in_loop
async def test_a_thousand_half_handshakes_keep_no_member_waiting() -> None:
    """None of the thousand had to knock twice, so a member that comes amid them is let in at once, too."""
    said = half_a_handshake()
    a, b = Bare("a", curve=OURS), Bare("b", curve=OURS)
    where = b.bind("tcp://127.0.0.1:*")
    host, port = addresses.split(where.split(sockets.BESIDE)[0])
    with ExitStack() as stack:
        strangers = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(STRANGERS)]
        for stranger in strangers:
            stranger.sendall(said)
        a.connect("b", 1, where)
        a.send("b", CONTROL, b"HELLO", [])
        await eventually_in_loop(lambda: b.heard)
        about = [each.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _retransmitted.size) for each in strangers]
        assert sum(_retransmitted.unpack(each)[0] for each in about) == 0
    a.close()
    b.close()


class Say(Message[str]):
    text: str


class Echo(Actor):
    @on
    def say(self, message: Say) -> str:
        return message.text


@pytest.mark.parametrize(
    ("key", "because"), [(OURS, "another key"), ("", "a key|it encrypts")], ids=["another", "none"]
)
@in_loop
async def test_an_ask_of_who_does_not_let_us_in_fails_with_the_reason(key: str, because: str) -> None:
    there = LiveWorld("there", number=2, incarnation=1, run="r", curve=ANOTHER)
    client = LiveWorld("@client", number=1, incarnation=1, run="r", curve=key)
    client.use_book(Book(1, "r", {"echo": "there"}, {"there": BookEntry(2, 1, there.bind("tcp://127.0.0.1:*"))}))
    cell = client.kernel.life.spawn(Echo, "@client").cell
    wait = client.kernel.ask(cell, Ref("echo"), Say(text="hi"), 10**12)
    await eventually_in_loop(lambda: wait.done)
    assert isinstance(wait.error, ConnectionLost)
    assert "there rejects the connection at tcp://127.0.0.1:" in str(wait.error)
    assert re.search(because, str(wait.error))
    await client.close()
    await there.close()
