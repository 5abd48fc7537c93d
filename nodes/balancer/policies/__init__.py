"""Policies: a policy picks the worker for the next request. `policy.py` has the interface.

A user's policy is a subclass of `Policy` in any file. The topology names it as `policy: ./balancing.py:Mine`, or as
`policy: my.balancing:Mine` in a package. `checked.py` guards the balancer against its bugs.

To ship a new policy with zactor:

1. Write the subclass in a file of this folder. `least_request.py` is the shortest example.
2. Add its name to `BY_NAME`, and set `_is_weighted` if the policy reads `PoolWorker.weight`.
3. Add a row to the table of policies in `zactor/docs/framework/reference/balancer-rules.md`.

The tests of the core and `tests/bench/balancer/queueing.py` then run the policy, since they read `BY_NAME`.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from zactor.errors import UserError
from zactor.topology.plugins import registry
from zactor.units import Unit

from .checked import objection
from .consistent_hashing import Maglev, Ring
from .late_binding import LateBinding
from .least_recently_used import LeastRecentlyUsed
from .least_request import LeastRequest
from .peak_ewma import PeakEwma
from .performance import Performance
from .policy import Policy
from .power_of_two import PowerOfTwo
from .random import Random
from .round_robin import RoundRobin, WeightedRoundRobin
from .weighted_random import WeightedRandom

BY_NAME: dict[str, type[Policy]] = {
    "late_binding": LateBinding,
    "random": Random,
    "round_robin": RoundRobin,
    "weighted_round_robin": WeightedRoundRobin,
    "weighted_random": WeightedRandom,
    "least_request": LeastRequest,
    "power_of_two": PowerOfTwo,
    "peak_ewma": PeakEwma,
    "performance": Performance,
    "ring": Ring,
    "maglev": Maglev,
    "least_recently_used": LeastRecentlyUsed,
}

WEIGHTED = tuple(name for name, kind in BY_NAME.items() if kind._is_weighted)
"""The shipped policies that use `weights`. Under all others only a weight of 0 has an effect."""


def policy(name: str) -> type[Policy]:
    """Return the class that the setting `policy` names: a shipped policy or a user's. Raises `UserError`."""
    if name in BY_NAME:
        return BY_NAME[name]
    if registry.is_file(name):
        beside: type[Policy] = registry.class_beside(name, "subclass of Policy", _is_policy)
        return beside
    if ":" not in name:
        near = registry.did_you_mean(name, BY_NAME)
        raise UserError(f"there is no policy {name!r}.{near} There are: {', '.join(BY_NAME)}")
    found: type[Policy] = registry.load(name, None)
    if not _is_policy(found):
        raise UserError(f"{name} is not a policy: expected a subclass of zactor.Policy")
    return found


def _is_policy(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Policy) and value is not Policy


def _checked(name: object) -> str:
    kind = policy(str(name))
    if kind not in BY_NAME.values() and (because := objection(kind)):
        raise UserError(because)
    return str(name)


PolicyName: TypeAlias = Annotated[str, Unit("the name of a policy, ./file.py:Class or module:Class", _checked, str)]
"""The type of a setting that names a policy. A topology that names an unknown or unusable policy is refused."""
