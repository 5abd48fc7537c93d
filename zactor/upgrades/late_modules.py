"""Checks the changed and the removed modules that a handler may import later."""

from __future__ import annotations

import ast
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from zactor.launchers.releases.store import ReleaseStore
from zactor.launchers.remote.scan import scan
from zactor.launchers.remote.sources import origin_of
from zactor.plugins import kept_code
from zactor.plugins.kept_code import DamagedCode, KeptCode
from zactor.topology.model import Topology
from zactor.upgrades.new_code import CodeSurvey, syntax_errors
from zactor.upgrades.reported_files import files_here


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
    imports = (each for path in code.files if errors for each in scan(code.content_of(path) or b"").imports)
    named = {part for each in imports for part in each.parts}
    return [
        line for path, line in errors.items() if (path.parent.name if path.stem == "__init__" else path.stem) in named
    ]


def removed_modules(store: ReleaseStore, running: Topology, code: KeptCode | None, survey: CodeSurvey) -> list[str]:
    """Return a line for each import of a module that `code` has lost, in the files that the processes have imported."""
    if code is None:
        return []
    lost = {_stem(path) for old in _other_codes(store, running, code) for path in old.files if not code.has(path)}
    lost -= {stem for stem in lost if code.has(f"{stem}.py") or code.has_folder(stem)}
    if not lost:
        return []
    names = {Path(path).stem for path in code.files} | {name for path in code.files for name in Path(path).parent.parts}
    used = {path for each in running.processes for path in files_here(each, survey.reports.get(each.name, {}))}
    lines = []
    for path in sorted(used & code.files.keys()):
        for line, level, module in _sure_imports(code.content_of(path) or b""):
            parts = module.split(".")
            folders = Path(path).parents[level - 1 : level] if level else Path(path).parents
            is_lost = any(os.path.join(folder, *parts) in lost for folder in folders)
            # A module of this name in another folder, or a library, may have taken its place.
            if is_lost and (level or len(parts) > 1 or not (module in names or origin_of(module))):
                lines.append(f"{path}:{line}: {module} is imported here, and its file is gone; correct the import")
    return lines


def _other_codes(store: ReleaseStore, running: Topology, code: KeptCode) -> Iterator[KeptCode]:
    for process in {each.code: each for each in running.processes if each.code != code.id}.values():
        with contextlib.suppress(DamagedCode):
            if (old := store.code_of(process)) is not None:
                yield old


def _stem(path: str) -> str:
    return path.removesuffix(".py").removesuffix(f"{os.sep}__init__")


def _sure_imports(source: bytes) -> Iterator[tuple[int, int, str]]:
    """Yield line, count of leading dots and module of each import. One within `try` or `if` may be optional."""
    try:
        waiting: list[ast.AST] = [ast.parse(source)]
    except (SyntaxError, ValueError, RecursionError):  # another check names that
        return
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.Import):
            yield from ((node.lineno, 0, each.name) for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.lineno, node.level, node.module
        elif not isinstance(node, ast.Try | ast.If):
            waiting += ast.iter_child_nodes(node)
