"""A pytest that collects its files once, and then runs tests on request, each request in a new fork.

It runs only in the sandbox, since it kills all other processes and empties /tmp after each request. Requests and
answers are lines of JSON on the standard input and output. The arguments are the mutant that is on while modules are
imported, the limits of that import in seconds of the CPU and of the clock, the number of probes, and the files.
"""

from __future__ import annotations

import base64
import contextlib
import gc
import importlib
import json
import os
import select
import signal
import subprocess
import sys
import time
import zlib
from collections.abc import Generator
from pathlib import Path
from typing import IO, Any, NamedTuple

import pytest

SCRATCH = ("/tmp/tests", "/tmp/home", "/tmp/run", "/dev/shm")
OPTIONS = "-q --tb=no --assert=plain -p no:cacheprovider -p no:xdist --continue-on-collection-errors"
"""Without `--assert=plain`, pytest would compile zactor itself, as it does each plugin, and so without the probes."""
POLL_S = 0.25


class Usage(NamedTuple):
    """The probes that a piece of a test has reached, one byte each in a number, and the time that it took."""

    reached: int = 0
    cpu_s: float = 0.0
    wall_s: float = 0.0

    def plus(self, other: Usage) -> Usage:
        return Usage(self.reached | other.reached, self.cpu_s + other.cpu_s, self.wall_s + other.wall_s)


class Worker:
    """The plugin. Only a fork runs tests, so each request finds the process as it was after the imports."""

    def __init__(self, probe: Any, requests: IO[str], answers: IO[str]) -> None:
        self._probe = probe
        self._requests = requests
        self._answers = answers
        self._broken_files: list[str] = []
        self._outcome = "passed"
        self._own = Usage()
        self._shared: dict[str, Usage] = {}  # of each fixture that outlives a test, by its name
        self._since = (0.0, time.monotonic())

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._broken_files.append(report.nodeid)

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        items = {item.nodeid: item for item in session.items}
        _end_after(0, 0)
        is_import_changed = bool(self._probe.active[0])
        at_import, cpu_s, wall_s = self._take_usage()
        self._answer({"tests": list(items), "broken": self._broken_files, "cpu_s": cpu_s, "wall_s": wall_s})
        for line in self._requests:
            gc.freeze()
            results, modules = self._in_fork(json.loads(line), items)
            _clean_up()
            self._probe.active[0] = 0
            self._take_usage()
            if not is_import_changed:
                for name in modules:  # the next fork need not import them again
                    with contextlib.suppress(Exception):
                        importlib.import_module(name)
            at_import |= self._take_usage().reached
            self._answer({"results": results, "at_import": self._packed(at_import)})
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._outcome != "failed" and report.outcome != "passed":
            self._outcome = report.outcome

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, object, object]:
        """A test that runs alone makes its shared fixtures, too. So they count for each test that uses them."""
        if fixturedef.scope == "function":
            return (yield)
        self._own = self._own.plus(self._take_usage())
        try:
            return (yield)
        finally:
            self._shared[fixturedef.argname] = self._take_usage()

    def _in_fork(self, request: dict[str, Any], items: dict[str, pytest.Item]) -> tuple[list[Any], list[str]]:
        """Return the result of each test that has begun, and the modules that the tests have imported."""
        wanted = [test for test in request["tests"] if test["name"] in items]
        reading, writing = os.pipe()
        if os.fork() == 0:
            try:
                self._run([items[test["name"]] for test in wanted], request["mutant"], os.fdopen(writing, "w", 1))
            finally:
                os._exit(0)
        os.close(writing)
        results: list[Any] = []
        modules: list[str] = []
        lines = _Lines(reading)
        for test in wanted:
            result = lines.next_within(test["cpu_s_max"], test["wall_s_max"])
            modules += result.pop("modules", [])
            results.append({"name": test["name"], **result})
            if "is_last" in result:
                break
        os.close(reading)
        return results, modules

    def _run(self, items: list[pytest.Item], mutant: int | None, results: IO[str]) -> None:
        """Run tests until one fails with the mutant. Without a mutant, run all and report what each has reached."""
        known = set(sys.modules)
        self._probe.active[0] = mutant or 0
        self._take_usage()  # a fork's time of the CPU begins at 0
        for item, following in zip(items, [*items[1:], None], strict=True):
            self._outcome = "passed"
            self._own = Usage()
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
            usage = self._own.plus(self._take_usage())
            new_modules = sys.modules.keys() - known
            known |= new_modules
            result: dict[str, Any] = {"outcome": self._outcome, "modules": _libraries(new_modules)}
            if mutant is None:
                for name in getattr(item, "fixturenames", ()):
                    usage = usage.plus(self._shared.get(name, Usage()))
                result["reached"] = self._packed(usage.reached)
            elif self._outcome == "failed":
                result["is_last"] = True
            print(json.dumps({**result, "cpu_s": usage.cpu_s, "wall_s": usage.wall_s}), file=results)
            if "is_last" in result:
                return

    def _take_usage(self) -> Usage:
        """Return the usage since the last call."""
        probes, first = self._probe.reached, self._probe.FIRST_NUMBER
        reached = 0
        if not self._probe.active[0]:
            reached = int.from_bytes(probes, "little")
            probes[first:] = bytes(len(probes) - first)
        before, self._since = self._since, (time.process_time() + _cpu_s_of_others(), time.monotonic())
        return Usage(reached, max(0.0, self._since[0] - before[0]), self._since[1] - before[1])

    def _packed(self, reached: int) -> str:
        return base64.b64encode(zlib.compress(reached.to_bytes(len(self._probe.reached), "little"), 1)).decode()

    def _answer(self, answer: dict[str, Any]) -> None:
        self._probe.active[0] = 0
        print(json.dumps(answer), file=self._answers, flush=True)


class _Lines:
    """The results that a fork writes. The processes that it starts may hold the pipe open, so its end is no sign."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._buffer = b""

    def next_within(self, cpu_s_max: float, wall_s_max: float) -> dict[str, Any]:
        began = (_cpu_s_of_others(), time.monotonic())
        while b"\n" not in self._buffer:
            has_ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
            is_readable = select.select([self._descriptor], [], [], 0 if has_ended else POLL_S)[0]
            piece = os.read(self._descriptor, 1 << 20) if is_readable else None
            if piece:
                self._buffer += piece
                continue
            cpu_s = _cpu_s_of_others() - began[0]
            if has_ended or piece == b"":
                return {"outcome": "died", "is_last": True, "cpu_s": cpu_s}
            if cpu_s > cpu_s_max or time.monotonic() - began[1] > wall_s_max:
                return {"outcome": "hung", "is_last": True, "cpu_s": cpu_s}
        line, _, self._buffer = self._buffer.partition(b"\n")
        return json.loads(line)


def _cpu_s_of_others() -> float:
    """Return the CPU time of all other processes of the sandbox, living or reaped."""
    ticks = 0
    for pid in filter(str.isdigit, _listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), _open(f"/proc/{pid}/stat", "rb") as file:
            times = file.read().rpartition(b")")[2].split()[11:15]  # utime, stime, cutime, cstime
            ticks += sum(map(int, times[2:] if int(pid) == os.getpid() else times))
    return ticks / os.sysconf("SC_CLK_TCK")


_listdir, _open = os.listdir, open  # a test may replace them


def _libraries(names: set[str]) -> list[str]:
    """Leave out the modules that a test has made or loaded from a folder of its own."""
    found = []
    for name in sorted(names):
        file = getattr(getattr(sys.modules[name], "__spec__", None), "origin", None)
        path = name.replace(".", "/")
        if isinstance(file, str) and "__main__" not in name:
            places = (f"{folder}/{path}" for folder in LIBRARY_FOLDERS)
            found += [name] if file.startswith(tuple(places)) else []
    return found


LIBRARY_FOLDERS = tuple(sys.path)


def _clean_up() -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(-1, signal.SIGKILL)  # all processes of the namespace but its first one, and this one
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()
    left = [path for folder in SCRATCH for path in Path(folder).glob("*")]
    if left:
        subprocess.run(["rm", "-rf", *left], check=False, stderr=subprocess.DEVNULL)


def _end_after(cpu_s: float, wall_s: float) -> None:
    """Let a signal end this process after one of these times. 0 takes that back."""
    signal.setitimer(signal.ITIMER_PROF, cpu_s)
    signal.setitimer(signal.ITIMER_REAL, wall_s)


def main(mutant: str, cpu_s_max: str, wall_s_max: str, probe_count: str, *files: str) -> int:
    assert (os.getpid(), os.getppid()) == (2, 1), "a worker needs a process namespace of its own"
    Path("/var/tmp/probes").write_bytes(int(mutant).to_bytes(4, sys.byteorder).ljust(int(probe_count), b"\0"))
    requests, answers = os.fdopen(os.dup(0)), os.fdopen(os.dup(1), "w")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    _end_after(float(cpu_s_max), float(wall_s_max))
    os.environ["PYTEST_TIMEOUT"] = "0"  # it would take the timer of `_end_after`
    return pytest.main(
        [*OPTIONS.split(), *files], [Worker(importlib.import_module("_mutate_probe"), requests, answers)]
    )


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
