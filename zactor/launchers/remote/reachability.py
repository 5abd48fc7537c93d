"""A test of whether a process on another host can be reached from here, made as its peers would connect."""

from __future__ import annotations

import socket

import zmq

from zactor.live.net.addresses import is_ipv6, split
from zactor.live.net.curve import KeyPair, secure

REACH_S = 0.8


def unreachable(address: str, curve: str) -> str:
    """Return why a tcp address cannot be reached with the key of its run, or "". This blocks."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.linger = 0
    secure(dealer, KeyPair.of(curve), is_bound=False)
    dealer.ipv6 = is_ipv6(address)
    monitor = dealer.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED)
    try:
        dealer.connect(address)
        if monitor.poll(round(REACH_S * 1000)):
            return ""
    finally:
        dealer.disable_monitor()
        context.destroy()
    return _because(address)


def _because(address: str) -> str:
    host, port = split(address)
    try:
        with socket.create_connection((host, int(port)), REACH_S):
            return "something answers there, but not with the key of this run"
    except TimeoutError:
        return f"no answer within {REACH_S:g} s: a firewall, or no way there"
    except OSError as problem:
        return problem.strerror or str(problem)
