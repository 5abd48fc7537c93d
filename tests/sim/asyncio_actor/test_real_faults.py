"""A client sees kills, pauses, partitions and power failures of a simulation as it does between network namespaces."""

from __future__ import annotations

import contextlib
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.sim.asyncio_actor.far_ends import SERVER, Ends
from tests.sim.asyncio_actor.test_programs import Host, on
from tests.support.rights import IS_NETWORK_ADMIN
from zactor.testing import Simulated

CLIENT = "10.0.0.1"
CARDS = {CLIENT: "02:00:00:00:00:01", SERVER: "02:00:00:00:00:02"}

STORIES = {
    "connect, read 2, KILL, read 9, write, write": {"ok silence end ok EPIPE"},
    "connect, PAUSE, write, KILL, read 9": {"ok ok ECONNRESET", "ok ok end"},
    "connect, read 2, write, KILL, read 9, read 9": {"ok silence ok tea end"},
    "KILL, connect 9": {"ECONNREFUSED"},
    "connect, PAUSE, write, read 10, HEAL, read 20": {"ok ok silence tea"},
    "PAUSE, knock, connect, write, read 10, HEAL, read 20": {"ECONNREFUSED ok ok silence tea"},
    "PAUSE, connect, KILL, read 9": {"ok ECONNRESET"},
    "connect, PARTITION, write, read 10, HEAL, read 30": {"ok ok silence tea"},
    "PARTITION, connect 8, HEAL, connect 20, write, read 9": {"silence ok ok tea"},
    "connect, probe, PARTITION, read 20": {"ok ok ETIMEDOUT"},
    "connect, probe, PAUSE, read 10": {"ok ok silence"},
    "connect, read 2, PARTITION, KILL, read 7, HEAL, read 30": {"ok silence silence end"},
    "connect, POWER, read 10, write, read 20": {"ok silence ok ECONNRESET"},
    "connect, probe, POWER, read 20": {"ok ok ECONNRESET"},
}
"""The steps of a client, with their patience, and the faults of its server; and all that the client may see."""


def simulated_outcome(story, seed):
    seen = []
    ends = Ends("b")
    with Simulated(seed) as stage:
        for name in ("a", "b"):
            stage.add(name, Host)
        on(stage, "b", lambda _host: Ends("b").take("serve"))
        for step in story.split(", "):
            if step == "HEAL":
                stage.heal()
            elif step.isupper():
                stage.do(step.lower(), "b", others=("a",) if step == "PARTITION" else ())
            else:
                seen.append(on(stage, "a", lambda _host, step=step: ends.take(*step.split())))
    return " ".join(seen)


class RealHosts:
    """Two networks that only a wire joins. A process that waits for its input keeps each."""

    def __init__(self, stack):
        self._stack = stack
        self._holders = {CLIENT: self._start("unshare", "--net", "sh", "-c", "echo; cat")}
        self._power_on()
        self.client = self._program(CLIENT)
        self.server = self._program(SERVER)

    def _start(self, *words):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = self._stack.enter_context(subprocess.Popen(words, text=True, **pipes))
        self._stack.callback(process.kill)
        process.stdout.readline()
        return process

    def _within(self, host):
        return "nsenter", f"--net=/proc/{self._holders[host].pid}/ns/net"

    def _program(self, host):
        return self._start(*self._within(host), sys.executable, Path(__file__).with_name("far_ends.py"))

    def _ip(self, host, line):
        subprocess.run([*self._within(host), "ip", *line.split()], check=True)

    def _power_on(self):
        holder = self._holders[SERVER] = self._start("unshare", "--net", "sh", "-c", "echo; cat")
        far = f"eth0 address {CARDS[SERVER]} netns {holder.pid}"
        self._ip(CLIENT, f"link add eth0 address {CARDS[CLIENT]} type veth peer name {far}")
        for host in CARDS:
            self._ip(host, f"address add {host}/24 dev eth0")
            self._ip(host, "link set eth0 up")
        self._address_packets(CARDS)

    def _address_packets(self, cards):
        for host, other in ((CLIENT, SERVER), (SERVER, CLIENT)):
            self._ip(host, f"neighbour replace {other} lladdr {cards[other]} dev eth0 nud permanent")

    def do(self, fault):
        if fault == "PAUSE":
            self.server.send_signal(signal.SIGSTOP)
        if fault in ("PARTITION", "POWER"):
            self._address_packets(dict.fromkeys(CARDS, "02:00:00:00:00:99"))
        if fault in ("KILL", "POWER"):
            self.server.kill()
            self.server.wait()
        if fault == "POWER":  # a new system takes the address
            self._ip(CLIENT, "link delete eth0")
            self._power_on()
        if fault == "HEAL":
            self.server.send_signal(signal.SIGCONT)
            self._address_packets(CARDS)


def take(process, step):
    print(step, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


@pytest.mark.costly
@pytest.mark.parametrize("story", STORIES)
def test_the_seeds_draw_among_the_outcomes_of_linux(story):
    assert {simulated_outcome(story, seed) for seed in range(6)} == STORIES[story]


@pytest.mark.extra
@pytest.mark.skipif(not (IS_NETWORK_ADMIN and shutil.which("ip")), reason="it takes CAP_NET_ADMIN and iproute2")
@pytest.mark.parametrize("story", STORIES)
def test_linux_has_such_an_outcome(story):
    with contextlib.ExitStack() as stack:
        hosts = RealHosts(stack)
        assert take(hosts.server, "serve 9") == "ok"
        seen = [hosts.do(step) if step.isupper() else take(hosts.client, step) for step in story.split(", ")]

    assert " ".join(filter(None, seen)) in STORIES[story]
