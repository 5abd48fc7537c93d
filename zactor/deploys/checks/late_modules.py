"""Checks the changed and the removed modules that a handler may import later."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from zactor.deploys.checks.new_code import CodeSurvey, syntax_errors
from zactor.deploys.checks.reported_files import files_here
from zactor.deploys.code import kept_code
from zactor.deploys.code.kept_code import DamagedCode, KeptCode
from zactor.deploys.releases.store import ReleaseStore
from zactor.launchers.remote.sources import origin_of
from zactor.topology.model import Topology
from zactor.topology.plugins.import_scan import Import, imports_in


def late_syntax_errors(store: ReleaseStore, running: Topology, code: KeptCode | None) -> list[str]:
    """Return a line for each changed file that does not compile, and that an import in the code names.

    Other files may be unfinished scripts, which must not hold up a deploy.
    """
    if code is None:
        return []
    changed: set[str] = set()
    for old in _other_codes(store, running, code):
        changed.update(path for path in code.files if code.content_of(path) != old.content_of(path))
    with kept_code.viewing(code):
        errors = {Path(path): line for path in sorted(changed) for line in syntax_errors([path])}
    if not errors:  # so no source has to be parsed
        return []
    imports = [each for path in code.files for each in imports_in(code.content_of(path) or b"")]
    named = {part for each in imports for part in each.dotted.split(".")}
    return [line for path, line in errors.items() if os.path.basename(_stem(str(path))) in named]


def removed_modules(store: ReleaseStore, running: Topology, code: KeptCode | None, survey: CodeSurvey) -> list[str]:
    """Return a line for each import of a module that `code` has lost, in the files that the processes have imported."""
    if code is None:
        return []
    old_paths = {path for old in _other_codes(store, running, code) for path in old.files}
    lost = {_stem(path) for path in old_paths if not code.has(path)}
    # A module may have become a package, or a package a module.
    lost -= {stem for stem in lost if code.has(f"{stem}.py") or code.has_folder(stem)}
    if not lost:
        return []
    used = {path for each in running.processes for path in files_here(each, survey.reports.get(each.name, {}))}
    lines = []
    for path in sorted(used & code.files.keys()):
        for each in imports_in(code.content_of(path) or b""):
            if _is_lost(each, path, lost) and not _is_replaced(each, code):
                where = f"{path}:{each.line}"
                lines.append(
                    f"{where}: the file of the imported module {each.module} no longer exists. Correct the import"
                )
    return list(dict.fromkeys(lines))


def _is_lost(wanted: Import, path: str, lost: set[str]) -> bool:
    """Return whether the file at `path` needs one of the `lost` modules."""
    if not wanted.module or wanted.place.is_conditional:
        return False
    parents = Path(path).parents
    folders = parents[wanted.level - 1 : wanted.level] if wanted.level else parents  # `level` counts the dots
    return any(os.path.join(folder, *wanted.module.split(".")) in lost for folder in folders)


def _is_replaced(wanted: Import, code: KeptCode) -> bool:
    """Return whether a module of this name in another folder, or a library, may have taken a lost module's place."""
    if wanted.level or "." in wanted.module:
        return False
    is_in_code = any(wanted.module in Path(path).with_suffix("").parts for path in code.files)
    return is_in_code or bool(origin_of(wanted.module))


def _other_codes(store: ReleaseStore, running: Topology, code: KeptCode) -> Iterator[KeptCode]:
    for process in {each.code: each for each in running.processes if each.code != code.id}.values():
        with contextlib.suppress(DamagedCode):
            if (old := store.code_of(process)) is not None:
                yield old


def _stem(path: str) -> str:
    return path.removesuffix(".py").removesuffix(f"{os.sep}__init__")
