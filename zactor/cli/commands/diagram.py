"""`diagram`: draws a sequence diagram of a message with its causes and effects, or of a time span."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Annotated

import typer

from zactor.cli.commands.trace import number_of, root_of
from zactor.cli.common import (
    DirOption,
    NodeOption,
    OutputOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    say,
)
from zactor.cli.output import terminal
from zactor.cli.output.waterfall import screen_columns
from zactor.cli.parsing.run_args import need_numpy, place_of, read_run, times_of, write_pieces
from zactor.debug.request.folding import folded
from zactor.debug.request.reading import read_request
from zactor.debug.request.sentences import folds_text
from zactor.errors import UserError
from zactor.topology.model import is_like

app = typer.Typer()

ROWS_MAX = 17
"""The most messages in a folded diagram. With their answers, they fill a screen of 40 lines."""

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
    is_whole: Annotated[bool, typer.Option("--all", help="Neither fold nor narrow a diagram in text.")] = False,
) -> None:
    """Draw a sequence diagram of a message with its causes and effects, or of a time span.

    As text on standard output, the diagram fits the terminal, and a request is folded as in `trace`. With --since,
    --until or -n, nothing is folded. Files and the other formats are always whole.
    """
    need_numpy()
    from zactor.debug.display.diagram_steps import MESSAGES_MAX, steps_of, steps_of_request
    from zactor.view.diagram import FORMATS, as_text

    form = form or SUFFIXES.get(output.suffix if output else "", "text")
    if form not in FORMATS:
        raise UserError(f"--format takes {', '.join(FORMATS)}, not {form!r}")
    whole = read_run(*place_of(run, topology, folder))
    is_fitted = form == "text" and not is_whole and (output is None or str(output) == "-")
    columns = screen_columns()
    request = None
    if message:
        number = number_of(whole.traces, message, [])
        request = read_request(whole.traces, root_of(whole.traces, message, number), number)
    if is_fitted and request and not (since or until or node):
        waterfall = folded(request, ROWS_MAX)
        lines = list(as_text(steps_of_request(whole, waterfall), columns))
        if waterfall.folds:
            lines += terminal.wrapped(f"folded: {folds_text(waterfall.folds)}; --all shows them", columns, "  ")
        write_pieces((f"{line}\n".encode() for line in lines), output)
        return
    messages = whole.messages
    first_ns, last_ns = times_of(whole, since, until)
    within = messages.sent_between(first_ns, last_ns)
    chosen: Iterable[int]
    if request:
        which = "nearest"
        nearest = sorted(request.messages, key=lambda each: abs(each.depth - request.subject.depth))
        chosen = (row for each in nearest for row in messages.find(each.id, each.target)[:1])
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
    steps = steps_of(whole, rows[:MESSAGES_MAX])
    drawn = as_text(steps, columns) if is_fitted else FORMATS[form](steps)
    write_pieces((f"{line}\n".encode() for line in drawn), output)
