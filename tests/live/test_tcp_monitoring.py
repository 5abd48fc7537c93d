"""Which TCP connections are heard, closed and reported. libzmq and the system are fakes, and time is virtual."""

import asyncio
import contextlib
import errno
from unittest.mock import MagicMock, Mock

import pytest
import zmq

from tests.live.loops import in_virtual_time
from zactor.kernel.formats.wire import CONTROL, MAIL, ConnectionRoute
from zactor.live.net import tcp, tcp_monitor

ADDRESS = "tcp://127.0.0.1:1"
OTHER_SOCKETS = {5: "", 6: ("127.0.0.1", 2)}  # their addresses, by descriptors that the system has reused
EVENTS = {"open": zmq.EVENT_ACCEPTED, "end": zmq.EVENT_DISCONNECTED, "dialled": zmq.EVENT_CONNECTED}
EVENTS |= {"shaken": zmq.EVENT_HANDSHAKE_SUCCEEDED, "cut": zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL}
EVENTS |= {"denied": zmq.EVENT_HANDSHAKE_FAILED_AUTH, "broken": zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL}


async def news_of(monkeypatch, steps, lane=None):
    """Play steps at an inbox or at a lane. The descriptor 7 gets no bytes, 8 a few all the time, and 9 too many."""
    news, parts, gone, properties = [], [], [], {"Identity": "a"}

    def recv(*_given, copy=True):
        if not parts:
            raise zmq.Again
        return parts.pop(0) if copy else Mock(bytes=parts.pop(0), more=True, get=properties.get)

    def probe(message, _flags):
        if message[0].decode() in gone:
            raise zmq.ZMQError(zmq.EHOSTUNREACH)

    def connection(_family=0, _kind=0, _protocol=0, fileno=0):
        made = MagicMock(shutdown=lambda _how: news.append(f"shut {fileno}"), recv=lambda *_: b"")
        made.getsockname = made.getpeername = lambda: OTHER_SOCKETS.get(fileno, ("127.0.0.1", 1))
        made.family = fakes.socket.AF_UNIX if fileno == 5 else fakes.socket.AF_INET
        made.__enter__ = lambda _: made
        return made

    router = Mock(recv=recv, get=lambda *_: bool(parts), send_multipart=probe, getsockopt=lambda _: ADDRESS.encode())
    fakes = Mock(Bare=router, REFUSED_MAX=2, undelivered_bytes=int, os=Mock(dup=int), socket=Mock(socket=connection))
    fakes._CONTEXTS.take().socket.return_value = router
    counters = {7: int, 8: asyncio.get_running_loop().time}
    fakes.tcp_counters = lambda descriptor: Mock(received_bytes=counters.get(descriptor, lambda: 1 << 40)())
    for module, own in (
        (tcp, "_CONTEXTS polling undelivered_bytes"),
        (tcp_monitor, "REFUSED_MAX os socket drop_input"),
    ):
        for name in ("Bare", "Monitor", "tcp_counters", *own.split()):
            monkeypatch.setattr(module, name, getattr(fakes, name))
    monkeypatch.setattr("zactor.live.net.transport.UNAUTHENTICATED_MAX", 2)
    owner = Mock(take_in=lambda work, *values: work(*values), has_session=lambda _source: lane is None)
    owner.meet = lambda identity, outlet: identity.decode() if outlet else "late"
    owner.take = owner.take_first = lambda source, *message: news.append(source) or message == (b"hello", [b"blob"])
    owner.note_rejection = lambda _name, reason, _detail: news.append(reason)
    owner.ended = lambda source: news.append(f"{source} ended")
    owner.barred = lambda _process, because: news.append(because.rpartition(": ")[2].rpartition("; ")[2])
    owner.hung_up, owner.reconnected = lambda _to: news.append("hung up"), lambda _to: news.append("renewed")
    with contextlib.closing(tcp.Tcp(owner, 1000, None, "", is_client=False)) as transport:
        transport.bind(ADDRESS)
        if lane is not None:
            transport.dial(ADDRESS, b"me", ConnectionRoute("b", 1, lane, ""))
        for step, *sender, value in map(str.split, steps.split(", ")):
            if step in EVENTS:
                fakes.Monitor.call_args.args[2](EVENTS[step], int(value), b"")
            elif step == "wait":
                await asyncio.sleep(float(value))
            elif step == "gone":
                gone.append(value)
            elif step == "behind":
                transport._is_behind = value == "yes"
            elif step == "count":
                news.append(f"{transport.undelivered_bytes([value])} bytes")
            else:
                parts += [sender[0].encode(), step.encode(), b"blob"]
                properties[zmq.SRCFD] = int(value)
                fakes.polling.add_reader.call_args.args[1]()
    return ", ".join(news)


FLOOD, SHUT_OUT = "open 7, junk a 7, junk a 7", "a, a, shut 7, shut out, a ended"


@pytest.mark.parametrize(
    ("steps", "news"),
    [
        ("open 7, open 8, hello a 7, hello b 8, wait 6, end 7", "a, b, shut 7, a ended"),
        ("open 7, open 8, open 9, wait 4.9", "shut 7, too many strangers, shut 9, too much"),
        ("open 7, open 8, open 9, wait 0, behind yes, wait 29", "shut 9, too much"),
        ("open 5, open 6, wait 4", ""),
        ("junk a 7, hello a 7", "late, late"),
        ("hello a 7, open 7, hello a 7", "late, a"),
        ("open 8, junk a 8, wait 5.2", "a, shut 8, not introduced in time"),
        ("open 7, broken 1, end 7, open 7, denied 400, end 7, hello a 7, wait 6", "no handshake, late"),
        ("open 7, hello a 7, hello b 7, gone a, gone b, hello b 7, hello c 7", "a, late, late, a ended, c"),
        ("open 7, hello \0replaced 7, gone a, junk a 7, junk a 7", "a, a, a ended"),
        (f"{FLOOD}, open 8, hello a 8, end 7, hello a 9, hello a 8", f"{SHUT_OUT}, poured on, poured on, a"),
        (f"{FLOOD}, end 7, open 7, hello a 7, wait 1, hello a 7, hello a 7", f"{SHUT_OUT}, poured on, poured on, a"),
        (f"{FLOOD}, end 7, gone a, open 7, wait 1, hello a 7, hello a 7", f"{SHUT_OUT}, poured on, poured on"),
    ],
)
@in_virtual_time
async def test_an_inbox_closes_dead_and_unknown_peers_and_blames_nobody_for_a_late_message(monkeypatch, steps, news):
    assert await news_of(monkeypatch, steps) == news


@pytest.mark.parametrize(
    ("steps", "of_control", "of_mail"),
    [
        ("dialled 7, shaken 0, wait 2, end 7, dialled 8, shaken 0, wait 2", "shut 7, hung up", "shut 7, renewed"),
        (f"cut 0, cut 0, shaken 0, cut 0, cut {errno.EAGAIN}, cut 0", "", ""),
        ("dialled 8, shaken 0, count b, count c", "8 bytes, 0 bytes", "8 bytes, 0 bytes"),
        ("dialled 5, shaken 0, wait 2, dialled 6, shaken 0, wait 2", "", "renewed"),
        ("cut 0, cut 0, cut 0", "refused, it probably wants a key", ""),
        ("broken 1", "no handshake, its ZMTP handshake is not compatible (code 0x1)", ""),
    ],
)
@in_virtual_time
async def test_the_control_lane_reports_ends_and_refusals_and_others_a_renewal(monkeypatch, steps, of_control, of_mail):
    assert [await news_of(monkeypatch, steps, lane) for lane in (CONTROL, MAIL)] == [of_control, of_mail]


def test_only_clients_share_a_context_and_its_last_user_ends_it():
    contexts = tcp._Contexts()
    taken = [contexts.take(is_client=is_client) for is_client in (True, False, True)]
    for context, is_last in zip(taken, (False, True, True), strict=True):
        contexts.give_back(context)
        assert context.closed == is_last
