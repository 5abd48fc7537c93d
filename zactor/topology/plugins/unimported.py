"""Finds the commands of plugins, and their lines of help, by reading source files instead of importing them.

`zactor --help` lists the commands of all plugins, and `zactor kv` must find its command. Importing every kind would
take several times as long as the command itself, and would run code that nobody asked for.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import os
import re
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec
from pathlib import Path

from zactor import seams
from zactor.topology.plugins import shipped

COMMANDS_GROUP = "zactor.commands"


def platform_commands() -> dict[str, str]:
    """Return the commands of the platform, such as those for workflows: each name with its `module:attribute`."""
    found: dict[str, str] = {}
    for plugin in seams.PLUGINS:
        with contextlib.suppress(ImportError):  # the core runs without the plugin
            found |= _literal_commands(_source_of(plugin).decode()) or {}
    return found


def shipped_commands() -> dict[str, str]:
    """Return the commands of the packages below `nodes`: each name with the `module:attribute` of its typer app."""
    found: dict[str, str] = {}
    for folder in shipped.folders():
        for file in sorted(Path(folder).glob("*/__init__.py")):
            found |= _commands_in(file)
    return found


def installed_commands() -> dict[str, str]:
    """Return the commands that installed packages announce as entry points, in the form of `shipped_commands`."""
    from importlib.metadata import entry_points  # slow to import, and not needed to find a shipped command

    found: dict[str, str] = {}
    for entry_point in entry_points(group=COMMANDS_GROUP):
        found.setdefault(entry_point.name, entry_point.value)
    return found


def help_of(where: str) -> str | None:
    """Return the help of the typer app `module:attribute`, or None if its source does not have it as plain text.

    As in typer, that is the app's `help=`, or else the docstring of its callback, or of its only command.
    """
    module, _, app = where.partition(":")
    try:
        statements = ast.parse(_source_of(module)).body
    except (OSError, ImportError, SyntaxError, ValueError):  # a call of the command reports it
        return None
    for statement in statements:
        match statement:
            case ast.Assign([ast.Name(name)], ast.Call(keywords=keywords)) if name == app:
                for keyword in keywords:
                    if keyword.arg == "help" and isinstance(keyword.value, ast.Constant):
                        return str(keyword.value.value)
    functions = [*_decorated(statements, app, "callback")] or [*_decorated(statements, app, "command")]
    return ast.get_docstring(functions[0]) if len(functions) == 1 else None


def _commands_in(file: Path) -> dict[str, str]:
    """Return `COMMANDS` of a package below `nodes`. Only a package that computes this table is imported."""
    source = file.read_text(errors="replace")
    if "COMMANDS" not in source:
        return {}
    if (written := _literal_commands(source)) is not None:
        return written
    try:
        return dict(getattr(importlib.import_module(f"{shipped.NAME}.{file.parent.name}"), "COMMANDS", {}))
    except (Exception, SystemExit):  # `zactor kinds` and `zactor doctor` say why a package cannot be imported
        return {}


def _literal_commands(source: str) -> dict[str, str] | None:
    """Return the table `COMMANDS` in a module's source, or None if the module does not write it as one literal."""
    written = re.search(r"^COMMANDS = (\{.*?\})$", source, re.DOTALL | re.MULTILINE)
    if written is not None and source.count("COMMANDS") == 1:
        with contextlib.suppress(ValueError, SyntaxError):
            return dict(ast.literal_eval(written[1]))
    return None


def _source_of(module: str) -> bytes:
    """Return the source of a module. Unlike `importlib.util.find_spec`, this does not import the packages above it."""
    parts = module.split(".")
    folders = None
    spec = None
    for count in range(1, len(parts) + 1):
        spec = _spec_of(".".join(parts[:count]), folders)
        folders = list(spec.submodule_search_locations or ())
    if spec is None or spec.origin is None or not os.path.isfile(spec.origin):
        raise ImportError(module)
    return Path(spec.origin).read_bytes()


def _spec_of(module: str, folders: list[str] | None) -> ModuleSpec:
    if module == shipped.NAME:
        spec = ModuleSpec(module, None)
        spec.submodule_search_locations = list(shipped.folders())
        return spec
    for finder in sys.meta_path:
        with contextlib.suppress(KeyError):  # a folder without __init__.py looks for its parent in sys.modules
            if (found := finder.find_spec(module, folders)) is not None:
                return found
    raise ImportError(module)


def _decorated(statements: list[ast.stmt], app: str, decorator: str) -> Iterator[ast.FunctionDef]:
    """Yield the functions that stand below `@app.decorator(...)`."""
    for statement in statements:
        if isinstance(statement, ast.FunctionDef):
            calls = [each.func for each in statement.decorator_list if isinstance(each, ast.Call)]
            if f"{app}.{decorator}" in map(ast.unparse, calls):
                yield statement
