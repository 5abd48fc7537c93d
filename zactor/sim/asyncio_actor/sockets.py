"""The object that `socket.socket()` returns in a program. It has no descriptor of the real system.

asyncio's own transports and servers work on it. A call that would block is an escape, and so is each one of `_REFUSED`.
"""

from __future__ import annotations

import errno
import functools
import operator
import os
import socket
import struct
from collections.abc import Callable, Iterable
from typing import Any

from zactor.sim.asyncio_actor.addresses import Endpoint, endpoint_of, os_error
from zactor.sim.asyncio_actor.ports import OPTIONS, Port
from zactor.sim.asyncio_actor.streams import Stream

_OPTION_NAMES = {(each.level, getattr(socket, name)): name for name, each in OPTIONS.items() if hasattr(socket, name)}
_PEEK = int(socket.MSG_PEEK)  # the arithmetic of an enum is slow
_DONT_WAIT = int(socket.MSG_DONTWAIT)
_FLAGS = _PEEK | _DONT_WAIT | int(getattr(socket, "MSG_NOSIGNAL", 0))
_MULTICAST = range(224, 240)
_NONBLOCK = getattr(socket, "SOCK_NONBLOCK", 0)
_REFUSED = ("makefile", "sendfile", "recvmsg", "recvmsg_into", "sendmsg_afalg")
_Socket: Any = socket.socket


class ProgramSocket(_Socket):  # type: ignore[misc]
    """A descriptor of a `Port`. Each public method is that of `socket.socket`."""

    family = socket.AF_INET
    type = socket.SOCK_STREAM
    proto = 0
    timeout: float | None = None
    _number = -1

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:  # noqa: A002
        self._is_inheritable = False
        self.timeout = socket.getdefaulttimeout()
        if fileno is not None:
            if fileno not in self.loop.descriptors:
                raise self.loop.refusal("a socket of the real system")
            self._number = self._hash = fileno
            self.type = socket.SocketKind(self.port.kind)
            return
        if type != -1:
            self.type = socket.SocketKind(type & ~(_NONBLOCK | getattr(socket, "SOCK_CLOEXEC", 0)))
            self.timeout = 0.0 if type & _NONBLOCK else self.timeout
        self.proto = max(proto, 0)
        usual = {socket.SOCK_STREAM: socket.IPPROTO_TCP, socket.SOCK_DGRAM: socket.IPPROTO_UDP}.get(self.type)
        if family not in (-1, socket.AF_INET) or usual is None or self.proto not in (0, usual):
            raise self.loop.refusal("a socket for something else than TCP or UDP over IPv4")
        self._number = self._hash = self.loop.new_descriptor(Port(self.loop.network, self.type))

    def __hash__(self) -> int:
        return self._hash  # a set of sockets has the same order in each run

    def __repr__(self) -> str:
        return f"<simulated socket fd={self._number}>"

    @property
    def port(self) -> Port:
        """The system's side of the socket. Raises OSError after `close`."""
        if (port := self.loop.descriptors.get(self._number)) is None:
            raise os_error(errno.EBADF)
        return port  # type: ignore[no-any-return]

    def _stream(self, error: int = errno.ENOTCONN) -> Stream:
        if (stream := self.port.stream) is None:
            raise os_error(error)
        return stream

    def _sibling(self, port: Port) -> ProgramSocket:
        sibling = blank_socket(self.loop)
        ProgramSocket.__init__(sibling, fileno=self.loop.new_descriptor(port))
        return sibling

    def _check_ready(self, flags: int, *, is_ready: bool) -> None:
        if flags & ~_FLAGS:
            raise self.loop.refusal(f"the flags {flags:#x} of a socket")
        if not is_ready:
            if self.timeout != 0 and not flags & _DONT_WAIT:
                raise self.loop.refusal("a socket that blocks")
            raise os_error(errno.EAGAIN)

    def _check_unused(self) -> None:
        if (stream := self.port.stream) is not None and stream.has_ended():
            raise self.loop.refusal("a socket again whose connection has ended", "make a new socket")

    def _endpoint(self, address: Any) -> Endpoint:
        if not isinstance(address, tuple) or len(address) != 2:
            raise TypeError("AF_INET address must be a pair (host, port)")
        if not 0 <= operator.index(address[1]) <= 0xFFFF:
            raise OverflowError("port must be 0-65535.")
        name = os.fsdecode(address[0])
        host = self.loop.network.resolve("255.255.255.255" if name == "<broadcast>" else name)[0]
        if host == "255.255.255.255" or int(host.partition(".")[0]) in _MULTICAST:
            raise self.loop.refusal("a broadcast or multicast")
        return host, address[1]

    # --- the descriptor
    def fileno(self) -> int:
        return self._number

    def detach(self) -> int:
        number = self._number
        self._number = -1
        return number

    def close(self) -> None:
        self.loop.close_descriptor(self.detach())

    def __del__(self) -> None:
        if self._number >= 0 and self.loop.is_in_run:
            self.close()

    def __exit__(self, *_: object) -> None:
        self.close()

    def dup(self) -> ProgramSocket:
        copy = self._sibling(self.port)
        copy.timeout = self.timeout
        return copy

    def get_inheritable(self) -> bool:
        return self._is_inheritable

    def set_inheritable(self, inheritable: bool) -> None:
        self._is_inheritable = bool(inheritable)

    def gettimeout(self) -> float | None:
        return self.timeout

    def settimeout(self, timeout: float | None, /) -> None:
        if timeout is not None and timeout < 0:
            raise ValueError("Timeout value out of range")
        self.timeout = None if timeout is None else float(timeout)

    def getblocking(self) -> bool:
        return self.timeout != 0

    def setblocking(self, flag: bool, /) -> None:
        self.timeout = None if flag else 0.0

    # --- options and addresses
    def _option_name(self, level: int, option: int, error: int) -> str:
        if self.port.kind == socket.SOCK_DGRAM and level == socket.IPPROTO_TCP:
            raise os_error(error)
        if (level, option) not in _OPTION_NAMES:
            raise self.loop.refusal(f"the option {option} of a socket at the level {level}")
        return _OPTION_NAMES[level, option]

    def setsockopt(self, level: int, option: int, value: Any, /) -> None:
        name = self._option_name(level, option, errno.ENOPROTOOPT)
        content = struct.pack("i", value) if isinstance(value, int) else bytes(memoryview(value))
        layout = struct.Struct("ii" if name == "SO_LINGER" else "i")
        if len(content) < layout.size:
            raise os_error(errno.EINVAL)
        wish, *linger_s = layout.unpack_from(content)
        self.port.options[name] = OPTIONS[name].kept(wish)
        if wish and linger_s:
            self.port.linger_s = linger_s[0]
        self.port.apply_options()

    def getsockopt(self, level: int, option: int, size: int = 0, /) -> Any:
        port = self.port
        facts: dict[int, Callable[[], int]] = {
            socket.SO_ERROR: port.take_error,
            socket.SO_TYPE: lambda: port.kind,
            socket.SO_ACCEPTCONN: lambda: port.backlog is not None,
        }
        if level == socket.SOL_SOCKET and option in facts:
            content = struct.pack("i", facts[option]())
        else:
            name = self._option_name(level, option, errno.EOPNOTSUPP)
            content = struct.pack("ii", port.options[name], port.linger_s)[: 8 if name == "SO_LINGER" else 4]
        return content[:size] if size else struct.unpack_from("i", content)[0]

    def getsockname(self) -> Endpoint:
        return self.port.own

    def getpeername(self) -> Endpoint:
        stream = self.port.stream
        if peer := stream.other if stream and stream.is_connected() else self.port.peer:
            return peer
        raise os_error(errno.ENOTCONN)

    def bind(self, address: Any, /) -> None:
        own = self._endpoint(address)
        self._check_unused()
        if self.port.own[1]:
            raise os_error(errno.EINVAL)
        self.loop.network.bind(self.port, own)

    # --- connections
    def listen(self, backlog: int = 128, /) -> None:
        port = self.port
        self._check_unused()
        if port.kind == socket.SOCK_DGRAM or port.stream is not None:
            raise os_error(errno.EINVAL if port.stream else errno.EOPNOTSUPP)
        self.loop.network.bind(port, port.own)  # of two sockets with SO_REUSEADDR, only one may listen
        port.backlog = max(backlog, 0)

    def accept(self) -> tuple[ProgramSocket, Endpoint]:
        if self.port.backlog is None:
            raise os_error(errno.EOPNOTSUPP if self.type == socket.SOCK_DGRAM else errno.EINVAL)
        self._check_ready(0, is_ready=self.port.is_readable())
        accepted = self._sibling(self.port.accepted.popleft())
        accepted.proto = self.proto
        accepted.port.apply_options()
        return accepted, accepted._stream().other  # noqa: SLF001

    def connect(self, address: Any, /) -> None:
        port = self.port
        to = self._endpoint(address)
        if port.is_connecting and port.stream and (port.stream.is_open or port.stream.is_reset):
            port.is_connecting = False  # Linux tells the next call the outcome of the first
            if port.stream.is_reset:
                raise os_error(port.take_error() or errno.ECONNABORTED)
            return
        self._check_unused()
        if port.stream is not None or port.backlog is not None:
            raise os_error(errno.EALREADY if port.is_connecting else errno.EISCONN)
        if self.type == socket.SOCK_STREAM and self.timeout != 0:
            raise self.loop.refusal("a socket that blocks")
        port.connect(to)
        if self.type == socket.SOCK_STREAM:
            port.is_connecting = True
            raise os_error(errno.EINPROGRESS)

    def connect_ex(self, address: Any, /) -> int:
        try:
            self.connect(address)
        except socket.gaierror:
            raise
        except OSError as error:
            return error.errno or 0
        return 0

    def shutdown(self, how: int, /) -> None:
        if self.port.backlog is not None or self.port.peer is not None:
            raise self.loop.refusal("shutdown of a socket that is no connection of TCP")
        self.getpeername()
        self.port.is_connecting = False
        self._stream().shut(reading=how != socket.SHUT_WR, writing=how != socket.SHUT_RD)

    # --- data
    def send(self, data: Any, flags: int = 0, /) -> int:
        if self.type == socket.SOCK_DGRAM:
            if self.port.peer is None:
                self.loop.network.bind(self.port, self.port.own)  # Linux chooses a port before it fails
                raise os_error(errno.EDESTADDRREQ)
            return self.sendto(data, flags, self.port.peer)
        stream = self._stream(errno.EPIPE)
        self._check_ready(flags, is_ready=stream.is_writable())
        return stream.write(bytes(memoryview(data)))

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        rest = bytes(memoryview(data))
        while rest := rest[self.send(rest, flags) :]:
            pass

    def sendto(self, data: Any, *flags_and_address: Any) -> int:
        flags, address = (0, *flags_and_address)[-2:]
        if self.type == socket.SOCK_STREAM:
            return self.send(data, flags)
        self._check_ready(flags, is_ready=True)
        content = bytes(memoryview(data))
        self.port.send_datagram(content, self._endpoint(address))
        return len(content)

    def sendmsg(self, buffers: Iterable[Any], ancillary: Any = (), flags: int = 0, address: Any = None, /) -> int:
        if list(ancillary):
            raise self.loop.refusal("ancillary data of a socket")
        data = b"".join(buffers)
        return self.send(data, flags) if address is None else self.sendto(data, flags, address)

    def recvfrom(self, size: int, flags: int = 0, /) -> tuple[bytes, Endpoint | None]:
        if size < 0:
            raise ValueError("negative buffersize in recv")
        port = self.port
        peeks = bool(flags & _PEEK)
        if self.type == socket.SOCK_STREAM:
            self._check_ready(flags, is_ready=self._stream().is_readable() or not size)
            return self._stream().read(size, peeks=peeks), None
        self._check_ready(flags, is_ready=port.is_readable())
        if error := port.take_error():
            raise os_error(error)
        datagram = port.datagrams[0] if peeks else port.datagrams.popleft()
        return datagram.data[:size], endpoint_of(datagram.source)

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        return self.recvfrom(size, flags)[0]

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> tuple[int, Endpoint | None]:
        with memoryview(buffer) as view, view.cast("B") as room:
            if nbytes > len(room):
                raise ValueError("buffer too small for requested bytes")
            data, source = self.recvfrom(nbytes or len(room), flags)
            room[: len(data)] = data
        return len(data), source

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        return self.recvfrom_into(buffer, nbytes, flags)[0]

    def _refuse(self, name: str, /, *_values: object, **_named: object) -> None:
        raise self.loop.refusal(f"socket.{name}")


for _name in _REFUSED:
    setattr(ProgramSocket, _name, functools.partialmethod(ProgramSocket._refuse, _name))  # noqa: SLF001


def blank_socket(loop: Any) -> ProgramSocket:
    """Return a socket of a loop whose `__init__` has yet to run."""
    made: ProgramSocket = socket.SocketType.__new__(ProgramSocket)
    made.loop = loop
    return made
