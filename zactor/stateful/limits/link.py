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
    """Limits how often steps may start, or how many may run at once.

    An attribute of this type is a link to a node of the kind `entities.limit`, which enforces the limit:

        class Enrich(Workflow):
            crm: Limit

            async def run(self, job: Job) -> str:
                return await self.step(call_crm, job.id, limit=self.crm(job.tenant, priority=job.priority))

    A step that uses this limit needs a permit from it before each attempt. You can call the link, as in the example, to
    give the step a key (such as a tenant) and a `priority`. Both are optional. Steps with a higher priority get their
    permits first. Among steps of equal priority, the keys take turns (round robin). To give each key a limit of its
    own, use the setting `each_key` of the limit's node. See `zactor help jobs`.

    All steps without a key are treated as if they had the same key. The default priority is 0. Attempts with the same
    key and priority get their permits in the order in which they began to wait.

    If the limit has the setting `at_once: 1` and no `rate`, the attempts also start in that order. Only an attempt that
    needs over 2 s to get ready can be overtaken. With other settings, the order can change in two ways:

    - Attempts that get their permits together run side by side, and any of them may call the service first.
    - Under a `rate`, an attempt may miss its start time if its process or disk is slow. It must then wait until its
      process gets another permit, and attempts in other processes may start first. If the step is not yet committed to
      disk, later attempts in the same process may start first, too.

    A retry joins the queue only when its pause is over, so later jobs overtake it. Attempts on different computers are
    ordered by the clocks of these computers.

    Under a `rate`, such as `10/s`, `600/m`, `1000/h`, `50/d` or `5/10s`, an attempt gets its permit about 200 ms before
    it starts. From then on, a step with a higher priority cannot overtake it.

    Further rules:

    - A step can have only one limit.
    - If the value of `limit=` is not a `Limit`, as in `limit=10`, it is passed to your function as an ordinary
      argument.
    - Each process that runs a node's steps holds at most 256 permits of a limit.
    - If that node has a `thread_pool_size`, steps also wait for threads. A step with a priority above 0 gets the next
      free thread, ahead of the steps without a limit.

    A running step keeps its permit when its workflow run is cancelled, erased or parked (suspended). If the run is
    cancelled or erased, a step that is still waiting for its permit does not start, unless the run awaits that step
    again.

    After a step has waited for one second, zactor stores its place in the queue on disk. That costs one write, and lets
    zactor unload the run from memory if its history is short. Deploying new code cannot move such a step forward in the
    queue. If the node restarts in the first few seconds of the wait, the step may lose its place.

    To rename the node of a limit, keep the names of the links that point to it. Do not declare the node's former name
    with `was`. Waiting steps follow their links to the new node. The new node begins with an empty state, so any pause
    of the old limit ends.

    A limit can be exceeded in these cases:

    - A worker (a process that runs steps) is unreachable or paused for over 30 s, or zactor considers its host lost.
      The limit then gives the worker's permits to other workers, although the worker's functions may still be running.
      The limit logs `permits_expired` or `permits_freed`.
    - A busy worker starts an attempt late, which shortens the gap before the next attempt. The allowed delay is a
      quarter of the interval between two starts, but at least 20 ms. If the limit runs on another computer, the time
      for one round trip and one disk write is added. After a longer delay, the attempt gives its permit back instead of
      starting.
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
