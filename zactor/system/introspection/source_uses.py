"""Answers "where does the source of a class use something that these rules forbid?". None of the class's code runs.

The search reads the methods of the class, and all functions and classes that they name in the same package or folder. A
name is looked up in the loaded module, so that an alias hides nothing. A function that is given to `self.call`,
`self.in_thread` or `self.step` is left out: see `step_nodes`. A method of a library's object is not seen.
"""

from __future__ import annotations

import ast
import builtins
import importlib
import importlib.util
import inspect
import sys
from collections.abc import Callable, Iterator
from functools import cache, partial
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple, Protocol, TypeAlias

Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef

_SHIPPED = "nodes"
"""The package of the shipped kinds, in which each package is a project of its own."""


class Objection(NamedTuple):
    """A finding of a source check: the `name` of a forbidden function or construct, and what to use `instead`."""

    name: str
    instead: str


class SourceRules(Protocol):
    """Says which calls a class's source must not make. Each `of_...` returns an `Objection`, or None if allowed."""

    has_steps: bool  # whether code that only a step runs is left out
    set_makers: tuple[object, ...]  # the callables that return a set

    def of_name(self, value: object, owner: object, name: str) -> Objection | None:
        """Return the objection to using a global, or the attribute `name` of the module or class `owner`; or None."""

    def of_path_method(self, name: str) -> Objection | None:
        """Return the objection to a call such as `Path(...).open()`, or None if it is allowed."""

    def of_loop_method(self, name: str) -> Objection | None:
        """Return the objection to calling the method `name` of an object that has "loop" in its name, or None."""

    def of_set_order(self) -> Objection | None:
        """Return the objection to looping over a set, whose order is not fixed, or None if that is allowed."""


class ForbiddenUse(NamedTuple):
    """A place in the source to which the rules object. `function` is the dotted name, and `text` the whole line."""

    objection: Objection
    file: str
    line: int
    column: int
    function: str
    text: str


def forbidden_uses(kind: type, rules: SourceRules) -> Iterator[ForbiddenUse]:
    """Yield each forbidden use in a class's source, and in the code of its package or folder that it names."""
    house = sys.modules[kind.__module__]
    todo: list[Any] = [each for each in kind.__mro__ if _is_near(each, house)]
    seen = set(map(id, todo))
    steps = _step_methods_of(kind, todo) if rules.has_steps else set()
    while todo:
        piece = todo.pop(0)
        search = _SourceSearch(sys.modules[piece.__module__], piece.__qualname__, kind, steps, rules)
        yield from search.found
        for other in search.named:
            if id(other) not in seen and _is_near(other, house):
                seen.add(id(other))
                todo.append(other)


def _step_methods_of(kind: type, bases: list[type]) -> set[Function]:
    """Return the methods of a workflow, among those of these bases, that only its steps call."""
    methods = []
    for base in bases:
        find = partial(_callee, kind, sys.modules[base.__module__])
        body = getattr(_definition(base), "body", ())
        methods += [Callee(each, True, find) for each in body if isinstance(each, Function)]
    return step_methods(methods)


def _definition(piece: Any) -> ast.AST | None:
    """Return the syntax tree of a function's or a class's definition, or None if its file does not show it."""
    _lines, tree = _source(str(sys.modules[piece.__module__].__file__))
    return _piece(tree, piece.__qualname__.split("."))


def _callee(kind: type, module: ModuleType, called: ast.expr) -> Callee | None:
    """Find the function that a call in a module's source means: a method of `kind`, or a function of its package.

    A function in the folder of `kind` counts, too. Return None for any other call.
    """
    is_bound = False
    match called:
        case ast.Name(id=name):
            function = vars(module).get(name)
        case ast.Attribute(value=ast.Name(id=owner), attr=name) if isinstance(vars(module).get(owner), ModuleType):
            function = getattr(vars(module)[owner], name, None)
        case ast.Attribute(value=ast.Name(), attr=name):
            function = inspect.getattr_static(kind, name, None)
            is_bound = not isinstance(function, staticmethod)
        case _:
            return None
    definition = _definition(function) if _is_near(function, sys.modules[kind.__module__]) else None
    if not isinstance(definition, Function):
        return None
    return Callee(definition, is_bound, partial(_callee, kind, sys.modules[function.__module__]))


def _is_near(piece: Any, house: ModuleType) -> bool:
    """Return whether a function or class is defined in the same package or folder as the module `house`."""
    module = sys.modules.get(getattr(piece, "__module__", None) or "")
    file = getattr(module, "__file__", None)
    home = house.__file__
    if module is None or file is None or home is None or not isinstance(getattr(piece, "__qualname__", None), str):
        return False
    words = house.__name__.split(".")
    depth = 2 if words[0] == _SHIPPED else 1
    same = len(words) > 1 and module.__name__.split(".")[:depth] == words[:depth]
    return same or Path(file).parent == Path(home).parent


class _SourceSearch(ast.NodeVisitor):
    """Visits one function or class, and collects its forbidden calls and the functions and classes that it names."""

    def __init__(self, module: ModuleType, name: str, kind: type, steps: set[Function], rules: SourceRules) -> None:
        self._rules = rules
        self._find = partial(_callee, kind, module)
        self._in_steps: set[ast.AST] = set()
        self._sets: set[str] = set()  # the variables that were given a set
        self.found: list[ForbiddenUse] = []
        self.named: list[Any] = []
        self._file = str(module.__file__)
        self._known: dict[str, Any] = vars(builtins) | vars(module)
        self._lines, tree = _source(self._file)
        self._path = [name]
        piece = _piece(tree, name.split("."))
        if isinstance(piece, ast.ClassDef):  # the body outside of methods runs at import
            methods = [each for each in piece.body if isinstance(each, Function)]
            is_base_of_kind = any(base.__qualname__ == name for base in kind.__mro__)
            if self._rules.has_steps and not is_base_of_kind:
                steps = step_methods([Callee(each, True, self._find) for each in methods])
            for each in methods:
                if each not in steps:
                    self._look_into(each)
        elif isinstance(piece, Function):
            self._path = name.split(".")[:-1]
            self._look_into(piece)

    def _look_into(self, function: Function | ast.Lambda) -> None:
        """Visit a function. Its own names hide those of the module."""
        outer = self._known
        arguments = function.args
        own = {each.arg for each in [*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs]}
        own |= {each.arg for each in (arguments.vararg, arguments.kwarg) if each is not None}
        for node in ast.walk(function):
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
                own.add(node.id)
            if isinstance(node, ast.Assign) and self._is_set(node.value):
                self._sets.update(each.id for each in node.targets if isinstance(each, ast.Name))
        self._known = {name: value for name, value in outer.items() if name not in own}  # a copy, which imports change
        body = function.body if isinstance(function.body, list) else [function.body]
        if not isinstance(function, ast.Lambda):
            if self._rules.has_steps:
                self._in_steps |= step_nodes(function, self._find)
            self._path.append(function.name)
        for each in body:
            self.visit(each)
        if not isinstance(function, ast.Lambda):
            self._path.pop()
        self._known = outer

    def visit(self, node: ast.AST) -> None:
        if node in self._in_steps:
            return
        if isinstance(node, Function | ast.Lambda):
            self._look_into(node)
        else:
            super().visit(node)

    def visit_AnnAssign(self, node: ast.AnnAssign) -> None:  # skips the annotation, which calls nothing
        if node.value is not None:
            self.visit(node.value)

    def visit_For(self, node: ast.For | ast.comprehension) -> None:
        if self._is_set(node.iter):
            self._add(node.iter, self._rules.of_set_order())
        self.generic_visit(node)

    def visit_ListComp(self, node: ast.ListComp) -> None:
        self.visit(node.elt)
        for each in node.generators:
            self.visit_For(each)

    def _is_set(self, node: ast.expr) -> bool:
        if isinstance(node, ast.Call):
            return any(self._meaning(node.func)[0] is kind for kind in self._rules.set_makers)
        return isinstance(node, ast.Set | ast.SetComp) or (isinstance(node, ast.Name) and node.id in self._sets)

    def visit_Import(self, node: ast.Import) -> None:
        for each in node.names:
            if each.name.partition(".")[0] in sys.stdlib_module_names:
                module = importlib.import_module(each.name)
                name = each.asname or each.name.partition(".")[0]
                self._known[name] = module if each.asname else sys.modules[name]

    def visit_ImportFrom(self, node: ast.ImportFrom) -> None:
        if node.module is not None and node.module.partition(".")[0] in sys.stdlib_module_names:
            module = importlib.import_module(node.module)
            self._known |= {
                each.asname or each.name: getattr(module, each.name)
                for each in node.names
                if hasattr(module, each.name)
            }

    def visit_Call(self, node: ast.Call) -> None:
        function = node.func
        runs_outside = False
        if isinstance(function, ast.Attribute):
            runs_outside = function.attr in ("call", "in_thread", "step")
            if self._is_path(function.value):
                self._add(node, self._rules.of_path_method(function.attr))
            objection = self._rules.of_loop_method(function.attr)
            if objection is not None and "loop" in ast.unparse(function.value).lower():
                self._add(node, objection)
        self.visit(function)
        for argument in node.args[1:] if runs_outside else node.args:
            self.visit(argument)
        for keyword in node.keywords:
            self.visit(keyword.value)

    def _is_path(self, node: ast.expr) -> bool:
        return isinstance(node, ast.Call) and self._meaning(node.func)[0] is Path

    def visit_Name(self, node: ast.Name) -> None:
        self._judge(node)

    def visit_Attribute(self, node: ast.Attribute) -> None:
        if not self._judge(node):  # in `time.time().hex`, only an inner part can be resolved
            self.visit(node.value)

    def _judge(self, node: ast.Name | ast.Attribute) -> bool:
        """Check a name in the source against the rules, and note any objection. Return whether it could be resolved."""
        value, owner = self._meaning(node)
        if value is None:
            return False
        name = node.attr if isinstance(node, ast.Attribute) else node.id
        objection = self._rules.of_name(value, owner, name)
        if objection is None:
            self.named.append(value)
        self._add(node, objection)
        return True

    def _meaning(self, node: ast.expr) -> tuple[Any, Any]:
        """Return the object that a dotted name means here, and its owner; None if only a run could tell."""
        if isinstance(node, ast.Name):
            return self._known.get(node.id), None
        if isinstance(node, ast.Attribute):
            owner = self._meaning(node.value)[0]
            if isinstance(owner, ModuleType | type):
                return getattr(owner, node.attr, None), owner
        return None, None

    def _add(self, node: ast.expr, objection: Objection | None) -> None:
        if objection is not None:
            text = self._lines[node.lineno - 1]
            column = len(text.encode()[: node.col_offset].decode(errors="replace")) + 1
            self.found.append(ForbiddenUse(objection, self._file, node.lineno, column, ".".join(self._path), text))


@cache
def _source(file: str) -> tuple[list[str], ast.Module]:
    text = importlib.util.decode_source(SourceFileLoader("", file).get_data(file))  # the source that was imported
    return text.split("\n"), ast.parse(text, file)


def _piece(tree: ast.AST, names: list[str]) -> ast.AST | None:
    """Find the class or function of that dotted name. Return None if it was not defined by lines of this file."""
    found: ast.AST | None = tree
    for name in names:
        body: list[ast.AST] = getattr(found, "body", [])
        found = next((each for each in body if getattr(each, "name", None) == name), None)
    return found


# --- code that only runs as a step, and so may use clocks, files and sockets
DEPTH_MAX = 5
"""Helpers in a row through which a function is followed. It also ends a recursion."""


class Callee(NamedTuple):
    """A function that some code calls. A bound method gets its first argument without the call."""

    function: Function
    is_bound: bool
    find: FindCallee  # for the calls within it


FindCallee: TypeAlias = Callable[[ast.expr], Callee | None]


def step_nodes(function: Function, find: FindCallee, depth: int = DEPTH_MAX) -> set[ast.AST]:
    """Return the syntax nodes of a function that run only within `self.step`, and the parameters only passed there.

    Looking at the first argument of `self.step` is not enough: people pass the function through a helper or a variable.
    Trusting each function that reaches a step is too much: `run` may call the same function itself. So a name counts
    only if all its uses lead to a step.
    """
    nodes = list(ast.walk(function))
    inner = {each.name: each for each in nodes if isinstance(each, Function) and each is not function}
    found: set[ast.AST] = set()
    for call in (each for each in nodes if isinstance(each, ast.Call)):
        if getattr(call.func, "attr", "") == "step" and call.args:
            found.update(ast.walk(call.args[0]))
        elif depth and (call.args or call.keywords):
            name = getattr(call.func, "id", "")
            callee = Callee(inner[name], False, find) if name in inner else find(call.func)
            if callee is not None and callee.function is not function:
                found.update(_passed_on(call, callee, depth - 1))
    # Reading `function.__name__` calls nothing, so it does not count as a use outside of a step.
    labels = {each.value for each in nodes if isinstance(each, ast.Attribute) and each.attr.endswith("name__")}
    uses = [each for each in nodes if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Load)]
    count = 0
    while count != len(found):  # each round may find the variable behind another variable
        count = len(found)
        elsewhere = {each.id for each in uses if each not in found and each not in labels}
        names = {each.id for each in uses if each in found} - elsewhere
        for node in nodes[1:]:  # the first node is `function` itself
            found.update(_sources(node, names))
    return found


def step_methods(methods: list[Callee]) -> set[Function]:
    """Return the methods of a workflow that only its steps call."""
    in_steps = {node for each in methods for node in step_nodes(each.function, each.find)}
    nodes = (node for each in methods for node in ast.walk(each.function))
    uses = [node for node in nodes if isinstance(node, ast.Attribute)]
    found: set[Function] = set()
    while True:
        elsewhere = {each.attr for each in uses if each not in in_steps and getattr(each.value, "id", "") == "self"}
        names = {each.attr for each in uses if each in in_steps} - elsewhere - {"run"}
        new = {each.function for each in methods if each.function.name in names} - found
        if not new:
            return found
        found |= new
        in_steps.update(node for each in new for node in ast.walk(each))


def _passed_on(call: ast.Call, callee: Callee, depth: int) -> Iterator[ast.AST]:
    """Yield the syntax nodes of a call's arguments that are functions which the callee only passes to `self.step`."""
    in_steps = step_nodes(callee.function, callee.find, depth)
    signature = callee.function.args
    positional = [*signature.posonlyargs, *signature.args]
    if callee.is_bound:
        positional = positional[1:]
    by_name = {each.arg: each for each in (*positional, *signature.kwonlyargs)}
    for index, argument in enumerate(call.args):
        if (positional[index] if index < len(positional) else signature.vararg) in in_steps:
            yield from _functions_in(argument)
    for keyword in call.keywords:
        if by_name.get(keyword.arg or "") in in_steps:
            yield from _functions_in(keyword.value)


def _sources(node: ast.AST, names: set[str]) -> Iterator[ast.AST]:
    """Yield the parts of a syntax node that define or assign the function in one of the variables `names`."""
    match node:
        case ast.arg(arg=name) if name in names:
            yield node
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) if name in names:
            yield from ast.walk(node)
        case (
            ast.Assign(targets=[ast.Name(id=name)], value=value)
            | ast.For(target=ast.Name(id=name), iter=value)
            | ast.comprehension(target=ast.Name(id=name), iter=value)
        ) if name in names:
            yield from _functions_in(value)


def _functions_in(value: ast.expr) -> Iterator[ast.AST]:
    """Yield the parts of an expression that can be a function which the expression does not call."""
    parts: list[ast.expr] = []
    match value:
        case ast.Name() | ast.Attribute(value=ast.Name() | ast.Attribute(value=ast.Name())) | ast.Lambda():
            yield from ast.walk(value)
        case ast.Tuple() | ast.List():
            parts = value.elts
        case ast.Dict():
            parts = value.values
        case ast.IfExp():
            parts = [value.body, value.orelse]
        case ast.Call(func=ast.Name(id="partial") | ast.Attribute(attr="partial")):
            parts = value.args[:1]
    for part in parts:
        yield from _functions_in(part)
