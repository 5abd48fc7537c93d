"""The JSON Schema of topologies, for editors: keys, kinds, and the settings and links of each installed kind.

The schema accepts the same files as `read`, as far as a schema can; only `zactor check` knows whether names exist. A
text with a variable (`${servers}`) is allowed in place of any value.
"""

from __future__ import annotations

import datetime
import inspect
import types
import typing
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from zactor.actor import Actor, Setting, describe
from zactor.kernel.addresses import SLOTS
from zactor.topics import EACH_KEY, KEPT_MAX
from zactor.topology.hosts import ADDRESS_FORMS
from zactor.topology.model import (
    MAILBOX_MAX,
    NAME_LENGTH_MAX,
    OVERFLOWS,
    RECORDS,
    REPLICA_COUNT_MAX,
    TRANSPORTS,
    WHENS,
)
from zactor.topology.sharding import ACTIVE_MAX, COPIES_MAX
from zactor.topology.trials import FAULTS, OPERATIONS, PLACES
from zactor.units import BANDWIDTH_FORMS, DURATION_FORMS, Unit
from zactor.values.secrets.secret import is_secret
from zactor.values.types.hints import type_hints
from zactor.values.types.shapes import is_model

Schema = dict[str, Any]

DIALECT = "https://json-schema.org/draft/2020-12/schema"

_TEXT: Schema = {"type": "string"}
_TRUTH: Schema = {"type": "boolean"}
_TEXTS: Schema = {"type": "array", "items": _TEXT}
_TEXT_OR_TEXTS: Schema = {"anyOf": [_TEXT, _TEXTS]}
_DURATION: Schema = {"type": "string", "description": DURATION_FORMS}
_VARIABLE: Schema = {"type": "string", "pattern": r"\$\{[^}]+\}"}
_ENV: Schema = {
    "env": {
        "type": "object",
        "additionalProperties": {"type": ["string", "number", "boolean"]},
        "description": "Environment variables.",
    },
    "env_file": _TEXT_OR_TEXTS | {"description": "Files with a line NAME=value for each environment variable."},
}
_NAME = rf"^[a-z0-9][a-z0-9_-]{{0,{NAME_LENGTH_MAX - 1}}}$"


def schema(kinds: Mapping[str, type[Actor]]) -> Schema:
    """Return the JSON Schema of a topology that may use these kinds, and classes in files or modules."""
    keys = {
        "include": _TEXT_OR_TEXTS | {"description": "Other files to include. This file overrides them."},
        "vars": {"type": "object", "description": "Values for ${NAME}."},
        "name": {"type": "string", "pattern": _NAME},
        "hosts": {
            "type": "object",
            "propertyNames": {"pattern": _NAME},
            "minProperties": 1,
            "additionalProperties": _HOST,
            "description": "The computers on which the topology runs.",
        },
        "nodes": {
            "type": "object",
            "propertyNames": {"pattern": _NAME},
            "minProperties": 1,
            "additionalProperties": {"$ref": "#/$defs/node"},
        },
        "processes": {"type": "object", "additionalProperties": _PROCESS},
        "clock": _object({"source": _TEXT_OR_TEXTS, "step_max": _DURATION}, ["source"])
        | {"description": "The source of the time for all processes: a node of kind ntp.server."},
        "peer_timeout": _DURATION | {"title": "How long a process may be silent before it counts as lost."},
        "liveness_timeout": _DURATION | {"title": "How long a process may be silent before Kubernetes restarts it."},
        "sim": _sim(),
        "nemesis": {"type": "array", "items": {"oneOf": [_fault(name) for name in (*FAULTS, *OPERATIONS)]}},
        "try": _TEXTS | {"description": "Commands that `up` suggests."},
        "transport": {"enum": list(TRANSPORTS), "description": "The default transport of all processes."},
        **_ENV,
        "setup": _TEXT | {"description": "A function that each process calls at its start: ./telemetry.py:setup."},
        "files": _TEXT_OR_TEXTS
        | {"description": "Data files, folders and patterns that are shipped to hosts and pods."},
    }
    topology = _object(keys) | {"anyOf": [{"required": ["name", "nodes"]}, {"required": ["include"]}]}
    # A node that only changes an included node needs no kind.
    topology["if"] = {"not": {"required": ["include"]}}
    topology["then"] = {"properties": {"nodes": {"additionalProperties": {"required": ["kind"]}}}}
    written = {_written(setting.type) for kind in kinds.values() for setting in describe(kind).settings.values()}
    found, definitions = msgspec.json.schema_components(written, schema_hook=_hook, ref_template="#/$defs/{name}")
    types_ = dict(zip(written, found, strict=True))
    definitions["node"] = _node(kinds, types_)
    return {"$schema": DIALECT, "title": "A topology of zactor"} | topology | {"$defs": definitions}


def _node(kinds: Mapping[str, type[Actor]], types_: dict[Any, Schema]) -> Schema:
    known = {"enum": sorted(kinds)}
    in_file = {"type": "string", "pattern": r"\.py:", "description": "A class in a file: ./greeter.py:Greeter."}
    in_module = {"type": "string", "pattern": r"^[\w.]+:\w+$", "description": "A class in a module: shop.order:Order."}
    keys = {
        "kind": {"anyOf": [known, in_file, in_module, _VARIABLE]},
        "replicas": _count(REPLICA_COUNT_MAX, "The number of replicas, which are numbered from 0."),
        "settings": {"type": "object"},
        "links": {"type": "object", "additionalProperties": _TEXT_OR_TEXTS},
        "subscribe": {"anyOf": [_TEXT, _TEXTS, {"type": "object", "additionalProperties": _TEXT_OR_TEXTS}]},
        "keep": {
            "type": "object",
            "additionalProperties": {
                "anyOf": [{"const": EACH_KEY}, _count(KEPT_MAX, "How many of the latest messages to keep.")]
            },
        },
        "mailbox": _count(MAILBOX_MAX, "The maximum number of messages in the mailbox."),
        "overflow": {"enum": list(OVERFLOWS), "description": "What `tell` does when the mailbox is full."},
        "restart": _object({"when": {"enum": list(WHENS)}, "backoff": _TEXT, "limit": _TEXT}),
        "record": {"enum": list(RECORDS), "description": "The inputs to record: the last ones, all, or none."},
        "resources": _object({"cpu": {"anyOf": [{"type": "number"}, _TEXT]}, "memory": _TEXT, "disk": _TEXT}),
        "host": _ON_HOST,
        "hosts": _TEXTS | {"minItems": 1, "description": "The hosts to which its replicas are assigned in turn."},
        "stop_timeout": _DURATION
        | {"title": "How long a stopping node may take to handle its remaining messages and run on_stop."},
        **_ENV,
        "was": _TEXT
        | {"description": "The node's former name. The node takes over the state that is stored under that name."},
        "copies": _count(
            COPIES_MAX, "The number of copies of a durable node's state. A majority of them must be running."
        ),
        "shards": _count(SLOTS, "The number of shards of a keyed node. It is fixed at the first start."),
        "active": _count(
            ACTIVE_MAX, "The maximum number of entities that each process of a keyed node keeps in memory."
        ),
        "repair_after": _DURATION | {"title": "How long a copy may be missing before another process gets it."},
        "hung_after": _DURATION
        | {"title": "How long a process's event loop may be blocked before other copies take over its shards."},
        "erase_within": _DURATION
        | {"title": "The time within which the data of an erased entity is removed from the disks."},
    }
    cases = [
        # `properties` alone holds for a node that has no kind yet.
        {
            "if": {"properties": {"kind": {"const": name}}, "required": ["kind"]},
            "then": {"properties": _of_kind(kind, types_)},
        }
        for name, kind in sorted(kinds.items())
    ]
    return _object(keys) | {"allOf": cases}


def _of_kind(kind: type[Actor], types_: dict[Any, Schema]) -> Schema:
    about = describe(kind)
    settings = {name: _setting(setting, types_) for name, setting in about.settings.items()}
    required = [name for name, setting in about.settings.items() if setting.default is msgspec.UNSET]
    links = {
        name: _TEXT_OR_TEXTS | {"description": " | ".join(each.__name__ for each in link.messages)}
        for name, link in about.links.items()
    }
    document = {"description": inspect.cleandoc(kind.__doc__ or "")}
    return {"settings": _object(settings, required) | document, "links": _object(links)}


def _setting(setting: Setting, types_: dict[Any, Schema]) -> Schema:
    return {"anyOf": [types_[_written(setting.type)], _VARIABLE]} | _described(setting)


def _described(setting: Setting) -> Schema:
    for extra in getattr(setting.type, "__metadata__", ()):
        if isinstance(extra, Unit):
            default = extra.format(setting.default) if isinstance(setting.default, int) else None
            return {"description": extra.forms} | ({} if default is None else {"default": default})
    if isinstance(setting.default, str | int | float | bool):
        return {"default": setting.default}
    return {}


def _hook(kind: Any) -> Schema:
    """Return the schema for a type that msgspec does not know: an object for a pydantic model, else a text."""
    if is_secret(kind):
        return {"anyOf": [_TEXT, _object({"env": _TEXT}, ["env"]), _object({"file": _TEXT}, ["file"])]}
    return {"type": "object"} if is_model(kind) else {"type": "string"}


def _written(annotation: Any) -> Any:
    """Return the type of a value as it is written in a file: a quantity is a text, or a number."""
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if annotation is datetime.timedelta:
        return str  # `5s` is no duration of ISO 8601
    if origin is typing.Annotated:
        if any(isinstance(extra, Unit) for extra in annotation.__metadata__):
            return str | int
        # Other metadata may not be hashable, and an editor does not need it.
        metas = [extra for extra in annotation.__metadata__ if isinstance(extra, msgspec.Meta)]
        return typing.Annotated[(arguments[0], *metas)] if metas else _written(arguments[0])
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        hints = type_hints(annotation, include_extras=True)
        return annotation if all(_written(hint) == hint for hint in hints.values()) else dict[str, Any]
    if origin is None or origin is typing.Literal:
        return annotation
    inner = tuple(_written(argument) for argument in arguments)
    if origin in (typing.Union, types.UnionType):
        return typing.Union[inner]  # noqa: UP007 - made of a tuple
    return origin[inner]


def _sim() -> Schema:
    drawn = {"anyOf": [_COUNT, {"type": "array", "items": _COUNT}]}
    tiny = {"anyOf": [{"const": "tiny"}, drawn]}
    path = {"between": {"type": "array"}, "delay": _DURATION, "bandwidth": _WORDS["bandwidth"]}
    down = _object({"at_most": _COUNT, "recovering": _TEXT}, ["at_most"])
    keys = {
        "workload": _TEXT,
        "judges": _TEXTS,
        "settles": _TEXTS,
        "settles_at_rest": {"type": "boolean"},
        "strict": {"type": "boolean"},
        "unexplained": {"enum": ["report", "fail"]},
        "allow": _TEXTS,
        "libraries": _TEXTS,
        "real_folders": _TEXTS,
        "down": {"type": "object", "additionalProperties": {"anyOf": [_COUNT, down]}},
        "sometimes": _TEXTS,
        "clients": {"type": "integer", "minimum": 1},
        "for": _DURATION,
        "heal": _DURATION,
        "replicas": {"type": "object", "additionalProperties": {"type": "string", "pattern": r"^\d+\.\.\d+$"}},
        "damage": {"anyOf": [_COUNT, {"const": "unbounded"}, {"type": "object", "additionalProperties": _COUNT}]},
        "also": {"type": "array", "items": {"enum": list(FAULTS)}},
        "without": {"type": "array", "items": {"enum": list(FAULTS)}},
        "links": {"type": "object", "additionalProperties": _TEXT_OR_TEXTS},
        "steady": _TEXT_OR_TEXTS,
        "spare": _TEXT_OR_TEXTS,
        "away": _TEXT_OR_TEXTS,
        "ppm": {"type": "integer", "minimum": 1},
        "operators_every": _DURATION,
        "sharding": {"type": "object", "additionalProperties": _object({"copies": drawn, "shards": drawn})},
        "bounds": {"anyOf": [{"const": "real"}, {"type": "object", "additionalProperties": tiny}]},
        "paths": {"type": "array", "items": _object(path, ["between"])},
        "settings": {"type": "object"},
        "operators": {"type": "object", "additionalProperties": {"type": "array", "items": {"enum": list(OPERATIONS)}}},
    }
    return _object(keys, ["workload"])


def _fault(name: str) -> Schema:
    kind = FAULTS.get(name) or OPERATIONS[name]
    places = PLACES if name in FAULTS else ()
    words = {"at": _DURATION, "do": {"const": name}, kind.aim: {"anyOf": [_TEXT, {"type": "array"}]}}
    words |= dict.fromkeys(places, _TEXT)
    keys = words | {word: _WORDS[word] for word in (*kind.needs, *kind.takes)}
    aims = [{"required": [word]} for word in (kind.aim, *places)]
    return _object(keys, ["at", "do", *kind.needs]) | {"oneOf": aims}


_COUNT: Schema = {"type": "integer", "minimum": 0}

_WORDS: dict[str, Schema] = {
    "for": _DURATION,
    "by": _TEXT,
    "bandwidth": {"type": "string", "description": BANDWIDTH_FORMS},
    "rate": {"type": "string", "pattern": r"^\d{1,3}%$"},
    "times": {"type": "integer", "minimum": 1},
    "ppm": {"type": "integer"},
    "to": {"type": "integer", "minimum": 1},
    "one_way": _TRUTH,
    "writing": _TRUTH,
    "messages": _TEXTS,
}


def _count(most: int, about: str) -> Schema:
    number = {"type": "integer", "minimum": 1, "maximum": most}
    return {"anyOf": [number, _VARIABLE], "description": about}


def _object(keys: Schema, required: Iterable[str] = ()) -> Schema:
    found: Schema = {"type": "object", "properties": keys, "additionalProperties": False}
    wanted = list(required)
    return found | {"required": wanted} if wanted else found


_ON_HOST: Schema = _TEXT | {"description": "The host to run on. The default is the first host."}
_PROCESS = _object({"nodes": _TEXTS, "transport": {"enum": list(TRANSPORTS)}, "host": _ON_HOST, **_ENV}, ["nodes"])
_HOST = _object(
    {
        "address": _TEXT | {"description": f"Where other hosts reach this host: {ADDRESS_FORMS}."},
        "listen": _TEXT | {"description": "The local address on which this host listens, if it is behind NAT."},
        "ssh": _TEXT | {"description": "Where ssh reaches this host. The default is its address."},
        "ports": {
            "anyOf": [{"type": "string", "pattern": r"^\d{1,5}\.\.\d{1,5}$"}, _VARIABLE],
            "description": "The ports for the processes of this host, such as 5000..5099. Each process takes two.",
        },
        "zone": _TEXT | {"description": "A name for hosts that fail together, such as a rack."},
        "python": _TEXT | {"description": "The Python on this host in which zactor is installed."},
        "folder": _TEXT | {"description": "The folder on this host for the state and the logs of its nodes."},
    },
    ["address"],
)
