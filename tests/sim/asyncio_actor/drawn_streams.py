"""Drawn programs with streams and protocols, which run on any event loop. Begin with `draw` and `follow`.

A program is a list of steps. After each step the network comes to rest, and the program notes all that it has seen.
The steps are drawn so that these notes depend neither on timing nor on the sizes of a system's buffers.
"""

from __future__ import annotations

import asyncio
import bisect
import contextvars
import random
import socket
import struct
from typing import NamedTuple

SMALL_SIZES = (0, 1, 2, 100, 1500)
"""All writes of these sizes together fit into the buffers of each system."""

MEDIUM_SIZES = (20_000, 65_536, 65_537, 300_000)
"""Only some systems have room for these, so they are written only to an end that reads."""

FLOOD_BYTES = 1_500_000
"""No system has room for so much, with buffers of `SOCKET_BUFFER_BYTES`."""

SOCKET_BUFFER_BYTES = 128 << 10
ENDINGS = ("write_eof", "close", "abort", "reset", "shutdown")
CONTENT = random.Random(0).randbytes(1 << 16) * 128
"""The bytes that each end writes, from the beginning."""

STEP = contextvars.ContextVar("step", default=0)
"""The number of the step whose context a callback has."""


class Step(NamedTuple):
    """Calls of methods without a rest between them. `end` is the index of an `End`, or None for the `Program`."""

    end: int | None
    calls: tuple[tuple, ...]


class End:
    """One end of a connection."""

    def __init__(self):
        self.transport = None
        self.other = None
        self.got = bytearray()
        self.events = []
        self.borders = [0]  # the offset at which each write ends
        self.has_flooded = False
        self.contexts = {}

    def begin(self, transport):
        self.transport = transport
        self.contexts["made"] = STEP.get()
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, option, SOCKET_BUFFER_BYTES)

    def write(self, size):
        self.transport.write(CONTENT[self.borders[-1] : self.borders[-1] + size])
        self.borders.append(self.borders[-1] + size)
        self.has_flooded |= size == FLOOD_BYTES

    def write_eof(self):
        self.transport.write_eof()

    def close(self):
        self.transport.close()

    def abort(self):
        self.transport.abort()

    def reset(self):
        self.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.transport.abort()

    def shutdown(self):
        if not (self.is_blocked() or self.other.has_flooded):  # else the buffers decide whether it has ended
            self.transport.get_extra_info("socket").shutdown(socket.SHUT_WR)

    def note(self, what, error):
        # With a flood, timing decides whether the read or the write meets the reset, and each has its own class.
        is_vague = isinstance(error, ConnectionError) and (self.has_flooded or self.other.has_flooded)
        self.events.append((what, "ConnectionError" if is_vague else error and type(error).__name__))

    def seen(self):
        """Return what this end has seen. Of a write that has come in part, the number of bytes is left out."""
        borders = self.other.borders
        return {
            "events": sorted(self.events, key=str),
            "whole writes": bisect.bisect_right(borders, len(self.got)),
            "has a part": len(self.got) not in borders,
            "contexts": dict(self.contexts),
            "is intact": CONTENT.startswith(self.got),
            "is closing": self.transport.is_closing(),
            "is blocked": self.is_blocked(),
        }

    def is_blocked(self):
        return self.transport.get_write_buffer_size() > 0

    def choices(self, rng):
        """Return the lists of calls whose outcome is certain now."""
        if self.has_flooded and self.transport.is_closing():  # asyncio itself fails in calls after such a close
            return [] if not self.is_blocked() else [[("abort",)], [("write", 100)]]
        found = [[(rng.choice(ENDINGS),)], *([call] for call in self.own_calls(rng))]
        is_behind = len(self.got) < self.other.borders[-1]
        if self.other.has_flooded and is_behind:  # a reset would drop the bytes that the other system still holds
            return found
        sizes = [rng.choice(SMALL_SIZES), rng.choice(SMALL_SIZES)]
        if self.other.takes_all():
            sizes.append(rng.choice(MEDIUM_SIZES))
        if not self.has_flooded and not is_behind:
            sizes.append(FLOOD_BYTES)
        found += [[("write", size)] for size in sizes]
        if not self.other.transport.is_closing():  # else only loopback is so fast that the reset comes between
            found.append([("write", sizes[0]), ("write", sizes[1]), (rng.choice(ENDINGS),)])
        return found


class ProtocolEnd(End, asyncio.Protocol):
    """An end that is a protocol. It stays open after the other's end of the stream if it `half_closes`."""

    def __init__(self, half_closes):
        super().__init__()
        self.half_closes = half_closes
        self.is_paused = False
        self.may_write = True

    def connection_made(self, transport):
        self.begin(transport)

    def data_received(self, data):
        self.got += data

    def eof_received(self):
        self.note("eof", None)
        self.contexts["eof"] = STEP.get()
        return self.half_closes

    def connection_lost(self, exc):
        self.note("lost", exc)

    def pause_writing(self):
        self.may_write = False

    def resume_writing(self):
        self.may_write = True

    def toggle_reading(self):
        if ("eof", None) not in self.events:  # asyncio would read the end of the stream a second time
            self.is_paused = not self.is_paused
            (self.transport.pause_reading if self.is_paused else self.transport.resume_reading)()

    def own_calls(self, _rng):
        return [("toggle_reading",)] * 3

    def takes_all(self):
        return not (self.is_paused or self.transport.is_closing())

    def seen(self):
        return super().seen() | {"may write": self.may_write or self.transport.is_closing()}


class BufferedEnd(ProtocolEnd, asyncio.BufferedProtocol):
    """An end that reads into a buffer of its own."""

    def get_buffer(self, _sizehint):
        self.room = bytearray(30_000)
        return self.room

    def buffer_updated(self, nbytes):
        self.got += self.room[:nbytes]


class StreamEnd(End):
    """An end with a reader and a writer. Each call that may wait is a task, of which each sort has one at a time."""

    def __init__(self):
        super().__init__()
        self.tasks = {}
        self.reads_all = False

    def take(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.begin(writer.transport)

    def start(self, sort, name, *values):
        self.tasks[sort] = asyncio.create_task(self.noted(sort, getattr(self, name), *values))

    async def noted(self, sort, function, *values):
        try:
            await function(*values)
            self.note(sort, None)
        except (Exception, asyncio.CancelledError) as error:
            self.note(sort, error)
        del self.tasks[sort]

    def cancel(self, sort):
        self.tasks[sort].cancel()

    async def read(self, size, timeout_s):
        try:
            async with asyncio.timeout(timeout_s):
                self.got += await self.reader.readexactly(size)
        except asyncio.IncompleteReadError as error:
            self.got += error.partial
            raise

    async def read_all(self):
        self.reads_all = True
        try:
            while data := await self.reader.read(1 << 20):
                self.got += data
        finally:
            self.reads_all = False

    async def drain(self, timeout_s):
        async with asyncio.timeout(timeout_s):
            await self.writer.drain()

    async def wait_closed(self):
        await self.writer.wait_closed()

    def own_calls(self, rng):
        timeout_s = rng.choice([None, 0.001])
        starts = [
            ("read", "read", rng.choice(SMALL_SIZES), timeout_s),
            ("read", "read_all"),
            ("drain", "drain", timeout_s),
            ("closed", "wait_closed"),
        ]
        return [("cancel", each[0]) if each[0] in self.tasks else ("start", *each) for each in starts]

    def takes_all(self):
        return self.reads_all and not self.transport.is_closing()


def new_end(kind):
    if kind == "stream":
        return StreamEnd()
    return BufferedEnd(half_closes=True) if kind == "buffered" else ProtocolEnd(half_closes=kind == "half")


KINDS = ("stream", "stream", "protocol", "half", "buffered")


class Program:
    """A server at a port of loopback, and both ends of each of its connections."""

    def __init__(self, port):
        self.port = port
        self.ends = []
        self.events = []
        self.server = None
        self.accepted = asyncio.Queue()
        self.closing = []
        self.forever = None  # the task in `serve_forever` of the newest server

    async def listen(self, kind):
        def accept():
            self.accepted.put_nowait(end := new_end(kind))
            return end

        self.forever = None
        if kind == "stream":
            self.server = await asyncio.start_server(lambda *pair: accept().take(*pair), "127.0.0.1", self.port)
        else:
            self.server = await asyncio.get_running_loop().create_server(accept, "127.0.0.1", self.port)

    async def connect(self, kind):
        client = new_end(kind)
        try:
            if kind == "stream":
                client.take(*await asyncio.open_connection("127.0.0.1", self.port))
            else:
                await asyncio.get_running_loop().create_connection(lambda: client, "127.0.0.1", self.port)
        except ConnectionRefusedError:
            self.events.append("refused")
            return
        served = await self.accepted.get()
        while served.transport is None:  # noqa: ASYNC110
            await asyncio.sleep(0)
        assert served.transport.get_extra_info("peername") == client.transport.get_extra_info("sockname")
        client.other = served
        served.other = client
        self.ends += [client, served]

    async def stop_listening(self):
        self.server.close()
        await self.wait_for_server("wait_closed")

    async def wait_for_server(self, method):
        self.closing.append(asyncio.create_task(getattr(self.server, method)()))
        self.forever = self.closing[-1] if method == "serve_forever" else self.forever
        await asyncio.sleep(0)

    async def cancel_serving(self):
        self.forever.cancel()

    async def take(self, step):
        STEP.set(STEP.get() + 1)
        for name, *values in step.calls:
            if step.end is None:
                await getattr(self, name)(*values)
                continue
            try:
                getattr(self.ends[step.end], name)(*values)
            except (OSError, RuntimeError) as error:
                self.ends[step.end].note(name, error)

    def next_step(self, rng):
        is_over = all(end.transport.is_closing() and not end.is_blocked() for end in self.ends[-2:])
        if self.server is None or (not self.server.is_serving() and rng.random() < 0.3):
            return Step(None, (("listen", rng.choice(KINDS)),))
        if rng.random() < (0.7 if is_over else 0.03):
            return Step(None, (("connect", rng.choice(KINDS)),))
        if self.server.is_serving() and rng.random() < 0.03:
            return Step(None, (("stop_listening",),))
        if self.server.is_serving() and rng.random() < 0.1:
            forever = ("cancel_serving",) if self.forever else ("wait_for_server", "serve_forever")
            return Step(None, (rng.choice([forever, ("wait_for_server", "wait_closed")]),))
        newest = range(len(self.ends))[-2:]
        steps = [Step(index, tuple(calls)) for index in newest for calls in self.ends[index].choices(rng)]
        return rng.choice(steps or [Step(None, ())])

    def seen(self):
        own = {"events": [*self.events], "closed": [task.done() for task in self.closing]}
        return [own | {"is serving": self.server.is_serving()}, *(end.seen() for end in self.ends)]

    async def end(self):
        self.server.close()
        for end in self.ends:
            if end.is_blocked() or not end.transport.is_closing():
                end.abort()
        await asyncio.sleep(0.001)


async def draw(seed, count):
    """Draw and take steps on a loop with a virtual clock. Return each step, with all that was seen after it."""
    rng = random.Random(seed)
    program = Program(7)
    notes = []
    for _ in range(count):
        step = program.next_step(rng)
        await program.take(step)
        await asyncio.sleep(10)
        notes.append((step, program.seen()))
    await program.end()
    return notes


async def follow(notes, port, patience_s):
    """Take the same steps on a real loop, and after each wait until the same is seen. Return the first difference."""
    program = Program(port)
    loop = asyncio.get_running_loop()
    try:
        for number, (step, expected) in enumerate(notes):
            await program.take(step)
            deadline = loop.time() + patience_s
            while True:
                for _ in range(10):  # for what a step sets off without a trace, such as a reset that nobody reads
                    await asyncio.sleep(0)
                if (seen := program.seen()) == expected:
                    break
                if loop.time() > deadline:
                    steps = "\n".join(str(step) for step, _ in notes[: number + 1])
                    pairs = [f"simulated: {a}\nreal:      {b}" for a, b in zip(expected, seen, strict=False) if a != b]
                    return "\n".join([steps, *pairs])
                await asyncio.sleep(0.001)
    finally:
        await program.end()
    return None
