"""The fork server, from which the processes of a topology are forked. It has imported zactor, and no code of
users.

It gets requests by a socket: the name of a process, its mark and the packages of its shipped kinds, with its three
standard streams. It imports those packages, forks, and answers with the process id of the new process. It has no
thread, no loop and no socket of ZeroMQ, so a fork can break nothing.

A new process is a child of the launcher, which adopts it: the launcher waits for it, it dies with the launcher, and it
does not notice when the fork server ends. When the launcher was killed, no other process is there to end the
subprocesses that those processes had started: the fork server does that last. See `zactor.launchers.forkserver` for
the launcher's side.
"""

from __future__ import annotations

import contextlib
import errno
import gc
import importlib
import os
import signal
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from typing import NoReturn

from zactor.live import main as live
from zactor.live.exit import end_after
from zactor.live.orphans import MARK, end_all, variable
from zactor.plugins import registry
from zactor.system.files import open_handles
from zactor.system.own_process import die_with_parent, show_command_line
from zactor.system.processes import command_line_of

REQUEST_BYTES_MAX = 4096
"""Largest request in bytes: the name of a process, its mark, and some names of packages."""

ANSWER_BYTES_MAX = 32

STREAMS = 3

ROOM = " " * 256
"""The last argument of a fork server that was not forked. Its children write their own arguments over it."""


class LauncherGone(BaseException):
    """The launcher has ended, or does not need this process any more."""


def forget_all_but(channel: socket.socket) -> None:
    """Close everything that was inherited from the launcher except the socket, and keep the imported modules."""
    with open(os.devnull, "r+b", buffering=0) as nothing:
        for stream in range(STREAMS):
            os.dup2(nothing.fileno(), stream)
    # Not `os.closerange`: where Python has no close_range(2), it tries each number up to the limit, which may be 2**30.
    for handle in open_handles():
        if handle >= STREAMS and handle != channel.fileno():
            with contextlib.suppress(OSError):  # that of the listing itself is closed already
                os.close(handle)
    os.setsid()
    if not sys.flags.safe_path:
        del sys.path[0]  # the folder of the command


def serve(channel: socket.socket, launcher: int) -> NoReturn:
    """Fork on request, until the launcher has gone."""
    die_with_parent(launcher, signal.SIGTERM)  # a fork of the launcher may keep the socket open
    show_command_line("zactor.live.prepared", str(launcher))
    registry.look_around()
    # Imported modules are never garbage. If the children's garbage collectors skip them, their memory stays shared.
    gc.collect()
    gc.freeze()
    started: dict[int, str] = {}
    try:
        signal.signal(signal.SIGTERM, _raise_gone)
        while True:
            request, streams, _, _ = socket.recv_fds(channel, REQUEST_BYTES_MAX, STREAMS)
            if not request:
                raise LauncherGone
            process, mark, *packages = request.decode().split(" ")
            _import_once(packages)
            child = _fork()
            if child == 0:
                channel.close()
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                os.environ[MARK] = mark
                _become(process, launcher, streams)
            for stream in streams:
                os.close(stream)
            started[child] = mark
            channel.send(str(child).encode())
    except LauncherGone:
        # The launcher's end is reported twice, by the socket and by a signal. The second must not interrupt what
        # follows.
        try:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        except LauncherGone:
            pass
        while os.getppid() == launcher:  # it has closed the socket, and ends this process or itself
            time.sleep(0.01)
        _end_with_launcher(started)
        os._exit(0)
    except (OSError, KeyboardInterrupt):
        os._exit(1)  # the launcher notices, and starts the next process without it


def _import_once(packages: Sequence[str]) -> None:
    """Import packages of shipped kinds, so that not each of their processes has to."""
    for package in (each for each in packages if each not in sys.modules):
        with contextlib.suppress(Exception):  # the process tries again, and reports it
            importlib.import_module(package)
        gc.freeze()


def _raise_gone(_number: int, _frame: object) -> NoReturn:
    raise LauncherGone


def _end_with_launcher(started: Mapping[int, str]) -> None:
    """End the orphans of the processes that were started here.

    Their process ids may belong to others by now, so their forks are also identified by their command line.
    """
    marks = {variable(mark) for mark in started.values()}

    def belongs(pid: int) -> bool:
        return os.getsid(pid) in started and live.__name__ in command_line_of(pid)

    end_all(belongs, marks)


def _fork() -> int:
    """Create a process that is a child of the launcher. Return its process id, 0 in it, or minus an `errno`."""
    reading, writing = os.pipe()
    between = _forked()
    if between == 0:
        # The process between ends at once. So its child has no parent, and is adopted by the launcher.
        between = os.getpid()
        child = _forked()
        if child != 0:
            os.write(writing, str(child).encode())
            os._exit(0)
        while os.getppid() == between:
            time.sleep(0.0001)
    elif between > 0:
        os.waitpid(between, 0)
        child = int(os.read(reading, ANSWER_BYTES_MAX))
    else:
        child = between
    os.close(reading)
    os.close(writing)
    return child


def _forked() -> int:
    try:
        return os.fork()
    except OSError as problem:  # no memory, or too many processes
        return -(problem.errno or errno.EAGAIN)


def _become(process: str, launcher: int, streams: Sequence[int]) -> NoReturn:
    """Run as a process of a topology, until its end."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.setsid()
    sys.argv = ["zactor.live.main", process, str(launcher)]
    sys.modules["__main__"] = live
    show_command_line(*sys.argv)
    end_after(live.main)


if __name__ == "__main__":
    serve(socket.socket(fileno=os.dup(0)), int(sys.argv[1]))
