"""The snapshot of a typed machine: its attributes in the stored form, in many small parts. Pure.

To encode a large state in one call would keep a peer from its heartbeats for seconds. So a long dict or list is written
ahead of the value that holds it, in *slices*, and that value has only its number.

Each record is a `_Slice`, or at the end a `Closing`. A record that is too large for one part continues in the next.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import count, islice
from typing import Any

import msgspec

from zactor.machines.definitions import Definition
from zactor.message import encode
from zactor.replication.statemachine import Entry
from zactor.values.changes import Shapes, shapes_of
from zactor.values.stored import ValueWriter, packed_other

SLICE_ITEMS = 1_000
"""The items of a slice. So many objects take about 4 ms."""

SHORT_ITEMS = 32
"""A container of fewer items stays within the value that holds it."""

PART_SIZE = 4 << 20

_CONTINUED = b"+"
_LAST = b"."


class _Slice(msgspec.Struct, frozen=True, array_like=True):
    """Some items of the container with this `number`. The attributes are the container 0."""

    number: int
    items: bytes


class Closing(msgspec.Struct, frozen=True):
    """The last record: the definition in force, the last command, and the shapes of the classes."""

    definition: Definition | None
    entry: Entry
    shapes: Shapes


class _SlicingWriter(ValueWriter):
    """Writes a container in slices, and likewise the long containers within it."""

    def __init__(self) -> None:
        super().__init__()
        self._numbers = count(1)
        self._items = 0  # in the slice that is being written
        self._waiting: list[tuple[int, Any]] = []

    def records(self, number: int, container: Any) -> Iterator[bytes]:
        """Yield the records of a dict or a list, each behind the records that it names."""
        sort = container.__class__
        items = iter(container.items() if sort is dict else container)
        while some := sort(islice(items, SLICE_ITEMS)):
            self._items = -len(some)  # the slice itself is never sliced
            content = self.dumps(some)
            inner, self._waiting = self._waiting, []
            for each in inner:
                yield from self.records(*each)
            yield encode(_Slice(number, content))

    def _packed(self, value: Any) -> Any:
        if value.__class__ is dict or value.__class__ is list:
            if len(value) >= SHORT_ITEMS and self._items + len(value) > SLICE_ITEMS:
                number = next(self._numbers)
                self._waiting.append((number, value))
                return packed_other(number)
            self._items += len(value)
        return super()._packed(value)


def parts_of(attributes: dict[str, Any], definition: Definition | None, entry: Entry) -> Iterator[bytes]:
    """Yield the parts of a snapshot. Raises `Unkeepable`."""
    writer = _SlicingWriter()
    for record in writer.records(0, attributes):
        yield from _cut(record)
    yield from _cut(encode(Closing(definition, entry, shapes_of(writer.classes))))


def _cut(record: bytes) -> Iterator[bytes]:
    for start in range(0, len(record), PART_SIZE):
        end = start + PART_SIZE
        yield (_CONTINUED if end < len(record) else _LAST) + record[start:end]


def records_in(parts: Iterable[bytes]) -> tuple[deque[bytes], Closing]:
    """Return the slices of a snapshot, still encoded, and its last record."""
    records: deque[bytes] = deque()
    pieces = []
    for part in parts:
        pieces.append(part[len(_LAST) :])
        if part.startswith(_LAST):
            records.append(b"".join(pieces))
            pieces = []
    return records, msgspec.msgpack.decode(records.pop(), type=Closing)


def attributes_in(slices: deque[bytes], read: Callable[[bytes, Callable[[int], Any]], Any]) -> dict[str, Any]:
    """Return the attributes, and free each slice on the way. `read` is `stored.loads`, or that of a `Migration`."""
    containers: dict[int, Any] = {}
    while slices:
        each = msgspec.msgpack.decode(slices.popleft(), type=_Slice)
        items = read(each.items, containers.pop)
        container = containers.setdefault(each.number, items.__class__())
        if isinstance(container, dict):
            container.update(items)
        else:
            container.extend(items)
    attributes: dict[str, Any] = containers.get(0, {})
    return attributes
