"""Addresses and peers of Unix sockets, and options and counters of TCP."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
import struct
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import NamedTuple

from zactor.system import libc
from zactor.system.support import IS_LINUX, needs_linux

SOCKET_PATH_MAX = 107 if IS_LINUX else 103
"""The longest path of a Unix socket in bytes: the size of `sun_path` without its final zero."""

QUIET = int(getattr(socket, "MSG_NOSIGNAL", 0))
"""The flag of `send` that prevents SIGPIPE. Some builds for macOS lack it, but Python ignores SIGPIPE by default."""

_SOL_LOCAL = 0  # sys/un.h of macOS
_LOCAL_PEERPID = 2
_TCP_KEEPALIVE = 0x10  # netinet/tcp.h of macOS
_TCP_CONNECTION_INFO = 0x106
_connection_info = struct.Struct("64xQQ8xQ")  # there: tcpi_txbytes, tcpi_txretransmitbytes, tcpi_rxbytes

_tcp_info = struct.Struct("120xQQ")  # linux/tcp.h: tcpi_bytes_acked, tcpi_bytes_received
_credentials = struct.Struct("iII")  # struct ucred of unix(7): process, user, group

_IP_MINTTL = 21  # linux/in.h
_IPV6_MINHOPCOUNT = 73  # linux/in6.h
_TTL_MAX = 255
_OPTION_BYTES = 8  # room for a number

_descriptor = struct.Struct("i")
_DESCRIPTORS_BYTES = 64  # room for a header and a few descriptors; one read brings those of one `sendmsg`
_CLOSE_ON_EXEC = int(getattr(socket, "MSG_CMSG_CLOEXEC", 0))  # only Linux has it

_open_folders: dict[str, int] = {}


@cache
def has_option(kind: int, level: int, name: int, value: int) -> bool:
    """Return whether a new socket keeps an option. gVisor accepts options that it lacks, so this reads it back."""
    try:
        with socket.socket(socket.AF_INET, kind) as tried:
            tried.setsockopt(level, name, value)
            return any(tried.getsockopt(level, name, _OPTION_BYTES))
    except OSError:
        return False


# --- descriptors that travel by Unix sockets
def with_descriptor(descriptor: int) -> list[tuple[int, int, bytes]]:
    """Return the argument of `sendmsg` that gives the peer a copy of a descriptor."""
    return [(socket.SOL_SOCKET, socket.SCM_RIGHTS, _descriptor.pack(descriptor))]


def receive_with_descriptors(connected: socket.socket, size: int, take: Callable[[int], None]) -> bytes:
    """Read like `recv`, and call `take` with each descriptor that has come, which `take` must close."""
    data, extras, _, _ = connected.recvmsg(size, _DESCRIPTORS_BYTES, _CLOSE_ON_EXEC)
    for level, kind, content in extras:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            for (descriptor,) in _descriptor.iter_unpack(content[: len(content) - len(content) % _descriptor.size]):
                take(descriptor)
    return data


# --- addresses of Unix sockets
def reachable(path: str | Path) -> str:
    """Return a path to the same Unix socket that fits `SOCKET_PATH_MAX`, for use in this process. Raises OSError."""
    if len(os.fsencode(path)) <= SOCKET_PATH_MAX:
        return str(path)
    folder, name = os.path.split(path)
    if sys.platform == "linux":
        handle = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        known = _open_folders.get(folder)
        if known is not None and _is_same(known, handle):
            os.close(handle)
        else:  # the handle stays open, since the caller uses the path later
            _open_folders[folder] = handle
        return f"/proc/self/fd/{_open_folders[folder]}/{name}"
    else:
        return str(_link_to(os.path.abspath(folder)) / name)


def _is_same(known: int, handle: int) -> bool:
    try:
        return os.path.samestat(os.fstat(known), os.fstat(handle))
    except OSError:  # other code has closed the known handle
        return False


def _link_to(folder: str) -> Path:
    """Return a short symbolic link to a folder. This user's processes share the link, until a boot empties /tmp."""
    import hashlib

    link = _short_folder() / hashlib.blake2b(os.fsencode(folder), digest_size=6).hexdigest()
    with contextlib.suppress(FileExistsError):
        link.symlink_to(folder)
    return link


def _short_folder() -> Path:
    """Return a folder that only this user can enter. `$TMPDIR` of macOS would take half of a socket's path."""
    folder = Path(f"/tmp/zactor.{os.geteuid()}")  # noqa: S108 - its owner and mode are checked
    folder.mkdir(mode=0o700, exist_ok=True)
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & 0o077:
        raise PermissionError(
            errno.EACCES,
            "cannot use this path for sockets: it must be a folder that only you can access (mode 0700); remove it, "
            "and zactor will create it again",
            str(folder),
        )
    return folder


def abstract_address(name: str) -> str:
    """Return the address of an abstract Unix socket, which has no file. Raises OSError off Linux."""
    if not IS_LINUX:
        raise OSError(errno.ENOTSUP, needs_linux(f"the abstract socket @{name}", "give it a path"))
    return f"\0{name}"


def private_address(name: str) -> str:
    """Return a Unix socket's address for this user's processes. The server must check `is_own_user`. Raises OSError."""
    return abstract_address(name) if IS_LINUX else str(_short_folder() / name)


def close_private(listener: socket.socket) -> None:
    """Close a socket that listens at a `private_address`, and leave no file behind."""
    if not IS_LINUX:
        Path(listener.getsockname()).unlink(missing_ok=True)
    listener.close()


# --- peers of Unix sockets
def is_own_user(connection: socket.socket) -> bool:
    """Return whether a connection to a `private_address` comes from this user.

    Off Linux the answer is always True, since only this user can enter the socket's folder.
    """
    if sys.platform == "linux":
        about = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _credentials.size)
        _pid, user, _group = _credentials.unpack(about)
        return bool(user == os.geteuid())
    else:
        return True  # no other user can enter the socket's folder


def peer_pid(connection: socket.socket) -> int:
    """Return the id of the process at the other end, or 0 if the system does not tell it.

    That is so for a peer in another container, under gVisor, and on macOS for a peer that has closed.
    """
    return _reported_pid(connection) if knows_peers() else 0


@cache
def knows_peers() -> bool:
    """Return whether the system tells who a peer is. gVisor names the caller itself, even without a connection."""
    with socket.socket(socket.AF_UNIX) as unconnected:
        try:
            return _reported_pid(unconnected) != os.getpid()
        except OSError:  # it knows that there is no peer
            return True


def _reported_pid(connection: socket.socket) -> int:
    if sys.platform == "linux":
        about = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _credentials.size)
        pid, _user, _group = _credentials.unpack(about)
        return int(pid)
    else:
        try:
            return connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERPID)
        except OSError:
            return 0


def end_output(connection: socket.socket) -> None:
    """Tell the peer that no more bytes come. A peer that has gone is no error, though macOS reports one."""
    try:
        connection.shutdown(socket.SHUT_WR)
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise


# --- TCP
class TcpCounters(NamedTuple):
    """The bytes that a TCP connection has delivered to the peer's system, and the bytes that it has received."""

    delivered_bytes: int = 0
    received_bytes: int = 0


def tcp_counters(descriptor: int) -> TcpCounters:
    """Return the counters of a TCP socket by its descriptor, which libzmq may own; zeros after its end."""
    try:
        connection = socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, descriptor)  # the family does not matter
    except OSError:
        return TcpCounters()
    try:
        return counters_of(connection)
    finally:
        connection.detach()


def counters_of(connection: socket.socket) -> TcpCounters:
    """Return the delivered and received bytes of a TCP connection; zeros after its end, or without counters."""
    try:
        if sys.platform == "linux":
            about = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _tcp_info.size)
            return TcpCounters(*_tcp_info.unpack(about))
        else:
            about = connection.getsockopt(socket.IPPROTO_TCP, _TCP_CONNECTION_INFO, _connection_info.size)
            sent_bytes, repeated_bytes, received_bytes = _connection_info.unpack(about)
            return TcpCounters(sent_bytes - repeated_bytes, received_bytes)  # on loopback, sent is delivered
    except (OSError, struct.error):
        return TcpCounters()


def undelivered_bytes(descriptor: int) -> int:
    """Return the bytes that were written to a TCP socket, and that the peer's system lacks. 0 off Linux."""
    import fcntl
    import termios

    if IS_LINUX:
        with contextlib.suppress(OSError):
            return int.from_bytes(fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0


def cork(connection: socket.socket, is_on: bool) -> None:
    """Switch TCP_CORK on or off, which holds small writes back to send them as one packet, if the system has it."""
    if sys.platform == "linux" and has_option(socket.SOCK_STREAM, socket.IPPROTO_TCP, socket.TCP_CORK, 1):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, is_on)


def keep_alive(connection: socket.socket, idle_s: int, interval_s: int, count: int) -> None:
    """Have the system probe a silent peer, and end the connection after `count` lost probes. Raises OSError."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPIDLE", _TCP_KEEPALIVE), idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, count)


def drop_input(connection: socket.socket) -> bool:
    """Have the system drop the packets that come for a connection. Return False if the system cannot do that.

    A socket filter would need CAP_NET_ADMIN. So this demands the highest TTL (RFC 5082), which needs no right. Packets
    begin with a TTL of 64 or 128, unless their sender chooses another, and each router lowers it.
    """
    if IS_LINUX and has_option(socket.SOCK_STREAM, socket.IPPROTO_IP, _IP_MINTTL, _TTL_MAX):
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, _TTL_MAX)  # a socket of IPv6 may have such a peer, too
            if connection.family == socket.AF_INET6:
                connection.setsockopt(socket.IPPROTO_IPV6, _IPV6_MINHOPCOUNT, _TTL_MAX)
            return True
    return False


# --- networks
def leave_the_network() -> None:
    """Move this process into a new network namespace with only a loopback device. Raises OSError, always off Linux."""
    if not IS_LINUX:
        raise OSError(errno.ENOSYS, "this system does not support network namespaces")
    new_user = 0x10000000  # sched.h
    new_network = 0x40000000
    user = os.geteuid()
    group = os.getegid()
    try:
        libc.call("unshare", new_network)
        _raise_loopback()
    except OSError:  # in a user namespace of its own, a process has the rights for both
        libc.call("unshare", new_user | new_network)
        for name, text in (("uid_map", f"{user} {user} 1"), ("setgroups", "deny"), ("gid_map", f"{group} {group} 1")):
            Path(f"/proc/self/{name}").write_text(text)
        _raise_loopback()


def _raise_loopback() -> None:
    import fcntl

    set_flags = 0x8914  # sockios.h
    is_up = 1  # if.h
    with socket.socket() as device:
        fcntl.ioctl(device, set_flags, struct.pack("16sH22x", b"lo", is_up))


def trouble_with_sockets(folder: Path) -> str:
    """Try to bind a Unix socket in a folder. Return the system's error text, or "" if that works."""
    path = folder / f"try.{os.getpid()}"
    try:
        with socket.socket(socket.AF_UNIX) as tried:
            tried.bind(reachable(path))
        path.unlink()
    except OSError as problem:
        return problem.strerror or str(problem)
    return ""
