"""`SocketLoop` gives a loop the sockets of a `Network`.

The methods for connections and servers, the transports and the `Server` are asyncio's own, so they behave as the
running Python has them. This module takes the place of the selector beneath them.
"""

from __future__ import annotations

import functools
import gc
import inspect
import itertools
import zlib
from asyncio import selector_events
from collections.abc import Callable, Iterable
from contextvars import Context, copy_context
from socket import SOCK_STREAM, SocketType
from typing import Any

from zactor.sansio.loop.driven import DrivenLoop
from zactor.sim.asyncio_actor import system_calls
from zactor.sim.asyncio_actor.network import Network
from zactor.sim.asyncio_actor.ports import Port
from zactor.sim.asyncio_actor.sockets import ProgramSocket

FIRST_DESCRIPTOR = 1 << 30
"""No real descriptor is so high, so a call of the real system with a simulated one reaches nothing."""

_BORROWED = (
    *("create_connection", "create_server", "create_datagram_endpoint", "connect_accepted_socket"),
    *("add_reader", "add_writer", "remove_reader", "remove_writer", "sock_connect", "sock_accept"),
    *("sock_recv", "sock_recv_into", "sock_recvfrom", "sock_recvfrom_into", "sock_sendall", "sock_sendto"),
)
_BORROWED_HELPERS = (
    *("_sock_", "_accept_connection", "_connect_sock", "_create_connection_transport"),
    *("_start_serving", "_stop_serving", "_ensure_"),
)
"""The beginnings of the names of the private methods that those of `_BORROWED` call."""

_Selecting: Any = selector_events
collecting: list[object] = []
"""Has an element while the garbage collector runs, which it does at other moments in each replay."""


def _note_collection(phase: str, _facts: object) -> None:
    collecting[:] = [phase] if phase == "start" else []


gc.callbacks.append(_note_collection)


class _Repeatable:
    """Keeps the garbage collector and the addresses of objects from changing what a transport does."""

    _sock_fd: int

    def __hash__(self) -> int:
        return self._sock_fd

    simulated_number = property(__hash__)

    def __repr__(self) -> str:
        """Name the descriptor. asyncio's own text would ask the selector, which this loop does not have."""
        return f"<{type(self).__name__} fd={self._sock_fd}>"

    def __del__(self) -> None:
        """Leave the socket open."""

    def close(self) -> None:
        if not collecting:  # for a lost `StreamWriter`
            super().close()  # type: ignore[misc]


class _StreamTransport(_Repeatable, _Selecting._SelectorSocketTransport):  # type: ignore[misc]  # noqa: SLF001
    def write(self, data: Any) -> None:
        if isinstance(data, bytes | bytearray | memoryview) and data and not self._conn_lost:
            self._sock.port.stream.name_write(bytes(data))
        super().write(data)

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))  # from Python 3.12 on, asyncio would buffer them without a name


class _DatagramTransport(_Repeatable, _Selecting._SelectorDatagramTransport):  # type: ignore[misc]  # noqa: SLF001
    pass


class _AddressInfo(tuple[Any, ...]):
    """A result of `getaddrinfo`. `create_server` puts them into a set, whose order must not vary."""

    __slots__ = ()

    def __hash__(self) -> int:
        return zlib.crc32(repr(self).encode())


class _Watch:
    """The handle of a reader or a writer."""

    def __init__(self, callback: Callable[..., object], values: tuple[Any, ...], context: Context | None) -> None:
        self._call: Callable[[], object] | None = functools.partial(callback, *values)
        self.context = copy_context() if context is None else context

    def cancel(self) -> None:
        self._call = None

    def cancelled(self) -> bool:
        return self._call is None

    def run(self) -> None:
        if self._call is not None:
            self._call()


class SocketLoop(DrivenLoop):
    """A loop with descriptors. A subclass sets `network`, and calls `poll` after each round."""

    network: Network
    _debug = False

    def __init__(self) -> None:
        super().__init__()
        self.descriptors: dict[int, Port] = {}
        self._numbers = itertools.count(FIRST_DESCRIPTOR)
        self._transports: dict[int, Any] = {}
        self._watches: dict[tuple[int, bool], _Watch] = {}  # by the descriptor, and whether it is to be written
        system_calls.install()

    def new_descriptor(self, port: Port) -> int:
        """Return a new number for a socket."""
        number = next(self._numbers)
        self.descriptors[number] = port
        port.descriptors += 1
        return number

    def close_descriptor(self, number: int) -> None:
        """Forget a number, and close its socket if that has no other."""
        if not collecting and (port := self.descriptors.pop(number, None)) is not None:
            self._transports.pop(number, None)
            port.descriptors -= 1
            if not port.descriptors:
                port.close()

    def poll(self) -> None:
        """Send what was written, and queue the readers and writers whose sockets are ready."""
        self.network.flush()
        for (number, writes), watch in self._watches.items():
            port = self.descriptors.get(number)
            if port is not None and (port.is_writable() if writes else port.is_readable()):
                self.call_soon(watch.run, context=watch.context)

    def abort_transports(self) -> None:
        """End all transports. A task's open `StreamWriter` would warn."""
        for transport in list(self._transports.values()):
            transport.abort()

    async def getaddrinfo(
        self,
        host: Any,
        port: Any,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002 - asyncio has this name
        proto: int = 0,
        flags: int = 0,
    ) -> list[tuple[Any, ...]]:
        """Resolve the name of a node or an actor, `localhost`, or an address."""
        return system_calls.getaddrinfo(self, host, port, family, type, proto, flags)

    async def getnameinfo(self, sockaddr: Any, flags: int = 0) -> tuple[str, str]:
        """Return the names of an address and a port."""
        return system_calls.getnameinfo(self, sockaddr, flags)

    # --- for the methods of asyncio
    def _check_closed(self) -> None:
        """Do nothing, since a program cannot close its loop."""

    def _add_watch(
        self, writes: bool, file: Any, callback: Callable[..., object], *values: Any, context: Context | None = None
    ) -> _Watch:
        number = system_calls.number_of(file)
        if number not in self.descriptors:
            raise self.refusal("a socket or a pipe of the real system")
        self._remove_watch(writes, number)
        watch = self._watches[number, writes] = _Watch(callback, values, context)
        self.check_caller()
        return watch

    def _remove_watch(self, writes: bool, file: Any) -> bool:
        if (watch := self._watches.pop((system_calls.number_of(file), writes), None)) is not None:
            watch.cancel()
        return watch is not None

    _add_reader = functools.partialmethod(_add_watch, False)
    _add_writer = functools.partialmethod(_add_watch, True)
    _remove_reader = functools.partialmethod(_remove_watch, False)
    _remove_writer = functools.partialmethod(_remove_watch, True)

    def _make_socket_transport(self, *values: Any, **named: Any) -> Any:
        return _StreamTransport(self, *values, **named)

    def _make_datagram_transport(self, sock: ProgramSocket, *values: Any, **named: Any) -> Any:
        return _DatagramTransport(self, sock, *values, **named)

    async def _create_server_getaddrinfo(self, host: Any, port: Any, family: int, flags: int) -> list[_AddressInfo]:
        return list(map(_AddressInfo, await self.getaddrinfo(host, port, family=family, type=SOCK_STREAM, flags=flags)))


def _checked(method: Callable[..., Any]) -> Callable[..., Any]:
    """Return a coroutine method of asyncio that refuses TLS, and sockets that were made outside of the program."""

    @functools.wraps(method)
    async def call(loop: SocketLoop, /, *values: Any, **named: Any) -> Any:
        if named.get("ssl"):
            raise loop.refusal("TLS")
        for each in (*values, named.get("sock")):
            if isinstance(each, SocketType) and getattr(each, "loop", None) is not loop:
                raise loop.refusal("a socket that was made outside of its program")
        return await method(loop, *values, **named)

    return call


for _name in dir(selector_events.BaseSelectorEventLoop):
    if _name in _BORROWED or _name.startswith(_BORROWED_HELPERS):
        _method = getattr(selector_events.BaseSelectorEventLoop, _name)
        setattr(SocketLoop, _name, _checked(_method) if inspect.iscoroutinefunction(_method) else _method)
