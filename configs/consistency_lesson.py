"""The clients of consistency-lesson.yaml. They share one key, and record each write and read for the judge."""

from __future__ import annotations

from typing import Any, Literal

from nodes.kv import KvClient
from zactor import Duration, Failure, Refs, Workload

KEY = b"number"

PAUSE_S = 0.2
"""The longest pause of a client between two rounds."""


class User(Workload):
    """Reads the key at `level`, again and again. Client 0 also writes the next number before each of its reads.

    `bound` is the greatest age of an answer at the level `bounded`.
    """

    store: Refs[Any]
    level: Literal["linearizable", "bounded", "session", "eventual"]
    bound: Duration

    async def run(self) -> None:
        client = KvClient(self, self.store)
        number = 0
        while True:
            if self.number == 0:
                number += 1
                await self.write(client, number)
            await self.read(client)
            await self.sleep(self.rng.uniform(0, PAUSE_S))

    async def write(self, client: KvClient, number: int) -> None:
        operation = self.invoke("write", number)
        try:
            await client.put(KEY, str(number).encode())
        except Failure as failure:
            self.unknown(operation, failure)  # the store may have made the change, and lost only its answer
        else:
            self.answered(operation)

    async def read(self, client: KvClient) -> None:
        operation = self.invoke("read")
        try:
            item = await client.get(KEY, level=self.level, bound_s=self.bound / 1e9)
        except Failure as failure:
            self.failed(operation, failure)
        else:
            self.answered(operation, None if item is None else int(item.value))
