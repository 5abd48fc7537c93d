"""Experiments for `zactor doctor --self-test`, which check this package's assumptions about the operating system.

Each experiment gets an empty folder, and raises if its assumption is wrong. Its docstring is its line in the report.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from zactor.system import files, machine, probes, processes, sockets
from zactor.system.polling import HUP, IN, Poller
from zactor.system.support import IS_LINUX

PATIENCE_S = 20.0
"""The timeout for steps that take only a moment unless the assumption is wrong."""


def expect(what: str, found: object, expected: object = True) -> None:
    """Raise an `AssertionError` that names `what`, unless `found` equals `expected`."""
    if found != expected:
        raise AssertionError(f"{what}: expected {expected!r}, found {found!r}")


def _syncs(folder: Path) -> None:
    """files and folders are synced to the drive"""
    with (folder / "file").open("w+b", buffering=0) as file:
        files.allocate(file.fileno(), 0, mmap.PAGESIZE)
        with mmap.mmap(file.fileno(), mmap.PAGESIZE) as mapped:
            files.populate(mapped, 0, mmap.PAGESIZE)
            mapped[:4] = b"tick"
        files.sync_data(file.fileno())
        expect("the file's content", files.read_at(file.fileno(), 5, 0, 0), b"tick\0")
        expect("the file is listed as open", file.fileno() in files.open_handles())
        expect("this file system has F_FULLFSYNC", IS_LINUX or files.sync_drive(file.fileno()))
    files.sync_tree(folder)


def _unix_sockets(folder: Path) -> None:
    """a socket with a long path knows its peer, and passes open files"""
    deep = folder / ("x" * sockets.SOCKET_PATH_MAX)
    deep.mkdir()
    address = sockets.reachable(deep / "socket")
    with socket.create_server(address, family=socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as client:
        client.connect(address)
        server, _ = listener.accept()
        with server:
            expect("the peer", sockets.peer_pid(client), os.getpid() if sockets.knows_peers() else 0)
            socket.send_fds(server, [b"0"], [listener.fileno()])
            _, handles, _, _ = socket.recv_fds(client, 1, 1)
        expect("passed files", len(handles), 1)
        os.close(handles[0])
        sockets.end_output(client)


def _polling(_folder: Path) -> None:
    """the end of a peer wakes the loop, and its last bytes arrive"""

    async def watch(here: socket.socket, there: socket.socket) -> None:
        woken = asyncio.Event()
        with closing(Poller(lambda _events: woken.set())) as poller:
            poller.register(here, IN)
            expect("events of a silent socket", poller.poll(0), [])
            there.send(b"last", sockets.QUIET)
            there.close()
            await asyncio.wait_for(woken.wait(), PATIENCE_S)
            expect("events", poller.poll(0), [(here.fileno(), IN | HUP)])
            expect("the last bytes", here.recv(10), b"last")
            poller.unregister(here)

    here, there = socket.socketpair()
    with here, there:
        asyncio.run(watch(here, there))


def _tcp(_folder: Path) -> None:
    """a connection's counts of bytes are right, if the system keeps any"""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname(), PATIENCE_S) as client,
    ):
        server, _ = listener.accept()
        with server:
            sockets.keep_alive(server, 60, 10, 3)
            server.sendall(bytes(300))
            client.recv(300)
            client.sendall(bytes(70))  # this packet also acknowledges the 300 bytes
            server.recv(70)
            if probes.has_tcp_counters():
                expect("counters", sockets.tcp_counters(server.fileno()), sockets.TcpCounters(300, 70))


def _subprocesses(_folder: Path) -> None:
    """a subprocess is found by its environment, and its end is noticed"""
    mark = os.urandom(8).hex()
    command = [sys.executable, "-S", "-c", "print(flush=True); input()"]
    environment = os.environ | {"ZACTOR_SELF_TEST": mark}
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as started:  # noqa: S603
        assert started.stdout is not None
        started.stdout.readline()
        child = processes.ChildProcess(started.pid)
        with closing(processes.open_process(started.pid)) as process:
            try:
                marks = [f"ZACTOR_SELF_TEST={mark}".encode()]
                expect("the mark is seen", processes.ProcessTable().is_marked(started.pid, marks))
                expect("ended too early", child.has_ended(), False)
            finally:
                process.kill()
            began_s = time.monotonic()
            process.wait(PATIENCE_S)
        expect("the end is noticed", time.monotonic() - began_s < PATIENCE_S)
        expect("the exit code", child.reap(), -signal.SIGKILL)


def _clocks(_folder: Path) -> None:
    """processes share their steady clock, and the name of this boot"""
    program = "from zactor.system.machine import *; print(raw_ns(), time.monotonic_ns(), boot_id().decode())"
    raw_before_ns = machine.raw_ns()
    steady_before_ns = time.monotonic_ns()
    command = [sys.executable, "-P", "-c", program]
    raw_ns, steady_ns, boot = subprocess.check_output(command, timeout=PATIENCE_S).split()  # noqa: S603
    expect("the raw clock is shared", raw_before_ns < int(raw_ns) < machine.raw_ns())
    expect("the steady clock is shared", steady_before_ns < int(steady_ns) < time.monotonic_ns())
    expect("the boot", boot, machine.boot_id().strip())


ASSUMPTIONS: dict[str, Callable[[Path], None]] = {
    "syncs": _syncs,
    "unix sockets": _unix_sockets,
    "polling": _polling,
    "tcp": _tcp,
    "subprocesses": _subprocesses,
    "clocks": _clocks,
}
