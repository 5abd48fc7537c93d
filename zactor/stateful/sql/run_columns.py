"""A run as a row of SQL. Only the header and both ends of the history are decoded, and only if the query needs them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta

from msgspec import Raw

from zactor.stateful.entities.rows import table_prefix, table_rows
from zactor.stateful.sql.scans.messages import ClassOutline
from zactor.stateful.sql.scans.pages import PageWriter, TableRows, split_attributes
from zactor.stateful.workflows.arrivals import BeginArrival, read_arrival
from zactor.stateful.workflows.history import (
    ARRIVALS,
    DONE,
    FAILING,
    HEADER,
    HISTORY,
    QUEUED,
    SIGNALS,
    STARTED,
    read_header,
    read_turn,
)
from zactor.stateful.workflows.queued_steps import limit_in
from zactor.stateful.workflows.run_status import status_of
from zactor.values.secrets.secret import BLANK, Secret, texts_of_secrets
from zactor.values.storing.stored import dumps, loads
from zactor.values.wire.codec import decode_any

_FROM_THE_HISTORY = ("line", "waits_for", "updated", "message", "result", "error")
OF_TROUBLE = ("attempt", "last_error", "next_attempt", "is_cancelled")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def is_run(content: bytes) -> bool:
    """Return whether these encoded attributes are those of a run."""
    names = split_attributes(content)
    return HEADER in names and (HISTORY in names or SIGNALS in names)


class WorkflowColumns:
    """Shows each run of a workflow as a row with fixed columns. Implements `RunColumns`."""

    outline = ClassOutline(
        columns=(
            "status",
            "line",
            "waits_for",
            "started",
            "updated",
            "ended",
            "message",
            "result",
            "error",
            *OF_TROUBLE,
        )
    )

    def add(
        self, writer: PageWriter, key: str, shared_id: bytes, content: bytes, rows_of: Callable[[str], TableRows], /
    ) -> None:
        """Add a run to a page."""
        attributes = split_attributes(content)
        if HEADER not in attributes:
            return
        header = read_header(decode_any(attributes[HEADER]))
        rows = rows_of(key) if any(map(writer.wants, _FROM_THE_HISTORY)) else ()
        history = _table(attributes.get(HISTORY), rows)
        last = read_turn(history[len(history) - 1]) if history else None
        limit = min((limit_in(str(row)) for row in _table(attributes.get(QUEUED), rows).values()), default="")
        status = status_of(header, last, limit, decode_any(attributes[FAILING]) if FAILING in attributes else None)
        values: dict[str, object] = dict.fromkeys(self.outline.columns)
        values["status"] = status.status or "not started"
        values["line"] = status.place or None
        values["waits_for"] = status.waits_for or None
        values["attempt"] = status.attempt or None
        values["last_error"] = status.last_error or None
        values["is_cancelled"] = status.is_cancelled
        arrivals = _table(attributes.get(ARRIVALS), rows).values()
        if status.error and writer.wants("error"):
            values["error"] = _masked(status.error, (*history.values(), *arrivals))
        times = {"started": header.started_ns, "updated": last.at_ns if last else 0, "ended": header.ended_ns}
        times["next_attempt"] = status.next_attempt_ns
        for name, at_ns in times.items():
            if at_ns and writer.wants(name):
                values[name] = Raw(dumps(_EPOCH + timedelta(microseconds=at_ns // 1000)))
        if history and writer.wants("message") and (first := read_turn(history[0])).event == STARTED:
            values["message"] = Raw(first.body)
        if not history:  # the run was parked in its first turn
            for arrival in map(read_arrival, arrivals):
                if isinstance(arrival, BeginArrival):
                    values["message"] = Raw(arrival.body)
        if last is not None and status.status == DONE:
            values["result"] = Raw(last.outcome)
        writer.add_values(key, shared_id, values)


def _masked(error: str, rows: Iterable[bytes]) -> str:
    """Mask the secrets of a run in its error. A process knows only recent secrets, and a simulation knows none."""
    for text in sorted((text for row in rows for text in texts_of_secrets(row)), key=len, reverse=True):
        error = error.replace(text, BLANK)
    return Secret.masked(error)


def _table(attribute: Raw | None, rows: TableRows) -> dict[object, bytes]:
    if attribute is None or not rows:
        return {}
    prefix = loads(bytes(attribute), table_prefix)
    return {decode_any(row.key): decode_any(row.value) for row in table_rows(rows, prefix)}
