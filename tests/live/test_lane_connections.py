"""Which connection a frame takes, and when connections are renewed. The transport is a fake, and time is virtual."""

from __future__ import annotations

import asyncio
import functools
from typing import Any

import pytest

from tests.live.loops import in_virtual_time
from zactor.kernel.formats.wire import BULK, CONTROL, MAIL, ConnectionRoute
from zactor.live.net.sockets import REFUSED_S, RETRY_S, Sockets
from zactor.live.net.transport import PARTS_MAX

FILES = "ipc://small|ipc://large"
PORTS = "tcp://127.0.0.1:1|tcp://127.0.0.1:2"


class Wire:
    def __init__(self, address: str = "", identity: bytes = b"") -> None:
        self.address = address
        self.token = identity.rpartition(b"#")[2]
        self.frames: list[bytes] = []
        self.is_full = False
        self.is_closed = False

    def send(self, frame: bytes, blobs: list[bytes]) -> bool:
        if not self.is_full:
            self.frames.append(frame)
        return not self.is_full

    def close(self, linger_ms: int) -> None:
        self.is_closed = True


class Unplugged(Sockets):
    """Sockets that are their own transport. Their kernel accepts only the frame `hello`, and notes all news."""

    def __init__(self) -> None:
        self.wires: list[Wire] = []
        self.news: list[tuple[str, str]] = []
        reports = [functools.partial(self._note, name) for name in ("disconnected", "rejected", "writable")]
        super().__init__("a", 1, lambda _, frame, __: frame == b"hello", *reports, lambda work, *of: work(*of), 0)
        self.refused = functools.partial(self._note, "refused")

    def _note(self, name: str, subject: str, *_details: str) -> None:
        self.news.append((name, subject))

    def _transport(self, address: str) -> Any:
        return self

    def dial(self, address: str, identity: bytes, to: ConnectionRoute) -> Wire:
        self.wires.append(Wire(address, identity))
        return self.wires[-1]

    def called(self, process: str, token: str, first: bytes) -> tuple[str, Wire]:
        wire = Wire()
        source = self.meet(str(ConnectionRoute(process, 1, CONTROL, token)).encode(), wire)
        self.take_first(source, first, [])
        return source, wire


@pytest.mark.parametrize(("endpoint", "first"), [(FILES, []), (PORTS, [b"empty"])])
@in_virtual_time
async def test_each_lane_keeps_one_connection_and_by_tcp_begins_with_an_introduction(endpoint, first) -> None:
    sockets = Unplugged()
    sockets.introduction = lambda _process: b"empty"
    sockets.connect("b", 1, endpoint)

    for lane in (CONTROL, MAIL, BULK) * 2:
        assert sockets.send("b", lane, b"x", [])

    small, large = endpoint.split("|")
    assert [wire.address for wire in sockets.wires] == [small, small, large]
    assert [wire.frames[:-2] for wire in sockets.wires] == [[], first, first]
    assert len({wire.token for wire in sockets.wires}) == 1
    assert sockets.carries_descriptors("b") == (endpoint == FILES)


@pytest.mark.parametrize(("incarnation", "endpoint", "is_new"), [(1, FILES, False), (2, FILES, True), (1, PORTS, True)])
@in_virtual_time
async def test_a_new_address_book_renews_only_the_lanes_to_a_changed_process(incarnation, endpoint, is_new) -> None:
    sockets = Unplugged()
    _, client = sockets.called("@client", "1", b"hello")
    for process in ("other", "b"):
        sockets.connect(process, 1, FILES)
        sockets.send(process, MAIL, b"x", [])
    other, old = sockets.wires

    sockets.connect("b", incarnation, endpoint)
    sockets.send("b", MAIL, b"y", [])
    sockets.send("@client", CONTROL, b"z", [])

    assert (other.is_closed, old.is_closed, client.frames) == (False, is_new, [b"z"])
    assert (sockets.wires[-1].token != old.token) == is_new
    assert (sockets.carries_descriptors("@client"), sockets.undelivered_bytes("b")) == (False, 0)
    sockets.disconnect("@client")
    assert not sockets.send("@client", CONTROL, b"late", [])


@in_virtual_time
async def test_a_process_that_refuses_the_handshake_is_tried_again_after_a_pause_or_its_restart() -> None:
    sockets = Unplugged()
    sockets.connect("b", 1, PORTS)

    sockets.barred("b", "wrong key")
    sockets.send("b", CONTROL, b"too early", [])
    await asyncio.sleep(REFUSED_S)
    sockets.send("b", CONTROL, b"after the pause", [])
    sockets.barred("b", "wrong key")
    sockets.connect("b", 2, PORTS)
    sockets.send("b", CONTROL, b"after the restart", [])

    assert [wire.frames for wire in sockets.wires] == [[b"after the pause"], [b"after the restart"]]
    assert sockets.news == [("refused", "b")] * 2


@in_virtual_time
async def test_a_frame_stays_with_the_kernel_if_its_socket_is_full_or_a_client_has_not_opened_the_lane() -> None:
    sockets = Unplugged()
    _, wire = sockets.called("@client", "1", b"hello")
    wire.is_full = True

    assert not sockets.send("@client", CONTROL, b"x", [])
    assert not sockets.send("@client", BULK, b"x", [])
    assert sockets.send("gone", CONTROL, b"x", [])
    await asyncio.sleep(2 * RETRY_S)

    assert sockets.news == [("writable", "@client")]


@in_virtual_time
async def test_a_client_is_answered_by_its_newest_accepted_connection_until_that_one_ends() -> None:
    sockets = Unplugged()
    old_source, old = sockets.called("@client", "1", b"hello")
    new_source, new = sockets.called("@client", "2", b"hello")
    refused_source, refused = sockets.called("@client", "3", b"garbage")

    sockets.ended(old_source)
    sockets.send("@client", CONTROL, b"answer", [])
    sockets.send(refused_source, CONTROL, b"go away", [])
    sockets.ended(new_source)

    assert not sockets.send("@client", CONTROL, b"late", [])
    assert (old.frames, new.frames, refused.frames) == ([], [b"answer"], [b"go away"])
    assert sockets.news == [("disconnected", old_source), ("disconnected", new_source)]


@in_virtual_time
async def test_a_process_is_answered_by_a_lane_of_ours_and_not_by_its_connection() -> None:
    sockets = Unplugged()
    sockets.connect("b", 1, FILES)
    _, theirs = sockets.called("b", "1", b"hello")

    sockets.send("b", CONTROL, b"answer", [])

    assert (theirs.frames, sockets.wires[0].frames) == ([], [b"answer"])


@pytest.mark.parametrize("is_bound", [False, True])
@in_virtual_time
async def test_only_a_client_learns_of_an_end_by_its_own_lane(is_bound: bool) -> None:
    sockets = Unplugged()
    sockets.is_bound = is_bound

    sockets.hung_up(ConnectionRoute("b", 1, CONTROL, ""))

    assert len(sockets.news) == (0 if is_bound else 1)


@in_virtual_time
async def test_a_message_may_have_the_most_parts_and_no_more() -> None:
    sockets = Unplugged()

    assert sockets.take("b", b"hello", [b""] * PARTS_MAX)
    assert not sockets.take("b", b"hello", [b""] * (PARTS_MAX + 1))
    assert sockets.news == [("rejected", "b")]
