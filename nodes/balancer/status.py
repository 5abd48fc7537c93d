"""The state of a balancer's workers, for `zactor balancer status` and `top`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from .messages import BalancerReport, WorkerStatus
from .policies.policy import PUSHED
from .workers import PoolWorker, latency_text, state_text

_IDLE = ("draining", "gone", "starting", "unused")
"""The states in which a worker gets no requests, whatever it does."""

_GENERATED_ID = re.compile(r"[^:]*:(?:[^/]*/)?00[0-9a-f]{8}(?:/.*)?")


def has_routing_id(name: str) -> bool:
    """Return whether a worker keeps its name when it connects again. ZeroMQ's own ids are 5 bytes, the first one 0."""
    return _GENERATED_ID.fullmatch(name) is None


def status_of(records: Sequence[PoolWorker], service: str = "") -> WorkerStatus:
    """Return the state of a worker from its records: it has one in the queue of each parallel handler, and one more."""
    used = [each for each in records if each.held or each.left or each.answered or each.errors]
    used = used or [each for each in records if each.is_parallel] or list(records)
    busy = [each for each in used if each.is_stuck or each.held or each.left]
    # The free places of its other handlers are of no use to the requests for which a worker is stuck.
    credit = sum([each.credit for each in (busy if any(each.is_stuck for each in used) else used)])
    return WorkerStatus(
        records[0].name,
        _state(records),
        service,
        sum([len(each.held) + each.left for each in used]),
        0 if credit >= PUSHED else credit,
        sum([each.answered for each in used]),
        sum([each.errors for each in used]),
        sum([each.rate for each in used]),
        int(max(used, key=lambda each: each.answered).execution_ns),
        tuple(map(sum, zip(*[each.latencies for each in used], strict=True))),
        sum([each.left for each in used]),
    )


def _state(records: Sequence[PoolWorker]) -> str:
    if any(each.is_draining for each in records):
        return "draining"
    if not records[0].weight:
        return "unused"
    if any(each.is_stuck for each in records):
        return "stuck"
    if any(each.ejected_until_ns for each in records):
        return "ejected"
    return "well" if all(each.is_well for each in records) else "stalled"


def shown(worker: WorkerStatus) -> str:
    """Describe a worker in one line."""
    slow = latency_text(worker.latencies, 0.99)
    rest = f"{worker.held} held, {worker.rate:.0f}/s, 99 % under {slow}, {worker.errors} errors"
    if worker.left:
        rest += f"; threads of ended requests keep {worker.left} of its places"
    return f"{worker.name} {state_text(worker.state)}: {rest}"


def partial_drains(reports: Mapping[str, BalancerReport]) -> Iterator[str]:
    """Name each worker that only some replicas of a balancer drain. A replica that was added later has no drains."""
    states = [(replica, worker) for replica, report in reports.items() for worker in report.workers]
    for name in sorted({worker.name for _, worker in states if worker.state == "draining"}):
        users = [replica for replica, worker in states if worker.name == name and worker.state not in _IDLE]
        if users:
            yield f"{name} is drained, but gets requests from {', '.join(users)}; repeat: zactor balancer drain {name}"
