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
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any

import msgspec
import typer

from zactor.cli.client import TopologyClient, with_client
from zactor.cli.common import DirOption, JsonOption, NodeOption, TopologyOption, print_json, print_table, seconds
from zactor.cli.output import terminal
from zactor.clients.activity import Picture, RunSample, TopRow, between
from zactor.clients.node_states import reports_in, states
from zactor.errors import UserError
from zactor.system.terminal import takes_escapes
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


async def look(client: TopologyClient) -> RunSample:
    """Take a sample of the run, by asking every process."""
    rows, answers = await states(client)
    return RunSample(rows, {report["process"]: report for report in reports_in(answers)})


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
