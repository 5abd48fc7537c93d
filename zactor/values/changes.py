"""The shapes of stored classes, and what becomes of stored values when their classes change. Pure.

A state keeps the shape of each class in it. While the code has the same shapes, no value has to be looked at. Else a
`Migration` reads every value once. Invariant: a stored value keeps its meaning, or the code is refused. Only an
`upgrade` may drop one or give it another meaning, and it can read the old fields for that.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import operator
import sys
import typing
from collections.abc import Collection, Iterable, Iterator
from typing import Any

import msgspec

from zactor.values import classes, models
from zactor.values.classes import class_named, field_names
from zactor.values.comparing import fits
from zactor.values.plain import PLAIN
from zactor.values.renames import former_names_of
from zactor.values.secret import parts_in
from zactor.values.shapes import is_model, type_text, types_in, types_of
from zactor.values.stored import (
    FieldDump,
    StandIn,
    StoredObject,
    Unkeepable,
    class_for,
    dumps,
    loads,
    names_of_classes,
    object_of,
    renamed,
)
from zactor.values.typed_dicts import DeclaredKeys, key_misfit, keys_in, known_types_of


class Shape(msgspec.Struct, array_like=True):
    """A class as the stored values know it.

    `fields` has the type and the former name of each field; `members` the encoded value of each member of an enum.
    `keys` has those fields whose type has a `TypedDict`. Shapes of older versions have none.
    """

    sort: str
    fields: dict[str, tuple[str, str | None]] = {}
    members: dict[str, bytes] = {}
    keys: dict[str, DeclaredKeys] = {}


Shapes: typing.TypeAlias = dict[str, Shape]
"""By module and qualified name: `shop:Order`."""

decode_shapes = msgspec.msgpack.Decoder(Shapes).decode


class ShapeMismatch(ValueError):
    """A change of a class would drop a stored value, or give it another meaning."""


def shapes_of(kinds: Iterable[type]) -> Shapes:
    """Return the shapes of classes, in the order of their names."""
    return dict(
        sorted(((f"{kind.__module__}:{kind.__qualname__}", shape_of(kind)) for kind in kinds), key=lambda x: x[0])
    )


@functools.lru_cache(maxsize=4096)
def shape_of(kind: Any) -> Shape:
    """Return the shape of a class."""
    if issubclass(kind, enum.Enum):
        members = {}
        for name, member in kind.__members__.items():
            with contextlib.suppress(Unkeepable):  # then no state has it
                members[name] = dumps(member.value)
        return Shape("flag" if issubclass(kind, enum.Flag) else "enum", members=members)
    if (names := field_names(kind)) is None:
        return Shape(getattr(classes.base_of(kind), "__name__", "other"))
    types, former = _types(kind), former_names_of(kind)
    sort = "open model" if classes.allows_extra(kind) else "model" if is_model(kind) else "fields"
    fields = {name: (type_text(types.get(name, Any)), former.get(name)) for name in names}
    keys = {name: found for name, each in known_types_of(kind).items() if name in names and (found := keys_in(each))}
    return Shape(sort, fields, keys=keys)


def _types(kind: Any) -> dict[str, Any]:
    try:
        return types_of(kind)
    except (NameError, TypeError):  # a type that is imported only for type checkers
        return {}


def are_current(shapes: Shapes) -> bool:
    """Return whether all these classes are there, under these names and with these shapes."""
    if not shapes:
        return True
    with contextlib.suppress(Exception):  # a module does not import: that matters only if a value still needs it
        kinds = [class_named(*name.split(":")) for name in shapes]
        return shapes_of(kind for kind in kinds if kind is not None) == shapes
    return False


def classes_named_in(content: bytes) -> set[type]:
    """Return the classes of the objects in a value that this process has encoded or decoded."""
    found = set()
    for module, name in names_of_classes(content):
        if module in sys.modules and (kind := class_named(module, name)) is not None:  # it imports nothing
            found.add(classes.generic_of(kind))
    return found


@functools.lru_cache(maxsize=4096)
def enums_in(kind: Any) -> list[type]:
    """Return the enums that the fields of a class declare, at any depth."""
    return [each for each in types_in(kind) if isinstance(each, type) and issubclass(each, enum.Enum)]


def check_members(value: Any, shapes: Shapes) -> None:
    """Raise `ShapeMismatch` if a message has a member of an enum whose value had another name when it was kept."""
    for member in (each for each in parts_in(value) if isinstance(each, enum.Enum)):
        kind = member.__class__
        old = shapes.get(f"{kind.__module__}:{kind.__qualname__}")
        names = [] if old is None or old == shape_of(kind) else _names(old, member.value)
        if any(name in kind.__members__ and kind[name] not in _flags(member) for name in names):
            what = f"a timer has {kind.__name__}.{names[0]}, whose value now means {member.name}"
            raise ShapeMismatch(f"{what}: give the members their old values, or cancel the timer in an `upgrade`")


def _flags(member: Any) -> list[Any]:
    return [member, *member] if isinstance(member, enum.Flag) else [member]


class Migration:
    """Reads stored values with classes that may have changed.

    `shapes` are those that the values were written with; None for a state of zactor 0.1.0, whose values are read as
    it read them. `how` says how to raise the version; it is empty where no upgrade can run. After `read`,
    `is_changed` says that the value has to be written again, and `needs_upgrade` that only an upgrade can complete it.
    `key_misfit` describes a `TypedDict` that was left to the upgrade, if there is one.
    """

    def __init__(self, shapes: Shapes | None, how: str, *, is_upgrade: bool) -> None:
        self._shapes, self._how, self._is_upgrade = shapes, how, is_upgrade
        self.classes: set[type] = set()
        self.is_changed = self.needs_upgrade = self._is_stale = False
        self.key_misfit = ""
        self._gone: dict[tuple[type, str], _GoneField] = {}

    def read(self, content: bytes, *other: Any) -> Any:
        """Decode a value as `loads` does. Raises ValueError."""
        self.is_changed = self.needs_upgrade = self._is_stale = False
        value = loads(content, *other, make=self.make)
        # An old row that has a field which its class lacks stays as it is: `was` can still find that field.
        self.is_changed |= self._shapes is None and not self._is_stale
        return value

    def old_classes(self) -> list[tuple[str, str]]:
        """Return module and name of each class that the values were written with."""
        return [(module, name) for module, _, name in (each.partition(":") for each in self._shapes or ())]

    @contextlib.contextmanager
    def old_fields(self) -> Iterator[None]:
        """Let the objects that were read have their fields that are gone, as attributes."""
        for (kind, name), field in self._gone.items():
            setattr(kind, name, field)
        try:
            yield
        finally:
            for (kind, name), field in self._gone.items():
                delattr(kind, name)
                if field.hidden is not None:
                    setattr(kind, name, field.hidden)

    def dropped(self) -> list[str]:
        """Return the fields that are gone, and that the upgrade has never read."""
        return sorted(f"{kind.__name__}.{name}" for (kind, name), field in self._gone.items() if not field.was_read)

    def _refuse(self, what: str, hint: str, reads: str) -> str:
        """Raise `ShapeMismatch`, unless an upgrade runs. Return the reason for which its result would be refused."""
        if not self._how:
            raise ShapeMismatch(f"{what}: {hint}")
        if not self._is_upgrade:
            raise ShapeMismatch(f"{what}: {f'{hint}; or ' if hint else ''}{self._how} that {reads}")
        self.needs_upgrade = True
        return f"{what}: {f'{hint}, or ' if hint else ''}let the upgrade replace it"

    def new_names(self, kind: Any, old: Shape | None, names: Collection[str]) -> dict[str, str]:
        """Return the present name of each field that has another one, for an object with these stored fields."""
        return renamed(kind, names) | (
            {} if old is None else new_names_between(old, shape_of(classes.generic_of(kind)))
        )

    def make(self, stored: StoredObject, kind: Any = None) -> Any:
        """Return an object as the code has it now. Its class is found by its name, unless it is given."""
        old = (self._shapes or {}).get(f"{stored.module}:{stored.name}")
        fields = stored.fields if isinstance(stored.fields, dict) else {"value": stored.fields}
        try:
            kind = kind or class_for(stored)
        except LookupError as problem:
            what, _, hint = str(problem).partition(": ")
            names = {"name": next(iter(_names(old, fields["value"])), None)} if old and old.members else {}
            return StandIn(self._refuse(what, hint, "replaces its values"), fields | names)
        generic: Any = classes.generic_of(kind)
        self.classes.add(generic)
        shape = shape_of(generic)
        self.is_changed |= (generic.__module__, generic.__qualname__) != stored[:2]
        if old is not None and _family(old) != _family(shape):
            what = f"{kind.__name__} is another sort of class than its stored values"
            return StandIn(
                self._refuse(what, "keep the old class, and give the new one another name", "replaces them"), fields
            )
        if issubclass(kind, enum.Enum):
            return self._member(kind, fields["value"], old)
        if field_names(generic) is None or not isinstance(stored.fields, dict) or _is_root_dump(kind, stored):
            return object_of(stored, kind)
        return self._object(stored, kind, old, shape)

    def _member(self, kind: Any, value: Any, old: Shape | None) -> Any:
        """Return the member of an enum that has the name that the value had."""
        names = [] if old is None or old == shape_of(kind) else _names(old, value)
        members = [kind.__members__[name] for name in names if name in kind.__members__]
        if old is not None and names and old.sort == "flag" and dumps(value) not in old.members.values():
            members = [functools.reduce(operator.or_, members)] if len(members) == len(names) else []
        if members:
            self.is_changed |= members[0].value != value
            return members[0]
        if not names:
            with contextlib.suppress(ValueError):
                return kind(value)
        name = next((name for name in names if name not in kind.__members__), None)
        what = f"{kind.__name__}.{name} is stored, and there is no such member any more"
        what = what if name else f"a {kind.__name__} with the value {value!r:.60} is stored, and no member has it"
        hint = f"keep that name, as in {name} = NEW_NAME" if name else "keep that member"
        return StandIn(self._refuse(what, hint, "replaces it"), {"name": name, "value": value})

    def _object(self, stored: StoredObject, kind: Any, old: Shape | None, shape: Shape) -> Any:
        new_names = self.new_names(kind, old, stored.fields)
        self.is_changed |= not stored.fields.keys().isdisjoint(new_names) or (old or shape).sort != shape.sort
        kept = {name for name in stored.fields if name in shape.fields and name not in new_names.values()}
        have = (kept - new_names.keys()) | {name for was, name in new_names.items() if was in stored.fields}
        gone = {name: item for name, item in stored.fields.items() if name not in kept and name not in new_names}
        missing = [name for name in shape.fields if name not in have | (stored.more or {}).get("attributes", {}).keys()]
        is_dump = is_model(kind) and stored.more is None
        if is_dump:
            gone = {name: item for name, item in gone.items() if name not in models.keys_beside_fields(kind)}
        if shape.sort == "open model":
            gone = {name: item for name, item in gone.items() if old is not None and name in old.fields}
        self._check_gone(kind, gone, missing, old, shape)
        fields = {name: item for name, item in stored.fields.items() if name not in gone or (is_dump and old is None)}
        for name in () if is_dump else missing:
            if name not in classes.defaults_of(kind) and not classes.may_be_unset(kind, name):
                what = f"{kind.__name__} was kept without {name}"
                fields[name] = StandIn(self._refuse(what, "give a new field a default", "sets it"), {})
        if old is not None and old != shape and shape.keys:  # before a model that is read from a dump drops a key
            staying = {name: item for name, item in stored.fields.items() if name not in gone}
            self._check_keys(kind, staying, new_names, old, shape)
        value = object_of(stored._replace(fields=fields), kind, new_names)
        if old is not None and old != shape:
            self._check_types(value, {new_names.get(name, name): each[0] for name, each in old.fields.items()}, have)
        for name, item in gone.items() if self._is_upgrade else ():
            field = self._gone.get((kind, name)) or self._gone.setdefault((kind, name), _GoneField(kind, name))
            field.values[id(value)] = value, item.plain if isinstance(item, FieldDump) else item
        return value

    def _check_gone(self, kind: Any, gone: dict[str, Any], missing: list[str], old: Shape | None, shape: Shape) -> None:
        """Refuse stored fields that the class has lost, unless it has a new field with `was=""` in their place."""
        lost = [name for name in gone if old is not None and (name in old.fields or old.sort == "open model")]
        self._is_stale |= len(lost) < len(gone)
        self.needs_upgrade |= bool(gone) and self._is_upgrade
        if old is None or not lost:
            return
        if sum(was == "" and name not in old.fields for name, (_, was) in shape.fields.items()) >= len(lost):
            self.is_changed = True
            return
        new = [name for name in missing if name not in old.fields and shape.fields[name][1] is None]
        hint = f'give the field that has its value field(was="{lost[0]}")'
        if new:
            hint = f'if {new[0]} is its new name, write {new[0]} = field(was="{lost[0]}"{_default_text(kind, new[0])})'
        if not self._how:
            hint += f"; or keep {lost[0]} while it is stored"
        what = f"{kind.__name__}.{lost[0]} is stored, and the class has no such field any more"
        self._refuse(what, hint, "can read the old field")

    def _check_keys(
        self, kind: Any, fields: dict[str, Any], new_names: dict[str, str], old: Shape, shape: Shape
    ) -> None:
        """Refuse a field with a `TypedDict` that has changed, if the stored value does not have the new keys."""
        types = known_types_of(kind)
        for old_name, (old_type, _) in old.fields.items():
            name = new_names.get(old_name, old_name)
            if old_name not in fields or name not in shape.keys:
                continue
            old_keys = old.keys.get(old_name, {})
            if old_keys == shape.keys[name] or (not old_keys and old_type == shape.fields[name][0]):
                continue
            item = fields[old_name]
            if misfit := key_misfit(types[name], item.plain if isinstance(item, FieldDump) else item, old_keys):
                what, _, hint = misfit.rpartition(": ")
                self.key_misfit = self._refuse(f"{kind.__name__}.{name} {what}", hint, "converts it")

    def _check_types(self, value: Any, old_types: dict[str, str], stored_names: set[str]) -> None:
        """Refuse a field whose type has changed, if its stored value does not have the new one."""
        kind = value.__class__
        for name, annotation in _types(kind).items():
            item, text = getattr(value, name, None), type_text(annotation)
            if name in stored_names and old_types.get(name, text) != text and not fits(annotation, item):
                what = f"{kind.__name__}.{name} is stored as {old_types[name]}, and is {text} now"
                both = f"{old_types[name]} | {text}".replace("NoneType", "None")
                self._refuse(what, f"let its type be {both}", "converts it")


def new_names_between(old: Shape, shape: Shape) -> dict[str, str]:
    """Return the present name of each stored field that has another one."""
    found = {}
    for name, (_, was) in shape.fields.items():
        # A former name that is new in the class is meant, even if a field has that name again.
        if was and was in old.fields and old.fields.get(name, ("", None))[1] != was:
            found[was] = name
    for name, (_, was) in old.fields.items():
        # The code before a rename may run again: after a rollback, or in a copy that was not restarted yet.
        is_gone = name not in shape.fields and name not in found
        if is_gone and was and was not in old.fields and was in shape.fields and not shape.fields[was][1]:
            found[name] = was
    return found


def _default_text(kind: Any, name: str) -> str:
    """Return the argument of `field` that keeps the default of a field, if that is a plain value."""
    with contextlib.suppress(Exception):  # it has none, or its factory raises
        default = classes.defaults_of(kind)[name]({})
        if default.__class__ in PLAIN and default == classes.defaults_of(kind)[name]({}):
            return f", default={default!r}"
    return ""


def _family(shape: Shape) -> str:
    return {"model": "fields", "open model": "fields", "flag": "enum"}.get(shape.sort, shape.sort)


def _is_root_dump(kind: Any, stored: StoredObject) -> bool:
    return stored.more is None and getattr(kind, "__pydantic_root_model__", False)


def _names(shape: Shape, value: Any) -> list[str]:
    """Return the names that a value of an enum had; of several flags together, one name for each."""
    content = dumps(value)
    names = [name for name, each in shape.members.items() if each == content]
    if names or shape.sort != "flag":
        return names
    bits = {loads(each): name for name, each in reversed(shape.members.items())}
    return [name for bit, name in bits.items() if bit.bit_count() == 1 and bit & value]


class _GoneField:
    """A field that a class has lost. During an upgrade it stands in the class, and has the values of the objects."""

    def __init__(self, kind: type, name: str) -> None:
        self._name = name
        self.hidden = vars(kind).get(name)  # a property may have taken the name
        self.values: dict[int, tuple[Any, Any]] = {}  # by identity; each object is held, so nothing else gets that
        self.was_read = False

    def __get__(self, value: Any, kind: type) -> Any:
        if id(value) in self.values:
            self.was_read = True
            return self.values[id(value)][1]
        if self.hidden is None:
            raise AttributeError(f"this {kind.__name__} was not stored with {self._name}")
        return self.hidden.__get__(value, kind) if hasattr(self.hidden, "__get__") else self.hidden

    def __set__(self, value: Any, item: Any) -> None:
        self.values[id(value)] = value, item

    def __delete__(self, value: Any) -> None:
        self.was_read = True
        self.values.pop(id(value), None)
