"""Ports of actors: a ROUTER, PUB or SUB socket for clients that speak plain ZeroMQ, or one for datagrams.

Clients connect from this machine only, and none of their messages is trusted. The first message of a connection has
its descriptor, which the socket's monitor also reports at its end. So the end of a client is known within a
millisecond.

The ROUTER of an actor that can wait for its readers, as a balancer can, is *paced*: it drops nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
import stat
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import zmq

from zactor.errors import Refused, UserError
from zactor.live.datagrams import LiveUdpPort
from zactor.live.net.openfiles import PLENTY, AcceptLimiter, is_full, listen, raise_limit
from zactor.live.net.tcp import BORROWED_BYTES, MORE, NOBLOCK, SNDMORE, Socket
from zactor.live.net.tcp_monitor import EVENTS, POLLIN, Bare, Monitor
from zactor.live.port_readers import MARK_BYTES, MESSAGE_BYTES, PortReaders
from zactor.message import MESSAGE_SIZE_MAX
from zactor.system.sockets import abstract_address
from zactor.units import parse_address
from zactor.world import (
    PORT_NOTICE,
    READER_TOO_SLOW,
    READERS_BEHIND,
    READERS_FULL,
    Hear,
    Listen,
    ListenAs,
    PortOperation,
    Say,
)

MESSAGES_MAX = 512
"""Messages that are read from a port at once. More would gain nothing, and delay other actors."""

PARTS_MAX = 256
"""Most parts of a message; longer messages are dropped."""

HIGH_WATER = 100_000
"""Most messages that wait for one connection; further ones are dropped, unless the port is paced."""

COUNT_S = 0.01
"""Seconds between two counts of a paced port, while messages wait. libzmq wakes nobody when it has written one."""

MENDS = {
    errno.EACCES: "; a port below 1024 takes root, or the right CAP_NET_BIND_SERVICE",
    errno.EADDRINUSE: "; somebody else listens there",
}

REBIND_S, REBINDS = 0.02, 50
"""Seconds between two attempts to bind an address, and their number: libzmq takes a moment to free the address of an
actor that was restarted."""

Complete = Callable[[int, Any, BaseException | None], None]


class Ports:
    """The ports of one process, by the folder of their actor. `is_paced` gets the token of a `Listen`."""

    def __init__(self, complete: Complete, is_paced: Callable[[int], bool] = lambda _token: False) -> None:
        self._is_paced = is_paced
        self._complete = complete
        self._context: zmq.Context[Socket] | None = None
        self._ports: dict[str, _Port | LiveUdpPort] = {}
        self._opening: dict[int, asyncio.TimerHandle] = {}

    def begin(self, token: int, operation: PortOperation) -> None:
        """Start an operation."""
        port = self._ports.get(operation.folder)
        if isinstance(operation, Listen):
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
        if operation.address.startswith("udp://"):
            return LiveUdpPort(operation.address, self._complete, has_stamps=operation.has_stamps)
        self._context = self._context or zmq.Context(1)
        if isinstance(operation, ListenAs):
            kind = zmq.PUB if operation.socket == "PUB" else zmq.SUB
            return _TopicPort(self._context, parse_address(operation.address), self._complete, kind)
        port_class = _PacedPort if self._is_paced(token) else _Port
        return port_class(self._context, parse_address(operation.address), self._complete)

    def cancel(self, token: int) -> None:
        """Close the port of an actor that has ended, by the token of its operation."""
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
        if self._context is not None:
            self._context.term()


class _Port:
    """The ZeroMQ port of an actor. `hearing`: the token of the operation that waits for messages; 0: there is none."""

    _unsent_max = HIGH_WATER

    def __init__(self, context: zmq.Context[Socket], address: str, complete: Complete, kind: int = zmq.ROUTER) -> None:
        self._complete = complete
        self._loop = asyncio.get_running_loop()
        self.hearing = 0
        self._ended: dict[bytes, int] = {}  # ended connections to report, with their descriptors
        self._names: dict[int, bytes] = {}  # connections by their descriptors
        self._known: set[bytes] = set()
        self._losses: Counter[str] = Counter()  # by their text for the log
        self._place = _Place(address.removeprefix("ipc://")) if address.startswith("ipc://") else None
        self._socket = router = context.socket(kind)
        if kind == zmq.ROUTER:
            router.set(zmq.ROUTER_MANDATORY, 1)
            router.set(zmq.ROUTER_HANDOVER, 1)
        elif kind == zmq.SUB:
            router.set(zmq.SUBSCRIBE, b"")
        else:
            router.set(zmq.XPUB_NODROP, 1)
        router.set(zmq.SNDHWM, self._unsent_max)
        router.set(zmq.RCVHWM, HIGH_WATER)
        router.set(zmq.MAXMSGSIZE, 2 * MESSAGE_SIZE_MAX)
        router.set(zmq.LINGER, 100)
        if self._place is not None:
            router.set(zmq.USE_FD, self._place.descriptor)
        try:
            router.bind(address)
        except zmq.ZMQError:
            router.close(0)
            if self._place is not None:
                self._place.leave()
            raise
        self.address = bytes(router.getsockopt(zmq.LAST_ENDPOINT)).rstrip(b"\0").decode()
        self._monitor = Monitor(router, zmq.EVENT_DISCONNECTED, self._on_ended)
        self._loop.add_reader(int(router.get(zmq.FD)), self._look)

    # --- in
    def hear(self, token: int) -> None:
        """Complete the operation with the next messages."""
        self.hearing = token
        self._look_again()

    def _look_again(self) -> None:
        """Check the socket again: it does not announce messages that came since the last check."""
        if self.hearing and (self._ended or Bare.get(self._socket, EVENTS) & POLLIN):
            self._loop.call_soon(self._look)

    def _look(self) -> None:
        if not self.hearing or self._socket.closed:
            return  # it is checked again when the actor wants to receive
        self._monitor.drain()
        heard: list[list[bytes]] = []
        if self._take(heard):
            heard += [[name] for name in self._ended]
            self._known.difference_update(self._ended)
            self._ended.clear()
        if heard:
            token, self.hearing = self.hearing, 0
            self._complete(token, heard, None)

    def _take(self, heard: list[list[bytes]]) -> bool:
        """Read messages. Return whether there are no more: then all messages of ended connections were read, too."""
        socket, known = self._socket, self._known - self._ended.keys() if self._ended else self._known
        receive, get = partial(Bare.recv, socket), partial(Bare.get, socket, MORE)
        try:
            for _ in range(MESSAGES_MAX):
                name = receive(NOBLOCK)
                message = [name, receive() if name in known else self._meet(name, heard)]
                while get():
                    message.append(receive())
                if len(message) <= PARTS_MAX:
                    heard.append(message)
                else:
                    self._note_loss(f"has sent a message of more than {PARTS_MAX} frames, which is dropped")
                if len(heard) == 1 and not Bare.get(socket, EVENTS) & POLLIN:
                    return True  # asking costs less than an `Again` error
        except zmq.Again:
            return True
        return False

    def _meet(self, name: bytes, heard: list[list[bytes]]) -> bytes:
        """Return the first frame of a connection, and note its descriptor. The connection may have ended since."""
        part = self._socket.recv(copy=False)
        descriptor = int(part.get(zmq.SRCFD))
        if self._ended.get(name) != descriptor:
            if self._ended.pop(name, None) is not None:
                heard.append([name])
            self._names[descriptor] = name
            self._known.add(name)
        return part.bytes

    def _on_ended(self, _event: int, descriptor: int, _address: bytes) -> None:
        name = self._names.pop(descriptor, None)
        if name is not None:
            self._ended[name] = descriptor
            if self.hearing:
                self._loop.call_soon(self._look)

    # --- out
    def say(self, messages: Sequence[Sequence[bytes]]) -> None:
        """Send messages."""
        send = partial(Bare.send, self._socket)
        for message in messages:
            *parts, last = message
            try:
                for part in parts:
                    send(part, NOBLOCK | SNDMORE)
                send(last, NOBLOCK, len(last) < BORROWED_BYTES)
            except zmq.Again:
                self._on_no_room(message)
            except zmq.ZMQError:  # it has gone
                continue
        self._look_again()

    def _on_no_room(self, _message: Sequence[bytes]) -> None:
        self._note_loss(f"has {self._unsent_max} messages to read, so further ones are dropped")

    def _note_loss(self, text: str) -> None:
        """Count a loss, and log it whenever the number of its kind has doubled."""
        self._losses[text] += 1
        count = self._losses[text]
        if not count & (count - 1):
            logging.getLogger("zactor.port").warning("a program at %s %s: %d so far", self.address, text, count)

    def close(self) -> None:
        """Stop listening, and close the socket."""
        self.hearing = 0
        self._monitor.close()
        self._loop.remove_reader(int(self._socket.get(zmq.FD)))
        self._socket.close()
        if self._place is not None:
            self._place.leave()


class _PacedPort(_Port):
    """A ROUTER that drops nothing. It tells its actor which readers are behind, and ends those that are too slow."""

    _unsent_max = 0  # no limit, for libzmq

    def __init__(self, context: zmq.Context[Socket], address: str, complete: Complete) -> None:
        super().__init__(context, address, complete)
        self._readers = PortReaders()
        self._unmarked_bytes: dict[bytes, int] = {}  # by connection
        self._told = [PORT_NOTICE, READERS_BEHIND]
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

    def _on_ended(self, _event: int, descriptor: int, _address: bytes) -> None:
        name = self._names.get(descriptor, b"")
        self._readers.forget(name)
        self._unmarked_bytes.pop(name, None)
        super()._on_ended(_event, descriptor, _address)

    def say(self, messages: Sequence[Sequence[bytes]]) -> None:
        send = partial(Bare.send, self._socket)
        unmarked_bytes = self._unmarked_bytes
        has_marked = False
        for message in messages:
            *parts, last = message
            name = message[0]
            size_bytes = unmarked_bytes.pop(name, 0) + sum(map(len, message)) + MESSAGE_BYTES
            try:
                for part in parts:
                    send(part, NOBLOCK | SNDMORE)
                if size_bytes < MARK_BYTES:
                    send(last, NOBLOCK, len(last) < BORROWED_BYTES)
                    unmarked_bytes[name] = size_bytes
                else:
                    self._send_mark(name, last, size_bytes)
                    has_marked = True
            except zmq.ZMQError:  # it has gone
                continue
        if has_marked:
            self._count()
        self._look_again()

    def _send_mark(self, name: bytes, last: bytes, size_bytes: int) -> None:
        frame = zmq.Frame(last, track=True, copy=False)
        self._socket.send(frame, NOBLOCK, copy=False)
        self._readers.mark(name, frame.tracker, size_bytes, time.monotonic_ns())

    def _count(self) -> None:
        """Count the messages that wait, and tell the actor what has changed."""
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

    def _count_again(self) -> None:
        self._timer = None
        self._count()

    def _shut(self, name: bytes) -> None:
        """End a connection. libzmq then notices that, and frees its messages."""
        self._monitor.drain()  # the descriptor of a connection that has ended may be another file now
        for descriptor in [each for each, owner in self._names.items() if owner == name]:
            with contextlib.suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._readers.look(time.monotonic_ns())
        if self._readers.waiting_bytes:
            text = "%s is closed, and programs there have not read %d bytes"
            logging.getLogger("zactor.port").warning(text, self.address, self._readers.waiting_bytes)
        super().close()


class _TopicPort(_Port):
    """A PUB or SUB socket, whose connections have no names."""

    def _on_no_room(self, message: Sequence[bytes]) -> None:
        """Send to all other subscribers. libzmq then leaves the full one out until it has read half of its queue."""
        self._note_loss(f"has {self._unsent_max} messages to read, and gets a gap of unknown size")
        self._socket.set(zmq.XPUB_NODROP, 0)
        self._socket.send_multipart(message, NOBLOCK)
        self._socket.set(zmq.XPUB_NODROP, 1)

    def _take(self, heard: list[list[bytes]]) -> bool:
        for _ in range(MESSAGES_MAX):
            if not Bare.get(self._socket, EVENTS) & POLLIN:
                return True
            heard.append(self._socket.recv_multipart(NOBLOCK)[:PARTS_MAX])
        return False


class _Place:
    """A path at which a socket listens. libzmq would take the path from another process, and delete a file of that
    name.

    Raises OSError: EADDRINUSE if another socket listens there. The socket of a killed process is replaced.
    """

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._file: tuple[int, int] | None = None
        self._limiter: AcceptLimiter | None = None
        if path[0] == "@":  # an abstract name, which is no file, as libzmq writes it
            self.descriptor = listen(abstract_address(path[1:])).detach()
            return
        if _is_left_behind(path):
            self._path.unlink()
        listening = listen(path)
        self._file = _identity(path)
        if raise_limit() < PLENTY:
            self._limiter = AcceptLimiter(is_full)
            self.descriptor = self._limiter.guard(self._path, listening)
            self._limiter.start()
        else:
            self.descriptor = listening.detach()

    def leave(self) -> None:
        """Remove the socket's file, if it still belongs to this one."""
        if self._limiter is not None:
            self._limiter.close()
        if self._file is not None and self._path.exists() and _identity(self._path) == self._file:
            self._path.unlink()


def _identity(path: str | Path) -> tuple[int, int]:
    about = os.lstat(path)
    return about.st_dev, about.st_ino


def _is_left_behind(path: str) -> bool:
    """Return whether there is a socket at which no process listens any more. Raises OSError for other files."""
    try:
        mode = os.lstat(path).st_mode
    except FileNotFoundError:
        return False
    if not stat.S_ISSOCK(mode):
        raise FileExistsError(errno.EEXIST, "there is a file of that name, which is no socket")
    with socket.socket(socket.AF_UNIX) as tried:
        tried.setblocking(False)
        return tried.connect_ex(path) == errno.ECONNREFUSED
