"""The public API as entries with signatures and docstrings, read from the source files.

Nothing is imported. So signatures read as they were written, and attributes have their docstrings. Only the files that
define public names are parsed. `api_pages.py` formats the entries.
"""

from __future__ import annotations

import ast
import functools
import inspect
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec

import zactor
from zactor import seams
from zactor.cli.api import PUBLIC_MODULES

RESULTS = {
    "zactor": {
        "zactor.context": "Log BoundLog ClusterClock Udp ZeroMQPort",
        "zactor.clocks.clock": "Interval",
        "zactor.kernel.streaming.stream_reader": "ActorStream",
        "zactor.clients.blocking": "Subscription Watch",
        "zactor.clients.subscriptions": "AsyncSubscription",
        "zactor.clients.aio": "AsyncWatch",
    },
    "zactor.testing": {"zactor.testing.probe": "StageStream"},
    "nodes.kv": {"nodes.kv.client": "HeldLease", "nodes.kv.operations": "Changes Deleted Done Page Swapped Written"},
}
"""Classes that programs get from public calls, and do not import."""

MADE_BY_ZACTOR = {
    *("AlreadyRunning", "Answer", "AsyncStream", "BlockingStream", "Disk", "Later", "PoolWorker", "Probe", "Stage"),
    *("StartFailed", "TopologyClient", "Workers"),
}
"""Classes that programs import for annotations or `except`. Their constructors are private."""

PRIVATE_VALUES = ("_", "OwnLog(")
"""The beginnings of the values that a signature leaves out."""

_Statement: TypeAlias = tuple[ast.stmt, str]
"""A statement that binds a name, and its docstring."""

_Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef


class SourceEntry(msgspec.Struct, frozen=True):
    """A public name, or a member of a public class: `Actor`, `Actor.call`."""

    name: str
    module: str
    form: Literal["class", "result", "function", "fixture", "property", "value"]
    signature: str
    doc: str
    bases: tuple[str, ...] = ()
    """The public classes from which a class inherits. Members of its private bases count as its own."""
    members: tuple[SourceEntry, ...] = ()
    aliases: dict[str, str] = {}
    """The name of the member that each alias stands for."""

    @property
    def last(self) -> str:
        """The name without its class."""
        return self.name.rpartition(".")[2]


@functools.cache
def entries() -> tuple[SourceEntry, ...]:
    """Return an `SourceEntry` for each public name, module by module. A name that two modules export comes twice."""
    found: list[SourceEntry] = []
    for module in PUBLIC_MODULES:
        own = [_entry(name, module, *_definition(module, name)) for name in _exported(module)]
        for source, names in RESULTS.get(module, {}).items():
            own += [_entry(name, module, *_definition(source, name), is_result=True) for name in names.split()]
        own += [_entry(name, module, module, each) for name, each in _scope(module).items() if _is_fixture(each)]
        found += sorted(own, key=lambda entry: entry.name.lower())
    return tuple(found)


def members_of(entry: SourceEntry) -> dict[str, SourceEntry]:
    """Return the own and the inherited members of a class, by their last names."""
    bases = () if entry.name == "Workflow" else entry.bases  # a workflow refuses the methods of `Actor`
    found = {key: each for base in reversed(bases) for key, each in members_of(_public_class(base)).items()}
    return found | {each.last: each for each in entry.members}


def _public_class(name: str) -> SourceEntry:
    return next(each for each in entries() if each.name == name)


# --- source files
def _path(module: str) -> Path:
    place = Path(zactor.__file__).parents[1].joinpath(*module.split("."))
    return place / "__init__.py" if place.is_dir() else place.with_suffix(".py")


@functools.cache
def _scope(module: str) -> dict[str, list[_Statement]]:
    if any(module.startswith(f"{plugin}.") and not _path(plugin).exists() for plugin in seams.PLUGINS):
        return {}  # this installation has the core alone
    return _bindings(ast.parse(_path(module).read_bytes()).body)


def _bindings(body: list[ast.stmt]) -> dict[str, list[_Statement]]:
    """Return the statements that bind each name, also those under `if TYPE_CHECKING` and its `else`."""
    found: dict[str, list[_Statement]] = {}
    for each, following in itertools.zip_longest(body, body[1:]):
        match following:
            case ast.Expr(value=ast.Constant(value=str(text))):
                doc = inspect.cleandoc(text)
            case _:
                doc = ""
        match each:
            case ast.If():
                for part in (each.body, each.orelse):
                    for name, statements in _bindings(part).items():
                        found.setdefault(name, []).extend(statements)
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                found.setdefault(each.name, []).append((each, ast.get_docstring(each) or ""))
            case ast.ImportFrom():
                for alias in each.names:
                    found.setdefault(alias.asname or alias.name, []).append((each, ""))
            case ast.AnnAssign(target=ast.Name(id=name)):
                found.setdefault(name, []).append((each, doc))
            case ast.Assign(targets=[ast.Name(id=name)]):
                found.setdefault(name, []).append((each, doc))
            case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
                for target, value in zip(targets, values, strict=True):
                    found.setdefault(ast.unparse(target), []).append((ast.Assign([target], value, lineno=0), doc))
    return found


def _exported(module: str) -> list[str]:
    """Return the public names of a module, without those of a shipped plugin that is not installed."""
    ((statement, _),) = _scope(module)["__all__"]
    assert isinstance(statement, ast.Assign)
    return [name for name in ast.literal_eval(statement.value) if _definition(module, name)[1]]


def _definition(module: str, name: str) -> tuple[str, list[_Statement]]:
    """Follow the imports of a name. Return its defining module, and its statements there ([] outside of zactor)."""
    statements = _scope(module).get(name, []) if module.partition(".")[0] in ("zactor", "nodes") else []
    match statements:
        case [*_, (ast.ImportFrom(module=source, names=aliases, level=level), _)]:
            package = module.split(".")[: None if _path(module).stem == "__init__" else -1]
            above = package[: len(package) - level + 1] if level else []
            original = next(each.name for each in aliases if (each.asname or each.name) == name)
            return _definition(".".join([*above, *filter(None, [source])]), original)
    return module, statements


@functools.cache
def _public_statements() -> dict[int, str]:
    """Return the name of each public class and function by the `id` of its statement."""
    places = [(module, name) for module in PUBLIC_MODULES for name in _exported(module)]
    places += [(source, name) for each in RESULTS.values() for source, names in each.items() for name in names.split()]
    return {id(_definition(module, name)[1][-1][0]): name for module, name in places}


# --- entries
def _entry(
    name: str, module: str, source: str, statements: list[_Statement], *, is_result: bool = False
) -> SourceEntry:
    statement, doc = statements[-1]
    if isinstance(statement, ast.ClassDef):
        return _class(name, module, source, statement, is_result)
    if not isinstance(statement, _Function):
        return SourceEntry(name, module, "value", _assignment(statement), doc)
    functions = [each for each, _ in statements if isinstance(each, _Function)]
    doc = next((text for _, text in reversed(statements) if text), "")
    returns = ast.unparse(functions[0].returns) if functions[0].returns else "Any"
    if _is_fixture(statements):
        kind = returns.removeprefix("Iterator[").removesuffix("]")
        return SourceEntry(name, module, "fixture", f"{name}: {kind}", doc)
    if _decorators(functions[0]) & {"property", "cached_property"}:
        return SourceEntry(name, module, "property", f"{statement.name}: {returns}", doc)
    # Overloads have better types, but may leave keywords to their `**`.
    overloads = [each for each in functions if "overload" in _decorators(each) and not statement.args.kwonlyargs]
    signature = "\n".join(_signature(each, source) for each in overloads or [statement])
    return SourceEntry(name, module, "function", signature, doc)


def _class(name: str, module: str, source: str, statement: ast.ClassDef, is_result: bool) -> SourceEntry:
    bases, shown, scope = _inherited(source, statement)
    # A kind's settings are public, its methods are not.
    is_kind = module.startswith("nodes.") and _is_actor(source, statement)
    init = scope.get("__init__", [(None, "")])[-1][0]
    has_fields = init is None and name != "ClusterClock"  # the annotations of other classes are for type checkers
    members = []
    aliases = {}
    for key, statements in scope.items():
        last, doc = statements[-1]
        if key.startswith("_") or key == "assert_invariants" or (is_kind and isinstance(last, _Function)):
            continue
        if isinstance(last, ast.Assign) and ast.unparse(last.value) in scope:
            aliases[key] = ast.unparse(last.value)
        elif doc or isinstance(last, _Function) or (has_fields and _is_field(last)):
            members.append(_entry(f"{name}.{key}", module, source, statements))
        elif declared := [(each, text) for each, text in statements if isinstance(each, _Function) and text]:
            # The method is declared for type checkers, and a descriptor takes its place when the code runs.
            members.append(_entry(f"{name}.{key}", module, source, list(declared)))
    signature = f"class {name}({', '.join(shown)})" if shown else f"class {name}"
    if isinstance(init, ast.FunctionDef) and not (is_result or is_kind or name in MADE_BY_ZACTOR):
        signature += "\n" + _call(name, init.args, "", source)
    doc = ast.get_docstring(statement) or ""
    return SourceEntry(name, module, "result" if is_result else "class", signature, doc, bases, tuple(members), aliases)


def _inherited(source: str, statement: ast.ClassDef) -> tuple[tuple[str, ...], list[str], dict[str, list[_Statement]]]:
    """Return the public bases of a class, its bases as shown, and its members with those of its private bases."""
    bases: list[str] = []
    shown: list[str] = []
    scope = _bindings(statement.body)
    for written, module, base in _bases(source, statement):
        if base is None:
            shown.append(written)
        elif id(base) in _public_statements():
            bases.append(_public_statements()[id(base)])
            shown.append(written)
        else:
            above, above_shown, members = _inherited(module, base)
            bases += above
            shown += above_shown
            scope |= {key: each for key, each in members.items() if key not in scope and not _is_stub(each)}
    return tuple(bases), list(dict.fromkeys(shown)), scope


def _bases(source: str, statement: ast.ClassDef) -> Iterator[tuple[str, str, ast.ClassDef | None]]:
    """Yield each base class as it is written, with its module and, if zactor defines the class, its statement."""
    for written in map(ast.unparse, statement.bases):
        module, statements = _definition(source, written.partition("[")[0])
        base = statements[-1][0] if statements else None
        yield written, module, base if isinstance(base, ast.ClassDef) else None


def _is_actor(source: str, statement: ast.ClassDef) -> bool:
    bases = _bases(source, statement)
    return statement.name == "Actor" or any(base and _is_actor(module, base) for _, module, base in bases)


def _is_stub(statements: list[_Statement]) -> bool:
    """Return whether a member is only declared as `name: Any`, which tells type checkers that subclasses have it."""
    return ast.unparse(statements[-1][0]).endswith(": Any")


def _is_field(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.AnnAssign) and not ast.unparse(statement.annotation).startswith("ClassVar")


def _is_fixture(statements: list[_Statement]) -> bool:
    statement = statements[-1][0]
    return isinstance(statement, _Function) and "fixture" in _decorators(statement)


def _decorators(function: _Function) -> set[str]:
    return {ast.unparse(each).partition("(")[0].rpartition(".")[2] for each in function.decorator_list}


# --- signatures
LINE_LENGTH_MAX = 96
"""Characters of a signature in one line. A longer one has a line for each parameter."""


def _signature(function: _Function, source: str) -> str:
    head = f"async def {function.name}" if isinstance(function, ast.AsyncFunctionDef) else f"def {function.name}"
    decorator = "@classmethod\n" if "classmethod" in _decorators(function) else ""
    tail = f" -> {ast.unparse(function.returns)}" if function.returns else ""
    return decorator + _call(head, function.args, tail, source)


def _call(head: str, given: ast.arguments, tail: str, source: str) -> str:
    def parameter(each: ast.arg, default: ast.expr | None = None) -> str:
        if default is None:
            return ast.unparse(each)
        equals = " = " if each.annotation else "="
        return ast.unparse(each) + equals + _default(default, source)

    positional = given.posonlyargs + given.args
    defaults: list[ast.expr | None] = [*[None] * (len(positional) - len(given.defaults)), *given.defaults]
    parts = list(map(parameter, positional, defaults))
    if given.posonlyargs:
        parts.insert(len(given.posonlyargs), "/")
    if given.vararg or given.kwonlyargs:
        parts.append(f"*{parameter(given.vararg) if given.vararg else ''}")
    parts += map(parameter, given.kwonlyargs, given.kw_defaults)
    if given.kwarg:
        parts.append(f"**{parameter(given.kwarg)}")
    parts = list(itertools.dropwhile(("self", "cls", "/").__contains__, parts))
    line = f"{head}({', '.join(parts)}){tail}"
    return line if len(line) <= LINE_LENGTH_MAX else "\n".join([f"{head}(", *(f"    {p}," for p in parts), f"){tail}"])


def _default(value: ast.expr, source: str) -> str:
    """Return a default as it is written, but the value of a constant instead of its private name."""
    match _definition(source, value.id)[1] if isinstance(value, ast.Name) else None:
        case [(ast.Assign(value=ast.Constant() | ast.BinOp() as constant), _)]:
            return ast.unparse(constant)
    return ast.unparse(value)


def _assignment(statement: ast.stmt) -> str:
    """Return the signature of a field, a constant or a type alias, without `Annotated` marks and private values."""
    assert isinstance(statement, ast.Assign | ast.AnnAssign)
    name = ast.unparse(statement.targets[0] if isinstance(statement, ast.Assign) else statement.target)
    kind = ast.unparse(statement.annotation) if isinstance(statement, ast.AnnAssign) else "TypeAlias"
    value = statement.value
    match value:
        case ast.Subscript(slice=ast.Tuple(elts=[first, *_])) if ast.unparse(value.value).endswith("Annotated"):
            value = first
    text = "" if value is None or ast.unparse(value).startswith(PRIVATE_VALUES) else f" = {ast.unparse(value)}"
    return name + ("" if kind == "TypeAlias" else f": {kind}") + text
