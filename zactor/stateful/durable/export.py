"""An export is the state of one durable actor in one piece: the file of `zactor state save`. Pure.

An export has no inbox and no outbox. If a restore set these back, too, messages would be handled or sent twice.

The file has a first line for people, a CRC32C, and then the format, the version of zactor and the entries as msgpack.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE, encode
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, FEED, LAYOUT, NUMBER, OWN, RNG, ROW, TIMER, Entries
from zactor.stateful.durable.messages import PutCopy
from zactor.stateful.durable.opening import rows_by_table
from zactor.stateful.durable.timers import Timer
from zactor.system.checksum import crc32c
from zactor.values.input.exact import ExactForm
from zactor.values.storing.stored import keys_for_people, loads
from zactor.version import VERSION

FIRST_LINE = b"the state of a durable actor of zactor\n"
FORMAT = 4
"""The format of a new export. Timers are longer from format 2 on, may have a `Cron` from 3 on, and 4 has a feed."""

PIECE_SIZE = 512 << 10
"""Bytes of an export in one message, unless one entry has more."""


_TYPES: dict[str, Any] = {
    CLASS: tuple[str, int],
    ATTRIBUTES: bytes,
    ROW: tuple[bytes, bytes],
    RNG: tuple[int, int],
    TIMER: Timer,
    LAYOUT: bytes,
    NUMBER: int,
    FEED: bytes | tuple[int, bytes],
}
_DECODERS = {letter: msgspec.msgpack.Decoder(kind).decode for letter, kind in _TYPES.items()}


def _entry(name: str, content: msgspec.Raw) -> object:
    value = _DECODERS[name[0]](content)
    return value.entry() if isinstance(value, Timer) else value


def write_copy(entries: Entries) -> bytes:
    """Return an export of attributes, tables, timers, feed and rng."""
    values = entries.values
    exported = {name: values[name] for name in sorted(values) if name[0] in OWN or name == NUMBER + TIMER}
    body = encode((FORMAT, VERSION, exported))
    return FIRST_LINE + crc32c(body).to_bytes(4, "little") + body


def read_copy(content: bytes) -> Entries:
    """Return the entries of an export. Raises `Corrupt`."""
    if not content.startswith(FIRST_LINE):
        raise Corrupt("this is not the saved state of a durable actor; expected a file that `zactor state save` wrote")
    checksum = content[len(FIRST_LINE) : len(FIRST_LINE) + 4]
    body = content[len(FIRST_LINE) + 4 :]
    damaged = Corrupt("it is damaged or cut off; use another export")
    if crc32c(body).to_bytes(4, "little") != checksum:
        raise damaged
    try:
        number, version, rest = msgspec.msgpack.decode(body, type=tuple[int, str, msgspec.Raw])
        if number > FORMAT:
            raise Corrupt(
                f"the saved state has format {number}, but this zactor reads only up to format {FORMAT}; "
                f"use zactor {version}"
            )
        values = msgspec.msgpack.decode(rest, type=dict[str, msgspec.Raw])
        entries = Entries({name: _entry(name, value) for name, value in values.items()})
    except (*UNDECODABLE, LookupError):
        raise damaged from None
    if {CLASS, ATTRIBUTES, RNG} - values.keys() or not all(name.isdecimal() for name, _ in entries.of(TIMER)):
        raise damaged
    return entries


def pieces_of(content: bytes) -> Iterator[PutCopy]:
    """Yield the messages that restore an export. No entry is cut: a recording can blank only a whole secret."""
    _, _, values = msgspec.msgpack.decode(content[len(FIRST_LINE) + 4 :], type=tuple[int, str, dict[str, msgspec.Raw]])
    sizes = [len(encode(name)) + len(memoryview(value)) for name, value in values.items()]
    offset = 0
    end = len(content) - sum(sizes)
    for size in sizes:
        if end + size - offset > PIECE_SIZE:
            yield PutCopy(offset=offset, size=len(content), piece=content[offset:end])
            offset = end
        end += size
    yield PutCopy(offset=offset, size=len(content), piece=content[offset:])


def attributes_of(entries: Entries) -> dict[str, Any]:
    """Return the attributes as dicts and lists, for people. Raises ValueError."""
    rows = rows_by_table(entries)

    def table(number: int) -> dict[str, Any]:
        found = sorted(rows.get(number, ()))
        keys = keys_for_people([loads(key, for_people=True) for _, key, _ in found])
        return dict(zip(keys, (loads(value, for_people=True) for _, _, value in found), strict=True))

    return dict(loads(entries.values[ATTRIBUTES], table, for_people=True))


def exact_attributes_of(entries: Entries) -> Any:
    """Return the attributes in the form of `zactor.values.input.exact`."""
    rows = rows_by_table(entries)

    def table(number: int) -> dict[str, Any]:
        pairs = ((form.of_stored(key), form.of_stored(value)) for _, key, value in sorted(rows.get(number, ())))
        return {"$Table": form.of_pairs(pairs)}

    form = ExactForm(table)
    return form.of_stored(entries.values[ATTRIBUTES])
