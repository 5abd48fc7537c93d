"""A server that forks commands of `zactor` for `forked.py`. Each process of tests has one, which ends with it."""

from __future__ import annotations

import atexit
import functools
import marshal
import os
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NoReturn

ROOT = Path(__file__).parents[2]


@functools.cache
def address() -> str:
    """The socket file of the server, which is started at the first call."""
    folder = tempfile.mkdtemp(prefix="zf")
    environment = {name: value for name, value in os.environ.items() if name != "XDG_RUNTIME_DIR"}
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(f"{folder}/s")
        listener.listen()
        code = (
            f"import sys; sys.path.append({str(ROOT)!r}); from tests.cli.forks import serve; serve({listener.fileno()})"
        )
        words = [sys.executable, "-P", "-c", code, " " * 1000]  # room for the command lines that `ps` shows
        server = subprocess.Popen(words, stdin=subprocess.PIPE, pass_fds=[listener.fileno()], env=environment)
    atexit.register(shutil.rmtree, folder)
    atexit.register(server.communicate)
    return f"{folder}/s"


def serve(handle: int) -> None:
    """Fork a keeper for each caller, until standard input ends."""
    from tests.live import commands

    commands.load()
    sys.path.remove(str(ROOT))
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(fileno=handle) as listener:
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            with listener.accept()[0] as caller:
                if not os.fork():
                    listener.close()
                    keep(caller)


def keep(caller: socket.socket) -> NoReturn:
    """Run a caller's command, pass its signals on, and tell it the exit code. The command ends with its caller."""
    from tests.live import commands

    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    request, streams, _, _ = socket.recv_fds(caller, commands.REQUEST_BYTES_MAX, 3)
    words, folder, environment, mask, limits = marshal.loads(request)
    pid = os.fork()
    if not pid:
        caller.close()
        os.setpgid(0, 0)
        os.umask(mask)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        os.environ["TZ"] = environment.get("TZ", "UTC")
        time.tzset()
        commands.become(streams, words, folder, environment)
    for stream in streams:
        os.close(stream)
    command = commands.Started(pid, words)
    while command.poll() is None:
        if caller in select.select([caller, command], [], [])[0]:
            command.send_signal((caller.recv(1) or [signal.SIGKILL])[0])
    code = command.wait()
    try:
        caller.send(bytes([code if code >= 0 else 128 - code]))
    finally:
        os._exit(0)
