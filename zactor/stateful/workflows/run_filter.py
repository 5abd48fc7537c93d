"""The filter of `workflow list`, `cancel` and `retry`, and the search for the runs that fit it."""

from __future__ import annotations

import warnings
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from zactor.cli.client import TopologyClient
from zactor.cli.common import say
from zactor.cli.parsing.selection import RunTimes, TimeSpan
from zactor.errors import UserError
from zactor.stateful.durable.stored_errors import CUT, TEXT_LENGTH_MAX
from zactor.stateful.workflows.failed_attempts import ERROR_LENGTH_MAX as ATTEMPT_LENGTH_MAX
from zactor.stateful.workflows.history import ENDED, PARKED, RUNNING
from zactor.stateful.workflows.messages import RunStatus
from zactor.stateful.workflows.run_state import ERROR_LENGTH_MAX

STATUSES = (RUNNING, PARKED, *ENDED)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_NO_RUN = Path("/dev/null/no run")  # no folder has this path, so times count from now


class FoundRun(NamedTuple):
    """A run that fits a filter. Its start tells it from a later run of the same key."""

    address: str
    started_us: int
    status: str


class RunSelection(NamedTuple):
    """The conditions that a run has to meet, all together. `started` is the span in which the run has started."""

    statuses: Collection[str] = STATUSES
    prefix: str = ""
    error: str = ""  # in the form of `casefold`
    started: TimeSpan = TimeSpan()
    sql: str = ""
    is_given: bool = False  # the user has given at least one flag of the filter
    only_failing: bool = False
    """Whether a running run has to have a step that is tried again. Only `find_runs` looks at this."""

    def fits(self, key: str, status: RunStatus) -> bool:
        """Return whether a run meets all conditions but `sql`."""
        has_error = (
            not self.error or self.error in status.error.casefold() or self.error in status.last_error.casefold()
        )
        return has_error and self._fits_but_for_error(key, status)

    def may_fit(self, key: str, status: RunStatus) -> bool:
        """Return whether a run that does not fit might do so, if the end of its error were known."""
        # A stored error may be cut at these lengths, without a mark.
        has_old_length = len(status.last_error) == ATTEMPT_LENGTH_MAX or len(status.error) == ERROR_LENGTH_MAX
        is_cut = has_old_length or status.error.endswith(CUT) or status.last_error.endswith(CUT)
        return is_cut and self._fits_but_for_error(key, status)

    def _fits_but_for_error(self, key: str, status: RunStatus) -> bool:
        return status.status in self.statuses and key.startswith(self.prefix) and self.started.has(status.started_ns)


def say_cut_errors(node: str, count: int) -> None:
    """Say that `--error` could not judge some runs."""
    if count:
        because = f"the text has over {TEXT_LENGTH_MAX:,} characters, or an older zactor stored it"
        say(
            f"--error may have missed runs of {node}: for {count:,} of the runs, only a part of the error text"
            f" was searched, because {because}"
        )


def selection_of(
    status: str | None,
    prefix: str | None,
    error: str | None,
    since: str | None,
    until: str | None,
    sql: str | None,
    *,
    will_act: bool = False,
) -> RunSelection:
    """Check the flags of a filter, for a command that lists runs or `will_act` on them. Raises `UserError`."""
    if status not in (None, "all", *STATUSES):
        raise UserError(f"--status is {status!r}; expected {', '.join(STATUSES)} or all")
    for flag, text in (("--error", error), ("--sql", sql), ("--prefix", prefix if will_act else None)):
        if text is not None and not text.strip():  # an unset variable of the shell must not select all runs
            raise UserError(f"{flag} is empty; give it a text, or leave it out")
    statuses = STATUSES if status is None or status == "all" else (status,)
    is_given = statuses != STATUSES or any((prefix, error, since, until, sql))
    started = RunTimes(_NO_RUN).span(since, until)
    return RunSelection(statuses, prefix or "", (error or "").casefold(), started, sql or "", is_given)


async def find_runs(
    client: TopologyClient, node: str, wanted: RunSelection, timeout_s: float, *, will_act: bool = False
) -> list[FoundRun]:
    """Return the runs of a node that fit, the oldest first. The scan is that of SQL, which leaves room for calls.

    With `will_act`, a warning of SQL raises `UserError`: with a mistyped field, `is not` is true for all runs.
    """
    errors = "error, last_error" if wanted.error else "null, null"
    statuses = ", ".join(f"'{each}'" for each in wanted.statuses)
    condition = f" and (\n{wanted.sql}\n)" if wanted.sql else ""  # the line breaks end a comment
    if wanted.only_failing:
        condition += f" and (status != '{RUNNING}' or attempt > 0)"
    sql = f'select key, status, started, {errors} from "{node}" where status in ({statuses}){condition}'  # noqa: S608
    found = []
    cut_count = 0
    rows, is_doubted = await _rows(client, sql, timeout_s)
    for key, status, started, error, last_error in rows:
        started_us = (started - _EPOCH) // timedelta(microseconds=1)
        run = RunStatus(status, "", "", 1000 * started_us, 0, error or "", last_error=last_error or "")
        if wanted.fits(key, run):
            found.append(FoundRun(f"{node}:{key}", started_us, status))
        elif wanted.may_fit(key, run):
            cut_count += 1
    say_cut_errors(node, cut_count)
    if will_act and wanted.sql and is_doubted and found:
        ways = (
            "correct the condition. If it is already right, list the runs with --dry-run, and pass their addresses as "
            "arguments"
        )
        raise UserError(f"nothing was changed, because --sql caused a warning and may select the wrong runs: {ways}")
    return sorted(found, key=lambda run: (run.started_us, run.address))


async def _rows(client: TopologyClient, sql: str, timeout_s: float) -> tuple[list[Any], bool]:
    """Say the warnings of a query. Return its rows, and whether it has warnings."""
    with warnings.catch_warnings(action="ignore"):  # the result has them, too
        result = await client.query(sql, timeout_s=timeout_s)
    for text in result.warnings:
        say(text)
    return list(result), bool(result.warnings)
