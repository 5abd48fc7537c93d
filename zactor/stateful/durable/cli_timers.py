"""`state timers`: lists and removes the stored timers of a durable node, without the node's code."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from functools import partial
from typing import Annotated

import typer

from zactor.cli.client import TopologyClient, run
from zactor.cli.common import JsonOption, TimeoutOption, confirm, print_json, print_table, say, seconds
from zactor.cli.flags import ONLY, TopologyFlags
from zactor.clients.addresses import node_of
from zactor.errors import Refused, Unhandled, UserError
from zactor.home.folders import command_name
from zactor.jobs.cron import local_time
from zactor.stateful.checks.entity_shapes import entities_in
from zactor.stateful.durable.client import copy_of, instances_of
from zactor.stateful.durable.entries import name_of
from zactor.stateful.durable.export import read_copy
from zactor.stateful.durable.messages import RemoveTimers
from zactor.stateful.durable.timers import BY_PERMIT_NS, CANCELLED, DECLARED, ONCE, Timer, timers_in
from zactor.stateful.entities.client import raise_for_damage, shard_addresses
from zactor.stateful.entities.messages import NoSuchEntity, ReadEntities
from zactor.stateful.workflows import cli_runs as workflow_runs
from zactor.units import format_duration
from zactor.values.phrases import counted
from zactor.values.text import did_you_mean, one_line


def timers(
    node: Annotated[str, typer.Argument(metavar="NODE", help="A durable or keyed node, or one entity: carts:ada.")],
    remove: Annotated[
        str | None, typer.Option("--remove", metavar="MESSAGE", help="Remove the timers with a message of this class.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before timers are removed.")] = False,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """List the stored timers of a node, or remove those of a class that you want to delete.

    The node's code does not run for this, so the class may be gone already. A timer that `on_start` declares by `every`
    is not removed: it ends when the code no longer declares it.
    """
    timeout_s = seconds(timeout)
    if remove is not None and not yes:
        what = f"all timers of {one_line(node)} with {one_line(remove)}"
        confirm(f"Remove {what}?", f"this removes {what}; add --yes if that is meant")

    async def work(client: TopologyClient) -> None:
        if workflow_runs.is_workflow(client, node_of(node)):
            raise UserError(f"the timers of {node_of(node)} belong to its runs; see: {command_name()} workflow list")
        damage: list[str] = []
        found = [each async for each in _stored_timers(client, node, timeout_s, damage)]
        if remove is None:
            _show(found, as_json=as_json)
        else:
            await _remove(client, node, found, remove, timeout_s, as_json=as_json)
        raise_for_damage(node, damage)

    run(work, *flags)


def schedule_of(timer: Timer) -> dict[str, str]:
    """Return when a timer fires, for people."""
    if timer.line:
        return {"due": local_time(timer.cron, timer.due_ns).isoformat(), "cron": timer.line, "zone": timer.zone}
    if timer.due_ns == BY_PERMIT_NS:
        return {"step": timer.queued_step.step, "limit": timer.queued_step.limit}
    due = {"due": datetime.fromtimestamp(timer.due_ns // 10**9, UTC).isoformat()}
    return due if timer.sort == ONCE else due | {"every": format_duration(timer.span_ns)}


def _show(found: list[tuple[str, Timer]], *, as_json: bool) -> None:
    rows = [{"address": address, "message": name_of(timer.kept)} | schedule_of(timer) for address, timer in found]
    if as_json:
        for row in rows:
            print_json(row)
    elif rows:
        cells = ([row["address"], row["message"], row["due"], row.get("every") or row.get("cron", "-")] for row in rows)
        print_table(("ADDRESS", "MESSAGE", "DUE", "EVERY"), cells)
    else:
        say("no timer is stored")


async def _remove(
    client: TopologyClient, node: str, found: list[tuple[str, Timer]], message: str, timeout_s: float, *, as_json: bool
) -> None:
    known = Counter(name_of(timer.kept) for _, timer in found)
    if message not in known:
        others = f" Its timers have: {', '.join(sorted(known))}." if known else ""
        say(f"{one_line(node)} has no timer with {one_line(message)}.{did_you_mean(message, known) or others}")
    meant = [(address, timer) for address, timer in found if name_of(timer.kept) == message]
    count = 0
    for address in dict.fromkeys(address for address, timer in meant if timer.sort < DECLARED):
        try:
            count += await client.ask(address, RemoveTimers(message=message), timeout_s)
        except Unhandled:
            whole = node_of(node)
            raise Refused(f"{whole} runs an older zactor; first: {command_name()} restart {whole}") from None
    if declared := sum(timer.sort >= DECLARED for _, timer in meant):
        say(f"{declared:,} stay, since `on_start` declares them; they end when you remove that `every`")
    if as_json:
        print_json({"node": node, "message": message, "removed": count})
    else:
        typer.echo(f"{one_line(node)}: {counted(count, 'timer')} removed")


async def _stored_timers(
    client: TopologyClient, node: str, timeout_s: float, damage: list[str]
) -> AsyncIterator[tuple[str, Timer]]:
    """Yield the timers that the user's code has set, each with the address of its actor."""
    async for address, copy in _copies(client, node, timeout_s, damage):
        for timer in sorted(timers_in(read_copy(copy)).values()):
            if timer.sort != CANCELLED and timer.is_of_user:
                yield address, timer


async def _copies(
    client: TopologyClient, node: str, timeout_s: float, damage: list[str]
) -> AsyncIterator[tuple[str, bytes]]:
    """Yield the address and a copy of each actor that `node` means, and that may have timers."""
    if not client.book.sharded.get(node):
        for name in instances_of(client, node):
            yield name, await copy_of(client, name, timeout_s)
        return
    ask = partial(client.ask, timeout_s=timeout_s)
    for shard in await shard_addresses(ask, node):
        start = b""
        while True:
            page = await ask(shard, ReadEntities(start=start, skips_damage=True))
            damage += filter(None, [page.damage])
            for key, _, copy in entities_in(page.rows, page.shared):
                yield f"{node}:{key}", copy
            if page.large:
                with contextlib.suppress(NoSuchEntity):  # it was erased meanwhile
                    yield f"{node}:{page.large}", await copy_of(client, f"{node}:{page.large}", timeout_s)
            start = page.start
            if not start:
                break
