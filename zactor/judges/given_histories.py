"""Reads the history that a user gives to `zactor judge`, and limits a verdict to what that history can show."""

from __future__ import annotations

import copy
import itertools
import json
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from zactor.errors import UserError
from zactor.judges.history import HistoryFile, Operation, frozen, read
from zactor.judges.jepsen import is_jepsen, read_jepsen
from zactor.judges.jepsen_workloads import for_convergence, translated
from zactor.judges.judge import BOUNDED, MODEL_NAMES, NAMES
from zactor.judges.models import BUILT_IN, Model
from zactor.judges.remarks import unchecked, why_unjudged
from zactor.judges.sessions import GUARANTEES
from zactor.judges.transactions.isolation import ISOLATION_LEVELS
from zactor.judges.transactions.lists import ListAppendModel
from zactor.judges.verdict import Verdict
from zactor.topology.plugins import registry
from zactor.values.texts.text import decode_text, lines_of

WITH_VALUE = ("register", "cas", "kv", "counter")
"""The built-in models whose state is a single value, which --initial can set."""


def value_of(written: str) -> Any:
    """Return the value of --initial, as a history holds it."""
    try:
        return None if written == "nil" else frozen(json.loads(written))
    except ValueError:
        return written


def beginning_with(value: Any, model: Model | None, name: str, level: str) -> Model | None:
    """Return a copy of a model with another initial state. Raises `UserError` where that would have no effect."""
    if not is_built_in(level) or level in ISOLATION_LEVELS:
        raise UserError(f"--initial has no effect on the judge {level}; leave it out")
    if name in MODEL_NAMES and name not in WITH_VALUE:
        raise UserError(f"the model {name} always begins empty; --initial is for {', '.join(WITH_VALUE)} and your own")
    if name == "counter" and type(value) not in (int, float):
        raise UserError(f"--initial takes a number for the model counter, found {json.dumps(value)}")
    changed = copy.copy(model)
    try:
        if changed is not None:
            changed.initial = value
    except AttributeError:
        raise UserError(f"--initial cannot change the attribute `initial` of the model {name}; set it there") from None
    return changed


def is_built_in(level: str) -> bool:
    return level in NAMES or level.startswith(BOUNDED)


def with_gaps(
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


def prepared(recorded: HistoryFile, model: str | None, level: str) -> HistoryFile:
    """Translate a history of Jepsen for zactor's own models and judges. Those of a user get Jepsen's values."""
    is_own = model in (None, *MODEL_NAMES) and is_built_in(level)
    if recorded.lines is None or not is_own:
        return recorded
    if level == "converges":  # it compares the final reads of any workload
        return replace(recorded, operations=for_convergence(recorded.operations))
    return translated(recorded, model)


def read_history(lines_of_file: Iterable[bytes], name: str) -> HistoryFile:
    """Read a history of zactor or of Jepsen. The first line with any text shows which of them it is."""
    rest = lines_of(lines_of_file, name)
    head = []
    for line in rest:
        head.append(line)
        if line.strip():
            break
    whole = itertools.chain(head, rest)
    return read_jepsen(decode_text(b"".join(whole), name), name) if is_jepsen(head[-1]) else read(whole, name)
