"""The attributes of a durable actor: finds a handler's changes, undoes changes, and loads attributes from entries.

A hook on assignments would miss a change in place, such as `self.items.append(item)`. So the attributes are encoded
after each handler, and compared with the stored bytes. The same bytes serve for an undo. The cost grows with the state,
so attributes are limited in size, and a `Table` encodes only the rows that the handler has used.

Settings and links come from the topology at each start. A setting that the actor changes is a part of the state from
then on. A start sets the defaults again, so the entry `DELETED` names the defaults that a handler has deleted.

Read `commit`, then `undo`.
"""

from __future__ import annotations

import contextlib
import enum
import functools
from collections import deque
from collections.abc import Iterator
from operator import is_
from typing import Any

from zactor.actor import Actor
from zactor.errors import TooLarge, UserError
from zactor.kernel.cell import Cell
from zactor.message import encode
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, DELETED, ROW, Entries
from zactor.stateful.durable.opening import OpenedState, read_current
from zactor.table import Row, Table, changed_rows, is_touched, open_values, rows_of, settle, undo
from zactor.values.storing.stored import Unkeepable, ValueWriter, dumps, loads, refuse
from zactor.values.types.classes import field_names, fields_in, is_mutable
from zactor.values.types.comparing import same
from zactor.values.types.shapes import is_array
from zactor.values.wire.codec import PLAIN, decode_any, encoded
from zactor.values.wire.copying import copied, is_frozen
from zactor.values.wire.notes import own_size

STATE_SIZE_MAX = 64 << 10
"""The most bytes of all attributes, without the rows of tables. Each change writes all these bytes again."""

_FLAT = PLAIN | {Table}
_NOT_FLAT: tuple[tuple[str, ...], tuple[Any, ...], bytes] = (), (), b"no entry"  # `commit` never finds these bytes
_NO_NAMES: frozenset[str] = frozenset()


@functools.lru_cache(maxsize=256)
def _names(names: tuple[str, ...]) -> frozenset[str]:
    """Return a set that all objects with these attributes share."""
    return frozenset(names)


@functools.lru_cache(maxsize=256)
def _in_order(names: tuple[str, ...]) -> tuple[str, ...]:
    """Return a tuple that all objects with these attributes share."""
    return names


def differs(value: object, given: object) -> bool:
    """Return whether the actor has changed a setting. A copy of NaN, or of a class without `==`, is no change."""
    with contextlib.suppress(ValueError, RuntimeError):  # arrays within it compare by item
        if not is_array(value) and value == given:
            return False
    return not same(value, given)


def own_copy(value: object) -> object:
    """Return a setting or a default for one object."""
    return Table(copied(dict(value))) if value.__class__ is Table else copied(value, shares_handles=True)


def _mutable_parts(value: object) -> Iterator[object]:
    """Yield all that can change in place within a value that can be stored, without the rows of tables."""
    waiting: list[Any] = [value]
    while waiting:
        part = waiting.pop()
        if part.__class__ in _FLAT or isinstance(part, enum.Enum):
            continue
        has_fields = field_names(part.__class__) is not None
        if not is_frozen(part.__class__) if has_fields else is_mutable(part):
            yield part
        if has_fields:
            waiting += fields_in(part).values()
        elif isinstance(part, dict):
            waiting += part.values()
        elif isinstance(part, list | tuple | deque):
            waiting += part


class Attributes:
    """Keeps the attributes of one object in entries. `given` are the object's settings, links and topics."""

    __slots__ = (
        "_actor",
        "_committed_names",
        "_defaults",
        "_fixed",
        "_flat",
        "_found",
        "_last",
        "_numbers",
        "_row_writer",
        "_shaped",
        "_tables",
        "_writer",
        "entries",
        "filled",
    )

    def __init__(self, actor: Actor, given: dict[str, object], entries: Entries) -> None:
        self._actor = actor
        self.entries = entries
        self._fixed = dict(given)  # the settings and links that the actor has never changed
        self._defaults: frozenset[str] = _NO_NAMES  # the names that each start sets
        self._tables: dict[int, Table[Any, Any]] = {}  # as the entries have them, by number
        self._found: dict[int, Table[Any, Any]] = {}  # as the attributes have them now
        self._numbers: dict[int, int] = {}  # by identity
        self._last = 0
        self._committed_names: tuple[str, ...] = ()  # of the object at its last commit; () if it has tables
        self._flat = _NOT_FLAT  # the names and values of attributes that cannot change in place, and their entry
        self._writer = ValueWriter(self._number)
        self._row_writer = ValueWriter()
        self._row_writer.classes = self._writer.classes  # one set, so the shapes cover the rows, too
        self._shaped = -1  # how many of these classes have their shapes in the entries; -1: there is no such entry
        self.filled: dict[type, set[str]] | None = None  # as in the `Migration` of the last load

    def reset(self, defaults: dict[str, object]) -> None:
        """Replace all attributes of the object by these defaults and the unchanged settings and links."""
        self._actor.__dict__ = {
            name: value if value.__class__ in PLAIN else own_copy(value)
            for name, value in (defaults | self._fixed).items()
        }

    def note_defaults(self) -> None:
        """Note the object's present attributes as the defaults that each start sets."""
        self._defaults = _names(tuple(self._actor.__dict__))

    def _delete_again(self, source: Entries) -> None:
        """Remove the defaults that were deleted. Call this before the stored attributes are set."""
        if DELETED in source.values:
            for name in decode_any(source.values[DELETED]):
                self._actor.__dict__.pop(name, None)

    def _commit_deleted(self) -> bool:
        """Store the names of the deleted defaults, and return whether that list has changed."""
        entries = self.entries
        before = decode_any(entries.values[DELETED]) if DELETED in entries.values else []
        deleted = sorted(self._defaults.union(before).difference(self._actor.__dict__))
        if deleted == before:
            return False
        if deleted:
            entries.put(DELETED, encoded(deleted))
        else:
            entries.drop(DELETED)
        return True

    def close(self) -> None:
        """Break the reference cycle through the writer, so the object is freed without the garbage collector."""
        self._writer = self._row_writer

    def give(self, name: str, value: object) -> None:
        """Give a link the topology's new value, unless the actor has changed that link."""
        if name in self._fixed:
            self._fixed[name] = value
            if name in vars(self._actor):  # else a handler has deleted it
                vars(self._actor)[name] = value
            self._flat = _NOT_FLAT

    def load(self, source: Entries) -> None:
        """Set the attributes that `source` has; the others stay. Raises `UserError` if the classes do not fit.

        Values with a renamed class, field or member are written into `source` again.
        """
        self._load(source, is_upgrade=False)

    def load_current(self) -> bool:
        """Load entries whose shapes are current. Return whether every attribute was stored, so no `commit` is due."""
        try:
            stored, tables = read_current(self.entries)
        except ValueError as problem:
            raise UserError(f"{type(self._actor).__name__} cannot read its state: {problem}") from None
        self._take(self.entries, stored, tables)
        if len(state := self._state()) != len(stored):
            return False
        self._note_flat(state)
        return True

    @contextlib.contextmanager
    def upgrading(self, source: Entries) -> Iterator[None]:
        """Load a state for the `upgrade` that runs in the `with` block. Objects have the old fields meanwhile."""
        opened = self._load(source, is_upgrade=True)
        with opened.migration.old_fields():
            yield
        try:
            self.commit()
            opened.check_keys(self._tables)
        except Unkeepable as problem:
            raise UserError(f"cannot store the actor's state after the upgrade: {problem}") from None
        try:
            opened.migration.check_dropped()
        except ValueError as problem:
            hint = "or let the upgrade read or `del` the old field"
            raise UserError(f"{type(self._actor).__name__} cannot read its state: {problem}; {hint}") from None

    def _load(self, source: Entries, *, is_upgrade: bool) -> OpenedState:
        kind = type(self._actor)
        _, stored_version = source.values[CLASS]
        how = f"give {kind.__name__} version={stored_version + 1} and an `upgrade`"
        try:
            opened = OpenedState(source, kind._wires, how, is_upgrade=is_upgrade)
        except ValueError as problem:
            raise UserError(f"{kind.__name__} cannot read its state: {problem}") from None
        self._take(source, opened.state, opened.tables)
        self.filled = opened.migration.filled
        return opened

    def _take(self, source: Entries, stored: dict[str, object], tables: dict[int, Table[Any, Any]]) -> None:
        self._delete_again(source)
        vars(self._actor).update(stored)
        self._unfix(stored)
        self._committed_names = ()
        self._shaped = 0
        self._flat = _NOT_FLAT
        if tables or self._tables:
            self._use(tables)

    def _unfix(self, state: dict[str, object]) -> None:
        """Note that the settings among these attributes are a part of the state from now on."""
        if not self._fixed.keys().isdisjoint(state):
            self._fixed = {name: value for name, value in self._fixed.items() if name not in state}

    def check_rows(self) -> None:
        """Raise ValueError for a row that this code cannot read."""
        for table in self._tables.values():
            for _, _, content in rows_of(table):
                loads(content)

    def commit(self) -> bool:
        """Put the changes into the entries, and return whether there are any. Raises `Unkeepable` and `TooLarge`."""
        entries = self.entries
        own = self._actor.__dict__
        names, values, content = self._flat
        if content is entries.values.get(ATTRIBUTES) and tuple(own) == names and all(map(is_, own.values(), values)):
            return self._commit_only_rows()  # each attribute is the same object as before, and cannot change in place
        state = self._state()
        self._found = {}
        changes = []
        try:
            content = self._writer.dumps(state)  # this fills `_found`, by `_number`
            for table in self._found.values():
                changes.append(changed_rows(table, self._row_writer.dumps))
        except (Unkeepable, TooLarge):
            self._name_the_attribute(state)
            raise
        if self._found:
            self._check_unshared(state)
        if len(content) > STATE_SIZE_MAX and own_size(content) > STATE_SIZE_MAX:
            size, name = max((own_size(dumps(value, self._number)), name) for name, value in state.items())
            raise TooLarge(
                f"{type(self._actor).__name__}.{name} has {size:,} bytes, and all attributes together may have "
                f"{STATE_SIZE_MAX:,}: keep its items in a zactor.Table"
            )
        if entries.timer_classes or len(self._writer.classes) != self._shaped:
            self._commit_shapes()
        has_changed = content != entries.values.get(ATTRIBUTES)
        if has_changed:
            entries.put(ATTRIBUTES, content)
            self._unfix(state)
        if DELETED in entries.values or not own.keys() >= self._defaults:
            has_changed |= self._commit_deleted()
        if self._found or self._tables:
            self._note_flat(state)  # most handlers of an object with tables change only rows
            self._committed_names = ()
            return self._commit_rows(changes) or has_changed
        self._committed_names = _in_order(tuple(own))
        return has_changed

    def _check_unshared(self, state: dict[str, object]) -> None:
        """Raise `Unkeepable` for an attribute that is a way into a row, since the row would miss its later changes.

        A new row and an attribute may be two values that were only built from the same parts, as of one message.
        """
        in_rows: set[int] = set()
        taken: set[int] = set()  # the rows themselves, and all parts of those that were stored before
        for value, is_stored in (each for table in self._found.values() for each in open_values(table)):
            parts = set(map(id, _mutable_parts(value)))
            in_rows |= parts
            taken |= parts if is_stored else {id(value)}
        for name, value in state.items() if in_rows else ():
            if id(value) in in_rows or not taken.isdisjoint(map(id, _mutable_parts(value))):
                raise Unkeepable(
                    f"{type(self._actor).__name__}.{name} shares a value with a row of a Table, and a later change of "
                    "one would not reach the other: keep the key of the row, or a copy"
                )

    def only_entry(self) -> bytes | None:
        """Return the new content of the entry `ATTRIBUTES`, if a `commit` would change no other entry.

        Returns None after a new name, table or class, after a changed setting, and for a value that cannot be kept.
        """
        own = self._actor.__dict__
        if not self._committed_names or tuple(own) != self._committed_names:
            return None
        state = own.copy()
        for name, given in self._fixed.items():
            if state.pop(name, given) is not given:
                return None
        try:
            if PLAIN.issuperset(map(type, state.values())):
                content = encode(state)
            else:
                content = self._writer.dumps(state)
                if self._found or len(self._writer.classes) != self._shaped:
                    return None
        except (Unkeepable, TooLarge, OverflowError, UnicodeError):
            return None
        return content if len(content) <= STATE_SIZE_MAX else None

    def each_encoded(self, without: tuple[str, ...]) -> Iterator[tuple[str, bytes]]:
        """Yield name and encoded value of the attributes, after a commit."""
        for name, value in self._state().items():
            if name not in without:
                yield name, dumps(value, self._number)

    def _state(self) -> dict[str, object]:
        """Return the attributes without the unchanged settings and links."""
        fixed = self._fixed
        state = {}
        for name, value in self._actor.__dict__.items():
            is_given = name in fixed and (value is fixed[name] or not differs(value, fixed[name]))
            if not is_given:
                state[name] = value
        return state

    def _note_flat(self, state: dict[str, Any]) -> None:
        """Note the values just stored. If none can change in place, `commit` can compare identities, and not encode."""
        own = self._actor.__dict__
        fixed = self._fixed
        for name, value in own.items():
            if value.__class__ not in _FLAT and (name in state or value is not fixed[name]):
                self._flat = _NOT_FLAT
                return
        self._flat = tuple(own), tuple(own.values()), self.entries.values[ATTRIBUTES]

    def _commit_shapes(self) -> None:
        entries = self.entries
        classes = self._writer.classes
        classes |= entries.timer_classes
        entries.timer_classes.clear()
        if len(classes) != self._shaped:
            entries.add_shapes(classes)
            self._shaped = len(classes)

    def _commit_only_rows(self) -> bool:
        changes = []
        try:
            for number, table in self._tables.items():
                if is_touched(table):
                    changes.append((number, table, changed_rows(table, self._row_writer.dumps)))
        except (Unkeepable, TooLarge):
            self._name_the_attribute(self._state())
            raise
        if self.entries.timer_classes or len(self._writer.classes) != self._shaped:
            self._commit_shapes()
        has_changed = False
        for each in changes:
            has_changed |= self._commit_table(*each)
        return has_changed

    def _commit_table(self, number: int, table: Table[Any, Any], changed: dict[Any, Row]) -> bool:
        entries = self.entries
        has_changed = bool(changed)
        for row_number, _, _ in settle(table, changed):
            entries.drop(f"{ROW}{number}.{row_number}")
            has_changed = True
        # A table that is not in `_tables` is new, so all its rows are written.
        for row_number, row_key, content in changed.values() if number in self._tables else rows_of(table):
            entries.put(f"{ROW}{number}.{row_number}", (row_key, content))
        return has_changed

    def _commit_rows(self, changes: list[dict[Any, Row]]) -> bool:
        entries = self.entries
        has_changed = False
        for (number, table), changed in zip(self._found.items(), changes, strict=True):
            has_changed |= self._commit_table(number, table, changed)
        if self._found.keys() != self._tables.keys():
            for number in sorted(self._tables.keys() - self._found.keys()):
                undo(self._tables[number])  # back to the rows that the entries have
                for row_number, _, _ in rows_of(self._tables[number]):
                    entries.drop(f"{ROW}{number}.{row_number}")
            self._use(self._found)
        return has_changed

    def undo(self) -> None:
        """Set attributes and tables back to the end of the last transaction that counted."""
        for table in self._tables.values():
            undo(table)
        self._use(self._tables)  # forgets the numbers that the failed transaction gave to new tables
        self.reset({})
        self._delete_again(self.entries)
        vars(self._actor).update(loads(self.entries.values[ATTRIBUTES], self._tables.__getitem__))

    def _use(self, tables: dict[int, Table[Any, Any]]) -> None:
        self._tables = tables
        self._last = max(tables, default=0)
        self._numbers = {id(table): number for number, table in tables.items()}

    def _number(self, value: Any) -> int:
        """Return the number that stands for a table."""
        if value.__class__ is not Table:
            refuse(value)
        number = self._numbers.get(id(value))
        if number is None:
            self._last += 1
            number = self._last
            self._numbers[id(value)] = number
        self._found[number] = value
        return number

    def _name_the_attribute(self, state: dict[str, object]) -> None:
        """Encode the attributes one by one, to raise an error that names the faulty attribute."""
        for name, value in state.items():
            self._found = {}
            try:
                dumps(value, self._number)
                for table in self._found.values():
                    changed_rows(table)
            except (Unkeepable, TooLarge) as problem:
                raise type(problem)(f"{type(self._actor).__name__}.{name}: {problem}") from None


# --- attributes that are costly to encode: one warning names `Table` as the fix
COST_NS_MAX = 200_000
"""The estimated time for encoding one attribute from which on it is named. A whole call takes less."""

VALUE_NS = 50
"""The time for a number or a text: 10,000 numbers were measured at 490 µs."""

CONTAINER_NS = 1000
"""The time for a list or a dict: 2,000 small dicts were measured at 2,100 µs. An object is encoded as two of them."""

WATCHED_SIZE = 512
"""Bytes of attributes up to which no estimate is made."""

CHANGES_BETWEEN = 256
"""Changes between two estimates, unless the attributes have grown by a quarter. An estimate costs a few encodings."""


class LargeAttributes:
    """Watches the attributes of one durable actor, or of all entities of a node in one process.

    All attributes are encoded after each handler, also after a read. A list that grows makes every call slower, and
    nothing fails until it has 64 KiB. A clock could measure that cost, but would also warn on a computer that is only
    busy, and never in a simulation. So the cost is estimated from the number of values.
    """

    __slots__ = ("_cell", "_changes", "_largest_size", "_named")

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._largest_size = 0
        self._changes = 0
        self._named: tuple[str, ...] = ()

    def changed(self, address: str, attributes: Attributes, size: int) -> None:
        """Note that a handler has left an object attributes of `size` bytes, which is more than `WATCHED_SIZE`."""
        self._changes += 1
        if self._changes < CHANGES_BETWEEN and 4 * size < 5 * self._largest_size:
            return
        self._changes = 0
        self._largest_size = max(size, self._largest_size)
        for name, content in attributes.each_encoded(without=self._named):
            cost_ns = _cost_ns(decode_any(content))
            if cost_ns > COST_NS_MAX:
                self._named += (name,)
                self._warn(address, name, len(content), cost_ns)

    def _warn(self, address: str, name: str, size: int, cost_ns: int) -> None:
        cell = self._cell
        fields = {
            "attribute": f"{cell.kind.__name__}.{name}",
            "of": address,
            "size_bytes": size,
            "because": f"each handler encodes it again, which takes about {cost_ns // 1000:,} µs",
            "fix": "keep its items in a zactor.Table, which encodes only the rows that a handler uses",
        }
        # Not by the kernel's log, whose events a replay compares: this one depends on other objects and on restarts.
        cell.kernel.world.log("warning", cell.name, "large_attribute", fields)


def _cost_ns(decoded: object) -> int:
    """Return the estimated time for encoding a value, from its stored form."""
    cost_ns = 0
    values = [decoded]
    while values:
        value = values.pop()
        if isinstance(value, list | dict):
            cost_ns += CONTAINER_NS
            values += value.values() if isinstance(value, dict) else value
        else:
            cost_ns += VALUE_NS
    return cost_ns
