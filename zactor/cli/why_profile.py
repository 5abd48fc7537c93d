"""The part of `zactor why` that reads recordings: what a node has been doing, and the profile of the last minute."""

from __future__ import annotations

import contextlib
from pathlib import Path

from zactor.cli.commands.runs import fetch_hosts
from zactor.cli.commands.trace import traces_of
from zactor.cli.output.why_screen import DOING_LINES, WhyScreen
from zactor.debug.diagnosis.doing import doing_of
from zactor.debug.diagnosis.facts import TopologyFacts
from zactor.debug.diagnosis.history import is_within
from zactor.debug.diagnosis.screen import labelled_lines
from zactor.debug.profile.gathering import ProfileReader
from zactor.debug.profile.messages import node_lines, unanswered_count
from zactor.debug.profile.model import RunProfile, age_text
from zactor.debug.profile.resources import process_lines
from zactor.debug.profile.screen import LINES_MAX, profile_lines
from zactor.errors import UserError
from zactor.live.home.folders import Home
from zactor.values.texts.phrases import counted

LINES_MIN = 4
"""The profile is left out below a node's report that leaves it fewer lines."""


def profile_of(home: Home | None, run: Path, facts: TopologyFacts) -> RunProfile:
    """Return the profile of a run."""
    return _profile(_reader(home, run, facts), facts)


def show_last_minute(
    screen: WhyScreen, home: Home | None, run: Path, facts: TopologyFacts, node: str | None, *, is_whole: bool
) -> None:
    """Print what a node has been doing, and the profile. Unless it `is_whole`, it gets the rest of the screen."""
    reader = _reader(home, run, facts)
    if screen.denies_failures and (count := unanswered_count(reader.window, node)):
        requests = counted(count, "request") + ("" if node is None else f" to {node}")
        age = age_text(reader.span.end_ns - reader.span.middle_ns)
        screen.paragraph(f"but by the recordings, {requests} of the last {age} got a refusal or no answer", "")
    if node is not None:
        _show_doing(screen, reader, facts, node)
    lines_max = LINES_MAX if is_whole else min(LINES_MAX, screen.free - 1)
    if node is None or lines_max >= LINES_MIN:
        screen.write(["", *profile_lines(_profile(reader, facts), max(lines_max, LINES_MIN))])


def _reader(home: Home | None, run: Path, facts: TopologyFacts) -> ProfileReader:
    """Fetch the recordings and vital signs of a run's hosts, and return the reader for the profile."""
    if home is not None and all(each.state != "away" for each in facts.nodes.values()):
        fetch_hosts(home, run, only_logs=False)
    traces = None
    with contextlib.suppress(UserError):  # the profile says which lines need a recording
        traces = traces_of(home, run)
    ahead_ns = {process: facts.ahead_ns.get(host, 0) for process, host in facts.hosts.items()}
    return ProfileReader(run, traces, is_running=bool(facts.nodes), ahead_ns=ahead_ns)


def _profile(reader: ProfileReader, facts: TopologyFacts) -> RunProfile:
    return reader.profile(facts.processes, facts.work, facts.recent("warning"))


def _show_doing(screen: WhyScreen, reader: ProfileReader, facts: TopologyFacts, node: str) -> None:
    """Print what a node has been doing, and leave some rows for the profile."""
    messages = node_lines(reader.window, node)
    processes = dict.fromkeys(process for each, process in facts.processes.items() if is_within(each, node))
    signs = [
        f"{process}: {line}" if len(processes) > 1 else line
        for process in processes
        for line in process_lines(reader.vitals.get(process, []), reader.span)
    ]
    sections = {"messages": messages, **doing_of(facts, node), "process": signs}
    screen.write(labelled_lines(sections, max(screen.free - 1 - LINES_MAX, min(DOING_LINES, screen.free))))
