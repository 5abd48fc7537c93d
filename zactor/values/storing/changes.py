"""Reads stored values after their classes have changed, or refuses the change. Pure.

A stored object has its fields by name. If a field is renamed, a naive reader drops the old value and fills in a
default, without a word. If the members of an enum are reordered, a stored number means another member.

So a state also stores the *shape* of each class in it: fields, types and members. While the code has the same shapes
(`are_current`), no value has to be checked. Else a `Migration` reads every value once.

Invariant: a stored value keeps its meaning, or the new code is refused. Only the user's `upgrade` may drop a value or
give it another meaning, and `upgrade` can read the removed fields for that. An operator may drop a
field in a return to earlier code (`droppable_fields.py`). A default that nobody has seen is no stored value.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import operator
import sys
import typing
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from zactor.stored_names import present_name, stored_name_of, stored_path_of
from zactor.values.secrets.secret import parts_in
from zactor.values.storing import droppable_fields
from zactor.values.storing.renames import former_names_of
from zactor.values.storing.stored import (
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
from zactor.values.storing.typed_dicts import DeclaredKeys, key_misfit, keys_in
from zactor.values.types import classes, models
from zactor.values.types.classes import class_named, field_names
from zactor.values.types.comparing import fits
from zactor.values.types.shapes import is_model, type_text, types_of
from zactor.values.types.type_descriptions import describe_type, known_types_of
from zactor.values.wire.plain import PLAIN


class Shape(msgspec.Struct, array_like=True):
    """The description of a class at the time when its objects were stored.

    `sort` is "fields", "model", "open model" (which allows extra values), "enum", "flag", the name of a standard type,
    or "other". `fields` has the type's text and the former name of each field. `members` has the encoded value of each
    member of an enum. `keys` describes each field whose type contains a `TypedDict`, and a stored shape may lack it.
    """

    sort: str
    fields: dict[str, tuple[str, str | None]] = {}
    members: dict[str, bytes] = {}
    keys: dict[str, DeclaredKeys] = {}

    def type_of(self, field: str) -> str:
        """Return the text of a field's type, or "" if there is no such field."""
        text, _ = self.fields.get(field, ("", None))
        return text

    def former_name_of(self, field: str) -> str | None:
        """Return the `was=` of a field, or None if the field has none or does not exist."""
        _, was = self.fields.get(field, ("", None))
        return was


Shapes: typing.TypeAlias = dict[str, Shape]
"""Shapes by the module and the qualified name of their class, such as `shop:Order`."""

decode_shapes = msgspec.msgpack.Decoder(Shapes).decode


_UNSEEN = "$unseen"
"""Stands in the place of a field's former name: see `with_unseen_fields`."""


class ShapeMismatch(ValueError):
    """A change of a class would drop a stored value, or give it another meaning."""


class DroppedField(ShapeMismatch):
    """An upgrade would discard a stored field that nobody has given up."""


def shapes_of(kinds: Iterable[type]) -> Shapes:
    """Return the present shapes of classes, sorted by name."""
    shapes = {stored_path_of(kind): shape_of(kind) for kind in kinds}
    return dict(sorted(shapes.items()))


@functools.lru_cache(maxsize=4096)
def shape_of(kind: Any) -> Shape:
    """Describe a class as it is now: its sort, and its fields or members."""
    described = describe_type(kind)
    if described.sort in ("enum", "flag"):
        members = {}
        for name, member in described.members.items():
            with contextlib.suppress(Unkeepable):  # no state can hold such a member
                members[name] = dumps(member.value)
        return Shape(described.sort, members=members)
    if (names := field_names(kind)) is None:
        return Shape(getattr(classes.base_of(kind), "__name__", "other"))
    declared = {field.attribute: keys_in(field.type.annotation) for field in described.fields}
    types = _types(kind)
    former = former_names_of(kind)
    sort = "fields"
    if is_model(kind):
        sort = "open model" if classes.allows_extra(kind) else "model"
    fields = {name: (type_text(types.get(name, Any)), former.get(name)) for name in names}
    keys = {name: found for name, found in declared.items() if found}
    return Shape(sort, fields, keys=keys)


def _types(kind: Any) -> dict[str, Any]:
    try:
        return types_of(kind)
    except (NameError, TypeError):  # a type that is imported only for type checkers
        return {}


def are_current(shapes: Shapes) -> bool:
    """Return whether each class in `shapes` still exists under its name, and still has that shape.

    The order of fields counts in a class that travels as an array, since timers and outboxes hold such arrays.
    """
    if not shapes:
        return True
    with contextlib.suppress(Exception):  # a module that fails to import matters only if a value still needs it
        kinds = [class_named(*name.split(":")) for name in shapes]
        for kind, old in zip(kinds, shapes.values(), strict=True):
            if kind is None or (tuple(old.fields) != (field_names(kind) or ()) and describe_type(kind).is_positional):
                return False
        return shapes_of(filter(None, kinds)) == shapes
    return False


def with_unseen_fields(shapes: Shapes, filled: Mapping[type, set[str]]) -> Shapes:
    """Return shapes with a mark on the fields that a `Migration` has `filled`, if it has stored a factory's results.

    Until the next message nobody has seen those values, so earlier code may drop them. The owner of the state stores
    the plain shapes with that message. No class has a marked shape, so a release that knows no marks stores the plain
    shapes at its start.
    """
    marked = dict(shapes)
    for kind, fields in filled.items():
        name = stored_path_of(kind)
        if name in shapes and any(_default_varies(kind, field) for field in fields):
            shape = shapes[name]
            marks = {field: (shape.type_of(field), _UNSEEN) for field in fields if not shape.former_name_of(field)}
            marked[name] = msgspec.structs.replace(shape, fields=shape.fields | marks)
    return marked


def classes_named_in(content: bytes) -> set[type]:
    """Return the classes of the objects in an encoded value. Only modules that are already imported are searched."""
    found = set()
    for module, name in names_of_classes(content):
        present_module, _ = present_name(module, name)
        if present_module in sys.modules and (kind := class_named(module, name)) is not None:
            found.add(classes.generic_of(kind))
    return found


@functools.lru_cache(maxsize=4096)
def enums_in(kind: Any) -> list[type]:
    """Return the enums that the fields of a class declare, at any depth."""
    return [each.own for each in describe_type(kind).walk() if each.sort in ("enum", "flag")]


def check_members(value: Any, shapes: Shapes) -> None:
    """Raise `ShapeMismatch` if a timer's message has a member of an enum whose stored value meant another member."""
    for member in (each for each in parts_in(value) if isinstance(each, enum.Enum)):
        kind = member.__class__
        old = shapes.get(stored_path_of(kind))
        names = [] if old is None or old == shape_of(kind) else _member_names(old, member.value)
        if any(name in kind.__members__ and kind[name] not in _flags(member) for name in names):
            what = f"a timer has {kind.__name__}.{names[0]}, whose value now means {member.name}"
            raise ShapeMismatch(
                f"{what}. The message of a pending timer contains an enum member, and the enum's values have changed "
                "since that message was stored. Restore the old values, or cancel that timer in the actor's "
                "`upgrade` method"
            )


def _flags(member: Any) -> list[Any]:
    return [member, *member] if isinstance(member, enum.Flag) else [member]


class Migration:
    """Reads stored values whose classes may have changed, and notes which values have to be written again.

    After each `read`, `is_changed` says that the value has to be written again, and `needs_upgrade` says that only the
    user's upgrade can complete the value. `key_misfit` describes a changed `TypedDict` that was left to the upgrade, if
    there is any.

    Args:
        shapes: The shapes with which the values were written. None is for a state that has no shapes.
        how: The words by which an error tells the user to raise the version. Empty where no upgrade can run.
        is_upgrade: Whether an upgrade runs. A value that does not fit is then left to the upgrade, and not refused.
    """

    def __init__(self, shapes: Shapes | None, how: str, *, is_upgrade: bool) -> None:
        self._shapes = shapes
        self._how = how
        self._is_upgrade = is_upgrade
        self.classes: set[type] = set()  # of all objects that were read
        self.is_changed = False
        self.needs_upgrade = False
        self._is_stale = False  # the last value has a field that is unknown to both the old shape and the class
        self.key_misfit = ""
        self.has_run_factory = False  # the `default_factory` of a new field, for any value that was read
        self.filled: dict[type, set[str]] = {}  # the fields that have only unseen defaults, in all objects so far
        self._gone: dict[tuple[type, str], _GoneField] = {}  # of all values that were read: `read` does not reset it
        self._lost: dict[tuple[type, str], str] = {}  # the refusals of those that only an upgrade can save

    def read(self, content: bytes, *other: Any) -> Any:
        """Decode a stored value with the present classes. `other` is that of `stored.loads`. Raises ValueError."""
        self.is_changed = False
        self.needs_upgrade = False
        self._is_stale = False
        value = loads(content, *other, make=self.make)
        # A row without shapes is written again, unless its class lacks one of its fields, which `was=` may still find.
        self.is_changed |= self._shapes is None and not self._is_stale
        return value

    def old_classes(self) -> list[tuple[str, str]]:
        """Return the module and the name of each class with which the values were written."""
        return [(module, name) for module, _, name in (each.partition(":") for each in self._shapes or ())]

    @contextlib.contextmanager
    def old_fields(self) -> Iterator[None]:
        """Within this block, the objects that were read have their removed fields as attributes, for the upgrade."""
        for (kind, name), field in self._gone.items():
            setattr(kind, name, field)
        try:
            yield
        finally:
            for (kind, name), field in self._gone.items():
                delattr(kind, name)
                if field.hidden is not None:
                    setattr(kind, name, field.hidden)

    def check_dropped(self) -> None:
        """Raise `DroppedField` for a removed field that the upgrade has not used, and that nobody has given up."""
        for (kind, name), field in self._gone.items():
            if (kind, name) in self._lost and not field.was_used and not droppable_fields.try_to_drop(kind, name):
                raise DroppedField(self._lost[kind, name])

    def _refuse(self, what: str, hint: str, task: str) -> str:
        """Raise `ShapeMismatch` with the problem `what` and the fix `hint`, unless an upgrade runs.

        `task` says what an upgrade would have to do. During an upgrade, return the error text for the case that the
        upgrade leaves the value as it is.
        """
        if not self._how:
            raise ShapeMismatch(f"{what}: {hint}")
        if not self._is_upgrade:
            first_fix = f"{hint}; or " if hint else ""
            raise ShapeMismatch(f"{what}: {first_fix}{self._how} that {task}")
        self.needs_upgrade = True
        first_fix = f"{hint}, or " if hint else ""
        return f"{what}: {first_fix}let the upgrade replace it"

    def new_names(self, kind: Any, old: Shape | None, names: Collection[str]) -> dict[str, str]:
        """Return the present name of each renamed field, by stored name. `names` are the stored fields of an object."""
        found = renamed(kind, names)
        if old is not None:
            found |= new_names_between(old, shape_of(classes.generic_of(kind)))
        return found

    def make(self, stored: StoredObject, kind: Any = None) -> Any:
        """Make a stored object with the present class, which is `kind` or is found by name. Raises `ShapeMismatch`.

        During an upgrade, an object that cannot be made becomes a `StandIn`.
        """
        old = (self._shapes or {}).get(f"{stored.module}:{stored.name}")
        fields = stored.fields if isinstance(stored.fields, dict) else {"value": stored.fields}
        try:
            kind = kind or class_for(stored)
        except LookupError as problem:
            what, _, hint = str(problem).partition(": ")
            names = {"name": next(iter(_member_names(old, fields["value"])), None)} if old and old.members else {}
            return StandIn(self._refuse(what, hint, "replaces its values"), fields | names)
        generic: Any = classes.generic_of(kind)
        self.classes.add(generic)
        shape = shape_of(generic)
        self.is_changed |= stored_name_of(generic) != (stored.module, stored.name)
        if old is not None and _family(old) != _family(shape):
            what = f"{kind.__name__} is another sort of class than its stored values"
            hint = "keep the old class, and give the new one another name"
            return StandIn(self._refuse(what, hint, "replaces them"), fields)
        if issubclass(kind, enum.Enum):
            return self._member(kind, fields["value"], old)
        if field_names(generic) is None or not isinstance(stored.fields, dict) or _is_root_dump(kind, stored):
            return object_of(stored, kind)
        return self._object(stored, kind, old, shape)

    def _member(self, kind: Any, value: Any, old: Shape | None) -> Any:
        """Return the present member of an enum by the name that the stored value had. The value may differ now."""
        names = [] if old is None or old == shape_of(kind) else _member_names(old, value)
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
        if name:
            what = f"{kind.__name__}.{name} is stored, and there is no such member any more"
            hint = f"keep that name, as in {name} = NEW_NAME"
        else:
            what = f"a {kind.__name__} with the value {value!r:.60} is stored, and no member has it"
            hint = "keep that member"
        return StandIn(self._refuse(what, hint, "replaces it"), {"name": name, "value": value})

    def _object(self, stored: StoredObject, kind: Any, old: Shape | None, shape: Shape) -> Any:
        """Make an object with fields. Refuse a removed field, a new field without a default, and a wrong type."""
        new_names = self.new_names(kind, old, stored.fields)
        if not stored.fields.keys().isdisjoint(new_names) or (old or shape).sort != shape.sort:
            self.is_changed = True

        # `present` and `missing` have names of the class. `unmoved` and `gone` have stored names.
        unmoved = {name for name in stored.fields if name in shape.fields and name not in new_names.values()}
        present = (unmoved - new_names.keys()) | {name for was, name in new_names.items() if was in stored.fields}
        gone = {name: item for name, item in stored.fields.items() if name not in unmoved and name not in new_names}
        attributes = (stored.more or {}).get("attributes", {})
        missing = [name for name in shape.fields if name not in present and name not in attributes]
        is_dump = is_model(kind) and stored.more is None  # a model that is stored by its fields always has `more`
        if is_dump:
            gone = {name: item for name, item in gone.items() if name not in models.keys_beside_fields(kind)}
        if shape.sort == "open model":
            gone = {name: item for name, item in gone.items() if old is not None and name in old.fields}
        self._check_gone(kind, gone, missing, old, shape)
        if old is not None:
            unseen = {*missing, *(name for name in unmoved if old.former_name_of(name) == _UNSEEN)}
            generic = classes.generic_of(kind)
            self.filled[generic] = self.filled.get(generic, unseen) & unseen
        for name in missing:
            self.has_run_factory |= name in _factories_of(kind)
            self.is_changed |= _default_varies(kind, name)  # else each read would give the object another value

        staying = {name: item for name, item in stored.fields.items() if name not in gone}
        is_dump_without_shape = is_dump and old is None  # the model's validators get the whole dump
        fields = dict(stored.fields if is_dump_without_shape else staying)
        if not is_dump:
            for name in missing:
                if name not in classes.defaults_of(kind) and not classes.may_be_unset(kind, name):
                    what = f"{kind.__name__} was kept without {name}"
                    fields[name] = StandIn(self._refuse(what, "give a new field a default", "sets it"), {})
        if old is not None and old != shape and shape.keys:  # checked now: reading a model's dump may drop a key
            self._check_keys(kind, staying, new_names, old, shape)
        value = object_of(stored._replace(fields=fields), kind, new_names)
        if old is not None and old != shape:
            old_types = {new_names.get(name, name): text for name, (text, _) in old.fields.items()}
            self._check_types(value, old_types, present)

        if self._is_upgrade:
            for name, item in gone.items():
                if (kind, name) not in self._gone:
                    self._gone[kind, name] = _GoneField(kind, name)
                field = self._gone[kind, name]
                field.values[id(value)] = (value, item.plain if isinstance(item, FieldDump) else item)
        return value

    def _check_gone(self, kind: Any, gone: dict[str, Any], missing: list[str], old: Shape | None, shape: Shape) -> None:
        """Refuse stored fields that the class has lost, unless the class has as many new fields with `was=""`.

        During an upgrade, set `needs_upgrade` instead.
        """
        lost: list[str] = []  # the gone fields that the old class had; any other one was left over even then
        if old is not None:
            lost = [name for name in gone if name in old.fields or old.sort == "open model"]
        self._is_stale |= len(lost) < len(gone)
        self.needs_upgrade |= bool(gone) and self._is_upgrade
        if old is None or not lost:
            return
        lost = [name for name in lost if old.former_name_of(name) != _UNSEEN]
        declared_new = [name for name, (_, was) in shape.fields.items() if was == "" and name not in old.fields]
        if len(declared_new) < len(lost) and not self._is_upgrade:
            for name in list(lost):
                if droppable_fields.try_to_drop(kind, name):
                    lost.remove(name)
        if len(declared_new) >= len(lost):
            self.is_changed = True
            return
        new = [name for name in missing if name not in old.fields and shape.former_name_of(name) is None]
        for name in lost:
            hint = f'give the field that has its value field(was="{name}")'
            if new:
                hint = f'if {new[0]} is its new name, write {new[0]} = field(was="{name}"{_default_text(kind, new[0])})'
            if not self._how:
                hint += f"; or keep {name} while it is stored"
            what = f"{kind.__name__}.{name} is stored, and the class has no such field any more"
            drop = f"; or discard its values with `up --drop-field {kind.__name__.partition('[')[0]}.{name}`"
            self._refuse(what, hint if self._how else hint + drop, f"can read the old field{drop}")
            self._lost[kind, name] = f"{what}: {hint}{drop}"

    def _check_keys(
        self, kind: Any, fields: dict[str, Any], new_names: dict[str, str], old: Shape, shape: Shape
    ) -> None:
        """Refuse a field whose `TypedDict` has changed, if the stored dict does not have the new keys."""
        types = known_types_of(kind)
        for old_name, (old_type, _) in old.fields.items():
            name = new_names.get(old_name, old_name)
            if old_name not in fields or name not in shape.keys:
                continue
            old_keys = old.keys.get(old_name, {})
            if old_keys == shape.keys[name] or (not old_keys and old_type == shape.type_of(name)):
                continue
            item = fields[old_name]
            if misfit := key_misfit(types[name], item.plain if isinstance(item, FieldDump) else item, old_keys):
                what, _, hint = misfit.rpartition(": ")
                self.key_misfit = self._refuse(f"{kind.__name__}.{name} {what}", hint, "converts it")

    def _check_types(self, value: Any, old_types: dict[str, str], stored_names: set[str]) -> None:
        """Refuse a field whose type has changed, if the stored value does not have the new type."""
        kind = value.__class__
        for name, annotation in _types(kind).items():
            item = getattr(value, name, None)
            text = type_text(annotation)
            if name in stored_names and old_types.get(name, text) != text and not fits(annotation, item):
                what = f"{kind.__name__}.{name} is stored as {old_types[name]}, and is {text} now"
                both = f"{old_types[name]} | {text}".replace("NoneType", "None")
                self._refuse(what, f"let its type be {both}", "converts it")


def new_names_between(old: Shape, shape: Shape) -> dict[str, str]:
    """Compare two shapes of a class, and return the present name of each renamed field, by its old name."""
    found = {}
    for name, (_, was) in shape.fields.items():
        # A `was=` that the old shape lacks is a rename, even if another field has the former name now.
        if was and was in old.fields and old.former_name_of(name) != was:
            found[was] = name
    for name, (_, was) in old.fields.items():
        # The code before a rename may run again: after a rollback, or in a copy that was not restarted yet.
        is_gone = name not in shape.fields and name not in found
        if is_gone and was and was not in old.fields and was in shape.fields and not shape.former_name_of(was):
            found[name] = was
    return found


@functools.lru_cache(maxsize=4096)
def _factories_of(kind: Any) -> set[str]:
    """Return the fields whose default is made by a function of the user."""
    return classes.defaults_of(kind).keys() - classes.constant_defaults_of(kind).keys()


@functools.lru_cache(maxsize=4096)
def _default_varies(kind: Any, name: str) -> bool:
    """Return whether two calls of a field's factory give different values that can be stored, as `uuid4` does."""
    with contextlib.suppress(Exception):  # the field has no default, or its factory raises
        make = classes.defaults_of(kind)[name].make
        return dumps(make({})) != dumps(make({}))
    return False


def _default_text(kind: Any, name: str) -> str:
    """Return `, default=...` for the `field(...)` in a hint, if the field has a constant plain default; else ""."""
    with contextlib.suppress(Exception):  # the field has no default, or its factory raises
        default = classes.defaults_of(kind)[name].make({})
        if default.__class__ in PLAIN and not _default_varies(kind, name):
            return f", default={default!r}"
    return ""


def _family(shape: Shape) -> str:
    """Return the group of a shape's sort. A class may change its sort within a group, as from dataclass to model."""
    return {"model": "fields", "open model": "fields", "flag": "enum"}.get(shape.sort, shape.sort)


def _is_root_dump(kind: Any, stored: StoredObject) -> bool:
    return stored.more is None and getattr(kind, "__pydantic_root_model__", False)


def _member_names(shape: Shape, value: Any) -> list[str]:
    """Return the names that a value had in an enum's shape. A combination of flags has one name for each flag."""
    content = dumps(value)
    names = [name for name, each in shape.members.items() if each == content]
    if names or shape.sort != "flag":
        return names
    bits = {loads(each): name for name, each in reversed(shape.members.items())}  # a name wins over its aliases
    return [name for bit, name in bits.items() if bit.bit_count() == 1 and bit & value]


class _GoneField:
    """A descriptor for a removed field. During an upgrade it is set on the class, and serves the stored values."""

    def __init__(self, kind: type, name: str) -> None:
        self._name = name
        self.hidden = vars(kind).get(name)  # a property may have taken the name
        # By `id`: an object, and its value of this field. Holding the object keeps its `id` from being used again.
        self.values: dict[int, tuple[Any, Any]] = {}
        self.was_used = False  # read or deleted

    def __get__(self, value: Any, kind: type) -> Any:
        if id(value) in self.values:
            self.was_used = True
            _, item = self.values[id(value)]
            return item
        if self.hidden is None:
            raise AttributeError(f"this {kind.__name__} was not stored with {self._name}")
        return self.hidden.__get__(value, kind) if hasattr(self.hidden, "__get__") else self.hidden

    def __set__(self, value: Any, item: Any) -> None:
        self.values[id(value)] = value, item

    def __delete__(self, value: Any) -> None:
        self.was_used = True
        self.values.pop(id(value), None)
