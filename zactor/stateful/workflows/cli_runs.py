"""Counts, lists and shows the runs of workflows, for `state list` and `workflow list`."""

from __future__ import annotations

import contextlib
import heapq
import time
from collections import Counter
from collections.abc import Collection
from operator import itemgetter
from typing import Any, NamedTuple

import msgspec
import typer

from zactor.cli.client import TopologyClient
from zactor.cli.common import print_json, print_table, say
from zactor.errors import Refused, UserError
from zactor.logs.reading.runlog import moment
from zactor.stateful.checks.waiting_runs import is_workflow as is_workflow
from zactor.stateful.checks.waiting_runs import stored_runs
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.workflows.history import PARKED, RUNNING
from zactor.stateful.workflows.messages import ResumeRun, RunStatus
from zactor.stateful.workflows.run_filter import STATUSES as STATUSES
from zactor.stateful.workflows.run_filter import RunSelection, find_runs, say_cut_errors
from zactor.values.texts.text import one_line

SHOWN_LENGTH_MAX = 1000
"""The most characters of an error in the line of a run."""


class _RunGroup(NamedTuple):
    status: str
    place: str
    waits_for: str


async def count_runs(
    client: TopologyClient, node: str, prefix: str, timeout_s: float, damage: list[str]
) -> list[dict[str, Any]]:
    """Count the runs by status and by the line where they wait: parked groups first, then running groups.

    Each group has the key of an example, and a parked group also has that example's `error`.
    """
    counts: Counter[_RunGroup] = Counter()
    examples: dict[_RunGroup, dict[str, str]] = {}
    async for runs in stored_runs(client, node, timeout_s, damage):
        for run in runs:
            if not run.key.startswith(prefix):
                continue
            status = run.status()
            group = _RunGroup(status.status or "not started", status.place, status.waits_for)
            counts[group] += 1
            if group not in examples or run.key < examples[group]["example"]:
                examples[group] = {"example": run.key}
                if group.status == PARKED:
                    examples[group]["error"] = status.error
    groups = sorted(counts, key=lambda group: (group.status != PARKED, group.status != RUNNING, -counts[group], group))
    return [{"runs": counts[group], **group._asdict(), **examples[group]} for group in groups]


def show_counts(counts: list[dict[str, Any]], *, as_json: bool) -> None:
    """Print the result of `count_runs`."""
    if as_json:
        for each in counts:
            print_json(each)
    else:
        columns = "runs", "status", "place", "waits_for", "example"
        lines = ([one_line(str(each[name])) or "-" for name in columns] for each in counts)
        print_table(("RUNS", "STATUS", "LINE", "WAITS FOR", "EXAMPLE"), lines)
        for each in counts:
            if "error" in each:
                print(one_line(f"{each['example']} is parked at {each['place']}: {_shortened(each['error'])}"))


async def keys_of_runs(
    client: TopologyClient, node: str, status: str, timeout_s: float, damage: list[str]
) -> list[str]:
    """Return the sorted keys of the runs that have a status."""
    if not is_workflow(client, node):
        raise UserError(f"--status is for workflows, and {node[:80]!r} is not one")
    pages = stored_runs(client, node, timeout_s, damage)
    return sorted([run.key async for runs in pages for run in runs if run.header.status == status])


async def statuses_of_runs(
    client: TopologyClient, node: str, wanted: RunSelection, limit: int, timeout_s: float, damage: list[str]
) -> tuple[list[tuple[str, RunStatus]], int]:
    """Return address and status of the first `limit` runs that fit, in the order of keys; and how many fit in all."""
    by_sql: set[tuple[str, int]] | None = None
    if wanted.sql:
        by_sql = {(run.address, run.started_us) for run in await find_runs(client, node, wanted, timeout_s)}
    found: list[tuple[str, RunStatus]] = []
    count = 0
    cut_count = 0
    async for runs in stored_runs(client, node, timeout_s, damage):
        for run in runs:
            address = f"{node}:{run.key}"
            if run.header.status not in wanted.statuses or not run.key.startswith(wanted.prefix):
                continue  # before its history is decoded
            if by_sql is not None and (address, run.header.started_ns // 1000) not in by_sql:
                continue
            if wanted.fits(run.key, status := run.status()):
                found.append((address, status))
                count += 1
            elif wanted.may_fit(run.key, status):
                cut_count += 1
        if len(found) > 2 * limit:
            found = heapq.nsmallest(limit, found, key=itemgetter(0))
    say_cut_errors(node, cut_count)
    return sorted(found, key=itemgetter(0))[:limit], count


def show_run(address: str, found: RunStatus, *, as_json: bool) -> None:
    """Print the line of a run."""
    if as_json:
        fields = msgspec.to_builtins(found)
        print_json({"run": address} | {name: each for name, each in fields.items() if each is not None})
        return
    line = f"{address}: {found.status}"
    if found.is_cancelled and found.status in (RUNNING, PARKED):
        line += " and cancelled"
    if found.waits_for:
        line += f", waits for `{found.waits_for}`"
    if found.place:
        line += f" at {found.place}"
    if found.error:
        line += f": {_shortened(found.error.removeprefix('Refused: '))}"
    if found.attempt:
        is_ahead = found.next_attempt_ns > time.time_ns()
        when = f"is due at {moment(found.next_attempt_ns)}" if is_ahead else "runs, or waits for its turn"
        line += f"; attempt {found.attempt} {when}, after {_shortened(found.last_error)}"
    typer.echo(one_line(line))


def _shortened(error: str) -> str:
    """Return both ends of a long error, since the cause often comes last. `--json` has the whole."""
    half = SHOWN_LENGTH_MAX // 2
    return error if len(error) <= SHOWN_LENGTH_MAX else f"{error[:half]} ... {error[-half:]}"


def say_no_match(nodes: Collection[str], statuses: Collection[str], wanted: RunSelection) -> None:
    """Say that a command has found no run."""
    words = ["between two attempts" if each == RUNNING and wanted.only_failing else each for each in statuses]
    parts = [] if len(statuses) == len(STATUSES) else [f"is {' or '.join(words)}"]
    if wanted._replace(statuses=STATUSES, is_given=False, only_failing=False) != RunSelection():
        parts.append("fits the filter")
    say(f"no run of {', '.join(nodes) or 'any workflow'} {' and '.join(parts)}")


async def refuse_drop(client: TopologyClient, parked: str, timeout_s: float) -> None:
    """Raise `Refused` if a parked message stands for a parked run. A retry of the run needs the message."""
    for each in await client.ask(parked, ListAside(), timeout_s):
        if (each.id, each.message) == (parked, ResumeRun.__name__):
            with contextlib.suppress(NoSuchEntity):
                if (await client.status(each.target, timeout_s)).status == PARKED:
                    hint = (
                        f"resume the run with `zactor lost retry {parked}`, or delete the run with `zactor state erase"
                    )
                    raise Refused(
                        f"cannot drop {parked}: it is a parked run of a workflow (suspended "
                        f"after a failure), and not a message; {hint} {one_line(each.target)}`"
                    )
