"""Message formats ("dialects") of programs that know ZeroMQ and not zactor: how each one writes requests and answers.
Pure.

There are Majordomo 0.1 (RFC 7/MDP) and 0.2 (RFC 18/MDP), which has two dialects, and plain requests. A message begins
with an envelope (RFC 28/REQREP), which goes back with the answer: REQ sockets and proxies see by it whose answer that
is. `learn` finds the dialect by the frames behind the envelope. In each dialect a request is for a service, and its
last frames are the body.

A worker is given a `tag` with each request, which comes back with the answer. Only a frame that equals the header of a
protocol chooses that protocol: all else is a plain request, or an answer with a tag.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

Frames = Sequence[bytes]

READY = b"READY"
"""The first message of a plain worker, sent once for each request that the worker can take at a time.

Source: the ZeroMQ guide, chapter 3."""

ERROR = b"!error"
"""The first frame of an answer that is an error, from the balancer or from a worker. Its name and its text follow."""

MMI = "mmi."
"""The prefix of services that the balancer offers itself (8/MMI)."""


Request = tuple[str, Frames]
"""The service that a client asks for, and the body."""


class ClientDialect:
    """A plain client. Its requests are for the one service that plain workers offer."""

    has_errors = True
    """Whether a client can tell an error from an answer."""

    def request(self, said: Frames) -> Request | None:
        """Read a request. Return None if it is none in this dialect."""
        return "", said

    def answer(self, service: str, body: Frames) -> Frames:  # noqa: ARG002 - others repeat it
        """Return the frames of a whole answer."""
        return body

    def part(self, service: str, body: Frames) -> Frames | None:  # noqa: ARG002
        """Return the frames of a part of an answer, or None if the client takes answers only whole."""
        return None


class OldClient(ClientDialect):
    """A client of Majordomo 0.1."""

    header = b"MDPC01"
    has_errors = False

    def request(self, said: Frames) -> Request | None:
        """Read header, service, body."""
        return (_text(said[1]), said[2:]) if len(said) > 2 else None

    def answer(self, service: str, body: Frames) -> Frames:
        """Write header, service, body."""
        return [self.header, service.encode(), *body]


class NewClient(ClientDialect):
    """A client of Majordomo 0.2."""

    header = b"MDPC02"
    has_errors = False
    asks, partial, final = b"\1", b"\2", b"\3"

    def request(self, said: Frames) -> Request | None:
        """Read header, command, service, body."""
        return (_text(said[2]), said[3:]) if len(said) > 3 and said[1] == self.asks else None

    def _say(self, command: bytes, service: str, body: Frames) -> Frames:
        return [self.header, command, service.encode(), *body]

    def answer(self, service: str, body: Frames) -> Frames:
        """Write header, the command of a last part, service, body."""
        return self._say(self.final, service, body)

    def part(self, service: str, body: Frames) -> Frames | None:
        """Write header, the command of a part that others follow, service, body."""
        return self._say(self.partial, service, body)


class MajortomoClient(NewClient):
    """A client of Majordomo 0.2 as Python's `majortomo` speaks it: with workers' commands, no service in answers."""

    asks, partial, final = b"\2", b"\3", b"\4"

    def _say(self, command: bytes, service: str, body: Frames) -> Frames:  # noqa: ARG002
        return [self.header, command, *body]


class Said(Enum):
    """Kinds of messages that a worker sends."""

    READY = "ready"
    PART = "part"
    ANSWER = "answer"
    HEARTBEAT = "heartbeat"
    GOODBYE = "goodbye"


Told = tuple[Said, bytes, Frames]
"""The kind of a worker's message, the tag of the request, and the body. The body of `READY` names the service."""


class WorkerDialect:
    """A plain worker. It sends `READY`, gets a tag and a request, and returns the tag with the answer."""

    wants: int | None = None
    """The number of requests that it takes at a time. None: as many as it has sent `READY`."""

    heartbeat: Frames = ()
    """A heartbeat that the worker needs now and then, or it believes that the balancer is gone. Empty: none is
    needed."""

    goodbye: Frames = ()
    """A message that makes the worker reconnect and send `READY`. Empty: there is none."""

    def told(self, said: Frames) -> Told | None:
        """Read a message. Return None if it is none in this dialect."""
        if len(said) > 1:
            return Said.ANSWER, said[0], said[1:]
        return (Said.READY, b"", (b"",)) if said[0] == READY else None

    def request(self, tag: bytes, body: Frames) -> Frames:
        """Return the frames of a request."""
        return [tag, *body]


class ReqWorker(WorkerDialect):
    """A plain worker with a REQ socket, which adds an envelope: an empty frame also follows the tag."""

    def told(self, said: Frames) -> Told | None:
        """Read `READY`; or tag, empty frame, answer."""
        if len(said) > 2:
            return Said.ANSWER, said[0], said[2:]
        return super().told(said) if len(said) == 1 else None

    def request(self, tag: bytes, body: Frames) -> Frames:
        """Write tag, empty frame, body."""
        return [tag, b"", *body]


class NewWorker(WorkerDialect):
    """A worker of Majordomo 0.2, which takes one request at a time."""

    header = b"MDPW02"
    commands: tuple[Said | None, ...] = (
        Said.READY, None, Said.PART, Said.ANSWER, Said.HEARTBEAT, Said.GOODBYE,
    )  # fmt: skip
    """Commands by their numbers, which begin at 1. The second one is the balancer's, with a request."""

    wants = 1

    def __init__(self) -> None:
        self.heartbeat = self._say(Said.HEARTBEAT)
        self.goodbye = self._say(Said.GOODBYE)

    def _say(self, what: Said | None) -> Frames:
        return self.header, bytes([self.commands.index(what) + 1])

    def told(self, said: Frames) -> Told | None:
        """Read header, command; then a service, or tag, empty frame and body."""
        if len(said) < 2 or len(said[1]) != 1 or not 0 < said[1][0] <= len(self.commands):
            return None
        what = self.commands[said[1][0] - 1]
        if what is Said.READY:
            return (what, b"", said[2:3]) if len(said) == 3 else None
        if what in (Said.PART, Said.ANSWER):
            return (what, said[2], said[4:]) if len(said) > 4 and not said[3] else None
        return None if what is None else (what, b"", ())

    def request(self, tag: bytes, body: Frames) -> Frames:
        """Write tag, empty frame, body."""
        return [*self._say(None), tag, b"", *body]


class OldWorker(NewWorker):
    """A worker of Majordomo 0.1."""

    header = b"MDPW01"
    commands = (Said.READY, None, Said.ANSWER, Said.HEARTBEAT, Said.GOODBYE)


def _text(name: bytes) -> str:
    return name.decode(errors="replace")


PLAIN, MAJORTOMO, BARE, REQ = ClientDialect(), MajortomoClient(), WorkerDialect(), ReqWorker()
MAJORDOMO: dict[bytes, ClientDialect | WorkerDialect] = {
    each.header: each for each in (OldClient(), NewClient(), OldWorker(), NewWorker())
}
FAMILY = b"MDP"
"""The beginning of all headers. A longer frame is not hashed unless it begins so."""


def envelope_size(frames: Frames) -> int:
    """Return the number of frames in a message's envelope: all up to the first empty one. 0: it has none, as a
    DEALER's.

    Majordomo 0.2 leaves the empty one out, so its header ends an envelope, too.
    """
    for place, frame in enumerate(frames):
        if not frame:
            return place + 1 if place + 1 < len(frames) else 0  # the last frame is a body that is empty
        if frame[:3] == FAMILY and frame in MAJORDOMO:
            return place
    return 0


def learn(said: Frames, *, has_envelope: bool, tag_start: bytes | None = None) -> ClientDialect | WorkerDialect:
    """Find the dialect of the frames behind an envelope.

    An answer of a plain worker differs from a plain request only by its tag, which begins with `tag_start`.
    """
    header = said[0]
    if header[:3] == FAMILY and header in MAJORDOMO:
        return MAJORTOMO if header == NewClient.header and MAJORTOMO.asks in said[1:2] else MAJORDOMO[header]
    if (len(said) == 1 and header == READY) or (tag_start and header.startswith(tag_start)):
        return REQ if has_envelope else BARE
    return PLAIN


Client = ClientDialect  # the former name, which programs may import
Worker = WorkerDialect  # the former name, which programs may import
