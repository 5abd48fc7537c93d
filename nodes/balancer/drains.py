"""The drains that operators have asked for. A drain is on the balancer's disk before its command returns.

A drain ends by `undrain`, or when its worker is restarted. That may happen while the balancer is down. So the drain of
a linked worker names the worker's process, and ends when another process reports. The drains of `up` and `restart`
are not here: those commands repeat them for as long as they need them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Refused
from zactor.version import VERSION

from .status import has_routing_id

if TYPE_CHECKING:
    from .actor import Broker

FILE, UNFINISHED = "drains.json", "drains.part"


class StoredDrain(msgspec.Struct, frozen=True):
    """The process of a drained worker. `incarnation` is 0 if the worker has not reported one yet, or is outside."""

    run: str = ""
    incarnation: int = 0
    is_outside: bool = False


class _Stored(msgspec.Struct):
    drains: dict[str, StoredDrain]
    zactor: str


class Drains:
    """The drains of one balancer, by worker in `all`. `error`: why the last change is not on the disk, or "".

    Without `is_stored` they are only in memory, as in the recordings of 0.3.0.
    """

    def __init__(self, broker: Broker, *, is_stored: bool) -> None:
        self._broker = broker
        self._is_stored = is_stored
        self.all: dict[str, StoredDrain] = {}
        self.error = ""
        self.is_saving = False

    async def load(self) -> None:
        """Read the drains. Raises `Refused` for a damaged file: drained workers would get requests without it."""
        broker = self._broker
        if not self._is_stored or await broker.disk._peek(FILE) is None:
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
        """Note a drain, or the process of its worker."""
        if self.all.get(name) != drain or self.error:
            self.all[name] = drain
            self._save()

    def remove(self, name: str) -> None:
        """Forget a drain."""
        if self.all.pop(name, None) is not None or self.error:
            self._save()

    def end(self, name: str, because: str) -> None:
        """End the drain of a worker, if it has one, although no operator has asked for that."""
        if name in self.all:
            self.remove(name)
            if self._is_stored:
                self._broker.log.info("worker_undrained", worker=name, because=because)

    def reported(self, name: str, run: str, incarnation: int) -> None:
        """Note the process of a linked worker that has joined. A drain ends if it was for another one."""
        drain, present = self.all.get(name), StoredDrain(run, max(0, incarnation))
        if drain is not None and not drain.incarnation:
            self.add(name, present)
        elif drain != present:
            self.end(name, "it was restarted")

    # --- the disk
    def _save(self) -> None:
        if self._is_stored and not self.is_saving:
            self.is_saving = True
            self._go_on(self._writes(), None, None)

    def _writes(self) -> Iterator[Awaitable[Any]]:
        """Begin one operation after the other, until the disk has the present drains."""
        disk = self._broker.disk
        while True:
            drains = dict(self.all)
            if drains:
                yield disk.truncate(UNFINISHED, 0)
                yield disk.write(UNFINISHED, 0, msgspec.json.encode(_Stored(drains, VERSION)))
                yield disk.synced()
                yield disk.rename(UNFINISHED, FILE)
            else:  # `up` lets a node with an empty folder change its kind
                yield disk.remove(FILE)
            yield disk.sync_folder()
            if drains == self.all:
                return

    def _go_on(self, writes: Iterator[Awaitable[Any]], _result: Any, error: Exception | None) -> None:
        write = next(writes, None) if error is None else None
        if write is not None:
            self._broker.then(write, partial(self._go_on, writes))
            return
        self.is_saving = False
        self.error = "" if error is None else str(error) or type(error).__name__
        if error is not None:
            self._broker.log.warning("drains_not_saved", because=self.error)
