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
    """A rate limit or concurrency limit for steps, which are the function calls that you make with `self.step`.

    An attribute of this type is a link to a node of the kind `entities.limit`, which enforces the limit:

        class Enrich(Workflow):
            crm: Limit

            async def run(self, job: Job) -> str:
                return await self.step(call_crm, job.id, limit=self.crm(job.tenant, priority=job.priority))

    The node's setting `at_once` says how many steps may run at the same time. Its setting `rate` says how often a step
    may start, such as `10/s`, `600/m`, `1000/h`, `50/d` or `5/10s`. Each attempt of a step waits for a *permit* from
    the node, as it would wait for a semaphore. `zactor help jobs` explains the settings, and how limits work with
    thread pools.

    To limit a step, pass `limit=self.crm`. To also give the step a key (such as a tenant) or a priority, call the link
    as in the example. A step can have only one limit. To limit each key separately as well, use the node's setting
    `each_key`. A value that is not a `Limit`, as in `limit=10`, is passed to your function as an ordinary argument.

    Waiting steps get their permits in this order:

    - Steps with a higher `priority` come first. The default is 0.
    - Among steps of equal priority, the keys take turns (round robin). The steps without a key count as one more key.
    - Among steps with the same key and priority, the one that began to wait first comes first. Each computer measures
      that time with its own clock.
    - A retry joins the end of the queue once its retry delay is over.

    The functions do not always start in the order of their permits. If they must, set `at_once: 1` and no `rate`. The
    order then changes only if a process needs over 2 s to prepare an attempt. With other settings, expect small changes
    of the order:

    - Attempts that get their permits together run concurrently, so any of them may call the service first.
    - With a `rate`, permits are given out about 200 ms in advance. A step that arrives later cannot claim such a
      permit, even if it has a higher priority.
    - With a `rate`, a slow process or disk can make an attempt miss its start time. The attempt then waits for a new
      permit, and attempts in other processes may overtake it. Attempts in the same process may overtake it only while
      its step is still being written to disk.

    Further rules:

    - In one process, the steps of one node can hold at most 256 permits of a limit at the same time.
    - A running step does not release its permit early when its workflow run is cancelled, erased or parked (suspended).
    - A waiting step does not start if its run is cancelled or erased. If a cancelled run still needs the step, the run
      can await the step again.
    - After a step has waited for one second, zactor saves its place in the queue with one disk write. If the step's
      workflow run has a short history, zactor can then unload the run from memory while it waits. Deploying new code
      cannot move the step ahead in the queue.
    - A step may lose its place in the queue if its node restarts in the first few seconds of the wait.

    To rename the limit's node, point the existing links to the new name. Waiting steps then move to the new node. Do
    not rename the links, and do not declare the old name with `was:` in the topology file. The new node starts with an
    empty state, so an earlier `zactor workflow pause` no longer applies.

    In the following cases, your service can get more calls than the limit allows:

    - A worker (a process that runs steps) does not respond for over 30 s, or zactor considers its host lost. Its
      permits go to other workers, although its functions may still be running. The log then shows `permits_expired` or
      `permits_freed`.
    - A busy worker starts an attempt late, so the next attempt follows too soon. An attempt may be late by 20 ms or by
      a quarter of the rate's interval, whichever is more: 25 ms at `10/s`. If the limit's node is on another computer,
      add one round trip and one disk write. An attempt that is even later waits for a new permit.
    - An `async def` step times out while it awaits `asyncio.to_thread`. The permit is released, but the thread keeps
      running. To avoid this, write such a step as a plain `def`.
    - The limit's node loses its state, or is restored from a backup. It then does not know when the last attempts
      began. It learns of running attempts within a second, and of waiting steps within ten seconds.
    - The clock of the limit's node jumps ahead by over 5 s, during a reboot or a move to another computer. One attempt
      for each configured rate may then start too early.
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
