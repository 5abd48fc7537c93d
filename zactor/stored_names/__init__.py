"""The names under which zactor's own classes and functions are stored, wherever their modules lie today.

State, histories, shapes, exceptions, recordings and messages name a class by a module and a qualified name, and the
idempotency key of a step depends on the module of its function. These names must never change. So each writer asks
`stored_name`, and each reader asks `present_name`. Both follow `table.py`.
"""

import functools
import importlib.util

from zactor.stored_names.table import ALIASES, PLACES

_SHIPPED_FOLDER = __file__.rsplit("/", 3)[0] + "/nodes/"


def _paths(table: dict[tuple[str, str], str]) -> dict[str, str]:
    """Return the rows of a table as pairs of dotted paths."""
    paths = {}
    for (left, right), names in table.items():
        for each in names.split():
            name, _, other = each.partition("=")
            paths[f"{left}.{name}"] = f"{right}.{other or name}"
    return paths


PRESENT_PATHS = _paths(PLACES)
STORED_PATHS = {present: stored for stored, present in PRESENT_PATHS.items()}
WRITTEN_PATHS = _paths(ALIASES)


@functools.lru_cache(maxsize=4096)
def stored_name(module: str, name: str) -> tuple[str, str]:
    """Return the module and the qualified name to write for a class or a function. Those of users stay as they are."""
    return _translated(STORED_PATHS, module, name)


def stored_name_of(kind: type) -> tuple[str, str]:
    """Return the module and the qualified name to write for a class."""
    return stored_name(kind.__module__, kind.__qualname__)


def stored_path_of(kind: type) -> str:
    """Return the stored name of a class as one text, such as `shop:Order`."""
    return ":".join(stored_name(kind.__module__, kind.__qualname__))


@functools.lru_cache(maxsize=4096)
def present_name(module: str, name: str) -> tuple[str, str]:
    """Return the module and the qualified name that a stored class or function has today."""
    return _translated(PRESENT_PATHS, *_translated(WRITTEN_PATHS, module, name))


def _translated(paths: dict[str, str], module: str, name: str) -> tuple[str, str]:
    outer, dot, inner = name.partition(".")
    if path := paths.get(f"{module}.{outer}"):
        other_module, _, outer = path.rpartition(".")
    else:
        other_module = paths.get(module, module)
    other = other_module, f"{outer}{dot}{inner}"
    return (module, name) if other == (module, name) or _is_of_user(module) else other


def _is_of_user(module: str) -> bool:
    """Return whether a module lies in a user's own package, such as `nodes.files`, which hides that of zactor."""
    top, _, rest = module.partition(".")
    spec = importlib.util.find_spec(f"nodes.{rest.partition('.')[0]}") if top == "nodes" else None
    return spec is not None and not (spec.origin or "").startswith(_SHIPPED_FOLDER)
