"""Counters of a running topology as Prometheus reads them: `up --metrics PORT` serves them, on this computer alone.

The text is Prometheus's exposition format 0.0.4 (prometheus.io/docs/instrumenting/exposition_formats), names and units
are by its conventions: seconds, bytes, `_total` for what only grows. Each request asks all processes, so nothing is
kept and nothing is counted twice; what a process counted begins at 0 again when it is started again.
"""

from __future__ import annotations

import hmac
import itertools
import socket
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from http import HTTPStatus
from typing import Any, NamedTuple

from zactor.cli.client import TopologyClient
from zactor.clients.node_states import states
from zactor.errors import UserError, ZactorError
from zactor.home.folders import Home
from zactor.kernel.metrics import BOUNDS
from zactor.live import http as status

LOOPBACK = "127.0.0.1"
PATH = status.METRICS
CONNECTIONS_MAX = status.CONNECTIONS_MAX


class Metric(NamedTuple):
    """A line of HELP and TYPE, and how its samples are found: labels beside topology, and the value."""

    name: str
    type: str
    help: str
    samples: Iterable[tuple[Mapping[str, str], float]]


def exposition(topology: str, rows: Iterable[Mapping[str, Any]], answers: Iterable[Mapping[str, Any]]) -> str:
    """All metrics, from what `zactor.cli.commands.ps.states` found."""
    lines, answers = [], list(answers)
    for metric in (*_metrics(list(rows), answers), *_own(answers)):
        if metric.type:  # else these are further series of the histogram before
            lines.append(f"# HELP {metric.name} {metric.help}")
            lines.append(f"# TYPE {metric.name} {metric.type}")
        lines += [f"{metric.name}{_labels({'topology': topology, **own})} {value}" for own, value in metric.samples]
    return "\n".join(lines) + "\n"


Value = Callable[[Mapping[str, Any]], float]

OF_NODES: tuple[tuple[str, str, str, Value], ...] = (
    (
        "zactor_messages_handled_total",
        "counter",
        "Messages, answers and timers that a node has handled.",
        lambda actor: actor["handled"],
    ),
    ("zactor_handler_seconds_total", "counter", "Time in a node's turns.", lambda actor: actor["busy_ns"] / 1e9),
    ("zactor_mailbox_messages", "gauge", "Messages that wait in a mailbox.", lambda actor: actor["mailbox"]),
    (
        "zactor_restarts_total",
        "counter",
        "Times that a node was made again after a failure, within its process.",
        lambda actor: actor["restarts"],
    ),
)
"""Name, type, help and value of what is told of each node, by its row of inspection."""

OF_PROCESSES: tuple[tuple[str, str, str, Value], ...] = (
    ("zactor_messages_sent_total", "counter", "Messages sent by a process.", lambda about: about["books"]["sent"]),
    (
        "zactor_messages_received_total",
        "counter",
        "Messages that came to a process from others.",
        lambda about: about["books"]["received"],
    ),
    (
        "zactor_received_bytes_total",
        "counter",
        "Bytes of frames from other processes.",
        lambda about: about["bytes_received"],
    ),
    (
        "zactor_busy_seconds_total",
        "counter",
        "Time in which a process handled something.",
        lambda about: about["busy_ns"] / 1e9,
    ),
    ("zactor_late_seconds", "gauge", "How late a process's loop is.", lambda about: about["late_ms"] / 1e3),
)
"""The same of each process, by what it says of itself."""

OF_SHARDS: tuple[tuple[str, str, Value], ...] = (
    ("zactor_shards_led", "Shards that a process of a node leads.", lambda row: row["entities"]["shards"]),
    ("zactor_entities_active", "Entities in the memory of a process.", lambda row: row["entities"]["active"]),
    ("zactor_entities_stored", "Entities in the shards that a process leads.", lambda row: row["entities"]["stored"]),
    ("zactor_shard_messages_parked", "Parked messages in those shards.", lambda row: row.get("set_aside", 0)),
    ("zactor_workflows_waiting", "Runs in those shards that wait.", lambda row: row["entities"].get("waiting", 0)),
)
"""The gauges of each process of a node with keys or copies. No metric has the key of an entity."""

OF_LIMITS = {
    "permits": "Permits of a limit that attempts have.",
    "waiting": "Steps that wait for a permit of a limit.",
    "keys": "Keys that a limit remembers.",
}


def _metrics(rows: list[Mapping[str, Any]], answers: list[Mapping[str, Any]]) -> Iterator[Metric]:
    processes = [({"process": about["process"]}, about) for about in answers if "process" in about]
    found = {actor["name"]: actor for _, about in processes for actor in about["actors"]}
    nodes = [({"node": row["node"], "process": row["process"]}, row) for row in rows]
    ready = [(labels, int(row["state"] == "ready")) for labels, row in nodes]
    yield Metric("zactor_node_ready", "gauge", "Whether a node is ready: 1, or else 0.", ready)
    for name, kind, about_it, value in OF_NODES:
        known = [(labels, found[row["node"]]) for labels, row in nodes if row["node"] in found]
        yield Metric(name, kind, about_it, [(labels, value(actor)) for labels, actor in known])
    sharded = [(labels, row) for labels, row in nodes if "entities" in row]
    for name, about_it, value in OF_SHARDS:
        yield Metric(name, "gauge", about_it, [(labels, value(row)) for labels, row in sharded])
    limits = [(labels, row["limit"]) for labels, row in nodes if "limit" in row]
    for name, about_it in OF_LIMITS.items():
        yield Metric(f"zactor_limit_{name}", "gauge", about_it, [(labels, counts[name]) for labels, counts in limits])
    again = {row["process"]: row["process_restarts"] for row in rows}
    starts = [({"process": process}, count) for process, count in again.items()]
    yield Metric("zactor_process_restarts_total", "counter", "Times that a process was started again.", starts)
    for name, kind, about_it, value in OF_PROCESSES:
        yield Metric(name, kind, about_it, [(labels, value(about)) for labels, about in processes])
    dead = [
        (labels | {"reason": reason}, count)
        for labels, about in processes
        for reason, count in sorted(about["dead_letters"].items())
    ]
    yield Metric("zactor_dead_letters_total", "counter", "Messages that nobody handled, by reason.", dead)


def _own(answers: Iterable[Mapping[str, Any]]) -> Iterator[Metric]:
    """Yield the warnings, counters and histograms of nodes."""
    warnings, counts, observed = [], [], []
    for about in answers:
        for actor in about.get("actors", ()):
            labels, measures = {"node": actor["name"], "process": about["process"]}, actor.get("measures", {})
            warnings += [(labels | {"warning": name}, 1) for name in actor.get("warnings", ())]
            counts += [(labels | {"name": name}, total) for name, total in measures.get("counts", {}).items()]
            observed += [(labels | {"name": name}, each) for name, each in measures.get("observed", {}).items()]
    yield Metric("zactor_warning", "gauge", "An early warning of a node: 1 while it lasts.", warnings)
    yield Metric("zactor_counted_total", "counter", "A node's own counters.", counts)
    yield Metric("zactor_observed", "histogram", "A node's own histograms.", [])
    bounds = [*map(str, BOUNDS[:-1]), "+Inf"]
    for labels, each in observed:
        below = zip(bounds, itertools.accumulate(each["buckets"]), strict=True)
        yield Metric("zactor_observed_bucket", "", "", [(labels | {"le": bound}, count) for bound, count in below])
        yield Metric("zactor_observed_sum", "", "", [(labels, each["sum"])])
        yield Metric("zactor_observed_count", "", "", [(labels, sum(each["buckets"]))])


def _labels(labels: Mapping[str, str]) -> str:
    return "{" + ",".join(f'{name}="{_escaped(value)}"' for name, value in labels.items()) + "}"


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


# --- the port
async def while_serving(port: int | None, home: Home, work: Callable[[], Coroutine[Any, Any, int]]) -> int:
    """Serve counters at a port of loopback while `work` is done, and return what it does; no port: only do it.

    Raises UserError for a port that cannot be had.
    """
    if port is None:
        return await work()
    async with status.serving(bound(port), answering(home)):
        return await work()


def bound(port: int) -> socket.socket:
    """A socket at a port of loopback. Raises UserError when it cannot be had."""
    made = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.bind((LOOPBACK, port))
    except OSError as problem:
        made.close()
        reason = (problem.strerror or str(problem)).lower()
        raise UserError(f"--metrics {port}: {LOOPBACK}:{port} cannot be had: {reason}; choose another port") from None
    return made


def answering(home: Home, token: str | None = None) -> status.Answer:
    """Return the answers of a launcher. With a `token`, a request without it gets only `/health`."""

    async def answer(path: str, shown: str) -> status.Reply:
        if path == status.HEALTH:
            return status.verdict("")
        if path not in (PATH, status.READY):
            return HTTPStatus.NOT_FOUND, f"the counters are at {PATH}\n"
        if token is not None and not (shown and hmac.compare_digest(token.encode(), shown.encode())):
            return HTTPStatus.FORBIDDEN, "send the token of the topology's Secret: Authorization: Bearer TOKEN\n"
        try:
            async with TopologyClient(home) as client:
                rows, answers = await states(client)
        except (ZactorError, OSError) as problem:  # it is starting, or stopping
            return status.verdict(str(problem))
        if path == PATH:
            return HTTPStatus.OK, exposition(home.name, rows, answers)
        return status.verdict("\n".join(f"{row['node']}: {row['state']}" for row in rows if row["state"] != "ready"))

    return answer
