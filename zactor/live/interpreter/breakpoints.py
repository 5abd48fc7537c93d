"""Lets `breakpoint()` go on in a node that has no terminal, and prints how to get a debugger at that place.

Without an input, pdb ends at once, and fails the handler with `BdbQuit`.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from threading import get_ident

from zactor.live.output import speakers
from zactor.live.output.speakers import Speaker
from zactor.message import format_id


def go_on_at_breakpoints(run_arguments: Sequence[str]) -> None:
    """Replace the hook of `breakpoint()` in this process. `run_arguments` tell `zactor replay` the run."""

    def go_on(*values: object, **named: object) -> object:
        if os.environ.get("PYTHONBREAKPOINT", "") not in ("", "pdb.set_trace"):  # `0`, or a debugger with a socket
            return sys.__breakpointhook__(*values, **named)
        caller = sys._getframe(1)
        _report(f"{caller.f_code.co_filename}:{caller.f_lineno}", run_arguments)
        return None

    if sys.breakpointhook is sys.__breakpointhook__:  # else a debugger is attached
        sys.breakpointhook = go_on


def _report(place: str, run_arguments: Sequence[str]) -> None:
    speaker = speakers.speaker()
    text = f"{place}: breakpoint() is skipped, since this node has no terminal\n"
    if speaker is not None and (words := _replay_words(speaker, run_arguments)):
        text += f"debug it in a replay: {os.environ.get('ZACTOR_COMMAND', 'zactor')} {shlex.join(words)}\n"
    text += "to stop here in a running node, use `up --inline` without -d, or `launch(..., inline=True)`\n"
    # An entity's key would be shown behind the command, and be copied with it.
    if speaker is None or not Speaker(speaker.world, speaker.node, speaker.mail).say("warning", text):
        sys.stderr.write(text)


def _replay_words(speaker: Speaker, run_arguments: Sequence[str]) -> list[str]:
    """Return the arguments that replay the calling actor up to its present message, or none if no replay gets here.

    A replay runs neither threads, calls nor steps: it has their recorded results.
    """
    kernel = speaker.world.kernel
    cell = kernel.turning if speaker.world.thread == get_ident() else None
    if cell is None or kernel.tap is None or not cell.recorded:
        return []
    node = cell.name if cell.sharding is None else cell.name.partition("/")[0]  # a replay finds the process itself
    address = f"{node}:{speaker.key}" if speaker.key else node
    # `on_start` has no message. Its `breakpoint()` stops a plain replay.
    stop = ["--stop-at", format_id(speaker.mail.id), "--pdb"] if speaker.mail.id else []
    return ["replay", address, *run_arguments, *stop]
