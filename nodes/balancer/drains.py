"""The drains that operators have asked for. A drained worker finishes its requests, and gets no new requests.

An operator drains a worker in order to stop it. If a restart of the balancer forgot the drain, that stop would lose
requests. So a drain is on the balancer's disk before its command returns.

A drain ends by `undrain`, or when its worker is restarted, which may happen while the balancer is down. So the drain of
a linked worker names the worker's process, and ends when another process reports its capacity.

The drains of `up` and `restart` are not stored: these commands repeat `LetGo` for as long as they need the drain.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.context import Later
from zactor.errors import Refused
from zactor.version import VERSION

from .messages import Drain
from .status import has_routing_id, report_of

if TYPE_CHECKING:
    from .actor import Broker

FILE = "drains.json"
UNFINISHED = "drains.part"


class StoredDrain(msgspec.Struct, frozen=True):
    """A drain as the balancer stores it: which process the drained worker had, so that a restart is noticed.

    `incarnation` is 0 for an external worker, and before a worker has joined.
    """

    run: str = ""
    incarnation: int = 0
    is_outside: bool = False


class _Stored(msgspec.Struct):
    drains: dict[str, StoredDrain]
    zactor: str


class DrainCommands:
    """Carries out the `Drain` messages of operators, and answers each when its drain is complete.

    A drain is complete when it is on the disk, and the worker holds no request in any queue. Requests that still wait
    in the balancer do not count. The command fails if the drain ends first, or if a linked worker goes away first.
    """

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._drains = broker._drains
        self.unanswered: list[tuple[Drain, Later[None]]] = []

    def begin(self, message: Drain) -> Later[None]:
        """Drain or undrain a worker, and begin to save the change. Raises `Refused` for an unknown or absent worker."""
        broker = self._broker
        name = message.worker
        self._check_present(message)
        linked = broker.linked_workers.all.get(name)
        if linked is not None:
            broker.linked_workers.drain(name, is_draining=message.is_draining)
        else:
            for service in broker.all_queues:
                if name in service.workers.all:
                    service.drain(name, is_draining=message.is_draining)
        if not message.is_draining:
            self._drains.remove(name)
        elif linked is None or linked.capacity is None:
            self._drains.add(name, StoredDrain(is_outside=linked is None))
        else:
            self._drains.add(name, StoredDrain(linked.capacity.run, max(0, linked.incarnation)))
        broker.log.info("worker_drained" if message.is_draining else "worker_undrained", worker=name)
        later: Later[None] = broker.later()
        self.unanswered.append((message, later))
        return later

    def _check_present(self, message: Drain) -> None:
        """Raise `Refused` if the worker is unknown or away. The drain of an absent worker may still be ended."""
        name = message.worker
        states = {each.name: each.state for each in report_of(self._broker).workers}
        present = [each for each, state in states.items() if state != "gone"]
        if name in present or (not message.is_draining and name in self._drains.all):
            return
        away = ": it is away, and nothing was changed" if name in states else ""
        raise Refused(f"{name} is no worker that is there{away}; there are: {', '.join(present) or 'nobody'}")

    def answer(self) -> None:
        """Answer the commands that are complete or have failed. Call this at the end of each turn."""
        if self._drains.is_saving:
            return
        broker = self._broker
        commands = self.unanswered
        self.unanswered = []
        for message, later in commands:
            if because := self._why_failed(message):
                later.fail(Refused(f"{message.worker} {because}"))
            elif message.is_draining and any(service.held_by(message.worker) for service in broker.all_queues):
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
        linked = self._broker.linked_workers.all.get(message.worker)
        if linked is not None and linked.is_down:
            return "went away before it had answered all requests; its drain ends if its process is restarted"
        return ""


class Drains:
    """The stored drains of a balancer, by worker in `all`. `error` says why the last change is not on the disk."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self.all: dict[str, StoredDrain] = {}
        self.error = ""
        self.is_saving = False

    async def load(self) -> None:
        """Read the drains. Raises `Refused` for a damaged file: to go on would give drained workers requests."""
        broker = self._broker
        if await broker.disk._peek(FILE) is None:
            return
        try:
            self.all = msgspec.json.decode(await broker.disk.read(FILE), type=_Stored).drains
        except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
            fix = f"start without drains: zactor up --discard-state {broker.ref.name}"
            raise Refused(f"its {FILE} is damaged: {problem}; {fix}") from None
        for name, drain in list(self.all.items()):
            if drain.is_outside and not has_routing_id(name):
                because = "it has no routing id, so it comes back under a new name; drain it again"
                broker.log.warning("drain_lost", worker=name, because=because)
                self.remove(name)
            else:
                broker.log.info("worker_drained", worker=name, because="it was drained before the balancer started")

    def add(self, name: str, drain: StoredDrain) -> None:
        """Store a new drain, or update the process of a drained worker."""
        if self.all.get(name) != drain or self.error:
            self.all[name] = drain
            self._save()

    def remove(self, name: str) -> None:
        """Remove a worker's drain, also from the disk."""
        if self.all.pop(name, None) is not None or self.error:
            self._save()

    def end(self, name: str, because: str) -> None:
        """End a worker's drain without an operator's command, and log why. Do nothing if the worker is not drained."""
        if name in self.all:
            self.remove(name)
            self._broker.log.info("worker_undrained", worker=name, because=because)

    def reported(self, name: str, run: str, incarnation: int) -> None:
        """Note which process a drained worker has when it joins. End the drain if it was stored for another process."""
        drain = self.all.get(name)
        present = StoredDrain(run, max(0, incarnation))
        if drain is not None and not drain.incarnation:
            self.add(name, present)
        elif drain != present:
            self.end(name, "it was restarted")

    # --- the disk
    def _save(self) -> None:
        if not self.is_saving:
            self.is_saving = True
            self._go_on(self._writes(), None, None)

    def _writes(self) -> Iterator[Awaitable[Any]]:
        """Yield the disk operations that replace the file. Repeat them if the drains have changed meanwhile."""
        disk = self._broker.disk
        while True:
            drains = dict(self.all)
            if drains:
                yield disk.truncate(UNFINISHED, 0)
                yield disk.write(UNFINISHED, 0, msgspec.json.encode(_Stored(drains, VERSION)))
                yield disk.synced()
                yield disk.rename(UNFINISHED, FILE)
            else:  # `up` lets only a node with an empty folder change its kind
                yield disk.remove(FILE)
            yield disk.sync_folder()
            if drains == self.all:
                return

    def _go_on(self, writes: Iterator[Awaitable[Any]], _result: Any, error: Exception | None) -> None:
        """Begin the next disk operation that saves the drains, or end the save after the last operation or an error."""
        write = next(writes, None) if error is None else None
        if write is not None:
            self._broker.then(write, partial(self._go_on, writes))
            return
        self.is_saving = False
        self.error = "" if error is None else str(error) or type(error).__name__
        if error is not None:
            self._broker.log.warning("drains_not_saved", because=self.error)
