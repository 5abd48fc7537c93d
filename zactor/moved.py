"""Old names of modules: programs that import one get the module itself, where it is today."""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

_KERNEL = "cell cycles inspection life mailroom tap waits wire"

MOVED = {f"zactor.{name}": f"zactor.kernel.{name}" for name in _KERNEL.split()} | {
    "zactor.heartbeat": "zactor.kernel.peers",
    "zactor.neighbours": "zactor.kernel.peers",
    "zactor.peer": "zactor.kernel.link",
    "zactor.cli.know": "zactor.cli.kinds",
    "zactor.judges.shown": "zactor.judges.deductions",
    "zactor.testing.grounds": "zactor.testing.worlds",
    "nodes.files.opened": "nodes.files.fileobjects",
    "nodes.paxos.nothing": "nodes.paxos.emptymachine",
}


class _Moved:
    """Finds and loads modules by their old names, after all other finders of `import`."""

    def find_spec(self, name: str, _path: Any = None, _target: Any = None) -> ModuleSpec | None:
        """Say that an old name can be loaded."""
        return ModuleSpec(name, _Moved()) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Load the module by its name of today, and remember what it says of itself."""
        module = importlib.import_module(MOVED[spec.name])
        self._spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Undo that `import` has written the old name into the module, which was executed when it was loaded."""
        module.__spec__ = self._spec


def install() -> None:
    """Let old names be imported."""
    sys.meta_path.append(_Moved())
