"""The bounds of the gateways' servers, without sockets: unread answers, heads, and watched files."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from zactor.errors import UserError
from zactor.servers import replies
from zactor.servers.http.access import WatchedFiles, host_and_port
from zactor.servers.http.readers import ADMITTED_AT_ONCE, COUNTED_BYTES_MAX, FULL_BYTES, HttpReaders, first_segment
from zactor.servers.http.rules import HttpFault, check_head
from zactor.servers.replies import RouterClient, WaitingReplies

FILLING = FULL_BYTES // COUNTED_BYTES_MAX
"""The number of large answers that fill a server."""


class Wire:
    """A connection whose client reads nothing."""

    def __init__(self, size: int, path: bytes = b"/large/1") -> None:
        self.size = size
        self.path = path

    def unsent_bytes(self) -> int:
        return self.size

    def taken_bytes(self) -> int:
        return 0


def readers_with(*wires: Any) -> HttpReaders:
    readers = HttpReaders(60.0, first_segment, id, lambda *_event: None)
    for wire in wires:
        readers.count(wire)
    return readers


def held_back(readers: HttpReaders) -> list[bool]:
    return [readers.holds_back(path) for path in (b"/large/2", b"/small")]


# --- unread answers of HTTP
@pytest.mark.parametrize(
    ("count", "less", "expected"),
    [
        (FILLING, 1, [False, False]),
        (FILLING, 0, [True, False]),
        (2 * FILLING, 1, [True, False]),
        (2 * FILLING, 0, [True, True]),
    ],
)
def test_like_requests_wait_from_the_bound_on_and_all_from_twice_the_bound(
    count: int, less: int, expected: list[bool]
) -> None:
    huge = [Wire(10 * FULL_BYTES) for _ in range(count - 1)]

    assert held_back(readers_with(*huge, Wire(COUNTED_BYTES_MAX - less))) == expected


def test_a_group_waits_until_its_last_reader_has_read_all() -> None:
    small = [Wire(1, b"/small") for _ in range(2)]
    readers = readers_with(*small, *(Wire(FULL_BYTES) for _ in range(FILLING)))

    for wire, expected in zip(small, (True, False), strict=True):
        wire.size = 0
        readers.look(0.0, judges=False)
        assert held_back(readers) == [True, expected]


def test_waiting_requests_begin_in_their_order_and_a_few_at_a_time() -> None:
    wires: list[Any] = [Wire(FULL_BYTES) for _ in range(FILLING)]
    readers = readers_with(*wires)
    begun: list[int] = []

    async def request(number: int) -> None:
        assert await readers.room(b"/large/2")
        begun.append(number)

    async def count_begun() -> int:
        for _ in range(5):
            await asyncio.sleep(0)
        return len(begun)

    async def main() -> None:
        requests = asyncio.gather(*map(request, range(ADMITTED_AT_ONCE + 2)))
        await count_begun()
        readers.look(0.0, judges=False)
        assert await count_begun() == 0
        readers.forget(wires[0])
        assert await count_begun() == 1
        readers.look(0.0, judges=False)
        assert await count_begun() == 1 + ADMITTED_AT_ONCE
        readers.look(0.0, judges=False)
        await requests

    asyncio.run(main())
    assert begun == sorted(begun)


# --- unread replies of ZeroMQ
def test_a_gateway_hears_once_that_the_backlogs_of_all_clients_are_too_large_and_once_that_they_fit() -> None:
    first, second = (RouterClient(name, -1, "", is_req=False) for name in (b"a", b"b"))
    heard: list[bool] = []

    async def main() -> list[int]:
        waiting = WaitingReplies(lambda *_slow: None, heard.append)
        counts = []
        for client, size in ((first, replies.FULL_BYTES), (second, 1), (second, 1), (first, -1), (first, -1)):
            waiting.count(client, size)
            counts.append(len(heard))
        waiting.close()
        return counts

    assert (asyncio.run(main()), heard) == ([0, 1, 1, 1, 2], [True, False])


# --- heads and settings
@pytest.mark.parametrize("codings", [[b"chunked, chunked"], [b"chunked", b"chunked"], [b"chunked, gzip"], [b""]])
def test_9112_6_1_a_body_is_chunked_once_and_last(codings: list[bytes]) -> None:
    with pytest.raises(HttpFault) as caught:
        check_head("1.1", [(b"host", b"localhost"), *((b"transfer-encoding", each) for each in codings)])

    assert caught.value.kind == "not_http"


def test_the_highest_port_is_65535() -> None:
    assert host_and_port("[::1]:65535", "") == ("::1", 65_535)
    with pytest.raises(UserError):
        host_and_port("[::1]:65536", "")


def test_a_watched_file_keeps_its_last_good_value_and_a_replacement_of_the_same_size_is_read(tmp_path: Path) -> None:
    file = tmp_path / "keys"
    file.write_text("1")
    watched = WatchedFiles(lambda path: int(path.read_text()), file)
    assert not watched.refresh()

    (tmp_path / "new").write_text("2")
    (tmp_path / "new").replace(file)
    assert (watched.refresh(), watched.value) == (True, 2)

    file.write_text("broken")
    with pytest.raises(ValueError, match="broken"):
        watched.refresh()
    assert (watched.refresh(), watched.value) == (False, 2)


@pytest.mark.parametrize("name", ["certificate", "key"])
def test_each_watched_file_is_read_after_a_copy_that_keeps_its_size_and_date(tmp_path: Path, name: str) -> None:
    files = [tmp_path / "certificate", tmp_path / "key"]
    for each in files:
        each.write_text("old")
    watched = WatchedFiles(lambda *paths: {path.name: path.read_text() for path in paths}, *files)
    file = tmp_path / name
    before = file.stat()

    file.write_text("new")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))  # as `cp -p` does
    while file.stat().st_ctime_ns == before.st_ctime_ns:  # until the next tick of the file system's clock
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))

    assert (watched.refresh(), watched.value[name]) == (True, "new")
