"""Starts zactor again with a certain hash seed, for the commands that repeat a run or record one in their own process.

Python hashes texts and bytes differently in each process, so the order of a set differs, too. An actor that sends to
`for peer in self.waiting` would give one seed another run in each process, and no bundle or replay would repeat it.
The hash seed can only be set before Python starts.

The new Python runs zactor's own module. A script must not run twice: it may, for example, change the folder.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from types import ModuleType
from typing import NoReturn

from zactor.errors import UserError
from zactor.live.interpreter.arguments import taken_arguments
from zactor.system.hash_seed import VARIABLE, drawn_hash_seed

_REPEATING = ("sim", "replay")

_READING = ("logs", "lost", "trace", "why", "view", "diagram", "diff")
"""These commands simulate a bundle again if its recordings are gone."""

_PROGRAMS = ("zactor", "zactor.cli.main")

_PLAIN_PACKAGES = ("zactor", "functools", "os", "posixpath", "pathlib", "re", "site", "sys")
"""With these a script sets its folder, import path and variables. The new Python keeps all three."""

_PROGRAM = "import os, sys; sys.path[:] = {path!r}; from zactor.cli import hash_seed, main; {statement}; main.command()"

flags: list[str] | None = None
"""The flags with which Python can be started again, or None if a debugger or a user's program runs zactor."""


def fix_hash_seed() -> None:
    """Replace this process by the same command with a hash seed, if it needs one and has none."""
    global flags
    arguments = sys.argv[1:]
    if flags is not None or os.name != "posix" or sys.flags.ignore_environment:
        return
    words = sys.orig_argv[1 : -len(arguments)]
    programs = [word for word in words if word[:1] != "-"]
    if len(programs) != 1 or os.path.basename(programs[0]) not in _PROGRAMS or _script_packages():
        return
    flags = [word.removesuffix("m") for word in words if word[:1] == "-" and word != "-m"]
    if os.environ.get(VARIABLE):
        return
    command = arguments[0]
    if command in _REPEATING or (command in _READING and any(word.endswith(".json") for word in arguments)):
        restart("0", arguments, os.environ, sys.path)
    elif command == "chaos" or (command == "up" and "--inline" in arguments):
        restart(drawn_hash_seed(), arguments, os.environ, sys.path, is_inherited=False)


def restart(
    seed: str, arguments: Sequence[str], variables: Mapping[str, str], path: list[str], *, is_inherited: bool = True
) -> NoReturn:
    """Replace this process by zactor with a hash seed and an import path. `is_inherited` keeps the variable set."""
    assert flags is not None, "the caller has checked that"
    statement = f"hash_seed.flags = {flags!r}" + ("" if is_inherited else f"; del os.environ[{VARIABLE!r}]")
    program = _PROGRAM.format(path=path, statement=statement)
    for stream in filter(None, (sys.stdout, sys.stderr)):
        stream.flush()
    os.execve(sys.executable, [sys.executable, *flags, "-c", program, *arguments], {**variables, VARIABLE: seed})  # noqa: S606


def check_script_of_up() -> None:
    """Refuse a script that calls `up` and may have patched something, since the nodes start from a new Python."""
    if taken_arguments[:1] == ["up"] and (packages := _script_packages()):
        raise UserError(
            f"the script that calls zactor uses code of {', '.join(packages)}, but the nodes start from a new Python, "
            "which would lack what that code has patched. Move a patch into the topology's `setup`, and let the script "
            "start zactor with `subprocess.run` or `os.execv`"
        )


def _script_packages() -> list[str]:
    """Return the packages of what a script has imported or defined, such as a patch, that a new Python would lack."""
    script = sys.modules["__main__"]
    if script.__spec__ is not None:  # `python -m zactor`
        return []
    values = [value for name, value in vars(script).items() if not name.startswith("__")]
    modules = [value.__name__ for value in values if isinstance(value, ModuleType)]
    modules += [getattr(value, "__module__", "") for value in values if callable(value)]
    return sorted({str(module).partition(".")[0] for module in modules}.difference(_PLAIN_PACKAGES))
