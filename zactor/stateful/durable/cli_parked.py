"""Lists, retries and drops the parked messages and runs of a running topology, for `lost` and `workflow`."""

from __future__ import annotations

from functools import partial

import msgspec
import typer

from zactor.cli.client import TopologyClient
from zactor.cli.node_reports import PARKED_COMMANDS, ParkedCommands, ParkedRow, parker_of
from zactor.clients.addresses import node_of
from zactor.clients.node_states import states
from zactor.errors import ActorFailed, ConnectionLost, Failure, Overloaded, Refused, Unhandled, UserError
from zactor.stateful.durable.client import check_durable
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.durable.parked import ParkedMessage
from zactor.stateful.entities.client import shard_addresses
from zactor.stateful.workflows import cli_runs as workflow_runs
from zactor.values.texts.text import one_line


async def give_back(client: TopologyClient, name: str, timeout_s: float, *, drops: bool = False) -> None:
    """Retry the parked message with the id `name`, or drop it. Raises `Refused` if the message stays parked."""
    node = parker_of(name)
    number = name[len(node) + 1 :]
    is_sharded = name[len(node) : len(node) + 1] == "#"
    if not (node and number.isascii() and number.isdecimal() and len(number) < 19):
        text = "is not the id of a parked message, such as counter:1 or carts#7; only parked messages are stored"
        raise UserError(f"{name!r} {text}")
    if is_sharded != (node in client.book.sharded):
        client.ref(node)
        raise UserError(
            f"invalid message id for {node}; expected an id such as {node}{':' if is_sharded else '#'}{number}"
        )
    if not is_sharded:
        check_durable(client, node)
    elif drops and workflow_runs.is_workflow(client, node):
        await workflow_runs.refuse_drop(client, name, timeout_s)
    try:
        await client.ask(name if is_sharded else node, GiveBack(number=int(number), drop=drops), timeout_s)
    except (ActorFailed, Unhandled, Overloaded) as problem:
        raise Refused(f"{name} stays parked: {problem}") from None
    except ConnectionLost as problem:
        raise Refused(
            f"the node {node} stopped during the request, so the message {name} may have been handled, "
            f"or may still be parked. Cause: {problem}"
        ) from None


async def parked_at(client: TopologyClient, node: str, timeout_s: float) -> list[ParkedMessage]:
    """Return the messages that a durable instance has parked, or all shards of a node. Raises `Failure`."""
    ask = partial(client.ask, timeout_s=timeout_s)
    places = await shard_addresses(ask, node) if node in client.book.sharded else [node]
    found = [each for place in places for each in await ask(place, ListAside())]
    return sorted(found, key=lambda each: each.at_ns)


async def parked_rows(client: TopologyClient, address: str, timeout_s: float) -> list[ParkedRow]:
    """Return the rows of `lost` for a durable instance, or for one shard. Raises `Failure`."""
    parked = await client.ask(address, ListAside(), timeout_s)
    return [ParkedRow(**msgspec.structs.asdict(each)) for each in parked]


async def retry_all(client: TopologyClient, address: str, timeout_s: float) -> None:
    """Retry all messages that a node has parked, or that senders have parked for the node. Raises `Refused`."""
    book = client.book
    if not any(_is_within(name, address) for name in (*book.nodes, *book.sharded)):
        client.ref(address)  # raises, unless the address names an entity or a child
    own = [name for name in (*book.sharded, *book.durable) if _is_within(name, address) or name == node_of(address)]
    parked: list[ParkedMessage] = []
    for name in own:
        if name in book.durable:
            check_durable(client, name)
        parked += await parked_at(client, name, timeout_s)
    troubles = []
    others = [name for name in await _possible_parkers(client) if name not in own]
    for name in others:
        try:
            parked += await parked_at(client, name, timeout_s)
        except Failure as problem:
            troubles.append(f"{name} does not answer, so any messages that it has parked were not retried: {problem}")
    meant = [each for each in parked if _is_within(each.target, address) or _is_within(parker_of(each.id), address)]
    refusals = []
    for each in meant:
        try:
            await give_back(client, each.id, timeout_s)
        except Refused as problem:
            refusals.append(str(problem))
        else:
            typer.echo(f"{each.id}: given back")
    if len(refusals) > 1:
        refusals = [f"{refusals[0]}; in all {len(refusals):,} stay parked"]
    if refusals or troubles:
        raise Refused("\n".join([*refusals, *troubles]))
    if not meant:
        typer.echo(f"{one_line(address)}: nothing is parked, neither there nor at a running sender")


async def _possible_parkers(client: TopologyClient) -> list[str]:
    """Return the durable instances and sharded nodes that have parked messages, or that do not answer."""
    book = client.book
    found: dict[str, None] = {}
    for row in (await states(client))[0]:
        node = row["node"].partition("/")[0]
        if row.get("set_aside") or row["state"] in ("hung", "no answer"):
            if node in book.sharded:
                found[node] = None
            elif row["node"] in book.durable:
                found[row["node"]] = None
    return list(found)


def _is_within(name: str, address: str) -> bool:
    """Return whether `name` is `address`, or names a replica, child or entity of that address."""
    return name == address or (":" not in address and name.startswith((f"{address}/", f"{address}:")))


FOR_LOST = PARKED_COMMANDS.provider(
    ParkedCommands(rows=parked_rows, retry=give_back, retry_all=retry_all, drop=partial(give_back, drops=True))
)
