"""Entries are the whole stored state of one durable actor: plain values, by name. Pure.

Attributes, timers, inbox and outboxes must agree after any crash. With a file or a format for each, a crash between two
writes could keep a change and lose the message that reports the change. So all of these are entries, and one record has
all entries that a turn has changed. The first letter of a name gives the sort of the entry.

A new sort also needs its rule in `../entities/rows.py`, which moves entries when `copies` or `shards` change.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple, TypeAlias

from msgspec import Raw

from zactor.errors import TooLarge
from zactor.kernel.envelopes import shown_name_of_encoded
from zactor.kernel.formats.layouts import LAYOUT_BYTES_MAX, MARK, Layout, answer_layout, layout_of, unreadable_layout
from zactor.message import MESSAGE_SIZE_MAX, Message, Opaque
from zactor.stateful.durable.kept_conversion import (
    SHAPES_SIGN,
    KeptType,
    MessageIsGone,
    converted,
    has_changed,
    present_layout,
    present_wire,
    shapes_id_in,
    type_of_kept,
)
from zactor.values.storing.changes import Shapes, decode_shapes, shapes_of
from zactor.values.types.shapes import byte_fields
from zactor.values.wire.codec import PLAIN, check_readable, encoded, packed

CLASS = "c"  # the name of the class, and its version
ATTRIBUTES = "a"
ROW = "r"  # with table and row: row key and value
RNG = "z"  # a seed, and the number of messages that have drawn from it
TIMER = "t"  # with its number: when it is due, its span, its message
LAYOUT = "l"  # with the kind of a message; or with the id of its shapes, see `kept_conversion.py`
SHAPES = LAYOUT + "$shapes"  # of the classes in attributes and rows
DELETED = LAYOUT + "$deleted"  # the defaults that a handler has deleted
RUN_SHAPES = LAYOUT + "$run"  # of the classes in the values of a run, see `zactor.stateful.workflows.run_values`
FEED = "F"  # alone, or with a further letter: see `feeds/feed.py`
RUN_TRACE = "K"  # the trace context of a run that has not ended: see `workflows/run_trace.py`
FEED_SHAPES = LAYOUT + "$feed"  # of the classes in the items of the feed
OWN = CLASS + ATTRIBUTES + ROW + RNG + TIMER + LAYOUT + FEED
"""The sorts of entries in an export. All other sorts concern the exchange with peers, and never go back in time."""

EPOCH = "e"  # drawn at the first start: an actor that lost its state numbers its messages again
NUMBER = "n"  # with what is counted: the last number
OUTGOING = "o"  # with number and receiver: a message that was not acknowledged
RECEIVED = "h"  # with a sender: its epoch, and the number of its last message
PUBLISHED = "p"  # with a publisher: the last message that was taken of it
SESSION = "s"  # with its id: the lowest number that may come again, and the order of use
ANSWER = "q"  # with number and session
IDEMPOTENT = "i"  # with an idempotency key: when it expires, the hashes of message and request, the answer
FORGOTTEN = "f"  # the highest id of a session that was dropped
PARKED = "x"  # with its number: a message that was parked
STRIKES = "k"  # messages during which the process has died: source, number, how often
OUTDATED = "w"  # a peer knows a later state: the warning, and its text
ADOPTED = "v"  # the numbers of messages from and to each peer, when an operator last accepted the state
NODE = "g"  # says that a journal has this actor

BODY_SIZE_MAX = MESSAGE_SIZE_MAX - (64 << 10)
"""Bytes of a message or an answer that is kept. The rest is for its envelope."""

WRAPPING_SIZE_MAX = 2 * LAYOUT_BYTES_MAX
"""The bytes that a message of zactor may have beyond that limit, for the layout of the user's value within it."""

_SMALL = frozenset((int, float, bool, type(None)))

Changes: TypeAlias = dict[str, Any]
"""New values, by the names of the entries. None removes an entry."""

Kept: TypeAlias = tuple[str, bytes]
"""A message or an answer as (kind, body). The kind is the wire name with the layout's mark and the shapes id."""

KeptAnswer: TypeAlias = Kept | tuple[str, str, str]
"""The stored result of an ask: a value, or the wire name, text and detail of a failure."""


class OutgoingEntry(NamedTuple):
    """A message that the receiver of its `channel` has not acknowledged. `JournalOutboxLog` writes the entry."""

    channel: str
    number: int
    kept: Kept
    address: str
    trace: bytes | None


def outgoing_entries(values: Mapping[str, Any]) -> Iterator[OutgoingEntry]:
    """Yield the messages in the outboxes of an actor without shards."""
    for name, value in values.items():
        if name[0] == OUTGOING:
            number, _, channel = name[1:].partition(" ")
            kind, body, *optional = value  # the address of an entity may follow, and then a trace context
            address = optional[0] if optional else channel
            trace = optional[1] if len(optional) > 1 else None
            yield OutgoingEntry(channel, int(number), (kind, body), address, trace)


def apply(values: dict[str, object], changes: Changes) -> None:
    """Apply changes to the entries. Applying the same changes twice does no harm."""
    for name, value in changes.items():
        if value is None:
            values.pop(name, None)
        else:
            values[name] = value


class Entries:
    """The entries of an actor, and the changes since the last record."""

    __slots__ = ("changes", "timer_classes", "values")

    def __init__(self, values: dict[str, Any]) -> None:
        self.values = values
        self.changes: Changes = {}
        self.timer_classes: set[type] = set()  # in the messages of new timers, until `SHAPES` has them

    def put(self, name: str, value: object) -> None:
        """Set an entry, now in memory and with the next record on disk."""
        self.values[name] = value
        self.changes[name] = value

    def drop(self, name: str) -> None:
        """Remove an entry, now from memory and with the next record from disk."""
        del self.values[name]
        self.changes[name] = None

    def record(self) -> Changes:
        """Return the changes for one record, and begin to collect the next record."""
        changes = self.changes
        self.changes = {}
        return changes

    def of(self, letter: str) -> Iterator[tuple[str, Any]]:
        """Yield name and value of the entries of one sort. The names come without the first letter."""
        return ((name[1:], value) for name, value in self.values.items() if name[0] == letter)

    def next_number(self, counter: str) -> int:
        """Return the next number of a stored counter, which begins at 1."""
        number: int = self.values.get(NUMBER + counter, 0) + 1
        self.put(NUMBER + counter, number)
        return number

    def message(self, message: Message[object]) -> Kept:
        """Encode a message. Raises TypeError and `TooLarge`."""
        if not isinstance(message, Message) or message.__class__ is Opaque or byte_fields(message.__class__):
            hint = "let a plain actor beside it send the others"
            raise TypeError(f"a durable actor sends messages without Bulk, not a {type(message).__name__}: {hint}")
        kind = message.__class__
        inner_type = getattr(kind, "_inner_type", None)  # a message of zactor that has a value of the user
        body = _body_of(message.wire, packed(message, kind), 0 if inner_type is None else WRAPPING_SIZE_MAX)
        check_readable(kind, body)
        kept_type = type_of_kept("message", kind, body) if inner_type is None else inner_type(message)
        return self._kind(message.wire, layout_of(kind), kept_type), body

    def timer_message(self, message: Message[object]) -> Kept:
        """Encode the message of a timer, and note the classes: a start reads the timers only if a class has changed."""
        kept = self.message(message)
        kind, body = kept
        if SHAPES_SIGN in kind and (kept_type := type_of_kept("message", message.__class__, body)) is not None:
            self.timer_classes |= kept_type.classes
        return kept

    def answer(self, kind: type[Message[object]], value: object) -> Kept:
        """Encode the answer to a message. Raises TypeError and `TooLarge`."""
        if value.__class__ is kind.answer and value.__class__ in _SMALL:  # such a type has no layout and no packer
            return "", encoded(value)
        body = _body_of("the answer", packed(value, kind.answer))
        layout = answer_layout(kind)
        if value.__class__ in PLAIN:
            return "" if layout is None else self._kind("", layout, None), body
        check_readable(kind.answer, body, f"the answer to {kind.__name__}")
        kept_type = type_of_kept("answer", kind, body)
        if layout is None and kept_type is not None:  # each mark has a layout
            layout = Layout(MARK, layout_of(kind.answer).text)
        return self._kind("", layout, kept_type), body

    def settled_answer(self, kind: type[Message[object]], kept: Kept) -> Kept:
        """Return an answer encoded anew, if a new field has got a value that the next read might not repeat."""
        shapes = self.shapes_of_kept(kept)
        _, body = kept
        if shapes is not None and has_changed(shapes):
            with contextlib.suppress(ValueError, TypeError, TooLarge):  # `opaque` reports a misfit
                new = converted("", body, shapes, layout=self.layout_of_kept(kept))
                return self.answer(kind, new.value) if new.has_run_factory else kept
        return kept

    def shapes(self) -> Shapes | None:
        """Return the shapes of the classes in the entries; None for a state that was stored without shapes."""
        return decode_shapes(self.values[SHAPES]) if SHAPES in self.values else None

    def add_shapes(self, classes: Iterable[type]) -> None:
        """Put the shapes of further classes into the entries."""
        known = self.values.get(SHAPES)
        if (shapes := with_shapes(known, frozenset(classes))) != known:
            self.put(SHAPES, shapes)

    def _kind(self, wire: str, layout: Layout | None, kept_type: KeptType | None) -> str:
        """Return the kind of a value to be kept, and store the layout and shapes that the kind names."""
        if layout is None:
            return wire
        kind = wire + layout.mark if kept_type is None else wire + layout.mark + kept_type.shapes_id
        if LAYOUT + kind not in self.values:
            self.put(LAYOUT + kind, layout.text)
            if kept_type is not None:
                self.put(LAYOUT + kept_type.shapes_id, kept_type.content)
        return kind

    def shapes_of_kept(self, kept: Kept) -> bytes | None:
        """Return the encoded shapes of a kept value, or None if the value has no classes of the user."""
        kind, _ = kept
        shapes_id = shapes_id_in(kind)
        return self.values.get(LAYOUT + shapes_id) if shapes_id else None

    def layout_of_kept(self, kept: Kept) -> bytes:
        """Return the text of a kept value's layout, or b"" if it has none."""
        kind, _ = kept
        text: bytes = self.values.get(LAYOUT + kind, b"")
        return text

    def as_written(self, kept: Kept) -> Opaque:
        """Return a kept value unchanged, with the layout of the code that wrote the value."""
        kind, body = kept
        wire, sign, marks = kind.partition(MARK)
        mark, _, _ = marks.partition(SHAPES_SIGN)
        layout = Layout(sign + mark, self.values[LAYOUT + kind]) if mark else None
        return Opaque(name=wire, body=Raw(body), layout=layout)

    def opaque(self, kept: Kept) -> Opaque:
        """Return a kept value, fitted to the present classes. A misfit gets a layout that each reader refuses."""
        written = self.as_written(kept)
        kind, body = kept
        shapes = self.shapes_of_kept(kept) if SHAPES_SIGN in kind else None
        if shapes is None:
            return written
        if not has_changed(shapes):
            if written.layout is not None and written.layout.has_table:
                return written
            # The stored layout has no type table, and the receiver may have other classes than this process.
            return Opaque(name=written.name, body=written.body, layout=present_layout(shapes) or written.layout)
        try:
            new = converted(written.name, body, shapes, layout=self.layout_of_kept(kept))
        except MessageIsGone:
            return written
        except ValueError as problem:
            layout = unreadable_layout(str(problem))
            return Opaque(name=present_wire(written.name, shapes), body=written.body, layout=layout)
        return Opaque(name=new.wire, body=Raw(new.body), layout=written.layout if new.is_inner else new.layout)


def _body_of(what: str, value: object, uncounted_size: int = 0) -> bytes:
    body = encoded(value)
    if len(body) > BODY_SIZE_MAX + uncounted_size:
        raise TooLarge(f"{what} has {len(body):,} bytes, and at most {BODY_SIZE_MAX:,} are kept")
    return body


def entries_of_kind(kind: str) -> list[str]:
    """Return the names of the entries that the kind of a kept value needs."""
    shapes_id = shapes_id_in(kind)
    return [LAYOUT + kind, LAYOUT + shapes_id] if shapes_id else [LAYOUT + kind]


@functools.lru_cache(maxsize=1024)
def with_shapes(content: bytes | None, classes: frozenset[type]) -> bytes:
    """Return the entry `SHAPES` with further classes. Cached, since most entities of a node have the same entry."""
    known = {} if content is None else decode_shapes(content)
    shapes = known | shapes_of(classes)
    return content if content is not None and shapes == known else encoded(shapes)


def name_of(kept: Kept) -> str:
    """Return the name of a message's class; for the ask of a workflow, the name of the wrapped message."""
    return shown_name_of_encoded(*kept[:2])
