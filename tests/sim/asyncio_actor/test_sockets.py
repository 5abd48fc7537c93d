"""The sockets of a program behave as those of Linux, also under faults, and each other call is an escape."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import select
import socket
import struct
import sys
import types
import warnings
from select import poll
from socket import gethostbyname

import pytest

from tests.sim.asyncio_actor.test_programs import Collector, Host, echo, hosts, on  # noqa: F401
from zactor.sim.asyncio_actor.sockets import ProgramSocket
from zactor.testing import Simulated

# ruff: noqa: F811

HERE = "127.0.0.1"
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="the simulated sockets follow those of Linux")


def outcome(function, *values):
    try:
        return function(*values)
    except OSError as error:
        return errno.errorcode.get(error.errno, type(error).__name__)
    except (TypeError, ValueError, OverflowError) as error:
        return type(error).__name__


def new_socket(stack, kind=socket.SOCK_STREAM):
    made = stack.enter_context(socket.socket(type=kind))
    made.setblocking(False)
    return made


async def pair(stack):
    loop = asyncio.get_running_loop()
    listener, near = new_socket(stack), new_socket(stack)
    listener.bind((HERE, 0))
    listener.listen()
    await loop.sock_connect(near, listener.getsockname())
    far, _ = await loop.sock_accept(listener)
    return near, stack.enter_context(far)


async def ready(sock):
    while not select.select([sock], [], [], 0)[0]:  # noqa: ASYNC110
        await asyncio.sleep(0.001)


async def unconnected(stack):
    tcp, udp = new_socket(stack), new_socket(stack, socket.SOCK_DGRAM)
    udp.bind((HERE, 0))
    calls = [("getpeername",), ("recv", 1), ("send", b"a"), ("shutdown", 1), ("accept",), ("bind", (HERE, 1 << 16))]
    calls += [("bind", HERE), ("gettimeout",), ("getblocking",), ("get_inheritable",), ("close",)]
    calls += [("getsockname",), ("fileno",), ("close",)]
    return [outcome(getattr(each, name), *values) for each in (tcp, udp) for name, *values in calls]


async def half_closed(stack):
    near, far = await pair(stack)
    with near.dup() as copy:
        copy.sendall(b"abc")
    near.shutdown(socket.SHUT_WR)
    await ready(far)
    first = far.recv(1, socket.MSG_PEEK)
    data = b""
    while piece := await asyncio.get_running_loop().sock_recv(far, 2):
        data += piece
    return first, data, outcome(near.send, b"d"), outcome(near.recv, 1), far.send(b"e")


async def lingering(stack):
    near, far = await pair(stack)
    near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    near.close()
    await ready(far)
    return [outcome(*each) for each in ((far.recv, 1), (far.recv, 1), (far.send, b"a"), (far.getpeername,))]


async def shared_ports(stack):
    seen = []
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        for option in (socket.SO_KEEPALIVE, socket.SO_REUSEADDR, socket.SO_REUSEPORT):
            for address in (HERE, "127.0.0.2"):
                first, second = new_socket(stack, kind), new_socket(stack, kind)
                for each in (first, second):
                    each.setsockopt(socket.SOL_SOCKET, option, 1)
                first.bind((HERE, 0))
                seen += [outcome(second.bind, (address, first.getsockname()[1])), outcome(first.listen)]
                if second.getsockname()[1]:
                    seen.append(outcome(second.listen))
    return seen


async def datagrams(stack):
    near, far = new_socket(stack, socket.SOCK_DGRAM), new_socket(stack, socket.SOCK_DGRAM)
    far.bind((HERE, 0))
    near.connect(far.getsockname())
    near.send(b"abc")
    data, source = await asyncio.get_running_loop().sock_recvfrom(far, 2)
    far.close()
    near.send(b"")
    await ready(near)
    return data, source == near.getsockname(), outcome(near.recv, 1), outcome(near.recv, 1)


async def polled(stack):
    near, far = await pair(stack)
    poll = select.poll()
    poll.register(far, select.POLLIN)
    before = poll.poll(0)
    near.send(b"a")
    await ready(far)
    return before, poll.poll(0) == [(far.fileno(), select.POLLIN)]


async def dropped(stack):
    near, far = await pair(stack)
    copy = socket.fromfd(near.fileno(), near.family, near.type)
    near.close()
    copy.send(b"a")
    with warnings.catch_warnings(action="ignore"):
        del copy
    loop = asyncio.get_running_loop()
    return await loop.sock_recv(far, 1), await loop.sock_recv(far, 1)


async def imported_by_name(stack):
    udp = new_socket(stack, socket.SOCK_DGRAM)
    udp.bind((HERE, 0))
    polling = poll()
    polling.register(udp, select.POLLIN)
    return polling.poll(0), gethostbyname("127.1"), outcome(udp.sendto, b"", (HERE, 0))


async def parsed(_stack):
    calls = [(HERE, 80), (HERE, "80", 0, socket.SOCK_DGRAM), (HERE, "http", 0, socket.SOCK_STREAM), ("::1", None)]
    found = [outcome(socket.getaddrinfo, *each, *(0,) * (5 - len(each)), socket.AI_NUMERICHOST) for each in calls]
    return found, outcome(socket.getaddrinfo, "a", 80, 0, 0, 0, socket.AI_NUMERICHOST)


@on_linux
@pytest.mark.parametrize(
    "program", [unconnected, half_closed, lingering, shared_ports, datagrams, polled, dropped, imported_by_name, parsed]
)
def test_a_program_sees_the_same_on_real_sockets(program):
    async def job(_host):
        with contextlib.ExitStack() as stack:
            async with asyncio.timeout(30):
                return await program(stack)

    with Simulated(2) as stage:
        stage.add("a", Host)
        simulated = on(stage, "a", job)

    assert simulated == asyncio.run(job(None))


def test_each_public_member_of_a_socket_is_simulated_or_refused():
    assert {name for name in dir(socket.socket) if name[0] != "_"} - set(vars(ProgramSocket)) == set()


def test_each_method_of_a_transport_and_of_its_socket_works_or_is_an_escape():
    values = {"write": [b"a"], "writelines": [[b"a"]], "sendto": [b"a"], "get_extra_info": ["peername"]}
    values |= {"set_protocol": [Collector()], "shutdown": [socket.SHUT_WR], "settimeout": [0], "setblocking": [False]}
    values |= {
        "getsockopt": [socket.SOL_SOCKET, socket.SO_TYPE],
        "setsockopt": [socket.SOL_SOCKET, socket.SO_RCVBUF, 9],
    }

    async def job(_host):
        loop = asyncio.get_running_loop()
        server = await loop.create_server(asyncio.Protocol, HERE, 0)
        seen = {}
        for of_socket in (False, True):
            first, _ = await loop.create_connection(asyncio.Protocol, *server.sockets[0].getsockname())
            for name in dir(first.get_extra_info("socket") if of_socket else asyncio.Transport):
                transport, _ = await loop.create_connection(asyncio.Protocol, *server.sockets[0].getsockname())
                member = getattr(transport.get_extra_info("socket") if of_socket else transport, name, None)
                if name[0] != "_" and isinstance(member, types.MethodType) and name != "getsockbyname":  # asyncio's bug
                    result = outcome(member, *values.get(name, ()))
                    seen[name] = result if isinstance(result, str | bool | None) else "a value"
                    if name == "dup":
                        result.close()
                transport.abort()
            first.abort()
        server.close()
        await asyncio.sleep(0.1)
        return seen

    with Simulated(1) as stage:
        stage.add("a", Host)
        simulated = on(stage, "a", job)

    assert len(simulated) > 20
    assert simulated == asyncio.run(job(None))


def test_the_blocking_functions_know_the_names_of_actors(hosts):
    async def job(host):
        found = await asyncio.to_thread(socket.getaddrinfo, "a", 80, type=socket.SOCK_STREAM)
        assert found[0][4] == (socket.gethostbyname("a"), 80) == (host.address, 80)
        with pytest.raises(socket.gaierror):
            socket.gethostbyname("nowhere")
        return socket.getfqdn(), socket.getnameinfo((host.address, 80), socket.NI_NUMERICSERV)

    assert on(hosts, "a", job) == ("a", ("a", "80"))


def test_loopback_neither_reaches_other_hosts_nor_is_reached(hosts):
    async def serve(_host):
        await asyncio.start_server(print, [HERE, "127.0.0.2"], 7)

    async def job(_host):
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("b/0", 7)
        with pytest.raises(OSError, match="cannot reach"):
            await asyncio.open_connection("b/0", 7, local_addr=(HERE, 0))
        transport, protocol = await asyncio.get_running_loop().create_datagram_endpoint(Collector, (HERE, 0))
        transport.sendto(b"?", ("b/0", 53))
        return protocol.got

    on(hosts, "b/0", serve)

    assert on(hosts, "a", job) == [errno.EINVAL]


async def connect(host):
    host.reader, host.writer = await asyncio.open_connection("b/0", 7)


@pytest.mark.parametrize("is_open", [True, False])
@pytest.mark.parametrize(
    ("fault", "more"),
    [("partition", {"others": ("a",)}), ("pause", {}), ("busy", {}), ("lose", {"others": ("a",), "rate": 40})],
)
def test_a_stream_outlives_a_long_fault_and_loses_nothing(hosts, fault, more, is_open):
    content = bytes(range(256)) * 4000

    async def job(host):
        if not is_open:
            await connect(host)
        with contextlib.closing(host.writer):
            host.writer.write(content)
            host.writer.write_eof()
            return await host.reader.read()

    on(hosts, "b/0", echo)
    if is_open:
        on(hosts, "a", connect)
    hosts.do(fault, "b/0", for_s=20, **more)

    assert on(hosts, "a", job, 200) == content


@pytest.mark.parametrize(
    ("fault", "request_bytes", "endings"),
    [("kill", 0, {"end"}), ("kill", 1, {"end", "reset"}), ("power", 0, {"silence"})],
)
def test_the_end_of_a_process_ends_its_streams_as_on_linux(fault, request_bytes, endings):
    async def serve(host):
        await asyncio.start_server(lambda *ends: vars(host).update(ends=ends), port=7)

    async def ask(host):
        await connect(host)
        host.writer.write(bytes(request_bytes))

    async def read(host):
        with contextlib.closing(host.writer):
            try:
                await asyncio.wait_for(host.reader.read(), 30)
            except (ConnectionResetError, TimeoutError) as error:
                return "silence" if isinstance(error, TimeoutError) else "reset"
            return "end"

    seen = set()
    for seed in range(8):
        with Simulated(seed) as stage:
            for name in ("a", "b/0"):
                stage.add(name, Host)
            on(stage, "b/0", serve)
            on(stage, "a", ask)
            stage.do(fault, "b/0")
            seen.add(on(stage, "a", read))

    assert seen == endings


@pytest.mark.parametrize(("is_open", "limit_s"), [(False, 127), (True, 924)])
def test_a_connection_gives_up_when_linux_does(hosts, is_open, limit_s):
    async def job(host):
        began_s = asyncio.get_running_loop().time()
        with pytest.raises(TimeoutError):  # noqa: PT012
            if not is_open:
                await connect(host)
            host.writer.write(b"?")
            await host.reader.read()
        return asyncio.get_running_loop().time() - began_s

    on(hosts, "b/0", echo)
    if is_open:
        on(hosts, "a", connect)
    hosts.do("partition", "b/0", others=("a",))

    assert limit_s <= on(hosts, "a", job, 1000) < limit_s + 10


@pytest.mark.parametrize(("send_bytes", "receive_bytes"), [(3000, 2000), (3000, 200_000), (200_000, 2000)])
def test_a_writer_is_ahead_by_both_buffers(hosts, send_bytes, receive_bytes):
    async def job(_host):
        with contextlib.ExitStack() as stack:
            near, far = await pair(stack)
            near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, send_bytes)
            far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
            await asyncio.sleep(1)
            return near.send(bytes(1 << 20))

    assert on(hosts, "a", job) == 2 * (send_bytes + receive_bytes)


def test_the_system_of_a_killed_writer_still_delivers_its_bytes(hosts):
    async def serve(host):
        await asyncio.start_server(lambda _reader, writer: vars(host).update(writer=writer), port=7)

    async def write(host):
        host.writer.write(b"tea")

    async def read(host):
        with contextlib.closing(host.writer):
            return await host.reader.read()

    on(hosts, "b/0", serve)
    on(hosts, "a", connect)
    hosts.do("partition", "b/0", others=("a",), for_s=8)
    on(hosts, "b/0", write)
    hosts.do("kill", "b/0")

    assert on(hosts, "a", read) == b"tea"


def test_requests_on_several_connections_may_share_a_round(hosts):
    async def serve(host):
        async def count(reader, writer):
            with contextlib.closing(writer):
                await reader.read(1)
                before = host.count
                await asyncio.sleep(0)
                host.count = before + 1

        await asyncio.start_server(count, port=7)

    async def ask(_host):
        ends = [await asyncio.open_connection("b/0", 7) for _ in range(5)]
        for _, writer in ends:
            writer.write(b"?")
        for reader, writer in ends:
            await reader.read()
            writer.close()

    on(hosts, "b/0", serve)
    counts = set()
    for _ in range(12):
        hosts.actor("b/0").count = 0
        on(hosts, "a", ask)
        counts.add(hosts.actor("b/0").count)

    assert {1, 5} <= counts


def test_a_set_of_writers_does_not_depend_on_their_addresses(hosts):
    async def job(host):
        await connect(host)
        with contextlib.closing(host.writer):
            return hash(host.writer) == host.writer.get_extra_info("socket").fileno()

    on(hosts, "b/0", echo)

    assert on(hosts, "a", job)
