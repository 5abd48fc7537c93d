"""The one interface by which the parts of a kernel report to whoever watches: `kernel.observers`.

It has the methods of four roles, and a kernel has at most one observer in each role. A part calls a method without
asking whether anybody listens, since the method of an empty role does nothing, and costs no Python call.

A part tests for an observer only where the arguments cost something, such as a digest or a reading of the clock, or
where it uses an attribute of that observer. The way of an ask through a turn has tests, too: idle calls would add
about 6 % to it.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Protocol, cast

from zactor.kernel.formats.timeline import Timeline
from zactor.kernel.hooks import InputPlace, Witness
from zactor.kernel.tap import Tap

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell, Mail, Wait

IGNORE: Any = "".format
"""A function in C that takes any arguments, and does nothing with them."""

_PASS_ON: Any = {}.get
"""A function in C that returns its second argument."""

_RETURNING = ("reading", "settled")


class TurnWatcher(Protocol):
    """Sees the single steps of each turn. A test or a replay assigns those of the functions that it needs."""

    after_input: Callable[[Cell, Mail, InputPlace], None]
    """An actor has handled an input, which belongs to this mail."""

    on_result: Callable[[Wait], None]
    """An actor gets the value or the error of this wait next."""

    before_turn_end: Callable[[], None]
    """The actor that has its turn is about to run `on_turn_end`, or to commit."""


class Observers(Tap, Timeline, Witness, TurnWatcher, Protocol):
    """The methods of all roles."""


def no_observers() -> Observers:
    """Return the observers of a new kernel."""
    return cast("Observers", SimpleNamespace(**_IDLE))


def put_observer(observers: Observers, role: type, observer: object | None) -> None:
    """Give a role to an observer, or leave it empty."""
    for name in _methods_of(role):
        setattr(observers, name, _IDLE[name] if observer is None else getattr(observer, name))


def put_tap(kernel: Any, tap: Tap | None) -> None:
    """Let a tap see all inputs and outputs of a kernel from now on, or take the tap away."""
    kernel.tap = tap
    kernel.output = IGNORE if tap is None else kernel.surroundings.output
    put_observer(kernel.observers, Tap, tap)


@functools.cache
def _methods_of(role: type) -> list[str]:
    return [name for name, member in vars(role).items() if name[0] != "_" and callable(member)]


_IDLE = {
    name: _PASS_ON if name in _RETURNING else IGNORE for role in (Tap, Timeline, Witness) for name in _methods_of(role)
} | dict.fromkeys(("after_input", "on_result", "before_turn_end"), IGNORE)
