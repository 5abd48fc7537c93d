"""Models: the specifications by which histories are judged.

A model gives the answers of a system that does one operation after another. The model object has no state of its own.
`step` takes a state and a call, and returns whether the call's answer is possible in that state, and the next state.
States are immutable and hashable, since the search remembers the states that it has seen.

A plugin can add models: by `MODELS` in its package, by entry points, or as `./file.py:Model`.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from zactor.judges.deductions import shown_of_appends, shown_of_names, shown_of_queue, shown_of_writes
from zactor.judges.history import Call, Operation, WrongOperation
from zactor.judges.search import NEVER, NOTHING_SHOWN, CallFacts, SearchItem


class Model(Protocol):
    """Describes how a correct system behaves if it runs one operation at a time.

    A checker uses the model to decide whether the answers in a test were correct. A model has these attributes:

    - `reads`: the names of the operations that never change the state.
    - `writes`: the names of all other operations.
    - `initial`: the state before the first operation.

    The method `partition` divides the calls into groups. Each group is checked separately, with a state of its own.
    """

    reads: frozenset[str]
    writes: frozenset[str]
    initial: Any

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        """Apply `call` to `state`, and return the pair `(is_possible, next_state)`.

        Implement this method to tell the checker how a correct system behaves:

        - `is_possible` says whether a correct system in `state` could have given the call's recorded answer.
        - `next_state` is the state after the call has taken effect.

        To get `is_possible`, compute the correct answer and pass it to `call.answered`. That method also returns True
        for a call that never got an answer, so you need no special case for timeouts.
        """
        ...

    def partition(self, call: Call) -> Hashable:
        """Return the group to which this call belongs, usually `call.key`.

        The checker judges each group of calls separately, with a state of its own. So calls that can affect each other
        must be in the same group.
        """
        ...


@runtime_checkable
class Overwriting(Protocol):
    """An optional method for a model whose writes replace the state. With it, the search handles longer histories."""

    def states(self, call: Call) -> tuple[Any, ...] | None:
        """For a read, return the only state in which its answer is possible. For a write, return the resulting states.

        The resulting states are all states in which the call can end if it changes anything. Return None if they depend
        on the state before the call.
        """
        ...


@runtime_checkable
class Showing(Protocol):
    """An optional method for a model, which deduces facts from all answers to speed up the search: see `deductions`."""

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:
        """Deduce from all answers hints for the search for an order.

        With `ordered`, a call that ends before another starts comes first.
        """
        ...


def _optional(items: Sequence[SearchItem]) -> list[int]:
    return [item.id for item in items if item.end == NEVER]


class Keyed:
    """The base class of models in which each key has a state of its own."""

    def partition(self, call: Call) -> Hashable:
        """Return the call's key, so that the calls for each key are checked separately."""
        return call.key


class Register(Keyed):
    """The specification of a store with one value for each key: `write` sets the value, and `read` returns it.

    The value is None before the first write (Herlihy and Wing 1990, section 2).
    """

    reads = frozenset({"read"})
    writes = frozenset({"write"})
    initial: Any = None

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        """Apply `call` to a register whose value is `state`, and return the pair `(is_possible, next_value)`.

        `is_possible` says whether a correct register could have given the call's recorded answer.
        """
        if call.function == "read":
            return call.answered(state), state
        return True, call.arguments[0]

    def states(self, call: Call) -> tuple[Any, ...] | None:
        """Return the register's value after this call, as a tuple with one item.

        This is the value that the call has read or written. The checker uses it to speed up its search.
        """
        return (call.result if call.function == "read" else call.arguments[-1],)

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:  # noqa: ARG002 - in any order
        """Return hints that speed up the check of the recorded calls in `items`.

        The result's field `absent` has the ids of the writes that the checker can skip. A write can be skipped if its
        outcome is unknown and no read has returned its value.
        """
        writes = {item.id: item.call.arguments[0] for item in items if item.call.function == "write"}
        values = [item.call.result for item in items if item.call.function == "read"]
        return shown_of_writes(writes, values, _optional(items))


class CasRegister(Register):
    """A register that also has compare-and-set: `cas expected value` answers whether it has set the value."""

    writes = frozenset({"write", "cas"})

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        if call.function != "cas":
            return super().step(state, call)
        expected, value = call.arguments
        if state == expected:
            return call.answered(True), value
        return call.answered(False), state

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:  # noqa: ARG002
        return NOTHING_SHOWN  # a value that nobody read may have made another comparison fail


class KeyValue(Keyed):
    """The model of a key-value store: `get`, `put value`, `delete`, and `append value` to a text or a list.

    A missing key has the value None.
    """

    reads = frozenset({"get"})
    writes = frozenset({"put", "append", "delete"})
    initial: Any = None

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        match call.function:
            case "get":
                return call.answered(state), state
            case "put":
                return True, call.arguments[0]
            case "append":
                return True, call.arguments[0] if state is None else state + call.arguments[0]
        return True, None

    def states(self, call: Call) -> tuple[Any, ...] | None:
        match call.function:
            case "get":
                return (call.result,)
            case "put":
                return (call.arguments[0],)
            case "delete":
                return (None,)
        return None

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:  # noqa: ARG002 - in any order
        if self.initial is not None and any(item.call.function == "append" for item in items):
            return NOTHING_SHOWN  # the deductions compose each value from nothing
        calls = [(item.id, item.call) for item in items]
        appends = {number: call.arguments[0] for number, call in calls if call.function == "append"}
        puts = {number: call.arguments[0] for number, call in calls if call.function == "put"}
        values = [call.result for _, call in calls if call.function == "get" and call.known]
        return shown_of_appends(appends, puts, values, _optional(items))


class Counter(Keyed):
    """The specification of a counter that starts at 0, for checking a test's history.

    The operation `read` returns the counter's value. The operation `add` increases the value by a given amount, and
    may return either None or the new value.
    """

    reads = frozenset({"read"})
    writes = frozenset({"add"})
    initial: Any = 0

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        """Apply `call` to a counter whose value is `state`, and return the pair `(is_possible, next_value)`.

        `is_possible` says whether a correct counter could have given the call's recorded answer.
        """
        if call.function == "read":
            return call.answered(state), state
        after = state + call.arguments[0]
        return call.result is None or call.answered(after), after


class LockModel(Keyed):
    """The model of a mutex: `acquire owner` and `release owner`. The state is the owner, or None.

    Both functions answer whether they succeeded, and None counts as success. A held lock cannot be acquired, not even
    by its owner. Only the owner can release the lock. All calls with the owner None count as those of one owner.
    """

    reads: frozenset[str] = frozenset()
    writes = frozenset({"acquire", "release"})
    initial: Any = None

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        owner = () if call.arguments[0] is None else call.arguments[0]  # the state None is the free lock
        if call.function == "acquire":
            succeeds = state is None
            after = owner
        else:
            succeeds = state == owner
            after = None
        if not succeeds:
            return call.answered(False), state
        return call.result is None or call.answered(True), after


class QueueModel(Keyed):
    """The model of a first-in, first-out queue: `enqueue value`, and `dequeue`, which answers None if it is empty."""

    reads: frozenset[str] = frozenset()
    writes = frozenset({"enqueue", "dequeue"})
    initial: Any = ()

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        if call.function == "enqueue":
            return True, (*state, call.arguments[0])
        if not state:
            return call.answered(None), state
        return call.answered(state[0]), state[1:]

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:
        return shown_of_queue(items, ordered)


class NamesModel(Keyed):
    """The model of a folder, which maps names to values.

    The functions are `get name`, `list`, `put name value`, `create name value`, `delete name` and `rename name to`.
    `get` of a missing name answers None. `list` answers the sorted pairs of name and value, and the state has the same
    form.

    `delete` and `rename` need an existing name, and `create` needs a missing name. These three answer whether they
    succeeded, and change nothing otherwise. `put` and `rename` replace an existing value.

    The key of a call names the folder. All names of a folder share one state, since a rename changes two names at once.
    """

    reads = frozenset({"get", "list"})
    writes = frozenset({"put", "create", "delete", "rename"})
    initial: Any = ()

    def step(self, state: Any, call: Call) -> tuple[bool, Any]:
        if call.function == "list":
            return call.answered(state), state
        name = call.arguments[0]
        names = dict(state)
        match call.function:
            case "get":
                return call.answered(names.get(name)), state
            case "put":
                return True, _listed(names | {name: call.arguments[1]})
            case "create":
                if name in names:
                    return call.answered(False), state
                return call.answered(True), _listed(names | {name: call.arguments[1]})
        if name not in names:
            return call.answered(False), state
        value = names.pop(name)
        if call.function != "delete":
            names[call.arguments[1]] = value
        return call.answered(True), _listed(names)

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:  # noqa: ARG002 - in any order
        return shown_of_names(items)


def _listed(names: dict[Any, Any]) -> tuple[tuple[Any, Any], ...]:
    return tuple(sorted(names.items()))


BUILT_IN: dict[str, Model] = {
    "register": Register(),
    "cas": CasRegister(),
    "kv": KeyValue(),
    "counter": Counter(),
    "lock": LockModel(),
    "queue": QueueModel(),
    "names": NamesModel(),
}
"""The models that come with zactor, by the names that histories and commands use."""


# --- the parts of a call that the built-in models judge
_REGISTER = {"read": "-> value", "write": "value"}
_KEY_VALUE = {"get": "-> value", "put": "value", "append": "value", "delete": ""}

SESSION_FORMS = _REGISTER | _KEY_VALUE

_FORMS: dict[object, dict[str, str]] = {
    Register.step: _REGISTER,
    CasRegister.step: _REGISTER | {"cas": "expected value -> done"},
    KeyValue.step: _KEY_VALUE,
    Counter.step: {"read": "-> sum", "add": "amount -> sum"},
    LockModel.step: {"acquire": "owner -> done", "release": "owner -> done"},
    QueueModel.step: {"enqueue": "value", "dequeue": "-> value"},
    NamesModel.step: {
        "get": "name -> value",
        "list": "-> pairs",
        "put": "name value",
        "create": "name value -> done",
        "delete": "name -> done",
        "rename": "name to -> done",
    },
}
"""The arguments of each function, and its result if that is judged. A subclass with its own `step` may judge more."""


def forms_of(model: Model) -> Mapping[str, str]:
    """Return the forms of the calls of a model, as far as they are known."""
    return _FORMS.get(getattr(model.step, "__func__", None), {})


def check_forms(operations: Sequence[Operation], forms: Mapping[str, str]) -> None:
    """Raise `WrongOperation` for an argument or a result that no judge would look at, or a missing argument."""
    for operation in operations:
        call = operation.call
        if operation.outcome == "failed" or call.function not in forms:
            continue
        names, arrow, _ = forms[call.function].partition("->")
        if len(call.arguments) != len(names.split()):
            expected = f"{call.function} {names}".strip()
            raise WrongOperation(
                operation, f"is `{call}`; expected the arguments `{expected}`, and a key only as `key`"
            )
        confirms = call.result is None or call.result is True
        repeats = call.result is not False and any(map(call.answered, call.arguments[-1:]))
        if not (arrow or confirms or repeats):
            problem = f"is `{call}`, but the result of a {call.function} would be ignored"
            fix = "record it as failed if it did not happen, and else without a result; or write a model that judges it"
            raise WrongOperation(operation, f"{problem}; {fix}", is_of_result=True)
