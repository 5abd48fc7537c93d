"""Checks that a state machine can be hosted, and marks its code, so that peers can tell whether they run the same code.

Digests of different code cannot be compared. So a peer's digest travels, and is saved, with a mark of the code.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Any

from zactor.deploys.code import kept_code, loaded_code
from zactor.errors import UserError
from zactor.replication.guards.fingerprints import MachineCode
from zactor.replication.guards.machine_guard import async_methods
from zactor.replication.machines.adapter import MachineAdapter
from zactor.replication.machines.definitions import definition_of
from zactor.replication.machines.machine import is_machine
from zactor.replication.statemachine import StateMachine
from zactor.topology.plugins import registry
from zactor.topology.plugins.import_scan import imports_in
from zactor.topology.plugins.settings import convert_settings, typed_settings
from zactor.values.texts.text import join
from zactor.version import VERSION

FILES_MAX = 500
"""The most files of one machine whose imports are followed."""

_OWN_FOLDERS = tuple(f"{Path(__file__).parents[3] / package}{os.sep}" for package in ("zactor", "nodes"))


def machine_in(kind: type, settings: Mapping[str, object]) -> object | None:
    """Return the class of the state machine that a peer with these settings runs, or None if it cannot be loaded."""
    name = settings.get("machine") or getattr(kind, "machine", None)
    with suppress(UserError):  # the start of the peer reports it
        return registry.machine(name) if isinstance(name, str) else None
    return None


def new_machine(kind: Any, settings: dict[str, Any]) -> StateMachine:
    """Return an empty state machine of a class, with the `machine_settings` of a peer. Raises `UserError`."""
    for setting, problem in _wrong_class(kind, settings):
        raise UserError(f"{setting}: {problem}")
    if is_machine(kind):
        return MachineAdapter(kind, typed_settings(kind, settings))  # type: ignore[arg-type]
    made: StateMachine = kind()
    return made


def wrong_machine(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """For `check_config`: yield each reason why a peer with these settings cannot host its state machine."""
    name = settings.get("machine")
    with suppress(UserError):  # the check of the setting itself names a machine that cannot be loaded
        if isinstance(name, str):
            yield from _wrong_class(registry.machine(name), settings.get("machine_settings") or {})


def _wrong_class(kind: Any, settings: dict[str, Any]) -> Iterator[tuple[str, str]]:
    if not is_machine(kind):
        if refusal := async_methods(kind):
            yield "machine", refusal
        if settings:
            yield "machine_settings", f"only a subclass of Machine has settings, and {kind.__name__} is none"
        return
    converted, problems = convert_settings(kind, settings)  # type: ignore[arg-type]
    for problem in problems:
        yield "machine_settings", f"{join('', *problem.path)}: {problem.message}{problem.hint}"
    if not problems:
        try:
            definition_of(kind, converted)
        except UserError as error:
            yield "machine", str(error)


@functools.lru_cache(maxsize=64)
def code_of(kind: type) -> MachineCode:
    """Return a hash by which peers tell whether they run the same code of a state machine.

    The hash covers zactor's version, the class's name, its files and the files that they import. The result also says
    whether the machine ships with zactor.

    The imports of an installed library are not followed, unless the machine itself is in that library.
    """
    checksums: dict[str, int] = {}
    own: list[int] = []
    waiting = [(_file_of(each), each.__module__) for each in kind.__mro__]
    own_packages = {module.partition(".")[0] for _, module in waiting}
    while waiting and len(checksums) < FILES_MAX:
        file, module = waiting.pop()
        package = module.partition(".")[0]
        if not file or file in checksums or file.startswith(_OWN_FOLDERS) or package in sys.stdlib_module_names:
            continue
        # The file may have been edited since its import.
        checksums[file] = loaded_code.checksums.get(module) or loaded_code.checksum_of(file) or 0
        if package in own_packages or "-packages" not in file:
            own.append(checksums[file])
            loaded_code.note_file(file)  # a deploy must restart the peer for it, even if no command has imported it
            waiting += _imports_of(file)
    mark = _mark_of(VERSION, kind.__qualname__, sorted(checksums.values()))
    return MachineCode(mark, _file_of(kind).startswith(_OWN_FOLDERS), _mark_of(kind.__qualname__, sorted(own)))


def _mark_of(*values: object) -> int:
    return int.from_bytes(blake2b(ascii(values).encode(), digest_size=7).digest(), "big")


def _file_of(kind: type) -> str:
    return getattr(sys.modules.get(kind.__module__), "__file__", None) or ""


def _imports_of(file: str) -> Iterator[tuple[str, str]]:
    """Yield file and name of each module that a file imports, also within functions. Nothing is imported for that."""
    try:
        source = kept_code.read_bytes(file)
    except OSError:  # a file within an archive: its own checksum has to do
        return
    for each in imports_in(source):
        if each.level:
            folders = [str(parent) for parent in Path(file).parents[each.level - 1 : each.level]]
        else:
            folders = [os.path.dirname(file), *sys.path]
        yield from _modules_along(each.dotted, folders)


def _modules_along(dotted: str, folders: list[str]) -> Iterator[tuple[str, str]]:
    names = dotted.split(".")
    if names[0] in sys.stdlib_module_names or names[0] == "zactor":
        return
    for count, name in enumerate(names, 1):
        spec = PathFinder.find_spec(name, folders)
        if spec is None:
            return
        yield spec.origin or "", ".".join(names[:count])
        folders = [os.path.join(folder, name) for folder in folders]
