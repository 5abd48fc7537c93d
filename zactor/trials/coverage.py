"""Finds the handlers and the lines of a user's actors that simulated runs have never executed.

Handlers are watched in every campaign, so that must be free: each is wrapped, and the wrapper removes itself when the
handler first returns. Lines need a trace function, which slows every call down, and so are watched only on request.
"""

from __future__ import annotations

import functools
import inspect
import sys
import tokenize
from collections.abc import Callable, Collection, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import CodeType, FrameType
from typing import Any, NamedTuple

import msgspec

from zactor.actor import Actor, Handler
from zactor.judges.workload import Workload
from zactor.sim import runner
from zactor.sim.guards.escapes import is_users_file
from zactor.topology.model import Topology
from zactor.topology.plugins import registry, shipped

_SHIPPED_FOLDERS = (f"{Path(__file__).resolve().parents[1]}/", f"{shipped.FOLDER}/")


class HandlerPlace(NamedTuple):
    """A method with `@on` or `@method`. `name` is like `Peer.vote`."""

    file: str
    line: int
    name: str


class CodeCoverage(msgspec.Struct):
    """The handlers and lines of a user's actors, and those among them that ran. Lines are kept by their file."""

    handlers: set[HandlerPlace] = set()
    handlers_run: set[HandlerPlace] = set()
    handlers_raised: set[HandlerPlace] = set()
    handlers_returned: set[HandlerPlace] = set()
    lines: dict[str, set[int]] = {}
    lines_run: dict[str, set[int]] = {}

    def merge(self, other: CodeCoverage) -> None:
        """Add the coverage of other runs."""
        self.handlers |= other.handlers
        self.handlers_run |= other.handlers_run
        self.handlers_raised |= other.handlers_raised
        self.handlers_returned |= other.handlers_returned
        for ours, theirs in ((self.lines, other.lines), (self.lines_run, other.lines_run)):
            for file, lines in theirs.items():
                ours.setdefault(file, set()).update(lines)

    def missed_handlers(self) -> list[HandlerPlace]:
        """Return the handlers that never got a message, in the order of the source."""
        return sorted(self.handlers - self.handlers_run)

    def failing_handlers(self) -> list[HandlerPlace]:
        """Return the handlers that have raised an exception and have never returned, in the order of the source."""
        return sorted(self.handlers_raised - self.handlers_returned)

    def missed_spans(self, file: str) -> list[range]:
        """Return the stretches of a file in which no line ran. Comments and empty lines do not end a stretch."""
        spans: list[range] = []
        is_open = False
        for line in sorted(self.lines[file]):
            is_missed = line not in self.lines_run.get(file, ())
            if is_missed:
                spans.append(range(spans.pop().start if is_open else line, line + 1))
            is_open = is_missed
        return spans


@contextmanager
def covering(topology: Topology, *, has_lines: bool = False) -> Iterator[CodeCoverage]:
    """Watch all simulated runs of a topology within a `with`. The yielded coverage is complete after the `with`.

    The classes of the nodes count. So does another class, such as that of a child, once a handler of its own has run.
    """
    node_kinds = {registry.find(each.kind, Path(each.folder)) for each in topology.instances}
    for kind in node_kinds:
        kind.__zactor_refresh__()  # later, this could make new tables
    places = {kind: _places_of(kind) for kind in _subclasses(Actor) if not issubclass(kind, Workload)}
    files = {place.file for kind in node_kinds for place in places.get(kind, ()) if Path(place.file).is_file()}
    coverage = CodeCoverage()
    with ExitStack() as stack:
        by_function: dict[Callable[..., Any], list[Handler]] = {}
        for kind in places:
            for handler in _handlers_of(kind):
                by_function.setdefault(handler.function, []).append(handler)
        for function, handlers in by_function.items():
            if (place := _place_of(function)) is not None:
                stack.callback(_watch_until_return(handlers, place, coverage))
        if has_lines:
            stack.callback(sys.settrace, sys.gettrace())
            sys.settrace(_line_tracer(coverage.lines_run, files))
        yield coverage
    kinds = {kind for kind in places if kind in node_kinds or _has_run_own(kind, places[kind] & coverage.handlers_run)}
    bases = {base for kind in kinds for base in kind.__mro__[1:]} - node_kinds  # their other handlers are overridden
    coverage.handlers = {place for kind in kinds - bases for place in places[kind]}
    if has_lines:
        left_out = _names_of_others(topology, kinds)
        for file in coverage.lines_run.keys() | files:
            coverage.lines[file] = _lines_in(file, left_out)


# --- handlers
def _subclasses(base: type[Actor]) -> list[type[Actor]]:
    found = [base]
    for kind in found:
        found += kind.__subclasses__()
    return found


def _handlers_of(kind: type[Actor]) -> Collection[Handler]:
    """Return the entries through which the methods of a class are called. A durable class has a table of its own."""
    return (kind._handlers if kind._durability is None else kind._durability.handlers).values()


def _places_of(kind: type[Actor]) -> set[HandlerPlace]:
    return {place for handler in _handlers_of(kind) if (place := _place_of(handler.function)) is not None}


@functools.lru_cache(maxsize=4096)
def _place_of(function: Callable[..., Any]) -> HandlerPlace | None:
    """Return the place of a handler's method, or None if the method is shipped with zactor."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None or code.co_filename.startswith(_SHIPPED_FOLDERS):
        return None
    return HandlerPlace(code.co_filename, code.co_firstlineno, code.co_qualname)


def _has_run_own(kind: type[Actor], run: set[HandlerPlace]) -> bool:
    return any(place.name.rpartition(".")[0] == kind.__qualname__ for place in run)


def _watch_until_return(handlers: list[Handler], place: HandlerPlace, coverage: CodeCoverage) -> Callable[[], None]:
    """Watch the common function of these entries until it first returns. Return a function that stops that."""
    function = handlers[0].function
    is_async = inspect.iscoroutinefunction(inspect.unwrap(function))

    def restore() -> None:
        for handler in handlers:
            handler.function = function

    def returned(result: Any) -> Any:
        restore()
        coverage.handlers_returned.add(place)
        return result

    async def awaited(coroutine: Coroutine[Any, Any, Any]) -> Any:
        try:
            return returned(await coroutine)
        except Exception:
            coverage.handlers_raised.add(place)
            raise

    @functools.wraps(function)
    def watched(*values: Any, **named: Any) -> Any:
        coverage.handlers_run.add(place)
        try:
            result = function(*values, **named)
        except Exception:
            coverage.handlers_raised.add(place)
            raise
        return awaited(result) if is_async and inspect.iscoroutine(result) else returned(result)

    for handler in handlers:
        handler.function = watched
    return restore


# --- lines
def _line_tracer(lines_run: dict[str, set[int]], installed: Collection[str]) -> Callable[..., Any]:
    """Return a function for `sys.settrace` that adds the executed lines of the user's files to `lines_run`.

    The files `installed` count as the user's even within a package.
    """

    def on_line(frame: FrameType, _event: str, _value: object) -> Callable[..., Any]:
        lines_run[frame.f_code.co_filename].add(frame.f_lineno)
        return on_line

    @functools.cache
    def tracer_of(file: str) -> Callable[..., Any] | None:
        is_own = file in installed or (is_users_file(file) and not file.startswith(_SHIPPED_FOLDERS))
        if not is_own or not Path(file).is_file():  # generated code has no file
            return None
        lines_run[file] = set()
        return on_line

    return lambda frame, _event, _value: tracer_of(frame.f_code.co_filename)


def _names_of_others(topology: Topology, kinds: set[type[Actor]]) -> set[str]:
    """Return the names of the classes and functions that are no code under test: judges, clients, unused actors."""
    trial = runner.trial_of(topology)
    names = {name.rpartition(":")[2] for name in (*trial.judges, *trial.settles, runner.model_of(topology))}
    names |= {kind.__qualname__ for kind in _subclasses(Actor)}
    return names - {base.__qualname__ for kind in kinds for base in kind.__mro__}


def _lines_in(file: str, left_out: Collection[str]) -> set[int]:
    """Return the lines with code in the functions of a file, except in the classes and functions `left_out`."""
    lines = set()
    waiting = [(code, False) for code in _inner_codes(_compiled(file))]
    for code, is_within_function in waiting:
        if code.co_qualname in left_out:
            continue
        # The body of a class, with its lambdas and comprehensions, has run at the import.
        is_function = is_within_function or bool(code.co_flags & inspect.CO_OPTIMIZED and code.co_name[0] != "<")
        if is_function:
            lines |= {line for _, _, line in code.co_lines() if line is not None and line != code.co_firstlineno}
        waiting += [(inner, is_function) for inner in _inner_codes(code)]
    return lines


def _inner_codes(code: CodeType) -> list[CodeType]:
    return [each for each in code.co_consts if isinstance(each, CodeType)]


@functools.lru_cache(maxsize=1024)
def _compiled(file: str) -> CodeType:
    """Compile a source file, once: the runs use the code as it was imported, also if the file is edited meanwhile."""
    with tokenize.open(file) as source:
        return compile(source.read(), file, "exec", dont_inherit=True)
