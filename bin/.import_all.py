"""Imports every module of zactor, for `configs/Containerfile`.

The image has no bytecode for zactor and its larger libraries. These imports write it again, but only for the modules
that zactor uses. They also stop the build if a library is broken.
"""

from __future__ import annotations

import importlib
import pkgutil

IMPORTED_ON_DEMAND = ("structlog", "uvicorn.protocols.websockets.auto", "encodings.idna")

OPTIONAL = ("fsspec", "httpx", "numpy", "opentelemetry", "paramiko", "pydantic", "pydantic_ai", "pytest")
"""Libraries that the image may lack. A module that needs one of them is passed over."""


def import_package(name: str) -> None:
    """Import the public modules of a package. zactor loads its compiled ones by their paths."""
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        if "._" not in module.name:
            import_if_installed(module.name)


def import_if_installed(name: str) -> None:
    """Import a module, unless it needs an optional library that is missing."""
    try:
        importlib.import_module(name)
    except ImportError as problem:
        cause = problem.__cause__ or problem
        if not (isinstance(cause, ModuleNotFoundError) and cause.name in OPTIONAL):
            raise


if __name__ == "__main__":
    import_package("zactor")
    import_package("nodes")
    for each in IMPORTED_ON_DEMAND:
        importlib.import_module(each)
