"""Tells a simulated failure in about two screens: the faults, and the messages and log events that led to it.

The causal past of a failure is nearly the whole run, and nearly all of that is routine, such as heartbeats. Nothing is
known about the protocol, so the run itself must show what is routine. A field with few different values, such as a
term, tells what a message means. A field with many, such as an index, only counts. A line is *new* if no earlier line
had the same actors, the same type and the same telling fields.

Lines are chosen in the order of `_candidates` until the story is full. The others are folded into counts.
"""

from __future__ import annotations

import re
import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise, zip_longest
from typing import Protocol

import msgspec

from zactor.judges.workload import INVOKED
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS
from zactor.trials.causes import ActorInput, Examination
from zactor.units import format_duration, with_units
from zactor.values.texts.event_names import BY_USER, OWN_EVENTS, STAMPS, sort_of_event
from zactor.values.texts.phrases import counted, first_few, shortened
from zactor.values.texts.text import one_line

LINES_MAX = 80
"""The length of a story, with its faults, its folds and its changes."""

WIDTH_MAX = 200
"""The most characters of a line: two lines of a screen."""

FIRST_FAULTS = 12
"""So many faults and restarts come before other lines. Further ones take turns with those."""

FIRST_CHANGES = 4
"""The same for the inputs with the rarest changes."""

TEXT_LENGTH_MAX = 130

CAUSES_MAX = 8
"""How many direct causes of the failure are shown: its message, the message before that, and so on."""

LAST_LINES = 6

SHARING_MAX = 20
"""How many lines are shown because they have a value that the verdict names."""

FEW = 12
"""A field with at most so many values is telling. A value on at most so many lines of a type is rare."""

LATE_NS_MIN = 100 * MILLISECOND_NS
LATE_FACTOR = 5
"""A message is late if it took `LATE_NS_MIN`, and so many times as long as the median message."""

_FIELD = re.compile(r"(\w+)=(.*?)(?=,? \w+=|\)?$)")
_CLIENT = re.compile(r"@client-\d+")

_Values = defaultdict[tuple[str, str], Counter[str]]
"""How often each value occurs, by the kind of a line and the name of a field."""


class InputChanges(Protocol):
    """Knows how inputs have changed the attributes of their actors."""

    def text_for(self, given: ActorInput) -> str:
        """Return the changes by an input, or ""."""

    def rarest(self, inputs: dict[int, ActorInput]) -> list[int]:
        """Return the key of the last input with each sort of change, the rarest sort first."""


class _Line(msgspec.Struct, kw_only=True):
    """A line of the whole story. `kind` is the name under which it is counted when it is folded."""

    at_ns: int
    who: str
    text: str
    kind: str
    is_fault: bool = False  # or the end or the restart of a process
    number: int = 0  # of its input
    note: str = ""
    given: ActorInput | None = None  # if the line stands for a message, a timer or a restart
    is_idle: bool = False  # a timer, or a message of an actor to itself, that has sent nothing to others

    def fields(self) -> list[tuple[str, str]]:
        """Return the names and values in the text, without quotes. A text without fields is one nameless value."""
        return [(name, value.strip("'")) for name, value in _FIELD.findall(self.text)] or [("", self.text)]


def story_of(examination: Examination, because: str, changes: InputChanges | None = None) -> Iterator[str]:
    """Yield the lines of the story of a failure. `because` is the sentence of its verdict.

    With `changes`, the line of an input is followed by one with the changes of the actor's attributes.
    """
    lines = _lines(examination, examination.past(because))
    notes = [] if examination.is_whole else ["the run is too long, and its first inputs are left out"]
    if examination.unnoticed:
        notes.append(f"left out: {counted(len(examination.unnoticed), 'fault')} that nobody noticed")
    inputs = {index: line.given for index, line in enumerate(lines) if line.given is not None}
    shown: dict[int, str] = {}  # the text of each line's changes

    def add(index: int) -> bool:
        """Show a line if it fits, and return whether it does."""
        line = {index: changes.text_for(inputs[index]) if changes and index in inputs else ""}
        fits = len(notes) + _length(shown | line, len(lines)) <= LINES_MAX
        if fits:
            shown.update(line)
        return fits

    for index in _candidates(examination, lines, because, changes.rarest(inputs) if changes else []):
        if not add(index):
            break
    for before, after in pairwise((-1, *sorted(shown), len(lines))):
        if after - before == 2:  # a single line is better than its fold
            add(before + 1)
    yield from (f"{'...':>10}  {note}" for note in notes)
    yield from (shortened(text, WIDTH_MAX) for text in _folded(lines, shown))


# --- all lines
def _lines(examination: Examination, past: Sequence[ActorInput]) -> list[_Line]:
    travels_ns = {each.number: _travel_ns(examination, each) for each in past}
    usual_ns = statistics.median([each for each in travels_ns.values() if each] or [0])
    late_ns = max(LATE_NS_MIN, LATE_FACTOR * usual_ns)
    blamed = {each.number for each in examination.blamed}
    lines = list(_fault_lines(examination))
    started: set[str] = set()
    senders = {each.source for each in past if each.sender != each.actor and each.actor[:1] != "@"}
    senders |= {each.handler for each in past if each.number in senders}
    for each in past:
        if each.sort == "start":
            if each.actor in started:
                text = "starts again"
                lines.append(_Line(at_ns=each.at_ns, who=each.actor, text=text, kind=text, is_fault=True, given=each))
            started.add(each.actor)
        elif each.sort != "result":
            line = _line_of(each)
            line.is_idle = each.sender == each.actor and (each.number not in senders or each.actor[:1] == "@")
            if travels_ns[each.number] >= late_ns:
                line.note = f"  [sent {format_duration(travels_ns[each.number])} before]"
            lines.append(line)
        lines += _log_lines(each, is_blamed=each.number in blamed)
    lines.sort(key=lambda line: line.at_ns)
    return lines


def _fault_lines(examination: Examination) -> Iterator[_Line]:
    for index, (at_ns, text) in enumerate(examination.faults):
        if index not in examination.unnoticed:
            yield _Line(at_ns=at_ns, who="nemesis", text=text, kind=text.partition(" ")[0], is_fault=True)
    for at_ns, name in examination.ends:
        if name[:1] != "@":
            yield _Line(at_ns=at_ns, who=name, text="goes down", kind="goes down", is_fault=True)


def _travel_ns(examination: Examination, given: ActorInput) -> int:
    """Return the time from the sending of a message or an answer to its handling, or 0."""
    source = examination.inputs.get(given.source or 0)
    if source is None or given.sort == "timer" or source.actor == given.actor:
        return 0
    return given.at_ns - source.at_ns


def _line_of(given: ActorInput) -> _Line:
    who = f"{given.sender} -> {given.actor}" if given.sender not in ("", given.actor) else given.actor
    text = given.text
    kind = text.partition("(")[0]
    if given.sort == "timer":
        text = f"timer {text}"
    elif given.sort == "answer":
        kind = f"answer to {given.asked.partition('(')[0]}"
        text = f"{kind}: {text}"
    own = None if given.sort == "answer" else given
    return _Line(at_ns=given.at_ns, who=who, text=text, kind=kind, number=given.number, given=own)


def _log_lines(given: ActorInput, *, is_blamed: bool) -> Iterator[_Line]:
    """Yield the log events of an input, without zactor's routine. An operation shows by its messages."""
    for at_ns, level, _, event, fields in given.logs:
        is_routine = event in OWN_EVENTS and BY_USER not in fields and level != "error"
        if is_routine and (not is_blamed or event == INVOKED):
            continue
        told = {name: value for name, value in fields.items() if name not in STAMPS | {"traceback", BY_USER}}
        text = " ".join([f"logs {event}", *(f"{name}={value}" for name, value in with_units(told).items())])
        yield _Line(at_ns=at_ns, who=given.actor, text=text, kind=sort_of_event(event, fields), number=given.number)


# --- the choice
def _candidates(examination: Examination, lines: Sequence[_Line], because: str, rare: list[int]) -> Iterator[int]:
    """Yield the indices of the lines that are worth showing, the most important first. `rare` have rare changes."""
    blamed = {each.number for each in examination.blamed}
    causes = _direct_causes(examination)
    newest_first = range(len(lines))[::-1]
    of_causes = [index for index in newest_first if lines[index].number in causes]
    faults = list(_in_turns(lines, [index for index in newest_first if lines[index].is_fault]))
    of_blamed = [index for index in newest_first if lines[index].number in blamed]
    yield from _alternating(dict.fromkeys(of_blamed + of_causes), rare[:FIRST_CHANGES], faults[:FIRST_FAULTS])
    yield from newest_first[:LAST_LINES]
    values: _Values = defaultdict(Counter)
    for line in lines:
        for name, value in line.fields():
            values[line.kind, name][value] += 1
    named = set(re.findall(r"[\w./-]*\w", because))
    fields = {(name, value) for index in of_causes for name, value in lines[index].fields() if name}
    sharing = _sharing(lines, {field for field in fields if field[1] in named}, values)[:SHARING_MAX]
    new = _new(lines, values)
    first_fault_ns = min((at_ns for at_ns, _ in examination.faults), default=0)
    after_faults = _in_turns(lines, [index for index in new if lines[index].at_ns >= first_fault_ns])
    yield from _alternating(chain(sharing, after_faults), rare, faults)
    yield from _in_turns(lines, _sharing(lines, fields, values))
    yield from _in_turns(lines, new)


def _direct_causes(examination: Examination) -> set[int]:
    """Return the numbers of the blamed inputs, of the inputs that sent their messages, and so on."""
    found: set[int] = set()
    for blamed in examination.blamed:
        given: ActorInput | None = blamed
        for _ in range(CAUSES_MAX // len(examination.blamed) + 1):
            if given is None:
                break
            found |= {given.number, given.handler or 0}
            if given.sort == "result":  # it has no line, and stands for the message of its handler
                given = examination.inputs.get(given.handler or 0, given)
            given = examination.inputs.get(given.source or 0)
    return found - {0}


def _sharing(lines: Sequence[_Line], fields: set[tuple[str, str]], values: _Values) -> list[int]:
    """Return the lines with one of these fields, if the value is rare, such as a transaction; newest first."""
    found = []
    for index, line in enumerate(lines):
        if any(values[line.kind, name][value] <= FEW for name, value in fields.intersection(line.fields())):
            found.append(index)
    return found[::-1]


def _new(lines: Sequence[_Line], values: _Values) -> list[int]:
    """Return the lines that are unlike all lines before; newest first. All clients count as one."""
    telling = {field for field, counts in values.items() if len(counts) <= max(FEW, counts.total() // 20)}
    firsts: dict[object, int] = {}
    for index, line in enumerate(lines):
        if line.is_idle or line.is_fault:
            continue
        fields = [(name, value) for name, value in line.fields() if (line.kind, name) in telling]
        if line.who[:1] == "@":  # its messages have fields such as its own number
            fields = []
        firsts.setdefault((_CLIENT.sub("@", line.who), line.kind, bool(line.note), *fields), index)
    return list(firsts.values())[::-1]


def _in_turns(lines: Sequence[_Line], indices: Sequence[int]) -> Iterator[int]:
    """Yield one line of each kind in turn, so that a frequent kind does not crowd out the others."""
    by_kind: defaultdict[str, list[int]] = defaultdict(list)
    for index in indices:
        by_kind[lines[index].kind].append(index)
    return _alternating(*by_kind.values())


def _alternating(*sources: Iterable[int]) -> Iterator[int]:
    return (index for index in chain(*zip_longest(*sources)) if index is not None)


def _length(shown: dict[int, str], count: int) -> int:
    """Return the number of printed lines: those that are shown, their changes, and one for each stretch between."""
    folds = sum(index + 1 not in shown and index + 1 < count for index in (-1, *shown))
    return len(shown) + sum(map(bool, shown.values())) + folds


# --- the text
def _folded(lines: Sequence[_Line], shown: dict[int, str]) -> Iterator[str]:
    width = max((len(lines[index].who) for index in shown), default=0)
    for before, index in pairwise((-1, *sorted(shown), len(lines))):
        if hidden := lines[before + 1 : index]:
            faults = Counter(line.kind for line in hidden if line.is_fault).most_common()
            others = Counter(line.kind for line in hidden if not line.is_fault).most_common()
            texts = [[f"{count:,} {kind}" for kind, count in counts] for counts in (faults, others) if counts]
            yield f"{'...':>10}  {'faults: ' if faults else ''}{'; '.join(first_few(each, 5) for each in texts)}"
        if index < len(lines):
            line = lines[index]
            text = shortened(one_line(line.text), TEXT_LENGTH_MAX)
            place = f"  [{line.given.place}]" if line.given is not None and line.given.place else ""
            yield f"{line.at_ns / SECOND_NS:10.6f}  {line.who:<{width}}  {text}{place}{line.note}"
            if shown[index]:
                yield f"{'':10}  {'':{width}}    => {one_line(shown[index])}"
