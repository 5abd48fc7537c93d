"""The functions of `socket`, `select` and `signal` for a program: new sockets, names, polls, and handlers.

`install` replaces them for good, also where a module has imported one by its name. Each other caller than a program
gets the real function.
"""

from __future__ import annotations

import asyncio
import errno
import functools
import ipaddress
import os
import select
import selectors
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FrameType, ModuleType
from typing import Any

from zactor.errors import is_own_file
from zactor.sim.asyncio_actor.addresses import ANY, LOOPBACK, is_local, literal
from zactor.sim.asyncio_actor.sockets import blank_socket
from zactor.sim.guards.escapes import frames_of_program, is_of_python, programs

_PROTOCOLS = {socket.SOCK_STREAM: socket.IPPROTO_TCP, socket.SOCK_DGRAM: socket.IPPROTO_UDP, socket.SOCK_RAW: 0}


def getaddrinfo(
    loop: Any,
    host: Any,
    port: Any,
    family: int = 0,
    type: int = 0,  # noqa: A002 - Python has this name
    proto: int = 0,
    flags: int = 0,
) -> list[tuple[Any, ...]]:
    """Return the addresses of a host, and the port of a service. Each name has only addresses of IPv4."""
    host, port = (each.decode() if isinstance(each, bytes) else each for each in (host, port))
    if host is None:
        host = ANY if flags & socket.AI_PASSIVE else LOOPBACK
    if not str(port or 0).isdigit():
        try:
            port = socket.getservbyname(port)
        except OSError:
            raise socket.gaierror(socket.EAI_SERVICE, "Servname not supported for ai_socktype") from None
    number = int(port or 0) & 0xFFFF
    found_family = socket.AF_INET6 if ":" in host else socket.AF_INET
    found: list[tuple[Any, ...]]
    if found_family == socket.AF_INET6 and _is_ipv6(host):
        found = [(host, number, 0, 0)]
    elif not host or (flags & socket.AI_NUMERICHOST and (host == "localhost" or literal(host) is None)):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    else:
        found = [(each, number) for each in loop.network.resolve(host)]
    if family not in (socket.AF_UNSPEC, found_family):
        raise socket.gaierror(socket.EAI_NONAME, f"Name or service not known: {host} has no address of this family")
    name = host if flags & socket.AI_CANONNAME else ""
    kinds = [each for each in _PROTOCOLS.items() if type in (0, each[0]) and proto in (0, each[1])]
    return [(found_family, *kind, name, address) for address in found for kind in kinds]


def _is_ipv6(host: str) -> bool:
    with suppress(ValueError):
        return ipaddress.ip_address(host).version == 6
    return False


def getnameinfo(loop: Any, address: Any, flags: int) -> tuple[str, str]:
    """Return the names of an address and a port, or their numbers."""
    host, service = address[0], str(address[1])
    if not flags & socket.NI_NUMERICHOST:
        try:
            host = _gethostbyaddr(loop, host)[0]
        except socket.herror:
            if flags & socket.NI_NAMEREQD:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known") from None
    if not flags & socket.NI_NUMERICSERV:
        with suppress(OSError):
            service = socket.getservbyport(address[1], "udp" if flags & socket.NI_DGRAM else "tcp")
    return host, service


def _gethostbyaddr(loop: Any, host: str) -> tuple[str, list[str], list[str]]:
    address = literal(host) or loop.network.resolve(host)[0]
    try:
        return "localhost" if is_local(address) else loop.network.owner_of(address), [], [address]
    except OSError:
        raise socket.herror(1, "Unknown host") from None


def _new_socket(loop: Any, kind: type, /, *_values: object, **_named: object) -> socket.socket:
    if kind is not socket.socket:
        raise loop.refusal(f"{kind.__name__}, a subclass of socket.socket")
    return blank_socket(loop)


def _refuse(what: str, loop: Any, /, *_values: object, **_named: object) -> None:
    raise loop.refusal(what)


def _port_of(loop: Any, file: Any) -> Any:
    if number_of(file) not in loop.descriptors:
        raise loop.refusal("a socket or a pipe of the real system")
    return loop.descriptors[number_of(file)]


def number_of(file: Any) -> int:
    """Return the descriptor of a socket, which may be given as a number."""
    return file if isinstance(file, int) else int(file.fileno())


def _select(loop: Any, readers: Iterable[Any], writers: Iterable[Any], _: object, timeout: Any = None) -> Any:
    """Return the sockets that are ready now. To wait for one is an escape."""
    readable = [each for each in readers if _port_of(loop, each).is_readable()]
    writable = [each for each in writers if _port_of(loop, each).is_writable()]
    if timeout != 0 and not (readable or writable):
        raise loop.refusal("a poll that blocks")
    return readable, writable, []


class _Poll:
    """Stands for the object of `select.poll`."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self._masks: dict[int, int] = {}

    def register(self, file: Any, mask: int = select.POLLIN | select.POLLOUT) -> None:
        self._masks[number_of(file)] = mask

    modify = register

    def unregister(self, file: Any) -> None:
        del self._masks[number_of(file)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        events = select.POLLIN, select.POLLOUT
        readers, writers = ([each for each, mask in self._masks.items() if mask & event] for event in events)
        readable, writable, _ = _select(self._loop, readers, writers, (), timeout)
        masks = {each: select.POLLIN * (each in readable) | select.POLLOUT * (each in writable) for each in self._masks}
        return [(each, mask) for each, mask in masks.items() if mask]


def _getsignal(loop: Any, number: int) -> Any:
    usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
    return loop.signal_handlers.get(signal.Signals(number), usual)


def _signal(loop: Any, number: int, handler: object) -> Any:
    """Note a handler, which is never called. The real signals belong to the simulator."""
    if asyncio._get_running_loop() is None:  # noqa: SLF001 - in the function of a thread
        raise ValueError("signal only works in main thread of the main interpreter")
    if number in (signal.SIGKILL, signal.SIGSTOP):
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    earlier = _getsignal(loop, number)
    loop.signal_handlers[number] = handler
    return earlier


def _all_tasks(own: Any, loop: Any = None, *, real: Any = asyncio.all_tasks) -> set[Any]:
    """Return a set whose order does not depend on the tasks of other loops."""
    return set(sorted(real(loop or own), key=hash))  # noqa: C414


def _hash_writer(writer: asyncio.StreamWriter) -> int:
    """Give a set of a program's writers the same order in each run."""
    number: int = getattr(vars(writer).get("_transport"), "simulated_number", 0)
    return number or object.__hash__(writer)


_SIMULATED: list[tuple[Any, str, Callable[..., Any]]] = [
    (socket.socket, "__new__", _new_socket),
    (sys.modules["_socket"], "getaddrinfo", getaddrinfo),  # `socket.getaddrinfo` calls it, under any imported name
    (socket, "getnameinfo", getnameinfo),
    (socket, "gethostbyaddr", _gethostbyaddr),
    (socket, "gethostbyname", lambda loop, host: loop.network.resolve(host)[0]),
    (socket, "gethostbyname_ex", lambda loop, host: (host, [], loop.network.resolve(host))),
    (socket, "dup", lambda loop, number: loop.new_descriptor(_port_of(loop, number))),
    (socket, "socketpair", functools.partial(_refuse, "a socket of Unix")),
    (vars(selectors)["_BaseSelectorImpl"], "register", functools.partial(_refuse, "a selector of its own")),
    (asyncio, "all_tasks", _all_tasks),
    (select, "select", _select),
    (select, "poll", _Poll),
]


def _is_of_program(frame: FrameType) -> bool:
    return frames_of_program(frame) is not None


def _is_not_of_zactor(frame: FrameType) -> bool:
    """Return whether a call comes from a program, or from a module that it imports."""
    stack = [each for each, _ in traceback.walk_stack(frame)]
    callers = (each.f_code.co_filename for each in stack if not is_of_python(each))
    return programs[-1].base in stack and not is_own_file(next(callers))


def _switch(real: Any, simulated: Callable[..., Any], is_meant: Callable[[FrameType], bool]) -> Callable[..., Any]:
    @functools.wraps(real)
    def call_real_or_simulated(*values: Any, **named: Any) -> Any:
        if programs and is_meant(sys._getframe(1)):  # noqa: SLF001
            return simulated(programs[-1].loop, *values, **named)
        return real(*values, **named)

    return call_real_or_simulated


@functools.cache
def install() -> None:
    """Let programs have the simulated functions from now on."""
    setattr(asyncio.StreamWriter, "__hash__", _hash_writer)  # noqa: B010
    signals = sys.modules["_signal"]
    for name, simulated in (("getsignal", _getsignal), ("signal", _signal)):
        setattr(signals, name, _switch(getattr(signals, name), simulated, _is_not_of_zactor))
    switches = {}
    for owner, name, function in _SIMULATED:
        real = getattr(owner, name)
        switch = _switch(real, function, _is_of_program)
        setattr(owner, name, switch)
        if isinstance(owner, ModuleType):
            switches[id(real)] = switch
    for module in list(sys.modules.values()):
        names = vars(module) if type(module) is ModuleType else {}  # a subclass may import on each access
        names.update({name: switches[id(each)] for name, each in list(names.items()) if id(each) in switches})
