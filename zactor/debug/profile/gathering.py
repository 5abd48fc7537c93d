"""Reads the facts for a profile from a run's folder, within a budget of CPU time, and applies the measures to them."""

from __future__ import annotations

import contextlib
import functools
import signal
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from itertools import takewhile
from pathlib import Path

from msgspec.structs import replace

from zactor.debug.diagnosis.facts import group_of
from zactor.debug.display.formatting import Contents
from zactor.debug.profile import messages, resources, signals
from zactor.debug.profile.model import (
    SECOND_NS,
    MessageWindow,
    ProfileLine,
    ProfileSpan,
    RunProfile,
    age_text,
)
from zactor.debug.profile.window import newest_in, window_of
from zactor.debug.request.model import DelayReason
from zactor.debug.request.reading import read_request
from zactor.debug.runs.coverage import FOREVER_NS, last_turn
from zactor.debug.runs.join import MessageJoin
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import ProcessScan, Sighting
from zactor.debug.runs.trace import Traces
from zactor.kernel.formats.work import ActorWork
from zactor.logs.reading.blame import ROUTINE_ERRORS
from zactor.logs.reading.runlog import Event
from zactor.message import format_id
from zactor.recording.file import HEAD_PROCESS
from zactor.recording.scan import compiled
from zactor.recording.vitals import vitals_in
from zactor.values.texts.phrases import counted, first_few

PRESENT_NS = 60 * SECOND_NS
BEFORE_NS = 120 * SECOND_NS

BUDGET_S = 1.3
"""After so much CPU time no further recording or path is begun. The findings and a last step have the rest of 3 s."""

PATH_S = 0.7
"""A path that is not read after so much more CPU time is given up."""

READ_BYTES_MAX = 160 << 20
"""The most bytes of recordings that are read. Without the compiled scan, a twentieth takes as long."""


class ProfileReader:
    """Reads the last minutes of the run in a folder. It restricts `traces`, which is None without recordings.

    `ahead_ns` says by process how far its clock is ahead of this computer's. All results have this computer's times.
    """

    def __init__(
        self,
        run: Path,
        traces: Traces | None,
        *,
        is_running: bool,
        ahead_ns: Mapping[str, int] | None = None,
        budget_s: float = BUDGET_S,
    ) -> None:
        self._deadline_s = time.process_time() + budget_s
        self._traces = traces
        self._is_running = is_running
        self._ahead_ns = ahead_ns or {}
        self._left_out: list[str] = []
        self.vitals = vitals_in(run)
        for process in self.vitals.keys() & self._ahead_ns.keys():
            shift_ns = self._ahead_ns[process]
            self.vitals[process] = [replace(each, wall_ns=each.wall_ns - shift_ns) for each in self.vitals[process]]
        self.span = self._span()

    def profile(
        self, processes: Mapping[str, str], work: Mapping[str, ActorWork], warnings: Iterable[Event]
    ) -> RunProfile:
        """Return the profile. `processes` is by node, `work` is by actor, and `warnings` are recent log events."""
        span = self.span
        activities = {actor: each.activity for actor, each in work.items() if each.activity is not None}
        instances = self._traces.instances() if self._traces else ()
        recorded = {each["name"] for each in instances if each.get("record") != "off"}
        sampled = {process for process, samples in self.vitals.items() if samples[-1].wall_ns >= span.middle_ns}
        trees = messages.trees_of(self.window)
        lines = [
            *self._traffic_lines(trees),
            *resources.cpu_lines(self.vitals, span),
            *self._slow_lines(),
            *messages.error_lines(self.window),
            *resources.size_lines(self.vitals, span),
            *signals.timer_lines(activities),
            *signals.topic_lines(activities),
            *signals.warning_lines(warnings, span),
        ]
        lacking = {
            "traffic, slow and errors{} (need a recording)": [node for node in processes if node not in recorded],
            "cpu and size{} (no samples)": [node for node, process in processes.items() if process not in sampled],
            "timers and topics{} (no report)": [node for node in processes if node not in activities],
        }
        notes = [
            text.format("" if len(nodes) == len(processes) else f" of {first_few(nodes, 2)}")
            for text, nodes in lacking.items()
            if nodes
        ]
        lengths = span.end_ns - span.middle_ns, span.middle_ns - span.start_ns
        return RunProfile(span.end_ns, *lengths, lines, notes + self._left_out)

    @functools.cached_property
    def window(self) -> MessageWindow:
        """The messages of the span."""
        traces = self._traces
        if traces is None:
            return MessageWindow([], {}, Contents())
        start_ns = self.span.start_ns + min([0, *self._ahead_ns.values()])
        traces.recordings.restrict(start_ns, READ_BYTES_MAX // (1 if compiled() else 20))
        scans = []
        for file in takewhile(lambda _: not self._is_late(), traces.recordings.of()):
            scans.append(scan := ProcessScan(traces, file, file.scan()))
            scan.clock = (scan.ahead_ns(1 << 63) - self._ahead_ns.get(scan.process, 0)).__add__
        sightings: list[Sighting] = []
        since_ns: dict[str, int] = {}  # by node
        for scan, found, read_ns in newest_in(scans, self.span):
            sightings += found
            if whole_ns := traces.times.whole_since_ns(scan.process):
                read_ns = max(read_ns, whole_ns - self._ahead_ns.get(scan.process, 0))
            for node in (group_of(each.name) for each in scan.file.about.instances):
                since_ns[node] = max(read_ns, since_ns.get(node, 0))
        if unread := len(traces.recordings.files) - len(scans):
            self._left_out.append(f"{counted(unread, 'recording')} (no time)")
        if traces.recordings.unreadable:
            self._left_out.append(f"{counted(len(traces.recordings.unreadable), 'recording')} (unreadable or foreign)")
        if unlogged := {each.process for each in scans if traces.times.logged_since_ns(each.process) == FOREVER_NS}:
            self._left_out.append(f"failures at {first_few(sorted(unlogged), 2)} (no log)")
        if short := [node for node, at_ns in since_ns.items() if at_ns > self.span.middle_ns]:
            age = age_text(self.span.end_ns - max(since_ns.values()))
            self._left_out.append(f"messages to {first_few(short, 2)} over {age} old")
        if cut := {gap.process for gap in traces.times.all_gaps() if gap.until_ns > self.span.end_ns or gap.is_cut}:
            self._left_out.append(f"messages to {first_few(sorted(cut), 2)} after its recording ends")
        joined = MessageJoin(traces).messages(sightings)
        kept = (each for each in joined if each.error not in ROUTINE_ERRORS and each.fate != "cancelled")
        return window_of(kept, self.span, since_ns, traces.contents)

    def _span(self) -> ProfileSpan:
        """Return the last minute and the time before. A young run is cut in halves."""
        times = [each.wall_ns for samples in self.vitals.values() for each in (samples[0], samples[-1])]
        now_ns = time.time_ns() if self._traces is None else self._traces.recordings.now_ns
        for file in self._traces.recordings.of() if self._traces else ():
            stamps = [file.began_ns(file.oldest())]
            if not self._is_running and (last := last_turn(file)) is not None:
                stamps.append(last.stamp)
            times += (each - self._ahead_ns.get(file.head[HEAD_PROCESS], 0) for each in stamps if each)
        end_ns = now_ns if self._is_running else max(times, default=now_ns)
        age_ns = max(2 * SECOND_NS, end_ns - min(times, default=0))
        middle_ns = end_ns - min(PRESENT_NS, age_ns // 2)
        return ProfileSpan(max(end_ns - age_ns, middle_ns - BEFORE_NS), middle_ns, end_ns)

    def _is_late(self) -> bool:
        return time.process_time() > self._deadline_s

    def _traffic_lines(self, trees: Mapping[int, list[RunMessage]]) -> Iterator[ProfileLine]:
        if not trees:
            return
        window = self.window
        yield from messages.traffic_lines(window)
        head = window.by_id[max(trees, key=lambda number: len(trees[number]))]
        if len(trees[head.id]) >= messages.COUNT_MIN:
            yield messages.root_line(self._root_name(head), head.target, [len(each) for each in trees.values()])
        busiest = window.streams[0]
        yield from messages.typical_lines(window, busiest, [each.target for each in messages.sample_of(busiest.now)])

    def _root_name(self, head: RunMessage) -> str:
        """Return the name of the root of a tree whose oldest message in the window is `head`."""
        if not head.cause or head.is_timer or self._traces is None or self._is_late():
            return head.name
        text = self._traces.text_of(head.root)
        return f"{format_id(head.root)}, now {head.name}" if text is None else text.partition("(")[0]

    def _slow_lines(self) -> Iterator[ProfileLine]:
        slowest = messages.slowest_requests(self.window)
        if not slowest or self._traces is None:
            return
        yield messages.slowest_line(self.window, slowest[0])
        reasons: list[DelayReason] = []
        unread = len(slowest)
        for request in takewhile(lambda _: not self._is_late(), slowest):
            with _cpu_limit(self._deadline_s + PATH_S - time.process_time()):
                reasons += read_request(self._traces, request.root, request.id).reasons
                unread -= 1
        if unread:
            self._left_out.append(f"{unread} of {counted(len(slowest), 'slow path')} (no time)")
        yield from messages.reason_lines(reasons)
        yield from messages.slower_lines(self.window)


class _OutOfTime(BaseException):
    """Interrupts the block of `_cpu_limit`."""


@contextlib.contextmanager
def _cpu_limit(limit_s: float) -> Iterator[None]:
    """Leave a block after so much CPU time, wherever it is. Only the main thread can be interrupted."""

    def interrupt(*_: object) -> None:
        raise _OutOfTime

    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGPROF, interrupt)
    with contextlib.suppress(_OutOfTime):
        try:
            signal.setitimer(signal.ITIMER_PROF, max(limit_s, 1e-3))
            yield
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
    signal.signal(signal.SIGPROF, before)
