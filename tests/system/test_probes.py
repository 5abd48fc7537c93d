"""The probes tell what Linux has, and what gVisor only pretends to have."""

from __future__ import annotations

import os
import platform
import select
import shutil
import socket
import subprocess
import sys

import pytest

from tests.support.rights import WITHOUT_NET_ADMIN
from zactor.system import sockets

pytestmark = [pytest.mark.live, pytest.mark.costly]

PROGRAM = """
import asyncio, os, select, socket, subprocess
from zactor.live.ports.datagrams import LiveUdpPort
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

OFFLINE = """
import socket
from zactor.system.sockets import leave_the_network

taken = socket.create_server(("127.0.0.1", 0))
leave_the_network()
with socket.create_server(taken.getsockname()):
    socket.create_connection(taken.getsockname()).close()
"""


def probed(*sandbox):
    done = subprocess.run([*sandbox, sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs Linux with glibc")
def test_linux_has_everything_without_the_right_to_configure_networks():
    assert probed(*WITHOUT_NET_ADMIN) == ["True"] * 4


@pytest.mark.linux
@pytest.mark.parametrize(("bound", "dialled"), [("::1", "::1"), ("::ffff:127.0.0.1", "127.0.0.1")])
def test_the_input_of_a_socket_of_ipv6_is_dropped_too(bound, dialled):
    try:
        listener = socket.create_server((bound, 0), family=socket.AF_INET6, dualstack_ipv6=True)
    except (OSError, ValueError):
        pytest.skip("needs IPv6 on loopback")
    with listener, socket.create_connection((dialled, listener.getsockname()[1])) as client:
        server, _ = listener.accept()
        with server:
            assert sockets.drop_input(server)
            client.send(b"late")
            assert not select.select([server], [], [], 0.2)[0]


@pytest.mark.linux
def test_a_process_gets_a_loopback_of_its_own_without_the_right_to_configure_networks():
    if subprocess.run(["unshare", "--map-root-user", "--net", "true"], capture_output=True).returncode:
        pytest.skip("there are no namespaces here")

    subprocess.run([*WITHOUT_NET_ADMIN, sys.executable, "-c", OFFLINE], check=True)


@pytest.mark.extra
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("runsc"), reason="needs root and: apt-get install runsc")
def test_each_probe_agrees_with_what_gvisor_does(tmp_path):
    assert len(probed("runsc", f"--root={tmp_path}", "--network=none", "--ignore-cgroups", "do")) == 4
