"""Runs an actor's calls and thread functions in virtual time: a function runs at once, or a test's stand-in runs."""

from __future__ import annotations

import contextvars
import inspect
import itertools
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from zactor.errors import Cancelled
from zactor.kernel.events import step_owner
from zactor.sim.calls.waiting_steps import in_turns, is_attempt, may_ask
from zactor.sim.guards.escapes import SimulationEscape, StandIns, sleeps_s
from zactor.system.names import addresses_of, only_localhost
from zactor.values.types.hints import signature_of
from zactor.world import Call, CallCancelled, InThread, Iterate, Iteration, as_result


class AsyncStep(NamedTuple):
    """The result of a step that returned an awaitable. The world runs the awaitable on a `SimulatedLoop`."""

    awaitable: Awaitable[Any]


def stand_in(operation: Call | InThread, stand_ins: StandIns) -> tuple[Any, BaseException | None]:
    """Run the function of a `call` or `in_thread`, or its stand-in, and return (value, error).

    A coroutine needs a stand-in, unless the coroutine is a step.
    """
    if isinstance(operation, Iterate):  # the steps of a generator share their context variables
        iteration: Iteration = operation.iteration
        return iteration.variables.run(_outcome_of, operation, stand_ins)
    # like a thread or a task, the function gets its own context
    return contextvars.copy_context().run(_outcome_of, operation, stand_ins)


def _outcome_of(operation: Call | InThread, stand_ins: StandIns) -> tuple[Any, BaseException | None]:
    """`escapes.py` recognises the caller of a step by this function's name: see `_CALLS_STEPS`."""
    function = stand_ins.get(operation.function, operation.function)
    if function is addresses_of:
        function = partial(addresses_of, getaddrinfo=stand_ins.get(socket.getaddrinfo, only_localhost))
    try:
        if isinstance(operation, Iterate):
            return _iterated(operation, function, stand_ins), None
        if isinstance(operation, InThread) and (waiting := _waiting_step(operation, function)) is not None:
            return waiting, None
        value = function(*operation.values, **operation.keywords)
        return _instead_of(value, stand_ins) if inspect.isawaitable(value) else value, None
    except BaseException as error:
        is_result = isinstance(error, Exception | SystemExit | Cancelled) or type(error).__name__ == "CancelledError"
        if not is_result:  # Ctrl-C, or a test that ends itself
            raise
        if isinstance(operation, Call) and not isinstance(error, Exception | SystemExit | Cancelled):
            return None, CallCancelled("the coroutine was cancelled")
        if isinstance(operation, InThread) and operation.threads is not None and operation.threads.on_error:
            operation.threads.on_error(error)
        return None, as_result(error)


def _waiting_step(operation: InThread, function: Callable[..., Any]) -> AsyncStep | None:
    """Return the coroutine for a step that is a `def`, if that may wait in `Attempt.ask`."""
    if not any(map(is_attempt, (*operation.values, *operation.keywords.values()))):
        return None
    call = partial(function, *operation.values, **operation.keywords)
    if inspect.iscoroutinefunction(function) or not may_ask(call):
        return None
    return AsyncStep(in_turns(call, None if operation.threads is None else operation.threads.on_error))


def timed_stand_in(operation: Call | InThread, stand_ins: StandIns) -> tuple[int, Any, BaseException | None]:
    """Call the function of `operation`, or its replacement in `stand_ins`. Return (slept nanoseconds, value, error).

    Within the call, `time.sleep` returns at once and only adds to the slept time. `error` is None if the call returned.
    """
    sleeps_s.append(0.0)
    try:
        value, error = stand_in(operation, stand_ins)
    finally:
        slept_s = sleeps_s.pop()
    return int(slept_s * 1e9), value, error


def _iterated(operation: Iterate, function: Callable[..., Any], stand_ins: StandIns) -> list[Any] | None:
    """Get the next item for `self.iterate`. A blocking generator runs as it is; an async generator needs a stand-in."""
    iteration = operation.iteration
    if operation.is_last:
        return getattr(iteration.state, "close", lambda: None)()
    if iteration.state is None:
        source = function(*operation.values, **operation.keywords)
        is_async = inspect.isawaitable(source) or hasattr(source, "__aiter__")
        iteration.state = iter(_instead_of(source, stand_ins, "iterate") if is_async else source)
    return list(itertools.islice(iteration.state, 1))  # [] is the end


def _instead_of(awaitable: Any, stand_ins: StandIns, method: str = "call") -> Any:
    """Call the stand-in of the function of a coroutine or an async generator, with the same arguments."""
    name = getattr(awaitable, "__qualname__", type(awaitable).__qualname__)
    frame = getattr(awaitable, "cr_frame", None) or getattr(awaitable, "ag_frame", None)
    if frame is not None:
        code = frame.f_code
        known = dict(frame.f_locals)
        for function, instead in stand_ins.items():
            if getattr(function, "__code__", None) is code:
                if inspect.iscoroutine(awaitable):
                    awaitable.close()
                signature = signature_of(function, follow_wrapped=False)
                given = {  # the stand-in may not have the parameters that the actor leaves out
                    each.name: known[each.name]
                    for each in signature.parameters.values()
                    if known[each.name] is not each.default
                }
                arguments = inspect.BoundArguments(signature, given)
                return instead(*arguments.args, **arguments.kwargs)
    if step_owner.get():
        return AsyncStep(awaitable)
    if inspect.iscoroutine(awaitable):
        awaitable.close()
    raise SimulationEscape(
        f"self.{method}({name}) needs a stand-in (a fake) in a simulation: set stand_ins[{name}] = function"
    )
