"""An `AsyncioActor` gives a program tasks, time, names and sockets as asyncio would, and reports what goes wrong."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import importlib
import os
import signal
import socket
import ssl
import subprocess
import sys

import fastapi
import httpx
import pytest

from zactor import ActorFailed, AsyncioActor, Down, UserError, launch, method
from zactor import on as handler
from zactor.sim.asyncio_actor.packets import BUFFER_BYTES
from zactor.testing import Simulated, SimulationEscape


class Host(AsyncioActor):
    """Runs the coroutine function that a test has left in `jobs`."""

    jobs = {}  # noqa: RUF012

    @method(interleave=True)
    async def do(self, job: str) -> None:
        self.result = await self.call(self.jobs[job](self))

    @method
    async def do_alone(self, job: str) -> None:
        self.result = await self.call(self.jobs[job](self))


@pytest.fixture
def hosts(simulated):
    for name in ("a", "b/0", "b/1"):
        simulated.add(name, Host)
    return simulated


def on(stage, node, job, timeout_s=60):
    Host.jobs[job.__qualname__] = job
    stage.ask(node, Host.do(job.__qualname__), timeout_s)
    return stage.actor(node).result


async def echo(_host):
    async def serve(reader, writer):
        try:
            while data := await reader.read(1 << 20):
                writer.write(data)
                await writer.drain()
        except ConnectionError:
            pass
        writer.close()

    await asyncio.start_server(serve, port=7)


class Collector(asyncio.DatagramProtocol):
    def __init__(self):
        self.got = []

    def datagram_received(self, data, addr):
        self.got.append(data)
        self.source = addr

    def error_received(self, exc):
        self.got.append(exc.errno)


async def collect(_host):
    _, protocol = await asyncio.get_running_loop().create_datagram_endpoint(Collector, ("0.0.0.0", 53))
    return protocol


def test_time_is_the_actor_s_and_a_thread_takes_little_of_it(hosts):
    async def job(host):
        began_ns = host.now_ns()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(30):
                await asyncio.Queue().get()
        return await asyncio.to_thread(pow, 2, 5), round((host.now_ns() - began_ns) / 1e9)

    assert on(hosts, "a", job) == (32, 30)


def test_the_names_of_nodes_resolve_to_the_addresses_of_their_replicas(hosts):
    async def job(_host):
        found = await asyncio.get_running_loop().getaddrinfo("b", 80, type=socket.SOCK_STREAM)
        with pytest.raises(socket.gaierror):
            await asyncio.open_connection("example.com", 80)
        with pytest.raises(OSError, match="no actor of the simulation has the address"):
            await asyncio.open_connection("192.0.2.1", 80)
        return [address for *_, (address, _) in found]

    async def peers(host):
        return [host.address, *host.peer_addresses]

    assert on(hosts, "a", job) == on(hosts, "b/0", peers) == on(hosts, "b/1", peers)[::-1]
    assert len(on(hosts, "a", peers)) == 1


def test_an_async_generator_that_is_dropped_is_closed(hosts):
    async def numbers(lock):
        async with lock:
            yield 1
            yield 2

    async def job(_host):
        lock = asyncio.Lock()
        async for _ in numbers(lock):
            break
        return await asyncio.wait_for(lock.acquire(), 1)

    assert on(hosts, "a", job)


def test_a_stream_comes_in_other_pieces_and_can_be_half_closed(hosts):
    async def job(_host):
        reader, writer = await asyncio.open_connection("b/0", 7)
        pieces = []
        for _ in range(50):
            writer.write(b"0123456789")
            pieces.append(await reader.read(100))
        writer.write_eof()
        rest = await reader.read()
        writer.close()
        return pieces, rest

    on(hosts, "b/0", echo)
    pieces, rest = on(hosts, "a", job)

    assert b"".join(pieces) + rest == b"0123456789" * 50
    assert set(map(len, pieces)) != {10}


def test_a_writer_waits_when_nobody_reads(hosts):
    async def deaf(_host):
        await asyncio.start_server(lambda _reader, writer: kept.append(writer), port=7)

    async def job(_host):
        _, writer = await asyncio.open_connection("b/0", 7)
        written = 0
        with contextlib.suppress(TimeoutError):
            while True:
                writer.write(bytes(10_000))
                written += 10_000
                await asyncio.wait_for(writer.drain(), 5)
        writer.transport.abort()
        return written

    kept = []
    on(hosts, "b/0", deaf)

    assert 2 * BUFFER_BYTES < on(hosts, "a", job) < 4 * BUFFER_BYTES + 2 * 65_536
    on(hosts, "b/0", lambda _host: asyncio.to_thread(kept.pop().close))


def test_streams_that_together_fill_the_outbox_lose_nothing(hosts):
    async def exchange():
        reader, writer = await asyncio.open_connection("b/0", 7)
        with contextlib.closing(writer):
            writer.write(bytes(2 * BUFFER_BYTES))
            writer.write_eof()
            return len(await reader.read())

    async def job(_host):
        return await asyncio.gather(*(exchange() for _ in range(100)))

    on(hosts, "b/0", echo)

    assert set(on(hosts, "a", job)) == {2 * BUFFER_BYTES}


def test_a_closed_port_refuses_and_a_taken_one_cannot_be_bound(hosts):
    async def job(_host):
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("b/0", 8)
        await echo(None)
        with pytest.raises(OSError, match="the port 7 of a is taken"):
            await echo(None)
        loop = asyncio.get_running_loop()
        transport, protocol = await loop.create_datagram_endpoint(Collector, remote_addr=("b/0", 8))
        transport.sendto(bytes(70_000))
        transport.sendto(b"?")
        await asyncio.sleep(1)
        return protocol.got

    assert on(hosts, "a", job) == [errno.EMSGSIZE, errno.ECONNREFUSED]


def test_a_server_on_loopback_serves_only_its_own_actor(hosts):
    async def serve(_host):
        await asyncio.start_server(lambda _reader, writer: writer.close(), "localhost", 7)
        reader, writer = await asyncio.open_connection("127.0.0.1", 7)
        answer = await reader.read()
        writer.close()
        return answer

    async def job(_host):
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("b/0", 7)

    assert on(hosts, "b/0", serve) == b""
    on(hosts, "a", job)


@pytest.mark.parametrize(
    ("fault", "ending"), [("kill", "end"), ("cut", "reset"), ("partition", "late"), ("slow", "late"), ("", "prompt")]
)
def test_the_faults_of_a_simulation_reset_and_stall_a_stream(hosts, fault, ending):
    async def connect(host):
        host.reader, host.writer = await asyncio.open_connection("b/0", 7)

    async def job(host):
        began_ns = host.now_ns()
        try:
            host.writer.write(b"ping")
            await host.reader.readexactly(4)
        except ConnectionResetError:
            return "reset"
        except asyncio.IncompleteReadError:
            return "end"
        finally:
            host.writer.close()
        return "late" if host.now_ns() - began_ns > 200e6 else "prompt"

    on(hosts, "b/0", echo)
    on(hosts, "a", connect)
    if fault:
        more = {"kill": {}, "cut": {"others": ("a",)}, "partition": {"others": ("a",), "for_s": 1}}
        hosts.do(fault, "b/0", **more.get(fault, {"others": ("a",), "by_ns": 300_000_000}))
        hosts.run(0.1)

    assert on(hosts, "a", job) == ending


@pytest.mark.parametrize("fault", ["lose", "double", "reorder", ""])
def test_datagrams_are_lost_doubled_and_reordered(hosts, fault):
    async def job(_host):
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(Collector, remote_addr=("b/0", 53))
        for number in range(200):
            transport.sendto(bytes([number]))
            await asyncio.sleep(0.02)
        await asyncio.sleep(1)

    got = on(hosts, "b/0", collect).got
    if fault:
        hosts.do(fault, "a", others=("b/0",), rate=10)
    on(hosts, "a", job)

    firsts = list(dict.fromkeys(got))
    seen = {"lose": len(firsts) < 200, "double": len(firsts) < len(got), "reorder": firsts != sorted(firsts)}
    assert seen[fault] if fault else not any(seen.values())


def test_a_kill_runs_no_finally_while_the_run_lasts():
    ran = []

    async def job(_host):
        async def background():
            try:
                await asyncio.sleep(1000)
            finally:
                ran.append("finally")

        asyncio.get_running_loop().create_task(background())

    with Simulated(1) as stage:
        stage.add("a", Host)
        on(stage, "a", job)
        stage.kill("a")
        stage.run(5)
        gc.collect()
        assert ran == []


async def fail():
    await asyncio.sleep(1)
    raise LookupError("no ink")


@pytest.mark.parametrize("way", ["task", "nested task", "handled task", "callback", "gather", "executor"])
def test_an_error_that_nobody_reads_counts_at_once(hosts, way):
    async def job(host):
        if way == "callback":
            asyncio.get_running_loop().call_later(1, {}.__getitem__, "ink")
        elif way == "gather":
            asyncio.gather(fail(), asyncio.sleep(0.5))
        elif way == "executor":
            loop = asyncio.get_running_loop()
            loop.call_later(1, loop.run_in_executor, None, {}.__getitem__, "ink")
        elif way == "nested task":
            asyncio.create_task(asyncio.wait_for(asyncio.shield(fail()), 5))  # noqa: RUF006
        else:
            if way == "handled task":
                asyncio.get_running_loop().set_exception_handler(lambda *_: None)
            asyncio.create_task(fail())  # noqa: RUF006

    on(hosts, "a", job)

    assert "ink" in hosts.expect_failure(LookupError, "a", within=1.1)
    assert on(hosts, "a", lambda _host: asyncio.sleep(1, "alive")) == "alive"


@pytest.mark.parametrize("is_read", [True, False])
def test_an_error_in_a_local_variable_counts_unless_it_is_read_later(is_read, monkeypatch):
    async def job(_host):
        async def background():
            task = asyncio.create_task(fail())
            await asyncio.sleep(5 if is_read else 1000)
            with pytest.raises(LookupError):
                await task

        asyncio.get_running_loop().create_task(background())

    outcome = contextlib.nullcontext() if is_read else pytest.raises(AssertionError, match="a raised LookupError")
    with outcome, Simulated(1) as stage:
        stage.add("a", Host)
        on(stage, "a", job)
        stage.run(10)


@pytest.mark.parametrize(
    "start", [lambda: asyncio.create_task(fail()), lambda: asyncio.gather(fail(), asyncio.sleep(5))]
)
def test_an_error_in_an_attribute_counts_if_it_is_never_read(start):
    async def job(host):
        host.future = start()

    with pytest.raises(AssertionError, match="a raised LookupError"), Simulated(1) as stage:  # noqa: PT012
        stage.add("a", Host)
        on(stage, "a", job)
        stage.run(10)


def test_threads_end_in_any_order(hosts):
    async def job(_host):
        return [await each for each in asyncio.as_completed([asyncio.to_thread(int, number) for number in range(20)])]

    ended = on(hosts, "a", job)

    assert ended != sorted(ended) == list(range(20))


def test_a_thread_begins_before_or_after_its_caller_goes_on(hosts):
    async def once():
        items = [1]
        future = asyncio.get_running_loop().run_in_executor(None, len, items)
        items.clear()
        return await future

    async def job(_host):
        return {await once() for _ in range(20)}

    assert on(hosts, "a", job) == {0, 1}


@pytest.mark.parametrize("seed", range(6))
def test_an_escape_in_a_thread_names_the_line_of_its_caller(seed):
    async def job(_host):
        await asyncio.to_thread(os.listdir, ".")

    place = f"test_programs.py:{job.__code__.co_firstlineno + 1} uses"
    with pytest.raises(SimulationEscape, match=place), Simulated(seed) as stage:  # noqa: PT012
        stage.add("a", Host)
        on(stage, "a", job)


@pytest.mark.parametrize("fixture", ["simulated", "virtual"])
def test_a_handler_of_a_signal_is_not_that_of_the_simulator(fixture, request, tmp_path, monkeypatch):
    async def job(_host):
        signal.signal(signal.SIGTERM, print)
        del sys.modules[importlib.import_module("taking").__name__]

    (tmp_path / "taking.py").write_text("import signal\nsignal.signal(signal.SIGTERM, print)\n")
    monkeypatch.syspath_prepend(tmp_path)
    stage = request.getfixturevalue(fixture)
    stage.add("a", Host)
    before = signal.getsignal(signal.SIGTERM)
    on(stage, "a", job)

    assert signal.getsignal(signal.SIGTERM) == before


def test_fastapi_runs_a_plain_endpoint(hosts):
    app = fastapi.FastAPI()
    app.get("/")(lambda: "tea")

    async def job(_host):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
            return (await client.get("http://a/")).json()

    assert on(hosts, "a", job) == "tea"


def test_a_gather_or_a_thread_that_is_awaited_or_cancelled_is_no_trouble(hosts):
    async def job(_host):
        with pytest.raises(LookupError):
            await asyncio.gather(fail(), fail())
        with pytest.raises(LookupError):
            await asyncio.to_thread({}.__getitem__, "ink")
        asyncio.gather(fail(), fail()).cancel()
        return await asyncio.sleep(2, "done")

    assert on(hosts, "a", job) == "done"


@pytest.mark.parametrize("on_start", [lambda _self: None, lambda self: _start_slowly(self)])
def test_an_on_start_that_does_not_start_main_fails(simulated, on_start):
    simulated.allow_failures("has not become ready", "a")
    simulated.add("a", type("Forgetful", (AsyncioActor,), {"on_start": on_start}))

    assert "call super().on_start()" in simulated.expect_failure(RuntimeError, "a")


async def _start_slowly(actor):
    await actor.sleep(0.1)


def test_each_on_start_of_several_bases_runs(simulated):
    started = []

    class Base(AsyncioActor):
        def on_start(self):
            super().on_start()
            started.append("base")

    class Plain(Base):
        pass

    class Seeded(Base):
        def on_start(self):
            super().on_start()
            started.append("seeded")

    simulated.add("a", type("Both", (Plain, Seeded), {}))
    simulated.run(1)

    assert started == ["base", "seeded"]


def test_a_program_may_override_on_start_and_have_its_own_address(simulated):
    class Own(AsyncioActor):
        async def on_start(self):
            await self.sleep(0.1)
            super().on_start()

        async def main(self):
            self.address = self.address, 80

    simulated.add("a", Own)
    simulated.run(1)

    assert simulated.actor("a").address[1] == 80


def test_a_class_that_cannot_run_a_program_is_refused():
    with pytest.raises(TypeError, match="write `async def main"):
        type("Plain", (AsyncioActor,), {"main": lambda _self: None})
    with pytest.raises(TypeError, match="AsyncioActor, which cannot be durable"):
        type("Stored", (AsyncioActor,), {}, durable=True)
    with pytest.raises(TypeError, match="cannot handle Down or Up"):

        class Watching(AsyncioActor):
            @handler
            def down(self, _: Down) -> None: ...


def test_a_wait_of_the_actor_within_the_program_is_refused_with_its_line(hosts):
    async def job(host):
        await host.sleep(1)

    with pytest.raises(SimulationEscape, match=rf"test_programs\.py:{job.__code__.co_firstlineno + 1} uses a Wait"):
        on(hosts, "a", job)


def test_an_exit_in_a_task_ends_the_program_although_it_is_caught(hosts):
    async def leave():
        sys.exit(3)

    async def job(_host):
        with contextlib.suppress(SystemExit):
            await asyncio.create_task(leave())

    with pytest.raises(ActorFailed, match="SystemExit"):
        on(hosts, "a", job)


def test_an_error_of_main_fails_the_actor(simulated):
    class Broken(AsyncioActor):
        async def main(self):
            await fail()

    simulated.add("a", Broken)

    simulated.expect_failure(LookupError, "a")

    assert simulated.logged("supervised", "a")


async def spin(_host):
    while True:  # noqa: ASYNC110
        await asyncio.sleep(0)  # the line


NOT_SIMULATED = {
    "spins": spin,
    "uses TLS": lambda _host: asyncio.open_connection("b/0", 443, ssl=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
    "uses a subprocess": lambda _host: asyncio.create_subprocess_exec(sys.executable, stdout=subprocess.PIPE),
    "uses a socket": lambda _host: asyncio.open_unix_connection("/run/none"),
}


@pytest.mark.costly
@pytest.mark.parametrize("words", NOT_SIMULATED)
def test_what_is_not_simulated_is_an_error_with_its_line(hosts, words):
    async def job(host):
        await NOT_SIMULATED[words](host)

    with pytest.raises(SimulationEscape, match=rf"test_programs\.py:\d+ {words}"):
        on(hosts, "a", job)


def test_a_handler_that_would_keep_the_packets_out_is_told_to_interleave(hosts):
    Host.jobs |= {"quick": lambda _host: asyncio.sleep(0), "slow": lambda _host: asyncio.sleep(1)}

    hosts.ask("a", Host.do_alone("quick"))
    with pytest.raises(ActorFailed, match="declare the handler with interleave=True"):
        hosts.ask("a", Host.do_alone("slow"))
    hosts.allow_failures(TypeError)


def test_a_program_can_print_its_streams_and_transports(hosts):
    async def job(_host):
        reader, writer = await asyncio.open_connection("b/0", 7)
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(Collector, remote_addr=("b/0", 7))
        texts = [repr(each) for each in (reader, writer, transport)]
        writer.close()
        transport.close()
        return texts

    on(hosts, "b/0", echo)

    assert ["Transport fd=" in text for text in on(hosts, "a", job)] == [True, True, True]


def test_a_real_process_is_refused(tmp_path):
    with pytest.raises(UserError, match="host is an AsyncioActor, which runs only in `zactor sim` and in tests"):
        launch(Host, folder=tmp_path)
