"""`zactor paxos`: show the members, the leader and the acceptors of a running group, and change them."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from zactor.cli.common import (
    FAILED,
    OK,
    DirOption,
    JsonOption,
    TopologyOption,
    print_json,
    print_table,
    say,
)
from zactor.errors import Failure
from zactor.replication.commands import recovery_question, recovery_report

from .admin import PaxosAdmin
from .core import shown
from .messages import PaxosStatus

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient

KINDS = ("paxos.peer", "paxos.acceptor", "paxos.replica", "paxos.learner")

app = typer.Typer(
    no_args_is_help=True,
    add_completion=False,
    help="Paxos: status of the peers, change of the leader and of the acceptors.",
)

GroupOption = Annotated[
    str | None, typer.Option("-n", "--node", metavar="NODE", help="One node of the group; default: all.")
]


@app.command()
def status(
    node: GroupOption = None, topology: TopologyOption = None, folder: DirOption = None, json: JsonOption = False
) -> None:
    """Show each peer: its role, its ballot, and the slot up to which it knows all to be chosen."""

    async def work(operator: PaxosAdmin) -> int:
        found = await operator.status()
        if json:
            for name, peer in found:
                print_json(
                    {"node": name, "error": str(peer)} if isinstance(peer, Failure) else {"node": name, **_dict(peer)}
                )
        else:
            print_table(
                ("PEER", "ROLE", "BALLOT", "LEADER", "CHOSEN", "SLOTS", "COMMANDS"),
                [_row(name, peer) for name, peer in found],
            )
        leaders = [peer for _, peer in found if isinstance(peer, PaxosStatus) and peer.role == "leader"]
        for name, peer in found:
            if isinstance(peer, PaxosStatus) and peer.trouble:
                say(f"{name}: {peer.trouble}")
        if not leaders:
            say("nobody leads: no quorum of the acceptors can be reached, or one is about to promise")
        return OK if leaders else FAILED

    _run(work, node, topology, folder)


@app.command()
def resign(node: GroupOption = None, topology: TopologyOption = None, folder: DirOption = None) -> None:
    """Make the leader hand over to another replica, without an election timeout."""

    async def work(operator: PaxosAdmin) -> int:
        await operator.resign()
        return OK

    _run(work, node, topology, folder)


@app.command()
def reconfigure(
    acceptors: Annotated[list[str], typer.Argument(metavar="NODE...", help="The nodes, such as kv/0 kv/1 kv/3.")],
    node: GroupOption = None,
    topology: TopologyOption = None,
    folder: DirOption = None,
) -> None:
    """Make these nodes the acceptors, and no others. When the command ends, the others are no longer needed."""

    async def work(operator: PaxosAdmin) -> int:
        typer.echo(f"acceptors: {', '.join(await operator.reconfigure(acceptors))}")
        return OK

    _run(work, node, topology, folder)


@app.command()
def recover(
    peer: Annotated[str, typer.Argument(metavar="PEER", help="A peer or a replica, such as kv/2.")],
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask.")] = False,
    node: GroupOption = None,
    topology: TopologyOption = None,
    folder: DirOption = None,
) -> None:
    """Go on with one peer when the disks of a quorum of acceptors are gone for good.

    What that peer does not have is lost. The others get everything from it, whether they still have their folders or
    not.
    """

    async def work(operator: PaxosAdmin) -> int:
        survivor = operator.member(peer)
        if not yes and not typer.confirm(recovery_question(peer), err=True):
            return FAILED
        typer.echo("\n".join(recovery_report(peer, await operator.stand_alone(survivor))))
        return OK

    _run(work, node, topology, folder)


def _dict(peer: PaxosStatus) -> dict[str, Any]:
    return msgspec.structs.asdict(peer) | {"ballot": shown(peer.ballot)}


def _row(name: str, peer: PaxosStatus | Failure) -> tuple[object, ...]:
    if isinstance(peer, Failure):
        return (name, "unknown", "-", "-", "-", "-", str(peer))
    slots = f"{peer.first_slot}..{peer.last_slot}"
    return (name, peer.role, shown(peer.ballot), peer.leader or "-", peer.chosen, slots, peer.applied)


def _run(
    work: Callable[[PaxosAdmin], Coroutine[Any, Any, int]], node: str | None, topology: str | None, folder: Path | None
) -> None:
    """Join the topology, call `work` with the group, and exit with its code."""
    from zactor.cli.client import run  # not needed for help

    async def joined(client: TopologyClient) -> int:
        members = [client.ref(name) for name in client.nodes(*KINDS)]
        if node is not None or not members:
            mark = f"of kind {' or '.join(KINDS)}"
            members = client.replicas("group", mark, lambda each: each.kind in KINDS, node)
        return await work(PaxosAdmin(client, members))

    run(joined, topology, folder)
