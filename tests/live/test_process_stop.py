"""What a live process waits for and reports when it stops or fails."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.live.lone_process import (
    as_before,  # noqa: F401 - a fixture
    reports_of,
)
from tests.live.running import PATIENCE_S
from zactor.live.book import Book, BookEntry
from zactor.live.process import NodeProcess

pytestmark = pytest.mark.live


@pytest.mark.linux
@pytest.mark.invariants_of("BlockPool")
def test_a_stop_reports_its_progress_for_each_node_with_the_launchers_reason(tmp_path: Path) -> None:
    progress = []

    async def scenario(process: NodeProcess) -> None:
        process.use_book(Book(1, "run", {"a": "p", "b": "p"}, {"p": BookEntry(1, 1, None)}))
        process.note_stop("a deploy", is_patient=False)
        await process.stop(on_progress=lambda: progress.append(len(process.world.kernel.cells)))

    reports = reports_of(tmp_path, scenario, "a", "b")

    assert progress == [1, 0]
    assert {each.node: each.because for each in reports if each.state == "stopped"} == dict.fromkeys("ab", "a deploy")


def test_a_failure_ends_the_process_with_the_first_reason_and_stops_no_node(tmp_path: Path) -> None:
    async def scenario(process: NodeProcess) -> None:
        process.fail("the cause")
        process.fail("a consequence")
        await asyncio.wait_for(process.ended(), PATIENCE_S)
        await process.stop()
        assert process.failure == "the cause"

    assert [each for each in reports_of(tmp_path, scenario) if each.event == "life"] == []


@pytest.mark.parametrize("failure", [None, "a failure"])
def test_only_an_orderly_stop_waits_for_tells_large_messages_and_slow_links(tmp_path, monkeypatch, failure) -> None:
    monkeypatch.setattr("zactor.live.tells.finish", finish := AsyncMock(return_value="some are lost"))

    async def scenario(process: NodeProcess) -> None:
        process.world.finish_large, process.world.leave = large, leave = AsyncMock(), AsyncMock()
        if failure:
            process.fail(failure)
        await process.stop()
        assert {bool(finish.call_args.args[1]), large.called, bool(leave.call_args.args[1])} == {failure is None}
        assert process.world.lines is None

    assert reports_of(tmp_path, scenario)[-1].because.endswith("some are lost")
