"""The parts that the commands `zactor raft` and `zactor paxos` share."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

import typer

from zactor.errors import Failure

from .admin import GroupAdmin

Statuses: TypeAlias = Sequence[tuple[str, Any]]
"""The status of each peer, or the failure of asking it, by the name of its node."""


def status_rows(found: Statuses, width: int, row: Callable[[Any], tuple[object, ...]]) -> list[tuple[object, ...]]:
    """Return a row of `width` cells for each peer."""
    unknown = ("unknown", *["-"] * (width - 3))
    return [(name, *unknown, str(peer)) if isinstance(peer, Failure) else (name, *row(peer)) for name, peer in found]


def report_troubles(found: Statuses, say: Callable[[str], None], no_leader: str) -> bool:
    """Report the trouble of each peer, and `no_leader` if none leads. Return whether one does."""
    answered = {name: peer for name, peer in found if not isinstance(peer, Failure)}
    for name, peer in answered.items():
        if peer.trouble:
            say(f"{name}: {peer.trouble}")
    if not (is_led := any(peer.role == "leader" for peer in answered.values())):
        say(f"nobody leads: {no_leader}")
    return is_led


async def recover_peer(admin: GroupAdmin[Any], peer: str, *, yes: bool) -> bool:
    """Let a peer go on alone, and report what is kept. Return False if the operator does not confirm it."""
    survivor = admin.member(peer)
    if not yes and not typer.confirm(f"Go on with what {peer} has, and give up all that only others have?", err=True):
        return False
    time_ns = (await admin.stand_alone(survivor)).time_ns
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_ns // 10**9))
    typer.echo(
        f"{peer} goes on; {f'its last command is of {at}' if time_ns else 'it has no command'}\n"
        "changes that were answered after that may be missing\n"
        f"the other peers get everything from {peer} when they run; each keeps its old log in a folder given-up.N"
    )
    return True
