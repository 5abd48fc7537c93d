"""`state query`: queries durable state in SQL. `cli_output.py` does the work, and is imported only when called."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.client import run
from zactor.cli.common import STANDARD, JsonOption, OutputOption, TimeoutOption, seconds
from zactor.cli.parsing.flags import ONLY, TopologyFlags
from zactor.errors import UserError
from zactor.storage.atomic import is_no_file

FORMATS = ("table", "json", "csv", "sqlite")
BY_SUFFIX = {
    ".txt": "table",
    ".csv": "csv",
    **dict.fromkeys((".json", ".jsonl", ".ndjson"), "json"),
    **dict.fromkeys((".sqlite", ".sqlite3", ".db"), "sqlite"),
}


def query(
    sql: Annotated[
        str | None, typer.Argument(metavar="SQL", help="A SELECT statement of SQLite, or - for standard input.")
    ] = None,
    save: Annotated[
        Path | None, typer.Option("--save", metavar="DIR", help="Query this backup, not a running topology.")
    ] = None,
    form: Annotated[
        str | None,
        typer.Option(
            "--format", metavar="F", help="table, json, csv or sqlite; default: the suffix of -o, or else table."
        ),
    ] = None,
    output: OutputOption = None,
    timeout: TimeoutOption = "5m",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Query durable state in SQL; without SQL, list the tables and their columns.

    Each row shows committed state. In a running topology the rows may be from different moments; in a backup (`--save`)
    they are all from the same one. `-o FILE.sqlite` writes the rows into a table named `result`; without SQL, it writes
    all tables. See: zactor help sql
    """
    from zactor.stateful.sql.cli_output import QueryCommand
    from zactor.stateful.sql.scanning import RunningState
    from zactor.stateful.sql.statement import LENGTH_MAX, SqlStatement

    timeout_s = seconds(timeout)
    file = None if output == STANDARD else output
    form = _format_of(form, file, as_json=as_json)
    if sql == str(STANDARD):
        sql = sys.stdin.buffer.read(4 * LENGTH_MAX + 4).decode(errors="surrogateescape")
    command = QueryCommand(None if sql is None else SqlStatement(sql), form, file, timeout_s)
    if save is None:
        run(lambda client: command.run(RunningState(client, timeout_s)), *flags)
    from zactor.stateful.sql.saved_state import SavedState

    asyncio.run(command.run(SavedState(save)))


def _format_of(form: str | None, file: Path | None, *, as_json: bool) -> str:
    if form is not None and form not in FORMATS:
        raise UserError(f"--format takes {', '.join(FORMATS)}, not {form!r}")
    if as_json and form not in (None, "json"):
        raise UserError(f"--json and --format {form} contradict each other; give one of them")
    if file is not None and (file.is_dir() or not file.parent.is_dir()):
        raise UserError(f"cannot write the output to {file}: name a file in a folder that exists")
    is_stream = file is None or is_no_file(file)
    by_file = "table" if file is None or is_stream else BY_SUFFIX.get(file.suffix.lower())
    form = "json" if as_json else form or by_file
    if form is None:
        raise UserError(f"the format of {file} is unknown; end the name with .csv, .jsonl or .sqlite, or add --format")
    if form == "sqlite" and is_stream:
        raise UserError("the sqlite format needs an output file; add -o FILE.sqlite")
    return form
