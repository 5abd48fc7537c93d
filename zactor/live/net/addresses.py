"""Joins, splits and checks TCP addresses: `tcp://10.0.0.2:5000`, or `tcp://[fd00::2]:5000`."""

from __future__ import annotations

import errno
import ipaddress
import os
import socket

from zactor.errors import UserError
from zactor.units import is_loopback

SCHEME = "tcp://"

OPEN_S = 2.0
"""Seconds for a port to accept a connection, which takes one round trip."""


def join(host: str, port: int | str) -> str:
    """Return the TCP address for a host and a port. The port `*` stands for any free port."""
    return f"{SCHEME}[{host}]:{port}" if ":" in host else f"{SCHEME}{host}:{port}"


def split(address: str) -> tuple[str, str]:
    """Return the host and the port of a tcp address."""
    host, _, port = address.removeprefix(SCHEME).rpartition(":")
    return host.removeprefix("[").removesuffix("]"), port


def is_ipv6(address: str) -> bool:
    return address.startswith(f"{SCHEME}[")


def beside(address: str) -> str:
    """Return the address with the next port, which carries bulk. The port `*` stays."""
    host, port = split(address)
    return join(host, port if port == "*" else int(port) + 1)


def to_listen(address: str, *, has_keys: bool) -> str:
    """Resolve the host of an address for binding. Raises `UserError` if the host is unknown, unreachable or unsafe."""
    name, port = split(address)
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError as problem:
        raise UserError(f"no address is known for {name}: {problem.strerror}") from None
    *_, socket_address = found[0]
    host = ipaddress.ip_address(socket_address[0])
    shown = str(host) if str(host) == name else f"{name} ({host})"
    if host.is_unspecified:
        raise UserError(f"{shown} is not an address that others can connect to: give this computer's own address")
    if host.version == 6 and host.is_link_local:
        raise UserError(f"{shown} is a link-local address, valid on one interface only: give another address")
    if not host.is_loopback and not has_keys:
        raise UserError(
            f"cannot listen on {shown}: other computers can reach this address, and the topology has no encryption "
            "key to protect it"
        )
    if host.is_loopback and has_keys and not is_loopback(name):
        raise UserError(
            f"{shown} resolves to a loopback address, which other computers cannot reach: give the computer's IP "
            "address instead of its name"
        )
    return join(str(host), port)


def closed_port(address: str) -> str:
    """Return why this computer gets no TCP connection to an address, or "". Blocks for up to `OPEN_S`."""
    host, port = split(address)
    try:
        socket.create_connection((host, int(port)), OPEN_S).close()
    except TimeoutError:
        return f"no answer within {OPEN_S:g} s: a firewall may block it, or there is no route to it"
    except OSError as problem:
        return problem.strerror or str(problem)
    return ""


def trouble(address: str, number: int) -> str:
    """Explain to the user why an address cannot be bound. `number` is the `errno`."""
    if address.startswith(SCHEME):
        host, port = split(address)
        if number == errno.EADDRINUSE:
            return f"port {port} of {host} is taken by another program (`ss -ltnp` shows which)"
        if number == errno.EADDRNOTAVAIL:
            hint = "if the host is behind NAT, set its `listen` to one of them"
            return f"this computer does not have the address {host} (`ip address` shows those that it has); {hint}"
    return f"cannot listen at {address}: {os.strerror(number)}"
