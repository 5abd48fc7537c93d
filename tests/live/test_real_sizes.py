"""The limits of logs, recordings and kept ports, at the sizes of the manual."""

from __future__ import annotations

import asyncio
import os
import socket

import pytest

from zactor.errors import DiskFull
from zactor.live.output.logs import LOG_BYTES, OUTPUT_BYTES, Lines
from zactor.live.ports.listeners import Listeners, borrowed
from zactor.message import encode
from zactor.recording.file import DROPPED, FORMAT, HEAD, RING_BYTES, Mapped, read

pytestmark = pytest.mark.extra

MIB = 1 << 20


def test_a_log_keeps_its_last_lines_within_64_mib(tmp_path):
    lines = Lines(tmp_path / "a.jsonl")
    largest = 0
    for number in range(10_000):
        lines.add({"hlc": number, "event": "x" * 10_000})
        lines.flush()
        largest = max(largest, sum(each.stat().st_size for each in tmp_path.iterdir()))
    lines.close()

    assert round(largest / MIB) * MIB == LOG_BYTES
    assert LOG_BYTES + OUTPUT_BYTES <= 64 * MIB
    assert b'"hlc":9999' in (tmp_path / "a.jsonl").read_bytes()


def record(path, count):
    sink = Mapped(path, RING_BYTES)
    sink.on_segment = lambda: sink.append(encode(((HEAD, FORMAT, "p", 1, {}),)))
    try:
        for number in range(count):
            sink.append(encode(((DROPPED, number, "x" * 10_000),)))
    finally:
        sink.close()
    return [each[1] for _, each in read(path).records if each[0] == DROPPED]


def test_a_recording_keeps_its_last_64_mib(tmp_path):
    numbers = record(tmp_path / "p.rec", 10_000)

    assert round((tmp_path / "p.rec").stat().st_size / MIB) == 64
    assert numbers == list(range(10_000 - len(numbers), 10_000))
    assert len(numbers) * 10_000 > 48 * MIB


def leave_free(monkeypatch, size_mib):
    status = os.statvfs_result((MIB, MIB, 1000, size_mib, size_mib, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "fstatvfs", lambda _handle: status)


def test_recordings_leave_256_mib_free(tmp_path, monkeypatch):
    leave_free(monkeypatch, 256 + 8)  # with room for a segment
    assert record(tmp_path / "p.rec", 1) == [0]

    leave_free(monkeypatch, 256)
    with pytest.raises(DiskFull, match="256 MiB are left"):
        record(tmp_path / "q.rec", 1)


@pytest.mark.parametrize(("free_mib", "is_logged"), [(64, True), (63, False)])
def test_logs_leave_64_mib_free(tmp_path, monkeypatch, free_mib, is_logged):
    leave_free(monkeypatch, free_mib)
    lines = Lines(tmp_path / "a.jsonl")
    lines.add({"hlc": 1, "event": "kept"})
    lines.close()

    assert (b"kept" in (tmp_path / "a.jsonl").read_bytes()) == is_logged


def test_the_port_of_an_app_that_is_away_takes_connections_for_15_seconds(monkeypatch):
    async def away():
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        monkeypatch.setattr(loop, "time", lambda: now_s)

        async def let_pass(seconds):
            nonlocal now_s
            now_s += seconds
            for _ in range(10):
                await asyncio.sleep(0)

        listeners = Listeners()
        async with borrowed(listeners.address, "127.0.0.1", 0, "web") as listener:
            address = listener.getsockname()
        await let_pass(0)
        await let_pass(14.9)
        with socket.create_connection(address, timeout=60) as caller:
            await let_pass(0.2)
            with pytest.raises(ConnectionResetError):
                caller.recv(1)
        await listeners.close()

    asyncio.run(away())
