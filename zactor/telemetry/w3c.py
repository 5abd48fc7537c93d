"""Reads the headers of W3C Trace Context (https://www.w3.org/TR/trace-context-2/) into a *trace context*. Pure.

A trace context is one `bytes` value, which is the same in a mailbox, on the wire and on disk:

    trace id (16) | span id (8) | flags (1) | tracestate, in ASCII (0 to 512)

None stands for no context. Bytes need no encoder, and can be the key of a cache.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable

SPAN_ID_AT = 16
FLAGS_AT = 24
STATE_AT = 25

SAMPLED = 1
RANDOM = 2
"""The flags that the standard defines. Other bits are not passed on."""

STATE_LENGTH_MAX = 512
"""The standard asks to pass on at least so many characters of a tracestate. Each message carries them."""

MEMBERS_MAX = 32
LONG_MEMBER = 128
"""The members above this length are the first to go when a tracestate is cut."""

TRACE_SIZE_MAX = STATE_AT + STATE_LENGTH_MAX

_PARENT = re.compile(
    rb"[ \t]*(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?[ \t]*"
)
_MEMBER = re.compile(rb"[a-z0-9][a-z0-9_*/@-]{0,255}=[\x20-\x2b\x2d-\x3c\x3e-\x7e]{1,256}")
_TRACE_ID = re.compile(r"(?:[0-9a-f]{2}-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?")


def parse(traceparent: bytes, tracestate: bytes = b"") -> bytes | None:
    """Return the context in two headers, or None if `traceparent` is malformed. A malformed state is left out."""
    found = _PARENT.fullmatch(traceparent)
    if found is None:
        return None
    version, trace_id, span_id, flags, further = found.groups()
    if further is not None and version == b"00":  # only later versions may have more fields
        return None
    head = bytes.fromhex((trace_id + span_id).decode()) + bytes((int(flags, 16) & (SAMPLED | RANDOM),))
    return head + checked_state(tracestate) if tracestate else head


def in_headers(headers: Iterable[tuple[bytes, bytes]]) -> bytes | None:
    """Return the context in the header lines of a request, whose names are in lower case."""
    parents = []
    states = []
    for name, value in headers:
        if name == b"traceparent":
            parents.append(value)
        elif name == b"tracestate":
            states.append(value)
    return parse(parents[0], b",".join(states)) if len(parents) == 1 else None


@functools.lru_cache(maxsize=64)
def checked_state(tracestate: bytes) -> bytes:
    """Return a tracestate without blanks and repeated keys, cut to `STATE_LENGTH_MAX`. An invalid one becomes empty."""
    written = [member for each in tracestate.split(b",") if (member := each.strip(b" \t"))]
    if len(written) > MEMBERS_MAX or not all(map(_MEMBER.fullmatch, written)):
        return b""
    by_key: dict[bytes, bytes] = {}
    for member in written:
        key, _, _ = member.partition(b"=")
        by_key.setdefault(key, member)  # the leftmost is the newest
    members = list(by_key.values())
    while len(state := b",".join(members)) > STATE_LENGTH_MAX:
        long_members = [each for each in members if len(each) > LONG_MEMBER]
        members.remove((long_members or members)[-1])
    return state


def state_members(tracestate: bytes) -> dict[str, str]:
    """Return a tracestate by key. It may come from a process that is not trusted."""
    members = (each.partition("=") for each in checked_state(tracestate).decode().split(",") if each)
    return {key: value for key, _, value in members}


def is_sampled(trace: bytes) -> bool:
    """Return whether the span of a context is recorded."""
    return bool(trace[FLAGS_AT] & SAMPLED)


def is_same_trace(one: bytes, other: bytes) -> bool:
    """Return whether two contexts have the same trace id."""
    return one[:SPAN_ID_AT] == other[:SPAN_ID_AT]


def log_fields(trace: bytes) -> dict[str, str]:
    """Return the ids of a context, under the names that OpenTelemetry gives them in logs."""
    return {"trace_id": trace[:SPAN_ID_AT].hex(), "span_id": trace[SPAN_ID_AT:FLAGS_AT].hex()}


def trace_id_in(word: str) -> str | None:
    """Return the trace id that a user has given, alone or as a whole `traceparent`. None: the word is neither."""
    found = _TRACE_ID.fullmatch(word.lower())
    return None if found is None else found[1]
