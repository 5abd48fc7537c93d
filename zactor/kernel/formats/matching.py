"""Compares two versions of a type, and plans how to rearrange the writer's values for the reader. Pure.

Fields and members are matched by name. The reader of a message and the check before a restart make the same
comparison, so the check foresees what the reader will refuse.

- A new field gets the default, and a field that is gone is left out.
- If each side has a field that the other side lacks, the field may have been renamed. Nobody can know, so the value is
  refused until the author says: `amount: int = field(was="cents")`, or `was=""` for a new field. A map passes
  if both readings give the same object, as when the old field has the default of the new one.

A class of the basic layout that does not fit refuses all messages. Any other class refuses only the values that it
concerns.
And if it travels as an array, a field may change its name in its place: a named tuple cannot have `was`.

A *mapper* takes a decoded value. It returns arrays as tuples, so that these can be keys. It leaves a value of another
form alone: the stored form names its own fields, and anything else is for the decoder to judge.
"""

from __future__ import annotations

import contextlib
import enum
import functools
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec.msgpack import Ext

from zactor.kernel.formats.type_tables import TypeEntry, TypeTable
from zactor.values.storing.members import EnumVersions, UnknownMember
from zactor.values.storing.renames import matched_names
from zactor.values.types.models import has_validators
from zactor.values.types.type_descriptions import FieldDescription
from zactor.values.wire.packing import packed
from zactor.values.wire.plain import INTEGER, UNDECODABLE, Unkeepable, decode_any, encoded, unchanged
from zactor.values.wire.reading import reader_of

Mapper: TypeAlias = Callable[[Any], Any]

DEPTH_MAX = 50
"""Types that are nested deeper are planned afterwards: a long chain of models would exhaust the stack."""

_ARRAY = (list, tuple)
_PARSED_TEXTS = ("date", "time", "datetime", "timedelta", "UUID", "Decimal")
_FORMS: dict[str, tuple[type, ...]] = {
    **{each.__name__: (each,) for each in (type(None), bool, int, float)},
    **dict.fromkeys(("bytes", "bytearray", "Bulk"), (bytes,)),
    **dict.fromkeys(("str", "Path", "PurePath", "Ref", *_PARSED_TEXTS), (str,)),
}
"""The *forms* of the standard types: the classes that their values have after decoding without a type."""

_WIDER = {"bool": ("int", "float"), "int": ("float", "Decimal"), "float": ("Decimal",)}


class LayoutMismatch(Exception):
    """A message of another version cannot be read. The text has the fields that each side knows."""


class _Place(NamedTuple):
    field: str  # such as `Order.lines`, for errors
    is_lenient: bool = False  # even a class of the basic layout refuses only single values here
    is_key: bool = False
    is_validated: bool = False  # within a model whose validators may convert an older version


class VersionMatch:
    """The result of comparing the writer's type with the reader's. `mapper` is None if values need no change."""

    def __init__(self, writer: TypeTable, reader: TypeTable) -> None:
        self._writer = writer
        self._reader = reader
        self._mappers: dict[tuple[int, int, _Place], Mapper] = {}
        self._postponed: list[tuple[int, int, _Place]] = []
        self._depth = 0
        self.problems: list[str] = []  # each reason for which the reader may refuse a value
        self.refusal = ""  # a reason for which the reader refuses all values
        self.field_refusal = ""  # the same, if it is about the names of fields
        self.left_out: set[str] = set()  # each field that only the writer has, as in `Order.note`
        self.renamed_members: list[str] = []  # each member whose value has got a new name, without an alias
        mapper = self._plan(0, 0, _Place("the value"))
        for key in self._postponed:  # the list grows during the loop
            self._mappers[key] = self._new_plan(*key)
        self.mapper = None if mapper is unchanged else mapper

    def _plan(self, written: int, present: int, place: _Place) -> Mapper:
        key = written, present, place
        if key not in self._mappers:
            self._mappers[key] = lambda value: self._mappers[key](value)  # for a type that contains itself
            self._depth += 1
            if self._depth > DEPTH_MAX:
                self._postponed.append(key)
            else:
                self._mappers[key] = self._new_plan(*key)
            self._depth -= 1
        return self._mappers[key]

    def _new_plan(self, written: int, present: int, place: _Place) -> Mapper:
        theirs = self._writer.entries[written]
        ours = self._reader.entries[present]
        if ours.sort == "any":
            return unchanged
        if "union" in (theirs.sort, ours.sort):
            return self._union(written, present, place)
        if theirs.has_fields and ours.has_fields:
            return self._object(theirs, present, place)
        if theirs.members and ours.members:
            return self._members(theirs, ours, place)
        if self._writer.is_basic and theirs.sort == "many" and ours.sort == "typed dict":
            return unchanged  # the basic layout takes a generic typed dict for a list
        if not _takes(ours, theirs):
            self.problems.append(_other_type(theirs, ours, place))
        elif _forms(theirs) == _forms(ours) and (theirs.parts or ours.parts):
            return self._collection(theirs, ours, place)
        return unchanged

    def _refusing(self, because: str, theirs: TypeEntry) -> Mapper:
        """Note a problem, and return a mapper that refuses each plain value of the writer's type."""
        self.problems.append(because)

        def refuse(value: Any) -> Any:
            if isinstance(value, _forms(theirs)):
                raise LayoutMismatch(because)
            return value

        return refuse

    # --- enums and collections
    def _members(self, theirs: TypeEntry, ours: TypeEntry, place: _Place) -> Mapper:
        moved = [ours.members[name] for name, value in theirs.members.items() if ours.members.get(name, value) != value]
        has_names = "literal" not in (theirs.sort, ours.sort)
        versions = EnumVersions(
            theirs.name, theirs.members, ours.members, theirs.sort == "flag", not (has_names or moved)
        )
        unknown = [name for name in theirs.members if name not in ours.members]
        for name in unknown:
            with contextlib.suppress(UnknownMember):
                value = versions.translated(theirs.members[name])
                if value in ours.members.values() or (ours.sort == "flag" == theirs.sort and value.bit_count() != 1):
                    continue
            takers = [other for other, value in ours.members.items() if value == theirs.members[name]]
            if has_names and takers and theirs.members.keys().isdisjoint(takers):
                self.renamed_members.append(
                    f"{ours.name}.{name} is gone, and {takers[0]} has its value; if that is a rename, keep the old "
                    f"name as {name} = {takers[0]}, and else give {takers[0]} a value of its own"
                )
            self.problems.append(
                f"{place.field} may be sent as {name}, which the receiver's {ours.name} does not have; "
                "give the receiver that member first"
                + (f", or keep the name, as in {name} = NEW_NAME" if has_names else "")
            )
        if not (moved or (has_names and unknown)):
            return unchanged

        def mapped(value: Any) -> Any:
            if place.is_key and _forms(theirs) == (int,) and isinstance(value, str) and value.lstrip("-").isdigit():
                return str(mapped(int(value)))  # a model's dump has each key as a text
            if isinstance(value, Ext) and value.code == INTEGER:
                value = decode_any(encoded(value))
            try:
                return versions.translated(value)
            except UnknownMember as problem:
                raise LayoutMismatch(f"{place.field}: {problem}") from None

        return mapped

    def _collection(self, theirs: TypeEntry, ours: TypeEntry, place: _Place) -> Mapper:
        """Plan two collections, or a collection and a class of the same form, such as a tuple and a named tuple."""
        map_key: Mapper = unchanged
        map_item: Mapper = unchanged
        if theirs.sort == ours.sort != "tuple":
            map_item = self._plan(theirs.parts[-1], ours.parts[-1], place)
        if theirs.sort == ours.sort == "dict":
            map_key = self._plan(theirs.parts[0], ours.parts[0], place._replace(is_lenient=True, is_key=True))
        if theirs.sort != ours.sort:
            place = place._replace(is_lenient=True)
        written = _fixed_parts(theirs) or dict.fromkeys(_fixed_parts(ours), *theirs.parts[-1:])
        present = _fixed_parts(ours) or dict.fromkeys(written, *ours.parts[-1:])
        if self._writer.is_basic and theirs.sort == "many" and ours.has_fields:
            # The basic layout takes `Pair[Money]`, a generic named tuple, for a list of `Money`.
            item = self._writer.entries[theirs.parts[0]]
            present = {
                key: part for key, part in _fixed_parts(ours).items() if self._reader.entries[part].name == item.name
            }
        mappers = {
            key: self._plan(part, other, place)
            for key, part in written.items()
            if part is not None and (other := present.get(key)) is not None
        }
        if {map_key, map_item, *mappers.values()} == {unchanged}:
            return unchanged
        forms = _forms(theirs)

        def mapped(value: Any) -> Any:
            if not isinstance(value, forms):
                return value
            if isinstance(value, dict):
                return {map_key(key): mappers.get(key, map_item)(item) for key, item in value.items()}
            return tuple(mappers.get(index, map_item)(item) for index, item in enumerate(value))

        return mapped

    # --- classes with fields
    def _object(self, theirs: TypeEntry, present: int, place: _Place) -> Mapper:
        ours = self._reader.entries[present]
        is_basic = theirs.name in self._writer.basic_classes and ours.name in self._reader.basic_classes
        is_strict = is_basic and not place.is_lenient
        sources = field_sources(theirs, ours, may_go_by_place=not is_strict)
        gone = (each for index, each in enumerate(theirs.fields) if index not in sources.values())
        self.left_out.update(f"{theirs.name}.{each.name}" for each in gone)
        of_fields = _field_problem(theirs, ours, sources)
        because = of_fields
        if is_strict or place.is_key or self._writer.is_basic:
            because = self._encoding_problem(theirs, ours, sources) or of_fields
        if because and is_strict:
            self.refusal = self.refusal or because
            self.field_refusal = self.field_refusal or of_fields
        if because and (theirs.is_positional or ours.is_positional or is_strict):
            return self._refusing(because, theirs)
        if because:
            self.problems.append(because)
        if theirs.tag and ours.tag and theirs.tag != ours.tag:
            self.problems.append(f"{theirs.name} is sent with the tag {theirs.tag[1]!r}; keep that tag in {ours.name}")
        if theirs.sort == "model" != ours.sort:
            self.problems += (
                f"{theirs.name}.{each.name} is sent as JSON, which only a model can read; keep {ours.name} a model"
                for each in theirs.fields
                if self._writer.differs_in_json(each.type)
            )
        own = self._reader.descriptions[present] if self._reader.descriptions else None
        if own is not None and own.sort == "model" and has_validators(own.own):
            place = place._replace(is_validated=True)
        mappers = {}
        is_same = not because and len(sources) == len(theirs.fields) and theirs.is_positional == ours.is_positional
        for index, source in sources.items():
            field = ours.fields[index]
            written = theirs.fields[source]
            mappers[index] = self._plan(written.type, field.type, place._replace(field=f"{ours.name}.{field.name}"))
            is_same &= index == source if ours.is_positional else written.name == field.name
            is_same &= mappers[index] is unchanged and written.omitted in (b"", field.omitted)
        tag = ours.tag if self._writer.is_basic else theirs.tag
        if is_same and bool(tag) == bool(ours.tag):
            return unchanged
        described = () if own is None else own.fields
        lacks_field = any(each.is_required and index not in sources for index, each in enumerate(ours.fields))
        if place.is_validated and lacks_field:  # a validator makes that field, or else the decoder refuses the value
            ours = msgspec.structs.replace(ours, reads_other_keys=True)
        mapper = _ObjectMapper(msgspec.structs.replace(theirs, tag=tag), ours, sources, mappers, described, of_fields)
        return mapper.of_array if theirs.is_positional else mapper.of_map

    def _encoding_problem(self, theirs: TypeEntry, ours: TypeEntry, sources: dict[int, int]) -> str:
        if theirs.is_positional != ours.is_positional:
            return (
                f"{theirs.name} was written as an {'array' if theirs.is_positional else 'object'} by the sender, but "
                "the receiver's class uses a different encoding; both classes must be encoded as arrays, or both as "
                "objects"
            )
        if self._writer.is_basic and ours.tag and sources != dict(enumerate(range(len(theirs.fields)))):
            return (
                f"{theirs.name} has a tag (msgspec's option `tag`), so sender and receiver must define this class "
                "in the same way, but their definitions differ"
            )
        return ""

    # --- unions
    def _union(self, written: int, present: int, place: _Place) -> Mapper:
        """Pair the arms of two unions. A value does not name its arm, so the mapper goes by the value's looks."""
        theirs = {index: self._writer.entries[index] for index in self._writer.arms(written)}
        ours = {index: self._reader.entries[index] for index in self._reader.arms(present)}
        if all(any(arm.sort == "any" for arm in arms.values()) for arms in (theirs, ours)):
            return unchanged  # an object travels in the stored form there, so a map is a plain dict
        names = {arm.name: _names_in(arm) for arm in theirs.values()}
        mappers: list[tuple[TypeEntry, Mapper]] = []
        for index, arm in theirs.items():
            partner = _partner(arm, ours, names)
            if partner is None:
                if _forms(arm):
                    refuse = self._refusing(_other_type(arm, self._reader.entries[present], place), arm)
                    may_be_mistaken = any(_is_class(own) and _look_alike(arm, own) for own in ours.values())
                    mappers.append((arm, refuse if _is_class(arm) and may_be_mistaken else unchanged))
                continue
            own = ours[partner]
            is_unsure = any(other is not arm and _look_alike(arm, other) for other in theirs.values())
            mapper = self._plan(index, partner, place._replace(is_lenient=place.is_lenient or is_unsure))
            new_arms = (other for other in ours.values() if other is not own and other.name not in names)
            rival = next((other for other in new_arms if _look_alike(own, other)), None)
            if rival and place.is_key:
                self.problems.append(
                    f"{place.field} is in a key, where {own.name} and {rival.name} look alike; keep its type"
                )
            elif rival and _is_split(arm, own, rival):
                self.problems.append(f"{place.field} is sent as {arm}, and may be read as {own} or as {rival}")
                at = self._reader.entries.index(rival)
                mapper = functools.partial(_by_keys, own, rival, mapper, self._plan(index, at, place))
            elif rival:
                mapper = functools.partial(self._as_arm, mapper, partner, present)
            if self._writer.is_basic:  # the reader's arm has to say what the writer has left out
                mappers.append((TypeEntry(own.sort, own.name, [], [], own.is_positional, own.members, own.tag), mapper))
            else:
                mappers.append((arm, mapper))
        if all(mapper is unchanged for _, mapper in mappers):
            return unchanged
        return functools.partial(self._by_looks, mappers, place)

    def _by_looks(self, mappers: list[tuple[TypeEntry, Mapper]], place: _Place, value: Any) -> Any:
        likely = [(self._likeness(arm, value), mapper) for arm, mapper in mappers]
        best = max(likeness for likeness, _ in likely)
        if not best:
            return value
        first, *others = (mapper(value) for likeness, mapper in likely if likeness == best)
        if any(encoded(each) != encoded(first) for each in others):
            raise LayoutMismatch(
                f"a type in the union of {place.field} differs between sender and receiver, and the receiver cannot "
                "tell which of the union's types was sent; restart both with the same code"
            )
        return first

    def _likeness(self, arm: TypeEntry, value: Any) -> int:
        """Return 0 if a value cannot be of an arm of the writer, 2 if the writer would prefer that arm, and else 1."""
        if value.__class__ not in _forms(arm):
            return 0
        if arm.tag is not None:
            field, tag = arm.tag
            return 2 if tag == (value.get(field) if isinstance(value, dict) else next(iter(value), None)) else 0
        if arm.members and arm.sort != "flag":
            return 1 if value in arm.members.values() else 0
        if not (arm.has_fields and isinstance(value, dict)):
            return 2 if arm.name == value.__class__.__name__ else 1
        for each in arm.fields:
            entry = self._writer.entries[each.type]
            if entry.sort == "literal" and each.name in value and value[each.name] not in entry.members.values():
                return 0
        return 2 if all(each.name in value for each in arm.fields) else 1

    def _as_arm(self, mapper: Mapper, arm: int, union: int, value: Any) -> Any:
        """Map a value, and encode it as the reader would send it. Else a new arm of the union could take the value."""
        value = mapper(value)
        kind = self._reader.descriptions[arm].kind
        with contextlib.suppress(*UNDECODABLE, Unkeepable):  # the decoder will say what is wrong
            return packed(reader_of(kind).part(kind, encoded(value)), self._reader.descriptions[union].kind)
        return value


class _ObjectMapper(NamedTuple):
    """Rearranges the fields of objects. `sources` and `mappers` go by the index of the reader's field."""

    theirs: TypeEntry
    ours: TypeEntry
    sources: dict[int, int]
    mappers: dict[int, Mapper]
    described: tuple[FieldDescription, ...]
    problem: str

    def of_array(self, value: Any) -> Any:
        if not isinstance(value, _ARRAY):
            return value
        if self.theirs.tag and self.ours.tag:
            return self._made(dict(enumerate(value[1:])), {self.ours.tag[0]: value[0]})
        return self._made(dict(enumerate(value[1:] if self.theirs.tag else value)), {})

    def of_map(self, value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        given = {index: value[each.name] for index, each in enumerate(self.theirs.fields) if each.name in value}
        if self.problem and not self.ours.reads_other_keys and given.keys() - self.sources.values():
            new = {each.name for index, each in enumerate(self.ours.fields) if index not in self.sources}
            is_unused = all(self._is_unused(given[index]) for index in given.keys() - self.sources.values())
            if new - value.keys() and not is_unused:  # the dump of a model also has its computed fields
                raise LayoutMismatch(self.problem)
        rest = dict(value)  # a tag stays, and so do the extra values of a model
        keeps_others = self.ours.sort == "model" or self.ours.reads_other_keys
        for index, field in enumerate(self.theirs.fields):
            if index in self.sources.values() or field.was == "" or not keeps_others:
                rest.pop(field.name, None)
        return self._made(given, rest)

    def _is_unused(self, item: Any) -> bool:
        """Return whether the value of a field that the reader lacks says nothing, even if the field was renamed.

        Each new field must then have that very value as its default, or both must be empty. A new type alone proves
        nothing: `enabled=False` may have become a `mode` with the default "on".
        """
        new = [field for index, field in enumerate(self.described) if index not in self.sources and field.was is None]
        return bool(new) and all(_is_default(field, item) or _is_empty_too(field, item) for field in new)

    def _made(self, given: dict[int, Any], rest: dict[str, Any]) -> Any:
        """Return the reader's form of the fields that the writer has `given`. `rest` has the writer's other keys."""
        found = {}
        for index, source in self.sources.items():
            if source in given:
                found[index] = self.mappers[index](given[source])
            elif omitted := self.theirs.fields[source].omitted:
                found[index] = self.mappers[index](msgspec.msgpack.decode(omitted))
        tag = {self.ours.tag[0]: rest.get(*self.ours.tag)} if self.ours.tag else {}
        if not self.ours.is_positional:
            return rest | tag | {self.ours.fields[index].name: item for index, item in found.items()}
        count = max(found, default=-1) + 1  # the decoder adds the defaults at the end
        items = (found[index] if index in found else _default_of(self.described[index]) for index in range(count))
        return (*tag.values(), *items)


def field_sources(theirs: TypeEntry, ours: TypeEntry, *, may_go_by_place: bool = False) -> dict[int, int]:
    """Return the index of the writer's field for each field of the reader that has one, by that field's index."""
    sources: dict[int, int] = {}
    for by_attribute in (False, True):
        written, present = (
            {(by_attribute and each.attribute) or each.name: each.was for each in entry.fields}
            for entry in (theirs, ours)
        )
        taken = set(sources.values())
        for name, source in matched_names(written, present).items():
            if (index := list(written).index(source)) not in taken:
                sources.setdefault(list(present).index(name), index)
    are_arrays = theirs.is_positional and ours.is_positional
    if may_go_by_place and are_arrays and all(index == source for index, source in sources.items()):
        for index, (one, other) in enumerate(zip(theirs.fields, ours.fields, strict=False)):
            if "" not in (one.was, other.was):
                sources[index] = index
    return sources


def _field_problem(theirs: TypeEntry, ours: TypeEntry, sources: dict[int, int]) -> str:
    new = [field for index, field in enumerate(ours.fields) if index not in sources]
    unknown = [field.name for field in new if field.was is None]
    left = [each.name for index, each in enumerate(theirs.fields) if index not in sources.values() and each.was != ""]
    if unknown and left:
        hint = f'say which of them was which: {unknown[0]} = field(was="{left[0]}"), or was="" for a new one'
        if ours.sort == "typed dict":
            hint = f"declare both {left[0]} and {unknown[0]} as `NotRequired`, and handle both"
        elif ours.sort == "named tuple":
            hint = "rename fields in one upgrade, and move, add or remove fields in another"
        return (
            f"{theirs} was sent, but the receiver's class is {ours}. The fields differ, "
            f"and one may have been renamed, so {hint}"
        )
    if missed := [field.name for field in new if field.is_required]:
        hint = "declare it as `NotRequired`" if ours.sort == "typed dict" else "give the field a default"
        return (
            f"{theirs} was sent without the field {missed[0]}, but the receiver's class {ours} "
            f"requires that field; {hint}"
        )
    return ""


def _default_of(field: FieldDescription) -> object:
    """Prepare a default as a sender would, so that it keeps its class. Where a sender would refuse, leave it plain."""
    if field.is_required:
        raise LayoutMismatch(f"the field {field.name} is missing")
    default = field.default if field.factory is None else field.factory()
    try:
        return packed(default, field.type.annotation)
    except Unkeepable:
        return default


def _is_default(field: FieldDescription, plain: Any) -> bool:
    is_constant = field.default is not msgspec.NODEFAULT or field.factory in (list, dict, set, tuple, frozenset)
    if not is_constant or field.default is msgspec.UNSET or isinstance(field.default, enum.Enum):
        return False  # the writer's number may mean another member
    return encoded(_default_of(field)) == encoded(plain)


def _is_empty_too(field: FieldDescription, plain: Any) -> bool:
    """Return whether a value and a field's default are both empty, and the field cannot hold that value."""
    empty_values: tuple[object, ...] = (None, "", [], {})
    if plain or not any(_is_default(field, each) for each in empty_values):
        return False
    try:
        reader_of(field.type.annotation).part(field.type.annotation, encoded(plain))
    except UNDECODABLE:
        return plain is None or isinstance(plain, str | list | tuple | dict)  # 0 and False say something
    return False


def _fixed_parts(entry: TypeEntry) -> dict[Any, int]:
    """Return the types within a tuple or a class, by index or by key; {} for a collection of any length."""
    if entry.sort == "tuple":
        return dict(enumerate(entry.parts))
    numbered = enumerate(entry.fields, 1 if entry.tag else 0)
    return {index if entry.is_positional else field.name: field.type for index, field in numbered}


def _forms(entry: TypeEntry) -> tuple[Any, ...]:
    """Return the classes that a decoded value of a type may have, or () if they are unknown."""
    if entry.is_positional or entry.sort in ("many", "tuple"):
        return _ARRAY
    if entry.has_fields or entry.sort == "dict":
        return (dict,)
    return tuple(dict.fromkeys(map(type, entry.members.values()))) or _FORMS.get(entry.name, ())


def _is_class(entry: TypeEntry) -> bool:
    return entry.has_fields or entry.sort in ("enum", "flag")


def _look_alike(one: TypeEntry, other: TypeEntry) -> bool:
    return not (one.tag and other.tag) and not set(_forms(one)).isdisjoint(_forms(other))


def _takes(ours: TypeEntry, theirs: TypeEntry) -> bool:
    """Return whether the reader's type may take values of the writer's type. Their parts are not compared."""
    if theirs.sort == ours.sort == "tuple":
        return len(theirs.parts) == len(ours.parts)
    if ours.name in (theirs.name, *_WIDER.get(theirs.name, ())) or not _forms(ours):
        return True
    return not _forms(theirs) or (ours.name not in _PARSED_TEXTS and set(_forms(theirs)) <= set(_forms(ours)))


def _names_in(entry: TypeEntry) -> set[str]:
    return {*(field.name for field in entry.fields), *entry.members}


def _is_split(arm: TypeEntry, own: TypeEntry, rival: TypeEntry) -> bool:
    """Return whether some keys of a typed dict have moved to a new arm of its union."""
    return arm.sort == rival.sort == "typed dict" and bool((_names_in(arm) - _names_in(own)) & _names_in(rival))


def _by_keys(own: TypeEntry, rival: TypeEntry, as_own: Mapper, as_rival: Mapper, value: Any) -> Any:
    is_of_rival = value.keys() <= _names_in(rival) and not value.keys() <= _names_in(own)
    return as_rival(value) if is_of_rival else as_own(value)


def _partner(arm: TypeEntry, ours: dict[int, TypeEntry], written_names: dict[str, set[str]]) -> int | None:
    """Return the reader's arm that an arm of the writer has most likely become, or None."""
    names = _names_in(arm)
    ranks = {}
    for index, own in ours.items():
        if arm.tag and own.tag:
            fits = arm.tag == own.tag
        elif not _forms(arm) or own.name == "UnsetType" or (_is_class(own) and own.name in written_names):
            has_absorbed = names <= _names_in(own) and not names <= written_names.get(own.name, names)
            fits = own.name == arm.name or has_absorbed
        else:
            fits = _takes(own, arm)
        if fits:
            shared = names & _names_in(own)
            ranks[index] = own.name == arm.name, len(shared), own.sort == arm.sort, bool(_forms(own))
    return max(ranks, key=ranks.__getitem__, default=None)


def _other_type(theirs: TypeEntry, ours: TypeEntry, place: _Place) -> str:
    text = f"{place.field} may be sent as {theirs.name}, but the receiver expects {ours.name}"
    return f"{text}; let the receiver take {theirs.name} | {ours.name} first".replace("NoneType", "None")
