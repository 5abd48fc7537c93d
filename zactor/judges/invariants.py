"""Invariants: conditions that hold at every moment, as functions over the state of all running actors.

A kind defines its invariants in `nodes/KIND/invariants.py`, and names them in its package:

    INVARIANTS = {"files.chunks_are_whole": "nodes.files.invariants:chunks_are_whole"}

A topology lists invariants in `sim.judges`, and a test gives them to `Stage.add_invariant`. The simulator calls
`broken` after each event. An invariant reads the actors' fields, changes nothing, and returns a sentence if something
is wrong.

An invariant that compares a moment with earlier moments is a class. Each simulation makes its own object of the class,
and `__call__` is the invariant. The class may also have:

- `is_local = True`: each process is checked by itself. A call gets only the actors of the process in which something
  happened.
- `hear`, which gets each log event as (time, level, node, event, fields).
- `see_files`, which gets a function that returns the bytes of a file, given an actor and the file's name.
- `see_folders`, which gets a function that returns all files of an actor, by name.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Mapping
from pathlib import Path
from typing import Any

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.judges import roles
from zactor.topology.plugins import registry

Actors = Mapping[str, Actor]
"""The running actors by their full names (`store/0`)."""

Invariant = Callable[[Actors], str | None]
"""A function that checks the running actors. It returns a sentence about a violation, or None if all is right."""


def broken(invariants: Mapping[str, Invariant], actors: Actors) -> tuple[str, str] | None:
    """Check the invariants, and return the name and the sentence of the first violated invariant; None if all hold.

    A true result that is no text, such as a list of problems, is a violation, too. Raises `UserError` if an invariant
    raises, if its body does not run, or if it returns a false value other than None.
    """
    for name, invariant in invariants.items():
        try:
            problem: object = invariant(actors)
        except roles.BUGS as error:
            raise UserError(f"the invariant {name} failed: {roles.described(error)}") from error
        if problem is None:
            continue
        if isinstance(problem, str) and problem:
            return name, problem
        expected = "a sentence that says what is wrong, or None if all is right"
        described = f"returned {roles.discard(problem)}; expected {expected}"
        if not problem or isinstance(problem, Coroutine | Generator | AsyncGenerator):
            raise UserError(f"the invariant {name} {described}")
        return name, f"it {described}"
    return None


def call_method(name: str, method: Callable[[Any], object], value: object) -> None:
    """Call `hear`, `see_files` or `see_folders` of the invariant `name`.

    Raises `UserError` if the method raises, or if its body does not run because of `async` or `yield`.
    """
    try:
        result = method(value)
    except roles.BUGS as error:
        raise UserError(f"the invariant {name} failed: {roles.described(error)}") from error
    if result is not None and isinstance(result, Coroutine | Generator | AsyncGenerator):
        raise UserError(
            f"a method of the invariant {name} returned {roles.discard(result)}. "
            "The method must do its work without `async` or `yield`, and return None"
        )


def invariant_named(name: str, base: Path | None) -> Invariant:
    """Load an invariant by its registered name, or from `./file.py:name` relative to `base`. Raises `UserError`."""
    known = registry.invariants()
    if name not in known and not registry.is_file(name):
        hint = registry.did_you_mean(name, known) or f" There are: {', '.join(sorted(known)) or 'none'}."
        raise UserError(f"there is no invariant {name!r}.{hint}")
    return checked_invariant(registry.load(known.get(name, name), base), name)


def checked_invariant(found: Any, name: str) -> Invariant:
    """Return the invariant for a user's function, class or object. Raises `UserError` if the code cannot be one."""
    invariant: Invariant = roles.made(found, f"the invariant {name}")
    if not callable(invariant):
        raise UserError(
            f"{name!r} is not an invariant: expected a function that takes all running actors and checks their state "
            "(see zactor/judges/invariants.py)"
        )
    roles.check_plain(invariant, f"the invariant {name}")
    for method in roles.INVARIANT_METHODS:
        roles.check_plain(getattr(invariant, method, None), f"`{method}` of the invariant {name}")
    if roles.declared_role(invariant, name) == "judge":
        raise UserError(f"{name!r} is a judge of operations (a history checker), not an invariant; {roles.FORMS}")
    return invariant
