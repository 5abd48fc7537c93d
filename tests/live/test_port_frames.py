"""A port moves its messages in batches, by the same rules in C and in Python."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
import zmq

from tests.live.running import PATIENCE_S
from zactor.live.ports.port_connections import KnownSender, PortConnections
from zactor.live.ports.port_frames import IN_PYTHON, FrameFunctions, best_functions


@pytest.fixture(params=["C", "Python"])
def frames(request, monkeypatch) -> FrameFunctions:
    if request.param == "Python":
        monkeypatch.setenv("ZACTOR_COMPILED", "no")
        assert best_functions.__wrapped__() is IN_PYTHON
        return IN_PYTHON
    assert best_functions() is not IN_PYTHON, "compile it: python -m zactor.recording.compile"
    return best_functions()


@pytest.fixture
def sockets(tmp_path) -> Iterator[tuple[zmq.Socket, zmq.Socket, int]]:
    """A ROUTER, a DEALER with the routing id `id`, and the descriptor of their connection."""
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router, context.socket(zmq.DEALER) as dealer:
        router.set(zmq.ROUTER_MANDATORY, 1)
        dealer.set(zmq.ROUTING_ID, b"id")
        for socket in (router, dealer):
            socket.set(zmq.RCVTIMEO, int(PATIENCE_S * 1000))
            socket.set(zmq.LINGER, 0)
        dealer.connect(f"tcp://127.0.0.1:{router.bind_to_random_port('tcp://127.0.0.1')}")
        dealer.send(b"hello")
        yield router, dealer, router.recv_multipart(copy=False)[1].get(zmq.SRCFD)


def receive(frames: FrameFunctions, router: zmq.Socket, senders: dict, count: int):
    """Receive until there are `count` messages, or an unusual one. Return the messages, and the unusual one."""
    heard: list[list[bytes]] = []
    unusual = None
    while unusual is None and len(heard) < count:
        assert router.poll(int(PATIENCE_S * 1000))
        unusual = frames.receive(router, senders, heard, count, 4)
    return heard, unusual


@pytest.mark.parametrize(("is_unique", "user"), [(True, None), (False, ""), (False, None)])
def test_messages_of_a_known_sender_get_its_name_up_to_the_limit(frames, sockets, is_unique: bool, user) -> None:
    router, dealer, descriptor = sockets
    senders = {b"id": KnownSender(b"name", None if is_unique else descriptor, user)}
    messages = [[b""], [b"a", b"", bytes(100_000)], [b"last"]]
    for message in messages:
        dealer.send_multipart(message)

    assert receive(frames, router, senders, 2) == ([[b"name", *each] for each in messages[:2]], None)
    assert receive(frames, router, senders, 1) == ([[b"name", b"last"]], None)
    assert frames.receive(router, senders, heard := [], 9, 4) is None
    assert heard == []


@pytest.mark.parametrize("change", ["routing id", "descriptor", "key"])
def test_a_message_of_any_other_connection_is_left_to_the_port(frames, sockets, change: str) -> None:
    router, dealer, descriptor = sockets
    sender = KnownSender(b"name", descriptor + (change == "descriptor"), "other" if change == "key" else None)
    dealer.send_multipart([b"a", b"b"])

    found = receive(frames, router, {b"other" if change == "routing id" else b"id": sender}, 1)

    assert found == ([], ([b"id", b"a", b"b"], descriptor, ""))


def test_a_message_of_too_many_frames_is_left_to_the_port(frames, sockets) -> None:
    router, dealer, _ = sockets
    for count in (3, 4):
        dealer.send_multipart([b"a"] * count)

    found = receive(frames, router, {b"id": KnownSender(b"name", None, None)}, 2)

    assert found == ([[b"name", *[b"a"] * 3]], ([b"name", *[b"a"] * 4], None, ""))


@pytest.mark.parametrize("last", [b"", b"small", bytearray(b"buffer"), b"large" * 100_000], ids=len)
def test_a_mark_is_done_once_its_reader_has_it_and_arrives_even_if_its_flag_is_dropped(frames, last: bytes) -> None:
    with zmq.Context() as context, context.socket(zmq.PAIR) as writer, context.socket(zmq.PAIR) as reader:
        writer.bind("inproc://marks")  # inproc has no buffers, so libzmq keeps each frame until it is read
        reader.connect("inproc://marks")
        reader.set(zmq.RCVTIMEO, int(PATIENCE_S * 1000))
        frames.send_mark(writer, last)
        flag = frames.send_mark(writer, last)

        assert reader.recv() == last
        assert not flag.done
        assert reader.recv() == last
        deadline = time.monotonic() + PATIENCE_S
        while not flag.done and time.monotonic() < deadline:
            time.sleep(0.001)
        assert flag.done


@pytest.mark.parametrize("name", [b"id", b"key/id"])
@pytest.mark.parametrize("last", ["mark", "uncounted", "gone", "no list", "no frames"])
def test_sending_counts_bytes_and_stops_before_an_unusual_message(frames, sockets, name: bytes, last: str) -> None:
    router, dealer, _ = sockets
    size = len(name) + 1 + 10
    unusual = {
        "mark": [name, bytes(100 - 2 * size - len(name) - 10)],
        "uncounted": [b"key/new", b"c"],
        "gone": [b"key/gone", b"c"],
        "no list": (name, b"c"),
        "no frames": [name],
    }
    messages = [[name, b"skipped"], [name, b"a"], [name, b"", b"b"], unusual[last], [name, b"after"]]
    counts = {name: 0, b"key/gone": 0}

    assert frames.send(router, messages, 1, counts, 10, 100, name != b"id") == 3

    assert counts == {name: 2 * size, b"key/gone": 0}
    assert frames.send(router, messages, 4, counts, 10, 100, name != b"id") == 5
    assert [dealer.recv_multipart() for _ in range(3)] == [[b"a"], [b"", b"b"], [b"after"]]


@pytest.mark.parametrize("end", ["disconnected", "replaced", "forgotten"])
def test_a_sender_is_known_only_while_its_connection_has_the_name(end: str) -> None:
    connections = PortConnections()
    connections.accepted(7)
    connections.accepted(8)
    connections.meet(b"key/id", 7, is_unique=False)
    connections.add_sender(b"id", b"key/id", "public")
    assert connections.senders == {b"id": (b"key/id", 7, "public")}

    if end == "disconnected":
        connections.disconnected(7)
        connections.add_sender(b"id", b"key/id", "public")  # its last message is read after its end
    elif end == "replaced":
        connections.meet(b"key/id", 8, is_unique=False)
    else:
        connections.forget(b"key/id")

    assert connections.senders == {}
