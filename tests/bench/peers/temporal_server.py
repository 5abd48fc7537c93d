"""Temporal as a peer: its development server on a synced SQLite file, and a worker of its Python SDK in this process.

The development server is not made for speed. It listens on loopback, and does not ask its makers for new versions.
"""

from __future__ import annotations

import asyncio
import importlib.util
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from tests.support.ports import free_port

SERVER = shutil.which("temporal")
MISSING = SERVER is None or importlib.util.find_spec("temporalio") is None
MEND = "put `temporal` on the PATH; conda-forge has it as temporalio-cli"

START_S = 90
QUEUE = "bench"

OPTIONS = (
    "--headless --ip 127.0.0.1 --log-level never --disable-config-file --disable-config-env "
    "--db-filename state.db --sqlite-pragma journal_mode=WAL --sqlite-pragma synchronous=FULL "
    "--dynamic-config-value frontend.enableServerVersionCheck=false "
    "--dynamic-config-value system.enableActivityEagerExecution=true"
)


async def _connect(port: int) -> Any:
    from temporalio.client import Client

    async with asyncio.timeout(START_S):
        while True:
            try:
                return await Client.connect(f"127.0.0.1:{port}")
            except RuntimeError:  # it does not listen yet
                await asyncio.sleep(0.3)


@asynccontextmanager
async def temporal() -> AsyncIterator[Callable[[str, int], Awaitable[int]]]:
    """Run server and worker. Yield a function that runs a workflow with an id and a number of steps."""
    from temporalio.worker import Worker

    from tests.bench.peers.temporal_app import Steps, one

    port = free_port()
    words = [SERVER, "server", "start-dev", "--port", str(port), *OPTIONS.split()]
    with tempfile.TemporaryDirectory() as folder:
        quiet = {"HOME": folder, "TEMPORAL_VERSION_CHECK_DISABLED": "1", "AWS_EC2_METADATA_DISABLED": "true"}
        with subprocess.Popen(words, cwd=folder, env=quiet, stdout=subprocess.DEVNULL) as server:  # noqa: ASYNC220
            try:
                client = await _connect(port)

                def run(name: str, count: int) -> Awaitable[int]:
                    return client.execute_workflow(
                        Steps.run, count, id=name, task_queue=QUEUE, request_eager_start=True
                    )

                async with Worker(client, task_queue=QUEUE, workflows=[Steps], activities=[one]):
                    await run("warm", 2)
                    yield run
            finally:
                server.kill()
