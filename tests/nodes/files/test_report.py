"""What `zactor fs` says of file servers that are leaving."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any, cast

import pytest

from nodes.files import cli
from nodes.files.cli_output import hindrance, left, space_lines
from nodes.files.metaserver.health import Health, ServerHealth
from nodes.files.operations import ServerSpace, Space

MIB = 1 << 20


def server(
    name: str, zone: str = "", used: int = MIB, room: int = 9 * MIB, chunks: int = 3, *, up: bool = True
) -> ServerSpace:
    return ServerSpace(name, zone, up, 10 * MIB, used, 0, room, chunks)


def leaving(name: str, zone: str = "", used: int = MIB, chunks: int = 3, *, up: bool = True) -> ServerSpace:
    return ServerSpace(name, zone, up, 10 * MIB, used, 0, 0, chunks, is_leaving=True)


def space(*servers: ServerSpace, copies: int = 2) -> Space:
    return Space(servers, 1, 0, 5, copies, MIB)


@pytest.mark.parametrize(
    ("staying", "because"),
    [
        ([server("a"), server("b")], ""),
        ([server("a")], "2 copies of each file need 1 more file server: add servers to the topology"),
        (
            [server("a"), server("b", up=False)],
            "2 copies of each file need 1 more file server: add servers to the topology, or start b",
        ),
        (
            [server("a"), leaving("b")],
            "2 copies of each file need 1 more file server: add servers to the topology, or undrain b",
        ),
        (
            [server("a", room=0), server("b", room=MIB // 2)],
            "the other servers have too little free space: add a file server with",
        ),
        ([server("a", "x"), server("b", "x")], "it is the last server in zone z, and the copies of a file must be"),
        ([server("a", "x"), server("b", "y")], ""),
        ([server("a", "x"), server("b", "z")], ""),
    ],
)
def test_what_keeps_a_server_from_being_emptied_is_said_with_the_mend(staying: list[ServerSpace], because: str) -> None:
    going = leaving("c", "z" if staying[0].zone else "")

    said = hindrance(space(*staying, going), going)

    assert said.startswith(because)
    assert bool(said) == bool(because)


def test_the_room_of_a_server_that_has_all_files_is_of_no_use_to_a_drain() -> None:
    going = leaving("c", used=4 * MIB)
    servers = (server("a", used=6 * MIB, room=100 * MIB), server("b", used=2 * MIB, room=0), going)

    assert "add a file server with 4MiB or more" in hindrance(Space(servers, 3, 0, 6 * MIB, 2, MIB), going)


def test_a_server_is_left_when_no_file_and_no_put_needs_it() -> None:
    puts = ServerSpace("c", "", True, 10, 0, 5, 0, 0, is_leaving=True)

    assert left(space(leaving("c")), "c") == leaving("c")
    assert left(space(puts), "c") == puts
    assert left(space(leaving("c", chunks=0)), "c") is None


def test_a_server_that_was_emptied_is_shown_while_it_is_there() -> None:
    shown = space_lines(
        space(
            server("a"), leaving("b"), leaving("c", chunks=0), leaving("d", chunks=0, up=False), leaving("e", up=False)
        )
    )

    assert [line.split()[:3] for line in shown[1:-2]] == [
        ["a", "-", "up"],
        ["b", "-", "leaving"],
        ["c", "-", "drained"],
        ["e", "-", "lost"],
    ]


def test_servers_are_shown_by_their_numbers() -> None:
    shown = space_lines(space(*[server(name) for name in ("store/10", "store/2", "far", "store/1")]))

    assert [line.split()[0] for line in shown[1:-2]] == ["far", "store/1", "store/2", "store/10"]


class Looks:
    """A file system that is another one at each look."""

    def __init__(self, *servers: ServerSpace) -> None:
        self._spaces = [space(server("a"), server("b"), each) for each in servers]

    async def space(self) -> Space:
        return self._spaces.pop(0)

    async def usage(self) -> None:
        return None

    async def health(self) -> Health:
        return Health((), 0, 0, 2)


def emptied(*looks: ServerSpace, monkeypatch: pytest.MonkeyPatch) -> tuple[int, list[int]]:
    """The exit code of `drain`, and the bytes that its bar was told."""
    monkeypatch.setattr(cli, "POLL_EVERY_S", 0.001)
    monkeypatch.setattr(cli, "STALLED_AFTER_S", 0.0025)
    drawn: list[int] = []
    return asyncio.run(cli._wait_until_drained(cast("Any", Looks(*looks)), "c", drawn.append)), drawn


def test_drain_shows_how_much_has_gone_and_says_once_that_nothing_goes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    still = [leaving("c", used=300, chunks=2)] * 6

    code, drawn = emptied(leaving("c", used=500), *still, leaving("c", chunks=0), monkeypatch=monkeypatch)

    said = capsys.readouterr()
    assert (code, drawn) == (0, [0, *[200] * 6])
    assert said.err.count("\n") == 1
    assert said.err.startswith("zactor: c still has 2 chunks: the last chunks are being read or written")
    assert said.out.startswith("c: drained")


def test_drain_ends_when_somebody_takes_it_back(monkeypatch: pytest.MonkeyPatch) -> None:
    code, _ = emptied(leaving("c"), server("c"), monkeypatch=monkeypatch)

    assert code == 1


@pytest.mark.parametrize(
    ("own", "words"),
    [
        (ServerHealth("c", "lost"), "the last copies of /only are on c, and cannot be read there now. First run"),
        (ServerHealth("c", "incomplete", lacking=1), "some of its chunks are missing on all servers"),
    ],
)
def test_drain_gives_up_when_last_copies_get_out_of_reach(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], own: ServerHealth, words: str
) -> None:
    healths = [Health((ServerHealth("c", "up"),), 0, 0, 2), Health((own,), 1, 1, 2)]

    async def health(_self: Looks) -> Health:
        return healths.pop(0)

    async def problems(_self: Looks) -> AsyncIterator[Any]:
        yield SimpleNamespace(path="/only", chunk=SimpleNamespace(servers=("c",)), up=())

    monkeypatch.setattr(Looks, "health", health)
    monkeypatch.setattr(Looks, "problems", problems, raising=False)

    code, _ = emptied(leaving("c"), leaving("c"), monkeypatch=monkeypatch)

    assert code == 1
    assert f"c: the drain cannot finish: {words}" in capsys.readouterr().err
