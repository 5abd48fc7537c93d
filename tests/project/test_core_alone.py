"""The core stands alone: all here but the first test runs in a copy without `zactor/stateful` and `nodes/entities`."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest
import zmq

from tests.live.running import eventually, private_runtime
from tests.support.core_alone import ROOT, copy_core
from tests.support.ports import free_port
from tests.support.pythons import outside_of_pytest

pytestmark = pytest.mark.costly

COMMAND_S = 120.0
MISSING = "needs zactor's platform (zactor/stateful and nodes/entities), and this installation lacks it"

CLOCK = """
import sys
from zactor import Actor, Cron, Message, on

class Strike(Message[None]):
    pass

class Say(Message[str]):
    pass

class Loaded(Message[list[str]]):
    pass

class Clock(Actor):
    def on_start(self) -> None:
        self.strikes = 0
        self.every(Cron("* * * * *"), Strike())

    @on
    def strike(self, message: Strike) -> None:
        self.strikes += 1

    @on
    def say(self, message: Say) -> str:
        return "one"

    @on
    def loaded(self, message: Loaded) -> list[str]:
        return [name for name in sys.modules if name.startswith(("zactor.stateful", "nodes.entities"))]
"""

PLAIN = "name: plain\nnodes:\n  clock: {kind: ./clock.py:Clock}\n"

GATEWAYS = """\
  http: {kind: gateway.http, links: {nodes: clock}, settings: {listen: "127.0.0.1:%d", expose: [clock.Say]}}
  zeromq: {kind: gateway.zeromq, links: {nodes: clock}, settings: {listen: "tcp://127.0.0.1:%d", expose: [clock.Say]}}
"""

PROGRAM = """
from clock import Clock
from zactor import *
from zactor.testing.stage import in_virtual_time

with in_virtual_time() as stage:
    stage.add("clock", Clock)
    stage.run(180)
    print(stage.actor("clock").strikes)
try:
    class Counter(Actor, durable=True):
        pass
except UserError as problem:
    print(problem)
try:
    from zactor import Workflow
except ImportError as problem:
    print(problem)
"""


class Project:
    """A folder with the plain actor `Clock`, in which one Python runs commands."""

    def __init__(self, python: Path | str, folder: Path) -> None:
        self.python = python
        self.folder = folder
        (folder / "clock.py").write_text(CLOCK)
        (folder / "plain.yaml").write_text(PLAIN)

    def run(self, *words: str, code: int | None = 0) -> str:
        """Run the Python, and return what it has printed. `code` is the exit code, or None for any."""
        options = {"cwd": self.folder, "env": outside_of_pytest(), "stdin": subprocess.DEVNULL, "timeout": COMMAND_S}
        done = subprocess.run([self.python, *words], capture_output=True, text=True, **options)
        assert code in (None, done.returncode), f"{words}\n{done.stdout}\n{done.stderr}"
        return done.stdout + done.stderr

    def zactor(self, line: str, code: int | None = 0) -> str:
        return self.run("-P", "-m", "zactor", *line.split(), code=code)

    @contextmanager
    def running(self, file: str) -> Iterator[None]:
        self.zactor(f"up -d {file}")
        try:
            yield
        finally:
            self.zactor("down")

    def edit(self, old: str, new: str) -> None:
        file = self.folder / "clock.py"
        file.write_text(file.read_text().replace(old, new))


@pytest.fixture(scope="module", autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


@pytest.fixture(scope="module")
def python(tmp_path_factory) -> Path:
    return copy_core(tmp_path_factory.mktemp("core"))


@pytest.fixture
def core(python, tmp_path) -> Project:
    return Project(python, tmp_path)


@pytest.mark.live
def test_a_plain_node_and_its_commands_import_nothing_of_the_platform(tmp_path):
    whole = Project(sys.executable, tmp_path)

    with whole.running("plain.yaml"):
        assert json.loads(whole.zactor("ask clock Loaded --json")) == []
        imports = whole.run("-P", "-v", "-m", "zactor", "ps")

    assert "import 'zactor.cli.commands.ps'" in imports
    assert "import 'zactor.stateful" not in imports
    assert "import 'nodes.entities" not in imports


def test_cron_works_and_the_names_of_the_platform_say_what_is_missing(core):
    strikes, durable, workflow = core.run("-c", PROGRAM).splitlines()

    assert strikes == "3"
    assert f"Counter has durable=True, which {MISSING}" in durable
    assert f"zactor.Workflow {MISSING}" in workflow


@pytest.mark.extra
def test_the_help_has_the_core_and_the_commands_of_the_platform_say_what_is_missing(core):
    assert "restart" in core.zactor("--help")
    assert "def ask(" in core.zactor("help Actor.ask")
    assert "raft.peer" in core.zactor("kinds")
    assert MISSING in core.zactor("state list", code=2)


SYSTEMS = {
    "raft-kv": ("kv put greeting hello", "raft status", "kv/0", "raft"),
    "paxos-kv": ("kv put greeting hello", "paxos status", "kv/0", "paxos"),
    "ntp": ("ask stamper/0 Stamp", "time status", "stamper/0", "ntp"),
    "ptp": ("ps", "time status", "slave/0", "ptp"),
    "balancer": ("balancer status", "ps", "slow/0", "balancer"),
    "files": ("fs put plain.yaml /hello", "fs cat /hello", "metadata/0", "files"),
    "bank": ("ask bank Transfer source=0 target=1 cents=2500", "trace Transfer", "bank", ""),
}
"""For each file of `configs`: two commands that use the system, a node to replay, and the system's trial."""


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize("system", SYSTEMS)
def test_a_shipped_system_runs_with_all_tools(core, system):
    *commands, node, trial = SYSTEMS[system]
    for name in (f"{system}.yaml", "bank.py"):
        shutil.copy(ROOT / "configs" / name, core.folder)

    with core.running(f"{system}.yaml"):
        if system == "ptp":  # the clocks first have to choose a master
            eventually(lambda: "unsynced" not in core.zactor("time status", code=None))
        for line in (*commands, "restart --changed"):
            core.zactor(line)
        assert ": saved " in core.zactor("save saved")

    assert node in core.zactor(f"logs -t {system}.yaml")
    assert "as recorded" in core.zactor(f"replay {node} -t {system}.yaml")
    core.zactor(f"view {system}.yaml --html run.html")
    assert (core.folder / "run.html").stat().st_size
    if trial:
        core.zactor(f"sim {ROOT}/configs/trials/{trial}-trial.yaml --seed 1")


@pytest.mark.extra
@pytest.mark.live
def test_the_gateways_answer_with_the_code_that_a_restart_has_loaded(core):
    http_port = free_port()
    zeromq_port = free_port()
    (core.folder / "plain.yaml").write_text(PLAIN + GATEWAYS % (http_port, zeromq_port))
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    with core.running("plain.yaml"), zmq.Context() as context, context.socket(zmq.REQ) as socket:
        core.edit('"one"', '"second"')
        core.zactor("restart --changed")
        request = urllib.request.Request(f"http://127.0.0.1:{http_port}/v1/clock/Say", method="POST")
        with direct.open(request, timeout=COMMAND_S) as answer:
            assert json.load(answer) == "second"
        socket.linger = 0
        socket.rcvtimeo = int(COMMAND_S * 1000)
        socket.connect(f"tcp://127.0.0.1:{zeromq_port}")
        socket.send(msgspec.msgpack.encode(["clock", "Say", {}]))
        assert b"second" in socket.recv()


@pytest.mark.extra
@pytest.mark.live
def test_up_with_watch_loads_a_saved_file(core):
    output = core.folder / "up.txt"
    command = [core.python, "-P", "-m", "zactor", "up", "--watch", "plain.yaml"]
    with output.open("w") as file:
        options = {"cwd": core.folder, "env": outside_of_pytest(), "stdin": subprocess.DEVNULL}
        up = subprocess.Popen(command, stdout=file, stderr=file, **options)
    try:
        eventually(lambda: "ready:" in output.read_text(), COMMAND_S)
        core.edit('"one"', '"second"')
        eventually(lambda: "second" in core.zactor("ask clock Say", code=None), COMMAND_S)  # the reload may cut it off
    finally:
        up.send_signal(signal.SIGTERM)
        up.wait(COMMAND_S)


@pytest.mark.extra
@pytest.mark.parametrize("part", [f"{number}/8" for number in range(1, 9)])
def test_the_tests_of_the_core_and_of_the_shipped_systems_pass(tmp_path, part):
    python = copy_core(tmp_path, "tests", "configs", "bin", "pyproject.toml", "README.md")
    variables = outside_of_pytest() | {"PATH": f"{python.parent}{os.pathsep}{os.environ['PATH']}"}
    command = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--part", part]

    assert subprocess.run(command, cwd=tmp_path, env=variables, stdin=subprocess.DEVNULL).returncode == 0
