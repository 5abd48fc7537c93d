"""Ends a process at once. Python would first take apart each module and object, which takes as long as a command."""

from __future__ import annotations

import atexit
import io
import os
import signal
import sys
import threading
import traceback
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NoReturn

from zactor.system.introspection.heap import objects_of
from zactor.system.thread_names import is_step_thread

THREADS_S = 1.5
"""Seconds for which a process with nodes waits for threads when its nodes have stopped."""

_STREAM = io.IOBase.__mro__[1]
"""The base class of all streams. `io.IOBase` is abstract, so a check against it is slow."""

_ARCHIVES = (("zipfile", "ZipFile"), ("tarfile", "TarFile"), ("shelve", "Shelf"), ("wave", "Wave_write"))
"""Classes of Python's library that are no streams, and whose files are complete only after `close`."""


def end_after(work: Callable[[], object]) -> NoReturn:
    """Call `work`, then end this process with its result or exception, as Python does for the main module.

    Before the end, threads are joined, exit functions are called, and the standard streams are flushed.
    """
    try:
        code = work()
    except SystemExit as end:
        code = end.code
    except BaseException:
        traceback.print_exc()
        code = 1
    if code is not None and not isinstance(code, int):
        print(code, file=sys.stderr)
        code = 1
    with suppress(Exception):
        threading._shutdown()  # type: ignore[attr-defined]
        atexit._run_exitfuncs()
    _exit(code or 0)


def _exit(code: int) -> NoReturn:
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError, AttributeError):  # nobody reads it, or there is none
            stream.flush()
    os._exit(code)


class NodeEnding:
    """Ends a process that has run code of users, and closes their open files as the end of a script would.

    Files from before the last `gc.freeze` are found only if `remember` was called. So the files that a fork has
    inherited are not written twice.
    """

    def __init__(self) -> None:
        self._remembered: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()

    def remember(self) -> None:
        """Remember the files that are open now, before `gc.freeze` hides them."""
        for file in self._files():
            with suppress(TypeError):  # its class has slots
                self._remembered[id(file)] = file

    def end(self, code: int, unfinished: Callable[[str], None]) -> NoReturn:
        """Join threads, close files, and exit with `code`. `unfinished` gets a sentence for each failure."""
        # The stop of their node has named the steps that it has cut off.
        if names := [name for name in _wait_for_threads() if not is_step_thread(name)]:
            late = f"had not ended {THREADS_S:g} s after the stop"
            unfinished(f"the thread {', '.join(names)} {late}; stop and join the thread in on_stop")
        atexit._run_exitfuncs()
        for file in sorted(self._files(), key=_depth):
            try:
                file.close()
            except ValueError:  # the file below it was closed by its owner
                continue
            except Exception as error:
                if not isinstance(error, ConnectionError):
                    unfinished(f"the open file {getattr(file, 'name', type(file).__name__)} was not written: {error}")
        _exit(code)

    def _files(self) -> list[Any]:
        """Return the files that may have something to write, except the standard streams."""
        archives = tuple(getattr(sys.modules[module], name) for module, name in _ARCHIVES if module in sys.modules)
        found = {id(each): each for each in objects_of((_STREAM, *archives))} | dict(self._remembered)
        streams = [sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__]
        for stream in (*streams, *(getattr(each, "buffer", None) for each in streams)):
            found.pop(id(stream), None)
        return [each for each in found.values() if isinstance(each, archives) or _is_writing(each)]


def _is_writing(file: Any) -> bool:
    if isinstance(file, io.RawIOBase | io.BytesIO | io.StringIO):  # nothing waits in these
        return False
    try:
        return bool(file.writable())
    except Exception:  # it is closed, or half made
        return False


def _depth(file: Any) -> int:
    """Return the rank of a file in the order of closing. A file that writes into another file is closed first."""
    if isinstance(file, io.TextIOBase):
        return 0
    if isinstance(file, io.BufferedWriter | io.BufferedRandom):
        return 4
    if not isinstance(file, io.IOBase):
        return 2
    return 1 if type(file).__module__.startswith("zipfile") else 3  # a member of an archive, or a compressor


def _wait_for_threads() -> list[str]:
    """Wait at most `THREADS_S` for the threads that are no daemons. Return the names of the threads that still run."""

    def give_up(_number: int, _frame: object) -> NoReturn:
        raise TimeoutError

    signal.signal(signal.SIGALRM, give_up)
    with suppress(Exception):
        alarm_s, _ = signal.setitimer(signal.ITIMER_REAL, THREADS_S)
        threading._shutdown()  # type: ignore[attr-defined]
        signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.setitimer(signal.ITIMER_REAL, alarm_s)
    others = [each for each in threading.enumerate() if each is not threading.main_thread()]
    return sorted(each.name for each in others if each.is_alive() and not each.daemon)
