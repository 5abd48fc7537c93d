"""`ask` and `send`: messages to the nodes of a running topology."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from typing import Annotated, Literal

import typer

from zactor.cli.asking import NodeAsker
from zactor.cli.client import TopologyClient, with_client
from zactor.cli.common import (
    JsonOption,
    TimeoutOption,
    seconds,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.cli.parsing.message_args import ExactOption
from zactor.kernel.queries.descriptions import ShownAnswer

app = Commands()

NodeArgument = Annotated[
    str, typer.Argument(metavar="NODE", help="The node to send to, such as greeter, store/0, or the entity carts:ada.")
]
MessageArgument = Annotated[str, typer.Argument(metavar="MESSAGE", help="The class of the message.")]
FieldsArgument = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="FIELD=VALUE...",
        help="The fields of the message. A value @FILE is read from that file; write @@ for a plain @.",
    ),
]
BodyOption = Annotated[
    str | None,
    typer.Option(
        "--body", metavar="JSON", help="All fields as one JSON object, or @FILE; - reads it from standard input."
    ),
]


def show_answers(answers: list[ShownAnswer], as_json: bool) -> None:
    """Print a line for each answer."""
    for answer in answers:
        if answer.text is not None and not as_json:
            typer.echo(answer.text, color=True)  # else typer removes escape sequences from the text for a pipe
        else:
            sys.stdout.write(answer.json + "\n")
    sys.stdout.flush()


@app.command()
def ask(
    node: NodeArgument,
    message: MessageArgument,
    fields: FieldsArgument = None,
    body: BodyOption = None,
    timeout: TimeoutOption = "5s",
    as_json: JsonOption = False,
    is_exact: ExactOption = False,
    level: Annotated[
        Literal["linearizable", "eventual"] | None,
        typer.Option("--level", help="For a query of a machine: how fresh its answer must be."),
    ] = None,
    flags: TopologyFlags = ONLY,
) -> None:
    """Ask a node and print its answer, or a line for each item of a stream.

    The type of a field decides how its value is read. The value @- reads standard input. A FIELD=VALUE overrides the
    same field in --body.

    With @FILE, a bytes field gets the file unchanged. A text field keeps the file's line ends, and the file may have a
    byte order mark or be UTF-16. For other types, such as a secret, trailing line ends are removed.
    """
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> None:
        asker = NodeAsker(client, node, timeout_s, is_exact=is_exact, level=level)
        async with contextlib.aclosing(asker.answers(message, fields or [], body)) as batches:
            async for answers in batches:
                await asyncio.to_thread(show_answers, answers, as_json)  # a full pipe must not stop the heartbeats

    with_client(work, *flags)


@app.command()
def send(
    node: NodeArgument,
    message: MessageArgument,
    fields: FieldsArgument = None,
    body: BodyOption = None,
    timeout: TimeoutOption = "5s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Send a message to a node, and return when its process has received it.

    For an entity, the command returns when the shard has committed the message. Fields are written as for `ask`.
    """
    timeout_s = seconds(timeout)
    with_client(lambda client: NodeAsker(client, node, timeout_s).send(message, fields or [], body), *flags)
