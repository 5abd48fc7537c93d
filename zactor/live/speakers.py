"""Finds the node and the message for which something is printed or logged, and writes the events of libraries.

The speaker is the actor whose turn it is, or the one for which a thread or a coroutine works. A process of a topology
logs all else under its own name. A program with inline nodes keeps what it logs itself.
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
from zactor.debug import capture
from zactor.debug.capture.listeners import Write
from zactor.kernel.cell import NOTHING, Cell, Mail
from zactor.kernel.events import StepOwner, stamps, step_owner
from zactor.live import masking
from zactor.live.logs import PRINTED, Lines
from zactor.values.event_names import with_key
from zactor.values.secret import Secret

if TYPE_CHECKING:
    from zactor.live.world import LiveWorld

EARLY_MAX = 1_000
"""Events that wait for the log while the files of the nodes are imported. Further ones are printed."""


class Speaker(NamedTuple):
    """A node, the message for which it works, and the key of its entity."""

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

    def write(self, level: str, event: str, fields: dict[str, Any]) -> None:
        """Write an event to the log at once, from any thread."""
        lines = self.world.lines
        if lines is not None:
            if self.key and "key" in fields:
                fields = with_key(self.key, fields)
            lines.add(self._head(lines, level, event) | fields)
            lines.flush()

    def _head(self, lines: Lines, level: str, event: str) -> dict[str, Any]:
        kernel = self.world.kernel
        stamp = lines.read_at = max(kernel.hlc, hlc.from_wall(self.world.wall_ns()))
        head = {"level": level, "hlc": stamp, "node": self.node, "process": kernel.process, "event": event}
        if self.key:
            head["key"] = self.key
        return head | stamps(stamp, self.mail) if self.mail.id else head


worlds: list[weakref.ref[LiveWorld]] = []
"""The worlds whose nodes run in this process: one, or with `inline` one for each process of the topology."""

_works_for: ContextVar[Speaker | None] = ContextVar("works_for", default=None)


def context_of(world: LiveWorld) -> Context:
    """Return a context for a coroutine or a thread that the current actor starts. It names node and message."""
    context, cell, mail = copy_context(), world.kernel.turning, world.kernel.current
    owner = step_owner.get() or (None if cell is None else StepOwner(cell.name, ""))
    if owner is not None:
        own = Mail(None, mail.id, mail.cause, mail.root, 0, None)
        context.run(_works_for.set, Speaker(world, owner.node, own, owner.address.partition(":")[2]))
    return context


def speaker() -> Speaker | None:
    """Return the node that prints or logs now, as far as that is known."""
    for reference in worlds:
        world = reference()
        if world is not None and get_ident() == world.thread and (cell := world.kernel.turning) is not None:
            key = cell.durable.key if cell.sharding is not None and cell.durable is not None else ""
            return Speaker(world, cell.name, world.kernel.current, key)
    return _works_for.get() if worlds else None


def process_itself() -> Speaker | None:
    """Return the speaker for what no node is known to have said."""
    world = worlds[0]() if worlds else None
    return None if world is None else Speaker(world, "")


class _Libraries:
    """The listener of a live process (`zactor.debug.capture`)."""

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
    """Return False while the kernel may call the code of an actor between two turns: to make it, or to stop it."""
    return cell.actor is not None and cell.state in ("starting", "ready")


def _of_the_process(world: LiveWorld) -> Speaker:
    """Return the speaker for a library's own threads. A node that is alone has the name of its process."""
    process = world.kernel.process
    return Speaker(world, process if process in world.kernel.cells else "")


def take_over() -> None:
    """Capture all events of this process, which is one of a topology, from its start."""
    _libraries.echoes, _libraries.early = False, []
    threading.excepthook = _thread_failed
    atexit.register(_print_early)
    _begin()


def listen(world: LiveWorld) -> None:
    """Use the log of a world for the events of its nodes."""
    worlds.append(weakref.ref(world, worlds.remove))
    _begin()
    if _libraries.early is not None:
        world.loop.call_soon(_write_early, world)  # when it has its nodes


def leave(world: LiveWorld) -> None:
    """Undo `listen` for a world."""
    worlds[:] = [each for each in worlds if each() is not world]
    if not worlds:
        capture.leave(_libraries)


def _begin() -> None:
    Secret.on_reveal = masking.hide
    Secret.masked = masking.masked_text
    capture.listen(_libraries)


def _write_early(world: LiveWorld) -> None:
    early, _libraries.early = _libraries.early, None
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


def _forked() -> None:
    """Forget the logs: a fork has none, and prints to its descriptors."""
    worlds.clear()
    _libraries.early = None


os.register_at_fork(after_in_child=_forked)
