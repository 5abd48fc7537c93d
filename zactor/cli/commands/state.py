"""`state`: shows, saves and restores the state of one durable node."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zactor.cli.client import TopologyClient, run
from zactor.cli.common import FAILED, STANDARD, JsonOption, TimeoutOption, seconds, to_json
from zactor.cli.flags import ONLY, Commands, TopologyFlags
from zactor.cli.message_args import ExactOption
from zactor.durability.export import attributes_of, exact_attributes_of, pieces_of, read_copy
from zactor.durability.messages import AdoptState, GetCopy
from zactor.errors import AskTimeout, ConnectionLost, Corrupt, OutcomeUnknown, Refused, UserError
from zactor.storage.atomic import is_no_file, write_output
from zactor.units import format_size
from zactor.values.words import plain

app = Commands(no_args_is_help=True)

NodeArgument = Annotated[str, typer.Argument(metavar="NODE", help="A durable node, such as counter or parser/0.")]
FileArgument = Annotated[
    Path | None, typer.Argument(metavar="FILE", help="Default: NODE.state. - is standard input or output.")
]


@app.callback()
def state() -> None:
    """Show, save, restore or adopt the state of a durable node."""


@app.command()
def get(
    node: NodeArgument,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    is_exact: ExactOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Show the attributes of a durable node, with all rows of its tables."""
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> None:
        entries = read_copy(await copy_of(client, node, timeout_s))
        text = to_json(exact_attributes_of(entries) if is_exact else plain(attributes_of(entries)))
        sys.stdout.write((text if as_json else msgspec.json.format(text)) + "\n")

    run(work, *flags)


@app.command()
def save(
    node: NodeArgument, file: FileArgument = None, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """Write the attributes and timers of a durable node to a file."""
    timeout_s, path = seconds(timeout), file or _file_of(node)
    if path == STANDARD and sys.stdout.isatty():
        raise UserError(f"a state is no text; send it to a file or a program: zactor state save {node} - > FILE")

    async def work(client: TopologyClient) -> None:
        content = await copy_of(client, node, timeout_s)
        if path == STANDARD:
            sys.stdout.buffer.write(content)
            return
        try:
            write_output(path, [content])
        except OSError as problem:
            raise UserError(f"{path}: cannot be written: {problem.strerror}") from None
        typer.echo(f"{node}: saved {format_size(len(content))} in {path}", err=is_no_file(path))

    run(work, *flags)


@app.command()
def restore(
    node: NodeArgument,
    file: FileArgument = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before the state is replaced.")] = False,
    timeout: TimeoutOption = "30s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Replace the attributes and timers of a running durable node by those of a file.

    Messages that it has taken since then do not come again, and those that it has told still arrive.
    """
    timeout_s, path = seconds(timeout), file or _file_of(node)
    source = "standard input" if path == STANDARD else path
    if path == STANDARD and sys.stdin.isatty():
        raise UserError(f"standard input is a terminal; give a file, as in: zactor state restore {node} - < FILE")
    try:
        content = sys.stdin.buffer.read() if path == STANDARD else path.read_bytes()
        read_copy(content)
    except OSError as problem:
        raise UserError(f"{path}: cannot be read: {problem.strerror}") from None
    except Corrupt as problem:
        raise UserError(f"{source}: {problem}") from None
    if not yes and not sys.stdin.isatty():
        raise UserError(f"this replaces the state of {node}; add --yes if that is meant")
    if not yes and not typer.confirm(f"Replace the state of {node}?", err=True):
        raise typer.Exit(FAILED)

    async def work(client: TopologyClient) -> None:
        check_durable(client, node)
        try:
            for piece in pieces_of(content):
                await client.ask(node, piece, timeout_s)
        except Refused as problem:
            raise Refused(f"{node} keeps the state that it has: {problem}") from None
        except (AskTimeout, ConnectionLost) as problem:
            raise OutcomeUnknown(f"{node} has its old state or all of the new one; try again: {problem}") from None
        typer.echo(f"{node}: restored from {source}")

    run(work, *flags)


def check_durable(client: TopologyClient, node: str) -> None:
    """Raise `UserError` unless this is a durable node that is meant to run."""
    client.ref(node)
    if node not in client.book.durable:
        others = ", ".join(client.book.durable[:10]) or "none"
        raise UserError(f"{node} is not durable, see `zactor help durable`; the durable nodes are: {others}")
    if node in client.book.stopped:
        raise UserError(f"{node} is stopped; start it first: zactor start {node}")


@app.command()
def adopt(node: NodeArgument, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY) -> None:
    """Go on with the state of a degraded durable node, although a peer knows a later one."""
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> None:
        check_durable(client, node)
        await client.ask(node, AdoptState(), timeout_s)
        typer.echo(f"{node}: goes on with the state that it has")

    run(work, *flags)


async def copy_of(client: TopologyClient, node: str, timeout_s: float) -> bytes:
    """Return a copy of a node's state. Raises `UserError`, and what an ask does."""
    check_durable(client, node)
    content = bytearray()
    while True:
        piece, size = await client.ask(node, GetCopy(offset=len(content)), timeout_s)
        content += piece
        if len(content) >= size:
            return bytes(content)


def _file_of(node: str) -> Path:
    return Path(f"{node.replace('/', '.')}.state")
