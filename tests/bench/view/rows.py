"""`bench view`: how soon the page shows a million messages, its longest frame, and what it costs a topology."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from tests.bench.bench import Flood, Ping
from tests.bench.harness import Bench, Measure, Peer, Row, Scale
from tests.bench.running import launched, zactor
from tests.view.parcels import Ship
from zactor.clients.blocking import AsyncClient

HERE = Path(__file__).parent

MILLION = 1_000_000
WAIT_S = 600

FLOOD_S = 2
"""Seconds for which a rate is measured: one look of the page. Rates drift, so many short rounds tell most."""

HIDE = "value => { Object.defineProperty(document, 'hidden', {value, configurable: true}) }"
"""A hidden page asks nothing, like a closed one, and need not be loaded again."""

IS_LISTED = "() => document.body.ariaBusy === 'false' && document.getElementById('request-list') !== null"
"""Waiting for a selector instead would add the time in which Playwright loads a script, and its pauses."""

RUNS: dict[str, tuple[str, list[Any], int]] = {
    "tells": ("sender", [Flood(count=MILLION)], MILLION + 2),
    "asks, one at a time": ("asker", [Ping(count=MILLION // 10)] * 10, MILLION + 10),
}
"""The node to ask, its messages, and how many the run then has. Single asks make the largest recordings."""


@contextmanager
def served(*words: str) -> Iterator[str]:
    """Run `zactor view`, and give its address."""
    with subprocess.Popen([sys.executable, "-m", "zactor.cli.main", "view", *words], stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().decode().strip()
        finally:
            server.terminate()


def first_picture(page: Any, run: Path, count: int) -> float:
    """Return the seconds from the command to the list of requests and a whole timeline, in an open browser."""
    from tests.view.browser import hits

    page.goto("about:blank")
    began_s = time.perf_counter()
    with served(str(run)) as address:
        page.goto(address)
        page.wait_for_function(IS_LISTED, timeout=1000 * WAIT_S)
        page.keyboard.press("t")
        assert sum(hit["count"] for hit in hits(page)) == count
        return time.perf_counter() - began_s


def longest_frame(page: Any, run: Path) -> float:
    """Return the microseconds of the main thread's longest task while the timeline is dragged, at six zooms."""
    spans = []
    with served(str(run)) as address:
        page.goto(f"{address}#pane=timeline")
        page.wait_for_selector("body[aria-busy=false]")
        for _ in range(6):
            page.mouse.move(500, 600)
            page.wait_for_timeout(400)
            page.context.browser.start_tracing(page=page, categories=["disabled-by-default-devtools.timeline"])
            page.mouse.down()
            for x in (800, 500):
                page.mouse.move(x, 600, steps=15)
            events = json.loads(page.context.browser.stop_tracing())["traceEvents"]
            page.mouse.up()
            main = {each["tid"] for each in events if each.get("args", {}).get("name") == "CrRendererMain"}
            spans += [each.get("dur", 0) for each in events if each["name"] == "RunTask" and each["tid"] in main]
            for _ in range(2):
                page.mouse.wheel(0, -300)
    return float(max(spans))


async def recorded(folder: Path, node: str, messages: list[Any]) -> Path:
    """Return a run in which a node was asked these messages."""
    await zactor(folder, "up", str(HERE / "view.yaml"), "-d", "--record", "full")
    try:
        run = max((folder / "bench-view" / "runs").glob("2*"))
        async with AsyncClient(run / "book.json") as client:
            for message in messages:
                await client.ask(client.ref(node), message, WAIT_S)
    finally:
        await zactor(folder, "down", "-t", "bench-view")
    return run


def list_of_runs(page: Any, address: str, count: int) -> float:
    """Return the seconds from opening the page of runs until it shows their counts and the list."""
    page.goto("about:blank")
    began_s = time.perf_counter()
    page.goto(f"{address}runs")
    page.wait_for_function("() => document.body.ariaBusy === 'false'", polling=20, timeout=1000 * WAIT_S)
    took_s = time.perf_counter() - began_s
    assert page.inner_text("#found") == f"{count:,} runs"
    return took_s


@asynccontextmanager
async def waiting_runs(count: int) -> AsyncIterator[Measure]:
    """Launch a workflow in which so many runs wait. Yield the measure of `state list`."""

    async def state_list() -> float:
        began_s = time.perf_counter()
        lines = await zactor(run.parents[2], "state", "list", "waiters", "--json", "-t", "bench-runs")
        assert json.loads(lines)["runs"] == count
        return time.perf_counter() - began_s

    async with launched(HERE / "runs.yaml", "bench-runs") as run:
        async with AsyncClient(run) as client:
            for first in range(0, count, 1000):
                await asyncio.gather(*(client.start(f"waiters:{first + n}", Ship(), WAIT_S) for n in range(1000)))
        yield state_list


def _rate(client: AsyncClient, before: Measure, after: Measure) -> Measure:
    async def measure() -> float:
        await before()
        began_s, count = time.perf_counter(), 0
        while (span_s := time.perf_counter() - began_s) < FLOOD_S:
            await client.ask(client.ref("sender"), Flood(count=MILLION // 5), WAIT_S)
            count += MILLION // 5
        await after()
        return count / span_s

    return measure


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    from tests.view.browser import chromium

    if wanted.group == "list" and wanted.only and not wanted.only.startswith("list"):
        yield []
        return

    def beside(function: Callable[..., Any], *values: Any) -> Measure:
        return lambda: asyncio.wrap_future(thread.submit(function, *values))

    with ThreadPoolExecutor(1) as thread, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        inner = ExitStack()  # of the thread in which the browser is driven
        stack.callback(lambda: thread.submit(inner.close).result())
        browser = thread.submit(inner.enter_context, chromium()).result()
        page = thread.submit(lambda: browser.new_page(viewport={"width": 1440, "height": 900})).result()
        if wanted.group == "list":
            count = 10_000 if wanted.quick else 100_000
            async with waiting_runs(count) as state_list:
                ours = beside(list_of_runs, page, stack.enter_context(served("-t", "bench-runs")), count)
                yield [Row(f"list of {count:,} runs", "s", ours, Peer("state list", state_list))]
            return
        rows = []
        for name, (node, messages, count) in list(RUNS.items())[: 1 if wanted.quick else None]:
            cases = f"first picture of a million {name}", f"longest frame of a million {name}"
            if any(wanted.only in case for case in cases):
                run = await recorded(Path(folder), node, messages)
                rows.append(Row(cases[0], "s", beside(first_picture, page, run, count)))
                rows.append(Row(cases[1], "us", beside(longest_frame, page, run), once=True))
        async with launched(HERE / "view.yaml", "bench-view") as live, AsyncClient(live / "book.json") as client:
            address = stack.enter_context(served("-t", "bench-view"))
            await client.ask(client.ref("sender"), Flood(count=MILLION), WAIT_S)  # the rings are full
            watcher = thread.submit(browser.new_page).result()
            await beside(watcher.goto, address)()
            await beside(watcher.wait_for_selector, "body[aria-busy=false]")()
            hide = beside(watcher.evaluate, HIDE, True)
            await hide()
            closed = Peer("the page hidden", _rate(client, hide, hide))
            shown = _rate(client, beside(watcher.evaluate, HIDE, False), hide)
            yield [*rows, Row("flood with the page open", "1/s", shown, closed)]


BENCH = Bench(_open, wants_quiet=True, groups=("messages", "list"))
