"""Encryption of TCP connections (CURVE, RFC 26), and admission by public key (ZAP, RFC 27).

All processes and clients of a run share one key pair, which is in the book. A connection with an unknown key is refused
during the handshake, before any of its messages is read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Self

import zmq
from zmq.utils import z85

from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.live.net.addresses import is_ipv6

DOMAIN = b"zactor"
"""The ZAP domain. libzmq asks no handler in a domain without a name."""

HANDLER = "inproc://zeromq.zap.01"
"""The address at which libzmq asks for admission (RFC 27), one in each context."""

RUN = ""
"""The user id for the key pair of the run. Processes have this pair, and so do clients that can read the book."""


class KeyPair(NamedTuple):
    """A CURVE key pair in Z85, 40 characters each."""

    public: bytes
    secret: bytes

    @classmethod
    def of(cls, secret: str) -> Self:
        """Return the pair for a secret key. Raises `UserError` for an invalid key, without showing the key."""
        if not zmq.has("curve"):
            raise UserError(
                "cannot encrypt connections: the libzmq on this computer was built without CURVE. Run `zactor doctor` "
                "to see how to fix this"
            )
        try:
            return cls(zmq.curve_public(secret.encode("ascii")), secret.encode("ascii"))
        except (ValueError, zmq.ZMQError):
            raise UserError(
                f"the secret key is not valid: expected 40 characters in ZeroMQ's Z85 encoding, got {len(secret)} "
                "characters"
            ) from None


def new_secret() -> str:
    """Return a new secret key."""
    return zmq.curve_keypair()[1].decode()


def secure(socket: zmq.Socket[Any], keys: KeyPair, *, is_bound: bool, server: str = "") -> None:
    """Encrypt the connections of a socket. Call this before binding or connecting.

    Both sides have the same key pair, unless `server` gives another public key.
    """
    socket.curve_publickey, socket.curve_secretkey = keys
    if is_bound:
        socket.curve_server = True
        socket.zap_domain = DOMAIN
        socket.set(zmq.ZAP_ENFORCE_DOMAIN, 1)  # without a handler all are refused; else all would be admitted
    else:
        socket.curve_serverkey = server.encode() or keys.public


def accepts_key(address: str, curve: str, within_s: float) -> bool:
    """Return whether a handshake with this secret key succeeds at a tcp address. This blocks."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.linger = 0
    secure(dealer, KeyPair.of(curve), is_bound=False)
    dealer.ipv6 = is_ipv6(address)
    monitor = dealer.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED)
    try:
        dealer.connect(address)
        return bool(monitor.poll(round(within_s * 1000)))
    finally:
        dealer.disable_monitor()
        context.destroy()


class Admission:
    """Admits or refuses each new connection by its public key, for all sockets of one context: a ZAP handler.

    `users` has the user id of each admitted public key: the key itself, or `RUN` for the run's key. libzmq passes the
    id with each message, as `User-Id`. `refused(address, key)` is called for any other key. `programs` has the rights
    of each client's key; a revoked key has none.
    """

    def __init__(self, context: zmq.Context[Any], keys: KeyPair, refused: Callable[[str, str], None]) -> None:
        self._own = {z85.decode(keys.public): RUN}
        self.users = dict(self._own)
        self.programs: Mapping[str, Rights] = {}
        self._refused = refused
        self._loop = asyncio.get_running_loop()
        self._socket = context.socket(zmq.ROUTER)  # a REP socket would be stuck with a request that it cannot answer
        self._socket.bind(HANDLER)
        self._loop.add_reader(int(self._socket.get(zmq.FD)), self._drain)
        self._loop.call_soon(self._drain)  # the first edge comes only after a first check

    def admit(self, programs: Mapping[str, Rights]) -> None:
        """Set the keys that may connect: those of `programs` that are not revoked, and the run's own key."""
        self.programs = programs
        self.users = self._own | {z85.decode(key.encode()): key for key, rights in programs.items() if rights.granted}

    def _drain(self) -> None:
        while not self._socket.closed and self._socket.get(zmq.EVENTS) & zmq.POLLIN:
            asker, _, _, request, _domain, address, _identity, _mechanism, key = self._socket.recv_multipart()
            user = self.users.get(key)
            if user is None:
                self._refused(address.decode(), z85.encode(key).decode())
            status = (b"400", b"its key is not known here", b"") if user is None else (b"200", b"", user.encode())
            self._send_answer([asker, b"", b"1.0", request, *status, b""], user)

    def _send_answer(self, answer: list[bytes], user: str | None) -> None:  # noqa: ARG002 - a subclass sorts by it
        self._socket.send_multipart(answer)

    def close(self) -> None:
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._socket.close(0)
