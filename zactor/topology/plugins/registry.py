"""The registry finds the class for the name of a kind. It is the one place that knows where kinds come from.

There are four sources: the packages below `nodes`, installed distributions with an entry point in `zactor.nodes`, plain
files beside a topology (`./greeter.py:Greeter`), and any module that Python finds (`orders.order:Order`). The first two
have a dict `KINDS` from full names (`files.server`) to classes. The word before the dot is the name of the package or
of the entry point.

Two rules hold. Code that fails at import is shown with its file and line, and never hides the kinds of other packages.
And a file's module gets the name by which a program of the same project would import it, since the wire names of its
messages derive from this name: `greeter` for a single file, `shop.orders.worker` for a file in a package. Where both
names are possible, the module is found under both.

A folder without `__init__.py` counts as a package only for files that import relatively. So two files can get the same
name. If both have a failure class of the same name, an asker that knows both gets a plain `Refused`.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import importlib.util
import os
import pkgutil
import re
import sys
import traceback
from collections.abc import Callable, Iterable, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple, TypeAlias, TypeVar, cast

from zactor.actor import Actor, describe
from zactor.deploys.code import kept_code
from zactor.deploys.code.loaded_code import note_code, note_modules, note_package
from zactor.errors import UserError, is_own_module, other_plugin_name
from zactor.replication.statemachine import StateMachine
from zactor.topology.plugins import import_path, main_file, shipped, unimported
from zactor.topology.plugins.apart import before_import, import_failed
from zactor.topology.plugins.module_names import folders_for, module_names, needs_package
from zactor.units import Unit
from zactor.values.storing.main_names import MAIN, present_module, script_named
from zactor.values.texts.text import did_you_mean as did_you_mean

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

T = TypeVar("T")

SHIPPED = shipped.NAME
KINDS_GROUP = "zactor.nodes"
COMMANDS_GROUP = unimported.COMMANDS_GROUP
MODELS_GROUP = "zactor.models"
INVARIANTS_GROUP = "zactor.invariants"
JUDGES_GROUP = "zactor.judges"
MACHINES_GROUP = "zactor.machines"

WORD_LENGTH_MAX = 64
"""Most characters of a kind's name that an error quotes."""

_lent: dict[str, type[Actor]] = {}
_loaded: dict[Path, ModuleType] = {}

_bases: dict[Path, None] = {}
"""The folders of the topologies whose kinds this process has looked up, the latest last."""

_added: set[str] = set()
"""The folders of users' files that were added to `sys.path`."""

_OWN_FOLDER = str(Path(__file__).parents[2]) + os.sep
_MODULE_NAME = re.compile(r"[\w-]+")

_LIBRARY_FOLDER = str(Path(importlib.__file__).parent) + os.sep


def find(kind: str, base: Path | None) -> type[Actor]:
    """Return the class of a kind. A kind in a file is relative to the folder `base`.

    Raises `UserError` for an unknown kind, with the nearest name or the list of all kinds; for a file that cannot be
    used; and for code that fails, with its file and line.
    """
    if base is not None:
        _bases.pop(base, None)  # to move it to the end
        _bases[base] = None
    folder = None
    if kind in _lent:
        found = _lent[kind]
    elif is_file(kind):
        found, folder = _from_file(kind, base)
    elif is_by_class(kind):
        found = _from_module(kind, base)
    else:
        found = _from_plugins(kind)
    _guarded(f"the settings and links of kind {kind!r} cannot be read", folder, lambda: describe(found))
    if kind not in _lent:
        note_code(found, _project_of(kind, base, folder))
    return found


def find_beside(kind: str, base: Path, nodes: Iterable[tuple[str, str | Path]]) -> type[Actor]:
    """Do `find` for a workload, which must have the classes of `nodes`. Each node is a kind with its folder.

    If the nodes import their messages from the workload's file under another name, their module stands for that file
    from now on. A file with the kind of a node keeps its module, since the names of stored classes derive from that.
    """
    found = find(kind, base)
    if not is_file(kind):
        return found
    kinds = [find(name, Path(folder)) for name, folder in nodes]
    messages = [message for each in kinds for message in each._handlers]
    if any(each.__module__ == found.__module__ for each in (*kinds, *messages)):
        return found
    path, _ = file_and_project(kind.rpartition(":")[0], base)
    for name in dict.fromkeys(message.__module__ for message in messages):
        if (module := _imported(name, path)) is not None:
            _loaded[path] = module
            return find(kind, base)
    return found


def _project_of(kind: str, base: Path | None, folder: Path | None) -> Path | None:
    """Return the folder whose modules count as code of a kind. Only a kind in a file has a `folder`."""
    if base is None or os.path.isabs(kind):
        return folder
    absolute = os.path.abspath(base)
    return Path(os.path.commonpath([absolute, folder or absolute]))


def note_named(module: str) -> None:
    """Record the checksums of a module that a setting names, and of the other modules in the topology's folder."""
    note_package(_project_of(module, next(reversed(_bases), None), None), module)


def name_of(kind: type[Actor], project: Path | None = None) -> str | None:
    """Return the name by which the processes that this program launches find a class. None without a name.

    A class gets the name of its file if its module is named after that file and its packages: else its messages would
    have other names in other processes. Folders within `project` count as packages also without an `__init__.py`. Any
    other class gets the name of its module, if `sys.path` leads there. A class of the running script gets the name of
    its file here. Raises `UserError` if that file cannot be a module.
    """
    for name, known in _collect().kinds.items():
        if known is kind:
            return name
    module = sys.modules.get(kind.__module__)
    file = getattr(module, "__file__", None)
    if file is None or vars(module).get(kind.__name__) is not kind:  # it stands within another class, or a function
        return None
    path = Path(os.path.abspath(file))
    if not kept_code.is_file(path):  # standard input, or an archive
        return _by_module(kind, path)
    project = project if project in path.parents else None
    if module is main_file.script_at(path) and path.suffix == ".py":
        _load(path, project)  # renames the script's classes, so that they match those of the processes
    elif kind.__module__ not in module_names(path, project)[0]:
        return _by_module(kind, path)
    return f"{path}:{kind.__name__}"


def _by_module(kind: type[Actor], path: Path) -> str | None:
    """Return `module:Class` if the path of this program finds the class's file under that name; else None."""
    parts = kind.__module__.split(".")
    stem = path.parent if path.stem == "__init__" else path.with_suffix("")
    program = import_path.of_program()
    is_found = any(Path(folder, *parts) == stem for folder in (*program.before, *program.after))
    return f"{kind.__module__}:{kind.__name__}" if is_found and kind.__module__ != MAIN else None


def lend(kind: type[Actor]) -> str:
    """Register a class that only this process has, as in a notebook, and return its name. A later namesake wins."""
    name = f"{kind.__module__}:{kind.__qualname__}"
    _lent[name] = kind
    return name


def names() -> list[str]:
    """Return the sorted names of all usable kinds. `broken` lists the packages that cannot be imported."""
    return sorted(_collect().kinds)


def look_around() -> None:
    """Fill the caches of the packages that have kinds, without importing any. Forks then save this slow search."""
    _shipped()
    _entry_points(KINDS_GROUP)


def broken() -> dict[str, str]:
    """Return the import error of each plugin, a package with actor classes, that cannot be imported."""
    return _collect().errors


def commands() -> dict[str, str]:
    """Return the command groups of all plugins: each name with the `module:attribute` of a typer app, not imported."""
    return unimported.installed_commands() | unimported.shipped_commands()


def models() -> dict[str, str]:
    """Return the plugins' models for judging histories: each full name with its `module:attribute`."""
    return _announced("MODELS", MODELS_GROUP)


def invariants() -> dict[str, str]:
    """Return the plugins' invariants: each full name with its `module:attribute`."""
    return _announced("INVARIANTS", INVARIANTS_GROUP)


def judges() -> dict[str, str]:
    """Return the plugins' judges of histories: each full name with its `module:attribute`."""
    return _announced("JUDGES", JUDGES_GROUP)


def machines() -> dict[str, str]:
    """Return the plugins' state machines: each full name with its `module:attribute`."""
    return _announced("MACHINES", MACHINES_GROUP)


def machine(name: str) -> Callable[[], Any]:
    """Return a state machine's class: `kv.store`, `./file.py:Class` or `module:Class`. Raises `UserError`."""
    if is_file(name):
        made: Callable[[], Any] = class_beside(name, "state machine", _is_machine)
    elif shipped := _shipped_machine(name):
        made = load(shipped, None)
    else:
        where = name if ":" in name else _machines_found()[_machine_name(name)]
        made = load(where, None)
        if where == name and not _is_machine(made):
            raise UserError(f"{name} is not a valid state machine")
        note_named(where.partition(":")[0])  # `up` then notices a new version of the installed package
    return made


def _shipped_machine(name: object) -> str | None:
    """Return `module:attribute` of a machine that ships with zactor. Only the package in its name is imported."""
    plugin = name.partition(".")[0] if isinstance(name, str) else ""
    if plugin not in _shipped():
        return None
    machines: dict[object, str] = getattr(_shipped_module(plugin), "MACHINES", {})
    return machines.get(name)


@functools.cache
def _machines_found() -> dict[str, str]:
    """Return `machines()`, cached, since replicas may start again and again in one process."""
    return machines()


def _is_machine(value: Any) -> bool:
    parts = [part for part in vars(StateMachine) if not part.startswith("_")]
    has_parts = isinstance(value, type) and value is not StateMachine and all(hasattr(value, part) for part in parts)
    return has_parts or (isinstance(value, type) and bool(getattr(value, "__zactor_calls__", None)))


def _machine_name(name: object) -> str:
    if isinstance(name, str) and (":" in name or is_file(name) or _shipped_machine(name)):
        machine(name)
        return name
    known = _machines_found()
    if not isinstance(name, str) or name not in known:
        near = did_you_mean(name, known) if isinstance(name, str) else ""
        raise UserError(f"there is no state machine {name!r}.{near} There are: {', '.join(sorted(known))}")
    return name


MachineName: TypeAlias = Annotated[str, Unit("the name of a state machine, or ./file.py:Class", _machine_name, str)]
"""The type of a setting that names a `StateMachine`. zactor refuses a topology that gives an unknown name."""


def load(where: str, base: Path | None) -> Any:
    """Import and return the object that `where` names, in the form `module:attribute` or `./file.py:name`.

    The path of a file is relative to the folder `base`. Raises `UserError` if the object cannot be loaded.
    """
    if is_file(where):
        found, _path = _in_file(where, base, "class or function", callable)
        return found
    module, _, attribute = where.partition(":")
    package, plugin, *_ = [*module.split("."), ""]
    if module not in sys.modules and package != "zactor" and not (package == SHIPPED and plugin in _shipped()):
        before_import()
    return _guarded(f"{where} cannot be loaded", None, lambda: getattr(importlib.import_module(module), attribute))


def class_beside(name: str, what: str, is_one: Callable[[Any], bool]) -> Any:
    """Import the class that a setting names as `./file.py:Class`. Raises `UserError` unless `is_one(class)` is true.

    `what` names the expected sort of class in errors. A relative file is searched beside the topologies whose kinds
    this process has looked up.
    """
    file = name.rpartition(":")[0]
    bases = [*reversed(_bases)]
    having = [each for each in bases if kept_code.is_file(each / file)]
    base = next(iter(having or bases), None)  # without the file, the error names the latest topology's folder
    found, path = _in_file(name, base, what, is_one)
    if not is_one(found):
        raise UserError(f"{name.rpartition(':')[2]!r} in {path} is not a valid {what}")
    note_modules(None if base is None else Path(os.path.abspath(base)))
    return found


# --- packages below `nodes`, and installed distributions
def _announced(table: str, group: str) -> dict[str, str]:
    """Merge the dict `table` of each shipped package with the entry points in `group`. Shipped names win.

    A package that cannot be imported is skipped; `broken` says why.
    """
    found: dict[str, str] = {}
    for plugin in _shipped():
        with contextlib.suppress(UserError):
            found |= getattr(_shipped_module(plugin), table, {})
    for entry_point in _entry_points(group):
        found.setdefault(entry_point.name, entry_point.value)
    return found


def _entry_points(group: str) -> tuple[EntryPoint, ...]:
    """Return the entry points of other distributions. They are cached until a package is installed or removed."""
    return _announced_in(group, tuple([(folder, _changed_ns(folder)) for folder in sys.path]))


@functools.cache
def _announced_in(group: str, _folders: tuple[tuple[str, int], ...]) -> tuple[EntryPoint, ...]:
    from importlib.metadata import entry_points  # slow to import, and not needed for a shipped kind

    return tuple(entry_points(group=group))  # `_folders` is only a part of the cache's key


def _changed_ns(folder: str) -> int:
    try:
        return os.stat(folder or ".").st_mtime_ns
    except OSError:
        return 0


def _shipped() -> tuple[str, ...]:
    folders = shipped.folders()
    return _packages_in(tuple([(folder, _changed_ns(folder)) for folder in folders]))


@functools.cache
def _packages_in(folders: tuple[tuple[str, int], ...]) -> tuple[str, ...]:
    return tuple([module.name for module in pkgutil.iter_modules([folder for folder, _ in folders]) if module.ispkg])


def _shipped_module(plugin: str) -> ModuleType:
    origin = f"{SHIPPED}.{plugin}"
    return _guarded(f"{origin} cannot be imported", None, lambda: importlib.import_module(origin))


def _tables(plugin: str) -> Iterable[tuple[str, Any]]:
    """Yield the origin and the `KINDS` of each package that has the name `plugin`."""
    if plugin in _shipped():
        yield f"{SHIPPED}.{plugin}", getattr(_shipped_module(plugin), "KINDS", {})
    for entry_point in (each for each in _entry_points(KINDS_GROUP) if each.name == plugin):
        if entry_point.module not in sys.modules:
            before_import()
        yield entry_point.value, _guarded(f"{entry_point.value} cannot be imported", None, entry_point.load)


def _kinds_of(plugin: str) -> dict[str, type[Actor]]:
    """Return a plugin's kinds; {} for an unknown plugin. Raises `UserError` for failing code or a wrong `KINDS`."""
    found: dict[str, type[Actor]] = {}
    for origin, table in _tables(plugin):
        if not isinstance(table, dict):
            raise UserError(
                f"the variable KINDS of {origin} must be a dict that maps names to Actor classes, but it is a "
                f"{type(table).__name__}"
            )
        for name, kind in table.items():
            if not (isinstance(name, str) and name.startswith(f"{plugin}.") and _is_kind(kind)):
                raise UserError(
                    f"the dict KINDS of {origin} has an invalid entry {name!r}: each key must begin with '{plugin}.', "
                    "and each value must be an Actor class"
                )
            if found.setdefault(name, kind) is not kind:
                raise UserError(f"two packages define the kind {name!r}; uninstall {origin} or the other package")
    return found


class _AllKinds(NamedTuple):
    """The usable kinds by name, and the error of each plugin that cannot be imported."""

    kinds: dict[str, type[Actor]]
    errors: dict[str, str]


def _collect() -> _AllKinds:
    installed = (entry_point.name for entry_point in _entry_points(KINDS_GROUP))
    kinds: dict[str, type[Actor]] = {}
    unusable: dict[str, str] = {}
    for plugin in dict.fromkeys([*_shipped(), *installed]):
        try:
            kinds |= _kinds_of(plugin)
        except UserError as error:
            unusable[plugin] = str(error)
    return _AllKinds(kinds, unusable)


def _from_plugins(kind: str) -> type[Actor]:
    found = _kinds_of(kind.partition(".")[0]).get(kind)
    if found is not None:
        return found
    known, unusable = _collect()
    module, _, name = kind.rpartition(".")
    # The kinds of one plugin are all similar by their prefix, so among these only the rest counts.
    siblings = {each: each.removeprefix(f"{module}.") for each in known if each.startswith(f"{module}.")}
    unlike = {each for each, rest in siblings.items() if not did_you_mean(name, [rest])}
    hint = did_you_mean(kind, known.keys() - unlike)
    if not hint and module and name[:1].isupper():
        hint = f" Separate the module and the class with a colon: {f'{module}:{name}'[:WORD_LENGTH_MAX]}"
    if not hint:
        hint = f" The kinds are: {', '.join(sorted(known)) or 'none'}."
        hint += "".join(f" Not usable: {why}." for why in unusable.values())
    raise UserError(f"there is no kind {kind[:WORD_LENGTH_MAX]!r}.{hint}")


# --- modules
def is_by_class(kind: str) -> bool:
    """Return whether a kind names a class directly, in a file or a module, and not by a name from `KINDS`."""
    return ":" in kind or is_file(kind)


def _from_module(kind: str, base: Path | None) -> type[Actor]:
    """Import the class that `module:Class` names. Raises `UserError`."""
    module, _, name = kind.partition(":")
    shown = kind[:WORD_LENGTH_MAX]
    if module == "__main__" or "<locals>" in name:  # see `lend`
        hint = "name a class by its file, as in ./greeter.py:Greeter"
        raise UserError(
            f"the actor class {shown!r} exists only in the program that defined it, so other processes cannot import "
            f"it; {hint}"
        )
    if not all(part.isidentifier() for part in (*module.split("."), name)):
        raise UserError(
            f"{shown!r} is not a valid reference to a class; expected the form orders.order:Order, "
            "or ./greeter.py:Greeter"
        )
    before_import()
    if (script := _script_of(module)) is not None and module not in sys.modules:
        _take_script([module], script)
    try:
        imported = _guarded(f"{module} cannot be imported", None, lambda: importlib.import_module(module))
    except UserError as error:
        missing = error.__cause__.name if isinstance(error.__cause__, ModuleNotFoundError) else None
        if missing is None or not f"{module}.".startswith(f"{missing}."):  # the module is there, and its code fails
            raise
        raise UserError(missing_module(module, missing, name, base)) from None
    if not is_own_module(module):
        main_file.note_candidate(module, imported)
    found = _guarded(f"{kind} cannot be loaded", None, lambda: getattr(imported, name, None))
    if found is None:
        here = [word for word, value in vars(imported).items() if _is_kind(value) and not _is_zactors(value)]
        listed = f" It has: {', '.join(sorted(here)) or 'no Actor'}."
        raise UserError(f"there is no {name!r} in the module {module}.{did_you_mean(name, here) or listed}")
    if not _is_kind(found):
        raise UserError(f"{name!r} in the module {module} is not a subclass of Actor")
    return cast("type[Actor]", found)


def _script_of(module: str) -> ModuleType | None:
    """Return the running script if `module` names it, as after `python app.py` or `python -m shop.app`."""
    script = sys.modules.get(MAIN)
    return script if getattr(getattr(script, "__spec__", None), "name", None) == module else script_named(module)


def _is_zactors(kind: type) -> bool:
    """Return whether a class is a base of zactor, such as `Workflow`, which a user's module has only imported."""
    return kind.__module__.startswith("zactor.")


# --- files
def readme_of(kind: type) -> tuple[str, Path] | None:
    """Return the README nearest to a kind's module within its packages, with the package as a path."""
    file = sys.modules[kind.__module__].__file__
    packages = kind.__module__.split(".")[:-1]
    for up, folder in enumerate(Path(file).parents[: max(1, len(packages) - 1)] if file else ()):
        if (folder / "README.md").is_file():
            return "/".join(packages[: len(packages) - up]), folder / "README.md"
    return None


def is_file(name: str) -> bool:
    """Return whether a name refers to a plain file, as `./greeter.py:Greeter` does, also if the class is missing."""
    return names_class(name) or name.startswith((".", "/"))


def names_class(value: object) -> bool:
    """Return whether a value, such as a setting, is a text of the form `file.py:Name`."""
    return isinstance(value, str) and ".py:" in value


def _from_file(kind: str, base: Path | None) -> tuple[type[Actor], Path]:
    """Import the class that `./file.py:Class` names. Return the class, and the folder of the file.

    The class's handlers also get the wire names that their messages would have under the module's other name.
    """
    found, path = _in_file(kind, base, "Actor", _is_kind)
    if not _is_kind(found):
        raise UserError(f"{kind.rpartition(':')[2]!r} in {path} is not a subclass of Actor")
    assert issubclass(found, Actor)
    for handler in found._handlers.values():
        # A program that imports the file in the other way has another name for its messages.
        other = f"{other_plugin_name(handler.message.__module__)}.{handler.message.__name__}"
        found._wires.setdefault(other, handler)
    return found, path.parent


def _in_file(reference: str, base: Path | None, what: str, wanted: Callable[[Any], bool]) -> tuple[Any, Path]:
    """Import `file.py:name`. Return the object and the file's path. For a wrong name, the error lists the `wanted`
    names.
    """
    file, colon, name = reference.rpartition(":")
    if not colon or not file.endswith(".py") or not name:
        raise UserError(f"{reference!r} must name a file and a class; expected the form ./greeter.py:Greeter")
    if base is None and not os.path.isabs(file):
        raise UserError(
            f"cannot find {reference!r}: the path is relative to a topology's folder, but no topology file is in use; "
            "give an absolute path"
        )
    path, project = file_and_project(file, base or Path())
    module = _load(path, project)
    found = getattr(module, name, None)
    if found is None:
        own = present_module(module.__name__)
        here = [word for word, value in vars(module).items() if wanted(value) and value.__module__ == own]
        listed = f" It has: {', '.join(sorted(here))}." if here else f" The file defines no {what}."
        if re.search(rf"^\s+class {re.escape(name)}\b".encode(), kept_code.read_bytes(path), re.MULTILINE):
            listed += f" Define {name} at the top level, outside of functions and of `if __name__ == ...`."
        raise UserError(f"there is no {name!r} in {path}.{did_you_mean(name, here) or listed}")
    return found, path


def module_of(file: Path) -> ModuleType:
    """Import a file as a topology in its folder does for a kind `./file.py:Class`. Raises `UserError`."""
    return _load(*file_and_project(file.name, file.parent))


def file_and_project(file: str, base: Path) -> tuple[Path, Path | None]:
    """Return the absolute path of a file, and for a relative file the nearest folder that holds both it and `base`."""
    path = Path(os.path.abspath(base / file))
    return path, None if os.path.isabs(file) else Path(os.path.commonpath([os.path.abspath(base), path.parent]))


def added_folders() -> tuple[Path, ...]:
    """Return the folders that `sys.path` has for the users' files that were imported so far, in their order."""
    return tuple(Path(folder) for folder in sys.path if folder in _added)


def check_file(file: Path) -> None:
    """Raise `UserError` if a Python file is missing, or has a name that no module can have."""
    path = Path(os.path.abspath(file))
    # Not Path.is_file, which raises for a name that is too long.
    if not kept_code.is_file(path):
        raise UserError(missing_file(path))
    if not (path.stem.isidentifier() or _MODULE_NAME.fullmatch(path.stem)):
        raise UserError(f"{str(path)!r} cannot be imported: use a file name with only letters, digits, _ and -")


def _load(path: Path, project: Path | None) -> ModuleType:
    """Import a file, or return its module from an earlier import. Its folders are added to `sys.path` for good.

    `project` is the folder that holds the file and its topology.
    """
    check_file(path)
    known = _loaded.get(path)
    if known is None or sys.modules.get(known.__name__) is not known:
        known = _loaded[path] = _find_or_import(path, *module_names(path, project), project)
        main_file.note_candidate(present_module(known.__name__), known)
    return known


def _find_or_import(path: Path, names: tuple[str, ...], root: Path, project: Path | None) -> ModuleType:
    """Return the module of a file, imported under the first of `names` that no other module has taken."""
    # The script was renamed already, by `_take_script`.
    if present_module(MAIN) != MAIN and (script := main_file.script_at(path)) is not None:
        return script
    for name in names:
        if (known := _imported(name, path)) is not None:
            return known
    before_import()
    for folder in map(str, folders_for(path, root, project)):
        if folder not in sys.path:
            # At the end: a neighbour of the file must not hide a module of Python.
            sys.path.append(folder)
            _added.add(folder)
            import_path.added[folder] = 1
    holders = {name: _holder(name, path, root) for name in names}
    free = [name for name, holder in holders.items() if holder is None]
    what = f"{path.name} cannot be imported"
    top = names[0].partition(".")[0]
    if names[0] not in free:
        other = f"there is already a module {top!r} ({holders[names[0]]})"
        if not free:
            raise UserError(f"{path}: cannot import this file, because {other}; rename the file")
        what += (
            f" as part of its package, because {other}; rename the folder {top!r}. Importing the file by "
            "itself also failed"
        )
    return _guarded(what, root, lambda: _execute(free, path))


def _holder(name: str, path: Path, root: Path) -> str | None:
    """Return the origin of another module that has taken a file's module name or its outermost package; or None."""
    top, dot, _ = name.partition(".")
    if shipped.is_shared(name, str(root / top)):
        return None
    taken = sys.modules.get(top)
    if getattr(taken, "__name__", top).endswith(f".{top}"):
        return None  # the second name of another file
    spec = importlib.util.find_spec(top) if taken is None else getattr(taken, "__spec__", None)
    if spec is None:
        return None if taken is None else "made by hand"
    folders = list(spec.submodule_search_locations or ())
    if dot:
        is_own = any(kept_code.is_same(folder, root / top) for folder in folders)
    else:
        # A folder without __init__.py hides nothing, unless something in it was imported.
        is_own = _is_made_from(spec, path) or (spec.origin is None and taken is None)
    return None if is_own else spec.origin or ", ".join(folders)


def _execute(names: Sequence[str], path: Path) -> ModuleType:
    """Import a file under the first of `names`, and register the module under the other names, too."""
    packages = {name: name.rpartition(".")[0] for name in names if "." in name}
    for name, package in packages.items():
        importlib.import_module(package)
        if package == SHIPPED:
            shipped.prepare(name)
    for name in names:
        if (known := _imported(name, path)) is not None:  # by its package
            return known
    if (script := main_file.script_at(path)) is not None:
        return _take_script(names, script)
    # A module with the name of its file alone gets its package as `python -m` gives it to `__main__`: by the spec.
    is_alone = bool(packages) and names[0] not in packages
    whole = next(iter(packages)) if is_alone and needs_package(path) else names[0]
    spec = importlib.util.spec_from_file_location(whole, path, loader=SourceFileLoader(names[0], str(path)))
    assert spec is not None, "a name that ends in .py has a loader"
    assert spec.loader is not None, "a name that ends in .py has a loader"
    module = importlib.util.module_from_spec(spec)
    module.__name__ = names[0]
    # Before it runs: type hints of its classes are looked up in sys.modules while they are made.
    sys.modules.update(dict.fromkeys(names, module))
    try:
        spec.loader.exec_module(module)
    except BaseException:
        for name in names:
            sys.modules.pop(name, None)
        raise
    for name, package in packages.items():
        setattr(sys.modules[package], name.rpartition(".")[2], module)
    return module


def _take_script(names: Sequence[str], script: ModuleType) -> ModuleType:
    """Register the running script under `names`, in place of an import, and give its classes the first name."""
    sys.modules.update(dict.fromkeys(names, script))
    for package, _, stem in (name.rpartition(".") for name in names if "." in name):
        setattr(sys.modules[package], stem, script)
    if present_module(MAIN) == MAIN:
        main_file.rename(script, MAIN, names[0])
        main_file.note_candidate(names[0], script)
    return script


def _imported(name: str, path: Path) -> ModuleType | None:
    """Return the imported module of this name, if it was made from the file `path`; else None."""
    module = sys.modules.get(name)
    return module if _is_made_from(getattr(module, "__spec__", None), path) else None


def _is_made_from(spec: ModuleSpec | None, path: Path) -> bool:
    origin = None if spec is None else spec.origin
    return origin is not None and kept_code.is_same(origin, path)


# --- the code of others
def _is_kind(value: Any) -> bool:
    return isinstance(value, type) and issubclass(value, Actor) and value is not Actor


imported_modules: set[str] = set()
"""The modules that the code of users or plugins has brought into this process while it was loaded."""


def _guarded(what: str, folder: Path | None, run: Callable[[], T]) -> T:
    """Run code of users or plugins. An exception becomes a `UserError` that begins with `what`, and names the line."""
    before = set(sys.modules)
    try:
        with main_file.importing():
            found = run()
        imported_modules.update(sys.modules.keys() - before)
        return found
    # A file that calls sys.exit() when imported is as wrong as one that raises.
    except (Exception, SystemExit) as error:
        text = error.msg if isinstance(error, SyntaxError) else str(error)
        place = place_of(error, folder)
        if "cannot contain null bytes" in text:  # Windows PowerShell writes UTF-16, which Python does not read
            text += "; if the file is UTF-16, save it as UTF-8"
        if text == "Extra positional arguments provided":  # of msgspec; a check of our own would slow each message
            text += "; write class Add(Message[int]), with square brackets, and give fields by keyword: Add(amount=2)"
        import_failed(text)
        raise UserError(f"{what}: {place}{type(error).__name__}: {text}") from error


def place_of(error: BaseException, folder: Path | None = None) -> str:
    """Return `file:line: ` of the innermost frame in `folder`, or else outside of zactor; or ""."""
    if isinstance(error, SyntaxError) and error.filename is not None:
        return f"{error.filename}:{error.lineno}: "
    frames = [
        frame
        for frame in traceback.extract_tb(error.__traceback__)
        if not frame.filename.startswith((_OWN_FOLDER, "<frozen", _LIBRARY_FOLDER))
    ]
    beside = [frame for frame in frames if folder is not None and folder in Path(frame.filename).parents]
    chosen = (beside or frames)[-1:]
    return "".join(f"{frame.filename}:{frame.lineno}: " for frame in chosen)


def missing_module(module: str, missing: str, name: str, base: Path | None) -> str:
    """Return the error for the kind `module:name`. `missing` is the module itself, or a missing package above it.

    `base` is the folder of the topology: people put files there, and then name them like modules.
    """
    text = f"there is no module {missing!r}"
    file = f"{module.replace('.', '/')}.py"
    if base is not None and os.path.isfile(base / file):
        return f"{text} in this Python; for the file beside the topology write ./{file}:{name}"
    package, dot, last = missing.rpartition(".")
    folders = getattr(sys.modules.get(package), "__path__", []) if package else None
    there = [each.name for each in pkgutil.iter_modules(folders)]
    if did_you_mean(last, there):
        rest = module.removeprefix(missing)
        return f"{text}.{did_you_mean(module, [f'{package}{dot}{each}{rest}' for each in there])}"
    if package:
        return f"{text}. {package} has: {', '.join(sorted(there)) or 'no modules'}."
    return f"{text}: install its package for {sys.executable}, or name a file, as in ./{file}:{name}"


def missing_file(path: Path) -> str:
    """Return the error for a kind whose file is not there."""
    text = f"there is no file {str(path)!r}"
    try:
        there = [name.removesuffix(".py") for name in os.listdir(path.parent) if name.endswith(".py")]
    except (OSError, ValueError):
        return text
    if not did_you_mean(path.stem, there):  # without the suffix, which makes all short names look alike
        return text
    return f"{text}.{did_you_mean(path.name, [f'{name}.py' for name in there])}"
