"""The measures on what actors do by themselves: timers that have stopped, publications that miss, and warnings."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from zactor.debug.diagnosis.facts import group_of
from zactor.debug.profile.model import SECOND_NS, ProfileLine, ProfileSpan, age_text
from zactor.kernel.formats.work import ActorActivity, PublicationReport
from zactor.logs.reading.event_text import HIDDEN, node_of
from zactor.logs.reading.runlog import Event, time_ns
from zactor.units import with_units
from zactor.values.texts.event_names import own_name
from zactor.values.texts.phrases import counted, first_few, span_text

ECHOES = ("supervised", "process_restarting", "process_ends", "process_waiting")
"""These events only follow another event that has the cause."""

_UNTOLD = HIDDEN | {"level", "node", "event", "traceback", "stack", "id", "root"}


def timer_lines(activities: Mapping[str, ActorActivity]) -> Iterator[ProfileLine]:
    """Yield the stopped timers that had repeated for longest. One that had for under a second was a retry."""
    stopped = [
        (timer.in_a_row * timer.interval_ns, actor, timer)
        for actor, activity in activities.items()
        for timer in activity.timers
        if timer.has_stopped and timer.in_a_row * timer.interval_ns >= SECOND_NS
    ]
    for _, actor, timer in sorted(stopped, key=lambda each: -each[0])[:2]:
        text = f"{timer.message} at {actor} stopped {age_text(timer.age_ns)} ago; "
        text += f"it had come {timer.in_a_row:,} times, every {span_text(timer.interval_ns)}"
        yield ProfileLine("timers", actor, text, timer.age_ns, timer.interval_ns)


def topic_lines(activities: Mapping[str, ActorActivity]) -> Iterator[ProfileLine]:
    """Yield the publications that reach fewer subscribers than others of their topic, then those that reach none."""
    topics: dict[tuple[str, str, str], list[PublicationReport]] = {}
    for actor, activity in activities.items():
        for each in activity.publications:
            if each.subscriber_count is not None:
                topics.setdefault((actor, each.topic, each.message), []).append(each)
    ranked = []
    for (actor, _, message), rows in topics.items():
        rows.sort(key=lambda each: each.subscriber_count or 0)
        few, most = rows[0], rows[-1]
        is_fewer = few.subscriber_count != most.subscriber_count
        if is_fewer or not few.subscriber_count:
            whom = f"only {first_few(few.subscribers, 2)}" if few.subscribers else "nobody"
            total = sum(each.count for each in rows)
            text = f"{message} of {actor}: {few.count:,} of {total:,}{_keys(few)} reach {whom}"
            if is_fewer:
                text += f"; others{_keys(most)} reach {most.subscriber_count}"
            ranked.append((is_fewer, ProfileLine("topics", actor, text, few.count)))
    ranked.sort(key=lambda each: (each[0], each[1].now), reverse=True)
    yield from (line for _, line in ranked[:2])


def warning_lines(events: Iterable[Event], span: ProfileSpan) -> Iterator[ProfileLine]:
    """Yield warnings and errors by name: the most frequent name of the present first, and then the latest names."""
    names: dict[str, list[Event]] = {}
    for event in sorted(events, key=time_ns):
        if own_name(event) not in ECHOES:
            name = str(event.get("event"))
            if name == "warning_begun":
                name = str(event.get("warning", name))
            names.setdefault("dead_letter" if name == "dead_letters" else name, []).append(event)
    ranked = []
    for name, group in names.items():
        last = group[-1]
        nodes = list(dict.fromkeys(group_of(node_of(each)) for each in reversed(group) if node_of(each)))
        total = sum(map(_times, group))
        count = sum(_times(each) for each in group if time_ns(each) >= span.middle_ns)
        fields = with_units({key: value for key, value in last.items() if key not in _UNTOLD and value != name})
        if isinstance(fields.get("message"), str):  # a profile shows no values of a message's fields
            fields["message"] = fields["message"].partition("(")[0]
        place = f" at {first_few(nodes, 2)}" if nodes else ""  # a log's own events name no process
        text = f"{name}{place}, {counted(total, 'time')}, "
        text += f"{age_text(span.end_ns - time_ns(last))} ago"
        if cause := fields.get("error") or fields.get("because"):
            text += f": {cause}"
        elif fields:
            text += ": " + " ".join(f"{key}={value}" for key, value in fields.items())
        ranked.append(
            (count, time_ns(last), ProfileLine("warnings", next(iter(nodes), ""), text, count, total - count))
        )
    ranked.sort(key=lambda each: each[:2], reverse=True)
    yield from (line for _, _, line in ranked[:4])


def _times(event: Event) -> int:
    """Return for how many occurrences an event stands."""
    return int(event.get("more", 1)) if own_name(event) == "dead_letters" else 1


def _keys(row: PublicationReport) -> str:
    keys = [key for key in row.keys[:3] if key]
    return f" ({', '.join(keys)}{', ...' if row.key_count > len(keys) else ''})" if keys else ""
