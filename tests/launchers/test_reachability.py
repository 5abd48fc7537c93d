"""The test of an agent whether it reaches a process."""

from __future__ import annotations

import socket
import threading

import pytest
import zmq

from zactor.launchers.remote import paths
from zactor.live.net.curve import HANDLER, KeyPair, secure

pytestmark = pytest.mark.costly

SECRET = zmq.curve_keypair()[1].decode()


def test_a_process_that_is_busy_at_first_is_reached():
    with zmq.Context() as context, context.socket(zmq.ROUTER) as admission, context.socket(zmq.ROUTER) as process:
        admission.bind(HANDLER)
        secure(process, KeyPair.of(SECRET), is_bound=True)
        port = process.bind_to_random_port("tcp://127.0.0.1")
        found = []
        trying = threading.Thread(target=lambda: found.append(paths.unreachable(f"tcp://127.0.0.1:{port}", SECRET)))
        trying.start()
        unanswered = 1
        while trying.is_alive():
            if admission.poll(10):
                request, unanswered = admission.recv_multipart(), unanswered - 1
                if unanswered < 0:
                    admission.send_multipart([*request[:4], b"200", b"", b"", b""])

    assert found == [""]


def test_another_program_and_a_closed_port_are_named(monkeypatch):
    monkeypatch.setattr(paths, "accepts_key", lambda *_: False)
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        assert "something listens there" in paths.unreachable(address, SECRET)
    assert paths.unreachable(address, SECRET) == "Connection refused"
