"""Judges of order: they look for an order of all operations that is linearizable, sequentially consistent, or stale by
no more than a bound.

*Linearizable* (Herlihy and Wing 1990): there is one order of all operations that the model allows, in which each
takes effect between its invocation and its answer. It holds for a system when it holds for each part of it
(their theorem 1; Horn and Kroening 2015), so each key is searched on its own.

*Sequentially consistent* (Lamport 1979): there is one order that the model allows, in which each client's
operations are in the order in which it made them. It may hold for every key and not for all together.

*Bounded staleness*: a read may return a state that is older than its call by at most the bound; writes are
linearizable. This is linearizability with the call of each read moved back by the bound (Golab, Li and Shah 2011,
Δ-atomicity).

An operation of unknown outcome may take effect at any time after its invocation, or never; a failed one is left out.
The parts take turns under one budget of steps, so that a violation is found even if another part is hard to order.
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
from zactor.judges.history import Call, Operation, are_mixed, told_apart
from zactor.judges.models import Model, Overwriting, Showing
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
"""The default budget of one history, in calls that are tried: the larger of `STEPS_MAX`, which takes some seconds, and
`STEPS_EACH` for each operation."""

ALL = "all parts together"


Moment = tuple[int, int, int]
"""Nanoseconds, the place in the order of events, and the operation."""


class Criterion(msgspec.Struct, frozen=True):
    """The order to look for: by real time, or of each client. `stale_ns`: how old the state of a read may be."""

    name: str
    real_time: bool = True
    stale_ns: int = 0


LINEARIZABLE = Criterion("linearizable")
SEQUENTIAL = Criterion("sequentially consistent", real_time=False)


def judge_order(
    operations: Sequence[Operation], model: Model, criterion: Criterion, steps_max: int | None = None
) -> Verdict:
    """Look for the orders that the criterion demands.

    Raises `UserError` when the model does not know an operation, or raises.
    """
    for operation in operations:
        if operation.call.function not in model.reads | model.writes:
            known = ", ".join(sorted(model.reads | model.writes))
            found = f"operation {operation.id} is '{operation.call}'"
            raise UserError(f"{type(model).__name__} knows {known}; {found}: is this the model of that history?")
    _check_results(model, operations)
    steps_max = steps_max or max(STEPS_MAX, STEPS_EACH * len(operations))
    if criterion != LINEARIZABLE and _is_linearizable(operations, model, steps_max // 4):
        return Verdict("ok", f"{_counted(len(operations))} {criterion.name}")
    case = _Case(model, criterion, operations)
    parts = case.parts(operations)
    searches = {name: case.search(part) for name, part in parts.items()}
    refuted, unfinished, _ = take_turns(searches, steps_max)
    for name in unfinished if refuted is None else [refuted]:
        evidence = case.evidence(parts[name], searches[name].blocked(), steps_max)
        if evidence or name == refuted:
            return _violation(name, parts[name], evidence or tuple(parts[name]), criterion)
    if unfinished:
        names = ", ".join(map(_named, unfinished[:3])) + (", ..." if len(unfinished) > 3 else "")
        because = f"after {steps_max:,} steps nobody knows whether {names} can be ordered; all others can"
        return Verdict("unknown", because)
    return Verdict("ok", f"{_counted(len(operations))} {criterion.name}")


def _check_results(model: Model, operations: Sequence[Operation]) -> None:
    """Raise `UserError` for a model whose results the search would misread. One call of each function is tried."""
    for call in {operation.call.function: operation.call for operation in operations}.values():
        try:
            part, result = model.partition(call), cast("object", model.step(model.initial, call))
        except Exception:  # noqa: S112 - the search reports it, if it ever makes this call in this state
            continue
        if inspect.isgenerator(part) or inspect.iscoroutine(part):
            raise UserError(f"`partition` of {type(model).__name__} returned {roles.discard(part)}; expected a key")
        if not isinstance(result, tuple | list) or len(result) != 2 or _is_swapped(result, model.initial):
            found = f"`step` of {type(model).__name__} returned {roles.discard(result)} for '{call}'"
            raise UserError(f"{found}; expected a pair: whether the answer is possible, and the next state")


def _is_swapped(result: Sequence[object], initial: object) -> bool:
    """Return whether the result of a step has the state first, and then the truth value."""
    return type(result[0]) is type(initial) is not bool and initial is not None and isinstance(result[1], bool)


def _violation(
    name: Hashable, operations: Sequence[Operation], evidence: tuple[Operation, ...], criterion: Criterion
) -> Verdict:
    rest = len(operations) - len(evidence)
    part = "" if name == "" else f"{_named(name)}: "
    which = "this operation is" if len(evidence) == 1 else f"these {len(evidence)} operations are"
    because = f"{part}{which} not {criterion.name}"
    return Verdict("violation", f"{because}, whatever the {rest} others did" if rest else because, evidence)


def _is_linearizable(operations: Sequence[Operation], model: Model, steps_max: int) -> bool:
    """Return whether operations are certainly linearizable. This implies all other criteria, and is mostly faster."""
    case = _Case(model, LINEARIZABLE, operations)
    turns = take_turns({name: case.search(part) for name, part in case.parts(operations).items()}, steps_max)
    return turns.refuted is None and not turns.unfinished


class _Case:
    """Searches for orders of operations, by one model and one criterion."""

    def __init__(self, model: Model, criterion: Criterion, operations: Sequence[Operation]) -> None:
        self._model = model
        self._criterion = criterion
        self._are_mixed = are_mixed(operation.call for operation in operations)

    def parts(self, operations: Sequence[Operation]) -> dict[Hashable, list[Operation]]:
        """Return groups of operations to be searched together, by the name of the part."""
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
        """Return a search for an order. Operations that are not `demanded` may happen at any time, or never."""
        items = self._items(operations, demanded)
        ordered = self._criterion.real_time
        waits = {} if ordered else waiting(items)
        names = dict.fromkeys(self._model.partition(operation.call) for operation in operations)
        if len(names) == 1:
            states = self._model.states if isinstance(self._model, Overwriting) else None
            shown = _shown(self._model, [item for _, item in items], ordered)
            shown = shown._replace(guards=_both(shown.guards, waits))
            found = chains(
                [
                    (name, item._replace(call=shown.alike.get(item.id, item.call)))
                    for name, item in items
                    if item.id not in shown.absent
                ],
                ordered=ordered,
            )
            return LinearizationSearch(
                found, self._model.initial, self._model.step, ordered=ordered, states=states, shown=shown
            )
        together = _Together(self._model, list(names))
        found = chains(items, ordered=ordered)
        return LinearizationSearch(
            found, together.initial, together.step, ordered=ordered, shown=CallFacts(guards=waits)
        )

    def evidence(
        self, operations: Sequence[Operation], blocked: Sequence[int], steps_max: int
    ) -> tuple[Operation, ...]:
        """Return operations that show that a part has no order; none when it takes too long to find them."""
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
            start = -1 if free else rank[self._start(operation)]
            end = NEVER if optional else rank[_end(operation)]
            items.append((operation.client, SearchItem(operation.id, call, start, end, only_reads)))
        items.sort(key=lambda each: each[1].start)
        return items

    def _start(self, operation: Operation) -> Moment:
        if self._criterion.stale_ns and operation.call.function in self._model.reads:
            # Sorted before all events of that time, which are within the bound.
            return operation.invoked_ns - self._criterion.stale_ns, -1, operation.id
        return operation.invoked_ns, operation.invoked, operation.id


def _told_apart(call: Call) -> Call:
    arguments, result = told_apart((call.arguments, call.result))
    return msgspec.structs.replace(call, arguments=arguments, result=result)


def _both(some: Mapping[int, Guard], others: Mapping[int, Guard]) -> dict[int, Guard]:
    """Combine guards. A call with two guards must pass both."""

    def guard(one: Guard, other: Guard, state: Any, done: AbstractSet[int]) -> bool:
        return one(state, done) and other(state, done)

    found = {**some, **others}
    found.update({each: partial(guard, some[each], others[each]) for each in some.keys() & others.keys()})
    return found


def _shown(model: Model, items: Sequence[SearchItem], ordered: bool) -> CallFacts:
    if not isinstance(model, Showing):
        return NOTHING_SHOWN
    try:
        return model.shown(items, ordered)
    except Exception as error:
        raise blame(error, items[0].call) from error


class _Together:
    """A model of several parts together, whose state is a tuple of their states."""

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


def _named(part: Hashable) -> str:
    return ALL if part is ALL else "what has no key" if part == "" else f"key {part!r}"
