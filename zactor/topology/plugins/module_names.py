"""Finds the name of the module for a user's file, and the folders from which the file imports.

The wire names of messages and the names of stored classes derive from the module's name. So that name never depends on
`sys.path`, and a file that needs a package above its own folder gets the package, but keeps its name.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from zactor.deploys.code import kept_code
from zactor.topology.plugins import shipped
from zactor.topology.plugins.import_scan import Import, imports_in

_MAY_IMPORT_RELATIVELY = re.compile(rb"from[\s\\]*\.")


def module_names(path: Path, project: Path | None) -> tuple[tuple[str, ...], Path]:
    """Return the possible names of a file's module, the best name first; and the folder in which its packages are
    found.

    The module is in a package if a folder of the project above the file is a package, or if the file has relative
    imports. The project's own folder counts only in the latter case, since files beside a topology are usually no
    package.
    """
    imports = _relative_imports(path)
    above = [path.parent]
    if project is not None:
        above = [each for each in path.parents if each.is_relative_to(project)]
    if project in above and not imports:
        above.remove(project)
    packages = list(filter(_is_package, above))
    root = packages[-1] if packages else project or path.parent
    while packages and _is_package(root):
        root = root.parent
    if "." in "".join(path.parent.relative_to(root).parts):  # no package can be called so
        root = path.parent
    whole = _name_from(root, path)
    levels = max((each.level for each in imports if not each.place.is_conditional), default=0)
    if len(path.parent.relative_to(root).parts) < levels < len(path.parents):  # as after `python -m shop.till`
        higher = outermost_root(path, path.parents[levels])
        if "." not in "".join(path.parent.relative_to(higher).parts):
            longer = _name_from(higher, path)
            return ((longer, path.stem) if "." in whole else (whole, longer)), higher
    # In a user's `nodes`, a file that can stand alone gives its own name to its messages.
    is_in_package = packages and (whole.partition(".")[0] != shipped.NAME or path.is_relative_to(shipped.FOLDER))
    return ((whole, path.stem) if is_in_package or imports else (path.stem, whole)), root


def folders_for(path: Path, root: Path, project: Path | None) -> tuple[Path, ...]:
    """Return the folders in which the imports of a file are looked for, in their order."""
    real = [Path(os.path.realpath(path)).parent] if os.path.islink(path) else []  # as Python does for a script
    return tuple(dict.fromkeys((path.parent, root, project or root, *real, outermost_root(path, root))))


def outermost_root(path: Path, root: Path) -> Path:
    """Return the parent of the outermost folder that a file imports by name, as `shop/till.py` does `shop.rates`.

    Only `root` and the folders above it count. Without such a folder, return `root`.
    """
    files = [path]
    if _is_package(root):  # a neighbour of the file may have the import
        files += [path.parent / name for name in kept_code.names_in(path.parent) if name.endswith(".py")]
    source = b"\n".join(map(_source_of, files))
    for folder in reversed([root, *root.parents]):
        is_inside = kept_code.is_folder(root / folder.name) or kept_code.is_file(root / f"{folder.name}.py")
        if folder.name.isidentifier() and not is_inside and _imports_folder(source, folder):
            return folder.parent
    return root


def needs_package(path: Path) -> bool:
    """Return whether a file has a relative import that has no alternative."""
    return any(not each.place.is_conditional for each in _relative_imports(path))


def _imports_folder(source: bytes, folder: Path) -> bool:
    """Return whether a source imports a folder: a package, or a module of a folder without `__init__.py`."""
    pattern = rb"^[ \t]*(?:from|import)[ \t]+%b\b(?:\.|[ \t]+import[\s(]+)?(\w*)" % os.fsencode(folder.name)
    inner = [folder / os.fsdecode(name) for name in re.findall(pattern, source, re.MULTILINE)]
    if _is_package(folder):
        return bool(inner) and not kept_code.is_own_package(folder)
    return any(each != folder and (kept_code.is_folder(each) or kept_code.is_file(f"{each}.py")) for each in inner)


def _name_from(root: Path, path: Path) -> str:
    parts = path.relative_to(root).with_suffix("").parts
    return ".".join(parts[:-1] if path.stem == "__init__" and len(parts) > 1 else parts)


def _is_package(folder: Path) -> bool:
    return folder.name.isidentifier() and kept_code.is_file(folder / "__init__.py")


def _source_of(path: Path) -> bytes:
    try:
        return kept_code.read_bytes(path)
    except OSError:  # to import it says more
        return b""


def _relative_imports(path: Path) -> list[Import]:
    source = _source_of(path)
    if not _MAY_IMPORT_RELATIVELY.search(source):  # to parse a file takes longer than to import it
        return []
    return [each for each in imports_in(source) if each.level]
