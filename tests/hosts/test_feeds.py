"""A feed, a limit and a query across hosts, while a host loses its power."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.hosts.lab import lab, missing
from tests.hosts.test_workflows import caller

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

CODE = """\
import time
from zactor import Actor, Attempt, Keyed, Limit, Message, Workflow, on

class Go(Message[None]): ...
class More(Message[None]): ...
class Spent(Message[None]):
    span: tuple[float, float]

def count(first: int, attempt: Attempt) -> tuple[float, float]:
    began = time.time()
    for number in range(first, first + 3):
        attempt.emit(number)
        time.sleep(0.1)
    return began, time.time()

class Bill(Actor, durable=True, keyed=True):
    @on
    def spent(self, message: Spent) -> None:
        self.began, self.ended = message.span

class Job(Workflow):
    model: Limit
    bills: Keyed[Spent]

    async def run(self, go: Go) -> None:
        await self.work(0)
        await self.receive(More)
        await self.work(3)

    async def work(self, first: int) -> None:
        span = await self.step(count, first, limit=self.model)
        await self.ask(self.bills[f"{self.key}-{first}"], Spent(span=span))
        self.emit("billed")
"""

TOPOLOGY = """\
name: fed
hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}, c: {address: 10.0.0.3}}
nodes:
  model: {kind: entities.limit, settings: {at_once: 1}, host: b}
  bills: {kind: ./jobs.py:Bill, shards: 1, host: b}
  jobs: {kind: ./jobs.py:Job, copies: 3, shards: 3, hosts: [a, b, c], links: {model: model, bills: bills}}
"""

READER = """\
import itertools, json
from jobs import Go, More
from zactor import Client, Reset

def shown(feed):
    items = {}
    for offset, item in itertools.takewhile(lambda pair: pair[1] != "billed", feed):
        if isinstance(item, Reset):
            items = {at: each for at, each in items.items() if not item.takes_back(at)}
        else:
            items[offset] = item
    return list(items.values())

runs = [f"jobs:{key}" for key in range(8)]
with Client("fed") as client:
    for run in runs:
        client.start(run, Go(), timeout_s=120)
    feeds = [client.follow(run, timeout_s=120) for run in runs]
    print(json.dumps([shown(feed) for feed in feeds]), flush=True)
    input()
    for run in runs:
        client.ask(run, More(), 120)
    print(json.dumps([shown(feed) + list(feed) for feed in feeds]))
"""

OVERLAPS = """
select count(*) as pairs, sum(one.began < other.ended and other.began < one.ended) as overlapping
from bills one join bills other on one.key < other.key
"""


def test_readers_a_limit_and_a_query_go_on_without_one_host(tmp_path):
    with lab(tmp_path, *"abc") as hosts:
        for name, text in {"jobs.py": CODE, "fed.yaml": TOPOLOGY, "reader.py": READER}.items():
            (hosts.home("a") / name).write_text(text)
        caller(hosts)("up -d fed.yaml --timeout 120s")

        words = [*hosts.enter("a"), sys.executable, "reader.py"]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as reader:
            assert json.loads(reader.stdout.readline()) == [[0, 1, 2]] * 8
            hosts.power_off("c")
            rest, _ = reader.communicate("\n")

        def query(sql):
            return json.loads(hosts.zactor("a", "state", "query", sql, "--json").stdout)

        assert json.loads(rest) == [[3, 4, 5]] * 8
        assert query(OVERLAPS) == {"pairs": 16 * 15 // 2, "overlapping": 0}  # the hosts of a lab share a clock
        assert query("select status, count(*) as runs from jobs group by status") == {"status": "done", "runs": 8}
        hosts.zactor("a", "down", check=False)
