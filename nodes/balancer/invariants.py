"""Invariants of a balancer, checked at every moment of a simulation, whatever fails."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from zactor.actor import Actor

from .actor import Broker
from .core import Balancer
from .demo_worker import DemoWorker
from .workers import Request


class OrdersBeginOnce:
    """An order, which must not be done twice, is begun at most once by all workers, restarts included."""

    is_local = True  # each check compares with the counts of the one before

    def __init__(self) -> None:
        self._seen: dict[str, tuple[DemoWorker, int]] = {}  # the incarnation, and its checked orders
        self._begun: dict[int, str] = {}

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Name an order that was begun twice."""
        for name, actor in actors.items():
            if not isinstance(actor, DemoWorker):
                continue
            life, seen = self._seen.get(name, (None, 0))
            new = actor.begun_count - (seen if life is actor else 0)
            self._seen[name] = actor, actor.begun_count
            for number in actor.begun[len(actor.begun) - new :]:
                if number in self._begun:
                    return f"order {number} was begun by {self._begun[number]}, and again by {name}"
                self._begun[number] = name
        return None


class RequestsAddUp:
    """Each admitted request has ended exactly once, or is still in the balancer."""

    is_local = True

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Name a balancer whose requests do not add up."""
        for name, actor in actors.items():
            if isinstance(actor, Broker):
                here = sum(len({id(request) for request in _under_way(each)}) for each in actor.services.values())
                ended = actor.answered + actor.refused + actor.given_up
                if actor.asked != ended + here:
                    return f"{name} was asked for {actor.asked}, of which {ended} have ended and {here} are here"
        return None


def _under_way(service: Balancer) -> Iterator[Request]:
    return (request for request in service.under_way() if not request.has_ended)
