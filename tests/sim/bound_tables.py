"""Where the source uses each tiny bound.

The syntax trees are a second opinion: `zactor.sim.bounds` itself only matches patterns in the text.
"""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator
from importlib.util import resolve_name
from typing import NamedTuple

from tests.support.trials import ROOT
from zactor.stored_names import present_name


class BoundUse(NamedTuple):
    """A place where `module` reads `name`: a bound, an import of it, or a number that is computed from it.

    `around` has the nodes of the syntax tree that contain the name, from the name itself up to the module.
    """

    module: str
    name: str
    around: tuple[ast.AST, ...]

    @property
    def is_compared(self) -> bool:
        outer = self.around[1]
        return isinstance(outer, ast.Compare) or (isinstance(outer, ast.Call) and ast.unparse(outer.func) == "min")

    @property
    def is_read_by_each_call(self) -> bool:
        """Whether the name stands in the body of a function. Defaults and annotations are outside of it."""
        if any(isinstance(each, ast.Lambda) for each in self.around):
            return True
        pairs = zip(self.around, self.around[1:], strict=False)
        return any(
            isinstance(outer, ast.FunctionDef | ast.AsyncFunctionDef) and each in outer.body for each, outer in pairs
        )

    @property
    def computes(self) -> str:
        """The constant that is computed here by plain arithmetic, or ""."""
        _, *formula, statement, _ = self.around
        is_formula = isinstance(statement, ast.Assign) and all(isinstance(each, ast.BinOp) for each in formula)
        return statement.targets[0].id if is_formula else ""


def uses_of(bound: str) -> Iterator[BoundUse]:
    """Yield the uses of a bound in all of the product, also through imports and computed constants."""
    module, name = present_name(*bound.rsplit(".", 1))
    for around in _names_in(module).get(name, ()):
        use = BoundUse(module, name, around)
        yield use
        if use.computes:
            yield from uses_of(f"{module}.{use.computes}")
    for other, text in _texts().items():
        if name in text and other != module:
            imports = _imports_in(other)
            if (module, name) in imports:
                yield from uses_of(f"{other}.{imports[module, name]}")
            if (stem := imports.get(tuple(module.rsplit(".", 1)))) is not None:
                yield from (BoundUse(module, name, each) for each in _names_in(other).get(f"{stem}.{name}", ()))


@functools.cache
def _texts() -> dict[str, str]:
    files = [*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")]
    return {".".join(file.relative_to(ROOT).with_suffix("").parts): file.read_text() for file in files}


@functools.cache
def _tree_of(module: str) -> ast.Module:
    return ast.parse(_texts()[module])


@functools.cache
def _imports_in(module: str) -> dict[tuple[str, str], str]:
    """Return the names under which a module has what it imports at its top, by their modules and names there."""
    return {
        (resolve_name("." * node.level + (node.module or ""), module.rpartition(".")[0]), each.name): each.asname
        or each.name
        for node in _tree_of(module).body
        if isinstance(node, ast.ImportFrom)
        for each in node.names
    }


@functools.cache
def _names_in(module: str) -> dict[str, list[tuple[ast.AST, ...]]]:
    """Return the places where a module reads a name in capitals, as `NAME` or as `module.NAME`."""
    found: dict[str, list[tuple[ast.AST, ...]]] = {}
    places: list[tuple[ast.AST, ...]] = [(_tree_of(module),)]
    for around in places:
        node = around[0]
        is_constant = getattr(node, "id", "").isupper() or getattr(node, "attr", "").isupper()
        if is_constant and isinstance(node.ctx, ast.Load):
            found.setdefault(ast.unparse(node), []).append(around)
        places += [(child, *around) for child in ast.iter_child_nodes(node)]
    return found
