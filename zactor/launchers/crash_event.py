"""Logs `process_crashed` for a process that has died unasked. This runs on its host, which has its recording."""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from pathlib import Path
from typing import Any

from zactor.clocks import hlc
from zactor.errors import UserError
from zactor.kernel.formats.work import A_THREAD, NO_HANDLER
from zactor.live.assignment import Assignment
from zactor.live.output.logs import OUTPUT_BYTES, Lines
from zactor.message import format_id
from zactor.recording.vitals import read_vitals, vitals_path
from zactor.system.exit_codes import exit_text
from zactor.system.stacks import FATAL, dumped_threads, users_calls

DUMPED_SIGNALS = (signal.SIGSEGV, signal.SIGFPE, signal.SIGABRT, signal.SIGBUS, signal.SIGILL)
"""faulthandler prints stacks at these signals. After any other end, a dump in the output is that of a subprocess."""

_reading = threading.Lock()  # processes that die together would import the readers side by side


def log_crash(assignment: Assignment, output: Path, code: int, printed: str) -> None:
    """Write the event in a thread, so that the restart does not wait. `printed` is the end of the process's output."""
    name = assignment.process
    head = {"level": "error", "hlc": hlc.from_wall(time.time_ns()), "node": name, "process": name}
    event = head | {"event": "process_crashed", "because": exit_text(code), "incarnation": assignment.incarnation}
    with contextlib.suppress(ValueError):  # the code is that of no signal
        event["signal"] = signal.Signals(-code).name

    def write() -> None:
        with _reading:
            fields = _circumstances(Path(assignment.recording), printed if -code in DUMPED_SIGNALS else "")
            fields |= _size(assignment)
        log = output.with_name(f"{output.name}.jsonl")
        with contextlib.suppress(OSError), contextlib.closing(Lines(log, OUTPUT_BYTES)) as lines:  # the run is removed
            lines.add(event | fields)

    with contextlib.suppress(RuntimeError):  # the system has no thread left; the launcher still logs the end
        threading.Thread(target=write, name="crash event").start()


def _circumstances(recording: Path, printed: str) -> dict[str, Any]:
    """Return the fields that say what the process was doing."""
    _, fatal, dump = printed.rpartition(FATAL)
    threads = dumped_threads(dump.splitlines()) if fatal else []
    stack = next((users_calls(each.calls) for each in threads if each.is_current), [])
    fields = {"stack": stack} if stack else {}
    # A dump that is cut off may lack both the main thread and the crashed one. Then only the recording can tell.
    if any(each.is_main != each.is_current for each in threads):
        return {"running": A_THREAD, **fields}
    return _running(recording) | fields


def _size(assignment: Assignment) -> dict[str, int]:
    """Return the field with the memory of the process at its last vital signs, if there are any."""
    for signs in read_vitals(vitals_path(Path(assignment.log)))[-1:]:
        if signs.incarnation == assignment.incarnation and signs.memory_bytes is not None:
            return {"memory_bytes": signs.memory_bytes}
    return {}


def _running(recording: Path) -> dict[str, Any]:
    from zactor.debug.request.running import running_at_end  # most launchers never need it

    try:
        running = running_at_end(recording)
    except (LookupError, UserError, OSError):
        return {"running": "unknown"}
    if running is None:
        return {"running": NO_HANDLER}
    if len(running.messages) != 1:
        count = len(running.messages)
        return {"node": running.actor, "running": f"one of {count} handlers" if count else "a hook or a handler"}
    (message,) = running.messages
    return {
        "node": running.actor,
        "running": f"{message.name} ({message.place})" if message.place else message.name,
        "message": message.text[:200],
        "message_id": format_id(message.id),
        "cause": format_id(message.cause) if message.cause else None,
        "root_id": format_id(message.root or message.id),
    }
