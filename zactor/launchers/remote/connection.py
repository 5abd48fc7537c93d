"""The connection from a launcher to the agent of one host: by ssh, a local process, or a socket file for a pod.

The launcher reconnects when the connection breaks. Meanwhile the host is **away**: the state of its processes is
unknown, so no process counts as crashed, and commands for the processes wait.

An address is no identity: after a renumbering it may lead to the agent of another host. So each connection first only
asks who is there, and takes over afterwards. A session goes on only if the agent is still in that session. Otherwise,
and after a garbled line, both sides begin a new session, and the engine reads from the agent's answer what it missed.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import itertools
import socket
import sys
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.kernel.connections.progress import RATE_MIN, ReaderProgress
from zactor.launchers.local import open_pipe
from zactor.launchers.remote import relay, ssh
from zactor.launchers.remote.protocol import (
    LINE_BYTES_MAX,
    AgentCommand,
    AgentEvent,
    AgentHello,
    AgentWelcome,
    agent_program,
)
from zactor.launchers.remote.ssh import CONNECT_S, NoAnswer, Tries
from zactor.launchers.remote.ssh import SSH as SSH
from zactor.launchers.remote.stream import Garbled, ReliableStream
from zactor.system.sockets import reachable
from zactor.topology.model import Host
from zactor.values.input.words import encode

BEAT_S = 0.5
"""Seconds between two heartbeats to an agent, which answers each heartbeat."""

SILENT_S = 3.0
"""Seconds without a byte after which a host is away, and the connection is renewed."""

POD_SILENT_S = 600.0
"""The same for a pod. Its tunnel notices a silence of seconds, and ends the connection. But within a tunnel that lives,
a line may wait behind the pieces of other streams, which take two minutes for each stream on the slowest link."""

READ_BYTES = 256 << 10

AGAIN_S = 0.5
POD_AGAIN_S = 0.1
"""Seconds between two tries to connect to a host, and to a pod. A try at a pod is cheap: it starts no program."""

PODS = "pods"

Route = list[str] | Path
"""The command that connects to an agent, or a socket file that leads to the agent."""

LAST_WORDS_S = 1.0
"""Seconds to wait for the end of ssh's standard error, which a master connection or a proxy may keep open."""

REAP_S = 1.0
"""Seconds for which a cancelled task still waits for the end of a program that it has killed."""

TURN_S = 3.0
"""The most seconds for which a login makes other logins wait. A host that is off must not delay the other hosts."""

_logins: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore] = weakref.WeakKeyDictionary()

_session_numbers = itertools.count(1)

_decode_command = msgspec.json.Decoder(AgentCommand).decode
_decode_welcome = msgspec.json.Decoder(AgentWelcome).decode
_decode_event = msgspec.json.Decoder(AgentEvent).decode


def is_here(address: str) -> bool:
    """Return whether an address belongs to an interface of this computer.

    The test asks the routing table, and sends nothing. A bind alone is no proof: with `ip_nonlocal_bind` any address
    can be bound.
    """
    try:
        family, kind, protocol, _, place = socket.getaddrinfo(address, 9, type=socket.SOCK_DGRAM)[0]
        if ipaddress.ip_address(place[0]).is_loopback:
            return True
        with socket.socket(family, kind, protocol) as tried:
            if family == socket.AF_INET:  # IPv4 has no route from an address that is not its own
                tried.bind((place[0], 0))
            tried.connect(place)
            return bool(tried.getsockname()[0] == place[0])  # IPv6 prefers the destination as source (RFC 6724, 5)
    except OSError:
        return False


def is_this_computer(host: Host) -> bool:
    """Return whether a host is reached without ssh. A host with the key `ssh` may be another user or a container."""
    return not host.ssh and not host.pod and is_here(host.listen or host.address)


def socket_of(home: Path, pod: str, purpose: str = "") -> Path:
    """Return the socket file that leads to a pod; see `zactor.kubernetes.launcher`."""
    return home / PODS / f"{pod}{purpose}"


def route_to(host: Host, topology: str, own: Path) -> Route:
    """Return the route to the agent of a host. `own` is the folder where this computer keeps its topologies."""
    return socket_of(own / topology, host.pod) if host.pod else words_for(host, topology, own)


def words_for(host: Host, topology: str, own: Path, *more: str) -> list[str]:
    """Return the command that runs the agent's program on a host, with `more` as the argument for another task.

    `own` is the folder where this computer keeps its topologies.
    """
    if host.pod:
        return [sys.executable, "-I", "-S", relay.__file__, str(socket_of(own / topology, host.pod, *more))]
    if is_this_computer(host):
        return agent_program(topology, host.folder or str(own), *more)
    return ssh.command(host, (topology, host.folder, *more), packed=bool(more))


class Stream:
    """One connection to an agent, by a socket file or the pipes of a command such as ssh.

    The methods raise `UserError` when the connection fails or has ended.
    """

    def __init__(self, host: str, reader: asyncio.StreamReader, writer: asyncio.WriteTransport) -> None:
        self._host = host
        self._out = writer
        self._in = reader
        self._unread = bytearray()  # the bytes after the last line that was returned
        self._process: asyncio.subprocess.Process | None = None
        self._pipes: list[asyncio.BaseTransport] = []
        self._errors = LastWords()
        self._has_shell = False  # whether the output of a login shell is still to come

    @classmethod
    async def open(cls, name: str, words: Route) -> Stream:
        """Connect to the socket file, or start the command. Call `greet` next."""
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(LINE_BYTES_MAX)
        if isinstance(words, Path):
            try:
                protocol = asyncio.StreamReaderProtocol(reader)
                return cls(name, reader, (await loop.create_unix_connection(lambda: protocol, reachable(words)))[0])
            except OSError:
                raise UserError(relay.NO_POD) from None
        # With its own pipes asyncio would see the end of ssh only when the pipes close, and an ssh master keeps them
        # open.
        with contextlib.ExitStack() as theirs, contextlib.ExitStack() as ours:
            stdin, to_it = open_pipe()
            from_it, stdout = open_pipe()
            errors, stderr = open_pipe()
            for end, own in ((stdin, to_it), (stdout, from_it), (stderr, errors)):
                theirs.push(end)
                ours.push(own)
            stream = cls(name, reader, (await loop.connect_write_pipe(asyncio.BaseProtocol, to_it))[0])
            ours.callback(stream._close_pipes)
            for hearer, end in ((asyncio.StreamReaderProtocol(reader), from_it), (stream._errors, errors)):
                stream._pipes.append((await loop.connect_read_pipe(lambda: hearer, end))[0])  # noqa: B023 - used at once
            try:
                stream._process = await asyncio.create_subprocess_exec(
                    *words, stdin=stdin, stdout=stdout, stderr=stderr, start_new_session=True
                )
            except OSError as problem:
                raise UserError(f"{words[0]} cannot be run: {problem.strerror}") from None
            ours.pop_all()
        stream._has_shell = words[0] == SSH
        return stream

    async def greet(self, greet: AgentHello) -> AgentWelcome:
        """Send the greeting, and wait for the agent's answer."""
        if self._has_shell:
            await self._skip_shell()
        self.write(encode(greet) + b"\n")
        line = await self.line(CONNECT_S)
        try:
            return _decode_welcome(line)
        except msgspec.MsgspecError:
            raise UserError(
                "expected a reply from zactor's agent on the host, but received other output: "
                f"{line[:200].decode(errors='replace')!r}"
            ) from None

    async def _skip_shell(self) -> None:
        printed = b""
        deadline_s = time.monotonic() + CONNECT_S
        try:
            while (line := await self.line(deadline_s - time.monotonic())) != ssh.MARK:
                printed = line if line.strip() else printed
        except NoAnswer as problem:
            raise ssh.silent(CONNECT_S, printed) if problem.said is None else self._errors.ended(printed) from None
        self._has_shell = False

    def write(self, line: bytes) -> None:
        """Write a line, unless the connection has ended."""
        if not self._out.is_closing():
            self._out.write(line)

    async def line(self, within_s: float) -> bytes:
        """Read the next line. Raises `NoAnswer` after `within_s` of silence, and at the end of the connection."""
        try:
            line = await self._read_line(within_s)
        except TimeoutError:
            raise ssh.silent(within_s) from None
        except ConnectionError:
            line = b""
        if line:
            return line
        if self._process is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LAST_WORDS_S):
                    await self._errors.closed.wait()
        raise self._errors.ended()

    async def _read_line(self, silent_s: float) -> bytes:
        """Return the next line, or the rest at the end. A line may take long while it keeps the rule of progress."""
        loop = asyncio.get_running_loop()
        unread = self._unread
        progress = None
        searched = 0
        while not (size := unread.find(b"\n", searched) + 1):
            searched = len(unread)
            if searched > LINE_BYTES_MAX:
                raise UserError(f"cannot read the host's answer: it has a line of more than {LINE_BYTES_MAX >> 20} MiB")
            if searched:
                now_ns = int(loop.time() * 1e9)
                progress = progress or ReaderProgress(now_ns)
                if progress.is_too_slow(now_ns, searched):
                    raise NoAnswer(
                        f"the connection is too slow: the host's answer arrives at less than {RATE_MIN >> 10} KiB/s",
                        None,
                    )
            async with asyncio.timeout(silent_s):
                unread += await self._in.read(READ_BYTES)
            if len(unread) == searched:  # the connection has ended
                size = searched
                break
        line = bytes(unread[:size])
        del unread[:size]
        return line

    async def close(self) -> None:
        """End the connection. Processes on the host go on."""
        if self._process is None:
            self._out.close()
            return
        self._close_pipes()
        if self._process.returncode is None:
            ssh.kill(self._process.pid)  # `Process.kill` may reap the process, as only asyncio should
        try:
            await self._process.wait()
        except asyncio.CancelledError:
            await _reap(self._process)
            raise

    def _close_pipes(self) -> None:
        if not self._out.is_closing():
            self._out.abort()
        for pipe in self._pipes:
            pipe.close()


async def _reap(process: asyncio.subprocess.Process) -> None:
    """Wait for the end of a killed program, also through further cancellations.

    If the loop closed first, asyncio would warn on standard error: "Loop ... that handles pid N is closed".
    """
    deadline_s = time.monotonic() + REAP_S
    while process.returncode is None and (left_s := deadline_s - time.monotonic()) > 0:
        with contextlib.suppress(asyncio.CancelledError, TimeoutError):
            async with asyncio.timeout(left_s):
                await process.wait()


class LastWords(asyncio.Protocol):
    """Keeps the end of a program's standard error."""

    def __init__(self) -> None:
        self._said = b""
        self.closed = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self._said = (self._said + data)[-(1 << 16) :]

    def connection_lost(self, _problem: Exception | None) -> None:
        self.closed.set()

    def ended(self, printed: bytes = b"") -> NoAnswer:
        """Return the error for the end of the program."""
        return ssh.ended(self._said, printed)


@contextlib.asynccontextmanager
async def _greeted(name: str, words: Route, greet: AgentHello) -> AsyncIterator[tuple[Stream, AgentWelcome]]:
    """Connect to an agent, and yield the stream and the agent's answer. At most `LOGINS_MAX` logins run at a time."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as turn:
        if not isinstance(words, Path) and words[0] == SSH:
            logins = _logins.setdefault(loop, asyncio.Semaphore(ssh.LOGINS_MAX))
            await logins.acquire()
            turn.callback(logins.release)
            turn.callback(loop.call_later(TURN_S, turn.close).cancel)  # only the first `close` releases
        stream = await Stream.open(name, words)
        try:
            met = await stream.greet(greet)
            turn.close()  # the login is over, so the next one need not wait for the caller's block
            yield stream, met
        finally:
            await stream.close()


class AgentConnection:
    """A connection to one host's agent that renews itself, and delivers orders once and in order.

    `hear` gets the agent's events. `changed` is called when the host answers for the first time, goes away or is back.
    `objection` returns why the agent that answers is not this host's, or "".
    """

    def __init__(
        self,
        name: str,
        words: Route,
        greet: AgentHello,
        hear: Callable[[AgentConnection, AgentEvent], None],
        changed: Callable[[AgentConnection], None],
        objection: Callable[[AgentConnection, AgentWelcome], Awaitable[str]],
    ) -> None:
        self.name = name
        self.met: AgentWelcome | None = None
        self.away = ""
        """Why the host does not answer; "" while the host answers."""
        self.refused = ""
        """Why the agent no longer obeys this launcher, or ""."""
        self.code: set[str] = set()
        """The names of the sets of sources that the agent has, or was sent."""
        self.is_new = True
        """Whether no agent has answered by the present route yet."""
        self._hurried = asyncio.Event()
        self._is_closed = self._is_ending = self._has_ended = False
        self._greet = greet
        self._receive = hear
        self._changed = changed
        self._objection = objection
        self._session = ReliableStream()
        self._session_name = ""
        self._must_renew = True
        self._stream: Stream | None = None
        self._news = asyncio.Event()
        self._connect(words)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self.is_new or self.met is not None, "a route is known only when an agent has answered"
        assert self._is_closed or not self._has_ended, "no new connection follows the end of the agent"
        assert self._must_renew or self._session_name, "the first connection begins a session"
        if self._stream is not None:
            assert not self.is_new, "orders go only to an agent that has accepted this launcher"
            assert self._has_tried, "an answer ends the wait for the first try"
            assert not self.refused, "no order goes to an agent that obeys another launcher"

    def _connect(self, words: Route) -> None:
        self.route = words
        self.has_sources = isinstance(words, Path) or words[0] != SSH  # a pod, or this computer: no file is sent
        self._has_tried = False
        self._task = asyncio.get_running_loop().create_task(self._keep(words))

    def move(self, words: Route) -> None:
        """Reach the host by another route from now on, in a new session. The same agent may answer, or another."""
        self._task.cancel()
        self._stream = None
        self.is_new = self._must_renew = True
        self._connect(words)

    def say(self, order: AgentCommand) -> None:
        """Send an order to the agent, now or when the host answers again."""
        self._is_ending |= order.end
        line = self._session.say(encode(order))
        if self._stream is not None:
            self._stream.write(line)

    async def tried(self) -> None:
        """Wait until the host has answered by the present route, or has failed to."""
        while not self._has_tried:
            await self._next_news()

    async def there(self) -> AgentWelcome:
        """Wait until the host answers. Raises `UserError` when the agent obeys another launcher."""
        while self.met is None or self.away or self.is_new:
            if self.refused or self._is_closed:
                raise UserError(f"host {self.name}: {self.refused or 'its connection was closed'}")
            await self._next_news()
        return self.met

    @property
    def has_heard(self) -> bool:
        """Whether the agent has received all orders, or has ended."""
        return self._has_ended or not self._session.is_waiting

    @property
    def is_closed(self) -> bool:
        """Whether the connection was closed, or its agent has ended."""
        return self._is_closed

    async def heard(self) -> None:
        """Wait until the agent has received all orders, or does not answer."""
        while not self.has_heard and not self.away and not self._is_closed:
            await self._next_news()

    async def ended(self) -> None:
        """After an order to end, wait until the agent has ended or does not answer."""
        await self.heard()
        while self.met is not None and not self._has_ended and not self.away:
            await self._next_news()

    async def _next_news(self) -> None:
        """Wait for the next line from the agent, or for a change of the connection."""
        self._news.clear()
        await self._news.wait()

    def hurry(self) -> None:
        """Skip the pause before the next try, since a user has given a command and may have repaired the host."""
        self._hurried.set()

    def close(self) -> None:
        """Disconnect. The agent goes on."""
        self._is_closed = True  # a timeout that ends at the same moment swallows the cancellation
        self._task.cancel()
        self._has_tried = True
        self._news.set()

    async def left(self) -> None:
        """Disconnect, and wait until the connection has ended."""
        self.close()
        await asyncio.wait((self._task,))

    async def _keep(self, words: Route) -> None:
        is_first = True
        is_pod = isinstance(words, Path)
        tries = Tries([str(words)] if isinstance(words, Path) else words)
        who_is_there = AgentHello(self._greet.protocol, self._greet.topology)
        # A timeout that ends at the moment of a cancellation swallows it, so the loop looks for itself.
        while not self.refused and not self._is_closed and self._task is asyncio.current_task():
            pause_s = None
            try:
                async with _greeted(self.name, words if is_pod else tries.words, who_is_there) as (stream, seen):
                    tries.worked()
                    is_first = False
                    try:
                        await self._use(stream, await self._take_over(stream, seen))
                    finally:
                        if self._stream is stream:
                            self._stream = None
            except (Garbled, msgspec.MsgspecError) as problem:
                self._must_renew = True
                self._note(
                    f"the session with the host's agent was garbled, so zactor starts a new one. Cause: {problem}"
                )
            except UserError as problem:
                pause_s = tries.failed(problem) if isinstance(problem, NoAnswer) else None
                # A busy sshd may turn away the first login. That does not make the host away.
                if not (is_first and pause_s and pause_s < ssh.REFUSED_S):
                    self._note(str(problem))
            self._hurried.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s or (POD_AGAIN_S if is_pod else AGAIN_S)):
                    await self._hurried.wait()

    async def _take_over(self, stream: Stream, seen: AgentWelcome) -> AgentWelcome:
        """Become the launcher of the agent that has answered `seen`. Raises `UserError` if it is another host's."""
        # An agent with a later epoch refuses this launcher, which must learn of that.
        if seen.take <= self._greet.take and (objection := await self._objection(self, seen)):
            if objection != self.away:  # unlike the next error of ssh, this is news about a host that is away
                self.away = objection
                self._changed(self)
            raise UserError(objection)
        if self._must_renew or seen.launcher != self._session_name:
            self._renew(seen)
        host = seen.host if self._is_ending else self.name  # any agent is told to end, whoever's it is
        own = {"launcher": self._session_name, "heard": self._session.heard, "host": host}
        return await stream.greet(msgspec.structs.replace(self._greet, **own))

    def _renew(self, seen: AgentWelcome) -> None:
        """Begin a new session, with the orders that the same agent has missed. The engine repeats starts by itself."""
        is_same = self.met is None or self.met.hand == seen.hand
        missed = self._session.unheard(seen.heard if seen.launcher == self._session_name else 0) if is_same else []
        self._session = ReliableStream()
        self._session_name = f"{self._greet.launcher}.{next(_session_numbers):012d}"  # a later name sorts last
        self._must_renew = False
        self.code.clear()
        for body in missed:
            if _decode_command(body).start is None:
                self._session.say(body)

    async def _use(self, stream: Stream, met: AgentWelcome) -> None:
        """Resend unconfirmed orders over a new connection, then pass on the agent's events until the agent has ended.

        Raises `UserError` when the connection breaks, or the agent refuses this launcher.
        """
        if met.refused:
            self.refused = met.refused
            raise UserError(met.refused)
        self.code.update(met.code)
        self.met = met
        self.is_new = False
        self._stream = stream
        for line in self._session.repeat(met.heard):
            stream.write(line)
        self._note("")
        beating = asyncio.get_running_loop().create_task(self._beat(stream))
        try:
            while True:
                line = await stream.line(POD_SILENT_S if isinstance(self.route, Path) else SILENT_S)
                if not line.endswith(b"\n"):  # the connection has ended within a line, which will be repeated
                    continue
                body = self._session.hear(line)
                self._news.set()
                if body is not None:
                    event = _decode_event(body)
                    if event.refused:
                        self.refused = event.refused
                        raise UserError(event.refused)
                    if event.ended:
                        self._has_ended = self._is_closed = True  # another connection would start a new agent
                        return
                    self._receive(self, event)
        finally:
            beating.cancel()

    async def _beat(self, stream: Stream) -> None:
        while True:
            stream.write(self._session.confirm())
            await asyncio.sleep(BEAT_S)

    def _note(self, away: str) -> None:
        """Set why the host is away, or "", and call `changed` unless the host merely stays away.

        Each successful connection is reported, since the agent may be new.
        """
        was = self.away
        self.away = away
        self._has_tried = True
        if not was or not away or self.refused:
            self._changed(self)
        self._news.set()


async def look(name: str, words: Route, greet: AgentHello) -> tuple[AgentWelcome, float]:
    """Ask an agent which processes run on its host, without taking over.

    Return the answer, and the seconds by which the host's clock is certainly ahead (negative: behind). Raises
    `UserError` with the text of ssh or Python.
    """
    tries = Tries([str(words)] if isinstance(words, Path) else words)
    has_met_an_end = False
    try:
        while True:
            try:
                # The first greeting tells nothing of the clock: the host has to start Python for it.
                async with _greeted(name, words if isinstance(words, Path) else tries.words, greet) as (stream, _):
                    before_ns = time.time_ns()
                    met = await stream.greet(greet)
                    after_ns = time.time_ns()
                break
            except NoAnswer as problem:
                # An agent ends without an error when it is idle, or when a `down` that its host has missed arrives.
                # The next connection starts a new agent.
                if problem.said == "" and not has_met_an_end:
                    has_met_an_end = True
                else:
                    await asyncio.sleep(tries.again_s(problem))
    except UserError as problem:
        raise UserError(f"host {name} ({'pod' if isinstance(words, Path) else words[0]}): {problem}") from None
    ahead_ns = met.wall_ns - (before_ns + after_ns) // 2
    doubt_ns = (after_ns - before_ns) // 2
    return met, max(0, abs(ahead_ns) - doubt_ns) / 1e9 * (1 if ahead_ns > 0 else -1)
