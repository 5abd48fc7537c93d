"""The probes tell what Linux has, and what gVisor only pretends to have."""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.live, pytest.mark.costly]

PROGRAM = """
import asyncio, os, select, socket, subprocess
from zactor.live.datagrams import LiveUdpPort
from zactor.system import probes, processes, sockets

listener = socket.create_server(("127.0.0.1", 0))
client = socket.create_connection(listener.getsockname())
server, _ = listener.accept()
client.send(b"first")
server.recv(5)
assert probes.has_tcp_counters() == bool(sockets.counters_of(server).received_bytes)

has_filter = sockets.drop_input(server)
client.send(b"second")
assert has_filter != bool(select.select([server], [], [], 0.2 if has_filter else 30)[0])

here, there = socket.socketpair()
if not os.fork():
    os._exit(sockets.peer_pid(there) not in (0, os.getppid()))
assert not os.wait()[1]

child = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
assert child.pid in [each.pid for each in processes.own_processes()]
handle = processes.open_process(child.pid)
handle.kill(15)
handle.wait(3600)
assert child.wait() == -15

async def stamp_of_a_sent_datagram():
    heard = asyncio.Queue()
    port = LiveUdpPort("udp://127.0.0.1:*", lambda _token, value, _error: heard.put_nowait(value))
    port.hear(1)
    port.say([[port.address.removeprefix("udp://").encode(), b"", b"urgent"]])
    assert (await heard.get())[0][-1] == b"sent"

asyncio.run(stamp_of_a_sent_datagram())
print(probes.has_tcp_counters(), has_filter, sockets.knows_peers(), probes.names_unix_peers())
"""


def probed(*sandbox):
    done = subprocess.run([*sandbox, sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs Linux with glibc")
def test_linux_has_everything():
    assert probed() == ["True"] * 4


@pytest.mark.extra
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("runsc"), reason="needs root and: apt-get install runsc")
def test_each_probe_agrees_with_what_gvisor_does(tmp_path):
    assert len(probed("runsc", f"--root={tmp_path}", "--network=none", "--ignore-cgroups", "do")) == 4
