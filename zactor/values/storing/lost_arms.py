"""Recognises a stored value whose type has been removed from its union. Pure.

Most values in the sent form do not name their class. So after `Charge | Refund` has become `Charge`, a stored refund
could be read as a charge. Its looks alone cannot decide that: the class that stays may have had another form or tag,
which no shape records. So a value is refused only if it does not look like its class, and a *rival* may have written
it. A rival is another type that the old union had.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from zactor.values.storing.changes import Shape, Shapes
from zactor.values.storing.stored import loads, names_of_classes
from zactor.values.types.classes import generic_of
from zactor.values.types.fields import tag_of

_SCALARS = {"NoneType", "UnsetType", "Literal", "bool", "int", "float", "bytes", "bytearray", "str"}
_TEXTS = {"date", "time", "datetime", "timedelta", "UUID", "Decimal", "Path", "PurePath", "Ref"}
_NEVER_ARRAYS = _SCALARS | _TEXTS | {"dict", "Mapping"}
_NEVER_MAPS = _SCALARS | _TEXTS | {"list", "tuple", "set", "frozenset", "Sequence"}
"""Standard types, by the names that they have in stored shapes."""


class LostArms:
    """Judges the parts of the stored value `body`.

    `classes` has today's class for each name of `shapes`, or None. `declared` has the classes in today's type.
    `was_array` says by short name how a class travelled, as far as the value's layout tells.
    """

    def __init__(
        self,
        body: bytes,
        shapes: Shapes,
        classes: dict[str, Any],
        declared: frozenset[type],
        was_array: Mapping[str, bool],
    ) -> None:
        self._was_array = was_array
        self._shapes = shapes
        self._classes = classes
        self._by_short_name = {short_name(name): shape for name, shape in shapes.items()}
        self._narrowed: set[str] = set()  # the old types of fields that have lost an arm of a union
        # The classes that have left a union whose text no shape has: that of an answer, or one behind an alias.
        self._unplaced = {short_name(name) for name, kind in classes.items() if kind not in declared}
        if self._unplaced:
            self._unplaced -= {short_name(name) for _, name in names_of_classes(body)}
            for shape in shapes.values():
                self._unplaced.difference_update(*(names_in(text) for text, _ in shape.fields.values()))

    def note_field(self, old_type: str, renamed: str, new_type: str) -> None:
        """Compare the texts of a field's old and present type, before the field's value is judged.

        `renamed` is the old text with today's names of its classes.
        """
        if not has_choice(old_type):
            return
        kept = names_in(renamed) & names_in(new_type)  # two classes that have become one count once
        if None in self._classes.values() or len(kept) < len(names_in(old_type)):
            self._narrowed.add(old_type)

    def has_written(self, plain: Any, old_name: str, old_type: str, *, has_own_form: bool) -> bool:
        """Return whether a part seems to be of a lost arm, and not of the class `old_name`."""
        if short_name(old_name) in names_in(old_type) and not has_choice(old_type):
            return False
        old = self._shapes[old_name]
        if "model" in old.sort:  # a dump may have computed fields and aliases, so only a rival's exact keys count
            if not isinstance(plain, dict) or plain.keys() == dumped_keys(old) or "root" in old.fields:
                return False
            rivals = map(self._by_short_name.get, self._rivals(old_name, old_type))
            return any(each and each.fields and dumped_keys(each) == plain.keys() for each in rivals)
        tag = _stored_tag(self._classes[old_name], plain, old)
        if tag is None and has_own_form:
            return False
        if tag is not None and (owners := self._owners(tag, plain, old)):
            return old_name not in owners
        return any(self._may_have_written(rival, plain, old) for rival in self._rivals(old_name, old_type))

    def _owners(self, tag: object, plain: Any, old: Shape) -> list[str]:
        """Return the classes that may have written a part with a tag. Several may share one, such as "v1"."""
        tagged = (name for name, kind in self._classes.items() if _has_tag(kind, name, tag))
        return [name for name in tagged if _has_room(self._shapes[name], plain, old)]

    def _rivals(self, old_name: str, old_type: str) -> set[str]:
        name = short_name(old_name)
        if name not in names_in(old_type):
            return self._unplaced
        return _arms_in(old_type) - {name} if old_type in self._narrowed else set()

    def _may_have_written(self, rival: str, plain: Any, own: Shape) -> bool:
        """Return False if a rival cannot have written a map or an array."""
        old = self._by_short_name.get(rival)
        if old is None:
            return rival not in (_NEVER_MAPS if isinstance(plain, dict) else _NEVER_ARRAYS)
        if old.sort in ("enum", "flag"):
            return any(isinstance(loads(each), tuple | list | dict) for each in old.members.values())
        if old.sort == "fields":
            is_array = isinstance(plain, list | tuple)
            return self._was_array.get(rival, is_array) == is_array and _has_room(old, plain, own)
        return "model" not in old.sort or isinstance(plain, dict) or "root" in old.fields

    def has_made(self, value: Any, arms: list[Any], old_type: str) -> bool:
        """Return whether an object that has named its class is of a lost arm, while another old class stays."""
        kind = generic_of(type(value))
        if kind not in self._classes.values() or kind.__name__ in names_in(old_type):
            return False  # the `Migration` checks the types of fields
        classes = {generic_of(each) for each in arms if isinstance(each, type)}
        return classes.isdisjoint(type(value).__mro__) and not classes.isdisjoint(self._classes.values())


def dumped_keys(old: Shape) -> set[str]:
    """Return the fields that a class has in a dump, which leaves out the private attributes of a model."""
    return {name for name in old.fields if name[0] != "_" or "model" not in old.sort}


def has_choice(text: str) -> bool:
    """Return whether the text of a type has a union of more than one type and None."""
    return text.count("|") > text.count("NoneType")


def names_in(text: str) -> set[str]:
    """Return all names in the text of a type."""
    return set(re.findall(r"\w+", text))


def _arms_in(text: str) -> set[str]:
    """Return the names of the types that stand in a union, at any depth: `list[A | set[B]]` has `A` and `set`."""
    levels = []
    while innermost := re.search(r"\[[^\[\]]*\]", text):
        levels.append(innermost[0])
        text = text.replace(innermost[0], "")
    return {name for level in (*levels, text) for name in re.findall(r"\w+(?= \|)|(?<=\| )\w+", level)}


def short_name(name: str) -> str:
    """Return the name that a class such as `shop:Order.Line` has in the text of a type."""
    return name.replace(":", ".").rpartition(".")[2]


def _has_room(shape: Shape, plain: Any, own: Shape) -> bool:
    """Return False if an array is too long for a class, or a map has a field of `own` that the class lacks."""
    if isinstance(plain, dict):
        return plain.keys() & own.fields.keys() <= shape.fields.keys()
    return not isinstance(plain, list | tuple) or len(plain) <= len(shape.fields) + 1  # one may be a tag


def _has_tag(kind: Any, old_name: str, tag: object) -> bool:
    """Return whether a class has a tag today, or had it by its old name, as with `tag=True` or `tag=str.lower`."""
    if isinstance(tag, str) and tag.lower() == old_name.partition(":")[2].lower():
        return True
    present = kind and tag_of(kind)
    return bool(present and present.value == tag)


def _stored_tag(kind: Any, plain: Any, old: Shape) -> Any:
    """Return the tag that a part has beside the old fields of a class, or None."""
    if isinstance(plain, list | tuple):
        return plain[0] if old.sort == "fields" and len(plain) > len(old.fields) else None
    tag = tag_of(kind)
    return plain.get(tag.field) if tag and isinstance(plain, dict) and tag.field not in old.fields else None
