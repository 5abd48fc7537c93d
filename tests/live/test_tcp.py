"""A new tcp connection may reuse the descriptor of one that left unread messages. They must not count as its own.

Between two awaits only libzmq's threads run, as in a process whose handler blocks.
"""

import contextlib
import select
import socket

import pytest

from tests.live.loops import in_loop
from tests.live.running import PATIENCE_S, eventually_in_loop
from tests.live.test_unauthenticated import GREETING, command, is_shut
from zactor.live.net import addresses, tcp_monitor
from zactor.live.net.tcp import Tcp
from zactor.live.net.transport import REFUSED_MAX

pytestmark = pytest.mark.live


class Inbox:
    """An owner that accepts only the frame `hello`, and counts what is read."""

    is_bound = True

    def __init__(self):
        self.outlets, self.read, self.reasons = {}, 0, []
        self.tcp = Tcp(self, 0, None, "", is_client=False)
        self.address = self.tcp.bind("tcp://127.0.0.1:*")[0]

    def take_in(self, work, *arguments):
        work(*arguments)

    def has_session(self, source):
        return True

    def meet(self, identity, outlet):
        self.outlets[identity.decode()] = outlet
        return identity.decode()

    def take(self, source, frame, blobs):
        self.read += 1
        return frame == b"hello"

    take_first = take

    def ended(self, source):
        del self.outlets[source]

    def note_rejection(self, source, reason, detail):
        self.read += reason == "poured on"
        self.reasons.append(reason)

    def connect(self, peer, identity, *frames):
        host, port = addresses.split(self.address)
        peer.settimeout(PATIENCE_S)
        peer.connect((host, int(port)))
        properties = b"\x0bSocket-Type\0\0\0\x06DEALER\x08Identity" + len(identity).to_bytes(4) + identity
        peer.sendall(GREETING + command(b"READY", properties))
        read_until(peer, b"READY")
        send(peer, *frames)


def send(peer, *frames):
    peer.sendall(b"".join(bytes([0, len(each)]) + each for each in frames))


def read_until(peer, word):
    came = b""
    while word not in came:
        more = peer.recv(4096)
        assert more, "it was shut out"
        came += more


def hang_up(peer):
    """Return when the inbox has closed its descriptor. Ours stays, so that the next connection gets that one."""
    peer.shutdown(socket.SHUT_WR)
    assert is_shut(peer)


@contextlib.contextmanager
def inbox_and_peers():
    inbox = Inbox()
    with contextlib.closing(inbox.tcp), socket.socket() as one, socket.socket() as two, socket.socket() as three:
        yield inbox, one, two, three


async def assert_answered(inbox, member, count):
    await eventually_in_loop(lambda: inbox.read == count)
    assert list(inbox.outlets) == ["member"]
    assert inbox.outlets["member"].send(b"welcome", [])
    read_until(member, b"welcome")


@in_loop
async def test_a_quiet_inbox_runs_the_kernel_at_the_first_frame_and_misses_no_other() -> None:
    with inbox_and_peers() as (inbox, member, _, _):
        inbox.connect(member, b"member", b"hello")
        await assert_answered(inbox, member, 1)
        counts = []  # of frames, at each pass of the kernel
        inbox.tcp._take_in = lambda work, *arguments: (work(*arguments), counts.append(inbox.read))

        send(member, *[b"hello"] * 5)
        await eventually_in_loop(lambda: inbox.read == 6)

        assert min(count for count in counts if count > 1) == 2


@in_loop
async def test_distant_peers_are_heard_although_another_peer_of_their_address_is_shut_out() -> None:
    with inbox_and_peers() as (inbox, member, flood, later):
        for peer in (member, later):
            peer.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 1)  # as after many routers
        inbox.connect(member, b"member")
        inbox.connect(flood, b"flood", *[b"garbage"] * REFUSED_MAX)
        await eventually_in_loop(lambda: "shut out" in inbox.reasons)
        assert is_shut(flood)
        count = inbox.read

        send(member, b"hello")
        await assert_answered(inbox, member, count + 1)
        inbox.connect(later, b"later", b"hello")

        await eventually_in_loop(lambda: inbox.read == count + 2)


@pytest.mark.parametrize("was_shut_out", [False, True])
@in_loop
async def test_nobody_is_shut_out_for_what_the_connection_before_it_has_sent(was_shut_out, monkeypatch) -> None:
    monkeypatch.setattr(tcp_monitor, "LEFT_BEHIND_S", 0.0)  # a busy process reads it later than that
    garbage = [b"garbage"] * REFUSED_MAX
    with inbox_and_peers() as (inbox, earlier, flood, member):
        if was_shut_out:
            inbox.connect(earlier, b"flood", *garbage)
            await eventually_in_loop(lambda: "shut out" in inbox.reasons)
            assert is_shut(earlier)
        count = inbox.read + 2 * len(garbage)
        inbox.connect(flood, b"flood", *garbage, *garbage)
        hang_up(flood)
        inbox.connect(member, b"member")
        await eventually_in_loop(lambda: inbox.read == count)

        assert inbox.reasons.count("shut out") == was_shut_out
        send(member, b"hello")
        await assert_answered(inbox, member, count + 1)


@pytest.mark.invariants_of("Tcp", "TcpMonitor", "InboxSenders")
@in_loop
async def test_a_client_is_answered_although_one_before_it_greeted_and_gave_up() -> None:
    with inbox_and_peers() as (inbox, impatient, member, _):
        inbox.connect(impatient, b"impatient", b"hello")
        hang_up(impatient)
        inbox.connect(member, b"member")
        await eventually_in_loop(lambda: inbox.read == 1)

        send(member, b"hello")
        await assert_answered(inbox, member, 2)


@in_loop
async def test_a_frame_is_read_although_a_failed_send_has_taken_its_signal() -> None:
    with inbox_and_peers() as (inbox, gone, member, _):
        inbox.connect(gone, b"gone", b"hello")
        inbox.connect(member, b"member", b"hello")
        await eventually_in_loop(lambda: inbox.read == 2)
        outlet = inbox.outlets["gone"]
        hang_up(gone)
        await eventually_in_loop(lambda: "gone" not in inbox.outlets and not outlet.send(b"late", []))
        signal = outlet.socket.fileno()
        await eventually_in_loop(lambda: not select.select([signal], [], [], 0.05)[0])

        send(member, b"hello")
        assert select.select([signal], [], [], PATIENCE_S)[0]
        while select.select([signal], [], [], 0)[0]:  # a send takes the signal at most once in a millisecond
            assert not outlet.send(b"late", [])

        await assert_answered(inbox, member, 3)
