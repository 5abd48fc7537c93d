"""Reads stored values as dicts and lists, with the names that the running code has for their fields. Pure.

After a rename, old entities still have the old field. Read as stored, `paid ->> 'reference'` would be NULL for just
these entities. So a page has the stored and the present shape of each class, and fields and members follow the rules
of `zactor.values.storing.changes`. A value that only the user's code could complete is noted as outdated.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec

from zactor.stateful.sql.scans.messages import EntityForm, PresentClass
from zactor.values.arrays.arrays import tensor_for_people
from zactor.values.input.words import to_json
from zactor.values.storing.changes import Shape, new_names_between
from zactor.values.storing.stored import StoredObject, fields_for_people, keys_for_people, loads
from zactor.values.wire.codec import decode_any
from zactor.values.wire.plain import encoded

CLASSES_MAX = 10_000
"""The most sets of fields that are remembered for `PathCheck`. Objects may have attributes beside their fields."""

_DECLARED = ("fields", "model")  # an open model takes any field
_SEQUENCES = (b"list", b"tuple", b"set", b"frozenset", b"deque")
_MAPPINGS = (b"dict", b"Counter", b"OrderedDict", b"defaultdict")

_read_chunk = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode


class DeclaredClass(NamedTuple):
    """A class whose objects all have the same fields."""

    name: str
    shape: Shape


class StoredValues:
    """Reads the values of the entities of one form. `rows` are those of the present entity.

    `is_outdated` is set by a value that `state upgrade` would complete. `unknown` collects the fields whose default is
    not stored, and comes from a factory. `classes` collects the declared classes, by the fields of their objects.
    """

    def __init__(self, form: EntityForm, unknown: set[str], classes: dict[tuple[str, ...], DeclaredClass]) -> None:
        self._form = form
        self._unknown = unknown
        self._classes = classes
        self.rows: dict[int, list[bytes]] = {}
        self.is_outdated = False

    def read(self, stored: Any) -> Any:
        """Return a value that `decode_any` has returned, without its tags. See `zactor.values.storing.stored`."""
        if stored.__class__ is not list:  # only a value with a tag is a list
            return stored
        tag, first, *rest = stored
        name = tag.data
        if name in _SEQUENCES:
            return [self.read(each) for each in first]
        if name in _MAPPINGS:
            return _mapping([self.read(each) for each in first], [self.read(each) for each in rest[0]])
        if name in (b"class", b"object"):
            class_name, fields, *more = map(self.read, rest)
            return self._object(StoredObject(first, class_name, fields, more[0] if more else None))
        if name == b"tensor":  # the process that runs a query may have no torch
            return tensor_for_people(first)
        if name == b"other":
            rows = list(self.rows_of(stored))
            return _mapping([row_key for row_key, _ in rows], [value for _, value in rows])
        return self.read(first) if name == b"dump" else loads(encoded(stored))

    def rows_of(self, table: list[Any]) -> Iterator[tuple[Any, Any]]:
        """Yield the row keys and values of a stored `Table`."""
        _, number = table
        for chunk in self.rows[number]:
            for row_key, value in _read_chunk(chunk):
                yield self.read(decode_any(row_key)), self.read(decode_any(value))

    def _object(self, stored: StoredObject) -> Any:
        name = f"{stored.module}:{stored.name}"
        old = self._form.shapes.get(name)
        present = self._form.present.get(name)
        more = stored.more or {}
        if not isinstance(stored.fields, dict):
            return fields_for_people(stored)
        if old is not None and present is None:
            self.is_outdated = True
        if more.get("member") or (old is not None and old.sort in ("enum", "flag")):
            value = stored.fields["value"]
            return value if old is None or present is None else self._member(value, old, present.shape)
        # The dump of a model has texts for Decimals and times, so the fields count, and not what the model shows.
        fields = stored.fields | more.get("attributes", {})
        if more.get("bare") and list(fields) == ["root"]:
            return fields["root"]
        if old is None or present is None:
            return fields
        fields = self._fields(stored.name, fields, old, present)
        names = tuple(fields)
        if names not in self._classes and present.shape.sort in _DECLARED and len(self._classes) < CLASSES_MAX:
            self._classes[names] = DeclaredClass(stored.name, present.shape)
        return fields

    def _member(self, value: Any, old: Shape, shape: Shape) -> Any:
        if old.members.items() <= shape.members.items():
            return value
        for name, content in old.members.items():
            if name in shape.members and self.read(decode_any(content)) == value:
                return self.read(decode_any(shape.members[name]))
        self.is_outdated = True
        return None

    def _fields(self, class_name: str, fields: dict[str, Any], old: Shape, present: PresentClass) -> dict[str, Any]:
        shape = present.shape
        if old == shape and fields.keys() >= shape.fields.keys():
            return fields
        new_names = {was: name for name, (_, was) in shape.fields.items() if was in fields and name not in fields}
        new_names |= new_names_between(old, shape)
        found = {name: item for name, item in fields.items() if name not in new_names}
        found |= {name: fields[was] for was, name in new_names.items() if was in fields}
        for name in shape.fields:
            if name in found:
                continue
            if name not in old.fields:
                self.is_outdated = True
            elif name in present.defaults:  # an upgrade does not write a row of a table again for a new default
                found[name] = self.read(decode_any(present.defaults[name]))
            elif not name.startswith("_"):
                self._unknown.add(f"{class_name}.{name}")
        extra = {name: item for name, item in found.items() if name not in old.fields}
        return {name: found.get(name) for name in shape.fields} | extra


def _mapping(names: list[Any], values: list[Any]) -> dict[str, Any]:
    if not all(name.__class__ is str for name in names):
        names = keys_for_people(names, lambda name: to_json(name) if isinstance(name, list | dict) else str(name))
    return dict(zip(names, values, strict=True))
