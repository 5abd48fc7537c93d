"""Finds how a process has gone on after its last record: it still runs, it was stopped, or it has crashed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.request.arrival import ROUNDING_NS
from zactor.debug.runs.coverage import last_turn
from zactor.debug.runs.trace import Traces
from zactor.logs.reading.runlog import time_ns
from zactor.recording.file import HEAD_INCARNATION, HEAD_PROCESS
from zactor.recording.search import EntrySearch
from zactor.system.exit_codes import is_crash


class ProcessEnd(NamedTuple):
    """The time up to which a process has run. `crash` has the launcher's words if it ended uncleanly."""

    at_ns: int
    is_running: bool = False
    crash: str = ""


def end_of(traces: Traces, file: EntrySearch, clock: Callable[[int], int]) -> ProcessEnd | None:
    """Return the end of the process that wrote a recording. Return None if the recording ends before its process."""
    last = last_turn(file)
    if last is None or traces.times.is_continued(file) or (traces.trial is None and traces.times.is_cut(file)):
        return None
    process = file.head[HEAD_PROCESS]
    last_ns = clock(last.end)
    ahead_ns = 0 if traces.trial else (last.stamp & WALL_MASK) - clock(last.now)
    found = _logged_end(traces, file, last_ns + ahead_ns - ROUNDING_NS)
    if found is None and file.head[HEAD_INCARNATION] == traces.times.last_incarnation(process):
        if traces.is_running:
            found = ProcessEnd(clock(traces.present_ns(process, last.now, last.stamp)) + ahead_ns, is_running=True)
        elif traces.trial is not None:
            found = ProcessEnd(traces.simulated_until_ns, is_running=True)
    if found is None:
        return ProcessEnd(last_ns)
    if (found.crash or found.is_running) and traces.trial is None and not file.has_end_mark():
        return None  # the file was closed or cut
    return found._replace(at_ns=max(last_ns, found.at_ns - ahead_ns))


def ends_of(traces: Traces, process: str) -> Iterator[ProcessEnd]:
    """Yield each end of a process that the launcher or the simulator has noted."""
    if (trial := traces.trial) is not None:
        for hit in trial.hits:
            if hit.do == "down" and process in hit.processes:
                yield ProcessEnd(trial.wall_ns + hit.at_ns, crash="a simulated fault")
    for event in traces.times.logged_ends(process):
        because = str(event.get("because"))
        yield ProcessEnd(time_ns(event), crash=because.partition(";")[0] if is_crash(because) else "")


def _logged_end(traces: Traces, file: EntrySearch, since_ns: int) -> ProcessEnd | None:
    """Return the first end of a process since a time of its own wall clock.

    The launcher's clock may differ. So crashes go by `process_crashed`, which names the incarnation.
    """
    process = file.head[HEAD_PROCESS]
    incarnation = file.head[HEAD_INCARNATION]
    crashes = [each for each in traces.logged("process_crashed", process) if "incarnation" in each]
    ends = sorted(ends_of(traces, process))
    earlier = [end for end in ends if end.crash][: sum(each["incarnation"] < incarnation for each in crashes)]
    found = next((end for end in ends if end.at_ns >= since_ns and end not in earlier), None)
    own = next((each for each in crashes if each["incarnation"] == incarnation), None)
    if own is None:
        return found
    has_reason = found is not None and own["because"] in found.crash  # the launcher may know why it has killed
    return ProcessEnd(time_ns(own), crash=found.crash if found and has_reason else own["because"])
