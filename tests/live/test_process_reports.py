"""When a live process reports readiness, crashes and spans."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.live.lone_process import (
    as_before,  # noqa: F401 - a fixture
    reports_of,
)
from zactor.live.assignment import ProcessReport
from zactor.live.output import telemetry
from zactor.live.process import NodeProcess

pytestmark = pytest.mark.live


def test_a_node_with_shards_is_ready_after_one_bounded_wait_and_other_news_come_once(tmp_path, monkeypatch) -> None:
    async def scenario(process: NodeProcess) -> None:
        hooks, process._loop = process.world.hooks, Mock(time=lambda: 1)
        process._instances["a"] = Mock()
        for node in ("no node", "a", "a"):
            hooks.on_state(node, "ready", "")
            hooks.on_losses({"full": 1}, {})
        _pause, look, *values = process._loop.call_later.call_args.args
        assert process._loop.call_later().cancel.call_count == 1
        process._loop.time = lambda: 11
        look(*values)
        hooks.on_state("a", "ready", "")
        await process.close()

    monkeypatch.setattr("zactor.live.process.HealthCheck.is_beginning", lambda _check, _node, waited_s: waited_s < 10)
    assert [each.state or each.event for each in reports_of(tmp_path, scenario)] == ["losses", "ready", "ready"]


@pytest.mark.parametrize("fields", [{}, {"by_user": True}])
def test_only_zactors_own_events_ask_for_a_crash_report_or_stand_in_each_log_file(tmp_path: Path, fields) -> None:
    async def scenario(process: NodeProcess) -> None:
        for event in ("handler_failed", "jobs_held"):
            process.world.log("info", "a", event, fields)
        found = process.world.has_crash, [*process.world.lines.standing]
        assert found == ((False, []) if fields else (True, ["jobs_held"]))
        assert not process.world.kernel.cells["a"].recorded
        await process.stop()

    assert (ProcessReport("crash") in reports_of(tmp_path, scenario)) == (not fields)


@pytest.mark.parametrize("export", ["", telemetry.SpanExport("a provider", "its spans")])
def test_a_provider_gets_spans_from_the_start_and_a_late_one_gets_one_warning(tmp_path, monkeypatch, export) -> None:
    async def scenario(process: NodeProcess) -> None:
        assert process.world.hooks.spans == (export.spans if export else None)
        process.world.hooks.spans = None
        for _ in range(2):
            process._looking.cancel()
            process._look()
        await process.stop()

    monkeypatch.setattr(telemetry, "span_export", lambda _assignment: export)
    monkeypatch.setattr(telemetry, "has_provider", lambda: True)
    reports_of(tmp_path, scenario)
    assert (tmp_path / "p.log").read_text().count(telemetry.LATE_PROVIDER) == (0 if export else 1)
