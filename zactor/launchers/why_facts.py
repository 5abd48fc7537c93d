"""Collects the facts for `zactor why`: asks all processes at once, and reads the log and the recordings."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NamedTuple, TypeAlias

import msgspec

from zactor.clients.node_states import ANSWER_S, SILENT, NodeRow, reports_in, states
from zactor.clients.topology_client import TopologyClient
from zactor.debug.diagnosis.excerpt import LogExcerpt
from zactor.debug.diagnosis.facts import READ_EVENTS, NodeNow, TopologyFacts
from zactor.debug.diagnosis.history import is_within
from zactor.debug.request.running import running_at_end
from zactor.errors import Failure, UserError
from zactor.kernel.formats.wire import InspectWork
from zactor.kernel.formats.work import THREADS_LEFT, ActorWork
from zactor.launchers.processes import file_stem
from zactor.live.home.folders import Home
from zactor.logs.reading.runlog import RAW_OUTPUT
from zactor.recording.vitals import vitals_in
from zactor.system.processes import is_stopped
from zactor.topology.model import Topology

STACK_S = 1.5
"""Seconds for the stack of a process that has only just blocked to reach the log."""


CLOCK_DOUBT_NS = 10**9
"""A clock that is off by less than this, beyond the time that its answer took, counts as right."""

Connect: TypeAlias = Callable[[Home], AbstractAsyncContextManager[TopologyClient]]


class RunFacts(NamedTuple):
    """The facts of a run, the rows of `ps` by node, and the part of the log that was read."""

    facts: TopologyFacts
    rows: dict[str, NodeRow]
    log: LogExcerpt


def collect(
    live: Home | None,
    run: Path,
    processes: dict[str, str],
    node: str,
    connect: Connect,
    fetch_logs: Callable[[Home, Path], None],
) -> RunFacts:
    """Gather all that is known of a run. `live` is None if it has ended, and `node` is the node in question.

    `fetch_logs` brings the logs of other hosts.
    """
    facts = TopologyFacts(processes, vitals=vitals_in(run))
    _add_topology(run, facts)
    rows = [] if live is None else asyncio.run(_ask(connect(live), facts))
    silent = {row["process"]: row for row in rows if facts.nodes[row["node"]].state in SILENT}
    own = [
        process + suffix for each, process in processes.items() if is_within(each, node) for suffix in ("", RAW_OUTPUT)
    ]
    log = LogExcerpt(run, READ_EVENTS, node, own)
    stalled = TopologyFacts({})
    stalled.read(log.events if silent else ())
    unheard = {process for process, row in silent.items() if not facts.nodes[row["node"]].is_heard}
    if live is not None and unheard - stalled.blocked.keys() - stalled.printed.keys():
        time.sleep(STACK_S)
        if all(row["state"] != "away" for row in rows):
            fetch_logs(live, run)
        log = LogExcerpt(run, READ_EVENTS, node, own)
    facts.read(log.events)
    for process, row in silent.items():
        recording = run / f"{file_stem(process)}.{row['process_restarts'] + 1}.rec"
        with contextlib.suppress(LookupError, UserError, OSError):  # then the log alone names the handler
            running = None if row["host"] else running_at_end(recording)
            if running is not None and running.since_ns < facts.now_ns:
                facts.running[process] = running
    return RunFacts(facts, {row["node"]: row for row in rows}, log)


def _add_topology(run: Path, facts: TopologyFacts) -> None:
    with contextlib.suppress(FileNotFoundError):  # a simulation has none
        for process in msgspec.json.decode((run / "run.json").read_bytes(), type=Topology).processes:
            if process.host:
                facts.hosts[process.name] = process.host
            for each in process.instances:
                facts.links[each.name] = [target for targets in each.links.values() for target in targets]
                if each.has_durable_state:
                    facts.durable.add(each.name)


async def _ask(connection: AbstractAsyncContextManager[TopologyClient], facts: TopologyFacts) -> list[NodeRow]:
    async with connection as client:
        asked_ns = time.time_ns()
        rows, answers = await states(client)
        facts.processes |= {row["node"]: row["process"] for row in rows}
        facts.nodes = {row["node"]: _state_of(row) for row in rows}
        facts.now_ns = time.time_ns()
        for report in reports_in(answers):
            if host := facts.hosts.get(report["process"]):
                wall_ns = report.get("wall_ns", asked_ns)
                is_right = asked_ns - CLOCK_DOUBT_NS < wall_ns < facts.now_ns + CLOCK_DOUBT_NS
                ahead_ns = 0 if is_right else wall_ns - asked_ns
                facts.ahead_ns[host] = min(ahead_ns, facts.ahead_ns.get(host, ahead_ns), key=abs)
        await asyncio.gather(*(_add_work(client, each["process"], facts) for each in reports_in(answers)))
    facts.work = dict(sorted(facts.work.items()))
    return rows


async def _add_work(client: TopologyClient, process: str, facts: TopologyFacts) -> None:
    with contextlib.suppress(Failure):  # its work stays unknown
        answer = await client._ask_kernel(process, InspectWork(has_activity=True), 2 * ANSWER_S)
        facts.work |= {node: ActorWork() for node in facts.nodes_in(process)}
        facts.work |= msgspec.convert(answer, dict[str, ActorWork])


def _state_of(row: NodeRow) -> NodeNow:
    if row["state"] == "hung" and not row["host"] and row["pid"] and is_stopped(row["pid"]):
        return NodeNow("paused", f"to let it go on: kill -CONT {row['pid']}")
    named = {name: f"{name}: {text}" for name, text in row.get("warnings", {}).items()}
    warnings = [*row.get("troubles", ()), *named.values()]
    if count := row.get("set_aside"):
        warnings.append(f"{count} parked, which `zactor lost` lists")
    because = row["last_error"] or ""
    is_heard = row.get("is_heard", False)
    return NodeNow(row["state"], because, warnings, named.get(THREADS_LEFT, ""), row["waits_for"] or "", is_heard)
