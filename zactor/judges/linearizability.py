"""The judges that look for a legal order of all operations: linearizable, sequential, or stale within a bound.

*Linearizable* (Herlihy and Wing 1990): the model allows an order of all operations in which each operation takes effect
between its invocation and its answer. A system is linearizable if each *part* of its state is (theorem 1 of that paper;
Horn and Kroening 2015). So each part, mostly a key, is searched alone.

*Sequentially consistent* (Lamport 1979): the model allows an order that keeps the order of each client's own
operations. This may hold for every key and still fail for all keys together, so the whole history is searched, too.

*Bounded staleness*: writes are linearizable, and a read may return a state that is older than its invocation by at most
the bound. This is linearizability with the invocation of each read moved back by the bound (Golab, Li and Shah 2011,
Δ-atomicity).

An operation with an unknown outcome may take effect at any time after its invocation, or never. A failed operation is
left out. The searches of the parts take turns under one budget of steps, so a violation is found even if another part
is hard to order.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection, Hashable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Any, cast

import msgspec

from zactor.errors import UserError
from zactor.judges import roles
from zactor.judges.counterexample import GaveUp, smallest
from zactor.judges.history import Call, Operation, WrongOperation, are_mixed, told_apart
from zactor.judges.models import Model, Overwriting, Showing, check_forms, forms_of
from zactor.judges.search import (
    NEVER,
    NOTHING_SHOWN,
    CallFacts,
    Guard,
    LinearizationSearch,
    SearchItem,
    blame,
    chains,
    take_turns,
    waiting,
)
from zactor.judges.verdict import Verdict

STEPS_MAX = 1_000_000
STEPS_EACH = 100
"""The default budget for a history is `STEPS_EACH` steps for each operation, but at least `STEPS_MAX`.

A step is one call that the search tries. `STEPS_MAX` steps take some seconds.
"""

ALL = "all parts together"
"""The name of the search that covers the whole history."""


Moment = tuple[int, int, int]
"""An event in a form that sorts by time: nanoseconds, the position in the history, and the id of the operation."""


class Criterion(msgspec.Struct, frozen=True):
    """A consistency level: the constraints that an order of operations has to keep.

    With `real_time`, an operation that ends before another begins comes first. Without it, only each client's own order
    counts. `stale_ns` is how old the state that a read returns may be.
    """

    name: str
    real_time: bool = True
    stale_ns: int = 0


LINEARIZABLE = Criterion("linearizable")
SEQUENTIAL = Criterion("sequentially consistent", real_time=False)


def judge_order(
    operations: Sequence[Operation], model: Model, criterion: Criterion, steps_max: int | None = None
) -> Verdict:
    """Judge whether the operations have an order that the model and the criterion allow.

    The verdict is `unknown` if the search has not ended after `steps_max` steps. Raises `UserError` if the model does
    not know an operation, or raises.
    """
    for operation in operations:
        if operation.call.function not in model.reads | model.writes:
            known = ", ".join(sorted(model.reads | model.writes))
            raise WrongOperation(
                operation,
                f"is '{operation.call}', but the model {type(model).__name__} supports only the operations {known}. "
                "Is this the right model for the history?",
            )
    check_forms(operations, forms_of(model))
    _check_results(model, operations)
    steps_max = steps_max or max(STEPS_MAX, STEPS_EACH * len(operations))
    if criterion != LINEARIZABLE and _is_linearizable(operations, model, steps_max // 4):
        return Verdict("ok", f"{_counted(len(operations))} {criterion.name}")
    builder = _SearchBuilder(model, criterion, operations)
    parts = builder.parts(operations)
    searches = {name: builder.search(part) for name, part in parts.items()}
    refuted, unfinished, _ = take_turns(searches, steps_max)
    for name in unfinished if refuted is None else [refuted]:  # a few operations may refute an unfinished part
        evidence = builder.evidence(parts[name], searches[name].blocked(), steps_max)
        if evidence or name == refuted:
            return _violation(name, parts[name], evidence or tuple(parts[name]), criterion)
    if unfinished:
        names = ", ".join(map(_part_name, unfinished[:3])) + (", ..." if len(unfinished) > 3 else "")
        because = f"after {steps_max:,} steps it is still unknown whether {names} can be ordered; all others can"
        return Verdict("unknown", because)
    return Verdict("ok", f"{_counted(len(operations))} {criterion.name}")


def _check_results(model: Model, operations: Sequence[Operation]) -> None:
    """Raise `UserError` if the model's methods return results of a wrong form. One call of each function is tried."""
    for call in {operation.call.function: operation.call for operation in operations}.values():
        try:
            part = model.partition(call)
            result = cast("object", model.step(model.initial, call))
        except Exception:  # noqa: S112 - the search reports the error, if it ever makes this call in this state
            continue
        if inspect.isgenerator(part) or inspect.iscoroutine(part):
            raise UserError(
                f"`partition` of {type(model).__name__} returned {roles.discard(part)}; expected a key that says "
                "which part of the state the call uses, such as `call.key`"
            )
        if not isinstance(result, tuple | list) or len(result) != 2 or _is_swapped(result, model.initial):
            found = f"`step` of {type(model).__name__} returned {roles.discard(result)} for '{call}'"
            raise UserError(
                f"{found}; expected a pair such as `(True, state)`. The first item says whether the recorded answer "
                "is possible, and the second item is the next state"
            )


def _is_swapped(result: Sequence[object], initial: object) -> bool:
    """Return whether a model's `step` has returned (state, truth value) instead of (truth value, state)."""
    if initial is None or isinstance(initial, bool):
        return False  # such a state looks like a truth value
    first, second = result
    return type(first) is type(initial) and isinstance(second, bool)


def _violation(
    name: Hashable, operations: Sequence[Operation], evidence: tuple[Operation, ...], criterion: Criterion
) -> Verdict:
    rest = len(operations) - len(evidence)
    part = "" if name == "" else f"{_part_name(name)}: "
    which = "this operation is" if len(evidence) == 1 else f"these {len(evidence)} operations are"
    because = f"{part}{which} not {criterion.name}"
    return Verdict("violation", f"{because}, whatever the {rest} others did" if rest else because, evidence)


def _is_linearizable(operations: Sequence[Operation], model: Model, steps_max: int) -> bool:
    """Return whether a linearizable order is found within `steps_max` steps.

    Such an order meets all other criteria, and is mostly found faster.
    """
    builder = _SearchBuilder(model, LINEARIZABLE, operations)
    turns = take_turns({name: builder.search(part) for name, part in builder.parts(operations).items()}, steps_max)
    return turns.refuted is None and not turns.unfinished


class _SearchBuilder:
    """Sets up the searches for one history, by one model and one criterion."""

    def __init__(self, model: Model, criterion: Criterion, operations: Sequence[Operation]) -> None:
        self._model = model
        self._criterion = criterion
        self._are_mixed = are_mixed(operation.call for operation in operations)

    def parts(self, operations: Sequence[Operation]) -> dict[Hashable, list[Operation]]:
        """Group the operations that did not fail by the model's partition. Each group needs one search."""
        parts: dict[Hashable, list[Operation]] = {}
        happened = [operation for operation in operations if operation.outcome != "failed"]
        for operation in happened:
            try:
                parts.setdefault(self._model.partition(operation.call), []).append(operation)
            except Exception as error:
                raise blame(error, operation.call) from error
        if not self._criterion.real_time and len(parts) > 1:
            parts[ALL] = happened
        return parts

    def search(self, operations: Sequence[Operation], demanded: Collection[int] | None = None) -> LinearizationSearch:
        """Return a search for an order of the operations, which has not begun yet.

        If `demanded` is given, each operation with another id may happen at any time or never, and with any answer.
        """
        model = self._model
        items = self._items(operations, demanded)
        ordered = self._criterion.real_time
        client_guards = {} if ordered else waiting(items)
        names = dict.fromkeys(model.partition(operation.call) for operation in operations)
        if len(names) != 1:
            combined = _CombinedModel(model, list(names))
            facts = CallFacts(guards=client_guards)
            found = chains(items, ordered=ordered)
            return LinearizationSearch(found, combined.initial, combined.step, ordered=ordered, shown=facts)
        facts = _facts_of(model, [item for _, item in items], ordered)
        facts = facts._replace(guards=_combined_guards(facts.guards, client_guards))
        needed = [
            (client, item._replace(call=facts.alike.get(item.id, item.call)))
            for client, item in items
            if item.id not in facts.absent
        ]
        states = model.states if isinstance(model, Overwriting) else None
        found = chains(needed, ordered=ordered)
        return LinearizationSearch(found, model.initial, model.step, ordered=ordered, states=states, shown=facts)

    def evidence(
        self, operations: Sequence[Operation], blocked: Sequence[int], steps_max: int
    ) -> tuple[Operation, ...]:
        """Return a minimal counterexample among the operations of a part; () if none is found within `steps_max`."""
        left = steps_max

        def attempt(demanded: Collection[int]) -> list[int] | None:
            nonlocal left
            search = self.search(operations, set(demanded))
            turns = take_turns({ALL: search}, left)
            left -= turns.steps
            if turns.unfinished and turns.refuted is None:
                raise GaveUp
            return None if turns.refuted is not None else search.order()

        return smallest(operations, blocked, attempt)

    def _items(
        self, operations: Sequence[Operation], demanded: Collection[int] | None
    ) -> list[tuple[Hashable, SearchItem]]:
        """Return each operation as an item for the search, with its client. The items are sorted by their starts."""
        moments = [self._start(operation) for operation in operations]
        moments += [_end(operation) for operation in operations if operation.completed is not None]
        rank = {moment: index for index, moment in enumerate(sorted(moments))}
        items: list[tuple[Hashable, SearchItem]] = []
        for operation in operations:
            free = demanded is not None and operation.id not in demanded
            optional = free or operation.completed is None
            only_reads = operation.call.function in self._model.reads
            if optional and only_reads:
                continue  # a read without an answer shows and changes nothing
            call = _told_apart(operation.call) if self._are_mixed else operation.call
            if free and call.known:
                call = msgspec.structs.replace(call, result=None, known=False)
            start = -1 if free else rank[self._start(operation)]  # `chains` knows a free call by this -1
            end = NEVER if optional else rank[_end(operation)]
            items.append((operation.client, SearchItem(operation.id, call, start, end, only_reads)))
        items.sort(key=lambda each: each[1].start)
        return items

    def _start(self, operation: Operation) -> Moment:
        if self._criterion.stale_ns and operation.call.function in self._model.reads:
            # -1 sorts before all events of the same nanosecond, since those events are still within the bound.
            return operation.invoked_ns - self._criterion.stale_ns, -1, operation.id
        return operation.invoked_ns, operation.invoked, operation.id


def _told_apart(call: Call) -> Call:
    arguments, result = told_apart((call.arguments, call.result))
    return msgspec.structs.replace(call, arguments=arguments, result=result)


def _combined_guards(some: Mapping[int, Guard], others: Mapping[int, Guard]) -> dict[int, Guard]:
    """Merge two tables of guards, the functions that say when the search may do a call. A call must pass both."""

    def guard(one: Guard, other: Guard, state: Any, done: AbstractSet[int]) -> bool:
        return one(state, done) and other(state, done)

    found = {**some, **others}
    found.update({each: partial(guard, some[each], others[each]) for each in some.keys() & others.keys()})
    return found


def _facts_of(model: Model, items: Sequence[SearchItem], ordered: bool) -> CallFacts:
    if not isinstance(model, Showing):
        return NOTHING_SHOWN
    try:
        return model.shown(items, ordered)
    except Exception as error:
        raise blame(error, items[0].call) from error


class _CombinedModel:
    """A model for several parts at once. Its state is a tuple with the state of each part."""

    def __init__(self, model: Model, names: Sequence[Hashable]) -> None:
        self._model = model
        self._index = {name: index for index, name in enumerate(names)}
        self.initial = (model.initial,) * len(names)

    def step(self, state: tuple[Any, ...], call: Call) -> tuple[bool, tuple[Any, ...]]:
        index = self._index[self._model.partition(call)]
        fits, after = self._model.step(state[index], call)
        return fits, (*state[:index], after, *state[index + 1 :])


def _end(operation: Operation) -> Moment:
    assert operation.ended_ns is not None, operation
    assert operation.completed is not None, operation
    return operation.ended_ns, operation.completed, operation.id


def _counted(count: int) -> str:
    return "one operation is" if count == 1 else f"{count} operations are"


def _part_name(part: Hashable) -> str:
    if part is ALL:
        return ALL
    return "the operations without a key" if part == "" else f"key {part!r}"
