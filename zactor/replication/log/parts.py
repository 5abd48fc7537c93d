"""Parts of snapshots and records of logs: cut to a size, and read again."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE

T = TypeVar("T")


def in_parts(items: Iterable[T], size_of: Callable[[T], int], part_size: int = 256 << 10) -> Iterator[list[T]]:
    """Yield the items in lists of about `part_size` bytes, none of them empty."""
    part: list[T] = []
    size = 0
    for item in items:
        part.append(item)
        size += size_of(item)
        if size >= part_size:
            yield part
            part = []
            size = 0
    if part:
        yield part


def decoded(decode: Callable[[bytes], T], content: bytes, problem: str = "a part of a snapshot cannot be read") -> T:
    """Decode stored bytes. Raises `Corrupt`, with `problem` as its text."""
    try:
        return decode(content)
    except UNDECODABLE as error:
        raise Corrupt(f"{problem}: {error}") from error
