"""Lets a step that is a `def` wait for an answer in a simulation, as it does in its thread in a real process.

A simulation calls a `def` at once, in its own thread, and nothing else happens until the function has ended. A step
that asks cannot end that way. So it gets a real thread, and takes turns with the simulation. Other steps get no thread,
since a test may have given them a connection that belongs to the test's thread.

Invariant: only one of the two threads runs at any time, so a seed always gives the same run.
"""

from __future__ import annotations

import contextvars
import functools
import inspect
import sys
import threading
from collections.abc import Awaitable, Callable, Iterable
from queue import SimpleQueue
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from zactor.errors import Cancelled
from zactor.sim.calls.simulated_thread import simulated_thread
from zactor.sim.guards.escapes import is_users_file, sleeps_s, watch_this_thread

REACHED_MAX = 2_000
"""The most functions, classes and other objects in which `may_ask` looks for a call."""


def is_attempt(value: object) -> bool:
    """Return whether a value is the `Attempt` of a step, whose class belongs to the platform."""
    return hasattr(type(value), "ask_async")


def may_ask(call: functools.partial[Any]) -> bool:
    """Return whether a call has an `Attempt`, and whether the name `ask` stands in the user's code that it reaches."""
    reached: list[Any] = [call]
    seen = {id(call)}
    names: set[str] = set()
    package = _package_of(call.func)  # it may be installed like a library
    for each in reached:  # the list grows meanwhile
        for part in _parts_of(each, package, names):
            if id(part) not in seen and len(reached) < REACHED_MAX:
                seen.add(id(part))
                reached.append(part)
    return "ask" in names and any(map(is_attempt, reached))


def _package_of(value: object) -> str:
    while isinstance(value, functools.partial):
        value = value.func
    return str(getattr(value, "__module__", "")).partition(".")[0]


def _parts_of(value: Any, package: str, names: set[str]) -> Iterable[object]:
    """Return the objects that a value may call, and add the names in its code to `names`."""
    kind = type(value)  # `isinstance` would read `__class__`, which makes a lazy object of a library load itself
    if issubclass(kind, functools.partial):
        return value.func, *value.args, *value.keywords.values()
    if kind is MethodType:
        names.add(getattr(value, "__name__", ""))
        return value.__func__, value.__self__
    if kind is FunctionType:
        is_own = _package_of(value) == package or is_users_file(value.__code__.co_filename)
        return vars(value).get("__wrapped__"), *(_named_by(value, names) if is_own else ())
    if issubclass(kind, type):
        file = getattr(sys.modules.get(value.__module__), "__file__", None)
        is_own = file is not None and (_package_of(value) == package or is_users_file(file))
        return (*vars(value).values(), *value.__bases__) if is_own else ()
    if issubclass(kind, staticmethod | classmethod):
        return (value.__func__,)
    return kind, inspect.getattr_static(value, "__wrapped__", None) if callable(value) else None


def _named_by(function: FunctionType, names: set[str]) -> list[object]:
    """Return the variables, globals and members of modules that the code of a function names."""
    parts: list[object] = []
    codes = [function.__code__]
    for code in codes:
        codes += (each for each in code.co_consts if isinstance(each, CodeType))
    own = sorted({name for code in codes for name in code.co_names})
    names.update(own)
    for cell in function.__closure__ or ():
        try:
            parts.append(cell.cell_contents)
        except ValueError:  # the variable has no value yet
            continue
    parts += map(function.__globals__.get, own)
    parts += map(sys.modules.get, own)  # an import within the function
    modules: list[Any] = [each for each in parts if type(each) is ModuleType]
    for module in modules:
        members = [each for each in map(vars(module).get, own) if each is not None]
        modules += [each for each in members if type(each) is ModuleType and each not in modules]
        parts += members
    return parts


class _Outcome(NamedTuple):
    value: Any = None
    error: BaseException | None = None

    def result(self) -> Any:
        if self.error is not None:
            raise self.error
        return self.value


class _StepThread:
    """The thread of one function. It hands the simulation each thing to await, and at last its outcome."""

    def __init__(self, call: Callable[[], object]) -> None:
        self._to_thread: SimpleQueue[_Outcome] = SimpleQueue()
        self._from_thread: SimpleQueue[_Outcome | Callable[[], Awaitable[Any]]] = SimpleQueue()
        self._end: BaseException | None = None  # the error that has ended the simulated process
        variables = contextvars.copy_context()
        self._thread = threading.Thread(target=variables.run, args=(self._call, call), name="step", daemon=True)

    async def run(self) -> _Outcome:
        """Let the thread run between its waits, until the function has ended."""
        import asyncio  # only now: most simulations have no such step

        self._thread.start()
        answer = _Outcome()
        while True:
            request, slept_s = self._take_turn(answer)
            try:
                if slept_s:
                    await asyncio.sleep(slept_s)
                if isinstance(request, _Outcome):
                    return request
                answer = _Outcome(await request())
            except (Exception, Cancelled) as error:
                answer = _Outcome(error=error)
            except BaseException as error:
                if not isinstance(request, _Outcome) and not sys.is_finalizing():
                    self._end = error
                    self._take_turn(_Outcome(error=error))  # lets the thread end: from now on each `_wait` raises
                raise

    def _take_turn(self, answer: _Outcome) -> tuple[_Outcome | Callable[[], Awaitable[Any]], float]:
        """Wait while the thread runs. Return what the thread has handed over, and the seconds that it has slept."""
        sleeps_s.append(0.0)
        try:
            self._to_thread.put(answer)
            request = self._from_thread.get()
        finally:
            watch_this_thread()
            slept_s = sleeps_s.pop()
        if isinstance(request, _Outcome):
            self._thread.join()
        return request, slept_s

    # --- in the thread
    def _call(self, call: Callable[[], object]) -> None:
        simulated_thread.wait = self._wait
        self._next_answer()  # the thread must not run before its first turn
        try:
            outcome = _Outcome(call())
        except BaseException as error:
            outcome = _Outcome(error=error)
        self._from_thread.put(outcome)

    def _wait(self, request: Callable[[], Awaitable[Any]]) -> Any:
        if self._end is not None:
            raise self._end
        self._from_thread.put(request)
        return self._next_answer().result()

    def _next_answer(self) -> _Outcome:
        answer = self._to_thread.get()
        watch_this_thread()
        return answer


async def in_turns(call: Callable[[], object], on_error: Callable[[BaseException], object] | None = None) -> Any:
    """Call a function in a thread that takes turns with the simulation. As a real thread, it cannot be cancelled."""
    import asyncio  # only now: most simulations have no such step

    task = asyncio.ensure_future(_StepThread(call).run())
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError:
            continue
    outcome = task.result()
    if outcome.error is not None and on_error is not None:
        on_error(outcome.error)
    return outcome.result()
