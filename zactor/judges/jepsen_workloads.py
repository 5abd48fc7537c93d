"""Translates the workloads of Jepsen and Maelstrom for zactor's models, and refuses all other workloads.

An operation of Jepsen has one value, which its answer mostly repeats. A model that took this value as it is would give
a verdict on something else. The file does not name its workload, so the functions and their values must show it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from zactor.judges.history import Call, HistoryFile, Operation, WrongOperation
from zactor.judges.models import BUILT_IN
from zactor.judges.transactions.lists import FUNCTION, LIST_APPEND
from zactor.judges.verdict import Verdict

_FUNCTIONS = {name: model.reads | model.writes for name, model in BUILT_IN.items() if name != "names"}
"""The functions of each model for which Jepsen has a workload."""

_WITHOUT_ARGUMENT = ("read", "get", "delete", "dequeue")

_OTHER_WORKLOADS = {
    "transfer": "bank",
    "broadcast": "broadcast",
    "echo": "echo",
    "generate": "unique-ids",
    "drain": "total-queue",
    **dict.fromkeys(("send", "poll", "assign", "subscribe"), "kafka"),
}
"""The workloads without a model, by a function that only they have."""

_OWN_MODEL = "write a model for it, and name that with --model ./file.py:Model"


def translated(history: HistoryFile, model: str | None) -> HistoryFile:
    """Return a history of Jepsen for a built-in model, or for the model that fits. Raises `WrongOperation`."""
    operations = history.operations
    has_adds = any(each.call.function == "add" for each in operations)
    for each in operations:
        if each.call.function in _OTHER_WORKLOADS and not _has_steps(each.call):
            raise _without_model(each, _OTHER_WORKLOADS[each.call.function])
        if isinstance(steps := each.call.arguments[0], tuple) and _has_steps(each.call) and any(map(_is_write, steps)):
            raise _without_model(each, "rw-register or long-fork")
        if each.call.function == "read" and isinstance(each.call.result, tuple) and has_adds:
            is_keyed_number = _shows_key(each.call) and _is_pair(each.call.result)
            if not is_keyed_number or isinstance(each.call.result[1], tuple):
                raise _without_model(each, "set")
    if model == LIST_APPEND or not operations or (model is None and _has_steps(operations[0].call)):
        return history  # the judges of transactions check each step
    operations = _with_keys(operations)
    name = model or _model_for(operations)
    if all(each.call.arguments[0] is None and each.call.result is None for each in operations):
        for each in operations:
            if each.call.function in ("write", "put", "append", "enqueue"):
                raise WrongOperation(each, "has no value, nor has any other operation; name that field `value`")
    # A total may equal the amount by chance, so one other answer decides for all adds.
    has_totals = any(each.call.function == "add" and _result_of(each.call) is not None for each in operations)
    operations = [replace(each, call=_call_of(each, name, has_totals=has_totals)) for each in operations]
    return replace(history, model=name, operations=operations)


def translated_initial(history: HistoryFile, value: Any) -> Any:
    """Return an initial value for a history, in which `translated` may have turned each empty text into null."""
    is_translated = history.lines is not None and history.model == "kv"
    return None if value == "" and is_translated and any(each.call.key for each in history.operations) else value


def _with_keys(operations: list[Operation]) -> list[Operation]:
    """Take the keys out of the values, if these are the pairs `[key value]` of `jepsen.independent`."""
    if not any(_shows_key(each.call) for each in operations):
        return operations
    found = []
    for each in operations:
        call = each.call
        if not _is_pair(call.arguments[0]):
            raise WrongOperation(each, f"is `{call}`; expected a pair [key value], as other operations have")
        key, value = call.arguments[0]
        if call.known and not (_is_pair(call.result) and call.result[0] == key):
            raise WrongOperation(each, f"is `{call}`; expected a result with the same key", is_of_result=True)
        result = call.result[1] if call.known else None
        whole_key = json.dumps([call.key, key] if call.key else key)
        found.append(replace(each, call=Call(call.function, whole_key, (value,), result, call.known)))
    return found


def for_convergence(operations: list[Operation]) -> list[Operation]:
    """Prepare any workload for the comparison of its final reads. Raises `WrongOperation`."""
    has_times = any(each.invoked_ns for each in operations)
    is_of_sets = any(each.call.function in ("add", "broadcast") for each in operations)
    found = []
    for each in _with_keys(operations):
        call = each.call
        if is_of_sets and isinstance(call.result, tuple):  # a node may list its elements in any order
            call = replace(call, result=tuple(sorted(call.result, key=repr)))
        if has_times:
            found.append(replace(each, call=call))
        else:
            position = each.invoked if each.invoked >= 0 else -1 - each.invoked
            found.append(replace(each, call=call, invoked_ns=position, ended_ns=each.completed))
    return found


def refuse_weak_counter(history: HistoryFile, verdict: Verdict) -> None:
    """Raise `WrongOperation` for a counter that is not linearizable, since Jepsen's own checkers demand less."""
    if history.model == "counter" and verdict.word == "violation":
        reads = [each for each in verdict.evidence if each.call.function == "read"]
        raise WrongOperation(
            (reads or history.operations)[-1],
            "is of a counter that is not linearizable, which Jepsen's workload counter may allow; add --level "
            "linearizable if yours must be, or --level converges to compare only its final reads",
        )


def _shows_key(call: Call) -> bool:
    if not _is_pair(call.arguments[0]):
        return False
    key, value = call.arguments[0]
    if call.function == "cas":
        return isinstance(key, int | str) and _is_pair(value)
    return value is None and call.function in (*_WITHOUT_ARGUMENT, "acquire")


def _is_pair(value: Any) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _has_steps(call: Call) -> bool:
    match call.arguments[0]:
        case (("r" | "read" | "w" | "append", *_), *_):
            return True
    return call.function == FUNCTION


def _is_write(step: Any) -> bool:
    return isinstance(step, tuple) and step[:1] in (("w",), ("write",))


def _model_for(operations: Sequence[Operation]) -> str:
    """Return the first of the models that know the most operations. Raises `WrongOperation` if that may mislead."""
    calls = [each.call for each in operations]
    name = max(_FUNCTIONS, key=lambda name: sum(call.function in _FUNCTIONS[name] for call in calls))
    if name == "queue":
        fix = "add --model queue if yours must be first in, first out"
        raise WrongOperation(operations[0], f"is of Jepsen's workload queue, which allows any order; {fix}")
    if name == "counter" and not any(call.function == "read" and call.known for call in calls):
        raise WrongOperation(operations[0], "may be of a counter or of a set, since no read was answered; add --model")
    if name == "lock" and (paired := [each for each in operations if _is_pair(each.call.arguments[0])]):
        fix = "add --model lock if it is an owner, or move the key to the field `key`"
        raise WrongOperation(paired[0], f"has a pair, which may be an owner, or a key and an owner; {fix}")
    written = (call.arguments[0] for call in calls if call.function == "write")
    if name == "register" and not any(isinstance(value, tuple) for value in written):
        for each in operations:
            if each.call.function == "read" and isinstance(each.call.result, tuple):
                raise WrongOperation(each, f"is `{each.call}`, which reads many values and no register; {_OWN_MODEL}")
    return name


def _result_of(call: Call) -> Any:
    """Return the answered value, or None if it only repeats the invoked value. `false` does not repeat 0."""
    (value,) = call.arguments
    is_repeated = call.result == value and isinstance(call.result, bool) == isinstance(value, bool)
    return None if is_repeated else call.result


def _call_of(operation: Operation, model: str, *, has_totals: bool) -> Call:
    """Return the call of an operation in the form of a model. Raises `WrongOperation`."""
    call = operation.call
    (value,) = call.arguments
    if call.function not in _FUNCTIONS.get(model, ()):
        raise WrongOperation(
            operation, f"is `{call}`, which zactor cannot translate for the model {model}; {_OWN_MODEL}"
        )
    if call.function == "add" and not isinstance(value, int | float):
        raise WrongOperation(operation, f"is `{call}`; expected a number to add")
    if model == "kv" and call.key:  # Porcupine's histories have the empty text for a missing key
        call = replace(call, result=None if call.result == "" else call.result)
        value = None if call.function == "put" and value == "" else value
    if call.function in _WITHOUT_ARGUMENT:
        is_result = call.function != "delete" and operation.call.answered(value)  # Knossos copies it to the invoke
        if value is not None and not is_result:
            raise WrongOperation(operation, f"is `{call}`, whose value would be ignored; a key belongs into `key`")
        return replace(call, arguments=())
    result = call.result if has_totals else _result_of(call)
    is_completed = isinstance(value, tuple) and isinstance(result, tuple)  # as with a version that the store has chosen
    if is_completed or (call.function in ("cas", "acquire", "release") and not isinstance(result, bool | None)):
        raise WrongOperation(operation, f"is `{call}`; expected its own value as the result", is_of_result=True)
    if call.function != "cas":
        return replace(call, arguments=(value,), result=result)
    if not _is_pair(value):
        raise WrongOperation(operation, f"is `{call}`; expected a pair [expected new]")
    return replace(call, arguments=value, result=result is not False if call.known else None)


def _without_model(operation: Operation, workload: str) -> WrongOperation:
    problem = f"is `{operation.call}`, of the workload {workload}, for which zactor has no model"
    return WrongOperation(operation, f"{problem}; {_OWN_MODEL}")
