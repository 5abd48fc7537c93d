"""Paths at which an actor listens to programs that speak plain ZeroMQ: nobody loses what is there already."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import zmq

from tests.live.loops import in_loop, in_virtual_time, run_checked
from tests.live.running import PATIENCE_S, eventually_in_loop
from zactor.errors import Refused
from zactor.kernel.connections.progress import RATE_MIN, SECOND_NS
from zactor.kernel.connections.rights import Rights
from zactor.live.home.client_keys import revoked
from zactor.live.net.curve import KeyPair, new_secret, secure
from zactor.live.ports import ports
from zactor.live.ports.port_connections import NO_DESCRIPTOR, STALE_NAMES_MAX, PortConnections
from zactor.live.ports.port_frames import IN_PYTHON
from zactor.live.ports.port_readers import PortReaders
from zactor.live.ports.port_sockets import SocketFile
from zactor.live.ports.ports import Ports
from zactor.world import (
    CONNECTION_REFUSED,
    KEY_SHOWN,
    NOT_CONNECTED,
    PORT_NOTICE,
    READER_TOO_SLOW,
    READERS_BEHIND,
    READERS_FULL,
    Hear,
    Listen,
    ListenAs,
    ListenWithKeys,
    Say,
)

pytestmark = [pytest.mark.live, pytest.mark.costly]

SERVER = KeyPair.of(new_secret())


class Listener:
    """The ports of a process, and what its actors are told."""

    def __init__(self, *, is_paced: bool = False) -> None:
        self._told: asyncio.Queue[Any] = asyncio.Queue()
        self.ports = Ports(lambda _token, value, error: self._told.put_nowait(error or value), lambda _: is_paced)

    async def listen(self, address: str) -> Any:
        self.ports.begin(1, Listen("actor", address, False))
        return await asyncio.wait_for(self._told.get(), PATIENCE_S)

    async def hear(self) -> Any:
        self.ports.begin(2, Hear("actor"))
        return await asyncio.wait_for(self._told.get(), PATIENCE_S)


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give up an address that is taken at the first try."""
    monkeypatch.setattr(ports, "REBINDS", 0)


@pytest.fixture
def context() -> Iterator[zmq.Context[Any]]:
    yield (made := zmq.Context())
    made.destroy(0)


@pytest.fixture
def program(context: zmq.Context[Any]) -> Iterator[zmq.Socket[bytes]]:
    """A program of another language, perhaps."""
    with context.socket(zmq.DEALER) as made:
        made.set(zmq.LINGER, 0)
        yield made


@pytest.mark.parametrize("is_paced", [False, True])
@in_loop
async def test_a_port_that_gets_no_descriptors_warns_and_serves(runtime, monkeypatch, caplog, program, is_paced):
    monkeypatch.setattr(zmq.backend, "Frame", object)
    monkeypatch.setattr(ports, "best_functions", lambda: IN_PYTHON)
    listener = Listener(is_paced=is_paced)
    program.set(zmq.ROUTING_ID, b"worker")
    program.connect(await listener.listen(f"ipc://{runtime}/port"))
    heard = []
    for body in (b"one", b"two"):
        program.send(body)
        heard += await listener.hear()
        listener.ports.begin(3, Say("actor", [[b"worker", bytes(4 << 20)]]))
        assert len(program.recv()) == 4 << 20
    program.close()
    while [b"worker"] not in heard:
        heard += await listener.hear()
    listener.ports.close()

    assert [each[1:] for each in heard if each[0] == b"worker"] == [[b"one"], [b"two"], []]
    assert "cffi" in caplog.text


@in_loop
async def test_without_glibc_only_ipc_gets_a_warning(runtime, monkeypatch, caplog):
    monkeypatch.setattr(ports, "names_unix_peers", lambda: False)
    listener = Listener(is_paced=True)
    await listener.listen("tcp://127.0.0.1:*")
    address = await listener.listen(f"ipc://{runtime}/port")
    listener.ports.close()

    assert [text.split()[0] for text in caplog.messages if "glibc" in text] == [address]


def test_names_without_descriptors_do_not_pile_up_beside_a_busy_worker():
    connections = PortConnections()
    connections.accepted(7)
    for number in range(STALE_NAMES_MAX + 2):
        connections.meet(b"worker", NO_DESCRIPTOR, is_unique=False)
        connections.accepted(8)
        connections.meet(b"client %d" % number, NO_DESCRIPTOR, is_unique=False)
        connections.disconnected(8)
    connections.assert_invariants()

    assert connections.take_ended() == [b"client 0"]


@in_loop
async def test_a_file_of_that_name_stays_what_it_is(runtime: Path) -> None:
    notes = runtime / "notes.txt"
    notes.write_text("mine")
    listener = Listener()
    refused = await listener.listen(f"ipc://{notes}")
    assert isinstance(refused, Refused)
    assert "not a socket" in str(refused)
    listener.ports.close()

    assert notes.read_text() == "mine"


@pytest.mark.parametrize("name", ["taken", "@taken"])
@in_loop
async def test_an_address_is_not_taken_from_whoever_listens_there(runtime, program, name) -> None:
    address = f"ipc://{name}-{runtime.name}" if name[0] == "@" else f"ipc://{runtime / name}"
    first, second = Listener(), Listener()
    assert await first.listen(address) == address
    refused = await second.listen(address)
    assert isinstance(refused, Refused)
    assert "another program listens there" in str(refused)
    second.ports.close()
    program.connect(address)
    program.send(b"still there?")
    ((_, said),) = await first.hear()
    assert said == b"still there?"
    first.ports.close()

    assert not (runtime / name).exists()


@in_loop
async def test_what_a_process_left_that_was_killed_is_replaced_and_an_actor_that_begins_anew_has_its_address_again(
    runtime: Path, program: zmq.Socket[bytes]
) -> None:
    address = f"ipc://{runtime / 'left'}"
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(str(runtime / "left"))
        killed.listen()
    listener = Listener()
    for _ in range(3):
        assert await listener.listen(address) == address
    program.connect(address)
    program.send(b"hello")
    ((_, said),) = await listener.hear()
    assert said == b"hello"
    listener.ports.close()

    assert not (runtime / "left").exists()


async def _fall_behind(listener: Listener, program: zmq.Socket[bytes], address: str, bodies: list[bytes]) -> bytes:
    """Send more to a program than it has room for. Return the name of its connection."""
    program.set(zmq.RCVHWM, 10)
    program.set(zmq.RCVTIMEO, int(PATIENCE_S * 1000))
    program.connect(await listener.listen(address))
    program.send(b"hello")
    ((name, _),) = await listener.hear()
    listener.ports.begin(0, Say("actor", [[name, body] for body in bodies]))
    assert await listener.hear() == [[PORT_NOTICE, READERS_BEHIND, name]]
    return name


@pytest.mark.parametrize(("count", "size"), [(40, 1 << 20), (ports.HIGH_WATER + 30_000, 40)])
@in_loop
async def test_a_paced_port_drops_nothing_and_tells_who_is_behind(runtime, program, count, size) -> None:
    bodies = [number.to_bytes(size) for number in range(count)]
    listener = Listener(is_paced=True)
    await _fall_behind(listener, program, f"ipc://{runtime / 'paced'}", bodies)
    assert all(program.recv() == body for body in bodies)
    assert await listener.hear() == [[PORT_NOTICE, READERS_BEHIND]]
    listener.ports.close()


@pytest.mark.parametrize("is_tcp", [False, True])
@in_loop
async def test_a_paced_port_ends_a_reader_that_is_too_slow(runtime, program, monkeypatch, is_tcp) -> None:
    listener = Listener(is_paced=True)
    address = "tcp://127.0.0.1:*" if is_tcp else f"ipc://{runtime / 'paced'}"
    name = await _fall_behind(listener, program, address, [bytes(1 << 20)] * 80)
    monkeypatch.setattr(ports, "time", SimpleNamespace(monotonic_ns=lambda: 1 << 62))
    heard = await _hear_until(listener, [name])
    assert [each[:3] for each in heard[:2]] == [[PORT_NOTICE, READER_TOO_SLOW, name], [PORT_NOTICE, READERS_BEHIND]]
    listener.ports.close()


@pytest.mark.parametrize(("rate", "is_ended"), [(RATE_MIN, False), (RATE_MIN // 2, True)])
def test_a_program_is_judged_by_its_rate_and_not_by_what_waits(rate, is_ended) -> None:
    readers = PortReaders()
    flags = [SimpleNamespace(done=False) for _ in range(300)]
    for flag in flags:
        readers.mark(b"slow", flag, 1 << 20, 0)
    ended = readers.look(0)
    assert (readers.behind, readers.is_full, readers.is_overfull) == ({b"slow"}, False, True)

    for second in range(600):
        for flag in flags[: second * rate >> 20]:
            flag.done = True
        ended |= readers.look(second * SECOND_NS)

    assert bool(ended) is is_ended


def test_a_subscriber_that_reads_nothing_is_logged_and_holds_up_no_other(runtime, monkeypatch, caplog) -> None:
    monkeypatch.setattr(ports._TopicPort, "_unsent_max", 50)

    async def main(deaf: zmq.Socket[bytes], other: zmq.Socket[bytes]) -> None:
        listener = Listener()
        listener.ports.begin(1, ListenAs("actor", f"ipc://{runtime / 'pub'}", socket="PUB"))
        address = await listener._told.get()
        for each in (deaf, other):
            each.set(zmq.RCVHWM, 1)
            each.set(zmq.RCVTIMEO, int(PATIENCE_S * 1000))
            each.subscribe(b"")
            each.connect(address)
            while not each.poll(10):
                listener.ports.begin(0, Say("actor", [[b"hello", b""]]))
        for number in range(200):
            listener.ports.begin(0, Say("actor", [[b"%d" % number, bytes(50_000)]]))
            keys = (key for key, _ in iter(other.recv_multipart, None) if key != b"hello")
            assert next(keys) == b"%d" % number
        listener.ports.close()

    with zmq.Context() as context, context.socket(zmq.SUB) as deaf, context.socket(zmq.SUB) as other:
        run_checked(main(deaf, other))

    assert "new messages for it are dropped (count so far: 1)" in caplog.text


def _dealer(context: zmq.Context[Any], address: str, routing_id: bytes, keys: KeyPair | None = None) -> Any:
    made = context.socket(zmq.DEALER)
    made.linger, made.rcvtimeo, made.routing_id = 0, int(PATIENCE_S * 1000), routing_id
    if keys is not None:
        secure(made, keys, is_bound=False, server=SERVER.public.decode())
    made.connect(address)
    return made


async def _hear_until(listener: Listener, last: list[bytes]) -> list[list[bytes]]:
    heard: list[list[bytes]] = []
    while last not in heard:
        heard += await listener.hear()
    return heard


@in_loop
async def test_the_end_of_an_older_connection_comes_before_the_one_that_takes_its_name_and_never_after(context) -> None:
    listener = Listener(is_paced=True)
    address = await listener.listen("tcp://localhost:*")
    with contextlib.closing((second := Listener()).ports):
        assert "another program listens there" in str(await second.listen(address))
    with _dealer(context, address, b"w") as old:
        old.send(b"old")
        await _hear_until(listener, [b"w", b"old"])
        new = _dealer(context, address, b"w")
        new.send(b"new")
        assert await _hear_until(listener, [b"w", b"new"]) == [[b"w"], [b"w", b"new"]]
    await eventually_in_loop(lambda: len(listener.ports._ports["actor"]._connections) == 1)
    new.send(b"still")
    assert await listener.hear() == [[b"w", b"still"]]
    listener.ports.begin(0, Say("actor", [[b"nobody", b"job"]]))
    assert await listener.hear() == [[PORT_NOTICE, NOT_CONNECTED, b"nobody"]]
    new.close()
    assert await listener.hear() == [[b"w"]]
    listener.ports.close()


def test_a_connection_that_ends_before_it_is_met_is_reported() -> None:
    connections = PortConnections()
    for descriptor in (7, 8):
        connections.accepted(descriptor)
    connections.disconnected(7)
    connections.meet(b"spoke", 7, is_unique=False)
    connections.written_to(b"silent")
    assert connections.disconnected(7) == []
    connections.disconnected(8)

    assert connections.meet(b"silent", 9, is_unique=False) == "replacing"
    assert connections.take_ended() == [b"spoke", b"silent"]


@in_loop
async def test_a_key_keeps_no_routing_id_whose_end_the_port_would_miss(context, monkeypatch) -> None:
    monkeypatch.setattr("zactor.live.ports.port_frames._descriptor_of", lambda _frame: NO_DESCRIPTOR)
    monkeypatch.setattr(ports, "best_functions", lambda: IN_PYTHON)
    client = KeyPair.of(new_secret())
    listener = Listener(is_paced=True)
    listener.ports.use_keys(SERVER.secret.decode(), {client.public.decode(): Rights("app")})
    listener.ports.begin(1, ListenWithKeys("actor", "tcp://127.0.0.1:*", node="actor"))
    with _dealer(context, await listener._told.get(), b"c", client) as program:
        program.send(b"question")
        heard = await _hear_until(listener, [b"app/c", b"question"])
    listener.ports.close()

    assert heard[-1] == [b"app/c"]


@in_loop
async def test_only_a_key_with_the_right_work_takes_over_a_routing_id(context) -> None:
    worker, client = KeyPair.of(new_secret()), KeyPair.of(new_secret())
    programs = {worker.public.decode(): Rights("gpu", (), may_work=True), client.public.decode(): Rights("app")}
    listener = Listener(is_paced=True)
    listener.ports.begin(1, ListenWithKeys("actor", "tcp://127.0.0.1:*", node="actor"))
    address = await listener._told.get()
    listener.ports.use_keys(SERVER.secret.decode(), programs)  # the first key comes after the start
    connections = listener.ports._ports["actor"]._connections
    with _dealer(context, address, b"w", worker) as old:
        old.send(b"old")
        heard = await _hear_until(listener, [b"gpu/w", b"old"])
        assert heard == [[PORT_NOTICE, KEY_SHOWN, b"gpu/w", b"work"], [b"gpu/w", b"old"]]
        with _dealer(context, address, b"w", client) as twin:
            with twin.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) as events:
                await eventually_in_loop(lambda: events.poll(0))
                twin.disable_monitor()
            listener.ports.begin(0, Say("actor", [[b"gpu/w", b"job"]]))
            assert (old.recv(), twin.poll(0)) == (b"job", 0)
        new = _dealer(context, address, b"w", worker)
        new.send(b"new")
        assert (await _hear_until(listener, [b"gpu/w", b"new"]))[0] == [b"gpu/w"]
    listener.ports.begin(0, Say("actor", [[b"gpu/w", b"next"]]))
    assert new.recv() == b"next"
    listener.ports.use_keys(SERVER.secret.decode(), revoked(programs, "gpu"))
    refusal = [PORT_NOTICE, CONNECTION_REFUSED, b"127.0.0.1", b"key gpu was revoked", b"1"]
    assert refusal in await _hear_until(listener, [b"gpu/w"])
    assert not connections.descriptors
    new.close()
    listener.ports.close()


def test_a_port_that_closes_leaves_a_file_that_has_replaced_its_socket(runtime: Path) -> None:
    path = runtime / "replaced.port"
    socket_file = SocketFile(str(path))
    path.unlink()
    path.write_text("of somebody else")

    socket_file.leave()
    os.close(socket_file.descriptor)

    assert path.read_text() == "of somebody else"
    path.unlink()


@pytest.fixture
def serve(runtime: Path, context: zmq.Context[Any]) -> Iterator[Any]:
    """Runs a story with a port at a socket file, and a function that connects a program and sends its messages."""
    address, programs = f"ipc://{runtime / 'served'}", []

    def connect(name: bytes, *messages: list[bytes], keys: KeyPair | None = None) -> Any:
        programs.append(_dealer(context, address, name, keys))
        for message in messages:
            programs[-1].send_multipart(message, zmq.NOBLOCK)
        return programs[-1]

    async def main(story: Any, operation: Any = Listen, is_paced: bool = False, **given: Any) -> None:
        listener = Listener(is_paced=is_paced)
        with contextlib.closing(listener.ports):
            listener.ports.begin(1, operation("actor", address, **given))
            assert await asyncio.wait_for(listener._told.get(), PATIENCE_S) == address
            await story(listener, connect)

    context.reconnect_ivl = -1
    yield lambda *story, **given: run_checked(main(*story, **given))
    for each in programs:
        each.close(0)


def test_a_port_drops_only_overlong_messages_and_reports_an_end_after_the_last_one(serve, monkeypatch, caplog) -> None:
    monkeypatch.setattr(ports, "MESSAGES_MAX", 2)
    longest = [b""] * (ports.PARTS_MAX - 1)

    async def story(listener: Listener, connect: Any) -> None:
        program = connect(b"w", longest, [b"first"])
        assert await _hear_until(listener, [b"w", b"first"]) == [[b"w", *longest], [b"w", b"first"]]
        for message in [[*longest, b""]] * 5 + [[b"last"]] * 5:
            program.send_multipart(message, zmq.NOBLOCK)
        program.close(int(PATIENCE_S * 1000))
        await eventually_in_loop(lambda: not listener.ports._ports["actor"]._connections)
        listener.ports.begin(0, Say("actor", [[b"nobody", b"lost"]]))
        assert await _hear_until(listener, [b"w"]) == [[b"w", b"last"]] * 5 + [[b"w"]]

    serve(story)
    assert [each.args[-1] for each in caplog.records] == [1, 2, 4]


def test_an_overfull_port_says_so_reads_no_requests_and_logs_what_it_leaves(serve, monkeypatch, caplog) -> None:
    monkeypatch.setattr("zactor.live.ports.port_readers.OVERFULL_BYTES", 0)
    monkeypatch.setattr("zactor.live.ports.port_readers.FULL_BYTES", 1)
    monkeypatch.setattr("zactor.live.ports.port_readers.SHARE_BYTES", 2)
    monkeypatch.setattr(ports, "best_functions", lambda: IN_PYTHON)
    monkeypatch.setattr(zmq.MessageTracker, "done", False)
    mark = Say("actor", [[b"w", bytes(ports.MARK_BYTES - ports.MESSAGE_BYTES - 1)], [b"\0gone", b"lost"]])

    async def story(listener: Listener, connect: Any) -> None:
        program = connect(b"w", [b"hello"])
        await listener.hear()
        listener.ports.begin(0, mark)
        program.send(b"request", zmq.NOBLOCK)
        await asyncio.sleep(3 * ports.COUNT_S)
        assert await listener.hear() == [[PORT_NOTICE, READERS_FULL]]
        zmq.MessageTracker.done = True
        assert await _hear_until(listener, [b"w", b"request"]) == [[PORT_NOTICE, READERS_BEHIND], [b"w", b"request"]]
        zmq.MessageTracker.done = False
        listener.ports.begin(0, mark)

    serve(story, is_paced=True)
    assert [each.args[-1] for each in caplog.records] == [ports.MARK_BYTES]


@pytest.mark.invariants_of("PortConnections", "PortAdmission")
def test_a_port_with_keys_names_each_refusal_and_keeps_its_other_connections(serve, monkeypatch) -> None:
    monkeypatch.setattr("zactor.live.ports.port_keys.TURN_S", 600.0)
    keys = {name: KeyPair.of(new_secret()) for name in ("gpu", "idle", "other", "unknown")}
    rights = [Rights("gpu", may_work=True), Rights("idle"), Rights("other", nodes=("other",))]
    programs = {keys[each.name].public.decode(): each for each in rights}

    async def story(listener: Listener, connect: Any) -> None:
        async def refusal() -> str:
            ((_, kind, host, because, count),) = await listener.hear()
            assert (kind, host.strip(b"localhost:0123456789"), count) == (CONNECTION_REFUSED, b"", b"1")
            return because.decode()

        listener.ports.use_keys(SERVER.secret.decode(), programs)
        idle = connect(b"idle", keys=keys["idle"])
        with idle.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) as events:
            await eventually_in_loop(lambda: events.poll(0))
            idle.disable_monitor()
        connect(b"w", [b"own"], keys=SERVER)
        await _hear_until(listener, [b"@topology/w", b"own"])
        worker = connect(b"w", [b"new"], keys=keys["gpu"])
        assert (await _hear_until(listener, [b"gpu/w", b"new"]))[0] == [b"@topology/w"]
        listener.ports.use_keys(SERVER.secret.decode(), revoked(programs, "idle"))
        idle.send(b"late", zmq.NOBLOCK)
        assert await refusal() == "key idle was revoked"
        for name, because in (("unknown", "its key is not known here"), ("other", "may neither ask nor work")):
            connect(b"x", keys=keys[name])
            assert because in await refusal()
        monkeypatch.setitem(globals(), "SERVER", keys["unknown"])
        connect(b"x", keys=keys["gpu"])
        assert "its CURVE_SERVERKEY is not" in await refusal()
        monkeypatch.setattr(ports, "CONNECTIONS_MAX", 1)
        connect(b"x", keys=keys["gpu"])
        assert b"there are 1 connections already" in (await listener.hear())[0]
        listener.ports.begin(0, Say("actor", [[b"@topology/w", b"of another key"], [b"gpu/w", b"job"]]))
        assert worker.recv() == b"job"

    serve(story, ListenWithKeys, node="actor")


@pytest.mark.parametrize(("number", "tries"), [(errno.EADDRINUSE, 3), (errno.EACCES, 1)])
@in_virtual_time
async def test_a_rehearsal_asks_for_a_free_port_and_only_a_taken_one_is_tried_again(monkeypatch, number, tries) -> None:
    monkeypatch.setattr(ports, "REBINDS", 2)
    monkeypatch.setattr(ports, "_Port", opened := Mock(side_effect=OSError(number, "no")))
    with contextlib.closing((listener := Listener()).ports):
        listener.ports.is_rehearsal = True
        listener.ports.begin(9, Listen("cancelled", "tcp://127.0.0.1:1"))
        listener.ports.cancel(9)
        assert str(await listener.listen("tcp://127.0.0.1:1")).endswith(ports.MENDS[number])
    assert [each.args[0] for each in opened.mock_calls] == ["tcp://127.0.0.1:*"] * tries


def test_a_subscribing_port_hears_each_topic_and_outlives_the_cancellation_of_another_wait(serve, runtime) -> None:
    async def story(listener: Listener, _connect: Any) -> None:
        listener.ports.cancel(9)
        with zmq.Context() as context, context.socket(zmq.XPUB) as publisher:
            publisher.linger, heard = 0, asyncio.create_task(listener.hear())
            publisher.connect(f"ipc://{runtime / 'served'}")
            await eventually_in_loop(lambda: publisher.poll(0))
            publisher.send_multipart([b"topic", b"news"], zmq.NOBLOCK)
            assert await heard == [[b"topic", b"news"]]

    serve(story, ListenAs, socket="SUB")


@pytest.mark.parametrize("error", [zmq.ZMQError, OSError])
def test_a_mark_that_cannot_be_sent_ends_its_connection_in_python_and_in_c(serve, monkeypatch, error) -> None:
    frames = IN_PYTHON._replace(send_mark=Mock(side_effect=error(errno.EHOSTUNREACH, "gone")))
    monkeypatch.setattr(ports, "best_functions", lambda: frames)

    async def story(listener: Listener, connect: Any) -> None:
        connect(b"w", [b"hello"])
        await listener.hear()
        listener.ports.begin(0, Say("actor", [[b"w", bytes(ports.MARK_BYTES)]]))
        assert await listener.hear() == [[b"w"]]

    serve(story, is_paced=True)


def test_a_port_with_keys_that_never_got_one_frees_its_socket_file(serve, runtime: Path, monkeypatch) -> None:
    monkeypatch.setattr(ports, "os", system := Mock(wraps=os))
    serve(AsyncMock(), ListenWithKeys, node="actor")
    assert (system.close.call_count, (runtime / "served").exists()) == (1, False)
