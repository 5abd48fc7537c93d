"""What actors print, log and raise is on the terminal of `up` and of a script."""

from __future__ import annotations

import os
import re
import signal

import pytest

from tests.cli.terminal import Terminal
from tests.cli.transcript import TIMEOUT_S
from tests.live.running import eventually

pytestmark = [pytest.mark.costly, pytest.mark.live]

SHOP = """
import logging, signal, sys, time
from collections.abc import AsyncIterator
import structlog
from zactor import Actor, ActorFailed, Secret, Stream, launch, method, on

class Count(Stream[int]):
    pass

class Shop(Actor):
    @method
    def talk(self) -> int:
        print("printed")
        self.log.info("logged", password=Secret("sesame-17").reveal())
        logging.getLogger("app").info("informed")
        logging.getLogger("app").error("warned")
        structlog.get_logger().info("structured")
        return 1

    @method
    def fail(self) -> int:
        return {}[Secret("sesame-17").reveal()]

    @method
    def flood(self, count: int) -> int:
        sys.stdout.write("".join(f"line {number}\\n" for number in range(count)))
        return count

    @on(interleave=True)
    async def count_up(self, message: Count) -> AsyncIterator[int]:
        yield 1
        raise ValueError("no more")

"""


def write_script(place, body, arguments=""):
    lines = "".join(f"        {line}\n" for line in body.splitlines())
    main = f'if __name__ == "__main__":\n    with launch(__file__, {arguments}) as client:\n{lines}'
    (place.folder / "shop.py").write_text(SHOP + main)


def script(place, body, arguments="", redirection=""):
    write_script(place, body, arguments)
    return place.shell(f"python shop.py {redirection}")


def events(text):
    return re.findall(r"^\d\d:\d\d:\d\d\.\d{3} shop +\[\w+ *\] (\w+)", text, re.MULTILINE)


def test_a_script_shows_prints_events_and_failures_and_where_its_ask_failed(alone):
    done = script(alone, 'print(client.ask("shop", Shop.talk()))\nclient.ask("shop", Shop.fail())')

    assert (done.code, done.out) == (1, "1\n"), done.err
    assert events(done.err) == ["printed", "logged", "informed", "warned", "structured", "handler_failed"]
    assert "sesame-17" not in re.sub(r".*Secret\(.*", "", done.err)
    uncaught = done.err.partition("ActorTraceback")[2]
    assert re.findall(r'File ".*/(.*)", line \d+, in (.*)', uncaught) == [("shop.py", "fail"), ("shop.py", "<module>")]
    assert uncaught.endswith("zactor.errors.ActorFailed: shop: KeyError: '***'\n")
    logs = alone.shell("zactor logs -t shop.py").out
    [printed] = [line for line in done.err.splitlines() if line.endswith("] printed")]
    assert printed in logs.splitlines()


@pytest.mark.extra
def test_inline_each_line_is_shown_once(alone):
    done = script(alone, 'client.ask("shop", Shop.talk())', "inline=True")

    assert done.out.startswith("printed\n")
    assert events(done.err) == ["logged", "informed"]
    assert [(done.out + done.err).count(each) for each in ("printed", "warned", "structured")] == [1, 1, 1]


@pytest.mark.extra
def test_a_quiet_script_shows_nothing(alone):
    assert script(alone, 'print(client.ask("shop", Shop.talk()))', "quiet=True") == (0, "1\n", "")


@pytest.mark.extra
def test_every_call_of_a_client_gets_the_traceback(alone):
    body = """
async def ask(other):
    await other.ask("shop", Shop.fail())
for call in (
    lambda: list(client.stream("shop", Count())),
    lambda: list(client.map("shop", [Shop.fail()])),
    lambda: client.run(ask),
):
    try:
        call()
    except ActorFailed as failure:
        print("shop.py" in str(failure.__cause__), "/kernel/" in str(failure.__cause__), "/kernel/" in failure.detail)
"""
    assert script(alone, body, "quiet=True").out == "True False True\n" * 3


@pytest.mark.extra
def test_a_flood_is_cut_and_the_line_leads_to_the_rest(alone):
    done = script(alone, 'client.ask("shop", Shop.flood(count=30_000), 60)')

    cuts = re.findall(r"^zactor: ([\d,]+) lines are left out, .*; see: (.*)", done.err, re.MULTILINE)
    assert len(events(done.err)) + sum(int(count.replace(",", "")) for count, _ in cuts) == 30_000
    assert events(alone.shell(cuts[0][1]).out).count("line") == 30_000


WORK = """
client.ask("shop", Shop.flood(count=4000), 60)
client.send("shop", Shop.fail())
time.sleep(0.5)
print(client.ask("shop", Shop.talk()))
"""


@pytest.mark.extra
@pytest.mark.parametrize("redirection", ["2>&-", "2>/dev/full", "2> >(true)"])
def test_a_closed_or_full_standard_error_harms_nobody(alone, redirection):
    done = script(alone, f"signal.signal(signal.SIGPIPE, signal.SIG_DFL){WORK}", redirection=redirection)

    assert (done.code, done.out) == (0, "1\n")


@pytest.mark.extra
@pytest.mark.parametrize("is_full", [False, True])
def test_a_pipe_that_nobody_reads_holds_up_nobody_and_keeps_room_for_the_script(alone, is_full):
    write_script(alone, WORK + ("" if is_full else 'print("the end", file=sys.stderr)'))
    reading, writing = os.pipe()
    if is_full:
        os.write(writing, bytes(1 << 16))
    process = alone.start("python shop.py", stderr=writing)
    os.close(writing)

    assert process.communicate(timeout=TIMEOUT_S)[0] == b"1\n"
    assert process.returncode == 0
    with open(reading) as pipe:
        shown = pipe.read()
    assert is_full or ("lines are left out" in shown and shown.endswith("\n") and "the end\n" in shown)


@pytest.mark.extra
@pytest.mark.parametrize(
    ("line", "is_shown"),
    [
        ("zactor up shop.py", True),
        ("zactor up shop.py --watch", True),
        ("zactor up shop.py -q", False),
        ("env NOTIFY_SOCKET=$PWD/notify zactor up shop.py", False),
    ],
)
def test_up_shows_the_output_on_standard_error_and_ask_shows_where_it_failed(alone, line, is_shown):
    (alone.folder / "shop.py").write_text(SHOP)
    process = alone.start(f"exec {line}")
    while not process.stdout.readline().startswith(b"ready"):
        assert process.poll() is None
    alone.shell("zactor ask shop talk")
    asked = alone.shell("zactor ask shop fail")
    process.send_signal(signal.SIGTERM)
    out, err = (each.decode() for each in process.communicate(timeout=TIMEOUT_S))

    assert events(out) == []
    assert events(err) == ["printed", "logged", "informed", "warned", "structured", "handler_failed"] * is_shown
    assert (asked.code, asked.out) == (1, "")
    assert re.findall(r'File ".*/(.*)", line \d+, in (.*)', asked.err) == [("shop.py", "fail")]
    assert asked.err.startswith("zactor: ActorFailed: shop: KeyError: '***'\n")


@pytest.mark.extra
def test_a_watch_of_a_running_topology_shows_its_output_from_then_on(alone):
    (alone.folder / "shop.py").write_text(SHOP)
    alone.shell("zactor up -d shop.py && zactor ask shop flood count=1")
    process = alone.start("exec zactor up shop.py --watch")
    while not process.stdout.readline().startswith(b"watching"):
        assert process.poll() is None
    alone.shell("zactor ask shop talk && zactor down")

    assert events(process.communicate(timeout=TIMEOUT_S)[1].decode())[:2] == ["printed", "logged"]
    assert "printed" not in (alone.folder / ".zactor/shop/up.out").read_text()


@pytest.mark.extra
def test_a_terminal_that_nobody_reads_holds_up_no_restart_and_no_end(alone):
    (alone.folder / "shop.py").write_text(SHOP)
    terminal = Terminal(alone, "zactor up shop.py")
    try:
        terminal.until(lambda shown: "ready: " in shown)
        alone.shell("zactor ask shop talk")
        terminal.until(lambda shown: "structured" in shown and "\x1b[" in shown)
        assert alone.shell("zactor ask shop flood count=4000 && zactor kill shop").code == 0
        eventually(lambda: alone.shell("zactor ask shop talk").out == "1\n")
        terminal.process.send_signal(signal.SIGTERM)
        assert terminal.process.wait(TIMEOUT_S) == 0
    finally:
        terminal.close()
