"""A worker and a client that know only pyzmq: `plain_programs.py work|ask ADDRESS KEY_FILE|- SECONDS [ROUTING_ID]`."""

from __future__ import annotations

import contextlib
import json
import sys
from pathlib import Path

import zmq


def main(role: str, address: str, key_file: str, seconds: str, routing_id: str = "") -> None:
    socket = zmq.Context().socket(zmq.REQ)
    socket.linger = 0
    if routing_id:
        socket.routing_id = routing_id.encode()
    if key_file != "-":
        key = json.loads(Path(key_file).read_text())
        socket.curve_secretkey = key["secret"].encode()
        socket.curve_publickey = key["public"].encode()
        socket.curve_serverkey = key["server"].encode()
    socket.connect(address)
    timeout_ms = int(float(seconds) * 1000)
    with contextlib.suppress(zmq.Again):  # once the handshake has failed, a blocking send may never return
        socket.send(b"tea" if role == "ask" else b"READY", zmq.NOBLOCK)
    if role == "ask":
        print(b" ".join(socket.recv_multipart()).decode() if socket.poll(timeout_ms) else "no answer")
        return
    while socket.poll(timeout_ms):
        tag, _, request = socket.recv_multipart()
        socket.send_multipart([tag, b"", request.upper()])
    print("no request")


if __name__ == "__main__":
    main(*sys.argv[1:])
