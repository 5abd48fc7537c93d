"""Finds the stored entities that new code might be unable to open, by comparing shapes alone. Pure.

Entities that were written by the same code share their entries for class, version and shapes. So a node with a million
entities has only a few such *shared entries*, and most changes of code need no look at any entity. A doubt is not yet a
refusal: a member of an enum may be removed if no stored value uses the member. `stored_entities.py` opens the entities
in doubt.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping

from zactor.actor import Actor
from zactor.message import Message
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, FEED_SHAPES, RNG, Entries
from zactor.stateful.durable.export import write_copy
from zactor.stateful.entities import rows
from zactor.values.storing.changes import Shape, decode_shapes, shape_of
from zactor.values.types.classes import class_named, defaults_of
from zactor.values.wire.codec import decode_any

_ANY_RNG = (0, 0)
"""A placeholder for the seed that every copy needs. An entity stores no seed, since it uses the seed of its shard."""


def version_in(shared: bytes) -> int:
    """Return the version of the class that wrote the entities with these shared entries."""
    _, version = decode_any(shared)[CLASS]
    return int(version)


def is_in_doubt(shared: bytes, class_name: str, version: int) -> bool:
    """Return whether the imported code might refuse an entity with these shared entries."""
    entries = Entries(decode_any(shared))
    if tuple(entries.values[CLASS]) != (class_name, version) or is_feed_in_doubt(shared):
        return True
    shapes = entries.shapes()
    return shapes is None or not all(_takes_all(name, shape) for name, shape in shapes.items())


def is_feed_in_doubt(shared: bytes) -> bool:
    """Return whether the imported code might refuse the feed of an entity with these shared entries."""
    content = decode_any(shared).get(FEED_SHAPES)
    return content is not None and not all(_takes_all(name, shape) for name, shape in decode_shapes(content).items())


def has_unhandled_message(shared: bytes, kind: type[Actor]) -> bool:
    """Return whether entities with these shared entries may have a timer that a class has no handler for."""
    for name in Entries(decode_any(shared)).shapes() or ():
        with contextlib.suppress(Exception):  # `is_in_doubt` notices a module that does not import
            found = class_named(*name.split(":"))
            if found is not None and issubclass(found, Message) and found.wire not in kind._wires:
                return True
    return False


def _takes_all(name: str, old: Shape) -> bool:
    """Return whether the imported class `name` ("module:class") accepts every value that has the `old` shape."""
    try:
        kind = class_named(*name.split(":"))
    except Exception:  # its module does not import any more
        return False
    if kind is None:
        return False
    new = shape_of(kind)
    if new.sort != old.sort or not old.members.items() <= new.members.items():
        return False
    if any(new.keys.get(field) != keys for field, keys in old.keys.items()):
        return False
    types = {}  # the new type of each old field, by its old name
    added = set()
    for field in new.fields:
        was = new.former_name_of(field)
        source = was if was and was in old.fields else field
        if source in types:  # two fields claim one value
            return False
        if source in old.fields:
            types[source] = new.type_of(field)
        else:
            added.add(field)
    keeps_all = types == {field: old.type_of(field) for field in old.fields}
    return keeps_all and (not added or added <= defaults_of(kind).keys())


def entities_in(found: Iterable[tuple[bytes, bytes]], shared: Mapping[str, bytes]) -> Iterator[tuple[str, str, bytes]]:
    """Turn the sorted rows of a shard into entities: yield the key, the name of the shared entries, and a copy.

    Entities whose shared entries are not in `shared` are skipped.
    """
    decoded = {name: decode_any(content) for name, content in shared.items()}
    for entity in rows.entities_in(found):
        name = rows.shared_name(entity.head.shared_id)
        if name in decoded:
            values = {**decoded[name], ATTRIBUTES: entity.head.attributes, RNG: _ANY_RNG, **entity.head.counters}
            values |= {entry: decode_any(value) for entry, value in entity.entries.items()}
            yield entity.key, name, write_copy(Entries(values))
