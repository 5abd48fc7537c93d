"""`logs`: what the processes of a run wrote, in one order."""

from __future__ import annotations

import fnmatch
import functools
import sys
import time
from datetime import datetime, timedelta
from datetime import time as clock
from typing import Annotated, Any

import typer
from structlog.dev import Column, ConsoleRenderer, KeyValueColumnFormatter, LogLevelColumnFormatter

from zactor.cli.common import (
    DirOption,
    JsonOption,
    NodeOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    clock_of,
    print_json,
    say,
    to_json,
    with_units,
)
from zactor.cli.runs import fetch_hosts, home_and_run
from zactor.cli.screen import BOLD, CYAN, DIM, GREEN, RED, YELLOW, has_colours
from zactor.debug.runlog import Log, time_ns
from zactor.errors import UserError
from zactor.kernel.events import STAMPS
from zactor.live.logs import PRINTED
from zactor.text import harmless
from zactor.units import parse_duration

app = typer.Typer()

FOLLOW_S = 0.1

LEVELS = ("debug", "info", "warning", "error")


@app.command()
def logs(
    topology: TopologyOption = None,
    run: RunOption = "latest",
    node: NodeOption = None,
    level: Annotated[str, typer.Option("--level", metavar="LEVEL", help="Only this level and above it.")] = LEVELS[0],
    since: SinceOption = None,
    until: UntilOption = None,
    follow: Annotated[bool, typer.Option("-f", "--follow", help="Go on as lines are written.")] = False,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Show what the nodes of a run have logged and printed."""
    if level not in LEVELS:
        raise UserError(f"--level takes {', '.join(LEVELS)}, not {level!r}")
    home, where = home_and_run(topology, folder, run, only_logs=True)
    wanted = LEVELS[LEVELS.index(level) :]
    with Log(where) as log:
        first_ns, last_ns = span_of(since, until)
        day = datetime.now().date()  # of the line before
        while True:
            for event in log.read(is_last=not follow):
                at_ns = time_ns(event)
                if not first_ns <= at_ns <= last_ns or event.get("level", level) not in wanted:
                    continue
                if node is not None and not fnmatch.fnmatch(_node_of(event), node):
                    continue
                if not as_json and (today := datetime.fromtimestamp(at_ns / 1e9).date()) != day:
                    day = today
                    sys.stdout.write(f"--- {day}\n")
                show_event(event, as_json)
            if not follow:
                break
            sys.stdout.flush()
            time.sleep(FOLLOW_S)
            if home is not None:
                fetch_hosts(home, where, only_logs=True)
        for name in log.unfinished():
            say(f"{where / name}: its last line is not finished, and was left out")


def span_of(since: str | None, until: str | None) -> tuple[int, int]:
    """The first and the last moment that `--since` and `--until` select, in nanoseconds since 1970."""
    first_ns = 0 if since is None else moment_ns(since)
    last_ns = sys.maxsize if until is None else moment_ns(until)
    if first_ns > last_ns:
        raise UserError(f"--since {since} is later than --until {until}")
    return first_ns, last_ns


def moment_ns(written: str, step_ns: int = 1_000_000) -> int:
    """Nanoseconds since 1970 of a date with a time, of `10:15:00.5` (the latest such time) or of `5m` (ago)."""
    try:
        return time.time_ns() - parse_duration(written)
    except UserError:
        pass
    try:
        if "-" in written:
            found = datetime.fromisoformat(written).astimezone()
        else:
            now = datetime.now().astimezone()
            found = datetime.combine(now, clock.fromisoformat(written)).astimezone()
            if found > now:  # today's is still to come
                found = datetime.combine(now - timedelta(days=1), clock.fromisoformat(written)).astimezone()
    except ValueError:
        forms = "a time such as 10:15:00 or 2026-11-23T10:15:00, or 5m for five minutes ago"
        raise UserError(f"expected {forms}, found {written!r}") from None
    return round(found.timestamp() * (10**9 // step_ns)) * step_ns


HIDDEN = STAMPS | {"process", "true_ns"}
"""Fields that only `--json` shows."""

LEVEL_STYLES = {"debug": DIM, "info": GREEN, "warning": YELLOW, "error": RED}


@functools.cache
def _renderer() -> ConsoleRenderer:
    """Time, node, level, event, fields; in colour on a terminal, unless `NO_COLOR` is set."""
    colour = has_colours()

    def style(code: str) -> str:
        return code if colour else ""

    def column(code: str, width: int = 0) -> KeyValueColumnFormatter:
        return KeyValueColumnFormatter(
            None, style(code), style("\033[0m"), value_repr=lambda value: harmless(str(value)), width=width
        )

    fields = KeyValueColumnFormatter(style(CYAN), "", style("\033[0m"), value_repr=_plain)
    levels = {level: style(code) for level, code in LEVEL_STYLES.items()}
    columns = [
        Column("", fields),
        Column("clock", column(DIM)),
        Column("node", column("", width=12)),
        Column("level", LogLevelColumnFormatter(levels, reset_style=style("\033[0m"))),
        Column("event", column(BOLD)),
    ]
    return ConsoleRenderer(columns=columns, sort_keys=False)


def _node_of(event: dict[str, Any]) -> str:
    """The node that logged an event, or the process where no node did."""
    return event.get("node") or event.get("process") or ""


def show_event(event: dict[str, Any], as_json: bool) -> None:
    """Write one event of a log, as a line for people or as JSON."""
    if as_json:
        print_json({"at_ns": time_ns(event)} | event)
        return
    shown = {key: value for key, value in event.items() if key not in HIDDEN}
    shown |= {"clock": clock_of(time_ns(event)), "node": _node_of(event)}
    if event.get("event") == PRINTED:
        shown.pop("goes_on", None)
        shown["event"] = shown.pop("text", "")
    traceback = shown.pop("traceback", None)
    sys.stdout.write(_renderer()(None, "", with_units(shown)).rstrip() + "\n")
    if traceback:
        sys.stdout.write("".join(f"    {harmless(line)}\n" for line in str(traceback).splitlines()))


def _plain(value: Any) -> str:
    if isinstance(value, str) and value and not any(letter in value for letter in ' "=\n'):
        return harmless(value)
    return harmless(to_json(value))
