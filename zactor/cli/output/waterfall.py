"""Draws a request as text: the outcome and its main reasons, a row with a bar for each message, and the warnings."""

from __future__ import annotations

import re
import shutil
from collections import Counter
from collections.abc import Iterator

from zactor.cli.output import terminal
from zactor.debug.display.envelopes import form_of
from zactor.debug.display.formatting import Contents
from zactor.debug.request.folding import counted_by, order_text, shared_answer, shared_node, shared_text, span_of
from zactor.debug.request.model import (
    PartSort,
    TracedRequest,
    Waterfall,
    WaterfallRow,
)
from zactor.debug.request.sentences import (
    SORT_WORDS,
    call_cut,
    first_trouble,
    folds_text,
    main_reasons,
    mark_of,
    message_text,
    note_of,
    outcome_of,
    reason_text,
    trouble_text,
    with_causes,
)
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.verdicts import BAD_FATES, OPEN_FATES, Fate
from zactor.errors import is_own_file
from zactor.logs.reading.blame import ROUTINE_ERRORS, TIMEOUTS
from zactor.logs.reading.event_text import LEVEL_STYLES, node_of, text_of
from zactor.logs.reading.runlog import Event
from zactor.message import format_id
from zactor.system.terminal import BOLD, CYAN, DIM, GREEN, RED, YELLOW
from zactor.values.texts.event_names import own_name
from zactor.values.texts.phrases import counted, cut_after, span_text
from zactor.values.texts.text import one_line
from zactor.values.texts.widths import cut_to, padded_to, width_of

BODY_LENGTH_MAX = 60
"""With `--all`, so many characters are shown of a message's fields, and of its answer."""

SHOWN_MAX = 1_000
"""The most rows with `--all`. `--json` has all messages."""

EVENTS_MAX = 4
LINES_MAX = 3
"""The most log events, and the most lines of one sentence or note, without `--all`."""

COLUMNS = ("MESSAGE", "ID", "NODE", "TOOK")

SIGNS: dict[PartSort, tuple[str, str | None]] = {
    "way": ("-", None),
    "mailbox": ("w", YELLOW),
    "busy": ("b", YELLOW),
    "stalled": ("!", RED),
    "queue": ("q", YELLOW),
    "code": ("#", GREEN),
    "thread": ("t", CYAN),
    "io": ("i", CYAN),
    "sleep": ("z", CYAN),
    "sync": ("d", CYAN),
    "unknown": ("?", None),
}
"""The sign and the colour of each sort of time. The signs alone say all, since a pipe has no colours."""

_FRAME = re.compile(r'^ +File "(.*)", line (\d+)', re.MULTILINE)


def screen_columns() -> int:
    """Return `COLUMNS`, or the width of the terminal, or 100. No table fits into fewer than 40."""
    return max(40, shutil.get_terminal_size((100, 40)).columns)


class WaterfallText:
    """The lines for one request. With `is_whole`, rows have their senders, and are not cut to fit."""

    def __init__(self, request: TracedRequest, contents: Contents, columns: int, *, is_whole: bool) -> None:
        self._request = request
        self._contents = contents
        self._columns = columns
        self._is_whole = is_whole
        self._bar_width = min(40, columns // 5 if columns >= 100 else columns // 6)
        self._drawn: set[PartSort] = set()

    def lines(self, waterfall: Waterfall, began: str) -> Iterator[str]:
        """Yield the lines, which are safe for a terminal. `began` is the request's time of day."""
        yield from self._sentences()
        yield ""
        yield from self._table(waterfall.rows[:SHOWN_MAX], began)
        if left := len(waterfall.rows[SHOWN_MAX:]):
            yield f"and {left} more; --json shows all"
        legend = [f"{SIGNS[sort][0]} {words}" for sort, words in SORT_WORDS.items() if sort in self._drawn]
        yield from self._wrapped(f"critical path: {'  '.join(legend) or 'no time has passed'}", "  ", DIM)
        if waterfall.folds:
            flag = "--json" if self._is_whole else "--all"
            yield from self._wrapped(f"folded: {folds_text(waterfall.folds)}; {flag} shows them", "  ", DIM)
        yield from self._events()

    def _wrapped(self, text: str, indent: str, colour: str | None = None) -> Iterator[str]:
        text = one_line(text)
        lines = terminal.wrapped(text, None if self._is_whole and terminal.width() is None else self._columns, indent)
        if len(lines) > LINES_MAX and not self._is_whole:
            lines[LINES_MAX - 1 :] = [cut_to(f"{lines[LINES_MAX - 1]} {lines[LINES_MAX].lstrip()}...", self._columns)]
        return (terminal.painted(line, colour) for line in lines)

    def _sentences(self) -> Iterator[str]:
        request = self._request
        subject = request.subject
        text = message_text(subject, self._contents, max(BODY_LENGTH_MAX, self._columns - 40))
        outcome = one_line(outcome_of(request))
        if subject.answer is not None and not self._is_whole:
            room = self._columns - width_of(text) - 1
            outcome = cut_to(outcome, room if room >= 40 else self._columns - 4)
        tone = RED if request.outcome == "failed" else _tone(subject.fate)
        yield from self._wrapped(f"{text} {outcome}", "    ", BOLD + (tone or ""))
        trouble = first_trouble(request)
        if trouble is not None and not (trouble.error in TIMEOUTS and subject.fate == "failed"):  # the reasons say more
            yield from self._wrapped(f"  {trouble_text(trouble)}", "      ", RED)
        for main in main_reasons(request):
            for words, reason in with_causes(main):
                lead = f"    {words}" if words else "  "
                room = self._columns - len(lead) - len(reason_text(reason, 0))
                name = reason.part.message.name if reason.part.message else ""
                yield from self._wrapped(lead + reason_text(reason, min(60, room + len(name) + 5)), "      ")

    def _table(self, rows: list[WaterfallRow], began: str) -> Iterator[str]:
        ways = [one_line(self._way(row)) for row in rows]
        way_width = max(len("NODE"), *map(width_of, ways))
        is_fitted = not self._is_whole or terminal.width() is not None
        if is_fitted:
            way_width = min(way_width, self._columns // (3 if self._is_whole else 5))
        width = max(width_of(self._label(row, None)) + len(format_id(row.message.id)) + 2 for row in rows)
        if is_fitted:
            width = min(width, self._columns - way_width - self._bar_width - 14)
        message, number, node, took = COLUMNS
        head = f"{message}{number:>{max(3, width - len(message))}}  {node:{way_width}} {took:>7}  {began}"
        yield terminal.painted(head[: self._columns if is_fitted else None], DIM)
        for row, way in zip(rows, ways, strict=True):
            yield from self._row(row, width, way, way_width)

    def _row(self, row: WaterfallRow, width: int, way: str, way_width: int) -> Iterator[str]:
        message = row.message
        number = format_id(message.id)
        room = width - len(number) - 2
        label = self._label(row, None if self._is_whole else room)
        indent = self._indent(row) + "    "
        is_way_cut = width_of(way) > way_width
        if width_of(label) > room or (is_way_cut and self._is_whole):  # the message gets a line of its own
            label = self._label(row, None if self._is_whole else self._columns)
            words = [label, number if len(number) > width else "", way if is_way_cut else ""]
            yield from self._wrapped("  ".join(filter(None, words)), indent)
            label = ""
            number = "" if len(number) > width else number
        way = cut_to(way, way_width)
        span_ns = span_of(row)
        took = "-" if span_ns is None else span_text(span_ns)
        label = padded_to(label, width - len(number))
        way = padded_to(way, way_width)
        line = f"{label}{terminal.painted(number, DIM)}  {way} {took:>7}  |{self._bar(row)}|"
        note = note_of(message)
        order = "" if self._is_whole else order_text(row)
        if self._is_whole and terminal.width() is None:  # one line for each row, for `grep`
            yield f"{line}  {one_line(note)}".rstrip()
            return
        yield line
        if note and not self._has_short_note(message):
            yield from self._wrapped(indent + "; ".join(filter(None, (note, order))), indent, _tone(message.fate))
        elif order:
            yield from self._wrapped(indent + order, indent)

    def _has_short_note(self, message: RunMessage) -> bool:
        """Return whether a word in the row says enough. The first line has the whole note of the request."""
        is_plain = not message.note or message.error in ROUTINE_ERRORS or message is self._request.subject
        return is_plain and bool(mark_of(message)) and not self._is_whole

    def _way(self, row: WaterfallRow) -> str:
        message = row.message
        if not (self._is_whole and message.wire):
            return shared_node(row)
        if message.is_timer:
            return f"{message.target}, {form_of(message.wire).origin or 'a timer'}"
        return f"{message.sender or 'nobody'} -> {message.target}"

    def _indent(self, row: WaterfallRow) -> str:
        """Return two spaces for each of the first levels, and then one, up to a limit."""
        is_free = self._is_whole and terminal.width() is None
        return " " * min(row.depth + min(row.depth, 4), 100 if is_free else self._columns // 6)

    def _label(self, row: WaterfallRow, room: int | None) -> str:
        """Return a message with its answer. Both are cut to fit into `room`, but the message's name stays."""
        message = row.message
        lead = self._indent(row)
        if message is self._request.subject and row.depth:
            lead += "> "
        if row.times > 1:
            lead += f"{row.times:,} x "
        if message.is_timer and not self._is_whole and not form_of(message.wire).origin:
            lead += "timer "
        text = message_text(message, self._contents, BODY_LENGTH_MAX)
        text = text if self._is_whole else shared_text(row, text)
        value = shared_answer(row)
        answer = "" if value in (None, "null") else f" = {one_line(cut_after(str(value), BODY_LENGTH_MAX))}"
        mark = f" {mark_of(message)}" if self._has_short_note(message) else ""
        if room is not None:
            room -= len(lead) + len(mark)
            answer_room = min(max(room // 3, room - width_of(text)), room - width_of(call_cut(text, 0)))
            if width_of(text) <= room and width_of(answer) > answer_room:  # better one whole text than two cut ones
                answer_room = room - width_of(text)
            answer = cut_to(answer, answer_room) if answer_room >= min(9, width_of(answer)) else ""
            text = call_cut(text, len(cut_to(text, room - width_of(answer))))
        return f"{lead}{text}{answer}{mark}"

    def _bar(self, row: WaterfallRow) -> str:
        request = self._request
        cell_ns = max(1, request.end_ns - request.start_ns) / self._bar_width

        def cells(start_ns: int, end_ns: int) -> Iterator[tuple[int, float]]:
            low = (start_ns - request.start_ns) / cell_ns
            high = (end_ns - request.start_ns) / cell_ns
            last = self._bar_width - 1
            for index in range(min(last, max(0, int(low))), min(last, int(high)) + 1) if high >= 0 else ():
                yield index, min(high, index + 1) - max(low, index)

        signs = [" "] * self._bar_width
        for message in counted_by(row):
            if message.start_ns is None:
                continue
            for index, _ in cells(message.start_ns, message.end_ns or message.start_ns):
                signs[index] = terminal.painted(">" if message.start_ns > request.end_ns else ".", DIM)
        shares: dict[int, dict[PartSort, float]] = {}
        for part in row.parts:
            for index, share in cells(part.start_ns, part.end_ns):
                own = shares.setdefault(index, {})
                own[part.sort] = own.get(part.sort, 0) + share
        for index, own in shares.items():
            if sum(own.values()) >= 1 / 3:
                sort = max(own, key=own.__getitem__)
                self._drawn.add(sort)
                signs[index] = terminal.painted(*SIGNS[sort])
        return "".join(signs)

    def _events(self) -> Iterator[str]:
        """Yield the warnings and errors, with alike ones counted. Errors come first."""
        firsts: dict[object, Event] = {}
        counts: Counter[object] = Counter()
        shared: set[object] = set()  # the keys that several replicas have logged
        for index, event in enumerate(self._request.events):
            key: object = index if self._is_whole else (node_of(event).partition("/")[0], str(event.get("event")))
            if node_of(firsts.setdefault(key, event)) != node_of(event):
                shared.add(key)
            counts[key] += 1
        keys = sorted(firsts, key=lambda key: firsts[key].get("level") != "error")
        shown = keys[: SHOWN_MAX if self._is_whole else EVENTS_MAX]
        if shown:
            yield ""
        for key in shown:
            event = firsts[key]
            text = f"{counts[key]:,} x " if counts[key] > 1 else ""
            text += _event_text(event, is_shared=key in shared)
            yield from self._wrapped(text, "    ", LEVEL_STYLES.get(str(event.get("level"))))
        if left := sum(counts[key] for key in keys[len(shown) :]):
            yield f"and {counted(left, 'more event')}; --all shows them"


def _event_text(event: Event, *, is_shared: bool) -> str:
    left_out = ["traceback", "message_id", "trace_id", "span_id"]
    if own_name(event) == "handler_failed":  # the row has the message
        left_out += ["message", "batch_ids", *(["where"] if event.get("where") == "handler" else [])]
    fields = {key: value for key, value in event.items() if key not in left_out}
    _, _, words = text_of(fields | {"node": "", "process": ""}).partition("] ")
    frames = _FRAME.findall(str(event.get("traceback", "")))
    users = [f" ({file.rpartition('/')[2]}:{line})" for file, line in frames if _is_users(file)]
    node = node_of(event)
    place = f"{node.partition('/')[0]}/*, first at {node}" if is_shared else node
    return f"{event.get('level')} at {place}{''.join(users[-1:])}: {words.rstrip()}"


def _is_users(file: str) -> bool:
    return not is_own_file(file) and "/lib/python" not in file and not file.startswith("<")


def _tone(fate: Fate) -> str | None:
    if fate in BAD_FATES:
        return RED
    return YELLOW if fate in (*OPEN_FATES, "refused") else None
