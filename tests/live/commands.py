"""Commands of `zactor` for tests, forked from a process that has imported it: a start costs a tenth of a new Python.

Each is a process like any other, with its own folder, environment and streams, and a child of the process of tests.
What is to be tried from a shell, or as a new Python, is started as users do it.
"""

from __future__ import annotations

import ctypes
import gc
import importlib
import importlib.util
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from zactor.cli import main
from zactor.launchers.forkserver import _adopt
from zactor.live.interpreter.commandline import show_command_line
from zactor.live.prepared import ROOM, STREAMS, _fork
from zactor.system.processes import Pidfd
from zactor.topology.plugins import registry

REQUEST_BYTES_MAX = 1 << 18

LOADED = (
    "zactor.cli.client zactor.cli.commands.logs zactor.cli.commands.ask zactor.cli.commands.lifecycle"
    " zactor.cli.commands.ps zactor.cli.commands.replay zactor.cli.commands.save zactor.cli.commands.topology"
    " zactor.cli.commands.trace zactor.cli.launch nodes.balancer.cli nodes.files.cli"
    " nodes.files.metaserver.namespace nodes.kv.cli nodes.kv.store nodes.paxos.cli nodes.raft.cli"
    " nodes.files.clients.connect nodes.gateway nodes.hello nodes.ntp nodes.ptp nodes.pubsub"
    " zactor.topology.check zactor.topology.costs zactor.topology.loading"
)
"""Modules that many commands and nodes use. They are imported once, before the first command is forked."""

LOADED_OF_PLATFORM = (
    "zactor.stateful.durable.kinds nodes.entities zactor.stateful.workflows zactor.stateful.durable.cli"
    " zactor.stateful.workflows.cli zactor.stateful.checks.trial zactor.stateful.entities.runtime"
)

RUNTIME = "XDG_RUNTIME_DIR"
"""The variable by which tests find their processes in /proc."""


class Started:
    """A command that runs, as far as it is a `subprocess.Popen`."""

    def __init__(self, pid: int, arguments: Sequence[str]) -> None:
        self.pid = pid
        self.args = arguments
        self.returncode: int | None = None
        self._process = Pidfd(pid)

    def fileno(self) -> int:
        """A descriptor that can be read when it has ended."""
        return self._process.number

    def poll(self) -> int | None:
        """The exit code, or None while it runs."""
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
                self._process.close()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """The exit code, when it has ended. Raises `subprocess.TimeoutExpired`."""
        if self.returncode is None:
            ended = select.poll()
            ended.register(self._process.number, select.POLLIN)
            if not ended.poll(None if timeout is None else timeout * 1000):
                raise subprocess.TimeoutExpired(self.args, timeout or 0)
        code = self.poll()
        assert code is not None, "it has ended"
        return code

    def send_signal(self, number: int) -> None:
        """Signal it, if it has not ended."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        """End it at once."""
        self.send_signal(signal.SIGKILL)


class Commands:
    """Starts commands for all runtime folders whose names are as long as the present one. They outlive `close`."""

    def __init__(self) -> None:
        self._turn = threading.Lock()
        self._channel, there = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with there:
            environment = os.environ | {RUNTIME: "/" * len(os.fsencode(os.environ[RUNTIME]))}
            self._server = subprocess.Popen([sys.executable, "-P", __file__, ROOM], stdin=there, env=environment)

    def start(self, arguments: Sequence[str], folder: Path, stdout: int, stderr: int) -> Started:
        """Start `zactor` with these arguments. It reads nothing."""
        request = json.dumps([list(arguments), str(folder), dict(os.environ)]).encode()
        with self._turn, open(os.devnull, "rb") as stdin:
            _adopt(+1)
            try:
                socket.send_fds(self._channel, [request], [stdin.fileno(), stdout, stderr])
                pid = int(self._channel.recv(32))
            finally:
                _adopt(-1)
        return Started(pid, arguments)

    def close(self) -> None:
        """End the process from which commands are forked."""
        self._channel.close()
        self._server.wait()


def serve(channel: socket.socket) -> None:
    """Fork a command for each request, until there are no more."""
    while True:
        request, streams, _, _ = socket.recv_fds(channel, REQUEST_BYTES_MAX, STREAMS)
        if not request:
            return
        pid = _fork()
        if pid == 0:
            channel.close()
            arguments, folder, environment = json.loads(request)
            _show_runtime(environment[RUNTIME])
            become(streams, arguments, folder, environment)
        for stream in streams:
            os.close(stream)
        channel.send(str(pid).encode())


def _show_runtime(folder: str) -> None:
    """Write the runtime folder over the server's, in the memory that /proc shows as the environment."""
    getenv = ctypes.CDLL(None).getenv
    getenv.restype = ctypes.c_void_p
    ctypes.memmove(getenv(RUNTIME.encode()), os.fsencode(folder), len(os.fsencode(folder)))


def load() -> None:
    """Import what the commands share."""
    has_platform = importlib.util.find_spec("zactor.stateful") is not None
    for name in (*LOADED.split(), *(LOADED_OF_PLATFORM.split() if has_platform else ())):
        module = importlib.import_module(name)
        if name.startswith("zactor.cli.commands.") or name.endswith(".cli"):
            main._command_of(module.app)
    registry.look_around()
    gc.freeze()


def become(streams: Sequence[int], arguments: list[str], folder: str, environment: dict[str, str]) -> NoReturn:
    """Be a command to its end."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    for name, number, mode in (("stdin", 0, "r"), ("stdout", 1, "w"), ("stderr", 2, "w")):
        errors = "backslashreplace" if name == "stderr" else getattr(sys, name).errors
        stream = open(number, mode, 1 if name == "stderr" else -1, errors=errors, closefd=False)  # noqa: SIM115
        setattr(sys, name, stream)  # the old one remembers whether it could seek
        setattr(sys, f"__{name}__", stream)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["zactor", *arguments]
    sys.modules["__main__"] = main
    show_command_line("zactor.cli.main", *arguments)
    main.command()


if __name__ == "__main__":
    load()
    serve(socket.socket(fileno=os.dup(0)))
