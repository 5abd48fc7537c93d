"""Serves the metrics of a running topology to Prometheus, on loopback only: `up --metrics PORT`.

The text is Prometheus's exposition format 0.0.4 (prometheus.io/docs/instrumenting/exposition_formats). Names and units
follow its conventions: seconds, bytes, and `_total` for counters. Each request asks all processes, so nothing is stored
here. The counters of a process begin at 0 again when the process restarts.
"""

from __future__ import annotations

import hmac
import itertools
import math
import socket
from collections.abc import Callable, Container, Coroutine, Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from zactor.clients.node_states import NodeRow, ProcessAnswer, reports_in, states
from zactor.clients.topology_client import TopologyClient
from zactor.errors import UserError, ZactorError
from zactor.kernel.formats.reports import ActorReport, HistogramReport, LimitCounts, ProcessInspection
from zactor.kernel.metrics import BOUNDS, DURATION_BOUNDS
from zactor.launchers.backup.archive import save_age_s
from zactor.live.home import client_keys
from zactor.live.home.folders import Home
from zactor.live.monitoring import http as status
from zactor.servers.http.tokens import hash_of_token
from zactor.system.own_users import Gate, OwnUsers, no_gate
from zactor.topology.model import Topology
from zactor.values.texts.text import Say

LOOPBACK = "127.0.0.1"
PATH = status.METRICS
CONNECTIONS_MAX = status.CONNECTIONS_MAX


class Metric(NamedTuple):
    """A metric with its HELP and TYPE lines. Each sample is its labels, without `topology`, and its value."""

    name: str
    type: str
    help: str
    samples: Iterable[tuple[Mapping[str, str], float]]


def exposition(
    topology: str, rows: Iterable[NodeRow], answers: Iterable[ProcessAnswer], save_age_s: float = math.inf
) -> str:
    """Return the text of all metrics. `rows` and `answers` come from `zactor.clients.node_states.states`."""
    lines = []
    rows = list(rows)
    reports = reports_in(answers)
    about_age = "The age of the last complete backup; +Inf if none is known."
    age = Metric("zactor_save_age_seconds", "gauge", about_age, [({}, save_age_s)])
    for metric in (*_metrics(rows, reports), *_for_alerts(rows, reports), age, *_own(reports)):
        if metric.type:  # else these are further series of the histogram before
            lines.append(f"# HELP {metric.name} {metric.help}")
            lines.append(f"# TYPE {metric.name} {metric.type}")
        lines += [
            f"{metric.name}{_labels({'topology': topology, **own})} {_number(value)}" for own, value in metric.samples
        ]
    return "\n".join(lines) + "\n"


_Report = TypeVar("_Report")
Value = Callable[[_Report], float]

OF_NODES: tuple[tuple[str, str, str, Value[ActorReport]], ...] = (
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
        "Times that a node was restarted after a failure, within its process.",
        lambda actor: actor["restarts"],
    ),
)
"""Name, type and help of each metric of a node, and the function that reads its value from the node's inspection."""

OF_PROCESSES: tuple[tuple[str, str, str, Value[ProcessInspection]], ...] = (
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
"""The metrics of a process, in the form of `OF_NODES`."""

OF_USAGE = (
    ("zactor_process_cpu_seconds_total", "counter", "CPU time of a process, in all its threads.", "cpu_ns"),
    ("zactor_process_memory_bytes", "gauge", "Resident memory of a process, without mapped files.", "memory_bytes"),
    ("zactor_process_open_files", "gauge", "Files and sockets that a process has open.", "files"),
    ("zactor_process_open_files_max", "gauge", "The limit of a process's open files.", "files_max"),
    ("zactor_disk_free_bytes", "gauge", "Free space on the disk with a process's state.", "disk_free_bytes"),
)
"""Name, type and help of each metric of a process's usage, and its field in `UsageReport`."""

OF_SHARDS: tuple[tuple[str, str, Value[NodeRow]], ...] = (
    ("zactor_shards_led", "Shards that a process of a node leads.", lambda row: row["entities"]["shards"]),
    ("zactor_entities_active", "Entities in the memory of a process.", lambda row: row["entities"]["active"]),
    ("zactor_entities_stored", "Entities in the shards that a process leads.", lambda row: row["entities"]["stored"]),
    (
        "zactor_shard_messages_parked",
        "Parked messages (poison messages) in the shards that a process leads.",
        lambda row: row.get("set_aside", 0),
    ),
    (
        "zactor_workflows_waiting",
        "Waiting workflow runs in the shards that a process leads.",
        lambda row: row["entities"].get("waiting", 0),
    ),
)
"""The gauges of each process of a node with keys or copies. No metric has the key of an entity."""

OF_LIMITS: tuple[tuple[str, str, Value[LimitCounts]], ...] = (
    (
        "zactor_limit_permits",
        "Permits of a limit that are in use by attempts of steps.",
        lambda counts: counts["permits"],
    ),
    ("zactor_limit_waiting", "Steps that wait for a permit of a limit.", lambda counts: counts["waiting"]),
    ("zactor_limit_keys", "Keys that a limit remembers.", lambda counts: counts["keys"]),
)


def _metrics(rows: list[NodeRow], reports: list[ProcessInspection]) -> Iterator[Metric]:
    processes = [({"process": about["process"]}, about) for about in reports]
    found = {actor["name"]: actor for _, about in processes for actor in about["actors"]}
    nodes = [({"node": row["node"], "process": row["process"]}, row) for row in rows]
    ready = [(labels, int(row["state"] == "ready")) for labels, row in nodes]
    yield Metric("zactor_node_ready", "gauge", "Whether a node is ready: 1, or else 0.", ready)
    for name, kind, about_it, value in OF_NODES:
        known = [(labels, found[row["node"]]) for labels, row in nodes if row["node"] in found]
        yield Metric(name, kind, about_it, [(labels, value(actor)) for labels, actor in known])
    sharded = [(labels, row) for labels, row in nodes if "entities" in row]
    for name, about_it, of_row in OF_SHARDS:
        yield Metric(name, "gauge", about_it, [(labels, of_row(row)) for labels, row in sharded])
    limits = [(labels, row["limit"]) for labels, row in nodes if "limit" in row]
    for name, about_it, of_limit in OF_LIMITS:
        yield Metric(name, "gauge", about_it, [(labels, of_limit(counts)) for labels, counts in limits])
    again = {row["process"]: row["process_restarts"] for row in rows}
    starts = [({"process": process}, count) for process, count in again.items()]
    yield Metric("zactor_process_restarts_total", "counter", "Times that a process was started again.", starts)
    for name, kind, about_it, of_process in OF_PROCESSES:
        yield Metric(name, kind, about_it, [(labels, of_process(about)) for labels, about in processes])
    usages: list[tuple[dict[str, str], Mapping[str, Any]]] = [
        (labels, about.get("usage", {})) for labels, about in processes
    ]
    for name, kind, about_it, field in OF_USAGE:
        measured = [(labels, usage[field]) for labels, usage in usages if usage.get(field) is not None]
        if field.endswith("_ns"):
            measured = [(labels, time_ns / 1e9) for labels, time_ns in measured]
        yield Metric(name, kind, about_it, measured)
    dead = [
        (labels | {"reason": reason}, count)
        for labels, about in processes
        for reason, count in sorted(about["dead_letters"].items())
    ]
    yield Metric("zactor_dead_letters_total", "counter", "Messages that nobody handled, by reason.", dead)


def _own(reports: list[ProcessInspection]) -> Iterator[Metric]:
    """Yield the warnings, counters and histograms of nodes."""
    warnings = []
    counts = []
    observed = []
    for labels, actor in _actors(reports):
        measures = actor.get("measures", {})
        warnings += [(labels | {"warning": name}, 1) for name in actor.get("warnings", ())]
        counts += [(labels | {"name": name}, total) for name, total in measures.get("counts", {}).items()]
        observed += [(labels | {"name": name}, each) for name, each in measures.get("observed", {}).items()]
    yield Metric("zactor_warning", "gauge", "An early warning of a node: 1 while it lasts.", warnings)
    yield Metric("zactor_counted_total", "counter", "A node's own counters.", counts)
    yield from _histogram("zactor_observed", "A node's own histograms.", BOUNDS, observed)


RUN_OUTCOMES = ("done", "refused", "cancelled", "parked")
"""A node of workflows counts each as `runs_OUTCOME`."""


def _for_alerts(rows: list[NodeRow], reports: list[ProcessInspection]) -> Iterator[Metric]:
    """Yield failures, durations, requests, outcomes of runs, and the wait of steps."""
    failures = []
    durations = []
    requests = []
    runs = []
    waits = []
    nodes = {row["node"] for row in rows}
    for labels, actor in _actors(reports):
        if actor["name"] not in nodes:
            continue
        measures = actor.get("measures", {})
        failures += [(labels | {"message": name}, count) for name, count in measures.get("failures", {}).items()]
        durations += [(labels | {"message": name}, each) for name, each in measures.get("durations", {}).items()]
        for route, statuses in measures.get("requests", {}).items():
            requests += [(labels | {"route": route, "status": code}, count) for code, count in statuses.items()]
        if "waiting" in actor.get("durable", {}).get("entities", {}):
            counts = measures.get("counts", {})
            runs += [(labels | {"outcome": each}, counts.get(f"runs_{each}", 0)) for each in RUN_OUTCOMES]
        if "durable" in actor:
            waits.append((labels, actor.get("step_wait_ns", 0) / 1e9))
    yield Metric("zactor_handler_failures_total", "counter", "Handlers that raised, by message type.", failures)
    about_durations = "Time from the start of a handler to its end, by message type."
    yield from _histogram("zactor_handler_duration_seconds", about_durations, DURATION_BOUNDS, durations)
    yield Metric("zactor_gateway_requests_total", "counter", "Requests of a gateway, by route and status.", requests)
    yield Metric("zactor_runs_total", "counter", "Runs of workflows that ended or were parked, by outcome.", runs)
    yield Metric("zactor_oldest_waiting_step_seconds", "gauge", "How long the oldest step has waited to begin.", waits)
    about_lags = "Committed entries that a copy lacks, according to the leader; the maximum over its shards."
    yield Metric("zactor_copy_behind_entries", "gauge", about_lags, _lags(nodes, reports))


def _lags(nodes: Container[str], reports: list[ProcessInspection]) -> list[tuple[dict[str, str], float]]:
    """Return the largest lag of each node behind each leader. The copy of a shard counts for its node."""

    def node_of(actor: str) -> str:
        while actor and actor not in nodes:
            actor = actor.rpartition("/")[0]
        return actor

    most: dict[tuple[str, str, str], int] = {}
    for labels, actor in _actors(reports):
        for copy, lag in actor.get("lags", {}).items():
            if node_of(copy):  # else it has left the topology
                key = (node_of(actor["name"]), labels["process"], node_of(copy))
                most[key] = max(lag, most.get(key, 0))
    return [({"node": node, "process": process, "copy": copy}, lag) for (node, process, copy), lag in most.items()]


def _actors(reports: list[ProcessInspection]) -> Iterator[tuple[dict[str, str], ActorReport]]:
    """Yield the labels and the report of each actor."""
    for about in reports:
        for actor in about.get("actors", ()):
            yield {"node": actor["name"], "process": about["process"]}, actor


def _histogram(
    name: str, about_it: str, bounds: Sequence[float], observed: Iterable[tuple[dict[str, str], HistogramReport]]
) -> Iterator[Metric]:
    yield Metric(name, "histogram", about_it, [])
    written = [*map(str, bounds[:-1]), "+Inf"]
    for labels, each in observed:
        below = zip(written, itertools.accumulate(each["buckets"]), strict=True)
        yield Metric(f"{name}_bucket", "", "", [(labels | {"le": bound}, count) for bound, count in below])
        yield Metric(f"{name}_sum", "", "", [(labels, each["sum"])])
        yield Metric(f"{name}_count", "", "", [(labels, sum(each["buckets"]))])


def _number(value: float) -> str:
    return "+Inf" if value == math.inf else str(value)


def _labels(labels: Mapping[str, str]) -> str:
    return "{" + ",".join(f'{name}="{_escaped(value)}"' for name, value in labels.items()) + "}"


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


# --- the port
_WAYS = "give the caller a token (zactor key new NAME --token --may watch), or start with --metrics-all-users"


async def while_serving(topology: Topology, home: Home, work: Callable[[], Coroutine[Any, Any, int]], say: Say) -> int:
    """Await `work` and return its result. Meanwhile serve the metrics, if the topology has a port for them."""
    if topology.metrics is None:
        return await work()
    answer = answering(home)
    gate: Gate = no_gate
    if not topology.has_public_metrics:
        answer = _with_tokens(home, answer)
        gate = OwnUsers(_WAYS, lambda _level, _event, fields: say(f"--metrics: {fields['because']}")).refusal
    async with status.serving(bound(topology.metrics), answer, gate):
        return await work()


def _with_tokens(home: Home, answer: status.Answer) -> status.Answer:
    """Return a handler that refuses a token unless it may watch all nodes."""

    async def checked(path: str, shown: str) -> status.Reply:
        rights = client_keys.read(home).get(hash_of_token(shown.encode())) if shown else None
        if shown and not (rights is not None and rights.allow("watch", "*")):
            return HTTPStatus.FORBIDDEN, "this token is unknown, or may not watch all nodes\n"
        return await answer(path, shown)

    return checked


def bound(port: int) -> socket.socket:
    """Return a socket that is bound to a port of loopback. Raises `UserError` if the port is not available."""
    made = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.bind((LOOPBACK, port))
    except OSError as problem:
        made.close()
        reason = (problem.strerror or str(problem)).lower()
        raise UserError(
            f"--metrics {port}: cannot listen on {LOOPBACK}:{port}: {reason}; choose another port"
        ) from None
    return made


def answering(home: Home, token: str | None = None) -> status.Answer:
    """Return the HTTP handler for metrics, readiness and health. With a `token`, only `/health` works without it."""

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
        except (ZactorError, OSError) as problem:  # the topology is starting or stopping
            return status.verdict(str(problem))
        if path == PATH:
            return HTTPStatus.OK, exposition(home.name, rows, answers, save_age_s(home))
        return status.verdict("\n".join(f"{row['node']}: {row['state']}" for row in rows if row["state"] != "ready"))

    return answer
