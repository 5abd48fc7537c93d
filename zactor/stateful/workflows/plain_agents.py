"""Recognises an agent of pydantic-ai without durability, to explain the error that such an agent causes in a run."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

from zactor.sansio.loop.tasks import LoopTask
from zactor.stateful.introspection.user_code import frames_of_run
from zactor.system.introspection.frames import waiting_frames


def plain_agent_hint(tasks: Iterable[LoopTask]) -> str:
    """Return the cause and the fix, if the caller or one of the tasks is in an agent without durability; or "".

    No hook of zactor sees an agent of pydantic-ai that lacks `ZactorDurability`. It fails deep in its HTTP client,
    often in another task, with an error about a socket or an event loop. So this looks through the frames of all
    tasks. It does not import the library.
    """
    library = sys.modules.get("pydantic_ai")
    if library is None:
        return ""
    for frame in (*frames_of_run(), *(each for task in tasks for each in waiting_frames(task.get_coro()))):
        if not frame.f_globals.get("__name__", "").startswith("pydantic_ai."):
            continue
        for value in frame.f_locals.values():
            agent = value.agent if isinstance(value, library.RunContext) else value
            if isinstance(agent, library.Agent) and not _is_durable(agent):
                subject = f"the agent `{agent.name}`" if agent.name else "an agent"
                fix = "write Agent(..., name=..., capabilities=[ZactorDurability()]), see `zactor help agents`"
                return f"{subject} has no ZactorDurability, so its requests and tools are no steps; {fix}"
    return ""


def _is_durable(agent: Any) -> bool:
    adapter = sys.modules.get("zactor.stateful.workflows.agents.capability")
    return adapter is not None and adapter.ZactorDurability.from_agent(agent) is not None
