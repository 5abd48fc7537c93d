"""Traces a request through all processes of a run: builds the tree of causes and effects from the recordings.

Each process has its own recording, and no process saw the whole request. Three facts join the recordings:

1. A message has an id that is unique in the run, since the upper bits are the number and the incarnation of the
sending process. The message also carries its *cause* (the id of the message whose handler sent it) and its *root*
(the id of the request's first message). See `zactor.message.Envelope`.
2. A message between two processes is recorded twice: in a `SENT` frame by the sender's process, and in a `RECEIVED`
frame by the receiver's process. Both entries have the same id, so they fill the same `Hop` (`hops.py`). An answer
has the id of its ask.
3. Times are stamps of the hybrid logical clock, which each letter carries along. So no effect has an earlier time
than its cause, as long as the computers' clocks differ by at most half a second (`zactor.clocks.hlc.AHEAD_NS_MAX`).

A recording can be huge, so `Traces` searches each file for the bytes of the root's id, and decodes only those
records. Begin with `root_of` and `tree`.
"""

from __future__ import annotations

import contextlib
import functools
from bisect import bisect_right
from collections import deque
from collections.abc import Collection, Container, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from zactor.debug.blame import batch_size, is_in_hook
from zactor.debug.coverage import LAST_RECORDS, RecordedTimes
from zactor.debug.formatting import CARRIERS, Contents, error_in, short_name
from zactor.debug.hops import (
    Hop,
    StampClock,
    effects_by_cause,
    gather,
    hop_of,
    hops_in,
    is_of_copies,
    join_attempts,
    letters_of,
    place_stored,
    turn_time,
    unwrap_hop,
    wall_ns_of,
    with_copies,
)
from zactor.debug.mailboxes import AHEAD_MAX as AHEAD_MAX
from zactor.debug.mailboxes import follow
from zactor.debug.runlog import events_with, own_events, time_ns
from zactor.debug.sim_info import TRUE_NS, TrialNote
from zactor.debug.where import WhereCondition, check_fields, paths_in
from zactor.errors import UserError
from zactor.message import SEQUENCE_BITS, encode, format_id, parse_id
from zactor.recording.entities import HANDLED, HandledRow
from zactor.recording.fields import TurnStart, named
from zactor.recording.file import (
    ACTOR,
    HEAD,
    HEAD_ABOUT,
    HEAD_FORMAT,
    HEAD_INCARNATION,
    HEAD_PROCESS,
    INPUT,
    INPUT_TAG,
    INPUT_VALUES,
    KIND,
    MAIL,
    OLDEST_FORMAT,
    RECEIVED,
    SENT,
    SETTLED,
    SETTLED_ROWS,
    STAMP,
    TURN,
    EntrySearch,
    NothingRecorded,
    names_its_nodes,
    read,
)
from zactor.recording.firstfailure import is_first
from zactor.recording.scan import TURN as TURN_ROW
from zactor.recording.scan import RecordingFacts, RecordingScan
from zactor.values.event_names import own_name

MESSAGES_MAX = 10_000
"""The most messages in a tree. Nobody reads more."""

CAUSES_MAX = 20
"""The most causes that are shown above a message in a tree that is too large.

A timer that sets itself again makes such a tree, since all its ticks and their effects share a root.
"""


RUN_BITS = 16
"""A run of messages is recorded with its first id alone (`recording/rows.py`), and has fewer than 2 ** 16 messages."""


class Traces:
    """Finds messages and their trees in the recordings of a run, and in the logs in the same folder.

    If `is_running`, the run goes on, so an unhandled message is not yet lost. `problems` has a sentence for each
    unreadable recording. With the `trial` of a simulation, a tree has true times.
    """

    def __init__(self, recordings: list[Path], *, is_running: bool = False, trial: TrialNote | None = None) -> None:
        self.trial = trial
        self._in_flight = {} if trial is None else {name: set(ids) for name, ids in trial.in_flight.items()}
        self.times = RecordedTimes(recordings)
        self.is_running = is_running
        self.hosts: dict[str, str] = {}
        """The host of each process that does not run on the launcher's computer."""
        self.places: dict[int, list[tuple[Path, tuple[int, int]]]] = {}
        """The records that have each message of the last tree."""
        self.problems: list[str] = []
        self.left_out = 0
        """How many messages of the last traced root were left out of the tree."""
        self.known_as: dict[int, int] = {}
        """The id of the message for each router's attempt in the last tree. The tree has only the messages."""
        self.folder = recordings[0].parent
        self._heads: list[tuple[Path, list[Any]]] = []
        for path in sorted(recordings):
            try:
                head = read(path, head_only=True).head
                if not names_its_nodes(head):
                    raise UserError(f"{path}: cannot read the list of recorded nodes")
                self._heads.append((path, head))
            except NothingRecorded:
                continue
            except UserError as problem:
                self.problems.append(str(problem))

    def _files(self) -> Iterator[EntrySearch]:
        """Open the recordings one at a time, since together they may exceed the memory."""
        for path, _ in self._heads:
            yield EntrySearch(path)

    def recordings_of(self, process: str | None = None) -> list[Path]:
        """Return the readable recordings of a process, or of all. The newest incarnation comes first."""
        heads = sorted(self._heads, key=lambda each: (-each[1][HEAD_INCARNATION], is_first(each[0])))
        return [path for path, head in heads if process in (None, head[HEAD_PROCESS])]

    def lacks_times(self) -> bool:
        """Return whether a recording is of the format that does not have the ends of turns."""
        return any(head[HEAD_FORMAT] == OLDEST_FORMAT for _, head in self._heads)

    def is_continued(self, file: EntrySearch) -> bool:
        """Return whether a recording was put aside for its first failure, while its process went on in another."""
        life = slice(HEAD_PROCESS, HEAD_INCARNATION + 1)
        return is_first(file.path) and sum(head[life] == file.head[life] for _, head in self._heads) > 1

    def instances(self) -> Iterator[dict[str, Any]]:
        """Yield the description of each node instance in the heads of the recordings."""
        for _, head in self._heads:
            yield from head[HEAD_ABOUT]["instances"]

    def process_of(self, actor: str) -> str:
        """Return the process of an actor, or of the actor's nearest ancestor, or "" if no recording names either."""
        while actor and actor not in self._processes:
            actor = actor.rpartition("/")[0]
        return self._processes.get(actor, "")

    def is_switched_off(self, actor: str) -> bool:
        """Return whether an actor has `record: off` in a recorded process, which has its frames but not its turns."""
        return bool(self._switched_off) and f"{actor}/".startswith(self._switched_off)

    @functools.cached_property
    def _switched_off(self) -> tuple[str, ...]:
        """The beginnings of the names of those actors and of their children. A simulation records all actors."""
        names = {f"{each['name']}/" for each in self.instances() if each.get("record") == "off"}
        return tuple(names) if self.trial is None else ()

    @functools.cached_property
    def _processes(self) -> dict[str, str]:
        return {each["name"]: head[HEAD_PROCESS] for _, head in self._heads for each in head[HEAD_ABOUT]["instances"]}

    @functools.cached_property
    def contents(self) -> Contents:
        """The layouts of the run's messages, from all heads. Later heads in a file add the classes of children."""
        contents = Contents()
        for file in self._files():
            for entry in (file.head, *(entry for _, entry in file.find(encode("instances")) if entry[KIND] == HEAD)):
                with contextlib.suppress(msgspec.MsgspecError):  # with a damaged head, fields are shown without names
                    contents.add(msgspec.convert(entry[HEAD_ABOUT], RecordingFacts))
        return contents

    @functools.cached_property
    def simulated_until_ns(self) -> int:
        """The true time of a simulation's last turn in any process. Whatever is still open lasts until then."""
        assert self.trial is not None
        times = [0]
        for file in self._files():
            for _, entry in file.after(file.before(file.end(), LAST_RECORDS)):
                if entry[KIND] in (MAIL, SETTLED, INPUT) and entry[TURN]:
                    times.append(self.trial.true_ns(file.head[HEAD_PROCESS], TurnStart(*entry[TURN]).now_ns))
        return self.trial.wall_ns + max(times)

    def root_of(self, number: int) -> int | None:
        """Return the root of the message with the id `number`, or None if no recording or log has that message."""
        if number >> SEQUENCE_BITS == 0:
            return None  # no process has the number 0, and so short an id would match too many bytes
        for needle in _needles_around(number):
            for file in self._files():
                for _, entry in file.find(needle):
                    for hop in hops_in([entry], None, file.head[HEAD_PROCESS]):
                        if hop.wire and number in (hop.id, hop.cause, hop.root):
                            return hop.root
        for path in sorted(self.folder.glob("*.jsonl")):  # a dead letter that never left its process is only logged
            for event in events_with(path.read_bytes(), f'"id":"{format_id(number)}"'.encode()):
                if own_name(event) == "dead_letter" and "root" in event:
                    return parse_id(event["root"])
        return None

    def last_of(self, name: str, conditions: Sequence[WhereCondition] = ()) -> int | None:
        """Return the id of the last message of a type that fits `conditions`, or None.

        `name` is a wire name, a class name, or a command of a state machine. A command counts only if no message of
        that name fits. Raises `UserError` if a condition names a field that the type lacks.
        """
        paths = self.contents.paths(name) if conditions else set()
        if paths and name not in self.contents.commands():  # a field within a dict is not in the layout
            check_fields([each for each in conditions if "." not in each.field], paths, f"{name} has no")
        hops = list(self._last_hops(name, conditions, paths, is_command=False))
        if not hops and name in self.contents.commands():
            hops = list(self._last_hops(name, conditions, paths, is_command=True))
        # Of hops with the same time, the last one counts.
        found = max(reversed(hops), key=lambda hop: hop.handled_ns or hop.sent_ns or 0, default=None)
        if found is None and paths:
            check_fields(conditions, paths, f"{name} has no")
        return None if found is None else found.id

    def text_of(self, number: int) -> str | None:
        """Return the message with the id `number` in one line, or None if no recording has its content."""
        for file in self._files():
            for _, entry in file.find(encode(number)):
                for hop in hops_in([entry], None, file.head[HEAD_PROCESS]):
                    if hop.id == number and hop.wire and hop.body is not None:
                        return self.contents.text(hop.wire + hop.mark, hop.encoded_body(), (hop.target, hop.sender))
        return None

    def requests_of(self, address: str) -> list[tuple[int, int]]:
        """Return each request that reached an entity, oldest first, as (root, id of the first message there)."""
        found: list[tuple[int, int, int]] = []
        for file in self._files():
            for _, entry in file.find(encode(address)):
                if entry[KIND] == INPUT and entry[ACTOR] == address and entry[INPUT_TAG] in (HANDLED, "timer"):
                    handled = named(HandledRow, entry[INPUT_VALUES])
                    if handled.wire:  # the end of a turn has no wire name
                        found.append((entry[TURN][STAMP], handled.root, handled.id))
        first: dict[int, int] = {}
        for _, root, number in sorted(found, key=lambda each: each[0]):
            first.setdefault(root, number)
        return list(first.items())

    def roots_in_trace(self, trace_id: str) -> list[int]:
        """Return the roots of the messages of a W3C trace, oldest first. Frames and log events have the trace id."""
        wanted = bytes.fromhex(trace_id)
        found: list[tuple[int, int]] = []  # the stamp, and the root
        for file in self._files():
            for _, entry in file.find(wanted):
                if entry[KIND] in (RECEIVED, SENT):
                    letters = (letter for _, letter in letters_of(entry))
                    found += [(each.hlc, each.root) for each in letters if (each.trace or b"").startswith(wanted)]
        for path in sorted(self.folder.glob("*.jsonl")):
            for event in events_with(path.read_bytes(), f'"trace_id":"{trace_id}"'.encode()):
                if isinstance(event.get("root_id"), str):
                    found.append((event["hlc"], parse_id(event["root_id"])))
        return list(dict.fromkeys(root for _, root in sorted(found)))

    def causes(self, root: int) -> dict[int, int]:
        """Return a map from the id of each message of a root to the id of its cause."""
        return {hop.id: hop.cause for hop in self._of_root(root)}

    def _of_root(self, root: int) -> Iterator[Hop]:
        for file in self._files():
            for _, entry in file.find(encode(root)):
                yield from (hop for hop in hops_in([entry], root, file.head[HEAD_PROCESS]) if hop.wire)

    def tree(self, root: int, number: int = 0) -> dict[int, Hop]:
        """Return all messages of a root by id. Each hop lists its `effects`, so `result[root]` is the top of a tree.

        The internal messages of shards are left out. Sets `left_out` and `known_as`.

        If there are more than `MESSAGES_MAX`, return only the nearest causes and effects of the message `number`.

        These passes change the hops in place, and their order matters. `Hop` explains each field.

        1. `_gathered` reads the recordings, which give the times, `came`, `is_kept` and the `failure` of an answer. A
           message that is still in a mailbox gets `lost` or a `remark`.
        2. `_lost` adds `lost`, `failure`, `refusal` and `remark` from the logs, and judges the messages that never
           `came`.
        3. The internal messages of shards are removed.
        4. `join_attempts` merges all attempts to reach an entity into one hop, with their number in `attempts`.
        5. `explain_error` turns a routine `failure` into a `remark`, and notes a `Refused` as a `refusal`.
        6. `place_stored` corrects `cause` for stored timers and messages. It reads `attempts`.
        7. `_attach` fills `effects`, so each `cause` must be final by then.
        """
        hops = self._gathered([encode(root)], root, None)
        self.left_out = 0
        if len(hops) > MESSAGES_MAX:
            wanted, oldest, earlier = self._around(root, number or root)
            hops = self._gathered([encode(root)], root, wanted)
            if oldest in hops:
                hops[oldest].earlier = earlier
        self._lost(hops, root)  # before `join_attempts`: the logs name each attempt by its own id
        sharded = {each["name"] for each in self.instances() if "sharding" in each}
        for hop in list(hops.values()) if sharded else ():
            if hop.id not in (root, number) and any(is_of_copies(name, sharded) for name in (hop.sender, hop.target)):
                del hops[hop.id]
        self.known_as = join_attempts(hops)
        for hop in with_copies(hops):
            hop.explain_error()  # after `join_attempts`, which needs a routine error still as a `failure`
        place_stored(hops, root)
        _attach(hops, root, self.known_as.get(number, number) or root)
        return hops

    def hops_of(self, numbers: set[int]) -> dict[int, Hop]:
        """Return some messages of any roots by id, without their effects. Attempts are joined, as in `tree`."""
        hops = self._gathered({encode(number)[:-1] for number in numbers}, None, numbers)
        wanted = numbers | {hop.cause for hop in hops.values() if hop.place is not None}
        if missing := wanted - {hop.id for hop in hops.values() if hop.came}:  # a run has only its first id
            needles = {encode(hop.root) for hop in hops.values() if hop.id in missing}
            needles |= {encode(number)[:-1] for number in wanted}
            needles |= {each for number in numbers - hops.keys() for each in list(_needles_around(number))[-2:]}
            hops = self._gathered(needles, None, wanted)
        self._lost(hops, None)
        self.known_as = join_attempts(hops)
        for hop in with_copies(hops):
            hop.explain_error()
        return hops

    def _gathered(self, needles: Collection[bytes], root: int | None, wanted: Container[int] | None) -> dict[int, Hop]:
        """Join all recordings into one hop for each message of a root, and find when each was handled and answered.

        Read only the records with one of `needles`, and take only the `wanted` ids. Without `wanted`, stop as soon as
        there are more than `MESSAGES_MAX` hops.
        """
        hops: dict[int, Hop] = {}  # shared by all files, so that both processes of a message fill the same hop
        self.places = {}
        for (path, _), file in zip(self._heads, self._files(), strict=True):
            clock = wall_ns_of if self.trial is None else _true_clock(path, self.trial)
            process = file.head[HEAD_PROCESS]
            arrivals: dict[tuple[int, str], tuple[tuple[int, int], Hop]] = {}
            for place, entry in file.find(*needles):
                seen: list[int] = []
                came = gather(hops, entry, root, process, wanted, clock, seen)
                for number in seen:
                    self.places.setdefault(number, []).append((path, place))
                for hop in came:
                    arrivals.setdefault((hop.id, hop.target), (place, hop))
                if wanted is None and len(hops) > MESSAGES_MAX:
                    return hops
            is_newest = file.head[HEAD_INCARNATION] == self.times.last_incarnation(process)
            for hop, has_ended in follow(file, list(arrivals.values()), clock):
                if self.is_switched_off(hop.target):
                    hop.remark = f"not known: {hop.target} has `record: off`"
                elif not has_ended and self.times.is_damaged(process):
                    hop.remark = f"not known: the recording of {process} is damaged"
                elif not has_ended:
                    hop.remark = "it waited long in a mailbox, and was not followed further"
                elif self.is_running and is_newest:
                    hop.remark = "not handled so far: it has reached the mailbox"
                elif is_newest and process in self._in_flight:
                    hop.remark = "in the mailbox when the run ended"
                else:
                    hop.lost = hop.lost or "it was still waiting when the recording ended"
            self._settle(file, hops, clock)
        return hops

    def _around(self, root: int, number: int) -> tuple[set[int], int, int]:
        """Choose the part of a large tree to show: the root, the message `number`, its last causes and first
        effects.

        Return these ids, the oldest chosen cause, and the `Hop.earlier` of that cause.
        """
        timers: dict[int, tuple[str, str]] = {}
        causes: dict[int, int] = {}
        for hop in self._of_root(root):
            causes[hop.id] = hop.cause
            if hop.is_timer:
                timers[hop.id] = hop.wire, hop.target
        found = {root, number}
        oldest = number
        while len(found) < CAUSES_MAX:
            oldest = causes.get(oldest, 0)
            if not oldest or oldest in found:
                break
            found.add(oldest)
        earlier = 0
        if oldest in timers:
            tick = causes[oldest]
            while tick != root and timers.get(tick) == timers[oldest]:
                earlier += 1
                tick = causes[tick]
        effects = effects_by_cause(causes)
        waiting = deque([number])
        while waiting and len(found) < MESSAGES_MAX:
            below = effects.get(waiting.popleft(), [])
            waiting += below
            found.update(below[: MESSAGES_MAX - len(found)])
        self.left_out = len(causes.keys() - found)
        return found, oldest, earlier

    def _lost(self, hops: dict[int, Hop], root: int | None) -> None:
        """Mark the messages that the logs report as lost, failed or refused, and those that left but never arrived.

        The logs go first: a reason from a log replaces that of `_gathered`, and `_mark_missing` gets only hops without
        a reason. The rule for `is_kept` goes last, since it clears the `lost` and `failure` that the others have set.
        With a `root`, its dead letters that are in no recording become hops, too.
        """
        needle = '"event":"dead_letter"' if root is None else f'"root":"{format_id(root)}"'
        for path in sorted(self.folder.glob("*.jsonl")):
            content = path.read_bytes()
            for event in events_with(content, needle.encode()):
                if own_name(event) != "dead_letter" or "target" not in event:
                    continue  # a user's event of the same name
                number = parse_id(event["id"])
                if root is None and number not in hops:
                    continue
                cause = parse_id(event["cause"]) if event.get("cause") else 0
                hop = hop_of(
                    hops, number, cause, root or hops[number].root, event["message"], event["sender"], event["target"]
                )
                hop.lost = event["reason"]
                at_ns = time_ns(event) if self.trial is None else self.trial.wall_ns + event[TRUE_NS]
                hop.sent_ns = hop.sent_ns or at_ns
            for event in own_events(content, "handler_failed"):
                _mark_failure(hops, event)
            for event in own_events(content, "handler_cut_off"):
                for hop in _named_by(hops, event, [event.get("message_id")]):
                    hop.lost = "a stop has cut off its handler"
            for event in own_events(content, "refused"):
                for hop in _named_by(hops, event, [event.get("message_id")]):
                    hop.refusal = "" if hop.is_ask and not hop.is_kept else str(event.get("error"))
        for hop in with_copies(hops):
            process = self.process_of(hop.target)
            if hop.wire and not hop.came and process and hop.attempts is None and not hop.lost:
                self._mark_missing(hop, process)
            if hop.is_kept and hop.attempts is None and (hop.lost or not hop.came):
                hop.lost = hop.failure = ""  # the sender repeats such a message, so it is not lost
                hop.came = False

    def _mark_missing(self, hop: Hop, process: str) -> None:
        """Mark a message that its target's recordings lack. It counts as lost only if they cover the time of
        sending.
        """
        if hop.sent_ns is None and hop.is_ask:
            hop.remark = f"not sent: the connection to {process} is not open"
            hop.is_under_way = self.is_running or self.trial is not None
        elif (hop.sent_ns or 0) < self.times.whole_since_ns(process):
            hop.remark = f"not known: {process} has no recording of that time any more"
            hop.is_uncovered = True
        elif self.trial is None and self.times.has_broken_off(process, hop.sent_ns or 0):
            hop.remark = f"not known: the recording of {process} breaks off before that time"
            hop.is_uncovered = True
        elif self.is_running and self.times.restarted_ns(process) <= (hop.sent_ns or 0):
            hop.remark = "not seen to arrive so far"
            hop.is_under_way = True
        elif hop.id in self._in_flight.get(process, ()):
            hop.remark = "in flight when the run ended"
            hop.is_under_way = True
        elif self.times.is_damaged(process):
            hop.remark = f"not known: the recording of {process} is damaged"
            hop.is_uncovered = True
        else:
            hop.lost = "it was not seen to arrive"

    def _last_hops(
        self, name: str, conditions: Sequence[WhereCondition], paths: set[str], *, is_command: bool
    ) -> Iterator[Hop]:
        """Yield the messages of a type that meet `conditions`, from each recording's last record that has any.

        With `is_command`, these are the messages that carry such a command.
        If a condition names a nested field, the nested fields of the messages that were tried are added to `paths`.
        """
        is_deep = any(each.field not in paths for each in conditions)

        def fits(hop: Hop) -> bool:
            has_name = name in (hop.wire, short_name(hop.wire))
            if has_name and not conditions:
                return True
            if not (self.contents.may_show(hop.wire, name) if is_command else has_name):
                return False
            shown = self.contents.named_values(name, hop.wire + hop.mark, hop.encoded_body(), (hop.target, hop.sender))
            if is_deep:
                paths.update(paths_in(shown))
            return any(all(each.holds(values) for each in conditions) for values in shown)

        needles = [short_name(name), *(CARRIERS if is_command else ())]
        for file, needle in ((file, needle) for file in self._files() for needle in needles):
            for entries in file.find_back(needle.encode()):
                hops = hops_in((entry for _, entry in entries), None, file.head[HEAD_PROCESS])
                for hop in hops:
                    unwrap_hop(hop)
                found = [hop for hop in hops if fits(hop)]
                yield from found
                if found:
                    break

    def _settle(self, file: EntrySearch, hops: dict[int, Hop], clock: StampClock) -> None:
        """Set the time and the error of the answer on each hop that is an ask within the process of this recording."""
        for hop in hops.values():
            # Only a message between processes has `sent_ns`, and a frame has its answer.
            if not hop.is_ask or hop.sent_ns is not None or hop.process != file.head[HEAD_PROCESS]:
                continue
            for _, entry in file.find(encode(hop.id)):
                row = _settled_row(entry, hop.id)
                if row is not None:
                    hop.answered_ns = turn_time(entry, clock)
                    hop.failure = ""
                    if row[1] == "error":
                        hop.error, hop.failure = error_in(row[2]) or ("", "it failed")
                    break


def _true_clock(path: Path, trial: TrialNote) -> StampClock:
    """Return the clock that gives the true time of a simulated process's stamps: that of the turn which made them."""

    @functools.cache
    def turns() -> tuple[str, list[tuple[int, int]]]:
        scan = RecordingScan(path)
        return scan.head.process, [(stamp, now_ns) for _, stamp, now_ns in TURN_ROW.iter_unpack(scan.turns)]

    def clock(stamp: int) -> int:
        process, rows = turns()
        if not (count := bisect_right(rows, stamp, key=lambda row: row[0])):
            return wall_ns_of(stamp)
        turn_stamp, now_ns = rows[count - 1]
        return trial.wall_ns + trial.true_ns(process, now_ns + wall_ns_of(stamp) - wall_ns_of(turn_stamp))

    return clock


def _needles_around(number: int) -> Iterator[bytes]:
    """Yield the bytes to search for an id: the id itself, then ever shorter prefixes, to find the start of its run.

    msgpack writes an id big-endian, and never in a short form, since the upper bits have the number of the process.
    """
    yield encode(number)
    for bits in (8, RUN_BITS):
        for block in (number, number - (1 << bits)):  # the run may begin in the block before
            yield encode(block)[: -bits // 8]


def _named_by(hops: dict[int, Hop], event: dict[str, Any], ids: list[Any]) -> Iterator[Hop]:
    """Yield the hops with these ids. Of a published message, yield the copy for the node that logged `event`."""
    for each in ids:
        with contextlib.suppress(UserError, KeyError):  # the event has no id, or belongs to another tree
            yield hops[parse_id(str(each))].to(str(event.get("node")))


def _mark_failure(hops: dict[int, Hop], event: dict[str, Any]) -> None:
    """Mark the messages that a `handler_failed` event names. The mark says so if a hook or a whole batch failed."""
    error = str(event.get("error", ""))
    for hop in _named_by(hops, event, event.get("batch_ids") or [event.get("message_id")]):
        if is_in_hook(event):
            hop.remark = hop.remark or ("" if hop.failure else f"then {event['where']} failed: {error}")
        elif batch_size(event) > 1:
            hop.failure = f"its batch of {batch_size(event)}: {error}"
            hop.error = ""
        else:
            hop.failure = hop.failure or error


def _settled_row(entry: list[Any], number: int) -> Any:
    if entry[KIND] != SETTLED:
        return None
    return next((row for row in entry[SETTLED_ROWS] if row.__class__ is list and row[0] == number), None)


def _attach(hops: dict[int, Hop], root: int, asked: int) -> None:
    """Append each hop to the `effects` of its cause. A hop whose cause is in no recording goes below the root."""
    for number in [number for number, hop in hops.items() if not hop.wire and number != root]:
        del hops[number]  # answers whose asks are in no recording
    top = hops.setdefault(root, Hop(root, 0, root, "", "", ""))
    hops.setdefault(asked, Hop(asked, 0, root, "", "", ""))  # the message may be known only as a cause of others
    for hop in with_copies(hops):
        if hop is not top:
            cause = hops[hop.cause].to(hop.sender) if hop.cause in hops else top
            cause.effects.append(hop)
    for hop in with_copies(hops):
        hop.effects.sort(key=lambda each: (each.id, each.target))


# --- the tree as rows, with each chain of a repeating timer folded into one row
CHAIN_MIN = 4
"""The shortest chain of ticks that is folded."""

CAUSES_SHOWN = 20
"""The most rows between the root and the traced message. Earlier causes are left out."""


class FoldedRow(NamedTuple):
    """A row of a trace. `hop` is the last of `times` ticks of a timer; `skipped` rows before this row are left out."""

    depth: int
    hop: Hop
    times: int = 1
    skipped: int = 0


def rows_of(top: Hop, number: int) -> list[FoldedRow]:
    """Return the rows of a tree, depth first. Above the traced message `number`, the tree must have only its causes."""
    rows = list(_folded(top, number))
    skipped = next(index for index, row in enumerate(rows) if row.hop.id == number) - CAUSES_SHOWN - 1
    if skipped <= 0:
        return rows
    first, *rest = [row._replace(depth=row.depth - skipped) for row in rows[skipped + 1 :]]
    return [rows[0], first._replace(skipped=skipped), *rest]


def _folded(top: Hop, number: int) -> Iterator[FoldedRow]:
    waiting = [(0, top)]
    while waiting:
        depth, hop = waiting.pop()
        last = hop
        times = 1 + hop.earlier
        while (following := _next_tick(last, number)) is not None:
            last = following
            times += 1 + following.earlier
        if times < CHAIN_MIN:
            last = hop
            times = 1 + hop.earlier
        yield FoldedRow(depth, last, times)
        waiting += [(depth + 1, each) for each in reversed(last.effects)]


def _next_tick(hop: Hop, number: int) -> Hop | None:
    """Return the next firing of a repeated timer in a trace, so that both can be shown as one row.

    Return None if that would hide the traced message, a failure or a loss.
    """
    if not hop.is_timer or hop.id == number or hop.failure:
        return None
    again = [each for each in hop.effects if each.is_timer and (each.wire, each.target) == (hop.wire, hop.target)]
    if len(again) != 1 or again[0].id == number:
        return None
    others = [each for each in hop.effects if each is not again[0]]
    while others:
        other = others.pop()
        if other.lost or other.failure:
            return None
        others += other.effects
    return again[0]
