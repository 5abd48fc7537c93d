"""The exact JSON form of a value. The form names each type that JSON lacks, so different values never look the same.

The exact form is made from the stored form (`stored.py`), and so needs none of the value's classes. A JSON object whose
first key begins with `$` stands for a type that JSON lacks. So a dict is written as a list of pairs if a key begins
with `$`, or is no text.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterable
from pathlib import PurePath
from typing import Any

import msgspec

from zactor.stored_names import stored_name_of
from zactor.values.secrets.secret import BLANK, Secret, marked
from zactor.values.storing import stored
from zactor.values.wire.plain import decode_any

_PARTS = ("attributes", "arguments", "set")
"""The entries of `StoredObject.more` that belong to an object's value. Only the first entry matters for equality."""


def exact_json(value: Any, *, is_canonical: bool = False) -> bytes:
    """Return any value as JSON in the exact form, which keeps the types that JSON lacks.

    A value that cannot be stored is shown by its `repr`.
    """
    form = ExactForm(lambda text: {"$repr": text}, is_canonical=is_canonical)
    return msgspec.json.encode(form.of_stored(_ShownWriter(repr).dumps(value)))


class _ShownWriter(stored.ValueWriter):
    """Writes a value that is only shown and never read back, so its classes need not be found by name."""

    def _name(self, kind: type) -> tuple[str, str]:
        return stored_name_of(kind)


class ExactForm:
    """Converts values from the stored form to the exact JSON form.

    `other` converts each part of an unknown type, as the `other` of the `ValueWriter` has written that part.

    With `is_canonical`, the result is meant for a hash. The result then has the content of secrets, and leaves out all
    details in which equal values may differ, such as the order of keys or the module of a class.
    """

    def __init__(self, other: Callable[[Any], Any], *, is_canonical: bool = False) -> None:
        self._other = other
        self._is_canonical = is_canonical

    def of_stored(self, content: bytes) -> Any:
        """Convert the bytes of `stored.dumps` to the exact form, in the types of JSON."""
        return self._value(decode_any(content))

    def of_pairs(self, pairs: Iterable[tuple[Any, Any]]) -> Any:
        """Return a mapping as JSON that loses no type: a dict if all keys are usual texts, else `{"$dict": pairs}`."""
        pairs = sorted(pairs, key=lambda pair: msgspec.json.encode(pair[0])) if self._is_canonical else list(pairs)
        return dict(pairs) if all(key.__class__ is str and key[:1] != "$" for key, _ in pairs) else {"$dict": pairs}

    def _value(self, value: Any) -> Any:
        kind = value.__class__
        if kind is list:
            tag, *parts = value
            return self._tagged(bytes(tag.data).decode(), *parts)
        if kind is dict:
            return self._mapping(value, value.values())
        if value is None or kind in (bool, int, str) or (kind is float and math.isfinite(value)):
            return value
        if kind is Secret:
            return {"$Secret": marked(value) if self._is_canonical else BLANK}
        if isinstance(value, PurePath):
            return {"$Path": str(value)}
        return {f"${kind.__name__}": str(value) if kind is float else msgspec.to_builtins(value)}

    def _mapping(self, keys: Iterable[Any], values: Iterable[Any]) -> Any:
        return self.of_pairs(zip(map(self._value, keys), map(self._value, values), strict=True))

    def _tagged(self, tag: str, first: Any, *rest: Any) -> Any:
        match tag:
            case "list":
                return list(map(self._value, first))
            case "dict":
                return self._mapping(first, rest[0])
            case "tuple" | "set" | "frozenset":
                return {f"${tag}": list(map(self._value, first))}
            case "deque":
                return {"$deque": list(map(self._value, first)), "maxlen": rest[0]}
            case "OrderedDict":
                return {"$OrderedDict": list(zip(map(self._value, first), map(self._value, rest[0]), strict=True))}
            case "Counter":
                return {"$Counter": self._mapping(first, rest[0])}
            case "defaultdict":
                values, factory = rest
                return {"$defaultdict": self._mapping(first, values), "factory": factory}
            case "class":
                return self._object(first, *rest[:2])
            case "object":
                return self._object(first, *rest)
            case "time":
                return {"$datetime" if "T" in first else "$time": first, "fold": rest[0], "zone": rest[1:]}
            case "ref":
                return {"$Ref": first}
            case "bytearray":
                return {"$bytearray": base64.b64encode(first).decode()}
            case "array" | "tensor":
                content = base64.b64encode(first["data"]).decode()
                name = "$ndarray" if tag == "array" else "$Tensor"
                return {name: content, "dtype": first["dtype"], "shape": first["shape"]}
            case "other":
                return self._other(first)
        return {f"${tag}": self._value(first)}

    def _object(self, module: str, name: str, fields: Any, more: Any = None) -> Any:
        found = self._value(more or {})
        if "given" in found:  # these set fields are a note for other actors: see `notes.py`
            del found["set"]
        keys = _PARTS[:1] if self._is_canonical else _PARTS
        parts = {key: found[key] for key in keys if key in found}
        return {"$class": name if self._is_canonical else f"{module}.{name}", "value": self._value(fields), **parts}
