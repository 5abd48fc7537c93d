"""`state upgrade`: rewrites the stored entities or runs of a node, so that the code can drop its old names."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from zactor.cli.client import TopologyClient, run
from zactor.cli.common import FAILED, OK, JsonOption, TimeoutOption, print_json, say, seconds
from zactor.cli.flags import ONLY, TopologyFlags
from zactor.clients.addresses import node_of
from zactor.errors import Failure, OutcomeUnknown, Refused, Unhandled, UserError
from zactor.home.folders import command_name
from zactor.plugins.progress import ProgressLine
from zactor.stateful.checks.rewriting import UpgradeProgress, upgrade_node
from zactor.stateful.durable.client import check_durable, instances_of
from zactor.stateful.entities.cli_shards import check_started
from zactor.values.text import one_line


def upgrade(
    node: Annotated[str, typer.Argument(metavar="NODE", help="A keyed node or a workflow, such as carts.")],
    timeout: TimeoutOption = "60s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Rewrite all entities or runs of a node with its present classes, while calls go on.

    Afterwards you can remove `was`, old names, and the `upgrade` from older versions. The command continues as long as
    each shard answers within the timeout. If it was interrupted, run it again.
    """
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> int:
        if not _has_entities(client, node):
            if as_json:
                print_json(UpgradeProgress(node, stored=1, seen=1, is_done=True))
            else:
                typer.echo(f"{node}: nothing to do, since its state is rewritten whenever it starts with new code")
            return OK
        line = ProgressLine()
        try:
            async for progress in upgrade_node(partial(client.ask, timeout_s=timeout_s), node):
                line.show(f"{progress.node}: {progress.seen:,} of {progress.stored:,} done")
        except Unhandled:
            raise Refused(f"{node} runs an older zactor; first: {command_name()} restart {node}") from None
        except Failure as problem:
            hint = "what was rewritten stays so, and the same command does the rest"
            raise OutcomeUnknown(f"{node} is not wholly upgraded: {problem}; {hint}") from None
        finally:
            line.clear()
        _report(progress, as_json=as_json)
        return FAILED if progress.failed else OK

    run(work, *flags)


def _has_entities(client: TopologyClient, node: str) -> bool:
    """Return whether a node has shards. Raises `UserError` unless the name is that of a running durable node."""
    whole = node_of(node).partition("/")[0]
    if whole not in client.book.sharded:
        for name in instances_of(client, node):
            check_durable(client, name)
        return False
    if whole != node:
        raise UserError(f"{one_line(node)} is only a part of {whole}: write {whole}")
    check_started(client, node)
    return True


def _report(progress: UpgradeProgress, *, as_json: bool) -> None:
    node = progress.node
    if as_json:
        print_json(progress)
        return
    typer.echo(f"{node}: {progress.seen:,} stored, {progress.rewritten:,} rewritten")
    for key, because in progress.examples.items():
        address = f"{node}:{key}" if key else node
        say(f"{one_line(address)}: {because}")
    if progress.failed:
        rest = "" if progress.is_done else ", and the rest was not tried"
        hint = "keep the old names; correct the code or erase these, and call the command again"
        say(f"{progress.failed:,} could not be rewritten{rest}: {hint}")
