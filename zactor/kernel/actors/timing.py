"""Measures how long handlers take, by node and message type, in a topology that serves metrics.

Two readings of the clock would make each local message a fifth dearer. So the scheduler measures nothing. Once metrics
are wanted, each cell gets wrapped handlers instead, and other topologies pay nothing.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine
from types import CoroutineType
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.kernel.cell import Cell
from zactor.kernel.envelopes import shown_name
from zactor.message import Opaque

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


def time_handlers(kernel: Kernel) -> None:
    """Measure the handlers of all present and later actors of a process. A second call does nothing."""
    if not kernel.times_handlers:
        kernel.times_handlers = True
        for cell in kernel.cells.values():
            time_handlers_of(cell)


def time_handlers_of(cell: Cell) -> None:
    """Measure the handlers of one actor, and let its counts of failures begin at 0."""
    if cell.name.startswith("@") or keeps_shards(cell):
        return
    cell.is_timed = True
    for kind in cell.kind._handlers:
        if not kind.__module__.startswith("zactor."):
            cell.measured().count_failure(kind.__name__, 0)  # Prometheus sees no increase in the first sample
    if cell.kind._durability is not None:
        return  # its runtime calls the user's handlers later, and uses `call_timed` there
    functions = {handler.function for handler in cell.handlers.values()}
    timed = {each: functools.wraps(each)(functools.partial(call_timed, cell, each)) for each in functions}
    cell.handlers = {
        kind: msgspec.structs.replace(handler, function=timed[handler.function])
        for kind, handler in cell.handlers.items()
    }


def keeps_shards(cell: Cell) -> bool:
    """Return whether an actor is an inner child of a node with keys or copies. Its messages are not the user's."""
    parent = cell.parent
    return parent is not None and (parent.sharding is not None or keeps_shards(parent))


def label_of(message: object) -> str:
    """Return the type of a message or a batch, for a label. A caller chooses the name of an undecoded message."""
    if isinstance(message, list):
        message = message[0]
    return Opaque.__name__ if isinstance(message, Opaque) else shown_name(message)


def call_timed(cell: Cell, function: Callable[..., Any], actor: object, message: object, *more: object) -> Any:
    """Call a handler, and observe the time until it returns or raises. Its awaits count, too."""
    label = label_of(message)  # now, since the handler may empty its batch
    began_ns = cell.kernel.world.now_ns()
    result = None
    try:
        result = function(actor, message, *more)
    finally:
        if result.__class__ is not CoroutineType:
            _observe(cell, label, began_ns)
    return _await_timed(cell, result, label, began_ns) if result.__class__ is CoroutineType else result


async def _await_timed(cell: Cell, handler: Coroutine[Any, Any, Any], label: str, began_ns: int) -> Any:
    try:
        return await handler
    finally:
        _observe(cell, label, began_ns)


def _observe(cell: Cell, label: str, began_ns: int) -> None:
    cell.measured().observe_duration(label, (cell.kernel.world.now_ns() - began_ns) / 1e9)
