"""Gives the subprocesses of actors the signals and the limits that a script would give them.

A process with nodes ignores Ctrl-C, and has raised its limit of open files. A subprocess must inherit neither: it could
not be interrupted, and select(2) fails with descriptors above 1,023. Python has no hook between fork and exec, so the
functions that start subprocesses are wrapped, and the limit is lowered for the moment of a start.
"""

from __future__ import annotations

import _posixsubprocess
import functools
import os
import resource
import signal
import subprocess
import threading
from collections.abc import Callable
from typing import Any

from zactor.live.net import openfiles

_STARTS = ((subprocess, "_fork_exec"), (_posixsubprocess, "fork_exec"), (os, "posix_spawn"), (os, "posix_spawnp"))


def ignore_interrupts() -> None:
    """Ignore Ctrl-C, which the launcher handles. An empty handler is used, since `SIG_IGN` would survive an exec."""

    def ignore(_number: int, _frame: object) -> None:
        pass

    def restore() -> None:
        if signal.getsignal(signal.SIGINT) is ignore:
            signal.signal(signal.SIGINT, signal.default_int_handler)

    signal.signal(signal.SIGINT, ignore)
    os.register_at_fork(after_in_child=restore)


class ScriptLimit:
    """Starts subprocesses with `usual` as their limit of open files, unless an actor has changed the limit."""

    def __init__(self, usual: int) -> None:
        openfiles.raise_limit()
        self._usual = usual
        self._raised = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._lock = threading.RLock()

    def install(self) -> None:
        """Wrap the functions of Python that start subprocesses."""
        if not 0 < self._usual < self._raised[0]:
            return
        for module, name in _STARTS:
            if getattr(module, name, None) is not None:
                setattr(module, name, self._lowered(getattr(module, name)))
        os.system = self._by_shell(os.system)
        os.register_at_fork(after_in_child=self._forked)

    def _is_ours(self) -> bool:
        return resource.getrlimit(resource.RLIMIT_NOFILE) == self._raised

    def _lower(self) -> bool:
        """Lower the limit of open files to `usual`, and return whether that was done.

        The limit stays if an actor has changed it, or if so many files are open that other threads could reach `usual`.
        """
        is_safe = self._is_ours() and 2 * openfiles.count() < self._usual
        if is_safe:
            resource.setrlimit(resource.RLIMIT_NOFILE, (self._usual, self._raised[1]))
        return is_safe

    def _forked(self) -> None:
        self._lock = threading.RLock()  # another thread may have held it
        self._lower()

    def _lowered(self, start: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(start)
        def lowered(*values: Any, **keywords: Any) -> Any:
            with self._lock:
                is_lowered = self._lower()
                try:
                    return start(*values, **keywords)
                finally:
                    if is_lowered:
                        resource.setrlimit(resource.RLIMIT_NOFILE, self._raised)

        return lowered

    def _by_shell(self, system: Callable[..., int]) -> Callable[..., int]:
        @functools.wraps(system)
        def lowered(command: Any) -> int:  # it returns only at the end of the subprocess, so its shell lowers the limit
            return system(f"ulimit -Sn {self._usual}; {os.fsdecode(command)}" if self._is_ours() else command)

        return lowered
