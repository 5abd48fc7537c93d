"""Lets a test run on a system whose TCP counts no bytes."""

from __future__ import annotations

import socket

import pytest

from zactor.system.probes import has_tcp_counters


@pytest.fixture(params=[True, False], ids=["counters", "no counters"])
def has_counters(request, monkeypatch):
    """Runs a test twice. The second time TCP_INFO has only zeros in this process, as its counters have under gVisor."""
    real = socket.socket.getsockopt

    def zeros(connection, level, name, *size):
        value = real(connection, level, name, *size)
        return bytes(len(value)) if level == socket.IPPROTO_TCP and size and size[0] > 64 else value

    if not request.param:
        monkeypatch.setattr(socket.socket, "getsockopt", zeros)
    has_tcp_counters.cache_clear()
    assert has_tcp_counters() == request.param
    yield request.param
    has_tcp_counters.cache_clear()
