"""The wire format of streams: parts, which carry items to the reader, and credit, which the reader returns.

A `$part` letter has the id of the ask, a number, and some consecutive items. The ordinary answer ends the stream, with
the count of items or a failure.

Small parts share the control lane with that answer, and so arrive first. But a large part would delay other answers
there, and uses the bulk lane, where later parts and the end could overtake it. So the reader sorts parts by number and
confirms each large part, and the writer answers only after the last confirmation.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Annotated, Any

import msgspec
from msgspec import Raw

from zactor.kernel.formats.layouts import Layout, answer_layout
from zactor.kernel.formats.wire import LETTER_BYTES
from zactor.kernel.versions import read_answer
from zactor.message import MESSAGE_SIZE_MAX, Opaque, decoder, item_type
from zactor.values.wire.codec import encode

WINDOW_ITEMS = 256
WINDOW_BYTES = 1 << 20
"""Items and bytes by which a writer may be ahead of the reader. The item that exceeds the bytes still passes."""

PART_BYTES = LETTER_BYTES - (4 << 10)
"""A part is small up to this size, and then fits the control lane together with the envelope."""

ITEM_BYTES_MAX = MESSAGE_SIZE_MAX - (4 << 10)
"""The size of the largest item, which with an envelope is the largest message."""

_Count = Annotated[int, msgspec.Meta(ge=0)]


class StreamPart(msgspec.Struct, gc=False):
    """Consecutive items of a stream, as one msgpack array. An item with `blobs` is the only item of a part."""

    number: int
    count: int
    items: bytes
    blobs: tuple[bytes, ...]
    layout: Layout | None

    @property
    def size(self) -> int:
        """The bytes that count against the window."""
        return len(self.items) + sum(map(len, self.blobs)) if self.blobs else len(self.items)

    @property
    def is_large(self) -> bool:
        """Whether the part may travel on the bulk lane."""
        return bool(self.blobs) or len(self.items) > PART_BYTES


class StreamCredit(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A reader's totals: the consumed items and bytes, and the parts that have arrived without a gap."""

    items: _Count = 0
    size: _Count = 0
    parts: _Count = 0


decode_credit: Callable[[Raw], StreamCredit] = decoder(StreamCredit)
_header: Callable[[Raw], tuple[int, int, Raw]] = decoder(tuple[_Count, Annotated[int, msgspec.Meta(ge=1)], Raw])
_bodies: Callable[[bytes], list[Raw]] = decoder(Annotated[list[Raw], msgspec.Meta(max_length=WINDOW_ITEMS)])

ARRAY_BYTES = 3
"""Bytes before the items of a part: msgpack's array 16."""


def joined(bodies: list[bytes]) -> bytes:
    """Return the msgpack array of encoded items."""
    return b"".join((b"\xdc", len(bodies).to_bytes(2, "big"), *bodies))


def body_of_part(part: StreamPart) -> Raw:
    """Return the body of a `$part` letter."""
    return Raw(encode((part.number, part.count, Raw(part.items))))


def decode_part(body: Raw, blobs: tuple[bytes, ...], layout: Layout | None) -> StreamPart:
    """Return the part in a `$part` letter. Raises one of `UNDECODABLE`."""
    number, count, items = _header(body)
    return StreamPart(number, count, bytes(items), blobs, layout)


@functools.lru_cache(maxsize=4096)
def item_kind(kind: Any) -> Any:
    """Return a stand-in for a message that is answered by one item of a stream. So items travel as answers do."""
    return type(kind.__name__, (), {"answer": item_type(kind)})


@functools.lru_cache(maxsize=4096)
def _list_decoder(kind: Any) -> tuple[Layout | None, Callable[[bytes], list[Any]]]:
    item = item_kind(kind)
    return answer_layout(item), decoder(list[item.answer])  # type: ignore[name-defined]


def read_items(kind: Any, part: StreamPart, add: Callable[[list[Any]], None]) -> None:
    """Decode a part, and pass the items to `add`. A bad item raises, after the earlier items were added."""
    layout = part.layout
    items = None
    if kind is Opaque:
        items = [Opaque(name="", body=body, blobs=part.blobs, layout=layout) for body in _bodies(part.items)]
    elif not part.blobs:
        own, decode = _list_decoder(kind)
        try:
            items = decode(part.items) if layout is None or (own is not None and own.mark == layout.mark) else None
        except msgspec.ValidationError:  # each item is checked again alone, where more types can be read
            items = None
    if items is not None and len(items) == part.count:
        add(items)
        return
    bodies = _bodies(part.items)
    if len(bodies) != part.count:
        raise ValueError(f"expected {part.count} items, found {len(bodies)}")
    for body in bodies:
        add([read_answer(item_kind(kind), body, part.blobs, "" if layout is None else layout.mark, layout)])
