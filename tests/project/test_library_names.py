"""Each private name of a library that zactor uses is still there in the installed version.

Most of these uses have a fallback, so a library that renames one would change zactor's behaviour in silence. The tests
of each feature check what the name does, and these say which name is gone. `test_unpinned.py` runs them with the newest
releases. `cli/test_typer_versions.py` has the names of typer, and `values/test_tensors.py` those of torch.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import pkgutil
import sys

import pytest

from tests.support.mutants import ROOT
from zactor.sansio.loop.driven import _WAITS_FOR_THREAD
from zactor.sansio.loop.set_order import ANYIO_CANCELS

pytestmark = pytest.mark.costly

NAMES = [
    "anyio._backends._asyncio:AsyncIOBackend.checkpoint",
    "anyio._backends._asyncio:AsyncIOBackend.current_default_thread_limiter",
    "anyio._backends._asyncio:CancelScope._parent_scope",
    f"anyio._backends._asyncio:{ANYIO_CANCELS}",
    "anyio._core._eventloop:claim_worker_thread",
    "anyio._core._eventloop:threadlocals",
    "attr._make:_frozen_setattrs",
    "crc32c._crc32c:crc32c",
    "fsspec:AbstractFileSystem._get_kwargs_from_urls",
    "fsspec:AbstractFileSystem._open",
    "fsspec:AbstractFileSystem._parent",
    "fsspec:AbstractFileSystem._strip_protocol",
    "fsspec.mapping:FSMap._key_to_str",
    "fsspec.spec:AbstractBufferedFile._fetch_range",
    "fsspec.spec:AbstractBufferedFile._upload_chunk",
    "opentelemetry.instrumentation.instrumentor:BaseInstrumentor._is_instrumented_by_opentelemetry",
    "structlog:BoundLoggerBase._process_event",
    "structlog._native:asyncio",
    "structlog.contextvars:_ASYNC_CALLING_STACK",
    "structlog.stdlib:asyncio",
    "tenacity.asyncio:AsyncRetrying",
]

ATTRIBUTES = {
    "dateutil.tz": ("tz.gettz('Europe/Berlin')", "_filename"),
    "fastapi": ("fastapi.FastAPI()", "_telemetry"),
    "fsspec": ("fsspec.filesystem('memory')", "_intrans"),
    "opentelemetry.sdk.trace": ("trace.TracerProvider().get_tracer('t').start_span('s')", "_start_time"),
    "pydantic": ("pydantic.SecretStr('s')", "_secret_value"),
    "pydantic_ai": ("pydantic_ai.Agent()", "_concurrency_limiter"),
    "pytz": ("pytz.timezone('Europe/Berlin')", "_tzinfos _tzname _utcoffset"),
    "requests": ("requests.Response()", "_content _content_consumed"),
    "structlog": ("structlog.BoundLoggerBase(None, [], {})", "_context _logger _processors"),
    "structlog.processors": ("processors.UnicodeDecoder()", "_encoding"),
    "structlog._output": ("_output.PrintLogger()", "_file"),
}
"""For each module, an expression that makes an object, and the private attributes that zactor reads or sets there."""


@pytest.mark.parametrize("name", NAMES)
def test_a_private_name_is_there(name):
    assert pkgutil.resolve_name(name) is not None


@pytest.mark.parametrize("module", ATTRIBUTES)
def test_an_object_has_its_private_attributes(module):
    expression, attributes = ATTRIBUTES[module]

    made = eval(expression, {module.rpartition(".")[2]: importlib.import_module(module)})

    assert [name for name in attributes.split() if not hasattr(made, name)] == []


def test_pydantic_names_the_class_of_its_further_constraints_as_expected():
    import pydantic

    assert [type(each).__name__ for each in pydantic.Field(pattern="a").metadata] == ["_PydanticGeneralMetadata"]


def test_pytest_has_its_factory_of_temporary_folders(pytestconfig, tmp_path_factory):
    assert pytestconfig._tmp_path_factory is tmp_path_factory


def test_anyio_runs_a_thread_as_the_simulated_threads_expect(monkeypatch):
    import asyncio

    import anyio
    from anyio._backends._asyncio import AsyncIOBackend
    from anyio._core._eventloop import threadlocals

    makers = []

    class NotedFuture(asyncio.Future):
        def __init__(self, **named):
            super().__init__(**named)
            makers.append(sys._getframe(1).f_code.co_qualname)

    monkeypatch.setattr(asyncio, "Future", NotedFuture)
    scope = anyio.run(anyio.to_thread.run_sync, lambda: threadlocals.current_cancel_scope)
    taken = list(inspect.signature(AsyncIOBackend.run_sync_in_worker_thread).parameters)

    assert isinstance(scope, anyio.CancelScope)
    assert set(makers) & set(_WAITS_FOR_THREAD), makers
    assert taken in (["func", "args", "abandon_on_cancel", "limiter"], ["values", "named"])  # the latter is our adapter


def test_each_import_of_a_private_name_is_listed():
    imported = set()
    for path in (*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")):
        text = path.read_text()
        if not any("import " in line and ("._" in line or "import _" in line) for line in text.splitlines()):
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ImportFrom) and not node.level:
                imported |= {f"{node.module}:{each.name}" for each in node.names}
            elif isinstance(node, ast.Import):
                imported |= {f"{each.name}:" for each in node.names}
    ours = {"zactor", "nodes", *sys.stdlib_module_names}
    private = {name for name in imported if name.replace(":", ".").partition(".")[0] not in ours}
    private = {name for name in private if "._" in name or ":_" in name}

    assert private
    assert [name for name in private if not any(each.startswith(name) for each in NAMES)] == []
