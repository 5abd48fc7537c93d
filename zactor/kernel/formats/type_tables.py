"""The description of a type as plain values, which another process can compare with its own.

A *type table* lists a type and each type within it. An entry names its parts by their indexes, so a type may contain
itself. The first entry is the whole type. Other releases read these entries: only add fields at the end.
"""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from zactor.values.storing.sent_changes import omitted_defaults
from zactor.values.types.shapes import Bulk, type_text
from zactor.values.types.type_descriptions import SORTS_WITH_FIELDS, TYPES_MAX, TypeDescription, describe_type


class FieldEntry(msgspec.Struct, array_like=True, omit_defaults=True):
    """A field, as in `FieldDescription`. `omitted` is the encoded value that the writer means by leaving it out."""

    name: str
    type: int
    was: str | None = None
    is_required: bool = False
    attribute: str = ""  # if it differs from the name
    omitted: bytes = b""


class TypeEntry(msgspec.Struct, array_like=True, omit_defaults=True):
    """One type, as in `TypeDescription`. `members` has plain values, and `tag` the field and the value of a tag."""

    sort: str
    name: str
    parts: list[int] = []
    fields: list[FieldEntry] = []
    is_positional: bool = False
    members: dict[str, Any] = {}
    tag: tuple[str, Any] | None = None
    reads_other_keys: bool = False  # a model whose validators or aliases may take the fields of an older version

    @property
    def has_fields(self) -> bool:
        """Whether the type is a class with fields, even with none."""
        return self.sort in SORTS_WITH_FIELDS

    def __str__(self) -> str:
        return f"{self.name}({', '.join(each.name for each in self.fields)})" if self.has_fields else self.name


class TypeTable(msgspec.Struct):
    """The entries of one version of a type."""

    entries: list[TypeEntry] = []
    descriptions: list[TypeDescription] = []
    """The description for each entry, if the type is one of this process."""
    basic_classes: set[str] = set()
    """The classes whose fields the basic layout has, so that every release matches these fields by name."""
    is_basic: bool = False
    """Whether the table was made from a basic layout, which may lack tags and the inside of some classes."""

    @classmethod
    def of(cls, annotation: Any) -> TypeTable:
        """Return the table for a type of this process."""
        table = cls()
        table._index_of(describe_type(annotation))
        for entry, described in zip(table.entries, table.descriptions, strict=True):  # both grow during the loop
            table._fill(entry, described)
        return table

    def _index_of(self, described: TypeDescription) -> int:
        """Return the index of a type. A new type gets an entry that is still to be filled."""
        if getattr(described.own, "__pydantic_root_model__", False):  # it travels as its only field
            return self._index_of(described.fields[0].type)
        if len(self.entries) >= TYPES_MAX:
            described = describe_type(Any)
        name = _name_of(described)
        for index, known in enumerate(self.descriptions):
            if self.entries[index].name == name and known.kind == described.kind:
                return index
        self.entries.append(TypeEntry(described.sort, name, is_positional=described.is_positional))
        self.descriptions.append(described)
        return len(self.entries) - 1

    def _fill(self, entry: TypeEntry, described: TypeDescription) -> None:
        entry.parts = [
            self._index_of(each) for each in (described.arms if described.sort == "union" else described.parts)
        ]
        for field in described.fields:
            attribute = "" if field.attribute == field.name else field.attribute
            omitted = omitted_defaults(described).get(field.attribute, b"")
            type_index = self._index_of(field.type)
            entry.fields.append(FieldEntry(field.name, type_index, field.was, field.is_required, attribute, omitted))
        for member_name, member in described.members.items():
            with contextlib.suppress(TypeError, ValueError):  # such a member travels in the stored form
                entry.members[member_name] = msgspec.json.decode(msgspec.json.encode(member))
        if described.tag is not None:
            entry.tag = described.tag.field, described.tag.value
        if described.sort == "model":
            has_alias = any(each.validation_alias for each in described.own.model_fields.values())
            entry.reads_other_keys = has_alias or bool(described.own.__pydantic_decorators__.model_validators)

    def differs_in_json(self, index: int) -> bool:
        """Return whether a type is bytes, or a dict with numbers as keys. A model's dump has texts for both."""
        arms = [self.entries[arm] for arm in self.arms(index)]
        keys = [self.entries[arm.parts[0]].name for arm in arms if arm.sort == "dict"]
        return "int" in keys or "float" in keys or any(arm.name == "bytes" for arm in arms)

    def arms(self, index: int) -> list[int]:
        """Return the arms of a union. Any other type is its own only arm."""
        entry = self.entries[index]
        return [arm for part in entry.parts for arm in self.arms(part)] if entry.sort == "union" else [index]


def _name_of(described: TypeDescription) -> str:
    if described.annotation == Bulk:
        return "Bulk"
    if described.parts or described.sort == "literal":
        return type_text(described.kind)
    return getattr(described.own, "__name__", "")
