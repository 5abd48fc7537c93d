"""`state drain`: moves shards off processes where no launcher does that, as before a Kubernetes pod is removed."""

from __future__ import annotations

from typing import Annotated

import typer

from zactor.cli.client import TopologyClient, run
from zactor.cli.common import TimeoutOption, say, seconds
from zactor.cli.parsing.flags import ONLY, TopologyFlags
from zactor.errors import UserError
from zactor.message import Message
from zactor.replication.members.resizing import MayGo, ResizeVerdict, Welcome
from zactor.stateful.entities.copies import DrainProcesses


def drain(
    names: Annotated[list[str], typer.Argument(metavar="PROCESS...", help="Replicas with shards, such as carts/4.")],
    is_check: Annotated[bool, typer.Option("--check", help="Change nothing; fail unless they are drained.")] = False,
    is_undo: Annotated[bool, typer.Option("--undo", help="End the drain, and move copies back to them.")] = False,
    timeout: TimeoutOption = "30s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Move all copies of shards away from replicas, before their pods are removed.

    `up` does this by itself. The command goes on as long as it makes progress.
    """
    from zactor.deploys.rollout.resizer import Resizer  # slow to import

    patience_s = seconds(timeout)
    if is_check and is_undo:
        raise UserError("give either --check or --undo, not both")

    async def work(client: TopologyClient) -> None:
        def replicas(node: str) -> dict[str, str]:
            return {name: "" for name in client.book.nodes if name.partition("/")[0] == node}

        by_node: dict[str, tuple[str, ...]] = {}
        for name in dict.fromkeys(names):
            node = name.partition("/")[0]
            if node not in client.book.sharded or name not in replicas(node):
                known = ", ".join(each for sharded in client.book.sharded for each in replicas(sharded)) or "none"
                raise UserError(f"{name!r} is not a replica of a keyed or replicated node; choose from: {known}")
            by_node[node] = (*by_node.get(node, ()), name)
        resizer = Resizer(lambda: client.book, replicas, say, patience_s, ())
        try:
            for node, own in by_node.items():
                for message in _messages(own, is_check=is_check, is_undo=is_undo):
                    verdict = await resizer.poll(node, message)
                    if verdict.word != "yes":
                        raise UserError(
                            f"{', '.join(own)}: not {'refilled' if is_undo else 'drained'}\n  {verdict.text}"
                        )
                    if verdict.text:
                        say(verdict.text)
                typer.echo(f"{', '.join(own)}: {'refilled' if is_undo else 'drained'}")
        finally:
            await resizer.close()

    run(work, *flags)


def _messages(names: tuple[str, ...], *, is_check: bool, is_undo: bool) -> list[Message[ResizeVerdict]]:
    if is_undo:
        return [Welcome(coming=names)]
    drained = DrainProcesses(going=names, only_asks=is_check)
    return [drained] if is_check else [MayGo(going=names), drained]
