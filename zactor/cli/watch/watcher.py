"""`ProjectWatcher` loads each save in a new process.

A lasting process would remember kinds and modules from earlier saves. But a new process needs half of a restart's time
for its imports. So the process for the next save is started in advance, and waits for its order.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import threading
import time
from pathlib import Path

import msgspec

from zactor.cli.common import FAILED, OK
from zactor.cli.launch import announce, terminal_of
from zactor.deploys.rollout.changes import listing
from zactor.deploys.watch.files import ProjectFiles
from zactor.deploys.watch.orders import REPORT_MARK, ReloadOrder, ReloadReport
from zactor.errors import UserError
from zactor.live.home.folders import Home
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.values.texts.text import shown

LOOK_S = 0.5
"""Seconds between two checks whether a topology that another command has launched still runs."""


class ProjectWatcher:
    """Watches a project's files in a thread, and loads each save into the running topology.

    Files that changed after `since_ns` count as saved. Raises `UserError` for an inline topology.
    """

    def __init__(self, order: ReloadOrder, topology: Topology, since_ns: int, *, is_quiet: bool = False) -> None:
        if is_inline(topology):
            raise UserError(
                f"--watch restarts processes, but {topology.name} runs inline, in a single process; to "
                "use --watch, run its nodes in separate processes"
            )
        self._order = order
        self._topology = topology
        self._is_quiet = is_quiet
        self._folder = Path(topology.folder)
        self._has_durable_nodes = topology.has_durable_state
        self._since_ns = since_ns
        self._unloaded: set[str] = set()
        self._files = ProjectFiles(self._folder, Path(order.home), since_ns)
        self._stop = threading.Event()
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = threading.Thread(target=self._run, name="watch", daemon=True)

    def start(self) -> None:
        """Begin to watch, once the topology is ready."""
        self._thread.start()

    def stop(self) -> None:
        """End the watch, and kill a running reload. The launcher still finishes the requests that it has."""
        with self._lock:
            self._stop.set()
            if self._process is not None:
                self._process.kill()
        if self._thread.is_alive():
            self._thread.join()

    def accompany(self, home: Home, run: str) -> int:
        """Watch and reload files for a topology that another command has launched. Return the exit code at its end."""
        announce(f"{home.name} runs already, so Ctrl-C ends only the watch")
        self._unloaded.add(self._order.file)  # its nodes may run older code than the files have
        with terminal_of(self._topology, home, run, is_quiet=self._is_quiet):
            self.start()
            try:
                while (lock := home.running()) is not None and lock.run == run:
                    time.sleep(LOOK_S)
                    if not self._thread.is_alive():
                        return FAILED
            finally:
                self.stop()
        announce(f"{home.name}: stopped")
        return OK

    def _run(self) -> None:
        try:
            self._watch()
        except (OSError, UserError) as problem:
            announce(f"zactor: saved files are no longer loaded: {problem}")
        finally:
            if self._process is not None:
                self._process.communicate()

    def _watch(self) -> None:
        self._load(self._since_ns)
        announce(f"watching {self._folder}")
        for saved in self._files.saves(self._stop):
            announce(f"{time.strftime('%H:%M:%S')} saved: {listing([shown(Path(each)) for each in saved])}")
            began_ns = time.time_ns()
            self._unloaded.update(saved)
            if self._load(began_ns):
                announce(f"up to date in {(time.time_ns() - began_ns) / 1e9:.2f} s")
            elif not self._stop.is_set():
                announce("not loaded: zactor tries again when you next save a file")

    def _load(self, began_ns: int) -> bool:
        """Load all files that were saved since the last successful reload, and return whether this reload succeeded."""
        report = self._reload(tuple(sorted(self._unloaded)))
        self._files.add(report.files, began_ns)
        if report.is_loaded:
            self._unloaded.clear()
        return report.is_loaded

    def _reload(self, saved: tuple[str, ...]) -> ReloadReport:
        """Have a subprocess load the saved files into the topology, and print its output. Then start the next one."""
        report = ReloadReport(is_loaded=False)
        process = self._waiting_process()
        if process is None:
            return report
        with contextlib.suppress(BrokenPipeError), process:
            assert process.stdin is not None, "it is a pipe"
            assert process.stdout is not None, "it is a pipe"
            process.stdin.write(msgspec.json.encode(msgspec.structs.replace(self._order, saved=saved)))
            process.stdin.close()
            for line in process.stdout:
                if line.startswith(REPORT_MARK) and line.endswith(b"\n"):
                    report = msgspec.json.decode(line.removeprefix(REPORT_MARK), type=ReloadReport)
                else:
                    announce(line.decode(errors="replace").rstrip())
        with self._lock:
            self._process = None
        self._waiting_process()
        return report

    def _waiting_process(self) -> subprocess.Popen[bytes] | None:
        """Return the subprocess that waits to do the next reload, and start it if needed. None after `stop`."""
        with self._lock:
            if self._stop.is_set():
                return None
            if self._process is None or self._process.poll() is not None:
                program = f"from zactor.cli.watch.reload import main; main(has_durable_nodes={self._has_durable_nodes})"
                self._process = subprocess.Popen(  # noqa: S603 - the program is our own
                    [sys.executable, "-P", "-c", program],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,  # Ctrl-C is for the launcher
                )
            return self._process
