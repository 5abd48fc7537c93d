"""A load balancer: one queue, and workers that are any actors. Begin with `core`, and `policies/late_binding`."""

from __future__ import annotations

from zactor.actor import Actor

from .actor import Broker
from .demo_worker import DemoWorker
from .load import LoadGenerator
from .policies.policy import Policy
from .workers import Request, Workers
from .workload import BalancerWorkload

__all__ = ["Policy", "Request", "Workers"]

KINDS: dict[str, type[Actor]] = {
    "balancer.broker": Broker,
    "balancer.worker": DemoWorker,
    "balancer.load": LoadGenerator,
    "balancer.workload": BalancerWorkload,
}

COMMANDS = {"balancer": "nodes.balancer.cli:app"}
INVARIANTS = {
    "balancer.orders_begin_once": "nodes.balancer.invariants:OrdersBeginOnce",
    "balancer.requests_add_up": "nodes.balancer.invariants:RequestsAddUp",
}

# Names of 0.1.0.
Load = LoadGenerator
Worker = DemoWorker
