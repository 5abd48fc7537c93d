"""Collects the files that processes need on other hosts and in pods: code, data files, and the keys of gateways.

Code is all `*.py` beside the topology and beside each kind's file, and all modules that the kinds import from the rest
of the project or by `PYTHONPATH`. Files keep their places relative to each other, so modules have the same names
everywhere. Code is read from the kept code that is in view, if there is any. `shipping.py` reports what is missing.
"""

from __future__ import annotations

import glob
import hashlib
import importlib.machinery
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from zactor.deploys.code import kept_code
from zactor.errors import UserError
from zactor.telemetry.variables import SETUP
from zactor.topology.model import Instance, NodeSpec, Topology
from zactor.topology.plugins import registry, shipped
from zactor.topology.plugins.import_scan import Import, imports_in
from zactor.topology.plugins.module_names import module_names, outermost_root
from zactor.topology.plugins.registry import is_file, names_class
from zactor.units import format_size

FILES_MAX = 2_000
BYTES_MAX = 16 << 20

NOT_OURS = "pyvenv.cfg"
"""The file that marks a virtual environment. Its packages are not shipped: other hosts install their own."""

_OUR_PACKAGES = ("zactor", shipped.NAME)


class Sources(NamedTuple):
    """A set of files for another host, by relative path, with a `name` that is a digest of the set.

    `within` is the relative path of the topology's folder. `programs` are the executable files. `fixed` has the
    checksums of the kinds' files with absolute paths, which a host must have itself.
    """

    name: str
    files: dict[str, bytes]
    within: str = ""
    programs: tuple[str, ...] = ()
    fixed: Mapping[str, str] = {}


NOTHING = Sources("", {})


def sources_of(instances: tuple[Instance, ...], topology: Topology | None = None) -> Sources:
    """Return the sources that these nodes may need, with the data files of their topology. Raises `UserError`."""
    return gathered(instances, topology).sources() if instances else NOTHING


def gathered(instances: tuple[Instance, ...], topology: Topology | None) -> Shipment:
    """Return the files of some nodes, with the data files of their topology."""
    shipment = Shipment(Path(instances[0].folder))
    for instance in {each.node: each for each in instances}.values():
        shipment.add_code([instance.kind, *filter(names_class, instance.settings.values())])
    if topology is not None:
        shipment.add_code([topology.env.values.get(SETUP, "")])
        shipment.add_data(topology.files)
    return shipment


def gathered_in(topology: Topology) -> Shipment:
    """Return the files of all nodes of a topology, and of its trial."""
    shipment = gathered(tuple(topology.instances), topology)
    if topology.sim is not None:
        shipment.add_code((topology.sim.workload, *topology.sim.judges, *topology.sim.settles))
    return shipment


def may_read_data(node: NodeSpec) -> bool:
    """Return whether a node may read data files. zactor's own kinds read only files that a setting names."""
    package = os.path.join(shipped.FOLDER, node.kind.partition(".")[0])
    is_ours = not registry.is_by_class(node.kind) and os.path.isdir(package)
    return not is_ours or any(map(names_class, node.settings.values())) or bool({*node.paths} - {*node.secret_files})


def checksum(content: bytes) -> str:
    """Return the checksum by which a host compares a file of `Sources.fixed`."""
    return hashlib.blake2b(content, digest_size=16).hexdigest()


class Shipment:
    """Collects the code and data files that other hosts need for a topology in `folder`.

    Raises `UserError` if files are unreadable or too many.
    """

    entries_max = sys.maxsize
    """The most files and folders of any sort that are looked through below one folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.files: dict[Path, bytes] = {}
        self.data: set[Path] = set()
        """The files that are no code."""
        self.imported: set[Path] = set()
        """The kinds' files, and all files that the kinds import."""
        self.unfound: dict[str, Path] = {}
        """Modules that are imported but neither shipped nor installed, each with a file that imports the module."""
        self.installed: set[str] = set()
        """Imported modules that are installed here, other than zactor and the standard library."""
        self.unmatched: list[str] = []
        """The entries of the topology's `files` that match no file."""
        self.fixed: dict[str, str] = {}
        self._anchors = {folder}  # folders whose names matter
        self._roots: dict[Path, Path] = {}  # where modules are found, and where they are put
        self._walked: set[Path] = set()
        self._programs: set[Path] = set()
        self._size = 0

    def add_code(self, names: Iterable[str]) -> None:
        """Add the code for each name that refers to a file, such as `../src/bot.py:Bot`. Other names are ignored.

        That is all Python files below its folder and the topology's, and all that it imports. Of an absolute path, only
        the checksum is noted.
        """
        for file in dict.fromkeys(name.rpartition(":")[0] for name in names if is_file(name)):
            self._add_tree(self.folder, self.folder)
            if os.path.isabs(file):
                self.fixed[file] = checksum(_content(Path(file)))
                continue
            path = Path(os.path.abspath(self.folder / file))
            project = Path(os.path.commonpath([self.folder, path.parent]))
            _content(path)  # raises if the file was removed since the topology was read
            root = module_names(path, project)[1]
            outermost = outermost_root(path, root)
            self._anchors |= {root, outermost}
            elsewhere = [Path(each).absolute() for each in os.environ.get("PYTHONPATH", "").split(os.pathsep) if each]
            own = {each: each for each in (path.parent, root, project, outermost)}
            self._roots = own | self._roots
            for folder in elsewhere:  # another host has no PYTHONPATH, so these modules go into the project
                self._roots.setdefault(folder, project)
            self._add_tree(path.parent, path.parent)
            self._follow(path, path)

    def add_data(self, patterns: Iterable[str]) -> None:
        """Add the files that match the topology's `files`. In a folder, hidden files and caches are skipped."""
        for pattern in patterns:
            names = [pattern] if os.path.lexists(self.folder / pattern) else self._matches(pattern)
            paths = [Path(os.path.abspath(self.folder / name)) for name in names]
            found = [file for path in paths for file in (_walk(path) if path.is_dir() else [path])]
            if os.path.isabs(pattern) or not any(map(Path.is_file, found)):
                self.unmatched.append(pattern)
                continue
            for file in filter(kept_code.is_file, found):
                self.add_file(file)
        for module in list(self.unfound):  # code that changes `sys.path` may find the module among the data files
            for file in [each for each in self.files if _is_module(each, module)]:
                self.unfound.pop(module, None)
                self._follow(file, file)

    def add_file(self, path: Path, place: Path | None = None) -> None:
        """Add one file, at its own path or at `place`."""
        self._add(path, place or path)
        if path.exists() and path.stat().st_mode & 0o100:
            self._programs.add(place or path)
        if path.suffix != ".py" and place is None:
            self.data.add(path)

    def sources(self) -> Sources:
        """Return the collected files as `Sources`: by their relative paths, and named by a digest."""
        if not self.files and not self.fixed:
            return NOTHING
        root = self.root
        files = {str(path.relative_to(root)): content for path, content in self.files.items()}
        programs = tuple(sorted(str(path.relative_to(root)) for path in self._programs))
        within = "" if root == self.folder else str(self.folder.relative_to(root))
        digest = hashlib.blake2b(os.fsencode("\0".join([within, *programs])), digest_size=16)
        for name, content in sorted(files.items()):
            digest.update(b"%d %d %b%b" % (len(os.fsencode(name)), len(content), os.fsencode(name), content))
        return Sources(digest.hexdigest(), files, within, programs, self.fixed)

    @property
    def root(self) -> Path:
        """The deepest folder that contains all files, and the topology's folder."""
        return Path(os.path.commonpath([*self._anchors, *(path.parent for path in self.files)]))

    def _matches(self, pattern: str) -> list[str]:
        return sorted(glob.glob(pattern, root_dir=self.folder, recursive=True))

    def _add(self, path: Path, place: Path) -> None:
        if place in self.files:
            return
        content = self.files[place] = _content(path)
        self._size += len(content)
        if len(self.files) > FILES_MAX or self._size > BYTES_MAX:
            raise UserError(self._too_large(path))

    def _too_large(self, path: Path) -> str:
        return (
            f"{self.folder} has more than {FILES_MAX} files or {format_size(BYTES_MAX)} to ship to other computers, "
            f"including {os.path.relpath(path, self.folder)}; give the topology a folder of its own, and install "
            "large code or data on the hosts"
        )

    def _add_tree(self, folder: Path, place: Path) -> None:
        if place not in self._walked:
            self._walked.add(place)
            for file in kept_code.python_files(folder, self.entries_max):
                path = Path(file)
                self._add(path, path if place == folder else place / path.relative_to(folder))

    def _follow(self, first: Path, first_place: Path) -> None:
        """Add a source file, and all files that it imports directly or indirectly."""
        waiting = [(first, first_place)]
        while waiting:
            path, place = waiting.pop()
            if place in self.imported or not kept_code.is_file(path):
                continue
            self.imported.add(place)
            self._add(path, place)
            for wanted in imports_in(self.files.get(place, b"")):
                waiting += self._modules(wanted, path, place)

    def _modules(self, wanted: Import, path: Path, place: Path) -> list[tuple[Path, Path]]:
        """Return the files that an import may run, each with its place. Add the packages of these files whole.

        A module without such a file is noted in `installed` or `unfound`.
        """
        parts = wanted.dotted.split(".")
        top = parts[0]
        if wanted.level > len(path.parents) or (not wanted.level and top in sys.stdlib_module_names):
            return []
        roots = {path.parents[wanted.level - 1]: place.parents[wanted.level - 1]} if wanted.level else self._roots
        found = []
        for root, target in roots.items():
            folder = root
            there = target
            if wanted.level:
                found.append((folder / "__init__.py", there / "__init__.py"))
            for part in parts:
                if kept_code.is_file(folder / f"{part}.py"):
                    found.append((folder / f"{part}.py", there / f"{part}.py"))
                folder /= part
                there /= part
                if not kept_code.is_folder(folder) or kept_code.is_own_package(folder):
                    break
                if kept_code.is_file(folder / "__init__.py"):
                    self._add_tree(folder, there)
                found.append((folder / "__init__.py", there / "__init__.py"))
        if found or wanted.level or top in _OUR_PACKAGES:
            return found
        if origin_of(top):
            self.installed.add(top)
            return []
        found = [(each, each) for each in self.files if _is_module(each, top)]
        if not found and wanted.is_certain:
            self.unfound.setdefault(top, place)
        return found


def origin_of(module: str) -> str:
    """Return where this Python finds a top-level module, without importing the module; "" if it is not found."""
    return next(iter(origins_of(module)), "")


def origins_of(module: str) -> list[str]:
    """Return the file of a top-level module, or the folders of a namespace package. Nothing is imported."""
    for finder in sys.meta_path:
        spec = finder.find_spec(module, None) if hasattr(finder, "find_spec") else None
        if isinstance(spec, importlib.machinery.ModuleSpec):
            return [spec.origin] if spec.origin else [*(spec.submodule_search_locations or [module])]
    return []


def _is_module(path: Path, module: str) -> bool:
    return path.suffix == ".py" and module in (path.stem, path.parent.name)


def _content(path: Path) -> bytes:
    try:
        if kept_code.is_kept(path):
            return kept_code.read_bytes(path)
        with path.open("rb") as file:
            return file.read(BYTES_MAX + 1)  # enough for `_add` to refuse a larger file
    except OSError as problem:
        raise UserError(
            f"{path} cannot be read, so it cannot be shipped to other computers: {problem.strerror}"
        ) from None


def _walk(folder: Path, above: tuple[str, ...] = ()) -> Iterator[Path]:
    """Yield the data files below a folder."""
    real = os.path.realpath(folder)  # a link may lead back to a folder in `above`
    if real in above or os.path.exists(folder / NOT_OURS) or not os.access(folder, os.R_OK | os.X_OK):
        return
    with os.scandir(folder) as listing:
        entries = sorted(listing, key=lambda entry: entry.name)
    for entry in entries:
        path = folder / entry.name
        if entry.name.startswith((".", "__pycache__", "node_modules")):
            continue
        if not entry.is_dir():
            yield path
        else:
            yield from _walk(path, (*above, real))
