"""Connects a live process to the tools of others: calls the topology's `setup`, and has the SDK export spans.

Both happen after the fork, since the threads and sockets of such libraries do not survive one. With `inline`, several
processes of a topology share a program, and both happen once for all.

The SDK's batch processor exports in a thread, from a queue of bounded size. So a slow collector delays no handler. But
at the exit the SDK would wait for that collector for half a minute: see `flush`.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import importlib.metadata
import inspect
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.deploys.code.loaded_code import note_package
from zactor.errors import UserError
from zactor.live.output import speakers
from zactor.system.threads import start_thread
from zactor.telemetry.variables import EXPORTERS, SETUP, are_spans_off, asking_variable, exporter_names
from zactor.topology.plugins import registry
from zactor.topology.plugins.libraries import (
    LIBRARIES,
    install_command,
    installed_version,
    installer,
    require_libraries,
)

if TYPE_CHECKING:
    from zactor.live.assignment import Assignment
    from zactor.live.world import LiveWorld
    from zactor.telemetry.spans import SpanMaker

FLUSH_S = 0.5
"""How long a process that stops waits for the collector to take its last spans."""

LATE_PROVIDER = "a TracerProvider was set after the process had started, so it gets no zactor spans; set it in setup"

_OF_THE_EXTRA = [each for each in LIBRARIES if "otel" in each.extras]

_called: set[tuple[str, str]] = set()
"""The set-up functions that this program has called, by name and folder."""


class SpanExport(NamedTuple):
    """The provider of a program, and the maker of zactor's spans there."""

    provider: Any
    spans: SpanMaker


def run_setup(assignment: Assignment) -> None:
    """Call the topology's `setup`, unless this program has done so. Raises `UserError`."""
    name = assignment.environment.get(SETUP, "")
    folder = assignment.instances[0].folder if assignment.instances else ""
    if not name or (name, folder) in _called:
        return
    function = registry.load(name, Path(folder))
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise UserError(f"the setup function {name} must be a plain function (not `async def`) without parameters")
    try:
        function()
    except (Exception, SystemExit) as error:
        place = registry.place_of(error, Path(folder))
        raise UserError(f"{place}the setup function {name} raised {type(error).__name__}: {error}") from None
    _called.add((name, folder))
    note_package(Path(folder), getattr(function, "__module__", None) or "")  # `up` then notices a change of its code


def missing_sdk(topology: str, own: Mapping[str, str]) -> str:
    """Check that a process with the variables `own` can export the spans that are asked for.

    Raises `UserError` if the topology asks. A variable of the shell may be meant for other programs, so that case only
    returns a warning. Returns "" if all is well.
    """
    variable = asking_variable(os.environ | dict(own))
    sdk, *_ = _OF_THE_EXTRA
    if not variable or installed_version(sdk) is not None:
        return ""
    if asking_variable(own):
        require_libraries(f"{topology} asks for spans by {asking_variable(own)}, and so", "otel")
    return f"{variable} is set, but exporting spans needs the extra `otel`; run: {install_command(_OF_THE_EXTRA)}"


def span_export(assignment: Assignment) -> SpanExport | str:
    """Return the export of this program, or else a warning or "". Raises `UserError`.

    A provider that the user's code has set stays as it is.
    """
    if not (has_provider() or asking_variable(os.environ)):
        return ""
    if _provider() is None:
        if warning := missing_sdk(assignment.topology, assignment.environment):
            return warning
        try:
            _set_provider(assignment)
        except UserError as problem:
            if asking_variable(assignment.environment):
                raise
            return str(problem)
    return _export_at(_provider())


def has_provider() -> bool:
    """Return whether somebody has set a `TracerProvider` in this program, and no variable forbids spans."""
    return _provider() is not None and not are_spans_off(os.environ)


def _provider() -> Any:
    """Return the `TracerProvider` that somebody has set in this program, or None."""
    api = sys.modules.get("opentelemetry.trace")
    if api is None:
        return None
    provider = api.get_tracer_provider()
    return None if isinstance(provider, api.ProxyTracerProvider) else provider


def _set_provider(assignment: Assignment) -> None:
    """Set a provider of the SDK, which reads its sampler, limits and endpoints from the variables."""
    from opentelemetry import trace
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    defaults = {"service.name": assignment.topology, "service.instance.id": assignment.process}
    exporters = [_exporter(assignment.topology, name) for name in exporter_names(os.environ)]
    try:
        resource = Resource.create(defaults).merge(OTELResourceDetector().detect())
        provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        for exporter in exporters:
            provider.add_span_processor(BatchSpanProcessor(exporter()))
    except Exception as error:
        raise UserError(f"the OpenTelemetry SDK rejected an OTEL_ environment variable: {error}") from None
    trace.set_tracer_provider(provider)


def _exporter(topology: str, name: str) -> Any:
    """Return the class of an exporter. Raises `UserError` if none of that name is installed."""
    installed = importlib.metadata.entry_points(group="opentelemetry_traces_exporter")
    if name in installed.names:
        return installed[name].load()
    if name == "otlp_proto_http":
        require_libraries(f"{topology} asks for spans, and so", "otel")
    command = f"{installer(sys.executable)} opentelemetry-exporter-{name.replace('_', '-')}"
    known = f"The installed choices for {EXPORTERS} are {', '.join(sorted(installed.names))}"
    raise UserError(
        f"no exporter {name!r} for spans is installed. {known}"
        + ("" if " " in name else f". To install the missing exporter, run: {command}")
    )


@functools.cache
def _export_at(provider: Any) -> SpanExport:
    from zactor.telemetry.spans import SpanMaker

    return SpanExport(provider, SpanMaker(provider))


def connect(world: LiveWorld, export: SpanExport | str) -> None:
    """Let the kernel of a world make spans and report failures."""
    world.hooks.reports_failures = True
    if isinstance(export, SpanExport):
        world.hooks.spans = export.spans
    elif export:
        world.log("warning", "", "no_spans", {"because": export})


async def flush(world: LiveWorld, export: SpanExport | str) -> None:
    """Export the spans that wait, for at most `FLUSH_S`, in place of the SDK's own wait at the exit."""
    if not isinstance(export, SpanExport) or not hasattr(export.provider, "force_flush"):
        return
    if speakers.is_own_process():  # the provider of a program with inline nodes goes on
        atexit.unregister(export.provider.shutdown)
    loop = asyncio.get_running_loop()
    flushed = asyncio.Event()

    def work() -> None:
        export.provider.force_flush()  # the SDK ignores a timeout here
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(flushed.set)

    start_thread(work, "last spans")
    try:
        await asyncio.wait_for(flushed.wait(), FLUSH_S)
    except TimeoutError:
        world.log("warning", "", "spans_lost", {"because": f"the last spans were not exported within {FLUSH_S} s"})
