"""Tells the code of users from that of libraries, and says at which line of the user a run stands. Pure."""

from __future__ import annotations

import dis
import functools
import inspect
import itertools
import sys
import traceback
from collections import defaultdict
from collections.abc import Iterable, Iterator
from types import CodeType, FrameType, ModuleType
from typing import Any

from zactor.stateful.introspection.step_functions import WRAPPERS_MAX
from zactor.system.introspection.bytecode import names_in
from zactor.system.introspection.members import closure_of, function_in
from zactor.values.types.lazy_imports import imported

_OWN_FOLDER = __file__.rsplit("/", 3)[0] + "/"

_LOOP_FUNCTION = "DrivenLoop.run_ready"
"""The caller of all code of a run. Frames further out belong to the process."""


def is_of_user(module: str, workflow_module: str) -> bool:
    """Return whether a module is no library. The package of the workflow counts as the user's, also when installed."""
    package = module.partition(".")[0]
    if package == "zactor":
        return False
    if package == workflow_module.partition(".")[0]:
        return True
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return package not in sys.stdlib_module_names and "/site-packages/" not in file and "/dist-packages/" not in file


def place_of(error: BaseException, workflow_module: str) -> str:
    """Return the last line of users' code that led to an error, such as `shop.py:41`; or ""."""
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        if file := file_of_user(frame.f_code.co_filename, frame.f_globals.get("__name__", ""), workflow_module):
            return f"{file}:{line}"
    return ""


def place_of_caller(frame: FrameType | None, workflow_module: str) -> str:
    """Return the innermost line of users' code from this frame outwards, within the task that runs; or ""."""
    while frame is not None and frame.f_code.co_qualname != _LOOP_FUNCTION:
        if file := file_of_user(frame.f_code.co_filename, frame.f_globals.get("__name__", ""), workflow_module):
            return f"{file}:{frame.f_lineno}"
        frame = frame.f_back
    return ""


def first_place(frames: Iterable[FrameType], workflow_module: str) -> str:
    """Return the line of the first frame that has users' code; or ""."""
    for frame in frames:
        if file := file_of_user(frame.f_code.co_filename, frame.f_globals.get("__name__", ""), workflow_module):
            return f"{file}:{frame.f_lineno}"
    return ""


@functools.lru_cache(maxsize=4096)
def file_of_user(path: str, module: str, workflow_module: str) -> str:
    """Return the name of a file without the folder, if the file has users' code; or ""."""
    is_generated = path.startswith("<")  # such as the `__init__` of a dataclass
    return path.rpartition("/")[2] if not is_generated and is_of_user(module, workflow_module) else ""


def global_name_of(value: object, kind: type) -> str:
    """Return the global, or the attribute of a module or a class, by which the calling code names an object; or ""."""
    for frame in frames_of_run():
        names = frame.f_code.co_names
        named = [imported(frame.f_globals[name]) for name in names if name in frame.f_globals]
        holders = [vars(each) for each in (*kind.__mro__, *named) if isinstance(each, ModuleType | type)]
        for holder in (frame.f_globals, *holders):
            for name in names:
                if _is_or_holds(imported(holder.get(name)), value):
                    return name
    return ""


def _is_or_holds(holder: Any, value: object) -> bool:
    """Return whether `holder` is the value, or a dict of such values that has this one."""
    if type(holder) in (dict, defaultdict) and type(next(iter(holder.values()), None)) is type(value):
        return any(each is value for each in holder.values())
    return holder is value


def frames_of_run() -> Iterator[FrameType]:
    """Yield the frames of the run's coroutine that calls zactor now, the innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_code.co_qualname != _LOOP_FUNCTION:
        if _OWN_FOLDER not in frame.f_code.co_filename:
            yield frame
        frame = frame.f_back


def is_cleaning_up() -> bool:
    """Return whether an exception passes through the caller, in a `finally` or at the exit of a `with`.

    Code in an `except` has caught the exception instead.
    """
    return sys.exception() is not None and not any(_is_in_except(each.f_code, each.f_lasti) for each in frames_of_run())


@functools.lru_cache(maxsize=1024)
def _is_in_except(code: CodeType, offset: int) -> bool:
    """Return whether an instruction is in an `except` clause.

    Python gives the code that handles an exception an entry in the exception table, whose target restores the
    exception before. The handler is an `except` if that entry also covers a test of the class, or drops the exception.
    """
    bytecode: Any = dis.Bytecode(code)
    instructions = list(bytecode)
    names = {each.offset: each.opname for each in instructions}

    def target_of(at: int) -> int | None:
        return next((entry.target for entry in bytecode.exception_entries if entry.start <= at < entry.end), None)

    of_excepts = {
        target_of(each.offset)
        for before, each in itertools.pairwise(instructions)
        if each.opname in ("CHECK_EXC_MATCH", "CHECK_EG_MATCH")
        or (before.opname, each.opname) == ("PUSH_EXC_INFO", "POP_TOP")
    }
    target = target_of(offset)
    while target is not None:
        if names[target] == "PUSH_EXC_INFO":  # the instruction is in the body of this `try`, and not in its handlers
            target = target_of(target)
        elif target in of_excepts:
            return True
        target = None if target is None else target_of(target)
    return False


def names_used_by(function: object, kind: type) -> frozenset[str]:
    """Return the names of attributes and globals in a step's function, and in the methods of `kind` that it names."""
    codes: list[CodeType] = []
    waiting = [function]
    while waiting and len(codes) < WRAPPERS_MAX:
        each = waiting.pop()
        if isinstance(each, functools.partial):
            waiting += [each.func, *filter(callable, each.args)]
        elif isinstance(code := getattr(each, "__code__", None), CodeType) and code not in codes:
            codes.append(code)
            waiting += filter(callable, closure_of(each).values())
    return _names_in(tuple(codes), kind)


@functools.lru_cache(maxsize=1024)
def _names_in(codes: tuple[CodeType, ...], kind: type) -> frozenset[str]:
    names: set[str] = set()
    waiting = list(codes)
    while waiting:
        for name in names_in(waiting.pop()) - names:
            names.add(name)
            member = inspect.getattr_static(kind, name, None)
            member = member.fget if isinstance(member, property) else function_in(member)
            if inspect.isfunction(member) and not member.__module__.startswith("zactor."):
                waiting.append(inspect.unwrap(member).__code__)
    return frozenset(names)
