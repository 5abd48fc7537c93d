"""`judge`: checks whether a correct system could have given the answers in a recorded history."""

from __future__ import annotations

import copy
import itertools
import json
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from zactor.cli.common import FAILED, OK, STANDARD, USAGE, VIOLATION, JsonOption, print_json, say
from zactor.errors import UserError
from zactor.judges.history import HistoryFile, Operation, WrongOperation, frozen, read
from zactor.judges.jepsen import is_jepsen, read_jepsen
from zactor.judges.jepsen_workloads import for_convergence, refuse_weak_counter, translated, translated_initial
from zactor.judges.judge import BOUNDED, MODEL_NAMES, NAMES, holds_for_prefixes, judge_named, model_named
from zactor.judges.linearizability import STEPS_EACH, STEPS_MAX
from zactor.judges.models import BUILT_IN, Model
from zactor.judges.remarks import initial_value_hint, outcome_counts, unchecked, why_unjudged
from zactor.judges.sessions import GUARANTEES
from zactor.judges.transactions.isolation import ISOLATION_LEVELS
from zactor.judges.transactions.lists import ListAppendModel
from zactor.judges.verdict import Verdict, lines
from zactor.live.interpreter.collector import uncollected
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import quietly
from zactor.values.texts.text import decode_text, lines_of

app = typer.Typer()

_CODES = {"ok": OK, "violation": VIOLATION, "unknown": FAILED}

_WITH_VALUE = ("register", "cas", "kv", "counter")
"""The built-in models whose state is a single value, which --initial can set."""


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
        recorded = _prepared(recorded, model, level)
        name = model or recorded.model
        with quietly():
            found = model_named(name, Path.cwd()) if name else None
        if initial is not None:
            first_value = translated_initial(recorded, _value_of(initial))
            found = _beginning_with(first_value, found, name, level)
            judge_it = judge_named(level, steps, Path.cwd(), first_value)
        verdict = judge_it(recorded.operations, found)
        source = context.get_parameter_source("level")
        if recorded.lines is not None and model is None and source is not None and source.name == "DEFAULT":
            refuse_weak_counter(recorded, verdict)
        verdict, remarks = _with_gaps(verdict, recorded.operations, found, name, level)
    except WrongOperation as wrong:
        raise UserError(f"{_name_of(file)}:{recorded.line_of(wrong.event)}: {wrong}") from None
    if as_json:
        print_json(_as_object(verdict, recorded, name, level, remarks))
    else:
        typer.echo("\n".join(_report(verdict, recorded, remarks)))
    takes_initial = initial is None and name in _WITH_VALUE and _is_built_in(level) and level != "converges"
    if takes_initial and (hint := initial_value_hint(recorded.operations, verdict.evidence, name)):
        say(hint)
    if recorded.damage is not None:
        say(f"{recorded.damage}; only the lines before it were judged")
    damaged = recorded.damage is not None and verdict.word != "violation"
    raise typer.Exit(USAGE if damaged else _CODES[verdict.word])


def _value_of(written: str) -> Any:
    """Return the value of --initial, as a history holds it."""
    try:
        return None if written == "nil" else frozen(json.loads(written))
    except ValueError:
        return written


def _beginning_with(value: Any, model: Model | None, name: str, level: str) -> Model | None:
    """Return a copy of a model with another initial state. Raises `UserError` where that would have no effect."""
    if not _is_built_in(level) or level in ISOLATION_LEVELS:
        raise UserError(f"--initial has no effect on the judge {level}; leave it out")
    if name in MODEL_NAMES and name not in _WITH_VALUE:
        raise UserError(f"the model {name} always begins empty; --initial is for {', '.join(_WITH_VALUE)} and your own")
    if name == "counter" and type(value) not in (int, float):
        raise UserError(f"--initial takes a number for the model counter, found {json.dumps(value)}")
    changed = copy.copy(model)
    try:
        if changed is not None:
            changed.initial = value
    except AttributeError:
        raise UserError(f"--initial cannot change the attribute `initial` of the model {name}; set it there") from None
    return changed


def _is_built_in(level: str) -> bool:
    return level in NAMES or level.startswith(BOUNDED)


def _with_gaps(
    verdict: Verdict, operations: list[Operation], model: Model | None, name: str, level: str
) -> tuple[Verdict, list[str]]:
    """Return the verdict, which is not `ok` if nothing could have been found, and the sentences about further gaps."""
    is_isolation = level in ISOLATION_LEVELS and level not in registry.judges()
    is_by_model = level in ("linearizable", "sequential") or level.startswith(BOUNDED)
    are_transactions = is_isolation or (is_by_model and isinstance(model, ListAppendModel))
    is_known = are_transactions or level in ("session", *GUARANTEES) or (is_by_model and name in BUILT_IN)
    if (
        verdict.word == "ok"
        and is_known
        and (gap := why_unjudged(operations, level, are_transactions=are_transactions))
    ):
        verdict = Verdict("unknown", gap)
    follows_times = is_by_model and not (are_transactions and level == "linearizable")
    return verdict, list(unchecked(operations, follows_times=follows_times))


def _report(verdict: Verdict, recorded: HistoryFile, remarks: list[str]) -> list[str]:
    """Return the lines for people: the verdict, and what it rests on."""
    counts = outcome_counts(recorded.operations)
    return [*lines(verdict), f"operations: {counts}", *(f"unchecked: {each}" for each in remarks)]


def _prepared(recorded: HistoryFile, model: str | None, level: str) -> HistoryFile:
    """Translate a history of Jepsen for zactor's own models and judges. Those of a user get Jepsen's values."""
    is_built_in = model in (None, *MODEL_NAMES) and _is_built_in(level)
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
    rest = lines_of(lines_of_file, name)
    head = []
    for line in rest:
        head.append(line)
        if line.strip():
            break
    whole = itertools.chain(head, rest)
    return read_jepsen(decode_text(b"".join(whole), name), name) if is_jepsen(head[-1]) else read(whole, name)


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
