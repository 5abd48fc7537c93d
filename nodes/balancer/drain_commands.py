"""The commands `zactor balancer drain` and `undrain`, as the balancer carries them out. `drains.py` stores them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zactor.context import Later
from zactor.errors import Refused

from .core import Balancer
from .drains import Drains, StoredDrain
from .messages import Drain, WorkerStatus

if TYPE_CHECKING:
    from zactor.actor import Actor

    from .linked import LinkedWorkers


class DrainCommands:
    """Carries out the `Drain` messages of operators, and answers each when its drain is complete.

    A drain is complete when it is on the disk, and the worker holds no request in any queue. Requests that still wait
    in the balancer do not count. The command fails if the drain ends first, or if a linked worker goes away first.
    """

    def __init__(self, actor: Actor, drains: Drains, linked_workers: LinkedWorkers, queues: Sequence[Balancer]) -> None:
        self._actor = actor
        self._drains = drains
        self._linked_workers = linked_workers
        self._queues = queues
        self.unanswered: list[tuple[Drain, Later[None]]] = []

    def begin(self, message: Drain, workers: Sequence[WorkerStatus]) -> Later[None]:
        """Drain or undrain a worker, and begin to save the change. Raises `Refused` for an unknown or absent worker."""
        name = message.worker
        self._check_present(message, workers)
        linked = self._linked_workers.all.get(name)
        if linked is not None:
            self._linked_workers.drain(name, is_draining=message.is_draining)
        else:
            for service in self._queues:
                if name in service.workers.all:
                    service.drain(name, is_draining=message.is_draining)
        if not message.is_draining:
            self._drains.remove(name)
        elif linked is None or linked.capacity is None:
            self._drains.add(name, StoredDrain(is_outside=linked is None))
        else:
            self._drains.add(name, StoredDrain(linked.capacity.run, max(0, linked.incarnation)))
        self._actor.log.info("worker_drained" if message.is_draining else "worker_undrained", worker=name)
        later: Later[None] = self._actor.later()
        self.unanswered.append((message, later))
        return later

    def _check_present(self, message: Drain, workers: Sequence[WorkerStatus]) -> None:
        """Raise `Refused` if the worker is unknown or away. The drain of an absent worker may still be ended."""
        name = message.worker
        states = {each.name: each.state for each in workers}
        present = [each for each, state in states.items() if state != "gone"]
        if name in present or (not message.is_draining and name in self._drains.all):
            return
        away = ": it is away, and nothing was changed" if name in states else ""
        raise Refused(f"{name} is not a connected worker{away}; connected workers: {', '.join(present) or 'nobody'}")

    def answer(self) -> None:
        """Answer the commands that are complete or have failed. Call this at the end of each turn."""
        if self._drains.is_saving:
            return
        commands = self.unanswered
        self.unanswered = []
        for message, later in commands:
            if because := self._why_failed(message):
                later.fail(Refused(f"{message.worker} {because}"))
            elif message.is_draining and any(service.held_by(message.worker) for service in self._queues):
                self.unanswered.append((message, later))
            else:
                later.reply(None)

    def _why_failed(self, message: Drain) -> str:
        if self._drains.error:
            done = "drained" if message.is_draining else "undrained"
            return f"is {done} only until the balancer restarts: {self._drains.error}; fix that, and repeat the command"
        if not message.is_draining:
            return ""
        if message.worker not in self._drains.all:
            return "is not drained: it has stopped, or was restarted or undrained, before it had answered all requests"
        linked = self._linked_workers.all.get(message.worker)
        if linked is not None and linked.is_down:
            return "went away before it had answered all requests; its drain ends if its process is restarted"
        return ""
