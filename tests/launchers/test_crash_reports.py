"""The launcher's reports of crashes, when its files are large."""

from __future__ import annotations

import asyncio
import json
import time

import pytest

from tests.live.running import eventually
from zactor.launchers import crash_reports

pytestmark = [pytest.mark.live, pytest.mark.extra]

CRASH = {"hlc": time.time_ns(), "node": "a", "event": "handler_failed", "traceback": "ValueError: no"}


@pytest.mark.parametrize("is_blocked", [False, True])
def test_another_process_reads_large_files_and_its_error_is_reported(tmp_path, monkeypatch, is_blocked):
    monkeypatch.setattr(crash_reports, "SMALL_BYTES", 10)
    monkeypatch.setattr(crash_reports, "WAIT_S", 0)
    monkeypatch.setattr(crash_reports, "write_reports", pytest.fail)
    (tmp_path / "a.1.jsonl").write_text(json.dumps(CRASH, separators=(",", ":")) + "\n")
    if is_blocked:
        (tmp_path / "crashes").touch()
    troubles = []
    reporter = crash_reports.Reporter(tmp_path, troubles.append)

    reporter.crashed()

    (found,) = eventually(lambda: troubles or [each.read_text() for each in tmp_path.glob("crashes/*.txt")])
    asyncio.run(reporter.close())
    assert ("FileExistsError" if is_blocked else "ValueError: no") in found
