"""The snapshot of a typed machine: its attributes in the stored form, in many small parts. Pure.

To encode a large state in one call would keep a peer from its heartbeats for seconds. So a long dict or list is written
ahead of the value that holds it, in *slices*, and that value has only its number. An object that two places share is
written ahead in the same way, so that a restored machine shares it, too.

Each record is a `_Slice`, or at the end a `Closing`. It follows its size, and may continue in the next part.
"""

from __future__ import annotations

import enum
import functools
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator
from itertools import islice
from typing import Any

import msgspec

from zactor.message import encode
from zactor.replication.machines.definitions import Definition
from zactor.replication.statemachine import Entry
from zactor.values.storing.changes import Shapes, shapes_of
from zactor.values.storing.stored import Unkeepable, ValueWriter, packed_other
from zactor.values.types.classes import field_names
from zactor.values.types.shapes import is_array_type
from zactor.values.wire.copying import is_frozen

SLICE_ITEMS = 1_000
"""The items of a slice. So many objects take about 4 ms."""

SHORT_ITEMS = 32
"""A container of fewer items stays within the value that holds it."""

PART_SIZE = 256 << 10

_SIZE_BYTES = 8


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
    """Writes containers in slices. `shared` has the ids of the values that are known to stand in several places.

    A value that is written ahead has a number. If that is negative, the value is the only item of its container.
    """

    def __init__(self, shared: Container[int]) -> None:
        super().__init__()
        self._shared = shared
        self._met: dict[int, Any] = {}  # holding a value keeps its id from being used again
        self.met_again: set[int] = set()
        self._numbers: dict[int, int] = {}  # by id
        self._is_written: dict[int, bool] = {}  # by number; False while its records are being written
        self._inline: set[int] = set()  # the ids of the slice that is being written, and of a lone item in it
        self._items = 0  # in that slice
        self._waiting: list[tuple[int, Any]] = []

    def records(self, number: int, value: Any) -> Iterator[bytes]:
        """Yield the records of a dict or a list, or of a lone value, each behind the records that it names."""
        if number in self._is_written:
            if not self._is_written[number]:
                raise Unkeepable(f"a {type(value).__name__} contains itself; let it hold a key instead")
            return
        self._is_written[number] = False
        container: Any = [value] if number < 0 else value
        sort = container.__class__
        items = iter(container.items() if sort is dict else container)
        while some := sort(islice(items, SLICE_ITEMS)):
            self._inline = {id(some), id(value)} if number < 0 else {id(some)}
            self._items = 0
            content = self.dumps(some)
            inner, self._waiting = self._waiting, []
            for each in inner:
                yield from self.records(*each)
            yield encode(_Slice(abs(number), content))
        self._is_written[number] = True

    def _packed(self, value: Any) -> Any:
        identity = id(value)
        if identity in self._inline:
            self._inline.remove(identity)
        elif _may_change(value.__class__):
            if identity in self._met:
                self.met_again.add(identity)
            self._met[identity] = value
            count = len(value) if value.__class__ is dict or value.__class__ is list else 0
            is_long = count >= SHORT_ITEMS and self._items + count > SLICE_ITEMS
            if is_long or identity in self._shared:
                number = self._numbers.setdefault(identity, (1 + len(self._numbers)) * (1 if is_long else -1))
                self._waiting.append((number, value))
                return packed_other(number)
            self._items += count
        return super()._packed(value)


@functools.cache
def _may_change(kind: Any) -> bool:
    """Return whether the objects of a class can be changed in place."""
    if issubclass(kind, enum.Enum) or field_names(kind) is None:
        return kind.__hash__ is None or is_array_type(kind)
    return not is_frozen(kind)


def parts_of(attributes: dict[str, Any], definition: Definition | None, entry: Entry) -> Iterator[bytes]:
    """Yield the parts of a snapshot. Raises `Unkeepable`.

    Few states share an object, and only the writing finds out. So such a state is written a second time.
    """
    writer = _SlicingWriter(())
    records: deque[bytes] = deque()
    for record in writer.records(0, attributes):
        records.append(record)
        yield b""  # the peer may pause between two parts
    slices: Iterable[bytes] = (records.popleft() for _ in range(len(records)))
    if writer.met_again:
        records.clear()
        writer = _SlicingWriter(writer.met_again)
        slices = writer.records(0, attributes)
    yield from _in_parts(slices)
    yield from _in_parts([encode(Closing(definition, entry, shapes_of(writer.classes)))])


def _in_parts(records: Iterable[bytes]) -> Iterator[bytes]:
    waiting = bytearray()
    for record in records:
        waiting += len(record).to_bytes(_SIZE_BYTES) + record
        while len(waiting) >= PART_SIZE:
            yield bytes(waiting[:PART_SIZE])
            del waiting[:PART_SIZE]
    yield bytes(waiting)


def records_in(parts: Iterable[bytes]) -> tuple[deque[bytes], Closing]:
    """Return the slices of a snapshot, still encoded, and its last record."""
    records: deque[bytes] = deque()
    waiting = bytearray()
    for part in parts:
        waiting += part
        while len(waiting) >= (end := _SIZE_BYTES + int.from_bytes(waiting[:_SIZE_BYTES])):
            records.append(bytes(waiting[_SIZE_BYTES:end]))
            del waiting[:end]
    return records, msgspec.msgpack.decode(records.pop(), type=Closing)


def attributes_in(slices: deque[bytes], read: Callable[[bytes, Callable[[int], Any]], Any]) -> dict[str, Any]:
    """Return the attributes, and free each slice on the way. `read` is `stored.loads`, or that of a `Migration`."""
    containers: dict[int, Any] = {}
    while slices:
        each = msgspec.msgpack.decode(slices.popleft(), type=_Slice)
        items = read(each.items, lambda number: containers[number] if number > 0 else containers[-number][0])
        container = containers.setdefault(each.number, items.__class__())
        if isinstance(container, dict):
            container.update(items)
        else:
            container.extend(items)
    attributes: dict[str, Any] = containers.get(0, {})
    return attributes
