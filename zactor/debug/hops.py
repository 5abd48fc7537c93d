"""A `Hop` is a message in a trace. `gather` fills hops from the entries of recordings.

The facts about a message lie in several entries, often of two processes. Each entry adds its facts to the hop with
the message's id, so the order in which the files are read does not matter:

  | entry | recorded by the process of | adds |
  | --- | --- | --- |
  | `SENT` frame | the sender | names, body, and `sent_ns` from the letter's stamp |
  | `RECEIVED` frame | the receiver | the same, and `came` and `process` |
  | a frame with `$reply` or `$error` | either | `answered_ns` and `failure`, to the hop of the ask |
  | a row of `MAIL` | both actors (one process) | names, body, `came`, and `handled_ns` from the turn's stamp |

`mailboxes.py` finds `handled_ns` for messages that came in frames, or that the first turn did not take.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, TypeAlias

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.blame import ROUTINE_ERRORS
from zactor.debug.envelopes import form_of
from zactor.debug.formatting import unwrap
from zactor.kernel.addresses import place_in
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import TOLD, Frame, Letter, decode_frame, targets_of, unfolded
from zactor.message import BUILT_IN, UNDECODABLE, Opaque
from zactor.recording.extract import TIMER_FIELDS
from zactor.recording.fields import AskRow, MailRow, TimerRow, named
from zactor.recording.file import (
    ACTOR,
    CHECKPOINT,
    CHECKPOINT_ROWS,
    FRAME,
    INPUT,
    INPUT_TAG,
    INPUT_VALUES,
    KIND,
    MAIL,
    MAIL_COUNT,
    MAIL_ROWS,
    POSTED,
    RECEIVED,
    ROUTED,
    SENT,
    STAMP,
    TURN,
)
from zactor.recording.mailbox import each_row
from zactor.recording.values import LostValue, unkept
from zactor.values.codec import encoded, exactly

DUE = f"{BUILT_IN}Due"
"""The wire name of a durable actor's timer whose recording has only the name of the message."""

_ROW_ID = 0
_ROW_ROOT = 2

StampClock: TypeAlias = Callable[[int], int]
"""Converts a stamp of one recording's process to nanoseconds since 1970."""


def wall_ns_of(stamp: int) -> int:
    """Return the time in a stamp, as the computer's clock has shown it."""
    return stamp & WALL_MASK


class Hop(msgspec.Struct):
    """A message in a trace, from its sender to its target. Times are nanoseconds since 1970, or None if unknown.

    A local message has no `sent_ns`. `came` says that the message reached the target's `process`. `failure` is the
    text of its error, and `effects` are the messages that its handler sent. A hop has only facts: see `verdicts.py`.
    """

    id: int
    cause: int
    root: int
    wire: str
    sender: str
    target: str
    body: Any = None
    process: str = ""
    is_ask: bool = False
    is_timer: bool = False
    sent_ns: int | None = None
    came: bool = False
    handled_ns: int | None = None
    answered_ns: int | None = None
    failure: str = ""
    dead_letter: str = ""
    """The reason for which the log or the receiver's recording calls the message lost."""
    effects: list[Hop] = []
    copies: dict[str, Hop] = {}
    """The hops of a published message to its further subscribers, by their names."""
    earlier: int = 0
    """How many earlier ticks of the same timer led to this tick, and are left out of the tree."""
    mark: str = ""
    """The mark of the layout in which the body was written, if known."""
    is_kept: bool = False
    """Whether this is a tell between durable actors, which is repeated if this attempt fails."""
    place: str | None = None
    """For a router's attempt: the entity's address, without the node."""
    attempts: int | None = None
    """For a message to an entity: how many attempts the router made."""
    refusal: str = ""
    """The text of the `Refused` that no asker got."""
    hook_failure: str = ""
    """Names the failure of a hook after this message, which the message may not have caused."""
    error: str = ""
    """The wire name of the error that the answer has, if `failure` is the text of that error."""
    tries: list[Hop] = []
    """For a message to an entity: the router's attempts."""
    is_stream: bool = False
    """Whether the message asks for a stream. Its recorded answer is then the number of items."""

    def encoded_body(self) -> bytes:
        """Return the body as msgpack bytes, for `Contents` to decode."""
        return encoded_body(self.body)

    def to(self, target: str) -> Hop:
        """Return the hop of this published message to the subscriber `target`, or this hop if there is none."""
        return self.copies.get(target, self)


def encoded_body(body: Any) -> bytes:
    """Return a recorded message or answer as msgpack bytes, whether a frame had it or a row."""
    if isinstance(body, LostValue):
        return encoded(unkept(ValueError(body.because)))
    return bytes(body) if isinstance(body, msgspec.Raw) else encoded(exactly(body))


def with_copies(hops: dict[int, Hop]) -> list[Hop]:
    """Return all hops, including the copies of published messages."""
    return [each for hop in hops.values() for each in (hop, *hop.copies.values())]


def effects_by_cause(causes: dict[int, int]) -> dict[int, list[int]]:
    """Invert a map from each message's id to its cause. The effects of a cause are sorted by id."""
    effects: dict[int, list[int]] = {}
    for effect in sorted(causes):
        effects.setdefault(causes[effect], []).append(effect)
    return effects


def hops_in(entries: Iterable[list[Any]], root: int | None, process: str) -> list[Hop]:
    """Return the messages of a root, or all messages, in these entries of the recording of `process`."""
    hops: dict[int, Hop] = {}
    for entry in entries:
        gather(hops, entry, root, process)
    return list(hops.values())


def gather(
    hops: dict[int, Hop],
    entry: list[Any],
    root: int | None,
    process: str,
    wanted: Container[int] | None = None,
    clock: StampClock = wall_ns_of,
    seen: list[int] | None = None,
) -> list[Hop]:
    """Add what one entry in the recording of `process` says about messages to `hops`.

    `root` and `wanted` restrict the messages, unless None. Return the messages that may still wait in a
    mailbox after this entry. The ids of all its messages and answers are appended to `seen`.
    """

    def belongs(number: int, its_root: int) -> bool:
        fits = (root is None or root in (its_root, number)) and (wanted is None or number in wanted)
        if fits and seen is not None:
            seen.append(number)
        return fits

    came = []
    if entry[KIND] in (RECEIVED, SENT):
        for frame, letter in letters_of(entry):
            if belongs(letter.id, letter.root):
                _take_letter(hops, frame, letter, process if entry[KIND] == RECEIVED else "", clock)
                if entry[KIND] == RECEIVED and not frame.names[letter.kind].startswith("$"):
                    copies = map(hops[letter.id].to, targets_of(frame.names[letter.target]))
                    came += [hop for hop in copies if hop.handled_ns is None and not hop.dead_letter]
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == "timer" and len(entry[INPUT_VALUES]) >= TIMER_FIELDS:
        timer = named(TimerRow, entry[INPUT_VALUES])
        if belongs(timer.id, timer.root):
            wire = timer.wire
            body = timer.body
            if wire == DUE:
                wire = body[0]
                body = LostValue("an older zactor recorded only its type")
            hop = hop_of(hops, timer.id, timer.cause, timer.root or timer.id, wire, entry[ACTOR], entry[ACTOR])
            hop.body = body
            hop.came = True
            hop.process = process
            hop.is_timer = True
            hop.handled_ns = turn_time(entry, clock)
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == ROUTED:
        _sequence, _token, *row = entry[INPUT_VALUES]
        if belongs(row[_ROW_ID], row[_ROW_ROOT]):
            hop = _take_row(hops, row, entry[ACTOR])
            hop.process = process
            hop.attempts = 0  # not None: this marks a message to an entity, and `_merge` sets the count
    elif entry[KIND] == POSTED:
        _, target, is_local, row = entry
        if belongs(row[_ROW_ID], row[_ROW_ROOT]):
            hop = _take_row(hops, row, target)
            if is_local:
                hop.came = True
                hop.process = process
    else:
        for row in each_row(_rows_of(entry)):
            if row.__class__ is list and belongs(row[_ROW_ID], row[_ROW_ROOT]):
                hop = _take_row(hops, row, entry[ACTOR])
                hop.came = True
                hop.process = process
                if entry[KIND] == MAIL:
                    hop.handled_ns = turn_time(entry, clock)
                # A turn that is offered several messages may take fewer.
                if entry[KIND] != MAIL or entry[MAIL_COUNT] > 1 or hop.handled_ns is None:
                    came.append(hop)
    return came


def turn_time(entry: list[Any], clock: StampClock) -> int | None:
    """Return the time of the turn that begins with this entry, or None if the entry begins no turn."""
    return None if entry[TURN] is None else clock(entry[TURN][STAMP])


def _rows_of(entry: list[Any]) -> list[Any]:
    """Return the messages that an entry of a recording lists: a turn's, or the mailbox at a start or a checkpoint."""
    rows = entry[MAIL_ROWS] if entry[KIND] == MAIL else whole_mailbox(entry)
    return rows if isinstance(rows, list) else []


def whole_mailbox(entry: list[Any]) -> list[Any] | None:
    """Return the rows of the mailbox at a start or a checkpoint. Return None if the entry does not list the mailbox."""
    rows = None
    if entry[KIND] == CHECKPOINT:
        rows = entry[CHECKPOINT_ROWS]
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == "boot":
        rows = entry[INPUT_VALUES][-1]
    return rows if isinstance(rows, list) else None


def _take_row(hops: dict[int, Hop], row: list[Any], target: str) -> Hop:
    number, cause, root, sender, wire, body, ask, _pieces = named(MailRow, row)
    if wire == Opaque.wire and body.__class__ is list:
        wire, body = body
    hop = hop_of(hops, number, cause, root, wire, sender or "", target)
    if hop.body is None or isinstance(hop.body, LostValue):  # otherwise a frame has given these facts
        hop.body = body
        hop.is_ask = bool(ask)
        if ask:
            chain = named(AskRow, ask).chain
            hop.is_kept = _is_told(chain[:-1])  # a row's chain ends with the asker, which a letter's chain lacks
            hop.place = place_in(chain)
            hop.is_stream = named(AskRow, ask).is_stream is True
    return hop


def _take_letter(hops: dict[int, Hop], frame: Frame, letter: Letter, receiver: str, clock: StampClock) -> None:
    """Add a letter's facts to its hop. `receiver` is the process that got the frame, or "" for a sent frame."""
    own_ns = None if receiver else clock(letter.hlc)  # only the sender's recording can correct the sender's clock
    wire, sign, mark = frame.names[letter.kind].partition(MARK)
    if wire in ("$reply", "$error"):
        hop = hops.get(letter.id)
        if hop is None:  # a later file may have the ask, and `hop_of` then completes this hop
            hop = hops[letter.id] = Hop(letter.id, 0, letter.root, "", "", "")
        hop.answered_ns = own_ns or hop.answered_ns or wall_ns_of(letter.hlc)
        if wire == "$error":
            error, text, *_ = msgspec.msgpack.decode(letter.body)
            hop.error = str(error)
            hop.failure = str(text)
    elif not wire.startswith("$"):
        for target in targets_of(frame.names[letter.target]):
            hop = hop_of(hops, letter.id, letter.cause, letter.root, wire, frame.names[letter.sender], target)
            hop.body = letter.body
            hop.mark = sign + mark
            hop.sent_ns = own_ns or hop.sent_ns or wall_ns_of(letter.hlc)
            if letter.ask is not None:
                hop.is_ask = True
                hop.is_kept = _is_told(letter.ask.chain)
                hop.place = place_in(letter.ask.chain)
                hop.is_stream = letter.ask.is_stream
            if receiver:
                hop.came = True
                hop.process = receiver


def _is_told(chain: Any) -> bool:
    """Return whether an ask's `chain` field marks it as a tell between durable actors, which travels as an ask."""
    if len(chain) != 2:  # the two links of a numbered ask: see `kernel/asking/numbered.py`
        return False
    sort, _ = chain[1]
    return bool(sort == TOLD)


def hop_of(hops: dict[int, Hop], number: int, cause: int, root: int, wire: str, sender: str, target: str) -> Hop:
    """Return the hop of the message `number` to `target`, and add it to `hops` if it is new.

    A further target of a known message gets a hop in `copies`.
    """
    hop = hops.get(number)
    if hop is None:
        hop = hops[number] = Hop(number, cause, root, wire, sender, target)
    elif not hop.wire:  # so far, only the answer was known
        hop.cause = cause
        hop.root = root
        hop.wire = wire
        hop.sender = sender
        hop.target = target
    elif hop.target != target:
        hop = hop.copies.setdefault(target, Hop(number, cause, root, wire, sender, target))
    return hop


def letters_of(entry: list[Any]) -> Iterator[tuple[Frame, Letter]]:
    """Yield each letter in an entry's frame, with the frame. Folded letters are unfolded; a damaged frame yields
    none.
    """
    if entry[FRAME] is None:
        return  # too large to be kept
    try:
        frame = decode_frame(entry[FRAME])
        letters = list(unfolded(frame.letters))
    except UNDECODABLE:
        return
    for letter in letters:
        yield frame, letter


# --- messages to entities
def join_attempts(hops: dict[int, Hop]) -> dict[int, int]:
    """Replace, in `hops`, the attempts to deliver a message to an entity by one hop, and unwrap all envelopes.

    Return the message's id by the id of each attempt.

    An attempt has its own id, and the message as its cause. Clients are not recorded, so a client's message is known
    only from its attempts.
    """
    attempts: dict[int, list[Hop]] = {}
    for number in sorted(hops):
        if hops[number].place is not None:
            attempts.setdefault(hops[number].cause, []).append(hops.pop(number))
    causes = {hop.cause for hop in hops.values()}  # without the attempts, which were removed above
    for number, own in attempts.items():
        hop = hops.get(number)
        if hop is None or not hop.wire:
            first = own[0]
            address = f"{first.target.partition('/')[0]}{first.place}"
            cause = 0 if number == first.root else first.root
            hop = hops[number] = Hop(number, cause, first.root, first.wire, first.sender, address, is_ask=True)
        _merge(hop, own, causes)
    known_as = {each.id: number for number, own in attempts.items() for each in own}
    for hop in with_copies(hops):
        hop.cause = known_as.get(hop.cause, hop.cause)
        unwrap_hop(hop)
    return known_as


def _merge(hop: Hop, attempts: list[Hop], causes: Container[int]) -> None:
    """Fill in a message's hop from its delivery attempts: content of the first, arrival of the handled, last end."""
    first = attempts[0]
    last = attempts[-1]
    with_effects = [each for each in reversed(attempts) if each.id in causes]
    answered = [each for each in attempts if each.answered_ns is not None and not each.failure]
    # The entity has handled the last attempt with effects. Without effects, a good answer is the best sign.
    handled = (with_effects or answered or [last])[0]
    hop.attempts = len(attempts)
    hop.tries = attempts
    hop.body = first.body
    hop.mark = first.mark
    hop.is_stream = first.is_stream
    hop.sent_ns = first.sent_ns
    hop.came = handled.came
    hop.process = handled.process
    hop.handled_ns = handled.handled_ns
    hop.answered_ns = hop.answered_ns or last.answered_ns
    if not hop.is_kept or handled.came:
        if last.failure and not (hop.failure and last.error in ROUTINE_ERRORS):  # else the sender has given up
            hop.failure = last.failure
            hop.error = last.error
        if not handled.came:
            hop.dead_letter = hop.dead_letter or last.dead_letter


def place_stored(hops: dict[int, Hop], root: int) -> None:
    """Correct the causes in a trace for timers and messages that an entity had stored, which keep only their root.

    The new cause is the last message of this root that the entity handled before.
    """
    top = hops.get(root)
    last: dict[str, int] = {}
    for hop in sorted(hops.values(), key=lambda each: (each.handled_ns or each.sent_ns or 1 << 64, each.id)):
        if hop.cause == root and hop.sender in last and (top is None or top.target != hop.sender):
            hop.cause = last[hop.sender]
        if hop.handled_ns is not None and (hop.attempts or (hop.is_timer and hop.target in last)):
            last[hop.target] = hop.id


def unwrap_hop(hop: Hop) -> None:
    """If a hop is an envelope, such as the start of a workflow, replace its type and body by the message inside."""
    if form_of(hop.wire).message and (inner := unwrap(hop.wire, hop.encoded_body())) is not None:
        hop.wire = inner.wire
        hop.mark = inner.mark
        hop.body = msgspec.Raw(inner.body)


def is_of_copies(name: str, sharded: Container[str]) -> bool:
    """Return whether an actor is an internal child that keeps the shards of one of the `sharded` instances."""
    return name.partition("/shards")[0] in sharded and name not in sharded
