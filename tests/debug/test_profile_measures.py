"""Each measure of the profile shows its extreme on made-up facts, and takes no line where nothing is to be shown."""

import itertools

import pytest

from zactor.debug.display.formatting import Contents
from zactor.debug.profile import messages, resources, signals
from zactor.debug.profile.model import ProfileLine, ProfileSpan, RunProfile
from zactor.debug.profile.screen import profile_lines
from zactor.debug.profile.window import window_of
from zactor.debug.request.model import DelayReason, PathPart
from zactor.debug.runs.run_message import RunMessage
from zactor.kernel.formats.work import ActorActivity, PublicationReport, TimerReport
from zactor.recording.vitals import AttributeLength, VitalSigns

S = 10**9
MS = 10**6
MIB = 1 << 20
SPAN = ProfileSpan(1000 * S, 1100 * S, 1150 * S)
BEFORE, NOW = 1050 * S, 1120 * S

_ids = itertools.count(1)


def sent(name, target, count=1, at_ns=NOW, cause=0, sender="front", span_ns=None, error="", error_text="", **fields):
    fate = "failed" if error else "answered"
    fields |= {"start_ns": at_ns, "end_ns": span_ns and at_ns + span_ns, "error": error, "failure": error_text}
    return [
        RunMessage(next(_ids), cause, 0, fields.pop("kind", name), sender, target, fate, **fields) for _ in range(count)
    ]


def window(*groups, since_ns=None):
    return window_of(itertools.chain(*groups), SPAN, since_ns or {}, Contents())


def texts(lines):
    return [line.text for line in lines]


# --- messages
def test_the_busiest_stream_counts_all_replicas_and_has_the_time_before_beside_it():
    found = window(
        sent("get", "kv/0", 100), sent("get", "kv/1", 50), sent("put", "a", 50), sent("get", "kv/0", 20, BEFORE)
    )

    assert texts(messages.traffic_lines(found)) == ["get at kv from front: 3/s (before 0.2), 75% of all"]


def test_a_rate_is_for_the_time_that_was_read_and_the_time_before_is_then_unknown():
    found = window(sent("get", "kv", 100, 1149 * S), sent("put", "a", 200), since_ns={"kv": 1148 * S})

    assert texts(messages.traffic_lines(found)) == ["get at kv from front: 50/s, 93% of all"]


@pytest.mark.parametrize(("first", "expected"), [(18, ["get: 90% go to kv/0"]), (11, [])])
def test_a_receiver_is_typical_if_it_gets_more_than_a_fair_share(first, expected):
    bodies = [sent("get", "kv/0", body=bytes([number]))[0] for number in range(20)]
    found = window(bodies)

    assert (
        texts(messages.typical_lines(found, found.streams[0], ["kv/0"] * first + ["kv/1"] * (20 - first))) == expected
    )


def test_among_many_keys_a_third_is_dominant():
    found = window([sent("get", "cart", body=bytes([number]))[0] for number in range(30)])
    targets = ["cart:hot"] * 10 + [f"cart:{number}" for number in range(20)]

    assert texts(messages.typical_lines(found, found.streams[0], targets)) == ["get: 33% go to cart:hot"]


def test_a_tree_reaches_back_into_the_time_before_and_each_timer_begins_one():
    root = sent("order", "a", at_ns=BEFORE)
    effects = sent("step", "a", 3, cause=root[0].id)
    tick = sent("tick", "a", cause=effects[0].id, is_timer=True)

    trees = messages.trees_of(window(root, effects, tick, sent("step", "a", cause=tick[0].id)))

    assert {number: len(tree) for number, tree in trees.items()} == {root[0].id: 3, tick[0].id: 2}


def test_the_slowest_requests_are_outermost_asks_of_several_names():
    outer = sent("buy", "front", 9, is_ask=True, span_ns=9 * MS)
    inner = sent("pay", "bank", cause=outer[0].id, is_ask=True, span_ns=20 * MS)
    others = sent("look", "front", 91, is_ask=True, span_ns=MS) + sent("note", "log", span_ns=S)

    slowest = messages.slowest_requests(window(outer, inner, others))

    assert [each.name for each in slowest] == ["buy"] * 3 + ["look"] * 2


def test_alike_reasons_add_up_over_replicas_and_a_small_one_takes_no_line():
    def reason(sort, node, span_ms):
        return DelayReason(span_ms * MS, PathPart(sort, 0, span_ms * MS, 0, node))

    reasons = [reason("code", "front", 20), reason("sync", "kv/0", 19), *[reason("sync", "kv/1", 18)] * 4]

    assert texts(messages.reason_lines(reasons)) == ["82% in a disk sync at kv/0"]
    ways = [reason("way", "mover/1", 15), reason("way", "kv/0", 14), reason("way", "kv/1", 14)]
    assert texts(messages.reason_lines(ways)) == ["100% on the way between actors"]


def test_a_median_that_has_risen_shows_although_other_requests_are_slower():
    def stream(name, before_ms, now_ms):
        return sent(name, "a", 10, BEFORE, span_ns=before_ms * MS) + sent(name, "a", 10, span_ns=now_ms * MS)

    steady = stream("buy", 500, 700) + stream("tiny", 1, 4)

    assert not texts(messages.slower_lines(window(steady)))
    assert texts(messages.slower_lines(window(steady, stream("find", 2, 40), stream("list", 100, 200)))) == [
        "slower: find at a, median 40 ms (before 2.0 ms)"
    ]


def test_the_origin_of_an_error_comes_before_those_that_pass_it_on():
    refused = {"error": "Refused", "error_text": "no money"}
    (outer,) = sent("buy", "front", **refused)
    (middle,) = sent("place", "orders", cause=outer.id, **refused)
    inner = sent("pay", "bank", cause=middle.id, **refused)

    lines = list(messages.error_lines(window([outer, middle], sent("buy", "front", 9), inner)))

    assert lines[0].text == "pay at bank: 1 of 1 (before 0), Refused: no money"
    assert len(lines) == 2


def test_a_sender_has_only_its_own_share_of_a_stream():
    others = sent("get", "kv", 50, sender="other", error="Refused")
    found = window(sent("get", "kv", 100, span_ns=MS), others)

    assert messages.node_lines(found, "front") == ["to kv, get: 2/s (before 0), median 1.0 ms, slowest 1.0 ms"]
    assert messages.node_lines(found, "kv") == ["get: 3/s (before 0), 50 x Refused"]


def test_an_instance_has_only_its_own_messages_and_its_node_shows_the_skew():
    before = sent("get", "kv/0", 50, BEFORE) + sent("get", "kv/1", 50, BEFORE) + sent("hello", "kv/0", 4, BEFORE)
    found = window(before, sent("get", "kv/1", 50, error="AskTimeout"))

    assert messages.node_lines(found, "kv/0") == ["get: 0/s (before 0.5)"]
    assert messages.node_lines(found, "kv/1") == ["get: 1/s (before 0.5), 50 x AskTimeout"]
    assert messages.node_lines(found, "kv") == ["get: 1/s (before 1), 100% go to kv/1, 50 x AskTimeout"]


def test_each_error_is_counted_under_its_own_name_and_text():
    refusals = [sent("open", "locks", count, error="Refused", error_text=text) for text, count in (("no", 2), ("x", 1))]
    found = window(sent("open", "locks", 47, error="AskTimeout"), *refusals)
    counts = "47 x AskTimeout, 3 x Refused (2 x no)"

    assert messages.node_lines(found, "locks") == [f"open: 1/s (before 0), {counts}"]
    assert texts(messages.error_lines(found)) == [f"open at locks: 50 of 50 (before 0), {counts}"]


def test_an_error_that_is_passed_on_is_one_unanswered_request():
    (outer,) = sent("buy", "front", error="Refused")
    inner = sent("pay", "bank/1", 2, cause=outer.id, error="AskTimeout")
    found = window([outer], inner, sent("pay", "bank/0"), sent("pay", "bank/0", 5, BEFORE, error="Refused"))

    assert [messages.unanswered_count(found, each) for each in (None, "bank", "bank/0")] == [1, 2, 0]


# --- resources
def life(process, count=30, incarnation=1, start_s=1005, **series):
    """Return samples 5 s apart. Each keyword is a function of the sample's number."""
    return [
        VitalSigns(
            process=process,
            incarnation=incarnation,
            wall_ns=(start_s + 5 * number) * S,
            **{"cpu_ns": 0, "memory_bytes": 50 * MIB} | {name: each(number) for name, each in series.items()},
        )
        for number in range(count)
    ]


def test_cpu_names_the_process_whose_threads_compute_and_the_node_that_blocks():
    vitals = {
        "idle": life("idle", busy_ns=lambda _: {"sleeper": 2 * S}),
        "hot": life("hot", cpu_ns=lambda n: 1 + max(0, n - 19) * 4 * S, loop_cpu_ns=lambda _: 1),
    }

    assert texts(resources.cpu_lines(vitals, SPAN)) == [
        "hot 80%, most in threads (before 0%), idle 0% (before 0%); all processes 80%",
        "sleeper is in its handlers for 40% of the time (before 40%)",
    ]


def test_a_process_that_grew_until_it_was_killed_outranks_a_larger_one():
    def longest(number):
        return AttributeLength("cache", "table", 9000), AttributeLength("cache", "pages", 100 * number)

    grown = life("web", 11, memory_bytes=lambda n: (50 + 20 * n) * MIB, longest=longest)
    vitals = {"web": grown + life("web", 5, 2, 1130), "big": life("big", memory_bytes=lambda _: 900 * MIB)}

    assert texts(resources.size_lines(vitals, SPAN)) == [
        "web had 250 MiB (+200 in 50 s) at its last sample, 95 s ago",
        "growing: cache.pages 1,000 (+900)",
    ]


@pytest.mark.parametrize(
    ("lengths", "expected"),
    [([0, 0, 16, 26, 36], ["growing: a.outbox 36 (+20)"]), ([0, 16, 40, 26, 36], []), ([0, 16, 36, 36, 36], [])],
)
def test_a_small_growth_shows_while_it_is_steady(lengths, expected):
    samples = life("p", 5, 1, 1130, longest=lambda n: (AttributeLength("a", "outbox", lengths[n]),) * bool(lengths[n]))

    assert texts(resources.size_lines({"p": samples}, SPAN)) == expected
    assert resources.process_lines(samples, SPAN)[-1] == "longest: a.outbox 36 (+20)"


def test_files_and_disk_take_a_line_only_when_they_are_scarce():
    def lines(files, free_mib):
        series = {"files": lambda _: files, "files_max": lambda _: 1024, "disk_bytes": lambda _: 1000 * MIB}
        return texts(
            resources.size_lines({"p": life("p", disk_free_bytes=lambda n: free_mib(n) * MIB, **series)}, SPAN)
        )

    assert lines(500, lambda _: 60) == []
    assert lines(600, lambda _: 40)[:2] == [
        "p has 600 of 1,024 files open",
        "the disk of p has 40 MiB free (+0 in 2 min)",
    ]
    assert lines(500, lambda n: 900 - 10 * n)[0] == "the disk of p has 610 MiB free (-290 in 2 min)"


def test_the_vital_signs_of_a_process_are_those_of_its_newest_incarnation():
    newest = life("p", 3, 2, 1140, files=lambda _: 7, longest=lambda _: (AttributeLength("a", "rows", 12),))

    assert resources.process_lines(life("p", 5, memory_bytes=lambda _: MIB) + newest, SPAN) == [
        "CPU 0% (before 0%), 50 MiB (+0 in 10 s), 7 files",
        "longest: a.rows 12 (+0)",
    ]
    assert resources.process_lines([], SPAN) == []


# --- signals
def test_only_a_timer_that_had_repeated_for_a_while_has_stopped():
    timers = [
        TimerReport("retry", age_ns=18 * S, interval_ns=MS, in_a_row=4),
        TimerReport("refresh", age_ns=18 * S, interval_ns=2 * S, in_a_row=5),
        TimerReport("alive", set_count=1, age_ns=18 * S, interval_ns=2 * S, in_a_row=5),
    ]

    assert texts(signals.timer_lines({"rates": ActorActivity(timers)})) == [
        "refresh at rates stopped 18 s ago; it had come 5 times, every 2.00 s"
    ]


def test_keys_that_reach_fewer_subscribers_come_before_a_topic_without_any():
    publications = [
        PublicationReport("placed", "Placed", 9, 1, ["de"], 2, ["ledger", "mail"]),
        PublicationReport("placed", "Placed", 4, 5, ["DE"], 1, ["ledger"]),
        PublicationReport("news", "News", 70, 1, [""], 0),
        PublicationReport("even", "Even", 99, 1, ["a"], 1, ["ledger"]),
    ]

    assert texts(signals.topic_lines({"orders": ActorActivity(publications=publications)})) == [
        "Placed of orders: 4 of 13 (DE, ...) reach only ledger; others (de) reach 2",
        "News of orders: 70 of 70 reach nobody",
    ]


def test_warnings_are_counted_by_name_without_echoes():
    def event(name, node, at_ns, **fields):
        return {"event": name, "node": node, "hlc": at_ns, "level": "warning", **fields}

    events = [
        event("not_fetched", "rates", BEFORE, status=502),
        event("dead_letter", "kv/0", NOW, reason="full"),
        event("dead_letters", "kv/1", NOW + S, more=40),
        event("handler_failed", "a", NOW + 2 * S, where="handler", error="KeyError"),
        event("supervised", "a", NOW + 3 * S),
        event("lines_lost", "", BEFORE - S, count=7),
    ]

    assert texts(signals.warning_lines(events, SPAN)) == [
        "dead_letter at kv, 41 times, 29 s ago: more=40",
        "handler_failed at a, 1 time, 28 s ago: KeyError",
        "not_fetched at rates, 1 time, 100 s ago: status=502",
        "lines_lost, 1 time, 101 s ago: count=7",
    ]


# --- the screen
@pytest.mark.parametrize(("lines_max", "ends"), [(3, ["words...", "short"]), (4, ["words", "cause", "short"])])
def test_a_long_line_is_cut_only_if_no_row_is_left(lines_max, ends):
    lines = [ProfileLine("slow", "a", "abc" + " words" * 16 + " cause", 0), ProfileLine("size", "a", "short", 0)]

    shown = profile_lines(RunProfile(0, 60 * S, 120 * S, lines, []), lines_max)

    assert [line.split()[-1] for line in shown[1:]] == ends


def test_the_screen_keeps_the_first_line_of_each_measure_and_says_what_it_leaves_out():
    lines = [ProfileLine("slow", "a", f"slow {number}", 0) for number in range(20)]
    lines.append(ProfileLine("warnings", "a", "\x1b[2J\n" + "x" * 200, 0))

    shown = profile_lines(RunProfile(0, 60 * S, 120 * S, lines, ["timers"]))

    assert len(shown) == 15
    assert shown[:3] == [
        "the last 60 s, beside the 2 min before (--json --profile has 8 more lines):",
        "slow      slow 0",
        "          slow 1",
    ]
    assert shown[-2:] == ["warnings  \\x1b[2J\\n" + "x" * 78 + "...", "left out  timers"]
