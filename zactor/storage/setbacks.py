"""A setback: a marker that tells an actor that its state folder is not the latest state that the actor had.

An actor that starts from an older state may break promises that it has made since. So `restore`, and a process that
finds a folder missing or outdated, leave a hidden file in the folder before the actor starts. The actor reads the file
in `on_start`, and removes the file when its own reaction is durable. A crash in between thus loses nothing, and the
read is a recorded input like any other.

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
    """A notice that a node's stored state may be out of date, for example after a backup was restored.

    `read_setback` returns this notice. Its attribute `cause` says what has happened:

    - `"restored"`: all nodes were restored from the same backup.
    - `"lost"`: this node's folder was missing, or was discarded on purpose. Other replicas may have newer data.
    - `"older"`: this node's folder is an earlier copy. Other replicas may have newer data.
    - `"new"`: the node's group of replicas is starting for the first time, and some replicas cannot be reached. Nothing
      was lost. This notice tells the node that it is safe to start with an empty state.

    Attributes:
        wall_ns: The time at which zactor detected the cause, in nanoseconds since 1970. For the cause `"restored"`, all
            nodes get the same value.
        founders: For the cause `"new"`, the names of the replicas that can be reached. They may form the group without
            waiting for the others.
    """

    cause: Literal["restored", "lost", "older", "new"]
    wall_ns: int
    founders: tuple[str, ...] = ()


async def read_setback(actor: Actor, *, of_parent: bool = False) -> Setback | None:
    """Check whether the actor's stored state was restored from a backup, was lost or is out of date.

    If so, return a `Setback`, a notice that gives the cause. Otherwise return None. You get the same notice after each
    restart, until you call `clear_setback`.

    With `of_parent=True`, return the notice of the actor's parent instead. Use this in a child actor that stores the
    state for its parent.
    """
    cell = actor._cell
    content = await cell.kernel.waits.operate(cell, Read(_folder(actor, of_parent), SETBACK, 0, -1), None)
    return parse_setback(content)


async def clear_setback(actor: Actor, *, of_parent: bool = False) -> None:
    """Remove the `Setback` notice, which tells an actor that its stored state may be out of date. See `read_setback`.

    Call this function only after you have handled the notice and synced your changes to disk. Otherwise a crash could
    lose those changes while the notice is already gone. The actor would then restart with outdated state, and treat it
    as current.
    """
    cell = actor._cell
    folder = _folder(actor, of_parent)
    await cell.kernel.waits.operate(cell, Remove(folder, SETBACK), None)
    await cell.kernel.waits.operate(cell, SyncFolder(folder, ""), None)


def _folder(actor: Actor, of_parent: bool) -> str:
    cell = actor._cell
    return (cell.parent if of_parent and cell.parent is not None else cell).folder


def parse_setback(content: bytes) -> Setback | None:
    """Decode the file of a setback, or return None if it is empty. A damaged file counts as `older`, to be safe."""
    try:
        return msgspec.json.decode(content, type=Setback) if content else None
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return Setback("older", 0)


def marking(folder: str, setback: Setback) -> Iterator[DiskOperation]:
    """Yield the disk operations that write a setback into a node's state folder, for launchers and the simulator."""
    return replacing(folder, SETBACK, msgspec.json.encode(setback), f"{SETBACK}.part")
