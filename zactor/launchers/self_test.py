"""The topology of `zactor doctor --self-test`, and the commands that try it as a user would."""

from __future__ import annotations

import http.client
import importlib.util
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from zactor.live.home.folders import Home
from zactor.system.assumptions import PATIENCE_S, expect
from zactor.system.processes import open_process, own_processes

COMMAND_S = 180.0
"""Seconds after which a command counts as hanging. The command's own timeout comes earlier, with a better message."""

ACTORS = """\
from zactor import Actor, Message, on


class Add(Message[int]):
    pass


class Counter(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total
"""

TOPOLOGY = """\
name: self-test
nodes:
  counter: {kind: ./counter.py:Counter, copies: 3, shards: 1}
"""

GATEWAY = """\
  api:
    kind: gateway.http
    links: {nodes: [counter]}
    settings: {listen: "127.0.0.1:%d", expose: [counter.Add], tokens: false}
"""
"""The port is open to all local users, since macOS does not tell who calls. It serves only a test counter."""

HAS_HTTP = all(importlib.util.find_spec(name) for name in ("httptools", "uvicorn", "websockets"))


class SelfTest:
    """Runs a test topology in an empty folder. Each of the `parts` needs the earlier parts, and raises if it fails."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._home = Home(folder / ".zactor/self-test", "self-test")
        self._port = 0
        self._total = 0

    def parts(self) -> dict[str, Callable[[], None]]:
        """Return the parts by name. A part's docstring is its line in the report."""
        return {
            "up": self._up,
            **({"http": self._call_by_http} if HAS_HTTP else {}),
            "kill": self._kill,
            "replay": self._replay,
            "launcher": self._save_and_kill_launcher,
            "restore": self._restore,
        }

    def close(self) -> None:
        """Stop the topology, if a part has left it running."""
        if self._home.running() is not None:
            with suppress(AssertionError):  # the report has the failure before this one
                self._zactor("down -t topology.yaml")

    def _up(self) -> None:
        """entities with three copies start and answer"""
        with socket.create_server(("127.0.0.1", 0)) as free:
            _, self._port = free.getsockname()
        (self._folder / "counter.py").write_text(ACTORS)
        (self._folder / "topology.yaml").write_text(TOPOLOGY + (GATEWAY % self._port if HAS_HTTP else ""))
        self._zactor("up -d --timeout 120s")
        self._add()

    def _call_by_http(self) -> None:
        """a gateway answers"""
        with closing(http.client.HTTPConnection("127.0.0.1", self._port, timeout=COMMAND_S)) as connection:
            connection.request("POST", "/v1/counter:a/Add")
            self._counted(connection.getresponse().read().decode())

    def _kill(self) -> None:
        """killed processes come back with their state"""
        self._zactor("kill counter -t topology.yaml --timeout 120s")
        self._add()

    def _replay(self) -> None:
        """logs can be read, and a recording replays"""
        expect("the log names a copy", "counter/0" in self._zactor("logs -t topology.yaml"))
        expect("the outputs are as recorded", "as recorded" in self._zactor("replay counter:a -t topology.yaml"))

    def _save_and_kill_launcher(self) -> None:
        """the state is saved, and all processes end with a killed launcher"""
        self._zactor("save saved -t topology.yaml")
        lock = self._home.running()
        assert lock is not None, "the launcher has ended"
        children = {each.pid for each in own_processes() if each.parent == lock.pid}
        expect("the launcher's processes are listed", len(children) >= 3)
        with closing(open_process(lock.pid)) as launcher:
            launcher.kill()
        until_s = time.monotonic() + PATIENCE_S
        for pid in children:
            with suppress(ProcessLookupError), closing(open_process(pid)) as child:
                child.wait(until_s - time.monotonic())
        expect(f"the processes {sorted(children)} have ended", time.monotonic() < until_s)

    def _restore(self) -> None:
        """the saved state runs again, and stops in order"""
        self._zactor("restore saved -t topology.yaml --yes")
        self._zactor("up -d --timeout 120s")
        self._add()
        self._zactor("down -t topology.yaml")

    def _add(self) -> None:
        self._counted(self._zactor("ask counter:a Add -t topology.yaml --timeout 120s"))

    def _counted(self, answer: str) -> None:
        self._total += 1
        expect("the answer", answer.strip(), str(self._total))

    def _zactor(self, line: str) -> str:
        """Run a zactor command without the user's `ZACTOR_` variables, and return its output. Raises if it fails."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ZACTOR_")}
        command = [sys.executable, "-P", "-m", "zactor", *line.split()]
        with subprocess.Popen(  # noqa: S603 - a command of ours
            command,
            cwd=self._folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            errors="replace",
            start_new_session=True,
        ) as process:
            try:
                printed, complaint = process.communicate(timeout=COMMAND_S)
            except (KeyboardInterrupt, subprocess.TimeoutExpired):
                process.send_signal(signal.SIGINT)  # a killed `up -d` would leave its launcher running
                with suppress(subprocess.TimeoutExpired):
                    process.communicate(timeout=PATIENCE_S)
                process.kill()
                raise
        if process.returncode:
            raise AssertionError(f"`zactor {line}` ended with {process.returncode}: {complaint.strip()}")
        return printed
