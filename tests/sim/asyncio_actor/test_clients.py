"""A client of a trial speaks the protocol of a program, and trials without such a program load none of its code."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from zactor.cli.main import run

PROGRAM = """
import asyncio, contextlib, itertools, logging, weakref
from zactor import AsyncioActor, Workload

class Shouter(AsyncioActor):
    read: str = "readline"

    async def main(self):
        await asyncio.start_server(self.serve, port=7)

    async def serve(self, reader, writer):
        logging.getLogger("shouter").warning("opened", extra={"writer": weakref.proxy(writer)})  # as websockets does
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            writer.write((await (reader.readline() if self.read == "readline" else reader.read(100))).upper())

class Caller(AsyncioActor, Workload):
    async def run(self):
        for count in itertools.count():
            operation = self.invoke("shout", count)
            try:
                answer = await self.call(asyncio.wait_for(self.exchange(b"hello %d\\n" % count), 1))
                if answer != b"HELLO %d\\n" % count:
                    self.bad_answer(f"the answer is {answer}")
                self.answered(operation)
            except OSError as error:
                self.unknown(operation, error)
            await self.sleep(0.05)

    async def exchange(self, line):
        reader, writer = await asyncio.open_connection("shouter", 7)
        with contextlib.closing(writer):
            writer.write(line)
            if answer := await reader.read():
                return answer
            raise ConnectionError("the server has ended without an answer")
"""

TOPOLOGY = """
name: shout
nodes:
  shouter: {kind: ./shouting.py:Shouter}
sim: {strict: true, workload: ./shouting.py:Caller, clients: 1, for: 3s, unexplained: fail}
nemesis: [{at: 1s, do: kill, node: shouter}, {at: 2s, do: cut, between: [shouter, "*"]}]
"""


PLAIN = """
from zactor import Actor, Ref, Workload, method

class Plain(Actor):
    @method
    def poke(self) -> None: ...

class User(Workload):
    plain: Ref[Plain]

    async def run(self):
        while True:
            self.answered(self.invoke("poke"), await self.ask(self.plain, Plain.poke()))
            await self.sleep(0.1)
"""

PLAIN_TOPOLOGY = """
name: plain
nodes:
  plain: {kind: ./plain.py:Plain}
sim: {strict: true, workload: ./plain.py:User, for: 1s}
nemesis: [{at: 1s, do: step, node: plain, by: 1s}]
"""


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shout")
    (folder / "shouting.py").write_text(PROGRAM)
    (folder / "topology.yaml").write_text(TOPOLOGY)
    return folder


@pytest.fixture
def folder(files, monkeypatch):
    monkeypatch.chdir(files)


@pytest.mark.costly
@pytest.mark.usefixtures("folder")
def test_a_client_goes_on_after_a_kill_and_a_cut_and_both_sides_replay(capsys):
    run(["sim", "--seed", "1", "--record", "full"])

    assert re.match(r"seed 1 +idle .* 2 classes acted", capsys.readouterr().out)  # too short for `ok`, but not `stuck`
    for actor in ("shouter", "@client-0"):
        assert run(["replay", actor, "-r", ".zactor/shout/sim/seed-1"]) == 0
        assert re.search(r"\d\d inputs, \d+ outputs as recorded", capsys.readouterr().out)


@pytest.mark.costly
@pytest.mark.usefixtures("folder")
def test_a_client_finds_a_server_that_takes_a_piece_for_a_whole_line(capsys):
    assert run(["sim", "--seed", "1", "--set", "shouter.read=read"]) == 3
    assert "the answer is b'H" in capsys.readouterr().out

    assert run(["sim", ".zactor/shout/sim/seed-1.json", "--story"]) == 3
    assert "logs opened" in capsys.readouterr().out


@pytest.mark.costly
def test_other_actors_import_nothing_of_the_loop(tmp_path):
    (tmp_path / "plain.py").write_text(PLAIN)
    (tmp_path / "topology.yaml").write_text(PLAIN_TOPOLOGY)
    script = (
        "import sys; from zactor.cli.main import run; run(['sim', '--seed', '1', '--record', 'full']);"
        "run(['replay', 'plain', '-r', '.zactor/plain/sim/seed-1']); print(*sys.modules)"
    )

    said = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, stdout=subprocess.PIPE, text=True).stdout

    assert "outputs as recorded" in said
    assert "zactor.sim.world" in said
    assert not re.findall(r"zactor\.(asyncio_actor|loop)\b", said)
