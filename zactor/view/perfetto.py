"""Exports a run for Perfetto: a `Trace` of `TrackEvent` packets, with the field numbers of `perfetto_trace.proto`.

Each node has a track. A message is an instant at its sender and an instant at its handler, with a flow between. A
recording does not know how long a handler took, so only roles, faults and restarts are slices.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from zactor.debug.display.formatting import short_name
from zactor.debug.runs.run import RunFolder
from zactor.message import format_id
from zactor.recording.scan import TIMER

# The field of a Trace.
PACKET = 1
# The fields of a TracePacket.
TIMESTAMP = 8
SEQUENCE = 10
EVENT = 11
DESCRIPTOR = 60
# The fields of a TrackDescriptor.
UUID = 1
TRACK_NAME = 2
PARENT = 5
# The fields of a TrackEvent.
ANNOTATION = 4
TYPE = 9
TRACK = 11
CATEGORY = 22
NAME = 23
FLOW = 47
FLOW_END = 48
# The fields of a DebugAnnotation.
VALUE = 6
KEY = 10
# The values of a TrackEvent's TYPE.
BEGIN = 1
END = 2
INSTANT = 3


def trace(run: RunFolder, span: tuple[int, int]) -> Iterator[bytes]:
    """Yield the Perfetto packets for a run's messages, log lines and spans between the two times of `span`."""
    since_ns, until_ns = span
    tracks = _Tracks(run.note.wall_ns)
    for row in run.messages.sent_between(since_ns, until_ns):
        yield from _message(run, row, tracks)
    for gap in run.gaps:
        yield tracks.event(("missing",), max(run.first_ns, since_ns), INSTANT, _about("gap", gap, {}))
    for line in run.lines:
        if since_ns <= line.at_ns <= until_ns:
            node = line.node if line.node.startswith("@") else run.track(line.node)
            about = _about("log", line.event, line.texts() | {"level": line.level, "message_id": line.message})
            yield tracks.event((node, "log"), line.at_ns, INSTANT, about)
    busy_ns: dict[tuple[str, ...], int] = {}
    for each in run.spans:
        start_ns = max(each.at_ns, since_ns)
        end_ns = min(each.until_ns or run.last_ns, until_ns)
        track: tuple[str, ...] = (each.node, "role" if each.sort in ("lead", "role") else "faults")
        while busy_ns.get(track, 0) > start_ns:  # slices of one track must not overlap
            track += track[-1:]
        if start_ns <= end_ns:
            busy_ns[track] = end_ns
            yield tracks.event(track, start_ns, BEGIN, _about(each.sort, each.text, {}))
            yield tracks.event(track, end_ns, END, b"")


def _message(run: RunFolder, row: int, tracks: _Tracks) -> Iterator[bytes]:
    messages = run.messages
    sender, target, kind = (
        messages.names[each.item(row)] for each in (messages.sender, messages.target, messages.kind)
    )
    source, sink = ((run.lane(each.item(row)),) for each in (messages.sender, messages.target))
    name = short_name(kind)
    number = {"id": format_id(messages.id.item(row))}
    cause = messages.cause.item(row)
    sent_ns = messages.sent.item(row)
    facts = number | {"from": sender, "to": target, "content": messages.text(row)}
    facts["outcome"], facts["ending"] = messages.ending_of(row)
    facts["cause"] = format_id(cause) if cause else ""
    if messages.flags[row] & TIMER:
        yield tracks.event(sink, sent_ns, INSTANT, _about("timer", name, facts))
        return
    flow = 2 * row + 1
    yield tracks.event(source, sent_ns, INSTANT, _about("sent", f"send {name}", facts) + _flow(FLOW, flow))
    if handled_ns := messages.handled.item(row):
        yield tracks.event(sink, handled_ns, INSTANT, _about("handled", name, number) + _flow(FLOW_END, flow))
    if (answer := messages.answer(row)) is not None:
        about = _about("answer", f"answer to {name}", number | {"answer": answer})
        yield tracks.event(sink, messages.answered.item(row), INSTANT, about + _flow(FLOW, flow + 1))
        if settled_ns := messages.settled.item(row):
            yield tracks.event(source, settled_ns, INSTANT, about + _flow(FLOW_END, flow + 1))


class _Tracks:
    """Encodes events, and describes each track before its first event. A track is (node,) or (node, subtrack)."""

    def __init__(self, origin_ns: int) -> None:
        self._origin_ns = origin_ns
        self._numbers: dict[tuple[str, ...], int] = {}

    def event(self, track: tuple[str, ...], at_ns: int, kind: int, about: bytes) -> bytes:
        described = self._describe(track[:1]) + self._describe(track)
        event = _number(TYPE, kind) + _number(TRACK, self._numbers[track]) + about
        return described + _packet(_number(TIMESTAMP, max(0, at_ns - self._origin_ns)) + _bytes(EVENT, event))

    def _describe(self, track: tuple[str, ...]) -> bytes:
        if track in self._numbers:
            return b""
        number = self._numbers[track] = len(self._numbers) + 1
        parent = _number(PARENT, self._numbers[track[:1]]) if track[1:] else b""
        return _packet(_bytes(DESCRIPTOR, _number(UUID, number) + _text(TRACK_NAME, track[-1]) + parent))


def _about(category: str, name: str, facts: Mapping[str, str]) -> bytes:
    notes = [_bytes(ANNOTATION, _text(KEY, key) + _text(VALUE, value)) for key, value in facts.items() if value]
    return b"".join([_text(CATEGORY, category), _text(NAME, name), *notes])


def _packet(content: bytes) -> bytes:
    return _bytes(PACKET, _number(SEQUENCE, 1) + content)


# --- the three wire types of Protocol Buffers that a trace needs
def _number(field: int, value: int) -> bytes:
    return _varint(field << 3) + _varint(value)


def _flow(field: int, value: int) -> bytes:
    return _varint(field << 3 | 1) + value.to_bytes(8, "little")


def _bytes(field: int, value: bytes) -> bytes:
    return _varint(field << 3 | 2) + _varint(len(value)) + value


def _text(field: int, value: str) -> bytes:
    return _bytes(field, value.encode(errors="backslashreplace"))


def _varint(value: int) -> bytes:
    return value.to_bytes() if value < 128 else (value & 127 | 128).to_bytes() + _varint(value >> 7)
