"""Makes the asks of `Attempt.ask` by the kernel of the step's own process.

A `Client` would need the topology's name and address book, a thread and connections of its own, and does not work in a
simulation. The asks come from an unrecorded cell, since a replay runs no step.
"""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from zactor.errors import Unhandled
from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.cell import NOTHING, Cell, Mail, Wait
from zactor.kernel.formats.wire import IsDurable
from zactor.stateful.durable.attempts import StepAsk
from zactor.stateful.durable.session import NumberedAsk, calls_with_key
from zactor.stateful.limits.background import background_of
from zactor.tracing.current import caller_trace
from zactor.world import StepItems


def begin_ask(cell: Cell, cause: Mail | None, ask: StepAsk) -> None:
    """Hand an ask to the kernel, from any thread. `cause` keeps the ask in the trace of the step."""
    world = cell.kernel.world
    assert isinstance(world, StepItems), "the world runs steps"
    if cause is not None and (trace := caller_trace()) is not None:  # the span of the attempt, or one within it
        cause = replace(cause, trace=trace)

    def deliver(_items: list[bytes]) -> None:
        background = background_of(cell, "steps")
        background.soon(partial(_find_out, background.cell, cause or NOTHING, ask))

    world.report(deliver, b"")


def _find_out(sender: Cell, cause: Mail, ask: StepAsk) -> None:
    """Make an ask. A plain actor would overlook an idempotency key, so first find out whether the target is durable."""
    kernel = sender.kernel

    def found(asked: Wait) -> None:
        if asked.error is None or isinstance(asked.error, Unhandled):
            _ask(sender, cause, ask, is_durable=asked.error is None)
        else:
            ask.settle(None, asked.error)

    try:
        if ask.idempotency_key is None or kernel.routing.owns(ask.target.name):
            _ask(sender, cause, ask, is_durable=True)
        else:
            kernel.run_for(cause, kernel.ask, sender, ask.target, IsDurable(), ask.timeout_ns).notify = found
    except Exception as error:  # the step gets it, as an actor would
        ask.settle(None, error)


def _ask(sender: Cell, cause: Mail, ask: StepAsk, *, is_durable: bool) -> None:
    kernel = sender.kernel
    key = ask.idempotency_key
    try:
        calls = None if key is None else calls_with_key(ask.target.name, key, ask.message, is_durable=is_durable)
        if calls is None:
            wait = kernel.run_for(cause, kernel.ask, sender, ask.target, ask.message, ask.timeout_ns)
        else:
            numbers = NumberedAsk(calls, 0).numbers()
            wait = kernel.run_for(cause, ask_numbered, sender, ask.target, ask.message, numbers, ask.timeout_ns)
    except Exception as error:  # the step gets it, as an actor would
        ask.settle(None, error)
        return
    wait.notify = lambda asked: ask.settle(asked.value, asked.error)
