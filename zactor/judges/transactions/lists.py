"""Transactions on lists: their form in a history, and the model `list-append`.

The form is Jepsen's. A transaction is one call, whose only argument is its steps, such as
`[["append", "x", 2], ["r", "y", null]]`. Its result has the same steps, with the list of each read in place of `null`.
Each value is appended to a key only once, so a value that was read identifies its writer.
"""

from __future__ import annotations

import json
import re
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

import msgspec

from zactor.judges.history import Call, Operation, WrongOperation
from zactor.values.texts.phrases import shortened

LIST_APPEND = "list-append"
"""The name of the model for transactions that read lists and append to them."""

FUNCTION = "txn"
APPEND = "append"
READ = "r"

SHOWN_VALUES_MAX = 6
"""So many values at the end of a list are printed."""

_READS = (READ, "read")
_FORM = 'expected a list of steps such as [["append", "x", 1], ["r", "x", null]]'
_NO_NAMES = frozenset((bool, type(None)))  # in Python, True equals 1
_PLAIN_WORD = re.compile(r"[A-Za-z_][\w./:-]*")

_IGNORED = {
    "function": f"name each call {FUNCTION} if its steps say all that it did",
    "key": 'make the key a part of those in the steps, as in ["append", ["store-1", "x"], 1]',
}
"""The parts of a call that must be the same in all transactions, each with the advice."""


class ListRead(NamedTuple):
    """A read that has returned `values`. Its transaction had appended `own_count` values to the key before."""

    key: Hashable
    values: tuple[Any, ...]
    own_count: int

    @property
    def others_count(self) -> int:
        """The number of values before those of the transaction itself: the version that the transaction has seen."""
        return len(self.values) - self.own_count


class ListTransaction(msgspec.Struct, gc=False):
    """A transaction, with its appended values by key. Only an answered transaction has `reads`."""

    operation: Operation
    appends: dict[Hashable, list[Any]]
    reads: list[ListRead]

    @property
    def name(self) -> str:
        """The transaction's name in a verdict."""
        return f"T{self.operation.id}"


def transactions_in(operations: Sequence[Operation]) -> list[ListTransaction]:
    """Read the steps of all operations. Raises `WrongOperation` for other calls, and for a value that comes twice."""
    transactions = []
    appended: set[tuple[Hashable, Any]] = set()
    for operation in operations:
        transaction = _transaction_of(operation)
        for part, fix in _IGNORED.items():
            if getattr(operation.call, part) != getattr(operations[0].call, part):
                problem = f"has another {part} than the first, but only the steps of a transaction are judged"
                raise WrongOperation(operation, f"{problem}; {fix}")
        for key, values in transaction.appends.items():
            for value in values:
                if (key, value) in appended:
                    problem = f"appends {value_text(value)} to {value_text(key)} a second time"
                    raise WrongOperation(operation, f"{problem}; the values appended to one key must be unique")
                appended.add((key, value))
        transactions.append(transaction)
    return transactions


def _transaction_of(operation: Operation) -> ListTransaction:
    call = operation.call
    steps = call.arguments[0] if len(call.arguments) == 1 else None
    if not isinstance(steps, tuple):
        raise WrongOperation(operation, f"is `{call}`, which is not a transaction; {_FORM} as its only argument")
    for step in steps:
        if not _is_step(step):
            raise WrongOperation(
                operation, f"has the step {_json(step)}, which is neither an append nor a read; {_FORM}"
            )
    is_answered = operation.outcome == "ok"
    if is_answered:
        steps = _answered_steps(operation, steps)
    transaction = ListTransaction(operation, {}, [])
    for step in steps:
        key = step[1]
        if step[0] == APPEND:
            transaction.appends.setdefault(key, []).append(step[2])
        elif is_answered:
            transaction.reads.append(ListRead(key, step[2] or (), len(transaction.appends.get(key, ()))))
    return transaction


def _is_step(step: Any) -> bool:
    """Return whether a value is an append, or a read with or without its list."""
    if not isinstance(step, tuple) or len(step) not in (2, 3) or type(step[1]) in _NO_NAMES:
        return False
    return len(step) == 3 and type(step[2]) not in _NO_NAMES if step[0] == APPEND else step[0] in _READS


def _answered_steps(operation: Operation, steps: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the steps in the result of a transaction. Raises `WrongOperation` unless they are the invoked `steps`."""
    result = (
        steps if operation.call.result is None and all(step[0] == APPEND for step in steps) else operation.call.result
    )
    if not isinstance(result, tuple) or len(result) != len(steps):
        problem = f"has the result {_json(result)}; expected its steps again, with a list in each read"
        raise WrongOperation(operation, problem, is_of_result=True)
    for step, answered in zip(steps, result, strict=True):
        if not (answered == step if step[0] == APPEND else _is_answered_read(answered, step[1])):
            expected = "the same step" if step[0] == APPEND else "that read with a list of values, or with null"
            problem = f"has {_json(answered)} as the result of {_json(step)}; expected {expected}"
            raise WrongOperation(operation, problem, is_of_result=True)
    return result


def _is_answered_read(step: Any, key: Hashable) -> bool:
    if not isinstance(step, tuple) or len(step) != 3 or step[0] not in _READS or step[1] != key:
        return False
    return step[2] is None or (isinstance(step[2], tuple) and _NO_NAMES.isdisjoint(map(type, step[2])))


class ListAppendModel:
    """The model of a store of lists that does one transaction after another. The state has the lists by key."""

    reads: frozenset[str] = frozenset()
    writes = frozenset({FUNCTION})
    initial: Any = frozenset()

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        """Return whether each read of the transaction has the list of its moment, and the lists afterwards."""
        lists = dict(state)
        for step in call.result or call.arguments[0]:
            held = lists.get(step[1], ())
            if step[0] == APPEND:
                lists[step[1]] = (*held, step[2])
            elif call.known and (step[2] or ()) != held:
                return False, state
        return True, frozenset(lists.items())

    def partition(self, call: Call) -> Hashable:  # noqa: ARG002
        """Return the same part for all calls, since a transaction may use any keys."""
        return ""


# --- texts
def value_text(value: Any) -> str:
    """Return a key or a value for a sentence."""
    return value if isinstance(value, str) and _PLAIN_WORD.fullmatch(value) else _json(value)


def list_text(values: Sequence[Any]) -> str:
    """Return a list for a sentence. Of a long list, only the end is shown."""
    left_out = ["..."] if len(values) > SHOWN_VALUES_MAX else []
    return f"[{', '.join([*left_out, *map(value_text, values[-SHOWN_VALUES_MAX:])])}]"


def steps_text(operation: Operation) -> str:
    """Return the steps of a transaction for a table, such as `append x 2; read y -> [1]`."""
    call = operation.call
    texts = []
    for step in call.result or call.arguments[0]:
        if step[0] == APPEND:
            texts.append(f"append {value_text(step[1])} {value_text(step[2])}")
        else:
            texts.append(f"read {value_text(step[1])} -> {list_text(step[2] or ()) if call.known else '?'}")
    return "; ".join(texts) + (" (aborted)" if operation.outcome == "failed" else "")


def _json(value: Any) -> str:
    return shortened(json.dumps(value, default=repr), 80)
