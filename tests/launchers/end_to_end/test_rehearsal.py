"""A rehearsal runs the real file beside the real topology, and takes none of its clients, hosts or ports."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from tests.live.running import tried, zactor
from tests.support.ports import free_port
from zactor import Client
from zactor.errors import UserError
from zactor.live.home.folders import NotRunning
from zactor.live.rehearsal import free_address

DESK = """\
import os
import socket

from zactor import Actor, Message, on


class Add(Message[int]): ...


class Where(Message[str]): ...


class Till(Actor, durable=True):
    total: int = 0

    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total


class Desk(Actor):
    port: int

    def on_start(self) -> None:
        self.own = socket.create_server(("127.0.0.1", self.port))

    @on
    def where(self, message: Where) -> str:
        return os.environ.get("ZACTOR_DIR", "")
"""

SITE = """\
name: rehearsed
hosts: {{here: {{address: 127.0.0.1, folder: {folder}/real}}}}
nodes:
  till: {{kind: ./desk.py:Till}}
  desk: {{kind: ./desk.py:Desk, settings: {{port: {0}}}}}
  web: {{kind: gateway.http, links: {{nodes: till}}, settings: {{listen: "127.0.0.1:{1}", expose: [till.Add]}}}}
  wire: {{kind: gateway.zeromq, links: {{nodes: till}}, settings: {{listen: "127.0.0.1:{2}", expose: [till.Add]}}}}
  door: {{kind: pubsub.door, settings: {{message: ./desk.py:Add, pub: "tcp://127.0.0.1:{3}"}}}}
"""


@pytest.mark.live
@pytest.mark.extra
def test_a_rehearsal_is_found_only_by_its_folder_and_leaves_the_real_topology_alone(tmp_path: Path) -> None:
    ports = [free_port() for _ in range(4)]
    (tmp_path / "desk.py").write_text(DESK)
    (tmp_path / "topology.yaml").write_text(SITE.format(*ports, folder=tmp_path))

    def run(line: str, code: int = 0) -> str:
        done = zactor(*line.split(), folder=tmp_path, code=code, timeout_s=120)
        return (done.stderr if code else done.stdout).strip()

    try:
        run("up -d --timeout 90s")
        assert run("ask till Add -t rehearsed") == "1"
        run("save saved -t rehearsed")
        run("restore saved --rehearsal --dir drill")
        started = run("up -d --dir drill --timeout 90s")
        assert ("a rehearsal" in started, f"hold list --dir {tmp_path / 'drill'}" in started) == (True, True), started
        assert run("hold list --dir drill").endswith(f"hold release --dir {tmp_path / 'drill'}")
        assert "the topology is held" in run("ask desk Where --dir drill", code=1)
        run("hold release --dir drill")
        assert "nothing to change" in run("up --dir drill")
        assert [run("ask till Add --dir drill") for _ in range(2)] == ["2", "3"]
        assert run("ask desk Where --dir drill") == str(tmp_path / "drill")
        assert run("ask till Add -t rehearsed") == "2"

        run("down -t rehearsed")
        assert "found only by --dir" in run("ask till Add -t topology.yaml", code=5)
        with pytest.raises(NotRunning):
            Client("rehearsed")
        for port in ports:
            socket.create_server(("127.0.0.1", port)).close()
    finally:
        tried("down", "--dir", "drill", folder=tmp_path)
        tried("down", "-t", "rehearsed", folder=tmp_path)


@pytest.mark.parametrize(
    ("written", "given"),
    [
        ("tcp://*:5555", "tcp://127.0.0.1:*"),
        ("ipc:///run/shop.sock", "tcp://127.0.0.1:*"),
        ("udp://127.0.0.1:123", "udp://127.0.0.1:*"),
        ("tcp://[::1]:*", "tcp://[::1]:*"),
    ],
)
def test_each_fixed_address_becomes_a_free_port(written: str, given: str) -> None:
    assert free_address(written) == given


def test_a_rehearsal_joins_no_multicast_group() -> None:
    with pytest.raises(UserError, match="cannot join"):
        free_address("udp://224.0.1.129%eth0:319,320")


@pytest.mark.live
@pytest.mark.extra
def test_a_rehearsal_stays_one_when_its_state_is_deleted(tmp_path: Path) -> None:
    (tmp_path / "desk.py").write_text(DESK)
    (tmp_path / "topology.yaml").write_text("name: rehearsed\nnodes:\n  till: {kind: ./desk.py:Till}\n")

    def run(line: str) -> str:
        return zactor(*line.split(), folder=tmp_path, timeout_s=120).stdout.strip()

    try:
        for line in ("up -d", "ask till Add", "save monday", "down", "restore monday --rehearsal --dir drill"):
            run(line)
        run("down -t topology.yaml --dir drill --delete-state --yes")
        run("up -d --dir drill")

        assert run("ask till Add --dir drill") == "1"
        assert tried("ask", "till", "Add", "-t", "rehearsed", folder=tmp_path).returncode == 5
    finally:
        tried("down", "--dir", "drill", folder=tmp_path)
        tried("down", "-t", "topology.yaml", folder=tmp_path)
