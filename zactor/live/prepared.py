"""The fork server: a process that has imported zactor but no code of users, and forks the processes of a topology.

A request comes by a socket: the name of a process, its mark, the packages of its shipped kinds, and its three standard
streams. The server imports the packages, forks, and answers with the new process id. The server has no thread, no loop
and no ZeroMQ socket, so a fork can break nothing. `SHARDS` among the packages stands for the code that runs shards.

The launcher adopts each new process. So the launcher waits for the process, the process dies with the launcher, and the
end of the fork server does not affect it. If the launcher is killed, only the fork server is left to end the orphans of
the processes. `zactor.launchers.forkserver` is the launcher's side.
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
from collections.abc import Callable, Mapping, Sequence
from importlib.util import find_spec
from typing import NoReturn

from zactor.live import main as live
from zactor.live.interpreter.exit import end_after
from zactor.live.interpreter.orphans import MARK, end_all, variable
from zactor.seams import Seam
from zactor.system.own_process import die_with_parent, show_command_line
from zactor.system.processes import command_line_of
from zactor.topology.plugins import registry, shipped

REQUEST_BYTES_MAX = 4096
"""Largest request in bytes: the name of a process, its mark, and some names of packages."""

ANSWER_BYTES_MAX = 32

STREAMS = 3

ROOM = " " * 256
"""Padding in the command line of a fork server that was started by exec. Children write their arguments over it."""

SHARDS = "@shards"

SHARD_CODE: Seam[Callable[[], None]] = Seam("shard_code")
"""Imports the code that each process with shards needs. That takes longer than the rest of such a process's start."""


class LauncherGone(BaseException):
    """The launcher has ended, or does not need this process any more."""


def serve(channel: socket.socket, launcher: int) -> NoReturn:
    """Run the fork server: fork a process for each request. When the launcher has gone, kill the orphans, and exit."""
    die_with_parent(launcher, signal.SIGTERM)  # a fork of the launcher may keep the socket open
    show_command_line("zactor.live.prepared", str(launcher))
    registry.look_around()
    # Imported modules are never garbage. If the children's garbage collectors skip them, their memory stays shared.
    gc.collect()
    gc.freeze()
    started: dict[int, str] = {}
    imported: set[str] = set()
    files: dict[str, object] = {}  # the states of the files that were imported for requests
    try:
        signal.signal(signal.SIGTERM, _raise_gone)
        while True:
            request, streams, _, _ = socket.recv_fds(channel, REQUEST_BYTES_MAX, STREAMS)
            if not request:
                raise LauncherGone
            process, mark, *packages = request.decode().split(" ")
            if any(state_of(file) != was for file, was in files.items()):
                os._exit(1)  # the launcher does not know these files; it goes on without this server
            if new := [each for each in packages if each not in imported]:
                imported.update(new)
                files = _import_for_all(new) | files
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
        # Both the socket and a signal report the launcher's end. The second report must not interrupt the cleanup.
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


def _import_for_all(packages: Sequence[str]) -> dict[str, object]:
    """Import packages of shipped kinds, or the code of `SHARDS`, for all later forks. Return the new files' states."""
    before = source_of("zactor") | source_of(shipped.NAME)
    for package in packages if _is_shipped_package_ours() else ():
        with contextlib.suppress(Exception):  # the process tries again, and reports it
            if package != SHARDS:
                importlib.import_module(package)
            elif (load := SHARD_CODE.find()) is not None:
                load()
    gc.freeze()
    after = source_of("zactor") | source_of(shipped.NAME)
    return {file: state for file, state in after.items() if file not in before}


def _is_shipped_package_ours() -> bool:
    """Return False if a user's package has the name of the shipped kinds' package. That code must not run here."""
    with contextlib.suppress(ValueError, ImportError):
        package = find_spec(shipped.NAME)
        return package is not None and os.path.dirname(package.origin or "") == shipped.FOLDER
    return False


def source_of(package: str) -> dict[str, object]:
    """Return the inode, time and size of each loaded file of a package, by which another version is noticed."""
    modules = sys.modules.copy()  # other threads may import something
    files = [getattr(module, "__file__", None) for name, module in modules.items() if name.split(".")[0] == package]
    return {file: state_of(file) for file in files if file is not None}


def state_of(file: str) -> object:
    """Return the inode, time and size of a file; None while the file is being replaced."""
    try:
        about = os.stat(file)
    except OSError:
        return None
    return about.st_ino, about.st_mtime_ns, about.st_size


def _raise_gone(_number: int, _frame: object) -> NoReturn:
    raise LauncherGone


def _end_with_launcher(started: Mapping[int, str]) -> None:
    """Kill the subprocesses that the processes of this fork server have left behind.

    The ids of these processes may have been reused, so an unmarked fork must also have their command line.
    """
    marks = {variable(mark) for mark in started.values()}

    def belongs(pid: int) -> bool:
        return os.getsid(pid) in started and live.__name__ in command_line_of(pid)

    end_all(belongs, marks)


def _fork() -> int:
    """Fork twice, so that the launcher adopts the child. Return its id here, 0 in the child, or minus an `errno`."""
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
    """Turn this fork into a process of a topology, and run the process to its end."""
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
