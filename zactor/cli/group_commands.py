"""The parts that the commands `zactor raft` and `zactor paxos` share."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Protocol, TypeAlias, TypeVar

import typer

from zactor.cli.common import print_json, print_table
from zactor.errors import Failure, Refused, UserError
from zactor.message import Ref
from zactor.replication.clients.admin import STATUS_S, GroupAdmin, is_silence
from zactor.replication.members.membership import GROUP_LINKS
from zactor.topology.plugins import registry

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient
    from zactor.topology.model import Topology


class GroupStatus(Protocol):
    """The fields that the statuses of Raft and Paxos have in common."""

    @property
    def role(self) -> str:
        """The peer's role, such as "leader"."""

    @property
    def leader(self) -> str:
        """The leader that the peer follows, or ""."""

    @property
    def trouble(self) -> str:
        """The reason why the peer has no leader, and what is wrong with its state machine; or ""."""

    @property
    def machine_state(self) -> str:
        """One of "halted", "differs" and ""."""


PeersArgument = Annotated[
    list[str] | None,
    typer.Argument(metavar="[PEER]...", help="Peers such as kv/0, or folders of stopped peers; default: all peers."),
]
FromOption = Annotated[
    int | None, typer.Option("--from", metavar="INDEX", min=1, help="Begin with the log entry at this index.")
]
LimitOption = Annotated[int, typer.Option("--limit", metavar="N", min=1, help="Show at most N entries.")]
SnapshotArgument = Annotated[
    str, typer.Argument(metavar="PEER", help="A peer such as kv/0, or a node such as kv for all its peers.")
]
YesOption = Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")]

ENTRIES_SHOWN = 20

S = TypeVar("S")
G = TypeVar("G", bound=GroupAdmin[Any])

Statuses: TypeAlias = Sequence[tuple[str, S | Failure]]
"""The node of each peer, with its status or the failure of asking for the status."""


def spellings(topology: Topology, *kinds: str) -> tuple[str, ...]:
    """Return some kinds of one plugin, and the names such as `./actor.py:RaftPeer` that a topology has for them."""
    plugin = kinds[0].partition(".")[0]
    others = [each.kind for each in topology.nodes.values() if each.group_plugin == plugin and ":" in each.kind]
    classes = {registry.find(kind, None).__name__ for kind in kinds} if others else set()
    return (*kinds, *(kind for kind in others if kind.rpartition(":")[2] in classes))


async def connected(admin: type[G], client: TopologyClient, peers: Sequence[Ref[Any]]) -> G:
    """Return an operator of these peers, once the connections to them stand or have failed."""
    await client.reach(peer.name for peer in peers)
    return admin(client, peers, status_s=client.answer_s(STATUS_S))


def print_statuses(
    found: Statuses[S],
    head: tuple[str, ...],
    row: Callable[[S], tuple[object, ...]],
    fields: Callable[[S], dict[str, object]],
    *,
    as_json: bool,
) -> None:
    """Print the `row` of each peer below `head`, or its `fields` as JSON. A peer that has failed shows its error."""
    if as_json:
        for name, peer in found:
            print_json({"node": name} | ({"error": str(peer)} if isinstance(peer, Failure) else fields(peer)))
        return
    unknown = ("unknown", *["-"] * (len(head) - 3))
    rows = [(name, *unknown, str(peer)) if isinstance(peer, Failure) else (name, *row(peer)) for name, peer in found]
    print_table(head, rows)


def report_troubles(
    found: Statuses[GroupStatus], say: Callable[[str], None], no_leader: str, *, is_part: bool = False
) -> bool:
    """Report each peer's trouble, and `no_leader` if surely none leads. Return whether one leads and all is well.

    `is_part`: only a part of the group was asked, so that a peer's word on a leader elsewhere counts.
    """
    answered = {name: peer for name, peer in found if not isinstance(peer, Failure)}
    for name, peer in answered.items():
        if peer.trouble:
            say(f"{name}: {peer.trouble}")
    asked = {"", *(name for name, _ in found)}
    is_led = any(
        peer.role == "leader" or (peer.leader not in asked and not peer.trouble and is_part)
        for peer in answered.values()
    )
    machine_states = {peer.machine_state for peer in answered.values()}
    silent = [name for name, peer in found if is_silence(peer)]
    if not is_led and silent:
        say(f"no leader has answered, but a silent peer may be the leader: no answer came from {', '.join(silent)}")
    elif not is_led:
        because = "a peer whose state machine has halted cannot lead" if "halted" in machine_states else no_leader
        say(f"nobody leads: {because}")
    return is_led and not any(machine_states)


async def take_snapshots(kind: type[GroupAdmin[Any]], word: str, client: TopologyClient) -> None:
    """Make the peer `word`, or each peer of the node `word`, write a snapshot. A peer may be of a user's subclass."""
    node = client.topology.nodes.get(word.partition("/")[0])
    plugin = kind.status_query.wire.partition(".")[0]
    if node is not None and node.group_plugin != plugin:
        raise UserError(f"{node.name} is of kind {node.kind}, which is no peer of a {plugin} group")
    peers = [client.ref(name) for name in (node.instances() if node is not None and node.name == word else [word])]
    admin = await connected(kind, client, peers)
    for peer in peers:
        await admin.check_answers(peer)
        typer.echo(f"{peer.name}: a snapshot up to index {await admin.snapshot(peer)}")


async def repair_peer(admin: GroupAdmin[Any], peer: str, *, yes: bool) -> bool:
    """Give a peer the leader's state, and report that. Return False if the operator does not confirm."""
    admin.member(peer)
    if not yes and not typer.confirm(f"Replace the state of {peer} by the leader's?", err=True):
        return False
    leader = await admin.repair(peer)
    typer.echo(f"{peer} has the state of {leader}, and keeps its old log in a folder given-up.N")
    return True


async def recover_peer(admin: GroupAdmin[Any], peer: str, client: TopologyClient, *, yes: bool) -> bool:
    """Let a peer go on alone, and report how much is kept. Return False if the operator does not confirm."""
    from zactor.cli.client import leave_behind  # not needed for help

    survivor = admin.member(peer)
    await admin.check_answers(survivor)
    if not yes and not typer.confirm(
        f"Continue from the state of {peer}, and discard all changes that only other peers have?", err=True
    ):
        return False
    # `admin` may have only a part of the group, or several groups.
    [links] = [each.links for each in client.topology.instances if each.name == peer]
    others = [client.ref(name) for role in GROUP_LINKS for name in links.get(role, ())]
    statuses = await (await connected(type(admin), client, others)).status() if others else []
    time_ns = (await admin.stand_alone(survivor)).time_ns
    leave_behind(client, [name for name, found in statuses if not isinstance(found, Refused)])  # else it has no log
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_ns // 10**9))
    kept = f"its last command is from {at}" if time_ns else "it has no command"
    typer.echo(
        f"{peer} goes on; {kept}\n"
        "changes that were answered after that may be missing\n"
        f"the other peers get everything from {peer} when they run; each keeps its old log in a folder given-up.N"
    )
    return True
