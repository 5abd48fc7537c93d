"""`why` explains hangs, floods, crashes and pauses of real processes."""

import json
import re
import sys

import pytest

from tests.live.running import Launched, eventually, tried, zactor

pytestmark = [pytest.mark.live, pytest.mark.costly]

APP = """\
import contextlib, ctypes, os, resource, threading, time
from zactor import Actor, Ref, Refused, method
def stuck(how):
    (ctypes.PyDLL(None) if how == "gil" else time).sleep(100)
class Depot(Actor):
    mailbox_size = 200
    thread_pool_size: int = 1
    size: int = 0
    @method
    async def take(self, how: str) -> None:
        await self.in_thread(stuck, how) if how == "thread" else stuck(how)
    @method(interleave=True)
    async def upload(self) -> None:
        await self.in_thread(stuck, "thread")
    @method
    def deny(self) -> None:
        raise Refused("closed")
    @method
    async def note(self) -> None:
        await self.sleep(0.2)
    @method
    def resize(self, size: int) -> None:
        self.size = size or ctypes.string_at(0)
    @method
    async def abort(self) -> None:
        await self.in_thread(os.abort)
    @method
    def overlap(self) -> None:
        threading.Timer(0.1, stuck, ["gil"]).start()
        time.sleep(0.5)
    @method
    def hoard(self) -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))
        self.every(0.05, Depot.grab())
    @method
    def grab(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                os.dup(0)
class Box(Actor):
    depot: Ref[Depot]
    @method(interleave=True)
    async def fetch(self, how: str) -> None:
        await self.ask(self.depot, Depot.take(how=how), 1)
    @method(concurrency=1)
    async def circle(self, to: str) -> None:
        await self.ask(Ref(to), Box.circle(to="box"), 60)
    @method
    async def chatter(self) -> None:
        self.after(0.05, Box.chatter())
        await self.ask(self.depot, Depot.resize(size=1))
    @method
    def flood(self) -> None:
        for _ in range(300):
            self.tell(self.depot, Depot.note())
"""

TOPOLOGY = """\
name: troubles
nodes:
  box: {kind: ./app.py:Box, links: {depot: depot}}
  twin: {kind: ./app.py:Box, links: {depot: depot}}
  depot: {kind: ./app.py:Depot}
"""


@pytest.fixture
def run(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        yield lambda words, code=0: zactor(*words.split(), folder=tmp_path, code=code)
        tried("kill", "depot", folder=tmp_path)


def logged(run, name):
    def events():
        return [each for each in map(json.loads, run("logs --json").stdout.splitlines()) if each["event"] == name]

    return eventually(events)


@pytest.mark.skipif(sys.platform != "linux", reason="the stacks of a held GIL need /proc")
def test_a_thread_that_holds_the_gil_is_not_taken_for_the_handler_that_waits(run):
    run("ask depot overlap --timeout 1s", 124)
    assert logged(run, "gil_held")[0]["loop_waits"] is True
    said = eventually(lambda: "app.py:4 in stuck" in (said := run("why").stdout) and said)
    assert "in overlap" not in said


def test_a_process_without_a_free_descriptor_is_not_called_hung(run):
    run("ask box chatter")
    run("ask depot hoard")
    said = eventually(lambda: "files open" in (said := run("why depot").stdout) and said)
    assert "the process of depot works" in said
    assert "hung" not in said + run("ps").stdout


@pytest.mark.parametrize("how", ["thread", "loop", *(["gil"] if sys.platform == "linux" else [])])
def test_a_failed_ask_leads_to_the_line_that_hangs(run, how):
    run(f"send box fetch how={how}")
    logged(run, "handler_failed")
    said = eventually(lambda: "app.py:4 in stuck" in (said := run("why box").stdout) and said)
    assert said.startswith("now      depot")
    assert "affects box" in said


def test_calls_that_wait_for_a_thread_lead_to_its_holder(run):
    run("send depot upload")
    run("ask depot upload --timeout 500ms", 124)
    said = eventually(lambda: "1 call has waited for a free one" in (said := run("why depot").stdout) and said)
    assert "app.py:4 in stuck" in said.partition("\n\n")[0]
    assert max(len(line) for line in said.splitlines() if "see: " not in line) <= 100


@pytest.mark.parametrize("node", ["", "depot"])
def test_a_refusal_is_told_below_the_claim_that_nothing_has_failed(run, node):
    def is_told():
        run("ask depot deny", 1)
        return re.search(r"(of the log|failure: none)\nbut by the recordings, \d+ request", run(f"why {node}").stdout)

    eventually(is_told)


def test_a_circle_of_full_handlers_is_a_deadlock(run):
    run("send box circle to=twin")
    eventually(lambda: "deadlock: box -> twin -> box" in run("why twin").stdout)
    run("kill box")


def test_a_flood_names_its_sender(run):
    run("ask box flood")
    assert logged(run, "mailbox_full")[0]["largest_sender"] == "box"
    assert "most of them from box" in run("why depot").stdout


def test_all_tools_name_the_message_of_a_crash(run, tmp_path):
    run("ask depot resize size=0", 1)
    (crash,) = logged(run, "process_crashed")
    assert (crash["level"], crash["signal"], crash["stack"]) == ("error", "SIGSEGV", ["app.py:23 in resize"])
    eventually(lambda: tried("ask", "depot", "resize", "size=7", folder=tmp_path).returncode == 0)
    assert "SIGSEGV in resize(size=0)" in run("why depot").stdout
    assert crash["memory_bytes"] > 1 << 20
    assert json.loads(run("why depot --json").stdout)["failure"]["error"] == "killed by signal 11"
    assert "process_crashed" in run(f"logs --trace {crash['message_id']}").stdout
    replayed = run("replay depot --changes size", 1)
    assert "crashed in resize(size=0)" in replayed.stderr
    assert "0 -> 7" in replayed.stdout


def test_a_crash_in_a_thread_blames_no_message(run):
    run("ask depot abort", 1)
    (crash,) = logged(run, "process_crashed")
    assert crash["running"] == "a thread"
    assert "message_id" not in crash


def test_a_pause_blames_no_handler(run):
    run("fault pause depot --for 2500ms")
    stalls = eventually(lambda: [each for each in logged(run, "process_stood_still") if each["process"] == "depot"])
    assert stalls[-1]["own_handler"] is False
    assert "the process of depot stood still" in run("why").stdout
