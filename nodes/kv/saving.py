"""The file format of a saved store: JSON lines, first a head, then one item each, with keys and values in base64.

A file holds the items of one revision. Items with a lease are left out: they exist only as long as their holder, who is
not there where the file is restored. A file that is cut off is refused: its head says how many items follow, and which
zactor wrote them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from zactor.errors import UserError
from zactor.message import UNDECODABLE
from zactor.text import lines_of
from zactor.version import VERSION

from . import operations as op
from .client import KvClient

FORMAT = 1
"""The version of the format. Other numbers are refused. New fields in the head need no new number: readers ignore
them."""

BATCH_SIZE = 1 << 20
"""Bytes of keys and values that are put in one transaction, unless one item is larger."""


class FirstLine(msgspec.Struct):
    """The first line of a file. `zactor`: the version that wrote the file, empty if it does not say so."""

    zactor_kv: int
    revision: int
    keys: int
    zactor: str = ""


class Line(msgspec.Struct, forbid_unknown_fields=True):
    """The line of an item: its key and its value."""

    key: op.Key
    value: op.Value


_encode = msgspec.json.Encoder().encode
_decode_head = msgspec.json.Decoder(FirstLine).decode
_decode_line = msgspec.json.Decoder(Line).decode


def written(revision: int, items: list[op.Item]) -> Iterator[bytes]:
    """Yield the lines of a file with these items."""
    yield _encode(FirstLine(FORMAT, revision, len(items), VERSION)) + b"\n"
    for item in items:
        yield _encode(Line(item.key, item.value)) + b"\n"


def read(lines: Iterable[bytes], name: str) -> list[Line]:
    """Read the items of a file. Raises `UserError` with the line that is wrong."""
    numbered = ((number, line) for number, line in enumerate(lines_of(lines), 1) if line.strip())
    number, first = next(numbered, (1, b""))
    items = []
    try:
        head = _decode_head(first)
        for number, line in numbered:  # noqa: B007 - the error says it
            items.append(_decode_line(line))
    except UNDECODABLE as error:
        raise UserError(f"{name}:{number}: this is no line of a saved store: {error}") from None
    if head.zactor_kv != FORMAT:
        mend = f"use the zactor that wrote it{head.zactor and f': {head.zactor}'}"
        raise UserError(f"{name}:1: it has format {head.zactor_kv}; this version reads {FORMAT}; {mend}")
    if head.keys != len(items):
        raise UserError(f"{name}: it has {len(items)} keys of {head.keys}: it is not whole")
    return items


async def put_all(client: KvClient, items: list[Line]) -> None:
    """Put items into a store, many in one transaction."""
    puts: dict[bytes, op.Put] = {}
    size = 0
    for item in items:
        if puts and (len(puts) == op.STEPS_MAX or size > BATCH_SIZE or item.key in puts):
            await client.transaction(success=tuple(puts.values()))
            puts, size = {}, 0
        puts[item.key] = op.Put(item.key, item.value)
        size += len(item.key) + len(item.value)
    if puts:
        await client.transaction(success=tuple(puts.values()))


Head = FirstLine  # the former name, which programs may import
