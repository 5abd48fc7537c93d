"""Tells from their sources whether two modules differ in something that a third one uses.

A name gets its value from the statements that define it, and from code that runs at the import and reaches it, such as
`init()` or a decorator with a registry. The names that such code reaches form one group. Each group is visited once, so
the cost grows only with the length of the sources.
"""

from __future__ import annotations

import ast
import builtins
import functools
import sys
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from zactor.plugins.import_scan import is_never_true

_Graph = Mapping[Hashable, Iterable[Hashable]]


class _Step(NamedTuple):
    """A statement. `versions`: for each name that it reads at the import, how many steps that name has had by then."""

    dump: str
    versions: dict[str, int]


@dataclass(eq=False)
class _Group:
    """The statements that define or may change a group of names, in their order, and the names that they use."""

    steps: list[_Step] = field(default_factory=list)
    uses: set[str] = field(default_factory=set)


def uses_a_difference(importer: bytes, own: bytes, other: bytes) -> bool:
    """Return whether `importer` uses a name, also through other names, that `own` and `other` do not define alike.

    A source that cannot be parsed counts as different.
    """
    try:
        named = set(_identifiers(ast.parse(importer)))
        owns, others = _groups_by_name(own), _groups_by_name(other)
    except (SyntaxError, ValueError, RecursionError):
        return True
    graph: dict[Hashable, Iterable[Hashable]] = {name: [group] for name, group in owns.items()}
    graph |= {group: group.uses for group in owns.values()}
    # `from north import *` and a module's `__getattr__` may define any name.
    used = _reached({"*", "__getattr__", *named}, graph)
    undefined = _Group()
    pairs = {(owns.get(name, undefined), others.get(name, undefined)) for name in used if isinstance(name, str)}
    return any(own_group.steps != other_group.steps for own_group, other_group in pairs)


@functools.lru_cache(maxsize=16)  # many files import the same module
def _groups_by_name(source: bytes) -> dict[str, _Group]:
    """Return the group of each name that the top of a module defines, reads or may change."""
    statements = list(_imported(ast.parse(source).body))
    groups: defaultdict[Hashable, _Group] = defaultdict(_Group, _changed_together(statements))
    for statement in statements:
        step = _Step(ast.dump(statement), {name: len(groups[name].steps) for name in _read_at_import(statement)})
        uses = set(_identifiers(statement))
        for group in {groups[each] for each in (*_defined_by(statement), *_run_at_import(statement))}:
            group.steps.append(step)
            group.uses |= uses
    return {name: group for name, group in groups.items() if isinstance(name, str)}


def _changed_together(statements: list[ast.stmt]) -> dict[Hashable, _Group]:
    """Return an empty group for each part of a statement that runs at the import, shared with all that it reaches."""
    standard = _standard_names(statements)
    parts = [part for statement in statements for part in _run_at_import(statement)]
    leads_to: defaultdict[Hashable, set[Hashable]] = defaultdict(set)
    for code in (*statements, *parts):
        leads_to[code].update(set(_identifiers(code)) - standard)
    for statement in statements:
        for name in _defined_by(statement):
            leads_to[name].add(statement)

    neighbours: defaultdict[Hashable, set[Hashable]] = defaultdict(set)
    for start in _reached(parts, leads_to):
        for end in leads_to[start]:
            neighbours[start].add(end)
            neighbours[end].add(start)

    groups: dict[Hashable, _Group] = {}
    for part in parts:
        if part not in groups:
            groups |= dict.fromkeys(_reached([part], neighbours), _Group())
    return groups


def _imported(statements: list[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the statements without the blocks that no import runs, such as that of `if __name__ == "__main__"`."""
    for statement in statements:
        if isinstance(statement, ast.If) and is_never_true(statement.test):
            yield from _imported(statement.orelse)
        else:
            yield statement


def _standard_names(statements: list[ast.stmt]) -> set[str]:
    """Return the names that a module has from Python or from zactor. They are no user's registries."""
    imported = {name for each in statements if _is_standard(each) for name in _identifiers(each)}
    return {*dir(builtins), *imported} - set(map(_name_of, statements))


def _is_standard(statement: ast.stmt) -> bool:
    """Return whether a statement imports from Python's library or from zactor."""
    if isinstance(statement, ast.Import):
        modules = [each.name for each in statement.names]
    elif isinstance(statement, ast.ImportFrom) and statement.module and not statement.level:
        modules = [statement.module]
    else:
        return False
    return all(each.partition(".")[0] in (*sys.stdlib_module_names, "zactor") for each in modules)


def _name_of(statement: ast.stmt) -> str:
    """Return the name of the function, class or plain variable that a statement defines; else ""."""
    match statement:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
            return name
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
    return ""


def _defined_by(statement: ast.stmt) -> set[str]:
    """Return the name that a statement defines. One such as `RATES.update(...)` counts for each name that it has."""
    name = _name_of(statement)
    return {name} if name else set(_identifiers(statement))


def _run_at_import(statement: ast.stmt) -> Iterator[ast.AST]:
    """Yield the parts of a statement that may change other values than the one that it defines."""
    match statement:
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            yield from statement.decorator_list
        case ast.ClassDef():
            yield from (*statement.decorator_list, *statement.bases, *statement.keywords)
            for each in statement.body:
                yield from _run_at_import(each)
        case ast.Assign(targets=[ast.Name()]) | ast.AnnAssign(target=ast.Name()):
            yield from (each for each in ast.walk(statement) if isinstance(each, ast.Call | ast.NamedExpr))
        case _:
            yield statement


def _read_at_import(statement: ast.stmt) -> Iterator[str]:
    """Yield the names in a statement, without those in the bodies of its functions."""
    waiting: list[ast.AST] = [statement]
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            waiting += (*node.decorator_list, node.args)
        else:
            waiting += ast.iter_child_nodes(node)


def _reached(starts: Iterable[Hashable], graph: _Graph) -> set[Hashable]:
    """Return these vertices, those that they lead to, and so on."""
    reached = set(starts)
    waiting = list(reached)
    while waiting:
        further = set(graph.get(waiting.pop(), ())) - reached
        reached |= further
        waiting += further
    return reached


def _identifiers(tree: ast.AST) -> Iterator[str]:
    """Yield the names of variables, attributes, imports, functions and classes in a tree."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.alias):
            yield from (*node.name.split("."), node.asname or node.name)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield node.name
