"""Ports of actors: a ROUTER, PUB or SUB socket for clients that speak plain ZeroMQ, or a UDP socket.

No message of a client is trusted. Clients connect from this machine only, unless the port has keys (`port_keys.py`).
Without keys, other users of this machine are refused, too, unless the actor admits them (`port_gate.py`).
The first message of a connection carries its descriptor, and the socket's monitor reports the same descriptor at the
end (`port_connections.py`). So the end of a client is known within a millisecond.

If an actor can wait for its readers, as a balancer can, its ROUTER is *paced*: the port drops no message.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
import zmq

from zactor.errors import InterfaceDown, Refused, UserError
from zactor.kernel.connections.rights import Rights
from zactor.live.calls import Complete
from zactor.live.net.curve import KeyPair, secure
from zactor.live.net.handshakes import FAILED
from zactor.live.net.openfiles import raise_limit
from zactor.live.net.tcp import BORROWED_BYTES, NOBLOCK, SNDMORE, Socket
from zactor.live.net.tcp_monitor import EVENTS, NO_PROPERTIES, POLLIN, Bare, Monitor, has_properties
from zactor.live.ports.datagrams import LiveUdpPort
from zactor.live.ports.port_connections import NO_DESCRIPTOR, PortConnections
from zactor.live.ports.port_frames import best_functions
from zactor.live.ports.port_gate import PortGate
from zactor.live.ports.port_keys import PortAdmission, why_handshake_failed
from zactor.live.ports.port_readers import MARK_BYTES, MESSAGE_BYTES, PortReaders
from zactor.live.ports.port_sockets import SocketFile, host_of, shut_down, tcp_listener
from zactor.live.rehearsal import free_address
from zactor.message import MESSAGE_SIZE_MAX
from zactor.system.own_users import Gate, OwnUsers
from zactor.system.probes import names_unix_peers
from zactor.system.sockets import tcp_counters
from zactor.units import parse_address
from zactor.world import (
    CONNECTION_REFUSED,
    KEY_SHOWN,
    NOT_CONNECTED,
    PORT_NOTICE,
    READER_TOO_SLOW,
    READERS_BEHIND,
    READERS_FULL,
    Hear,
    Listen,
    ListenAs,
    ListenToAll,
    ListenWithKeys,
    PortOperation,
    Say,
)

MESSAGES_MAX = 512
"""Messages that are read from a port at once. More would gain nothing, and delay other actors."""

PARTS_MAX = 256
"""Most parts of a message; longer messages are dropped."""

HIGH_WATER = 100_000
"""Most messages that wait for one connection. Further messages are dropped, unless the port is paced."""

COUNT_S = 0.01
"""Seconds between two counts of a paced port's waiting messages. libzmq wakes nobody when it has written a message."""

MENDS = {
    errno.EACCES: "; a port below 1024 needs root, or the capability CAP_NET_BIND_SERVICE",
    errno.EADDRINUSE: "; another program listens there",
    errno.EADDRNOTAVAIL: "; this computer does not have that address",
}

CONNECTIONS_MAX = 10_000
"""Most connections of a port with keys, if the process may open twice as many files.

A further connection ends the oldest connection that has sent nothing.
"""

KEYED_OPTIONS = {
    zmq.HANDSHAKE_IVL: 10_000,
    zmq.TCP_KEEPALIVE: 1,
    zmq.TCP_KEEPALIVE_IDLE: 30,
    zmq.TCP_KEEPALIVE_INTVL: 10,
    zmq.TCP_KEEPALIVE_CNT: 3,
    zmq.TCP_MAXRT: 60_000,
}
"""A handshake has 10 s. A computer that has lost its power ends no connection, so TCP does that after a minute."""

REBIND_S = 0.02
REBINDS = 50
"""The pause between attempts to bind, and their number. libzmq takes a moment to free a restarted actor's address."""


_SOCKET_TYPES = {"ROUTER": zmq.ROUTER, "PUB": zmq.PUB, "SUB": zmq.SUB}

_WAYS = (
    "a balancer takes keys with `keys: true`, and serves all users with `keys: false`; another port needs `all_users`"
)


def _log(_level: str, event: str, fields: dict[str, Any]) -> None:
    logging.getLogger("zactor.port").warning(event, extra=fields)


class Ports:
    """Opens and serves the sockets by which a process's actors talk to outside programs.

    `is_paced(token)` says whether the actor of a `Listen` wants to be told of slow readers, instead of losing messages.
    """

    is_rehearsal = False

    def __init__(self, complete: Complete, is_paced: Callable[[int], bool] = lambda _token: False) -> None:
        self._is_paced = is_paced
        self._complete = complete
        self._ports: dict[str, _Port | LiveUdpPort] = {}
        self._opening: dict[int, asyncio.TimerHandle] = {}
        self._secret = ""
        self._programs: Mapping[str, Rights] = {}

    def use_keys(self, secret: str, programs: Mapping[str, Rights]) -> None:
        """Set the topology's secret key, which is "" until a client has a key, and the rights of the clients' keys."""
        self._secret = secret
        self._programs = programs
        for port in self._ports.values():
            if isinstance(port, _KeyedPort):
                port.use_keys(secret, programs)

    def begin(self, token: int, operation: PortOperation) -> None:
        """Open an actor's port (`Listen`), wait for its messages (`Hear`), or send messages (`Say`)."""
        port = self._ports.get(operation.folder)
        if isinstance(operation, Listen):
            if isinstance(port, LiveUdpPort):
                port.end_hearing()
            if port is not None:
                self._ports.pop(operation.folder).close()
            self._later(0.0, token, operation, REBINDS)
        elif port is None:
            assert isinstance(operation, Hear | Say), "an actor listens before it receives"
        elif isinstance(operation, Say):
            port.say(operation.messages)
        else:
            port.hear(token)

    def _later(self, seconds: float, token: int, operation: Listen, tries: int) -> None:
        loop = asyncio.get_running_loop()
        self._opening[token] = loop.call_later(seconds, self._open, token, operation, tries)

    def _open(self, token: int, operation: Listen, tries: int) -> None:
        del self._opening[token]
        try:
            port = self._opened(token, operation)
        except InterfaceDown as problem:
            self._complete(token, None, problem)
        except UserError as problem:
            self._complete(token, None, Refused(str(problem)))
        except (zmq.ZMQError, OSError) as problem:
            if problem.errno == errno.EADDRINUSE and tries:
                self._later(REBIND_S, token, operation, tries - 1)
            else:
                hint = MENDS.get(problem.errno or 0, "")
                self._complete(token, None, Refused(f"cannot listen at {operation.address}: {problem.strerror}{hint}"))
        else:
            self._ports[operation.folder] = port
            self._complete(token, port.address, None)

    def _opened(self, token: int, operation: Listen) -> _Port | LiveUdpPort:
        if self.is_rehearsal:
            operation = msgspec.structs.replace(operation, address=free_address(operation.address))
        if operation.address.startswith("udp://"):
            return LiveUdpPort(operation.address, self._complete, has_stamps=operation.has_stamps)
        kind = _SOCKET_TYPES[operation.socket] if isinstance(operation, ListenAs) else zmq.ROUTER
        if kind == zmq.ROUTER:
            _warn_of_unknown_senders(operation)
        if isinstance(operation, ListenWithKeys):
            keyed = _KeyedPort(operation.address, self._complete, operation.node)
            keyed.use_keys(self._secret, self._programs)
            return keyed
        address = parse_address(operation.address)
        has_file = address.startswith("ipc://") and not address.startswith("ipc://@")  # a file has rights of its own
        gate = None if has_file or isinstance(operation, ListenToAll) else OwnUsers(_WAYS, _log).refusal
        if kind != zmq.ROUTER:
            return _TopicPort(address, self._complete, gate, kind)
        return (_PacedPort if self._is_paced(token) else _Port)(address, self._complete, gate)

    def cancel(self, token: int) -> None:
        """Close the port for which the operation `token` waits, since its actor has ended."""
        timer = self._opening.pop(token, None)
        if timer is not None:
            timer.cancel()
        for folder, port in list(self._ports.items()):
            if port.hearing == token:
                self._ports.pop(folder).close()

    def close(self) -> None:
        """Close all ports. Messages already sent have a moment to leave."""
        for timer in self._opening.values():
            timer.cancel()
        for port in self._ports.values():
            port.close()
        self._ports.clear()


def _warn_of_unknown_senders(operation: Listen) -> None:
    """Warn if this system does not tell a ROUTER who has sent a message. Its actor runs all the same."""
    if not has_properties():
        because = NO_PROPERTIES
    elif operation.address.startswith("ipc://") and not names_unix_peers():
        because = "without glibc, ZeroMQ cannot tell its connections apart; use tcp://127.0.0.1:PORT"
    else:
        return
    effect = "answers no program" if isinstance(operation, ListenWithKeys) else "may not notice that a program has left"
    logging.getLogger("zactor.port").warning("%s %s: %s", operation.address, effect, because)


class _Port:
    """The ZeroMQ socket of one actor. `hearing` is the token of the operation that waits for messages, or 0.

    Each port has its own context, since libzmq allows one admission handler in each context.
    """

    _unsent_max = HIGH_WATER
    _events = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED

    def __init__(self, address: str, complete: Complete, gate: Gate | None = None, kind: int = zmq.ROUTER) -> None:
        self._complete = complete
        self._loop = asyncio.get_running_loop()
        self.hearing = 0
        self._connections = PortConnections()
        self._frames = best_functions()
        self._losses: Counter[str] = Counter()  # by their text for the log
        self._socket_file = SocketFile(address.removeprefix("ipc://")) if address.startswith("ipc://") else None
        self._context: zmq.Context[Socket] = zmq.Context(1)
        self._socket = router = self._context.socket(kind)
        if kind == zmq.ROUTER:
            router.set(zmq.ROUTER_MANDATORY, 1)  # `say` gets an error, where libzmq would drop silently
            router.set(zmq.ROUTER_HANDOVER, 1)
        elif kind == zmq.SUB:
            router.set(zmq.SUBSCRIBE, b"")
        else:
            router.set(zmq.XPUB_NODROP, 1)  # a full subscriber raises `Again`, so that the loss is logged
        router.set(zmq.SNDHWM, self._unsent_max)
        router.set(zmq.RCVHWM, HIGH_WATER)
        router.set(zmq.MAXMSGSIZE, 2 * MESSAGE_SIZE_MAX)
        router.set(zmq.LINGER, 100)
        self._monitor = Monitor(router, self._events, self._on_event)
        self._gate = None if gate is None else PortGate(router, gate, self._monitor.drain)
        try:
            self.address = self._bind(address)
        except zmq.ZMQError:
            self._close_socket()
            self._context.term()
            raise
        self._loop.add_reader(int(router.get(zmq.FD)), self._look)

    def _bind(self, address: str) -> str:
        """Bind the socket. Return the address, with the number of its port."""
        if self._socket_file is not None:
            self._socket.set(zmq.USE_FD, self._socket_file.descriptor)
        self._socket.set(zmq.IPV6, int(address.startswith("tcp://[")))
        self._socket.bind(address.replace("tcp://localhost:", "tcp://127.0.0.1:"))  # libzmq resolves no name here
        return bytes(self._socket.getsockopt(zmq.LAST_ENDPOINT)).rstrip(b"\0").decode()

    # --- in
    def hear(self, token: int) -> None:
        """Complete the operation `token` when the next messages have come."""
        self.hearing = token
        self._look_again()

    def _look_again(self) -> None:
        """Schedule a read if messages wait. The socket's descriptor is edge-triggered, and may not announce them."""
        if self.hearing and (self._connections.ended or Bare.get(self._socket, EVENTS) & POLLIN):
            self._loop.call_soon(self._look)

    def _look(self) -> None:
        if not self.hearing:  # also after `close`
            return  # it is checked again when the actor wants to receive
        self._monitor.drain()
        heard: list[list[bytes]] = []
        if self._take(heard) and self._connections.ended:  # an end is reported only after its last message
            for name in self._connections.take_ended():
                self._report_end(name, heard)
        if heard:
            token = self.hearing
            self.hearing = 0
            self._complete(token, heard, None)

    def _take(self, heard: list[list[bytes]]) -> bool:
        """Read messages into `heard`. Return whether none is left, also of connections that have ended."""
        for _ in range(MESSAGES_MAX):
            unusual = self._frames.receive(self._socket, self._connections.senders, heard, MESSAGES_MAX, PARTS_MAX)
            if unusual is None:
                return len(heard) < MESSAGES_MAX
            message, descriptor, user = unusual
            if descriptor is not None:
                message[0] = self._meet(message[0], descriptor, user, heard)
            if not message[0]:  # its key was revoked
                continue
            if len(message) <= PARTS_MAX:
                heard.append(message)
            else:
                self._note_loss(f"has sent a message of more than {PARTS_MAX} frames, which is dropped")
        if not heard:
            self._loop.call_soon(self._look)
        return False

    def _meet(self, routing_id: bytes, descriptor: int, _user: str, heard: list[list[bytes]], /) -> bytes:
        """Register the connection of a message if it is new, and return its name.

        If the new connection replaces an older one, the end of the older one is added to `heard`.
        """
        # A routing id that libzmq has made begins with a zero byte. Any other id was chosen by the program.
        self._arrive(routing_id, descriptor, heard, is_unique=routing_id[0] == 0)
        self._connections.add_sender(routing_id, routing_id, None)
        return routing_id

    def _arrive(self, name: bytes, descriptor: int, heard: list[list[bytes]], *, is_unique: bool) -> bool:
        """Note the connection of a message, and end an older connection of that name. Return whether it is new."""
        self._monitor.drain()
        arrival = self._connections.meet(name, descriptor, is_unique=is_unique)
        if arrival == "replacing":
            self._report_end(name, heard)
        return arrival != "known"

    def _report_end(self, name: bytes, heard: list[list[bytes]]) -> None:
        self._on_ended(name)
        heard.append([name])

    def _on_ended(self, name: bytes) -> None:
        """Let a subclass free its data of an ended connection; do nothing here. May be called twice for one name."""

    def _on_event(self, event: int, descriptor: int, address: bytes, /) -> None:
        if self._gate is not None:
            self._gate.on_event(event, descriptor, address)
        if event == zmq.EVENT_ACCEPTED:
            self._connections.accepted(descriptor)
            return
        for name in self._connections.disconnected(descriptor):
            self._on_ended(name)
            self._loop.call_soon(self._look)

    # --- out
    def say(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Send messages without blocking. A message for a full or ended connection is dropped."""
        send = partial(Bare.send, self._socket)
        for message in messages:
            *parts, last = message
            try:
                for part in parts:
                    send(part, NOBLOCK | SNDMORE)
                send(last, NOBLOCK, len(last) < BORROWED_BYTES)
            except zmq.Again:
                self._on_no_room(message)
            except zmq.ZMQError:
                self._on_unreachable(message[0])
        self._look_again()

    def _on_unreachable(self, name: bytes) -> None:
        """End a routing id that has no connection. libzmq reports nothing if another connection took the id over."""
        if name in self._connections.descriptors:
            self._connections.end(name)

    def _on_no_room(self, _message: Sequence[bytes]) -> None:
        self._note_loss(f"has {self._unsent_max} messages unread, so further messages are dropped")

    def _note_loss(self, text: str) -> None:
        """Count a loss, and log it whenever the number of its kind has doubled."""
        self._losses[text] += 1
        count = self._losses[text]
        if count.bit_count() == 1:
            logging.getLogger("zactor.port").warning("a program at %s %s (count so far: %d)", self.address, text, count)

    def close(self) -> None:
        self.hearing = 0
        self._close_socket()
        self._context.term()

    def _close_socket(self) -> None:
        self._monitor.close()
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._socket.close()
        if self._gate is not None:
            self._gate.close()
        if self._socket_file is not None:
            self._socket_file.leave()


class _PacedPort(_Port):
    """A ROUTER that drops no message. The port tells its actor which readers are behind, and ends too slow readers."""

    _unsent_max = 0  # no limit, for libzmq
    _has_keys = False

    def __init__(self, address: str, complete: Complete, gate: Gate | None = None) -> None:
        super().__init__(address, complete, gate)
        self._readers = PortReaders(self._delivered_bytes)
        self._unmarked_bytes: dict[bytes, int] = {}  # by connection
        self._told = [PORT_NOTICE, READERS_BEHIND]  # the last notice about readers; at first none is behind
        self._notices: list[list[bytes]] = []
        self._timer: asyncio.TimerHandle | None = None

    def hear(self, token: int) -> None:
        self.hearing = token
        if self._notices:
            self._loop.call_soon(self._look)
        else:
            self._look_again()

    def _take(self, heard: list[list[bytes]]) -> bool:
        heard += self._notices
        self._notices = []
        if self._readers.is_overfull:
            Bare.get(self._socket, EVENTS)  # else its descriptor stays readable
            return False
        return super()._take(heard)

    def _on_ended(self, name: bytes) -> None:
        self._readers.forget(name)
        self._unmarked_bytes.pop(name, None)

    def say(self, messages: Sequence[Sequence[bytes]]) -> None:
        batch = list(messages)
        has_marked = False
        index = 0
        while index < len(batch):
            index = self._frames.send(
                self._socket, batch, index, self._unmarked_bytes, MESSAGE_BYTES, MARK_BYTES, self._has_keys
            )
            if index < len(batch):
                has_marked |= self._say_unusual(batch[index])
                index += 1
        if has_marked:
            self._count()
        self._look_again()

    def _say_unusual(self, message: Sequence[bytes]) -> bool:
        """Send a connection's first message, a mark, or a message that may have no reader. Return True for a mark."""
        *parts, last = message
        name = message[0]
        if self._has_keys:
            parts[0] = name.partition(b"/")[2]
        size_bytes = self._unmarked_bytes.pop(name, 0) + sum(map(len, message)) + MESSAGE_BYTES
        try:
            for part in parts:
                Bare.send(self._socket, part, NOBLOCK | SNDMORE)
            if size_bytes < MARK_BYTES:
                Bare.send(self._socket, last, NOBLOCK)
                self._unmarked_bytes[name] = size_bytes
            else:
                self._readers.mark(name, self._frames.send_mark(self._socket, last), size_bytes, time.monotonic_ns())
                self._unmarked_bytes[name] = 0
        except (zmq.ZMQError, OSError):  # `send_mark` in C raises OSError
            self._on_unreachable(name)
            return False
        if name not in self._connections.descriptors and name[0]:
            self._connections.written_to(name)
        return size_bytes >= MARK_BYTES

    def _on_unreachable(self, name: bytes) -> None:
        if name not in self._connections.descriptors and name[0]:
            self._notify(NOT_CONNECTED, name)
        super()._on_unreachable(name)

    def _notify(self, *frames: bytes) -> None:
        self._notices.append([PORT_NOTICE, *frames])
        self._loop.call_soon(self._look)

    def _count(self) -> None:
        """Count the unsent bytes, disconnect readers that are too slow, and tell the actor which readers are behind."""
        readers = self._readers
        was_overfull = readers.is_overfull
        for name, because in readers.look(time.monotonic_ns()).items():
            self._notices.append([PORT_NOTICE, READER_TOO_SLOW, name, because.encode()])
            self._shut(name)
        if readers.is_full:
            notice = [PORT_NOTICE, READERS_FULL]
        else:
            notice = [PORT_NOTICE, READERS_BEHIND, *sorted(readers.behind)]
        if notice != self._told:
            self._told = notice
            self._notices.append(notice)
        if self._notices or was_overfull:
            self._loop.call_soon(self._look)
        if readers.waiting_bytes and self._timer is None:
            self._timer = self._loop.call_later(COUNT_S, self._count_again)

    def _delivered_bytes(self, name: bytes) -> int:
        descriptor = self._connections.descriptors.get(name, NO_DESCRIPTOR)
        return 0 if descriptor == NO_DESCRIPTOR else tcp_counters(descriptor).delivered_bytes

    def _count_again(self) -> None:
        self._timer = None
        self._count()

    def _shut(self, name: bytes) -> None:
        """End a connection, so that libzmq frees its messages."""
        self._monitor.drain()  # the descriptor of a connection that has ended may be another file now
        if self._connections.is_open(name):
            shut_down(self._connections.descriptors[name])

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._readers.look(time.monotonic_ns())
        if self._readers.waiting_bytes:
            text = "%s is closed, and its clients have not read %d bytes"
            logging.getLogger("zactor.port").warning(text, self.address, self._readers.waiting_bytes)
        super().close()


class _KeyedPort(_PacedPort):
    """A paced port for programs with keys, on any computer. See `ListenWithKeys`.

    A connection's name is `KEY_NAME/ROUTING_ID`. So a message for an ended connection never reaches another key that
    has the same routing id now.
    """

    _has_keys = True
    _events = _Port._events | zmq.EVENT_HANDSHAKE_SUCCEEDED | FAILED

    def __init__(self, address: str, complete: Complete, node: str) -> None:
        self._listener = tcp_listener(address) if address.startswith("tcp://") else None
        self._node = node
        self._admission: PortAdmission | None = None
        self._users: dict[bytes, str] = {}  # the public key of each name
        self._owners: dict[bytes, bytes] = {}  # the name of each routing id
        self._refusals: Counter[str] = Counter()  # by reason
        self._failure = ""  # why a handshake has failed; the end of its connection is the next event
        self._hosts: dict[int, str] = {}  # by descriptor
        super().__init__(address, complete)

    def _bind(self, address: str) -> str:
        """Set the socket's options, and return its address. The socket is bound only later, when there is a key."""
        for option, value in KEYED_OPTIONS.items():
            self._socket.set(option, value)
        self._socket.set(zmq.ROUTER_HANDOVER, 0)  # `PortAdmission` switches it by `_set_handover`
        if self._listener is None:
            return address
        return f"{address.rpartition(':')[0]}:{self._listener.getsockname()[1]}"

    def use_keys(self, secret: str, programs: Mapping[str, Rights]) -> None:
        """Admit these keys from now on, and end the connections of revoked keys. The first `secret` starts the port."""
        if self._admission is None:
            if not secret:
                return
            self._admission = self._serve(KeyPair.of(secret))
        self._admission.admit(programs)
        for name, user in list(self._users.items()):
            _key_name, rights = self._admission.rights_of(user)
            if self._connections.is_open(name) and not rights:
                self._refuse(host_of(self._connections.descriptors[name]), self._admission.why_refused(user))
                self._shut(name)
                self._connections.end(name)
        self._look_again()

    def _serve(self, keys: KeyPair) -> PortAdmission:
        admission = PortAdmission(self._context, keys, self._node, self._on_refused_key, self._set_handover)
        secure(self._socket, keys, is_bound=True)
        if self._listener is None:
            super()._bind(self.address)
        else:
            self._socket.set(zmq.USE_FD, self._listener.detach())
            self._socket.bind("tcp://127.0.0.1:1")  # with USE_FD, libzmq only checks the form of the address
        return admission

    def _set_handover(self, is_on: bool) -> None:
        Bare.get(self._socket, EVENTS)  # the socket takes in its new connections, by the old option
        self._socket.set(zmq.ROUTER_HANDOVER, int(is_on))
        self._look_again()

    def _on_refused_key(self, host: str, key: str) -> None:
        assert self._admission is not None, "it has refused the key"
        self._refuse(host, self._admission.why_refused(key))

    def _refuse(self, host: str, because: str) -> None:
        """Count a refusal, and report it whenever the number of its kind has doubled."""
        self._refusals[because] += 1
        count = self._refusals[because]
        if count.bit_count() == 1:
            self._notify(CONNECTION_REFUSED, host.encode(), because.encode(), b"%d" % count)

    def _on_event(self, event: int, value: int, address: bytes, /) -> None:
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED and self._admission is not None:
            self._admission.handshake_succeeded()
        elif event & FAILED:
            self._failure = why_handshake_failed(event, value)
        elif event == zmq.EVENT_ACCEPTED:
            super()._on_event(event, value, address)
            self._hosts[value] = host_of(value)
            self._keep_bound()
        else:
            super()._on_event(event, value, address)
            host = self._hosts.pop(value, "")
            if self._failure:
                self._refuse(host, self._failure)
                self._failure = ""

    def _keep_bound(self) -> None:
        """End the oldest silent connection, if the port has too many connections."""
        most = min(CONNECTIONS_MAX, raise_limit() // 2)
        if len(self._connections) > most:
            descriptor = next(self._connections.silent())
            self._refuse(self._hosts.get(descriptor, ""), f"there are {most} connections already")
            self._connections.disconnected(descriptor)
            shut_down(descriptor)

    def _meet(self, routing_id: bytes, descriptor: int, user: str, heard: list[list[bytes]], /) -> bytes:
        assert self._admission is not None, "nobody connects before there are keys"
        owner = self._owners.get(routing_id, b"")
        key_name, rights = self._admission.rights_of(user)
        if not rights:  # it was idle when its key was revoked
            self._refuse_revoked(user, descriptor)
            return b""  # `_take` skips a message with an empty name
        name = b"%b/%b" % (key_name.encode(), routing_id)
        if owner and owner != name:
            self._connections.forget(owner)
            self._report_end(owner, heard)
        if self._arrive(name, descriptor, heard, is_unique=routing_id[0] == 0):
            self._owners[routing_id] = name
            self._users[name] = user
            heard.append([PORT_NOTICE, KEY_SHOWN, name, *(right.encode() for right in rights)])
        if descriptor == NO_DESCRIPTOR:  # after an unseen end, another key could take the id and get the answers
            self._connections.end(name)
        self._connections.add_sender(routing_id, name, user)
        return name

    def _refuse_revoked(self, user: str, descriptor: int) -> None:
        assert self._admission is not None
        self._monitor.drain()
        if descriptor in self._connections.silent():
            self._refuse(host_of(descriptor), self._admission.why_refused(user))
            shut_down(descriptor)

    def _report_end(self, name: bytes, heard: list[list[bytes]]) -> None:
        self._users.pop(name, None)
        self._owners.pop(name.partition(b"/")[2], None)
        super()._report_end(name, heard)

    def say(self, messages: Sequence[Sequence[bytes]]) -> None:
        self._monitor.drain()  # another key may have the routing id of a connection that has just ended
        super().say([message for message in messages if self._connections.is_open(message[0])])

    def _close_socket(self) -> None:
        super()._close_socket()
        if self._admission is not None:
            self._admission.close()
        elif self._socket_file is not None:
            os.close(self._socket_file.descriptor)
        if self._listener is not None:
            self._listener.close()


class _TopicPort(_Port):
    """A PUB or SUB socket, whose connections have no names."""

    def _on_no_room(self, message: Sequence[bytes]) -> None:
        """Send to all other subscribers. libzmq then skips the full subscriber until it has read half of its queue."""
        # A send looks at what the subscribers have read only once a millisecond, so the queue may not be full any more.
        Bare.get(self._socket, EVENTS)
        try:
            self._socket.send_multipart(message, NOBLOCK)
        except zmq.Again:
            self._note_loss(
                f"has {self._unsent_max} unread messages, which is the limit, so new messages for it are dropped"
            )
            self._socket.set(zmq.XPUB_NODROP, 0)
            self._socket.send_multipart(message, NOBLOCK)
            self._socket.set(zmq.XPUB_NODROP, 1)

    def _take(self, heard: list[list[bytes]]) -> bool:
        for _ in range(MESSAGES_MAX):
            if not Bare.get(self._socket, EVENTS) & POLLIN:
                return True
            heard.append(self._socket.recv_multipart(NOBLOCK)[:PARTS_MAX])
        return False
