"""Shows the failures of actors to a test, through the kernel's hooks.

A stage does not make its kernels, and a workflow's run is no part of one. So neither has the hooks themselves.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zactor.errors import Failure
    from zactor.kernel.cell import Cell
    from zactor.kernel.scheduler import Kernel


def report_unasked_failure(cell: Cell, actor: str, kind: type[BaseException], text: str, trace: str) -> None:
    """Report that the code of an actor or a run has failed, and that no asker gets this failure."""
    cell.kernel.hooks.on_unasked_failure(actor, kind, text, trace)


def watch_unasked_failures(kernel: Kernel, watcher: Callable[[str, type[BaseException], str, str], None]) -> None:
    """Have `watcher` called with each such failure in a kernel."""
    kernel.hooks.on_unasked_failure = watcher


def watch_received_failures(cell: Cell, watcher: Callable[[Failure], None]) -> None:
    """Have `watcher` called with each failure that another process sends to an asker in the process of `cell`."""
    cell.kernel.hooks.on_failure_received = watcher
