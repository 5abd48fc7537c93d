"""The parts that bring the nodes' output to a terminal: the choice of lines, floods, and streams that do not work."""

from __future__ import annotations

import io
import os
import re
import shutil
import sys
import threading
import time
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from nodes.hello import Greeter
from tests.live.running import eventually
from zactor import Actor
from zactor.launchers.terminal import node_output, writer
from zactor.launchers.terminal.node_output import BURST_LINES, LineAllowance, LogTail
from zactor.launchers.terminal.writer import TerminalWriter
from zactor.live.output.logs import USER_MARK, Lines
from zactor.live.world import BOTH, SHIPPED, USER, author_of, is_called_by_user
from zactor.logs.reading.event_text import text_of
from zactor.system import libc
from zactor.system.folder_watch import FolderWatch
from zactor.system.support import IS_LINUX
from zactor.system.terminal import is_service, shows_colours, takes_escapes
from zactor.topology.read import load

PRINT = {"level": "info", "hlc": 1, "node": "shop", "process": "shop", "event": "printed"}


def event(name, level="info", **fields):
    return PRINT | {"level": level, "event": name} | fields


def tail_of(path, *, shows_prints=True):
    return LogTail(path, (LineAllowance(), LineAllowance()), shows_prints=shows_prints)


def names(tail, *, is_last=False):
    return [each.get("text", each["event"]) for each in tail.read(is_last=is_last)]


@pytest.fixture
def log(tmp_path):
    lines = Lines(tmp_path / "shop.jsonl")
    tail = tail_of(tmp_path / "shop.jsonl")
    yield lines, tail
    lines.close()
    tail.close()


def test_the_users_lines_and_failures_are_chosen_and_routine_events_are_not(log):
    lines, tail = log
    lines.add(event("became_leader"))
    lines.add(event("became_leader", mine=1), USER_MARK)
    lines.add(event("peer_lost", "warning", because='"event":"printed" {"level":"error"'))
    lines.say(PRINT, "hello\n")
    lines.add(event("step_failed", "warning", traceback="Traceback"))
    lines.add(event("copy_damaged", "error"))
    lines.add(event("echoed", "error", logger="app"))
    lines.add(event("wrong_type", "warning"))
    lines.flush()

    assert names(tail) == ["became_leader", "hello", "step_failed", "copy_damaged", "wrong_type"]
    assert names(tail) == []


def test_text_without_a_newline_is_shown_after_a_while_and_only_once(log, monkeypatch):
    lines, tail = log
    monkeypatch.setattr(node_output, "UNFINISHED_S", 3600)
    lines.say(PRINT, "wait")
    assert names(tail) == []
    assert names(tail, is_last=True) == ["wait"]

    monkeypatch.setattr(node_output, "UNFINISHED_S", 0)
    lines.say(PRINT, "ing")
    assert names(tail) == ["ing"]
    lines.say(PRINT, "\nnext\n")
    assert names(tail) == ["next"]


@given(st.lists(st.tuples(st.text('a\n"\\é', max_size=6), st.booleans()), max_size=12))
def test_each_printed_character_is_shown_once_whenever_the_log_is_read(tmp_path_factory, pieces):
    path = tmp_path_factory.mktemp("log") / "shop.jsonl"
    lines = Lines(path)
    tail = tail_of(path)
    shown = []
    for text, is_read in pieces:
        lines.say(PRINT, text)
        shown += names(tail, is_last=True) if is_read else []
    lines.close()
    shown += names(tail, is_last=True)
    tail.close()

    assert "".join(shown) == "".join(text for text, _ in pieces).replace("\n", "")


def test_a_flood_is_counted_exactly_and_hides_no_failure(log):
    lines, tail = log
    for number in range(3 * BURST_LINES):
        lines.add(event("tick", number=number), USER_MARK)
        lines.add(event("routine"))
        if number == 2 * BURST_LINES:
            lines.add(event("handler_failed", "error", traceback="Traceback"))
    lines.say(PRINT, "a\n" * 1000)

    shown = names(tail)

    assert shown == ["tick"] * BURST_LINES + ["handler_failed"]
    assert tail.left_out == 2 * BURST_LINES + 1000


def test_a_log_that_was_emptied_is_read_from_its_start(log, tmp_path):
    lines, tail = log
    lines.say(PRINT, "a long first line\n")
    assert names(tail) == ["a long first line"]
    os.truncate(tmp_path / "shop.jsonl", 0)
    lines.say(PRINT, "second\n")

    assert names(tail) == ["second"]


@pytest.fixture
def following(tmp_path, capsys):
    """Follows the folder `run`. The result waits until a text was shown, and returns all that was shown."""
    folder = tmp_path / "run"
    folder.mkdir()
    (folder / "old.jsonl").write_text(' {"level":"info","event":"before"}\n')
    topology = SimpleNamespace(hosts={}, processes=[SimpleNamespace(transport="ipc")])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node_output, "is_inline", lambda _topology: False)
        output = node_output.NodeOutput(topology, SimpleNamespace(run_folder=lambda _run: folder), "run")
        parts = []

        def shown(text):
            eventually(lambda: parts.append(sys.stderr.getvalue()) or text in parts[-1])
            return parts[-1]

        yield folder, shown
        output.close()


def test_lines_follow_a_rotation_and_a_removed_folder_and_older_ones_stay_out(following):
    folder, shown = following
    lines = Lines(folder / "shop.jsonl", budget_bytes=2000)
    for turn in range(3):
        for number in range(12):
            lines.say(PRINT, f"line {turn}.{number}\n")
        shown(f"line {turn}.11\n")
    lines.close()
    shutil.rmtree(folder)
    folder.mkdir()
    lines = Lines(folder / "shop.jsonl")
    lines.say(PRINT, "again\n")
    lines.close()

    texts = [line.partition("] ")[2] for line in shown("again").splitlines()]
    assert texts == [*(f"line {turn}.{number}" for turn in range(3) for number in range(12)), "again"]


@pytest.mark.parametrize("has_inotify", [True, False])
def test_a_watch_wakes_for_a_write_and_for_an_interruption(tmp_path, monkeypatch, has_inotify):
    if not has_inotify:
        monkeypatch.setattr(libc, "_library", object)
    watch = FolderWatch(tmp_path)
    assert watch.wait(0) is None
    (tmp_path / "a").touch()
    assert watch.wait() is None
    with open(tmp_path / "a", "a") as file:
        file.write("a")
    assert watch.wait() == ({"a"} if has_inotify and IS_LINUX else None)
    watch.interrupt()
    watch.wait()
    watch.close()


@pytest.mark.parametrize(
    ("printed", "acting"),
    [
        ("\x1b[1;31mred\x1b[0m \x1b[38;5;200mpink", ["\x1b[1;31m", "\x1b[0m", "\x1b[38;5;200m"]),
        ("\x1b[2J\x1b]0;title\x07\x1b[8mhidden\x1b[31;5m\r\x08\x9b31m\x1b[>4;2m\u202e", []),
    ],
)
def test_only_colours_act_on_a_terminal(printed, acting):
    controls = re.compile(r"\x1b\[[0-9;]*m|[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]").findall
    ours = controls(node_output._line_of(PRINT | {"text": "plain"}, True))

    found = controls(node_output._line_of(PRINT | {"text": printed}, True))

    assert found == [*ours[:-1], *acting, ours[-1], "\x1b[0m"]
    assert controls(node_output._line_of(PRINT | {"text": printed}, False)) == []
    logged = event(printed, field=printed, traceback=printed)
    assert "\x1b[2J" not in node_output._line_of(logged, True)


class StuckStream(io.StringIO):
    def __init__(self):
        super().__init__()
        self.is_free = threading.Event()

    def write(self, text):
        self.is_free.wait()
        return super().write(text)


def test_lines_for_a_stuck_terminal_are_bounded_and_counted(monkeypatch):
    stream = StuckStream()
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.setattr(writer, "WAITING_LENGTH_MAX", 1000)
    terminal = TerminalWriter("zactor logs")
    for _ in range(5000):
        terminal.put("a line\n")
    terminal.put("a failure\n", is_urgent=True)
    stream.is_free.set()
    terminal.close(time.monotonic() + 60)

    shown = stream.getvalue()
    counts = re.findall(r"zactor: ([\d,]+) lines are left out, .*; see: zactor logs\n", shown)
    assert shown.count("a line\n") + sum(int(each.replace(",", "")) for each in counts) == 5000
    assert shown.count("a line\n") < 1000
    assert "a failure\n" in shown


def test_the_end_does_not_wait_for_a_stuck_terminal(monkeypatch):
    stream = StuckStream()
    monkeypatch.setattr(sys, "stderr", stream)
    terminal = TerminalWriter("zactor logs")
    terminal.put("a line\n")

    terminal.close(time.monotonic() + 0.01)

    assert stream.getvalue() == ""
    stream.is_free.set()


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, False),
        ({"NOTIFY_SOCKET": "/nowhere"}, True),
        ({"KUBERNETES_SERVICE_HOST": "pod.invalid"}, True),
        ({"SYSTEMD_EXEC_PID": "PID"}, True),
        ({"JOURNAL_STREAM": "STREAM"}, True),
        ({"INVOCATION_ID": "1f", "SYSTEMD_EXEC_PID": "0", "JOURNAL_STREAM": "0:0"}, False),  # inherited by a desktop
    ],
)
def test_a_service_is_known_by_what_systemd_and_kubernetes_set(monkeypatch, capfd, variables, expected):
    status = os.fstat(2)
    own = {"PID": str(os.getpid()), "STREAM": f"{status.st_dev}:{status.st_ino}"}
    for name in ("NOTIFY_SOCKET", "KUBERNETES_SERVICE_HOST"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, own.get(value, value))
    assert not is_service()  # pytest has replaced the stream, as a notebook does

    monkeypatch.setattr(sys, "stderr", sys.__stderr__)
    assert is_service() == expected


def test_the_author_of_a_class_is_known_by_its_file():
    class Mine(Actor):
        pass

    class Polite(Greeter):
        pass

    assert [author_of(each) for each in (Mine, Greeter, Polite)] == [USER, SHIPPED, BOTH]
    assert is_called_by_user()
    assert not eval(compile("ask()", sys.modules[Greeter.__module__].__file__, "eval"), {"ask": is_called_by_user})


HOSTS = """
name: far
hosts: {here: {address: 127.0.0.1}, there: {address: 127.0.0.2, ssh: nobody@127.0.0.2}}
nodes:
  near: {kind: hello.greeter, host: here}
  far: {kind: hello.greeter, host: there}
"""


def test_one_line_stands_for_other_hosts_whose_fetched_logs_are_not_shown(tmp_path, capsys):
    (tmp_path / "far.yaml").write_text(HOSTS)
    topology = load(tmp_path / "far.yaml")
    home = SimpleNamespace(run_folder=lambda _run: tmp_path, read_run=lambda _run: topology)
    (tmp_path / "run.json").touch()

    with node_output.showing_output(topology, home, "run", is_quiet=False):
        for name in ("near", "far"):
            lines = Lines(tmp_path / f"{name}.jsonl")
            lines.say(PRINT, f"from {name}\n")
            lines.close()

    notice, line = capsys.readouterr().err.splitlines()
    assert re.fullmatch(r"zactor: the output of the nodes on there is not shown here; see: .*logs -f -t far", notice)
    assert line.endswith("] from near")


@pytest.mark.parametrize(
    ("printed", "shown"),
    [
        ("1/3\r2/3\r3/3", "3/3"),
        ("\r 50%|#  |\r100%|###|", "100%|###|"),  # tqdm
        ("\rinner 4/5\x1b[A", "inner 4/5"),  # a nested bar of tqdm
        ("\r\x1b[2Kone\r\x1b[2Ktwo\r   \r", "two"),
        ("a line of Windows\r", "a line of Windows"),
        ("no bar\x1b[2K", "no bar\\x1b[2K"),
    ],
)
def test_a_line_that_redraws_itself_shows_its_last_state(printed, shown):
    assert text_of(PRINT | {"text": printed}).partition("] ")[2] == f"{shown}\n"


def test_a_bar_that_only_removes_itself_is_no_line():
    texts = ("\r   \x1b[A", "", "\rdone")

    assert [node_output._only_erases(PRINT | {"text": text}) for text in texts] == [True, False, False]


@pytest.mark.parametrize(("name", "is_able"), [("xterm", True), ("dumb", False)])
def test_a_dumb_terminal_gets_no_colours_and_no_bars(monkeypatch, name, is_able):
    monkeypatch.setenv("TERM", name)
    monkeypatch.delenv("NO_COLOR", raising=False)
    terminal = SimpleNamespace(isatty=lambda: True)

    assert (shows_colours(terminal), takes_escapes(terminal)) == (is_able, is_able)
