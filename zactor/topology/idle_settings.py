"""Finds the settings, links and hooks for steps that have no effect, for `zactor check`. They are no errors."""

from __future__ import annotations

from collections.abc import Iterator

from zactor.actor import Actor, NodeConfig, describe
from zactor.classes.callables import WARNINGS_BY_CLASS
from zactor.kernel.runtime import HOOK_NAMES, class_of

_POOL = "thread_pool_size"


def idle_settings(kind: type[Actor], node: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each setting, link or hook of a node that has no effect."""
    about = describe(kind)
    yield from sorted(WARNINGS_BY_CLASS.get(kind, ()))
    is_durable = kind._durability is not None
    size = node.settings.get(_POOL, getattr(kind, _POOL, None))
    if size is not None and (not isinstance(size, int) or size < 0):
        yield f"its {_POOL} is {size!r:.40}, which has no effect; expected a whole number from 1 on"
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
