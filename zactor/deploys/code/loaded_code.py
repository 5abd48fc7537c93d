"""Tracks the users' files that this process has imported, so that `up` and `restart` can notice changed code.

Code has changed if an imported file has another checksum, or if a new file would change the result of an import. So
this module also records the files that imports have looked for in vain.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from zactor.deploys.code import kept_code
from zactor.system.checksum import crc32c
from zactor.topology.plugins.searches import absolute_folders, listed, missed

_OWN_FOLDER = Path(__file__).parents[2]
_SHIPPED_FOLDER = _OWN_FOLDER.with_name("nodes")
_INSTALLED = {"site-packages", "dist-packages"}
_OTHER_FOLDERS = tuple(f"{each}{os.sep}" for each in (_OWN_FOLDER, _SHIPPED_FOLDER, os.path.dirname(os.__file__)))

checksums: dict[str, int] = {}
"""The checksum of each file at its import, by the name of its module."""

UNKNOWN = -1
"""The checksum of a file that may have changed since its import. It equals no real checksum."""

_files: dict[str, int] = {}  # as `checksums`, by their paths
_absent: set[str] = set()  # the files that an import would have read, had they been there
_kinds: set[type] = set()
_places: set[tuple[Path | None, str]] = set()  # the projects and packages whose modules are noted
_looked_at: set[str] = set()  # the modules that `loaded_files` has seen
_libraries: dict[str, object] = {}  # the modules of Python, zactor and installed packages, which are in no project
_missed_at: dict[str, list[str]] = {}  # as `missed`, with the users' paths that each module might have had, without .py


def note_code(kind: type, project: Path | None) -> None:
    """Record the checksums of a newly imported kind: the modules of its package, and the modules in `project`."""
    if kind in _kinds:
        return
    _kinds.add(kind)
    if not _file_of(kind.__module__).startswith((f"{_OWN_FOLDER}{os.sep}", f"{_SHIPPED_FOLDER}{os.sep}")):
        note_package(project, kind.__module__)


def note_package(project: Path | None, module: str) -> None:
    """Record the checksums of the modules in `project`, in the package of `module`, and beside it, as in `src/`."""
    package = module.partition(".")[0]
    note_modules(project, package)
    for folder in getattr(sys.modules.get(package), "__path__", ()):
        beside = Path(folder).parent
        is_covered = project is not None and beside.is_relative_to(project)
        if not is_covered and _INSTALLED.isdisjoint(beside.parts):
            note_modules(beside)


def note_modules(project: Path | None, package: str = "") -> None:
    """Record the checksums of the imported modules that are in the folder `project`, or in `package`."""
    if (project, package) not in _places:
        _places.add((project, package))
        _looked_at.clear()
        _missed_at.clear()
    for name, file in _modules_in(_unnoted_modules(package), project, package):
        if (checksum := checksum_of(file)) is not None:  # else it is in an archive
            checksums[name] = checksum
            _files[file] = checksum
            _absent.update(each for each in _looked_for(name, file) if not kept_code.is_file(each))


def note_file(path: str) -> None:
    """Record a file that is loaded by its path. One that the kept code lacks differs from the file of each release."""
    if path not in _files:
        checksum = checksum_of(path)
        _files[path] = UNKNOWN if checksum is None else checksum


def _unnoted_modules(package: str) -> Iterator[str]:
    """Yield the modules without a checksum that may be in a project, or in `package`. Libraries are skipped quickly."""
    for name, module in sys.modules.copy().items():
        if name in checksums:
            continue
        if _libraries.get(name) is not module and is_of_library(_file_of(name)):
            _libraries[name] = module
        if _libraries.get(name) is not module or (package and name.startswith(package)):
            yield name


def is_of_library(path: str) -> bool:
    """Return whether a path lies in Python, in zactor, or in an installed package."""
    return path.startswith(_OTHER_FOLDERS) or not _INSTALLED.isdisjoint(path.split(os.sep))


def loaded_files(started_ns: int) -> dict[str, int | None]:
    """Return the checksum of each user's file at its import, by its path. `started_ns` is when this process began.

    Handlers, steps and apps import further modules later, which are found here. The content of such a file is known
    only if the file is kept, or has not changed since the process began. None stands for a file that an import has
    looked for in vain.
    """
    later = sys.modules.keys() - _looked_at
    _looked_at.update(later)
    for project, package in _places:
        for name, file in _modules_in(later, project, package):
            if file not in _files and (checksum := checksum_of(file)) is not None:
                with contextlib.suppress(OSError):
                    is_known = kept_code.is_kept(file) or os.stat(file).st_ctime_ns < started_ns
                    _files[file] = checksum if is_known else UNKNOWN
                _absent.update(each for each in _looked_for(name, file) if not _was_there(each, started_ns))
    for name in later:
        _absent.update(each for each in _hiding_files(name) if not _was_there(each, started_ns))
    optional = (file for stem in _missed_stems() for file in _files_for(stem))
    return {**_files, **dict.fromkeys((*_absent, *optional))}


def listed_folders() -> dict[str, list[str]]:
    """Return the users' folders in which each new module counts as changed code, with their `module_files` so far.

    These are the folders that `pkgutil` has listed, and the folders that a failed import would have taken as a package.
    """
    own = {os.path.dirname(file) for file in _files}
    found = {folder: files for folder, files in listed.copy().items() if folder in own or _is_users("", folder)}
    return {stem: [] for stem in _missed_stems()} | found


def _missed_stems() -> Iterator[str]:
    for name, folders in missed.copy().items():
        if name not in _missed_at:
            _missed_at[name] = _stems_in(folders, name)
        yield from _missed_at[name]


def _looked_for(module: str, file: str) -> Iterator[str]:
    """Yield the paths that Python would prefer to a module's `file`, if they existed.

    Python takes the earliest folder, a package before a module, and both before a folder without `__init__.py`.
    """
    if os.path.basename(file) != "__init__.py":
        yield os.path.join(file.removesuffix(".py"), "__init__.py")
    yield from _earlier_files(module, file)
    package = module
    while package := package.rpartition(".")[0]:
        if not _file_of(package):
            stems = (*getattr(sys.modules.get(package), "__path__", ()), *_stems_in(_searched_for(package), package))
            yield from (each for stem in stems for each in _files_for(stem))


def _hiding_files(module: str) -> list[str]:
    """Return the users' paths at which a new file would hide a library, or a package without `__init__.py`."""
    file = _file_of(module)
    if file in _files or module.partition(".")[0] in sys.stdlib_module_names:
        return []
    if file:
        return [] if "." in module else _earlier_files(module, file)
    stems = _stems_in(_searched_for(module), module) if "__path__" in _names_in(module) else ()
    return [each for stem in stems for each in _files_for(stem)]


def _earlier_files(module: str, file: str) -> list[str]:
    """Return the paths that a module would have in the users' folders that come before the folder of `file`."""
    folders = _searched_for(module)
    stem = os.path.dirname(file) if os.path.basename(file) == "__init__.py" else file
    own = os.path.dirname(os.path.normpath(stem))
    earlier = folders[: folders.index(own)] if own in folders else ()
    return [each for stem in _stems_in(earlier, module) for each in _files_for(stem)]


def _searched_for(module: str) -> tuple[str, ...]:
    """Return the folders in which Python looks for a module. A package without `__init__.py` may span several."""
    package = module.rpartition(".")[0]
    if not package:
        return absolute_folders(sys.path)
    if _file_of(package):
        return absolute_folders(_names_in(package).get("__path__") or ())
    return tuple(os.path.join(folder, package.rpartition(".")[2]) for folder in _searched_for(package))


def _stems_in(folders: Iterable[str], module: str) -> list[str]:
    """Return the path without `.py` that a module would have in each of these folders, for the users' folders only."""
    package, _, name = module.rpartition(".")
    return [os.path.join(folder, name) for folder in folders if name.isidentifier() and _is_users(package, folder)]


def _files_for(stem: str) -> tuple[str, str]:
    return os.path.join(stem, "__init__.py"), f"{stem}.py"


def _is_users(package: str, folder: str) -> bool:
    """Return whether a folder is tracked as code of users. `package` is the folder's package, or ""."""
    return any(_is_in(package, os.path.join(folder, ""), *place) for place in _places)


def _was_there(file: str, at_ns: int) -> bool:
    """Return whether a file surely existed at a time. A renamed folder may have brought it later."""
    if kept_code.is_kept(file):
        return kept_code.is_file(file)
    try:
        return all(os.stat(each).st_ctime_ns < at_ns for each in (file, os.path.dirname(file)))
    except OSError:
        return False


def checksum_of(file: str) -> int | None:
    """Return the checksum of a file as it is now; None if it cannot be read."""
    try:
        return crc32c(kept_code.read_bytes(file))
    except OSError:
        return None


def _modules_in(names: Iterable[str], project: Path | None, package: str) -> Iterator[tuple[str, str]]:
    """Yield name and file of each module in `names` that is in the folder `project`, in `package`, or kept."""
    for name in names:
        file = _file_of(name)
        if name != "__main__" and file.endswith(".py") and _is_in(name, file, project, package):
            yield name, file


def _is_in(module: str, path: str, project: Path | None, package: str) -> bool:
    if path.startswith(_OTHER_FOLDERS):
        return False
    if package and module.partition(".")[0] == package:
        return True
    if is_of_library(path):
        return False
    return (project is not None and path.startswith(f"{project}{os.sep}")) or kept_code.is_kept(path)


def changed_files(theirs: dict[str, int]) -> list[str]:
    """Return the names of the files whose checksums here differ from `theirs`, the `checksums` of another process."""
    return sorted({os.path.basename(_file_of(name)) for name, own in checksums.items() if theirs.get(name, own) != own})


def namesake(kind: type, others: Iterable[type]) -> str:
    """Return a text that ends an error and explains the mix-up, if `others` has a class named like `kind`; else ""."""
    other = next((each for each in others if each.__name__ == kind.__name__), None)
    if other is None:
        return ""
    files = [_file_of(each.__module__) for each in (kind, other)]
    names = f"{kind.__module__} and as {other.__module__}"
    if kind.__module__ == other.__module__:
        return f": {kind.__module__} has defined {kind.__name__} twice; use one class"
    if all(files) and os.path.realpath(files[0]) == os.path.realpath(files[1]):
        twice = f"{os.path.basename(files[0])} is imported twice, as {names}, so there are two classes {kind.__name__}"
        return f": {twice}; import it as {other.__module__} everywhere"
    return f": this {kind.__name__} is from {kind.__module__}, and it takes that of {other.__module__}; use one class"


def _file_of(module: str) -> str:
    file = _names_in(module).get("__file__")
    return file if isinstance(file, str) else ""


def _names_in(module: str) -> Mapping[str, Any]:
    try:
        names: Mapping[str, Any] = object.__getattribute__(sys.modules.get(module), "__dict__")  # a lazy one stays lazy
    except AttributeError:
        return {}
    return names
