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

from collections.abc import Callable, Mapping
from pathlib import Path

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.plugins import registry

Actors = Mapping[str, Actor]
"""The running actors by their full names (`store/0`)."""

Invariant = Callable[[Actors], str | None]
"""A function that describes a violation, or returns None."""


def broken(invariants: Mapping[str, Invariant], actors: Actors) -> tuple[str, str] | None:
    """Return the first invariant that does not hold, with its violation. Raises `UserError` for one that raises."""
    for name, invariant in invariants.items():
        try:
            problem = invariant(actors)
        except Exception as error:
            text = f"{registry.place_of(error)}{type(error).__name__}: {error}"
            raise UserError(f"the invariant {name} failed: {text}") from error
        if problem is not None:
            return name, problem
    return None


def invariant_named(name: str, base: Path | None) -> Invariant:
    """Return the invariant of that name: of a kind, or in `./file.py:name` relative to `base`. Raises `UserError`."""
    known = registry.invariants()
    if name not in known and not registry.is_file(name):
        hint = registry.did_you_mean(name, known) or f" There are: {', '.join(sorted(known)) or 'none'}."
        raise UserError(f"there is no invariant {name!r}.{hint}")
    invariant: Invariant = registry.load(known.get(name, name), base)
    if isinstance(invariant, type):
        invariant = invariant()
    if not callable(invariant):
        raise UserError(
            f"{name!r} is no invariant: expected a function of all actors (see zactor/judges/invariants.py)"
        )
    return invariant
