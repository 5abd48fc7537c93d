"""Topologies of benchmarks, launched and asked as a user does it."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from zactor.clients.blocking import AsyncClient
from zactor.live.home.folders import Home

ROOT = Path(__file__).parents[2]
ZACTOR = ROOT / "bin" / "zactor"

CASE_S = 60.0
"""For one case, after which something is wrong."""

CROWD = 100
"""Asks in flight at a time."""


async def zactor(folder: Path, *words: str, inside: Sequence[str] = ()) -> str:
    """What a command prints; topologies live below `folder`. Raises RuntimeError if it fails."""
    process = await started(folder, *words, inside=inside)
    output, errors = await process.communicate()
    if process.returncode:
        raise RuntimeError(f"zactor {' '.join(words)} ended with {process.returncode}: {errors.decode()}")
    return output.decode()


async def started(folder: Path, *words: str, inside: Sequence[str] = ()) -> asyncio.subprocess.Process:
    environment = os.environ | {"ZACTOR_DIR": str(folder)}
    return await asyncio.create_subprocess_exec(
        *inside, ZACTOR, *words, env=environment, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )


@asynccontextmanager
async def launched(
    file: Path, name: str, inside: Sequence[str] = (), hanging: Sequence[str] = ()
) -> AsyncIterator[Path]:
    """The run's folder of a topology that is up. `inside` begins the command, for a network of its own."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        await zactor(folder, "up", str(file), "-d", inside=inside)
        try:
            home = Home(folder / name, name)
            yield home.run_folder(home.runs()[-1])
        finally:
            if hanging:  # `down` would wait for them, and fail since it had to kill them
                await zactor(folder, "kill", *hanging, "-t", name)
            await zactor(folder, "down", "-t", name)


@asynccontextmanager
async def topology(file: Path, name: str, hanging: Sequence[str] = ()) -> AsyncIterator[AsyncClient]:
    """A client of a topology that is up."""
    async with launched(file, name, hanging=hanging) as run, AsyncClient(run / "book.json") as client:
        yield client
