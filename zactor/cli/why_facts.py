"""Collects the facts for `zactor why`: asks all processes at once, and reads the log and the recordings."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path

import msgspec

from zactor.cli.client import connect_to
from zactor.cli.commands.runs import fetch_hosts, nodes_of
from zactor.clients.node_states import ANSWER_S, SILENT, NodeRow, reports_in, states
from zactor.clients.topology_client import TopologyClient
from zactor.debug.crashes import last_handler
from zactor.debug.diagnosis.facts import NodeNow, TopologyFacts
from zactor.debug.runlog import RunLog
from zactor.errors import Failure, UserError
from zactor.home.folders import Home
from zactor.kernel.formats.wire import InspectWork
from zactor.kernel.formats.work import THREADS_LEFT, ActorWork
from zactor.launchers.processes import file_stem
from zactor.system.processes import is_stopped
from zactor.version import VERSION

WITHOUT_WORK = tuple(f"0.{minor}." for minor in range(8))
"""The versions that do not know `InspectWork`."""

STACK_S = 1.5
"""Seconds for the stack of a process that has only just blocked to reach the log."""


def collect(live: Home | None, run: Path) -> tuple[TopologyFacts, dict[str, NodeRow]]:
    """Return the facts of a run, and the rows of `ps` by node. `live` is None if the run has ended."""
    facts = TopologyFacts(nodes_of(run))
    rows = [] if live is None else asyncio.run(_ask(live, facts))
    silent = {row["process"]: row for row in rows if facts.nodes[row["node"]].state in SILENT}
    with RunLog(run) as log:
        facts.read(log.read())
        if live is not None and silent.keys() - facts.blocked.keys() - facts.printed.keys():
            time.sleep(STACK_S)
            if all(row["state"] != "away" for row in rows):
                fetch_hosts(live, run, only_logs=True)
            facts.read(log.read())
    for process, row in silent.items():
        recording = run / f"{file_stem(process)}.{row['process_restarts'] + 1}.rec"
        with contextlib.suppress(LookupError, UserError, OSError):  # then the log alone names the handler
            running = None if row["host"] else last_handler(recording)
            if running is not None and running.since_ns < facts.now_ns:
                facts.running[process] = running
    return facts, {row["node"]: row for row in rows}


async def _ask(home: Home, facts: TopologyFacts) -> list[NodeRow]:
    async with connect_to(home) as client:
        rows, answers = await states(client)
        facts.processes |= {row["node"]: row["process"] for row in rows}
        facts.nodes = {row["node"]: _state_of(row) for row in rows}
        facts.now_ns = time.time_ns()
        versions = {each["process"]: each.get("version", "0.1.") for each in reports_in(answers)}
        able = [
            name for name, version in versions.items() if version == VERSION or not version.startswith(WITHOUT_WORK)
        ]
        await asyncio.gather(*(_add_work(client, process, facts) for process in able))
    facts.work = dict(sorted(facts.work.items()))
    return rows


async def _add_work(client: TopologyClient, process: str, facts: TopologyFacts) -> None:
    with contextlib.suppress(Failure):  # its work stays unknown
        answer = await client._ask_kernel(process, InspectWork(), 2 * ANSWER_S)
        facts.work |= {node: ActorWork() for node in facts.nodes_in(process)}
        facts.work |= msgspec.convert(answer, dict[str, ActorWork])


def _state_of(row: NodeRow) -> NodeNow:
    if row["state"] == "hung" and not row["host"] and row["pid"] and is_stopped(row["pid"]):
        return NodeNow("paused", f"to let it go on: kill -CONT {row['pid']}")
    named = {name: f"{name}: {text}" for name, text in row.get("warnings", {}).items()}
    warnings = [*row.get("troubles", ()), *named.values()]
    if count := row.get("set_aside"):
        warnings.append(f"{count} parked, which `zactor lost` lists")
    return NodeNow(row["state"], row["last_error"] or "", warnings, named.get(THREADS_LEFT, ""))
