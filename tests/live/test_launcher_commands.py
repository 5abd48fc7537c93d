"""A real process follows the commands on its standard input, and ends with that input. The test is its launcher."""

import os
import secrets
import subprocess
import sys

import msgspec
import pytest
from msgspec.structs import replace

from tests.launchers.test_local import assignment
from tests.live.running import PATIENCE_S
from zactor.live.assignment import CodePlace, Command, ProcessReport, encode_line
from zactor.live.book import Book, BookEntry
from zactor.live.interpreter.orphans import MARK
from zactor.live.main import EXIT_FAILED, GRACE_S
from zactor.live.state.cow_snapshot import ImageStep
from zactor.system.exit_codes import EXIT_ENDED
from zactor.topology.model import Restart

pytestmark = [pytest.mark.live, pytest.mark.costly]

STOP_TIMEOUT_S = 3600

ACTORS = '''\
import asyncio, atexit, pathlib, signal
from zactor import Actor

HERE = pathlib.Path(__file__).parent
TASKS = []

class Untidy(Actor):
    """Leaves a task as a library would, and notes the alarm that is set when its process ends."""

    def on_start(self) -> None:
        TASKS.append(asyncio.get_running_loop().create_task(asyncio.Event().wait()))
        TASKS[-1].add_done_callback(lambda task: (HERE / "cancelled").write_text(str(task.cancelled())))
        atexit.register(lambda: (HERE / "alarm").write_text(str(signal.getitimer(signal.ITIMER_REAL)[0])))

class Broken(Untidy):
    def on_start(self) -> None:
        super().on_start()
        raise RuntimeError("no such luck")
'''


@pytest.fixture
def process():
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "zactor.live.main", "greeter", str(os.getpid())],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=os.environ | {MARK: secrets.token_hex(8)},
        start_new_session=True,
    ) as started:
        yield started
        started.kill()


@pytest.fixture
def start(process, tmp_path, runtime):
    """A function that has the process start a class of `ACTORS`, and returns the instance."""

    def start_class(name):
        (tmp_path / "untidy.py").write_text(ACTORS)
        given = assignment(tmp_path, f"./untidy.py:{name}")
        node = replace(given.instances[0], restart=Restart(limit_count=0), stop_within_ns=STOP_TIMEOUT_S * 10**9)
        send(process, replace(given, instances=(node,), transport="ipc", socket=str(runtime / f"p{process.pid}.1")))
        entry = BookEntry(1, 1, report(process, "bound").endpoint)
        send(process, Command(book=Book(1, "r", {"greeter": "greeter", "more": "greeter"}, {"greeter": entry})))
        return node

    return start_class


def send(process, *lines):
    process.stdin.write(b"".join(map(encode_line, lines)))
    process.stdin.flush()


def report(process, event, state=""):
    """Wait for the next report with this event and state."""
    others = []
    for line in process.stdout:
        found = msgspec.json.decode(line, type=ProcessReport)
        if (found.event, found.state) == (event, state):
            return found
        others.append(found)
    raise AssertionError(f"the process has ended after {others}")


def test_a_process_follows_each_command(process, start, tmp_path):
    node = start("Untidy")
    assert report(process, "life", "ready").node == "greeter"

    send(process, Command(start_node=replace(node, name="more", node="more")))
    assert report(process, "life", "ready").node == "more"

    send(process, Command(stop_node="more", because="enough"))
    stopped = report(process, "life", "stopped")
    assert (stopped.node, stopped.because) == ("more", "enough")

    send(process, Command(image=ImageStep("hold", 7)), Command(image=ImageStep("end", 7)))
    assert [report(process, "image", state).number for state in ("held", "ended")] == [7, 7]

    send(process, Command(code=CodePlace("new", str(tmp_path / "missing.zip"))), Command(stop="a deploy"))
    assert report(process, "life", "stopped").because == "a deploy"
    assert process.wait(PATIENCE_S) == 0
    assert "missing.zip, cannot be read" in (tmp_path / "log.jsonl").read_text()


def test_a_process_stops_in_order_when_its_launcher_is_gone(process, start, tmp_path):
    start("Untidy")
    report(process, "life", "ready")

    process.stdin.close()

    assert report(process, "life", "stopped").node == "greeter"
    assert process.wait(PATIENCE_S) == 0
    assert (tmp_path / "cancelled").read_text() == "True"
    assert GRACE_S < float((tmp_path / "alarm").read_text()) <= GRACE_S + STOP_TIMEOUT_S


def test_a_failed_process_says_why_and_does_not_get_the_stop_timeout(process, start, tmp_path):
    start("Broken")

    assert "no such luck" in report(process, "failed").because
    assert process.wait(PATIENCE_S) == EXIT_ENDED
    assert 0 < float((tmp_path / "alarm").read_text()) <= GRACE_S


def test_a_process_ends_when_its_launcher_is_gone_before_the_assignment(process):
    assert process.communicate(b"{", PATIENCE_S) == (b"", None)
    assert process.returncode == EXIT_FAILED
