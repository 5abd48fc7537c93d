"""Tells a user's judge from a user's invariant, and finds code whose role is not certain.

A topology names judges and invariants in one list. A judge that is taken for an invariant gets a few actors in place of
many operations, finds nothing wrong, and every seed passes. So the role is not guessed. Either the annotations or the
name of the parameter show the role, or a trial call shows that the code looks up an actor. Other code may be a right
invariant that only counts the actors, so it runs as one, with a warning. It is refused if it makes a `Verdict`.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import re
import reprlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Literal

from zactor.errors import UserError
from zactor.topology.plugins import registry
from zactor.values.types.hints import evaluated_signature

Role = Literal["judge", "invariant"]

FORMS = (
    "a judge is `def f(operations: Sequence[Operation]) -> Verdict`, "
    "and an invariant is `def f(actors: Mapping[str, Actor]) -> str | None`"
)

BUGS = (Exception, SystemExit)
"""The exceptions that count as a bug in a user's judge or invariant. `sys.exit(0)` must not make a trial pass."""

INVARIANT_METHODS = ("hear", "see_files", "see_folders")

_PARAMETER_ROLES: dict[str, Role] = {
    "operations": "judge",
    "ops": "judge",
    "history": "judge",
    "actors": "invariant",
    "nodes": "invariant",
}


def made(found: Any, what: str) -> Any:
    """Return a new object if `found` is a class, and else `found` itself.

    Raises `UserError` if the constructor raises. `what` names the class in that error.
    """
    if not isinstance(found, type):
        return found
    try:
        return found()
    except BUGS as error:
        raise UserError(f"{what} cannot be created: {described(error)}") from error


def check_plain(function: Any, what: str) -> None:
    """Raise `UserError` for an async function or a generator function, since a plain call would not run the body."""
    for each in (function, _body_of(function)):
        if inspect.iscoroutinefunction(each) or inspect.isasyncgenfunction(each):
            raise UserError(
                f"{_place(each)}{what} is async, but zactor calls it without `await`; "
                "write `def` instead of `async def`"
            )
        if inspect.isgeneratorfunction(each):
            raise UserError(f"{_place(each)}{what} is a generator, so its body would never run; remove `yield`")


def declared_role(function: Any, name: str) -> Role | None:
    """Return "judge" or "invariant" as a callable's signature and attributes show, or None if nothing shows a role.

    Raises `UserError` if there are signs of both roles.
    """
    signs = dict(_signs(function))
    # A text as the result is no sign by itself, since a judge may return a text by mistake.
    if "judge" in signs and _returns_text(function):
        signs.setdefault("invariant", "returns a text")
    if len(signs) > 1:
        both = f"{signs['judge']} as a judge does, and {signs['invariant']} as an invariant does"
        raise UserError(f"{name!r} {both}; {FORMS}")
    return next(iter(signs), None)


def _returns_text(function: Any) -> bool:
    returned = _text(evaluated_signature(function).return_annotation)
    return re.search(r"\bstr\b", returned) is not None and re.search(r"\bVerdict\b", returned) is None


def may_return_none(function: Any) -> bool:
    """Return whether the return annotation of a function allows None."""
    with contextlib.suppress(TypeError, ValueError):
        return re.search(r"\b(None|Optional)\b", _text(evaluated_signature(function).return_annotation)) is not None
    return False


def looks_up_actors(function: Callable[[Any], object], names: Sequence[str] = ()) -> bool:
    """Call a function with a fake mapping of actors, and return whether the function looks up an actor.

    `names` are the keys of the mapping. The first lookup ends the call.
    """
    actors = _FakeActors(names or [""])
    with contextlib.suppress(_LookedUp, *BUGS):  # a judge fails, since the names of actors are no operations
        discard(function(actors))
    return actors.is_used


def names_verdict(function: Any) -> bool:
    """Return whether the body of a function has the name `Verdict`, which no invariant needs."""
    code = getattr(inspect.unwrap(_body_of(function)), "__code__", None)
    return code is not None and "Verdict" in code.co_names


def described(error: BaseException) -> str:
    """Return an exception of a user's code as a text: file and line, class, and message."""
    return f"{registry.place_of(error)}{type(error).__name__}: {error}"


def discard(result: object) -> str:
    """Close a user's wrong result if it is a coroutine, and return a short text for that result, for an error."""
    if inspect.iscoroutine(result):
        result.close()
        return "a coroutine, which nothing awaits"
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        return "a generator, whose body has not run"
    shortener = reprlib.Repr()
    shortener.maxstring = 200
    shortener.maxother = 200
    return shortener.repr(result)


def _signs(function: Any) -> Iterator[tuple[Role, str]]:
    """Yield each hint at a role in a callable's attributes and signature: the role, and the hint in words."""
    if any(hasattr(function, part) for part in (*INVARIANT_METHODS, "is_local")):
        yield "invariant", "defines `hear`, `see_files`, `see_folders` or `is_local`"
    try:
        signature = evaluated_signature(function)
    except (TypeError, ValueError):  # the object is not callable, or is written in C
        return
    returned = _text(signature.return_annotation)
    if re.search(r"\bVerdict\b", returned):
        yield "judge", "returns a Verdict"
    for parameter in list(signature.parameters.values())[:1]:
        taken = _text(parameter.annotation)
        if re.match(r"(<class ')?([\w.]*\.)?(Sequence|[lL]ist|[tT]uple)\b", taken):
            yield "judge", "takes a sequence"
        elif re.search(r"\b((Running)?Actors?|Mapping|[dD]ict)\b", taken):
            yield "invariant", "takes actors"
        elif re.search(r"\bOperation\b", taken):
            yield "judge", "takes operations"
        elif parameter.name in _PARAMETER_ROLES:
            yield _PARAMETER_ROLES[parameter.name], f"takes {parameter.name}"


def _text(annotation: object) -> str:
    return "" if annotation is inspect.Signature.empty else str(annotation)


def _body_of(function: Any) -> Any:
    """Return the function that runs when a `functools.partial` or a callable object is called."""
    while isinstance(function, functools.partial):
        function = function.func
    return function if inspect.isroutine(function) or not callable(function) else type(function).__call__


def _place(function: Any) -> str:
    code = getattr(function, "__code__", None)
    return "" if code is None else f"{code.co_filename}:{code.co_firstlineno}: "


class _LookedUp(BaseException):
    """Ends the trial call of `looks_up_actors`. An `except Exception` in the user's function does not catch it."""


class _FakeActors(Mapping[str, Any]):
    """A mapping that has the names of actors but no actors. The first lookup sets `is_used`, and raises `_LookedUp`."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self.is_used = False

    def __getitem__(self, name: str) -> Any:
        if not isinstance(name, str):  # an index or a slice of operations
            raise KeyError(name)
        self.is_used = True
        raise _LookedUp

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)

    def keys(self) -> Any:
        return self[""]

    entities = property(keys)
