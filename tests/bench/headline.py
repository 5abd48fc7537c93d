"""The table of `bin/bench` without a name: the rows that the README and performance.md lead with, and their bars.

Each row is a case of a named benchmark, with its whole workload, beside a program that people use for that job. Only
these rows have bars, so that a missed one is seen. A bar is never lowered to meet it.
"""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import NamedTuple

from tests.bench.harness import Bench, MissingCase, Row, Scale, run_group
from tests.bench.named import BENCHES, NamedBench
from zactor.errors import UserError

ROUNDS = 3

MINUTES = 9
MINUTES_QUICK = 3
"""How long the table takes, as in `NamedBench`. It must stay under 15 minutes."""


class Headline(NamedTuple):
    """A row of the table: the benchmark, case and peer that it comes from, and its bar.

    `bar` is how many times as good as the peer zactor must be. At most twice the peer's time is a bar of 1/2.
    """

    bench: str
    title: str
    case: str
    peer: str
    bar: float

    @property
    def name(self) -> str:
        """The name of the row in the table."""
        return f"{self.bench}: {self.title}"


ROWS = (
    Headline("kernel", "tell in a process", "local tell", "pykka", 5),
    Headline("kernel", "tell by socket file", "tell across processes, ipc", "pyzmq PUSH/PULL", 0.7),
    Headline("kernel", "ask by socket file, median", "ask across processes, ipc, median", "pyzmq by FD", 1),
    Headline("kernel", "ask by tcp, median", "ask across processes, tcp, median", "pyzmq by FD", 1 / 1.4),
    Headline("kernel", "array of 6 MB by socket file, CPU", "array of 6 MB, ask, ipc, CPU", "pyzmq, copy=False", 1.2),
    Headline("raft", "synced puts, 256 clients", "durable puts, 256 clients", "etcd", 4),
    Headline("raft", "synced put, one client, median", "durable puts, 1 client, p50", "etcd", 1),
    Headline("raft", "leader killed, until the next put", "leader killed, to the next put", "etcd, 30/200 ms", 1),
    Headline("paxos", "synced puts, 256 clients", "durable puts, 256 clients", "etcd", 0.8 * 4),  # of Raft's bar
    Headline("balancer", "requests of 64 B, 128 at a time", "64 B, 128 in progress", "zmq.proxy", 0.4),
    Headline("files", "write, 3 synced copies", "write, 3 copies synced", "SeaweedFS", 1),
    Headline("files", "synced files of 4 KiB, 8 tasks", "durable 4 KiB files, 8 tasks", "SeaweedFS", 1),
    Headline("durable", "synced calls, 256 callers", "256 clients", "DBOS, 4 at a time", 3),
    Headline("entities", "synced calls, 256 callers", "one copy: 256 callers, 10000 keys", "Restate", 5),
    Headline("entities", "one call at a time, median", "one copy: one at a time", "Restate", 3),
    Headline("entities", "steps of 64 workflows", "one copy: steps of 64 workflows", "Restate", 2),
    Headline("entities", "steps of 64 workflows", "one copy: steps of 64 workflows", "DBOS", 5),
    Headline("gateway", "HTTP, 64 connections, CPU", "actor: HTTP, 64 connections", "FastAPI, uvloop", 1 / 0.4),
    Headline(
        "gateway",
        "synced increments, 64 connections",
        "increment: 64 connections, 12 shards: rate",
        "FastAPI, PostgreSQL",
        1,
    ),
    Headline(
        "gateway",
        "synced increments, one connection",
        "increment: one connection, 12 shards: rate",
        "FastAPI, PostgreSQL",
        1,
    ),
)


def chosen(text: str) -> list[Headline]:
    """Return the rows that have a text in their names. Raises `UserError` if there is none."""
    found = [each for each in ROWS if text in each.name]
    if not found:
        names = "\n  ".join(dict.fromkeys(each.name for each in ROWS))
        raise UserError(f"no headline row has {text!r} in its name. The rows are:\n  {names}")
    return found


async def run(
    headlines: Sequence[Headline],
    scale: Scale,
    rounds: int | None,
    look: Callable[[], str],
    benches: Mapping[str, NamedBench] = BENCHES,
) -> list[tuple[str, Row]]:
    """Measure the rows, one group after the other. Return each with the name of its benchmark.

    `look` says what else the computer does. It is called between the groups, where no idle server of a peer runs.
    """

    def group_of(headline: Headline) -> tuple[str, str]:
        groups = benches[headline.bench].bench.groups
        return headline.bench, next((group for group in groups if headline.case.startswith(group)), "")

    measured = []
    before = look()
    for (name, group), some in itertools.groupby(headlines, group_of):
        bench = _narrowed(benches[name].bench, list(some))
        rows = await run_group(bench, replace(scale, group=group), rounds)
        after = look()
        measured += [(name, replace(row, busy=before or after)) for row in rows]
        before = after
    return measured


def _narrowed(bench: Bench, headlines: Sequence[Headline]) -> Bench:
    """Return a benchmark that has only these rows of another one."""

    @asynccontextmanager
    async def opened(scale: Scale) -> AsyncIterator[list[Row]]:
        async with bench.open(replace(scale, cases=tuple(each.case for each in headlines))) as rows:
            yield [_row_of(each, rows, scale) for each in headlines]

    return Bench(opened, rounds=ROUNDS, rounds_quick=1)


def _row_of(headline: Headline, rows: Sequence[Row], scale: Scale) -> Row:
    is_usual = not scale.quick and scale.size_bytes is None  # a bar holds for the usual workload
    for row in rows:
        if row.case == headline.case and row.peer is not None and row.peer.name == headline.peer:
            return Row(headline.name, row.unit, row.measure, row.peer, bar=headline.bar if is_usual else None)
    raise MissingCase(f"`bench {headline.bench}` has no case {headline.case!r} beside {headline.peer}")
