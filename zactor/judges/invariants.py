"""Invariants: conditions that hold at every moment, as functions over the state of all running actors.

A kind defines them in `nodes/KIND/invariants.py` and names them in its package:

    INVARIANTS = {"files.chunks_are_whole": "nodes.files.invariants:chunks_are_whole"}

and a topology lists them in its `sim.judges`. The simulator calls `broken` after each event. An invariant reads the
actors' fields, changes nothing, and returns a sentence if something is wrong. An invariant that compares a moment with
earlier ones is a class: each run has its own object, whose `__call__` is the invariant. With `is_local = True` it
checks each process by itself, and gets the actors of the process in which something happened. Its method `hear`, if
it has one, gets each log event as (time, level, node, event, fields). Its method `see_files`, if it has one, is given
a function that returns the bytes of a file, by an actor and the file's name. The function for `see_folders` returns
all files of an actor, by their names.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Mapping
from pathlib import Path
from typing import Any

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.judges import roles
from zactor.plugins import registry

Actors = Mapping[str, Actor]
"""The running actors by their full names (`store/0`)."""

Invariant = Callable[[Actors], str | None]
"""A function that describes a violation, or returns None."""


def broken(invariants: Mapping[str, Invariant], actors: Actors) -> tuple[str, str] | None:
    """Return the first invariant that does not hold, with its violation.

    Raises `UserError` for one that raises, or returns neither a sentence nor None.
    """
    for name, invariant in invariants.items():
        try:
            problem = invariant(actors)
        except roles.BUGS as error:
            raise UserError(f"the invariant {name} failed: {roles.described(error)}") from error
        if problem is None:
            continue
        if not isinstance(problem, str) or not problem:
            expected = "a sentence that says what is wrong, or None if all is right"
            raise UserError(f"the invariant {name} returned {roles.discard(problem)}; expected {expected}")
        return name, problem
    return None


def call_method(name: str, method: Callable[[Any], object], value: object) -> None:
    """Call `hear`, `see_files` or `see_folders` of an invariant. Raises `UserError` if it raises, or does not run."""
    try:
        result = method(value)
    except roles.BUGS as error:
        raise UserError(f"the invariant {name} failed: {roles.described(error)}") from error
    if result is not None and isinstance(result, Coroutine | Generator | AsyncGenerator):
        raise UserError(f"a method of the invariant {name} returned {roles.discard(result)}; expected None")


def invariant_named(name: str, base: Path | None) -> Invariant:
    """Return the invariant of that name: of a kind, or in `./file.py:name` relative to `base`. Raises `UserError`."""
    known = registry.invariants()
    if name not in known and not registry.is_file(name):
        hint = registry.did_you_mean(name, known) or f" There are: {', '.join(sorted(known)) or 'none'}."
        raise UserError(f"there is no invariant {name!r}.{hint}")
    invariant: Invariant = roles.made(registry.load(known.get(name, name), base), f"the invariant {name}")
    if not callable(invariant):
        raise UserError(
            f"{name!r} is no invariant: expected a function of all actors (see zactor/judges/invariants.py)"
        )
    roles.check_plain(invariant, f"the invariant {name}")
    for method in roles.INVARIANT_METHODS:
        roles.check_plain(getattr(invariant, method, None), f"`{method}` of the invariant {name}")
    if roles.declared_role(invariant, name) == "judge":
        raise UserError(f"{name!r} is a judge of operations, and an invariant is expected here; {roles.FORMS}")
    return invariant
