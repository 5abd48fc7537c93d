"""Marks the code of an asyncio program for `escapes.py` and `effects.py`, and ends a program that spins.

A task that never waits gives no control back to its loop. So a timer of CPU time samples the stack.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import signal
import sys
import threading
import traceback
from _thread import start_new_thread
from collections.abc import Callable
from contextlib import suppress
from signal import (  # under these names they have no guard, which each run of a loop would pay for
    pthread_kill,
    setitimer,
)
from time import process_time
from types import CodeType, FrameType

from zactor.errors import is_own_file
from zactor.sim.guards.effects import add_hook
from zactor.sim.guards.escapes import escape, frames_of_program, programs

SAMPLE_S = 0.02

SPIN_S = 3.0
"""A function that computes for so many seconds of CPU time without waiting is taken to spin."""

SPIN_AGAIN_S = 0.3
"""The limit for a function that has spun before. Each replica and each rerun of a failed seed comes there again."""

LOOK_S = 0.25
IDLE_CPU_S = 0.002
"""A program that stays at one instruction for `LOOK_S`, and uses less CPU time than this, is blocked."""

_spinners: set[CodeType] = set()
_watching = threading.Lock()  # held while the thread of `_sample_while_blocked` runs
_blocked: list[object] = []  # has an element while the program stands still

_LOOPS = (ast.While, ast.For, ast.AsyncFor)


class Spinning(BaseException):
    """Ends a task that spins. The loop of a program may catch each `Exception`."""


class ProgramGuard:
    """Guards the code that is called within its `with`. `on_spin` gets the error that ends the program."""

    def __init__(self, host_name: str, on_spin: Callable[[Exception], None]) -> None:
        self.host_name = host_name
        self.base: FrameType | None = None
        self.loop: object = None
        self._on_spin = on_spin
        self._has_timer = False
        self._lines: dict[FrameType, list[int]] = {}  # of the frames that were in each sample since their first one

    def __enter__(self) -> None:
        add_hook()
        self.base = getattr(inspect.currentframe(), "f_back", None)
        programs.append(self)
        self._has_timer = threading.current_thread() is threading.main_thread() and _take_signal()
        if self._has_timer:
            setitimer(signal.ITIMER_VIRTUAL, SAMPLE_S, SAMPLE_S)
            if _watching.acquire(blocking=False):
                start_new_thread(_sample_while_blocked, (threading.get_ident(),))

    def __exit__(self, *_: object) -> None:
        if self._has_timer:
            setitimer(signal.ITIMER_VIRTUAL, 0)
        programs.pop()
        self.base = None
        self._lines = {}

    def sample(self, interrupted: FrameType) -> None:
        """Note where the program is, and raise `Spinning` if a function has run for too long."""
        stack = (frame for frame, _ in traceback.walk_stack(interrupted))
        frames = frames_of_program(next((each for each in stack if not is_own_file(each.f_code.co_filename)), None))
        if frames is None:
            return
        self._lines = {frame: [*self._lines.get(frame, ()), frame.f_lineno] for frame in frames}
        limit_s = SPIN_AGAIN_S if any(each.f_code in _spinners for each in frames) else SPIN_S
        spent_s = {frame: len(lines) * SAMPLE_S for frame, lines in self._lines.items()}
        if max(spent_s.values(), default=0) < limit_s:
            return
        if frames_of_program(interrupted) is None:  # an exception would leave the work of zactor half done
            return
        frame = next(each for each in frames if spent_s[each] >= limit_s / 2)  # its callers have begun earlier
        _spinners.add(frame.f_code)
        file = frame.f_code.co_filename
        lines = self._lines[frame]
        place = f"{file}:{_loop_around(file, lines[len(lines) // 2 :])}"  # the first samples may be before the loop
        what = "spins without waiting"
        because = "an await of something that is ready, such as a read at the end of a stream, does not wait"
        if _blocked:
            what = "blocks"
            because = "nothing else runs during a wait for a lock or a queue of threads, so use those of asyncio"
        self._on_spin(escape(f"{place} {what}, and no simulated time passes meanwhile; {because}"))
        raise Spinning


def _loop_around(file: str, lines: list[int]) -> int:
    """Return the first line of the innermost loop around some lines. It does not depend on the moments of samples."""
    starts = []
    with suppress(SyntaxError):  # the file has changed since its import
        loops = (each for each in ast.walk(ast.parse("".join(linecache.getlines(file)))) if isinstance(each, _LOOPS))
        starts = [each.lineno for each in loops if each.lineno <= min(lines) and max(lines) <= (each.end_lineno or 0)]
    return max(starts, default=lines[-1])


def _sample_while_blocked(main: int) -> None:
    """Sample a program that stands still, which its timer of CPU time never does. End when no program runs."""
    never = threading.Lock()
    never.acquire()
    before = None
    cpu_s = process_time()
    while not never.acquire(timeout=SAMPLE_S if _blocked else LOOK_S) and programs:
        frame = sys._current_frames()[main]
        place = id(frame), frame.f_lasti
        del frame
        is_idle = bool(_blocked) or process_time() - cpu_s < IDLE_CPU_S
        _blocked[:] = [place] if place == before and is_idle else []
        cpu_s = process_time()
        if _blocked:
            pthread_kill(main, signal.SIGVTALRM)
        before = place
    _blocked.clear()
    _watching.release()


def _on_signal(_number: int, frame: FrameType | None) -> None:
    if programs and frame is not None:
        programs[-1].sample(frame)


@functools.cache
def _take_signal() -> bool:
    """Handle the signal of the timer from now on. Return False if a profiler has taken it."""
    is_free = signal.getsignal(signal.SIGVTALRM) == signal.SIG_DFL
    if is_free:
        signal.signal(signal.SIGVTALRM, _on_signal)
    return is_free
