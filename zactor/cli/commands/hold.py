"""`hold list` and `hold release`: the commands for a topology that `up --hold` has started."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import AsyncIterator

import typer

from zactor.cli.apply import ask_launcher_of, exit_code, print_outcome
from zactor.cli.client import TopologyClient, run
from zactor.cli.common import (
    DEFAULT_TIMEOUT,
    FAILED,
    OK,
    JsonOption,
    NodeOption,
    StopTimeoutOption,
    TimeoutOption,
    find_running,
    print_json,
    print_table,
    say,
    seconds,
    with_stops,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.errors import Failure, UserError
from zactor.launchers.backup.hold import DUE_WORK, ON_HOLD, DueWork, is_held
from zactor.launchers.control import ReleaseHold
from zactor.live.home.folders import Home, command_name
from zactor.topology.model import NodeSpec, is_like
from zactor.values.texts.phrases import counted

app = Commands(no_args_is_help=True)

LIMIT_KIND = "entities.limit"

ROWS_MAX = 200
"""The most rows of one node in the table. The counts, and `--json`, have all."""


@app.callback()
def hold() -> None:
    """List and release the work that waits after a start with `up --hold`."""


@app.command("list")
def list_(
    node: NodeOption = None, as_json: JsonOption = False, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """List the work that `hold release` would start now.

    The list has the timers, schedules and workflow runs that are due, the unfinished steps, the messages that wait to
    be sent, and the nodes that would start. It cannot show what their handlers will do next.
    """
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> int:
        _check_held(client.home)
        rows: list[DueWork] = []
        counts: Counter[str] = Counter()
        code = OK
        for spec in (each for each in client.topology.nodes.values() if is_like(each.name, node)):
            shown_max = len(rows) + ROWS_MAX
            try:
                async for each in _due_work(client, spec, timeout_s):
                    counts[each.sort] += 1
                    if as_json:
                        print_json(each)
                    elif len(rows) < shown_max:
                        rows.append(each)
            except Failure as problem:
                say(f"cannot list all the waiting work of {spec.name}: {problem}")
                code = FAILED
        if not as_json:
            _print(rows, counts, client.home)
        return code

    run(work, *flags)


async def _due_work(client: TopologyClient, spec: NodeSpec, timeout_s: float) -> AsyncIterator[DueWork]:
    if spec.kind == LIMIT_KIND:  # its only timer forgets dead workers, which is no work of the user
        return
    if spec.has_durable_state:
        for address in spec.addresses():
            async for each in DUE_WORK.get("the work of a durable node")(client, address, timeout_s):
                yield each
        return
    for process in client.topology.processes:
        for instance in process.instances:
            # A node that `zactor stop` has named during the hold stays stopped at the release.
            if instance.node == spec.name and client.book.stopped.get(instance.name) == ON_HOLD:
                yield DueWork(instance.name, "start", instance.kind)


def _print(rows: list[DueWork], counts: Counter[str], home: Home) -> None:
    if rows:
        cells = [(each.address, each.sort, each.name, each.to, _time_of(each.due_ns)) for each in rows]
        print_table(("WHERE", "WHAT", "NAME", "TO", "DUE"), cells)
    summary = ", ".join(counted(count, sort) for sort, count in counts.items())
    typer.echo(f"{summary or 'nothing is due'}; end the hold with: {command_name()} hold release{home.rehearsal_flag}")
    if counts.total() > len(rows):
        say(f"the table has only {ROWS_MAX} rows of each node; --json lists all")


def _time_of(due_ns: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(due_ns // 10**9)) if due_ns else ""


@app.command()
def release(timeout: StopTimeoutOption = None, flags: TopologyFlags = ONLY) -> None:
    """End the hold, and start the work that `hold list` shows.

    Your web apps and non-durable actors start, and the processes with durable nodes restart.
    """
    home, lock = find_running(*flags)
    _check_held(home)
    timeout_s = seconds(timeout) if timeout else with_stops(seconds(DEFAULT_TIMEOUT), home.read_run(lock.run))
    outcome = ask_launcher_of(home, lock, ReleaseHold(timeout_s))
    print_outcome(outcome)
    if is_held(home):
        say(
            f"{home.name} is released only in part, and its next start would be held; fix the errors above, and "
            "release again"
        )
        raise typer.Exit(exit_code(outcome) or FAILED)
    typer.echo(f"{home.name}: released")
    raise typer.Exit(exit_code(outcome))


def _check_held(home: Home) -> None:
    if not is_held(home):
        raise UserError(
            f"the topology {home.name} is not on hold (paused). This command works only after a start with: "
            f"{command_name()} up --hold"
        )
