"""How a live process gets its export of spans, and gives it up. No provider is set, and nothing is connected."""

from __future__ import annotations

import asyncio
import os
import threading
from types import SimpleNamespace

import pytest

from tests.support.scripts import own_modules
from zactor import UserError
from zactor.live.output import telemetry
from zactor.telemetry.variables import EXPORTERS, SETUP, asking_variable, exporter_names


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    for name in [each for each in os.environ if each.startswith("OTEL_")]:
        monkeypatch.delenv(name)


def assignment(folder="", **environment):
    return SimpleNamespace(
        topology="shop", process="p", instances=[SimpleNamespace(folder=str(folder))], environment=environment
    )


def test_the_variables_for_traces_win_and_blank_ones_ask_for_nothing():
    protocols = {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL": "http/protobuf"}

    assert exporter_names(protocols | {EXPORTERS: "otlp,"}) == ["otlp_proto_http"]
    assert asking_variable({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "x", "OTEL_SDK_DISABLED": "false"})
    assert not asking_variable({"OTEL_EXPORTER_OTLP_ENDPOINT": " "})


def test_a_wrong_exporter_stops_a_topology_that_names_it_and_only_warns_of_one_in_the_shell(monkeypatch):
    assert telemetry.span_export(assignment()) == ""
    monkeypatch.setenv(EXPORTERS, "unknown")

    assert "no exporter 'unknown'" in telemetry.span_export(assignment())
    with pytest.raises(UserError, match=r"no exporter 'unknown'.* opentelemetry-exporter-unknown$"):
        telemetry.span_export(assignment(**{EXPORTERS: "unknown"}))
    assert telemetry._exporter("shop", "console").__name__ == "ConsoleSpanExporter"
    monkeypatch.setenv(EXPORTERS, "no package")
    assert "To install" not in telemetry.span_export(assignment())
    monkeypatch.setattr(telemetry, "installed_version", lambda _library: None)
    assert "spans needs the extra `otel`" in telemetry.span_export(assignment())


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("async def setup(): pass", "must be a plain function"),
        ("setup = 1", "must be a plain function"),
        ("def setup(): 1 / 0", "raised ZeroDivisionError"),
        ("def setup(): raise SystemExit(0)", "raised SystemExit"),
    ],
)
def test_a_setup_that_cannot_run_is_refused_at_each_start(tmp_path, source, said):
    (tmp_path / "wrong_setup.py").write_text(source)
    with own_modules(tmp_path):
        for _ in range(2):
            with pytest.raises(UserError, match=said):
                telemetry.run_setup(assignment(tmp_path, **{SETUP: "./wrong_setup.py:setup"}))


def test_a_setup_without_a_provider_asks_for_no_spans(tmp_path):
    (tmp_path / "idle_setup.py").write_text("def setup(): pass")
    given = assignment(tmp_path, **{SETUP: "./idle_setup.py:setup"})
    with own_modules(tmp_path):
        telemetry.run_setup(given)
    telemetry.run_setup(SimpleNamespace(instances=[], environment={}))

    assert telemetry.span_export(given) == ""


@pytest.mark.parametrize(("answers", "events"), [(True, []), (False, ["spans_lost"])])
def test_a_process_that_stops_waits_a_bounded_time_for_its_last_spans(monkeypatch, answers, events):
    monkeypatch.setattr(telemetry, "FLUSH_S", 60.0 if answers else 0.001)
    collector = threading.Event()
    logged = []
    world = SimpleNamespace(log=lambda _level, _node, event, _fields: logged.append(event))
    provider = SimpleNamespace(force_flush=collector.set if answers else collector.wait, shutdown=print)

    asyncio.run(telemetry.flush(world, telemetry.SpanExport(provider, None)))
    was_flushed = collector.is_set()
    collector.set()

    assert (was_flushed, logged) == (answers, events)
