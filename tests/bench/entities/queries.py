"""`bench entities --only query`: SQL over 100,000 and 1,000,000 entities, beside asking each key.

To ask for a million entities takes minutes. So their rows are written as `zactor restore` writes them.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from nodes.entities.offline import write_first_rows
from tests.bench.costs import cpu_s
from tests.bench.entities.actors import Add
from tests.bench.harness import Peer, Row
from zactor.cli.common import home_of_file
from zactor.kernel.addresses import SLOTS, shard_of, slot_of
from zactor.live.home.folders import Home
from zactor.live.state.statenote import prepare_folder
from zactor.message import encode
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, SHAPES
from zactor.stateful.entities import rows
from zactor.values.storing.stored import dumps

if TYPE_CHECKING:
    from tests.bench.entities.rows import Running

SHARDS = 12
CALLERS = 256
PATIENCE_S = 600
REPORT = "select status, count(*) as n, sum(total) as total from {} where placed >= '2026-01-01' group by 1"


def _rows(count: int) -> Iterator[tuple[bytes, bytes]]:
    shared, content = rows.shared_entries({CLASS: ("Order", 1), SHAPES: encode({})})
    first = datetime(2026, 1, 1, tzinfo=UTC)
    stored = [0] * SLOTS
    for number in range(count):
        key = f"{number:07}"
        stored[slot_of(key)] += 1
        attributes = {
            "total": number,
            "customer": f"customer {number % 5000}",
            "status": "paid" if number % 10 else "open",
            "placed": first + timedelta(seconds=number),
        }
        yield rows.head_of(key), rows.encode_head(shared, {ATTRIBUTES: dumps(attributes)}, [])
    own = {shared: content} | {f"{rows.STORED}{slot:02}": each for slot, each in enumerate(stored)}
    yield from sorted((rows.OWN + name.encode(), encode(value)) for name, value in own.items())


def _store(home: Home, node: str, count: int) -> None:
    def shards_of(row: tuple[bytes, bytes]) -> range | list[int]:
        slot = rows.deal(*row)
        return range(SHARDS) if slot == "all" else [shard_of(slot, SHARDS)]

    home.make()
    prepare_folder(home.state / node, node, f"@keyed:{SHARDS}", home.cluster())
    write_first_rows(home.state / node, _rows(count), SHARDS, shards_of)


def _command(file: Path, *words: str) -> tuple[str, int]:
    """Return the output of `state query`, and its peak of memory."""
    line = sys.executable, "-m", "zactor.cli.main", "state", "query", "-t", file, f"--timeout={PATIENCE_S}s", *words
    # Linux shares the CPU by sessions, and an operator's command is not in that of the callers.
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True, start_new_session=True) as command:
        output = command.stdout.read()
        _, status, usage = os.wait4(command.pid, 0)
    assert status == 0
    return output, usage.ru_maxrss << 10


async def query_rows(running: Running, size: int) -> list[Row]:
    few = 100_000 if size > 1 else 5000
    counts = {"few": few, "many": 10 * few}
    scanned = "few" if size > 1 else "many"  # beside calls: the scan has to outlast the start of the command
    file = running._file
    file.write_text("name: bench-query\n")
    for node, count in counts.items():
        _store(home_of_file(file, None), node, count)
    await running.up("".join(f"  {node}: {{kind: ./actors.py:Order}}\n" for node in counts))
    client = running.client

    async def scan(node: str) -> int:
        found = await client.query(REPORT.format(node), timeout_s=PATIENCE_S)
        assert sum(total for _, _, total in found) == sum(range(counts[node]))
        return counts[node]

    async def ask(node: str, numbers: Iterator[int], callers: int = CALLERS) -> int:
        async def caller() -> int:
            count = 0
            for number in numbers:
                assert await client.ask(f"{node}:{number:07}", Add(amount=0), PATIENCE_S) == number
                count += 1
            return count

        return sum(await asyncio.gather(*(caller() for _ in range(callers))))

    async def cpu_us(node: str, work: Callable[[str], Awaitable[int]]) -> float:
        before_s = time.process_time() + cpu_s(*running.pids(node))
        count = await work(node)
        return (time.process_time() + cpu_s(*running.pids(node)) - before_s) / count * 1e6

    async def time_us(node: str) -> float:
        began_s = time.perf_counter()
        count = await scan(node)
        return (time.perf_counter() - began_s) / count * 1e6

    async def memory() -> float:
        words = "select * from many order by customer", "-o", str(file.with_name("export.sqlite"))
        output, peak = await asyncio.to_thread(_command, file, *words)
        assert f"{counts['many']:,} rows" in output
        return peak

    async def rate(callers: int, during: Callable[[], Awaitable[object]]) -> float:
        task = asyncio.ensure_future(during())
        began_s = time.perf_counter()
        count = await ask(
            scanned, itertools.takewhile(lambda _: not task.done(), itertools.cycle(range(1000))), callers
        )
        await task
        return count / (time.perf_counter() - began_s)

    def beside_a_scan(callers: int) -> Row:
        ours = partial(rate, callers, partial(asyncio.to_thread, _command, file, REPORT.format(scanned)))
        alone = Peer("no scan", partial(rate, callers, partial(asyncio.sleep, size)))
        return Row(f"query: calls of {callers} during a scan", "1/s", ours, alone)

    asking = Peer("asking each key", partial(cpu_us, "few", lambda node: ask(node, iter(range(few)))))
    smaller = Peer(f"{few} entities", partial(time_us, "few"))
    return [
        Row(f"query: CPU for each of {few}", "us", partial(cpu_us, "few", scan), asking, once=True),
        Row(f"query: CPU for each of {10 * few}", "us", partial(cpu_us, "many", scan), once=True),
        Row(f"query: time for each of {10 * few}", "us", partial(time_us, "many"), smaller, once=True),
        Row(f"query: memory of an export of {10 * few}", "B", memory, once=True),
        beside_a_scan(1),
        beside_a_scan(CALLERS),
    ]
