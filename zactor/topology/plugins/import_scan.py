"""Finds the imports in a Python source, without running the source. An import within a function counts, too.

Each `Import` says under which conditions it runs, and the callers choose those that matter to them.
"""

from __future__ import annotations

import ast
import functools
import re
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

_NEVER_TRUE = ("TYPE_CHECKING", "typing.TYPE_CHECKING", "t.TYPE_CHECKING", "__name__ == '__main__'")
_IMPORTING_FUNCTIONS = ("import_module", "__import__")
_IMPORT_LINE = re.compile(rb"^[ \t]*(?:from[ \t]+(\w+)[\w.]*[ \t]+import\b|import[ \t]+([\w., \t]+))", re.MULTILINE)


class ImportPlace(NamedTuple):
    """Where an import stands in its source."""

    is_conditional: bool = False
    """Within an `if` or a `try`, so the module may be optional."""
    never_runs: bool = False
    """Within a block that no imported module runs, such as `if TYPE_CHECKING`."""
    is_fallback: bool = False
    """Within the `except` of relative imports, which is for a start as a script."""


class Import(NamedTuple):
    """One imported name. `from ..shop.rates import vat` has the `level` 2, the `module` shop.rates and the `name` vat.

    A plain `import` has no `name`. `is_certain`: the import is at the top level, and so runs whenever the source does.
    """

    module: str
    name: str
    level: int
    line: int
    place: ImportPlace
    is_certain: bool = False

    @property
    def dotted(self) -> str:
        """The longest name that may be a module, without leading dots: `name` may be a module, too."""
        return ".".join(filter(None, (self.module, self.name)))


@functools.lru_cache(maxsize=2_000)
def imports_in(source: bytes, *, with_calls: bool = False) -> tuple[Import, ...]:
    """Return the imports of a source, the outermost first. Invalid Python has none: to import it says more.

    `with_calls` adds the calls of `import_module` with a fixed text.
    """
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        return ()
    outermost = set(tree.body)
    found = []
    waiting: deque[tuple[ast.AST, ImportPlace]] = deque([(tree, ImportPlace())])
    while waiting:
        node, place = waiting.popleft()
        is_certain = node in outermost
        if isinstance(node, ast.Import):
            found += [Import(each.name, "", 0, node.lineno, place, is_certain) for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            module = node.module or ""
            found += [Import(module, each.name, node.level, node.lineno, place, is_certain) for each in node.names]
        elif isinstance(node, ast.Call) and (module := _imported_by(node)):
            found.append(Import(module, "", 0, node.lineno, place))
        for child in ast.iter_child_nodes(node):
            if with_calls or not isinstance(child, ast.expr):  # most nodes are expressions, which have no statement
                waiting.append((child, _place_of(child, node, place)))
    return tuple(found)


def top_level_names(source: bytes) -> Iterator[str]:
    """Yield the first word of each absolute import that begins a line, also within a text.

    This is for all files of a project: to parse them would take longer than all the rest of `up`.
    """
    for package, modules in _IMPORT_LINE.findall(source):
        for module in (package or modules).decode().split(","):
            yield from module.replace(".", " ").split()[:1]


def _place_of(child: ast.AST, parent: ast.AST, place: ImportPlace) -> ImportPlace:
    """Return the place of a node whose parent stands at `place`."""
    if not isinstance(parent, ast.If | ast.Try):
        return place
    if isinstance(parent, ast.If) and child in parent.body and is_never_true(parent.test):
        place = place._replace(never_runs=True)
    if isinstance(parent, ast.Try) and child in parent.handlers and all(map(_is_relative_import, parent.body)):
        place = place._replace(is_fallback=True)
    return place._replace(is_conditional=True)


def is_never_true(test: ast.expr) -> bool:
    """Return whether the test of an `if` is false in each module that is imported."""
    return isinstance(test, ast.Name | ast.Attribute | ast.Compare) and ast.unparse(test) in _NEVER_TRUE


def _is_relative_import(node: ast.stmt) -> bool:
    return isinstance(node, ast.ImportFrom) and node.level == 1


def _imported_by(call: ast.Call) -> str:
    """Return the module that a call such as `import_module("shop")` names in full; else ""."""
    called = getattr(call.func, "attr", None) or getattr(call.func, "id", None)
    if called not in _IMPORTING_FUNCTIONS or not call.args:
        return ""
    name = getattr(call.args[0], "value", None)
    return name if isinstance(name, str) and not name.startswith(".") else ""
