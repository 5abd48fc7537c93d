"""Finds the code of a workflow that only runs as a step, and so may use clocks, files and sockets. Pure.

Looking at the first argument of `self.step` is not enough: people pass the function through a helper or a variable.
Trusting each function that reaches a step is too much: `run` may call the same function itself. So a name counts only
if all its uses lead to a step.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeAlias

Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef

DEPTH_MAX = 5
"""Helpers in a row through which a function is followed. It also ends a recursion."""


class Callee(NamedTuple):
    """A function that some code calls. A bound method gets its first argument without the call."""

    function: Function
    is_bound: bool
    find: FindCallee  # for the calls within it


FindCallee: TypeAlias = Callable[[ast.expr], Callee | None]


def step_nodes(function: Function, find: FindCallee, depth: int = DEPTH_MAX) -> set[ast.AST]:
    """Return the syntax nodes of a function that run only within `self.step`, and the parameters only passed there."""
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
    labels = {each.value for each in nodes if isinstance(each, ast.Attribute) and each.attr.endswith("name__")}
    uses = [each for each in nodes if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Load)]
    count = 0
    while count != len(found):  # each round may find the variable behind another variable
        count = len(found)
        elsewhere = {each.id for each in uses if each not in found and each not in labels}
        names = {each.id for each in uses if each in found} - elsewhere
        for node in nodes[1:]:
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
