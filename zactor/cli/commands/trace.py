"""`trace`: shows the causes and the effects of a message, across all processes."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Annotated, Any

import typer

from zactor.cli import terminal
from zactor.cli.commands.logs import WhereOption
from zactor.cli.commands.runs import home_and_run, nodes_of, recordings_of, running_home
from zactor.cli.common import (
    DirOption,
    JsonOption,
    RunOption,
    TopologyOption,
    clock_of,
    print_json,
    print_table,
    say,
    table,
)
from zactor.cli.gaps import RAW_OUTPUT, moment, say_starts
from zactor.cli.selection import note_of
from zactor.debug.blame import ROUTINE_ERRORS
from zactor.debug.coverage import log_starts
from zactor.debug.envelopes import form_of
from zactor.debug.formatting import Contents, short_name
from zactor.debug.hops import Hop
from zactor.debug.trace import MESSAGES_MAX, Traces, rows_of
from zactor.debug.where import WhereCondition
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.recording.values import LostValue
from zactor.tracing.w3c import trace_id_in
from zactor.values.phrases import cut_after
from zactor.values.terminal_guard import unguarded
from zactor.values.text import did_you_mean, harmless, word

app = typer.Typer()

SHOWN_MAX = 1_000
"""The most rows in the table. `--json` has all messages."""

BODY_LENGTH_MAX = 60

REQUESTS_MAX = 10
"""The most requests shown for an entity."""

EARLY_NS_MAX = 1_000_000
"""A message that seems to be handled so long before it was sent shows a wrong clock. Stamps are rounded to 65 µs."""

COLUMNS = ("MESSAGE", "PATH", "AT", "WAITED", "ANSWERED", "ID", "")


@app.command()
def trace(
    message: Annotated[
        str,
        typer.Argument(
            metavar="MESSAGE",
            help="A message id such as 4.1.17, a class name for the last message of that class, an entity, or a "
            "trace id.",
        ),
    ],
    topology: TopologyOption = None,
    run: RunOption = "latest",
    as_json: JsonOption = False,
    folder: DirOption = None,
    fields: WhereOption = None,
) -> None:
    """Show the causes and the effects of a message, as a tree with times.

    Long chains are shortened, except with --json. A timer that sets itself again is shown as one row, with the effects
    of its last tick. A tick that led to a loss or a failure ends that row. For other long chains, you see the first
    cause and the last 20.

    A message that was sent several times has only one row. Log events carry the id of the attempt that was handled,
    which may differ from the id in the row. This command and `replay --stop-at` accept both ids.

    The timer of an entity is shown within the request that set it. It appears either below the request's first message,
    or below the last of the request's messages that this entity had handled.
    """
    conditions = [WhereCondition(each) for each in fields or ()]
    if conditions and ":" in message:
        raise UserError(
            f"--where works only with a message type, but {word(message)} is an entity; leave out --where, or name a "
            "message type instead"
        )
    trace_id = trace_id_in(message)
    if conditions and (trace_id or message[:1].isdigit()):
        raise UserError(f"--where works only with a message type, but {message} is an id; leave one of them out")
    home, where = home_and_run(topology, folder, run)
    note = note_of(where)
    is_running = running_home(home, where) is not None
    traces = Traces(recordings_of(where), is_running=is_running, trial=None if note.seed is None else note)
    for problem in traces.problems:
        say(problem)
    silent = sorted(nodes_of(where).keys() - {instance["name"] for instance in traces.instances()})
    if silent:
        say(f"there is no recording of {', '.join(silent)}: messages to them are shown, but not their effects")
    if trace_id:
        _trace_by_id(traces, trace_id, as_json)
        return
    if ":" in message:
        _trace_entity(traces, message, as_json)
        return
    number = _number(traces, message, conditions)
    root = traces.root_of(number)
    if root is None:
        raise UserError(
            f"there is no message {message} in the recordings of {where.name}: neither its sender nor its receiver was "
            "recorded, or newer messages have overwritten it. To keep every message, set `record: full` in the "
            "topology file"
        )
    _trace(traces, root, number, as_json)


def _trace_entity(traces: Traces, address: str, as_json: bool) -> None:
    """Show the last requests to an entity. A workflow's run has a request for its start, and for each signal."""
    requests = traces.requests_of(address)
    if not requests:
        hint = (
            "Either the entity got no message, or newer messages have overwritten its messages. To keep every "
            "message, set `record: full` in the topology file"
        )
        raise UserError(f"the recordings of this run have no message to or from {word(address)}. {hint}")
    if len(requests) > REQUESTS_MAX:
        _, first = requests[0]
        first_id = format_id(first)
        say(f"these are the last {REQUESTS_MAX} of {len(requests):,} requests; see the first with: trace {first_id}")
    for root, number in requests[-REQUESTS_MAX:]:
        _trace(traces, root, number, as_json)


def _trace_by_id(traces: Traces, trace_id: str, as_json: bool) -> None:
    """Show the requests that belong to a W3C trace. A program may make many within one span."""
    roots = [root for root in traces.roots_in_trace(trace_id) if traces.root_of(root) is not None]
    if not roots:
        hint = (
            "Either the trace did not reach this run, or newer messages have overwritten its messages. To keep every "
            "message, set `record: full` in the topology file"
        )
        raise UserError(f"the recordings of this run have no message of the trace {trace_id}. {hint}")
    if len(roots) > REQUESTS_MAX:
        next_id = format_id(roots[REQUESTS_MAX])
        say(f"these are the first {REQUESTS_MAX} of {len(roots):,} requests; see the next with: trace {next_id}")
    for root in roots[:REQUESTS_MAX]:
        _trace(traces, root, root, as_json)


def _trace(traces: Traces, root: int, number: int, as_json: bool) -> None:
    hops = traces.tree(root, number)
    number = traces.known_as.get(number, number)
    if traces.left_out:
        say(
            f"{format_id(root)} led to more than {MESSAGES_MAX} messages: {traces.left_out} of them are left out, and "
            f"the last causes of {format_id(number)} and its effects are shown"
        )
    line = _line_to(hops, number)
    shown = [hop for _, hop in _walk(line)]
    _say_gaps(traces, shown)
    _say_wrong_clocks(shown)
    if as_json:
        for depth, hop in _walk(line):
            print_json(_row(hop, depth, traces.contents))
        return
    _show(line, number, traces)


def _say_gaps(traces: Traces, hops: list[Hop]) -> None:
    """Warn of the recordings and logs that begin after the first message of a trace, and so may lack a part of it."""
    began_ns = min(filter(None, (hop.sent_ns or hop.handled_ns for hop in hops)), default=0)
    processes = {hop.process or traces.process_of(hop.target) for hop in hops}
    if not hops[0].wire:  # the first cause is in no recording, and may have been anywhere
        began_ns = 0
        processes = {traces.process_of(each["name"]) for each in traces.instances()}
    for process in sorted(processes):
        if began_ns < (since_ns := traces.times.whole_since_ns(process)):
            say(f"{process} is recorded since {moment(since_ns)}: older messages, and their effects, may be missing")
    say_starts((each for each in log_starts(traces.folder) if not each.name.endswith(RAW_OUTPUT)), began_ns)


def _say_wrong_clocks(hops: list[Hop]) -> None:
    """Warn if a message seems to be handled before it was sent."""
    if any(hop.sent_ns and hop.handled_ns and hop.sent_ns - hop.handled_ns > EARLY_NS_MAX for hop in hops):
        say("the clocks of the computers differ, so the times between them are wrong; the order of causes is right")


def _number(traces: Traces, message: str, conditions: list[WhereCondition]) -> int:
    if message[:1].isdigit():
        return parse_id(message)
    number = traces.last_of(message, conditions)
    if number is not None:
        return number
    known = traces.contents.names()
    if short_name(message) in known:
        having = f" with {' and '.join(map(str, conditions))}" if conditions else ""
        hint = (
            "Either none was sent, or newer messages have overwritten it. To keep every message, set `record: full` "
            "in the topology file"
        )
        raise UserError(f"there is no {message} message{having} in the recordings of this run. {hint}")
    hint = did_you_mean(message, known) or f" Its nodes handle {', '.join(known)}."
    raise UserError(f"there is no message of type {message!r} in the recordings of this run.{hint}")


def _line_to(hops: dict[int, Hop], number: int) -> Hop:
    """Prune the tree to the message `number`, its causes and its effects. Returns the root."""
    below = hops[number]
    effects = sorted((below, *below.copies.values()), key=lambda each: each.target)
    while below.cause in hops and below.cause != below.id:
        cause = hops[below.cause].to(below.sender)
        cause.effects = effects
        below = cause
        effects = [cause]
    if below.id != below.root and below.root in hops:  # a cause that is not known
        hops[below.root].effects = effects
        below = hops[below.root]
    return below


def _walk(top: Hop) -> Iterator[tuple[int, Hop]]:
    """Yield each message with its depth, before its effects. A tree may be too deep for recursion."""
    waiting = [(0, top)]
    while waiting:
        depth, hop = waiting.pop()
        yield depth, hop
        waiting += [(depth + 1, each) for each in reversed(hop.effects)]


def _row(hop: Hop, depth: int, contents: Contents) -> dict[str, Any]:
    """Return a message as an object for `--json`."""
    ends = (hop.target, hop.sender)
    return {
        "id": format_id(hop.id),
        "cause": format_id(hop.cause) if hop.cause else None,
        "depth": depth,
        "message": hop.wire,
        "sender": hop.sender,
        "target": hop.target,
        "process": hop.process,
        "sent_ns": hop.sent_ns,
        "handled_ns": hop.handled_ns,
        "answered_ns": hop.answered_ns,
        "failure": hop.failure,
        "lost": hop.lost,
        "refusal": hop.refusal,
        "remark": hop.remark,
        "fields": {} if hop.body is None else contents.values(hop.wire + hop.mark, hop.encoded_body(), ends),
    }


def _show(top: Hop, number: int, traces: Traces) -> None:
    times_ns = (hop.sent_ns or hop.handled_ns for _, hop in _walk(top))
    began_ns = next(filter(None, times_ns), None)
    rows: list[tuple[str, ...]] = []
    folded = rows_of(top, number)
    for depth, hop, times, skipped in folded[:SHOWN_MAX]:
        if skipped:
            rows.append((f"{'  ' * depth}... {skipped:,} more causes", "", "-", "-", "-", "", ""))
        head = f"{'  ' * depth}{'> ' if hop.id == number and depth else ''}{_text(hop, traces.contents)}"
        head += f" x {times:,}" if times > 1 else ""
        own = form_of(hop.wire).origin or "a timer"
        way = f"{hop.sender or 'nobody'} -> {hop.target}" if not hop.is_timer else f"{hop.target}, {own}"
        sent_ns = hop.sent_ns or hop.handled_ns
        rows.append(
            (
                head,
                way if hop.wire else "",
                _span(began_ns, hop.handled_ns, "+"),
                _span(hop.sent_ns, hop.handled_ns),
                _span(sent_ns, hop.answered_ns),
                format_id(hop.id),
                _ending(hop),
            )
        )
    if began_ns is not None:
        began = clock_of(began_ns) if traces.trial is None else f"{(began_ns - traces.trial.wall_ns) / 1e9:.6f} s"
        sys.stdout.write(f"{began}\n")
    columns = terminal.width()
    if columns is not None and max(map(len, table(COLUMNS, rows))) > columns:
        unguarded(sys.stdout).writelines(f"{line}\n" for row in rows for line in _stacked(row, columns))
    else:
        print_table(COLUMNS, rows)
    left = len(folded[SHOWN_MAX:])
    if left:
        sys.stdout.write(f"and {left} more; --json shows all\n")


def _stacked(row: tuple[str, ...], columns: int) -> Iterator[str]:
    """Yield a row as lines for a narrow terminal: the message, and below it the outcome, the path and the times."""
    head, way, at, waited, answered, number, ending = map(harmless, row)
    indent = " " * min(len(head) - len(head.lstrip()), columns // 3)
    below = f"{indent}| "
    times = [f"{name} {span}" for name, span in (("at", at), ("waited", waited), ("answered", answered)) if span != "-"]
    for line in terminal.wrapped(f"{indent}{head.lstrip()}  {number}", columns, below):
        yield terminal.painted(line, terminal.BOLD)
    tone = None if ending.startswith(tuple(ROUTINE_ERRORS.values())) else terminal.RED
    for text, colour in ((ending, tone), (", ".join(filter(None, (way, *times))), None)):
        if text:
            yield from (terminal.painted(line, colour) for line in terminal.wrapped(below + text, columns, below))


def _ending(hop: Hop) -> str:
    if hop.lost:
        return f"LOST: {hop.lost}"
    if hop.refusal and hop.failure in ("", hop.refusal):
        return f"REFUSED: {hop.refusal}".partition("\n")[0]
    if hop.failure:
        return f"FAILED: {hop.failure}".partition("\n")[0]
    if hop.is_kept and not hop.came and not hop.remark.startswith("not known"):
        return "not delivered yet: its sender keeps it"
    return "not delivered: its shard had no leader" if hop.attempts == 0 else hop.remark.partition("\n")[0]


def _span(start_ns: int | None, end_ns: int | None, sign: str = "") -> str:
    return "-" if start_ns is None or end_ns is None else f"{(end_ns - start_ns) / 1e6:{sign}.3f} ms"


def _text(hop: Hop, contents: Contents) -> str:
    """Return a message's name with the fields that the recording has."""
    if not hop.wire:
        return "(in no recording)"
    name = short_name(hop.wire)
    if hop.body is None or isinstance(hop.body, LostValue):
        return name
    fields = contents.fields(hop.wire + hop.mark, hop.encoded_body(), (hop.target, hop.sender))
    text = ", ".join(f"{field}={value}" for field, value in fields.items())
    return f"{name}({cut_after(text, BODY_LENGTH_MAX)})"
