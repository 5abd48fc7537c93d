"""Programs that speak plain ZeroMQ and Majordomo, at a balancer that runs: real sockets, and workers that die."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import zmq

from tests.live.running import PATIENCE_S, Launched, command, eventually, private_runtime
from zactor.message import MESSAGE_SIZE_MAX

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: gate
nodes:
  gate: {kind: balancer.broker, settings: {listen: 'ipc://PATH', queue: 5, plain: echo}}
  crowd: {kind: balancer.broker, settings: {listen: 'ipc://PATH.crowd'}}
"""


@pytest.fixture(scope="module", autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


class Programs:
    """Sockets at the balancer of a topology."""

    def __init__(self, launched: Launched, address: str) -> None:
        self.launched = launched
        self.address = address
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._sockets: list[zmq.Socket[bytes]] = []

    def socket(self, kind: int = zmq.DEALER, address: str = "") -> zmq.Socket[bytes]:
        socket = self._context.socket(kind)
        socket.set(zmq.RCVTIMEO, int(PATIENCE_S * 1000))
        socket.set(zmq.LINGER, 0)
        socket.connect(address or self.address)
        self._sockets.append(socket)
        return socket

    def worker(self, *ready: bytes, kind: int = zmq.DEALER) -> zmq.Socket[bytes]:
        """A worker that the balancer knows."""
        before = len(self.status()["workers"])
        socket = self.socket(kind)
        socket.send_multipart(ready or (b"READY",))
        eventually(lambda: len(self.status()["workers"]) > before)
        return socket

    def status(self) -> dict[str, Any]:
        done = subprocess.run(
            command("balancer", "status", "-n", "gate", "--json"),
            cwd=self.launched.folder,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=True,
        )
        found: dict[str, Any] = json.loads(done.stdout)
        return found

    def close(self) -> None:
        for socket in self._sockets:
            socket.close()
        self._context.term()


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory, runtime: Path) -> Iterator[Launched]:
    topology = TOPOLOGY.replace("PATH", str(runtime / "gate"))
    with Launched(tmp_path_factory.mktemp("gate"), topology) as launched:
        yield launched.ready()


@pytest.fixture
def programs(launched: Launched, runtime: Path) -> Iterator[Programs]:
    found = Programs(launched, f"ipc://{runtime / 'gate'}")
    yield found
    found.close()
    eventually(lambda: not found.status()["workers"])


def test_each_is_served_in_its_own_words(programs: Programs) -> None:
    worker, client = programs.worker(), programs.socket(zmq.REQ)
    client.send(b"tea")
    tag, body = worker.recv_multipart()
    worker.send_multipart([tag, body + b" is done"])
    assert client.recv() == b"tea is done"

    old = programs.socket(zmq.REQ)
    old.send_multipart([b"MDPC01", b"cook", b"soup"])
    new = programs.worker(b"MDPW02", b"\1", b"cook")  # it has something to do, so it may be silent
    while (heard := new.recv_multipart()) == [b"MDPW02", b"\5"]:
        continue  # a heartbeat: the machine is busy
    header, command_, tag, empty, body = heard
    assert (header, command_, empty, body) == (b"MDPW02", b"\2", b"", b"soup")
    new.send_multipart([b"MDPW02", b"\3", tag, b"", b"half"])
    new.send_multipart([b"MDPW02", b"\4", tag, b"", b"whole"])
    assert old.recv_multipart() == [b"MDPC01", b"cook", b"half", b"whole"]

    for service, answer in ((b"cook", b"200"), (b"bake", b"404")):
        old.send_multipart([b"MDPC01", b"mmi.service", service])
        assert old.recv_multipart()[2:] == [answer]


def test_what_goes_wrong_is_said_at_once(programs: Programs) -> None:
    client = programs.socket()
    client.send(bytes(MESSAGE_SIZE_MAX + 1))
    assert client.recv_multipart()[1] == b"zactor.TooLarge"

    worker, crowd = programs.worker(), programs.socket()
    crowd.send(b"tea")
    tag, _ = worker.recv_multipart()
    for _ in range(7):  # of which five may wait
        crowd.send(b"tea")
    refused = [crowd.recv_multipart()[1] for _ in range(2)]
    assert refused == [b"zactor.Overloaded", b"zactor.Overloaded"]

    worker.send_multipart([tag, b"!error", b"Burnt", b"no tea"])
    assert crowd.recv_multipart() == [b"!error", b"zactor.ActorFailed", crowd_error(programs)]


def crowd_error(programs: Programs) -> bytes:
    """The text of the error that the only worker has sent."""
    (worker,) = programs.status()["workers"]
    assert worker["errors"] == 1
    return f"{worker['name']}: Burnt: no tea".encode()


def test_a_worker_that_dies_is_missed_at_once(programs: Programs) -> None:
    worker, client = programs.worker(), programs.socket()
    client.send(b"tea")
    worker.recv_multipart()
    worker.close()

    mark, name, _text = client.recv_multipart()
    assert (mark, name) == (b"!error", b"balancer.WorkerLost")
    client.send(b"coffee")
    other = programs.worker()
    tag, body = other.recv_multipart()
    other.send_multipart([tag, body])
    assert client.recv() == b"coffee"


def cook(worker: zmq.Socket[bytes], dishes: int) -> None:
    """Work as a worker of the ZeroMQ guide does, until all is done or nothing but heartbeats comes."""
    idle = 0
    while dishes and idle < 3:
        empty, header, command_, *rest = worker.recv_multipart()
        if command_ == b"\2":
            tag, _, body = rest
            worker.send_multipart([empty, header, b"\3", tag, b"", body])
            dishes -= 1
        idle = 0 if rest else idle + 1


def test_majordomo_s_asynchronous_client_gets_all_its_answers(programs: Programs) -> None:
    """As `mdclient2` of the ZeroMQ guide: it sends all requests, here before there is a worker, and then counts."""
    count, address = 5_000, f"{programs.address}.crowd"
    client, worker = programs.socket(address=address), programs.socket(address=address)
    for number in range(count):
        client.send_multipart([b"", b"MDPC01", b"crowd", b"%d" % number])
    worker.send_multipart([b"", b"MDPW01", b"\1", b"crowd"])
    cook(worker, count)

    answers: list[list[bytes]] = []
    while len(answers) < count and client.poll(int(PATIENCE_S * 1000)):
        answers.append(client.recv_multipart())

    assert answers == [[b"", b"MDPC01", b"crowd", b"%d" % number] for number in range(count)]


def test_req_sockets_that_check_whose_answer_it_is_are_answered_also_behind_a_proxy(programs: Programs) -> None:
    worker = programs.worker()
    client, front, back = programs.socket(zmq.REQ, "inproc://front"), programs.socket(zmq.ROUTER), programs.socket()
    client.set(zmq.REQ_CORRELATE, 1)
    front.bind("inproc://front")
    client.send(b"tea")

    back.send_multipart(front.recv_multipart())  # what zmq.proxy does
    tag, body = worker.recv_multipart()
    worker.send_multipart([tag, body + b" is done"])
    front.send_multipart(back.recv_multipart())

    assert client.recv() == b"tea is done"
