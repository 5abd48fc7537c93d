"""People can read the failure of a program: packets are shown by name, and the search knows their names."""

from __future__ import annotations

import re
import sys

import pytest

from zactor.cli.main import run
from zactor.sim import runner
from zactor.sim.asyncio_actor.packets import Connect, Datagram, Segment
from zactor.sim.search.light_runs import LightRuns
from zactor.sim.search.short_runs import run_short
from zactor.topology import read
from zactor.values.texts.event_names import sort_of_event

PROGRAM = """
import asyncio, logging
from zactor import AsyncioActor, Failure, Ref, Workload, method

class Echo(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport
        self.seen = set()
        self.answers = asyncio.Queue()

    def datagram_received(self, data, source):
        logging.getLogger("echo").info("got %r from %s", data[:4], source[0])
        if data.startswith(b"ping"):
            if data in self.seen:
                raise KeyError("a ping came twice")
            self.seen.add(data)
            self.transport.sendto(b"pong" + bytes(500), source)
        else:
            self.answers.put_nowait(data)

class Peer(AsyncioActor):
    async def main(self):
        _, self.echo = await asyncio.get_running_loop().create_datagram_endpoint(Echo, ("0.0.0.0", 7))

    def name_packet(self, data):
        return data[:4].decode()

    @method(interleave=True)
    async def ping(self, number: int) -> bool:
        return await self.call(self._ping, number)

    async def _ping(self, number):
        self.echo.transport.sendto(b"ping %d" % number, ("far", 7))
        try:
            return bool(await asyncio.wait_for(self.echo.answers.get(), 0.3))
        except TimeoutError:
            return False

class User(Workload):
    near: Ref[Peer]

    async def run(self):
        for count in range(10**9):
            operation = self.invoke("ping")
            try:
                self.answered(operation, await self.ask(self.near, Peer.ping(number=1000 * count + self.number), 5))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.05)
"""

TOPOLOGY = """
name: echo
nodes:
  near: {kind: ./echoing.py:Peer}
  far: {kind: ./echoing.py:Peer}
sim:
  strict: true
  workload: ./echoing.py:User
  links: {near: near}
  clients: 1
  unexplained: fail
"""

DOUBLING = "nemesis: [{at: 1s, do: double, between: [near, far], rate: 30%, for: 5s}]\n"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "echoing.py").write_text(PROGRAM)
    (tmp_path / "plain.yaml").write_text(TOPOLOGY)
    (tmp_path / "doubling.yaml").write_text(TOPOLOGY + DOUBLING)
    yield tmp_path
    sys.modules.pop("echoing", None)


def test_a_packet_is_shown_by_its_name_or_else_by_its_first_bytes():
    named = Datagram(name="store", source="10.0.0.1:5", to="10.0.0.2:8468", data=bytes(900))
    ends = [Segment(name="", connection=number, offset=0, data=b"GET /" + b"x" * 900) for number in (2014, 2015)]

    assert repr(named) == "store(port=8468, bytes=900)"
    assert {*map(repr, ends)} == {f"Segment(connection=7, bytes=905, head=b'GET /{'x' * 19}')"}
    assert repr(Connect(connection=2015, source="10.0.0.1:5", to="10.0.0.2:80")) == "Connect(connection=7, port=80)"


def test_the_sentences_of_a_library_are_of_one_sort_if_only_their_values_differ():
    def sort(text):
        return sort_of_event(text, {"logger": "dht"})

    assert sort("no reply from 10.0.0.1:7") == sort("no reply from 10.0.0.2:7") != sort("a reply from 10.0.0.1:7")
    assert sort_of_event("phase_1", {}) == "phase_1"


@pytest.mark.costly
@pytest.mark.usefixtures("folder")
def test_a_story_and_a_trace_show_the_packets_and_their_faults_and_nothing_of_the_loop(capsys):
    assert run(["sim", "doubling.yaml", "--seed", "1"]) == 3
    capsys.readouterr()

    assert run(["sim", ".zactor/echo/sim/seed-1.json", "--story", "--changes"]) == 3
    story = capsys.readouterr().out
    assert run(["trace", "-r", ".zactor/echo/sim/seed-1", "ping", "--where", "number=1000"]) == 0
    trace = capsys.readouterr().out

    assert re.search(r"logs datagram_doubled packet=ping\(port=7, bytes=\d+\) to=far", story)
    assert re.search(r"near -> far +ping\(port=7, bytes=\d+\)", story)
    assert "=> echo.seen" in story
    assert "_asyncio" not in story
    assert 'Datagram(name="pong", port=' in trace


@pytest.mark.costly
def test_the_names_of_packets_are_the_cues_of_both_adversaries(folder):
    topology = read.load(folder / "plain.yaml")
    light_runs = LightRuns(topology, runner.plan_of(topology, 1), 1500)

    light = [light_runs.run(number) for number in range(1, 6)]
    storms = [run_short(topology, 1, number, 500) for number in range(1, 3)]

    for runs in (light, storms):
        assert ("ping", "pong") in {cue for each in runs for pair in each.reached for cue in pair}
