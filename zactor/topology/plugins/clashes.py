"""Finds the imports of a user's file whose meaning depends on the other files of its process.

The folder of each file is added to `sys.path`, and a process has only one module of a name. So if two folders have a
`rates.py`, the second file gets the `rates` of the first file, although it would get its own in a separate process.
Renaming the second module would change the names of its messages and of its stored classes. So such a placement is
refused. Equal sources are no excuse, since a module may read the files beside it, and has state.

The sources are read and not run, since an import within a handler counts, too.
"""

from __future__ import annotations

import importlib.machinery
import importlib.util
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from zactor.deploys.code import kept_code
from zactor.topology.plugins import import_path, main_file, registry
from zactor.topology.plugins.import_scan import imports_in
from zactor.topology.plugins.module_names import folders_for, module_names

Folders = tuple[Path, ...]


class UsersFile(NamedTuple):
    """A file that a topology names, the name of its module, and the folders that Python searches for its imports."""

    path: Path
    module: str
    folders: Folders


class _Import(NamedTuple):
    """An import in a source file. `is_certain`: the import runs whenever the file is imported."""

    name: str
    file: Path
    line: int
    is_certain: bool


def files_of(names: Iterable[object], base: Path) -> list[UsersFile]:
    """Return the existing files among `names` that have the form `./file.py:Class`. Other values are skipped."""
    found = []
    for name in names:
        file = name.rpartition(":")[0] if isinstance(name, str) and registry.names_class(name) else ""
        path, project = registry.file_and_project(file, base)
        if file.endswith(".py") and kept_code.is_file(path):
            modules, root = module_names(path, project)
            found.append(UsersFile(path, modules[0], folders_for(path, root, project)))
    return found


def folders_of(files: Iterable[UsersFile], before: Iterable[Path] = ()) -> Folders:
    """Return the folders in which a process looks for modules, once it has imported these files."""
    return tuple(dict.fromkeys([*before, *(folder for file in files for folder in file.folders)]))


def clash(file: UsersFile, folders: Folders) -> str:
    """Describe an import of a file that gets another module from `folders` than from its own folders; or ""."""
    if folders[: len(file.folders)] == file.folders:  # its own folders are searched first
        return ""
    counts = Counter(name for folder in folders for name in _names_in(folder))
    if all(counts[name] < 2 for folder in file.folders for name in _names_in(folder)):
        return ""
    for each in _imports_from(file):
        got = _files_for(each.name, folders)
        for name, path in _files_for(each.name, file.folders).items():
            if not (name in got and kept_code.is_same(path, got[name])) and not _is_installed(name):
                other = got.get(name) or next(iter(got.values()), "nothing")
                return f"{each.file}:{each.line} imports {name}, and would get {other} in the place of {path}"
    return ""


def borrowed(file: UsersFile, folders: Folders, others: Folders) -> str:
    """Describe an import of a file that fails with `folders`, and that only the folders `others` satisfy; or ""."""
    own = {name for folder in folders for name in _names_in(folder)}
    foreign = {name for folder in others for name in _names_in(folder)} - own
    imports = list(_imports_from(file)) if foreign else []
    for each in imports:
        top = each.name.partition(".")[0]
        if each.is_certain and top in foreign and not _is_installed(top) and (got := _files_for(each.name, others)):
            if any(_may_change_the_path(source) for source in {one.file for one in imports}):
                return ""
            return f"{each.file}:{each.line} imports {top}, and its process does not find {next(iter(got.values()))}"
    return ""


def hidden(file: UsersFile, *, is_inline: bool) -> Iterator[str]:
    """Describe each module in a file's own folders that the file imports in vain, since an installed one hides it."""
    # Within a package, `logging.py` is imported by its full name, and so is not meant by `import logging`.
    folders = [each for each in file.folders if "." not in file.module or not kept_code.is_file(each / "__init__.py")]
    script = main_file.script_at(file.path)
    if script is not None and script.__package__:  # `python -m store.till` does not search `store`
        folders = [each for each in folders if each != file.path.parent]
    names = {name for folder in folders for name in _names_in(folder)}
    texts = {name: hiding(name, folders, is_kept_in_nodes=not (script or is_inline)) for name in names}
    if not any(texts.values()):  # so no source has to be parsed
        return
    for each in _imports_from(file):
        if text := texts.pop(each.name.partition(".")[0], ""):  # `pop`: each module is reported once
            yield f"{each.file}:{each.line} {text}"


def hiding(top: str, folders: Sequence[Path], *, is_kept_in_nodes: bool = False) -> str:
    """Describe the installed module that an import gets in place of the module `top` in these folders; or "".

    `is_kept_in_nodes` says that the processes of nodes prefer these folders to those of a launching program.
    """
    own = _files_for(top, folders).get(top)
    origin = "" if own is None or top == registry.SHIPPED else _installed_at(top)
    if own is None or not origin or kept_code.is_same(own, origin):
        return ""
    if is_kept_in_nodes and import_path.is_of_program_alone(origin):
        return ""
    return f"imports {top} from {origin}, and not from {own}"


def is_installed_unchanged(top: str, folder: Path) -> bool:
    """Return whether each source file of the installed module or package `top` has an equal one in a folder."""
    origin = Path(_installed_at(top))
    root = origin.parent.parent if origin.stem == "__init__" else origin.parent
    files = [origin, *origin.parent.rglob("*.py")] if origin.stem == "__init__" else [origin]
    try:
        return all(file.read_bytes() == kept_code.read_bytes(folder / file.relative_to(root)) for file in files)
    except OSError:
        return False


def _installed_at(top: str) -> str:
    """Return the file of a module that a process finds before it looks into the users' folders; or ""."""
    if top in sys.builtin_module_names:
        return "Python itself"
    # Under `python -m zactor`, the command has the current folder on its path, and its processes do not.
    is_command = getattr(sys.modules.get("__main__"), "__package__", "") == "zactor" and not sys.flags.safe_path
    of_process = sys.path[1:] if is_command else sys.path
    added = registry.added_folders()
    path = [each for each in of_process if Path(each) not in added]
    spec = importlib.machinery.PathFinder.find_spec(top, path)
    return "" if spec is None else spec.origin or ""


def _imports_from(file: UsersFile) -> Iterator[_Import]:
    """Yield the imports of a file, and transitively the imports of the modules in its own folders."""
    seen = {file.path}
    waiting = [(file.module, file.path, True)]
    while waiting:
        module, path, is_certain = waiting.pop()
        for each in _imports_in(module, path):
            yield each._replace(is_certain=is_certain and each.is_certain)
            for name, found in _files_for(each.name, file.folders).items():
                if found not in seen and not _is_installed(name):
                    seen.add(found)
                    waiting.append((name, found, is_certain and each.is_certain))


def _imports_in(module: str, path: Path) -> Iterator[_Import]:
    """Yield the imports that may run in the file of a module, by their full names."""
    try:
        source = kept_code.read_bytes(path)
    except OSError:  # to import it says more
        return
    package = module if path.stem == "__init__" else module.rpartition(".")[0]
    for each in imports_in(source, with_calls=True):
        if each.place.never_runs or (each.place.is_fallback and package):
            continue
        try:
            name = importlib.util.resolve_name("." * each.level + each.dotted, package)
        except ImportError:  # it leads out of its package, which the import itself reports
            continue
        yield _Import(name, path, each.line, each.is_certain)


def _files_for(name: str, folders: Sequence[Path]) -> dict[str, Path]:
    """Return the files that Python runs to import `name` from these folders: its packages, and the module itself."""
    found: dict[str, Path] = {}
    parts = name.split(".")
    for count, part in enumerate(parts, 1):
        files = (file for folder in folders for file in (folder / part / "__init__.py", folder / f"{part}.py"))
        file = next(filter(kept_code.is_file, files), None)
        if file is None:  # folders without `__init__.py` make one package together
            folders = [folder / part for folder in folders]
            continue
        found[".".join(parts[:count])] = file
        folders = [file.parent] if file.stem == "__init__" else []
    return found


def _names_in(folder: Path) -> set[str]:
    """Return the names under which something in a folder might be imported."""
    names = {name.removesuffix(".py") for name in kept_code.names_in(folder)}
    return {name for name in names if name.isidentifier() and not name.startswith("__")}


def _is_installed(name: str) -> bool:
    """Return whether Python finds a module outside the users' folders, and so the same module in every process."""
    top = name.partition(".")[0]
    added = registry.added_folders()
    if top in sys.stdlib_module_names or top == registry.SHIPPED:
        return True
    if importlib.machinery.PathFinder.find_spec(top, [each for each in sys.path if Path(each) not in added]):
        return True
    finders = [each for each in sys.meta_path if "editable" in repr(each).lower()]  # of `pip install -e`
    return any(finder.find_spec(top, None) for finder in finders)


def _may_change_the_path(source: Path) -> bool:
    return any(word in kept_code.read_bytes(source) for word in (b"sys.path", b"addsitedir", b"import path"))
