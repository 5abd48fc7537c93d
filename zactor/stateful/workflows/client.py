"""The messages behind `Client.start`, `result`, `status`, `cancel`, `retry`, `pause_limit` and `resume_limit`."""

from __future__ import annotations

from zactor.clients.run_calls import RUN_MESSAGES, RunMessages
from zactor.stateful.limits.client import next_look, pause_of, resume_of
from zactor.stateful.workflows.messages import CancelRun, GetResult, GetStatus, RetryRun, start_of

MESSAGES = RUN_MESSAGES.provider(
    RunMessages(
        start=start_of,
        result=GetResult,
        status=GetStatus,
        cancel=CancelRun,
        retry=RetryRun,
        pause=pause_of,
        next_look=next_look,
        resume=resume_of,
    )
)
