"""Records the imports that have failed in this process, and the folders that `pkgutil` has listed.

`sys.modules` shows neither, and a new file changes the result of both. Importing this module begins the recording,
which changes no import.
"""

from __future__ import annotations

import os
import pkgutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from importlib.machinery import FileFinder

from zactor.deploys.code import kept_code

MISSED_MAX = 1_000
"""Most failed imports that are recorded. The bound is needed since a handler may try a name from each message."""

missed: dict[str, tuple[str, ...]] = {}
"""The folders in which an import has looked in vain, by the name of the module."""

listed: dict[str, list[str]] = {}
"""The `module_files` of each folder at the time when `pkgutil` first listed the folder."""


def module_files(folder: str) -> list[str]:
    """Return the files of the modules and packages in a folder, relative to the folder."""
    names = [name for name in kept_code.names_in(folder) if "." not in name.removesuffix(".py")]
    files = (name if name.endswith(".py") else os.path.join(name, "__init__.py") for name in names)
    return [file for file in files if kept_code.is_file(os.path.join(folder, file))]


def absolute_folders(path: Iterable[object]) -> tuple[str, ...]:
    """Return the folders of `sys.path` or of a `__path__`. Python ignores an entry that is no text."""
    try:
        return tuple(os.path.abspath(each) for each in path if isinstance(each, str))
    except OSError:  # the working folder was removed
        return tuple(each for each in path if isinstance(each, str) and os.path.isabs(each))


class _MissedFinder:
    """Records failed imports. As the last finder of `import`, it is asked only for modules that were not found."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> None:  # noqa: ARG002
        if name not in missed and len(missed) < MISSED_MAX:
            missed[name] = absolute_folders(sys.path if path is None else path)


def list_modules(finder: FileFinder, prefix: str = "") -> Iterator[tuple[str, bool]]:
    """List the modules of a folder on the disk for `pkgutil`, and record that."""
    for folder in absolute_folders([finder.path]):
        if folder not in listed:
            listed[folder] = module_files(folder)
    modules: Iterator[tuple[str, bool]] = _usual_list_modules(finder, prefix)
    return modules


_listers = vars(pkgutil)["iter_importer_modules"]  # the generic function by which a finder takes part in `iter_modules`
_usual_list_modules = _listers.dispatch(FileFinder)
_listers.register(FileFinder, list_modules)
sys.meta_path.append(_MissedFinder())
