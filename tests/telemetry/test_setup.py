"""The variables that ask for spans, the key `setup`, and the span of a request. `test_live.py` has real processes."""

from __future__ import annotations

import random
import sys
from contextvars import copy_context
from pathlib import Path
from types import SimpleNamespace

import msgpack
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.trace import SpanKind, StatusCode

from nodes.gateway.zeromq import protocol
from tests.telemetry.test_export import no_variables as no_variables
from tests.telemetry.traced import PARENT_ID, SAMPLED, TRACE_ID, current
from zactor import UserError
from zactor.deploys.code import loaded_code
from zactor.errors import is_own_module
from zactor.launchers.remote.sources import gathered
from zactor.live.output import telemetry
from zactor.servers.request_spans import beginning_for, end_http
from zactor.telemetry.current import caller_trace
from zactor.telemetry.spans import SpanMaker
from zactor.telemetry.variables import asking_variable, exporter_names
from zactor.topology.plugins import libraries
from zactor.topology.read import read

ENDPOINT = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}

HELLO = "name: hello\nnodes: {greeter: {kind: hello.greeter}}\n"


@pytest.mark.parametrize(
    ("variables", "exporters"),
    [
        ({"OTEL_SERVICE_NAME": "shop"}, None),
        (ENDPOINT, ["otlp_proto_http"]),
        (ENDPOINT | {"OTEL_SDK_DISABLED": "TRUE"}, None),
        (ENDPOINT | {"OTEL_TRACES_EXPORTER": "none"}, None),
        (
            {"OTEL_TRACES_EXPORTER": "console, otlp", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"},
            ["console", "otlp_proto_grpc"],
        ),
    ],
)
def test_the_standard_variables_ask_for_spans_and_name_the_exporters(variables, exporters):
    assert (exporter_names(variables) if asking_variable(variables) else None) == exporters


def test_without_the_extra_a_topology_that_asks_is_refused_and_a_variable_of_the_shell_warns(monkeypatch):
    def installed(library):
        return None if "otel" in library.extras else ""

    monkeypatch.setattr(telemetry, "installed_version", installed)
    monkeypatch.setattr(libraries, "installed_version", installed)
    assert telemetry.missing_sdk("shop", {}) == ""
    with pytest.raises(
        UserError, match=r"shop asks for spans by OTEL_EXPORTER_OTLP_ENDPOINT.* install 'opentelemetry-sdk"
    ):
        telemetry.missing_sdk("shop", ENDPOINT)

    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "otlp")

    assert " install 'opentelemetry-sdk" in telemetry.missing_sdk("shop", {})


@pytest.mark.costly
def test_the_setup_is_called_once_in_a_program_and_counts_as_its_code_also_on_hosts(tmp_path):
    (tmp_path / "counting_setup.py").write_text(
        "from pathlib import Path\n\ndef setup():\n    Path(__file__).with_name('called').mkdir()\n"
    )
    topology = read(HELLO + "setup: ./counting_setup.py:setup", tmp_path / "hello.yaml")
    [process] = topology.processes
    assert not (tmp_path / "called").exists(), "a command that reads the file calls nothing"

    for _ in range(2):
        telemetry.run_setup(process)

    assert (tmp_path / "called").exists()
    assert tmp_path / "counting_setup.py" in gathered(process.instances, topology).files
    assert str(tmp_path / "counting_setup.py") in loaded_code.loaded_files(0), "`up` notices a change by this"


@pytest.mark.parametrize(
    ("written", "said"), [("./gone.py:setup", "there is no file"), ("./a.py", "expected a function")]
)
def test_a_wrong_setup_is_refused_with_its_place(written, said):
    with pytest.raises(UserError, match=f"3:8: setup: {said}"):
        read(HELLO + f"setup: {written}", Path("hello.yaml"))


@pytest.mark.parametrize(
    ("parent", "wanted"), [(f"00-{TRACE_ID}-{PARENT_ID}-01", SAMPLED), ("00-bad", None), (7, None)]
)
def test_a_request_by_zeromq_has_its_context_in_the_options(parent, wanted):
    request = protocol.parse(msgpack.packb(["desk", "Which", {}, {"traceparent": parent, "tracestate": "vendor=7"}]))

    assert request.trace == wanted


SCOPE = {
    "type": "http",
    "method": "POST",
    "path": "/orders/17",
    "query_string": b"access_token=secret",
    "scheme": "http",
    "http_version": "1.1",
    "client": ("127.0.0.1", 5000),
    "headers": [(b"traceparent", f"00-{TRACE_ID}-{PARENT_ID}-01".encode())],
}


@pytest.mark.parametrize(("status", "code"), [(404, StatusCode.UNSET), (503, StatusCode.ERROR)])
def test_the_span_of_a_request_follows_the_conventions_for_http(status, code):
    variables = copy_context()
    opened = variables.run(beginning_for(object(), SpanMaker(TracerProvider(shutdown_on_exit=False))), SCOPE)
    end_http(opened, SCOPE, "/orders/{id}", status)

    span = opened.span
    assert (span.name, span.kind, span.status.status_code) == ("POST /orders/{id}", SpanKind.SERVER, code)
    assert (span.attributes["http.response.status_code"], span.attributes["url.path"]) == (status, "/orders/17")
    assert (span.parent.span_id, variables.run(caller_trace)) == (int(PARENT_ID, 16), opened.trace)
    assert "secret" not in span.to_json()


@pytest.mark.parametrize(
    ("marks", "seen"),
    [({"_telemetry": {"tracing": True}}, TRACE_ID), ({"_is_instrumented_by_opentelemetry": True}, "")],
)
def test_an_app_that_makes_its_own_span_gets_no_second_one(marks, seen):
    variables = copy_context()
    wrapped = SimpleNamespace(app=SimpleNamespace(**marks))

    assert variables.run(beginning_for(wrapped, SpanMaker(TracerProvider(shutdown_on_exit=False))), SCOPE) is None
    assert variables.run(current) == seen
    assert variables.run(caller_trace).hex().startswith(TRACE_ID)


def test_a_provider_that_the_code_has_set_is_used_without_any_variable(monkeypatch):
    provider = TracerProvider(shutdown_on_exit=False)
    monkeypatch.setattr(telemetry, "_provider", lambda: provider)
    assignment = SimpleNamespace(topology="shop", environment={})

    assert telemetry.span_export(assignment).provider is provider
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "none")
    assert telemetry.span_export(assignment) == ""


def test_a_seed_of_the_users_code_does_not_repeat_the_ids():
    spans = SpanMaker(TracerProvider(shutdown_on_exit=False))
    before = random.getstate()
    found = []
    for _ in range(2):
        random.seed(7)
        found.append(spans.start("request", "SERVER", None, {}).span.get_span_context())
    random.setstate(before)

    assert found[0].trace_id != found[1].trace_id
    assert found[0].span_id != found[1].span_id


def test_an_exception_with_a_lone_surrogate_keeps_its_text_and_stack_in_the_span():
    opened = SpanMaker(TracerProvider(shutdown_on_exit=False)).start("request", "SERVER", None, {})
    error = ValueError("no file caf\udce9")
    error.__cause__ = OSError("\ud800")

    opened.end(error)

    [event] = opened.span.events
    assert event.attributes["exception.message"] == r"no file caf\udce9"
    assert rb"OSError: \ud800" in event.attributes["exception.stacktrace"].encode()


def test_a_module_in_a_users_package_named_nodes_is_not_zactors(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "nodes.cart", SimpleNamespace(__file__=str(tmp_path / "nodes/cart.py")))

    assert not is_own_module("nodes.cart")
    assert is_own_module(protocol.__name__)
    assert is_own_module(telemetry.__name__)
