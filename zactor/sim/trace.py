"""The trace of a run: a hash over all inputs and effects of its actors, in their order.

Two runs of the same seed have the same trace, with any PYTHONHASHSEED and any version of Python. If they differ, an
actor got an input that the simulator does not control.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Any

import msgspec

from zactor.message import encode
from zactor.values.input.words import lenient

_encode = lenient(msgspec.msgpack.Encoder(enc_hook=repr, order="deterministic").encode)

PASS, TIMER, DISK, LOG, FAULT, BOOK, MAIL = range(7)

UNSTABLE = frozenset({"traceback", "root_id"})
"""The fields of log events that are not hashed, since they differ between versions of Python or of zactor."""

UNHASHED = frozenset({"handler_unfinished"})
"""The warnings that earlier versions do not log. With these in the hash, their failure files would seem changed."""


def traced(value: Any) -> bytes:
    """Return the bytes by which `Trace.value` hashes a value, for an event that many processes have alike."""
    return _encode(value)


class Trace:
    """Hashes the events of a simulated run, each with its time and the number of its process.

    `add` takes a tuple of integers and bytes: (time, number, frame) for an arrival, and (time, number, kind, count)
    for a timer or a pass.
    """

    def __init__(self) -> None:
        self._hash = hashlib.blake2b(digest_size=16)
        self._parts: list[int | bytes] = []  # not hashed yet: see `digest`
        self.add = self._parts.extend

    def value(self, now_ns: int, number: int, kind: int, value: Any) -> None:
        """Add an event with any encodable value to the hash, such as a disk operation."""
        self.add((now_ns, number, kind, 0, _encode(value)))

    def log(self, now_ns: int, number: int, event: str, node: str, fields: Mapping[str, Any]) -> None:
        """Add a log event to the hash, except a library's event, which may have the real time."""
        if "logger" in fields or event in UNHASHED:
            return
        if not UNSTABLE.isdisjoint(fields):
            fields = {name: value for name, value in fields.items() if name not in UNSTABLE}
        if event == "handler_failed" and isinstance(text := fields.get("message"), str):
            # The `repr` of an undecoded body has a memory address, which differs between runs.
            fields = {**fields, "message": re.sub(" at 0x[0-9a-f]+", "", text)}
            if fields.get("where") in ("in_thread", "call"):  # a seed keeps the hash that earlier versions gave it
                fields["where"] = "on_disk_failed"
        self.value(now_ns, number, LOG, (event, node, fields))

    def mail(self, now_ns: int, number: int, message_id: int, message: Any) -> None:
        """Add a local message to the hash. A message that cannot be encoded counts by its type."""
        try:
            body = encode(message)
        except Exception:
            body = type(message).__qualname__.encode()
        self.add((now_ns, number, MAIL, message_id, body))

    def hexdigest(self) -> str:
        """Return the hash so far."""
        self.digest()
        return self._hash.hexdigest()

    def digest(self) -> None:
        """Feed the events that were added since the last call into the hash. `hexdigest` returns the hash.

        Batches cost less, so call this only now and then.
        """
        self._hash.update(_encode(self._parts))
        self._parts.clear()
