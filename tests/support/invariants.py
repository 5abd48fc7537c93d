"""Calls the methods `assert_invariants` of zactor's own classes between turns, in our tests and campaigns.

The product only states its rules, and never calls them. Within `checking`, each pass of a kernel and each iteration of
an asyncio loop ends with a *check*: a walk along attributes and containers finds the objects that have rules. A list of
all objects would be quicker, but it would keep them alive, also those that a failed actor left half changed.

A broken rule is noted, and raised only when `checking` ends. So no supervisor or `except` can swallow it, and the run
goes on exactly as it would without checks.

A check costs as much as several passes. So checks are thinned by counts, never by time: see `_Pace`.
"""

from __future__ import annotations

import asyncio
import functools
import gc
import sys
import tracemalloc
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import compress
from types import CellType, MethodType
from typing import Any, Literal

from zactor.actor import Actor, Handler
from zactor.kernel.scheduler import Kernel
from zactor.message import Message, Ref

METHOD = "assert_invariants"

Turns = Literal["all", "some", "none"]
"""The turns that end with a check."""

REFERENCES_A_TURN = 6
"""In a long run, checks follow so many references for each turn. That takes a few percent of the time of a turn."""

FIRST_REFERENCES = 300_000
"""The gaps between checks grow from nothing to their full length while checks follow so many references."""

CONTAINERS = (dict, list, tuple, set, deque)


class BrokenInvariant(AssertionError):
    """A class of zactor has broken one of its own rules."""


@contextmanager
def checking(turns: Turns = "some", expected: Iterable[str] = ()) -> Iterator[None]:
    """Check invariants within the block, and raise `BrokenInvariant` at its end. The innermost block decides.

    `expected` names classes. Each turn is checked until the rules of all of them were called, which must happen.
    """
    global _checks
    outer = _checks
    checks = _checks = _Checks(turns, expected)
    if turns != "none":
        _install()
    try:
        yield
    finally:
        _checks = outer
        if checks.broken is not None:
            raise checks.broken
    assert turns == "none" or not checks.expected, f"nothing has called {METHOD} of {sorted(checks.expected)}"


def after_turn(*roots: object) -> None:
    """For a harness that drives objects without a kernel or a loop: they are between two turns now. This is thinned."""
    _checks.after_turn(_ANYTHING, lambda: roots)


def check(*roots: object) -> None:
    """Check these objects and all that they hold, now and in any case. Raises `BrokenInvariant`."""
    found, _ = _ANYTHING.walk(roots)
    _checks.call_rules(found)


# --- which objects are checked
def _is_in(kind: type, *packages: str) -> bool:
    """Whether a class or one of its bases belongs to one of the packages."""
    return any(f"{each.__module__}.".startswith(f"{package}.") for each in kind.__mro__ for package in packages)


def _rules_of(kind: type) -> list[Callable[[Any], None]]:
    """Return the methods that classes of the product have defined. A user's method of that name is none of them."""
    own = [each for each in kind.__mro__ if str(each.__module__).startswith(("zactor.", "nodes."))]
    return [vars(each)[METHOD] for each in own if METHOD in vars(each)]


class _Scope(dict[type, bool]):
    """The objects that are between two turns at the same moment. Maps a class to whether a walk enters its objects.

    A check of this scope counts `rarity` times its cost.
    """

    def __init__(
        self, within: Iterable[str], without: Iterable[str] = (), links: tuple[type, ...] = (), rarity: int = 1
    ) -> None:
        self.rarity = rarity
        self._within = within
        self._without = without
        self._links = CONTAINERS + links
        self.rules: dict[type, list[Callable[[Any], None]]] = {}

    def __missing__(self, kind: type) -> bool:
        is_entered = issubclass(kind, self._links) or _is_in(kind, *self._within)
        if issubclass(kind, (Message, Ref, Handler, BaseException, type)) or _is_in(kind, *self._without):
            is_entered = False
        if is_entered and (rules := _rules_of(kind)):
            self.rules[kind] = rules
        self[kind] = is_entered
        return is_entered

    def walk(self, roots: Iterable[object]) -> tuple[list[tuple[Callable[[Any], None], object]], int]:
        """Return each rule with its object, and the number of references that were followed. Runs no code of theirs."""
        found = []
        seen: set[int] = set()
        references = list(roots)
        count = 0
        while references:
            count += len(references)
            # Without a loop in Python over all references, since the walk is most of the cost of a check.
            within = list(compress(references, map(self.__getitem__, map(type, references))))
            entered = dict(zip(map(id, within), within, strict=True))
            for known in seen.intersection(entered):
                del entered[known]
            seen.update(entered)
            for each in compress(entered.values(), map(self.rules.get, map(type, entered.values()))):
                found += [(rule, each) for rule in self.rules[type(each)]]
            references = gc.get_referents(*entered.values())
        return found, count


_PRODUCT = ("zactor", "nodes")
_SIMULATOR = ("zactor.sim", "zactor.testing", "zactor.trials")
_ON_LOOPS = ("zactor.live", "zactor.launchers", "zactor.clients", "zactor.servers")
_IN_TURNS = ("zactor.kernel", "zactor.stateful", "zactor.recording", Actor.__module__)
_OF_OTHER_THREADS = (
    "zactor.clients.blocking",
    "zactor.clients.client_thread",
    "zactor.launchers.launch",
    "zactor.live.monitoring.watchdog",
)
_CALLBACKS = (MethodType, functools.partial)

_KERNEL = _Scope(_PRODUCT, without=_SIMULATOR + _ON_LOOPS)
_SIMULATION = _Scope((*_SIMULATOR, "zactor.launchers"), without=_IN_TURNS, links=_CALLBACKS, rarity=8)
_LOOP = _Scope(_PRODUCT, without=_SIMULATOR + _IN_TURNS + _OF_OTHER_THREADS, links=_CALLBACKS, rarity=2)
_ANYTHING = _Scope(_PRODUCT, without=_OF_OTHER_THREADS)


def _served_by(loop: Any) -> Iterator[object]:
    """Yield the callbacks that wait in a loop, and the objects whose methods its tasks are in."""
    handles = [*loop._ready, *loop._scheduled]
    for key in list(getattr(loop._selector, "_fd_to_key", {}).values()):
        handles += key.data
    yield from (handle._callback for handle in handles if handle is not None)
    for task in asyncio.all_tasks(loop):
        coroutine = task.get_coro()
        while hasattr(coroutine, "cr_await"):
            # `f_locals` would leave a copy of the variables in the frame, which keeps their values alive.
            owner = coroutine.cr_code.co_qualname.partition(".")[0]
            yield from _named(owner, gc.get_referents(coroutine))
            coroutine = coroutine.cr_await


def _named(name: str, variables: list[object]) -> Iterator[object]:
    """Yield the values whose class, or one of its bases, has this name."""
    cells = [each for each in variables if type(each) is CellType]
    for each in variables + gc.get_referents(*cells):
        if any(kind.__name__ == name for kind in type(each).__mro__):
            yield each


# --- when they are checked
class _Pace:
    """Thins the checks of one scope. A short test has many, and the gap after a check grows with the state's size."""

    def __init__(self) -> None:
        self.turns_to_skip = 0
        self._references = 0
        self._count = 0

    def count_check(self, references: int) -> None:
        # Rounded, so that a cache which an earlier test has filled seldom moves the checks of this test.
        references = 1 << max(references, 256).bit_length()
        self._references += references
        self._count += 1
        share = min(1.0, self._references / FIRST_REFERENCES)
        # The golden ratio varies the gaps. Even ones could meet the same process of a cluster each time.
        varied = 0.25 + self._count * 0.618 % 1
        self.turns_to_skip = int(references / REFERENCES_A_TURN * share * varied)


class _Checks:
    """The state of one block of `checking`."""

    def __init__(self, turns: Turns, expected: Iterable[str] = ()) -> None:
        self.turns = turns
        self.expected = set(expected)
        self.broken: BrokenInvariant | None = None
        self._paces = {id(scope): _Pace() for scope in (_KERNEL, _SIMULATION, _LOOP, _ANYTHING)}

    def after_turn(self, scope: _Scope, roots: Callable[[], Iterable[object]]) -> None:
        pace = self._paces[id(scope)]
        if pace.turns_to_skip:
            pace.turns_to_skip -= 1
            return
        if self.turns == "none" or self.broken is not None or is_measured():
            return
        with _without_collector():
            found, references = scope.walk(roots())
            try:
                self.call_rules(found)
            except BrokenInvariant as error:
                self.broken = error
        if self.turns == "some" and not self.expected:
            pace.count_check(references * scope.rarity)

    def call_rules(self, found: list[tuple[Callable[[Any], None], object]]) -> None:
        for rule, each in found:
            try:
                rule(each)
            except Exception as error:
                text = str(error).partition("\n")[0] if isinstance(error, AssertionError) else repr(error)
                raise BrokenInvariant(f"a fault of zactor: {_class_of(rule)} has broken its rule: {text}") from error
        if self.expected:
            self.expected -= {_class_of(rule) for rule, _ in found}


def is_measured() -> bool:
    """Return whether a test counts calls or memory now. Since Python 3.12, `cProfile` uses `sys.monitoring`."""
    if sys.version_info >= (3, 12) and sys.monitoring.get_tool(sys.monitoring.PROFILER_ID):
        return True
    return bool(sys.getprofile() or sys.gettrace() or tracemalloc.is_tracing())


@contextmanager
def _without_collector() -> Iterator[None]:
    """The garbage collector may free a stream or a `Later` at any moment, and that changes the kernel."""
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def _class_of(rule: Callable[[Any], None]) -> str:
    return rule.__qualname__.rpartition(".")[0]


_checks = _Checks("none")


@functools.cache
def _install() -> None:
    """Let passes and iterations end with a check, for the rest of this process."""
    run = Kernel.run
    run_once = asyncio.SelectorEventLoop._run_once

    @functools.wraps(run)
    def checked_run(kernel: Kernel) -> bool:
        has_more = run(kernel)
        if kernel.fatal is None:
            _checks.after_turn(_KERNEL, lambda: [kernel, *kernel.streams.sources.values()])  # those are held weakly
            _checks.after_turn(_SIMULATION, lambda: [kernel.world])
        return has_more

    @functools.wraps(run_once)
    def checked_run_once(loop: asyncio.AbstractEventLoop) -> None:
        run_once(loop)
        _checks.after_turn(_LOOP, lambda: _served_by(loop))

    Kernel.run = checked_run
    asyncio.SelectorEventLoop._run_once = checked_run_once
