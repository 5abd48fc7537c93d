"""The program of `bin/test`: runs pytest, and the gates beside it, and leaves no process behind.

Tests start topologies that detach from them. A test that is interrupted or killed cannot always stop those, so this
process adopts all orphans, and ends the ones that are left when pytest has ended. It signals only its own children.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from tests.support.choosing import COSTLY, KUBERNETES, NAMED_PARTS, QUICK, UNPINNED
from zactor.system.own_process import adopt_orphans
from zactor.system.processes import own_processes

TOOLS = Path(sys.executable).parent

USAGE = f"""\
usage: bin/test [--costly | --all] [--part PART] [FILE | -k WORD | other arguments of pytest]

Without arguments: the gates (ruff, mypy, import-linter) and the quick tests. They are the same at each commit.
A change lands when `bin/test` and `bin/test --costly` pass. `.ci/run` calls both.

  FILE, -k WORD, -m MARK   only these tests, quick or costly, without the gates
  --costly                 only the tests with the mark `costly`, without the gates
  --all                    everything, also the tests with the mark `extra`: they are slow, or need more programs
  --part 2/4               the second of four parts; the gates run with the first
  --part {KUBERNETES}        the tests on a Kubernetes of three computers, which no other run has
  --part {UNPINNED}          the wheel with today's newest libraries, outside the checkout; --all has it, too
  --rewrite                write golden files and the counters again, in place of comparing with them
  --invariants all         check the rules of zactor's classes after each turn, and not only after some
  -n 0                     one process, for a debugger

Campaigns and mutants are for bin/fuzz, and times for bin/bench. See tests/README.md."""

WORKERS_MAX = 8
LEFTOVER_PATIENCE_S = 5.0
"""A process that is left gets SIGTERM, and SIGKILL after this time."""

INSTANT_GATES = (
    ("ruff format --check --quiet .", f"to repair it: {TOOLS}/ruff format ."),
    ("ruff check --quiet .", ""),
)
SLOW_GATES = (
    "mypy --platform darwin",
    # Only this package has branches for Linux: tests/system/test_sources.py holds that.
    "mypy --platform linux --cache-dir .venv/mypy/linux --follow-imports skip zactor/system zactor/errors.py",
    "lint-imports --no-cache tests/project/imports.toml",
)


class Choice(NamedTuple):
    """What the arguments of `bin/test` ask for."""

    names_tests: bool
    part: str
    set_flag: str
    """`--quick`, `--costly` or `--all`, or "" for none of them."""
    only_lists: bool

    @property
    def has_gates(self) -> bool:
        if self.names_tests or self.only_lists or self.set_flag == f"--{COSTLY}":
            return False
        return not self.part or self.part.startswith("1/")

    @property
    def is_quick_by_default(self) -> bool:
        """Whether nothing says which tests are wanted. Whoever names a file or a word gets its costly tests, too."""
        return not self.set_flag and not self.names_tests and self.part not in NAMED_PARTS


def read_choice(words: list[str]) -> Choice:
    names_tests = False
    part = ""
    for before, word in zip(["", *words], words, strict=False):
        if before == "--part" or word.startswith("--part="):
            part = word.removeprefix("--part=")
        is_option = word.startswith(("-k", "-m")) or word in ("--lf", "--ff")
        is_path = word.partition("::")[0].endswith(".py") or os.path.isdir(word)
        names_tests |= is_option or is_path
    set_flag = next((word for word in words if word in (f"--{QUICK}", f"--{COSTLY}", "--all")), "")
    return Choice(names_tests, part, set_flag, only_lists=not {"--collect-only", "--co"}.isdisjoint(words))


def main(words: list[str]) -> int:
    if "--help" in words or "-h" in words:
        print(USAGE)
        return 0
    choice = read_choice(words)
    with contextlib.suppress(OSError):  # only Linux can
        adopt_orphans(adopts=True)
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        if choice.has_gates:
            return run_gates_and_tests(pytest_command(words, choice))
        return wait_for(subprocess.Popen(pytest_command(words, choice)))
    except KeyboardInterrupt:
        return 130
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        end_leftovers()


def pytest_command(words: list[str], choice: Choice) -> list[str]:
    """Return the command of pytest. It gets a worker for each core, and spare ones, since tests also wait.

    The costly tests wait most, for the processes that they start. So they get a second spare worker.
    """
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    spare = 2 if choice.set_flag == f"--{COSTLY}" else 1
    workers = 0 if choice.part in NAMED_PARTS else min(WORKERS_MAX, cores) + spare
    default_set = [f"--{QUICK}"] if choice.is_quick_by_default else []
    return [str(TOOLS / "pytest"), f"--numprocesses={workers}", "--dist=worksteal", *default_set, *words]


def run_gates_and_tests(pytest: list[str]) -> int:
    """Run the gates that take no time first, and the others beside pytest. Return the exit code of `bin/test`."""
    for gate, advice in INSTANT_GATES:
        if subprocess.run([TOOLS / "ruff", *gate.split()[1:]]).returncode != 0:
            print(f"bin/test: `{gate}` has failed{advice and '; '}{advice}", file=sys.stderr)
            return 1
    print("bin/test: ruff passes; mypy and import-linter run beside the tests", flush=True)
    script = "".join(f'"$0"/{gate} || {{ echo "bin/test: {gate} has failed"; failed=1; }}\n' for gate in SLOW_GATES)
    with tempfile.TemporaryFile("w+") as output:
        gates = subprocess.Popen(["sh", "-c", f"{script}exit ${{failed:-0}}", TOOLS], stdout=output, stderr=output)
        code = wait_for(subprocess.Popen(pytest), gates)
        if code not in (0, 1) or wait_for(gates) == 0:  # pytest was interrupted or called wrongly, or the gates pass
            return code
        output.seek(0)
        print(output.read(), end="", file=sys.stderr)
    return 1


def wait_for(child: subprocess.Popen[bytes], *others: subprocess.Popen[bytes]) -> int:
    """Return the exit code of a child. Meanwhile reap all others: tests wait until such processes are gone.

    Ctrl-C reaches pytest by the terminal, and pytest gets time to stop its topologies. A second Ctrl-C ends the wait.
    """
    known = {each.pid: each for each in (child, *others)}
    was_interrupted = False
    while child.returncode is None:
        try:
            pid, status = os.wait()
        except KeyboardInterrupt:
            if was_interrupted:
                raise
            was_interrupted = True
            continue
        if pid in known:
            known[pid].returncode = os.waitstatus_to_exitcode(status)
    if was_interrupted:
        raise KeyboardInterrupt
    return child.returncode if child.returncode >= 0 else 128 - child.returncode


def end_leftovers() -> None:
    """End all children, and then the orphans that these leave. A child's id is not given away before it is reaped."""
    kill_at = time.monotonic() + LEFTOVER_PATIENCE_S
    asked: set[int] = set()
    while True:
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            return
        for child in own_processes():
            if child.parent != os.getpid():
                continue
            with contextlib.suppress(ProcessLookupError):
                if time.monotonic() > kill_at:
                    os.kill(child.pid, signal.SIGKILL)
                elif child.pid not in asked:
                    os.kill(child.pid, signal.SIGTERM)
                    asked.add(child.pid)
        time.sleep(0.05)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
