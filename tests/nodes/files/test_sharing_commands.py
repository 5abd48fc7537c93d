"""`zactor fs` with shared content and real processes: append, copy, snapshot, remove, and bring everything back."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest

from tests.live.running import Launched, eventually, private_runtime, zactor
from tests.nodes.files.test_cli import TOPOLOGY, fs

pytestmark = [pytest.mark.live, pytest.mark.extra]


def used(files: Launched) -> int:
    return sum(server["used"] for server in json.loads(fs(files, "df", "--json"))["servers"])


def test_a_snapshot_outlives_rm_and_save_and_brings_its_files_back(tmp_path: Path) -> None:
    (tmp_path / "line").write_bytes(bytes(1 << 20))
    with private_runtime():
        with Launched(tmp_path, TOPOLOGY) as launched:
            files = launched.ready()
            fs(files, "mkdir", "/docs")
            fs(files, "put", "--append", "line", "line", "/docs/log")
            fs(files, "cp", "/docs/log", "/docs/copy")
            assert fs(files, "du", "/docs").split() == ["4MiB", "/docs", "(2MiB", "stored)"]
            assert fs(files, "snapshot", "/docs", "monday") == "/.snapshots/monday: 2 files of 4MiB\n"
            assert "is read-only" in fs(files, "put", "line", "/.snapshots/monday", code=1)
            fs(files, "rm", "-r", "--yes", "/")
            assert "2MiB stored for these files and 1 snapshot" in fs(files, "df")
            zactor("save", "saved", folder=tmp_path)
            fs(files, "snapshot", "--remove", "monday")
            eventually(lambda: used(files) == 0)
        zactor("restore", "saved", "--yes", "-t", str(launched.file), folder=tmp_path)
        with Launched(tmp_path, TOPOLOGY) as launched:
            files = launched.ready()
            assert json.loads(fs(files, "snapshot", "--json"))["source"] == "/docs"
            assert fs(files, "fsck", "--verify") == "2 files, 2 chunks, 4 copies: no problem\n"
            fs(files, "save", "monday.tar", "/.snapshots/monday")
            fs(files, "cp", "-r", "/.snapshots/monday", "/docs")
            fs(files, "snapshot", "--remove", "monday")
            fs(files, "get", "/docs/copy", "back")
            fs(files, "rm", "-r", "/docs")
            eventually(lambda: used(files) == 0)

    assert (tmp_path / "back").read_bytes() == bytes(2 << 20)
    with tarfile.open(tmp_path / "monday.tar") as archive:
        assert sorted(each.size for each in archive if each.isfile()) == [2 << 20] * 2
