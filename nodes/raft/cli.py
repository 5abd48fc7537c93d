"""`zactor raft`: show the peers and the leader of a running group, and change them."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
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
from zactor.replication.members.identity import node_of

from .admin import RaftAdmin, why_nobody_leads
from .members import Members
from .messages import RaftStatus

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient
    from zactor.clients.blocking import AsyncClient

KIND = "raft.peer"
FILES = "files.metadata"
OTHER_KINDS = (FILES,) if __name__.startswith("nodes.") else ()
"""Metadata servers are peers of the shipped Raft, but not of a copy. Commands use them if they are named, or if there
is no other group."""

app = Commands(
    no_args_is_help=True, add_completion=False, help="Inspect a Raft group, and change its leader or its members."
)

GroupOption = Annotated[
    str | None, typer.Option("-n", "--node", metavar="NODE", help="The group's node; default: the only group.")
]
PeerArgument = Annotated[str, typer.Argument(metavar="PEER", help="A node, such as kv/3.")]


class RaftFlags(NamedTuple):
    """The flags that choose a group."""

    node: GroupOption = None
    topology: TopologyOption = None
    folder: DirOption = None


ONLY = RaftFlags()


@app.command()
def status(flags: RaftFlags = ONLY, json: JsonOption = False) -> None:
    """Show each peer: its role and term, the last index of its log, and the members."""

    async def work(operator: RaftAdmin, _client: AsyncClient) -> int:
        found = await operator.status()
        leaders = [peer for _, peer in found if isinstance(peer, RaftStatus) and peer.role == "leader"]
        leader = max(leaders, key=lambda peer: (peer.lineage, peer.term), default=None)
        head = ("PEER", "ROLE", "TERM", "LEADER", "COMMIT", "LOG", "COMMANDS", "MEMBER")
        print_statuses(found, head, lambda peer: _row(peer, leader), _dict, as_json=json)
        return OK if report_troubles(found, say, why_nobody_leads(found)) else FAILED

    _run(work, flags)


def _dict(peer: RaftStatus) -> dict[str, object]:
    return {name: msgspec.to_builtins(value) for name, value in msgspec.structs.asdict(peer).items()} | {
        "members": msgspec.structs.asdict(peer.members),
        "peers": [msgspec.structs.asdict(each) for each in peer.peers],
    }


def _row(peer: RaftStatus, leader: RaftStatus | None) -> tuple[object, ...]:
    members = (leader or peer).members  # a peer that was removed is not told so
    member = "no"
    if members.is_voter(peer.name):
        member = "voter"
    elif peer.name in members.learners:
        member = "learner"
    log = f"{peer.first_index}..{peer.last_index}"
    follows = peer.nodes.get(peer.leader) or node_of(peer.leader) or "-"
    return (peer.role, peer.term, follows, peer.commit_index, log, peer.applied, member)


@app.command()
def log(
    peers: PeersArgument = None,
    first: FromOption = None,
    limit: LimitOption = ENTRIES_SHOWN,
    flags: RaftFlags = ONLY,
    json: JsonOption = False,
) -> None:
    """Show the last log entries of all peers side by side. If the logs differ, begin where they diverge.

    For each peer, an entry is shown as `committed`, as `stored` if the logs do not prove a commit, as replaced by a
    `snapshot`, or as missing. If a peer does not answer, its log is read from its folder, so the command also works
    after `down`. For the votes and their reasons, see `zactor logs --event 'vote_*'`.
    """
    from zactor.cli.output.log_listing import LogAlgorithm, LogQuery, list_log  # not needed for help
    from zactor.debug.display.commands import raft_commands

    from .listing import stored_reader

    raft = LogAlgorithm(
        "Raft",
        (KIND,),
        OTHER_KINDS,
        {},
        stored_reader,
        lambda each, machine: raft_commands(each.kind, each.body, machine),
    )
    raise typer.Exit(list_log(raft, LogQuery(peers or (), first, limit, json, *flags)))


@app.command()
def transfer(
    to: Annotated[
        str, typer.Argument(metavar="[PEER]", help="The new leader; default: the most up-to-date peer.")
    ] = "",
    flags: RaftFlags = ONLY,
) -> None:
    """Make another peer the leader at once. The command ends when the new leader has taken over."""

    async def work(operator: RaftAdmin, _client: AsyncClient) -> None:
        if to and await operator.leader() == to:
            typer.echo(f"{to} leads already")
        else:
            typer.echo(f"{await operator.hand_over(to)} is to lead")

    _run(work, flags, to)


@app.command()
def add(peer: PeerArgument, flags: RaftFlags = ONLY) -> None:
    """Add a node: first as a learner, then as a voter when it has caught up."""

    async def work(operator: RaftAdmin, client: AsyncClient) -> None:
        await operator.check_answers(client.ref(peer))
        await operator.find_leader()
        _print_members(await operator.add_in_turn(peer))

    _run(work, flags, peer)


@app.command()
def remove(peer: PeerArgument, flags: RaftFlags = ONLY) -> None:
    """Remove a node from the group. A majority of the remaining voters must be running."""

    async def work(operator: RaftAdmin, _client: AsyncClient) -> None:
        await operator.find_leader()
        _print_members(await operator.remove(peer))

    _run(work, flags, peer)


@app.command()
def snapshot(peer: SnapshotArgument, flags: RaftFlags = ONLY) -> None:
    """Make a peer write a snapshot now, and shorten its log."""
    from zactor.cli.client import run  # not needed for help

    run(partial(take_snapshots, RaftAdmin, peer), flags.topology, flags.folder)


@app.command()
def repair(peer: PeerArgument, yes: YesOption = False, flags: RaftFlags = ONLY) -> None:
    """Replace the state of a peer that has diverged with the state of the leader.

    The other peers must form a quorum during the repair. If the peer is the leader, it hands over first.
    """

    async def work(operator: RaftAdmin, _client: AsyncClient) -> int:
        return OK if await repair_peer(operator, peer, yes=yes) else FAILED

    _run(work, flags, peer)


@app.command()
def recover(peer: PeerArgument, yes: YesOption = False, flags: RaftFlags = ONLY) -> None:
    """Rebuild the group from one surviving peer, after a majority has lost its data for good.

    Changes that this peer does not have are lost. All other peers then copy its state, even those that still have their
    own data.
    """

    async def work(operator: RaftAdmin, client: TopologyClient) -> int:
        return OK if await recover_peer(operator, peer, client, yes=yes) else FAILED

    _run(work, flags, peer)


def _print_members(members: Members) -> None:
    typer.echo(f"voters: {', '.join(members.voters)}; learners: {', '.join(members.learners) or '-'}")


def _run(
    work: Callable[[RaftAdmin, TopologyClient], Coroutine[object, object, int | None]], flags: RaftFlags, peer: str = ""
) -> None:
    """Join the topology, call `work` with the group of the flags or of `peer`, and exit with its code."""
    from zactor.cli.client import run  # not needed for help

    async def joined(client: TopologyClient) -> int | None:
        kinds = spellings(client.topology, KIND)
        named = peer.partition("/")[0]  # a member that has left the topology names no group
        node = flags.node or (named if named in client.topology.nodes else None)
        if node is not None or not client.nodes(*kinds):
            kinds += OTHER_KINDS
        peers = client.replicas("group", f"of kind {' or '.join(kinds)}", lambda each: each.kind in kinds, node)
        return await work(await connected(RaftAdmin, client, peers), client)

    run(joined, flags.topology, flags.folder)
