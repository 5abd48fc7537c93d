"""The copy of the checkout in which mutants run, and the workers in their sandboxes.

bubblewrap mounts the copy at the checkout's own path. So the editable install leads each process into the copy, and the
checkout cannot be seen. All else is read-only, but for a scratch /tmp and home. A sandbox has its own processes and its
own network, and ends with the process that started it.
"""

from __future__ import annotations

import importlib.util
import json
import marshal
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from types import CodeType
from typing import Any, NamedTuple

from tests.mutate import probe, worker

WORKER = "_mutate_worker"
UNCHECKED = importlib.util.MAGIC_NUMBER + (1).to_bytes(4, "little") + bytes(8)
"""The head of a compiled file that Python takes without a look at its source (PEP 552)."""


class Project(NamedTuple):
    """A checkout with its `.venv`, and the folder for the copy and the records."""

    root: Path
    state: Path
    packages: tuple[str, ...] = ("zactor", "nodes")

    @property
    def copy(self) -> Path:
        return self.state / "copy"

    def git(self, *words: str) -> str:
        return os.fsdecode(subprocess.run(["git", *words], cwd=self.root, check=True, capture_output=True).stdout)

    def files(self) -> list[str]:
        """Return the files that git knows or would add, and the compiled extensions."""
        listed = self.git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
        compiled = [path for package in self.packages for path in (self.root / package).rglob("*.so")]
        names = {*listed, *(path.relative_to(self.root).as_posix() for path in compiled)}
        return sorted(name for name in names if (self.root / name).is_file())


def refresh_copy(project: Project, files: Sequence[str]) -> None:
    """Make the copy equal to the checkout. Only the compiled files of its unchanged sources stay."""
    wanted = {project.copy / name: project.root / name for name in files}
    wanted[project.copy / f"{probe.NAME}.py"] = Path(probe.__file__)
    wanted[project.copy / f"{WORKER}.py"] = Path(worker.__file__)
    for path in list(project.copy.rglob("*")):
        if path not in wanted and path.parent.name != "__pycache__" and path.is_file():
            path.unlink()
    for target, source in wanted.items():
        if differs(target, source):
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source, target)
            for compiled in target.parent.glob(f"__pycache__/{target.stem}.*"):
                compiled.unlink()
    for name in ("pyproject.toml", "bin/constraints.txt"):  # `bin/.setup` compares their times with its stamp
        if name in files:
            shutil.copystat(project.root / name, project.copy / name)


def differs(target: Path, source: Path) -> bool:
    return not target.is_file() or target.read_bytes() != source.read_bytes()


def as_bytecode(code: CodeType) -> bytes:
    return UNCHECKED + marshal.dumps(code)


def set_bytecode(project: Project, file: str, bytecode: bytes | None) -> None:
    """Let each process that imports a file of the copy run this code. With None, it runs the file's own text."""
    source = project.copy / file
    compiled = source.parent / "__pycache__" / Path(importlib.util.cache_from_source(source.name)).name
    if bytecode is not None:
        compiled.parent.mkdir(exist_ok=True)
        compiled.write_bytes(bytecode)
    elif compiled.exists() and compiled.read_bytes().startswith(UNCHECKED):
        compiled.unlink()


class WorkerEnded(Exception):
    """A worker has ended without an answer. The text is the end of its output."""


class Import(NamedTuple):
    """A mutant that is on while a worker imports its tests, and the times after which the worker ends: 0 for none."""

    mutant: int = 0
    cpu_s_max: float = 0
    wall_s_max: float = 0


UNCHANGED = Import()


class Sandbox:
    """One worker in its sandbox. It has the tests of `files`."""

    def __init__(self, project: Project, files: Iterable[str], probe_count: int, start: Import) -> None:
        program = [project.root / ".venv/bin/python", "-m", WORKER, *map(str, start), str(probe_count), *sorted(files)]
        self._command = [*_bubblewrap(project), *program]
        self._start()

    def _start(self) -> None:
        self._output = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            self._command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._output,
            env={name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PYTEST", "XDG"))},
            text=True,
            process_group=0,  # Ctrl-C must not fail a test
        )

    def answer(self) -> dict[str, Any]:
        """Return the next answer. The first one has the names of the tests, and the time of their import."""
        line = self._process.stdout.readline()
        if not line:
            self._output.seek(0)
            raise WorkerEnded(self._output.read().decode(errors="replace")[-3000:])
        return json.loads(line)

    def ask(self, request: dict[str, Any]) -> dict[str, Any]:
        try:
            print(json.dumps(request), file=self._process.stdin, flush=True)
        except BrokenPipeError:
            pass  # `answer` reports the end
        return self.answer()

    def restart(self) -> None:
        self.close()
        self._start()
        self.answer()

    def kill(self) -> None:
        self._process.kill()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
        self._output.close()


def _bubblewrap(project: Project) -> list[str | Path]:
    root = project.root
    words: list[str | Path] = ["bwrap", "--unshare-all", "--die-with-parent", "--ro-bind", "/", "/"]
    words += ["--dev", "/dev", "--proc", "/proc", "--tmpfs", "/tmp", "--tmpfs", "/var/tmp", "--tmpfs", "/run"]
    for folder in (sys.base_prefix, sys.prefix):  # they may be below /tmp
        words += ["--ro-bind", folder, folder]
    words += ["--bind", project.copy, root, "--ro-bind", root / ".venv", root / ".venv", "--chdir", root]
    words += ["--ro-bind", root / ".git", root / ".git"]
    for name, folder in (("TMPDIR", "/tmp/tests"), ("HOME", "/tmp/home"), ("XDG_RUNTIME_DIR", "/tmp/run")):
        words += ["--perms", "0700", "--dir", folder, "--setenv", name, folder]
    return [*words, "--setenv", "HYPOTHESIS_STORAGE_DIRECTORY", "/var/tmp/hypothesis"]
