"""Socket files: libzmq at the other end, in both directions; full queues; and connections that end."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import zmq

from tests.live.loops import in_loop, in_virtual_time
from tests.live.running import PATIENCE_S, eventually_in_loop
from tests.live.test_sockets import Bare
from zactor.kernel.formats.wire import BULK, CONTROL, MAIL
from zactor.live.net import ipc, transport, zmtp
from zactor.live.net.transport import HIGH_WATER_FRAMES, PARTS_MAX

pytestmark = [pytest.mark.live, pytest.mark.costly]

PARTS = [Random(size).randbytes(size) for size in (0, 1, 255, 256, 16_384, 16_385, 65_537, 5 << 20)]
MESSAGES = [*([part] for part in PARTS), PARTS, PARTS[::-1], [b"x"] * (PARTS_MAX + 1)]


class Side(Bare):
    """Keeps whole messages, and `["ended"]` for the end of a connection."""

    def __init__(self, process: str) -> None:
        super().__init__(process)
        self.got: list[list[bytes]] = []

        def receive(_source: str, frame: bytes, blobs: Sequence[bytes]) -> bool:
            self.got.append([frame, *blobs])
            return True

        self.receive, self.disconnected = receive, lambda _source, _because: self.got.append([b"ended"])


@pytest.fixture
def address(runtime: Path) -> Iterator[str]:
    yield f"ipc://{runtime / 'inbox'}"
    (runtime / "inbox").unlink(missing_ok=True)


@pytest.fixture
@contextlib.asynccontextmanager
async def a(address: str) -> AsyncIterator[Side]:
    """A client of `b`."""
    with contextlib.closing(Side("@a")) as client:
        client.connect("b", 1, f"{address}|{address}")
        yield client


@pytest.fixture
@contextlib.asynccontextmanager
async def b() -> AsyncIterator[Side]:
    """A process that is not bound yet."""
    with contextlib.closing(Side("b")) as process:
        yield process


async def received(theirs: zmq.Socket[bytes]) -> list[bytes]:
    await eventually_in_loop(lambda: theirs.poll(0))
    return theirs.recv_multipart()


@in_loop
async def test_a_dealer_of_libzmq_reaches_the_inbox_and_is_answered(b: Side, address: str) -> None:
    b.bind(address)
    with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.routing_id, dealer.linger = b"@x#1#mail#t", 0
        dealer.heartbeat_ivl, dealer.heartbeat_timeout = 1, 60_000  # pings between the messages
        dealer.connect(address)
        for each in MESSAGES:
            dealer.send_multipart(each)
        await eventually_in_loop(lambda: len(b.got) == len(MESSAGES))
        assert all(b.send("@x", MAIL, frame, blobs) for frame, *blobs in b.got)
        assert [await received(dealer) for _ in MESSAGES] == MESSAGES


@in_loop
async def test_a_router_of_libzmq_that_binds_late_is_reached_and_answers(a: Side, address: str) -> None:
    assert all(a.send("b", MAIL, frame, blobs) for frame, *blobs in MESSAGES)
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        router.linger = 0
        router.bind(address)
        for _ in MESSAGES:
            message = await received(router)
            assert message[0].startswith(b"@a#1#mail#")
            router.send_multipart(message)
        await eventually_in_loop(lambda: len(a.got) == len(MESSAGES))
    assert a.got == MESSAGES


@in_loop
async def test_a_ping_is_answered(b: Side, address: str) -> None:
    with pytest.raises(OSError, match=r"cannot listen at ipc://.*: No such file"):
        b.bind(f"{address}/without its folder")
    b.bind(address)
    reader, writer = await asyncio.open_unix_connection(address.removeprefix("ipc://"))
    writer.write(zmtp.opening(zmtp.DEALER) + b"\x04\x09\x04PING\0\x32hi")
    expected = zmtp.opening(zmtp.ROUTER) + b"\x04\x07\x04PONGhi"
    assert await reader.readexactly(len(expected)) == expected
    writer.write(zmtp.command(b"PING", b"\0\0ho") + zmtp.command(b"OTHER", b""))
    assert await asyncio.wait_for(reader.readexactly(9), PATIENCE_S) == b"\x04\x07\x04PONGho"
    writer.close()


@in_loop
async def test_a_full_queue_refuses_and_loses_nothing(a: Side, b: Side, address: str) -> None:
    b.bind(address)
    a.send("b", MAIL, b"first", [])
    await eventually_in_loop(lambda: b.got)
    sent = [[b"first"]]
    while a.send("b", MAIL, frame := len(sent).to_bytes(10_000), []):
        sent.append([frame])
    assert len(sent) > HIGH_WATER_FRAMES
    await eventually_in_loop(lambda: len(b.got) == len(sent))
    assert b.got == sent


@pytest.mark.invariants_of("Ipc", "UnixConnection")
@in_loop
async def test_the_last_frames_of_each_lane_come_before_the_end_of_any(a: Side, b: Side, address: str) -> None:
    b.bind(address)
    for lane in (CONTROL, MAIL):
        a.send("b", lane, b"first", [])
    await eventually_in_loop(lambda: len(b.got) == 2)
    a.send("b", CONTROL, b"last", [])
    for _ in range(10):
        a.send("b", MAIL, bytes(10_000), [])
    a.close()
    await eventually_in_loop(lambda: len(b.got) == 15)
    assert b.got[13:] == [[b"ended"]] * 2


@in_loop
async def test_a_client_hears_of_an_end_and_sends_no_half_message_to_who_comes_next(a, b, address) -> None:
    b.bind(address)
    a.send("b", CONTROL, b"first", [])
    await eventually_in_loop(lambda: b.got)
    a.send("b", CONTROL, PARTS[-1], [])
    b.close()
    await eventually_in_loop(lambda: a.got == [[b"ended"]])
    b.bind(address)
    a.send("b", CONTROL, b"again", [])
    await eventually_in_loop(lambda: b.got == [[b"first"], [b"again"]])


@in_loop
async def test_who_finds_no_open_file_left_is_accepted_later(a, b, address, monkeypatch):
    def fail_once(_socket: socket.socket) -> None:
        monkeypatch.undo()
        raise OSError(errno.EMFILE, "Too many open files")

    b.bind(address)
    monkeypatch.setattr(socket.socket, "accept", fail_once)
    a.send("b", CONTROL, b"first", [])
    await eventually_in_loop(lambda: b.got == [[b"first"]])


@in_loop
async def test_a_first_frame_outlives_a_connection_that_was_closed_while_its_sender_was_busy(a, b, address) -> None:
    with socket.create_server(address.removeprefix("ipc://"), family=socket.AF_UNIX) as impatient:
        a.send("b", CONTROL, b"first", [])
        with impatient.accept()[0] as accepted:
            accepted.sendall(zmtp.opening(zmtp.ROUTER))
    b.bind(address)
    await eventually_in_loop(lambda: b.got == [[b"first"]])
    assert not a.got


@in_loop
async def test_a_small_message_does_not_overtake_the_rest_of_a_large_one(a: Side, b: Side, address: str) -> None:
    b.bind(address)
    a.send("b", MAIL, b"first", [])
    await eventually_in_loop(lambda: b.got)
    sent = [[b"first"], [PARTS[-1]]]
    a.send("b", MAIL, PARTS[-1], [])
    while len(b.got) < 2 and len(sent) < HIGH_WATER_FRAMES // 2:
        sent.append([b"%d" % len(sent)])
        assert a.send("b", MAIL, sent[-1][0], [])
        await asyncio.sleep(0)
    await eventually_in_loop(lambda: len(b.got) == len(sent))
    assert b.got == sent


@in_virtual_time
async def test_peers_without_a_greeting_are_closed_when_they_are_too_many_too_old_or_send_too_much(
    b, address, monkeypatch
):
    for name, value in {"UNAUTHENTICATED_MAX": 2, "LOOK_S": 1, "INTRODUCED_S": 3, "UNKNOWN_BYTES_MAX": 200}.items():
        monkeypatch.setattr(transport, name, value)
    endless = (zmtp.opening(zmtp.DEALER) + zmtp.header(999)).ljust(200)
    with contextlib.ExitStack() as peers:
        b.bind(address)
        for sent in (endless, endless, endless, endless + b"x", zmtp.opening(zmtp.DEALER) + b"\0\x02hi"):
            peer = peers.enter_context(socket.socket(socket.AF_UNIX))
            peer.connect(address.removeprefix("ipc://"))
            peer.sendall(sent)
        assert [len(await asyncio.sleep(1.1, b.shut)) for _ in range(5)] == [1, 2, 2, 4, 4]
        assert b.shut == ["too much", "too many strangers", *["not introduced in time"] * 2]
        peers.close()
        assert await asyncio.sleep(1, b.got) == [[b"hi"], [b"ended"]]


@pytest.mark.parametrize(("count", "read", "reason"), [(9, 9, "not introduced in time"), (11, 10, "shut out")])
@in_virtual_time
async def test_refused_frames_are_no_greeting_and_the_tenth_is_the_last(address, count, read, reason) -> None:
    with contextlib.closing(Side("b")) as b, socket.socket(socket.AF_UNIX) as peer:
        b.receive = Mock(return_value=False)
        b.bind(address)
        peer.connect(address.removeprefix("ipc://"))
        peer.sendall(zmtp.opening(zmtp.DEALER) + b"\0\x02no" * count)
        assert (await asyncio.sleep(6, b.shut), b.receive.call_count) == ([reason], read)


@in_virtual_time
async def test_a_closed_lane_still_sends_its_queue_with_a_copy_for_a_refused_descriptor(address, monkeypatch) -> None:
    class Blobs(list):
        file = SimpleNamespace(fileno=int, view=PARTS[-1])

    monkeypatch.setattr(ipc, "with_descriptor", Mock(side_effect=OSError(errno.ETOOMANYREFS, "too many")))
    with contextlib.closing(Side("@a")) as a, contextlib.closing(Side("b")) as b:
        b.take_copy = b.got.append
        a.connect("b", 1, b.bind(address))
        a.send("b", BULK, b"first", [])
        await asyncio.sleep(1)
        a.send("b", BULK, b"shared", Blobs([b"blob"]))
        a.send("b", BULK, b"", [])
        a.disconnect("b", linger_ms=5000)
        b.send("@a", BULK, b"too late", [])
        await asyncio.sleep(1)
        assert (a.got, b.got) == ([], [[b"first"], PARTS[-1], [b"shared", b"blob"], [b""], [b"ended"]])
