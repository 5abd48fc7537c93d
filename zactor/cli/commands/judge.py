"""`judge`: checks whether a correct system could have given the answers in a recorded history."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.common import FAILED, OK, STANDARD, USAGE, VIOLATION, JsonOption, print_json, say
from zactor.errors import UserError
from zactor.judges.given_histories import (
    WITH_VALUE,
    beginning_with,
    is_built_in,
    prepared,
    read_history,
    value_of,
    with_gaps,
)
from zactor.judges.history import HistoryFile, Operation, WrongOperation
from zactor.judges.jepsen_workloads import refuse_weak_counter, translated_initial
from zactor.judges.judge import MODEL_NAMES, NAMES, holds_for_prefixes, judge_named, model_named
from zactor.judges.linearizability import STEPS_EACH, STEPS_MAX
from zactor.judges.remarks import initial_value_hint, outcome_counts
from zactor.judges.verdict import Verdict, lines
from zactor.live.interpreter.collector import uncollected
from zactor.topology.plugins.apart import quietly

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
    initial: Annotated[
        str | None,
        typer.Option(
            "--initial", metavar="VALUE", help="The value of each key before its first write, as JSON or a plain text."
        ),
    ] = None,
) -> None:
    """Check a recorded history against a model.

    The exit code is 0 if the history is correct, 3 for a violation, and 1 if the checker cannot decide.

    It cannot decide if no operation was answered, or if nothing that was written was read. It refuses an argument or a
    result that a built-in model would ignore, with the exit code 2. It also says how many operations were answered,
    failed, or have an unknown outcome, and what the history leaves unchecked.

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
        recorded = prepared(recorded, model, level)
        name = model or recorded.model
        with quietly():
            found = model_named(name, Path.cwd()) if name else None
        if initial is not None:
            first_value = translated_initial(recorded, value_of(initial))
            found = beginning_with(first_value, found, name, level)
            judge_it = judge_named(level, steps, Path.cwd(), first_value)
        verdict = judge_it(recorded.operations, found)
        source = context.get_parameter_source("level")
        if recorded.lines is not None and model is None and source is not None and source.name == "DEFAULT":
            refuse_weak_counter(recorded, verdict)
        verdict, remarks = with_gaps(verdict, recorded.operations, found, name, level)
    except WrongOperation as wrong:
        raise UserError(f"{_name_of(file)}:{recorded.line_of(wrong.event)}: {wrong}") from None
    if as_json:
        print_json(_as_object(verdict, recorded, name, level, remarks))
    else:
        typer.echo("\n".join(_report(verdict, recorded, remarks)))
    takes_initial = initial is None and name in WITH_VALUE and is_built_in(level) and level != "converges"
    if takes_initial and (hint := initial_value_hint(recorded.operations, verdict.evidence, name)):
        say(hint)
    if recorded.damage is not None:
        say(f"{recorded.damage}; only the lines before it were judged")
    damaged = recorded.damage is not None and verdict.word != "violation"
    raise typer.Exit(USAGE if damaged else _CODES[verdict.word])


def _report(verdict: Verdict, recorded: HistoryFile, remarks: list[str]) -> list[str]:
    """Return the lines for people: the verdict, and what it rests on."""
    counts = outcome_counts(recorded.operations)
    return [*lines(verdict), f"operations: {counts}", *(f"unchecked: {each}" for each in remarks)]


def _name_of(file: Path) -> str:
    return "standard input" if file == STANDARD else str(file)


def _read(file: Path) -> HistoryFile:
    if file == STANDARD:
        return read_history(sys.stdin.buffer, _name_of(file))
    try:
        with file.open("rb") as lines_of_file:
            return read_history(lines_of_file, _name_of(file))
    except OSError as error:
        raise UserError(f"{file}: cannot be read: {error.strerror}") from None


def _as_object(
    verdict: Verdict, recorded: HistoryFile, model: str, level: str, remarks: list[str]
) -> dict[str, object]:
    return {
        "verdict": verdict.word,
        "because": verdict.because,
        "level": level,
        "model": model,
        "operations": len(recorded.operations),
        "evidence": [_operation(operation) for operation in verdict.evidence],
        "damage": recorded.damage,
        **outcome_counts(recorded.operations)._asdict(),
        "unchecked": remarks,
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
