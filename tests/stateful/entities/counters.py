"""A counter for each key, and a load that checks every answer: `python counters.py TOPOLOGY` runs until input ends."""

from __future__ import annotations

import asyncio
import json
import sys
import time

from zactor import Actor, AsyncClient, Message, on

__wire__ = "counters"


class CountUp(Message[int]):
    pass


class Total(Actor, durable=True):
    def on_start(self) -> None:
        self.number = 0

    @on
    def count_up(self, message: CountUp) -> int:
        self.number += 1
        return self.number


class Counter(Total, keyed=True):
    step: int = 1


async def load(topology, addresses):
    """For each line of input, print the calls, the longest one and the errors since the line before."""
    seen = {"calls": 0, "longest_s": 0.0, "errors": []}

    async def call(client, address):
        number = None
        while True:
            began_s = time.monotonic()
            try:
                answer = await client.ask(address, CountUp(), timeout_s=20)
            except Exception as error:
                seen["errors"].append(f"{address}: {error!r}")
                answer = None
            if None not in (number, answer) and answer != number + 1:
                seen["errors"].append(f"{address}: {answer} after {number}")
            number = answer
            seen["calls"] += 1
            seen["longest_s"] = round(max(seen["longest_s"], time.monotonic() - began_s), 3)
            await asyncio.sleep(0.1)

    async with AsyncClient(topology) as client:
        callers = [asyncio.create_task(call(client, address)) for address in addresses]
        while await asyncio.to_thread(sys.stdin.readline):
            await asyncio.gather(
                *(client.ask(f"{each}+", CountUp(), timeout_s=20) for each in addresses if ":" in each)
            )
            print(json.dumps(seen), flush=True)
            seen.update(calls=0, longest_s=0.0, errors=[])
        for caller in callers:
            caller.cancel()
        await asyncio.gather(*callers, return_exceptions=True)


if __name__ == "__main__":
    asyncio.run(load(sys.argv[1], [*sys.argv[2:], *(f"counters:{number}" for number in range(16))]))
