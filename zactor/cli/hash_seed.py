"""Starts Python again with a fixed hash seed, for the commands that must repeat a simulated run.

Python hashes texts and bytes differently in each process, so the order of a set differs, too. An actor that sends to
`for peer in self.waiting` would give one seed another run in each process, and no bundle or replay would repeat it.
The hash seed can only be set before Python starts.

Real nodes keep their random hashes, which protect a gateway against colliding keys.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

VARIABLE = "PYTHONHASHSEED"

_REPEATING = ("sim", "replay")

_READING = ("logs", "lost", "trace", "why", "view", "diagram", "diff")
"""These commands simulate a bundle again if its recordings are gone."""

_PROGRAMS = ("zactor", "zactor.cli.main")


def fix_hash_seed() -> None:
    """Replace this process by the same command line with the hash seed 0, if it needs that and has no hash seed."""
    arguments = sys.argv[1:]
    if os.name != "posix" or os.environ.get(VARIABLE) or sys.flags.ignore_environment:
        return
    if _repeats_a_run(arguments) and _is_plain_start(arguments):
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | {VARIABLE: "0"})  # noqa: S606


def _repeats_a_run(arguments: Sequence[str]) -> bool:
    command = arguments[0] if arguments else ""
    return command in _REPEATING or (command in _READING and any(word.endswith(".json") for word in arguments))


def _is_plain_start(arguments: Sequence[str]) -> bool:
    """Return whether Python runs nothing but zactor. A debugger or a user's program must not be started twice."""
    programs = [word for word in sys.orig_argv[1 : -len(arguments)] if word[:1] != "-"]
    return len(programs) == 1 and os.path.basename(programs[0]) in _PROGRAMS
