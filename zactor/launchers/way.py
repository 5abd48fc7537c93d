"""The connection from a launcher to the hand of one host: an ssh, a local process, or a socket file for a pod.

It is renewed when it breaks. Meanwhile the host is **away**: the state of its processes is unknown, so none of them
counts as crashed, and their commands wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import signal
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.launchers import relay
from zactor.launchers.desk import Greet, Met, Order, Word
from zactor.launchers.hand import LINE_BYTES_MAX
from zactor.launchers.session import Garbled, Session
from zactor.live.unixpath import reachable
from zactor.topology.model import Host
from zactor.values.words import encode

SSH = "ssh"

BEAT_S = 0.5
"""Seconds between two lines to a hand, by which each side knows that the other is there."""

SILENT_S = 3.0
"""Seconds without a line after which a host is away, and the connection is renewed."""

AGAIN_S, POD_AGAIN_S = 0.5, 0.1
"""Seconds between two tries to connect. One to a pod starts no program."""

PODS = "pods"

Route = list[str] | Path
"""The command that connects to a hand, or a socket file that leads to it."""

CONNECT_S = 10.0
"""Seconds for a host to answer at all."""

FIRST = """import sys
here = sys.executable
if sys.version_info < (3, 11):
    sys.exit("zactor needs Python 3.11 or newer; %s is %d.%d" % ((here,) + sys.version_info[:2]))
try:
    from zactor.launchers.hand import main
except ImportError as problem:
    sys.exit("%s cannot run zactor: %s; install it there, or name another python for this host" % (here, problem))
main()
"""
"""The first lines to a host, which every version of Python understands."""

_met = msgspec.json.Decoder(Met).decode
_word = msgspec.json.Decoder(Word).decode


def is_here(address: str) -> bool:
    """Return whether an address belongs to this computer."""
    try:
        family, kind, protocol, _, place = socket.getaddrinfo(address, 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind, protocol) as tried:
            tried.bind(place)
    except OSError:
        return False
    return True


def socket_of(home: Path, pod: str, purpose: str = "") -> Path:
    """Return the socket file that leads to a pod; see `zactor.kubernetes.switchboard`."""
    return home / PODS / f"{pod}{purpose}"


def route_to(host: Host, topology: str, own: Path) -> Route:
    """Return the route to the hand of a host."""
    return socket_of(own / topology, host.pod) if host.pod else words_for(host, topology, own)


def words_for(host: Host, topology: str, own: Path, *more: str) -> list[str]:
    """Return the command that connects to the hand of a host. `own`: the folder where this computer keeps its
    topologies.

    `more`: arguments for other tasks of the hand's command.
    """
    if host.pod:
        return [sys.executable, "-I", "-S", relay.__file__, str(socket_of(own / topology, host.pod, *more))]
    if is_here(host.address):
        return [sys.executable, "-P", "-m", "zactor.launchers.hand", topology, host.folder or str(own), *more]
    # If zactor is in the same place there as here, its Python need not be named.
    python = shlex.quote(host.python or sys.executable)
    chosen = f"p={python}" if host.python else f"p={python}; [ -x $p ] || p=python3"
    words = " ".join(map(shlex.quote, (FIRST, topology, host.folder, *more)))
    script = f'{chosen}; PYTHONSAFEPATH=1 exec "$p" -c {words}'
    packed = ["-C"] if more else []
    return [SSH, "-T", *packed, "-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "--", host.ssh or host.address, script]


class Stream:
    """One connection to a hand. Raises `UserError` when it fails or has ended."""

    def __init__(
        self,
        host: str,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        process: asyncio.subprocess.Process | None = None,
    ) -> None:
        self._host = host
        self._process = process
        self._out, self._in = writer, reader
        self._errors = asyncio.get_running_loop().create_task(_last_words(None if process is None else process.stderr))

    @classmethod
    async def open(cls, name: str, words: Route) -> Stream:
        """Begin to connect."""
        if isinstance(words, Path):
            try:
                return cls(name, *await asyncio.open_unix_connection(reachable(words), limit=LINE_BYTES_MAX))
            except OSError:
                raise UserError(relay.NO_POD) from None
        pipe = asyncio.subprocess.PIPE
        try:
            process = await asyncio.create_subprocess_exec(
                *words, stdin=pipe, stdout=pipe, stderr=pipe, limit=LINE_BYTES_MAX, start_new_session=True
            )
        except OSError as problem:
            raise UserError(f"host {name}: {words[0]} cannot be run: {problem.strerror}") from None
        assert process.stdin is not None
        assert process.stdout is not None
        return cls(name, process.stdout, process.stdin, process)

    async def greet(self, greet: Greet) -> Met:
        """Send the greeting, and wait for the hand's answer."""
        self.write(encode(greet) + b"\n")
        try:
            return _met(await self.line(CONNECT_S))
        except msgspec.MsgspecError as problem:
            raise UserError(f"host {self._host} answers something else than a hand: {problem}") from None

    def write(self, line: bytes) -> None:
        """Write a line, unless the connection has ended."""
        if not self._out.is_closing():
            self._out.write(line)

    async def line(self, within_s: float) -> bytes:
        """Read the next line."""
        try:
            async with asyncio.timeout(within_s):
                line = await self._in.readline()
        except TimeoutError:
            raise UserError(f"no answer for {within_s:g} s") from None
        except ConnectionError:
            line = b""
        except ValueError:
            raise UserError(f"a line of more than {LINE_BYTES_MAX >> 20} MiB came") from None
        if not line:
            said = (await self._errors).decode(errors="replace").strip().splitlines()
            raise UserError(said[-1] if said else "the connection has ended")
        return line

    async def close(self) -> None:
        """End the connection. Processes on the host go on."""
        self._out.close()
        self._errors.cancel()
        if self._process is None:
            return
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):  # `Process.kill` may reap the process, as only asyncio should
                os.kill(self._process.pid, signal.SIGKILL)
        await self._process.wait()


async def _last_words(stream: asyncio.StreamReader | None) -> bytes:
    """Return the end of a stream's content, after the stream is closed."""
    said = b""
    while stream is not None and (part := await stream.read(1 << 16)):
        said = (said + part)[-(1 << 16) :]
    return said


class Way:
    """The connection to one host. `hear` gets each line of its hand; `changed` is called if it is away, back or new."""

    def __init__(
        self,
        name: str,
        words: Route,
        greet: Greet,
        hear: Callable[[Way, Word], None],
        changed: Callable[[Way], None],
    ) -> None:
        self.name = name
        self.has_sources = isinstance(words, Path) or words[0] != SSH
        self.met: Met | None = None
        self.away = ""
        """The reason why the host does not answer; empty while it does."""
        self.refused = ""
        """The reason why its hand no longer obeys this launcher."""
        self.code: set[str] = set()
        """The names of the sets of sources that its hand has, or was sent."""
        self._words = words
        self._greet = greet
        self._hear = hear
        self._changed = changed
        self._session = Session()
        self._stream: Stream | None = None
        self._news = asyncio.Event()
        self._keeper = asyncio.get_running_loop().create_task(self._keep())

    def say(self, order: Order) -> None:
        """Send an order to the hand, now or when it answers again."""
        line = self._session.say(encode(order))
        if self._stream is not None:
            self._stream.write(line)

    async def there(self) -> Met:
        """Wait until the host answers. Raises `UserError` when its hand obeys another launcher."""
        while self.met is None or self.away:
            if self.refused:
                raise UserError(f"host {self.name}: {self.refused}")
            self._news.clear()
            await self._news.wait()
        return self.met

    @property
    def has_heard(self) -> bool:
        """Whether the hand has received all orders."""
        return not self._session.is_waiting

    async def heard(self) -> None:
        """Wait until the hand has received all orders, or does not answer."""
        while not self.has_heard and not self.away:
            self._news.clear()
            await self._news.wait()

    def close(self) -> None:
        """Disconnect. The hand goes on."""
        self._keeper.cancel()

    async def left(self) -> None:
        """Disconnect, and wait until the connection has ended."""
        self.close()
        await asyncio.wait((self._keeper,))

    async def _keep(self) -> None:
        while not self.refused:
            try:
                stream = await Stream.open(self.name, self._words)
                try:
                    await self._use(stream)
                finally:
                    self._stream = None
                    await stream.close()
            except (UserError, Garbled, msgspec.MsgspecError) as problem:
                self._note(str(problem))
            await asyncio.sleep(POD_AGAIN_S if isinstance(self._words, Path) else AGAIN_S)

    async def _use(self, stream: Stream) -> None:
        """Use one connection until it ends, which raises `UserError`."""
        met = await stream.greet(msgspec.structs.replace(self._greet, heard=self._session.heard))
        if met.refused:
            self.refused = met.refused
            raise UserError(met.refused)
        if self.met is not None and self.met.hand != met.hand:
            self._session = Session()  # the host was off, or its hand has given up this launcher
            self.code.clear()
        self.code.update(met.code)
        self.met, self._stream = met, stream
        for line in self._session.repeat(met.heard):
            stream.write(line)
        self._note("")
        beating = asyncio.get_running_loop().create_task(self._beat(stream))
        try:
            while True:
                body = self._session.hear(await stream.line(SILENT_S))
                self._news.set()
                if body is not None:
                    word = _word(body)
                    if word.refused:
                        self.refused = word.refused
                        raise UserError(word.refused)
                    self._hear(self, word)
        finally:
            beating.cancel()

    async def _beat(self, stream: Stream) -> None:
        while True:
            stream.write(self._session.confirm())
            await asyncio.sleep(BEAT_S)

    def _note(self, away: str) -> None:
        """Report a change, also that the host is back, since its hand may be a new one."""
        was, self.away = self.away, away
        if not was or not away or self.refused:
            self._changed(self)
        self._news.set()


async def look(name: str, words: Route, greet: Greet) -> tuple[Met, float]:
    """Ask a hand which processes run there, without taking over. Return its answer, and how many seconds its clock is
    ahead.

    Raises `UserError` with what ssh or Python said.
    """
    stream = await Stream.open(name, words)
    try:
        await stream.greet(greet)  # the host has to start Python first
        before_ns = time.time_ns()
        met = await stream.greet(greet)
        after_ns = time.time_ns()
    except UserError as problem:
        raise UserError(f"host {name} ({'pod' if isinstance(words, Path) else words[0]}): {problem}") from None
    finally:
        await stream.close()
    ahead_ns = met.wall_ns - (before_ns + after_ns) // 2
    doubt_ns = (after_ns - before_ns) // 2
    return met, max(0, abs(ahead_ns) - doubt_ns) / 1e9 * (1 if ahead_ns > 0 else -1)
