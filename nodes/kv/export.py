"""The file format of `kv save`: JSON lines, with a head and then a line for each item. Keys and values are base64.

A file has the items of a single revision. Items with a lease are left out, since their holder is not there when the
file is restored. The head has the number of items, so a truncated file is refused. The head also names the version of
zactor that wrote the file.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import BinaryIO

import msgspec

from zactor.errors import UserError
from zactor.message import UNDECODABLE
from zactor.replication.members.lineage import FLOOR_MAX
from zactor.units import format_size
from zactor.values.texts.text import lines_of
from zactor.version import VERSION

from . import operations as op
from .client import KvClient

FORMAT = 1
"""The version of the format; other versions are refused. Readers ignore new fields of the head without a new number."""

BATCH_SIZE = 1 << 20
BATCH_COUNT = 16 * op.STEPS_MAX
"""The bytes and the number of the items that `put_all` sends before it waits. Their transactions share syncs."""

LINE_SIZE_MAX = 4 << 20
"""The most bytes of a line. The largest key and value take 1.5 MiB in base64."""


class FirstLine(msgspec.Struct):
    """The head of a saved store. `zactor_kv` is the format, and `zactor` the writer's version, or "" in older files."""

    zactor_kv: int
    revision: int
    keys: int
    zactor: str = ""


class ExportLine(msgspec.Struct, forbid_unknown_fields=True):
    """The line of an item: its key and its value."""

    key: op.Key
    value: op.Value


_encode = msgspec.json.Encoder().encode
_decode_head = msgspec.json.Decoder(FirstLine).decode
_decode_line = msgspec.json.Decoder(ExportLine).decode


def written(revision: int, items: list[op.Item]) -> Iterator[bytes]:
    """Yield the encoded lines of a saved store: the head, and then a line for each item."""
    yield _encode(FirstLine(FORMAT, revision, len(items), VERSION)) + b"\n"
    for item in items:
        yield _encode(ExportLine(item.key, item.value)) + b"\n"


def read(lines: Iterable[bytes], name: str) -> list[ExportLine]:
    """Parse the lines of a saved store, and return its items. Raises `UserError`, which names the wrong line."""
    _, items = read_with_head(lines, name)
    return items


def bounded_lines(file: BinaryIO, name: str) -> Iterator[bytes]:
    """Yield the lines of a file. Raises `UserError` at a line of `LINE_SIZE_MAX` bytes, without reading on."""
    while line := file.readline(LINE_SIZE_MAX):
        if len(line) == LINE_SIZE_MAX:
            raise UserError(
                f"{name}: this file is not in the format of `kv save`: a line exceeds {format_size(LINE_SIZE_MAX)}"
            )
        yield line


def read_with_head(lines: Iterable[bytes], name: str) -> tuple[FirstLine, list[ExportLine]]:
    """Parse the lines of a saved store, and return head and items. Raises `UserError`, which names the wrong line."""
    numbered = ((number, line) for number, line in enumerate(lines_of(lines, name), 1) if line.strip())
    number, first = next(numbered, (1, b""))
    items = []
    size = 0
    try:
        head = _checked(_decode_head(first), name)
        for number, line in numbered:
            item = _decode_line(line)
            items.append(item)
            size += len(item.key) + len(item.value)
            if size > op.STORE_SIZE_MAX:
                raise UserError(
                    f"{name}:{number}: too much data: a store holds at most {format_size(op.STORE_SIZE_MAX)}"
                )
    except UNDECODABLE as error:
        raise UserError(f"{name}:{number}: this line is not in the format of `kv save`: {error}") from None
    if head.keys != len(items):
        raise UserError(f"{name}: the file is incomplete: it has only {len(items)} of {head.keys} keys")
    return head, items


def _checked(head: FirstLine, name: str) -> FirstLine:
    if head.zactor_kv != FORMAT:
        hint = "use the zactor that wrote it"
        if head.zactor:
            hint += f": {head.zactor}"
        raise UserError(
            f"{name}:1: the file has format {head.zactor_kv}, but this version reads only format {FORMAT}; {hint}"
        )
    if not 0 <= head.revision <= FLOOR_MAX:
        raise UserError(f"{name}:1: the revision must be between 0 and {FLOOR_MAX}, but is {head.revision}")
    return head


async def put_all(client: KvClient, items: list[ExportLine]) -> None:
    """Put the items of a saved store, several transactions at once. The whole is not atomic."""
    values = {item.key: item.value for item in items}  # each key once, since transactions may overtake each other
    puts: list[op.Put] = []
    size = 0
    for number, (key, value) in enumerate(values.items(), 1):
        puts.append(op.Put(key, value))
        size += len(key) + len(value)
        if len(puts) == BATCH_COUNT or size > BATCH_SIZE or number == len(values):
            starts = range(0, len(puts), op.STEPS_MAX)
            for answer in [client.transaction(success=puts[start : start + op.STEPS_MAX]) for start in starts]:
                await answer
            puts = []
            size = 0
