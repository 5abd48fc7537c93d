"""The files of the examples in `configs`. The build of a wheel runs this file, so it imports only Python's library."""

from __future__ import annotations

from pathlib import Path

SUFFIXES = (".yaml", ".py", ".md", ".html", ".conf")
"""The sorts of files that examples consist of. A database or a key that somebody has left beside them stays out."""


def example_files(configs: Path) -> list[Path]:
    """Return the files of all examples, without their state folders."""
    found = (path for path in configs.rglob("*") if ".zactor" not in path.relative_to(configs).parts)
    return sorted(path for path in found if path.suffix in SUFFIXES)
