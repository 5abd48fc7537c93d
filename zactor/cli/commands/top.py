"""`top`: shows the activity of a running topology's nodes: rates, mailboxes, CPU and memory.

Processes report only totals. A rate is the difference between two samples, divided by the time between them on that
process's own clock. A terminal gets a new table after each interval, and a pipe gets one table.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import termios
import time
import tty
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any

import msgspec
import typer

from zactor.cli.client import TopologyClient, with_client
from zactor.cli.common import DirOption, JsonOption, NodeOption, TopologyOption, print_json, print_table, seconds
from zactor.cli.output import terminal
from zactor.clients.node_states import NodeRow, actor_in, reports_in, states
from zactor.errors import UserError
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.kernel.formats.reports import ActorReport, HistogramReport, MeasuresReport, ProcessInspection, UsageReport
from zactor.kernel.metrics import quantile
from zactor.system.terminal import takes_escapes
from zactor.topology.model import is_like
from zactor.values.texts.terminal_guard import unguarded
from zactor.values.texts.text import harmless

app = typer.Typer()

INTERVAL_S_MIN = 0.1
"""The shortest time between two samples, since each sample costs every process some time."""

QUIT = b"qQ\x03\x04"
"""The keys that quit: q, and Ctrl-C and Ctrl-D where the terminal does not turn them into signals."""

# Control sequences of xterm.
ALTERNATE = "\x1b[?1049h\x1b[?25l"  # switch to the alternate screen, and hide the cursor
USUAL = "\x1b[?25h\x1b[?1049l"  # switch back
HOME = "\x1b[H"
REST_OF_LINE = "\x1b[K"
REST_OF_SCREEN = "\x1b[J"

COLUMNS = ("NODE", "STATE", "MSG/S", "MAILBOX", "HANDLERS", "CPU", "MEMORY", "RESTARTS", "STATUS")


@app.command()
def top(
    topology: TopologyOption = None,
    node: NodeOption = None,
    interval: Annotated[
        str, typer.Option("--interval", metavar="DURATION", help="The time between updates, such as 500ms.")
    ] = "1s",
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Show the activity of the nodes: rates, mailboxes, CPU and memory.

    On a terminal the table is updated until q or Ctrl-C; otherwise it is printed once. MSG/S is the messages handled
    per second, and HANDLERS is the share of time in the node's own code. CPU and MEMORY are those of its whole process,
    which also sends, receives and records. STATUS is the node's own status text.
    """
    interval_s = seconds(interval)
    if interval_s < INTERVAL_S_MIN:
        raise UserError(f"--interval must be at least {INTERVAL_S_MIN * 1000:g}ms, not {interval}")
    is_live = not as_json and takes_escapes(sys.stdout) and sys.stdin.isatty()

    async def work(client: TopologyClient) -> None:
        before = await look(client)
        if is_live:
            await _watch(client, node, interval_s, before)
            return
        await asyncio.sleep(interval_s)
        picture = between(before, await look(client), node)
        if as_json:
            for row in picture.rows:
                print_json(msgspec.structs.asdict(row) | {"restarts_in_all": row.restarts})
        else:
            print_table(COLUMNS, _cells(picture.rows))
            sys.stdout.writelines(f"{line}\n" for line in terminal.wrapped(picture.sums, terminal.width()))

    with_client(work, topology, folder)


class RunSample(msgspec.Struct):
    """The state of a run at one moment: the rows of `ps --json`, and the report of each process."""

    rows: list[NodeRow]
    processes: dict[str, ProcessInspection]

    def actor(self, row: NodeRow) -> ActorReport | None:
        """Return a process's report about the node of a row, or None if the process did not answer."""
        report = self.processes.get(row["process"])
        return None if report is None else actor_in(report, row["node"])

    def usage(self, process: str) -> UsageReport | None:
        """Return the CPU time and memory of a process, or None if the process did not report them."""
        report = self.processes.get(process)
        return None if report is None else report.get("usage")


class TopRow(msgspec.Struct, frozen=True):
    """A node's activity between two samples. A rate is None if the node was missing in a sample, or has restarted."""

    node: str
    process: str
    state: str
    handled_per_s: float | None
    mailbox: int | None
    busy: float | None
    """The share of time spent in the node's turns."""
    restarts: int
    """Restarts of the actor and of its process."""
    status: str
    warnings: dict[str, str] = {}
    counts: dict[str, dict[str, float]] = {}
    """The node's own counters: `total`, and `per_s` if that is known."""
    observed: dict[str, dict[str, float]] = {}
    """The node's own histograms since its process began: `count`, `mean`, and upper bounds of `p50` and `p99`."""
    cpu: float | None = None
    """The cores that the node's whole process has used."""
    memory_bytes: int | None = None
    """The resident memory of the node's whole process."""


class Picture(msgspec.Struct, frozen=True):
    """The activity between two samples: a row for each node, and in `sums` one line about all processes."""

    rows: list[TopRow]
    sums: str


async def look(client: TopologyClient) -> RunSample:
    """Take a sample of the run, by asking every process."""
    rows, answers = await states(client)
    return RunSample(rows, {report["process"]: report for report in reports_in(answers)})


def between(before: RunSample, after: RunSample, pattern: str | None = None) -> Picture:
    """Return the activity between two samples, of the nodes that match `pattern`. Raises `UserError` if none does."""
    rows = [row for row in after.rows if is_like(row["node"], pattern)]
    if not rows:
        known = ", ".join(sorted(row["node"] for row in after.rows))
        raise UserError(f"no node matches {pattern!r}; the nodes are {known}")
    return Picture([_row(before, after, row) for row in rows], _sums(before, after))


def _row(before: RunSample, after: RunSample, row: NodeRow) -> TopRow:
    was = before.actor(row)
    now = after.actor(row)
    span_ns = _span_ns(before, after, row["process"])
    handled = busy = None
    if span_ns and was and now and now["handled"] >= was["handled"]:
        handled = round((now["handled"] - was["handled"]) * 1e9 / span_ns, 1)
        busy = round((now["busy_ns"] - was["busy_ns"]) / span_ns, 4)
    usage = after.usage(row["process"])
    usage_before = before.usage(row["process"])
    cpu = None
    if span_ns and usage and usage_before:
        cpu = round((usage["cpu_ns"] - usage_before["cpu_ns"]) / span_ns, 4)
    status = now.get("status") if now else ""
    last_error = "" if row["state"] == "ready" else row["last_error"]
    return TopRow(
        node=row["node"],
        process=row["process"],
        state=row["state"],
        handled_per_s=handled,
        mailbox=row["mailbox"],
        busy=busy,
        restarts=(row["restarts"] or 0) + row["process_restarts"],
        status=status or last_error or "",
        warnings=now.get("warnings", {}) if now else {},
        counts=_counts(_measures(was), _measures(now), span_ns),
        observed={name: _summary(each) for name, each in _measures(now).get("observed", {}).items()},
        cpu=cpu,
        memory_bytes=usage["memory_bytes"] if usage else None,
    )


def _measures(actor: ActorReport | None) -> MeasuresReport:
    return {} if actor is None else actor.get("measures", {})


def _counts(was: MeasuresReport, now: MeasuresReport, span_ns: int) -> dict[str, dict[str, float]]:
    counts = {}
    for name, total in now.get("counts", {}).items():
        counts[name] = {"total": total}
        if span_ns:
            growth = total - was.get("counts", {}).get(name, 0)
            counts[name]["per_s"] = round(growth * 1e9 / span_ns, 1)
    return counts


def _summary(histogram: HistogramReport) -> dict[str, float]:
    buckets = histogram["buckets"]
    count = sum(buckets)
    return {
        "count": count,
        "mean": histogram["sum"] / count,
        "p50": quantile(buckets, 0.5),
        "p99": quantile(buckets, 0.99),
    }


def _span_ns(before: RunSample, after: RunSample, process: str) -> int:
    """Return the time between two samples on a process's own clock; 0 if the process restarted or did not answer."""
    was = before.processes.get(process)
    now = after.processes.get(process)
    if was is None or now is None or was["incarnation"] != now["incarnation"]:
        return 0
    return now["now_ns"] - was["now_ns"]


def _sums(before: RunSample, after: RunSample) -> str:
    if any("books" not in now for now in after.processes.values()):
        return "a client with a key does not get the totals of processes"
    rates: defaultdict[str, float] = defaultdict(float)
    for process, now in after.processes.items():
        if span_ns := _span_ns(before, after, process):
            was = before.processes[process]
            rates["sent"] += (now["books"]["sent"] - was["books"]["sent"]) * 1e9 / span_ns
            rates["handled"] += (now["books"]["handled"] - was["books"]["handled"]) * 1e9 / span_ns
            rates["bytes_received"] += (now["bytes_received"] - was["bytes_received"]) * 1e9 / span_ns
            rates["busy_ns"] += (now["busy_ns"] - was["busy_ns"]) * 1e9 / span_ns
            if "usage" in now:
                rates["cpu_ns"] += (now["usage"]["cpu_ns"] - was["usage"]["cpu_ns"]) * 1e9 / span_ns
    waiting = sum(now["books"]["queued"] + now["books"]["outbox"] for now in after.processes.values())
    # An ask that was taken back in time is no loss.
    dead = sum(now["books"]["dead"] - now["dead_letters"].get(TAKEN_BACK, 0) for now in after.processes.values())
    work = f"{rates['busy_ns'] / 1e9:.2f} s in handlers"
    if "cpu_ns" in rates:
        work = f"{rates['cpu_ns'] / 1e9:.2f} s of CPU"
    return (
        f"in a second: {rates['sent']:.0f} messages sent, {rates['handled']:.0f} handled, "
        f"{rates['bytes_received'] / 1024:.0f} KiB between processes, {work}; "
        f"{waiting} waiting, {dead} dead letters"
    )


def _cells(rows: Iterable[TopRow]) -> Iterator[tuple[str, ...]]:
    """Yield the rows of the table. Further lines of a node's status get rows of their own."""
    for row in sorted(rows, key=lambda row: terminal.urgency(row.state)):
        first, *others = [*_lines(row)] or ["-"]
        yield _first(row, first)
        for line in others:
            yield (*[""] * (len(COLUMNS) - 1), line)


def _lines(row: TopRow) -> Iterator[str]:
    """Yield the lines of the column STATUS."""
    yield from row.status.splitlines()
    yield from (f"WARNING {name}: {text}" for name, text in row.warnings.items())
    for name, each in row.counts.items():
        yield f"{name}: {each['total']:,.15g}" + (f", {each['per_s']:,.15g}/s" if "per_s" in each else "")
    for name, each in row.observed.items():
        yield f"{name}: mean {each['mean']:.3g}, p50 <= {each['p50']:g}, p99 <= {each['p99']:g}"


def _first(row: TopRow, status: str) -> tuple[str, ...]:
    return (
        row.node,
        row.state,
        "-" if row.handled_per_s is None else f"{row.handled_per_s:.0f}",
        "-" if row.mailbox is None else str(row.mailbox),
        "-" if row.busy is None else f"{row.busy:.1%}",
        "-" if row.cpu is None else f"{row.cpu:.0%}",
        "-" if row.memory_bytes is None else f"{row.memory_bytes >> 20}MiB",
        str(row.restarts),
        status or "-",
    )


# --- on a terminal
async def _watch(client: TopologyClient, pattern: str | None, interval_s: float, before: RunSample) -> None:
    """Draw the table after each interval, and at once when the terminal is resized, until the user quits."""
    between(before, before, pattern)  # raises for a wrong pattern, before the alternate screen could hide the error
    name = client.topology.name
    resized = asyncio.Event()
    with _until_quit(resized.set) as task, _screen():
        while not task.cancelling():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(interval_s):
                    await resized.wait()
            resized.clear()
            now = await look(client)
            _draw(f"{name}  run {client.book.run}", before, now, pattern)
            before = now


@contextlib.contextmanager
def _until_quit(resized: Callable[[], None]) -> Iterator[asyncio.Task[Any]]:
    """Cancel the block quietly when q is pressed or SIGTERM comes. Call `resized` when the terminal is resized."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    keys = sys.stdin.fileno()
    assert task is not None, "only a task waits"
    asked: list[bool] = []

    def stop() -> None:
        asked.append(True)
        task.cancel()

    def on_key() -> None:
        pressed = os.read(keys, 64)
        if not pressed or any(key in QUIT for key in pressed):
            loop.remove_reader(keys)
            stop()

    loop.add_reader(keys, on_key)
    loop.add_signal_handler(signal.SIGTERM, stop)
    loop.add_signal_handler(signal.SIGWINCH, resized)
    try:
        yield task
    except asyncio.CancelledError:
        if not asked:  # Ctrl-C
            raise
        task.uncancel()
    finally:
        loop.remove_reader(keys)


@contextlib.contextmanager
def _screen() -> Iterator[None]:
    """Use the alternate screen within the block, and read keys without echo or Enter."""
    keys = sys.stdin.fileno()
    before = termios.tcgetattr(keys)
    tty.setcbreak(keys)
    unguarded(sys.stdout).write(ALTERNATE)
    try:
        yield
    finally:
        unguarded(sys.stdout).write(USUAL)
        sys.stdout.flush()
        termios.tcsetattr(keys, termios.TCSADRAIN, before)


def _draw(title: str, before: RunSample, now: RunSample, pattern: str | None) -> None:
    """Draw the table over the previous table, so that nothing flickers. A last line counts the rows that do not fit."""
    size = shutil.get_terminal_size()
    try:
        picture = between(before, now, pattern)
    except UserError:  # the last matching node has just been removed
        picture = Picture([], f"no node matches {pattern!r} any more")
    columns = size.columns - 1
    head = f"{title}  {time.strftime('%H:%M:%S')}  q ends it"
    above = [*terminal.wrapped(harmless(head), columns), *terminal.wrapped(harmless(picture.sums), columns)]
    lines = list(terminal.fitted(COLUMNS, [[*map(harmless, row)] for row in _cells(picture.rows)], columns))
    available = max(size.lines - len(above) - 1, 2)
    if len(lines) > available:
        lines[available - 1 :] = [f"... {len(lines) - available + 1} more; choose some with -n PATTERN"[:columns]]
    shown = [*above, *lines]
    unguarded(sys.stdout).write(HOME + "".join(f"{line}{REST_OF_LINE}\r\n" for line in shown) + REST_OF_SCREEN)
    sys.stdout.flush()
