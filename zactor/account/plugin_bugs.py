"""Lets a shipped actor report the bug of a plugin that it calls, such as a state machine or a balancer's policy.

The actor catches such an exception, so the kernel never sees it. Pure code uses this file, so it loads no kernel.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.kernel.hooks import report_raised

if TYPE_CHECKING:
    from zactor.actor import Actor


def note_bug(actor: Actor, where: str, error: BaseException) -> None:
    """Tell the witness of the actor's process, if any, that the plugin's method `where` has raised an exception."""
    cell = actor._cell
    report_raised(cell.witness, cell.name, where, error)


def note_mistake(actor: Actor, event: str, detail: str) -> None:
    """Tell the witness of a bug that has raised no exception. `event` is the log event that reports the bug."""
    cell = actor._cell
    if cell.witness is not None:
        cell.witness.erred(cell.name, event, f"logged {event}", detail)
