"""Sends 100,000 requests to one door, a tenth of them puts without a size, and shows its pace and memory.

python -m tests.nodes.files.s3.lifetime
"""

from __future__ import annotations

import asyncio
import sys
from functools import partial

from tests.bench.costs import forget_peak, peak_bytes
from tests.bench.s3.rows import Caller, content, door, together

ROUNDS, CLIENTS, TENS = 10, 8, 125


def work(turn: int, caller: Caller, number: int) -> None:
    for index in range(TENS):
        path = f"/bench/{number}/{turn}/{index}"
        # 40 MiB end in the second half of a chunk, where the place of another one was asked for.
        body = content(40 << 20 if index == number == 0 else 100_000 if index % 5 == 0 else 4_000)
        caller.call("PUT", path, iter([body]))
        assert caller.call("GET", path) == body
        caller.call("PUT", path, b"short")
        assert [caller.call(method, path) for method in ("GET", "HEAD") * 2] == [b"short", b""] * 2
        assert b"<KeyCount>1<" in caller.call("GET", f"/bench?list-type=2&prefix={number}/")
        caller.call("DELETE", path)
        caller.call("GET", path, status=404)


async def main() -> int:
    peaks = []
    async with door() as (port, pid, _):
        for turn in range(ROUNDS):
            forget_peak(pid)
            rate = CLIENTS * TENS * 10 / together(port, CLIENTS, partial(work, turn))
            peaks.append(peak_bytes(pid))
            print(
                f"{(turn + 1) * CLIENTS * TENS * 10} requests: {rate:.0f} a second, {peaks[-1] >> 20} MiB", flush=True
            )
    return int(min(peaks[-3:]) > 1.1 * max(peaks[:3]))


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
