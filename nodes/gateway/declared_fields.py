"""Compares what passes a gateway with the declared fields, and logs each kind of surprise once, without values."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, repeat
from typing import Any

from zactor.contracts.model import DeclaredPart, MessageContract, Schema
from zactor.contracts.schemas import DEFS
from zactor.servers import sidecar

NAMES_MAX = 100
"""The most names that are logged for one message. The keys of a wrong answer may be data, and so without end."""


class DeclaredFields:
    """The declared fields of one message of a node, and of its answer."""

    def __init__(self, node: str, contract: MessageContract) -> None:
        self.contract = contract
        self.takes_bytes = "contentEncoding" in repr(contract.fields)
        self._read_as_base64: set[str] = set()
        self._about = {"route": f"{node}/{contract.name}"}
        self._omitted: set[str] = set()

    def trim(self, answer: Any) -> None:
        """Remove the undeclared fields from a decoded answer. A handler may return a dict in place of any class."""
        names = {str(each)[:100] for each in _remove_undeclared(answer, self.contract.output_parts)}
        if new := sorted(names - self._omitted)[: NAMES_MAX - len(self._omitted)]:
            self._omitted.update(new)
            fix = "if callers need these fields, declare them in the type of the answer"
            sidecar.log("warning", "answer_fields_omitted", self._about | {"fields": new, "fix": fix})

    def warn_of_base64(self, fields: Any) -> None:
        """Warn if a request in msgpack has a string for a field of bytes. Some clients pack all bytes as strings."""
        schema = self.contract.fields
        for name in sorted({*_texts_for_bytes(fields, schema, schema["$defs"], "")} - self._read_as_base64):
            self._read_as_base64.add(name)
            fix = "unless the string is meant as Base64, send msgpack's type bin, as with use_bin_type=True"
            sidecar.log("warning", "string_read_as_base64", self._about | {"field": name, "fix": fix})


def _remove_undeclared(value: Any, parts: Sequence[DeclaredPart]) -> list[Any]:
    """Remove undeclared keys at any depth, and return them."""
    removed: list[Any] = []
    waiting = [(value, parts[0])]
    for each, part in waiting:  # the list grows during the loop
        if each.__class__ is list and part.items:
            indexes = part.items + part.items[-1:] * len(each)
            waiting += [(item, parts[at]) for item, at in zip(each, indexes, strict=False) if at is not None]
        elif each.__class__ is dict:
            for key in () if part.is_open else each.keys() - part.fields.keys():
                removed.append(key)
                del each[key]
            for key, item in each.items():
                if (at := part.fields.get(key, part.others)) is not None:
                    waiting.append((item, parts[at]))
    return removed


def _texts_for_bytes(value: Any, schema: Any, definitions: Schema, name: str) -> Iterator[str]:
    """Yield the name of each field of bytes, as `Class.field`, for which a request has a string."""
    if not isinstance(schema, dict) or (isinstance(value, str) and {"type": "string"} in schema.get("anyOf", ())):
        return
    schema = definitions.get(schema.get("$ref", "").removeprefix(DEFS), schema)
    inner = [(value, arm, name) for arm in schema.get("anyOf", ())]
    if isinstance(value, dict) and "properties" in schema:
        inner += [(value.get(key), part, f"{schema.get('title')}.{key}") for key, part in schema["properties"].items()]
    elif isinstance(value, dict):
        inner += [(item, schema.get("additionalProperties"), name) for item in value.values()]
    elif isinstance(value, list | tuple):
        parts = chain(schema.get("prefixItems", ()), repeat(schema.get("items")))
        inner += zip(value, parts, repeat(name))
    elif schema.get("contentEncoding") == "base64":
        yield name
    for item, part, field in inner:
        if isinstance(item, str | dict | list | tuple):
            yield from _texts_for_bytes(item, part, definitions, field)
