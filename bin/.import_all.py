"""Called by `configs/Containerfile`: imports all of zactor, so that Python writes the bytecode of what that imports."""

from __future__ import annotations

import contextlib
import importlib
import pkgutil

IMPORTED_ON_DEMAND = ("structlog", "uvicorn.protocols.websockets.auto", "encodings.idna")


def import_package(name: str) -> None:
    """Import a package with all its modules, but for those that need an extra which is not installed."""
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        if not module.name.endswith(".__main__"):
            with contextlib.suppress(ImportError):
                importlib.import_module(module.name)


if __name__ == "__main__":
    import_package("zactor")
    import_package("nodes")
    for each in IMPORTED_ON_DEMAND:
        importlib.import_module(each)
