"""`zmq.proxy` between two addresses: clients at the first, workers at the second. It runs in C, and knows nobody."""

from __future__ import annotations

import sys

import zmq


def main(clients: str, workers: str) -> None:
    """Until it is killed."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    sockets = []
    for kind, address in ((zmq.ROUTER, clients), (zmq.DEALER, workers)):
        socket = context.socket(kind)
        socket.set(zmq.SNDHWM, 0)
        socket.set(zmq.RCVHWM, 0)
        socket.bind(address)
        sockets.append(socket)
    zmq.proxy(*sockets)


if __name__ == "__main__":
    main(*sys.argv[1:])
