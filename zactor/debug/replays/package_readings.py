"""Hands installed packages the times and random numbers of their simulation: see `sim/guards/package_world.py`."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from typing import Any

from zactor.debug.replays.outcome import Differs
from zactor.kernel.cell import Cell

UPTIME_NS = 10**18
"""A stored monotonic clock starts at these 31 years, so it is ahead of each real time that an import has read."""


def run_as_turn(cell: Cell, function: Callable[..., Any], *values: Any) -> Any:  # noqa: ARG001 - read from the stack
    """Call the code of an actor to which the kernel gives no turn, so that its packages get the actor's readings."""
    return function(*values)


class PackageReadings:
    """The recorded readings of packages in one turn. Each is a dict `{source: value}`, and no other reading is."""

    def __init__(self) -> None:
        self._values: defaultdict[str, deque[Any]] = defaultdict(deque)
        self._latest_ns = 0

    def begin_turn(self, readings: Iterable[Any], now_ns: int) -> deque[Any]:
        """Keep the readings of packages, and return the actor's own."""
        self._values.clear()
        self._latest_ns = max(self._latest_ns, now_ns)
        own: deque[Any] = deque()
        for each in readings:
            if each.__class__ is dict:
                for source, value in each.items():
                    self._values[source].append(value)
                if "clock" in each:
                    self._latest_ns = each["clock"] % UPTIME_NS
            else:
                own.append(each)
        return own

    def take(self, made_up: dict[str, Any], *, is_exact: bool) -> dict[str, Any]:
        """Return the next recorded reading from the source of the reading `made_up`, whose clock has begun at 0.

        A package may read more than it did, as for a cache that another actor had filled. It then gets a made-up value,
        and the outputs show whether that matters. Nothing would show it for attributes, so `is_exact` raises `Differs`.
        """
        ((source, value),) = made_up.items()
        if self._values[source]:
            return {source: self._values[source].popleft()}
        if is_exact:
            what = "the time" if source == "clock" else "a random number"
            raise Differs(f"a package's call for {what}", "there is no such call here", "the package makes this call")
        if source != "clock":
            return made_up
        return {source: self._latest_ns + value}
