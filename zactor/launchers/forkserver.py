"""The launcher's side of the fork server, from which processes are forked. `zactor.live.prepared` is the server."""

from __future__ import annotations

import asyncio
import os
import re
import resource
import signal
import socket
import subprocess
import sys
import threading
import weakref
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from zactor.live import prepared
from zactor.live.net.openfiles import raise_limit
from zactor.live.prepared import SHARDS, source_of, state_of
from zactor.system.hash_seed import VARIABLE, drawn_hash_seed
from zactor.system.own_process import adopt_orphans, adopts_orphans
from zactor.topology.plugins import shipped
from zactor.values.texts.text import readable

_LIMITS = tuple(sorted({value for name, value in vars(resource).items() if name.startswith("RLIMIT_")}))

_READ_AT_START = re.compile(r"(PYTHON|LD_|MALLOC_|GLIBC_|LC_|LANG|ZACTOR_|MSGPACK_|OPENSSL_).*|TZ|TZDIR|TMPDIR|HOME")
"""Variables that the loader, the C library, Python or zactor's imports read only once, so a fork cannot change them."""

_HASH_SEED = drawn_hash_seed()
"""The hash seed of all processes of this launcher or agent, unless the user sets the variable."""

Variables = frozenset[tuple[str, str]]

MARKS_FILE = "environment.json"
"""A file in a run's folder with the launcher's `marks_of_environment`, by which commands notice changed variables."""

LATE_ANSWER_S = 2.0
"""Seconds for which a cancelled start waits for the id of its process, in order to kill that process."""


class Gone(Exception):
    """The fork server does not answer: it was killed, or this system cannot run a fork server."""


class ForkServer:
    """A process that has imported zactor and forks node processes on request.

    The server ends with the launcher, and when this object is closed or no longer referenced.
    """

    def __init__(self, channel: socket.socket, pid: int, source: Mapping[str, object]) -> None:
        channel.setblocking(False)
        self.pid = pid
        self._channel = channel
        self._source = source
        self._packages: set[str] = set()  # the packages of shipped kinds that the server has imported
        raise_limit()  # a launcher holds two pipes for each process
        self._inherited = _inheritance()
        self.close = weakref.finalize(self, _end, channel, pid, os.getpid())
        self.close.atexit = False  # the server notices the launcher's end by itself

    @classmethod
    def spawned(cls, variables: Iterable[tuple[str, str]] = ()) -> ForkServer:
        """Start a server as a new Python, with these variables."""
        here, there = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        source = source_of("zactor")  # taken before the import, so that later changes count as outdated
        with there:
            streams = (there.fileno(), subprocess.DEVNULL, subprocess.DEVNULL)
            pid = spawn(prepared.__name__, [str(os.getpid()), prepared.ROOM], streams, os.environ | dict(variables))
        return cls(here, pid, source)

    def is_outdated(self) -> bool:
        """Return whether zactor's files, the folder, the environment or the limits have changed since the start."""
        return self._inherited != _inheritance() or any(state_of(file) != was for file, was in self._source.items())

    async def start(self, process: str, mark: str, streams: Sequence[int], kinds: Collection[str] = ()) -> int:
        """Fork a process of a topology, with `mark` in its environment, and return the process id.

        `kinds` may have `SHARDS`. Calls must not overlap. Raises `Gone`, and `OSError` when the system cannot start
        another process.
        """
        packages = _shipped_packages(kinds)
        if not packages <= self._packages:
            self._packages |= packages
            # The server is about to import the packages. It watches the files that are not loaded here.
            self._source = {**source_of(shipped.NAME), **source_of("zactor"), **self._source}
        if SHARDS in kinds:
            packages.add(SHARDS)
        try:
            _adopt(+1)
            try:
                socket.send_fds(self._channel, [" ".join([process, mark, *sorted(packages)]).encode()], list(streams))
                answer = await self._answer()
            finally:
                _adopt(-1)
        except OSError as problem:
            raise Gone from problem
        if not answer:
            raise Gone
        if (pid := int(answer)) < 0:
            raise OSError(-pid, os.strerror(-pid))
        return pid

    async def _answer(self) -> bytes:
        """Wait for the id of the new process. If the wait is cancelled, kill that process, which nobody else knows."""
        loop = asyncio.get_running_loop()
        answered = asyncio.Event()
        channel = self._channel.dup()  # the duplicate stays open if the engine is closed meanwhile
        loop.add_reader(channel.fileno(), answered.set)
        try:
            await answered.wait()
            return channel.recv(prepared.ANSWER_BYTES_MAX)
        except asyncio.CancelledError:
            channel.settimeout(LATE_ANSWER_S)
            with suppress(OSError, ValueError):
                if (pid := int(channel.recv(prepared.ANSWER_BYTES_MAX))) > 0:
                    end_child(pid)
            raise
        finally:
            loop.remove_reader(channel.fileno())
            channel.close()


def marks_of_environment() -> dict[str, int]:
    """Return a 16-bit checksum of each variable that new processes inherit. 16 bits are too few to reveal a secret."""
    return {readable(name): zlib.crc32(os.fsencode(value)) & 0xFFFF for name, value in os.environ.items()}


def read_at_start(environment: Mapping[str, str]) -> Variables:
    """Return the variables that a fork server must have from its start. A forked process sets all others itself."""
    return frozenset(each for each in environment.items() if _READ_AT_START.fullmatch(each[0]))


def spawn(module: str, words: Sequence[str], streams: Sequence[int], environment: Mapping[str, str]) -> int:
    """Start a Python that runs a module, in a new session. Return the process id; the caller reaps the process."""
    stdin, stdout, stderr = streams
    seed = {VARIABLE: environment.get(VARIABLE) or _HASH_SEED}
    process = subprocess.Popen(  # noqa: S603 - a module of ours
        [sys.executable, *_python_flags(), "-P", "-m", module, *words],
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        env={**environment, **seed},
        start_new_session=True,
    )
    process.returncode = 0  # else `Popen` would reap the process, too
    return process.pid


def _python_flags() -> list[str]:
    """Return the flags -O, -W and -X of this Python's command line. They change what the code of a node does."""
    flags = []
    words = iter(sys.orig_argv[1:])
    for word in words:
        if not word.startswith("-"):  # the script or the module, after which its own arguments follow
            break
        if word in ("-W", "-X"):
            flags.append(word + next(words))
        elif word.startswith(("-W", "-X")) or word in ("-O", "-OO"):
            flags.append(word)
    return flags


def _end(channel: socket.socket, pid: int, owner: int) -> None:
    channel.close()
    if os.getpid() == owner:  # not in a forked child of the owner
        end_child(pid)


def end_child(pid: int) -> None:
    """Kill a child of this process, and wait for its end."""
    with suppress(ProcessLookupError, ChildProcessError):  # the program waits for all its children
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def _inheritance() -> object:
    """Return the properties that new processes inherit and that may change: folder, environment and limits."""
    try:
        folder = os.getcwd()
    except FileNotFoundError:
        folder = ""
    return folder, dict(os.environ), [resource.getrlimit(limit) for limit in _LIMITS]


def _shipped_packages(kinds: Iterable[str]) -> set[str]:
    """Return the packages of the kinds that ship with zactor."""
    names = {kind.partition(".")[0] for kind in kinds if ":" not in kind}
    found = (name for name in names if os.path.isfile(os.path.join(shipped.FOLDER, name, "__init__.py")))
    return {f"{shipped.NAME}.{name}" for name in found if name.isidentifier()}


_adopting = int(adopts_orphans())
_counting = threading.Lock()


def _adopt(change: int) -> None:
    """Add `change` to the count of starts in progress. Raises `OSError`.

    While the count is above 0, this process adopts orphaned descendants, and so the fork server's new processes.
    """
    global _adopting
    with _counting:
        adopt_orphans(adopts=_adopting + change > 0)
        _adopting += change
