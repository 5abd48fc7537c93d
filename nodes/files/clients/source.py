"""The source of a put. `SourceReader` reads bytes, files and iterators in the same way, in pieces of an exact size."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from inspect import isawaitable
from io import BytesIO, IOBase, TextIOBase
from pathlib import PurePath
from typing import Any, Protocol, TypeAlias, cast


class Readable(Protocol):
    """A binary file that is open for reading. If the file can seek, a put survives the loss of a whole chain."""

    def read(self, size: int, /) -> bytes | None:
        """Return up to `size` bytes, or b"" at the end of the file."""


class AsyncReadable(Protocol):
    """A `Readable` whose reads do not block the event loop. Its `seekable`, `tell` and `seek` are plain methods."""

    async def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes, or b"" at the end of the file."""


Source: TypeAlias = bytes | bytearray | memoryview | Readable | AsyncReadable | Iterable[bytes] | AsyncIterable[bytes]


class SourceReader:
    """Reads a source of any kind in pieces of the size that the caller asks for.

    An iterator may yield b"" while it has no bytes yet. The reader then calls `stalled`, which keeps the put alive.
    """

    def __init__(self, source: Source, stalled: Callable[[], Awaitable[None]]) -> None:
        if isinstance(source, bytes | bytearray | memoryview):
            source = BytesIO(source)
        elif isinstance(source, str | PurePath | TextIOBase):
            hint = "encode a text, or open a file in the mode 'rb'"
            raise TypeError(
                f"put takes bytes, a binary file or an iterable of bytes, not {type(source).__name__}: {hint}"
            )
        self._file: Any = source if hasattr(source, "read") else None
        self._start = None if self._file is None else _seekable_position(source)
        self._pieces = None if self._file is not None else _as_async(source)  # type: ignore[arg-type]
        self._stalled = stalled
        self._buffered: bytes | memoryview = b""  # taken from the source, and not yet returned by `read`
        self._has_ended = False

    async def read(self, size: int) -> bytes:
        """Return the next `size` bytes. The result is shorter only at the end of the source."""
        parts: list[bytes] = []
        missing = size
        while missing and (piece := await self._next_piece(missing)):
            parts.append(bytes(piece[:missing]))  # no view: an iterator may fill its buffer again for the next piece
            self._buffered = memoryview(piece)[missing:] if len(piece) > missing else b""
            missing -= len(parts[-1])
        return b"".join(parts)

    def give_back(self, piece: bytes) -> None:
        """Undo the last `read`: the next `read` begins with `piece` again."""
        self._buffered = piece + bytes(self._buffered)

    @property
    def can_go_back(self) -> bool:
        """Whether the source can seek, so that `go_back` works."""
        return self._start is not None

    def go_back(self, offset: int) -> None:
        """Seek back to `offset`, counted from the position that the source had when the put began."""
        assert self._start is not None, "the source can seek"
        self._file.seek(self._start + offset)
        self._buffered = b""
        self._has_ended = False

    async def _next_piece(self, size: int) -> bytes | memoryview:
        """Return the next bytes, or b"" at the end. A piece of an iterator may be longer than `size`."""
        if self._buffered or self._has_ended:
            return self._buffered
        if self._file is not None:
            found = self._file.read(size)
            piece: bytes | None = await found if isawaitable(found) else found
            if piece is None and isinstance(self._file, IOBase):
                raise BlockingIOError("the source is non-blocking and has no data yet; pass a blocking source to put")
            self._has_ended = not piece
            return piece or b""
        assert self._pieces is not None, "a source that is no file is an iterator"
        async for piece in self._pieces:
            if isinstance(cast("object", piece), str | int):
                raise TypeError(f"each piece of the source must be bytes, not {type(piece).__name__}")
            if piece:
                return piece
            await self._stalled()
        self._has_ended = True
        return b""


def _seekable_position(source: Any) -> int | None:
    """Return the present position of a file, or None if the file cannot seek."""
    try:
        return int(source.tell()) if source.seekable() else None
    except (AttributeError, OSError):
        return None


async def _as_async(source: Iterable[bytes] | AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    if isinstance(source, AsyncIterable):
        async for content in source:
            yield content
    else:
        for content in source:
            yield content
