"""The libraries that zactor uses, their versions, and the command that installs fitting versions.

pip keeps an older library that a project has already, unless it is told a version. Such a library may import well and
then fail in the middle of a request. So versions are checked before a node starts.

The table repeats `pyproject.toml`, which an installation lacks; a test compares the two. A version is read from the
name of a folder, since `importlib.metadata` would add 30 ms to the start of each process.
"""

from __future__ import annotations

import functools
import importlib.util
import os
import re
import shlex
import shutil
import sys
from collections.abc import Collection, Iterable
from typing import NamedTuple

from zactor.errors import UserError

_NUMBERS = re.compile(r"\d+(\.\d+)*")


class Library(NamedTuple):
    """A PyPI package that zactor needs, and its `module`. Versions fit from `lowest` on, and below `below` if given.

    `tested` is the newest minor version on which the tests have run. `extras` is empty if every installation needs the
    package.
    """

    name: str
    module: str
    lowest: str
    tested: str
    extras: tuple[str, ...] = ()
    below: str = ""

    @property
    def requirement(self) -> str:
        """The requirement for pip, such as `uvicorn>=0.58,<0.60`."""
        return f"{self.name}>={self.lowest}" + (f",<{self.below}" if self.below else "")

    def as_tested(self) -> Library:
        """Return this library with the range of versions on which the tests have run."""
        major, minor, _ = _numbers_of(self.tested)
        return self._replace(below=f"{major}.{minor + 1}") if self.tested else self


LIBRARIES = (
    Library("pyzmq", "zmq", "27", "27.3"),
    Library("msgpack", "msgpack", "1.1", "1.2"),
    Library("msgspec", "msgspec", "0.23", "0.23", below="0.24"),
    Library("structlog", "structlog", "25.1", "26.1"),
    Library("typer", "typer", "0.28", "0.37"),
    Library("ruamel.yaml", "ruamel.yaml", "0.18.10", "0.19"),
    Library("crc32c", "crc32c", "2.7", "2.9"),
    Library("python-dotenv", "dotenv", "1.0", "1.2"),
    Library("sortedcontainers", "sortedcontainers", "2.4", "2.4"),
    Library("cronsim", "cronsim", "2.7", "2.9"),
    Library("watchfiles", "watchfiles", "1.0", "1.3"),
    Library("tzdata", "tzdata", "2024.1", ""),  # it has no code, so a newer one is always welcome
    Library("httptools", "httptools", "0.6", "0.9", ("http", "s3")),
    Library("uvicorn", "uvicorn", "0.58", "0.59", ("http", "s3"), below="0.60"),
    Library("websockets", "websockets", "17", "17.4", ("http",)),
    Library("anycrc", "anycrc", "2.1", "2.1", ("s3",)),
    Library("pydantic-ai-slim", "pydantic_ai", "2.82", "2.85", ("pydantic-ai",), below="3"),
    Library("fsspec", "fsspec", "2025.3", "2027.1", ("fsspec",)),
    Library("opentelemetry-sdk", "opentelemetry.sdk.trace", "1.30", "1.46", ("otel",)),
    Library(
        "opentelemetry-exporter-otlp-proto-http", "opentelemetry.exporter.otlp.proto.http", "1.30", "1.46", ("otel",)
    ),
    Library("numpy", "numpy", "1.26", "2.6", ("view",)),
    Library("edn-format", "edn_format", "0.11", "0.11", ("edn",)),
)

EXTRA_OF_KIND = {"gateway.http": "http", "gateway.asgi": "http", "files.s3": "s3"}
"""The extra of each shipped kind, for commands that do not import the class and read its `__zactor_extra__`."""

_EXTRA_OF_MODULE = {"zactor.stateful.workflows.agents.capability": "pydantic-ai"}
"""The extra that a process needs once it has imported a module."""


def require_libraries(user: str, extra: str = "", modules: Collection[str] = ()) -> None:
    """Raise `UserError` if a library is missing or too old. `user` names the node or command that needs the libraries.

    The check covers the libraries of `extra`, the libraries with these `modules`, and the libraries that this process
    has imported for zactor. An optional library that only the user's code has imported may have any version.
    """
    extras = {extra, *(each for module, each in _EXTRA_OF_MODULE.items() if module in sys.modules)}
    imported = {*modules, *(each.module for each in LIBRARIES if not each.extras and each.module in sys.modules)}
    used = [each for each in LIBRARIES if each.module in imported or extras.intersection(each.extras)]
    lacking = {each: lack for each in used if (lack := lack_of(each))}
    if lacking:
        raise UserError(f"{user} needs {'; '.join(lacking.values())}: {install_command(lacking)}")


def blame_libraries(problem: Exception) -> str:
    """Return the error for an unexpected exception if a library is missing or outside of its range, or else ""."""
    missing = problem.name if isinstance(problem, ImportError) else None
    used = [each for each in LIBRARIES if not each.extras and each.module.partition(".")[0] in (*sys.modules, missing)]
    unfit = {each.as_tested(): lack for each in used if (lack := lack_of(each) or excess_of(each))}
    if not unfit:
        return ""
    return f"{type(problem).__name__}: {problem}\nzactor needs {'; '.join(unfit.values())}: {install_command(unfit)}"


def excess_of(library: Library) -> str:
    """Return the words after "needs" for a library that is above its upper bound; "" for any other."""
    version = installed_version(library)
    if version and library.below and _numbers_of(version) >= _numbers_of(library.below):
        return f"{library.name} below {library.below}, and {version} is installed"
    return ""


def lack_of(library: Library) -> str:
    """Return the words after "needs" for a library that is missing or too old; "" if the library is fine."""
    version = installed_version(library)
    if version is None:
        return f"{library.name} {library.lowest} or newer, which is not installed"
    if version and _numbers_of(version) < _numbers_of(library.lowest):
        return f"{library.name} {library.lowest} or newer, and {version} is installed"
    return ""


def is_newer_than_tested(library: Library) -> bool:
    """Return whether a library has a higher minor version than any on which the tests have run."""
    version = installed_version(library)
    return bool(version and library.tested and _numbers_of(version)[:2] > _numbers_of(library.tested)[:2])


@functools.cache
def installed_version(library: Library) -> str | None:
    """Return the version that an import of a library would get: "" if it is unknown, and None if the library is
    missing.
    """
    try:
        spec = importlib.util.find_spec(library.module)
    except (ImportError, ValueError):  # the package above it is missing; or the module is a mock
        return "" if sys.modules.get(library.module) else None
    if spec is None or spec.origin is None:
        return None
    depth = library.module.count(".") + (1 if spec.submodule_search_locations is None else 2)  # a file, or a package
    folder = spec.origin.rsplit(os.sep, depth)[0]
    title = re.compile(rf"{re.sub('[-.]', '[_.]', library.name)}-(\d[^-]*).*\.(dist|egg)-info", re.IGNORECASE)
    versions = [found[1] for name in _metadata_in(folder) if (found := title.fullmatch(name))]
    return max(versions, key=_numbers_of, default="")  # `pip install --target --upgrade` leaves the older ones


def install_command(libraries: Iterable[Library]) -> str:
    """Return the command that installs fitting versions of some libraries for this Python."""
    return f"{installer(shlex.quote(sys.executable))} {shlex.join(each.requirement for each in libraries)}"


def installer(python: str) -> str:
    """Return the command that installs a package beside zactor. An environment that uv has made has no pip."""
    if importlib.util.find_spec("pip") is None and shutil.which("uv"):
        return f"uv pip install --python {python}"
    return f"{python} -m pip install"


@functools.cache
def _metadata_in(folder: str) -> list[str]:
    try:
        return [name for name in os.listdir(folder) if name.endswith("-info")]
    except OSError:  # it is an archive
        return []


def _numbers_of(version: str) -> tuple[int, ...]:
    """Return the first three numbers of a version. A release candidate counts as its release."""
    found = _NUMBERS.match(version)
    numbers = [int(each) for each in found[0].split(".")] if found else []
    return (*numbers, 0, 0, 0)[:3]
