"""`diagram`: draws a sequence diagram of a message with its causes and effects, or of a time span."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Annotated

import typer

from zactor.cli.common import (
    DirOption,
    NodeOption,
    OutputOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    is_like,
    say,
)
from zactor.cli.run_args import need_numpy, place_of, read_run, times_of, write_pieces
from zactor.errors import UserError

app = typer.Typer()

SUFFIXES = {".svg": "svg", ".mmd": "mermaid"}


@app.command()
def diagram(
    message: Annotated[
        str | None,
        typer.Argument(
            metavar="MESSAGE", help="A message id such as 4.1.17, or a class name for the last message of that class."
        ),
    ] = None,
    since: SinceOption = None,
    until: UntilOption = None,
    node: NodeOption = None,
    form: Annotated[
        str | None,
        typer.Option(
            "--format",
            metavar="F",
            help="text, mermaid or svg. The default follows from the file name of -o, or is text.",
        ),
    ] = None,
    output: OutputOption = None,
    topology: TopologyOption = None,
    run: RunOption = "latest",
    folder: DirOption = None,
) -> None:
    """Draw a sequence diagram of a message with its causes and effects, or of a time span."""
    need_numpy()
    from zactor.view.diagram import FORMATS, MESSAGES_MAX, related, steps_of

    form = form or SUFFIXES.get(output.suffix if output else "", "text")
    if form not in FORMATS:
        raise UserError(f"--format takes {', '.join(FORMATS)}, not {form!r}")
    whole = read_run(place_of(run, topology, folder)[1])
    messages = whole.messages
    first_ns, last_ns = times_of(whole, since, until)
    within = range(messages.sent.searchsorted(first_ns), messages.sent.searchsorted(last_ns, "right"))
    chosen: Iterable[int]
    if message:
        which = "nearest"
        chosen = related(whole, whole.rows_of(message))
    elif since:
        which = "first"
        chosen = within
    else:
        which = "last"
        chosen = within[::-1]
    actors = {index for index, name in enumerate(messages.names) if is_like(name, node)}
    fitting = (row for row in chosen if row in within and {messages.sender[row], messages.target[row]} & actors)
    rows = list(islice(fitting, MESSAGES_MAX + 1))
    if not rows:
        times = f"from {whole.clock(whole.first_ns)} to {whole.clock(whole.last_ns)}"
        raise UserError(
            f"cannot draw a diagram, because no message matches. The run {whole.folder.name} has {len(messages):,} "
            f"messages, {times}, between the nodes {', '.join(whole.nodes)}"
        )
    if len(rows) > MESSAGES_MAX:
        say(f"only the {which} {MESSAGES_MAX} messages are drawn; choose with --since, --until or -n")
    write_pieces((f"{line}\n".encode() for line in FORMATS[form](steps_of(whole, rows[:MESSAGES_MAX]))), output)
