"""The file of `zactor workflow export`: runs that wait, as lines of JSON, on which new code is tried elsewhere."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection

import msgspec

from zactor.clients.topology_client import TopologyClient
from zactor.errors import UserError
from zactor.stateful.checks.run_folders import environment_of
from zactor.stateful.checks.runs_verdict import RunsVerdict
from zactor.stateful.checks.waiting_runs import stored_runs, verdict_of
from zactor.stateful.workflows.history import DONE, ENDED, REFUSED, UNSTARTED, RunHeader, read_header, read_turn, stored
from zactor.stateful.workflows.stored_runs import StoredRun
from zactor.topology.instances import kinds_in, workflows_in
from zactor.topology.model import Topology
from zactor.topology.plugins.apart import apart, within
from zactor.values.storing.stored import has_objects
from zactor.values.texts.text import text_of


class _Run(msgspec.Struct, tag="run"):
    node: str
    key: str
    header: bytes
    history: list[bytes]
    signals: list[tuple[tuple[int, str], bytes]] = []
    arrivals: list[bytes] = []
    shapes: bytes | None = None


class _End(msgspec.Struct, tag="end"):
    """The last line. A file without it was cut short.

    `ended` has, by node, the end and the timer of each run without a line. A file may lack the field.
    """

    workflows: list[str]
    ended: dict[str, list[tuple[int, int]]] | None = None


_read_line = msgspec.json.Decoder(_Run | _End).decode


async def exported(client: TopologyClient, nodes: Collection[str], timeout_s: float) -> AsyncIterator[bytes]:
    """Yield the file with the runs of some workflows, in pieces."""
    encoder = msgspec.json.Encoder()
    ended: dict[str, list[tuple[int, int]]] = {}
    for node in nodes:
        async for runs in stored_runs(client, node, timeout_s):
            lines = []
            for run in runs:
                if _is_needed(run):
                    lines.append(_line_of(node, run))
                else:
                    ended.setdefault(node, []).append((run.header.ended_ns, run.header.alarm_ns))
            yield encoder.encode_lines(lines)
    yield encoder.encode_lines([_End(list(nodes), ended)])


def _is_needed(run: StoredRun) -> bool:
    """Return whether new code can fail on a run: it has not ended, or its outcome has objects."""
    status = run.header.status
    return status not in ENDED or status == REFUSED or has_objects(read_turn(run.history[-1]).outcome)


def _line_of(node: str, run: StoredRun) -> _Run:
    history = run.history[-1:] if run.header.status in ENDED else run.history
    return _Run(node, run.key, stored(run.header), history, run.signals, run.arrivals, run.shapes)


def verdicts_of_file(topology: Topology, content: bytes, name: str) -> list[RunsVerdict]:
    """Replay the runs of a file against the workflows of a topology that it has, too. Raises `UserError`."""
    found: dict[str, list[StoredRun]] = {}
    end: _End | None = None
    number = 0
    hint = "make it again with: zactor workflow export"
    try:
        for number, line in enumerate(text_of(content).split("\n"), 1):  # noqa: B007 - the error names it
            each = _read_line(line) if line.strip() else None
            if isinstance(each, _Run):
                header = read_header(each.header)
                if header.status != UNSTARTED and not each.arrivals:
                    read_turn(each.history[-1])  # raises for a damaged run, while its line is known
                end = None  # several files may be joined, and the last one has to be whole
                run = StoredRun(each.key, header, each.history, each.signals, each.arrivals, each.shapes)
                found.setdefault(each.node, []).append(run)
            elif each is not None:
                end = each
                found |= {node: [] for node in each.workflows if node not in found}
    except (msgspec.MsgspecError, UnicodeDecodeError, IndexError) as problem:
        raise UserError(f"{name}:{max(1, number)}: this is not a run of a workflow ({problem}); {hint}") from None
    if end is None:
        raise UserError(f"{name} is {'cut short' if found else 'empty'}; {hint}")
    return apart(_verdicts, topology, found, end)


def _verdicts(topology: Topology, found: dict[str, list[StoredRun]], end: _End) -> list[RunsVerdict]:
    instances = [each for node, each in workflows_in(topology).items() if node in found]
    kinds_in(topology.processes, [each.name for each in instances])
    verdicts = []
    for instance in instances:
        times = (end.ended or {}).get(instance.node, ())
        ended = (RunHeader(DONE, "", ended_ns=ended_ns, alarm_ns=alarm_ns) for ended_ns, alarm_ns in times)
        with within(environment_of(topology, instance)):
            verdict = verdict_of(instance, found[instance.node], ended)
        if end.ended is None:
            text = f"the file lacks the ended runs of {instance.node}, so `retention` was not checked"
            verdict = msgspec.structs.replace(verdict, warning=f"{verdict.warning}\n{text}".strip())
        verdicts.append(verdict)
    return verdicts
