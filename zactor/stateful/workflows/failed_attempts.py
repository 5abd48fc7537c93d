"""Decides whether a step's failed attempt gets another one, and makes the failure's row without secrets. Pure."""

from __future__ import annotations

from collections.abc import Collection

from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.durable.stored_errors import error_text
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.history import RETRYING, ForcedAttempts, RunTurn
from zactor.values.secrets.secret import BLANK, Secret

ERROR_LENGTH_MAX = 300
"""Characters of the error in the row of a failed attempt. `FAILING` keeps the whole of the last one."""


def has_next_attempt(call: CommandPromise, failed: StepEnded, forced: ForcedAttempts) -> bool:
    """Return whether the `retries` of a step allow another attempt after one that has failed."""
    if call.step_call is None or failed.is_final or call.is_cancelled:
        return False
    return failed.attempt - forced.count <= call.step_call.options.retries


def failed_attempt(secrets: Collection[str], at_ns: int, number: int, error: bytes, pause_ns: int) -> RunTurn:
    """Return the turn of an attempt on which another one follows."""
    text = whole_error(secrets, error)  # first: nobody could find a secret that is cut in two
    return RunTurn(at_ns, RETRYING, number, text[:ERROR_LENGTH_MAX].encode(), pause_ns)


def whole_error(secrets: Collection[str], error: bytes) -> str:
    """Return all the text that is stored of an attempt's error, without secrets."""
    return without_secrets(secrets, error_text(error))


def without_secrets(secrets: Collection[str], text: str) -> str:
    """Mask the secrets of a run in a text. A process knows only recent secrets, and a simulation knows none."""
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, BLANK)
    return Secret.masked(text)
