"""Finds the nodes that do not become ready at the end of a run, and the handlers that do not let go of their mailbox.

Clients are still at work then, so at any moment some handler may be waiting. A straggler is one that stays.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from zactor.account.troubles import Trouble, detail_of, function_names, node_of, place_of
from zactor.kernel.formats.work import ActorWork, OpenHandlers

Straggler = tuple[str, str]
"""An actor, and the id of the message whose handler it is in. That id is empty if the actor is not ready."""


def stragglers_in(unready: Mapping[str, str], work: Mapping[str, ActorWork]) -> dict[Straggler, Trouble]:
    """Describe the nodes that are not ready, each with a reason or "", and the handlers that keep a mailbox shut."""
    found = {}
    for node, because in unready.items():
        what = f"{node} has not become ready"
        kind = _unready_kind(node)
        allow = (node_of(node), node)
        found[node, ""] = Trouble(
            sort="straggler", kind=kind, what=what, allow=allow, actor=node, detail=detail_of(because)
        )
    for actor, handler in holding_handlers(work):
        found[actor, handler.id] = holding_trouble(actor, handler, found.get((actor, handler.id)))
    return found


def is_unready(trouble: Trouble) -> bool:
    """Return whether a trouble is that of a node which has not become ready."""
    return trouble.kind == _unready_kind(trouble.actor)


def _unready_kind(node: str) -> str:
    return f"{node_of(node)} is not ready"


def holding_handlers(work: Mapping[str, ActorWork]) -> Iterator[tuple[str, OpenHandlers]]:
    """Yield each actor whose messages have to wait because a handler waits, with that handler. Clients are left out."""
    for actor, each in work.items():
        if actor[:1] != "@":
            yield from ((actor, handler) for handler in each.handlers if handler.is_holding or handler.has_queue)


def holding_trouble(actor: str, handler: OpenHandlers, unready: Trouble | None = None) -> Trouble:
    """Describe a handler that keeps a mailbox shut. With `unready`, it is the `on_start` of that node."""
    functions = function_names(reversed(handler.stack))
    trouble = unready or Trouble(
        sort="straggler",
        kind=f"{node_of(actor)} waits in {functions[0] if functions else 'a handler'}",
        what=f"{actor} keeps {'its mailbox shut' if handler.is_holding else 'messages waiting'}",
        allow=(*functions, node_of(actor), actor),
        actor=actor,
    )
    place = place_of(handler.stack[0]) if handler.stack else ""
    if unready is not None and place:
        trouble = replace(trouble, what=f"{unready.what}, and is still")
    return replace(
        trouble, place=place, detail=f"it began {handler.age_ns / 1e9:.1f} s ago, and awaits {handler.awaits}"
    )


def still_there(before: Iterable[Straggler], now: Mapping[Straggler, Trouble]) -> dict[Straggler, Trouble]:
    """Return those stragglers of an earlier look that a new look has found again."""
    return {each: now[each] for each in before if each in now}
