"""`Limit` is the link to a node of the kind `entities.limit`. `zactor/stateful/limits` gets the permits."""

from __future__ import annotations

from typing import Any, NamedTuple
from uuid import UUID

from zactor.message import Ref, check_key

PRIORITY_MAX = (1 << 63) - 1


class StepLimit(NamedTuple):
    """The limit of one step: the node that gives the permits, and the limit key and the priority of the step."""

    node: str
    key: str = ""
    priority: int = 0


class Limit(Ref[Any]):
    """A link to a rate or concurrency limit for steps: a node of the kind `entities.limit`.

        class Enrich(Workflow):
            crm: Limit

            async def run(self, job: Job) -> str:
                return await self.step(call_crm, job.id, limit=self.crm(job.tenant, priority=job.priority))

    Each attempt of a step with this limit waits for a permit. Call the link with a key, such as a tenant, and a
    `priority`. Both are optional. A higher priority goes first. Among attempts of equal priority, the keys take turns.
    To give each key a limit of its own, use the setting `each_key` of the limit's node. See `zactor help jobs`.

    All steps without a key are treated as if they had the same key. The default priority is 0. Attempts of one key and
    priority get their permits in the order in which they began to wait. With `at_once: 1` and no `rate`, they also
    begin in that order, unless one needs over 2 s to get ready. Otherwise the order holds with these exceptions:

    - Attempts that get their permits together run side by side, and any of them may call the service first.
    - Under a `rate`, an attempt may miss its start time if its process or disk is slow. The attempt then takes the next
      permit that its own process gets, so attempts of other processes may overtake it. As long as its step is not
      committed, later attempts of its own process may overtake it, too.

    A retry joins the queue only when its pause is over, so later jobs overtake it. Attempts on different computers are
    ordered by the clocks of these computers.

    Under a `rate`, such as `10/s`, `600/m`, `1000/h`, `50/d` or `5/10s`, an attempt gets its permit about 200 ms before
    it starts. From then on, a step with a higher priority cannot overtake it. A step has at most one limit. A `limit=`
    that is not a `Limit`, such as `limit=10`, is passed to your function. One process of a node holds at most 256
    permits of a limit. If the node has a `thread_pool_size`, a step with a priority above 0 also gets the next free
    thread, ahead of the steps without a limit.

    A running step keeps its permit when its workflow run is cancelled, erased or parked (suspended). A waiting step
    never starts after a cancellation or an erasure, unless the run awaits that step again. A step that has waited for a
    second is queued on disk. That costs one write, and lets zactor unload the run from memory if its history is short.
    New code cannot move a queued step ahead. In a restart, a step that has waited for less than a few seconds may lose
    its place.

    To rename the node of a limit, keep the names of its links, and do not give the node a `was`. Waiting steps follow
    their links to the new node. The new node begins with an empty state, so any pause of the old limit ends.

    A limit can be exceeded in these cases:

    - A worker is cut off or paused for over 30 s, or its launcher gives up its host. The limit then gives the worker's
      permits to other workers, although the worker's functions may still be running. The limit logs `permits_expired`
      or `permits_freed`.
    - A worker is busy. An attempt is allowed to begin late, by up to a quarter of the time between two starts at this
      rate, or by up to 20 ms if that is more. If the limit runs on another computer, add one round trip and one disk
      write. An attempt that would be later than that gives its permit back.
    - An `async def` reaches its `timeout_s` while it awaits `asyncio.to_thread`. That thread goes on without the
      permit, so write such a step as a `def`.
    - The state of the limit is lost or restored. The limit then forgets when the last attempts began. It learns of
      running attempts within a second, and of waiting steps within ten seconds.
    - The limit continues after a reboot or on another computer, and the clock is now over 5 s ahead. The next attempt
      under each rate may then start early.
    """

    __slots__ = ()
    _is_limit = True

    def __call__(self, key: str | int | UUID = "", *, priority: int = 0) -> StepLimit:
        """Return the value for the option `limit` of a step. Raises TypeError and `UserError`."""
        if not isinstance(key, str | int | UUID):
            raise TypeError(f"the limit {self.name} got the key {key!r:.60}; expected a text, a whole number or a UUID")
        if not isinstance(priority, int) or abs(priority) > PRIORITY_MAX:
            raise TypeError(f"the limit {self.name} got priority={priority!r:.60}; expected a whole number, such as 10")
        text = str.__str__(key) if isinstance(key, str) else str(key)  # the member of an enum counts by its value
        if text:
            check_key(self.name, text)
        return StepLimit(self.name, text, int(priority))

    def __repr__(self) -> str:
        return f"Limit({self.name!r})"


def take_limit(values: tuple[Any, ...], named: dict[str, Any]) -> StepLimit | None:
    """Remove the option `limit` from the keywords of a step. A `limit=10` stays: that is for the step's function.

    Raises TypeError for a limit in any other place, since the step would run without a permit.
    """
    limit = named.get("limit")
    if isinstance(limit, Limit | StepLimit):
        del named["limit"]
    elif isinstance(limit, list | tuple) and not _LIMITS.isdisjoint(map(type, limit)):
        raise TypeError("a step has one limit; give that limit `each_key` for a second pair of numbers")
    if not _LIMITS.isdisjoint(map(type, (*values, *named.values()))):
        raise TypeError("a limit is no argument of a step's function: write self.step(function, ..., limit=...)")
    if isinstance(limit, Limit):
        return limit()
    return limit if isinstance(limit, StepLimit) else None


_LIMITS = frozenset((Limit, StepLimit))
