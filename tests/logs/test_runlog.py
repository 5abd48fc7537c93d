from __future__ import annotations

import os
from pathlib import Path

import msgspec
import pytest

from zactor.live.output.logs import OLDER, Lines
from zactor.logs.reading.runlog import MissedEvents, RunLog


def write(path: Path, *numbers: int, end: str = "") -> None:
    with path.open("a") as file:
        for number in numbers:
            file.write(msgspec.json.encode({"hlc": number, "event": str(number)}).decode() + "\n")
        file.write(end)


def read(log: RunLog) -> list[str]:
    return [event["event"] for event in log.read()]


def whole(folder: Path) -> list[str]:
    with RunLog(folder) as log:
        return read(log)


def test_what_processes_wrote_comes_in_the_order_of_its_stamps(tmp_path: Path) -> None:
    write(tmp_path / "a.jsonl", 1, 4, 5)
    write(tmp_path / "b.jsonl", 2, 3, 6)
    (tmp_path / "c.jsonl").touch()

    assert whole(tmp_path) == ["1", "2", "3", "4", "5", "6"]


def test_a_second_look_gives_what_came_since_also_in_new_files(tmp_path: Path) -> None:
    with RunLog(tmp_path) as log:
        write(tmp_path / "a.jsonl", 1, end='{"hlc":')

        assert read(log) == ["1"]
        assert log.unfinished() == ["a.jsonl"]
        with (tmp_path / "a.jsonl").open("a") as file:
            file.write('4,"event":"4"}\n')
        write(tmp_path / "b.jsonl", 3)
        assert read(log) == ["3", "4"]
        assert log.unfinished() == []
        assert read(log) == []


def test_a_line_that_is_none_is_said_where_it_stands_and_the_rest_is_shown(tmp_path: Path) -> None:
    write(tmp_path / "a.jsonl", 1, 3, end='{"hlc": 4, \n')
    write(tmp_path / "a.jsonl", 5)
    write(tmp_path / "b.jsonl", 2, 4)

    assert whole(tmp_path) == ["1", "2", "3", "unreadable_line", "4", "5"]


def test_a_log_has_a_budget_and_keeps_the_last_of_it(tmp_path: Path) -> None:
    lines = Lines(tmp_path / "a.jsonl", 2000)
    followed = []
    with RunLog(tmp_path) as log:
        for number in range(1000):
            lines.add({"hlc": number, "event": str(number)})
            lines.flush()
            if number % 10 == 0:
                followed += read(log)
        lines.close()
        followed += read(log)

    kept = whole(tmp_path)
    assert followed == [str(number) for number in range(1000)]
    assert kept == followed[-len(kept) :]
    assert len(kept) > 25
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < 2100
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.jsonl", "a" + OLDER]


def test_on_a_nearly_full_disk_nothing_is_logged_and_what_was_left_out_is_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = Lines(tmp_path / "a.jsonl")
    full = os.statvfs_result((4096, 4096, 1000, 10, 10, 0, 0, 0, 0, 255))
    with monkeypatch.context() as patch:
        patch.setattr(os, "fstatvfs", lambda _: full)
        for number in range(3):
            lines.add({"hlc": number + 1, "event": "left out"})
            lines.flush()
    assert whole(tmp_path) == ["lines_lost"]  # that the log pauses
    lines.check_file()
    assert whole(tmp_path) == ["lines_lost"] * 2  # and how much it has left out, also if nothing more is logged
    lines.add({"hlc": 4, "event": "kept"})
    lines.close()

    assert whole(tmp_path) == ["lines_lost", "lines_lost", "kept"]


def printed(lines: Lines, text: str, node: str = "a", stamp: int = 1) -> None:
    lines.say({"level": "info", "hlc": stamp, "node": node, "event": "printed"}, text)


def texts(folder: Path) -> list[str]:
    with RunLog(folder) as log:
        return [event.get("text", event["event"]) + "+" * event.get("goes_on", 0) for event in log.read(is_last=True)]


def test_each_printed_line_is_an_event_however_it_was_written(tmp_path: Path) -> None:
    lines = Lines(tmp_path / "a.jsonl")
    for text in ("one", " line", "\n", "\n", "two\nthree\nfo", "ur", '"\\\n'):
        printed(lines, text)

    assert texts(tmp_path) == ["one line", "", "two", "three", 'four"\\']


def test_a_line_in_which_somebody_else_speaks_goes_on_in_an_event_of_its_own(tmp_path: Path) -> None:
    lines = Lines(tmp_path / "a.jsonl")
    printed(lines, "one")
    printed(lines, "other", node="b")
    lines.add({"hlc": 1, "event": "logged"})
    printed(lines, " line\n")

    assert texts(tmp_path) == ["one+", "other+", "logged", " line"]


def test_what_was_printed_last_is_there_without_its_end_also_for_the_next_incarnation(tmp_path: Path) -> None:
    killed = Lines(tmp_path / "a.jsonl")
    printed(killed, "last words")
    assert texts(tmp_path) == ["last words"]

    printed(Lines(tmp_path / "a.jsonl"), "here again\n")

    assert texts(tmp_path) == ["last words", "here again"]


def test_a_line_without_an_end_stays_within_the_budget(tmp_path: Path) -> None:
    lines = Lines(tmp_path / "a.jsonl", 4 << 20)

    printed(lines, "x" * (20 << 20))
    lines.close()

    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < 7 << 20  # a write more than it in each half
    assert set("".join(texts(tmp_path))) == {"x", "+"}


def test_a_line_that_a_full_disk_tore_is_not_gone_on_with(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = Lines(tmp_path / "a.jsonl")
    printed(lines, "one")
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda *_: (_ for _ in ()).throw(OSError))
        printed(lines, " line\ntwo\n")

    printed(lines, "three\n")

    assert texts(tmp_path) == ["one", "lines_lost", "three"]


def add_events(path: Path, count: int) -> None:
    """Log events as a process does that is started for them, into files of about ten events."""
    lines = Lines(path, budget_bytes=2_000)
    lines.standing["messages_held"] = {"event": "messages_held"}
    for _ in range(count):
        lines.add({"hlc": 1, "event": "line", "text": "x" * 50})
        lines.flush()
    lines.close()


@pytest.mark.parametrize("before", [0, 3, 100])
@pytest.mark.parametrize("count", [5, 15, 25, 200])
def test_a_follower_reads_or_counts_each_event_and_keeps_no_removed_file(
    tmp_path: Path, before: int, count: int
) -> None:
    if before:
        add_events(tmp_path / "a.jsonl", before)
    with RunLog(tmp_path) as log:
        read(log)
        assert log.missed() == []
        for _ in range(4):
            add_events(tmp_path / "a.jsonl", count)
            events = log.read()
            missed = sum(each.number for each in log.missed())

            assert missed + len(list(events)) == count
        assert len(log._tails) <= 4


def test_a_follower_of_an_older_zactor_learns_that_it_may_have_missed_events(tmp_path: Path) -> None:
    with RunLog(tmp_path) as log:
        write(tmp_path / "a.jsonl", 1)
        read(log)
        log.missed()
        (tmp_path / "a.jsonl").unlink()
        for name in (f"a{OLDER}", "a.jsonl"):
            (tmp_path / name).write_text('{"event":"log_rotated","hlc":2}\n')
        read(log)

        assert log.missed() == [MissedEvents("a", None)]
