"""Datagrams between sockets of this machine, and the times at which they left and came."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
import subprocess
import sys
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from tests.bench import parted
from tests.live.loops import in_loop, run_checked
from tests.live.running import PATIENCE_S
from zactor.context import Datagram, datagrams
from zactor.errors import InterfaceDown
from zactor.live.ports import datagrams as live_datagrams
from zactor.live.ports.datagrams import LiveUdpPort
from zactor.live.ports.ports import Ports
from zactor.system.machine import clocks, raw_ns
from zactor.world import Hear, Listen

pytestmark = pytest.mark.live


class Ear:
    """A port, and what it hears."""

    def __init__(self, *, has_stamps: bool = True) -> None:
        self._heard: asyncio.Queue[Any] = asyncio.Queue()
        self.port = LiveUdpPort(
            "udp://127.0.0.1:*", lambda _token, value, _error: self._heard.put_nowait(value), has_stamps=has_stamps
        )
        self.address = self.port.address.removeprefix("udp://")

    async def hear(self) -> list[Datagram]:
        self.port.hear(1)
        return datagrams(await asyncio.wait_for(self._heard.get(), PATIENCE_S))


@pytest.mark.parametrize("has_stamps", [True, False])
@in_loop
async def test_a_datagram_comes_with_the_time_and_its_answer_with_when_it_had_left(has_stamps: bool) -> None:
    here, there = Ear(has_stamps=has_stamps), Ear(has_stamps=has_stamps)
    before_ns = raw_ns()

    here.port.say([[there.address.encode(), b"ask"]])
    (asked,) = await there.hear()
    there.port.say([[asked.address.encode(), b"answer"]])
    left, answered = await here.hear()

    assert (asked.address, asked.content, asked.is_sent) == (here.address, b"ask", False)
    assert (left.address, left.content, left.is_sent) == (there.address, b"ask", True)
    assert (answered.content, answered.is_sent) == (b"answer", False)
    assert before_ns <= left.stamp_ns + 1_000 <= asked.stamp_ns + 2_000
    assert asked.stamp_ns <= answered.stamp_ns + 1_000 <= raw_ns() + 1_000
    here.port.close()
    there.port.close()


@in_loop
async def test_what_nobody_hears_is_forgotten_and_what_nobody_takes_is_no_failure() -> None:
    here, there = Ear(), Ear()
    gone = there.address
    there.port.close()

    here.port.say([[gone.encode(), b"lost"]] * 3)
    here.port.say([[here.address.encode(), b"to myself"]])
    heard = await here.hear()

    assert heard[-1].content == b"to myself"
    here.port.close()


class Firewall:
    """A socket of which the system counts a datagram, and refuses it then, as a rule for what leaves makes it do."""

    def __init__(self, behind: Any) -> None:
        self._behind = behind

    def __getattr__(self, name: str) -> Any:
        return getattr(self._behind, name)

    def sendto(self, content: bytes, address: Any) -> int:
        sent: int = self._behind.sendto(content, address)
        if content == b"refused":
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        return sent


@pytest.mark.parametrize("has_stamps", [True, False])
@pytest.mark.invariants_of("_Socket")
@in_loop
async def test_after_a_datagram_that_a_firewall_refused_each_has_its_own_stamp(has_stamps: bool) -> None:
    here, there = Ear(has_stamps=has_stamps), Ear()
    (source,) = here.port._sockets.values()
    source.socket = Firewall(source.socket)  # type: ignore[assignment]
    for content in (b"before", b"refused", b"refused", b"after", b"refused", b"and after that"):
        here.port.say([[there.address.encode(), content, b"urgent"]])
        if content != b"refused":
            (left,) = await here.hear()
            assert (left.content, left.is_sent) == (content, True)
    here.port.close()
    there.port.close()


@in_loop
async def test_a_second_listen_ends_the_wait_at_the_first_socket() -> None:
    done: asyncio.Queue[tuple[int, Any]] = asyncio.Queue()
    ports = Ports(lambda token, value, _error: done.put_nowait((token, value)))
    ports.begin(1, Listen("actor", "udp://127.0.0.1:*"))
    await done.get()
    ports.begin(2, Hear("actor"))
    ports.begin(3, Listen("actor", "udp://127.0.0.1:*"))
    results = [await asyncio.wait_for(done.get(), PATIENCE_S) for _ in range(2)]
    ports.close()
    assert (2, []) in results


def test_the_clocks_of_this_machine_are_read_at_once() -> None:
    before_ns = raw_ns()
    found_ns, wall_ns, boot_ns = clocks()

    assert before_ns <= found_ns <= raw_ns()
    assert wall_ns > 1_700_000_000 * 10**9
    assert boot_ns > 0


@pytest.mark.parametrize("has_stamps", [True, False])
def test_a_port_exchanges_datagrams_with_an_address_of_ipv6(has_stamps: bool) -> None:
    async def exchange(there: socket.socket) -> None:
        here, address = Ear(has_stamps=has_stamps), f"[::1]:{there.getsockname()[1]}"

        here.port.say([[address.encode(), b"ask"]])
        await asyncio.sleep(0)
        there.sendto(b"answer", there.recvfrom(100)[1])
        heard = await here.hear()
        here.port.close()

        found = [(each.address, each.content, each.is_sent) for each in heard]
        assert found == [(address, b"ask", True), (address, b"answer", False)]

    try:
        there = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        there.bind(("::1", 0))
    except OSError as problem:
        pytest.skip(f"needs IPv6 on the loopback interface: {problem}")
    with there:
        there.settimeout(PATIENCE_S)
        run_checked(exchange(there))


MOVED = """
import asyncio, socket, subprocess
from zactor.live.ports import datagrams

def ip(words):
    subprocess.run(["ip", *words.split()], check=True)

async def main():
    datagrams.SOURCE_CHECK_NS = 0
    ip("link set lo up")
    ip("addr add fd09::2 dev lo nodad")
    there = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    there.bind(("fd09::2", 123))
    there.settimeout(30)
    port = datagrams.LiveUdpPort("udp://127.0.0.1:*", print)
    for own in ("fd09::1", "fd09::1", "fd09::7"):
        ip(f"addr replace {own} dev lo nodad")
        ip("-6 route flush table local fd09::2")
        ip(f"-6 route add local fd09::2 dev lo src {own} table local")
        port.say([[b"[fd09::2]:123", b"ask"]])
        print(*there.recvfrom(100)[1][:2])

asyncio.run(main())
"""


@pytest.mark.extra
def test_a_port_sends_from_the_new_address_of_ipv6_when_the_machine_has_got_one() -> None:
    if parted.missing():
        pytest.skip(parted.MEND)

    done = subprocess.run(["unshare", "--net", sys.executable, "-c", MOVED], capture_output=True, text=True)

    assert done.returncode == 0, done.stderr
    first, second, third = done.stdout.splitlines()
    assert (second, third.split()[0]) == (first, "fd09::7")


@pytest.mark.parametrize("has_stamps", [True, False])
@in_loop
async def test_a_datagram_leaves_although_its_port_is_closed_in_the_same_pass(has_stamps: bool, caplog) -> None:
    here, there = Ear(has_stamps=has_stamps), Ear()
    here.port.say([[there.address.encode(), b"last"]])
    here.port.close()
    await asyncio.sleep(0)
    assert not caplog.text
    assert [each.content for each in await there.hear()] == [b"last"]
    there.port.close()


@pytest.fixture
def system(monkeypatch) -> Mock:
    """A fake of the system's sockets, its clock and its loop, so that nothing leaves this process."""

    def new_socket(*_kind: int) -> Mock:
        made = MagicMock(connect=system.connect, bind=system.bind, recvmsg=Mock(side_effect=BlockingIOError))
        made.__enter__.return_value = made
        made.getsockname.return_value = system.host, len(system.sent) + 1
        system.sent.append(sent := bytearray())
        made.send = made.sendto = lambda content, *_to: sent.extend(content)
        return made

    system = Mock(socket=new_socket, sent=[], host="old", now_ns=0, inet_aton=socket.inet_aton)
    system.configure_mock(getaddrinfo=lambda *place, flags: [[place]], if_nameindex=lambda: [(1, "eth")])
    for name, fake in {"socket": system, "asyncio": Mock(), "raw_ns": lambda: system.now_ns, "IS_LINUX": True}.items():
        monkeypatch.setattr(live_datagrams, name, fake)
    monkeypatch.setattr(live_datagrams, "has_udp_option", lambda *_: True)
    return system


def test_a_port_of_a_group_has_the_address_of_its_interface(system) -> None:
    assert LiveUdpPort("udp://224.0.1.129%eth:319", print).address == "udp://old%eth:319"


def test_a_local_port_reaches_other_machines_by_a_few_sockets_that_follow_its_address(system, monkeypatch) -> None:
    monkeypatch.setattr(live_datagrams, "CONNECTED_MAX", 2)
    port = LiveUdpPort("udp://127.0.0.1:1,2", print)
    port.say([[b"127.0.0.1:9", b"a"], [b"127.0.0.1:2", b"b"], *([b"192.0.2.%c:1" % n, b"%c" % n] for n in b"121312")])
    for system.now_ns, system.host in ((10**9, "old"), (2 * 10**9 - 1, "new"), (2 * 10**9, "new")):
        port.say([[b"192.0.2.2:1", b"+"]])
    system.connect.side_effect = OSError(errno.ENETUNREACH, "no route")
    port.say([[b"192.0.2.4:1", b"lost"], [b"name:1", b"c"]])
    assert [each for each in system.sent if each] == [b"ac", b"b", b"111", b"2", b"3", b"2++", b"+"]


@pytest.mark.parametrize(
    ("host", "number", "error", "text"),
    [
        ("224.0.1.129%eth", errno.ENETDOWN, InterfaceDown, "eth is down"),
        ("224.0.1.129%other", errno.ENETDOWN, InterfaceDown, "there is no interface other; choose from eth"),
        ("224.0.1.129%eth", errno.EACCES, PermissionError, "refused"),
        ("127.0.0.1", errno.EADDRNOTAVAIL, OSError, "refused"),
    ],
)
def test_only_a_missing_interface_of_a_group_is_reported_as_down(system, host, number, error, text) -> None:
    system.bind.side_effect = OSError(number, "refused")
    with pytest.raises(error, match=text):
        LiveUdpPort(f"udp://{host}:319", print)


@pytest.mark.parametrize(("wall_ns", "stamp_ns"), [(130, 70), (99, 100), (10**9 + 100, 100)])
def test_a_stamp_finds_its_datagram_and_counts_unless_the_clock_was_set(system, monkeypatch, wall_ns, stamp_ns) -> None:
    monkeypatch.setattr(live_datagrams, "clocks", lambda: (100, wall_ns, 0))
    port = LiveUdpPort("udp://127.0.0.1:1", complete := Mock())
    time = system.SOL_SOCKET, live_datagrams.SCM_TIMESTAMPING, struct.pack("qq", 0, 100)
    numbers = [(socket.IPPROTO_IP, live_datagrams.IP_RECVERR, struct.pack("12xI", n)) for n in (9, 1, 0, 3)]
    port._sockets[1].socket.recvmsg.side_effect = [(b"", [time, number], 0, None) for number in numbers]
    port._loop.call_soon = lambda work: work()
    port.say([[b"127.0.0.1:2", b"%d" % number, b"urgent"] for number in range(4)])
    port.hear(1)
    found = [(each.content, each.stamp_ns) for each in datagrams(complete.call_args.args[1])]
    assert found == [(b"1", stamp_ns), (b"3", stamp_ns)]
