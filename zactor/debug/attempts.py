"""Shows a message to an entity as a single hop from the sender to the entity, in place of the router's attempts.

An attempt has its own id, and the message as its cause. Clients are not recorded, so a client's message is known
only from its attempts.
"""

from __future__ import annotations

from collections.abc import Container

import msgspec

from zactor.debug.blame import ROUTINE_ERRORS
from zactor.debug.envelopes import form_of
from zactor.debug.formatting import unwrap
from zactor.debug.hops import Hop, with_copies


def join_attempts(hops: dict[int, Hop]) -> dict[int, int]:
    """Replace, in `hops`, the attempts to deliver a message to an entity by one hop, and unwrap all envelopes.

    Return the message's id by the id of each attempt.
    """
    attempts: dict[int, list[Hop]] = {}
    for number in sorted(hops):
        if hops[number].place is not None:
            attempts.setdefault(hops[number].cause, []).append(hops.pop(number))
    causes = {hop.cause for hop in hops.values()}
    for number, own in attempts.items():
        hop = hops.get(number)
        if hop is None or not hop.wire:
            first = own[0]
            address = f"{first.target.partition('/')[0]}{first.place}"
            cause = 0 if number == first.root else first.root
            hop = hops[number] = Hop(number, cause, first.root, first.wire, first.sender, address, is_ask=True)
        _merge(hop, own, causes)
    known_as = {each.id: number for number, own in attempts.items() for each in own}
    for hop in with_copies(hops):
        hop.cause = known_as.get(hop.cause, hop.cause)
        unwrap_hop(hop)
    return known_as


def _merge(hop: Hop, attempts: list[Hop], causes: Container[int]) -> None:
    """Fill in a message's hop from its delivery attempts: content of the first, arrival of the handled, last end."""
    first = attempts[0]
    last = attempts[-1]
    with_effects = [each for each in reversed(attempts) if each.id in causes]
    answered = [each for each in attempts if each.answered_ns is not None and not each.failure]
    # The entity has handled the last attempt with effects. Without effects, a good answer is the best sign.
    handled = (with_effects or answered or [last])[0]
    hop.attempts = len(attempts)
    hop.body = first.body
    hop.mark = first.mark
    hop.sent_ns = first.sent_ns
    hop.came = handled.came
    hop.process = handled.process
    hop.handled_ns = handled.handled_ns
    hop.answered_ns = hop.answered_ns or last.answered_ns
    if not hop.is_kept or handled.came:
        if last.failure and not (hop.failure and last.error in ROUTINE_ERRORS):  # else the sender has given up
            hop.failure = last.failure
            hop.error = last.error
        if not handled.came:
            hop.lost = hop.lost or last.lost


def place_stored(hops: dict[int, Hop], root: int) -> None:
    """Correct the causes in a trace for timers and messages that an entity had stored, which keep only their root.

    The new cause is the last message of this root that the entity handled before.
    """
    top = hops.get(root)
    last: dict[str, int] = {}
    for hop in sorted(hops.values(), key=lambda each: (each.handled_ns or each.sent_ns or 1 << 64, each.id)):
        if hop.cause == root and hop.sender in last and (top is None or top.target != hop.sender):
            hop.cause = last[hop.sender]
        if hop.handled_ns is not None and (hop.attempts or (hop.is_timer and hop.target in last)):
            last[hop.target] = hop.id


def unwrap_hop(hop: Hop) -> None:
    """If a hop is an envelope, such as the start of a workflow, replace its type and body by the message inside."""
    if form_of(hop.wire).message and (inner := unwrap(hop.wire, hop.encoded_body())) is not None:
        hop.wire = inner.wire
        hop.mark = inner.mark
        hop.body = msgspec.Raw(inner.body)


def is_of_copies(name: str, sharded: Container[str]) -> bool:
    """Return whether an actor is an internal child that keeps the shards of one of the `sharded` instances."""
    return name.partition("/shards")[0] in sharded and name not in sharded
