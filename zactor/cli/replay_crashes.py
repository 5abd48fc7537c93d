"""Keeps `zactor replay` alive where the recorded process has crashed.

The code may have been fixed since, and then the fatal message should be replayed. So a forked process tries first.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import resource
from collections.abc import Callable
from pathlib import Path

from zactor.cli.common import say
from zactor.kernel.formats.work import A_THREAD, NO_HANDLER
from zactor.logs.reading.runlog import Event, RunLog
from zactor.system.support import CAN_FORK
from zactor.values.texts.event_names import own_name


def crashes_in(run: Path, node: str) -> list[Event]:
    """Return the events of the crashes in a turn of an actor, or of any instance of a node."""
    with RunLog(run) as log:
        events = log.read(is_last=True, may_fit=lambda line: b"process_crashed" in line)
        crashes = [each for each in events if own_name(each) == "process_crashed" and "incarnation" in each]
    in_turns = (each for each in crashes if each.get("running") not in (NO_HANDLER, A_THREAD))
    return [each for each in in_turns if f"{each['node']}/".startswith(f"{node}/")]


def is_fatal(replay: Callable[[], object]) -> bool:
    """Return whether a replay ends its process. It runs in a fork, without input or output."""
    if not CAN_FORK:  # the replay itself tries, since the code may have been fixed
        return False
    pid = os.fork()
    if not pid:
        with contextlib.suppress(BaseException):  # the real replay reports it
            faulthandler.disable()
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            for stream in range(3):
                os.dup2(os.open(os.devnull, os.O_RDWR), stream)
            replay()
        os._exit(0)
    return os.waitpid(pid, 0)[1] != 0


def say_crash(crash: Event) -> None:
    """Name the message before which a replay ends."""
    what = f"{crash['message']} {crash['message_id']}" if "message" in crash else "its last turn"
    place = f", at {crash['stack'][0]}" if "stack" in crash else ""
    say(f"{crash['node']} crashed in {what}{place}: {crash.get('signal') or crash['because']}")
    say("your code still crashes there, so the replay has left that turn out")
