"""Traces a message over all processes of a run: a tree of causes and effects, from their recordings.

Every message knows its root, the message with which it all began, and its cause, the one that was being handled when
it was sent (`zactor.message.Envelope`). So all that belongs together is found by one number; of a recording no more
is read than has it. Times are those of the hybrid logical clock, in which no effect comes before its cause.
"""

from __future__ import annotations

import contextlib
import functools
from collections import deque
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.attempts import is_of_copies, join_attempts, place_stored, unwrap_hop
from zactor.debug.blame import batch_size, is_in_hook
from zactor.debug.coverage import HEAD_INCARNATION, RecordedTimes
from zactor.debug.formatting import Contents, short_name
from zactor.debug.hops import Hop as Hop
from zactor.debug.hops import gather, hop_of, turn_time
from zactor.debug.mailboxes import AHEAD_MAX as AHEAD_MAX
from zactor.debug.mailboxes import follow
from zactor.debug.where import WhereCondition, check_fields, paths_in
from zactor.errors import UserError
from zactor.message import SEQUENCE_BITS, encode, format_id, parse_id
from zactor.recording.entities import HANDLED
from zactor.recording.extract import TIMER_FIELDS
from zactor.recording.file import (
    ACTOR,
    HEAD,
    HEAD_ABOUT,
    HEAD_PROCESS,
    INPUT,
    INPUT_TAG,
    INPUT_VALUES,
    KIND,
    SETTLED,
    SETTLED_ROWS,
    STAMP,
    TURN,
    EntrySearch,
    NothingRecorded,
    read,
)
from zactor.recording.scan import RecordingFacts
from zactor.values.event_names import own_name

MESSAGES_MAX = 10_000
"""Messages of a tree that are shown; nobody reads more."""

CAUSES_MAX = 20
"""Causes that are shown of a message in a tree that is too large: the last that led to it. A timer that is set again
each time makes such a tree, since all that it begins has one root."""


RUN_BITS = 16
"""Messages that were sent in one go are recorded with the first id alone. They are fewer than 2 ** 16."""


class Traces:
    """The recordings of a run, and what is wrong with those that cannot be read; the logs are beside them.

    `is_running`: the run goes on, so a message that was not handled may still be.
    """

    def __init__(self, recordings: list[Path], *, is_running: bool = False) -> None:
        self.times = RecordedTimes(recordings)
        self._is_running = is_running
        self.problems: list[str] = []
        self.left_out = 0
        """Messages of the last tree that are not in it."""
        self.known_as: dict[int, int] = {}
        """For each attempt of a router in the last tree, the id of its message. Only that one is in the tree."""
        self.folder = recordings[0].parent
        self._heads: list[tuple[Path, list[Any]]] = []
        for path in sorted(recordings):
            try:
                self._heads.append((path, read(path, head_only=True).head))
            except NothingRecorded:
                continue
            except UserError as problem:
                self.problems.append(str(problem))

    def _files(self) -> Iterator[EntrySearch]:
        """Each recording, one after the other: together they may be larger than the memory."""
        for path, _ in self._heads:
            yield EntrySearch(path)

    def instances(self) -> Iterator[dict[str, Any]]:
        """The nodes that were recorded, as their processes were told of them."""
        for _, head in self._heads:
            yield from head[HEAD_ABOUT]["instances"]

    def process_of(self, actor: str) -> str:
        """The process of an actor or of its parent, or "" if that is not recorded."""
        while actor and actor not in self._processes:
            actor = actor.rpartition("/")[0]
        return self._processes.get(actor, "")

    @functools.cached_property
    def _processes(self) -> dict[str, str]:
        return {each["name"]: head[HEAD_PROCESS] for _, head in self._heads for each in head[HEAD_ABOUT]["instances"]}

    @functools.cached_property
    def contents(self) -> Contents:
        """The layouts of the messages. Later heads of a file also have those of children."""
        contents = Contents()
        for file in self._files():
            for entry in (file.head, *(entry for _, entry in file.find(encode("instances")) if entry[KIND] == HEAD)):
                with contextlib.suppress(msgspec.MsgspecError):  # damaged: its messages have no names of fields
                    contents.add(msgspec.convert(entry[HEAD_ABOUT], RecordingFacts))
        return contents

    def root_of(self, number: int) -> int | None:
        """The message with which it began that led to this one; None when it is in no recording."""
        if number >> SEQUENCE_BITS == 0:
            return None  # no process has the number 0; and its bytes would be too few to look for
        for needle in _needles_around(number):
            for file in self._files():
                for _, entry in file.find(needle):
                    hops: dict[int, Hop] = {}
                    gather(hops, entry, None, file.head[HEAD_PROCESS])
                    for hop in hops.values():
                        if hop.wire and number in (hop.id, hop.cause, hop.root):
                            return hop.root
        for path in sorted(self.folder.glob("*.jsonl")):  # a dead letter that has left no process
            for event in events_with(path.read_bytes(), f'"id":"{format_id(number)}"'.encode()):
                if own_name(event) == "dead_letter" and "root" in event:
                    return parse_id(event["root"])
        return None

    def last_of(self, name: str, conditions: Sequence[WhereCondition] = ()) -> int | None:
        """The id of the last message of a type, by its wire name or the end of it; None when there is none.

        With `conditions`, the last one whose fields fit them. Raises `UserError` for a field that none of them has.
        """
        paths = self.contents.paths(name) if conditions else set()
        if paths:  # a field within a dict is not in the layout
            check_fields([each for each in conditions if "." not in each.field], paths, f"{name} has no")
        found: Hop | None = None
        for hop in self._last_hops(name, conditions, paths):
            if found is None or (hop.handled_ns or hop.sent_ns or 0) >= (found.handled_ns or found.sent_ns or 0):
                found = hop
        if found is None and paths:
            check_fields(conditions, paths, f"{name} has no")
        return None if found is None else found.id

    def requests_of(self, address: str) -> list[tuple[int, int]]:
        """The root of each request that has reached an entity, with its first message there; the oldest first."""
        found: list[tuple[int, int, int, int]] = []
        for file in self._files():
            for _, entry in file.find(encode(address)):
                if entry[KIND] == INPUT and entry[ACTOR] == address and entry[INPUT_TAG] in (HANDLED, "timer"):
                    _, root, _, wire, _, number = entry[INPUT_VALUES][:TIMER_FIELDS]
                    found += [(entry[TURN][STAMP], len(found), root, number)] * bool(wire)
        first: dict[int, int] = {}
        for _, _, root, number in sorted(found):
            first.setdefault(root, number)
        return list(first.items())

    def causes(self, root: int) -> dict[int, int]:
        """The cause of each message of one root, by its id."""
        return {hop.id: hop.cause for hop in self._of_root(root)}

    def _of_root(self, root: int) -> Iterator[Hop]:
        for file in self._files():
            for _, entry in file.find(_needle(root)):
                hops: dict[int, Hop] = {}
                gather(hops, entry, root, file.head[HEAD_PROCESS])
                yield from (hop for hop in hops.values() if hop.wire)

    def tree(self, root: int, number: int = 0) -> dict[int, Hop]:
        """All messages of one root by their ids, with their effects, in the order in which they were sent.

        When there are more than `MESSAGES_MAX`: what led to the message `number`, and what came of it.
        """
        hops, self.left_out = self._gathered(root, None), 0
        if len(hops) > MESSAGES_MAX:
            wanted, oldest, earlier = self._around(root, number or root)
            hops = self._gathered(root, wanted)
            if oldest in hops:
                hops[oldest].earlier = earlier
        self._lost(hops, root)
        sharded = {each["name"] for each in self.instances() if "sharding" in each}
        for hop in list(hops.values()) if sharded else ():
            if hop.id not in (root, number) and any(is_of_copies(name, sharded) for name in (hop.sender, hop.target)):
                del hops[hop.id]
        self.known_as = join_attempts(hops)
        place_stored(hops, root)
        _attach(hops, root, self.known_as.get(number, number) or root)
        return hops

    def _gathered(self, root: int, wanted: Container[int] | None) -> dict[int, Hop]:
        """The messages of a root: those that are wanted, or all up to one more than may be."""
        hops: dict[int, Hop] = {}
        for file in self._files():
            places: list[tuple[int, int]] = []
            for place, entry in file.find(_needle(root)):
                if gather(hops, entry, root, file.head[HEAD_PROCESS], wanted) and (not places or places[-1] != place):
                    places.append(place)
                if wanted is None and len(hops) > MESSAGES_MAX:
                    return hops
            waiting, has_ended = follow(file, places, hops)
            is_newest = file.head[HEAD_INCARNATION] == self.times.last_incarnation(file.head[HEAD_PROCESS])
            for hop in waiting:
                if not has_ended:
                    hop.remark = "it waited long in a mailbox, and was not followed further"
                elif self._is_running and is_newest:
                    hop.remark = "not handled so far: it has reached the mailbox"
                else:
                    hop.lost = hop.lost or "it was still waiting when the recording ended"
            self._settle(file, hops)
        return hops

    def _around(self, root: int, number: int) -> tuple[set[int], int, int]:
        """The ids of a message, of the last that led to it, and of the first that came of it, with their root.

        Also the oldest of those causes, and its `Hop.earlier`.
        """
        timers: dict[int, tuple[str, str]] = {}
        causes: dict[int, int] = {}
        for hop in self._of_root(root):
            causes[hop.id] = hop.cause
            if hop.is_timer:
                timers[hop.id] = hop.wire, hop.target
        effects: dict[int, list[int]] = {}
        for effect in sorted(causes):
            effects.setdefault(causes[effect], []).append(effect)
        found, cause = {root, number}, number
        while len(found) < CAUSES_MAX and (cause := causes.get(cause, 0)) and cause not in found:
            found.add(cause)
        oldest, earlier = cause, 0
        while oldest in timers and (cause := causes[cause]) != root and timers.get(cause) == timers[oldest]:
            earlier += 1
        waiting = deque([number])
        while waiting and len(found) < MESSAGES_MAX:
            below = effects.get(waiting.popleft(), [])
            waiting += below
            found.update(below[: MESSAGES_MAX - len(found)])
        self.left_out = len(causes.keys() - found)
        return found, oldest, earlier

    def _lost(self, hops: dict[int, Hop], root: int) -> None:
        """Mark messages that were lost or whose handlers failed, by the logs, or that left and did not arrive."""
        for path in sorted(self.folder.glob("*.jsonl")):
            content = path.read_bytes()
            for event in events_with(content, f'"root":"{format_id(root)}"'.encode()):
                if own_name(event) != "dead_letter" or "target" not in event:
                    continue  # an actor's own
                number, cause = parse_id(event["id"]), parse_id(event["cause"]) if event["cause"] else 0
                hop = hop_of(hops, number, cause, root, event["message"], event["sender"], event["target"])
                hop.lost = event["reason"]
                hop.sent_ns = hop.sent_ns or _time(event["hlc"])
            for event in own_events(content, "handler_failed"):
                _mark_failure(hops, event)
            for event in own_events(content, "handler_cut_off"):
                for hop in _named_by(hops, event, [event.get("message_id")]):
                    hop.lost = "a stop has cut off its handler"
            for event in own_events(content, "refused"):
                for hop in _named_by(hops, event, [event.get("message_id")]):
                    hop.refusal = "" if hop.is_ask and not hop.is_kept else str(event.get("error"))
        for hop in _with_copies(hops):
            process = self.process_of(hop.target)
            if hop.wire and not hop.came and process and hop.attempts is None and not hop.lost:
                self._mark_missing(hop, process)
            if hop.is_kept and hop.attempts is None and (hop.lost or not hop.came):
                hop.lost = hop.failure = ""
                hop.came = False

    def _mark_missing(self, hop: Hop, process: str) -> None:
        """Mark a message that the recordings of its target do not have."""
        if (hop.sent_ns or 0) < self.times.whole_since_ns(process):
            hop.remark = f"not known: {process} has no recording of that time any more"
        elif self._is_running and self.times.restarted_ns(process) <= (hop.sent_ns or 0):
            hop.remark = "not seen to arrive so far"
        else:
            hop.lost = "it was not seen to arrive"

    def _last_hops(self, name: str, conditions: Sequence[WhereCondition], paths: set[str]) -> Iterator[Hop]:
        """The fitting messages of a type in the last record that has any, of each file.

        Fields within fields that are looked for, and are met on the way, are added to `paths`.
        """
        is_deep = any(each.field not in paths for each in conditions)

        def fits(hop: Hop) -> bool:
            if not conditions:
                return True
            values = self.contents.values(hop.wire + hop.mark, hop.encoded_body())
            if is_deep:
                paths.update(paths_in(values))
            return all(each.holds(values) for each in conditions)

        for file in self._files():
            for entries in file.find_back(short_name(name).encode()):
                hops: dict[int, Hop] = {}
                for _, entry in entries:
                    gather(hops, entry, None, file.head[HEAD_PROCESS])
                for hop in hops.values():
                    unwrap_hop(hop)
                found = [hop for hop in hops.values() if name in (hop.wire, short_name(hop.wire)) and fits(hop)]
                yield from found
                if found:
                    break

    def _settle(self, file: EntrySearch, hops: dict[int, Hop]) -> None:
        """When asks within a process were answered."""
        for hop in hops.values():
            if not hop.is_ask or hop.sent_ns is not None or hop.process != file.head[HEAD_PROCESS]:
                continue
            for _, entry in file.find(_needle(hop.id)):
                row = _settled_row(entry, hop.id)
                if row is not None:
                    hop.answered_ns = turn_time(entry)
                    hop.failure = _text_of(row) if row[1] == "error" else ""
                    break


def _needle(number: int) -> bytes:
    """An id as msgpack has it. It is never a short one: the number of its process is in its upper bits."""
    return encode(number)


def _needles_around(number: int) -> Iterator[bytes]:
    """Yield an id, and then the beginnings of ever more ids before it: one of them is the first of its run."""
    yield _needle(number)
    for bits in (8, RUN_BITS):
        for block in (number, number - (1 << bits)):
            yield _needle(block)[: -bits // 8]


def _time(stamp: int) -> int:
    return stamp & WALL_MASK


def events_with(content: bytes, needle: bytes) -> Iterator[dict[str, Any]]:
    """The events of a log whose lines have these bytes in them."""
    at = content.find(needle)
    while at >= 0:
        end = content.find(b"\n", at)
        if end < 0:
            return  # it is being written
        try:
            yield msgspec.json.decode(content[content.rfind(b"\n", 0, at) + 1 : end])
        except msgspec.MsgspecError:
            pass
        at = content.find(needle, end)


def own_events(content: bytes, name: str) -> Iterator[dict[str, Any]]:
    """Yield zactor's own events of one name from a log."""
    return (event for event in events_with(content, f'"event":"{name}"'.encode()) if own_name(event) == name)


def _named_by(hops: dict[int, Hop], event: dict[str, Any], ids: list[Any]) -> Iterator[Hop]:
    """Yield the messages with these ids, as they came to the node of an event."""
    for each in ids:
        with contextlib.suppress(UserError, KeyError):  # it has no id, or is of another tree
            yield hops[parse_id(str(each))].to(str(event.get("node")))


def _mark_failure(hops: dict[int, Hop], event: dict[str, Any]) -> None:
    """Mark the messages of a `handler_failed`. Only a message that its handler had alone is the sure cause."""
    error = str(event.get("error", ""))
    for hop in _named_by(hops, event, event.get("batch_ids") or [event.get("message_id")]):
        if is_in_hook(event):
            hop.remark = hop.remark or ("" if hop.failure else f"then {event['where']} failed: {error}")
        elif batch_size(event) > 1:
            hop.failure = f"its batch of {batch_size(event)}: {error}"
        else:
            hop.failure = hop.failure or error


def _with_copies(hops: dict[int, Hop]) -> list[Hop]:
    return [each for hop in hops.values() for each in (hop, *hop.copies.values())]


def _settled_row(entry: list[Any], number: int) -> Any:
    if entry[KIND] != SETTLED:
        return None
    return next((row for row in entry[SETTLED_ROWS] if row.__class__ is list and row[0] == number), None)


def _text_of(row: list[Any]) -> str:
    return str(row[2][-1]) if isinstance(row[2], list) and row[2] else "it failed"


def _attach(hops: dict[int, Hop], root: int, asked: int) -> None:
    """Make a tree of them. What has a cause that is not known stands below the root."""
    for number in [number for number, hop in hops.items() if not hop.wire and number != root]:
        del hops[number]  # answers whose asks are in no recording
    top = hops.setdefault(root, Hop(root, 0, root, "", "", ""))
    hops.setdefault(asked, Hop(asked, 0, root, "", "", ""))  # it may be known only as the cause of others
    for hop in _with_copies(hops):
        if hop is not top:
            (hops[hop.cause].to(hop.sender) if hop.cause in hops else top).effects.append(hop)
    for hop in _with_copies(hops):
        hop.effects.sort(key=lambda each: (each.id, each.target))
