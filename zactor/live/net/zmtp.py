"""The wire format of ZeroMQ, ZMTP 3.1 (RFC 37), for DEALER and ROUTER without encryption. Pure: bytes in, bytes out.

Each side sends a greeting of 64 bytes, and then the command READY with its socket type and identity. Messages follow.
Each part of a message is a frame: a byte of flags, a size of one or eight bytes, and the content.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence

MORE = 1
LONG = 2
COMMAND = 4
"""The flags of a frame."""

# The signature of ten bytes, the version 3.1, and the mechanism NULL.
GREETING = (b"\xff" + bytes(7) + b"\x01\x7f\x03\x01NULL").ljust(64, b"\0")
MECHANISM = slice(12, 32)

DEALER = b"DEALER"
ROUTER = b"ROUTER"
PARTNERS = {DEALER: (b"REP", DEALER, ROUTER), ROUTER: (b"REQ", DEALER, ROUTER)}
"""The socket types that may connect to a DEALER and to a ROUTER."""

COMMAND_SIZE_MAX = 1 << 16
IDENTITY_SIZE_MAX = 255
CONTEXT_SIZE_MAX = 16

_short = struct.Struct("BB")
_long = struct.Struct(">BQ")


class Broken(Exception):
    """The peer violates ZMTP. The arguments are a short reason for counting, and a description."""


def header(size: int, flags: int = 0) -> bytes:
    """Return the bytes before the content of a frame."""
    return _short.pack(flags, size) if size < 256 else _long.pack(flags | LONG, size)


def message(parts: Sequence[bytes]) -> list[bytes]:
    """Return the headers and parts of a message as pieces to send. The parts are not copied."""
    pieces = [piece for part in parts[:-1] for piece in (header(len(part), MORE), part)]
    return [*pieces, header(len(parts[-1])), parts[-1]]


def command(name: bytes, content: bytes) -> bytes:
    """Encode a ZMTP command, such as READY or PONG, as a frame."""
    body = bytes([len(name)]) + name + content
    return header(len(body), COMMAND) + body


def opening(kind: bytes, identity: bytes = b"") -> bytes:
    """Return the first bytes that a socket of type `kind` sends: the greeting and the command READY."""
    properties = {b"Socket-Type": kind, b"Identity": identity}
    packed = (bytes([len(name)]) + name + len(value).to_bytes(4) + value for name, value in properties.items())
    return GREETING + command(b"READY", b"".join(packed))


class Decoder:
    """Turns the bytes that a socket of type `kind` receives into messages.

    `size_max` limits the bytes of a part, and must be 255 or more. Parts of a message beyond `parts_max` are dropped.
    """

    def __init__(self, kind: bytes, size_max: int, parts_max: int) -> None:
        self._kind = kind
        self._size_max = size_max
        self._parts_max = parts_max
        self.identity: bytes | None = None  # of the other side, from its READY on
        self.partner = b""  # the peer's socket type, from its READY
        self.has_lost_parts = False  # a message had more than `parts_max`
        self.pong = b""  # the answer to its last PING, which the caller sends and clears
        self.missing = 0  # the bytes that the current frame still lacks
        self._is_greeted = False
        self._is_between = False  # the last bytes ended with a whole message
        self._rest = b""  # the start of the greeting, or of a header
        self._flags = self._size = 0
        self._pieces: list[bytes] = []
        self._parts: list[bytes] = []

    @property
    def held_bytes(self) -> int:
        """The number of bytes that have come of the incomplete message."""
        return sum(map(len, self._parts)) + (self._size - self.missing if self.missing else 0)

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Take the next bytes, and return the messages that they complete. Raises `Broken`."""
        if self._is_between and len(data) > 1 and not data[0] and data[1] == len(data) - 2:
            return [[data[2:]]]  # one short message, as most asks and answers are
        self._is_between = False
        messages: list[list[bytes]] = []
        at = 0
        if self.missing:
            at = min(self.missing, len(data))
            self.missing -= at
            self._pieces.append(data[:at])
            if self.missing:
                return messages
            self._frame(self._flags, b"".join(self._pieces), messages)
            self._pieces = []
        elif self._rest:
            data = self._rest + data
        if not self._is_greeted:
            at = self._greeting(data)
        end = len(data)
        while end - at > 1 and self._is_greeted:
            form = _long if data[at] & LONG else _short
            start = at + form.size
            if start > end:
                break
            flags, size = form.unpack_from(data, at)
            if flags & COMMAND or size > self._size_max or self.identity is None:
                self._check(flags, size)
            at = start + size
            if at > end:
                self._flags = flags
                self._size = size
                self._pieces = [data[start:]]
                self.missing = at - end
            elif flags & (MORE | COMMAND) or self._parts:
                self._frame(flags, data[start:at], messages)
            else:
                messages.append([data[start:at]])
        self._rest = data[at:]  # empty while `missing` is set, since `at` then lies beyond the end
        self._is_between = at == end and not self._parts and self.identity is not None
        return messages

    def _greeting(self, data: bytes) -> int:
        """Check the greeting as far as it has come. Return its size once it is complete, else 0."""
        # A byte that has not come yet gives an empty slice, which is `in` any bytes.
        if data[:1] not in b"\xff" or data[9:10] not in b"\x7f" or (len(data) > 10 and data[10] < 3):
            raise Broken("no handshake", "the peer does not speak ZMTP 3; use ZeroMQ 4 or newer")
        if len(data) < len(GREETING):
            return 0
        if data[MECHANISM] != GREETING[MECHANISM]:
            raise Broken("needless key", "the peer uses a key or a password, but ipc sockets support neither")
        self._is_greeted = True
        return len(GREETING)

    def _check(self, flags: int, size: int) -> None:
        if self.identity is None and not flags & COMMAND:
            raise Broken("no handshake", "the peer sent a message before its READY command")
        most = COMMAND_SIZE_MAX if flags & COMMAND else self._size_max
        if size > most:
            raise Broken("too large", f"the peer announced {size:,} bytes; the limit is {most:,}")

    def _frame(self, flags: int, content: bytes, messages: list[list[bytes]]) -> None:
        if flags & COMMAND:
            self._command(content)
            return
        if len(self._parts) < self._parts_max:
            self._parts.append(content)
        else:
            self.has_lost_parts = True
        if not flags & MORE:
            messages.append(self._parts)
            self._parts = []

    def _command(self, body: bytes) -> None:
        name, at = _field(body, 0, 1)
        if self.identity is not None:
            if name == b"PING":  # two bytes of a time come first
                self.pong = command(b"PONG", body[at + 2 : at + 2 + CONTEXT_SIZE_MAX])
            return
        if name != b"READY":
            raise Broken("no handshake", f"the peer sent {name[:20]!r} instead of READY")
        properties = {}
        while at < len(body):
            key, at = _field(body, at, 1)
            properties[key.lower()], at = _field(body, at, 4)
        kind = properties.get(b"socket-type", b"")
        identity = properties.get(b"identity", b"")
        if kind not in PARTNERS[self._kind]:
            raise Broken("no handshake", f"the peer's socket type {kind[:20]!r} cannot talk to a {self._kind.decode()}")
        if len(identity) > IDENTITY_SIZE_MAX:
            raise Broken("no handshake", f"the peer's identity has more than {IDENTITY_SIZE_MAX} bytes")
        self.identity = identity
        self.partner = kind


def _field(body: bytes, at: int, width: int) -> tuple[bytes, int]:
    """Read a field of a command: a size of `width` bytes at `at`, then the content. Return the content and its end."""
    end = at + width + int.from_bytes(body[at : at + width])
    if end > len(body):
        raise Broken("no handshake", "the peer sent a truncated ZMTP command")
    return body[at + width : end], end
