"""Gives the classes of the running script the names that they have in the processes of a topology.

Python calls the script `counter.py` by the name `__main__`, and each process of a topology imports the same file as
`counter`. Wire names, stored values and the keys of steps contain that name. So when a topology names the script's
file, the script is not imported a second time: its module is registered as `counter`, and its classes and functions are
renamed. The script's `__name__` stays. `zactor.values.storing.main_names` finds what was stored under the old names.
"""

from __future__ import annotations

import ast
import contextlib
import linecache
import sys
import traceback
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from zactor.actor import Actor
from zactor.errors import Failure, UserError, plugin_name
from zactor.message import UNSIGNED, Message
from zactor.values.storing.main_names import MAIN, candidates

_GUARD = 'put the call under `if __name__ == "__main__":`'

_READ_ARGUMENTS = ("argv", "parse_args", "parse_known_args")
"""The names by which a script usually reads its command line."""

_is_importing: ContextVar[bool] = ContextVar("is_importing", default=False)


def script_at(path: Path) -> ModuleType | None:
    """Return the module of the running script, if `path` is the script's file."""
    script = sys.modules.get(MAIN)
    with contextlib.suppress(OSError):  # a notebook has no file, and standard input is called "<stdin>"
        if path.samefile(getattr(script, "__file__", None) or ""):
            return script
    return None


def python_name_of(path: Path) -> Path:
    """Return the Python file of a running script that was started by another name, and any other path as it is.

    Raises `UserError` if the script has no such file.
    """
    if path.suffix == ".py" or str(path) != getattr(sys.modules.get(MAIN), "__file__", None):
        return path
    if path.resolve().suffix != ".py":  # it is no link, such as bin/shop to shop.py
        raise UserError(
            f"{path}: this script cannot be imported by the actors' processes; "
            "save it in a file whose name ends with .py"
        )
    return path.resolve()


def rename(module: ModuleType, old: str, new: str) -> None:
    """Rename the classes and functions that a module has defined as `old`. `sys.modules` must have both names.

    Actors go on taking the messages by their old wire names, too.
    """
    # Not `vars`, which would run the metaclasses of libraries, which may warn or fail.
    classes = [each for each in _subclasses(object) if type.__getattribute__(each, "__dict__").get("__module__") == old]
    for kind in classes:
        _rename_class(kind, old, new)
    for owner in (module, *classes):
        for function in (each for value in vars(owner).values() for each in _functions_in(value)):
            if function.__module__ == old:
                function.__module__ = new
    for kind in _subclasses(Actor):  # all actors, since one of another module may handle these messages
        kind._wires = {handler.message.wire: handler for handler in kind._handlers.values()} | kind._wires


def note_candidate(name: str, module: ModuleType) -> None:
    """Note that a module of kinds may once have run as a script: its actors then also take `__main__.Add`."""
    if candidates.get(name) is module:
        return
    candidates[name] = module
    for kind in list(vars(module).values()):
        if issubclass(type(kind), type) and issubclass(kind, Actor):
            for message, handler in kind._handlers.items():
                if message.__module__ == name and handler.message.wire == f"{plugin_name(name)}.{message.__name__}":
                    kind._wires.setdefault(f"{MAIN}.{message.__name__}", handler)


@contextlib.contextmanager
def as_script(module: ModuleType) -> Iterator[None]:
    """Let an imported module be `__main__`, as it was when it wrote a recording. Its classes keep these names."""
    before = sys.modules[MAIN]
    sys.modules[MAIN] = module
    rename(module, module.__name__, MAIN)
    module.__name__ = MAIN  # for the functions that its code makes later
    for name in [name for name, each in candidates.items() if each is module]:
        del candidates[name]
    try:
        yield
    finally:
        sys.modules[MAIN] = before


# --- the guard
@contextlib.contextmanager
def importing() -> Iterator[None]:
    """Mark a block in which zactor imports code of users."""
    before = _is_importing.set(True)
    try:
        yield
    finally:
        _is_importing.reset(before)


def check_not_importing() -> None:
    """Raise `UserError` while a kind's file is being imported, since each process would launch further processes."""
    if _is_importing.get():
        raise UserError(
            "zactor.launch is called whenever this file is imported, so each actor's process would launch more "
            f"processes; {_GUARD}"
        )


def check_guard() -> None:
    """Raise `UserError` if the script has reached its caller without any condition, as each import of it would.

    This spares the user the start of processes that can only fail in `check_not_importing`.
    """
    names = vars(sys.modules[MAIN])
    calls = [(frame.f_code, line) for frame, line in traceback.walk_stack(None) if frame.f_globals is names]
    if not calls or calls[-1][0].co_name != "<module>":  # another thread
        return
    if any("__name__" in code.co_names for code, _ in calls[:-1]):  # a function may have returned early
        return
    file = calls[-1][0].co_filename
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError):  # the file was saved again since the start
        return
    for condition in (each for each in ast.walk(tree) if isinstance(each, ast.If | ast.IfExp | ast.Match)):
        if any(condition.lineno <= line <= (condition.end_lineno or line) for _, line in calls):
            return
    if tree.body:
        raise UserError(
            f"{file}:{calls[-1][1]}: each process imports this file, and would call zactor.launch again; {_GUARD}"
        )


def warning_of_arguments() -> str:
    """Return a warning if the script reads its command line at each import, or else "". A node has another one."""
    file = getattr(sys.modules[MAIN], "__file__", None) or ""
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError):  # the file was saved again since the start
        return ""
    lines = [each.lineno for each in _names_at_import(tree) if _text_of(each) in _READ_ARGUMENTS]
    if not lines:
        return ""
    fix = 'read the arguments under `if __name__ == "__main__":`, and pass them on by launch(..., overrides=[...])'
    return f"{file}:{min(lines)}: each process runs this line again, and does not have the script's arguments; {fix}"


def _names_at_import(code: ast.AST) -> Iterator[ast.Name | ast.Attribute]:
    """Yield the names and attributes of a module that stand outside of functions and of the guard."""
    if isinstance(code, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
        return
    if isinstance(code, ast.If) and "__name__" in map(_text_of, _names_at_import(code.test)):
        return
    if isinstance(code, ast.Name | ast.Attribute):
        yield code
    for part in ast.iter_child_nodes(code):
        yield from _names_at_import(part)


def _text_of(name: ast.Name | ast.Attribute) -> str:
    return name.id if isinstance(name, ast.Name) else name.attr


# --- renaming
def _subclasses(root: type) -> list[Any]:
    found: dict[int, type] = {}  # by id, since a metaclass may take away the hash
    waiting = [root]
    while waiting:
        below: list[type] = type.__subclasses__(waiting.pop())
        for each in below:
            if id(each) not in found:
                found[id(each)] = each
                waiting.append(each)
    return list(found.values())


def _rename_class(kind: Any, old: str, new: str) -> None:
    first_line = vars(kind).get("__firstlineno__")
    type.__setattr__(kind, "__module__", new)
    if first_line is not None:  # Python 3.13 forgets it with the module, and `inspect` needs it
        type.__setattr__(kind, "__firstlineno__", first_line)
    if not issubclass(kind, Message | Failure) or vars(kind).get("wire") != f"{plugin_name(old)}.{kind.__name__}":
        return
    kind.wire = f"{plugin_name(new)}.{kind.__name__}"
    if issubclass(kind, Failure):
        kind._register()
    elif not kind._is_stream:
        kind.signed = UNSIGNED  # so that it is computed anew, with the new wire name


def _functions_in(value: object) -> Iterator[FunctionType]:
    """Yield a function and the functions that it wraps. No code of the value runs, since it may be a lazy proxy."""
    seen = set()
    while id(value) not in seen:
        seen.add(id(value))
        if type(value) is FunctionType:
            yield value
            value = vars(value).get("__wrapped__")
        elif type(value) is staticmethod or type(value) is classmethod:
            value = value.__func__
