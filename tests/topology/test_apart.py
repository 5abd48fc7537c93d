"""What the file of a kind does at import does not touch the command that loads its topology."""

from __future__ import annotations

import os
import signal
import socket
import sys
import threading
from pathlib import Path

import pytest

from tests.live.running import alive, eventually
from zactor.cli.common import home_of_file, load_file
from zactor.errors import UserError
from zactor.system.files import open_count
from zactor.topology import read
from zactor.topology.costs import costs
from zactor.topology.diagnostics import TopologyError
from zactor.topology.resources import resources_of

pytestmark = [
    pytest.mark.usefixtures("folder"),
    pytest.mark.filterwarnings("ignore:.*use of fork.*:DeprecationWarning"),
    pytest.mark.costly,
]


def topology_with(at_import: str, node: str = "") -> Path:
    Path("noisy.py").write_text(f"import zactor\n{at_import}\nclass Noisy(zactor.Actor):\n    size: int = 1\n")
    Path("t.yaml").write_text(f"name: t\nnodes:\n  a: {{kind: './noisy.py:Noisy'{node}}}\n")
    return Path("t.yaml")


def test_prints_variables_threads_programs_and_ports_stay_behind(
    folder: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as held:
        file = topology_with(
            "import atexit, os, pathlib, socket, subprocess, threading\n"
            "os.write(1, b'out' * 100_000); os.write(2, b'errors')\n"
            "os.environ['SET_AT_IMPORT'] = '1'\n"
            "threading.Thread(target=threading.Event().wait).start()\n"
            "atexit.register(os.unlink, 'pid')\n"
            "pathlib.Path('pid').write_text(str(subprocess.Popen(['sleep', '100']).pid))\n"
            f"server = socket.create_server({held.getsockname()})\n"
            "os.chdir('/')\n"
        )
        threads = set(threading.enumerate())

        topology = load_file(file)
        costs(topology), resources_of(topology, topology.processes)

    assert list(topology.nodes) == ["a"]
    assert "noisy" not in sys.modules
    assert "SET_AT_IMPORT" not in os.environ
    assert set(threading.enumerate()) <= threads
    assert tuple(capfd.readouterr()) == ("", "")
    eventually(lambda: not alive(int((folder / "pid").read_text())))


@pytest.mark.usefixtures("folder")
def test_the_model_and_the_mistakes_are_those_of_an_import_here() -> None:
    right = load_file(topology_with("", ", replicas: 2, settings: {size: 5}, env: {A: 1}"))
    with pytest.raises(TopologyError) as there:
        load_file(topology_with("", ", settings: {size: five, sise: 1}"))
    with pytest.raises(TopologyError) as here:
        read.load(Path("t.yaml"))

    assert there.value.diagnostics == here.value.diagnostics
    assert right == read.load(topology_with("", ", replicas: 2, settings: {size: 5}, env: {A: 1}"))


@pytest.mark.parametrize(
    ("at_import", "text"),
    [
        ("import os; os.write(2, b'no GPU'); os._exit(3)", "ended with exit 3. .* The process printed:\nno GPU"),
        ("import os; os.fork() or __import__('time').sleep(100); os.kill(os.getpid(), 9)", "was killed by signal 9"),
    ],
)
@pytest.mark.usefixtures("folder")
@pytest.mark.linux
def test_an_import_that_ends_its_process_is_a_message(at_import: str, text: str) -> None:
    with pytest.raises(UserError, match=text):
        load_file(topology_with(at_import))


@pytest.mark.usefixtures("folder")
@pytest.mark.parametrize(("error", "raised"), [(OSError(11, "no pid"), UserError), (MemoryError(), MemoryError)])
def test_a_child_that_cannot_start_leaves_no_blocked_signal_and_no_pipe(
    monkeypatch: pytest.MonkeyPatch, error: Exception, raised: type[Exception]
) -> None:
    def fail() -> int:
        raise error

    file = topology_with("")
    monkeypatch.setattr(os, "fork", fail)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    handles = open_count()

    with pytest.raises(raised):
        load_file(file)

    assert signal.pthread_sigmask(signal.SIG_SETMASK, mask) == mask
    assert open_count() <= handles


def test_shipped_kinds_and_a_name_need_no_other_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fork", None)
    Path("shipped.yaml").write_text("name: s\nnodes: {a: {kind: hello.greeter}}\n")

    assert load_file(Path("shipped.yaml")).name == "s"
    assert home_of_file(topology_with("1 / 0", ", env_file: missing"), None).name == "t"


def test_a_class_that_a_setting_of_a_shipped_kind_names_is_imported_apart_too(folder: Path) -> None:
    (folder / "own_policy.py").write_text("import os\nraise ValueError(os.getpid())\n")
    (folder / "t.yaml").write_text(
        "name: t\nnodes: {a: {kind: balancer.broker, settings: {policy: './own_policy.py:P'}}}"
    )

    with pytest.raises(TopologyError, match="ValueError") as raised:
        load_file(Path("t.yaml"))

    assert f"ValueError: {os.getpid()}" not in str(raised.value)


def test_files_that_do_not_get_on_in_one_process_are_refused_only_if_they_share_one(folder: Path) -> None:
    (folder / "vocabulary.py").write_text("import zactor\nclass Pay(zactor.Message[None]): pass\n")
    for name in ("orders", "bills"):
        (folder / name).mkdir()
        (folder / name / "own_config.py").write_text(f"{name} = 1")
        (folder / name / f"{name}_node.py").write_text(
            f"import os, zactor\nfrom own_config import {name}\nfrom vocabulary import Pay\n"
            f"assert os.environ.setdefault('DATABASE', '{name}') == '{name}'\n"
            "class A(zactor.Actor):\n    other: zactor.Ref[Pay]\n"
            "    @zactor.on\n    def pay(self, message: Pay) -> None: pass\n"
        )
    text = (
        "name: t\nnodes:\n  a: {kind: './orders/orders_node.py:A', links: {other: b}}\n"
        "  b: {kind: './bills/bills_node.py:A', links: {other: a}}\n"
    )
    (folder / "t.yaml").write_text(text)
    (folder / "together.yaml").write_text(text + "processes: {p: {nodes: [a, b]}}")

    assert list(load_file(Path("t.yaml")).nodes) == ["a", "b"]
    with pytest.raises(TopologyError, match="cannot import name 'bills'"):
        load_file(Path("together.yaml"))


@pytest.mark.extra  # not every system gives a process a network of its own
@pytest.mark.usefixtures("folder")
def test_a_port_that_a_library_in_c_opens_may_be_held() -> None:
    with socket.create_server(("127.0.0.1", 0)) as held:
        address = f"tcp://127.0.0.1:{held.getsockname()[1]}"
        file = topology_with(f"import zmq\nout = zmq.Context().socket(zmq.PUB)\nout.bind('{address}')")

        assert list(load_file(file).nodes) == ["a"]
