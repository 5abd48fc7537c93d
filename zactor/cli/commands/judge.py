"""`judge`: checks whether a correct system could have given the answers in a recorded history."""

from __future__ import annotations

import itertools
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from zactor.cli.common import FAILED, OK, STANDARD, USAGE, VIOLATION, JsonOption, print_json, say
from zactor.errors import UserError
from zactor.judges.history import HistoryFile, Operation, WrongOperation, read
from zactor.judges.jepsen import is_jepsen, read_jepsen
from zactor.judges.jepsen_workloads import for_convergence, refuse_weak_counter, translated
from zactor.judges.judge import BOUNDED, MODEL_NAMES, NAMES, holds_for_prefixes, judge_named, model_named
from zactor.judges.linearizability import STEPS_EACH, STEPS_MAX
from zactor.judges.verdict import Verdict, lines
from zactor.live.collector import uncollected
from zactor.plugins.apart import quietly
from zactor.values.text import decode_text, lines_of

app = typer.Typer()

_CODES = {"ok": OK, "violation": VIOLATION, "unknown": FAILED}


@app.command()
def judge(
    context: typer.Context,
    file: Annotated[
        Path, typer.Argument(metavar="HISTORY", help="A recorded history; - reads it from standard input.")
    ],
    model: Annotated[
        str | None,
        typer.Option(
            "--model",
            metavar="MODEL",
            help=f"The model of a correct system: {', '.join(MODEL_NAMES)}, the model of a kind, or ./file.py:Model. "
            "By default the history names it.",
        ),
    ] = None,
    level: Annotated[
        str, typer.Option("--level", metavar="LEVEL", help=f"The consistency level to check: {', '.join(NAMES)}.")
    ] = "linearizable",
    steps: Annotated[
        int | None,
        typer.Option(
            "--steps",
            metavar="COUNT",
            min=1,
            help=f"Give up after this many search steps. The default is {STEPS_MAX}, or {STEPS_EACH} per operation if "
            "that is more.",
        ),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Check a recorded history against a model.

    The exit code is 0 if the history is correct, 3 for a violation, and 1 if the checker cannot decide.

    If the file is damaged, the lines before the damage are checked. If they have no violation, the exit code is 2.

    The history may also be one of Jepsen or Maelstrom, in EDN or JSON. For the model list-append, the level
    linearizable means strict-serializable.
    """
    with quietly():
        judge_it = judge_named(level, steps, Path.cwd())
    with uncollected():  # a long history has millions of objects, and none of them is garbage
        recorded = _read(file)
    if recorded.damage is not None and not holds_for_prefixes(level):
        raise UserError(
            f"{recorded.damage}. The history cannot be read past this point, and the consistency check for {level!r} "
            "needs a complete history"
        )
    try:
        recorded = _prepared(recorded, model, level)
        name = model or recorded.model
        with quietly():
            found = model_named(name, Path.cwd()) if name else None
        verdict = judge_it(recorded.operations, found)
        source = context.get_parameter_source("level")
        if recorded.lines is not None and model is None and source is not None and source.name == "DEFAULT":
            refuse_weak_counter(recorded, verdict)
    except WrongOperation as wrong:
        raise UserError(f"{_name_of(file)}:{recorded.line_of(wrong.event)}: {wrong}") from None
    if as_json:
        print_json(_as_object(verdict, recorded, name, level))
    else:
        typer.echo("\n".join(lines(verdict)))
    if recorded.damage is not None:
        say(f"{recorded.damage}; only the lines before it were judged")
    damaged = recorded.damage is not None and verdict.word != "violation"
    raise typer.Exit(USAGE if damaged else _CODES[verdict.word])


def _prepared(recorded: HistoryFile, model: str | None, level: str) -> HistoryFile:
    """Translate a history of Jepsen for zactor's own models and judges. Those of a user get Jepsen's values."""
    is_built_in = model in (None, *MODEL_NAMES) and (level in NAMES or level.startswith(BOUNDED))
    if recorded.lines is None or not is_built_in:
        return recorded
    if level == "converges":  # it compares the final reads of any workload
        return replace(recorded, operations=for_convergence(recorded.operations))
    return translated(recorded, model)


def _name_of(file: Path) -> str:
    return "standard input" if file == STANDARD else str(file)


def _read(file: Path) -> HistoryFile:
    if file == STANDARD:
        return _read_lines(sys.stdin.buffer, _name_of(file))
    try:
        with file.open("rb") as lines_of_file:
            return _read_lines(lines_of_file, _name_of(file))
    except OSError as error:
        raise UserError(f"{file}: cannot be read: {error.strerror}") from None


def _read_lines(lines_of_file: Iterable[bytes], name: str) -> HistoryFile:
    """Read a history of zactor or of Jepsen. The first line with any text shows which of them it is."""
    rest = lines_of(lines_of_file)
    head = []
    for line in rest:
        head.append(line)
        if line.strip():
            break
    whole = itertools.chain(head, rest)
    return read_jepsen(decode_text(b"".join(whole), name), name) if is_jepsen(head[-1]) else read(whole, name)


def _as_object(verdict: Verdict, recorded: HistoryFile, model: str, level: str) -> dict[str, object]:
    return {
        "verdict": verdict.word,
        "because": verdict.because,
        "level": level,
        "model": model,
        "operations": len(recorded.operations),
        "evidence": [_operation(operation) for operation in verdict.evidence],
        "damage": recorded.damage,
    }


def _operation(operation: Operation) -> dict[str, object]:
    call = operation.call
    return {
        "id": operation.id,
        "client": operation.client,
        "function": call.function,
        "key": call.key,
        "arguments": call.arguments,
        "outcome": operation.outcome,
        "result": call.result,
        "invoked_ns": operation.invoked_ns,
        "ended_ns": operation.ended_ns,
    }
