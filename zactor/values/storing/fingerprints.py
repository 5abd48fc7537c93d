"""Digests of the arguments of a step, by which a replay notices that changed code makes another call. Pure.

Equal values must have the same digest in every process. So a digest covers the names of classes, fields and members,
but not the order of keys or fields. Secrets do not count. Making a digest never raises, and uses up no iterator.

A fingerprint that ignored a *resource*, such as a client, would give `Deployer("canary").deploy` the result of
`Deployer("eu").deploy`. A fingerprint of everything in a client is no better: steps change its counters and
connections, so the check would refuse code that has not changed. So data counts by its whole content, and a resource
only by its place in the code and its *labels*.

Some changes of code keep a value's meaning but change its digest: a class, a field or a member is renamed, or a class
gains fields with defaults. A digest cannot be taken apart, so `has_digest` guesses each *past* that the classes may
have had, and computes the digest for that past.
"""

from __future__ import annotations

import enum
import functools
import io
import itertools
import re
import sys
import uuid
from collections import deque
from collections.abc import Collection, Iterator, ValuesView
from pathlib import PurePath
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, Protocol, TypeAlias

from zactor.system.checksum import crc32c
from zactor.values.secrets.secret import BLANK, is_secret
from zactor.values.storing.renames import aliases_of, former_names_of
from zactor.values.types.classes import (
    attributes_in,
    base_of,
    base_value,
    defaults_of,
    field_names,
    fields_in,
    generic_of,
    own_fields,
)
from zactor.values.types.comparing import is_handle, same
from zactor.values.types.shapes import Ref, is_array, is_tensor
from zactor.values.wire.plain import EXACT, PLAIN, encode, encoded

PASTS_MAX = 1024
"""The most combinations of former names and new fields that are tried. This covers ten renames in one argument."""

NEW_FIELDS_MAX = 6
"""With up to this many fields with defaults, any subset is tried as new. With more, only neighbouring fields are."""

_RESOURCE = ("resource",)
_CYCLE = ("cycle",)
_FUNCTIONS = (FunctionType, MethodType, BuiltinFunctionType, functools.partial)
_NOT_FLAT = object()

_MODULES_OF_DATA = frozenset(["builtins", "email", "operator", "string", "urllib", "xml", "zoneinfo"])
"""The standard modules whose objects are data even without `==`. Such objects of other modules are resources."""

_CREDENTIAL = re.compile(r"key|token|secret|pass|auth|credential|session|cookie", re.IGNORECASE)
_LOGIN_IN_URL = re.compile(r"(?<=://)[^/]*@")

Past: TypeAlias = dict[Any, Any]
"""A guess at how the classes were before.

The dict has the former name of each renamed class, field, member or function. Under the key `(class, None)` it has the
fields that the class lacked.
"""

_found_pasts: deque[Past] = deque(maxlen=8)
"""The pasts that have lately explained a digest. They are tried first: the same code wrote most runs of a node."""


class Surroundings(Protocol):
    """The facts about a step's caller that fingerprints need: its secrets, functions, globals and resources."""

    @property
    def secrets(self) -> Collection[str]:
        """The texts of the secrets. A digest blanks these texts wherever they appear."""

    def parts_of_function(self, function: Any) -> tuple[tuple[str, ...], list[Any]]:
        """Return a function's present and former paths, and the values that the function carries with it."""

    def names_of_global(self, value: Any) -> tuple[str, ...]:
        """Return the names by which the code knows a global object, or () if the object is not global."""

    def places_of(self, resource: object) -> tuple[str, ...]:
        """Return the expressions by which the code can reach a resource, such as `clients['eu']` or `self.hotels`."""


def digest_of_argument(value: Any, seed: int, around: Surroundings) -> int:
    """Return the fingerprint of a step's argument, a CRC32C.

    For a plain value without secrets, it is that of its msgpack.
    """
    if not around.secrets:
        try:
            if (form := _flat_form(value)) is not _NOT_FLAT:
                return crc32c(encode(form), seed)
        except (OverflowError, UnicodeEncodeError):  # a number beyond 64 bits, or no valid text
            pass
    return _Digester(around, None).digest(value, seed)


def _flat_form(value: Any) -> Any:
    """Return quickly what stands for a plain value, or a flat list or dataclass, in a fingerprint; else `_NOT_FLAT`.

    Each form must equal that of `_Digester._form`, since a replay may compute the same digest there.
    """
    kind = value.__class__
    if kind in PLAIN:
        return value
    if kind is list or kind is tuple:
        return (crc32c(encode(value)),) if PLAIN.issuperset(map(type, value)) else _NOT_FLAT
    fields = own_fields(value)
    if fields is None or not PLAIN.issuperset(map(type, fields.values())):
        return _NOT_FLAT
    return (crc32c(encode((kind.__name__, sorted(fields.items())))),)


def has_digest(value: Any, digest: int, seed: int, around: Surroundings, *, is_thorough: bool) -> bool:
    """Return whether a value has the fingerprint `digest` under some guess of its classes' former names and fields.

    A guess that fits is remembered, and is tried first in later calls.

    Without `is_thorough`, only the pasts that have lately explained another digest are tried.
    """
    if any(_Digester(around, past).digest(value, seed) == digest for past in _found_pasts):
        return True
    if not is_thorough:
        return False
    present = _Digester(around, {})
    present.digest(value, seed)
    choices: dict[Any, Any] = {subject: names[::-1] for subject, names in present.renamed.items()}
    choices |= {(kind, None): list(_new_fields(list(names))) for kind, names in present.with_defaults.items()}
    for chosen in itertools.islice(itertools.product(*choices.values()), PASTS_MAX):
        past = dict(zip(choices, chosen, strict=True))
        if _Digester(around, past).digest(value, seed) == digest:
            _found_pasts.appendleft(past)
            return True
    return False


def _new_fields(names: list[str]) -> Iterator[tuple[str, ...]]:
    """Yield the subsets of these fields that a class may have gained since a fingerprint was made, smallest first."""
    yield ()
    for count in range(1, len(names) + 1):
        if len(names) <= NEW_FIELDS_MAX:
            yield from itertools.combinations(names[::-1], count)
        else:
            yield from (tuple(names[end - count : end]) for end in range(len(names), count - 1, -1))


class _Digester:
    """Computes the fingerprint of a step's argument, as if its classes had the former names and fields in `past`.

    With a `past`, the object also collects what could have been different: `renamed` has all names of each thing with
    former names, and `with_defaults` has each class's fields that may hold their defaults.
    """

    def __init__(self, around: Surroundings, past: Past | None) -> None:
        self._around = around
        self._secrets = around.secrets
        self._past = past
        # By `id`: a value and its form. Holding the value keeps its `id` from being used again.
        self._known: dict[int, tuple[Any, Any]] = {}
        self._resources: set[int] = set()  # by `id`
        self._resource_count = 0  # grows whenever a resource is met, by which `_attributes` notices one within
        self._open_objects = 0  # objects whose attributes are being read
        self.renamed: dict[Any, tuple[str, ...]] = {}
        self.with_defaults: dict[type, dict[str, None]] = {}

    def digest(self, value: Any, seed: int) -> int:
        try:
            return crc32c(encoded(self._form(value)), seed)
        except Exception:  # the value is nested too deeply, or its own code has raised
            return seed

    def _form(self, value: Any) -> Any:
        """Return what stands for a value in a fingerprint: a plain value itself, and else a tuple with a checksum."""
        kind = value.__class__
        if kind in PLAIN:
            return self._text(value) if kind is str and (self._secrets or not value.isascii()) else value
        identity = id(value)
        if identity not in self._known:
            self._known[identity] = value, _CYCLE  # a part that leads back to this value gets this form
            parts = self._parts(value)
            if parts is _RESOURCE:
                self._resources.add(identity)
                if not self._open_objects:  # else the object around it is a resource, too, and only that counts
                    parts = self._resource(value)
            self._known[identity] = value, parts if parts is _RESOURCE else (crc32c(encoded(parts)),)
        if identity in self._resources:
            self._resource_count += 1
        _, form = self._known[identity]
        return form

    def _text(self, text: str) -> str | bytes:
        for secret in self._secrets:
            text = text.replace(secret, BLANK)
        try:
            text.encode()
        except UnicodeEncodeError:
            return text.encode(errors="surrogatepass")
        return text

    def _parts(self, value: Any) -> Any:
        """Return the parts of a value that count for its fingerprint; `_RESOURCE` for a lock, a client or the like."""
        kind = value.__class__
        if kind is list or kind is tuple or kind is deque:
            return list(map(self._form, value))
        if kind is dict:
            return self._pairs(value)
        if isinstance(value, enum.Enum):
            return self._members(value)
        if field_names(kind) is not None:
            return self._class_name(generic_of(kind)), self._fields(value)
        if isinstance(value, type):
            return self._class_name(value)
        if is_secret(value):
            return BLANK
        if isinstance(value, dict):
            return self._pairs(value)
        if isinstance(value, set | frozenset):
            return "set", sorted(encoded(self._form(each)) for each in value)
        return self._other(value)

    def _other(self, value: Any) -> Any:
        kind = value.__class__
        if isinstance(value, (*EXACT, Ref)):
            return self._text(value.name if isinstance(value, Ref) else str(value))
        if base_of(kind) not in (None, deque):  # stored runs know a subclass of `deque` as any other object
            return bytes(value) if isinstance(value, bytearray) else self._form(base_value(value))
        if is_array(value) and not is_tensor(value):  # stored runs know a tensor as any other object
            content = value.tolist() if value.dtype.hasobject else value.tobytes()
            return str(value.dtype), value.shape, self._form(content)
        if isinstance(value, BaseException):
            return self._class_name(kind), self._text(str(value))
        if isinstance(value, _FUNCTIONS) or "__wrapped__" in getattr(value, "__dict__", ()):
            paths, values = self._around.parts_of_function(value)
            return self._name(paths[0], paths), list(map(self._form, values))
        if isinstance(value, ModuleType):
            return value.__name__
        if isinstance(value, Owner):
            names = self._around.names_of_global(value.object)
            return self._name(names[0], names) if names else self._form(value.object)
        return self._object(value)

    def _object(self, value: Any) -> Any:
        """Return the parts of an object of any other class. Steps may change a global, so only its name counts."""
        if is_handle(value) and (names := self._around.names_of_global(value)):
            return self._name(names[0], names)
        if hasattr(value, "_cell"):  # an actor
            return _RESOURCE
        kind = value.__class__
        if _is_of_python(kind) and not is_handle(value) and " at 0x" not in (text := repr(value)):
            return self._text(text)
        if (content := _hidden_content(value)) is not None:
            return kind.__name__, self._form(content)
        return _RESOURCE if _is_of_python(kind) else self._attributes(value)

    def _resource(self, value: Any) -> Any:
        """Return what stands for a client or the like in a fingerprint: where the code finds it, and its labels."""
        if hasattr(value, "_cell"):  # the class of a workflow may get another name
            return _RESOURCE
        places = self._around.places_of(value)
        place = self._name(places[0], places) if places else self._class_name(value.__class__)
        return place, [(name, self._text(label)) for name, label in _labels_of(value)]

    def _attributes(self, value: Any) -> Any:
        """Return an object's class and attributes, or `_RESOURCE` if the object holds a resource such as a lock."""
        before = self._resource_count
        attributes = []
        self._open_objects += 1
        for name, item in attributes_in(value).items():
            attributes.append((name, self._form(item)))
            if self._resource_count > before:
                break
        self._open_objects -= 1
        if self._resource_count > before:
            return _RESOURCE
        return self._class_name(value.__class__), sorted(attributes)

    def _pairs(self, mapping: Any) -> Any:
        return "dict", sorted([encoded((self._form(key), self._form(item))) for key, item in mapping.items()])

    def _fields(self, value: Any) -> Any:
        fields = fields_in(value)
        if self._past is not None:
            fields = self._past_fields(value.__class__, fields, self._past)
        return sorted(zip(fields, map(self._form, fields.values()), strict=True))

    def _past_fields(self, kind: Any, fields: dict[str, Any], past: Past) -> dict[str, Any]:
        """Return an object's fields as they were in `past`: under their former names, and without the new fields."""
        defaults = defaults_of(kind)
        former = former_names_of(kind)
        found = {}
        for name, item in fields.items():
            # Any value may be a default that a user's factory has made.
            if name in defaults and (not defaults[name].is_constant or same(item, defaults[name].make({}))):
                self.with_defaults.setdefault(kind, {})[name] = None
                if name in past.get((kind, None), ()):
                    continue
            past_name = self._name((kind, name), (name, former[name])) if former.get(name) else name
            found[past_name] = item
        return found

    def _members(self, value: Any) -> Any:
        kind = value.__class__
        members: Any = value if isinstance(value, enum.Flag) else (value,)
        names = []
        for member in members:
            known_as = [member.name]
            if self._past is not None:  # an alias may be the member's former name
                known_as += [name for name, each in kind.__members__.items() if each is member]
            names.append(self._name((kind, member.name), tuple(dict.fromkeys(known_as))))
        return self._class_name(kind), sorted(names)

    def _class_name(self, kind: type) -> str:
        return kind.__name__ if self._past is None else self._name(kind, (kind.__name__, *aliases_of(kind)))

    def _name(self, subject: Any, names: tuple[str, ...]) -> str:
        """Return the name of a class, function or global in the assumed `past`.

        `names` begins with the present name.
        """
        if self._past is None or len(names) == 1:
            return names[0]
        self.renamed[subject] = names
        former: str = self._past.get(subject, names[0])
        return former if former in names else names[0]


class Owner:
    """Wraps the object whose method a step calls. A global owner counts only by its name, whatever its class is."""

    __slots__ = ("object",)

    def __init__(self, owner: Any) -> None:
        self.object = owner


# --- objects whose attributes do not tell them apart: the content of a `BytesIO`, the region of a client
def _is_of_python(kind: type) -> bool:
    """Return whether a class belongs to the standard library."""
    return kind.__module__.partition(".")[0] in sys.stdlib_module_names


def _hidden_content(value: object) -> list[object] | None:
    """Return the content of a data object whose attributes do not show that content; None for any other object.

    Most classes describe their content in `__reduce_ex__`, for `copy.copy`. That description uses up no iterator.
    """
    kind = value.__class__
    if isinstance(value, io.BytesIO | io.StringIO):
        return None if value.closed else [value.getvalue()]
    if isinstance(value, memoryview):
        return [value.tobytes()]
    if isinstance(value, ValuesView):
        return list(value)
    if _is_of_python(kind):
        is_described = kind is not object and kind.__module__.partition(".")[0] in _MODULES_OF_DATA
    else:
        is_described = not hasattr(value, "__dict__") and not attributes_in(value)  # a class of a C extension
    if not is_described:
        return None
    try:
        description = value.__reduce_ex__(4)
    except Exception:  # a generator, or a connection
        return None
    if isinstance(description, str):
        return [description]
    _constructor, *parts = description
    return [list(part) if isinstance(part, Iterator) else part for part in parts]


def _labels_of(resource: object) -> list[tuple[str, str]]:
    """Return a resource's labels: the texts and ids that it keeps under the names of its constructor's parameters.

    Credentials are left out. A fingerprint must not contain them, and a new password does not make another call.
    """
    if isinstance(resource, io.IOBase):
        path = getattr(resource, "name", None)
        return [("name", path)] if isinstance(path, str) else []
    kind: type = resource.__class__
    if _is_of_python(kind):
        return []
    attributes = attributes_in(resource)
    labels = []
    for name in _parameters_without_credentials(kind):
        label = attributes.get(name, attributes.get(f"_{name}"))
        is_id = label.__class__ is int and name.rpartition("_")[2] == "id"
        if is_id or isinstance(label, str | PurePath | uuid.UUID | enum.Enum):
            labels.append((name, _LOGIN_IN_URL.sub("", str(label))))
    return labels


@functools.lru_cache(maxsize=1024)
def _parameters_without_credentials(kind: type) -> list[str]:
    names: set[str] = set()
    for base in kind.__mro__:
        if code := getattr(vars(base).get("__init__"), "__code__", None):
            names.update(code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount])
    return sorted(name for name in names if not _CREDENTIAL.search(name))
