"""Looks through decorators at the function that a user has written, and notices a call whose body did not run.

Calling an `async def`, or a function with `yield`, only makes an object. A caller that drops this object has run none
of the body, and Python gives at most a warning. A decorator hides which sort of function it wraps, and may even run the
body itself. So `check_hooks` refuses only the certain cases when a class is defined. In addition, each call of a user's
code compares the class of the result with `UNRUN`.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
from collections.abc import Iterator
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType, MemberDescriptorType
from typing import Any

from zactor.errors import warn_of_class
from zactor.system.introspection.members import closure_of
from zactor.values.types.hints import signature_of

MARK = "__zactor_interleave__"
"""The attribute that `@on` sets on a handler."""

UNRUN: frozenset[object] = frozenset(
    {
        CoroutineType,
        GeneratorType,
        AsyncGeneratorType,
        contextlib._GeneratorContextManager,
        contextlib._AsyncGeneratorContextManager,
    }
)
"""The classes of results that stand for a body which has not run yet."""

RETURNED = "the result of a handler"
"""The `what` for `unrun_error` if a handler has returned the object. Unlike a hook, a handler may use `await`."""

DEPTH_MAX = 12
"""The most wrappers that are searched around one method. Real stacks of decorators have fewer than half as many."""

WIDTH_MAX = 256
"""The most callables that are searched at each depth. A wrapper may hold an object with any number of callables."""

_HOOK_ARGUMENT_COUNTS = {
    "__init__": 0,
    "__post_init__": 0,
    "__attrs_post_init__": 0,
    "on_start": 0,
    "on_stop": 0,
    "on_turn_end": 0,
    "on_given_up": 1,
    "on_synced": 1,
    "on_disk_failed": 1,
    "status": 0,
    "early_warnings": 1,
    "checkpoint": 0,
    "from_checkpoint": 1,
    "upgrade": 1,
}
"""The methods that zactor calls on an actor, with the number of their arguments."""

_OCCASIONAL_HOOKS = frozenset(
    ("status", "early_warnings", "checkpoint", "from_checkpoint", "on_given_up", "on_synced", "on_disk_failed")
)
"""The hooks that an actor can do without. A program may work although such a method of its class cannot be a hook."""

_CLASS_HOOKS = ("check_config", "needs", "disk_bytes")


def unrun_error(result: Any, what: str) -> TypeError:
    """Return the TypeError for a call whose body did not run, because it only made a coroutine or a generator.

    `result` has a class in `UNRUN`, and is closed if it is a coroutine. `what` names the hook or the callback.
    """
    inner = getattr(result, "gen", result)
    code = getattr(inner, "cr_code", None) or getattr(inner, "ag_code", None) or inner.gi_code
    where = f"{code.co_filename}:{code.co_firstlineno}: {code.co_qualname}"
    if result.__class__ is CoroutineType:
        result.close()
        if what == RETURNED:
            return TypeError(f"{where} was called without `await`, so its body did not run; write `return await ...`")
        fix = "write a plain def, and do what has to wait in a handler"
        return TypeError(f"{where} is async, but {what} cannot wait, so its body did not run; {fix}")
    if code.co_name == "<genexpr>":
        return TypeError(f"{where} is a generator expression, and nobody iterates over {what}; write a list")
    return TypeError(f"{where} has `yield`, but nobody iterates over {what}, so its body did not run; remove `yield`")


def check_result(result: object, what: str) -> None:
    """Raise TypeError if a user's function has returned a coroutine or a generator, whose body did not run.

    Hot paths inline this check.
    """
    if result.__class__ in UNRUN:
        raise unrun_error(result, what)


def place_of(function: Any) -> str:
    """Return `file:line` of a function below its decorators, for an error."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return "<no file>" if code is None else f"{code.co_filename}:{code.co_firstlineno}"


def place_of_class(kind: type) -> str:
    """Return `file:line` of a class, for an error, or the name of its module if the source is unknown."""
    try:
        return f"{inspect.getsourcefile(kind)}:{inspect.getsourcelines(kind)[1]}"
    except (OSError, TypeError, SyntaxError):
        return kind.__module__


def is_method(member: object) -> bool:
    """Return whether a class's attribute is callable or a descriptor such as `classmethod`, and is no nested class.

    Any callable object counts. A property does not.
    """
    if isinstance(member, classmethod | functools.partialmethod | functools.singledispatchmethod):
        return True
    return callable(member) and not isinstance(member, type)


def wrappers_of(member: Any) -> Iterator[Any]:
    """Yield a member of a class, and then each callable inside, as `__wrapped__` or a partial names it."""
    for _ in range(DEPTH_MAX):
        yield member
        if isinstance(member, functools.partialmethod | functools.singledispatchmethod | functools.partial):
            member = member.func
        elif inspect.getattr_static(member, "__wrapped__", None) is not None:
            member = member.__wrapped__
        else:
            return


def layers_of(member: Any, name: str) -> list[Any]:
    """Return the *layers* of the method `name`: its wrappers from the outside in, and last the function as written.

    A decorator without `functools.wraps` does not say what it wraps. So its closure and attributes are searched,
    breadth first, for a function called `name`.
    """
    layers = list(wrappers_of(member))
    if inspect.isfunction(layers[-1]) and layers[-1].__code__.co_name == name:
        return layers
    paths = [layers]
    seen = {id(each) for each in layers}
    for _ in range(DEPTH_MAX):
        longer = []
        for path in paths[:WIDTH_MAX]:
            for held in _held_by(path[-1]):
                if id(held) in seen:
                    continue
                seen.add(id(held))
                inner = list(wrappers_of(held))
                if _is_written_as(inner[-1], name):
                    return path + inner
                longer.append(path + inner)
        paths = longer
    return layers


def _is_written_as(function: Any, name: str) -> bool:
    """Return whether a function is a `def` of this name in the body of a class."""
    if not inspect.isfunction(function):
        return False
    outer, _, last = function.__code__.co_qualname.rpartition(".")
    return is_same_name(last, name) and outer != "" and not outer.endswith("<locals>")


def is_same_name(written: str, name: str) -> bool:
    """Return whether a `def` of the name `written` makes the attribute `name`: `__quote` makes `_Shop__quote`."""
    return written == name or (written.startswith("__") and name.startswith("_") and name.endswith(written))


def is_marked(layer: Any) -> bool:
    """Return whether `@on` has marked a callable, or any callable that it declares to wrap.

    No `__getattr__` is called: a proxy among the attributes of a class may claim every attribute, or raise, or connect.
    """
    if layer.__class__ is FunctionType:
        return hasattr(layer, MARK)
    wrappers = wrappers_of(layer.__func__ if inspect.ismethod(layer) else layer)
    return any(inspect.getattr_static(each, MARK, None) is not None for each in wrappers)


def _held_by(wrapper: Any) -> list[Any]:
    """Return the callables in the closure and the defaults of a function, or in the attributes of another object."""
    values: list[Any] = []
    if inspect.isfunction(wrapper):
        values += closure_of(wrapper).values()
        values += wrapper.__defaults__ or ()
        values += (wrapper.__kwdefaults__ or {}).values()
    elif isinstance(wrapper, property):
        values.append(wrapper.fget)
    else:
        with contextlib.suppress(AttributeError):
            values += object.__getattribute__(wrapper, "__dict__").values()
        for slot in slots_of(type(wrapper)):
            with contextlib.suppress(AttributeError):
                values.append(object.__getattribute__(wrapper, slot))
    return [each for each in values if is_method(each)]


def slots_of(kind: type) -> list[str]:
    """Return the names of the slots of a class and its bases."""
    owners = (owner for owner in kind.__mro__ if "__slots__" in vars(owner))
    members = (each for owner in owners for each in vars(owner).items())
    return [name for name, member in members if isinstance(member, MemberDescriptorType)]


def is_async(function: Any) -> bool:
    """Return whether a function is an `async def`, with or without `yield`."""
    return inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)


def never_runs(layers: list[Any]) -> bool:
    """Return whether a method is certainly a generator that none of its decorators, the outer `layers`, runs."""
    written = layers[-1]
    if not inspect.isfunction(written) or written.__code__.co_flags & inspect.CO_ITERABLE_COROUTINE:
        return False
    if not (inspect.isgeneratorfunction(written) or inspect.isasyncgenfunction(written)):
        return False
    # A user's wrapper may run the generator. The wrappers of `contextlib` and `staticmethod` do not.
    return all(_passes_result_on(each) for each in layers[:-1])


def _passes_result_on(wrapper: Any) -> bool:
    if inspect.isfunction(wrapper):
        return wrapper.__code__.co_filename == contextlib.contextmanager.__code__.co_filename
    return isinstance(wrapper, staticmethod | classmethod | functools.partialmethod)


def check_hooks(kind: type, members: dict[str, Any]) -> None:
    """Raise TypeError for a hook whose body would not run, or warn if the actor can do without that hook.

    `members` are the methods of `kind`, without handlers.
    """
    for name in members.keys() & {*_HOOK_ARGUMENT_COUNTS, *_CLASS_HOOKS}:
        layers = layers_of(members[name], name)
        outer = next(filter(inspect.isfunction, layers), None)
        if outer is None or not _is_called_as_hook(kind, name, members[name], layers[-1]):
            continue
        where = f"{place_of(layers[-1])}: {kind.__name__}.{name}"
        if is_async(outer) and name not in ("on_start", "on_stop"):
            fix = "write a plain def, and move the code that awaits into a handler; or choose another name"
            problem = f"{where} is async, but zactor calls this hook without waiting for it; {fix}"
        elif name in _HOOK_ARGUMENT_COUNTS and never_runs(layers):
            fix = "set up in on_start, and clean up in on_stop" if name == "on_start" else "or choose another name"
            problem = f"{where} has `yield`, so its body would never run; remove `yield`; {fix}"
        else:
            continue
        if name not in _OCCASIONAL_HOOKS:
            raise TypeError(problem)
        warn_of_class(kind, problem)


def _is_called_as_hook(kind: type, name: str, member: Any, written: Any) -> bool:
    """Return False for a method that only shares its name with a hook: its form or its parameters do not fit."""
    if name in _CLASS_HOOKS:
        return isinstance(member, classmethod | staticmethod)
    if name == "upgrade" and getattr(kind, "_durability", None) is None:
        return False
    if name.startswith("__"):
        return True
    count = _HOOK_ARGUMENT_COUNTS[name]
    if not isinstance(member, staticmethod):
        count += 1  # `self`
    try:
        signature_of(written).bind(*[None] * count)
    except (TypeError, ValueError):
        return False
    return True
