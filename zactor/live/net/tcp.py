"""The transport by TCP, with or without keys, on sockets of libzmq.

Bulk has its own I/O thread of libzmq on both sides, so that small messages never wait behind a large block. The DEALERs
for bulk belong to this thread, and the ROUTER is bound twice, to an address for each thread.

The event loop reads the sockets through their descriptors, since `zmq.asyncio` has a 13th of the throughput. Such a
descriptor is edge-triggered, and asking for EVENTS resets the edge. So a socket that reports no input needs no second
check. Sending also resets the edge, so a socket that is read is checked after each send.

`tcp_senders.py` has the states of the senders, by which the inbox decides whether a message is delivered.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Container, Mapping
from functools import cache, partial
from typing import Any

import zmq

from zactor.kernel.connections.fragments import is_fragment
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.wire import BULK, CONTROL, SOCKET_SIZE_MAX, ConnectionRoute
from zactor.live.net import addresses
from zactor.live.net.block_pool import LIMIT_SHARE
from zactor.live.net.curve import RUN, Admission, KeyPair, secure
from zactor.live.net.handshakes import FAILED, Refusals
from zactor.live.net.tcp_liveness import Liveness, WatchedConnection
from zactor.live.net.tcp_monitor import EVENTS, POLLIN, Bare, Monitor, TcpMonitor, require_properties, shut_outgoing
from zactor.live.net.tcp_senders import InboxSenders
from zactor.live.net.transport import (
    BACKLOG,
    HIGH_WATER_FRAMES,
    LINGER_MS,
    PARTS_MAX,
    RECONNECT_MS,
    RECONNECT_MS_MAX,
    Owner,
    OwnOutlet,
)
from zactor.system import polling, shared_memory
from zactor.system.buffer_pool import BUFFERS, POOL_BYTES
from zactor.system.probes import has_tcp_counters
from zactor.system.sockets import tcp_counters, undelivered_bytes

DRAIN_FRAMES = 16
"""Most frames that are read before the kernel's next pass, so that reading and handling take turns."""

BORROWED_BYTES = 1 << 20
"""The size from which libzmq sends bytes without a copy.

A thread of pyzmq must then release the bytes, and needs the interpreter. That costs as much as copying some hundred
KiB, and more where small messages are sent, too.
"""

UNKNOWN = Rights("unknown", may=())
"""The rights of a key that is not remembered any more."""

SMALL = 1
LARGE = 2
"""The I/O threads for small and large messages, as bits of ZMQ_AFFINITY."""

SOCKETS_MAX = 32_768
"""Most sockets of a context. A lane takes three, with the two of its monitor."""

HANDSHAKE_MS = 5000

TTL_MS_MAX = 65_535
"""The longest time to live of a ping. libzmq has 16 bits for the milliseconds, and a longer time would wrap."""

CONNECT_MS = 2000
"""Milliseconds without an answer after which a connection attempt is renewed.

The system's own retries back off, and would find a repaired route a minute too late.
"""

NOBLOCK = int(zmq.NOBLOCK)
SNDMORE = int(zmq.SNDMORE)
MORE = int(zmq.RCVMORE)
"""Flags as plain numbers, since pyzmq's enumerations cost more than the calls."""


Socket = zmq.Socket[bytes]


class _Contexts:
    """Hands out libzmq contexts: a context for each process's world, and a shared context for all clients.

    Else the clients' small frames would wake as many threads as there are clients, which costs more than handling them.
    """

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Reset the state after a fork: the threads stay in the parent, and a thread may have held the lock."""
        self._lock = threading.Lock()
        self._shared: zmq.Context[Socket] | None = None
        self._clients = 0

    def take(self, *, is_client: bool) -> zmq.Context[Socket]:
        """Return a context with the I/O threads that `Tcp` needs, to use until `give_back`."""
        if not is_client:
            return self._make()
        with self._lock:
            if self._shared is None:
                self._shared = self._make()
            self._clients += 1
            return self._shared

    def give_back(self, context: zmq.Context[Socket]) -> None:
        """Release a context. Its last user waits until all messages were sent."""
        with self._lock:
            if context is self._shared:
                self._clients -= 1
                if self._clients:
                    return
                self._shared = None
        context.term()

    @staticmethod
    def _make() -> zmq.Context[Socket]:
        context: zmq.Context[Socket] = zmq.Context(2)  # I/O threads
        context.max_sockets = SOCKETS_MAX
        return context


_CONTEXTS = _Contexts()
os.register_at_fork(after_in_child=_CONTEXTS.forget)


class _Outlet:
    """Sends frames by a DEALER, or by one connection of the inbox. For the inbox, `prefix` is the peer's identity."""

    def __init__(self, tcp: Tcp, socket: Socket, *prefix: bytes) -> None:
        self._tcp = tcp
        self.socket = socket
        self._prefix = prefix

    def send(self, frame: bytes, blobs: list[bytes]) -> bool:
        socket = self.socket
        parts = [*self._prefix, frame, *blobs]
        last = parts.pop()
        try:
            for part in parts:
                Bare.send(socket, part, NOBLOCK | SNDMORE, len(part) < BORROWED_BYTES)
            Bare.send(socket, last, NOBLOCK, len(last) < BORROWED_BYTES)
        except zmq.ZMQError:  # the queue is full, or a client has just gone
            return False
        finally:  # a send that fails resets the edge, too
            self._tcp.look_again(socket)
        return True

    def close(self, linger_ms: int) -> None:
        self._tcp.release(self.socket, linger_ms)


class _OutgoingLane:
    """Follows the connections that a DEALER makes one after another, and tells `liveness` and the owner of them."""

    def __init__(
        self, dealer: Socket, to: ConnectionRoute, address: str, owner: Owner, liveness: Liveness, *, has_keys: bool
    ) -> None:
        self._to = to
        self._address = address
        self._owner = owner
        self._liveness = liveness
        self._refusals = Refusals(has_keys=has_keys)
        self._descriptor = -1  # of the latest connection
        self.connection: WatchedConnection | None = None  # the latest one that has finished its handshake
        events = zmq.EVENT_CONNECTED | zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED | FAILED
        self._monitor = Monitor(dealer, events, self._on_event)

    def _on_event(self, event: int, value: int, _endpoint: bytes) -> None:
        to = self._to
        refusal = self._refusals.hear(event, value)
        if event == zmq.EVENT_CONNECTED:
            self._descriptor = value
        elif event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            is_renewed = self.connection is not None
            self.connection = WatchedConnection(str(to), self._descriptor, is_own=True)
            self._liveness.add(self.connection)
            if is_renewed and to.lane != CONTROL:
                self._owner.reconnected(to)
        elif event == zmq.EVENT_DISCONNECTED:
            self._liveness.forget(str(to))
            if to.lane == CONTROL:
                self._owner.hung_up(to)
        elif refusal is not None and to.lane == CONTROL:
            reason, detail = refusal
            self._owner.note_rejection(f"{to.process} at {self._address}", reason, detail)
            self._owner.barred(to.process, f"{to.process} rejects the connection at {self._address}: {detail}")

    def shut(self) -> None:
        """End the present connection, so that libzmq makes a new one."""
        shut_outgoing(self._descriptor, self._address)

    def close(self) -> None:
        """Stop following. Call this before the DEALER is closed."""
        self._monitor.close()
        self._liveness.forget(str(self._to))


class Tcp:
    """The `Transport` for TCP: owns the inbox and the lanes of a process. `Sockets` describes the arguments."""

    def __init__(self, owner: Owner, silence_ms: int, keys: KeyPair | None, server: str, *, is_client: bool) -> None:
        self._owner = owner
        self._note_rejection = owner.note_rejection
        self._take_in = owner.take_in
        self.liveness = Liveness(silence_ms, _received_bytes, owner.has_session, has_counters=has_tcp_counters())
        self._keys = keys
        self._server = server
        self._programs: dict[str, str] = {}  # public keys of clients with their own key, by source
        self._admission: Admission | None = None
        self._loop = asyncio.get_running_loop()
        self._context = _CONTEXTS.take(is_client=is_client)
        self._inbox: Socket | None = None
        self._monitor: TcpMonitor | None = None
        self._drains: dict[Socket, Callable[[], None]] = {}  # functions that read a socket, and run the kernel
        self._looking: set[Socket] = set()  # sockets with a scheduled read
        self._is_behind = False  # the inbox has unread frames, so the monitor is more patient with strangers
        self._is_quiet = False  # the last edge of the inbox has brought a single frame
        self._senders = InboxSenders()
        self._lanes: dict[Socket, _OutgoingLane] = {}
        self._timer = self._loop.call_later(self.liveness.look_s, self._on_timer)
        BUFFERS.open(self, _pool_bytes())

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        sources = {each.source for each in self._senders.connected.values()}
        assert self._programs.keys() <= sources, "the key of a client is forgotten with its connection"
        assert not any(map(self._is_revoked, sources)), "no sender with a revoked key stays connected"
        watched = {each.source for each in self.liveness.connections.values() if not each.is_own}
        assert watched <= sources, "an incoming connection is watched only while it is connected"
        assert self._drains.keys() <= {self._inbox, *self._lanes}, "only the inbox and open lanes are read"

    def bind(self, address: str) -> tuple[str, str]:
        """Bind the inbox to an address, and to a second one for bulk. Return both. Raises OSError, `UserError`."""
        require_properties()
        address = addresses.to_listen(address, has_keys=self._keys is not None)
        if self._keys is not None:
            self._admission = Admission(self._context, self._keys, self._not_admitted)
        inbox = self._socket(zmq.ROUTER, address)
        inbox.set(zmq.ROUTER_MANDATORY, 1)
        inbox.set(zmq.ROUTER_HANDOVER, 1)
        bound = []
        for thread, wanted in ((SMALL, address), (LARGE, addresses.beside(address))):
            inbox.set(zmq.AFFINITY, thread)
            try:
                inbox.bind(wanted)
            except zmq.ZMQError as problem:  # it is no OSError
                inbox.close(0)
                raise OSError(addresses.trouble(wanted, problem.errno or 0)) from None
            bound.append(bytes(inbox.getsockopt(zmq.LAST_ENDPOINT)).rstrip(b"\0").decode())
        self._monitor = TcpMonitor(
            inbox, bound, self._ended, self._note_rejection, lambda: self._is_behind, has_keys=self._keys is not None
        )
        self._inbox = inbox
        self._read(inbox, self._on_inbox_ready)
        return bound[0], bound[1]

    def _not_admitted(self, address: str, key: str) -> None:
        assert self._admission is not None
        revoked = self._admission.programs.get(key)
        if revoked is None:
            self._note_rejection(address, "unknown key", f"the public key {key} does not belong to this run")
        else:
            self._note_rejection(address, "revoked key", f"key {revoked.name} was revoked")

    def admit(self, programs: Mapping[str, Rights]) -> None:
        """Admit clients with these public keys, and close the connections of revoked keys."""
        if self._admission is not None:
            self._admission.admit(programs)
            self._cast_out_revoked()

    def _is_revoked(self, source: str) -> bool:
        rights = self.rights_of(source)
        return rights is not None and not rights.granted

    def _cast_out_revoked(self) -> None:
        assert self._monitor is not None
        for identity, connection in list(self._senders.connected.items()):
            rights = self.rights_of(connection.source)
            if rights is not None and not rights.granted:
                self._monitor.shut(identity, ("revoked key", f"key {rights.name} was revoked"))
                self._report_end(self._senders.shut_out(identity, None))

    def rights_of(self, source: str) -> Rights | None:
        """Return the rights of a connection's sender, or None unless the sender is a client with a key file."""
        key = self._programs.get(source)
        if key is None or self._admission is None:
            return None
        return self._admission.programs.get(key, UNKNOWN)

    def dial(self, address: str, identity: bytes, to: ConnectionRoute) -> OwnOutlet:
        """Return an outgoing lane to the inbox at an address."""
        dealer = self._socket(zmq.DEALER, address)
        source = str(to)
        dealer.routing_id = identity
        if not self._owner.is_bound or to.lane == CONTROL:  # from a process, only GOAWAY comes back by it
            self._read(dealer, partial(self._take_in, self._drain_dealer, source, dealer))
        has_keys = self._keys is not None
        self._lanes[dealer] = _OutgoingLane(dealer, to, address, self._owner, self.liveness, has_keys=has_keys)
        dealer.set(zmq.AFFINITY, LARGE if to.lane == BULK else SMALL)
        self._set_pings(dealer, to.lane)
        dealer.connect(address)
        return _Outlet(self, dealer)

    def _set_pings(self, dealer: Socket, lane: int) -> None:
        """Have a DEALER send pings, whose time to live tells the accepting side when to give up.

        That side must not ping: libzmq aborts when it does so on a connection whose queue was full when it was reset.
        """
        timeout_ms = self.liveness.ping_timeout_ms(lane)
        dealer.set(zmq.HEARTBEAT_IVL, self.liveness.ping_ms)
        dealer.set(zmq.HEARTBEAT_TIMEOUT, timeout_ms)
        # If a ping cannot carry the time, the kernels' own heartbeats notice a silence.
        dealer.set(zmq.HEARTBEAT_TTL, timeout_ms if timeout_ms <= TTL_MS_MAX else 0)

    def _socket(self, kind: int, address: str) -> Socket:
        socket: Socket = self._context.socket(kind)
        socket.set(zmq.IPV6, addresses.is_ipv6(address))
        if self._keys is not None:
            secure(socket, self._keys, is_bound=kind == zmq.ROUTER, server=self._server)
        socket.set(zmq.SNDHWM, HIGH_WATER_FRAMES)
        socket.set(zmq.RCVHWM, HIGH_WATER_FRAMES)
        socket.set(zmq.MAXMSGSIZE, SOCKET_SIZE_MAX)
        socket.set(zmq.HANDSHAKE_IVL, HANDSHAKE_MS)
        socket.set(zmq.CONNECT_TIMEOUT, CONNECT_MS)
        socket.set(zmq.BACKLOG, BACKLOG)
        socket.set(zmq.RECONNECT_IVL, RECONNECT_MS)
        socket.set(zmq.RECONNECT_IVL_MAX, RECONNECT_MS_MAX)
        return socket

    def _read(self, socket: Socket, drain: Callable[[], None]) -> None:
        self._drains[socket] = drain
        polling.add_reader(int(socket.get(zmq.FD)), drain)
        self._loop.call_soon(drain)  # the first edge comes only after a first check

    def look_again(self, socket: Socket) -> None:
        """Schedule a read if a socket has input after a send: its edge-triggered descriptor may not announce that."""
        if socket in self._drains and socket not in self._looking and Bare.get(socket, EVENTS) & POLLIN:
            self._looking.add(socket)
            self._loop.call_soon(self._look, socket)

    def _look(self, socket: Socket) -> None:
        self._looking.discard(socket)
        drain = self._drains.get(socket)
        if drain is not None:
            drain()

    # --- dead and slow connections
    def _on_timer(self) -> None:
        self._timer = self._loop.call_later(self.liveness.look_s, self._on_timer)
        self._end_dead()
        BUFFERS.trim(self._loop.time())

    def _end_dead(self) -> None:
        """Shut down the connections that `liveness` gives up. libzmq then reports their ends, as for any other."""
        ending = self.liveness.look()
        if not ending:
            return
        for identity, connection in list(self._senders.connected.items()):
            if connection in ending:
                assert self._monitor is not None
                self._monitor.shut(identity, ending[connection])
        for lane in self._lanes.values():
            if lane.connection in ending:
                lane.shut()

    def undelivered_bytes(self, processes: Container[str]) -> int:
        """Return the bytes that the system has taken for these processes, and has not yet brought there."""
        connections = self.liveness.connections.values()
        return sum(undelivered_bytes(each.descriptor) for each in connections if each.process in processes)

    # --- in
    def _on_inbox_ready(self) -> None:
        """Read the inbox. While frames come one at a time, the kernel runs before the check for a second frame."""
        if not self._is_quiet:
            self._take_in(self._drain_inbox)
            return
        self._take_in(self._drain_inbox, True)
        if self._inbox is not None and Bare.get(self._inbox, EVENTS) & POLLIN:
            self._take_in(self._drain_inbox)
            self._is_quiet = False

    def _drain_inbox(self, is_single: bool = False) -> None:
        """Give frames to the kernel. With `is_single` only one, and the caller has to check for more."""
        inbox = self._inbox
        if inbox is None:
            return
        taken = 0
        self._is_behind = False
        try:
            while True:
                identity = Bare.recv(inbox, NOBLOCK)
                connection = self._senders.connected.get(identity)
                if connection is not None:
                    self._take(inbox, identity, connection)
                elif identity in self._senders.closing:
                    self._drop(inbox, identity)
                    continue  # its end will be reported soon
                else:
                    self._take_first(inbox, identity)
                taken += 1
                # Asking first costs less than an `Again` error. Whatever comes afterwards triggers a new edge.
                if is_single or not Bare.get(inbox, EVENTS) & POLLIN:
                    self._is_quiet = taken == 1
                    break
                if taken == DRAIN_FRAMES:
                    self._is_behind = True
                    self._is_quiet = False
                    self._loop.call_soon(self._take_in, self._drain_inbox)
                    break
        except zmq.Again:
            pass

    def _take(self, inbox: Socket, identity: bytes, connection: WatchedConnection) -> None:
        """Read the rest of a message after its ZeroMQ identity, and give it to the kernel."""
        connection.has_message = True
        frame = Bare.recv(inbox)
        blobs = _blobs(inbox, frame)
        if not self._owner.take(connection.source, frame, blobs):
            self._refused(identity, connection.source)

    def _drop(self, inbox: Socket, identity: bytes) -> None:
        """Discard the rest of a message from a sender that was shut out, and count the rejection."""
        while Bare.get(inbox, MORE):
            Bare.recv(inbox)
        self._note_rejection(identity.decode("ascii", "backslashreplace"), "poured on", "its connection was closed")

    def _refused(self, identity: bytes, source: str) -> None:
        """Count a refused message. If the monitor closes the connection for that, drop its further messages."""
        assert self._monitor is not None
        descriptor = self._monitor.refused(identity, source)
        if descriptor is not None:
            self._report_end(self._senders.shut_out(identity, descriptor))

    def _take_first(self, inbox: Socket, identity: bytes) -> None:
        """Read the first message from a new ZeroMQ identity, register the sender, and give the message to the kernel.

        A late message of a connection that was replaced or shut out is dropped. A revoked key is disconnected.
        """
        part = inbox.recv(copy=False)
        if _is_replaced(identity, part):  # drop it: another connection may have its descriptor by now
            _blobs(inbox)
            return
        assert self._monitor is not None
        descriptor = int(part.get(zmq.SRCFD))
        if self._senders.was_shut_out_at(identity, descriptor):
            self._drop(inbox, identity)  # perhaps a late message, whose descriptor belongs to a member by now
            if not self._monitor.is_new(descriptor) and self._monitor.is_connected(identity):
                self._senders.forget_descriptor(identity)  # its next message comes by the new connection
            return
        is_here = self._monitor.met(identity, descriptor)
        if not is_here and self._senders.is_outcast(identity):
            self._drop(inbox, identity)
            return
        frame = part.bytes
        blobs = _blobs(inbox) if part.more else ()
        source = self._owner.meet(identity, _Outlet(self, inbox, identity) if is_here else None)
        if self._admission is not None and (user := str(part.get("User-Id"))) != RUN:
            self._programs[source] = user
        if not is_here:  # a late message: no event would tell when to forget the sender
            self._owner.take(source, frame, blobs)
            self._programs.pop(source, None)
            return
        connection = WatchedConnection(source, descriptor, is_own=False)
        self._senders.connect(identity, connection)
        self.liveness.add(connection)
        if self._is_revoked(source):  # since it was admitted
            self._cast_out_revoked()
            return
        if self._owner.take_first(source, frame, blobs):
            self._monitor.accepted(identity)
            connection.has_pings = self._owner.has_session(source)
        else:
            self._refused(identity, source)

    def _ended(self, identity: bytes) -> None:
        """Forget a ZeroMQ identity whose connection has ended, and tell `Sockets`."""
        self._report_end(self._senders.end(identity))

    def _report_end(self, connection: WatchedConnection | None) -> None:
        """Tell `Sockets` of the connection that a step of `InboxSenders` has returned, if any."""
        if connection is None:
            return
        source = connection.source
        self.liveness.forget(source)
        self._programs.pop(source, None)
        self._owner.ended(source)

    def _drain_dealer(self, source: str, dealer: Socket) -> None:
        try:
            for _ in range(DRAIN_FRAMES):
                if dealer.closed:
                    break
                frame = Bare.recv(dealer, NOBLOCK)
                self._owner.receive(source, frame, _blobs(dealer, frame))
                if dealer.closed or not Bare.get(dealer, EVENTS) & POLLIN:  # as in `_drain_inbox`
                    break
            else:
                self._loop.call_soon(self._take_in, self._drain_dealer, source, dealer)
        except zmq.Again:
            pass

    def release(self, socket: Socket, linger_ms: int = LINGER_MS) -> None:
        """Stop reading a socket, and close it."""
        lane = self._lanes.pop(socket, None)
        if lane is not None:
            lane.close()
        self._drains.pop(socket, None)
        polling.remove_reader(self._loop, int(socket.get(zmq.FD)))
        socket.close(linger_ms)

    def close(self) -> None:
        """Let the last frames be sent, for at most `LINGER_MS`, and free everything."""
        self._timer.cancel()
        BUFFERS.close(self)
        if self._inbox is not None:
            assert self._monitor is not None
            self._monitor.close()
            self.release(self._inbox)
            self._inbox = None
        if self._admission is not None:
            self._admission.close()
            self._admission = None
        _CONTEXTS.give_back(self._context)


@cache
def _pool_bytes() -> int:
    """Return the bound of `BUFFERS`, which leaves the other processes of a container their share."""
    limit = shared_memory.memory_limit_bytes()
    return POOL_BYTES if limit is None else min(POOL_BYTES, limit // LIMIT_SHARE)


def _received_bytes(descriptor: int) -> int:
    return tcp_counters(descriptor).received_bytes


def _is_replaced(identity: bytes, part: zmq.Frame) -> bool:
    """Return whether a newer connection has taken over the identity of a message's connection.

    libzmq then gives the old connection a generated identity, which begins with a zero byte. Members resend such
    messages.
    """
    try:
        return identity.startswith(b"\0") and bool(part.get("Identity"))
    except zmq.ZMQError:  # the peer has set no identity
        return False
    except UnicodeDecodeError:
        return True


def _blobs(socket: Socket, frame: bytes = b"") -> list[Any]:
    """Read the parts of a message after its `frame`. At most `PARTS_MAX` + 1 are kept, enough to refuse the message.

    A fragment stays in libzmq's memory, until the kernel copies it to its place in the large message.
    """
    blobs: list[Any] = []
    while Bare.get(socket, MORE):
        blob = Bare.recv(socket) if blobs or not is_fragment(frame) else memoryview(Bare.recv(socket, 0, False))
        if len(blobs) <= PARTS_MAX:
            blobs.append(blob)
    return blobs
