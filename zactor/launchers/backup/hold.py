"""The hold: a topology runs, and does no work by itself, so that an operator can look at a restored state.

A file in the topology's folder marks the hold, so that every launcher obeys it until the release. The launcher leaves
the actors of users stopped, and tells each process. There the platform begins no timer, step or delivery.

A process is held or not for its whole life. So no part has to wake up again: the release restarts the processes with
durable nodes, which find their work as after any other restart.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection
from typing import TYPE_CHECKING, Literal

import msgspec

from zactor.errors import Refused
from zactor.live.home.folders import Home, make_folder
from zactor.seams import Seam
from zactor.storage.atomic import sync, write_whole
from zactor.topology.model import Instance, Topology

if TYPE_CHECKING:
    from zactor.clients.topology_client import TopologyClient

HOLD = "hold"
"""The marker file in the folder of a held topology."""

ON_HOLD = "the topology is held; see `zactor hold list`"
"""The reason why a node stays stopped."""

_SERVICES = (
    "files.server", "files.s3", "ntp.server", "ntp.client", "ptp.clock", "entities.limit",
    "balancer.broker", "gateway.http", "gateway.zeromq", "pubsub.door",
)  # fmt: skip
"""The shipped kinds that run during a hold, as the members of groups do, since they only serve requests."""


class DueWork(msgspec.Struct, frozen=True):
    """Something that the release of a hold would do at once.

    `address` is the node, entity or run. `name` is the message, the step, the schedule, or what the run waits for.
    `to` is the receiver of a message. `due_ns` is by the wall clock, or 0.
    """

    address: str
    sort: Literal["start", "timer", "schedule", "step", "run", "message"]
    name: str
    to: str = ""
    due_ns: int = 0


DUE_WORK: Seam[Callable[[TopologyClient, str, float], AsyncIterator[DueWork]]] = Seam("due_work")
"""Yields the due work of a running durable node or instance. The last argument is the timeout of an ask in seconds."""


def is_held(home: Home) -> bool:
    """Return whether a topology is held, or will be at its next start."""
    return (home.folder / HOLD).exists()


def note_hold(home: Home, *, is_on: bool) -> None:
    """Begin or end the hold of a topology durably. Raises `UserError` and OSError."""
    if is_on:
        make_folder(home.folder)
        write_whole(home.folder / HOLD, b"")
    elif is_held(home):
        (home.folder / HOLD).unlink()
        sync(home.folder)


class _BookHold(msgspec.Struct):
    """The field of the address book that says whether the launcher holds. A failed release leaves only the mark."""

    is_on_hold: bool = False


def check_not_held(home: Home, run: str, running: Topology, names: Collection[str]) -> None:
    """Raise `Refused` if the hold keeps one of these instances stopped. Else its start would begin a release."""
    held = [each.name for each in running.instances if each.name in names and stays_stopped(running, each)]
    if not held or not is_held(home):
        return
    if msgspec.json.decode((home.run_folder(run) / "book.json").read_bytes(), type=_BookHold).is_on_hold:
        raise Refused(
            f"nothing was changed: cannot start {', '.join(held)} while the topology is on hold (paused so that you "
            "can inspect its state). See `zactor hold list`"
        )


def stays_stopped(topology: Topology, instance: Instance) -> bool:
    """Return whether a hold keeps an instance from running: a plain actor or an app of the user."""
    node = topology.nodes.get(instance.node)
    return not (instance.has_durable_state or instance.kind in _SERVICES or (node is not None and node.group_plugin))


def can_be_held(topology: Topology) -> bool:
    """Return whether any node of a topology would run during a hold."""
    return not all(stays_stopped(topology, each) for each in topology.instances if each.node in topology.nodes)
