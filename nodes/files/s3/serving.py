"""The bridge between `S3Actor` and its gateway, which runs on the process's event loop.

The actor reaches the gateway only by `self.call`. A recording has the results of those calls, so a replay needs no
server.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from zactor.message import Ref
from zactor.servers import sidecar
from zactor.servers.running import Ready, RunningServer, ServerReport
from zactor.topology.plugins.libraries import require_libraries

from ..clients.client import FilesClient
from ..clients.connect import keep_renewing
from .settings import S3Settings

if TYPE_CHECKING:
    from zactor.servers.http.readers import Log

    from .gateway import S3Gateway

Event = tuple[str, str, dict[str, Any]]
"""A log event of the gateway: its level, its name and its fields."""


COUNT_S = 1.0
"""Seconds between two checks for new events and counts."""


def new_gateway(settings: S3Settings, folder: Path, log: Log) -> S3Gateway:
    """Make an S3 gateway. Raises `UserError` for wrong settings, or if the extra `s3` is not installed."""
    require_libraries("the S3 gateway", "s3")
    from .gateway import S3Gateway

    return S3Gateway(settings, folder, log)


class Running:
    """Runs an S3 gateway for an actor, with its own client of the file system.

    Recordings contain the names of this class and of its methods, so these names cannot change.
    """

    def __init__(self, settings: S3Settings) -> None:
        self._settings = settings
        self._events: list[Event] = []
        self._server = RunningServer(self._serve)

    async def start(self, metadata: Sequence[str]) -> str:
        """Start the gateway on these replicas of the metadata server, and return its URL. Raises `UserError`."""
        self._gateway = new_gateway(self._settings, sidecar.folder(), lambda *event: self._events.append(event))
        self._gateway.count_request = sidecar.request_counter()
        self._gateway.spans = sidecar.span_maker()
        self._metadata = metadata
        return await self._server.listen()

    async def _serve(self, _report: ServerReport, ready: Ready) -> None:
        async with contextlib.AsyncExitStack() as stack:
            client = await stack.enter_async_context(sidecar.client())
            self._files = FilesClient(client, [client.ref(name) for name in self._metadata])
            stack.callback(asyncio.create_task(keep_renewing(self._files)).cancel)
            await self._gateway.serve(self._files, sidecar.listening, ready)

    async def news(self) -> tuple[int, int, list[Event]]:
        """Wait for a new request or event. Return the counts of all and of refused requests, and the new events.

        If the gateway has failed, raise its error.
        """
        before = self._gateway.served
        while True:
            await self._server.wait(timeout_s=COUNT_S)
            if self._events or self._gateway.served != before:
                break
        events = self._events
        self._events = []
        return self._gateway.served, self._gateway.refused, events

    async def follow(self, metadata: Sequence[str]) -> None:
        """Use these replicas of the metadata server from now on."""
        if metadata:
            self._files.follow([Ref(name) for name in metadata])

    async def fail(self, times: int, call: str, code: str) -> None:
        """Let the gateway answer its next requests with an error: see `S3Gateway.fail`."""
        self._gateway.fail(times, call, code)

    def stop(self) -> None:
        """Cancel the task that serves, without waiting for it."""
        self._server.cancel()
