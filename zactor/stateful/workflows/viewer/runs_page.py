"""The viewer's page of workflow runs. The page is separate, so that opening it does not wait for any recording."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping
from pathlib import Path

import msgspec

from zactor.errors import Failure, UserError
from zactor.live.home.folders import Home, NotRunning, command_name
from zactor.stateful.checks.waiting_runs import stored_runs
from zactor.stateful.durable.client import check_durable, copy_of
from zactor.stateful.durable.export import read_copy
from zactor.stateful.workflows.stored_runs import run_of
from zactor.stateful.workflows.viewer.run_details import RunDetails, details_of
from zactor.stateful.workflows.viewer.run_list import RunFilter, RunList, RunListPage
from zactor.topology.instances import workflows_in
from zactor.view.client import ViewerClient
from zactor.view.document import FILES as VIEWER_FILES
from zactor.view.document import page_with_head
from zactor.view.pages import RUNS_PAGE, ViewerPage

FILES = Path(__file__).with_name("page")

TIMEOUT_S = 15.0
"""Seconds for each answer of a shard. A failover takes less."""


class RunReader:
    """Reads the runs of the topology in `home`. It only sends messages that read, and imports no code of users."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._lists: dict[str, RunList] = {}
        self._scanning = asyncio.Lock()

    async def answer(self, question: str, given: Mapping[str, str]) -> object:
        """Answer `workflows`, `list` or `run`, with the parameters of the request. Raises `ZactorError`."""
        lock = self._home.running()
        if lock is None:
            raise NotRunning(f"{self._home.name} is not running. Start it to see its runs.")
        workflows = sorted(workflows_in(self._home.read_run(lock.run)))
        if question == "workflows":
            return {"name": self._home.name, "workflows": workflows}
        node = given.get("node", "")
        if node not in workflows:
            raise UserError(f"{node[:80]!r} is not a workflow. The workflows are: {', '.join(workflows) or 'none'}.")
        if question == "run":
            return await self._run(node, given.get("key", ""))
        try:
            wanted = msgspec.convert(given, RunFilter, strict=False)
        except msgspec.ValidationError as problem:
            raise UserError(f"The address of this page is wrong: {problem}") from None
        return await self._list(node, wanted, is_fresh="fresh" in given)

    async def _list(self, node: str, wanted: RunFilter, *, is_fresh: bool) -> RunListPage:
        asked_ns = time.time_ns()
        async with self._scanning:  # requests that come during one scan share the next
            if node not in self._lists or (is_fresh and self._lists[node].read_ns < asked_ns):
                self._lists.pop(node, None)
                self._lists[node] = await self._scan(node)
            return self._lists[node].page(msgspec.structs.replace(wanted, q=wanted.q.removeprefix(f"{node}:")))

    async def _scan(self, node: str) -> RunList:
        found = RunList(time.time_ns())
        async with ViewerClient(self._home) as client:
            check_durable(client, f"{node}:any")  # a stopped node is refused at once
            async for runs in stored_runs(client, node, TIMEOUT_S, found.damage):
                found.add(runs)
        return found

    async def _run(self, node: str, key: str) -> RunDetails:
        address = f"{node}:{key}"
        files: dict[str, int] = {}
        async with ViewerClient(self._home) as client:
            entries = read_copy(await copy_of(client, address, TIMEOUT_S))
            with contextlib.suppress(Failure):  # the run is shown without its code
                report = await client.inspect(client.book.nodes[client.names(node)[0]])
                files = {path: checksum for path, checksum in report.get("files", {}).items() if checksum is not None}
        run = run_of(address, entries)
        if run is None:
            raise UserError(f"There is no run {address}.")
        return details_of(run, entries, files, command_name(), self._home.name, time.time_ns())


def runs_document() -> bytes:
    """Return the HTML of the page, which shares the style and some modules with the viewer's first page."""
    styles = [VIEWER_FILES / "style.css", FILES / "runs.css"]
    return page_with_head(FILES / "runs.html", "runs.js", styles, "'self'").encode()


PAGE = RUNS_PAGE.provider(
    ViewerPage(
        document=runs_document,
        questions=("workflows", "list", "run"),
        new_reader=lambda home: RunReader(home).answer,
    )
)
