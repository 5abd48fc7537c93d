"""Imports several kinds into one throwaway process, although their files may conflict.

In a run, each kind may have its own process. Here a later file may see the variables of an earlier file, its
`config.py`, or its names in the registry of a library. So a file that fails after other files is tried once more, with
their traces hidden.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator, Mapping
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from types import ModuleType

from msgspec.structs import replace

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.message import Message
from zactor.telemetry.variables import SETUP
from zactor.topology.model import Process, Topology
from zactor.topology.plugins import clashes, main_file, registry, shipped
from zactor.topology.plugins.apart import is_throwaway, within
from zactor.topology.plugins.import_path import ImportPath
from zactor.topology.shared_modules import files_of

_NAME_OF_CODE = re.compile(r"\w:[^\W\d]")
"""Finds a setting such as `shop.web:app`, but no address such as `localhost:8000`."""


class Imports:
    """Imports a topology's kinds one after the other, and retries a kind that earlier imports have disturbed."""

    def __init__(self) -> None:
        self._before = (set(sys.modules), list(sys.path), dict(os.environ))
        self._has_others = False

    def find(self, kind: str, folder: Path, environment: Mapping[str, str], *, is_alone: bool = True) -> type[Actor]:
        """Return the class of a kind, imported with `environment` set. Raises `UserError`.

        `is_alone` says that the kind will not share its process with another user's kind; only then is a retry valid.
        """
        may_retry = self._has_others and is_alone and is_throwaway()
        self._has_others |= registry.is_by_class(kind)
        try:
            with within(environment):
                return registry.find(kind, folder)
        except UserError as error:
            if not may_retry or error.__cause__ is None:  # without a cause, no code of the file has failed
                raise
        with self._without_others(), within(environment):
            return registry.find(kind, folder)

    @contextlib.contextmanager
    def _without_others(self) -> Iterator[None]:
        """Hide the modules, folders and variables that earlier imports have added."""
        modules, path, environment = self._before
        added = {name: module for name, module in sys.modules.copy().items() if name not in modules}
        kept = {name.partition(".")[0] for name, module in added.items() if _must_stay(module)}
        kept |= {*sys.stdlib_module_names, *(name.partition(".")[0] for name in modules)}
        hidden = {name: sys.modules.pop(name) for name in added if name.partition(".")[0] not in kept}
        later_path = list(sys.path)
        later_environment = dict(os.environ)
        sys.path[:] = path
        os.environ.clear()
        os.environ.update(environment)
        try:
            yield
        finally:
            sys.path += [folder for folder in later_path if folder not in sys.path]
            os.environ.update(later_environment)
            for name, module in hidden.items():
                sys.modules.setdefault(name, module)


def with_import_path(topology: Topology, path: ImportPath) -> Topology:
    """Return a topology whose processes on this computer import as the program with this path does.

    A process without code of the user keeps its own path: a `calendar.py` beside the script would break its libraries.
    """
    processes = []
    for process in topology.processes:
        if process.host or not _may_run_users_code(process):
            processes.append(process)
        else:
            processes.append(replace(process, import_path=replace(path, own=_own_folders(process))))
    return replace(topology, processes=tuple(processes))


def _own_folders(process: Process) -> tuple[str, ...]:
    """Return the folders of the files of a process. The script is left out: as a node it imports what it does here."""
    files = (file for instance in process.instances for file in files_of(instance))
    folders = clashes.folders_of(file for file in files if main_file.script_at(file.path) is None)
    return tuple(map(str, folders))


def _may_run_users_code(process: Process) -> bool:
    for instance in process.instances:
        is_shipped = os.path.isdir(os.path.join(shipped.FOLDER, instance.kind.partition(".")[0]))
        if registry.is_by_class(instance.kind) or not is_shipped or _NAME_OF_CODE.search(str(instance.settings)):
            return True
    return SETUP in process.environment


def _must_stay(module: ModuleType) -> bool:
    """Return whether a module must not be imported twice: it is compiled, or it defines messages or actors."""
    names = getattr(module, "__dict__", {})
    if str(names.get("__file__")).endswith(tuple(EXTENSION_SUFFIXES)):
        return True
    classes = [each for each in list(names.values()) if issubclass(type(each), type)]
    return any(issubclass(each, Message | Actor) and each.__module__ == names.get("__name__") for each in classes)
