"""Collects the Python files of a project as they are now, for a release.

These are the files that a host would get (`../remote/sources.py`), and the user's packages that kinds name or import,
as after an editable install. Each file keeps its path.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from zactor.deploys.code import kept_code
from zactor.deploys.code.kept_code import KeptCode, archive_of
from zactor.deploys.code.loaded_code import is_of_library
from zactor.errors import UserError
from zactor.launchers.remote import sources
from zactor.launchers.remote.sources import Shipment, origins_of
from zactor.telemetry.variables import SETUP
from zactor.topology.model import Topology
from zactor.topology.plugins import registry, shipped
from zactor.topology.plugins.import_path import ImportPath
from zactor.topology.plugins.import_scan import top_level_names
from zactor.topology.plugins.module_names import folders_for, module_names
from zactor.units import format_size

ENTRIES_MAX = 100_000
"""The most files and folders of any sort below a folder of the project. To list them takes a tenth of a second."""

QUIET_NS = 50_000_000
"""The time for which no file must have changed. An editor or git writes several files within less."""

TRIES_MAX = 20
"""How often the files are read while they go on changing."""

PARENTS_MAX = 3
"""The folders above a file from which its change of `sys.path` may begin, as in `Path(__file__).parents[2] / "src"`."""

_BY_MODULE = re.compile(r"([^\W\d]\w*)[\w.]*:[^\W\d][\w.]*")
_PATH_CHANGE = re.compile(rb"sys\.path\.(?:append|insert|extend)\((.*)")
_QUOTED = re.compile(rb"""["']([^"'\0]*)["']""")
_OLD_NAMESPACE = re.compile(rb"\b(extend_path|declare_namespace)\(")
"""Marks the `__init__.py` of a package that has further parts in other folders."""


class PresentCode(NamedTuple):
    """The project's files as they are now. `code` is None if there are none, or if `warning` says why none are kept.

    `changed_ns` is the time of the last change of a file.
    """

    code: KeptCode | None = None
    changed_ns: int = 0
    warning: str = ""

    @property
    def id(self) -> str:
        """The value for `Process.code`."""
        return "" if self.code is None else self.code.id


def present_code(topology: Topology) -> PresentCode:
    """Read the Python files of a topology's project, at a moment when none is being written."""
    found = PresentCode()
    for _ in range(TRIES_MAX):
        began_ns = time.time_ns()
        try:
            with kept_code.viewing(None):
                found = _ProjectFiles(topology).present()
        except UserError as problem:
            return PresentCode(
                warning=f"cannot save a copy of your code, so a process that restarts loads whatever is on the disk. "
                f"Cause: {problem}"
            )
        if not began_ns - QUIET_NS < found.changed_ns <= time.time_ns():  # a network drive may have another clock
            break
        time.sleep(QUIET_NS / 1e9)
    return found


class _ProjectFiles(Shipment):
    """The Python files that the nodes of a topology may import. Raises `UserError` if they are too many."""

    entries_max = ENTRIES_MAX

    def __init__(self, topology: Topology) -> None:
        super().__init__(Path(topology.folder))
        self._named: list[Path] = []
        paths = (each.environment.get("PYTHONPATH", "") for each in topology.processes)
        parts = os.pathsep.join([*dict.fromkeys(paths), os.environ.get("PYTHONPATH", "")]).split(os.pathsep)
        self._path = [Path(os.path.abspath(each)) for each in parts if each]
        launched = (each.import_path for each in topology.processes if each.import_path)
        self._program = next(launched, ImportPath((), ()))
        nodes = {each.node: each for each in topology.instances}.values()
        values = [value for each in nodes for value in (each.kind, *each.settings.values())]
        names = [value for value in values if isinstance(value, str)]
        for name in dict.fromkeys((*names, topology.env.values.get(SETUP, ""))):
            if registry.names_class(name):
                self._add_kind(*registry.file_and_project(name.rpartition(":")[0], self.folder))
            elif module := _BY_MODULE.fullmatch(name):
                self._add_module(module[1])
        if self._named:
            self._add_imports(topology.files)
            self._add_from_elsewhere()

    def present(self) -> PresentCode:
        """Return the archive of the collected files."""
        if not self.files:
            return PresentCode()
        self._anchors |= self._walked
        root = self.root
        found = self.sources()
        trees = (os.path.relpath(each, root) for each in self._walked)
        return PresentCode(KeptCode(archive_of(found.files, found.within, trees), self.folder), self._changed_ns())

    def _add_kind(self, path: Path, project: Path | None) -> None:
        if os.path.isfile(path) and not is_of_library(str(path)):
            self._add_tree(path.parent, path.parent)
            self._add_named(path, folders_for(path, module_names(path, project)[1], project))
            if project is not None:
                self._add_tree(self.folder, self.folder)

    def _add_module(self, top: str) -> None:
        """Add a module or package that is not installed as a library, but found in the user's folders."""
        for path in _users_parts(top, [*_modules_in(top, (*self._path, self.folder)), *self._origins(top)]):
            if path.is_dir():
                self._add_tree(path, path)
                for file in [each for each in self.files if each.is_relative_to(path)]:
                    self._add_named(file, [path.parent])
            elif path.suffix == ".py":
                self._add_named(path, [path.parent])

    def _origins(self, top: str) -> list[str | Path]:
        """Return the places of a module, also on the path of a program that has launched the topology."""
        return [*_modules_in(top, self._program.before), *origins_of(top), *_modules_in(top, self._program.after)]

    def _add_named(self, path: Path, roots: Iterable[Path]) -> None:
        self._named.append(path)
        self._roots |= {each: each for each in roots}
        self._add(path, path)
        if path.is_relative_to(self.folder):
            self._add_tree(self.folder, self.folder)

    def _add_imports(self, patterns: Iterable[str]) -> None:
        """Add the modules that lie outside of the kept folders: those that are imported, and those among `files`."""
        self._roots |= {each: each for each in self._path if not is_of_library(os.path.join(each, ""))}
        for path in (Path(os.path.abspath(self.folder / each)) for each in patterns):
            is_apart = any(part.startswith(".") for part in Path(os.path.relpath(path, self.folder)).parts)
            if path.is_dir() and is_apart:  # outside of the topology's folder, or hidden
                self._add_tree(path, path)
        if not all(any(map(root.is_relative_to, self._walked)) for root in self._roots):  # else no source is parsed
            for path in self._named:
                self._follow(path, path)

    def _add_from_elsewhere(self) -> None:
        """Add the imported packages in other folders of the user: by `pip install -e`, or by a change of `sys.path`."""
        known = {*sys.stdlib_module_names, "zactor", shipped.NAME}
        searched: set[Path] = set()
        added: dict[Path, None] = {}
        while waiting := sorted(self.files.keys() - searched):
            searched.update(waiting)
            names = {name for path in waiting for name in top_level_names(self.files[path])} - known
            known |= names
            added |= dict.fromkeys(each for path in waiting for each in _added_folders(path, self.files[path]))
            for name in sorted(names):
                for path in _users_parts(name, [*self._origins(name), *_modules_in(name, (*self._path, *added))]):
                    if not any(map(path.is_relative_to, self._walked)):
                        self._add_if_small(path)

    def _add_if_small(self, path: Path) -> None:
        """Add a module or a package. One that passes the limits, such as a checkout of numpy, counts as a library."""
        before = dict(self.files), set(self._walked), self._size
        try:
            if path.is_dir():
                self._add_tree(path, path)
            elif path.suffix == ".py":
                self._add(path, path)
        except UserError:
            self.files, self._walked, self._size = before

    def _add(self, path: Path, place: Path) -> None:
        # A file that cannot be read cannot be imported either, and zip has only names in UTF-8.
        if os.access(path, os.R_OK) and str(place).isprintable():
            super()._add(path, place)

    def _too_large(self, path: Path) -> str:
        most = f"{sources.FILES_MAX:,} Python files or {format_size(sources.BYTES_MAX)}"
        hint = "give the topology and its code a folder of their own"
        return f"{self.folder} has more than {most}, including {os.path.relpath(path, self.folder)}; {hint}"

    def _changed_ns(self) -> int:
        latest_ns = 0
        for path in self.files:
            changed_ns = time.time_ns()
            with contextlib.suppress(OSError):  # else it was removed just now
                changed_ns = os.stat(path).st_ctime_ns
            latest_ns = max(latest_ns, changed_ns)
        return latest_ns


def _added_folders(file: Path, source: bytes) -> Iterator[Path]:
    """Yield the folders that a source may add to `sys.path`: by the texts in such a line, and from its own place."""
    for line in _PATH_CHANGE.findall(source):
        texts = [os.fsdecode(each) for each in _QUOTED.findall(line)]
        yield from (Path(os.path.abspath(os.path.join(base, *texts))) for base in file.parents[:PARENTS_MAX])


def _modules_in(name: str, folders: Iterable[str | Path]) -> list[Path]:
    """Return the packages and modules with a name in some folders."""
    places = (each for folder in folders for each in (Path(folder, name), Path(folder, f"{name}.py")))
    return list(filter(os.path.exists, places))


def _users_parts(name: str, origins: Iterable[str | Path]) -> list[Path]:
    """Return the first of a module's `origins`, or all parts of a namespace package. Libraries are left out."""
    paths = [path.parent if path.name == "__init__.py" else path for path in map(Path, origins)]
    if paths and _is_namespace(paths[0]):
        paths += [*_modules_in(name, sys.path), *_mapped_below(name)]
    else:
        del paths[1:]
    return [each for each in dict.fromkeys(paths) if each.is_absolute() and not is_of_library(os.path.join(each, ""))]


def _is_namespace(path: Path) -> bool:
    try:
        return _OLD_NAMESPACE.search((path / "__init__.py").read_bytes()) is not None
    except OSError as problem:
        return isinstance(problem, FileNotFoundError)


def _mapped_below(name: str) -> Iterator[Path]:
    """Yield the parts of a namespace package that only the finder of an editable install of setuptools knows."""
    for finder in sys.meta_path:
        module = getattr(finder, "__module__", "")
        if module.startswith("__editable__"):
            mapping: dict[str, str] = getattr(sys.modules.get(module), "MAPPING", {})
            for package, path in mapping.items():
                if package.partition(".")[0] == name:
                    yield from _modules_in(os.path.basename(path), [os.path.dirname(path)])
