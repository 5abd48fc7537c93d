"""A line from an agent may take any time on a slow link, while silence and a trickle still end the connection."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import pytest

from tests.launchers.virtual_runs import now_s, virtual
from zactor.errors import UserError
from zactor.launchers.remote import connection
from zactor.launchers.remote.connection import SILENT_S, Stream

PIECE = b"x" * (17 << 10)


def bringing(pieces: Iterable[bytes]) -> Stream:
    """Return a stream on which one piece arrives each second. An empty piece ends the stream."""
    reader = asyncio.StreamReader()
    for second, piece in enumerate(pieces, 1):
        asyncio.get_running_loop().call_later(second, *((reader.feed_data, piece) if piece else (reader.feed_eof,)))
    return Stream("b", reader, asyncio.WriteTransport())


@virtual
async def test_a_line_of_minutes_arrives_and_so_do_the_lines_behind_it() -> None:
    stream = bringing([*[PIECE] * 100, b"\nsecond\nthi", b"rd\nrest", b""])

    lines = [await stream.line(SILENT_S) for _ in range(4)]

    assert lines == [PIECE * 100 + b"\n", b"second\n", b"third\n", b"rest"]
    with pytest.raises(UserError, match="the connection has ended"):
        await stream.line(SILENT_S)


@pytest.mark.parametrize(
    ("pieces", "text", "seconds"),
    [
        ([PIECE] * 5, "no answer for 3 s", 8),
        ([b"x"] * 99, "less than 16 KiB/s", 62),
        ([PIECE] * 99, "more than 1 MiB", 61),
    ],
    ids=["silence", "a trickle", "an endless line"],
)
@virtual
async def test_an_unfinished_line_has_bounds(pieces: list[bytes], text: str, seconds: int, monkeypatch) -> None:
    monkeypatch.setattr(connection, "LINE_BYTES_MAX", 1 << 20)
    began_s = now_s()

    with pytest.raises(UserError, match=text):
        await bringing(pieces).line(SILENT_S)

    assert round(now_s() - began_s) == seconds
