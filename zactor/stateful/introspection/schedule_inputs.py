"""Finds the attributes from which `on_start` computes its calls of `every`, by reading the source of a class.

`on_start` runs before the stored attributes are loaded, so its schedules are those of the defaults. To run it again
with the state would repeat its log events and its draws. So the source is searched once, and `outdated_schedules.py`
warns when such an attribute has another value. The search follows variables, conditions, loops, and the methods and
properties of the class. It does not follow `self` into other functions, and finds nothing in a class without source.
"""

from __future__ import annotations

import ast
import functools
import inspect
import warnings
from collections import defaultdict
from collections.abc import Iterable
from types import CodeType, FunctionType
from typing import NamedTuple

from zactor.actor import Actor
from zactor.introspection.members import function_in

_STARTS = ("__init__", "__post_init__", "__attrs_post_init__", "on_start")

_OF_SELF = "."
"""Begins the name of an attribute or method. The name of a variable begins with that of its function."""


class ScheduleInput(NamedTuple):
    """An attribute on which the call of `every` at `place` depends. `message` is the name of its class, or ""."""

    attribute: str
    place: str
    message: str


class _EveryCall(NamedTuple):
    sources: set[str]
    place: str
    message: str
    method: str


def schedule_inputs(kind: type[Actor]) -> tuple[ScheduleInput, ...]:
    """Return the attributes that decide when the timers of `on_start` fire, and whether they are set."""
    methods: dict[str, list[FunctionType]] = defaultdict(list)
    for base in kind.__mro__:
        for name, member in vars(base).items() if base not in Actor.__mro__ else ():
            if (function := _function_of(function_in(member))) is not None:
                methods[name].append(function)
    if not any(_names_every(each.__code__) for own in methods.values() for each in own):
        return ()
    flow = _StartFlow(dict(methods))
    for name in _STARTS:
        flow.read_method(name)
    found = (
        ScheduleInput(name[1:], call.place, call.message)
        for call in flow.calls
        for name in sorted(flow.reached_from({*call.sources, _condition_of(call.method)}))
        if name[0] == _OF_SELF and name[1:] not in methods
    )
    return tuple(dict.fromkeys(found))


def _function_of(member: object) -> FunctionType | None:
    if isinstance(member, property):
        member = member.fget
    elif isinstance(member, functools.cached_property):
        member = member.func
    if isinstance(member, FunctionType):
        member = inspect.unwrap(member)
    return member if isinstance(member, FunctionType) else None


def _names_every(code: CodeType) -> bool:
    return "every" in code.co_names or any(_names_every(each) for each in code.co_consts if isinstance(each, CodeType))


def _condition_of(method: str) -> str:
    """Return the name that stands for the conditions under which a method is called."""
    return f"{method} if"


def _arguments_of(method: str) -> str:
    """Return the name that stands for all arguments of a method."""
    return f"{method} ()"


class _StartFlow:
    """The calls of `every` in the methods of a start. `sources` has the names from which each name is computed."""

    def __init__(self, methods: dict[str, list[FunctionType]]) -> None:
        self.methods = methods
        self.sources: dict[str, set[str]] = defaultdict(set)
        self.calls: list[_EveryCall] = []
        self._read: set[str] = set()

    def read_method(self, name: str) -> None:
        if name in self._read:
            return
        self._read.add(name)
        for function in self.methods.get(name, ()):
            try:
                lines, first_line = inspect.getsourcelines(function)
                is_indented = lines[0][0].isspace()
                with warnings.catch_warnings(action="ignore"):
                    module = ast.parse(("if 1:\n" if is_indented else "\n") + "".join(lines))
            except (OSError, SyntaxError):
                continue
            tree = next((each for each in ast.walk(module) if isinstance(each, ast.FunctionDef)), None)
            if tree is not None and function.__code__.co_argcount:
                _MethodReader(self, name, function.__code__, first_line - 2).read(tree)

    def reached_from(self, names: set[str]) -> set[str]:
        """Return some names, with all names from which those are computed."""
        todo = list(names)
        while todo:
            further = self.sources[todo.pop()] - names
            names |= further
            todo += further
        return names


class _MethodReader:
    """Adds one method to a flow. A line of its tree plus `line_offset` is a line of the file."""

    def __init__(self, flow: _StartFlow, name: str, code: CodeType, line_offset: int) -> None:
        self._flow = flow
        self._name = name
        self._code = code
        self._line_offset = line_offset
        self._exit_conditions: set[str] = set()  # of the `return` and `continue` so far

    def read(self, tree: ast.FunctionDef) -> None:
        for parameter in self._code.co_varnames[1 : self._code.co_argcount + self._code.co_kwonlyargcount]:
            self._flow.sources[f"{self._name} {parameter}"].add(_arguments_of(self._name))
        for statement in tree.body:
            self._visit(statement, set())

    def _visit(self, node: ast.AST, conditions: set[str]) -> None:
        inner = conditions
        match node:
            case ast.If(test=test) | ast.While(test=test) | ast.IfExp(test=test) | ast.Match(subject=test):
                inner = conditions | self._names_in([test])
            case ast.For(target=target, iter=items):
                self._assign([target], items, conditions)
                inner = conditions | self._names_in([items])
            case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                inner = conditions | self._names_in(node.generators)
            case ast.Assign(targets=targets, value=value):
                self._assign(targets, value, conditions)
            case ast.AnnAssign() | ast.AugAssign() | ast.NamedExpr() if node.value is not None:
                self._assign([node.target], node.value, conditions)
            case ast.Return(value=result):
                self._flow.sources[_OF_SELF + self._name] |= self._names_in([result] if result else []) | conditions
                self._exit_conditions |= conditions
            case ast.Continue() | ast.Break():
                self._exit_conditions |= conditions
            case ast.Call():
                self._call(node, conditions | self._exit_conditions)
            case ast.Attribute() if self._is_of_self(node):
                self._flow.read_method(node.attr)
        for child in ast.iter_child_nodes(node):
            self._visit(child, inner)

    def _assign(self, targets: list[ast.expr], value: ast.expr, conditions: set[str]) -> None:
        for target in targets:
            if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple) and len(target.elts) == len(value.elts):
                for one_target, one_value in zip(target.elts, value.elts, strict=True):
                    self._assign([one_target], one_value, conditions)
            else:
                for name in self._names_in([target]):
                    self._flow.sources[name] |= self._names_in([value]) | conditions

    def _call(self, call: ast.Call, conditions: set[str]) -> None:
        if not (isinstance(call.func, ast.Attribute) and self._is_of_self(call.func)):
            return
        method = call.func.attr
        values = [*call.args, *(each.value for each in call.keywords)]
        if method != "every":
            self._flow.sources[_arguments_of(method)] |= self._names_in(values)
            self._flow.sources[_condition_of(method)] |= {*conditions, _condition_of(self._name)}
            return
        by_name = dict(zip(("interval", "message"), call.args, strict=False))
        by_name |= {each.arg: each.value for each in call.keywords if each.arg}
        maker = getattr(by_name.pop("message", None), "func", None)
        message = getattr(maker, "id", "") or getattr(maker, "attr", "")
        _, _, file = self._code.co_filename.rpartition("/")
        place = f"{file}:{call.lineno + self._line_offset}"
        sources = self._names_in(by_name.values()) | conditions
        self._flow.calls.append(_EveryCall(sources, place, message if message[:1].isupper() else "", self._name))

    def _is_of_self(self, node: ast.Attribute) -> bool:
        return isinstance(node.value, ast.Name) and node.value.id == self._code.co_varnames[0]

    def _names_in(self, trees: Iterable[ast.AST]) -> set[str]:
        names = set()
        for node in (node for tree in trees for node in ast.walk(tree)):
            if isinstance(node, ast.Attribute) and self._is_of_self(node):
                names.add(_OF_SELF + node.attr)
            elif isinstance(node, ast.Name) and node.id != self._code.co_varnames[0]:
                names.add(f"{self._name} {node.id}")
        return names
