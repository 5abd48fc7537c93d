"""Finds the node and the message for which something is printed or logged, and writes the log events of libraries.

The *speaker* is the actor that has the turn, or the actor for which a thread or a coroutine works. A process of a
topology logs all other output under its own name. In a program with inline nodes, the program's own logging is left
alone.
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
import weakref
from contextvars import Context, ContextVar, copy_context
from threading import get_ident
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.clocks import hlc
from zactor.context import with_traceback
from zactor.kernel.cell import NOTHING, Cell, Mail
from zactor.kernel.events import StepOwner, stamps, step_owner
from zactor.kernel.hooks import report_raised
from zactor.live.output.logs import PRINTED, USER_MARK, Lines
from zactor.logs import capture
from zactor.logs.capture.listeners import Write, is_echo
from zactor.telemetry.current import entered, outgoing
from zactor.telemetry.w3c import log_fields
from zactor.values.secrets import masking
from zactor.values.secrets.secret import Secret
from zactor.values.texts.event_names import with_key

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

EARLY_MAX = 1_000
"""Most events that wait for the log while the nodes' modules are imported. Further events are printed."""


class Speaker(NamedTuple):
    """Writes to the log in the name of a node, with the message that the node handles, and the key of its entity."""

    world: LiveWorld
    node: str
    mail: Mail = NOTHING
    key: str = ""

    def say(self, level: str, text: str) -> bool:
        """Write printed text to the log at once, from any thread. Return whether there is a log."""
        lines = self.world.lines
        if lines is not None:
            lines.say(self._head(lines, level, PRINTED), text)
        return lines is not None

    def write(self, level: str, event: str, fields: dict[str, Any], *, is_users: bool = True) -> None:
        """Write an event to the log at once, from any thread."""
        lines = self.world.lines
        if lines is not None:
            if self.key and "key" in fields:
                fields = with_key(self.key, fields)
            lines.add(self._head(lines, level, event) | fields, b"" if is_echo.get() or not is_users else USER_MARK)
            lines.flush()

    def note_exception(self, where: str, error: BaseException) -> None:
        """Tell the witness of the process, if any, of an exception that has ended a thread or a callback."""
        report_raised(self.world.hooks.witness, self.node or self.world.kernel.process, where, error)

    def _head(self, lines: Lines, level: str, event: str) -> dict[str, Any]:
        kernel = self.world.kernel
        stamp = lines.read_at = max(kernel.hlc, hlc.from_wall(self.world.wall_ns()))
        head = {"level": level, "hlc": stamp, "node": self.node, "process": kernel.process, "event": event}
        if self.key:
            head["key"] = self.key
        if self.mail.id:
            head |= stamps(stamp, self.mail)
        if self.mail.trace is None and (trace := entered.get()) is not None:  # a request of a gateway
            head |= log_fields(outgoing(trace))
        return head


worlds: list[weakref.ref[LiveWorld]] = []
"""The worlds of this process. With `inline` there is a world for each process of the topology."""

_works_for: ContextVar[Speaker | None] = ContextVar("works_for", default=None)


def context_of(world: LiveWorld) -> Context:
    """Return the context for a coroutine or a thread that the current actor starts, with the actor as its speaker."""
    context = copy_context()
    cell = world.kernel.turning
    mail = world.kernel.current
    owner = step_owner.get() or (None if cell is None else StepOwner(cell.name, ""))
    if owner is not None:
        own = Mail(None, mail.id, mail.cause, mail.root, 0, None, trace=mail.trace)
        context.run(_works_for.set, Speaker(world, owner.node, own, owner.address.partition(":")[2]))
    return context


def speaker() -> Speaker | None:
    """Return the node for which the calling code works, or None if that is unknown."""
    for reference in worlds:
        world = reference()
        if world is not None and get_ident() == world.thread and (cell := world.kernel.turning) is not None:
            key = cell.durable.key if cell.sharding is not None and cell.durable is not None else ""
            return Speaker(world, cell.name, world.kernel.current, key)
    return _works_for.get() if worlds else None


def process_itself() -> Speaker | None:
    """Return the `Speaker` under which output of no known node is logged, or None if the process has no log."""
    world = worlds[0]() if worlds else None
    return None if world is None else Speaker(world, "")


class _Libraries:
    """Writes the log events of libraries to the log of the node that causes them, for `zactor.logs.capture`."""

    is_simulated = False

    def __init__(self) -> None:
        self.echoes = True  # until the process is known to be one of a topology
        self.early: list[tuple[str, str, dict[str, Any]]] | None = None

    def writer(self) -> Write | None:
        known = speaker()
        if known is not None or self.echoes:
            return None if known is None else known.write
        known = process_itself()
        if known is not None:
            return _of_the_process(known.world).write
        return self._keep if self.early is not None and len(self.early) < EARLY_MAX else None

    def _keep(self, level: str, event: str, fields: dict[str, Any]) -> None:
        if self.early is not None:
            self.early.append((level, event, fields))

    def beside(self, cell: Cell) -> Write | None:
        world: Any = cell.kernel.world
        thread = getattr(world, "thread", None)  # a simulation beside inline nodes has none
        if thread is None or (thread == get_ident() and (cell.kernel.turning is not None or not _runs(cell))):
            return None
        known = _works_for.get()
        return Speaker(world, cell.name, NOTHING if known is None else known.mail).write


_libraries = _Libraries()


def _runs(cell: Cell) -> bool:
    """Return False while the kernel may call an actor's code outside of a turn, to create or to stop the actor."""
    return cell.actor is not None and cell.state in ("starting", "ready")


def _of_the_process(world: LiveWorld) -> Speaker:
    """Return the `Speaker` for a library's own threads: the node that has the name of the process, if any."""
    process = world.kernel.process
    return Speaker(world, process if process in world.kernel.cells else "")


def take_over() -> None:
    """Capture all log events and thread failures of this process. Only for a process of a topology, at its start."""
    _libraries.echoes = False
    _libraries.early = []
    threading.excepthook = _thread_failed
    atexit.register(_print_early)
    _begin()


def is_own_process() -> bool:
    """Return whether this is a process of a topology, and not a program with inline nodes."""
    return not _libraries.echoes


def listen(world: LiveWorld) -> None:
    """Begin to write the log events of libraries that a kernel's nodes call to the log of its `LiveWorld`."""
    worlds.append(weakref.ref(world, worlds.remove))
    _begin()
    if _libraries.early is not None:
        world.loop.call_soon(_write_early, world)  # when it has its nodes


def leave(world: LiveWorld) -> None:
    """Stop writing the log events of libraries to the log of a `LiveWorld`, since its nodes have ended."""
    worlds[:] = [each for each in worlds if each() is not world]
    if not worlds:
        capture.leave(_libraries)


def _begin() -> None:
    Secret.on_reveal = masking.hide
    Secret.masked = masking.masked_text
    capture.listen(_libraries)


def _write_early(world: LiveWorld) -> None:
    early = _libraries.early
    _libraries.early = None
    for event in early or ():
        _of_the_process(world).write(*event)


def _print_early() -> None:
    """Print the events of a process that ends before it has a log."""
    for level, event, fields in _libraries.early or ():
        words = [f"{key}={value}" for key, value in fields.items()]
        sys.stderr.write(" ".join([f"[{level}] {event}", *words]) + "\n")


def _thread_failed(failure: threading.ExceptHookArgs) -> None:
    """Log the exception that ends a thread as one event."""
    write = _libraries.writer()
    if write is None or failure.exc_type is SystemExit:
        threading.__excepthook__(failure)
    else:
        name = None if failure.thread is None else failure.thread.name
        write("error", "thread_failed", with_traceback({"thread": name, "exc_info": failure.exc_value}))
        if failure.exc_value is not None and (known := speaker() or process_itself()) is not None:
            known.note_exception("a thread", failure.exc_value)


def _forked() -> None:
    """Forget the parent's logs after a fork: the child has no log, and prints to its descriptors."""
    worlds.clear()
    _libraries.early = None


os.register_at_fork(after_in_child=_forked)
