"""Runs at the start of a Python on Linux, and makes it behave as on another system. See `pretence.py`.

Each difference of macOS names its place in Apple's kernel, xnu-11417. This shows that zactor copes with the differences
that we know, and nothing about those that we do not know.
"""

import _socket
import ctypes
import errno
import fcntl
import importlib
import os
import resource
import select
import selectors
import socket
import struct
import sys
import sysconfig
import time
import types

HIDDEN = ("/proc", "/sys/", "/dev/shm")
ONLY_IN_GLIBC = ("prctl", "syncfs", "fallocate", "mallopt", "unshare")
OTHER_MEANING = ("syscall", "fstatfs")


def become(platform, missing):
    sysconfig.get_config_vars()  # the name of their file has that of the system
    if platform == "win32":  # these would look for the real parts of Windows
        for name in ("asyncio", "concurrent.futures.thread", "shutil", "subprocess", "uuid", "typer"):
            importlib.import_module(name)
    if platform == "darwin":
        files_of_macos()
        sockets_of_macos()
        processes_of_macos()
        sys.addaudithook(refuse_as_macos)
    selectors.DefaultSelector = selectors.PollSelector
    modules = {name: importlib.import_module(name) for name in missing}
    for name, module in modules.items():
        if missing[name] is None:
            sys.modules[name] = None
            continue
        for each in missing[name]:
            vars(module).pop(each, None)
        if hasattr(module, "__all__"):
            module.__all__ = [each for each in module.__all__ if hasattr(module, each)]
    sys.platform = platform


def fail(number):
    raise OSError(number, os.strerror(number))


def replaces(owner):
    """Put a function in the place of the one with its name. It gets that one as its first argument."""

    def replace(function):
        real = getattr(owner, function.__name__)
        setattr(owner, function.__name__, lambda *values, **keywords: function(real, *values, **keywords))

    return replace


def hide(path):
    if isinstance(path, str | bytes | os.PathLike) and os.fsdecode(path).startswith(HIDDEN):
        fail(errno.ENOENT)


def refuse_as_macos(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        hide(arguments[0])
    elif event in ("os.fork", "os.forkpty"):
        raise SystemError("a fork without exec may crash on macOS")
    elif event == "ctypes.dlsym":
        if arguments[1] in ONLY_IN_GLIBC:
            raise AttributeError(arguments[1])
        if arguments[1] in OTHER_MEANING:
            raise SystemError(f"{arguments[1]} takes other numbers on macOS")
    elif event in ("socket.bind", "socket.connect") and isinstance(arguments[1], str | bytes):
        path = os.fsencode(arguments[1])
        hide(path)
        if path.startswith(b"\0"):
            fail(errno.ENOENT)
        if len(path) > 103:  # sys/un.h
            raise OSError("AF_UNIX path too long")
    elif event == "socket.__new__" and arguments[1:3] == (socket.AF_UNIX, socket.SOCK_SEQPACKET):
        fail(errno.EPROTONOSUPPORT)


def files_of_macos():
    fcntl.F_FULLFSYNC = 51  # sys/fcntl.h
    control = fcntl.fcntl
    sync = os.fsync
    fcntl.fcntl = lambda handle, command, *more: sync(handle) if command == 51 else control(handle, command, *more)

    @replaces(os)
    def stat(real, path, **keywords):
        hide(path)
        return real(path, **keywords)

    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        functions.add(os.stat)

    @replaces(resource)
    def setrlimit(real, which, limits):
        if which == resource.RLIMIT_NOFILE and limits[0] > 10_240:  # getrlimit(2), "Compatibility"
            raise ValueError("current limit exceeds maximum limit")
        real(which, limits)

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != 10_240:  # else a parent has raised it
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(soft, 256), hard))


def sockets_of_macos():
    peer_credentials = socket.SO_PEERCRED
    tcp_info = socket.TCP_INFO
    keep_idle = socket.TCP_KEEPIDLE
    poll = select.poll
    socket.TCP_KEEPALIVE = 0x10  # netinet/tcp.h
    socket.TCP_CONNECTION_INFO = 0x106
    sys.modules["_scproxy"] = proxies = types.ModuleType("_scproxy")  # urllib imports it
    proxies._get_proxies = dict
    proxies._get_proxy_settings = lambda: {"exclude_simple": False}

    def has_lost_peer(connection):
        try:
            _socket.socket.getpeername(connection)
        except OSError:
            return False
        events = poll()
        events.register(connection, 0)
        return connection.family == socket.AF_UNIX and bool(events.poll(0))

    @replaces(socket.socket)
    def getsockopt(real, self, level, option, *size):
        if (level, option) == (0, 2) and self.family == socket.AF_UNIX:  # LOCAL_PEERPID in kern/uipc_usrreq.c
            if has_lost_peer(self):
                fail(errno.ENOTCONN)
            return real(self, socket.SOL_SOCKET, peer_credentials)
        if (level, option) == (socket.IPPROTO_TCP, socket.TCP_CONNECTION_INFO):
            sent, received = struct.unpack("120xQQ", real(self, level, tcp_info, 136))
            repeated = 1000
            return struct.pack("4B13I7Q", *[0] * 17, 1, sent + repeated, repeated, 1, received, 0, 1)[: size[0]]
        return real(self, level, option, *size)

    @replaces(socket.socket)
    def setsockopt(real, self, level, option, *value):
        if has_lost_peer(self):  # sosetoptlock in kern/uipc_socket.c
            fail(errno.EINVAL)
        if (level, option) == (socket.IPPROTO_TCP, socket.TCP_KEEPALIVE):
            option = keep_idle
        real(self, level, option, *value)

    @replaces(socket.socket)
    def shutdown(real, self, how):
        if has_lost_peer(self):  # soshutdown in kern/uipc_socket.c
            fail(errno.ENOTCONN)
        real(self, how)


def processes_of_macos():
    time.CLOCK_UPTIME_RAW = time.CLOCK_MONOTONIC_RAW
    time.CLOCK_MONOTONIC_RAW = time.CLOCK_BOOTTIME

    def from_proc(name):
        with open(f"//proc/{name}", "rb") as file:  # with two slashes it is not hidden
            return file.read().strip()

    @replaces(os)
    def getsid(real, pid):
        session = real(pid)
        if pid and from_proc(f"{pid}/stat").rpartition(b") ")[2].startswith(b"Z"):  # kern/kern_prot.c
            fail(errno.ESRCH)
        return session

    def sysctlbyname(name, value, _size, _new, _new_size):
        assert name == b"kern.bootsessionuuid"  # kern/kern_sysctl.c
        value.value = from_proc("sys/kernel/random/boot_id").upper()
        return 0

    ctypes.CDLL.sysctlbyname = staticmethod(sysctlbyname)
