"""The time of the commands that people call in loops, from the start of their process to its end."""

from __future__ import annotations

import asyncio
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from tests.bench.harness import Peer, Row
from tests.bench.running import launched, zactor

CASE = "command"
NAME = "bench-commands"
CALLS = 3

TOPOLOGY = f"""\
name: {NAME}
nodes:
  greeter: {{kind: hello.greeter}}
  kv: {{kind: raft.peer, links: {{peers: kv}}, settings: {{machine: kv.store}}}}
"""

COMMANDS = {
    f"{CASE}: ps": (("ps",), "greeter"),
    f"{CASE}: ask": (("ask", "greeter", "Greet", "name=world"), "Hello, world!"),
    f"{CASE}: kv get": (("kv", "get", "colour"), "green"),
}
"""The words of each case, and a text that its output must have."""


async def _median_s(call: Callable[[], Awaitable[None]]) -> float:
    spans_s = []
    for _ in range(CALLS):
        began_s = time.perf_counter()
        await call()
        spans_s.append(time.perf_counter() - began_s)
    return statistics.median(spans_s)


async def _command(folder: Path, words: tuple[str, ...], expected: str) -> None:
    output = await zactor(folder, *words, "-t", NAME)
    if expected not in output:
        raise RuntimeError(f"zactor {' '.join(words)} printed {output!r}")


async def _python() -> None:
    process = await asyncio.create_subprocess_exec(sys.executable, "-P", "-c", "import asyncio")
    await process.wait()


@asynccontextmanager
async def command_rows() -> AsyncIterator[list[Row]]:
    """Yield a row for each command, beside a Python that only imports asyncio."""
    with tempfile.TemporaryDirectory() as temporary:
        file = Path(temporary) / "commands.yaml"
        file.write_text(TOPOLOGY)
        async with launched(file, NAME) as run:
            folder = run.parents[2]
            await zactor(folder, "kv", "put", "colour", "green", "-t", NAME)
            python = Peer("Python with asyncio", partial(_median_s, _python))
            yield [
                Row(case, "s", partial(_median_s, partial(_command, folder, *command)), python)
                for case, command in COMMANDS.items()
            ]
