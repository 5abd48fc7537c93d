"""Checks that a tool gets the same arguments as a person has approved, even after a deploy. Pure.

The JSON in `ApprovalNeeded` does not tell what a tool gets: validators, aliases and the classes of the values stand in
between. So the history has a digest of each part of the validated arguments, by its path. A part that is new has no
digest, so a tool may gain a parameter with a default. A secret counts only as a secret, and not by its text.

Histories store the paths and the digests. So if `_parts`, `_split` or `_text_of` gives another result, the calls that
wait for an approval during that upgrade fail as changed.

Read `digests_of`, and then `approved_arguments`.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import enum
from collections.abc import Iterator
from typing import Any, NamedTuple, Protocol

from pydantic import BaseModel

from zactor.stateful.workflows.agents.defaults import (
    JsonObject,
    ValuePath,
    unshown_fields,
    with_changed_defaults,
    with_defaults,
)
from zactor.stateful.workflows.agents.replay_checks import is_equal
from zactor.values.secrets.secret import is_secret
from zactor.values.storing.fingerprints import digest_of_argument
from zactor.values.wire.plain import PLAIN

_UNVALIDATED = "(as sent)"
"""The only parameter of a call that has no validator, or passes it only after a hook has repaired the call."""


class ArgumentValidator(Protocol):
    """The validator of a tool, from pydantic. Both methods return the arguments by name, or raise anything."""

    def validate_json(self, sent: str, /, *, context: object) -> JsonObject: ...
    def validate_python(self, sent: JsonObject, /, *, context: object) -> JsonObject: ...


class PendingCall(NamedTuple):
    """A call of the model, with the JSON schema and the validator of today's tool.

    `sent` has the arguments as the model has sent them, and `arguments` the same as a dict. The `validator` is None
    for a hidden tool that another tool calls.
    """

    sent: str | JsonObject
    arguments: JsonObject
    schema: JsonObject
    validator: ArgumentValidator | None
    validation_context: object  # the user's, for validators


class ApprovedArguments(NamedTuple):
    """`override` replaces the model's arguments, unless it is None. `changed` has the paths that still differ."""

    override: JsonObject | None
    changed: list[str]


def digests_of(call: PendingCall) -> dict[str, int]:
    """Return the digests to record.

    A value from a `default_factory` is left out, since each replay makes a new value.
    """
    validated = _validated(call, None)
    made = [*_unshown_paths(call, validated), *_factory_paths(validated)]
    again = _digests(_validated(call, None))
    digests = {}
    for path, digest in _digests(validated).items():
        is_within_made = any(path[: len(each)] == each for each in made)
        if again.get(path) == digest and not is_within_made:
            digests[_text_of(path)] = digest
    return digests


def approved_arguments(call: PendingCall, shown: JsonObject, digests: dict[str, int]) -> ApprovedArguments:
    """Return the override that gives a call its recorded arguments, and the paths that still differ.

    `shown` has the arguments that the person has seen, and `digests` is the result of `digests_of` at that time.
    """
    kept = with_changed_defaults(call.arguments, call.schema, shown)
    as_sent = _validated(call, None)
    changed = _changed(as_sent, digests)
    if changed:
        as_kept = _validated(call, kept)
        # A secret default was shown as stars. Passed as an argument, the stars would have the secret's digest.
        if not _changed(as_kept, digests) and is_equal(_secrets_in(as_kept), _secrets_in(as_sent)):
            return ApprovedArguments(kept, [])
    return ApprovedArguments(None, changed)


def _changed(validated: JsonObject, digests: dict[str, int]) -> list[str]:
    today = {_text_of(path): digest for path, digest in _digests(validated).items()}
    return [path for path, digest in digests.items() if today.get(path) != digest]


def _secrets_in(validated: JsonObject) -> dict[ValuePath, object]:
    return {path: own for path, value, own in _parts(validated) if _is_or_has_secret(value)}


def _is_or_has_secret(value: object) -> bool:
    return any(map(is_secret, value if isinstance(value, set | frozenset) else [value]))


def _validated(call: PendingCall, override: JsonObject | None) -> JsonObject:
    """Validate as pydantic-ai does, but without hooks."""
    sent = call.sent if override is None else override
    if call.validator is not None:
        with contextlib.suppress(Exception):  # a validator of the user may raise anything
            if isinstance(sent, str):
                return dict(call.validator.validate_json(sent, context=call.validation_context))
            return dict(call.validator.validate_python(copy.deepcopy(sent), context=call.validation_context))
    return {_UNVALIDATED: [override, with_defaults(call.arguments, call.schema)]}


def _unshown_paths(call: PendingCall, validated: JsonObject) -> list[ValuePath]:
    """Return the paths of `unshown_fields`. The schema of a tool with one model as its parameter is the model's."""
    paths = unshown_fields(call.arguments, call.schema)
    if len(validated) == 1:
        [(name, value)] = validated.items()
        if _fields_in(value) is not None or name not in call.schema.get("properties", ()):
            return [(name, *path) for path in paths]
    return paths


def _factory_paths(validated: JsonObject) -> Iterator[ValuePath]:
    """Yield the paths of the fields that a factory has filled. The schema hides such fields in an alias or a union."""
    for path, value, _ in _parts(validated):
        if isinstance(value, BaseModel):
            for name, field in type(value).model_fields.items():
                if field.default_factory is not None and name not in value.model_fields_set:
                    yield (*path, name)


def _digests(validated: JsonObject) -> dict[ValuePath, int]:
    return {path: digest_of_argument(own, 0, _NoSurroundings()) for path, _, own in _parts(validated)}


def _parts(
    holder: dict[Any, Any], path: ValuePath = (), holders: tuple[int, ...] = ()
) -> Iterator[tuple[ValuePath, object, object]]:
    """Yield each value at any depth, as its path, the value, and the value's own content without inner values."""
    for key, value in holder.items():
        if id(value) not in holders:
            own, inner = _split(value)
            yield (*path, key), value, own
            yield from _parts(inner, (*path, key), (*holders, id(value)))


def _split(value: object) -> tuple[object, dict[Any, Any]]:
    if (fields := _fields_in(value)) is not None:
        return type(value), fields
    if isinstance(value, dict):
        named = {key if type(key) is str else index: item for index, (key, item) in enumerate(value.items())}
        return {"keys": frozenset(map(_with_value, value))}, named
    if isinstance(value, list | tuple) and not PLAIN.issuperset(map(type, value)):
        return {"items": len(value)}, dict(enumerate(value))
    if isinstance(value, set | frozenset):
        return frozenset(map(_with_value, value)), {}
    return _with_value(value), {}


def _with_value(value: object) -> object:
    """Add the value to the member of an enum. A digest has only its name, while the person has seen the value."""
    return (value, digest_of_argument(value.value, 0, _NoSurroundings())) if isinstance(value, enum.Enum) else value


def _fields_in(value: object) -> dict[str, object] | None:
    if isinstance(value, BaseModel):
        return dict(iter(value))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {each.name: getattr(value, each.name, None) for each in dataclasses.fields(value)}
    return None


def _text_of(path: ValuePath) -> str:
    return ".".join(each if isinstance(each, str) and each.isidentifier() else ascii(each) for each in path)


class _NoSurroundings:
    """Empty surroundings for the digest of a validated value, which has no name in the code of a run."""

    secrets: tuple[str, ...] = ()

    def parts_of_function(self, function: object) -> tuple[tuple[str, ...], list[Any]]:
        return (getattr(function, "__qualname__", ""),), []

    def names_of_global(self, _value: object, /) -> tuple[str, ...]:
        return ()

    def places_of(self, _resource: object, /) -> tuple[str, ...]:
        return ()
