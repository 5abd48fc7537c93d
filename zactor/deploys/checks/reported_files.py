"""Finds the source files that have changed since running processes imported them.

The files *here* are those on this computer's disk, or those of a stored release if `kept_code.current()` returns one.
They are compared with three keys of each process's `CodeReport`, whose paths are those of the process's host:

- `files` has the checksum of each imported file, by path.
- `listed` has the module files of each folder that an import has searched. A new file there counts as a change.
- `folders` has the folder of each actor kind. `_by_paths_here` uses it to translate the paths of another host.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from zactor.deploys.code.loaded_code import checksum_of
from zactor.kernel.formats.reports import CodeReport
from zactor.topology.plugins.searches import module_files

if TYPE_CHECKING:
    from zactor.topology.model import Process


def changed_files_of(processes: Iterable[Process], reports: Mapping[str, CodeReport]) -> dict[str, set[str]]:
    """Return the names of the changed files of each process. Nothing is imported.

    None in `checksums` means that the file cannot be read here. That is a change for a local process, but not for one
    on another host, which may have files of its own. None in `theirs` means that the process did not have the file.
    """
    changed: dict[str, set[str]] = {}
    checksums: dict[str, int | None] = {}
    for process in processes:
        changed[process.name] = set()
        for path, theirs in files_here(process, reports.get(process.name, {})).items():
            if path not in checksums:
                checksums[path] = checksum_of(path)
            is_only_there = checksums[path] is None and process.host
            if checksums[path] != theirs and not is_only_there:
                changed[process.name].add(os.path.basename(path))
    return changed


def files_here(process: Process, report: CodeReport) -> dict[str, int | None]:
    """Return the checksums of the files that a process has imported, by the paths that they have on this computer.

    None stands for a file that the process would have imported, had the file been there.
    """
    files: dict[str, int | None] = _by_paths_here(process, report, report.get("files", {}))
    for folder, known in _by_paths_here(process, report, report.get("listed", {})).items():
        for file in set(module_files(folder)).difference(known):
            files[os.path.join(folder, file)] = None
    return files


def _by_paths_here(process: Process, report: CodeReport, by_paths: dict[str, Any]) -> dict[str, Any]:
    if not process.host:
        return dict(by_paths)
    folders = report.get("folders", {})
    instance = next((each for each in process.instances if each.kind in folders), None)
    if instance is None:
        return {}
    shipped = {os.path.relpath(path, folders[instance.kind]): value for path, value in by_paths.items()}
    return {os.path.normpath(os.path.join(instance.folder, path)): value for path, value in shipped.items()}
