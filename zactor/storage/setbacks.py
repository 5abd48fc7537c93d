"""A setback: the state of a node is not the one that it had last, and its actor has to know that.

`restore` and a process that finds a folder missing or older leave a hidden file in the node's state folder, before the
actor starts. The actor reads it in `on_start`, and removes it when what follows from it is durable. So a crash in
between loses nothing, and the read is a recorded input like any other.

Only a kind with `repairs_itself = True` starts with a folder that is `lost` or `older`. Any other node is refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Literal

import msgspec

from zactor.storage.statefolder import replacing
from zactor.world import DiskOperation, Read, Remove, SyncFolder

if TYPE_CHECKING:
    from zactor.actor import Actor

SETBACK = "@setback.json"


class Setback(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a state is not the last one, and when that was found, in nanoseconds since 1970.

    `restored`: all nodes went back to one save, and all have the same `wall_ns`. `lost`: this folder was missing, or
    was discarded on purpose. `older`: this folder is an earlier copy. In those two cases its peers may know more.
    `new`: no peer of its group ever had a state, and only the `founders` can be reached; they may begin the group.
    """

    cause: Literal["restored", "lost", "older", "new"]
    wall_ns: int
    founders: tuple[str, ...] = ()


async def read_setback(actor: Actor, *, of_parent: bool = False) -> Setback | None:
    """Return the setback of an actor's state folder, or None. It is returned at each start until `clear_setback`.

    `of_parent`: the actor is the child that keeps the state of a node.
    """
    cell = actor._cell
    content = await cell.kernel.waits.operate(cell, Read(_folder(actor, of_parent), SETBACK, 0, -1), None)
    return parse_setback(content)


async def clear_setback(actor: Actor, *, of_parent: bool = False) -> None:
    """Remove the setback durably. Call it when the actor's own files have all that follows from the setback."""
    cell, folder = actor._cell, _folder(actor, of_parent)
    await cell.kernel.waits.operate(cell, Remove(folder, SETBACK), None)
    await cell.kernel.waits.operate(cell, SyncFolder(folder, ""), None)


def _folder(actor: Actor, of_parent: bool) -> str:
    cell = actor._cell
    return (cell.parent if of_parent and cell.parent is not None else cell).folder


def parse_setback(content: bytes) -> Setback | None:
    """Decode the file of a setback; None if it is empty. A damaged one counts as `older`, the careful guess."""
    try:
        return msgspec.json.decode(content, type=Setback) if content else None
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return Setback("older", 0)


def marking(folder: str, setback: Setback) -> Iterator[DiskOperation]:
    """Yield the operations that leave a setback in a node's state folder, for launchers and the simulator."""
    return replacing(folder, SETBACK, msgspec.json.encode(setback), f"{SETBACK}.part")
