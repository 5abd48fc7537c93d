"""Finds the methods of an actor's class, and makes a plain function of each method that is a handler.

The kernel calls a handler as `function(actor, message)`, since a lookup by name would slow down each message. So this
file does once what Python does at each call: it follows the order of the bases, and applies descriptors such as
`staticmethod`. A plain `def` or `async def` is called directly. Only the other forms get a wrapper.
"""

from __future__ import annotations

import functools
import inspect
import itertools
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextvars import ContextVar
from types import FunctionType
from typing import Any

from zactor.classes.callables import (
    MARK,
    is_async,
    is_marked,
    is_method,
    is_same_name,
    layers_of,
    place_of,
    place_of_class,
)
from zactor.system.introspection.bytecode import line_of_dropped_super_call
from zactor.system.introspection.members import function_in
from zactor.values.types.hints import signature_of

OWN_MODULES = {"zactor.actor"}
"""The classes and methods of these modules are not the user's: they declare and override no handler."""

_CACHES = ("_description", "_blank", "__zactor_init__", "__zactor_methods__", "__zactor_used__")
"""The attributes in which zactor caches the results of inspecting a class."""

_DESCRIPTORS = (staticmethod, classmethod, functools.partialmethod, functools.singledispatchmethod, functools.partial)

_retried_actor: ContextVar[Any] = ContextVar("retried_actor", default=None)
"""The actor whose handler runs under tenacity's `@retry`."""


class ClassMethod:
    """A method `name` in the body of the class `owner`, with its decorators.

    `member` is the attribute as the class has it. `layers` are its wrappers from the outside in, and the last layer is
    `written`: the function below all decorators.
    """

    def __init__(self, owner: type, name: str, member: Any) -> None:
        self.owner = owner
        self.name = name
        self.member = member
        self.layers = layers_of(member, name)
        self.written = self.layers[-1]

    @property
    def where(self) -> str:
        """The method's file, line, class and name, for an error."""
        place = place_of(self.written) if inspect.isfunction(self.written) else place_of_class(self.owner)
        name = self.written.__name__ if self.member is self.written and inspect.isfunction(self.member) else self.name
        return f"{place}: {self.owner.__name__}.{name}"

    @property
    def marked(self) -> Any:
        """The method's function or decorator that `@on` has marked, or None.

        A method that merely wraps another handler is not marked.
        """
        is_own = inspect.isfunction(self.written) and is_same_name(self.written.__name__, self.name)
        layers = self.layers if is_own else self.layers[:1]
        # A wrapper such as `staticmethod` counts as marked, but lacks the attributes of the function inside.
        return next((each for each in layers if is_marked(each) and hasattr(each, MARK)), None)

    @property
    def is_async(self) -> bool:
        """Whether the method or one of its decorators is an `async def`."""
        return any(is_async(each) or is_async(type(each).__call__) for each in self.layers)

    @property
    def yields(self) -> bool:
        """Whether a call is meant to return an async generator. The outermost `async def` decides."""
        return inspect.isasyncgenfunction(next(filter(is_async, self.layers), None))

    @property
    def front(self) -> Any:
        """The method's outermost decorator or function that is no descriptor. Its signature is tried first."""
        return next((each for each in self.layers if not isinstance(each, _DESCRIPTORS)), self.written)

    def signature(self, function: Any) -> inspect.Signature:
        """Return the signature of the layer `function`, without `self` and the parameters that a partial has bound."""
        signature = signature_of(function)
        is_static = any(isinstance(each, staticmethod) for each in self.layers)
        count = 0 if is_static or not inspect.isfunction(self.written) else 1
        bound: set[str] = set()
        for each in self.layers:
            if isinstance(each, functools.partialmethod | functools.partial):
                count += len(each.args)
                bound.update(each.keywords)
        parameters = list(signature.parameters.values())
        if parameters and parameters[0].kind is inspect.Parameter.VAR_POSITIONAL:  # `*values` takes `self`, and more
            count = 0
        return signature.replace(parameters=[each for each in parameters[count:] if each.name not in bound])

    def function(self, *, is_awaited: bool) -> Callable[..., Any]:
        """Return a function `(actor, *values)` that calls the method. With `is_awaited`, the function is async.

        With `is_awaited`, each `@retry` of the method is also changed to pause by the actor's `sleep`.
        """
        member: Callable[..., Any] = self.member
        has_retry = is_awaited and _pause_by_actor(self.layers)
        is_plain = not has_retry and type(self.member) is FunctionType and inspect.unwrap(member) is self.written
        if is_plain and (inspect.iscoroutinefunction(member) or not is_awaited):
            return member
        call = _caller_of(member, takes_self=inspect.isfunction(self.written))
        function: Any = _awaiting(call, has_retry=has_retry) if is_awaited else call
        if inspect.isfunction(self.written):
            functools.update_wrapper(function, self.written, updated=())
        function.__name__ = self.name
        function.__qualname__ = f"{self.owner.__qualname__}.{self.name}"  # `concurrency` is counted by this name
        return function  # type: ignore[no-any-return]


def _caller_of(member: Any, *, takes_self: bool) -> Callable[..., Any]:
    def call_bound(actor: Any, *values: Any, **named: Any) -> Any:
        return member.__get__(actor, type(actor))(*values, **named)

    def call_object(actor: Any, *values: Any, **named: Any) -> Any:
        return member(actor, *values, **named) if takes_self else member(*values, **named)

    return call_bound if hasattr(type(member), "__get__") else call_object


def _awaiting(call: Callable[..., Any], *, has_retry: bool) -> Callable[..., Any]:
    """Wrap `call` in an async function. A plain decorator may return the wrapped coroutine, or its own answer."""

    async def call_and_await(actor: Any, *values: Any, **named: Any) -> Any:
        if has_retry:
            _retried_actor.set(actor)  # in the handler's own context variables
        result = call(actor, *values, **named)
        return await result if inspect.isawaitable(result) else result

    return call_and_await


def _pause_by_actor(layers: list[Any]) -> bool:
    """Make each `@retry` among a method's layers pause by the actor's `sleep`. Return whether there is any `@retry`.

    By default tenacity pauses by asyncio, which a handler cannot await. The handler would work until its first error,
    and then fail instead of trying again. The user cannot name `self` in tenacity's argument `sleep=`.
    """
    has_retry = False
    for layer in layers:
        retrying: Any = getattr(layer, "__dict__", {}).get("retry")
        if not type(retrying).__module__.startswith(("tenacity.asyncio", "tenacity._asyncio")):
            continue
        has_retry = True
        # A `sleep` that the user has chosen stays. So does ours, when the class is read again.
        if getattr(retrying.sleep, "__module__", "").partition(".")[0] in ("tenacity", "asyncio"):
            retrying.sleep = functools.partial(_pause, retrying.sleep)
    return has_retry


async def _pause(default: Callable[[float], Awaitable[None]], seconds: float) -> None:
    actor = _retried_actor.get()
    await (default(seconds) if actor is None else actor.sleep(float(seconds)))


def mark_own_module(name: str) -> None:
    """Count a module's classes and methods as zactor's own, so that they declare and override no handler.

    This is for a module that extends `Actor`, as that of `Workflow` does. Call this before its classes are made.
    """
    OWN_MODULES.add(name)


def classes_of(kind: type) -> list[type]:
    """Return the classes that users have written among `kind` and its bases, from the last base to `kind`."""
    return [each for each in reversed(kind.__mro__) if each is not object and each.__module__ not in OWN_MODULES]


def members_of(owner: type) -> Iterator[tuple[str, Any]]:
    """Yield name and value of each attribute in a class's body that may be a handler or a hook.

    Attributes that are None are included, since None removes an inherited handler.
    """
    for name, member in vars(owner).items():
        if name in _CACHES or (inspect.isfunction(member) and member.__module__ in OWN_MODULES):
            continue
        if (
            member is None
            or is_method(member)
            or isinstance(member, property | functools.cached_property)
            or _binds_a_method(member, name)
        ):
            yield name, member


def _binds_a_method(member: Any, name: str) -> bool:
    """Return whether an attribute is a decorator with only `__get__`, around a method that takes arguments."""
    if not hasattr(type(member), "__get__") or hasattr(type(member), "__set__"):
        return False
    written = layers_of(member, name)[-1]
    return inspect.isfunction(written) and written.__code__.co_argcount > 1


def check_super_calls(kind: type, names: Iterable[str]) -> None:
    """Raise TypeError if a method in `names` calls the async method that it overrides, and does not await the call."""
    for name in names:
        owners = [each for each in kind.__mro__ if name in vars(each)]
        for owner, base in itertools.pairwise(owners):
            if not inspect.iscoroutinefunction(function_in(vars(base)[name])):
                continue
            written = layers_of(vars(owner)[name], name)[-1]
            if line := line_of_dropped_super_call(written, name):
                where = f"{written.__code__.co_filename}:{line}: {owner.__name__}.{name}"
                fix = f"write `async def {name}` and `await super().{name}(...)`"
                raise TypeError(
                    f"{where} does not await {base.__name__}.{name}, so the base method would not run; {fix}"
                )
