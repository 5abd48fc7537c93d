"""The HTTP server of gateways, in this process: the rules of RFC 9110 and 9112, its limits, and slow readers."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import json
import re
import socket
import ssl
from contextvars import ContextVar
from random import Random

import pytest

from tests.live.running import PATIENCE_S
from tests.nodes.gateway.serving import make_certificate
from tests.system.counters import has_counters as has_counters
from zactor.live.ports.listeners import listen
from zactor.servers.http import connection as httpconnection
from zactor.servers.http import readers as httpreaders
from zactor.servers.http import server as httpserver
from zactor.servers.http.access import read_certificate
from zactor.servers.http.rules import HEAD_BYTES_MAX, PIPELINE_MAX, HttpFault, check_head, in_origin_form
from zactor.servers.http.server import HttpServer, ServerOptions
from zactor.servers.http.websocket import open_websocket

pytestmark = [pytest.mark.live, pytest.mark.costly]

HOST = b"Host: localhost\r\n"
CHUNKS = b"\r\n2\r\n{}\r\n0\r\n"
LARGE = 12 << 20  # more than the buffers of two sockets take
UPGRADE = (
    b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)


def get(path=b"/", more=b""):
    return b"GET %b HTTP/1.1\r\n%b%b\r\n" % (path, HOST, more)


def statuses(answers):
    return [int(each) for each in re.findall(rb"HTTP/1.1 (\d+)", answers)]


class Running:
    """A server with an app that shows its request. `/large` has a large answer, and `/wait` waits for `go`."""

    def __init__(self, tls=None):
        self.events, self.begun, self.fulls = [], [], []
        self.go = asyncio.Event()
        self.listener = listen("127.0.0.1", 0)
        options = ServerOptions(open_websocket=open_websocket, on_full=self.fulls.append)
        self.server = HttpServer(self._app, tls, log=lambda *event: self.events.append(event), options=options)
        self.task = asyncio.create_task(self.server.run_at(self.listener, finish_s=PATIENCE_S))
        self.writers = []

    async def _app(self, scope, receive, send):
        self.begun.append(scope["path"])
        if scope["type"] == "websocket":
            await send({"type": "websocket.accept"})
            if scope["path"] == "/large":
                await send({"type": "websocket.send", "bytes": bytes(LARGE)})
            while (await receive())["type"] != "websocket.disconnect":
                pass
            return
        body, message = b"", {"more_body": True}
        while message.get("more_body"):
            body += (message := await receive()).get("body", b"")
        if scope["path"] == "/wait":
            await self.go.wait()
        headers = {name.decode(): value.decode() for name, value in scope["headers"]}
        shown = {"path": scope["path"], "query": scope["query_string"].decode(), "body": body.decode()} | headers
        answer = bytes(LARGE) if scope["path"].startswith("/large") else json.dumps(shown).encode()
        headers = [(b"content-length", b"%d" % len(answer))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": answer})

    async def connect(self, request=b"", trust=None):
        raw = socket.socket()
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        raw.connect(self.listener.getsockname())
        reader, writer = await asyncio.open_connection(sock=raw, ssl=trust, server_hostname=trust and "localhost")
        self.writers.append(writer)
        writer.write(request)
        return reader, writer

    async def answers(self, request):
        """Return all that the server says until it closes the connection."""
        reader, writer = await self.connect(request)
        await writer.drain()
        return await reader.read()

    async def until(self, condition):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


def serving(test, tls=None):
    async def main():
        running = Running(tls)
        try:
            async with asyncio.timeout(PATIENCE_S):
                await running.until(lambda: running.server.started)
                return await test(running)
        finally:
            running.go.set()
            for writer in running.writers:
                writer.transport.abort()
            running.task.cancel()
            await asyncio.wait([running.task])
            running.listener.close()

    return asyncio.run(main())


# --- RFC 9110 and 9112
REFUSED = {
    "no host": (b"GET / HTTP/1.1\r\n\r\n", 400),
    "two hosts": (get(more=HOST), 400),
    "two hosts in 1.0": (get(more=HOST).replace(b"1.1", b"1.0"), 400),
    "a path in the host": (b"GET / HTTP/1.1\r\nHost: localhost/x\r\n\r\n", 400),
    "a user in the host": (b"GET / HTTP/1.1\r\nHost: a@localhost\r\n\r\n", 400),
    "a user in the address": (get(b"http://a@localhost/"), 400),
    "two hosts of a WebSocket": (get(more=HOST + UPGRADE), 400),
    "a tunnel": (b"CONNECT localhost:1 HTTP/1.1\r\n%b\r\n" % HOST, 400),
    "no version": (get().replace(b" HTTP/1.1", b""), 400),
    "no space before the version": (get().replace(b" HTTP/1.1", b"HTTP/1.1"), 400),
    "another version": (get().replace(b"1.1", b"2.0"), 505),
    "another coding": (get(more=b"Transfer-Encoding: gzip, chunked\r\n" + CHUNKS), 501),
    "two lines of codings": (get(more=b"Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n" + CHUNKS), 501),
    "no chunks at last": (get(more=b"Transfer-Encoding: gzip\r\n"), 400),
    "chunks in 1.0": (get(more=b"Transfer-Encoding: chunked\r\n" + CHUNKS).replace(b"1.1", b"1.0"), 400),
    "a long address": (get(b"/" + b"a" * HEAD_BYTES_MAX), 414),
    "a long head": (get(more=b"a: %b\r\n" % (b"b" * HEAD_BYTES_MAX)), 431),
    "an endless head": (get(more=b"a: b\r\n" * 500_000), 431),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_wrong_head_gets_its_status_after_the_answer_before_it_and_runs_nothing(name):
    request, status = REFUSED[name]

    async def test(running):
        alone = await running.answers(request + get(b"/behind"))
        assert (statuses(alone), b"\r\ndate: " in alone) == ([status], True)
        assert statuses(await running.answers(get(b"/before") + request + get(b"/behind"))) == [200, status]
        assert running.begun == ["/before"]

    serving(test)


def shown(request):
    answer = serving(lambda running: running.answers(request.replace(b"\r\n", b"\r\nConnection: close\r\n", 1)))
    assert statuses(answer) == [200]
    return json.loads(answer.partition(b"\r\n\r\n")[2])


def test_9110_6_5_a_trailer_is_no_header():
    seen = shown(get(more=b"Transfer-Encoding: chunked\r\n" + CHUNKS + b"Host: evil.example\r\nPrefer: x\r\n"))

    assert (seen["body"], seen["host"], "prefer" in seen) == ("{}", "localhost", False)


@pytest.mark.parametrize(("address", "path"), [(b"http://a.example:1/b?c", "/b"), (b"HTTP://a.example:1?c", "/")])
def test_9112_3_2_2_the_host_of_a_whole_address_counts(address, path):
    seen = shown(get(address))

    assert (seen["host"], seen["path"], seen["query"]) == ("a.example:1", path, "c")


def test_9110_10_1_1_a_client_of_http_1_0_gets_no_100_continue_and_needs_no_host():
    assert shown(b"POST / HTTP/1.0\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n{}")["body"] == "{}"


def test_9110_9_3_2_a_refusal_of_head_has_no_body():
    assert serving(lambda running: running.answers(b"HEAD / HTTP/1.1\r\na: b\r\n\r\n")).endswith(b"\r\n\r\n")


def test_damaged_heads_raise_only_faults_and_what_passes_has_one_host_and_a_path():
    chance = Random(1)
    passed = 0
    for _ in range(3000):
        parts = [bytearray(each) for each in (b"http://[::1]:80/a?b", b"a.example:80", b"chunked")]
        for part in chance.sample(parts, 2):
            place = chance.randrange(len(part))
            part[place : place + chance.randint(0, 1)] = chance.choice([chance.randbytes(1), b"@", b",", b"/", b""])
        headers = [(b"host", bytes(parts[1])), (b"transfer-encoding", bytes(parts[2]))]
        with contextlib.suppress(HttpFault):
            check_head("1.1", headers)
            target, headers = in_origin_form(bytes(parts[0]), headers)
            (host,) = [value for name, value in headers if name == b"host"]
            assert (target[:1], re.search(rb"[@/\s]", host)) == (b"/", None)
            passed += 1
    assert passed > 100


def test_the_shortcut_does_not_get_the_context_variables_of_the_request_that_has_resumed_the_reading():
    variable = ContextVar("variable", default="none")
    found = []

    async def test(running):
        tables = running.server._tables
        tables.shortcut = lambda _connection, _body: found.append(variable.get())
        reader, writer = await running.connect()
        await running.until(lambda: tables.idle)
        [connection] = tables.idle
        connection.flow.pause_reading()
        variable.set("of the last request")
        connection.flow.resume_reading()
        writer.write(get(more=b"Connection: close\r\n").replace(b"GET", b"POST"))
        await reader.read()

    serving(test)

    assert found == ["none"]


# --- limits
def test_a_long_pipeline_is_answered_up_to_its_limit_and_then_told():
    answers = serving(lambda running: running.answers(get() * 40))

    assert statuses(answers) == [200] * (PIPELINE_MAX + 1) + [503]


def test_a_slow_head_and_a_connection_without_a_request_get_408_and_an_idle_one_nothing(monkeypatch):
    async def test(running):
        tables = running.server._tables
        answers = asyncio.gather(*map(running.answers, (b"GET / HT", b"", get() + b"GET", get())))
        await running.until(lambda: (len(running.begun), len(tables.idle), len(tables.unfinished)) == (2, 4, 1))
        monkeypatch.setattr(httpserver, "HEAD_S", 0.0)
        await running.until(lambda: not tables.unfinished)
        monkeypatch.setattr(httpserver, "SILENT_S", 0.0)
        return await answers

    assert list(map(statuses, serving(test))) == [[408], [408], [200, 408], [200]]


@pytest.mark.invariants_of("HttpConnection")
def test_the_oldest_of_too_many_unfinished_heads_gets_503(monkeypatch):
    monkeypatch.setattr(httpconnection, "UNFINISHED_MAX", 1)

    async def test(running):
        oldest, _ = await running.connect(b"GET")
        await running.until(lambda: running.server._tables.unfinished)
        await running.connect(b"GET")
        assert statuses(await oldest.read()) == [503]

    serving(test)


def test_beyond_the_most_connections_a_new_one_gets_503_and_no_reader_or_websocket_makes_way(monkeypatch):
    monkeypatch.setattr(httpserver, "CONNECTIONS_MAX", 3)

    async def test(running):
        reader, _ = await running.connect(get(b"/large"))
        await running.connect(get(b"/wait"))
        await running.connect(get(b"/socket", UPGRADE))
        await running.until(lambda: len(running.begun) == 3)
        for request in (get(), get(more=UPGRADE)):
            refused = await running.answers(request)
            assert (statuses(refused), b"retry-after: 1" in refused) == ([503], True)
        await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(LARGE)
        assert statuses(await running.answers(get(more=b"Connection: close\r\n"))) == [200]

    serving(test)


def test_a_stop_serves_a_connection_that_was_made_and_waits_for_a_reader(monkeypatch):
    monkeypatch.setattr(httpconnection, "FRESH_S", PATIENCE_S)

    async def test(running):
        reader, _ = await running.connect(get(b"/large"))
        fresh, writer = await running.connect()
        await running.until(lambda: running.begun and len(running.server.server_state.connections) == 2)
        running.task.cancel()
        await running.until(lambda: running.server.server_state.lame_duck)
        writer.write(get())
        assert statuses(await fresh.read()) == [200]
        assert len(await reader.read()) > LARGE

    serving(test)


# --- slow readers
@pytest.mark.parametrize("way", ["kept", "closing", "tls", "websocket"])
@pytest.mark.usefixtures("has_counters")
def test_a_steady_reader_gets_all_and_one_that_stops_is_ended_alone_with_a_log_line(way, monkeypatch, tmp_path):
    monkeypatch.setattr(httpserver, "TICK_S_MAX", 0.0)  # the time of the readers passes only as this test says
    tls = trust = None
    if way == "tls":
        trust = ssl.create_default_context(cafile=make_certificate(tmp_path))
        tls = read_certificate(tmp_path / "tls.pem", tmp_path / "tls.key")
    request = get(b"/large", {"kept": b"", "websocket": UPGRADE}.get(way, b"Connection: close\r\n"))

    async def test(running):
        server, readers = running.server, running.server._tables.readers
        (steady, _), (stopping, _) = [await running.connect(request, trust) for _ in range(2)]
        await steady.readuntil(b"\r\n\r\n")
        await running.until(lambda: len(readers._readers) == 2)
        monkeypatch.setattr(httpserver, "SILENT_S", 0.0)  # a reader whose answer is written whole is not idle
        ticked_s = server._ticked_s
        await running.until(lambda: server._ticked_s != ticked_s)
        size = 0
        for _ in range(6):  # 50 kB/s for two minutes
            size += len(await steady.readexactly(1_000_000))
            readers.look(20.0, judges=True)
        await steady.readexactly(LARGE - size)
        with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
            await stopping.readexactly(LARGE)
        return running.events

    ((level, event, fields),) = serving(test, tls)

    assert (level, event, fields["client"], fields["path"]) == ("warning", "reader_too_slow", "127.0.0.1", "/large")
    assert "16 KiB/s" in fields["because"]


def test_a_websocket_whose_client_is_dead_ends_although_nobody_answers_the_close_of_tls(tmp_path):
    trust = ssl.create_default_context(cafile=make_certificate(tmp_path))

    async def test(running):
        running.server.config.ws_ping_interval = running.server.config.ws_ping_timeout = 0.01
        _, writer = await running.connect(get(more=UPGRADE), trust)
        writer.transport.pause_reading()
        await running.until(lambda: running.begun and not running.server.server_state.tasks)

    serving(test, read_certificate(tmp_path / "tls.pem", tmp_path / "tls.key"))


@pytest.mark.usefixtures("has_counters")
def test_a_websocket_stays_while_its_answer_to_a_ping_waits_behind_a_long_frame():
    async def test(running):
        running.server.config.ws_ping_interval = running.server.config.ws_ping_timeout = 1000
        reader, writer = await running.connect(get(more=UPGRADE))
        await reader.readuntil(b"\r\n\r\n")
        (websocket,) = running.server.server_state.connections
        websocket._now_ns = lambda: now_s * 10**9
        websocket.ping_timeout = 20
        now_s = 0
        websocket.send_keepalive_ping()
        before = websocket.wire.moved_bytes()
        writer.write(b"\x82\xff" + (1 << 20).to_bytes(8) + bytes(4) + bytes(400_000))
        await running.until(lambda: websocket.wire.moved_bytes() > before + 400_000)

        stays = []
        for now_s in (21, 42):  # noqa: B007 - the WebSocket reads it
            websocket.keepalive_timeout()
            stays.append(websocket.is_open)
        assert stays == [True, False]

    serving(test)


def test_while_unread_answers_fill_the_memory_like_requests_wait_and_others_do_not(monkeypatch):
    monkeypatch.setattr(httpreaders, "FULL_BYTES", 1 << 20)
    monkeypatch.setattr(httpreaders, "COUNTED_BYTES_MAX", 1 << 20)

    async def test(running):
        first, _ = await running.connect(get(b"/large/1"))
        await running.until(lambda: running.fulls)
        second, _ = await running.connect(get(b"/large/2"))
        assert statuses(await running.answers(get(b"/small", b"Connection: close\r\n"))) == [200]
        monkeypatch.setattr(httpreaders, "ROOM_S", 0.01)
        assert statuses(await running.answers(get(b"/large/3"))) == [503]
        assert running.begun == ["/large/1", "/small"]
        running.server._log_refusals()
        assert [(event, fields["status"]) for _, event, fields in running.events] == [("request_refused", 503)]

        for reader in (first, second):
            await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(LARGE)
        assert running.fulls == ["full", "free", "full", "free"]

    serving(test)


def test_at_twice_the_bound_every_request_waits(monkeypatch):
    monkeypatch.setattr(httpreaders, "FULL_BYTES", 1 << 20)
    monkeypatch.setattr(httpreaders, "ROOM_S", 0.01)

    async def test(running):
        await running.connect(get(b"/large"))
        await running.until(lambda: running.fulls == ["overfull"])
        assert statuses(await running.answers(get(b"/small"))) == [503]

    serving(test)


def test_a_client_gets_no_further_answer_before_it_has_read_the_last():
    async def test(running):
        reader, _ = await running.connect(get(b"/large") * 2)
        await reader.readuntil(b"\r\n\r\n")
        await running.answers(get(b"/other", b"Connection: close\r\n"))
        assert running.begun == ["/large", "/other"]
        await reader.readexactly(2 * LARGE)

    serving(test)


# --- open files
def test_a_server_without_descriptors_logs_that_once_and_serves_the_waiting_clients_afterwards(monkeypatch, caplog):
    failures = []

    def accept(_listener):
        failures.append(OSError(errno.EMFILE, "Too many open files"))
        raise failures[-1]

    async def test(running):
        with monkeypatch.context() as patch:
            patch.setattr(socket.socket, "accept", accept)
            reader, _ = await running.connect(get(more=b"Connection: close\r\n"))
            await running.until(lambda: len(failures) >= 3)
        return statuses(await reader.read()), [event for _, event, _ in running.events]

    assert serving(test) == ([200], ["cannot_accept"])
    assert not caplog.records


def test_under_a_low_limit_of_open_files_a_crowd_of_idle_clients_takes_less_than_half(monkeypatch):
    monkeypatch.setattr(httpserver.resource, "getrlimit", lambda _which: (160, 160))
    accept, accepted, open_counts = socket.socket.accept, [], []

    def counting(listener):
        connection, address = accept(listener)
        accepted.append(connection)
        open_counts.append(sum(each.fileno() >= 0 for each in accepted))
        return connection, address

    async def test(running):
        monkeypatch.setattr(socket.socket, "accept", counting)
        with contextlib.ExitStack() as stack:
            for _ in range(200):
                stack.enter_context(socket.create_connection(running.listener.getsockname()))
            return statuses(await running.answers(get(more=b"Connection: close\r\n")))

    assert serving(test) == [200]
    assert max(open_counts) < 80
