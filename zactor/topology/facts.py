"""Copies facts of a kind into the checked topology, so that launchers and exports need not import the kind."""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterator
from pathlib import PurePath
from typing import Any, TypeVar

import msgspec

from zactor.actor import HOST_ZONE, Actor, NodeConfig, describe
from zactor.declarations import COMMON_NAMES, hook_of
from zactor.errors import WARNINGS_BY_CLASS, UserError
from zactor.kernel.runtime import HOOK_NAMES, class_of
from zactor.message import Opaque
from zactor.topology.model import NodeSpec
from zactor.topology.plugins import registry
from zactor.values.secrets.secret import holds_secret

T = TypeVar("T")

_POOL = "thread_pool_size"

ANY_MESSAGE = "*"
"""Stands for `Opaque`: a handler that takes every message, or a link that forwards every message."""


def with_facts(
    nodes: dict[str, NodeSpec], kinds: dict[str, type[Actor]], placed: dict[str, NodeConfig]
) -> dict[str, NodeSpec]:
    """Return the nodes with what their classes declare, such as `durable`. Raises `UserError` if a class fails."""
    of_kind = {kind: _of_kind(kind) for kind in set(kinds.values())}  # the keys of each result are fields of `NodeSpec`
    return {
        name: msgspec.structs.replace(
            node, **of_kind[kinds[name]] | _of_node(kinds[name], placed[name]) | _of_sharding(node)
        )
        for name, node in nodes.items()
    }


def secrets_of(kind: type[Actor]) -> tuple[str, ...]:
    """Return the names of a kind's settings whose types hold a secret."""
    return tuple(name for name, setting in describe(kind).settings.items() if holds_secret(setting.type))


def asked_of(kind: type[Actor], method: str, node: NodeConfig, convert: Callable[[Any], T]) -> T:
    """Call a class method of a kind for a node, and convert the result. A failure raises `UserError` with its line."""
    hook = hook_of(kind, method) if method in COMMON_NAMES else getattr(kind, method)
    try:
        return convert(hook(node))
    except Exception as error:
        text = f"{registry.place_of(error)}{type(error).__name__}: {error}"
        raise UserError(f"{kind.__name__}.{method} failed for {node.name!r}: {text}") from error


def _of_kind(kind: type[Actor]) -> dict[str, Any]:
    about = describe(kind)
    types = {name: setting.type for name, setting in about.settings.items()}

    def declared(name: str) -> Any:
        return None if name in types else getattr(kind, name, None)  # a setting of that name declares nothing

    return {
        "durable": msgspec.UNSET if kind._durability is None else kind._durability.version,
        "idle_hooks": _idle_hooks(kind) or msgspec.UNSET,
        "secrets": secrets_of(kind),
        "follows": tuple(role for role, link in about.links.items() if link.follow),
        "zoned": tuple(name for name, each in types.items() if HOST_ZONE in getattr(each, "__metadata__", ())),
        "asked": "zactor.MayGo" in kind._wires,
        "repairs": declared("repairs_itself") is True,
        "only_drains": declared("only_drains") is True,
        "inherits": bool(kind.inherits),
        "handles": tuple(message.wire for message in about.messages.values()),
        "paths": tuple(name for name, each in types.items() if _holds_path(each)),
        "secret_files": declared("secret_files") if isinstance(declared("secret_files"), tuple) else (),
    }


def idle_settings(kind: type[Actor], node: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each setting, link or hook of a node that has no effect, for `zactor check`."""
    about = describe(kind)
    yield from sorted({text for each in (kind, *kind._handlers) for text in WARNINGS_BY_CLASS.get(each, ())})
    is_durable = kind._durability is not None
    size = node.settings.get(_POOL, getattr(kind, _POOL, None))
    if size is not None and (not isinstance(size, int) or size < 0):
        yield f"its {_POOL} is {size!r:.40}, which has no effect; expected a whole number of at least 1"
    for name in HOOK_NAMES:
        hook = getattr(kind, name, None)
        if not callable(hook) or name in kind.__zactor_handler_names__:  # a setting or a handler
            continue
        fix = class_of(kind).hook_objection(name) if is_durable else "only durable actors and workflows have steps"
        if fix:
            yield f"zactor does not call its {name} around steps; {fix}"
    for link in about.links.values():
        if link.is_limit and not is_durable:
            yield f"its link {link.name} has no effect: a limit is for the steps of durable actors and workflows"
    yield from kind._idle_settings(node)


def _idle_hooks(kind: type[Actor]) -> tuple[str, ...]:
    """Return the hooks that a keyed class defines but zactor never calls. Handlers and settings are no hooks."""
    if kind._durability is None or not kind._durability.is_keyed:
        return ()
    own = {name: getattr(kind, name) for name in ("status", "early_warnings")}
    return tuple(
        name
        for name, hook in own.items()
        if hook is not getattr(Actor, name) and callable(hook) and name not in kind.__zactor_handler_names__
    )


def _of_node(kind: type[Actor], node: NodeConfig) -> dict[str, Any]:
    listen = node.settings.get("listen")
    return {
        "listen": listen if isinstance(listen, str) else "",
        "idle_settings": tuple(idle_settings(kind, node)) or msgspec.UNSET,
        "room_bytes": asked_of(kind, "disk_bytes", node, int),
        "needs": asked_of(kind, "needs", node, tuple),
    }


def _of_sharding(node: NodeSpec) -> dict[str, Any]:
    """Return the fields of `NodeSpec` that sharding overrides, so that launchers see a node with a state folder."""
    if not node.sharding:
        return {}
    repairs = node.sharding.copies > 1
    return {"durable": msgspec.UNSET, "asked": True, "inherits": True, "repairs": repairs, "only_drains": False}


def _holds_path(annotation: Any) -> bool:
    if isinstance(annotation, type) and issubclass(annotation, PurePath):
        return True
    return any(map(_holds_path, typing.get_args(annotation)))


class KindInterface(msgspec.Struct, frozen=True):
    """The wire names that a kind `handles`, aliases included, and the wire names that it `sends` by each link."""

    handles: tuple[str, ...]
    sends: dict[str, tuple[str, ...]] = {}


def interface_of(kind: type[Actor]) -> KindInterface:
    """Return the wire names of the messages that a kind handles and sends, which upgrades compare."""
    handles = list(kind._wires)
    if Opaque in kind._handlers:
        handles.append(ANY_MESSAGE)
    sends = {
        role: tuple(ANY_MESSAGE if message is Opaque else message.wire for message in link.messages)
        for role, link in describe(kind).links.items()
    }
    return KindInterface(tuple(handles), sends)
