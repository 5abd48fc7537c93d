"""Ordinary Python in a real process: calls, threads, callbacks, programs, open files, and its end."""

from __future__ import annotations

import gc
import gzip
import json
import resource
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cli.transcript import Place
from zactor import ActorFailed, Client, Message
from zactor.live.interpreter.collector import COLLECT_AFTER, Collector

pytestmark = [pytest.mark.live, pytest.mark.costly]

LAB = """\
import asyncio, atexit, gzip, multiprocessing, os, signal, sqlite3, subprocess, sys, threading, time, zipfile
from typing import Any
import httpx
from zactor import Actor, Message, on

PLAIN, PACKED = open("plain.txt", "a"), gzip.open("packed.gz", "wt")
ARCHIVE = zipfile.ZipFile("archive.zip", "w")
atexit.register(PLAIN.write, "last")

class Run(Message[Any], wire="lab.Run"):
    code: str

async def add(a, b=0):
    await asyncio.sleep(0)
    return a + b

async def wait_for(result):
    await result

async def throw(error):
    raise error

async def plan(function, *values):
    asyncio.get_running_loop().call_soon(function, *values)
    asyncio.ensure_future(throw(SystemExit(0)))
    await asyncio.sleep(0.01)
    return "alive"

async def timed():
    async with asyncio.timeout(1):
        await asyncio.sleep(0)

def in_child(queue):
    queue.put(signal.getsignal(signal.SIGINT) is signal.default_int_handler)

def forked():
    queue = multiprocessing.get_context("fork").SimpleQueue()
    multiprocessing.get_context("fork").Process(target=in_child, args=(queue,)).start()
    return queue.get()

class Lab(Actor):
    thread_pool_size: int = 1

    @on
    async def run(self, message: Run) -> Any:
        try:
            return await eval(message.code, globals() | {"self": self})
        except (Exception, SystemExit) as error:
            return f"{type(error).__name__}: {error}"

class Direct(Actor):
    @on
    async def run(self, message: Run) -> Any:
        if message.code == "future":
            total = await add(1, b=2)
        elif message.code == "task":
            await timed()
        elif message.code == "httpx":
            response = await httpx.AsyncClient(trust_env=False).get("http://127.0.0.1:9/")
        else:
            async with asyncio.timeout(1):
                pass
"""


class Run(Message[Any], wire="lab.Run"):
    code: str


@pytest.fixture(scope="module")
def place() -> Iterator[Place]:
    made = Place()
    (made.folder / "lab.py").write_text(LAB)
    nodes = "{lab: {kind: './lab.py:Lab'}, direct: {kind: './lab.py:Direct', restart: {limit: 50 in 1s}}}"
    (made.folder / "topology.yaml").write_text(f"name: lab\nnodes: {nodes}\nprocesses: {{all: {{nodes: ['*']}}}}\n")
    said = made.shell("ulimit -Sn 777; zactor up -d --timeout 60s")
    assert said.code == 0, said
    yield made
    made.close()


def run(place: Place, *codes: str, node: str = "lab") -> list[Any]:
    with Client(place.folder / "topology.yaml") as client:
        return [client.ask(node, Run(code=code), 60) for code in codes]


def test_calls_take_coroutines_and_functions_with_keywords(place):
    forms = ["add(1, b=2)", "add, 1, b=2", "lambda a, function: a + function, 1, function=2", "lambda: add(3)"]

    assert run(place, *(f"self.{call}({form})" for call in ("call", "in_thread") for form in forms)) == [3] * 8
    assert run(place, "self.call(asyncio.gather(add(1), add(2)))") == [[1, 2]]
    assert "do not call the function yourself" in run(place, "self.in_thread(len('a'))")[0]


def test_one_thread_is_always_the_same(place):
    names = run(place, *["self.in_thread(threading.get_ident)", "self.in_thread(time.sleep, 0.01)"] * 3)[::2]

    assert len(set(names)) == 1


def test_the_trouble_of_a_library_stays_with_its_actor(place):
    troubles = {
        "self.in_thread(next, iter(()))": "RuntimeError: the function raised StopIteration",
        "self.in_thread(sys.exit, 0)": "SystemExit: 0",
        "self.call(throw, SystemExit(3))": "SystemExit: 3",
        "self.call(throw, KeyboardInterrupt())": "RuntimeError: the function raised KeyboardInterrupt",
        "self.call(throw, asyncio.CancelledError())": "CallCancelled",
        "self.call(wait_for, self.sleep(1))": "TypeError: a coroutine of self.call cannot await self.ask",
        "self.call(plan, int, 'no number')": "alive",
        "self.call(plan, sys.exit, 0)": "alive",
    }

    first, *found, last = run(place, "self.call(os.getpid)", *troubles, "self.call(os.getpid)")

    assert first == last
    assert [each[: len(start)] for each, start in zip(found, troubles.values(), strict=True)] == [*troubles.values()]
    events = [json.loads(line) for line in place.shell("zactor logs --json --event callback_failed").out.splitlines()]
    assert [each["node"] for each in events if "no number" in each["traceback"]] == ["lab"]


@pytest.mark.parametrize(
    ("code", "line"),
    [
        ("future", "total = await add(1, b=2)"),
        ("task", "await timed()"),
        ("httpx", "response = await httpx.AsyncClient"),
        ("with", "async with asyncio.timeout(1):"),
    ],
)
def test_a_direct_await_shows_its_line_with_call(place, code, line):
    with pytest.raises(ActorFailed) as failure:
        run(place, code, node="direct")

    number = 1 + LAB[: LAB.rindex(line)].count("\n")
    assert str(failure.value).endswith(f"In lab.py:{number} write: await self.call(function(...))")


def test_programs_get_the_signals_and_limits_of_a_script(place):
    look = "ulimit -Sn; grep -E '^Sig(Ign|Blk)' /proc/self/status"
    (place.folder / "script.py").write_text(f"import subprocess; print(subprocess.getoutput({look!r}))")
    script = place.shell("ulimit -Sn 777; python script.py").out

    by_subprocess, _, by_system, is_usual, own = run(
        place,
        f"self.in_thread(subprocess.getoutput, {look!r})",
        "self.in_thread(os.system, 'ulimit -Sn > limit')",
        "self.in_thread(lambda: open('limit').read())",
        "self.in_thread(forked)",
        "self.call(__import__('resource').getrlimit, 7)",
    )

    assert (by_subprocess.split(), by_system, is_usual) == (script.split(), "777\n", True)
    assert own[0] == min(65_536, resource.getrlimit(resource.RLIMIT_NOFILE)[1])


@pytest.mark.extra
def test_the_end_closes_open_files_and_names_a_thread_that_goes_on(place):
    run(
        place,
        "self.call(lambda: (PLAIN.write('first '), PACKED.write('packed'), ARCHIVE.writestr('a', 'member')))",
        "self.call(lambda: threading.Thread(target=time.sleep, args=(99,), name='uploader', daemon=False).start())",
    )

    said = place.shell("zactor down 2>&1")

    assert (said.code, "unfinished: the thread uploader had not ended" in said.out) == (1, True), said
    assert (place.folder / "plain.txt").read_text().endswith("first last")
    assert gzip.decompress((place.folder / "packed.gz").read_bytes()) == b"packed"
    assert zipfile.ZipFile(place.folder / "archive.zip").read("a") == b"member"


def test_the_collector_slows_down_only_for_the_objects_of_the_kernel():
    before, work = gc.get_threshold(), [0]
    gc.set_threshold(700, 10, 10)
    collector = Collector(lambda: work[0])

    def after(*runs: tuple[int, int]) -> int:
        for messages, garbage in runs:
            work[0] += messages
            collector._collected("stop", {"collected": garbage})
        return gc.get_threshold()[0]

    try:
        assert after(*[(0, 0)] * 5) == 700
        assert after(*[(10_000, 0)] * 5) == COLLECT_AFTER
        collector.look()
        assert after() == 700
        assert after((10_000, 0), (10_000, 500), (10_000, 0)) == 700
        gc.set_threshold(5)
        collector.look()
        assert after() == 5
    finally:
        gc.set_threshold(*before)
