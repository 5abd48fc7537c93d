"""`logs`: merges the logs of a run's processes into one order, and filters the events."""

from __future__ import annotations

import fnmatch
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zactor.cli.commands.runs import fetch_hosts, home_and_run
from zactor.cli.common import (
    DirOption,
    JsonOption,
    NodeOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    print_json,
    say,
)
from zactor.cli.output.gaps import say_holes, say_missed, say_starts
from zactor.cli.output.terminal import has_colours
from zactor.cli.parsing.selection import RunTimes, TimeSpan, warn_of_unknown_node
from zactor.debug.runs.coverage import log_starts
from zactor.errors import UserError
from zactor.kernel.events import LEVELS
from zactor.live.home.folders import Home, command_name
from zactor.logs.reading.event_text import node_of, text_of
from zactor.logs.reading.filters import EventContext, line_filter, name_test, searched_text
from zactor.logs.reading.runlog import Event, RunLog, begin_before, stamp_of, time_ns
from zactor.logs.reading.where import WhereCondition, check_fields, paths_in
from zactor.message import parse_id
from zactor.telemetry.w3c import trace_id_in
from zactor.topology.model import is_like
from zactor.values.texts.phrases import plural
from zactor.values.texts.terminal_guard import unguarded
from zactor.values.texts.text import did_you_mean

app = typer.Typer()

FOLLOW_S = 0.1

WRITTEN_NS = 2_000_000_000
"""The time after `--until` for which `--follow` waits for events that are not written yet."""


TAIL_SHARE = 1 / 16
"""The share of a log in which `--tail` looks from the end, before it reads all. So a rare event costs little more."""

NAMES_COMPARED = 2_000
"""The most event names that are searched for a suggestion. Each message of `logging` is a name, so there are many."""

WhereOption = Annotated[
    list[str] | None,
    typer.Option("--where", metavar="FIELD=VALUE", help="Only entries with this value in a field; repeatable."),
]


@app.command()
def logs(
    topology: TopologyOption = None,
    run: RunOption = "latest",
    node: NodeOption = None,
    level: Annotated[str, typer.Option("--level", metavar="LEVEL", help="Only this level and above.")] = LEVELS[0],
    since: SinceOption = None,
    until: UntilOption = None,
    follow: Annotated[bool, typer.Option("-f", "--follow", help="Keep printing new lines.")] = False,
    as_json: JsonOption = False,
    folder: DirOption = None,
    names: Annotated[
        list[str] | None,
        typer.Option(
            "--event",
            metavar="NAME",
            help="Only events with this name, which may be a pattern such as peer_*; repeatable.",
        ),
    ] = None,
    fields: WhereOption = None,
    grep: Annotated[
        str | None, typer.Option("--grep", metavar="TEXT", help="Only events with this text in a name or a field.")
    ] = None,
    trace: Annotated[
        str | None,
        typer.Option(
            "--trace",
            metavar="ID",
            help="Only the events of this message id, with its causes and effects, or of this trace id.",
        ),
    ] = None,
    tail: Annotated[
        int | None, typer.Option("--tail", metavar="N", min=0, help="Only the last N events so far.")
    ] = None,
    excluded: Annotated[
        list[str] | None,
        typer.Option("--exclude", metavar="NAME", help="Leave out events with this name or pattern; repeatable."),
    ] = None,
    context: Annotated[
        int, typer.Option("-C", "--context", metavar="N", min=0, help="Also show N events before and after each match.")
    ] = 0,
    named_nodes: Annotated[
        list[str] | None, typer.Argument(metavar="[NODE]...", help="Only these nodes, each as with -n.")
    ] = None,
) -> None:
    """Show what the nodes of a run have logged and printed.

    An event is shown if it matches one of the --event flags and all --where flags. `--where order=17` finds both the
    number 17 and the text "17". `customer.id` names a nested field, and a list matches if one of its items does. Write
    field names as --json prints them, such as `delay_ns`. Naming a field that no event has is an error. --grep takes
    plain text, not a regular expression, and also searches tracebacks.

    --where also takes `!=`, `<`, `<=`, `>` and `>=`. A value may have a unit: `--where 'delay_ns>5ms'`. An event
    without the field never matches. --context shows only the chosen nodes, and no event of --exclude. --tail counts
    those events, too.

    If --follow falls so far behind that a log has removed events which it has not shown, it says on standard error how
    many it has missed, also with --json. That number includes the events that the filters would have left out.

    --trace takes the id of a message, the id of a W3C trace, or a `traceparent`. In a long chain of causes, it includes
    the first cause and the last 20. For a request that came from outside the topology, the logs are enough. For a later
    message of that request, --trace needs the recordings to find its effects.
    """
    if level not in LEVELS:
        raise UserError(f"--level takes {', '.join(LEVELS)}, not {level!r}")
    nodes = [each for each in dict.fromkeys([*(named_nodes or ()), node]) if each is not None]
    conditions = [WhereCondition(each) for each in fields or ()]
    trace_id = trace_id_in(trace or "")
    number = None if trace is None or trace_id else parse_id(trace)
    home, where = home_and_run(topology, folder, run, only_logs=number is None)
    for each_node in nodes if follow else ():
        warn_of_unknown_node(each_node, where)
    screen = _EventFormatter(as_json, has_ids=bool(conditions or names or grep or trace))
    times = RunTimes(where)
    span = times.span(since, until, follows=follow)
    tests = [each.holds for each in conditions] + _tests(nodes, level, times, span, names or (), grep)
    scope = _tests(nodes, LEVELS[0], times, TimeSpan(), (), None) if context else []
    if excluded:
        is_excluded = name_test(excluded)
        scope.append(lambda event: not is_excluded(event))
    request = None if number is None else _TraceFilter(where, number)
    may_fit = None if request else line_filter(conditions, names or (), grep)
    if trace_id:
        tests.append(lambda event: event.get("trace_id") == trace_id)
        may_fit = line_filter(conditions, names or (), trace_id)
    if request is not None:
        tests.insert(0, request.has)
    surroundings = EventContext(context, tests)
    if context:
        may_fit = None
    say_starts(log_starts(where), span.first_ns)

    def skip_older(log: RunLog) -> None:
        if context or request:  # these depend on events that are not shown
            return
        if span.first_ns and times.origin_ns is None:  # the stamps of a simulation are not its true time
            log.skip(partial(begin_before, span.first_ns))
        if tail is not None:
            log.skip(partial(_has_enough, tail, scope + tests), TAIL_SHARE)

    goes_on = run == "latest" and not request  # the id of a message means nothing in another run
    for events in _followed(home, where, may_fit, skip_older, goes_on) if follow else _all(where, may_fit, skip_older):
        for test in scope if context else scope + tests:
            events = filter(test, events)
        if context:
            events = surroundings.select(events)
        if tail is not None:
            events = deque(events, tail)
            tail = None  # --follow shows all later events
        stream = sys.stdout if as_json else unguarded(sys.stdout)
        stream.writelines(screen.lines(events, times))
        sys.stdout.flush()
        if follow and time.time_ns() > span.last_ns + WRITTEN_NS:
            break
    if request is not None:
        request.say_what_is_left()
    if not follow and (len(nodes) > 1 or not screen.has_shown):  # with --follow, it was said at the start
        for each_node in nodes:
            warn_of_unknown_node(each_node, where)
    if not screen.has_shown:
        _explain_nothing(where, conditions, names or ())
        if trace_id:
            say(
                f"no event of {where.name} matches the trace {trace_id}; to see its messages: {command_name()} trace "
                f"{trace_id}"
            )


def _has_enough(count: int, tests: Sequence[Callable[[Event], bool]], events: Iterator[Event]) -> bool:
    """Return whether `count` of the events pass all tests, and are no older than the first event."""
    first = stamp_of(next(events, {}))
    for test in (*tests, lambda event: stamp_of(event) >= first):
        events = filter(test, events)
    return sum(1 for _ in islice(events, count)) == count


def _all(
    where: Path, may_fit: Callable[[bytes], bool] | None, skip_older: Callable[[RunLog], None]
) -> Iterator[Iterable[Event]]:
    """Yield all events of a run as one batch, and then warn of the log's gaps."""
    with RunLog(where) as log:
        skip_older(log)
        yield log.read(is_last=True, may_fit=may_fit)
        say_holes(log.with_holes())  # the events that report a hole may have been filtered out
        for name in log.unfinished():
            say(f"{where / name}: its last line is not finished, and was left out")


def _followed(
    home: Home | None,
    where: Path,
    may_fit: Callable[[bytes], bool] | None,
    skip_older: Callable[[RunLog], None],
    goes_on: bool,
) -> Iterator[Iterable[Event]]:
    """Yield batches of a run's events as they are written. Announce a new run, and with `goes_on` follow that run."""
    newest = where.name
    while True:
        with RunLog(where) as log:
            skip_older(log)
            while not goes_on or newest == where.name:
                yield _next_batch(log, may_fit, is_last=False)
                time.sleep(FOLLOW_S)
                if home is None:
                    continue
                fetch_hosts(home, where, only_logs=True)
                if later := [each for each in home.runs() if each > newest]:
                    newest = later[0] if goes_on else later[-1]
                    if not goes_on:
                        say(f"{where.name} has ended; follow {newest} with: {command_name()} logs -f -r {newest}")
            yield _next_batch(log, may_fit, is_last=True)
        say(f"{where.name} has ended; following {newest}")
        where = where.with_name(newest)
        say_starts(log_starts(where))


def _next_batch(log: RunLog, may_fit: Callable[[bytes], bool] | None, *, is_last: bool) -> Iterator[Event]:
    """Return the events that were written since the last batch. Warn of those that are gone already."""
    events = log.read(is_last=is_last, may_fit=may_fit)
    say_missed(log.missed())
    return events


def _tests(
    nodes: Sequence[str],
    level: str,
    times: RunTimes,
    span: TimeSpan,
    names: Sequence[str],
    grep: str | None,
) -> list[Callable[[Event], bool]]:
    """Return a filter of log events for each option of `logs` that is given, the cheap filters first."""
    wanted = LEVELS[LEVELS.index(level) :]
    tests: list[tuple[object, Callable[[Event], bool]]] = [
        (names, name_test(names)),
        (level != LEVELS[0], lambda event: event.get("level", level) in wanted),
        (span != TimeSpan(), lambda event: span.has(times.at_ns(event))),
        (nodes, lambda event: any(is_like(node_of(event), each) for each in nodes)),
        (grep, lambda event: (grep or "") in searched_text(event)),
    ]
    return [test for is_given, test in tests if is_given]


class _EventFormatter:
    """Formats events as JSON or as text. Text gets a line with the date whenever a new day begins."""

    def __init__(self, as_json: bool, *, has_ids: bool) -> None:
        self.has_shown = False
        self._has_ids = has_ids
        self._as_json = as_json
        self._is_coloured = has_colours()
        # The day and the second of the previous event.
        self._day = datetime.now().date()
        self._second = 0

    def lines(self, events: Iterable[Event], times: RunTimes) -> Iterator[str]:
        for event in events:
            self.has_shown = True
            at_ns = times.at_ns(event)
            if self._as_json:
                yield msgspec.json.encode({"at_ns": at_ns} | event).decode() + "\n"
                continue
            if times.origin_ns is None and at_ns // 10**9 != self._second:
                self._second = at_ns // 10**9
                if (day := datetime.fromtimestamp(self._second).date()) != self._day:
                    self._day = day
                    yield f"--- {day}\n"
            yield text_of(event, self._is_coloured, self._has_ids)


class _TraceFilter:
    """Selects the events of `--trace`, and counts the other events of the same request."""

    def __init__(self, where: Path, number: int) -> None:
        from zactor.debug.runs.requests import RequestMessages  # slow to import

        self._request = RequestMessages(where, number)
        self._beside = 0

    def has(self, event: Event) -> bool:
        has = self._request.has(event)
        if not has and self._request.is_beside(event):
            self._beside += 1
        return has

    def say_what_is_left(self) -> None:
        if self._beside:
            root = self._request.root
            events = plural(self._beside, "event")
            say(
                f"this message belongs to the request {root}, which has {self._beside:,} more {events}: "
                f"{command_name()} logs --trace {root}"
            )


def _explain_nothing(where: Path, conditions: Sequence[WhereCondition], names: Sequence[str]) -> None:
    """Raise `UserError` for a field that no event has, and suggest a name for an event that may be misspelt."""
    with RunLog(where) as log:
        missing = {each.field for each in conditions}
        is_deep = any("." in each for each in missing)
        known_fields: set[str] = set()
        known_names: set[str] = set()
        for event in log.read(is_last=True) if missing or names else ():
            known_names.add(str(event.get("event")))
            known_fields.update(paths_in(event) if is_deep else event)
            if not names and missing <= known_fields:
                return
    check_fields(conditions, known_fields, f"no event of {where.name} has a")
    for name in names:
        if name not in known_names and not fnmatch.filter(known_names, name):
            hint = did_you_mean(name, sorted(known_names)[:NAMES_COMPARED])
            say(f"there is no event {name!r} in {where.name}.{hint}")


def show_event(event: Event, as_json: bool) -> None:
    """Write one event of a log, as a line for people or as JSON."""
    if as_json:
        print_json({"at_ns": time_ns(event)} | event)
    else:
        unguarded(sys.stdout).write(text_of(event, has_colours()))
