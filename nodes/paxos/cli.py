"""`zactor paxos`: show the members, the leader and the acceptors of a running group, and change them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Annotated, NamedTuple

import msgspec
import typer

from zactor.cli.common import FAILED, OK, DirOption, JsonOption, TopologyOption, say
from zactor.cli.group_commands import (
    ENTRIES_SHOWN,
    FromOption,
    LimitOption,
    PeersArgument,
    SnapshotArgument,
    YesOption,
    connected,
    print_statuses,
    recover_peer,
    repair_peer,
    report_troubles,
    spellings,
    take_snapshots,
)
from zactor.cli.parsing.flags import Commands

from .admin import PaxosAdmin, why_nobody_leads
from .core import shown
from .messages import PaxosStatus

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient

KINDS = ("paxos.peer", "paxos.acceptor", "paxos.proposer", "paxos.learner")
PROPOSER_KINDS = ("paxos.peer", "paxos.proposer")
ACCEPTOR_KINDS = ("paxos.peer", "paxos.acceptor")

_DOING = {"leader": " (leader)", "scout": " (candidate)"}
"""The suffix that the table adds to the roles of a proposer that leads, or runs for leader."""

_WORDS = {"index": "slot", "term": "ballot", "committed": "chosen", "stored": "accepted"}
"""The words of Paxos in `log`, by those of Raft."""

app = Commands(
    no_args_is_help=True,
    add_completion=False,
    help="Inspect a Paxos group, and change its leader or its acceptors.",
)

GroupOption = Annotated[
    str | None, typer.Option("-n", "--node", metavar="NODE", help="One node of the group; default: all.")
]


class PaxosFlags(NamedTuple):
    """The flags that choose a group."""

    node: GroupOption = None
    topology: TopologyOption = None
    folder: DirOption = None


ONLY = PaxosFlags()


@app.command()
def status(flags: PaxosFlags = ONLY, json: JsonOption = False) -> None:
    """Show each peer: its role, its ballot, and the last slot that it knows to be chosen."""

    async def work(client: TopologyClient) -> int:
        operator = await _admin(client, flags)
        found = await operator.status()
        head = ("PEER", "ROLE", "BALLOT", "LEADER", "CHOSEN", "SLOTS", "COMMANDS")
        no_leader = why_nobody_leads(found, _members(client, *PROPOSER_KINDS), _members(client, *ACCEPTOR_KINDS))
        print_statuses(found, head, partial(_row, _members(client, "paxos.peer")), _dict, as_json=json)
        return OK if report_troubles(found, say, no_leader, is_part=flags.node is not None) else FAILED

    _run(work, flags)


@app.command()
def log(
    peers: PeersArgument = None,
    first: FromOption = None,
    limit: LimitOption = ENTRIES_SHOWN,
    flags: PaxosFlags = ONLY,
    json: JsonOption = False,
) -> None:
    """Show the last log slots of all peers side by side. If the logs differ, begin where they diverge.

    For each peer, a value is shown as `chosen`, as `accepted` if the logs do not prove a choice, as replaced by a
    `snapshot`, or as missing. If a peer does not answer, its log is read from its folder, so the command also works
    after `down`. For the promises and their reasons, see `zactor logs --event 'promise_*'`.
    """
    from zactor.cli.output.log_listing import LogAlgorithm, LogQuery, list_log  # not needed for help
    from zactor.debug.display.commands import paxos_commands

    from .listing import stored_reader

    paxos = LogAlgorithm(
        "Paxos", KINDS, (), _WORDS, stored_reader, lambda each, machine: paxos_commands(each.body, machine)
    )
    raise typer.Exit(list_log(paxos, LogQuery(peers or (), first, limit, json, *flags)))


@app.command()
def resign(flags: PaxosFlags = ONLY) -> None:
    """Make the leader hand over to another proposer. The command ends when that proposer leads."""

    async def work(client: TopologyClient) -> None:
        operator = await _admin(client, flags)
        await operator.hand_over(_members(client, *PROPOSER_KINDS))

    _run(work, flags)


@app.command()
def reconfigure(
    acceptors: Annotated[list[str], typer.Argument(metavar="NODE...", help="The nodes, such as kv/0 kv/1 kv/3.")],
    flags: PaxosFlags = ONLY,
) -> None:
    """Replace the set of acceptors with these nodes. When the command ends, you can stop the former acceptors."""

    async def work(client: TopologyClient) -> None:
        operator = await _admin(client, flags)
        await operator.find_leader()
        typer.echo(f"acceptors: {', '.join(await operator.reconfigure(acceptors))}")

    _run(work, flags)


@app.command()
def snapshot(peer: SnapshotArgument, flags: PaxosFlags = ONLY) -> None:
    """Make a peer write a snapshot now, and shorten its log."""
    _run(partial(take_snapshots, PaxosAdmin, peer), flags)


@app.command()
def repair(
    peer: Annotated[str, typer.Argument(metavar="PEER", help="A peer, a proposer or a learner, such as kv/2.")],
    yes: YesOption = False,
    flags: PaxosFlags = ONLY,
) -> None:
    """Replace the state of a peer that has diverged with the state of the leader.

    The other peers must form a quorum during the repair. If the peer is the leader, it hands over first.
    """

    async def work(client: TopologyClient) -> int:
        own_group = peer.partition("/")[0] if peer in _members(client, "paxos.peer") else None
        operator = await _admin(client, flags._replace(node=flags.node or own_group))
        return OK if await repair_peer(operator, peer, yes=yes) else FAILED

    _run(work, flags)


@app.command()
def recover(
    peer: Annotated[str, typer.Argument(metavar="PEER", help="A peer or a proposer, such as kv/2.")],
    yes: YesOption = False,
    flags: PaxosFlags = ONLY,
) -> None:
    """Rebuild the group from one surviving peer, after a quorum of acceptors has lost its data for good.

    Changes that this peer does not have are lost. All other peers then copy its state, even those that still have their
    own data.
    """

    async def work(client: TopologyClient) -> int:
        return OK if await recover_peer(await _admin(client, flags), peer, client, yes=yes) else FAILED

    _run(work, flags)


def _dict(peer: PaxosStatus) -> dict[str, object]:
    return msgspec.structs.asdict(peer) | {"ballot": shown(peer.ballot)}


def _row(whole_peers: Collection[str], peer: PaxosStatus) -> tuple[object, ...]:
    slots = f"{peer.first_slot}..{peer.last_slot}"
    roles = roles_of(peer.role, has_all_roles=peer.name in whole_peers, is_acceptor=peer.is_acceptor)
    return (roles, shown(peer.ballot), peer.leader or "-", peer.chosen, slots, peer.applied)


def roles_of(role: str, *, has_all_roles: bool, is_acceptor: bool | None = None) -> str:
    """Return the roles of a member in the words of "Paxos Made Simple". `role` is the one word of its status.

    `has_all_roles`: the member is a `paxos.peer`. Such a member has the role `replica` while not counted as an
    acceptor, unless it leads or runs for leader. Then only `is_acceptor` tells.
    """
    if has_all_roles:
        roles = "proposer, learner" if role == "replica" or is_acceptor is False else "proposer, acceptor, learner"
    else:
        roles = role if role in ("acceptor", "learner") else "proposer"
    return roles + _DOING.get(role, "")


def _run(work: Callable[[TopologyClient], Coroutine[object, object, int | None]], flags: PaxosFlags) -> None:
    """Join the topology, call `work`, and exit with its code."""
    from zactor.cli.client import run  # not needed for help

    run(work, flags.topology, flags.folder)


def _members(client: TopologyClient, *kinds: str) -> list[str]:
    return client.nodes(*spellings(client.topology, *kinds))


async def _admin(client: TopologyClient, flags: PaxosFlags) -> PaxosAdmin:
    """Return an operator of the group that the flags choose."""
    names = _members(client, *KINDS)
    members = [client.ref(name) for name in names]
    if flags.node is not None or not members:
        mark = f"of kind {' or '.join(KINDS)}"
        members = client.replicas("group", mark, lambda each: each.name in names, flags.node)
    return await connected(PaxosAdmin, client, members)
