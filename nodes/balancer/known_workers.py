"""The plain workers that a balancer expects after its restart. They send `READY` only once, and notice no restart.

A ROUTER can write only to a routing id that it knows. So a worker can be kept only if it has chosen its id. A REQ
socket also discards a request that comes while it works. So such a worker is in the file only while it is idle: it is
removed before it gets a request, and added when it has rested for `IDLE_S`; a write for each
answer would slow it down. A worker that is busy at a restart comes back by its answer.

The file is never synced: without keys all workers run on the balancer's computer, and lose their power with it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from zactor.version import VERSION

if TYPE_CHECKING:
    from .actor import Broker

FILE = "workers.json"
"""Only its first line counts. So one write replaces its content."""

IDLE_S = 0.05
"""The time between two checks for idle workers, and between two tries to reach a worker that is expected."""

EXPECTED_NS = 10_000_000_000
"""The time after a start in which a worker may reconnect. By default ZeroMQ tries that every 0.1 s."""


class KnownWorker(msgspec.Struct, frozen=True):
    """A plain worker: its return address, and the number of requests that it takes at a time."""

    address: tuple[bytes, ...]
    places: int


class _Stored(msgspec.Struct):
    listen: str
    workers: list[KnownWorker]
    zactor: str


class KnownWorkers:
    """The content of the file, by routing id in `all`. Set `is_changed` to have it written."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self.all: dict[bytes, KnownWorker] = {}
        self.is_changed = False
        self._has_failed = False

    async def load(self) -> None:
        """Read the workers, unless they were those of another address."""
        broker = self._broker
        if await broker.disk._peek(FILE) is None:
            return
        line = (await broker.disk.read(FILE)).partition(b"\n")[0]
        try:
            stored = msgspec.json.decode(line, type=_Stored)
        except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
            self._written(None, problem)
            return
        if stored.listen == broker.listen:
            self.all = {each.address[0]: each for each in stored.workers}

    def add(self, worker: KnownWorker) -> None:
        """Expect a worker after a restart."""
        if self.all.get(worker.address[0]) != worker:
            self.all[worker.address[0]] = worker
            self.is_changed = True

    def remove(self, routing_id: bytes) -> None:
        """Expect a worker no more."""
        if self.all.pop(routing_id, None) is not None:
            self.is_changed = True

    def write(self, *, has_workers: bool) -> None:
        """Write the file. Without any worker remove it: `up` lets a node with an empty folder change its kind."""
        broker = self._broker
        self.is_changed = False
        if has_workers:
            content = msgspec.json.encode(_Stored(broker.listen, list(self.all.values()), VERSION))
            broker.then(broker.disk.write(FILE, 0, content + b"\n"), self._written)
        else:
            broker.then(broker.disk.remove(FILE), self._written)

    def _written(self, _result: Any, error: Exception | None) -> None:
        if error is not None and not self._has_failed:
            because = f"{FILE}: {error}; after a restart, idle plain workers must send READY again"
            self._broker.log.warning("workers_not_saved", because=because)
        self._has_failed = error is not None
