"""The state of each node of a running topology, from the reports of its processes."""

from __future__ import annotations

import asyncio
import os
from typing import Any

from zactor.clients.topology_client import TopologyClient
from zactor.errors import AskTimeout, Failure

ANSWER_S = 1.0
"""Seconds for a process to answer. Its kernel answers between two turns, even if its mailboxes are full."""


async def states(client: TopologyClient) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return the rows of `ps --json`, one for each node, and the reports of all processes."""
    found: dict[str, dict[str, Any]] = {}
    # Another command may add or remove processes while these answer.
    while unasked := [process for process in client.book.processes if process not in found]:
        reports = await asyncio.gather(*(_inspect(client, process) for process in unasked))
        found.update(zip(unasked, reports, strict=True))
    answers = [found[process] for process in client.book.processes]
    silent = _silences(answers)
    for report in answers:
        for process, cause in report.get("busy_peers", {}).items():
            if found.get(process, {}).get("state") in ("hung", "no answer"):
                found[process] = {"state": "hung", "because": cause}
    rows = [
        _row(client, name, process, found[process] | {"silent_ms": silent.get(process)})
        for name, process in client.book.nodes.items()
    ]
    return rows, answers


async def _inspect(client: TopologyClient, process: str) -> dict[str, Any]:
    """Return the report of a process. If the process does not answer, return its `state` and the reason."""
    entry = client.book.processes.get(process)
    if entry is None:
        return {"state": "gone", "because": "it was removed from the topology"}
    away = client.book.away.get(entry.host)
    if away is not None:
        return {"state": "away", "because": f"host {entry.host} does not answer: {away}"}
    if entry.endpoint is None:
        return {"state": "gone" if entry.gone else "restarting", "because": entry.gone}
    try:
        return await client.inspect(process, ANSWER_S)
    except AskTimeout as problem:
        if entry.pid is not None and not entry.host and _is_alive(entry.pid):
            return {"state": "hung", "because": f"no answer for {ANSWER_S:g} s"}
        return {"state": "no answer", "because": str(problem)}
    except Failure as problem:
        return {"state": "no answer", "because": str(problem)}


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # the process exists, and belongs to another user
    return True


def _silences(answers: list[dict[str, Any]]) -> dict[str, float]:
    """Return how long each process has been silent, as seen by the process that heard from it last."""
    silent: dict[str, float] = {}
    for about in answers:
        for peer in about.get("peers", ()):
            silent_ms = peer.get("silent_ms")
            if silent_ms is not None:
                silent[peer["process"]] = min(silent_ms, silent.get(peer["process"], silent_ms))
    return silent


def _row(client: TopologyClient, node: str, process: str, about: dict[str, Any]) -> dict[str, Any]:
    """Return the row of a node for `ps --json`. `about` is the report of its process."""
    entry = client.book.processes[process]
    stopped = client.book.stopped.get(node)
    actor: dict[str, Any] = next((each for each in about.get("actors", ()) if each["name"] == node), {})
    fallback_state = "stopped" if stopped is not None else about.get("state", "stopped")
    warnings = dict(actor.get("warnings", {}))
    if actor and about.get("undeployed"):
        warnings["undeployed_code"] = about["undeployed"]
    return {
        "node": node,
        "process": process,
        "pid": entry.pid,
        "host": entry.host or None,
        "state": actor.get("state") or fallback_state,
        "mailbox": actor.get("mailbox"),
        "handled": actor.get("handled"),
        "restarts": actor.get("restarts"),
        "waits_for": actor.get("waits_for"),
        "last_error": actor.get("last_error") or stopped or about.get("because") or client.book.errors.get(node),
        "process_restarts": entry.incarnation - 1,
        "late_ms": about.get("late_ms"),
        "silent_ms": about["silent_ms"],
        "version": about.get("version"),
        "awaits": actor.get("awaits"),
        "restarts_in_all": (actor.get("restarts") or 0) + entry.incarnation - 1,
        **actor.get("durable", {}),
        **({"warnings": warnings} if warnings else {}),
    }
