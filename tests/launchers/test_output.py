"""Lines that a process writes past Python are moved from its file into the log."""

from __future__ import annotations

import os
from pathlib import Path

from zactor.launchers.local import PART_BYTES, Output
from zactor.live.output.logs import OUTPUT_BYTES
from zactor.logs.reading.runlog import RunLog


def texts(folder: Path) -> list[str]:
    with RunLog(folder) as log:
        return [str(event.get("text", event["event"])) for event in log.read(is_last=True)]


def test_what_was_written_is_moved_once_and_nothing_is_left(tmp_path: Path) -> None:
    output = Output(tmp_path / "a.out", "a")
    assert not list(tmp_path.glob("*.jsonl"))
    os.write(output.fileno(), b"one\ntw")
    output.move()
    os.write(output.fileno(), b"o\n\xff\x00three")
    output.move()
    output.move()
    assert texts(tmp_path) == ["one", "two", "\\xff\x00three"]

    os.write(output.fileno(), b" is last")
    output.close()

    assert texts(tmp_path) == ["one", "two", "\\xff\x00three is last"]
    assert (tmp_path / "a.out").stat().st_size == 0


def test_a_flood_is_cut_out_of_the_file_and_its_end_is_kept(tmp_path: Path) -> None:
    output = Output(tmp_path / "a.out", "a")
    line = b"." * 1023 + b"\n"
    for _ in range(3):
        os.write(output.fileno(), line * (OUTPUT_BYTES // 1024))
        os.write(output.fileno(), b"and more\n")
        output.move()

        assert (tmp_path / "a.out").stat().st_blocks * 512 <= PART_BYTES

    output.close()
    assert texts(tmp_path)[-1] == "and more"
    assert sum(path.stat().st_size for path in tmp_path.glob("a.*")) < OUTPUT_BYTES * 5 // 4


def test_a_disk_that_takes_no_file_loses_nothing(tmp_path: Path) -> None:
    output = Output(tmp_path / "a.out", "a")
    os.write(output.fileno(), b"one\n")
    (tmp_path / "a.out.jsonl").mkdir()
    output.move()
    (tmp_path / "a.out.jsonl").rmdir()

    output.move()

    assert texts(tmp_path) == ["one"]
