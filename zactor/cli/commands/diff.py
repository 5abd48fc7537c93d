"""`diff`: the first event in which two runs differ."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from zactor.cli.common import DIFFERS, OK, DirOption, JsonOption, TopologyOption, print_json
from zactor.cli.parsing.run_args import need_numpy, place_of, read_run
from zactor.values.texts.text import harmless

app = typer.Typer()

TEXT_LENGTH_MAX = 300


@app.command()
def diff(
    first: Annotated[
        str,
        typer.Argument(
            metavar="RUN", help="The first run: its id, its folder, latest, or a failure that `sim` has saved."
        ),
    ],
    second: Annotated[str, typer.Argument(metavar="RUN", help="The run to compare it with.")],
    topology: TopologyOption = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> int:
    """Show the first event in which two runs differ. The exit code is 4 if they differ."""
    need_numpy()
    from zactor.debug.runs.diff import first_difference

    runs = [read_run(*place_of(word, topology, folder)) for word in (first, second)]
    found = first_difference(*runs)
    if as_json:
        print_json({"difference": found})
    elif found is None and not any(node.is_recorded for run in runs for node in run.nodes.values()):
        sys.stdout.write("no difference in logs; messages and answers were not compared, since none were recorded\n")
    elif found is None:
        sys.stdout.write(f"no difference in messages ({len(runs[0].messages):,}), answers and logs\n")
    else:
        lines = [f"the runs first differ at {found.node}, in its {found.sort} number {found.same + 1:,}"]
        for run, side in zip(runs, (found.first, found.second), strict=True):
            does = f"{run.clock(side.at_ns)}  {side.does[:TEXT_LENGTH_MAX]}  {side.id}" if side else "has no such event"
            lines.append(f"  {run.folder.name}  {does}".rstrip())
        sys.stdout.writelines(f"{harmless(line)}\n" for line in [*lines, *found.changes()])
    return OK if found is None else DIFFERS
