"""The program of an `AsyncioActor` never reaches the real system, and one that spins is reported with its line."""

import asyncio
import gc
import importlib
import random
import re
import socket
import sys
import time
import uuid

import pytest

from zactor import Actor, AsyncioActor, method
from zactor.cli.main import run
from zactor.sim.asyncio_actor import system_calls
from zactor.sim.guards import programs
from zactor.sim.guards.determinism import escapes_in
from zactor.testing import Simulated, SimulationEscape, library_setting

LIBRARY = """\
import asyncio, concurrent.futures, importlib.resources, logging, os, pathlib, shutil, socket, sqlite3, subprocess
import signal, sys, threading, time, traceback
import select

async def work():
    await asyncio.sleep(1)
{}
"""

APP = """\
import asyncio, random, time, uuid
import leaky
from zactor import *

class Peer(AsyncioActor):
    async def main(self):
        self.task = asyncio.create_task(leaky.work())
        self.stamp = repr((time.time(), random.random(), uuid.uuid4()))

    @method
    def read(self) -> str:
        return self.stamp

class User(Workload):
    peers: Refs[Peer]

    async def run(self):
        for peer in self.peers:
            await self.ask(peer, Peer.read())
        await self.sleep(5)
"""


class Peer(AsyncioActor):
    async def main(self):
        self.task = asyncio.create_task(importlib.import_module("leaky").work())

    @method(interleave=True)
    async def stamp(self) -> str:
        return await self.call(lambda: repr((time.time(), random.random(), uuid.uuid4())))


@pytest.fixture
def install(tmp_path, monkeypatch):
    folder = tmp_path / "site-packages/leaky"
    folder.mkdir(parents=True)
    (folder / "words.txt").write_text("tea")
    monkeypatch.syspath_prepend(folder.parent)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(library_setting, "temporary_folders", list)
    monkeypatch.setattr(programs, "SPIN_S", 0.2)
    monkeypatch.setattr(programs, "SPIN_AGAIN_S", 0.2)

    def install(*lines):
        (folder / "__init__.py").write_text(LIBRARY.format("".join(f"    {line}\n" for line in lines)))

    yield install
    for name in ("leaky", "leaking"):
        sys.modules.pop(name, None)


def escape_of_work():
    with pytest.raises(SimulationEscape) as caught, Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Peer)
        stage.run(1.5)
    return str(caught.value).partition("/site-packages/leaky/__init__.py:")[2]


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ("socket.socket(socket.AF_INET6)", "a socket for something else"),
        ("socket.socketpair()", "a socket"),
        ("socket.socket().connect(('localhost', 80))", "a socket that blocks"),
        ("socket.create_server(('localhost', 80)).accept()", "a socket that blocks"),
        ("socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('<broadcast>', 9))", "a broadcast or multicast"),
        ("socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('224.0.0.251', 9))", "a broadcast or multicast"),
        ("socket.socket().setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 1)", "the option"),
        ("select.select([socket.socket(type=socket.SOCK_DGRAM)], [], [])", "a poll that blocks"),
        ("type('Own', (socket.socket,), {})()", "Own, a subclass of socket.socket"),
        ("socket.socket().setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)", "the option"),
        ("__import__('selectors').DefaultSelector().register(socket.socket(), 1)", "a selector of its own"),
        ("socket.socket().makefile()", "socket.makefile"),
        ("socket.socket(fileno=0)", "a socket of the real system"),
        ("asyncio.get_running_loop().add_reader(0, print)", "a socket or a pipe of the real system"),
        ("open('made', 'w')", "the file 'made'"),
        ("pathlib.Path('made').touch()", "the file 'made'"),
        ("os.mkdir('made')", "the file 'made'"),
        ("os.listdir('.')", "the file '.'"),
        ("open(os.path.join(__path__[0], 'words.txt'), 'w')", "the file '/"),
        ("open(os.path.join(__path__[0], '../../made'))", "the file '/"),
        ("sqlite3.connect('made')", "the database 'made'"),
        ("threading.Thread(target=os.mkdir, args=['made']).start()", "a thread"),
        ("concurrent.futures.ThreadPoolExecutor().submit(os.mkdir, 'made').result()", "a thread"),
        ("subprocess.run(['touch', 'made'])", "another process"),
        ("os.system('touch made')", "another process"),
        ("time.sleep(0.01)", "time.sleep"),
        ("asyncio.new_event_loop()", "an event loop of its own"),
        ("signal.alarm(0)", "signal.alarm"),
        ("signal.set_wakeup_fd(-1)", "signal.set_wakeup_fd"),
        ("asyncio.get_running_loop().set_debug(True)", "the debug mode"),
        ("await asyncio.to_thread(lambda: threading.Event().wait(1))", "a thread that waits"),
        ("asyncio.get_running_loop().run_in_executor(concurrent.futures.Executor(), int)", "another executor"),
    ],
)
def test_a_way_out_is_refused_with_the_library_s_line_though_the_library_catches_it(install, tmp_path, line, what):
    install("try:", f"    {line}", "except Exception:", "    pass")

    assert escape_of_work().startswith(f"8 uses {what}")
    assert not (tmp_path / "made").exists()


@pytest.mark.parametrize("line", ["time.sleep(1)", "os.mkdir('made')", "await asyncio.create_subprocess_exec('true')"])
def test_an_escape_names_the_library_s_line_the_user_s_and_a_way_out(install, line):
    class Wrapper(AsyncioActor):
        async def main(self):
            await importlib.import_module("leaky").work()

    install(line)
    words = r"leaky/__init__.py:7, called from \S+test_escapes.py:\d+, uses .*; \w+"

    with pytest.raises(SimulationEscape, match=words), Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Wrapper)
        stage.run(1.05)


def test_an_error_within_a_library_names_the_library_s_line_and_the_user_s(install, monkeypatch):
    class Wrapper(AsyncioActor):
        async def main(self):
            await importlib.import_module("leaky").work()

    install("max([])")
    monkeypatch.setattr("zactor.testing.unasked.is_strict", False)  # its traceback would come before the account
    places = r"in work\(\) \(__init__.py:7\), called from \S+main\(\) \(test_escapes.py:\d+\)"

    with pytest.raises(AssertionError, match=places), Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Wrapper)
        stage.run(1.05)


def test_other_code_is_guarded_as_before_once_a_program_has_run():
    class Plain(Actor):
        def on_start(self):
            socket.socketpair()

    system_calls.install()
    with Simulated(1) as stage:
        stage.run(1)
        asyncio.run(asyncio.sleep(0))  # a test may make a pair of sockets
    place = f"test_escapes.py:{Plain.on_start.__code__.co_firstlineno + 1} uses a socket"
    with pytest.raises(SimulationEscape, match=place), Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Plain)
        stage.run(1)


def test_a_function_of_python_is_refused_as_a_callback(install):
    install("asyncio.get_running_loop().call_soon(os.mkdir, 'made')")

    with pytest.raises(SimulationEscape, match=r"^a callback uses the file 'made'"), Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Peer)
        stage.run(5)


def test_a_finally_at_the_end_of_the_run_reaches_nothing(install, tmp_path):
    install("try:", "    await asyncio.sleep(1000)", "finally:", "    os.mkdir('made')")

    with Simulated(1) as stage:
        stage.add("a", Peer)
        stage.run(5)

    assert not (tmp_path / "made").exists()


def test_a_library_may_import_log_and_read_its_own_files(install, simulated):
    install(
        "import wave",
        "logging.getLogger().debug(traceback.format_stack())",
        "sqlite3.connect(':memory:').close()",
        "return (importlib.resources.files('leaky') / 'words.txt').read_text(), socket.gethostname()",
    )
    simulated.add("a", Peer)
    simulated.run(5)

    assert simulated.actor("a").task.result() == ("tea", "a")


def test_the_user_s_own_program_gets_times_and_numbers_that_follow_from_the_seed(install):
    def stamp(seed):
        with Simulated(seed) as stage:
            return stage.ask(stage.add("a", Peer), Peer.stamp())

    install()

    assert stamp(1) == stamp(1) != stamp(2)
    assert not list(escapes_in(Peer))


@pytest.mark.parametrize(
    ("before", "loop"),
    [
        ("pass", ["while True:", "    pass"]),
        ("import random", ["while True:", "    random.random()"]),
        ("queue = asyncio.Queue()", ["while True:", "    queue.put_nowait(1)", "    await queue.get()"]),
        (
            "reader = asyncio.StreamReader(); reader.feed_eof()",
            [
                "while True:",
                "    try:",
                "        await (lambda: reader.read(1))()",
                "    except Exception:",
                "        pass",
            ],
        ),
        ("loop = asyncio.get_running_loop()", ["while loop.time() < 1e9:", "    pass"]),
    ],
)
@pytest.mark.costly
def test_a_task_that_spins_is_reported_with_the_line_of_its_loop(install, before, loop):
    install(before, "for _ in range(2):", *(f"    {line}" for line in loop))

    assert escape_of_work().startswith("9 spins without waiting")


@pytest.mark.costly
@pytest.mark.costly
@pytest.mark.parametrize("wait", ["__import__('queue').SimpleQueue().get", "threading.Lock().acquire"])
def test_a_wait_that_blocks_for_good_is_reported_with_its_line(install, wait):
    install(f"wait = {wait}", "await asyncio.to_thread(lambda: [wait(), wait()])")

    assert escape_of_work().startswith("8 blocks, and no simulated time passes")


def test_an_escape_in_a_task_of_asyncio_names_the_line_that_has_made_it(install):
    install("asyncio.create_task(asyncio.open_connection('localhost', 80, ssl=True))", "await asyncio.sleep(1)")

    assert escape_of_work().startswith("7 uses TLS")


def test_a_task_that_computes_for_long_and_waits_between_does_not_spin(install, simulated):
    install("for _ in range(200):", "    sum(range(100_000))", "    await asyncio.sleep(0.001)")
    simulated.add("a", Peer)
    simulated.run(5)

    assert simulated.actor("a").task.done()


def test_a_seed_has_one_error_for_all_replicas_and_its_replay_reaches_nothing(install, tmp_path, capsys):
    install("os.mkdir('made')")
    (tmp_path / "leaking.py").write_text(APP)
    nodes = "nodes: {peer: {kind: ./leaking.py:Peer, replicas: 3}}"
    (tmp_path / "app.yaml").write_text(f"name: app\n{nodes}\nsim: {{workload: ./leaking.py:User}}\n")

    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    assert re.findall(r"\w+: \S+:\d+ uses the file", capsys.readouterr().out) == [
        f"escape: {tmp_path}/site-packages/leaky/__init__.py:7 uses the file"
    ]
    codes = {run(["replay", f"peer/{number}", "-r", ".zactor/app/sim/seed-1"]) for number in range(3)}
    assert codes == {0, 1}, "the run has ended before some replicas came to that line"
    assert "leaky/__init__.py:7 uses the file" in capsys.readouterr().err
    assert not (tmp_path / "made").exists()


def test_a_plain_handler_that_gathers_is_told_of_asyncio_and_leaves_no_half_made_loop(monkeypatch):
    class Gatherer(Actor):
        @method
        async def find(self) -> None:
            asyncio.new_event_loop()  # as `asyncio.gather` does in a thread without a loop

    unraisable = []
    monkeypatch.setattr(sys, "unraisablehook", unraisable.append)
    with pytest.raises(SimulationEscape, match=r"AsyncioActor.*cannot await asyncio"), Simulated(1) as stage:
        stage.ask(stage.add("a", Gatherer), Gatherer.find())
    del stage
    gc.collect()

    assert unraisable == []
