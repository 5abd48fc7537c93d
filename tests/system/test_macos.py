"""zactor under a pretended macOS, or on a real one. `pretended.py` says what the pretence can show."""

from __future__ import annotations

import json
import sys
from contextlib import closing, suppress

import pytest

from tests.docs.reader import Reader
from tests.docs.test_tutorial import ON_ONE_COMPUTER, on_a_free_port
from tests.system.pretence import missing_names
from zactor.launchers import doctor, self_test
from zactor.system import sockets
from zactor.system.assumptions import ASSUMPTIONS
from zactor.system.processes import open_process, own_processes

pytestmark = pytest.mark.costly

ACTORS = """
import subprocess, sys
from zactor import Actor, Message, on

class Add(Message[int]): pass
class Spawn(Message[list[int]]): pass

class Counter(Actor, durable=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total

class Keyed(Counter, durable=True, keyed=True): pass

class Parent(Actor):
    @on
    def start_both(self, message: Spawn) -> list[int]:
        ways = {"env": {}}, {"start_new_session": True}  # each loses one of the two signs of its origin
        return [subprocess.Popen([sys.executable, "-Sc", "__import__('time').sleep(300)"], **way).pid for way in ways]
"""


def said(place, line):
    done = place.shell(line)
    assert done.code == 0, (done.out, done.err)
    return done.out.strip()


def python(place, program):
    (place.folder / "program.py").write_text(program)
    return said(place, "python program.py")


def write(place, nodes):
    (place.folder / "mine.py").write_text(ACTORS)
    (place.folder / "topology.yaml").write_text(f"name: mine\nnodes: {{{nodes}}}\n")


@pytest.mark.linux
def test_the_pretence_takes_away_what_typeshed_names_and_proc_and_fork(mac):
    program = """
import os, select
for call in (lambda: select.EPOLLIN, lambda: open("/proc/self/stat"), lambda: os.stat("/proc/self"), os.fork):
    try:
        call()
    except Exception as error:
        print(type(error).__name__)
"""
    assert {"TCP_CORK", "SO_PEERCRED", "SOCK_NONBLOCK"} <= set(missing_names("darwin")["socket"])
    assert python(mac, program).split() == ["AttributeError", "FileNotFoundError", "FileNotFoundError", "SystemError"]


@pytest.mark.parametrize("name", ASSUMPTIONS)
def test_an_assumption_holds_on_this_system(tmp_path, name):
    ASSUMPTIONS[name](tmp_path)


def test_each_fallback_does_what_is_assumed(mac):
    program = """
import pathlib, tempfile
from zactor.system.assumptions import ASSUMPTIONS
for name, experiment in ASSUMPTIONS.items():
    experiment(pathlib.Path(tempfile.mkdtemp(dir=".")))
    print(name)
"""
    assert python(mac, program).splitlines() == list(ASSUMPTIONS)


def test_a_sync_is_a_full_one_and_its_failure_is_not_covered_by_a_weaker_one(mac):
    program = """
import errno, fcntl, os, pathlib
from zactor.system import files
def control(handle, command):
    print("full" if command == fcntl.F_FULLFSYNC else command)
    if failure:
        raise OSError(failure, "failed")
fcntl.fcntl = control
os.fsync = lambda handle: print("weak")
for failure in (errno.ENOTSUP, errno.EIO, 0):
    try:
        files.sync_data(1)
    except OSError as error:
        print(error.strerror)
os.makedirs("tree/inner")
pathlib.Path("tree/inner/file").touch()
files.sync_tree(pathlib.Path("tree"))
"""
    single = ["full", "weak", "full", "failed", "full"]

    assert python(mac, program).split() == [*single, "weak", "weak", "weak", "full"]


@pytest.mark.extra
def test_all_public_names_and_both_stages_work(mac):
    program = """
from zactor import *
from zactor.testing.faults import Simulated
from zactor.testing.stage import in_virtual_time
from mine import Add
for world in (in_virtual_time(), Simulated(1)):
    with world as stage:
        stage.add_topology("topology.yaml")
        print(stage.ask("counter", Add()))
"""
    write(mac, "counter: {kind: ./mine.py:Counter}")

    assert python(mac, program).split() == ["1", "1"]


@pytest.mark.extra
@pytest.mark.live
def test_a_piped_topology_runs_and_a_killed_process_leaves_no_subprocess(mac):
    write(mac, "parent: {kind: ./mine.py:Parent}")
    said(mac, "zactor up -d --timeout 100s - < topology.yaml")
    pids = set(json.loads(said(mac, "zactor ask parent Spawn")))
    assert len(pids & sleepers()) == 2

    said(mac, "zactor kill parent")

    assert not pids & sleepers()
    assert said(mac, "zactor down") == "mine: stopped"


def sleepers():
    return {each.pid for each in own_processes() if "".join(each.words).endswith(".sleep(300)")}


@pytest.mark.live
@pytest.mark.extra
def test_subprocesses_end_with_a_program_that_is_killed(mac):
    program = """
import os, zactor
from mine import Spawn
with zactor.launch("topology.yaml", timeout_s=100) as running:
    print(running.ask("parent", Spawn()), flush=True)
    os._exit(0)
"""
    write(mac, "parent: {kind: ./mine.py:Parent}")

    pids = set(json.loads(python(mac, program)))

    for pid in pids:
        with suppress(ProcessLookupError), closing(open_process(pid)) as process:
            process.wait(60)
    assert len(pids) == 2
    assert not pids & sleepers()


@pytest.mark.live
@pytest.mark.extra
def test_the_files_of_the_finder_disturb_nothing(mac):
    write(mac, "counter: {kind: ./mine.py:Counter}, keyed: {kind: ./mine.py:Keyed}")
    (mac.folder / "saved").mkdir()
    up = "up -d --timeout 100s"
    asks = ["ask counter Add", "ask keyed:a Add"]
    answers = []

    for line in (up, *asks, "save saved", "down", up, *asks, "runs", "down", "restore saved --yes", up, *asks, "down"):
        for folder in list(mac.folder.glob("**/")):
            (folder / ".DS_Store").write_bytes(b"\0\0\0\1Bud1")
        printed = said(mac, f"zactor {line}")
        assert "DS_Store" not in printed
        if line in asks:
            answers.append(printed)

    assert answers == ["1", "1", "2", "2", "2", "2"]


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize("platform", sorted({"darwin", sys.platform}))
def test_the_self_test_passes_and_leaves_nothing(place_on, platform):
    place = place_on(platform)

    findings = [json.loads(line) for line in place.shell("zactor doctor --self-test --json").out.splitlines()]

    # `left behind` looks at the whole computer, where other tests kill their launchers.
    assert [each for each in findings if each["state"] == "wrong" and each["check"] != "left behind"] == []
    assert {*ASSUMPTIONS, "http", "restore"} <= {each["check"] for each in findings if each["state"] == "ok"}
    assert not list(place.folder.glob(".self-test*"))


def test_the_self_test_reports_a_wrong_assumption_and_stops_at_a_failed_command(tmp_path, monkeypatch):
    monkeypatch.setattr(sockets, "peer_pid", lambda _: 0)
    monkeypatch.setattr(self_test, "TOPOLOGY", "name: [")

    findings = list(doctor.self_test_findings(tmp_path))

    assert [each.check for each in findings if each.state == "wrong"] == ["unix sockets", "up"]
    assert "topology.yaml:" in findings[-1].found


@pytest.mark.live
@pytest.mark.extra
def test_every_line_of_the_tutorial_for_one_computer(mac):
    open_port = "{listen:", "{tokens: false, listen:"  # as the page tells the user of a Mac
    blocks = [each._replace(text=each.text.replace(*open_port)) for each in ON_ONE_COMPUTER]

    Reader(mac.folder, mac.environment).follow(on_a_free_port(blocks))


@pytest.mark.extra
def test_what_needs_linux_is_refused_in_one_sentence(mac):
    program = """
import asyncio
from nodes.files.s3.cli import _in_memory
from nodes.kv.cli_lock import hold
from zactor import UserError
from zactor.servers.http.access import cannot_listen
from zactor.live.ports.datagrams import _membership
from zactor.live.ports.listeners import borrowed
from zactor.live.ports.port_sockets import SocketFile
for call in (
    lambda: asyncio.run(hold(None, b"name", b"", 1, None, ["true"], print)),
    lambda: asyncio.run(borrowed("no-lender", "192.0.2.1", 80, "").__aenter__()),
    lambda: _in_memory("a key"),
    lambda: _membership(None),
    lambda: SocketFile("@name"),
):
    try:
        call()
    except UserError as error:
        print(error)
    except OSError as error:
        print(cannot_listen("there", error))
"""
    assert ["needs Linux, and this is macOS: " in line for line in python(mac, program).splitlines()] == [True] * 5


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize("flags", ["-d", "--take"])
def test_hosts_are_refused_before_anything_is_made(mac, flags):
    hosts = "hosts: {a: {address: 127.0.0.1}}"
    (mac.folder / "topology.yaml").write_text(f"name: far\n{hosts}\nnodes: {{greeter: {{kind: hello.greeter}}}}")

    done = mac.shell(f"zactor up {flags}")

    [sentence] = done.err.splitlines()
    assert "`hosts` needs Linux" in sentence
    assert done.code == 2
    assert not (mac.folder / ".zactor").exists()
