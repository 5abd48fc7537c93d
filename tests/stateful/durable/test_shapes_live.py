"""A running durable counter gets one copy and then three, and keeps its state, its watchers and its subscriptions."""

from __future__ import annotations

import inspect
import json
import sys

import pytest

from tests.cli.transcript import TIMEOUT_S, Place
from tests.stateful.durable.test_shapes import Add, Counter, Source, Total

pytestmark = [pytest.mark.live, pytest.mark.extra]

CODE = f"""
from zactor import Actor, Down, Message, Ref, Topic, Up, on

{"".join(map(inspect.getsource, (Add, Total, Counter, Source)))}
class Show(Message[list]):
    pass

class Board(Actor):
    counter: Ref[Add]

    def on_start(self) -> None:
        self.seen = ["up", 0]
        self.watch(self.counter)

    @on
    def down(self, notice: Down) -> None:
        self.seen[0] = "down"

    @on
    def up(self, notice: Up) -> None:
        self.seen[0] = "up"

    @on
    def total(self, message: Total) -> None:
        self.seen[1] = message.total

    @on
    def show(self, message: Show) -> list:
        return self.seen
"""

TOPOLOGY = """
name: shapes
nodes:
  source: {kind: ./shapes.py:Source, keep: {amounts: 10}}
  board: {kind: ./shapes.py:Board, links: {counter: counter}, subscribe: counter}
  counter: {kind: ./shapes.py:Counter, subscribe: source%s}
"""

DRIVER = f"""
import json, pathlib, subprocess, sys, time
from shapes import Add, Show, Total
from zactor import Client, Up

def zactor(*words):
    done = subprocess.run(["zactor", *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr

with Client("shapes") as client:
    notices = client.watch("counter", timeout_s=60)
    totals = client.subscribe("counter", Total, timeout_s=60)
    for number, copies in enumerate(("", ", copies: 1", ", copies: 3", "kill"), 1):
        if copies == "kill":
            zactor("kill", "counter")
        elif copies:
            pathlib.Path("topology.yaml").write_text({TOPOLOGY!r} % copies)
            zactor("up", "-d", "--timeout", "120s")
        if copies:
            next(each for each in notices if isinstance(each, Up))
        client.ask("counter", Add(amount=0), 60)
        client.ask("source", Add(amount=1), 60)
        while client.ask("counter", Add(amount=0), 60) < number or client.ask("board", Show(), 60) != ["up", number]:
            time.sleep(0.1)
        heard = next(each.total for each in totals if each.total >= number)
        print(json.dumps([client.ask("counter", Add(amount=0), 60), heard]), flush=True)
"""


def test_a_counter_gets_copies_and_keeps_its_state_its_watchers_and_its_subscriptions() -> None:
    place = Place()
    for name, text in {"shapes.py": CODE, "topology.yaml": TOPOLOGY % "", "driver.py": DRIVER}.items():
        (place.folder / name).write_text(text)
    try:
        started = place.shell("zactor up -d --timeout 120s")
        assert started.code == 0, started.err

        # The driver runs three commands, and each of them may take as long as any single command of a test.
        out, err = place.start(f"exec {sys.executable} driver.py").communicate(timeout=4 * TIMEOUT_S)

        assert [json.loads(line) for line in out.splitlines()] == [[n, n] for n in (1, 2, 3, 4)], err.decode()
        assert "if the same message blocks again, it is parked" in place.shell("zactor check").out

        (place.folder / "shapes.py").write_text(CODE.replace("durable=True", "durable=True, keyed=True"))
        (place.folder / "topology.yaml").write_text(
            "{name: shapes, nodes: {counter: {kind: ./shapes.py:Counter, copies: 3}}}"
        )
        assert "its status is never called" in place.shell("zactor check").out
        refused = place.shell("zactor up -d")
        assert (refused.code != 0, "key" in refused.err) == (True, True), refused.err
    finally:
        place.shell("zactor down -t shapes")
        place.close()
