"""Checks of a balancer's settings. A wrong setting is an error, and a setting without effect is a warning. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, TypeAlias

from zactor.actor import NodeConfig
from zactor.errors import UserError
from zactor.message import Opaque
from zactor.units import Unit, is_loopback, parse_address
from zactor.values.texts.text import did_you_mean

from .dialects import MMI
from .policies import BY_NAME, WEIGHTED
from .policies import policy as policy_named
from .policies.checked import occasional_bugs

FORMS = "an address such as tcp://127.0.0.1:5555 (* chooses a port), tcp://0.0.0.0:5555 or ipc:///tmp/name"

WEIGHT_MIN = 1e-9
WEIGHT_MAX = 1e9
"""The limits of a weight that is not 0. Beyond these limits, the turns of round robin would be lost in rounding."""

FOR_EXTERNAL = ("plain", "expiry", "keys")
"""The settings that concern only external programs."""

FOR_LINKED = ("concurrency", "stuck_timeout")
"""The settings that concern only linked workers."""

_TCP = re.compile(r"tcp://(?:\[(?P<ipv6>[0-9a-fA-F:.]+)\]|(?P<host>[\w.-]+|\*)):(?P<port>[0-9]{1,5}|\*)")


def _parse_listen(written: object) -> str:
    text = str(written)
    matched = _TCP.fullmatch(text)
    if matched is not None and int(matched["port"].replace("*", "0")) <= 65_535:
        return text
    if text.startswith("ipc://"):
        return parse_address(text)
    raise UserError(f"expected {FORMS}, found {text[:200]!r}")


ListenAddress: TypeAlias = Annotated[str, Unit(FORMS, _parse_listen, str)]
"""The type of the setting `listen`."""


def is_beyond_loopback(listen: str) -> bool:
    """Return whether other computers can reach an address."""
    matched = _TCP.fullmatch(listen)
    return matched is not None and not is_loopback(matched["ipv6"] or matched["host"])


def weight_of(weights: Mapping[str, float], name: str) -> float:
    """Return the weight of a worker: by its own name, else by the name of its node, else 1."""
    return weights.get(name, weights.get(name.partition("/")[0], 1.0))


def errors(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name and the error text of each setting with which a balancer cannot work."""
    for name, weight in settings["weights"].items():
        if settings["policy"] in WEIGHTED and not 0 <= weight < math.inf:
            yield "weights", _odd_weight(name, weight)
    if settings["queue_bytes"] < 1:
        yield "queue_bytes", "each request would be refused; expected a size such as 256MiB"
    if settings["listen"] and settings["plain"].startswith(MMI):
        yield "plain", f"services that begin with {MMI!r} are reserved for the balancer; choose another name"
    if settings.get("keys") is False and is_beyond_loopback(settings["listen"]):
        yield "keys", f"other computers can reach {settings['listen']}, so programs need keys: remove this setting"


def _odd_weight(name: str, weight: float) -> str:
    expected = f"0 for no requests, or a number from {WEIGHT_MIN:g} to {WEIGHT_MAX:g}"
    return f"the weight of {name} is {weight:g}; expected {expected}"


def without_effect(placed: NodeConfig, defaults: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each setting that has no effect, or only a harmful effect."""
    settings = placed.settings
    has_linked = bool(placed.links.get("workers"))
    if not has_linked and not settings["listen"]:
        yield "it has no workers: add the link `workers`, or set `listen` for external workers"
    for name, default in defaults.items():
        if name in FOR_EXTERNAL and settings.get(name, default) != default and not settings["listen"]:
            yield f"its setting `{name}` has no effect without `listen`"
        if name in FOR_LINKED and settings[name] != default and not has_linked:
            yield f"its {name} has no effect without linked workers"
    if settings["queue"] <= 0:
        refused = "each request, unless a concurrent or batch handler has a free slot for it"
        yield f"its queue is {settings['queue']}, so it refuses {refused}"
    if not settings["target"] and not settings["patience"]:
        yield "its settings `target` and `patience` are 0s, so it drops each request that has to wait at all"
    if settings["listen"] and not settings["plain"]:  # "" is `workers.LINKED`
        yield (
            "its setting `plain` is empty, so plain ZeroMQ programs share the queue of linked workers; give their "
            "service a name"
        )
    if settings["policy"] not in BY_NAME:
        yield from occasional_bugs(policy_named(settings["policy"])())
    yield from _idle_weights(placed)
    yield from _idle_names(placed)


def _idle_weights(placed: NodeConfig) -> Iterator[str]:
    """Yield a warning for each weight that is beyond its limits, names no worker, or is ignored by the policy."""
    weights = placed.settings["weights"]
    policy = placed.settings["policy"]
    linked = placed.links.get("workers", ())
    known = [*linked, *(name.partition("/")[0] for name in linked)]
    for name, weight in weights.items():
        if weight != 0 and not WEIGHT_MIN <= weight <= WEIGHT_MAX:
            yield _odd_weight(name, weight)
        idle = f"the entry {name} in its setting `weights` has no effect"
        if name not in known and not placed.settings["listen"]:
            yield f"{idle}: no worker has that name.{did_you_mean(name, known)}"
        elif weight and policy in BY_NAME and policy not in WEIGHTED:
            yield f"{idle} under the policy {policy}; these policies use weights: {', '.join(WEIGHTED)}"
        elif weight and policy in BY_NAME and name not in known:
            yield f"{idle}: no linked worker has that name, and all workers of a service have the same weight"
    if linked and not any(weight_of(weights, name) for name in linked):
        yield "all its linked workers have the weight 0, so none gets a request"


def _idle_names(placed: NodeConfig) -> Iterator[str]:
    """Yield a warning for each name in `priorities` and `idempotent` that no linked worker handles."""
    settings = placed.settings
    handled = [name for node in placed.linked.get("workers", ()) for name in node.messages]
    if Opaque.wire in handled:  # a worker takes any message
        return
    names = [("priorities", name) for name in settings["priorities"]]
    if not settings["listen"]:  # else the name may be a service of external workers
        names += [("idempotent", name) for name in settings["idempotent"]]
    for setting, name in names:
        if name not in handled:
            whole = [each for each in handled if each.endswith(f".{name}")]
            hint = f" Did you mean {whole[0]!r}?" if whole else did_you_mean(name, handled)
            yield (
                f"the entry {name} in its setting `{setting}` has no effect: no linked worker handles such a "
                f"message.{hint}"
            )
