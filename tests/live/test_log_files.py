"""A log file says when lines are missing, and each new file repeats the bounds of what a kill would lose."""

from __future__ import annotations

import json
import os
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from zactor.live.output.logs import DISPLACED, NEARLY_FULL, Lines
from zactor.logs.reading.runlog import OLDER, ROTATED

HELD = {"event": "messages_held", "at_most": 8}


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("zactor.live.output.logs.FREE_BYTES_MIN", 0)
    return tmp_path / "p.jsonl"


def events_in(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def log(lines: Lines, *events: str) -> None:
    for event in events:
        lines.add({"hlc": 1, "event": event})
        lines.flush()


def test_a_log_keeps_its_newest_lines_without_a_gap_in_two_files(path: Path) -> None:
    lines = Lines(path, budget_bytes=1000)
    lines.standing["messages_held"] = HELD

    log(lines, *map(str, range(100)))
    lines.close()

    files = [[each["event"] for each in events_in(file)] for file in (path.with_name(f"p{OLDER}"), path)]
    assert [events[:2] for events in files] == [[ROTATED, "messages_held"]] * 2
    numbers = [int(event) for events in files for event in events[2:]]
    assert numbers == list(range(numbers[0], 100))
    assert 10 < len(numbers) < 50


@pytest.mark.parametrize("change", ["none", "emptied", "removed", "replaced"])
def test_a_log_that_another_program_has_changed_says_that_lines_are_missing(path: Path, change: str) -> None:
    lines = Lines(path)
    lines.standing["messages_held"] = HELD
    log(lines, "before")
    if change in ("removed", "replaced"):
        path.unlink()
    if change in ("emptied", "replaced"):
        path.write_text("")

    lines.check_file()
    log(lines, "after")
    lines.close()

    found = [each.get("because", each["event"]) for each in events_in(path)]
    assert found == (["before", "after"] if change == "none" else [DISPLACED, "messages_held", "after"])


@pytest.mark.parametrize("before", ["", '{"event":"without its newline"}'])
def test_a_log_pauses_on_a_nearly_full_disk_says_so_once_and_counts_the_lines(path, monkeypatch, before) -> None:
    path.write_text(before)
    lines = Lines(path)
    with monkeypatch.context() as patch:
        patch.setattr("zactor.live.output.logs.FREE_BYTES_MIN", 1 << 70)
        log(lines, "a", "b", "c")

    lines.close()

    events = events_in(path)[1 if before else 0 :]
    assert [(each.get("because"), each.get("count")) for each in events] == [(NEARLY_FULL, None), (None, 3)]


def test_the_torn_line_of_a_killed_process_costs_the_next_one_no_event(path: Path) -> None:
    path.write_text('{"event":"to')
    lines = Lines(path)

    log(lines, "first", "second")
    lines.close()

    _torn, *whole = path.read_text().splitlines()
    assert [json.loads(line)["event"] for line in whole] == ["first", "second"]


def test_an_unfinished_line_stays_one_event_through_short_writes_a_full_file_and_the_close(path, monkeypatch) -> None:
    monkeypatch.setattr("zactor.live.output.logs.os", SimpleNamespace(**vars(os)))
    monkeypatch.setattr("zactor.live.output.logs.os.write", lambda handle, part: os.write(handle, part[:9]))
    lines = Lines(path, budget_bytes=20)
    for text in ("one ", "line"):
        lines.say({"node": "a", "level": "info", "hlc": 1}, text)
    lines.close()
    assert [each["text"] for each in events_in(path.with_name(f"p{OLDER}"))] == ["one line"]


def test_an_open_line_ends_in_the_file_that_was_moved_away(path: Path) -> None:
    with closing(Lines(path)) as lines:
        lines.say({"node": "a", "level": "info", "hlc": 0}, "open")
        moved = path.rename(path.with_name("moved"))
        lines.check_file()
    assert [(each["text"], each["goes_on"]) for each in events_in(moved)] == [("open", True)]
    assert [each["hlc"] > 0 for each in events_in(path)] == [True]
