"""Finds a lock or a semaphore of a run that holds nothing back, though the same code works on asyncio's own loop.

A step begins at `self.step(...)`, and not at its await. So a task that gets a step, and then waits for a semaphore,
limits nothing.
"""

from __future__ import annotations

from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.history import ASK, STEP
from zactor.stateful.workflows.loop.tasks import LoopTask


def begun_argument(task: LoopTask) -> CommandPromise | None:
    """Return a step or an ask that the coroutine of a task has got as an argument, and that nobody has awaited."""
    frame = getattr(task.get_coro(), "cr_frame", None)
    if frame is None:
        return None
    code = frame.f_code
    for value in map(frame.f_locals.get, code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]):
        if isinstance(value, CommandPromise) and value.command.sort in (STEP, ASK) and not value.was_awaited:
            return value
    return None
