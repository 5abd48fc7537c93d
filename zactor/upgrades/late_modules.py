"""Checks the changed modules that no process has imported yet, and that a handler may import later."""

from __future__ import annotations

import contextlib
from pathlib import Path

from zactor.launchers.releases.store import ReleaseStore
from zactor.launchers.remote.scan import scan
from zactor.plugins import kept_code
from zactor.plugins.kept_code import DamagedCode, KeptCode
from zactor.topology.model import Topology
from zactor.upgrades.new_code import syntax_errors


def late_syntax_errors(store: ReleaseStore, running: Topology, code: KeptCode | None) -> list[str]:
    """Return a line for each changed file that does not compile, and that an import in the code names.

    Other files may be unfinished scripts, which must not hold up a deploy.
    """
    if code is None:
        return []
    changed: set[str] = set()
    for process in {each.code: each for each in running.processes if each.code != code.id}.values():
        with contextlib.suppress(DamagedCode):
            if (old := store.code_of(process)) is not None:
                changed.update(path for path in code.files if code.content_of(path) != old.content_of(path))
    with kept_code.viewing(code):
        errors = {Path(path): line for path in sorted(changed) for line in syntax_errors([path])}
    imports = (each for path in code.files if errors for each in scan(code.content_of(path) or b"").imports)
    named = {part for each in imports for part in each.parts}
    return [
        line for path, line in errors.items() if (path.parent.name if path.stem == "__init__" else path.stem) in named
    ]
