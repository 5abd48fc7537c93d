"""Queries: the plain handlers of a workflow, which read the attributes that `run` has set.

The attributes are not stored, and exist only in an execution. A run that is parked, has ended or is on disk is
replayed for a query. A replay that stops halfway would show outdated attributes, so then the query fails.

The answer waits for the shard's commit, as each answer does. A query writes nothing: even values of older classes are
converted only in memory. `run_view.py` keeps the query's own code from changing the run.

A query puts its execution into `Entity.memory`, where `RunState.load` looks, too. Such an execution `is_for_queries`,
so that `load` replaces it before any turn. Whoever takes an execution out of `memory` closes that execution.
"""

from __future__ import annotations

import functools
from asyncio import _get_running_loop, _set_running_loop
from typing import TYPE_CHECKING, Any, cast

import msgspec

from zactor.actor import Handler
from zactor.errors import Cancelled, Refused, parked_text
from zactor.stateful.durable.entries import RUN_SHAPES
from zactor.stateful.durable.steps import transaction_of
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.workflows.differences import RunDiffers
from zactor.stateful.workflows.driver import TURNS_MAX, RunDriver
from zactor.stateful.workflows.ending import ContinueAsNew
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import (
    DONE,
    ENDED,
    HEADER,
    HISTORY,
    PARKED,
    REFUSED,
    RUNNING,
    WITHDRAWN,
    RunHeader,
    read_header,
)
from zactor.stateful.workflows.messages import RunNotReplayable, RunParked
from zactor.stateful.workflows.replays import replayed
from zactor.stateful.workflows.run_values import has_current_shapes
from zactor.stateful.workflows.run_view import ViewMaker
from zactor.stateful.workflows.value_migration import readable_history
from zactor.values.wire.copying import copied

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.workflows.workflow import Workflow

_ERRORS_OF_ENDS: dict[str, type] = {DONE: type(None), REFUSED: Refused, WITHDRAWN: Cancelled}

__await_advice__ = "a query has no event loop: do that in `run`, and keep the result in an attribute"
"""The kernel adds this text to the error of a query that uses asyncio: see `kernel/actors/awaiting.py`."""


def query_handler(handler: Handler) -> Handler:
    """Return the handler of the entity for a handler that the user has written into a workflow."""
    query = handler.function

    @functools.wraps(query)
    def answer(entity: Workflow, *values: Any) -> Any:
        context = cast("Entity", transaction_of(entity))
        execution = context.memory or _load(entity, context)
        maker = ViewMaker(execution)
        process_loop = _get_running_loop()
        if process_loop is not None:
            _set_running_loop(None)  # a task of the query would outlive it there
        try:
            value = query(maker.new_view(), *values)
            return copied(value, shares_handles=True) if maker.has_shared else value  # `close` may change it
        except (ContinueAsNew, Cancelled) as end:
            raise TypeError("a query only reads its run, and cannot end it").with_traceback(end.__traceback__) from None
        finally:
            if process_loop is not None:
                _set_running_loop(process_loop)
            maker.forget()
            if maker.has_shared or execution is not context.memory:
                context.memory = None
                execution.close()

    return msgspec.structs.replace(handler, function=answer)


def _load(entity: Workflow, context: Entity) -> Execution:
    """Replay a run for a query. The execution stays in memory for further queries, unless values were converted."""
    header = _begin(entity, context)
    if context.memory is not None:
        return context.memory
    shapes = context.entries.values.get(RUN_SHAPES)
    is_current = has_current_shapes(context, shapes)
    try:
        rows = readable_history(list(vars(entity)[HISTORY].values()), shapes, is_current=is_current)
        if header.status in ENDED:
            execution = _replay_ended(entity, context.name, header, rows)
        else:
            execution = replayed(entity, context.name, header.nonce, rows, is_for_queries=True)
    except RunDiffers as differs:
        raise RunNotReplayable(
            f"the current code cannot replay {context.name} for a query: the run {differs}"
        ) from None
    if is_current:
        context.memory = execution
    return execution


def _begin(entity: Workflow, context: Entity) -> RunHeader:
    """Return the header of a run that has a turn. Between two histories the next first turn is due, and is made now."""
    attributes = vars(entity)
    if HISTORY not in attributes:
        raise NoSuchEntity(f"there is no run {context.name}: it was not started, or its retention is over")
    header = read_header(attributes[HEADER])
    if header.status == RUNNING and not attributes[HISTORY]:
        driver = RunDriver(entity)
        header = driver.run.header  # `take` changes this header in place
        for _ in range(TURNS_MAX):
            if header.status == RUNNING and not attributes[HISTORY]:
                driver.take()
    if attributes[HISTORY]:
        return header
    if header.status == PARKED:
        raise RunParked(f"{parked_text(context.name)} before its first await, so it has set nothing: {header.error}")
    raise Refused(f"{context.name} keeps continuing as new, and does not wait: ask again")


def _replay_ended(entity: Workflow, address: str, header: RunHeader, rows: list[bytes]) -> Execution:
    """Replay an ended run, which has to end in the same way again."""
    execution = replayed(entity, address, header.nonce, rows[:-1], rows[-1:], is_for_queries=True)
    assert execution.main is not None
    error = execution.main.error
    if not isinstance(error, _ERRORS_OF_ENDS[header.status]):
        does = "returns" if error is None else f"raises {type(error).__name__}"
        differs = RunDiffers(f"was {header.status}", "", does, "" if error is None else execution.place_of(error))
        execution.close()
        raise differs
    return execution
