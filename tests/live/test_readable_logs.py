"""The log of an application is short: a start says what is ready, and a death or a failure is said once."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from tests.live.running import Launched, eventually, private_runtime, zactor

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

CODE = """
from zactor import Actor, Message, Ref, Refused, Workflow, on

class Order(Message[None]):
    item: str

class Tick(Message[None]):
    pass

def pack(item):
    if item == "glass":
        raise ValueError("it broke")

class Job(Workflow):
    async def run(self, order: Order) -> None:
        await self.step(pack, order.item, retries=0)
        raise Refused(f"{order.item} is sold out")

class Ticker(Actor):
    ear: Ref[Tick]

    def on_start(self):
        self.every(0.02, Tick())

    @on
    def tick(self, message: Tick) -> None:
        self.tell(self.ear, message)

class Ear(Actor):
    @on
    def tick(self, message: Tick) -> None:
        pass
"""

TOPOLOGY = """
name: readable
nodes:
  jobs: {kind: ./jobs.py:Job, shards: 4}
  loud: {kind: ./jobs.py:Job, shards: 1, env: {ZACTOR_LOG_LEVEL: debug}}
  ticker: {kind: ./jobs.py:Ticker, links: {ear: ear}}
  ear: {kind: ./jobs.py:Ear}
"""


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launched]:
    folder = tmp_path_factory.mktemp("readable")
    (folder / "jobs.py").write_text(CODE)
    with private_runtime(), Launched(folder, TOPOLOGY) as launched:
        launched.ready()
        eventually(lambda: len(events(launched, "--event", "shards_ready")) == 2)
        launched.events_of_the_start = events(launched)  # each test adds further ones
        yield launched


def say(launched: Launched, *words: str) -> str:
    return zactor(*words, folder=launched.folder).stdout


def events(launched: Launched, *flags: str) -> list[dict[str, Any]]:
    """Those of the log, without the ones that only a busy computer causes."""
    found = map(json.loads, say(launched, "logs", "--json", *flags).splitlines())
    return [
        each
        for each in found
        if each["event"] not in ("slow_handler", "process_stood_still", "warning_begun", "warning_ended")
    ]


def test_a_start_has_one_line_for_a_keyed_node_unless_debug_is_asked_for(launched: Launched) -> None:
    quiet = [each for each in launched.events_of_the_start if each["process"] == "jobs"]

    assert [(each["event"], each["shards"]) for each in quiet] == [("shards_ready", 4)]
    assert [each["level"] for each in events(launched, "--event", "became_leader")] == ["debug"]


def test_a_kill_is_one_warning_from_each_process_and_its_losses_are_listed(launched: Launched) -> None:
    say(launched, "kill", "ear")
    eventually(lambda: "peer lost" in say(launched, "lost"))

    warnings = Counter((each["process"], each["event"]) for each in events(launched, "--level", "warning"))
    assert (warnings["ticker", "peer_lost"], warnings["@launcher", "process_restarting"]) == (1, 1)
    assert [event for process, event in warnings if process == "ticker"] == ["peer_lost"]


@pytest.mark.parametrize(
    ("item", "event", "reason"),
    [
        ("tea", "run_refused", "tea is sold out"),
        ("glass", "step_failed", "it broke"),
        ("glass", "run_parked", "it broke"),
    ],
)
def test_a_run_that_nobody_waits_for_logs_its_end_with_an_id_for_trace(
    launched: Launched, item: str, event: str, reason: str
) -> None:
    say(launched, "workflow", "start", f"jobs:{event}", "Order", f"item={item}")

    line = eventually(lambda: re.search(rf"\] {event} key={event} .*", say(launched, "logs")))[0]

    assert reason in line
    assert f'Order(item="{item}")' in say(launched, "trace", "--all", line.rpartition(" message_id=")[2])
