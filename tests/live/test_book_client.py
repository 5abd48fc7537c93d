"""Whom a client with a key file asks for the book, and when it gives a process up. ZeroMQ and the clock are fakes."""

import errno
from unittest.mock import Mock

import zmq

from zactor.live.net import book_client


def fake_socket():
    came = []
    return Mock(came=came, get=lambda _: bool(came), recv=lambda: came.pop(0), recv_multipart=lambda: came.pop(0))


def test_three_processes_are_asked_each_second_and_one_that_refuses_or_is_silent_is_replaced(monkeypatch):
    now_s, made = 10, [fake_socket() for _ in range(8)]
    for each in made:
        each.get_monitor_socket.return_value = fake_socket()
    monkeypatch.setattr(zmq, "Context", lambda: Mock(socket=Mock(side_effect=made)))
    monkeypatch.setattr(book_client, "time", Mock(monotonic=lambda: now_s, monotonic_ns=lambda: int(now_s * 1e9)))
    monkeypatch.setattr(book_client, "tcp_counters", lambda _descriptor: Mock(received_bytes=int(now_s * 1e6)))
    inquiry = book_client.Inquiry("abc", (b"", b""), "server")

    def look(at_s, *events):
        """Give each socket its event. Return the book, and each open connection's address and count of queries."""
        nonlocal now_s
        now_s = at_s
        for each, (event, code) in zip(made, events, strict=False):
            each.get_monitor_socket().came.append((event.to_bytes(2, "little") + code.to_bytes(4, "little"), b""))
        book = inquiry.look()
        lines = [each for each in made if each.connect.called and not each.close.called]
        return book, [f"{each.connect.call_args[0][0]}{each.send.call_count}" for each in lines]

    assert (look(10), inquiry.heard_s) == ((None, ["a1", "b1", "c1"]), 0)
    inquiry.use("ad")
    made[0].came += [b"old", b"new", b""]
    assert (look(11), inquiry.heard_s) == ((b"new", ["a1", "b1", "c1"]), 11)
    refused, timed_out = (zmq.EVENT_HANDSHAKE_FAILED_AUTH, 400), (zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL, errno.EAGAIN)
    assert look(11.5, (zmq.EVENT_CONNECTED, 0), refused, timed_out) == (None, ["a2"])
    assert (look(11.5), inquiry.refused()) == ((None, ["a2", "d1"]), "it does not know our key")
    assert look(11.5 + book_client.AGAIN_S) == (None, ["a2", "d1", "b1"])
    assert look(13) == (None, ["a3", "d2", "b2"])
    assert (look(14), inquiry.heard_s, inquiry.problems) == ((None, ["a3", "d2", "b2"]), 13.5, {})  # bytes come from a
    assert look(14.1) == (None, ["a4", "b3"])
    assert (look(14.1, (zmq.EVENT_DISCONNECTED, 0)), inquiry.refused()) == ((None, ["b3", "c1"]), "")
