"""A load test of the store: many clients read, put and compare-and-set at once, to measure speed and check guarantees.

Each client has its own session, and a single operation in flight. With a history, each operation is recorded before it
is sent and when it is answered, for the model `kv.items` and the judges of this folder. All values differ, so a judge
knows which write a read has seen. An unknown outcome is recorded as unknown, and not as a failure.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Literal

import msgspec

from zactor.errors import Failure
from zactor.judges.history import History
from zactor.message import Ref
from zactor.replication.clients.client import Caller, OutcomeUnknown
from zactor.replication.messages import Level

from . import operations as op
from .client import KvClient

Function = Literal["get", "put", "cas"]
FUNCTIONS: tuple[Function, ...] = ("get", "put", "cas")

MODEL = "kv.items"


class LoadSettings(msgspec.Struct, frozen=True):
    """The settings of a load test. `reads` and `swaps` are shares, and the rest are puts. A value has `size` bytes."""

    clients: int = 16
    keys: int = 10_000
    seconds: float = 10.0
    size: int = 256
    reads: float = 0.5
    swaps: float = 0.1
    level: Level = "linearizable"
    bound_s: float = 1.0
    give_up_s: float = 10.0
    seed: int = 0


class LoadResult(msgspec.Struct):
    """The results of a load test. `latencies_ns` has the answered operations, and `failed` counts errors by class."""

    seconds: float = 0.0
    latencies_ns: dict[Function, list[int]] = msgspec.field(default_factory=lambda: {each: [] for each in FUNCTIONS})
    swapped: int = 0
    failed: dict[str, int] = msgspec.field(default_factory=dict)
    unknown: int = 0

    @property
    def operations(self) -> int:
        """The number of answered operations."""
        return sum(map(len, self.latencies_ns.values()))

    def quantile_ms(self, function: Function, share: float) -> float | None:
        """Return the milliseconds within which `share` of these operations were answered; None without answers."""
        latencies = sorted(self.latencies_ns[function])
        if not latencies:
            return None
        index = min(len(latencies) - 1, int(share * len(latencies)))
        return latencies[index] / 1e6


async def run(
    caller: Caller, targets: Sequence[Ref[Any]], load: LoadSettings, history: History | None = None
) -> LoadResult:
    """Run a load test for `load.seconds`. The test uses keys under a new prefix, and deletes them at the end."""
    kv = KvClient(caller, targets, load.give_up_s)
    prefix = await _new_prefix(kv)
    measured = LoadResult()
    begun_ns = caller.now_ns()
    until_ns = begun_ns + int(load.seconds * 1e9)
    clients = [_Client(number, caller, targets, load, prefix, measured, history) for number in range(load.clients)]
    await asyncio.gather(*[client.run(until_ns) for client in clients])
    measured.seconds = (caller.now_ns() - begun_ns) / 1e9
    with suppress(Failure):  # the results are shown even if the store is down by now
        await _delete(kv, prefix)
        await kv.close()
    return measured


async def _new_prefix(kv: KvClient) -> bytes:
    """Put the key `load`, and return a unique key prefix made from that put's revision.

    A history must not see the writes of other clients.
    """
    written = await kv.put(b"load", b"")
    return b"load/%d/" % written.revision


async def _delete(kv: KvClient, prefix: bytes) -> None:
    more = True
    while more:
        more = (await kv.delete(prefix, op.prefix_end(prefix), limit=op.DELETE_KEYS_MAX)).more


class _Client:
    """A closed-loop client of a load test: sends its next operation when the previous operation has ended."""

    def __init__(
        self,
        number: int,
        caller: Caller,
        targets: Sequence[Ref[Any]],
        load: LoadSettings,
        prefix: bytes,
        measured: LoadResult,
        history: History | None,
    ) -> None:
        self._name = f"client-{number}"
        self._caller = caller
        self._load = load
        self._prefix = prefix
        self._measured = measured
        self._history = history
        self._rng = random.Random(f"{load.seed} {number}")  # noqa: S311 - which keys, no secret
        self._kv = KvClient(caller, targets, load.give_up_s)
        self._seen: dict[int, str | None] = {}  # the last known value of each key, for compare-and-set
        self._count = 0

    def _value(self, count: int) -> str:
        return f"{self._name}-{count:09d}"

    async def run(self, until_ns: int) -> None:
        """Send random operations until the caller's clock reaches `until_ns`."""
        while self._caller.now_ns() < until_ns:
            drawn = self._rng.random()
            if drawn < self._load.reads:
                await self._measure("get")
            elif drawn < self._load.reads + self._load.swaps:
                await self._measure("cas")
            else:
                await self._measure("put")
        await self._kv.close()

    async def _measure(self, function: Function) -> None:
        name = self._rng.randrange(self._load.keys)
        self._count += 1
        operation = self._invoke(function, name)
        begun_ns = self._caller.now_ns()
        try:
            result = await self._ask(function, name)
        except Failure as error:
            await self._failed(operation, error)
            return
        self._measured.latencies_ns[function].append(self._caller.now_ns() - begun_ns)
        if self._history is not None:
            self._history.complete(operation, result)

    def _invoke(self, function: Function, name: int) -> int:
        """Record an operation in the history before it is sent, and return its number there; 0 without a history.

        Each key is its own group, since no operation changes two keys.
        """
        if self._history is None:
            return 0
        level = self._load.level
        value = self._value(self._count)
        arguments: tuple[str | int | None, ...] = ()
        if function == "put":
            arguments = (value,)
        elif function == "cas":
            arguments = (self._seen.get(name), value)
        elif level == "bounded":
            arguments = (int(self._load.bound_s * 1e3),)
        recorded = f"get_{level}" if function == "get" and level != "linearizable" else function
        return self._history.invoke(self._name, recorded, str(name), *arguments, key=self._key(name).decode())

    async def _ask(self, function: Function, name: int) -> Any:
        """Send an operation, and return its answer in the form that `models.py` describes."""
        kv = self._kv
        key = self._key(name)
        if function == "get":
            found = await kv.question(op.Get(key), level=self._load.level, bound_s=self._load.bound_s)
            self._seen[name] = None if found.item is None else found.item.value.decode().rstrip(".")
            return found.revision, self._seen[name], 0 if found.item is None else found.item.modified
        value = self._value(self._count)
        if function == "put":
            written = await kv.put(key, self._padded(value))
            self._seen[name] = value
            return (written.revision,)
        seen = self._seen.get(name)
        expected = None if seen is None else self._padded(seen)
        swapped = await kv.compare_and_set(key, expected, self._padded(value))
        if swapped.done:
            self._seen[name] = value
            self._measured.swapped += 1
        return swapped.revision, swapped.done

    def _key(self, name: int) -> bytes:
        return self._prefix + b"%d" % name

    def _padded(self, value: str) -> bytes:
        return value.encode().ljust(self._load.size, b".")

    async def _failed(self, operation: int, error: Failure) -> None:
        is_unknown = isinstance(error, OutcomeUnknown)
        kind = type(error.__cause__ or error).__name__
        self._measured.failed[kind] = self._measured.failed.get(kind, 0) + 1
        if is_unknown:
            self._measured.unknown += 1
        if self._history is not None:
            record = self._history.unknown if is_unknown else self._history.fail
            record(operation)
        # Most failures come after seconds of retries. But a refusal comes at once, and must not cause a busy loop.
        await self._caller.sleep(0.01)
