"""The activity of a running topology between two samples, for `zactor top`: rates, mailboxes, CPU and memory."""

from __future__ import annotations

from collections import defaultdict

import msgspec

from zactor.clients.node_states import NodeRow, actor_in
from zactor.errors import UserError
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.kernel.formats.reports import ActorReport, HistogramReport, MeasuresReport, ProcessInspection, UsageReport
from zactor.kernel.metrics import quantile
from zactor.topology.model import is_like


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
