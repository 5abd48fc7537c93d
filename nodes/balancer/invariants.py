"""Invariants of a balancer, checked at every moment of a simulation, whatever fails."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from zactor.actor import Actor
from zactor.judges.subjects import about

from .actor import Broker
from .core import Balancer
from .demo_worker import BATCH, CONCURRENCY, HOLD_STEP_S, DemoWorker, Hold, Lookup, Score
from .linked import LinkedWorker, name_of
from .workers import Request

OUTLIVED_S = 10
"""The time after which a cancellation or the loss of a caller must have reached a worker, whatever is slow."""


@about(DemoWorker)
class OrdersBeginOnce:
    """An order, which must not be done twice, is begun at most once by all workers, restarts included."""

    is_local = True  # each check compares with the counts of the previous check

    def __init__(self) -> None:
        self._seen: dict[str, tuple[DemoWorker, int]] = {}  # by name: the actor object, and its count of checked orders
        self._begun: dict[int, str] = {}  # the worker's name, by the number of the order

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if an order was begun twice, or None."""
        for name, actor in actors.items():
            if not isinstance(actor, DemoWorker):
                continue
            seen_actor, seen_count = self._seen.get(name, (None, 0))
            new = actor.begun_count - (seen_count if seen_actor is actor else 0)
            self._seen[name] = actor, actor.begun_count
            for number in actor.begun[len(actor.begun) - new :]:
                if number in self._begun:
                    return f"order {number} was begun by {self._begun[number]}, and again by {name}"
                self._begun[number] = name
        return None


@about(Broker)
class RequestsAddUp:
    """Each admitted request has ended exactly once, or is still in the balancer. No ended request waits in a queue."""

    is_local = True

    def __init__(self) -> None:
        self._checked: dict[str, tuple[object, ...]] = {}  # by name: the counts at which the requests were last counted

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if a balancer's counts of requests do not add up, or None."""
        for name, actor in actors.items():
            if isinstance(actor, Broker) and (problem := self._miscounts(name, actor) or self._waits_in_vain(actor)):
                return f"{name} {problem}"
        return None

    def _miscounts(self, name: str, broker: Broker) -> str | None:
        """Count the open requests in all queues and at all workers, unless no request has come, moved or ended."""
        ended = broker.answered + broker.refused + broker.given_up
        held_counts = [service.pool.held_count for service in broker.all_queues]
        waiting_counts = [service.backlog.count for service in broker.all_queues]
        counts = (broker.asked, ended, len(broker.open_requests), held_counts, waiting_counts)
        if self._checked.get(name) == counts:
            return None
        self._checked[name] = counts
        here = 0
        for service, held_count, waiting_count in zip(broker.all_queues, held_counts, waiting_counts, strict=True):
            waiting = service.backlog.all() if waiting_count else []
            if waiting and any(request.has_ended for request in waiting):
                return "keeps a request waiting that has ended"
            here += len({*waiting, *_open_at_workers(service)}) if held_count else len(waiting)
        if broker.asked != ended + here or here != len(broker.open_requests):
            return f"was asked for {broker.asked}, of which {ended} have ended and {here} are here"
        return None

    def _waits_in_vain(self, broker: Broker) -> str | None:
        """Find a process that counts as a slow reader and has nothing to read."""
        backlogs = broker._cell.kernel.backlogs
        if backlogs._is_full or not backlogs._deferring:
            return None
        behind = {link.process for link, reader in backlogs.readers.items() if reader.is_behind}
        gone = backlogs._deferring.keys() - behind
        return f"waits for {min(gone)}, which has no answers to read" if gone else None


@about(Broker)
class JobsAddUp:
    """Each accepted job is done, is a dead letter, or is still in the balancer. No job is shed for its age."""

    is_local = True

    def __init__(self) -> None:
        self._lost_before: dict[str, tuple[Broker, int]] = {}  # by name: the actor object, and the jobs lost before it

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if a balancer's counts of jobs do not add up, or None."""
        for name, actor in actors.items():
            if not isinstance(actor, Broker):
                continue
            lost = {reason: count for (node, reason), count in actor._cell.kernel.jobs.lost.items() if node == name}
            seen_actor, lost_before = self._lost_before.get(name, (None, 0))
            if seen_actor is not actor:
                lost_before = sum(lost.values())  # the kernel's counts outlive a restart, and the broker's do not
                self._lost_before[name] = actor, lost_before
            if "full" in lost or "expired" in lost:
                return f"{name} has dropped a job because it had waited: {lost}"
            dead = sum(lost.values()) - lost_before
            here = len([request for request in actor.open_requests.values() if request.is_job])
            if actor.jobs_accepted != actor.jobs_done + dead + here:
                counts = f"{actor.jobs_done} are done, {dead} are dead letters and {here} are here"
                return f"{name} has accepted {actor.jobs_accepted} jobs, of which {counts}"
        return None


def _open_at_workers(service: Balancer) -> list[Request]:
    """Return the open requests that the workers of a queue hold. A hedged request comes twice."""
    return [each for worker in service.pool.holders() for each, _ in worker.held.values() if not each.has_ended]


@about(Broker)
class PlacesAreKept:
    """No worker holds more requests of a handler than it has places. A drained or removed worker gets no request."""

    is_local = True

    def __init__(self) -> None:
        self._closed: dict[LinkedWorker, set[int]] = {}  # the requests that draining workers held at the last check
        self._asks: dict[LinkedWorker, set[int]] = {}  # the requests of each worker when they were last counted

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if a worker holds or can get a request that it must not have, or None."""
        for actor in actors.values():
            if not isinstance(actor, Broker):
                continue
            names = {ref.name for ref in actor.workers}
            for service in actor.all_queues:
                if service.workers.all.keys() <= names:
                    continue
                for name, worker in service.workers.all.items():
                    if isinstance(worker.host, LinkedWorker) and name not in names:
                        return f"{name} can get requests, and the link no longer has it"
            for name, linked in actor.linked_workers.all.items():
                if problem := self._too_many(actor, linked) or self._drained(linked):
                    return f"{name} {problem}"
        return None

    def _too_many(self, broker: Broker, linked: LinkedWorker) -> str | None:
        """Compare a worker's asks in flight with its places. The cores' own counts are not trusted here."""
        if len(linked.asks) <= CONCURRENCY or linked.asks.keys() <= self._asks.get(linked, set()):
            return None
        self._asks[linked] = set(linked.asks)
        held = Counter(
            name_of(broker.open_requests[number]) for number in linked.asks if number in broker.open_requests
        )
        lookups = held[Lookup.wire] + held[Hold.wire]
        scores = held[Score.wire]
        if lookups > (broker.concurrency or CONCURRENCY) or scores > (broker.concurrency or 2 * BATCH):
            return f"holds {lookups} lookups and {scores} scores"
        return None

    def _drained(self, linked: LinkedWorker) -> str | None:
        before = self._closed.pop(linked, None)  # None at the first check of a drain
        if not linked.is_draining:
            return None
        held = set(linked.asks)
        self._closed[linked] = held
        return None if before is None or held <= before else "got a request while it was draining"


@about(Broker)
class SlipsAreHarmless:
    """A worker holds no request while its weight is 0, or between a confirmed drain and the logged end of that drain.

    No bug of the policy fails a handler of the balancer.
    """

    is_local = True

    def __init__(self) -> None:
        self._undrained: set[str] = set()  # since the operator's last command
        self._drained: set[str] = set()
        self._failed: set[str] = set()

    def hear(self, log: tuple[int, str, str, str, Mapping[str, Any]]) -> None:
        """Read a log event, to track the confirmed drains and the failures that the policy has caused."""
        _, _, node, event, fields = log
        if event == "drain_asked":
            self._undrained.discard(fields["worker"])
        elif event == "worker_undrained":
            self._undrained.add(fields["worker"])
            self._drained.discard(fields["worker"])
        elif event == "drain_confirmed" and fields["worker"] not in self._undrained:
            self._drained.add(fields["worker"])
        elif event == "handler_failed" and "policies/checked.py" in str(fields):
            self._failed.add(node)

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if a drained or unused worker holds a request, or a policy has failed its balancer."""
        if self._failed:
            return f"{min(self._failed)} has failed for a bug of its policy"
        for actor in actors.values():
            if not isinstance(actor, Broker):
                continue
            for name, linked in actor.linked_workers.all.items():
                if linked.asks and name in self._drained:
                    return f"{name} holds a request, and its drain has not ended"
                if linked.asks and not actor.weight(name):
                    return f"{name} holds a request, and its weight is 0"
        return None


@about(DemoWorker)
class HandlersEndWithCallers:
    """No handler outlives its caller. Callers cancel each `Hold` within a second, and a dead caller is soon noticed."""

    is_local = True

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Return the violation if the handler of a `Hold` has run for over `OUTLIVED_S`, or None."""
        for name, actor in actors.items():
            if isinstance(actor, DemoWorker) and max(actor.holds.values(), default=0) * HOLD_STEP_S > OUTLIVED_S:
                return f"a handler of {name} has run for {OUTLIVED_S} s, and its caller has long cancelled it"
        return None


@about(Broker, DemoWorker)
def pool_is_at_rest(actors: Mapping[str, Actor]) -> str | None:
    """Return the violation if, at the end of a trial, a request is left or a running worker is not in use."""
    for name, actor in actors.items():
        if isinstance(actor, DemoWorker) and actor.holds:
            return f"a handler of {name} runs"
        if actor._cell.deferred is not None:
            return f"{name} still waits for a reader"
        if not isinstance(actor, Broker):
            continue
        if actor.open_requests or any(next(service.under_way(), None) for service in actor.all_queues):
            return f"{name} still has requests"
        used = {ref.name for ref in actor.workers if actor.weight(ref.name)} - actor._drains.all.keys()
        expected = used & actors.keys()
        for service in actor.linked_workers.queues.values():
            well = {each.name for each in service.workers.all.values() if each.is_well}
            if well != expected:
                return f"{name} uses {sorted(well)}, and the workers that run are {sorted(expected)}"
    return None
