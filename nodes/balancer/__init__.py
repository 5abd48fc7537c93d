"""A load balancer whose workers are any actors. `Broker` is its actor; the other names are for your own policy.

README.md is the manual, and DESIGN.md says how the balancer is built.
"""

from __future__ import annotations

from zactor.actor import Actor

from .actor import Broker
from .demo_worker import DemoWorker
from .load import LoadGenerator
from .messages import NoService
from .policies.policy import Policy
from .workers import PoolWorker, Request, Workers
from .workload import BalancerWorkload

__all__ = ["Broker", "NoService", "Policy", "PoolWorker", "Request", "Workers"]

KINDS: dict[str, type[Actor]] = {
    "balancer.broker": Broker,
    "balancer.worker": DemoWorker,
    "balancer.load": LoadGenerator,
    "balancer.workload": BalancerWorkload,
}

COMMANDS = {"balancer": "nodes.balancer.cli:app"}
INVARIANTS = {
    "balancer.at_rest": "nodes.balancer.invariants:pool_is_at_rest",
    "balancer.handlers_end": "nodes.balancer.invariants:HandlersEndWithCallers",
    "balancer.jobs_add_up": "nodes.balancer.invariants:JobsAddUp",
    "balancer.places_kept": "nodes.balancer.invariants:PlacesAreKept",
    "balancer.orders_begin_once": "nodes.balancer.invariants:OrdersBeginOnce",
    "balancer.requests_add_up": "nodes.balancer.invariants:RequestsAddUp",
    "balancer.slips_are_harmless": "nodes.balancer.invariants:SlipsAreHarmless",
}
