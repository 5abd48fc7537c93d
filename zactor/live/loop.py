"""The event loop of a process with nodes. Libraries share the loop with zactor, and their failures do not end it.

An exception or `SystemExit` in a library's callback is logged. An exception in a callback of zactor is a bug, after
which the kernel's state may be wrong.
"""

from __future__ import annotations

import asyncio
import contextlib
import traceback
from collections.abc import Callable
from typing import Any

from zactor.context import with_traceback
from zactor.live.output import speakers
from zactor.system.direct_selector import HAS_EPOLL, DirectSelector


class NodeLoop(asyncio.SelectorEventLoop):
    """An asyncio loop that survives failing callbacks of libraries."""

    def __init__(self) -> None:
        self._failure_handlers: list[Callable[[BaseException], None]] = []
        self.direct_selector = DirectSelector() if HAS_EPOLL else None
        super().__init__(self.direct_selector)
        if self.direct_selector is not None:
            self.direct_selector.loop = self

    def add_failure_handler(self, handler: Callable[[BaseException], None]) -> None:
        """Call `handler` with each exception that a callback of zactor itself raises."""
        self._failure_handlers.append(handler)

    def run_forever(self) -> None:
        """Run until `stop` is called, also if a library's callback or task calls `sys.exit`."""
        while True:
            try:
                super().run_forever()
            except SystemExit as error:
                if _owner(error) != "library":  # such as the handler of a signal
                    raise
                _log(error, None)
            else:
                return

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Log an uncaught exception, and call the failure handlers if a callback of zactor has raised it."""
        error = context.get("exception")
        is_callback = error is not None and "handle" in context  # else a neglected task or transport
        if is_callback and _owner(context["exception"]) == "library" and _log(context["exception"], context["handle"]):
            return
        super().default_exception_handler(context)
        if error is not None and "future" in context and (speaker := speakers.process_itself()) is not None:
            speaker.note_exception("a task", error)
        if is_callback and _owner(context["exception"]) == "zactor":
            for handler in self._failure_handlers:
                handler(context["exception"])


def _owner(error: BaseException) -> str:
    """Return whose callback has raised an exception: "zactor", "library", or "" if it was no callback."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    starts = [index for index, frame in enumerate(frames) if frame.f_code is asyncio.Handle._run.__code__]
    if not starts:
        return ""
    packages = (frame.f_globals.get("__name__", "") for frame in frames[starts[0] :])
    first = next((name for name in packages if not name.startswith("asyncio.")), "")
    is_main = first == "__main__" and any(
        each.f_globals.get("__package__") == __package__ for each in frames[starts[0] :]
    )
    return "zactor" if first.startswith("zactor.") or is_main else "library"


def _log(error: BaseException, handle: Any) -> bool:
    """Log a failed callback under the node that scheduled it. Return False if the process has no log."""
    speaker = speakers.speaker()
    with contextlib.suppress(AttributeError, RuntimeError):  # there is no handle, or this is its context already
        speaker = speaker or handle._context.run(speakers.speaker)
    speaker = speaker or speakers.process_itself()
    if speaker is None:
        return False
    speaker.write("error", "callback_failed", with_traceback({"exc_info": error}))
    speaker.note_exception("a callback", error)
    return True
