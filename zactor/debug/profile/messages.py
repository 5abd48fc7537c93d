"""The measures on the messages of a window: traffic, the largest root, slow requests, and errors."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from statistics import median_high

from msgspec.structs import replace

from zactor.debug.diagnosis.facts import group_of
from zactor.debug.diagnosis.history import is_within
from zactor.debug.display.formatting import short_name
from zactor.debug.profile.model import MessageStream, MessageWindow, ProfileLine
from zactor.debug.request.model import DelayReason
from zactor.debug.request.sentences import reason_text
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.verdicts import BAD_FATES, EXPIRED, OPEN_FATES
from zactor.logs.reading.blame import TIMEOUTS
from zactor.values.secrets.secret import hidden
from zactor.values.texts.phrases import shortened, span_text

SAMPLE_SIZE = 100
"""So many messages of the busiest stream are decoded."""

COUNT_MIN = 10
"""Fewer messages have no typical argument and no reliable median, and make no large tree."""

SLOWEST_MAX = 6
SLOWEST_OF_NAME_MAX = 3
"""The paths of so many slow requests are read. One name does not take all places."""

RISE_NS_MIN = 5_000_000
"""The medians of a healthy computer vary by less than this."""

_RECEIVER = "go to "


def traffic_lines(window: MessageWindow) -> Iterator[ProfileLine]:
    """Yield the busiest stream."""
    for stream in window.streams[:1]:
        if stream.now:
            share = stream.rate / sum(each.rate for each in window.streams)
            text = f"{stream} from {_main_sender(stream.now)}: {_rates(stream)}, {share:.0%} of all"
            yield ProfileLine("traffic", stream.node, text, stream.rate, stream.rate_before)


def sample_of(messages: list[RunMessage]) -> list[RunMessage]:
    """Return some messages, evenly spread."""
    return messages[:: 1 + len(messages) // SAMPLE_SIZE]


def typical_lines(window: MessageWindow, stream: MessageStream, targets: Sequence[str]) -> Iterator[ProfileLine]:
    """Yield the receiver and the arguments that dominate a stream. `targets` is a sample of receivers.

    An argument is named without its value, which may be a password.
    """
    sample = sample_of(stream.now)
    if len(sample) < COUNT_MIN:
        return
    columns = {_RECEIVER: [] if stream.node in targets else list(targets)} | _arguments(window, sample)
    before = _arguments(window, sample_of(stream.before))
    constants = [words for words, values in before.items() if len({*values, *columns.get(words, ())}) == 1]
    if len(constants) < len(before):  # else the very same message comes again and again, which is worth a line
        columns = {words: values for words, values in columns.items() if words not in constants}
    shares = {}
    for words, values in columns.items():
        counts = Counter(values)
        for value, count in counts.most_common(1):
            if count / len(values) > max(1 / 4, min(2 / 3, 3 / len(counts))):  # far more than its fair share
                shares[words + shortened(value, 30) if words == _RECEIVER else words] = count / len(values)
    if shares:
        text = f"{stream.name}: " + ", ".join(f"{share:.0%} {words}" for words, share in shares.items())
        yield ProfileLine("traffic", stream.node, text, max(shares.values()))


def _arguments(window: MessageWindow, sample: list[RunMessage]) -> dict[str, list[str]]:
    columns: dict[str, list[str]] = {}
    for each in sample:
        for name, value in window.contents.fields(each.kind, each.body or b"", (each.target, each.sender)).items():
            columns.setdefault(f"have the same {name}", []).append(value)
    return columns


def trees_of(window: MessageWindow) -> dict[int, list[RunMessage]]:
    """Return the present messages by the id of their oldest cause in the window. Each timer begins a tree."""
    heads: dict[int, int] = {}
    trees: dict[int, list[RunMessage]] = {}
    for stream in window.streams:
        for message in stream.now:
            path: dict[int, None] = {}
            at = message
            while at.id not in heads and at.id not in path and not at.is_timer and at.cause in window.by_id:
                path[at.id] = None
                at = window.by_id[at.cause]
            head = heads.setdefault(at.id, at.id)
            heads |= dict.fromkeys(path, head)
            trees.setdefault(head, []).append(message)
    return trees


def root_line(name: str, target: str, sizes: Sequence[int]) -> ProfileLine:
    """Return the line for the root of the largest tree. `sizes` has the numbers of messages in all trees."""
    text = f"largest root: {max(sizes):,} messages (median {median_high(sizes):,}) for {name}"
    return ProfileLine("traffic", group_of(target), text, max(sizes))


def slowest_requests(window: MessageWindow) -> list[RunMessage]:
    """Return the slowest tenth of the asks for which no other ask waits; without any asks, of all messages."""
    ended = [each for stream in window.streams for each in stream.now if each.span_ns and _has_ended(each)]
    asks = [each for each in ended if each.is_ask]
    requests = [each for each in asks if each.cause not in window.by_id or not window.by_id[each.cause].is_ask] or ended
    requests.sort(key=lambda each: -(each.span_ns or 0))
    taken: Counter[str] = Counter()
    slowest = []
    for request in requests[: 1 + len(requests) // 10]:
        taken[request.name] += 1
        if taken[request.name] <= SLOWEST_OF_NAME_MAX:
            slowest.append(request)
    return slowest[:SLOWEST_MAX]


def slowest_line(window: MessageWindow, request: RunMessage) -> ProfileLine:
    """Return the line for the slowest request, with the medians of its stream."""
    stream = next(each for each in window.streams if (each.node, each.name) == (group_of(request.target), request.name))
    span_ns = request.span_ns or 0
    text = f"{request.name} at {stream.node} took {span_text(span_ns)}; {_medians(stream)}"
    return ProfileLine("slow", stream.node, text, span_ns, max(_spans(stream.before), default=None))


def reason_lines(reasons: Iterable[DelayReason]) -> Iterator[ProfileLine]:
    """Yield where slow requests have spent most of their time, and the next place if that matters."""
    alike: dict[tuple[str, ...], list[DelayReason]] = {}
    for reason in reasons:
        part = reason.part
        key: tuple[str, ...] = (part.sort,)
        if part.sort != "way":
            key += (group_of(part.node), part.message.name if part.message else "")
        alike.setdefault(key, []).append(reason)
    spent_ns = Counter({key: sum(each.span_ns for each in group) for key, group in alike.items()})
    for place, (key, span_ns) in enumerate(spent_ns.most_common(2)):
        share = span_ns / max(1, spent_ns.total())
        longest = max(alike[key], key=lambda each: each.span_ns)
        if longest.part.sort == "way" and len({group_of(each.part.node) for each in alike[key]}) > 1:
            longest = replace(longest, count=len(alike[key]))  # the share is that of all ways, so none is named
        if place == 0 or share >= 0.25:
            words = reason_text(longest, 0).removeprefix(span_text(longest.span_ns))
            yield ProfileLine("slow", group_of(longest.part.node), f"{share:.0%}{words}", share)


def slower_lines(window: MessageWindow) -> Iterator[ProfileLine]:
    """Yield the stream whose median has risen by the largest factor, if that is at least a half."""
    risen = []
    for stream in window.streams:
        now, before = _spans(stream.now), _spans(stream.before)
        if min(len(now), len(before)) >= COUNT_MIN:
            now_ns, before_ns = median_high(now), median_high(before)
            if now_ns > max(1.5 * before_ns, before_ns + RISE_NS_MIN):
                line = ProfileLine("slow", stream.node, f"slower: {stream}, {_medians(stream)}", now_ns, before_ns)
                risen.append((now_ns / (before_ns + RISE_NS_MIN), line))
    if risen:
        yield max(risen, key=lambda each: each[0])[1]


def error_lines(window: MessageWindow) -> Iterator[ProfileLine]:
    """Yield the streams with the most errors. A stream that only passes on another's error comes last."""
    failing = [(stream, bad) for stream in window.streams if (bad := [each for each in stream.now if _error_of(each)])]
    passed_on = {(each.cause, _error_of(each), _error_text(each)) for _, bad in failing for each in bad}
    ranked = []
    for stream, bad in failing:
        own = sum((each.id, _error_of(each), _error_text(each)) not in passed_on for each in bad)
        before = sum(bool(_error_of(each)) for each in stream.before)
        text = f"{stream}: {len(bad):,} of {len(stream.now):,}"
        if stream.rate_before is not None:
            text += f" (before {before:,})"
        text += ", " + _errors_text(bad).removeprefix(f"{len(bad):,} x ")
        if wasted := sum(each.is_wasted for each in bad):
            text += f"; {wasted:,} done too late"
        for cause, count in Counter(each.cause for each in bad).most_common(1):
            if count > 1 and cause in window.by_id:
                text += f"; {count:,} for one {window.by_id[cause].name}"
        ranked.append((own, ProfileLine("errors", stream.node, text, len(bad), before)))
    ranked.sort(key=lambda each: (-each[0], -each[1].now))
    origins = sum(own > 0 for own, _ in ranked)
    yield from (line for _, line in ranked[: min(3, origins + 1)])


def unanswered_count(window: MessageWindow, node: str | None) -> int:
    """Count the present messages to a node that have ended with an error. For None, count each failed request once."""
    bad = {each.id: each for stream in window.streams for each in stream.now if _error_of(each)}
    if node is None:
        return sum(each.cause not in bad for each in bad.values())
    return sum(_is_of(each.target, node) for each in bad.values())


def node_lines(window: MessageWindow, node: str) -> list[str]:
    """Return a line for each message that a node gets, and then for each that it sends; failing and busy ones first."""
    actors = {name for each in window.by_id.values() for name in (each.sender, each.target)}
    own = {name for name in actors if _is_of(name, node)}
    got = _parts(window.streams, lambda each: each.target in own)
    sent = _parts(window.streams, lambda each: each.sender in own and each.target not in own)
    lines = [f"{each.name}: {_figures(each)}" for each in got]
    return lines + [f"to {each.node}, {each.name}: {_figures(each)}" for each in sent]


def _is_of(actor: str, node: str) -> bool:
    return is_within(actor.partition(":")[0], node)


def _parts(streams: Iterable[MessageStream], is_wanted: Callable[[RunMessage], bool]) -> list[MessageStream]:
    """Return the wanted messages of each stream. A few earlier ones without an error are no stream that has ceased."""
    parts = []
    for stream in streams:
        now = list(filter(is_wanted, stream.now))
        before = list(filter(is_wanted, stream.before))
        if now or len(before) >= COUNT_MIN or any(_error_of(each) for each in before):
            rate = stream.rate and stream.rate * len(now) / len(stream.now)
            rate_before = stream.rate_before and stream.rate_before * len(before) / len(stream.before)
            parts.append(MessageStream(stream.node, stream.name, now, before, rate, rate_before))
    return sorted(parts, key=lambda part: (not any(_error_of(each) for each in part.now), -part.rate))


def _figures(stream: MessageStream) -> str:
    text = _rates(stream)
    if len(stream.now) >= COUNT_MIN and len({each.target for each in (*stream.before, *stream.now)}) > 1:
        ((target, count),) = Counter(each.target for each in stream.now).most_common(1)
        if count > 2 / 3 * len(stream.now):
            text += f", {count / len(stream.now):.0%} go to {target}"
    if errors := [each for each in stream.now if _error_of(each)]:
        return f"{text}, {_errors_text(errors)}"
    if spans := _spans(stream.now):
        return f"{text}, {_medians(stream)}, slowest {span_text(max(spans))}"
    return text


def _has_ended(message: RunMessage) -> bool:
    return message.fate not in (*OPEN_FATES, "unknown")


def _error_of(message: RunMessage) -> str:
    """Return a short name for the fate of a message that was refused or has ended badly, or ""."""
    if message.fate not in (*BAD_FATES, "refused"):
        return ""
    if message.note.startswith(EXPIRED):
        return "no answer"
    return short_name(message.error) if message.error and message.fate != "crashed" else message.fate


def _error_text(message: RunMessage) -> str:
    if message.error in TIMEOUTS or message.note.startswith(EXPIRED):
        return ""
    return str(hidden(message.failure if message.error and message.fate != "crashed" else message.note))


def _spans(messages: Iterable[RunMessage]) -> list[int]:
    return [each.span_ns for each in messages if each.span_ns is not None and _has_ended(each)]


def _medians(stream: MessageStream) -> str:
    now, before = _spans(stream.now), _spans(stream.before)
    text = f"median {span_text(median_high(now)) if now else 'unknown'}"
    return f"{text} (before {span_text(median_high(before))})" if before else text


def _rates(stream: MessageStream) -> str:
    def text(rate: float) -> str:
        return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"

    return f"{text(stream.rate)}/s" + ("" if stream.rate_before is None else f" (before {text(stream.rate_before)})")


def _main_sender(messages: Sequence[RunMessage]) -> str:
    senders = ("its timer" if each.is_timer else group_of(each.sender) for each in messages[-SAMPLE_SIZE:])
    ((sender, _),) = Counter("outside" if each[:1] in ("", "@") else each for each in senders).most_common(1)
    return sender


def _errors_text(messages: Sequence[RunMessage]) -> str:
    """Count errors by their class. The most frequent text of a class is counted too, unless all have that text."""
    parts = []
    for error, count in Counter(_error_of(each) for each in messages).most_common():
        ((text, alike),) = Counter(_error_text(each) for each in messages if _error_of(each) == error).most_common(1)
        words = f": {shortened(text, 60)}" if alike == count else f" ({alike:,} x {shortened(text, 60)})"
        parts.append(f"{count:,} x {error}{words if text else ''}")
    return ", ".join(parts)
