"""The drains that operators have asked for. A drained worker finishes its requests, and gets no new requests.

An operator drains a worker in order to stop it. If a restart of the balancer forgot the drain, that stop would lose
requests. So a drain is on the balancer's disk before its command returns.

A drain ends by `undrain`, or when its worker is restarted, which may happen while the balancer is down. So the drain of
a linked worker names the worker's process, and ends when another process reports its capacity.

The drains of `up` and `restart` are not stored: these commands repeat `LetGo` for as long as they need the drain.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Refused
from zactor.version import VERSION

if TYPE_CHECKING:
    from zactor.actor import Actor

FILE = "drains.json"
UNFINISHED = "drains.part"

# A name is `SERVICE:ADDRESS` (`ExternalWorkers.join`). A generated id is a zero byte and four more, here in hex.
_GENERATED_ID = re.compile(r"[^:]*:(?:[^/]*/)?00[0-9a-f]{8}(?:/.*)?")


def has_routing_id(name: str) -> bool:
    """Return whether a worker keeps its name when it reconnects: False if the name has an id that ZeroMQ generated."""
    return _GENERATED_ID.fullmatch(name) is None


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


class Drains:
    """The stored drains of a balancer, by worker in `all`. `error` says why the last change is not on the disk."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self.all: dict[str, StoredDrain] = {}
        self.error = ""
        self.is_saving = False

    async def load(self) -> None:
        """Read the drains. Raises `Refused` for a damaged file: to go on would give drained workers requests."""
        if await self._actor.disk._peek(FILE) is None:
            return
        try:
            self.all = msgspec.json.decode(await self._actor.disk.read(FILE), type=_Stored).drains
        except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
            raise Refused(
                f"the balancer's file {FILE}, which lists the drained workers, is damaged ({problem}). To discard the "
                f"list, so that these workers get requests again, run: zactor up --discard-state {self._actor.ref.name}"
            ) from None
        for name, drain in list(self.all.items()):
            if drain.is_outside and not has_routing_id(name):
                because = "it has no routing id, so it comes back under a new name; drain it again"
                self._actor.log.warning("drain_lost", worker=name, because=because)
                self.remove(name)
            else:
                self._actor.log.info(
                    "worker_drained", worker=name, because="it was drained before the balancer started"
                )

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
            self._actor.log.info("worker_undrained", worker=name, because=because)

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
        disk = self._actor.disk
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
            self._actor.then(write, partial(self._go_on, writes))
            return
        self.is_saving = False
        self.error = "" if error is None else str(error) or type(error).__name__
        if error is not None:
            self._actor.log.warning("drains_not_saved", because=self.error)
