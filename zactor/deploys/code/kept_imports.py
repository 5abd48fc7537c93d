"""Makes Python import from kept code (`kept_code.py`), and show the kept source in tracebacks and in pdb.

A finder decides which modules the project's folders have. It would not be enough: editable installs, plugin loaders and
zactor's registry name a file themselves. All of them read by `SourceFileLoader`, so that class is changed, too.
A new Python that `multiprocessing` starts gets the code before it imports anything of the user. `undeployed.py` reports
the files that the kept code lacks.

Python's bytecode belongs to the file on the disk. It is used only while that file equals the kept file.
"""

from __future__ import annotations

import contextlib
import importlib.util
import linecache
import os
import pkgutil
import sys
import time
from collections.abc import Callable, Iterator
from importlib.machinery import (
    BYTECODE_SUFFIXES,
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    ModuleSpec,
    SourceFileLoader,
    SourcelessFileLoader,
)
from types import ModuleType
from typing import Any

from zactor.deploys.code import kept_code, undeployed
from zactor.deploys.code.kept_code import KeptCode
from zactor.topology.plugins import searches

_LOADERS = (
    (ExtensionFileLoader, EXTENSION_SUFFIXES),
    (SourceFileLoader, SOURCE_SUFFIXES),
    (SourcelessFileLoader, BYTECODE_SUFFIXES),
)

_NEW_PYTHONS = frozenset(("multiprocessing.popen_spawn_posix", "multiprocessing.popen_forkserver"))
"""The modules that `multiprocessing` imports when it first starts a child that is no fork of this process."""

_usual_get_data = SourceFileLoader.get_data
_usual_path_stats = SourceFileLoader.path_stats
_usual_update_lines = linecache.updatecache

_began_ns = 0


def use(code: KeptCode | None) -> None:
    """Import from this code from now on, or with None from the disk. Modules that are imported already stay."""
    global _began_ns
    before = kept_code.imported
    if code is None and before is None:
        return
    if not _began_ns:
        _began_ns = time.time_ns()
        _install()
    kept_code.imported = code
    undeployed.hidden.clear()
    for each in filter(None, (before, code)):
        for folder in [folder for folder in sys.path_importer_cache if _is_served(each, folder)]:
            del sys.path_importer_cache[folder]
        for path in each.files.keys() & linecache.cache.keys():
            del linecache.cache[path]


def forget_modules(code: KeptCode) -> None:
    """Remove the modules of this code from `sys.modules`, so that other code can take their place."""
    for name, module in sys.modules.copy().items():
        file = vars(module).get("__file__") if type(module) is ModuleType else None
        if isinstance(file, str) and code.has(file) and name != "__main__":
            del sys.modules[name]


class _KeptFinder(FileFinder):
    """Finds the modules of a folder with kept files. Compiled modules still come from the disk."""

    _is_invalidated = False

    def invalidate_caches(self) -> None:
        """Note that the program may have written a module: Python asks for this call before such an import."""
        self._is_invalidated = True
        super().invalidate_caches()

    def find_spec(self, fullname: str, target: ModuleType | None = None) -> ModuleSpec | None:
        stem = os.path.join(self.path, fullname.rpartition(".")[2])
        package = os.path.join(stem, "__init__.py")
        on_disk = super().find_spec(fullname, target)
        origin = "" if on_disk is None else on_disk.origin or ""
        if origin.endswith(".py") and not kept_code.is_file(f"{stem}.py"):
            _note_if_written(origin, is_invalidated=self._is_invalidated)
        if kept_code.is_file(package):
            return importlib.util.spec_from_file_location(fullname, package, submodule_search_locations=[stem])
        if origin.endswith(tuple(EXTENSION_SUFFIXES)):
            return on_disk
        if kept_code.is_file(f"{stem}.py"):
            return importlib.util.spec_from_file_location(fullname, f"{stem}.py")
        if origin and not origin.endswith(".py"):
            return on_disk
        if not _is_namespace(stem, may_be_written=self._is_invalidated):
            if on_disk is not None:
                undeployed.hidden[fullname] = origin or stem
            return None
        namespace = ModuleSpec(fullname, None)
        namespace.submodule_search_locations = [stem]
        return namespace


def _note_if_written(file: str, *, is_invalidated: bool) -> None:
    """Let a file that the kept code lacks be imported, if this process or another with this code has written it."""
    code = kept_code.imported
    if code is None or not code.hides(file):
        return
    _read_written(code)
    with contextlib.suppress(OSError):
        if code.hides(file) and is_invalidated and os.stat(file).st_ctime_ns >= _began_ns - 10_000_000:
            code.written.add(os.path.abspath(file))
            with open(code.written_list, "ab") as notes:
                notes.write(os.fsencode(os.path.abspath(file)) + b"\0")


def _read_written(code: KeptCode) -> None:
    with contextlib.suppress(OSError), open(code.written_list, "rb") as notes:
        code.written.update(map(os.fsdecode, notes.read().split(b"\0")))


def _is_namespace(folder: str, *, may_be_written: bool) -> bool:
    """Return whether a folder counts as a package without `__init__.py`. A folder with only new code does not."""
    code = kept_code.imported
    if code is not None and code.has_folder(folder):
        return True
    try:
        names = os.listdir(folder)
    except OSError:
        return False
    if code is not None:
        _read_written(code)
    return may_be_written or code is None or not any(code.hides(os.path.join(folder, name)) for name in names)


def _is_served(code: KeptCode, folder: str) -> bool:
    with contextlib.suppress(OSError):  # the working folder was removed
        return code.has_folder(folder) or code.is_whole(folder)
    return False


def _finder_for(folder: str) -> _KeptFinder:
    code = kept_code.imported
    if code is None or not _is_served(code, folder):
        raise ImportError("cannot import from the deployed copy of your code: that copy does not include this folder")
    return _KeptFinder(folder, *_LOADERS)


def _list_modules(finder: _KeptFinder, prefix: str = "") -> Iterator[tuple[str, bool]]:
    """Answer `pkgutil`: the modules of the kept code, and the compiled modules on the disk."""
    # Loaders of plugins invalidate the caches, and the finder would then take a refused file for a written file.
    strict = _KeptFinder(finder.path, *_LOADERS)
    found = {name: False for name, _ in searches.list_modules(finder) if strict.find_spec(name) is not None}
    for file in searches.module_files(finder.path):
        name, separator, _ = file.removesuffix(".py").partition(os.sep)
        found[name] = bool(separator) or found.get(name, False)
    found.pop("__init__", None)
    return iter([(prefix + name, is_package) for name, is_package in sorted(found.items())])


def _content_of(path: str) -> bytes | None:
    code = kept_code.imported
    return code.content_of(path) if code is not None and os.fspath(path).endswith(".py") else None


def _get_data(loader: SourceFileLoader, path: str) -> bytes:
    content = _content_of(path)
    return _usual_get_data(loader, path) if content is None else content


def _path_stats(loader: SourceFileLoader, path: str) -> Any:
    """Return the time and size by which Python checks bytecode. After an OSError, it neither reads nor writes any."""
    if kept_code.imported is not None:  # each load of a source begins with this call, also one from its bytecode
        undeployed.note_load(kept_code.imported, os.fspath(path), _began_ns, sys._getframe(1))
    content = _content_of(path)
    if content is None:
        return _usual_path_stats(loader, path)
    with open(path, "rb") as file:
        about = os.fstat(file.fileno())
        if about.st_size != len(content) or file.read() != content:
            raise OSError(
                "cannot use cached bytecode: the source file on disk differs from the version that was deployed"
            )
    bytecode = importlib.util.cache_from_source(path)
    with contextlib.suppress(FileNotFoundError):
        # Python would miss a change of the same size in the same second.
        if os.stat(bytecode).st_mtime_ns < about.st_ctime_ns:
            os.unlink(bytecode)
    return {"mtime": about.st_mtime, "size": about.st_size}


def _update_lines(filename: str, module_globals: dict[str, Any] | None = None) -> list[str]:
    content = _content_of(filename) if isinstance(filename, str) else None
    if content is None:
        return _usual_update_lines(filename, module_globals)
    try:
        lines = [f"{line}\n" for line in importlib.util.decode_source(content).removesuffix("\n").split("\n")]
    except (SyntaxError, UnicodeDecodeError):
        return []
    linecache.cache[filename] = (len(content), None, lines, filename)  # without a time, the entry is never checked
    return lines


class _CallInChild:
    """Calls a function in the process that unpickles this object."""

    def __init__(self, function: Callable[..., None], *arguments: object) -> None:
        self._call = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._call


class _ChildWatcher:
    """Makes `multiprocessing` pass the code to its children. It is a finder only to notice the first use."""

    _is_done = False

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:  # noqa: ARG002
        if name not in _NEW_PYTHONS or self._is_done:
            return
        self._is_done = True
        spawn: Any = importlib.import_module("multiprocessing.spawn")
        usual = spawn.get_preparation_data

        def with_code(process_name: str) -> dict[str, object]:
            preparation: dict[str, object] = usual(process_name)
            find_zactor = _CallInChild(spawn.prepare, {"sys_path": preparation["sys_path"]})
            return preparation | {"kept_code": (find_zactor, _CallInChild(use, kept_code.imported))}

        spawn.get_preparation_data = with_code


def _install() -> None:
    watcher = _ChildWatcher()
    sys.meta_path.insert(0, watcher)
    sys.meta_path.append(undeployed.HiddenFileFinder())
    for name in _NEW_PYTHONS & sys.modules.keys():
        watcher.find_spec(name)
    loader: Any = SourceFileLoader
    loader.get_data = _get_data
    loader.path_stats = _path_stats
    linecache.updatecache = _update_lines
    sys.path_hooks.insert(0, _finder_for)
    vars(pkgutil)["iter_importer_modules"].register(_KeptFinder, _list_modules)
